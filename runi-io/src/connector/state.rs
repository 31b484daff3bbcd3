//! Reads the state that a sink commits with its rows.

use crate::dataset::{DatasetState, RowIntegrity, StoredDataset};
use crate::error::StorageError;
use runi_model::interval::Interval;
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

/// The result of [`StateStore::read_state`].
#[derive(Debug, Default)]
pub enum StoredState {
    /// There is no sign of a state.
    #[default]
    Absent,
    /// It cannot be decoded, or the table's log names one that is missing.
    Lost,
    Found(Box<DatasetState>),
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

    /// As [`StateStore::load`], for a caller that only depends on these `intervals`. The loads of
    /// all others may be unverified. Override this if verifying them takes time for each one.
    ///
    /// # Errors
    /// As [`StateStore::load`].
    fn load_for(
        &self,
        target: &StateTarget<'_>,
        _intervals: &[Interval],
    ) -> Result<StoredDataset, StorageError> {
        self.load(target)
    }

    /// Returns only the state. Every source is asked for it, and most are not datasets, so override
    /// this if [`StateStore::load`] would list or query their rows.
    ///
    /// # Errors
    /// As [`StateStore::load`].
    fn read_state(&self, target: &StateTarget<'_>) -> Result<StoredState, StorageError> {
        let stored = self.load(target)?;
        if stored.has_lost_state() {
            return Ok(StoredState::Lost);
        }
        Ok(stored
            .state
            .map(Box::new)
            .map_or(StoredState::Absent, StoredState::Found))
    }

    /// Looks for the changes of other tools that [`StateStore::load`] does not detect, such as a
    /// deleted data file or an updated row. If each interval has its own output, only that of
    /// `interval` is checked.
    ///
    /// This can list all files or scan a table, so it is only called before a run is skipped as
    /// fresh. A sink makes the same check before it skips a load, and if it
    /// [must verify before writing](StoredDataset::needs_verification).
    ///
    /// # Errors
    /// When the storage cannot be read.
    fn verify_rows(
        &self,
        _target: &StateTarget<'_>,
        _interval: Option<Interval>,
    ) -> Result<RowIntegrity, StorageError> {
        Ok(RowIntegrity::Intact)
    }

    /// Records an erasure of rows from a file, or from the file or table of one interval. It is called
    /// before and after the rows are removed. `target` has the path with `${start}` or `${end}`.
    /// Override this if their state is stored apart from them, so that the erasure itself does not
    /// update it.
    ///
    /// # Errors
    /// When the state cannot be read or written.
    fn record_erasure(&self, _target: &StateTarget<'_>) -> Result<(), StorageError> {
        Ok(())
    }

    /// Counts the rows that a full refresh would delete.
    ///
    /// # Errors
    /// When the dataset exists but cannot be read.
    fn count_rows(&self, target: &StateTarget<'_>) -> Result<u64, StorageError>;

    /// The stored columns that a full refresh replaces with those of the sink, without Runi's
    /// metadata columns. Empty if the connector does not list them.
    ///
    /// # Errors
    /// When the dataset exists but cannot be read.
    fn replaced_columns(&self, _target: &StateTarget<'_>) -> Result<Vec<String>, StorageError> {
        Ok(Vec::new())
    }

    /// Whether an object store has a Delta log at the path of `target`. `false` if the user may
    /// neither list nor read it, and for other kinds of storage.
    ///
    /// # Errors
    /// When the store cannot be reached.
    fn is_delta_log(&self, _target: &StateTarget<'_>) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Whether an object store has any object below the path of `target`. `false` for other kinds
    /// of storage.
    ///
    /// # Errors
    /// When the objects cannot be listed.
    fn has_objects_below(&self, _target: &StateTarget<'_>) -> Result<bool, StorageError> {
        Ok(false)
    }
}
