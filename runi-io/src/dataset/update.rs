//! The change that one commit makes to the state.
//!
//! An update is a function of the current state rather than a new value. So loads of different
//! writers or intervals commute, and a connector can apply an update again after it lost a race.

use super::times::TimedLoad;
use super::{
    DatasetLayout, DatasetSpec, DatasetState, Fingerprint, LabelPendingIntervals, LoadId,
    LoadRecord, Resolution, RowIntegrity, RowTimes, StateConflict, StoredCheckpoint, StoredDataset,
    StoredTombstones, TargetChanges, TimeIndex, TombstoneChange, ValidationRecord, WriterState,
};
use runi_model::document::DocumentVersion;
use runi_model::ir::WriteMode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// How many commits a state remembers. An older one that recovery repeats is reported as a conflict.
const RECENT_COMMITS: usize = 32;

/// Which parts of the stored state a run builds on.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Baseline {
    /// Whether stored rows survive, along with their labels and masks.
    pub(super) keeps_layout: bool,
    /// Whether the rows of all recorded loads are gone.
    pub(super) forgets_loads: bool,
    /// Whether the recorded loads of all writers are in doubt.
    pub(super) has_diverged: bool,
    /// The ID that the writer had before its scenario was renamed.
    pub(super) former_writer: Option<String>,
    is_adopted: bool,
}

impl Baseline {
    pub(super) fn choose(stored: &StoredDataset, spec: &DatasetSpec) -> Self {
        let former_writer = stored
            .state
            .iter()
            .filter(|state| !state.writers.contains_key(&spec.writer))
            .flat_map(DatasetState::known_writers)
            .find(|writer| spec.is_renamed_from(*writer))
            .map(|writer| writer.id.to_owned());
        let is_pending = |former: &String| {
            stored.state.as_ref().is_some_and(|state| {
                state.writers.contains_key(former) && !state.writers.contains_key(&spec.writer)
            })
        };
        let former_writer = former_writer.or_else(|| spec.former_writer.clone().filter(is_pending));

        Self {
            keeps_layout: spec.keeps_rows() && (stored.has_rows || spec.is_per_interval),
            forgets_loads: spec.resolution == Resolution::FullRefresh
                || stored.integrity == RowIntegrity::Emptied,
            has_diverged: stored.integrity == RowIntegrity::Diverged,
            former_writer,
            is_adopted: spec.resolution == Resolution::Adopt,
        }
    }

    /// Whether the update changes more than its own load, and so commutes with no other commit.
    pub(super) fn is_exclusive(&self) -> bool {
        self.forgets_loads || self.has_diverged || self.is_adopted || self.former_writer.is_some()
    }

    /// Whether the rows may lack some loads of the stored `writer`.
    pub(super) fn doubts_loads(&self, writer: Option<&WriterState>) -> bool {
        !self.forgets_loads && writer.is_some_and(|writer| writer.has_diverged || self.has_diverged)
    }

    /// The layout of the stored rows, with the labels of all values that may lack a mask of `spec`.
    pub(super) fn stored_layout(
        &self,
        state: Option<&DatasetState>,
        spec: &DatasetSpec,
    ) -> DatasetLayout {
        let mut layout = match state {
            Some(state) if self.has_diverged => state.restored_layout(),
            Some(state) => state.layout.clone(),
            // Without their state, nothing shows that the rows were masked.
            None if self.has_diverged && self.keeps_layout => spec.layout.without_masks(),
            None => DatasetLayout::default(),
        };

        for planned in &spec.layout.columns {
            let name = layout.predecessor(planned).map(|it| it.name.clone());
            if let (Some(name), Some(labels)) = (name, spec.masked_labels.get(&planned.name)) {
                layout.label_unmasked(&name, labels);
            }
        }
        layout
    }

