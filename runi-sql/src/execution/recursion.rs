//! Executes `with recursive`.
//!
//! DataFusion would execute the same operators in each iteration, but a view can be scanned only once. So
//! the views that the recursive term reads become inputs of one node, which keeps them in memory and plans
//! the term again for each iteration.

use super::views::{UnboundView, bind_views};
use crate::messages::rejected;
use crate::parser::nesting::with_stack;
use crate::rewrite::correlated::scopes::outer_columns;
use arrow::array::{BooleanArray, RecordBatch, RecordBatchOptions};
use arrow::compute::{CastOptions, cast_with_options, filter_record_batch};
use arrow::datatypes::{Schema, SchemaRef};
use arrow::row::{OwnedRow, RowConverter, SortField};
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchemaRef, DataFusionError, Result, internal_err};
use datafusion::datasource::{MemTable, provider_as_source};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::session_state::SessionState;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    Expr, Extension, LogicalPlan, LogicalPlanBuilder, RecursiveQuery, UserDefinedLogicalNode,
    UserDefinedLogicalNodeCore,
};
use datafusion::physical_expr::{Distribution, EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan,
    InputDistributionRequirements, PlanProperties, ReplaceChildrenOptions, execute_stream,
};
use datafusion::physical_planner::{ExtensionPlanner, PhysicalPlanner};
use futures::future::try_join_all;
use futures::{TryStreamExt, stream};
use runi_io::types::canonical_layout;
use rustc_hash::FxHashSet;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// More than 27 years of a daily series.
const ITERATIONS_MAX: usize = 10_000;

#[derive(Debug, thiserror::Error)]
#[error(
    "a recursive query still returned rows after {ITERATIONS_MAX} iterations; add a condition that \
     ends it, or use `union` if the data has a cycle"
)]
pub(crate) struct EndlessRecursion;

/// Rejects a recursive query in a correlated subquery. The plan must come directly from the planner.
pub(crate) fn reject_correlated_recursion(plan: &LogicalPlan) -> Result<()> {
    plan.apply_with_subqueries(|plan| match plan {
        LogicalPlan::RecursiveQuery(_) if !outer_columns(plan)?.is_empty() => rejected(
            "a recursive query cannot read the columns of an outer query",
            "move it to the top level, and start it from all rows of the outer table",
        ),
        _ => Ok(TreeNodeRecursion::Continue),
    })?;
    Ok(())
}

/// Replaces each recursive query by a [`Recursion`]. It must be the last analyzer rule, because later ones
/// do not see the recursive term.
pub(crate) fn plan_recursions(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| match plan {
        LogicalPlan::RecursiveQuery(query) => {
            let node = Arc::new(Recursion::new(query)?);
            Ok(Transformed::yes(LogicalPlan::Extension(Extension { node })))
        }
        other => Ok(Transformed::no(other)),
    })?;
    Ok(plan.data)
}

/// A recursive query.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Recursion {
    /// The non-recursive term, and then the views that `term` scans.
    inputs: Vec<LogicalPlan>,
    /// The name and the schema under which `term` scans each input. The first is the work table.
    tables: Vec<(String, SchemaRef)>,
    term: LogicalPlan,
    is_distinct: bool,
    schema: DFSchemaRef,
}

impl Recursion {
    fn new(query: RecursiveQuery) -> Result<Self> {
        let seed = Arc::unwrap_or_clone(query.static_term);
        let mut work_table = Arc::clone(query.schema.inner());
        let (mut views, mut tables) = (Vec::new(), Vec::new());

        let term = Arc::unwrap_or_clone(query.recursive_term);
        let term = term.transform_up_with_subqueries(|plan| {
            let LogicalPlan::TableScan(mut scan) = plan else {
                return Ok(Transformed::no(plan));
            };

            let (name, schema) = (scan.table_name.table().to_owned(), scan.source.schema());
            if name == query.name {
                work_table = Arc::clone(&schema);
            } else if tables.iter().all(|(known, _)| *known != name) {
                let source = Arc::clone(&scan.source);
                views.push(
                    LogicalPlanBuilder::scan(scan.table_name.clone(), source, None)?.build()?,
                );
                tables.push((name, Arc::clone(&schema)));
            }
            scan.source = provider_as_source(Arc::new(UnboundView(schema)));
            Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
        })?;

        // The recursive term was planned before the types of the first term were coerced.
        let columns = work_table.fields().iter().zip(seed.schema().fields());
        for (planned, actual) in columns {
            if canonical_layout(planned.data_type()) != canonical_layout(actual.data_type()) {
                let name = actual.name();
                let message = format!("the type of `{name}` in a recursive query is ambiguous");
                return rejected(message, "cast it in the first `select`");
            }
        }

        Ok(Self {
            inputs: [vec![seed], views].concat(),
            tables: [vec![(query.name, work_table)], tables].concat(),
            term: term.data,
            is_distinct: query.is_distinct,
            schema: query.schema,
        })
    }
}

