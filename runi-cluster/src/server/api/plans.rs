//! Compares an artifact with the current deployment.

use super::approvals::required_approvals;
use super::deployments::{is_allowed, or_default, require_any_role, require_reader};
use super::overrides::visible_overrides;
use super::warnings::missing_secrets;
use super::{RpcResult, caller};
use crate::auth::caller::Caller;
use crate::auth::rbac::HERDS;
use crate::deploy::deployment::{DEPLOYMENTS, DeclaredState, Deployment, deployment_key};
use crate::deploy::drift::{self, undeclared_herds};
use crate::server::cluster::Cluster;
use crate::store::BarnError;
use crate::store::table::TableRow;
use crate::util::blocking;
use runi_api::v1::action::Kind;
use runi_api::v1::{self as api, Action};
use runi_lang::workspace::Permission;
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Request, Status};

/// The difference between an artifact and the current deployment.
pub(super) struct PlanComparison {
    pub declared: DeclaredState,
    pub previous: Option<Deployment>,
    pub plan: api::Plan,
    /// The permissions that applying the plan requires, by herd.
    pub needs: BTreeSet<(String, Permission)>,
    /// The revisions of the herds that are declared or removed.
    pub revisions: BTreeMap<String, u64>,
}

pub(crate) async fn make_plan(
    cluster: &Cluster,
    request: Request<api::MakePlanRequest>,
) -> RpcResult<api::Plan> {
    let caller = caller(&request)?;
    require_any_role(cluster, &caller, "create plans").await?;
    let api::MakePlanRequest {
        artifact,
        environment,
        keep_drift,
    } = request.into_inner();
    let environment = or_default(environment);

    cluster.barn.catch_up().await?;
    if let Some((deployment, plan)) =
        plan_if_unchanged(cluster, &artifact, &environment, keep_drift)?
    {
        require_reader(cluster, &caller, &deployment).await?;
        return redact_plan(cluster, plan, &deployment, &caller);
    }

    let PlanComparison {
        declared,
        previous,
        mut plan,
        ..
    } = compare(cluster, &artifact, &environment, keep_drift).await?;
    require_reader(cluster, &caller, &declared.deployment).await?;

    // Anyone can reuse another workspace's name, and the plan would reveal that workspace's
    // scenarios.
    let key = deployment_key(&declared.deployment.workspace, &environment);
    if let Some((stored, _)) = key.get(&cluster.barn)? {
        require_reader(cluster, &caller, &stored).await?;
    }

    cluster
        .artifacts
        .check_overrides(&declared.deployment, previous.as_ref())
        .await?;
    plan.demands = required_approvals(cluster, &plan, previous.as_ref())?;
    redact_plan(cluster, plan, &declared.deployment, &caller)
}

/// Compares an uploaded artifact with the current deployment.
pub(super) async fn compare(
    cluster: &Cluster,
    artifact: &str,
    environment: &str,
    keep_drift: bool,
) -> Result<PlanComparison, Status> {
    let (opened, _directory) = cluster.artifacts.open(artifact).await?;
    let name = environment.to_owned();
    // This is slow for large workspaces.
    let read = move || {
        DeclaredState::from_artifact(&opened, &name)
            .map_err(|error| Status::invalid_argument(error.to_string()))
    };
    let declared = blocking(read).await?;
    let declared = declared.ok_or_else(|| {
        Status::not_found(format!("the workspace has no environment `{environment}`"))
    })?;

    let desired = &declared.deployment;
    if let Some(reason) = desired
        .foreign_secret()
        .or_else(|| declared.obstacle.clone())
    {
        return Err(Status::failed_precondition(reason));
    }

    let previous = deployment_key(&desired.workspace, environment).get(&cluster.barn)?;
    let (previous, revision) =
        previous.map_or((None, 0), |(previous, revision)| (Some(previous), revision));
    if let Some(reason) = previous
        .as_ref()
        .and_then(|previous| desired.renamed_stream(previous))
    {
        return Err(Status::failed_precondition(reason));
    }

    let mut plan = scenario_plan(cluster, desired, previous.as_ref(), revision, keep_drift)?;
    let mut revisions = BTreeMap::new();
    plan.actions
        .extend(herd_actions(cluster, &declared, &mut revisions)?);

    // Moving a scenario requires permission in both herds.
    let moved = previous
        .iter()
        .flat_map(|previous| &previous.scenarios)
        .filter(|(name, before)| {
            desired
                .scenarios
                .get(*name)
                .is_some_and(|deployed| deployed.herd != before.herd)
        });
    let moved = moved.map(|(_, before)| (before.herd.clone(), Permission::ApplyScenarios));
    let needed = |action: &Action| {
        if action.scenario.is_empty() {
            Permission::ApplyHerd
        } else {
            Permission::ApplyScenarios
        }
    };
    let needs = plan
        .actions
        .iter()
        .map(|action| (action.herd.clone(), needed(action)))
        .chain(moved)
        .collect();

    Ok(PlanComparison {
        declared,
        previous,
        plan,
        needs,
        revisions,
    })
}

