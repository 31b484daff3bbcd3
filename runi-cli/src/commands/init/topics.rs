//! `runi init --from kafka://…`: a workspace for a Kafka cluster, with a contract and a scenario
//! for each topic.

use super::{InferredWorkspace, workspace_name};
use crate::error::{CommandError, Exit};
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use runi_connectors::{ConnectorSettings, DatabaseLogin, all_connectors};
use runi_interop::discovery::{DiscoveredContracts, TopicContract, import_connection};
use runi_interop::import::ImportOptions;
use runi_interop::snake_case;
use runi_io::connector::Connectors;
use runi_lang::syntax::write;
use runi_lang::workspace::manifest::initial_text;
use runi_model::ir::{DataLocation, scheme};
use runi_model::types::{DataType, TimeUnit};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const CONNECTION: &str = "kafka";

/// Infers a workspace from Kafka. `from` is the broker URL, optionally followed by the schema
/// registry's.
pub(super) fn infer(
    target: &Path,
    from: &[PathBuf],
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    let (connectors, any, manifest) = connect(target, from)?;
    let discovered = import_connection(
        &connectors,
        &any,
        CONNECTION,
        &[],
        &ImportOptions::default(),
    )?;
    let DiscoveredContracts::Topics(topics) = discovered else {
        return Err(CommandError::usage(
            "the address is not that of a Kafka broker",
        ));
    };

    let mut written = BTreeMap::from([
        (".gitignore".to_owned(), ".runi/\nout/\n".to_owned()),
        ("Runi.toml".to_owned(), manifest),
    ]);

    let mut read = 0;
    for (topic, contract) in topics {
        let skip =
            |why: &str| shell.status(StatusTone::Warn, "Skipped", &format!("`{topic}`: {why}"));
        let TopicContract { imported, format } = match contract.map_err(CommandError::from) {
            Ok(contract) => contract,
            Err(error) if error.exit != Exit::Problems => return Err(error),
            Err(error) => {
                skip(&error.message);
                continue;
            }
        };

        let Some(mut contract) = imported.contracts.into_iter().next() else {
            continue;
        };
        let view = snake_case(&contract.name);
        let name = contract.name.clone();
        let format = format.name();
        if written.contains_key(&format!("features/{view}.dsl")) {
            skip(&format!("another topic has the contract `{name}`"));
            continue;
        }

        for loss in &imported.losses {
            shell.warn(&format!("not imported: {loss}"));
        }
        contract
            .fields
            .iter_mut()
            .for_each(|field| for_delta(&mut field.ty));

        let feature = format!(
            "Feature: {name}\n\n\
             Scenario: Load {view}\n  \
             @source(type=kafka, connection={CONNECTION}, topic={topic:?}, format={format}, \
             contract={name}) as {view}\n  \
             @sink({view}, mode=append, contract={name})\n"
        );
        let text =
            write::file(&[contract]).map_err(|error| CommandError::problems(error.to_string()))?;
        written.extend([
            (format!("contracts/{view}.contract"), text),
            (format!("features/{view}.dsl"), feature),
        ]);
        read += 1;
    }

    if read == 0 {
        return Err(CommandError::usage("no topic has a schema or JSON objects")
            .hint("for Avro and Protobuf, add the address of the registry"));
    }
    Ok(InferredWorkspace {
        files: written.into_iter().collect(),
        found: plural(read, "topic"),
    })
}

/// Replaces the types that Delta Lake lacks: nanosecond timestamps and times of day.
fn for_delta(ty: &mut DataType) {
    match ty {
        DataType::Timestamp {
            unit: unit @ TimeUnit::Nanosecond,
            ..
        } => *unit = TimeUnit::Microsecond,
        DataType::Time => *ty = DataType::String,
        DataType::List(item) | DataType::Map(_, item) => for_delta(item),
        DataType::Struct(fields) => fields.iter_mut().for_each(|(_, ty)| for_delta(ty)),
        _ => {}
    }
}

/// The connectors for the brokers, a location in their cluster, and a `Runi.toml` that declares the same connection.
fn connect(
    target: &Path,
    from: &[PathBuf],
) -> Result<(Connectors, DataLocation, String), CommandError> {
    let urls: Vec<String> = from
        .iter()
        .map(|url| url.to_string_lossy().into_owned())
        .collect();
    if urls.iter().any(|url| url.contains('@')) {
        return Err(
            CommandError::usage("a user needs a secret, which only a workspace can name").hint(
                "run `runi init --template empty`, add the connection to `Runi.toml`, and run \
                 `runi contract gen --connection NAME`",
            ),
        );
    }

    let usage = || {
        CommandError::usage("the addresses are invalid")
            .hint("write `--from kafka://host:9092`, and perhaps `http://registry:8081` after it")
    };
    let (url, registry) = match urls.as_slice() {
        [url] => (url, None),
        [url, registry] if matches!(scheme(registry), Some("http" | "https")) => {
            (url, Some(registry.clone()))
        }
        _ => return Err(usage()),
    };

    let mut manifest = format!(
        "{}\n[env.dev.connections.{CONNECTION}]\nurl = {url:?}\n",
        initial_text(&workspace_name(target))
    );
    manifest.extend(
        registry
            .iter()
            .map(|registry| format!("registry = {registry:?}\n")),
    );

    let any = DataLocation::in_connection(url, CONNECTION).ok_or_else(usage)?;
    let login = |url: String| {
        (
            CONNECTION.to_owned(),
            DatabaseLogin {
                url,
                password: None,
            },
        )
    };
    let settings = ConnectorSettings {
        connections: BTreeMap::from([login(url.clone())]),
        schema_registries: registry.into_iter().map(login).collect(),
        ..ConnectorSettings::new(target.to_owned())
    };
    Ok((all_connectors(&settings), any, manifest))
}
