//! Builds the log entries of a Delta table.
//!
//! delta-rs only serializes them. Its own commit is not used, because it retries after a conflict,
//! so an overwrite could keep rows that another writer added in the meantime.

use super::DeltaSinkTable;
use super::data_file::{NewFile, file_id, with_original_paths};
use super::error::IncompatibleTable;
use super::expire::{STREAM_TIME_TRAVEL, with_time_travel};
use super::idempotency::{CommitMarks, MASK_KEY, PreviousCommit};
use super::log::{load, url};
use super::protocol::{self, WithoutInvariants};
use super::replace::ReplacedFiles;
use super::restore::{RestoreActions, foreign_restore, is_undone};
use super::sink_checkpoint::{SinkCheckpoints, StagedCheckpoint};
use super::step::write_synced;
use super::storage::FilePlacement;
use super::vectors::{self, DeletionVectors};
use crate::common::new_keys::NewKeys;
use crate::common::staging::StagingArea;
use deltalake_core::kernel::transaction::{CommitBuilder, CommitProperties, TableReference};
use deltalake_core::kernel::{Action, Add, LogicalFileView, MetadataExt, Remove, Transaction};
use deltalake_core::logstore::CommitOrBytes;
use deltalake_core::operations::create::CreateBuilder;
use deltalake_core::protocol::{DeltaOperation, SaveMode};
use deltalake_core::table::config::TablePropertiesExt;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError};
use runi_io::sink::{BatchDecision, BatchIdentity, NO_CHECKPOINT, TableState};
use runi_io::{StorageError, temp};
use runi_model::ir::WriteMode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::num::NonZeroU64;
use uuid::Uuid;

/// The rows that a commit adds, and those that it replaces.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DeltaChange {
    pub(super) table: DeltaSinkTable,
    #[serde(default)]
    purpose: CommitPurpose,
    pub(super) files: Vec<NewFile>,
    pub(super) marks: CommitMarks,
    /// The earlier commit whose rows are replaced, even though the sink appends.
    replaces: Option<PreviousCommit>,
    /// The files that lose rows. They get a deletion vector, or their remaining rows are rewritten.
    replaced: BTreeSet<String>,
    #[serde(default)]
    pub(super) vectors: DeletionVectors,
    /// How many files of the replaced commit were found inside compacted files.
    #[serde(default)]
    found_parts: usize,
    #[serde(default)]
    pub(super) checkpoint: Option<StagedCheckpoint>,
    /// See [`BatchIdentity::mask_keys`].
    #[serde(default)]
    mask_key: Option<i64>,
    /// Whether a stream makes the commit. Its table gets smaller checkpoints.
    #[serde(default)]
    pub(super) is_stream: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CommitPurpose {
    /// A sink writes rows.
    #[default]
    Write,
    /// Small files are compacted into larger ones.
    Compact,
    /// Files are rewritten without the rows of a data subject. The entry has `dataChange: false`,
    /// so that incremental readers do not mistake the remaining rows for new ones.
    Erase,
    /// The table is restored to this version.
    Restore(u64),
}

/// An entry for the log of a table.
pub(super) struct DeltaLogEntry {
    pub(super) version: u64,
    pub(super) text: Vec<u8>,
    /// The table needs a checkpoint after this number of versions.
    pub(super) checkpoint_interval: NonZeroU64,
}

pub(super) enum CommitError {
    /// The table rejects the change, for this reason.
    Rejected(String),
    Library(DeltaTableError),
    Engine(StorageError),
}

impl From<StorageError> for CommitError {
    fn from(error: StorageError) -> Self {
        Self::Engine(error)
    }
}

impl From<IncompatibleTable> for CommitError {
    fn from(error: IncompatibleTable) -> Self {
        Self::Rejected(error.to_string())
    }
}

impl From<DeltaTableError> for CommitError {
    fn from(error: DeltaTableError) -> Self {
        Self::Library(error)
    }
}