    /// The stored tombstones, unless the table starts over.
    pub(super) fn tombstones<'a>(
        &self,
        state: Option<&'a DatasetState>,
    ) -> Option<&'a StoredTombstones> {
        state?.tombstones.as_ref().filter(|_| !self.forgets_loads)
    }

    pub(super) fn stored_writer<'a>(
        &self,
        state: Option<&'a DatasetState>,
        spec: &DatasetSpec,
    ) -> Option<&'a WriterState> {
        let id = self.former_writer.as_ref().unwrap_or(&spec.writer);
        state?.writers.get(id)
    }

    /// The writer, without the loads whose rows are gone or in doubt.
    pub(super) fn writer(&self, state: Option<&DatasetState>, spec: &DatasetSpec) -> WriterState {
        let mut writer = self
            .stored_writer(state, spec)
            .cloned()
            .unwrap_or_else(|| WriterState::new(unused_seed(state, &spec.writer)));

        let has_diverged = self.has_diverged || writer.has_diverged;
        if self.forgets_loads || has_diverged && spec.can_reload() {
            writer.forget_loads();
        } else if has_diverged {
            // The user has adopted the rows. The checkpoint stays, but its load cannot be found.
            writer.last = None;
            writer.has_diverged = false;
        }
        writer
    }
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

