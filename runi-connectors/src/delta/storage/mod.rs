//! The files of a table: on the local disk, or in an object store.

mod local;
mod object;

use crate::common::staging::StagedUploads;
use runi_io::StorageError;
use runi_io::path::FileId;
use runi_io::source::DataFile;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::path::{Path, PathBuf};

/// A staged file on the local disk, and its name in the table.
pub(crate) type FilePlacement = (PathBuf, String);

/// Distinguishes an entry of the log from others with the same version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum EntryId {
    File(FileId),
    /// The version of an object, as its store calls it.
    Object(String),
}

/// Every method can be called again after an error, also by another process.
pub(super) trait TableStorage: Debug + Send + Sync {
    /// Rejects a place with files that is not a table. Maintenance of the table, such as a vacuum,
    /// would delete these files.
    fn check_empty(&self) -> Result<(), StorageError>;

    /// Whether the log has no entry.
    fn is_new(&self) -> Result<bool, StorageError>;

    /// `None` if the log does not have this version.
    fn entry(&self, version: u64) -> Result<Option<EntryId>, StorageError>;

    /// Creates the log if it is missing.
    fn create_log(&self) -> Result<(), StorageError>;

    /// Does now whatever could prevent the commit later. Readers see no change.
    fn prepare(&self, entry: &Path, files: &[FilePlacement]) -> Result<(), StorageError>;

    /// A data file with this number of bytes.
    fn open(&self, name: &str, bytes: u64) -> Result<DataFile, StorageError>;

    /// Whether the table has this file.
    fn has(&self, name: &str) -> Result<bool, StorageError>;

    /// Puts staged files into the table. Readers ignore them until a commit. Returns false if one
    /// of them is lost.
    fn place(&self, files: &[FilePlacement]) -> Result<bool, StorageError>;

    /// Takes the files out of a table that has not accepted them.
    fn withdraw(&self, files: &[FilePlacement]) -> Result<(), StorageError>;

    /// Creates an entry of the log from a staged file. Returns false if it exists already. All
    /// `files` are durable before.
    fn commit(
        &self,
        version: u64,
        entry: &Path,
        files: &[FilePlacement],
    ) -> Result<bool, StorageError>;

    /// Makes a commit durable.
    fn sync(&self, version: u64) -> Result<(), StorageError>;

    /// Removes incomplete checkpoints of killed processes.
    fn remove_parts(&self, version: u64) -> Result<(), StorageError>;
}

pub(super) fn storage(table: &Path) -> Box<dyn TableStorage + '_> {
    match runi_io::path::remote_address(table) {
        Some(address) => Box::new(object::ObjectTableStorage(address)),
        None => Box::new(local::LocalTableStorage(table)),
    }
}

/// Deletes files that a table did not get.
///
/// # Errors
/// When the store cannot delete them.
pub(crate) fn withdraw(table: &Path, files: &[FilePlacement]) -> Result<(), StorageError> {
    storage(table).withdraw(files)
}

fn not_empty(table: &Path, name: &str) -> StorageError {
    let why =
        format!("the directory contains `{name}` and is not a Delta table; use an empty directory");
    StorageError::io("write", table)(std::io::Error::new(
        std::io::ErrorKind::DirectoryNotEmpty,
        why,
    ))
}

/// Data files in an object store that no commit refers to yet.
#[derive(Debug)]
pub(super) struct UploadedFiles {
    pub(super) table: PathBuf,
    pub(super) files: Vec<FilePlacement>,
}

impl StagedUploads for UploadedFiles {
    fn withdraw(&self) -> Result<(), StorageError> {
        withdraw(&self.table, &self.files)
    }
}
