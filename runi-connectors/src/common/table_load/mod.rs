//! The load of one database table, inside the [transaction](super::transaction) of its run.
//!
//! ```text
//! observe   read the state, and compare its witness with the rows   (`witness`)
//! plan      decide what the load replaces, and tag its rows         (`tag`)
//! measure   count what it changes, and pass the delete guard        (`effect`)
//! apply     change the rows, and store the next state               (`marks`, `witness`)
//! ```
//!
//! Recovery repeats all steps but the plan, which is in the journal. The differences between the
//! systems are behind [`DatasetTable`] and [`TableWriter`].

mod effect;
mod marks;
mod table;
mod tag;
mod witness;

pub(crate) use effect::{Upsert, UpsertStrategy, WriteEffect, clear_columns};
pub(crate) use table::{
    DatasetTable, DeleteScope, DeletedRows, LoadRows, TableCatalog, TableWriter,
};
pub(crate) use tag::LoadTag;
pub(crate) use witness::{
    Observation, StateRow, WITNESS_COLUMNS, read_state, verify_rows, witness_definitions,
};

use super::staged;
use super::transaction::rejection_reason;
use runi_io::StorageError;
use runi_io::dataset::{
    DatasetSpec, IntervalSearch, LOAD_COLUMN, LoadAction, LoadId, LoadPlan, ReplacedRows,
    Resolution, RowIntegrity, StateConflict, StoredDataset, TargetChanges, UpdateError,
};
use runi_io::sink::{BatchIdentity, CommitOutcome, OutputSummary, SinkSpec};
use runi_model::ir::WriteMode;
use runi_model::record::{NotWritten, RowChanges};
use runi_model::text::quoted;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use uuid::Uuid;
use witness::DatasetEntry;

#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    State(#[from] UpdateError),
    #[error("another writer removed it while the run published")]
    Removed,
    #[error("two rows have the same {}, which is a unique key of the table", quoted(.0))]
    DuplicateKey(Vec<String>),
    #[error(
        "a rule or a trigger of the table has skipped or redirected rows, so later runs could not \
         replace them; write to the table that stores the rows, or use declarative partitioning"
    )]
    Diverted,
}

impl From<StateConflict> for LoadError {
    fn from(conflict: StateConflict) -> Self {
        Self::State(conflict.into())
    }
}

/// Counts the rows of all tables of a dataset.
pub(crate) fn count_rows(table: &mut dyn DatasetTable) -> Result<u64, StorageError> {
    let tables = table.catalog()?.tables;
    tables.iter().map(|name| table.count(name)).sum()
}

/// Rejects a sink that has a field with the name of [`LOAD_COLUMN`].
pub(crate) fn check_reserved_column(spec: &SinkSpec<'_>) -> Result<(), StorageError> {
    let mut fields = spec.schema.fields().iter();
    if spec.dataset.rewrites.is_none()
        && fields.any(|field| field.name().eq_ignore_ascii_case(LOAD_COLUMN))
    {
        return Err(StorageError::sink(
            spec.name,
            format!("the column `{LOAD_COLUMN}` belongs to Runi; give it another name"),
        ));
    }
    Ok(())
}

/// The parts of a [`SinkSpec`] that only phase one needs.
pub(crate) struct LoadRequest {
    dataset: DatasetSpec,
    /// The workspace.
    root: PathBuf,
    pub(crate) interrupt: Arc<AtomicBool>,
}

impl LoadRequest {
    pub(crate) fn new(spec: &SinkSpec<'_>, root: &Path) -> Self {
        Self {
            dataset: spec.dataset.clone(),
            root: root.to_owned(),
            interrupt: Arc::clone(&spec.interrupt),
        }
    }
}

/// A load as the commit journal stores it. It holds no statements, because the table may change
/// before recovery.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TableLoad {
    pub(crate) id: String,
    pub(crate) run: String,
    pub(crate) sink: String,
    /// The address of the table, for errors.
    pub(crate) address: String,
    /// The staged file, relative to the workspace, which may be moved.
    file: String,
    digest: String,
    pub(crate) rows: u64,
    /// `None` if neither the rows nor the state change.
    planned: Option<PlannedLoad>,
    /// What phase one has measured.
    #[serde(skip)]
    pub(crate) changes: RowChanges,
}

