//! Connectors read and write one kind of storage each.
//!
//! A [`Connector`] is a set of small traits. Implement the ones that the storage supports:
//!
//! | Trait | Enables |
//! |---|---|
//! | [`Source`] | `@source` |
//! | [`TransactionalSink`] | `@sink`, through a two-phase commit |
//! | [`StateStore`] | `since=`, streams, backfills, and skipping fresh scenarios |
//! | [`LogSource`] | streams that read by offset |
//! | [`ChangeSource`] | change data capture |
//! | [`Eraser`] | erasure in place |
//! | [`TableMaintenance`] | compaction during a stream, and masking the files of a table |
//! | [`ContentDescriber`] | `runi run --sign` |
//! | [`SchemaDiscovery`] | `runi contract gen --connection` and `runi init --from` |
//! | [`StagingStore`] | the staging area of a distributed run |
//!
//! All methods are synchronous, but may be called from inside a Tokio runtime. Run asynchronous
//! clients through [`crate::runtime`].
//!
//! The error variant determines the exit code and the help text:
//!
//! | Problem | Error |
//! |---|---|
//! | The location does not exist | [`StorageError::NoInput`] |
//! | Its content is corrupt | [`SourceSpec::bad_input`] |
//! | The operating system or the service fails | [`StorageError::io`] |
//! | Another run is writing to it | [`StorageError::Busy`] |
//! | It cannot store the rows, or lacks an option of the sink | [`StorageError::sink`] |

mod content;
mod discovery;
mod drain;
mod erasure;
mod fallback;
mod interruptible;
mod maintenance;
mod redirect;
mod registry;
mod state;

pub use content::{ContentDescriber, PublishedContent, RunOutput, hash_content};
pub use discovery::{
    DiscoveredDatasets, SchemaDiscovery, TableDefinitions, TableSchema, TopicDescription,
};
pub use drain::{contract_of, drain, read_all};
pub use erasure::{Eraser, ErasureFilter, ErasureMatches, ErasureSpec, RowMatches};
pub use maintenance::{ColumnRewrite, ConvertValues, PendingCompaction, TableMaintenance};
pub use redirect::{DeclaredDataset, OutputRedirect, ReadLocations};
pub use registry::Connectors;
pub use state::{STATE_DIRECTORY, StateStore, StateTarget, StoredState};

use crate::error::StorageError;
use crate::sink::journaled::Journaled;
use crate::sink::{DynSink, SinkSpec, SinkWriter, TransactionalSink};
use crate::source::{
    ChangeSource, DataFile, LogSource, OpenSource, ReadOptions, Source, SourceSpec,
};
use crate::staging::StagingStore;
use runi_model::ir::DataLocation;
use std::fmt::Debug;
use std::sync::Arc;

/// What happens to rows if a commit is repeated after a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryGuarantee {
    /// The target may receive duplicates, as a Kafka topic does.
    AtLeastOnce,
    /// The target receives each row once.
    ExactlyOnce,
}

/// One kind of storage: the locations that it handles, and the traits that it implements.
#[derive(Debug, Clone)]
pub struct Connector {
    name: &'static str,
    handles: fn(&DataLocation) -> bool,
    delivery: DeliveryGuarantee,
    sink: Option<Arc<DynSink>>,
    source: Option<Arc<dyn Source>>,
    state: Option<Arc<dyn StateStore>>,
    log: Option<Arc<dyn LogSource>>,
    changes: Option<Arc<dyn ChangeSource>>,
    eraser: Option<Arc<dyn Eraser>>,
    maintenance: Option<Arc<dyn TableMaintenance>>,
    describer: Option<Arc<dyn ContentDescriber>>,
    discovery: Option<Arc<dyn SchemaDiscovery>>,
    staging: Option<Arc<dyn StagingStore>>,
}

impl Connector {
    /// Creates a connector without capabilities. `name` identifies it in commit journals, so it
    /// must be unique and stable.
    #[must_use]
    pub fn new(name: &'static str, handles: fn(&DataLocation) -> bool) -> Self {
        Self {
            name,
            handles,
            delivery: DeliveryGuarantee::ExactlyOnce,
            sink: None,
            source: None,
            state: None,
            log: None,
            changes: None,
            eraser: None,
            maintenance: None,
            describer: None,
            discovery: None,
            staging: None,
        }
    }

    /// Makes the locations writable.
    #[must_use]
    pub fn with_sink(
        mut self,
        sink: Arc<impl TransactionalSink + 'static>,
        delivery: DeliveryGuarantee,
    ) -> Self {
        self.sink = Some(Arc::new(Journaled {
            connector: self.name,
            inner: sink,
        }));
        self.delivery = delivery;
        self
    }

    /// Makes the locations readable.
    #[must_use]
    pub fn with_source(mut self, source: Arc<dyn Source>) -> Self {
        self.source = Some(source);
        self
    }

