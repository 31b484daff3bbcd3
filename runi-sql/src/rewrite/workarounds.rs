//! Replaces expressions that DataFusion evaluates incorrectly with equivalent ones.

use super::guarded::can_fail;
use super::nested_order::with_nested_order;
use super::range_offsets::correct_range_offsets;
use crate::functions::decimal_exponents::accept_literal_exponent;
use crate::functions::temporal_input::accept_temporal_literal;
use crate::planner::visible_columns;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType as ArrowType};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions_window::lead_lag::{lag_udwf, lead_udwf};
use datafusion::logical_expr::expr::{
    AggregateFunctionParams, InList, NullTreatment, ScalarFunction, WindowFunction,
};
use datafusion::logical_expr::{
    BinaryExpr, Case, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator, SortExpr,
    WindowFunctionDefinition, cast, lit,
};
use std::sync::Arc;

/// The maximum number of `case` expressions in a condition that DataFusion may copy.
const COPIED_CASES_MAX: usize = 3;

/// Applies all workarounds to an expression.
pub(crate) fn apply_value_workarounds(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.transform_up(|expr| {
        with_nested_order(expr, schema)?.transform_data(|expr| match expr {
            Expr::BinaryExpr(binary) => with_null(binary, schema),
            Expr::ScalarFunction(mut function) if function.name() == "nullif" => {
                let mut changed = false;
                for arg in &mut function.args {
                    changed |= without_negative_zero(arg, schema)?;
                }
                Ok(Transformed::new_transformed(
                    Expr::ScalarFunction(function),
                    changed,
                ))
            }
            Expr::WindowFunction(mut window) => {
                let mut changed =
                    look_back(&mut window) | correct_range_offsets(&mut window, schema)?;
                let params = &mut window.params;
                for key in params
                    .partition_by
                    .iter_mut()
                    .chain(params.order_by.iter_mut().map(|order| &mut order.expr))
                {
                    changed |= without_negative_zero(key, schema)?;
                }
                Ok(Transformed::new_transformed(
                    Expr::WindowFunction(window),
                    changed,
                ))
            }
            Expr::AggregateFunction(mut aggregate) => {
                let mut changed = with_equal_zeros(&mut aggregate.params.order_by, schema)?;
                changed |= with_lazy_arguments(&mut aggregate.params, schema);
                Ok(Transformed::new_transformed(
                    Expr::AggregateFunction(aggregate),
                    changed,
                ))
            }
            Expr::Case(mut case) if has_nested_conditions(&case, schema) => {
                case.expr = Some(Box::new(lit(true)));
                Ok(Transformed::yes(Expr::Case(case)))
            }
            Expr::Case(case) => with_lazy_branches(case, schema),
            Expr::Cast(_) | Expr::TryCast(_) => {
                accept_literal_exponent(expr)?.transform_data(accept_temporal_literal)
            }
            Expr::ScalarFunction(function) if matches!(function.name(), "ceil" | "floor") => {
                with_one_more_digit(function, schema)
            }
            other => Ok(Transformed::no(other)),
        })
    })
}

/// Whether `case when a …` must become `case true when a …` because `a` has many cases itself.
/// DataFusion can simplify the first form to `and` and `or` with several copies of `a`, so the size
/// would multiply with each level.
fn has_nested_conditions(case: &Case, schema: &DFSchema) -> bool {
    let mut conditions = case.when_then_expr.iter().map(|(when, _)| when.as_ref());
    let is_boolean = |when: &Expr| {
        matches!(
            when.get_type(schema),
            Ok(ArrowType::Boolean | ArrowType::Null)
        )
    };
    let has_many_cases = |when: &Expr| {
        let mut cases = 0_usize;
        let found = when.exists(|part| {
            cases += usize::from(matches!(part, Expr::Case(_)));
            Ok(cases > COPIED_CASES_MAX)
        });
        matches!(found, Ok(true))
    };

    case.expr.is_none() && conditions.clone().any(has_many_cases) && conditions.all(is_boolean)
}

/// Changes `case when a then b else false end` to `case true when a …` if `b` can fail. DataFusion
/// simplifies the first form to `a and b`, and then evaluates `b` in rows where `a` is false
/// (apache/datafusion#25136).
fn with_lazy_branches(mut case: Case, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let Some((_, first)) = case.when_then_expr.first() else {
        return Ok(Transformed::no(Expr::Case(case)));
    };
    let is_condition = case.expr.is_none() && first.get_type(schema)? == ArrowType::Boolean;
    let is_fallible = is_condition
        && case
            .when_then_expr
            .iter()
            .map(|(_, then)| then)
            .chain(&case.else_expr)
            .any(|then| can_fail(then, schema));
    if is_fallible {
        case.expr = Some(Box::new(lit(true)));
    }
    Ok(Transformed::new_transformed(Expr::Case(case), is_fallible))
}

/// Changes `sum(a) filter (where b)` to `sum(case when b then a end) filter (where b)` if `a` can
/// fail. With `group by`, DataFusion evaluates `a` in all rows (apache/datafusion#24443). Returns
/// whether it changed anything.
fn with_lazy_arguments(params: &mut AggregateFunctionParams, schema: &DFSchema) -> bool {
    let Some(filter) = &params.filter else {
        return false;
    };
    let mut changed = false;
    for arg in params.args.iter_mut().filter(|arg| can_fail(arg, schema)) {
        let lazy = (filter.clone(), Box::new(std::mem::take(arg)));
        *arg = Expr::Case(Case::new(None, vec![lazy], None));
        changed = true;
    }
    changed
}

