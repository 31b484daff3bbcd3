//! Cluster status, join tokens, draining, node removal, key rotation and backups.

use super::accounts::require_admin;
use super::idempotency_key;
use super::{RpcResult, caller};
use crate::auth::encryption::Recipients;
use crate::server::cluster::Cluster;
use crate::store::runs::{active_runs, reserved};
use crate::util::invalid_argument;
use futures::StreamExt;
use futures::stream::BoxStream;
use runi_api::v1 as api;
use std::collections::BTreeMap;
use tonic::{Request, Response, Status};

pub(super) async fn get_status(
    cluster: &Cluster,
    request: Request<api::GetStatusRequest>,
) -> RpcResult<api::Status> {
    let caller = caller(&request)?;
    let servers = cluster.barn.servers();

    // Include registered nodes that have not connected to this leader.
    let mut used: BTreeMap<_, _> = cluster
        .membership
        .node_names()?
        .into_iter()
        .map(|name| (name, api::Resources::default()))
        .collect();
    let queue = active_runs(&cluster.barn)?;
    let running = queue
        .iter()
        .filter(|(run, _)| run.state() == api::run::State::Running);
    for (agent, limits) in running.flat_map(|(run, _)| reserved(run)) {
        let total: &mut api::Resources = used.entry(agent.clone()).or_default();
        total.cpu_milli += limits.cpu_milli;
        total.memory += limits.memory;
    }

    let names = cluster.membership.server_names()?;
    let full = cluster.barn.full_servers();
    let server = |(id, address): (u64, String)| api::Server {
        id,
        address,
        leader: servers.leader == Some(id),
        name: names.get(&id).cloned().unwrap_or_default(),
        connected: servers.connected.contains(&id),
        disk_full: full.contains(&id),
    };

    Ok(Response::new(api::Status {
        autoscaler: if caller.is_admin {
            crate::scheduling::autoscaler::describe(&cluster.barn)?
        } else {
            None
        },
        caller: caller.name,
        keys: Some(cluster.vault.keyring()?.to_api()),
        public_url: cluster.public_url.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        servers: servers.addresses.clone().into_iter().map(server).collect(),
        agents: cluster.agents.list(&used, &cluster.membership.drained()?),
    }))
}

/// The chunks of a backup.
pub(super) type BackupStream = BoxStream<'static, Result<api::BackupPart, Status>>;

pub(super) async fn backup(
    cluster: &Cluster,
    request: Request<api::BackupRequest>,
) -> RpcResult<BackupStream> {
    let by = require_admin(cluster, &request, "back up the cluster state").await?;
    let request = request.into_inner();
    let recipients = match (request.recipients.is_empty(), request.passphrase.is_empty()) {
        (false, true) => Recipients::parse(&request.recipients).map_err(invalid_argument)?,
        (true, false) => Recipients::with_passphrase(&request.passphrase),
        _ => {
            return Err(Status::invalid_argument(
                "a backup is encrypted with either `recipients` or a `passphrase`",
            ));
        }
    };

    let parts = cluster.membership.backup(recipients, &by.name).await?;
    let cluster = cluster.clone();
    // The token may be revoked while the backup is streaming.
    Ok(Response::new(
        parts
            .map(move |part| {
                cluster
                    .auth
                    .authenticate(&by.token)
                    .and(Ok(api::BackupPart { content: part? }))
            })
            .boxed(),
    ))
}

pub(super) async fn rotate_keys(
    cluster: &Cluster,
    request: Request<api::RotateKeysRequest>,
) -> RpcResult<api::Keys> {
    let by = require_admin(cluster, &request, "rotate the cluster's keys").await?;
    let key = idempotency_key(cluster, &request, &by)?;
    let is_compromised = request.into_inner().compromised;
    let keys = cluster
        .membership
        .rotate_keys(is_compromised, &by.name, key.as_ref());
    keys.await.map(Response::new)
}

pub(super) async fn create_join_token(
    cluster: &Cluster,
    request: Request<api::CreateJoinTokenRequest>,
) -> RpcResult<api::CreateJoinTokenResponse> {
    let by = require_admin(cluster, &request, "create join tokens").await?;
    let api::CreateJoinTokenRequest { only_agent, herds } = request.into_inner();
    if !only_agent && !herds.is_empty() {
        return Err(Status::invalid_argument(
            "`herds` applies only to agents, because servers hold the secrets of all herds",
        ));
    }
    let join_token = cluster
        .membership
        .create_join_token(only_agent, herds.into_iter().collect(), &by.name)
        .await?;
    Ok(Response::new(api::CreateJoinTokenResponse {
        token: join_token.to_text(),
    }))
}

pub(super) async fn revoke_join_tokens(
    cluster: &Cluster,
    request: Request<api::RevokeJoinTokensRequest>,
) -> RpcResult<api::RevokeJoinTokensResponse> {
    let by = require_admin(cluster, &request, "revoke join tokens").await?;
    cluster.membership.revoke_join_tokens(&by.name).await?;
    Ok(Response::new(api::RevokeJoinTokensResponse {}))
}

pub(super) async fn drain_node(
    cluster: &Cluster,
    request: Request<api::DrainNodeRequest>,
) -> RpcResult<api::DrainNodeResponse> {
    let by = require_admin(cluster, &request, "drain nodes").await?;
    let api::DrainNodeRequest { name, undo } = request.into_inner();
    cluster.membership.drain(&name, !undo, &by.name).await?;
    Ok(Response::new(api::DrainNodeResponse {}))
}

pub(super) async fn remove_node(
    cluster: &Cluster,
    request: Request<api::RemoveNodeRequest>,
) -> RpcResult<api::RemoveNodeResponse> {
    let by = require_admin(cluster, &request, "remove nodes").await?;
    let name = request.into_inner().name;

    cluster.membership.remove_node(&name, &by.name).await?;
    cluster.agents.disconnect(&name);
    Ok(Response::new(api::RemoveNodeResponse {}))
}
