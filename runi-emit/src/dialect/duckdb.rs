//! The DuckDB dialect.

use super::{ROW, ScriptDialect, csv_character, local_files, standard_type};
use crate::EmitResult;
use crate::quote::{self, text, texts};
use runi_model::ir::{Compression, DataLocation, StorageFormat};
use runi_model::types::DataType;

/// Generates scripts for the DuckDB CLI.
#[derive(Debug, Clone, Copy)]
pub struct DuckDbDialect;

/// SQL for the files at a path, preceded by the statements that expand it if it is a glob.
fn files(path: &str, columns: &[&str]) -> (Option<String>, String) {
    if !path.contains(['*', '?', '[']) {
        return (None, text(path));
    }

    // A name that starts with `.` or `_` is skipped, unless the pattern starts it that way.
    let named: String = path
        .split('/')
        .filter(|name| name.starts_with(['.', '_']))
        .map(|name| format!(" and not (n glob {})", text(name)))
        .collect();
    let listing = format!(
        "set variable runi_files = (select list(file order by file) from glob({})\n  \
         where len(list_filter(string_split(file, '/'), lambda n: left(n, 1) in ('.', '_'){named})) = 0);",
        text(path)
    );

    let in_path = columns
        .iter()
        .map(|column| regex_syntax::escape(column))
        .collect::<Vec<_>>()
        .join("|");
    let is_plain = format!(
        "not regexp_matches(array_to_string(getvariable('runi_files'), ' '), {})",
        text(&format!("/(?:{in_path})="))
    );
    let message = text(&format!(
        "`{path}` must match a file, and no directory may be named after a column"
    ));

    (
        Some(format!(
            "{listing}\n{}",
            DuckDbDialect.require(&is_plain, &message)
        )),
        "getvariable('runi_files')".to_owned(),
    )
}

