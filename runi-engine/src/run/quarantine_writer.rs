//! Writes the quarantine in a separate thread: to all `on=invalid` sinks, or to a default file if
//! the scenario has none.

use super::connect::missing;
use super::context::RunContext;
use super::distributed::{DistributedRun, SinkSlot};
use super::meter::{Counter, StageMeter};
use crate::error::EngineError;
use arrow::array::RecordBatch;
use runi_io::batches::{MemoryFootprint, buffers, divide};
use runi_io::dataset::DatasetSpec;
use runi_io::sink::{BoxedStagedOutput, PartMessage, SinkExecutors, SinkSpec, SinkWriter};
use runi_model::ir::{Pipeline, RowRoute, SinkNode, StorageFormat};
use runi_model::record::StageKind;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::mpsc;
use tracing::Span;

/// The size of the buffer that sorts the quarantined rows. If it is full, the first rows are
/// written. Workers are rarely far apart, so even a large quarantine is almost sorted.
const ORDERED_BYTES: usize = 4 << 20;

/// The number of batches that can wait for the writer. The reasons of a batch can need much more
/// memory than its rows.
const DEPTH: usize = 1;

/// The quarantined rows of one batch or one task of a tree.
pub(crate) struct QuarantinedRows {
    pub(crate) tree: usize,
    pub(crate) seq: u64,
    pub(crate) content: QuarantineContent,
}

pub(crate) enum QuarantineContent {
    /// Rows for all sinks.
    Batch(RecordBatch),
    /// What an executor has written for one of the [`sinks`], with its index.
    Part(usize, PartMessage),
}

/// The `on=invalid` sinks of a scenario.
fn declared_sinks(pipeline: &Pipeline) -> impl Iterator<Item = &SinkNode> {
    let sinks = pipeline.sinks.iter();
    sinks.filter(|sink| sink.route == RowRoute::Invalid)
}

fn default_sink(pipeline: &Pipeline, context: &RunContext) -> SinkNode {
    let location = crate::quarantine::default_location(&pipeline.slug, &context.run_id);
    crate::quarantine::default_sink(location)
}

/// The sinks that get the quarantined rows. There is at least one.
pub(super) fn sinks(pipeline: &Pipeline, context: &RunContext) -> Vec<SinkNode> {
    let mut sinks: Vec<SinkNode> = declared_sinks(pipeline).cloned().collect();
    if sinks.is_empty() {
        sinks.push(default_sink(pipeline, context));
    }
    sinks
}

/// Describes one of the [`sinks`] to its connector, as an anonymous dataset.
pub(super) fn sink_spec<'a>(
    sink: &'a SinkNode,
    context: &'a RunContext,
) -> Result<SinkSpec<'a>, EngineError> {
    Ok(SinkSpec {
        name: &sink.name,
        location: &sink.location,
        mode: &sink.mode,
        key_is_unique: false,
        partition: &[],
        inherits_metadata: false,
        deletion_vectors: false,
        time_travel: sink.time_travel,
        renamed: Vec::new(),
        dataset: DatasetSpec::anonymous(sink.mode.clone()),
        path_template: sink.path_template.clone(),
        root: &context.root,
        schema: crate::quarantine::schema_for(&sink.location.format)?,
        run_id: &context.run_id,
        metadata: Vec::new(),
        key: None,
        interrupt: Arc::clone(&context.interrupt),
        output_locks: context.output_locks.clone(),
        query_engine: None,
        executors: None,
    })
}

/// Whether the format of a sink lacks lists and structs, so that its rows must be flattened.
pub(super) fn is_flat(spec: &SinkSpec<'_>) -> bool {
    matches!(spec.location.format, StorageFormat::Csv(_))
}

pub(crate) struct QuarantineWriter {
    /// How executors write the rows of each of the [`sinks`]. Empty unless all of them have parts.
    pub(super) part_plans: Vec<PartMessage>,
    sender: mpsc::Sender<QuarantinedRows>,
    thread: JoinHandle<Result<Vec<(String, BoxedStagedOutput)>, EngineError>>,
}

impl QuarantineWriter {
    pub(crate) fn start(
        pipeline: &Pipeline,
        context: &Arc<RunContext>,
        distributed: Option<&Arc<DistributedRun>>,
    ) -> Result<Self, EngineError> {
        let (sender, receiver) = mpsc::channel(DEPTH);
        let mut writer = WriterThread {
            default: declared_sinks(pipeline)
                .next()
                .is_none()
                .then(|| default_sink(pipeline, context)),
            context: Arc::clone(context),
            open: Vec::new(),
        };

        // Open the declared sinks even if they stay empty, so that each run commits them and an
        // invalid path fails early.
        let executors = |index: usize, sink: &SinkNode| {
            distributed.map(|run| run.for_sink(SinkSlot::Quarantine(index), &sink.name))
        };
        for (index, sink) in declared_sinks(pipeline).enumerate() {
            let dataset = context.datasets.spec(sink, &context.mask_keys);
            writer.open(sink, Some(dataset), executors(index, sink))?;
        }

        // Executors need the plan before they know whether there are invalid rows.
        if let Some(sink) = writer.default.clone().filter(|_| distributed.is_some()) {
            writer.open(&sink, None, executors(0, &sink))?;
        }
        let part_plans = match distributed {
            Some(_) => writer.plan_parts()?,
            None => Vec::new(),
        };

        let run = Span::current();
        let thread = std::thread::Builder::new()
            .name("quarantine".to_owned())
            .spawn(move || run.in_scope(|| writer.run(receiver)))
            .map_err(EngineError::context("cannot start a writer"))?;
        Ok(Self {
            part_plans,
            sender,
            thread,
        })
    }

