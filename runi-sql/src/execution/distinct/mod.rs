//! Distinct aggregates over more values than fit into memory.
//!
//! DataFusion keeps the distinct values of a group in one accumulator, which cannot spill. Its rule
//! `SingleDistinctToGroupBy` avoids that only for one distinct argument beside `sum`, `min` and
//! `max`. [`expand_distinct`] covers the other cases, like Spark's
//! [`RewriteDistinctAggregates`](https://github.com/apache/spark/blob/master/sql/catalyst/src/main/scala/org/apache/spark/sql/catalyst/optimizer/RewriteDistinctAggregates.scala):
//!
//! 1. [`ExpandExec`] emits each row once for each distinct argument list, and once for the plain
//!    aggregates. A tag tells these copies apart.
//! 2. An aggregation by keys, tag and distinct arguments removes the duplicates, and computes the
//!    plain aggregates. Each distinct value is now a group, and groups can spill.
//! 3. An aggregation by keys computes each distinct aggregate from the rows with its tag.
//!
//! If all distinct aggregates have the same arguments and no filter, one copy of each row is usually
//! enough: step 2 computes partial results of the plain aggregates, and step 3 merges them.

mod expand;
mod only_value;
mod staged;

use self::expand::{ExpandExec, Expansion};
use self::only_value::only_value;
use self::staged::{Stage, can_stage, staged};
use super::node_rule::RewrittenNode;
use crate::aggregates::corrected::has_constant_state;
use arrow::datatypes::Schema;
use arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::AggregateUDF;
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion::physical_expr::expressions::{Column, Literal, lit};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use std::sync::Arc;

type Expr = Arc<dyn PhysicalExpr>;

/// Rewrites a final aggregation and its partial one. It runs before the plan is partitioned.
pub(super) fn expand_distinct(plan: Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> {
    if let Some(last) = plan.downcast_ref::<AggregateExec>()
        && matches!(
            last.mode(),
            AggregateMode::Final | AggregateMode::FinalPartitioned
        )
        && let Some(partial) = last.input().downcast_ref::<AggregateExec>()
        && *partial.mode() == AggregateMode::Partial
        && partial
            .aggr_expr()
            .iter()
            .any(|aggregate| needs_distinct_rows(aggregate, &partial.input().schema()))
    {
        return Ok(Transformed::yes(expanded(partial, *last.mode())?));
    }
    Ok(Transformed::no(plan))
}

/// Whether the aggregate needs little memory once its rows are distinct. Others, such as
/// `array_agg(distinct x)`, keep their values anyway, and count as plain aggregates.
fn needs_distinct_rows(aggregate: &AggregateFunctionExpr, input: &Schema) -> bool {
    let name = aggregate.fun().name();
    let can_group_by = |arg: &Expr| {
        arg.data_type(input)
            .is_ok_and(|ty| RowConverter::supports_fields(&[SortField::new(ty)]))
    };

    aggregate.is_distinct()
        && has_constant_state(name)
        && !matches!(name, "min" | "max")
        && aggregate.expressions().iter().all(can_group_by)
}

/// Whether all aggregates can be computed from the groups of one distinct argument list.
fn needs_one_copy(partial: &AggregateExec) -> bool {
    let input = partial.input().schema();
    let mut shared_args = None;

    let mut aggregates = partial.aggr_expr().iter().zip(partial.filter_expr());
    aggregates.all(|(aggregate, filter)| {
        if !needs_distinct_rows(aggregate, &input) {
            return can_stage(aggregate);
        }
        let args = aggregate.expressions();
        filter.is_none() && *shared_args.get_or_insert_with(|| args.clone()) == args
    })
}

/// `mode` is that of the final aggregation.
fn expanded(partial: &AggregateExec, mode: AggregateMode) -> Result<Arc<dyn ExecutionPlan>> {
    let input = partial.input();
    let input_schema = input.schema();
    let aggregates = || partial.aggr_expr().iter().zip(partial.filter_expr());
    let is_tagged = !needs_one_copy(partial);
    let mut expansion = Expansion::new(partial.group_expr(), Arc::clone(&input_schema), is_tagged)?;

    // The distinct arguments come first, because the columns to group by must be adjacent.
    let mut distinct_calls = Vec::new();
    for (aggregate, filter) in aggregates() {
        let args = aggregate.expressions();
        distinct_calls.push(if !needs_distinct_rows(aggregate, &input_schema) {
            None
        } else if is_tagged {
            let (tag, args) = expansion.add_distinct(&args, filter.as_ref())?;
            Some(Call::new(aggregate, args, Some(expansion.has_tag(tag))))
        } else {
            // It needs no filter, because it skips the nulls that stand for an empty grouping set.
            let args = args.iter().map(|arg| expansion.add_plain(arg));
            Some(Call::new(aggregate, args.collect::<Result<_>>()?, None))
        });
    }
    let group_columns = expansion.width();

    let (mut inner_calls, mut outer_calls) = (Vec::new(), Vec::new());
    for ((aggregate, filter), distinct_call) in aggregates().zip(distinct_calls) {
        if let Some(call) = distinct_call {
            outer_calls.push(call);
            continue;
        }

        let index = group_columns + inner_calls.len();
        let result: Expr = Arc::new(Column::new(aggregate.name(), index));
        let mut inner = Call::plain(aggregate, filter.as_ref(), &mut expansion)?;
        let mut outer = Call::new(aggregate, vec![result], None);
        if is_tagged {
            outer.function = only_value(aggregate.field());
            outer.filter = Some(expansion.has_tag(Expansion::PLAIN));
        } else {
            inner.function = staged(aggregate, Stage::First)?;
            outer.function = staged(aggregate, Stage::Second)?;
        }
        inner_calls.push(inner);
        outer_calls.push(outer);
    }

    let rows = ExpandExec::wrap(Arc::clone(input), Arc::new(expansion));
    let distinct_rows = aggregation(
        rows,
        group_columns,
        inner_calls,
        AggregateMode::FinalPartitioned,
    )?;
    let keys = partial.group_expr().num_group_exprs();
    aggregation(distinct_rows, keys, outer_calls, mode)
}

/// A call of an aggregate function whose input is not yet planned.
struct Call<'a> {
    original: &'a AggregateFunctionExpr,
    function: Arc<AggregateUDF>,
    args: Vec<Expr>,
    order_by: Vec<PhysicalSortExpr>,
    is_distinct: bool,
    filter: Option<Expr>,
}

