//! Compares an artifact with the current deployment.

use super::approvals::required_approvals;
use super::deployments::{or_default, require_any_role, require_reader};
use super::overrides::visible_overrides;
use super::warnings::{blocked_hosts, missing_secrets, withheld_access};
use super::{RpcResult, caller};
use crate::auth::caller::Caller;
use crate::auth::herds::{DeployedHerd, deployed_herd};
use crate::deploy::deployment::{DEPLOYMENTS, DeclaredState, Deployment, deployment_key};
use crate::deploy::drift;
use crate::deploy::herds::{HerdUpdate, herds_of};
use crate::deploy::ownership::DatasetChange;
use crate::deploy::policy::{self, policy_for, policy_key};
use crate::server::cluster::Cluster;
use crate::store::keys::HerdId;
use crate::util::blocking;
use runi_api::v1::action::Kind;
use runi_api::v1::{self as api, Action, MakePlanRequest};
use runi_lang::workspace::Permission;
use std::collections::BTreeSet;
use tonic::{Request, Status};

/// The difference between an artifact and the current deployment.
pub(super) struct PlanComparison {
    pub declared: DeclaredState,
    pub previous: Option<Deployment>,
    pub plan: api::Plan,
    /// The permissions that applying the plan requires.
    pub needs: BTreeSet<(HerdId, Permission)>,
    pub herds: Vec<HerdUpdate>,
    pub datasets: DatasetChange,
    /// The revision of the policy that the artifact satisfies. 0 if there is none.
    pub policy_revision: u64,
}

pub(crate) async fn make_plan(
    cluster: &Cluster,
    request: Request<MakePlanRequest>,
) -> RpcResult<api::Plan> {
    let caller = caller(&request)?;
    require_any_role(cluster, &caller, "create plans").await?;
    let mut request = request.into_inner();
    request.environment = or_default(request.environment);

    cluster.barn.catch_up().await?;
    if let Some((deployment, plan)) = plan_if_unchanged(cluster, &request)? {
        require_reader(cluster, &caller, &deployment).await?;
        let mut herds = Vec::new();
        for id in herds_of(
            &cluster.barn,
            &deployment.workspace,
            &deployment.environment,
        )? {
            herds.extend(deployed_herd(&cluster.barn, &id)?.map(|herd| (id, herd)));
        }
        return respond(cluster, plan, &deployment, &herds, &caller, Vec::new());
    }

    let PlanComparison {
        declared,
        previous,
        mut plan,
        herds,
        datasets,
        ..
    } = compare(cluster, &caller, &request).await?;
    cluster
        .artifacts
        .check_overrides(&declared.deployment, previous.as_ref())
        .await?;

    plan.demands = required_approvals(cluster, &plan, previous.as_ref())?;
    plan.broken_consumers = datasets.broken_consumers(&cluster.artifacts).await?;

    let herds: Vec<_> = herds.into_iter().map(|it| (it.id, it.after)).collect();
    let warnings = [datasets.idle_followers(), datasets.unused_grants()].concat();
    respond(
        cluster,
        plan,
        &declared.deployment,
        &herds,
        &caller,
        warnings,
    )
}