impl DeltaChange {
    pub(super) fn new(table: &DeltaSinkTable, batch: &BatchIdentity, files: Vec<NewFile>) -> Self {
        let id = files.first().map_or_else(Uuid::now_v7, |file| file.id);
        let marks = CommitMarks::new(batch, &table.sink, id, files.len());
        Self {
            table: table.clone(),
            purpose: CommitPurpose::Write,
            files,
            marks,
            replaces: None,
            replaced: BTreeSet::new(),
            vectors: DeletionVectors::default(),
            found_parts: 0,
            checkpoint: None,
            mask_key: None,
            is_stream: batch
                .checkpoint
                .as_ref()
                .is_some_and(|checkpoint| checkpoint.is_stream),
        }
    }

    /// A change that belongs to no sink, such as a compaction.
    pub(super) fn maintenance(
        table: &DeltaSinkTable,
        purpose: CommitPurpose,
        files: Vec<NewFile>,
        replaced: BTreeSet<String>,
    ) -> Self {
        Self {
            table: table.clone(),
            purpose,
            files,
            marks: CommitMarks::of_maintenance(),
            replaces: None,
            replaced,
            vectors: DeletionVectors::default(),
            found_parts: 0,
            checkpoint: None,
            mask_key: None,
            is_stream: false,
        }
    }

    /// The new files, with their names in the table.
    pub(super) fn placements(&self) -> Vec<FilePlacement> {
        let checkpoint = self
            .checkpoint
            .iter()
            .map(|checkpoint| (checkpoint.staged.clone(), checkpoint.name()));
        self.files
            .iter()
            .map(|file| (file.staged.clone(), file.name()))
            .chain(checkpoint)
            .chain(self.vectors.file.clone())
            .collect()
    }

    /// Whether the commit replaces the rows of an earlier one, even though the sink appends.
    pub(super) fn replaces_rows(&self) -> bool {
        self.replaces.is_some()
    }

    /// Whether the commit is only valid for the version of the table for which it was planned.
    pub(super) fn needs_same_version(&self) -> bool {
        self.table.mode != WriteMode::Append
            || !self.replaced.is_empty()
            || self.purpose != CommitPurpose::Write
    }

    /// Plans the next log entry, and returns it with this sink's last commit. Returns `None` if the
    /// table already has the rows. `keys` are the keys of the new rows, for an upsert.
    pub(super) async fn plan(
        &mut self,
        batch: &BatchIdentity,
        keys: Option<&mut NewKeys>,
        staging: &mut StagingArea,
    ) -> Result<Option<(DeltaLogEntry, Option<i64>)>, CommitError> {
        let found = load(&self.table.stores, &self.table.path).await?;
        if found.is_none() && self.is_stream {
            self.table.time_travel.get_or_insert(STREAM_TIME_TRAVEL);
        }

        let last = match &found {
            Some(found) => self.marks.last_batch(found).await?,
            None => None,
        };

        self.mask_key = batch.mask_keys.get(&self.table.sink).copied();
        if let Some(found) = found.as_ref().filter(|_| self.mask_key.is_some()) {
            self.check_mask_key(found, batch).await?;
        }

        let checkpoints = SinkCheckpoints::of(&batch.writer_id);
        let checkpoint = match found.as_ref().filter(|_| batch.checkpoint.is_some()) {
            Some(found) => checkpoints.current(found).await?,
            None => NO_CHECKPOINT,
        };
        let (has_rows, lacks_columns) = self.inspect(found.as_ref());
        let state = TableState {
            last: last.map(|(last, _)| last),
            checkpoint,
            has_rows,
            lacks_columns,
        };

        if checkpoint != NO_CHECKPOINT
            && !self.table.rerun
            && let (Some(found), Some((_, commit))) = (&found, last)
            && is_undone(found, &self.marks, commit).await?
        {
            let why = "another program has restored an earlier version of the table, but not its \
                 checkpoint; restore the same version again with `runi table restore`";
            return Err(CommitError::Rejected(why.to_owned()));
        }
        // This commit would hide the restore from later checks.
        if let Some(found) = found
            .as_ref()
            .filter(|_| batch.is_interval && !batch.is_forced)
            && let Some(why) = foreign_restore(found, &self.table.path.to_string_lossy()).await?
        {
            return Err(CommitError::Rejected(why));
        }

        let decided = batch.decide(&self.table.sink, &self.table.mode, self.table.rerun, state);
        match decided.map_err(|conflict| conflict.into_error(&self.table.sink))? {
            BatchDecision::Skip => {
                if let (Some(found), Some((_, commit))) = (&found, last)
                    && is_undone(found, &self.marks, commit).await?
                {
                    return Err(CommitError::Rejected(format!(
                        "another program has restored an earlier version of the table, without \
                         the rows of this run; add them with `--rerun={}`",
                        self.table.sink
                    )));
                }
                return Ok(None);
            }
            BatchDecision::ReplaceLast => {
                self.replaces = last.map(|(_, commit)| commit);
                if let (Some(found), Some(commit)) = (&found, self.replaces) {
                    let reduced = self
                        .table
                        .without_parts(found.snapshot()?, commit, staging)?;
                    (self.found_parts, self.replaced) = (reduced.parts, reduced.names);
                    self.files.extend(reduced.rest);
                }
            }
            BatchDecision::Write => {}
        }

        if let Some(new) = batch.new_checkpoint() {
            let (staged, file) = staging.create()?;
            write_synced(file, &new.bytes).map_err(StorageError::io("write", &self.table.path))?;
            self.checkpoint = Some(StagedCheckpoint {
                of: checkpoints,
                id: new.id,
                staged,
            });
        }

        if let Some(keys) = keys {
            self.plan_upsert(found.as_ref(), keys, staging)?;
        }

        Ok(Some((
            self.entry(found.as_ref()).await?,
            last.map(|(_, commit)| commit.number),
        )))
    }

