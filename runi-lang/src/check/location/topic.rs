//! The arguments of a source or sink with `type=kafka`.

use super::arguments::EndpointArguments;
use super::{EndpointKind, SinkMode};
use runi_model::diagnostics::nearest;
use runi_model::ir::{DataLocation, KafkaUrl, MessageFormat, TopicOptions};

impl EndpointArguments<'_, '_> {
    /// `topic="orders"` at the brokers of `connection=`.
    pub(super) fn topic(&mut self) -> Option<DataLocation> {
        let environment = self.ctx.lookup.environment();
        let connection = self.required(
            "connection",
            "name the brokers: `connection=…`, which \
                 `[env.NAME.connections]` in `Runi.toml` defines",
        )?;
        let name = self.required("topic", "name the topic: `topic=\"orders\"`")?;

        let found = environment.connections.get(&connection.text);
        let section = format!(
            "`[env.{}.connections.{}]` in `Runi.toml`",
            environment.name, connection.text
        );
        let Some(brokers) = found.and_then(|found| KafkaUrl::parse(&found.url)) else {
            let of_kafka = environment
                .connections
                .iter()
                .filter(|(_, other)| KafkaUrl::parse(&other.url).is_some());
            let known: Vec<String> = of_kafka.map(|(name, _)| name.clone()).collect();
            let help = match nearest(&connection.text, &known) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("write `url = \"kafka://host:9092\"` under {section}"),
            };
            let message = format!(
                "the environment `{}` has no connection `{}` to Kafka",
                environment.name, connection.text
            );
            self.report(connection.span, message, &help);
            return None;
        };

        let mut format = MessageFormat::Json;
        if let Some(value) = self.values.get("format").cloned() {
            let Some(known) = MessageFormat::ALL
                .into_iter()
                .find(|format| format.name() == value.text)
            else {
                self.report(
                    value.span,
                    format!("unknown format `{}`", value.text),
                    "the formats are `json`, `avro` and `protobuf`",
                );
                return None;
            };
            if known != MessageFormat::Json && found.is_some_and(|found| found.registry.is_none()) {
                let message = format!(
                    "`format={}` needs a schema registry, but the connection has none",
                    value.text
                );
                self.report(
                    value.span,
                    message,
                    &format!("add `registry = \"https://host:8081\"` under {section}"),
                );
            }
            format = known;
        }

        if let Some(on) = self
            .values
            .get("on")
            .filter(|_| self.kind == EndpointKind::Sink)
            .cloned()
        {
            let message =
                "a topic cannot be the quarantine, because an erasure could not remove its records"
                    .to_owned();
            self.report(on.span, message, "write `type=delta, mode=append`");
        }

        if let Some(partition) = self
            .values
            .get("partition")
            .filter(|_| self.kind == EndpointKind::Sink)
            .cloned()
        {
            self.report(
                partition.span,
                "the message key determines the partition".to_owned(),
                "write `key=` instead of `partition=`",
            );
        }

        let key = self.values.get("key").map(|key| key.text.clone());
        let location = TopicOptions {
            connection: connection.text,
            format,
            key,
        }
        .at(&brokers, &name.text);
        if location.is_none() {
            let help = "use at most 249 letters, digits, `.`, `_` and `-`";
            self.report(
                name.span,
                format!("`{}` is not a valid name for a topic", name.text),
                help,
            );
        }
        location
    }

    /// A sink can only add messages to a topic.
    pub(super) fn topic_mode(&mut self) -> SinkMode {
        for name in ["mode", "by", "delete"] {
            if let Some(value) = self
                .values
                .get(name)
                .filter(|value| name != "mode" || value.text != "append")
                .cloned()
            {
                let message = format!(
                    "a sink can only add messages to a topic, so it cannot have `{name}={}`",
                    value.text
                );
                let help = format!(
                    "remove `{name}=`; with `key=`, a compacted topic keeps the last message of \
                     each key"
                );
                self.report(value.span, message, &help);
                break;
            }
        }
        SinkMode::Append
    }
}
