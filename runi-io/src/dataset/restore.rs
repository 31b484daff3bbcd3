//! What a restore must not undo silently: erasures and masks.

use super::{
    DatasetLayout, DatasetSpec, DatasetState, Fingerprint, Resolution, RowIntegrity, StateConflict,
    StoredDataset,
};
use runi_model::interval::Period;
use runi_model::zone::Zone;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The latest erasure of a dataset. Its sources may still have the erased rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Erasure {
    /// The loads that lost rows are still recorded, unless their output was deleted since.
    Recorded {
        /// The revision that it has committed.
        revision: u64,
        /// Includes the intervals that had been loaded by then, in UTC.
        intervals: Option<Period>,
    },
    /// The dataset was restored to an earlier state, so these loads would be repeated.
    Undone,
}

impl DatasetState {
    /// Records that rows were erased. From now on, a run does not repeat a load only because
    /// another tool has changed the dataset.
    pub fn record_erasure(&mut self) {
        let earlier = match self.erasure {
            Some(Erasure::Recorded { intervals, .. }) => intervals,
            Some(Erasure::Undone) | None => None,
        };
        let periods = earlier.into_iter().chain(self.loaded_period());

        self.revision = self.revision.saturating_add(1);
        self.erasure = Some(Erasure::Recorded {
            revision: self.revision,
            intervals: periods.reduce(Period::hull),
        });
        self.data_version = Fingerprint::of([self.data_version.to_string(), "erased".to_owned()]);
    }

    /// Whether a load only runs because the record of one that may have lost rows to an erasure is
    /// gone, as after a restore or the deletion of a partition.
    pub(super) fn reloads_erased_rows(&self, spec: &DatasetSpec) -> bool {
        let erased = match self.erasure {
            Some(Erasure::Undone) => return true,
            Some(Erasure::Recorded { intervals, .. }) => intervals,
            None => None,
        };

        erased.zip(spec.interval).is_some_and(|(erased, interval)| {
            let mut writers = self.writers.values();
            erased.overlaps(interval.period(Zone::UTC))
                && !spec.tolerates_duplicates()
                && writers.all(|writer| !writer.intervals.0.contains_key(&interval))
        })
    }

    /// Prepares an earlier state to replace the `newer` one, after their rows were restored.
    pub fn restore_over(&mut self, newer: &Self) {
        if newer.erasure.is_some() && newer.erasure != self.erasure {
            self.erasure = Some(Erasure::Undone);
        }
    }

    /// The state after a restore to a time before its first load.
    #[must_use]
    pub fn without_loads(&self) -> Self {
        Self {
            writers: BTreeMap::new(),
            tombstones: None,
            has_untracked_rows: true,
            erasure: self.erasure.map(|_| Erasure::Undone),
            ..self.clone()
        }
    }

    /// Whether a masked column once had sensitive values, which a restore could bring back.
    #[must_use]
    pub fn was_masked(&self) -> bool {
        !self.masked_labels.is_empty()
    }

    /// The names of the columns that have sensitive values, or had them before a mask.
    pub fn sensitive_columns(&self) -> impl Iterator<Item = &String> {
        self.layout
            .labeled_columns()
            .chain(self.masked_labels.keys())
    }

    /// The layout, with the labels that masks have removed.
    pub(super) fn restored_layout(&self) -> DatasetLayout {
        let mut layout = self.layout.clone();
        for column in &mut layout.columns {
            let labels = self.masked_labels.get(&column.name).into_iter().flatten();
            column.labels.extend(labels.cloned());
        }
        layout
    }

    /// Sets the layout, and remembers the labels that its masks remove.
    pub(super) fn replace_layout(&mut self, next: DatasetLayout) {
        let mut masked_labels = BTreeMap::new();
        for column in &next.columns {
            let is_masked = column.mask.is_some() && column.labels.is_empty();
            let Some(stored) = self.layout.predecessor(column).filter(|_| is_masked) else {
                continue;
            };

            let earlier = self.masked_labels.get(&stored.name).into_iter().flatten();
            let labels: BTreeSet<_> = stored.labels.iter().chain(earlier).cloned().collect();
            if !labels.is_empty() {
                masked_labels.insert(column.name.clone(), labels);
            }
        }

        self.masked_labels = masked_labels;
        self.layout = next;
    }
}

impl StoredDataset {
    /// Adds the labels that the rows had before their masks, if they may date from that time.
    #[must_use]
    pub fn with_restored_labels(mut self) -> Self {
        if let Some(state) = &mut self.state
            && self.integrity == RowIntegrity::Diverged
        {
            state.layout = state.restored_layout();
        }
        self
    }

    /// Why a run would continue on top of rows that may be unmasked, or load erased ones again.
    pub(super) fn restore_conflicts(&self, spec: &DatasetSpec) -> Vec<StateConflict> {
        let mut conflicts = Vec::new();
        let Some(state) = self.state.as_ref().filter(|_| spec.keeps_rows()) else {
            return conflicts;
        };

        let has_diverged = self.integrity == RowIntegrity::Diverged;
        if has_diverged && self.has_rows {
            let columns = state.masked_labels.keys().cloned();
            conflicts.extend(columns.map(|column| StateConflict::MaskUndone { column }));
        }

        let reloads_all = has_diverged || self.integrity == RowIntegrity::Emptied;
        if reloads_all && state.erasure.is_some() || state.reloads_erased_rows(spec) {
            conflicts.push(StateConflict::ErasureUndone);
        }
        conflicts
    }

    /// Whether repeating a load to repair the changes of another tool could undo an erasure.
    pub(super) fn repair_undoes_erasure(&self, spec: &DatasetSpec) -> bool {
        let erasure = self.state.as_ref().and_then(|state| state.erasure);
        let needs_repair =
            self.integrity != RowIntegrity::Intact || erasure == Some(Erasure::Undone);

        erasure.is_some()
            && needs_repair
            && spec.resolution == Resolution::Strict
            && !spec.tolerates_duplicates()
    }
}
