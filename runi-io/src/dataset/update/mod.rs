//! The change that one commit makes to the state.
//!
//! An update is a function of the current state rather than a new value. So loads of different
//! writers or intervals commute, and a connector can apply an update again after it lost a race.

mod pending;
mod writer;

use super::baseline::Baseline;
use super::load_id::KnownSeries;
use super::times::TimedLoad;
use super::write_order::{ValueRanges, WriteOrder};
use super::{
    DatasetLayout, DatasetSpec, DatasetState, Fingerprint, LabelPendingIntervals, LoadId,
    LoadRecord, Resolution, RowTimes, StateConflict, StoredCheckpoint, StoredTombstones,
    TargetChanges, TimeIndex, TombstoneChange, ValidationRecord,
};
use runi_model::document::DocumentVersion;
use runi_model::interval::Interval;
use runi_model::ir::WriteMode;
use runi_model::record::RowChanges;
use runi_state::UserKey;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// How many commits a state remembers. An older one that recovery repeats is reported as a conflict.
pub(super) const RECENT_COMMITS: usize = 32;

/// What an update records for its writer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum LoadChange {
    Batch(BatchLoad),
    /// The previous load is also the result of the code and the inputs of this one.
    Confirmation(BatchLoad),
    /// See [`BatchIdentity::is_ad_hoc`](crate::sink::BatchIdentity::is_ad_hoc).
    AdHoc,
    /// See [`DatasetSpec::rewrites`].
    Rewrite,
}

/// The load of a batch or an interval.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct BatchLoad {
    pub(super) record: LoadRecord,
    /// `None` if it stays as it is.
    pub(super) checkpoint: Option<StoredCheckpoint>,
    pub(super) kind: BatchKind,
    /// Whether the writer's loads from before a change of `since=` or `@interval` are given up.
    pub(super) changes_batching: bool,
    /// See [`BatchIdentity::is_forced`](crate::sink::BatchIdentity::is_forced).
    pub(super) is_forced: bool,
    /// See [`BatchIdentity::all_quarantined`](crate::sink::BatchIdentity::all_quarantined).
    #[serde(default)]
    pub(super) is_all_quarantined: bool,
    /// Whether it only writes the previous batch again, and so keeps the [`DatasetState::origin`].
    #[serde(alias = "is_retry")]
    pub(super) is_redo: bool,
    /// See [`BatchIdentity::reads_itself`](crate::sink::BatchIdentity::reads_itself).
    pub(super) reads_itself: bool,
    /// What [`TargetChanges::series`] may contain. `None` if that is not checked.
    pub(super) known_series: Option<KnownSeries>,
}

/// How a batch relates to the last one of its writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BatchKind {
    /// It has all rows of its sources or its interval.
    Complete,
    /// It has only the input after a checkpoint.
    Increment,
    /// It is new, but appends no rows. The one before it remains the last batch, so that an export
    /// that is briefly empty does not make its rows new again.
    Empty,
    /// It only reaches this quarantine. The other sinks keep their last batch, so the quarantine
    /// must also recognize that one if it comes again.
    WithoutValidRows,
}

/// What the state records about the rows that a commit writes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct WrittenRows {
    pub(super) times: Option<RowTimes>,
    pub(super) ranges: ValueRanges,
    pub(super) tombstones: Option<TombstoneChange>,
    pub(super) validation: Option<ValidationRecord>,
}

/// Identifies a state.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct StateRevision {
    id: Uuid,
    revision: u64,
    data_version: Fingerprint,
}

/// The part of the state that an update replaces. No other commit may change it in between.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Precondition {
    load: Option<LoadId>,
    record: Option<LoadRecord>,
    checkpoint: Option<i64>,
    ad_hoc_load: Option<Uuid>,
}