/// What an update records for its writer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum LoadChange {
    Batch {
        record: LoadRecord,
        checkpoint: Option<StoredCheckpoint>,
        /// Whether the run has read only the input after its checkpoint.
        keeps_older_rows: bool,
    },
    /// The previous load is also the result of the code and the inputs of this `record`.
    Confirmation {
        record: LoadRecord,
        checkpoint: Option<StoredCheckpoint>,
        keeps_older_rows: bool,
    },
    /// See [`BatchIdentity::is_ad_hoc`](crate::sink::BatchIdentity::is_ad_hoc).
    AdHoc,
    /// See [`DatasetSpec::rewrites`].
    Rewrite,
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
                record: writer.intervals.0.get(&interval).copied(),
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
    baseline: Baseline,
    change: LoadChange,
    /// The ID and the revision of the state that the update was planned for.
    planned_for: Option<(Uuid, u64)>,
    precondition: Precondition,
    had_rows: bool,
    /// Whether another tool had changed the rows, which the new witness no longer shows.
    was_modified: bool,
    /// The [`DatasetState::data_version`] that the plan has seen.
    planned_version: Option<Fingerprint>,
    pub(super) times: Option<RowTimes>,
    pub(super) tombstones: Option<TombstoneChange>,
    /// Whether the writer's loads from before a change of `since=` or `@interval` are given up.
    pub(super) changes_batching: bool,
    /// Whether this is a new batch without rows, which does not take the place of the last one.
    pub(super) is_empty_append: bool,
    /// See [`BatchIdentity::is_forced`](crate::sink::BatchIdentity::is_forced).
    pub(super) is_forced: bool,
    /// See [`BatchIdentity::reads_itself`](crate::sink::BatchIdentity::reads_itself).
    pub(super) reads_itself: bool,
    /// The record of the rows that this load writes.
    pub(super) validation: Option<ValidationRecord>,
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
        stored: &StoredDataset,
        spec: &DatasetSpec,
        baseline: Baseline,
        change: LoadChange,
    ) -> Self {
        let state = stored.state.as_ref();
        Self {
            commit: Uuid::now_v7(),
            spec: spec.clone(),
            baseline,
            planned_for: state.map(|state| (state.id, state.revision)),
            precondition: Precondition::of(state, spec, &change),
            change,
            had_rows: stored.has_rows,
            changes_batching: false,
            is_empty_append: false,
            was_modified: stored.integrity != RowIntegrity::Intact,
            planned_version: state.map(|state| state.data_version),
            times: None,
            tombstones: None,
            is_forced: false,
            reads_itself: false,
            validation: None,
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

    /// Whether `current` already includes this update. Recovery asks this first.
    #[must_use]
    pub fn is_applied(&self, current: Option<&DatasetState>) -> bool {
        current.is_some_and(|state| state.recent_commits.contains(&self.commit))
    }

    /// Whether no other load has been committed since the update was planned. A load that deletes
    /// or updates rows needs this; one that only adds rows does not.
    #[must_use]
    pub fn is_next(&self, current: Option<&DatasetState>) -> bool {
        current.map(|state| (state.id, state.revision)) == self.planned_for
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
        let spec = &self.spec;
        let writer = self.baseline.stored_writer(current, spec);
        changes.check(spec, writer.is_some_and(|writer| writer.code == spec.code))?;
        if self.shrinks_unrecorded_interval(current, changes) {
            let (stored, loaded) = (changes.rows.deleted, changes.rows.inserted);
            return Err(StateConflict::WouldShrink { stored, loaded }.into());
        }
        if self.misses_upserted_rows(current, changes) {
            return Err(StateConflict::LoadNotFound.into());
        }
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

        let is_batch = matches!(self.change, LoadChange::Batch { .. });
        let replaces_all = is_batch && !spec.keeps_rows();
        if is_batch && spec.is_per_interval {
            self.update_label_pending(before, &mut state);
            self.update_refresh_pending(before, &mut state);
        }
        self.update_incomplete_columns(before, &mut state);
        self.update_times(before, &mut state, changes, replaces_all);
        state.layout = self.baseline.stored_layout(current, spec);
        let layout = self.next_layout(&state.layout, current);
        state.replace_layout(layout);
        state.times.forget_sensitive(&state.layout);

        // By adopting the change of another tool, the user confirms that the sources are clean.
        let is_confirmed =
            self.baseline.is_adopted && (self.was_modified || state.reloads_erased_rows(spec));
        if replaces_all || self.baseline.forgets_loads || is_confirmed {
            state.erasure = None;
        }

        state.data_version = match &self.change {
            LoadChange::Confirmation { .. } if !self.was_modified => state.data_version,
            LoadChange::Batch { record, .. } if replaces_all => {
                Fingerprint::of([record.output.to_string(), record.origin.to_string()])
            }
            _ => Fingerprint::of([self.commit]),
        };
        state.tombstones = self.next_tombstones(current)?;
        state.validation = self.next_validation(current, changes);
        if !matches!(self.change, LoadChange::Rewrite) {
            self.update_reload_pending(before, &mut state);
            self.update_writers(&mut state, current, replaces_all);
        }
        Ok(state)
    }

    fn next_layout(&self, stored: &DatasetLayout, current: Option<&DatasetState>) -> DatasetLayout {
        let Self { spec, baseline, .. } = self;
        let has_stored_rows = match self.change {
            LoadChange::Rewrite => false,
            LoadChange::Batch { .. } => {
                // After a concurrent commit, there may be rows that the plan has not seen.
                spec.keeps_rows()
                    && spec.resolution != Resolution::FullRefresh
                    && (baseline.keeps_layout || !self.is_next(current))
            }
            LoadChange::Confirmation { .. } | LoadChange::AdHoc => true,
        };

        if !has_stored_rows {
            spec.layout.clone()
        } else if baseline.is_adopted {
            stored.adopted(&spec.layout)
        } else {
            stored.merged(&spec.layout)
        }
    }

    /// Tracks the outputs that a full refresh has yet to replace, until its last interval is loaded.
    fn update_label_pending(&self, before: &DatasetState, state: &mut DatasetState) {
        let spec = &self.spec;
        let is_refresh = spec.resolution == Resolution::FullRefresh;
        let pending = &mut state.label_pending;

        let stored = self.baseline.stored_layout(Some(before), spec);
        if is_refresh && stored.has_more_labels(&spec.layout) {
            pending.layout = pending.layout.merged(&stored);
            for writer in before.writers.values() {
                pending.intervals.extend(writer.intervals.0.keys());
            }
        }

        // An upsert keeps rows of its interval's table.
        let replaces_output =
            is_refresh || spec.mode == WriteMode::Append || !spec.mode.is_incremental();
        if let Some(interval) = spec.interval.filter(|_| replaces_output) {
            pending.intervals.remove(&interval);
        }
    }

    /// Tracks the tables of intervals whose rows must not be kept after a full refresh.
    fn update_refresh_pending(&self, before: &DatasetState, state: &mut DatasetState) {
        let spec = &self.spec;
        if spec.mode.is_incremental() && spec.resolution == Resolution::FullRefresh {
            for writer in before.writers.values() {
                state.refresh_pending.extend(writer.intervals.0.keys());
            }
        }

        if let Some(interval) = spec.interval {
            state.refresh_pending.remove(&interval);
        }
    }

    /// Tracks the columns that earlier rows lack.
    fn update_incomplete_columns(&self, before: &DatasetState, state: &mut DatasetState) {
        let Self { spec, baseline, .. } = self;
        if matches!(self.change, LoadChange::Rewrite) {
            return;
        }

        let rereads_all = matches!(
            self.change,
            LoadChange::Batch {
                checkpoint: Some(_),
                keeps_older_rows: false,
                ..
            }
        );
        let keeps_rows = baseline.keeps_layout && spec.resolution == Resolution::Strict;
        if !keeps_rows || rereads_all {
            state.incomplete_columns.clear();
            return;
        }

        // An empty layout is unknown.
        let is_known = !before.layout.columns.is_empty();
        for column in &spec.layout.columns {
            let is_incomplete = match before.layout.predecessor(column) {
                Some(stored) => before.incomplete_columns.contains(&stored.name),
                None => is_known,
            };
            if is_incomplete {
                state.incomplete_columns.insert(column.name.clone());
            }
        }
    }

    /// Records which times the commit touches.
    fn update_times(
        &self,
        before: &DatasetState,
        state: &mut DatasetState,
        changes: &TargetChanges,
        replaces_all: bool,
    ) {
        let spec = &self.spec;
        let starts_over = replaces_all || self.baseline.forgets_loads;
        if starts_over {
            state.times = TimeIndex::default();
        } else if let Some(version) = self.planned_version.filter(|_| self.was_modified) {
            state.times.add_foreign_change(version);
        }

        let (version, interval) = match &self.change {
            LoadChange::Confirmation { .. } => return,
            LoadChange::Rewrite => {
                state
                    .times
                    .add_foreign_change(Fingerprint::of([self.commit]));
                return;
            }
            LoadChange::AdHoc => (Fingerprint::of([self.commit]), None),
            LoadChange::Batch { record, .. } => (record.output, spec.interval),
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
            written: self.times.as_ref(),
            replaces_other_rows,
            key: spec.mode.key(),
        });
    }

    /// Starts to track the stored columns that were renamed, or are no longer sensitive.
    fn add_time_columns(&self, before: &DatasetState, state: &mut DatasetState) {
        let Some(intervals) = before.loaded_period() else {
            return;
        };

        for name in self.times.iter().flat_map(|times| times.0.keys()) {
            let planned = self.spec.layout.column(name);
            let is_stored =
                planned.is_some_and(|column| before.layout.predecessor(column).is_some());
            if is_stored && !state.times.columns.contains_key(name) {
                state.times.add_unknown_loads(name, intervals);
            }
        }
    }

    /// Tracks the intervals that a full refresh must load although they have no record any more.
    fn update_reload_pending(&self, before: &DatasetState, state: &mut DatasetState) {
        let Self { spec, baseline, .. } = self;
        if !spec.mode.is_incremental() && !spec.is_per_interval {
            state.reload_pending.clear();
            return;
        }

        if baseline.forgets_loads || baseline.has_diverged {
            for (id, writer) in &before.writers {
                let pending = state.reload_pending.entry(id.clone()).or_default();
                pending.extend(writer.intervals.0.keys());
            }
        }

        let id = baseline.former_writer.as_ref().unwrap_or(&spec.writer);
        let mut own = state.reload_pending.remove(id).unwrap_or_default();
        own.retain(|interval| Some(*interval) != spec.interval);
        state.reload_pending.insert(spec.writer.clone(), own);
        state
            .reload_pending
            .retain(|_, intervals| !intervals.is_empty());
    }

    /// A load keeps the stored record only if it adds a file that satisfies the same rules.
    fn next_validation(
        &self,
        current: Option<&DatasetState>,
        changes: &TargetChanges,
    ) -> Option<ValidationRecord> {
        let spec = &self.spec;
        let stored = current
            .and_then(|state| state.validation.as_ref())
            .filter(|_| !self.was_modified);
        if matches!(self.change, LoadChange::Confirmation { .. }) {
            return stored.cloned();
        }

        let loaded = self.validation.as_ref().filter(|_| !spec.is_per_interval)?;
        if !spec.keeps_rows() || !self.had_rows && self.is_next(current) {
            return Some(loaded.clone());
        }

        let only_appends = spec.mode == WriteMode::Append && changes.rows.deleted == 0;
        stored.filter(|_| only_appends)?.extended(loaded)
    }

    fn next_tombstones(
        &self,
        current: Option<&DatasetState>,
    ) -> Result<Option<StoredTombstones>, UpdateError> {
        let stored = self.baseline.tombstones(current);
        let Some(change) = &self.tombstones else {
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

        matches!(self.change, LoadChange::Batch { .. })
            && spec.mode == WriteMode::Append
            && spec.tags_interval_rows()
            && !self.baseline.is_exclusive()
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
        let is_checked = matches!(self.change, LoadChange::Batch { .. })
            && spec.tags_interval_rows()
            && spec.resolution != Resolution::FullRefresh
            && !spec.is_quarantine
            && !self.is_forced;
        let deletes_own_rows =
            spec.mode == WriteMode::Append || changes.replaced_loads.contains(&spec.load);
        if !is_checked || !deletes_own_rows || changes.rows.deleted <= changes.rows.inserted {
            return false;
        }

        let loads = self.baseline.writer(current, spec).intervals.0;
        spec.interval.is_some_and(|interval| {
            let is_pending = current.is_some_and(|state| state.refresh_pending.contains(&interval));
            !is_pending && !loads.contains_key(&interval)
        })
    }

    fn commutes_with(&self, current: Option<&DatasetState>) -> bool {
        let Some(state) = current else {
            return false;
        };

        self.planned_for.is_none_or(|(id, _)| id == state.id)
            && self.spec.keeps_rows()
            && !self.baseline.is_exclusive()
            && state.layout.check_compatible(&self.spec.layout).is_ok()
            && Precondition::of(current, &self.spec, &self.change) == self.precondition
    }

    fn initial_state(&self) -> DatasetState {
        DatasetState {
            version: DocumentVersion,
            // Deterministic, so that recovery computes the same state.
            id: self.commit,
            owner: self.spec.owner.clone(),
            revision: 0,
            data_version: Fingerprint::of([self.commit]),
            layout: DatasetLayout::default(),
            masked_labels: BTreeMap::new(),
            erasure: None,
            label_pending: LabelPendingIntervals::default(),
            incomplete_columns: BTreeSet::new(),
            refresh_pending: BTreeSet::new(),
            reload_pending: BTreeMap::new(),
            writers: BTreeMap::new(),
            tombstones: None,
            validation: None,
            times: TimeIndex::default(),
            has_untracked_rows: self.had_rows,
            witness: None,
            recent_commits: Vec::new(),
        }
    }

    fn update_writers(
        &self,
        state: &mut DatasetState,
        current: Option<&DatasetState>,
        replaces_all: bool,
    ) {
        let Self { spec, baseline, .. } = self;
        let mut writer = baseline.writer(current, spec);
        if self.changes_batching {
            state.has_untracked_rows = true;
            writer.checkpoint = None;
            match spec.interval {
                Some(_) => writer.last = None,
                None => writer.intervals.0.clear(),
            }
        }
        self.record_load(&mut writer);

        if let Some(former) = &baseline.former_writer {
            state.writers.remove(former);
        }
        if replaces_all || baseline.forgets_loads {
            state.writers.clear();
            state.has_untracked_rows = spec.is_per_interval;
        } else if baseline.has_diverged {
            state.has_untracked_rows = true;
            for other in state.writers.values_mut() {
                other.has_diverged = true;
            }
        }

        // An interval overwrites its own file or table, whoever has loaded it before.
        if let Some(interval) = spec.interval.filter(|_| !spec.mode.is_incremental()) {
            for other in state.writers.values_mut() {
                other.intervals.0.remove(&interval);
            }
        }

        state.writers.insert(spec.writer.clone(), writer);
    }

    fn record_load(&self, writer: &mut WriterState) {
        let spec = &self.spec;
        writer.scenario.clone_from(&spec.scenario);
        writer.unique_key = spec.unique_key().to_vec();
        let had_snapshot = writer.last.is_some() && spec.upserts_without_interval();

        let (checkpoint, keeps_older_rows) = match &self.change {
            LoadChange::Rewrite => return,
            LoadChange::AdHoc => {
                writer.last_ad_hoc_load = Some(self.commit);
                // These rows overwrite those of the previous load.
                match spec.interval {
                    _ if spec.mode.is_incremental() => {}
                    Some(interval) => _ = writer.intervals.0.remove(&interval),
                    None => writer.last = None,
                }
                return;
            }
            LoadChange::Confirmation {
                record,
                checkpoint,
                keeps_older_rows,
            } => {
                self.confirm_load(writer, record);
                (checkpoint, *keeps_older_rows)
            }
            LoadChange::Batch {
                record,
                checkpoint,
                keeps_older_rows,
            } => {
                // If only a column is added, the last load stays the one that belongs to the
                // checkpoint, because redoing its batch must find its rows.
                let is_empty = record.rows == 0 && checkpoint.is_none() && *keeps_older_rows;
                match spec.interval {
                    Some(interval) => {
                        writer.intervals.0.insert(interval, *record);
                        writer.has_untagged_intervals |= !spec.tags_interval_rows();
                        writer.overwritten.remove(&interval);
                        if spec.last_write_wins() || self.reads_itself {
                            let later = writer.intervals.0.range(interval.next()..);
                            writer.overwritten.extend(later.map(|(other, _)| *other));
                        }
                    }
                    None if self.is_empty_append => self.confirm_load(writer, record),
                    None if is_empty && writer.last.is_some() => self.confirm_load(writer, record),
                    None => writer.last = Some((spec.load, *record)),
                }
                (checkpoint, *keeps_older_rows)
            }
        };

        self.record_code(writer, keeps_older_rows, had_snapshot);
        if self.baseline.is_adopted {
            for load in writer.intervals.0.values_mut() {
                load.code = spec.code;
            }
        }
        // Only the user knows whether a running total depends on the order of its intervals.
        if self.baseline.is_adopted && self.reads_itself {
            writer.overwritten.clear();
        }
        writer.zone = spec.zone;
        if checkpoint.is_some() {
            writer.checkpoint.clone_from(checkpoint);
        }
        if self.baseline.is_adopted && spec.tags_interval_rows() {
            writer.has_untagged_intervals = false;
        }
    }

    /// Records the code of this load, and what remains of earlier code. `had_snapshot` is whether
    /// an earlier upsert may have written keys that this one lacks.
    fn record_code(&self, writer: &mut WriterState, keeps_older_rows: bool, had_snapshot: bool) {
        let spec = &self.spec;
        let builds_on_rows = (writer.checkpoint.is_some() || had_snapshot)
            && spec.keeps_rows()
            && !self.baseline.is_adopted;
        let is_edited = writer.code != spec.code;
        let is_rebuilt = !keeps_older_rows && writer.is_rebuilt_by_reread(spec);

        writer.needs_reread =
            builds_on_rows && keeps_older_rows && (is_edited || writer.needs_reread);
        writer.has_rows_of_older_code =
            builds_on_rows && !is_rebuilt && (is_edited || writer.has_rows_of_older_code);

        let mixes_keys = builds_on_rows && writer.key_origin != spec.key_origin;
        writer.key_origin = spec.key_origin.filter(|_| !mixes_keys);
        writer.code = spec.code;
    }

    /// Records that the previous load is up to date.
    fn confirm_load(&self, writer: &mut WriterState, record: &LoadRecord) {
        let previous = match self.spec.interval {
            Some(interval) => writer.intervals.0.get_mut(&interval),
            None => writer.last.as_mut().map(|(_, record)| record),
        };
        if let Some(previous) = previous {
            previous.code = record.code;
            previous.input_versions = record.input_versions;

            // An edit must still replace the rows of the last batch if that one comes again.
            if !self.is_empty_append {
                previous.scenario = record.scenario.or(previous.scenario);
            }
        }
    }
}
