//! Detects drift between the applied declaration and what has actually run.
//!
//! `runi apply` only starts the runs of a new version. Until one of them has succeeded, the outputs
//! are those of an earlier version, or missing.

use super::deployment::Deployment;
use crate::store::keys::{EnvironmentId, ScenarioId};
use crate::store::runs::{active_runs, has_ended, latest_key};
use crate::store::table::{Key, Nested, Plain, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::Run;
use std::collections::BTreeSet;

const UNPROVEN: Table<Nested<EnvironmentId, str>, String, Plain> = Table::new("unproven/");
const PAUSED_STREAMS: Table<ScenarioId, String, Plain> = Table::new("paused/");

pub(crate) fn paused_key(workspace: &str, environment: &str, scenario: &str) -> Key<String, Plain> {
    PAUSED_STREAMS.key(&ScenarioId::new(workspace, environment, scenario))
}

fn key(workspace: &str, environment: &str, scenario: &str) -> Key<String, Plain> {
    UNPROVEN
        .under(&EnvironmentId::new(workspace, environment))
        .key(scenario)
}

/// Marks a run as the first of a new scenario version that has not succeeded yet.
pub(crate) fn mark_unproven(transaction: Transaction, run: &Run) -> Transaction {
    transaction.put(
        &key(&run.workspace, &run.environment, &run.scenario),
        &run.id,
    )
}

/// Marks the scenarios of a deployment, or of one of its herds, as drifted, because their outputs may
/// no longer be what they wrote. Streams and interval scenarios find this out from their datasets.
pub(crate) fn mark_unknown(
    barn: &Barn,
    mut transaction: Transaction,
    deployment: &Deployment,
    herd: Option<&str>,
) -> Result<Transaction, BarnError> {
    for (name, deployed) in &deployment.scenarios {
        let is_selected = herd.is_none_or(|herd| herd == deployed.herd);
        let is_batch = deployed.interval.is_none() && !deployed.is_service();
        let key = key(&deployment.workspace, &deployment.environment, name);

        if is_selected && is_batch && key.row(barn)?.is_none() {
            // Every run id sorts after the empty one, so the next success clears it.
            transaction = transaction.put(&key, &String::new());
        }
    }
    Ok(transaction)
}

/// Clears the marker of a removed scenario.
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

/// Whether a run is at least as new as the first run of the current version. Ids sort by time,
/// unless a clock was set back.
fn is_current_version(
    barn: &Barn,
    run: &Run,
    first: &TableRow<String, Plain>,
) -> Result<bool, BarnError> {
    let id = run.id.as_bytes();
    Ok(*id >= first.bytes[..]
        || latest_key(run)
            .row(barn)?
            .is_some_and(|latest| latest.bytes == id))
}

/// Whether a newer version of the run's scenario awaits its first success.
pub(crate) fn is_outdated(barn: &Barn, run: &Run) -> Result<bool, BarnError> {
    let first = key(&run.workspace, &run.environment, &run.scenario).row(barn)?;
    first.map_or(Ok(false), |first| {
        Ok(!is_current_version(barn, run, &first)?)
    })
}

/// Clears the marker after a successful run, unless the run is outdated.
pub(crate) fn mark_succeeded(
    barn: &Barn,
    transaction: Transaction,
    run: &Run,
) -> Result<Transaction, BarnError> {
    let key = key(&run.workspace, &run.environment, &run.scenario);
    // A run whose interval was already processed did no work, and has no record.
    let has_tried = run.interval.is_empty() || !run.record.is_empty();
    let Some(first) = key.row(barn)?.filter(|_| has_tried) else {
        return Ok(transaction);
    };
    Ok(if is_current_version(barn, run, &first)? {
        transaction.require(&key, first.revision).remove(key)
    } else {
        transaction
    })
}

/// The scenarios whose current version has never succeeded, and has no pending run.
pub(crate) fn drifted(barn: &Barn, deployment: &Deployment) -> Result<BTreeSet<String>, BarnError> {
    let Deployment {
        workspace,
        environment,
        ..
    } = deployment;

    let table = UNPROVEN.under(&EnvironmentId::new(workspace, environment));
    let mut drifted = BTreeSet::new();
    let unproven = table.rows(barn)?;
    let queue = if unproven.is_empty() {
        Vec::new()
    } else {
        active_runs(barn)?
    };

    let waiting = queue
        .iter()
        .map(|(run, _)| run)
        .filter(|run| run.workspace == *workspace && run.environment == *environment);
    // Ignore scheduled runs, so that a schedule that keeps failing does not hide drift.
    let waiting: BTreeSet<&str> = waiting
        .filter(|run| !has_ended(run) && run.due.is_none() && !run.job().is_some())
        .map(|run| run.scenario.as_str())
        .collect();

    for entry in unproven {
        let scenario = entry.id().to_owned();
        let is_paused = stream_paused_by(barn, workspace, environment, &scenario)?.is_some();
        // A run may have succeeded since the scan.
        if !is_paused
            && !waiting.contains(scenario.as_str())
            && table.key(&scenario).row(barn)?.is_some()
        {
            drifted.insert(scenario);
        }
    }
    Ok(drifted)
}

pub(crate) fn stream_paused_by(
    barn: &Barn,
    workspace: &str,
    environment: &str,
    name: &str,
) -> Result<Option<String>, BarnError> {
    paused_key(workspace, environment, name).value(barn)
}
