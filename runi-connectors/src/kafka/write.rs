//! Stages the messages of a sink in a file of the workspace.

use super::encode::MessageEncoder;
use super::produce::ProducePlan;
use super::{KafkaConnector, topic};
use crate::common::staged;
use runi_formats::FormatWriter;
use runi_io::StorageError;
use runi_io::sink::{SinkSpec, SinkWriter};
use runi_model::ir::WriteMode;

/// Checks that the topic exists. It needs no lock, because a sink only appends to it.
pub(super) fn open(
    spec: &SinkSpec<'_>,
    kafka: &KafkaConnector,
) -> Result<Box<dyn SinkWriter<ProducePlan>>, StorageError> {
    let settings = topic(spec.location)?;
    let address = &spec.location.path;
    if *spec.mode != WriteMode::Append {
        return Err(StorageError::sink(
            spec.name,
            "a sink can only add messages to a topic",
        ));
    }

    let (cluster, name) = kafka.find(&settings.connection, address)?;
    if cluster.partitions(name)?.is_none() {
        let server = cluster.brokers.servers.first().map_or("", String::as_str);
        let why = format!(
            "the topic does not exist; create it with \
             `kafka-topics.sh --bootstrap-server {server} --create --topic {name}`"
        );
        return Err(StorageError::io("write", address)(std::io::Error::other(
            why,
        )));
    }

    let schema = super::encode::schema(settings.format, &spec.schema)
        .map_err(|error| StorageError::sink(spec.name, error.to_string()))?;
    let (writer, directory, file) = staged::create_named(&kafka.root, "messages", |path, file| {
        FormatWriter::with_encoder(spec, path, file, |fields, output| {
            Ok(Box::new(MessageEncoder::new(output, fields, settings)))
        })
    })?;

    let (connection, batch) = (settings.connection.clone(), spec.run_id.to_owned());
    let mut plan = ProducePlan {
        connection,
        address: address.clone(),
        file,
        batch,
        ..ProducePlan::default()
    };
    let sink = spec.name.to_owned();
    let dataset = spec.dataset.clone();
    let name = name.to_owned();
    let format = settings.format;

    Ok(staged::sink(
        writer,
        directory,
        address.clone(),
        move |written, batch| {
            (plan.messages, plan.digest) = (written.rows, written.digest.clone());
            if let Some(text) = schema.as_ref().filter(|_| plan.messages > 0) {
                let registry =
                    cluster
                        .registry
                        .as_ref()
                        .ok_or_else(|| StorageError::NoConnection {
                            connection: plan.connection.clone(),
                        })?;
                plan.schema = Some(
                    registry
                        .register(&name, format, text)?
                        .map_err(|error| StorageError::sink(&sink, error.to_string()))?,
                );
            }
            plan.batch = batch.idempotency_key(&dataset, &sink, &plan.batch, &plan.digest);
            Ok(plan.clone())
        },
    ))
}
