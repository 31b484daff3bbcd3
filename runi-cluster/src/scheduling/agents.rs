//! The agents connected to the leader. This state is in memory only; agents reconnect after an
//! election.

use super::executors::ExecutorLayout;
use super::inspections::ActiveInspections;
use super::placement::{AgentNode, PlacementRequest, ResourceAmount};
use crate::deploy::storage::DirectoryOffer;
use crate::store::runs::agents_of;
use runi_api::v1::{
    self as api, Agent, Attempt, DistributedRuns, Order, RegisterRequest, Resources, Run, Start,
    order,
};
use runi_model::data_directory::{DataDirectory, DirectoryScope};
use runi_model::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::sync::{Notify, mpsc};
use tonic::Status;

/// The capacity of an agent's order queue.
const MAX_PENDING_ORDERS: usize = 1024;

struct AgentConnection {
    offer: RegisterRequest,
    directories: Vec<DataDirectory>,
    orders: mpsc::Sender<Result<Order, Status>>,
    /// The ids and attempt numbers of the runs that the agent is known to have.
    runs: BTreeSet<(String, u32)>,
    /// What was last sent on this connection about runs with executors.
    layout: Option<ExecutorLayout>,
}

fn data_directory(offered: &api::DataDirectory) -> DataDirectory {
    DataDirectory {
        scope: match offered.herd.as_str() {
            "" if offered.is_per_herd => DirectoryScope::PerHerd,
            "" => DirectoryScope::Shared,
            herd => DirectoryScope::Herd(herd.to_owned()),
        },
        path: offered.path.clone().into(),
        ids: offered.ids.iter().cloned().collect(),
    }
}

#[derive(Default)]
pub(crate) struct AgentPool {
    connected: Mutex<BTreeMap<String, AgentConnection>>,
    /// When each disconnected agent with active runs was first seen missing.
    missing: Mutex<BTreeMap<String, Instant>>,
    /// The placement requests of the last round.
    ready: Mutex<Vec<PlacementRequest>>,
    pub inspections: ActiveInspections,
    /// Wakes the controller.
    pub changed: Arc<Notify>,
}

impl AgentPool {
    /// Registers an agent, and returns the receiver for its orders.
    pub(crate) fn connect(&self, offer: RegisterRequest) -> mpsc::Receiver<Result<Order, Status>> {
        let (orders, receiver) = mpsc::channel(MAX_PENDING_ORDERS);
        lock(&self.missing).remove(&offer.name);
        let runs = offer
            .active
            .iter()
            .map(|attempt| (attempt.run.clone(), attempt.number))
            .collect();
        lock(&self.connected).insert(
            offer.name.clone(),
            AgentConnection {
                directories: offer.data.iter().map(data_directory).collect(),
                offer,
                orders,
                runs,
                layout: None,
            },
        );
        self.changed.notify_one();
        receiver
    }

    /// The data directories of an agent. Empty if it is not connected.
    pub(crate) fn directories(&self, name: &str) -> Vec<DataDirectory> {
        let connected = lock(&self.connected);
        let agent = connected.get(name);
        agent.map(|it| it.directories.clone()).unwrap_or_default()
    }

    /// Whether an agent is connected, and its version knows inspections.
    pub(crate) fn can_inspect(&self, name: &str) -> bool {
        let connected = lock(&self.connected);
        connected.get(name).is_some_and(|it| it.offer.can_inspect)
    }

    pub(crate) fn offers_by_agent(&self) -> BTreeMap<String, DirectoryOffer> {
        let offer = |agent: &AgentConnection| {
            let herds = &agent.offer.herds;
            DirectoryOffer {
                herds: (!herds.iter().any(|it| it == "*")).then(|| herds.clone()),
                directories: agent.directories.clone(),
            }
        };

        let connected = lock(&self.connected);
        connected
            .iter()
            .filter(|(_, agent)| !agent.orders.is_closed())
            .map(|(name, agent)| (name.clone(), offer(agent)))
            .collect()
    }

    /// The distinct offers of the connected agents. Those of agents that are trusted with only some
    /// herds come last.
    pub(crate) fn offered_directories(&self) -> Vec<DirectoryOffer> {
        let distinct: BTreeSet<DirectoryOffer> = self.offers_by_agent().into_values().collect();
        distinct.into_iter().collect()
    }

    pub(crate) fn disconnect(&self, name: &str) {
        lock(&self.connected).remove(name);
    }

    /// Closes all connections after a loss of leadership.
    pub(crate) fn disconnect_all(&self) {
        lock(&self.connected).clear();
        lock(&self.missing).clear();
    }

    /// Queues an order. Returns `false` if the agent is disconnected or its queue is full.
    pub(crate) fn send(&self, name: &str, order: Order) -> bool {
        let mut connected = lock(&self.connected);
        let Some(agent) = connected.get_mut(name) else {
            return false;
        };
        if let Some(order::Order::Start(Start { run: Some(run), .. })) = &order.order {
            agent.runs.insert((run.id.clone(), run.attempt));
        }
        agent.orders.try_send(Ok(order)).is_ok()
    }

    /// Tells the agent of a run to stop the current attempt.
    pub(crate) fn cancel(&self, run: &Run) {
        self.cancel_on(&run.agent, run);
    }

