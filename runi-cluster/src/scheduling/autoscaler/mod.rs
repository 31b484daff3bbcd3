//! The autoscaler: adds nodes when runs wait for capacity, and removes idle ones. It runs on the
//! leader and provisions through commands that the operator supplies.
//!
//! ```text
//! joining → working → (drained, and without runs) → removing
//!    └────── its command fails, or it never joins ─────┘
//! ```
//!
//! A node is recorded before its command starts, so a new leader waits for it instead of adding
//! another. Delays use the leader's monotonic clock and restart after an election.

mod command;
mod demand;
#[cfg(test)]
mod tests;

use super::agents::AgentPool;
use super::controller::RECONNECT_GRACE;
use super::placement::AgentNode;
use crate::auth::audit::record;
use crate::membership::registry::{NODES, NodeRecord, NodeRegistry};
use crate::store::runs::{active_runs, reserved};
use crate::store::table::Key;
use crate::store::{Barn, BarnError, Transaction};
use command::HookError;
use demand::{CapacityDemand, CapacityNeed, demand};
use runi_api::v1::{self as api, Run, autoscaled_node, run};
use runi_http::RetryPolicy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

const AUTOSCALER: Key<AutoscalerRecord> = Key::new("autoscaler");

/// The actor name in the audit log. It is not a valid account name.
const AUDIT_ACTOR: &str = "the cluster";
const TICK: Duration = Duration::from_millis(500);
/// The maximum retry delay.
const MAX_BACKOFF: Duration = Duration::from_secs(15 * 60);

