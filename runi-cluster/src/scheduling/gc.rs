//! Garbage collection of old runs, logs, releases and artifacts, and archiving of the audit log.
//! Records with a fixed lifetime use leases instead.

use super::decisions;
use super::schedules::unprocessed_runs;
use super::usage::unused_totals;
use crate::auth::audit_archive::AuditArchive;
use crate::catalog::{cost, metadata};
use crate::deploy::artifacts::{ARTIFACTS, BLOBS, StoredArtifact};
use crate::deploy::deployment::{DEPLOYMENTS, Deployment, RELEASES};
use crate::deploy::git::REPOSITORIES;
use crate::store::keys::ScenarioPath;
use crate::store::runs::{RUNS, active_runs, has_ended, log_table};
use crate::store::table::TableRow;
use crate::store::{Barn, BarnError, Transaction};
use crate::util::DAY;
use runi_api::v1::Run;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::SystemTime;

/// How much history the cluster keeps. These are counts and not ages, so that a wrong clock cannot
/// delete anything.
#[derive(Debug, Clone)]
pub struct RetentionPolicy {
    /// The number of runs, besides the last ones of each scenario.
    pub runs: NonZeroUsize,
    /// The number of these runs that keep their logs.
    pub logs: usize,
    /// Without an archive, the audit log is kept forever.
    pub audit: Option<AuditArchive>,
}

/// The additional runs retained per deployed scenario, so that busy schedules do not evict the
/// history of others.
const KEPT_RUNS_PER_SCENARIO: usize = 10;
/// The number of releases retained per environment.
pub(crate) const KEPT_RELEASES: usize = 100;

/// The number of keys deleted per transaction.
const BATCH: usize = 500;

/// Decides which runs are retained. It must visit runs newest first.
struct RunRetention<'p> {
    policy: &'p RetentionPolicy,
    seen: usize,
    /// The remaining retention quota of each deployed scenario.
    left: BTreeMap<ScenarioPath, usize>,
    /// The runs whose results a waiting run or a schedule still needs.
    awaited: BTreeSet<String>,
}

/// What is retained of a run.
#[derive(PartialEq)]
enum Retained {
    Everything,
    Record,
    Nothing,
}

impl RunRetention<'_> {
    fn retains(&mut self, run: &Run) -> Retained {
        self.seen += 1;
        let left = self.left.get_mut(&ScenarioPath::of(run));
        let is_recent = left
            .filter(|left| **left > 0)
            .map(|left| *left -= 1)
            .is_some();

        let (runs, logs) = (self.policy.runs.get(), self.policy.logs);
        if is_recent || !has_ended(run) || self.seen <= runs.min(logs) {
            Retained::Everything
        } else if self.seen <= runs || self.awaited.contains(&run.id) {
            Retained::Record
        } else {
            Retained::Nothing
        }
    }
}

pub(crate) async fn collect_garbage(
    barn: &Barn,
    policy: &RetentionPolicy,
) -> Result<(), BarnError> {
    let now = SystemTime::now();
    let mut unused: Vec<String> = Vec::new();

    let runs = RUNS.rows_before(barn, "", usize::MAX)?;
    let mut history = RunRetention {
        policy,
        seen: 0,
        left: BTreeMap::new(),
        awaited: BTreeSet::new(),
    };
    let mut rounds: BTreeSet<String> = BTreeSet::new();
    for Deployment {
        workspace,
        environment,
        scenarios,
        ..
    } in DEPLOYMENTS.values(barn)?
    {
        let paths = scenarios.iter().map(|(name, deployed)| {
            ScenarioPath::new(&workspace, &environment, &deployed.herd, name)
        });
        history
            .left
            .extend(paths.map(|path| (path, KEPT_RUNS_PER_SCENARIO)));
    }
    history.awaited.extend(
        active_runs(barn)?
            .into_iter()
            .flat_map(|(run, _)| run.after),
    );
    history.awaited.extend(unprocessed_runs(barn)?);

    for run in runs.iter().map(TableRow::decode) {
        let run: Run = run?;
        let retained = history.retains(&run);
        if retained != Retained::Everything {
            let chunks = log_table(&run.id).rows(barn)?;
            unused.extend(chunks.into_iter().map(|entry| entry.key));
        }

        if retained == Retained::Nothing {
            unused.push(RUNS.key(&run.id).into());
        } else {
            rounds.extend(run.events.into_iter().map(|event| event.round));
        }
    }

    // No round can run concurrently, because the same task does both.
    unused.extend(decisions::expired_keys(barn, &rounds)?);
    unused.extend(metadata::expired_keys(barn, now)?);
    unused.extend(cost::expired_keys(barn)?);
    unused.extend(unused_totals(barn)?);

    unused.extend(unused_releases(barn, now)?);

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
        tracing::debug!(keys = unused.len(), "garbage collection finished");
    }

    match &policy.audit {
        Some(archive) => archive.move_old_records(barn).await,
        None => Ok(()),
    }
}

