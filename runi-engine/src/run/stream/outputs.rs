//! The outputs of a stream, which also store its checkpoint.
//!
//! A table stores the checkpoint in the same commit as its rows. A directory receives a numbered
//! data file and then a checkpoint file, both in the run's two-phase commit. A retried batch has
//! the same number, so its file overwrites that of the earlier attempt.

use super::StreamMode;
use super::batch::{CHECKPOINT, StagedOutputs, StreamBatch};
use super::checkpoint_file::CheckpointFile;
use super::state::StreamState;
use crate::error::EngineError;
use crate::mask::MaskKeys;
use crate::run::RunOptions;
use crate::run::checkpoint::{
    CheckpointedSink, PartialBatch, RereadReason, RunCheckpoint, checkpoint_ids, common_checkpoint,
    gap, load_checkpoint,
};
use crate::run::context::RunContext;
use crate::run::datasets::{Datasets, can_reread};
use runi_io::StorageError;
use runi_io::connector::{Connector, PendingCompaction, StateTarget, TableMaintenance};
use runi_io::dataset::{DatasetSpec, Resolution, StateConflict, StateNotice, StoredCheckpoint};
use runi_io::path::exists;
use runi_io::sink::{BatchIdentity, CheckpointChange, NO_CHECKPOINT};
use runi_model::ir::{Pipeline, RowRoute, SinkNode, WriteMode};
use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(super) struct StreamOutputs {
    /// The checkpoint from which the next batch starts.
    id: i64,
    /// The checkpoint that each output has, by the name of its sink.
    found: BTreeMap<String, i64>,
    /// Whether an output has a batch that the others lack. The next batch replaces it.
    pub(super) is_ahead: bool,
    /// The state after that batch in each output that is ahead. These may come from different
    /// attempts.
    pub(super) attempts: Vec<StreamState>,
    /// The state of the furthest output, if the stream starts over because the outputs have no
    /// checkpoint in common.
    pub(super) abandoned: Option<StreamState>,
    /// The states of the outputs whose rows a full refresh deletes.
    pub(super) discarded: Vec<StreamState>,
    /// The names of the sinks that declare `allow_empty=true`. A batch may set it for others too.
    pub(super) may_be_empty: BTreeSet<String>,
    datasets: Arc<Datasets>,
    checkpoint_files: Vec<CheckpointFile>,
    /// The compactions in progress, by sink name.
    compactions: BTreeMap<String, Box<dyn PendingCompaction>>,
}

/// The files that one batch writes.
pub(super) struct BatchFiles {
    /// The sinks that receive a numbered file.
    numbered: BTreeSet<String>,
    checkpoint_files: Vec<CheckpointFile>,
}

/// The sinks that cannot store a checkpoint with their rows.
pub(super) fn at_least_once(pipeline: &Pipeline) -> impl Iterator<Item = &SinkNode> {
    pipeline
        .sinks
        .iter()
        .filter(|sink| !stores_checkpoint(sink))
}

fn stores_checkpoint(sink: &SinkNode) -> bool {
    sink.location.format.is_table() || sink.adds_files()
}

impl StreamOutputs {
    /// Reconciles the sinks, and finds the newest state that all outputs have reached.
    pub(super) fn find(
        pipeline: &Pipeline,
        options: &RunOptions,
        keys: &MaskKeys,
        partial: PartialBatch,
    ) -> Result<(Self, StreamState), EngineError> {
        let may_be_empty = pipeline.sinks.iter().filter(|sink| sink.allow_empty);
        let mut outputs = Self {
            id: NO_CHECKPOINT,
            found: BTreeMap::new(),
            is_ahead: false,
            attempts: Vec::new(),
            abandoned: None,
            discarded: Vec::new(),
            may_be_empty: may_be_empty.map(|sink| sink.name.clone()).collect(),
            datasets: Arc::new(Datasets::reconcile(pipeline, options, keys)?),
            checkpoint_files: Vec::new(),
            compactions: BTreeMap::new(),
        };
        let mut tables = outputs.load_checkpoints(pipeline, options, keys)?;
        if options.resolution == Resolution::FullRefresh {
            (outputs.id, outputs.found) = common_checkpoint(pipeline, &mut tables, false, false)?;
            let state = outputs.discard_checkpoints(pipeline);
            return Ok((outputs, state));
        }

        let is_cdc = pipeline.cdc_source().is_some();
        let accepts_gaps = options.stream.accepts_gaps && !is_cdc;
        let can_rewind = partial == PartialBatch::Redo;
        // Which rows are late depends on when they are read, so windows cannot be recomputed.
        let has_windows = pipeline.stream.iter().any(|stream| stream.window.is_some());
        let by_progress = |(_, checkpoint): &CheckpointedSink<'_>| {
            Reverse(checkpoint.stream.as_ref().map(|(_, after)| after.batches))
        };

