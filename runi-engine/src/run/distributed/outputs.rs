//! Where a task puts its rows: in parts of sinks, or in segments for the driver and later jobs.

use super::replica::Replica;
use super::segments::{Segment, SegmentWriter};
use crate::error::EngineError;
use crate::rules::keys::DuplicateKeys;
use crate::run::connect::missing;
use crate::run::contract_stage::KeyId;
use crate::run::output::PieceOutput;
use crate::run::{quarantine_writer, retraction, row_times, unordered_rows};
use arrow::array::RecordBatch;
use runi_io::StorageError;
use runi_io::batches::{divide, row_bytes};
use runi_io::keys::BatchEntries;
use runi_io::payload::Payload;
use runi_io::sink::{DynSink, PartMessage, PartWriter, SinkSpec, TaskResources};
use runi_model::ir::NodeId;
use runi_sql::DataFusionSinkQueries;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A task with fewer bytes of rows for a sink leaves them to the driver, so that a small result does
/// not become many tiny files.
const MIN_PART_BYTES: u64 = 1 << 20;

/// A kind of rows that a task stages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::run) enum Channel {
    /// The rows of a data sink that are not in a part.
    Sink(usize),
    Feed(NodeId),
    Quarantine,
    /// The result of the tree's `select`.
    QueryResult,
    /// The positions of the source's rows that direct scans must skip.
    Rejected,
    /// The identities for one of the reference collectors of a node.
    Referenced(NodeId, usize),
    /// The keys for one of the deliveries of a node.
    Delivered(NodeId, usize),
    /// The duplicates among the rows of the task with this number.
    Duplicates(usize),
}

/// A sink that executors can write in parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::run) enum SinkSlot {
    Data(usize),
    /// The index among [`quarantine_writer::sinks`].
    Quarantine(usize),
}

impl SinkSlot {
    /// The rows that the sink gets.
    fn channel(self) -> Channel {
        match self {
            Self::Data(slot) => Channel::Sink(slot),
            Self::Quarantine(_) => Channel::Quarantine,
        }
    }
}

/// What the stages of a tree leave in a task instead of in their own state, which is shared with
/// other tasks and attempts.
#[derive(Default)]
pub(in crate::run) struct TaskState {
    /// Whether the rows that pass are dropped, because only keys or quarantined rows are wanted.
    pub(in crate::run) drops_rows: bool,
    /// The duplicates among the task's rows, for the keys that were already searched.
    pub(in crate::run) duplicates: Arc<BTreeMap<KeyId, DuplicateKeys>>,
    /// The entries for all other keys.
    pub(in crate::run) keys: Vec<(KeyId, BatchEntries)>,
    pub(in crate::run) staged: Vec<(Channel, RecordBatch)>,
}

/// The executor's half of a writer that wraps that of a connector. It sees the rows of a part, and
/// reports what the wrapper would have learned from them.
pub(in crate::run) trait PartMeasure {
    fn add(&mut self, batch: &RecordBatch) -> Result<(), EngineError>;

    fn finish(self: Box<Self>) -> Result<Payload, EngineError>;
}

/// The outputs of one task.
pub(super) struct TaskOutputs<'a> {
    replica: &'a Replica,
    plans: &'a [(SinkSlot, PartMessage)],
    parts: BTreeMap<Channel, Parts>,
    writers: BTreeMap<Channel, SegmentWriter>,
}

/// The rows of a channel whose sinks accept parts.
enum Parts {
    /// The first rows, and their size in bytes.
    Pending(Vec<RecordBatch>, u64),
    /// One part for each sink.
    Open(Vec<OpenPart>),
}

struct OpenPart {
    slot: SinkSlot,
    /// See [`quarantine_writer::is_flat`].
    is_flat: bool,
    writer: Box<dyn PartWriter>,
    measures: BTreeMap<String, Box<dyn PartMeasure>>,
}

/// What [`TaskOutputs`] has written.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct WrittenOutputs {
    pub(super) segments: Vec<(Channel, Vec<Segment>)>,
    pub(super) parts: Vec<(SinkSlot, PartMessage)>,
}

impl<'a> TaskOutputs<'a> {
    pub(super) fn new(replica: &'a Replica, plans: &'a [(SinkSlot, PartMessage)]) -> Self {
        Self {
            replica,
            plans,
            parts: BTreeMap::new(),
            writers: BTreeMap::new(),
        }
    }

    /// Writes everything that a batch has produced in the tree.
    pub(super) fn deliver(&mut self, mut out: PieceOutput) -> Result<(), EngineError> {
        self.write_to_sinks(Channel::Quarantine, out.quarantine.finish()?)?;
        for (channel, batch) in out.task.iter().flat_map(|task| &task.staged) {
            self.stage(*channel, batch)?;
        }

        for (slot, batches) in out.sinks.into_iter().enumerate() {
            for batch in batches {
                self.write_to_sinks(Channel::Sink(slot), batch)?;
            }
        }

        for (view, feed) in &self.replica.execution.feeds {
            let batches = out.feeds.get(view.index()).map_or(&[][..], Vec::as_slice);
            feed.count(batches, &out.tally);
            for batch in batches {
                self.stage(Channel::Feed(*view), &feed.carried_columns(batch)?)?;
            }
        }
        Ok(())
    }

    pub(super) fn stage(
        &mut self,
        channel: Channel,
        batch: &RecordBatch,
    ) -> Result<(), EngineError> {
        if batch.num_rows() == 0 {
            return Ok(());
        }

        let new_writer = || self.replica.placement.segment_writer();
        self.writers
            .entry(channel)
            .or_insert_with(new_writer)
            .write(batch)
    }

