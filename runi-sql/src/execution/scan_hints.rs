//! Tells scans about the sorts and filters above them, so that they can skip more rows.
//!
//! These are only hints: the sorts and the filters stay in the plan.

use super::node_rule::RewrittenNode;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::config::ConfigOptions;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::scalar_subquery::ScalarSubqueryExpr;
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr, split_conjunction};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::filter_pushdown::{
    ChildFilterPushdownResult, ChildPushdownResult, FilterPushdownPhase,
};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{
    ExecutionPlan, SortOrderPushdownResult, replace_children_if_necessary,
};
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;
type Expression = Arc<dyn PhysicalExpr>;

/// Asks the scan below a sort with a limit to start with the best rows, so that the dynamic filter
/// of the sort rules out the others. DataFusion's rule stops at filters, and also reorders the input
/// of sorts that need all rows.
pub(super) fn push_top_k_order(plan: Plan) -> Result<RewrittenNode> {
    let sort = plan.downcast_ref::<SortExec>();
    let Some(sort) = sort.filter(|sort| sort.fetch().is_some()) else {
        return Ok(Transformed::no(plan));
    };

    let key = sort.expr().first();
    let input = update_scan(sort.input(), &key.expr, &|scan, expr| {
        let order = [PhysicalSortExpr::new(expr, key.options)];
        Ok(match scan.try_pushdown_sort(&order)? {
            SortOrderPushdownResult::Exact { inner }
            | SortOrderPushdownResult::Inexact { inner } => inner,
            SortOrderPushdownResult::Unsupported => Arc::clone(scan),
        })
    })?;
    replace_children_if_necessary(plan, vec![input]).map(Transformed::yes)
}

/// Passes the conditions with uncorrelated scalar subqueries to the scan below a filter. The logical
/// optimizer leaves them out, because their values are only known when the scan starts.
pub(super) fn push_subquery_filters(plan: Plan) -> Result<RewrittenNode> {
    let Some(filter) = plan.downcast_ref::<FilterExec>() else {
        return Ok(Transformed::no(plan));
    };

    let mut input = Arc::clone(filter.input());
    for condition in split_conjunction(filter.predicate()) {
        if condition.exists(|part| Ok(part.is::<ScalarSubqueryExpr>()))? {
            input = update_scan(&input, condition, &offer_filter)?;
        }
    }
    replace_children_if_necessary(plan, vec![input]).map(Transformed::yes)
}

fn offer_filter(scan: &Plan, filter: Expression) -> Result<Plan> {
    let offer = ChildPushdownResult {
        parent_filters: vec![ChildFilterPushdownResult {
            filter,
            child_results: Vec::new(),
        }],
        self_filters: Vec::new(),
    };

    let config = ConfigOptions::default();
    let answer = scan.handle_child_pushdown_result(FilterPushdownPhase::Post, offer, &config)?;
    Ok(answer.updated_node.unwrap_or_else(|| Arc::clone(scan)))
}

/// Calls `update` with the scan below `plan`, and with `expr` rewritten from the output of `plan` to
/// that of the scan. Changes nothing unless all operators in between treat each row on its own.
fn update_scan(
    plan: &Plan,
    expr: &Expression,
    update: &dyn Fn(&Plan, Expression) -> Result<Plan>,
) -> Result<Plan> {
    // Below a limit, the order of the rows and the skipped rows decide which rows pass it.
    if plan.fetch().is_some() {
        return Ok(Arc::clone(plan));
    }

    let input = match plan.children().as_slice() {
        [] => return update(plan, Arc::clone(expr)),
        [input] if is_row_level(plan) => Arc::clone(input),
        _ => return Ok(Arc::clone(plan)),
    };

    let schema = input.schema();
    let mut is_computed = false;
    let rewritten = Arc::clone(expr).transform_up(|part| {
        let Some(column) = part.downcast_ref::<Column>() else {
            return Ok(Transformed::no(part));
        };
        let Some(index) = input_column(plan, column.index()) else {
            is_computed = true;
            return Ok(Transformed::no(part));
        };

        let column: Expression = Arc::new(Column::new(schema.field(index).name(), index));
        Ok(Transformed::yes(column))
    })?;
    if is_computed {
        return Ok(Arc::clone(plan));
    }

    let input = update_scan(&input, &rewritten.data, update)?;
    replace_children_if_necessary(Arc::clone(plan), vec![input])
}

fn is_row_level(plan: &Plan) -> bool {
    plan.is::<FilterExec>()
        || plan.is::<ProjectionExec>()
        || plan.is::<RepartitionExec>()
        || plan.is::<CoalescePartitionsExec>()
}

/// The input column that a row-level operator returns at `index`. `None` if it computes the values.
fn input_column(plan: &Plan, index: usize) -> Option<usize> {
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let expr = &projection.expr().get(index)?.expr;
        return expr.downcast_ref::<Column>().map(Column::index);
    }

    let filter = plan.downcast_ref::<FilterExec>();
    match filter.and_then(|filter| filter.projection().as_ref()) {
        Some(columns) => columns.get(index).copied(),
        None => Some(index),
    }
}