        match common_checkpoint(pipeline, &mut tables, can_rewind, accepts_gaps) {
            Ok(common) => (outputs.id, outputs.found) = common,
            // A snapshot brings all outputs of a CDC stream up to date, including new and restored
            // ones.
            Err(_) if is_cdc => {
                tables.sort_by_key(by_progress);
                outputs.id = tables.first().map_or(NO_CHECKPOINT, |(_, first)| first.id);
                outputs.found = checkpoint_ids(&tables);
            }
            Err(_) if can_reread(pipeline) && !has_windows => {
                outputs.found = checkpoint_ids(&tables);
                let furthest = tables.into_iter().min_by_key(by_progress);
                let states = furthest.and_then(|(_, checkpoint)| checkpoint.stream);
                outputs.abandoned = Some(states.map(|(_, after)| after).unwrap_or_default());
                return Ok((outputs, StreamState::default()));
            }
            Err(error) => return Err(error),
        }

        let id = outputs.id;
        outputs.is_ahead = tables.iter().any(|(_, checkpoint)| checkpoint.id != id);
        outputs.attempts = tables
            .iter()
            .filter(|(_, checkpoint)| checkpoint.id != id)
            .filter_map(|(_, checkpoint)| Some(checkpoint.stream.as_ref()?.1.clone()))
            .collect();
        let state = tables.into_iter().find_map(|(_, checkpoint)| {
            checkpoint
                .stream
                .map(|(before, after)| if checkpoint.id == id { after } else { before })
        });
        Ok((outputs, state.unwrap_or_default()))
    }

    /// Notes what the outputs had read before a full refresh, and returns the state to start from.
    fn discard_checkpoints(&mut self, pipeline: &Pipeline) -> StreamState {
        // A full refresh is also the repair for a damaged checkpoint.
        let of_tables = self.datasets.discarded_checkpoints().filter_map(|table| {
            let checkpoint = RunCheckpoint::decode(&table.stored.bytes).ok()?;
            Some((checkpoint, table.has_rows))
        });
        let of_files = self.checkpoint_files.iter().filter_map(|file| {
            let has_rows = pipeline.sinks.iter().any(|sink| {
                sink.name == file.sink && sink.adds_files() && sink.route != RowRoute::Invalid
            });
            Some((file.stored_checkpoint().ok()?, has_rows))
        });

        let mut state = StreamState::default();
        for (checkpoint, has_rows) in of_tables.chain(of_files) {
            let Some((_, after)) = checkpoint.stream else {
                continue;
            };

            state.refreshes = after.refreshes.saturating_add(1).max(state.refreshes);
            if has_rows {
                self.discarded.push(after.with_gone_files());
            }
        }
        state
    }

    /// Loads the checkpoint of each output that keeps one.
    fn load_checkpoints<'p>(
        &mut self,
        pipeline: &'p Pipeline,
        options: &RunOptions,
        keys: &MaskKeys,
    ) -> Result<Vec<CheckpointedSink<'p>>, EngineError> {
        // If no output can keep the checkpoint, the workspace does.
        let needs_own = !pipeline
            .sinks
            .iter()
            .any(|sink| stores_checkpoint(sink) && sink.route != RowRoute::Invalid);
        let own = at_least_once(pipeline).next().filter(|_| needs_own);
        let sinks = pipeline.sinks.iter().filter(|sink| stores_checkpoint(sink));

        let mut tables = Vec::new();
        for sink in sinks.chain(own) {
            if sink.location.format.is_table() {
                tables.push((sink, load_checkpoint(pipeline, sink, &self.datasets)?));
                continue;
            }

            let (file, checkpoint) = CheckpointFile::open(pipeline, sink, options, keys)?;
            for conflict in &file.adopted {
                let notice = StateNotice::Adopted(conflict.clone());
                Arc::make_mut(&mut self.datasets).add_directory_notice(&sink.name, notice);
            }
            self.checkpoint_files.push(file);
            tables.push((sink, checkpoint));
        }
        Ok(tables)
    }

    /// See [`gap`].
    pub(super) fn gap(&self, pipeline: &Pipeline) -> Option<String> {
        gap(pipeline, &self.found).filter(|_| self.abandoned.is_none())
    }

    /// Whether a checkpoint was stored under another name of the scenario.
    pub(super) fn is_renamed(&self) -> bool {
        self.datasets.is_renamed() || self.checkpoint_files.iter().any(|file| file.is_renamed)
    }

    pub(super) fn datasets(&self) -> Arc<Datasets> {
        Arc::clone(&self.datasets)
    }

    /// Why the next batch ignores the checkpoints, if it does.
    pub(super) fn reread_reason(&self) -> Option<RereadReason> {
        self.abandoned
            .as_ref()
            .map(|_| RereadReason::NoCommonCheckpoint)
    }

    /// Whether an earlier run has committed a checkpoint.
    pub(super) fn has_checkpoint(&self) -> bool {
        self.id != NO_CHECKPOINT
    }

    /// Points each directory sink at this batch's numbered file.
    pub(super) fn name_files(&self, pipeline: &mut Pipeline, number: u64) -> BatchFiles {
        let mut numbered = BTreeSet::new();
        for sink in pipeline.sinks.iter_mut().filter(|sink| sink.adds_files()) {
            let mut files = self.checkpoint_files.iter();
            let Some(file) = files.find(|file| file.sink == sink.name) else {
                continue;
            };

            let name = sink.location.partition_file().unwrap_or_default();
            let extension = name.split_once('.').map_or("", |(_, extension)| extension);
            sink.location.path = format!(
                "{}/{}",
                sink.location.path.trim_end_matches('/'),
                file.data_file(number, extension)
            );
            sink.mode = WriteMode::OVERWRITE;
            numbered.insert(sink.name.clone());
        }
        BatchFiles {
            numbered,
            checkpoint_files: self.checkpoint_files.clone(),
        }
    }

    /// Builds the checkpoint update from the `states` before and after the batch. With `None`,
    /// nothing is committed.
    pub(super) fn change(
        &self,
        states: Option<(StreamState, StreamState)>,
    ) -> Result<CheckpointChange, EngineError> {
        let next = states
            .map(|(before, after)| RunCheckpoint::for_stream(self.id, before, after))
            .transpose()?;
        // A checkpoint file is compared with its earlier content when it is written.
        let mut found = self.found.clone();
        found.retain(|sink, _| self.checkpoint_files.iter().all(|file| file.sink != *sink));

        Ok(CheckpointChange {
            start: self.id,
            found,
            reads_all: self.abandoned.is_some(),
            has_all_changes: false,
            is_idle: next.is_none(),
            is_stream: true,
            next,
        })
    }

    /// Records that all outputs have committed a batch, and runs table maintenance.
    pub(super) fn committed(
        &mut self,
        batch: &StreamBatch,
        run_id: &str,
        pipeline: &Pipeline,
        options: &RunOptions,
        mode: StreamMode,
    ) {
        self.datasets = Arc::new(self.datasets.resolved());
        let Some(StoredCheckpoint { id, .. }) = batch.change.next else {
            return;
        };

        self.id = id;
        self.abandoned = None;
        self.found = pipeline
            .sinks
            .iter()
            .filter(|sink| stores_checkpoint(sink))
            .map(|sink| (sink.name.clone(), id))
            .collect();
        self.checkpoint_files
            .iter_mut()
            .for_each(|file| file.id = id);

        let every = options.stream.maintenance_interval;
        let is_due = batch.record.batches.is_multiple_of(every);
        // Start compaction early, so that the stream does not have to wait for it.
        let starts_early =
            mode.is_continuous() && (batch.record.batches + every / 5).is_multiple_of(every);

        for sink in &pipeline.sinks {
            let location = options.connectors.written(&sink.location);
            let Ok(Some(maintenance)) = options
                .connectors
                .get(&location)
                .map(Connector::maintenance)
            else {
                continue;
            };
            let target = StateTarget {
                root: &options.root,
                location: &location,
            };

            // If one of these steps fails, the rows are still correct, and `runi table` can do its
            // work.
            let done = if is_due {
                self.maintain(&sink.name, run_id, maintenance, &target, &options.interrupt)
            } else if starts_early
                && sink.mode == WriteMode::Append
                && !self.compactions.contains_key(&sink.name)
            {
                maintenance
                    .start_compaction(&target, &options.interrupt)
                    .map(|started| _ = self.compactions.insert(sink.name.clone(), started))
            } else {
                Ok(())
            };
            if let Err(error) = done {
                tracing::warn!(sink = sink.name, %error, "cannot compact a table or expire its old versions");
            }
        }
    }

    fn maintain(
        &mut self,
        sink: &str,
        run_id: &str,
        maintenance: &dyn TableMaintenance,
        target: &StateTarget<'_>,
        interrupt: &Arc<AtomicBool>,
    ) -> Result<(), StorageError> {
        let combined = match self.compactions.entry(sink.to_owned()) {
            Entry::Occupied(started) if !started.get().is_ready() => Ok(()),
            Entry::Occupied(started) => started.remove().commit(run_id),
            Entry::Vacant(_) => maintenance
                .start_compaction(target, interrupt)
                .and_then(|started| started.commit(run_id)),
        };
        maintenance.expire_versions(target, interrupt).and(combined)
    }
}

