//! The Raft log. Entries and votes are acknowledged only after `fsync`.

use super::disk::DiskReserve;
use super::transaction::Transaction;
use super::{RaftTypes, other};
use openraft::alias::{CommittedLeaderIdOf, EntryOf, LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{BasicNode, EntryPayload, RaftLogReader};
use raft_log::Types as _;
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::{Decode, Encode};
use std::io::{self, Read, Write};
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;

type LogId = LogIdOf<RaftTypes>;
type Vote = VoteOf<RaftTypes>;

/// The log segment size in bytes. Only complete segments can be purged or evicted from the cache.
const SEGMENT_SIZE: usize = 16 << 20;
/// The maximum size of one replication batch, in bytes.
const MAX_REPLICATION_BYTES: u64 = 8 << 20;
/// The group commit window.
const BATCH_TIME: Duration = Duration::from_micros(50);

/// The term, whether a quorum has accepted the vote, and the candidate. `raft-log` orders votes by
/// these parts, in this order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd)]
pub(super) struct StoredVote(u64, bool, u64);

impl Encode for StoredVote {
    fn encode<W: Write>(&self, mut writer: W) -> io::Result<usize> {
        Ok(self.0.encode(&mut writer)?
            + u64::from(self.1).encode(&mut writer)?
            + self.2.encode(&mut writer)?)
    }
}

impl Decode for StoredVote {
    fn decode<R: Read>(mut reader: R) -> io::Result<Self> {
        Ok(Self(
            u64::decode(&mut reader)?,
            u64::decode(&mut reader)? != 0,
            u64::decode(&mut reader)?,
        ))
    }
}

#[derive(Debug, Clone)]
pub(super) struct LogEntryPayload(EntryPayload<Transaction, u64, BasicNode>);

impl Encode for LogEntryPayload {
    fn encode<W: Write>(&self, writer: W) -> io::Result<usize> {
        postcard::to_stdvec(&self.0).map_err(other)?.encode(writer)
    }
}

impl Decode for LogEntryPayload {
    fn decode<R: Read>(reader: R) -> io::Result<Self> {
        postcard::from_bytes(&Vec::<u8>::decode(reader)?)
            .map(Self)
            .map_err(other)
    }
}

/// A waiter for a log flush.
pub(super) enum FlushWaiter {
    Openraft(IOFlushed<RaftTypes>),
    Caller(oneshot::Sender<io::Result<()>>),
}

impl raft_log::Callback for FlushWaiter {
    fn send(self, result: io::Result<()>) {
        match self {
            Self::Openraft(flushed) => flushed.io_completed(result),
            Self::Caller(caller) => drop(caller.send(result)),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct WalTypes;

impl raft_log::Types for WalTypes {
    /// The term and the index.
    type LogId = (u64, u64);
    type LogPayload = LogEntryPayload;
    type Vote = StoredVote;
    type Callback = FlushWaiter;
    type UserData = u64;

    fn log_index(id: &(u64, u64)) -> u64 {
        id.1
    }

    fn payload_size(payload: &LogEntryPayload) -> u64 {
        size(&payload.0)
    }
}

/// The approximate size of an entry in bytes.
pub(super) fn size(payload: &EntryPayload<Transaction, u64, BasicNode>) -> u64 {
    match payload {
        EntryPayload::Normal(transaction) => transaction.size(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 64,
    }
}

fn stored(id: &LogId) -> (u64, u64) {
    (id.leader_id.term, id.index)
}

fn log_id((term, index): (u64, u64)) -> LogId {
    LogId {
        leader_id: CommittedLeaderIdOf::<RaftTypes>::new(term),
        index,
    }
}

#[derive(Clone)]
pub(super) struct LogStore {
    entries: Arc<Mutex<raft_log::RaftLog<WalTypes>>>,
    pub(super) disk: Arc<DiskReserve>,
}

impl LogStore {
    pub(super) fn open(directory: &Path, disk: Arc<DiskReserve>) -> io::Result<Self> {
        std::fs::create_dir_all(directory)?;
        let mut config = raft_log::Config::new(directory.display().to_string());
        config.wal.chunk_max_size = Some(SEGMENT_SIZE);
        config.wal.flush_batch_wait = Some(BATCH_TIME);
        config.log_cache_capacity = Some(SEGMENT_SIZE);
        let entries =
            raft_log::RaftLog::open(Arc::new(config)).map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock => io::Error::new(
                    error.kind(),
                    "another process has locked this state directory; to run another node on \
                     this host, add `--state DIR`",
                ),
                _ => error,
            })?;
        Ok(Self {
            entries: Arc::new(Mutex::new(entries)),
            disk,
        })
    }

    /// Whether the log has a vote and every entry after `applied`. Entries up to `copied` came in a
    /// snapshot and may be absent.
    pub(super) fn reaches(&self, applied: Option<LogId>, copied: Option<LogId>) -> bool {
        let log = self.lock();
        let state = log.log_state();
        let applied = applied.as_ref().map(stored);
        let last = state.last().copied().max(copied.as_ref().map(stored));
        state
            .vote()
            .is_some_and(|vote| applied.is_none_or(|applied| vote.0 >= applied.0))
            && applied <= last
            && state.purged() <= applied.as_ref()
    }

    /// Flushes the log to disk.
    pub(super) async fn sync(&self) -> io::Result<()> {
        self.write(|_| Ok(())).await
    }

    fn lock(&self) -> MutexGuard<'_, raft_log::RaftLog<WalTypes>> {
        runi_model::lock(&self.entries)
    }

    /// Applies a change and waits until it is durable.
    async fn write(
        &self,
        change: impl FnOnce(&mut raft_log::RaftLog<WalTypes>) -> io::Result<()>,
    ) -> io::Result<()> {
        self.disk.release_reserve(0);
        let (sender, receiver) = oneshot::channel();
        {
            let mut log = self.lock();
            change(&mut log)?;
            log.flush(true, Some(FlushWaiter::Caller(sender)))?;
        }
        receiver.await.map_err(other)?
    }
}

impl RaftLogReader<RaftTypes> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + std::fmt::Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<RaftTypes>>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        if start >= end {
            return Ok(Vec::new());
        }

        let entry = |read: io::Result<((u64, u64), LogEntryPayload)>| {
            read.map(|(id, payload)| openraft::Entry {
                log_id: log_id(id),
                payload: payload.0,
            })
        };
        self.lock().read(start, end).map(entry).collect()
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<EntryOf<RaftTypes>>> {
        let (mut entries, mut size) = (Vec::new(), 0);
        for read in self.lock().read(start, end) {
            let (id, payload) = read?;
            size += WalTypes::payload_size(&payload);
            if size > MAX_REPLICATION_BYTES && !entries.is_empty() {
                break;
            }
            entries.push(openraft::Entry {
                log_id: log_id(id),
                payload: payload.0,
            });
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote = |vote: &StoredVote| match vote.1 {
            true => Vote::new_committed(vote.0, vote.2),
            false => Vote::new(vote.0, vote.2),
        };
        Ok(self.lock().log_state().vote().map(vote))
    }
}

impl RaftLogStorage<RaftTypes> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<RaftTypes>> {
        let log = self.lock();
        let state = log.log_state();
        Ok(LogState {
            last_purged_log_id: state.purged().copied().map(log_id),
            last_log_id: state.last().copied().map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = StoredVote(
            vote.leader_id.term,
            vote.committed,
            vote.leader_id.voted_for,
        );
        self.write(|log| log.save_vote(vote).map(drop)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed.as_ref().map(stored) else {
            return Ok(());
        };
        let mut log = self.lock();
        // `raft-log` rejects a commit index that decreases or exceeds the last entry.
        if Some(&committed) > log.log_state().committed()
            && Some(&committed) <= log.log_state().last()
        {
            self.disk.release_reserve(0);
            log.commit(committed)?;
            log.flush(false, None)?;
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.lock().log_state().committed().copied().map(log_id))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<RaftTypes>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<RaftTypes>> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        self.disk
            .release_reserve(entries.iter().map(|entry| size(&entry.payload)).sum());
        let mut log = self.lock();
        log.append(
            entries
                .into_iter()
                .map(|entry| (stored(&entry.log_id), LogEntryPayload(entry.payload))),
        )?;
        log.flush(true, Some(FlushWaiter::Openraft(flushed)))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let next = last.map_or(0, |last| last.index + 1);
        let remove = |log: &mut raft_log::RaftLog<WalTypes>| match log.log_state().last() {
            Some(last) if last.1 >= next => log.truncate(next).map(drop),
            _ => Ok(()),
        };
        self.write(remove).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.write(|log| log.purge(stored(&upto)).map(drop)).await
    }
}
