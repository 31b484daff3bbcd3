//! The Barn: a transactional key-value store, replicated with Raft.
//!
//! Consensus comes from [openraft](https://docs.rs/openraft). A write is acknowledged once a quorum
//! has it on disk. Reads are local, and linearizable after [`Barn::catch_up`]. Other layers access
//! values through [`table`].

pub(crate) mod format;
pub(crate) mod idempotency;
pub(crate) mod keys;
pub(crate) mod runs;
pub(crate) mod table;
pub(crate) mod tls;

mod disk;
mod disk_status;
mod history;
mod lease;
mod log;
mod membership;
mod peers;
mod service;
mod snapshot;
mod state;
#[cfg(test)]
pub(crate) mod tests;
mod transaction;

pub(crate) use history::KeyEvent;
pub(crate) use peers::{ADMIT, RAFT_PATH_PREFIX};
pub(crate) use service::RaftService;
pub(crate) use snapshot::{parts, restore, salvage};
pub(crate) use state::{AUDIT, audit_hash};
pub(crate) use transaction::{Transaction, TransactionOutcome};

use disk::DiskReserve;
use format::NewerFormat;
use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, Config, Instant, ReadPolicy, SnapshotPolicy};
use redb::ReadableDatabase;
use runi_api::leader_unavailable;
use runi_model::diagnostics::cluster as codes;
use state::{RawEntry, StateMachine, StateReader};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tls::NodeIdentity;
use tokio::sync::watch;
use tonic::Status;

openraft::declare_raft_types!(
    pub(crate) RaftTypes:
        D = Transaction,
        R = TransactionOutcome,
        NodeId = u64,
        Node = BasicNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

type Raft = openraft::Raft<RaftTypes, StateMachine>;

/// How long a call waits for a quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
/// A leader that has not heard from a quorum within this time no longer acts as leader.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);

fn other(error: impl ToString) -> io::Error {
    io::Error::other(error.to_string())
}

/// Why the replicated store cannot serve a read or a write.
#[derive(Debug, thiserror::Error)]
pub enum BarnError {
    /// There is no leader, or it has lost its quorum.
    #[error("the cluster has no leader: a majority of its servers must be reachable")]
    Unavailable,
    /// Too few servers have free disk space. The change was not made.
    #[error(
        "the cluster is read-only, because too few servers have free disk space; see `runi \
         cluster status`"
    )]
    ReadOnly,
    /// A new replica needs more free space than its directory has.
    #[error("`{}` needs 100 MB of free space; free some, or use `--state`", .0.display())]
    InsufficientSpace(PathBuf),
    /// The leader does not admit this server to the Raft group, because it was removed.
    #[error("{}", .0.message())]
    NotAdmitted(tonic::Status),
    /// This server's files cannot be read or written.
    #[error("cannot access the cluster state: {0}")]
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
    /// The error code for `runi explain`, if there is one.
    #[must_use]
    pub fn code(&self) -> Option<&'static str> {
        match self {
            Self::ReadOnly => Some(codes::READ_ONLY.id),
            Self::Newer(_) => Some(codes::NEWER_FORMAT.id),
            _ => None,
        }
    }

    fn unavailable(error: impl ToString) -> Self {
        tracing::debug!(error = error.to_string(), "no quorum");
        Self::Unavailable
    }
}

/// The Raft group as this server sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RaftMembership {
    pub own: u64,
    pub leader: Option<u64>,
    /// The addresses of all servers.
    pub addresses: BTreeMap<u64, String>,
    /// The servers that recently acknowledged a heartbeat. Only the leader knows this.
    pub connected: BTreeSet<u64>,
}

/// A handle to the local replica. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Barn {
    raft: Raft,
    state: StateReader,
    id: u64,
    directory: Arc<Path>,
    service: RaftService,
    removed: membership::RemovedServers,
    network: peers::PeerNetwork,
    disk: Arc<DiskReserve>,
    /// The last reported disk status of each peer.
    disk_statuses: Arc<Mutex<BTreeMap<u64, disk_status::DiskStatus>>>,
}

impl Barn {
    /// Opens or creates a replica. The bootstrap node of a new cluster passes its address as
    /// `bootstrap`. With `has_started`, the existing files must be complete.
    ///
    /// # Errors
    /// When the directory cannot be used, or a part of the state is missing.
    pub(crate) async fn open(
        directory: &Path,
        identity: Arc<NodeIdentity>,
        id: u64,
        bootstrap: Option<&str>,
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
            // A run takes about five entries, so the log covers a few thousand runs.
            snapshot_policy: SnapshotPolicy::LogsSinceLast(20_000),
            max_in_snapshot_log_to_keep: 5_000,
            purge_batch_size: 256,
            ..Config::default()
        };

