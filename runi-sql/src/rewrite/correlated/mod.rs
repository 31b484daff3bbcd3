//! Turns correlated subqueries and lateral joins into ordinary joins (ADR 0119).
//!
//! DataFusion moves the conditions that read the outer row up into a join, whatever operators they
//! pass. It only gets the subqueries for which that is sound ([`pull_up`]). Every other subquery is
//! evaluated once for all distinct values of the outer columns that it reads ([`domain`],
//! [`push_down`]), and joined back on these values.

mod domain;
pub(crate) mod nullable;
mod prepare;
pub(super) mod pull_up;
mod push_down;
pub(crate) mod scopes;
mod single_row;

use super::guarded::can_fail;
use super::memberships::rewrite_memberships;
use crate::engine::DataFusionEngine;
use crate::messages::{CORRELATED, USE_JOIN, rejected};
use crate::planner::{recompute_schemas, rewrite_expressions};
use crate::rewrite::match_all::simplify_keeping_nulls;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, NullEquality, Result, internal_err};
use datafusion::functions_aggregate::count::count_all;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    Aggregate, Expr, ExprSchemable, Filter, Join, JoinConstraint, JoinType, LogicalPlan, Operator,
    Projection, Subquery, binary_expr,
};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use domain::{Domain, Names};
use nullable::as_nullable;
use pull_up::{SubqueryUse, can_pull_up};
use push_down::PushDown;
use scopes::{has_correlated_subquery, outer_columns, subquery_of};
use single_row::single_row;
use std::sync::Arc;

/// Rewrites all subqueries to forms that DataFusion executes correctly. Runs after type coercion.
///
/// # Errors
/// When a subquery has no such form.
pub(crate) fn rewrite_subqueries(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = rewrite_memberships(prepare::prepare(plan, &[])?.data)?;
    let plan = unnest(plan, &mut Names::default())?;

    if plan.transformed {
        recompute_schemas(plan.data)
    } else {
        Ok(plan.data)
    }
}

/// Marks the scalar subqueries that may find no row as nullable. DataFusion copies the nullability
/// of their column.
///
/// # Errors
/// When the plan is invalid.
pub(crate) fn with_nullable_subqueries(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut changed = false;
    let plan = rewrite_expressions(plan, |expr, schema| {
        expr.transform_up(|expr| match &expr {
            Expr::ScalarSubquery(subquery)
                if !has_one_row(&subquery.subquery) && !expr.nullable(schema)? =>
            {
                changed = true;
                Ok(Transformed::yes(as_nullable(expr)))
            }
            _ => Ok(Transformed::no(expr)),
        })
    })?;
    if !changed {
        return Ok(plan);
    }

    // Other subqueries may read these values.
    let plan = rewrite_expressions(plan, |expr, _| {
        expr.transform_up(|expr| match expr {
            Expr::OuterReferenceColumn(field, column) => {
                let field = Arc::new(field.as_ref().clone().with_nullable(true));
                Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
            }
            other => Ok(Transformed::no(other)),
        })
    })?;
    recompute_schemas(plan)
}

/// Whether a plan always returns one row, because it aggregates without groups.
pub(super) fn has_one_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(projection) => has_one_row(&projection.input),
        LogicalPlan::SubqueryAlias(alias) => has_one_row(&alias.input),
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        _ => false,
    }
}

/// Works from the outside in. Once a subquery is a join, the subqueries in it only read the rows
/// directly around them.
fn unnest(plan: LogicalPlan, names: &mut Names) -> Result<Transformed<LogicalPlan>> {
    let plan = match plan {
        LogicalPlan::Filter(filter) if needs_domain(&filter.predicate, filter.input.schema())? => {
            Transformed::yes(unnest_filter(filter, names)?)
        }
        LogicalPlan::Projection(projection) => unnest_projection(projection, names)?,
        LogicalPlan::Join(join) if !outer_columns(&join.right)?.is_empty() => {
            Transformed::yes(unnest_lateral(join, names)?)
        }
        // A `lateral` that reads no other table.
        LogicalPlan::Subquery(lateral) => {
            let plan = unnest(Arc::unwrap_or_clone(lateral.subquery), names)?;
            return Ok(Transformed::yes(plan.data));
        }
        other => Transformed::no(other),
    };

    plan.transform_data(|plan| {
        scopes::map_subquery_plans(plan, |subquery| unnest(subquery, names))
    })?
    .transform_data(|plan| plan.map_children(|input| unnest(input, names)))
}

/// Whether an expression has a correlated subquery that DataFusion cannot decorrelate.
fn needs_domain(expr: &Expr, outer: &DFSchema) -> Result<bool> {
    expr.exists(|part| is_general_subquery(part, outer))
}

