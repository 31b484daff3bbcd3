//! Builds the log entries of a Delta table.
//!
//! delta-rs only serializes them. Its own commit is not used, because it retries after a conflict,
//! so an overwrite could keep rows that another writer added in the meantime.

use super::DeltaSinkTable;
use super::cache::TableSnapshot;
use super::checksum::ChecksumUpdate;
use super::constraints::Constraints;
use super::data_file::{NewFile, with_original_paths};
use super::error::IncompatibleTable;
use super::expire::{STREAM_TIME_TRAVEL, with_time_travel};
use super::log::url;
use super::restore::{RestoreActions, RestoredState};
use super::state::{StateNumber, Witness};
use super::storage::FilePlacement;
use super::time_travel::with_commit_timestamp;
use super::vectors::{self, DeletionVectors};
use super::{mapping, protocol, schema};
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::kernel::transaction::CommitData;
use deltalake_core::kernel::{Action, Add, DeletionVectorDescriptor, MetadataExt};
use deltalake_core::operations::create::CreateBuilder;
use deltalake_core::protocol::{DeltaOperation, SaveMode};
use deltalake_core::table::config::TablePropertiesExt;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError};
use runi_formats::parquet::MappingMode;
use runi_io::StorageError;
use runi_io::dataset::{
    DatasetState, RowIntegrity, StateUpdate, StoredDataset, TargetChanges, UpdateError,
};
use runi_model::ir::WriteMode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use uuid::Uuid;

/// The key of [`DeltaChange::id`] in the `commitInfo` action.
pub(super) const COMMIT_ID: &str = "runi.commit";

/// The key of the run's ID in the `commitInfo` action. Maintenance has none.
pub(super) const RUN_ID: &str = "runi.run";

/// The key of the run's ID in the `commitInfo` action of the compaction that follows its batch.
pub(super) const AFTER_RUN: &str = "runi.afterRun";

/// Files by their path in the table, with the deletion vectors that they had when they were read.
pub(super) type RemovedFiles = BTreeMap<String, Option<DeletionVectorDescriptor>>;

/// The rows that a commit adds, and those that it replaces.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DeltaChange {
    /// Lets recovery find the commit in the log.
    pub(super) id: Uuid,
    pub(super) table: DeltaSinkTable,
    purpose: CommitPurpose,
    pub(super) files: Vec<NewFile>,
    /// The files that lose rows. They get a deletion vector, or their remaining rows are rewritten.
    pub(super) removed: RemovedFiles,
    pub(super) vectors: DeletionVectors,
    #[serde(default)]
    pub(super) checksum: ChecksumUpdate,
    /// The constraints that the new rows are known to satisfy.
    #[serde(default)]
    pub(super) constraints: Constraints,
    /// Whether the new files also have existing rows, copied from the removed ones.
    #[serde(default)]
    pub(super) copies_rows: bool,
    /// `None` for maintenance, and for the table of one interval.
    pub(super) state: Option<PendingState>,
    /// Whether a stream makes the commit. Its table then expires versions continuously.
    pub(super) is_stream: bool,
}

/// What a load records in the state of its table.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PendingState {
    pub(super) update: StateUpdate,
    pub(super) changes: TargetChanges,
    /// The integrity of the table for which the update was planned.
    pub(super) integrity: RowIntegrity,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CommitPurpose {
    /// A sink writes rows.
    Write,
    /// A sink changes only the state.
    Record,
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
    /// The state to which the entry refers.
    pub(super) state: Option<NewState>,
    /// The table needs a checkpoint after this number of versions.
    pub(super) checkpoint_interval: NonZeroU64,
}

/// A state file that must exist before its commit.
pub(super) struct NewState {
    pub(super) number: StateNumber,
    pub(super) text: String,
    /// See [`Witness::retire_states`].
    pub(super) retired: Vec<StateNumber>,
}

impl NewState {
    /// For a commit that is not a load, and so has no [`StateUpdate`].
    fn of_maintenance(
        mut state: DatasetState,
        witness: &Witness,
        retired: Vec<StateNumber>,
    ) -> Self {
        state.witness = Some(witness.encode());
        Self {
            number: witness.number,
            text: state.encode(),
            retired,
        }
    }
}

pub(super) enum CommitError {
    /// The table rejects the change, for this reason.
    Rejected(String),
    /// Another commit does not commute with this load.
    Superseded,
    Library(DeltaTableError),
    Engine(StorageError),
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
    /// A change without any files.
    pub(super) fn new(table: &DeltaSinkTable, purpose: CommitPurpose) -> Self {
        Self {
            id: Uuid::now_v7(),
            table: table.clone(),
            purpose,
            files: Vec::new(),
            removed: RemovedFiles::new(),
            vectors: DeletionVectors::default(),
            checksum: match purpose {
                CommitPurpose::Record => ChecksumUpdate::Keep,
                _ => ChecksumUpdate::Discard,
            },
            constraints: Constraints::default(),
            copies_rows: false,
            state: None,
            is_stream: false,
        }
    }

