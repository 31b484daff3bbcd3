//! Finds and replaces references to the columns of outer queries.
//!
//! A reference has only a name. It belongs to the innermost scope with such a column: the input of
//! an operator for the subqueries in its expressions, and the left side of a join for its right side.

use arrow::datatypes::FieldRef;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ExprSchema, Result};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, Subquery};
use std::sync::Arc;

pub(super) fn subquery_of(expr: &Expr) -> Option<&Subquery> {
    match expr {
        Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. })
        | Expr::ScalarSubquery(subquery) => Some(subquery),
        _ => None,
    }
}

/// Unlike [`DFSchema::has_column`], this does not find `t.x` for `x`.
pub(super) fn defines(schema: &DFSchema, column: &Column) -> bool {
    schema.iter().any(|(qualifier, field)| {
        qualifier == column.relation.as_ref() && *field.name() == column.name
    })
}

fn is_input_column(plan: &LogicalPlan, column: &Column) -> bool {
    let inputs = plan.inputs();
    inputs.iter().any(|input| defines(input.schema(), column))
}

/// The columns that a plan reads from the queries around it, in the order of their first use. Unlike
/// [`Subquery::outer_ref_columns`], this includes those that only its own subqueries read.
pub(crate) fn outer_columns(plan: &LogicalPlan) -> Result<Vec<Column>> {
    let mut found = Vec::new();
    plan.apply_expressions(|expr| {
        found.extend(direct_outer_columns(expr)?);
        let nested = subquery_outer_columns(expr)?.into_iter();
        found.extend(nested.filter(|column| !is_input_column(plan, column)));
        Ok(TreeNodeRecursion::Continue)
    })?;

    if let LogicalPlan::Join(join) = plan {
        found.extend(outer_columns(&join.left)?);
        let right = outer_columns(&join.right)?.into_iter();
        found.extend(right.filter(|column| !defines(join.left.schema(), column)));
    } else {
        for input in plan.inputs() {
            found.extend(outer_columns(input)?);
        }
    }

    let mut distinct = Vec::new();
    for column in found {
        if !distinct.contains(&column) {
            distinct.push(column);
        }
    }
    Ok(distinct)
}

/// The outer columns of an expression, without those of its subqueries.
pub(super) fn direct_outer_columns(expr: &Expr) -> Result<Vec<Column>> {
    let mut found = Vec::new();
    expr.apply(|part| {
        if let Expr::OuterReferenceColumn(_, column) = part {
            found.push(column.clone());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

/// The [`outer_columns`] of the subqueries in an expression.
pub(crate) fn subquery_outer_columns(expr: &Expr) -> Result<Vec<Column>> {
    let mut found = Vec::new();
    expr.apply(|part| {
        if let Some(subquery) = subquery_of(part) {
            found.extend(outer_columns(&subquery.subquery)?);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

pub(crate) fn has_correlated_subquery(expr: &Expr) -> Result<bool> {
    Ok(!subquery_outer_columns(expr)?.is_empty())
}

/// Makes an expression read the columns of `outer` as those of an outer query.
pub(super) fn with_outer_references(expr: Expr, outer: &DFSchema) -> Result<Expr> {
    let expr = expr.transform_up(|expr| match expr {
        Expr::Column(column) if defines(outer, &column) => {
            let field = Arc::clone(outer.field_from_column(&column)?);
            Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
        }
        other => Ok(Transformed::no(other)),
    })?;
    Ok(expr.data)
}

/// Rewrites the plans of the subqueries in the expressions of one operator.
pub(super) fn map_subquery_plans(
    plan: LogicalPlan,
    mut rewrite: impl FnMut(LogicalPlan) -> Result<Transformed<LogicalPlan>>,
) -> Result<Transformed<LogicalPlan>> {
    plan.map_subqueries(|node| {
        let LogicalPlan::Subquery(subquery) = node else {
            return Ok(Transformed::no(node));
        };

        let rewritten = rewrite((*subquery.subquery).clone())?;
        Ok(if rewritten.transformed {
            Transformed::yes(LogicalPlan::Subquery(Subquery {
                outer_ref_columns: rewritten.data.all_out_ref_exprs(),
                subquery: Arc::new(rewritten.data),
                spans: subquery.spans,
            }))
        } else {
            Transformed::no(LogicalPlan::Subquery(subquery))
        })
    })
}

/// An outer column, and the column that replaces it.
#[derive(Clone)]
pub(super) struct Replacement {
    pub(super) outer: Column,
    pub(super) key: Column,
    pub(super) field: FieldRef,
}

/// Makes the expressions of one operator read the keys from its input. Its schema stays the same.
pub(super) fn read_keys(plan: LogicalPlan, replacements: &[Replacement]) -> Result<LogicalPlan> {
    replace_in_operator(plan, replacements, |found| Expr::Column(found.key.clone()))
}

/// Makes a whole plan read the keys as its outer columns.
pub(super) fn redirect(plan: LogicalPlan, replacements: &[Replacement]) -> Result<LogicalPlan> {
    let plan = replace_in_operator(plan, replacements, |found| {
        Expr::OuterReferenceColumn(Arc::clone(&found.field), found.key.clone())
    })?;

    if let LogicalPlan::Join(mut join) = plan {
        let visible = unshadowed(replacements, |column| defines(join.left.schema(), column));
        join.left = Arc::new(redirect((*join.left).clone(), replacements)?);
        join.right = Arc::new(redirect((*join.right).clone(), &visible)?);
        return Ok(LogicalPlan::Join(join));
    }
    let plan = plan.map_children(|input| redirect(input, replacements).map(Transformed::yes))?;
    Ok(plan.data)
}

fn replace_in_operator(
    plan: LogicalPlan,
    replacements: &[Replacement],
    reference: fn(&Replacement) -> Expr,
) -> Result<LogicalPlan> {
    let visible = unshadowed(replacements, |column| is_input_column(&plan, column));
    let plan = map_subquery_plans(plan, |subquery| {
        redirect(subquery, &visible).map(Transformed::yes)
    })?
    .data;

    let names = NamePreserver::new(&plan);
    let replace = |expr: Expr| -> Result<Transformed<Expr>> {
        let name = names.save(&expr);
        let expr = expr.transform_up(|part| {
            let found = match &part {
                Expr::OuterReferenceColumn(_, column) => {
                    replacements.iter().find(|it| it.outer == *column)
                }
                _ => None,
            };
            Ok(match found {
                Some(found) => Transformed::yes(reference(found)),
                None => Transformed::no(part),
            })
        })?;
        Ok(expr.update_data(|expr| name.restore(expr)))
    };

    // Each part of a `rollup` or a `cube` is a column of its own.
    let plan = plan.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(replace),
        _ => replace(expr),
    })?;
    Ok(plan.data)
}

pub(super) fn unshadowed(
    replacements: &[Replacement],
    is_shadowed: impl Fn(&Column) -> bool,
) -> Vec<Replacement> {
    let visible = replacements.iter().filter(|it| !is_shadowed(&it.outer));
    visible.cloned().collect()
}
