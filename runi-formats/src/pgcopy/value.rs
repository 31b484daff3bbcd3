//! Decodes values in PostgreSQL's binary format.

use crate::convert::parse::{self, NANOS, POWERS, fits};
use crate::convert::{ColumnCells, ParsedColumn, RowBits, primitive, primitive_of, unsupported};
use arrow::array::{ArrayRef, ListBuilder, StringBuilder};
use arrow::datatypes::{
    ArrowTimestampType, DataType, Date32Type, Decimal128Type, Int8Type, Int16Type, Int32Type,
    Int64Type, TimeUnit, TimestampMicrosecondType, TimestampMillisecondType,
    TimestampNanosecondType, TimestampSecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use runi_io::cell::CellKind;
use runi_io::json::{self, JsonText};
use runi_io::{StorageError, calendar};
use std::sync::Arc;

/// How the values of a column are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyEncoding {
    Text,
    Integer,
    Boolean,
    Numeric,
    Date,
    Timestamp {
        has_zone: bool,
    },
    /// A `json[]` or `jsonb[]`, as a JSON array with the text of each element. This keeps the JSON
    /// `null` distinct from the SQL null.
    JsonArray,
}

/// Dates and times count from 2000-01-01. This is that day, in days since 1970.
const EPOCH: i64 = 10_957;

/// The days from 0001-01-01 to 9999-12-31. As in text formats, other dates are invalid.
const DAYS: std::ops::RangeInclusive<i64> = -719_162..=2_932_896;

/// Microseconds per day.
const DAY: i64 = 86_400_000_000;

const NEGATIVE: u16 = 0x4000;

impl CopyEncoding {
    /// Whether the binary values can be converted to `ty` directly, without going through text.
    pub fn fits(self, ty: &DataType) -> bool {
        match self {
            Self::Text => false,
            Self::JsonArray => json::is_json_list(ty),
            Self::Integer => ty.is_integer(),
            Self::Boolean => *ty == DataType::Boolean,
            Self::Numeric => matches!(ty, DataType::Decimal128(..)),
            Self::Date => *ty == DataType::Date32,
            Self::Timestamp { has_zone: true } => matches!(ty, DataType::Timestamp(..)),
            // In any other zone, the value must be interpreted as a local time.
            Self::Timestamp { has_zone: false } => {
                matches!(ty, DataType::Timestamp(_, zone) if zone.as_deref().is_none_or(|zone| zone == "UTC"))
            }
        }
    }

    /// The text of a value, as PostgreSQL writes it.
    pub(crate) fn text(self, bytes: &[u8]) -> String {
        let number = || signed_integer(bytes).unwrap_or_default();
        match self {
            Self::Text | Self::JsonArray => String::from_utf8_lossy(bytes).into_owned(),
            Self::Integer => number().to_string(),
            Self::Boolean => if bytes == [1] { "t" } else { "f" }.to_owned(),
            Self::Numeric => PgNumeric::new(bytes).map_or_else(String::new, |number| number.text()),
            Self::Date => match number() {
                days if days == i64::from(i32::MAX) => "infinity".to_owned(),
                days if days == i64::from(i32::MIN) => "-infinity".to_owned(),
                days => date_text(days, ""),
            },
            Self::Timestamp { has_zone } => match number() {
                i64::MAX => "infinity".to_owned(),
                i64::MIN => "-infinity".to_owned(),
                micros => {
                    let seconds = micros.rem_euclid(DAY) / 1_000_000;
                    let fraction = micros.rem_euclid(1_000_000);
                    let clock = format!(
                        " {:02}:{:02}:{:02}.{fraction:06}",
                        seconds / 3600,
                        seconds / 60 % 60,
                        seconds % 60
                    );
                    let clock = clock.trim_end_matches('0').trim_end_matches('.');
                    date_text(
                        micros.div_euclid(DAY),
                        &format!("{clock}{}", if has_zone { "+00" } else { "" }),
                    )
                }
            },
        }
    }
}

