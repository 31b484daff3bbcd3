//! Applies a plan: one transaction writes the deployment, its release and its first runs.

use super::approvals::change;
use super::deployments::require_any_role;
use super::plans::{PlanComparison, check_ownership, compare};
use super::runs::{commit_new_runs, previously_started_runs};
use super::{RpcResult, caller, idempotency_key, traceparent};
use crate::auth::caller::Caller;
use crate::catalog::{deliveries, metadata};
use crate::deploy::approvals::{ApprovalStatus, record_approved};
use crate::deploy::deployment::{
    DeclaredState, DeployedScenario, Deployment, FetchedCommit, ReleaseRecord, deployment_key,
    release_table,
};
use crate::deploy::drift::{self, paused_key};
use crate::deploy::herds::HerdUpdate;
use crate::deploy::overrides::overrides_key;
use crate::deploy::policy::policy_key;
use crate::scheduling::runs::new_runs;
use crate::scheduling::streams::StreamService;
use crate::server::cluster::Cluster;
use crate::store::idempotency::IdempotencyKey;
use crate::store::keys::HerdId;
use crate::store::runs::RUNS;
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::action::Kind;
use runi_api::v1::{self as api, Run};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;
use tonic::{Request, Response, Status};

/// The origin of a plan, beyond its caller.
#[derive(Default)]
pub(crate) struct ApplyContext {
    /// Changes to commit together with the plan.
    pub transaction: Transaction,
    /// The accounts that may not approve the plan.
    pub authors: Vec<String>,
    /// The source commit, for a GitOps plan.
    pub fetched: Option<FetchedCommit>,
    /// The W3C `traceparent` of the request, or empty.
    pub traceparent: String,
}

pub(crate) enum ApplyOutcome {
    Started(Vec<Run>),
    /// A message that lists the missing approvals.
    Waiting(String),
}

pub(super) async fn apply(
    cluster: &Cluster,
    request: Request<api::ApplyRequest>,
) -> RpcResult<api::ApplyResponse> {
    let caller = caller(&request)?;
    let key = idempotency_key(cluster, &request, &caller)?;
    let origin = ApplyContext {
        traceparent: traceparent(&request),
        ..ApplyContext::default()
    };
    let plan = request
        .into_inner()
        .plan
        .ok_or_else(|| Status::invalid_argument("`plan` is missing"))?;

    cluster.barn.catch_up().await?;
    if let Some(runs) = previously_started_runs(cluster, key.as_ref(), &caller).await? {
        return Ok(Response::new(api::ApplyResponse { runs }));
    }

    match apply_as(cluster, &caller, plan, key, origin).await? {
        ApplyOutcome::Started(runs) => Ok(Response::new(api::ApplyResponse { runs })),
        ApplyOutcome::Waiting(reason) => Err(Status::failed_precondition(format!(
            "{reason}; then repeat this command"
        ))),
    }
}

/// The only write path for deployments, shared by the API and GitOps.
pub(crate) async fn apply_as(
    cluster: &Cluster,
    caller: &Caller,
    plan: api::Plan,
    key: Option<IdempotencyKey>,
    origin: ApplyContext,
) -> Result<ApplyOutcome, Status> {
    let is_gitops = origin.fetched.is_some();
    let PlanComparison {
        declared,
        previous,
        plan,
        needs,
        herds,
        datasets,
        policy_revision,
    } = revalidate(cluster, caller, plan, is_gitops).await?;
    if plan.actions.is_empty() {
        return Ok(ApplyOutcome::Started(Vec::new()));
    }

    let desired = &declared.deployment;
    let overrides = cluster
        .artifacts
        .check_overrides(desired, previous.as_ref())
        .await?;
    let transaction = origin.transaction.require(
        overrides_key(&desired.workspace, &desired.environment),
        overrides,
    );
    let transaction = transaction.require(policy_key(&desired.environment), policy_revision);

    let stored = cluster.artifacts.find(&plan.artifact)?.ok_or_else(stale)?;
    let change = change(&plan, previous.as_ref(), &stored.commit, is_gitops);
    let authors = origin.authors.into_iter().chain([stored.by]);
    let (transaction, demands) = match cluster
        .approvals
        .check(transaction, change, &caller.name, authors)
        .await?
    {
        ApprovalStatus::Granted(transaction, demands) => (transaction, demands),
        ApprovalStatus::Missing(reason) => return Ok(ApplyOutcome::Waiting(reason)),
    };

    let (transaction, affected) = scenarios_to_run(
        &cluster.barn,
        transaction,
        &plan,
        previous.as_ref(),
        desired,
    )?;
    let ids = RUNS.new_ids(&cluster.barn)?;
    let mut runs = new_runs(ids, desired, &affected, &caller.name, &|herd| {
        declared.herds.get(herd)
    });
    runs.iter_mut()
        .for_each(|run| run.traceparent.clone_from(&origin.traceparent));

    let mut transaction = write_deployment(transaction, &plan, &declared, &herds)?;
    if let Some(previous) = &previous {
        transaction = deliveries::forget(&cluster.barn, transaction, previous, desired)?;
    }
    transaction = metadata::record_contracts(&cluster.barn, transaction, &declared, &caller.name)?;
    transaction = runs.iter().fold(transaction, drift::mark_unproven);
    transaction = datasets
        .record_broken_inputs(&cluster.barn, &cluster.artifacts, transaction)
        .await?;

    let approved_by = demands
        .iter()
        .map(|demand| (demand.herd.clone(), demand.approved_by.clone()))
        .collect();
    let release = ReleaseRecord {
        artifact: desired.artifact.clone(),
        version: desired.artifact_version.clone().unwrap_or_default(),
        time: SystemTime::now(),
        by: caller.name.clone(),
        approved_by,
        fetched: origin.fetched,
    };
    let readers = needs.into_iter().map(|(herd, _)| herd);
    let transaction = write_release(
        &cluster.barn,
        transaction,
        &plan,
        &release,
        readers,
        &demands,
    )?;

    let _deploying = cluster.runs.datasets.deploying.lock().await;
    if !Arc::ptr_eq(&datasets.before, &cluster.runs.datasets.index()?) {
        check_ownership(cluster, caller, desired, &herds).await?;
    }

    // Seed the cache, so that the next dashboard request need not reopen the artifact.
    cluster.catalogs.offer(&plan.artifact, declared.catalog);
    if commit_new_runs(cluster, transaction, &runs, key.as_ref()).await? {
        return Ok(ApplyOutcome::Started(runs));
    }

    // A concurrent retry of the same request may have won.
    previously_started_runs(cluster, key.as_ref(), caller)
        .await?
        .map(ApplyOutcome::Started)
        .ok_or_else(stale)
}

