//! Decides whether a batch is skipped, added, or replaces an earlier load.
//!
//! The first row that applies wins. The *previous* load is that of the same writer and interval.
//!
//! | Situation | Action |
//! |---|---|
//! | `--full-refresh` | replace all rows |
//! | Another mode would write to a history table, without `--force`. | `HistoryReplaced` |
//! | A scenario that reads its own output skips an interval. | `IntervalSkipped` |
//! | It would build on an interval that was computed without an earlier one. | `PreviousOutdated` |
//! | An append has lost `since=`, or has gained or lost `@interval`. | `BatchingChanged` |
//! | A full refresh has yet to replace the table of this interval. | replace all rows |
//! | There is no new input, or `--adopt` keeps a completed interval. | record only |
//! | The checkpoint has moved since the run started. | `ConcurrentRun` |
//! | An append gains `since=`, and has other inputs. | `MissingCheckpoint` |
//! | The table has committed a batch that the other outputs lack. | replace the previous load |
//! | The earlier rows of the interval lack its ID. | `IntervalsChanged` |
//! | The last batch is only assumed to be stored, and `--adopt --force` denies that. | add |
//! | Without hashes, an append cannot tell whether it has the batch. | `BatchUnknown` |
//!
//! Otherwise, the kind of the load decides:
//!
//! | Kind | Same inputs and code | Same inputs, and an edit or `--force` | Other inputs |
//! |---|---|---|---|
//! | reads its own output | record only | record only, but add a forced interval or an increment | add |
//! | interval | record only | replace the previous load | replace the previous load |
//! | increment | record only | replace the previous load, if it has rows | add |
//! | snapshot | record only | replace the previous load | add, unless only their bytes differ |
//!
//! *Add* applies the write mode, so it may also upsert or overwrite. An overwrite, and an upsert
//! that repairs its table, are written even for the same inputs and code. With `--adopt`, an append
//! keeps a batch that it would otherwise replace. A batch that is only assumed to be stored cannot be
//! replaced, which is `LoadNotFound`.
//!
//! A snapshot also replaces the previous load if its inputs only differ because an upstream dataset
//! has rewritten the same batches. It is not skipped, because the rows may have changed.

use super::reconcile::{changes_batching, has_untagged_rows};
use super::update::BatchKind;
use super::{
    DatasetSpec, DatasetState, IntervalSearch, LoadAction, LoadRecord, ReplacedRows, Resolution,
    RowIntegrity, StateConflict, StoredDataset, WriterState,
};
use crate::sink::{BatchIdentity, NO_CHECKPOINT};
use runi_model::interval::Interval;
use runi_model::ir::WriteMode;
use runi_model::record::BatchRecord;

/// A new load, and the previous one of the same writer and interval.
pub(super) struct LoadComparison<'a> {
    pub(super) stored: &'a StoredDataset,
    pub(super) spec: &'a DatasetSpec,
    pub(super) batch: &'a BatchIdentity,
    pub(super) writer: &'a WriterState,
    pub(super) record: &'a LoadRecord,
    pub(super) previous: Option<&'a LoadRecord>,
    pub(super) search: IntervalSearch,
}

