//! Phase two for a Delta table: moves the staged files into place, and creates the next log entry
//! unless it exists.

use super::checkpoint::LogCheckpointPolicy;
use super::commit::{CommitError, DeltaChange, DeltaLogEntry};
use super::connector::DeltaCommit;
use super::data_file::NewFile;
use super::log::{entry_name, load, wrapped};
use super::storage::{EntryId, FilePlacement, TableStorage, UploadedFiles, storage};
use super::{ACCESS, DeltaSinkTable};
use crate::common::new_keys::NewKeys;
use crate::common::staging::StagingArea;
use crate::object::ObjectStores;
use deltalake_core::{DeltaResult, DeltaTable};
use runi_io::StorageError;
use runi_io::path::{exists, relocate};
use runi_io::runtime::block_on;
use runi_io::sink::{BatchIdentity, CommitOutcome, LocalEffect};
use runi_io::temp::{self, MAX_ATTEMPTS, create_in};
use runi_model::record::NotWritten;
use serde::{Deserialize, Deserializer, Serialize};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

/// A commit whose files are complete, and only have to be moved.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TableStep {
    change: DeltaChange,
    /// The staged entry for the log.
    entry: PathBuf,
    #[serde(deserialize_with = "deserialize_version")]
    version: u64,
    /// The entry of the version before.
    previous: Option<EntryId>,
    checkpoint_interval: NonZeroU64,
    /// The last commit of this sink before this one.
    before: Option<i64>,
}

