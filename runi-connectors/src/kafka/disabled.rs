//! Replaces the Kafka connector in builds without the `kafka` feature.

mod types;

pub use types::KafkaLogin;

use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee, DiscoveredDatasets, SchemaDiscovery};
use runi_io::secret::SecretOrigins;
use runi_io::sink::{CommitOutcome, SinkSpec, SinkWriter, TransactionalSink};
use runi_io::source::{LogConnection, LogSource, OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::error::MissingFeature;
use runi_model::ir::{DataLocation, KAFKA};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

const MISSING: MissingFeature = MissingFeature::new("kafka", "Kafka topics");

/// A connector whose operations all fail with the name of the missing feature.
#[derive(Debug)]
pub struct KafkaConnector;

impl KafkaConnector {
    #[must_use]
    pub fn new(_: BTreeMap<String, KafkaLogin>, _: SecretOrigins, _: PathBuf) -> Self {
        Self
    }

    /// # Errors
    /// Always.
    pub fn location(&self, _: &str, _: &str) -> Result<Option<DataLocation>, StorageError> {
        Err(MISSING.into())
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
    fn read(&self, _: &SourceSpec<'_>, _: &ReadOptions) -> Result<OpenSource, StorageError> {
        Err(MISSING.into())
    }
}

impl SchemaDiscovery for KafkaConnector {
    fn discover(&self, _: &DataLocation, _: &[String]) -> Result<DiscoveredDatasets, StorageError> {
        Err(MISSING.into())
    }
}

impl LogSource for KafkaConnector {
    fn open_log(&self, _: &SourceSpec<'_>) -> Result<Arc<dyn LogConnection>, StorageError> {
        Err(MISSING.into())
    }
}

impl TransactionalSink for KafkaConnector {
    type Prepared = Value;

    fn begin(&self, _: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<Value>>, StorageError> {
        Err(MISSING.into())
    }

    /// A commit that another build has prepared stays in the journal.
    fn commit(&self, prepared: Vec<Value>) -> Vec<Result<CommitOutcome, StorageError>> {
        prepared.iter().map(|_| Err(MISSING.into())).collect()
    }
}
