//! Records a load in the state of its writer.

use super::{BatchKind, BatchLoad, LoadChange, StateUpdate};
use crate::dataset::baseline::RecordedLoads;
use crate::dataset::provenance::{CodeEdit, OlderCode};
use crate::dataset::{
    DatasetState, Fingerprint, LoadRecord, RowIntegrity, TargetChanges, WriterState,
};
use runi_model::interval::Interval;

impl StateUpdate {
    pub(super) fn update_writers(
        &self,
        state: &mut DatasetState,
        current: Option<&DatasetState>,
        changes: &TargetChanges,
        replaces_all_rows: bool,
    ) {
        let Self { spec, baseline, .. } = self;
        let mut writer = baseline.writer(current, spec);
        writer.scenario.clone_from(&spec.scenario);
        writer.unique_key = spec.unique_key().to_vec();
        writer.is_retired = false;

        match &self.change {
            LoadChange::Rewrite => return,
            LoadChange::AdHoc => self.record_ad_hoc_load(&mut writer),
            LoadChange::Batch(load) | LoadChange::Confirmation(load) => {
                if load.changes_batching {
                    state.has_untracked_rows = true;
                    self.forget_other_batching(&mut writer);
                }
                self.record_code(&mut writer, load, replaces_all_rows);
                self.record_generation(&mut writer, changes);
                self.record_batch(&mut writer, load);
                self.record_steps(&mut writer, load);
                writer.needs_repair = false;
            }
        }

        if let Some(former) = &baseline.former_writer {
            state.writers.remove(former);
        }
        for (id, other) in &mut state.writers {
            other.is_retired |= spec.adopts() && spec.retired_writers.contains(id);
        }

        if self.starts_over() {
            let cleared = std::mem::take(&mut state.writers).into_iter();
            let cleared = cleared.filter(|(_, other)| other.checkpoint.is_some());
            state.cleared_writers.extend(cleared.map(|(id, _)| id));
            state.has_untracked_rows = spec.is_per_interval;
            state.adopters = None;
        } else if baseline.loads(spec) == RecordedLoads::InDoubt {
            state.has_untracked_rows = true;
            for other in state.writers.values_mut() {
                other.has_diverged = true;
            }
        } else if baseline.integrity == RowIntegrity::Modified && !state.layout.key.is_empty() {
            for other in state.writers.values_mut() {
                other.needs_repair |= other.merges_entire_input();
            }
        }

        // An interval overwrites its own file or table, whoever has loaded it before.
        if let Some(interval) = spec.interval.filter(|_| !spec.mode.is_incremental()) {
            for other in state.writers.values_mut() {
                other.intervals.remove(&interval);
            }
        }

        if let Some(adopters) = &mut state.adopters {
            adopters.insert(spec.writer.clone());
        }
        state.cleared_writers.remove(&spec.writer);
        state.writers.insert(spec.writer.clone(), writer);
    }

    fn record_ad_hoc_load(&self, writer: &mut WriterState) {
        writer.last_ad_hoc_load = Some(self.commit);

        // These rows overwrite those of the previous load.
        match self.spec.interval {
            _ if self.spec.mode.is_incremental() => {}
            Some(interval) => _ = writer.intervals.remove(&interval),
            None => writer.last = None,
        }
    }

    /// Gives up the loads from before a change of `since=` or `@interval`.
    fn forget_other_batching(&self, writer: &mut WriterState) {
        writer.checkpoint = None;
        match self.spec.interval {
            Some(_) => writer.last = None,
            None => writer.intervals.clear(),
        }
    }

    fn record_batch(&self, writer: &mut WriterState, load: &BatchLoad) {
        let spec = &self.spec;
        writer.reinstate_batch(&load.record);
        if load.kind != BatchKind::WithoutValidRows {
            writer.displaced = None;
        } else if writer.displaced.is_none() {
            let last = writer.last;
            writer.displaced = last.filter(|(_, last)| !last.has_same_inputs(&load.record));
        }

        match spec.interval {
            _ if self.written_batch().is_none() => self.confirm_load(writer, load),
            Some(interval) => self.record_interval(writer, interval, load),
            None if load.keeps_last_batch() && writer.last.is_some() => {
                self.confirm_load(writer, load);
            }
            None => {
                writer.last = Some((spec.load, load.record));
                writer.is_last_assumed = false;
            }
        }

        writer.zone = spec.zone;
        if load.checkpoint.is_some() {
            writer.checkpoint.clone_from(&load.checkpoint);
        }
        if spec.adopts() {
            self.adopt_intervals(writer, load);
        }
    }

    /// See [`WriterState::generations`]. The `writer` must not have the load yet.
    fn record_generation(&self, writer: &mut WriterState, changes: &TargetChanges) {
        let is_tracked = self.spec.deletes.protects_intervals && self.written_batch().is_some();
        let Some(interval) = self.spec.interval.filter(|_| is_tracked) else {
            return;
        };

        let previous = writer.intervals.get(&interval);
        if previous.is_none_or(|previous| changes.rows.deleted < previous.rows) {
            let generation = Fingerprint::of([self.commit]);
            writer.generations.insert(interval, generation);
        }
    }