/// Decodes [`CopyEncoding::JsonArray`]. A multidimensional array is a failure.
fn json_arrays(ty: &DataType, cells: &ColumnCells<'_>) -> Result<ParsedColumn, StorageError> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    let mut failures = RowBits::new(cells.rows);
    for (row, cell) in cells.iter().enumerate() {
        let elements = serde_json::from_slice::<Vec<Option<String>>>(cell.bytes(cells.data))
            .ok()
            .filter(|texts| {
                texts
                    .iter()
                    .flatten()
                    .all(|text| JsonText::parse(text).is_some())
            });
        if elements.is_none() && cell.kind() != CellKind::Null {
            failures.set(row);
        }
        lists.append_option(elements);
    }

    let texts: ArrayRef = Arc::new(lists.finish());
    let (array, _) =
        json::convert(&texts, ty).map_err(StorageError::context("cannot build a list column"))?;
    Ok(ParsedColumn {
        array,
        failures: failures.finish(),
    })
}

fn date_text(days: i64, clock: &str) -> String {
    let (year, month, day) = calendar::date(days + EPOCH);
    let (year, era) = if year > 0 {
        (year, "")
    } else {
        (1 - year, " BC")
    };
    format!("{year:04}-{month:02}-{day:02}{clock}{era}")
}

/// # Errors
/// When no [`CopyEncoding`] fits the type.
pub(crate) fn build(ty: &DataType, cells: &ColumnCells<'_>) -> Result<ParsedColumn, StorageError> {
    Ok(match ty {
        DataType::List(_) => json_arrays(ty, cells)?,
        DataType::Int8 => primitive::<Int8Type>(cells, is_binary, integer),
        DataType::Int16 => primitive::<Int16Type>(cells, is_binary, integer),
        DataType::Int32 => primitive::<Int32Type>(cells, is_binary, integer),
        DataType::Int64 => primitive::<Int64Type>(cells, is_binary, integer),
        DataType::UInt8 => primitive::<UInt8Type>(cells, is_binary, integer),
        DataType::UInt16 => primitive::<UInt16Type>(cells, is_binary, integer),
        DataType::UInt32 => primitive::<UInt32Type>(cells, is_binary, integer),
        DataType::UInt64 => primitive::<UInt64Type>(cells, is_binary, integer),
        DataType::Date32 => primitive::<Date32Type>(cells, is_binary, date),
        DataType::Decimal128(precision, scale) => {
            let (array, failures) = primitive_of::<Decimal128Type>(cells, is_binary, |bytes| {
                decimal(bytes, *precision, *scale)
            });
            let array = array
                .with_precision_and_scale(*precision, *scale)
                .map_err(StorageError::context("cannot build a decimal column"))?;
            ParsedColumn {
                array: Arc::new(array),
                failures,
            }
        }
        DataType::Timestamp(unit, zone) => match unit {
            TimeUnit::Second => timestamps::<TimestampSecondType>(cells, zone, 1),
            TimeUnit::Millisecond => timestamps::<TimestampMillisecondType>(cells, zone, 1000),
            TimeUnit::Microsecond => timestamps::<TimestampMicrosecondType>(cells, zone, 1_000_000),
            TimeUnit::Nanosecond => timestamps::<TimestampNanosecondType>(cells, zone, NANOS),
        },
        other => return Err(unsupported(other)),
    })
}

fn is_binary(kind: CellKind) -> bool {
    kind == CellKind::Binary
}

fn timestamps<T: ArrowTimestampType>(
    cells: &ColumnCells<'_>,
    zone: &Option<Arc<str>>,
    per_second: i64,
) -> ParsedColumn {
    let (array, failures) =
        primitive_of::<T>(cells, is_binary, |bytes| timestamp(bytes, per_second));
    ParsedColumn {
        array: Arc::new(array.with_timezone_opt(zone.clone())),
        failures,
    }
}

/// A signed number of 2, 4 or 8 bytes.
#[inline]
fn signed_integer(bytes: &[u8]) -> Option<i64> {
    match bytes.len() {
        2 => bytes
            .first_chunk()
            .map(|bytes| i16::from_be_bytes(*bytes).into()),
        4 => bytes
            .first_chunk()
            .map(|bytes| i32::from_be_bytes(*bytes).into()),
        _ => bytes.first_chunk().map(|bytes| i64::from_be_bytes(*bytes)),
    }
}

