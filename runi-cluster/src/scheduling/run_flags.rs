//! The flags of `runi run` that a request can pass to its runs.

use crate::deploy::deployment::{DeployedScenario, Deployment};
use runi_api::v1::{Run, StartRunsRequest};
use runi_model::name::slug;
use runi_model::refresh::{RefreshedDatasets, SharedDatasetError};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Why the flags do not apply to the scenarios of a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RunFlagsError {
    #[error(
        "`--accept-gaps` only applies to streams, incremental sources and backfills with `--start`"
    )]
    NoCheckpoints,
    #[error("`--full-refresh` and `--adopt` cannot be combined")]
    TwoResolutions,
    #[error("`--full-refresh` and `--adopt` need the name of a scenario")]
    NoScenario,
    #[error("a full refresh deletes all intervals of `{0}`; name the first to load with `--start`")]
    NoStart(String),
    #[error("{error}; {next_step}")]
    SharedDataset {
        error: SharedDatasetError,
        next_step: String,
    },
}

/// Except for `force`, the flags apply only to the named scenarios, not to those downstream.
#[derive(Debug)]
pub(crate) struct RunFlags {
    named: BTreeSet<String>,
    has_start: bool,
    force: bool,
    full_refresh: bool,
    adopt: bool,
    accept_gaps: bool,
    accept_changes: bool,
}

impl RunFlags {
    pub(crate) fn of(request: &StartRunsRequest) -> Self {
        Self {
            named: request.scenarios.iter().map(|name| slug(name)).collect(),
            has_start: !request.start.is_empty(),
            force: request.force,
            full_refresh: request.full_refresh,
            adopt: request.adopt,
            accept_gaps: request.accept_gaps,
            accept_changes: request.accept_changes,
        }
    }

    /// Extends the flags to all parts of the named scenarios.
    pub(crate) fn with_parts(self, deployment: &Deployment) -> Self {
        Self {
            named: deployment.with_parts(self.named),
            ..self
        }
    }

    /// Whether the runs may delete stored rows, or redefine what they are.
    pub(crate) fn overrides_state(&self) -> bool {
        self.full_refresh || self.adopt
    }

    /// Whether the request accepts the breaking changes to a scenario's inputs.
    pub(crate) fn accepts_changes(&self, scenario: &str) -> bool {
        self.accept_changes && self.named.contains(scenario)
    }

