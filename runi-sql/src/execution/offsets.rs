//! Preserves `order by … offset n` in a subquery whose order is not needed afterwards.
//!
//! DataFusion would remove the sort but keep the offset, and so skip the wrong rows
//! (apache/datafusion#23534).

use super::node_rule::RewrittenNode;
use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::physical_expr::Distribution;
use datafusion::physical_expr_common::sort_expr::OrderingRequirements;
use datafusion::physical_optimizer::output_requirements::OutputRequirementExec;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, replace_children_if_necessary};
use std::sync::Arc;

/// Marks the sorts below an offset as required. It runs before the rule that removes sorts;
/// `OutputRequirements` removes the marks.
pub(super) fn keep_sorts(plan: Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> {
    match plan.downcast_ref::<GlobalLimitExec>() {
        Some(limit) if limit.skip() > 0 => {
            let input = require_sort(Arc::clone(limit.input()))?;
            Ok(Transformed::yes(replace_children_if_necessary(
                plan,
                vec![input],
            )?))
        }
        _ => Ok(Transformed::no(plan)),
    }
}

/// Marks the sort that determines the order of the rows, if there is one.
fn require_sort(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    if let Some(sort) = plan.downcast_ref::<SortExec>() {
        let order = OrderingRequirements::from(sort.expr().clone());
        return Ok(Arc::new(OutputRequirementExec::new(
            plan,
            Some(order),
            Distribution::SinglePartition,
            None,
        )));
    }
    match (
        plan.maintains_input_order().as_slice(),
        plan.children().as_slice(),
    ) {
        ([true], [input]) => {
            let input = require_sort(Arc::clone(input))?;
            replace_children_if_necessary(plan, vec![input])
        }
        _ => Ok(plan),
    }
}