/// The decisions of phase one, and the observations on which they rest.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct PlannedLoad {
    plan: LoadPlan,
    /// `None` if the rows are not tagged.
    tag: Option<LoadTag>,
    /// The number of rows that the state records for the load that this one replaces.
    recorded_rows: u64,
    integrity: RowIntegrity,
    table_existed: bool,
}

impl TableLoad {
    pub(crate) fn new(spec: &SinkSpec<'_>, address: &str, file: String) -> Self {
        Self {
            id: Uuid::now_v7().to_string(),
            run: spec.run_id.to_owned(),
            sink: spec.name.to_owned(),
            address: address.to_owned(),
            file,
            digest: String::new(),
            rows: 0,
            planned: None,
            changes: RowChanges::default(),
        }
    }

    /// Phase one: plans the load of the staged `output`, and applies it without committing.
    ///
    /// # Errors
    /// If the stored state, the delete guard or the table rejects the load.
    pub(crate) fn prepare(
        &mut self,
        writer: &mut dyn TableWriter,
        request: &LoadRequest,
        batch: &BatchIdentity,
        output: &OutputSummary,
    ) -> Result<CommitOutcome, StorageError> {
        self.digest.clone_from(&output.digest);
        self.rows = output.rows;

        match self.plan_and_apply(writer, request, batch, output) {
            Ok(outcome) => Ok(outcome),
            Err(LoadError::State(error)) => {
                Err(StateConflict::from(error).into_error(&self.sink, &request.dataset))
            }
            Err(LoadError::Storage(error)) => {
                Err(StorageError::sink(&self.sink, rejection_reason(error)?))
            }
            Err(error) => Err(StorageError::sink(&self.sink, error.to_string())),
        }
    }

    fn plan_and_apply(
        &mut self,
        writer: &mut dyn TableWriter,
        request: &LoadRequest,
        batch: &BatchIdentity,
        output: &OutputSummary,
    ) -> Result<CommitOutcome, LoadError> {
        let entry = DatasetEntry::read(writer.table())?;
        let mut target = DefinedTable::new(writer, entry, &request.dataset)?;

        // A load that writes its rows repairs them anyway, and so usually needs no scan.
        let mut planned = target.plan(&self.sink, &request.dataset, batch, output)?;
        let needs_scan = !planned.as_ref().is_some_and(PlannedLoad::writes_new_rows)
            || target.observed.stored.needs_verification(&request.dataset);
        if needs_scan && target.verify_checksum(&request.dataset)? {
            planned = target.plan(&self.sink, &request.dataset, batch, output)?;
        }
        let Some(planned) = planned else {
            return Ok(CommitOutcome::NotWritten(NotWritten::Unchanged));
        };

        let rows = self.staged_rows(&request.root, planned.tag, Arc::clone(&request.interrupt))?;
        self.changes = target.apply(&planned, &rows, self.rows)?;

        let outcome = planned.outcome();
        self.planned = Some(planned);
        Ok(outcome)
    }

    /// Applies the load again after its transaction was lost, unless that was committed. `root` is
    /// the workspace.
    ///
    /// # Errors
    /// An I/O error of the kind [`ErrorKind::InvalidData`] if the load can never be committed.
    pub(crate) fn replay(
        &self,
        writer: &mut dyn TableWriter,
        root: &Path,
    ) -> Result<CommitOutcome, StorageError> {
        self.apply_again(writer, root).map_err(|error| match error {
            LoadError::Storage(error) => error,
            conflict => {
                let rejection = io::Error::new(ErrorKind::InvalidData, conflict.to_string());
                StorageError::io("write", &self.address)(rejection)
            }
        })
    }

