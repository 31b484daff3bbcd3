//! Data intervals: the hours, days or months that a scenario processes one at a time.
//!
//! An [`Interval`] is a calendar label. The time zone of its scenario makes it a [`Period`] of
//! instants. Hours are always in UTC.

use crate::scalar::Date;
use crate::sql::{SqlBinding, SqlBindings};
use crate::types::{DataType, TimeUnit};
use crate::zone::Zone;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

const HOUR: i64 = 3_600;
const DAY: i64 = 86_400;

/// The granularity in `@interval(day)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IntervalUnit {
    Hour,
    Day,
    Month,
}

impl IntervalUnit {
    pub const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Month];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Month => "month",
        }
    }

    /// The interval of the calendar of `zone` that contains a Unix timestamp in seconds.
    #[must_use]
    pub fn containing_in(self, time: i64, zone: Zone) -> Interval {
        match self {
            Self::Hour => self.containing(time),
            Self::Day | Self::Month => self.containing(zone.day_of(time).saturating_mul(DAY)),
        }
    }

    /// The latest interval that has ended in `zone`. `now` is a Unix timestamp in seconds.
    #[must_use]
    pub fn last_complete(self, now: i64, zone: Zone) -> Interval {
        self.containing_in(now, zone).previous()
    }

    /// The end of [`IntervalUnit::last_complete`]. Both times are Unix timestamps in seconds.
    #[must_use]
    pub fn complete_until(self, now: i64, zone: Zone) -> i64 {
        self.containing_in(now, zone).period(zone).start
    }

    /// The interval that contains a Unix timestamp in seconds, in UTC.
    #[must_use]
    pub fn containing(self, time: i64) -> Interval {
        let number = match self {
            Self::Hour => time.div_euclid(HOUR),
            Self::Day => time.div_euclid(DAY),
            Self::Month => {
                let date = Date::from_unix(time);
                i64::from(date.year) * 12 + i64::from(date.month) - 1
            }
        };
        Interval { unit: self, number }
    }
}

/// The instants of an interval, as Unix timestamps in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    pub start: i64,
    /// Exclusive.
    pub end: i64,
}

impl Period {
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.start < other.end && other.start < self.end
    }

    /// The shortest period that includes both.
    #[must_use]
    pub fn hull(self, other: Self) -> Self {
        Self {
            start: self.start.min(other.start),
            end: self.end.max(other.end),
        }
    }
}

/// Splits the text of a `date` binding such as `2026-01-05[Europe/Paris]`, the notation of RFC 9557.
/// `None` if it has no zone.
#[must_use]
pub fn split_local_date(text: &str) -> Option<(&str, Zone)> {
    let (date, zone) = text.strip_suffix(']')?.split_once('[')?;
    Some((date, zone.parse().ok()?))
}

/// An hour, a day or a month.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Interval {
    pub unit: IntervalUnit,
    /// The number of hours or days since 1970, or of months since the year 0.
    number: i64,
}

impl Interval {
    /// The number of intervals from this one through `last`, which must have the same unit.
    #[must_use]
    pub fn count_through(self, last: Self) -> u64 {
        u64::try_from(last.number - self.number + 1).unwrap_or_default()
    }

    /// A number with the same order as the intervals. It grows by one from each to the next.
    #[must_use]
    pub fn to_bits(self) -> u64 {
        (self.unit as u64) << 32 | u64::from(self.number.wrapping_add(1 << 31) as u32)
    }

    /// The inverse of [`Interval::to_bits`]. `None` if the number has no unit.
    #[must_use]
    pub fn from_bits(bits: u64) -> Option<Self> {
        Some(Self {
            unit: *IntervalUnit::ALL.get((bits >> 32) as usize)?,
            number: i64::from(bits as u32) - (1 << 31),
        })
    }

    #[must_use]
    pub fn next(self) -> Self {
        Self {
            number: self.number + 1,
            ..self
        }
    }

    #[must_use]
    pub fn previous(self) -> Self {
        Self {
            number: self.number - 1,
            ..self
        }
    }

    /// The interval that is `count` intervals before this one.
    #[must_use]
    pub fn earlier_by(self, count: u16) -> Self {
        Self {
            number: self.number - i64::from(count),
            ..self
        }
    }

