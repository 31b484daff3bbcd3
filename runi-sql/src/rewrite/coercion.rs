//! Rules for operands of different types. They apply before DataFusion coerces types, which it
//! would do differently in these cases:
//!
//! * To compare text with a number, it casts one side. This can fail or give a surprising result,
//!   so Runi requires an explicit cast, unless the text is a literal.
//! * To compare a float with a decimal such as `0.05`, it casts the *float* to `decimal(30, 15)`,
//!   which fails for large values and truncates small ones. Runi casts the decimal to a float, as
//!   DataFusion does for arithmetic.
//! * To compare a timestamp with a date or with text, it casts both to nanoseconds, which end in
//!   the year 2262, and drops the time zone. Runi casts the other value to the type of the
//!   timestamp. `date_trunc` and the difference of a timestamp and a date get the same cast. The
//!   same holds for the columns of a `union` or of a join with `using`.
//! * To combine `uint64` with a signed integer, it converts both to decimals, so whole numbers
//!   would divide to fractions. Runi computes with `int64`.
//! * To extract a part of a difference of timestamps, it returns totals. Runi converts the
//!   difference to an interval before.
//! * To compare intervals, it ignores that 24 hours are a day. Runi compares their lengths.
//! * To get the `epoch` of an interval, it counts 360 days per year. Runi counts 365.25.
//! * To get the `length` of a list, it casts the list to a string. Runi counts its items.

use super::decimals::{settle_decimals, settle_plan_decimals};
use super::literals::{typed_literal, with_type_of};
use super::workarounds::{apply_value_workarounds, split_windows, with_equal_zeros};
use crate::functions::durations::to_interval;
use crate::functions::interval_length::length;
use crate::functions::json;
use crate::functions::list_casts::reject_wrapping_cast;
use crate::functions::local_day::{START_OF_DAY, start_of_day};
use crate::functions::local_time::at_time_zone;
use crate::messages::rejected;
use crate::planner::{recompute_schemas, rewrite_expressions, visit_expressions};
use arrow::datatypes::{DataType as ArrowType, IntervalUnit, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, ExprSchema, Result, plan_err};
use datafusion::functions_nested::expr_fn::array_length;
use datafusion::logical_expr::expr::{Cast, InSubquery, SetComparison, TryCast};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator, Union, cast, lit,
};
use std::fmt::Display;
use std::sync::Arc;

/// Functions whose arguments all have the same type.
const UNIFORM: &[&str] = &["coalesce", "nullif", "greatest", "least", "nvl", "nvl2"];

/// How an operator uses its operands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OperandUse {
    Compared,
    Combined,
}

/// Applies the rules to an expression.
///
/// # Errors
/// When the expression combines text with a number.
pub(crate) fn coerce_expr(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    reject_mixed_types(&expr, schema)?;
    let expr = apply_value_workarounds(unify_operands(expr, schema)?.data, schema)?.data;
    settle_decimals(expr, schema)
}

/// Applies the rules to all expressions of a plan.
///
/// # Errors
/// When an expression combines text with a number.
pub(crate) fn coerce_plan(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = unify_inputs(plan)?;
    visit_expressions(&plan, reject_mixed_types)?;
    let plan = rewrite_expressions(plan, |expr, schema| {
        unify_operands(expr, schema)?.transform_data(|expr| apply_value_workarounds(expr, schema))
    })?;
    settle_plan_decimals(split_windows(plan)?)
}

