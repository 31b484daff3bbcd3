//! What a restore must not undo silently: erasures, masks and corrections.

use super::{
    DatasetLayout, DatasetSpec, DatasetState, Fingerprint, Resolution, RowIntegrity, StateConflict,
    StoredDataset, ValueRanges, WriterState,
};
use chrono::{DateTime, TimeDelta, Utc};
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
        self.advance_erasure_time();
        self.forget_value_ranges();

        // Two copies of the same snapshot may lose different rows.
        let erased_at = self.erased_at.unwrap_or_default();
        let data_version = Fingerprint::of([self.data_version.to_string(), erased_at.to_string()]);
        self.set_version(data_version, self.origin());
    }

    /// Whether the rows of the recorded loads have lost some to an erasure.
    #[must_use]
    pub fn has_erasure(&self) -> bool {
        self.erasure.is_some()
    }

    /// Increases [`Self::erased_at`], even if the clock of the last erasure was ahead of this one.
    pub fn advance_erasure_time(&mut self) {
        let next = |last: DateTime<Utc>| last.checked_add_signed(TimeDelta::milliseconds(1));
        self.erased_at = self.erased_at.and_then(next).max(Some(Utc::now()));
    }

    /// Removes the lowest and highest values of the columns, which may be those of erased rows.
    pub fn forget_value_ranges(&mut self) {
        self.write_order.forget_values();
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
                && writers.all(|writer| !writer.intervals.contains_key(&interval))
        })
    }

    /// Whether loading an interval again would add its rows a second time, because nothing
    /// identifies the earlier ones.
    pub(super) fn would_duplicate(&self, spec: &DatasetSpec) -> bool {
        self.lacks_load_column && spec.tags_interval_rows() && !spec.tolerates_duplicates()
    }

    /// Whether each run overwrites or merges its entire input, and so restores the rows that another
    /// tool has changed or deleted.
    #[must_use]
    pub fn is_repaired_by_rerun(&self, spec: &DatasetSpec) -> bool {
        let is_incremental =
            |writer: &WriterState| writer.checkpoint.is_some() || !writer.intervals.is_empty();

        (!spec.mode.is_incremental() || spec.upserts_without_interval())
            && !self.writers.values().any(is_incremental)
    }

    /// Prepares an earlier state to replace the `newer` one, after their rows were restored.
    pub fn restore_over(&mut self, newer: &Self) {
        if newer.erasure.is_some() && newer.erasure != self.erasure {
            self.erasure = Some(Erasure::Undone);
        }

        self.erased_at = self.erased_at.max(newer.erased_at);

        // The files of the undone versions stay until a vacuum.
        if let Some(time) = newer.last_commit_time() {
            self.layout.record_replacement(&newer.layout, time);
        }

        // Readers may have seen the commits that are undone.
        self.revision = self.revision.max(newer.revision);
        self.write_order.clone_from(&newer.write_order);
        self.write_order.forget_sensitive(&self.layout);

        for writer in self.writers.values_mut() {
            // The seed survives a rename.
            let seed = writer.seed;
            let later = newer.writers.values().filter(|later| later.seed == seed);
            for (interval, reload) in later.flat_map(|later| later.intervals.iter()) {
                if let Some(load) = writer.intervals.get_mut(interval)
                    && load.is_superseded_by(reload)
                {
                    load.mark_superseded();
                }
            }
        }
    }

    fn last_commit_time(&self) -> Option<DateTime<Utc>> {
        let (seconds, nanos) = self.recent_commits.last()?.get_timestamp()?.to_unix();
        DateTime::from_timestamp(seconds.try_into().ok()?, nanos)
    }

    /// Gives a state that a table's `version` has restored a revision above those of all earlier
    /// versions, so that no update that was planned for them applies to it. For a cursor, the
    /// restore is a commit that may have written any row.
    pub fn mark_restored(&mut self, version: u64) {
        self.revision = self.revision.max(version).saturating_add(1);
        self.write_order
            .add_commit(self.revision, &ValueRanges::default());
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
        let masked = next.columns.iter().filter(|column| column.mask.is_some());
        for column in masked.filter(|column| column.labels.is_empty()) {
            let Some(stored) = self.layout.predecessor(column) else {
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
    pub(super) fn repair_undoes_erasure(&self, spec: &DatasetSpec, writer: &WriterState) -> bool {
        let erasure = self.state.as_ref().and_then(|state| state.erasure);
        let own_output = spec.interval.filter(|_| spec.is_per_interval);
        let needs_repair = self.integrity != RowIntegrity::Intact
            || writer.needs_repair
            || own_output.is_some_and(|interval| writer.needs_reload.contains(&interval))
            || erasure == Some(Erasure::Undone);

        erasure.is_some()
            && needs_repair
            && spec.resolution == Resolution::Strict
            && !spec.tolerates_duplicates()
    }
}