    /// Rejects rows that were masked with another key than those in the table.
    async fn check_mask_key(
        &self,
        found: &DeltaTable,
        batch: &BatchIdentity,
    ) -> Result<(), CommitError> {
        let stored = found
            .snapshot()?
            .transaction_version(&found.log_store(), MASK_KEY)
            .await?;
        batch
            .check_mask_key(&self.table.sink, stored)
            .map_err(|why| CommitError::Rejected(why.to_string()))?;
        Ok(())
    }

    /// Whether an existing table has rows, and whether it lacks any of the sink's columns.
    fn inspect(&self, found: Option<&DeltaTable>) -> (bool, bool) {
        let Some(state) = found.and_then(|found| found.snapshot().ok()) else {
            return (false, false);
        };

        let columns = state.schema();
        let has_rows = state.log_data().iter().next().is_some();
        let lacks_columns = self
            .table
            .schema
            .fields()
            .any(|field| columns.field(field.name()).is_none());
        (has_rows, lacks_columns)
    }

    /// Replaces the rows that have the same keys as new ones, or versions them in a history table.
    fn plan_upsert(
        &mut self,
        found: Option<&DeltaTable>,
        keys: &mut NewKeys,
        staging: &mut StagingArea,
    ) -> Result<(), CommitError> {
        let ReplacedFiles { old, vectors, rest } = match found {
            Some(found) => self
                .table
                .replace(found.snapshot()?, keys, &mut self.files, staging)?,
            None => ReplacedFiles::default(),
        };

        if let WriteMode::History { by, .. } = &self.table.mode {
            let columns = self.table.schema_after(found)?;
            let mut versions = Vec::new();
            for new in std::mem::take(&mut self.files) {
                versions.extend(
                    self.table
                        .versions(&columns, &old, &new.staged, by, staging)?,
                );
                temp::remove(&new.staged)?;
            }
            self.files = versions;
        }

        self.replaced = old.into_iter().map(|file| file.name).collect();
        self.vectors = vectors;
        self.files.extend(rest);
        Ok(())
    }

