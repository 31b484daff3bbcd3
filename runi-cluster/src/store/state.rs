//! The Raft state machine, stored in `redb`.
//!
//! After a crash, the state is rebuilt from the log, so it needs an `fsync` only about once a
//! second.

use super::format::{self, FORMAT};
use super::history::{ChangeHistory, KeyEvent};
use super::lease::{self, LeaseWriter};
use super::log::{LogStore, size};
use super::peers::{PeerAddresses, RECEIVED};
use super::snapshot::{SnapshotBuilder, SnapshotFile};
use super::transaction::{Transaction, TransactionOutcome};
use super::{RaftTypes, other};
use futures::{Stream, StreamExt};
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, StoredMembership};
use redb::{
    AccessGuard, Database, DatabaseError, Durability, ReadableDatabase, ReadableTable,
    StorageError, TableDefinition, WriteTransaction,
};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The revision of the last change in 8 bytes, then the value.
pub(super) const VALUES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("values");
/// One entry: the [`AppliedState`].
pub(super) const APPLIED_STATE: TableDefinition<'_, (), &[u8]> =
    TableDefinition::new("applied_state");

/// The key prefix of the audit log. Sequence numbers have no gaps, and each value begins with the
/// record's hash.
pub(crate) const AUDIT: &str = "audit/";

/// The database file name.
pub(super) const DATABASE: &str = "state.redb";

const CACHE_SIZE: usize = 32 << 20;
/// The maximum time between flushes.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The metadata of the state machine, as of the last applied entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct AppliedState {
    /// The format version. It must remain the first field.
    format: u32,
    pub(super) applied: Option<LogIdOf<RaftTypes>>,
    pub(super) servers: StoredMembershipOf<RaftTypes>,
    /// The number of transactions that changed the state.
    pub(super) revision: u64,
    /// The number of records in the audit log, and the hash of the last one.
    pub(super) audited: (u64, [u8; 32]),
}

impl Default for AppliedState {
    fn default() -> Self {
        Self {
            format: FORMAT,
            applied: None,
            servers: StoredMembershipOf::<RaftTypes>::default(),
            revision: 0,
            audited: (0, [0; 32]),
        }
    }
}

impl AppliedState {
    pub(super) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let (found, _) = postcard::take_from_bytes(bytes).map_err(other)?;
        format::check(found, "the cluster state")?;
        postcard::from_bytes(bytes).map_err(other)
    }

    /// Clears the Raft metadata of the old cluster.
    pub(super) fn for_new_cluster(self) -> Self {
        Self {
            applied: None,
            servers: StoredMembershipOf::<RaftTypes>::default(),
            ..self
        }
    }
}

/// A key, its value, and the revision of its last change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RawEntry {
    pub key: String,
    pub revision: u64,
    pub value: Vec<u8>,
}

impl RawEntry {
    fn new(key: &str, stored: &[u8]) -> io::Result<Self> {
        let (revision, value) = stored
            .split_first_chunk::<8>()
            .ok_or_else(|| other(format!("the value of `{key}` is damaged")))?;
        Ok(Self {
            key: key.to_owned(),
            revision: u64::from_be_bytes(*revision),
            value: value.to_vec(),
        })
    }
}

/// Reads this server's state.
#[derive(Clone)]
pub(super) struct StateReader {
    pub(super) database: Arc<Database>,
    pub(super) history: Arc<ChangeHistory>,
}

impl StateReader {
    pub(super) fn applied_state(&self) -> io::Result<AppliedState> {
        read_applied_state(
            &self
                .database
                .begin_read()
                .map_err(other)?
                .open_table(APPLIED_STATE)
                .map_err(other)?,
        )
    }

    pub(super) fn get(&self, key: &str) -> io::Result<Option<RawEntry>> {
        let values = self
            .database
            .begin_read()
            .map_err(other)?
            .open_table(VALUES)
            .map_err(other)?;
        entry(&values, key)
    }

    /// The entries with `prefix` that sort after `after`.
    pub(super) fn list(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> io::Result<Vec<RawEntry>> {
        let values = self
            .database
            .begin_read()
            .map_err(other)?
            .open_table(VALUES)
            .map_err(other)?;
        let start = if after > prefix {
            Bound::Excluded(after)
        } else {
            Bound::Included(prefix)
        };
        entries_with(
            prefix,
            values.range((start, Bound::Unbounded)).map_err(other)?,
            limit,
        )
    }

    /// The entries with `prefix` that sort before `before`, in reverse order. An empty `before`
    /// starts at the end.
    pub(super) fn list_back(
        &self,
        prefix: &str,
        before: &str,
        limit: usize,
    ) -> io::Result<Vec<RawEntry>> {
        let values = self
            .database
            .begin_read()
            .map_err(other)?
            .open_table(VALUES)
            .map_err(other)?;

        let end = format!("{prefix}{}", char::MAX);
        let end = if before.is_empty() {
            end.as_str()
        } else {
            before
        };
        if end <= prefix {
            return Ok(Vec::new());
        }
        entries_with(
            prefix,
            values.range(prefix..end).map_err(other)?.rev(),
            limit,
        )
    }
}

pub(super) fn entry(
    values: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &str,
) -> io::Result<Option<RawEntry>> {
    values
        .get(key)
        .map_err(other)?
        .map(|stored| RawEntry::new(key, stored.value()))
        .transpose()
}

type GuardedEntry<'a> = (
    AccessGuard<'a, &'static str>,
    AccessGuard<'a, &'static [u8]>,
);

