//! Starts erasures and replays, and returns their results.

use super::deployments::{not_deployed, or_default, require_reader};
use super::runs::{commit_new_runs, previously_started_runs, visible_herd};
use super::{RpcResult, caller, idempotency_key, traceparent};
use crate::auth::caller::Caller;
use crate::deploy::deployment::{Deployment, deployment_key};
use crate::scheduling::jobs::{ERASURE, needs};
use crate::scheduling::runs::new_run;
use crate::server::cluster::Cluster;
use crate::store::Transaction;
use crate::store::keys::HerdId;
use crate::store::runs::RUNS;
use prost::Message;
use runi_api::MAX_JOB;
use runi_api::v1::{self as api, Job, Run};
use runi_lang::workspace::Permission;
use runi_model::diagnostics::quoted_list;
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};

/// The permission that a job requires. An erasure preview reveals whether a data subject exists, so
/// it requires the same as an erasure.
pub(super) fn permission(job: Job) -> Option<Permission> {
    match job {
        Job::NoJob | Job::Inspection => None,
        Job::Erasure | Job::ErasurePreview => Some(Permission::EraseRows),
        Job::Replay => Some(Permission::ReplayRows),
        Job::ReplayPreview => Some(Permission::ReadRows),
    }
}

pub(super) async fn start_job(
    cluster: &Cluster,
    request: Request<api::StartJobRequest>,
) -> RpcResult<Run> {
    let caller = caller(&request)?;
    let traceparent = traceparent(&request);
    let key = idempotency_key(cluster, &request, &caller)?;
    let job_request = request.into_inner();

    let job = job_request.job();
    let permission = permission(job)
        .ok_or_else(|| Status::invalid_argument("a job needs either `erasure` or `replay`"))?;
    if job_request.encoded_len() > MAX_JOB {
        return Err(Status::invalid_argument(format!(
            "a job must not exceed {} MiB; split the records into several files",
            MAX_JOB >> 20
        )));
    }

    cluster.barn.catch_up().await?;
    let earlier = async || {
        Ok::<_, Status>(
            previously_started_runs(cluster, key.as_ref(), &caller)
                .await?
                .and_then(|mut runs| runs.pop()),
        )
    };
    if let Some(run) = earlier().await? {
        return Ok(Response::new(run));
    }

    let workspace = &job_request.workspace;
    let environment = or_default(job_request.environment.clone());
    let deployed = deployment_key(workspace, &environment);
    let unknown = || not_deployed(workspace, &environment);
    let (deployment, revision) = deployed.get(&cluster.barn)?.ok_or_else(unknown)?;
    let (herd, scenario) = match &job_request.replay {
        Some(api::Replay { scenario, .. }) => {
            let herd = visible_herd(cluster, &caller, &deployment, scenario, permission).await?;
            (herd, scenario.as_str())
        }
        None => (
            herd_to_erase(
                cluster,
                &deployment,
                job_request
                    .erasure
                    .as_ref()
                    .map_or("", |erasure| &erasure.herd),
                &caller,
            )
            .await?,
            ERASURE,
        ),
    };
    cluster
        .auth
        .require(&caller, permission, &deployment.herd(&herd))
        .await?;

    let wanted = Run {
        herd,
        scenario: scenario.to_owned(),
        job: job.into(),
        ..Run::default()
    };
    let needed = needs(&deployment, &wanted).ok_or_else(unknown)?;
    let id = RUNS.new_ids(&cluster.barn)?.next().unwrap_or_default();
    let run = Run {
        job: job.into(),
        traceparent,
        ..new_run(id, &deployment, scenario, &needed, &caller.name, None)
    };

    let transaction = cluster.runs.with_job(
        Transaction::default().require(&deployed, revision),
        &run,
        &job_request,
    )?;
    if commit_new_runs(
        cluster,
        transaction,
        std::slice::from_ref(&run),
        key.as_ref(),
    )
    .await?
    {
        return Ok(Response::new(run));
    }

    // A concurrent retry of the same request may have won.
    earlier()
        .await?
        .map(Response::new)
        .ok_or_else(|| Status::aborted("the deployment was modified concurrently; try again"))
}

/// The herd that an erasure targets. A slice has the secrets and files of only one herd. `named` is
/// empty if the caller gave none.
async fn herd_to_erase(
    cluster: &Cluster,
    deployment: &Deployment,
    named: &str,
    caller: &Caller,
) -> Result<String, Status> {
    let herds: BTreeSet<&String> = deployment
        .scenarios
        .values()
        .map(|deployed| &deployed.herd)
        .collect();
    if let Some(herd) = herds
        .iter()
        .find(|herd| **herd == named || named.is_empty() && herds.len() == 1)
    {
        return Ok((*herd).clone());
    }

    require_reader(cluster, caller, deployment).await?;
    let workspace = &deployment.workspace;
    let names = quoted_list(&herds.into_iter().cloned().collect::<Vec<_>>());
    Err(Status::invalid_argument(match names.is_empty() {
        true => format!("`{workspace}` has no scenarios"),
        false => format!(
            "the scenarios of `{workspace}` are in {names}; erase in each of these herds with \
             `--herd NAME`"
        ),
    }))
}

pub(super) async fn get_job(
    cluster: &Cluster,
    request: Request<api::GetRunRequest>,
) -> RpcResult<api::JobStatus> {
    let caller = caller(&request)?;
    let id = request.into_inner().id;
    cluster.barn.catch_up().await?;
    let run = RUNS
        .get(&cluster.barn, &id)?
        .map(|(run, _)| run)
        .filter(|run| run.started_by == caller.name);
    let found = run.and_then(|run| Some((permission(run.job())?, run)));
    let (permission, run) = found.ok_or_else(|| {
        Status::not_found(format!(
            "the job `{id}` does not exist, or was started by another account"
        ))
    })?;
    cluster
        .auth
        .require(&caller, permission, &HerdId::of(&run))
        .await?;
    Ok(Response::new(api::JobStatus {
        output: cluster.runs.job_output(&run)?,
        run: Some(run),
    }))
}
