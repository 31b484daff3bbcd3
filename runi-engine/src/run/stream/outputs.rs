//! The outputs of a stream, which also store its checkpoint.
//!
//! A table stores the checkpoint in the same commit as its rows. A directory receives a numbered
//! data file and then a checkpoint file, both in the run's two-phase commit. A retried batch has
//! the same number, so its file overwrites that of the earlier attempt.

use super::StreamMode;
use super::batch::{CHECKPOINT, StagedOutputs, StreamBatch};
use super::state::StreamState;
use crate::error::EngineError;
use crate::quarantine::default_sink;
use crate::run::RunOptions;
use crate::run::checkpoint::{
    PartialBatch, RunCheckpoint, common_checkpoint, gap, load_checkpoint,
};
use crate::run::context::RunContext;
use crate::run::identity::writer_id;
use arrow::array::{ArrayRef, RecordBatch, StringViewArray};
use base64::prelude::{BASE64_STANDARD, Engine};
use runi_io::StorageError;
use runi_io::connector::{
    Connector, PendingCompaction, SINK_STATE_DIRECTORY, StateTarget, TableMaintenance,
};
use runi_io::path::exists;
use runi_io::run_log::RunLog;
use runi_io::sink::{BatchConflict, CheckpointChange, NO_CHECKPOINT, NewCheckpoint, SinkSpec};
use runi_model::glob::matcher;
use runi_model::ir::{
    DataLocation, NodeKind, Pipeline, RowRoute, SinkNode, SourceNode, StorageFormat, WriteMode,
};
use runi_model::record::FileRecord;
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The number of recent checkpoints that a Delta table retains for restores, in addition to those
/// of compactions.
const RETAINED_CHECKPOINTS: usize = 20;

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
    /// Recent checkpoints that await deletion. Each checkpoint lists them, so that the next process
    /// can take over.
    pub(super) recent: VecDeque<i64>,
    /// Distinguishes the files of this stream from those of others in the same directory.
    stream_id: String,
    checkpoint_files: Vec<CheckpointFile>,
    /// The compactions in progress, by sink name.
    compactions: BTreeMap<String, Box<dyn PendingCompaction>>,
}

#[derive(Clone)]
struct CheckpointFile {
    sink: String,
    location: DataLocation,
    /// The resolved path on disk.
    path: PathBuf,
    /// The checkpoint ID that the stream last saw in the file.
    id: i64,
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

/// Fails if a stream with a different name has appended rows from the same source to the same
/// output. It is probably this stream before a rename, and checkpoints are keyed by name. Only the
/// run log can detect this, because several scenarios may append to one table.
pub(super) fn check_not_renamed(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<(), EngineError> {
    let is_in = |file: &FileRecord, output_path: &str| {
        file.path
            .strip_prefix(output_path.trim_end_matches('/'))
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '@']))
    };
    let is_read = |input: &FileRecord| {
        pipeline.nodes.iter().any(|node| match &node.kind {
            NodeKind::Source(SourceNode {
                location: DataLocation { path, .. },
                only_new: true,
                ..
            }) => {
                is_in(input, path) || matcher(path).is_some_and(|glob| glob.is_match(&input.path))
            }
            _ => false,
        })
    };

    let sinks = pipeline
        .sinks
        .iter()
        .filter(|sink| sink.mode == WriteMode::Append && sink.route != RowRoute::Invalid);
    let recorded = |location: DataLocation| match location.database_file() {
        Some(_) => format!("{}://{}", location.format.name(), location.path),
        None => location.path,
    };
    let locations: Vec<String> = sinks
        .map(|sink| recorded(options.connectors.written(&sink.location)))
        .collect();

    let mut checked = BTreeSet::new();
    // A damaged log must not stop a stream.
    for record in RunLog::at(&options.root).records().unwrap_or_default() {
        let is_other = record.stream.is_some()
            && record.environment == pipeline.environment
            && record.slug != pipeline.slug;
        let output_path = locations.iter().find(|output_path| {
            record
                .outputs
                .iter()
                .any(|output| is_in(output, output_path))
        });
        let output_path = output_path.filter(|_| {
            is_other && record.inputs.iter().any(is_read) && checked.insert(record.slug.clone())
        });
        let Some(output_path) = output_path else {
            continue;
        };

        // The outputs may have been deleted since.
        let earlier = Pipeline {
            slug: record.slug,
            ..pipeline.clone()
        };
        if !StreamOutputs::find(&earlier, options, PartialBatch::Redo)
            .is_ok_and(|(outputs, _)| !outputs.has_checkpoint() && !outputs.is_ahead)
        {
            let why = format!(
                "the scenario `{}` has already added rows from the same source to `{output_path}`",
                record.scenario
            );
            return Err(EngineError::StateNotKept {
                slug: pipeline.slug.clone(),
                why,
            });
        }
    }
    Ok(())
}

