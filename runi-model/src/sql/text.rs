//! Quoting and casts for generated SQL, both for execution and for display.

use crate::types::{DataType, TimeUnit};

/// Reserved SQL words. A column with such a name needs quotes in some positions.
#[rustfmt::skip]
const RESERVED: &[&str] = &[
    "all", "and", "as", "asc", "between", "by", "case", "cast", "cross", "desc", "distinct", "else",
    "end", "except", "exists", "false", "from", "full", "group", "having", "ilike", "in", "inner",
    "intersect", "is", "join", "like", "limit", "natural", "not", "null", "nulls", "offset", "on",
    "or", "order", "outer", "over", "partition", "select", "then", "true", "try_cast", "union",
    "using", "when", "where", "with",
];

/// A column name in double quotes.
#[must_use]
pub fn quote_name(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a string as an SQL literal.
#[must_use]
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// A column name for display, quoted only if necessary.
#[must_use]
pub fn readable_name(name: &str) -> String {
    let is_word = name.chars().all(|c| c.is_alphanumeric() || c == '_')
        && !name.starts_with(|c: char| c.is_ascii_digit());
    if is_word && !name.is_empty() && !RESERVED.contains(&name.to_lowercase().as_str()) {
        name.to_owned()
    } else {
        quote_name(name)
    }
}

/// A cast of a column, for display. `None` if SQL has no name for the type.
#[must_use]
pub fn readable_cast(column: &str, ty: &DataType) -> Option<String> {
    let column = readable_name(column);
    // In SQL, `int8` has eight bytes.
    if *ty == DataType::Int8 {
        return Some(format!("cast({column} as tinyint)"));
    }

    let has_name = ty.is_numeric()
        || matches!(
            ty,
            DataType::Boolean | DataType::String | DataType::Date | DataType::Time | DataType::Json
        );
    if has_name
        || matches!(
            ty,
            DataType::Timestamp {
                unit: TimeUnit::Microsecond,
                zone: None
            }
        )
    {
        return Some(format!("cast({column} as {ty})"));
    }
    arrow_type(ty).map(|name| format!("arrow_cast({column}, '{name}')"))
}

/// Casts an expression. For types that `arrow_cast` cannot name, returns the expression unchanged.
#[must_use]
pub fn cast_sql(sql: &str, ty: &DataType) -> String {
    match arrow_type(ty) {
        // The line break ends a comment at the end of `sql`.
        Some(name) => format!("arrow_cast(({sql}\n), '{name}')"),
        None => sql.to_owned(),
    }
}

/// The name of the type in `arrow_cast`.
fn arrow_type(ty: &DataType) -> Option<String> {
    Some(match ty {
        DataType::Boolean => "Boolean".to_owned(),
        DataType::Int8 => "Int8".to_owned(),
        DataType::Int16 => "Int16".to_owned(),
        DataType::Int32 => "Int32".to_owned(),
        DataType::Int64 => "Int64".to_owned(),
        DataType::UInt8 => "UInt8".to_owned(),
        DataType::UInt16 => "UInt16".to_owned(),
        DataType::UInt32 => "UInt32".to_owned(),
        DataType::UInt64 => "UInt64".to_owned(),
        DataType::Float32 => "Float32".to_owned(),
        DataType::Float64 => "Float64".to_owned(),
        DataType::Decimal { precision, scale } => format!("Decimal128({precision}, {scale})"),
        DataType::String | DataType::Enum(_) => "Utf8".to_owned(),
        DataType::Binary => "Binary".to_owned(),
        DataType::Date => "Date32".to_owned(),
        DataType::Time => "Time64(Microsecond)".to_owned(),
        DataType::Timestamp { unit, zone } => {
            let unit = match unit {
                TimeUnit::Second => "Second",
                TimeUnit::Millisecond => "Millisecond",
                TimeUnit::Microsecond => "Microsecond",
                TimeUnit::Nanosecond => "Nanosecond",
            };
            match zone {
                Some(zone) => format!("Timestamp({unit}, Some(\"{zone}\"))"),
                None => format!("Timestamp({unit}, None)"),
            }
        }
        _ => return None,
    })
}
