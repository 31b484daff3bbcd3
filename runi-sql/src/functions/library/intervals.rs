//! Scales intervals and carries their fields over, as in PostgreSQL.

use super::kernel::ValueKind::{Float, Interval};
use super::kernel::{Kernel, required};
use super::units::DAY;
use arrow::array::{ArrayRef, AsArray, IntervalMonthDayNanoArray};
use arrow::compute::try_binary;
use arrow::datatypes::{Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType};
use arrow::error::ArrowError;
use datafusion::common::Result;
use std::sync::Arc;

const NANOS_PER_DAY: i128 = DAY as i128 * 1_000;
const DAYS_PER_MONTH: i128 = 30;

pub(super) const KERNELS: &[Kernel] = &[
    MULTIPLY,
    DIVIDE,
    JUSTIFY_HOURS,
    Kernel {
        name: "justify_days",
        evaluate: |args| justify_all(args, justify_days),
        ..JUSTIFY_HOURS
    },
    Kernel {
        name: "justify_interval",
        evaluate: |args| {
            justify_all(args, |[months, days, nanos]| {
                justify_days(justify_hours([0, months * DAYS_PER_MONTH + days, nanos]))
            })
        },
        ..JUSTIFY_HOURS
    },
];

const JUSTIFY_HOURS: Kernel = Kernel {
    name: "justify_hours",
    parameters: &[Interval],
    optional: 0,
    result: Interval,
    adds_nulls: false,
    evaluate: |args| justify_all(args, justify_hours),
};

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

/// Months, days and nanoseconds.
type Fields = [i128; 3];

fn justify_hours([months, days, nanos]: Fields) -> Fields {
    let nanos = days * NANOS_PER_DAY + nanos;
    [months, nanos / NANOS_PER_DAY, nanos % NANOS_PER_DAY]
}

fn justify_days([months, days, nanos]: Fields) -> Fields {
    let days = months * DAYS_PER_MONTH + days;
    [days / DAYS_PER_MONTH, days % DAYS_PER_MONTH, nanos]
}

fn justify_all(args: &[ArrayRef], justify: fn(Fields) -> Fields) -> Result<ArrayRef> {
    let [intervals] = required(args)?;
    let justified = |it: IntervalMonthDayNano| {
        let fields = [it.months.into(), it.days.into(), it.nanoseconds.into()];
        let [months, days, nanos] = justify(fields);
        let (months, days) = (months.try_into().ok()?, days.try_into().ok()?);
        Some(IntervalMonthDayNano::new(
            months,
            days,
            nanos.try_into().ok()?,
        ))
    };

    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let results: IntervalMonthDayNanoArray =
        intervals.try_unary(|it| justified(it).ok_or_else(overflow))?;
    Ok(Arc::new(results))
}

fn overflow() -> ArrowError {
    ArrowError::ArithmeticOverflow("an interval is too long".to_owned())
}
