//! `runi test --mutants`: runs mutation tests, and reports the surviving mutants.

use super::formats::{self, MARKDOWN_BYTES, TestFormat, TestReportEntry, TestReportFailure};
use super::{TestArgs, changed};
use crate::cli::GlobalArgs;
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::render::text::elapsed;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use runi_model::text::plural;
use runi_test::mutants::{MutantSet, MutationReport, ReportedMutant, UntestedItem};
use runi_test::runs::TestRuns;
use runi_test::suite::{TestSelection, TestSuite};
use std::fmt::Write as _;
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub(crate) struct MutantArgs {
    /// Run mutation tests on steps and contracts, and report surviving mutants
    #[arg(long, conflicts_with_all = ["update", "review", "artifact", "coverage", "repeat"])]
    pub mutants: bool,
}

pub(super) fn exec(
    args: &TestArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let start = Instant::now();
    super::with_suite(None, args.format, global, shell, |suite| {
        test(suite, args, start, global, shell)
    })
}

fn test(
    suite: &TestSuite<'_>,
    args: &TestArgs,
    start: Instant,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let selection = TestSelection::select(suite.workspace, &args.selectors())?;
    let known = args.changed_since.as_ref().map(|revision| {
        changed::base_fingerprints(suite.root, revision, global, MutantSet::fingerprints)
    });
    let known = known
        .transpose()
        .map_err(|error| changed::report(error, args.format, suite, shell))?
        .unwrap_or_default();

    let mut mutants = match MutantSet::find(*suite, &selection, &known) {
        Ok(mutants) => mutants,
        Err(failed) => {
            let tests = plural(failed.len() as u64, "test");
            if args.format == TestFormat::Json {
                shell.print_json(&serde_json::json!({ "failed": failed }))?;
            } else {
                let failed: Vec<TestRuns> = failed
                    .into_iter()
                    .map(|result| TestRuns::once(result, Duration::ZERO))
                    .collect();
                super::print(&failed, args.format, suite.root, shell)?;
            }
            shell.status(
                StatusTone::Bad,
                "Stopped",
                &format!("because {tests} failed without a mutant; make `runi test` pass first"),
            );
            return Ok(Exit::Problems);
        }
    };

    if let Some(partition) = args.partition {
        mutants.keep_only(partition);
    }
    let count = mutants.count() as u64;
    shell.status(StatusTone::Note, "Testing", &plural(count, "mutant"));

    let bar = if shell.shows_progress() {
        ProgressBar::new(count)
    } else {
        ProgressBar::hidden()
    };
    if let Ok(style) =
        ProgressStyle::with_template("     Mutants [{bar:30}] {pos}/{len}, {eta} left")
    {
        bar.set_style(style.progress_chars("=> "));
    }

    let report = mutants.run(&|| bar.inc(1));
    bar.finish_and_clear();
    let report = report.map_err(|message| {
        CommandError::environment(format!("a mutant could not be tested: {message}"))
            .hint("check that the temporary directory has free space")
    })?;

    match args.format {
        TestFormat::Human => shell.print(&report.to_text()),
        TestFormat::Json => shell.print_json(&report)?,
        TestFormat::Junit => shell.print(&formats::junit(
            &entries(&report),
            &comparison::prefix(suite.root),
        )),
        TestFormat::Github => shell.print(&formats::github(
            &entries(&report),
            &comparison::prefix(suite.root),
        )),
        TestFormat::Markdown => shell.print(&markdown(&report)),
    }

    let (tone, exit) = if report.is_ok() {
        (StatusTone::Good, Exit::Ok)
    } else {
        (StatusTone::Bad, Exit::Problems)
    };
    shell.status(
        tone,
        "Tested",
        &format!("the mutants: {} in {}", report.counts, elapsed(start)),
    );
    Ok(exit)
}

/// A caught mutant is a test that passes. A survivor, and a scenario or a step without tests, is
/// one that fails.
fn entries(report: &MutationReport) -> Vec<TestReportEntry> {
    let mutant = |mutant: &ReportedMutant, problem| {
        let ReportedMutant {
            operator,
            path,
            line,
            column,
            replacement,
            ..
        } = mutant;
        // Several mutants can share a position, and CI systems need unique names.
        let replacement = if replacement.is_empty() {
            "nothing"
        } else {
            replacement
        };
        let name = format!(
            "mutant {line}:{column} {operator}: {} → {replacement}",
            mutant.original
        );
        let name = name.split_whitespace().collect::<Vec<_>>().join(" ");
        TestReportEntry {
            name,
            location: format!("{path}:{line}"),
            duration: Duration::ZERO,
            problem,
        }
    };

    let survived = |survivor: &ReportedMutant| {
        mutant(
            survivor,
            Some(TestReportFailure {
                kind: "survived",
                message: "no test notices this change".to_owned(),
                text: survivor.to_text(),
            }),
        )
    };

    let untested = |untested: &UntestedItem| {
        let UntestedItem {
            kind,
            name,
            path,
            line,
        } = untested;
        let problem = Some(TestReportFailure {
            kind: "untested",
            message: format!("the {kind} has no tests"),
            text: untested.to_text(),
        });
        TestReportEntry {
            name: format!("{kind} {name}"),
            location: format!("{path}:{line}"),
            duration: Duration::ZERO,
            problem,
        }
    };

    let caught = report.caught.iter().map(|caught| mutant(caught, None));
    report
        .survivors
        .iter()
        .map(survived)
        .chain(report.untested.iter().map(untested))
        .chain(caught)
        .collect()
}

fn markdown(report: &MutationReport) -> String {
    let mut out = format!(
        "### Runi mutants: {} {}\n",
        if report.is_ok() { "✅" } else { "❌" },
        report.counts
    );
    let mut problems = report
        .survivors
        .iter()
        .map(ReportedMutant::to_text)
        .chain(report.untested.iter().map(UntestedItem::to_text))
        .peekable();
    while let Some(text) = problems.next_if(|_| out.len() < MARKDOWN_BYTES) {
        let _ = write!(out, "\n{}", formats::code_block(&text));
    }
    match problems.count() {
        0 => out,
        hidden => format!("{out}\n… and {hidden} more, which `runi test --mutants` shows\n"),
    }
}
