//! Evaluates a subquery for all values of its domain at once, as in "Unnesting Arbitrary Queries" by
//! Neumann and Kemper (2015).
//!
//! The domain is joined to the parts of the subquery that read no outer column. The operators above
//! read its columns, the keys, instead of the outer row, and keep rows with different keys apart.

use super::domain::{Domain, Names};
use super::pull_up::{COUNTS, calls_any};
use super::scopes::{Replacement, defines, outer_columns, read_keys, redirect, unshadowed};
use super::{
    aggregate, columns, filtered, join_on, keeps_left_rows, project, rejoin, same_values,
    simplified,
};
use crate::messages::{CORRELATED, LIMIT_NOT_LITERAL, USE_JOIN, rejected};
use crate::rewrite::workarounds::without_negative_zero;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, ExprSchema, Result, ScalarValue, plan_err};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, ExprFunctionExt, ExprSchemable, FetchType, GroupingSet,
    Join, JoinType, Limit, LogicalPlan, LogicalPlanBuilder, Operator, SkipType, SortExpr,
    SubqueryAlias, Union, Values, Window, binary_expr, cast, lit, when,
};
use std::sync::Arc;

/// The rows of a plan for all values of the domain.
pub(super) struct Unnested {
    /// Has all columns of the original plan under their names, and others.
    pub(super) plan: LogicalPlan,
    /// The value of the domain that a row belongs to.
    pub(super) keys: Vec<Column>,
    /// The order of the rows of one value, as columns of `plan`. Only a `limit` depends on it.
    order: Vec<SortExpr>,
}

impl Unnested {
    fn unordered(plan: LogicalPlan, keys: Vec<Column>) -> Self {
        Self {
            plan,
            keys,
            order: Vec::new(),
        }
    }

    pub(super) fn key_exprs(&self) -> Vec<Expr> {
        self.keys.iter().cloned().map(Expr::Column).collect()
    }

    /// Selects the expressions, the keys and the columns of the order.
    fn select(self, mut exprs: Vec<Expr>) -> Result<Self> {
        exprs.extend(self.key_exprs());
        exprs.extend(self.order.iter().map(|by| by.expr.clone()));
        let plan = project(self.plan, exprs)?;
        Ok(Self { plan, ..self })
    }

    fn aliased(self, alias: &SubqueryAlias) -> Result<Self> {
        let qualified = |column: &Column| Column::new(Some(alias.alias.clone()), &column.name);
        let order = self.order.iter().filter_map(|by| {
            let column = by.expr.try_as_col()?;
            Some(by.with_expr(Expr::Column(qualified(column))))
        });

        let plan = SubqueryAlias::try_new(Arc::new(self.plan), alias.alias.clone())?;
        Ok(Self {
            plan: LogicalPlan::SubqueryAlias(plan),
            keys: self.keys.iter().map(qualified).collect(),
            order: order.collect(),
        })
    }
}

pub(super) struct PushDown<'a> {
    domain: &'a Domain,
    names: &'a mut Names,
}

impl<'a> PushDown<'a> {
    pub(super) fn new(domain: &'a Domain, names: &'a mut Names) -> Self {
        Self { domain, names }
    }

    /// Rewrites a plan whose outer columns are all in the domain.
    pub(super) fn push(&mut self, plan: &LogicalPlan) -> Result<Unnested> {
        if outer_columns(plan)?.is_empty() {
            let (domain, keys) = self.domain.copy(self.names)?;
            let plan = match plan {
                LogicalPlan::EmptyRelation(empty)
                    if empty.produce_one_row && empty.schema.fields().is_empty() =>
                {
                    domain
                }
                _ => join_on(plan.clone(), domain, JoinType::Inner, Vec::new())?,
            };
            return Ok(Unnested::unordered(plan, keys));
        }

        match plan {
            LogicalPlan::Join(join) => self.join(join),
            LogicalPlan::Union(union) => self.union(&union.inputs, &union.schema),
            LogicalPlan::Values(values) => self.values(values),
            _ => {
                let inputs = plan.inputs();
                let [input] = inputs.as_slice() else {
                    return rejected(CORRELATED, USE_JOIN);
                };
                let input = self.push(input)?;
                let replacements = self.replacements(&input)?;
                self.apply(read_keys(plan.clone(), &replacements)?, input)
            }
        }
    }

