//! The latest successful delivery of each scenario.

use super::tracks;
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::store::keys::scenario_path;
use crate::store::table::{Protobuf, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::{self as api, Run, RunSummary};
use runi_catalog::{Catalog, Dataset, RunOutcomes};
use runi_model::record::{RunRecord, WrittenOutput};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

pub(crate) const DELIVERED: Table<DeliveryRecord> = Table::new("delivered/");
pub(crate) const RESULTS: Table<RunSummary, Protobuf> = Table::new("results/");
const WRITTEN: Table<Vec<WrittenOutput>> = Table::new("written/");

/// How many outputs of a scenario its readers learn of. A scenario with intervals can have a new
/// path in each run.
const KNOWN_OUTPUTS: usize = 100;

/// The last successful run of a scenario. It stays when the run itself is removed.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeliveryRecord {
    run: String,
    time: SystemTime,
    /// By sink.
    rows: BTreeMap<String, u64>,
    quarantined: u64,
}

/// Stores what a successful run has delivered.
pub(crate) fn deliver(
    transaction: Transaction,
    tracks: &[String],
    run: &RunSummary,
) -> Result<Transaction, BarnError> {
    let time = run
        .time
        .and_then(|time| time.try_into().ok())
        .unwrap_or_else(SystemTime::now);
    let rows = run.rows_written.clone().into_iter().collect();
    let delivered = DeliveryRecord {
        run: run.id.clone(),
        time,
        rows,
        quarantined: run.rows_quarantined,
    };
    tracks.iter().try_fold(transaction, |transaction, track| {
        transaction.try_put(&DELIVERED.key(track), &delivered)
    })
}

/// Stores what a run has written. Readers cannot see its record, and would take the same rows in
/// another order for new ones.
pub(crate) fn record_outputs(
    barn: &Barn,
    transaction: Transaction,
    run: &Run,
) -> Result<Transaction, BarnError> {
    let record = serde_json::from_str(&run.record)
        .ok()
        .filter(|_| run.following.is_none());
    let Some(RunRecord {
        outputs,
        batch: Some(batch),
        ..
    }) = record
    else {
        return Ok(transaction);
    };

    let key = WRITTEN.key(&scenario_path(
        &run.workspace,
        &run.environment,
        &run.herd,
        &run.scenario,
    ));
    let (mut all, _) = key.get(barn)?.unwrap_or_default();

    all.retain(|(path, ..)| outputs.iter().all(|output| output.path != *path));
    all.extend(
        outputs
            .into_iter()
            .map(|output| (output.path, output.digest, batch.clone())),
    );
    all.drain(..all.len().saturating_sub(KNOWN_OUTPUTS));
    transaction.try_put(&key, &all)
}

/// The latest outputs of a scenario's upstream scenarios, oldest first.
pub(crate) fn written_for(
    barn: &Barn,
    deployment: &Deployment,
    reader: &DeployedScenario,
) -> Result<Vec<String>, BarnError> {
    let mut entries = Vec::new();
    for (name, writer) in reader
        .after
        .iter()
        .filter_map(|name| deployment.scenarios.get_key_value(name))
    {
        let path = scenario_path(
            &deployment.workspace,
            &deployment.environment,
            &writer.herd,
            name,
        );
        entries.extend(WRITTEN.key(&path).row(barn)?);
    }

    entries.sort_by_key(|entry| entry.revision);
    Ok(entries
        .iter()
        .map(|entry| String::from_utf8_lossy(&entry.bytes).into_owned())
        .collect())
}

impl DeliveryRecord {
    fn of_sink(&self, sink: &str) -> api::Delivery {
        let rows = self.rows.get(sink).copied().unwrap_or_default();
        api::Delivery {
            run: self.run.clone(),
            time: Some(self.time.into()),
            rows,
            quarantined: self.quarantined,
        }
    }
}

