//! Checksums of the rows of a table.
//!
//! If each interval has its own table, one witness cannot describe them all. Each of these tables
//! then has a row in the table of states with its checksum, whose document lists the labeled
//! columns that it leaves out.

use super::PgTableName;
use super::catalog::{self, TableColumn, UNDERLYING_RELATIONS};
use super::session::PgSession;
use super::state::DATASETS;
use runi_io::StorageError;
use runi_model::sql::quote_name;

/// The types whose own hash is much faster than that of their text. Others have no hash, or like
/// `numeric`, one that ignores the sign.
const HASHED_TYPES: [&str; 11] = [
    "bool",
    "int2",
    "int4",
    "int8",
    "float4",
    "float8",
    "date",
    "timestamp",
    "timestamptz",
    "uuid",
    "bytea",
];

/// The SQL expression for the checksum of these columns of a table.
pub(super) fn expression<'a>(
    table: &PgTableName,
    columns: impl Iterator<Item = &'a TableColumn>,
) -> String {
    let mut values = vec!["1".to_owned()];
    for column in columns {
        let name = quote_name(&column.name);
        values.push(if HASHED_TYPES.contains(&column.base.as_str()) {
            name
        } else {
            format!("{name}::text collate \"C\"")
        });
    }

    // The hash of a record is linear, so its sum would miss values that move to another row.
    format!(
        "(select coalesce(sum(hashint8(hash_record_extended(row({}), 0))), 0) from {table})",
        values.join(", ")
    )
}

/// The SQL expression for a checksum of the IDs of the transactions that wrote the rows. Freezing and
/// `vacuum full` keep them. `None` for views and foreign tables, whose rows have none.
///
/// It needs no scan if the current transaction has written all `copied_rows`.
pub(super) fn of_versions(
    session: &PgSession,
    table: &PgTableName,
    copied_rows: Option<u64>,
) -> Result<Option<String>, StorageError> {
    let obstacles = format!(
        "{UNDERLYING_RELATIONS} select from pg_class where oid in (table underlying) and not \
         (relkind in ('r', 'p') and has_table_privilege(to_regclass($1), 'select'))"
    );
    if !session.query(obstacles, &[&table.to_string()])?.is_empty() {
        return Ok(None);
    }

    let hash = |id: &str| format!("hashint8(({id}) & {})", u32::MAX);
    Ok(Some(match copied_rows {
        Some(rows) => format!(
            "({rows}::int8 * {})",
            hash("pg_current_xact_id()::text::int8")
        ),
        // The difference of two ages is faster than a cast through text. 3 is the lowest normal ID.
        None => format!(
            "(select coalesce(sum({}), 0) from {table})",
            hash("(select age('3'::xid))::int8 - age(xmin) + 3")
        ),
    }))
}

/// Stores the checksum of the table of an interval, without the `omitted` columns.
pub(super) fn record(
    session: &PgSession,
    table: &PgTableName,
    omitted: &[String],
) -> Result<(), StorageError> {
    let Some(relation) = catalog::find(session, table)? else {
        return Ok(());
    };

    let name = row_name(table);
    session.query(format!("delete from {DATASETS} where name = $1"), &[&name])?;

    let columns = relation.columns.iter();
    let insert = format!(
        "insert into {DATASETS} (name, document, row_checksum) values ($1, $2, {})",
        expression(table, columns.filter(|it| !omitted.contains(&it.name)))
    );
    let document = serde_json::Value::from(omitted.to_vec()).to_string();
    session.query(insert, &[&name, &document]).map(drop)
}

/// The columns that the recorded checksum of the table of an interval leaves out.
pub(super) fn omitted_columns(
    session: &PgSession,
    table: &PgTableName,
) -> Result<Vec<String>, StorageError> {
    let query = format!("select document from {DATASETS} where name = $1");
    let rows = session.query(query, &[&row_name(table)])?;
    let document = rows.first().map(|row| row.try_get::<_, &str>(0));
    let document = document
        .transpose()
        .map_err(|error| session.failed(&error))?;

    // A damaged list makes the checksum differ, which reloads the interval.
    let omitted = document.and_then(|document| serde_json::from_str(document).ok());
    Ok(omitted.unwrap_or_default())
}

/// Whether the table of an interval still has its recorded checksum. `None` if there is none.
pub(super) fn is_unchanged(
    session: &PgSession,
    table: &PgTableName,
) -> Result<Option<bool>, StorageError> {
    if !catalog::exists(session, DATASETS)? {
        return Ok(None);
    }
    let Some(relation) = catalog::find(session, table)? else {
        return Ok(None);
    };

    let omitted = omitted_columns(session, table)?;
    let columns = relation.columns.iter();

    // The server only scans the table if there is a row to compare it with.
    let query = format!(
        "select row_checksum = {} from {DATASETS} where name = $1",
        expression(table, columns.filter(|it| !omitted.contains(&it.name)))
    );
    let rows = session.query(query, &[&row_name(table)])?;
    let is_equal = rows.first().map(|row| row.try_get::<_, bool>(0));
    is_equal.transpose().map_err(|error| session.failed(&error))
}

/// It cannot be the name of a dataset, which is quoted.
fn row_name(table: &PgTableName) -> String {
    format!("interval {table}")
}
