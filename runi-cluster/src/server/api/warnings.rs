//! Warnings about unknown herds and missing secrets. These are not errors, because users can create
//! them in any order.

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

/// Warns about each missing secret that a scenario needs, if the caller may list that herd's
/// secrets.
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
        .filter(|(_, (_, generate_if_missing))| !**generate_if_missing)
        .filter_map(|(deployed, (reference, _))| secret_scope(reference, &deployed.herd))
        .collect();

    let mut warnings = Vec::new();
    for (herd, name) in needed {
        if is_allowed(cluster, caller, Permission::ReadSecrets, herd)?
            && cluster.secrets.value(herd, name)?.is_none()
        {
            warnings.push(format!(
                "the secret `secret://{herd}/{name}` is missing; create it with `runi cluster \
                 secret set {herd}/{name}`"
            ));
        }
    }

    warnings.truncate(MAX_WARNINGS);
    Ok(ResponseWarnings(warnings))
}

/// Warns about each herd that no deployed workspace has. Herds that the caller cannot read are
/// reported the same way.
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

    // The default herd is not declared in any file.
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
            || "this takes effect once `runi apply` adds it".to_owned(),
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
