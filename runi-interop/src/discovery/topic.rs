//! Imports the contract of a topic from its schema, or infers it from JSON messages.

use super::{DiscoveryError, TopicContract};
use crate::import::{ImportFormat, ImportInput, ImportOptions, import};
use crate::{ImportedContracts, contract_name};
use runi_io::StorageError;
use runi_io::connector::{SchemaDiscovery, TopicDescription};
use runi_model::ir::{DataLocation, MessageFormat, TopicOptions};
use std::io::Write;
use std::path::{Component, Path};

/// The number of JSON messages to infer a contract from.
const SAMPLE: u64 = 10_000;

pub(super) fn import_topic(
    discovery: &dyn SchemaDiscovery,
    any: &DataLocation,
    topic: &str,
    options: &ImportOptions,
) -> Result<TopicContract, DiscoveryError> {
    if !TopicOptions::is_name(topic) {
        return Err(DiscoveryError::InvalidTopic(topic.to_owned()));
    }

    let mut options = ImportOptions {
        name: options.name.clone().or_else(|| Some(contract_name(topic))),
        rows: Some(SAMPLE),
        ..options.clone()
    };
    let directory =
        tempfile::tempdir().map_err(StorageError::io("create", std::env::temp_dir()))?;

    // One extra message lets the importer detect that the sample is partial.
    let description = discovery.describe_topic(any, topic, SAMPLE as usize + 1)?;
    let (format, source, text, main_type) = match description {
        TopicDescription::Json(lines) => {
            return Ok(TopicContract {
                imported: infer_from_json(topic, &lines, directory.path(), &options)?,
                format: MessageFormat::Json,
            });
        }
        TopicDescription::Avro(schemas) => {
            let name = schemas.last().and_then(|schema| avro_name(schema));
            // A union defines several types, and its later branches may use the earlier ones.
            let text = match schemas.as_slice() {
                [schema] => schema.clone(),
                all => format!("[{}]", all.join(",")),
            };
            (MessageFormat::Avro, ImportFormat::Avro, text, name)
        }
        TopicDescription::Protobuf {
            text,
            message,
            imports,
        } => {
            write_imports(&imports, directory.path())?;
            (
                MessageFormat::Protobuf,
                ImportFormat::Protobuf,
                text,
                message,
            )
        }
    };

    if options.types.is_empty() {
        options.types.extend(main_type);
    }
    let path = directory.path().join("topic");
    let input = ImportInput {
        name: topic,
        bytes: text.as_bytes(),
        path: Some(&path),
        options: &options,
    };
    let mut imported = import(source, &input)?;

    // Other schema versions may lack any field with a default, and any Protobuf field. It is then
    // null in their messages.
    for field in imported
        .contracts
        .iter_mut()
        .flat_map(|contract| &mut contract.fields)
    {
        if field.default.is_some() || format == MessageFormat::Protobuf {
            field.rules.required = None;
        }
    }
    Ok(TopicContract { imported, format })
}

fn infer_from_json(
    topic: &str,
    lines: &[u8],
    directory: &Path,
    options: &ImportOptions,
) -> Result<ImportedContracts, DiscoveryError> {
    if lines.is_empty() {
        return Err(DiscoveryError::NoSchema);
    }

    // Messages may contain personal data, and only its owner can read a temporary file.
    let mut file = tempfile::Builder::new()
        .prefix("messages")
        .rand_bytes(0)
        .suffix(".jsonl")
        .tempfile_in(directory)
        .map_err(StorageError::io("create", directory))?;
    file.write_all(lines)
        .map_err(StorageError::io("write", directory))?;

    let input = ImportInput {
        name: topic,
        bytes: &[],
        path: Some(file.path()),
        options,
    };
    let mut imported = import(ImportFormat::Json, &input)?;

    // A later message can repeat a key, and an unbounded source can only check uniqueness within a
    // window.
    for contract in &mut imported.contracts {
        contract.keys.clear();
    }
    Ok(imported)
}

/// The name of an Avro record, without its namespace.
fn avro_name(schema: &str) -> Option<String> {
    let schema: serde_json::Value = serde_json::from_str(schema).ok()?;
    let name = schema.get("name")?.as_str()?;
    name.rsplit('.').next().map(str::to_owned)
}

/// Writes the files that a Protobuf schema imports, given as path and contents.
fn write_imports(imports: &[(String, String)], directory: &Path) -> Result<(), StorageError> {
    // The registry chooses these paths, and they must not leave the directory.
    let is_inside = |name: &str| {
        Path::new(name)
            .components()
            .all(|part| matches!(part, Component::Normal(_)))
    };
    for (name, text) in imports.iter().filter(|(name, _)| is_inside(name)) {
        let file = directory.join(name);
        file.parent()
            .map_or(Ok(()), std::fs::create_dir_all)
            .and_then(|()| std::fs::write(&file, text))
            .map_err(StorageError::io("write", &file))?;
    }
    Ok(())
}
