//! Differences between timestamps, and parsing with a format.

use super::ArgumentError;
use super::kernel::ValueKind::{Integer, Interval, Text, Timestamp};
use super::kernel::{Kernel, required};
use super::units::{DAY, DateUnit};
use crate::functions::local_time::{LocalTimeError, offset_at, parse_zone};
use arrow::array::timezone::Tz;
use arrow::array::{
    ArrayRef, AsArray, Int64Array, IntervalMonthDayNanoArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{IntervalMonthDayNano, TimestampMicrosecondType};
use arrow::error::ArrowError;
use chrono::format::{Parsed, StrftimeItems};
use chrono::{DateTime, Datelike, NaiveDateTime, TimeDelta};
use datafusion::common::Result;
use std::sync::Arc;

pub(super) const KERNELS: &[Kernel] = &[
    Kernel {
        name: "age",
        parameters: &[Timestamp, Timestamp],
        optional: 0,
        result: Interval,
        adds_nulls: false,
        evaluate: ages,
    },
    Kernel {
        name: "date_diff",
        parameters: &[Text, Timestamp, Timestamp],
        optional: 0,
        result: Integer,
        adds_nulls: false,
        evaluate: |args| differences(args, crossed_boundaries),
    },
    Kernel {
        name: "date_sub",
        parameters: &[Text, Timestamp, Timestamp],
        optional: 0,
        result: Integer,
        adds_nulls: false,
        evaluate: |args| differences(args, complete_units),
    },
    Kernel {
        name: "strptime",
        parameters: &[Text, Text],
        optional: 0,
        result: Timestamp,
        adds_nulls: false,
        evaluate: |args| parse_times(args, true),
    },
    Kernel {
        name: "try_strptime",
        parameters: &[Text, Text],
        optional: 0,
        result: Timestamp,
        adds_nulls: true,
        evaluate: |args| parse_times(args, false),
    },
];

#[derive(Clone, Copy)]
struct Moment {
    /// Microseconds since 1970.
    instant: i64,
    /// The date and time in its zone.
    local: NaiveDateTime,
}

impl Moment {
    fn new(instant: i64, zone: Option<Tz>) -> Result<Self> {
        let offset = zone.map_or(Ok(0), |zone| offset_at(instant, zone, 1_000_000))?;
        let local = DateTime::from_timestamp_micros(instant)
            .and_then(|time| time.checked_add_signed(TimeDelta::seconds(offset.into())))
            .ok_or(LocalTimeError::OutOfRange)?;
        Ok(Self {
            instant,
            local: local.naive_utc(),
        })
    }

    fn months(self) -> i64 {
        i64::from(self.local.year()) * 12 + i64::from(self.local.month0())
    }

    fn local_micros(self) -> i64 {
        self.local.and_utc().timestamp_micros()
    }
}

/// The pairs of two timestamp columns with the same zone. `None` where either is null.
fn moments<'a>(
    first: &'a ArrayRef,
    second: &'a ArrayRef,
) -> Result<impl Iterator<Item = Option<Result<[Moment; 2]>>>> {
    let [first, second] = [first, second].map(|it| it.as_primitive::<TimestampMicrosecondType>());
    let zone = first.timezone().map(parse_zone).transpose()?;
    let pair = move |first, second| Ok([Moment::new(first, zone)?, Moment::new(second, zone)?]);
    Ok(std::iter::zip(first, second).map(move |(first, second)| Some(pair(first?, second?))))
}

fn differences(args: &[ArrayRef], count: fn(DateUnit, [Moment; 2]) -> i64) -> Result<ArrayRef> {
    let [units, starts, ends] = required(args)?;

    // The unit is nearly always a constant.
    let mut last = None;
    let mut difference = |name, moments: Result<[Moment; 2]>| -> Result<i64> {
        let known = last.filter(|(known, _)| *known == name).map(|(_, it)| it);
        let unit = known.or_else(|| DateUnit::parse(name));
        let unit = unit.ok_or(ArgumentError::UnknownUnit)?;
        last = Some((name, unit));
        Ok(count(unit, moments?))
    };

    let rows = units.as_string_view().iter().zip(moments(starts, ends)?);
    let counts = rows.map(|(unit, moments)| unit.zip(moments).map(|(a, b)| difference(a, b)));
    let counts: Result<Int64Array> = counts.map(Option::transpose).collect();
    Ok(Arc::new(counts?))
}

/// As DuckDB's `date_diff`, whose weeks are seven days and not calendar weeks.
fn crossed_boundaries(unit: DateUnit, [start, end]: [Moment; 2]) -> i64 {
    let crossed = |start: i64, end: i64, length| end.div_euclid(length) - start.div_euclid(length);
    match unit {
        DateUnit::Months(months) => crossed(start.months(), end.months(), months),
        DateUnit::Days(days) => crossed(start.local_micros(), end.local_micros(), DAY) / days,
        DateUnit::Microseconds(length) => {
            // A clock change must not count, but hours begin on the half hour in some zones.
            let offset = start.local_micros() - start.instant;
            crossed(start.instant + offset, end.instant + offset, length)
        }
    }
}