impl Precondition {
    fn of(state: Option<&DatasetState>, spec: &DatasetSpec, change: &LoadChange) -> Self {
        let Some(writer) = state.and_then(|state| state.writers.get(&spec.writer)) else {
            return Self::default();
        };

        match (change, spec.interval) {
            (LoadChange::AdHoc, _) => Self {
                ad_hoc_load: writer.last_ad_hoc_load,
                ..Self::default()
            },
            (_, Some(interval)) => Self {
                record: writer.intervals.get(&interval).copied(),
                ..Self::default()
            },
            (_, None) => Self {
                load: writer.last.map(|(load, _)| load),
                checkpoint: writer.checkpoint.as_ref().map(|checkpoint| checkpoint.id),
                ..Self::default()
            },
        }
    }
}

/// A planned change of a [`DatasetState`]. It is stored in the commit journal.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StateUpdate {
    commit: Uuid,
    spec: DatasetSpec,
    #[serde(default)]
    writer_seed: Fingerprint,
    baseline: Baseline,
    change: LoadChange,
    written: WrittenRows,
    /// The state that the plan has seen.
    planned_for: Option<StateRevision>,
    precondition: Precondition,
}

/// Why a [`StateUpdate`] cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// In phase two, this is a write conflict.
    #[error("another writer changed it while the run published")]
    Superseded,
    #[error(transparent)]
    Rejected(#[from] StateConflict),
}

impl From<UpdateError> for StateConflict {
    /// For phase one, where the run can still be repeated as a whole.
    fn from(error: UpdateError) -> Self {
        match error {
            UpdateError::Superseded => Self::ConcurrentRun,
            UpdateError::Rejected(conflict) => conflict,
        }
    }
}

impl StateUpdate {
    pub(super) fn new(
        state: Option<&DatasetState>,
        spec: &DatasetSpec,
        baseline: Baseline,
        change: LoadChange,
        written: WrittenRows,
    ) -> Self {
        Self {
            commit: Uuid::now_v7(),
            spec: spec.clone(),
            writer_seed: baseline.seed(state, spec),
            baseline,
            planned_for: state.map(|state| StateRevision {
                id: state.id,
                revision: state.revision,
                data_version: state.data_version,
            }),
            precondition: Precondition::of(state, spec, &change),
            change,
            written,
        }
    }

    /// A unique ID of this commit.
    #[must_use]
    pub fn commit_id(&self) -> Uuid {
        self.commit
    }

    #[must_use]
    pub fn spec(&self) -> &DatasetSpec {
        &self.spec
    }

    /// The [seed](super::WriterState::seed) of the writer, which identifies it across renames.
    #[must_use]
    pub fn writer_seed(&self) -> Fingerprint {
        self.writer_seed
    }

    /// Whether `current` already includes this update. Recovery asks this first.
    #[must_use]
    pub fn is_applied(&self, current: Option<&DatasetState>) -> bool {
        current.is_some_and(|state| state.recent_commits.contains(&self.commit))
    }

    /// Whether no other load has been committed since the update was planned. A load that deletes
    /// or updates rows needs this; one that only adds rows does not.
    #[must_use]
    pub fn is_next(&self, current: Option<&DatasetState>) -> bool {
        let planned = self.planned_for.map(|state| (state.id, state.revision));
        current.map(|state| (state.id, state.revision)) == planned
    }

    /// Whether the connector must report [`TargetChanges::series`]. This is rare: it takes the first
    /// interval of a writer, in a table with rows that the state may not describe.
    #[must_use]
    pub fn needs_series(&self) -> bool {
        self.known_series().is_some()
    }

