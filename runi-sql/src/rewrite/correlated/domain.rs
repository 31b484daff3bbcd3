//! The domain of a subquery: the distinct values of the outer columns that it reads.
//!
//! The domain is computed from a copy of the outer plan, so it must contain every value that another
//! evaluation of this plan can return. Additional values do not change the result, because no row
//! joins them. But an expression of the subquery can fail for them.

use super::scopes::{defines, outer_columns, subquery_of, subquery_outer_columns};
use super::{aggregate, columns, filtered, project, rejoin};
use crate::messages::{CORRELATED, USE_JOIN, rejected};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::utils::{merge_schema, split_conjunction_owned};
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprSchemable, Join, JoinType, LogicalPlan, LogicalPlanBuilder,
    SubqueryAlias, Union, Window, WindowFrameUnits, WindowFunctionDefinition,
};
use std::sync::Arc;

/// The most copies of domains in one `select`. Each level of nesting multiplies their number.
const MAX_COPIES: usize = 500;

/// Makes the names of new columns. They are unique within a plan, and the same in every process.
#[derive(Default)]
pub(super) struct Names {
    columns: usize,
    copies: usize,
}

impl Names {
    pub(super) fn next(&mut self) -> Column {
        self.columns += 1;
        Column::from_name(format!("__unnested_{}", self.columns))
    }
}

pub(super) struct Domain {
    /// The columns of the outer plan.
    pub(super) outer: Vec<Column>,
    rows: LogicalPlan,
}

impl Domain {
    /// # Errors
    /// When the values of a column may differ between two evaluations of `input`.
    pub(super) fn new(input: &LogicalPlan, outer: Vec<Column>) -> Result<Self> {
        if !outer.iter().all(|column| defines(input.schema(), column)) {
            return rejected(CORRELATED, USE_JOIN);
        }

        let rows = repeatable_superset(input)?;
        match outer.iter().find(|column| !defines(rows.schema(), column)) {
            Some(column) => rejected(
                format!(
                    "this kind of subquery cannot read `{}`, whose values may depend on chance or \
                     on the order of rows",
                    column.name
                ),
                "compute the rows of the outer query in an earlier step",
            ),
            None => Ok(Self { outer, rows }),
        }
    }

    /// A plan for the distinct values, and its columns in the order of [`Self::outer`].
    pub(super) fn copy(&self, names: &mut Names) -> Result<(LogicalPlan, Vec<Column>)> {
        names.copies += 1;
        if names.copies > MAX_COPIES {
            return rejected(
                "this `select` has too many nested correlated subqueries",
                "split it into several steps",
            );
        }

        let keys: Vec<Column> = self.outer.iter().map(|_| names.next()).collect();
        let renamed = self.outer.iter().zip(&keys);
        let renamed = renamed.map(|(outer, key)| Expr::Column(outer.clone()).alias(&key.name));

        let values = project(self.rows.clone(), renamed.collect())?;
        let groups = columns(values.schema());
        Ok((aggregate(values, groups, Vec::new())?, keys))
    }
}

/// A plan that always returns the same rows, including all that `plan` can return. It lacks the
/// columns for which there is no such plan.
fn repeatable_superset(plan: &LogicalPlan) -> Result<LogicalPlan> {
    if is_repeatable(plan)? {
        return Ok(plan.clone());
    }

    match plan {
        LogicalPlan::Limit(limit) => repeatable_superset(&limit.input),
        LogicalPlan::Sort(sort) => repeatable_superset(&sort.input),
        LogicalPlan::Subquery(lateral) => repeatable_superset(&lateral.subquery),
        LogicalPlan::Distinct(Distinct::All(input)) => repeatable_superset(input),
        LogicalPlan::Distinct(Distinct::On(on)) => select(&on.input, &on.select_expr),
        LogicalPlan::Projection(projection) => select(&projection.input, &projection.expr),
        LogicalPlan::SubqueryAlias(alias) => {
            let input = Arc::new(repeatable_superset(&alias.input)?);
            SubqueryAlias::try_new(input, alias.alias.clone()).map(LogicalPlan::SubqueryAlias)
        }
        LogicalPlan::Filter(filter) => {
            let input = repeatable_superset(&filter.input)?;
            let conditions = split_conjunction_owned(filter.predicate.clone());
            let conditions = computable(&conditions, input.schema())?;
            filtered(input, conditions)
        }
        LogicalPlan::Window(window) => {
            let calls = computable(&window.window_expr, window.input.schema())?;
            if calls.is_empty() || !is_repeatable(&window.input)? {
                return repeatable_superset(&window.input);
            }
            Window::try_new(calls, Arc::clone(&window.input)).map(LogicalPlan::Window)
        }
        LogicalPlan::Aggregate(groups) => group_superset(groups),
        LogicalPlan::Join(join) => join_superset(join),
        LogicalPlan::Union(union) => {
            let mut inputs = Vec::new();
            for input in &union.inputs {
                let input = repeatable_superset(input)?;
                if input.schema().fields().len() != union.schema.fields().len() {
                    return no_columns();
                }
                inputs.push(Arc::new(input));
            }
            let schema = Arc::clone(&union.schema);
            Ok(LogicalPlan::Union(Union { inputs, schema }))
        }
        _ => no_columns(),
    }
}

