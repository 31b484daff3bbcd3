//! Divides a source into splits, which the executors of a distributed run read independently.
//!
//! ```text
//! driver      snapshot, files_to_index
//! executors   index_file      serial for each file: finds record boundaries, and hashes the file
//! driver      splits
//! executors   read_split      in parallel, any number of times
//! driver      accept_report   once for each split that was read
//! driver      SourceReader::finish
//! ```
//!
//! Each executor opens the source itself, restricted to the driver's [`SourceSnapshot`].

use super::{DataFile, DecodedBatch};
use crate::error::StorageError;
use crate::payload::Payload;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The files that the driver has found for a source, in the order of their rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSnapshot {
    /// The version of a Delta table.
    pub table_version: Option<u64>,
    /// Without the files that were pruned, or that an earlier run has read.
    pub files: Vec<SnapshotFile>,
    /// What else the driver has found out and the files do not tell, such as the partition values
    /// and deletion vectors in the log of a table.
    pub details: Option<Payload>,
}

impl SourceSnapshot {
    /// Picks the files of the snapshot from those that `source` has now.
    ///
    /// # Errors
    /// As [`SnapshotFile::verify`].
    pub fn select(
        &self,
        source: &str,
        listed: Vec<DataFile>,
    ) -> Result<Vec<DataFile>, StorageError> {
        // Paths that are not UTF-8 can have the same name.
        let mut by_name: HashMap<Arc<str>, VecDeque<DataFile>> = HashMap::new();
        for file in listed {
            let name = Arc::clone(&file.name);
            by_name.entry(name).or_default().push_back(file);
        }

        let files = self.files.iter().map(|expected| {
            let found = by_name.get_mut(expected.name.as_str());
            expected.verify(source, found.and_then(VecDeque::pop_front))
        });
        files.collect()
    }
}

/// Identifies a version of a file in a way that does not depend on the machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// See [`DataFile::name`].
    pub name: String,
    /// The stored size.
    pub bytes: u64,
    /// In microseconds since 1970, if the storage reports it.
    pub modified_at: Option<i64>,
    /// See [`Blob::shared_version`](super::Blob::shared_version).
    pub version: Option<String>,
}

impl SnapshotFile {
    #[must_use]
    pub fn of(file: &DataFile) -> Self {
        Self {
            name: file.name.to_string(),
            bytes: file.bytes,
            modified_at: file.modified_at().map(|time| time.timestamp_micros()),
            version: file.shared_version(),
        }
    }

    /// Returns the file that was `found` in the place of this one, under the driver's name for it.
    ///
    /// # Errors
    /// [`StorageError::Changed`] if there is none, or it is another version or a copy.
    pub fn verify(&self, source: &str, found: Option<DataFile>) -> Result<DataFile, StorageError> {
        let renamed = found.map(|mut file| {
            file.name = self.name.as_str().into();
            file
        });
        renamed
            .filter(|file| Self::of(file) == *self)
            .ok_or_else(|| StorageError::Changed {
                source_name: source.to_owned(),
                file: self.name.clone(),
            })
    }
}

/// A unit of work: a file to index, or consecutive records of one file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSplit {
    /// The approximate stored size, for balancing tasks.
    pub bytes: u64,
    /// Valid for every reader of the same snapshot, even one that decodes other columns.
    pub position: Payload,
}

impl SourceSplit {
    /// One of [`SplitReader::files_to_index`]. Its position is `index`, that of `file` in its source.
    #[must_use]
    pub fn of_file(index: usize, file: &DataFile) -> Self {
        Self {
            bytes: file.bytes,
            position: index.into(),
        }
    }
}

/// The side of a [`SourceReader`](super::SourceReader) that a distributed run uses instead of
/// [`next`](super::SourceReader::next).
///
/// Reading all splits in order must return the same rows, malformed records, record numbers and line
/// numbers as a serial read. Afterwards, `finish` and `late_drift` must also return the same, without
/// reading the files on the driver.
pub trait SplitReader: Send + Sync {
    fn snapshot(&self) -> SourceSnapshot;

    /// The files that need a serial pass before [`Self::splits`]: text files that can be divided
    /// and are larger than `split_bytes`, and typed files whose content must be hashed.
    fn files_to_index(&self, split_bytes: u64) -> Vec<SourceSplit>;

    /// Reads one of [`Self::files_to_index`], and returns its index.
    ///
    /// # Errors
    /// If the file cannot be read, and [`StorageError::Interrupted`] once `interrupt` is set.
    fn index_file(
        &self,
        file: &SourceSplit,
        split_bytes: u64,
        interrupt: &AtomicBool,
    ) -> Result<Payload, StorageError>;

    /// The splits in the order of their rows, each of about `split_bytes` or less where the format
    /// allows it. `indexes` has one entry for each of [`Self::files_to_index`], in that order.
    ///
    /// # Errors
    /// If an index is missing or invalid, which is a bug.
    fn splits(
        &self,
        split_bytes: u64,
        indexes: Vec<Payload>,
    ) -> Result<Vec<SourceSplit>, StorageError>;

    /// Starts to read a split. This leaves no trace in the reader, so that tasks can run
    /// concurrently and be retried.
    ///
    /// # Errors
    /// If the file cannot be opened.
    fn read_split(&self, split: &SourceSplit) -> Result<Box<dyn SplitRows>, StorageError>;

    /// Records the result of [`SplitRows::finish`].
    ///
    /// # Errors
    /// If the report is invalid, which is a bug.
    fn accept_report(&self, report: &Payload) -> Result<(), StorageError>;
}

/// One read of a split.
pub trait SplitRows: Send {
    /// Decodes the next rows. `None` at the end.
    ///
    /// # Errors
    /// As [`SourcePiece::next_batch`](super::SourcePiece::next_batch).
    fn next_batch(&mut self) -> Result<Option<DecodedBatch>, StorageError>;

    /// Returns what the driver needs for the run log, such as digests and drift. Call it after the
    /// last batch.
    ///
    /// # Errors
    /// If the rest of the file cannot be read for its digest.
    fn finish(self: Box<Self>) -> Result<Payload, StorageError>;
}
