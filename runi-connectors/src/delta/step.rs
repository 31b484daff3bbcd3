//! Phase two for a Delta table: moves the staged files into place, and creates the next log entry
//! unless it exists.

use super::cache::{TableCache, TableSnapshot};
use super::checkpoint::LogCheckpointPolicy;
use super::commit::{CommitError, DeltaChange, DeltaLogEntry};
use super::isolation::merge_commutes;
use super::log::{entry_name, wrapped};
use super::state::StateNumber;
use super::storage::{EntryId, FilePlacement, TableStorage, UploadedFiles, storage};
use super::{ACCESS, DeltaSinkTable};
use crate::common::staging::StagingArea;
use crate::object::ObjectStores;
use deltalake_core::DeltaResult;
use runi_io::StorageError;
use runi_io::dataset::StoredDataset;
use runi_io::path::{exists, relocate, remote_address};
use runi_io::runtime::block_on;
use runi_io::sink::{CommitOutcome, LocalEffect};
use runi_io::temp::{self, MAX_ATTEMPTS, create_in};
use runi_model::record::NotWritten;
use serde::{Deserialize, Deserializer, Serialize};
use std::fs::File;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

/// A commit whose files are complete, and only have to be moved.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TableStep {
    change: DeltaChange,
    /// The staged entry for the log.
    entry: PathBuf,
    /// The state to which the staged entry refers.
    state: Option<StagedState>,
    #[serde(deserialize_with = "deserialize_version")]
    version: u64,
    /// The entry of the version before.
    previous: Option<EntryId>,
    checkpoint_interval: NonZeroU64,
}

#[derive(Debug, Serialize, Deserialize)]
struct StagedState {
    staged: PathBuf,
    number: StateNumber,
    /// The states to delete after the commit.
    retired: Vec<StateNumber>,
}

impl StagedState {
    fn placement(&self) -> FilePlacement {
        (self.staged.clone(), self.number.file())
    }
}

