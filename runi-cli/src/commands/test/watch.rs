//! `runi test --watch`: after each change of a file, runs the tests that it touches.

use super::{TestArgs, formats};
use crate::changes::Changes;
use crate::cli::{DiagnosticFormat, Global};
use crate::error::{CommandError, Exit};
use crate::render::text::elapsed;
use crate::shell::{Shell, Tone};
use crate::workspace;
use runi_lang::workspace::Workspace;
use runi_model::diagnostic::Diagnostic;
use runi_test::runs::Repeat;
use runi_test::suite::Selection;
use runi_test::watch::{Retests, Tested};
use std::time::Instant;

/// Runs until the process is stopped.
pub(super) fn exec(args: &TestArgs, global: &Global, shell: &Shell) -> Result<Exit, CommandError> {
    let root = workspace::root(global)?;
    let (workspace, _) = workspace::check(global)?;
    // The first round checks again, so no change is missed.
    let changes = Changes::new(&root, args.poll);
    let mut watch = Watch { workspace, changes, tests: Retests::new(root), shown: Shown::Nothing };
    loop {
        match watch.round(args, shell) {
            Ok(()) => {}
            Err(error) if watch.shown == Shown::Nothing => return Err(error),
            // An editor may be about to replace `Runi.toml`.
            Err(error) => {
                if watch.shown.becomes(Shown::Error(error.message.clone())) {
                    shell.error(&error);
                }
            }
        }
        watch.changes.wait(&|| false);
    }
}

/// What the last round has printed. It is not repeated after a change that has no effect.
#[derive(PartialEq)]
enum Shown {
    Nothing,
    Results,
    Diagnostics(Vec<Diagnostic>),
    Error(String),
}

impl Shown {
    /// Returns whether it was different.
    fn becomes(&mut self, shown: Self) -> bool {
        std::mem::replace(self, shown) != *self
    }
}

struct Watch {
    workspace: Workspace,
    changes: Changes,
    tests: Retests,
    shown: Shown,
}

impl Watch {
    fn round(&mut self, args: &TestArgs, shell: &Shell) -> Result<(), CommandError> {
        let start = Instant::now();
        let mut report = self.workspace.check(workspace::engine)?;
        let selection =
            Selection::select(&self.workspace, &args.names).map(|selection| selection.with_properties(args.synthetic.requested()));
        let tested = self.tests.round(&self.workspace, &*workspace::engine(), &report, selection, |suite, tests| {
            (suite.run_all(tests, Repeat::Times(args.repeat.unwrap_or(1))), !self.changes.are_waiting())
        })?;
        match tested {
            Ok(tested) => {
                tested.results.iter().for_each(|result| shell.print(&result.to_text()));
                if self.shown.becomes(Shown::Results) || tested.has_lost_tests || !tested.results.is_empty() {
                    print_tested(&tested, start, shell);
                }
            }
            Err(errors) => {
                report.diagnostics = errors;
                if self.shown.becomes(Shown::Diagnostics(report.diagnostics.clone())) {
                    workspace::print_diagnostics(&report, DiagnosticFormat::Human, "", shell);
                    shell.status(Tone::Bad, "Waiting", "the tests run again when the errors are corrected");
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn print_tested(tested: &Tested, start: Instant, shell: &Shell) {
    let tone = if tested.is_ok() { Tone::Good } else { Tone::Bad };
    let failing = if tested.still_failing > 0 { format!(", of which {} failed", tested.still_failing) } else { String::new() };
    let counts = formats::counts(&tested.results);
    shell.status(tone, "Tested", &format!("{counts} in {}; {} unchanged{failing}", elapsed(start), tested.unchanged));
}
