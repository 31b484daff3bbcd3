//! Stages the messages of a sink in a file of the workspace.

use super::client::Cluster;
use super::produce::Plan;
use super::{Kafka, topic};
use crate::connector::{Sink, display_path};
use crate::error::EngineError;
use crate::sink::{Batch, FormatWriter, Published, SinkSpec, Staged, StagedOutput, TempDirectory, messages};
use arrow::array::RecordBatch;
use runi_model::ir::{MessageFormat, WriteMode};
use std::fs::OpenOptions;
use std::sync::Arc;

#[derive(Debug)]
struct TopicSink {
    writer: FormatWriter,
    stage: Stage,
}

/// Dropping it removes the staged messages, unless a publish journal needs them.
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
    let root = kafka.root.canonicalize().map_err(EngineError::io("read", &kafka.root))?;
    let directory = TempDirectory::create(&root)?;
    let path = directory.path().join("messages");
    let mut options = OpenOptions::new();
    // Other users may have no right to read the topic.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.create_new(true).write(true).open(&path).map_err(EngineError::io("create", &path))?;
    let plan = Plan {
        connection: settings.connection.clone(),
        address: address.clone(),
        file: display_path(&root, &path),
        batch: spec.run_id.to_owned(),
        ..Plan::default()
    };
    let schema = schema.map(|text| (settings.format, text));
    let stage = Stage { cluster, sink: spec.name.to_owned(), topic: name.to_owned(), schema, again: spec.again, plan, directory };
    Ok(Box::new(TopicSink { writer: FormatWriter::new(spec, &path, file)?, stage }))
}

impl Sink for TopicSink {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        self.writer.write(batch)
    }

    fn finish(self: Box<Self>) -> Result<Staged, EngineError> {
        let Self { writer, mut stage } = *self;
        let published = Published { path: stage.plan.address.clone().into(), ..writer.finish()? };
        (stage.plan.messages, stage.plan.digest) = (published.rows, published.digest.clone());
        Ok(Box::new(StagedMessages { published, stage }))
    }
}

#[derive(Debug)]
struct StagedMessages {
    published: Published,
    stage: Stage,
}

impl StagedOutput for StagedMessages {
    fn published(&self) -> Published {
        self.published.clone()
    }

    fn prepare(&mut self, batch: &Batch) -> Result<serde_json::Value, EngineError> {
        let Stage { cluster, sink, topic, schema, again, plan, .. } = &mut self.stage;
        if let Some((format, text)) = schema.as_ref().filter(|_| plan.messages > 0) {
            let registry = cluster.registry.as_ref().ok_or_else(|| EngineError::NoConnection { connection: plan.connection.clone() })?;
            plan.schema = Some(registry.register(topic, *format, text)?.map_err(|why| EngineError::sink(sink, why))?);
        }
        plan.batch = batch.delivery(sink, *again, &plan.batch, &plan.digest);
        serde_json::to_value(&*plan).map_err(EngineError::engine("cannot plan a publish"))
    }

    fn keep(&mut self, is_needed: bool) {
        self.stage.directory.keep(is_needed);
    }
}
