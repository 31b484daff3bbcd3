//! Applies the `order by` of a subquery or a CTE where the outer query depends on it.
//!
//! The SQL standard lets an engine ignore that order, and DataFusion does. PostgreSQL and DuckDB keep
//! it, so queries rely on it, as in `select string_agg(x, ',') from (select … order by y)`. A
//! partitioned plan has no implicit row order, so the sort keys are carried up to each operator that
//! needs them, and become its own `order by`.

use super::lifted::check_outer_columns;
use super::small_groups::has_subquery;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, Filter, Limit, LogicalPlan, Projection, Sort, SortExpr,
    SubqueryAlias, Window, WindowFrame, WindowFrameUnits, WindowFunctionDefinition,
};
use std::sync::Arc;

/// The aggregates whose result depends on the order of their input.
const ORDERED_AGGREGATES: [&str; 5] = [
    "array_agg",
    "string_agg",
    "first_value",
    "last_value",
    "nth_value",
];

/// Without an `order by`, these treat all rows as peers, whatever the order of their input is.
const RANKS: [&str; 4] = ["rank", "dense_rank", "percent_rank", "cume_dist"];

/// Makes inherited orders explicit, and removes the sorts that then have no effect. The planner must
/// have kept all of them.
pub(crate) fn inherit_order(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut keys = KeyNames::default();
    let inherited = plan.transform_up_with_subqueries(|node| {
        let ordered = match &node {
            LogicalPlan::Limit(limit) => order_limit(limit, &mut keys)?,
            LogicalPlan::Aggregate(aggregate) => order_aggregates(aggregate, &mut keys)?,
            LogicalPlan::Window(window) => order_window(window, &mut keys)?,
            LogicalPlan::Distinct(Distinct::On(on)) => order_distinct_on(on, &mut keys)?,
            _ => None,
        };
        Ok(ordered.map_or(Transformed::no(node), Transformed::yes))
    })?;

    let plan = inherited.data;
    let plan = match KeyedRows::of_indirect(&plan, &mut keys)? {
        Some(rows) => with_columns_of(&plan, rows.sorted())?,
        None => plan,
    };
    Ok(remove_unused_sorts(plan, true)?.data)
}

/// Generates column names that no query contains.
#[derive(Default)]
struct KeyNames(usize);

impl KeyNames {
    fn next(&mut self) -> String {
        self.0 += 1;
        format!("order\u{1f}{}", self.0)
    }
}

/// A plan without its sort, but with the sort keys as additional columns at the end.
struct KeyedRows {
    plan: Arc<LogicalPlan>,
    keys: Vec<SortExpr>,
}

impl KeyedRows {
    /// Points `keys` at the last columns of `plan`.
    fn new(plan: LogicalPlan, keys: &[SortExpr]) -> Self {
        let columns = plan.schema().columns();
        let first = columns.len().saturating_sub(keys.len());
        let keys = keys.iter().zip(columns.into_iter().skip(first));

        Self {
            keys: keys.map(|(key, it)| key.with_expr(it.into())).collect(),
            plan: Arc::new(plan),
        }
    }

    /// `None` unless the rows of `plan` come from a sort, through operators that keep their order.
    fn of(plan: &LogicalPlan, names: &mut KeyNames) -> Result<Option<Self>> {
        let input = match plan {
            LogicalPlan::Sort(sort) => return Self::of_sort(sort, names).map(Some),
            LogicalPlan::Distinct(Distinct::On(on)) => return Self::of_distinct_on(on, names),
            LogicalPlan::Projection(Projection { input, .. })
            | LogicalPlan::SubqueryAlias(SubqueryAlias { input, .. })
            | LogicalPlan::Filter(Filter { input, .. })
            | LogicalPlan::Window(Window { input, .. })
            | LogicalPlan::Limit(Limit { input, .. }) => input,
            _ => return Ok(None),
        };
        let Some(rows) = Self::of(input, names)? else {
            return Ok(None);
        };

        let keyed = match plan {
            LogicalPlan::Projection(projection) => {
                rows.project(projection.expr.iter().cloned(), Arc::clone(&rows.plan))?
            }
            LogicalPlan::Window(window) => {
                let computed = Window::try_new(window.window_expr.clone(), Arc::clone(&rows.plan))?;
                let columns = window.schema.columns().into_iter().map(Expr::Column);
                rows.project(columns, Arc::new(LogicalPlan::Window(computed)))?
            }
            LogicalPlan::Limit(limit) => rows.limited(limit),
            other => other.with_new_exprs(other.expressions(), vec![(*rows.plan).clone()])?,
        };
        Ok(Some(Self::new(keyed, &rows.keys)))
    }

