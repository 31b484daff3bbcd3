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
    herd: Option<Herd>,
}

impl Need {
    /// Why a machine could not take the run, even if it had no others.
    pub(super) fn obstacle(&self, node: &Node) -> Option<String> {
        let nodes = [Node { is_drained: false, ..node.clone() }];
        let mut load = Load::new(&nodes, self.herd.iter(), [].iter());
        let verdict = load.verdicts(&self.request, &nodes).pop().map(|(_, verdict)| verdict);
        verdict.filter(|_| load.place(&self.request, &nodes).is_err())
    }

    /// Whether a machine that cannot take the other run cannot take this one either.
    pub(super) fn includes(&self, other: &Self) -> bool {
        self.request.herd == other.request.herd && self.herd == other.herd && other.request.needs.fits_in(self.request.needs)
    }
}

/// What the command that adds a machine is told. Without a need, the cluster only lacks its minimum.
pub(super) fn variables(need: Option<&Need>) -> Vec<(&'static str, String)> {
    let Amount(cpu_milli, memory) = need.map(|need| need.request.needs).unwrap_or_default();
    let labels = need.and_then(|need| need.herd.as_ref()).into_iter().flat_map(|herd| &herd.isolation.nodes);
    // Whoever can change a herd chooses these texts, and a script may pass them on without quotes.
    let is_plain = |text: &str| !text.starts_with('-') && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
    let labels = labels.filter(|(name, value)| is_plain(name) && is_plain(value)).map(|(name, value)| format!("{name}={value}"));
    vec![
        ("RUNI_CORES", cpu_milli.div_ceil(1000).to_string()),
        ("RUNI_MEMORY_MB", memory.div_ceil(1 << 20).to_string()),
        ("RUNI_HERD", need.map(|need| need.request.herd.clone()).filter(|herd| is_plain(herd)).unwrap_or_default()),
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
pub(super) fn demand(cluster: &Cluster, nodes: &[Node], queue: &[Run]) -> Result<Demand, BarnError> {
    let waiting: BTreeSet<&String> = queue.iter().filter(|run| run.state() == State::Waiting).map(|run| &run.id).collect();
    let mut requests = cluster.agents.ready();
    requests.retain(|request| waiting.contains(&request.run));
    let mut herds: BTreeMap<String, Herd> = BTreeMap::new();
    for name in requests.iter().map(|request| &request.herd).collect::<BTreeSet<_>>() {
        herds.extend(cluster.herd(name)?.map(|stored| (name.clone(), stored.herd)));
    }
    let mut load = Load::new(nodes, herds.values(), queue.iter().filter(|run| run.state() == State::Running));
    let mut demand = Demand { needs: Vec::new(), chosen: BTreeSet::new() };
    for request in requests {
        match load.place(&request, nodes) {
            Ok(placed) => demand.chosen.extend(placed.executors.into_iter().chain([placed.agent]).map(|node| node.name.clone())),
            Err(_) if load.is_within_quotas(&request) => demand.needs.push(Need { herd: herds.get(&request.herd).cloned(), request }),
            Err(_) => {}
        }
    }
    Ok(demand)
}
