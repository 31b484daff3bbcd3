//! Table maintenance that a stream performs between its batches.

use super::state::StateTarget;
use crate::error::StorageError;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Keeps a table efficient while a stream commits many small batches. None of this changes rows.
pub trait TableMaintenance: Debug + Send + Sync {
    /// Deletes a checkpoint that later ones have superseded.
    ///
    /// # Errors
    /// When the table cannot be changed.
    fn delete_checkpoint(&self, target: &StateTarget<'_>, id: i64) -> Result<(), StorageError>;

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
}

/// A running compaction. Dropping it cancels it and removes its staged files.
pub trait PendingCompaction: Send {
    /// Whether [`PendingCompaction::commit`] would not have to wait.
    fn is_ready(&self) -> bool;

    /// Waits for the compacted files and commits them, unless their inputs have changed.
    ///
    /// # Errors
    /// When the table cannot be changed.
    fn commit(self: Box<Self>) -> Result<(), StorageError>;
}
