//! Decides whether the stored state still describes the rows of a table.
//!
//! Each commit stores a witness beside the state: a few values that are cheap to read again. The
//! database evaluates them itself, because Snowflake applies a load only at its commit.
//!
//! A table is judged by its rows alone. So moving them is harmless, as a dump and restore or
//! `vacuum full` does, but copying older rows back is noticed.
//!
//! The tags of the rows show a restore without a scan. The witness also has a checksum in two cases:
//!
//! - No tag shows the last commit. Any difference may then be a restore, so each observation
//!   verifies the checksum.
//! - A rerun would repair the changes of other tools. The checksum is then only verified before a
//!   run or a load is skipped, before a rewrite or an erasure, and before a load that could undo an
//!   erasure or hide the change from another scenario.

use super::marks::{ENOUGH_ROWS, mark_rows, revise_rows};
use super::table::{DatasetTable, TableCatalog};
use super::tag::LoadTag;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use runi_io::StorageError;
use runi_io::connector::StoredState;
use runi_io::dataset::{
    DatasetState, LOAD_COLUMN, LoadAction, LoadPlan, RowIntegrity, StoredDataset,
};
use runi_model::interval::Interval;
use runi_model::record::RowChanges;
use std::collections::BTreeSet;

/// The `bigint` columns of the witness in the table of states.
pub(crate) const WITNESS_COLUMNS: [&str; 7] = [
    "has_rows",
    "last_tag",
    "load_max",
    "series_max",
    "table_max",
    "row_checksum",
    "is_untagged",
];

/// The [`WITNESS_COLUMNS`] in a `create table`.
pub(crate) fn witness_definitions() -> String {
    format!("{} bigint", WITNESS_COLUMNS.join(" bigint, "))
}

/// The stored state of a dataset, and its witness.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StateRow {
    document: String,
    has_rows: bool,
    /// The tag of the latest commit that changed tagged rows.
    last_tag: Option<LoadTag>,
    tags: GreatestTags,
    checksum: Option<i64>,
    /// Whether no tag shows the last commit, so that any change of the rows may be a restore.
    is_untagged: bool,
    is_moved: bool,
}

impl StateRow {
    /// `witness` has the [`WITNESS_COLUMNS`] as text, with an empty string for null. `is_moved`
    /// means that the catalog shows that the table was renamed or replaced since the last commit.
    pub(crate) fn new(document: String, witness: [String; 7], is_moved: bool) -> Self {
        let [has_rows, last_tag, load, series, table, checksum, untagged] = witness;
        let tag = |text: &str| text.parse().ok().map(LoadTag);

        Self {
            document,
            has_rows: has_rows == "1",
            last_tag: tag(&last_tag),
            tags: GreatestTags {
                load: tag(&load),
                series: tag(&series),
                table: tag(&table),
            },
            checksum: checksum.parse().ok(),
            is_untagged: untagged == "1",
            is_moved,
        }
    }

    /// Returns `None` if the state is damaged. `table` is the name for errors.
    fn decode(&self, table: &str) -> Result<Option<DatasetState>, StorageError> {
        let Ok(bytes) = BASE64_STANDARD.decode(&self.document) else {
            return Ok(None);
        };
        DatasetState::decode_unless_damaged(&bytes).map_err(StorageError::io("read", table))
    }

    /// Whether the table that has these tags now can be the one of the last commit.
    fn matches(&self, tags: &GreatestTags) -> bool {
        self.tags.can_become(tags) && (!self.is_moved || self.is_untagged || tags.series.is_some())
    }
}

/// The greatest tags of a table up to three bounds. Each takes one index lookup.
#[derive(Debug, Default, PartialEq, Eq)]
struct GreatestTags {
    /// Up to the last load, within its series.
    load: Option<LoadTag>,
    /// Up to the end of that series: usually the latest interval of the last writer.
    series: Option<LoadTag>,
    table: Option<LoadTag>,
}

