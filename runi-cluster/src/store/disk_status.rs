//! Tracks which servers have full disks, and moves leadership away from them.
//!
//! This is only in memory, because a full disk could not store it. Each server asks all others, so
//! that a new leader knows it at once.

use super::peers::{PeerClient, PeerNetwork};
use super::{Barn, BarnError, Transaction};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;
use std::time::Duration;
use tokio::sync::watch;

/// How often the disks are measured, besides before each write.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a leader waits until another server has taken over.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the other servers may take to store a change that a quorum has.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);

/// What another server has said about its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskStatus {
    Enough,
    Full,
    NoAnswer,
}

impl Barn {
    fn disk_statuses(&self) -> MutexGuard<'_, BTreeMap<u64, DiskStatus>> {
        runi_model::lock(&self.disk_statuses)
    }

    /// Whether the others may change the state without this server, because its disk is full.
    pub(crate) fn is_stale_replica(&self) -> bool {
        *self.disk.is_full.borrow() && !self.is_leader()
    }

    /// Whether this server's disk is full.
    pub(crate) fn is_full(&self) -> watch::Receiver<bool> {
        self.disk.is_full.subscribe()
    }

    /// The servers whose disks are full.
    pub(crate) fn full_servers(&self) -> BTreeSet<u64> {
        let own = Some(self.id).filter(|_| *self.disk.is_full.borrow());
        self.disk_statuses()
            .iter()
            .filter(|(_, room)| **room == DiskStatus::Full)
            .map(|(id, _)| *id)
            .chain(own)
            .collect()
    }

    /// Rejects a change before it gets into the log, so that it is certain not to be made later.
    ///
    /// # Errors
    /// When too few servers can store it, or when this one cannot and another one is about to lead.
    pub(crate) fn check_disk_space(&self) -> Result<(), BarnError> {
        let has_room = self.disk.has_space();
        let disk_statuses = self.disk_statuses();
        if has_room && !disk_statuses.values().any(|room| *room == DiskStatus::Full) {
            return Ok(());
        }
        // A server that has just started has not asked the others yet.
        let can_store = |id: &&u64| {
            if **id == self.id {
                has_room
            } else {
                disk_statuses
                    .get(id)
                    .is_none_or(|room| *room == DiskStatus::Enough)
            }
        };
        let voters = self.voters();
        match voters.iter().filter(can_store).count() * 2 > voters.len() {
            true if has_room => Ok(()),
            true => Err(BarnError::Unavailable),
            false => Err(BarnError::ReadOnly),
        }
    }

    /// Whether a quorum of the other servers has space, and stores a change now. A server that has
    /// just died still counts as connected.
    ///
    /// # Errors
    /// When this server does not lead a quorum.
    pub(crate) async fn has_quorum_without(&self, server: u64) -> Result<bool, BarnError> {
        let (connected, full, mut others) =
            (self.servers().connected, self.full_servers(), self.voters());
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
            "a majority of the others",
        );
        Ok(stored.await.is_ok())
    }

    /// The background loop. It never returns.
    pub(crate) async fn monitor_disks(self) {
        let mut peers = BTreeMap::new();
        loop {
            self.disk.refill();
            let mut others = self.servers().addresses;
            others.remove(&self.id);
            let disk_statuses = ask(&self.network, &mut peers, &others).await;
            *self.disk_statuses() = disk_statuses;
            // A leader has to store each change itself.
            if self.is_leader() && matches!(self.check_disk_space(), Err(BarnError::Unavailable)) {
                self.transfer_leadership().await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Transfers leadership, if this server has it. This is much faster than an election.
    pub(crate) async fn transfer_leadership(&self) {
        let (connected, full, voters) =
            (self.servers().connected, self.full_servers(), self.voters());
        let can_lead = |id: &u64| {
            *id != self.id && voters.contains(id) && connected.contains(id) && !full.contains(id)
        };

        // Only a leader knows how far the others are.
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
                tracing::debug!(%error, next, "the other server has not taken over yet");
            }
        }
    }
}

/// Asks the other servers. `peers` keeps the connections to them.
async fn ask(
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
    let mut asked = Vec::new();
    for (id, peer) in peers {
        asked.push(async move { (*id, peer.room().await) });
    }
    join_all(asked).await.into_iter().collect()
}
