//! The keys and values, in a file of `redb`.
//!
//! The replicated log is what counts after a crash, and the state follows from it. So most changes of the state wait up to a second before
//! they reach the disk.

use super::command::{Outcome, Transaction};
use super::history::{Event, History};
use super::lease::{self, Leases};
use super::log::{Log, size};
use super::peers::{Addresses, RECEIVED};
use super::snapshot::{SnapshotBuilder, SnapshotFile};
use super::{Types, other};
use crate::format::{self, FORMAT};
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
/// One entry: the [`Position`].
pub(super) const POSITION: TableDefinition<'_, (), &[u8]> = TableDefinition::new("position");

/// How the keys of the audit log begin. Their numbers have no gaps. A value begins with the hash of the record.
pub(crate) const AUDIT: &str = "audit/";

/// The name of the file.
pub(super) const DATABASE: &str = "state.redb";

const CACHE_SIZE: usize = 32 << 20;
/// How long changes may wait before they reach the disk.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// How far the log is applied.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// The version of the format, to refuse data of later versions. It has to stay the first field.
    format: u32,
    pub(super) applied: Option<LogIdOf<Types>>,
    pub(super) members: StoredMembershipOf<Types>,
    /// The number of transactions that have changed something.
    pub(super) revision: u64,
    /// The number of records in the audit log, and the hash of the last one.
    pub(super) audited: (u64, [u8; 32]),
}

impl Position {
    pub(super) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let (found, _) = postcard::take_from_bytes(bytes).map_err(other)?;
        format::check(found, "the state of the cluster")?;
        postcard::from_bytes(bytes).map_err(other)
    }

    /// Without what only the members of the old cluster have in common.
    pub(super) fn of_new_cluster(self) -> Self {
        Self {
            applied: None,
            members: StoredMembershipOf::<Types>::default(),
            ..self
        }
    }
}

/// A key with its value, and the revision at which it was changed last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub key: String,
    pub revision: u64,
    pub value: Vec<u8>,
}

impl Entry {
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

/// Reads the state of this member.
#[derive(Clone)]
pub(super) struct State {
    pub(super) database: Arc<Database>,
    pub(super) history: Arc<History>,
}

impl State {
    pub(super) fn position(&self) -> io::Result<Position> {
        read_position(
            &self
                .database
                .begin_read()
                .map_err(other)?
                .open_table(POSITION)
                .map_err(other)?,
        )
    }

    pub(super) fn get(&self, key: &str) -> io::Result<Option<Entry>> {
        let values = self
            .database
            .begin_read()
            .map_err(other)?
            .open_table(VALUES)
            .map_err(other)?;
        entry(&values, key)
    }

    /// The entries whose keys begin with `prefix` and come after `after`.
    pub(super) fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<Entry>> {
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

    /// The entries whose keys begin with `prefix` and come before `before`, last first. An empty `before` stands for the end.
    pub(super) fn list_back(
        &self,
        prefix: &str,
        before: &str,
        limit: usize,
    ) -> io::Result<Vec<Entry>> {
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
) -> io::Result<Option<Entry>> {
    values
        .get(key)
        .map_err(other)?
        .map(|stored| Entry::new(key, stored.value()))
        .transpose()
}

type Stored<'a> = (
    AccessGuard<'a, &'static str>,
    AccessGuard<'a, &'static [u8]>,
);

/// Reads entries up to the first whose key does not begin with `prefix`.
pub(super) fn entries_with<'a>(
    prefix: &str,
    range: impl Iterator<Item = Result<Stored<'a>, StorageError>>,
    limit: usize,
) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for stored in range.take(limit) {
        let (key, value) = stored.map_err(other)?;
        if !key.value().starts_with(prefix) {
            break;
        }
        entries.push(Entry::new(key.value(), value.value())?);
    }
    Ok(entries)
}

fn read_position(table: &impl ReadableTable<(), &'static [u8]>) -> io::Result<Position> {
    match table.get(()).map_err(other)? {
        Some(stored) => Position::decode(stored.value()),
        None => Ok(Position {
            format: FORMAT,
            ..Position::default()
        }),
    }
}

/// Applies the replicated log.
pub(super) struct StateMachine {
    pub(super) state: State,
    directory: PathBuf,
    /// It must never be behind the state on the disk: a member without some entries or votes could break what it has promised.
    log: Log,
    position: Position,
    synced: Instant,
    /// About how many bytes have not reached the disk since then.
    unsynced: u64,
    pub(super) addresses: Addresses,
}

impl StateMachine {
    pub(super) fn open(directory: &Path, log: Log) -> io::Result<Self> {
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
        let position = {
            let mut table = change.open_table(POSITION).map_err(other)?;
            let position = read_position(&table)?;
            // Even an empty state has a position, so that it can be copied.
            table
                .insert(
                    (),
                    postcard::to_stdvec(&position).map_err(other)?.as_slice(),
                )
                .map_err(other)?;
            change.open_table(VALUES).map_err(other)?;
            position
        };
        change.commit().map_err(other)?;
        let state = State {
            database: Arc::new(database),
            history: Arc::new(History::starting_at(position.revision)),
        };
        Ok(Self {
            state,
            directory: directory.to_owned(),
            log,
            position,
            synced: Instant::now(),
            unsynced: 0,
            addresses: Addresses::default(),
        })
    }