impl GreatestTags {
    /// One SQL expression for each field. They ignore the loads before that of `floor`, so that a
    /// system without indexes skips their rows.
    fn expressions(table: &str, last_tag: Option<LoadTag>, floor: Option<LoadTag>) -> [String; 3] {
        let (start, end) = last_tag.map_or((0, -1), LoadTag::series);
        let load_end = last_tag.map_or(-1, LoadTag::load_end);
        let floor = floor.map_or(0, |tag| tag.load_id().0);

        [(start, load_end), (0, end), (0, i64::MAX)].map(|(low, high)| {
            format!(
                "(select max({LOAD_COLUMN}) from {table} where {LOAD_COLUMN} between {} and {high})",
                low.max(floor)
            )
        })
    }

    /// Reads the values of [`GreatestTags::expressions`] for the table with this `name`.
    fn read(
        table: &mut dyn DatasetTable,
        name: &str,
        last_tag: Option<LoadTag>,
        floor: Option<LoadTag>,
    ) -> Result<Self, StorageError> {
        let [load, series, greatest] = Self::expressions(name, last_tag, floor);
        let query = format!("select {load} as a, {series} as b, {greatest} as c");

        let [load, series, greatest] = table.first_row(&query)?;
        Ok(Self {
            load: load.map(LoadTag),
            series: series.map(LoadTag),
            table: greatest.map(LoadTag),
        })
    }

    /// Whether foreign inserts, updates and deletes can lead from these tags to the `current` ones.
    /// One row of the last commit must remain, even if it was a backfill of the oldest interval,
    /// because deleting all of them looks exactly like a restore.
    fn can_become(&self, current: &Self) -> bool {
        let commit = |tag: Option<LoadTag>| tag.map(LoadTag::commit);

        commit(current.table) <= commit(self.table)
            && commit(current.series) == commit(self.series)
            && commit(current.load) == commit(self.load)
    }
}

/// The columns that Runi writes, since other tools may fill others. Those with labels are left out,
/// because a checksum would confirm a guess of their values.
fn hashed_columns(state: &DatasetState) -> Vec<&str> {
    let columns = state.layout.columns.iter();
    let unlabeled = columns.filter(|column| column.labels.is_empty());
    unlabeled.map(|column| column.name.as_str()).collect()
}

/// The SQL expression for the checksum of a table. With tags, a false alarm only causes a rerun, so
/// it need not depend on the values. See [`StateRow::is_untagged`].
fn checksum(
    table: &mut dyn DatasetTable,
    state: &DatasetState,
    is_untagged: bool,
) -> Result<String, StorageError> {
    if !is_untagged && let Some(expression) = table.version_checksum()? {
        return Ok(expression);
    }
    table.checksum(&hashed_columns(state))
}

/// Scans the table, and compares the result with the `stored` checksum.
fn checksum_differs(
    table: &mut dyn DatasetTable,
    state: &DatasetState,
    stored: i64,
    is_untagged: bool,
) -> Result<bool, StorageError> {
    let query = format!("select {} as a", checksum(table, state, is_untagged)?);
    let [current] = table.first_row(&query)?;
    Ok(current != Some(stored))
}

/// Implements [`StateStore::verify_rows`](runi_io::connector::StateStore::verify_rows).
pub(crate) fn verify_rows(table: &mut dyn DatasetTable) -> Result<RowIntegrity, StorageError> {
    if table.is_modified_interval()? {
        return Ok(RowIntegrity::Modified);
    }

    let row = table.read_state()?;
    if row.is_none_or(|row| row.checksum.is_none() || row.is_untagged) {
        return Ok(RowIntegrity::Intact);
    }
    Ok(Observation::with_checksum(table)?.stored.integrity)
}

/// Reads the state of a dataset without touching its table.
pub(crate) fn read_state(table: &mut dyn DatasetTable) -> Result<StoredState, StorageError> {
    let Some(row) = table.read_state()? else {
        return Ok(StoredState::Absent);
    };
    Ok(row
        .decode(&table.name())?
        .map(Box::new)
        .map_or(StoredState::Lost, StoredState::Found))
}

/// What the table of states and the catalog say about a dataset. Reading it does not touch the
/// dataset's own table, unless each interval has one.
pub(super) struct DatasetEntry {
    pub(super) state: Option<DatasetState>,
    pub(super) catalog: TableCatalog,
    row: Option<StateRow>,
}