        let disk = Arc::new(DiskReserve::open(directory));
        if !has_started && !disk.has_space() {
            return Err(BarnError::InsufficientSpace(directory.to_owned()));
        }

        let log = log::LogStore::open(&directory.join("log"), Arc::clone(&disk))?;
        let state_machine = StateMachine::open(directory, log.clone())?;
        if has_started {
            state_machine.check()?;
        }

        let state = state_machine.state.clone();
        let config = Arc::new(config.validate().map_err(other)?);
        let network = peers::PeerNetwork {
            identity,
            addresses: state_machine.addresses.clone(),
        };
        let raft = Raft::new(id, config, network.clone(), log, state_machine)
            .await
            .map_err(other)?;

        if let Some(address) = bootstrap
            && !raft.is_initialized().await.map_err(other)?
        {
            raft.initialize(BTreeMap::from([(id, BasicNode::new(address))]))
                .await
                .map_err(other)?;
        }

        let removed = membership::RemovedServers::default();
        let service = RaftService::new(
            id,
            raft.clone(),
            directory.to_owned(),
            Arc::clone(&disk),
            removed.clone(),
        );
        Ok(Self {
            raft,
            state,
            id,
            directory: directory.into(),
            service,
            removed,
            network,
            disk,
            disk_statuses: Arc::default(),
        })
    }

    /// Waits until a leader is elected.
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

    /// Takes a snapshot and purges the log. New servers then receive the snapshot, including
    /// restored data that was never in the log.
    ///
    /// # Errors
    /// When this server stops.
    pub(crate) async fn compact(&self) -> Result<(), BarnError> {
        let trigger = self.raft.trigger();
        let wait = self.raft.wait(None);
        let applied = wait
            .applied_index_at_least(Some(1), "the first entries")
            .await
            .map_err(BarnError::unavailable)?
            .last_applied;
        trigger.snapshot().await.map_err(other)?;
        wait.metrics(|metrics| metrics.snapshot >= applied, "a snapshot")
            .await
            .map_err(BarnError::unavailable)?;
        trigger
            .purge_log(applied.map_or(0, |applied| applied.index))
            .await
            .map_err(other)?;
        wait.metrics(|metrics| metrics.purged >= applied, "the log to be purged")
            .await
            .map(drop)
            .map_err(BarnError::unavailable)
    }

    /// Waits for a fatal Raft error, such as a disk failure, and returns its message.
    pub(crate) async fn failure(&self) -> String {
        let mut metrics = self.raft.metrics();
        loop {
            if let Err(error) = &metrics.borrow_watched().running_state {
                return error.to_string();
            }
            if metrics.changed().await.is_err() {
                return "Raft has stopped".to_owned();
            }
        }
    }

    /// Commits a transaction atomically if its conditions hold.
    ///
    /// # Errors
    /// When no quorum acknowledges it in time. It may still commit later, so its conditions must
    /// make a retry safe.
    pub(crate) async fn commit(
        &self,
        transaction: Transaction,
    ) -> Result<TransactionOutcome, BarnError> {
        self.check_disk_space()?;
        let written =
            tokio::time::timeout(QUORUM_TIMEOUT, self.raft.client_write(transaction)).await;
        let written = written.map_err(|_| BarnError::unavailable("the leader has no quorum"))?;
        written
            .map(|response| response.data)
            .map_err(BarnError::unavailable)
    }

    /// A read barrier (ReadIndex): waits until every previously acknowledged write is applied
    /// locally.
    ///
    /// # Errors
    ///
    /// When this server is not the leader of a quorum.
    pub(crate) async fn catch_up(&self) -> Result<(), BarnError> {
        let read = tokio::time::timeout(
            QUORUM_TIMEOUT,
            self.raft.ensure_linearizable(ReadPolicy::ReadIndex),
        )
        .await;
        read.map_err(|_| BarnError::unavailable("the leader has no quorum"))?
            .map(drop)
            .map_err(BarnError::unavailable)
    }

    /// Whether this server was just elected, and may not have applied all entries of its
    /// predecessor.
    pub(crate) fn is_new_leader(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(self.id)
            && metrics
                .last_applied
                .is_none_or(|applied| applied.leader_id.term < metrics.current_term)
    }

    /// Writes a snapshot to a temporary file without blocking writes. It is beside the replica,
    /// because it is not encrypted.
    ///
    /// # Errors
    /// When the state cannot be read, or the file cannot be written.
    pub(crate) async fn temporary_snapshot(&self) -> Result<tempfile::TempPath, BarnError> {
        let database = Arc::clone(&self.state.database);
        // The next start removes files with this prefix.
        let mut builder = tempfile::Builder::new();
        let file = builder
            .prefix(peers::RECEIVED)
            .tempfile_in(&self.directory)?;
        let path = file.into_temp_path();

        let copy =
            move || snapshot::write(&database.begin_read().map_err(other)?, &path).map(|()| path);
        Ok(tokio::task::spawn_blocking(copy).await.map_err(other)??)
    }

    /// Reads a key from the local replica. See [`Self::catch_up`].
    ///
    /// # Errors
    /// When the state cannot be read.
    fn get(&self, key: &str) -> Result<Option<RawEntry>, BarnError> {
        Ok(self.state.get(key)?)
    }

    /// The entries with `prefix` that sort after `after`, in key order.
    ///
    /// # Errors
    /// When the state cannot be read.
    fn list(&self, prefix: &str, after: &str, limit: usize) -> Result<Vec<RawEntry>, BarnError> {
        Ok(self.state.list(prefix, after, limit)?)
    }

    /// The entries with `prefix` that sort before `before`, in reverse order. An empty `before`
    /// starts at the end.
    ///
    /// # Errors
    /// When the state cannot be read.
    fn list_back(
        &self,
        prefix: &str,
        before: &str,
        limit: usize,
    ) -> Result<Vec<RawEntry>, BarnError> {
        Ok(self.state.list_back(prefix, before, limit)?)
    }

    /// The changes to keys with `prefix` after `revision`. `None` if some were evicted, in which
    /// case the caller must list the keys again.
    #[must_use]
    pub(crate) fn changes(&self, revision: u64, prefix: &str) -> Option<Vec<KeyEvent>> {
        self.state.history.after(revision, prefix)
    }

    /// The revision of the local replica.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn revision(&self) -> Result<u64, BarnError> {
        Ok(self.state.applied_state()?.revision)
    }

    /// Watches the revision of the local replica.
    #[must_use]
    pub(crate) fn revisions(&self) -> watch::Receiver<u64> {
        self.state.history.revisions()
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

    #[must_use]
    pub(crate) fn servers(&self) -> RaftMembership {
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
            .filter(|(_, acked)| acked.is_some_and(|acked| acked.elapsed() < HEARTBEAT_TIMEOUT));
        let connected = recent.map(|(id, _)| *id).chain([self.id]).collect();
        RaftMembership {
            own: self.id,
            leader: metrics.current_leader,
            addresses,
            connected,
        }
    }

    /// Whether this server leads a quorum, or follows a leader.
    pub(crate) fn has_leader(&self) -> bool {
        let servers = self.servers();
        // With pre-voting, a follower that is cut off keeps its last leader.
        let follows = |leader| leader != servers.own && self.reaches_quorum_with(leader);
        self.is_leader() || servers.leader.is_some_and(follows)
    }

    /// Whether this server leads a quorum.
    #[must_use]
    pub(crate) fn is_leader(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // A single server is its own quorum.
        let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
        metrics.current_leader == Some(self.id)
            && (is_alone
                || metrics
                    .last_quorum_acked
                    .is_some_and(|acked| acked.elapsed() < HEARTBEAT_TIMEOUT))
    }

    /// The number of records in the audit log, and the hash of the last one.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn audited(&self) -> Result<(u64, [u8; 32]), BarnError> {
        Ok(self.state.applied_state()?.audited)
    }

    pub(crate) fn service(&self) -> RaftService {
        self.service.clone()
    }

    /// Shuts down Raft and closes the files.
    pub(crate) async fn close(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "the server did not stop cleanly");
        }
    }
}

/// Maps store errors to gRPC status codes.
impl From<BarnError> for Status {
    fn from(error: BarnError) -> Self {
        let message = error
            .code()
            .map_or_else(|| error.to_string(), |code| format!("{code}: {error}"));
        match error {
            BarnError::ReadOnly => Self::resource_exhausted(message),
            BarnError::Unavailable => leader_unavailable(message),
            BarnError::InsufficientSpace(_) | BarnError::NotAdmitted(_) | BarnError::Newer(_) => {
                Self::failed_precondition(message)
            }
            BarnError::Storage(_) => Self::internal(message),
        }
    }
}
