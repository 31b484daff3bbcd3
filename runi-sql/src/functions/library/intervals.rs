//! `interval * number` and `interval / number`, as in PostgreSQL.

use super::kernel::ValueKind::{Float, Interval};
use super::kernel::{Kernel, required};
use super::units::DAY;
use arrow::array::{ArrayRef, AsArray, IntervalMonthDayNanoArray};
use arrow::compute::try_binary;
use arrow::datatypes::{Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType};
use arrow::error::ArrowError;
use datafusion::common::Result;
use std::sync::Arc;

pub(super) const KERNELS: &[Kernel] = &[MULTIPLY, DIVIDE];

pub(crate) const MULTIPLY: Kernel = Kernel {
    name: "multiply_interval",
    parameters: &[Interval, Float],
    optional: 0,
    result: Interval,
    adds_nulls: false,
    evaluate: |args| scale_all(args, |field, factor| Ok(field * factor)),
};

pub(crate) const DIVIDE: Kernel = Kernel {
    name: "divide_interval",
    parameters: &[Interval, Float],
    optional: 0,
    result: Interval,
    adds_nulls: false,
    evaluate: |args| {
        scale_all(args, |field, divisor| match divisor {
            0.0 => Err(ArrowError::DivideByZero),
            _ => Ok(field / divisor),
        })
    },
};

type Operation = fn(f64, f64) -> Result<f64, ArrowError>;

fn scale_all(args: &[ArrayRef], operation: Operation) -> Result<ArrayRef> {
    let [intervals, numbers] = required(args)?;
    let scaled: IntervalMonthDayNanoArray = try_binary(
        intervals.as_primitive::<IntervalMonthDayNanoType>(),
        numbers.as_primitive::<Float64Type>(),
        |interval, number| scale(interval, |field| operation(field, number)),
    )?;
    Ok(Arc::new(scaled))
}

/// A fraction of a month becomes days, at 30 per month, and a fraction of a day becomes microseconds. A
/// float holds the microseconds of 285 years exactly.
fn scale(
    interval: IntervalMonthDayNano,
    apply: impl Fn(f64) -> Result<f64, ArrowError>,
) -> Result<IntervalMonthDayNano, ArrowError> {
    let months = apply(interval.months.into())?;
    // Without rounding, a third of a month would be slightly less than ten days.
    let days = apply(interval.days.into())? + (months.fract() * 30e6).round() / 1e6;
    let micros = apply(interval.nanoseconds as f64 / 1e3)? + days.fract() * DAY as f64;

    let overflow = || ArrowError::ArithmeticOverflow("an interval is too long".to_owned());
    let whole = |number: f64| match number.abs() < 9.1e15 {
        true => Ok(number as i64),
        false => Err(overflow()),
    };
    let field = |number| i32::try_from(whole(number)?).map_err(|_| overflow());
    Ok(IntervalMonthDayNano::new(
        field(months)?,
        field(days)?,
        whole(micros.round())? * 1_000,
    ))
}