    /// The interval that is `count` intervals after this one.
    #[must_use]
    pub fn later_by(self, count: u16) -> Self {
        Self {
            number: self.number + i64::from(count),
            ..self
        }
    }

    /// The instants of this interval in the calendar of `zone`.
    #[must_use]
    pub fn period(self, zone: Zone) -> Period {
        let start = |interval: Self| match self.unit {
            IntervalUnit::Hour => interval.start(),
            IntervalUnit::Day | IntervalUnit::Month => zone.start_of_day(interval.start() / DAY),
        };
        Period {
            start: start(self),
            end: start(self.next()),
        }
    }

    /// Whether the intervals overlap if they have the same zone.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.start() < other.next().start() && other.start() < self.next().start()
    }

    /// The inclusive start in UTC, as a Unix timestamp in seconds.
    #[must_use]
    pub fn start(self) -> i64 {
        match self.unit {
            IntervalUnit::Hour => self.number * HOUR,
            IntervalUnit::Day => self.number * DAY,
            IntervalUnit::Month => {
                let year = self.number.div_euclid(12);
                let month = self.number.rem_euclid(12) + 1;
                Date {
                    year: u16::try_from(year).unwrap_or_default(),
                    month: u8::try_from(month).unwrap_or(1),
                    day: 1,
                }
                .to_unix()
            }
        }
    }

    /// The type of `$start` and `$end`.
    #[must_use]
    pub fn bound_type(unit: IntervalUnit) -> DataType {
        match unit {
            IntervalUnit::Hour => DataType::Timestamp {
                unit: TimeUnit::Microsecond,
                zone: Some("UTC".to_owned()),
            },
            IntervalUnit::Day | IntervalUnit::Month => DataType::Date,
        }
    }

    /// The values of `$start` and `$end`. The end is the start of the next interval. Dates include
    /// the `zone`, see [`split_local_date`].
    #[must_use]
    pub fn bindings(self, zone: Option<Zone>) -> SqlBindings {
        let suffix = match (self.unit, zone) {
            (IntervalUnit::Hour, _) => ":00:00Z".to_owned(),
            (_, Some(zone)) => format!("[{zone}]"),
            (_, None) => String::new(),
        };
        let value = |interval: Self| SqlBinding::Value {
            ty: Self::bound_type(self.unit),
            text: Some(format!("{}{suffix}", interval.path_text())),
        };

        vec![
            ("start".to_owned(), value(self)),
            ("end".to_owned(), value(self.next())),
        ]
    }

    /// Replaces `${start}` and `${end}` in a path.
    #[must_use]
    pub fn in_path(self, path: &str) -> String {
        path.replace("${start}", &self.path_text())
            .replace("${end}", &self.next().path_text())
    }

    /// The inverse of [`Interval::in_path`]: the intervals for which `template` is `path`, or a
    /// directory that contains it. A month has the same path as its first day, which comes first.
    #[must_use]
    pub fn of_path(template: &str, path: &str) -> Vec<Self> {
        let bounds = ["${start}", "${end}"].into_iter();
        let first_bound = bounds.filter_map(|bound| template.find(bound)).min();
        let Some(text) = first_bound.and_then(|start| path.get(start..)) else {
            return Vec::new();
        };

        ["2026-01-05T13", "2026-01-05", "2026-01"]
            .into_iter()
            .filter_map(|example| text.get(..example.len())?.parse::<Self>().ok())
            .flat_map(|named| [named, named.previous()])
            .filter(|interval| std::path::Path::new(path).starts_with(interval.in_path(template)))
            .collect()
    }

    /// The start as part of a path. It has no colons, which some file systems do not allow.
    fn path_text(self) -> String {
        let date = Date::from_unix(self.start());
        match self.unit {
            IntervalUnit::Hour => format!("{date}T{:02}", self.start().rem_euclid(DAY) / HOUR),
            IntervalUnit::Day | IntervalUnit::Month => date.to_string(),
        }
    }
}

/// `2026-01-05T13`, `2026-01-05` or `2026-01`.
impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.path_text();
        f.write_str(if self.unit == IntervalUnit::Month {
            text.get(..7).unwrap_or_default()
        } else {
            &text
        })
    }
}

