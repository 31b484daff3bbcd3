//! Warnings about unknown herds, missing secrets and blocked hosts. These are not errors, because
//! users can add what is missing in any order.

use super::deployments::is_allowed;
use crate::auth::caller::Caller;
use crate::auth::herds::{DeployedHerd, Grant};
use crate::auth::rbac::restore_command;
use crate::auth::secrets::{SecretError, secret_arguments, secret_scope};
use crate::deploy::deployment::Deployment;
use crate::server::cluster::Cluster;
use crate::store::keys::HerdId;
use runi_api::WARNING;
use runi_lang::workspace::Permission;
use runi_lang::workspace::herd::NetworkPolicy;
use runi_model::diagnostics::nearest;
use std::collections::{BTreeMap, BTreeSet};
use tonic::metadata::MetadataValue;
use tonic::{Response, Status};
use url::Url;

/// The warnings for a response.
#[derive(Default)]
pub(super) struct ResponseWarnings(Vec<String>);

impl Extend<String> for ResponseWarnings {
    fn extend<I: IntoIterator<Item = String>>(&mut self, warnings: I) {
        self.0.extend(warnings);
    }
}

impl ResponseWarnings {
    pub(super) fn attach_to<T>(self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        for warning in self.0.into_iter().take(MAX_WARNINGS) {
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
    let needed: BTreeMap<(&str, &str), &String> = references
        .filter(|(_, (_, generate_if_missing))| !**generate_if_missing)
        .filter_map(|(deployed, (reference, _))| {
            Some((secret_scope(reference, &deployed.herd)?, reference))
        })
        .collect();

    let mut warnings = Vec::new();
    for ((herd, name), reference) in needed {
        let id = deployment.herd(herd);
        if is_allowed(cluster, caller, Permission::ReadSecrets, &id)?
            && cluster.secrets.value(&id, name)?.is_none()
        {
            let missing = SecretError::Missing {
                reference: reference.clone(),
                arguments: secret_arguments(&id, name),
            };
            warnings.push(missing.to_string());
        }
    }
    Ok(ResponseWarnings(warnings))
}

/// Warns about each host of an HTTP source that the herd's runs cannot reach.
pub(super) fn blocked_hosts(
    deployment: &Deployment,
    id: &HerdId,
    herd: &DeployedHerd,
) -> Vec<String> {
    let allowed: &[String] = match herd.declared.as_ref().map(|it| &it.isolation.network) {
        Some(NetworkPolicy::Everything) => return Vec::new(),
        Some(NetworkPolicy::Hosts(hosts)) => hosts,
        Some(NetworkPolicy::Nothing) | None => &[],
    };
    let http_host = |location: &String| {
        let url = Url::parse(location).ok();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https"))?;
        let port = url.port_or_known_default()?;
        Some(format!("{}:{port}", url.host_str()?))
    };

    let scenarios = deployment.scenarios.values();
    let blocked: BTreeSet<String> = scenarios
        .filter(|deployed| deployed.herd == id.name())
        .flat_map(|deployed| &deployed.inputs)
        .filter_map(http_host)
        .filter(|host| !allowed.iter().any(|it| it.eq_ignore_ascii_case(host)))
        .collect();

    let warning = |host: &String| {
        format!(
            "the runs of the herd {id} cannot reach `{host}`; allow it with `network = \
             [\"{host}\"]` in `[isolation]` of the herd's file"
        )
    };
    blocked.iter().map(warning).collect()
}

/// Warns about each grantee whose declared access has no effect.
pub(super) fn withheld_access(id: &HerdId, herd: &DeployedHerd) -> Vec<String> {
    let withheld = herd.withheld(id.environment());
    let grantees: BTreeSet<String> = withheld.iter().map(Grant::grantee).collect();

    let warning = |grantee: &String| {
        let kept = match herd.subsumed_for(grantee).as_slice() {
            [] => String::new(),
            locations => format!(", except for `{}`", locations.join("`, `")),
        };
        format!(
            "the herd {id} gives `{grantee}` access that an earlier deployment revoked, so it \
             stays revoked{kept}; if it is intended, apply this and then use `{}`",
            restore_command(grantee, id)
        )
    };
    grantees.iter().map(warning).collect()
}

/// Warns about each herd that none of `environments` has, or no environment at all if they are
/// empty. Herds that the caller cannot read are reported the same way.
pub(super) fn unknown_herds(
    cluster: &Cluster,
    caller: &Caller,
    herds: &[String],
    environments: &[String],
) -> Result<ResponseWarnings, Status> {
    let access = cluster.auth.access(caller)?;
    let visible: BTreeSet<&HerdId> = Permission::READ
        .iter()
        .flat_map(|permission| access.herds_with(*permission))
        .collect();
    let is_wanted = |id: &HerdId| {
        environments.is_empty() || environments.iter().any(|it| it == id.environment())
    };

    let seen = if caller.is_admin {
        ""
    } else {
        " that you can see"
    };
    let mut warnings = Vec::new();
    for herd in herds {
        let mut deployed = visible.iter().filter(|id| id.name() == herd);
        if deployed.clone().any(|id| is_wanted(id)) {
            continue;
        }

        let near = || nearest(herd, visible.iter().map(|id| id.name()));
        warnings.push(match (deployed.next(), near()) {
            (Some(other), _) => format!(
                "the herd `{herd}` is not deployed in `{}`; did you mean `--env {}`?",
                environments.join("` or `"),
                other.environment()
            ),
            (None, Some(near)) => {
                format!("the cluster has no herd `{herd}`{seen}; did you mean `{near}`?")
            }
            (None, None) => format!(
                "the cluster has no herd `{herd}`{seen}; this takes effect once `runi apply` adds it"
            ),
        });
    }
    Ok(ResponseWarnings(warnings))
}