    pub(crate) fn check(&self, deployment: &Deployment) -> Result<(), RunFlagsError> {
        let named = || {
            deployment
                .scenarios
                .iter()
                .filter(|(name, _)| self.named.contains(*name))
        };

        let has_checkpoints =
            named().any(|(_, scenario)| scenario.is_stream || scenario.is_incremental);
        if self.accept_gaps && !self.full_refresh && !self.has_start && !has_checkpoints {
            return Err(RunFlagsError::NoCheckpoints);
        }
        if self.full_refresh && self.adopt {
            return Err(RunFlagsError::TwoResolutions);
        }
        if self.overrides_state() && self.named.is_empty() {
            return Err(RunFlagsError::NoScenario);
        }

        match named().find(|(_, scenario)| scenario.interval.is_some()) {
            Some((name, _)) if self.full_refresh && !self.has_start => {
                Err(RunFlagsError::NoStart(name.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Sets the flags of `runs`, which must be in the order of their intervals.
    pub(crate) fn apply(
        &self,
        deployment: &Deployment,
        runs: &mut [Run],
    ) -> Result<(), RunFlagsError> {
        let mut first_runs: BTreeMap<String, String> = BTreeMap::new();
        for run in runs.iter() {
            let first = first_runs.entry(run.scenario.clone());
            first.or_insert_with(|| run.id.clone());
        }

        let refreshers = self.refreshers(deployment)?;
        for run in runs {
            let is_named = self.named.contains(&run.scenario);
            // A stream never repeats a batch.
            run.force = self.force && run.following.is_none();
            run.accept_gaps = self.accept_gaps && is_named;
            run.adopt = self.adopt && is_named;

            // One run deletes all rows of a dataset, so no other may write it before.
            let scenarios = refreshers.get(run.scenario.as_str()).into_iter().flatten();
            for first in scenarios.filter_map(|name| first_runs.get(*name)) {
                if *first == run.id {
                    run.full_refresh = true;
                } else if !run.after.contains(first) {
                    run.after.push(first.clone());
                }
            }
        }
        Ok(())
    }

    /// For each scenario of a full refresh, the scenarios whose first run deletes its rows.
    fn refreshers<'d>(
        &self,
        deployment: &'d Deployment,
    ) -> Result<BTreeMap<&'d str, BTreeSet<&'d str>>, RunFlagsError> {
        let mut refreshed: Vec<(&'d String, &'d DeployedScenario)> = deployment
            .scenarios
            .iter()
            .filter(|(name, _)| self.full_refresh && self.named.contains(*name))
            .collect();
        // A scenario has more downstream scenarios than any of its readers.
        refreshed.sort_by_cached_key(|(name, _)| {
            let own = BTreeSet::from([(*name).clone()]);
            Reverse(deployment.with_downstream(own).len())
        });

        let mut datasets = RefreshedDatasets::default();
        let mut refreshers = BTreeMap::new();
        for (name, deployed) in refreshed {
            let paths = deployed.refreshed_paths.iter().map(String::as_str);
            let mut writers = datasets.add(name, paths).map_err(|error| {
                let next_step = error.next_step();
                RunFlagsError::SharedDataset { error, next_step }
            })?;
            if writers.is_empty() {
                writers.insert(name.as_str());
            }
            refreshers.insert(name.as_str(), writers);
        }
        Ok(refreshers)
    }
}

/// Continues the description of the request in the audit log.
impl fmt::Display for RunFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phrases = [
            (self.force, " again"),
            (self.full_refresh, ", and deleted their rows"),
            (self.adopt, ", and adopted their rows"),
            (self.accept_gaps, ", and accepted gaps"),
            (self.accept_changes, ", and accepted changed inputs"),
        ];
        phrases
            .into_iter()
            .filter(|(is_set, _)| *is_set)
            .try_for_each(|(_, phrase)| f.write_str(phrase))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Plans a full refresh of `named`, with a run for each of `runs`. Returns for each run whether
    /// it deletes rows, and the runs that it waits for.
    fn refresh(named: &[&str], runs: &[&str]) -> Result<Vec<(bool, String)>, RunFlagsError> {
        let scenario = |paths: &[&str], after: &[&str]| {
            json!({
                "herd": "shop",
                "digest": "",
                "outputs": [],
                "secrets": {},
                "refreshed_paths": paths,
                "after": after,
            })
        };
        let deployment: Deployment = serde_json::from_value(json!({
            "version": 1,
            "artifact": "",
            "workspace": "shop",
            "environment": "dev",
            "scenarios": {
                "import": scenario(&["orders"], &[]),
                "load": scenario(&["orders"], &[]),
                "split": scenario(&["orders", "returns"], &[]),
                "total": scenario(&["totals"], &["load"]),
            },
        }))
        .unwrap();

        let flags = RunFlags::of(&StartRunsRequest {
            scenarios: named.iter().map(ToString::to_string).collect(),
            full_refresh: true,
            ..StartRunsRequest::default()
        });
        let run = |(index, scenario): (usize, &&str)| Run {
            id: index.to_string(),
            scenario: (*scenario).to_owned(),
            ..Run::default()
        };
        let mut runs: Vec<Run> = runs.iter().enumerate().map(run).collect();

        flags.apply(&deployment, &mut runs)?;
        let planned = |run: &Run| (run.full_refresh, run.after.join(" "));
        Ok(runs.iter().map(planned).collect())
    }

    #[test]
    fn only_the_first_interval_of_a_named_scenario_is_a_full_refresh() {
        assert_eq!(
            refresh(&["load+"], &["load", "total", "load"]).unwrap(),
            [
                (true, String::new()),
                (false, String::new()),
                (false, "0".to_owned())
            ]
        );
    }

    #[test]
    fn the_rows_of_a_shared_dataset_are_deleted_once() {
        let both = ["import", "load"];
        assert_eq!(
            refresh(&both, &both).unwrap(),
            [(false, "1".to_owned()), (true, String::new())]
        );

        let both = ["load", "split"];
        let error = refresh(&both, &both).unwrap_err().to_string();
        assert!(error.contains("refresh only `split`"), "{error}");
    }
}