impl StreamOutputs {
    /// Finds the newest state that all outputs have reached.
    pub(super) fn find(
        pipeline: &Pipeline,
        options: &RunOptions,
        partial: PartialBatch,
    ) -> Result<(Self, StreamState), EngineError> {
        let stream_id: String = blake3::hash(writer_id(&options.project, pipeline).as_bytes())
            .to_hex()
            .chars()
            .take(12)
            .collect();
        // If no output can keep the checkpoint, the workspace does.
        let needs_own = !pipeline
            .sinks
            .iter()
            .any(|sink| stores_checkpoint(sink) && sink.route != RowRoute::Invalid);
        let own = at_least_once(pipeline).next().filter(|_| needs_own);

        let (mut tables, mut checkpoint_files) = (Vec::new(), Vec::new());
        for sink in pipeline
            .sinks
            .iter()
            .filter(|sink| stores_checkpoint(sink))
            .chain(own)
        {
            if sink.location.format.is_table() {
                tables.push((sink, load_checkpoint(pipeline, sink, options)?));
                continue;
            }

            let location = checkpoint_location(sink, &stream_id);
            let written = options.connectors.written(&location);
            if written.scheme().is_some() {
                return Err(EngineError::sink(
                    &sink.name,
                    "a stream can only add files to a local directory; write `type=delta`",
                ));
            }

            let path = options.root.join(&written.path);
            let checkpoint = read_checkpoint(&path, &sink.name)?;
            checkpoint_files.push(CheckpointFile {
                sink: sink.name.clone(),
                location,
                path,
                id: checkpoint.id,
            });
            tables.push((sink, checkpoint));
        }

        let recent = tables
            .first()
            .map(|(_, checkpoint)| recent(checkpoint, options.stream.maintenance_interval))
            .unwrap_or_default();

        let (id, found) = match common_checkpoint(
            &mut tables,
            partial == PartialBatch::Redo,
            options.stream.accepts_gaps && pipeline.cdc_source().is_none(),
        ) {
            // A snapshot brings all outputs of a CDC stream up to date, including new and restored
            // ones.
            Err(_) if pipeline.cdc_source().is_some() => {
                tables.sort_by_key(|(_, checkpoint)| {
                    Reverse(checkpoint.stream.as_ref().map(|(_, after)| after.batches))
                });
                let found = tables
                    .iter()
                    .map(|(sink, checkpoint)| (sink.name.clone(), checkpoint.id))
                    .collect();
                (
                    tables
                        .first()
                        .map_or(NO_CHECKPOINT, |(_, checkpoint)| checkpoint.id),
                    found,
                )
            }
            agreed => agreed?,
        };

        let is_ahead = tables.iter().any(|(_, checkpoint)| checkpoint.id != id);
        let ahead = tables
            .iter()
            .filter(|(_, checkpoint)| checkpoint.id != id)
            .filter_map(|(_, checkpoint)| checkpoint.stream.as_ref());
        let attempts: Vec<StreamState> = ahead.map(|(_, after)| after.clone()).collect();
        let states = tables.into_iter().find_map(|(_, checkpoint)| {
            checkpoint
                .stream
                .map(|(before, after)| if checkpoint.id == id { after } else { before })
        });

        Ok((
            Self {
                id,
                found,
                is_ahead,
                attempts,
                recent,
                stream_id,
                checkpoint_files,
                compactions: BTreeMap::new(),
            },
            states.unwrap_or_default(),
        ))
    }

    /// See [`gap`].
    pub(super) fn gap(&self, pipeline: &Pipeline) -> Option<String> {
        gap(pipeline, &self.found)
    }

    /// Whether an earlier run has committed a checkpoint.
    pub(super) fn has_checkpoint(&self) -> bool {
        self.id != NO_CHECKPOINT
    }

