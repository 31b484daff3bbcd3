//! Applies a plan: one transaction writes the deployment, its release and its first runs.

use super::approvals::change;
use super::deployments::require_any_role;
use super::plans::{PlanComparison, compare};
use super::runs::{IdempotencyKey, commit_new_runs, earlier_runs};
use super::{RpcResult, caller, traceparent};
use crate::auth::caller::Caller;
use crate::auth::rbac::{HERDS, StoredHerd};
use crate::catalog::{deliveries, metadata};
use crate::deploy::approvals::{ApprovalStatus, record_approved};
use crate::deploy::deployment::{
    DeclaredState, DeployedScenario, Deployment, FetchedCommit, ReleaseRecord, deployment_key,
    release_table,
};
use crate::deploy::drift::{self, paused_key, retired};
use crate::deploy::overrides::overrides_key;
use crate::scheduling::runs::new_runs;
use crate::scheduling::streams::StreamService;
use crate::server::cluster::Cluster;
use crate::store::runs::RUNS;
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::action::Kind;
use runi_api::v1::{self as api, Run};
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;
use tonic::{Request, Response, Status};

/// The error message for a plan that is out of date.
pub(crate) const STALE_PLAN: &str =
    "the cluster has changed since this plan was made; make a new one";

/// Where a plan comes from, if not from the caller alone.
#[derive(Default)]
pub(crate) struct ApplyContext {
    /// What is stored together with the plan.
    pub transaction: Transaction,
    /// Who must not approve it.
    pub authors: Vec<String>,
    /// `None` unless it comes from a branch.
    pub fetched: Option<FetchedCommit>,
    /// The span of whoever has asked for it. Empty if there is none.
    pub traceparent: String,
}

pub(crate) enum ApplyOutcome {
    Started(Vec<Run>),
    /// Says which approvals are missing.
    Waiting(String),
}

