//! A tree as a DataFusion operator.
//!
//! Its input is the splits of a source, or the plan of a `select`. Decoding, rules, steps, masks and
//! sinks all stay inside of this one operator, where no optimizer can reorder them. Its output is
//! one [`Receipt`] for each split. DataFusion runs the partitions.

use super::distributed::query_failure;
use super::execution::{Execution, aborted, stopped};
use super::keys_first::{HeldRows, collect_keys};
use super::meter::Counter;
use super::query::QueryBatches;
use super::receipt::{Receipt, Tally, decode_receipts, encode_receipt, receipt_schema};
use super::sink_writer::ToSink;
use super::tree::StageTree;
use crate::error::EngineError;
use crate::rules::keys::BatchPosition;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result as DfResult, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties,
    Partitioning, PlanProperties, ReplaceChildrenOptions, execute_stream,
};
use futures::{StreamExt, TryStreamExt, stream};
use runi_io::batches::divide;
use runi_io::rows::RowBatch;
use runi_io::source::{SourcePiece, SourceReader};
use runi_model::lock;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tracing::Instrument;

/// What a job does with the splits of a source.
#[derive(Clone)]
pub(super) enum SourcePass {
    /// Pushes the rows through the tree.
    Rows,
    /// Only collects their keys.
    Keys,
    /// Keeps them in memory, until that is full.
    Hold(Arc<Mutex<HeldRows>>),
}

#[derive(Clone)]
pub(super) enum JobInput {
    Source(Arc<dyn SourceReader>, SourcePass),
    Query(Arc<dyn ExecutionPlan>),
}

/// One pass of a tree over its input. All partitions share it.
pub(super) struct Job {
    execution: Arc<Execution>,
    tree: usize,
    /// The number of splits of a source, or of batches of a `select`, that were handed out.
    issued: AtomicU64,
    /// The first error. As a [`DataFusionError`], it would lose its code.
    failure: Mutex<Option<EngineError>>,
}

impl Job {
    pub(super) fn new(execution: &Arc<Execution>, tree: usize) -> Arc<Self> {
        Arc::new(Self {
            execution: Arc::clone(execution),
            tree,
            issued: AtomicU64::new(0),
            failure: Mutex::default(),
        })
    }

    /// Runs all partitions to their end, and accounts for their rows.
    ///
    /// # Errors
    ///
    /// The first error of any partition, which stops the others.
    pub(super) async fn run(
        self: Arc<Self>,
        input: JobInput,
        context: Arc<TaskContext>,
    ) -> Result<(), EngineError> {
        let plan = TreeExec::new(Arc::clone(&self), input);
        let partitions = plan.properties.partitioning.partition_count() as u64;
        let is_query = matches!(plan.input, JobInput::Query(_));

        let mut receipts = self.execution.ledger.job();
        let mut results = execute_stream(Arc::new(plan), context).map_err(aborted)?;
        while let Some(batch) = results.try_next().await.map_err(aborted)? {
            for receipt in decode_receipts(&batch)? {
                receipts.accept(receipt)?;
            }
        }

        if let Some(error) = lock(&self.failure).take() {
            return Err(error);
        }
        receipts.finish(if is_query {
            partitions
        } else {
            self.issued.load(Relaxed)
        })
    }

    /// The result of a `select` in another process, as the input of this job.
    pub(super) fn remote_input(
        self: &Arc<Self>,
        schema: SchemaRef,
        partitions: Vec<QueryBatches>,
    ) -> Result<JobInput, EngineError> {
        let partition = |batches| {
            Arc::new(RemotePartition {
                job: Arc::clone(self),
                schema: Arc::clone(&schema),
                batches: Mutex::new(Some(batches)),
            }) as Arc<dyn PartitionStream>
        };
        let partitions = partitions.into_iter().map(partition).collect();

        let plan = StreamingTableExec::try_new(schema, partitions, None, [], false, None);
        Ok(JobInput::Query(Arc::new(plan.map_err(aborted)?)))
    }

