//! Gang scheduling: a run gets all of its executors or none, so two runs cannot deadlock on partial
//! allocations.

use super::{
    AgentNode, ClusterLoad, HerdShare, Placement, PlacementRequest, ResourceAmount, WaitReason,
    quoted, working_directory_id,
};
use crate::store::keys::HerdId;
use runi_api::v1::Run;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies nodes that can work on the same run.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum NodeGroup {
    /// Reachable nodes, for a run that needs no data directory.
    Reachable,
    /// Reachable nodes that have the data directory with this id.
    SharedDirectory(String),
    /// Only the node with this index.
    Alone(usize),
}

/// A node, and what a run has on it so far.
struct Candidate<'n> {
    index: usize,
    node: &'n AgentNode,
    used: ResourceAmount,
    executors: usize,
    has_driver: bool,
}

impl ClusterLoad {
    pub(super) fn place_with_executors<'n>(
        &mut self,
        share: &HerdShare,
        request: &PlacementRequest,
        nodes: &'n [AgentNode],
    ) -> Result<Placement<'n>, WaitReason> {
        let placed = share
            .arrange(request, nodes, &self.used_for(&request.herd_id(), nodes))
            .and_then(|indexes| {
                let mut chosen = indexes.iter().filter_map(|index| nodes.get(*index));
                let placement = Placement {
                    agent: chosen.next()?,
                    executors: chosen.collect(),
                };
                self.count(request, indexes.into_iter().map(Some));
                Some(placement)
            });
        placed.ok_or_else(|| share.wait_for_executors(request, nodes))
    }

    /// Allocates `needs` for an executor of a running run that has to move, avoiding the nodes that
    /// have given up on one of its executors. The herd's quota already covers it. Returns `None` if
    /// no node can take it now.
    pub(crate) fn replace_executor<'n>(
        &mut self,
        run: &Run,
        needs: ResourceAmount,
        nodes: &'n [AgentNode],
    ) -> Option<&'n AgentNode> {
        let request = PlacementRequest::for_run(run);
        let mut group = groups(&request, nodes, &self.used)
            .into_iter()
            .find(|group| group.iter().any(|it| it.node.name == run.agent))?;
        group.retain(|candidate| {
            let name = &candidate.node.name;
            !run.executors.iter().any(|it| it.failed_on.contains(name))
        });

        for candidate in &mut group {
            let name = &candidate.node.name;
            candidate.executors = run.executors.iter().filter(|it| it.agent == *name).count();
            candidate.has_driver = run.agent == *name;
        }

        let share = self
            .herds
            .get(&HerdId::of(run))
            .cloned()
            .unwrap_or_default();
        let chosen = share.allocate(&request, needs, &mut group)?;
        *self.used.get_mut(chosen.index)? = chosen.used;
        Some(chosen.node)
    }
}

/// Partitions the nodes into groups that can work on the same run.
fn groups<'n>(
    request: &PlacementRequest,
    nodes: &'n [AgentNode],
    used: &[ResourceAmount],
) -> Vec<Vec<Candidate<'n>>> {
    let mut groups: BTreeMap<NodeGroup, Vec<Candidate<'n>>> = BTreeMap::new();
    for (index, (node, used)) in nodes.iter().zip(used).enumerate() {
        let group = match working_directory_id(&request.herd, &node.directories) {
            _ if !node.is_reachable => NodeGroup::Alone(index),
            _ if request.uses_only_object_stores => NodeGroup::Reachable,
            Some(id) => NodeGroup::SharedDirectory(id),
            None => NodeGroup::Alone(index),
        };

        groups.entry(group).or_default().push(Candidate {
            index,
            node,
            used: *used,
            executors: 0,
            has_driver: false,
        });
    }
    groups.into_values().collect()
}

impl HerdShare {
    /// The node index for each part of the request, in the group that spreads it over the most
    /// nodes.
    pub(super) fn arrange(
        &self,
        request: &PlacementRequest,
        nodes: &[AgentNode],
        used: &[ResourceAmount],
    ) -> Option<Vec<usize>> {
        let rank = |indexes: &Vec<usize>| {
            let spread = indexes.iter().collect::<BTreeSet<_>>().len();
            let driver = indexes.first().copied().unwrap_or_default();
            let free = nodes.get(driver).zip(used.get(driver));
            (Reverse(spread), free.map(|(node, used)| node.free(*used)))
        };

        groups(request, nodes, used)
            .into_iter()
            .filter_map(|group| self.distribute(request, group))
            .min_by_key(rank)
    }

    /// Places the driver first, because it is at least as large as an executor.
    fn distribute(
        &self,
        request: &PlacementRequest,
        mut group: Vec<Candidate<'_>>,
    ) -> Option<Vec<usize>> {
        let driver = self.allocate(request, request.needs, &mut group)?;
        driver.has_driver = true;
        let mut indexes = vec![driver.index];

        for needs in &request.executors {
            let chosen = self.allocate(request, *needs, &mut group)?;
            chosen.executors += 1;
            indexes.push(chosen.index);
        }
        Some(indexes)
    }

    /// Allocates `needs` on the node that has the least of the run, which spreads the disk and
    /// network load, and limits what is lost with a node.
    fn allocate<'g, 'n>(
        &self,
        request: &PlacementRequest,
        needs: ResourceAmount,
        group: &'g mut [Candidate<'n>],
    ) -> Option<&'g mut Candidate<'n>> {
        let chosen = group
            .iter_mut()
            .filter(|it| self.obstacle(request, needs, it.node, it.used).is_none())
            .min_by_key(|it| (it.executors, it.has_driver, it.node.free(it.used)))?;

        chosen.used = chosen.used.plus(needs);
        Some(chosen)
    }

    fn fits_when_idle(&self, request: &PlacementRequest, nodes: &[AgentNode]) -> bool {
        let idle = vec![ResourceAmount::default(); nodes.len()];
        self.arrange(request, nodes, &idle).is_some()
    }

    fn wait_for_executors(&self, request: &PlacementRequest, nodes: &[AgentNode]) -> WaitReason {
        if self.fits_when_idle(request, nodes) {
            return WaitReason::ForRuns(
                "waiting for enough capacity for the run and all of its executors".to_owned(),
            );
        }

        let herd = &request.herd;
        let reachable = |node: &AgentNode| AgentNode {
            is_reachable: true,
            ..node.clone()
        };
        let all_reachable: Vec<AgentNode> = nodes.iter().map(reachable).collect();
        let without_directory = PlacementRequest {
            uses_only_object_stores: true,
            ..request.clone()
        };

        WaitReason::ForNodes(if self.fits_when_idle(request, &all_reachable) {
            let nothing = ResourceAmount::default();
            let unreachable = nodes.iter().filter(|node| {
                !node.is_reachable && self.obstacle(request, nothing, node, nothing).is_none()
            });
            format!(
                "waiting for agents that can reach each other: start {} with \
                 `--executor-listen ADDRESS`",
                quoted(unreachable.map(|node| &node.name), ", ")
            )
        } else if self.fits_when_idle(&without_directory, &all_reachable) {
            format!(
                "waiting for agents that share the data directory of the herd `{herd}`: the run \
                 and its executors need {}",
                request.total()
            )
        } else {
            format!(
                "waiting for more or larger agents: the run and its executors need {}",
                request.total()
            )
        })
    }
}

impl AgentNode {
    /// The free memory and CPU, in that order.
    fn free(&self, used: ResourceAmount) -> (u64, u64) {
        let ResourceAmount(cpu_milli, memory) = self.capacity.minus(used);
        (memory, cpu_milli)
    }
}
