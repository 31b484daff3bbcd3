//! Accounts, what they may do, and what they have done. Only administrators change accounts and machines.

use super::people::ClusterService;
use super::{Answer, caller};
use crate::access::Caller;
use crate::accounts::Account;
use crate::audit::only;
use crate::oidc::is_secure;
use futures::StreamExt;
use futures::stream::BoxStream;
use runi_api::audience;
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use runi_lang::workspace::manifest::Identity;
use runi_sbom::PublicKey;
use tonic::{Request, Response, Status};

/// A copy of the state.
pub(super) type Parts = BoxStream<'static, Result<api::BackupPart, Status>>;

/// Providers from which everybody in the world can get a token for any audience.
const PUBLIC_ISSUERS: [&str; 3] = [
    Identity::GITHUB,
    "https://gitlab.com",
    "https://accounts.google.com",
];
/// How long a token is valid if the caller does not say it, in days.
const VALID_DAYS: u32 = 90;
/// How many records of the audit log are read if the caller does not say it.
const RECORDS: u32 = 100;

/// The greatest length of a name, in bytes.
const MAX_NAME: usize = 200;

pub(crate) fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= MAX_NAME
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.@/:+".contains(c))
}

pub(super) fn check_signing_key(key: &str) -> Result<(), Status> {
    match key.is_empty() || PublicKey::from_base64(key).is_ok() {
        true => Ok(()),
        false => Err(Status::invalid_argument(
            "`signing_key` is not a public key for ECDSA P-256 in Base64",
        )),
    }
}

pub(super) fn permissions(word: &str) -> Result<&'static [Permission], Status> {
    Permission::named(word).map_err(|wanted| {
        Status::invalid_argument(format!("this permission is unknown; write {wanted}"))
    })
}

fn check_provider(provider: &api::Provider) -> Result<(), String> {
    let issuer = &provider.issuer;
    if !is_secure(issuer) {
        return Err(format!(
            "`{issuer}` must be an address that begins with `https://`"
        ));
    }
    if PUBLIC_ISSUERS.contains(&issuer.as_str()) && provider.require.is_empty() {
        return Err(format!(
            "everybody can get a token from `{issuer}`, so `require` must say who may log in"
        ));
    }
    Ok(())
}

impl ClusterService {
    /// Returns the caller if it is an administrator. `action` is what it wants to do.
    pub(super) async fn administrator<T>(
        &self,
        request: &Request<T>,
        action: &str,
    ) -> Result<Caller, Status> {
        let caller = caller(request)?;
        if caller.is_admin {
            return Ok(caller);
        }
        Err(self
            .0
            .refuse(
                &caller.name,
                action,
                format!("only administrators can {action}"),
            )
            .await)
    }

    pub(super) async fn explain_access(
        &self,
        request: Request<api::CheckAccessRequest>,
    ) -> Answer<api::AccessDecision> {
        let caller = caller(&request)?;
        let api::CheckAccessRequest { action, herd } = request.into_inner();
        let known = permissions(&action)?;
        self.0.barn.catch_up().await?;
        let decisions = known
            .iter()
            .map(|permission| self.0.decide(&caller, *permission, &herd));
        let decision: Result<Vec<String>, String> = decisions.collect::<Result<_, _>>()?;
        let decision = decision.map(|mut reasons| {
            reasons.dedup();
            reasons.join("\n")
        });
        Ok(Response::new(api::AccessDecision {
            allowed: decision.is_ok(),
            reason: decision.unwrap_or_else(|reason| reason),
        }))
    }

    pub(super) async fn add_account(
        &self,
        request: Request<api::CreateAccountRequest>,
    ) -> Answer<api::NewAccount> {
        let by = self.administrator(&request, "create accounts").await?;
        let api::CreateAccountRequest {
            name,
            groups,
            admin,
            days,
            signing_key,
        } = request.into_inner();
        if !is_name(&name) || !groups.iter().all(|group| is_name(group)) {
            return Err(Status::invalid_argument(
                "names of accounts and groups have up to 200 letters, digits, `-`, `_`, `.`, `@`, `/`, `:` and `+`",
            ));
        }
        check_signing_key(&signing_key)?;
        let days = if days == 0 { VALID_DAYS } else { days };
        let wanted = Account {
            groups,
            is_admin: admin,
            provider: String::new(),
            is_blocked: false,
        };
        let (account, token) = self
            .0
            .create_account(&name, wanted, days, signing_key, &by.name)
            .await?;
        Ok(Response::new(api::NewAccount {
            account: Some(account.described(&name)),
            token,
        }))
    }

    pub(super) async fn accounts(
        &self,
        request: Request<api::ListAccountsRequest>,
    ) -> Answer<api::ListAccountsResponse> {
        self.administrator(&request, "list accounts").await?;
        self.0.barn.catch_up().await?;
        Ok(Response::new(api::ListAccountsResponse {
            accounts: self.0.accounts()?,
        }))
    }

