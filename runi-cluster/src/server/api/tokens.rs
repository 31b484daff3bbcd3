//! The tokens of the caller's own account.

use super::accounts::{check_signing_key, permissions};
use super::warnings::unknown_herds;
use super::{RpcResult, caller};
use crate::auth::Auth;
use crate::auth::accounts::is_name;
use crate::auth::audit::MAX_RECORDS_PER_MINUTE;
use crate::auth::tokens::TokenScope;
use crate::server::cluster::Cluster;
use crate::util::DAY;
use runi_api::v1 as api;
use runi_model::name::slug;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// The default lifetime of a scoped token.
const DEFAULT_TTL: Duration = Duration::from_secs(15 * 60);
/// The maximum number of herds, and of environments, in a scope. A token must fit into a header.
const MAX_HERDS: usize = 20;
/// The maximum number of tokens per account. Each upload reads all tokens for their signing keys.
const MAX_TOKENS: usize = 200;

pub(super) async fn create_token(
    cluster: &Cluster,
    request: Request<api::CreateTokenRequest>,
) -> RpcResult<api::NewToken> {
    let caller = caller(&request)?;
    let api::CreateTokenRequest {
        herds,
        mut can,
        seconds,
        signing_key,
        environments,
        refresh_token,
    } = request.into_inner();

    if caller.scope.is_some() {
        let reason =
            "a scoped token cannot create other tokens; use the account's credentials".to_owned();
        return Err(cluster
            .auth
            .deny(&caller.name, "create a token", reason)
            .await);
    }

    let valid = if seconds == 0 {
        DEFAULT_TTL
    } else {
        Duration::from_secs(seconds.into())
    };
    if valid > DAY {
        return Err(Status::invalid_argument(
            "a scoped token is valid for at most one day; for a longer lifetime, use `runi \
             cluster auth add`",
        ));
    }
    let valid = valid.min(Auth::max_derived_ttl(&caller, &refresh_token));

    if herds.len() > MAX_HERDS || !herds.iter().all(|herd| is_name(herd)) {
        return Err(Status::invalid_argument(format!(
            "specify at most {MAX_HERDS} herds as `runi runs ps` shows them, or none for all \
             herds"
        )));
    }
    if environments.len() > MAX_HERDS || !environments.iter().all(|name| is_name(name)) {
        return Err(Status::invalid_argument(format!(
            "specify at most {MAX_HERDS} environments, or none for all of them"
        )));
    }
    let environments: Vec<String> = environments.iter().map(|name| slug(name)).collect();
    check_signing_key(&signing_key)?;

    if can.is_empty() {
        can.push("read".to_owned());
    }
    let can = can
        .iter()
        .map(|word| permissions(word))
        .collect::<Result<Vec<_>, _>>()?;
    let scope = TokenScope {
        herds: herds.iter().cloned().collect(),
        environments: environments.iter().cloned().collect(),
        can: can.into_iter().flatten().copied().collect(),
    };

    if cluster
        .auth
        .count_record(&format!("tokens of {}", caller.name))
        .is_none()
    {
        return Err(Status::resource_exhausted(format!(
            "an account can create at most {MAX_RECORDS_PER_MINUTE} tokens per minute; reuse an \
             existing token"
        )));
    }

    cluster.barn.catch_up().await?;
    if cluster
        .auth
        .tokens_of(&caller)?
        .iter()
        .filter(|token| token.account == caller.name)
        .count()
        >= MAX_TOKENS
    {
        let message = format!(
            "an account can have at most {MAX_TOKENS} valid tokens; use shorter lifetimes, or \
             `runi cluster auth revoke`"
        );
        return Err(Status::resource_exhausted(message));
    }

    let warnings = unknown_herds(cluster, &caller, &herds, &environments)?;
    Ok(warnings.attach_to(
        cluster
            .auth
            .create_scoped_token(&caller, scope, valid, signing_key)
            .await?,
    ))
}

pub(super) async fn list_tokens(
    cluster: &Cluster,
    request: Request<api::ListTokensRequest>,
) -> RpcResult<api::ListTokensResponse> {
    let caller = caller(&request)?;
    cluster.barn.catch_up().await?;
    let tokens = cluster.auth.tokens_of(&caller)?;
    Ok(Response::new(api::ListTokensResponse { tokens }))
}

pub(super) async fn revoke_token(
    cluster: &Cluster,
    request: Request<api::RevokeTokenRequest>,
) -> RpcResult<api::Token> {
    let caller = caller(&request)?;
    cluster.barn.catch_up().await?;
    cluster
        .auth
        .revoke(&caller, &request.into_inner().id)
        .await
        .map(Response::new)
}