    /// Checks the `changes` against the sink's [`DeletePolicy`](super::DeletePolicy), and returns
    /// the state to commit with them.
    ///
    /// # Errors
    /// If the sink may not delete these rows, or a concurrent commit does not commute with this one.
    pub fn apply(
        &self,
        current: Option<&DatasetState>,
        changes: &TargetChanges,
    ) -> Result<DatasetState, UpdateError> {
        let Self { spec, baseline, .. } = self;
        self.check_changes(current, changes)?;
        if !self.is_next(current) && !self.commutes_with(current) {
            return Err(UpdateError::Superseded);
        }

        let initial = self.initial_state();
        let before = current.unwrap_or(&initial);
        let mut state = before.clone();
        if !spec.is_anonymous() {
            state.owner = spec.owner.clone();
        }
        state.revision = state.revision.saturating_add(1);
        state.witness.clone_from(&changes.witness);
        state.recent_commits.push(self.commit);
        let excess = state.recent_commits.len().saturating_sub(RECENT_COMMITS);
        state.recent_commits.drain(..excess);

        let replaces_all_rows = self.replaces_all_rows(before, changes);
        state.row_count = self.next_row_count(before, changes);
        if self.written_batch().is_some() {
            state.is_history = matches!(spec.mode, WriteMode::History { .. });
        }
        self.update_pending_intervals(before, &mut state);
        self.update_incomplete_columns(before, &mut state, replaces_all_rows);
        self.update_times(before, &mut state, changes);
        state.layout = baseline.stored_layout(current, spec);
        let mut layout = self.next_layout(&state.layout, current);
        if current.is_none() {
            let replaced = baseline.layout_without_state(spec);
            layout.record_replacement(&replaced, spec.started_at);
        } else {
            layout.record_replacement(&state.layout, spec.started_at);
        }
        state.replace_layout(layout);
        state.times.forget_sensitive(&state.layout);
        self.update_write_order(&mut state, changes);

        // By adopting the change of another tool, the user confirms that the sources are clean.
        let is_confirmed =
            spec.adopts() && (baseline.is_modified() || state.reloads_erased_rows(spec));
        if self.starts_over() || is_confirmed {
            state.erasure = None;
        }
        state.has_foreign_changes = !self.starts_over()
            && current.is_some_and(|state| state.has_foreign_changes || baseline.is_modified());

        let data_version = match &self.change {
            LoadChange::Confirmation(_) if !baseline.is_modified() => state.data_version,
            LoadChange::Batch(BatchLoad { record, .. }) if !spec.keeps_rows() => {
                record.snapshot_version()
            }
            _ => Fingerprint::of([self.commit]),
        };
        let origin = self.next_origin(before, self.is_next(current), changes);
        state.set_version(data_version, origin);
        state.tombstones = self.next_tombstones(current)?;
        state.validation = self.next_validation(current, changes);
        self.update_writers(&mut state, current, changes, replaces_all_rows);
        Ok(state)
    }

    /// The load, if the commit writes the rows of a batch.
    fn written_batch(&self) -> Option<&BatchLoad> {
        match &self.change {
            LoadChange::Batch(load) => Some(load),
            LoadChange::Confirmation(_) | LoadChange::AdHoc | LoadChange::Rewrite => None,
        }
    }

    /// The sum of the fingerprints of all batches, so that their order only matters if one overwrites
    /// another. A change that belongs to no batch starts from a unique value instead.
    fn next_origin(
        &self,
        before: &DatasetState,
        is_next: bool,
        changes: &TargetChanges,
    ) -> Fingerprint {
        let is_first_load = self.starts_over() || !self.baseline.has_rows && is_next;
        let has_effect =
            |load: &BatchLoad| load.record.rows > 0 || changes.rows != RowChanges::default();
        let add_batch = |sum: u64, load: &BatchLoad| {
            let interval = self.spec.interval.map_or(0, Interval::to_bits);
            let parts = [interval, load.record.origin.to_bits()];
            let batch = Fingerprint::of(parts.map(u64::to_be_bytes));
            Fingerprint::from_bits(sum.wrapping_add(batch.to_bits()))
        };

        match &self.change {
            LoadChange::Batch(load) if is_first_load => add_batch(0, load),
            LoadChange::AdHoc => Fingerprint::of([self.commit]),
            _ if self.baseline.is_modified() => Fingerprint::of([self.commit]),
            LoadChange::Batch(load) if !load.is_redo && has_effect(load) => {
                let earlier = before.origin().to_bits();
                if self.may_overwrite_batches() {
                    add_batch(Fingerprint::of([earlier.to_be_bytes()]).to_bits(), load)
                } else {
                    add_batch(earlier, load)
                }
            }
            LoadChange::Batch(_) | LoadChange::Confirmation(_) | LoadChange::Rewrite => {
                before.origin()
            }
        }
    }

