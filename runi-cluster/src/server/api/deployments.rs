//! Artifact uploads, releases and deployed scenarios.

use super::{RpcResult, caller};
use crate::auth::caller::Caller;
use crate::catalog::inspections::inspected_intervals;
use crate::deploy::artifacts::Upload;
use crate::deploy::deployment::{
    DEPLOYMENTS, DeployedScenario, Deployment, ReleaseRecord, deployment_key, release_table,
};
use crate::scheduling::streams::StreamService;
use crate::server::cluster::Cluster;
use crate::store::keys::{HerdId, ScenarioPath};
use crate::store::runs::latest_run;
use crate::store::{Barn, BarnError};
use runi_api::v1 as api;
use runi_catalog::IntervalRange;
use runi_lang::workspace::Permission;
use runi_lang::workspace::manifest::DEFAULT_ENVIRONMENT;
use tonic::{Request, Response, Status};

/// The maximum number of releases to list.
const MAX_RELEASES: usize = 100;

/// Substitutes the default environment for an empty name.
pub(super) fn or_default(environment: String) -> String {
    if environment.is_empty() {
        DEFAULT_ENVIRONMENT.to_owned()
    } else {
        environment
    }
}

pub(super) fn not_deployed(workspace: &str, environment: &str) -> Status {
    Status::not_found(format!(
        "`{workspace}` is not deployed in the environment `{environment}`; use `--env` to choose \
         another one"
    ))
}

pub(super) async fn upload_artifact(
    cluster: &Cluster,
    request: Request<api::UploadArtifactRequest>,
) -> RpcResult<api::Artifact> {
    let caller = caller(&request)?;
    require_any_role(cluster, &caller, "upload artifacts").await?;
    let request = request.into_inner();

    let upload = Upload {
        archive: request.archive,
        environment: &or_default(request.environment),
        caller: &caller,
        builder: None,
    };
    cluster.artifacts.store(upload).await.map(Response::new)
}

/// Rejects callers without any role.
pub(super) async fn require_any_role(
    cluster: &Cluster,
    caller: &Caller,
    action: &str,
) -> Result<(), Status> {
    if cluster.auth.has_any_role(caller)? {
        return Ok(());
    }
    Err(cluster
        .auth
        .deny(
            &caller.name,
            action,
            format!(
                "`{}` has no role in any herd that can `read:runs`; an administrator makes \
                 the first deployment of a herd",
                caller.name
            ),
        )
        .await)
}

/// Rejects callers that cannot read any scenario of a deployment.
pub(super) async fn require_reader(
    cluster: &Cluster,
    caller: &Caller,
    deployment: &Deployment,
) -> Result<(), Status> {
    let mut denial = None;
    for herd in deployment.herds() {
        match cluster.auth.decide(caller, Permission::ReadRuns, &herd)? {
            Ok(_) => return Ok(()),
            Err(reason) => denial = Some(reason),
        }
    }

    match denial {
        Some(reason) => Err(cluster
            .auth
            .deny(
                &caller.name,
                &format!("read the workspace `{}`", deployment.workspace),
                reason,
            )
            .await),
        None => Ok(()),
    }
}

pub(super) async fn list_releases(
    cluster: &Cluster,
    request: Request<api::ListReleasesRequest>,
) -> RpcResult<api::ListReleasesResponse> {
    let caller = caller(&request)?;
    let api::ListReleasesRequest {
        workspace,
        environment,
    } = request.into_inner();
    let environment = or_default(environment);

    cluster.barn.catch_up().await?;
    let known = deployment_key(&workspace, &environment).get(&cluster.barn)?;
    let Some((deployment, _)) = known else {
        return Ok(Response::new(api::ListReleasesResponse::default()));
    };
    require_reader(cluster, &caller, &deployment).await?;

    let entries =
        release_table(&workspace, &environment).rows_before(&cluster.barn, "", MAX_RELEASES)?;
    let releases = entries.iter().map(|entry| {
        let ReleaseRecord {
            artifact,
            version,
            time,
            by,
            ..
        } = entry.decode()?;
        Ok(api::Release {
            artifact,
            time: Some(time.into()),
            by,
            version,
        })
    });
    Ok(Response::new(api::ListReleasesResponse {
        releases: releases.collect::<Result<_, BarnError>>()?,
    }))
}

/// The intervals that a scenario lacks at the locations that it declares.
fn missing_intervals(
    barn: &Barn,
    deployment: &Deployment,
    name: &str,
    deployed: &DeployedScenario,
) -> Result<Vec<IntervalRange>, BarnError> {
    if deployed.interval.is_none() {
        return Ok(Vec::new());
    }

    let path = ScenarioPath::new(
        &deployment.workspace,
        &deployment.environment,
        &deployed.herd,
        name,
    );
    let mut ledger = inspected_intervals(barn, &path.shared_track())?;
    ledger.retain_unit(deployed.interval);
    Ok(ledger.missing())
}

pub(super) async fn list_scenarios(
    cluster: &Cluster,
    request: Request<api::ListScenariosRequest>,
) -> RpcResult<api::ListScenariosResponse> {
    let caller = caller(&request)?;
    let workspace = request.into_inner().workspace;
    let barn = &cluster.barn;
    barn.catch_up().await?;

    let access = cluster.auth.access(&caller)?;
    let mut scenarios = Vec::new();
    for deployment in DEPLOYMENTS.values(barn)? {
        if !workspace.is_empty() && deployment.workspace != workspace {
            continue;
        }
        for (name, deployed) in &deployment.scenarios {
            if !access.allows(Permission::ReadRuns, &deployment.herd(&deployed.herd)) {
                continue;
            }

            let (last_run, _) =
                latest_run(barn, &deployment.workspace, &deployment.environment, name)?;
            let service = deployed
                .is_service()
                .then(|| StreamService::load(barn, &deployment, name))
                .transpose()?;
            let missing = missing_intervals(barn, &deployment, name, deployed)?;
            scenarios.push(api::Scenario {
                missing_intervals: missing.into_iter().map(IntervalRange::to_api).collect(),
                restart: service.as_ref().and_then(StreamService::restart),
                paused_by: service
                    .and_then(|service| service.paused_by)
                    .unwrap_or_default(),
                workspace: deployment.workspace.clone(),
                environment: deployment.environment.clone(),
                name: name.clone(),
                part_of: deployed.part_of.clone().unwrap_or_default(),
                herd: deployed.herd.clone(),
                artifact: deployment.artifact.clone(),
                last_run,
            });
        }
    }

    Ok(Response::new(api::ListScenariosResponse { scenarios }))
}

pub(super) fn is_allowed(
    cluster: &Cluster,
    caller: &Caller,
    permission: Permission,
    herd: &HerdId,
) -> Result<bool, Status> {
    Ok(cluster.auth.decide(caller, permission, herd)?.is_ok())
}
