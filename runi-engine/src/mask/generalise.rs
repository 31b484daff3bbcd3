//! The mask `generalise`: rounds numbers, dates and timestamps down, and shortens text.

use crate::error::EngineError;
use arrow::array::timezone::Tz;
use arrow::array::types::{ArrowPrimitiveType, ArrowTimestampType};
use arrow::array::{Array, ArrayRef, ArrowNativeTypeOp, AsArray, StringViewArray};
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type,
    Int64Type, TimeUnit, TimestampMicrosecondType, TimestampMillisecondType,
    TimestampNanosecondType, TimestampSecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use arrow::temporal_conversions::{as_datetime, as_datetime_with_timezone};
use chrono::{Datelike, NaiveDateTime, NaiveTime, TimeDelta, TimeZone, Timelike};
use runi_formats::convert::parse::scaled_number;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Generalisation {
    /// Round down to a multiple of this number, in the unit of the column.
    Multiple(i128),
    FloatMultiple(FloatStep),
    /// Round down to the start of a year, month, day or hour.
    Period(TruncationPeriod),
    /// Keep this number of characters.
    Prefix(usize),
}

/// A step for floats: `units / parts`. Both are integers, unless the step has too many digits. So a
/// multiple such as 0.3 is the same float as the literal `0.3`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct FloatStep {
    units: f64,
    parts: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TruncationPeriod {
    Year,
    Month,
    Day,
    Hour,
}

impl Generalisation {
    /// Parses the argument `to` for a column of type `ty`; `None` if it is invalid for this type.
    pub(super) fn parse(to: &str, ty: &DataType) -> Option<Self> {
        let multiple = |scale: i32| {
            scaled_number(to, scale)
                .filter(|(step, exact)| *exact && *step > 0)
                .map(|(step, _)| Self::Multiple(step))
        };
        match ty {
            DataType::Float32 | DataType::Float64 => FloatStep::parse(to).map(Self::FloatMultiple),
            DataType::Decimal128(_, scale) => multiple(i32::from(*scale)),
            ty if ty.is_integer() => multiple(0),
            DataType::Date32 | DataType::Timestamp(_, _) => Some(Self::Period(match to {
                "year" => TruncationPeriod::Year,
                "month" => TruncationPeriod::Month,
                "day" => TruncationPeriod::Day,
                "hour" if !matches!(ty, DataType::Date32) => TruncationPeriod::Hour,
                _ => return None,
            })),
            DataType::Utf8View => to.parse().ok().map(Self::Prefix),
            _ => None,
        }
    }

    /// Rounds or shortens every value. Nulls stay null.
    pub(super) fn apply(self, array: &ArrayRef) -> Result<ArrayRef, EngineError> {
        Ok(match (self, array.data_type()) {
            (Self::Multiple(step), DataType::Int8) => floor_integers::<Int8Type>(array, step),
            (Self::Multiple(step), DataType::Int16) => floor_integers::<Int16Type>(array, step),
            (Self::Multiple(step), DataType::Int32) => floor_integers::<Int32Type>(array, step),
            (Self::Multiple(step), DataType::Int64) => floor_integers::<Int64Type>(array, step),
            (Self::Multiple(step), DataType::UInt8) => floor_integers::<UInt8Type>(array, step),
            (Self::Multiple(step), DataType::UInt16) => floor_integers::<UInt16Type>(array, step),
            (Self::Multiple(step), DataType::UInt32) => floor_integers::<UInt32Type>(array, step),
            (Self::Multiple(step), DataType::UInt64) => floor_integers::<UInt64Type>(array, step),
            (Self::Multiple(step), DataType::Decimal128(_, _)) => {
                floor_integers::<Decimal128Type>(array, step)
            }
            (Self::FloatMultiple(step), DataType::Float32) => Arc::new(
                array
                    .as_primitive::<Float32Type>()
                    .unary::<_, Float32Type>(|value| step.floor(value, |multiple| multiple as f32)),
            ),
            (Self::FloatMultiple(step), DataType::Float64) => Arc::new(
                array
                    .as_primitive::<Float64Type>()
                    .unary::<_, Float64Type>(|value| step.floor(value, |multiple| multiple)),
            ),
            (Self::Period(period), DataType::Date32) => floor_dates(array, period),
            (Self::Period(period), DataType::Timestamp(unit, _)) => match unit {
                TimeUnit::Second => floor_timestamps::<TimestampSecondType>(array, period),
                TimeUnit::Millisecond => {
                    floor_timestamps::<TimestampMillisecondType>(array, period)
                }
                TimeUnit::Microsecond => {
                    floor_timestamps::<TimestampMicrosecondType>(array, period)
                }
                TimeUnit::Nanosecond => floor_timestamps::<TimestampNanosecondType>(array, period),
            },
            (Self::Prefix(count), DataType::Utf8View) => {
                Arc::new(prefix(array.as_string_view(), count))
            }
            (_, other) => {
                let message = format!("the mask `generalise` does not support the type {other}");
                return Err(EngineError::Other {
                    context: "cannot mask a column".to_owned(),
                    message,
                });
            }
        })
    }
}

