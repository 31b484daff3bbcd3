//! Phase one of a load: finds the rows that it replaces, counts them, and stages its commit.

use super::cache::TableSnapshot;
use super::checksum::{HashedColumns, SearchedRows};
use super::commit::{CommitPurpose, DeltaChange, PendingState};
use super::connector::DeltaCommit;
use super::data_file::NewFile;
use super::error::IncompatibleTable;
use super::file_statistics::FileStatistics;
use super::old_files::list;
use super::replace::ReplacedFiles;
use super::sink::StagedTable;
use super::state::was_loaded;
use crate::common::state_file::StateWriter;
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::table::state::DeltaTableState;
use runi_formats::parquet::MappingMode;
use runi_io::dataset::{
    LOAD_COLUMN, LoadAction, LoadPlan, ReplacedRows, Resolution, RowIntegrity, StateConflict,
    StoredDataset, TargetChanges,
};
use runi_io::path::remote_address;
use runi_io::sink::BatchIdentity;
use runi_io::{StorageError, temp};
use runi_model::ir::WriteMode;
use runi_model::record::RowChanges;
use std::io;

fn is_stream(batch: &BatchIdentity) -> bool {
    let checkpoint = batch.checkpoint.as_ref();
    checkpoint.is_some_and(|checkpoint| checkpoint.is_stream)
}

impl StagedTable {
    pub(super) fn plan(&mut self, batch: &BatchIdentity) -> Result<DeltaCommit, StorageError> {
        // A missing object fails its copy, which also precedes the commit.
        let is_missing =
            |file: &NewFile| remote_address(&file.staged).is_none() && !file.staged.exists();
        if self.files.iter().any(is_missing) {
            let missing = io::Error::from(io::ErrorKind::NotFound);
            return Err(StorageError::io("write", &self.table.path)(missing));
        }

        let (found, mut stored) = self.table.wait(self.table.load_with_state())?;
        let found = found.as_deref();
        if let Some(intervals) = self.intervals.take() {
            return self.plan_interval(&intervals, batch, found, &stored);
        }

        if let Some(found) = found
            && self.has_rows_of_earlier_loads(found, &stored)?
        {
            stored.integrity = RowIntegrity::Diverged;
        }

        if stored.needs_verification(&self.dataset) && self.overwrites_missing_files(found)? {
            stored.mark_modified(None);
        }

        let planned = stored.plan(&self.table.sink, &self.dataset, batch, &self.summary);
        let planned = planned.map_err(|error| self.conflict(error))?;
        self.check_files(found, batch, planned.as_ref().map(|plan| plan.action))?;
        let Some(LoadPlan { action, update }) = planned else {
            return Ok(DeltaCommit::Unchanged);
        };

        let (mut change, changes) = match action {
            LoadAction::RecordOnly => (
                DeltaChange::new(&self.table, CommitPurpose::Record),
                TargetChanges::default(),
            ),
            LoadAction::Write(replaced) => {
                self.table.writer = Some(update.writer_seed().to_string());
                let (change, mut changes) = self.plan_write(found, &stored, replaced)?;
                if update.needs_series() {
                    changes.series = self.table.stored_series(found)?;
                }
                self.check_intervals_are_tagged(found, &stored, replaced, changes.rows.deleted)?;
                (change, changes)
            }
        };
        change.is_stream = is_stream(batch);
        change.state = Some(PendingState {
            update,
            changes,
            integrity: stored.integrity,
        });

        let step = change.stage(found, &stored, &mut self.staging)?;
        Ok(DeltaCommit::Table(step))
    }

