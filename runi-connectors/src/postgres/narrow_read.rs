//! Leaves the unused rows and columns of a table on the server.

use super::PgTableName;
use super::catalog::{PgRelation, TableColumn, UNDERLYING_RELATIONS};
use super::session::PgSession;
use super::snapshot::PgSnapshot;
use crate::common::narrow_read::{ColumnFacts, NarrowRead, StoredType, is_short};
use runi_formats::pgcopy::CopyColumns;
use runi_io::StorageError;
use runi_io::source::SourceSpec;
use runi_model::contract::Field;
use runi_model::sql::quote_name;

/// Decides what the queries could leave out.
pub(super) fn plan(
    spec: &SourceSpec<'_>,
    relation: &PgRelation,
    columns: &CopyColumns,
) -> Option<NarrowRead> {
    let fields = columns.fields(spec.contract?);
    let read = relation.columns.iter().zip(fields);
    let facts: Vec<_> = read
        .filter_map(|(column, field)| Some(column_facts(column, field?)))
        .collect();

    NarrowRead::plan(spec, &facts, &relation.unique, |name, comparison| {
        let mut columns = relation.columns.iter();
        columns
            .find(|column| column.name == name)?
            .condition(comparison)
    })
}

fn column_facts<'a>(column: &'a TableColumn, field: &'a Field) -> ColumnFacts<'a> {
    let name = quote_name(&column.name);
    let base = column.base.as_str();
    let ty = match base {
        "bool" => StoredType::Boolean,
        "int2" => StoredType::signed(16),
        "int4" => StoredType::signed(32),
        "int8" => StoredType::signed(64),
        "numeric" => StoredType::decimal(&column.ty),
        "float4" => StoredType::Float32,
        "float8" => StoredType::Float64,
        "text" | "varchar" | "bpchar" | "uuid" => StoredType::Text,
        "bytea" => StoredType::Binary,
        "date" => StoredType::Date,
        "timestamp" => StoredType::LocalTime,
        "timestamptz" => StoredType::Instant,
        _ => StoredType::Other,
    };
    let can_be_long =
        matches!(base, "text" | "varchar" | "bpchar" | "bytea") && !is_short(&column.ty);

    ColumnFacts {
        name: &column.name,
        field,
        ty,
        is_not_null: column.is_required,
        anomaly: (base == "numeric").then(|| format!("{name} = 'NaN'")),
        size: can_be_long.then(|| format!("octet_length({name})")),
    }
}

/// Whether all queries in the snapshot see the same rows of `table`, these satisfy its constraints,
/// and its strings are valid UTF-8. Views, foreign tables and inheritance guarantee less.
pub(super) fn is_plain_table(
    session: &PgSession,
    table: &PgTableName,
) -> Result<bool, StorageError> {
    let query = format!(
        "{UNDERLYING_RELATIONS} select from underlying join pg_class on pg_class.oid = id where \
         relkind not in ('r', 'p', 'm') or relkind = 'r' and relhassubclass or \
         row_security_active(id) or current_setting('server_encoding') <> 'UTF8' or exists \
         (select from pg_constraint where conrelid = id and contype = 'n' and not convalidated)"
    );
    Ok(session.query(query, &[&table.to_string()])?.is_empty())
}

/// Whether a row of `from` that satisfies the `conditions` may violate the contract.
pub(super) fn has_violation(
    narrow: &NarrowRead,
    from: &str,
    conditions: &[String],
    snapshot: &PgSnapshot,
    connect: &dyn Fn() -> Result<PgSession, StorageError>,
) -> Result<bool, StorageError> {
    let Some(violation) = &narrow.violation else {
        return Ok(false);
    };
    let mut conditions = conditions.to_vec();
    conditions.push(violation.clone());
    let query = format!("select from {from} where {}", conditions.join(" and "));

    // The snapshot's own connection would keep its lock on the table, and readers could then queue
    // behind DDL that waits for it.
    let session = connect()?;
    snapshot.import(&session, &query)?;
    let found = session.query(format!("{query} limit 1"), &[])?;
    session.execute("rollback")?;
    Ok(!found.is_empty())
}
