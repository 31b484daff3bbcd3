//! Tracks the scenarios that need a rerun.

use super::inputs::LocationSet;
use crate::fingerprint::TestFingerprint;
use crate::suite::TestSelection;
use runi_lang::select::SelectError;
use runi_lang::workspace::index::ItemDigest;
use runi_lang::workspace::{CheckReport, MissingRequirements, Workspace};
use runi_model::ir::Pipeline;
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, BTreeSet};

/// Tracks which scenarios are due for a rerun. A scenario is due if its compiled form or one of its
/// input files changed, and stays due until it is marked [done](Self::done).
#[derive(Debug, Default)]
pub struct RerunTracker {
    features: BTreeMap<String, ItemDigest>,
    /// The fingerprint of each scenario, by slug.
    scenarios: BTreeMap<String, Option<TestFingerprint>>,
    due: BTreeSet<String>,
    /// The edits since the last round without errors.
    edited: BTreeSet<String>,
}

impl RerunTracker {
    /// Records changed files by their workspace paths.
    pub fn note(&mut self, paths: &BTreeSet<String>) {
        self.edited.extend(paths.iter().cloned());
    }

    /// The selected scenarios that are due or downstream of a due one, in execution order.
    /// Initially all are due. The workspace must have no errors other than missing data.
    ///
    /// # Errors
    ///
    /// If the scenarios form a cycle.
    pub fn due(
        &mut self,
        workspace: &Workspace,
        engine: &dyn SqlEngine,
        report: &CheckReport,
        selection: &TestSelection,
    ) -> Result<Vec<Pipeline>, SelectError> {
        let digests = workspace.feature_digests();
        let stale = digests
            .iter()
            .filter(|(path, digest)| self.features.get(**path) != Some(*digest))
            .map(|(path, _)| *path)
            .collect();
        for pipeline in workspace.runnable_in(engine, report, &stale).pipelines {
            let fingerprint = TestFingerprint::of_scenario(&pipeline);
            if self.scenarios.insert(pipeline.slug.clone(), fingerprint) != Some(fingerprint)
                || fingerprint.is_none()
            {
                self.due.insert(pipeline.slug);
            }
        }

        self.features = digests
            .into_iter()
            .map(|(path, digest)| (path.to_owned(), digest))
            .collect();

        let edited = std::mem::take(&mut self.edited);
        let mut slugs = BTreeSet::new();
        for (_, scenario) in workspace.scenarios() {
            let mut read = LocationSet::default();
            scenario
                .sources
                .iter()
                .for_each(|source| read.add(workspace, &source.path));
            if edited.iter().any(|path| read.has(path)) {
                self.due.insert(scenario.slug.clone());
            }
            // A draft has no sources, and nothing to run.
            slugs.extend((!scenario.sources.is_empty()).then_some(scenario.slug.as_str()));
        }

        self.scenarios
            .retain(|slug, _| slugs.contains(slug.as_str()));
        self.due
            .retain(|slug| slugs.contains(slug.as_str()) && selection.has_scenario(slug));
        if self.due.is_empty() {
            return Ok(Vec::new());
        }

        let selectors: Vec<String> = self.due.iter().map(|slug| format!("{slug}+")).collect();
        let mut pipelines = workspace
            .runnable(engine, report, &selectors, MissingRequirements::Allow)?
            .pipelines;
        pipelines.retain(|pipeline| selection.has_scenario(&pipeline.slug));
        self.due
            .extend(pipelines.iter().map(|pipeline| pipeline.slug.clone()));
        Ok(pipelines)
    }

    /// Marks a scenario as up to date until an edit affects it.
    pub fn done(&mut self, slug: &str) {
        self.due.remove(slug);
    }
}
