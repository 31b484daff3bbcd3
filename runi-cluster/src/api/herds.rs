//! Warns of herds that the cluster does not know. They are not refused, because secrets have to be there before the first `runi apply`.

use super::people::ClusterService;
use crate::access::Caller;
use crate::cluster::status;
use crate::deployment::Deployment;
use crate::metrics::declared_herds;
use crate::records::{ALL, DEPLOYMENTS, from_json};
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
            answer.metadata_mut().append_bin(WARNING, MetadataValue::from_bytes(warning.as_bytes()));
        }
        answer
    }
}

impl ClusterService {
    /// Has a warning for each of these herds that no applied workspace has. A herd in which the caller may read nothing looks the same.
    pub(super) fn unknown_herds(&self, caller: &Caller, herds: &[String]) -> Result<Warnings, Status> {
        let mut known: BTreeSet<String> = declared_herds(&self.0.barn).map_err(status)?.into_keys().collect();
        let is_visible = |herd: &String| Permission::READ.iter().any(|permission| self.can(caller, *permission, herd).unwrap_or(false));
        if herds.iter().all(|herd| known.contains(herd) && is_visible(herd)) {
            return Ok(Warnings::default());
        }
        // No file declares the herd of scenarios that name none.
        for entry in self.0.barn.list(DEPLOYMENTS, "", ALL).map_err(status)?.0 {
            known.extend(from_json::<Deployment>(&entry).map_err(status)?.scenarios.into_values().map(|deployed| deployed.herd));
        }
        known.retain(is_visible);
        let seen = if caller.is_admin { "" } else { " that you can see" };
        let warning = |herd: &String| {
            let next = nearest(herd, known.iter())
                .map_or_else(|| "this counts once `runi apply` adds it".to_owned(), |near| format!("did you mean `{near}`?"));
            format!("the cluster has no herd `{herd}`{seen}; {next}")
        };
        Ok(Warnings(herds.iter().filter(|herd| !known.contains(*herd)).map(warning).collect()))
    }
}
