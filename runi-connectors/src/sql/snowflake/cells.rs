//! Converts the columns of a result to text. The server picks the narrowest representation for each
//! chunk, and does not use Arrow's decimal and time types.

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, Int64Array, StringArray, StringBuilder, StructArray,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Int64Type};
use chrono::DateTime;
use std::fmt::Write as _;

const NANOSECONDS: i64 = 1_000_000_000;

/// Converts a column with the Snowflake type `ty` and this `scale`. Returns `None` if its Arrow
/// layout does not fit that type.
pub(super) fn to_text(values: &ArrayRef, ty: &str, scale: i64) -> Option<BinaryArray> {
    let texts = match (ty, values.data_type()) {
        (_, DataType::Binary) => return values.as_binary_opt().cloned(),
        // The integer is the unscaled value.
        ("fixed", stored) if stored.is_integer() && scale > 0 => {
            let units = integers(values)?.unary::<_, Decimal128Type>(i128::from);
            cast(
                &units
                    .with_precision_and_scale(38, i8::try_from(scale).ok()?)
                    .ok()?,
                &DataType::Utf8,
            )
            .ok()?
        }
        ("time" | "timestamp_ntz" | "timestamp_ltz" | "timestamp_tz", _) => {
            return times(values, ty, scale).map(BinaryArray::from);
        }
        _ => cast(values, &DataType::Utf8).ok()?,
    };
    texts.as_string_opt::<i32>().cloned().map(BinaryArray::from)
}

fn integers(values: &ArrayRef) -> Option<Int64Array> {
    cast(values, &DataType::Int64)
        .ok()?
        .as_primitive_opt::<Int64Type>()
        .cloned()
}

/// A time is a number of units since 1970 or since midnight. If that could overflow, it has seconds
/// and nanoseconds. `timestamp_tz` also has its offset, but the numbers are in UTC already.
fn times(values: &ArrayRef, ty: &str, scale: i64) -> Option<StringArray> {
    let (first, fractions) = match values.as_struct_opt().map(StructArray::columns) {
        None => (values, None),
        Some([units, _offset]) if ty == "timestamp_tz" => (units, None),
        Some([seconds, fractions, ..]) => (seconds, Some(integers(fractions)?)),
        Some(_) => return None,
    };
    let first = integers(first)?;
    let per_second = if fractions.is_some() {
        1
    } else {
        10_i64.pow(u32::try_from(scale).ok().filter(|scale| *scale <= 9)?)
    };

    let mut texts = StringBuilder::new();
    for row in 0..values.len() {
        if values.is_null(row) || first.is_null(row) {
            texts.append_null();
            continue;
        }

        let units = first.value(row);
        let fraction = fractions.as_ref().map_or(
            units.rem_euclid(per_second) * (NANOSECONDS / per_second),
            |it| it.value(row),
        );
        let seconds = units
            .div_euclid(per_second)
            .saturating_add(fraction.div_euclid(NANOSECONDS));
        let time = DateTime::from_timestamp(
            seconds,
            u32::try_from(fraction.rem_euclid(NANOSECONDS)).ok()?,
        )
        .map(|time| time.naive_utc());

        match (time, ty) {
            // No field accepts this text, so the row is quarantined.
            (None, _) => write!(texts, "{seconds} seconds after 1970"),
            (Some(time), "time") => write!(texts, "{}", time.time()),
            (Some(time), "timestamp_ntz") => write!(texts, "{time}"),
            (Some(time), _) => write!(texts, "{time}Z"),
        }
        .ok()?;
        texts.append_value("");
    }
    Some(texts.finish())
}
