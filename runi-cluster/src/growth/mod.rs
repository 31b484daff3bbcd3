//! Adds machines when runs wait for one, and removes them when they are idle. Only the leader does this, with the commands of its operator.
//!
//! ```text
//! joining → working → (drained, and without runs) → removing
//!    └────── its command fails, or it does not come ───┘
//! ```
//!
//! A machine is stored before its command starts, so a new leader waits for it instead of adding another one. All delays are measured in the memory
//! of the leader, so they do not depend on the time of day, and begin again after an election.

mod command;
mod demand;
#[cfg(test)]
mod tests;

use crate::audit::record;
use crate::barn::{Barn, BarnError, Transaction};
use crate::cluster::{Cluster, encode};
use crate::controller::RECONNECT;
use crate::machines::KnownMachine;
use crate::records::{self, GROWTH, MACHINES, json};
use crate::scheduler::Node;
use demand::{Demand, Need, demand};
use runi_api::v1::{self as api, Run, added_machine, run};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The name in the audit log. No account has it.
const WHO: &str = "the cluster";
const TICK: Duration = Duration::from_millis(500);
/// The longest time between two attempts.
const MAX_BACKOFF: Duration = Duration::from_secs(15 * 60);

/// How a member adds and removes machines while it leads.
#[derive(Debug, Clone)]
pub struct Growth {
    /// Commands for the shell.
    pub add: String,
    pub remove: String,
    /// The limits count only machines that the cluster has added.
    pub min: usize,
    pub max: usize,
    /// How long a run waits before a machine is added.
    pub add_after: Duration,
    /// How long a machine is idle before it is removed.
    pub remove_after: Duration,
    /// How long a command may take, and a machine to connect.
    pub timeout: Duration,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Stored {
    machines: BTreeMap<String, Added>,
    problem: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Added {
    phase: Phase,
    /// The key of its invitation. Another machine with the same name is not the cluster's to remove.
    invitation: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    Joining,
    Working,
    Removing,
}

/// `None` if the cluster has not added anything.
pub(crate) fn describe(barn: &Barn) -> Result<Option<api::Growth>, BarnError> {
    let machine = |(name, added): (String, Added)| {
        let phase = match added.phase {
            Phase::Joining => added_machine::Phase::Joining,
            Phase::Working => added_machine::Phase::Working,
            Phase::Removing => added_machine::Phase::Removing,
        };
        api::AddedMachine {
            name,
            phase: phase.into(),
        }
    };
    let growth = |(stored, _): (Stored, u64)| api::Growth {
        machines: stored.machines.into_iter().map(machine).collect(),
        problem: stored.problem,
    };
    Ok(json(barn, GROWTH)?.map(growth))
}

/// Works until the process ends.
pub(crate) async fn grow(cluster: Cluster, growth: Growth) {
    let mut memory = Memory::default();
    loop {
        tokio::time::sleep(TICK).await;
        if !cluster.barn.leads() {
            // Commands that have started go on until their timeout.
            memory = Memory::default();
        } else if cluster.barn.check_room().is_ok()
            && let Err(error) = step(&cluster, &growth, &mut memory).await
        {
            tracing::warn!(%error, "cannot add or remove machines");
        }
    }
}

/// What only this leader knows.
#[derive(Default)]
struct Memory {
    leads_since: Option<Instant>,
    machines: BTreeMap<String, Watched>,
    /// Since when runs have lacked a machine.
    waiting: BTreeMap<String, Instant>,
    /// What a new machine could not take. It is forgotten when no such run waits any more.
    unhelped: Vec<Need>,
    /// What no machine has come for, until no such run waits any more. Each has its own delay, so it does not hold up the others.
    failed: Vec<(Need, Backoff)>,
    /// For machines that no run has asked for.
    adding: Backoff,
}

impl Memory {
    /// A run that has lacked a machine for long enough, and that a new one might take: the first of those with the fewest failures.
    fn next_need(&mut self, needs: &[Need], growth: &Growth) -> Option<Need> {
        let since = |run: &String| {
            (
                run.clone(),
                self.waiting.get(run).copied().unwrap_or_else(Instant::now),
            )
        };
        self.waiting = needs.iter().map(|need| since(&need.request.run)).collect();
        self.unhelped
            .retain(|unhelped| needs.iter().any(|need| need.includes(unhelped)));
        self.failed
            .retain(|(failed, _)| needs.iter().any(|need| need.includes(failed)));
        let has_waited = |need: &Need| {
            self.waiting
                .get(&need.request.run)
                .is_some_and(|since| since.elapsed() >= growth.add_after)
        };
        let open = needs.iter().filter(|need| {
            has_waited(need) && !self.unhelped.iter().any(|unhelped| need.includes(unhelped))
        });
        let due = open.filter(|need| self.backoffs(need).all(Backoff::is_over));
        due.min_by_key(|need| self.backoffs(need).map(|backoff| backoff.failures).max())
            .cloned()
    }

    fn backoffs<'a>(&'a self, need: &'a Need) -> impl Iterator<Item = &'a Backoff> {
        self.failed
            .iter()
            .filter(|(failed, _)| need.includes(failed))
            .map(|(_, backoff)| backoff)
    }

    fn fail(&mut self, need: Option<Need>, growth: &Growth) {
        self.adding.fail(growth);
        if let Some(need) = need {
            let failures = self
                .backoffs(&need)
                .map(|backoff| backoff.failures)
                .max()
                .unwrap_or_default();
            let mut backoff = Backoff {
                failures,
                until: None,
            };
            backoff.fail(growth);
            self.failed.retain(|(failed, _)| !failed.includes(&need));
            self.failed.push((need, backoff));
        }
    }
}

#[derive(Default)]
struct Watched {
    /// Since when it joins, is idle, or is missing.
    since: Option<Instant>,
    is_connected: bool,
    need: Option<Need>,
    command: Option<JoinHandle<Result<(), String>>>,
    /// How its last command has ended, until this is stored.
    result: Option<Result<(), String>>,
    removing: Backoff,
}

#[derive(Default)]
struct Backoff {
    failures: u32,
    until: Option<Instant>,
}

impl Backoff {
    fn fail(&mut self, growth: &Growth) {
        let first = growth.add_after.clamp(Duration::from_secs(1), MAX_BACKOFF);
        self.until = Some(
            Instant::now()
                + first
                    .saturating_mul(2u32.saturating_pow(self.failures))
                    .min(MAX_BACKOFF),
        );
        self.failures = self.failures.saturating_add(1);
    }

    fn is_over(&self) -> bool {
        self.until.is_none_or(|until| until <= Instant::now())
    }
}

/// One look at the cluster. It makes at most one change.
struct Step<'a> {
    cluster: &'a Cluster,
    growth: &'a Growth,
    stored: Stored,
    revision: u64,
    nodes: Vec<Node>,
    /// The added machines that have joined.
    joined: BTreeMap<String, KnownMachine>,
    /// Of all machines with these names.
    revisions: BTreeMap<String, u64>,
    queue: Vec<Run>,
    demand: Demand,
}

async fn step(cluster: &Cluster, growth: &Growth, memory: &mut Memory) -> Result<(), BarnError> {
    let barn = &cluster.barn;
    barn.catch_up().await?;
    let (stored, revision) = json::<Stored>(barn, GROWTH)?.unwrap_or_default();
    let nodes = cluster
        .agents
        .nodes(&cluster.drained()?, &cluster.full_machines()?);
    let (mut joined, mut revisions) = (BTreeMap::new(), BTreeMap::new());
    for (name, added) in &stored.machines {
        let Some((known, revision)) = json::<KnownMachine>(barn, &format!("{MACHINES}{name}"))?
        else {
            continue;
        };
        revisions.insert(name.clone(), revision);
        if known.invitation.starts_with(&added.invitation) {
            joined.insert(name.clone(), known);
        }
    }
    // No run starts on a drained machine, so the queue has all of its runs if it is read afterwards.
    let queue: Vec<Run> = records::queue(barn)?
        .into_iter()
        .map(|(run, _)| run)
        .collect();
    let demand = demand(cluster, &nodes, &queue)?;
    memory
        .machines
        .retain(|name, _| stored.machines.contains_key(name));
    let step = Step {
        cluster,
        growth,
        stored,
        revision,
        nodes,
        joined,
        revisions,
        queue,
        demand,
    };
    // Agents that have not found a new leader yet may have room.
    let knows_all = memory
        .leads_since
        .get_or_insert_with(Instant::now)
        .elapsed()
        > RECONNECT;
    let need = memory
        .next_need(&step.demand.needs, growth)
        .filter(|_| knows_all);
    for (name, added) in &step.stored.machines {
        let watched = memory.machines.entry(name.clone()).or_default();
        if let Some(command) = watched.command.take_if(|command| command.is_finished()) {
            watched.result = Some(command.await.unwrap_or_else(|error| Err(error.to_string())));
        }
        let has_changed = match added.phase {
            Phase::Joining => step.joining(name, added, memory).await?,
            Phase::Working => step.working(name, watched, need.as_ref()).await?,
            Phase::Removing => step.removing(name, watched).await?,
        };
        if has_changed {
            return Ok(());
        }
    }
    let is_joining = step
        .stored
        .machines
        .values()
        .any(|added| added.phase == Phase::Joining);
    // Machines that could not be removed count, too, because they may still cost money.
    let is_wanted = need.is_some() || step.in_service() < growth.min && memory.adding.is_over();
    if is_wanted && !is_joining && step.stored.machines.len() < growth.max {
        step.add(need, memory).await?;
    }
    Ok(())
}

impl Step<'_> {
    fn in_service(&self) -> usize {
        self.joined
            .values()
            .filter(|known| !known.is_drained)
            .count()
    }