/// The keys of old releases, and of the artifacts that nothing refers to.
fn unused_releases(barn: &Barn, now: SystemTime) -> Result<Vec<String>, BarnError> {
    let mut unused = Vec::new();
    let mut releases: BTreeMap<String, usize> = BTreeMap::new();
    let mut used: BTreeSet<String> = BTreeSet::new();
    // The newest ones come first.
    for entry in RELEASES.rows_before(barn, "", usize::MAX)? {
        let of = entry
            .key
            .rsplit_once('/')
            .map_or(String::new(), |(of, _)| of.to_owned());
        let count = releases.entry(of).or_default();
        *count += 1;
        if *count > KEPT_RELEASES {
            unused.push(entry.key);
        } else {
            used.insert(entry.decode()?.artifact);
        }
    }

    used.extend(
        DEPLOYMENTS
            .values(barn)?
            .into_iter()
            .map(|deployment| deployment.artifact),
    );
    used.extend(
        REPOSITORIES
            .values(barn)?
            .into_iter()
            .filter_map(|repository| Some(repository.progress?.accepted)),
    );
    used.extend(active_runs(barn)?.into_iter().map(|(run, _)| run.artifact));

    for entry in ARTIFACTS.rows(barn)? {
        let stored: StoredArtifact = entry.decode()?;
        let digest = entry.id();
        if !used.contains(digest) && stored.uploaded + DAY < now {
            unused.extend(
                BLOBS
                    .under(&stored.blob)
                    .rows(barn)?
                    .into_iter()
                    .map(|entry| entry.key),
            );
            unused.push(entry.key);
        }
    }

    Ok(unused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_api::v1::run::State;

    const KEPT_RUNS: usize = 100;

    #[test]
    fn a_busy_scenario_does_not_erase_the_last_runs_of_others() {
        let run = |scenario: &str| Run {
            id: scenario.to_owned(),
            scenario: scenario.to_owned(),
            state: State::Failed.into(),
            ..Run::default()
        };
        let left = ["busy", "nightly"]
            .map(|name| (ScenarioPath::new("", "", "", name), KEPT_RUNS_PER_SCENARIO))
            .into();
        let policy = RetentionPolicy {
            runs: NonZeroUsize::new(KEPT_RUNS).unwrap(),
            logs: 0,
            audit: None,
        };
        let mut history = RunRetention {
            policy: &policy,
            seen: 0,
            left,
            awaited: ["awaited".to_owned()].into(),
        };
        let mut kept = |scenario: &str, count: usize| {
            (0..count)
                .filter(|_| history.retains(&run(scenario)) != Retained::Nothing)
                .count()
        };

        assert_eq!(
            [
                kept("busy", KEPT_RUNS + 5),
                kept("nightly", 50),
                kept("removed", 1),
                kept("awaited", 1)
            ],
            [KEPT_RUNS, KEPT_RUNS_PER_SCENARIO, 0, 1]
        );
    }
}