pub(super) async fn apply(
    cluster: &Cluster,
    request: Request<api::ApplyRequest>,
) -> RpcResult<api::ApplyResponse> {
    let caller = caller(&request)?;
    let key = IdempotencyKey::of(&request, &caller);
    let origin = ApplyContext {
        traceparent: traceparent(&request),
        ..ApplyContext::default()
    };
    let plan = request
        .into_inner()
        .plan
        .ok_or_else(|| Status::invalid_argument("`plan` is missing"))?;

    cluster.barn.catch_up().await?;
    if let Some(runs) = earlier_runs(cluster, key.as_ref(), &caller).await? {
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
    let PlanComparison {
        declared,
        known,
        plan,
        needs,
        revisions,
    } = revalidate(cluster, caller, plan).await?;
    if plan.actions.is_empty() {
        return Ok(ApplyOutcome::Started(Vec::new()));
    }

    let wanted = &declared.deployment;
    let overrides = cluster
        .artifacts
        .check_overrides(wanted, known.as_ref())
        .await?;
    let transaction = origin.transaction.require(
        overrides_key(&wanted.workspace, &wanted.environment),
        overrides,
    );

    let (uploader, commit) = cluster
        .artifacts
        .find(&plan.artifact)?
        .map(|stored| (stored.by, stored.commit))
        .ok_or_else(stale)?;
    let change = change(&plan, known.as_ref(), &commit, origin.fetched.is_some());
    let authors = origin.authors.into_iter().chain([uploader]);
    let (transaction, demands) = match cluster
        .approvals
        .check(transaction, change, &caller.name, authors)
        .await?
    {
        ApprovalStatus::Given(transaction, demands) => (transaction, demands),
        ApprovalStatus::Missing(reason) => return Ok(ApplyOutcome::Waiting(reason)),
    };

    let (transaction, affected) =
        scenarios_to_run(&cluster.barn, transaction, &plan, known.as_ref(), wanted)?;
    let ids = RUNS.new_ids(&cluster.barn)?;
    let mut runs = new_runs(ids, wanted, &affected, &caller.name, &|herd| {
        declared.herds.get(herd)
    });
    runs.iter_mut()
        .for_each(|run| run.traceparent.clone_from(&origin.traceparent));

    let mut transaction = write_deployment(transaction, &plan, &declared, &revisions)?;
    if let Some(known) = &known {
        transaction = deliveries::forget(&cluster.barn, transaction, known, wanted)?;
    }
    transaction = metadata::record_contracts(&cluster.barn, transaction, &declared, &caller.name)?;
    transaction = runs.iter().fold(transaction, drift::expect);

    let approved_by = demands
        .iter()
        .map(|demand| (demand.herd.clone(), demand.approved_by.clone()))
        .collect();
    let release = ReleaseRecord {
        artifact: wanted.artifact.clone(),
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

    // So the first page after the change need not read the artifact again.
    cluster.catalogs.offer(&plan.artifact, declared.catalog);
    if commit_new_runs(cluster, transaction, &runs, key.as_ref()).await? {
        return Ok(ApplyOutcome::Started(runs));
    }

    // A concurrent retry of the same request may have won.
    earlier_runs(cluster, key.as_ref(), caller)
        .await?
        .map(ApplyOutcome::Started)
        .ok_or_else(stale)
}

/// Recomputes a plan, and checks that it is unchanged and that the caller may apply it.
async fn revalidate(
    cluster: &Cluster,
    caller: &Caller,
    plan: api::Plan,
) -> Result<PlanComparison, Status> {
    require_any_role(cluster, caller, "apply plans").await?;
    let current = compare(cluster, &plan.artifact, &plan.environment, plan.keep_drift).await?;
    for (herd, permission) in &current.needs {
        cluster.auth.require(caller, *permission, herd).await?;
    }

    // These two fields are only informational.
    let plan = api::Plan {
        overrides: Vec::new(),
        demands: Vec::new(),
        ..plan
    };
    if current.plan != plan {
        return Err(stale());
    }
    Ok(current)
}

fn stale() -> Status {
    Status::failed_precondition(STALE_PLAN)
}

/// The scenarios that a plan starts. Paused streams stay paused, and a scenario that is no longer a
/// stream loses its pause.
fn scenarios_to_run(
    barn: &Barn,
    mut transaction: Transaction,
    plan: &api::Plan,
    known: Option<&Deployment>,
    wanted: &Deployment,
) -> Result<(Transaction, BTreeSet<String>), BarnError> {
    let running = plan
        .actions
        .iter()
        .filter(|action| action.kind() != Kind::Reschedule);
    let mut affected: BTreeSet<String> = running
        .map(|action| action.scenario.clone())
        .filter(|name| wanted.scenarios.contains_key(name))
        .collect();

    for (name, _) in known.into_iter().flat_map(Deployment::services) {
        let paused = paused_key(&wanted.workspace, &wanted.environment, name);
        if !wanted
            .scenarios
            .get(name)
            .is_some_and(DeployedScenario::is_service)
        {
            transaction = transaction.remove(paused);
        } else if let Some(pause) = paused.row(barn)?
            && StreamService::of(barn, wanted, name)?.is_stopped()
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
    revisions: &BTreeMap<String, u64>,
) -> Result<Transaction, BarnError> {
    let wanted = &declared.deployment;
    let deployment = deployment_key(&wanted.workspace, &wanted.environment);
    let mut transaction = transaction
        .require(&deployment, plan.revision)
        .try_put(&deployment, wanted)?;

    for (name, revision) in revisions {
        let stored = match declared.herds.get(name) {
            Some(herd) => StoredHerd {
                workspace: wanted.workspace.clone(),
                herd: herd.clone(),
            },
            None => retired(&wanted.workspace, name),
        };
        transaction = transaction
            .require(HERDS.key(name), *revision)
            .try_put(&HERDS.key(name), &stored)?;
    }

    for removed in plan
        .actions
        .iter()
        .filter(|action| action.kind() == Kind::Remove && !action.scenario.is_empty())
    {
        transaction = drift::forget(transaction, wanted, &removed.scenario);
    }
    Ok(transaction)
}

/// Appends to the release history and to the audit log of the `readers` herds.
fn write_release(
    barn: &Barn,
    transaction: Transaction,
    plan: &api::Plan,
    release: &ReleaseRecord,
    readers: impl Iterator<Item = String>,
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