/// As DuckDB's `date_sub`. A month is also complete on the last day of a shorter one.
fn complete_units(unit: DateUnit, [start, end]: [Moment; 2]) -> i64 {
    if start.instant > end.instant {
        return -complete_units(unit, [end, start]);
    }

    let elapsed = |start: i64, end: i64, length: i64| {
        let units = (i128::from(end) - i128::from(start)) / i128::from(length);
        i64::try_from(units).unwrap_or(i64::MAX)
    };
    match unit {
        DateUnit::Months(months) => {
            let due = start.local.day().min(end.local.num_days_in_month().into());
            let is_early = (end.local.day(), end.local.time()) < (due, start.local.time());
            (end.months() - start.months() - i64::from(is_early)) / months
        }
        DateUnit::Days(days) => elapsed(start.local_micros(), end.local_micros(), days * DAY),
        DateUnit::Microseconds(length) => elapsed(start.instant, end.instant, length),
    }
}

fn ages(args: &[ArrayRef]) -> Result<ArrayRef> {
    let [ends, starts] = required(args)?;
    let ages = moments(starts, ends)?.map(|pair| pair.map(|pair| pair.map(age)).transpose());
    Ok(Arc::new(
        ages.collect::<Result<IntervalMonthDayNanoArray>>()?,
    ))
}

/// Subtracts field by field, and borrows the days of the earlier month, like PostgreSQL.
fn age([start, end]: [Moment; 2]) -> IntervalMonthDayNano {
    if start.local > end.local {
        return age([end, start]).wrapping_neg();
    }
    let (start, end) = (start.local, end.local);

    let mut time = end.time() - start.time();
    let mut days = end.day().cast_signed() - start.day().cast_signed();
    let mut months =
        (end.year() - start.year()) * 12 + end.month().cast_signed() - start.month().cast_signed();
    if time < TimeDelta::zero() {
        time += TimeDelta::days(1);
        days -= 1;
    }
    if days < 0 {
        days += i32::from(start.num_days_in_month());
        months -= 1;
    }
    IntervalMonthDayNano::new(months, days, time.num_nanoseconds().unwrap_or_default())
}

/// Translates the [specifiers of DuckDB](https://duckdb.org/docs/stable/sql/functions/dateformat) that mean
/// something else in chrono.
pub(crate) fn from_duckdb_format(format: &str) -> String {
    let mut translated = String::new();
    let mut chars = format.chars();

    while let Some(next) = chars.next() {
        translated.push(next);
        match (next == '%').then(|| chars.next()).flatten() {
            Some('g') => translated.push_str("3f"),
            Some('f') => translated.push_str("6f"),
            Some('n') => translated.push_str("9f"),
            Some('c') => translated.push_str("F %T"),
            Some('x') => translated.push('F'),
            other => translated.extend(other),
        }
    }
    translated
}

fn parse_times(args: &[ArrayRef], is_strict: bool) -> Result<ArrayRef> {
    let [texts, formats] = required(args)?;

    let mut translated = ("", String::new());
    let mut times = TimestampMicrosecondArray::builder(texts.len());
    for (text, format) in texts.as_string_view().iter().zip(formats.as_string_view()) {
        let Some((text, format)) = text.zip(format) else {
            times.append_null();
            continue;
        };

        if translated.0 != format {
            // chrono would skip these fields.
            if format.contains("%Z") || format.contains("%s") {
                return Err(ArgumentError::UnsupportedFormat.into());
            }

            // A fraction can have any number of digits, and an offset can lack its minutes.
            let lenient = from_duckdb_format(format).replace(".%6f", "%.f");
            translated = (format, lenient.replace("%z", "%#z"));
        }
        let time = parse_time(text.trim(), &translated.1);
        if time.is_none() && is_strict {
            return Err(ArrowError::ParseError("a timestamp".to_owned()).into());
        }
        times.append_option(time);
    }
    Ok(Arc::new(times.finish()))
}

/// Microseconds since 1970, in UTC if the text has an offset. Missing fields are those of 1900-01-01.
fn parse_time(text: &str, format: &str) -> Option<i64> {
    let mut parsed = Parsed::new();
    chrono::format::parse(&mut parsed, text, StrftimeItems::new(format)).ok()?;

    // Setting a field fails, and changes nothing, if the text has another value for it.
    let week = parsed
        .isoweek()
        .or(parsed.week_from_sun())
        .or(parsed.week_from_mon());
    if week.is_some() {
        let _ = parsed.set_weekday(chrono::Weekday::Mon);
    } else if parsed.ordinal().is_none() {
        let first_month = parsed.quarter().map_or(1, |quarter| quarter * 3 - 2);
        let _ = (parsed.set_month(first_month.into()), parsed.set_day(1));
    }
    match parsed.year_mod_100() {
        // chrono's century starts a year later.
        Some(69) if parsed.year().is_none() => _ = parsed.set_year_div_100(19),
        None if parsed.isoweek().is_none() => _ = parsed.set_year(1900),
        _ => {}
    }
    if parsed.hour_mod_12().is_none() {
        let _ = parsed.set_hour12(12);
    }
    let _ = (
        parsed.set_ampm(false),
        parsed.set_minute(0),
        parsed.set_second(0),
    );

    let time = parsed.to_naive_time().ok()?;
    let local = parsed.to_naive_date().ok()?.and_time(time);
    let offset = i64::from(parsed.offset().unwrap_or(0)) * 1_000_000;
    Some(local.and_utc().timestamp_micros() - offset)
}