#[inline]
fn integer<T: TryFrom<i64>>(bytes: &[u8]) -> Option<T> {
    T::try_from(signed_integer(bytes)?).ok()
}

#[inline]
fn date(bytes: &[u8]) -> Option<i32> {
    let days = signed_integer(bytes)? + EPOCH;
    DAYS.contains(&days).then_some(days as i32)
}

/// The time since 1970 in units of 1/`per_second` seconds. `None` if this would round it.
#[inline]
fn timestamp(bytes: &[u8], per_second: i64) -> Option<i64> {
    let micros = signed_integer(bytes)?
        .checked_add(EPOCH * DAY)
        .filter(|micros| DAYS.contains(&micros.div_euclid(DAY)))?;
    if per_second > 1_000_000 {
        return micros.checked_mul(per_second / 1_000_000);
    }
    let unit = 1_000_000 / per_second;
    (micros % unit == 0).then_some(micros / unit)
}

/// The unscaled value. `None` if the type would round it.
#[inline]
fn decimal(bytes: &[u8], precision: u8, scale: i8) -> Option<i128> {
    let number = PgNumeric::new(bytes)?;
    number
        .to_small_decimal(precision, scale)
        .or_else(|| parse::decimal(number.text().as_bytes(), precision, scale))
}

/// A decimal number whose digits have the base 10,000.
struct PgNumeric<'a> {
    /// The exponent of the first digit.
    weight: i32,
    sign: u16,
    /// The number of decimal digits after the point.
    scale: usize,
    digits: &'a [[u8; 2]],
}

impl<'a> PgNumeric<'a> {
    #[inline]
    fn new(bytes: &'a [u8]) -> Option<Self> {
        let ([_, weight, sign, scale, digits @ ..], []) = bytes.as_chunks() else {
            return None;
        };
        Some(Self {
            weight: i16::from_be_bytes(*weight).into(),
            sign: u16::from_be_bytes(*sign),
            scale: u16::from_be_bytes(*scale).into(),
            digits,
        })
    }

    /// The fast path for up to four base-10,000 digits, or 16 decimal digits.
    #[inline]
    fn to_small_decimal(&self, precision: u8, scale: i8) -> Option<i128> {
        if self.digits.len() > 4 || self.sign & !NEGATIVE != 0 {
            return None;
        }
        let value = self.digits.iter().fold(0, |value, digit| {
            value * 10_000 + i64::from(u16::from_be_bytes(*digit))
        });
        let shift = 4 * (self.weight + 1 - self.digits.len() as i32) + i32::from(scale);
        let unit = *POWERS.get(shift.unsigned_abs() as usize)?;
        let value = match i64::try_from(unit) {
            _ if shift >= 0 => i128::from(value).checked_mul(unit)?,
            Ok(unit) if value % unit == 0 => (value / unit).into(),
            _ => return None,
        };
        fits(self.sign == NEGATIVE, value, precision)
    }

    fn text(&self) -> String {
        let sign = match self.sign {
            0 => "",
            NEGATIVE => "-",
            0xD000 => return "Infinity".to_owned(),
            0xF000 => return "-Infinity".to_owned(),
            _ => return "NaN".to_owned(),
        };

        let digit = |exponent: i32| {
            let digit = usize::try_from(self.weight - exponent)
                .ok()
                .and_then(|at| self.digits.get(at));
            format!("{:04}", digit.map_or(0, |digit| u16::from_be_bytes(*digit)))
        };

        let whole: String = (0..=self.weight).rev().map(digit).collect();
        let whole = if self.weight < 0 {
            ""
        } else {
            whole.trim_start_matches('0')
        };
        let fraction: String = (1..=self.scale.div_ceil(4) as i32)
            .map(|place| digit(-place))
            .collect();

        let point = if self.scale > 0 { "." } else { "" };
        format!(
            "{sign}{}{point}{}",
            if whole.is_empty() { "0" } else { whole },
            fraction.get(..self.scale).unwrap_or_default()
        )
    }
}