    pub(super) async fn forget_account(
        &self,
        request: Request<api::RemoveAccountRequest>,
    ) -> Answer<api::Account> {
        let by = self.administrator(&request, "remove accounts").await?;
        let api::RemoveAccountRequest { name, forget } = request.into_inner();
        if name == by.name {
            return Err(Status::failed_precondition(
                "you cannot remove your own account",
            ));
        }
        let removed = self.0.remove_account(&name, forget, &by.name).await?;
        removed
            .map(Response::new)
            .ok_or_else(|| Status::not_found(format!("there is no account `{name}`")))
    }

    pub(super) async fn add_provider(
        &self,
        request: Request<api::TrustProviderRequest>,
    ) -> Answer<api::Provider> {
        let by = self
            .administrator(&request, "trust identity providers")
            .await?;
        let mut provider = request.into_inner().provider.unwrap_or_default();
        if provider.audience.is_empty() {
            provider.audience = audience(self.0.identity.authority());
        }
        check_provider(&provider).map_err(Status::invalid_argument)?;
        self.0.trust_provider(&provider, &by.name).await?;
        Ok(Response::new(provider))
    }

    pub(super) async fn forget_provider(
        &self,
        request: Request<api::RemoveProviderRequest>,
    ) -> Answer<api::Provider> {
        let by = self
            .administrator(&request, "remove identity providers")
            .await?;
        let issuer = request.into_inner().issuer;
        let removed = self.0.remove_provider(&issuer, &by.name).await?;
        removed
            .map(Response::new)
            .ok_or_else(|| Status::not_found(format!("the cluster does not trust `{issuer}`")))
    }

    pub(super) async fn audit(
        &self,
        request: Request<api::ReadAuditRequest>,
    ) -> Answer<api::AuditReport> {
        let api::ReadAuditRequest { last, herd } = request.get_ref().clone();
        let herd = Some(herd.as_str()).filter(|herd| !herd.is_empty());
        self.0.barn.catch_up().await?;
        let caller = caller(&request)?;
        match herd {
            Some(herd) => {
                if let Err(reason) = self.0.decide(&caller, Permission::ReadAudit, herd)? {
                    let action = format!("read the audit log of the herd `{herd}`");
                    return Err(self
                        .0
                        .refuse_for(only(herd), &caller.name, &action, reason)
                        .await);
                }
            }
            None if caller.is_admin => {}
            None => {
                let reason =
                    "only administrators can read the whole audit log; `--herd` names your herd"
                        .to_owned();
                return Err(self
                    .0
                    .refuse(&caller.name, "read the audit log", reason)
                    .await);
            }
        }
        Ok(Response::new(self.0.audit_report(
            herd,
            if last == 0 { RECORDS } else { last } as usize,
            None,
        )?))
    }

    pub(super) async fn copy_state(&self, request: Request<api::BackupRequest>) -> Answer<Parts> {
        let by = self
            .administrator(&request, "copy the state of the cluster")
            .await?;
        let parts = self.0.backup(&by.name).await?;
        let cluster = self.0.clone();
        // The token may be revoked meanwhile.
        Ok(Response::new(
            parts
                .map(move |part| {
                    cluster
                        .owner(&by.token)
                        .and(Ok(api::BackupPart { content: part? }))
                })
                .boxed(),
        ))
    }

    pub(super) async fn invite(
        &self,
        request: Request<api::CreateJoinTokenRequest>,
    ) -> Answer<api::JoinToken> {
        let by = self.administrator(&request, "invite machines").await?;
        let api::CreateJoinTokenRequest { only_agent, herds } = request.into_inner();
        if !only_agent && !herds.is_empty() {
            return Err(Status::invalid_argument(
                "members have the secrets of all herds, so `herds` is only for agents",
            ));
        }
        let invitation = self
            .0
            .invite(only_agent, herds.into_iter().collect(), &by.name)
            .await?;
        Ok(Response::new(api::JoinToken {
            token: invitation.to_text(),
        }))
    }

    pub(super) async fn end_invitations(
        &self,
        request: Request<api::RevokeJoinTokensRequest>,
    ) -> Answer<api::RevokeJoinTokensResponse> {
        let by = self.administrator(&request, "revoke invitations").await?;
        self.0.end_invitations(&by.name).await?;
        Ok(Response::new(api::RevokeJoinTokensResponse {}))
    }

    pub(super) async fn drain(
        &self,
        request: Request<api::DrainMachineRequest>,
    ) -> Answer<api::DrainMachineResponse> {
        let by = self.administrator(&request, "drain machines").await?;
        let api::DrainMachineRequest { name, undo } = request.into_inner();
        self.0.drain(&name, !undo, &by.name).await?;
        Ok(Response::new(api::DrainMachineResponse {}))
    }

    pub(super) async fn forget_machine(
        &self,
        request: Request<api::RemoveMachineRequest>,
    ) -> Answer<api::RemoveMachineResponse> {
        let by = self.administrator(&request, "remove machines").await?;
        self.0
            .remove_machine(&request.into_inner().name, &by.name)
            .await?;
        Ok(Response::new(api::RemoveMachineResponse {}))
    }
}