/// Compares an uploaded artifact with the current deployment, and enforces the environment's policy.
/// Plans, applies, rollbacks and GitOps all come through here.
pub(super) async fn compare(
    cluster: &Cluster,
    caller: &Caller,
    request: &MakePlanRequest,
) -> Result<PlanComparison, Status> {
    let declared = read_declared(cluster, &request.artifact, &request.environment).await?;
    let desired = &declared.deployment;
    let key = deployment_key(&desired.workspace, &desired.environment);
    let (previous, revision) = key.get(&cluster.barn)?.unzip();

    // Anyone can reuse another workspace's name, and the plan would reveal that workspace's
    // scenarios.
    for deployment in [desired].into_iter().chain(&previous) {
        require_reader(cluster, caller, deployment).await?;
    }

    let policy_revision =
        enforce_policy(cluster, caller, desired, previous.as_ref(), request).await?;
    let obstacle = desired
        .foreign_secret()
        .or_else(|| declared.obstacle.clone())
        .or_else(|| desired.renamed_stream(previous.as_ref()?));
    if let Some(reason) = obstacle {
        return Err(Status::failed_precondition(reason));
    }

    let revision = revision.unwrap_or(0);
    let mut plan = scenario_plan(cluster, desired, previous.as_ref(), revision, request)?;
    let herds = HerdUpdate::plan(&cluster.barn, &declared)?;
    plan.actions
        .extend(herds.iter().filter_map(HerdUpdate::action));

    let datasets = check_ownership(cluster, caller, desired, &herds).await?;

    // Under a policy, it matters which digest runs, even if it has the same scenarios.
    let is_new_digest = previous.as_ref().map(|it| &it.artifact) != Some(&desired.artifact);
    if policy_revision > 0 && is_new_digest && plan.actions.is_empty() {
        plan.actions
            .extend(desired.herds().iter().map(|herd| Action {
                kind: Kind::Release.into(),
                scenario: String::new(),
                herd: herd.name().to_owned(),
            }));
    }

    Ok(PlanComparison {
        needs: needed_permissions(&plan, desired, previous.as_ref()),
        declared,
        previous,
        plan,
        herds,
        datasets,
        policy_revision,
    })
}

/// Rejects a deployment that would use the datasets of others without permission. Both herds see the
/// attempt in their audit logs.
pub(super) async fn check_ownership(
    cluster: &Cluster,
    caller: &Caller,
    desired: &Deployment,
    herds: &[HerdUpdate],
) -> Result<DatasetChange, Status> {
    let change = DatasetChange::new(cluster.runs.datasets.index()?, desired, herds);
    let Some(conflict) = change.conflict(caller.is_admin) else {
        return Ok(change);
    };

    let action = format!(
        "deploy `{}` in `{}`",
        desired.workspace, desired.environment
    );
    let readers = [(conflict.herd, None), (conflict.other, None)].into();
    let denied = cluster
        .auth
        .deny_for(readers, &caller.name, &action, conflict.reason);
    Err(denied.await)
}

async fn read_declared(
    cluster: &Cluster,
    artifact: &str,
    environment: &str,
) -> Result<DeclaredState, Status> {
    let (opened, _directory) = cluster.artifacts.open(artifact).await?;
    let name = environment.to_owned();

    // This is slow for large workspaces.
    let declared = blocking(move || {
        DeclaredState::from_artifact(&opened, &name)
            .map_err(|error| Status::invalid_argument(error.to_string()))
    });
    declared.await?.ok_or_else(|| {
        Status::not_found(format!("the workspace has no environment `{environment}`"))
    })
}

/// Rejects and audits an artifact that the environment's policy does not accept. Returns the
/// revision of the policy, or 0.
async fn enforce_policy(
    cluster: &Cluster,
    caller: &Caller,
    desired: &Deployment,
    previous: Option<&Deployment>,
    request: &MakePlanRequest,
) -> Result<u64, Status> {
    let policy = policy_for(&cluster.barn, &desired.environment, &desired.workspace)?;
    let Some((policy, revision)) = policy else {
        return Ok(0);
    };

    let mut reason = cluster
        .artifacts
        .violation(&desired.artifact, &policy)
        .await?;
    if let Some(previous) = previous.filter(|_| reason.is_none()) {
        reason = policy::downgrade(&cluster.barn, desired, previous, request.rollback)?;
    }
    let Some(reason) = reason else {
        return Ok(revision);
    };

    let action = format!(
        "deploy {} of `{}` in `{}`",
        desired.artifact, desired.workspace, desired.environment
    );
    let readers = desired.herds().into_iter().map(|id| (id, None)).collect();
    let denied = cluster
        .auth
        .deny_for(readers, &caller.name, &action, reason);
    Err(denied.await)
}

