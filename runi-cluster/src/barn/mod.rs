//! The Barn: keys and values that all members of a cluster agree on.
//!
//! ```text
//! command   what is replicated: conditions and changes
//! log       the replicated log on disk
//! state     the keys and values
//! lease     keys that disappear together
//! history   the latest changes, for those who watch
//! snapshot  copies of the state
//! peers     the calls between members
//! service   the answers to them
//! disk      the free space of this member
//! room      what the leader does about full disks
//! ```
//!
//! Consensus is that of [openraft](https://docs.rs/openraft). A write is acknowledged after a majority has it on disk. A read asks the leader
//! whether it still leads, so it sees all writes that were acknowledged before.

mod command;
mod disk;
mod history;
mod lease;
mod log;
mod peers;
mod room;
mod service;
mod snapshot;
mod state;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use command::{Outcome, Transaction};
pub(crate) use history::Event;
pub(crate) use peers::{ADMIT, PREFIX};
pub(crate) use service::MemberService;
pub(crate) use snapshot::{parts, restore};
pub(crate) use state::Entry;
pub(crate) use state::{AUDIT, audit_hash};

use crate::format::NewerFormat;
use crate::identity::Identity;
use disk::Disk;
use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, ChangeMembers, Config, Instant, ReadPolicy, SnapshotPolicy};
use redb::ReadableDatabase;
use runi_model::diagnostics::cluster as codes;
use state::{State, StateMachine};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tonic::Code;

openraft::declare_raft_types!(
    pub(crate) Types:
        D = Transaction,
        R = Outcome,
        NodeId = u64,
        Node = BasicNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

type Raft = openraft::Raft<Types, StateMachine>;

/// How long a call waits for a majority.
const PATIENCE: Duration = Duration::from_secs(10);
/// A leader that has not heard from a majority for this time does not count as one.
const QUORUM: Duration = Duration::from_secs(3);

fn other(error: impl ToString) -> io::Error {
    io::Error::other(error.to_string())
}

#[derive(Debug, thiserror::Error)]
pub enum BarnError {
    /// No member leads, or the leader has no majority.
    #[error(
        "the cluster has no leader at the moment: more than half of its members have to be there"
    )]
    Unavailable,
    /// No majority has room for a change. The change was not made.
    #[error(
        "the cluster is read-only, because too few members have room on their disks; `runi cluster status` names them"
    )]
    ReadOnly,
    /// This machine cannot take part in the cluster, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The files of this member cannot be read or written.
    #[error("the state of the cluster cannot be used: {0}")]
    Storage(#[source] io::Error),
    #[error(transparent)]
    Newer(NewerFormat),
}

impl From<io::Error> for BarnError {
    fn from(error: io::Error) -> Self {
        error.downcast().map_or_else(Self::Storage, Self::Newer)
    }
}

impl BarnError {
    /// For `runi explain`.
    #[must_use]
    pub fn code(&self) -> Option<&'static str> {
        match self {
            Self::ReadOnly => Some(codes::READ_ONLY.id),
            Self::Newer(_) => Some(codes::NEWER_FORMAT.id),
            Self::Unavailable | Self::Refused(_) | Self::Storage(_) => None,
        }
    }

    fn unavailable(error: impl ToString) -> Self {
        tracing::debug!(error = error.to_string(), "no majority");
        Self::Unavailable
    }
}

/// This member, and who leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Membership {
    pub own: u64,
    pub leader: Option<u64>,
    /// The addresses of all members.
    pub addresses: BTreeMap<u64, String>,
    /// The members that have answered the leader lately. Only the leader knows this.
    pub connected: BTreeSet<u64>,
}

/// A member of the cluster.
#[derive(Clone)]
pub(crate) struct Barn {
    raft: Raft,
    state: State,
    id: u64,
    service: MemberService,
    network: peers::Network,
    disk: Arc<Disk>,
    /// What the other members have said about their disks.
    rooms: Arc<Mutex<BTreeMap<u64, room::Room>>>,
}

