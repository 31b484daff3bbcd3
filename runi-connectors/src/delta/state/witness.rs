//! Describes a table as the commit of its state has left it.

use super::StateNumber;
use crate::delta::cache::TableSnapshot;
use crate::delta::data_file::live_rows;
use crate::delta::file_statistics::FileStatistics;
use deltalake_core::kernel::{Action, DeletionVectorDescriptor, LogicalFileView};
use deltalake_core::table::state::DeltaTableState;
use runi_io::dataset::DatasetState;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

/// The number of the latest short-lived states that are kept for restores.
const RETAINED_BATCHES: usize = 20;

/// States above this size are short-lived, because keeping one for each load takes quadratic space.
const LARGE_STATE_BYTES: usize = 16 * 1024;

/// The number of versions between the large states that are kept nonetheless.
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
    /// The latest short-lived states, oldest first. Later loads delete them.
    batch_states: Vec<StateNumber>,
}

impl Witness {
    pub(in crate::delta) fn of(state: &DatasetState) -> Option<Self> {
        serde_json::from_str(state.witness.as_deref()?).ok()
    }

    /// Describes the table that `actions` leave, and chooses the number of its state. `found` is
    /// `None` for a new table.
    pub(in crate::delta) fn after(found: Option<&TableSnapshot>, actions: &[Action]) -> Self {
        let before = found.and_then(TableSnapshot::state);
        let version = before.map_or(0, |before| before.version() + 1);

        let mut contents = TableContents::default();
        let mut removed = HashSet::new();
        for action in actions {
            match action {
                Action::Add(file) => {
                    let rows = FileStatistics::new(file.stats.as_deref()).rows();
                    contents.insert(&file.path, file.deletion_vector.as_ref(), rows);
                }
                Action::Remove(file) => _ = removed.insert(file.path.as_str()),
                _ => {}
            }
        }
        if let Some(before) = before {
            for file in before.log_data().iter() {
                if !removed.contains(&*file.path()) {
                    contents.insert_listed(&file);
                }
            }
        }

        Self {
            number: StateNumber::next(found.and_then(|found| found.state_number), version),
            version,
            committed_at: chrono::Utc::now().timestamp_millis(),
            contents,
            batch_states: Vec::new(),
        }
    }

    /// Takes over the short-lived states of the `previous` one: those of a stream's batches, and
    /// large ones. Returns the state that drops out of them, to be deleted after the commit.
    pub(in crate::delta) fn retire_batch(
        &mut self,
        previous: Option<&DatasetState>,
        is_stream: bool,
    ) -> Option<StateNumber> {
        let is_short_lived = is_stream
            || !self.version.is_multiple_of(RESTORE_POINT_INTERVAL)
                && previous.is_some_and(|state| state.encode().len() > LARGE_STATE_BYTES);

        if let Some(previous) = previous.and_then(Self::of) {
            self.batch_states = previous.batch_states;
            // A state that also belongs to later versions, such as a compaction, expires with them.
            if previous.version + 1 != self.version {
                self.batch_states
                    .retain(|number| *number != previous.number);
            }
        }

        self.batch_states
            .extend(is_short_lived.then_some(self.number));
        (self.batch_states.len() > RETAINED_BATCHES).then(|| self.batch_states.remove(0))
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
    pub(super) fn of(state: &DeltaTableState) -> Self {
        let mut contents = Self::default();
        for file in state.log_data().iter() {
            contents.insert_listed(&file);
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
