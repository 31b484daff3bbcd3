//! The offsets of `range` frames, as in
//! `over (order by day range between 6 preceding and current row)`.
//!
//! DataFusion converts an offset to the type of the column. So `6` becomes six months for a date,
//! `0.005` becomes `0.01` for a price, and `200` becomes unbounded for an `int8`.

use crate::messages::rejected;
use arrow::datatypes::{DataType as ArrowType, IntervalUnit, TimeUnit};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{ExprSchemable, WindowFrame, WindowFrameBound, cast};
use runi_io::types::type_name;

const DAY: i64 = 86_400_000_000_000;

/// Gives the offsets a form that DataFusion converts correctly. If the type of the column is too
/// small for one, casts the column in `order by`. Returns whether it changed anything.
///
/// # Errors
/// When an offset cannot be added to the values of the column.
pub(super) fn correct_range_offsets(
    window: &mut WindowFunction,
    schema: &DFSchema,
) -> Result<bool> {
    let params = &mut window.params;
    let [key] = params.order_by.as_mut_slice() else {
        return Ok(false);
    };
    let offsets = offsets(&mut params.window_frame);
    if offsets.is_empty() {
        return Ok(false);
    }
    let ty = key.expr.get_type(schema)?;
    let mut wider = None;
    for offset in offsets {
        wider = correct(offset, &ty)?.or(wider);
    }
    if let Some(wider) = wider {
        key.expr = cast(std::mem::take(&mut key.expr), wider);
    }
    Ok(true)
}

/// Corrects an offset for a column of this type. Returns another type if the column needs one.
fn correct(offset: &mut String, ty: &ArrowType) -> Result<Option<ArrowType>> {
    let is_number = offset.parse::<f64>().is_ok();
    match ty {
        ArrowType::Date32 if is_number => offset.push_str(" days"),
        ArrowType::Date32 if nanoseconds(offset)? % DAY != 0 => {
            return Ok(Some(ArrowType::Timestamp(TimeUnit::Microsecond, None)));
        }
        ArrowType::Date32 => {}
        ArrowType::Timestamp(..) if !is_number => {}
        ArrowType::Timestamp(..) => {
            return rejected(
                format!(
                    "the offset `{offset}` has no unit, but the window is ordered by a timestamp"
                ),
                format!("write an interval, such as `range interval '{offset} days' preceding`"),
            );
        }
        ArrowType::Time64(TimeUnit::Microsecond) if !is_number => {
            *offset = (nanoseconds(offset)? / 1_000).to_string();
            return Ok(Some(ArrowType::Int64));
        }
        ty if ty.is_numeric() && is_number => {
            *offset = truncated(offset, ty);

            // DataFusion also misplaces an edge that is outside of the range of an integer type.
            if ty.is_integer() || ScalarValue::try_from_string(offset.clone(), ty).is_err() {
                return Ok(wider_type(ty));
            }
        }
        other => {
            return rejected(
                format!(
                    "the offset `{offset}` does not fit a window that is ordered by a `{}`",
                    type_name(other)
                ),
                "order by a number, a date or a timestamp, or count rows, as in `rows 1 preceding`",
            );
        }
    }

    Ok(None)
}

/// The offsets of a `range` frame, which the planner leaves as text.
fn offsets(frame: &mut WindowFrame) -> Vec<&mut String> {
    let offset = |bound| match bound {
        &mut (WindowFrameBound::Preceding(ScalarValue::Utf8(Some(ref mut offset)))
        | WindowFrameBound::Following(ScalarValue::Utf8(Some(ref mut offset)))) => Some(offset),
        _ => None,
    };
    [&mut frame.start_bound, &mut frame.end_bound]
        .into_iter()
        .filter_map(offset)
        .collect()
}

/// The part of an interval that is shorter than a day.
fn nanoseconds(interval: &str) -> Result<i64> {
    match ScalarValue::try_from_string(
        interval.to_owned(),
        &ArrowType::Interval(IntervalUnit::MonthDayNano),
    )? {
        ScalarValue::IntervalMonthDayNano(Some(interval)) => Ok(interval.nanoseconds),
        _ => Ok(0),
    }
}

/// Cuts off the digits that the values of the column do not have. The frame has the same rows.
fn truncated(offset: &str, ty: &ArrowType) -> String {
    let scale = match ty {
        ArrowType::Decimal128(_, scale) => usize::try_from(*scale).unwrap_or(0),
        ty if ty.is_integer() => 0,
        _ => return offset.to_owned(),
    };
    match offset.split_once('.') {
        Some((whole, _)) if scale == 0 => if whole.is_empty() { "0" } else { whole }.to_owned(),
        Some((whole, fraction)) => format!("{whole}.{}", fraction.get(..scale).unwrap_or(fraction)),
        None => offset.to_owned(),
    }
}

/// A type with the same values and larger ones.
fn wider_type(ty: &ArrowType) -> Option<ArrowType> {
    match ty {
        ArrowType::Int64 | ArrowType::UInt64 => Some(ArrowType::Decimal128(38, 0)),
        ArrowType::Decimal128(_, scale) => Some(ArrowType::Decimal128(38, *scale)),
        ty if ty.is_integer() => Some(ArrowType::Int64),
        _ => None,
    }
}
