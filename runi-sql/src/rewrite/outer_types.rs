//! Types of outer columns in subqueries.
//!
//! A subquery keeps the type that a column of the outer query had when it was planned. Type
//! coercion can change it later: the first part of a `union` gives its columns their types, until
//! the other parts are considered. The subquery would then compare values of different types.

use super::coercion::coerce_plan;
use crate::planner::visit_expressions;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, ExprSchema, Result};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercion;
use std::sync::Arc;

/// Gives all outer columns the types that they have after type coercion. A plan without outdated
/// types stays as it is.
///
/// # Errors
/// When the types of a subquery do not fit together.
pub(crate) fn with_final_outer_types(mut plan: LogicalPlan) -> Result<LogicalPlan> {
    if !reads_outer_columns(&plan)? {
        return Ok(plan);
    }
    // A column's type can depend on an outer column, so iterate to a fixpoint.
    loop {
        // The caller reports type errors.
        let Ok(coerced) = TypeCoercion::new().analyze(plan.clone(), &ConfigOptions::default())
        else {
            return Ok(plan);
        };
        let updated = update(coerced, &mut Vec::new())?;
        if !updated.transformed {
            return Ok(plan);
        }
        plan = coerce_plan(updated.data)?;
    }
}

fn reads_outer_columns(plan: &LogicalPlan) -> Result<bool> {
    let mut found = false;
    visit_expressions(plan, |expr, _| {
        found |= expr.exists(|expr| Ok(matches!(expr, Expr::OuterReferenceColumn(..))))?;
        Ok(())
    })?;
    Ok(found)
}

/// Updates the types of outer columns. `scopes` holds the schema of each enclosing query, innermost
/// last.
fn update(plan: LogicalPlan, scopes: &mut Vec<DFSchema>) -> Result<Transformed<LogicalPlan>> {
    plan.transform_down(|plan| {
        let own = merge_schema(&plan.inputs());
        let plan = plan
            .map_expressions(|expr| expr.transform_down(|expr| Ok(update_column(expr, scopes))))?;
        plan.transform_data(|plan| {
            scopes.push(own);
            let plan = plan.map_subqueries(|subquery| update(subquery, scopes));
            scopes.pop();
            plan
        })
    })
}

fn update_column(expr: Expr, scopes: &[DFSchema]) -> Transformed<Expr> {
    let Expr::OuterReferenceColumn(field, column) = expr else {
        return Transformed::no(expr);
    };
    let current = scopes
        .iter()
        .rev()
        .find_map(|schema| schema.field_from_column(&column).ok());
    match current {
        Some(current) if current.data_type() != field.data_type() => {
            let field = field
                .as_ref()
                .clone()
                .with_data_type(current.data_type().clone());
            Transformed::yes(Expr::OuterReferenceColumn(Arc::new(field), column))
        }
        _ => Transformed::no(Expr::OuterReferenceColumn(field, column)),
    }
}
