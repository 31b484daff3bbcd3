//! Listing and approving proposals.

use super::{RpcResult, caller};
use crate::auth::herds::find_herd;
use crate::deploy::approvals::ChangeRequest;
use crate::deploy::deployment::Deployment;
use crate::server::cluster::Cluster;
use crate::store::keys::HerdId;
use runi_api::v1::action::Kind;
use runi_api::v1::{self as api, Plan};
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};

/// The effects of a plan on each herd. A rerun is not a change.
fn effects(plan: &Plan, previous: Option<&Deployment>) -> BTreeSet<(String, String)> {
    let mut effects = BTreeSet::new();
    for action in &plan.actions {
        let verb = match action.kind() {
            Kind::Add => "adds",
            Kind::Change => "changes",
            Kind::Reschedule => "changes the schedule of",
            Kind::Remove => "removes",
            Kind::Run | Kind::Heal | Kind::Release | Kind::Unspecified => continue,
        };

        let what = if action.scenario.is_empty() {
            "the herd itself".to_owned()
        } else {
            format!("`{}`", action.scenario)
        };
        if let Some(before) = previous
            .and_then(|previous| previous.scenarios.get(&action.scenario))
            .filter(|before| before.herd != action.herd)
        {
            effects.insert((before.herd.clone(), format!("moves {what} to another herd")));
        }
        effects.insert((action.herd.clone(), format!("{verb} {what}")));
    }

    effects
}

/// Describes a plan for approval. `commit` is the artifact's commit, and may be empty.
pub(super) fn change(
    plan: &Plan,
    previous: Option<&Deployment>,
    commit: &str,
    is_branch: bool,
) -> ChangeRequest {
    let commit = if commit.is_empty() {
        String::new()
    } else {
        format!(" of the commit {commit}")
    };

    ChangeRequest {
        workspace: plan.workspace.clone(),
        environment: plan.environment.clone(),
        revision: plan.revision,
        // A pending commit and a rollback from the same account must not replace each other. No
        // override can have this name.
        subject: if is_branch {
            "the branch".to_owned()
        } else {
            String::new()
        },
        title: format!("the artifact {}{commit}", plan.artifact),
        artifact: plan.artifact.clone(),
        effects: effects(plan, previous),
    }
}

/// The approvals that each herd requires for a plan.
pub(super) fn required_approvals(
    cluster: &Cluster,
    plan: &Plan,
    previous: Option<&Deployment>,
) -> Result<Vec<api::Demand>, Status> {
    let mut demands = Vec::new();
    for herd in effects(plan, previous)
        .into_iter()
        .map(|(herd, _)| herd)
        .collect::<BTreeSet<_>>()
    {
        let id = HerdId::new(&herd, &plan.environment);
        let required = find_herd(&cluster.barn, &id)?.map_or(0, |herd| herd.approvals);
        demands.extend((required > 0).then(|| api::Demand {
            herd,
            required,
            approved_by: Vec::new(),
        }));
    }
    Ok(demands)
}

pub(super) async fn list_proposals(
    cluster: &Cluster,
    request: Request<api::ListProposalsRequest>,
) -> RpcResult<api::ListProposalsResponse> {
    let caller = caller(&request)?;
    cluster.barn.catch_up().await?;
    Ok(Response::new(api::ListProposalsResponse {
        proposals: cluster.approvals.proposals(&caller)?,
    }))
}

pub(super) async fn approve(
    cluster: &Cluster,
    request: Request<api::ApproveRequest>,
) -> RpcResult<api::Proposal> {
    let caller = caller(&request)?;
    let api::ApproveRequest { id, undo } = request.into_inner();
    cluster.barn.catch_up().await?;
    Ok(Response::new(
        cluster.approvals.approve(&id, undo, &caller).await?,
    ))
}
