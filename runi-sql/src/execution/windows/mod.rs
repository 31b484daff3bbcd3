//! Window functions over more rows than fit into memory.
//!
//! `WindowAggExec` buffers its whole input. `BoundedWindowAggExec` buffers the rows of the current
//! frame, which can be most of a partition. Neither reports its memory, so [`spill_windows`] replaces
//! them with an operator that holds one window partition at a time:
//!
//! * DataFusion's window expressions evaluate a small partition at once.
//! * A large one is buffered, or spilled if it does not fit, and then replayed. Frames only move
//!   forward, so each function reads the partition through a few sequential cursors.

mod evaluators;
mod frames;
mod functions;
mod partition;
mod stream;

use self::functions::Function;
use self::stream::WindowStream;
use super::node_rule::RewrittenNode;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Result, Statistics, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr_common::sort_expr::OrderingRequirements;
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::statistics::{ChildStats, StatisticsArgs};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan,
    InputDistributionRequirements, InputOrderMode, PlanProperties, ReplaceChildrenOptions,
    WindowExpr,
};
use std::fmt;
use std::sync::Arc;

/// Replaces a window operator, unless it streams its rows in constant memory. It runs after
/// DataFusion's rules, which recognize only their own operators.
pub(super) fn spill_windows(plan: Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> {
    let Some(exprs) = sorted_window_exprs(&plan) else {
        return Ok(Transformed::no(plan));
    };
    let functions: Option<Vec<Function>> = exprs.iter().map(Function::of).collect();

    // Without a replay, streaming needs less memory than a whole partition.
    let keeps_streaming = plan.is::<BoundedWindowAggExec>()
        && functions
            .as_ref()
            .is_none_or(|functions| functions.iter().all(Function::needs_few_rows));
    if keeps_streaming {
        return Ok(Transformed::no(plan));
    }

    Ok(Transformed::yes(Arc::new(SpillingWindowExec {
        replaced: plan,
        window: Arc::new(Window { exprs, functions }),
        metrics: ExecutionPlanMetricsSet::new(),
    })))
}

/// The expressions of a window operator whose input is sorted by partition.
fn sorted_window_exprs(plan: &Arc<dyn ExecutionPlan>) -> Option<Vec<Arc<dyn WindowExpr>>> {
    if let Some(window) = plan.downcast_ref::<WindowAggExec>() {
        return Some(window.window_expr().to_vec());
    }
    plan.downcast_ref::<BoundedWindowAggExec>()
        .filter(|window| window.input_order_mode == InputOrderMode::Sorted)
        .map(|window| window.window_expr().to_vec())
}

/// Window expressions with the same partitions.
#[derive(Debug)]
struct Window {
    exprs: Vec<Arc<dyn WindowExpr>>,
    /// `None` if an expression cannot be replayed. Each partition must then fit into memory.
    functions: Option<Vec<Function>>,
}

#[derive(Debug)]
struct SpillingWindowExec {
    /// DataFusion's operator, which provides the input and the plan properties but never runs.
    replaced: Arc<dyn ExecutionPlan>,
    window: Arc<Window>,
    metrics: ExecutionPlanMetricsSet,
}

impl DisplayAs for SpillingWindowExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.window.exprs.iter().map(|expr| expr.name()).collect();
        write!(f, "{}: wdw=[{}]", self.name(), names.join(", "))
    }
}

impl ExecutionPlan for SpillingWindowExec {
    fn name(&self) -> &'static str {
        "SpillingWindowExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.replaced.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.replaced.children()
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn required_input_ordering(&self) -> Vec<Option<OrderingRequirements>> {
        self.replaced.required_input_ordering()
    }

    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        self.replaced.input_distribution_requirements()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.replaced.apply_expressions(visit)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self {
            replaced: Arc::clone(&self.replaced).replace_children(children, options)?,
            window: Arc::clone(&self.window),
            metrics: ExecutionPlanMetricsSet::new(),
        }))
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

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let Some(input) = self.children().pop() else {
            return internal_err!("a window has one input");
        };
        let input = input.execute(partition, Arc::clone(&context))?;
        Ok(WindowStream::new(self, input, partition, &context).into_stream())
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn child_stats_requests(&self, partition: Option<usize>) -> Vec<ChildStats> {
        self.replaced.child_stats_requests(partition)
    }

    fn statistics_from_inputs(
        &self,
        inputs: &[Arc<Statistics>],
        args: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        self.replaced.statistics_from_inputs(inputs, args)
    }
}