    fn apply_again(
        &self,
        writer: &mut dyn TableWriter,
        root: &Path,
    ) -> Result<CommitOutcome, LoadError> {
        let Some(planned) = &self.planned else {
            return Ok(CommitOutcome::NotWritten(NotWritten::Unchanged));
        };
        let LoadPlan { action, update } = &planned.plan;
        let entry = DatasetEntry::read(writer.table())?;
        if update.is_applied(entry.state.as_ref()) {
            return Ok(planned.outcome());
        }

        let is_staged = *action == LoadAction::RecordOnly
            || staged::unchanged(root, &self.file, &self.digest)
                .map_err(StorageError::io("read", &self.file))?
                .is_some();
        if !is_staged {
            return Ok(CommitOutcome::NotWritten(NotWritten::Deleted));
        }
        if planned.table_existed && !entry.catalog.tables.contains(&writer.table().name()) {
            return Err(LoadError::Removed);
        }

        // An append only touches its own rows, but other modes must not replace newer ones.
        let spec = update.spec();
        let commutes = spec.mode == WriteMode::Append
            || spec.is_per_interval
            || *action == LoadAction::RecordOnly;
        if !commutes && !update.is_next(entry.state.as_ref()) {
            return Err(UpdateError::Superseded.into());
        }

        let mut target = DefinedTable::new(writer, entry, spec)?;
        if !planned.writes_new_rows() {
            target.verify_checksum(spec)?;
        }
        if !planned.applies_to(&target.observed.stored) {
            return Err(UpdateError::Superseded.into());
        }

        // Phase two only rolls forward, so no signal stops it.
        let tag = planned.tag.filter(|_| target.has_load_column);
        let rows = self.staged_rows(root, tag, Arc::default())?;
        target.apply(planned, &rows, self.rows)?;
        Ok(planned.outcome())
    }

    fn staged_rows(
        &self,
        root: &Path,
        tag: Option<LoadTag>,
        interrupt: Arc<AtomicBool>,
    ) -> Result<LoadRows, StorageError> {
        let path = runi_state::path_without_links(root, &self.file)
            .map_err(StorageError::io("read", &self.file))?;
        Ok(LoadRows {
            path,
            tag,
            interrupt,
        })
    }
}

impl PlannedLoad {
    /// Whether the plan still holds for the `stored` rows. For a load that writes its rows, it does
    /// not matter when another tool has modified the table.
    fn applies_to(&self, stored: &StoredDataset) -> bool {
        let has_all_loads = |integrity: RowIntegrity| {
            matches!(integrity, RowIntegrity::Intact | RowIntegrity::Modified)
        };

        if self.writes_new_rows() && stored.state.is_some() && has_all_loads(self.integrity) {
            has_all_loads(stored.integrity)
        } else {
            stored.integrity == self.integrity
        }
    }

    fn writes_new_rows(&self) -> bool {
        let LoadPlan { action, update } = &self.plan;
        *action != LoadAction::RecordOnly && update.spec().rewrites.is_none()
    }

    fn outcome(&self) -> CommitOutcome {
        match self.plan.action {
            LoadAction::RecordOnly => CommitOutcome::NotWritten(NotWritten::Unchanged),
            LoadAction::Write(_) => CommitOutcome::Committed,
        }
    }
}

/// Whether the rows of a load get a tag. The table of a single interval is verified by its
/// checksum, so there they only need one to be replaced.
fn needs_tags(spec: &DatasetSpec) -> bool {
    !spec.is_per_interval || spec.mode == WriteMode::Append
}

/// A locked table that has all columns of its sink.
struct DefinedTable<'a> {
    writer: &'a mut dyn TableWriter,
    /// Its catalog is from before the table was created or altered.
    observed: Observation,
    has_load_column: bool,
}

/// The rows that a load has deleted before it applies its write mode.
struct ClearedRows {
    count: u64,
    /// See [`TargetChanges::cascades_to`].
    cascades_to: Option<String>,
    /// The SQL predicate for all other rows.
    remaining: String,
}

impl<'a> DefinedTable<'a> {
    fn new(
        writer: &'a mut dyn TableWriter,
        entry: DatasetEntry,
        spec: &DatasetSpec,
    ) -> Result<Self, StorageError> {
        let has_load_column = writer.define(needs_tags(spec))?;
        let observed = entry.verify(writer.table())?;
        Ok(Self {
            writer,
            observed,
            has_load_column,
        })
    }

    /// Returns whether this has revealed a change by another tool.
    fn verify_checksum(&mut self, spec: &DatasetSpec) -> Result<bool, StorageError> {
        self.observed
            .verify_checksum(self.writer.table(), spec.interval)
    }

