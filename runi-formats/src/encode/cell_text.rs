//! Formats cells as Arrow does, with fast paths for numbers, booleans, dates and timestamps.

use super::EncodeError;
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int64Array, LargeStringArray, StringArray,
    StringViewArray,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, FieldRef};
use arrow::json::writer::{EncoderOptions, NullableEncoder, make_encoder};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use runi_io::calendar;
use runi_io::interval_text::{interval_texts, is_interval};

/// The characters that can occur in formatted numbers, booleans, dates and times.
pub(crate) const PLAIN: &[u8] = b"0123456789+-.:TZaeflrstu";

/// Converts the cells of one column to text.
pub(crate) enum ColumnFormatter<'a> {
    Text(&'a StringArray),
    LargeText(&'a LargeStringArray),
    /// The texts of intervals.
    Intervals(StringViewArray),
    /// Numbers, dates, times and bytes.
    Scalar(Option<FastFormatter<'a>>, ArrayFormatter<'a>),
    /// Lists, structs and maps.
    Json(NullableEncoder<'a>),
}

/// The types that Arrow's formatter is slow for.
pub(crate) enum FastFormatter<'a> {
    Boolean(&'a BooleanArray),
    Integer(Int64Array),
    Decimal {
        values: &'a [i128],
        scale: usize,
    },
    Time {
        values: Int64Array,
        per_second: i64,
        suffix: &'static [u8],
    },
    /// In days since 1970.
    Date(Int64Array),
}

impl<'a> ColumnFormatter<'a> {
    pub(crate) fn new(
        field: &'a FieldRef,
        column: &'a ArrayRef,
        format_options: &FormatOptions<'a>,
        json: &'a EncoderOptions,
    ) -> Result<Self, EncodeError> {
        Ok(match column.data_type() {
            DataType::Utf8 => Self::Text(column.as_string()),
            DataType::LargeUtf8 => Self::LargeText(column.as_string()),
            ty if is_interval(ty) => Self::Intervals(interval_texts(column)?),
            ty if ty.is_nested() => Self::Json(make_encoder(field, column.as_ref(), json)?),
            _ => Self::Scalar(
                FastFormatter::new(column)?,
                ArrayFormatter::try_new(column.as_ref(), format_options)?,
            ),
        })
    }

    /// Whether all values format to [`PLAIN`] characters.
    pub(crate) fn are_plain(&self) -> bool {
        matches!(self, Self::Scalar(Some(_), _))
    }

    /// Appends a non-null cell to `text`. Returns `false` if it cannot be formatted.
    pub(crate) fn write(&mut self, row: usize, text: &mut Vec<u8>) -> bool {
        match self {
            Self::Text(values) => text.extend_from_slice(values.value(row).as_bytes()),
            Self::Intervals(values) => text.extend_from_slice(values.value(row).as_bytes()),
            Self::LargeText(values) => text.extend_from_slice(values.value(row).as_bytes()),
            Self::Scalar(fast, values) => {
                if !fast.as_ref().is_some_and(|fast| fast.write(row, text)) {
                    return values.value(row).write(&mut Utf8Writer(text)).is_ok();
                }
            }
            Self::Json(values) => values.encode(row, text),
        }
        true
    }
}

/// `write!` into bytes would panic on a value that cannot be formatted, such as an infinite date.
struct Utf8Writer<'a>(&'a mut Vec<u8>);

impl std::fmt::Write for Utf8Writer<'_> {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        self.0.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

impl<'a> FastFormatter<'a> {
    fn new(column: &'a ArrayRef) -> Result<Option<Self>, EncodeError> {
        let numbers = || -> Result<Int64Array, EncodeError> {
            Ok(cast(column, &DataType::Int64)?.as_primitive().clone())
        };

        Ok(match column.data_type() {
            DataType::Boolean => Some(Self::Boolean(column.as_boolean())),
            ty if ty.is_integer() && *ty != DataType::UInt64 => Some(Self::Integer(numbers()?)),
            DataType::Decimal128(_, scale) => {
                usize::try_from(*scale).ok().map(|scale| Self::Decimal {
                    values: column.as_primitive::<Decimal128Type>().values(),
                    scale,
                })
            }
            DataType::Date32 => Some(Self::Date(numbers()?)),
            DataType::Timestamp(unit, zone) => {
                let per_second = calendar::per_second(*unit);
                let suffix: Option<&[u8]> = match zone.as_deref() {
                    None => Some(b""),
                    Some("UTC") => Some(b"Z"),
                    Some(_) => None,
                };
                suffix
                    .map(|suffix| {
                        numbers().map(|values| Self::Time {
                            values,
                            per_second,
                            suffix,
                        })
                    })
                    .transpose()?
            }
            _ => None,
        })
    }

    /// Returns `false` to fall back to Arrow's formatter.
    fn write(&self, row: usize, text: &mut Vec<u8>) -> bool {
        match self {
            Self::Boolean(values) => {
                text.extend_from_slice(if values.value(row) { b"true" } else { b"false" })
            }
            Self::Integer(values) => number(values.value(row), text),
            Self::Decimal { values, scale } => match values.get(row) {
                Some(value) => decimal(*value, *scale, text),
                None => return false,
            },
            Self::Date(values) => {
                return time(values.value(row).saturating_mul(86_400), 0, text, None);
            }
            Self::Time {
                values,
                per_second,
                suffix,
            } => {
                let value = values.value(row);
                let fraction = value.rem_euclid(*per_second) * (1_000_000_000 / per_second);
                return time(value.div_euclid(*per_second), fraction, text, Some(suffix));
            }
        }

        true
    }
}

fn number(value: i64, text: &mut Vec<u8>) {
    text.extend_from_slice(lexical_core::write(
        value,
        &mut [0; lexical_core::BUFFER_SIZE],
    ));
}

fn decimal(value: i128, scale: usize, text: &mut Vec<u8>) {
    if value < 0 {
        text.push(b'-');
    }
    let mut buffer = [0; lexical_core::BUFFER_SIZE];
    let digits: &[u8] = match u64::try_from(value.unsigned_abs()) {
        Ok(small) => lexical_core::write(small, &mut buffer),
        Err(_) => lexical_core::write(value.unsigned_abs(), &mut buffer),
    };
    match digits.len().checked_sub(scale) {
        _ if scale == 0 => text.extend_from_slice(digits),
        Some(whole @ 1..) => {
            let (whole, fraction) = digits.split_at(whole);
            text.extend_from_slice(whole);
            text.push(b'.');
            text.extend_from_slice(fraction);
        }
        _ => {
            text.extend_from_slice(b"0.");
            text.resize(text.len() + scale - digits.len(), b'0');
            text.extend_from_slice(digits);
        }
    }
}

/// Writes a date, and with a `suffix` also the time. Returns `false` for years that do not have
/// four digits.
fn time(seconds: i64, nanoseconds: i64, text: &mut Vec<u8>, suffix: Option<&[u8]>) -> bool {
    let (year, month, day) = calendar::date(seconds.div_euclid(86_400));
    let Some(year) = u32::try_from(year).ok().filter(|year| *year < 10_000) else {
        return false;
    };

    let [y1, y2] = two_digits(year / 100);
    let [y3, y4] = two_digits(year);
    let [m1, m2] = two_digits(month);
    let [d1, d2] = two_digits(day);
    text.extend_from_slice(&[y1, y2, y3, y4, b'-', m1, m2, b'-', d1, d2]);

    let Some(suffix) = suffix else { return true };
    let second = seconds.rem_euclid(86_400) as u32;
    let [h1, h2] = two_digits(second / 3600);
    let [m1, m2] = two_digits(second / 60 % 60);
    let [s1, s2] = two_digits(second % 60);
    text.extend_from_slice(&[b'T', h1, h2, b':', m1, m2, b':', s1, s2]);

    // Three, six or nine digits.
    if nanoseconds > 0 {
        text.push(b'.');
        let (mut rest, mut unit) = (nanoseconds, 1_000_000);
        while rest > 0 {
            let part = u32::try_from(rest / unit).unwrap_or(0);
            let [tens, ones] = two_digits(part);
            text.extend_from_slice(&[b'0' + (part / 100 % 10) as u8, tens, ones]);
            (rest, unit) = (rest % unit, (unit / 1_000).max(1));
        }
    }

    text.extend_from_slice(suffix);
    true
}

/// The last two digits of a number.
#[inline]
fn two_digits(number: u32) -> [u8; 2] {
    [b'0' + (number / 10 % 10) as u8, b'0' + (number % 10) as u8]
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{
        BooleanArray, Date32Array, Decimal128Array, Int32Array, TimestampMicrosecondArray,
        TimestampNanosecondArray, UInt64Array,
    };
    use arrow::datatypes::Field;
    use proptest::prelude::*;
    use std::sync::Arc;

    /// Compares each formatted cell with Arrow's output.
    fn check(column: &ArrayRef) {
        let field = Arc::new(Field::new("x", column.data_type().clone(), true));
        let format_options = FormatOptions::new().with_display_error(false);
        let json = EncoderOptions::default();
        let mut texts = ColumnFormatter::new(&field, column, &format_options, &json).unwrap();
        let expected = ArrayFormatter::try_new(column, &format_options).unwrap();
        for row in 0..column.len() {
            let mut text = Vec::new();
            assert!(texts.write(row, &mut text));
            assert_eq!(
                String::from_utf8(text).unwrap(),
                expected.value(row).to_string(),
                "{}",
                column.data_type()
            );
        }
    }

    #[test]
    fn an_infinite_date_cannot_be_formatted() {
        let column: ArrayRef = Arc::new(Date32Array::from(vec![i32::MAX]));
        let field = Arc::new(Field::new("x", DataType::Date32, true));
        let format_options = FormatOptions::new().with_display_error(false);
        let json = EncoderOptions::default();
        assert!(
            !ColumnFormatter::new(&field, &column, &format_options, &json)
                .unwrap()
                .write(0, &mut Vec::new())
        );
    }

    proptest! {
        #[test]
        fn formatting_matches_arrow(
            values in prop::collection::vec(any::<i64>(), 1..50),
            shift in 0_u32..63,
            scale in 0_i8..30,
        ) {
            // Small numbers are as frequent as large ones.
            let values: Vec<i64> = values.into_iter().map(|value| value >> shift).collect();
            let small = || values.iter().map(|value| (*value % 10_000_000) as i32).collect::<Vec<_>>();
            let wide = values.iter().map(|value| {
                let sign = if *value < 0 { -1 } else { 1 };
                i128::from(*value) * i128::from(*value) % 10_i128.pow(38) * sign
            });
            let nanos = TimestampNanosecondArray::from(values.clone());
            let micros = values.iter().map(|value| value % 400_000_000_000_000_000);
            let micros = TimestampMicrosecondArray::from(micros.collect::<Vec<_>>());
            for column in [
                Arc::new(Int64Array::from(values.clone())) as ArrayRef,
                Arc::new(values.iter().map(|value| Some(value % 2 == 0)).collect::<BooleanArray>()),
                Arc::new(UInt64Array::from(values.iter().map(|value| value.unsigned_abs()).collect::<Vec<_>>())),
                Arc::new(Int32Array::from(small())),
                Arc::new(Date32Array::from(small())),
                Arc::new(Decimal128Array::from_iter_values(wide).with_precision_and_scale(38, scale).unwrap()),
                Arc::new(nanos.clone()),
                Arc::new(nanos.with_timezone("UTC")),
                Arc::new(micros.clone()),
                Arc::new(micros.with_timezone("Europe/Paris")),
            ] {
                check(&column);
            }
        }
    }
}
