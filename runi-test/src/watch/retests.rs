//! Tracks the tests that need a rerun.
//!
//! Selection does not rely on file events. Each round builds the pipelines of features whose source
//! or data may have changed, and runs the tests whose fingerprints the previous round did not see.

use crate::fingerprint::TestFingerprint;
use crate::runs::TestRuns;
use crate::suite::{SuiteTest, TestSelection, TestSuite};
use runi_lang::select::SelectError;
use runi_lang::workspace::index::ItemDigest;
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::diagnostic::Diagnostic;
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The state of a feature file in the last round.
#[derive(Debug)]
struct WatchedFeature {
    digest: ItemDigest,
    /// The metadata fingerprints of the tests' input data, by path.
    data: BTreeMap<String, Option<TestFingerprint>>,
    tests: Vec<Option<TestFingerprint>>,
}

/// Caches test results between watch rounds.
#[derive(Debug, Default)]
pub struct RetestTracker {
    root: PathBuf,
    selection: TestSelection,
    features: BTreeMap<String, WatchedFeature>,
    /// Whether each test passed, by fingerprint.
    known: BTreeMap<TestFingerprint, bool>,
    /// Tests that may have read a partially written file. They are rerun only once, because another
    /// process may write continuously.
    unconfirmed: BTreeSet<TestFingerprint>,
}

/// The outcome of a round.
#[derive(Debug)]
pub struct RetestOutcome {
    /// The results of the affected tests.
    pub results: Vec<TestRuns>,
    /// The number of unaffected tests.
    pub unchanged: usize,
    /// The number of unaffected tests whose last run failed.
    pub still_failing: usize,
}

impl RetestOutcome {
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.still_failing == 0 && self.results.iter().all(|test| test.result.is_ok())
    }
}

impl RetestTracker {
    #[must_use]
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            ..Self::default()
        }
    }

    /// The files, directories and globs that the tests read.
    pub fn data(&self) -> impl Iterator<Item = &str> {
        self.features
            .values()
            .flat_map(|feature| feature.data.keys().map(String::as_str))
    }

    /// Calls `run` with the affected tests of a checked workspace, or returns the diagnostics that
    /// prevent this. `run` returns the results in order, and whether no file changed while it ran.
    ///
    /// # Errors
    ///
    /// Returns the error in `selection`, unless the workspace has errors, which may hide a selected
    /// scenario.
    pub fn round(
        &mut self,
        workspace: &Workspace,
        engine: &dyn SqlEngine,
        report: &CheckReport,
        selection: Result<TestSelection, SelectError>,
        run: impl FnOnce(&TestSuite<'_>, &[SuiteTest<'_>]) -> (Vec<TestRuns>, bool),
    ) -> Result<Result<RetestOutcome, Vec<Diagnostic>>, SelectError> {
        let digests = workspace.feature_digests();
        if selection
            .as_ref()
            .is_ok_and(|selection| *selection != self.selection)
        {
            self.features.clear();
        }

        let mut seen = BTreeMap::new();
        let mut times = |path: &str| {
            *seen
                .entry(path.to_owned())
                .or_insert_with(|| TestFingerprint::of_times(workspace, path))
        };
        self.forget_changed_features(&digests, &mut times);

        let stale: BTreeSet<&str> = digests
            .keys()
            .copied()
            .filter(|path| !self.features.contains_key(*path))
            .collect();
        let runnable = workspace.runnable_in(engine, report, &stale);
        if !runnable.is_ready() {
            return Ok(Err(runnable.errors));
        }

        let pipelines = workspace.uncut(engine, runnable.pipelines);
        let suite = TestSuite {
            workspace,
            pipelines: &pipelines,
            engine,
            root: &self.root,
        };
        self.selection = selection?;
        let tests = suite.tests_in(&self.selection, stale.iter().copied());

        let kept = self
            .features
            .values()
            .flat_map(|feature| feature.tests.iter().flatten());
        let mut unchanged: BTreeMap<TestFingerprint, bool> = kept
            .filter_map(|test| Some((*test, *self.known.get(test)?)))
            .collect();
        for (path, digest) in digests {
            if stale.contains(path) {
                self.features.insert(
                    path.to_owned(),
                    WatchedFeature {
                        digest,
                        data: BTreeMap::new(),
                        tests: Vec::new(),
                    },
                );
            }
        }
        // Read metadata before contents, so that the next round detects a change in between.
        for test in &tests {
            if let Some(feature) = self.features.get_mut(&test.path) {
                feature.data.extend(
                    test.data()
                        .into_iter()
                        .map(|path| (path.to_owned(), times(path))),
                );
            }
        }

        let fingerprints = suite.fingerprints(&tests);
        let (mut affected, mut new) = (Vec::new(), Vec::new());
        for (test, fingerprint) in tests.into_iter().zip(fingerprints) {
            if let Some(feature) = self.features.get_mut(&test.path) {
                feature.tests.push(fingerprint);
            }
            match fingerprint.and_then(|fingerprint| self.known.get_key_value(&fingerprint)) {
                Some((fingerprint, passed)) => unchanged.extend([(*fingerprint, *passed)]),
                None => {
                    affected.push(test);
                    new.push(fingerprint);
                }
            }
        }
        let (results, is_settled) = run(&suite, &affected);

        let count = unchanged.len();
        let still_failing = unchanged.values().filter(|passed| !**passed).count();
        self.known = unchanged;
        self.remember(new, &results, is_settled);
        Ok(Ok(RetestOutcome {
            results,
            unchanged: count,
            still_failing,
        }))
    }

    /// Forgets the features whose text or data has changed, or that have a test without a result.
    fn forget_changed_features(
        &mut self,
        digests: &BTreeMap<&str, ItemDigest>,
        mut times: impl FnMut(&str) -> Option<TestFingerprint>,
    ) {
        self.features.retain(|path, feature| {
            digests.get(path.as_str()) == Some(&feature.digest)
                && feature
                    .tests
                    .iter()
                    .all(|test| test.is_some_and(|test| self.known.contains_key(&test)))
                && feature
                    .data
                    .iter()
                    .all(|(path, old)| old.is_some() && *old == times(path))
        });
    }

    /// Stores new results. If files changed during the round, a result counts only the second time.
    fn remember(
        &mut self,
        fingerprints: Vec<Option<TestFingerprint>>,
        results: &[TestRuns],
        is_settled: bool,
    ) {
        let unconfirmed = std::mem::take(&mut self.unconfirmed);
        for (fingerprint, test) in fingerprints
            .into_iter()
            .zip(results)
            .filter_map(|(fingerprint, test)| Some((fingerprint?, test)))
        {
            if is_settled || unconfirmed.contains(&fingerprint) {
                self.known.insert(fingerprint, test.result.is_ok());
            } else {
                self.unconfirmed.insert(fingerprint);
            }
        }
    }
}
