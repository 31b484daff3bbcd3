//! Compares a run with the stored state, and decides what its load does.

use super::update::{Baseline, LoadChange};
use super::{
    DatasetSpec, DatasetState, Fingerprint, LoadId, LoadRecord, Resolution, StateConflict,
    StateNotice, StateUpdate, StoredTombstones, WriterState,
};
use crate::sink::{BatchIdentity, NO_CHECKPOINT, OutputSummary};
use runi_model::ir::WriteMode;
use runi_model::record::BatchRecord;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Whether the state still describes the rows. The connector derives this from the storage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowIntegrity {
    /// There is no sign of another writer. This includes a table that Runi has never loaded.
    #[default]
    Intact,
    /// Another tool has added, changed or deleted rows, but has not undone a load.
    Modified,
    /// The only changes are erasures, whose rows must not be loaded again.
    Erased,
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
    /// [`StateConflict::LoadNotFound`].
    LastLoad {
        load: LoadId,
        rows: u64,
    },
    All,
}

impl StoredDataset {
    /// Compares a sink with the stored state. A run calls this before it reads any source.
    ///
    /// # Errors
    /// If they differ, and neither a safe migration nor [`DatasetSpec::resolution`] resolves it.
    pub fn reconcile(&self, spec: &DatasetSpec) -> Result<Reconciled, StateConflict> {
        let baseline = Baseline::choose(self, spec);
        let is_strict = spec.resolution == Resolution::Strict;
        let is_lost = self.state.is_none() && self.integrity == RowIntegrity::Diverged;
        if is_lost && is_strict && spec.keeps_rows() {
            return Err(StateConflict::StateLost);
        }
        if let Some(state) = &self.state
            && is_strict
            && baseline.keeps_layout
        {
            state.layout.check_compatible(&spec.layout)?;
            check_new_key_columns(state, spec)?;
        }

        let stored = baseline.stored_writer(self.state.as_ref(), spec);
        let has_diverged =
            stored.is_some_and(|writer| writer.has_diverged) || baseline.has_diverged;
        let has_diverged = has_diverged && stored.is_some() && !baseline.forgets_loads;
        if has_diverged && is_strict && !spec.can_reload() {
            return Err(StateConflict::Diverged);
        }

        let mut notices = Vec::new();
        if is_strict && spec.keeps_rows() {
            notices.extend(self.writer_notice(spec, &baseline));
            if has_diverged {
                notices.push(StateNotice::Reloaded);
            } else if self.integrity == RowIntegrity::Emptied && stored.is_some() {
                notices.push(StateNotice::Emptied);
            }
        }
        if let Some(state) = &self.state
            && spec.resolution == Resolution::Adopt
            && baseline.keeps_layout
        {
            let columns = state.layout.unmasked_columns(&spec.layout).into_iter();
            notices.extend(columns.map(|column| StateNotice::Unmasked { column }));
            for (column, label) in state.layout.removed_labels(&spec.layout) {
                notices.push(StateNotice::LabelRemoved { column, label });
            }
        }

        Ok(Reconciled {
            writer: baseline.writer(self.state.as_ref(), spec),
            notices,
            tombstones: baseline.tombstones(self.state.as_ref()).cloned(),
            baseline,
        })
    }

