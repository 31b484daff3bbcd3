//! `except all` and `intersect all`, which count copies: three equal rows except one are two.
//!
//! DataFusion plans them as joins, which only ask whether a row is on the other side. So both sides
//! get a column that numbers the copies of each row, and the join compares it too.

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, NullEquality, Result};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::{
    Expr, ExprFunctionExt, Join, JoinType, LogicalPlan, LogicalPlanBuilder,
};
use std::sync::Arc;

/// Numbers the copies on both sides of each `except all` and `intersect all`. The plan must come
/// directly from the planner.
pub(crate) fn number_copies(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| match plan {
        LogicalPlan::Join(join) if counts_copies(&join) => {
            let columns = join.left.schema().columns();
            let (left, left_copy) = numbered(join.left, "left copy")?;
            let (right, right_copy) = numbered(join.right, "right copy")?;
            let mut on = join.on;
            on.push((left_copy, right_copy));

            let join = Join::try_new(
                Arc::new(left),
                Arc::new(right),
                on,
                join.filter,
                join.join_type,
                join.join_constraint,
                join.null_equality,
                join.null_aware,
            )?;
            let plan = LogicalPlanBuilder::from(LogicalPlan::Join(join))
                .project(columns.into_iter().map(Expr::Column))?
                .build()?;
            Ok(Transformed::yes(plan))
        }
        other => Ok(Transformed::no(other)),
    })?;

    Ok(plan.data)
}

/// Whether the planner made the join from `except` or `intersect`: no other join treats nulls as
/// equal. Without `all`, its left side is distinct, so that there are no copies to count.
fn counts_copies(join: &Join) -> bool {
    matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti)
        && join.null_equality == NullEquality::NullEqualsNull
        && !matches!(join.left.as_ref(), LogicalPlan::Distinct(_))
}

/// Adds the number of each row among its copies. Also returns the new column.
fn numbered(input: Arc<LogicalPlan>, name: &str) -> Result<(LogicalPlan, Expr)> {
    let mut columns: Vec<Expr> = input
        .schema()
        .columns()
        .into_iter()
        .map(Expr::Column)
        .collect();
    let number = row_number().partition_by(columns.clone()).build()?;
    columns.push(Expr::Column(Column::from_name(number.schema_name().to_string())).alias(name));
    let plan = LogicalPlanBuilder::from(Arc::unwrap_or_clone(input))
        .window([number])?
        .project(columns)?
        .build()?;
    Ok((plan, Expr::Column(Column::from_name(name))))
}
