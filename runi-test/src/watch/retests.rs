//! The tests that have to run again.
//!
//! It does not matter which file has changed, or how. Each round builds the pipelines of the
//! features whose sources or data may have changed, and runs those of their tests whose
//! fingerprints the last round has not seen.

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

/// A feature file, as a round has seen it.
#[derive(Debug)]
struct WatchedFeature {
    digest: ItemDigest,
    /// The times of what its tests read, by path.
    data: BTreeMap<String, Option<TestFingerprint>>,
    tests: Vec<Option<TestFingerprint>>,
}

/// What earlier rounds have found out about the tests of a workspace.
#[derive(Debug, Default)]
pub struct RetestTracker {
    root: PathBuf,
    selection: TestSelection,
    features: BTreeMap<String, WatchedFeature>,
    /// Whether each test has passed.
    known: BTreeMap<TestFingerprint, bool>,
    /// Tests during which a file has changed, so that they may have read a half-written one. They
    /// run once more, but only once, because another program may write all the time.
    doubted: BTreeSet<TestFingerprint>,
}

/// The outcome of a round.
#[derive(Debug)]
pub struct RetestOutcome {
    /// Those of the touched tests.
    pub results: Vec<TestRuns>,
    /// The number of the other tests.
    pub unchanged: usize,
    /// How many of the other tests have failed.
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

    /// Lets `run` run the touched tests of a checked workspace, or returns the errors that prevent
    /// this. `run` returns the results in order, and whether all files have stayed the same
    /// meanwhile.
    ///
    /// # Errors
    /// That of `selection`, unless the workspace has errors, which may hide a selected scenario.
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
        let suite = TestSuite {
            workspace,
            pipelines: &runnable.pipelines,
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
        // The times come before the contents, so the next round notices a change in between.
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
        let (results, is_settled) = run(&suite, &touched);

        let (count, still_failing) = (
            unchanged.len(),
            unchanged.values().filter(|passed| !**passed).count(),
        );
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
        let doubted = std::mem::take(&mut self.doubted);
        for (fingerprint, test) in fingerprints
            .into_iter()
            .zip(results)
            .filter_map(|(fingerprint, test)| Some((fingerprint?, test)))
        {
            if is_settled || doubted.contains(&fingerprint) {
                self.known.insert(fingerprint, test.result.is_ok());
            } else {
                self.doubted.insert(fingerprint);
            }
        }
    }
}