    /// The new data files and deletion vectors, with their names in the table.
    pub(super) fn placements(&self) -> Vec<FilePlacement> {
        self.files
            .iter()
            .map(|file| (file.staged.clone(), file.name()))
            .chain(self.vectors.files.iter().cloned())
            .collect()
    }

    pub(super) fn is_record_only(&self) -> bool {
        self.purpose == CommitPurpose::Record
    }

    pub(super) fn is_upsert(&self) -> bool {
        self.purpose == CommitPurpose::Write && self.table.mode.is_upsert()
    }

    /// The `add` actions of the new files. They may also have rows of the `stored` dataset.
    fn additions(&self, stored: &StoredDataset) -> Vec<Add> {
        let earlier = stored
            .state
            .iter()
            .flat_map(DatasetState::sensitive_columns);
        let sensitive: BTreeSet<String> = earlier
            .chain(&self.table.labeled_columns)
            .map(|name| self.table.mapping.physical_name(name).to_owned())
            .collect();
        self.files
            .iter()
            .map(|file| file.action(&self.table.mapping, &sensitive))
            .collect()
    }

    /// Whether the commit is only valid for the version of the table for which it was planned. An
    /// append only needs the files that it removes to be unchanged.
    pub(super) fn needs_same_version(&self) -> bool {
        match self.purpose {
            CommitPurpose::Write => self.table.mode != WriteMode::Append || !self.table.keeps_rows,
            CommitPurpose::Record => false,
            CommitPurpose::Compact | CommitPurpose::Erase | CommitPurpose::Restore(_) => true,
        }
    }

    /// The next entry for the log of a table, or the first one of a new table. `stored` is the
    /// state of `found`.
    pub(super) async fn entry(
        &self,
        found: Option<&TableSnapshot>,
        stored: &StoredDataset,
    ) -> Result<DeltaLogEntry, CommitError> {
        let Some(found) = found else {
            return self.first_entry(stored).await;
        };

        let config = found.config();
        let version = found.version() + 1;
        self.table.check(config)?;

        let (actions, operation, restored) = match self.purpose {
            CommitPurpose::Write => {
                let (actions, operation) = self.write(found, stored).await?;
                (actions, operation, None)
            }
            CommitPurpose::Record => (Vec::new(), write_operation(SaveMode::Append), None),
            CommitPurpose::Compact | CommitPurpose::Erase => {
                let (actions, operation) = self.rewrite(found.files().await?, stored)?;
                (actions, operation, None)
            }
            CommitPurpose::Restore(target) => {
                let undo = RestoreActions::plan(found.table().await?, target).await?;
                let mut actions: Vec<_> = undo.removed.into_iter().map(Action::Remove).collect();
                actions.extend(undo.added.into_iter().map(Action::Add));
                actions.extend(undo.metadata.map(Action::Metadata));

                let operation = DeltaOperation::Restore {
                    version: Some(target),
                    datetime: None,
                };
                (actions, operation, undo.state)
            }
        };

        self.check_allowed(config, &actions)?;

        let new_state = match restored {
            Some(RestoredState {
                state: mut restored,
                integrity,
            }) => {
                let current = stored.state.as_ref();
                let mut witness = Witness::after(Some(found), current, &actions).await?;
                // The restored files are also in earlier versions.
                witness.added_file = None;
                witness.unresolved = integrity;
                witness.checksum = Witness::of(&restored).and_then(|earlier| earlier.checksum);

                if let Some(current) = current {
                    restored.restore_over(current);
                }
                restored.mark_restored(version);
                Some(NewState::of_maintenance(restored, &witness, Vec::new()))
            }
            None if self.purpose == CommitPurpose::Erase => {
                erased_state(found, stored, &actions, &self.checksum).await?
            }
            None => self.next_state(Some(found), stored, &actions).await?,
        };

        let removes_files = actions
            .iter()
            .any(|action| matches!(action, Action::Remove(_)));
        let mut text = self.text(actions, operation, new_state.as_ref())?;
        if removes_files {
            text = with_original_paths(text, found.files().await?)?;
        }
        if protocol::has_commit_timestamps(config) {
            text = with_commit_timestamp(&text, &found.log, found.version()).await?;
        }

        Ok(DeltaLogEntry {
            version,
            text,
            state: new_state,
            checkpoint_interval: config.table_properties().checkpoint_interval(),
        })
    }