    /// Whether the load is an upsert, or corrects an interval.
    fn may_overwrite_batches(&self) -> bool {
        match self.spec.interval {
            Some(_) => self.precondition.record.is_some(),
            None => self.spec.mode != WriteMode::Append,
        }
    }

    fn known_series(&self) -> Option<&KnownSeries> {
        self.written_batch()?.known_series.as_ref()
    }

    /// Whether no recorded load survives the commit.
    fn starts_over(&self) -> bool {
        let replaces_all = self.written_batch().is_some() && !self.spec.keeps_rows();
        replaces_all || self.baseline.discards_loads(&self.spec)
    }

    /// Rejects a commit that would delete rows of others, or miss some of its own.
    fn check_changes(
        &self,
        current: Option<&DatasetState>,
        changes: &TargetChanges,
    ) -> Result<(), StateConflict> {
        if let Some(known) = self.known_series() {
            known.check(&changes.series)?;
        }

        let spec = &self.spec;
        let writer = self.baseline.stored_writer(current, spec);
        let has_same_code = writer.is_some_and(|writer| !writer.is_edited(spec));
        let is_all_quarantined = self.written_batch().is_some_and(|it| it.is_all_quarantined);
        changes.check(spec, has_same_code, is_all_quarantined)?;

        if self.shrinks_unrecorded_interval(current, changes) {
            let (stored, loaded) = (changes.rows.deleted, changes.rows.inserted);
            return Err(StateConflict::WouldShrink { stored, loaded });
        }
        self.check_emptied_interval(current, changes)?;
        if self.misses_upserted_rows(current, changes) {
            return Err(StateConflict::LoadNotFound);
        }
        Ok(())
    }

    fn next_layout(&self, stored: &DatasetLayout, current: Option<&DatasetState>) -> DatasetLayout {
        let Self { spec, baseline, .. } = self;
        let has_stored_rows = match self.change {
            LoadChange::Rewrite => false,
            LoadChange::Batch(_) => {
                // After a concurrent commit, there may be rows that the plan has not seen.
                spec.keeps_rows()
                    && spec.resolution != Resolution::FullRefresh
                    && (baseline.keeps_layout(spec) || !self.is_next(current))
            }
            LoadChange::Confirmation(_) | LoadChange::AdHoc => true,
        };

        if !has_stored_rows {
            spec.layout.clone()
        } else if spec.adopts() {
            stored.adopted(&spec.layout)
        } else {
            stored.merged(&spec.layout)
        }
    }

    /// Whether an upsert has updated or deleted every stored row, without reading any of them.
    fn replaces_all_rows(&self, before: &DatasetState, changes: &TargetChanges) -> bool {
        let stored = before.row_count.filter(|_| !self.baseline.is_modified());

        self.written_batch().is_some_and(|load| !load.reads_itself)
            && self.spec.upserts_without_interval()
            && stored.is_some_and(|stored| changes.rows.replace_all(stored))
    }

    fn next_row_count(&self, before: &DatasetState, changes: &TargetChanges) -> Option<u64> {
        let (spec, rows) = (&self.spec, changes.rows);
        let stored = before.row_count.filter(|_| !self.baseline.is_modified());
        if matches!(
            self.change,
            LoadChange::Confirmation(_) | LoadChange::Rewrite
        ) {
            return stored;
        }

        let is_overwrite = !spec.mode.is_incremental() && !spec.is_per_interval;
        if spec.is_per_interval || matches!(spec.mode, WriteMode::History { .. }) {
            None
        } else if is_overwrite || self.starts_over() {
            rows.inserted.checked_add(rows.updated)
        } else {
            stored?
                .checked_add(rows.inserted)?
                .checked_sub(rows.deleted)
        }
    }