    fn node(&self, name: &str) -> Option<&Node> {
        self.nodes
            .iter()
            .find(|node| node.name == name && self.joined.contains_key(name))
    }

    fn obstacle(&self, need: &Need, node: &Node) -> Option<String> {
        let own: Vec<Node> = self
            .nodes
            .iter()
            .filter(|node| !self.joined.contains_key(&node.name))
            .cloned()
            .collect();
        need.obstacle(node, &own, self.growth.max)
    }

    /// Stores a change with its record in the audit log, unless somebody else has changed the added machines.
    async fn store(
        &self,
        transaction: Transaction,
        action: &str,
        change: impl FnOnce(&mut Stored),
    ) -> Result<bool, BarnError> {
        let mut stored = self.stored.clone();
        change(&mut stored);
        let transaction = transaction
            .require(GROWTH, self.revision)
            .put(GROWTH, encode(&stored)?);
        let is_stored = self
            .cluster
            .barn
            .commit(record(transaction, WHO, action)?)
            .await?
            .committed;
        if is_stored && stored.problem == action {
            tracing::warn!("{action}");
        }
        Ok(is_stored)
    }

    /// A change that holds only while a machine is as it was read.
    fn about(&self, name: &str) -> Transaction {
        Transaction::default().require(
            format!("{MACHINES}{name}"),
            self.revisions.get(name).copied().unwrap_or_default(),
        )
    }

