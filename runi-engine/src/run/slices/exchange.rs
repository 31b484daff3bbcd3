//! The operator of the run that sends each row to the executor of its key, and returns what all executors answer.

use super::keyed::Input;
use super::query::{Closing, DEPTH, receive_result, spawn};
use super::wire::{self, Failure, PartWork, Work};
use super::{Connection, Remote};
use crate::error::EngineError;
use crate::run::feed::estimate;
use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, UInt64Array};
use arrow::compute::take_arrays;
use arrow::datatypes::SchemaRef;
use datafusion::common::hash_utils::{QualityRandomState, create_hashes};
use datafusion::common::tree_node::{TreeNodeIterator, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result, Statistics, internal_datafusion_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::stream::RecordBatchReceiverStreamBuilder;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning,
    PlanProperties, ReplaceChildrenOptions, execute_stream,
};
use futures::TryStreamExt;
use futures::future::try_join_all;
use runi_model::ir::QueryNode;
use std::fmt;
use std::net::Shutdown;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// An executor divides its rows among its cores with another hash. With the same one, some cores would get nothing.
const HASH: QualityRandomState = QualityRandomState::with_seed(0x7275_6e69);

/// The executors of a step, and what they need to plan it.
#[derive(Debug)]
pub(super) struct Executors {
    pub remotes: Vec<Remote>,
    pub query: QueryNode,
    /// A batch without rows for each view.
    pub views: Vec<RecordBatch>,
    /// The digest of the plan.
    pub plan: String,
    pub workers: usize,
}

#[derive(Debug, Clone)]
pub(super) struct ExchangeExec {
    executors: Arc<Executors>,
    operator: usize,
    inputs: Vec<Input>,
    /// The positions of the inputs, each with its estimated rows for one executor. The largest is last, because only that one can stream.
    order: Vec<(usize, Option<usize>)>,
    properties: Arc<PlanProperties>,
}

/// The rows for one executor. `None` ends an input.
type Outbox = mpsc::Sender<Option<RecordBatch>>;

/// The error of an executor, if that is what has ended a plan.
pub(crate) fn failure_of_executor(step: &str, error: &DataFusionError) -> Option<EngineError> {
    let DataFusionError::External(error) = error.find_root() else {
        return None;
    };
    Some(error.downcast_ref::<Failure>()?.clone().into_error(step))
}

fn failed(error: EngineError) -> DataFusionError {
    DataFusionError::External(Box::new(Failure::of(error)))
}

impl ExchangeExec {
    /// The result has one partition. With one for each executor, a partition that nobody reads yet would stop all others.
    pub(super) fn create(
        executors: Arc<Executors>,
        operator: usize,
        inputs: Vec<Input>,
        schema: SchemaRef,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let mut order = Vec::new();
        for (position, input) in inputs.iter().enumerate() {
            let rows = StatisticsContext::new()
                .compute(input.plan.as_ref(), &StatisticsArgs::new())?
                .num_rows;
            order.push((
                position,
                rows.get_value()
                    .map(|rows| rows.div_ceil(executors.remotes.len())),
            ));
        }
        order.sort_by_key(|(_, rows)| *rows);
        let (unsorted, partitions) = (
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
        );
        let properties = Arc::new(PlanProperties::new(
            unsorted,
            partitions,
            EmissionType::Both,
            Boundedness::Bounded,
        ));
        Ok(Arc::new(Self {
            executors,
            operator,
            inputs,
            order,
            properties,
        }))
    }

    /// Ends when each executor has said that its result is complete.
    async fn exchange(
        self,
        context: Arc<TaskContext>,
        results: mpsc::Sender<Result<RecordBatch>>,
    ) -> Result<()> {
        let Executors {
            remotes,
            query,
            views,
            plan,
            workers,
        } = self.executors.as_ref();
        let (order, batch_rows) = (&self.order, context.session_config().batch_size());
        let (mut connections, mut outboxes, mut ends) = (Vec::new(), Vec::new(), Vec::new());
        for remote in remotes {
            let (query, plan, inputs) = (query.clone(), plan.clone(), order.clone());
            let workers = remote.slice.workers.unwrap_or(*workers);
            let work = PartWork {
                query,
                plan,
                operator: self.operator,
                inputs,
                workers,
                batch_rows,
            };
            let connection = Arc::new(remote.start(Work::Part(work), views).map_err(failed)?);
            connections.push(Closing(Arc::clone(&connection)));
            outboxes.push(start_sending(Arc::clone(&connection))?);
            let end = start_receiving(remote.clone(), connection, self.schema(), results.clone())?;
            ends.push(async {
                end.await
                    .map_err(|_| internal_datafusion_err!("a thread has panicked"))?
            });
        }
        let send = async {
            for input in order
                .iter()
                .filter_map(|(position, _)| self.inputs.get(*position))
            {
                send_input(input, &outboxes, Arc::clone(&context)).await?;
            }
            Ok::<_, DataFusionError>(())
        };
        // Executors can be done before their inputs are.
        tokio::select! {
            Err(error) = send => Err(error),
            ends = try_join_all(ends) => ends.map(drop),
        }
    }
}

