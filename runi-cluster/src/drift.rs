//! Where the cluster is not as the workspace declares it, although the declaration has been applied.
//!
//! `runi apply` only starts the runs of a new version. Until one of them has succeeded, the outputs are those of an earlier version, or missing.

use crate::barn::{Barn, BarnError, Entry, Transaction};
use crate::deployment::{Declared, Deployment};
use crate::records::{
    self, DEPLOYMENTS, HERDS, all_json, from_json, has_ended, latest_key, unproven_prefix,
};
use crate::roles::StoredHerd;
use crate::streams;
use runi_api::v1::Run;
use runi_lang::workspace::herd::Herd;
use std::collections::{BTreeMap, BTreeSet};

fn key(workspace: &str, environment: &str, scenario: &str) -> String {
    format!("{}{scenario}", unproven_prefix(workspace, environment))
}

/// Stores that this is the first run of a new version of its scenario.
pub(crate) fn expect(transaction: Transaction, run: &Run) -> Transaction {
    transaction.put(
        key(&run.workspace, &run.environment, &run.scenario),
        run.id.clone(),
    )
}

/// Forgets a scenario that is removed.
pub(crate) fn forget(
    transaction: Transaction,
    deployment: &Deployment,
    scenario: &str,
) -> Transaction {
    transaction.remove(key(
        &deployment.workspace,
        &deployment.environment,
        scenario,
    ))
}

/// Whether a run is not older than the first run of the current version. IDs sort by time, unless a clock was set back.
fn counts(barn: &Barn, run: &Run, first: &Entry) -> Result<bool, BarnError> {
    let id = run.id.as_bytes();
    Ok(*id >= first.value[..]
        || barn
            .get(&latest_key(run))?
            .is_some_and(|latest| latest.value == id))
}

/// Whether a newer version of its scenario waits for its first success.
pub(crate) fn is_outdated(barn: &Barn, run: &Run) -> Result<bool, BarnError> {
    let first = barn.get(&key(&run.workspace, &run.environment, &run.scenario))?;
    first.map_or(Ok(false), |first| Ok(!counts(barn, run, &first)?))
}

/// Stores that a run has succeeded, unless it is outdated.
pub(crate) fn prove(
    barn: &Barn,
    transaction: Transaction,
    run: &Run,
) -> Result<Transaction, BarnError> {
    let key = key(&run.workspace, &run.environment, &run.scenario);
    // A run whose interval was done before has tried nothing, and has no record.
    let has_tried = run.interval.is_empty() || !run.record.is_empty();
    let Some(first) = barn.get(&key)?.filter(|_| has_tried) else {
        return Ok(transaction);
    };
    Ok(if counts(barn, run, &first)? {
        transaction.require(&key, first.revision).remove(key)
    } else {
        transaction
    })
}

/// The scenarios whose current version has never succeeded, and has no run that could still do so.
pub(crate) fn drifted(barn: &Barn, deployment: &Deployment) -> Result<BTreeSet<String>, BarnError> {
    let Deployment {
        workspace,
        environment,
        ..
    } = deployment;
    let prefix = unproven_prefix(workspace, environment);
    let mut drifted = BTreeSet::new();
    let unproven = barn.all(&prefix)?;
    let queue = if unproven.is_empty() {
        Vec::new()
    } else {
        records::queue(barn)?
    };
    let waiting = queue
        .iter()
        .map(|(run, _)| run)
        .filter(|run| run.workspace == *workspace && run.environment == *environment);
    // A schedule that keeps trying must not hide that nothing succeeds.
    let waiting: BTreeSet<&str> = waiting
        .filter(|run| !has_ended(run) && run.due.is_none() && !run.job().is_some())
        .map(|run| run.scenario.as_str())
        .collect();
    for entry in unproven {
        let scenario = entry
            .key
            .strip_prefix(&prefix)
            .unwrap_or_default()
            .to_owned();
        let is_paused = streams::paused_by(barn, workspace, environment, &scenario)?.is_some();
        // A run may have succeeded just now.
        if !is_paused && !waiting.contains(scenario.as_str()) && barn.get(&entry.key)?.is_some() {
            drifted.insert(scenario);
        }
    }
    Ok(drifted)
}

/// What remains of a herd that is removed: no roles and no rights. Its name stays taken, so that no other workspace gets its secrets and logs.
pub(crate) fn retired(workspace: &str, name: &str) -> StoredHerd {
    StoredHerd {
        workspace: workspace.to_owned(),
        herd: Herd {
            name: name.to_owned(),
            ..Herd::default()
        },
    }
}

/// The herds that a workspace does not declare any more, with their revisions. A herd stays while another environment has scenarios in it.
pub(crate) fn undeclared_herds(
    barn: &Barn,
    declared: &Declared,
) -> Result<BTreeMap<String, u64>, BarnError> {
    let wanted = &declared.deployment;
    let mut undeclared = BTreeMap::new();
    for entry in barn.all(HERDS)? {
        let stored: StoredHerd = from_json(&entry)?;
        let name = &stored.herd.name;
        if stored.workspace == wanted.workspace
            && !declared.herds.contains_key(name)
            && stored != retired(&stored.workspace, name)
        {
            undeclared.insert(stored.herd.name, entry.revision);
        }
    }
    if !undeclared.is_empty() {
        for other in all_json::<Deployment>(barn, DEPLOYMENTS)? {
            if other.workspace == wanted.workspace && other.environment != wanted.environment {
                undeclared.retain(|name, _| {
                    other
                        .scenarios
                        .values()
                        .all(|deployed| deployed.herd != *name)
                });
            }
        }
    }
    Ok(undeclared)
}
