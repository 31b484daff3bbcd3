//! The context of a run that executes one batch of a stream.

use super::clock::{UNTIMED, times};
use super::outputs::{BatchFiles, StreamOutputs};
use super::replace::ReplacedWindows;
use crate::error::EngineError;
use crate::quarantine::QuarantineReason;
use crate::run::checkpoint::RereadReason;
use crate::run::context::RunContext;
use crate::run::datasets::Datasets;
use crate::run::quarantine_writer::{QuarantineContent, QuarantineWriter, QuarantinedRows};
use arrow::array::RecordBatch;
use arrow::buffer::BooleanBuffer;
use runi_io::dataset::Resolution;
use runi_io::digests::digest;
use runi_io::rows::RowBatch;
use runi_io::sink::{BatchIdentity, BoxedStagedOutput, CheckpointChange};
use runi_io::source::OpenSource;
use runi_model::ir::{NodeId, Pipeline};
use runi_model::lock;
use runi_model::record::{BatchRecord, DriftRecord, RunRecord, StageRecord, StreamRecord};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// The name of the outputs that only store the checkpoint. No sink can have it.
pub(crate) const CHECKPOINT: &str = "#checkpoint";

/// The complete outputs of a run, with the names of their sinks.
pub(super) type StagedOutputs = Vec<(String, BoxedStagedOutput)>;

pub(crate) struct StreamBatch {
    sources: Vec<SourceBatch>,
    /// The tables that are unchanged since the last batch.
    unchanged: Vec<NodeId>,
    pub(crate) record: StreamRecord,
    pub(super) change: CheckpointChange,
    files: BatchFiles,
    /// See [`StreamOutputs::may_be_empty`].
    may_be_empty: BTreeSet<String>,
    pub(in crate::run) datasets: Arc<Datasets>,
    /// Why the batch ignores the checkpoints of the outputs, if it does.
    pub(in crate::run) reread: Option<RereadReason>,
    /// Whether to log the batch even if it succeeds without quarantined rows.
    pub(crate) is_logged: bool,
    /// Whether its windows will be recomputed. Rows are only quarantined and counted in the final
    /// batch.
    pub(crate) is_provisional: bool,
    /// The windows whose earlier results are retracted from the sinks.
    pub(crate) replaced: Option<ReplacedWindows>,
    /// If the batch is a CDC snapshot, its time in microseconds.
    pub(crate) snapshot_time: Option<i64>,
}

/// One source's share of a batch.
pub(super) struct SourceBatch {
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) source: Mutex<Option<OpenSource>>,
    pub(super) repeated: Option<RepeatedRows>,
    pub(super) rejected: Vec<(TimeRejection, RowBatch)>,
    /// The drift, and the records that were skipped.
    pub(super) notes: Vec<String>,
    pub(super) stage: StageRecord,
    pub(super) read: u64,
    pub(super) late: u64,
}

/// Why a row goes to the quarantine because of its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeRejection {
    Late,
    Future,
}

impl TimeRejection {
    pub(super) fn rule(self) -> &'static str {
        if self == Self::Late { "late" } else { "future" }
    }

    pub(super) fn title(self) -> &'static str {
        if self == Self::Late {
            "the row arrives before its window is closed"
        } else {
            "the event time is not in the future"
        }
    }

    fn error(self) -> &'static str {
        if self == Self::Late {
            "the watermark had passed a window that needs the row"
        } else {
            "it is more than a day after the row was read"
        }
    }
}

/// The rows of a source that were also in an earlier batch.
#[derive(Debug, Clone)]
pub(crate) enum RepeatedRows {
    /// Windows overlap, or a join needs the rows again. The time is in microseconds.
    Before { column: String, before: i64 },
    /// The source is a table that has not changed.
    All,
}

impl RepeatedRows {
    pub(crate) fn rows(&self, batch: &RecordBatch) -> Result<BooleanBuffer, EngineError> {
        let Self::Before { column, before } = self else {
            return Ok(BooleanBuffer::new_set(batch.num_rows()));
        };
        Ok(times(batch, column)?
            .0
            .into_iter()
            .map(|time| time != UNTIMED && time < *before)
            .collect())
    }
}

impl StreamBatch {
    pub(super) fn new(
        sources: Vec<SourceBatch>,
        unchanged: Vec<NodeId>,
        record: StreamRecord,
        outputs: &StreamOutputs,
        change: CheckpointChange,
        files: BatchFiles,
    ) -> Self {
        Self {
            sources,
            unchanged,
            record,
            change,
            files,
            may_be_empty: outputs.may_be_empty.clone(),
            datasets: outputs.datasets(),
            reread: outputs.reread_reason(),
            is_logged: true,
            is_provisional: false,
            replaced: None,
            snapshot_time: None,
        }
    }

