//! Describes the messages of a topic, for generating contracts.

use super::KafkaConnector;
use super::decode::{BUILT_IN, FetchedMessages, WriterSchema};
use super::read::TopicLog;
use super::registry::RegisteredSchema;
use runi_io::StorageError;
use runi_io::connector::{DiscoveredDatasets, SchemaDiscovery, TopicDescription};
use runi_model::ir::{DataLocation, MessageFormat, TopicOptions};

impl SchemaDiscovery for KafkaConnector {
    /// Without `names`, lists the topics that do not start with `_`.
    fn discover(
        &self,
        any: &DataLocation,
        names: &[String],
    ) -> Result<DiscoveredDatasets, StorageError> {
        if !names.is_empty() {
            return Ok(DiscoveredDatasets::Topics(names.to_vec()));
        }

        let cluster = self.cluster(&super::topic(any)?.connection)?;
        cluster.topics().map(DiscoveredDatasets::Topics)
    }

    fn describe_topic(
        &self,
        any: &DataLocation,
        topic: &str,
        sample: usize,
    ) -> Result<TopicDescription, StorageError> {
        self.describe(&super::topic(any)?.connection, topic, sample)
    }
}

impl KafkaConnector {
    /// The location of a topic, with the format of its latest schema, or JSON if it has none.
    /// Returns `None` if the name is invalid.
    ///
    /// # Errors
    /// When the environment has no such connection, or its registry cannot be used.
    pub fn location(
        &self,
        connection: &str,
        topic: &str,
    ) -> Result<Option<DataLocation>, StorageError> {
        let format = self
            .latest(connection, topic)?
            .map_or(MessageFormat::Json, |schema| schema.format);
        Ok(TopicOptions {
            connection: connection.to_owned(),
            format,
            key: None,
        }
        .at(&self.cluster(connection)?.brokers, topic))
    }

    /// The latest Avro or Protobuf schema of a topic. Without one, samples its oldest `rows` JSON
    /// objects.
    fn describe(
        &self,
        connection: &str,
        topic: &str,
        rows: usize,
    ) -> Result<TopicDescription, StorageError> {
        match self.latest(connection, topic)? {
            Some(RegisteredSchema {
                format: MessageFormat::Avro,
                text,
                references,
            }) => Ok(TopicDescription::Avro(
                references
                    .into_iter()
                    .map(|(_, text)| text)
                    .chain([text])
                    .collect(),
            )),
            Some(
                schema @ RegisteredSchema {
                    format: MessageFormat::Protobuf,
                    ..
                },
            ) => {
                let message = WriterSchema::new(&schema)
                    .first_message()
                    .map(|message| message.full_name().to_owned());
                let built_in = BUILT_IN
                    .iter()
                    .map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
                Ok(TopicDescription::Protobuf {
                    text: schema.text,
                    message,
                    imports: built_in.chain(schema.references).collect(),
                })
            }
            _ => {
                let (mut lines, mut left) = (Vec::new(), rows);
                TopicLog::new(self.cluster(connection)?, topic, topic).sample(
                    |messages: &FetchedMessages| {
                        for object in messages.json_objects().take(left) {
                            // In valid JSON, a line break can only be whitespace between tokens.
                            lines.extend(object.iter().map(|byte| {
                                if matches!(byte, b'\n' | b'\r') {
                                    b' '
                                } else {
                                    *byte
                                }
                            }));
                            lines.push(b'\n');
                        }
                        left = left.saturating_sub(messages.len());
                        left > 0
                    },
                )?;
                Ok(TopicDescription::Json(lines))
            }
        }
    }

    fn latest(
        &self,
        connection: &str,
        topic: &str,
    ) -> Result<Option<RegisteredSchema>, StorageError> {
        self.cluster(connection)?
            .registry
            .as_ref()
            .map_or(Ok(None), |registry| registry.latest(topic))
    }
}
