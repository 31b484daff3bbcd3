//! Groups and columns that occur twice.
//!
//! - `group by a, a` is the same as `group by a`, but DataFusion's optimizer rejects it.
//! - DataFusion rejects `select a, a` in a subquery too. In PostgreSQL, only a use of the ambiguous
//!   name is an error. So the columns get names that no query can contain, and an unknown column is
//!   called ambiguous if the subquery has it twice.
//! - The output columns of a step need distinct names, so repeated ones get a suffix, as in DuckDB.

use super::corrections::written_name;
use super::lambdas::with_written_parameters;
use super::template::take;
use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, Projection};
use datafusion::sql::sqlparser::ast::{self, Ident, Select, SelectItem, visit_expressions_mut};
use rustc_hash::FxHashSet;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Separates the written name of a column from its number.
const SEPARATOR: char = '\u{1f}';

/// Removes repeated groups. The plan must come directly from the planner.
pub(crate) fn remove_repeated_groups(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| {
        let LogicalPlan::Aggregate(aggregate) = plan else {
            return Ok(Transformed::no(plan));
        };
        let mut seen = FxHashSet::default();
        let groups: Vec<Expr> = aggregate
            .group_expr
            .iter()
            .filter(|group| seen.insert(*group))
            .cloned()
            .collect();
        if groups.len() == aggregate.group_expr.len() {
            return Ok(Transformed::no(LogicalPlan::Aggregate(aggregate)));
        }
        Ok(Transformed::yes(LogicalPlan::Aggregate(
            Aggregate::try_new(aggregate.input, groups, aggregate.aggr_expr)?,
        )))
    })?;
    Ok(plan.data)
}

/// Gives the columns with the same name in a select list different names.
pub(crate) fn number_repeated_columns(select: &mut Select) {
    let name = |item: &SelectItem| {
        written_name(item).map_or_else(|| without_casts(item), |name| name.value.clone())
    };
    let names: Vec<String> = select.projection.iter().map(name).collect();
    let mut seen = BTreeSet::new();
    let repeated: BTreeSet<&String> = names.iter().filter(|name| !seen.insert(*name)).collect();
    let is_named = |name: &String| {
        let written = select.projection.iter().filter_map(written_name);
        written.filter(|it| it.value == *name).count() == 1
    };
    let unambiguous: BTreeSet<&String> =
        repeated.iter().copied().filter(|it| is_named(it)).collect();

    for (number, (item, name)) in select.projection.iter_mut().zip(&names).enumerate() {
        if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = &*item
            && repeated.contains(name)
            && !(written_name(item).is_some() && unambiguous.contains(name))
        {
            *item = SelectItem::ExprWithAlias {
                expr: expr.clone(),
                alias: Ident::new(format!("{name}{SEPARATOR}{number}")),
            };
        }
    }
}

/// DataFusion leaves casts out of the name that it generates for an expression.
fn without_casts(item: &SelectItem) -> String {
    let mut item = item.clone();
    let _ = visit_expressions_mut(&mut item, |expr| {
        if let ast::Expr::Cast { expr: value, .. } | ast::Expr::Nested(value) = expr {
            *expr = take(value);
        }
        ControlFlow::<()>::Continue(())
    });
    item.to_string()
}

/// The name of a column as the query has it.
pub(crate) fn without_number(name: &str) -> &str {
    name.split(SEPARATOR).next().unwrap_or(name)
}

/// Gives each output column its written name, with a suffix such as `_1` if an earlier one has it.
/// Also returns the written and the new names of those with a suffix.
pub(crate) fn with_distinct_names(
    plan: LogicalPlan,
) -> Result<(LogicalPlan, Vec<(String, String)>)> {
    let columns = plan.schema().columns();
    let names: Vec<String> = columns
        .iter()
        .map(|it| with_written_parameters(without_number(&it.name)))
        .collect();
    let written: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    // The name that DataFusion generates for an expression includes its lambdas.
    let has_parameters = columns
        .iter()
        .any(|it| !written.contains(without_number(&it.name)));
    if written.len() == columns.len() && !has_parameters {
        return Ok((plan, Vec::new()));
    }

    let mut used = BTreeSet::new();
    let (mut items, mut renamed) = (Vec::new(), Vec::new());
    for (column, own) in columns.iter().zip(&names) {
        let mut name = own.clone();
        let mut number = 0;
        while used.contains(&name) || number > 0 && written.contains(name.as_str()) {
            number += 1;
            name = format!("{own}_{number}");
        }

        if number > 0 {
            renamed.push((own.clone(), name.clone()));
        }
        items.push(Expr::Column(column.clone()).alias(&name));
        used.insert(name);
    }

    let projection = Projection::try_new(items, Arc::new(plan))?;
    Ok((LogicalPlan::Projection(projection), renamed))
}
