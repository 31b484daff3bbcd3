//! Variables: those of `[vars]` for all environments, those of `[env.<name>.vars]` for one, and
//! those of `--var` for one command.

use crate::check::{LiteralError, parse_literal};
use crate::lower::parse_type;
use crate::workspace::toml_reader::{TomlReader, TomlValue};
use runi_model::glob::MAX_PATH;
use runi_model::sql::SqlBinding;
use runi_model::types::{DataType, TimeUnit};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use toml::de::{DeTable, DeValue};

/// A workspace variable: `${name}` in paths, and `$name` in SQL.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WorkspaceVariable {
    pub ty: DataType,
    /// The canonical literal.
    pub text: String,
}

/// By name, without `$`.
pub type WorkspaceVariables = BTreeMap<String, WorkspaceVariable>;

impl WorkspaceVariable {
    /// The variable with another value of its type.
    ///
    /// # Errors
    /// When `text` is not a valid literal of the variable's type.
    pub fn with_text(&self, text: &str) -> Result<Self, LiteralError> {
        Ok(Self {
            ty: self.ty.clone(),
            text: parse_literal(text, &self.ty)?,
        })
    }

    #[must_use]
    pub fn binding(&self) -> SqlBinding {
        SqlBinding::Value {
            ty: self.ty.clone(),
            text: Some(self.text.clone()),
        }
    }
}

/// Adds the variables in `table` to `known`. An existing variable keeps its type.
pub(super) fn read(
    reader: &mut TomlReader<'_>,
    table: &DeTable<'_>,
    known: &mut WorkspaceVariables,
) {
    for (key, value) in table.iter() {
        let name = key.get_ref().as_ref();
        if !name
            .bytes()
            .enumerate()
            .all(|(at, b)| b == b'_' || b.is_ascii_alphabetic() || at > 0 && b.is_ascii_digit())
        {
            reader.report_invalid(key, name, "a name of letters, digits and `_`");
            continue;
        }

        let Some(variable) = variable(reader, name, value) else {
            continue;
        };
        let has_own_type = matches!(value.get_ref(), DeValue::Table(_));
        let result = match known.get(name).filter(|_| !has_own_type) {
            Some(known) => known
                .with_text(&variable.text)
                .map_err(|why| format!("a value of type `{}`: {why}", known.ty)),
            None => Ok(variable),
        };

        match result {
            Ok(variable) => drop(known.insert(name.to_owned(), variable)),
            Err(wanted) => reader.report_invalid(value, name, &wanted),
        }
    }
}

fn variable(
    reader: &mut TomlReader<'_>,
    name: &str,
    value: &TomlValue<'_>,
) -> Option<WorkspaceVariable> {
    let (ty, text) = match value.get_ref() {
        DeValue::String(text) if text.len() > MAX_PATH => {
            reader.report_invalid(value, name, &format!("at most {MAX_PATH} bytes"));
            return None;
        }
        DeValue::String(text) => (DataType::String, text.to_string()),
        DeValue::Boolean(flag) => (DataType::Boolean, flag.to_string()),
        DeValue::Integer(number) => (DataType::Int64, number.as_str().to_owned()),
        DeValue::Float(number) => (DataType::Float64, number.as_str().to_owned()),
        DeValue::Datetime(time) => {
            let zone = time.offset.map(|_| "UTC".to_owned());
            let ty = match (time.date, time.time) {
                (Some(_), None) => DataType::Date,
                (None, _) => DataType::Time,
                _ => DataType::Timestamp {
                    unit: TimeUnit::Microsecond,
                    zone,
                },
            };
            (ty, time.to_string())
        }
        DeValue::Table(table) => {
            reader.deny_unknown_keys(table, "a variable", &["type", "value"]);
            let (ty, text) = (reader.string(table, "type"), reader.string(table, "value"));
            let (Some(ty), Some(text)) = (ty, text) else {
                reader.report_invalid(
                    value,
                    name,
                    "a table such as `{ type = \"decimal(10, 2)\", value = \"0.25\" }`",
                );
                return None;
            };
            let Some(known) = parse_type(ty.get_ref()) else {
                reader.report_invalid(
                    &ty,
                    "type",
                    "the type of a contract's field, such as `date`",
                );
                return None;
            };
            (known, text.into_inner())
        }
        DeValue::Array(_) => {
            reader.report_invalid(value, name, "a string, a number, a boolean or a date");
            return None;
        }
    };

    let text = parse_literal(&text, &ty)
        .inspect_err(|why| {
            reader.report_invalid(value, name, &format!("a value of type `{ty}`: {why}"))
        })
        .ok()?;
    Some(WorkspaceVariable { ty, text })
}
