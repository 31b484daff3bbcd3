//! Evidence for auditors. It is for those who can read the audit log.

use super::people::ClusterService;
use super::{Answer, caller};
use crate::evidence::Question;
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use std::time::SystemTime;
use tonic::{Request, Response, Status};

impl ClusterService {
    pub(super) async fn evidence(
        &self,
        request: Request<api::CollectEvidenceRequest>,
    ) -> Answer<api::Evidence> {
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
        let period = period.ok_or_else(|| {
            Status::invalid_argument("the period needs a start, and an end after it")
        })?;
        self.0.barn.catch_up().await?;
        let herd = Some(herd).filter(|herd| !herd.is_empty());
        match &herd {
            Some(herd) => self.0.require(&caller, Permission::ReadAudit, herd).await?,
            None if caller.is_admin => {}
            None => {
                let reason = "only administrators can export the evidence of the whole cluster; `--herd` names your herd".to_owned();
                return Err(self.0.refuse(&caller.name, "export evidence", reason).await);
            }
        }
        Ok(Response::new(
            self.0
                .evidence(
                    Question {
                        period,
                        herd,
                        personal_data,
                    },
                    &caller.name,
                )
                .await?,
        ))
    }
}
