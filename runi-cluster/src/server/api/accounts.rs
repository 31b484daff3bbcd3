//! Accounts, identity providers, access checks and the audit log.

use super::deployments::or_default;
use super::{RpcResult, caller};
use crate::auth::accounts::{AccountRecord, is_name};
use crate::auth::audit::{only, record_for};
use crate::auth::caller::Caller;
use crate::auth::herds::{Grant, HERDS};
use crate::auth::rbac::AccessDenied;
use crate::server::cluster::Cluster;
use crate::store::Transaction;
use crate::store::keys::HerdId;
use runi_api::{audience, v1 as api};
use runi_http::oidc::is_secure;
use runi_lang::workspace::Permission;
use runi_lang::workspace::manifest::KeylessIdentity;
use runi_sbom::PublicKey;
use tonic::{Request, Response, Status};

/// Issuers from which anyone can obtain a token for any audience.
const PUBLIC_ISSUERS: [&str; 3] = [
    KeylessIdentity::GITHUB,
    "https://gitlab.com",
    "https://accounts.google.com",
];
/// The default token lifetime.
const VALID_DAYS: u32 = 90;
/// The default number of audit records to return.
const RECORDS: u32 = 100;

pub(super) fn check_signing_key(key: &str) -> Result<(), Status> {
    match key.is_empty() || PublicKey::from_base64(key).is_ok() {
        true => Ok(()),
        false => Err(Status::invalid_argument(
            "`signing_key` is not a Base64-encoded ECDSA P-256 public key",
        )),
    }
}

pub(super) fn permissions(word: &str) -> Result<&'static [Permission], Status> {
    Permission::named(word).map_err(|wanted| {
        Status::invalid_argument(format!("unknown permission; expected {wanted}"))
    })
}

fn check_provider(provider: &api::Provider) -> Result<(), Status> {
    let issuer = &provider.issuer;
    if !is_secure(issuer) {
        return Err(Status::invalid_argument(format!(
            "`{issuer}` must be an `https://` URL"
        )));
    }
    if PUBLIC_ISSUERS.contains(&issuer.as_str()) && provider.require.is_empty() {
        return Err(Status::invalid_argument(format!(
            "anyone can get a token from `{issuer}`, so `require` must restrict who may log in"
        )));
    }
    Ok(())
}

/// Returns the caller if it is an administrator. `action` describes the request for the audit log.
pub(super) async fn require_admin<T>(
    cluster: &Cluster,
    request: &Request<T>,
    action: &str,
) -> Result<Caller, Status> {
    let caller = caller(request)?;
    if caller.is_admin {
        return Ok(caller);
    }
    Err(cluster
        .auth
        .deny(
            &caller.name,
            action,
            format!("only administrators can {action}"),
        )
        .await)
}

pub(super) async fn check_access(
    cluster: &Cluster,
    request: Request<api::CheckAccessRequest>,
) -> RpcResult<api::AccessDecision> {
    let caller = caller(&request)?;
    let api::CheckAccessRequest {
        action,
        herd,
        environment,
    } = request.into_inner();
    let herd = HerdId::new(&herd, &or_default(environment));
    let known = permissions(&action)?;
    cluster.barn.catch_up().await?;
    let decisions = known
        .iter()
        .map(|permission| cluster.auth.decide(&caller, *permission, &herd));
    let decision: Result<Vec<String>, AccessDenied> = decisions.collect::<Result<_, _>>()?;
    let decision = decision.map(|mut reasons| {
        reasons.dedup();
        reasons.join("\n")
    });
    Ok(Response::new(api::AccessDecision {
        allowed: decision.is_ok(),
        reason: decision.unwrap_or_else(String::from),
    }))
}

pub(super) async fn restore_access(
    cluster: &Cluster,
    request: Request<api::RestoreAccessRequest>,
) -> RpcResult<api::RestoreAccessResponse> {
    let caller = caller(&request)?;
    let api::RestoreAccessRequest {
        herd,
        environment,
        grantee,
    } = request.into_inner();
    let id = HerdId::new(&herd, &or_default(environment));

    cluster.barn.catch_up().await?;
    let key = HERDS.key(&herd);
    let stored = key.get(&cluster.barn)?;
    let auth = &cluster.auth;
    auth.require(&caller, Permission::ApplyHerd, &id).await?;

    let nothing = || {
        Status::not_found(format!(
            "the herd {id} declares no access for `{grantee}` that was revoked; write a member as \
             `@NAME`, and apply the herd's file first"
        ))
    };
    let (mut record, revision) = stored.ok_or_else(nothing)?;
    let deployed = record.environments.get_mut(id.environment());
    let restored = deployed
        .ok_or_else(nothing)?
        .restore(&grantee, id.environment());
    let restored: Vec<String> = restored.iter().map(Grant::object).collect();
    if restored.is_empty() {
        return Err(nothing());
    }

    let transaction = Transaction::default()
        .require(&key, revision)
        .try_put(&key, &record)?;
    let action = format!(
        "restored the access of `{grantee}` to the herd {id}: {}",
        restored.join(", ")
    );
    let transaction = record_for(only(&id), transaction, &caller.name, action)?;
    if !cluster.barn.commit(transaction).await?.committed {
        return Err(Status::aborted(
            "the herd was modified concurrently; try again",
        ));
    }
    Ok(Response::new(api::RestoreAccessResponse { restored }))
}

