//! What the load protocol needs from a database system.
//!
//! An I/O error of the kind `InvalidData` means that the database permanently rejects a load.

use super::effect::WriteEffect;
use super::tag::LoadTag;
use super::witness::StateRow;
use runi_io::StorageError;
use runi_io::dataset::DatasetState;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A table and its row in Runi's table of states, on one connection.
///
/// A query must not depend on an earlier change if [`DatasetTable::defers_changes`].
pub(crate) trait DatasetTable {
    /// The name in SQL.
    fn name(&self) -> String;

    /// Runs a query whose cells are integers or null.
    fn integers(&mut self, sql: &str) -> Result<Vec<Vec<Option<i64>>>, StorageError>;

    fn execute(&mut self, sql: &str) -> Result<(), StorageError>;

    /// Looks up the tables of the dataset without reading them.
    fn catalog(&mut self) -> Result<TableCatalog, StorageError>;

    /// Whether queries only see the changes of this connection after its commit.
    fn defers_changes(&self) -> bool {
        false
    }

    /// Whether others would notice an update of nothing but the tag, as through a trigger.
    fn has_update_effects(&mut self) -> Result<bool, StorageError>;

    /// Sets the tag of about `rows` rows to the SQL expression `value`. They are those with the
    /// greatest tags among the ones that match `predicate`. Does nothing if the table or the user's
    /// privileges do not allow it.
    fn retag(&mut self, predicate: &str, value: &str, rows: u64) -> Result<(), StorageError>;

    /// An SQL expression for a 64-bit checksum of the values in these columns, whatever the order
    /// of the rows. It scans the table, which must exist, and ignores the columns that it lacks.
    fn checksum(&mut self, columns: &[&str]) -> Result<String, StorageError>;

    /// An SQL expression for a 64-bit checksum that changes whenever a row is written or deleted,
    /// even if all values stay the same. `None` unless it is cheaper than [`DatasetTable::checksum`].
    fn version_checksum(&mut self) -> Result<Option<String>, StorageError> {
        Ok(None)
    }

    /// Whether the table belongs to one interval, and another tool has changed it. This scans it.
    fn is_modified_interval(&mut self) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// If the table belongs to one interval, stores its checksum without the labeled columns.
    fn record_interval_checksum(&mut self, _state: &DatasetState) -> Result<(), StorageError> {
        Ok(())
    }

    fn read_state(&mut self) -> Result<Option<StateRow>, StorageError>;

    /// Replaces the state. `document` is Base64, and `witness` has one SQL expression for each of
    /// the [`WITNESS_COLUMNS`](super::WITNESS_COLUMNS), separated by commas.
    fn write_state(&mut self, document: &str, witness: &str) -> Result<(), StorageError>;
}

impl dyn DatasetTable + '_ {
    /// The first row of a result.
    pub(super) fn first_row<const N: usize>(
        &mut self,
        sql: &str,
    ) -> Result<[Option<i64>; N], StorageError> {
        let row = self.integers(sql)?.into_iter().next().unwrap_or_default();
        Ok(std::array::from_fn(|at| row.get(at).copied().flatten()))
    }

    /// Counts rows. `from` continues a `select` after that word.
    pub(super) fn count(&mut self, from: &str) -> Result<u64, StorageError> {
        let [rows] = self.first_row(&format!("select count(*) from {from}"))?;
        Ok(rows.map_or(0, i64::unsigned_abs))
    }

    /// Like `count`, but stops at `limit` rows.
    pub(super) fn count_up_to(&mut self, limit: u64, from: &str) -> Result<u64, StorageError> {
        self.count(&format!(
            "(select 1 as one from {from} limit {limit}) first_rows"
        ))
    }

    /// Whether there are more than `rows` rows. `from` continues a `select` after that word.
    pub(super) fn has_more_than(&mut self, rows: u64, from: &str) -> Result<bool, StorageError> {
        Ok(self.count_up_to(rows + 1, from)? > rows)
    }
}

/// The existing tables of a dataset. All names are as in SQL.
#[derive(Debug, Default)]
pub(crate) struct TableCatalog {
    /// At most one, unless each interval has its own table.
    pub(crate) tables: Vec<String>,
    /// One of them that has the column [`LOAD_COLUMN`](runi_io::dataset::LOAD_COLUMN).
    pub(crate) tagged: Option<String>,
    /// The name with `${start}` or `${end}`, if each interval has its own table.
    pub(crate) template: Option<String>,
}

/// Writes the rows of one sink. No other load of the dataset may commit during its lifetime.
pub(crate) trait TableWriter {
    fn table(&mut self) -> &mut dyn DatasetTable;

    /// Creates the table, or adds the columns that it lacks. With `needs_tags`, this includes an
    /// indexed [`LOAD_COLUMN`](runi_io::dataset::LOAD_COLUMN) if the user may add it. Returns whether
    /// the table has that column.
    ///
    /// It is called before any query of the table, which would keep MySQL from altering it.
    fn define(&mut self, needs_tags: bool) -> Result<bool, StorageError>;

    /// Checks the rows, and describes what [`TableWriter::apply`] will do with them.
    fn stage(&mut self, rows: &LoadRows) -> Result<WriteEffect, StorageError>;

    /// A table whose rows a foreign key would delete or change along with these, or for which that
    /// cannot be ruled out. Call it before they are deleted. Afterwards, no other client can add a
    /// reference to them.
    fn cascading_table(&mut self, deleted: &DeletedRows) -> Result<Option<String>, StorageError>;

    /// Whether a rule or a trigger may keep a statement from inserting or deleting a row.
    fn diverts_rows(&self) -> bool {
        false
    }

    /// Applies the write mode, and tags the rows that it inserts or changes. In a large batch, a
    /// sample of them is enough.
    ///
    /// If the table [diverts rows](TableWriter::diverts_rows), this returns by how many rows it has
    /// grown. Rows only count if a later load can find them, by their key or their tag.
    fn apply(&mut self, rows: &LoadRows) -> Result<Option<i64>, StorageError>;
}

/// The staged file of a load.
pub(crate) struct LoadRows {
    pub(crate) path: PathBuf,
    /// The value for [`LOAD_COLUMN`](runi_io::dataset::LOAD_COLUMN), which the file lacks.
    pub(crate) tag: Option<LoadTag>,
    /// Stops the transfer when it is set.
    pub(crate) interrupt: Arc<AtomicBool>,
}

/// The rows that a load is about to delete.
pub(crate) struct DeletedRows {
    pub(crate) scope: DeleteScope,
    /// An SQL predicate that holds for each such row `t`, and possibly for others.
    pub(crate) predicate: String,
}

/// How much a load deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeleteScope {
    SomeRows,
    /// No row is left for a self-referencing foreign key to change.
    AllRows,
}