    fn replacements(&self, input: &Unnested) -> Result<Vec<Replacement>> {
        let replacement = |(outer, key): (&Column, &Column)| -> Result<Replacement> {
            Ok(Replacement {
                outer: outer.clone(),
                key: key.clone(),
                field: Arc::clone(input.plan.schema().field_from_column(key)?),
            })
        };
        let pairs = self.domain.outer.iter().zip(&input.keys);
        pairs.map(replacement).collect()
    }

    /// Applies an operator with one input, whose expressions already read the keys.
    fn apply(&mut self, operator: LogicalPlan, mut input: Unnested) -> Result<Unnested> {
        match operator {
            LogicalPlan::Subquery(_) => Ok(input),
            LogicalPlan::SubqueryAlias(alias) => input.aliased(&alias),
            LogicalPlan::Projection(projection) => input.select(projection.expr),
            LogicalPlan::Filter(filter) => {
                input.plan = filtered(input.plan, vec![filter.predicate])?;
                Ok(input)
            }
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => self.sort(input, sort.expr),
            LogicalPlan::Limit(limit) => self.limit(input, limit),
            LogicalPlan::Aggregate(groups) => self.group(input, groups),
            LogicalPlan::Window(window) => partition(input, window),
            LogicalPlan::Distinct(Distinct::On(on)) => self.distinct_on(input, on),
            LogicalPlan::Distinct(Distinct::All(original)) => {
                input.order.clear();
                let rows = input.select(columns(original.schema()))?;
                let plan = LogicalPlan::Distinct(Distinct::All(Arc::new(rows.plan)));
                Ok(Unnested::unordered(plan, rows.keys))
            }
            LogicalPlan::Unnest(unnest) => {
                let plan = LogicalPlanBuilder::from(input.plan)
                    .unnest_columns_with_options(unnest.exec_columns, unnest.options)?
                    .build()?;
                Ok(Unnested::unordered(plan, input.keys))
            }
            _ => rejected(CORRELATED, USE_JOIN),
        }
    }

    /// Computes the sort keys as columns, and leaves the sorting to a `limit`.
    fn sort(&mut self, input: Unnested, by: Vec<SortExpr>) -> Result<Unnested> {
        let mut exprs = columns(input.plan.schema());
        let mut order = Vec::new();
        for key in by {
            let column = self.names.next();
            order.push(key.with_expr(Expr::Column(column.clone())));
            exprs.push(key.expr.unalias().alias(column.name));
        }

        Ok(Unnested {
            plan: project(input.plan, exprs)?,
            keys: input.keys,
            order,
        })
    }

    fn limit(&mut self, input: Unnested, mut limit: Limit) -> Result<Unnested> {
        for bound in limit.skip.iter_mut().chain(&mut limit.fetch) {
            **bound = simplified(bound, input.plan.schema());
        }
        let (SkipType::Literal(skip), FetchType::Literal(fetch)) =
            (limit.get_skip_type()?, limit.get_fetch_type()?)
        else {
            return plan_err!("{LIMIT_NOT_LITERAL}");
        };

        self.slice(input, Vec::new(), skip, fetch)
    }

    fn distinct_on(&mut self, input: Unnested, on: DistinctOn) -> Result<Unnested> {
        let sorted = self.sort(input, on.sort_expr.unwrap_or_default())?;
        let groups = on.on_expr.into_iter().map(Expr::unalias).collect();
        self.slice(sorted, groups, 0, Some(1))?
            .select(on.select_expr)
    }

    /// Applies `offset` and `limit` to the rows of each group within each value of the domain.
    fn slice(
        &mut self,
        mut input: Unnested,
        groups: Vec<Expr>,
        skip: usize,
        fetch: Option<usize>,
    ) -> Result<Unnested> {
        let mut partition_by = input.key_exprs();
        partition_by.extend(groups);
        for key in &mut partition_by {
            without_negative_zero(key, input.plan.schema())?;
        }

        let mut call = row_number().partition_by(partition_by);
        if !input.order.is_empty() {
            call = call.order_by(input.order.clone());
        }
        let number = self.names.next();
        let calls = vec![call.build()?.alias(&number.name)];
        let numbered = Window::try_new(calls, Arc::new(input.plan))?;

        let number = Expr::Column(number);
        let mut conditions = vec![number.clone().gt(lit(skip as u64))];
        conditions.extend(fetch.map(|fetch| number.lt_eq(lit(skip.saturating_add(fetch) as u64))));
        input.plan = filtered(LogicalPlan::Window(numbered), conditions)?;
        Ok(input)
    }

