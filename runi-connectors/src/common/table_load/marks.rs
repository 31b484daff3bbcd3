//! Changes the tags of a few stored rows, for commits with too few rows to detect a restore.
//!
//! Deleting the rows that a commit has added gives the same table as restoring an earlier backup.
//! So a small commit also marks older rows, which only a restore resets. This is the only trace of
//! a commit that adds no rows.

use super::table::DatasetTable;
use super::tag::LoadTag;
use runi_io::StorageError;
use runi_io::dataset::{DatasetState, LOAD_COLUMN, WriterState};

/// A commit that writes this many rows needs no marks, because no application deletes all of them
/// in its ordinary work.
pub(super) const ENOUGH_ROWS: u64 = 100;

/// The number of rows that a commit marks.
const MARKED_ROWS: u64 = 8;

/// Marks some rows with the batch `tag`, unless that is impossible. `state` is the next one.
///
/// These are the rows with the greatest tags, so a series of small commits marks the same ones.
pub(super) fn mark_rows(
    table: &mut dyn DatasetTable,
    tag: LoadTag,
    state: &DatasetState,
) -> Result<(), StorageError> {
    // The last load of each writer can still be replaced, so its rows keep their tags.
    let mut earlier = tag.rows_of_earlier_batches();
    for load in state
        .writers
        .values()
        .flat_map(WriterState::replaceable_loads)
    {
        earlier = format!("{earlier} and not ({})", LoadTag(load.0).rows_in_range());
    }

    let query = format!(
        "select count(*) as found, min({LOAD_COLUMN}) as lowest from (select {LOAD_COLUMN} from {} \
         where {earlier} order by {LOAD_COLUMN} desc limit {MARKED_ROWS}) latest_rows",
        table.name()
    );
    let [found, lowest] = table.first_row(&query)?;
    let mark = tag.mark();
    if let Some(lowest) = lowest {
        // The bound lets a system without indexes skip most of the table.
        let latest = format!("{earlier} and {LOAD_COLUMN} >= {lowest}");
        table.retag(&latest, &mark, MARKED_ROWS)?;
    }

    let missing = MARKED_ROWS.saturating_sub(found.map_or(0, i64::unsigned_abs));
    if missing > 0 {
        table.retag(&format!("{LOAD_COLUMN} is null"), &mark, missing)?;
    }
    Ok(())
}

/// Gives the rows of the commit with this `tag` another tag of the same load, so that a backup from
/// before a rewrite no longer matches the witness.
pub(super) fn revise_rows(table: &mut dyn DatasetTable, tag: LoadTag) -> Result<(), StorageError> {
    let statement = format!(
        "update {} set {LOAD_COLUMN} = {LOAD_COLUMN} + ({}) where {}",
        table.name(),
        tag.revised().0 - tag.0,
        tag.rows_of_commit()
    );
    table.execute(&statement)
}