/// Reads entries up to the first whose key does not begin with `prefix`.
pub(super) fn entries_with<'a>(
    prefix: &str,
    range: impl Iterator<Item = Result<GuardedEntry<'a>, StorageError>>,
    limit: usize,
) -> io::Result<Vec<RawEntry>> {
    let mut entries = Vec::new();
    for stored in range.take(limit) {
        let (key, value) = stored.map_err(other)?;
        if !key.value().starts_with(prefix) {
            break;
        }
        entries.push(RawEntry::new(key.value(), value.value())?);
    }
    Ok(entries)
}

fn read_applied_state(table: &impl ReadableTable<(), &'static [u8]>) -> io::Result<AppliedState> {
    match table.get(()).map_err(other)? {
        Some(stored) => AppliedState::decode(stored.value()),
        None => Ok(AppliedState::default()),
    }
}

/// Applies the replicated log.
pub(super) struct StateMachine {
    pub(super) state: StateReader,
    directory: PathBuf,
    /// The log must be durable before the state is, or a restart could violate Raft's safety
    /// guarantees.
    log: LogStore,
    applied_state: AppliedState,
    synced: Instant,
    /// The approximate number of bytes written since the last flush.
    unsynced: u64,
    pub(super) addresses: PeerAddresses,
}

impl StateMachine {
    pub(super) fn open(directory: &Path, log: LogStore) -> io::Result<Self> {
        remove_incomplete(directory)?;
        let database = redb::Builder::new()
            .set_cache_size(CACHE_SIZE)
            .set_check_integrity_on_open(true)
            .create(directory.join(DATABASE));
        let database = database.map_err(|error| match error {
            DatabaseError::Storage(StorageError::Corrupted(reason)) => {
                io::Error::new(io::ErrorKind::InvalidData, reason)
            }
            error => other(error),
        })?;

        let change = database.begin_write().map_err(other)?;
        let applied_state = {
            let mut table = change.open_table(APPLIED_STATE).map_err(other)?;
            let applied_state = read_applied_state(&table)?;
            // Even an empty state stores its metadata, so that it can be snapshotted.
            table
                .insert(
                    (),
                    postcard::to_stdvec(&applied_state)
                        .map_err(other)?
                        .as_slice(),
                )
                .map_err(other)?;
            change.open_table(VALUES).map_err(other)?;
            applied_state
        };
        change.commit().map_err(other)?;

        let state = StateReader {
            database: Arc::new(database),
            history: Arc::new(ChangeHistory::starting_at(applied_state.revision)),
        };
        Ok(Self {
            state,
            directory: directory.to_owned(),
            log,
            applied_state,
            synced: Instant::now(),
            unsynced: 0,
            addresses: PeerAddresses::default(),
        })
    }

