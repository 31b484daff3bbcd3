//! The flags of `runi run` that a request can pass to its runs.

use crate::deploy::deployment::Deployment;
use runi_api::v1::{Run, StartRunsRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Why the flags do not apply to the scenarios of a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RunFlagsError {
    #[error("`--accept-gaps` only applies to streams and incremental sources")]
    NoCheckpoints,
    #[error("`--full-refresh` and `--adopt` cannot be combined")]
    TwoResolutions,
    #[error("`--full-refresh` and `--adopt` need the name of a scenario")]
    NoScenario,
    #[error("a full refresh deletes all intervals of `{0}`; name the first to load with `--start`")]
    NoStart(String),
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
}

impl RunFlags {
    pub(crate) fn of(request: &StartRunsRequest) -> Self {
        Self {
            named: request
                .scenarios
                .iter()
                .map(|name| name.strip_suffix('+').unwrap_or(name).to_owned())
                .collect(),
            has_start: !request.start.is_empty(),
            force: request.force,
            full_refresh: request.full_refresh,
            adopt: request.adopt,
            accept_gaps: request.accept_gaps,
        }
    }

    /// Whether the runs may delete stored rows, or redefine what they are.
    pub(crate) fn overrides_state(&self) -> bool {
        self.full_refresh || self.adopt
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
        if self.accept_gaps && !self.full_refresh && !has_checkpoints {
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
    pub(crate) fn apply(&self, runs: &mut [Run]) {
        let mut refreshing: BTreeMap<String, String> = BTreeMap::new();
        for run in runs {
            let is_named = self.named.contains(&run.scenario);
            // A stream never repeats a batch.
            run.force = self.force && run.following.is_none();
            run.accept_gaps = self.accept_gaps && is_named;
            run.adopt = self.adopt && is_named;
            if !self.full_refresh || !is_named {
                continue;
            }

            // The first interval deletes all rows, so the others must not run before it.
            match refreshing.get(&run.scenario) {
                Some(first) => run.after.push(first.clone()),
                None => {
                    run.full_refresh = true;
                    refreshing.insert(run.scenario.clone(), run.id.clone());
                }
            }
        }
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

    #[test]
    fn only_the_first_interval_of_a_named_scenario_is_a_full_refresh() {
        let flags = RunFlags::of(&StartRunsRequest {
            scenarios: vec!["load+".to_owned()],
            start: "2026-01-01".to_owned(),
            full_refresh: true,
            ..StartRunsRequest::default()
        });
        let mut runs = [("1", "load"), ("2", "total"), ("3", "load")].map(|(id, scenario)| Run {
            id: id.to_owned(),
            scenario: scenario.to_owned(),
            ..Run::default()
        });

        flags.apply(&mut runs);

        let planned = runs.map(|run| (run.full_refresh, run.after.join(" ")));
        assert_eq!(
            planned,
            [
                (true, String::new()),
                (false, String::new()),
                (false, "1".to_owned())
            ]
        );
    }
}