    /// Like [`Self::of`], but `None` if DataFusion keeps the order by itself, because there are only
    /// plain projections above the sort.
    fn of_indirect(plan: &LogicalPlan, names: &mut KeyNames) -> Result<Option<Self>> {
        let mut below = plan;
        loop {
            below = match below {
                LogicalPlan::SubqueryAlias(alias) => &alias.input,
                LogicalPlan::Projection(projection) if !has_subquery(below)? => &projection.input,
                LogicalPlan::Sort(_) | LogicalPlan::Limit(_) | LogicalPlan::Distinct(_) => {
                    return Ok(None);
                }
                _ => return Self::of(plan, names),
            };
        }
    }

    fn of_distinct_on(on: &DistinctOn, names: &mut KeyNames) -> Result<Option<Self>> {
        // The other sort keys only choose a row within each group.
        let Some(keys) = on
            .sort_expr
            .as_ref()
            .and_then(|it| it.get(..on.on_expr.len()))
        else {
            return Ok(None);
        };

        let added = keys.iter().map(|key| key.expr.clone().alias(names.next()));
        let columns = on.select_expr.iter().cloned().chain(added).collect();
        let (groups, order) = (on.on_expr.clone(), on.sort_expr.clone());
        let on = DistinctOn::try_new(groups, columns, order, Arc::clone(&on.input))?;
        Ok(Some(Self::new(
            LogicalPlan::Distinct(Distinct::On(on)),
            keys,
        )))
    }

    fn of_sort(sort: &Sort, names: &mut KeyNames) -> Result<Self> {
        for key in &sort.expr {
            check_outer_columns(&key.expr, &sort.input)?;
        }

        let columns = sort.input.schema().columns().into_iter().map(Expr::Column);
        let keys = sort
            .expr
            .iter()
            .map(|it| it.expr.clone().alias(names.next()));

        let keyed = Projection::try_new(columns.chain(keys).collect(), Arc::clone(&sort.input))?;
        Ok(Self::new(LogicalPlan::Projection(keyed), &sort.expr))
    }

    /// Selects `columns` and then the keys from `input`.
    fn project(
        &self,
        columns: impl Iterator<Item = Expr>,
        input: Arc<LogicalPlan>,
    ) -> Result<LogicalPlan> {
        let keys = self.keys.iter().map(|key| key.expr.clone());
        Projection::try_new(columns.chain(keys).collect(), input).map(LogicalPlan::Projection)
    }

    fn sorted(&self) -> LogicalPlan {
        LogicalPlan::Sort(Sort {
            expr: self.keys.clone(),
            input: Arc::clone(&self.plan),
            fetch: None,
        })
    }

    fn limited(&self, limit: &Limit) -> LogicalPlan {
        LogicalPlan::Limit(Limit {
            input: Arc::new(self.sorted()),
            ..limit.clone()
        })
    }
}

/// Removes the sort keys from `keyed`, which otherwise has the columns of `original`.
fn with_columns_of(original: &LogicalPlan, keyed: LogicalPlan) -> Result<LogicalPlan> {
    let columns = original.schema().columns().into_iter().map(Expr::Column);
    Projection::try_new(columns.collect(), Arc::new(keyed)).map(LogicalPlan::Projection)
}

fn order_limit(limit: &Limit, names: &mut KeyNames) -> Result<Option<LogicalPlan>> {
    let rows = KeyedRows::of_indirect(&limit.input, names)?;
    rows.map(|rows| with_columns_of(&limit.input, rows.limited(limit)))
        .transpose()
}

fn order_aggregates(aggregate: &Aggregate, names: &mut KeyNames) -> Result<Option<LogicalPlan>> {
    let needs_order = |expr: &Expr| {
        matches!(expr, Expr::AggregateFunction(call)
            if ORDERED_AGGREGATES.contains(&call.func.name())
                && call.params.order_by.is_empty()
                && !call.params.distinct)
    };
    if !aggregate.aggr_expr.iter().any(needs_order) {
        return Ok(None);
    }
    let Some(rows) = KeyedRows::of(&aggregate.input, names)? else {
        return Ok(None);
    };

    let ordered = aggregate.aggr_expr.iter().map(|expr| match expr {
        Expr::AggregateFunction(call) if needs_order(expr) => {
            let mut call = call.clone();
            call.params.order_by.clone_from(&rows.keys);
            Expr::AggregateFunction(call).alias(expr.schema_name().to_string())
        }
        other => other.clone(),
    });
    let ordered = ordered.collect();
    let aggregate = Aggregate::try_new(rows.plan, aggregate.group_expr.clone(), ordered)?;
    Ok(Some(LogicalPlan::Aggregate(aggregate)))
}

