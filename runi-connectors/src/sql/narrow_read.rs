//! Describes the columns of each database system, so that a query can leave out the unused rows and
//! columns.

use super::read::condition;
use super::session::{ColumnDomain, RelationColumn, SqlRelation, SqlSession};
use crate::common::narrow_read::{ColumnFacts, NarrowRead, StoredType, is_short, type_arguments};
use runi_formats::pgcopy::CopyColumns;
use runi_io::source::SourceSpec;
use runi_model::contract::Field;
use runi_model::ir::DatabaseSystem;
use runi_model::sql::quote_name;
use runi_model::types::DataType;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// Decides what the query could leave out. For SQLite, [`has_invalid_text`] must be false, too.
pub(super) fn plan(
    spec: &SourceSpec<'_>,
    system: DatabaseSystem,
    relation: &SqlRelation,
    columns: &CopyColumns,
) -> Option<NarrowRead> {
    // A view or a MySQL table without transactions may not satisfy the constraints that it reports.
    let enforces_constraints = !relation.keys_are_hints
        && (system != DatabaseSystem::MySql || relation.read_only_reason.is_none());
    let unique: Vec<Vec<String>> = relation
        .unique_keys()
        .filter(|_| enforces_constraints)
        .cloned()
        .collect();

    let mut facts = Vec::new();
    for (column, field) in relation.columns.iter().zip(columns.fields(spec.contract?)) {
        let Some(field) = field else { continue };
        let mut known = match system {
            DatabaseSystem::Sqlite => sqlite_facts(column, field),
            DatabaseSystem::MySql => mysql_facts(column, field),
            DatabaseSystem::DuckDb => duckdb_facts(column, field),
            DatabaseSystem::Snowflake => snowflake_facts(column, field),
            _ => return None,
        };
        known.is_not_null &= enforces_constraints;
        facts.push(known);
    }

    NarrowRead::plan(spec, &facts, &unique, |name, comparison| {
        condition(relation.column(name)?, comparison)
    })
}

/// The facts about a column whose type says everything.
fn typed<'a>(column: &'a RelationColumn, field: &'a Field, ty: StoredType) -> ColumnFacts<'a> {
    ColumnFacts {
        name: &column.name,
        field,
        ty,
        is_not_null: column.is_required,
        anomaly: None,
        size: None,
    }
}

/// The first word of the column's type.
fn base_type(column: &RelationColumn) -> &str {
    column.ty.split(['(', ' ']).next().unwrap_or_default()
}

fn temporal_type(column: &RelationColumn) -> StoredType {
    match column.values {
        ColumnDomain::Dates => StoredType::Date,
        ColumnDomain::LocalTimes => StoredType::LocalTime,
        ColumnDomain::Instants => StoredType::Instant,
        _ => StoredType::Other,
    }
}

fn can_be_long(column: &RelationColumn, ty: StoredType) -> bool {
    matches!(ty, StoredType::Text | StoredType::Binary) && !is_short(&column.ty)
}

/// Any column can hold [any value](https://www.sqlite.org/datatype3.html), and a primary key can be
/// null. So the declaration proves nothing.
fn sqlite_facts<'a>(column: &'a RelationColumn, field: &'a Field) -> ColumnFacts<'a> {
    let name = quote_name(&column.name);
    let (ty, classes) = match &field.ty {
        DataType::Boolean => (StoredType::Boolean, "'integer'"),
        DataType::Float64 => (StoredType::Float64, "'integer', 'real'"),
        DataType::String => (StoredType::Text, "'text'"),
        DataType::Binary => (StoredType::Binary, "'blob'"),
        DataType::Date => (StoredType::Date, "'text'"),
        ty if ty.is_integer() => (StoredType::signed(64), "'integer'"),
        _ => return typed(column, field, StoredType::Other),
    };

    let other_class = format!("typeof({name}) not in ('null', {classes})");
    let anomaly = match ty {
        StoredType::Boolean => format!("{other_class} or {name} not in (0, 1)"),
        // The modifier turns February 30 into a day of March.
        StoredType::Date => format!(
            "{other_class} or cast({name} as blob) is not cast(date({name}, '+0 days') as blob)"
        ),
        _ => other_class,
    };
    ColumnFacts {
        is_not_null: false,
        anomaly: Some(anomaly),
        size: matches!(ty, StoredType::Text | StoredType::Binary)
            .then(|| format!("length(cast({name} as blob))")),
        ..typed(column, field, ty)
    }
}