    /// A full load only matters if it bypasses the steps of earlier incremental loads.
    fn record_steps(&self, writer: &mut WriterState, load: &BatchLoad) {
        let is_incremental = self.spec.interval.is_some() || load.checkpoint.is_some();
        if let Some(steps) = &self.spec.steps
            && (is_incremental || writer.steps.is_some())
        {
            writer.steps = Some(steps.record(self.commit, writer.steps.as_ref()));
        }
    }

    fn record_interval(&self, writer: &mut WriterState, interval: Interval, load: &BatchLoad) {
        let spec = &self.spec;
        writer.intervals.insert(interval, load.record);
        writer.has_untagged_intervals |= !spec.tags_interval_rows();
        writer.needs_reload.remove(&interval);

        if spec.last_write_wins() || load.reads_itself {
            let later = writer.intervals.keys_after(interval);
            writer.needs_reload.extend(later);
        }
    }

    /// Records that all completed intervals are current.
    fn adopt_intervals(&self, writer: &mut WriterState, load: &BatchLoad) {
        for record in writer.intervals.values_mut() {
            record.code = self.spec.code;
        }

        // Only the user knows whether a running total depends on the order of its intervals.
        if load.reads_itself {
            writer.needs_reload.clear();
        }
        if self.spec.tags_interval_rows() {
            writer.has_untagged_intervals = false;
        }
    }

    /// Records the code of this load, and what remains of earlier code. The `writer` must not have
    /// the load yet.
    fn record_code(&self, writer: &mut WriterState, load: &BatchLoad, replaces_all_rows: bool) {
        let spec = &self.spec;
        // An earlier upsert may have written keys that this one lacks.
        let has_snapshot = writer.last.is_some() && spec.upserts_without_interval();
        let is_rebuilt = replaces_all_rows && load.kind != BatchKind::Increment;
        let builds_on_rows = (writer.checkpoint.is_some() || has_snapshot)
            && spec.keeps_rows()
            && !spec.adopts()
            && !is_rebuilt;

        let before = if writer.is_edited(spec) {
            OlderCode::RowsAndCheckpoint
        } else {
            writer.older_code
        };
        writer.older_code = match before {
            _ if !builds_on_rows => OlderCode::Nothing,
            _ if load.kind == BatchKind::Increment => before,
            OlderCode::Nothing => OlderCode::Nothing,
            _ if writer.is_rebuilt_by_reread(spec) => OlderCode::Nothing,
            OlderCode::Rows | OlderCode::RowsAndCheckpoint => OlderCode::Rows,
        };

        let mixes_keys = builds_on_rows && !writer.is_rebuilt_by_reread(spec);
        writer.key_origin = spec.key_origin.filter(|_| !mixes_keys);

        let is_new = writer.definition == Fingerprint::default();
        if !is_new && (writer.definition != spec.definition || writer.is_edited_upstream(spec)) {
            let last_interval = writer.intervals.keys().next_back().copied();
            writer.last_edit = Some(CodeEdit { last_interval });
        }
        writer.code = spec.code;
        writer.definition = spec.definition;
        if !spec.upstream_code.is_empty() {
            writer.upstream_code.clone_from(&spec.upstream_code);
        }
    }

    /// Records that the previous load is up to date.
    fn confirm_load(&self, writer: &mut WriterState, load: &BatchLoad) {
        let record = &load.record;
        let previous = match self.spec.interval {
            Some(interval) => writer.intervals.get_mut(&interval),
            None => writer.last.as_mut().map(|(_, record)| record),
        };
        if let Some(previous) = previous {
            // The user has confirmed that the stored rows are those of this batch.
            if self.spec.adopts() && previous.may_be_same_batch(record) {
                *previous = LoadRecord {
                    output: previous.output,
                    unordered_rows: previous.unordered_rows,
                    origin: previous.origin,
                    is_coalesced: previous.is_coalesced,
                    rows: previous.rows,
                    ..*record
                };
            }

            // An upstream scenario may have hashed its inputs in the meantime.
            if load.kind == BatchKind::Complete && previous.inputs == record.inputs {
                previous.evidence = record.evidence;
            }

            previous.code = record.code;
            previous.input_versions = record.input_versions;

            // An edit must still replace the rows of the last batch if that one comes again.
            if load.kind != BatchKind::Empty {
                previous.scenario = record.scenario.or(previous.scenario);
                previous.input_origins = record.input_origins;
            }

            // A rebuilt upstream dataset has a new origin, which it keeps through later edits.
            let has_same_bytes = record.contents.is_some() && previous.contents == record.contents;
            let has_origins = record.inputs != record.contents;
            if load.kind == BatchKind::Complete && has_same_bytes && has_origins {
                previous.inputs = record.inputs;
            }
        }
    }
}

impl BatchLoad {
    /// Whether the load writes no rows, and at most adds a column. The last load then stays, because
    /// redoing its batch must find its rows.
    fn keeps_last_batch(&self) -> bool {
        match self.kind {
            BatchKind::Empty => true,
            BatchKind::Increment => self.record.rows == 0 && self.checkpoint.is_none(),
            BatchKind::Complete | BatchKind::WithoutValidRows => false,
        }
    }
}
