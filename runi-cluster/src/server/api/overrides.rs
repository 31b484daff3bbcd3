//! Overrides change what runs, so they need the same permission and approvals as a plan.

use super::deployments::{is_allowed, not_deployed, or_default, require_reader};
use super::{RpcResult, caller};
use crate::auth::caller::Caller;
use crate::auth::herds::find_herd;
use crate::deploy::approvals::{ApprovalStatus, ChangeRequest, record_approved};
use crate::deploy::deployment::{Deployment, deployment_key};
use crate::deploy::overrides::{active, check_limits, overrides_key};
use crate::server::cluster::Cluster;
use crate::store::Transaction;
use crate::store::keys::HerdId;
use crate::util::DAY;
use prost_types::Timestamp;
use runi_api::v1::{self as api, Override, Overrides};
use runi_lang::workspace::Permission;
use std::collections::BTreeSet;
use std::time::SystemTime;
use tonic::{Code, Request, Response, Status};

/// The maximum duration of an override. Permanent changes belong in the workspace.
const MAX_DAYS: u32 = 366;
/// The maximum length of each field in bytes, so that a whole override fits into an audit record.
const MAX_TEXT: usize = 300;

fn concurrent_change() -> Status {
    Status::aborted("the deployment or its overrides were modified concurrently; try again")
}

/// Validates the fields that do not depend on the workspace.
fn validate(requested: Option<Override>, by: &str) -> Result<Override, Status> {
    let requested = requested.ok_or_else(|| Status::invalid_argument("`override` is missing"))?;
    let texts = [
        &requested.name,
        &requested.scenario,
        &requested.value,
        &requested.reason,
    ];
    if texts
        .iter()
        .any(|text| text.len() > MAX_TEXT || text.chars().any(char::is_control))
    {
        return Err(Status::invalid_argument(format!(
            "the name, value and reason must each be a single line of at most {MAX_TEXT} bytes"
        )));
    }

    let now = SystemTime::now();
    let seconds = requested.until.unwrap_or_default().seconds;
    if seconds <= Timestamp::from(now).seconds
        || seconds > Timestamp::from(now + DAY * MAX_DAYS).seconds
    {
        return Err(Status::invalid_argument(format!(
            "an override must expire in the future, and within {MAX_DAYS} days"
        )));
    }

    Ok(Override {
        until: Some(Timestamp { seconds, nanos: 0 }),
        by: by.to_owned(),
        ..requested
    })
}

/// The overrides that a caller may see.
pub(super) fn visible_overrides(
    cluster: &Cluster,
    workspace: &str,
    environment: &str,
    caller: &Caller,
) -> Result<Vec<Override>, Status> {
    let mut visible = Vec::new();
    for mut one in active(&cluster.barn, workspace, environment)?.0 {
        one.herds.retain(|herd| {
            let herd = HerdId::new(herd, environment);
            is_allowed(cluster, caller, Permission::ReadRuns, &herd).unwrap_or(false)
        });
        if !one.herds.is_empty() {
            visible.push(one);
        }
    }
    Ok(visible)
}

/// Rejects callers that can change no scenario of a deployment, before the cluster compiles
/// anything for them.
async fn require_developer(
    cluster: &Cluster,
    caller: &Caller,
    deployment: &Deployment,
) -> Result<(), Status> {
    require_reader(cluster, caller, deployment).await?;
    let herds = deployment.herds();
    let first = |permission| {
        herds
            .iter()
            .find(|herd| is_allowed(cluster, caller, permission, herd).unwrap_or(false))
    };

    match first(Permission::ApplyScenarios).or_else(|| first(Permission::ReadRuns)) {
        Some(herd) => {
            cluster
                .auth
                .require(caller, Permission::ApplyScenarios, herd)
                .await
        }
        None => Err(concurrent_change()),
    }
}

/// Redacts compiler errors, which can mention the files and variables of any herd.
fn redact_error(
    cluster: &Cluster,
    error: Status,
    deployment: &Deployment,
    caller: &Caller,
) -> Status {
    let reads_all = deployment
        .herds()
        .iter()
        .all(|herd| is_allowed(cluster, caller, Permission::ReadRuns, herd).unwrap_or(false));
    if reads_all
        || !matches!(
            error.code(),
            Code::InvalidArgument | Code::FailedPrecondition
        )
    {
        return error;
    }
    let next = "the reason is visible only to accounts with a role in all of its herds, but `runi check \
         --var NAME=VALUE` shows errors";
    Status::new(
        error.code(),
        format!("the overrides would be incompatible with the workspace; {next}"),
    )
}

