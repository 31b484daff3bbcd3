//! Cell values and their conversion to strings.

use super::common::IN_CELL;
use arrow::datatypes::DataType;
use chrono::{NaiveDate, NaiveTime, TimeDelta};
use runi_model::ir::{ValueNotation, column_letters};
use std::borrow::Cow;

const DAY_MILLIS: f64 = 86_400_000.0;

/// Plain numbers in this range are accepted as serial dates, about 1927 to 2173. It excludes years
/// and values such as `20260105`.
const SERIAL_DATES: std::ops::Range<f64> = 10_000.0..100_000.0;

/// The error for a formula without a cached result.
pub(super) const NO_VALUE: &str = "#FORMULA without a value";

/// The error for a formula in an `.xls` file whose cached string cannot be read in full.
pub(super) const TRUNCATED: &str = "#FORMULA with a long string";

#[derive(Debug, Clone, PartialEq)]
pub(super) enum SheetValue {
    Text(String),
    Number(f64),
    Boolean(bool),
    /// Days since the epoch of the workbook.
    Serial(f64),
    /// A number of days.
    Duration(f64),
    /// A date in ISO 8601, with or without a time.
    Iso(String),
    /// Such as `#DIV/0!`.
    Error(String),
}

/// The sheet-wide settings for formatting cells.
pub(super) struct CellFormatter<'a> {
    pub(super) notation: &'a ValueNotation,
    pub(super) nulls: &'a [String],
    pub(super) is_1904: bool,
}

impl SheetValue {
    /// The memory that it needs, in bytes.
    pub(super) fn size(&self) -> usize {
        size_of::<Self>()
            + if let Self::Text(text) | Self::Iso(text) | Self::Error(text) = self {
                text.len()
            } else {
                0
            }
    }

    pub(super) fn is_blank(&self) -> bool {
        matches!(self, Self::Text(text) if text.trim().is_empty())
    }
}

impl CellFormatter<'_> {
    /// Formats a value as the string that a field of type `ty` parses.
    pub(super) fn format<'v>(
        &self,
        value: &'v SheetValue,
        ty: &DataType,
        (row, column): (u32, u32),
    ) -> Cow<'v, str> {
        let has_formats =
            !self.notation.date_formats.is_empty() || !self.notation.timestamp_formats.is_empty();
        Cow::Owned(match (value, ty) {
            (SheetValue::Text(text), DataType::Utf8View) => return Cow::Borrowed(text),
            (SheetValue::Text(text), _) => return Cow::Borrowed(text.trim()),
            (SheetValue::Boolean(value), _) => value.to_string(),
            (SheetValue::Iso(text), _) => {
                return Cow::Borrowed(text.strip_suffix("T00:00:00").unwrap_or(text));
            }
            (SheetValue::Error(name), _) if self.nulls.contains(name) => {
                return Cow::Borrowed(name);
            }
            (SheetValue::Error(name), _) => format!(
                "#{}{IN_CELL}{}{}",
                name.trim_start_matches('#'),
                column_letters(column),
                row + 1
            ),
            (SheetValue::Duration(days), _) => clock(*days),
            (SheetValue::Serial(days), _) => self.moment(*days),
            (SheetValue::Number(days), DataType::Date32 | DataType::Timestamp(..))
                if SERIAL_DATES.contains(days) && !has_formats =>
            {
                self.moment(*days)
            }
            (SheetValue::Number(days), DataType::Time64(_)) if (0.0..1.0).contains(days) => {
                clock(*days)
            }
            (SheetValue::Number(value), _) if self.notation.decimal_comma => {
                number(*value, ty).replace('.', ",")
            }
            (SheetValue::Number(value), _) => number(*value, ty),
        })
    }

    /// A date, a time of day, or both. Excel keeps milliseconds.
    fn moment(&self, days: f64) -> String {
        let (year, month, day) = match days {
            _ if (0.0..1.0).contains(&days) => return clock(days),
            _ if self.is_1904 => (1904, 1, 1),
            // Excel counts 29 February 1900, which does not exist.
            _ if (60.0..61.0).contains(&days) => return "1900-02-29".to_owned(),
            _ if (1.0..60.0).contains(&days) => (1899, 12, 31),
            _ => (1899, 12, 30),
        };
        let since = TimeDelta::try_milliseconds((days * DAY_MILLIS).round() as i64)
            .filter(|_| days.is_finite());
        let epoch =
            NaiveDate::from_ymd_opt(year, month, day).map(|epoch| epoch.and_time(NaiveTime::MIN));
        match epoch
            .zip(since)
            .and_then(|(epoch, since)| epoch.checked_add_signed(since))
        {
            Some(moment) if moment.time() == NaiveTime::MIN => moment.date().to_string(),
            Some(moment) => format!("{}T{}", moment.date(), moment.time()),
            None => format!("{days:e} days"),
        }
    }
}

/// `HH:MM:SS`, with any number of hours.
fn clock(days: f64) -> String {
    let millis = (days.abs() * DAY_MILLIS).round() as u64;
    let sign = if days < 0.0 { "-" } else { "" };
    let seconds = millis / 1000;
    let fraction = if millis.is_multiple_of(1000) {
        String::new()
    } else {
        format!(".{:03}", millis % 1000)
    };
    format!(
        "{sign}{:02}:{:02}:{:02}{fraction}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

/// Formats a number. Sheets store floats but display 15 digits, so only float fields get the
/// rounding noise beyond them.
fn number(value: f64, ty: &DataType) -> String {
    // Above this, a float has lost the last digits of a whole number. The exponent keeps it out of
    // integer fields.
    if value.abs() >= (1_u64 << 53) as f64 {
        return format!("{value:e}");
    }
    if ty.is_floating() || value.fract() == 0.0 {
        return (value + 0.0).to_string();
    }
    let shown = format!("{value:.14e}").parse().unwrap_or(value);
    let scale = match ty {
        DataType::Decimal128(_, scale) => usize::try_from(*scale).unwrap_or(0),
        ty if ty.is_integer() => 0,
        _ => return shown.to_string(),
    };
    // A subtraction moves the noise into the 15 digits: 100.1 - 100 is 0.0999999999999943.
    (format!("{shown:.*}", scale + 7).parse().unwrap_or(shown) + 0.0).to_string()
}