    /// Tracks the columns that earlier rows lack.
    fn update_incomplete_columns(
        &self,
        before: &DatasetState,
        state: &mut DatasetState,
        replaces_all_rows: bool,
    ) {
        let Self { spec, baseline, .. } = self;
        if matches!(self.change, LoadChange::Rewrite) {
            return;
        }

        let rereads_all = self
            .written_batch()
            .is_some_and(|load| load.checkpoint.is_some() && load.kind != BatchKind::Increment);
        let keeps_rows = baseline.keeps_layout(spec) && spec.resolution == Resolution::Strict;
        if !keeps_rows || rereads_all || replaces_all_rows {
            state.incomplete_columns.clear();
            return;
        }

        // An empty layout is unknown.
        let is_known = !before.layout.columns.is_empty();
        let predecessor = before.layout.predecessors();
        for column in &spec.layout.columns {
            let is_incomplete = match predecessor(column) {
                Some(stored) => before.incomplete_columns.contains(&stored.name),
                None => is_known,
            };
            if is_incomplete {
                state.incomplete_columns.insert(column.name.clone());
            }
        }
    }

    /// Records the lowest values that the commit writes.
    fn update_write_order(&self, state: &mut DatasetState, changes: &TargetChanges) {
        if matches!(self.change, LoadChange::Batch(_) | LoadChange::AdHoc) {
            // A history closes stored versions, whose values the load does not know.
            let closes_versions =
                matches!(self.spec.mode, WriteMode::History { .. }) && changes.rows.updated > 0;
            let ranges = if closes_versions {
                &ValueRanges::default()
            } else {
                &self.written.ranges
            };
            state.write_order.add_commit(state.revision, ranges);
        }

        state.write_order.forget_sensitive(&state.layout);
    }

    /// Records which times the commit touches.
    fn update_times(
        &self,
        before: &DatasetState,
        state: &mut DatasetState,
        changes: &TargetChanges,
    ) {
        let spec = &self.spec;
        let starts_over = self.starts_over();
        if starts_over {
            state.times = TimeIndex::default();
        } else if let Some(planned) = self.planned_for.filter(|_| self.baseline.is_modified()) {
            state.times.add_foreign_change(planned.data_version);
        }

        let (version, interval) = match &self.change {
            LoadChange::Confirmation(_) => return,
            LoadChange::Rewrite => {
                state
                    .times
                    .add_foreign_change(Fingerprint::of([self.commit]));
                return;
            }
            LoadChange::AdHoc => (Fingerprint::of([self.commit]), None),
            LoadChange::Batch(load) => (load.record.output, spec.interval),
        };
        let is_overwrite = !spec.mode.is_incremental();
        if is_overwrite && spec.interval.is_none() {
            return;
        }

        let replaces_previous = !starts_over && (is_overwrite || spec.tags_interval_rows());
        let previous = self.precondition.record.filter(|_| replaces_previous);
        let removed = changes.rows.updated.saturating_add(changes.rows.deleted);
        let replaces_other_rows =
            !starts_over && !is_overwrite && removed > previous.map_or(0, |record| record.rows);
        if !replaces_other_rows && previous.is_some_and(|record| record.output == version) {
            return;
        }

        if !starts_over {
            self.add_time_columns(before, state);
        }
        state.times.add_load(&TimedLoad {
            version,
            interval,
            written: self.written.times.as_ref(),
            replaces_other_rows,
            key: spec.mode.key(),
        });
    }

    /// Starts to track the stored columns that were renamed, or are no longer sensitive.
    fn add_time_columns(&self, before: &DatasetState, state: &mut DatasetState) {
        let Some(intervals) = before.loaded_period() else {
            return;
        };

        for name in self.written.times.iter().flat_map(|times| times.0.keys()) {
            let planned = self.spec.layout.column(name);
            let is_stored =
                planned.is_some_and(|column| before.layout.predecessor(column).is_some());
            if is_stored && !state.times.columns.contains_key(name) {
                state.times.add_unknown_loads(name, intervals);
            }
        }
    }

