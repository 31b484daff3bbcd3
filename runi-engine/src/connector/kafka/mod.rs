//! Topics of Kafka.
//!
//! Runi keeps track of the offsets itself, and never joins a consumer group. A sink stages its messages in a file, and produces them when
//! the run publishes.

mod client;
mod describe;
mod fetch;
mod produce;
mod read;
mod registry;
mod write;

pub use describe::Described;
pub(crate) use registry::{Registered, Registry};

use super::{Connector, Log, Sink};
use crate::error::EngineError;
use crate::lock;
use crate::run::SecretOrigins;
use crate::sink::{Ending, SinkSpec};
use crate::source::{OpenSource, ReadOptions, SourceSpec};
use client::Cluster;
use read::TopicLog;
use runi_model::ir::{Brokers, Format, Location, Topic};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// How to log in to brokers, and to their schema registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaLogin {
    pub brokers: Brokers,
    /// The reference of the secret that is the password.
    pub password: Option<String>,
    /// Such as `https://user@host:8081`.
    pub registry: Option<String>,
    /// As `password`.
    pub registry_password: Option<String>,
}

/// The brokers of an environment.
#[derive(Debug)]
pub struct Kafka {
    logins: BTreeMap<String, KafkaLogin>,
    secrets: SecretOrigins,
    root: PathBuf,
    /// They stay connected, because a stream needs them for each batch.
    clusters: Mutex<BTreeMap<String, Arc<Cluster>>>,
}

impl Kafka {
    /// `logins` are by the name of their connection. `root` is the workspace.
    #[must_use]
    pub fn new(
        logins: BTreeMap<String, KafkaLogin>,
        secrets: SecretOrigins,
        root: PathBuf,
    ) -> Self {
        Self {
            logins,
            secrets,
            root,
            clusters: Mutex::default(),
        }
    }

    fn cluster(&self, connection: &str) -> Result<Arc<Cluster>, EngineError> {
        let login = self
            .logins
            .get(connection)
            .ok_or_else(|| EngineError::NoConnection {
                connection: connection.to_owned(),
            })?;
        let mut clusters = lock(&self.clusters);
        if let Some(open) = clusters.get(connection) {
            return Ok(Arc::clone(open));
        }
        let secret = |reference: &Option<String>| {
            reference
                .as_ref()
                .map(|reference| crate::run::password(reference, &self.secrets, &self.root))
                .transpose()
        };
        let registry_password = secret(&login.registry_password)?;
        let registry = login.registry.as_ref().map(|url| {
            Arc::new(Registry::new(
                url,
                registry_password.as_deref().map(Vec::as_slice),
            ))
        });
        let new = Arc::new(Cluster::new(
            connection,
            &login.brokers,
            secret(&login.password)?.as_deref().map(Vec::as_slice),
            registry,
        )?);
        clusters.insert(connection.to_owned(), Arc::clone(&new));
        Ok(new)
    }

    /// The brokers and the name of the topic at an address. A secret only goes to the servers of its own connection.
    fn find<'a>(
        &self,
        connection: &str,
        address: &'a str,
    ) -> Result<(Arc<Cluster>, &'a str), EngineError> {
        let name = address.rsplit('/').next().unwrap_or_default();
        // After a kill, another environment may publish, in which the name means other brokers.
        match self
            .logins
            .get(connection)
            .and_then(|login| login.brokers.address(name))
        {
            Some(own) if own == address => Ok((self.cluster(connection)?, name)),
            _ => Err(EngineError::NoConnection {
                connection: connection.to_owned(),
            }),
        }
    }

    fn open(&self, spec: &SourceSpec<'_>) -> Result<TopicLog, EngineError> {
        let (cluster, name) = self.find(&topic(spec.location)?.connection, &spec.location.path)?;
        Ok(TopicLog::new(cluster, name, spec.name))
    }
}

fn topic(location: &Location) -> Result<&Topic, EngineError> {
    match &location.format {
        Format::Kafka(topic) => Ok(topic),
        _ => Err(EngineError::NoConnector {
            path: location.path.clone(),
        }),
    }
}

impl Connector for Kafka {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, EngineError> {
        self.open(spec)?.read_all(spec, options)
    }

    fn log(&self, spec: &SourceSpec<'_>) -> Result<Option<Arc<dyn Log>>, EngineError> {
        Ok(Some(Arc::new(self.open(spec)?)))
    }

    fn write(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn Sink>, EngineError> {
        write::open(spec, self)
    }

    fn publish(&self, plans: &[&serde_json::Value]) -> Vec<Result<Ending, EngineError>> {
        plans
            .iter()
            .map(|plan| produce::publish(plan, self))
            .collect()
    }
}