fn no_columns() -> Result<LogicalPlan> {
    LogicalPlanBuilder::empty(true).build()
}

fn select(input: &LogicalPlan, exprs: &[Expr]) -> Result<LogicalPlan> {
    let input = repeatable_superset(input)?;
    let exprs = computable(exprs, input.schema())?;
    if exprs.is_empty() {
        return no_columns();
    }
    project(input, exprs)
}

fn group_superset(groups: &Aggregate) -> Result<LogicalPlan> {
    let (input, keys) = (&*groups.input, &groups.group_expr);
    if keys.iter().any(|key| matches!(key, Expr::GroupingSet(_))) {
        return no_columns();
    }

    let calls = computable(&groups.aggr_expr, input.schema())?;
    if !calls.is_empty()
        && is_repeatable(input)?
        && computable(keys, input.schema())?.len() == keys.len()
    {
        return aggregate(input.clone(), keys.clone(), calls);
    }
    select(input, keys)
}

fn join_superset(join: &Join) -> Result<LogicalPlan> {
    let left = repeatable_superset(&join.left)?;
    let right = repeatable_superset(&join.right)?;

    // More rows on the optional side of a join could replace a row of nulls.
    let is_monotonic = match join.join_type {
        JoinType::Inner => true,
        JoinType::Left => is_repeatable(&join.right)?,
        JoinType::Right => is_repeatable(&join.left)?,
        _ => false,
    };
    let keys = join.on.iter().flat_map(|(left, right)| [left, right]);
    let conditions: Vec<Expr> = keys.chain(&join.filter).cloned().collect();
    let lateral = outer_columns(&right)?;

    if is_monotonic
        && computable(&conditions, &merge_schema(&[&left, &right]))?.len() == conditions.len()
        && lateral.iter().all(|column| defines(left.schema(), column))
    {
        return rejoin(join, left, right, Vec::new());
    }
    match join.join_type {
        JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti => Ok(left),
        JoinType::Right | JoinType::RightSemi | JoinType::RightAnti => Ok(right),
        _ => no_columns(),
    }
}

/// The expressions that read only columns of the schema, and always have the same result.
fn computable(exprs: &[Expr], schema: &DFSchema) -> Result<Vec<Expr>> {
    let mut kept = Vec::new();
    for expr in exprs {
        let mut read = subquery_outer_columns(expr)?;
        read.extend(expr.column_refs().into_iter().cloned());
        if read.iter().all(|column| defines(schema, column)) && !varies(expr, schema)? {
            kept.push(expr.clone());
        }
    }
    Ok(kept)
}

/// Whether every evaluation of a plan returns the same rows, in whatever order its inputs arrive.
fn is_repeatable(plan: &LogicalPlan) -> Result<bool> {
    let differs = plan.exists(|node| {
        // Even with `order by`, these choose among equal rows.
        if matches!(
            node,
            LogicalPlan::Limit(_) | LogicalPlan::Distinct(Distinct::On(_))
        ) {
            return Ok(true);
        }

        let schema = merge_schema(&node.inputs());
        for expr in node.expressions() {
            if varies(&expr, &schema)? {
                return Ok(true);
            }
        }
        Ok(false)
    })?;
    Ok(!differs)
}

fn varies(expr: &Expr, schema: &DFSchema) -> Result<bool> {
    expr.exists(|part| {
        if let Some(subquery) = subquery_of(part) {
            let rows = match (part, &*subquery.subquery) {
                (Expr::Exists(_), LogicalPlan::Limit(limit)) => &*limit.input,
                (_, rows) => rows,
            };
            return Ok(!is_repeatable(rows)?);
        }

        Ok(match part {
            Expr::AggregateFunction(call) => {
                !ignores_order(call.func.name(), &call.params.args, schema)
            }
            Expr::WindowFunction(call) => match &call.fun {
                WindowFunctionDefinition::WindowUDF(function) => !matches!(
                    function.name(),
                    "rank" | "dense_rank" | "percent_rank" | "cume_dist"
                ),
                WindowFunctionDefinition::AggregateUDF(function) => {
                    let frame = &call.params.window_frame;
                    let splits_peers = frame.units == WindowFrameUnits::Rows
                        && !(frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded());
                    splits_peers || !ignores_order(function.name(), &call.params.args, schema)
                }
            },
            other => other.is_volatile_node(),
        })
    })
}

/// Whether an aggregate has exactly the same result for every order of its rows.
fn ignores_order(name: &str, args: &[Expr], schema: &DFSchema) -> bool {
    match name {
        "count" | "min" | "max" | "bool_and" | "bool_or" => true,
        "sum" | "avg" => args
            .iter()
            .all(|arg| arg.get_type(schema).is_ok_and(|ty| !ty.is_floating())),
        _ => false,
    }
}