    /// Plans the load of an interval that has a table of its own. No such table can hold the state
    /// of the whole dataset, so that is in a file.
    fn plan_interval(
        &mut self,
        intervals: &StateWriter,
        batch: &BatchIdentity,
        found: Option<&TableSnapshot>,
        stored: &StoredDataset,
    ) -> Result<DeltaCommit, StorageError> {
        // Like a deleted table, one that has lost files must not get its erased rows back.
        let has_output = stored.has_rows && !self.overwrites_missing_files(found)?;
        let planned = intervals.plan_interval(batch, &self.summary, has_output)?;
        self.check_files(found, batch, planned.as_ref().map(|load| load.action()))?;
        let Some(load) = planned else {
            return Ok(DeltaCommit::Unchanged);
        };
        let LoadAction::Write(replaced) = load.action() else {
            let state = Box::new(load.finish(TargetChanges::default())?);
            return Ok(DeltaCommit::Interval { state, table: None });
        };

        self.table.writer = Some(load.writer_seed().to_string());
        let (change, mut changes) = self.plan_write(found, stored, replaced)?;
        if load.needs_series() {
            changes.series = self.table.stored_series(found)?;
        }

        // Untagged rows may be those of an earlier load that another tool has rewritten.
        let deleted = changes.rows.deleted;
        let misses_rows = load
            .previous
            .map_or(deleted == 0, |previous| deleted < previous.rows);
        if misses_rows
            && matches!(replaced, ReplacedRows::Interval(_))
            && self.dataset.resolution == Resolution::Strict
            && self.may_have_untagged_rows(found)?
        {
            return Err(self.conflict(StateConflict::LoadNotFound));
        }

        let state = Box::new(load.finish(changes)?);
        let table = Some(change.stage(found, stored, &mut self.staging)?);
        Ok(DeltaCommit::Interval { state, table })
    }

    /// Whether the load is an overwrite, and so would repair a table that has lost data files.
    fn overwrites_missing_files(
        &self,
        found: Option<&TableSnapshot>,
    ) -> Result<bool, StorageError> {
        match found.filter(|_| !self.dataset.mode.is_incremental()) {
            Some(found) => self.table.wait(found.has_missing_files(&self.table.stores)),
            None => Ok(false),
        }
    }

    /// Rejects a load that writes nothing because the table should have its rows, if files are
    /// missing. The check takes time for each file, so streams and all other loads skip it.
    fn check_files(
        &self,
        found: Option<&TableSnapshot>,
        batch: &BatchIdentity,
        action: Option<LoadAction>,
    ) -> Result<(), StorageError> {
        let writes_rows = matches!(action, Some(LoadAction::Write(_)));
        if let Some(found) = found.filter(|_| !writes_rows && !is_stream(batch))
            && self
                .table
                .wait(found.has_missing_files(&self.table.stores))?
        {
            return Err(self.conflict(StateConflict::FilesMissing));
        }
        Ok(())
    }

    /// Whether a table without any state has rows that Runi has loaded, and that this load would
    /// keep. Finding out is slow, so readers leave it to the first load.
    fn has_rows_of_earlier_loads(
        &self,
        found: &TableSnapshot,
        stored: &StoredDataset,
    ) -> Result<bool, StorageError> {
        let spec = &self.dataset;
        let is_checked = found.state_number.is_none() && stored.has_rows && spec.keeps_rows();
        if !is_checked {
            return Ok(false);
        }

        let table = self.table.wait(found.table())?;
        if !self.table.wait(was_loaded(table))? {
            return Ok(false);
        }

        // The usual advice, to adopt the rows, would duplicate the intervals without load IDs.
        let needs_tags = spec.mode == WriteMode::Append && spec.resolution == Resolution::Strict;
        if needs_tags && spec.tags_interval_rows() && self.may_have_untagged_rows(Some(found))? {
            return Err(self.conflict(StateConflict::LoadNotFound));
        }
        Ok(true)
    }

    /// Whether the statistics of a file allow a row without a load ID.
    fn may_have_untagged_rows(&self, found: Option<&TableSnapshot>) -> Result<bool, StorageError> {
        let Some(table) = self.table.files_of(found)? else {
            return Ok(false);
        };

        let files = table.log_data();
        let has_nulls = files
            .iter()
            .any(|file| FileStatistics::new(file.stats().as_deref()).may_have_nulls(LOAD_COLUMN));
        Ok(has_nulls)
    }