impl<'a> Call<'a> {
    /// Calls the function of `original` without `distinct` and `order by`.
    fn new(original: &'a AggregateFunctionExpr, args: Vec<Expr>, filter: Option<Expr>) -> Self {
        Self {
            original,
            function: Arc::new(original.fun().clone()),
            args,
            order_by: Vec::new(),
            is_distinct: false,
            filter,
        }
    }

    /// Repeats `original` over the expanded rows. Its filter is null in the rows with other tags.
    fn plain(
        original: &'a AggregateFunctionExpr,
        filter: Option<&Expr>,
        expansion: &mut Expansion,
    ) -> Result<Self> {
        let filter = expansion.add_plain(&filter.cloned().unwrap_or_else(|| lit(true)))?;

        // Percentiles and separators must remain literals.
        let mut column = |expr: &Expr| match expr.downcast_ref::<Literal>() {
            Some(_) => Ok(Arc::clone(expr)),
            None => expansion.add_plain(expr),
        };
        let mut args = Vec::new();
        for arg in original.expressions() {
            args.push(column(&arg)?);
        }
        let mut order_by = Vec::new();
        for key in original.order_bys() {
            order_by.push(PhysicalSortExpr::new(column(&key.expr)?, key.options));
        }

        Ok(Self {
            order_by,
            is_distinct: original.is_distinct(),
            ..Self::new(original, args, Some(filter))
        })
    }
}

/// A partial and a final aggregation that group by the first `keys` columns.
fn aggregation(
    input: Arc<dyn ExecutionPlan>,
    keys: usize,
    calls: Vec<Call<'_>>,
    mode: AggregateMode,
) -> Result<Arc<dyn ExecutionPlan>> {
    let schema = input.schema();
    let mut columns: Vec<(Expr, String)> = Vec::new();
    for (index, field) in schema.fields().iter().take(keys).enumerate() {
        let column: Expr = Arc::new(Column::new(field.name(), index));
        columns.push((column, field.name().clone()));
    }
    let group_by = if columns.is_empty() {
        PhysicalGroupBy::default()
    } else {
        PhysicalGroupBy::new_single(columns)
    };

    let (mut aggregates, mut filters) = (Vec::new(), Vec::new());
    for call in calls {
        let aggregate = AggregateExprBuilder::new(call.function, call.args)
            .schema(Arc::clone(&schema))
            .alias(call.original.name())
            .order_by(call.order_by)
            .with_distinct(call.is_distinct)
            .with_ignore_nulls(call.original.ignore_nulls())
            .with_reversed(call.original.is_reversed())
            .build()?;
        aggregates.push(Arc::new(aggregate));
        filters.push(call.filter);
    }

    let partial = AggregateExec::try_new(
        AggregateMode::Partial,
        group_by,
        aggregates,
        filters.clone(),
        input,
        Arc::clone(&schema),
    )?;
    let (group_by, aggregates) = (
        partial.group_expr().as_final(),
        partial.aggr_expr().to_vec(),
    );
    Ok(Arc::new(AggregateExec::try_new(
        mode,
        group_by,
        aggregates,
        filters,
        Arc::new(partial),
        schema,
    )?))
}