    /// The same, and the machine is drained if it has joined.
    fn draining(&self, name: &str) -> Result<Transaction, BarnError> {
        let Some(known) = self.joined.get(name) else {
            return Ok(self.about(name));
        };
        Ok(self.about(name).put(
            format!("{MACHINES}{name}"),
            encode(&KnownMachine {
                is_drained: true,
                ..known.clone()
            })?,
        ))
    }

    async fn add(&self, need: Option<Need>, memory: &mut Memory) -> Result<(), BarnError> {
        let name = format!("added-{:08x}", uuid::Uuid::new_v4().as_fields().0);
        let (transaction, invitation, key) = self.cluster.invite_one(&name, self.growth.timeout)?;
        let action = match &need {
            Some(need) => format!(
                "adds the machine `{name}` for the run {}, which needs {}",
                need.request.run,
                need.largest()
            ),
            None => format!(
                "adds the machine `{name}` to have at least {}",
                self.growth.min
            ),
        };
        let added = Added {
            phase: Phase::Joining,
            invitation: key,
        };
        if self
            .store(transaction, &action, |stored| {
                drop(stored.machines.insert(name.clone(), added))
            })
            .await?
        {
            let mut variables = demand::variables(need.as_ref());
            variables.push(("RUNI_NODE", name.clone()));
            let command = tokio::spawn(command::run(
                self.growth.add.clone(),
                variables,
                invitation.to_text(),
                self.growth.timeout,
            ));
            memory.machines.insert(
                name,
                Watched {
                    since: Some(Instant::now()),
                    need,
                    command: Some(command),
                    ..Watched::default()
                },
            );
        }
        Ok(())
    }

