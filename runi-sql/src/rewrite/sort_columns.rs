//! Makes the plan of `order by` deterministic.
//!
//! DataFusion appends the columns that a sort key needs and the query does not select to the
//! projection below the sort. It does so in the order of a hash set, so the processes of a
//! distributed run could arrive at different plans.

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection, Sort};
use std::sync::Arc;

/// Orders the appended columns by the first sort key that needs them, and then by name.
pub(crate) fn order_sort_columns(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        Ok(match with_ordered_columns(&node)? {
            Some(ordered) => Transformed::yes(ordered),
            None => Transformed::no(node),
        })
    })?;
    Ok(rewritten.data)
}

fn with_ordered_columns(plan: &LogicalPlan) -> Result<Option<LogicalPlan>> {
    // This projection drops the appended columns again, so nothing above it depends on their order.
    let LogicalPlan::Projection(selected) = plan else {
        return Ok(None);
    };
    let LogicalPlan::Sort(sort) = selected.input.as_ref() else {
        return Ok(None);
    };
    let LogicalPlan::Projection(widened) = sort.input.as_ref() else {
        return Ok(None);
    };

    let first_key = |expr: &Expr| {
        let column = expr.try_as_col()?;
        let mut keys = sort.expr.iter();
        keys.position(|key| key.expr.column_refs().contains(column))
    };

    let mut columns = widened.expr.clone();
    if let Some(appended) = columns.get_mut(selected.expr.len()..) {
        appended.sort_by_cached_key(|expr| (first_key(expr), expr.to_string()));
    }
    if columns == widened.expr {
        return Ok(None);
    }

    let widened = Projection::try_new(columns, Arc::clone(&widened.input))?;
    let sort = LogicalPlan::Sort(Sort {
        expr: sort.expr.clone(),
        input: Arc::new(LogicalPlan::Projection(widened)),
        fetch: sort.fetch,
    });

    let mut selected = selected.clone();
    selected.input = Arc::new(sort);
    Ok(Some(LogicalPlan::Projection(selected)))
}