impl Serialize for Interval {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Interval {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// A string that cannot be parsed as an [`Interval`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a month, a day or an hour, such as `2026-01`, `2026-01-05` or `2026-01-05T13`")]
pub struct InvalidInterval;

impl FromStr for Interval {
    type Err = InvalidInterval;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let date = |text: &str| {
            text.parse::<Date>()
                .map(Date::to_unix)
                .map_err(|_| InvalidInterval)
        };
        match (text.len(), text.split_once('T')) {
            (7, None) => Ok(IntervalUnit::Month.containing(date(&format!("{text}-01"))?)),
            (_, None) => Ok(IntervalUnit::Day.containing(date(text)?)),
            (_, Some((day, hour))) => {
                let hour = hour
                    .parse::<i64>()
                    .ok()
                    .filter(|hour| (0..24).contains(hour))
                    .ok_or(InvalidInterval)?;
                Ok(IntervalUnit::Hour.containing(date(day)? + hour * HOUR))
            }
        }
    }
}

/// The first and the last interval of each gap between the given ones, which must have the same
/// unit.
#[must_use]
pub fn gaps(intervals: &BTreeSet<Interval>) -> Vec<(Interval, Interval)> {
    let pairs = intervals.iter().zip(intervals.iter().skip(1));
    pairs
        .filter(|(a, b)| a.next() != **b)
        .map(|(a, b)| (a.next(), b.previous()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_intervals_of_a_path_are_found() {
        for (template, path, expected) in [
            ("a/${start}.csv", "a/2026-01-05.csv", vec!["2026-01-05"]),
            ("${start}/t", "2026-01-05T13/t/a.csv", vec!["2026-01-05T13"]),
            ("${end}", "2026-02-01", vec!["2026-01-31", "2026-01"]),
            ("a/${start}.csv", "b/2026-01-05.csv", vec![]),
        ] {
            let found = Interval::of_path(template, path);
            let found: Vec<String> = found.iter().map(Interval::to_string).collect();
            assert_eq!(found, expected, "{path}");
        }
    }

    fn interval(unit: IntervalUnit, date: &str) -> Interval {
        unit.containing(date.parse::<Date>().unwrap().to_unix())
    }

    #[test]
    fn intervals_follow_each_other() {
        let month = interval(IntervalUnit::Month, "2023-12-31");
        assert_eq!(
            (
                month.to_string().as_str(),
                month.next().to_string().as_str()
            ),
            ("2023-12", "2024-01")
        );
        assert_eq!(
            month.in_path("a/${start}..${end}.csv"),
            "a/2023-12-01..2024-01-01.csv"
        );

        let day = interval(IntervalUnit::Day, "2024-02-28");
        assert_eq!(
            (
                day.next().to_string().as_str(),
                day.previous().to_string().as_str()
            ),
            ("2024-02-29", "2024-02-27")
        );

        let hour = interval(IntervalUnit::Hour, "2024-02-29").previous();
        assert_eq!(
            (hour.to_string().as_str(), hour.in_path("${end}").as_str()),
            ("2024-02-28T23", "2024-02-29T00")
        );
    }

    #[test]
    fn intervals_round_trip_through_strings() {
        for text in ["2026-01", "2026-01-05", "2026-01-05T13"] {
            assert_eq!(text.parse::<Interval>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "2026",
            "2026-13",
            "2026-01-05T24",
            "2026-01-05T1x",
            "yesterday",
        ] {
            assert!(text.parse::<Interval>().is_err(), "{text}");
        }
    }

    #[test]
    fn gaps_are_between_intervals() {
        let days: BTreeSet<Interval> = ["2026-01-01", "2026-01-02", "2026-01-05", "2026-01-07"]
            .map(|day| day.parse().unwrap())
            .into();
        let found: Vec<String> = gaps(&days)
            .into_iter()
            .map(|(first, last)| format!("{first} {last}"))
            .collect();
        assert_eq!(found, ["2026-01-03 2026-01-04", "2026-01-06 2026-01-06"]);
    }

    #[test]
    fn days_and_seconds_are_converted_back() {
        for seconds in (0..400)
            .map(|n| n * 7_919 * DAY - 62_167_219_200)
            .filter(|seconds| *seconds < 253_402_300_800)
        {
            assert_eq!(Date::from_unix(seconds).to_unix(), seconds);
        }
    }
}