impl Barn {
    /// Opens or creates the state in a directory. `founder` is the address of the first member of a new cluster. `has_started` says that this
    /// member has taken part before.
    ///
    /// # Errors
    /// When the directory cannot be used, or a part of the state is missing.
    pub(crate) async fn open(
        directory: &Path,
        identity: Arc<Identity>,
        id: u64,
        founder: Option<&str>,
        has_started: bool,
    ) -> Result<Self, BarnError> {
        let config = Config {
            cluster_name: "runi".to_owned(),
            heartbeat_interval: 100,
            // A new leader is elected after about 1 s.
            election_timeout_min: 400,
            election_timeout_max: 700,
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            // Large states take minutes.
            install_snapshot_timeout: 1_800_000,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(50_000),
            max_in_snapshot_log_to_keep: 10_000,
            purge_batch_size: 256,
            ..Config::default()
        };
        let disk = Arc::new(Disk::open(directory));
        if !has_started && !disk.has_room() {
            return Err(BarnError::Refused(format!(
                "`{}` needs 100 MB of free space; free some, or use `--state`",
                directory.display()
            )));
        }
        let log = log::Log::open(&directory.join("log"), Arc::clone(&disk))?;
        let machine = StateMachine::open(directory, log.clone())?;
        if has_started {
            machine.check()?;
        }
        let state = machine.state.clone();
        let config = Arc::new(config.validate().map_err(other)?);
        let network = peers::Network {
            identity,
            addresses: machine.addresses.clone(),
        };
        let raft = Raft::new(id, config, network.clone(), log, machine)
            .await
            .map_err(other)?;
        if let Some(address) = founder
            && !raft.is_initialized().await.map_err(other)?
        {
            raft.initialize(BTreeMap::from([(id, BasicNode::new(address))]))
                .await
                .map_err(other)?;
        }
        let service = MemberService::new(id, raft.clone(), directory.to_owned(), Arc::clone(&disk));
        Ok(Self {
            raft,
            state,
            id,
            service,
            network,
            disk,
            rooms: Arc::default(),
        })
    }

    /// Waits until some member leads.
    ///
    /// # Errors
    /// When there is none within the given time.
    pub(crate) async fn wait_for_leader(&self, limit: Duration) -> Result<(), BarnError> {
        let wait = self.raft.wait(Some(limit));
        wait.metrics(|metrics| metrics.current_leader.is_some(), "a leader")
            .await
            .map(drop)
            .map_err(BarnError::unavailable)
    }

    /// Replaces the log by a copy of the state. Members that join get this copy, and with it what has never been in the log.
    ///
    /// # Errors
    /// When this member stops.
    pub(crate) async fn compact(&self) -> Result<(), BarnError> {
        let (trigger, wait) = (self.raft.trigger(), self.raft.wait(None));
        let applied = wait
            .applied_index_at_least(Some(1), "the first entries")
            .await
            .map_err(BarnError::unavailable)?
            .last_applied;
        trigger.snapshot().await.map_err(other)?;
        wait.metrics(|metrics| metrics.snapshot >= applied, "a copy")
            .await
            .map_err(BarnError::unavailable)?;
        trigger
            .purge_log(applied.map_or(0, |applied| applied.index))
            .await
            .map_err(other)?;
        wait.metrics(|metrics| metrics.purged >= applied, "a shorter log")
            .await
            .map(drop)
            .map_err(BarnError::unavailable)
    }

    /// Waits until this member cannot take part any more, such as when its disk fails, and says why.
    pub(crate) async fn failure(&self) -> String {
        let mut metrics = self.raft.metrics();
        loop {
            if let Err(error) = &metrics.borrow_watched().running_state {
                return error.to_string();
            }
            if metrics.changed().await.is_err() {
                return "it has stopped".to_owned();
            }
        }
    }

