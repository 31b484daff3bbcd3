//! Keeps [dynamic filters](https://datafusion.apache.org/blog/2025/09/10/dynamic-filters/) on the
//! columns for which they were created.
//!
//! DataFusion pushes such a filter through an operator by looking up the names of its columns in the
//! inputs. Physical columns have no table names, so a filter on `b.id` can end up on `a.id`, where it
//! would prune matching rows. While the filters are pushed down, a guard above each such operator
//! stops those on the ambiguous columns.

use super::node_rule::RewrittenNode;
use super::wrapped::{ExecOverride, WrapperExec};
use arrow::datatypes::Schema;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{JoinType, Result};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::union::UnionExec;
use std::collections::HashSet;
use std::sync::Arc;

/// Adds a guard above an operator that could move a filter to another column.
pub(super) fn add_filter_guard(plan: Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> {
    let (schema, ambiguous) = (plan.schema(), ambiguous_names(&plan));
    let columns: HashSet<usize> = (0..schema.fields().len())
        .filter(|index| !ambiguous.contains(schema.field(*index).name()))
        .collect();

    if columns.len() == schema.fields().len() {
        return Ok(Transformed::no(plan));
    }
    let guarded = WrapperExec::wrap(plan, FilterGuard { columns });
    Ok(Transformed::yes(guarded))
}

pub(super) fn remove_filter_guard(plan: Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> {
    let input = plan.children().first().map(|input| Arc::clone(input));
    Ok(match input {
        Some(input) if plan.is::<WrapperExec<FilterGuard>>() => Transformed::yes(input),
        _ => Transformed::no(plan),
    })
}

/// The names that do not identify the same values in the output and in the inputs of `plan`.
fn ambiguous_names(plan: &Arc<dyn ExecutionPlan>) -> HashSet<String> {
    let schema = plan.schema();
    let mut names = repeated_names(&schema);

    // A projection replaces a column by its expression, and looks up nothing in its input.
    if plan.is::<ProjectionExec>() {
        return names;
    }

    for input in plan.children() {
        let input = input.schema();
        names.extend(repeated_names(&input));

        if plan.is::<UnionExec>() {
            let pairs = schema.fields().iter().zip(input.fields());
            let renamed = pairs.filter(|(output, input)| output.name() != input.name());
            names.extend(renamed.map(|(output, _)| output.name().clone()));
        }
    }

    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let keys = aggregate.group_expr().expr().iter();
        let computed = keys.filter(|(key, name)| !is_column(key, name));
        names.extend(computed.map(|(_, name)| name.clone()));
    }
    if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        names.extend(unjoined_names(join));
    }
    names
}

/// A semi join also pushes filters to the input that it does not return. Returns the columns of
/// this input, except for the keys that are joined with a column of the same name.
fn unjoined_names(join: &HashJoinExec) -> Vec<String> {
    let schema = match join.join_type() {
        JoinType::LeftSemi => join.right().schema(),
        JoinType::RightSemi => join.left().schema(),
        _ => return Vec::new(),
    };

    let is_joined = |name: &str| {
        let mut keys = join.on().iter();
        keys.any(|(left, right)| is_column(left, name) && is_column(right, name))
    };
    let names = schema.fields().iter().map(|field| field.name().clone());
    names.filter(|name| !is_joined(name)).collect()
}

fn repeated_names(schema: &Schema) -> HashSet<String> {
    let mut seen = HashSet::new();
    let names = schema.fields().iter().map(|field| field.name());
    names.filter(|name| !seen.insert(*name)).cloned().collect()
}

fn is_column(expr: &Arc<dyn PhysicalExpr>, name: &str) -> bool {
    let column = expr.downcast_ref::<Column>();
    column.is_some_and(|column| column.name() == name)
}

/// Passes on only the filters on these columns, by index.
#[derive(Debug, Clone)]
struct FilterGuard {
    columns: HashSet<usize>,
}

impl ExecOverride for FilterGuard {
    const NAME: &'static str = "FilterGuard";

    fn filterable_columns(&self) -> Option<HashSet<usize>> {
        Some(self.columns.clone())
    }
}
