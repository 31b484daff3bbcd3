//! Values of tag arguments: versions, dates, durations, percentages.

use chrono::{DateTime, Datelike, NaiveDate, NaiveTime};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A semantic version, `major.minor.patch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct SemanticVersion {
    pub major: u32,
    pub minor: u32,
    pub patch: u32,
}

impl fmt::Display for SemanticVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

impl From<SemanticVersion> for String {
    fn from(version: SemanticVersion) -> Self {
        version.to_string()
    }
}

impl TryFrom<String> for SemanticVersion {
    type Error = InvalidVersion;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

/// A string that cannot be parsed as a [`SemanticVersion`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a version is three numbers, such as `1.2.0`")]
pub struct InvalidVersion;

impl FromStr for SemanticVersion {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |part: &str| match part.bytes().all(|b| b.is_ascii_digit()) {
            true => part.parse().map_err(|_| InvalidVersion),
            false => Err(InvalidVersion),
        };

        match text.split('.').collect::<Vec<_>>().as_slice() {
            [major, minor, patch] => Ok(Self {
                major: number(major)?,
                minor: number(minor)?,
                patch: number(patch)?,
            }),
            _ => Err(InvalidVersion),
        }
    }
}

/// A calendar day, `2027-03-31`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Date {
    pub year: u16,
    /// 1 to 12.
    pub month: u8,
    /// 1 to the last day of the month.
    pub day: u8,
}

impl Date {
    const MIN: Self = Self {
        year: 0,
        month: 1,
        day: 1,
    };
    const MAX: Self = Self {
        year: 9999,
        month: 12,
        day: 31,
    };

    /// The UTC date of a Unix timestamp in seconds, clamped to the years 0 to 9999.
    #[must_use]
    pub fn from_unix(seconds: i64) -> Self {
        let seconds = seconds.clamp(Self::MIN.to_unix(), Self::MAX.to_unix());
        let time = DateTime::from_timestamp(seconds, 0).unwrap_or_default();
        Self {
            year: time.year() as u16,
            month: time.month() as u8,
            day: time.day() as u8,
        }
    }

    /// The Unix timestamp of midnight UTC, in seconds. Zero if the fields are not a valid date.
    #[must_use]
    pub fn to_unix(self) -> i64 {
        NaiveDate::from_ymd_opt(self.year.into(), self.month.into(), self.day.into())
            .map_or(0, |date| {
                date.and_time(NaiveTime::MIN).and_utc().timestamp()
            })
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}-{:02}", self.year, self.month, self.day)
    }
}

impl From<Date> for String {
    fn from(date: Date) -> Self {
        date.to_string()
    }
}

impl TryFrom<String> for Date {
    type Error = InvalidDate;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

/// Why a string cannot be parsed as a [`Date`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDate {
    #[error("a date is `YYYY-MM-DD`")]
    Malformed,
    #[error("the month does not exist")]
    Month,
    #[error("the month does not have this day")]
    Day,
}

impl FromStr for Date {
    type Err = InvalidDate;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bytes = text.as_bytes();
        let is_well_formed = bytes.len() == 10
            && bytes.iter().enumerate().all(|(i, b)| {
                if i == 4 || i == 7 {
                    *b == b'-'
                } else {
                    b.is_ascii_digit()
                }
            });
        if !is_well_formed {
            return Err(InvalidDate::Malformed);
        }

        let number = |range: std::ops::Range<usize>| {
            text.get(range)
                .and_then(|t| t.parse::<u16>().ok())
                .ok_or(InvalidDate::Malformed)
        };
        let (year, month, day) = (number(0..4)?, number(5..7)?, number(8..10)?);
        if !(1..=12).contains(&month) {
            return Err(InvalidDate::Month);
        }
        if NaiveDate::from_ymd_opt(year.into(), month.into(), day.into()).is_none() {
            return Err(InvalidDate::Day);
        }

        Ok(Self {
            year,
            month: month as u8,
            day: day as u8,
        })
    }
}

/// A duration, written `90s`, `15m`, `2h`, `30d`, `500ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Duration {
    /// In milliseconds.
    pub ms: u64,
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (unit, name) in [
            (86_400_000, "d"),
            (3_600_000, "h"),
            (60_000, "m"),
            (1_000, "s"),
        ] {
            if self.ms >= unit && self.ms.is_multiple_of(unit) {
                return write!(f, "{}{name}", self.ms / unit);
            }
        }
        write!(f, "{}ms", self.ms)
    }
}

/// Why a string cannot be parsed as a [`Duration`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    #[error("a duration is a whole number and a unit: `500ms`, `90s`, `15m`, `2h` or `30d`")]
    Malformed,
    #[error("the duration is too long")]
    TooLong,
}

impl FromStr for Duration {
    type Err = InvalidDuration;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let (number, unit) = text.split_at(digits);
        let factor = match unit {
            "ms" => 1,
            "s" => 1_000,
            "m" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return Err(InvalidDuration::Malformed),
        };

        let number: u64 = number.parse().map_err(|_| InvalidDuration::Malformed)?;
        number
            .checked_mul(factor)
            .map(|ms| Self { ms })
            .ok_or(InvalidDuration::TooLong)
    }
}

/// A share of rows, written `1%` or `0.05%`. It is stored in parts per million, so that comparisons
/// are exact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Percent {
    /// In parts per million: `1%` is 10,000.
    pub ppm: u32,
}

impl fmt::Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, rest) = (self.ppm / 10_000, self.ppm % 10_000);
        if rest == 0 {
            return write!(f, "{whole}%");
        }
        let rest = format!("{rest:04}");
        write!(f, "{whole}.{}%", rest.trim_end_matches('0'))
    }
}

/// A string that cannot be parsed as a [`Percent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a percentage is between `0%` and `100%`, with at most four decimal places")]
pub struct InvalidPercent;

impl FromStr for Percent {
    type Err = InvalidPercent;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = text.strip_suffix('%').ok_or(InvalidPercent)?;
        let (whole, rest) = number.split_once('.').unwrap_or((number, ""));
        let digits = |t: &str| t.bytes().all(|b| b.is_ascii_digit());
        if whole.is_empty() || !digits(whole) || !digits(rest) || rest.len() > 4 {
            return Err(InvalidPercent);
        }
        let whole: u32 = whole.parse().map_err(|_| InvalidPercent)?;
        let rest: u32 = format!("{rest:0<4}").parse().map_err(|_| InvalidPercent)?;
        let ppm = whole
            .checked_mul(10_000)
            .and_then(|w| w.checked_add(rest))
            .ok_or(InvalidPercent)?;
        if ppm > 1_000_000 {
            Err(InvalidPercent)
        } else {
            Ok(Self { ppm })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Date;

    #[test]
    fn days_of_unix_times() {
        let known = [
            (i64::MIN, "0000-01-01"),
            (i64::MAX, "9999-12-31"),
            (0, "1970-01-01"),
            (-1, "1969-12-31"),
            (951_782_400, "2000-02-29"),
            (1_735_689_599, "2024-12-31"),
            (4_107_542_400, "2100-03-01"),
        ];
        for (seconds, day) in known {
            assert_eq!(Date::from_unix(seconds).to_string(), day);
        }
    }
}