impl LoadComparison<'_> {
    pub(super) fn decide(&self, sink: &str) -> Result<LoadAction, StateConflict> {
        let action = self.choose_action(sink)?;
        let replaces_last = matches!(action, LoadAction::Write(ReplacedRows::LastLoad { .. }));

        if replaces_last && self.writer.has_assumed_rows() {
            return Err(StateConflict::LoadNotFound);
        }
        Ok(action)
    }

    fn choose_action(&self, sink: &str) -> Result<LoadAction, StateConflict> {
        let Self { spec, batch, .. } = self;
        if spec.resolution == Resolution::FullRefresh {
            return Ok(LoadAction::Write(ReplacedRows::All));
        }

        if self.replaces_history() {
            return Err(StateConflict::HistoryReplaced);
        }
        if let Some(first) = self.skipped_interval() {
            return Err(StateConflict::IntervalSkipped { first });
        }
        if let Some(first) = self.outdated_interval() {
            return Err(StateConflict::PreviousOutdated { first });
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

        if self.lacks_assumed_batch() {
            return Ok(LoadAction::Write(ReplacedRows::None));
        }
        if self.may_repeat_batch() {
            return self.decide_unknown_batch();
        }

        Ok(match (spec.interval, &batch.checkpoint) {
            _ if batch.reads_itself => self.decide_accumulation(),
            (Some(interval), _) => self.decide_interval(interval),
            (None, Some(_)) => self.decide_increment(),
            (None, None) => self.decide_snapshot(),
        })
    }

    /// Whether the load would treat the versions of a history as ordinary rows. The sources usually
    /// cannot deliver them again.
    fn replaces_history(&self) -> bool {
        let Self { spec, stored, .. } = self;

        stored.has_rows
            && stored.state.as_ref().is_some_and(|state| state.is_history)
            && !matches!(spec.mode, WriteMode::History { .. })
            && !self.batch.is_forced
    }

    /// The start of the gap before a new interval that builds on the previous output.
    fn skipped_interval(&self) -> Option<Interval> {
        let Self { spec, batch, .. } = self;
        if !batch.reads_itself || batch.is_forced || spec.is_quarantine || self.previous.is_some() {
            return None;
        }

        let interval = spec.interval?;
        let latest = self.writer.intervals.key_before(interval)?;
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

    /// The first outdated interval in the previous output on which a new interval would build.
    fn outdated_interval(&self) -> Option<Interval> {
        let Self { spec, batch, .. } = self;
        let is_checked = spec.resolution == Resolution::Strict && !batch.is_forced;
        if !is_checked || !batch.reads_itself || spec.is_quarantine || self.previous.is_some() {
            return None;
        }

        let interval = spec.interval?;
        let first = self.writer.needs_reload.first().copied();
        first.filter(|first| *first < interval)
    }

    /// For a dataset that is ahead of the other outputs. If it has exactly this batch, `--adopt`
    /// keeps its rows, because a connector that cannot find them would add them again.
    fn redo_partial_commit(&self) -> LoadAction {
        let Self { spec, record, .. } = self;
        let has_batch = self.has_same_inputs()
            && self.previous.map(|previous| previous.rows) == Some(record.rows)
            && !self.lacks_assumed_batch();

        if has_batch && spec.mode == WriteMode::Append && spec.adopts() {
            LoadAction::RecordOnly
        } else {
            LoadAction::Write(self.previous_rows())
        }
    }

    /// For rows that derive from the previous output, and so add to it and replace nothing. They
    /// must not count the same inputs twice, not even after an edit.
    fn decide_accumulation(&self) -> LoadAction {
        let Self { spec, batch, .. } = self;
        let is_included = self.is_repeated() || self.is_same_batch() && batch.checkpoint.is_none();
        let is_forced = batch.is_forced && spec.interval.is_some();

        if self.has_only_rewritten_inputs() || is_included && !is_forced {
            LoadAction::RecordOnly
        } else {
            LoadAction::Write(ReplacedRows::None)
        }
    }

    fn decide_interval(&self, interval: Interval) -> LoadAction {
        if self.is_already_loaded() && !self.writer.needs_reload.contains(&interval) {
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

    /// Whether the user says that the dataset lacks the last batch, which nothing else can tell.
    fn lacks_assumed_batch(&self) -> bool {
        let Self { spec, batch, .. } = self;

        self.writer.has_assumed_rows() && !spec.is_idempotent() && spec.adopts() && batch.is_forced
    }

    /// For a batch that may be the previous one. `--force` alone is too common to mean that it is
    /// new, and `--adopt` may be meant for another conflict, so it must not drop other rows.
    fn decide_unknown_batch(&self) -> Result<LoadAction, StateConflict> {
        let has_same_count = self.has_same_row_count();

        match (self.spec.adopts(), self.batch.is_forced) {
            (true, true) => Ok(LoadAction::Write(ReplacedRows::None)),
            (true, false) if has_same_count => Ok(LoadAction::RecordOnly),
            _ => Err(StateConflict::BatchUnknown { has_same_count }),
        }
    }

    fn has_same_row_count(&self) -> bool {
        self.previous.map(|previous| previous.rows) == Some(self.record.rows)
    }

    /// For a batch that has all rows of its sources.
    fn decide_snapshot(&self) -> LoadAction {
        let is_rewritten = self.has_only_rewritten_inputs();

        // Without pushdown, the same inputs can have rows that wrong statistics have hidden.
        if is_rewritten && self.batch.is_forced && !self.has_same_row_count() {
            LoadAction::Write(self.previous_rows())
        } else if is_rewritten || self.is_already_loaded() {
            LoadAction::RecordOnly
        } else {
            self.add_or_redo_batch()
        }
    }

    /// Only the last load is compared, so the inputs A, B and A again are three batches.
    fn add_or_redo_batch(&self) -> LoadAction {
        let spec = self.spec;
        if !self.is_same_batch() {
            LoadAction::Write(ReplacedRows::None)
        } else if spec.mode == WriteMode::Append && spec.adopts() {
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
        let may_be_purged = (record.rows == 0 || record.rows < previous.rows)
            && previous.has_other_basis(record.basis())
            && !previous.is_corrected_by(record);
        // The versions of other sources do not show a change of the interval's input.
        let is_unchanged = self.has_same_inputs()
            || may_be_purged
            || previous.has_same_sources(record.code, record.sources()) == Some(false)
            || versions.is_some_and(|(old, new)| (old.loads, old.edits) == (new.loads, new.edits));
        // A scenario that reads its own output would count the rows of the interval twice.
        let is_current =
            batch.reads_itself || is_unchanged && !self.writer.needs_reload.contains(&interval);

        spec.adopts()
            && spec.keeps_rows()
            && !spec.is_quarantine
            && !batch.is_never_skipped()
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
            && !self.batch.is_never_skipped()
            && !self.has_other_rows()
            && !self.has_edited_inputs()
    }

    /// Whether an edit further upstream has changed the inputs of a snapshot. The code of their own
    /// writers, which is part of the batch, does not show that.
    fn has_edited_inputs(&self) -> bool {
        let contents = self.previous.map(|previous| previous.contents);

        self.batch.checkpoint.is_none()
            && contents != Some(self.record.contents)
            && self.writer.is_edited_upstream(self.spec)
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

        let has_changed = self.previous.is_some_and(|previous| {
            previous.output != record.output
                && (self.is_volatile() || previous.input_versions != record.input_versions)
        });
        let is_modified =
            self.stored.integrity == RowIntegrity::Modified || self.writer.needs_repair;
        let restores_rows = is_modified && !spec.layout.key.is_empty();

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

    /// Whether the load would add rows that only look new because some inputs were not hashed.
    pub(super) fn may_repeat_batch(&self) -> bool {
        let adds_rows = self.spec.mode == WriteMode::Append || self.batch.reads_itself;
        let may_be_same = |previous: &LoadRecord| previous.may_be_same_batch(self.record);

        adds_rows
            && self.stored.has_rows
            && self.previous.is_some_and(may_be_same)
            && !self.is_same_batch()
            && !self.has_only_rewritten_inputs()
    }

    fn has_same_inputs(&self) -> bool {
        let contents = self.record.contents;
        self.previous.is_some_and(|previous| {
            let has_same_bytes = contents.is_some() && previous.contents == contents;
            previous.has_same_inputs(self.record) || self.batch.has_rebuilt_inputs && has_same_bytes
        })
    }

    /// Whether the previous load has read the same inputs, or the same upstream batches.
    fn is_same_batch(&self) -> bool {
        let has_same_origins = self
            .previous
            .is_some_and(|previous| previous.has_same_input_origins(self.record));
        // The clock may select other rows of the same inputs.
        let has_other_rows = self.is_volatile() && !self.has_same_row_count();

        self.has_same_inputs() || has_same_origins && self.record.rows > 0 && !has_other_rows
    }

    fn is_volatile(&self) -> bool {
        let identity = self.batch.identity.as_ref();
        identity.is_some_and(BatchRecord::is_volatile)
    }

    /// Whether `action` only writes the batch of the previous load again, possibly with other code.
    pub(super) fn is_redo(&self, action: LoadAction) -> bool {
        let Self { spec, batch, .. } = self;
        let state = self.stored.state.as_ref();
        let replaces_only_itself = match action {
            LoadAction::RecordOnly | LoadAction::Write(ReplacedRows::All) => false,
            LoadAction::Write(ReplacedRows::Interval(_) | ReplacedRows::LastLoad { .. }) => true,
            LoadAction::Write(ReplacedRows::None) if spec.mode == WriteMode::Append => {
                self.record.rows == 0
            }
            // An upsert may also undo the changes of another writer.
            LoadAction::Write(ReplacedRows::None) => {
                // As with an append, a batch only counts for its readers once it has rows.
                let becomes_batch = |previous: &LoadRecord| {
                    previous.rows == 0 && self.record.rows > 0
                        || previous.is_separated_by(self.record)
                };
                state.is_some_and(|state| state.writers.len() == 1)
                    && !self.previous.is_some_and(becomes_batch)
            }
        };
        let has_same_inputs = self.is_same_batch() && !self.is_volatile();
        // Equal digests are not enough, because they omit the rows that an upsert deletes.
        let has_same_rows = self
            .previous
            .is_some_and(|previous| previous.has_same_row_hash(self.record));

        replaces_only_itself && (has_same_inputs || has_same_rows) && !batch.reads_itself
    }

    pub(super) fn batch_kind(&self) -> BatchKind {
        let Self { spec, batch, .. } = self;
        if let Some(change) = &batch.checkpoint {
            return if change.reads_all {
                BatchKind::Complete
            } else {
                BatchKind::Increment
            };
        }

        let appends_batches = spec.mode == WriteMode::Append
            && spec.interval.is_none()
            && !batch.reads_itself
            && self.writer.checkpoint.is_none();
        let follows_rows = self
            .previous
            .is_some_and(|previous| previous.rows > 0 && previous.inputs.is_some());
        let is_empty = follows_rows && self.record.rows == 0 && !self.has_same_inputs();

        // A quarantine also has no rows if all of them are valid, and that batch counts.
        if appends_batches && spec.is_quarantine && batch.lacks_valid_rows {
            BatchKind::WithoutValidRows
        } else if appends_batches && !spec.is_quarantine && is_empty {
            BatchKind::Empty
        } else {
            BatchKind::Complete
        }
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

        (has_no_input || self.batch_kind() == BatchKind::Empty)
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
            return if self.previous.is_some() || stored.may_have_untracked_rows() {
                ReplacedRows::Interval(spec.load)
            } else {
                ReplacedRows::None
            };
        }
        if spec.mode != WriteMode::Append {
            return ReplacedRows::None;
        }

        // After another tool has changed the rows, `--adopt` gives up the search for them.
        let is_searched = spec.resolution == Resolution::Strict
            || stored.integrity == RowIntegrity::Intact && !self.writer.is_last_assumed;
        match self.writer.last {
            Some((load, record)) if record.rows > 0 && is_searched => ReplacedRows::LastLoad {
                load,
                rows: record.rows,
            },
            _ => ReplacedRows::None,
        }
    }
}
