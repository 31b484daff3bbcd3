//! The limits of `@range` and `@length`. They are converted to the type of the column once, so that
//! no value needs a cast.
//!
//! Arrow stores integers, decimals, dates, times and timestamps as integers, so their limits become
//! a closed interval of integers. Floats have floats as limits, and NaN is outside of every range.

use crate::error::EngineError;
use arrow::array::timezone::Tz;
use arrow::array::types::ArrowPrimitiveType;
use arrow::array::{Array, ArrayRef, ArrowNativeTypeOp, AsArray, PrimitiveArray};
use arrow::buffer::BooleanBuffer;
use arrow::compute::kernels::cast_utils::string_to_datetime;
use arrow::datatypes::{
    DataType, Date32Type, Date64Type, Decimal128Type, Float32Type, Float64Type, Int8Type,
    Int16Type, Int32Type, Int64Type, Time32MillisecondType, Time32SecondType,
    Time64MicrosecondType, Time64NanosecondType, TimeUnit, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType, UInt8Type, UInt16Type,
    UInt32Type, UInt64Type,
};
use chrono::{NaiveDate, NaiveTime, Timelike, Utc};
use runi_formats::convert::parse::scaled_number;
use runi_io::batches::without_nulls;
use runi_io::calendar;
use runi_model::contract::ValueRange;

const DAY_NS: i128 = 86_400_000_000_000;

/// The values that a column can have.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ColumnBounds {
    /// From `lo` to `hi` inclusive, in the unit of the column.
    Whole { lo: i128, hi: i128 },
    /// From `lo` to `hi` inclusive.
    Float { lo: f64, hi: f64 },
}

impl ColumnBounds {
    /// Parses the limits of a range for a column of type `ty`.
    ///
    /// # Errors
    /// When a limit is not a valid value of this type.
    pub fn parse(range: &ValueRange, ty: &DataType) -> Result<Self, EngineError> {
        let wrong = |text: &str| {
            EngineError::context("invalid range")(format!("`{text}` is not a value of type {ty}"))
        };

        if matches!(ty, DataType::Float32 | DataType::Float64) {
            let parse = |text: &Option<String>, default: f64| match text {
                Some(text) => unquoted(text)
                    .parse::<f64>()
                    .ok()
                    .filter(|limit| !limit.is_nan())
                    .ok_or_else(|| wrong(text)),
                None => Ok(default),
            };
            let lo = parse(&range.min, f64::NEG_INFINITY)?;
            let hi = parse(&range.max, f64::INFINITY)?;

            // An exclusive limit becomes the next float inside the range. A missing limit remains
            // infinite.
            let next_lo = range.exclusive && range.min.is_some();
            let next_hi = range.exclusive && range.max.is_some();
            if *ty == DataType::Float64 {
                return Ok(Self::Float {
                    lo: if next_lo { lo.next_up() } else { lo },
                    hi: if next_hi { hi.next_down() } else { hi },
                });
            }

            // Limits have the type of the column, like the values: `0.1` is the float that is
            // closest to 0.1.
            let (lo, hi) = (lo as f32, hi as f32);
            let lo = if next_lo { lo.next_up() } else { lo };
            let hi = if next_hi { hi.next_down() } else { hi };
            return Ok(Self::Float {
                lo: lo.into(),
                hi: hi.into(),
            });
        }

        let parse = |text: &str| parse_integer(unquoted(text), ty).ok_or_else(|| wrong(text));
        let lo = match range.min.as_deref().map(parse).transpose()? {
            Some((floor, exact)) if exact && !range.exclusive => floor,
            Some((floor, _)) => floor.saturating_add(1),
            None => i128::MIN,
        };
        let hi = match range.max.as_deref().map(parse).transpose()? {
            Some((floor, exact)) if exact && range.exclusive => floor.saturating_sub(1),
            Some((floor, _)) => floor,
            None => i128::MAX,
        };
        Ok(Self::Whole { lo, hi })
    }

    /// The rows whose value is outside of the limits and not null.
    pub(crate) fn outside(self, array: &ArrayRef) -> Result<BooleanBuffer, EngineError> {
        let rows = match array.data_type() {
            DataType::Int8 => self.outside_whole(array.as_primitive::<Int8Type>()),
            DataType::Int16 => self.outside_whole(array.as_primitive::<Int16Type>()),
            DataType::Int32 => self.outside_whole(array.as_primitive::<Int32Type>()),
            DataType::Int64 => self.outside_whole(array.as_primitive::<Int64Type>()),
            DataType::UInt8 => self.outside_whole(array.as_primitive::<UInt8Type>()),
            DataType::UInt16 => self.outside_whole(array.as_primitive::<UInt16Type>()),
            DataType::UInt32 => self.outside_whole(array.as_primitive::<UInt32Type>()),
            DataType::UInt64 => self.outside_whole(array.as_primitive::<UInt64Type>()),
            DataType::Decimal128(_, _) => {
                self.outside_whole(array.as_primitive::<Decimal128Type>())
            }
            DataType::Date32 => self.outside_whole(array.as_primitive::<Date32Type>()),
            DataType::Date64 => self.outside_whole(array.as_primitive::<Date64Type>()),
            DataType::Time32(TimeUnit::Second) => {
                self.outside_whole(array.as_primitive::<Time32SecondType>())
            }
            DataType::Time32(_) => {
                self.outside_whole(array.as_primitive::<Time32MillisecondType>())
            }
            DataType::Time64(TimeUnit::Microsecond) => {
                self.outside_whole(array.as_primitive::<Time64MicrosecondType>())
            }
            DataType::Time64(_) => self.outside_whole(array.as_primitive::<Time64NanosecondType>()),
            DataType::Timestamp(TimeUnit::Second, _) => {
                self.outside_whole(array.as_primitive::<TimestampSecondType>())
            }
            DataType::Timestamp(TimeUnit::Millisecond, _) => {
                self.outside_whole(array.as_primitive::<TimestampMillisecondType>())
            }
            DataType::Timestamp(TimeUnit::Microsecond, _) => {
                self.outside_whole(array.as_primitive::<TimestampMicrosecondType>())
            }
            DataType::Timestamp(TimeUnit::Nanosecond, _) => {
                self.outside_whole(array.as_primitive::<TimestampNanosecondType>())
            }
            DataType::Float32 => self.outside_float(array.as_primitive::<Float32Type>()),
            DataType::Float64 => self.outside_float(array.as_primitive::<Float64Type>()),
            other => return Err(unsupported(other)),
        };

        Ok(without_nulls(rows, array))
    }

