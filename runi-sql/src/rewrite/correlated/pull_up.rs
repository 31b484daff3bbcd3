//! Recognizes the correlated subqueries that DataFusion decorrelates correctly.
//!
//! It removes the conditions with outer columns from their filters, adds their inner columns to the
//! projections and groups above, and finds these columns again by their unqualified names. This is
//! sound if the conditions pass only filters and projections, and the names are unique. They may
//! also pass one aggregate without groups, if they select exactly one group for each outer row.

use super::scopes::{
    defines, direct_outer_columns, outer_columns, subquery_of, subquery_outer_columns,
};
use super::simplified;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{
    Aggregate, Expr, ExprSchemable, Filter, LogicalPlan, Operator, Projection,
};

/// The aggregates that return 0 for no rows. All others return null.
pub(super) const COUNTS: [&str; 3] = ["count", "approx_distinct", "regr_count"];

/// What the outer query asks of a subquery.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SubqueryUse {
    /// Whether it has a row.
    Exists,
    /// Whether `in` is true.
    Member,
    /// Its only value.
    Value,
}

/// Whether DataFusion correctly joins the subquery to rows with the schema `outer`.
pub(crate) fn can_pull_up(
    subquery: &LogicalPlan,
    usage: SubqueryUse,
    outer: &DFSchema,
) -> Result<bool> {
    let rows = match usage {
        SubqueryUse::Value => match total_of(subquery)? {
            Some(total) => &*total.input,
            None => return Ok(false),
        },
        SubqueryUse::Exists | SubqueryUse::Member => subquery,
    };
    let Some(pulled) = pulled_columns(rows, usage)? else {
        return Ok(false);
    };

    let references = outer_columns(subquery)?;
    let is_pulled = |name: &str| pulled.iter().any(|column| column.name == name);
    let is_joined =
        |name: &str| is_pulled(name) || subquery.schema().has_column_with_unqualified_name(name);

    let has_unique_names = pulled.iter().all(|column| {
        let mut others = pulled.iter().cloned().chain(subquery.schema().columns());
        others.all(|other| other.name != column.name || other == *column)
    });
    let has_plain_references = references
        .iter()
        .all(|column| defines(outer, column) && !pulled.contains(column));
    // A schema cannot have both `x` and `subquery.x`.
    let fits_outer_schema = outer
        .iter()
        .all(|(qualifier, field)| qualifier.is_some() || !is_joined(field.name()));

    Ok(has_unique_names && has_plain_references && fits_outer_schema)
}

/// The aggregate of a subquery such as `select 2 * max(x) from …`, if DataFusion knows the result
/// for no rows.
fn total_of(subquery: &LogicalPlan) -> Result<Option<&Aggregate>> {
    let input = match subquery {
        LogicalPlan::Projection(projection) => {
            let reads_total = |expr: &Expr| expr.any_column_refs() && !expr.is_volatile();
            if !projection.expr.iter().all(reads_total) || !are_local(&projection.expr)? {
                return Ok(None);
            }
            &*projection.input
        }
        other => other,
    };
    let LogicalPlan::Aggregate(total) = input else {
        return Ok(None);
    };

    for call in &total.aggr_expr {
        if calls_any(call, &COUNTS)? && !calls_any(call, &["count"])? {
            return Ok(None);
        }
    }
    Ok((total.group_expr.is_empty() && are_local(&total.aggr_expr)?).then_some(total))
}

/// Whether an expression calls one of these aggregates.
pub(super) fn calls_any(expr: &Expr, names: &[&str]) -> Result<bool> {
    expr.exists(|part| {
        Ok(matches!(part, Expr::AggregateFunction(call) if names.contains(&call.func.name())))
    })
}

/// The inner columns of the conditions that DataFusion moves out of a plan. `None` if that is
/// unsound.
fn pulled_columns(plan: &LogicalPlan, usage: SubqueryUse) -> Result<Option<Vec<Column>>> {
    if outer_columns(plan)?.is_empty() {
        return Ok(Some(Vec::new()));
    }

    match plan {
        LogicalPlan::Projection(projection) if are_local(&projection.expr)? => {
            let pulled = pulled_columns(&projection.input, usage)?;
            Ok(pulled.filter(|pulled| pulled.iter().all(|it| keeps_name(projection, it))))
        }
        LogicalPlan::Filter(filter) => pulled_from_filter(filter, usage),
        _ => Ok(None),
    }
}

fn pulled_from_filter(filter: &Filter, usage: SubqueryUse) -> Result<Option<Vec<Column>>> {
    let schema = filter.input.schema();
    let Some(mut pulled) = pulled_columns(&filter.input, usage)? else {
        return Ok(None);
    };

    // DataFusion forgets the columns of a filter directly below another one, and a subquery can only
    // be joined to rows that are not correlated themselves.
    let needs_plain_input =
        matches!(*filter.input, LogicalPlan::Filter(_)) || has_subquery(&filter.predicate)?;
    if needs_plain_input && !outer_columns(&filter.input)?.is_empty() {
        return Ok(None);
    }

    let nested = subquery_outer_columns(&filter.predicate)?;
    let direct = direct_outer_columns(&filter.predicate)?;
    if nested.iter().any(|column| !defines(schema, column))
        || direct.iter().any(|column| schema.has_column(column))
    {
        return Ok(None);
    }

    for condition in split_conjunction_owned(simplified(&filter.predicate, schema)) {
        if !condition.contains_outer() {
            continue;
        }
        // DataFusion drops `x = x`, although it is null if `x` is.
        let is_dropped = matches!(&condition, Expr::BinaryExpr(it) if it.left == it.right);
        if is_dropped
            || has_subquery(&condition)?
            || usage == SubqueryUse::Value && !selects_one_group(&condition, schema)
        {
            return Ok(None);
        }
        pulled.extend(condition.column_refs().into_iter().cloned());
    }
    Ok(Some(pulled))
}

/// Whether no other column of a projection has the name of a column that must pass it.
fn keeps_name(projection: &Projection, column: &Column) -> bool {
    let mut selected = projection.expr.iter().zip(projection.schema.fields());
    selected.all(|(expr, field)| *field.name() != column.name || expr.try_as_col() == Some(column))
}

/// Whether a condition holds for only one value of an inner column in each outer row.
fn selects_one_group(condition: &Expr, schema: &DFSchema) -> bool {
    let Expr::BinaryExpr(binary) = condition else {
        return false;
    };
    let is_column = |expr: &Expr| match expr {
        // Other casts may give different values the same result.
        Expr::Cast(cast) if cast.expr.try_as_col().is_some() => {
            let to = cast.field.data_type();
            cast.expr.get_type(schema).is_ok_and(|from| {
                from.is_integer() && to.is_integer() || from.is_string() && to.is_string()
            })
        }
        other => other.try_as_col().is_some(),
    };
    let is_key = |inner: &Expr, outer: &Expr| {
        is_column(inner) && !outer.any_column_refs() && !outer.is_volatile()
    };

    binary.op == Operator::Eq
        && (is_key(&binary.left, &binary.right) || is_key(&binary.right, &binary.left))
}

/// Whether expressions read only the row of their input.
fn are_local(exprs: &[Expr]) -> Result<bool> {
    for expr in exprs {
        if expr.contains_outer() || has_subquery(expr)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn has_subquery(expr: &Expr) -> Result<bool> {
    expr.exists(|part| Ok(subquery_of(part).is_some()))
}
