//! Which members have room on their disks, and what the leader does about those that have none.
//!
//! This is only in memory, because a full disk could not store it. Each member asks all others, so that a new leader knows it at once.

use super::peers::{Network, Peer};
use super::{Barn, BarnError, Transaction};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;
use std::time::Duration;
use tokio::sync::watch;

/// How often the disks are measured, besides before each write.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a leader waits until another member has taken over.
const HANDOVER: Duration = Duration::from_secs(3);
/// How long the other members may take to store a change that a majority has.
const STORED: Duration = Duration::from_secs(2);

/// What another member has said about its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Enough,
    Full,
    NoAnswer,
}

impl Barn {
    fn rooms(&self) -> MutexGuard<'_, BTreeMap<u64, Room>> {
        runi_model::lock(&self.rooms)
    }

    /// Whether the others may change the state without this member, because its disk is full.
    pub(crate) fn is_left_behind(&self) -> bool {
        *self.disk.is_full.borrow() && !self.leads()
    }

    /// Whether the disk of this member is full.
    pub(crate) fn is_full(&self) -> watch::Receiver<bool> {
        self.disk.is_full.subscribe()
    }

    /// The members whose disks are full.
    pub(crate) fn full_members(&self) -> BTreeSet<u64> {
        let own = Some(self.id).filter(|_| *self.disk.is_full.borrow());
        self.rooms()
            .iter()
            .filter(|(_, room)| **room == Room::Full)
            .map(|(id, _)| *id)
            .chain(own)
            .collect()
    }

    /// Refuses a change before it gets into the log, so that it is certain not to be made later.
    ///
    /// # Errors
    /// When too few members can store it, or when this one cannot and another one is about to lead.
    pub(crate) fn check_room(&self) -> Result<(), BarnError> {
        let has_room = self.disk.has_room();
        let rooms = self.rooms();
        if has_room && !rooms.values().any(|room| *room == Room::Full) {
            return Ok(());
        }
        // A member that has just started has not asked the others yet.
        let can_store = |id: &&u64| {
            if **id == self.id {
                has_room
            } else {
                rooms.get(id).is_none_or(|room| *room == Room::Enough)
            }
        };
        let voters = self.voters();
        match voters.iter().filter(can_store).count() * 2 > voters.len() {
            true if has_room => Ok(()),
            true => Err(BarnError::Unavailable),
            false => Err(BarnError::ReadOnly),
        }
    }

    /// Whether a majority of the other members has room, and stores a change now. A member that has just died still counts as connected.
    ///
    /// # Errors
    /// When this member does not lead a majority.
    pub(crate) async fn works_without(&self, member: u64) -> Result<bool, BarnError> {
        let (connected, full, mut others) =
            (self.members().connected, self.full_members(), self.voters());
        others.remove(&member);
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
        let wait = self.raft.wait(Some(STORED));
        let stored = wait.metrics(
            |metrics| {
                let last = |id: &u64| Some(metrics.replication.as_ref()?.get(id)?.as_ref()?.index);
                is_majority(&|id| last(id) > before)
            },
            "a majority of the others",
        );
        Ok(stored.await.is_ok())
    }

    /// Works until the process ends.
    pub(crate) async fn watch_disks(self) {
        let mut peers = BTreeMap::new();
        loop {
            self.disk.refill();
            let mut others = self.members().addresses;
            others.remove(&self.id);
            let rooms = ask(&self.network, &mut peers, &others).await;
            *self.rooms() = rooms;
            // A leader has to store each change itself.
            if self.leads() && matches!(self.check_room(), Err(BarnError::Unavailable)) {
                self.hand_over().await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Lets another member lead, if this one does. This is much faster than an election.
    pub(crate) async fn hand_over(&self) {
        let (connected, full, voters) =
            (self.members().connected, self.full_members(), self.voters());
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
            let wait = self.raft.wait(Some(HANDOVER));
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
                tracing::debug!(%error, next, "the other member has not taken over yet");
            }
        }
    }
}

/// Asks the other members. `peers` keeps the connections to them.
async fn ask(
    network: &Network,
    peers: &mut BTreeMap<u64, Peer>,
    others: &BTreeMap<u64, String>,
) -> BTreeMap<u64, Room> {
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
