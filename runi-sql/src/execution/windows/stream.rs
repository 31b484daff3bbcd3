//! Divides sorted rows into window partitions, and evaluates each in memory or by replaying it.

use super::evaluators::Evaluator;
use super::functions::Function;
use super::partition::{Batches, KeyChanges, Partition, Storage};
use super::{SpillingWindowExec, Window};
use crate::compact::compact;
use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::{concat, concat_batches};
use arrow::datatypes::SchemaRef;
use datafusion::common::utils::memory::get_record_batch_memory_size;
use datafusion::common::{DataFusionError, Result, internal_err};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::metrics::{BaselineMetrics, RecordOutput, SpillMetrics};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, SpillManager};
use futures::{StreamExt, TryStreamExt, stream};
use runi_io::batches::batch_of;
use std::collections::VecDeque;
use std::sync::Arc;

/// Even a tiny partition can span this many batches, so they need no reservation and never spill.
const UNRESERVED_BATCHES: usize = 2;

pub(super) struct WindowStream {
    window: Arc<Window>,
    schema: SchemaRef,
    input: Pieces,
    /// Partitions with more rows are replayed.
    batch_size: usize,
    replay: Option<Replay>,
    spills: SpillManager,
    buffered_rows: MemoryReservation,
    accumulators: MemoryReservation,
    metrics: BaselineMetrics,
}

impl WindowStream {
    pub(super) fn new(
        exec: &SpillingWindowExec,
        input: SendableRecordBatchStream,
        partition: usize,
        context: &TaskContext,
    ) -> Self {
        let window = Arc::clone(&exec.window);
        let keys = window.exprs.first().map(|expr| expr.partition_by());
        let changes = KeyChanges::new(keys.unwrap_or_default().to_vec());

        let spill_metrics = SpillMetrics::new(&exec.metrics, partition);
        let spills = SpillManager::new(context.runtime_env(), spill_metrics, input.schema());
        let buffered_rows = MemoryConsumer::new(format!("WindowPartition[{partition}]"))
            .with_can_spill(window.functions.is_some())
            .register(context.memory_pool());
        let accumulators = MemoryConsumer::new(format!("WindowAggregate[{partition}]"))
            .register(context.memory_pool());

        Self {
            window,
            schema: exec.schema(),
            input: Pieces {
                batches: input.boxed(),
                changes,
                queue: VecDeque::new(),
            },
            batch_size: context.session_config().batch_size(),
            replay: None,
            spills,
            buffered_rows,
            accumulators,
            metrics: BaselineMetrics::new(&exec.metrics, partition),
        }
    }

    pub(super) fn into_stream(self) -> SendableRecordBatchStream {
        let schema = Arc::clone(&self.schema);
        let batches = stream::try_unfold(self, |mut window: Self| async move {
            let batch = window.next_batch().await?;
            let batch = batch.record_output(&window.metrics);
            Ok::<_, DataFusionError>(batch.map(|batch| (batch, window)))
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, batches.fuse()))
    }

    async fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        let elapsed = self.metrics.elapsed_compute().clone();
        loop {
            if let Some(replay) = &mut self.replay {
                let _timer = elapsed.timer();
                if let Some(batch) = replay.next_batch(&self.schema).await? {
                    return Ok(Some(batch));
                }
            }
            self.replay = None;
            self.buffered_rows.free();

            let partition = match self.input.pop().await? {
                None => return Ok(None),
                Some(PartitionSlice::Whole(batch, starts)) => {
                    let _timer = elapsed.timer();
                    return self.evaluate(&batch, &starts).map(Some);
                }
                Some(PartitionSlice::Beginning(batch) | PartitionSlice::Continuation(batch)) => {
                    self.buffer(batch).await?
                }
            };

            let _timer = elapsed.timer();
            match (&partition.storage, &self.window.functions) {
                (Storage::Memory(batches), functions)
                    if functions.is_none() || partition.rows <= self.batch_size =>
                {
                    let batch = concat_batches(self.spills.schema(), batches)?;
                    return self.evaluate(&batch, &[0]).map(Some);
                }
                (_, Some(functions)) => {
                    self.replay = Some(Replay::new(functions, &partition, &self.accumulators)?);
                }
                (_, None) => return internal_err!("a spilled window cannot be replayed"),
            }
        }
    }

    /// Reads the rest of the partition that begins with `first`.
    async fn buffer(&mut self, first: RecordBatch) -> Result<Partition> {
        let can_spill = self.window.functions.is_some();
        // A partition that cannot be replayed is copied into one batch.
        let copies = if can_spill { 1 } else { 2 };

        let first = compact(first)?;
        let mut bytes = get_record_batch_memory_size(&first);
        let mut batches = vec![first];
        while let Some(batch) = self.input.pop_continuation().await? {
            let batch = compact(batch)?;
            bytes += get_record_batch_memory_size(&batch);
            batches.push(batch);
            if batches.len() <= UNRESERVED_BATCHES {
                continue;
            }

            let reserved = self.buffered_rows.try_resize(bytes * copies);
            if reserved.is_err() && can_spill {
                return self.spill(batches).await;
            }
            reserved?;
        }

        Ok(Partition {
            rows: batches.iter().map(RecordBatch::num_rows).sum(),
            storage: Storage::Memory(batches),
        })
    }

    /// Writes the `buffered` rows and the rest of their partition to a file.
    async fn spill(&mut self, buffered: Vec<RecordBatch>) -> Result<Partition> {
        let elapsed = self.metrics.elapsed_compute().clone();
        let mut file = self.spills.create_in_progress_file("WindowPartition")?;
        let mut rows = 0;

        for batch in buffered {
            let _timer = elapsed.timer();
            file.append_batch(&batch)?;
            rows += batch.num_rows();
        }
        self.buffered_rows.free();

        while let Some(batch) = self.input.pop_continuation().await? {
            let _timer = elapsed.timer();
            file.append_batch(&batch)?;
            rows += batch.num_rows();
        }

        let Some(file) = file.finish()? else {
            return internal_err!("a spilled window partition is empty");
        };
        Ok(Partition {
            rows,
            storage: Storage::Disk(self.spills.clone(), file),
        })
    }

    /// Evaluates DataFusion's expressions over the whole partitions that begin at `starts`.
    fn evaluate(&self, batch: &RecordBatch, starts: &[usize]) -> Result<RecordBatch> {
        let ends = starts.iter().copied().skip(1).chain([batch.num_rows()]);
        let partitions: Vec<RecordBatch> = std::iter::zip(starts.iter().copied(), ends)
            .map(|(start, end)| batch.slice(start, end - start))
            .collect();

        let mut columns = batch.columns().to_vec();
        for expr in &self.window.exprs {
            let results = partitions.iter().map(|partition| expr.evaluate(partition));
            let results = results.collect::<Result<Vec<ArrayRef>>>()?;
            let results: Vec<&dyn Array> = results.iter().map(|result| result.as_ref()).collect();
            columns.push(concat(&results)?);
        }

        let schema = Arc::clone(&self.schema);
        Ok(batch_of(schema, columns, batch.num_rows())?)
    }
}

