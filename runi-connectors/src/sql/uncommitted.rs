//! Finds the uncommitted rows of a MySQL table, for users who may not list transactions.
//!
//! These are the rows that a dirty read returns, but an earlier committed read does not. Rows that
//! were committed in between count too, which is harmless because they are recent.

use super::read::condition;
use super::session::{ColumnDomain, RelationColumn, SqlRelation, SqlSession, number};
use arrow::datatypes::DataType;
use runi_io::source::{CursorColumn, SourceSpec, contract_schema};
use runi_model::sql::quote_name;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;

/// How many rows are compared at a time. Each takes 12 bytes of memory.
const PART_ROWS: i64 = 8_000_000;

/// The greatest offset of a time zone from UTC, in nanoseconds.
const MAX_UTC_OFFSET: i128 = 14 * 3600 * 1_000_000_000;

/// The search for the uncommitted rows that a source needs.
pub(super) struct UncommittedRows {
    /// The SQL expressions for the cursor as a number, and for the primary key.
    columns: String,
    /// Continues a `select` after `from`, and ends with a condition.
    from: String,
    /// Converts that number to the unit of a horizon.
    scale: i128,
    /// How far the result may then be ahead of UTC.
    offset: i128,
}

impl UncommittedRows {
    /// `table` is the name in SQL, and `column` is that of the `cursor`.
    pub(super) fn new(
        table: &str,
        relation: &SqlRelation,
        column: &RelationColumn,
        cursor: CursorColumn<'_>,
        spec: &SourceSpec<'_>,
    ) -> Self {
        let name = quote_name(&column.name);
        let range = spec
            .scope()
            .iter()
            .filter(|comparison| comparison.column == cursor.name)
            .find_map(|comparison| condition(column, comparison))
            .unwrap_or_else(|| "true".to_owned());

        let (value, scale) = if cursor.is_integer {
            (name, 1)
        } else {
            let microseconds = format!("timestampdiff(microsecond, '1970-01-01', {name})");
            (microseconds, 1000)
        };
        let mut columns = vec![value];
        columns.extend(relation.primary_key.iter().map(|name| quote_name(name)));

        let may_have_offset = match column.values {
            ColumnDomain::Integers | ColumnDomain::Instants => false,
            ColumnDomain::Dates | ColumnDomain::LocalTimes => has_other_zone(spec, cursor),
            _ => true,
        };
        Self {
            columns: columns.join(", "),
            from: format!("{table} where {range}"),
            scale,
            offset: if may_have_offset { MAX_UTC_OFFSET } else { 0 },
        }
    }

    /// A lower bound for their cursors, as in [`CommitHorizon`](runi_io::source::CommitHorizon).
    /// This ends the transaction of the session.
    pub(super) fn lowest_cursor(&self, session: &mut dyn SqlSession) -> io::Result<Option<i128>> {
        let Self { columns, from, .. } = self;
        let rows = number(session, &format!("select count(*) from {from}"))?;
        let parts = rows.unwrap_or(0) / PART_ROWS + 1;

        let mut lowest = Vec::new();
        for part in 0..parts {
            let query = format!(
                "select {columns} from {from} and crc32(concat_ws(',', {columns})) % {parts} = \
                 {part}"
            );
            lowest.extend(lowest_uncommitted(session, &query)?);
        }

        let lowest = lowest.into_iter().min();
        Ok(lowest.map(|value| value * self.scale - self.offset))
    }
}

/// Whether the contract gives the cursor a time zone other than UTC.
fn has_other_zone(spec: &SourceSpec<'_>, cursor: CursorColumn<'_>) -> bool {
    spec.contract.is_some_and(|contract| {
        let schema = contract_schema(contract);
        schema.field_with_name(cursor.name).is_ok_and(|field| {
 matches!(field.data_type(), DataType::Timestamp(_, Some(zone)) if &**zone != "UTC") })
    })
}

/// The lowest number in the first column of the uncommitted rows of `query`.
fn lowest_uncommitted(session: &mut dyn SqlSession, query: &str) -> io::Result<Option<i128>> {
    begin(session, "read committed")?;
    let mut committed = Vec::new();
    session.query(query, &mut |cells| {
        committed.push(hash_row(cells));
        Ok(())
    })?;
    committed.sort_unstable();

    // Without a primary key, rows can be equal. The first one counts how many have been matched.
    let mut matched = vec![0_u32; committed.len()];
    let mut lowest: Option<i128> = None;

    begin(session, "read uncommitted")?;
    session.query(query, &mut |cells| {
        let hash = hash_row(cells);
        let first = committed.partition_point(|other| *other < hash);

        if let Some(count) = matched.get_mut(first)
            && committed.get(first + *count as usize) == Some(&hash)
        {
            *count += 1;
        } else if let Some(value) = first_number(cells) {
            lowest = Some(lowest.map_or(value, |lowest| lowest.min(value)));
        }
        Ok(())
    })?;
    Ok(lowest)
}

fn begin(session: &mut dyn SqlSession, isolation: &str) -> io::Result<()> {
    session.execute(&format!(
        "commit; set transaction isolation level {isolation}; start transaction read only"
    ))
}

fn hash_row(cells: &[Option<&[u8]>]) -> u64 {
    let mut hasher = DefaultHasher::new();
    cells.hash(&mut hasher);
    hasher.finish()
}

fn first_number(cells: &[Option<&[u8]>]) -> Option<i128> {
    let cell = cells.first().copied().flatten()?;
    str::from_utf8(cell).ok()?.parse().ok()
}
