//! Chooses an agent for a run. Placement is a pure function of the values here, so
//! [`super::decisions`] can replay it.

mod executors;
#[cfg(test)]
pub(crate) mod tests;

use crate::deploy::storage::PinnedDirectory;
use crate::store::keys::HerdId;
use crate::store::runs::reserved;
use runi_api::v1::{Priority, Resources, Run};
use runi_lang::workspace::herd::{Herd, HerdQuotas};
use runi_model::data_directory::{DataDirectory, working_directory};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// CPU in millicores, and memory in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ResourceAmount(pub u64, pub u64);

impl ResourceAmount {
    pub(crate) fn from_limits(resources: Option<Resources>) -> Self {
        resources
            .map(|resources| Self(resources.cpu_milli, resources.memory))
            .unwrap_or_default()
    }

    pub(crate) fn plus(self, more: Self) -> Self {
        Self(self.0.saturating_add(more.0), self.1.saturating_add(more.1))
    }

    fn minus(self, less: Self) -> Self {
        Self(self.0.saturating_sub(less.0), self.1.saturating_sub(less.1))
    }

    pub(crate) fn fits_in(self, room: Self) -> bool {
        self.0 <= room.0 && self.1 <= room.1
    }
}

impl std::fmt::Display for ResourceAmount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} {} and {} MiB",
            self.0 as f64 / 1000.0,
            if self.0 == 1000 { "core" } else { "cores" },
            self.1 >> 20
        )
    }
}

/// A connected agent, as placement sees it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AgentNode {
    pub name: String,
    pub capacity: ResourceAmount,
    pub labels: BTreeMap<String, String>,
    /// Only herds that tolerate all of these taints are scheduled here.
    pub taints: BTreeSet<String>,
    /// The herds whose data is available on this node. `*` means all.
    pub herds: Vec<String>,
    /// Whether the host enforces all resource limits.
    pub is_strict: bool,
    pub is_drained: bool,
    /// Why it cannot start runs. Empty if it is healthy.
    pub problem: String,
    /// Whether other agents can connect to it, so that it can share a run with them.
    #[serde(default)]
    pub is_reachable: bool,
    pub directories: Vec<DataDirectory>,
}

/// Identifies the directory against which a herd's relative paths resolve.
pub(crate) fn working_directory_id(herd: &str, all: &[DataDirectory]) -> Option<String> {
    working_directory(herd, all)?.ids.pop_first()
}

/// A herd's placement constraints and current usage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct HerdShare {
    quotas: HerdQuotas,
    labels: BTreeMap<String, String>,
    tolerates: BTreeSet<String>,
    is_strict: bool,
    used: ResourceAmount,
    slices: u64,
}

/// A run that is ready for placement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct PlacementRequest {
    pub run: String,
    pub herd: String,
    pub environment: String,
    /// The resources needed on the run's own agent.
    pub needs: ResourceAmount,
    /// The additional resources for each executor.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub executors: Vec<ResourceAmount>,
    /// See [`Run::uses_only_object_stores`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_only_object_stores: bool,
    /// The directories with the datasets that it uses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storage: Vec<PinnedDirectory>,
    /// The agents on which it could not start.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failed_on: BTreeSet<String>,
    /// Whether it reserves nodes for its herd if it has to wait for capacity.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reserves: bool,
}

impl PlacementRequest {
    pub(crate) fn for_run(run: &Run) -> Self {
        let executors = run
            .executors
            .iter()
            .map(|executor| ResourceAmount::from_limits(executor.limits))
            .collect();
        Self {
            run: run.id.clone(),
            herd: run.herd.clone(),
            environment: run.environment.clone(),
            needs: ResourceAmount::from_limits(run.limits),
            executors,
            uses_only_object_stores: run.uses_only_object_stores,
            storage: Vec::new(),
            reserves: false,
            failed_on: run.start_failures.keys().cloned().collect(),
        }
    }

    pub(crate) fn herd_id(&self) -> HerdId {
        HerdId::new(&self.herd, &self.environment)
    }

