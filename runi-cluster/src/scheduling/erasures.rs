//! Sizes erasures, and keeps conflicting runs from executing at the same time.

use super::placement::{AgentNode, ClusterLoad, PlacementRequest};
use crate::deploy::deployment::{DeployedScenario, Deployment, deployment_key, set_limits};
use crate::deploy::overrides;
use crate::store::keys::HerdId;
use crate::store::keys::ScenarioId;
use crate::store::{Barn, BarnError};
use runi_api::v1::run::State;
use runi_api::v1::{Job, Run};
use runi_lang::workspace::herd::Herd;
use runi_telemetry::EndCause;
use std::collections::{BTreeMap, BTreeSet};

/// Sizes an erasure like the largest scenario of its herd that fits an agent. Returns whether any
/// scenario fits.
pub(crate) fn fit(
    barn: &Barn,
    run: &mut Run,
    deployment: &Deployment,
    herd: Option<&Herd>,
    nodes: &[AgentNode],
) -> Result<bool, BarnError> {
    let (mut overrides, _) = overrides::active(barn, &run.workspace, &run.environment)?;
    overrides.retain(|one| one.herds.contains(&run.herd));

    let sized = |(name, deployed): (&String, &DeployedScenario)| {
        let limited = overrides::with_limits(deployed, name, &overrides)
            .ok()
            .flatten();
        let mut like = Run {
            herd: run.herd.clone(),
            environment: run.environment.clone(),
            ..Run::default()
        };
        set_limits(
            &mut like,
            &DeployedScenario::merged_for_job([limited.as_ref().unwrap_or(deployed)].into_iter())?,
            herd,
        );
        let id = HerdId::of(&like);
        let fits = ClusterLoad::new(nodes, herd.map(|herd| (&id, herd)), std::iter::empty())
            .place(&PlacementRequest::for_run(&like), nodes)
            .is_ok();
        Some((fits, like.limits?))
    };

    let own = deployment
        .scenarios
        .iter()
        .filter(|(_, deployed)| deployed.herd == run.herd);
    let Some((fits, limits)) = own
        .filter_map(sized)
        .max_by_key(|(fits, limits)| (*fits, limits.memory))
    else {
        return Ok(false);
    };

    run.limits = Some(limits);
    Ok(fits)
}

/// The runs that conflict with one erasure.
struct ErasureHold {
    /// The conflicting scenarios. A run in the same herd could publish rows that it read before the
    /// erasure. A reader in another herd could mistake a rewritten file for a new one.
    scenarios: BTreeSet<ScenarioId>,
    /// Whether conflicting runs are held back, so that busy schedules cannot starve the erasure.
    /// True only when nothing else blocks it.
    is_due: bool,
    /// An earlier replay, whose records may contain the data subject.
    replay: Option<String>,
    doubts: Vec<String>,
}

/// The holds of all queued erasures, by run id.
pub(crate) struct ErasureHolds(BTreeMap<String, ErasureHold>);

impl ErasureHolds {
    pub(crate) fn load(
        barn: &Barn,
        queue: &[(Run, u64)],
        herds: &BTreeMap<HerdId, Herd>,
        nodes: &[AgentNode],
    ) -> Result<Self, BarnError> {
        let mut holds = BTreeMap::new();
        let runs = || queue.iter().map(|(run, _)| run);
        for run in runs().filter(|run| run.job() == Job::Erasure) {
            let (workspace, environment) = (&run.workspace, &run.environment);
            let Some((deployment, _)) = deployment_key(workspace, environment).get(barn)? else {
                continue;
            };

            let is_own = |name: &String| {
                deployment
                    .scenarios
                    .get(name)
                    .is_some_and(|deployed| deployed.herd == run.herd)
            };
            let held = deployment
                .scenarios
                .iter()
                .filter(|(name, deployed)| is_own(name) || deployed.after.iter().any(is_own));
            let scenarios: BTreeSet<ScenarioId> = held
                .map(|(name, _)| ScenarioId::new(workspace, environment, name))
                .collect();

            let own = || {
                runs().filter(|other| {
                    other.herd == run.herd
                        && !other.job().is_preview()
                        && scenarios.contains(&ScenarioId::of(other))
                })
            };
            let replay = own()
                .find(|other| other.job() == Job::Replay && other.id < run.id)
                .map(|replay| replay.id.clone());
            let doubts = own().filter_map(|other| doubt(other, nodes)).collect();
            let is_due = run.state() == State::Running
                || replay.is_none()
                    && fit(
                        barn,
                        &mut run.clone(),
                        &deployment,
                        herds.get(&HerdId::of(run)),
                        nodes,
                    )?;

            holds.insert(
                run.id.clone(),
                ErasureHold {
                    scenarios,
                    is_due,
                    replay,
                    doubts,
                },
            );
        }
        Ok(Self(holds))
    }

    /// Why a run must wait, if it conflicts with an erasure or is a blocked erasure.
    pub(crate) fn reason(&self, run: &Run, active: &BTreeSet<ScenarioId>) -> Option<String> {
        if let Some(hold) = self.0.get(&run.id) {
            if let Some(replay) = &hold.replay {
                return Some(format!(
                    "waiting for the replay {replay}, which could add the data subject; cancel \
                     it with `runi runs cancel {replay}`"
                ));
            }
            return (!hold.scenarios.is_disjoint(active))
                .then(|| "waiting for runs that could restore the data subject's rows".to_owned());
        }
        let scenario = ScenarioId::of(run);
        let (erasure, _) = self.0.iter().find(|(_, hold)| {
            hold.is_due && !run.job().is_preview() && hold.scenarios.contains(&scenario)
        })?;
        Some(format!("waiting for the erasure {erasure}"))
    }

    /// Warnings about how the data subject's rows could reappear after an erasure. Empty for other
    /// runs.
    pub(crate) fn doubts(&self, run: &Run) -> Vec<String> {
        self.0
            .get(&run.id)
            .map(|hold| hold.doubts.clone())
            .unwrap_or_default()
    }
}

/// A partitioned agent keeps executing its runs until it reconnects.
fn doubt(run: &Run, nodes: &[AgentNode]) -> Option<String> {
    let lost = run.usage.iter().find(|usage| {
        usage.cause == EndCause::Lost.as_str() && nodes.iter().all(|node| node.name != usage.agent)
    })?;
    let (agent, scenario) = (&lost.agent, &run.scenario);
    Some(format!(
        "the lost agent `{agent}` may still publish rows of `{scenario}`; repeat the erasure \
         once that node has shut down or reconnected"
    ))
}