impl DatasetEntry {
    pub(super) fn read(table: &mut dyn DatasetTable) -> Result<Self, StorageError> {
        let row = table.read_state()?;
        let catalog = table.catalog()?;

        let mut state = match &row {
            Some(row) => row.decode(&table.name())?,
            None => None,
        };
        if let (Some(state), Some(template)) = (&mut state, &catalog.template) {
            // An interval whose table was dropped is missing again.
            let tables: BTreeSet<&String> = catalog.tables.iter().collect();
            for writer in state.writers.values_mut() {
                let loads = &mut writer.intervals;
                loads.retain(|interval, _| tables.contains(&interval.in_path(template)));
            }
            let outdated = &mut state.label_pending.intervals;
            outdated.retain(|interval| tables.contains(&interval.in_path(template)));
        }

        Ok(Self {
            state,
            catalog,
            row,
        })
    }

    /// Compares the witness with the rows.
    pub(super) fn verify(
        mut self,
        table: &mut dyn DatasetTable,
    ) -> Result<Observation, StorageError> {
        loop {
            let has_rows = self.has_rows(table)?;
            let tags = self.greatest_tags(table)?;
            let is_untagged = self.row.as_ref().is_some_and(|row| row.is_untagged);

            let mut integrity = self.integrity(has_rows, &tags);
            let has_other_checksum = integrity == RowIntegrity::Intact
                && has_rows
                && self.has_other_untagged_rows(table)?;
            if has_other_checksum {
                integrity = RowIntegrity::Diverged;
            }

            // Without a lock, a commit between the queries looks like a difference.
            if integrity != RowIntegrity::Intact && table.read_state()? != self.row {
                self = Self::read(table)?;
                continue;
            }

            return Ok(Observation {
                stored: StoredDataset {
                    state: self.state,
                    integrity,
                    has_rows,
                },
                catalog: self.catalog,
                tags,
                last_tag: self.row.as_ref().and_then(|row| row.last_tag),
                checksum: self.row.and_then(|row| row.checksum),
                has_other_checksum,
                is_untagged,
            });
        }
    }

    fn has_other_untagged_rows(&self, table: &mut dyn DatasetTable) -> Result<bool, StorageError> {
        let row = self.row.as_ref().filter(|row| row.is_untagged);
        match (&self.state, row.and_then(|row| row.checksum)) {
            (Some(state), Some(stored)) => checksum_differs(table, state, stored, true),
            _ => Ok(false),
        }
    }

