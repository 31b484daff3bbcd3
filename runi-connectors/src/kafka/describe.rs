//! Describes the messages of topics, for commands that make contracts.

use super::decode::{BUILT_IN, FetchedMessages, WriterSchema};
use super::read::TopicLog;
use super::registry::RegisteredSchema;
use super::{KafkaConnector, TopicDescription};
use runi_io::StorageError;
use runi_model::ir::{DataLocation, MessageFormat, TopicOptions};

impl KafkaConnector {
    /// The names of the topics of a connection, except for those that start with `_`.
    ///
    /// # Errors
    /// When the environment has no such connection, or its brokers cannot be used.
    pub fn topics(&self, connection: &str) -> Result<Vec<String>, StorageError> {
        self.cluster(connection)?.topics()
    }

    /// The place of a topic, with the format of its newest schema. Without a schema, this is JSON.
    /// `None` if the name is invalid.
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

    /// The newest schema of a topic. If it has none for Avro or Protobuf, its oldest `rows` JSON
    /// objects.
    ///
    /// # Errors
    /// As [`KafkaConnector::topics`] and [`KafkaConnector::location`], and when the topic does not
    /// exist.
    pub fn describe(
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
                            // A line end can only be space between the parts of a valid object.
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
