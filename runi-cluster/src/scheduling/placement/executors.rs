//! Gang scheduling: a run gets all of its executors or none, so two runs cannot deadlock on partial
//! allocations.

use super::{
    AgentNode, ClusterLoad, HerdShare, Placement, PlacementRequest, ResourceAmount, WaitReason,
    quoted,
};
use std::cmp::Reverse;

impl ClusterLoad {
    pub(super) fn place_with_executors<'n>(
        &mut self,
        share: &HerdShare,
        request: &PlacementRequest,
        nodes: &'n [AgentNode],
    ) -> Result<Placement<'n>, WaitReason> {
        // An agent may advertise an unreachable address. Avoid agents that lost executors, so that
        // they do not exhaust the attempts.
        let trusted = |node: &AgentNode| AgentNode {
            is_reachable: node.is_reachable && !request.lost_agents.contains(&node.name),
            ..node.clone()
        };
        let without_lost = (!request.lost_agents.is_empty())
            .then(|| nodes.iter().map(trusted).collect::<Vec<_>>());
        let candidates = without_lost
            .as_deref()
            .filter(|nodes| share.fits_when_idle(request, nodes))
            .unwrap_or(nodes);

        let placed = share
            .arrange(request, candidates, &self.used)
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
}

impl HerdShare {
    /// The node index for each part of the request.
    fn arrange(
        &self,
        request: &PlacementRequest,
        nodes: &[AgentNode],
        used: &[ResourceAmount],
    ) -> Option<Vec<usize>> {
        self.distribute(request, nodes, used, None).or_else(|| {
            // The run's own agent can host executors even if it is unreachable from others.
            let free = nodes.iter().zip(used).enumerate();
            let possible = free.filter(|(_, (node, used))| {
                self.obstacle(&request.herd, request.needs, node, **used)
                    .is_none()
            });
            let (emptiest, _) = possible
                .max_by_key(|(_, (node, used))| (node.free(**used), Reverse(&node.name)))?;
            self.distribute(request, nodes, used, Some(emptiest))
        })
    }

    /// Places the largest parts first, each on the agent with the fewest parts of this run, to
    /// spread disk and network load. `own` is the run's agent, if already chosen.
    fn distribute(
        &self,
        request: &PlacementRequest,
        nodes: &[AgentNode],
        used: &[ResourceAmount],
        mut own: Option<usize>,
    ) -> Option<Vec<usize>> {
        let mut parts: Vec<(usize, ResourceAmount)> = request.parts().enumerate().collect();
        parts.sort_by_key(|(part, needs)| {
            (
                own.is_none() || *part > 0,
                Reverse((needs.1, needs.0)),
                *part == 0,
            )
        });

        let mut loads: Vec<(ResourceAmount, usize)> = used.iter().map(|used| (*used, 0)).collect();
        let mut indexes = vec![0; parts.len()];
        for (part, needs) in parts {
            let is_allowed = |index: usize, node: &AgentNode| {
                if part == 0 {
                    own.is_none_or(|own| own == index)
                } else {
                    node.is_reachable || own == Some(index)
                }
            };

            let all = nodes.iter().zip(&mut loads).enumerate();
            let possible = all.filter(|(index, (node, (used, _)))| {
                is_allowed(*index, node)
                    && self.obstacle(&request.herd, needs, node, *used).is_none()
            });
            let (index, (_, load)) = possible
                .min_by_key(|(index, (node, (used, parts)))| (*parts, node.free(*used), *index))?;

            *load = (load.0.plus(needs), load.1 + 1);
            *indexes.get_mut(part)? = index;
            own = own.or((part == 0).then_some(index));
        }

        Some(indexes)
    }

    fn fits_when_idle(&self, request: &PlacementRequest, nodes: &[AgentNode]) -> bool {
        self.arrange(
            request,
            nodes,
            &vec![ResourceAmount::default(); nodes.len()],
        )
        .is_some()
    }

    fn wait_for_executors(&self, request: &PlacementRequest, nodes: &[AgentNode]) -> WaitReason {
        if self.fits_when_idle(request, nodes) {
            return WaitReason::ForRuns(
                "waiting for enough capacity for the run and all of its executors".to_owned(),
            );
        }

        let all_reachable: Vec<AgentNode> = nodes
            .iter()
            .map(|node| AgentNode {
                is_reachable: true,
                ..node.clone()
            })
            .collect();
        WaitReason::ForNodes(if self.fits_when_idle(request, &all_reachable) {
            let is_usable = |node: &&AgentNode| {
                self.obstacle(
                    &request.herd,
                    ResourceAmount::default(),
                    node,
                    ResourceAmount::default(),
                )
                .is_none()
            };
            let names = quoted(
                nodes
                    .iter()
                    .filter(is_usable)
                    .filter(|node| !node.is_reachable)
                    .map(|node| &node.name),
                ", ",
            );
            format!("waiting for agents that accept executors: other agents cannot reach {names}")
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
