//! Imports Avro schemas.
//!
//! `apache-avro` checks the schema. The import then reads its JSON, which also has what the library
//! drops: attributes, unknown logical types, the order of keys. Named types are expanded where they
//! are used. Attributes `runi:*`, which [`crate::export::avro`] writes, restore the rest of a
//! contract.
//!
//! See the [Avro specification](https://avro.apache.org/docs/1.12.0/specification/).

mod defaults;
mod types;

use crate::error::ImportError;
use crate::import::{ImportInput, check_schema_size, select_contracts};
use crate::loss::{ConversionLoss, ImportedContracts};
use crate::names::{self, UniqueNames};
use crate::parts;
use apache_avro::Schema;
use runi_model::contract::{Contract, Field, RenamedField};
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::path::Path;

const FORMAT: &str = "Avro";
type AvroObject = Map<String, Value>;
/// Used for keys that every valid schema has.
static NOTHING: Value = Value::Null;

/// The schemas of the other `.avsc` files in the directory of `path`, if they define the names that
/// `schema` lacks. Avro has no import statement, so its own compiler does the same.
fn neighboring_definitions(schema: &Value, path: Option<&Path>) -> Option<Vec<Value>> {
    let path = std::path::absolute(path?).ok()?;
    let read = |file: &Path| {
        let size = usize::try_from(file.metadata().ok()?.len()).ok()?;
        check_schema_size(FORMAT, size).ok()?;
        serde_json::from_slice::<Value>(&std::fs::read(file).ok()?).ok()
    };

    let entries = std::fs::read_dir(path.parent()?).ok()?.flatten();
    let mut files: Vec<_> = entries
        .map(|entry| entry.path())
        .filter(|file| *file != path && file.is_file() && file.extension() == Some("avsc".as_ref()))
        .collect();
    files.sort();
    let mut pending: Vec<Value> = files
        .iter()
        .filter_map(|file| read(file))
        .filter(|definition| definition.get("name").is_some())
        .collect();

    // A union can refer to the types of its earlier branches. `Schema::parse_list` would parse the
    // files in a random order, and then miss the types that are defined inside a record.
    let is_valid_after = |definitions: &[Value], last: &Value| {
        let last = last.as_array().map_or(std::slice::from_ref(last), |it| it);
        Schema::parse(&Value::Array([definitions, last].concat())).is_ok()
    };

    let mut definitions = Vec::new();
    while !is_valid_after(&definitions, schema) {
        let count = definitions.len();
        for definition in std::mem::take(&mut pending) {
            if is_valid_after(&definitions, &definition) {
                definitions.push(definition);
            } else {
                pending.push(definition);
            }
        }
        if definitions.len() == count {
            return None;
        }
    }
    Some(definitions)
}

/// Imports a schema. Each record at its top level, or in a union there, becomes a contract.
pub(super) fn import(input: &ImportInput<'_>) -> Result<ImportedContracts, ImportError> {
    check_schema_size(FORMAT, input.bytes.len())?;
    let schema: Value =
        serde_json::from_str(&super::text(FORMAT, input.bytes)?).map_err(|error| {
            ImportError::unreadable(FORMAT, error.to_string(), u32::try_from(error.line()).ok())
        })?;
    let schema = protocol_types(schema);
    let imported = match Schema::parse(&schema) {
        Ok(_) => Vec::new(),
        Err(error) => neighboring_definitions(&schema, input.path)
            .ok_or_else(|| ImportError::unreadable(FORMAT, error.to_string(), None))?,
    };

    let mut reader = AvroReader::default();
    for definition in &imported {
        reader.define(definition, "");
    }
    reader.define(&schema, "");
    let branches = if let Value::Array(branches) = &schema {
        branches.as_slice()
    } else {
        std::slice::from_ref(&schema)
    };

    let mut contracts = Vec::new();
    for record in branches
        .iter()
        .filter_map(Value::as_object)
        .filter(|object| has_type(object, "record"))
    {
        contracts.push(reader.contract(record)?);
    }
    if contracts.is_empty() {
        return Err(ImportError::nothing(
            FORMAT,
            "the schema has no record at the top level, and only records can become contracts",
        ));
    }

    select_contracts(
        FORMAT,
        ImportedContracts {
            contracts,
            losses: reader.losses,
            ..ImportedContracts::default()
        },
        input.options,
    )
}

