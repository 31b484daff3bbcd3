//! The results of tests for CI systems: JUnit, annotations of GitHub, and Markdown.

use clap::ValueEnum;
use runi_model::diagnostic::render::{escape_github_property, escape_github_text, repository_path};
use runi_test::report::Outcome;
use runi_test::runs::TestRuns;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

/// The size after which Markdown shows no further failures. A comment on GitHub has at most 65,536 characters.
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
        .filter(|test| matches!(test.result.outcome, Outcome::Updated))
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
pub(super) struct Entry {
    pub(super) name: String,
    /// `path:line`.
    pub(super) place: String,
    pub(super) duration: Duration,
    pub(super) problem: Option<Problem>,
}

pub(super) struct Problem {
    /// One word. [`BROKEN`] is an error in JUnit, and the others are failures.
    pub(super) kind: &'static str,
    pub(super) message: String,
    pub(super) text: String,
}

const BROKEN: &str = "broken";
const FLAKY: &str = "flaky";

impl Entry {
    fn file_and_line(&self) -> (&str, &str) {
        self.place.rsplit_once(':').unwrap_or((&self.place, "1"))
    }
}

pub(super) fn entries(tests: &[TestRuns]) -> Vec<Entry> {
    let entry = |test: &TestRuns| {
        let (kind, message) = match &test.result.outcome {
            _ if test.flaky => (
                FLAKY,
                format!("the test failed in {} of {} runs", test.failures, test.runs),
            ),
            Outcome::Broken { message } => (BROKEN, message.clone()),
            Outcome::Violated { findings, .. } => (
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
        let problem = (!test.result.is_ok()).then(|| Problem {
            kind,
            message,
            text: test.to_text(),
        });
        Entry {
            name: format!("{} {}", test.result.kind, test.result.name),
            place: test.result.place.clone(),
            duration: test.duration,
            problem,
        }
    };
    tests.iter().map(entry).collect()
}

/// One `testsuite` for each file. `prefix` is the workspace's directory in its repository.
pub(super) fn junit(tests: &[Entry], prefix: &str) -> String {
    let totals = |tests: &[&Entry]| {
        let errors = tests
            .iter()
            .filter(|test| {
                test.problem
                    .as_ref()
                    .is_some_and(|problem| problem.kind == BROKEN)
            })
            .count();
        let failures = tests.iter().filter(|test| test.problem.is_some()).count() - errors;
        let time = tests
            .iter()
            .map(|test| test.duration)
            .sum::<Duration>()
            .as_secs_f64();
        format!(
            r#"tests="{}" failures="{failures}" errors="{errors}" time="{time:.3}""#,
            tests.len()
        )
    };
    let all: Vec<&Entry> = tests.iter().collect();
    let mut files: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
    tests
        .iter()
        .for_each(|test| files.entry(test.file_and_line().0).or_default().push(test));
    let mut out = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites name=\"runi test\" {}>\n",
        totals(&all)
    );
    for (file, tests) in files {
        let file = xml(&repository_path(prefix, file));
        let _ = writeln!(
            out,
            r#"  <testsuite name="{file}" {} skipped="0">"#,
            totals(&tests)
        );
        for test in tests {
            let (name, line) = (xml(&test.name), xml(test.file_and_line().1));
            let time = test.duration.as_secs_f64();
            let _ = write!(
                out,
                r#"    <testcase name="{name}" classname="{file}" file="{file}" line="{line}" time="{time:.3}""#
            );
            let Some(Problem {
                kind,
                message,
                text,
            }) = &test.problem
            else {
                out.push_str("/>\n");
                continue;
            };
            let (element, message, text) = (
                if *kind == BROKEN { "error" } else { "failure" },
                xml(message),
                xml(text),
            );
            let _ = writeln!(
                out,
                ">\n      <{element} type=\"{kind}\" message=\"{message}\">{text}</{element}>\n    </testcase>"
            );
        }
        out.push_str("  </testsuite>\n");
    }
    out + "</testsuites>\n"
}

/// Escapes a text or the value of an attribute.
fn xml(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' | '<' | '>' | '"' | '\'' | '\n' | '\r' | '\t' => {
                out.push_str(&format!("&#{};", u32::from(c)))
            }
            // XML cannot contain these characters, not even as references.
            _ if c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') => {
                out.extend(c.escape_unicode())
            }
            _ => out.push(c),
        }
    }
    out
}

/// One annotation for each test that has not passed.
pub(super) fn github(tests: &[Entry], prefix: &str) -> String {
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
