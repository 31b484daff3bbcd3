//! Plans a load in phase one of its commit: what happens to the rows, and to the state.

use super::baseline::Baseline;
use super::decision::LoadComparison;
use super::load_id::KnownSeries;
use super::reconcile::changes_batching;
use super::update::{BatchLoad, LoadChange, WrittenRows};
use super::{
    BatchEvidence, DatasetSpec, Fingerprint, LoadId, LoadRecord, Reconciled, Resolution,
    RowIntegrity, StateConflict, StateUpdate, StoredDataset, WriterState,
};
use crate::sink::{BatchIdentity, OutputSummary};
use serde::{Deserialize, Serialize};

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

/// A plan, without the facts about its rows.
struct Decision {
    action: LoadAction,
    baseline: Baseline,
    change: LoadChange,
}

impl StoredDataset {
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
        // A full refresh that has failed only adds to its quarantine, so it must reset nothing.
        let is_failed_refresh = spec.resolution == Resolution::FullRefresh
            && batch.is_ad_hoc
            && spec.rewrites.is_none();
        if spec.resolution == Resolution::Inspect || is_failed_refresh {
            let strict = DatasetSpec {
                resolution: Resolution::Strict,
                ..spec.clone()
            };
            return self.plan_with_search(sink, &strict, batch, output, search);
        }
        self.check_adopted_key(spec)?;

        let decision = if spec.rewrites.is_some() {
            Some(self.decide_rewrite(spec)?)
        } else if batch.is_ad_hoc {
            Some(Decision {
                action: LoadAction::Write(ReplacedRows::None),
                baseline: self.reconcile(spec)?.baseline,
                change: LoadChange::AdHoc,
            })
        } else {
            self.decide_batch(sink, spec, batch, output, search)?
        };
        let Some(decision) = decision else {
            return Ok(None);
        };

        let written = match decision.action {
            LoadAction::RecordOnly => WrittenRows::default(),
            LoadAction::Write(_) => written_rows(sink, batch)?,
        };
        Ok(Some(self.plan_of(spec, decision, written)))
    }

    /// Plans the replacement of all rows with their rewritten versions; see
    /// [`DatasetSpec::rewrites`]. Loads and checkpoints stay as they are.
    ///
    /// # Errors
    /// If the rows have changed since they were read, or the state does not describe them.
    pub fn plan_rewrite(&self, spec: &DatasetSpec) -> Result<LoadPlan, StateConflict> {
        let decision = self.decide_rewrite(spec)?;
        Ok(self.plan_of(spec, decision, WrittenRows::default()))
    }

    fn plan_of(&self, spec: &DatasetSpec, decision: Decision, written: WrittenRows) -> LoadPlan {
        let Decision {
            action,
            baseline,
            change,
        } = decision;

        let update = StateUpdate::new(self.state.as_ref(), spec, baseline, change, written);
        LoadPlan { action, update }
    }

    /// Rejects a narrower key even with `--adopt`, because nothing has checked that the stored rows
    /// are unique by it. [`StoredDataset::reconcile`] accepts it, so that the state can be inspected.
    fn check_adopted_key(&self, spec: &DatasetSpec) -> Result<(), StateConflict> {
        match &self.state {
            Some(state) if spec.adopts() && Baseline::new(self, spec).keeps_layout(spec) => {
                state.layout.check_key(&spec.layout)
            }
            _ => Ok(()),
        }
    }

    fn decide_rewrite(&self, spec: &DatasetSpec) -> Result<Decision, StateConflict> {
        // The commit stores a new witness, which would hide the difference from the next run.
        if [RowIntegrity::Emptied, RowIntegrity::Diverged].contains(&self.integrity) {
            return Err(StateConflict::Diverged);
        }
        if self.state.as_ref().map(|state| state.data_version) != spec.rewrites {
            return Err(StateConflict::ConcurrentRun);
        }

        Ok(Decision {
            action: LoadAction::Write(ReplacedRows::All),
            baseline: Baseline::new(self, spec),
            change: LoadChange::Rewrite,
        })
    }

    /// Returns `None` if neither the rows nor the state change.
    fn decide_batch(
        &self,
        sink: &str,
        spec: &DatasetSpec,
        batch: &BatchIdentity,
        output: &OutputSummary,
        search: IntervalSearch,
    ) -> Result<Option<Decision>, StateConflict> {
        let Reconciled {
            mut writer,
            baseline,
            ..
        } = self.reconcile(spec)?;

        // Readers have seen the stored load, even if this run forgets it.
        let stored_writer = baseline.stored_writer(self.state.as_ref(), spec);
        let published = stored_writer.and_then(|writer| writer.load_of(spec.interval));
        let record = load_record(spec, batch, output, published);
        let is_recorded = writer.load_of(spec.interval).is_none_or(|previous| {
            previous.input_versions == record.input_versions
                && (previous.input_origins == record.input_origins || record.rows == 0)
                && previous.code == record.code
                && !writer.is_edited_upstream(spec)
                && !writer.needs_repair
        });

        writer.reinstate_batch(&record);
        let comparison = LoadComparison {
            stored: self,
            spec,
            batch,
            writer: &writer,
            record: &record,
            previous: writer.load_of(spec.interval),
            search,
        };
        let action = comparison.decide(sink)?;
        let is_recorded = is_recorded && !comparison.may_repeat_batch();

        let is_repeated = published.is_some_and(|published| published.has_same_inputs(&record));
        let load = BatchLoad {
            record,
            checkpoint: batch.new_checkpoint().cloned(),
            kind: comparison.batch_kind(),
            changes_batching: !batch.reads_itself
                && changes_batching(&writer, spec, batch.checkpoint.is_some()),
            is_forced: batch.is_forced,
            is_all_quarantined: batch.all_quarantined.contains(sink),
            is_redo: comparison.is_redo(action),
            reads_itself: batch.reads_itself,
            known_series: self.known_series(spec, &writer, action),
        };
        let change = match action {
            LoadAction::Write(_) => {
                if is_repeated && !batch.is_forced && self.repair_undoes_erasure(spec, &writer) {
                    return Err(StateConflict::ErasureUndone);
                }
                LoadChange::Batch(load)
            }
            LoadAction::RecordOnly => {
                if is_recorded && !baseline.is_exclusive(spec) && !baseline.is_modified() {
                    return Ok(None);
                }
                LoadChange::Confirmation(load)
            }
        };

        Ok(Some(Decision {
            action,
            baseline,
            change,
        }))
    }

    /// The series that a table may have. `None` unless it may have intervals of the `writer` under
    /// other IDs, which is only possible until the writer has recorded a load in it.
    fn known_series(
        &self,
        spec: &DatasetSpec,
        writer: &WriterState,
        action: LoadAction,
    ) -> Option<KnownSeries> {
        let keeps_rows =
            matches!(action, LoadAction::Write(replaced) if replaced != ReplacedRows::All);
        let is_first_load = if spec.is_per_interval {
            writer.load_of(spec.interval).is_none()
        } else {
            writer.intervals.is_empty() && self.may_have_untracked_rows()
        };

        (self.has_rows && keeps_rows && is_first_load && spec.owns_interval_rows())
            .then(|| KnownSeries::new(self.state.as_ref(), spec, writer.seed))
    }
}

