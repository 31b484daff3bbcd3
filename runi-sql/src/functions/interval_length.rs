//! Interval comparison.
//!
//! DataFusion compares months, then days, then the rest, so `interval '25 hours' < interval '1
//! day'`. It also converts timestamp differences to nanoseconds, which overflow after 292 years.
//! Runi compares intervals by length; as in PostgreSQL, a month is 30 days and a day is 24 hours.

use super::shared::conversion;
use arrow::array::{ArrayRef, AsArray, Decimal128Array};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType as ArrowType, Int64Type, IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
};
use datafusion::common::Result;
use datafusion::logical_expr::{Expr, ScalarUDF};
use std::sync::{Arc, LazyLock};

pub(crate) const INTERVAL_LENGTH: &str = "interval_length";

const DAY: i128 = 86_400_000_000_000;

/// The length of an interval or of a difference of timestamps.
pub(crate) fn length(interval: Expr) -> Expr {
    static FUNCTION: LazyLock<ScalarUDF> =
        LazyLock::new(|| conversion(INTERVAL_LENGTH, ArrowType::Decimal128(38, 0), lengths));
    FUNCTION.call(vec![interval])
}

fn lengths(values: &ArrayRef) -> Result<ArrayRef> {
    Ok(Arc::new(
        nanoseconds(values)?.with_precision_and_scale(38, 0)?,
    ))
}

fn nanoseconds(values: &ArrayRef) -> Result<Decimal128Array> {
    if let ArrowType::Duration(unit) = values.data_type() {
        let unit = match unit {
            TimeUnit::Second => 1_000_000_000,
            TimeUnit::Millisecond => 1_000_000,
            TimeUnit::Microsecond => 1_000,
            TimeUnit::Nanosecond => 1,
        };
        let numbers = cast(values, &ArrowType::Int64)?;
        return Ok(numbers
            .as_primitive::<Int64Type>()
            .iter()
            .map(|number| number.map(|number| i128::from(number) * unit))
            .collect());
    }

    let intervals = cast(values, &ArrowType::Interval(IntervalUnit::MonthDayNano))?;
    let length = |interval| {
        let (months, days, nanoseconds) = IntervalMonthDayNanoType::to_parts(interval);
        (i128::from(months) * 30 + i128::from(days)) * DAY + i128::from(nanoseconds)
    };

    Ok(intervals
        .as_primitive::<IntervalMonthDayNanoType>()
        .iter()
        .map(|interval| interval.map(length))
        .collect())
}
