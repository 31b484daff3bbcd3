//! What differs between databases. Arguments and results are SQL, unless a method says otherwise.
//!
//! Most differences are in helpers: functions with the same name and meaning in each dialect, such
//! as `runi_sql.round`.

mod duckdb;
mod postgres;

pub use duckdb::DuckDbDialect;
pub use postgres::PostgresDialect;

use crate::{EmitResult, Unsupported};
use runi_model::ir::DataLocation;
use runi_model::types::{DataType, TimeUnit};

/// The schema of the helpers.
pub(crate) const HELPERS: &str = "runi_sql";
/// The column with the number of a record in its source.
pub(crate) const ROW: &str = "runi:row";

/// A database for which a script can be written.
pub trait ScriptDialect {
    fn name(&self) -> &'static str;
    /// The command that runs a script.
    fn command(&self) -> &'static str;
    /// Makes the client stop at the first error, and begins the transaction.
    fn begin(&self) -> &'static str;
    /// The definitions of all helpers, with an empty line between them.
    fn helpers(&self) -> String;
    /// The statement that gathers statistics about a new table, if the database needs one.
    fn analyze(&self, table: &str) -> Option<String>;
    /// A statement that fails unless the condition is true.
    fn require(&self, condition: &str, message: &str) -> String;
    /// A statement that must run before the value of an environment variable is used, and this
    /// value as bytes.
    fn variable(&self, name: &str) -> (Option<String>, String);
    /// A query for the records of files with their numbers, after the statements that it needs;
    /// `None` if the database cannot read them. It has text cells for CSV, and the column `line`
    /// for JSON lines. `columns` are the plain names of the source.
    fn load(&self, location: &DataLocation, columns: &[&str]) -> Option<(Option<String>, String)>;

    /// # Errors
    /// When the database has no type with the same values.
    fn type_name(&self, ty: &DataType) -> EmitResult<String>;
    fn tells_case_apart(&self) -> bool;
    /// Whether a `full join` works without an equality between its sides.
    fn joins_on_anything(&self) -> bool;
    /// Makes a whole number fail if it is outside `ty`, in a database that stores it in a larger
    /// type.
    fn fit(&self, value: String, ty: &DataType) -> String;
    /// Makes a text sort by its code points.
    fn by_code_points(&self, text: String) -> String;
    /// The quotient of whole numbers, without its fraction.
    fn divide_whole(&self, left: &str, right: &str) -> String;
    /// The quotient of decimals with these scales, cut off after `scale` digits.
    fn divide_decimals(&self, left: (&str, i8), right: (&str, i8), scale: i8) -> String;
    /// Null if the text is not a value of the type.
    fn try_cast(&self, text: &str, type_name: &str) -> String;
    /// Whether a part of the text matches.
    fn matches(&self, text: &str, pattern: &str) -> String;
    /// A character in a pattern.
    fn code_point(&self, character: char) -> String;
    /// A condition that is true if `value` cannot be evaluated, and the statement that defines
    /// `function` if the condition needs it. `columns` are the names and types that `value` reads.
    fn fails(
        &self,
        value: &str,
        columns: &[(String, String)],
        function: &str,
    ) -> (Option<String>, String);

    /// `name` is plain text, here and below.
    fn json_field(&self, json: &str, name: &str) -> String;
    /// A list with `value` for each item of a JSON array, which `value` calls `item`.
    fn map_json(&self, array: &str, item: &str, value: &str) -> String;
    fn any_json(&self, array: &str, item: &str, condition: &str) -> String;
    fn make_struct(&self, fields: &[(&str, String)]) -> String;
    /// `nested` says whether the field is a struct or a list.
    fn struct_field(&self, value: &str, name: &str, type_name: &str, nested: bool) -> String;
    /// The index counts from 1, or from the end if it is negative.
    fn list_item(&self, list: &str, index: i32, type_name: &str, nested: bool) -> String;
}

/// The types that all dialects call the same. The session is in UTC, and no database has
/// nanoseconds.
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

/// The number of digits after the second.
pub(crate) fn second_digits(unit: TimeUnit) -> u8 {
    match unit {
        TimeUnit::Second => 0,
        TimeUnit::Millisecond => 3,
        TimeUnit::Microsecond => 6,
        TimeUnit::Nanosecond => 9,
    }
}

/// The path of a local file or a glob, in a form that no client reads as an address, a pipe or a
/// home directory. `None` for directories, whose files may have columns in their paths.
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
