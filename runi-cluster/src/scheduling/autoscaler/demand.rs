//! Finds the waiting runs that an additional node would unblock.

use super::Fleet;
use crate::auth::herds::find_herds;
use crate::scheduling::placement::{AgentNode, ClusterLoad, PlacementRequest, ResourceAmount};
use crate::store::BarnError;
use runi_api::v1::Run;
use runi_api::v1::run::State;
use runi_lang::workspace::herd::Herd;
use std::collections::BTreeSet;

/// A run that is blocked only by capacity.
#[derive(Debug, Clone)]
pub(super) struct CapacityNeed {
    pub request: PlacementRequest,
    pub herd: Option<Herd>,
}

impl CapacityNeed {
    /// The capacity needed for the largest part of the run: the run itself, or an executor.
    pub(super) fn largest(&self) -> ResourceAmount {
        self.request
            .executors
            .iter()
            .fold(self.request.needs, |most, part| {
                ResourceAmount(most.0.max(part.0), most.1.max(part.1))
            })
    }

    /// Why idle nodes like `node` could not take the run. At most `max` of them would be added to
    /// the `own` nodes.
    pub(super) fn obstacle(
        &self,
        node: &AgentNode,
        own: &[AgentNode],
        max: usize,
    ) -> Option<String> {
        let id = self.request.herd_id();
        let herd = self.herd.as_ref().map(|herd| (&id, herd));
        let load = |nodes: &[AgentNode]| ClusterLoad::new(nodes, herd, [].iter());
        let part = PlacementRequest {
            needs: self.largest(),
            executors: Vec::new(),
            ..self.request.clone()
        };
        let node = AgentNode {
            is_drained: false,
            ..node.clone()
        };

        let alone = std::slice::from_ref(&node);
        if load(alone).place(&part, alone).is_err() {
            return load(alone)
                .verdicts(&part, alone)
                .pop()
                .map(|(_, verdict)| verdict);
        }

        let fits = |nodes: &[AgentNode]| load(nodes).place(&self.request, nodes).is_ok();
        if fits(alone) {
            return None;
        }
        if !node.is_reachable {
            return Some(
                "cannot fit all executors, and is not reachable from other agents".to_owned(),
            );
        }

        let all = [own, &vec![node; max.min(self.request.executors.len() + 1)]].concat();
        (!fits(&all)).then(|| format!("cannot fit all executors with `--autoscale-max {max}`"))
    }

    /// Whether this need is at least as demanding as `other`.
    pub(super) fn includes(&self, other: &Self) -> bool {
        self.request.herd == other.request.herd
            && self.herd == other.herd
            && other.largest().fits_in(self.largest())
            && other.request.executors.len() <= self.request.executors.len()
    }
}

/// The environment of the scale-up command. `need` is `None` when scaling up to the minimum.
pub(super) fn variables(need: Option<&CapacityNeed>) -> Vec<(&'static str, String)> {
    let ResourceAmount(cpu_milli, memory) = need.map(CapacityNeed::largest).unwrap_or_default();
    let labels = need
        .and_then(|need| need.herd.as_ref())
        .into_iter()
        .flat_map(|herd| &herd.isolation.nodes);

    // Herd authors control these strings, and a script may use them unquoted.
    let is_plain = |text: &str| {
        !text.starts_with('-')
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
    };
    let labels = labels
        .filter(|(name, value)| is_plain(name) && is_plain(value))
        .map(|(name, value)| format!("{name}={value}"));

    vec![
        ("RUNI_CORES", cpu_milli.div_ceil(1000).to_string()),
        ("RUNI_MEMORY_MB", memory.div_ceil(1 << 20).to_string()),
        (
            "RUNI_HERD",
            need.map(|need| need.request.herd.clone())
                .filter(|herd| is_plain(herd))
                .unwrap_or_default(),
        ),
        ("RUNI_LABELS", labels.collect::<Vec<_>>().join(" ")),
    ]
}

/// The result of a trial placement of all admitted runs.
pub(super) struct CapacityDemand {
    pub needs: Vec<CapacityNeed>,
    /// The nodes that are about to receive a run.
    pub chosen: BTreeSet<String>,
}

/// Repeats the placement of the runs that the controller last admitted, because a node may have
/// joined since that round.
pub(super) fn demand(
    fleet: &Fleet,
    nodes: &[AgentNode],
    queue: &[Run],
) -> Result<CapacityDemand, BarnError> {
    let waiting: BTreeSet<&String> = queue
        .iter()
        .filter(|run| run.state() == State::Waiting)
        .map(|run| &run.id)
        .collect();
    let mut requests = fleet.agents.ready();
    requests.retain(|request| waiting.contains(&request.run));

    let herds = find_herds(&fleet.barn, requests.iter().map(PlacementRequest::herd_id))?;

    let mut load = ClusterLoad::new(
        nodes,
        &herds,
        queue.iter().filter(|run| run.state() == State::Running),
    );
    let mut demand = CapacityDemand {
        needs: Vec::new(),
        chosen: BTreeSet::new(),
    };

    for request in requests {
        match load.place(&request, nodes) {
            Ok(placed) => demand.chosen.extend(
                placed
                    .executors
                    .into_iter()
                    .chain([placed.agent])
                    .map(|node| node.name.clone()),
            ),
            Err(_) if load.is_within_quotas(&request) => demand.needs.push(CapacityNeed {
                herd: herds.get(&request.herd_id()).cloned(),
                request,
            }),
            Err(_) => {}
        }
    }
    Ok(demand)
}