    /// Makes the changes of a transaction if its conditions hold.
    ///
    /// # Errors
    /// When no majority has acknowledged it. It may still be made later, so it needs conditions that refuse a second attempt.
    pub(crate) async fn commit(&self, transaction: Transaction) -> Result<Outcome, BarnError> {
        self.check_room()?;
        let written = tokio::time::timeout(PATIENCE, self.raft.client_write(transaction)).await;
        let written = written.map_err(|_| BarnError::unavailable("the leader has no majority"))?;
        written
            .map(|response| response.data)
            .map_err(BarnError::unavailable)
    }

    /// Waits until this member has all changes that were acknowledged before the call.
    ///
    /// # Errors
    /// When it does not lead a majority.
    pub(crate) async fn catch_up(&self) -> Result<(), BarnError> {
        let read = tokio::time::timeout(
            PATIENCE,
            self.raft.ensure_linearizable(ReadPolicy::ReadIndex),
        )
        .await;
        read.map_err(|_| BarnError::unavailable("the leader has no majority"))?
            .map(drop)
            .map_err(BarnError::unavailable)
    }

    /// Whether this member has just become the leader, and may not have applied what the one before has acknowledged.
    pub(crate) fn is_new_leader(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(self.id)
            && metrics
                .last_applied
                .is_none_or(|applied| applied.leader_id.term < metrics.current_term)
    }

    /// Copies the state to a file. Changes go on meanwhile.
    ///
    /// # Errors
    /// When the state cannot be read, or the file cannot be written.
    pub(crate) async fn copy_to(&self, path: PathBuf) -> Result<(), BarnError> {
        let database = Arc::clone(&self.state.database);
        let copy = move || snapshot::write(&database.begin_read().map_err(other)?, &path);
        Ok(tokio::task::spawn_blocking(copy).await.map_err(other)??)
    }

    /// The value of a key, as this member knows it. See [`Self::catch_up`].
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn get(&self, key: &str) -> Result<Option<Entry>, BarnError> {
        Ok(self.state.get(key)?)
    }

