//! Compares a run with the stored state, and decides what its load does.

use super::update::{Baseline, LoadChange};
use super::{
    DatasetSpec, DatasetState, Fingerprint, LoadId, LoadRecord, Resolution, StateConflict,
    StateNotice, StateUpdate, StoredTombstones, WriterState,
};
use crate::sink::{BatchIdentity, NO_CHECKPOINT, OutputSummary};
use runi_model::interval::Interval;
use runi_model::ir::WriteMode;
use runi_model::record::BatchRecord;
use serde::{Deserialize, Serialize};

/// Whether the state still describes the rows. The connector derives this from the storage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowIntegrity {
    /// There is no sign of another writer. This includes a table that Runi has never loaded.
    #[default]
    Intact,
    /// Another tool has added, changed or deleted rows, but has not undone a load.
    Modified,
    /// The target had rows after the last commit, and is now empty or missing.
    Emptied,
    /// The rows were rolled back or replaced, or Runi has loaded them and their state is lost.
    Diverged,
}

/// One consistent observation of a dataset. The default is a dataset that does not exist.
#[derive(Debug, Clone, Default)]
pub struct StoredDataset {
    /// `None` if it is missing or damaged.
    pub state: Option<DatasetState>,
    pub integrity: RowIntegrity,
    pub has_rows: bool,
}

/// The state from which a run continues.
#[derive(Debug, Clone)]
pub struct Reconciled {
    /// The loads of this scenario that the rows still contain.
    pub writer: WriterState,
    pub notices: Vec<StateNotice>,
    /// The tombstones that still apply.
    pub tombstones: Option<StoredTombstones>,
    baseline: Baseline,
}

impl Reconciled {
    /// The value for [`DatasetSpec::load`].
    #[must_use]
    pub fn load_id(&self, spec: &DatasetSpec) -> LoadId {
        spec.interval.map_or(spec.load, |interval| {
            LoadId::of_interval(self.writer.seed, interval)
        })
    }

    /// Why an append cannot tell which of its rows the dataset already has. Without `--adopt`,
    /// [`StoredDataset::plan`] reports this unless the batch turns out to be harmless.
    #[must_use]
    pub fn batching_conflict(
        &self,
        spec: &DatasetSpec,
        has_checkpoint: bool,
    ) -> Option<StateConflict> {
        let writer = &self.writer;
        let gains_checkpoint = has_checkpoint && writer.checkpoint.is_none();

        if changes_batching(writer, spec, has_checkpoint) {
            Some(StateConflict::BatchingChanged)
        } else if has_untagged_rows(writer, spec) {
            Some(StateConflict::IntervalsChanged)
        } else if spec.mode == WriteMode::Append && gains_checkpoint && writer.last.is_some() {
            Some(StateConflict::MissingCheckpoint)
        } else {
            None
        }
    }
}

/// What a connector does in phase one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoadPlan {
    pub action: LoadAction,
    pub update: StateUpdate,
}

/// What happens to the rows of a dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadAction {
    /// Discards the staged rows, which the dataset already has, and commits only the state. The
    /// outcome is [`NotWritten::Unchanged`](runi_model::record::NotWritten::Unchanged).
    RecordOnly,
    /// Deletes these rows first, and then applies the write mode.
    Write(ReplacedRows),
}

/// The rows that a load deletes, in addition to those that its write mode replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacedRows {
    None,
    /// All rows whose [`LOAD_COLUMN`](super::LOAD_COLUMN) has this value, if there are any.
    Interval(LoadId),
    /// The rows of the writer's last load. If the connector cannot find them, it fails with
    /// [`StateConflict::LoadNotFound`], unless the user has adopted the rows.
    LastLoad {
        load: LoadId,
        rows: u64,
    },
    All,
}

/// When a load of an interval searches the target for the earlier rows of that interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IntervalSearch {
    /// Only if the state says that there may be any. A search can take a table scan.
    IfExpected,
    /// Even if the state records none, because the search is cheap or the state may lack a load.
    Always,
}

impl StoredDataset {
    /// Whether Runi has loaded the rows, but their state is missing or damaged.
    #[must_use]
    pub fn has_lost_state(&self) -> bool {
        self.state.is_none() && self.has_rows && self.integrity == RowIntegrity::Diverged
    }