    /// The value for [`DatasetSpec::former_writer`] of a scenario that must not load its rows twice.
    /// `scenarios` has the slugs of all scenarios in the workspace, if they are known.
    ///
    /// # Errors
    /// If the writer is new, and a stored one may be the same under another name: it has the same
    /// slug or code, or its scenario is gone. `--adopt` resolves this, unless there are several.
    pub fn former_writer(
        &self,
        spec: &DatasetSpec,
        scenarios: Option<&BTreeSet<String>>,
    ) -> Result<Option<String>, StateConflict> {
        let Some(state) = &self.state else {
            return Ok(None);
        };
        let baseline = Baseline::choose(self, spec);
        if baseline.forgets_loads || baseline.stored_writer(Some(state), spec).is_some() {
            return Ok(None);
        }

        let mut candidates: Vec<&str> = Vec::new();
        for (id, writer) in state.writers.iter().filter(|(id, _)| !id.is_empty()) {
            let is_gone = id.split('\0').next() == Some(spec.owner.workspace.as_str())
                && scenarios.is_some_and(|slugs| !slugs.contains(&writer.scenario));
            if is_gone || writer.scenario == spec.scenario || writer.code == spec.code {
                candidates.push(id);
            }
        }

        // After a rename, the writers of other environments differ in more than one name.
        let changed_names = |id: &str| {
            let names = id.split('\0').zip(spec.writer.split('\0'));
            names.filter(|(stored, own)| stored != own).count()
        };
        let fewest = candidates.iter().copied().map(changed_names).min();
        candidates.retain(|id| Some(changed_names(id)) == fewest);

        match candidates.as_slice() {
            [] => Ok(None),
            [id] if spec.resolution == Resolution::Adopt => Ok(Some((*id).to_owned())),
            ids => Err(StateConflict::NewWriter {
                writers: ids.iter().map(|id| id.replace('\0', "/")).collect(),
            }),
        }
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
        let mut plan = self.plan_rows(sink, spec, batch, output)?;
        if let Some(plan) = &mut plan {
            plan.update.is_forced = batch.is_forced;
        }

        if let (Some(plan), Some(change)) = (&mut plan, &batch.tombstones)
            && plan.action != LoadAction::RecordOnly
        {
            // A run that reads its sources from the start gets their deletes again.
            let reads_all = batch
                .checkpoint
                .as_ref()
                .is_some_and(|checkpoint| checkpoint.reads_all && !checkpoint.is_stream);
            if let Some(conflict) = change.conflict.clone().filter(|_| !reads_all) {
                return Err(conflict);
            }
            plan.update.tombstones = Some(change.clone());
        }
        Ok(plan)
    }