    pub(crate) fn sender(&self) -> mpsc::Sender<QuarantinedRows> {
        self.sender.clone()
    }

    /// Waits for the writer. All other senders must be dropped before.
    pub(crate) fn finish(self) -> Result<Vec<(String, BoxedStagedOutput)>, EngineError> {
        drop(self.sender);
        self.thread.join().unwrap_or_else(|_| {
            Err(EngineError::Other {
                context: "cannot write the quarantine".to_owned(),
                message: "the writer stopped".to_owned(),
            })
        })
    }
}

struct WriterThread {
    /// Set if the scenario declares no sink. It is only written if there are rows.
    default: Option<SinkNode>,
    context: Arc<RunContext>,
    open: Vec<OpenSink>,
}

struct OpenSink {
    name: String,
    sink: Box<dyn SinkWriter>,
    is_flat: bool,
    meter: StageMeter,
}

impl WriterThread {
    fn open(
        &mut self,
        sink: &SinkNode,
        dataset: Option<DatasetSpec>,
        executors: Option<Arc<dyn SinkExecutors>>,
    ) -> Result<(), EngineError> {
        let mut spec = sink_spec(sink, &self.context)?;
        spec.executors = executors;
        if let Some(dataset) = dataset {
            spec.dataset = dataset;
        }

        let meter = StageMeter::new(&sink.name, StageKind::Sink, Vec::new(), Vec::new());
        let writer = meter
            .span()
            .in_scope(|| self.context.connectors.write(&spec))?;
        self.open.push(OpenSink {
            name: sink.name.clone(),
            sink: writer,
            is_flat: is_flat(&spec),
            meter,
        });
        Ok(())
    }

    /// If one sink needs the rows on the driver, the others get them there too.
    fn plan_parts(&mut self) -> Result<Vec<PartMessage>, EngineError> {
        let plans = self.open.iter_mut().map(|open| open.sink.plan_parts());
        let plans: Option<Vec<_>> = plans.collect::<Result<_, _>>()?;
        Ok(plans.unwrap_or_default())
    }

    fn run(
        mut self,
        mut receiver: mpsc::Receiver<QuarantinedRows>,
    ) -> Result<Vec<(String, BoxedStagedOutput)>, EngineError> {
        let mut waiting: BTreeMap<(usize, u64, usize), QuarantineContent> = BTreeMap::new();
        let (mut memory, mut arrival) = (MemoryFootprint::default(), 0);

        while let Some(piece) = receiver.blocking_recv() {
            if let QuarantineContent::Batch(batch) = &piece.content {
                memory.add(&buffers(batch));
            }
            arrival += 1;
            waiting.insert((piece.tree, piece.seq, arrival), piece.content);
            while memory.bytes() > ORDERED_BYTES {
                let Some((_, first)) = waiting.pop_first() else {
                    break;
                };
                if let QuarantineContent::Batch(batch) = &first {
                    memory.remove(&buffers(batch));
                }
                self.add(&first)?;
            }
        }

        for content in waiting.into_values() {
            self.add(&content)?;
        }

        let mut outputs = Vec::new();
        for open in self.open {
            let staged = open.sink.finish()?;
            let summary = staged.summary();
            open.meter.add(Counter::Input, summary.rows);
            open.meter.add(Counter::Passed, summary.rows);
            super::spans::record_bytes(open.meter.span(), summary.bytes);

            if self.default.is_none() || summary.rows > 0 {
                outputs.push((open.name, staged));
            }
        }
        Ok(outputs)
    }

    fn add(&mut self, content: &QuarantineContent) -> Result<(), EngineError> {
        match content {
            QuarantineContent::Batch(batch) => self.write(batch),
            QuarantineContent::Part(index, part) => {
                let open = self.open.get_mut(*index).ok_or_else(|| missing("a sink"))?;
                Ok(open.sink.add_part(part)?)
            }
        }
    }

    fn write(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        if self
            .context
            .stream
            .as_ref()
            .is_some_and(|stream| stream.is_provisional)
        {
            return Ok(());
        }

        if self.open.is_empty()
            && let Some(sink) = self.default.clone()
        {
            self.open(&sink, None, None)?;
        }

        // The rows share one copy of each title, but an output needs a copy for each row.
        for batch in divide(batch, usize::MAX) {
            for open in &mut self.open {
                if open.is_flat {
                    open.sink.write(&runi_io::canonical::flatten(&batch)?)?;
                } else {
                    open.sink.write(&batch)?;
                }
            }
        }
        Ok(())
    }
}
