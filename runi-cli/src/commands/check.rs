//! `runi check`: checks all files without reading any data.

use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::render::text::{elapsed, plural};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use std::time::Instant;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi check
  runi check --format sarif > runi.sarif
  runi check --env prod")]
pub(crate) struct CheckArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = DiagnosticFormat::Human, value_name = "FORMAT")]
    pub format: DiagnosticFormat,
    /// Also fail on warnings
    #[arg(long)]
    pub deny_warnings: bool,
    /// Print how many files were parsed, checked and taken from the cache
    #[arg(long)]
    pub stats: bool,
}

pub(super) fn exec(
    args: &CheckArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let start = Instant::now();
    let (workspace, report) = workspace::check(global)?;
    workspace::print_diagnostics(
        &report,
        args.format,
        &comparison::prefix(&workspace::root(global)?),
        shell,
    );

    let exit = workspace::exit_code(&report, args.deny_warnings);
    if args.format == DiagnosticFormat::Human {
        let files = plural(report.stats.files as u64, "file");
        let promises = match report.promises.total {
            0 => String::new(),
            total => {
                let unchecked = total - report.promises.checked;
                format!(
                    ", {unchecked} of {total} `Then` lines {} no check",
                    if unchecked == 1 { "has" } else { "have" }
                )
            }
        };
        let problems = workspace::count_problems(&report);
        let tone = if exit == Exit::Ok {
            StatusTone::Good
        } else {
            StatusTone::Bad
        };
        shell.status(
            tone,
            "Checked",
            &format!("{files} in {}: {problems}{promises}", elapsed(start)),
        );
    }

    if args.stats {
        let stats = report.stats;
        let line = format!(
            "parsed {}, summarized {}, checked {}, from cache {}",
            stats.parsed, stats.summarised, stats.checked, stats.cached
        );
        shell.note(&line);
    }

    // The process is about to exit, so skip the cost of freeing thousands of parsed files.
    std::mem::forget(workspace);
    Ok(exit)
}
