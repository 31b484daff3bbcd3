//! Permanent removal of a data subject's rows from a table.

use crate::error::StorageError;
use arrow::array::RecordBatch;
use arrow::buffer::BooleanBuffer;
use chrono::{DateTime, Utc};
use runi_model::ir::DataLocation;
use serde::Serialize;
use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Selects the rows of a data subject.
pub trait ErasureFilter: Send {
    /// The columns that identify the subject.
    fn columns(&self) -> Vec<&String>;

    /// Whether [`ErasureFilter::match_rows`] needs this column to decide.
    fn needs(&self, column: &str) -> bool;

    /// Whether a column may identify the subject in the rows that earlier code has written. Matches
    /// in such a column are only reported.
    fn suspects(&self, column: &str) -> bool;

    /// Classifies each row. A column may be missing, or have its values as strings.
    ///
    /// # Errors
    /// After an interrupt, and when a value cannot be converted to a string.
    fn match_rows(&mut self, batch: &RecordBatch) -> Result<RowMatches, StorageError>;
}

/// The table that an [`Eraser`] works on.
#[derive(Clone, Copy)]
pub struct ErasureSpec<'a> {
    /// The workspace.
    pub root: &'a Path,
    pub location: &'a DataLocation,
    pub interrupt: &'a Arc<AtomicBool>,
    /// Versioned tables call this after they are locked and before they delete old versions, which
    /// an incremental reader may still need. An error cancels the erasure.
    pub before_purge: &'a dyn Fn() -> Result<(), StorageError>,
}

/// Deletes rows in place. Plain files do not need this, because the engine rewrites them.
pub trait Eraser: Debug + Send + Sync {
    /// Counts the matching rows. A missing table has none.
    ///
    /// # Errors
    /// When the table exists but cannot be read.
    fn search(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError>;

    /// Deletes the matching rows atomically, and counts them.
    ///
    /// # Errors
    /// When the table cannot be changed, or a run is writing to it.
    fn erase(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError>;

    /// When the oldest data file of any version of the table was written. `None` if it has no files
    /// or no versions.
    ///
    /// # Errors
    /// When the table exists but cannot be read.
    fn oldest_data_file(
        &self,
        _spec: &ErasureSpec<'_>,
    ) -> Result<Option<DateTime<Utc>>, StorageError> {
        Ok(None)
    }

    /// Tells the user where the system retains deleted rows, such as in a write-ahead log.
    fn retention_note(&self, _location: &DataLocation) -> Option<&'static str> {
        None
    }
}

/// The result of an [`ErasureFilter`], with one bit per row.
pub struct RowMatches {
    pub own: BooleanBuffer,
    /// The rows that mention the data subject, but may describe someone else.
    pub shared: BooleanBuffer,
}

/// Counts of the rows in a location that relate to a data subject.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct ErasureMatches {
    pub rows: u64,
    /// The rows in earlier versions of a Delta table, or masked by a deletion vector.
    pub old_rows: u64,
    /// The rows that mention the subject, but may describe someone else. They are not erased.
    pub shared_rows: u64,
    /// Whether earlier versions of a Delta table have such rows.
    #[serde(skip)]
    pub has_old_shared_rows: bool,
    /// Whether a path in the Delta log identifies the subject.
    #[serde(skip)]
    pub is_in_paths: bool,
}

impl ErasureMatches {
    pub fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.old_rows += other.old_rows;
        self.shared_rows += other.shared_rows;
        self.has_old_shared_rows |= other.has_old_shared_rows;
        self.is_in_paths |= other.is_in_paths;
    }

    /// Counts the matches of a batch, and returns the subject's own rows.
    pub fn count(&mut self, row_matches: RowMatches) -> arrow::buffer::BooleanBuffer {
        self.rows += row_matches.own.count_set_bits() as u64;
        self.shared_rows += row_matches.shared.count_set_bits() as u64;
        row_matches.own
    }

    #[must_use]
    pub fn own(&self) -> u64 {
        self.rows + self.old_rows
    }
}