    /// The next entry for the log of a table, or the first one of a new table.
    pub(super) async fn entry(
        &self,
        found: Option<&DeltaTable>,
    ) -> Result<DeltaLogEntry, CommitError> {
        let properties = CommitProperties::default().with_metadata(self.table.notes.clone());
        let Some(found) = found else {
            return self.first_entry(properties).await;
        };

        let state = found.snapshot()?;
        self.table.check(state)?;

        let adds = self.files.iter().map(NewFile::action);
        let (actions, operation, marks) = match self.purpose {
            CommitPurpose::Write => {
                let (actions, operation) = self.write(state, adds.map(Action::Add).collect())?;
                (actions, operation, Vec::new())
            }
            CommitPurpose::Compact | CommitPurpose::Erase => {
                let mut actions = self.removals(state, false);
                let is_replaced = |file: &LogicalFileView| self.replaced.contains(&*file.path());
                if actions.len() != self.replaced.len()
                    || state.log_data().iter().filter(is_replaced).count() != self.replaced.len()
                {
                    return Err(CommitError::Rejected(
                        "another writer has changed the table in the meantime; try again"
                            .to_owned(),
                    ));
                }

                actions.extend(self.settings(state)?);
                let added = adds.map(|add| {
                    Action::Add(Add {
                        data_change: false,
                        ..add
                    })
                });
                let target_size = i64::try_from(state.table_config().target_file_size().get())
                    .unwrap_or(i64::MAX);
                let operation = match self.purpose {
                    CommitPurpose::Erase => DeltaOperation::Delete { predicate: None },
                    _ => DeltaOperation::Optimize {
                        predicate: None,
                        target_size,
                    },
                };
                (
                    actions.into_iter().chain(added).collect(),
                    operation,
                    Vec::new(),
                )
            }
            CommitPurpose::Restore(version) => {
                let RestoreActions {
                    removed,
                    added,
                    metadata,
                    marks,
                    ..
                } = RestoreActions::plan(found, version).await?;
                let actions = removed
                    .into_iter()
                    .map(Action::Remove)
                    .chain(added.into_iter().map(Action::Add));
                let operation = DeltaOperation::Restore {
                    version: Some(version),
                    datetime: None,
                };
                (
                    actions.chain(metadata.map(Action::Metadata)).collect(),
                    operation,
                    marks,
                )
            }
        };

        let properties =
            properties.with_application_transactions(self.transactions().chain(marks).collect());
        let text = text(
            found,
            Some(&WithoutInvariants::new(state)?),
            properties,
            actions,
            operation,
        )
        .await?;
        let text = with_original_paths(text, state)?;
        Ok(DeltaLogEntry {
            version: state.version() + 1,
            text,
            checkpoint_interval: state.table_config().checkpoint_interval(),
        })
    }

    /// The log entry that creates the table.
    async fn first_entry(
        &self,
        properties: CommitProperties,
    ) -> Result<DeltaLogEntry, CommitError> {
        // delta-rs knows which protocol these columns need, so let it create the table in memory.
        let new = CreateBuilder::new().with_log_store(DeltaTable::new_in_memory().log_store());
        let new = new.with_partition_columns(&self.table.partitioned_by);
        let new = new
            .with_columns(self.table.schema.fields().cloned())
            .await?;
        let state = new.snapshot()?;

        let adds = self.files.iter().map(|file| Action::Add(file.action()));
        let properties = properties.with_application_transactions(self.transactions().collect());
        let protocol = state.protocol().clone();
        let metadata = with_time_travel(state.metadata().clone(), self.table.time_travel)?;
        let (protocol, metadata) = if self.table.deletion_vectors {
            vectors::enable(&protocol, metadata)?
        } else {
            (protocol, metadata)
        };

        let actions = [
            Action::Protocol(protocol.clone()),
            Action::Metadata(metadata.clone()),
        ]
        .into_iter()
        .chain(adds)
        .collect();
        let location = url(&self.table.path)?;
        let operation = DeltaOperation::Create {
            mode: SaveMode::ErrorIfExists,
            location,
            protocol,
            metadata,
        };

        let text = text(&new, None, properties, actions, operation).await?;
        Ok(DeltaLogEntry {
            version: 0,
            text,
            checkpoint_interval: state.table_config().checkpoint_interval(),
        })
    }

