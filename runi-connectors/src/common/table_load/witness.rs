//! Decides whether the stored state still describes the rows of a table.
//!
//! Each commit stores a witness beside the state: a few values that are cheap to read again. The
//! database evaluates them itself, because Snowflake applies a load only at its commit.
//!
//! A table with tags is judged by them alone, so a dump and restore or a rewrite is harmless. Other
//! tables have only their physical identity, but they can be reloaded without duplicates.

use super::table::{DatasetTable, TableCatalog};
use super::tag::LoadTag;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use runi_io::StorageError;
use runi_io::dataset::{DatasetState, Fingerprint, LOAD_COLUMN, RowIntegrity, StoredDataset};
use runi_model::sql::literal;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The columns of the witness in the table of states. The last is text, and the others `bigint`.
pub(crate) const WITNESS_COLUMNS: [&str; 6] = [
    "has_rows",
    "last_tag",
    "load_max",
    "series_max",
    "table_max",
    "storage_id",
];

/// The [`WITNESS_COLUMNS`] in a `create table`. `text` is the system's type for strings.
pub(crate) fn witness_definitions(text: &str) -> String {
    let [integers @ .., storage_id] = WITNESS_COLUMNS;
    format!("{} bigint, {storage_id} {text}", integers.join(" bigint, "))
}

/// The stored state of a dataset, and its witness.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StateRow {
    document: String,
    has_rows: bool,
    /// The tag of the latest commit that changed tagged rows.
    last_tag: Option<LoadTag>,
    tags: GreatestTags,
    /// See [`DatasetTable::storage_ids`].
    storage_ids: Option<[String; 2]>,
    is_moved: bool,
}

impl StateRow {
    /// `witness` has the [`WITNESS_COLUMNS`] as text, with an empty string for null. `is_moved`
    /// means that the catalog shows that the table was renamed or replaced since the last commit.
    pub(crate) fn new(document: String, witness: [String; 6], is_moved: bool) -> Self {
        let [has_rows, last_tag, load, series, table, storage_ids] = witness;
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
            storage_ids: storage_ids
                .split_once('/')
                .map(|(states, table)| [states.to_owned(), table.to_owned()]),
            is_moved,
        }
    }

    fn decode(&self) -> Option<DatasetState> {
        DatasetState::decode(&BASE64_STANDARD.decode(&self.document).ok()?).ok()
    }

    /// Whether the table that has these tags and identities now is the one of the last commit.
    fn matches(&self, tags: &GreatestTags, storage_ids: Option<&[String; 2]>) -> bool {
        if !self.tags.can_become(tags) {
            return false;
        }

        match (&self.storage_ids, storage_ids) {
            (Some(stored), Some(current)) if self.is_moved => stored == current,
            // If the table of states has changed too, the whole database was restored or rewritten.
            (Some([stored_states, stored_table]), Some([states, table])) => {
                stored_table == table || stored_states != states
            }
            _ => !self.is_moved || tags.series.is_some(),
        }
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
    /// One SQL expression for each field.
    fn expressions(table: &str, last_tag: Option<LoadTag>) -> [String; 3] {
        let (start, end) = last_tag.map_or((0, -1), LoadTag::series);
        let load_end = last_tag.map_or(-1, LoadTag::load_end);

        [(start, load_end), (0, end), (0, i64::MAX)].map(|(low, high)| {
            format!(
                "(select max({LOAD_COLUMN}) from {table} \
                     where {LOAD_COLUMN} between {low} and {high})"
            )
        })
    }

    /// Whether foreign inserts and updates, or the deletion of the oldest loads, can lead from these
    /// tags to the `current` ones. The last load must remain even if it was a backfill of the oldest
    /// interval, because deleting that looks exactly like a restore.
    fn can_become(&self, current: &Self) -> bool {
        current.table <= self.table && current.series == self.series && current.load == self.load
    }
}

/// Reads the state of a dataset without touching its table.
pub(crate) fn read_state(
    table: &mut dyn DatasetTable,
) -> Result<Option<DatasetState>, StorageError> {
    Ok(table.read_state()?.as_ref().and_then(StateRow::decode))
}

/// What the table of states and the catalog say about a dataset. Reading it does not touch the
/// dataset's own table.
pub(super) struct DatasetEntry {
    pub(super) state: Option<DatasetState>,
    pub(super) catalog: TableCatalog,
    row: Option<StateRow>,
    storage_ids: Option<[String; 2]>,
}

