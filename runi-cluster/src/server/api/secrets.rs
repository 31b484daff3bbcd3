//! Secrets of herds. No call returns their values.

use super::deployments::is_allowed;
use super::warnings::unknown_herds;
use super::{RpcResult, caller};
use crate::auth::secrets::SecretChange;
use crate::server::cluster::Cluster;
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use tonic::{Request, Response, Status};

pub(super) async fn set_secret(
    cluster: &Cluster,
    request: Request<api::SetSecretRequest>,
) -> RpcResult<api::Secret> {
    let caller = caller(&request)?;
    let api::SetSecretRequest {
        herd,
        name,
        value,
        force,
    } = request.into_inner();

    let is_name = |text: &str| {
        !text.is_empty()
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.#".contains(c))
    };
    if !is_name(&herd) || !is_name(&name) || value.is_empty() {
        return Err(Status::invalid_argument(
            "a secret needs a herd, a value, and a name that consists of letters, digits, `-`, \
             `_` and `.`",
        ));
    }

    cluster
        .auth
        .require(&caller, Permission::WriteSecrets, &herd)
        .await?;
    let secret = cluster
        .secrets
        .change(&herd, &name, SecretChange::Set(&value), force, &caller.name)
        .await?;

    // After a commit, the local replica is up to date without a read barrier.
    Ok(unknown_herds(cluster, &caller, std::slice::from_ref(&herd))?.attach_to(secret))
}

pub(super) async fn rotate_secret(
    cluster: &Cluster,
    request: Request<api::RotateSecretRequest>,
) -> RpcResult<api::Secret> {
    let caller = caller(&request)?;
    let api::RotateSecretRequest { herd, name, force } = request.into_inner();
    cluster
        .auth
        .require(&caller, Permission::WriteSecrets, &herd)
        .await?;

    cluster.barn.catch_up().await?;
    cluster
        .secrets
        .change(&herd, &name, SecretChange::Rotate, force, &caller.name)
        .await
        .map(Response::new)
}

pub(super) async fn list_secrets(
    cluster: &Cluster,
    request: Request<api::ListSecretsRequest>,
) -> RpcResult<api::ListSecretsResponse> {
    let caller = caller(&request)?;
    cluster.barn.catch_up().await?;
    let secrets = cluster.secrets.list(&request.into_inner().herd)?;
    let mut kept = Vec::new();
    for secret in secrets {
        if is_allowed(cluster, &caller, Permission::ReadSecrets, &secret.herd)? {
            kept.push(secret);
        }
    }
    Ok(Response::new(api::ListSecretsResponse { secrets: kept }))
}

pub(super) async fn remove_secret(
    cluster: &Cluster,
    request: Request<api::RemoveSecretRequest>,
) -> RpcResult<api::Secret> {
    let caller = caller(&request)?;
    let api::RemoveSecretRequest { herd, name, force } = request.into_inner();
    cluster
        .auth
        .require(&caller, Permission::WriteSecrets, &herd)
        .await?;

    cluster.barn.catch_up().await?;
    cluster
        .secrets
        .change(&herd, &name, SecretChange::Remove, force, &caller.name)
        .await
        .map(Response::new)
}