impl PartialOrd for Recursion {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for Recursion {
    fn name(&self) -> &str {
        "Recursion"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        self.inputs.iter().collect()
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Recursion")
    }

    fn with_exprs_and_inputs(&self, _: Vec<Expr>, inputs: Vec<LogicalPlan>) -> Result<Self> {
        Ok(Self {
            inputs,
            ..self.clone()
        })
    }
}

pub(super) struct RecursionPlanner;

#[async_trait]
impl ExtensionPlanner for RecursionPlanner {
    async fn plan_extension(
        &self,
        _: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _: &[&LogicalPlan],
        inputs: &[Arc<dyn ExecutionPlan>],
        session: &dyn Session,
        _: &PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let (Some(recursion), Some(state)) = (
            node.as_any().downcast_ref::<Recursion>(),
            session.as_any().downcast_ref::<SessionState>(),
        ) else {
            return Ok(None);
        };

        // Most iterations are small, and an exchange would cost more than it saves.
        let mut state = state.clone();
        state.config_mut().options_mut().execution.target_partitions = 1;
        let term = with_stack(|| {
            let term = recursion.term.clone();
            state.optimizer().optimize(term, &state, |_, _| {})
        })?;

        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::clone(recursion.schema.inner())),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Ok(Some(Arc::new(RecursionExec {
            inputs: inputs.to_vec(),
            recursion: Arc::new(Recursion {
                term,
                ..recursion.clone()
            }),
            state: Arc::new(state),
            properties: Arc::new(properties),
        })))
    }
}

#[derive(Debug, Clone)]
struct RecursionExec {
    inputs: Vec<Arc<dyn ExecutionPlan>>,
    /// With the optimized term.
    recursion: Arc<Recursion>,
    state: Arc<SessionState>,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for RecursionExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RecursionExec")
    }
}

impl ExecutionPlan for RecursionExec {
    fn name(&self) -> &'static str {
        "RecursionExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        InputDistributionRequirements::new(vec![Distribution::SinglePartition; self.inputs.len()])
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false; self.inputs.len()]
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.inputs.iter().collect()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(
        self: Arc<Self>,
        inputs: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self {
            inputs,
            ..Arc::unwrap_or_clone(self)
        }))
    }

    fn with_new_children(
        self: Arc<Self>,
        inputs: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        self.replace_children(inputs, options)
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        // Iterations run on demand, so a `limit` ends an infinite recursion.
        let start = stream::once(Iterations::start(self.clone(), context));
        let iterations = start
            .map_ok(|iterations| stream::try_unfold(iterations, Iterations::next))
            .try_flatten();
        let batches = iterations
            .map_ok(|batches| stream::iter(batches.into_iter().map(Ok::<_, DataFusionError>)))
            .try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            batches,
        )))
    }
}

/// Rows in memory.
struct Buffer {
    batches: Vec<RecordBatch>,
    _reservation: MemoryReservation,
}

impl Buffer {
    /// Runs a plan, and converts its rows to `schema`.
    async fn fill(
        plan: Arc<dyn ExecutionPlan>,
        schema: &SchemaRef,
        context: &Arc<TaskContext>,
    ) -> Result<Self> {
        let reservation = reserve(context);
        let mut rows = execute_stream(plan, Arc::clone(context))?;

        let mut batches = Vec::new();
        while let Some(batch) = rows.try_next().await? {
            reservation.try_grow(batch.get_array_memory_size())?;
            batches.push(conform(&batch, schema)?);
        }
        Ok(Self {
            batches,
            _reservation: reservation,
        })
    }
}

fn reserve(context: &TaskContext) -> MemoryReservation {
    MemoryConsumer::new("Recursion").register(context.memory_pool())
}

