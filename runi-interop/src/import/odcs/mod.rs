//! Imports contracts from the Open Data Contract Standard (ODCS) 3.0 to 3.2, in YAML or JSON.
//!
//! Each object of `schema` becomes a contract. `customProperties` named `runi.…` contain what ODCS
//! cannot express, and take precedence over the other properties. Everything that a contract cannot
//! express is a loss with its line.
//!
//! See the [ODCS specification](https://bitol-io.github.io/open-data-contract-standard/).

mod check;
mod document;
mod physical;
mod property;

pub(crate) use physical::{NUMBER_FORMATS, logical};

use super::ImportInput;
use crate::document::{DocumentNode, DocumentReader, TrackedObject};
use crate::error::ImportError;
use crate::loss::ImportedContracts;
use crate::{parts, text};
use document::SharedProperties;
use runi_model::contract::{Contract, ForeignKey};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::interop::foreign_type;
use serde_json::{Map, Value};

const FORMAT: &str = "ODCS";

/// The prefix of Runi's own custom properties.
pub(crate) const PREFIX: &str = "runi.";

/// Imports a document. The contracts are not checked yet: [`super::import`] does that.
///
/// # Errors
/// The text is not valid YAML or JSON, is not an ODCS 3 document, has values of the wrong type, or
/// lacks a requested dataset.
pub fn import(input: &ImportInput<'_>) -> Result<ImportedContracts, ImportError> {
    let source = super::text(FORMAT, input.bytes)?;
    let root = DocumentNode::yaml(FORMAT, &source)?;
    let mut reader = DocumentReader::default();
    let contracts = document::read(&mut reader, &root)?;
    let mut imported = reader.finish(input.name, &source, contracts)?;

    let wanted: Vec<String> = input
        .options
        .types
        .iter()
        .map(|name| text::contract_name(name, false))
        .collect();
    for (name, written) in wanted.iter().zip(&input.options.types) {
        let known: Vec<&str> = imported
            .contracts
            .iter()
            .map(|contract| contract.name.as_str())
            .collect();
        if !known.contains(&name.as_str()) {
            return Err(ImportError::Source {
                diagnostics: vec![foreign_type(
                    DiagnosticSpan::file(input.name),
                    written,
                    &known,
                )],
            });
        }
    }

    imported
        .contracts
        .retain(|contract| wanted.is_empty() || wanted.contains(&contract.name));
    if let ([contract], Some(name)) = (imported.contracts.as_mut_slice(), &input.options.name) {
        contract.name.clone_from(name);
    }
    Ok(imported)
}

/// Imports a document that an export has just built, and that therefore has no errors.
pub(crate) fn import_exported(root: &Value) -> Vec<Contract> {
    document::read(&mut DocumentReader::default(), &DocumentNode::from(root)).unwrap_or_default()
}

/// Converts a dataset to a contract. Also returns whether Runi exported its references itself.
fn dataset(
    reader: &mut DocumentReader,
    mut object: TrackedObject<'_>,
    shared: &SharedProperties,
) -> Option<(Contract, bool)> {
    let Some(written) = object.text(reader, "name") else {
        reader.invalid(&object.at, object.node, "`name` is missing");
        return None;
    };

    let name = text::contract_name(&written, false);
    if name != written {
        let message = format!(
            "`{written}` is renamed to `{name}`: a contract's name consists of letters, digits \
             and `_`"
        );
        reader.add_loss(&object.path("name"), object.node, message);
    }

    let mut contract = Contract::new(&name);
    contract.version = shared.version;
    contract.owner = shared.owner.clone();
    let mut prose: Vec<String> = object
        .text(reader, "businessName")
        .filter(|business| *business != written)
        .into_iter()
        .collect();
    prose.extend(object.text(reader, "description"));
    prose.extend(shared.prose.iter().cloned());
    contract.doc = text::prose(&prose.join("\n\n"));
    if object.flag(reader, "deprecated") == Some(true) {
        contract.deprecated = Some(None);
    }
    physical_losses(reader, &mut object, &written);

    let mut columns = Vec::new();
    for property in object.objects(reader, "properties") {
        property::property(reader, property, &mut contract, &mut columns, shared);
    }
    columns.sort_by_key(|(position, _)| *position);
    if !columns.is_empty() {
        contract.keys.push(super::key(
            columns.into_iter().map(|(_, column)| column).collect(),
            true,
        ));
    }

    for mut quality in object.objects(reader, "quality") {
        check::quality(reader, &mut quality, &mut contract);
    }
    for mut relationship in object.objects(reader, "relationships") {
        let from = relationship.node("from").and_then(DocumentNode::scalar);
        check::relationship(reader, &mut relationship, from, &mut contract, shared);
    }

    let own = extension_parts(reader, &mut object);
    if let Err(parts::InvalidPart { part, reason }) = parts::set_contract(&mut contract, &own) {
        reader.invalid(
            &object.path(&format!("{PREFIX}{part}")),
            object.node,
            &reason,
        );
    }
    object.finish(reader);
    Some((contract, own.contains_key("references")))
}

fn physical_losses(reader: &mut DocumentReader, object: &mut TrackedObject<'_>, name: &str) {
    if let Some(physical) = object
        .node("physicalName")
        .filter(|node| node.text() != Some(name))
    {
        reader.add_loss(
            &object.path("physicalName"),
            physical,
            "the physical name is dropped: sources and sinks name their tables",
        );
    }

    if object
        .text(reader, "logicalType")
        .is_some_and(|ty| ty == "blob")
    {
        reader.add_loss(
            &object.path("logicalType"),
            object.node,
            "a blob has no rows; the contract has only the listed fields",
        );
    }

    let kind = object.text(reader, "physicalType");
    if let Some(kind) = kind.filter(|kind| !matches!(kind.as_str(), "table" | "object")) {
        reader.add_loss(
            &object.path("physicalType"),
            object.node,
            format!("the physical type `{kind}` is dropped"),
        );
    }
}

/// Returns Runi's own custom properties. All others are reported as losses.
fn extension_parts(
    reader: &mut DocumentReader,
    object: &mut TrackedObject<'_>,
) -> Map<String, Value> {
    let mut own = Map::new();
    for mut property in object.objects(reader, "customProperties") {
        let (Some(name), value) = (property.text(reader, "property"), property.node("value"))
        else {
            reader.invalid(
                &property.at,
                property.node,
                "a custom property needs a `property` and a `value`",
            );
            continue;
        };
        match name.strip_prefix(PREFIX) {
            // Null is a valid value: `runi.required` can be a rule without a policy of its own.
            Some(part) => {
                own.insert(
                    part.to_owned(),
                    value.map_or(Value::Null, DocumentNode::to_value),
                );
            }
            None => reader.add_loss(
                &property.at,
                property.node,
                format!("the custom property `{name}` is dropped"),
            ),
        }
    }

    own
}

/// A reference with the default policy.
fn reference(column: &str, target: &str) -> Option<ForeignKey> {
    let (contract, field) = target.split_once('.')?;
    Some(ForeignKey {
        column: column.to_owned(),
        contract: text::contract_name(contract, false),
        target: field.to_owned(),
        on_fail: None,
    })
}
