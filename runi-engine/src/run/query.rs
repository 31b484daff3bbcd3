//! The plan of a `select`.

use super::feed::FeedExec;
use crate::error::EngineError;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, internal_datafusion_err};
use datafusion::execution::memory_pool::MemoryLimit;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::{
    ExecutionPlan, ExecutionPlanProperties, execute_stream_partitioned,
};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use runi_model::ir::QueryNode;
use runi_sql::{LoadedInput, QuerySession, WrapperExec, suppress_small_groups};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// The number of batches that fit into the memory of a run. To merge sorted rows, an operator needs
/// several batches of each part.
const BATCHES: usize = 256;

pub(crate) type QueryBatches = BoxStream<'static, Result<RecordBatch, EngineError>>;

pub(crate) struct QueryPlan {
    plan: Arc<dyn ExecutionPlan>,
    context: Arc<TaskContext>,
    schema: SchemaRef,
    reads: BTreeMap<String, usize>,
    /// The number of groups that `@min_group` has suppressed so far.
    pub(crate) left_out: Arc<AtomicU64>,
}

impl QueryPlan {
    /// `stage` is the name of the step, for errors.
    pub(crate) fn new(
        session: &QuerySession,
        stage: &str,
        query: &QueryNode,
        views: &[(String, Arc<dyn TableProvider>)],
    ) -> Result<Self, EngineError> {
        let failed = |error: DataFusionError| QuerySession::failure(stage, &error);
        let frame = session.plan(&query.sql, &query.bindings, views)?;
        let schema = Arc::clone(frame.schema().inner());
        let left_out = Arc::<AtomicU64>::default();
        let logical = match &query.min_group {
            Some(floor) => suppress_small_groups(frame.logical_plan().clone(), floor, &left_out)
                .map_err(failed)?,
            None => frame.logical_plan().clone(),
        };

        // Even if the optimizer removes a view that cannot affect the result, its rows count as
        // read.
        let mut reads = BTreeMap::new();
        let walked = logical.apply_with_subqueries(|plan| {
            if let LogicalPlan::TableScan(scan) = plan {
                reads.insert(scan.table_name.table().to_owned(), 1);
            }
            Ok(TreeNodeRecursion::Continue)
        });
        walked.map_err(failed)?;

        let plan = session.create_operators(&logical).map_err(failed)?;
        let mut scans = BTreeMap::new();
        count_scans(&plan, 1, &mut scans);
        reads.extend(scans);
        Ok(Self {
            plan,
            context: session.context(),
            schema,
            reads,
            left_out,
        })
    }

    pub(crate) fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    /// The schema that the batches really have. The analyzer can change a type, such as that of
    /// `lag(id, 1, 0.5)`.
    pub(crate) fn batch_schema(&self) -> SchemaRef {
        self.plan.schema()
    }

    /// The number of parts of the result. Sorted rows have only one.
    pub(crate) fn partitions(&self) -> usize {
        self.plan.output_partitioning().partition_count().max(1)
    }

    /// How often the query can read a view.
    pub(crate) fn reads(&self, view: &str) -> usize {
        self.reads.get(view).copied().unwrap_or(0)
    }

    /// Starts the query. Returns one stream per partition. The operators collect up to `max_rows`
    /// rows, and fewer if these are large. `row_bytes` is their average size.
    pub(crate) fn execute(
        self,
        stage: &str,
        row_bytes: usize,
        max_rows: usize,
    ) -> Result<Vec<QueryBatches>, EngineError> {
        let Self { plan, context, .. } = self;
        let batch_rows = match context.memory_pool().memory_limit() {
            MemoryLimit::Finite(memory) => {
                (memory / BATCHES / row_bytes.max(1)).clamp(1, max_rows.max(1))
            }
            MemoryLimit::Infinite | MemoryLimit::Unknown => max_rows,
        };

        let start = || {
            if context.session_config().batch_size() == batch_rows {
                return execute_stream_partitioned(plan, context);
            }
            let config = context.session_config().clone().with_batch_size(batch_rows);
            let context = Arc::into_inner(context)
                .ok_or_else(|| internal_datafusion_err!("the plan was already started"))?;
            execute_stream_partitioned(
                with_batch_rows(plan, batch_rows)?,
                Arc::new(context.with_session_config(config)),
            )
        };

        let explained = |batches: SendableRecordBatchStream| {
            let stage = stage.to_owned();
            batches
                .map_err(move |error| QuerySession::failure(&stage, &error).into())
                .boxed()
        };
        Ok(start()
            .map_err(|error| QuerySession::failure(stage, &error))?
            .into_iter()
            .map(explained)
            .collect())
    }
}

/// Filters have their own batch size, and ignore that of the session.
fn with_batch_rows(
    plan: Arc<dyn ExecutionPlan>,
    rows: usize,
) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
    let plan = plan.transform_up(|plan| match plan.downcast_ref::<FilterExec>() {
        Some(filter) => Ok(Transformed::yes(Arc::new(filter.with_batch_size(rows)?))),
        None => Ok(Transformed::no(plan)),
    });
    plan.map(|plan| plan.data)
}

/// Counts the scans of each view. `times` is the number of times that `plan` can be executed.
fn count_scans(plan: &Arc<dyn ExecutionPlan>, times: usize, scans: &mut BTreeMap<String, usize>) {
    if let Some(scan) = plan.downcast_ref::<FeedExec>() {
        *scans.entry(scan.view.to_string()).or_default() += times;
    }
    let repeats = plan
        .downcast_ref::<WrapperExec<LoadedInput>>()
        .is_some_and(|input| input.change.can_repeat);
    for child in plan.children() {
        count_scans(child, if repeats { times * 2 } else { times }, scans);
    }
}
