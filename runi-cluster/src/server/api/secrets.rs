//! Secrets of herds. No call returns their values.

use super::deployments::or_default;
use super::warnings::unknown_herds;
use super::{RpcResult, caller, idempotency_key};
use crate::auth::caller::Caller;
use crate::auth::secrets::SecretChange;
use crate::server::cluster::Cluster;
use crate::store::idempotency::IdempotencyKey;
use crate::store::keys::HerdId;
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use runi_model::name::slug;
use tonic::{Code, Request, Response, Status};

/// Authorizes a change, and makes it.
async fn change(
    cluster: &Cluster,
    caller: &Caller,
    herd: &HerdId,
    name: &str,
    change: SecretChange<'_>,
    force: bool,
    key: Option<IdempotencyKey>,
) -> Result<api::Secret, Status> {
    let auth = &cluster.auth;
    auth.require(caller, Permission::WriteSecrets, herd).await?;

    // A write is conditional on what it has read, so only a rejection needs a read barrier.
    let secrets = &cluster.secrets;
    let attempt = || secrets.change(herd, name, change, force, &caller.name, key.as_ref());
    match attempt().await {
        Err(error)
            if matches!(
                error.code(),
                Code::NotFound | Code::FailedPrecondition | Code::Aborted
            ) =>
        {
            cluster.barn.catch_up().await?;
            attempt().await
        }
        result => result,
    }
}

pub(super) async fn set_secret(
    cluster: &Cluster,
    request: Request<api::SetSecretRequest>,
) -> RpcResult<api::Secret> {
    let caller = caller(&request)?;
    let key = idempotency_key(cluster, &request, &caller)?;
    let request = request.into_inner();

    let is_name = |text: &str| {
        !text.is_empty()
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.#".contains(c))
    };
    if !is_name(&request.herd) || !is_name(&request.name) || request.value.is_empty() {
        return Err(Status::invalid_argument(
            "a secret needs a herd, a value, and a name that consists of letters, digits, `-`, \
             `_` and `.`",
        ));
    }

    let herd = HerdId::new(&request.herd, &or_default(request.environment));
    let value = if request.generated {
        SecretChange::Import(&request.value)
    } else {
        SecretChange::Set(&request.value)
    };
    let secret = change(
        cluster,
        &caller,
        &herd,
        &request.name,
        value,
        request.force,
        key,
    )
    .await?;

    let environments = [herd.environment().to_owned()];
    let warnings = unknown_herds(cluster, &caller, &[request.herd], &environments)?;
    Ok(warnings.attach_to(secret))
}

pub(super) async fn rotate_secret(
    cluster: &Cluster,
    request: Request<api::RotateSecretRequest>,
) -> RpcResult<api::Secret> {
    let caller = caller(&request)?;
    let key = idempotency_key(cluster, &request, &caller)?;
    let request = request.into_inner();
    let herd = HerdId::new(&request.herd, &or_default(request.environment));

    let rotate = SecretChange::Rotate;
    change(
        cluster,
        &caller,
        &herd,
        &request.name,
        rotate,
        request.force,
        key,
    )
    .await
    .map(Response::new)
}

pub(super) async fn restore_secret(
    cluster: &Cluster,
    request: Request<api::RestoreSecretRequest>,
) -> RpcResult<api::Secret> {
    let caller = caller(&request)?;
    let key = idempotency_key(cluster, &request, &caller)?;
    let request = request.into_inner();
    let herd = HerdId::new(&request.herd, &or_default(request.environment));

    let restore = SecretChange::Restore(request.version);
    change(
        cluster,
        &caller,
        &herd,
        &request.name,
        restore,
        request.force,
        key,
    )
    .await
    .map(Response::new)
}

pub(super) async fn remove_secret(
    cluster: &Cluster,
    request: Request<api::RemoveSecretRequest>,
) -> RpcResult<api::Secret> {
    let caller = caller(&request)?;
    let key = idempotency_key(cluster, &request, &caller)?;
    let request = request.into_inner();
    let herd = HerdId::new(&request.herd, &or_default(request.environment));

    let remove = SecretChange::Remove;
    change(
        cluster,
        &caller,
        &herd,
        &request.name,
        remove,
        request.force,
        key,
    )
    .await
    .map(Response::new)
}

pub(super) async fn list_secrets(
    cluster: &Cluster,
    request: Request<api::ListSecretsRequest>,
) -> RpcResult<api::ListSecretsResponse> {
    let caller = caller(&request)?;
    let request = request.into_inner();
    cluster.barn.catch_up().await?;
    let access = cluster.auth.access(&caller)?;

    let mut secrets = cluster.secrets.list(request.all_versions)?;
    secrets.retain(|secret| {
        let herd = HerdId::new(&secret.herd, &secret.environment);
        (request.herd.is_empty() || request.herd == secret.herd)
            && (request.environment.is_empty() || slug(&request.environment) == secret.environment)
            && access.allows(Permission::ReadSecrets, &herd)
    });
    Ok(Response::new(api::ListSecretsResponse { secrets }))
}
