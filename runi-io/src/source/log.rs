//! Append-only logs in which each record has a fixed offset, such as Kafka topics.

use super::{OpenSource, ReadOptions, SourceSpec};
use crate::error::StorageError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A range of offsets for each partition. In a compacted log, a range may have gaps.
pub type PartitionOffsets = BTreeMap<i32, Range<u64>>;

/// Recognizes a record without its content, which may be sensitive. A log that was deleted and
/// created again has the same offsets, but other stamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordStamp {
    pub offset: u64,
    /// In milliseconds since 1970.
    pub timestamp: Option<i64>,
    /// The size of the value.
    pub bytes: u64,
}

/// Opens the logs of a connector.
pub trait LogSource: Debug + Send + Sync {
    /// Connects to the log of a source.
    ///
    /// # Errors
    /// When the connection settings are invalid.
    fn open_log(&self, spec: &SourceSpec<'_>) -> Result<Arc<dyn LogConnection>, StorageError>;
}

/// An open connection to a log. A stream keeps it from one batch to the next.
pub trait LogConnection: Debug + Send + Sync {
    /// The offsets that can be read now, with an empty range for each partition without records. If
    /// no partition extends beyond `known`, this first waits up to `wait` for new records.
    ///
    /// # Errors
    /// When the log does not exist, or cannot be reached.
    fn offsets(
        &self,
        known: &PartitionOffsets,
        wait: Duration,
    ) -> Result<PartitionOffsets, StorageError>;

    /// Reads the records at these offsets. Each batch holds records of one partition, in offset
    /// order. Its [`RawRecords`](crate::rows::RawRecords) give the partition and offset of each
    /// row.
    ///
    /// # Errors
    /// When the log cannot be reached, or has deleted some of the offsets.
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        offsets: &PartitionOffsets,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError>;

    /// The record that this connection has most recently read from each partition.
    fn last_read(&self) -> BTreeMap<i32, RecordStamp> {
        BTreeMap::new()
    }

    /// The last record in each range. A range without records has no entry.
    ///
    /// # Errors
    /// As [`LogConnection::read`].
    fn last_records(
        &self,
        _offsets: &PartitionOffsets,
    ) -> Result<BTreeMap<i32, RecordStamp>, StorageError> {
        Ok(BTreeMap::new())
    }
}
