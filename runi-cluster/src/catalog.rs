//! The catalog of a herd: what its scenarios write, and what their last successful runs have delivered.

use crate::artifacts::blocking;
use crate::barn::{Barn, BarnError, Entry, Transaction};
use crate::cluster::{Cluster, encode, status};
use crate::deployment::{Declared, Deployed, Deployment};
use crate::records::{ALL, DELIVERED, DEPLOYMENTS, RESULTS, from_json, json, message, scenario_path};
use runi_api::v1::{self as api, RunSummary};
use runi_catalog::{Catalog, Dataset, Outcome, dataset_id, place};
use runi_lang::workspace::Environment;
use runi_model::ir::{Pipeline, SinkNode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::sync::Mutex;
use tonic::Status;

/// A sink of a scenario.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Output {
    sink: String,
    place: String,
    contract: String,
    version: String,
}

pub(crate) fn outputs(pipeline: &Pipeline, environment: Option<&Environment>) -> Vec<Output> {
    let output = |sink: &SinkNode| {
        let contract = sink.contract.as_ref().map(|binding| &binding.contract);
        Output {
            sink: sink.name.clone(),
            place: place(sink, &pipeline.environment, environment.and_then(|environment| environment.outputs.as_deref())),
            contract: contract.map(|contract| contract.name.clone()).unwrap_or_default(),
            version: contract.and_then(|contract| contract.version.as_ref()).map(ToString::to_string).unwrap_or_default(),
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
pub(crate) fn deliver(transaction: Transaction, run: &RunSummary) -> Result<Transaction, BarnError> {
    let time = run.time.and_then(|time| time.try_into().ok()).unwrap_or_else(SystemTime::now);
    let rows = run.rows_written.clone().into_iter().collect();
    let delivered = encode(&Delivered { run: run.id.clone(), time, rows, quarantined: run.rows_quarantined })?;
    Ok(transaction.put(delivered_key(&run.workspace, &run.environment, &run.herd, &run.scenario), delivered))
}

fn delivered_key(workspace: &str, environment: &str, herd: &str, scenario: &str) -> String {
    format!("{DELIVERED}{}", scenario_path(workspace, environment, herd, scenario))
}

impl Delivered {
    fn of_sink(&self, sink: &str) -> api::Delivery {
        let rows = self.rows.get(sink).copied().unwrap_or_default();
        api::Delivery { run: self.run.clone(), time: Some(self.time.into()), rows, quarantined: self.quarantined }
    }
}

/// Forgets the runs of scenarios that are removed, or write other places from now on.
pub(crate) fn forget(mut transaction: Transaction, known: &Deployment, wanted: &Deployment) -> Transaction {
    let places =
        |deployed: &Deployed| deployed.outputs.iter().map(|output| (output.sink.clone(), output.place.clone())).collect::<Vec<_>>();
    for (name, before) in &known.scenarios {
        if wanted.scenarios.get(name).is_none_or(|after| after.herd != before.herd || places(after) != places(before)) {
            transaction = transaction.remove(delivered_key(&known.workspace, &known.environment, &before.herd, name));
            transaction =
                transaction.remove(format!("{RESULTS}{}", scenario_path(&known.workspace, &known.environment, &before.herd, name)));
        }
    }
    transaction
}

/// The datasets of one scenario.
pub(crate) fn datasets(barn: &Barn, deployment: &Deployment, scenario: &str, deployed: &Deployed) -> Result<Vec<api::Dataset>, BarnError> {
    let Deployment { workspace, environment, .. } = deployment;
    let delivered = json::<Delivered>(barn, &delivered_key(workspace, environment, &deployed.herd, scenario))?;
    let dataset = |output: &Output| api::Dataset {
        herd: deployed.herd.clone(),
        workspace: workspace.clone(),
        environment: environment.clone(),
        scenario: scenario.to_owned(),
        place: output.place.clone(),
        contract: output.contract.clone(),
        contract_version: output.version.clone(),
        last_success: delivered.as_ref().map(|(last, _)| last.of_sink(&output.sink)),
        id: dataset_id(workspace, environment, &deployed.herd, &output.place),
    };
    Ok(deployed.outputs.iter().map(dataset).collect())
}

/// The same for one dataset, which may also be an input.
pub(crate) fn described(barn: &Barn, catalog: &Catalog, dataset: &Dataset) -> Result<api::Dataset, BarnError> {
    let mut described = api::Dataset {
        id: dataset.id.clone(),
        herd: dataset.herd.clone(),
        workspace: catalog.workspace.clone(),
        environment: catalog.environment.clone(),
        place: dataset.place.clone(),
        contract: dataset.contract().map(|contract| contract.name.clone()).unwrap_or_default(),
        contract_version: dataset.contract().and_then(|contract| contract.version).map(|version| version.to_string()).unwrap_or_default(),
        ..api::Dataset::default()
    };
    if let Some(writer) = &dataset.writer {
        let delivered = json::<Delivered>(barn, &delivered_key(&catalog.workspace, &catalog.environment, &dataset.herd, &writer.scenario))?;
        described.scenario.clone_from(&writer.scenario);
        described.last_success = delivered.map(|(last, _)| last.of_sink(&writer.sink));
    }
    Ok(described)
}

/// What is known about the runs of each scenario, by its [`scenario_path`].
pub(crate) fn outcomes(barn: &Barn) -> Result<BTreeMap<String, Outcome>, BarnError> {
    let mut outcomes: BTreeMap<String, Outcome> = BTreeMap::new();
    for entry in barn.list(DELIVERED, "", ALL)?.0 {
        let path = entry.key.strip_prefix(DELIVERED).unwrap_or_default().to_owned();
        outcomes.entry(path).or_default().published = Some(from_json::<Delivered>(&entry)?.time);
    }
    for entry in barn.list(RESULTS, "", ALL)?.0 {
        let path = entry.key.strip_prefix(RESULTS).unwrap_or_default().to_owned();
        outcomes.entry(path).or_default().last = Some(message(&entry)?);
    }
    Ok(outcomes)
}

/// The catalog of each deployment with its revision, by the key of the deployment. It follows from the artifact, so it is only in memory.
pub(crate) type Catalogs = Mutex<BTreeMap<String, (u64, Arc<Catalog>)>>;

impl Cluster {
    /// The catalogs of all deployments. The first call after a change reads the artifact, and others wait for this.
    pub(crate) async fn catalogs(&self) -> Result<Vec<Arc<Catalog>>, Status> {
        let cluster = self.clone();
        // A caller that gives up must not undo the work for a large workspace.
        let read = tokio::spawn(async move {
            let mut known = cluster.catalogs.lock().await;
            let mut catalogs = Vec::new();
            for entry in cluster.barn.list(DEPLOYMENTS, "", ALL).map_err(status)?.0 {
                if known.get(&entry.key).is_none_or(|(revision, _)| *revision != entry.revision) {
                    match cluster.read_catalog(&entry).await {
                        Ok(catalog) => drop(known.insert(entry.key.clone(), (entry.revision, Arc::new(catalog)))),
                        // One workspace must not take the catalogs of all others away.
                        Err(error) => {
                            tracing::warn!(deployment = entry.key, error = error.message(), "the catalog lacks a deployment");
                            continue;
                        }
                    }
                }
                catalogs.extend(known.get(&entry.key).map(|(_, catalog)| Arc::clone(catalog)));
            }
            Ok(catalogs)
        });
        read.await.map_err(|error| Status::internal(error.to_string()))?
    }

    async fn read_catalog(&self, deployment: &Entry) -> Result<Catalog, Status> {
        let Deployment { artifact, environment, .. } = from_json(deployment).map_err(status)?;
        let (artifact, _directory) = self.open_artifact(&artifact).await?;
        let read = move || Declared::of(&artifact, &environment).map_err(|error| Status::internal(error.to_string()));
        Ok(blocking(read).await?.map(|declared| declared.catalog).unwrap_or_default())
    }
}
