//! Warns of herds and secrets that the cluster does not have. They are not rejected, because people
//! can add them in either order.

use super::deployments::is_allowed;
use crate::auth::caller::Caller;
use crate::auth::rbac::declared_herds;
use crate::auth::secrets::secret_scope;
use crate::deploy::deployment::{DEPLOYMENTS, Deployment};
use crate::server::cluster::Cluster;
use runi_api::WARNING;
use runi_lang::workspace::Permission;
use runi_model::diagnostics::nearest;
use std::collections::BTreeSet;
use tonic::metadata::MetadataValue;
use tonic::{Response, Status};

/// The warnings for a response.
#[derive(Default)]
pub(super) struct ResponseWarnings(Vec<String>);

impl ResponseWarnings {
    pub(super) fn attach_to<T>(self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        for warning in self.0 {
            response
                .metadata_mut()
                .append_bin(WARNING, MetadataValue::from_bytes(warning.as_bytes()));
        }
        response
    }
}

/// Warnings are headers, whose size is limited.
const MAX_WARNINGS: usize = 10;

/// Has a warning for each secret without which a scenario cannot start, if the caller may list its
/// herd's secrets.
pub(super) fn missing_secrets(
    cluster: &Cluster,
    caller: &Caller,
    deployment: &Deployment,
) -> Result<ResponseWarnings, Status> {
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
        if is_allowed(cluster, caller, Permission::ReadSecrets, herd)?
            && cluster.secrets.value(herd, name)?.is_none()
        {
            warnings.push(format!(
                "the secret `secret://{herd}/{name}` is missing; \
                 `runi cluster secret set {herd}/{name}` stores it"
            ));
        }
    }

    warnings.truncate(MAX_WARNINGS);
    Ok(ResponseWarnings(warnings))
}

/// Has a warning for each of these herds that no applied workspace has. A herd in which the caller
/// may read nothing looks the same.
pub(super) fn unknown_herds(
    cluster: &Cluster,
    caller: &Caller,
    herds: &[String],
) -> Result<ResponseWarnings, Status> {
    let mut known: BTreeSet<String> = declared_herds(&cluster.barn)?.into_keys().collect();
    let is_visible = |herd: &String| {
        Permission::READ
            .iter()
            .any(|permission| is_allowed(cluster, caller, *permission, herd).unwrap_or(false))
    };
    if herds
        .iter()
        .all(|herd| known.contains(herd) && is_visible(herd))
    {
        return Ok(ResponseWarnings::default());
    }

    // No file declares the herd of scenarios that name none.
    for deployment in DEPLOYMENTS.values(&cluster.barn)? {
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
    Ok(ResponseWarnings(
        herds
            .iter()
            .filter(|herd| !known.contains(*herd))
            .map(warning)
            .collect(),
    ))
}
