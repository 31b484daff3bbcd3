//! Removes the limits that DataFusion pushes into an aggregation, but cannot apply there. They only
//! save work, because the limit or the sort above remains.
//!
//! - `select distinct … limit n` stops after `n` groups if its input is unordered. A later rule can
//!   add a sort, such as that of a window. The aggregation then takes the limit for that of an
//!   `order by`, and fails because it has no direction.
//! - With `order by … limit n`, an aggregation keeps the best groups in a heap. It compares floats
//!   as if there were no NaN, and then loses groups or panics.

use super::node_rule::RewrittenNode;
use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use std::sync::Arc;

/// It must run after all rules that change the order of rows.
pub(super) fn remove_invalid_limit(plan: Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> {
    let Some(aggregate) = plan.downcast_ref::<AggregateExec>() else {
        return Ok(Transformed::no(plan));
    };
    let Some(limit) = aggregate.limit_options() else {
        return Ok(Transformed::no(plan));
    };

    let is_valid = if limit.descending.is_some() {
        let schema = aggregate.schema();
        let mut fields = schema.fields().iter();
        !fields.any(|field| field.data_type().is_floating())
    } else {
        aggregate.is_unordered_unfiltered_group_by_distinct()
    };

    if is_valid {
        return Ok(Transformed::no(plan));
    }
    let unlimited = aggregate.with_new_limit_options(None);
    Ok(Transformed::yes(Arc::new(unlimited)))
}