    fn missing_storage(&self, node: &AgentNode) -> Option<&PinnedDirectory> {
        self.storage
            .iter()
            .find(|it| it.find_among(&node.directories).is_none())
    }

    /// The run itself, and then its executors.
    fn parts(&self) -> impl Iterator<Item = ResourceAmount> {
        std::iter::once(self.needs).chain(self.executors.iter().copied())
    }

    fn total(&self) -> ResourceAmount {
        self.parts()
            .fold(ResourceAmount::default(), ResourceAmount::plus)
    }
}

/// The agents chosen for a run.
pub(crate) struct Placement<'n> {
    pub agent: &'n AgentNode,
    pub executors: Vec<&'n AgentNode>,
}

/// Why a run cannot start.
#[derive(Debug, PartialEq)]
pub(crate) enum WaitReason {
    /// Capacity will be available when other runs finish.
    ForRuns(String),
    /// No connected node is suitable.
    ForNodes(String),
    /// It has failed to start on every suitable node.
    Exhausted,
}

/// Why an agent cannot take a run. Later variants are closer to being eligible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PlacementObstacle {
    Drained,
    Labels,
    Data,
    Taints,
    NotStrict,
    Storage,
    TooSmall,
    FailedToStart,
    Unhealthy,
    NoRoom,
}

/// The current allocations. Every method must receive the same nodes in the same order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClusterLoad {
    /// The allocated resources, by node index.
    used: Vec<ResourceAmount>,
    /// The part of `used` that streams have, which does not become free.
    used_by_streams: Vec<ResourceAmount>,
    /// The nodes that are kept for a waiting run of one herd, by index.
    reserved: BTreeMap<usize, HerdId>,
    herds: BTreeMap<HerdId, HerdShare>,
}