impl BatchFiles {
    /// Rejects a full refresh that would empty an output because its rows were quarantined. The guard
    /// of the commit comes too late for this: [`Self::complete`] has then cleared the directories.
    pub(super) fn check_emptied(
        &self,
        outputs: &StagedOutputs,
        batch: &BatchIdentity,
        context: &RunContext,
    ) -> Result<(), EngineError> {
        for sink in &batch.all_quarantined {
            let mut staged = outputs.iter().filter(|(name, _)| name == sink);
            if staged.any(|(_, output)| output.summary().rows > 0) {
                continue;
            }

            let has_rows = match self.checkpoint_files.iter().find(|file| file.sink == *sink) {
                Some(file) => file.has_data_files(&context.root)?,
                None => context.datasets.has_rows(sink),
            };
            if has_rows {
                let spec = DatasetSpec::anonymous(WriteMode::Append);
                return Err(StateConflict::AllQuarantined.into_error(sink, &spec).into());
            }
        }
        Ok(())
    }

    /// Drops the empty data files, and adds the checkpoint files.
    pub(super) fn complete(
        &self,
        mut outputs: StagedOutputs,
        next: Option<&StoredCheckpoint>,
        context: &RunContext,
    ) -> Result<StagedOutputs, EngineError> {
        outputs.retain(|(sink, output)| {
            let summary = output.summary();
            // An earlier attempt at this batch may have had rows.
            !self.numbered.contains(sink)
                || summary.rows > 0
                || next.is_some() && exists(&summary.path).unwrap_or(true)
        });

        let Some(next) = next else { return Ok(outputs) };
        for file in &self.checkpoint_files {
            if context.resolution == Resolution::FullRefresh {
                file.clear_directory(&context.root, &outputs)?;
            }
            outputs.push((CHECKPOINT.to_owned(), file.stage(next, context)?));
        }
        Ok(outputs)
    }
}