    fn group(&mut self, input: Unnested, original: Aggregate) -> Result<Unnested> {
        // The number of rows that the aggregate returns even for no input.
        let totals = match original.group_expr.as_slice() {
            [Expr::GroupingSet(GroupingSet::GroupingSets(sets))] => {
                sets.iter().filter(|set| set.is_empty()).count()
            }
            [] | [Expr::GroupingSet(_)] => 1,
            _ => 0,
        };
        if totals > 1 {
            return rejected(
                "a subquery that reads the outer row cannot have the grouping set `()` twice",
                "remove one of them",
            );
        }

        let mut groups = input.key_exprs();
        groups.extend(original.group_expr.iter().cloned());
        let mut plan = aggregate(input.plan, groups, original.aggr_expr.clone())?;
        let mut keys = input.keys;

        if totals == 1 {
            let (domain, all_keys) = self.domain.copy(self.names)?;
            plan = join_on(domain, plan, JoinType::Left, same_values(&all_keys, &keys))?;
            keys = all_keys;
        }
        Unnested::unordered(plan, keys).select(group_results(&original, totals == 1)?)
    }

    fn join(&mut self, join: &Join) -> Result<Unnested> {
        let right_reads = outer_columns(&join.right)?;
        let is_left_column = |column: &Column| defines(join.left.schema(), column);

        // A lateral join stays one, and reads the keys from its left side too.
        if right_reads.iter().any(is_left_column) {
            let left = self.push(&join.left)?;
            let replacements = unshadowed(&self.replacements(&left)?, is_left_column);
            let right = redirect((*join.right).clone(), &replacements)?;
            return self.join_one_side(left, |left| rejoin(join, left, right, Vec::new()));
        }

        let is_left_correlated = !outer_columns(&join.left)?.is_empty();
        let is_right_correlated = !right_reads.is_empty();
        let is_right_join = matches!(
            join.join_type,
            JoinType::Right | JoinType::RightSemi | JoinType::RightAnti
        );

        if keeps_left_rows(join.join_type) && !is_right_correlated {
            let (left, right) = (self.push(&join.left)?, (*join.right).clone());
            return self.join_one_side(left, |left| rejoin(join, left, right, Vec::new()));
        }
        if (is_right_join || join.join_type == JoinType::Inner) && !is_left_correlated {
            let (left, right) = ((*join.left).clone(), self.push(&join.right)?);
            return self.join_one_side(right, |right| rejoin(join, left, right, Vec::new()));
        }

        let (left, right) = (self.push(&join.left)?, self.push(&join.right)?);
        let conditions = same_values(&left.keys, &right.keys);
        if is_right_join {
            let join_left = |right| rejoin(join, left.plan, right, conditions);
            return self.join_one_side(right, join_left);
        }

        let join_right = |left| rejoin(join, left, right.plan, conditions);
        let joined = self.join_one_side(left, join_right)?;
        if join.join_type == JoinType::Full {
            self.merge_keys(joined, &right.keys)
        } else {
            Ok(joined)
        }
    }

    /// Joins the side whose keys the result has. `build` adds the other side.
    fn join_one_side(
        &self,
        side: Unnested,
        build: impl FnOnce(LogicalPlan) -> Result<LogicalPlan>,
    ) -> Result<Unnested> {
        let replacements = self.replacements(&side)?;
        let plan = read_keys(build(side.plan)?, &replacements)?;
        Ok(Unnested::unordered(plan, side.keys))
    }

    /// Takes the keys of a full join from the side that has a row.
    fn merge_keys(&mut self, joined: Unnested, right_keys: &[Column]) -> Result<Unnested> {
        let mut exprs = columns(joined.plan.schema());
        let mut keys = Vec::new();
        for (left, right) in joined.key_exprs().into_iter().zip(right_keys) {
            let key = self.names.next();
            exprs.push(or_else(left, Expr::Column(right.clone()))?.alias(&key.name));
            keys.push(key);
        }
        Ok(Unnested::unordered(project(joined.plan, exprs)?, keys))
    }

