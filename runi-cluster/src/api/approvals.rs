//! Changes that wait for approvals.

use super::people::ClusterService;
use super::{Answer, caller};
use crate::approvals::Change;
use crate::deployment::Deployment;
use runi_api::v1::action::Kind;
use runi_api::v1::{self as api, Plan};
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};

/// What a plan changes in each herd. A scenario that only runs again is no change.
fn effects(plan: &Plan, known: Option<&Deployment>) -> BTreeSet<(String, String)> {
    let mut effects = BTreeSet::new();
    for action in &plan.actions {
        let verb = match action.kind() {
            Kind::Add => "adds",
            Kind::Change => "changes",
            Kind::Reschedule => "changes the schedule of",
            Kind::Remove => "removes",
            Kind::Run | Kind::Heal | Kind::Unspecified => continue,
        };
        let what = if action.scenario.is_empty() {
            "the herd itself".to_owned()
        } else {
            format!("`{}`", action.scenario)
        };
        if let Some(before) = known
            .and_then(|known| known.scenarios.get(&action.scenario))
            .filter(|before| before.herd != action.herd)
        {
            effects.insert((before.herd.clone(), format!("moves {what} to another herd")));
        }
        effects.insert((action.herd.clone(), format!("{verb} {what}")));
    }
    effects
}

/// A plan as something to approve. `commit` is that of its artifact, and may be empty.
pub(super) fn change(
    plan: &Plan,
    known: Option<&Deployment>,
    commit: &str,
    is_branch: bool,
) -> Change {
    let commit = if commit.is_empty() {
        String::new()
    } else {
        format!(" of the commit {commit}")
    };
    Change {
        workspace: plan.workspace.clone(),
        environment: plan.environment.clone(),
        revision: plan.revision,
        // A commit that waits and a rollback of the same account must not replace each other. No override has such a name.
        subject: if is_branch {
            "the branch".to_owned()
        } else {
            String::new()
        },
        title: format!("the artifact {}{commit}", plan.artifact),
        effects: effects(plan, known),
    }
}

impl ClusterService {
    /// How many approvals the herds demand for a plan.
    pub(super) fn demanded(
        &self,
        plan: &Plan,
        known: Option<&Deployment>,
    ) -> Result<Vec<api::Demand>, Status> {
        let mut demands = Vec::new();
        for herd in effects(plan, known)
            .into_iter()
            .map(|(herd, _)| herd)
            .collect::<BTreeSet<_>>()
        {
            let required = self
                .0
                .herd(&herd)?
                .map_or(0, |stored| stored.herd.approvals);
            demands.extend((required > 0).then(|| api::Demand {
                herd,
                required,
                approved_by: Vec::new(),
            }));
        }
        Ok(demands)
    }

    pub(super) async fn proposals(
        &self,
        request: Request<api::ListProposalsRequest>,
    ) -> Answer<api::ListProposalsResponse> {
        let caller = caller(&request)?;
        self.0.barn.catch_up().await?;
        Ok(Response::new(api::ListProposalsResponse {
            proposals: self.0.proposals(&caller)?,
        }))
    }

    pub(super) async fn give_approval(
        &self,
        request: Request<api::ApproveRequest>,
    ) -> Answer<api::Proposal> {
        let caller = caller(&request)?;
        let api::ApproveRequest { id, undo } = request.into_inner();
        self.0.barn.catch_up().await?;
        Ok(Response::new(self.0.approve(&id, undo, &caller).await?))
    }
}
