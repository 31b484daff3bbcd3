//! Object stores: Amazon S3 and compatible ones, Google Cloud Storage and Azure, and files on web
//! servers.

mod errors;
mod partitions;
mod parts;
mod precedence;
mod read;
mod stores;
mod transport;
mod write;

pub(crate) use errors::failed_request;
pub(crate) use read::table_file;
pub use stores::{ObjectStores, StoreSettings};
pub(crate) use write::upload;

use crate::common::partitioned;
use crate::common::staging::remote_staging;
use errors::to_io_error;
use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStoreExt, PutPayload};
use partitions::{ObjectPrefix, PrefixPlan};
use runi_formats::open_files;
use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee, MarkerStore, StateTarget};
use runi_io::sink::{CommitOutcome, SinkSpec, SinkWriter, TransactionalSink};
use runi_io::source::{DataFile, OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::ir::OBJECT_SCHEMES;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct ObjectStoreConnector {
    pub(crate) stores: ObjectStores,
}

/// A prepared commit in an object store.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ObjectCommit {
    Object(write::UploadPlan),
    Partitions(PrefixPlan),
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
        .with_markers(inner.clone())
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for ObjectStoreConnector {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        open_files(spec, read::list(&self.stores, spec)?, options)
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
        let prefix = Box::new(ObjectPrefix::new(
            &self.stores,
            &spec.location.path,
            !spec.mode.is_incremental(),
        ));
        partitioned::open(
            spec,
            target,
            prefix,
            remote_staging(&self.stores, spec, target)?,
        )
    }

    fn commit(&self, prepared: Vec<ObjectCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        prepared
            .into_iter()
            .map(|commit| match commit {
                ObjectCommit::Object(object) => object.commit(&self.stores),
                ObjectCommit::Partitions(partitions) => partitions.commit(&self.stores),
            })
            .collect()
    }
}

impl MarkerStore for ObjectStoreConnector {
    fn markers(&self, target: &StateTarget<'_>) -> Result<Vec<String>, StorageError> {
        let (store, directory) = self.stores.get(&target.marker_directory())?;
        let found: Vec<ObjectMeta> =
            wait(async move { store.list(Some(&directory)).try_collect().await })
                .map_err(StorageError::io("read", &target.location.path))?;
        Ok(found
            .iter()
            .filter_map(|marker| marker.location.filename().map(str::to_owned))
            .collect())
    }

    fn add_marker(&self, target: &StateTarget<'_>, marker: &str) -> Result<(), StorageError> {
        let (store, path) = self
            .stores
            .get(&format!("{}/{marker}", target.marker_directory()))?;
        wait(async move { store.put(&path, PutPayload::new()).await })
            .map(drop)
            .map_err(StorageError::io("write", &target.location.path))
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
