//! Kafka topics: their addresses, and the formats of their messages.

use super::{DataLocation, StorageFormat};
use serde::{Deserialize, Serialize};

/// The scheme of topics: `kafka://host:port/topic`, with the first broker of the connection.
pub const KAFKA: &str = "kafka";

/// How a source or a sink uses a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicOptions {
    /// The name of the connection in the environment.
    pub connection: String,
    pub format: MessageFormat,
    /// The column whose value is the key of a message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

impl TopicOptions {
    /// The field that receives the message key.
    pub const KEY: &str = "_key";

    /// Whether Kafka accepts this name for a topic.
    #[must_use]
    pub fn is_name(name: &str) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        !matches!(name, "" | "." | "..") && name.len() < 250 && name.bytes().all(is_allowed)
    }

    /// The location of the topic with this name. `None` if the name is invalid.
    #[must_use]
    pub fn at(self, brokers: &KafkaUrl, name: &str) -> Option<DataLocation> {
        Some(DataLocation::new(
            brokers.address(name)?,
            StorageFormat::Kafka(self),
        ))
    }
}

/// How the value of a message is encoded. Avro and Protobuf start with the ID of their schema in a
/// registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MessageFormat {
    Json,
    Avro,
    Protobuf,
}

impl MessageFormat {
    pub const ALL: [Self; 3] = [Self::Json, Self::Avro, Self::Protobuf];

    /// The value of `format=`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
        }
    }
}

/// The URL of a connection, such as `kafka://ann@one:9093,two:9093?sasl=scram-sha-512`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaUrl {
    /// The bootstrap servers, as `host:port`.
    pub servers: Vec<String>,
    pub user: Option<String>,
    /// The SASL mechanism in lower case. Ignored without a user.
    pub sasl: String,
    /// Whether to use TLS. Defaults to true with a user, so that no password is sent in plain text
    /// by accident.
    pub tls: bool,
}

impl KafkaUrl {
    /// Parses a `kafka://` URL. Returns `None` if it is invalid.
    #[must_use]
    pub fn parse(url: &str) -> Option<Self> {
        let rest = url.strip_prefix(KAFKA)?.strip_prefix("://")?;
        let (rest, settings) = rest.split_once('?').unwrap_or((rest, ""));
        let (user, servers) = rest
            .rsplit_once('@')
            .map_or((None, rest), |(user, servers)| {
                (Some(user.to_owned()), servers)
            });

        let servers = servers
            .trim_end_matches('/')
            .split(',')
            .map(server)
            .collect::<Option<_>>()?;

        let mut brokers = Self {
            servers,
            tls: user.is_some(),
            user,
            sasl: "plain".to_owned(),
        };
        for setting in settings.split('&').filter(|setting| !setting.is_empty()) {
            match setting.split_once('=')? {
                ("tls", value) => brokers.tls = value.parse().ok()?,
                ("sasl", value @ ("plain" | "scram-sha-256" | "scram-sha-512"))
                    if brokers.user.is_some() =>
                {
                    value.clone_into(&mut brokers.sasl)
                }
                _ => return None,
            }
        }

        Some(brokers)
    }

    /// The address of a topic. `None` if its name is invalid.
    #[must_use]
    pub fn address(&self, topic: &str) -> Option<String> {
        self.servers
            .first()
            .filter(|_| TopicOptions::is_name(topic))
            .map(|server| format!("{KAFKA}://{server}/{topic}"))
    }
}

/// Normalizes a broker address, so that producers and consumers of a topic get the same location.
fn server(text: &str) -> Option<String> {
    let (host, port) = text
        .rsplit_once(':')
        .filter(|_| !text.ends_with(']'))
        .unwrap_or((text, "9092"));
    let port: u16 = port.parse().ok()?;
    let is_host = match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        }
    };
    is_host.then(|| format!("{}:{port}", host.to_ascii_lowercase()))
}
