//! Finds out which writers have loaded intervals into a table.

use super::DeltaSinkTable;
use super::cache::TableSnapshot;
use super::file_statistics::FileStatistics;
use super::old_files::ListedFile;
use runi_io::StorageError;
use runi_io::dataset::{LOAD_COLUMN, LoadId, LoadSeries};
use std::collections::BTreeSet;

impl DeltaSinkTable {
    /// The series of the load IDs in the table. A file is only read if its statistics allow several.
    pub(super) fn stored_series(
        &self,
        found: Option<&TableSnapshot>,
    ) -> Result<BTreeSet<LoadSeries>, StorageError> {
        let mut series = BTreeSet::new();
        let state = self.files_of(found)?;
        let Some(state) = state.filter(|state| state.schema().field(LOAD_COLUMN).is_some()) else {
            return Ok(series);
        };

        let mut mixed = Vec::new();
        for file in state.log_data().iter() {
            let bounds = FileStatistics::new(file.stats().as_deref()).integer_bounds(LOAD_COLUMN);
            match bounds.map(|bounds| bounds.map(|load| LoadId(load).series())) {
                Some([lowest, highest]) if lowest == highest => _ = series.insert(lowest),
                _ => mixed.push(ListedFile::of(&file)),
            }
        }

        for file in self.old_files(mixed)? {
            series.extend(file.series(&self.sink)?);
        }
        Ok(series)
    }
}
