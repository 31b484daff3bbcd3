//! The differences between databases. Arguments and results are SQL, unless documented otherwise.
//!
//! Most differences are hidden in helpers: SQL functions with the same name and semantics in each
//! dialect, such as `runi_sql.round`.

mod duckdb;
mod postgres;

pub use duckdb::DuckDbDialect;
pub use postgres::PostgresDialect;

use crate::{EmitResult, Unsupported};
use runi_model::ir::DataLocation;
use runi_model::types::{DataType, TimeUnit};

/// The schema of the helpers.
pub(crate) const HELPER_SCHEMA: &str = "runi_sql";
/// The column with the number of a record in its source.
pub(crate) const ROW: &str = "runi:row";

/// A target database for [`sql()`](crate::sql()). Arguments and results are SQL, unless documented
/// otherwise.
pub trait ScriptDialect {
    /// The name and minimum version of the database, for the script header.
    fn name(&self) -> &'static str;
    /// The command that runs a script.
    fn command(&self) -> &'static str;
    /// The preamble, which makes the client stop at the first error and begins the transaction.
    fn begin(&self) -> &'static str;
    /// The definitions of all helpers, with an empty line between them.
    fn helpers(&self) -> String;
    /// The statement that gathers statistics about a new table, if the database needs one.
    fn analyze(&self, table: &str) -> Option<String>;
    /// A statement that fails unless the condition is true.
    fn require(&self, condition: &str, message: &str) -> String;
    /// Reads an environment variable. Returns a setup statement, if one is needed, and an
    /// expression for the value as bytes.
    fn variable(&self, name: &str) -> (Option<String>, String);
    /// Returns setup statements and a query for the numbered records of a file source, or `None` if
    /// the database cannot read it. The query has text columns for CSV, and a `line` column for
    /// JSON Lines. `columns` are the source's unquoted column names.
    fn load(&self, location: &DataLocation, columns: &[&str]) -> Option<(Option<String>, String)>;

    /// The database's name for a type.
    ///
    /// # Errors
    /// The database has no type with the same values.
    fn type_name(&self, ty: &DataType) -> EmitResult<String>;
    /// Whether quoted identifiers are case-sensitive.
    fn is_case_sensitive(&self) -> bool;
    /// Whether a `full join` works without an equality condition.
    fn supports_non_equi_full_join(&self) -> bool;
    /// Whether it has the aggregates `fsum` and `favg`.
    fn supports_compensated_sums(&self) -> bool;
    /// Adds an overflow check to an integer, if the database stores `ty` in a wider type.
    fn check_overflow(&self, value: String, ty: &DataType) -> String;
    /// Makes a string sort by code point.
    fn collate_by_code_point(&self, text: String) -> String;
    /// Integer division, truncated toward zero.
    fn divide_integers(&self, left: &str, right: &str) -> String;
    /// Divides two decimals, each given with its scale, and truncates the result to `scale` digits.
    fn divide_decimals(&self, left: (&str, i8), right: (&str, i8), scale: i8) -> String;
    /// Casts a string, yielding null if it is not a valid value of the type.
    fn try_cast(&self, text: &str, type_name: &str) -> String;
    /// Whether a regular expression matches anywhere in a string.
    fn matches(&self, text: &str, pattern: &str) -> String;
    /// The regular expression escape for a character.
    fn code_point(&self, character: char) -> String;
    /// Returns a condition that is true if evaluating `value` fails, preceded by the statement that
    /// defines `function` if the condition needs it. `columns` are the names and types of the
    /// columns that `value` reads.
    fn failure_condition(
        &self,
        value: &str,
        columns: &[(String, String)],
        function: &str,
    ) -> (Option<String>, String);

    /// Extracts a field of a JSON object. `name` is unquoted.
    fn json_field(&self, json: &str, name: &str) -> String;
    /// Maps a JSON array to a list by evaluating `value` for each element, which is bound to
    /// `item`.
    fn map_json(&self, array: &str, item: &str, value: &str) -> String;
    /// Whether `condition` holds for any element of a JSON array, which is bound to `item`.
    fn any_json(&self, array: &str, item: &str, condition: &str) -> String;
    /// Builds a struct from unquoted field names and their values.
    fn make_struct(&self, fields: &[(&str, String)]) -> String;
    /// Extracts a field of a struct. `name` is unquoted, and `nested` is true if the field is a
    /// struct or a list.
    fn struct_field(&self, value: &str, name: &str, type_name: &str, nested: bool) -> String;
    /// Extracts an element of a list. The index is 1-based, and counts from the end if it is
    /// negative.
    fn list_item(&self, list: &str, index: i32, type_name: &str, nested: bool) -> String;
}

/// The types that have the same name in all dialects. The session is in UTC, and no database
/// supports nanoseconds.
fn standard_type(ty: &DataType) -> EmitResult<String> {
    Ok(match ty {
        DataType::Boolean => "boolean",
        DataType::Int16 => "smallint",
        DataType::Int32 => "integer",
        DataType::Int64 => "bigint",
        DataType::Float32 => "real",
        DataType::Float64 => "double precision",
        DataType::Decimal {
            precision,
            scale: scale @ 0..,
        } => return Ok(format!("decimal({precision}, {scale})")),
        DataType::String | DataType::Enum(_) | DataType::Null => "text",
        DataType::Date => "date",
        DataType::Time => "time",
        DataType::Timestamp { zone: None, .. } => "timestamp",
        DataType::Timestamp {
            zone: Some(zone), ..
        } if ["UTC", "utc", "Z", "+00:00"].contains(&zone.as_str()) => "timestamptz",
        _ => return Err(Unsupported::new(format!("the type `{ty}`"))),
    }
    .to_owned())
}

/// The number of fractional-second digits.
pub(crate) fn second_digits(unit: TimeUnit) -> u8 {
    match unit {
        TimeUnit::Second => 0,
        TimeUnit::Millisecond => 3,
        TimeUnit::Microsecond => 6,
        TimeUnit::Nanosecond => 9,
    }
}

/// The path of a local file or a glob, in a form that no client reads as a URL, a pipe or a home
/// directory. `None` for directories, whose files may have columns in their paths.
fn local_files(location: &DataLocation) -> Option<String> {
    let path = &location.path;
    // `\copy` does not take an expression as a path, and would send a part of it to the server as
    // SQL.
    let is_plain = location.scheme().is_none()
        && !path.contains(|c: char| crate::quote::is_unprintable(c) || "\\={".contains(c));
    let is_readable = is_plain
        && location.encryption_key().is_none()
        && location.format.record_format().has_file(path);
    is_readable.then(|| {
        if path.starts_with('/') {
            path.clone()
        } else {
            format!("./{path}")
        }
    })
}

/// A delimiter or a quote as a literal without operators. `None` for most control characters.
fn csv_character(byte: u8) -> Option<String> {
    match byte {
        b'\t' => Some(r"E'\t'".to_owned()),
        b' '..=b'~' => Some(crate::quote::text(&char::from(byte).to_string())),
        _ => None,
    }
}