/// Applies the rules to the columns of a `union`, to pairs of columns that a join compares, and to
/// the keys of a sort.
fn unify_inputs(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| match plan {
        LogicalPlan::Union(union) => {
            let timestamps: Vec<Option<ArrowType>> = (0..union.schema.fields().len())
                .map(|index| {
                    union
                        .inputs
                        .iter()
                        .map(|input| input.schema().field(index).data_type())
                        .find(is_timestamp)
                        .cloned()
                })
                .collect();
            let mut inputs = Vec::with_capacity(union.inputs.len());
            let mut changed = false;
            for input in &union.inputs {
                let input = dates_to_timestamps(input, &timestamps)?;
                changed |= input.transformed;
                inputs.push(input.data);
            }
            let union = if changed {
                Union::try_new_with_loose_types(inputs)?
            } else {
                union
            };
            Ok(Transformed::new_transformed(
                LogicalPlan::Union(union),
                changed,
            ))
        }
        LogicalPlan::Join(mut join) if !join.on.is_empty() => {
            let schema = merge_schema(&[&join.left, &join.right]);
            let mut changed = false;
            for (left, right) in &mut join.on {
                changed |= unify(vec![left, right], &schema, OperandUse::Compared)?;
            }
            Ok(Transformed::new_transformed(
                LogicalPlan::Join(join),
                changed,
            ))
        }
        LogicalPlan::Sort(mut sort) => {
            let changed = with_equal_zeros(&mut sort.expr, sort.input.schema())?;
            Ok(Transformed::new_transformed(
                LogicalPlan::Sort(sort),
                changed,
            ))
        }
        LogicalPlan::Unnest(unnest) => {
            json::reject_unnest(&unnest).map(|()| Transformed::no(LogicalPlan::Unnest(unnest)))
        }
        other => Ok(Transformed::no(other)),
    })?;

    if plan.transformed {
        recompute_schemas(plan.data)
    } else {
        Ok(plan.data)
    }
}

fn is_timestamp(ty: &&ArrowType) -> bool {
    matches!(ty, ArrowType::Timestamp(..))
}

/// Casts each date to the type in `timestamps`, if there is one for its column.
fn dates_to_timestamps(
    input: &Arc<LogicalPlan>,
    timestamps: &[Option<ArrowType>],
) -> Result<Transformed<Arc<LogicalPlan>>> {
    let mut changed = false;
    let columns: Vec<Expr> = std::iter::zip(input.schema().columns(), timestamps)
        .map(|(column, timestamp)| match timestamp {
            Some(timestamp)
                if matches!(input.schema().data_type(&column), Ok(ArrowType::Date32)) =>
            {
                changed = true;
                let name = column.name.clone();
                cast(Expr::Column(column), timestamp.clone()).alias(name)
            }
            _ => Expr::Column(column),
        })
        .collect();

    if !changed {
        return Ok(Transformed::no(Arc::clone(input)));
    }
    let plan = LogicalPlanBuilder::from(Arc::clone(input))
        .project(columns)?
        .build()?;
    Ok(Transformed::yes(Arc::new(plan)))
}

