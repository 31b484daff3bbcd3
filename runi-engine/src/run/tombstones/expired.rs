//! Checks the changes of a history that are older than what its table remembers.
//!
//! A table leaves out a version that changes nothing, and a delete of a row that is already gone.
//! Once they have expired, it is unknown how long an older change lasts. But a snapshot repeats its
//! old rows in every run, so these changes are compared with the stored versions before they are
//! rejected.

use super::set::Tombstones;
use super::table::{CollectedChanges, HistoryTable};
use super::writer::RowChange;
use crate::run::since::Position;
use arrow::array::RecordBatch;
use runi_io::StorageError;

pub(super) struct ExpiredChanges(CollectedChanges);

impl ExpiredChanges {
    pub(super) fn new(table: HistoryTable) -> Self {
        Self(CollectedChanges::new(table))
    }

    /// Collects those `changes` of `batch` that may be older than an expired one.
    pub(super) fn add(
        &mut self,
        batch: &RecordBatch,
        changes: &[RowChange],
        stored: &Tombstones,
    ) -> Result<(), StorageError> {
        let is_old = |change: &RowChange| {
            stored.is_expired(change.position) || stored.precedes_expired_version(change.position)
        };
        self.0.add(batch, changes, is_old)
    }

    /// Whether an expired change might have ended one of the collected ones. Reads the table if
    /// there are any.
    pub(super) fn are_in_doubt(self, stored: &Tombstones) -> Result<bool, StorageError> {
        let CollectedChanges { table, mut changes } = self.0;
        if changes.is_empty() {
            return Ok(false);
        }

        // A change that alters a version may be followed by an expired start that restores it.
        let mut is_in_doubt = false;
        let is_readable = table.scan(&mut |version| {
            let (start, end) = (version.start, version.end.max(version.start));
            let covered = changes.range((version.key, start)..(version.key, end));
            let covered: Vec<(u64, Position)> = covered.map(|(change, _)| *change).collect();
            for (key, position) in covered {
                let is_same = changes.remove(&(key, position)) == Some(Some(version.values));
                is_in_doubt |= !is_same && stored.precedes_expired_version(position);
            }
        })?;

        // The others fall between versions, where only a delete can be missing.
        let mut others = changes.iter();
        Ok(is_in_doubt
            || !is_readable
            || others
                .any(|((_, position), values)| values.is_some() && stored.is_expired(*position)))
    }
}
