//! Stages the messages of a sink in a file of the workspace.

use super::client::Cluster;
use super::produce::Plan;
use super::{Kafka, topic};
use crate::connector::{Sink, staged};
use crate::error::EngineError;
use crate::sink::{Batch, Published, SinkSpec, TempDirectory, messages};
use runi_model::ir::{MessageFormat, WriteMode};
use std::sync::Arc;

#[derive(Debug)]
struct Stage {
    cluster: Arc<Cluster>,
    sink: String,
    topic: String,
    /// `None` for JSON.
    schema: Option<(MessageFormat, String)>,
    /// Whether the messages are meant to be new ones, even if an earlier run has produced the same.
    again: bool,
    plan: Plan,
    directory: TempDirectory,
}

/// Checks that the topic exists. It needs no claim, because a sink only appends to it.
pub(super) fn open(spec: &SinkSpec<'_>, kafka: &Kafka) -> Result<Box<dyn Sink>, EngineError> {
    let (settings, address) = (topic(spec.location)?, &spec.location.path);
    if *spec.mode != WriteMode::Append {
        return Err(EngineError::sink(spec.name, "a sink can only add messages to a topic"));
    }
    let (cluster, name) = kafka.find(&settings.connection, address)?;
    if cluster.partitions(name)?.is_none() {
        let server = cluster.brokers.servers.first().map_or("", String::as_str);
        let why = format!("the topic does not exist; create it with `kafka-topics.sh --bootstrap-server {server} --create --topic {name}`");
        return Err(EngineError::io("write", address)(std::io::Error::other(why)));
    }
    let schema = messages::schema(settings.format, &spec.schema).map_err(|why| EngineError::sink(spec.name, why))?;
    let (writer, directory, file) = staged::create_named(spec, &kafka.root, "messages")?;
    let (connection, batch) = (settings.connection.clone(), spec.run_id.to_owned());
    let plan = Plan { connection, address: address.clone(), file, batch, ..Plan::default() };
    let schema = schema.map(|text| (settings.format, text));
    let stage = Stage { cluster, sink: spec.name.to_owned(), topic: name.to_owned(), schema, again: spec.again, plan, directory };
    Ok(staged::sink(writer, address.clone(), stage))
}

impl staged::Stage for Stage {
    fn prepare(&mut self, written: &Published, batch: &Batch) -> Result<serde_json::Value, EngineError> {
        let Stage { cluster, sink, topic, schema, again, plan, .. } = self;
        (plan.messages, plan.digest) = (written.rows, written.digest.clone());
        if let Some((format, text)) = schema.as_ref().filter(|_| plan.messages > 0) {
            let registry = cluster.registry.as_ref().ok_or_else(|| EngineError::NoConnection { connection: plan.connection.clone() })?;
            plan.schema = Some(registry.register(topic, *format, text)?.map_err(|why| EngineError::sink(sink, why))?);
        }
        plan.batch = batch.delivery(sink, *again, &plan.batch, &plan.digest);
        serde_json::to_value(&*plan).map_err(EngineError::engine("cannot plan a publish"))
    }

    fn directory(&mut self) -> &mut TempDirectory {
        &mut self.directory
    }
}