impl DatasetEntry {
    pub(super) fn read(table: &mut dyn DatasetTable) -> Result<Self, StorageError> {
        let row = table.read_state()?;
        let catalog = table.catalog()?;
        let storage_ids = match &row {
            Some(row) if row.storage_ids.is_some() && !catalog.tables.is_empty() => {
                table.storage_ids()?
            }
            _ => None,
        };

        let mut state = row.as_ref().and_then(StateRow::decode);
        if let (Some(state), Some(template)) = (&mut state, &catalog.template) {
            // An interval whose table was dropped is missing again.
            let tables: BTreeSet<&String> = catalog.tables.iter().collect();
            for writer in state.writers.values_mut() {
                let loads = &mut writer.intervals.0;
                loads.retain(|interval, _| tables.contains(&interval.in_path(template)));
            }
            let outdated = &mut state.outdated.intervals;
            outdated.retain(|interval| tables.contains(&interval.in_path(template)));
        }

        Ok(Self {
            state,
            catalog,
            row,
            storage_ids,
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
            let integrity = self.integrity(has_rows, &tags);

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
                greatest_tag: tags.table,
                last_tag: self.row.and_then(|row| row.last_tag),
                has_storage_ids: self.storage_ids.is_some(),
            });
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
        let [load, series, greatest] = GreatestTags::expressions(name, last_tag);
        let query = format!("select {load} as a, {series} as b, {greatest} as c");
        let [load, series, greatest] = table.first_row(&query)?;
        Ok(GreatestTags {
            load: load.map(LoadTag),
            series: series.map(LoadTag),
            table: greatest.map(LoadTag),
        })
    }

    fn integrity(&self, has_rows: bool, tags: &GreatestTags) -> RowIntegrity {
        let is_intact = match &self.row {
            None => tags.table.is_none(),
            Some(row)
                if !has_rows
                    && (row.has_rows || row.is_moved || self.catalog.tables.is_empty()) =>
            {
                return RowIntegrity::Emptied;
            }
            Some(_) if self.state.is_none() => false,
            // One witness cannot describe the tables of all intervals.
            Some(_) if self.catalog.template.is_some() => true,
            Some(row) => row.matches(tags, self.storage_ids.as_ref()),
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
    pub(super) greatest_tag: Option<LoadTag>,
    pub(super) last_tag: Option<LoadTag>,
    pub(super) has_storage_ids: bool,
}

impl Observation {
    pub(crate) fn of(table: &mut dyn DatasetTable) -> Result<Self, StorageError> {
        DatasetEntry::read(table)?.verify(table)
    }

    /// Records that Runi itself has deleted rows since this observation, so that the next run does
    /// not take this for a restore and load them again. An earlier difference stays visible.
    pub(crate) fn record_erasure(self, table: &mut dyn DatasetTable) -> Result<(), StorageError> {
        let (Some(mut state), RowIntegrity::Intact) = (self.stored.state, self.stored.integrity)
        else {
            return Ok(());
        };

        state.data_version = Fingerprint::of([Uuid::now_v7()]);
        let witness = NewWitness {
            has_load_column: self.catalog.tagged.is_some(),
            last_tag: self.last_tag,
            has_storage_ids: self.has_storage_ids,
        };
        witness.store(table, &state)
    }
}

/// What the witness of a commit covers.
pub(super) struct NewWitness {
    pub(super) has_load_column: bool,
    pub(super) last_tag: Option<LoadTag>,
    pub(super) has_storage_ids: bool,
}

impl NewWitness {
    /// Stores `state`. This must be the last change of the table in its transaction.
    pub(super) fn store(
        &self,
        table: &mut dyn DatasetTable,
        state: &DatasetState,
    ) -> Result<(), StorageError> {
        let name = table.name();
        let tags = if self.has_load_column {
            GreatestTags::expressions(&name, self.last_tag).join(", ")
        } else {
            "null, null, null".to_owned()
        };
        let storage_ids = if self.has_storage_ids {
            table.storage_ids()?
        } else {
            None
        };

        let witness = [
            format!("(select count(*) from (select 1 as one from {name} limit 1) any_row)"),
            self.last_tag
                .map_or_else(|| "null".to_owned(), |tag| tag.to_string()),
            tags,
            storage_ids.map_or_else(|| "null".to_owned(), |ids| literal(&ids.join("/"))),
        ];
        table.write_state(&BASE64_STANDARD.encode(state.encode()), &witness.join(", "))
    }
}
