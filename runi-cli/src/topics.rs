//! The brokers of an environment, and contracts for their topics.

use crate::error::CommandError;
use runi_connectors::kafka::{KafkaConnector, TopicDescription};
use runi_interop::import::{ImportFormat, ImportInput, ImportOptions, import};
use runi_interop::{ImportedContracts, contract_name};
use runi_lang::workspace::Workspace;
use runi_model::ir::{DataLocation, KafkaUrl, MessageFormat, TopicOptions};
use std::path::{Component, Path};

/// The number of JSON messages from which a contract is guessed.
const SAMPLE: u64 = 10_000;

/// Whether the environment has a connection to Kafka with this name.
pub(crate) fn has_connection(workspace: &Workspace, name: &str) -> bool {
    workspace
        .environment()
        .connections
        .get(name)
        .is_some_and(|connection| KafkaUrl::parse(&connection.url).is_some())
}

/// The place of a topic, with the format that the registry has for it.
pub(crate) fn location(
    kafka: &KafkaConnector,
    connection: &str,
    topic: &str,
) -> Result<DataLocation, CommandError> {
    kafka
        .location(connection, topic)?
        .ok_or_else(|| invalid_name(topic))
}

fn invalid_name(topic: &str) -> CommandError {
    CommandError::usage(format!("`{topic}` is not a valid topic name"))
        .hint("use letters, digits, `.`, `_` and `-`")
}

/// The contract of a topic, which has its name, and the format of its messages. `None` if it has
/// neither a schema nor JSON objects.
pub(crate) fn contract(
    kafka: &KafkaConnector,
    connection: &str,
    topic: &str,
    options: &ImportOptions,
) -> Result<Option<(ImportedContracts, MessageFormat)>, CommandError> {
    if !TopicOptions::is_name(topic) {
        return Err(invalid_name(topic));
    }

    let mut options = ImportOptions {
        name: options.name.clone().or_else(|| Some(contract_name(topic))),
        rows: Some(SAMPLE),
        ..options.clone()
    };
    let directory =
        tempfile::tempdir().map_err(CommandError::io("create", "a temporary directory"))?;
    let path = directory.path().join("topic");

    // One more message tells the importer that it has only seen a part.
    let (format, source, text) = match kafka.describe(connection, topic, SAMPLE as usize + 1)? {
        TopicDescription::Json(lines) if lines.is_empty() => return Ok(None),
        TopicDescription::Json(lines) => {
            runi_state::create_private_directory(&path)
                .map_err(CommandError::io("create", &path))?;
            let path = path.join("messages.jsonl");
            std::fs::write(&path, lines).map_err(CommandError::io("write", &path))?;
            let mut imported = import(
                ImportFormat::Json,
                &ImportInput {
                    name: topic,
                    bytes: &[],
                    path: Some(&path),
                    options: &options,
                },
            )?;

            // A later message can have the same key, and a source without an end can only check
            // keys within a window.
            imported
                .contracts
                .iter_mut()
                .for_each(|contract| contract.keys.clear());
            return Ok(Some((imported, MessageFormat::Json)));
        }
        TopicDescription::Avro(schemas) => {
            let main = schemas
                .last()
                .and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
            let name = main
                .as_ref()
                .and_then(|main| main.get("name")?.as_str()?.rsplit('.').next());
            if options.types.is_empty() {
                options.types.extend(name.map(str::to_owned));
            }
            // A union defines several types, and its later branches may use the earlier ones.
            (
                MessageFormat::Avro,
                ImportFormat::Avro,
                if schemas.len() == 1 {
                    schemas.concat()
                } else {
                    format!("[{}]", schemas.join(","))
                },
            )
        }
        TopicDescription::Protobuf {
            text,
            message,
            imports,
        } => {
            write_imports(&imports, directory.path())?;
            if options.types.is_empty() {
                options.types.extend(message);
            }
            (MessageFormat::Protobuf, ImportFormat::Protobuf, text)
        }
    };

    let mut imported = import(
        source,
        &ImportInput {
            name: topic,
            bytes: text.as_bytes(),
            path: Some(&path),
            options: &options,
        },
    )?;

    // Other versions of the schema may lack a field that has a default, and any field of Protobuf.
    // It is null in their messages.
    let fields = imported
        .contracts
        .iter_mut()
        .flat_map(|contract| &mut contract.fields);
    fields
        .filter(|field| field.default.is_some() || format == MessageFormat::Protobuf)
        .for_each(|field| field.rules.required = None);
    Ok(Some((imported, format)))
}

/// Writes the files that a Protobuf schema imports, given as path and contents.
fn write_imports(imports: &[(String, String)], directory: &Path) -> Result<(), CommandError> {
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
            .map_err(CommandError::io("write", &file))?;
    }
    Ok(())
}