    fn conflict(&self, conflict: StateConflict) -> StorageError {
        conflict.into_error(&self.table.sink, &self.dataset)
    }

    /// Rejects appending an interval if rows of the writer may have lost their load IDs, because
    /// another tool has rewritten them or dropped the column. Repeating their interval would
    /// duplicate them. `deleted` is the number of rows that the load has found by its ID.
    fn check_intervals_are_tagged(
        &self,
        found: Option<&TableSnapshot>,
        stored: &StoredDataset,
        replaced: ReplacedRows,
        deleted: u64,
    ) -> Result<(), StorageError> {
        let spec = &self.dataset;
        let is_checked = spec.tags_interval_rows()
            && spec.mode == WriteMode::Append
            && spec.resolution == Resolution::Strict
            && replaced != ReplacedRows::All
            && stored.has_rows;
        let Some(table) = found.filter(|_| is_checked) else {
            return Ok(());
        };

        // After a replacement, only the stored writer still has the intervals. This commit would
        // forget them, and with them the evidence, so all of them count.
        let reconciled = stored.reconcile(spec);
        let trusted = reconciled.map_err(|error| self.conflict(error))?.writer;
        let lacks_column = table.lazy.schema().field(LOAD_COLUMN).is_none();
        let misses_rows = stored
            .state
            .iter()
            .flat_map(|state| state.writers.values())
            .filter(|writer| writer.seed == trusted.seed)
            .any(|writer| {
                if lacks_column || trusted.intervals.is_empty() {
                    return writer.intervals.values().any(|load| load.rows > 0);
                }
                let previous = writer.load_of(spec.interval);
                matches!(replaced, ReplacedRows::Interval(_))
                    && previous.is_some_and(|load| deleted < load.rows)
            });

        // Otherwise, an erasure or a retention job has deleted the missing rows.
        if misses_rows && (lacks_column || self.may_have_untagged_rows(found)?) {
            return Err(self.conflict(StateConflict::LoadNotFound));
        }
        Ok(())
    }

    /// Deletes the `replaced` rows, and applies the write mode.
    fn plan_write(
        &mut self,
        found: Option<&TableSnapshot>,
        stored: &StoredDataset,
        replaced: ReplacedRows,
    ) -> Result<(DeltaChange, TargetChanges), StorageError> {
        self.table.keeps_rows = self.table.mode.is_incremental() && replaced != ReplacedRows::All;
        let config = found.map(TableSnapshot::config);
        if let Some(config) = config {
            self.update_kept_columns(config)?;

            // Only a full refresh plans to replace all rows.
            if !self.table.mode.is_incremental() && replaced != ReplacedRows::All {
                self.table
                    .check_overwrite(config, &self.dataset, stored.has_rows)
                    .map_err(|conflict| self.conflict(conflict))?;
            }
        }

        // An overwrite is simply repeated if its rows are in doubt, so it needs no checksum.
        let is_hashed = self.table.mode.is_incremental() && !self.dataset.is_per_interval;
        let columns = is_hashed
            .then(|| self.table.schema_after(config))
            .transpose()
            .map_err(|error| StorageError::sink(&self.table.sink, error.to_string()))?;
        let hashed = columns
            .as_ref()
            .and_then(|columns| self.table.hashed_columns(stored, columns));

        let may_remove_rows =
            !self.table.keeps_rows || replaced != ReplacedRows::None || self.keys.is_some();
        let state = self.table.files_of(found.filter(|_| may_remove_rows))?;
        let removal = match state {
            Some(state) => self.remove_rows(state, replaced, hashed)?,
            None => ReplacedFiles::default(),
        };

        let rows = if matches!(self.table.mode, WriteMode::History { .. }) {
            self.write_history(config, &removal)?
        } else {
            self.keep_columns(config, &removal.old)?;
            let written: u64 = self.files.iter().map(|file| file.rows).sum();
            RowChanges {
                inserted: written.saturating_sub(removal.updated),
                updated: removal.updated,
                deleted: removal.rows.saturating_sub(removal.updated),
            }
        };
        self.changes = rows;

        let mut changes = TargetChanges {
            rows,
            ..TargetChanges::default()
        };
        if let Some(state) = state
            && rows.deleted > 0
            && rows.inserted + rows.updated == 0
        {
            changes.is_emptied = self.table.count_rows(list(state))? == rows.deleted;
        }
        changes.replaced_loads.extend(removal.loads);

        let mut change = DeltaChange::new(&self.table, CommitPurpose::Write);
        change.constraints = self.table.check_rows(config, &self.files)?;
        change.copies_rows = !removal.rest.is_empty();
        change.files = std::mem::take(&mut self.files);
        change.removed = removal.removed;
        change.vectors = removal.vectors;

        if let Some(columns) = columns {
            let table = &self.table;

            // An upsert drops the staged rows for which the table has a newer version.
            let staged: u64 = change.files.iter().map(|file| file.rows).sum();
            let added = self.checksum.take().filter(|_| staged == self.summary.rows);
            let needs_files = may_remove_rows || table.needs_rehash(stored);
            let before = table.files_of(found.filter(|_| needs_files))?;
            change.update_checksum(before, stored, &columns, &removal.searched, added)?;
        }
        change.files.extend(removal.rest);
        Ok((change, changes))
    }

