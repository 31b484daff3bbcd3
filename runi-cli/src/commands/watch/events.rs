//! What happens in a round of `runi watch`, as text or as one line of JSON for each event.

use crate::cli::DiagnosticFormat;
use crate::commands::run::print_outcome;
use crate::commands::test::counts;
use crate::error::CommandError;
use crate::render::text::{elapsed, plural};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use runi_engine::run::RunOutcome;
use runi_lang::workspace::CheckReport;
use runi_test::runs::TestRuns;
use runi_test::watch::RetestOutcome;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Instant;

/// How many changed files the text names. The others are counted.
const NAMED: usize = 3;

pub(super) struct WatchReporter<'a> {
    pub shell: &'a Shell,
    pub is_json: bool,
}

impl WatchReporter<'_> {
    /// Prints `event` in JSON mode, and otherwise calls `text`.
    fn print(&self, event: impl FnOnce() -> Value, text: impl FnOnce(&Shell)) {
        if self.is_json {
            self.shell.print(&format!("{}\n", event()))
        } else {
            text(self.shell)
        }
    }

    pub(super) fn started(&self, changed: &BTreeSet<String>) {
        let text = |shell: &Shell| {
            let mut names: Vec<String> = changed
                .iter()
                .take(NAMED)
                .map(|path| format!("`{path}`"))
                .collect();
            names.extend(
                (changed.len() > NAMED).then(|| format!("and {} more", changed.len() - NAMED)),
            );
            if !names.is_empty() {
                shell.message(&format!(
                    "\n{}",
                    crate::shell::status_line(StatusTone::Note, "Changed", &names.join(", "))
                ));
            }
        };
        self.print(|| json!({ "event": "started", "changed": changed }), text);
    }

    pub(super) fn checked(&self, report: &CheckReport) {
        let text = |shell: &Shell| {
            workspace::print_diagnostics(report, DiagnosticFormat::Human, "", shell);
            let tone = if report.has_errors() {
                StatusTone::Bad
            } else {
                StatusTone::Good
            };
            shell.status(
                tone,
                "Checked",
                &format!(
                    "{}: {}",
                    plural(report.stats.files as u64, "file"),
                    workspace::count_problems(report)
                ),
            );
        };
        self.print(
            || json!({ "event": "checked", "diagnostics": workspace::diagnostics_json(report) }),
            text,
        );
    }

    pub(super) fn test(&self, test: &TestRuns) {
        self.print(
            || json!({ "event": "test", "test": test }),
            |shell| shell.print(&test.to_text()),
        );
    }

    pub(super) fn tested(&self, tested: &RetestOutcome, start: Instant) {
        let RetestOutcome {
            results,
            unchanged,
            still_failing,
        } = tested;
        let event = || {
            json!({
                "event": "tested",
                "ran": results.len(),
                "unchanged": unchanged,
                "still_failing": still_failing,
            })
        };
        let failing = if *still_failing > 0 {
            format!(", of which {still_failing} failed")
        } else {
            String::new()
        };
        let text = format!(
            "{} in {}; {unchanged} unchanged{failing}",
            counts(results),
            elapsed(start)
        );

        self.print(event, |shell| {
            shell.status(
                if tested.is_ok() {
                    StatusTone::Good
                } else {
                    StatusTone::Bad
                },
                "Tested",
                &text,
            )
        });
    }

    pub(super) fn run(&self, outcome: &RunOutcome) {
        self.print(
            || json!({ "event": "run", "run": outcome.record }),
            |shell| print_outcome(outcome, false, shell),
        );
    }

    /// `message` begins with the name of the scenario.
    pub(super) fn not_run(&self, slug: &str, message: &str) {
        self.print(
            || json!({ "event": "not_run", "slug": slug, "message": message }),
            |shell| shell.status(StatusTone::Warn, "Skipped", message),
        );
    }

    pub(super) fn error(&self, error: &CommandError) {
        let event = || json!({ "event": "error", "code": error.code, "message": error.message, "help": error.hints });
        self.print(event, |shell| _ = shell.error(error));
    }

    pub(super) fn finished(&self, is_ok: bool) {
        let (tone, state) = if is_ok {
            (StatusTone::Good, "all is well")
        } else {
            (StatusTone::Bad, "there are problems")
        };
        self.print(
            || json!({ "event": "finished", "ok": is_ok }),
            |shell| shell.status(tone, "Watching", &format!("{state}; Ctrl-C ends it")),
        );
    }

    pub(super) fn stopped(&self) {
        self.print(|| json!({ "event": "stopped" }), |_| ());
    }
}