    /// Whether there are rows but no state, and the connector cannot tell who has written them.
    #[must_use]
    pub fn has_only_unknown_rows(&self) -> bool {
        self.state.is_none() && self.has_rows && self.integrity == RowIntegrity::Modified
    }

    /// Compares a sink with the stored state. A run calls this before it reads any source.
    ///
    /// # Errors
    /// If they differ, and neither a safe migration nor [`DatasetSpec::resolution`] resolves it.
    pub fn reconcile(&self, spec: &DatasetSpec) -> Result<Reconciled, StateConflict> {
        let baseline = Baseline::choose(self, spec);
        let notices = match spec.resolution {
            Resolution::Strict => {
                StateConflict::reject_all(self.conflicts(spec, &baseline))?;
                self.migration_notices(spec, &baseline)
            }
            Resolution::Adopt => self.adoption_notices(spec, &baseline),
            Resolution::FullRefresh | Resolution::Inspect => Vec::new(),
        };

        Ok(Reconciled {
            writer: baseline.writer(self.state.as_ref(), spec),
            notices,
            tombstones: baseline.tombstones(self.state.as_ref()).cloned(),
            baseline,
        })
    }

    /// The differences that only the user can resolve, whatever [`DatasetSpec::resolution`] is.
    fn conflicts(&self, spec: &DatasetSpec, baseline: &Baseline) -> Vec<StateConflict> {
        let Some(state) = &self.state else {
            let could_duplicate = spec.mode == WriteMode::Append || spec.needs_checkpoint;
            return if self.integrity == RowIntegrity::Diverged && spec.keeps_rows() {
                vec![StateConflict::StateLost]
            } else if self.has_only_unknown_rows() && could_duplicate && !spec.is_anonymous() {
                vec![StateConflict::UnknownRows]
            } else {
                Vec::new()
            };
        };

        let writer = baseline.stored_writer(Some(state), spec);
        let mut conflicts = Vec::new();
        if baseline.keeps_layout {
            conflicts.extend(state.layout.conflicts(&spec.layout));
            conflicts.extend(check_new_key_columns(state, spec).err());

            if self.has_rows && writer.is_some_and(|writer| gains_key(state, writer, spec)) {
                let key = spec.layout.key.clone();
                conflicts.push(StateConflict::KeyAdded { key });
            }
        }

        if baseline.doubts_loads(writer) {
            conflicts.extend((!spec.can_reload()).then_some(StateConflict::Diverged));
        } else if !baseline.forgets_loads && writer.is_some_and(|it| changes_zone(it, spec)) {
            conflicts.push(StateConflict::ZoneChanged);
        }

        conflicts.extend(self.restore_conflicts(spec));
        conflicts
    }

    /// The differences that a run without flags resolves by itself.
    fn migration_notices(&self, spec: &DatasetSpec, baseline: &Baseline) -> Vec<StateNotice> {
        if !spec.keeps_rows() {
            return Vec::new();
        }

        let mut notices = Vec::from_iter(self.writer_notice(spec, baseline));
        let writer = baseline.stored_writer(self.state.as_ref(), spec);
        if baseline.doubts_loads(writer) {
            notices.push(StateNotice::Reloaded);
        } else if self.integrity == RowIntegrity::Emptied && writer.is_some() {
            notices.push(StateNotice::Emptied);
        }
        notices
    }

    /// Names everything that `--adopt` accepts, because the user may have meant only some of it.
    fn adoption_notices(&self, spec: &DatasetSpec, baseline: &Baseline) -> Vec<StateNotice> {
        let conflicts = self.conflicts(spec, baseline).into_iter();
        let mut notices: Vec<StateNotice> = conflicts
            .filter(|conflict| !matches!(conflict, StateConflict::KeyChanged { .. }))
            .map(StateNotice::Adopted)
            .collect();

        if let Some(former) = &baseline.former_writer {
            let writer = former.replace('\0', "/");
            notices.push(StateNotice::WriterAdopted { writer });
        }

        if baseline.keeps_layout {
            let layout = baseline.stored_layout(self.state.as_ref(), spec);
            let columns = layout.unmasked_columns(&spec.layout).into_iter();
            notices.extend(columns.map(|column| StateNotice::Unmasked { column }));
        }

        if let Some(state) = self.state.as_ref().filter(|_| baseline.keeps_layout) {
            for (column, label) in state.layout.removed_labels(&spec.layout) {
                notices.push(StateNotice::LabelRemoved { column, label });
            }
        }
        notices
    }