    fn plan(
        &mut self,
        sink: &str,
        spec: &DatasetSpec,
        batch: &BatchIdentity,
        output: &OutputSummary,
    ) -> Result<Option<PlannedLoad>, StateConflict> {
        let stored = &self.observed.stored;
        let loads = stored.reconcile(spec)?.writer;
        let revision = stored.state.as_ref().map_or(0, |state| state.revision);
        let is_tagged = needs_tags(spec) && self.has_load_column && spec.rewrites.is_none();
        let tag = is_tagged.then(|| match spec.interval {
            Some(interval) if spec.tags_interval_rows() => {
                LoadTag::of_interval(loads.seed, interval, revision)
            }
            _ if spec.mode == WriteMode::Append => LoadTag::of_batch(self.observed.greatest_tag()),
            _ => LoadTag::of_batch(self.observed.greatest_tag()).not_appended(),
        });

        let tracked = tag.filter(|tag| tag.is_tracked());
        let spec = DatasetSpec {
            load: tracked.map_or(spec.load, LoadTag::load_id),
            ..spec.clone()
        };

        // The table may have an interval that the state lacks, if only the state was restored. The
        // index makes it cheap to look.
        let search = match tracked {
            Some(_) => IntervalSearch::Always,
            None => IntervalSearch::IfExpected,
        };
        let Some(plan) = stored.plan_with_search(sink, &spec, batch, output, search)? else {
            return Ok(None);
        };

        let previous = loads.load_of(spec.interval);
        let name = self.writer.table().name();
        Ok(Some(PlannedLoad {
            plan,
            tag,
            recorded_rows: previous.map_or(0, |previous| previous.rows),
            integrity: stored.integrity,
            table_existed: self.observed.catalog.tables.contains(&name),
        }))
    }

    /// Changes the rows and the state.
    fn apply(
        mut self,
        planned: &PlannedLoad,
        rows: &LoadRows,
        staged_rows: u64,
    ) -> Result<RowChanges, LoadError> {
        let LoadPlan { action, update } = &planned.plan;
        let spec = update.spec();
        let (changes, cleared_rows) = match *action {
            LoadAction::RecordOnly => (TargetChanges::default(), 0),
            LoadAction::Write(replaced) => {
                let has_tags = planned.table_existed && self.has_load_column;
                let series = if has_tags && update.needs_series() {
                    tag::stored_series(self.writer.table())?
                } else {
                    BTreeSet::new()
                };

                let cleared = self.clear(replaced, planned)?;
                let changes = TargetChanges {
                    series,
                    ..self.measure(spec, &cleared, rows, staged_rows)?
                };
                (changes, cleared.count)
            }
        };

        // Another client may have added or deleted rows since they were read.
        if spec.rewrites.is_some() && changes.rows.inserted != changes.rows.deleted {
            return Err(UpdateError::Superseded.into());
        }

        let mut state = update.apply(self.observed.stored.state.as_ref(), &changes)?;
        state.lacks_load_column = !self.has_load_column && !spec.is_per_interval;
        if *action != LoadAction::RecordOnly
            && let Some(growth) = self.writer.apply(rows)?
        {
            let deleted = changes.rows.deleted - cleared_rows;
            if deleted.checked_add_signed(growth) != Some(changes.rows.inserted) {
                return Err(LoadError::Diverted);
            }
        }

        let (table, observed) = (self.writer.table(), &self.observed);
        let witness = match rows.tag {
            Some(tag) => observed.witness_of_load(table, tag, changes.rows, &state)?,
            None if spec.rewrites.is_some() && self.has_load_column => {
                observed.witness_of_rewrite(table, &state)?
            }
            None => observed.unchanged_witness(self.has_load_column),
        };
        witness.store(
            table,
            &state,
            observed.next_checksum(&witness, &planned.plan, &state),
        )?;
        Ok(changes.rows)
    }