    fn plan_rows(
        &self,
        sink: &str,
        spec: &DatasetSpec,
        batch: &BatchIdentity,
        output: &OutputSummary,
    ) -> Result<Option<LoadPlan>, StateConflict> {
        if spec.rewrites.is_some() {
            return self.plan_rewrite(spec).map(Some);
        }
        if batch.is_supplement {
            return self.plan_supplement(spec).map(Some);
        }

        let Reconciled {
            writer, baseline, ..
        } = self.reconcile(spec)?;
        let plan = |action, change| {
            let mut update = StateUpdate::new(self, spec, baseline.clone(), change);
            update.changes_batching = changes_batching(&writer, spec, batch);
            Ok(Some(LoadPlan { action, update }))
        };

        let identity = batch.identity.as_ref();
        let tombstones = batch.tombstones.as_ref();
        let original_rows = tombstones.and_then(|change| change.original_rows);
        let record = LoadRecord {
            code: spec.code,
            inputs: identity.map(|batch| Fingerprint::of([&batch.inputs])),
            scenario: identity.map(|batch| Fingerprint::of([&batch.scenario])),
            input_versions: batch.input_versions,
            output: original_rows.unwrap_or_else(|| Fingerprint::of([&output.digest])),
            rows: output.rows,
        };
        let previous = match spec.interval {
            Some(interval) => writer.intervals.0.get(&interval).copied(),
            None => writer.last.map(|(_, record)| record),
        };
        let comparison = LoadComparison {
            stored: self,
            spec,
            batch,
            writer: &writer,
            record: &record,
            previous: previous.as_ref(),
        };

        let replaced = comparison.decide(sink)?;
        let checkpoint = batch.new_checkpoint().cloned();
        let keeps_older_rows = batch
            .checkpoint
            .as_ref()
            .is_some_and(|change| !change.reads_all);
        if let Some(replaced) = replaced {
            let change = LoadChange::Batch {
                record,
                checkpoint,
                keeps_older_rows,
            };
            return plan(LoadAction::Write(replaced), change);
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

    fn plan_supplement(&self, spec: &DatasetSpec) -> Result<LoadPlan, StateConflict> {
        // A full refresh that has failed only adds to its quarantine, so it must reset nothing.
        let mut spec = spec.clone();
        if spec.resolution == Resolution::FullRefresh {
            spec.resolution = Resolution::Strict;
        }

        let baseline = self.reconcile(&spec)?.baseline;
        Ok(LoadPlan {
            action: LoadAction::Write(ReplacedRows::None),
            update: StateUpdate::new(self, &spec, baseline, LoadChange::Supplement),
        })
    }
}

/// Rejects a wider key if stored rows lack its new column, because no update would match them.
fn check_new_key_columns(state: &DatasetState, spec: &DatasetSpec) -> Result<(), StateConflict> {
    let key = spec.layout.key.iter();
    let incomplete = key
        .filter_map(|name| spec.layout.column(name))
        .filter_map(|column| state.layout.predecessor(column))
        .filter(|stored| !state.layout.key.contains(&stored.name))
        .find(|stored| state.incomplete_columns.contains(&stored.name));

    match incomplete {
        Some(stored) => Err(StateConflict::KeyIncomplete {
            column: stored.name.clone(),
        }),
        None => Ok(()),
    }
}

/// Whether an append has lost its checkpoint, or has gained or lost its intervals. Its earlier loads
/// then do not tell which rows are new.
fn changes_batching(writer: &WriterState, spec: &DatasetSpec, batch: &BatchIdentity) -> bool {
    let has_other_loads = match spec.interval {
        Some(_) => writer.last.is_some(),
        None => writer.intervals.0.values().any(|load| load.rows > 0),
    };
    let ignores_checkpoint = writer.checkpoint.is_some() && batch.checkpoint.is_none();

    spec.mode == WriteMode::Append
        && !spec.only_collects()
        && !batch.reads_itself
        && (has_other_loads || ignores_checkpoint)
}

/// A new load, and the previous one of the same writer and interval.
struct LoadComparison<'a> {
    stored: &'a StoredDataset,
    spec: &'a DatasetSpec,
    batch: &'a BatchIdentity,
    writer: &'a WriterState,
    record: &'a LoadRecord,
    previous: Option<&'a LoadRecord>,
}

impl LoadComparison<'_> {
    /// The rows that the load replaces, or `None` if the dataset already has its rows.
    fn decide(&self, sink: &str) -> Result<Option<ReplacedRows>, StateConflict> {
        let Self { spec, batch, .. } = self;
        if spec.resolution == Resolution::FullRefresh {
            return Ok(Some(ReplacedRows::All));
        }
        self.check_batching()?;
        if self.replaces_unrefreshed_output() {
            return Ok(Some(ReplacedRows::All));
        }
        if self.is_idle() {
            return Ok(None);
        }
        if self.is_ahead(sink)? {
            return Ok(Some(self.previous_rows()));
        }
        self.check_intervals()?;

        let is_repeated = self.has_same_inputs()
            && self.previous.map(|previous| previous.scenario) == Some(self.record.scenario)
            && batch.new_checkpoint().is_none();
        if batch.reads_itself {
            // The rows derive from the previous output, so they add to it and replace nothing.
            let is_forced = batch.is_forced && spec.interval.is_some();
            return Ok((!is_repeated || is_forced).then_some(ReplacedRows::None));
        }
        let is_overwritten = spec
            .interval
            .is_some_and(|interval| self.writer.overwritten.contains(&interval));
        let must_write = batch.is_forced || is_overwritten || self.has_other_rows();
        if is_repeated && spec.mode.is_incremental() && !must_write {
            return Ok(None);
        }

        if spec.interval.is_some() {
            return Ok(Some(self.previous_rows()));
        }

        // Only the last load is compared, so the inputs A, B and A again are three batches. A run
        // that finds no rows after its checkpoint does not redo the load before it.
        let has_resumed = batch.checkpoint.is_some() && self.writer.checkpoint.is_some();
        if !self.has_same_inputs() || has_resumed && self.record.rows == 0 {
            return Ok(Some(ReplacedRows::None));
        }

        let adopts_last_load =
            spec.mode == WriteMode::Append && spec.resolution == Resolution::Adopt;
        Ok((!adopts_last_load).then(|| self.previous_rows()))
    }

