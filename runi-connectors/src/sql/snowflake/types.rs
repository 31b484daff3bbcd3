//! The types of columns. New ones are those that `runi contract export --dialect snowflake` writes,
//! under the names that the server reports.

use crate::sql::session::{ColumnDomain, RelationColumn, StagedColumn};
use runi_io::dataset::LOAD_COLUMN;
use runi_model::types::{DataType, TimeUnit};

/// The type of all columns with semi-structured values.
pub(super) const JSON: &str = "json";

/// The minimum default lengths of string and binary columns.
const UNLIMITED: [(&str, u64); 2] = [("varchar", 16 << 20), ("binary", 8 << 20)];

pub(super) fn sql_type(ty: &DataType) -> String {
    match ty {
        DataType::Boolean => "boolean",
        DataType::UInt64 => "number(20,0)",
        DataType::Int8
        | DataType::Int16
        | DataType::Int32
        | DataType::Int64
        | DataType::UInt8
        | DataType::UInt16
        | DataType::UInt32 => "number(38,0)",
        DataType::Float32 | DataType::Float64 => "float",
        DataType::Decimal { precision, scale } => return format!("number({precision},{scale})"),
        DataType::Binary => "binary",
        DataType::Date => "date",
        DataType::Time => "time(9)",
        DataType::Timestamp { unit, zone } => {
            let digits = match unit {
                TimeUnit::Second => 0,
                TimeUnit::Millisecond => 3,
                TimeUnit::Microsecond => 6,
                TimeUnit::Nanosecond => 9,
            };
            return format!(
                "timestamp_{}({digits})",
                if zone.is_some() { "tz" } else { "ntz" }
            );
        }
        DataType::List(_) | DataType::Struct(_) | DataType::Map(..) | DataType::Json => "variant",
        _ => "varchar",
    }
    .to_owned()
}

/// A row of `describe table`.
pub(super) fn column([name, ty, kind, nullable, default]: [String; 5]) -> RelationColumn {
    let ty = ty.to_ascii_lowercase();
    let (ty, collation) = ty.split_once(" collate ").unwrap_or((&ty, ""));
    let (base, size) = ty
        .split_once('(')
        .map_or((ty, ""), |(base, size)| (base, size.trim_end_matches(')')));
    let is_unlimited = UNLIMITED.iter().any(|(name, length)| {
        base == *name && size.parse::<u64>().is_ok_and(|size| size >= *length)
    });

    let (ty, declared) = match base {
        _ if is_unlimited => (base, base),
        "object" | "array" if size.is_empty() => (JSON, base),
        "variant" | "object" | "array" | "map" => (JSON, "variant"),
        "geography" | "geometry" | "vector" | "decfloat" | "file" => (base, "varchar"),
        _ => (ty, ty),
    };
    let values = match base {
        "number" if size.ends_with(",0") => ColumnDomain::Integers,
        "date" => ColumnDomain::Dates,
        "timestamp_ntz" => ColumnDomain::LocalTimes,
        "timestamp_ltz" | "timestamp_tz" => ColumnDomain::Instants,
        _ => ColumnDomain::Other,
    };

    RelationColumn {
        name: if name.eq_ignore_ascii_case(LOAD_COLUMN) {
            LOAD_COLUMN.to_owned()
        } else {
            name
        },
        ty: ty.to_owned(),
        declared: declared.to_owned(),
        values,
        collation: collation.to_owned(),
        is_required: nullable == "N",
        has_default: !default.is_empty(),
        is_generated: kind == "VIRTUAL",
    }
}

/// The type of a column among the staged rows. An `insert` does not convert between all kinds of
/// timestamps, so it has that of its target.
fn staged(column: &StagedColumn<'_>) -> String {
    let own = sql_type(column.ty);
    let kind = |ty: &str| {
        ["timestamp_ntz", "timestamp_ltz", "timestamp_tz"]
            .into_iter()
            .find(|kind| ty.starts_with(kind))
    };
    match (
        kind(&own),
        column.target.and_then(|target| kind(&target.ty)),
    ) {
        (Some(from), Some(to)) => own.replace(from, to),
        _ => own,
    }
}

/// The expression that converts the text of an uploaded cell to the value of its column.
pub(super) fn converted(text: &str, column: &StagedColumn<'_>) -> String {
    let json = column.target.filter(|target| target.ty == JSON);
    let value = match staged(column).as_str() {
        "variant"
            if column
                .target
                .is_some_and(|target| target.ty.starts_with("varchar")) =>
        {
            return text.to_owned();
        }
        "variant" => format!("parse_json({text})"),
        // A source reads such a column as the text of its JSON.
        "varchar" if json.is_some() => format!("parse_json({text})"),
        "varchar" => text.to_owned(),
        "binary" => format!("to_binary({text}, 'HEX')"),
        ty => format!("cast({text} as {ty})"),
    };
    // Otherwise only the commit would find out that a value is not an object.
    match json.map(|target| target.declared.as_str()) {
        Some(ty @ ("object" | "array")) => format!("cast(cast({value} as variant) as {ty})"),
        Some(_) if !value.starts_with("parse_json") => format!("to_variant({value})"),
        _ => value,
    }
}
