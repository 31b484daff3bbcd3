//! The difference of two timestamps as an interval with days, hours, minutes and seconds, as in
//! PostgreSQL.
//!
//! DataFusion returns a number of microseconds. Its conversion to an interval has no days, and the
//! parts of the number are totals: the minutes of three hours would be 180.

use super::shared::conversion;
use arrow::array::{ArrayRef, AsArray, IntervalMonthDayNanoArray};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType as ArrowType, Int64Type, IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
};
use datafusion::common::{DFSchema, DataFusionError, Result, internal_err};
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF};
use std::sync::{Arc, LazyLock};

pub(crate) const TO_INTERVAL: &str = "to_interval";

const INTERVAL: ArrowType = ArrowType::Interval(IntervalUnit::MonthDayNano);

/// Casts an expression. Differences of timestamps become intervals with days.
pub(crate) fn cast_to(expr: Expr, ty: &ArrowType, schema: &DFSchema) -> Result<Expr> {
    let is_difference = *ty == INTERVAL && matches!(expr.get_type(schema)?, ArrowType::Duration(_));
    if is_difference {
        Ok(to_interval(expr))
    } else {
        expr.cast_to(ty, schema)
    }
}

pub(crate) fn to_interval(difference: Expr) -> Expr {
    static FUNCTION: LazyLock<ScalarUDF> =
        LazyLock::new(|| conversion(TO_INTERVAL, INTERVAL, intervals));
    FUNCTION.call(vec![difference])
}

fn intervals(differences: &ArrayRef) -> Result<ArrayRef> {
    let per_second: i64 = match differences.data_type() {
        ArrowType::Duration(TimeUnit::Second) => 1,
        ArrowType::Duration(TimeUnit::Millisecond) => 1_000,
        ArrowType::Duration(TimeUnit::Microsecond) => 1_000_000,
        ArrowType::Duration(TimeUnit::Nanosecond) => 1_000_000_000,
        other => return internal_err!("`{TO_INTERVAL}` does not accept {other}"),
    };

    let numbers = cast(differences, &ArrowType::Int64)?;
    let interval = |number: i64| {
        let per_day = 86_400 * per_second;
        let days = i32::try_from(number / per_day)
            .map_err(|_| DataFusionError::Execution("an interval overflow".to_owned()))?;
        Ok(IntervalMonthDayNanoType::make_value(
            0,
            days,
            number % per_day * (1_000_000_000 / per_second),
        ))
    };

    let values = numbers
        .as_primitive::<Int64Type>()
        .iter()
        .map(|number| number.map(interval).transpose());
    Ok(Arc::new(
        values.collect::<Result<IntervalMonthDayNanoArray>>()?,
    ))
}
