//! Removes what nobody needs any more, so that the state stays small. The audit log is kept. What ends at a fixed time has a lease instead.

use crate::artifacts::StoredArtifact;
use crate::barn::{BarnError, Transaction};
use crate::cluster::Cluster;
use crate::deployment::Deployment;
use crate::records::{ALL, ARTIFACTS, BLOBS, DEPLOYMENTS, RELEASES, RUNS, from_json, has_ended, log_prefix, message, queue, run_key};
use crate::{cost, decisions, metrics};
use runi_api::v1::Run;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// How many runs are kept, with what they have printed.
pub(crate) const KEPT_RUNS: usize = 10_000;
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

pub(crate) async fn tidy(cluster: &Cluster) -> Result<(), BarnError> {
    let (barn, now) = (&cluster.barn, SystemTime::now());
    let mut unused: Vec<String> = Vec::new();
    let runs = barn.list_back(RUNS, "", ALL)?;
    let mut rounds: BTreeSet<String> = BTreeSet::new();
    for (newer, run) in runs.iter().map(message).enumerate() {
        let run: Run = run?;
        if newer >= KEPT_RUNS && has_ended(&run) {
            unused.extend(barn.list(&log_prefix(&run.id), "", ALL)?.0.into_iter().map(|entry| entry.key));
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
        let of = entry.key.rsplit_once('/').map_or(String::new(), |(of, _)| of.to_owned());
        let count = releases.entry(of).or_default();
        *count += 1;
        if *count > KEPT_RELEASES {
            unused.push(entry.key);
        } else {
            used.insert(from_json::<Applied>(&entry)?.artifact);
        }
    }
    for deployment in barn.list(DEPLOYMENTS, "", ALL)?.0.iter().map(from_json::<Deployment>) {
        used.insert(deployment?.artifact);
    }
    used.extend(queue(barn)?.into_iter().map(|(run, _)| run.artifact));
    for entry in barn.list(ARTIFACTS, "", ALL)?.0 {
        let stored: StoredArtifact = from_json(&entry)?;
        let digest = entry.key.strip_prefix(ARTIFACTS).unwrap_or_default();
        if !used.contains(digest) && stored.uploaded + DAY < now {
            unused.extend(barn.list(&format!("{BLOBS}{}/", stored.blob), "", ALL)?.0.into_iter().map(|entry| entry.key));
            unused.push(entry.key);
        }
    }
    for keys in unused.chunks(BATCH) {
        barn.commit(keys.iter().fold(Transaction::default(), |transaction, key| transaction.remove(key))).await?;
    }
    if !unused.is_empty() {
        tracing::debug!(keys = unused.len(), "removed what nobody needs any more");
    }
    Ok(())
}