    fn outside_whole<T>(self, array: &PrimitiveArray<T>) -> BooleanBuffer
    where
        T: ArrowPrimitiveType,
        T::Native: TryFrom<i128> + ArrowNativeTypeOp + PartialOrd,
    {
        let Self::Whole { lo, hi } = self else {
            return BooleanBuffer::new_unset(array.len());
        };

        // A limit that does not fit the type excludes either no values or all values.
        let lo = match T::Native::try_from(lo) {
            Ok(lo) => lo,
            Err(_) if lo < 0 => T::Native::MIN_TOTAL_ORDER,
            Err(_) => return BooleanBuffer::new_set(array.len()),
        };
        let hi = match T::Native::try_from(hi) {
            Ok(hi) => hi,
            Err(_) if hi > 0 => T::Native::MAX_TOTAL_ORDER,
            Err(_) => return BooleanBuffer::new_set(array.len()),
        };

        let mut values = array.values().iter();
        BooleanBuffer::collect_bool(array.len(), |_| {
            values
                .next()
                .is_some_and(|value| !(lo <= *value && *value <= hi))
        })
    }

    fn outside_float<T>(self, array: &PrimitiveArray<T>) -> BooleanBuffer
    where
        T: ArrowPrimitiveType,
        T::Native: Into<f64> + Copy,
    {
        let Self::Float { lo, hi } = self else {
            return BooleanBuffer::new_unset(array.len());
        };
        let mut values = array.values().iter();
        BooleanBuffer::collect_bool(array.len(), |_| {
            values.next().is_some_and(|value| {
                let value: f64 = (*value).into();
                !(lo <= value && value <= hi)
            })
        })
    }
}

fn unsupported(ty: &DataType) -> EngineError {
    EngineError::Other {
        context: "cannot check a range".to_owned(),
        message: format!("a column of type {ty} cannot have a range"),
    }
}

/// Removes the quotes that the SQL literal of a date can have.
fn unquoted(text: &str) -> &str {
    let text = text.trim();
    text.strip_prefix('\'')
        .and_then(|text| text.strip_suffix('\''))
        .unwrap_or(text)
}

/// Converts a literal to the unit of `ty`. Returns the value, rounded down to an integer, and
/// whether it is exact.
fn parse_integer(text: &str, ty: &DataType) -> Option<(i128, bool)> {
    match ty {
        DataType::Decimal128(_, scale) => scaled_number(text, i32::from(*scale)),
        DataType::Date32 => divide(parse_instant(text, None)?, DAY_NS),
        DataType::Date64 => divide(parse_instant(text, None)?, 1_000_000),
        DataType::Timestamp(unit, zone) => {
            divide(parse_instant(text, zone.as_deref())?, nanos(*unit))
        }
        DataType::Time32(unit) | DataType::Time64(unit) => {
            let time: NaiveTime = text.parse().ok()?;
            divide(
                i128::from(time.num_seconds_from_midnight()) * 1_000_000_000
                    + i128::from(time.nanosecond()),
                nanos(*unit),
            )
        }
        ty if ty.is_integer() => scaled_number(text, 0),
        _ => None,
    }
}

fn nanos(unit: TimeUnit) -> i128 {
    i128::from(1_000_000_000 / calendar::per_second(unit))
}

/// The quotient, rounded down, and whether it is exact.
fn divide(value: i128, unit: i128) -> Option<(i128, bool)> {
    Some((value.div_euclid(unit), value.rem_euclid(unit) == 0))
}

/// Parses a date or timestamp, and returns nanoseconds since 1970. If the text has no offset, it is
/// in the time zone of the column, or in UTC if the column has none.
fn parse_instant(text: &str, zone: Option<&str>) -> Option<i128> {
    let at = match zone {
        Some(zone) => string_to_datetime(&zone.parse::<Tz>().ok()?, text)
            .ok()?
            .to_utc(),
        None => match text.parse::<NaiveDate>() {
            Ok(day) => day.and_time(NaiveTime::MIN).and_utc(),
            Err(_) => string_to_datetime(&Utc, text).ok()?,
        },
    };
    Some(i128::from(at.timestamp()) * 1_000_000_000 + i128::from(at.timestamp_subsec_nanos()))
}
