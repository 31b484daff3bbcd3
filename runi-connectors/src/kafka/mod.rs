//! Kafka topics as sources and sinks.
//!
//! Runi tracks offsets itself, and never joins a consumer group. A sink stages its messages in a
//! file, and produces them at commit.

mod client;
mod decode;
mod describe;
mod encode;
mod fetch;
mod produce;
mod read;
mod registry;
mod types;
mod write;

pub use types::KafkaLogin;

use client::KafkaCluster;
use produce::ProducePlan;
use read::{TopicLog, TopicSnapshots};
use registry::SchemaRegistry;
use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee};
use runi_io::secret::SecretOrigins;
use runi_io::sink::{CommitOutcome, SinkSpec, SinkWriter, TransactionalSink};
use runi_io::source::{LogConnection, LogSource, OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::ir::{DataLocation, KAFKA, StorageFormat, TopicOptions};
use runi_model::lock;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// The connector for the Kafka clusters of an environment.
#[derive(Debug)]
pub struct KafkaConnector {
    logins: BTreeMap<String, KafkaLogin>,
    secrets: SecretOrigins,
    root: PathBuf,
    /// Clients stay connected, because a stream needs them for every batch.
    clusters: Arc<Mutex<BTreeMap<String, Arc<KafkaCluster>>>>,
    snapshots: TopicSnapshots,
}

impl KafkaConnector {
    /// Creates the connector. `logins` are keyed by connection name, and `root` is the workspace.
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
            clusters: Arc::default(),
            snapshots: TopicSnapshots::default(),
        }
    }

    fn cluster(&self, connection: &str) -> Result<Arc<KafkaCluster>, StorageError> {
        let login = self
            .logins
            .get(connection)
            .ok_or_else(|| StorageError::NoConnection {
                connection: connection.to_owned(),
            })?;
        let mut clusters = lock(&self.clusters);
        if let Some(open) = clusters.get(connection) {
            return Ok(Arc::clone(open));
        }

        let secret = |reference: &Option<String>| {
            reference
                .as_ref()
                .map(|reference| runi_io::secret::password(reference, &self.secrets, &self.root))
                .transpose()
        };
        let registry_password = secret(&login.registry_password)?;
        let registry = login.registry.as_ref().map(|url| {
            Arc::new(SchemaRegistry::new(
                url,
                registry_password.as_deref().map(Vec::as_slice),
            ))
        });

        let new = Arc::new(KafkaCluster::new(
            connection,
            &login.brokers,
            secret(&login.password)?.as_deref().map(Vec::as_slice),
            registry,
        )?);
        clusters.insert(connection.to_owned(), Arc::clone(&new));
        Ok(new)
    }

    /// Resolves a URL to its cluster and topic name. A secret is only sent to the brokers of its
    /// own connection.
    fn find<'a>(
        &self,
        connection: &str,
        address: &'a str,
    ) -> Result<(Arc<KafkaCluster>, &'a str), StorageError> {
        let name = address.rsplit('/').next().unwrap_or_default();
        // Recovery may run in another environment, where the connection name refers to other
        // brokers.
        match self
            .logins
            .get(connection)
            .and_then(|login| login.brokers.address(name))
        {
            Some(own) if own == address => Ok((self.cluster(connection)?, name)),
            _ => Err(StorageError::NoConnection {
                connection: connection.to_owned(),
            }),
        }
    }

    fn open(&self, spec: &SourceSpec<'_>) -> Result<TopicLog, StorageError> {
        let (cluster, name) = self.find(&topic(spec.location)?.connection, &spec.location.path)?;
        Ok(TopicLog::new(cluster, name, spec.name))
    }
}

fn topic(location: &DataLocation) -> Result<&TopicOptions, StorageError> {
    match &location.format {
        StorageFormat::Kafka(topic) => Ok(topic),
        _ => Err(StorageError::NoConnector {
            path: location.path.clone(),
        }),
    }
}

impl From<KafkaConnector> for Connector {
    fn from(inner: KafkaConnector) -> Self {
        let inner = Arc::new(inner);
        Self::new(KAFKA, |location| location.scheme() == Some(KAFKA))
            .with_source(inner.clone())
            .with_log(inner.clone())
            .with_discovery(inner.clone())
            .with_sink(inner, DeliveryGuarantee::AtLeastOnce)
    }
}

impl Source for KafkaConnector {
    fn for_run(&self, _: &[&DataLocation]) -> Option<Arc<dyn Source>> {
        Some(Arc::new(Self {
            clusters: Arc::clone(&self.clusters),
            ..Self::new(self.logins.clone(), self.secrets.clone(), self.root.clone())
        }))
    }

    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        self.open(spec)?.read_all(&self.snapshots, spec, options)
    }
}

impl LogSource for KafkaConnector {
    fn open_log(&self, spec: &SourceSpec<'_>) -> Result<Arc<dyn LogConnection>, StorageError> {
        Ok(Arc::new(self.open(spec)?))
    }
}

impl TransactionalSink for KafkaConnector {
    type Prepared = ProducePlan;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<ProducePlan>>, StorageError> {
        write::open(spec, self)
    }

    fn commit(&self, prepared: Vec<ProducePlan>) -> Vec<Result<CommitOutcome, StorageError>> {
        prepared
            .into_iter()
            .map(|plan| produce::commit(plan, self))
            .collect()
    }
}