/// The actions for a deployment's scenarios.
fn scenario_plan(
    cluster: &Cluster,
    desired: &Deployment,
    previous: Option<&Deployment>,
    revision: u64,
    keep_drift: bool,
) -> Result<api::Plan, Status> {
    let drifted = if keep_drift {
        BTreeSet::new()
    } else {
        drift::drifted(&cluster.barn, desired)?
    };
    Ok(api::Plan {
        keep_drift,
        ..desired.plan(previous, revision, &drifted)
    })
}

/// A fast path that plans an already deployed artifact without opening it. `None` if anything may
/// have changed.
fn plan_if_unchanged(
    cluster: &Cluster,
    artifact: &str,
    environment: &str,
    keep_drift: bool,
) -> Result<Option<(Deployment, api::Plan)>, Status> {
    let entries = DEPLOYMENTS.rows(&cluster.barn)?;
    let read = |entry: &TableRow<Deployment>| Ok((entry.decode()?, entry.revision));
    let deployments = entries
        .iter()
        .map(read)
        .collect::<Result<Vec<_>, BarnError>>()?;

    let own = deployments
        .iter()
        .find(|(previous, _)| previous.artifact == artifact && previous.environment == environment);
    let Some((previous, revision)) = own else {
        return Ok(None);
    };

    // All environments share the herds, and other artifacts may have changed them.
    if deployments
        .iter()
        .any(|(other, _)| other.workspace == previous.workspace && other.artifact != artifact)
    {
        return Ok(None);
    }

    Ok(Some((
        previous.clone(),
        scenario_plan(cluster, previous, Some(previous), *revision, keep_drift)?,
    )))
}

/// The actions for added, changed and removed herds.
fn herd_actions(
    cluster: &Cluster,
    declared: &DeclaredState,
    revisions: &mut BTreeMap<String, u64>,
) -> Result<Vec<Action>, Status> {
    let mut actions = Vec::new();
    for (name, herd) in &declared.herds {
        let previous = HERDS.get(&cluster.barn, name)?;
        revisions.insert(
            name.clone(),
            previous.as_ref().map_or(0, |(_, revision)| *revision),
        );

        let kind = match previous.map(|(previous, _)| previous) {
            None => Kind::Add,
            Some(previous) if previous.workspace != declared.deployment.workspace => {
                let message = format!(
                    "the herd `{name}` belongs to the workspace `{}`; use another name",
                    previous.workspace
                );
                return Err(Status::failed_precondition(message));
            }
            Some(previous) if previous.herd != *herd => Kind::Change,
            Some(_) => continue,
        };
        actions.push(Action {
            kind: kind.into(),
            scenario: String::new(),
            herd: name.clone(),
        });
    }

    for (herd, revision) in undeclared_herds(&cluster.barn, declared)? {
        revisions.insert(herd.clone(), revision);
        actions.push(Action {
            kind: Kind::Remove.into(),
            scenario: String::new(),
            herd,
        });
    }
    Ok(actions)
}

/// Hides the names of scenarios that the caller may not see. It cannot apply such a plan anyway.
fn redact_plan(
    cluster: &Cluster,
    mut plan: api::Plan,
    deployment: &Deployment,
    caller: &Caller,
) -> RpcResult<api::Plan> {
    let herds: BTreeSet<String> = plan
        .actions
        .iter()
        .map(|action| action.herd.clone())
        .collect();
    for herd in herds {
        if !is_allowed(cluster, caller, Permission::ReadRuns, &herd)? {
            let hidden = plan
                .actions
                .iter_mut()
                .filter(|action| action.herd == herd && !action.scenario.is_empty());
            hidden.for_each(|action| "(hidden)".clone_into(&mut action.scenario));
        }
    }
    plan.overrides = visible_overrides(cluster, &plan.workspace, &plan.environment, caller)?;
    Ok(missing_secrets(cluster, caller, deployment)?.attach_to(plan))
}
