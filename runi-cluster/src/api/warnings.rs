//! Warns of herds and secrets that the cluster does not have. They are not refused, because people can add them in either order.

use super::people::ClusterService;
use crate::access::Caller;
use crate::deployment::Deployment;
use crate::metrics::declared_herds;
use crate::records::{DEPLOYMENTS, all_json};
use crate::secrets::secret_scope;
use runi_api::WARNING;
use runi_lang::workspace::Permission;
use runi_model::diagnostics::nearest;
use std::collections::BTreeSet;
use tonic::metadata::MetadataValue;
use tonic::{Response, Status};

/// The warnings for an answer.
#[derive(Default)]
pub(super) struct Warnings(Vec<String>);

impl Warnings {
    pub(super) fn answer<T>(self, message: T) -> Response<T> {
        let mut answer = Response::new(message);
        for warning in self.0 {
            answer
                .metadata_mut()
                .append_bin(WARNING, MetadataValue::from_bytes(warning.as_bytes()));
        }
        answer
    }
}

/// Warnings are headers, whose size is limited.
const MAX_WARNINGS: usize = 10;

impl ClusterService {
    /// Has a warning for each secret without which a scenario cannot start, if the caller may list the secrets of its herd.
    pub(super) fn missing_secrets(
        &self,
        caller: &Caller,
        deployment: &Deployment,
    ) -> Result<Warnings, Status> {
        let references = deployment.scenarios.values().flat_map(|deployed| {
            deployed
                .secrets
                .iter()
                .map(move |secret| (deployed, secret))
        });
        let needed: BTreeSet<(&str, &str)> = references
            .filter(|(_, (_, is_created))| !**is_created)
            .filter_map(|(deployed, (reference, _))| secret_scope(reference, &deployed.herd))
            .collect();
        let mut warnings = Vec::new();
        for (herd, name) in needed {
            if self.can(caller, Permission::ReadSecrets, herd)?
                && self.0.secret_value(herd, name)?.is_none()
            {
                warnings.push(format!("the secret `secret://{herd}/{name}` is missing; `runi cluster secret set {herd}/{name}` stores it"));
            }
        }
        warnings.truncate(MAX_WARNINGS);
        Ok(Warnings(warnings))
    }

    /// Has a warning for each of these herds that no applied workspace has. A herd in which the caller may read nothing looks the same.
    pub(super) fn unknown_herds(
        &self,
        caller: &Caller,
        herds: &[String],
    ) -> Result<Warnings, Status> {
        let mut known: BTreeSet<String> = declared_herds(&self.0.barn)?.into_keys().collect();
        let is_visible = |herd: &String| {
            Permission::READ
                .iter()
                .any(|permission| self.can(caller, *permission, herd).unwrap_or(false))
        };
        if herds
            .iter()
            .all(|herd| known.contains(herd) && is_visible(herd))
        {
            return Ok(Warnings::default());
        }
        // No file declares the herd of scenarios that name none.
        for deployment in all_json::<Deployment>(&self.0.barn, DEPLOYMENTS)? {
            known.extend(
                deployment
                    .scenarios
                    .into_values()
                    .map(|deployed| deployed.herd),
            );
        }
        known.retain(is_visible);
        let seen = if caller.is_admin {
            ""
        } else {
            " that you can see"
        };
        let warning = |herd: &String| {
            let next = nearest(herd, known.iter()).map_or_else(
                || "this counts once `runi apply` adds it".to_owned(),
                |near| format!("did you mean `{near}`?"),
            );
            format!("the cluster has no herd `{herd}`{seen}; {next}")
        };
        Ok(Warnings(
            herds
                .iter()
                .filter(|herd| !known.contains(*herd))
                .map(warning)
                .collect(),
        ))
    }
}