fn is_general_subquery(expr: &Expr, outer: &DFSchema) -> Result<bool> {
    let Some(subquery) = subquery_of(expr) else {
        return Ok(false);
    };
    if outer_columns(&subquery.subquery)?.is_empty() {
        return Ok(false);
    }

    let usage = match expr {
        Expr::ScalarSubquery(_) => SubqueryUse::Value,
        Expr::Exists(_) => SubqueryUse::Exists,
        _ => SubqueryUse::Member,
    };
    Ok(!can_pull_up(&subquery.subquery, usage, outer)?)
}

fn unnest_filter(filter: Filter, names: &mut Names) -> Result<LogicalPlan> {
    let schema = Arc::clone(filter.input.schema());

    // The conditions that need no subquery go first, because they may join the tables of the input.
    let (mut early, mut late) = (Vec::new(), Vec::new());
    for condition in split_conjunction_owned(filter.predicate) {
        let is_early = !condition.contains_outer()
            && !has_correlated_subquery(&condition)?
            && (!can_fail(&condition, &schema) || is_join_key(&condition));
        if is_early {
            early.push(condition);
        } else {
            late.push(condition);
        }
    }

    let mut joins = SubqueryJoins::new(filtered(Arc::unwrap_or_clone(filter.input), early)?, names);
    let late = late
        .into_iter()
        .map(|condition| joins.replace_subqueries(condition))
        .collect::<Result<Vec<_>>>()?;
    project(filtered(joins.joined, late)?, columns(&schema))
}

/// Whether a condition is an equality between different tables, which is computed in every row.
fn is_join_key(condition: &Expr) -> bool {
    let Expr::BinaryExpr(binary) = condition else {
        return false;
    };
    let (left, right) = (binary.left.column_refs(), binary.right.column_refs());
    let is_in_right = |column: &&Column| right.iter().any(|it| it.relation == column.relation);

    binary.op == Operator::Eq
        && !left.is_empty()
        && !right.is_empty()
        && !left.iter().any(is_in_right)
}

fn unnest_projection(
    projection: Projection,
    names: &mut Names,
) -> Result<Transformed<LogicalPlan>> {
    let mut is_needed = false;
    for expr in &projection.expr {
        is_needed |= needs_domain(expr, projection.input.schema())?;
    }
    if !is_needed {
        return Ok(Transformed::no(LogicalPlan::Projection(projection)));
    }

    let mut joins = SubqueryJoins::new(Arc::unwrap_or_clone(projection.input), names);
    let mut exprs = Vec::new();
    for expr in projection.expr {
        let name = NamePreserver::new_for_projection().save(&expr);
        exprs.push(name.restore(joins.replace_subqueries(expr)?));
    }
    project(joins.joined, exprs).map(Transformed::yes)
}

fn unnest_lateral(join: Join, names: &mut Names) -> Result<LogicalPlan> {
    if !keeps_left_rows(join.join_type) {
        return rejected(
            "the right side of a `right join` or a `full join` cannot read the left side",
            "use `left join lateral`",
        );
    }

    let domain = Domain::new(&join.left, outer_columns(&join.right)?)?;
    let right = PushDown::new(&domain, names).push(&join.right)?;

    let selected = columns(&join.schema);
    let conditions = same_values(&domain.outer, &right.keys);
    let joined = rejoin(&join, (*join.left).clone(), right.plan, conditions)?;
    project(joined, selected)
}

/// Whether a join computes its result for each row of its left side.
fn keeps_left_rows(join_type: JoinType) -> bool {
    matches!(
        join_type,
        JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti
    )
}

/// Adds the results of subqueries to the rows of an operator's input.
struct SubqueryJoins<'a> {
    input: LogicalPlan,
    /// The same rows as `input`, with more columns.
    joined: LogicalPlan,
    names: &'a mut Names,
}

impl<'a> SubqueryJoins<'a> {
    fn new(input: LogicalPlan, names: &'a mut Names) -> Self {
        Self {
            joined: input.clone(),
            input,
            names,
        }
    }

    fn replace_subqueries(&mut self, expr: Expr) -> Result<Expr> {
        let expr = expr.transform_up(|expr| {
            if !is_general_subquery(&expr, self.input.schema())? {
                return Ok(Transformed::no(expr));
            }

            Ok(Transformed::yes(match expr {
                Expr::ScalarSubquery(subquery) => self.value(&subquery)?,
                Expr::Exists(exists) if exists.negated => self.count(&exists.subquery)?.is_null(),
                Expr::Exists(exists) => self.count(&exists.subquery)?.is_not_null(),
                _ => return rejected(CORRELATED, USE_JOIN),
            }))
        })?;
        Ok(expr.data)
    }

