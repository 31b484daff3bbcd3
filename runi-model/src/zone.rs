//! Time zones, and the local days that they define. All times are seconds since 1970.

use crate::types::canonical_zone;
use chrono::{DateTime, FixedOffset, Offset, TimeZone};
use chrono_tz::Tz;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const DAY: i64 = 86_400;

/// The first day of 2100, in days since 1970. The time zone database has no later transitions.
const END_OF_RULES: i64 = 47_482;

/// An IANA time zone such as `Europe/Paris`, or a fixed offset such as `+02:00`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Zone(ZoneRules);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum ZoneRules {
    Named(Tz),
    Fixed(FixedOffset),
}

impl Zone {
    pub const UTC: Self = Self(ZoneRules::Named(Tz::UTC));

    /// The local day of an instant, in days since 1970.
    #[must_use]
    pub fn day_of(self, instant: i64) -> i64 {
        instant
            .saturating_add(self.offset_at(instant))
            .div_euclid(DAY)
    }

    /// The first instant of a local day, which is given in days since 1970. If a DST change repeats
    /// midnight, it is the earlier one. If it skips midnight, the day starts with the change.
    #[must_use]
    pub fn start_of_day(self, day: i64) -> i64 {
        let midnight = day.saturating_mul(DAY);
        let offset_before = self.offset_at(midnight.saturating_sub(DAY));
        let offset_after = self.offset_at(midnight.saturating_add(DAY));

        let offset = [offset_before, offset_after]
            .into_iter()
            .find(|offset| self.offset_at(midnight.saturating_sub(*offset)) == *offset);
        midnight.saturating_sub(offset.unwrap_or(offset_before))
    }

    /// Whether each day since 1970 starts at the same instant in both zones, as it does for aliases
    /// such as `US/Eastern` and `America/New_York`.
    #[must_use]
    pub fn has_same_days(self, other: Self) -> bool {
        self == other
            || (0..END_OF_RULES).all(|day| self.start_of_day(day) == other.start_of_day(day))
    }

    /// The UTC offset in seconds. It is 0 outside of the years that a calendar can represent.
    fn offset_at(self, instant: i64) -> i64 {
        // The common case needs no calendar.
        if self == Self::UTC {
            return 0;
        }

        let Some(time) = DateTime::from_timestamp(instant, 0) else {
            return 0;
        };
        let offset = match self.0 {
            ZoneRules::Named(zone) => zone.offset_from_utc_datetime(&time.naive_utc()).fix(),
            ZoneRules::Fixed(offset) => offset,
        };
        i64::from(offset.local_minus_utc())
    }
}

impl Default for Zone {
    fn default() -> Self {
        Self::UTC
    }
}

/// A string that cannot be parsed as a [`Zone`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a time zone such as `Europe/Paris`, or an offset such as `+02:00`")]
pub struct UnknownZone;

impl FromStr for Zone {
    type Err = UnknownZone;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(zone) = text.parse::<Tz>() {
            return Ok(match canonical_zone(zone.name()) {
                "UTC" => Self::UTC,
                _ => Self(ZoneRules::Named(zone)),
            });
        }

        match text.parse::<FixedOffset>() {
            Ok(offset) if offset.local_minus_utc() == 0 => Ok(Self::UTC),
            // The parser ignores text after the minutes.
            Ok(offset) if offset.to_string() == text => Ok(Self(ZoneRules::Fixed(offset))),
            _ => Err(UnknownZone),
        }
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ZoneRules::Named(zone) => f.write_str(zone.name()),
            ZoneRules::Fixed(offset) => write!(f, "{offset}"),
        }
    }
}

impl From<Zone> for String {
    fn from(zone: Zone) -> Self {
        zone.to_string()
    }
}

impl TryFrom<String> for Zone {
    type Error = UnknownZone;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interval::Interval;

    #[test]
    fn aliases_have_the_same_days() {
        let zone = |name: &str| name.parse::<Zone>().unwrap();

        assert_eq!(zone("Etc/UTC"), Zone::UTC);
        assert!(zone("US/Eastern").has_same_days(zone("America/New_York")));
        assert!(!zone("Europe/London").has_same_days(Zone::UTC));
    }

    #[test]
    fn local_days_follow_dst() {
        for (zone, day, first_hour, hours) in [
            ("UTC", "2026-03-08", "2026-03-08T00", 24),
            ("+02:00", "2026-03-08", "2026-03-07T22", 24),
            ("America/New_York", "2026-03-08", "2026-03-08T05", 23),
            ("America/New_York", "2026-11-01", "2026-11-01T04", 25),
            // Midnight is skipped, and then repeated.
            ("America/Havana", "2024-03-10", "2024-03-10T05", 23),
            ("America/Havana", "2024-11-03", "2024-11-03T04", 25),
            // The hour before midnight is repeated.
            ("America/Santiago", "2024-04-06", "2024-04-06T03", 25),
        ] {
            let zone: Zone = zone.parse().unwrap();
            let day: Interval = day.parse().unwrap();
            let start = first_hour.parse::<Interval>().unwrap().start();
            let end = start + hours * 3_600;

            let period = day.period(zone);
            assert_eq!((period.start, period.end), (start, end), "{zone} {day}");
            assert_eq!(day.unit.containing_in(start, zone), day);
            assert_eq!(day.unit.last_complete(end - 1, zone), day.previous());
            assert_eq!(day.unit.last_complete(end, zone), day);
        }
    }
}
