//! Imports JSON Schema: drafts 7, 2019-09 and 2020-12, and the parts of draft 4 that are still
//! common.
//!
//! ```text
//! files         loads the document and the files that it references; resolves `$ref`
//! merged        merges a schema with its `$ref` and `allOf`
//! contract      converts an object to a contract, as deep as the limits allow
//! types         finds the type of a merged schema; scalars and nested contain the details
//! alternatives  `oneOf` and `anyOf`
//! nulls         whether a value can be null
//! rules         everything else about a field: bounds, patterns, defaults, descriptions
//! ```
//!
//! Keywords `x-runi-…` contain what JSON Schema cannot express, and take precedence over the
//! others. Only top-level fields have rules: whatever a schema says about nested fields, apart from
//! their types, is reported as a loss.
//!
//! See the [JSON Schema specification](https://json-schema.org/specification).

mod alternatives;
mod contract;
mod files;
mod merged;
mod nested;
mod nulls;
mod rules;
mod scalars;
mod types;

use super::{ImportInput, ImportOptions};
use crate::document::{DocumentNode, DocumentReader, DocumentValue};
use crate::error::ImportError;
use crate::loss::ImportedContracts;
use crate::text;
use files::{SchemaFiles, SchemaRef};
use runi_model::contract::Contract;
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::interop::foreign_type;
use serde_json::Value;
use std::path::Path;

const FORMAT: &str = "JSON Schema";

/// The prefix of Runi's own keywords.
pub(crate) const PREFIX: &str = "x-runi-";

/// The maximum number of types in one contract, including nested ones. Deeper types are read as
/// `string`.
const MAX_PARTS: usize = 2_000;

/// The deepest nesting of types, a little below the limit of the contract parser.
const MAX_DEPTH: usize = 48;

/// The maximum number of enclosing schemas of a type. Each level of objects, items or alternatives
/// adds one or two.
const MAX_ANCESTORS: usize = 160;

/// Imports a schema and the local files that it references.
///
/// The contracts are not checked yet: [`super::import`] does that.
///
/// # Errors
/// The text is not valid JSON, does not describe an object, or has keywords with values of the
/// wrong type.
pub fn import(input: &ImportInput<'_>) -> Result<ImportedContracts, ImportError> {
    let source = super::text(FORMAT, input.bytes)?;
    let root = DocumentNode::json(FORMAT, &source)?;
    let files = SchemaFiles::load(input.name, root, input.path.and_then(Path::parent));
    let mut reader = DocumentReader::default();
    let contracts = contracts(&mut reader, &files, input.name, input.options)?;
    reader.finish(input.name, &source, contracts)
}

/// Imports a schema that an export has just built, and that therefore has no errors.
pub(crate) fn import_exported(schema: &Value) -> Vec<Contract> {
    let files = SchemaFiles::load("", DocumentNode::from(schema), None);
    contracts(
        &mut DocumentReader::default(),
        &files,
        "",
        &ImportOptions::default(),
    )
    .unwrap_or_default()
}

fn contracts(
    reader: &mut DocumentReader,
    files: &SchemaFiles,
    name: &str,
    options: &ImportOptions,
) -> Result<Vec<Contract>, ImportError> {
    let root = files.root();
    if !matches!(root.node.kind, DocumentValue::Map(_)) {
        reader.wrong_type("", root.node, "a schema (an object)");
        return Ok(Vec::new());
    }

    let definitions = definitions(root);
    let mut contracts = Vec::new();
    if options.types.is_empty() {
        let called = options
            .name
            .clone()
            .unwrap_or_else(|| title(root.node).unwrap_or_else(|| stem(name)));
        match contract::contract(reader, files, root, &called) {
            Some(contract) => contracts.push(contract),
            None if definitions.is_empty() => {
                return Err(ImportError::nothing(
                    FORMAT,
                    "the schema does not describe an object, and only objects can become contracts",
                ));
            }
            None => {
                for (name, at) in &definitions {
                    contracts.extend(contract::contract(reader, files, *at, name));
                }
            }
        }
    }

    for wanted in &options.types {
        let Some((_, at)) = definitions.iter().find(|(name, _)| name == wanted) else {
            let known: Vec<&str> = definitions.iter().map(|(name, _)| *name).collect();
            return Err(ImportError::Source {
                diagnostics: vec![foreign_type(DiagnosticSpan::file(name), wanted, &known)],
            });
        };
        let called = options
            .name
            .as_deref()
            .filter(|_| options.types.len() == 1)
            .unwrap_or(wanted);
        match contract::contract(reader, files, *at, called) {
            Some(contract) => contracts.push(contract),
            None => reader.invalid(
                wanted,
                at.node,
                "it does not describe an object, and only objects can become contracts",
            ),
        }
    }

    Ok(contracts)
}

fn definitions<'f>(root: SchemaRef<'f>) -> Vec<(&'f str, SchemaRef<'f>)> {
    let below = |key: &str| root.node.get(key).and_then(DocumentNode::entries);
    ["$defs", "definitions"]
        .into_iter()
        .filter_map(below)
        .flat_map(|entries| {
            entries
                .iter()
                .map(|(name, node)| (name, SchemaRef { node, ..root }))
        })
        .collect()
}

/// The name of the contract in the schema: `x-runi-name`, or else the title.
fn title(root: &DocumentNode) -> Option<String> {
    let own = root
        .get(&format!("{PREFIX}name"))
        .and_then(DocumentNode::text);
    let title = || {
        root.get("title")
            .and_then(DocumentNode::text)
            .map(|title| text::contract_name(title, true))
    };
    own.map(str::to_owned).or_else(title)
}

/// A contract name from the name of a file.
fn stem(path: &str) -> String {
    let name = path.rsplit(['/', '\\']).next().unwrap_or(path);
    let name = name.strip_suffix(".json").unwrap_or(name);
    text::contract_name(name.strip_suffix(".schema").unwrap_or(name), true)
}
