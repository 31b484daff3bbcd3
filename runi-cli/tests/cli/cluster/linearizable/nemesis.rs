//! Causes faults, and ends them.

use super::eventually;
use super::nodes::{self, AGENTS, Nodes, SERVERS, connect_all, cut};
use crate::cluster::caller::Caller;
use crate::cluster::clocks::{DAY, MINUTE};
use crate::cluster::disks::{fill, free};
use crate::cluster::processes::signal;
use Fault::{Bridge, Clock, FullDisk, Isolate, Kill, Pause, Restart};
use Role::{Agent, Follower, Leader};
use runi_api::v1::{GetStatusRequest, Status};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy)]
pub(super) enum Role {
    Leader,
    Follower,
    /// One that has a run.
    Agent,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// It reaches no other node.
    Isolate,
    /// It does not reach one of the servers, but all other nodes reach both.
    Bridge,
    /// `kill -9`. It starts again at the end.
    Kill,
    /// `kill -9`. It starts again at once, with new connections and a new certificate.
    Restart,
    /// `kill -STOP`.
    Pause,
    /// Its clock jumps by this number of seconds, and back at the end.
    Clock(i64),
    FullDisk,
}

/// The cluster has to go on during each of these.
pub(super) const STEPS: &[&[(Fault, Role)]] = &[
    &[(Isolate, Leader)],
    &[(Isolate, Follower)],
    &[(Isolate, Agent)],
    &[(Bridge, Leader)],
    &[(Kill, Leader)],
    &[(Kill, Follower)],
    &[(Kill, Agent)],
    &[(Pause, Leader)],
    &[(Pause, Follower)],
    &[(Pause, Agent)],
    &[(Clock(10 * MINUTE), Leader), (Clock(-10 * MINUTE), Agent)],
    &[(Clock(-10 * MINUTE), Leader), (Clock(10 * MINUTE), Agent)],
    &[
        (Clock(3 * DAY), Leader),
        (Clock(-3 * DAY), Agent),
        (Restart, Agent),
    ],
    &[
        (Clock(-3 * DAY), Leader),
        (Clock(3 * DAY), Agent),
        (Restart, Agent),
        (Restart, Follower),
    ],
    &[(FullDisk, Leader)],
];

/// More faults for mixes.
const OTHERS: &[(Fault, Role)] = &[
    (Restart, Leader),
    (Bridge, Agent),
    (FullDisk, Follower),
    (Clock(10 * DAY), Follower),
    (Clock(-10 * DAY), Follower),
];

pub(super) struct Nemesis<'a> {
    nodes: &'a mut Nodes,
    caller: &'a Caller,
    random: blake3::OutputReader,
    /// The servers whose disks are full.
    full: BTreeSet<&'static str>,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(nodes: &'a mut Nodes, caller: &'a Caller, seed: &str) -> Self {
        Self {
            nodes,
            caller,
            random: blake3::Hasher::new().update(seed.as_bytes()).finalize_xof(),
            full: BTreeSet::new(),
        }
    }

    pub(super) fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        let mut byte = [0];
        self.random.fill(&mut byte);
        choices[usize::from(byte[0]) % choices.len()]
    }

    /// Three faults. Together, they may stop the cluster.
    pub(super) fn mix(&mut self) -> [(Fault, Role); 3] {
        let faults = [&STEPS.concat(), OTHERS].concat();
        [(); 3].map(|()| self.choose(&faults))
    }

    fn status(&self) -> Status {
        self.caller
            .call(async |client| client.get_status(GetStatusRequest {}).await)
    }

    fn other_server(&mut self, than: &str) -> &'static str {
        let next = SERVERS
            .iter()
            .position(|name| *name == than)
            .unwrap_or_default()
            + self.choose(&[1, 2]);
        SERVERS[next % SERVERS.len()]
    }

    pub(super) fn cause(&mut self, faults: &[(Fault, Role)]) {
        let leader = eventually("a leader", || {
            let leader = self
                .status()
                .servers
                .into_iter()
                .find(|server| server.leader)?;
            SERVERS.into_iter().find(|name| *name == leader.name)
        });
        let (follower, agent) = (self.other_server(leader), self.nodes.busy_agent());
        for (fault, role) in faults {
            let name = match role {
                Leader => leader,
                Follower => follower,
                Agent => agent,
            };
            eprintln!("  {fault:?}: {role:?} `{name}`");
            self.strike(*fault, name);
        }
    }

    fn strike(&mut self, fault: Fault, name: &'static str) {
        let process = self
            .nodes
            .cluster
            .nodes
            .get(name)
            .map(std::process::Child::id);
        match fault {
            Isolate => nodes::all()
                .filter(|other| *other != name)
                .for_each(|other| cut(name, other)),
            Bridge => cut(name, self.other_server(name)),
            Kill | Restart => {
                if process.is_some() {
                    self.nodes.cluster.kill(name);
                }
                if let Restart = fault {
                    self.nodes.boot(name, &[]);
                }
            }
            Pause => assert!(process.is_none_or(|process| signal(process, "STOP"))),
            Clock(seconds) => self
                .nodes
                .clocks
                .iter()
                .for_each(|clocks| clocks.set(name, seconds)),
            FullDisk => {
                fill(&self.nodes.cluster.state(name));
                self.full.insert(name);
            }
        }
    }

    /// Ends all faults, and waits until all nodes take part again.
    pub(super) fn heal(&mut self) {
        let full = std::mem::take(&mut self.full);
        full.iter()
            .for_each(|name| free(&self.nodes.cluster.state(name)));
        connect_all();
        for name in nodes::all() {
            self.nodes
                .clocks
                .iter()
                .for_each(|clocks| clocks.set(name, 0));
            match self.nodes.cluster.nodes.get(name) {
                Some(process) => assert!(signal(process.id(), "CONT")),
                None => self.nodes.boot(name, &[]),
            }
        }
        eventually("all nodes", || {
            for name in nodes::all() {
                if let Some(end) = self
                    .nodes
                    .cluster
                    .nodes
                    .get_mut(name)
                    .unwrap()
                    .try_wait()
                    .unwrap()
                {
                    // A server ends if the disk gets full in the middle of a write.
                    assert!(
                        full.contains(name) && end.code() == Some(4),
                        "`{name}` has ended: {end}"
                    );
                    self.nodes.boot(name, &[]);
                }
            }
            let Status {
                servers, agents, ..
            } = self.status();
            let is_there = |name: &&str| {
                agents
                    .iter()
                    .any(|agent| agent.name == *name && agent.connected)
            };
            (servers
                .iter()
                .all(|server| server.connected && !server.disk_full)
                && AGENTS.iter().all(is_there))
            .then_some(())
        });
    }
}
