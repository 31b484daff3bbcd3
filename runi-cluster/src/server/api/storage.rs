//! The data directories to which herds are pinned.

use super::RpcResult;
use super::accounts::require_admin;
use crate::auth::audit::{AuditReaders, record_for};
use crate::catalog::deliveries;
use crate::deploy::deployment::DEPLOYMENTS;
use crate::deploy::drift;
use crate::deploy::storage::{DirectoryOffer, PinnedDirectory, STORAGE};
use crate::scheduling::jobs::DIRECTORIES;
use crate::server::cluster::Cluster;
use crate::store::keys::{HerdId, ScenarioPath};
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::{self as api, PinnedStorage};
use runi_model::data_directory::is_within;
use runi_model::location_pattern::LocationPattern;
use std::collections::BTreeMap;
use tonic::{Request, Response, Status};

/// The data directories of the connected agents, by agent.
type Offers = BTreeMap<String, DirectoryOffer>;

fn describe(herd: &HerdId, pinned: &PinnedDirectory, offers: &Offers) -> PinnedStorage {
    let holders = offers
        .iter()
        .filter(|(_, offer)| pinned.find_among(offer.to_herd(herd.name())).is_some());
    PinnedStorage {
        id: pinned.id().to_owned(),
        herd: herd.name().to_owned(),
        environment: herd.environment().to_owned(),
        path: pinned.directory.path.display().to_string(),
        first_agent: pinned.agent.clone(),
        agents: holders.map(|(agent, _)| agent.clone()).collect(),
    }
}

pub(super) async fn list_storage(
    cluster: &Cluster,
    request: Request<api::ListStorageRequest>,
) -> RpcResult<api::ListStorageResponse> {
    require_admin(cluster, &request, "list data directories").await?;
    cluster.barn.catch_up().await?;
    let offers = cluster.agents.offers_by_agent();

    let mut directories = Vec::new();
    for storage in STORAGE.values(&cluster.barn)? {
        let pinned = storage.directories.iter();
        directories.extend(pinned.map(|it| describe(&storage.herd, it, &offers)));
    }
    Ok(Response::new(api::ListStorageResponse { directories }))
}

pub(super) async fn forget_storage(
    cluster: &Cluster,
    request: Request<api::ForgetStorageRequest>,
) -> RpcResult<api::ListStorageResponse> {
    let caller = require_admin(cluster, &request, "forget data directories").await?;
    let api::ForgetStorageRequest { id, dry_run } = request.into_inner();
    cluster.barn.catch_up().await?;

    let offers = cluster.agents.offers_by_agent();

    let mut transaction = Transaction::default();
    let mut readers = AuditReaders::new();
    let mut directories = Vec::new();
    for row in STORAGE.rows(&cluster.barn)? {
        let mut storage = row.decode()?;
        let is_lost = |it: &mut PinnedDirectory| is_within(it.id(), &id);
        let lost: Vec<PinnedDirectory> = storage.directories.extract_if(.., is_lost).collect();
        if lost.is_empty() {
            continue;
        }

        directories.extend(lost.iter().map(|it| describe(&storage.herd, it, &offers)));
        readers.insert(storage.herd.clone(), None);
        transaction = forget_outputs(&cluster.barn, transaction, &storage.herd, &lost)?;
        let key = STORAGE.key(&storage.herd);
        transaction = transaction
            .require(&key, row.revision)
            .try_put(&key, &storage)?;
    }

    require_lost(&id, &directories, &offers)?;

    // Otherwise each erasure would report the directory as not reached.
    for row in DIRECTORIES.rows(&cluster.barn)? {
        if is_within(&row.decode()?.id, &id) {
            transaction = transaction.remove(row.key);
        }
    }

    if transaction.is_empty() {
        return Err(Status::not_found(format!(
            "no herd has used a data directory with the id `{id}`; see `runi cluster storage list`"
        )));
    }

    if !dry_run {
        let action = format!("declared the data directory {id} lost");
        let transaction = record_for(readers, transaction, &caller.name, action)?;
        if !cluster.barn.commit(transaction).await?.committed {
            return Err(Status::aborted("a run was placed concurrently; try again"));
        }
    }
    Ok(Response::new(api::ListStorageResponse { directories }))
}

/// Marks a herd's scenarios as drifted, and removes what the catalog knows about the lost datasets.
fn forget_outputs(
    barn: &Barn,
    mut transaction: Transaction,
    herd: &HerdId,
    lost: &[PinnedDirectory],
) -> Result<Transaction, BarnError> {
    for deployment in DEPLOYMENTS.values(barn)? {
        if !deployment.herds().contains(herd) {
            continue;
        }
        transaction = drift::mark_unknown(barn, transaction, &deployment, Some(herd.name()))?;

        let (workspace, environment) = (&deployment.workspace, &deployment.environment);
        for (name, deployed) in &deployment.scenarios {
            let mut outputs = deployed.outputs.iter();
            let has_lost_output = outputs.any(|output| {
                let location = LocationPattern::new(&output.location);
                lost.iter().any(|directory| directory.holds(&location))
            });

            if deployed.herd == herd.name() && has_lost_output {
                let path = ScenarioPath::new(workspace, environment, herd.name(), name);
                transaction = deliveries::forget_scenario(barn, transaction, &path)?;
            }
        }
    }
    Ok(transaction)
}

/// A herd that starts over next to its old datasets would split their rows between two disks.
fn require_lost(id: &str, pins: &[PinnedStorage], offers: &Offers) -> Result<(), Status> {
    let of_pins = pins.iter().flat_map(|pin| &pin.agents);
    // An agent that is trusted with only some herds could claim the directories of others.
    let unrestricted = offers.iter().filter(|(_, offer)| {
        offer.herds.is_none() && offer.directories.iter().any(|it| it.includes(id))
    });

    match of_pins.chain(unrestricted.map(|(agent, _)| agent)).next() {
        Some(agent) => Err(Status::failed_precondition(format!(
            "the data directory is not lost, because `{agent}` has it; to use it on another node, \
             share or move it together with its `.runi`"
        ))),
        None => Ok(()),
    }
}
