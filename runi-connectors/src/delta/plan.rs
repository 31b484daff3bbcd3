//! Phase one of a load: finds the rows that it replaces, counts them, and stages its commit.

use super::cache::TableSnapshot;
use super::commit::{CommitPurpose, DeltaChange, PendingState};
use super::connector::DeltaCommit;
use super::file_statistics::FileStatistics;
use super::old_files::list;
use super::replace::ReplacedFiles;
use super::sink::StagedTable;
use super::state::was_loaded;
use crate::common::state_file::StateWriter;
use deltalake_core::table::state::DeltaTableState;
use runi_io::dataset::{
    LOAD_COLUMN, LoadAction, LoadPlan, ReplacedRows, Resolution, RowIntegrity, StateConflict,
    StoredDataset, TargetChanges,
};
use runi_io::sink::BatchIdentity;
use runi_io::{StorageError, temp};
use runi_model::ir::WriteMode;
use runi_model::record::RowChanges;
use std::io;

/// Whether the statistics of a file allow a row without a load ID.
fn may_have_untagged_rows(table: &DeltaTableState) -> bool {
    let files = table.log_data();
    files
        .iter()
        .any(|file| FileStatistics::new(file.stats().as_deref()).may_have_nulls(LOAD_COLUMN))
}

impl StagedTable {
    pub(super) fn plan(&mut self, batch: &BatchIdentity) -> Result<DeltaCommit, StorageError> {
        if self.files.iter().any(|file| !file.staged.exists()) {
            let missing = io::Error::from(io::ErrorKind::NotFound);
            return Err(StorageError::io("write", &self.table.path)(missing));
        }

        let (found, mut stored) = self.table.wait(self.table.load_with_state())?;
        let found = found.as_deref();
        if let Some(intervals) = self.intervals.take() {
            return self.plan_interval(&intervals, batch, found, &stored);
        }

        if let Some(found) = found
            && self.has_lost_state(found, &stored)?
        {
            stored.integrity = RowIntegrity::Diverged;
        }

        let planned = stored.plan(&self.table.sink, &self.dataset, batch, &self.summary);
        let Some(LoadPlan { action, update }) = planned.map_err(|error| self.conflict(error))?
        else {
            return Ok(DeltaCommit::Unchanged);
        };

        let (mut change, changes) = match action {
            LoadAction::RecordOnly => (
                DeltaChange::new(&self.table, CommitPurpose::Record),
                TargetChanges::default(),
            ),
            LoadAction::Write(replaced) => {
                let (change, changes) = self.plan_write(found, replaced)?;
                self.check_intervals_are_tagged(found, &stored, replaced, changes.rows.deleted)?;
                (change, changes)
            }
        };
        change.is_stream = batch
            .checkpoint
            .as_ref()
            .is_some_and(|checkpoint| checkpoint.is_stream);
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
        let Some(load) = intervals.plan_interval(batch, &self.summary, stored.has_rows)? else {
            return Ok(DeltaCommit::Unchanged);
        };
        let LoadAction::Write(replaced) = load.action() else {
            let state = Box::new(load.finish(TargetChanges::default())?);
            return Ok(DeltaCommit::Interval { state, table: None });
        };

        let (change, changes) = self.plan_write(found, replaced)?;

        // Untagged rows may be those of an earlier load that another tool has rewritten.
        let deleted = changes.rows.deleted;
        let misses_rows = load
            .previous
            .map_or(deleted == 0, |previous| deleted < previous.rows);
        if misses_rows
            && matches!(replaced, ReplacedRows::Interval(_))
            && self.dataset.resolution == Resolution::Strict
            && found
                .and_then(TableSnapshot::state)
                .is_some_and(may_have_untagged_rows)
        {
            return Err(self.conflict(StateConflict::LoadNotFound));
        }

        let state = Box::new(load.finish(changes)?);
        let table = Some(change.stage(found, stored, &mut self.staging)?);
        Ok(DeltaCommit::Interval { state, table })
    }

