//! The latest successful delivery of each scenario.

use super::inspections::{Baseline, INSPECTIONS};
use super::intervals::INTERVALS;
use super::tracks;
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::store::keys::{ScenarioPath, TrackId};
use crate::store::table::{Protobuf, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::{self as api, RunSummary};
use runi_catalog::{Allows, Catalog, Dataset, DatasetRow, DatasetWriter, RunOutcomes};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

pub(crate) const DELIVERED: Table<TrackId, DeliveryRecord> = Table::new("delivered/");
pub(crate) const RESULTS: Table<TrackId, RunSummary, Protobuf> = Table::new("results/");

/// The last successful run of a scenario. It outlives the run record.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeliveryRecord {
    pub run: String,
    pub time: SystemTime,
    /// The number of rows written, by sink.
    rows: BTreeMap<String, u64>,
    quarantined: u64,
    /// When this or an earlier run last wrote to each sink.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    changed: BTreeMap<String, SystemTime>,
}

/// Records a successful run as the latest delivery of its tracks.
pub(crate) fn deliver(
    barn: &Barn,
    transaction: Transaction,
    tracks: &[TrackId],
    run: &RunSummary,
) -> Result<Transaction, BarnError> {
    let time = run
        .time
        .and_then(|time| time.try_into().ok())
        .unwrap_or_else(SystemTime::now);

    tracks.iter().try_fold(transaction, |transaction, track| {
        let key = DELIVERED.key(track);
        let mut changed = key.value(barn)?.map(|it| it.changed).unwrap_or_default();
        changed.extend(run.rows_written.keys().map(|sink| (sink.clone(), time)));

        let delivered = DeliveryRecord {
            run: run.id.clone(),
            time,
            rows: run.rows_written.clone().into_iter().collect(),
            quarantined: run.rows_quarantined,
            changed,
        };
        transaction.try_put(&key, &delivered)
    })
}

impl DeliveryRecord {
    fn for_sink(&self, sink: &str) -> api::Delivery {
        let rows = self.rows.get(sink).copied().unwrap_or_default();
        api::Delivery {
            run: self.run.clone(),
            time: Some(self.time.into()),
            rows,
            quarantined: self.quarantined,
        }
    }
}

/// Deletes the deliveries and results of scenarios that were removed, or whose herd or output
/// locations changed.
pub(crate) fn forget(
    barn: &Barn,
    mut transaction: Transaction,
    current: &Deployment,
    desired: &Deployment,
) -> Result<Transaction, BarnError> {
    let locations = |deployed: &DeployedScenario| {
        deployed
            .outputs
            .iter()
            .map(|output| (output.sink.clone(), output.location.clone()))
            .collect::<Vec<_>>()
    };

    for (name, before) in &current.scenarios {
        if desired
            .scenarios
            .get(name)
            .is_none_or(|after| after.herd != before.herd || locations(after) != locations(before))
        {
            let path =
                ScenarioPath::new(&current.workspace, &current.environment, &before.herd, name);
            transaction = forget_scenario(barn, transaction, &path)?;
        }
    }
    Ok(transaction)
}

/// Deletes the deliveries and results of a scenario whose outputs are no longer those that it wrote.
pub(crate) fn forget_scenario(
    barn: &Barn,
    transaction: Transaction,
    scenario: &ScenarioPath,
) -> Result<Transaction, BarnError> {
    let transaction = remove_tracks(barn, transaction, &DELIVERED, scenario)?;
    let transaction = remove_tracks(barn, transaction, &INTERVALS, scenario)?;
    let transaction = remove_tracks(barn, transaction, &INSPECTIONS, scenario)?;
    remove_tracks(barn, transaction, &RESULTS, scenario)
}

