//! The staging areas of distributed runs in an object store.
//!
//! An area is a prefix, so it has no directory whose removal would stop abandoned tasks. Instead,
//! its lease file is deleted first, and a writer that does not find this file after an upload
//! deletes its own object.

use super::write::{remove_object, upload_staged};
use super::{ObjectStores, wait};
use futures::{StreamExt, TryStreamExt};
use object_store::{ObjectMeta, ObjectStoreExt};
use runi_io::staging::{LEASE_FILE, StagingStore};
use runi_io::{StorageError, if_found};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::time::SystemTime;

#[derive(Debug)]
pub(crate) struct ObjectAreas(pub(crate) ObjectStores);

impl ObjectAreas {
    /// As [`StagingStore::put`], for the content of a file. `name` becomes the ID of the upload, so
    /// that the object can be committed like a staged one.
    pub(crate) fn upload(&self, area: &str, name: &str, file: File) -> Result<(), StorageError> {
        let (store, path) = self.0.get(&format!("{area}/{name}"))?;
        wait(upload_staged(store, path, name.to_owned(), file))
            .map_err(StorageError::io("write to", area))?;
        self.check_lease(area, name)
    }

    /// The size of an object, with its `ETag` or its modification time. `None` if it does not exist.
    pub(crate) fn version(&self, url: &str) -> Result<Option<String>, StorageError> {
        let (store, path) = self.0.get(url)?;
        let found = if_found(wait(async move { store.head(&path).await }))
            .map_err(StorageError::io("read", url))?;

        Ok(found.map(|found| {
            let modified = || found.last_modified.to_rfc3339();
            format!("{} {}", found.size, found.e_tag.unwrap_or_else(modified))
        }))
    }

    fn write(&self, area: &str, name: &str, bytes: Vec<u8>) -> Result<(), StorageError> {
        let (store, path) = self.0.get(&format!("{area}/{name}"))?;
        wait(async move { store.put(&path, bytes.into()).await })
            .map(drop)
            .map_err(StorageError::io("write to", area))
    }

    fn delete(&self, area: &str, name: &str) -> Result<(), StorageError> {
        let (_, path) = self.0.get(&format!("{area}/{name}"))?;
        remove_object(&self.0, area, path)
    }

    /// Deletes the new object `name` and fails if its area has been removed.
    fn check_lease(&self, area: &str, name: &str) -> Result<(), StorageError> {
        let (store, lease) = self.0.get(&format!("{area}/{LEASE_FILE}"))?;
        let found = if_found(wait(async move { store.head(&lease).await }))
            .map_err(StorageError::io("write to", area))?;
        if found.is_some() {
            return Ok(());
        }

        self.delete(area, name)?;
        let removed = io::Error::new(io::ErrorKind::NotFound, "the staging area was removed");
        Err(StorageError::io("write to", area)(removed))
    }
}

impl StagingStore for ObjectAreas {
    fn create(&self, area: &str) -> Result<(), StorageError> {
        self.write(area, LEASE_FILE, Vec::new())
    }

    fn put(&self, area: &str, name: &str, bytes: Vec<u8>) -> Result<(), StorageError> {
        self.write(area, name, bytes)?;
        self.check_lease(area, name)
    }

    fn get(&self, area: &str, name: &str) -> Result<Vec<u8>, StorageError> {
        let (store, path) = self.0.get(&format!("{area}/{name}"))?;
        wait(async move { store.get(&path).await?.bytes().await })
            .map(Vec::from)
            .map_err(StorageError::io("read from", area))
    }

    fn last_writes(&self, directory: &str) -> Result<BTreeMap<String, SystemTime>, StorageError> {
        let (store, prefix) = self.0.get(directory)?;
        let depth = prefix.parts().count();
        let objects: Vec<ObjectMeta> =
            wait(async move { store.list(Some(&prefix)).try_collect().await })
                .map_err(StorageError::io("read", directory))?;

        let mut last_writes = BTreeMap::new();
        for object in &objects {
            if let Some(area) = object.location.parts().nth(depth) {
                let written = SystemTime::from(object.last_modified);
                let name: &str = area.as_ref();
                let last = last_writes.entry(name.to_owned()).or_insert(written);
                *last = written.max(*last);
            }
        }
        Ok(last_writes)
    }

    fn remove(&self, area: &str) -> Result<(), StorageError> {
        self.delete(area, LEASE_FILE)?;

        let (store, prefix) = self.0.get(area)?;
        let delete_all = async move {
            let objects = store.list(Some(&prefix)).map_ok(|object| object.location);
            let mut results = store.delete_stream(objects.boxed());
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        };
        wait(delete_all).map_err(StorageError::io("remove", area))
    }
}
