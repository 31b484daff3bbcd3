//! Guards against values that have no text form.
//!
//! Arrow can hold dates and times that it cannot format, such as DuckDB's `infinity`. Its JSON
//! writer and `array_value_to_string` then return the error message as if it were the value.

use crate::batches::rows_containing;
use crate::calendar::per_second;
use crate::interval_text::{interval_texts, is_interval};
use arrow::array::{Array, AsArray};
use arrow::buffer::BooleanBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use chrono::NaiveDate;
use std::ops::RangeInclusive;

const SECONDS_PER_DAY: i64 = 86_400;

/// A date or time that cannot be formatted. The message does not include the value.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} contains a date or time that is out of range, such as `infinity`",
    column.as_ref().map_or_else(|| "a value".to_owned(), |name| format!("column `{name}`"))
)]
pub struct OutOfRange {
    column: Option<String>,
}

impl From<OutOfRange> for ArrowError {
    fn from(error: OutOfRange) -> Self {
        Self::ExternalError(Box::new(error))
    }
}

/// Formats one value as Arrow does, and an interval as PostgreSQL does.
///
/// # Errors
/// When the value, or a part of it, cannot be formatted.
pub fn value_to_string(array: &dyn Array, row: usize) -> Result<String, ArrowError> {
    let value = array.slice(row, 1);
    check_range(None, &value)?;
    if is_interval(value.data_type()) {
        return Ok(interval_texts(&value)?.iter().flatten().collect());
    }

    let options = FormatOptions::new().with_display_error(false);
    let formatter = ArrayFormatter::try_new(array, &options)?;
    formatter.value(row).try_to_string()
}

/// Checks that all dates and times can be formatted, at any depth. `column` names the array in the
/// error.
///
/// # Errors
/// When one of them is out of range.
pub fn check_range(column: Option<&str>, array: &dyn Array) -> Result<(), OutOfRange> {
    match rows_containing(array, &out_of_range) {
        Some(rows) if rows.count_set_bits() > 0 => Err(OutOfRange {
            column: column.map(str::to_owned),
        }),
        _ => Ok(()),
    }
}

/// The dates or times that cannot be formatted. `None` for arrays of other types. The bits of null
/// rows are undefined.
pub fn out_of_range(array: &dyn Array) -> Option<BooleanBuffer> {
    let range = formattable_range(array.data_type())?;
    let numbers = match array.data_type() {
        DataType::Date32 | DataType::Time32(_) => {
            cast(&cast(array, &DataType::Int32).ok()?, &DataType::Int64)
        }
        _ => cast(array, &DataType::Int64),
    };
    let numbers = numbers.ok()?;
    let numbers = numbers.as_primitive::<Int64Type>();

    Some(BooleanBuffer::collect_bool(numbers.len(), |row| {
        !range.contains(&numbers.value(row))
    }))
}

/// The range of the numbers that store a date or time type.
fn formattable_range(ty: &DataType) -> Option<RangeInclusive<i64>> {
    // The margin leaves room for the offset of a time zone.
    let days = |date: NaiveDate| (date - NaiveDate::default()).num_days();
    let dates = |per_day: i64| {
        let (first, last) = (days(NaiveDate::MIN) + 1, days(NaiveDate::MAX) - 1);
        first.saturating_mul(per_day)..=last.saturating_mul(per_day)
    };

    match ty {
        DataType::Date32 => Some(dates(1)),
        DataType::Date64 => Some(dates(SECONDS_PER_DAY * 1_000)),
        DataType::Timestamp(unit, _) => Some(dates(SECONDS_PER_DAY * per_second(*unit))),
        DataType::Time32(unit) | DataType::Time64(unit) => {
            Some(0..=SECONDS_PER_DAY * per_second(*unit) - 1)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, Int32Array, Int64Array, ListArray};
    use arrow::datatypes::{Date32Type, TimeUnit};
    use std::sync::Arc;

    #[test]
    fn exactly_the_values_in_range_are_formatted() {
        for ty in [
            DataType::Date32,
            DataType::Time32(TimeUnit::Millisecond),
            DataType::Time64(TimeUnit::Microsecond),
            DataType::Timestamp(TimeUnit::Microsecond, None),
            DataType::Timestamp(TimeUnit::Second, Some("+14:00".into())),
            DataType::Timestamp(TimeUnit::Millisecond, Some("-12:00".into())),
        ] {
            let (first, last) = formattable_range(&ty).unwrap().into_inner();
            let numbers = [first - 1, first, last, last + 1];
            let numbers: ArrayRef = match ty.primitive_width() {
                Some(4) => Arc::new(Int32Array::from_iter_values(numbers.map(|n| n as i32))),
                _ => Arc::new(Int64Array::from_iter_values(numbers)),
            };
            let values = cast(&numbers, &ty).unwrap();

            let formatted = [0, 1, 2, 3].map(|row| value_to_string(&values, row).is_ok());
            assert_eq!(formatted, [false, true, true, false], "{ty}");
        }
    }

    #[test]
    fn nested_values_count_only_for_their_own_row() {
        let lists = ListArray::from_iter_primitive::<Date32Type, _, _>([
            Some(vec![Some(0), None]),
            Some(vec![Some(i32::MAX)]),
        ]);

        assert!(check_range(None, &lists.slice(0, 1)).is_ok());
        assert_eq!(
            check_range(Some("days"), &lists).unwrap_err().to_string(),
            "column `days` contains a date or time that is out of range, such as `infinity`"
        );
        assert!(crate::json::encode(&lists).is_err());
    }
}