    /// Deletes the rows that the plan replaces.
    fn clear(
        &mut self,
        replaced: ReplacedRows,
        planned: &PlannedLoad,
    ) -> Result<ClearedRows, LoadError> {
        let spec = planned.plan.update.spec();
        let (predicate, scope) = match replaced {
            // An overwrite replaces all rows by itself, and spares those that are referenced.
            ReplacedRows::All => (
                spec.mode.is_incremental().then(|| "true".to_owned()),
                DeleteScope::AllRows,
            ),
            ReplacedRows::Interval(load) if self.has_load_column => {
                (Some(LoadTag::rows_of(load)), DeleteScope::SomeRows)
            }
            ReplacedRows::LastLoad { load, rows } if self.has_load_column => {
                (Some(self.rows_of_batch(load, rows)?), DeleteScope::SomeRows)
            }
            _ => (None, DeleteScope::SomeRows),
        };

        let mut cleared = ClearedRows {
            count: 0,
            cascades_to: None,
            remaining: "true".to_owned(),
        };
        if let Some(predicate) = predicate {
            let table = self.writer.table();
            let from = format!("{} where {predicate}", table.name());
            cleared.count = table.count(&from)?;
            // A user who only appends does not need the privilege to delete.
            if cleared.count > 0 {
                cleared.remaining = format!("not coalesce({predicate}, false)");
                let deleted = DeletedRows { scope, predicate };
                cleared.cascades_to = self.writer.cascading_table(&deleted)?;
                self.writer
                    .table()
                    .execute(&format!("delete from {from}"))?;

                if self.writer.diverts_rows() && self.writer.table().has_more_than(0, &from)? {
                    return Err(LoadError::Diverted);
                }
            }
        }

        let is_by_tag = !matches!(replaced, ReplacedRows::None | ReplacedRows::All);
        let is_strict = spec.resolution == Resolution::Strict;
        let misses_rows = cleared.count == 0
            || spec.mode == WriteMode::Append && cleared.count < planned.recorded_rows;
        if is_by_tag && is_strict && misses_rows && self.may_have_lost_tags(planned)? {
            return Err(StateConflict::LoadNotFound.into());
        }
        Ok(cleared)
    }

    /// The SQL predicate for a batch that had this many `rows`. It only needs a scan if a partial
    /// index lacks some of them.
    fn rows_of_batch(&mut self, load: LoadId, rows: u64) -> Result<String, StorageError> {
        let table = self.writer.table();
        let indexed = LoadTag::indexed_rows_of(load);
        let from = format!("{} where {indexed}", table.name());

        Ok(if table.count(&from)? == rows {
            indexed
        } else {
            LoadTag::rows_of(load)
        })
    }

    /// Whether the rows to replace may still be in the table, but without their tag.
    /// Otherwise, an erasure or a retention job has deleted them.
    fn may_have_lost_tags(&mut self, planned: &PlannedLoad) -> Result<bool, StorageError> {
        let stored = &self.observed.stored;
        if !stored.has_rows {
            return Ok(false);
        }
        if stored.integrity == RowIntegrity::Diverged {
            let greatest = self.observed.greatest_tag();
            return Ok(greatest.is_none_or(|tag| !tag.is_tracked()));
        }
        if planned.recorded_rows == 0 || !self.has_load_column {
            return Ok(planned.recorded_rows > 0);
        }

        let table = self.writer.table();
        let untracked = format!("{} where {}", table.name(), LoadTag::untracked_rows());
        table.has_more_than(0, &untracked)
    }

    /// Stages the rows, and measures the whole load.
    fn measure(
        &mut self,
        spec: &DatasetSpec,
        cleared: &ClearedRows,
        rows: &LoadRows,
        staged_rows: u64,
    ) -> Result<TargetChanges, LoadError> {
        let effect = self.writer.stage(rows)?;
        let table = self.writer.table();
        let remaining = &cleared.remaining;
        let measured = effect.measure(table, remaining, staged_rows)?;

        let mut changes = TargetChanges {
            rows: RowChanges {
                deleted: measured.rows.deleted + cleared.count,
                ..measured.rows
            },
            ..TargetChanges::default()
        };
        if changes.rows.deleted > 0 && changes.rows.inserted + changes.rows.updated == 0 {
            let from = format!("{} where {remaining}", table.name());
            changes.is_emptied = !table.has_more_than(measured.rows.deleted, &from)?;
        }

        if spec.tags_interval_rows() && self.has_load_column {
            if let WriteEffect::Upsert(upsert) = &effect {
                changes.replaced_loads = upsert.replaced_loads(table, remaining)?;
            }
            if cleared.count > 0 {
                changes.replaced_loads.insert(spec.load);
            }
        }

        changes.cascades_to = match (&cleared.cascades_to, &measured.guarded_deletes) {
            (None, Some(deleted)) => self.writer.cascading_table(deleted)?,
            (found, _) => found.clone(),
        };
        Ok(changes)
    }
}