/// Recomputes a plan, and checks that it is unchanged and that the caller may apply it.
async fn revalidate(
    cluster: &Cluster,
    caller: &Caller,
    plan: api::Plan,
    is_gitops: bool,
) -> Result<PlanComparison, Status> {
    require_any_role(cluster, caller, "apply plans").await?;
    let request = api::MakePlanRequest {
        artifact: plan.artifact.clone(),
        environment: plan.environment.clone(),
        keep_drift: plan.keep_drift,
        rollback: plan.rollback,
    };
    let current = compare(cluster, caller, &request).await?;
    for (herd, permission) in &current.needs {
        cluster.auth.require(caller, *permission, herd).await?;
    }

    // The caller has agreed to break only the herds that the plan names. They cannot veto it by adding
    // scenarios. For GitOps, the merge was the confirmation.
    if !is_gitops {
        let herds = |consumers: &[api::BrokenConsumer]| -> BTreeSet<HerdId> {
            let herd = |it: &api::BrokenConsumer| HerdId::new(&it.herd, &it.environment);
            consumers.iter().map(herd).collect()
        };
        let broken = current
            .datasets
            .broken_consumers(&cluster.artifacts)
            .await?;
        if !herds(&broken).is_subset(&herds(&plan.broken_consumers)) {
            return Err(stale());
        }
    }

    // These fields are only informational.
    let plan = api::Plan {
        overrides: Vec::new(),
        demands: Vec::new(),
        broken_consumers: Vec::new(),
        working_directories: Vec::new(),
        ..plan
    };
    if current.plan != plan {
        return Err(stale());
    }
    Ok(current)
}

/// The error for a plan that is out of date. `ABORTED` tells callers to start again from a new plan.
fn stale() -> Status {
    Status::aborted("the cluster has changed since this plan was made; create a new plan")
}

/// The scenarios that a plan starts. Paused streams stay paused, and a scenario that is no longer a
/// stream loses its pause.
fn scenarios_to_run(
    barn: &Barn,
    mut transaction: Transaction,
    plan: &api::Plan,
    previous: Option<&Deployment>,
    desired: &Deployment,
) -> Result<(Transaction, BTreeSet<String>), BarnError> {
    let running = plan
        .actions
        .iter()
        .filter(|action| action.kind() != Kind::Reschedule);
    let mut affected: BTreeSet<String> = running
        .map(|action| action.scenario.clone())
        .filter(|name| desired.scenarios.contains_key(name))
        .collect();

    for (name, _) in previous.into_iter().flat_map(Deployment::services) {
        let paused = paused_key(&desired.workspace, &desired.environment, name);
        if !desired
            .scenarios
            .get(name)
            .is_some_and(DeployedScenario::is_service)
        {
            transaction = transaction.remove(paused);
        } else if let Some(pause) = paused.row(barn)?
            && StreamService::load(barn, desired, name)?.is_stopped()
        {
            // The new version starts when the pause ends.
            transaction = transaction.require(paused, pause.revision);
            affected.remove(name);
        }
    }

    Ok((transaction, affected))
}

/// Writes the deployment and its herds, provided that they still have the planned revisions.
fn write_deployment(
    transaction: Transaction,
    plan: &api::Plan,
    declared: &DeclaredState,
    herds: &[HerdUpdate],
) -> Result<Transaction, BarnError> {
    let desired = &declared.deployment;
    let deployment = deployment_key(&desired.workspace, &desired.environment);
    let mut transaction = transaction
        .require(&deployment, plan.revision)
        .try_put(&deployment, desired)?;

    for herd in herds {
        transaction = herd.write(transaction)?;
    }

    for removed in plan
        .actions
        .iter()
        .filter(|action| action.kind() == Kind::Remove && !action.scenario.is_empty())
    {
        transaction = drift::forget(transaction, desired, &removed.scenario);
    }
    Ok(transaction)
}

/// Appends to the release history and to the audit log of the `readers` herds.
fn write_release(
    barn: &Barn,
    transaction: Transaction,
    plan: &api::Plan,
    release: &ReleaseRecord,
    readers: impl Iterator<Item = HerdId>,
    demands: &[api::Demand],
) -> Result<Transaction, BarnError> {
    let releases = release_table(&plan.workspace, &plan.environment);
    let id = releases.new_ids(barn)?.next().unwrap_or_default();
    let transaction = transaction.try_put(&releases.key(&id), release)?;

    let action = format!(
        "applied {} of `{}` in `{}`",
        plan.artifact, plan.workspace, plan.environment
    );
    let detail = match &release.fetched {
        Some(FetchedCommit { url, commit }) => format!(", from the commit {commit} of {url}"),
        None => String::new(),
    };
    record_approved(transaction, readers, demands, &release.by, &action, &detail)
}