/// Converts a protocol (`.avpr`) to a union of its types. Its messages are ignored; an `error` is a
/// record.
fn protocol_types(schema: Value) -> Value {
    let types = schema
        .as_object()
        .filter(|object| object.contains_key("protocol"))
        .and_then(|object| object.get("types")?.as_array());
    let Some(types) = types else { return schema };

    let space = schema
        .get("namespace")
        .and_then(Value::as_str)
        .filter(|space| !space.is_empty());
    let named = |mut ty: Value| {
        if let Some(object) = ty.as_object_mut() {
            if has_type(object, "error") {
                object.insert("type".to_owned(), "record".into());
            }
            if let (Some(space), None, Some(false)) = (
                space,
                object.get("namespace"),
                text(object, "name").map(|name| name.contains('.')),
            ) {
                object.insert("namespace".to_owned(), space.into());
            }
        }
        ty
    };

    Value::Array(types.iter().cloned().map(named).collect())
}

/// Imports one field of a record that has no `runi:*` attributes yet.
pub(crate) fn field_without_attributes(field: &AvroObject) -> Option<Field> {
    let mut reader = AvroReader::default();
    reader.define(field.get("type")?, "");
    reader.field(field, "", "").ok().map(|(field, _)| field)
}

fn has_type(object: &AvroObject, kind: &str) -> bool {
    matches!(object.get("type"), Some(Value::String(ty)) if ty == kind)
}

fn text<'v>(object: &'v AvroObject, key: &str) -> Option<&'v str> {
    object.get(key).and_then(Value::as_str)
}

/// The full name of a definition, and the namespace for names inside it.
fn full_name(object: &AvroObject, outer_namespace: &str) -> Option<(String, String)> {
    let name = text(object, "name")?;
    if let Some((space, _)) = name.rsplit_once('.') {
        return Some((name.to_owned(), space.to_owned()));
    }
    let space = text(object, "namespace").unwrap_or(outer_namespace);
    Some((
        if space.is_empty() {
            name.to_owned()
        } else {
            format!("{space}.{name}")
        },
        space.to_owned(),
    ))
}

#[derive(Default)]
struct AvroReader<'v> {
    /// Definitions by full name, each with the namespace inside it.
    named: HashMap<String, (&'v AvroObject, String)>,
    losses: Vec<ConversionLoss>,
    /// The full names of the enclosing records, to detect recursion.
    open: Vec<String>,
    depth: usize,
    parts: usize,
}

impl<'v> AvroReader<'v> {
    /// Collects all named definitions below a schema. The recursion is bounded, since `serde_json`
    /// accepts at most 128 levels.
    fn define(&mut self, schema: &'v Value, outer_namespace: &str) {
        match schema {
            Value::Array(branches) => branches
                .iter()
                .for_each(|branch| self.define(branch, outer_namespace)),
            Value::Object(object) => {
                let named = ["record", "error", "enum", "fixed"]
                    .iter()
                    .any(|kind| has_type(object, kind));
                let name = full_name(object, outer_namespace).filter(|_| named);
                let space = name
                    .as_ref()
                    .map_or_else(|| outer_namespace.to_owned(), |(_, space)| space.clone());
                if let Some((name, space)) = name {
                    self.named.entry(name).or_insert((object, space));
                }

                for key in ["type", "items", "values"] {
                    object
                        .get(key)
                        .into_iter()
                        .for_each(|inner| self.define(inner, &space));
                }
                for field in object
                    .get("fields")
                    .and_then(Value::as_array)
                    .into_iter()
                    .flatten()
                {
                    field
                        .get("type")
                        .into_iter()
                        .for_each(|ty| self.define(ty, &space));
                }
            }
            _ => {}
        }
    }

    fn add_loss(&mut self, at: &str, message: impl Into<String>) {
        self.losses.push(ConversionLoss::new(at, message));
    }

