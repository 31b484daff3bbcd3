//! `runi test --watch`: after each change of a file, runs the tests that it touches.
//!
//! It does not matter which file has changed, or how. Each round checks the workspace, which reads only what is new, and runs the tests whose
//! fingerprints it has not seen in the last round.

use super::changes::Changes;
use super::{TestArgs, formats};
use crate::cli::{DiagnosticFormat, Global};
use crate::error::{CommandError, Exit};
use crate::render::text::elapsed;
use crate::shell::{Shell, Tone};
use crate::workspace;
use runi_lang::workspace::Workspace;
use runi_model::diagnostic::Diagnostic;
use runi_test::fingerprint::Fingerprint;
use runi_test::runs::Repeat;
use runi_test::suite::{Selection, Suite};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

/// Runs until the process is stopped.
pub(super) fn exec(args: &TestArgs, global: &Global, shell: &Shell) -> Result<Exit, CommandError> {
    let root = workspace::root(global)?;
    let (workspace, _) = workspace::check(global)?;
    // The first round checks again, so no change is missed.
    let changes = Changes::new(&root);
    let mut watch = Watch { workspace, root, changes, known: BTreeMap::new(), doubted: BTreeSet::new(), shown: Shown::Nothing };
    loop {
        match watch.round(args, shell) {
            Ok(()) => {}
            Err(error) if watch.shown == Shown::Nothing => return Err(error),
            // An editor may be about to replace `Runi.toml`.
            Err(error) => {
                if watch.is_new(Shown::Error(error.message.clone())) {
                    shell.error(&error);
                }
            }
        }
        watch.changes.wait();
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

struct Watch {
    workspace: Workspace,
    root: PathBuf,
    changes: Changes,
    /// Whether each test has passed.
    known: BTreeMap<Fingerprint, bool>,
    /// Tests during which a file has changed, so that they may have read a half-written one. They run once more, but only once, because another
    /// program may write all the time.
    doubted: BTreeSet<Fingerprint>,
    shown: Shown,
}

impl Watch {
    fn is_new(&mut self, shown: Shown) -> bool {
        std::mem::replace(&mut self.shown, shown) != self.shown
    }

    fn round(&mut self, args: &TestArgs, shell: &Shell) -> Result<(), CommandError> {
        let (start, engine) = (Instant::now(), workspace::engine());
        let mut report = self.workspace.check(workspace::engine)?;
        let runnable = self.workspace.runnable(&*engine, &report, &[], true)?;
        if !runnable.is_ready() {
            report.diagnostics = runnable.errors;
            if self.is_new(Shown::Diagnostics(report.diagnostics.clone())) {
                workspace::print_diagnostics(&report, DiagnosticFormat::Human, "", shell);
                shell.status(Tone::Bad, "Waiting", "the tests run again when the errors are corrected");
            }
            return Ok(());
        }
        let suite = Suite { workspace: &self.workspace, pipelines: &runnable.pipelines, engine: &*engine, root: &self.root };
        let tests = suite.tests(&Selection::select(&self.workspace, &args.names)?);
        let fingerprints = suite.fingerprints(&tests);
        let (mut unchanged, mut touched, mut new) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (test, fingerprint) in tests.into_iter().zip(fingerprints) {
            match fingerprint.and_then(|fingerprint| self.known.get_key_value(&fingerprint)) {
                Some((fingerprint, passed)) => unchanged.extend([(*fingerprint, *passed)]),
                None => {
                    touched.push(test);
                    new.push(fingerprint);
                }
            }
        }
        let results = suite.run_all(&touched, Repeat::Times(args.repeat.unwrap_or(1)));
        let is_settled = !self.changes.are_waiting();
        results.iter().for_each(|result| shell.print(&result.to_text()));

        let (count, failing) = (unchanged.len(), unchanged.values().filter(|passed| !**passed).count());
        let doubted = std::mem::take(&mut self.doubted);
        let has_lost_tests = count < self.known.len() + doubted.len();
        self.known = unchanged;
        for (fingerprint, test) in new.into_iter().zip(&results).filter_map(|(fingerprint, test)| Some((fingerprint?, test))) {
            if is_settled || doubted.contains(&fingerprint) {
                self.known.insert(fingerprint, test.result.is_ok());
            } else {
                self.doubted.insert(fingerprint);
            }
        }
        if self.is_new(Shown::Results) || has_lost_tests || !results.is_empty() {
            let tone = if failing == 0 && results.iter().all(|test| test.result.is_ok()) { Tone::Good } else { Tone::Bad };
            let failing = if failing > 0 { format!(", of which {failing} failed") } else { String::new() };
            shell.status(tone, "Tested", &format!("{} in {}; {count} unchanged{failing}", formats::counts(&results), elapsed(start)));
        }
        Ok(())
    }
}