    /// The value for [`DatasetSpec::former_writer`] of a scenario that must not load its rows twice.
    ///
    /// # Errors
    /// If the writer is new, and a stored one may be the same under another name: it has the same
    /// slug or code, or its scenario is gone. `--adopt` resolves this, unless there are several.
    /// The error includes the other conflicts that `--adopt` would then resolve.
    pub fn former_writer(&self, spec: &DatasetSpec) -> Result<Option<String>, StateConflict> {
        let Some(state) = &self.state else {
            return Ok(None);
        };
        let baseline = Baseline::choose(self, spec);
        if baseline.forgets_loads || baseline.stored_writer(Some(state), spec).is_some() {
            return Ok(None);
        }

        let new_writer = match spec.former_writer_among(state.known_writers()) {
            Ok(former) => return Ok(former),
            Err(conflict) => conflict,
        };

        let mut adopting = DatasetSpec {
            resolution: Resolution::Adopt,
            ..spec.clone()
        };
        adopting.former_writer = adopting.former_writer_among(state.known_writers())?;
        let mut conflicts = self.conflicts(&adopting, &Baseline::choose(self, &adopting));
        conflicts.push(new_writer);
        StateConflict::reject_all(conflicts).map(|()| None)
    }

    /// Points out a writer that this scenario continues, or may be mistaken for.
    fn writer_notice(&self, spec: &DatasetSpec, baseline: &Baseline) -> Option<StateNotice> {
        let writers = &self.state.as_ref()?.writers;
        if let Some(former) = &baseline.former_writer {
            let scenario = writers.get(former)?.scenario.clone();
            return Some(StateNotice::Renamed { scenario });
        }

        let is_first_append =
            spec.mode == WriteMode::Append && self.has_rows && !writers.contains_key(&spec.writer);
        let other = writers
            .values()
            .find(|writer| is_first_append && !writer.scenario.is_empty())?;
        Some(StateNotice::OtherWriter {
            scenario: other.scenario.clone(),
        })
    }

    /// Decides what to do with the staged `output`. Returns `None` if the dataset already has these
    /// rows, and its state is up to date.
    ///
    /// # Errors
    /// As [`StoredDataset::reconcile`], and if rows would be duplicated or lost.
    pub fn plan(
        &self,
        sink: &str,
        spec: &DatasetSpec,
        batch: &BatchIdentity,
        output: &OutputSummary,
    ) -> Result<Option<LoadPlan>, StateConflict> {
        self.plan_with_search(sink, spec, batch, output, IntervalSearch::IfExpected)
    }

    /// As [`StoredDataset::plan`], for a connector that knows more than the state does.
    ///
    /// # Errors
    /// As [`StoredDataset::plan`].
    pub fn plan_with_search(
        &self,
        sink: &str,
        spec: &DatasetSpec,
        batch: &BatchIdentity,
        output: &OutputSummary,
        search: IntervalSearch,
    ) -> Result<Option<LoadPlan>, StateConflict> {
        if spec.resolution == Resolution::Inspect {
            let strict = DatasetSpec {
                resolution: Resolution::Strict,
                ..spec.clone()
            };
            return self.plan_with_search(sink, &strict, batch, output, search);
        }
        self.check_adopted_key(spec)?;

        let mut plan = self.plan_rows(sink, spec, batch, output, search)?;
        if let Some(plan) = &mut plan {
            plan.update.is_forced = batch.is_forced;
            plan.update.reads_itself = batch.reads_itself;
            plan.update.times.clone_from(&batch.times);
            plan.update.validation = batch.validations.get(sink).cloned();
        }

        if let (Some(plan), Some(change)) = (&mut plan, &batch.tombstones)
            && plan.action != LoadAction::RecordOnly
        {
            // A run that reads its sources from the start gets their deletes again.
            let has_all_changes = batch
                .checkpoint
                .as_ref()
                .is_some_and(|checkpoint| checkpoint.has_all_changes);
            // Replaying a record is how a user says that its date was wrong.
            let is_correction =
                batch.is_ad_hoc && change.conflict == Some(StateConflict::FutureRetraction);
            if let Some(conflict) = change.conflict.clone()
                && !has_all_changes
                && !is_correction
            {
                return Err(conflict);
            }
            plan.update.tombstones = Some(change.clone());
        }
        Ok(plan)
    }