    /// Points each directory sink at this batch's numbered file.
    pub(super) fn name_files(&self, pipeline: &mut Pipeline, number: u64) -> BatchFiles {
        let mut numbered = BTreeSet::new();
        for sink in pipeline.sinks.iter_mut().filter(|sink| sink.adds_files()) {
            let name = sink.location.partition_file().unwrap_or_default();
            let extension = name.split_once('.').map_or("", |(_, extension)| extension);
            sink.location.path = format!(
                "{}/part-{}-{number:010}.{extension}",
                sink.location.path.trim_end_matches('/'),
                self.stream_id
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
            .map(|(before, after)| {
                RunCheckpoint::for_stream(self.id, before, after, self.recent.clone().into())
            })
            .transpose()?;
        Ok(CheckpointChange {
            start: self.id,
            found: self.found.clone(),
            refilled: BTreeSet::new(),
            is_idle: next.is_none(),
            is_stream: true,
            next,
        })
    }

    /// Records that all outputs have committed a batch, and runs table maintenance.
    pub(super) fn committed(
        &mut self,
        batch: &StreamBatch,
        pipeline: &Pipeline,
        options: &RunOptions,
        mode: StreamMode,
    ) {
        let Some(NewCheckpoint { id, .. }) = batch.change.next else {
            return;
        };
        self.id = id;
        self.found = pipeline
            .sinks
            .iter()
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
        self.recent.extend((!is_due).then_some(id));
        let old = if self.recent.len() > RETAINED_CHECKPOINTS {
            self.recent.pop_front()
        } else {
            None
        };

        let writer_id = writer_id(&options.project, pipeline);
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
                writer_id: &writer_id,
            };

            // If one of these steps fails, the rows are still correct, and `runi table` can do its
            // work.
            if let Some(Err(error)) = old.map(|old| maintenance.delete_checkpoint(&target, old)) {
                tracing::warn!(sink = sink.name, %error, "cannot delete an old checkpoint");
            }

            let done = if is_due {
                self.maintain(&sink.name, maintenance, &target, &options.interrupt)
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
        maintenance: &dyn TableMaintenance,
        target: &StateTarget<'_>,
        interrupt: &Arc<AtomicBool>,
    ) -> Result<(), StorageError> {
        let combined = match self.compactions.entry(sink.to_owned()) {
            Entry::Occupied(started) if !started.get().is_ready() => Ok(()),
            Entry::Occupied(started) => started.remove().commit(),
            Entry::Vacant(_) => maintenance
                .start_compaction(target, interrupt)
                .and_then(PendingCompaction::commit),
        };
        maintenance.expire_versions(target, interrupt).and(combined)
    }
}

impl BatchFiles {
    /// Drops the empty data files, and adds the checkpoint files.
    pub(super) fn complete(
        &self,
        mut outputs: StagedOutputs,
        next: Option<&NewCheckpoint>,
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
        let text: ArrayRef = Arc::new(StringViewArray::from(vec![
            BASE64_STANDARD.encode(&next.bytes),
        ]));
        let row = RecordBatch::try_from_iter([("checkpoint", text)])
            .map_err(EngineError::context("cannot store what the run has read"))?;

        for file in &self.checkpoint_files {
            let sink = SinkNode {
                name: file.sink.clone(),
                ..default_sink(file.location.clone())
            };
            let mut output = context.connectors.write(&SinkSpec::of(
                &sink,
                row.schema(),
                &context.root,
                &context.run_id,
                &context.interrupt,
            ))?;
            // The file is now locked until this run has committed.
            if read_checkpoint(&file.path, &file.sink)?.id != file.id {
                return Err(BatchConflict::ConcurrentRun.into_error(&file.sink).into());
            }
            output.write(&row)?;
            outputs.push((CHECKPOINT.to_owned(), output.finish()?));
        }
        Ok(outputs)
    }
}

/// What [`StreamOutputs::committed`] has left to delete after this checkpoint.
fn recent(checkpoint: &RunCheckpoint, maintenance_interval: u64) -> VecDeque<i64> {
    let own = checkpoint
        .stream
        .as_ref()
        .filter(|(_, after)| !after.batches.is_multiple_of(maintenance_interval))
        .map(|_| checkpoint.id);
    let mut all: VecDeque<i64> = checkpoint.recent.iter().copied().chain(own).collect();
    all.split_off(all.len().saturating_sub(RETAINED_CHECKPOINTS))
}

fn read_checkpoint(path: &Path, sink: &str) -> Result<RunCheckpoint, EngineError> {
    #[derive(Deserialize)]
    struct Row {
        checkpoint: String,
    }

    // A pipe or a device would never end.
    let text = match path.symlink_metadata().and_then(|found| {
        if found.is_file() {
            std::fs::read(path)
        } else {
            Ok(Vec::new())
        }
    }) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            return Ok(RunCheckpoint::default());
        }
        text => text.map_err(EngineError::io("read", path))?,
    };

    let bytes = serde_json::from_slice::<Row>(&text)
        .ok()
        .and_then(|row| BASE64_STANDARD.decode(row.checkpoint).ok());
    bytes
        .and_then(|bytes| RunCheckpoint::decode(&bytes).ok())
        .ok_or_else(|| {
            EngineError::sink(
                sink,
                format!(
                    "its checkpoint `{}` is damaged; restore it, or delete the outputs for a \
                     full refresh",
                    path.display()
                ),
            )
        })
}

/// The checkpoint file of a sink that is not a table.
fn checkpoint_location(sink: &SinkNode, stream_id: &str) -> DataLocation {
    let directory = if sink.adds_files() {
        format!(
            "{}/{SINK_STATE_DIRECTORY}",
            sink.location.path.trim_end_matches('/')
        )
    } else {
        format!("{}/streams", runi_state::DIRECTORY)
    };
    DataLocation::new(
        format!("{directory}/checkpoint-{stream_id}"),
        StorageFormat::json(),
    )
}