/// Validates an override together with the others, and returns the herds that it affects.
async fn affected_herds(
    cluster: &Cluster,
    new: &Override,
    others: &[Override],
    deployment: &Deployment,
    caller: &Caller,
) -> Result<BTreeSet<String>, Status> {
    let all = [others, std::slice::from_ref(new)].concat();
    if new.scenario.is_empty() {
        let redact = |error| redact_error(cluster, error, deployment, caller);
        let before = cluster
            .artifacts
            .with_variables(deployment, others)
            .await
            .map_err(redact)?;
        let after = cluster
            .artifacts
            .with_variables(deployment, &all)
            .await
            .map_err(redact)?;
        let changed = before
            .scenarios
            .iter()
            .filter(|(name, deployed)| after.scenarios.get(*name) != Some(*deployed));
        return Ok(changed.map(|(_, deployed)| deployed.herd.clone()).collect());
    }

    let deployed = deployment.scenarios.get(&new.scenario);
    let deployed = deployed.filter(|deployed| {
        is_allowed(
            cluster,
            caller,
            Permission::ReadRuns,
            &deployment.herd(&deployed.herd),
        )
        .unwrap_or(false)
    });
    let deployed = deployed.ok_or_else(|| {
        Status::not_found(format!(
            "there is no scenario `{}`; `runi runs ps` lists them",
            new.scenario
        ))
    })?;

    let herd = find_herd(&cluster.barn, &deployment.herd(&deployed.herd))?;
    check_limits(deployed, &new.scenario, &all, herd.as_ref())?;
    Ok(BTreeSet::from([deployed.herd.clone()]))
}