/// What the state records about the rows that a `batch` writes to `sink`.
///
/// # Errors
/// If the rows might undo a delete, or would falsify a history.
fn written_rows(sink: &str, batch: &BatchIdentity) -> Result<WrittenRows, StateConflict> {
    let tombstones = batch.tombstones.as_ref();
    if let Some(conflict) = tombstones.and_then(|change| change.conflict.as_ref()) {
        // A run that reads its sources from the start gets their deletes again.
        let checkpoint = batch.checkpoint.as_ref();
        let has_all_changes = checkpoint.is_some_and(|checkpoint| checkpoint.has_all_changes);
        let is_resolved = match conflict {
            StateConflict::VersionsRewritten { .. }
            | StateConflict::ChangesWithdrawn
            | StateConflict::ReinsertIgnored => false,
            // Replaying a record is how a user says that its date was wrong.
            StateConflict::FutureRetraction => has_all_changes || batch.is_ad_hoc,
            _ => has_all_changes,
        };

        if !is_resolved {
            return Err(conflict.clone());
        }
    }

    Ok(WrittenRows {
        times: batch.times.clone(),
        ranges: batch.ranges.clone(),
        tombstones: tombstones.cloned(),
        validation: batch.validations.get(sink).cloned(),
    })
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

    let unordered_rows = batch.unordered_rows.filter(|_| spec.interval.is_none());
    let is_deterministic = identity.is_some_and(|batch| !batch.is_volatile());
    let record = LoadRecord {
        code: spec.code,
        inputs,
        contents: identity
            .filter(|_| spec.interval.is_none())
            .map(|batch| Fingerprint::of([&batch.contents])),
        input_bytes: batch.input_bytes.filter(|_| spec.interval.is_none()),
        has_unhashed_inputs: batch.has_unhashed_inputs && spec.interval.is_none(),
        versioned_inputs: batch.versioned_inputs.filter(|_| spec.interval.is_none()),
        input_origins: batch.input_origins,
        evidence: batch.evidence.filter(|_| spec.interval.is_none()),
        scenario,
        input_versions: batch.input_versions,
        output,
        unordered_rows,
        origin: inputs.filter(|_| is_deterministic).unwrap_or(output),
        is_coalesced: false,
        rows: summary.rows,
    };

    let is_redo = previous.is_some_and(|previous| {
        let has_same_inputs = previous.inputs == inputs
            || previous.matches_unhashed(&record)
            || previous.has_same_input_origins(&record);
        is_deterministic && has_same_inputs && !previous.is_separated_by(&record)
    });
    let same_batch = previous.filter(|previous| {
        // Two increments can have the same rows, and still both count.
        is_redo || previous.has_same_rows(&record) && batch.checkpoint.is_none()
    });
    let is_coalesced = previous.is_some_and(|previous| {
        if is_redo {
            previous.is_coalesced
        } else {
            spec.interval.is_none() && previous.has_same_rows(&record)
        }
    });

    // A running total also depends on its earlier batches, unless a full refresh discards them.
    let accumulates = batch.reads_itself && spec.interval.is_none();
    let origin = match (same_batch, previous) {
        _ if accumulates && spec.resolution == Resolution::FullRefresh => record.origin,
        (Some(same), _) => same.origin,
        (None, Some(previous)) if accumulates => {
            Fingerprint::of([previous.origin, record.origin].map(|it| it.to_bits().to_be_bytes()))
        }
        (None, _) => record.origin,
    };
    let evidence = record.evidence.map(|evidence| {
        let evidence = evidence.with_output(output, summary.rows);
        match previous.and_then(|previous| previous.evidence) {
            // To its readers, each new output of a volatile scenario is a new batch.
            _ if !is_deterministic => BatchEvidence {
                origin_outline: origin,
                ..evidence
            },
            Some(earlier) => evidence.after(&earlier, same_batch.is_some()),
            None => evidence,
        }
    });

    LoadRecord {
        evidence,
        origin,
        is_coalesced,
        ..record
    }
}