/// Returns the rows of a partition with the results of the window functions.
struct Replay {
    batches: Batches,
    evaluators: Vec<Evaluator>,
    next_row: usize,
}

impl Replay {
    fn new(
        functions: &[Function],
        partition: &Partition,
        accumulators: &MemoryReservation,
    ) -> Result<Self> {
        let evaluators = functions
            .iter()
            .map(|function| Evaluator::new(function, partition, accumulators.new_empty()));
        Ok(Self {
            batches: partition.read()?,
            evaluators: evaluators.collect::<Result<_>>()?,
            next_row: 0,
        })
    }

    async fn next_batch(&mut self, schema: &SchemaRef) -> Result<Option<RecordBatch>> {
        let Some(batch) = self.batches.try_next().await? else {
            return Ok(None);
        };
        let rows = self.next_row..self.next_row + batch.num_rows();
        self.next_row = rows.end;

        let mut columns = batch.columns().to_vec();
        for evaluator in &mut self.evaluators {
            columns.push(evaluator.evaluate(rows.clone()).await?);
        }
        Ok(Some(batch_of(Arc::clone(schema), columns, rows.len())?))
    }
}

/// A part of an input batch. It is never empty.
enum PartitionSlice {
    /// More rows of the previous partition.
    Continuation(RecordBatch),
    /// Whole partitions, and the index of the first row of each.
    Whole(RecordBatch, Vec<usize>),
    /// The first rows of a partition that may continue in the next batch.
    Beginning(RecordBatch),
}

/// The input, cut at the boundaries of the partitions that span batches.
struct Pieces {
    batches: Batches,
    changes: KeyChanges,
    queue: VecDeque<PartitionSlice>,
}

impl Pieces {
    async fn pop(&mut self) -> Result<Option<PartitionSlice>> {
        while self.queue.is_empty() {
            let Some(batch) = self.batches.try_next().await? else {
                // This releases the memory of the operators below.
                self.batches = stream::empty().boxed();
                break;
            };
            self.cut(&batch)?;
        }
        Ok(self.queue.pop_front())
    }

    /// The next rows of the current partition, if it has any.
    async fn pop_continuation(&mut self) -> Result<Option<RecordBatch>> {
        match self.pop().await? {
            Some(PartitionSlice::Continuation(batch)) => Ok(Some(batch)),
            Some(piece) => {
                self.queue.push_front(piece);
                Ok(None)
            }
            None => Ok(None),
        }
    }

    fn cut(&mut self, batch: &RecordBatch) -> Result<()> {
        let rows = batch.num_rows();
        let mut starts = self.changes.find(batch)?;
        let first = starts.first().copied().unwrap_or(rows);
        let last = starts.pop().unwrap_or(rows);

        if first > 0 {
            self.queue
                .push_back(PartitionSlice::Continuation(batch.slice(0, first)));
        }
        if last > first {
            let starts = starts.into_iter().map(|start| start - first).collect();
            self.queue.push_back(PartitionSlice::Whole(
                batch.slice(first, last - first),
                starts,
            ));
        }
        if rows > last {
            self.queue
                .push_back(PartitionSlice::Beginning(batch.slice(last, rows - last)));
        }
        Ok(())
    }
}