impl ScriptDialect for DuckDbDialect {
    fn name(&self) -> &'static str {
        "DuckDB 2.0 or later"
    }

    fn command(&self) -> &'static str {
        "duckdb DATABASE -f SCRIPT"
    }

    fn begin(&self) -> &'static str {
        ".bail on\n\
         set timezone = 'UTC';\n\
         set error_on_division_by_zero = true;\n\
         set preserve_insertion_order = true;\n\
         begin;"
    }

    fn helpers(&self) -> String {
        let longer = ('\u{80}'..='\u{ffff}').filter(|character| character.to_uppercase().len() > 1);
        let pairs: Vec<String> = longer
            .map(|character| format!("'{character}': '{}'", character.to_uppercase()))
            .collect();
        include_str!("duckdb.sql").replace("LONGER_CAPITALS", &pairs.join(", "))
    }

    fn analyze(&self, _: &str) -> Option<String> {
        None
    }

    fn require(&self, condition: &str, message: &str) -> String {
        format!(
            "set variable runi_holds = (\n  select case when {condition} then true\n  else error({message}) end\n);"
        )
    }

    fn variable(&self, name: &str) -> (Option<String>, String) {
        (None, format!("encode(getenv({}))", text(name)))
    }

    fn load(&self, location: &DataLocation, columns: &[&str]) -> Option<(Option<String>, String)> {
        let (listing, path) = files(&local_files(location)?, columns);
        // DuckDB would take columns from the names of directories, and expect the columns of the
        // first file in all.
        let path = format!("{path}, hive_partitioning = false");
        let by_name = if listing.is_some() {
            ", union_by_name = true"
        } else {
            ""
        };

        let compression = |compression: Compression| match compression {
            Compression::Auto => "'auto'",
            Compression::None => "'none'",
            Compression::Gzip => "'gzip'",
            Compression::Zstd => "'zstd'",
        };

        let rows = match &location.format {
            StorageFormat::FixedWidth(_)
            | StorageFormat::Spreadsheet(_)
            | StorageFormat::Plugin(_) => return None,
            StorageFormat::Csv(csv) if csv.null_padding => return None,
            StorageFormat::Csv(csv) => {
                let delimiter = csv_character(csv.delimiter)?;
                let quote = match csv.quote {
                    Some(_) => csv_character(csv.standard_quote()?)?,
                    None => text(""),
                };
                let names = if csv.header {
                    by_name.to_owned()
                } else {
                    format!(", names = [{}]", texts(columns.iter().copied()))
                };
                format!(
                    "read_csv({path}, all_varchar = true, header = {}{names}, skip = 0, \
                     comment = '',\n  \
                     delim = {delimiter}, quote = {quote}, escape = {quote}, nullstr = [{}], \
                     allow_quoted_nulls = false, compression = {})",
                    csv.header,
                    texts(csv.nulls.iter().map(String::as_str)),
                    compression(csv.compression),
                )
            }
            StorageFormat::Json {
                compression: chosen,
            } => format!(
                "read_csv({path}, columns = {{'line': 'text'}}, auto_detect = false, \
                 header = false,\n  \
                 delim = chr(1), quote = '', escape = '', strict_mode = false, compression = {})\n\
                 where trim(line, ' ' || chr(9)) <> ''",
                compression(*chosen),
            ),
            StorageFormat::Parquet { .. } => format!("read_parquet({path}{by_name})"),
            StorageFormat::Arrow
            | StorageFormat::Avro
            | StorageFormat::Delta
            | StorageFormat::Postgres { .. }
            | StorageFormat::Database { .. }
            | StorageFormat::Kafka(_) => return None,
        };

        Some((
            listing,
            format!(
                "select row_number() over () as {}, *\nfrom {rows}",
                quote::name(ROW)
            ),
        ))
    }

    fn type_name(&self, ty: &DataType) -> EmitResult<String> {
        Ok(match ty {
            DataType::Int8 => "tinyint".to_owned(),
            DataType::UInt8 => "utinyint".to_owned(),
            DataType::UInt16 => "usmallint".to_owned(),
            DataType::UInt32 => "uinteger".to_owned(),
            DataType::UInt64 => "ubigint".to_owned(),
            DataType::List(item) => format!("{}[]", self.type_name(item)?),
            DataType::Struct(fields) => {
                let fields = fields
                    .iter()
                    .map(|(name, ty)| Ok(format!("{} {}", quote::name(name), self.type_name(ty)?)));
                format!(
                    "struct({})",
                    fields.collect::<EmitResult<Vec<_>>>()?.join(", ")
                )
            }
            _ => standard_type(ty)?,
        })
    }

    fn is_case_sensitive(&self) -> bool {
        false
    }

    fn supports_non_equi_full_join(&self) -> bool {
        true
    }

    fn supports_compensated_sums(&self) -> bool {
        true
    }

    fn check_overflow(&self, value: String, _: &DataType) -> String {
        value
    }

    fn collate_by_code_point(&self, text: String) -> String {
        text
    }

    fn divide_integers(&self, left: &str, right: &str) -> String {
        format!("({left} // {right})")
    }

    fn divide_decimals(
        &self,
        (left, left_scale): (&str, i8),
        (right, right_scale): (&str, i8),
        scale: i8,
    ) -> String {
        // `/` would compute with floats.
        let zeros = |count: i32| "0".repeat(usize::try_from(count).unwrap_or(0));
        let shift = i32::from(scale) - i32::from(left_scale) + i32::from(right_scale);
        let unit = if scale > 0 {
            format!("0.{}1", zeros(i32::from(scale) - 1))
        } else {
            "1".to_owned()
        };
        let left = format!("runi_sql.unscaled({left})");
        let right = format!("runi_sql.unscaled({right})");

        // With more zeros, a dividend of 20 digits would overflow 128 bits.
        let quotient = if shift > 18 {
            let (first, second) = (zeros(shift / 2), zeros(shift - shift / 2));
            format!("runi_sql.long_division({left} * 1{first}, {right}, 1{second})")
        } else {
            format!(
                "{left} * 1{} // ({right} * 1{})",
                zeros(shift),
                zeros(-shift)
            )
        };
        format!("(cast({quotient} as decimal(38, 0)) * {unit})")
    }

    fn try_cast(&self, text: &str, type_name: &str) -> String {
        format!("try_cast({text} as {type_name})")
    }

    fn matches(&self, text: &str, pattern: &str) -> String {
        format!("regexp_matches({text}, {pattern})")
    }

    fn code_point(&self, character: char) -> String {
        format!("\\x{{{:x}}}", u32::from(character))
    }

    fn failure_condition(
        &self,
        value: &str,
        _: &[(String, String)],
        _: &str,
    ) -> (Option<String>, String) {
        // Wrapping the value in a list distinguishes a failure from a null.
        (None, format!("(try([{value}]) is null)"))
    }

    fn json_field(&self, json: &str, name: &str) -> String {
        format!(
            "json_extract({json}, {})",
            text(&format!("/{}", name.replace('~', "~0").replace('/', "~1")))
        )
    }

    fn map_json(&self, array: &str, item: &str, value: &str) -> String {
        format!("list_transform(json_extract({array}, '$[*]'), lambda {item}: {value})")
    }

    fn any_json(&self, array: &str, item: &str, condition: &str) -> String {
        format!(
            "list_contains({}, true)",
            self.map_json(array, item, condition)
        )
    }

    fn make_struct(&self, fields: &[(&str, String)]) -> String {
        let fields: Vec<String> = fields
            .iter()
            .map(|(name, value)| format!("{} := {value}", quote::name(name)))
            .collect();
        format!("struct_pack({})", fields.join(", "))
    }

    fn struct_field(&self, value: &str, name: &str, _: &str, _: bool) -> String {
        format!("struct_extract({value}, {})", text(name))
    }

    fn list_item(&self, list: &str, index: i32, _: &str, _: bool) -> String {
        format!("list_extract({list}, {index})")
    }
}