    /// Follows the columns that another tool has added or dropped since the sink was opened. Fails if
    /// the load has a column mapping or tasks on executors, which date from that time.
    fn update_kept_columns(&mut self, config: &TableConfiguration) -> Result<(), StorageError> {
        let table = &self.table;
        let rejected =
            |error: IncompatibleTable| StorageError::sink(&table.sink, error.to_string());
        let columns = table.columns_to_keep(config).map_err(rejected)?;

        let is_fixed = self.shared.is_some() || table.mapping.mode != MappingMode::None;
        if is_fixed && table.keeps_rows && columns != table.kept_columns {
            return Err(rejected(IncompatibleTable::ChangedMapping));
        }

        self.table.kept_columns = columns;
        Ok(())
    }

    fn remove_rows(
        &mut self,
        state: &DeltaTableState,
        replaced: ReplacedRows,
        hashed: Option<HashedColumns>,
    ) -> Result<ReplacedFiles, StorageError> {
        if !self.table.keeps_rows {
            return self.table.remove_all(state);
        }

        let interval = match replaced {
            // These rows are only found in Runi's own files, which have no values of other tools.
            ReplacedRows::LastLoad { load, rows } => {
                let removal = self
                    .table
                    .remove_load(state, load, rows, &mut self.staging)?;
                if let Some(mut removal) = removal {
                    if let Some(hashed) = &hashed {
                        removal.searched =
                            SearchedRows::hash(&self.table.sink, hashed, &removal.old)?;
                    }
                    return Ok(removal);
                }
                if self.dataset.resolution != Resolution::Adopt {
                    return Err(self.conflict(StateConflict::LoadNotFound));
                }
                None
            }
            ReplacedRows::Interval(load) => Some(load),
            ReplacedRows::None | ReplacedRows::All => None,
        };
        self.replace(state, interval, hashed)
    }

    /// Replaces the staged changes with all versions of their keys.
    fn write_history(
        &mut self,
        config: Option<&TableConfiguration>,
        removal: &ReplacedFiles,
    ) -> Result<RowChanges, StorageError> {
        let table = &self.table;
        let columns = table
            .schema_after(config)
            .map_err(|error| StorageError::sink(&table.sink, error.to_string()))?;

        let incoming = std::mem::take(&mut self.files);
        if !incoming.is_empty() {
            self.files = table.versions(&columns, &removal.old, &incoming, &mut self.staging)?;
        }
        for file in &incoming {
            temp::remove(&file.staged)?;
        }

        let (kept, updated) = table.compare_versions(&columns, &removal.old, &self.files)?;
        let written: u64 = self.files.iter().map(|file| file.rows).sum();
        Ok(RowChanges {
            inserted: written.saturating_sub(kept),
            updated,
            deleted: removal.rows.saturating_sub(kept),
        })
    }
}