    /// Applies the rules of the version that the commit follows, which may be later than its plan.
    fn check_allowed(
        &self,
        config: &TableConfiguration,
        actions: &[Action],
    ) -> Result<(), IncompatibleTable> {
        let is_delete =
            |action: &Action| matches!(action, Action::Remove(file) if file.data_change);
        let is_erasure = self.purpose == CommitPurpose::Erase;

        if protocol::is_append_only(config) && (is_erasure || actions.iter().any(is_delete)) {
            return Err(IncompatibleTable::AppendOnly);
        }
        if protocol::has_change_feed(config) && (is_erasure || self.copies_rows) {
            return Err(IncompatibleTable::ChangeFeed);
        }
        if self.purpose == CommitPurpose::Write
            && self.table.constraints(Some(config))? != self.constraints
        {
            return Err(IncompatibleTable::NewConstraints);
        }
        Ok(())
    }

    /// The log entry that creates the table.
    async fn first_entry(&self, stored: &StoredDataset) -> Result<DeltaLogEntry, CommitError> {
        if !self.removed.is_empty() {
            return Err(self.table_changed());
        }

        // delta-rs knows which protocol these columns need, so let it create the table in memory.
        let new = CreateBuilder::new().with_log_store(DeltaTable::new_in_memory().log_store());
        let new = new.with_partition_columns(&self.table.partitioned_by);
        let new = new
            .with_columns(self.table.schema.fields().cloned())
            .await?;
        let state = new.snapshot()?;

        let default_time_travel = self.is_stream.then_some(STREAM_TIME_TRAVEL);
        let time_travel = self.table.time_travel.or(default_time_travel);
        let protocol = state.protocol().clone();
        let metadata = with_time_travel(state.metadata().clone(), time_travel)?
            .add_config_key(schema::MANAGED.to_owned(), true.to_string())
            .map_err(DeltaTableError::from)?;
        let metadata = self.table.record_creation(metadata)?;
        let (protocol, metadata) = if self.table.deletion_vectors {
            vectors::enable(&protocol, metadata)?
        } else {
            (protocol, metadata)
        };

        let mut actions = vec![
            Action::Protocol(protocol.clone()),
            Action::Metadata(metadata.clone()),
        ];
        actions.extend(self.additions(stored).into_iter().map(Action::Add));
        let operation = DeltaOperation::Create {
            mode: SaveMode::ErrorIfExists,
            location: url(&self.table.path)?,
            protocol,
            metadata,
        };

        let new_state = self.next_state(None, stored, &actions).await?;
        let text = self.text(actions, operation, new_state.as_ref())?;
        Ok(DeltaLogEntry {
            version: 0,
            text,
            state: new_state,
            checkpoint_interval: state.table_config().checkpoint_interval(),
        })
    }

    /// The state that a load commits with these actions.
    async fn next_state(
        &self,
        found: Option<&TableSnapshot>,
        stored: &StoredDataset,
        actions: &[Action],
    ) -> Result<Option<NewState>, CommitError> {
        let Some(pending) = &self.state else {
            return Ok(None);
        };

        // The new state would hide that another tool has undone loads since the plan was made.
        let has_lost_loads = matches!(
            stored.integrity,
            RowIntegrity::Emptied | RowIntegrity::Diverged
        );
        if has_lost_loads && stored.integrity != pending.integrity {
            return Err(CommitError::Superseded);
        }

        let current = stored.state.as_ref();
        let mut witness = Witness::after(found, current, actions).await?;
        witness.checksum = self.checksum.apply(stored);
        let retired = witness.retire_states(current, self.is_stream);
        let changes = TargetChanges {
            witness: Some(witness.encode()),
            ..pending.changes.clone()
        };

        match pending.update.apply(current, &changes) {
            Ok(state) => Ok(Some(NewState {
                number: witness.number,
                text: state.encode(),
                retired,
            })),
            Err(UpdateError::Superseded) => Err(CommitError::Superseded),
            Err(UpdateError::Rejected(conflict)) => Err(CommitError::Engine(
                conflict.into_error(&self.table.sink, pending.update.spec()),
            )),
        }
    }

    /// Serializes the log entry, which refers to `state`.
    fn text(
        &self,
        actions: Vec<Action>,
        operation: DeltaOperation,
        state: Option<&NewState>,
    ) -> DeltaResult<Vec<u8>> {
        let mut notes = self.table.notes.clone();
        notes.insert(COMMIT_ID.to_owned(), self.id.to_string().into());

        let transactions = Vec::from_iter(state.map(|state| state.number.transaction()));
        let commit = CommitData::new(actions, operation, notes, transactions);
        Ok(commit.get_bytes()?.to_vec())
    }