    /// Rejects a load that divides the input differently from the stored ones.
    fn check_batching(&self) -> Result<(), StateConflict> {
        let Self { spec, writer, .. } = self;
        if spec.resolution != Resolution::Strict || !spec.keeps_rows() || spec.only_collects() {
            return Ok(());
        }
        if self.stored.has_rows && changes_batching(writer, spec, self.batch) {
            return Err(StateConflict::BatchingChanged);
        }

        let has_intervals = spec.interval.is_some() && !writer.intervals.0.is_empty();
        if has_intervals && writer.zone.unwrap_or_default() != spec.zone.unwrap_or_default() {
            return Err(StateConflict::ZoneChanged);
        }
        Ok(())
    }

    /// Whether the load continues a full refresh, with an interval that has a table of its own.
    fn replaces_unrefreshed_output(&self) -> bool {
        let Self { spec, stored, .. } = self;
        let is_unrefreshed = stored
            .state
            .as_ref()
            .zip(spec.interval)
            .is_some_and(|(state, interval)| state.unrefreshed.contains(&interval));

        is_unrefreshed && stored.has_rows && spec.resolution == Resolution::Strict
    }

    /// Whether a batch with the same identity has other rows that can replace the earlier ones. The
    /// identity leaves out the clock, and what an upstream plugin or mask key has contributed. An
    /// upsert also restores the rows that another tool has changed or deleted.
    fn has_other_rows(&self) -> bool {
        let Self {
            spec,
            batch,
            record,
            ..
        } = self;
        let is_replaceable =
            spec.is_idempotent() && !spec.only_collects() && batch.checkpoint.is_none();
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

    /// Rejects appending an interval whose earlier rows cannot be found by their [`LoadId`].
    fn check_intervals(&self) -> Result<(), StateConflict> {
        let Self { spec, writer, .. } = self;
        let is_checked = spec.mode == WriteMode::Append
            && spec.tags_interval_rows()
            && spec.resolution == Resolution::Strict
            && self.stored.has_rows;
        let Some(interval) = spec.interval.filter(|_| is_checked) else {
            return Ok(());
        };

        let is_ambiguous = match self.previous {
            Some(previous) => writer.has_untagged_intervals && previous.rows > 0,
            None if spec.is_per_interval => false,
            None => writer
                .intervals
                .0
                .keys()
                .any(|other| other.unit != interval.unit && other.overlaps(interval)),
        };
        if is_ambiguous {
            return Err(StateConflict::IntervalsChanged);
        }
        Ok(())
    }

    fn has_same_inputs(&self) -> bool {
        self.record.inputs.is_some()
            && self.previous.map(|previous| previous.inputs) == Some(self.record.inputs)
    }

    /// Whether an incremental run has nothing to write. Readers expect a new column even on a day
    /// without rows.
    fn is_idle(&self) -> bool {
        let Self { spec, batch, .. } = self;
        let lacks_columns =
            |state: &DatasetState| !state.layout.added_columns(&spec.layout).is_empty();

        batch
            .checkpoint
            .as_ref()
            .is_some_and(|change| change.is_idle)
            && spec.mode.is_incremental()
            && spec.mode.requested_delete().is_none()
            && !self.stored.state.as_ref().is_some_and(lacks_columns)
    }

    /// Whether the dataset has committed a batch that other outputs lack, and that this run redoes.
    fn is_ahead(&self, sink: &str) -> Result<bool, StateConflict> {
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
