//! Maintenance of tables that consist of files.

use super::state::StateTarget;
use crate::dataset::DatasetSpec;
use crate::error::StorageError;
use arrow::array::ArrayRef;
use arrow::datatypes::FieldRef;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Keeps a table efficient while a stream commits many small batches, and rewrites its columns. None
/// of this adds or deletes rows.
pub trait TableMaintenance: Debug + Send + Sync {
    /// Starts to compact recent small files in the background.
    ///
    /// # Errors
    /// When the table cannot be read.
    fn start_compaction(
        &self,
        target: &StateTarget<'_>,
        interrupt: &Arc<AtomicBool>,
    ) -> Result<Box<dyn PendingCompaction>, StorageError>;

    /// Deletes the versions that are older than the table's retention period.
    ///
    /// # Errors
    /// When the table cannot be changed.
    fn expire_versions(
        &self,
        target: &StateTarget<'_>,
        interrupt: &Arc<AtomicBool>,
    ) -> Result<(), StorageError>;

    /// Replaces the values of some columns in all rows, and commits them with the update of
    /// [`StoredDataset::plan_rewrite`](crate::dataset::StoredDataset::plan_rewrite). Each row still
    /// belongs to its load. The values of a partition column stay as they are.
    ///
    /// # Errors
    /// When the table cannot be changed, or a conversion fails. The table then stays as it is.
    fn rewrite_columns(
        &self,
        target: &StateTarget<'_>,
        dataset: &DatasetSpec,
        columns: &[ColumnRewrite],
        interrupt: &Arc<AtomicBool>,
    ) -> Result<(), StorageError>;
}

/// Maps the values of a column to as many new ones.
pub type ConvertValues = Box<dyn Fn(&ArrayRef) -> Result<ArrayRef, StorageError>>;

/// The new values of a stored column.
pub struct ColumnRewrite {
    /// The name of the column, and its new type.
    pub field: FieldRef,
    pub convert: ConvertValues,
}

/// A running compaction. Dropping it cancels it and removes its staged files.
pub trait PendingCompaction: Send {
    /// Whether [`PendingCompaction::commit`] would not have to wait.
    fn is_ready(&self) -> bool;

    /// Waits for the compacted files and commits them, unless their inputs have changed. `run_id`
    /// is the run that has just committed, whose signature then covers the new version.
    ///
    /// # Errors
    /// When the table cannot be changed.
    fn commit(self: Box<Self>, run_id: &str) -> Result<(), StorageError>;
}