fn mysql_facts<'a>(column: &'a RelationColumn, field: &'a Field) -> ColumnFacts<'a> {
    let integer = |bits| {
        if column.ty.contains("unsigned") {
            StoredType::unsigned(bits)
        } else {
            StoredType::signed(bits)
        }
    };
    let ty = match base_type(column) {
        _ if column.ty == "tinyint(1)" && field.ty == DataType::Boolean => StoredType::Boolean,
        "tinyint" => integer(8),
        "smallint" => integer(16),
        "mediumint" => integer(24),
        "int" => integer(32),
        "bigint" => integer(64),
        "decimal" if !column.ty.contains("zerofill") => StoredType::decimal(&column.ty),
        "float" => StoredType::Float32,
        "double" => StoredType::Float64,
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext"
            if column.collation.starts_with("utf8") =>
        {
            StoredType::Text
        }
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
            StoredType::Binary
        }
        _ => temporal_type(column),
    };

    let name = quote_name(&column.name);
    let anomaly = match ty {
        StoredType::Boolean => Some(format!("{name} not in (0, 1)")),
        // The server accepts surrogates, which start with this byte.
        StoredType::Text => Some(format!("instr(cast({name} as binary), x'ed') > 0")),
        // Some SQL modes allow a zero month or day, and February 30.
        StoredType::Date | StoredType::LocalTime | StoredType::Instant => Some(format!(
            "{name} is not null and coalesce(month({name}) > 0 and dayofmonth({name}) between 1 \
             and dayofmonth(last_day({name})), 0) = 0"
        )),
        _ => None,
    };
    ColumnFacts {
        anomaly,
        size: can_be_long(column, ty).then(|| format!("octet_length({name})")),
        ..typed(column, field, ty)
    }
}

fn duckdb_facts<'a>(column: &'a RelationColumn, field: &'a Field) -> ColumnFacts<'a> {
    let ty = match base_type(column) {
        _ if column.ty.ends_with(']') => StoredType::Other,
        "boolean" => StoredType::Boolean,
        "tinyint" => StoredType::signed(8),
        "smallint" => StoredType::signed(16),
        "integer" => StoredType::signed(32),
        "bigint" => StoredType::signed(64),
        "utinyint" => StoredType::unsigned(8),
        "usmallint" => StoredType::unsigned(16),
        "uinteger" => StoredType::unsigned(32),
        "ubigint" => StoredType::unsigned(64),
        "decimal" => StoredType::decimal(&column.ty),
        "float" => StoredType::Float32,
        "double" => StoredType::Float64,
        "varchar" | "uuid" => StoredType::Text,
        "blob" => StoredType::Binary,
        _ => temporal_type(column),
    };

    let name = quote_name(&column.name);
    let size = match base_type(column) {
        "varchar" => Some(format!("strlen({name})")),
        "blob" => Some(format!("octet_length({name})")),
        _ => None,
    };
    ColumnFacts {
        size,
        ..typed(column, field, ty)
    }
}

fn snowflake_facts<'a>(column: &'a RelationColumn, field: &'a Field) -> ColumnFacts<'a> {
    let ty = match base_type(column) {
        "boolean" => StoredType::Boolean,
        "number" => StoredType::decimal(&column.ty),
        "float" => StoredType::Float64,
        "varchar" => StoredType::Text,
        "binary" => StoredType::Binary,
        _ => temporal_type(column),
    };

    let name = quote_name(&column.name);
    let has_nanoseconds = matches!(ty, StoredType::LocalTime | StoredType::Instant)
        && matches!(type_arguments(&column.ty), None | Some("7" | "8" | "9"));
    ColumnFacts {
        anomaly: has_nanoseconds.then(|| format!("date_trunc('microsecond', {name}) <> {name}")),
        // A character has at most four bytes.
        size: can_be_long(column, ty).then(|| format!("4 * length({name})")),
        ..typed(column, field, ty)
    }
}

/// Whether one of the `columns` has a value that is not UTF-8. SQLite stores any bytes as text, and
/// has no function that validates them. `from` continues a `select` after that word.
pub(super) fn has_invalid_text(
    session: &mut dyn SqlSession,
    columns: &[String],
    from: &str,
    interrupt: &AtomicBool,
) -> io::Result<bool> {
    if columns.is_empty() {
        return Ok(false);
    }

    let mut is_invalid = false;
    let query = format!("select {} from {from}", columns.join(", "));
    session.query(&query, &mut |cells| {
        if interrupt.load(Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        is_invalid |= cells
            .iter()
            .flatten()
            .any(|text| str::from_utf8(text).is_err());
        Ok(())
    })?;
    Ok(is_invalid)
}
