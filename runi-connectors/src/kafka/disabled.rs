//! Replaces the Kafka connector in builds without the `kafka` feature.

mod types;

pub use types::{Described, KafkaLogin};

use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee};
use runi_io::secret::SecretOrigins;
use runi_io::sink::{Ending, Sink, SinkSpec, TransactionalSink};
use runi_io::source::{Log, LogSource, OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::error::MissingFeature;
use runi_model::ir::{KAFKA, Location};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

const MISSING: MissingFeature = MissingFeature::new("kafka", "Kafka topics");

/// A connector whose operations all fail with the name of the missing feature.
#[derive(Debug)]
pub struct Kafka;

impl Kafka {
    #[must_use]
    pub fn new(_: BTreeMap<String, KafkaLogin>, _: SecretOrigins, _: PathBuf) -> Self {
        Self
    }

    /// # Errors
    /// Always.
    pub fn topics(&self, _: &str) -> Result<Vec<String>, StorageError> {
        Err(MISSING.into())
    }

    /// # Errors
    /// Always.
    pub fn location(&self, _: &str, _: &str) -> Result<Option<Location>, StorageError> {
        Err(MISSING.into())
    }

    /// # Errors
    /// Always.
    pub fn describe(&self, _: &str, _: &str, _: usize) -> Result<Described, StorageError> {
        Err(MISSING.into())
    }
}

impl From<Kafka> for Connector {
    fn from(inner: Kafka) -> Self {
        let inner = Arc::new(inner);
        Self::new(KAFKA, |location| location.scheme() == Some(KAFKA))
            .with_source(inner.clone())
            .with_log(inner.clone())
            .with_sink(inner, DeliveryGuarantee::AtLeastOnce)
    }
}

impl Source for Kafka {
    fn read(&self, _: &SourceSpec<'_>, _: &ReadOptions) -> Result<OpenSource, StorageError> {
        Err(MISSING.into())
    }
}

impl LogSource for Kafka {
    fn open_log(&self, _: &SourceSpec<'_>) -> Result<Arc<dyn Log>, StorageError> {
        Err(MISSING.into())
    }
}

impl TransactionalSink for Kafka {
    type Prepared = Value;

    fn begin(&self, _: &SinkSpec<'_>) -> Result<Box<dyn Sink<Value>>, StorageError> {
        Err(MISSING.into())
    }

    /// A commit that another build has prepared stays in the journal.
    fn commit(&self, prepared: Vec<Value>) -> Vec<Result<Ending, StorageError>> {
        prepared.iter().map(|_| Err(MISSING.into())).collect()
    }
}
