//! Pins the files and the table version of each source for the duration of a run.

use super::{DataFile, SourceSpec};
use crate::error::StorageError;
use runi_model::ir::DataLocation;
use runi_model::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The files of a source at one point in time.
#[derive(Debug, Clone)]
pub struct FileListing {
    /// Where they were found, after any redirect.
    pub location: DataLocation,
    /// Sorted by path.
    pub files: Vec<DataFile>,
}

/// What each source of a run consists of. A run can open a source several times, and matches the
/// rows of these readers by position, so they must all see the same input.
#[derive(Debug, Default)]
pub struct SourcePins {
    /// By view name.
    listings: Mutex<BTreeMap<String, FileListing>>,
    /// The ID and the version of each table, by view name.
    tables: Mutex<BTreeMap<String, (String, u64)>>,
}

impl SourcePins {
    /// Makes all readers of `source` use this `listing`.
    pub fn pin_files(&self, source: &str, listing: FileListing) {
        lock(&self.listings).insert(source.to_owned(), listing);
    }
}

impl SourceSpec<'_> {
    /// The files that the run has pinned for this source. The first call pins those that `list` finds.
    ///
    /// # Errors
    /// Those of `list`, and [`StorageError::Changed`] if the pinned files are at another location.
    pub fn pinned_files(
        &self,
        list: impl FnOnce() -> Result<Vec<DataFile>, StorageError>,
    ) -> Result<Vec<DataFile>, StorageError> {
        let Some(pins) = self.pins else {
            return list();
        };

        let pinned = lock(&pins.listings).get(self.name).cloned();
        let listing = match pinned {
            Some(listing) if listing.location == *self.location => listing,
            // A source tries the outputs of its environment first, where there are usually no files.
            Some(_) => return list().and(Err(self.changed())),
            None => {
                let listing = FileListing {
                    location: self.location.clone(),
                    files: list()?,
                };
                // Another reader may have pinned its listing meanwhile.
                let mut listings = lock(&pins.listings);
                let pinned = listings.entry(self.name.to_owned()).or_insert(listing);
                pinned.clone()
            }
        };
        Ok(listing.files)
    }

    /// The version that the run has pinned for this source. The first call pins the `current` one.
    ///
    /// # Errors
    /// [`StorageError::Changed`] if it belongs to a table with another ID.
    pub fn pinned_version(&self, table_id: &str, current: u64) -> Result<u64, StorageError> {
        let Some(pins) = self.pins else {
            return Ok(current);
        };

        let mut tables = lock(&pins.tables);
        let (pinned_id, version) = tables
            .entry(self.name.to_owned())
            .or_insert_with(|| (table_id.to_owned(), current));
        if pinned_id != table_id {
            return Err(self.changed());
        }
        Ok(*version)
    }

    fn changed(&self) -> StorageError {
        StorageError::Changed {
            source_name: self.name.to_owned(),
            file: self.location.path.clone(),
        }
    }
}