    /// Rejects a state whose log is incomplete.
    pub(super) fn check(&self) -> io::Result<()> {
        let copied = SnapshotFile::current(&self.directory)?.and_then(|copy| copy.meta.last_log_id);
        match self.log.reaches(self.applied_state.applied, copied) {
            true => Ok(()),
            false => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "part of the state is missing",
            )),
        }
    }

    pub(super) fn apply_all(
        &mut self,
        entries: &[EntryOf<RaftTypes>],
    ) -> io::Result<Vec<TransactionOutcome>> {
        // redb rounds up value sizes, by at most a factor of two.
        self.unsynced += entries
            .iter()
            .map(|entry| 2 * size(&entry.payload))
            .sum::<u64>();
        self.log.disk.release_reserve(self.unsynced);
        let mut change = self.state.database.begin_write().map_err(other)?;
        change.set_durability(Durability::None).map_err(other)?;
        let mut events = Vec::new();
        let outcomes = entries
            .iter()
            .map(|entry| self.apply_one(entry, &change, &mut events))
            .collect::<io::Result<Vec<_>>>()?;
        self.write_applied_state(&change)?;
        change.commit().map_err(other)?;
        self.state.history.add(self.applied_state.revision, events);
        Ok(outcomes)
    }

    fn write_applied_state(&self, change: &WriteTransaction) -> io::Result<()> {
        let applied_state = postcard::to_stdvec(&self.applied_state).map_err(other)?;
        change
            .open_table(APPLIED_STATE)
            .map_err(other)?
            .insert((), applied_state.as_slice())
            .map_err(other)?;
        Ok(())
    }

    /// Flushes the log, and then the state.
    async fn sync(&mut self) -> io::Result<()> {
        self.log.sync().await?;
        self.log
            .disk
            .release_reserve(std::mem::take(&mut self.unsynced));
        let change = self.state.database.begin_write().map_err(other)?;
        self.write_applied_state(&change)?;
        tokio::task::block_in_place(|| change.commit()).map_err(other)?;
        self.synced = Instant::now();
        Ok(())
    }

    fn apply_one(
        &mut self,
        entry: &EntryOf<RaftTypes>,
        change: &WriteTransaction,
        events: &mut Vec<KeyEvent>,
    ) -> io::Result<TransactionOutcome> {
        self.applied_state.applied = Some(entry.log_id);
        let mut committed = true;
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(servers) => {
                servers
                    .nodes()
                    .for_each(|(id, node)| self.addresses.set(*id, &node.addr));
                self.applied_state.servers =
                    StoredMembership::new(Some(entry.log_id), servers.clone());
            }
            EntryPayload::Normal(transaction) => {
                let mut values = change.open_table(VALUES).map_err(other)?;
                committed = conditions_hold(transaction, &values)?
                    && lease::conditions_hold(transaction, &values)?;
                if committed && !transaction.is_empty() {
                    self.applied_state.revision += 1;
                    let revision = self.applied_state.revision;
                    for change in &transaction.changes {
                        match &change.value {
                            Some(value) => {
                                let stored = [revision.to_be_bytes().as_slice(), value].concat();
                                values
                                    .insert(change.key.as_str(), stored.as_slice())
                                    .map_err(other)?;
                            }
                            None => {
                                values.remove(change.key.as_str()).map_err(other)?;
                                LeaseWriter {
                                    values: &mut values,
                                    revision,
                                    events,
                                }
                                .detach(&change.key)?;
                            }
                        }
                        events.push(KeyEvent {
                            revision,
                            key: change.key.clone(),
                            value: change.value.clone(),
                        });
                    }

                    let mut leases = LeaseWriter {
                        values: &mut values,
                        revision,
                        events,
                    };
                    transaction
                        .leases
                        .iter()
                        .try_for_each(|change| leases.apply(change))?;

                    for record in transaction.audit.iter().map(|record| record.as_slice()) {
                        let (number, last) = self.applied_state.audited;
                        let hash = *audit_hash(&last, record).as_bytes();
                        self.applied_state.audited = (number + 1, hash);
                        let stored = [revision.to_be_bytes().as_slice(), &hash, record].concat();
                        values
                            .insert(
                                format!("{AUDIT}{:020}", number + 1).as_str(),
                                stored.as_slice(),
                            )
                            .map_err(other)?;
                    }
                }
            }
        }

        Ok(TransactionOutcome {
            committed,
            revision: self.applied_state.revision,
        })
    }
}

/// Chains an audit record to its predecessor, which makes the log tamper-evident.
pub(crate) fn audit_hash(last: &[u8; 32], record: &[u8]) -> blake3::Hash {
    blake3::Hasher::new().update(last).update(record).finalize()
}

/// Removes partially received snapshots.
fn remove_incomplete(directory: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(RECEIVED) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Whether all conditions of a transaction hold.
fn conditions_hold(
    transaction: &Transaction,
    values: &impl ReadableTable<&'static str, &'static [u8]>,
) -> io::Result<bool> {
    for condition in &transaction.conditions {
        if entry(values, &condition.key)?.map_or(0, |entry| entry.revision) != condition.revision {
            return Ok(false);
        }
    }
    Ok(true)
}

impl RaftStateMachine<RaftTypes> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<RaftTypes>>, StoredMembershipOf<RaftTypes>)> {
        Ok((
            self.applied_state.applied,
            self.applied_state.servers.clone(),
        ))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<RaftTypes>>> + Unpin + Send,
    {
        let (mut batch, mut responders) = (Vec::new(), Vec::new());
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            batch.push(entry);
            responders.push(responder);
        }
        // Respond only after applying, for read-your-writes consistency.
        for (responder, outcome) in responders.into_iter().zip(self.apply_all(&batch)?) {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        if self.synced.elapsed() > SYNC_INTERVAL {
            self.sync().await?;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, is_needed: bool) -> Option<SnapshotBuilder> {
        // The database size bounds the snapshot size. Skipping a snapshot only lets the log grow.
        let size = std::fs::metadata(self.directory.join(DATABASE)).map_or(0, |file| file.len());
        if is_needed || self.log.disk.has_space_for(size) {
            Some(self.get_snapshot_builder().await)
        } else {
            None
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        // A snapshot flushes the state, so the log must be flushed first.
        if let Err(error) = self.sync().await {
            tracing::warn!(%error, "the state cannot be written");
        }
        SnapshotBuilder::new(&self.state.database, self.directory.clone())
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMetaOf<RaftTypes>,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        tokio::task::block_in_place(|| snapshot.install(&self.state.database, &self.directory))?;
        let table = self
            .state
            .database
            .begin_read()
            .map_err(other)?
            .open_table(APPLIED_STATE)
            .map_err(other)?;
        self.applied_state = read_applied_state(&table)?;
        self.applied_state
            .servers
            .nodes()
            .for_each(|(id, node)| self.addresses.set(*id, &node.addr));
        self.state.history.restart(self.applied_state.revision);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<RaftTypes, SnapshotFile>>> {
        SnapshotFile::current(&self.directory)
    }
}