impl ClusterLoad {
    pub(crate) fn new<'a>(
        nodes: &[AgentNode],
        herds: impl IntoIterator<Item = (&'a HerdId, &'a Herd)>,
        running: impl Iterator<Item = &'a Run>,
    ) -> Self {
        let share = |herd: &Herd| HerdShare {
            quotas: herd.quotas.clone(),
            labels: herd.isolation.nodes.clone(),
            tolerates: herd.isolation.tolerates.clone(),
            is_strict: herd.isolation.strict,
            ..HerdShare::default()
        };
        let herds = herds
            .into_iter()
            .map(|(id, herd)| (id.clone(), share(herd)))
            .collect();
        let mut load = Self {
            used: vec![ResourceAmount::default(); nodes.len()],
            used_by_streams: vec![ResourceAmount::default(); nodes.len()],
            reserved: BTreeMap::new(),
            herds,
        };

        let indexes: BTreeMap<&String, usize> = nodes
            .iter()
            .enumerate()
            .map(|(index, node)| (&node.name, index))
            .collect();
        for run in running {
            load.count(
                &PlacementRequest::for_run(run),
                reserved(run).map(|(agent, _)| indexes.get(agent).copied()),
            );

            let index = indexes.get(&run.agent).filter(|_| run.following.is_some());
            if let Some(used) = index.and_then(|index| load.used_by_streams.get_mut(*index)) {
                *used = used.plus(ResourceAmount::from_limits(run.limits));
            }
        }
        load
    }

    /// Records an allocation. `nodes` has a node index for each part, or `None` for a missing
    /// agent, whose runs still count toward the herd's quota.
    fn count(
        &mut self,
        request: &PlacementRequest,
        nodes: impl IntoIterator<Item = Option<usize>>,
    ) {
        for (needs, node) in request.parts().zip(nodes) {
            if let Some(used) = node.and_then(|index| self.used.get_mut(index)) {
                *used = used.plus(needs);
            }
        }
        let share = self.herds.entry(request.herd_id()).or_default();
        share.used = share.used.plus(request.total());
        share.slices += 1;
    }

    /// The allocations as a herd sees them: nodes that are reserved for others are full.
    fn used_for(&self, herd: &HerdId, nodes: &[AgentNode]) -> Vec<ResourceAmount> {
        let seen = |(index, (node, used)): (usize, (&AgentNode, &ResourceAmount))| match self
            .reserved
            .get(&index)
        {
            Some(holder) if holder != herd => node.capacity,
            _ => *used,
        };
        nodes.iter().zip(&self.used).enumerate().map(seen).collect()
    }

    /// Allocates a run to an agent, or explains why it must wait.
    ///
    /// Uses best-fit bin packing, which keeps capacity free for large runs.
    pub(crate) fn place<'n>(
        &mut self,
        request: &PlacementRequest,
        nodes: &'n [AgentNode],
    ) -> Result<Placement<'n>, WaitReason> {
        let share = self
            .herds
            .get(&request.herd_id())
            .cloned()
            .unwrap_or_default();
        share.check_quotas(request)?;

        let placed = self.place_within_quotas(&share, request, nodes);
        // Otherwise, the small runs of other herds would take all capacity as it becomes free.
        if request.reserves && matches!(placed, Err(WaitReason::ForRuns(_))) {
            let chosen = share.arrange(request, nodes, &self.used_by_streams);
            for index in chosen.into_iter().flatten() {
                self.reserved
                    .entry(index)
                    .or_insert_with(|| request.herd_id());
            }
        }
        placed
    }

    fn place_within_quotas<'n>(
        &mut self,
        share: &HerdShare,
        request: &PlacementRequest,
        nodes: &'n [AgentNode],
    ) -> Result<Placement<'n>, WaitReason> {
        let used = self.used_for(&request.herd_id(), nodes);
        let evaluated = || {
            nodes.iter().zip(&used).map(|(node, used)| {
                (
                    node,
                    *used,
                    share.obstacle(request, request.needs, node, *used),
                )
            })
        };
        let possible = evaluated()
            .enumerate()
            .filter(|(_, (_, _, obstacle))| obstacle.is_none());
        let chosen = possible.min_by_key(|(_, (node, used, _))| {
            let ResourceAmount(cpu_milli, memory) = node.capacity.minus(*used);
            (memory, cpu_milli, &node.name)
        });

        let Some((index, (node, ..))) = chosen else {
            let least = evaluated().filter_map(|(_, _, obstacle)| obstacle).max();
            let closest = evaluated()
                .filter(|(_, _, obstacle)| *obstacle == least)
                .map(|(node, ..)| node);
            return Err(share.wait(request, least, closest));
        };

        if !request.executors.is_empty() {
            return self.place_with_executors(share, request, nodes);
        }
        self.count(request, [Some(index)]);
        Ok(Placement {
            agent: node,
            executors: Vec::new(),
        })
    }

    /// A herd's [dominant share]: the largest fraction of a resource that it uses, in millionths.
    ///
    /// [dominant share]: https://www.usenix.org/legacy/event/nsdi11/tech/full_papers/Ghodsi.pdf
    pub(crate) fn dominant_share(&self, herd: &HerdId, total: ResourceAmount) -> u128 {
        let used = self.herds.get(herd).map(|it| it.used).unwrap_or_default();
        let share = |used: u64, total: u64| u128::from(used) * 1_000_000 / u128::from(total.max(1));
        share(used.0, total.0).max(share(used.1, total.1))
    }

    /// Whether the herd's quotas admit the run. If not, adding a node would not help.
    pub(crate) fn is_within_quotas(&self, request: &PlacementRequest) -> bool {
        self.herds
            .get(&request.herd_id())
            .is_none_or(|share| share.check_quotas(request).is_ok())
    }

    /// Explains for each agent whether it could take a run, best candidates first.
    pub(crate) fn verdicts<'n>(
        &self,
        request: &PlacementRequest,
        nodes: &'n [AgentNode],
    ) -> Vec<(&'n AgentNode, String)> {
        let share = self
            .herds
            .get(&request.herd_id())
            .cloned()
            .unwrap_or_default();
        let used = self.used_for(&request.herd_id(), nodes);
        let mut evaluated: Vec<_> = nodes
            .iter()
            .zip(&used)
            .map(|(node, used)| {
                (
                    share.obstacle(request, request.needs, node, *used),
                    node.capacity.minus(*used),
                    node,
                )
            })
            .collect();
        evaluated.sort_by_key(|(obstacle, free, node)| {
            (obstacle.map(Reverse), free.1, free.0, &node.name)
        });

        let verdict = |obstacle, free, node: &AgentNode| match obstacle {
            None => format!("fits, with {free} free"),
            Some(PlacementObstacle::Drained) => "is drained".to_owned(),
            Some(PlacementObstacle::Labels) => {
                format!("lacks the label {}", labels(share.missing_labels(node)))
            }
            Some(PlacementObstacle::Data) => {
                format!("has no data directory for the herd `{}`", request.herd)
            }
            Some(PlacementObstacle::Taints) => format!(
                "has the taint {}",
                quoted(node.taints.difference(&share.tolerates), ", ")
            ),
            Some(PlacementObstacle::NotStrict) => "does not enforce all limits".to_owned(),
            Some(PlacementObstacle::TooSmall) => format!("is too small, with {}", node.capacity),
            Some(PlacementObstacle::Storage) => {
                "lacks a data directory with its datasets".to_owned()
            }
            Some(PlacementObstacle::FailedToStart) => "could not start it".to_owned(),
            Some(PlacementObstacle::Unhealthy) => format!("is unhealthy: {}", node.problem),
            Some(PlacementObstacle::NoRoom) => format!("has only {free} free"),
        };

        evaluated
            .into_iter()
            .map(|(obstacle, free, node)| (node, verdict(obstacle, free, node)))
            .collect()
    }
}

