//! Tables that tell how their rows change.

use super::{OpenSource, SourceSpec};
use crate::error::StorageError;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::sync::atomic::AtomicBool;

/// Change data capture (CDC) for the tables of a connector.
pub trait ChangeSource: Debug + Send + Sync {
    /// Connects to the change feed of a table. `writer_id` identifies the stream that consumes it.
    ///
    /// # Errors
    /// When the server is unreachable, or is not configured for CDC.
    fn open_feed(
        &self,
        spec: &SourceSpec<'_>,
        writer_id: &str,
    ) -> Result<Box<dyn ChangeFeed>, StorageError>;
}

/// An open connection to the changes of a table. They are in a log of the whole server, whose
/// offsets count bytes.
pub trait ChangeFeed: Send {
    /// The offset at which the log ends now.
    ///
    /// # Errors
    /// When the server cannot be reached.
    fn end(&self) -> Result<u64, StorageError>;

    /// A main clause, if outputs have committed changes after `known`, or any without it. A
    /// snapshot would take the log away from them.
    ///
    /// # Errors
    /// When the server cannot be reached.
    fn has_other_outputs(&self, known: Option<&FeedCursor>)
    -> Result<Option<String>, StorageError>;

    /// All rows of the table as they are now, and the place from which their changes follow.
    ///
    /// # Errors
    /// When the server would not send the changes, or the contract does not allow the drift.
    fn snapshot(
        &self,
        spec: &SourceSpec<'_>,
        interrupt: &AtomicBool,
    ) -> Result<ChangeBatch, StorageError>;

    /// What some whole transactions after `from` have changed together. All outputs must have
    /// committed `from`.
    ///
    /// # Errors
    /// As [`ChangeFeed::snapshot`].
    fn changes(
        &self,
        spec: &SourceSpec<'_>,
        from: &FeedCursor,
        bounds: FeedLimits,
    ) -> Result<FeedUpdate, StorageError>;

    /// Lets the server forget what comes before `cursor`. All outputs must have committed it.
    ///
    /// # Errors
    /// When the server cannot be reached, or another session reads the same changes.
    fn confirm(&self, cursor: &FeedCursor) -> Result<(), StorageError>;
}

/// How much one batch reads.
#[derive(Debug, Clone, Copy)]
pub struct FeedLimits {
    /// The offset at which it ends at the latest.
    pub end: u64,
    /// It ends with the transaction in which it reaches this number of changes.
    pub changes: usize,
    /// The memory for its rows.
    pub bytes: usize,
}

/// The place up to which a stream has the changes of a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedCursor {
    /// The stream has all transactions that have committed before this offset.
    pub offset: u64,
    /// The digest of everything that can change the rows without a trace in the log, such as the
    /// types of the columns.
    pub table: String,
    /// The later transactions that it has too, because they are in its snapshot.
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

#[derive(Debug)]
pub enum FeedUpdate {
    Changes(Box<ChangeBatch>),
    /// Only a new snapshot gives the right rows. The text is a main clause that tells why.
    Reload(String),
    /// The server does not have the changes any more. The text is a main clause.
    Lost(String),
}

#[derive(Debug)]
pub struct ChangeBatch {
    /// First the rows that are gone, with the field `_deleted`, and then the new ones. An update is
    /// one of each.
    pub rows: OpenSource,
    pub count: u64,
    /// The place after them.
    pub cursor: FeedCursor,
    /// The bytes of the log that the server keeps for this stream.
    pub retained: u64,
    /// One for each stream for which it keeps so much that somebody should know. Each begins with
    /// its code.
    pub warnings: Vec<String>,
}