    /// A load keeps the stored record only if it adds a file that satisfies the same rules.
    fn next_validation(
        &self,
        current: Option<&DatasetState>,
        changes: &TargetChanges,
    ) -> Option<ValidationRecord> {
        let stored = current.and_then(|state| state.validation.as_ref());
        let loaded = self.written.validation.as_ref();
        if stored.is_none() && loaded.is_none() {
            return None;
        }

        // Only the commit knows the witness, and its journal must not contain the key.
        let key = UserKey::existing()?;
        let witness = changes.witness.as_deref()?;

        // The new signature must not vouch for a record or a witness that somebody has edited.
        let stored = stored.filter(|record| {
            !self.baseline.is_modified()
                && current.is_some_and(|state| record.belongs_to(&key, state))
        });
        if matches!(self.change, LoadChange::Confirmation(_)) {
            return Some(stored?.clone().bound_to(&key, Some(witness)));
        }

        let spec = &self.spec;
        let loaded = loaded.filter(|it| !spec.is_per_interval && it.is_bound_to(&key, None))?;
        let record = if !spec.keeps_rows() || !self.baseline.has_rows && self.is_next(current) {
            loaded.clone()
        } else {
            let only_appends = spec.mode == WriteMode::Append && changes.rows.deleted == 0;
            stored.filter(|_| only_appends)?.extended(loaded)?
        };
        Some(record.bound_to(&key, Some(witness)))
    }

    fn next_tombstones(
        &self,
        current: Option<&DatasetState>,
    ) -> Result<Option<StoredTombstones>, UpdateError> {
        let stored = self.baseline.tombstones(current, &self.spec);
        let Some(change) = &self.written.tombstones else {
            let keeps_rows = self.spec.keeps_rows() || matches!(self.change, LoadChange::Rewrite);
            return Ok(stored.filter(|_| keeps_rows).cloned());
        };

        if change.found != stored.map(StoredTombstones::fingerprint) {
            return Err(UpdateError::Superseded);
        }
        Ok(change.next.as_ref().or(stored).cloned())
    }

    /// Whether an interval has found fewer rows than it had appended, in a table that another
    /// scenario upserts. Their newer versions would stay beside the rows that it appends again.
    fn misses_upserted_rows(
        &self,
        current: Option<&DatasetState>,
        changes: &TargetChanges,
    ) -> bool {
        let spec = &self.spec;
        let previous_rows = self.precondition.record.map_or(0, |record| record.rows);

        self.written_batch().is_some()
            && spec.mode == WriteMode::Append
            && spec.tags_interval_rows()
            && !self.baseline.is_exclusive(&self.spec)
            && current.is_some_and(|state| !state.layout.key.is_empty())
            && changes.rows.deleted < previous_rows
    }

    /// Whether an interval that only runs because its record is lost would lose rows. The table may
    /// be an archive of a source that no longer has them.
    fn shrinks_unrecorded_interval(
        &self,
        current: Option<&DatasetState>,
        changes: &TargetChanges,
    ) -> bool {
        let spec = &self.spec;
        let is_checked = self.written_batch().is_some_and(|load| !load.is_forced)
            && spec.tags_interval_rows()
            && spec.resolution != Resolution::FullRefresh
            && !spec.is_quarantine;
        let deletes_own_rows =
            spec.mode == WriteMode::Append || changes.replaced_loads.contains(&spec.load);
        if !is_checked || !deletes_own_rows || changes.rows.deleted <= changes.rows.inserted {
            return false;
        }

        let loads = self.baseline.writer(current, spec).intervals;
        spec.interval.is_some_and(|interval| {
            let is_pending = current.is_some_and(|state| state.refresh_pending.contains(&interval));
            !is_pending && !loads.contains_key(&interval)
        })
    }

