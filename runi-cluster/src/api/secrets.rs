//! Secrets of herds. No call returns their values.

use super::people::ClusterService;
use super::{Answer, caller};
use crate::secrets::SecretChange;
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use tonic::{Request, Response, Status};

impl ClusterService {
    pub(super) async fn store_secret(
        &self,
        request: Request<api::SetSecretRequest>,
    ) -> Answer<api::Secret> {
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
                "a secret has a herd and a name of letters, digits, `-`, `_` and `.`, and a value",
            ));
        }
        self.0
            .require(&caller, Permission::WriteSecrets, &herd)
            .await?;
        let secret = self
            .0
            .change_secret(&herd, &name, SecretChange::Set(&value), force, &caller.name)
            .await?;
        // After a commit, this member knows all earlier changes without asking the others.
        Ok(self
            .unknown_herds(&caller, std::slice::from_ref(&herd))?
            .answer(secret))
    }

    pub(super) async fn replace_secret(
        &self,
        request: Request<api::RotateSecretRequest>,
    ) -> Answer<api::Secret> {
        let caller = caller(&request)?;
        let api::RotateSecretRequest { herd, name, force } = request.into_inner();
        self.0
            .require(&caller, Permission::WriteSecrets, &herd)
            .await?;

        self.0.barn.catch_up().await?;
        self.0
            .change_secret(&herd, &name, SecretChange::Rotate, force, &caller.name)
            .await
            .map(Response::new)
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
        self.0
            .require(&caller, Permission::WriteSecrets, &herd)
            .await?;

        self.0.barn.catch_up().await?;
        self.0
            .change_secret(&herd, &name, SecretChange::Remove, force, &caller.name)
            .await
            .map(Response::new)
    }
}