/// The Delta protocol limits versions to the range of `i64`, so the next one cannot overflow.
fn deserialize_version<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    u64::try_from(i64::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

const CHANGED: &str = "was not written: another writer changed it while the run published";

/// The state of a table whose next log entry already exists, possibly from this very commit.
enum ConflictState {
    /// With the version of the commit.
    Committed(u64),
    /// A phrase that continues the sentence after the path of the table.
    Conflict(String),
    /// The staged files were deleted.
    Deleted,
    Next(DeltaLogEntry),
}

impl DeltaSinkTable {
    /// Plans a commit of new files, and stages its entry for the log.
    pub(super) fn plan(
        &self,
        files: Vec<NewFile>,
        batch: &BatchIdentity,
        keys: Option<&mut NewKeys>,
        staging: &mut StagingArea,
    ) -> Result<DeltaCommit, StorageError> {
        if files.iter().any(|file| !file.staged.exists()) {
            return Err(StorageError::io("write", &self.path)(
                io::ErrorKind::NotFound.into(),
            ));
        }
        let mut change = DeltaChange::new(self, batch, files);
        let planned = block_on(ACCESS, change.plan(batch, keys, staging))?;
        match planned.map_err(|error| self.cannot_commit(error))? {
            Some((entry, before)) => self.stage(change, entry, before, staging),
            None => Ok(DeltaCommit::Unchanged),
        }
    }

    /// Plans a maintenance commit.
    pub(super) fn plan_maintenance(
        &self,
        change: DeltaChange,
        staging: &mut StagingArea,
    ) -> Result<DeltaCommit, StorageError> {
        let planned = block_on(ACCESS, async {
            let found = load(&self.stores, &self.path).await?;
            let before = match &found {
                Some(found) => change.marks.last_commit(found).await?,
                None => None,
            };
            Ok((change.entry(found.as_ref()).await?, before))
        })?;
        let (entry, before) = planned.map_err(|error| self.cannot_commit(error))?;
        self.stage(change, entry, before, staging)
    }

    pub(super) fn cannot_commit(&self, error: CommitError) -> StorageError {
        match error {
            CommitError::Rejected(why) => StorageError::sink(&self.sink, why),
            CommitError::Library(error) => self.failed(error),
            CommitError::Engine(error) => error,
        }
    }

    fn stage(
        &self,
        change: DeltaChange,
        entry: DeltaLogEntry,
        before: Option<i64>,
        staging: &mut StagingArea,
    ) -> Result<DeltaCommit, StorageError> {
        let (path, file) = staging.create()?;
        write_synced(file, &entry.text).map_err(StorageError::io("write", &self.path))?;

        let storage = storage(&self.stores, &self.path);
        let files = change.placements();
        if runi_io::path::remote_address(&self.path).is_some() {
            staging.uploaded(Box::new(UploadedFiles {
                stores: self.stores.clone(),
                table: self.path.clone(),
                files: files.clone(),
            }));
        }
        storage.prepare(&path, &files)?;

        let DeltaLogEntry {
            version,
            checkpoint_interval,
            ..
        } = entry;
        let previous = entry_before(&*storage, version)?;
        Ok(DeltaCommit::Table(Box::new(TableStep {
            change,
            entry: path,
            version,
            previous,
            checkpoint_interval,
            before,
        })))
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

impl TableStep {
    pub(crate) fn table(&self) -> &Path {
        &self.change.table.path
    }

    /// The staged files, including the log entry, and their destinations.
    pub(crate) fn local_effect(&self) -> LocalEffect {
        let (staged, table_files) = self
            .change
            .placements()
            .into_iter()
            .chain([(self.entry.clone(), entry_name(self.version))])
            .map(|(staged, name)| (staged, self.table().join(name)))
            .unzip();
        LocalEffect {
            target: self.table().to_owned(),
            partition_files: Vec::new(),
            table_files,
            staged,
        }
    }

    /// Updates the paths after the workspace was moved. Across file systems, its files are copies.
    pub(crate) fn relocate(
        &mut self,
        stores: &ObjectStores,
        from: &Path,
        to: &Path,
    ) -> Result<(), StorageError> {
        let DeltaChange {
            files,
            table,
            checkpoint,
            vectors,
            ..
        } = &mut self.change;
        let checkpoint = checkpoint
            .iter_mut()
            .map(|checkpoint| &mut checkpoint.staged);
        let vectors = vectors.file.iter_mut().map(|(staged, _)| staged);
        for path in files
            .iter_mut()
            .map(|file| &mut file.staged)
            .chain(checkpoint)
            .chain(vectors)
            .chain([&mut self.entry, &mut table.path])
        {
            relocate(path, from, to);
        }

        if let Some(EntryId::File(previous)) = &mut self.previous
            && let Some(EntryId::File(found)) =
                entry_before(&*storage(stores, &table.path), self.version)?
        {
            previous.adopt_copy(Some(found));
        }
        Ok(())
    }

    /// Adds the commit to the log, unless it is already there or conflicts with another writer.
    pub(crate) fn commit(mut self, stores: &ObjectStores) -> Result<CommitOutcome, StorageError> {
        self.change.table.stores = stores.clone();

        let storage = storage(stores, self.table());
        let files = self.change.placements();
        let mut version = self.version;
        let mut is_next = self.is_log_unchanged(&*storage)?;
        for _ in 0..MAX_ATTEMPTS {
            if is_next
                && storage.place_files(&files)?
                && storage.commit(version, &self.entry, &files)?
            {
                return self.complete(&*storage, version);
            }

            let state = block_on(ACCESS, self.inspect_conflict(&files))?;
            match state.map_err(|error| self.change.table.failed(error))? {
                ConflictState::Committed(version) => return self.complete(&*storage, version),
                ConflictState::Conflict(why) => {
                    storage.withdraw(&files)?;
                    return Ok(CommitOutcome::conflict(why));
                }
                ConflictState::Deleted => {
                    storage.withdraw(&files)?;
                    return Ok(CommitOutcome::NotWritten(NotWritten::Deleted));
                }
                ConflictState::Next(entry) => {
                    storage.create_log()?;
                    temp::remove(&self.entry)?;
                    // Staged files are in a hidden subdirectory of their target directory.
                    let target_dir = self.entry.ancestors().nth(2).unwrap_or(self.table());
                    create_in(target_dir, |_| {
                        OpenOptions::new()
                            .create_new(true)
                            .write(true)
                            .open(&self.entry)
                    })
                    .and_then(|file| write_synced(file, &entry.text))
                    .map_err(StorageError::io("write", self.table()))?;
                    (version, is_next) = (entry.version, true);
                }
            }
        }

        let busy = io::Error::new(
            io::ErrorKind::ResourceBusy,
            "too many concurrent commits to the table",
        );
        Err(StorageError::io("write", self.table())(busy))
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
    /// commit is valid without a checkpoint, so errors of the checkpoint are only logged.
    fn complete(
        &self,
        storage: &dyn TableStorage,
        version: u64,
    ) -> Result<CommitOutcome, StorageError> {
        storage.sync(version)?;
        let checkpoints = LogCheckpointPolicy {
            interval: self.checkpoint_interval.get(),
            is_stream: self.change.is_stream,
        };
        if checkpoints.is_due(version) {
            let stores = &self.change.table.stores;
            let created = block_on(ACCESS, checkpoints.create(stores, self.table(), version));
            let created = created
                .and_then(|created| created.map_err(|error| self.change.table.failed(error)));
            if let Err(error) = created.and_then(|()| storage.remove_parts(version)) {
                tracing::warn!(table = %self.table().display(), %error, "cannot write a checkpoint");
            }
        }
        Ok(CommitOutcome::Committed)
    }

    async fn inspect_conflict(&self, files: &[FilePlacement]) -> DeltaResult<ConflictState> {
        let DeltaChange { table, marks, .. } = &self.change;
        let found = load(&table.stores, &table.path).await?;
        let last = match &found {
            Some(found) => marks.last_commit(found).await?,
            None => None,
        };
        let next = found
            .as_ref()
            .and_then(DeltaTable::version)
            .map_or(0, |version| version + 1);

        if let Some(version) = self
            .committed(found.as_ref(), next)
            .await?
            .or(marks.are_of(last).then_some(self.version))
        {
            return Ok(ConflictState::Committed(version));
        }

        let storage = storage(&table.stores, &table.path);
        let is_lost = |(staged, name): &FilePlacement| {
            !exists(staged).unwrap_or(true) && !storage.has(name).unwrap_or(true)
        };
        let is_unchanged =
            next == self.version && self.is_log_unchanged(&*storage).unwrap_or(false);
        Ok(if files.iter().any(is_lost) {
            ConflictState::Deleted
        } else if last != self.before || (self.change.needs_same_version() && !is_unchanged) {
            ConflictState::Conflict(CHANGED.to_owned())
        } else {
            match self.change.entry(found.as_ref()).await {
                Ok(entry) => ConflictState::Next(entry),
                // Report a concurrent change, rather than an earlier rewrite of the table.
                Err(CommitError::Rejected(_)) if self.change.replaces_rows() => {
                    ConflictState::Conflict(CHANGED.to_owned())
                }
                Err(CommitError::Rejected(why)) => {
                    ConflictState::Conflict(format!("was not written: {why}"))
                }
                Err(CommitError::Library(error)) => return Err(error),
                Err(CommitError::Engine(error)) => return Err(wrapped(error)),
            }
        })
    }

    /// The version of this commit, if its entry is still in the log. Other writers may have added
    /// entries since.
    async fn committed(&self, found: Option<&DeltaTable>, next: u64) -> DeltaResult<Option<u64>> {
        let Some(found) = found else { return Ok(None) };
        for version in self.version..next {
            let entry = found.log_store().read_commit_entry(version).await?;
            if entry.is_some_and(|entry| self.change.marks.are_in(&String::from_utf8_lossy(&entry)))
            {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }
}
