//! Building blocks for the parts of a plan that are not SQL.

use super::{Plan, partitions};
use crate::transport::STACK_BYTES;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, exec_datafusion_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::col;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::stream::RecordBatchReceiverStreamBuilder;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties,
};
use futures::TryStreamExt;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

type Work = dyn Fn(usize, &mut TaskRows) -> Result<()> + Send + Sync;

/// An operator that calls a blocking function for each partition, with the partition's number.
#[derive(Clone)]
pub struct TaskExec {
    name: &'static str,
    input: Option<Plan>,
    work: Arc<Work>,
    properties: Arc<PlanProperties>,
}

/// The input and the output of one partition of a [`TaskExec`].
pub struct TaskRows {
    input: Option<SendableRecordBatchStream>,
    output: mpsc::Sender<Result<RecordBatch>>,
    runtime: Handle,
}

impl TaskRows {
    /// Waits for the next batch of the input. `None` at its end, or if there is no input.
    ///
    /// # Errors
    /// The error of the input, or if the task was canceled.
    pub fn receive(&mut self) -> Result<Option<RecordBatch>> {
        let (Some(input), output) = (&mut self.input, &self.output) else {
            return Ok(None);
        };

        // A sort or an aggregate can take long to return its first batch.
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = output.closed() => Err(exec_datafusion_err!("the task was canceled")),
                batch = input.try_next() => batch,
            }
        })
    }

    /// Waits until the consumer has room for a batch.
    ///
    /// # Errors
    /// If the task was canceled.
    pub fn send(&self, batch: RecordBatch) -> Result<()> {
        let sent = self.output.blocking_send(Ok(batch));
        sent.map_err(|_| exec_datafusion_err!("the task was canceled"))
    }
}

impl TaskExec {
    /// An operator without an input, whose batches have `schema`.
    pub fn leaf(
        name: &'static str,
        partitions: usize,
        schema: SchemaRef,
        work: impl Fn(usize, &mut TaskRows) -> Result<()> + Send + Sync + 'static,
    ) -> Plan {
        Arc::new(Self::new(name, partitions, schema, Arc::new(work)))
    }

    /// An operator with one partition for each of `input`.
    pub fn over(
        name: &'static str,
        input: Plan,
        schema: SchemaRef,
        work: impl Fn(usize, &mut TaskRows) -> Result<()> + Send + Sync + 'static,
    ) -> Plan {
        let leaf = Self::new(name, partitions(&input), schema, Arc::new(work));
        Arc::new(Self {
            input: Some(input),
            ..leaf
        })
    }

    fn new(name: &'static str, partitions: usize, schema: SchemaRef, work: Arc<Work>) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(partitions),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self {
            name,
            input: None,
            work,
            properties: Arc::new(properties),
        }
    }
}

/// Brings the rows of `input` with the same value in `column` together, in one of `partitions`.
///
/// # Errors
/// If there is no such column.
pub fn shuffle_by(input: Plan, column: &str, partitions: usize) -> Result<Plan> {
    let keys = Partitioning::Hash(vec![col(column, &input.schema())?], partitions);
    Ok(Arc::new(RepartitionExec::try_new(input, keys)?))
}

impl fmt::Debug for TaskExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl DisplayAs for TaskExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl ExecutionPlan for TaskExec {
    fn name(&self) -> &str {
        self.name
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        self.input.iter().collect()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(Arc::new(Self {
            input: children.pop(),
            ..Self::clone(&self)
        }))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let mut stream = RecordBatchReceiverStreamBuilder::new(self.schema(), 2);
        let input = self.input.as_ref();
        let mut rows = TaskRows {
            input: input.map(|it| it.execute(partition, context)).transpose()?,
            output: stream.tx(),
            runtime: Handle::current(),
        };

        let (work, runtime) = (Arc::clone(&self.work), Handle::current());
        let (report, outcome) = oneshot::channel();
        let run = move || {
            let _runtime = runtime.enter();
            let result = catch_unwind(AssertUnwindSafe(move || work(partition, &mut rows)));
            let _ = report.send(result);
        };

        // If Tokio's blocking pool cannot grow, it queues a function until another one has ended.
        // This one waits for its input, which uses that pool, so it needs a thread of its own.
        let thread = std::thread::Builder::new().name(self.name.to_owned());
        thread.stack_size(STACK_BYTES).spawn(run)?;

        stream.spawn(async move {
            let result = outcome.await;
            let result = result.map_err(|_| exec_datafusion_err!("a task has lost its thread"))?;
            result.unwrap_or_else(|panic| resume_unwind(panic))
        });
        Ok(stream.build())
    }
}
