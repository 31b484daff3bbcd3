//! Secrets of herds. No call returns their values.

use super::people::ClusterService;
use super::{Answer, caller};
use crate::access::Caller;
use crate::audit::{only, record_for};
use crate::barn::Transaction;
use crate::records::secret_key;
use crate::secrets::GENERATED;
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use tonic::{Request, Response, Status};

/// Why a generated secret is not replaced at once.
fn lost(herd: &str, name: &str) -> String {
    format!(
        "with another value of `{herd}/{name}`, nobody can decrypt the earlier rows that were encrypted with it, and masked values differ \
         from earlier ones; use `--force` if you want this"
    )
}

impl ClusterService {
    pub(super) async fn store_secret(
        &self,
        request: Request<api::SetSecretRequest>,
    ) -> Answer<api::Secret> {
        let caller = caller(&request)?;
        let api::SetSecretRequest { herd, name, value } = request.into_inner();
        let is_name = |text: &str| {
            !text.is_empty()
                && text
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-_.#".contains(c))
        };
        if !is_name(&herd) || !is_name(&name) || value.is_empty() {
            return Err(Status::invalid_argument(
                "a secret has a herd and a name of letters, digits, `-`, `_` and `.`, and a value",
            ));
        }
        self.0
            .require(&caller, Permission::WriteSecrets, &herd)
            .await?;
        let secret = self
            .0
            .set_secret(&herd, &name, &value, &caller.name, &caller.name)
            .await?;
        // After a commit, this member knows all earlier changes without asking the others.
        Ok(self
            .unknown_herds(&caller, std::slice::from_ref(&herd))?
            .answer(secret))
    }

    /// The secret, if the caller may change the secrets of its herd.
    async fn known_secret(
        &self,
        caller: &Caller,
        herd: &str,
        name: &str,
    ) -> Result<api::Secret, Status> {
        self.0
            .require(caller, Permission::WriteSecrets, herd)
            .await?;
        self.0.barn.catch_up().await?;
        let known = self
            .0
            .secrets(herd)?
            .into_iter()
            .find(|secret| secret.name == name);
        known.ok_or_else(|| Status::not_found(format!("there is no secret `{herd}/{name}`")))
    }

    pub(super) async fn replace_secret(
        &self,
        request: Request<api::RotateSecretRequest>,
    ) -> Answer<api::Secret> {
        let caller = caller(&request)?;
        let api::RotateSecretRequest { herd, name, force } = request.into_inner();
        let secret = self.known_secret(&caller, &herd, &name).await?;
        if secret.changed_by != GENERATED {
            let by = &secret.changed_by;
            let message = format!(
                "`{by}` has set `{herd}/{name}`, so only people know its next value; use `runi cluster secret set {herd}/{name}`"
            );
            return Err(Status::failed_precondition(message));
        }
        if !force {
            return Err(Status::failed_precondition(lost(&herd, &name)));
        }
        Ok(Response::new(
            self.0.generate_secret(&herd, &name, &caller.name).await?,
        ))
    }

    pub(super) async fn secrets(
        &self,
        request: Request<api::ListSecretsRequest>,
    ) -> Answer<api::ListSecretsResponse> {
        let caller = caller(&request)?;
        self.0.barn.catch_up().await?;
        let secrets = self.0.secrets(&request.into_inner().herd)?;
        let mut kept = Vec::new();
        for secret in secrets {
            if self.can(&caller, Permission::ReadSecrets, &secret.herd)? {
                kept.push(secret);
            }
        }
        Ok(Response::new(api::ListSecretsResponse { secrets: kept }))
    }

    pub(super) async fn forget_secret(
        &self,
        request: Request<api::RemoveSecretRequest>,
    ) -> Answer<api::Secret> {
        let caller = caller(&request)?;
        let api::RemoveSecretRequest { herd, name, force } = request.into_inner();
        let secret = self.known_secret(&caller, &herd, &name).await?;
        if secret.changed_by == GENERATED && !force {
            return Err(Status::failed_precondition(lost(&herd, &name)));
        }
        let removal = Transaction::default().remove(secret_key(&herd, &name));
        let removal = record_for(
            only(&herd),
            removal,
            &caller.name,
            format!("removed the secret `{herd}/{name}`"),
        )?;
        self.0.barn.commit(removal).await?;
        Ok(Response::new(secret))
    }
}