pub(super) async fn create_account(
    cluster: &Cluster,
    request: Request<api::CreateAccountRequest>,
) -> RpcResult<api::NewAccount> {
    let by = require_admin(cluster, &request, "create accounts").await?;
    create_account_as(cluster, request.into_inner(), &by.name).await
}

/// The caller has established that `by` may create accounts.
pub(super) async fn create_account_as(
    cluster: &Cluster,
    request: api::CreateAccountRequest,
    by: &str,
) -> RpcResult<api::NewAccount> {
    let api::CreateAccountRequest {
        name,
        groups,
        admin,
        days,
        signing_key,
    } = request;

    if !is_name(&name) || !groups.iter().all(|group| is_name(group)) {
        return Err(Status::invalid_argument(
            "account and group names must consist of at most 200 letters, digits, `-`, `_`, `.`, \
             `@`, `/`, `:` and `+`",
        ));
    }
    check_signing_key(&signing_key)?;

    let days = if days == 0 { VALID_DAYS } else { days };
    let wanted = AccountRecord {
        groups,
        is_admin: admin,
        provider: String::new(),
        is_blocked: false,
    };
    cluster
        .auth
        .create_account(&name, wanted, days, signing_key, by)
        .await
        .map(Response::new)
}

pub(super) async fn list_accounts(
    cluster: &Cluster,
    request: Request<api::ListAccountsRequest>,
) -> RpcResult<api::ListAccountsResponse> {
    require_admin(cluster, &request, "list accounts").await?;
    cluster.barn.catch_up().await?;
    Ok(Response::new(api::ListAccountsResponse {
        accounts: cluster.auth.accounts()?,
    }))
}

pub(super) async fn remove_account(
    cluster: &Cluster,
    request: Request<api::RemoveAccountRequest>,
) -> RpcResult<api::Account> {
    let by = require_admin(cluster, &request, "remove accounts").await?;
    let api::RemoveAccountRequest { name, forget } = request.into_inner();
    if name == by.name {
        return Err(Status::failed_precondition(
            "you cannot remove your own account",
        ));
    }
    let removed = cluster.auth.remove_account(&name, forget, &by.name).await?;
    removed
        .map(Response::new)
        .ok_or_else(|| Status::not_found(format!("there is no account `{name}`")))
}

pub(super) async fn trust_provider(
    cluster: &Cluster,
    request: Request<api::TrustProviderRequest>,
) -> RpcResult<api::Provider> {
    let by = require_admin(cluster, &request, "trust identity providers").await?;
    let mut provider = request.into_inner().provider.unwrap_or_default();
    if provider.audience.is_empty() {
        provider.audience = audience(&cluster.identity.ca_certificate());
    }
    check_provider(&provider)?;
    cluster.auth.trust_provider(&provider, &by.name).await?;
    Ok(Response::new(provider))
}

pub(super) async fn remove_provider(
    cluster: &Cluster,
    request: Request<api::RemoveProviderRequest>,
) -> RpcResult<api::Provider> {
    let by = require_admin(cluster, &request, "remove identity providers").await?;
    let issuer = request.into_inner().issuer;
    let removed = cluster.auth.remove_provider(&issuer, &by.name).await?;
    removed
        .map(Response::new)
        .ok_or_else(|| Status::not_found(format!("the cluster does not trust `{issuer}`")))
}

pub(super) async fn read_audit(
    cluster: &Cluster,
    request: Request<api::ReadAuditRequest>,
) -> RpcResult<api::AuditReport> {
    let api::ReadAuditRequest { last, herd } = request.get_ref().clone();
    let caller = caller(&request)?;
    let last = if last == 0 { RECORDS } else { last } as usize;
    cluster.barn.catch_up().await?;
    let auth = &cluster.auth;

    if !herd.is_empty() {
        let permission = Permission::ReadAudit;
        let access = auth
            .require_in_any_environment(&caller, permission, &herd)
            .await?;
        let is_readable = |id: &HerdId| id.name() == herd && access.allows(permission, id);
        let report = auth.audit_report(Some(&is_readable), last, None)?;
        return Ok(Response::new(report));
    }

    if !caller.is_admin {
        let reason =
            "only administrators can read the whole audit log; use `--herd` to select your herd";
        return Err(auth.deny(&caller.name, "read the audit log", reason).await);
    }
    Ok(Response::new(auth.audit_report(None, last, None)?))
}
