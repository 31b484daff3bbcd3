//! Compliance evidence exports, which require access to the audit log.

use super::{RpcResult, caller};
use crate::server::cluster::Cluster;
use crate::server::evidence::{EvidenceQuery, gather_evidence};
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use std::time::SystemTime;
use tonic::{Request, Response, Status};

pub(super) async fn collect_evidence(
    cluster: &Cluster,
    request: Request<api::CollectEvidenceRequest>,
) -> RpcResult<api::Evidence> {
    let caller = caller(&request)?;
    let api::CollectEvidenceRequest {
        start,
        end,
        herd,
        personal_data,
    } = request.into_inner();

    let [start, end] = [start, end].map(|time| SystemTime::try_from(time?).ok());
    let period = start
        .zip(end)
        .map(|(start, end)| start..end)
        .filter(|period| !period.is_empty());
    let period = period
        .ok_or_else(|| Status::invalid_argument("the period needs a start and a later end"))?;

    cluster.barn.catch_up().await?;
    let herd = Some(herd).filter(|herd| !herd.is_empty());
    let access = match &herd {
        Some(herd) => {
            cluster
                .auth
                .require_in_any_environment(&caller, Permission::ReadAudit, herd)
                .await?
        }
        None if caller.is_admin => cluster.auth.access(&caller)?,
        None => {
            let reason =
                "only administrators can export evidence for the whole cluster; use `--herd` to \
                 select your herd"
                    .to_owned();
            return Err(cluster
                .auth
                .deny(&caller.name, "export evidence", reason)
                .await);
        }
    };

    Ok(Response::new(
        gather_evidence(
            cluster,
            EvidenceQuery {
                period,
                herd,
                access,
                personal_data,
            },
            &caller.name,
        )
        .await?,
    ))
}
