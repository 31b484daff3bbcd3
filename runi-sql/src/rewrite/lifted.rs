//! Lifts subqueries out of `group by`, `order by`, aggregates and window functions, and conditions
//! out of window keys.
//!
//! DataFusion executes most subqueries only in filters and projections. It also fails to recognize
//! that rows are sorted by a condition, so a window with such a key fails. Both are therefore
//! computed in a projection below the node that uses them.

use super::correlated::scopes::{has_correlated_subquery, subquery_outer_columns};
use crate::planner::visible_columns;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, Result, plan_err};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder};

/// The error for a subquery in `order by` that reads another column of the outer query than those
/// that are selected.
pub(crate) const NOT_SELECTED: &str =
    "a subquery in `order by` can only read selected columns of the outer query";

/// Replaces the subqueries by columns. The plan must come directly from the planner.
///
/// # Errors
/// When a subquery in `order by` reads a column that is not selected.
pub(crate) fn lift_subqueries(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| match plan {
        LogicalPlan::Aggregate(_) | LogicalPlan::Sort(_) => lift(plan),
        // Lifting in a window below this one can remove a column of its input.
        LogicalPlan::Window(_) => lift(plan.recompute_schema()?),
        other => Ok(Transformed::no(other)),
    })?;
    Ok(plan.data)
}

/// Checks that the subqueries of a sort key only read columns that the `input` of the sort has.
///
/// # Errors
/// [`NOT_SELECTED`], after which the query is planned again with these columns.
pub(super) fn check_outer_columns(key: &Expr, input: &LogicalPlan) -> Result<()> {
    let outer = subquery_outer_columns(key)?;
    if !outer.iter().all(|column| input.schema().has_column(column)) {
        return plan_err!("{NOT_SELECTED}");
    }
    Ok(())
}

fn lift(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut subqueries: Vec<Expr> = Vec::new();
    let names = NamePreserver::new(&plan);
    let keys = conditions_as_keys(&plan)?;
    let columns = visible_columns(&plan);

    let plan = plan.map_expressions(|expr| {
        let name = names.save(&expr);
        let expr = expr.transform_down(|expr| {
            if !needs_column(&expr)? && !keys.contains(&expr) {
                return Ok(Transformed::no(expr));
            }
            let at = subqueries
                .iter()
                .position(|known| *known == expr)
                .unwrap_or_else(|| {
                    subqueries.push(expr);
                    subqueries.len() - 1
                });
            Ok(Transformed::new(
                Expr::Column(Column::from_name(column_name(at))),
                true,
                TreeNodeRecursion::Jump,
            ))
        })?;
        Ok(expr.update_data(|expr| name.restore(expr)))
    })?;

    let Some(input) = plan
        .data
        .inputs()
        .first()
        .map(|input| (*input).clone())
        .filter(|_| plan.transformed)
    else {
        return Ok(plan);
    };
    if matches!(plan.data, LogicalPlan::Sort(_)) {
        for subquery in &subqueries {
            check_outer_columns(subquery, &input)?;
        }
    }

    let kept = visible_columns(&input).into_iter();
    let added = subqueries
        .into_iter()
        .enumerate()
        .map(|(at, subquery)| subquery.alias(column_name(at)));
    let input = LogicalPlanBuilder::from(input.clone())
        .project(kept.chain(added).collect::<Vec<_>>())?
        .build()?;
    let plan = plan
        .data
        .with_new_exprs(plan.data.expressions(), vec![input])?;

    if matches!(plan, LogicalPlan::Aggregate(_)) {
        return Ok(Transformed::yes(plan));
    }
    // The other plans also return the columns of their input.
    LogicalPlanBuilder::from(plan)
        .project(columns)?
        .build()
        .map(Transformed::yes)
}

fn column_name(at: usize) -> String {
    format!("subquery {}", at + 1)
}

/// The keys of window functions that are conditions, or have one.
fn conditions_as_keys(plan: &LogicalPlan) -> Result<Vec<Expr>> {
    let LogicalPlan::Window(window) = plan else {
        return Ok(Vec::new());
    };

    let mut keys = Vec::new();
    for expr in &window.window_expr {
        expr.apply(|expr| {
            if let Expr::WindowFunction(function) = expr {
                let params = &function.params;
                keys.extend(
                    params
                        .partition_by
                        .iter()
                        .chain(params.order_by.iter().map(|by| &by.expr))
                        .cloned(),
                );
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
    }

    let is_condition = |part: &Expr| match part {
        Expr::BinaryExpr(binary) => !binary.op.is_numerical_operators(),
        part => matches!(part, Expr::Case(_) | Expr::Between(_) | Expr::Not(_)),
    };
    keys.retain(|key| key.exists(|part| Ok(is_condition(part))).unwrap_or(false));
    Ok(keys)
}

/// Whether an expression must be lifted. DataFusion supports uncorrelated scalar subqueries
/// anywhere.
fn needs_column(expr: &Expr) -> Result<bool> {
    match expr {
        Expr::ScalarSubquery(_) => has_correlated_subquery(expr),
        Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_) => Ok(true),
        _ => Ok(false),
    }
}