pub(super) async fn set_override(
    cluster: &Cluster,
    request: Request<api::SetOverrideRequest>,
) -> RpcResult<Override> {
    let caller = caller(&request)?;
    let api::SetOverrideRequest {
        workspace,
        environment,
        r#override,
    } = request.into_inner();
    let environment = or_default(environment);
    let mut new = validate(r#override, &caller.name)?;

    cluster.barn.catch_up().await?;
    let deployed = deployment_key(&workspace, &environment);
    let missing = || not_deployed(&workspace, &environment);
    let found = deployed.get(&cluster.barn)?;
    let (deployment, revision) = found
        .filter(|(deployment, _)| !deployment.scenarios.is_empty())
        .ok_or_else(missing)?;
    require_developer(cluster, &caller, &deployment).await?;

    let (mut overrides, listed) = active(&cluster.barn, &workspace, &environment)?;
    let replaced = overrides
        .iter()
        .position(|other| other.key() == new.key())
        .map(|at| overrides.remove(at));
    let mut herds = affected_herds(cluster, &new, &overrides, &deployment, &caller).await?;
    if herds.is_empty() {
        let next = "`runi cluster config unset` restores the value from `Runi.toml`";
        return Err(Status::failed_precondition(format!(
            "this value of `{}` does not affect any scenario; {next}",
            new.name
        )));
    }

    new.herds = herds.iter().cloned().collect();
    // The herds of the replaced override are affected too.
    herds.extend(replaced.iter().flat_map(|replaced| replaced.herds.clone()));
    let ids: Vec<HerdId> = herds.iter().map(|herd| deployment.herd(herd)).collect();
    for herd in &ids {
        cluster
            .auth
            .require(&caller, Permission::ApplyScenarios, herd)
            .await?;
    }

    // Retries are idempotent: the first request has already consumed the approvals.
    if replaced.as_ref() == Some(&new) {
        return Ok(Response::new(new));
    }

    overrides.push(new.clone());
    if new.scenario.is_empty() {
        cluster
            .artifacts
            .check_combinations(&deployment, &overrides)
            .await
            .map_err(|error| redact_error(cluster, error, &deployment, &caller))?;
    }

    let key = overrides_key(&workspace, &environment);
    let (change, action, detail) = describe_change(deployment, revision, &new, &herds);

    let transaction = Transaction::default()
        .require(deployed, revision)
        .require(&key, listed);
    let transaction = transaction.put(&key, &Overrides { overrides });
    let (transaction, demands) = match cluster
        .approvals
        .check(transaction, change, &caller.name, [])
        .await?
    {
        ApprovalStatus::Granted(transaction, demands) => (transaction, demands),
        ApprovalStatus::Missing(reason) => {
            return Err(Status::failed_precondition(format!(
                "{reason}; then repeat this command"
            )));
        }
    };

    let transaction = record_approved(transaction, ids, &demands, &caller.name, &action, &detail)?;
    if cluster.barn.commit(transaction).await?.committed {
        Ok(Response::new(new))
    } else {
        Err(concurrent_change())
    }
}

/// An override as a change to approve, with the action and the detail of its audit record.
fn describe_change(
    deployment: Deployment,
    revision: u64,
    new: &Override,
    herds: &BTreeSet<String>,
) -> (ChangeRequest, String, String) {
    let Deployment {
        workspace,
        environment,
        ..
    } = deployment;
    let title = new.to_string();
    let reason = if new.reason.is_empty() {
        String::new()
    } else {
        format!(", with the reason {:?}", new.reason)
    };
    let action = format!("set an override for `{workspace}` in `{environment}`");
    let detail = format!(": {title}{reason}");

    let effects = herds
        .iter()
        .map(|herd| (herd.clone(), format!("overrides `{}`", new.key())))
        .collect();
    let change = ChangeRequest {
        workspace,
        environment,
        revision,
        subject: new.key(),
        title,
        artifact: String::new(),
        effects,
    };
    (change, action, detail)
}

pub(super) async fn list_overrides(
    cluster: &Cluster,
    request: Request<api::ListOverridesRequest>,
) -> RpcResult<Overrides> {
    let caller = caller(&request)?;
    let api::ListOverridesRequest {
        workspace,
        environment,
    } = request.into_inner();
    cluster.barn.catch_up().await?;
    Ok(Response::new(Overrides {
        overrides: visible_overrides(cluster, &workspace, &or_default(environment), &caller)?,
    }))
}

/// Needs no approval, because it restores an approved value.
pub(super) async fn remove_override(
    cluster: &Cluster,
    request: Request<api::RemoveOverrideRequest>,
) -> RpcResult<Override> {
    let caller = caller(&request)?;
    let api::RemoveOverrideRequest {
        workspace,
        environment,
        name,
        scenario,
    } = request.into_inner();
    let environment = or_default(environment);
    let name = Override {
        name,
        scenario,
        ..Override::default()
    }
    .key();

    cluster.barn.catch_up().await?;
    let (mut overrides, revision) = active(&cluster.barn, &workspace, &environment)?;
    let is_visible = visible_overrides(cluster, &workspace, &environment, &caller)?
        .iter()
        .any(|one| one.key() == name);
    let at = overrides
        .iter()
        .position(|one| is_visible && one.key() == name);
    let removed = overrides.remove(at.ok_or_else(|| {
        Status::not_found(format!(
            "`{name}` has no override; `runi cluster config list` lists them"
        ))
    })?);

    let herds = removed.herds.iter();
    let herds: Vec<HerdId> = herds.map(|herd| HerdId::new(herd, &environment)).collect();
    for herd in &herds {
        cluster
            .auth
            .require(&caller, Permission::ApplyScenarios, herd)
            .await?;
    }

    let key = overrides_key(&workspace, &environment);
    let deployed = deployment_key(&workspace, &environment);
    let found = deployed.get(&cluster.barn)?;
    if let Some((deployment, _)) = found.as_ref().filter(|_| removed.scenario.is_empty()) {
        cluster
            .artifacts
            .check_combinations(deployment, &overrides)
            .await
            .map_err(|error| {
                let error = redact_error(cluster, error, deployment, &caller);
                Status::new(
                    error.code(),
                    format!(
                        "first remove the overrides that depend on `{name}`: {}",
                        error.message()
                    ),
                )
            })?;
    }

    let transaction =
        Transaction::default().require(deployed, found.map_or(0, |(_, revision)| revision));
    let transaction = transaction
        .require(&key, revision)
        .put(&key, &Overrides { overrides });
    let action = format!("removed the override of `{name}` for `{workspace}` in `{environment}`");
    let transaction = record_approved(transaction, herds, &[], &caller.name, &action, "")?;

    if cluster.barn.commit(transaction).await?.committed {
        Ok(Response::new(removed))
    } else {
        Err(concurrent_change())
    }
}