fn start_sending(connection: Arc<Connection>) -> Result<Outbox> {
    let (outbox, mut batches) = mpsc::channel::<Option<RecordBatch>>(DEPTH);
    let send = move || {
        while let Some(batch) = batches.blocking_recv() {
            if wire::send(&connection, &(), batch.as_slice()).is_err() {
                // The executor needs no more rows, or has failed. Its answer says which. It must not wait for the rest.
                let _ = connection.shutdown(Shutdown::Write);
                return;
            }
        }
    };
    spawn(send).map_err(failed)?;
    Ok(outbox)
}

fn start_receiving(
    remote: Remote,
    connection: Arc<Connection>,
    schema: SchemaRef,
    results: mpsc::Sender<Result<RecordBatch>>,
) -> Result<oneshot::Receiver<Result<()>>> {
    let (ended, end) = oneshot::channel();
    let receive = move || {
        let connection = Closing(connection);
        let pass_on = |batch: RecordBatch| {
            results
                .blocking_send(with_schema(
                    &schema,
                    batch.columns().to_vec(),
                    batch.num_rows(),
                ))
                .is_ok()
        };
        let _ = ended.send(
            receive_result(&remote, &connection.0, &schema, pass_on)
                .map(drop)
                .map_err(failed),
        );
    };
    spawn(receive).map_err(failed)?;
    Ok(end)
}

async fn send_input(input: &Input, outboxes: &[Outbox], context: Arc<TaskContext>) -> Result<()> {
    let mut batches = execute_stream(Arc::clone(&input.plan), context)?;
    while let Some(batch) = batches.try_next().await? {
        for (outbox, rows) in
            outboxes
                .iter()
                .zip(rows_by_executor(&batch, &input.keys, outboxes.len())?)
        {
            if !rows.is_empty() {
                let rows = UInt64Array::from(rows);
                let part = with_schema(
                    &input.schema,
                    take_arrays(batch.columns(), &rows, None)?,
                    rows.len(),
                )?;
                // An executor that takes no more rows has answered why.
                let _ = outbox.send(Some(part)).await;
            }
        }
    }
    for outbox in outboxes {
        let _ = outbox.send(None).await;
    }
    Ok(())
}

fn rows_by_executor(
    batch: &RecordBatch,
    keys: &[Arc<dyn PhysicalExpr>],
    executors: usize,
) -> Result<Vec<Vec<u64>>> {
    let keys = keys
        .iter()
        .map(|key| key.evaluate(batch)?.into_array(batch.num_rows()))
        .collect::<Result<Vec<_>>>()?;
    let mut hashes = vec![0; batch.num_rows()];
    create_hashes(&keys, &HASH, &mut hashes)?;
    let mut rows = vec![Vec::new(); executors];
    for (row, hash) in (0..).zip(hashes) {
        if let Some(rows) = rows.get_mut((hash % executors as u64) as usize) {
            rows.push(row);
        }
    }
    Ok(rows)
}

fn with_schema(schema: &SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
    Ok(RecordBatch::try_new_with_options(
        Arc::clone(schema),
        columns,
        &RecordBatchOptions::new().with_row_count(Some(rows)),
    )?)
}

impl DisplayAs for ExchangeExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "ExchangeExec: operator={}, executors={}",
            self.operator,
            self.executors.remotes.len()
        )
    }
}

impl ExecutionPlan for ExchangeExec {
    fn name(&self) -> &'static str {
        "ExchangeExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.inputs.iter().map(|input| &input.plan).collect()
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false; self.inputs.len()]
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.inputs
            .iter()
            .flat_map(|input| &input.keys)
            .apply_until_stop(visit)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let mut changed = Arc::unwrap_or_clone(self);
        changed
            .inputs
            .iter_mut()
            .zip(children)
            .for_each(|(input, child)| input.plan = child);
        Ok(Arc::new(changed))
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.replace_children(
            children,
            ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute),
        )
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let mut stream = RecordBatchReceiverStreamBuilder::new(self.schema(), DEPTH);
        stream.spawn(self.clone().exchange(context, stream.tx()));
        Ok(stream.build())
    }

    /// As many rows as the largest input. That is rather too much, so later joins expect to spill.
    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        let rows = self.order.last().and_then(|(_, rows)| *rows);
        Ok(estimate(
            &self.schema(),
            rows.map(|rows| rows.saturating_mul(self.executors.remotes.len())),
        ))
    }
}
