//! `runi init --from kafka://…`: a workspace for brokers, with a contract and a scenario for each
//! topic.

use super::{InferredWorkspace, workspace_name};
use crate::error::{CommandError, Exit};
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use runi_connectors::kafka::{KafkaConnector, KafkaLogin};
use runi_interop::import::ImportOptions;
use runi_interop::snake_case;
use runi_io::secret::SecretOrigins;
use runi_lang::syntax::write;
use runi_model::ir::{KafkaUrl, scheme};
use runi_model::types::{DataType, TimeUnit};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const CONNECTION: &str = "kafka";

/// `from` has the URL of the brokers, and perhaps that of their registry.
pub(super) fn infer(
    target: &Path,
    from: &[PathBuf],
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    let (kafka, manifest) = connect(target, from)?;
    let mut written = BTreeMap::from([
        (".gitignore".to_owned(), ".runi/\nout/\n".to_owned()),
        ("Runi.toml".to_owned(), manifest),
    ]);

    let mut read = 0;
    for topic in kafka.topics(CONNECTION)? {
        let skip =
            |why: &str| shell.status(StatusTone::Warn, "Skipped", &format!("`{topic}`: {why}"));
        let (imported, format) =
            match crate::topics::contract(&kafka, CONNECTION, &topic, &ImportOptions::default()) {
                Ok(Some(found)) => found,
                Err(error) if error.exit != Exit::Problems => return Err(error),
                other => {
                    skip(&other.err().map_or_else(
                        || "it has neither a schema in a registry nor JSON objects".to_owned(),
                        |error| error.message,
                    ));
                    continue;
                }
            };

        let Some(mut contract) = imported.contracts.into_iter().next() else {
            continue;
        };
        let (view, name, format) = (
            snake_case(&contract.name),
            contract.name.clone(),
            format.name(),
        );
        if written.contains_key(&format!("features/{view}.dsl")) {
            skip(&format!("another topic has the contract `{name}`"));
            continue;
        }

        for loss in &imported.losses {
            shell.warn(&format!("not imported: {}: {}", loss.at, loss.message));
        }
        contract
            .fields
            .iter_mut()
            .for_each(|field| for_delta(&mut field.ty));

        let feature = format!(
            "Feature: {name}\n\nScenario: Load {view}\n  \
             @source(type=kafka, connection={CONNECTION}, topic={topic:?}, format={format}, contract={name}) as {view}\n  \
             @sink(type=delta, path=\"out/{view}\", mode=append, contract={name})\n"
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

/// A Delta table has no nanoseconds, and no times of day.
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

/// A client for the brokers, and a `Runi.toml` that declares the same connection.
fn connect(target: &Path, from: &[PathBuf]) -> Result<(KafkaConnector, String), CommandError> {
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
        "[workspace]\nname = {:?}\n\n[env.dev.connections.{CONNECTION}]\nurl = {url:?}\n",
        workspace_name(target)
    );
    manifest.extend(
        registry
            .iter()
            .map(|registry| format!("registry = {registry:?}\n")),
    );

    let login = KafkaLogin {
        brokers: KafkaUrl::parse(url).ok_or_else(usage)?,
        password: None,
        registry,
        registry_password: None,
    };
    let kafka = KafkaConnector::new(
        BTreeMap::from([(CONNECTION.to_owned(), login)]),
        SecretOrigins::new(),
        target.to_owned(),
    );
    Ok((kafka, manifest))
}