impl HerdShare {
    fn check_quotas(&self, request: &PlacementRequest) -> Result<(), WaitReason> {
        let (herd, slices) = (&request.herd, self.slices);
        if self.quotas.slices.is_some_and(|quota| slices >= quota) {
            return Err(WaitReason::ForRuns(format!(
                "waiting for another run of the herd `{herd}`, which is limited to {slices} at a \
                 time"
            )));
        }
        let quota = ResourceAmount(
            self.quotas.cpu_milli.unwrap_or(u64::MAX),
            self.quotas.memory_bytes.unwrap_or(u64::MAX),
        );
        if !self.used.plus(request.total()).fits_in(quota) {
            return Err(WaitReason::ForRuns(format!(
                "waiting for another run of the herd `{herd}`, because together they would \
                 exceed its quota"
            )));
        }
        Ok(())
    }

    fn missing_labels<'a>(
        &'a self,
        node: &'a AgentNode,
    ) -> impl Iterator<Item = (&'a String, &'a String)> {
        self.labels
            .iter()
            .filter(|(name, value)| node.labels.get(*name) != Some(value))
    }

    fn obstacle(
        &self,
        request: &PlacementRequest,
        needs: ResourceAmount,
        node: &AgentNode,
        used: ResourceAmount,
    ) -> Option<PlacementObstacle> {
        let herd = &request.herd;
        if node.is_drained {
            Some(PlacementObstacle::Drained)
        } else if self.missing_labels(node).next().is_some() {
            Some(PlacementObstacle::Labels)
        } else if !node
            .herds
            .iter()
            .any(|offered| offered == herd || offered == "*")
        {
            Some(PlacementObstacle::Data)
        } else if !node.taints.is_subset(&self.tolerates) {
            Some(PlacementObstacle::Taints)
        } else if self.is_strict && !node.is_strict {
            Some(PlacementObstacle::NotStrict)
        } else if request.missing_storage(node).is_some() {
            Some(PlacementObstacle::Storage)
        } else if !needs.fits_in(node.capacity) {
            Some(PlacementObstacle::TooSmall)
        } else if request.failed_on.contains(&node.name) {
            Some(PlacementObstacle::FailedToStart)
        } else if !node.problem.is_empty() {
            Some(PlacementObstacle::Unhealthy)
        } else if !used.plus(needs).fits_in(node.capacity) {
            Some(PlacementObstacle::NoRoom)
        } else {
            None
        }
    }

    /// Reports the obstacle of the best candidates, because removing it helps most.
    fn wait<'n>(
        &self,
        request: &PlacementRequest,
        obstacle: Option<PlacementObstacle>,
        mut closest: impl Iterator<Item = &'n AgentNode>,
    ) -> WaitReason {
        let herd = &request.herd;
        WaitReason::ForNodes(match obstacle {
            None | Some(PlacementObstacle::Drained) => {
                "waiting for an agent: all are drained or disconnected".to_owned()
            }
            Some(PlacementObstacle::Labels) => {
                format!(
                    "waiting for an agent with the label {}, which the herd `{herd}` requires",
                    labels(self.labels.iter())
                )
            }
            Some(PlacementObstacle::Data) => {
                let names = quoted(closest.map(|node| &node.name), " or ");
                format!(
                    "waiting for a data directory for the herd `{herd}`: start {names} with \
                     `--data {herd}=DIR`"
                )
            }
            Some(PlacementObstacle::Taints) => {
                let taints = quoted(
                    closest
                        .next()
                        .into_iter()
                        .flat_map(|node| node.taints.difference(&self.tolerates)),
                    ", ",
                );
                format!(
                    "waiting for an agent without the taint {taints}; to tolerate it, add it to \
                     `[isolation] tolerates` of the herd `{herd}`"
                )
            }
            Some(PlacementObstacle::NotStrict) => format!(
                "waiting for an agent that enforces all limits, which the herd `{herd}` requires"
            ),
            Some(PlacementObstacle::TooSmall) => {
                format!(
                    "waiting for a larger agent: the run needs {}",
                    request.needs
                )
            }
            Some(PlacementObstacle::Storage) => {
                let missing = closest.find_map(|node| request.missing_storage(node));
                missing.map(wait_for_storage).unwrap_or_default()
            }
            Some(PlacementObstacle::FailedToStart) => return WaitReason::Exhausted,
            Some(PlacementObstacle::Unhealthy) => {
                let problem = |node: &AgentNode| format!("`{}`: {}", node.name, node.problem);
                let problems: Vec<String> = closest.take(3).map(problem).collect();
                format!("waiting for a healthy agent; {}", problems.join("; "))
            }
            Some(PlacementObstacle::NoRoom) => {
                return WaitReason::ForRuns("waiting for an agent with free capacity".to_owned());
            }
        })
    }
}

