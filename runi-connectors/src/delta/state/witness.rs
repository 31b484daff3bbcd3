//! Describes a table as the commit of its state has left it.

use super::StateNumber;
use crate::delta::cache::TableSnapshot;
use crate::delta::data_file::live_rows;
use crate::delta::file_statistics::FileStatistics;
use deltalake_core::kernel::{Action, DeletionVectorDescriptor, LogicalFileView};
use deltalake_core::table::state::DeltaTableState;
use runi_io::dataset::{DatasetState, RowIntegrity};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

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
    /// In milliseconds since 1970.
    pub(super) committed_at: i64,
    pub(super) contents: TableContents,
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

    /// Describes the table that `actions` leave, and chooses the number of its state. `found` is
    /// `None` for a new table, and `current` is its state.
    pub(in crate::delta) fn after(
        found: Option<&TableSnapshot>,
        current: Option<&DatasetState>,
        actions: &[Action],
    ) -> Self {
        let before = found.and_then(TableSnapshot::state);
        let version = before.map_or(0, |before| before.version() + 1);
        let previous = current.and_then(Self::of);

        let mut removed = HashSet::new();
        for action in actions {
            if let Action::Remove(file) = action {
                removed.insert(file.path.as_str());
            }
        }
        let (mut contents, mut added_file) = match before {
            Some(before) if removed.is_empty() => (
                TableContents::of(before, previous.as_ref()),
                previous.and_then(|previous| previous.added_file),
            ),
            Some(before) => (TableContents::without(before, &removed), None),
            None => (TableContents::default(), None),
        };

        for action in actions {
            if let Action::Add(file) = action {
                let rows = FileStatistics::new(file.stats.as_deref()).rows();
                contents.insert(&file.path, file.deletion_vector.as_ref(), rows);
                added_file = Some(file_digest(&file.path, file.deletion_vector.as_ref()));
            }
        }

        Self {
            number: StateNumber::next(found.and_then(|found| found.state_number), version),
            version,
            committed_at: chrono::Utc::now().timestamp_millis(),
            contents,
            added_file,
            unresolved: RowIntegrity::Intact,
            recent_states: Vec::new(),
            is_large: false,
        }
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

    pub(in crate::delta) fn encode(&self) -> String {
        // Serializing numbers cannot fail.
        serde_json::to_string(self).unwrap_or_default()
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
    /// The files are only read if the `witness` describes another version.
    pub(super) fn of(state: &DeltaTableState, witness: Option<&Witness>) -> Self {
        match witness {
            Some(witness) if witness.version == state.version() => witness.contents,
            _ => Self::without(state, &HashSet::new()),
        }
    }

    fn without(state: &DeltaTableState, removed: &HashSet<&str>) -> Self {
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
