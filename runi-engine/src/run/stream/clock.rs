//! Event times and the watermark. All times are microseconds since 1970.

use crate::error::EngineError;
use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use runi_model::ir::WindowKind;
use runi_model::scalar::Duration;
use runi_model::zone::Zone;
use serde::{Deserialize, Serialize};

/// The sentinel for a row without an event time. Such rows are released immediately.
pub(super) const UNTIMED: i64 = i64::MIN;

const SECOND: i64 = 1_000_000;
const MINUTE: i64 = 60 * SECOND;
pub(super) const DAY: i64 = 24 * 60 * MINUTE;
/// One event alone cannot move a clock further than this.
const JUMP: i64 = 30 * DAY;

/// The local wall-clock time.
#[derive(Debug, Clone, Copy)]
pub(super) struct WallTime(pub(super) i64);

impl WallTime {
    pub(super) fn new() -> Self {
        Self(chrono::Utc::now().timestamp_micros())
    }

    /// Whether an event cannot have happened yet. A day is enough for all time zones.
    pub(super) fn is_far_before(self, time: i64) -> bool {
        time > self.0 + DAY
    }
}

/// The event-time progress of a partition.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct PartitionClock {
    pub(super) newest: Option<i64>,
    /// The time of the last event, if it was far ahead and the next one has to confirm it.
    jumped: Option<i64>,
    /// When the last event was read.
    heard: i64,
}

impl PartitionClock {
    /// Advances the clock. Without `has_zone`, `time` is a local time that may be ahead of UTC.
    pub(super) fn observe(&mut self, time: i64, has_zone: bool, now: WallTime) {
        let limit = if has_zone {
            now.0
        } else {
            now.0 + 14 * 60 * MINUTE
        };
        if time > limit + MINUTE {
            return;
        }

        let time = time.min(limit);
        self.heard = now.0;
        let jumped = self.jumped.take();

        match (self.newest, jumped) {
            (Some(newest), _) if time <= newest.saturating_add(JUMP) => {
                self.newest = Some(newest.max(time))
            }
            (_, Some(other)) if time.abs_diff(other) <= JUMP.unsigned_abs() => {
                self.newest = Some(time.max(other))
            }
            (_, Some(other)) => {
                (self.newest, self.jumped) = (
                    Some(time.min(other)),
                    Some(time).filter(|time| *time > other),
                )
            }
            (_, None) => self.jumped = Some(time),
        }
    }
}

/// The event time that all active partitions have reached. Each clock is paired with whether its
/// partition has unread records, in which case it is never idle. `since` is when the stream
/// started.
pub(super) fn slowest_time(
    clocks: impl Iterator<Item = (PartitionClock, bool)>,
    idle: i64,
    since: i64,
    now: WallTime,
) -> Option<i64> {
    let (active, idle): (Vec<_>, Vec<_>) = clocks.partition(|(clock, is_behind)| {
        *is_behind || idle > 0 && now.0.saturating_sub(clock.heard.max(since)) < idle
    });
    active
        .iter()
        .map(|(clock, _)| clock.newest)
        .min()
        .unwrap_or_else(|| idle.iter().filter_map(|(clock, _)| clock.newest).max())
}

pub(super) fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.ms)
        .unwrap_or(i64::MAX)
        .saturating_mul(1_000)
}

/// Numbers tumbling or sliding windows. The window 0 starts in 1970.
#[derive(Debug, Clone, Copy)]
pub(super) struct WindowGrid {
    length: i64,
    every: i64,
    /// If set, `length` and `every` are local days.
    zone: Option<Zone>,
}

impl WindowGrid {
    pub(super) fn new(length: Duration, every: Duration, zone: Option<Zone>) -> Self {
        Self {
            length: micros(length),
            every: micros(every).max(1),
            zone,
        }
    }

    pub(super) fn start(self, window: i64) -> i64 {
        self.instant(window.saturating_mul(self.every))
    }

    pub(super) fn end(self, window: i64) -> i64 {
        self.instant(
            window
                .saturating_mul(self.every)
                .saturating_add(self.length),
        )
    }

    /// The last window that starts at this time or before.
    pub(super) fn started_by(self, time: i64) -> i64 {
        self.position(time).div_euclid(self.every)
    }

    /// The last window that ends at this time or before.
    pub(super) fn ended_by(self, time: i64) -> i64 {
        self.position(time)
            .saturating_sub(self.length)
            .div_euclid(self.every)
    }

    /// Maps a time to the scale of the grid, on which all days have 24 hours. With a zone, it is
    /// rounded down to its day.
    fn position(self, time: i64) -> i64 {
        match self.zone {
            Some(zone) => zone.day_of(time.div_euclid(SECOND)).saturating_mul(DAY),
            None => time,
        }
    }

    /// The inverse of [`Self::position`].
    fn instant(self, position: i64) -> i64 {
        match self.zone {
            Some(zone) => zone
                .start_of_day(position.div_euclid(DAY))
                .saturating_mul(SECOND),
            None => position,
        }
    }
}

/// The end of the last window that is complete at this watermark. A session can end at any time.
pub(super) fn closed_by(watermark: i64, kind: &WindowKind) -> i64 {
    match kind {
        WindowKind::Fixed {
            length,
            every,
            zone,
        } => {
            let grid = WindowGrid::new(*length, *every, *zone);
            grid.end(grid.ended_by(watermark))
        }
        WindowKind::Session { .. } => watermark,
    }
}

/// The watermark at which all windows with this time are complete.
pub(super) fn after_windows_of(time: i64, kind: &WindowKind) -> i64 {
    match kind {
        WindowKind::Fixed {
            length,
            every,
            zone,
        } => {
            let grid = WindowGrid::new(*length, *every, *zone);
            grid.instant(grid.position(time).saturating_add(grid.length))
        }
        WindowKind::Session { gap, .. } => time.saturating_add(micros(*gap)).saturating_add(1),
    }
}

/// The times in a column, rounded down, and whether they have a time zone.
pub(super) fn times(batch: &RecordBatch, column: &str) -> Result<(Vec<i64>, bool), EngineError> {
    const CONTEXT: &str = "cannot find the event time";
    let found = batch
        .column_by_name(column)
        .map(|found| (found, found.data_type()));
    let Some((found, DataType::Timestamp(unit, zone))) = found else {
        return Err(EngineError::bug(
            CONTEXT,
            format!("`{column}` is not a timestamp"),
        ));
    };
    let ticks = cast(found, &DataType::Int64).map_err(EngineError::context(CONTEXT))?;
    let micros = |ticks: i64| match unit {
        TimeUnit::Second => ticks.saturating_mul(1_000_000),
        TimeUnit::Millisecond => ticks.saturating_mul(1_000),
        TimeUnit::Microsecond => ticks,
        TimeUnit::Nanosecond => ticks.div_euclid(1_000),
    };
    let times = ticks
        .as_primitive::<Int64Type>()
        .iter()
        .map(|ticks| ticks.map_or(UNTIMED, |ticks| micros(ticks).max(UNTIMED / 2)));
    Ok((times.collect(), zone.is_some()))
}