    fn fail(&self, error: EngineError) {
        lock(&self.failure).get_or_insert(error);
        self.execution.context.failed.store(true, Relaxed);
    }

    fn stages(&self) -> Result<&StageTree, EngineError> {
        self.execution.stages(self.tree)
    }

    /// Processes the next piece of a source. `None` at the end, and after any failure.
    async fn process_next_piece(
        &self,
        reader: &dyn SourceReader,
        pass: &SourcePass,
        partition: usize,
    ) -> Option<Receipt> {
        let piece = self.take_piece(reader, pass);
        let piece = piece.map_err(|error| self.fail(error)).ok()??;
        let (seq, tally) = (piece.seq(), Arc::<Tally>::default());
        self.execution.progress.observe_task(&tally);

        let result = match pass {
            SourcePass::Rows => self.push_piece(piece, reader, partition, &tally).await,
            SourcePass::Keys => self.stages().and_then(|tree| collect_keys(tree, piece)),
            SourcePass::Hold(held) => HeldRows::hold(held, piece),
        };
        if let Err(error) = result {
            self.fail(error);
        }

        tokio::task::yield_now().await;
        Some(tally.receipt(seq))
    }

    fn take_piece(
        &self,
        reader: &dyn SourceReader,
        pass: &SourcePass,
    ) -> Result<Option<Box<dyn SourcePiece>>, EngineError> {
        let is_full = matches!(pass, SourcePass::Hold(held) if lock(held).is_full());
        if is_full || self.execution.context.should_stop()? {
            return Ok(None);
        }

        let piece = reader.next()?;
        self.issued.fetch_add(u64::from(piece.is_some()), Relaxed);
        Ok(piece)
    }

    async fn push_piece(
        &self,
        mut piece: Box<dyn SourcePiece>,
        reader: &dyn SourceReader,
        partition: usize,
        tally: &Arc<Tally>,
    ) -> Result<(), EngineError> {
        let (execution, stages, seq) = (&self.execution, self.stages()?, piece.seq());
        let backlog = execution.backlogs.get(self.tree);
        let started = backlog
            .ok_or_else(|| aborted("a tree is missing"))?
            .start(seq);

        let mut first = 0;
        while let Some(decoded) = piece.next_batch()? {
            let mut out = execution.output(tally);
            stages.push_source(
                &decoded.rows,
                &decoded.failures,
                &decoded.malformed,
                BatchPosition::new(seq, first),
                &execution.context,
                &mut out,
            )?;

            first += decoded.rows.len();
            execution
                .progress
                .advance(decoded.records, reader.progress());
            execution
                .deliver(self.tree, partition, Some(seq), seq, out)
                .await?;
            started.wait().await;
            if execution.context.should_stop()? {
                return Ok(());
            }
        }

        for sender in execution.sinks_of(self.tree) {
            let sent = sender.send(ToSink::EndOfPiece(seq)).await;
            sent.map_err(|_| stopped())?;
        }
        Ok(())
    }

    /// Pushes one partition of a `select` through the tree.
    async fn query_partition(
        &self,
        batches: DfResult<SendableRecordBatchStream>,
        partition: usize,
    ) -> Receipt {
        let tally = Arc::<Tally>::default();
        self.execution.progress.observe_task(&tally);
        if let Err(error) = self.push_batches(batches, partition, &tally).await {
            self.fail(error);
        }
        tally.receipt(partition as u64)
    }

    async fn push_batches(
        &self,
        batches: DfResult<SendableRecordBatchStream>,
        partition: usize,
        tally: &Arc<Tally>,
    ) -> Result<(), EngineError> {
        let (execution, stages) = (&self.execution, self.stages()?);
        let name = execution.pipeline.node_name(stages.root);
        let failed = |error: DataFusionError| query_failure(name, &error);

        let mut batches = batches.map_err(failed)?;
        while let Some(batch) = batches.next().await {
            if execution.context.should_stop()? {
                break;
            }

            let batch = batch.map_err(failed)?;
            if let Some(root) = stages.stages.get(&stages.root) {
                tally.add(&root.meter, Counter::Passed, batch.num_rows() as u64);
            }

            for batch in divide(&batch, execution.read.batch_rows) {
                let seq = self.issued.fetch_add(1, Relaxed);
                let rows = RowBatch {
                    batch,
                    origin: None,
                };

                let mut out = execution.output(tally);
                let position = BatchPosition::new(seq, 0);
                stages.push(stages.root, &rows, position, &execution.context, &mut out)?;
                execution
                    .deliver(self.tree, partition, None, seq, out)
                    .await?;
            }
        }
        Ok(())
    }
}