/// `ceil(99.5)` has one more digit than its argument, but DataFusion keeps the type of the
/// argument.
fn with_one_more_digit(
    mut function: ScalarFunction,
    schema: &DFSchema,
) -> Result<Transformed<Expr>> {
    let wider = match function.args.as_slice() {
        [arg] => match arg.get_type(schema)? {
            ArrowType::Decimal128(precision, scale)
                if scale > 0 && precision < DECIMAL128_MAX_PRECISION =>
            {
                Some(ArrowType::Decimal128(precision + 1, scale))
            }
            _ => None,
        },
        _ => None,
    };

    if let Some(wider) = &wider {
        function.args = function
            .args
            .into_iter()
            .map(|arg| cast(arg, wider.clone()))
            .collect();
    }
    Ok(Transformed::new_transformed(
        Expr::ScalarFunction(function),
        wider.is_some(),
    ))
}

/// DataFusion simplifies `x in (1) and x in (2)` to false, although it is null if `x` is.
fn with_null(binary: BinaryExpr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    if matches!(binary.op, Operator::And | Operator::Or)
        && let Some(value) = listed(&binary.left)
        && listed(&binary.right) == Some(value)
        && value.nullable(schema)?
    {
        let is_null = Box::new(value.clone().is_null());
        let null = Box::new(lit(ScalarValue::Boolean(None)));
        return Ok(Transformed::yes(Expr::Case(Case::new(
            None,
            vec![(is_null, null)],
            Some(Box::new(Expr::BinaryExpr(binary))),
        ))));
    }

    Ok(Transformed::no(Expr::BinaryExpr(binary)))
}

/// The value that is looked up in a list.
fn listed(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::InList(InList { expr, .. }) => Some(expr),
        Expr::Not(inner) => listed(inner),
        _ => None,
    }
}

/// Makes `-0.0` and `0.0` equal in sort keys, so that the next key decides. Returns whether it
/// changed anything.
pub(super) fn with_equal_zeros(keys: &mut [SortExpr], schema: &DFSchema) -> Result<bool> {
    let Some((_, keys)) = keys.split_last_mut() else {
        return Ok(false);
    };
    let mut changed = false;
    for key in keys {
        changed |= without_negative_zero(&mut key.expr, schema)?;
    }
    Ok(changed)
}

/// Adds zero to a float, because `nullif`, windows and sorts treat `-0.0` and `0.0` as different
/// values. Returns whether it changed anything.
pub(super) fn without_negative_zero(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let zero = match expr.get_type(schema)? {
        ArrowType::Float32 => lit(0.0_f32),
        ArrowType::Float64 => lit(0.0_f64),
        _ => return Ok(false),
    };
    *expr = std::mem::take(expr) + zero;
    Ok(true)
}

/// Replaces `lead(x) ignore nulls` by `lag` in the reverse order, because DataFusion looks ahead
/// only as far as the next batch (apache/datafusion#25471). Returns whether it changed anything.
fn look_back(window: &mut WindowFunction) -> bool {
    let WindowFunctionDefinition::WindowUDF(function) = &window.fun else {
        return false;
    };
    let params = &mut window.params;
    let is_negative = matches!(
        params.args.get(1),
        Some(Expr::Literal(ScalarValue::Int64(Some(..0)), _) | Expr::Negative(_))
    );
    let opposite = match (function.name(), is_negative) {
        ("lead", false) => lag_udwf(),
        ("lag", true) => lead_udwf(),
        _ => return false,
    };
    if params.null_treatment != Some(NullTreatment::IgnoreNulls) {
        return false;
    }
    for order in &mut params.order_by {
        (order.asc, order.nulls_first) = (!order.asc, !order.nulls_first);
    }
    window.fun = WindowFunctionDefinition::WindowUDF(opposite);
    true
}

/// Computes window functions apart from each other if [`look_back`] has given them different
/// orders. DataFusion sorts the rows only once for all functions of a plan.
pub(super) fn split_windows(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| {
        let LogicalPlan::Window(window) = &plan else {
            return Ok(Transformed::no(plan));
        };

        let mut groups: Vec<(&[SortExpr], Vec<Expr>)> = Vec::new();
        for function in &window.window_expr {
            match groups
                .iter_mut()
                .find(|(order, _)| *order == order_by(function))
            {
                Some((_, functions)) => functions.push(function.clone()),
                None => groups.push((order_by(function), vec![function.clone()])),
            }
        }
        if groups.len() < 2 {
            // Splitting a window below this one can remove a column of its input.
            return plan.recompute_schema().map(Transformed::no);
        }

        let mut split = LogicalPlanBuilder::from(Arc::clone(&window.input));
        for (_, functions) in groups {
            split = split.window(functions)?;
        }
        let columns = visible_columns(&plan.recompute_schema()?);
        Ok(Transformed::yes(split.project(columns)?.build()?))
    })?;

    Ok(plan.data)
}

fn order_by(function: &Expr) -> &[SortExpr] {
    match function {
        Expr::Alias(alias) => order_by(&alias.expr),
        Expr::WindowFunction(window) => &window.params.order_by,
        _ => &[],
    }
}
