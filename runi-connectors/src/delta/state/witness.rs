//! Describes a table as the commit of its state has left it.

use super::StateNumber;
use crate::delta::cache::TableSnapshot;
use crate::delta::checksum::RowChecksum;
use crate::delta::data_file::live_rows;
use crate::delta::file_statistics::FileStatistics;
use deltalake_core::DeltaResult;
use deltalake_core::kernel::{Action, DeletionVectorDescriptor, LogicalFileView};
use deltalake_core::table::state::DeltaTableState;
use runi_io::dataset::{DatasetState, RowIntegrity};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::sync::Arc;

/// The number of the latest states that are kept for restores.
const RETAINED_STATES: usize = 300;

/// As [`RETAINED_STATES`], for the batches of a stream and for large states.
const RETAINED_LARGE_STATES: usize = 20;

const LARGE_STATE_BYTES: usize = 16 * 1024;

/// One commit deletes at most this many states, so that it stays fast when the limit drops.
const MAX_RETIRED: usize = 2;

/// The number of versions between the states that stay until the log expires.
const RESTORE_POINT_INTERVAL: u64 = 100;

/// The content of [`DatasetState::witness`].
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::delta) struct Witness {
    pub(in crate::delta) number: StateNumber,
    /// The version that has committed the state.
    pub(super) version: u64,
    pub(super) contents: TableContents,
    /// The [checksum](crate::delta::checksum) of the rows, if it is known.
    pub(in crate::delta) checksum: Option<RowChecksum>,
    /// The [`file_digest`] of a file that no version from before the latest change of rows has.
    pub(in crate::delta) added_file: Option<u64>,
    /// What other tools had done before this commit, if it is not a load and so cannot resolve that.
    pub(in crate::delta) unresolved: RowIntegrity,
    /// The latest states, oldest first. Later commits delete them.
    recent_states: Vec<StateNumber>,
    /// Whether the state was larger than [`LARGE_STATE_BYTES`] when it was last measured.
    is_large: bool,
}

impl Witness {
    pub(in crate::delta) fn of(state: &DatasetState) -> Option<Self> {
        serde_json::from_str(state.witness.as_deref()?).ok()
    }

    /// Records that another tool has changed the rows, so that no commit builds on their checksum.
    pub(super) fn discard_checksum(state: &mut DatasetState) {
        if let Some(mut witness) = Self::of(state) {
            witness.checksum = None;
            state.witness = Some(witness.encode());
        }
    }

    /// The integrity of the table right after the commit.
    pub(super) fn integrity(&self) -> RowIntegrity {
        match self.unresolved {
            RowIntegrity::Emptied => RowIntegrity::Diverged,
            unresolved => unresolved,
        }
    }

    /// The files of `version`, if it has committed this witness.
    pub(super) fn contents_at(&self, version: u64) -> Option<TableContents> {
        (self.version == version).then_some(self.contents)
    }

    /// Describes the table that `actions` leave, and chooses the number of its state. `found` is
    /// `None` for a new table, and `current` is its state.
    pub(in crate::delta) async fn after(
        found: Option<&TableSnapshot>,
        current: Option<&DatasetState>,
        actions: &[Action],
    ) -> DeltaResult<Self> {
        let version = found.map_or(0, |found| found.version() + 1);
        let current_number = found.and_then(|found| found.state_number);

        let mut removed = HashSet::new();
        for action in actions {
            if let Action::Remove(file) = action {
                removed.insert(file.path.as_str());
            }
        }

        // The previous witness says nothing about the files that survive a removal.
        let previous = current.and_then(Self::of).filter(|_| removed.is_empty());
        let mut contents = match found {
            Some(found) => {
                let known = previous.as_ref();
                let known = known.and_then(|previous| previous.contents_at(found.version()));
                match known {
                    Some(contents) => contents,
                    None => TableContents::without(found.files().await?, &removed),
                }
            }
            None => TableContents::default(),
        };

        // The file of a restored state is also in the versions that were undone.
        let mut added_file = previous
            .filter(|previous| Some(previous.number) == current_number)
            .and_then(|previous| previous.added_file);
        for action in actions {
            if let Action::Add(file) = action {
                let rows = FileStatistics::new(file.stats.as_deref()).rows();
                contents.insert(&file.path, file.deletion_vector.as_ref(), rows);
                added_file = Some(file_digest(&file.path, file.deletion_vector.as_ref()));
            }
        }

        Ok(Self {
            number: StateNumber::next(current_number, version),
            version,
            contents,
            checksum: None,
            added_file,
            unresolved: RowIntegrity::Intact,
            recent_states: Vec::new(),
            is_large: false,
        })
    }

    /// Takes over the recent states of the `current` one. Returns those that drop out of them, to be
    /// deleted after the commit.
    pub(in crate::delta) fn retire_states(
        &mut self,
        current: Option<&DatasetState>,
        is_stream: bool,
    ) -> Vec<StateNumber> {
        let is_restore_point = self.version.is_multiple_of(RESTORE_POINT_INTERVAL);
        if let Some(current) = current
            && let Some(previous) = Self::of(current)
        {
            // Measuring a large state takes time, so that is not repeated for each load.
            self.is_large = previous.is_large && !is_restore_point
                || current.encode().len() > LARGE_STATE_BYTES;
            self.recent_states = previous.recent_states;

            // A state that also belongs to later versions, such as a compaction, expires with them.
            if previous.version + 1 != self.version {
                self.recent_states
                    .retain(|number| *number != previous.number);
            }
        }
        if is_stream || !is_restore_point {
            self.recent_states.push(self.number);
        }

        let limit = if is_stream || self.is_large {
            RETAINED_LARGE_STATES
        } else {
            RETAINED_STATES
        };
        let excess = self.recent_states.len().saturating_sub(limit);
        self.recent_states
            .drain(..excess.min(MAX_RETIRED))
            .collect()
    }

    pub(in crate::delta) fn encode(&self) -> Arc<str> {
        // Serializing numbers cannot fail.
        serde_json::to_string(self).unwrap_or_default().into()
    }
}

/// A summary of the files of a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TableContents {
    /// The wrapping sum of each [`file_digest`].
    pub(super) digest: u64,
    /// A file without statistics counts as one row.
    pub(super) rows: u64,
}

impl TableContents {
    /// Summarizes all files of a version but the `removed` ones.
    pub(super) fn without(state: &DeltaTableState, removed: &HashSet<&str>) -> Self {
        let mut contents = Self::default();
        for file in state.log_data().iter() {
            if !removed.contains(&*file.path()) {
                contents.insert_listed(&file);
            }
        }
        contents
    }

    fn insert_listed(&mut self, file: &LogicalFileView) {
        let rows = file.num_records().map(|rows| rows as u64);
        let vector = file.deletion_vector_descriptor();
        self.insert(&file.path(), vector.as_ref(), rows);
    }

    fn insert(&mut self, path: &str, vector: Option<&DeletionVectorDescriptor>, rows: Option<u64>) {
        let rows = rows.map_or(1, |rows| live_rows(rows, vector));
        self.digest = self.digest.wrapping_add(file_digest(path, vector));
        self.rows = self.rows.saturating_add(rows);
    }
}

/// Identifies a data file together with its deletion vector.
pub(super) fn file_digest(path: &str, vector: Option<&DeletionVectorDescriptor>) -> u64 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(path.as_bytes());
    if let Some(vector) = vector {
        hasher.update(vector.path_or_inline_dv.as_bytes());
    }

    let mut first = [0; 8];
    hasher.finalize_xof().fill(&mut first);
    u64::from_be_bytes(first)
}
