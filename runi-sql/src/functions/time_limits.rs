//! Calculations with dates and timestamps that accept every value.
//!
//! The privacy proof relies on that: a failing row leaves the output, which would reveal that its
//! value is beyond some limit. But Arrow fails for `infinity` and near the year 262,142, which
//! repeated additions can reach from any date. So a value beyond the years ±100,000 counts as
//! infinite. It stays infinite in a cast or a shift, and is clamped for a part or a difference.

use super::local_time::{in_unit, offset_at, parse_zone, per_second, subtract};
use super::shared::{all_scalar, columnar, strict_field};
use crate::planner::rewrite_expressions;
use arrow::array::{Array, ArrayRef, AsArray, Int64Array};
use arrow::compute::cast;
use arrow::compute::kernels::numeric;
use arrow::datatypes::{DataType as ArrowType, FieldRef, Int64Type, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    BinaryExpr, Cast, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TryCast, Volatility,
};
use datafusion::physical_expr_common::datum::apply;
use std::mem::take;
use std::ops::RangeInclusive;
use std::sync::Arc;

const ADD_INTERVAL: &str = "add_interval";
const SUBTRACT_INTERVAL: &str = "subtract_interval";
const CONVERT_TIME: &str = "convert_time";
const CLAMP_TIME: &str = "clamp_time";

/// The names of the functions that [`saturate_times`] inserts.
pub(crate) const SATURATING: [&str; 4] =
    [ADD_INTERVAL, SUBTRACT_INTERVAL, CONVERT_TIME, CLAMP_TIME];

/// The first days of the years -100,000 and 100,000, counted from 1970.
const FINITE_DAYS: RangeInclusive<i64> = -37_243_778..=35_804_722;

/// The months and the days that every finite value can be shifted by, even both at once.
const MAX_SHIFT: (u32, u32) = (50_000 * 12, 50_000 * 366);

/// [`saturate_times`] for whole plans.
pub(crate) fn saturate_plan_times(plan: LogicalPlan) -> Result<LogicalPlan> {
    rewrite_expressions(plan, saturate_times)
}

/// Rewrites the calculations that would fail only for extreme values. The types must already be
/// coerced.
pub(crate) fn saturate_times(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.transform_up(|mut expr| {
        if let Expr::BinaryExpr(binary) = &mut expr
            && let Some(shift) = replace_shift(binary, schema)?
        {
            return Ok(Transformed::yes(shift));
        }

        let is_changed = match &mut expr {
            Expr::Cast(Cast { expr: value, field })
            | Expr::TryCast(TryCast { expr: value, field }) => {
                convert_operand(value, field.data_type(), schema)?
            }
            Expr::BinaryExpr(BinaryExpr {
                left,
                op: Operator::Minus,
                right,
            }) if matches!(right.get_type(schema)?, ArrowType::Timestamp(..)) => {
                let is_left_changed = clamp_operand(left, schema)?;
                clamp_operand(right, schema)? || is_left_changed
            }
            Expr::ScalarFunction(function) if function.name() == "date_part" => {
                match function.args.get_mut(1) {
                    Some(time) => clamp_operand(time, schema)?,
                    None => false,
                }
            }
            _ => false,
        };
        Ok(Transformed::new_transformed(expr, is_changed))
    })
}

/// Whether `interval` can be added to every value of the type `time`, and subtracted from it.
pub(crate) fn is_total_shift(time: &ArrowType, interval: &Expr) -> bool {
    let (months, days) = match interval {
        Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(value)), _) => {
            (value.months, value.days)
        }
        Expr::Literal(ScalarValue::IntervalDayTime(Some(value)), _) => (0, value.days),
        Expr::Literal(ScalarValue::IntervalYearMonth(Some(months)), _) => (*months, 0),
        // The number in `date + 30` becomes nanoseconds, which cover at most 292 years.
        Expr::Cast(outer) if is_cast_to_duration(&outer.expr) => (0, 0),
        _ => return false,
    };

    // Days and months keep the local time, which may not exist on the new date.
    if has_variable_offset(time) {
        return (months, days) == (0, 0);
    }
    months.unsigned_abs() <= MAX_SHIFT.0 && days.unsigned_abs() <= MAX_SHIFT.1
}