    fn contract(&mut self, record: &'v AvroObject) -> Result<Contract, ImportError> {
        let (full, space) = full_name(record, "").unwrap_or_default();
        let name = names::contract_name(&full);
        let mut contract = Contract::new(&name);
        if !space.is_empty() {
            self.add_loss(&full, format!("the namespace `{space}` is dropped"));
        }
        contract.doc = crate::text::prose(text(record, "doc").unwrap_or_default());

        self.open.push(full.clone());
        let mut names = UniqueNames::default();
        for field in record
            .get("fields")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_object)
        {
            let (mut field, aliases) = self.field(field, &space, &full)?;
            field.name = names.unique(field.name);
            contract
                .renamed
                .extend(aliases.into_iter().map(|from| RenamedField {
                    from,
                    to: field.name.clone(),
                    until: None,
                }));
            contract.fields.push(field);
        }
        self.open.pop();

        let (used, free): (Vec<RenamedField>, Vec<RenamedField>) =
            std::mem::take(&mut contract.renamed)
                .into_iter()
                .partition(|renamed| {
                    contract
                        .fields
                        .iter()
                        .any(|field| field.name == renamed.from)
                });
        contract.renamed = free;
        for RenamedField { from, to, .. } in used {
            self.add_loss(
                &format!("{full}.{to}"),
                format!("the alias `{from}` is dropped: another field has this name"),
            );
        }

        for (key, value) in record {
            match key.as_str() {
                "type" | "name" | "namespace" | "doc" | "fields" => {}
                "aliases" => self.add_loss(
                    &full,
                    "the aliases of the record are dropped: a contract has only one name",
                ),
                key => match (key.strip_prefix("runi:"), value.as_str()) {
                    (Some("name"), Some(name)) => name.clone_into(&mut contract.name),
                    (Some(part), _)
                        if parts::set_contract(&mut contract, &parts::single(part, value))
                            .is_ok() => {}
                    _ => self.add_loss(&full, format!("the attribute `{key}` is dropped")),
                },
            }
        }

        Ok(contract)
    }

    /// A field and its aliases.
    fn field(
        &mut self,
        object: &'v AvroObject,
        space: &str,
        record: &str,
    ) -> Result<(Field, Vec<String>), ImportError> {
        let name = text(object, "name").unwrap_or_default();
        let at = format!("{record}.{name}");
        let field_type = self.field_type(object.get("type").unwrap_or(&NOTHING), space, &at)?;
        let is_never_null = !field_type.nullable;
        let mut field = field_type.into_field(name);
        if object.contains_key("default") {
            field.rules.required = None;
        }
        field.description = crate::text::one_line(text(object, "doc").unwrap_or_default());

        match object.get("default") {
            None | Some(Value::Null) => {}
            Some(value) => match defaults::to_sql(value, &field.ty) {
                Some(sql) => field.default = Some(sql),
                None => self.add_loss(
                    &at,
                    format!(
                        "the default `{value}` is dropped: it cannot be converted to `{}`",
                        field.ty
                    ),
                ),
            },
        }

        let aliases = object
            .get("aliases")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        let aliases: Vec<String> = aliases.map(str::to_owned).collect();

        for (key, value) in object {
            match key.as_str() {
                "name" | "type" | "doc" | "default" | "aliases" => {}
                "runi:type" => {
                    let carried = value.as_str().and_then(runi_lang::lower::parse_type);
                    let fits =
                        carried.filter(|ty| crate::export::avro::reimported_type(ty) == field.ty);
                    match fits {
                        Some(ty) => field.ty = ty,
                        None => {
                            self.add_loss(&at, "`runi:type` contradicts the schema and is ignored")
                        }
                    }
                }
                key => match (key.strip_prefix("runi:"), value.as_str()) {
                    (Some("name"), Some(name)) => name.clone_into(&mut field.name),
                    (Some(part), _)
                        if parts::set_field(&mut field, &parts::single(part, value)).is_ok() => {}
                    _ => self.add_loss(&at, format!("the attribute `{key}` is dropped")),
                },
            }
        }

        if is_never_null && !field.is_required() {
            self.add_loss(
                &at,
                "the field can be null, because rows of earlier schemas may lack it",
            );
        }
        Ok((field, aliases))
    }
}
