//! Change data capture: a snapshot of a table, followed by its changes.

use super::{OpenSource, SourceSpec};
use crate::error::StorageError;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::sync::atomic::AtomicBool;

/// Change data capture (CDC) for the tables of a connector.
pub trait ChangeSource: Debug + Send + Sync {
    /// Connects to the change feed of a table. `writer_id` identifies the stream that consumes it.
    /// Each read of the feed fails unless all of the `keys` are unique in the table.
    ///
    /// # Errors
    /// When the server is unreachable, or is not configured for CDC.
    fn open_feed(
        &self,
        spec: &SourceSpec<'_>,
        writer_id: &str,
        keys: Vec<TargetKey>,
    ) -> Result<Box<dyn ChangeFeed>, StorageError>;
}

/// The columns of the source table by which a sink tells its rows apart.
#[derive(Debug, Clone)]
pub struct TargetKey {
    pub sink: String,
    pub columns: Vec<String>,
}

/// An open connection to the changes of a table. They come from a server-wide log, whose offsets
/// are in bytes.
pub trait ChangeFeed: Send {
    /// The current end offset of the log.
    ///
    /// # Errors
    /// When the server cannot be reached.
    fn end(&self) -> Result<u64, StorageError>;

    /// Checks whether other outputs have committed changes after `known`, or any changes if it is
    /// `None`. A new snapshot would discard the log that they need. Returns a description as a main
    /// clause.
    ///
    /// # Errors
    /// When the server cannot be reached.
    fn has_other_outputs(&self, known: Option<&FeedCursor>)
    -> Result<Option<String>, StorageError>;

    /// Reads the current rows of the table, and the cursor at which its changes start.
    ///
    /// # Errors
    /// When the server would not send the changes, or the contract does not allow the drift.
    fn snapshot(
        &self,
        spec: &SourceSpec<'_>,
        interrupt: &AtomicBool,
    ) -> Result<ChangeBatch, StorageError>;

    /// Reads the net changes of whole transactions after `from`. All outputs must have committed
    /// `from`.
    ///
    /// # Errors
    /// As [`ChangeFeed::snapshot`].
    fn changes(
        &self,
        spec: &SourceSpec<'_>,
        from: &FeedCursor,
        bounds: FeedLimits,
    ) -> Result<FeedUpdate, StorageError>;

    /// Lets the server discard the log before `cursor`. All outputs must have committed it.
    ///
    /// # Errors
    /// When the server cannot be reached, or another session reads the same changes.
    fn confirm(&self, cursor: &FeedCursor) -> Result<(), StorageError>;
}

/// How much one batch reads.
#[derive(Debug, Clone, Copy)]
pub struct FeedLimits {
    /// The highest offset to read.
    pub end: u64,
    /// The batch ends with the transaction that reaches this number of changes.
    pub changes: usize,
    /// The memory budget for the rows, in bytes.
    pub bytes: usize,
}

/// The checkpoint of a CDC stream in the server's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedCursor {
    /// The stream has all transactions that have committed before this offset.
    pub offset: u64,
    /// The time of the last change or snapshot, in microseconds since 1970. Later changes get later
    /// times, even if the clock of the server goes back.
    pub time: i64,
    /// A digest of everything that can change the rows without appearing in the log, such as the
    /// column types.
    pub table: String,
    /// Later transactions that the stream already has from its snapshot.
    pub included: Option<SnapshotTransactions>,
}

/// The transactions that a snapshot contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTransactions {
    /// All of them have committed before this offset.
    pub end: u64,
    /// All of them have an ID before this one.
    pub next: u32,
    /// The earlier IDs that were still open.
    pub open: Vec<u32>,
}

/// The result of [`ChangeFeed::changes`].
#[derive(Debug)]
pub enum FeedUpdate {
    Changes(Box<ChangeBatch>),
    /// A new snapshot is required. The string gives the reason as a main clause.
    Reload(String),
    /// The server has discarded the changes. The string gives the reason as a main clause.
    Lost(String),
}

/// The rows of a snapshot, or the net changes of some transactions.
#[derive(Debug)]
pub struct ChangeBatch {
    /// The deleted rows, marked by the field `_deleted`, followed by the inserted rows. An update
    /// is one of each. With the field `_committed_at`, this is repeated for each transaction.
    pub rows: OpenSource,
    pub count: u64,
    /// The cursor after these changes.
    pub cursor: FeedCursor,
    /// The bytes of the log that the server keeps for this stream.
    pub retained: u64,
    /// A warning for each stream that makes the server retain too much log. Each starts with its
    /// code.
    pub warnings: Vec<String>,
}
