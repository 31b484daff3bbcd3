//! Resolves Kafka topics.

use crate::error::CommandError;
use runi_connectors::kafka::KafkaConnector;
use runi_interop::discovery::DiscoveryError;
use runi_lang::workspace::Workspace;
use runi_model::ir::{DataLocation, KafkaUrl};

/// Whether the environment has a Kafka connection with this name.
pub(crate) fn has_connection(workspace: &Workspace, name: &str) -> bool {
    workspace
        .environment()
        .connections
        .get(name)
        .is_some_and(|connection| KafkaUrl::parse(&connection.url).is_some())
}

/// The location of a topic, with the message format from the schema registry.
pub(crate) fn location(
    kafka: &KafkaConnector,
    connection: &str,
    topic: &str,
) -> Result<DataLocation, CommandError> {
    kafka
        .location(connection, topic)?
        .ok_or_else(|| DiscoveryError::InvalidTopic(topic.to_owned()).into())
}