fn reject_mixed_types(expr: &Expr, schema: &DFSchema) -> Result<()> {
    expr.apply(|expr| {
        let (op, operands): (&dyn Display, Vec<&Expr>) = match expr {
            Expr::BinaryExpr(binary)
                if !matches!(
                    binary.op,
                    Operator::And | Operator::Or | Operator::StringConcat
                ) =>
            {
                (&binary.op, vec![&binary.left, &binary.right])
            }
            Expr::Between(between) => {
                (&"between", vec![&between.expr, &between.low, &between.high])
            }
            Expr::InList(list) => (&"in", [&*list.expr].into_iter().chain(&list.list).collect()),
            Expr::InSubquery(InSubquery { expr, subquery, .. })
            | Expr::SetComparison(SetComparison { expr, subquery, .. }) => {
                let columns = subquery.subquery.schema().fields().iter();
                let samples: Vec<Expr> = columns
                    .map(|it| cast(Expr::default(), it.data_type().clone()))
                    .collect();
                return reject_text_with_number(
                    &"in",
                    [&**expr].into_iter().chain(&samples),
                    schema,
                );
            }
            Expr::Case(case) => {
                let (tests, results): (Vec<_>, Vec<_>) = case
                    .when_then_expr
                    .iter()
                    .map(|(when, then)| (&**when, &**then))
                    .unzip();
                if let Some(value) = &case.expr {
                    reject_text_with_number(&"case", tests.into_iter().chain([&**value]), schema)?;
                }
                (
                    &"case",
                    results
                        .into_iter()
                        .chain(case.else_expr.as_deref())
                        .collect(),
                )
            }
            // The first argument of `nvl2` is only tested for null.
            Expr::ScalarFunction(function) if UNIFORM.contains(&function.name()) => {
                let values = function
                    .args
                    .iter()
                    .skip(usize::from(function.name() == "nvl2"));
                return reject_text_with_number(&function.name(), values, schema);
            }
            // DataFusion finds this only when a list has items.
            Expr::HigherOrderFunction(function)
                if function.name() != "array_transform"
                    && let Some(Expr::Lambda(lambda)) = function.args.last()
                    && !matches!(lambda.body.get_type(schema)?, ArrowType::Boolean) =>
            {
                let message = format!("the lambda of `{}` must be a condition", function.name());
                return rejected(message, "write a comparison, such as `lambda x: x > 0`");
            }
            Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })
                if field.data_type().is_nested()
                    && let Ok(from) = expr.get_type(schema)
                    && !runi_io::json::is_json(&from) =>
            {
                reject_wrapping_cast(&from, field.data_type())?;
                return Ok(TreeNodeRecursion::Continue);
            }
            // DataFusion would ignore the format.
            Expr::ScalarFunction(function)
                if function.name() == "to_char"
                    && let Some(value) = function.args.first()
                    && matches!(value.get_type(schema)?, ArrowType::Duration(_)) =>
            {
                let help = "add it to a timestamp, or use `extract`";
                return rejected("`to_char` cannot format a difference of timestamps", help);
            }
            // Other expressions do not always ask for the type of their parts.
            Expr::ScalarFunction(function)
                if function.name() == "get_field"
                    || json::JsonOperation::of(&function.func).is_some() =>
            {
                return expr.get_type(schema).map(|_| TreeNodeRecursion::Continue);
            }
            _ => return Ok(TreeNodeRecursion::Continue),
        };

        reject_text_with_number(op, operands, schema)
    })?;
    Ok(())
}

/// A string literal that is a valid number counts as a number.
fn reject_text_with_number<'e>(
    op: &dyn Display,
    operands: impl IntoIterator<Item = &'e Expr>,
    schema: &DFSchema,
) -> Result<TreeNodeRecursion> {
    let typed = operands
        .into_iter()
        .map(|it| Ok((it, it.get_type(schema)?)));
    let typed = typed.collect::<Result<Vec<_>>>()?;

    if let Some(number_at) = typed.iter().position(|(_, ty)| ty.is_numeric())
        && let Some((_, number)) = typed.get(number_at)
        && let Some((text_at, (_, text))) = (typed.iter().enumerate())
            .find(|(_, (it, ty))| ty.is_string() && typed_literal(it, number).is_none())
    {
        let (left, right) = if text_at < number_at {
            (text, number)
        } else {
            (number, text)
        };
        return plan_err!(
            "`{op}` cannot be applied to {left} and {right}; add explicit type casts"
        );
    }
    Ok(TreeNodeRecursion::Continue)
}