    /// The entries whose keys begin with `prefix` and come after `after`, in the order of their keys.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn list(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<Entry>, BarnError> {
        Ok(self.state.list(prefix, after, limit)?)
    }

    /// All entries whose keys begin with `prefix`, in the order of their keys.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn all(&self, prefix: &str) -> Result<Vec<Entry>, BarnError> {
        self.list(prefix, "", usize::MAX)
    }

    /// The entries whose keys begin with `prefix` and come before `before`, last first. An empty `before` stands for the end.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn list_back(
        &self,
        prefix: &str,
        before: &str,
        limit: usize,
    ) -> Result<Vec<Entry>, BarnError> {
        Ok(self.state.list_back(prefix, before, limit)?)
    }

    /// The changes after a revision to keys that begin with `prefix`. `None` if some are forgotten: then list the keys again.
    #[must_use]
    pub(crate) fn changes(&self, revision: u64, prefix: &str) -> Option<Vec<Event>> {
        self.state.history.after(revision, prefix)
    }

    /// The revision of the state, as this member knows it.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn revision(&self) -> Result<u64, BarnError> {
        Ok(self.state.position()?.revision)
    }

    /// Changes with each new revision of the state.
    #[must_use]
    pub(crate) fn revisions(&self) -> watch::Receiver<u64> {
        self.state.history.revisions()
    }

    /// Takes part in the cluster under this address. Others may have forgotten it, or know an earlier address.
    ///
    /// `known` are addresses of members. The leader sends the whole state first, so this can take long.
    ///
    /// # Errors
    /// When this member was removed.
    pub(crate) async fn announce(
        &self,
        identity: &Identity,
        address: &str,
        known: &[String],
    ) -> Result<(), BarnError> {
        let mut wait = Duration::from_millis(100);
        let mut earlier = self
            .members()
            .addresses
            .remove(&self.id)
            .filter(|earlier| earlier != address);
        loop {
            if let Some(earlier) = earlier.take_if(|_| wait > Duration::from_secs(3)) {
                tracing::warn!(target: "runi::waiting", "a new address needs a majority; start the other members, or this one at `{earlier}` again");
            }
            if self
                .members()
                .addresses
                .get(&self.id)
                .is_some_and(|known| known == address)
                && self.voters().contains(&self.id)
            {
                return Ok(());
            }
            if self.leads()
                && let Err(error) = admit(&self.raft, self.id, address).await
            {
                tracing::debug!(%error, "the new address is not stored yet");
            }
            let others: BTreeSet<String> = self
                .members()
                .addresses
                .into_values()
                .chain(known.iter().cloned())
                .collect();
            for other in others.iter().filter(|other| *other != address) {
                match peers::ask_to_admit(identity, other, self.id, address).await {
                    Ok(()) => break,
                    Err(error) if error.code() == Code::PermissionDenied => {
                        return Err(BarnError::Refused(error.message().to_owned()));
                    }
                    Err(error) => tracing::debug!(%error, other, "this member is not admitted yet"),
                }
            }
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(Duration::from_secs(5));
        }
    }

    fn voters(&self) -> BTreeSet<u64> {
        self.raft
            .metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .voter_ids()
            .collect()
    }

    /// Removes a member. It must not come back with the same id.
    ///
    /// # Errors
    /// When this member does not lead.
    pub(crate) async fn remove(&self, id: u64) -> Result<(), BarnError> {
        self.check_room()?;
        let change = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
        self.raft
            .change_membership(change, false)
            .await
            .map(drop)
            .map_err(BarnError::unavailable)
    }

    #[must_use]
    pub(crate) fn members(&self) -> Membership {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let addresses = metrics
            .membership_config
            .membership()
            .nodes()
            .map(|(id, node)| (*id, node.addr.clone()))
            .collect();
        let heartbeats = metrics.heartbeat.iter().flatten();
        let recent = heartbeats
            .filter(|(_, answered)| answered.is_some_and(|answered| answered.elapsed() < QUORUM));
        let connected = recent.map(|(id, _)| *id).chain([self.id]).collect();
        Membership {
            own: self.id,
            leader: metrics.current_leader,
            addresses,
            connected,
        }
    }

    /// Whether this member leads a majority.
    #[must_use]
    pub(crate) fn leads(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // The only member has nobody to ask.
        let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
        metrics.current_leader == Some(self.id)
            && (is_alone
                || metrics
                    .last_quorum_acked
                    .is_some_and(|acked| acked.elapsed() < QUORUM))
    }

    /// The number of records in the audit log, and the hash of the last one.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn audited(&self) -> Result<(u64, [u8; 32]), BarnError> {
        Ok(self.state.position()?.audited)
    }

    pub(crate) fn service(&self) -> MemberService {
        self.service.clone()
    }

    /// Stops taking part, and closes the files.
    pub(crate) async fn close(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "the member did not stop cleanly");
        }
    }
}

/// Lets a member take part, or stores its new address. Only the leader can do this.
async fn admit(raft: &Raft, id: u64, address: &str) -> Result<(), BarnError> {
    let node = BasicNode::new(address);
    let (known, is_voter) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        (
            members.get_node(&id).map(|node| node.addr.clone()),
            members.voter_ids().any(|voter| voter == id),
        )
    };
    if known.as_deref().is_some_and(|known| known != address) {
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, node)]));
        raft.change_membership(change, true)
            .await
            .map_err(BarnError::unavailable)?;
    } else if known.is_none() {
        raft.add_learner(id, node, true)
            .await
            .map_err(BarnError::unavailable)?;
    }
    if !is_voter {
        let change = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
        raft.change_membership(change, true)
            .await
            .map_err(BarnError::unavailable)?;
    }
    Ok(())
}
