//! The tokens of the caller's own account.

use super::accounts::{check_signing_key, permissions};
use super::people::ClusterService;
use super::{Answer, caller, is_name};
use crate::audit::MAX_CHEAP;
use crate::tidy::DAY;
use crate::tokens::Scope;
use runi_api::v1 as api;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// How long a narrow token is valid if the caller does not say it.
const VALID: Duration = Duration::from_secs(15 * 60);
/// A token has to fit into a header.
const MAX_HERDS: usize = 20;
/// Each upload reads all tokens, because they have the keys that sign artifacts.
const MAX_TOKENS: usize = 200;

impl ClusterService {
    pub(super) async fn add_token(
        &self,
        request: Request<api::CreateTokenRequest>,
    ) -> Answer<api::NewToken> {
        let caller = caller(&request)?;
        let api::CreateTokenRequest {
            herds,
            mut can,
            seconds,
            signing_key,
        } = request.into_inner();
        if caller.scope.is_some() {
            let reason = "a token of `runi cluster auth token` cannot create others; use the credentials of the account".to_owned();
            return Err(self.0.refuse(&caller.name, "create a token", reason).await);
        }
        let valid = if seconds == 0 {
            VALID
        } else {
            Duration::from_secs(seconds.into())
        };
        if valid > DAY {
            return Err(Status::invalid_argument(
                "such a token is valid for a day at most; for longer ones, use `runi cluster auth add`",
            ));
        }
        if herds.len() > MAX_HERDS || !herds.iter().all(|herd| is_name(herd)) {
            return Err(Status::invalid_argument(format!(
                "name up to {MAX_HERDS} herds as `runi runs ps` shows them, or none for all"
            )));
        }
        check_signing_key(&signing_key)?;
        if can.is_empty() {
            can.push("read".to_owned());
        }
        let can = can
            .iter()
            .map(|word| permissions(word))
            .collect::<Result<Vec<_>, _>>()?;
        let scope = Scope {
            herds: herds.iter().cloned().collect(),
            can: can.into_iter().flatten().copied().collect(),
        };
        if self
            .0
            .count_record(&format!("tokens of {}", caller.name))
            .is_none()
        {
            return Err(Status::resource_exhausted(format!(
                "an account can create {MAX_CHEAP} tokens in a minute; use one several times"
            )));
        }
        self.0.barn.catch_up().await?;
        if self
            .0
            .tokens_of(&caller)?
            .iter()
            .filter(|token| token.account == caller.name)
            .count()
            >= MAX_TOKENS
        {
            let message = format!(
                "an account can have {MAX_TOKENS} valid tokens; let them end sooner, or use `runi cluster auth revoke`"
            );
            return Err(Status::resource_exhausted(message));
        }
        let warnings = self.unknown_herds(&caller, &herds)?;
        Ok(warnings.answer(self.0.narrow(&caller, scope, valid, signing_key).await?))
    }

    pub(super) async fn tokens(
        &self,
        request: Request<api::ListTokensRequest>,
    ) -> Answer<api::ListTokensResponse> {
        let caller = caller(&request)?;
        self.0.barn.catch_up().await?;
        let tokens = self.0.tokens_of(&caller)?;
        Ok(Response::new(api::ListTokensResponse { tokens }))
    }

    pub(super) async fn end_token(
        &self,
        request: Request<api::RevokeTokenRequest>,
    ) -> Answer<api::Token> {
        let caller = caller(&request)?;
        self.0.barn.catch_up().await?;
        self.0
            .revoke(&caller, &request.into_inner().id)
            .await
            .map(Response::new)
    }
}