fn floor_integers<T>(array: &ArrayRef, step: i128) -> ArrayRef
where
    T: ArrowPrimitiveType,
    T::Native: TryFrom<i128> + Into<i128> + ArrowNativeTypeOp,
{
    // If the multiple below a value does not fit the type, the result is the lowest value of the
    // type. For a decimal, this depends on the precision.
    let lowest = match array.data_type() {
        DataType::Decimal128(precision, _) => 10_i128
            .checked_pow(u32::from(*precision))
            .and_then(|end| T::Native::try_from(1 - end).ok()),
        _ => None,
    };
    let lowest = lowest.unwrap_or(T::Native::MIN_TOTAL_ORDER);
    let limit: i128 = lowest.into();

    let floored = array.as_primitive::<T>().unary::<_, T>(|value| {
        let value: i128 = value.into();
        let floor = value
            .checked_sub(value.rem_euclid(step))
            .filter(|floor| *floor >= limit);
        floor
            .and_then(|floor| T::Native::try_from(floor).ok())
            .unwrap_or(lowest)
    });
    Arc::new(floored.with_data_type(array.data_type().clone()))
}

fn floor_dates(array: &ArrayRef, period: TruncationPeriod) -> ArrayRef {
    Arc::new(
        array
            .as_primitive::<Date32Type>()
            .unary_opt::<_, Date32Type>(|value| {
                let start = period.floor(as_datetime::<Date32Type>(i64::from(value))?)?;
                i32::try_from(start.and_utc().timestamp().div_euclid(86_400)).ok()
            }),
    )
}

/// Rounds timestamps in the time zone of the column.
fn floor_timestamps<T: ArrowTimestampType>(array: &ArrayRef, period: TruncationPeriod) -> ArrayRef {
    let array = array.as_primitive::<T>();
    let zone = array.timezone().and_then(|zone| zone.parse::<Tz>().ok());
    let floored = array.unary_opt::<_, T>(|value| match zone {
        None => T::from_naive_datetime(period.floor(as_datetime::<T>(value)?)?, None),
        Some(zone) => {
            let at = as_datetime_with_timezone::<T>(value, zone)?;
            let start = period.floor(at.naive_local())?;
            let start = match zone.from_local_datetime(&start).earliest() {
                Some(start) => start.naive_utc(),
                None => after_skipped(zone, start)?,
            };
            T::from_naive_datetime(start, None)
        }
    });
    Arc::new(floored.with_data_type(array.data_type().clone()))
}

/// The instant at which a clock change skips the local time `skipped`.
fn after_skipped(zone: Tz, skipped: NaiveDateTime) -> Option<NaiveDateTime> {
    // Offsets from UTC are shorter than a day.
    let mut before = skipped.checked_sub_signed(TimeDelta::days(1))?;
    let mut after = skipped.checked_add_signed(TimeDelta::days(1))?;
    while after - before > TimeDelta::seconds(1) {
        let middle = before + TimeDelta::seconds((after - before).num_seconds() / 2);
        if zone.from_utc_datetime(&middle).naive_local() < skipped {
            before = middle;
        } else {
            after = middle;
        }
    }
    Some(after)
}

impl TruncationPeriod {
    fn floor(self, at: NaiveDateTime) -> Option<NaiveDateTime> {
        let day = at.date();
        let midnight = |day: chrono::NaiveDate| day.and_time(NaiveTime::MIN);
        Some(match self {
            Self::Year => midnight(day.with_day(1)?.with_month(1)?),
            Self::Month => midnight(day.with_day(1)?),
            Self::Day => midnight(day),
            Self::Hour => day.and_hms_opt(at.hour(), 0, 0)?,
        })
    }
}

impl FloatStep {
    /// Parses a step; `None` if it is not a positive number.
    fn parse(text: &str) -> Option<Self> {
        let step: f64 = text
            .parse()
            .ok()
            .filter(|step: &f64| *step > 0.0 && step.is_finite())?;
        // A float represents integers up to 2^53 and powers of ten up to 10^22 exactly.
        let whole = |scale: i32| {
            scaled_number(text, scale)
                .filter(|(units, exact)| *exact && *units <= 1 << 53)
                .map(|(units, _)| (units, scale))
        };
        Some(match (0..=22).find_map(whole) {
            Some((units, scale)) => Self {
                units: units as f64,
                parts: 10_f64.powi(scale),
            },
            None => Self {
                units: step,
                parts: 1.0,
            },
        })
    }

    /// The largest multiple of the step that is not greater than the value.
    fn floor<F: Into<f64> + Copy + PartialOrd>(self, value: F, round: impl Fn(f64) -> F) -> F {
        let multiple = |count: f64| round(count * self.units / self.parts);
        // The quotient may be off by one: 0.7 / 0.1 is less than 7.
        let count = (value.into() * self.parts / self.units).floor();
        if !count.is_finite() {
            return value;
        }
        if multiple(count + 1.0) <= value {
            multiple(count + 1.0)
        } else if multiple(count) > value {
            multiple(count - 1.0)
        } else {
            multiple(count)
        }
    }
}

fn prefix(array: &StringViewArray, count: usize) -> StringViewArray {
    array
        .iter()
        .map(|value| {
            value.map(|text| {
                text.char_indices()
                    .nth(count)
                    .map_or(text, |(end, _)| &text[..end])
            })
        })
        .collect()
}