    /// Whether a table without any state has rows that Runi has loaded, and that this load would
    /// keep. Finding out is slow, so readers leave it to the first load.
    fn has_lost_state(
        &self,
        found: &TableSnapshot,
        stored: &StoredDataset,
    ) -> Result<bool, StorageError> {
        let spec = &self.dataset;
        let is_checked = found.state_number.is_none() && stored.has_rows && spec.keeps_rows();
        if !is_checked || !self.table.wait(was_loaded(&found.table))? {
            return Ok(false);
        }

        // The usual advice, to adopt the rows, would duplicate the intervals without load IDs.
        let needs_tags = spec.mode == WriteMode::Append && spec.resolution == Resolution::Strict;
        if needs_tags
            && spec.tags_interval_rows()
            && found.state().is_some_and(may_have_untagged_rows)
        {
            return Err(self.conflict(StateConflict::LoadNotFound));
        }
        Ok(true)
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
        let Some(table) = found.and_then(TableSnapshot::state).filter(|_| is_checked) else {
            return Ok(());
        };

        // After a replacement, only the stored writer still has the intervals. This commit would
        // forget them, and with them the evidence, so all of them count.
        let reconciled = stored.reconcile(spec);
        let trusted = reconciled.map_err(|error| self.conflict(error))?.writer;
        let lacks_column = table.schema().field(LOAD_COLUMN).is_none();
        let misses_rows = stored
            .state
            .iter()
            .flat_map(|state| state.writers.values())
            .filter(|writer| writer.seed == trusted.seed)
            .flat_map(|writer| writer.intervals.0.iter())
            .any(|(interval, load)| {
                if lacks_column || trusted.intervals.0.is_empty() {
                    return load.rows > 0;
                }
                let is_replaced = matches!(replaced, ReplacedRows::Interval(_));
                is_replaced && spec.interval == Some(*interval) && deleted < load.rows
            });

        // Otherwise, an erasure or a retention job has deleted the missing rows.
        if misses_rows && (lacks_column || may_have_untagged_rows(table)) {
            return Err(self.conflict(StateConflict::LoadNotFound));
        }
        Ok(())
    }

    /// Deletes the `replaced` rows, and applies the write mode.
    fn plan_write(
        &mut self,
        found: Option<&TableSnapshot>,
        replaced: ReplacedRows,
    ) -> Result<(DeltaChange, TargetChanges), StorageError> {
        self.table.keeps_rows = self.table.mode.is_incremental() && replaced != ReplacedRows::All;
        let state = found.and_then(TableSnapshot::state);
        let removal = match state {
            Some(state) => self.remove_rows(state, replaced)?,
            None => ReplacedFiles::default(),
        };

        let rows = if matches!(self.table.mode, WriteMode::History { .. }) {
            self.write_history(state, &removal)?
        } else {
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
        if self.dataset.tags_interval_rows() && self.keys.is_some() {
            for file in &removal.old {
                let loads = file.matched_loads(&self.table.sink)?;
                changes.replaced_loads.extend(loads);
            }
        }

        let mut change = DeltaChange::new(&self.table, CommitPurpose::Write);
        change.files = std::mem::take(&mut self.files);
        change.files.extend(removal.rest);
        change.removed = removal.removed;
        change.vectors = removal.vectors;
        Ok((change, changes))
    }

    fn remove_rows(
        &mut self,
        state: &DeltaTableState,
        replaced: ReplacedRows,
    ) -> Result<ReplacedFiles, StorageError> {
        if !self.table.keeps_rows {
            return self.table.remove_all(state);
        }

        let interval = match replaced {
            ReplacedRows::LastLoad { load, rows } => {
                let removal = self
                    .table
                    .remove_load(state, load, rows, &mut self.staging)?;
                if removal.is_some() || self.dataset.resolution != Resolution::Adopt {
                    return removal.ok_or_else(|| self.conflict(StateConflict::LoadNotFound));
                }
                None
            }
            ReplacedRows::Interval(load) => Some(load),
            ReplacedRows::None | ReplacedRows::All => None,
        };
        self.table.replace(
            state,
            interval,
            self.keys.as_mut(),
            &mut self.files,
            &mut self.staging,
        )
    }

    /// Replaces the staged changes with all versions of their keys.
    fn write_history(
        &mut self,
        state: Option<&DeltaTableState>,
        removal: &ReplacedFiles,
    ) -> Result<RowChanges, StorageError> {
        let table = &self.table;
        let columns = table
            .schema_after(state)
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
