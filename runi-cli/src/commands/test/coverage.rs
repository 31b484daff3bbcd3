//! `runi test --coverage`: prints what the tests do not reach, and writes the reports.

use super::formats::{TestFormat, code_block};
use crate::cli::values::ArgValueError;
use crate::commands::ci::{report_directory, write};
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_test::coverage::{CoverageKind, CoverageReport};
use runi_test::suite::TestSuite;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct CoverageArgs {
    /// Report test coverage, and write coverage.json, lcov.info and index.html
    #[arg(long, conflicts_with_all = ["artifact"])]
    pub coverage: bool,
    /// Directory for the reports of --coverage
    #[arg(
        long,
        value_name = "DIR",
        default_value = ".runi/coverage",
        requires = "coverage"
    )]
    pub coverage_out: PathBuf,
    /// Minimum coverage, overall (80) or for one kind (guard=100)
    #[arg(long, value_name = "[KIND=]PERCENT", value_parser = minimum, requires = "coverage")]
    #[arg(conflicts_with_all = ["partition", "changed_since"])]
    pub fail_under: Vec<CoverageThreshold>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct CoverageThreshold {
    kind: Option<CoverageKind>,
    percent: f64,
}

fn minimum(text: &str) -> Result<CoverageThreshold, ArgValueError> {
    let (kind, percent) = match text.split_once('=') {
        None => (None, text),
        Some((name, percent)) => {
            let kind = CoverageKind::ALL
                .into_iter()
                .find(|kind| kind.as_str() == name);
            (
                Some(kind.ok_or_else(|| {
                    ArgValueError::UnknownChoice(
                        CoverageKind::ALL.map(CoverageKind::as_str).to_vec(),
                    )
                })?),
                percent,
            )
        }
    };
    let percent = percent
        .trim_end_matches('%')
        .parse()
        .ok()
        .filter(|percent| (0.0..=100.0).contains(percent));
    Ok(CoverageThreshold {
        kind,
        percent: percent.ok_or(ArgValueError::Expected("a number from 0 to 100"))?,
    })
}

pub(super) fn report(
    coverage: &CoverageReport,
    suite: &TestSuite<'_>,
    args: &CoverageArgs,
    format: TestFormat,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let total = coverage.summary();
    match format {
        TestFormat::Human => shell.print(&coverage.to_text()),
        TestFormat::Markdown => shell.print(&format!(
            "\n#### Coverage: {total}\n\n{}",
            code_block(&coverage.to_text())
        )),
        // Stdout must contain a single document.
        TestFormat::Json | TestFormat::Junit => shell.message(&coverage.to_text()),
        // The GitHub Actions runner interprets `##[command]` anywhere in a log line.
        TestFormat::Github => shell.message(&coverage.to_text().replace("##[", "## [")),
    }

    let out = report_directory(suite.root, &args.coverage_out)?;
    write(
        &out,
        "coverage.json",
        &serde_json::to_string_pretty(&coverage.to_json())?,
    )?;
    write(
        &out,
        "lcov.info",
        &coverage.to_lcov(&comparison::prefix(suite.root)),
    )?;
    write(&out, "index.html", &coverage.to_html(suite.workspace))?;
    shell.status(
        StatusTone::Note,
        "Covered",
        &format!(
            "{total}; the reports are in {}",
            args.coverage_out.display()
        ),
    );

    let mut exit = Exit::Ok;
    for CoverageThreshold { kind, percent } in &args.fail_under {
        let share = coverage.share(*kind);
        let of = kind.map_or_else(String::new, |kind| {
            format!(" of the kind `{}`", kind.as_str())
        });
        if share.total == 0 {
            shell.warn(&format!(
                "no item{of} is measured, so the minimum of {percent}% checks nothing"
            ));
        } else if share.percent() < *percent {
            let error = CommandError::problems(format!(
                "the tests cover {share}{of}, which is less than {percent}%"
            ));
            shell.error(
                &error.hint("add rows for what is uncovered to an `Examples:` table or a golden"),
            );
            exit = Exit::Problems;
        }
    }

    Ok(exit)
}