/// The Delta protocol limits versions to the range of `i64`, so the next one cannot overflow.
fn deserialize_version<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    u64::try_from(i64::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

const CHANGED: &str = "was not written: another writer changed it while the run published";

const UNKNOWN: &str = "may not have been written: its log has expired since the run published";

/// The state of a table whose next log entry already exists, possibly from this very commit.
enum ConflictState {
    /// With the version of the commit.
    Committed(u64),
    /// The commit is older than the log, and the state does not remember it.
    Unknown,
    /// A phrase that continues the sentence after the path of the table.
    Conflict(String),
    /// The staged files were deleted.
    Deleted,
    Next(DeltaLogEntry),
}

impl DeltaSinkTable {
    pub(super) fn cannot_commit(&self, error: CommitError) -> StorageError {
        match error {
            CommitError::Rejected(why) => StorageError::sink(&self.sink, why),
            CommitError::Superseded => StorageError::ConcurrentRun {
                sink: self.sink.clone(),
            },
            CommitError::Library(error) => self.failed(error),
            CommitError::Engine(error) => error,
        }
    }
}

impl DeltaChange {
    /// Stages the log entry and the state that follow `found`, whose state is `stored`.
    pub(super) fn stage(
        self,
        found: Option<&TableSnapshot>,
        stored: &StoredDataset,
        staging: &mut StagingArea,
    ) -> Result<Box<TableStep>, StorageError> {
        let table = self.table.clone();
        let entry = block_on(ACCESS, self.entry(found, stored))?;
        let entry = entry.map_err(|error| table.cannot_commit(error))?;

        let mut write = |text: &[u8]| -> Result<PathBuf, StorageError> {
            let (path, file) = staging.create()?;
            write_synced(file, text).map_err(StorageError::io("write", &table.path))?;
            Ok(path)
        };
        let state = match &entry.state {
            Some(state) => Some(StagedState {
                staged: write(state.text.as_bytes())?,
                number: state.number,
                retired: state.retired.clone(),
            }),
            None => None,
        };
        let step = TableStep {
            change: self,
            entry: write(&entry.text)?,
            state,
            version: entry.version,
            previous: found.and_then(|found| found.entry.clone()),
            checkpoint_interval: entry.checkpoint_interval,
        };

        let files = step.placements();
        if remote_address(&table.path).is_some() {
            staging.uploaded(Box::new(UploadedFiles {
                stores: table.stores.clone(),
                table: table.path.clone(),
                files: files.clone(),
            }));
        }
        storage(&table.stores, &table.path).prepare(&step.entry, &files)?;
        Ok(Box::new(step))
    }
}

fn entry_before(storage: &dyn TableStorage, version: u64) -> Result<Option<EntryId>, StorageError> {
    version
        .checked_sub(1)
        .map_or(Ok(None), |previous| storage.entry(previous))
}

pub(super) fn write_synced(mut file: File, text: &[u8]) -> io::Result<()> {
    file.write_all(text)?;
    file.sync_all()
}

/// Replaces the content of a staged file, which may be missing.
fn restage(table: &Path, staged: &Path, text: &[u8]) -> Result<(), StorageError> {
    temp::remove(staged)?;

    // Staged files are in a hidden subdirectory of their target directory.
    let target_dir = staged.ancestors().nth(2).unwrap_or(table);
    create_in(target_dir, |_| File::create_new(staged))
        .and_then(|file| write_synced(file, text))
        .map_err(StorageError::io("write", table))
}

impl TableStep {
    fn table(&self) -> &Path {
        &self.change.table.path
    }

    /// All files that must be in the table before the log entry.
    fn placements(&self) -> Vec<FilePlacement> {
        let mut files = self.change.placements();
        files.extend(self.state.as_ref().map(StagedState::placement));
        files
    }

    fn retired_states(&self) -> impl Iterator<Item = String> {
        let numbers = self.state.iter().flat_map(|state| &state.retired);
        numbers.copied().map(StateNumber::file)
    }

    /// The staged files, including the log entry, and their destinations.
    pub(super) fn local_effect(&self) -> LocalEffect {
        let (staged, mut names): (Vec<PathBuf>, Vec<String>) = self
            .placements()
            .into_iter()
            .chain([(self.entry.clone(), entry_name(self.version))])
            .unzip();
        names.extend(self.retired_states());

        LocalEffect {
            target: self.table().to_owned(),
            partition_files: Vec::new(),
            table_files: names.iter().map(|name| self.table().join(name)).collect(),
            staged,
        }
    }

    /// Updates the paths after the workspace was moved.
    pub(super) fn relocate(&mut self, from: &Path, to: &Path) {
        let DeltaChange {
            files,
            table,
            vectors,
            ..
        } = &mut self.change;
        let state = self.state.iter_mut().map(|state| &mut state.staged);
        let vectors = vectors.files.iter_mut().map(|(staged, _)| staged);
        for path in files
            .iter_mut()
            .map(|file| &mut file.staged)
            .chain(state)
            .chain(vectors)
            .chain([&mut self.entry, &mut table.path])
        {
            relocate(path, from, to);
        }
    }

    /// Adds the commit to the log, unless it is already there or conflicts with another writer.
    pub(super) fn commit(
        mut self,
        stores: &ObjectStores,
        cache: &TableCache,
    ) -> Result<CommitOutcome, StorageError> {
        self.change.table.stores = stores.clone();
        self.change.table.cache = cache.clone();

        let path = self.table().to_owned();
        let storage = storage(stores, &path);
        let mut version = self.version;
        let mut is_next = self.is_log_unchanged(&*storage)?;
        for _ in 0..MAX_ATTEMPTS {
            let files = self.placements();
            if is_next
                && storage.place_files(&files)?
                && storage.commit(version, &self.entry, &files)?
            {
                return self.complete(&*storage, version);
            }

            match self.change.table.wait(self.inspect_conflict())? {
                ConflictState::Committed(version) => return self.complete(&*storage, version),
                // The files may be part of the table. If not, a vacuum deletes them.
                ConflictState::Unknown => return Ok(CommitOutcome::conflict(UNKNOWN)),
                ConflictState::Conflict(why) => {
                    storage.withdraw(&files)?;
                    return Ok(CommitOutcome::conflict(why));
                }
                ConflictState::Deleted => {
                    storage.withdraw(&files)?;
                    return Ok(CommitOutcome::NotWritten(NotWritten::Deleted));
                }
                ConflictState::Next(entry) => {
                    self.replace_entry(&*storage, &entry)?;
                    (version, is_next) = (entry.version, true);
                }
            }
        }

        let busy = io::Error::new(
            io::ErrorKind::ResourceBusy,
            "too many concurrent commits to the table",
        );
        Err(StorageError::io("write", &path)(busy))
    }

    /// Stages another entry and its state. The journal does not know the new state's name, so the
    /// entry is only staged once that file is in place: recovery must not commit one without the
    /// other.
    fn replace_entry(
        &mut self,
        storage: &dyn TableStorage,
        entry: &DeltaLogEntry,
    ) -> Result<(), StorageError> {
        let table = &self.change.table.path;
        storage.create_log()?;
        temp::remove(&self.entry)?;

        if let Some(old) = self.state.take() {
            storage.remove(&old.number.file())?;
            if let Some(new) = &entry.state {
                restage(table, &old.staged, new.text.as_bytes())?;
                let state = StagedState {
                    staged: old.staged,
                    number: new.number,
                    retired: new.retired.clone(),
                };
                storage.place_files(&[state.placement()])?;
                self.state = Some(state);
            }
        }

        restage(table, &self.entry, &entry.text)
    }

    /// Whether the table is as it was when the commit was planned.
    fn is_log_unchanged(&self, storage: &dyn TableStorage) -> Result<bool, StorageError> {
        if self.version == 0 {
            storage.is_new()
        } else {
            Ok(entry_before(storage, self.version)? == self.previous)
        }
    }

    /// Syncs the commit with this version, and creates a checkpoint if it is time for one. The
    /// commit is valid without the steps after the sync, so their errors are only logged.
    fn complete(
        &self,
        storage: &dyn TableStorage,
        version: u64,
    ) -> Result<CommitOutcome, StorageError> {
        storage.sync(version)?;

        let mut retired = self.retired_states();
        if let Err(error) = retired.try_for_each(|name| storage.remove(&name)) {
            tracing::warn!(table = %self.table().display(), %error, "cannot delete an old state");
        }

        let table = &self.change.table;
        let checkpoints = LogCheckpointPolicy {
            interval: self.checkpoint_interval.get(),
            is_stream: self.change.is_stream,
        };
        if checkpoints.is_due(version) {
            let created = table.wait(checkpoints.create(table, version));
            if let Err(error) = created.and_then(|()| storage.remove_parts(version)) {
                tracing::warn!(table = %self.table().display(), %error, "cannot write a checkpoint");
            }
        }

        Ok(if self.change.is_record_only() {
            CommitOutcome::NotWritten(NotWritten::Unchanged)
        } else {
            CommitOutcome::Committed
        })
    }

    async fn inspect_conflict(&self) -> DeltaResult<ConflictState> {
        let table = &self.change.table;
        let (found, stored) = table.load_with_state().await?;
        let found = found.as_deref();
        let next = found.map_or(0, |found| found.version() + 1);

        if let Some(found) = found
            && let Some(outcome) = self.find_commit(found, &stored).await?
        {
            return Ok(outcome);
        }

        // The state is left out, because it can be computed again.
        let storage = storage(&table.stores, &table.path);
        let is_lost = |(staged, name): &FilePlacement| {
            !exists(staged).unwrap_or(true) && !storage.has(name).unwrap_or(true)
        };
        if self.change.placements().iter().any(is_lost) {
            return Ok(ConflictState::Deleted);
        }

        let is_same_table = self.is_log_unchanged(&*storage).unwrap_or(false);
        let is_still_valid = match found {
            _ if next == self.version => is_same_table,
            Some(found) if is_same_table && self.change.is_upsert() => {
                merge_commutes(found, self.version).await?
            }
            _ => false,
        };
        if self.change.needs_same_version() && !is_still_valid {
            return Ok(ConflictState::Conflict(CHANGED.to_owned()));
        }

        match self.change.entry(found, &stored).await {
            Ok(entry) => Ok(ConflictState::Next(entry)),
            Err(CommitError::Superseded) => Ok(ConflictState::Conflict(CHANGED.to_owned())),
            Err(CommitError::Rejected(why)) => {
                Ok(ConflictState::Conflict(format!("was not written: {why}")))
            }
            Err(CommitError::Library(error)) => Err(error),
            Err(CommitError::Engine(error)) => Err(wrapped(error)),
        }
    }

    /// Looks for this commit in the versions up to `found`. Returns `None` if it has certainly not
    /// happened. The log comes first, because the state forgets old commits and restored ones.
    async fn find_commit(
        &self,
        found: &TableSnapshot,
        stored: &StoredDataset,
    ) -> DeltaResult<Option<ConflictState>> {
        let id = self.change.id.to_string();
        let mut has_expired = false;
        for version in self.version..=found.version() {
            match found.log.read_commit_entry(version).await? {
                Some(entry) if String::from_utf8_lossy(&entry).contains(&id) => {
                    return Ok(Some(ConflictState::Committed(version)));
                }
                Some(_) => {}
                None => has_expired = true,
            }
        }

        let pending = self.change.state.as_ref();
        if pending.is_some_and(|pending| pending.update.is_applied(stored.state.as_ref())) {
            return Ok(Some(ConflictState::Committed(self.version)));
        }
        Ok(has_expired.then_some(ConflictState::Unknown))
    }
}
