//! The types of the warehouses.

use crate::dbt::DbtDialect;
use runi_model::types::{DataType, TimeUnit};

pub(super) fn timestamp(has_zone: bool) -> DataType {
    DataType::Timestamp {
        unit: TimeUnit::Microsecond,
        zone: has_zone.then(|| "UTC".to_owned()),
    }
}

/// As [`data_type`], but only for the types that a dataset can store.
pub(in crate::dbt) fn stored_type(written: &str, dialect: DbtDialect) -> Option<DataType> {
    data_type(written, dialect).filter(|ty| *ty != DataType::Interval)
}

/// Maps the name of a warehouse type to a Runi type. All integers become `int64`, because Runi does
/// not widen them in arithmetic.
pub(super) fn data_type(written: &str, dialect: DbtDialect) -> Option<DataType> {
    if let Some(item) = written.strip_suffix("[]") {
        return Some(DataType::List(Box::new(data_type(item, dialect)?)));
    }
    if let Some((name, rest)) = written.split_once('(')
        && ["struct", "map"].contains(&name.to_lowercase().as_str())
    {
        return nested_type(name, rest.strip_suffix(')')?, dialect);
    }

    let written = written.to_lowercase();
    let (name, rest) = written.split_once('(').unwrap_or((&written, ")"));
    let (digits, after) = rest.split_once(')')?;
    let digits: Vec<u8> = digits
        .split(',')
        .filter_map(|number| number.trim().parse().ok())
        .collect();

    Some(match format!("{}{after}", name.trim()).as_str() {
        "boolean" | "bool" => DataType::Boolean,
        "tinyint" | "smallint" | "int" | "integer" | "bigint" | "hugeint" | "int2" | "int4"
        | "int8" | "int64" | "utinyint" | "usmallint" | "uinteger" | "ubigint" => DataType::Int64,
        "real" | "float4" if dialect != DbtDialect::Snowflake => DataType::Float32,
        "float" if dialect == DbtDialect::DuckDb => DataType::Float32,
        "real" | "float4" | "float" | "float8" | "float64" | "double" | "double precision" => {
            DataType::Float64
        }
        "numeric" | "decimal" | "number" | "bignumeric" => {
            let (precision, scale) = match (digits.as_slice(), dialect) {
                ([precision, scale], _) => (*precision, *scale),
                ([precision], _) => (*precision, 0),
                (_, DbtDialect::DuckDb) => (18, 3),
                (_, DbtDialect::Snowflake) => (38, 0),
                (_, DbtDialect::Postgres | DbtDialect::BigQuery) => (38, 9),
            };
            DataType::Decimal {
                precision,
                scale: scale.try_into().ok()?,
            }
        }
        "text" | "string" | "varchar" | "character varying" | "char" | "character" | "nvarchar"
        | "uuid" | "bpchar" => DataType::String,
        "json" | "jsonb" => DataType::Json,
        "blob" | "bytea" | "bytes" | "binary" => DataType::Binary,
        "date" => DataType::Date,
        "time" | "time without time zone" => DataType::Time,
        "timestamp" => timestamp(dialect == DbtDialect::BigQuery),
        "datetime" | "timestamp_ntz" | "timestamp without time zone" => timestamp(false),
        "timestamptz" | "timestamp_tz" | "timestamp_ltz" | "timestamp with time zone" => {
            timestamp(true)
        }
        "interval" => DataType::Interval,
        _ => return None,
    })
}

/// DuckDB's `STRUCT(zip VARCHAR, "unit price" DOUBLE)` and `MAP(VARCHAR, INTEGER)`.
fn nested_type(name: &str, inside: &str, dialect: DbtDialect) -> Option<DataType> {
    const PARENTHESES_MAX: usize = 500;
    if inside.matches('(').count() > PARENTHESES_MAX {
        return None;
    }

    let (mut depth, mut is_quoted) = (0, false);
    let parts = inside.split(|next| {
        is_quoted ^= next == '"';
        if !is_quoted {
            depth += i32::from(next == '(') - i32::from(next == ')');
        }
        next == ',' && depth == 0 && !is_quoted
    });
    let parts: Vec<&str> = parts.map(str::trim).collect();

    if let (true, [key, value]) = (name.eq_ignore_ascii_case("map"), parts.as_slice()) {
        let [key, value] = [key, value].map(|ty| data_type(ty, dialect).map(Box::new));
        return Some(DataType::Map(key?, value?));
    }
    let member = |part: &str| {
        let (name, ty) = match part.strip_prefix('"') {
            Some(quoted) => quoted.split_once("\" ")?,
            None => part.split_once(' ')?,
        };
        Some((name.to_owned(), data_type(ty, dialect)?))
    };
    let members = parts.into_iter().map(member).collect::<Option<_>>();
    members.map(DataType::Struct)
}