/// The two terms can differ in names, nullability and the layout of strings.
fn conform(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    let strict = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    let columns = batch.columns().iter().zip(schema.fields());
    let columns =
        columns.map(|(column, field)| cast_with_options(column, field.data_type(), &strict));

    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    let columns = columns.collect::<Result<_, _>>()?;
    Ok(RecordBatch::try_new_with_options(
        Arc::clone(schema),
        columns,
        &options,
    )?)
}

/// The rows that a `union` has already returned.
struct SeenRows {
    converter: RowConverter,
    rows: FxHashSet<OwnedRow>,
    reservation: MemoryReservation,
}

impl SeenRows {
    fn new(schema: &Schema, context: &TaskContext) -> Result<Self> {
        let fields = schema.fields().iter();
        let fields = fields.map(|field| SortField::new(field.data_type().clone()));
        Ok(Self {
            converter: RowConverter::new(fields.collect())?,
            rows: FxHashSet::default(),
            reservation: reserve(context),
        })
    }

    fn keep_new(&mut self, batch: &RecordBatch) -> Result<RecordBatch> {
        let mut bytes = 0;
        let rows = self.converter.convert_columns(batch.columns())?;
        let is_new = rows.iter().map(|row| {
            let is_new = self.rows.insert(row.owned());
            bytes += usize::from(is_new) * (row.as_ref().len() + size_of::<OwnedRow>());
            Some(is_new)
        });

        let is_new: BooleanArray = is_new.collect();
        self.reservation.try_grow(bytes)?;
        Ok(filter_record_batch(batch, &is_new)?)
    }
}

struct Iterations {
    exec: RecursionExec,
    context: Arc<TaskContext>,
    /// The rows of the last iteration, and then those of the views.
    buffers: Vec<Buffer>,
    /// `None` for `union all`.
    seen: Option<SeenRows>,
    count: usize,
}

impl Iterations {
    async fn start(exec: RecursionExec, context: Arc<TaskContext>) -> Result<Self> {
        let inputs = exec.inputs.iter().zip(&exec.recursion.tables);
        let fills =
            inputs.map(|(input, (_, schema))| Buffer::fill(Arc::clone(input), schema, &context));
        let buffers = try_join_all(fills.collect::<Vec<_>>()).await?;

        let work_table = exec.recursion.tables.first();
        let distinct = work_table.filter(|_| exec.recursion.is_distinct);
        let seen = distinct.map(|(_, schema)| SeenRows::new(schema, &context));
        Ok(Self {
            seen: seen.transpose()?,
            exec,
            context,
            buffers,
            count: 0,
        })
    }

    /// The rows of the next iteration. The first has those of the non-recursive term.
    async fn next(mut self) -> Result<Option<(Vec<RecordBatch>, Self)>> {
        let next = match self.count {
            0 => None,
            _ => Some(self.run_term().await?),
        };
        let Some(work_table) = self.buffers.first_mut() else {
            return internal_err!("a recursion has a work table");
        };
        if let Some(next) = next {
            *work_table = next;
        }

        if let Some(seen) = &mut self.seen {
            for batch in &mut work_table.batches {
                *batch = seen.keep_new(batch)?;
            }
        }
        work_table.batches.retain(|batch| batch.num_rows() > 0);
        if work_table.batches.is_empty() {
            return Ok(None);
        }
        if self.count > ITERATIONS_MAX {
            return Err(DataFusionError::External(Box::new(EndlessRecursion)));
        }

        let schema = self.exec.schema();
        let batches = work_table.batches.iter().map(|it| conform(it, &schema));
        let batches = batches.collect::<Result<_>>()?;
        self.count += 1;
        Ok(Some((batches, self)))
    }

    async fn run_term(&self) -> Result<Buffer> {
        // Small iterations never wait, so a cancellation could not end them.
        tokio::task::yield_now().await;

        let RecursionExec {
            recursion, state, ..
        } = &self.exec;
        let mut tables: Vec<(String, Arc<dyn TableProvider>)> = Vec::new();
        for ((name, schema), buffer) in recursion.tables.iter().zip(&self.buffers) {
            let table = MemTable::try_new(Arc::clone(schema), vec![buffer.batches.clone()])?;
            tables.push((name.clone(), Arc::new(table)));
        }
        let Some((_, schema)) = recursion.tables.first() else {
            return internal_err!("a recursion has a work table");
        };

        let term = bind_views(recursion.term.clone(), &tables)?;
        let planner = state.query_planner();
        let plan = planner.create_physical_plan(&term, &**state).await?;
        Buffer::fill(plan, schema, &self.context).await
    }
}