    /// Rejects a reload that deletes all rows of an interval without a sign that its input was
    /// corrected. The source may have purged them, unless the run has read the same input as before.
    /// Other sources may never have had them, so with those, the interval must not even shrink. The
    /// same applies to another key or time column, which reloads intervals of any age.
    fn check_emptied_interval(
        &self,
        current: Option<&DatasetState>,
        changes: &TargetChanges,
    ) -> Result<(), StateConflict> {
        let spec = &self.spec;
        let writer = self.baseline.stored_writer(current, spec);
        let previous = writer.and_then(|writer| writer.load_of(spec.interval));
        let Some((load, previous)) = self.written_batch().zip(previous) else {
            return Ok(());
        };

        let record = &load.record;
        let is_checked = spec.interval.is_some()
            && spec.keeps_rows()
            && spec.resolution != Resolution::FullRefresh
            && !spec.is_quarantine
            && !load.is_forced;
        let versions = previous.input_versions.zip(record.input_versions);
        let has_same_sources = previous.has_same_sources(record.code, record.sources());
        let is_corrected = previous.is_corrected_by(record);

        let rows = changes.rows.deleted;
        if !is_checked || rows == 0 || is_corrected || previous.has_same_inputs(record) {
            return Ok(());
        }

        let (stored, loaded) = (previous.rows, record.rows);
        let has_other_basis = previous.has_other_basis(record.basis());
        let allows_purge = spec.deletes.allows_empty && !spec.deletes.protects_intervals;
        if has_same_sources == Some(false) && loaded < stored {
            Err(StateConflict::SourcesReplaced { stored, loaded })
        } else if has_other_basis && (1..stored).contains(&loaded) {
            Err(StateConflict::BasisChanged { stored, loaded })
        } else if loaded > 0 {
            Ok(())
        } else if previous.code != spec.code || has_other_basis {
            Err(StateConflict::WouldEmptyInterval { rows })
        } else if versions.is_some() && !allows_purge {
            Err(StateConflict::IntervalPurged { rows })
        } else {
            Ok(())
        }
    }

    fn commutes_with(&self, current: Option<&DatasetState>) -> bool {
        let Some(state) = current else {
            return false;
        };

        self.planned_for
            .is_none_or(|planned| planned.id == state.id)
            && self.spec.keeps_rows()
            && !self.baseline.is_exclusive(&self.spec)
            && state.layout.check_compatible(&self.spec.layout).is_ok()
            && Precondition::of(current, &self.spec, &self.change) == self.precondition
    }

    /// For a dataset without a state, whether the plan has found signs of an earlier one.
    #[must_use]
    pub fn replaces_lost_state(&self) -> bool {
        self.baseline.had_state()
    }

    fn initial_state(&self) -> DatasetState {
        DatasetState {
            version: DocumentVersion,
            // Deterministic, so that recovery computes the same state.
            id: self.commit,
            owner: self.spec.owner.clone(),
            revision: 0,
            data_version: Fingerprint::of([self.commit]),
            origin: None,
            layout: DatasetLayout::default(),
            masked_labels: BTreeMap::new(),
            erasure: None,
            erased_at: None,
            label_pending: LabelPendingIntervals::default(),
            incomplete_columns: BTreeSet::new(),
            row_count: (!self.baseline.has_rows).then_some(0),
            is_history: false,
            refresh_pending: BTreeSet::new(),
            reload_pending: BTreeMap::new(),
            writers: BTreeMap::new(),
            cleared_writers: BTreeSet::new(),
            tombstones: None,
            validation: None,
            times: TimeIndex::default(),
            write_order: WriteOrder::default(),
            has_untracked_rows: self.baseline.has_rows,
            has_foreign_changes: false,
            adopters: (self.baseline.has_rows && self.baseline.is_modified()).then(BTreeSet::new),
            lacks_load_column: false,
            witness: None,
            recent_commits: Vec::new(),
        }
    }
}