/// Forgets the runs of scenarios that are removed, or write other locations from now on.
pub(crate) fn forget(
    barn: &Barn,
    mut transaction: Transaction,
    known: &Deployment,
    wanted: &Deployment,
) -> Result<Transaction, BarnError> {
    let places = |deployed: &DeployedScenario| {
        deployed
            .outputs
            .iter()
            .map(|output| (output.sink.clone(), output.place.clone()))
            .collect::<Vec<_>>()
    };

    for (name, before) in &known.scenarios {
        if wanted
            .scenarios
            .get(name)
            .is_none_or(|after| after.herd != before.herd || places(after) != places(before))
        {
            let path = scenario_path(&known.workspace, &known.environment, &before.herd, name);
            transaction = remove_tracks(barn, transaction, &DELIVERED, &path)?;
            transaction = remove_tracks(barn, transaction, &RESULTS, &path)?;
            transaction = remove_tracks(barn, transaction, &WRITTEN, &path)?;
        }
    }
    Ok(transaction)
}

/// A dataset or an input, with its last successful run.
pub(crate) fn described(
    barn: &Barn,
    catalog: &Catalog,
    dataset: &Dataset,
) -> Result<api::Dataset, BarnError> {
    let mut described = api::Dataset {
        id: dataset.id.clone(),
        herd: dataset.herd.clone(),
        workspace: catalog.workspace.clone(),
        environment: catalog.environment.clone(),
        place: dataset.place.clone(),
        contract: dataset
            .contract()
            .map(|contract| contract.name.clone())
            .unwrap_or_default(),
        contract_version: dataset
            .contract()
            .and_then(|contract| contract.version)
            .map(|version| version.to_string())
            .unwrap_or_default(),
        ..api::Dataset::default()
    };

    if let Some(writer) = &dataset.writer {
        let stored = tracks::of_writer(catalog, dataset)
            .into_iter()
            .map(|track| DELIVERED.get(barn, &track));
        let last = stored
            .collect::<Result<Vec<_>, _>>()?
            .into_iter()
            .flatten()
            .max_by_key(|(_, revision)| *revision);
        described.scenario.clone_from(&writer.scenario);
        described.last_success = last.map(|(last, _)| last.of_sink(&writer.sink));
    }

    Ok(described)
}

/// What is known about the runs that have written each dataset, by its id.
pub(crate) fn outcomes<'c>(
    barn: &Barn,
    catalogs: &'c [Arc<Catalog>],
) -> Result<HashMap<&'c str, RunOutcomes>, BarnError> {
    let (delivered, results) = (DELIVERED.rows(barn)?, RESULTS.rows(barn)?);
    let (delivered, results) = (by_track(&delivered), by_track(&results));
    let mut outcomes =
        HashMap::with_capacity(catalogs.iter().map(|catalog| catalog.datasets.len()).sum());

    for catalog in catalogs {
        for dataset in catalog
            .datasets
            .iter()
            .filter(|dataset| dataset.writer.is_some())
        {
            let tracks = tracks::of_writer(catalog, dataset);
            let published = newest(&delivered, &tracks)
                .map(TableRow::decode)
                .transpose()?
                .map(|last| last.time);
            let last = newest(&results, &tracks)
                .map(TableRow::decode)
                .transpose()?;
            outcomes.insert(
                dataset.id.as_str(),
                RunOutcomes {
                    last,
                    published,
                    ..RunOutcomes::default()
                },
            );
        }
    }

    Ok(outcomes)
}

fn by_track<T, E>(entries: &[TableRow<T, E>]) -> HashMap<&str, &TableRow<T, E>> {
    entries.iter().map(|entry| (entry.id(), entry)).collect()
}

/// The entry of these tracks that was stored last.
fn newest<'e, T, E>(
    entries: &HashMap<&str, &'e TableRow<T, E>>,
    tracks: &[String],
) -> Option<&'e TableRow<T, E>> {
    tracks
        .iter()
        .filter_map(|track| entries.get(track.as_str()).copied())
        .max_by_key(|entry| entry.revision)
}

/// Removes the shared track and all per-dataset tracks of a scenario from a table.
fn remove_tracks<T, E>(
    barn: &Barn,
    mut transaction: Transaction,
    table: &Table<T, E>,
    scenario_path: &str,
) -> Result<Transaction, BarnError> {
    for row in table
        .with_prefix(&tracks::moved_prefix(scenario_path))
        .rows(barn)?
    {
        transaction = transaction.remove(row.key);
    }
    Ok(transaction.remove(table.key(scenario_path)))
}