/// All calls in one window node must have the same order, so those that need one get a node of their
/// own.
fn order_window(window: &Window, names: &mut KeyNames) -> Result<Option<LogicalPlan>> {
    let calls = window.window_expr.iter().cloned();
    let (mut ordered, others): (Vec<Expr>, Vec<Expr>) = calls.partition(depends_on_input_order);
    if ordered.is_empty() {
        return Ok(None);
    }
    let Some(rows) = KeyedRows::of(&window.input, names)? else {
        return Ok(None);
    };

    let mut renamed = Vec::new();
    for expr in &mut ordered {
        let name = expr.schema_name().to_string();
        if let Expr::WindowFunction(call) = expr {
            call.params.order_by.clone_from(&rows.keys);
            if is_whole_partition(&call.params.window_frame) {
                call.params.window_frame = WindowFrame::new(None);
            }
        }
        renamed.push((name, expr.schema_name().to_string()));
    }

    let mut plan = LogicalPlan::Window(Window::try_new(ordered, rows.plan)?);
    if !others.is_empty() {
        plan = LogicalPlan::Window(Window::try_new(others, Arc::new(plan))?);
    }

    // The operators above inherit the order in turn.
    let plan = LogicalPlan::Sort(Sort {
        expr: rows.keys,
        input: Arc::new(plan),
        fetch: None,
    });
    let columns = window.schema.columns().into_iter().map(|column| {
        match renamed.iter().find(|(old, _)| *old == column.name) {
            Some((old, new)) => Expr::Column(Column::from_name(new)).alias(old),
            None => Expr::Column(column),
        }
    });
    let restored = Projection::try_new(columns.collect(), Arc::new(plan))?;
    Ok(Some(LogicalPlan::Projection(restored)))
}

fn depends_on_input_order(expr: &Expr) -> bool {
    let Expr::WindowFunction(call) = expr else {
        return false;
    };
    let frame = &call.params.window_frame;
    let counts_rows = frame.units == WindowFrameUnits::Rows || is_whole_partition(frame);
    if !call.params.order_by.is_empty() || !counts_rows {
        return false;
    }

    match &call.fun {
        WindowFunctionDefinition::WindowUDF(function) => !RANKS.contains(&function.name()),
        WindowFunctionDefinition::AggregateUDF(function) => {
            !is_whole_partition(frame) || ORDERED_AGGREGATES.contains(&function.name())
        }
    }
}

fn is_whole_partition(frame: &WindowFrame) -> bool {
    frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded()
}

/// The inherited order breaks the ties of the query's own `order by`.
fn order_distinct_on(on: &DistinctOn, names: &mut KeyNames) -> Result<Option<LogicalPlan>> {
    let Some(rows) = KeyedRows::of(&on.input, names)? else {
        return Ok(None);
    };

    let ascending = |key: &Expr| key.clone().sort(true, false);
    let by_groups = || on.on_expr.iter().map(ascending).collect();
    let mut order: Vec<SortExpr> = on.sort_expr.clone().unwrap_or_else(by_groups);
    order.extend(rows.keys);

    let (groups, columns) = (on.on_expr.clone(), on.select_expr.clone());
    let on = DistinctOn::try_new(groups, columns, Some(order), rows.plan)?;
    Ok(Some(LogicalPlan::Distinct(Distinct::On(on))))
}

/// `is_visible` is whether the order of `plan` reaches the result or a limit.
fn remove_unused_sorts(plan: LogicalPlan, is_visible: bool) -> Result<Transformed<LogicalPlan>> {
    let is_input_visible = match plan {
        LogicalPlan::Sort(sort) if !is_visible => {
            let input = remove_unused_sorts(Arc::unwrap_or_clone(sort.input), false)?;
            return Ok(Transformed::yes(input.data));
        }
        LogicalPlan::Limit(_) => true,
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
            is_visible
        }
        _ => false,
    };

    plan.map_subqueries(|subquery| remove_unused_sorts(subquery, false))?
        .transform_sibling(|plan| {
            plan.map_children(|input| remove_unused_sorts(input, is_input_visible))
        })
}