fn wait_for_storage(pinned: &PinnedDirectory) -> String {
    let PinnedDirectory {
        herd,
        directory,
        agent,
        ..
    } = pinned;
    format!(
        "waiting for an agent with the directory in which the herd `{herd}` has its datasets: `{}` \
         on `{agent}`; share or move it with its `.runi`, or, if it is lost, run `runi cluster \
         storage forget {}`",
        directory.path.display(),
        pinned.id()
    )
}

fn quoted(names: impl Iterator<Item = impl std::fmt::Display>, separator: &str) -> String {
    names
        .map(|name| format!("`{name}`"))
        .collect::<Vec<_>>()
        .join(separator)
}

fn labels<'a>(labels: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    quoted(labels.map(|(name, value)| format!("{name}={value}")), ", ")
}

/// The event message for a placement decision.
pub(crate) fn outcome(placed: Result<Placement<'_>, WaitReason>) -> String {
    match placed {
        Ok(Placement { agent, executors }) => {
            runs_on(&agent.name, executors.iter().map(|node| &node.name))
        }
        Err(WaitReason::ForRuns(reason) | WaitReason::ForNodes(reason)) => reason,
        Err(WaitReason::Exhausted) => "no suitable agent could start it".to_owned(),
    }
}

pub(crate) fn runs_on<'a>(agent: &str, executors: impl Iterator<Item = &'a String>) -> String {
    match quoted(executors.collect::<BTreeSet<_>>().into_iter(), ", ") {
        others if others.is_empty() => format!("running on `{agent}`"),
        others => format!("running on `{agent}`, with executors on {others}"),
    }
}

/// A run's priority within its herd. Higher ranks start first.
pub(crate) fn rank(run: &Run) -> u8 {
    match run.priority() {
        Priority::Low => 0,
        Priority::Normal => 1,
        Priority::High => 2,
    }
}