    /// Rejects a narrower key even with `--adopt`, because nothing has checked that the stored rows
    /// are unique by it. [`StoredDataset::reconcile`] accepts it, so that the state can be inspected.
    fn check_adopted_key(&self, spec: &DatasetSpec) -> Result<(), StateConflict> {
        let is_adopted = spec.resolution == Resolution::Adopt;
        match &self.state {
            Some(state) if is_adopted && Baseline::choose(self, spec).keeps_layout => {
                state.layout.check_key(&spec.layout)
            }
            _ => Ok(()),
        }
    }

    fn plan_rows(
        &self,
        sink: &str,
        spec: &DatasetSpec,
        batch: &BatchIdentity,
        output: &OutputSummary,
        search: IntervalSearch,
    ) -> Result<Option<LoadPlan>, StateConflict> {
        if spec.rewrites.is_some() {
            return self.plan_rewrite(spec).map(Some);
        }
        if batch.is_ad_hoc {
            return self.plan_ad_hoc_load(spec).map(Some);
        }

        let Reconciled {
            writer, baseline, ..
        } = self.reconcile(spec)?;

        let previous = writer.load_of(spec.interval).copied();
        // Readers have seen the stored load, even if this run forgets it.
        let stored_writer = baseline.stored_writer(self.state.as_ref(), spec);
        let published = stored_writer.and_then(|writer| writer.load_of(spec.interval));
        let record = load_record(spec, batch, output, published);

        let comparison = LoadComparison {
            stored: self,
            spec,
            batch,
            writer: &writer,
            record: &record,
            previous: previous.as_ref(),
            search,
        };

        let plan = |action, change| {
            let mut update = StateUpdate::new(self, spec, baseline.clone(), change);
            update.changes_batching =
                !batch.reads_itself && changes_batching(&writer, spec, batch.checkpoint.is_some());
            update.is_empty_append = comparison.is_empty_append();
            Ok(Some(LoadPlan { action, update }))
        };

        let action = comparison.decide(sink)?;
        let writes_rows = action != LoadAction::RecordOnly;
        let is_repeated = published.is_some_and(|published| published.has_same_inputs(&record));
        if writes_rows && is_repeated && !batch.is_forced && self.repair_undoes_erasure(spec) {
            return Err(StateConflict::ErasureUndone);
        }

        let checkpoint = batch.new_checkpoint().cloned();
        let keeps_older_rows = batch
            .checkpoint
            .as_ref()
            .is_some_and(|change| !change.reads_all);
        if writes_rows {
            let change = LoadChange::Batch {
                record,
                checkpoint,
                keeps_older_rows,
            };
            return plan(action, change);
        }

        let is_recorded = previous.is_none_or(|previous| {
            previous.input_versions == record.input_versions && previous.code == record.code
        });
        if is_recorded && !baseline.is_exclusive() && self.integrity == RowIntegrity::Intact {
            return Ok(None);
        }
        plan(
            LoadAction::RecordOnly,
            LoadChange::Confirmation {
                record,
                checkpoint,
                keeps_older_rows,
            },
        )
    }

    /// Plans the replacement of all rows with their rewritten versions; see
    /// [`DatasetSpec::rewrites`]. Loads and checkpoints stay as they are.
    ///
    /// # Errors
    /// If the rows have changed since they were read, or the state does not describe them.
    pub fn plan_rewrite(&self, spec: &DatasetSpec) -> Result<LoadPlan, StateConflict> {
        // The commit stores a new witness, which would hide the difference from the next run.
        if [RowIntegrity::Emptied, RowIntegrity::Diverged].contains(&self.integrity) {
            return Err(StateConflict::Diverged);
        }
        if self.state.as_ref().map(|state| state.data_version) != spec.rewrites {
            return Err(StateConflict::ConcurrentRun);
        }

        let baseline = Baseline::choose(self, spec);
        Ok(LoadPlan {
            action: LoadAction::Write(ReplacedRows::All),
            update: StateUpdate::new(self, spec, baseline, LoadChange::Rewrite),
        })
    }

    fn plan_ad_hoc_load(&self, spec: &DatasetSpec) -> Result<LoadPlan, StateConflict> {
        // A full refresh that has failed only adds to its quarantine, so it must reset nothing.
        let mut spec = spec.clone();
        if spec.resolution == Resolution::FullRefresh {
            spec.resolution = Resolution::Strict;
        }

        let baseline = self.reconcile(&spec)?.baseline;
        Ok(LoadPlan {
            action: LoadAction::Write(ReplacedRows::None),
            update: StateUpdate::new(self, &spec, baseline, LoadChange::AdHoc),
        })
    }
}

