//! Sizes erasures, and keeps conflicting runs from executing at the same time.

use super::placement::{AgentNode, ClusterLoad, PlacementRequest};
use crate::deploy::deployment::{DeployedScenario, Deployment, deployment_key, set_limits};
use crate::deploy::overrides;
use crate::store::keys::scenario_id;
use crate::store::runs::scenario_id_of;
use crate::store::{Barn, BarnError};
use runi_api::v1::run::State;
use runi_api::v1::{Job, Run};
use runi_lang::workspace::herd::Herd;
use runi_telemetry::EndCause;
use std::collections::{BTreeMap, BTreeSet};

/// Gives an erasure the limits of the largest scenario of its herd that an agent could run. Returns
/// whether there is one.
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
            ..Run::default()
        };
        set_limits(
            &mut like,
            &DeployedScenario::in_one_slice([limited.as_ref().unwrap_or(deployed)].into_iter())?,
            herd,
        );
        let fits = ClusterLoad::new(nodes, herd.into_iter(), std::iter::empty())
            .place(&PlacementRequest::of(&like), nodes)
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
    /// The scenarios that must not run beside it, as [`scenario_id_of`] names them. A run of the
    /// herd could publish rows that it has read before. A reader in another herd could take a
    /// changed file for a new one.
    scenarios: BTreeSet<String>,
    /// Whether their runs wait, so that busy schedules cannot put it off. They do only while
    /// nothing else keeps it from starting.
    is_due: bool,
    /// An older replay, whose records may name the person.
    replay: Option<String>,
    doubts: Vec<String>,
}

/// By the id of the erasure.
pub(crate) struct ErasureHolds(BTreeMap<String, ErasureHold>);

impl ErasureHolds {
    pub(crate) fn of(
        barn: &Barn,
        queue: &[(Run, u64)],
        herds: &BTreeMap<String, Herd>,
        nodes: &[AgentNode],
    ) -> Result<Self, BarnError> {
        let (mut holds, runs) = (BTreeMap::new(), || queue.iter().map(|(run, _)| run));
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
            let scenarios: BTreeSet<String> = held
                .map(|(name, _)| scenario_id(workspace, environment, name))
                .collect();

            let own = || {
                runs().filter(|other| {
                    other.herd == run.herd
                        && !other.job().is_preview()
                        && scenarios.contains(&scenario_id_of(other))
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
                        herds.get(&run.herd),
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

    /// Why a run has to wait.
    pub(crate) fn reason(&self, run: &Run, active: &BTreeSet<String>) -> Option<String> {
        if let Some(hold) = self.0.get(&run.id) {
            if let Some(replay) = &hold.replay {
                return Some(format!(
                    "waits for the replay {replay}, which could add the person; \
                     `runi runs cancel {replay}` stops that one"
                ));
            }
            return (!hold.scenarios.is_disjoint(active)).then(|| {
                "waits until the runs have ended that could bring the person back".to_owned()
            });
        }
        let scenario = scenario_id_of(run);
        let (erasure, _) = self.0.iter().find(|(_, hold)| {
            hold.is_due && !run.job().is_preview() && hold.scenarios.contains(&scenario)
        })?;
        Some(format!("waits for the erasure {erasure}"))
    }

    /// Why the person may come back after an erasure. Empty for other runs.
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
        "the lost agent `{agent}` may still publish rows of `{scenario}`; erase again when that \
         node is off or back"
    ))
}