    /// Declares that the sinks commit a state with their rows. Without one, every interval counts
    /// as missing, and no output is ever fresh.
    #[must_use]
    pub fn with_state(mut self, state: Arc<dyn StateStore>) -> Self {
        self.state = Some(state);
        self
    }

    /// Lets streams read the locations by offset.
    #[must_use]
    pub fn with_log(mut self, log: Arc<dyn LogSource>) -> Self {
        self.log = Some(log);
        self
    }

    /// Enables change data capture.
    #[must_use]
    pub fn with_changes(mut self, changes: Arc<dyn ChangeSource>) -> Self {
        self.changes = Some(changes);
        self
    }

    /// Lets an erasure delete rows in place.
    #[must_use]
    pub fn with_eraser(mut self, eraser: Arc<dyn Eraser>) -> Self {
        self.eraser = Some(eraser);
        self
    }

    /// Lets streams compact their tables.
    #[must_use]
    pub fn with_maintenance(mut self, maintenance: Arc<dyn TableMaintenance>) -> Self {
        self.maintenance = Some(maintenance);
        self
    }

    /// Lets runs sign their outputs.
    #[must_use]
    pub fn with_describer(mut self, describer: Arc<dyn ContentDescriber>) -> Self {
        self.describer = Some(describer);
        self
    }

    /// Lets users generate contracts from existing datasets.
    #[must_use]
    pub fn with_discovery(mut self, discovery: Arc<dyn SchemaDiscovery>) -> Self {
        self.discovery = Some(discovery);
        self
    }

    /// Lets distributed runs keep their intermediate data at the connector's URLs.
    #[must_use]
    pub fn with_staging(mut self, staging: Arc<dyn StagingStore>) -> Self {
        self.staging = Some(staging);
        self
    }

    /// The guarantee of [`Connector::sink`].
    #[must_use]
    pub fn delivery(&self) -> DeliveryGuarantee {
        self.delivery
    }

    /// The [`TransactionalSink`], if the connector has one.
    #[must_use]
    pub fn sink(&self) -> Option<&DynSink> {
        self.sink.as_deref()
    }

    /// The [`Source`], if the connector has one.
    #[must_use]
    pub fn source(&self) -> Option<&dyn Source> {
        self.source.as_deref()
    }

    /// The [`StateStore`], if the connector has one.
    #[must_use]
    pub fn state(&self) -> Option<&dyn StateStore> {
        self.state.as_deref()
    }

    /// The [`LogSource`], if the connector has one.
    #[must_use]
    pub fn log(&self) -> Option<&dyn LogSource> {
        self.log.as_deref()
    }

    /// The [`ChangeSource`], if the connector has one.
    #[must_use]
    pub fn changes(&self) -> Option<&dyn ChangeSource> {
        self.changes.as_deref()
    }

    /// The [`Eraser`], if the connector has one.
    #[must_use]
    pub fn eraser(&self) -> Option<&dyn Eraser> {
        self.eraser.as_deref()
    }

    /// The [`TableMaintenance`], if the connector has one.
    #[must_use]
    pub fn maintenance(&self) -> Option<&dyn TableMaintenance> {
        self.maintenance.as_deref()
    }

    /// The [`ContentDescriber`], if the connector has one.
    #[must_use]
    pub fn describer(&self) -> Option<&dyn ContentDescriber> {
        self.describer.as_deref()
    }

    /// The [`SchemaDiscovery`], if the connector has one.
    #[must_use]
    pub fn discovery(&self) -> Option<&dyn SchemaDiscovery> {
        self.discovery.as_deref()
    }

    pub(crate) fn staging(&self) -> Option<Arc<dyn StagingStore>> {
        self.staging.clone()
    }

    /// Shorthand for [`Source::read`].
    ///
    /// # Errors
    /// Also fails if the connector is write-only.
    pub fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        self.source()
            .ok_or_else(|| StorageError::no_connector(spec.location))?
            .read(spec, options)
    }

    /// Shorthand for [`TransactionalSink::begin`].
    ///
    /// # Errors
    /// Also fails if the connector is read-only.
    pub fn write(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        self.sink()
            .ok_or_else(|| StorageError::no_connector(spec.location))?
            .begin(spec)
    }

    /// The files of a source. Empty if it does not exist, or does not consist of files.
    ///
    /// # Errors
    /// When the files cannot be listed.
    pub fn existing_files(&self, spec: &SourceSpec<'_>) -> Result<Vec<DataFile>, StorageError> {
        match self.source().map(|source| source.files(spec)) {
            None | Some(Err(StorageError::NoInput { .. })) => Ok(Vec::new()),
            Some(files) => Ok(files?.unwrap_or_default()),
        }
    }
}