    /// Refuses a state whose log has lost something.
    pub(super) fn check(&self) -> io::Result<()> {
        let copied = SnapshotFile::current(&self.directory)?.and_then(|copy| copy.meta.last_log_id);
        match self.log.reaches(self.position.applied, copied) {
            true => Ok(()),
            false => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a part of the state is missing",
            )),
        }
    }

    fn apply_all(&mut self, entries: &[EntryOf<Types>]) -> io::Result<Vec<Outcome>> {
        // redb rounds the size of a value up, to at most the double.
        self.unsynced += entries
            .iter()
            .map(|entry| 2 * size(&entry.payload))
            .sum::<u64>();
        self.log.disk.make_room(self.unsynced);
        let mut change = self.state.database.begin_write().map_err(other)?;
        change.set_durability(Durability::None).map_err(other)?;
        let mut events = Vec::new();
        let outcomes = entries
            .iter()
            .map(|entry| self.apply_one(entry, &change, &mut events))
            .collect::<io::Result<Vec<_>>>()?;
        self.write_position(&change)?;
        change.commit().map_err(other)?;
        self.state.history.add(self.position.revision, events);
        Ok(outcomes)
    }

    fn write_position(&self, change: &WriteTransaction) -> io::Result<()> {
        let position = postcard::to_stdvec(&self.position).map_err(other)?;
        change
            .open_table(POSITION)
            .map_err(other)?
            .insert((), position.as_slice())
            .map_err(other)?;
        Ok(())
    }

    /// Brings all changes until now to the disk, after the log.
    async fn sync(&mut self) -> io::Result<()> {
        self.log.sync().await?;
        self.log.disk.make_room(std::mem::take(&mut self.unsynced));
        let change = self.state.database.begin_write().map_err(other)?;
        self.write_position(&change)?;
        tokio::task::block_in_place(|| change.commit()).map_err(other)?;
        self.synced = Instant::now();
        Ok(())
    }

    fn apply_one(
        &mut self,
        entry: &EntryOf<Types>,
        change: &WriteTransaction,
        events: &mut Vec<Event>,
    ) -> io::Result<Outcome> {
        self.position.applied = Some(entry.log_id);
        let mut committed = true;
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(members) => {
                members
                    .nodes()
                    .for_each(|(id, node)| self.addresses.set(*id, &node.addr));
                self.position.members = StoredMembership::new(Some(entry.log_id), members.clone());
            }
            EntryPayload::Normal(transaction) => {
                let mut values = change.open_table(VALUES).map_err(other)?;
                committed = holds(transaction, &values)? && lease::allow(transaction, &values)?;
                if committed && !transaction.is_empty() {
                    self.position.revision += 1;
                    let revision = self.position.revision;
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
                                Leases {
                                    values: &mut values,
                                    revision,
                                    events,
                                }
                                .detach(&change.key)?;
                            }
                        }
                        events.push(Event {
                            revision,
                            key: change.key.clone(),
                            value: change.value.clone(),
                        });
                    }
                    let mut leases = Leases {
                        values: &mut values,
                        revision,
                        events,
                    };
                    transaction
                        .leases
                        .iter()
                        .try_for_each(|change| leases.apply(change))?;
                    if let Some(record) = &transaction.audit {
                        let (number, last) = self.position.audited;
                        let hash = *audit_hash(&last, record).as_bytes();
                        self.position.audited = (number + 1, hash);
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
        Ok(Outcome {
            committed,
            revision: self.position.revision,
        })
    }
}

/// The hash of a record of the audit log. It covers the hash of the one before, so nobody can change an old record without changing all later
/// ones.
pub(crate) fn audit_hash(last: &[u8; 32], record: &[u8]) -> blake3::Hash {
    blake3::Hasher::new().update(last).update(record).finalize()
}

/// Removes copies of the state that were not received completely.
fn remove_incomplete(directory: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(RECEIVED) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Whether all conditions of a transaction hold.
fn holds(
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

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.position.applied, self.position.members.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let (mut batch, mut responders) = (Vec::new(), Vec::new());
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            batch.push(entry);
            responders.push(responder);
        }
        // Whoever gets an answer must find the change.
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
        // A copy is smaller than the file of the state. Without one, the log only gets longer.
        let size = std::fs::metadata(self.directory.join(DATABASE)).map_or(0, |file| file.len());
        if is_needed || self.log.disk.has_room_for(size) {
            Some(self.get_snapshot_builder().await)
        } else {
            None
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        // The copy brings the state to the disk, and the log has to be there first.
        if let Err(error) = self.sync().await {
            tracing::warn!(%error, "the state cannot be written");
        }
        SnapshotBuilder::new(&self.state.database, self.directory.clone())
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMetaOf<Types>,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        tokio::task::block_in_place(|| snapshot.install(&self.state.database, &self.directory))?;
        let table = self
            .state
            .database
            .begin_read()
            .map_err(other)?
            .open_table(POSITION)
            .map_err(other)?;
        self.position = read_position(&table)?;
        self.position
            .members
            .nodes()
            .for_each(|(id, node)| self.addresses.set(*id, &node.addr));
        self.state.history.restart(self.position.revision);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<Types, SnapshotFile>>> {
        SnapshotFile::current(&self.directory)
    }
}