    fn transactions(&self) -> impl Iterator<Item = Transaction> {
        let more = [
            self.checkpoint.as_ref().map(StagedCheckpoint::transaction),
            self.mask_key.map(|key| Transaction::new(MASK_KEY, key)),
        ];
        self.marks
            .transactions()
            .into_iter()
            .chain(more.into_iter().flatten())
    }

    /// The actions and the operation of a sink's write.
    fn write(
        &self,
        state: &DeltaTableState,
        adds: Vec<Action>,
    ) -> Result<(Vec<Action>, DeltaOperation), CommitError> {
        let mut actions = self.removals(state, true);
        let replaces_rows = !actions.is_empty();

        let is_whole =
            |file: &Remove| file.deletion_vector.is_none() && !self.replaced.contains(&file.path);
        let found = actions
            .iter()
            .filter(|action| matches!(action, Action::Remove(file) if is_whole(file)))
            .count()
            + self.found_parts;
        if self.replaces.is_some_and(|earlier| found < earlier.files) && !self.table.rerun {
            return Err(CommitError::Rejected(format!(
                "the rows that the last run has added cannot be replaced, because another writer \
                 has rewritten the table; remove these rows and run with `--rerun={}`",
                self.table.sink
            )));
        }

        actions.extend(self.settings(state)?);
        let mode = if self.table.mode.is_incremental() && !replaces_rows {
            SaveMode::Append
        } else {
            SaveMode::Overwrite
        };
        actions.extend(
            self.vectors
                .actions(state)
                .into_iter()
                .map(Action::Add)
                .chain(adds),
        );
        Ok((
            actions,
            DeltaOperation::Write {
                mode,
                partition_by: None,
                predicate: None,
            },
        ))
    }

    /// The protocol and metadata actions, if the table's features or schema change.
    fn settings(&self, state: &DeltaTableState) -> Result<Vec<Action>, CommitError> {
        let schema = self.table.new_schema(state)?;
        let mut metadata = with_time_travel(state.metadata().clone(), self.table.time_travel)?;
        let mut protocol = state.protocol().clone();
        if let Some(schema) = &schema {
            metadata = metadata
                .with_schema(schema)
                .map_err(DeltaTableError::from)?;
            protocol = protocol::for_schema(&protocol, schema)?;
        }
        if self.table.deletion_vectors && !vectors::are_enabled(state) {
            (protocol, metadata) = vectors::enable(&protocol, metadata)?;
        }

        let mut actions = Vec::new();
        if protocol != *state.protocol() {
            actions.push(Action::Protocol(protocol));
        }
        if schema.is_some() || metadata.configuration() != state.metadata().configuration() {
            actions.push(Action::Metadata(metadata));
        }
        Ok(actions)
    }

    /// Removes the files with the rows that this commit replaces.
    fn removals(&self, state: &DeltaTableState, data_change: bool) -> Vec<Action> {
        let is_replaced = |path: &str| match self.replaces {
            Some(commit) => {
                file_id(path).is_some_and(|id| commit.has_file(id)) || self.replaced.contains(path)
            }
            None => !self.table.mode.is_incremental() || self.replaced.contains(path),
        };
        let files = state.log_data();
        let replaced = files.iter().filter(|file| is_replaced(&file.path()));
        replaced
            .map(|file| Action::Remove(file.remove_action(data_change)))
            .collect()
    }
}

async fn text(
    table: &DeltaTable,
    state: Option<&dyn TableReference>,
    properties: CommitProperties,
    actions: Vec<Action>,
    operation: DeltaOperation,
) -> DeltaResult<Vec<u8>> {
    let commit = CommitBuilder::from(properties).with_actions(actions).build(
        state,
        table.log_store(),
        operation,
    );
    match commit
        .into_prepared_commit_future()
        .await?
        .commit_or_bytes()
    {
        CommitOrBytes::LogBytes(text) => Ok(text.to_vec()),
        CommitOrBytes::TmpCommit(path) => Err(DeltaTableError::generic(format!(
            "the library has written `{path}`"
        ))),
    }
}
