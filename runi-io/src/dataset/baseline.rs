//! Which parts of the stored state a run builds on.

use super::{
    DatasetLayout, DatasetSpec, DatasetState, Fingerprint, Resolution, RowIntegrity, StoredDataset,
    StoredTombstones, WriterState,
};
use serde::{Deserialize, Serialize};

/// Whether the rows still contain the loads that the state records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordedLoads {
    Valid,
    /// The rows were rolled back or replaced.
    InDoubt,
    /// The rows are gone, or the run deletes them.
    Discarded,
}

/// What a run has observed besides the state. Together with its spec, this determines which parts
/// of the state still apply.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Baseline {
    pub(super) integrity: RowIntegrity,
    pub(super) has_rows: bool,
    /// The ID that the writer had before it was renamed.
    pub(super) former_writer: Option<String>,
}

impl Baseline {
    pub(super) fn new(stored: &StoredDataset, spec: &DatasetSpec) -> Self {
        let state = stored.state.as_ref();
        Self {
            integrity: stored.integrity,
            has_rows: stored.has_rows,
            former_writer: state.and_then(|state| former_writer(state, spec)),
        }
    }

    pub(super) fn loads(&self, spec: &DatasetSpec) -> RecordedLoads {
        match self.integrity {
            _ if spec.resolution == Resolution::FullRefresh => RecordedLoads::Discarded,
            RowIntegrity::Emptied => RecordedLoads::Discarded,
            RowIntegrity::Diverged => RecordedLoads::InDoubt,
            RowIntegrity::Intact | RowIntegrity::Modified => RecordedLoads::Valid,
        }
    }

    pub(super) fn discards_loads(&self, spec: &DatasetSpec) -> bool {
        self.loads(spec) == RecordedLoads::Discarded
    }

    /// Whether the rows may lack some loads of the stored `writer`.
    pub(super) fn doubts_loads(&self, writer: Option<&WriterState>, spec: &DatasetSpec) -> bool {
        writer.is_some_and(|writer| match self.loads(spec) {
            RecordedLoads::Valid => writer.has_diverged,
            RecordedLoads::InDoubt => true,
            RecordedLoads::Discarded => false,
        })
    }

    /// Whether stored rows survive, along with their labels and masks.
    pub(super) fn keeps_layout(&self, spec: &DatasetSpec) -> bool {
        spec.keeps_rows() && (self.has_rows || spec.is_per_interval)
    }

    /// Whether another tool has changed the rows, which the next witness no longer shows.
    pub(super) fn is_modified(&self) -> bool {
        self.integrity != RowIntegrity::Intact
    }

    /// For a dataset without a state, whether there are signs of an earlier one.
    pub(super) fn had_state(&self) -> bool {
        matches!(
            self.integrity,
            RowIntegrity::Diverged | RowIntegrity::Emptied
        )
    }

    /// Whether the update changes more than its own load, and so commutes with no other commit.
    pub(super) fn is_exclusive(&self, spec: &DatasetSpec) -> bool {
        self.loads(spec) != RecordedLoads::Valid || spec.adopts() || self.former_writer.is_some()
    }

    /// The layout of the stored rows, with the labels of all values that may lack a mask of `spec`.
    pub(super) fn stored_layout(
        &self,
        state: Option<&DatasetState>,
        spec: &DatasetSpec,
    ) -> DatasetLayout {
        let has_diverged = self.integrity == RowIntegrity::Diverged;
        let mut layout = match state {
            Some(state) if has_diverged => state.restored_layout(),
            Some(state) => state.layout.clone(),
            // Without their state, nothing shows that the rows were masked.
            None if self.integrity != RowIntegrity::Intact && self.keeps_layout(spec) => {
                self.layout_without_state(spec).without_masks()
            }
            None => DatasetLayout::default(),
        };

        layout.label_unmasked(&spec.masked_labels);
        layout
    }

    /// The layout of `spec`, with the lineage that stored rows may have if there is no state.
    pub(super) fn layout_without_state(&self, spec: &DatasetSpec) -> DatasetLayout {
        let layout = spec.layout.clone();
        match self.integrity {
            RowIntegrity::Diverged => layout.with_unknown_schemes().with_unknown_origins(),
            // The contract describes the rows of another tool, like those of a source. It cannot say
            // which key they were hashed with.
            RowIntegrity::Modified if self.has_rows => layout.with_unknown_schemes(),
            _ => layout,
        }
    }

    /// The stored tombstones, unless the table starts over.
    pub(super) fn tombstones<'a>(
        &self,
        state: Option<&'a DatasetState>,
        spec: &DatasetSpec,
    ) -> Option<&'a StoredTombstones> {
        let stored = state?.tombstones.as_ref();
        stored.filter(|_| !self.discards_loads(spec))
    }

    pub(super) fn stored_writer<'a>(
        &self,
        state: Option<&'a DatasetState>,
        spec: &DatasetSpec,
    ) -> Option<&'a WriterState> {
        let id = self.former_writer.as_ref().unwrap_or(&spec.writer);
        state?.writers.get(id)
    }

    /// The [`WriterState::seed`] that the writer has, or gets with its first load.
    pub(super) fn seed(&self, state: Option<&DatasetState>, spec: &DatasetSpec) -> Fingerprint {
        self.stored_writer(state, spec)
            .map_or_else(|| unused_seed(state, &spec.writer), |writer| writer.seed)
    }

    /// The writer, without the loads whose rows are gone or in doubt.
    pub(super) fn writer(&self, state: Option<&DatasetState>, spec: &DatasetSpec) -> WriterState {
        let mut writer = self
            .stored_writer(state, spec)
            .cloned()
            .unwrap_or_else(|| WriterState::new(unused_seed(state, &spec.writer)));

        let is_in_doubt = self.doubts_loads(Some(&writer), spec);
        let keeps_loads = spec.adopts() && state.is_some_and(|it| it.would_duplicate(spec));
        if self.discards_loads(spec) || is_in_doubt && spec.can_reload() && !keeps_loads {
            writer.forget_loads();
        } else if is_in_doubt {
            // The user has adopted the rows, so the checkpoint stays. So does the last batch of an
            // append that must not add it twice, although its rows can no longer be found.
            let keeps_batch = spec.adopts()
                && self.has_rows
                && !spec.is_idempotent()
                && !spec.tolerates_duplicates();
            writer.last = writer.last.filter(|_| keeps_batch);
            writer.is_last_assumed = writer.last.is_some();
            writer.displaced = None;
            writer.has_diverged = false;
        }
        writer
    }
}

/// The stored writer whose loads a new one continues: after a certain rename, or on request.
pub(super) fn former_writer(state: &DatasetState, spec: &DatasetSpec) -> Option<String> {
    if state.writers.contains_key(&spec.writer) {
        return None;
    }

    let mut writers = state.known_writers();
    let renamed = writers.find(|writer| spec.is_renamed_from(*writer));
    let adopted = spec.former_writer.as_deref();
    renamed
        .map(|writer| writer.id)
        .or(adopted.filter(|id| state.writers.contains_key(*id)))
        .map(str::to_owned)
}

/// The [`WriterState::seed`] of a new writer. A renamed scenario may still have the seed of this
/// name, and sharing it would let each delete the rows of the other.
fn unused_seed(state: Option<&DatasetState>, writer: &str) -> Fingerprint {
    let is_used = |seed: Fingerprint| {
        state.is_some_and(|state| state.writers.values().any(|other| other.seed == seed))
    };

    let mut seed = Fingerprint::of([writer]);
    while is_used(seed) {
        seed = Fingerprint::of([seed.to_string()]);
    }
    seed
}