    /// Tells all agents of a run to stop its executors, once its driver has exited.
    pub(crate) fn stop_executors(&self, run: &Run) {
        for agent in agents_of(run) {
            self.cancel_on(agent, run);
        }
    }

    fn cancel_on(&self, agent: &str, run: &Run) {
        let attempt = Attempt {
            run: run.id.clone(),
            number: run.attempt,
        };
        self.send(
            agent,
            Order {
                order: Some(order::Order::Cancel(attempt)),
            },
        );
    }

    /// The address at which other agents reach an agent, if it is connected and has one.
    pub(crate) fn address(&self, name: &str) -> Option<String> {
        let connected = lock(&self.connected);
        let address = &connected.get(name)?.offer.address;
        (!address.is_empty()).then(|| address.clone())
    }

    /// The connected agents that have not been sent their entry in `layouts`. An agent without an
    /// entry must have the empty layout.
    pub(crate) fn outdated(&self, layouts: &BTreeMap<&String, ExecutorLayout>) -> Vec<String> {
        let empty = ExecutorLayout::default();
        let mut outdated = Vec::new();
        for (name, agent) in lock(&self.connected).iter() {
            let layout = layouts.get(name).unwrap_or(&empty);
            if !agent.orders.is_closed() && agent.layout.as_ref() != Some(layout) {
                outdated.push(name.clone());
            }
        }
        outdated
    }

    /// Queues the order for a layout. If that fails, the agent stays [`Self::outdated`].
    pub(crate) fn send_layout(&self, name: &str, layout: ExecutorLayout, runs: DistributedRuns) {
        let order = Order {
            order: Some(order::Order::Distributed(runs)),
        };
        if let Some(agent) = lock(&self.connected).get_mut(name)
            && agent.orders.try_send(Ok(order)).is_ok()
        {
            agent.layout = Some(layout);
        }
    }

    /// Whether the assigned agent received the run. Assumed true while the agent is disconnected.
    pub(crate) fn has_received(&self, run: &Run) -> bool {
        lock(&self.connected)
            .get(&run.agent)
            .is_none_or(|agent| agent.runs.contains(&(run.id.clone(), run.attempt)))
    }

    /// Stops tracking a finished attempt.
    pub(crate) fn forget(&self, agent: &str, attempt: &Attempt) {
        if let Some(agent) = lock(&self.connected).get_mut(agent) {
            agent.runs.remove(&(attempt.run.clone(), attempt.number));
        }
    }

    pub(crate) fn send_to_all(&self, order: &Order) {
        for agent in lock(&self.connected).values() {
            let _ = agent.orders.try_send(Ok(order.clone()));
        }
    }

    /// When an agent was first seen missing. `None` if it is connected.
    pub(crate) fn missing_since(&self, name: &str) -> Option<Instant> {
        if lock(&self.connected)
            .get(name)
            .is_some_and(|agent| !agent.orders.is_closed())
        {
            return None;
        }
        Some(
            *lock(&self.missing)
                .entry(name.to_owned())
                .or_insert_with(Instant::now),
        )
    }

    pub(crate) fn ready(&self) -> Vec<PlacementRequest> {
        lock(&self.ready).clone()
    }

    pub(crate) fn set_ready(&self, requests: Vec<PlacementRequest>) {
        *lock(&self.ready) = requests;
    }

    /// The connected agents.
    pub(crate) fn nodes(
        &self,
        drained: &BTreeSet<String>,
        full: &BTreeSet<String>,
    ) -> Vec<AgentNode> {
        let connected = lock(&self.connected);
        let open = connected
            .iter()
            .filter(|(_, agent)| !agent.orders.is_closed());
        let node = |(name, agent): (&String, &AgentConnection)| AgentNode {
            name: name.clone(),
            capacity: ResourceAmount::from_limits(agent.offer.capacity),
            taints: agent.offer.taints.iter().cloned().collect(),
            labels: agent.offer.labels.clone().into_iter().collect(),
            herds: agent.offer.herds.clone(),
            is_strict: agent.offer.unenforced.is_empty(),
            is_drained: drained.contains(name),
            problem: match full.contains(name) {
                true => "its disk is full".to_owned(),
                false => agent.offer.problem.clone(),
            },
            is_reachable: !agent.offer.address.is_empty(),
            directories: agent.directories.clone(),
        };
        open.map(node).collect()
    }

    /// The agents that have connected to this leader, plus any others in `used`.
    pub(crate) fn list(
        &self,
        used: &BTreeMap<String, Resources>,
        drained: &BTreeSet<String>,
    ) -> Vec<Agent> {
        let agent = |(name, agent): (&String, &AgentConnection)| Agent {
            name: name.clone(),
            connected: !agent.orders.is_closed(),
            capacity: agent.offer.capacity,
            used: Some(used.get(name).cloned().unwrap_or_default()),
            unenforced: agent.offer.unenforced.clone(),
            labels: agent.offer.labels.clone(),
            herds: agent.offer.herds.clone(),
            taints: agent.offer.taints.clone(),
            drained: drained.contains(name),
            problem: agent.offer.problem.clone(),
        };

        let connected = lock(&self.connected);
        let missing = used.keys().filter(|name| !connected.contains_key(*name));
        let missing = missing.map(|name| Agent {
            name: name.clone(),
            used: used.get(name).copied(),
            ..Agent::default()
        });
        connected.iter().map(agent).chain(missing).collect()
    }
}
