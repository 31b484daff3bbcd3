//! Formats intervals in PostgreSQL's
//! [default style](https://www.postgresql.org/docs/current/datatype-datetime.html#DATATYPE-INTERVAL-OUTPUT),
//! such as `1 year 2 mons 3 days 04:05:06.5`.

use crate::calendar::per_second;
use arrow::array::{Array, AsArray, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType as ArrowType, Int64Type, IntervalMonthDayNanoType, IntervalUnit};
use arrow::error::ArrowError;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Whether the type is an interval, or a difference of timestamps.
#[must_use]
pub fn is_interval(ty: &ArrowType) -> bool {
    matches!(ty, ArrowType::Interval(_) | ArrowType::Duration(_))
}

/// Formats all values.
///
/// # Errors
/// Unless their type [is an interval](is_interval).
pub fn interval_texts(values: &dyn Array) -> Result<StringViewArray, ArrowError> {
    let texts: StringViewArray = if let ArrowType::Duration(unit) = values.data_type() {
        let per_day = 86_400 * per_second(*unit);
        let nanos_per_unit = NANOS_PER_SECOND / per_second(*unit);
        let text = |length: i64| format(0, length / per_day, length % per_day * nanos_per_unit);

        let lengths = cast(values, &ArrowType::Int64)?;
        let lengths = lengths.as_primitive::<Int64Type>().iter();
        lengths.map(|length| length.map(text)).collect()
    } else {
        let intervals = cast(values, &ArrowType::Interval(IntervalUnit::MonthDayNano))?;
        let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>().iter();
        intervals
            .map(|it| it.map(|it| format(it.months.into(), it.days.into(), it.nanoseconds)))
            .collect()
    };
    Ok(texts)
}

fn format(months: i64, days: i64, nanos: i64) -> String {
    let mut parts = Vec::new();
    let mut follows_negative = false;
    let mut sign = |value: i64| {
        let sign = match (value < 0, follows_negative) {
            (true, _) => "-",
            (false, true) => "+",
            (false, false) => "",
        };
        follows_negative = value < 0;
        sign
    };

    for (count, unit) in [(months / 12, "year"), (months % 12, "mon"), (days, "day")] {
        if count != 0 {
            let plural = if count == 1 { "" } else { "s" };
            parts.push(format!("{}{} {unit}{plural}", sign(count), count.abs()));
        }
    }

    if nanos != 0 || parts.is_empty() {
        let seconds = (nanos / NANOS_PER_SECOND).abs();
        let fraction = format!(".{:09}", (nanos % NANOS_PER_SECOND).abs());
        parts.push(format!(
            "{}{:02}:{:02}:{:02}{}",
            sign(nanos),
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60,
            fraction.trim_end_matches('0').trim_end_matches('.')
        ));
    }
    parts.join(" ")
}
