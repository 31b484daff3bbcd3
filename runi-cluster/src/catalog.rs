//! The catalog of a herd: what its scenarios write, and what their last successful runs have delivered.

use crate::barn::{Barn, BarnError, Entry, Transaction};
use crate::cluster::encode;
use crate::deployment::{Deployed, Deployment};
use crate::records::{DELIVERED, RESULTS, WRITTEN, from_json, json, message, scenario_path};
use crate::tracks;
use runi_api::v1::{self as api, Run, RunSummary};
use runi_catalog::{Catalog, Dataset, Outcome, place};
use runi_lang::workspace::Environment;
use runi_model::ir::{Pipeline, SinkNode};
use runi_model::record::{RunRecord, Written};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

/// How many outputs of a scenario its readers learn of. A scenario with intervals can have a new path in each run.
const KNOWN_OUTPUTS: usize = 100;

/// A sink of a scenario.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Output {
    sink: String,
    pub place: String,
    contract: String,
    version: String,
}

pub(crate) fn outputs(pipeline: &Pipeline, environment: Option<&Environment>) -> Vec<Output> {
    let output = |sink: &SinkNode| {
        let contract = sink.contract.as_ref().map(|binding| &binding.contract);
        Output {
            sink: sink.name.clone(),
            place: place(
                sink,
                &pipeline.environment,
                environment.and_then(|environment| environment.outputs.as_deref()),
            ),
            contract: contract
                .map(|contract| contract.name.clone())
                .unwrap_or_default(),
            version: contract
                .and_then(|contract| contract.version.as_ref())
                .map(ToString::to_string)
                .unwrap_or_default(),
        }
    };
    pipeline.sinks.iter().map(output).collect()
}

/// The last successful run of a scenario. It stays when the run itself is removed.
#[derive(Serialize, Deserialize)]
struct Delivered {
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
    let delivered = encode(&Delivered {
        run: run.id.clone(),
        time,
        rows,
        quarantined: run.rows_quarantined,
    })?;
    Ok(tracks.iter().fold(transaction, |transaction, track| {
        transaction.put(format!("{DELIVERED}{track}"), delivered.clone())
    }))
}

/// Stores what a run has written. Readers cannot see its record, and would take the same rows in another order for new ones.
pub(crate) fn remember_outputs(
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
    let key = format!(
        "{WRITTEN}{}",
        scenario_path(&run.workspace, &run.environment, &run.herd, &run.scenario)
    );
    let (mut all, _) = json::<Vec<Written>>(barn, &key)?.unwrap_or_default();
    all.retain(|(path, ..)| outputs.iter().all(|output| output.path != *path));
    all.extend(
        outputs
            .into_iter()
            .map(|output| (output.path, output.digest, batch.clone())),
    );
    all.drain(..all.len().saturating_sub(KNOWN_OUTPUTS));
    Ok(transaction.put(key, encode(&all)?))
}

/// What the scenarios whose outputs this one reads have written, oldest first.
pub(crate) fn written_for(
    barn: &Barn,
    deployment: &Deployment,
    reader: &Deployed,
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
        entries.extend(barn.get(&format!("{WRITTEN}{path}"))?);
    }
    entries.sort_by_key(|entry| entry.revision);
    Ok(entries
        .iter()
        .map(|entry| String::from_utf8_lossy(&entry.value).into_owned())
        .collect())
}

impl Delivered {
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

/// Forgets the runs of scenarios that are removed, or write other places from now on.
pub(crate) fn forget(
    barn: &Barn,
    mut transaction: Transaction,
    known: &Deployment,
    wanted: &Deployment,
) -> Result<Transaction, BarnError> {
    let places = |deployed: &Deployed| {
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
            for shared in [DELIVERED, RESULTS, WRITTEN].map(|kind| format!("{kind}{path}")) {
                let own = barn.all(&tracks::moved_prefix(&shared))?;
                transaction = own
                    .into_iter()
                    .fold(transaction.remove(shared), |transaction, own| {
                        transaction.remove(own.key)
                    });
            }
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
            .map(|track| json::<Delivered>(barn, &format!("{DELIVERED}{track}")));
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
) -> Result<HashMap<&'c str, Outcome>, BarnError> {
    let (delivered, results) = (barn.all(DELIVERED)?, barn.all(RESULTS)?);
    let (delivered, results) = (by_track(&delivered, DELIVERED), by_track(&results, RESULTS));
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
                .map(from_json::<Delivered>)
                .transpose()?
                .map(|last| last.time);
            let last = newest(&results, &tracks).map(message).transpose()?;
            outcomes.insert(
                dataset.id.as_str(),
                Outcome {
                    last,
                    published,
                    ..Outcome::default()
                },
            );
        }
    }
    Ok(outcomes)
}

fn by_track<'e>(entries: &'e [Entry], prefix: &str) -> HashMap<&'e str, &'e Entry> {
    entries
        .iter()
        .map(|entry| (entry.key.strip_prefix(prefix).unwrap_or_default(), entry))
        .collect()
}

/// The entry of these tracks that was stored last.
fn newest<'e>(entries: &HashMap<&str, &'e Entry>, tracks: &[String]) -> Option<&'e Entry> {
    tracks
        .iter()
        .filter_map(|track| entries.get(track.as_str()).copied())
        .max_by_key(|entry| entry.revision)
}
