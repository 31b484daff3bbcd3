//! The change that one commit makes to the state.
//!
//! An update is a function of the current state rather than a new value. So loads of different
//! writers or intervals commute, and a connector can apply an update again after it lost a race.

use super::{
    DatasetLayout, DatasetSpec, DatasetState, DeletePolicy, Fingerprint, LoadId, LoadRecord,
    OutdatedIntervals, Resolution, RowIntegrity, StateConflict, StoredCheckpoint, StoredDataset,
    StoredTombstones, TargetChanges, TombstoneChange, WriterState,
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
        // Two scenarios with the same code would write the same rows, so this is a rename.
        let former_writer = stored
            .state
            .iter()
            .filter(|state| state.owner.workspace == spec.owner.workspace)
            .filter(|state| !state.writers.contains_key(&spec.writer))
            .flat_map(|state| &state.writers)
            .find(|(_, writer)| writer.code == spec.code && writer.scenario != spec.scenario)
            .map(|(id, _)| id.clone());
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
    /// See [`BatchIdentity::is_supplement`](crate::sink::BatchIdentity::is_supplement).
    Supplement,
    /// See [`DatasetSpec::rewrites`].
    Rewrite,
}

/// The part of the state that an update replaces. No other commit may change it in between.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Precondition {
    load: Option<LoadId>,
    record: Option<LoadRecord>,
    checkpoint: Option<i64>,
    supplement: Option<Uuid>,
}

