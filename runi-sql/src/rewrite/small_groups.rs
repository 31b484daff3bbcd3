//! `@min_group`: suppresses groups with too few distinct values of a column, as in k-anonymity.
//!
//! The filter sits directly above the `group by`, so totals over the remaining groups exclude the
//! small ones too.

use crate::analysis::lineage::PlanLineage;
use crate::engine::DataFusionEngine;
use arrow::array::{ArrayRef, AsArray, BooleanArray};
use arrow::datatypes::{DataType as ArrowType, Int64Type};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DataFusionError, Result, plan_err};
use datafusion::logical_expr::expr::{AggregateFunction, ScalarFunction};
use datafusion::logical_expr::{
    Aggregate, ColumnarValue, Expr, LogicalPlan, LogicalPlanBuilder, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use runi_model::ir::MinGroup;
use runi_model::sql::ColumnRef;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The name of the column with the size of each group. Later operators do not see it.
const SIZE: &str = "runi_group_size";

/// Adds the group size filter to the plan of a `select`. During execution, `suppressed_groups` counts the
/// suppressed groups.
///
/// # Errors
///
/// If the outermost `select` has no groups or no such column, or returns values of other rows. The message continues the sentence
/// "the groups cannot be counted: …".
pub fn suppress_small_groups(
    plan: LogicalPlan,
    floor: &MinGroup,
    suppressed_groups: &Arc<AtomicU64>,
) -> Result<LogicalPlan> {
    match plan {
        LogicalPlan::Aggregate(aggregate) => filter(aggregate, floor, suppressed_groups),
        LogicalPlan::Projection(_) | LogicalPlan::Window(_) if has_subquery(&plan)? => plan_err!(
            "a subquery in the `select` list has other members than the group; compute it in a \
             step with its own `@min_group`, or use a window function for a total"
        ),
        LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Limit(_)
        | LogicalPlan::Distinct(_)
        | LogicalPlan::Window(_)
        | LogicalPlan::SubqueryAlias(_) => {
            let suppress = |input| {
                suppress_small_groups(input, floor, suppressed_groups).map(Transformed::yes)
            };
            // `with_new_exprs` panics for a `distinct on` with an order.
            plan.map_children(suppress)?.data.recompute_schema()
        }
        LogicalPlan::Union(_) => {
            plan_err!("a `union` has several `select`s; put each into a step of its own")
        }
        _ => plan_err!("the outermost `select` has no `group by` and no aggregate"),
    }
}

pub(super) fn has_subquery(plan: &LogicalPlan) -> Result<bool> {
    let mut found = false;
    plan.apply_subqueries(|_| {
        found = true;
        Ok(TreeNodeRecursion::Stop)
    })?;
    Ok(found)
}

/// The source columns that identify the members of a group. [`suppress_small_groups`] must accept
/// the plan.
pub(crate) fn member_columns(plan: &LogicalPlan, floor: &MinGroup) -> Vec<ColumnRef> {
    let LogicalPlan::Aggregate(Aggregate { input, .. }) = plan else {
        return plan
            .inputs()
            .into_iter()
            .flat_map(|input| member_columns(input, floor))
            .collect();
    };
    let index = column(input, &floor.of)
        .ok()
        .and_then(|column| input.schema().maybe_index_of_column(&column));
    let columns = PlanLineage::default().trace_plan(input);
    index
        .and_then(|index| columns.get(index))
        .into_iter()
        .flat_map(|column| column.from.keys().cloned())
        .collect()
}

fn filter(
    aggregate: Aggregate,
    floor: &MinGroup,
    suppressed_groups: &Arc<AtomicU64>,
) -> Result<LogicalPlan> {
    let Aggregate {
        input,
        group_expr,
        mut aggr_expr,
        schema,
        ..
    } = aggregate;

    let has_filter = |expr: &Expr| {
        Ok(matches!(expr, Expr::AggregateFunction(function) if function.params.filter.is_some()))
    };
    if aggr_expr
        .iter()
        .any(|expr| expr.exists(has_filter).unwrap_or(true))
    {
        return plan_err!(
            "an aggregate with `filter` has fewer members than its group; filter in an earlier \
             step"
        );
    }

    let count = DataFusionEngine::shared().functions.aggregate.get("count");
    let count =
        count.ok_or_else(|| DataFusionError::Plan("there is no function `count`".to_owned()))?;
    let column = Expr::Column(column(&input, &floor.of)?);
    let distinct = AggregateFunction::new_udf(
        Arc::clone(count),
        vec![column],
        true,
        None,
        Vec::new(),
        None,
    );
    aggr_expr.push(Expr::AggregateFunction(distinct).alias(SIZE));

    let counter = KeepsGroup {
        signature: Signature::any(1, Volatility::Volatile),
        size: floor.size,
        suppressed_groups: Arc::clone(suppressed_groups),
    };
    let size = Expr::Column(Column::new_unqualified(SIZE));
    let keeps = Expr::ScalarFunction(ScalarFunction::new_udf(
        Arc::new(ScalarUDF::new_from_impl(counter)),
        vec![size],
    ));

    let columns = schema
        .iter()
        .map(|(qualifier, field)| Expr::Column(Column::new(qualifier.cloned(), field.name())));
    let plan = LogicalPlan::Aggregate(Aggregate::try_new(input, group_expr, aggr_expr)?);
    LogicalPlanBuilder::from(plan)
        .filter(keeps)?
        .project(columns)?
        .build()
}

/// Finds `column` or `view.column` among the columns that the groups are made from.
fn column(input: &LogicalPlan, name: &str) -> Result<Column> {
    let is_called = |qualifier: Option<&str>, field: &str| {
        field == name || qualifier.is_some_and(|view| format!("{view}.{field}") == name)
    };
    let all = input.schema().iter();
    let mut found = all.filter(|(qualifier, field)| {
        is_called(qualifier.map(|qualifier| qualifier.table()), field.name())
    });
    match (found.next(), found.next()) {
        (Some((qualifier, field)), None) => Ok(Column::new(qualifier.cloned(), field.name())),
        (Some(_), Some(_)) => {
            plan_err!("several views have a column `{name}`; write `view.{name}`")
        }
        (None, _) => plan_err!("the `select` reads no column `{name}`"),
    }
}

/// Returns whether a group has enough members, and counts those that do not.
#[derive(Debug)]
struct KeepsGroup {
    signature: Signature,
    size: u64,
    suppressed_groups: Arc<AtomicU64>,
}

impl PartialEq for KeepsGroup {
    fn eq(&self, other: &Self) -> bool {
        self.size == other.size && Arc::ptr_eq(&self.suppressed_groups, &other.suppressed_groups)
    }
}

impl Eq for KeepsGroup {}

impl Hash for KeepsGroup {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.size.hash(state);
    }
}

impl ScalarUDFImpl for KeepsGroup {
    fn name(&self) -> &str {
        "keeps_group"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Boolean)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = ColumnarValue::values_to_arrays(&args.args)?;
        let sizes = columns
            .first()
            .map(|sizes| sizes.as_primitive::<Int64Type>());
        let keeps: BooleanArray =
            sizes
                .into_iter()
                .flatten()
                .map(|size| {
                    Some(size.is_some_and(|size| {
                        u64::try_from(size).is_ok_and(|size| size >= self.size)
                    }))
                })
                .collect();
        self.suppressed_groups
            .fetch_add(keeps.false_count() as u64, Relaxed);
        let keeps: ArrayRef = Arc::new(keeps);
        Ok(ColumnarValue::Array(keeps))
    }
}
