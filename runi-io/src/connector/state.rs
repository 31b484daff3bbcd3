//! Reads the state that a sink commits with its rows.

use crate::dataset::{DatasetState, StoredDataset};
use crate::error::StorageError;
use runi_model::ir::DataLocation;
use std::fmt::Debug;
use std::path::Path;

/// The directory for the state of files. Readers of tables skip names that start with `_`.
pub const STATE_DIRECTORY: &str = "_runi";

/// A dataset.
#[derive(Debug, Clone, Copy)]
pub struct StateTarget<'a> {
    /// The workspace.
    pub root: &'a Path,
    /// If each interval has its own file or table, the path still contains `${start}` or `${end}`.
    pub location: &'a DataLocation,
}

/// Stores one [`DatasetState`] per dataset. The connector's sink
/// writes it, as the module [`dataset`](crate::dataset) describes.
pub trait StateStore: Debug + Send + Sync {
    /// Returns the state, and how it relates to the rows. This must not write anything, and its
    /// cost should not depend on the number of rows.
    ///
    /// # Errors
    /// When the storage cannot be read. Missing or damaged state is not an error.
    fn load(&self, target: &StateTarget<'_>) -> Result<StoredDataset, StorageError>;

    /// Returns only the state. Every source is asked for it, and most are not datasets, so override
    /// this if [`StateStore::load`] would list or query their rows.
    ///
    /// # Errors
    /// As [`StateStore::load`].
    fn read_state(&self, target: &StateTarget<'_>) -> Result<Option<DatasetState>, StorageError> {
        Ok(self.load(target)?.state)
    }

    /// Counts the rows that a full refresh would delete.
    ///
    /// # Errors
    /// When the dataset exists but cannot be read.
    fn count_rows(&self, target: &StateTarget<'_>) -> Result<u64, StorageError>;
}
