//! The PostgreSQL dialect, for the `psql` client. Structs and lists are stored as `jsonb`.

use super::{ROW, ScriptDialect, csv_character, local_files, standard_type};
use crate::EmitResult;
use crate::quote::{self, text};
use runi_model::ir::{Compression, DataLocation, StorageFormat};
use runi_model::sql::literal;
use runi_model::types::DataType;

/// Makes `\copy` read each line as one cell.
const LINES: &str = r"format csv, delimiter E'\x01', quote E'\x02'";

/// Generates scripts for `psql`. Structs and lists are stored as `jsonb`.
#[derive(Debug, Clone, Copy)]
pub struct PostgresDialect;

fn part(json: &str, key: &str, type_name: &str, nested: bool) -> String {
    if nested {
        format!("nullif({json} -> {key}, 'null')")
    } else {
        format!("cast({json} ->> {key} as {type_name})")
    }
}

impl ScriptDialect for PostgresDialect {
    fn name(&self) -> &'static str {
        "PostgreSQL 15 or later"
    }

    fn command(&self) -> &'static str {
        "psql DATABASE -f SCRIPT"
    }

    fn begin(&self) -> &'static str {
        "\\set ON_ERROR_STOP on\n\
         \\encoding UTF8\n\
         begin;\n\
         set local standard_conforming_strings = on;\n\
         set local timezone = 'UTC';\n\
         set local datestyle = 'ISO';\n\
         set local extra_float_digits = 1;\n\
         set local client_min_messages = warning;\n\
         set local jit = off;\n\
         set local default_statistics_target = 10;"
    }

    fn helpers(&self) -> String {
        include_str!("postgres.sql").to_owned()
    }

    fn analyze(&self, table: &str) -> Option<String> {
        Some(format!("analyze {table};\n"))
    }

    fn require(&self, condition: &str, message: &str) -> String {
        format!("select runi_sql.require({condition},\n  {message}) as holds \\gset runi_")
    }

    fn variable(&self, name: &str) -> (Option<String>, String) {
        (
            Some(format!("\\set runi_key ''\n\\getenv runi_key {name}")),
            "convert_to(:'runi_key', 'UTF8')".to_owned(),
        )
    }

    fn load(&self, location: &DataLocation, columns: &[&str]) -> Option<(Option<String>, String)> {
        let path = text(&local_files(location).filter(|path| !path.contains(['*', '?', '[']))?);
        let is_plain =
            |compression: Compression| compression.resolve(&location.path) == Compression::None;

        let fill = match &location.format {
            StorageFormat::Csv(csv) if is_plain(csv.compression) && !csv.null_padding => {
                let [null] = csv.nulls.as_slice() else {
                    return None;
                };
                let delimiter = csv_character(csv.delimiter)?;
                let quote = csv_character(csv.standard_quote()?)?;
                let create = if csv.header {
                    format!(
                        "create temporary table \"runi:lines\" (line text);\n\
                         \\copy \"runi:lines\" from {path} with ({LINES})\n\
                         call runi_sql.create_for_header('\"runi:cells\"', '\"runi:lines\"', \
                         {delimiter}, {quote});\n\
                         drop table \"runi:lines\";"
                    )
                } else {
                    let cells: Vec<String> = columns
                        .iter()
                        .map(|column| format!("{} text", quote::name(column)))
                        .collect();
                    format!(
                        "create temporary table \"runi:cells\" ({});",
                        cells.join(", ")
                    )
                };
                let options = format!(
                    "format csv, header {}, delimiter {delimiter}, quote {quote}, null {}",
                    csv.header,
                    text(null)
                );
                format!("{create}\n\\copy \"runi:cells\" from {path} with ({options})")
            }
            StorageFormat::Json { compression } if is_plain(*compression) => format!(
                "create temporary table \"runi:cells\" (line text);\n\\copy \"runi:cells\" from {path} with ({LINES}) \
                 where btrim(line, E' \\t') <> ''"
            ),
            _ => return None,
        };

        let numbered = format!(
            "select row_number() over (order by ctid) as {}, * from \"runi:cells\"",
            quote::name(ROW)
        );
        Some((
            Some(format!(
                "drop table if exists pg_temp.\"runi:cells\";\n{fill}"
            )),
            numbered,
        ))
    }

    fn type_name(&self, ty: &DataType) -> EmitResult<String> {
        Ok(match ty {
            DataType::Int8 | DataType::UInt8 => "smallint",
            DataType::UInt16 => "integer",
            DataType::UInt32 => "bigint",
            DataType::UInt64 => "decimal(20, 0)",
            DataType::List(item) => self.type_name(item).map(|_| "jsonb")?,
            DataType::Struct(fields) => fields
                .iter()
                .try_for_each(|(_, ty)| self.type_name(ty).map(drop))
                .map(|()| "jsonb")?,
            _ => return standard_type(ty),
        }
        .to_owned())
    }

    fn is_case_sensitive(&self) -> bool {
        true
    }

    fn supports_non_equi_full_join(&self) -> bool {
        false
    }

    fn supports_compensated_sums(&self) -> bool {
        false
    }

    fn check_overflow(&self, value: String, ty: &DataType) -> String {
        match ty.integer_bounds() {
            Some((min, max)) if min == 0 || *ty == DataType::Int8 => {
                format!("runi_sql.fit({value}, {min}, {max})")
            }
            _ => value,
        }
    }

    fn collate_by_code_point(&self, text: String) -> String {
        format!("({text} collate \"C\")")
    }

    fn divide_integers(&self, left: &str, right: &str) -> String {
        format!("({left} / {right})")
    }

    fn divide_decimals(&self, (left, _): (&str, i8), (right, _): (&str, i8), scale: i8) -> String {
        format!("(div({left} * 1e{scale}, {right}) * 1e-{scale})")
    }

    fn try_cast(&self, text: &str, type_name: &str) -> String {
        format!("runi_sql.try_cast({text}, cast(null as {type_name}))")
    }

    fn matches(&self, text: &str, pattern: &str) -> String {
        format!("({text} ~ {pattern})")
    }

    fn code_point(&self, character: char) -> String {
        match u32::from(character) {
            short @ ..=0xffff => format!("\\u{short:04x}"),
            long => format!("\\U{long:08x}"),
        }
    }

    fn failure_condition(
        &self,
        value: &str,
        columns: &[(String, String)],
        function: &str,
    ) -> (Option<String>, String) {
        let parameters: Vec<String> = columns
            .iter()
            .map(|(name, ty)| format!("{name} {ty}"))
            .collect();
        let arguments: Vec<&str> = columns.iter().map(|(name, _)| name.as_str()).collect();

        let code = format!(
            "\ndeclare \"runi:null\" boolean;\nbegin\n  \"runi:null\" := ({value}) is null;\n  return false;\n\
             exception when data_exception then\n  return true;\nend"
        );
        // The body is a literal, because dollar quotes could end inside an identifier or a string.
        let definition = format!(
            "create function {function}({}) returns boolean language plpgsql as {};",
            parameters.join(", "),
            literal(&code)
        );

        (
            Some(definition),
            format!("{function}({})", arguments.join(", ")),
        )
    }

    fn json_field(&self, json: &str, name: &str) -> String {
        format!("({json} -> {})", text(name))
    }

    fn map_json(&self, array: &str, item: &str, value: &str) -> String {
        format!(
            "(select coalesce(jsonb_agg({value} order by n), '[]') from \
             json_array_elements({array}) with ordinality as items({item}, n))"
        )
    }

    fn any_json(&self, array: &str, item: &str, condition: &str) -> String {
        format!(
            "exists (select from json_array_elements({array}) as items({item}) where {condition})"
        )
    }

    fn make_struct(&self, fields: &[(&str, String)]) -> String {
        // A function has at most 100 arguments.
        let object = |fields: &[(&str, String)]| {
            let pairs: Vec<String> = fields
                .iter()
                .map(|(name, value)| format!("{}, {value}", text(name)))
                .collect();
            format!("jsonb_build_object({})", pairs.join(", "))
        };
        format!(
            "cast({} as jsonb)",
            fields
                .chunks(50)
                .map(object)
                .collect::<Vec<_>>()
                .join(" || ")
        )
    }

    fn struct_field(&self, value: &str, name: &str, type_name: &str, nested: bool) -> String {
        part(value, &text(name), type_name, nested)
    }

    fn list_item(&self, list: &str, index: i32, type_name: &str, nested: bool) -> String {
        part(
            list,
            &format!("({})", if index > 0 { index - 1 } else { index }),
            type_name,
            nested,
        )
    }
}
