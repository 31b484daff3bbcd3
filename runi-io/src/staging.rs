//! Encrypted intermediate data that the processes of a distributed run share.
//!
//! Every block has a random name, so attempts of a task never overwrite each other. Blocks are only
//! found through the receipts of tasks, never by listing the store.

mod directory;
mod lease;

pub use lease::StagingLease;
pub(crate) use lease::remove_listed_area;

use crate::connector::Connectors;
use crate::error::StorageError;
use crate::sealed::RunKey;
use runi_model::ir::{DataLocation, StorageFormat, is_bucket, scheme};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::SystemTime;
use uuid::Uuid;

/// The names of files that start with this are reserved for the lease of their area.
pub const LEASE_FILE: &str = "lease";

/// Stores staging areas. An area is a flat directory, or a prefix in an object store, that belongs
/// to one run. It is identified by its absolute path or its URL.
///
/// All methods report a failure of the storage as [`StorageError::Io`], after which tasks are
/// retried.
pub trait StagingStore: Debug + Send + Sync {
    /// Creates an area.
    ///
    /// # Errors
    /// If the storage is full or unreachable.
    fn create(&self, area: &str) -> Result<(), StorageError>;

    /// Creates a file, which other machines can read once this has returned.
    ///
    /// # Errors
    /// As [`StagingStore::create`]. Also if the area has been removed; it must not reappear.
    fn put(&self, area: &str, name: &str, bytes: Vec<u8>) -> Result<(), StorageError>;

    /// # Errors
    /// If the file does not exist, or the storage is unreachable.
    fn get(&self, area: &str, name: &str) -> Result<Vec<u8>, StorageError>;

    /// The names of the areas in `directory`, and when each last got a file, by the clock of the
    /// storage. The result may include other entries of the directory.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    fn last_writes(&self, directory: &str) -> Result<BTreeMap<String, SystemTime>, StorageError>;

    /// Removes an area with its files, if it exists.
    ///
    /// # Errors
    /// If a file cannot be removed.
    fn remove(&self, area: &str) -> Result<(), StorageError>;
}

/// The store of the area with this path or URL.
fn store_of(connectors: &Connectors, area: &str) -> Result<Arc<dyn StagingStore>, StorageError> {
    if scheme(area).is_none() {
        return Ok(Arc::new(directory::DirectoryStore));
    }

    // Connectors handle all file formats alike.
    let location = DataLocation::new(area, StorageFormat::Arrow);
    let store = connectors.get(&location)?.staging();
    store
        .filter(|_| is_bucket(area))
        .ok_or_else(|| StorageError::no_connector(&location))
}

/// Refers to a block in [`SharedStaging`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedBlock {
    name: String,
    /// The stored size.
    pub bytes: u64,
}

/// The staging area of a run, in any of its processes.
#[derive(Debug, Clone)]
pub struct SharedStaging {
    store: Arc<dyn StagingStore>,
    location: Arc<str>,
    key: RunKey,
}

impl SharedStaging {
    /// Opens the [`StagingLease::location`] of a run.
    ///
    /// # Errors
    /// If no connector supports the location.
    pub fn open(
        connectors: &Connectors,
        location: &str,
        key: RunKey,
    ) -> Result<Self, StorageError> {
        Ok(Self {
            store: store_of(connectors, location)?,
            location: location.into(),
            key,
        })
    }

    /// Whether the area is in an object store. If not, the executors share a disk with the driver.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        is_bucket(&self.location)
    }

    /// Encrypts and stores a block.
    ///
    /// # Errors
    /// As [`StagingStore::put`].
    pub fn put(&self, block: Vec<u8>) -> Result<StagedBlock, StorageError> {
        let name = Uuid::new_v4().simple().to_string();
        let sealed = self.key.seal(block, name.as_bytes());
        let sealed = sealed.map_err(StorageError::io("encrypt", &name))?;

        let bytes = sealed.len() as u64;
        self.store.put(&self.location, &name, sealed)?;
        Ok(StagedBlock { name, bytes })
    }

    /// Reads and decrypts a block.
    ///
    /// # Errors
    /// As [`StagingStore::get`], and if the block was modified.
    pub fn get(&self, block: &StagedBlock) -> Result<Vec<u8>, StorageError> {
        let sealed = self.store.get(&self.location, &block.name)?;
        let opened = self.key.open(sealed, block.name.as_bytes());
        opened.map_err(StorageError::io("read the staging file", &block.name))
    }
}

/// Refers to a large value that many tasks need, so that they do not each carry a copy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Broadcast<T>(StagedBlock, PhantomData<T>);

impl<T: Serialize + DeserializeOwned> Broadcast<T> {
    /// # Errors
    /// As [`SharedStaging::put`].
    pub fn new(value: &T, staging: &SharedStaging) -> Result<Self, StorageError> {
        let encoded = serde_json::to_vec(value);
        let encoded = encoded.map_err(StorageError::context("cannot stage a value"))?;
        Ok(Self(staging.put(encoded)?, PhantomData))
    }

    /// # Errors
    /// As [`SharedStaging::get`].
    pub fn load(&self, staging: &SharedStaging) -> Result<T, StorageError> {
        serde_json::from_slice(&staging.get(&self.0)?)
            .map_err(StorageError::context("cannot read a staged value"))
    }
}
