//! Schedules that trigger scenarios in a cluster. All times are Unix timestamps in seconds.
//!
//! See the [crontab
//! format](https://pubs.opengroup.org/onlinepubs/9699919799/utilities/crontab.html).

use crate::scalar::Duration;
use chrono::{DateTime, TimeZone};
use chrono_tz::Tz;
use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule, Seconds};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Why a cron pattern is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CronPatternError {
    #[error("it needs 5 fields, but has {fields}")]
    FieldCount { fields: usize },
    #[error("`{field}` is not valid for {unit}")]
    InvalidField { field: String, unit: &'static str },
    #[error("the names are `@hourly`, `@daily`, `@weekly`, `@monthly` and `@yearly`")]
    UnknownAlias,
}

/// `@schedule(…)`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub trigger: ScheduleTrigger,
    /// The catch-up window: missed times older than this are skipped.
    pub catch_up: Duration,
    pub overlap: OverlapPolicy,
    /// The deadline for a successful run, relative to its scheduled time.
    pub late: Duration,
}

impl Schedule {
    pub const CATCH_UP: Duration = Duration {
        ms: 30 * 86_400_000,
    };
    pub const LATE: Duration = Duration { ms: 3_600_000 };

    /// A schedule with the default options.
    #[must_use]
    pub fn new(trigger: ScheduleTrigger) -> Self {
        Self {
            trigger,
            catch_up: Self::CATCH_UP,
            overlap: OverlapPolicy::Wait,
            late: Self::LATE,
        }
    }
}

/// The arguments of the tag, without those that have their default.
impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.trigger {
            ScheduleTrigger::Cron { pattern, zone } if zone == ScheduleTrigger::ZONE => {
                write!(f, "\"{pattern}\"")?
            }
            ScheduleTrigger::Cron { pattern, zone } => write!(f, "\"{pattern}\", zone={zone}")?,
            ScheduleTrigger::Inputs => f.write_str("after=inputs")?,
        }
        if self.catch_up != Self::CATCH_UP {
            write!(f, ", catch_up={}", self.catch_up)?;
        }
        if self.overlap != OverlapPolicy::Wait {
            write!(f, ", overlap={}", self.overlap.as_str())?;
        }
        if self.late != Self::LATE {
            write!(f, ", late={}", self.late)?;
        }
        Ok(())
    }
}

/// What makes a run due.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ScheduleTrigger {
    /// The local time in `zone` matches the cron pattern.
    Cron { pattern: String, zone: String },
    /// An upstream scenario has published new data.
    Inputs,
}

impl ScheduleTrigger {
    /// The default time zone. Using the node's local zone would make a schedule ambiguous.
    pub const ZONE: &str = "UTC";

    /// The trigger's cron times. `None` without a pattern, or if this Runi version cannot parse it.
    #[must_use]
    pub fn times(&self) -> Option<CronTimes> {
        match self {
            Self::Cron { pattern, zone } => CronTimes::new(pattern, zone.parse().ok()?).ok(),
            Self::Inputs => None,
        }
    }
}

/// What to do when a run is due while the previous one is still active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OverlapPolicy {
    /// Runs afterwards, together with all other times that are due by then.
    Wait,
    Skip,
    /// The earlier run is cancelled.
    Cancel,
}

impl OverlapPolicy {
    pub const ALL: [Self; 3] = [Self::Wait, Self::Skip, Self::Cancel];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Skip => "skip",
            Self::Cancel => "cancel",
        }
    }
}

/// The times of a cron pattern in a zone.
///
/// When daylight saving time skips or repeats an hour, a pattern with fixed minutes and hours still
/// fires once: at the end of the gap, or in the first pass. Other patterns follow the wall clock.
#[derive(Debug, Clone)]
pub struct CronTimes {
    cron: croner::Cron,
    zone: Tz,
}

impl CronTimes {
    /// Parses a five-field cron pattern, or an alias such as `@daily`.
    ///
    /// # Errors
    /// When the number of fields is wrong, a field is invalid, or the alias is unknown.
    pub fn new(pattern: &str, zone: Tz) -> Result<Self, CronPatternError> {
        let fields = pattern.split_whitespace().count();
        if fields != 5 && !(fields == 1 && pattern.trim_start().starts_with('@')) {
            return Err(CronPatternError::FieldCount { fields });
        }

        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .fixed_time_rule(FixedTimeRule::NoWildcard);
        let parse = |pattern: &str| parser.build().parse(pattern);

        let wrong_field = || {
            let is_wrong = |(at, field): &(usize, &str)| {
                let alone: Vec<&str> = (0..FIELDS.len())
                    .map(|other| if other == *at { *field } else { "*" })
                    .collect();
                parse(&alone.join(" ")).is_err()
            };
            let (at, field) = pattern
                .split_whitespace()
                .enumerate()
                .find(is_wrong)
                .filter(|_| fields > 1)?;
            Some(CronPatternError::InvalidField {
                field: field.to_owned(),
                unit: FIELDS.get(at)?,
            })
        };

        // The library does not say which field is wrong.
        let explain = |_: CronError| wrong_field().unwrap_or(CronPatternError::UnknownAlias);
        Ok(Self {
            cron: parse(pattern).map_err(explain)?,
            zone,
        })
    }

    /// The first occurrence strictly after `time`.
    #[must_use]
    pub fn after(&self, time: i64) -> Option<i64> {
        Some(
            self.cron
                .find_next_occurrence(&self.local(time)?, false)
                .ok()?
                .timestamp(),
        )
    }

    /// The last occurrence at or before `time`.
    #[must_use]
    pub fn until(&self, time: i64) -> Option<i64> {
        Some(
            self.cron
                .find_previous_occurrence(&self.local(time)?, true)
                .ok()?
                .timestamp(),
        )
    }

    fn local(&self, time: i64) -> Option<DateTime<Tz>> {
        self.zone.timestamp_opt(time, 0).single()
    }
}

const FIELDS: [&str; 5] = [
    "the minute (0 to 59)",
    "the hour (0 to 23)",
    "the day of the month (1 to 31)",
    "the month (1 to 12, or JAN to DEC)",
    "the day of the week (0 to 7, or SUN to SAT)",
];