    /// The number of rows of a subquery, or null if it has none.
    fn count(&mut self, subquery: &Subquery) -> Result<Expr> {
        let rows = self.names.next();
        self.join(subquery, vec![count_all().unalias().alias(&rows.name)])?;
        Ok(Expr::Column(rows))
    }

    /// The value of a scalar subquery.
    fn value(&mut self, subquery: &Subquery) -> Result<Expr> {
        let aggregates = &DataFusionEngine::shared().functions.aggregate;
        let item = columns(subquery.subquery.schema()).into_iter().next();
        let (Some(first_value), Some(item)) = (aggregates.get("first_value"), item) else {
            return internal_err!("a scalar subquery needs a column and `first_value`");
        };

        let (value, rows) = (self.names.next(), self.names.next());
        self.join(
            subquery,
            vec![
                first_value.call(vec![item]).alias(&value.name),
                count_all().unalias().alias(&rows.name),
            ],
        )?;

        // The rows are checked above the join, so that `case` and other conditions can skip it.
        Ok(if has_one_row(&subquery.subquery) {
            Expr::Column(value)
        } else {
            single_row(Expr::Column(value), Expr::Column(rows))
        })
    }

    /// Adds aggregates over the rows that the subquery returns for each row. They are null if it
    /// returns none.
    fn join(&mut self, subquery: &Subquery, aggregates: Vec<Expr>) -> Result<()> {
        let domain = Domain::new(&self.input, outer_columns(&subquery.subquery)?)?;
        let rows = PushDown::new(&domain, self.names).push(&subquery.subquery)?;

        let conditions = same_values(&domain.outer, &rows.keys);
        let groups = rows.key_exprs();
        let results = aggregate(rows.plan, groups, aggregates)?;

        let outer = std::mem::take(&mut self.joined);
        self.joined = join_on(outer, results, JoinType::Left, conditions)?;
        Ok(())
    }
}

/// Conditions that compare the columns in pairs, and treat nulls as equal.
fn same_values(left: &[Column], right: &[Column]) -> Vec<Expr> {
    let same = |(left, right): (&Column, &Column)| {
        let (left, right) = (Expr::Column(left.clone()), Expr::Column(right.clone()));
        binary_expr(left, Operator::IsNotDistinctFrom, right)
    };
    left.iter().zip(right).map(same).collect()
}

/// The expression as the optimizer will see it. Errors are left for the optimizer to report.
fn simplified(expr: &Expr, schema: &Arc<DFSchema>) -> Expr {
    let context = SimplifyContext::builder()
        .with_schema(Arc::clone(schema))
        .build();
    let simple = simplify_keeping_nulls(&ExprSimplifier::new(context), expr.clone());
    simple.unwrap_or_else(|_| expr.clone())
}

// Unlike `LogicalPlanBuilder`, the following functions take columns exactly as they are qualified.

fn columns(schema: &DFSchema) -> Vec<Expr> {
    schema.columns().into_iter().map(Expr::Column).collect()
}

fn project(input: LogicalPlan, exprs: Vec<Expr>) -> Result<LogicalPlan> {
    Projection::try_new(exprs, Arc::new(input)).map(LogicalPlan::Projection)
}

fn filtered(input: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    match conjunction(conditions) {
        Some(condition) => Filter::try_new(condition, Arc::new(input)).map(LogicalPlan::Filter),
        None => Ok(input),
    }
}

fn aggregate(input: LogicalPlan, groups: Vec<Expr>, calls: Vec<Expr>) -> Result<LogicalPlan> {
    Aggregate::try_new(Arc::new(input), groups, calls).map(LogicalPlan::Aggregate)
}

fn join_on(
    left: LogicalPlan,
    right: LogicalPlan,
    join_type: JoinType,
    conditions: Vec<Expr>,
) -> Result<LogicalPlan> {
    let join = Join::try_new(
        Arc::new(left),
        Arc::new(right),
        Vec::new(),
        conjunction(conditions),
        join_type,
        JoinConstraint::On,
        NullEquality::NullEqualsNothing,
        false,
    )?;
    Ok(LogicalPlan::Join(join))
}

/// The same join of other inputs, with additional conditions.
fn rejoin(
    join: &Join,
    left: LogicalPlan,
    right: LogicalPlan,
    conditions: Vec<Expr>,
) -> Result<LogicalPlan> {
    let join = Join::try_new(
        Arc::new(left),
        Arc::new(right),
        join.on.clone(),
        conjunction(join.filter.clone().into_iter().chain(conditions)),
        join.join_type,
        join.join_constraint,
        join.null_equality,
        join.null_aware,
    )?;
    Ok(LogicalPlan::Join(join))
}