/// Whether a cast reads a local time in a zone whose clock changes may skip or repeat it.
pub(crate) fn resolves_local_time(from: &ArrowType, to: &ArrowType) -> bool {
    matches!(from, ArrowType::Date32 | ArrowType::Timestamp(_, None)) && has_variable_offset(to)
}

fn has_variable_offset(ty: &ArrowType) -> bool {
    let ArrowType::Timestamp(_, Some(zone)) = ty else {
        return false;
    };
    &**zone != "UTC" && !zone.starts_with(['+', '-'])
}

fn is_cast_to_duration(expr: &Expr) -> bool {
    matches!(expr, Expr::Cast(inner) if matches!(inner.field.data_type(), ArrowType::Duration(_)))
}

/// The replacement for a date or a timestamp plus or minus an interval. Takes the operands if there
/// is one.
fn replace_shift(binary: &mut BinaryExpr, schema: &DFSchema) -> Result<Option<Expr>> {
    let BinaryExpr { left, op, right } = binary;
    let is_interval = |operand: &Expr| -> Result<bool> {
        Ok(matches!(operand.get_type(schema)?, ArrowType::Interval(_)))
    };
    let (operation, time, interval) = match *op {
        Operator::Plus if is_interval(right)? => (TimeOperation::Add, left, right),
        Operator::Plus if is_interval(left)? => (TimeOperation::Add, right, left),
        Operator::Minus if is_interval(right)? => (TimeOperation::Subtract, left, right),
        _ => return Ok(None),
    };

    let ty = time.get_type(schema)?;
    if !may_be_infinite(time, &ty) || !is_total_shift(&ty, interval) {
        return Ok(None);
    }
    let operands = vec![take(&mut **time), take(&mut **interval)];
    Ok(Some(operation.call(operands)))
}

/// Converts the operand of a cast between dates and timestamps, which leaves nothing for the cast to
/// do. Returns whether it changed anything.
fn convert_operand(value: &mut Expr, to: &ArrowType, schema: &DFSchema) -> Result<bool> {
    if finite_range(to).is_none() {
        return Ok(false);
    }
    let from = value.get_type(schema)?;
    if from == *to || !may_be_infinite(value, &from) || resolves_local_time(&from, to) {
        return Ok(false);
    }

    *value = TimeOperation::Convert(to.clone()).call(vec![take(value)]);
    Ok(true)
}

/// Returns whether it changed anything.
fn clamp_operand(value: &mut Expr, schema: &DFSchema) -> Result<bool> {
    if !may_be_infinite(value, &value.get_type(schema)?) {
        return Ok(false);
    }

    *value = TimeOperation::Clamp.call(vec![take(value)]);
    Ok(true)
}

/// A constant reveals nothing, so it keeps its errors.
fn may_be_infinite(value: &Expr, ty: &ArrowType) -> bool {
    finite_range(ty).is_some() && value.any_column_refs()
}

/// The stored numbers of the finite values. `None` if the type has no others.
fn finite_range(ty: &ArrowType) -> Option<RangeInclusive<i64>> {
    let per_day = match ty {
        ArrowType::Date32 => 1,
        ArrowType::Timestamp(unit, _) if *unit != TimeUnit::Nanosecond => {
            86_400 * per_second(*unit)
        }
        _ => return None,
    };
    Some(*FINITE_DAYS.start() * per_day..=*FINITE_DAYS.end() * per_day)
}