    fn union(&mut self, inputs: &[Arc<LogicalPlan>], schema: &DFSchema) -> Result<Unnested> {
        let values: Vec<Column> = schema.iter().map(|_| self.names.next()).collect();
        let keys: Vec<Column> = self
            .domain
            .outer
            .iter()
            .map(|_| self.names.next())
            .collect();

        let mut parts = Vec::new();
        for input in inputs {
            let part = self.push(input)?;
            let exprs = columns(input.schema()).into_iter().chain(part.key_exprs());
            let exprs = exprs.zip(values.iter().chain(&keys));
            let exprs = exprs.map(|(expr, column)| expr.alias(&column.name));
            parts.push(Arc::new(project(part.plan, exprs.collect())?));
        }
        let all = match parts.as_slice() {
            [only] => (**only).clone(),
            _ => LogicalPlan::Union(Union::try_new_with_loose_types(parts)?),
        };

        let named = values.into_iter().zip(schema.columns());
        let named = named.map(|(value, name)| with_name(Expr::Column(value), name));
        Unnested::unordered(all, keys).select(named.collect())
    }

    /// Treats `values` as a union of its rows.
    fn values(&mut self, values: &Values) -> Result<Unnested> {
        let mut rows = Vec::new();
        for row in &values.values {
            let mut exprs = Vec::new();
            for (value, field) in row.iter().zip(values.schema.fields()) {
                let value = value.clone().unalias();
                let value = value.cast_to(field.data_type(), &DFSchema::empty())?;
                exprs.push(value.alias(field.name()));
            }
            let one_row = LogicalPlanBuilder::empty(true).build()?;
            rows.push(Arc::new(project(one_row, exprs)?));
        }
        self.union(&rows, &values.schema)
    }
}

/// Adds the keys to the `partition by` of each window function.
fn partition(input: Unnested, window: Window) -> Result<Unnested> {
    let mut keys = input.key_exprs();
    for key in &mut keys {
        without_negative_zero(key, input.plan.schema())?;
    }

    let mut calls = Vec::new();
    for call in window.window_expr {
        let name = NamePreserver::new_for_projection().save(&call);
        let call = call.transform_up(|part| match part {
            Expr::WindowFunction(mut function) => {
                let partition_by = &mut function.params.partition_by;
                *partition_by = [keys.as_slice(), partition_by.as_slice()].concat();
                Ok(Transformed::yes(Expr::WindowFunction(function)))
            }
            other => Ok(Transformed::no(other)),
        })?;
        calls.push(name.restore(call.data));
    }

    let plan = LogicalPlan::Window(Window::try_new(calls, Arc::new(input.plan))?);
    Ok(Unnested::unordered(plan, input.keys))
}

/// The columns of an aggregate, computed from the one that also groups by the keys. With
/// `has_total`, a row of nulls stands for a value of the domain without input.
fn group_results(original: &Aggregate, has_total: bool) -> Result<Vec<Expr>> {
    let names = original.schema.columns();
    let first_call = names.len().saturating_sub(original.aggr_expr.len());
    let has_sets = matches!(original.group_expr.as_slice(), [Expr::GroupingSet(_)]);

    let mut results = Vec::new();
    for (index, name) in names.into_iter().enumerate() {
        let (value, ty) = (
            Expr::Column(name.clone()),
            original.schema.field(index).data_type(),
        );
        let call = index.checked_sub(first_call);

        results.push(match call.and_then(|at| original.aggr_expr.get(at)) {
            Some(call) if has_total && calls_any(call, &COUNTS)? => {
                with_name(or_else(value, lit(ScalarValue::new_zero(ty)?))?, name)
            }
            // The grouping id has a bit for each group, and now higher ones for the keys.
            None if has_sets && index + 1 == first_call => {
                let groups = (0..index).fold(0_u64, |bits, _| (bits << 1) | 1);
                let id = or_else(cast(value, ArrowType::UInt64), lit(groups))?;
                let id = binary_expr(id, Operator::BitwiseAnd, lit(groups));
                with_name(cast(id, ty.clone()), name)
            }
            _ => value,
        });
    }
    Ok(results)
}

fn or_else(value: Expr, fallback: Expr) -> Result<Expr> {
    when(value.clone().is_not_null(), value).otherwise(fallback)
}

fn with_name(expr: Expr, name: Column) -> Expr {
    expr.alias_qualified(name.relation, name.name)
}