/// Casts decimals and dates where they are compared or combined with floats and timestamps.
fn unify_operands(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let compare = |exprs: Vec<&mut Expr>| unify(exprs, schema, OperandUse::Compared);
    let combine = |exprs: Vec<&mut Expr>| unify(exprs, schema, OperandUse::Combined);
    let is_instant = |expr: &Expr| expr.get_type(schema).map(|ty| is_timestamp(&&ty));

    expr.transform_up(|mut expr| {
        let changed = match &mut expr {
            Expr::BinaryExpr(binary) if is_comparison(binary.op) => {
                compare(vec![&mut *binary.left, &mut *binary.right])?
            }
            Expr::BinaryExpr(binary)
                if binary.op == Operator::Minus
                    && (is_instant(&binary.left)? || is_instant(&binary.right)?) =>
            {
                combine(vec![&mut *binary.left, &mut *binary.right])?
            }
            Expr::BinaryExpr(binary) if is_arithmetic(binary.op) => {
                cast_unsigned_operands(&mut binary.left, &mut binary.right, schema)?
            }
            cast @ (Expr::Cast(_) | Expr::TryCast(_)) => {
                json::replace_cast(cast, schema)? || drop_binary_noise(cast, schema)?
            }
            Expr::Between(between) => compare(vec![
                &mut *between.expr,
                &mut *between.low,
                &mut *between.high,
            ])?,
            Expr::InList(list) => compare(
                std::iter::once(&mut *list.expr)
                    .chain(&mut list.list)
                    .collect(),
            )?,
            Expr::Case(case) => {
                let results = case.when_then_expr.iter_mut().map(|(_, then)| &mut **then);
                combine(results.chain(case.else_expr.as_deref_mut()).collect())?
            }
            Expr::ScalarFunction(function) if UNIFORM.contains(&function.name()) => {
                combine(function.args.iter_mut().collect())?
            }
            Expr::ScalarFunction(function)
                if let Some(operation) = json::JsonOperation::of(&function.func) =>
            {
                json::parse_operand(operation, &mut function.args, schema)?
            }
            Expr::ScalarFunction(function) if function.name() == "character_length" => {
                count_items(&mut expr, schema)?
            }
            Expr::ScalarFunction(function) if function.name() == "round" => {
                type_digits(&mut function.args)
            }
            Expr::ScalarFunction(function) if function.name() == "date_trunc" => {
                date_to_timestamp(&mut function.args, schema)?
            }
            Expr::ScalarFunction(function) if function.name().starts_with("justify_") => {
                difference_to_interval(&mut function.args, schema)?
            }
            Expr::ScalarFunction(function) if function.name() == "date_part" => {
                difference_to_interval(&mut function.args, schema)?
                    || add_leap_days(&mut expr, schema)?
            }
            _ => false,
        };

        Ok(if changed {
            Transformed::yes(expr)
        } else {
            Transformed::no(expr)
        })
    })
}

/// Casts a `float32` to a decimal through its shortest text, so that 9.8 does not become 9.8000001907.
/// Returns whether it changed anything.
fn drop_binary_noise(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let (Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field })) =
        expr
    else {
        return Ok(false);
    };
    if !field.data_type().is_decimal() || value.get_type(schema)? != ArrowType::Float32 {
        return Ok(false);
    }

    **value = cast(
        cast(std::mem::take(value), ArrowType::Utf8View),
        ArrowType::Float64,
    );
    Ok(true)
}

pub(crate) fn is_comparison(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(
        op,
        Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom
    )
}

fn is_arithmetic(op: Operator) -> bool {
    matches!(
        op,
        Operator::Plus | Operator::Minus | Operator::Multiply | Operator::Divide | Operator::Modulo
    )
}

/// Casts `uint64` to `int64`, because DataFusion would compute with decimals, or without negative
/// numbers. Returns whether it changed anything.
pub(super) fn cast_unsigned_operands(
    left: &mut Expr,
    right: &mut Expr,
    schema: &DFSchema,
) -> Result<bool> {
    let types = (left.get_type(schema)?, right.get_type(schema)?);
    if !types.0.is_integer() || !types.1.is_integer() {
        return Ok(false);
    }
    let mut changed = false;
    for (expr, ty) in [(left, types.0), (right, types.1)] {
        if ty == ArrowType::UInt64 {
            changed = true;
            *expr = cast(std::mem::take(expr), ArrowType::Int64);
        }
    }
    Ok(changed)
}

/// Gives operands a common type. Returns whether anything changed.
fn unify(mut exprs: Vec<&mut Expr>, schema: &DFSchema, usage: OperandUse) -> Result<bool> {
    let has_literals = type_literals(&mut exprs, schema)?;
    let has_local_bounds = resolve_local_bounds(&mut exprs, schema)?;
    Ok(unify_types(exprs, schema, usage)? || has_literals || has_local_bounds)
}