struct TreeExec {
    job: Arc<Job>,
    input: JobInput,
    properties: Arc<PlanProperties>,
}

impl TreeExec {
    fn new(job: Arc<Job>, input: JobInput) -> Self {
        let partitions = match &input {
            JobInput::Source(..) => job.execution.workers.max(1),
            JobInput::Query(plan) => plan.output_partitioning().partition_count(),
        };
        let properties = PlanProperties::new(
            EquivalenceProperties::new(receipt_schema()),
            Partitioning::UnknownPartitioning(partitions),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );

        Self {
            job,
            input,
            properties: Arc::new(properties),
        }
    }
}

impl fmt::Debug for TreeExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TreeExec").field(&self.job.tree).finish()
    }
}

impl DisplayAs for TreeExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TreeExec: tree={}", self.job.tree)
    }
}

impl ExecutionPlan for TreeExec {
    fn name(&self) -> &'static str {
        "TreeExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        match &self.input {
            JobInput::Source(..) => Vec::new(),
            JobInput::Query(plan) => vec![plan],
        }
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        match (&self.input, children.as_slice()) {
            (JobInput::Source(..), []) => Ok(self),
            (JobInput::Query(_), [plan]) => {
                let input = JobInput::Query(Arc::clone(plan));
                Ok(Arc::new(Self::new(Arc::clone(&self.job), input)))
            }
            _ => internal_err!("a tree has another number of inputs"),
        }
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        self.replace_children(children, options)
    }

    /// A partition never fails, so that the counts before an error still reach the run log.
    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> DfResult<SendableRecordBatchStream> {
        let job = Arc::clone(&self.job);
        let span = job.execution.span(job.tree);

        let receipts = match self.input.clone() {
            JobInput::Source(reader, pass) => {
                let next = move |(job, reader, pass): (Arc<Job>, Arc<dyn SourceReader>, _)| {
                    let work = async move {
                        let receipt = job.process_next_piece(&*reader, &pass, partition).await?;
                        Some((receipt, (job, reader, pass)))
                    };
                    work.instrument(span.clone())
                };
                stream::unfold((job, reader, pass), next).boxed()
            }
            JobInput::Query(plan) => {
                let batches = plan.execute(partition, context);
                let work = async move { job.query_partition(batches, partition).await };
                stream::once(work.instrument(span)).boxed()
            }
        };

        let encode = |receipt: Receipt| -> DfResult<RecordBatch> {
            let batch = encode_receipt(&receipt);
            batch.map_err(|error| DataFusionError::Internal(error.to_string()))
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            receipt_schema(),
            receipts.map(encode),
        )))
    }
}

/// A part of the result of a remote `select`. It can be read once.
struct RemotePartition {
    job: Arc<Job>,
    schema: SchemaRef,
    batches: Mutex<Option<QueryBatches>>,
}

impl fmt::Debug for RemotePartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemotePartition").finish_non_exhaustive()
    }
}

impl PartitionStream for RemotePartition {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let read_twice = || stream::iter([Err(aborted("a result was read twice"))]).boxed();
        let batches = lock(&self.batches).take().unwrap_or_else(read_twice);

        let job = Arc::clone(&self.job);
        let batches = batches.map_err(move |error| {
            job.fail(error);
            DataFusionError::Execution("a slice has failed".to_owned())
        });
        let schema = Arc::clone(&self.schema);
        Box::pin(RecordBatchStreamAdapter::new(schema, batches))
    }
}
