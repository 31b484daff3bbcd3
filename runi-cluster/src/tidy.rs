//! Removes what nobody needs any more, so that the state stays small. The audit log is kept. What ends at a fixed time has a lease instead.

use crate::artifacts::StoredArtifact;
use crate::barn::{BarnError, Transaction};
use crate::cluster::Cluster;
use crate::deployment::Deployment;
use crate::records::{
    ALL, ARTIFACTS, BLOBS, DEPLOYMENTS, RELEASES, RUNS, all_json, from_json, has_ended, log_prefix,
    message, queue, run_key, scenario_path,
};
use crate::{cost, decisions, metrics};
use runi_api::v1::Run;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// How many runs are kept, with what they have printed.
pub(crate) const KEPT_RUNS: usize = 10_000;
/// How many runs of each declared scenario are kept beyond that, so that busy schedules do not erase the history of others.
const KEPT_OF_SCENARIO: usize = 10;
/// How many releases of a workspace are kept in an environment.
pub(crate) const KEPT_RELEASES: usize = 100;
/// How long requests can be repeated, and how long an artifact may wait until it is applied.
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);
/// How many keys are removed at once.
const BATCH: usize = 500;

#[derive(Deserialize)]
struct Applied {
    artifact: String,
}

/// Decides which runs are kept. It has to see the newest ones first.
#[derive(Default)]
struct History {
    seen: usize,
    /// How many more runs each declared scenario keeps.
    left: BTreeMap<String, usize>,
    /// The runs whose result a waiting one still needs.
    awaited: BTreeSet<String>,
}

impl History {
    fn keeps(&mut self, run: &Run) -> bool {
        self.seen += 1;
        let left = self.left.get_mut(&scenario_path(
            &run.workspace,
            &run.environment,
            &run.herd,
            &run.scenario,
        ));
        let is_recent = left
            .filter(|left| **left > 0)
            .map(|left| *left -= 1)
            .is_some();
        is_recent || self.seen <= KEPT_RUNS || !has_ended(run) || self.awaited.contains(&run.id)
    }
}

pub(crate) async fn tidy(cluster: &Cluster) -> Result<(), BarnError> {
    let (barn, now) = (&cluster.barn, SystemTime::now());
    let mut unused: Vec<String> = Vec::new();
    let runs = barn.list_back(RUNS, "", ALL)?;
    let mut history = History::default();
    let mut rounds: BTreeSet<String> = BTreeSet::new();
    for Deployment {
        workspace,
        environment,
        scenarios,
        ..
    } in all_json(barn, DEPLOYMENTS)?
    {
        let paths = scenarios
            .iter()
            .map(|(name, deployed)| scenario_path(&workspace, &environment, &deployed.herd, name));
        history
            .left
            .extend(paths.map(|path| (path, KEPT_OF_SCENARIO)));
    }
    history
        .awaited
        .extend(queue(barn)?.into_iter().flat_map(|(run, _)| run.after));
    for run in runs.iter().map(message) {
        let run: Run = run?;
        if !history.keeps(&run) {
            unused.extend(
                barn.all(&log_prefix(&run.id))?
                    .into_iter()
                    .map(|entry| entry.key),
            );
            unused.push(run_key(&run.id));
        } else {
            rounds.extend(run.events.into_iter().map(|event| event.round));
        }
    }
    // No round goes on meanwhile, because the same task does both.
    unused.extend(decisions::unused(barn, &rounds)?);
    unused.extend(crate::metadata::unused(barn, now)?);
    unused.extend(cost::unused(barn)?);
    unused.extend(metrics::unused(barn)?);
    let mut releases: BTreeMap<String, usize> = BTreeMap::new();
    let mut used: BTreeSet<String> = BTreeSet::new();
    // The newest ones come first.
    for entry in barn.list_back(RELEASES, "", ALL)? {
        let of = entry
            .key
            .rsplit_once('/')
            .map_or(String::new(), |(of, _)| of.to_owned());
        let count = releases.entry(of).or_default();
        *count += 1;
        if *count > KEPT_RELEASES {
            unused.push(entry.key);
        } else {
            used.insert(from_json::<Applied>(&entry)?.artifact);
        }
    }
    used.extend(
        all_json::<Deployment>(barn, DEPLOYMENTS)?
            .into_iter()
            .map(|deployment| deployment.artifact),
    );
    used.extend(
        crate::gitops::all(barn)?
            .into_iter()
            .filter_map(|repository| Some(repository.progress?.accepted)),
    );
    used.extend(queue(barn)?.into_iter().map(|(run, _)| run.artifact));
    for entry in barn.all(ARTIFACTS)? {
        let stored: StoredArtifact = from_json(&entry)?;
        let digest = entry.key.strip_prefix(ARTIFACTS).unwrap_or_default();
        if !used.contains(digest) && stored.uploaded + DAY < now {
            unused.extend(
                barn.all(&format!("{BLOBS}{}/", stored.blob))?
                    .into_iter()
                    .map(|entry| entry.key),
            );
            unused.push(entry.key);
        }
    }
    for keys in unused.chunks(BATCH) {
        barn.commit(
            keys.iter()
                .fold(Transaction::default(), |transaction, key| {
                    transaction.remove(key)
                }),
        )
        .await?;
    }
    if !unused.is_empty() {
        tracing::debug!(keys = unused.len(), "removed what nobody needs any more");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_api::v1::run::State;

    #[test]
    fn a_busy_scenario_does_not_erase_the_last_runs_of_others() {
        let run = |scenario: &str| Run {
            id: scenario.to_owned(),
            scenario: scenario.to_owned(),
            state: State::Failed.into(),
            ..Run::default()
        };
        let left = ["busy", "nightly"]
            .map(|name| (scenario_path("", "", "", name), KEPT_OF_SCENARIO))
            .into();
        let mut history = History {
            seen: 0,
            left,
            awaited: ["awaited".to_owned()].into(),
        };
        let mut kept = |scenario: &str, count: usize| {
            (0..count).filter(|_| history.keeps(&run(scenario))).count()
        };
        assert_eq!(
            [
                kept("busy", KEPT_RUNS + 5),
                kept("nightly", 50),
                kept("removed", 1),
                kept("awaited", 1)
            ],
            [KEPT_RUNS, KEPT_OF_SCENARIO, 0, 1]
        );
    }
}