/// Converts the string literals among numbers or booleans. Returns whether it changed anything.
fn type_literals(exprs: &mut [&mut Expr], schema: &DFSchema) -> Result<bool> {
    let is_string = |expr: &Expr| matches!(expr, Expr::Literal(it, _) if it.try_as_str().is_some());
    if !exprs.iter().any(|expr| is_string(expr)) {
        return Ok(false);
    }

    let mut wanted = ArrowType::Null;
    for expr in exprs.iter().filter(|expr| !is_string(expr)) {
        if wanted.is_null() {
            wanted = expr.get_type(schema)?;
        }
    }
    let changes = exprs.iter_mut().map(|expr| with_type_of(expr, &wanted));
    Ok(changes.filter(|is_changed| *is_changed).count() > 0)
}

/// Replaces the `length` of a list. Returns whether it changed anything.
fn count_items(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let Expr::ScalarFunction(function) = expr else {
        return Ok(false);
    };
    let [list] = function.args.as_mut_slice() else {
        return Ok(false);
    };
    if !matches!(list.get_type(schema)?, ArrowType::List(_)) {
        return Ok(false);
    }

    *expr = cast(array_length(std::mem::take(list)), ArrowType::Int32);
    Ok(true)
}

/// If an operand is an instant, converts the dates and local times that are computed from `$start`
/// or `$end` in the zone of their interval, and not in that of the instant.
fn resolve_local_bounds(exprs: &mut [&mut Expr], schema: &DFSchema) -> Result<bool> {
    let types = exprs
        .iter()
        .map(|expr| expr.get_type(schema))
        .collect::<Result<Vec<_>>>()?;
    let Some(instant) = types
        .iter()
        .find(|ty| matches!(ty, ArrowType::Timestamp(_, Some(_))))
    else {
        return Ok(false);
    };

    let mut changed = false;
    for (expr, ty) in exprs.iter_mut().zip(&types) {
        let is_local = matches!(ty, ArrowType::Date32 | ArrowType::Timestamp(_, None));
        if !is_local || expr.any_column_refs() {
            continue;
        }
        let Some(zone) = zone_of_bound(expr)? else {
            continue;
        };

        let local = std::mem::take(&mut **expr);
        let resolved = if *ty == ArrowType::Date32 {
            start_of_day().call(vec![local, zone])
        } else {
            at_time_zone().call(vec![local, zone, lit("earlier")])
        };
        **expr = cast(resolved, instant.clone());
        changed = true;
    }
    Ok(changed)
}

