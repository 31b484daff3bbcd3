//! The login settings, which also exist in builds without the `kafka` feature.

use runi_model::ir::KafkaUrl;

/// How to log in to brokers, and to their schema registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaLogin {
    pub brokers: KafkaUrl,
    /// The secret reference of the password.
    pub password: Option<String>,
    /// The URL of the schema registry, such as `https://user@host:8081`.
    pub registry: Option<String>,
    /// The secret reference of the registry's password.
    pub registry_password: Option<String>,
}