    fn has_rows(&self, table: &mut dyn DatasetTable) -> Result<bool, StorageError> {
        for name in &self.catalog.tables {
            if table.has_more_than(0, name)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn greatest_tags(&self, table: &mut dyn DatasetTable) -> Result<GreatestTags, StorageError> {
        let Some(name) = &self.catalog.tagged else {
            return Ok(GreatestTags::default());
        };

        let last_tag = self.row.as_ref().and_then(|row| row.last_tag);
        let expected = self.row.as_ref().and_then(|row| row.tags.load);
        let tags = GreatestTags::read(table, name, last_tag, expected)?;
        if tags.load.is_none() && expected.is_some() {
            return GreatestTags::read(table, name, last_tag, None);
        }
        Ok(tags)
    }

    fn integrity(&self, has_rows: bool, tags: &GreatestTags) -> RowIntegrity {
        let is_intact = match &self.row {
            None if has_rows && tags.table.is_none() => return RowIntegrity::Modified,
            None => !has_rows,
            Some(row)
                if !has_rows
                    && (row.has_rows || row.is_moved || self.catalog.tables.is_empty()) =>
            {
                return RowIntegrity::Emptied;
            }
            Some(_) if self.state.is_none() => false,
            // One witness cannot describe the tables of all intervals.
            Some(_) if self.catalog.template.is_some() => true,
            Some(row) => row.matches(tags),
        };

        if is_intact {
            RowIntegrity::Intact
        } else {
            RowIntegrity::Diverged
        }
    }
}

/// A dataset whose witness was compared with its rows.
pub(crate) struct Observation {
    pub(crate) stored: StoredDataset,
    pub(super) catalog: TableCatalog,
    tags: GreatestTags,
    last_tag: Option<LoadTag>,
    /// The checksum of the last commit.
    checksum: Option<i64>,
    /// Whether the rows only differ from the witness in their checksum.
    has_other_checksum: bool,
    /// See [`StateRow::is_untagged`].
    is_untagged: bool,
}

impl Observation {
    pub(crate) fn of(table: &mut dyn DatasetTable) -> Result<Self, StorageError> {
        DatasetEntry::read(table)?.verify(table)
    }

    /// As [`Observation::of`], but this also verifies the checksum of a table with tags.
    pub(crate) fn with_checksum(table: &mut dyn DatasetTable) -> Result<Self, StorageError> {
        let mut observed = Self::of(table)?;
        observed.verify_checksum(table, None)?;
        Ok(observed)
    }

    /// Verifies the checksum of a table with tags, or of the own table of an `interval`. Returns
    /// whether that has changed [`Observation::stored`].
    pub(super) fn verify_checksum(
        &mut self,
        table: &mut dyn DatasetTable,
        interval: Option<Interval>,
    ) -> Result<bool, StorageError> {
        let stored = &mut self.stored;
        let Some(state) = &stored.state else {
            return Ok(false);
        };

        if let Some(interval) = interval
            && table.is_modified_interval()?
        {
            stored.mark_modified(Some(interval));
            return Ok(true);
        }

        let is_unverified =
            !self.is_untagged && stored.has_rows && stored.integrity == RowIntegrity::Intact;
        let Some(expected) = self.checksum.filter(|_| is_unverified) else {
            return Ok(false);
        };

        self.has_other_checksum = checksum_differs(table, state, expected, false)?;
        if self.has_other_checksum {
            stored.mark_modified(None);
        }
        Ok(self.has_other_checksum)
    }

    pub(super) fn greatest_tag(&self) -> Option<LoadTag> {
        self.tags.table
    }

    /// The witness of a commit that changes no rows.
    pub(super) fn unchanged_witness(&self, has_load_column: bool) -> NewWitness {
        NewWitness {
            has_load_column,
            last_tag: self.last_tag,
            floor: self.tags.load,
            is_untagged: !has_load_column || self.is_untagged,
        }
    }

    /// The witness of a load with this `tag`, which has made its `changes` since this observation.
    /// `state` is the next one.
    pub(super) fn witness_of_load(
        &self,
        table: &mut dyn DatasetTable,
        tag: LoadTag,
        changes: RowChanges,
        state: &DatasetState,
    ) -> Result<NewWitness, StorageError> {
        let mut written = changes.inserted + changes.updated;
        if written > 0 && !table.defers_changes() {
            // An upsert may have skipped the rows that were up to date.
            let from = format!("{} where {LOAD_COLUMN} = {tag}", table.name());
            written = table.count_up_to(ENOUGH_ROWS, &from)?;
        }
        if written == 0 && changes.deleted == 0 {
            return Ok(self.unchanged_witness(true));
        }

        // Without rows of its own, a commit needs its marks even if they fire a trigger.
        if tag.is_batch()
            && (written == 0 || written < ENOUGH_ROWS && !table.has_update_effects()?)
        {
            mark_rows(table, tag, state)?;
        }

        let mut witness = NewWitness::new(tag, (written > 0).then_some(tag));
        if tag.is_batch() && written == 0 && !table.defers_changes() {
            // The user may lack the privilege to mark rows, or none of them can be marked.
            let name = table.name();
            let marked = format!("{name} where {}", tag.rows_of_commit());
            witness.is_untagged =
                !table.has_more_than(0, &marked)? && table.has_more_than(0, &name)?;
        }
        Ok(witness)
    }

    /// The witness of a rewrite, which has stored all rows again with the tags that they had.
    pub(super) fn witness_of_rewrite(
        &self,
        table: &mut dyn DatasetTable,
        state: &DatasetState,
    ) -> Result<NewWitness, StorageError> {
        if let Some(witnessed) = self.tags.load.or(self.tags.series) {
            revise_rows(table, witnessed)?;
            return Ok(self.unchanged_witness(true));
        }

        let tag = LoadTag::of_batch(self.greatest_tag());
        mark_rows(table, tag, state)?;
        Ok(NewWitness::new(tag, None))
    }

    /// The checksum for the `witness` of a commit with this `plan`. `state` is the next one.
    pub(super) fn next_checksum(
        &self,
        witness: &NewWitness,
        plan: &LoadPlan,
        state: &DatasetState,
    ) -> NewChecksum {
        let spec = plan.update.spec();
        if spec.rewrites.is_some() {
            return self.checksum_after_maintenance();
        }

        let is_needed = witness.is_untagged || state.is_repaired_by_rerun(spec);
        if !is_needed || self.catalog.template.is_some() {
            return NewChecksum::None;
        }

        // A load that writes no rows has just verified the checksum.
        let is_current = plan.action == LoadAction::RecordOnly
            && self.stored.integrity == RowIntegrity::Intact
            && witness.is_untagged == self.is_untagged
            && self.stored.state.as_ref().map(hashed_columns) == Some(hashed_columns(state));
        let verified = self.checksum.filter(|_| is_current);
        verified.map_or(NewChecksum::Current, NewChecksum::Kept)
    }

    /// A rewrite or an erasure repairs nothing, so it must not hide a difference from the next run.
    fn checksum_after_maintenance(&self) -> NewChecksum {
        match self.checksum {
            Some(checksum) if self.has_other_checksum => NewChecksum::Kept(checksum),
            Some(_) => NewChecksum::Current,
            None => NewChecksum::None,
        }
    }

    /// Records that Runi itself has deleted rows since this observation, so that the next run does
    /// not take this for a restore and load them again. An earlier difference stays visible, if this
    /// is an [`Observation::with_checksum`].
    pub(crate) fn record_erasure(
        mut self,
        table: &mut dyn DatasetTable,
    ) -> Result<(), StorageError> {
        let has_same_tags =
            self.stored.integrity == RowIntegrity::Intact || self.has_other_checksum;
        let Some(mut state) = self.stored.state.take().filter(|_| has_same_tags) else {
            return Ok(());
        };
        state.record_erasure();

        let mut witness = self.unchanged_witness(self.catalog.tagged.is_some());
        // The rows of the last commit may be gone.
        witness.floor = None;
        if self.tags.series.is_some_and(LoadTag::is_batch) && !table.has_update_effects()? {
            let tag = LoadTag::of_batch(self.greatest_tag());
            mark_rows(table, tag, &state)?;
            witness.last_tag = Some(tag);
        }
        witness.store(table, &state, self.checksum_after_maintenance())
    }
}

/// The checksum that a commit stores.
#[derive(Clone, Copy)]
pub(super) enum NewChecksum {
    None,
    /// That of the rows after the commit.
    Current,
    Kept(i64),
}

/// What the witness of a commit covers.
pub(super) struct NewWitness {
    has_load_column: bool,
    last_tag: Option<LoadTag>,
    /// A load up to `last_tag` that the table is known to have.
    floor: Option<LoadTag>,
    /// See [`StateRow::is_untagged`].
    is_untagged: bool,
}

impl NewWitness {
    fn new(last_tag: LoadTag, floor: Option<LoadTag>) -> Self {
        Self {
            has_load_column: true,
            last_tag: Some(last_tag),
            floor,
            is_untagged: false,
        }
    }

    /// Stores `state`. This must be the last change of the table in its transaction.
    pub(super) fn store(
        &self,
        table: &mut dyn DatasetTable,
        state: &DatasetState,
        new_checksum: NewChecksum,
    ) -> Result<(), StorageError> {
        let name = table.name();
        let tags = if self.has_load_column {
            GreatestTags::expressions(&name, self.last_tag, self.floor).join(", ")
        } else {
            "null, null, null".to_owned()
        };

        let row_checksum = match new_checksum {
            NewChecksum::None => "null".to_owned(),
            NewChecksum::Current => checksum(table, state, self.is_untagged)?,
            NewChecksum::Kept(value) => value.to_string(),
        };

        let witness = [
            format!("(select count(*) from (select 1 as one from {name} limit 1) any_row)"),
            self.last_tag
                .map_or_else(|| "null".to_owned(), |tag| tag.to_string()),
            tags,
            row_checksum,
            u8::from(self.is_untagged).to_string(),
        ];
        table.record_interval_checksum(state)?;
        table.write_state(&BASE64_STANDARD.encode(state.encode()), &witness.join(", "))
    }
}