/// The zone of the call of `start_of_day` that a bound of an interval with `zone=` expands to.
fn zone_of_bound(expr: &Expr) -> Result<Option<Expr>> {
    let mut zone = None;
    expr.apply(|part| {
        if let Expr::ScalarFunction(function) = part
            && function.name() == START_OF_DAY
        {
            zone = function.args.get(1).cloned();
            return Ok(TreeNodeRecursion::Stop);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(zone)
}

/// Casts decimals to floats if both are present. If there is a timestamp, casts dates to its type,
/// and also strings if the expressions are compared. Returns whether anything changed.
fn unify_types(mut exprs: Vec<&mut Expr>, schema: &DFSchema, usage: OperandUse) -> Result<bool> {
    let compared = usage == OperandUse::Compared;
    let types = exprs
        .iter()
        .map(|expr| expr.get_type(schema))
        .collect::<Result<Vec<_>>>()?;
    if compared && are_intervals(&types) {
        for (expr, ty) in exprs.iter_mut().zip(&types).filter(|(_, ty)| !ty.is_null()) {
            let interval = std::mem::take(&mut **expr);
            **expr = length(if ty.is_string() {
                cast(interval, ArrowType::Interval(IntervalUnit::MonthDayNano))
            } else {
                interval
            });
        }
        return Ok(true);
    }

    let Some(wanted) = types
        .iter()
        .find(|ty| ty.is_floating() || matches!(ty, ArrowType::Timestamp(..)))
    else {
        return Ok(false);
    };

    let is_other = |ty: &ArrowType| match wanted {
        ArrowType::Timestamp(..) => {
            matches!(ty, ArrowType::Date32 | ArrowType::Date64) || compared && ty.is_string()
        }
        _ => ty.is_decimal(),
    };
    let wanted = if wanted.is_floating() {
        &ArrowType::Float64
    } else {
        wanted
    };

    let mut changed = false;
    for (expr, _) in exprs.iter_mut().zip(&types).filter(|(_, ty)| is_other(ty)) {
        changed = true;
        **expr = match std::mem::take(&mut **expr) {
            Expr::Literal(value, metadata) if wanted.is_floating() => {
                Expr::Literal(value.cast_to(wanted)?, metadata)
            }
            other => cast(other, wanted.clone()),
        };
    }
    Ok(changed)
}

/// Whether these are types of intervals, or of values that can be compared with one.
fn are_intervals(types: &[ArrowType]) -> bool {
    let is_comparable = |ty: &ArrowType| {
        matches!(
            ty,
            ArrowType::Interval(_) | ArrowType::Duration(_) | ArrowType::Null
        ) || ty.is_string()
    };
    types.iter().any(|ty| matches!(ty, ArrowType::Interval(_))) && types.iter().all(is_comparable)
}

/// Converts the difference in `extract(hour from t2 - t1)` to an interval. Returns whether it
/// changed anything.
fn difference_to_interval(args: &mut [Expr], schema: &DFSchema) -> Result<bool> {
    let Some(difference) = args.last_mut() else {
        return Ok(false);
    };
    if !matches!(difference.get_type(schema)?, ArrowType::Duration(_)) {
        return Ok(false);
    }
    *difference = to_interval(std::mem::take(difference));
    Ok(true)
}

/// Corrects the `epoch` of an interval. Returns whether it changed anything.
fn add_leap_days(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    const MISSING_SECONDS_PER_YEAR: f64 = 5.25 * 86_400.0;

    let Expr::ScalarFunction(function) = &*expr else {
        return Ok(false);
    };
    let [Expr::Literal(part, _), interval] = function.args.as_slice() else {
        return Ok(false);
    };
    if part.try_as_str().flatten() != Some("epoch")
        || !matches!(interval.get_type(schema)?, ArrowType::Interval(_))
    {
        return Ok(false);
    }

    let years = function.func.call(vec![lit("year"), interval.clone()]);
    *expr = std::mem::take(expr) + years * lit(MISSING_SECONDS_PER_YEAR);
    Ok(true)
}

/// Casts the date in `date_trunc('month', day)` to a timestamp. Returns whether it changed
/// anything.
fn date_to_timestamp(args: &mut [Expr], schema: &DFSchema) -> Result<bool> {
    let Some(date) = args.get_mut(1) else {
        return Ok(false);
    };
    if date.get_type(schema)? != ArrowType::Date32 {
        return Ok(false);
    }
    *date = cast(
        std::mem::take(date),
        ArrowType::Timestamp(TimeUnit::Microsecond, None),
    );
    Ok(true)
}

/// Gives the digits in `round(x, 1)` the type that the function wants. The type of its result
/// depends on them, and DataFusion would hide them in a cast. Returns whether it changed anything.
fn type_digits(args: &mut [Expr]) -> bool {
    let Some(Expr::Literal(digits, _)) = args.get_mut(1) else {
        return false;
    };
    if !digits.data_type().is_integer() || digits.data_type() == ArrowType::Int32 {
        return false;
    }
    let Ok(typed) = digits.cast_to(&ArrowType::Int32) else {
        return false;
    };
    *digits = typed;
    true
}