    /// The actions and the operation of a sink's write.
    async fn write(
        &self,
        found: &TableSnapshot,
        stored: &StoredDataset,
    ) -> Result<(Vec<Action>, DeltaOperation), CommitError> {
        let is_append = self.table.keeps_rows && self.removed.is_empty();
        let (mut actions, vectors, mode) = if is_append {
            (Vec::new(), Vec::new(), SaveMode::Append)
        } else {
            let files = found.files().await?;
            let removals = self.removals(files, true)?;
            (removals, self.vectors.actions(files), SaveMode::Overwrite)
        };

        actions.extend(self.settings(found.config())?);
        actions.extend(vectors.into_iter().map(Action::Add));
        actions.extend(self.additions(stored).into_iter().map(Action::Add));
        Ok((actions, write_operation(mode)))
    }

    /// The actions and the operation of a compaction or an erasure.
    fn rewrite(
        &self,
        state: &DeltaTableState,
        stored: &StoredDataset,
    ) -> Result<(Vec<Action>, DeltaOperation), CommitError> {
        let mut actions = self.removals(state, false)?;
        actions.extend(self.settings(state.snapshot().table_configuration())?);
        actions.extend(self.additions(stored).into_iter().map(|file| {
            Action::Add(Add {
                data_change: false,
                ..file
            })
        }));

        let target_size = state.table_config().target_file_size().get();
        let operation = match self.purpose {
            CommitPurpose::Erase => DeltaOperation::Delete { predicate: None },
            _ => DeltaOperation::Optimize {
                predicate: None,
                target_size: i64::try_from(target_size).unwrap_or(i64::MAX),
            },
        };
        Ok((actions, operation))
    }

    /// The protocol and metadata actions, if the table's features or schema change.
    fn settings(&self, config: &TableConfiguration) -> Result<Vec<Action>, CommitError> {
        let schema = self.table.new_schema(config)?;
        let mut metadata = with_time_travel(config.metadata().clone(), self.table.time_travel)?;
        let mut protocol = config.protocol().clone();
        if let Some(schema) = &schema {
            metadata = metadata
                .with_schema(schema)
                .map_err(DeltaTableError::from)?;
            protocol = protocol::for_schema(&protocol, schema)?;
            if self.table.mapping.mode != MappingMode::None {
                metadata = mapping::with_max_id(metadata, schema)?;
            }
        }
        if self.purpose == CommitPurpose::Write {
            let unchanged = config.logical_schema();
            let columns = schema.as_ref().unwrap_or(&*unchanged);
            metadata = self.table.record_ownership(metadata, config, columns)?;
        }
        if self.table.deletion_vectors && !vectors::are_enabled(config) {
            (protocol, metadata) = vectors::enable(&protocol, metadata)?;
        }

        let mut actions = Vec::new();
        if protocol != *config.protocol() {
            actions.push(Action::Protocol(protocol));
        }
        if schema.is_some() || metadata.configuration() != config.metadata().configuration() {
            actions.push(Action::Metadata(metadata));
        }
        Ok(actions)
    }

    /// Removes the files with the rows that this commit replaces. Fails if another writer has
    /// changed one of them, or added one that an overwrite would keep.
    fn removals(
        &self,
        state: &DeltaTableState,
        data_change: bool,
    ) -> Result<Vec<Action>, CommitError> {
        let mut actions = Vec::new();
        for file in state.log_data().iter() {
            match self.removed.get(&*file.path()) {
                Some(vector) if *vector == file.deletion_vector_descriptor() => {
                    actions.push(Action::Remove(file.remove_action(data_change)));
                }
                None if self.table.keeps_rows => {}
                _ => return Err(self.table_changed()),
            }
        }

        if actions.len() < self.removed.len() {
            return Err(self.table_changed());
        }
        Ok(actions)
    }

    fn table_changed(&self) -> CommitError {
        if self.purpose == CommitPurpose::Write {
            return CommitError::Superseded;
        }
        let why = "another writer has changed the table in the meantime; try again";
        CommitError::Rejected(why.to_owned())
    }
}

/// The state after an erasure with these actions. `None` if the table has none.
async fn erased_state(
    found: &TableSnapshot,
    stored: &StoredDataset,
    actions: &[Action],
    checksum: &ChecksumUpdate,
) -> DeltaResult<Option<NewState>> {
    let Some(mut state) = stored.state.clone() else {
        return Ok(None);
    };

    let mut witness = Witness::after(Some(found), Some(&state), actions).await?;
    let retired = witness.retire_states(Some(&state), false);
    witness.unresolved = stored.integrity;
    witness.checksum = checksum.apply(stored);

    state.record_erasure();
    Ok(Some(NewState::of_maintenance(state, &witness, retired)))
}

fn write_operation(mode: SaveMode) -> DeltaOperation {
    DeltaOperation::Write {
        mode,
        partition_by: None,
        predicate: None,
    }
}
