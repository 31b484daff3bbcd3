//! Renders test results for CI systems: JUnit, GitHub annotations and Markdown.

use clap::ValueEnum;
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};
use runi_model::diagnostic::render::{escape_github_property, escape_github_text, repository_path};
use runi_test::report::TestOutcome;
use runi_test::runs::TestRuns;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

/// The size after which Markdown shows no further failures. A comment on GitHub has at most 65,536
/// characters.
pub(super) const MARKDOWN_BYTES: usize = 40_000;
/// The maximum number of characters in one block of code.
const BLOCK_CHARACTERS: usize = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum TestFormat {
    Human,
    Json,
    Junit,
    Github,
    Markdown,
}

/// Such as `3 passed, 1 failed, 1 flaky`.
pub(crate) fn counts(tests: &[TestRuns]) -> String {
    let flaky = tests.iter().filter(|test| test.flaky).count();
    let failed = tests.iter().filter(|test| !test.result.is_ok()).count() - flaky;
    let updated = tests
        .iter()
        .filter(|test| matches!(test.result.outcome, TestOutcome::Updated))
        .count();
    let optional = |count: usize, word: &str| {
        if count > 0 {
            format!(", {count} {word}")
        } else {
            String::new()
        }
    };
    format!(
        "{} passed, {failed} failed{}{}",
        tests.len() - failed - flaky - updated,
        optional(flaky, "flaky"),
        optional(updated, "updated")
    )
}

/// A test or a mutant, as JUnit and GitHub show it.
pub(super) struct TestReportEntry {
    pub(super) name: String,
    /// `path:line`.
    pub(super) location: String,
    pub(super) duration: Duration,
    pub(super) problem: Option<TestReportFailure>,
}

pub(super) struct TestReportFailure {
    /// One word. [`BROKEN`] is an error in JUnit, and the others are failures.
    pub(super) kind: &'static str,
    pub(super) message: String,
    pub(super) text: String,
}

const BROKEN: &str = "broken";
const FLAKY: &str = "flaky";

impl TestReportEntry {
    fn file_and_line(&self) -> (&str, &str) {
        self.location
            .rsplit_once(':')
            .unwrap_or((&self.location, "1"))
    }
}

pub(super) fn entries(tests: &[TestRuns]) -> Vec<TestReportEntry> {
    let entry = |test: &TestRuns| {
        let (kind, message) = match &test.result.outcome {
            _ if test.flaky => (
                FLAKY,
                format!("the test failed in {} of {} runs", test.failures, test.runs),
            ),
            TestOutcome::Broken { message } => (BROKEN, message.clone()),
            TestOutcome::Violated { findings, .. } => (
                "failed",
                findings
                    .iter()
                    .map(|finding| finding.message.as_str())
                    .collect::<Vec<_>>()
                    .join("; "),
            ),
            _ => (
                "failed",
                "the rows differ from the expected ones".to_owned(),
            ),
        };
        let problem = (!test.result.is_ok()).then(|| TestReportFailure {
            kind,
            message,
            text: test.to_text(),
        });
        TestReportEntry {
            name: format!("{} {}", test.result.kind, test.result.name),
            location: test.result.location.clone(),
            duration: test.duration,
            problem,
        }
    };

    tests.iter().map(entry).collect()
}

/// One `testsuite` for each file. `prefix` is the workspace's directory in its repository.
pub(super) fn junit(tests: &[TestReportEntry], prefix: &str) -> String {
    let mut suites = BTreeMap::new();
    for test in tests {
        let file = xml_safe(&repository_path(prefix, test.file_and_line().0));
        let suite = suites
            .entry(file.clone())
            .or_insert_with(|| TestSuite::new(&file));
        *suite.time.get_or_insert_default() += test.duration;
        suite.add_test_case(junit_case(test, &file));
    }

    let mut report = Report::new("runi test");
    report
        .set_time(tests.iter().map(|test| test.duration).sum())
        .add_test_suites(suites.into_values());
    // Serializing to memory does not fail.
    report.to_string().unwrap_or_default()
}

fn junit_case(test: &TestReportEntry, file: &str) -> TestCase {
    let mut status = match &test.problem {
        None => TestCaseStatus::success(),
        Some(problem) if problem.kind == BROKEN => {
            TestCaseStatus::non_success(NonSuccessKind::Error)
        }
        Some(_) => TestCaseStatus::non_success(NonSuccessKind::Failure),
    };
    if let Some(problem) = &test.problem {
        status
            .set_type(problem.kind)
            .set_message(xml_safe(&problem.message))
            .set_description(xml_safe(&problem.text));
    }

    let mut case = TestCase::new(xml_safe(&test.name), status);
    case.set_classname(file).set_time(test.duration);
    case.extra.insert("file".into(), file.into());
    case.extra
        .insert("line".into(), test.file_and_line().1.into());
    case
}

/// `quick-junit` strips control characters, but not these two, which XML also forbids.
fn xml_safe(text: &str) -> String {
    text.replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
}

/// One annotation for each test that has not passed.
pub(super) fn github(tests: &[TestReportEntry], prefix: &str) -> String {
    let mut out = String::new();
    for (test, problem) in tests
        .iter()
        .filter_map(|test| Some((test, test.problem.as_ref()?)))
    {
        let (file, line) = test.file_and_line();
        let title = format!(
            "{}{}",
            if problem.kind == FLAKY { "flaky " } else { "" },
            test.name
        );
        let [file, line, title] = [repository_path(prefix, file).as_str(), line, title.as_str()]
            .map(escape_github_property);
        let _ = writeln!(
            out,
            "::error file={file},line={line},title={title}::{}",
            escape_github_text(problem.text.trim())
        );
    }
    out
}

/// A heading, and the details of each test that has not passed.
pub(super) fn markdown(tests: &[TestRuns]) -> String {
    let mut failed = tests.iter().filter(|test| !test.result.is_ok()).peekable();
    let mut out = format!(
        "### Runi tests: {} {}\n",
        if failed.peek().is_some() {
            "❌"
        } else {
            "✅"
        },
        counts(tests)
    );

    while let Some(test) = failed.next_if(|_| out.len() < MARKDOWN_BYTES) {
        let _ = write!(out, "\n{}", test.result.to_markdown());
        if test.flaky {
            let _ = writeln!(
                out,
                "\nIt is flaky: it failed in {} of {} runs.",
                test.failures, test.runs
            );
        }
    }

    match failed.count() {
        0 => out,
        hidden => format!("{out}\n… and {hidden} more, which `runi test` shows\n"),
    }
}

/// The fence is longer than all backticks in the text, so the text cannot end the block.
pub(super) fn code_block(text: &str) -> String {
    let text = text.trim_end();
    let shown: String = text.chars().take(BLOCK_CHARACTERS).collect();
    let fence = "`".repeat(
        shown
            .split(|c| c != '`')
            .map(str::len)
            .max()
            .unwrap_or(0)
            .max(2)
            + 1,
    );
    format!(
        "{fence}text\n{shown}{}\n{fence}\n",
        if shown.len() < text.len() { "…" } else { "" }
    )
}
