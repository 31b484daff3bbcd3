//! Groups and columns that occur twice.
//!
//! - `group by a, a` is the same as `group by a`, but DataFusion's optimizer rejects it.
//! - DataFusion rejects `select a, a` in a subquery too. In PostgreSQL, only a use of the ambiguous
//!   name is an error. So the columns get names that no query can contain, and an unknown column is
//!   called ambiguous if the subquery has it twice.

use super::corrections::written_name;
use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan};
use datafusion::sql::sqlparser::ast::{Ident, Select, SelectItem};
use rustc_hash::FxHashSet;
use std::collections::BTreeSet;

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

/// Gives the columns with the same name in a subquery different names.
pub(crate) fn number_repeated_columns(select: &mut Select) {
    let name = |item: &SelectItem| {
        written_name(item).map_or_else(|| item.to_string(), |name| name.value.clone())
    };
    let names: Vec<String> = select.projection.iter().map(name).collect();
    let mut seen = BTreeSet::new();
    let repeated: BTreeSet<&String> = names.iter().filter(|name| !seen.insert(*name)).collect();
    for (number, (item, name)) in select.projection.iter_mut().zip(&names).enumerate() {
        if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = &*item
            && repeated.contains(name)
        {
            *item = SelectItem::ExprWithAlias {
                expr: expr.clone(),
                alias: Ident::new(format!("{name}{SEPARATOR}{number}")),
            };
        }
    }
}

/// The name of a column as the query has it.
pub(crate) fn without_number(name: &str) -> &str {
    name.split(SEPARATOR).next().unwrap_or(name)
}