    /// Stores the rows of one channel, and adds them to `written`.
    pub(super) fn finish_channel(
        &mut self,
        channel: Channel,
        written: &mut WrittenOutputs,
    ) -> Result<(), EngineError> {
        match self.parts.remove(&channel) {
            Some(Parts::Pending(batches, _)) => {
                batches
                    .iter()
                    .try_for_each(|batch| self.stage(channel, batch))?;
            }
            Some(Parts::Open(parts)) => {
                for part in parts {
                    written.parts.push((part.slot, part.finish()?));
                }
            }
            None => {}
        }

        if let Some(mut writer) = self.writers.remove(&channel) {
            written.segments.push((channel, writer.finish()?));
        }
        Ok(())
    }

    pub(super) fn finish(&mut self) -> Result<WrittenOutputs, EngineError> {
        let channels = self.parts.keys().chain(self.writers.keys());
        let channels: BTreeSet<Channel> = channels.copied().collect();

        let mut written = WrittenOutputs::default();
        for channel in channels {
            self.finish_channel(channel, &mut written)?;
        }
        Ok(written)
    }

    fn write_to_sinks(&mut self, channel: Channel, batch: RecordBatch) -> Result<(), EngineError> {
        let plans = self.plans.iter();
        let plans: Vec<_> = plans
            .filter(|(slot, _)| slot.channel() == channel)
            .collect();
        if plans.is_empty() || batch.num_rows() == 0 {
            return self.stage(channel, &batch);
        }

        let parts = self.parts.entry(channel);
        let parts = parts.or_insert(Parts::Pending(Vec::new(), 0));
        let (batches, bytes) = match parts {
            Parts::Open(parts) => return parts.iter_mut().try_for_each(|it| it.write(&batch)),
            Parts::Pending(batches, bytes) => (batches, bytes),
        };
        *bytes += (row_bytes(&batch) * batch.num_rows()) as u64;
        batches.push(batch);

        let split_bytes = self.replica.placement.layout.split_bytes;
        if *bytes < split_bytes.map_or(MIN_PART_BYTES, |it| it.min(MIN_PART_BYTES)) {
            return Ok(());
        }

        let mut open = Vec::new();
        for (slot, plan) in plans {
            let mut part = OpenPart::begin(self.replica, *slot, plan)?;
            batches.iter().try_for_each(|batch| part.write(batch))?;
            open.push(part);
        }
        *parts = Parts::Open(open);
        Ok(())
    }
}

impl OpenPart {
    fn begin(replica: &Replica, slot: SinkSlot, plan: &PartMessage) -> Result<Self, EngineError> {
        let mut measures = BTreeMap::new();
        for (name, plan) in &plan.wrappers {
            let measure = match name.as_str() {
                row_times::WRAPPER => row_times::measure_part(plan)?,
                unordered_rows::WRAPPER => unordered_rows::measure_part(plan)?,
                retraction::WRAPPER => {
                    retraction::measure_part(plan, replica.placement.segment_writer())?
                }
                _ => return Err(missing("a writer")),
            };
            measures.insert(name.clone(), measure);
        }

        with_sink(replica, slot, |sink, spec, resources| {
            Ok(Self {
                slot,
                is_flat: slot.channel() == Channel::Quarantine && quarantine_writer::is_flat(spec),
                writer: sink.begin_part(spec, &plan.connector, resources)?,
                measures,
            })
        })
    }

    fn write(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        // Columns can share one copy of a long string, but an output materializes each of them.
        for batch in divide(batch, usize::MAX) {
            for measure in self.measures.values_mut() {
                measure.add(&batch)?;
            }

            if self.is_flat {
                self.writer.write(&runi_io::canonical::flatten(&batch)?)?;
            } else {
                self.writer.write(&batch)?;
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<PartMessage, EngineError> {
        let mut wrappers = BTreeMap::new();
        for (name, measure) in self.measures {
            wrappers.insert(name, measure.finish()?);
        }

        Ok(PartMessage {
            connector: self.writer.finish()?,
            wrappers,
        })
    }
}

/// Calls `action` with the connector of the sink in `slot`.
pub(super) fn with_sink<T>(
    replica: &Replica,
    slot: SinkSlot,
    action: impl FnOnce(&DynSink, &SinkSpec<'_>, TaskResources<'_>) -> Result<T, StorageError>,
) -> Result<T, EngineError> {
    let (execution, context) = (&replica.execution, &replica.execution.context);
    let no_sink = || missing("a sink");

    let quarantine;
    let spec = match slot {
        SinkSlot::Data(slot) => {
            let (index, schema) = execution.data_sinks.get(slot).ok_or_else(no_sink)?;
            let sink = execution.pipeline.sinks.get(*index).ok_or_else(no_sink)?;

            let (schema, interrupt) = (Arc::clone(schema), &context.interrupt);
            SinkSpec::of(sink, schema, &context.root, &context.run_id, interrupt)
                .with_query_engine(Arc::new(DataFusionSinkQueries))
        }
        SinkSlot::Quarantine(index) => {
            quarantine = quarantine_writer::sinks(&execution.pipeline, context);
            quarantine_writer::sink_spec(quarantine.get(index).ok_or_else(no_sink)?, context)?
        }
    };

    let resources = TaskResources {
        work_directory: &context.spool_dir,
        staging: &replica.placement.staging,
    };
    Ok(context
        .connectors
        .with_sink(&spec, |sink, spec| action(sink, spec, resources))?)
}
