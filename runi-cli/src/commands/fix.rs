//! `runi fix`: applies the fixes of diagnostics.

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  runi fix\n  runi fix --dry-run")]
pub(crate) struct FixArgs {
    /// Show changes without writing them; exit with 3 if there are any
    #[arg(long)]
    pub dry_run: bool,
    /// Also apply fixes that may change results
    #[arg(long)]
    pub r#unsafe: bool,
}

pub(super) fn exec(
    args: &FixArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, report) = workspace::check(global)?;
    let root = workspace::root(global)?;
    workspace::require_readable(&report, "")?;

    let changes = workspace.fix(&report, !args.r#unsafe, workspace::engine)?;
    for (path, text) in &changes.files {
        let before = workspace.text(path).unwrap_or_default();
        files::change(&root, path, &before, text, args.dry_run, shell)?;
    }

    let word = if args.dry_run { "Would fix" } else { "Fixed" };
    let problems = plural(changes.applied.len() as u64, "problem");
    let files = plural(changes.files.len() as u64, "file");
    shell.status(StatusTone::Good, word, &format!("{problems} in {files}"));

    for title in &changes.rejected {
        shell.status(
            StatusTone::Warn,
            "Skipped",
            &format!("{title}: this would cause new errors"),
        );
    }
    if changes.unsafe_left > 0 {
        let fixes = plural(changes.unsafe_left as u64, "unsafe change");
        let text = format!(
            "{fixes}, which may affect results: `runi check` shows them, `--unsafe` applies them"
        );
        shell.status(StatusTone::Note, "Skipped", &text);
    }

    Ok(if args.dry_run && !changes.files.is_empty() {
        Exit::Differences
    } else {
        Exit::Ok
    })
}