/// The autoscaler settings that a server uses while it is the leader.
#[derive(Debug, Clone)]
pub struct AutoscalerConfig {
    /// The shell command that adds one node. `remove` is its counterpart.
    pub add: String,
    pub remove: String,
    /// The bounds on the number of autoscaled nodes. Other nodes do not count.
    pub min: usize,
    pub max: usize,
    /// How long a run waits before a node is added.
    pub add_after: Duration,
    /// How long a node is idle before it is removed.
    pub remove_after: Duration,
    /// The timeout for a command, and for a new node to connect.
    pub timeout: Duration,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct AutoscalerRecord {
    nodes: BTreeMap<String, ManagedNode>,
    problem: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct ManagedNode {
    phase: NodePhase,
    /// The key of the node's join token, which distinguishes it from an unmanaged node with the
    /// same name.
    join_token: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum NodePhase {
    Joining,
    Working,
    Removing,
}

/// The autoscaler status. `None` if it has never added a node.
pub(crate) fn describe(barn: &Barn) -> Result<Option<api::AutoscalerStatus>, BarnError> {
    let node = |(name, added): (String, ManagedNode)| {
        let phase = match added.phase {
            NodePhase::Joining => autoscaled_node::Phase::Joining,
            NodePhase::Working => autoscaled_node::Phase::Working,
            NodePhase::Removing => autoscaled_node::Phase::Removing,
        };
        api::AutoscaledNode {
            name,
            phase: phase.into(),
        }
    };
    let status = |(stored, _): (AutoscalerRecord, u64)| api::AutoscalerStatus {
        nodes: stored.nodes.into_iter().map(node).collect(),
        problem: stored.problem,
    };
    Ok(AUTOSCALER.get(barn)?.map(status))
}

/// The nodes that the autoscaler observes and changes.
pub(crate) struct Fleet {
    pub barn: Barn,
    pub membership: NodeRegistry,
    pub agents: Arc<AgentPool>,
}

/// Runs the autoscaler while this server is the leader. Never returns.
pub(crate) async fn run(fleet: Fleet, config: AutoscalerConfig) {
    let mut memory = LeaderMemory::default();
    loop {
        tokio::time::sleep(TICK).await;
        if !fleet.barn.is_leader() {
            // Commands that have started continue until their timeout.
            memory = LeaderMemory::default();
        } else if fleet.barn.check_disk_space().is_ok()
            && let Err(error) = step(&fleet, &config, &mut memory).await
        {
            tracing::warn!(%error, "cannot add or remove nodes");
        }
    }
}

/// Timers and backoffs, which are lost on a leader change.
#[derive(Default)]
struct LeaderMemory {
    leads_since: Option<Instant>,
    nodes: BTreeMap<String, NodeWatch>,
    /// When each run started waiting for a node.
    waiting: BTreeMap<String, Instant>,
    /// Needs that a new node could not satisfy, kept while such runs wait.
    unsatisfiable: Vec<CapacityNeed>,
    /// Needs whose scale-up failed. Each has its own backoff, so that it does not delay the others.
    failed: Vec<(CapacityNeed, ScalingBackoff)>,
    /// The backoff for scaling up to the minimum.
    adding: ScalingBackoff,
}

impl LeaderMemory {
    /// The next need to scale up for: among runs that have waited long enough and that a new node
    /// might unblock, the first with the fewest failures.
    fn next_need(
        &mut self,
        needs: &[CapacityNeed],
        config: &AutoscalerConfig,
    ) -> Option<CapacityNeed> {
        let since = |run: &String| {
            (
                run.clone(),
                self.waiting.get(run).copied().unwrap_or_else(Instant::now),
            )
        };
        self.waiting = needs.iter().map(|need| since(&need.request.run)).collect();
        self.unsatisfiable
            .retain(|unsatisfiable| needs.iter().any(|need| need.includes(unsatisfiable)));
        self.failed
            .retain(|(failed, _)| needs.iter().any(|need| need.includes(failed)));

        let has_waited = |need: &CapacityNeed| {
            self.waiting
                .get(&need.request.run)
                .is_some_and(|since| since.elapsed() >= config.add_after)
        };
        let open = needs.iter().filter(|need| {
            has_waited(need)
                && !self
                    .unsatisfiable
                    .iter()
                    .any(|unsatisfiable| need.includes(unsatisfiable))
        });
        let due = open.filter(|need| self.backoffs(need).all(ScalingBackoff::is_over));
        due.min_by_key(|need| self.backoffs(need).map(|backoff| backoff.failures).max())
            .cloned()
    }

    fn backoffs<'a>(&'a self, need: &'a CapacityNeed) -> impl Iterator<Item = &'a ScalingBackoff> {
        self.failed
            .iter()
            .filter(|(failed, _)| need.includes(failed))
            .map(|(_, backoff)| backoff)
    }

    fn fail(&mut self, need: Option<CapacityNeed>, config: &AutoscalerConfig) {
        self.adding.fail(config);
        if let Some(need) = need {
            let failures = self
                .backoffs(&need)
                .map(|backoff| backoff.failures)
                .max()
                .unwrap_or_default();
            let mut backoff = ScalingBackoff {
                failures,
                until: None,
            };
            backoff.fail(config);
            self.failed.retain(|(failed, _)| !failed.includes(&need));
            self.failed.push((need, backoff));
        }
    }
}

#[derive(Default)]
struct NodeWatch {
    /// When the node started joining, became idle, or went missing.
    since: Option<Instant>,
    is_connected: bool,
    need: Option<CapacityNeed>,
    command: Option<JoinHandle<Result<(), HookError>>>,
    /// The result of the last command, until it is stored.
    result: Option<Result<(), HookError>>,
    removing: ScalingBackoff,
}

#[derive(Default)]
struct ScalingBackoff {
    failures: u32,
    until: Option<Instant>,
}

impl ScalingBackoff {
    fn fail(&mut self, config: &AutoscalerConfig) {
        let first = config.add_after.clamp(Duration::from_secs(1), MAX_BACKOFF);
        let retry = RetryPolicy::exponential(first).max_delay(MAX_BACKOFF);
        self.until = Some(Instant::now() + retry.delay(self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    fn is_over(&self) -> bool {
        self.until.is_none_or(|until| until <= Instant::now())
    }
}

/// One reconciliation pass. It makes at most one change.
struct ScalingStep<'a> {
    fleet: &'a Fleet,
    config: &'a AutoscalerConfig,
    stored: AutoscalerRecord,
    revision: u64,
    nodes: Vec<AgentNode>,
    /// The managed nodes that have joined.
    joined: BTreeMap<String, NodeRecord>,
    /// The revisions of the registered nodes with managed names.
    revisions: BTreeMap<String, u64>,
    queue: Vec<Run>,
    demand: CapacityDemand,
}

async fn step(
    fleet: &Fleet,
    config: &AutoscalerConfig,
    memory: &mut LeaderMemory,
) -> Result<(), BarnError> {
    let barn = &fleet.barn;
    barn.catch_up().await?;
    let (stored, revision) = AUTOSCALER.get(barn)?.unwrap_or_default();
    let nodes = fleet.agents.nodes(
        &fleet.membership.drained()?,
        &fleet.membership.full_nodes()?,
    );

    let (mut joined, mut revisions) = (BTreeMap::new(), BTreeMap::new());
    for (name, added) in &stored.nodes {
        let Some((registered, revision)) = NODES.get(barn, name)? else {
            continue;
        };
        revisions.insert(name.clone(), revision);
        if registered.join_token.starts_with(&added.join_token) {
            joined.insert(name.clone(), registered);
        }
    }

    // Read the queue last. No run starts on a drained node, so it then contains all runs of such
    // nodes.
    let queue: Vec<Run> = active_runs(barn)?.into_iter().map(|(run, _)| run).collect();
    let demand = demand(fleet, &nodes, &queue)?;
    memory
        .nodes
        .retain(|name, _| stored.nodes.contains_key(name));

    let step = ScalingStep {
        fleet,
        config,
        stored,
        revision,
        nodes,
        joined,
        revisions,
        queue,
        demand,
    };

    // Agents that have not reconnected to a new leader yet may have free capacity.
    let is_grace_over = memory
        .leads_since
        .get_or_insert_with(Instant::now)
        .elapsed()
        > RECONNECT_GRACE;
    let need = memory
        .next_need(&step.demand.needs, config)
        .filter(|_| is_grace_over);

    for (name, added) in &step.stored.nodes {
        let watched = memory.nodes.entry(name.clone()).or_default();
        if let Some(command) = watched.command.take_if(|command| command.is_finished()) {
            watched.result = Some(
                command
                    .await
                    .unwrap_or_else(|error| Err(HookError::Io(error.into()))),
            );
        }

        let has_changed = match added.phase {
            NodePhase::Joining => step.reconcile_joining(name, added, memory).await?,
            NodePhase::Working => step.reconcile_working(name, watched, need.as_ref()).await?,
            NodePhase::Removing => step.reconcile_removing(name, watched).await?,
        };
        if has_changed {
            return Ok(());
        }
    }

    let is_joining = step
        .stored
        .nodes
        .values()
        .any(|added| added.phase == NodePhase::Joining);
    // Nodes whose removal failed count toward the maximum, because they may still cost money.
    let is_wanted = need.is_some() || step.in_service() < config.min && memory.adding.is_over();
    if is_wanted && !is_joining && step.stored.nodes.len() < config.max {
        step.add(need, memory).await?;
    }
    Ok(())
}

impl ScalingStep<'_> {
    fn in_service(&self) -> usize {
        self.joined
            .values()
            .filter(|registered| !registered.is_drained)
            .count()
    }

    fn node(&self, name: &str) -> Option<&AgentNode> {
        self.nodes
            .iter()
            .find(|node| node.name == name && self.joined.contains_key(name))
    }

    fn obstacle(&self, need: &CapacityNeed, node: &AgentNode) -> Option<String> {
        let own: Vec<AgentNode> = self
            .nodes
            .iter()
            .filter(|node| !self.joined.contains_key(&node.name))
            .cloned()
            .collect();
        need.obstacle(node, &own, self.config.max)
    }

    /// Commits and audits a change, unless the autoscaler record was changed concurrently.
    async fn store(
        &self,
        transaction: Transaction,
        action: &str,
        change: impl FnOnce(&mut AutoscalerRecord),
    ) -> Result<bool, BarnError> {
        let mut stored = self.stored.clone();
        change(&mut stored);
        let transaction = transaction
            .require(AUTOSCALER, self.revision)
            .try_put(&AUTOSCALER, &stored)?;
        let is_stored = self
            .fleet
            .barn
            .commit(record(transaction, AUDIT_ACTOR, action)?)
            .await?
            .committed;
        if is_stored && stored.problem == action {
            tracing::warn!("{action}");
        }
        Ok(is_stored)
    }

    /// A transaction that is conditional on the node's revision.
    fn node_transaction(&self, name: &str) -> Transaction {
        Transaction::default().require(
            NODES.key(name),
            self.revisions.get(name).copied().unwrap_or_default(),
        )
    }

    /// Like [`Self::node_transaction`], and drains the node if it has joined.
    fn draining(&self, name: &str) -> Result<Transaction, BarnError> {
        let Some(registered) = self.joined.get(name) else {
            return Ok(self.node_transaction(name));
        };
        self.node_transaction(name).try_put(
            &NODES.key(name),
            &NodeRecord {
                is_drained: true,
                ..registered.clone()
            },
        )
    }

    async fn add(
        &self,
        need: Option<CapacityNeed>,
        memory: &mut LeaderMemory,
    ) -> Result<(), BarnError> {
        let name = format!("added-{:08x}", uuid::Uuid::new_v4().as_fields().0);
        let (transaction, join_token, key) = self
            .fleet
            .membership
            .join_token_for(&name, self.config.timeout)?;

        let action = match &need {
            Some(need) => format!(
                "started adding the node `{name}` for the run {}, which needs {}",
                need.request.run,
                need.largest()
            ),
            None => format!(
                "started adding the node `{name}` to reach the minimum of {}",
                self.config.min
            ),
        };
        let added = ManagedNode {
            phase: NodePhase::Joining,
            join_token: key,
        };

        if self
            .store(transaction, &action, |stored| {
                drop(stored.nodes.insert(name.clone(), added))
            })
            .await?
        {
            let mut variables = demand::variables(need.as_ref());
            variables.push(("RUNI_NODE", name.clone()));
            let command = tokio::spawn(command::run(
                self.config.add.clone(),
                variables,
                join_token.to_text(),
                self.config.timeout,
            ));
            memory.nodes.insert(
                name,
                NodeWatch {
                    since: Some(Instant::now()),
                    need,
                    command: Some(command),
                    ..NodeWatch::default()
                },
            );
        }
        Ok(())
    }

    /// Reconciles a joining node. Like the other phase handlers, returns whether it attempted a
    /// change.
    async fn reconcile_joining(
        &self,
        name: &str,
        added: &ManagedNode,
        memory: &mut LeaderMemory,
    ) -> Result<bool, BarnError> {
        let watched = memory.nodes.entry(name.to_owned()).or_default();
        let waited = watched.since.get_or_insert_with(Instant::now).elapsed();
        let problem = match (&watched.result, self.node(name)) {
            _ if watched.command.is_some() => return Ok(false),
            (Some(Err(problem)), _) => format!("the command {problem}"),
            (_, None) if waited <= self.config.timeout => return Ok(false),
            (_, None) => format!(
                "it did not connect within {}s",
                self.config.timeout.as_secs()
            ),
            (_, Some(node)) => {
                let unsatisfiable = watched
                    .need
                    .clone()
                    .and_then(|need| Some((self.obstacle(&need, node)?, need)));

                let problem = unsatisfiable.as_ref().map(|(obstacle, need)| {
                    format!(
                        "stopped adding nodes for the run {} and similar runs, because `{name}` \
                         {obstacle}",
                        need.request.run
                    )
                });
                let action = problem
                    .clone()
                    .unwrap_or_else(|| format!("added the node `{name}`"));
                let change = |stored: &mut AutoscalerRecord| {
                    stored.set(name, NodePhase::Working, Some(problem.unwrap_or_default()))
                };

                if self
                    .store(
                        self.node_transaction(name).remove(&added.join_token),
                        &action,
                        change,
                    )
                    .await?
                {
                    if let Some(need) = std::mem::take(watched).need {
                        memory.failed.retain(|(failed, _)| !need.includes(failed));
                    }
                    memory
                        .unsatisfiable
                        .extend(unsatisfiable.map(|(_, need)| need));
                    memory.adding = ScalingBackoff::default();
                }
                return Ok(true);
            }
        };

        let problem = format!("cannot add the node `{name}`: {problem}");
        // If it has joined, it may have runs.
        let phase = if self.joined.contains_key(name) {
            NodePhase::Working
        } else {
            NodePhase::Removing
        };

        if self
            .store(
                self.draining(name)?.remove(&added.join_token),
                &problem,
                |stored| stored.set(name, phase, Some(problem.clone())),
            )
            .await?
        {
            let need = std::mem::take(watched).need;
            memory.fail(need, self.config);
        }
        Ok(true)
    }

    async fn reconcile_working(
        &self,
        name: &str,
        watched: &mut NodeWatch,
        need: Option<&CapacityNeed>,
    ) -> Result<bool, BarnError> {
        let has_runs = self.queue.iter().any(|run| {
            run.state() == run::State::Running && reserved(run).any(|(agent, _)| agent == name)
        });
        let is_connected = self.node(name).is_some();
        // A run with executors may need this node together with the next one.
        let is_awaited = need.zip(self.node(name)).is_some_and(|(need, node)| {
            !need.request.executors.is_empty()
                && !node.is_drained
                && self.obstacle(need, node).is_none()
        });

        if has_runs
            || is_awaited
            || self.demand.chosen.contains(name)
            || std::mem::replace(&mut watched.is_connected, is_connected) != is_connected
        {
            watched.since = None;
            return Ok(false);
        }

        let registered = self.joined.get(name);
        let since = watched.since.get_or_insert_with(Instant::now).elapsed();
        if registered.is_none_or(|registered| registered.is_drained) {
            let removal = registered
                .iter()
                .fold(self.node_transaction(name), |removal, _| {
                    removal.remove(NODES.key(name))
                });
            let action = format!("deregistered the node `{name}`");
            if self
                .store(removal, &action, |stored| {
                    stored.set(name, NodePhase::Removing, None)
                })
                .await?
                && registered.is_some()
            {
                self.fleet.agents.disconnect(name);
            }
            return Ok(true);
        }

        let reason = match is_connected {
            true if since >= self.config.remove_after && self.in_service() > self.config.min => {
                "idle"
            }
            false if since >= self.config.timeout => "missing",
            _ => return Ok(false),
        };
        self.store(
            self.draining(name)?,
            &format!("drained `{name}`, because it is {reason}"),
            |_| (),
        )
        .await
        .map(|_| true)
    }

    async fn reconcile_removing(
        &self,
        name: &str,
        watched: &mut NodeWatch,
    ) -> Result<bool, BarnError> {
        match watched.result.take() {
            Some(Ok(())) => {
                let action = format!("removed the node `{name}`");
                self.store(Transaction::default(), &action, |stored| {
                    drop(stored.nodes.remove(name))
                })
                .await
                .map(|_| true)
            }
            Some(Err(problem)) => {
                watched.removing.fail(self.config);

                let problem = format!("cannot remove the node `{name}`: the command {problem}");
                self.store(Transaction::default(), &problem, |stored| {
                    stored.problem.clone_from(&problem)
                })
                .await
                .map(|_| true)
            }
            None => {
                if watched.command.is_none() && watched.removing.is_over() {
                    let variables = vec![("RUNI_NODE", name.to_owned())];
                    watched.command = Some(tokio::spawn(command::run(
                        self.config.remove.clone(),
                        variables,
                        String::new(),
                        self.config.timeout,
                    )));
                }
                Ok(false)
            }
        }
    }
}

impl AutoscalerRecord {
    fn set(&mut self, name: &str, phase: NodePhase, problem: Option<String>) {
        if let Some(added) = self.nodes.get_mut(name) {
            added.phase = phase;
        }
        if let Some(problem) = problem {
            self.problem = problem;
        }
    }
}
