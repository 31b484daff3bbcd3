//! Tracks which servers have full disks, and moves leadership away from them.
//!
//! The status is kept in memory, because a full disk could not store it. Every server polls its
//! peers, so a new leader has it immediately.

use super::peers::{PeerClient, PeerNetwork};
use super::{Barn, BarnError, Transaction};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;
use std::time::Duration;
use tokio::sync::watch;

/// The polling interval. Free space is also checked before each write.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the leader waits for a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the other servers may take to replicate a committed entry.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The disk status that a peer reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskStatus {
    Enough,
    Full,
    Unreachable,
}

impl Barn {
    fn disk_statuses(&self) -> MutexGuard<'_, BTreeMap<u64, DiskStatus>> {
        runi_model::lock(&self.disk_statuses)
    }

    /// Whether this replica may fall behind because its disk is full.
    pub(crate) fn is_stale_replica(&self) -> bool {
        *self.disk.is_full.borrow() && !self.is_leader()
    }

    /// Whether `server` and a majority of the voters have answered the last poll.
    pub(super) fn reaches_quorum_with(&self, server: u64) -> bool {
        let voters = self.voters();
        let statuses = self.disk_statuses();
        let is_reachable = |id: &u64| statuses.get(id) != Some(&DiskStatus::Unreachable);
        is_reachable(&server)
            && voters.iter().filter(|id| is_reachable(id)).count() * 2 > voters.len()
    }

    /// Watches whether this server's disk is full.
    pub(crate) fn is_full(&self) -> watch::Receiver<bool> {
        self.disk.is_full.subscribe()
    }

    /// The servers whose disks are full.
    pub(crate) fn full_servers(&self) -> BTreeSet<u64> {
        let own = Some(self.id).filter(|_| *self.disk.is_full.borrow());
        self.disk_statuses()
            .iter()
            .filter(|(_, status)| **status == DiskStatus::Full)
            .map(|(id, _)| *id)
            .chain(own)
            .collect()
    }

    /// Rejects a write before it enters the log, which guarantees that it never commits.
    ///
    /// # Errors
    ///
    /// When too few servers have space, or when this one has none and is about to transfer
    /// leadership.
    pub(crate) fn check_disk_space(&self) -> Result<(), BarnError> {
        let has_space = self.disk.has_space();
        let disk_statuses = self.disk_statuses();
        if has_space
            && !disk_statuses
                .values()
                .any(|status| *status == DiskStatus::Full)
        {
            return Ok(());
        }
        // A server that has just started has not polled its peers yet.
        let can_store = |id: &&u64| {
            if **id == self.id {
                has_space
            } else {
                disk_statuses
                    .get(id)
                    .is_none_or(|status| *status == DiskStatus::Enough)
            }
        };
        let voters = self.voters();
        match voters.iter().filter(can_store).count() * 2 > voters.len() {
            true if has_space => Ok(()),
            true => Err(BarnError::Unavailable),
            false => Err(BarnError::ReadOnly),
        }
    }

    /// Whether the other servers form a quorum that has disk space and can replicate a write right
    /// now. The write is needed because a server that has just died still appears connected.
    ///
    /// # Errors
    /// When this server does not lead a quorum.
    pub(crate) async fn has_quorum_without(&self, server: u64) -> Result<bool, BarnError> {
        let connected = self.servers().connected;
        let full = self.full_servers();
        let mut others = self.voters();
        others.remove(&server);
        let is_majority = |has: &dyn Fn(&u64) -> bool| {
            others
                .iter()
                .filter(|id| has(id) && !full.contains(id))
                .count()
                * 2
                > others.len()
        };
        if !is_majority(&|id| connected.contains(id)) {
            return Ok(false);
        }

        let before = self.raft.metrics().borrow_watched().last_log_index;
        self.commit(Transaction::default()).await?;
        let wait = self.raft.wait(Some(REPLICATION_TIMEOUT));
        let stored = wait.metrics(
            |metrics| {
                let last = |id: &u64| Some(metrics.replication.as_ref()?.get(id)?.as_ref()?.index);
                is_majority(&|id| last(id) > before)
            },
            "a quorum of the other servers",
        );
        Ok(stored.await.is_ok())
    }

    /// Polls the disk status of all servers. Never returns.
    pub(crate) async fn monitor_disks(self) {
        let mut peers = BTreeMap::new();
        loop {
            self.disk.refill();
            let mut others = self.servers().addresses;
            others.remove(&self.id);
            let disk_statuses = poll_disk_statuses(&self.network, &mut peers, &others).await;
            *self.disk_statuses() = disk_statuses;
            // A leader must persist every entry itself.
            if self.is_leader() && matches!(self.check_disk_space(), Err(BarnError::Unavailable)) {
                self.transfer_leadership().await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Transfers leadership, if this server has it. This is much faster than an election.
    pub(crate) async fn transfer_leadership(&self) {
        let connected = self.servers().connected;
        let full = self.full_servers();
        let voters = self.voters();
        let can_lead = |id: &u64| {
            *id != self.id && voters.contains(id) && connected.contains(id) && !full.contains(id)
        };

        // Only the leader knows the replication progress.
        let progress = self
            .raft
            .metrics()
            .borrow_watched()
            .replication
            .clone()
            .unwrap_or_default();
        let furthest = progress
            .into_iter()
            .filter(|(id, _)| can_lead(id))
            .max_by_key(|(_, stored)| stored.map(|stored| stored.index));
        let Some((next, _)) = furthest else { return };

        if self.raft.trigger().transfer_leader(next).await.is_ok() {
            let wait = self.raft.wait(Some(TRANSFER_TIMEOUT));
            let led = wait
                .metrics(
                    |metrics| {
                        metrics
                            .current_leader
                            .is_some_and(|leader| leader != self.id)
                    },
                    "another leader",
                )
                .await;
            if let Err(error) = led {
                tracing::debug!(%error, next, "leadership has not been transferred yet");
            }
        }
    }
}

/// Polls the disk status of the other servers. `peers` caches the connections.
async fn poll_disk_statuses(
    network: &PeerNetwork,
    peers: &mut BTreeMap<u64, PeerClient>,
    others: &BTreeMap<u64, String>,
) -> BTreeMap<u64, DiskStatus> {
    peers.retain(|id, _| others.contains_key(id));
    for (id, address) in others {
        peers
            .entry(*id)
            .or_insert_with(|| network.peer(*id, address));
    }
    let mut requests = Vec::new();
    for (id, peer) in peers {
        requests.push(async move { (*id, peer.disk_status().await) });
    }
    join_all(requests).await.into_iter().collect()
}