/// The record of a load that follows `previous`, the last one of its writer and interval.
fn load_record(
    spec: &DatasetSpec,
    batch: &BatchIdentity,
    summary: &OutputSummary,
    previous: Option<&LoadRecord>,
) -> LoadRecord {
    let identity = batch.identity.as_ref();
    let inputs = identity.map(|batch| Fingerprint::of([&batch.inputs]));
    let scenario = identity.map(|batch| {
        let columns = spec.layout.columns.iter();
        let mask_keys = columns.filter_map(|column| Some(column.mask_key?.to_string()));
        Fingerprint::of(std::iter::once(batch.scenario.clone()).chain(mask_keys))
    });

    let tombstones = batch.tombstones.as_ref();
    let original_rows = tombstones.and_then(|change| change.original_rows);
    let output = original_rows.unwrap_or_else(|| Fingerprint::of([&summary.digest]));

    let is_deterministic = identity.is_some_and(|batch| !batch.is_volatile());
    let determining_inputs = inputs.filter(|_| is_deterministic);
    let same_batch = previous.filter(|previous| {
        // Two increments can have the same rows, and still both count.
        let is_same_snapshot = previous.output == output && batch.checkpoint.is_none();
        is_same_snapshot || is_deterministic && previous.inputs == inputs
    });
    let origin = same_batch.map(|previous| previous.origin);

    LoadRecord {
        code: spec.code,
        inputs,
        contents: identity
            .filter(|_| spec.interval.is_none())
            .map(|batch| Fingerprint::of([&batch.contents])),
        input_bytes: batch.input_bytes.filter(|_| spec.interval.is_none()),
        scenario,
        input_versions: batch.input_versions,
        output,
        origin: origin.or(determining_inputs).unwrap_or(output),
        rows: summary.rows,
    }
}

/// Rejects a wider key if stored rows lack its new column, because no update would match them.
fn check_new_key_columns(state: &DatasetState, spec: &DatasetSpec) -> Result<(), StateConflict> {
    let extends_stored_table = !state.layout.columns.is_empty() && !spec.is_per_interval;
    let key = spec.layout.key.iter();
    let incomplete = key
        .filter_map(|name| spec.layout.column(name))
        .find(|column| match state.layout.predecessor(column) {
            Some(stored) => {
                !state.layout.key.contains(&stored.name)
                    && state.incomplete_columns.contains(&stored.name)
            }
            None => extends_stored_table,
        });

    match incomplete {
        Some(column) => Err(StateConflict::KeyIncomplete {
            column: column.name.clone(),
        }),
        None => Ok(()),
    }
}

/// Whether an edit starts to identify rows by a key that the stored ones may repeat.
fn gains_key(state: &DatasetState, writer: &WriterState, spec: &DatasetSpec) -> bool {
    let key = &spec.layout.key;
    // A stored key is compared by `DatasetLayout::check_key`, which also follows renamed columns.
    let is_covered =
        !state.layout.key.is_empty() || writer.unique_key.iter().all(|name| key.contains(name));
    let is_unique = !writer.unique_key.is_empty() && is_covered;

    !key.is_empty() && writer.code != spec.code && !is_unique
}

/// Whether an append has lost its checkpoint, or has gained or lost its intervals. Its earlier loads
/// then do not tell which rows are new.
fn changes_batching(writer: &WriterState, spec: &DatasetSpec, has_checkpoint: bool) -> bool {
    let has_other_loads = match spec.interval {
        Some(_) => writer.last.is_some(),
        None => writer.intervals.0.values().any(|load| load.rows > 0),
    };
    let ignores_checkpoint = writer.checkpoint.is_some() && !has_checkpoint;

    spec.mode == WriteMode::Append
        && !spec.tolerates_duplicates()
        && (has_other_loads || ignores_checkpoint)
}

/// Whether new intervals would not adjoin the stored ones.
fn changes_zone(writer: &WriterState, spec: &DatasetSpec) -> bool {
    let has_intervals = spec.interval.is_some() && !writer.intervals.0.is_empty();

    has_intervals
        && spec.keeps_rows()
        && !spec.tolerates_duplicates()
        && writer.zone.unwrap_or_default() != spec.zone.unwrap_or_default()
}