/// Converts a dataset to its API form, with its status and its last successful run.
pub(crate) fn dataset_to_api(
    barn: &Barn,
    row: DatasetRow<'_>,
    allows: Allows<'_>,
) -> Result<api::Dataset, BarnError> {
    let DatasetRow {
        catalog, dataset, ..
    } = row;
    let mut described = api::Dataset {
        id: dataset.id.clone(),
        herd: dataset.herd.clone(),
        workspace: catalog.workspace.clone(),
        environment: catalog.environment.clone(),
        location: dataset.location.clone(),
        contract: dataset
            .contract()
            .map(|contract| contract.name.clone())
            .unwrap_or_default(),
        contract_version: dataset
            .contract()
            .and_then(|contract| contract.version)
            .map(|version| version.to_string())
            .unwrap_or_default(),
        status: Some(row.status_to_api(allows)),
        ..api::Dataset::default()
    };

    if let Some(writer) = dataset.writer() {
        let stored = tracks::for_dataset(catalog, dataset, &writer.scenario)
            .map(|track| DELIVERED.get(barn, &track));
        let last = stored
            .collect::<Result<Vec<_>, _>>()?
            .into_iter()
            .flatten()
            .max_by_key(|(_, revision)| *revision);
        described.scenario.clone_from(&writer.scenario);
        described.last_success = last.map(|(last, _)| last.for_sink(&writer.sink));
    }

    Ok(described)
}

/// The outcomes of each writer of each dataset of each catalog. Schedules are not considered.
pub(crate) fn outcomes(
    barn: &Barn,
    catalogs: &[Arc<Catalog>],
) -> Result<Vec<Vec<Vec<RunOutcomes>>>, BarnError> {
    let (delivered, results, intervals) = (
        DELIVERED.rows(barn)?,
        RESULTS.rows(barn)?,
        INTERVALS.rows(barn)?,
    );
    let (delivered, results, intervals) = (
        by_track(&delivered),
        by_track(&results),
        by_track(&intervals),
    );
    let inspections = INSPECTIONS.rows(barn)?;
    let inspections = by_track(&inspections);

    let outcome = |catalog: &Catalog, dataset: &Dataset, writer: &DatasetWriter| {
        let tracks = Vec::from_iter(tracks::for_dataset(catalog, dataset, &writer.scenario));
        let delivery = newest(&delivered, &tracks)
            .map(TableRow::decode)
            .transpose()?;
        let record = newest(&intervals, &tracks)
            .map(TableRow::decode)
            .transpose()?;
        let record = record.unwrap_or_default();
        let baseline = delivery.as_ref().map(|it| Baseline::of(it, &record));

        let mut outcome = RunOutcomes {
            last: newest(&results, &tracks)
                .map(TableRow::decode)
                .transpose()?,
            published: delivery.as_ref().map(|delivery| delivery.time),
            changed: delivery.and_then(|it| it.changed.get(&writer.sink).copied()),
            intervals: record.ledger,
            ..RunOutcomes::default()
        };
        if let Some((inspection, baseline)) = newest(&inspections, &tracks).zip(baseline) {
            inspection.decode()?.apply(&baseline, &mut outcome);
        }
        Ok::<_, BarnError>(outcome)
    };

    let of_catalog = |catalog: &Arc<Catalog>| {
        let of_dataset = |dataset: &Dataset| {
            let writers = dataset.writers.iter();
            writers.map(|it| outcome(catalog, dataset, it)).collect()
        };
        catalog.datasets.iter().map(of_dataset).collect()
    };
    catalogs.iter().map(of_catalog).collect()
}

fn by_track<T, E>(entries: &[TableRow<T, E>]) -> HashMap<&str, &TableRow<T, E>> {
    entries.iter().map(|entry| (entry.id(), entry)).collect()
}

/// The most recently written entry among these tracks.
fn newest<'e, T, E>(
    entries: &HashMap<&str, &'e TableRow<T, E>>,
    tracks: &[TrackId],
) -> Option<&'e TableRow<T, E>> {
    tracks
        .iter()
        .filter_map(|track| entries.get(track.as_ref()).copied())
        .max_by_key(|entry| entry.revision)
}

/// Removes the shared track and all per-dataset tracks of a scenario from a table.
fn remove_tracks<T, E>(
    barn: &Barn,
    mut transaction: Transaction,
    table: &Table<TrackId, T, E>,
    scenario: &ScenarioPath,
) -> Result<Transaction, BarnError> {
    for row in table.dataset_tracks(scenario).rows(barn)? {
        transaction = transaction.remove(row.key);
    }
    Ok(transaction.remove(table.key(&scenario.shared_track())))
}