    /// This and the next two return whether they have tried to change something.
    async fn joining(
        &self,
        name: &str,
        added: &Added,
        memory: &mut Memory,
    ) -> Result<bool, BarnError> {
        let watched = memory.machines.entry(name.to_owned()).or_default();
        let waited = watched.since.get_or_insert_with(Instant::now).elapsed();
        let problem = match (&watched.result, self.node(name)) {
            _ if watched.command.is_some() => return Ok(false),
            (Some(Err(problem)), _) => format!("the command {problem}"),
            (_, None) if waited <= self.growth.timeout => return Ok(false),
            (_, None) => format!(
                "it has not connected within {}s",
                self.growth.timeout.as_secs()
            ),
            (_, Some(node)) => {
                let unhelped = watched
                    .need
                    .clone()
                    .and_then(|need| Some((self.obstacle(&need, node)?, need)));
                let problem = unhelped.as_ref().map(|(obstacle, need)| {
                    format!("adds no more machines for the run {} and those like it, because `{name}` {obstacle}", need.request.run)
                });
                let action = problem
                    .clone()
                    .unwrap_or_else(|| format!("added the machine `{name}`"));
                let change = |stored: &mut Stored| {
                    stored.set(name, Phase::Working, Some(problem.unwrap_or_default()))
                };
                if self
                    .store(self.about(name).remove(&added.invitation), &action, change)
                    .await?
                {
                    if let Some(need) = std::mem::take(watched).need {
                        memory.failed.retain(|(failed, _)| !need.includes(failed));
                    }
                    memory.unhelped.extend(unhelped.map(|(_, need)| need));
                    memory.adding = Backoff::default();
                }
                return Ok(true);
            }
        };
        let problem = format!("cannot add the machine `{name}`: {problem}");
        // If it has joined, it may have runs.
        let phase = if self.joined.contains_key(name) {
            Phase::Working
        } else {
            Phase::Removing
        };
        if self
            .store(
                self.draining(name)?.remove(&added.invitation),
                &problem,
                |stored| stored.set(name, phase, Some(problem.clone())),
            )
            .await?
        {
            let need = std::mem::take(watched).need;
            memory.fail(need, self.growth);
        }
        Ok(true)
    }

    async fn working(
        &self,
        name: &str,
        watched: &mut Watched,
        need: Option<&Need>,
    ) -> Result<bool, BarnError> {
        let has_runs = self.queue.iter().any(|run| {
            run.state() == run::State::Running
                && crate::runs::reserved(run).any(|(agent, _)| agent == name)
        });
        let is_connected = self.node(name).is_some();
        // A run with executors may need this machine together with the next one.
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
        let (known, since) = (
            self.joined.get(name),
            watched.since.get_or_insert_with(Instant::now).elapsed(),
        );
        if known.is_none_or(|known| known.is_drained) {
            let removal = known.iter().fold(self.about(name), |removal, _| {
                removal.remove(format!("{MACHINES}{name}"))
            });
            let action = format!("took the machine `{name}` out of the cluster");
            if self
                .store(removal, &action, |stored| {
                    stored.set(name, Phase::Removing, None)
                })
                .await?
                && known.is_some()
            {
                self.cluster.agents.disconnect(name);
            }
            return Ok(true);
        }
        let reason = match is_connected {
            true if since >= self.growth.remove_after && self.in_service() > self.growth.min => {
                "idle"
            }
            false if since >= self.growth.timeout => "missing",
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

    async fn removing(&self, name: &str, watched: &mut Watched) -> Result<bool, BarnError> {
        match watched.result.take() {
            Some(Ok(())) => {
                let action = format!("removed the machine `{name}`");
                self.store(Transaction::default(), &action, |stored| {
                    drop(stored.machines.remove(name))
                })
                .await
                .map(|_| true)
            }
            Some(Err(problem)) => {
                watched.removing.fail(self.growth);
                let problem = format!("cannot remove the machine `{name}`: the command {problem}");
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
                        self.growth.remove.clone(),
                        variables,
                        String::new(),
                        self.growth.timeout,
                    )));
                }
                Ok(false)
            }
        }
    }
}

impl Stored {
    fn set(&mut self, name: &str, phase: Phase, problem: Option<String>) {
        if let Some(added) = self.machines.get_mut(name) {
            added.phase = phase;
        }
        if let Some(problem) = problem {
            self.problem = problem;
        }
    }
}