/// Applies `compute`, which returns dates or timestamps, to the finite `times`. The others become
/// `infinity` or `-infinity`.
pub(super) fn saturating(
    times: &ArrayRef,
    compute: impl FnOnce(&ArrayRef) -> Result<ArrayRef>,
) -> Result<ArrayRef> {
    let Some(range) = finite_range(times.data_type()) else {
        return compute(times);
    };
    let numbers = cast(times, &ArrowType::Int64)?;
    let numbers = numbers.as_primitive::<Int64Type>();
    if numbers.values().iter().all(|number| range.contains(number)) {
        return compute(times);
    }

    let results = compute(&clamp(times)?)?;
    // DuckDB and PostgreSQL store infinity as the extremes.
    let infinity = match results.data_type() {
        ArrowType::Date32 => i64::from(i32::MAX),
        _ => i64::MAX,
    };

    let computed = cast(&results, &ArrowType::Int64)?;
    let saturated: Int64Array = numbers
        .iter()
        .zip(computed.as_primitive::<Int64Type>())
        .map(|pair| match pair {
            (Some(number), Some(_)) if !range.contains(&number) => Some(number.signum() * infinity),
            (_, result) => result,
        })
        .collect();
    Ok(cast(&saturated, results.data_type())?)
}

fn clamp(times: &ArrayRef) -> Result<ArrayRef> {
    let Some(range) = finite_range(times.data_type()) else {
        return internal_err!("`{CLAMP_TIME}` takes a date or a timestamp");
    };
    in_unit(times, times.data_type(), |time| {
        Ok(time.clamp(*range.start(), *range.end()))
    })
}

/// Casts finite values. An instant that loses its zone becomes its local time.
fn convert(times: &ArrayRef, to: &ArrowType) -> Result<ArrayRef> {
    let (ArrowType::Timestamp(unit, Some(zone)), ArrowType::Timestamp(_, None)) =
        (times.data_type(), to)
    else {
        return Ok(cast(times, to)?);
    };

    let (zone, ticks) = (parse_zone(zone)?, per_second(*unit));
    let local = in_unit(times, &ArrowType::Timestamp(*unit, None), |instant| {
        subtract(instant, -offset_at(instant, zone, ticks)?, ticks)
    })?;
    Ok(cast(&local, to)?)
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum TimeOperation {
    Add,
    Subtract,
    Convert(ArrowType),
    Clamp,
}

impl TimeOperation {
    /// `args` are the date or the timestamp, and then any interval.
    fn call(self, args: Vec<Expr>) -> Expr {
        let function = TimeFunction {
            operation: self,
            signature: Signature::variadic_any(Volatility::Immutable),
        };
        ScalarUDF::new_from_impl(function).call(args)
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct TimeFunction {
    operation: TimeOperation,
    signature: Signature,
}

impl ScalarUDFImpl for TimeFunction {
    fn name(&self) -> &str {
        match self.operation {
            TimeOperation::Add => ADD_INTERVAL,
            TimeOperation::Subtract => SUBTRACT_INTERVAL,
            TimeOperation::Convert(_) => CONVERT_TIME,
            TimeOperation::Clamp => CLAMP_TIME,
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        match (&self.operation, args.first()) {
            (TimeOperation::Convert(ty), _) | (_, Some(ty)) => Ok(ty.clone()),
            (_, None) => internal_err!("`{}` needs arguments", self.name()),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        strict_field(self, &args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [times, others @ ..] = args.args.as_slice() else {
            return internal_err!("`{}` needs arguments", self.name());
        };
        let is_scalar = all_scalar(&args);
        let rows = if is_scalar { 1 } else { args.number_rows };
        let times = times.to_array(rows)?;

        let results = match (&self.operation, others) {
            (TimeOperation::Clamp, []) => clamp(&times)?,
            (TimeOperation::Convert(to), []) => saturating(&times, |finite| convert(finite, to))?,
            (TimeOperation::Add, [interval]) => saturating(&times, |finite| {
                apply(
                    &ColumnarValue::Array(Arc::clone(finite)),
                    interval,
                    numeric::add,
                )?
                .into_array(rows)
            })?,
            (TimeOperation::Subtract, [interval]) => saturating(&times, |finite| {
                apply(
                    &ColumnarValue::Array(Arc::clone(finite)),
                    interval,
                    numeric::sub,
                )?
                .into_array(rows)
            })?,
            _ => return internal_err!("`{}` has the wrong arguments", self.name()),
        };
        columnar(results, is_scalar)
    }
}