/// Whether an appended interval has earlier rows that cannot be found by their [`LoadId`].
fn has_untagged_rows(writer: &WriterState, spec: &DatasetSpec) -> bool {
    let Some(interval) = spec.interval.filter(|_| spec.mode == WriteMode::Append) else {
        return false;
    };

    let loads = &writer.intervals.0;
    match loads.get(&interval) {
        Some(previous) => writer.has_untagged_intervals && previous.rows > 0,
        None if spec.is_per_interval => false,
        None => loads
            .keys()
            .any(|other| other.unit != interval.unit && other.overlaps(interval)),
    }
}

/// A new load, and the previous one of the same writer and interval.
struct LoadComparison<'a> {
    stored: &'a StoredDataset,
    spec: &'a DatasetSpec,
    batch: &'a BatchIdentity,
    writer: &'a WriterState,
    record: &'a LoadRecord,
    previous: Option<&'a LoadRecord>,
    search: IntervalSearch,
}

impl LoadComparison<'_> {
    fn decide(&self, sink: &str) -> Result<LoadAction, StateConflict> {
        let Self { spec, batch, .. } = self;
        if spec.resolution == Resolution::FullRefresh {
            return Ok(LoadAction::Write(ReplacedRows::All));
        }

        if let Some(first) = self.skipped_interval() {
            return Err(StateConflict::IntervalSkipped { first });
        }

        let is_checked = spec.resolution == Resolution::Strict && self.stored.has_rows;
        if is_checked
            && !batch.reads_itself
            && changes_batching(self.writer, spec, batch.checkpoint.is_some())
        {
            return Err(StateConflict::BatchingChanged);
        }
        if self.continues_full_refresh() {
            return Ok(LoadAction::Write(ReplacedRows::All));
        }

        if self.is_idle() || self.is_adopted_interval() {
            return Ok(LoadAction::RecordOnly);
        }
        if self.has_partial_commit(sink)? {
            return Ok(self.redo_partial_commit());
        }
        if is_checked && has_untagged_rows(self.writer, spec) {
            return Err(StateConflict::IntervalsChanged);
        }

        Ok(match (spec.interval, &batch.checkpoint) {
            _ if batch.reads_itself => self.decide_accumulation(),
            (Some(interval), _) => self.decide_interval(interval),
            (None, Some(_)) => self.decide_increment(),
            (None, None) => self.decide_snapshot(),
        })
    }

    /// The start of the gap before a new interval that builds on the previous output.
    fn skipped_interval(&self) -> Option<Interval> {
        let Self { spec, batch, .. } = self;
        if !batch.reads_itself || batch.is_forced || spec.is_quarantine || self.previous.is_some() {
            return None;
        }

        let interval = spec.interval?;
        let (latest, _) = self.writer.intervals.0.range(..interval).next_back()?;
        let first = latest.next();
        if first.unit != interval.unit || first >= interval {
            return None;
        }

        // A full refresh keeps the gaps that were accepted before it.
        let state = self.stored.state.as_ref()?;
        let pending = state.reload_pending.get(&spec.writer);
        let next_pending = pending.and_then(|pending| pending.range(first..).next());
        (next_pending != Some(&interval)).then_some(first)
    }

    /// For a dataset that is ahead of the other outputs. If it has exactly this batch, `--adopt`
    /// keeps its rows, because a connector that cannot find them would add them again.
    fn redo_partial_commit(&self) -> LoadAction {
        let Self { spec, record, .. } = self;
        let has_batch = self.has_same_inputs()
            && self.previous.map(|previous| previous.rows) == Some(record.rows);

        if has_batch && spec.mode == WriteMode::Append && spec.resolution == Resolution::Adopt {
            LoadAction::RecordOnly
        } else {
            LoadAction::Write(self.previous_rows())
        }
    }

    /// For rows that derive from the previous output, and so add to it and replace nothing. They
    /// must not count the same inputs twice, not even after an edit.
    fn decide_accumulation(&self) -> LoadAction {
        let Self { spec, batch, .. } = self;
        let is_included =
            self.is_repeated() || self.has_same_inputs() && batch.checkpoint.is_none();
        let is_forced = batch.is_forced && spec.interval.is_some();

        if self.has_only_rewritten_inputs() || is_included && !is_forced {
            LoadAction::RecordOnly
        } else {
            LoadAction::Write(ReplacedRows::None)
        }
    }

    fn decide_interval(&self, interval: Interval) -> LoadAction {
        if self.is_already_loaded() && !self.writer.overwritten.contains(&interval) {
            LoadAction::RecordOnly
        } else {
            LoadAction::Write(self.previous_rows())
        }
    }

    /// For a batch with a checkpoint. If it has no rows, it does not redo the load before it.
    fn decide_increment(&self) -> LoadAction {
        if self.is_already_loaded() {
            LoadAction::RecordOnly
        } else if self.writer.checkpoint.is_some() && self.record.rows == 0 {
            LoadAction::Write(ReplacedRows::None)
        } else {
            self.add_or_redo_batch()
        }
    }

    /// For a batch that has all rows of its sources.
    fn decide_snapshot(&self) -> LoadAction {
        if self.has_only_rewritten_inputs() || self.is_already_loaded() {
            LoadAction::RecordOnly
        } else {
            self.add_or_redo_batch()
        }
    }

    /// Only the last load is compared, so the inputs A, B and A again are three batches.
    fn add_or_redo_batch(&self) -> LoadAction {
        let spec = self.spec;
        if !self.has_same_inputs() {
            LoadAction::Write(ReplacedRows::None)
        } else if spec.mode == WriteMode::Append && spec.resolution == Resolution::Adopt {
            LoadAction::RecordOnly
        } else {
            LoadAction::Write(self.previous_rows())
        }
    }

    /// Whether `--adopt` keeps the rows of a completed interval, whose own inputs are unchanged.
    fn is_adopted_interval(&self) -> bool {
        let Self {
            spec,
            batch,
            record,
            ..
        } = self;
        let Some((interval, previous)) = spec.interval.zip(self.previous) else {
            return false;
        };

        let versions = previous.input_versions.zip(record.input_versions);
        let is_unchanged = self.has_same_inputs()
            || versions.is_some_and(|(old, new)| {
                (old.certain, old.possible) == (new.certain, new.possible)
            });
        // A scenario that reads its own output would count the rows of the interval twice.
        let is_current =
            batch.reads_itself || is_unchanged && !self.writer.overwritten.contains(&interval);

        spec.resolution == Resolution::Adopt
            && spec.keeps_rows()
            && !spec.is_quarantine
            && !batch.is_forced
            && is_current
    }

    /// Whether the previous load had the same inputs, code and checkpoint.
    fn is_repeated(&self) -> bool {
        self.has_same_inputs()
            && self.previous.map(|previous| previous.scenario) == Some(self.record.scenario)
            && self.batch.new_checkpoint().is_none()
    }

    /// Whether an incremental sink has the rows of this batch, and need not write them again.
    fn is_already_loaded(&self) -> bool {
        self.is_repeated()
            && self.spec.mode.is_incremental()
            && !self.batch.is_forced
            && !self.has_other_rows()
    }

    /// Whether the load continues a full refresh, with an interval that has a table of its own.
    fn continues_full_refresh(&self) -> bool {
        let Self { spec, stored, .. } = self;
        let is_pending = stored
            .state
            .as_ref()
            .zip(spec.interval)
            .is_some_and(|(state, interval)| state.refresh_pending.contains(&interval));

        is_pending && stored.has_rows && spec.resolution == Resolution::Strict
    }

    /// Whether a batch with the same identity has other rows that can replace the earlier ones,
    /// because the identity leaves out the clock and process plugins. An upsert also restores the
    /// rows that another tool has changed or deleted.
    fn has_other_rows(&self) -> bool {
        let Self {
            spec,
            batch,
            record,
            ..
        } = self;
        let is_replaceable =
            spec.is_idempotent() && !spec.tolerates_duplicates() && batch.checkpoint.is_none();
        let is_volatile = batch
            .identity
            .as_ref()
            .is_some_and(BatchRecord::is_volatile);

        let has_changed = self.previous.is_some_and(|previous| {
            previous.output != record.output
                && (is_volatile || previous.input_versions != record.input_versions)
        });
        let restores_rows =
            self.stored.integrity == RowIntegrity::Modified && !spec.layout.key.is_empty();

        is_replaceable && (has_changed || restores_rows)
    }

    /// Whether the inputs have other bytes but the same versions, as after a compaction. A forced
    /// run of a fresh scenario must not add them again.
    fn has_only_rewritten_inputs(&self) -> bool {
        let Self {
            spec,
            batch,
            record,
            ..
        } = self;
        let adds_rows = spec.mode == WriteMode::Append || batch.reads_itself;
        let is_fresh = record.input_versions.is_some()
            && self.previous.is_some_and(|previous| {
                previous.code == record.code && previous.input_versions == record.input_versions
            });

        adds_rows
            && is_fresh
            && spec.interval.is_none()
            && batch.checkpoint.is_none()
            && !self.has_same_inputs()
    }

    fn has_same_inputs(&self) -> bool {
        self.previous
            .is_some_and(|previous| previous.has_same_inputs(self.record))
    }

    /// Whether a new batch appends no rows. The one before it then remains the last batch, so that
    /// an export that is briefly empty does not make its rows new again.
    fn is_empty_append(&self) -> bool {
        let Self { spec, batch, .. } = self;
        let appends_batches = spec.mode == WriteMode::Append
            && spec.interval.is_none()
            && !spec.is_quarantine
            && !batch.reads_itself
            && batch.checkpoint.is_none()
            && self.writer.checkpoint.is_none();
        let follows_rows = self
            .previous
            .is_some_and(|previous| previous.rows > 0 && previous.inputs.is_some());

        appends_batches && follows_rows && self.record.rows == 0 && !self.has_same_inputs()
    }

    /// Whether an incremental run has nothing to write. Readers expect a new column even on a day
    /// without rows.
    fn is_idle(&self) -> bool {
        let Self { spec, batch, .. } = self;
        let lacks_columns =
            |state: &DatasetState| !state.layout.added_columns(&spec.layout).is_empty();

        let has_no_input = batch
            .checkpoint
            .as_ref()
            .is_some_and(|change| change.is_idle);

        (has_no_input || self.is_empty_append())
            && spec.mode.is_incremental()
            && spec.mode.requested_delete().is_none()
            && !self.stored.state.as_ref().is_some_and(lacks_columns)
    }

    /// Whether the dataset has committed a batch that other outputs lack, and that this run redoes.
    fn has_partial_commit(&self, sink: &str) -> Result<bool, StateConflict> {
        let Some(change) = &self.batch.checkpoint else {
            return Ok(false);
        };
        let Some(found) = change.found.get(sink) else {
            return Ok(false);
        };

        let stored = self.writer.checkpoint.as_ref();
        let current = stored.map_or(NO_CHECKPOINT, |checkpoint| checkpoint.id);
        if *found != current {
            return Err(StateConflict::ConcurrentRun);
        }
        if current != NO_CHECKPOINT {
            return Ok(current != change.start && !change.reads_all);
        }

        let would_duplicate = self.spec.mode == WriteMode::Append
            && self.previous.is_some()
            && !self.has_same_inputs();
        if would_duplicate && self.spec.resolution == Resolution::Strict {
            return Err(StateConflict::MissingCheckpoint);
        }
        Ok(false)
    }

    /// The rows of the previous load, unless the write mode already decides what to replace.
    fn previous_rows(&self) -> ReplacedRows {
        let Self { spec, stored, .. } = self;
        if spec.tags_interval_rows() && self.search == IntervalSearch::Always {
            return ReplacedRows::Interval(spec.load);
        }
        if !stored.has_rows {
            return ReplacedRows::None;
        }

        if spec.tags_interval_rows() {
            // Searching for the rows can take a table scan, so only do it if there may be any.
            let is_tracked = stored.integrity != RowIntegrity::Diverged
                && stored
                    .state
                    .as_ref()
                    .is_some_and(|state| !state.has_untracked_rows);
            return if self.previous.is_some() || !is_tracked {
                ReplacedRows::Interval(spec.load)
            } else {
                ReplacedRows::None
            };
        }
        if spec.mode != WriteMode::Append {
            return ReplacedRows::None;
        }

        // After another tool has changed the rows, `--adopt` gives up the search for them.
        let is_searched =
            spec.resolution == Resolution::Strict || stored.integrity == RowIntegrity::Intact;
        match self.writer.last {
            Some((load, record)) if record.rows > 0 && is_searched => ReplacedRows::LastLoad {
                load,
                rows: record.rows,
            },
            _ => ReplacedRows::None,
        }
    }
}
