//! Formats historical timestamps whose UTC offset is not a whole minute, such as Paris at 9 minutes
//! and 21 seconds.
//!
//! ISO 8601 offsets have no seconds, so the offset is rounded. The local time must be adjusted to
//! match, or the text would denote a different instant.

use arrow::array::{ArrayRef, AsArray, Int64Array};
use arrow::compute::{cast, min};
use arrow::datatypes::{DataType, Int64Type};
use arrow::error::ArrowError;
use chrono::{DateTime, Offset as _, TimeZone as _};
use chrono_tz::Tz;
use runi_io::calendar;

/// All offsets have whole minutes since 1972-01-07. This is the start of 1973, in seconds since 1970.
const WHOLE_MINUTES: i64 = 94_694_400;

/// Shifts historical timestamps so that their text, with a rounded offset, denotes the original
/// instant.
pub(super) fn for_text(column: ArrayRef) -> Result<ArrayRef, ArrowError> {
    let DataType::Timestamp(unit, Some(zone)) = column.data_type() else {
        return Ok(column);
    };
    let Ok(zone) = zone.parse::<Tz>() else {
        return Ok(column);
    };
    let per_second = calendar::per_second(*unit);
    let values = cast(&column, &DataType::Int64)?;
    let values: &Int64Array = values.as_primitive();
    if min(values).is_none_or(|first| first.div_euclid(per_second) >= WHOLE_MINUTES) {
        return Ok(column);
    }
    let changed = values.unary::<_, Int64Type>(|value| {
        value.saturating_sub(excess(value.div_euclid(per_second), zone) * per_second)
    });
    cast(&changed, column.data_type())
}

/// The difference between the offset of a time and the rounded one, in seconds.
fn excess(seconds: i64, zone: Tz) -> i64 {
    let Some(at) = DateTime::from_timestamp(seconds, 0).filter(|_| seconds < WHOLE_MINUTES) else {
        return 0;
    };
    let offset = i64::from(
        zone.offset_from_utc_datetime(&at.naive_utc())
            .fix()
            .local_minus_utc(),
    );
    offset - (offset.abs() + 30) / 60 * 60 * offset.signum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::TimestampMicrosecondArray;
    use arrow::util::display::array_value_to_string;
    use std::sync::Arc;

    #[test]
    fn old_times_keep_their_meaning() {
        for (zone, time, text) in [
            (
                "Europe/Paris",
                "1900-01-01T00:00:00Z",
                "1900-01-01T00:09:00+00:09",
            ),
            (
                "America/New_York",
                "1880-01-01T00:00:00Z",
                "1879-12-31T19:04:00-04:56",
            ),
            (
                "Asia/Kolkata",
                "1900-01-01T00:00:00Z",
                "1900-01-01T05:21:00+05:21",
            ),
            (
                "Europe/Paris",
                "2024-07-01T00:00:00Z",
                "2024-07-01T02:00:00+02:00",
            ),
        ] {
            let micros = DateTime::parse_from_rfc3339(time)
                .unwrap()
                .timestamp_micros();
            let column: ArrayRef = Arc::new(
                TimestampMicrosecondArray::from(vec![Some(micros), None]).with_timezone(zone),
            );

            let written = for_text(column).unwrap();
            assert_eq!(array_value_to_string(&written, 0).unwrap(), text);
            assert_eq!(
                DateTime::parse_from_rfc3339(text)
                    .unwrap()
                    .timestamp_micros(),
                micros
            );
            assert!(written.is_null(1));
        }
    }
}
