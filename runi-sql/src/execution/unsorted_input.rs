//! Works around DataFusion's incorrect assumptions about constant columns.
//!
//! - Outer joins and grouping sets add nulls to columns that were constant. DataFusion still treats
//!   them as constant and does not sort or partition by them, so windows and limits would return
//!   wrong rows (apache/datafusion#16965).
//! - A column can be constant in each input of a union, but with different values. DataFusion does
//!   not always sort by it.

use super::node_rule::RewrittenNode;
use super::wrapped::{ExecOverride, WrapperExec};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{JoinType, Result};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{
    ExecutionPlan, ExecutionPlanProperties, PlanProperties, replace_children_if_necessary,
};
use std::sync::Arc;

/// Hides constant columns from operators that add rows with other values. It must be the first rule
/// that uses the order.
pub(super) fn hide_constants(plan: Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> {
    let hide = |input: &Arc<dyn ExecutionPlan>, differs: bool| {
        let has_constants = differs && !input.equivalence_properties().constants().is_empty();
        if has_constants {
            WrapperExec::wrap(Arc::clone(input), UnsortedInput)
        } else {
            Arc::clone(input)
        }
    };

    let is_union = plan.is::<UnionExec>();
    let join = plan
        .downcast_ref::<HashJoinExec>()
        .map(|join| join.join_type());
    let inputs = match join.or_else(|| {
        plan.downcast_ref::<NestedLoopJoinExec>()
            .map(|join| join.join_type())
    }) {
        Some(ty) => {
            let adds_nulls = [
                matches!(ty, JoinType::Right | JoinType::Full),
                matches!(ty, JoinType::Left | JoinType::Full),
            ]
            .into_iter();
            plan.children()
                .into_iter()
                .zip(adds_nulls)
                .map(|(input, adds_nulls)| hide(input, adds_nulls))
                .collect()
        }
        // Other parents may have been created from the old properties of their children.
        None => {
            let has_sets = plan
                .downcast_ref::<AggregateExec>()
                .is_some_and(|aggregate| !aggregate.group_expr().is_single());
            plan.children()
                .into_iter()
                .map(|input| hide(input, has_sets || is_union))
                .collect()
        }
    };

    Ok(Transformed::yes(replace_children_if_necessary(
        plan, inputs,
    )?))
}

/// The same rows, without a known order and without known constants.
#[derive(Debug, Clone)]
struct UnsortedInput;

impl ExecOverride for UnsortedInput {
    const NAME: &'static str = "Unsorted";
    /// A sort of the input would be removed, because the optimizer knows its constants.
    const KEEPS_ORDER: bool = false;

    fn properties(&self, input: &Arc<dyn ExecutionPlan>) -> Arc<PlanProperties> {
        let unknown = EquivalenceProperties::new(input.schema());
        let partitioning = input.output_partitioning().clone();
        Arc::new(PlanProperties::new(
            unknown,
            partitioning,
            input.pipeline_behavior(),
            input.boundedness(),
        ))
    }
}
