//! Exports contracts as `.proto` files.
//!
//! Each contract becomes a proto3 message. Fields are numbered from 1 in the order of the contract,
//! so numbers stay the same as long as new fields are added at the end. The output is compiled and
//! imported again, and every difference is a loss.
//!
//! See the [Protobuf language guide](https://protobuf.dev/programming-guides/proto3/).

use super::ExportedText;
use crate::compare;
use crate::import::{self, ImportInput, ImportOptions};
use crate::loss::ConversionLoss;
use crate::names::{self, UniqueNames};
use runi_model::contract::{Contract, Field};
use runi_model::types::DataType;
use std::collections::BTreeSet;
use std::fmt::Write as _;

/// Writes one file with a message for each contract.
pub(super) fn export(contracts: &[Contract]) -> ExportedText {
    let mut out = String::from(
        "// Fields are numbered in the order of the contract: add new fields at the end.\nsyntax = \"proto3\";\n",
    );
    let mut body = String::new();
    let mut names = UniqueNames::default();
    let mut uses_timestamp = false;

    for contract in contracts {
        let mut message = MessageBody::default();
        message.add_contract(contract);
        uses_timestamp |= message.uses_timestamp;
        body.push('\n');
        write_comment(&mut body, &contract.doc);
        let _ = writeln!(
            body,
            "message {} {{",
            names.unique(names::ascii_name(&contract.name))
        );
        for line in &message.lines {
            let _ = writeln!(body, "{}{line}", if line.is_empty() { "" } else { "  " });
        }
        body.push_str("}\n");
    }

    if uses_timestamp {
        out.push_str("\nimport \"google/protobuf/timestamp.proto\";\n");
    }
    out.push_str(&body);
    let losses = losses(contracts, &out);
    ExportedText { text: out, losses }
}

/// Imports the output again and reports all differences.
fn losses(contracts: &[Contract], text: &str) -> Vec<ConversionLoss> {
    let input = ImportInput {
        name: "exported.proto",
        bytes: text.as_bytes(),
        path: None,
        options: &ImportOptions::default(),
    };
    let imported = match import::protobuf::import(&input) {
        Ok(imported) => imported.contracts,
        Err(_) if contracts.iter().all(|contract| contract.fields.is_empty()) => Vec::new(),
        Err(error) => {
            return vec![ConversionLoss::new(
                "",
                format!("the output cannot be imported again: {error}"),
            )];
        }
    };

    let mut losses = Vec::new();
    let mut imported = imported.into_iter();
    for contract in contracts {
        // An import skips messages without fields.
        let message = if contract.fields.is_empty() {
            None
        } else {
            imported.next()
        };
        let mut message = message.unwrap_or_else(|| Contract::new(&contract.name));
        report_implied_rules(contract, &mut message, &mut losses);
        losses.extend(compare::losses("Protobuf", contract, &message));
    }

    losses
}

/// Reports what Protobuf adds to each field: a missing value is zero, and an enum may have other
/// values.
fn report_implied_rules(
    contract: &Contract,
    imported: &mut Contract,
    losses: &mut Vec<ConversionLoss>,
) {
    for (field, imported) in contract.fields.iter().zip(&mut imported.fields) {
        if imported
            .rules
            .enumeration
            .take_if(|_| field.rules.enumeration.is_none())
            .is_some()
        {
            losses.push(ConversionLoss::new(
                format!("{}.{}", contract.name, field.name),
                "Protobuf cannot reject values that the enum does not list",
            ));
        }

        if let Some(default) = imported
            .default
            .take_if(|_| field.default.is_none() && field.is_required())
        {
            imported.rules.required = field.rules.required;
            let message =
                format!("Protobuf cannot require a value; a missing one is read as `{default}`");
            losses.push(ConversionLoss::new(
                format!("{}.{}", contract.name, field.name),
                message,
            ));
        }
    }
}

fn write_comment(out: &mut String, text: &str) {
    for line in text.lines() {
        let _ = writeln!(out, "{}", format!("// {line}").trim_end());
    }
}

/// The body of a message. In Protobuf, fields, types and enum values share one scope.
#[derive(Default)]
struct MessageBody {
    scope: UniqueNames,
    /// The JSON names of the fields, which must be unique too.
    json_names: BTreeSet<String>,
    lines: Vec<String>,
    uses_timestamp: bool,
}

impl MessageBody {
    fn add_contract(&mut self, contract: &Contract) {
        let reserved: BTreeSet<&str> = contract
            .reserved
            .iter()
            .map(String::as_str)
            .filter(|name| names::is_ascii_name(name))
            .collect();
        if !reserved.is_empty() {
            let names = contract
                .reserved
                .iter()
                .filter(|name| reserved.contains(name.as_str()))
                .map(|name| format!("\"{name}\""));
            self.lines.push(format!(
                "reserved {};",
                names.collect::<Vec<_>>().join(", ")
            ));
        }

        let columns: Vec<String> = contract
            .fields
            .iter()
            .map(|field| self.unique_column(&field.name, &reserved))
            .collect();
        for (number, (field, column)) in contract.fields.iter().zip(columns).enumerate() {
            self.add_field(field, &column, number + 1);
        }
    }

    /// A field name that is still free, both in the message and in its JSON.
    fn unique_column(&mut self, name: &str, reserved: &BTreeSet<&str>) -> String {
        let wanted = names::ascii_name(name);
        let mut n = 1_u32;
        loop {
            let candidate = if n == 1 {
                wanted.clone()
            } else {
                format!("{wanted}_{n}")
            };
            let json_name: String = candidate
                .chars()
                .filter(|c| *c != '_')
                .flat_map(char::to_lowercase)
                .collect();
            if !reserved.contains(candidate.as_str()) && self.json_names.insert(json_name) {
                return self.scope.unique(candidate);
            }
            n += 1;
        }
    }

