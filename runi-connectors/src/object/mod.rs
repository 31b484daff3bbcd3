//! Object stores: Amazon S3 and compatible ones, Google Cloud Storage and Azure, and files on web
//! servers.

mod areas;
mod errors;
mod partitions;
mod parts;
mod precedence;
mod read;
mod staging;
mod stores;
mod transport;
mod write;

pub(crate) use areas::ObjectAreas;
pub(crate) use errors::failed_request;
pub(crate) use partitions::for_all;
pub(crate) use read::{find_object, table_file};
pub(crate) use staging::STAGED_RETENTION;
pub use stores::{ObjectStores, StoreSettings};
pub(crate) use write::{LARGEST_COPY, copy, upload};

use crate::common::assembly::{self, FileParts};
use crate::common::partitioned;
use crate::common::staging::remote_staging;
use crate::common::state_file::{self, FileCommit, RowCommit};
use crate::content::FileDescriber;
use errors::to_io_error;
use partitions::{ObjectPrefix, PrefixPlan};
use runi_formats::open_files;
use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee, StateStore, StateTarget, StoredState};
use runi_io::dataset::{Fingerprint, RowIntegrity, StoredDataset};
use runi_io::payload::Payload;
use runi_io::sink::{
    CommitOutcome, PartWriter, SinkSpec, SinkWriter, TaskResources, TransactionalSink,
};
use runi_io::source::{DataFile, OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::interval::Interval;
use runi_model::ir::OBJECT_SCHEMES;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct ObjectStoreConnector {
    pub(crate) stores: ObjectStores,
}

type ObjectCommit = FileCommit<ObjectStep>;

/// A prepared commit of rows in an object store.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ObjectStep {
    Object(write::UploadPlan),
    Partitions(PrefixPlan),
}

impl ObjectStep {
    fn objects(&self) -> &[write::UploadPlan] {
        match self {
            Self::Object(object) => std::slice::from_ref(object),
            Self::Partitions(partitions) => &partitions.objects,
        }
    }
}

impl RowCommit for ObjectStep {
    fn commit(&self, stores: &ObjectStores) -> Result<CommitOutcome, StorageError> {
        match self {
            Self::Object(object) => object.commit(stores),
            Self::Partitions(partitions) => partitions.commit(stores),
        }
    }

    fn stamps(&self, stores: &ObjectStores) -> Result<Vec<Option<Fingerprint>>, StorageError> {
        for_all(self.objects(), |object| object.stamp(stores))
    }

    fn discard(&self, stores: &ObjectStores) -> Result<(), StorageError> {
        for_all(self.objects(), |object| object.remove_staged(stores)).map(drop)
    }
}

impl From<ObjectStoreConnector> for Connector {
    fn from(inner: ObjectStoreConnector) -> Self {
        let inner = Arc::new(inner);
        Self::new("object_store", |location| {
            location
                .scheme()
                .is_some_and(|scheme| OBJECT_SCHEMES.contains(&scheme))
                && !location.format.is_table()
        })
        .with_source(inner.clone())
        .with_state(inner.clone())
        .with_describer(Arc::new(FileDescriber(inner.stores.clone())))
        .with_staging(Arc::new(ObjectAreas(inner.stores.clone())))
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for ObjectStoreConnector {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let files = spec.pinned_files(|| read::list(&self.stores, spec))?;
        open_files(spec, files, options)
    }

    fn files(&self, spec: &SourceSpec<'_>) -> Result<Option<Vec<DataFile>>, StorageError> {
        read::list(&self.stores, spec).map(Some)
    }
}

impl TransactionalSink for ObjectStoreConnector {
    type Prepared = ObjectCommit;

    fn begin(
        &self,
        spec: &SinkSpec<'_>,
    ) -> Result<Box<dyn SinkWriter<ObjectCommit>>, StorageError> {
        if spec.partition.is_empty() {
            return write::open(&self.stores, spec);
        }

        let target = std::path::Path::new(&spec.location.path);
        let prefix = Box::new(ObjectPrefix::new(&self.stores, spec));
        partitioned::open(
            &self.stores,
            spec,
            target,
            prefix,
            FileParts::new(&self.stores, spec, staging::output_directory(spec).as_ref()),
            remote_staging(&self.stores, spec, target)?,
        )
    }

    fn begin_part(
        &self,
        spec: &SinkSpec<'_>,
        plan: &Payload,
        resources: TaskResources<'_>,
    ) -> Result<Box<dyn PartWriter>, StorageError> {
        assembly::begin_part(&self.stores, spec, plan, resources)
    }

    fn run_task(
        &self,
        spec: &SinkSpec<'_>,
        task: &Payload,
        resources: TaskResources<'_>,
    ) -> Result<Payload, StorageError> {
        assembly::run_task(&self.stores, spec, task, resources)
    }

    fn commit(&self, prepared: Vec<ObjectCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        let commit = |commit: &ObjectCommit| {
            let outcome = commit.commit_rows(&self.stores)?;
            commit.commit_state(&self.stores, outcome)
        };
        prepared.iter().map(commit).collect()
    }
}

impl StateStore for ObjectStoreConnector {
    fn load(&self, target: &StateTarget<'_>) -> Result<StoredDataset, StorageError> {
        state_file::load(&self.stores, target)
    }

    fn load_for(
        &self,
        target: &StateTarget<'_>,
        intervals: &[Interval],
    ) -> Result<StoredDataset, StorageError> {
        state_file::load_for(&self.stores, target, intervals)
    }

    fn read_state(&self, target: &StateTarget<'_>) -> Result<StoredState, StorageError> {
        state_file::read_state(&self.stores, target)
    }

    fn verify_rows(
        &self,
        target: &StateTarget<'_>,
        interval: Option<Interval>,
    ) -> Result<RowIntegrity, StorageError> {
        match interval {
            Some(interval) if state_file::lacks_nested_output(&self.stores, target, interval)? => {
                Ok(RowIntegrity::Emptied)
            }
            _ => Ok(RowIntegrity::Intact),
        }
    }

    fn record_erasure(&self, target: &StateTarget<'_>) -> Result<(), StorageError> {
        state_file::record_erasure(&self.stores, target)
    }

    fn count_rows(&self, target: &StateTarget<'_>) -> Result<u64, StorageError> {
        state_file::count_rows(&self.stores, target, self)
    }

    fn has_objects_below(&self, target: &StateTarget<'_>) -> Result<bool, StorageError> {
        let address = target.location.path.as_str();
        let (store, prefix) = self.stores.get(address)?;
        read::has_objects_below(store, prefix).map_err(StorageError::io("read", address))
    }

    fn is_delta_log(&self, target: &StateTarget<'_>) -> Result<bool, StorageError> {
        let address = target.location.path.as_str();
        let (store, log) = self.stores.get(address)?;
        read::is_delta_log(store, log).map_err(StorageError::io("read", address))
    }
}

/// The part of an address after the bucket.
pub(crate) fn key(address: &str) -> &str {
    let inside = address
        .split_once("://")
        .map_or(address, |(_, inside)| inside);
    inside.split_once('/').map_or("", |(_, key)| key)
}

/// Waits for the result of a request to a store.
pub(crate) fn wait<T: Send + 'static>(
    request: impl Future<Output = object_store::Result<T>> + Send + 'static,
) -> io::Result<T> {
    runi_io::runtime::wait(request)?.map_err(to_io_error)
}
