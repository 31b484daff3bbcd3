//! Listing, pausing and resuming schedules and streams.

use super::deployments::{is_allowed, or_default};
use super::{RpcResult, caller};
use crate::auth::audit::record_for;
use crate::auth::caller::Caller;
use crate::deploy::deployment::{DEPLOYMENTS, DeployedScenario, Deployment, deployment_key};
use crate::deploy::drift::paused_key;
use crate::scheduling::schedules::{ScheduleState, describe, schedule_table};
use crate::scheduling::streams;
use crate::server::cluster::Cluster;
use crate::store::Transaction;
use crate::store::keys::HerdId;
use crate::util::seconds_now;
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use runi_model::diagnostics::nearest;
use std::collections::BTreeMap;
use tonic::{Request, Response, Status};

pub(super) async fn list_schedules(
    cluster: &Cluster,
    request: Request<api::ListSchedulesRequest>,
) -> RpcResult<api::ListSchedulesResponse> {
    let caller = caller(&request)?;
    let workspace = request.into_inner().workspace;
    let barn = &cluster.barn;
    barn.catch_up().await?;

    let mut schedules = Vec::new();
    for deployment in DEPLOYMENTS.values(barn)? {
        if workspace.is_empty() || deployment.workspace == workspace {
            schedules.extend(describe(barn, &deployment, seconds_now())?);
            schedules.extend(streams::describe(barn, &deployment)?);
        }
    }

    let access = cluster.auth.access(&caller)?;
    schedules.retain(|schedule| {
        let herd = HerdId::new(&schedule.herd, &schedule.environment);
        access.allows(Permission::ReadRuns, &herd)
    });
    Ok(Response::new(api::ListSchedulesResponse { schedules }))
}

pub(super) async fn pause_schedules(
    cluster: &Cluster,
    request: Request<api::PauseSchedulesRequest>,
) -> RpcResult<api::PauseSchedulesResponse> {
    let caller = caller(&request)?;
    let api::PauseSchedulesRequest {
        workspace,
        environment,
        scenarios,
        resume,
    } = request.into_inner();
    let environment = or_default(environment);
    let barn = &cluster.barn;
    let key = deployment_key(&workspace, &environment);

    // Retry on conflicts with the scheduler.
    loop {
        barn.catch_up().await?;
        let missing = || {
            Status::not_found(format!(
                "`{workspace}` has no schedule or stream in `{environment}` that you can access"
            ))
        };
        let (deployment, revision) = key.get(barn)?.ok_or_else(missing)?;

        let mut chosen = pausable(cluster, &caller, &deployment, &scenarios)?;
        if chosen.is_empty() {
            return Err(missing());
        }
        let named = deployment.with_parts(scenarios.iter().cloned().collect());
        chosen.retain(|name, _| named.is_empty() || named.contains(*name));

        let mut transaction = Transaction::default().require(&key, revision);
        let mut changed: BTreeMap<&String, Vec<&str>> = BTreeMap::new();
        for (name, deployed) in &chosen {
            cluster
                .auth
                .require(
                    &caller,
                    Permission::PauseSchedules,
                    &deployment.herd(&deployed.herd),
                )
                .await?;
            let Some(schedule) = &deployed.schedule else {
                let key = paused_key(&workspace, &environment, name);
                if key.row(barn)?.is_some() == resume {
                    transaction = if resume {
                        transaction.remove(key)
                    } else {
                        transaction.put(&key, &caller.name)
                    };
                    changed.entry(&deployed.herd).or_default().push(name);
                }
                continue;
            };

            let key = schedule_table(&workspace, &environment).key(name);
            let known = key.get(barn)?;
            let (mut state, revision) = known.unwrap_or_else(|| {
                (
                    ScheduleState::new(schedule, deployed.interval, seconds_now()),
                    0,
                )
            });
            if state.paused_by.is_some() == resume {
                state.paused_by = (!resume).then(|| caller.name.clone());
                transaction = transaction.require(&key, revision).try_put(&key, &state)?;
                changed.entry(&deployed.herd).or_default().push(name);
            }
        }

        let verb = if resume { "resumed" } else { "paused" };
        let action = |names: &[&str]| {
            format!(
                "{verb} {} of `{workspace}` in `{environment}`",
                names.join(", ")
            )
        };
        // A herd must not learn which scenarios the others have.
        let readers = changed
            .iter()
            .map(|(herd, names)| (deployment.herd(herd), Some(action(names))))
            .collect();
        let all: Vec<&str> = changed.into_values().flatten().collect();
        let transaction = record_for(readers, transaction, &caller.name, action(&all))?;

        if all.is_empty() || barn.commit(transaction).await?.committed {
            let mut schedules = describe(barn, &deployment, seconds_now())?;
            schedules.extend(streams::describe(barn, &deployment)?);
            schedules.retain(|schedule| chosen.contains_key(&schedule.scenario));
            return Ok(Response::new(api::PauseSchedulesResponse { schedules }));
        }
    }
}

/// The schedules and streams that the caller may see. Fails if `scenarios` names anything else.
fn pausable<'d>(
    cluster: &Cluster,
    caller: &Caller,
    deployment: &'d Deployment,
    scenarios: &[String],
) -> Result<BTreeMap<&'d String, &'d DeployedScenario>, Status> {
    let workspace = &deployment.workspace;
    let mut chosen = BTreeMap::new();
    for (name, deployed) in &deployment.scenarios {
        if (deployed.schedule.is_some() || deployed.is_service())
            && is_allowed(
                cluster,
                caller,
                Permission::ReadRuns,
                &deployment.herd(&deployed.herd),
            )?
        {
            chosen.insert(name, deployed);
        }
    }

    if let Some(unknown) = scenarios.iter().find(|name| !chosen.contains_key(name)) {
        let near = nearest(unknown, chosen.keys().copied());
        let next = near.map_or_else(
            || "`runi runs ps --schedules` lists them".to_owned(),
            |near| format!("did you mean `{near}`?"),
        );
        return Err(Status::not_found(format!(
            "`{workspace}` has no scenario `{unknown}` with a schedule; {next}"
        )));
    }
    Ok(chosen)
}
