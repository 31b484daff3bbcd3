//! The public types, which also exist in builds without the `kafka` feature.

use runi_model::ir::KafkaUrl;

/// How to log in to brokers, and to their schema registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaLogin {
    pub brokers: KafkaUrl,
    /// The reference of the secret that is the password.
    pub password: Option<String>,
    /// Such as `https://user@host:8081`.
    pub registry: Option<String>,
    /// As `password`.
    pub registry_password: Option<String>,
}

/// What the values of a topic look like.
#[derive(Debug)]
pub enum TopicDescription {
    /// Some messages as JSON lines.
    Json(Vec<u8>),
    /// The newest schema, after those that it refers to.
    Avro(Vec<String>),
    /// The newest schema, the full name of its first message, and the path and the text of each
    /// file that it may import.
    Protobuf {
        text: String,
        message: Option<String>,
        imports: Vec<(String, String)>,
    },
}
