//! Which waiting runs another machine would help.

use crate::barn::BarnError;
use crate::cluster::Cluster;
use crate::scheduler::{Amount, Load, Node, Request};
use runi_api::v1::Run;
use runi_api::v1::run::State;
use runi_lang::workspace::herd::Herd;
use std::collections::{BTreeMap, BTreeSet};

/// A run that lacks nothing but a machine.
#[derive(Debug, Clone)]
pub(super) struct Need {
    pub request: Request,
    pub herd: Option<Herd>,
}

impl Need {
    /// What a machine needs to take any one part of the run: the run itself, or one of its executors.
    pub(super) fn largest(&self) -> Amount {
        self.request
            .executors
            .iter()
            .fold(self.request.needs, |most, part| {
                Amount(most.0.max(part.0), most.1.max(part.1))
            })
    }

    /// Why machines like this one could not take the run, even if they had no others. At most `max` of them would join the `own` ones.
    pub(super) fn obstacle(&self, node: &Node, own: &[Node], max: usize) -> Option<String> {
        let load = |nodes: &[Node]| Load::new(nodes, self.herd.iter(), [].iter());
        let part = Request {
            needs: self.largest(),
            executors: Vec::new(),
            ..self.request.clone()
        };
        let node = Node {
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
        let fits = |nodes: &[Node]| load(nodes).place(&self.request, nodes).is_ok();
        if fits(alone) {
            return None;
        }
        if !node.is_reachable {
            return Some(
                "has no room for all executors, and is not reachable from other agents".to_owned(),
            );
        }
        let all = [own, &vec![node; max.min(self.request.executors.len() + 1)]].concat();
        (!fits(&all))
            .then(|| format!("has too little room for all executors with `--autoscale-max {max}`"))
    }

    /// Whether a machine that cannot take the other run cannot take this one either.
    pub(super) fn includes(&self, other: &Self) -> bool {
        self.request.herd == other.request.herd
            && self.herd == other.herd
            && other.largest().fits_in(self.largest())
            && other.request.executors.len() <= self.request.executors.len()
    }
}

/// What the command that adds a machine is told. Without a need, the cluster only lacks its minimum.
pub(super) fn variables(need: Option<&Need>) -> Vec<(&'static str, String)> {
    let Amount(cpu_milli, memory) = need.map(Need::largest).unwrap_or_default();
    let labels = need
        .and_then(|need| need.herd.as_ref())
        .into_iter()
        .flat_map(|herd| &herd.isolation.nodes);
    // Whoever can change a herd chooses these texts, and a script may pass them on without quotes.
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

/// What the runs come to that could start.
pub(super) struct Demand {
    pub needs: Vec<Need>,
    /// The machines that are about to get one.
    pub chosen: BTreeSet<String>,
}

/// The controller knows which runs wait for nothing else. But a machine may have joined since its last round, so they are placed again.
pub(super) fn demand(
    cluster: &Cluster,
    nodes: &[Node],
    queue: &[Run],
) -> Result<Demand, BarnError> {
    let waiting: BTreeSet<&String> = queue
        .iter()
        .filter(|run| run.state() == State::Waiting)
        .map(|run| &run.id)
        .collect();
    let mut requests = cluster.agents.ready();
    requests.retain(|request| waiting.contains(&request.run));
    let mut herds: BTreeMap<String, Herd> = BTreeMap::new();
    for name in requests
        .iter()
        .map(|request| &request.herd)
        .collect::<BTreeSet<_>>()
    {
        herds.extend(
            cluster
                .herd(name)?
                .map(|stored| (name.clone(), stored.herd)),
        );
    }
    let mut load = Load::new(
        nodes,
        herds.values(),
        queue.iter().filter(|run| run.state() == State::Running),
    );
    let mut demand = Demand {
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
            Err(_) if load.is_within_quotas(&request) => demand.needs.push(Need {
                herd: herds.get(&request.herd).cloned(),
                request,
            }),
            Err(_) => {}
        }
    }
    Ok(demand)
}