    fn add_field(&mut self, field: &Field, column: &str, number: usize) {
        let (ty, label) = self.field_type(&field.ty, column);
        let defaults_to_zero = matches!(field.default.as_deref(), Some("0" | "''" | "false"));
        let label = match label {
            FieldCardinality::Optional if !field.is_required() && !defaults_to_zero => "optional ",
            FieldCardinality::Repeated => "repeated ",
            _ => "",
        };
        let options = if field.deprecated.is_some() {
            " [deprecated = true]"
        } else {
            ""
        };
        let mut text = String::new();
        write_comment(&mut text, &field.description);
        self.lines.extend(text.lines().map(str::to_owned));
        self.lines
            .push(format!("{label}{ty} {column} = {number}{options};"));
    }

    /// The type of a field, and its label.
    fn field_type(&mut self, ty: &DataType, column: &str) -> (String, FieldCardinality) {
        match ty {
            DataType::List(item) => {
                let (item, label) = self.field_type(item, column);
                match label {
                    FieldCardinality::Repeated | FieldCardinality::Map => (
                        self.add_wrapper(column, &[("items", &item, label)]),
                        FieldCardinality::Repeated,
                    ),
                    _ => (item, FieldCardinality::Repeated),
                }
            }
            DataType::Map(key, value) => {
                let (value, label) = self.field_type(value, column);
                let (value, label) = match label {
                    FieldCardinality::Repeated | FieldCardinality::Map => (
                        self.add_wrapper(column, &[("items", &value, label)]),
                        FieldCardinality::Message,
                    ),
                    _ => (value, label),
                };
                let can_be_key =
                    key.is_integer() || matches!(**key, DataType::String | DataType::Boolean);
                let (key, key_label) = self.field_type(key, column);
                if can_be_key {
                    (format!("map<{key}, {value}>"), FieldCardinality::Map)
                } else {
                    (
                        self.add_wrapper(
                            &format!("{column}_entry"),
                            &[("key", &key, key_label), ("value", &value, label)],
                        ),
                        FieldCardinality::Repeated,
                    )
                }
            }
            DataType::Struct(parts) => (self.add_message(parts, column), FieldCardinality::Message),
            DataType::Enum(values) => (self.add_enum(values, column), FieldCardinality::Optional),
            DataType::Timestamp { zone: Some(_), .. } => {
                self.uses_timestamp = true;
                (
                    "google.protobuf.Timestamp".to_owned(),
                    FieldCardinality::Message,
                )
            }
            scalar => (self::scalar(scalar).to_owned(), FieldCardinality::Optional),
        }
    }

    fn add_definition(&mut self, kind: &str, name: &str, inside: Vec<String>) {
        self.lines.push(format!("{kind} {name} {{"));
        self.lines
            .extend(inside.into_iter().map(|line| format!("  {line}")));
        self.lines.push("}".to_owned());
    }

    /// Declares a message for values that Protobuf does not allow in a list or a map, such as other
    /// lists.
    fn add_wrapper(&mut self, column: &str, parts: &[(&str, &str, FieldCardinality)]) -> String {
        let name = self.scope.unique(names::contract_name(column));
        let line = |(at, (part, ty, label)): (usize, &(&str, &str, FieldCardinality))| {
            let label = match label {
                FieldCardinality::Repeated => "repeated ",
                FieldCardinality::Optional => "optional ",
                _ => "",
            };
            format!("{label}{ty} {part} = {};", at + 1)
        };
        self.add_definition(
            "message",
            &name,
            parts.iter().enumerate().map(line).collect(),
        );
        name
    }

    fn add_message(&mut self, parts: &[(String, DataType)], column: &str) -> String {
        let name = self.scope.unique(names::contract_name(column));
        let mut inner = MessageBody::default();
        inner.scope.unique(name.clone());
        let columns: Vec<String> = parts
            .iter()
            .map(|(part, _)| inner.unique_column(part, &BTreeSet::new()))
            .collect();
        for (number, ((_, ty), column)) in parts.iter().zip(columns).enumerate() {
            inner.add_field(&Field::new(column.clone(), ty.clone()), &column, number + 1);
        }
        self.uses_timestamp |= inner.uses_timestamp;
        self.add_definition("message", &name, inner.lines);
        name
    }

    fn add_enum(&mut self, values: &[String], column: &str) -> String {
        let name = self.scope.unique(names::contract_name(column));
        let unspecified = self.scope.unique(format!(
            "{}_UNSPECIFIED",
            names::ascii_name(column).to_uppercase()
        ));
        let mut lines = vec![format!("{unspecified} = 0;")];
        for (number, value) in values.iter().enumerate() {
            let value = self.scope.unique(names::ascii_name(value));
            lines.push(format!("{value} = {};", number + 1));
        }
        self.add_definition("enum", &name, lines);
        name
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FieldCardinality {
    /// `optional`, if the field is nullable.
    Optional,
    /// No label: a message can always be missing.
    Message,
    Repeated,
    /// No label: a map is always repeated.
    Map,
}

fn scalar(ty: &DataType) -> &'static str {
    match ty {
        DataType::Boolean => "bool",
        DataType::Int8 | DataType::Int16 | DataType::Int32 => "int32",
        DataType::Int64 => "int64",
        DataType::UInt8 | DataType::UInt16 | DataType::UInt32 => "uint32",
        DataType::UInt64 => "uint64",
        DataType::Float32 => "float",
        DataType::Float64 => "double",
        DataType::Binary => "bytes",
        // Protobuf has no types for decimals, dates, times and local timestamps. Text keeps them
        // exact.
        _ => "string",
    }
}