fn needed_permissions(
    plan: &api::Plan,
    desired: &Deployment,
    previous: Option<&Deployment>,
) -> BTreeSet<(HerdId, Permission)> {
    let mut needs = BTreeSet::new();
    for action in &plan.actions {
        let permission = if action.scenario.is_empty() && action.kind() != Kind::Release {
            Permission::ApplyHerd
        } else {
            Permission::ApplyScenarios
        };
        needs.insert((desired.herd(&action.herd), permission));

        // Moving a scenario requires permission in both herds.
        if let Some(before) = previous.and_then(|it| it.scenarios.get(&action.scenario)) {
            needs.insert((desired.herd(&before.herd), permission));
        }
    }
    needs
}

/// The actions for a deployment's scenarios.
fn scenario_plan(
    cluster: &Cluster,
    desired: &Deployment,
    previous: Option<&Deployment>,
    revision: u64,
    request: &MakePlanRequest,
) -> Result<api::Plan, Status> {
    let drifted = if request.keep_drift {
        BTreeSet::new()
    } else {
        drift::drifted(&cluster.barn, desired)?
    };
    Ok(api::Plan {
        keep_drift: request.keep_drift,
        rollback: request.rollback,
        ..desired.plan(previous, revision, &drifted)
    })
}

/// A fast path that plans an already deployed artifact without opening it. `None` if another one is
/// deployed, or if a policy has to be checked.
fn plan_if_unchanged(
    cluster: &Cluster,
    request: &MakePlanRequest,
) -> Result<Option<(Deployment, api::Plan)>, Status> {
    if policy_key(&request.environment)
        .row(&cluster.barn)?
        .is_some()
    {
        return Ok(None);
    }

    for row in DEPLOYMENTS.rows(&cluster.barn)? {
        let current = row.decode()?;
        if current.artifact == request.artifact && current.environment == request.environment {
            let plan = scenario_plan(cluster, &current, Some(&current), row.revision, request)?;
            return Ok(Some((current, plan)));
        }
    }
    Ok(None)
}

/// Adds the working directories and the warnings, and hides the names of scenarios that the caller
/// may not see. It cannot apply such a plan anyway.
fn respond(
    cluster: &Cluster,
    mut plan: api::Plan,
    deployment: &Deployment,
    herds: &[(HerdId, DeployedHerd)],
    caller: &Caller,
    more_warnings: Vec<String>,
) -> RpcResult<api::Plan> {
    let access = cluster.auth.access(caller)?;
    for action in &mut plan.actions {
        let is_visible = access.allows(Permission::ReadRuns, &deployment.herd(&action.herd));
        if !is_visible && !action.scenario.is_empty() {
            "(hidden)".clone_into(&mut action.scenario);
        }
    }

    let herds_in_use = deployment.herds();
    if !herds_in_use
        .iter()
        .all(|herd| access.allows(Permission::ReadRuns, herd))
    {
        for consumer in &mut plan.broken_consumers {
            for text in [
                &mut consumer.scenario,
                &mut consumer.dataset,
                &mut consumer.reason,
            ] {
                "(hidden)".clone_into(text);
            }
        }
    }
    plan.overrides = visible_overrides(cluster, &plan.workspace, &plan.environment, caller)?;

    let datasets = cluster.runs.datasets.index()?;
    let scenarios = deployment.scenarios.values();
    let directories: BTreeSet<String> = scenarios
        .filter(|deployed| deployed.has_relative_paths())
        .map(|deployed| deployment.herd(&deployed.herd))
        .filter(|herd| access.allows(Permission::ReadRuns, herd))
        .filter(|herd| !datasets.sources.offers_only_to_others(herd))
        .filter_map(|herd| datasets.sources.working_directory(&herd))
        .map(|directory| directory.path.display().to_string())
        .collect();
    plan.working_directories = directories.into_iter().collect();

    let mut warnings = missing_secrets(cluster, caller, deployment)?;
    warnings.extend(more_warnings);
    for (id, herd) in herds {
        if access.allows(Permission::ReadRuns, id) {
            warnings.extend(withheld_access(id, herd));
            warnings.extend(blocked_hosts(deployment, id, herd));
        }
    }
    Ok(warnings.attach_to(plan))
}
