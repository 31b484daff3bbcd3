//! Ranges of intervals, and what can be wrong with a request for them.

use crate::EngineError;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::ir::Pipeline;
use runi_model::refresh::SharedDatasetError;
use runi_model::zone::Zone;

/// The maximum number of intervals per scenario. A typo such as `0206-01-05` would request far more.
const MAX_INTERVALS: usize = 50_000;

/// An inclusive range of intervals. Both bounds default to the last complete interval.
#[derive(Debug, Clone, Copy, Default)]
pub struct IntervalRange {
    pub start: Option<Interval>,
    pub end: Option<Interval>,
}

/// Why a request cannot be planned.
#[derive(Debug, thiserror::Error)]
pub enum BackfillError {
    #[error("no selected scenario has an `@interval`")]
    NoIntervals,
    #[error("`--start` ({start}) is after the last {} ({end})", end.unit.as_str())]
    EmptyRange { start: Interval, end: Interval },
    #[error("`{end}` has not ended yet")]
    Incomplete {
        end: Interval,
        last_complete: Interval,
    },
    #[error("`--start` ({start}) is more than {MAX_INTERVALS} {}s before {end}", end.unit.as_str())]
    TooLong { start: Interval, end: Interval },
    #[error(transparent)]
    SharedDataset(#[from] SharedDatasetError),
    #[error(
        "`{scenario}` has rows whose intervals are not recorded, so a full refresh would delete \
         them without loading them again"
    )]
    UnknownIntervals {
        scenario: String,
        first_recorded: Option<Interval>,
    },
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl IntervalRange {
    /// Expands the range into intervals of `unit`. `now` is a Unix timestamp in seconds.
    ///
    /// # Errors
    /// If the range is empty, too long, or includes an interval that has not ended in `zone`.
    pub fn intervals(
        self,
        unit: IntervalUnit,
        zone: Zone,
        now: i64,
    ) -> Result<Vec<Interval>, BackfillError> {
        let last_complete = unit.last_complete(now, zone);
        let end = self
            .end
            .map_or(last_complete, |end| unit.containing(end.next().start() - 1));
        let start = self
            .start
            .map_or(end, |start| unit.containing(start.start()));
        if start > end {
            return Err(BackfillError::EmptyRange { start, end });
        }
        if end > last_complete {
            return Err(BackfillError::Incomplete { end, last_complete });
        }

        let intervals: Vec<Interval> =
            std::iter::successors(Some(start), |interval| Some(interval.next()))
                .take_while(|interval| *interval <= end)
                .take(MAX_INTERVALS + 1)
                .collect();
        if intervals.len() > MAX_INTERVALS {
            return Err(BackfillError::TooLong { start, end });
        }

        Ok(intervals)
    }

    /// The intervals of a scenario in this range. Without a start, they include its lookback.
    pub(super) fn of_scenario(
        self,
        pipeline: &Pipeline,
        now: i64,
    ) -> Result<Vec<Interval>, BackfillError> {
        let Some(unit) = pipeline.interval else {
            return Ok(Vec::new());
        };

        let last_complete = unit.last_complete(now, pipeline.zone());
        let lookback = pipeline
            .lookback
            .map(|count| last_complete.earlier_by(count.get()));
        let start = self.start.or(lookback);
        Self { start, ..self }.intervals(unit, pipeline.zone(), now)
    }
}

/// Something about the intervals of one scenario that the user should know.
#[derive(Debug)]
pub enum BackfillNotice {
    /// The state of an output cannot be read, so all requested intervals run.
    UnreadableState(EngineError),
    /// The first and the last interval of each gap that remains.
    Gaps(Vec<(Interval, Interval)>),
    /// The upstream `scenario` has not loaded these ranges, although the requested intervals read them.
    UpstreamGaps {
        scenario: String,
        gaps: Vec<(Interval, Interval)>,
    },
    /// Earlier code has loaded `count` of the intervals from `first` to `last`.
    OlderCode {
        first: Interval,
        last: Interval,
        count: usize,
    },
    /// `count` of the intervals from `first` to `last` keep the rows of earlier code, and are
    /// recorded as current.
    Adopted {
        first: Interval,
        last: Interval,
        count: usize,
    },
    /// The first and the last interval of each range that a full refresh does not load again.
    Discarded(Vec<(Interval, Interval)>),
    /// The inputs of `count` of the intervals from `first` to `last` may have changed.
    PossiblyStale {
        first: Interval,
        last: Interval,
        count: usize,
    },
    /// The intervals from `first` to `last` are loaded but have not ended, so a clock was wrong. They
    /// lack the rows that have yet to arrive.
    LoadedEarly { first: Interval, last: Interval },
    /// This interval and later ones do not run, because an upstream interval in another time zone
    /// overlaps it and has not ended.
    WaitsForUpstream { interval: Interval },
    /// An earlier interval may have replaced rows of the intervals from `first` to `last`, or has
    /// changed the previous output from which they were computed.
    Overwritten { first: Interval, last: Interval },
    /// This interval is stale, but the scenario reads its own output, which already includes it.
    NotReloaded { interval: Interval },
    /// The scenario reads its own output, and later intervals were computed without this one.
    InvalidatesLater { interval: Interval },
    /// This interval can overwrite newer rows that the intervals `next..=last` have upserted.
    OverwritesLater {
        interval: Interval,
        next: Interval,
        last: Interval,
    },
}
