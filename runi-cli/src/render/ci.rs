//! Output of `runi ci`: the summary of its comment, and annotations for failed tests.

use crate::error::CommandError;
use crate::render::diagnostic::path_and_line;
use crate::render::text::plural;
use crate::workspace;
use runi_api::v1::Plan;
use runi_diff::WorkspaceDiff;
use runi_diff::render::{DecisionCounts, FailedCheck};
use runi_lang::workspace::CheckReport;
use runi_model::diagnostic::render::{escape_github_property, escape_github_text};
use runi_test::report::TestResult;
use std::fmt::Write as _;

/// The maximum size of the failed tests' tables in the comment, in bytes.
const DETAILS_BYTES: usize = 20_000;
/// The number of lines shown for a failed test whose table does not fit.
const FIRST_DIFFERENCES: usize = 3;
/// The maximum number of plan lines. Even with the longest diff, the comment stays within GitHub's
/// limit.
const PLAN_LINES: usize = 30;

/// One line each for check, test and diff.
pub(crate) fn summary(
    report: &CheckReport,
    tests: &[TestResult],
    diff: Result<&WorkspaceDiff, &CommandError>,
) -> String {
    let mut out = format!("check: {}\n", workspace::count_problems(report));
    let failed = tests.iter().filter(|test| !test.is_ok()).count();
    if report.has_errors() {
        out.push_str("test: not run\n");
    } else {
        let _ = writeln!(
            out,
            "test: {} passed, {failed} failed",
            tests.len() - failed
        );
    }

    match diff {
        Ok(diff) => {
            let counts = DecisionCounts::new(diff);
            let _ = write!(
                out,
                "diff: {} denied, {} to review, {} accepted, {} allowed",
                counts.denied, counts.warned, counts.accepted, counts.allowed
            );
            if counts.uncompared > 0 {
                let _ = write!(
                    out,
                    ", {} not compared",
                    plural(counts.uncompared as u64, "file")
                );
            }
            if let Some(data) = &diff.data {
                let _ = write!(out, "\ndata: {}", super::diff::data_summary(data));
            }
        }
        Err(error) => {
            let _ = write!(out, "diff: failed, {}", error.message);
        }
    }

    out
}

/// Errors and failed tests, for the headline of the comment and a list of their own.
pub(crate) fn failures(report: &CheckReport, tests: &[TestResult]) -> Vec<FailedCheck> {
    let mut failures = Vec::new();
    let source = |path: &str| report.sources.get(path).map(ToString::to_string);
    let errors: Vec<(String, String)> = report
        .diagnostics
        .iter()
        .filter(|problem| problem.is_error())
        .map(|problem| {
            (
                format!("{} {}", problem.code, path_and_line(&problem.span, &source)),
                problem.message.clone(),
            )
        })
        .collect();

    if !errors.is_empty() {
        failures.push(FailedCheck {
            headline: format!("check failed: {}", plural(errors.len() as u64, "error")),
            details: String::new(),
            items: errors,
        });
    }

    let failed: Vec<&TestResult> = tests.iter().filter(|test| !test.is_ok()).collect();
    let (mut details, mut items) = (String::new(), Vec::new());
    for test in &failed {
        let markdown = test.to_markdown();
        if details.len() + markdown.len() <= DETAILS_BYTES {
            let _ = writeln!(details, "{markdown}");
        } else {
            items.push((
                test.location.clone(),
                format!(
                    "{} {} failed: {:.200}",
                    test.kind,
                    test.name,
                    first_differences(test)
                ),
            ));
        }
    }

    if !failed.is_empty() {
        failures.push(FailedCheck {
            headline: format!("{} failed", plural(failed.len() as u64, "test")),
            details,
            items,
        });
    }
    failures
}

/// The first differences of a failed test, on one line.
fn first_differences(test: &TestResult) -> String {
    let text = test.to_text();
    // The first line has the name of the test, and the second one usually that of the sink.
    let lines: Vec<&str> = text
        .lines()
        .skip(1)
        .map(str::trim)
        .take(FIRST_DIFFERENCES)
        .collect();
    lines.join(" ")
}

/// Inserts the summary below the heading of the comment about the diff.
pub(crate) fn comment(diff_comment: &str, summary: &str) -> String {
    let lines = summary
        .replace(['<', '>', '`', '@'], " ")
        .lines()
        .map(|line| format!("- {line}\n"))
        .collect::<String>();
    // The first line is an anchor, the second one the heading.
    let (anchor, body) = diff_comment.split_once('\n').unwrap_or((diff_comment, ""));
    let (heading, rest) = body.split_once('\n').unwrap_or((body, ""));
    format!("{anchor}\n{heading}\n\n{lines}{rest}")
}

/// One line about the plan of the cluster, or why there is none.
pub(crate) fn plan_summary(plan: &Result<Plan, CommandError>) -> String {
    match plan {
        Ok(plan) => format!(
            "plan: {} in {}, {} unchanged",
            plural(plan.actions.len() as u64, "action"),
            plan.environment,
            plan.unchanged
        ),
        Err(error) => format!(
            "plan: none, because {:.500}",
            error.message.replace(char::is_control, " ")
        ),
    }
}

/// Renders the plan for the end of the comment. Override values are redacted, because readers need
/// no cluster role.
pub(crate) fn plan_section(plan: &Plan) -> String {
    let mut plan = plan.clone();
    plan.overrides
        .iter_mut()
        .for_each(|one| "…".clone_into(&mut one.value));
    let text = super::cluster::plan(&plan);
    let lines: Vec<&str> = text.lines().collect();
    if lines.is_empty() {
        return String::new();
    }
    // Each line starts with a sign, so no name can close the code block.
    let mut out = "\n#### The plan of the cluster\n\n```text\n".to_owned();
    for line in lines.iter().take(PLAN_LINES) {
        let _ = writeln!(out, "{:.120}", console::strip_ansi_codes(line));
    }
    if lines.len() > PLAN_LINES {
        let _ = writeln!(
            out,
            "… and {} more, which `runi plan` shows",
            lines.len() - PLAN_LINES
        );
    }
    out + "```\n"
}

/// A GitHub annotation for each failed test; `prefix` is the workspace's directory in its
/// repository.
pub(crate) fn annotations(tests: &[TestResult], prefix: &str) -> String {
    let mut out = String::new();
    for test in tests.iter().filter(|test| !test.is_ok()) {
        let (file, line) = test
            .location
            .rsplit_once(':')
            .unwrap_or((&test.location, "1"));
        let message = escape_github_text(test.to_text().trim());
        let _ = writeln!(
            out,
            "::error file={},line={line},title={}::{message}",
            escape_github_property(&format!("{prefix}{file}")),
            escape_github_property(&format!("{} {}", test.kind, test.name))
        );
    }
    out
}
