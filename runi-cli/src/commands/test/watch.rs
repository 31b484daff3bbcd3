//! `runi test --watch`: after each change of a file, runs the tests that it touches.
//!
//! It does not matter which file has changed, or how. Each round checks the workspace, which reads only what is new. It builds the pipelines
//! of the features whose sources or data may have changed, and runs those of their tests whose fingerprints the last round has not seen.

use super::changes::Changes;
use super::{TestArgs, formats};
use crate::cli::{DiagnosticFormat, Global};
use crate::error::{CommandError, Exit};
use crate::render::text::elapsed;
use crate::shell::{Shell, Tone};
use crate::workspace;
use runi_lang::workspace::Workspace;
use runi_lang::workspace::index::Digest;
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
    let changes = Changes::new(&root, args.poll);
    let mut watch = Watch {
        workspace,
        root,
        changes,
        selection: Selection::default(),
        features: BTreeMap::new(),
        known: BTreeMap::new(),
        doubted: BTreeSet::new(),
        shown: Shown::Nothing,
    };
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

impl Shown {
    /// Returns whether it was different.
    fn becomes(&mut self, shown: Self) -> bool {
        std::mem::replace(self, shown) != *self
    }
}

/// A feature file, as a round has seen it.
struct Feature {
    digest: Digest,
    /// The times of what its tests read, by path.
    data: BTreeMap<String, Option<Fingerprint>>,
    tests: Vec<Option<Fingerprint>>,
}

struct Watch {
    workspace: Workspace,
    root: PathBuf,
    changes: Changes,
    selection: Selection,
    features: BTreeMap<String, Feature>,
    /// Whether each test has passed.
    known: BTreeMap<Fingerprint, bool>,
    /// Tests during which a file has changed, so that they may have read a half-written one. They run once more, but only once, because another
    /// program may write all the time.
    doubted: BTreeSet<Fingerprint>,
    shown: Shown,
}

impl Watch {
    fn round(&mut self, args: &TestArgs, shell: &Shell) -> Result<(), CommandError> {
        let (start, engine) = (Instant::now(), workspace::engine());
        let mut report = self.workspace.check(workspace::engine)?;
        let digests = self.workspace.feature_digests();
        // An error may hide a selected scenario. Then the error is shown.
        let selection =
            Selection::select(&self.workspace, &args.names).map(|selection| selection.with_properties(args.synthetic.requested()));
        if selection.as_ref().is_ok_and(|selection| *selection != self.selection) {
            self.features.clear();
        }
        let mut seen = BTreeMap::new();
        let mut times = |path: &str| *seen.entry(path.to_owned()).or_insert_with(|| Fingerprint::of_times(&self.workspace, path));
        self.features.retain(|path, feature| {
            digests.get(path.as_str()) == Some(&feature.digest)
                && feature.tests.iter().all(|test| test.is_some_and(|test| self.known.contains_key(&test)))
                && feature.data.iter().all(|(path, old)| old.is_some() && *old == times(path))
        });
        let stale: BTreeSet<&str> = digests.keys().copied().filter(|path| !self.features.contains_key(*path)).collect();
        let runnable = self.workspace.runnable_in(&*engine, &report, &stale);
        if !runnable.is_ready() {
            report.diagnostics = runnable.errors;
            if self.shown.becomes(Shown::Diagnostics(report.diagnostics.clone())) {
                workspace::print_diagnostics(&report, DiagnosticFormat::Human, "", shell);
                shell.status(Tone::Bad, "Waiting", "the tests run again when the errors are corrected");
            }
            return Ok(());
        }
        let suite = Suite { workspace: &self.workspace, pipelines: &runnable.pipelines, engine: &*engine, root: &self.root };
        self.selection = selection?;
        let tests = suite.tests_in(&self.selection, stale.iter().copied());
        let kept = self.features.values().flat_map(|feature| feature.tests.iter().flatten());
        let mut unchanged: BTreeMap<Fingerprint, bool> = kept.filter_map(|test| Some((*test, *self.known.get(test)?))).collect();
        for (path, digest) in digests {
            if stale.contains(path) {
                self.features.insert(path.to_owned(), Feature { digest, data: BTreeMap::new(), tests: Vec::new() });
            }
        }
        // The times come before the contents, so the next round notices a change in between.
        for test in &tests {
            if let Some(feature) = self.features.get_mut(&test.path) {
                feature.data.extend(test.data().into_iter().map(|path| (path.to_owned(), times(path))));
            }
        }
        let fingerprints = suite.fingerprints(&tests);
        let (mut touched, mut new) = (Vec::new(), Vec::new());
        for (test, fingerprint) in tests.into_iter().zip(fingerprints) {
            if let Some(feature) = self.features.get_mut(&test.path) {
                feature.tests.push(fingerprint);
            }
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
        if self.shown.becomes(Shown::Results) || has_lost_tests || !results.is_empty() {
            let tone = if failing == 0 && results.iter().all(|test| test.result.is_ok()) { Tone::Good } else { Tone::Bad };
            let failing = if failing > 0 { format!(", of which {failing} failed") } else { String::new() };
            shell.status(tone, "Tested", &format!("{} in {}; {count} unchanged{failing}", formats::counts(&results), elapsed(start)));
        }
        Ok(())
    }
}