impl Precondition {
    fn of(state: Option<&DatasetState>, spec: &DatasetSpec, change: &LoadChange) -> Self {
        let Some(writer) = state.and_then(|state| state.writers.get(&spec.writer)) else {
            return Self::default();
        };

        match (change, spec.interval) {
            (LoadChange::Supplement, _) => Self {
                supplement: writer.last_supplement,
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
    pub(super) tombstones: Option<TombstoneChange>,
    /// Whether the writer's loads from before a change of `since=` or `@interval` are given up.
    pub(super) changes_batching: bool,
    /// See [`BatchIdentity::is_forced`](crate::sink::BatchIdentity::is_forced).
    pub(super) is_forced: bool,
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
            was_modified: stored.integrity != RowIntegrity::Intact,
            tombstones: None,
            is_forced: false,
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
        changes.check(spec)?;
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

        let mut state = current.cloned().unwrap_or_else(|| self.initial_state());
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
            self.update_outdated(&mut state);
            self.update_unrefreshed(&mut state);
        }
        self.update_incomplete_columns(&mut state);
        state.layout = self.next_layout(&state.layout, current);

        state.data_version = match &self.change {
            LoadChange::Confirmation { .. } if !self.was_modified => state.data_version,
            LoadChange::Batch { record, .. } if replaces_all => record.output,
            _ => Fingerprint::of([self.commit]),
        };
        state.tombstones = self.next_tombstones(current)?;
        if !matches!(self.change, LoadChange::Rewrite) {
            self.update_forgotten(&mut state);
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
            LoadChange::Confirmation { .. } | LoadChange::Supplement => true,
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
    fn update_outdated(&self, state: &mut DatasetState) {
        let spec = &self.spec;
        let is_refresh = spec.resolution == Resolution::FullRefresh;
        let outdated = &mut state.outdated;

        if is_refresh && state.layout.has_more_labels(&spec.layout) {
            outdated.layout = outdated.layout.merged(&state.layout);
            for writer in state.writers.values() {
                outdated.intervals.extend(writer.intervals.0.keys());
            }
        }

        // An upsert keeps rows of its interval's table.
        let replaces_output =
            is_refresh || spec.mode == WriteMode::Append || !spec.mode.is_incremental();
        if let Some(interval) = spec.interval.filter(|_| replaces_output) {
            outdated.intervals.remove(&interval);
        }
    }

    /// Tracks the tables of intervals whose rows must not be kept after a full refresh.
    fn update_unrefreshed(&self, state: &mut DatasetState) {
        let spec = &self.spec;
        if spec.mode.is_incremental() && spec.resolution == Resolution::FullRefresh {
            for writer in state.writers.values() {
                state.unrefreshed.extend(writer.intervals.0.keys());
            }
        }

        if let Some(interval) = spec.interval {
            state.unrefreshed.remove(&interval);
        }
    }

    /// Tracks the columns that earlier rows lack. `state` must still have its earlier layout.
    fn update_incomplete_columns(&self, state: &mut DatasetState) {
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
        let is_known = !state.layout.columns.is_empty();
        for column in &spec.layout.columns {
            let is_incomplete = match state.layout.predecessor(column) {
                Some(stored) => state.incomplete_columns.contains(&stored.name),
                None => is_known,
            };
            if is_incomplete {
                state.incomplete_columns.insert(column.name.clone());
            }
        }
    }

    /// Tracks the intervals that a full refresh must load although they have no record any more.
    /// `state` must still have its earlier writers.
    fn update_forgotten(&self, state: &mut DatasetState) {
        let Self { spec, baseline, .. } = self;
        if !spec.mode.is_incremental() && !spec.is_per_interval {
            state.forgotten.clear();
            return;
        }

        if baseline.forgets_loads || baseline.has_diverged {
            for (id, writer) in &state.writers {
                let forgotten = state.forgotten.entry(id.clone()).or_default();
                forgotten.extend(writer.intervals.0.keys());
            }
        }

        let id = baseline.former_writer.as_ref().unwrap_or(&spec.writer);
        let mut own = state.forgotten.remove(id).unwrap_or_default();
        own.retain(|interval| Some(*interval) != spec.interval);
        state.forgotten.insert(spec.writer.clone(), own);
        state.forgotten.retain(|_, intervals| !intervals.is_empty());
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
            && spec.deletes != DeletePolicy::UNRESTRICTED
            && !self.is_forced;
        let deletes_own_rows =
            spec.mode == WriteMode::Append || changes.replaced_loads.contains(&spec.load);
        if !is_checked || !deletes_own_rows || changes.rows.deleted <= changes.rows.inserted {
            return false;
        }

        let loads = self.baseline.writer(current, spec).intervals.0;
        spec.interval.is_some_and(|interval| {
            let is_refreshed = current.is_some_and(|state| state.unrefreshed.contains(&interval));
            !is_refreshed && !loads.contains_key(&interval)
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
            outdated: OutdatedIntervals::default(),
            incomplete_columns: BTreeSet::new(),
            unrefreshed: BTreeSet::new(),
            forgotten: BTreeMap::new(),
            writers: BTreeMap::new(),
            tombstones: None,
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

        let (checkpoint, keeps_older_rows) = match &self.change {
            LoadChange::Rewrite => return,
            LoadChange::Supplement => {
                writer.last_supplement = Some(self.commit);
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
                        if spec.last_write_wins() {
                            let later = writer.intervals.0.range(interval.next()..);
                            writer.overwritten.extend(later.map(|(other, _)| *other));
                        }
                    }
                    None if is_empty && writer.last.is_some() => self.confirm_load(writer, record),
                    None => writer.last = Some((spec.load, *record)),
                }
                (checkpoint, *keeps_older_rows)
            }
        };

        let has_older_code = writer.has_rows_of_older_code
            || writer.checkpoint.is_some() && writer.code != spec.code;
        writer.has_rows_of_older_code =
            has_older_code && keeps_older_rows && spec.keeps_rows() && !self.baseline.is_adopted;
        writer.code = spec.code;
        writer.zone = spec.zone;
        if checkpoint.is_some() {
            writer.checkpoint.clone_from(checkpoint);
        }
        if self.baseline.is_adopted && spec.tags_interval_rows() {
            writer.has_untagged_intervals = false;
        }
    }

    /// Records that the previous load is up to date.
    fn confirm_load(&self, writer: &mut WriterState, record: &LoadRecord) {
        let previous = match self.spec.interval {
            Some(interval) => writer.intervals.0.get_mut(&interval),
            None => writer.last.as_mut().map(|(_, record)| record),
        };
        if let Some(previous) = previous {
            previous.code = record.code;
            previous.scenario = record.scenario.or(previous.scenario);
            previous.input_versions = record.input_versions;
        }
    }
}