    /// Whether this is a batch of a CDC stream.
    pub(crate) fn is_cdc(&self) -> bool {
        self.record.retained_bytes.is_some()
    }

    /// Whether the outputs keep none of their earlier rows. Other batches only change the rows that
    /// their records name.
    pub(crate) fn replaces_all_rows(&self, context: &RunContext) -> bool {
        context.resolution == Resolution::FullRefresh || self.snapshot_time.is_some()
    }

    /// Whether the scenario declares `allow_empty=true` for this sink.
    pub(crate) fn allows_empty(&self, sink: &str) -> bool {
        self.may_be_empty.contains(sink)
    }

    /// Whether this source is a stream.
    pub(crate) fn has_source(&self, node: NodeId) -> bool {
        self.sources.iter().any(|source| source.node == node)
    }

    /// Takes the released rows of a source. `None` for a source that every batch reads in full.
    pub(crate) fn take_source(&self, node: NodeId) -> Option<OpenSource> {
        lock(
            &self
                .sources
                .iter()
                .find(|source| source.node == node)?
                .source,
        )
        .take()
    }

    pub(crate) fn repeated(&self, node: NodeId) -> Option<RepeatedRows> {
        if self.unchanged.contains(&node) {
            return Some(RepeatedRows::All);
        }
        self.sources
            .iter()
            .find(|source| source.node == node)?
            .repeated
            .clone()
    }

    /// Quarantines the rows that are late or from the future.
    pub(crate) fn quarantine(
        &self,
        pipeline: &Pipeline,
        context: &RunContext,
        writer: &QuarantineWriter,
    ) -> Result<(), EngineError> {
        for source in &self.sources {
            let sensitive = pipeline
                .nodes
                .get(source.node.index())
                .into_iter()
                .flat_map(|node| node.sensitive.iter().cloned())
                .collect();
            for (why, rows) in &source.rejected {
                let reasons = |_| {
                    vec![QuarantineReason {
                        rule: why.rule().to_owned(),
                        title: why.title().to_owned(),
                        error: why.error().to_owned(),
                    }]
                };

                let mut builder = context.quarantine();
                builder.push_rows(
                    &source.stage.name,
                    None,
                    rows,
                    &BooleanBuffer::new_set(rows.len()),
                    &reasons,
                    &sensitive,
                )?;
                // If the writer has stopped, the run fails with its error.
                let _ = writer.sender().blocking_send(QuarantinedRows {
                    tree: 0,
                    seq: 0,
                    content: QuarantineContent::Batch(builder.finish()?),
                });
            }
        }
        Ok(())
    }

    /// Adds the counts of the window buffers, which come before all other stages.
    pub(crate) fn add_stages(&self, record: &mut RunRecord) {
        record
            .stages
            .splice(..0, self.sources.iter().map(|source| source.stage.clone()));
        for source in &self.sources {
            // The notes of a CDC source describe the stream, not its columns.
            let name = if self.is_cdc() {
                &source.stage.name
            } else {
                &source.name
            };
            record
                .drift
                .extend(source.notes.iter().map(|note| DriftRecord {
                    source: name.clone(),
                    message: note.clone(),
                }));
        }
    }

    /// Drops the stages of a provisional batch, whose rows will be counted again.
    pub(crate) fn count_once(&self, record: &mut RunRecord) {
        if self.is_provisional {
            record.stages.truncate(self.sources.len());
        }
    }

    /// Determines the outputs to commit, and the batch identity.
    pub(crate) fn decide(
        &self,
        outputs: StagedOutputs,
        batch: BatchIdentity,
        context: &RunContext,
    ) -> Result<(StagedOutputs, BatchIdentity), EngineError> {
        if context.resolution == Resolution::FullRefresh {
            self.files.check_emptied(&outputs, &batch, context)?;
        }
        let outputs = self
            .files
            .complete(outputs, self.change.next.as_ref(), context)?;

        // A stream batch is never a retry of the previous one, even if its rows are equal.
        let identity = self
            .change
            .next
            .as_ref()
            .map(|next| digest(blake3::hash(&next.bytes)));
        let identity = identity.map(|digest| BatchRecord {
            inputs: digest.clone(),
            contents: digest.clone(),
            scenario: digest,
        });

        Ok((
            outputs,
            BatchIdentity {
                identity,
                checkpoint: Some(self.change.clone()),
                is_forced: false,
                ..batch
            },
        ))
    }
}
