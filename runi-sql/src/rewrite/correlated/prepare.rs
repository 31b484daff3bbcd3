//! Leaves correlated subqueries only in filters and projections, and rejects the outer references
//! whose meaning the plan does not capture.

use super::filtered;
use super::scopes::{
    defines, has_correlated_subquery, map_subquery_plans, outer_columns, subquery_of,
    subquery_outer_columns, with_outer_references,
};
use crate::messages::rejected;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchemaRef, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Expr, Join, JoinType, LogicalPlan, lit};
use std::sync::Arc;

/// `scopes` has the schemas that the plan can read outer columns from.
pub(super) fn prepare(
    plan: LogicalPlan,
    scopes: &[DFSchemaRef],
) -> Result<Transformed<LogicalPlan>> {
    let plan = match plan {
        LogicalPlan::Join(join) if join.join_type == JoinType::Inner => filter_after_join(join)?,
        LogicalPlan::Join(join) if join.join_type == JoinType::Left => filter_right_side(join)?,
        other => Transformed::no(other),
    };

    plan.transform_data(|plan| {
        reject_misplaced_references(&plan)?;
        let mut inner = scopes.to_vec();
        inner.extend(plan.inputs().iter().map(|input| Arc::clone(input.schema())));

        map_subquery_plans(plan, |subquery| prepare(subquery, &inner))?.transform_data(|plan| {
            let LogicalPlan::Join(mut join) = plan else {
                return plan.map_children(|input| prepare(input, scopes));
            };
            reject_ambiguous_table(&join, scopes)?;

            let mut lateral = scopes.to_vec();
            lateral.push(Arc::clone(join.left.schema()));
            let left = prepare(Arc::unwrap_or_clone(join.left), scopes)?;
            let right = prepare(Arc::unwrap_or_clone(join.right), &lateral)?;

            let changed = left.transformed || right.transformed;
            (join.left, join.right) = (Arc::new(left.data), Arc::new(right.data));
            Ok(Transformed::new_transformed(
                LogicalPlan::Join(join),
                changed,
            ))
        })
    })
}

/// Moves the conditions of an inner join that will become joins themselves into a filter.
fn filter_after_join(mut join: Join) -> Result<Transformed<LogicalPlan>> {
    let (moved, kept) = split_conditions(&join)?;
    if moved.is_empty() {
        return Ok(Transformed::no(LogicalPlan::Join(join)));
    }

    join.filter = conjunction(kept);
    filtered(LogicalPlan::Join(join), moved).map(Transformed::yes)
}

/// Moves such conditions of a left join into a filter of its right side. If they read the left side,
/// the join becomes a lateral one.
fn filter_right_side(mut join: Join) -> Result<Transformed<LogicalPlan>> {
    let (mut moved, mut kept) = split_conditions(&join)?;
    if moved.is_empty() {
        return Ok(Transformed::no(LogicalPlan::Join(join)));
    }

    let left = Arc::clone(join.left.schema());
    let mut read = Vec::new();
    for condition in &moved {
        read.extend(subquery_outer_columns(condition)?);
        read.extend(condition.column_refs().into_iter().cloned());
    }
    // Without the other conditions, each value of the domain would meet each row of the right side.
    if read.iter().any(|column| defines(&left, column)) {
        moved.splice(0..0, kept.drain(..));
    }

    let conditions = moved
        .into_iter()
        .map(|condition| with_outer_references(condition, &left))
        .collect::<Result<Vec<_>>>()?;
    join.right = Arc::new(filtered(Arc::unwrap_or_clone(join.right), conditions)?);
    join.filter = Some(conjunction(kept).unwrap_or_else(|| lit(true)));
    Ok(Transformed::yes(LogicalPlan::Join(join)))
}

/// The conditions of a join that will become joins themselves, and the others.
fn split_conditions(join: &Join) -> Result<(Vec<Expr>, Vec<Expr>)> {
    let is_membership =
        |expr: &Expr| subquery_of(expr).is_some() && !matches!(expr, Expr::ScalarSubquery(_));

    let (mut subqueries, mut others) = (Vec::new(), Vec::new());
    for condition in join
        .filter
        .iter()
        .cloned()
        .flat_map(split_conjunction_owned)
    {
        if condition.exists(|part| Ok(is_membership(part)))? || has_correlated_subquery(&condition)?
        {
            subqueries.push(condition);
        } else {
            others.push(condition);
        }
    }
    Ok((subqueries, others))
}

fn reject_misplaced_references(plan: &LogicalPlan) -> Result<()> {
    // In SQL, such an aggregate belongs to the outer query. DataFusion plans it in the subquery.
    let is_outer_aggregate = |expr: &Expr| {
        matches!(expr, Expr::AggregateFunction(_))
            && expr.contains_outer()
            && !expr.any_column_refs()
    };
    let allows_subqueries = matches!(plan, LogicalPlan::Filter(_) | LogicalPlan::Projection(_));

    plan.apply_expressions(|expr| {
        if expr.exists(|part| Ok(is_outer_aggregate(part)))? {
            return rejected(
                "an aggregate in a subquery reads only columns of the outer query",
                "compute the aggregate in a `with` query, and read its column in the subquery",
            );
        }
        if !allows_subqueries && has_correlated_subquery(expr)? {
            return rejected(
                "a subquery that reads the outer row is not allowed here",
                "select it as a column in another subquery, and use this column in the outer \
                 `select`",
            );
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(())
}

/// The planner does not mark every `lateral`. Without the mark, a reference on the right side of a
/// join could mean either the left side or an outer query.
fn reject_ambiguous_table(join: &Join, scopes: &[DFSchemaRef]) -> Result<()> {
    let right = match &*join.right {
        LogicalPlan::SubqueryAlias(alias) => &*alias.input,
        other => other,
    };
    if scopes.is_empty() || matches!(right, LogicalPlan::Subquery(_)) {
        return Ok(());
    }

    for column in outer_columns(right)? {
        if defines(join.left.schema(), &column)
            && scopes.iter().any(|scope| defines(scope, &column))
        {
            return rejected(
                format!("both a subquery and the query around it have the column `{column}`"),
                "give their tables different aliases",
            );
        }
    }
    Ok(())
}
