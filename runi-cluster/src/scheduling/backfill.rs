//! Backfills. Each hour, day or month gets its own run, which can fail or be cancelled
//! independently.

use super::runs::new_run;
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::store::runs::RUNS;
use crate::store::{Barn, BarnError};
use runi_api::v1::Run;
use runi_model::interval::{Interval, IntervalUnit};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// How many runs a backfill or a schedule starts at once. Each round of the controller reads all
/// that wait.
pub(crate) const MAX_RUNS: usize = 1000;

/// Why a backfill request is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackfillError {
    #[error("`{field}`: {expected}")]
    InvalidInterval {
        field: &'static str,
        expected: String,
    },
    #[error("`end` and `again` need `start`")]
    MissingStart,
    #[error("`{requested}` has not ended yet; the last complete {} is {complete}", complete.unit.as_str())]
    Incomplete {
        requested: Interval,
        complete: Interval,
    },
    #[error("`--start` ({first}) is after `--end` ({last})")]
    Reversed { first: Interval, last: Interval },
    #[error(
        "this would start more than {MAX_RUNS} runs; divide the time with `--start` and `--end`"
    )]
    TooManyRuns,
    #[error("no selected scenario has an `@interval`; remove `--start`, or add `@interval(day)`")]
    NoIntervals,
}

/// A requested range of intervals.
pub(crate) struct Backfill {
    start: Interval,
    end: Option<Interval>,
    again: bool,
}

impl Backfill {
    /// `None` if the request names no intervals.
    pub(crate) fn of(start: &str, end: &str, again: bool) -> Result<Option<Self>, BackfillError> {
        let read = |field: &'static str, text: &str| {
            (!text.is_empty())
                .then(|| {
                    text.parse::<Interval>()
                        .map_err(|expected| BackfillError::InvalidInterval {
                            field,
                            expected: expected.to_string(),
                        })
                })
                .transpose()
        };
        match (read("start", start)?, read("end", end)?) {
            (Some(start), end) => Ok(Some(Self { start, end, again })),
            (None, None) if !again => Ok(None),
            (None, _) => Err(BackfillError::MissingStart),
        }
    }

    fn intervals(
        &self,
        unit: IntervalUnit,
        now: i64,
    ) -> Result<impl Iterator<Item = Interval>, BackfillError> {
        let complete = unit.containing(now).previous();
        let (first, last) = (
            unit.containing(self.start.start()),
            self.end
                .map_or(complete, |end| unit.containing(end.next().start() - 1)),
        );
        if first.max(last) > complete {
            return Err(BackfillError::Incomplete {
                requested: first.max(last),
                complete,
            });
        }
        if first > last {
            return Err(BackfillError::Reversed { first, last });
        }
        Ok(between(first, last))
    }

    /// A run for each interval of each scenario, and one for each scenario without intervals. Each
    /// waits only for the intervals that it reads.
    pub(crate) fn runs(
        &self,
        ids: impl Iterator<Item = String>,
        deployment: &Deployment,
        scenarios: &BTreeSet<String>,
        started_by: &str,
        now: i64,
    ) -> Result<Vec<Run>, BackfillError> {
        let mut wanted: Vec<(Option<Interval>, &String, &DeployedScenario)> = Vec::new();
        for (name, deployed) in deployment
            .scenarios
            .iter()
            .filter(|(name, _)| scenarios.contains(*name))
        {
            match deployed.interval {
                Some(unit) => wanted.extend(
                    self.intervals(unit, now)?
                        .take(MAX_RUNS + 1)
                        .map(|one| (Some(one), name, deployed)),
                ),
                None => wanted.push((None, name, deployed)),
            }
            if wanted.len() > MAX_RUNS {
                return Err(BackfillError::TooManyRuns);
            }
        }
        if wanted.iter().all(|(interval, ..)| interval.is_none()) {
            return Err(BackfillError::NoIntervals);
        }

        wanted.sort_by_key(|(interval, ..)| {
            interval.map_or(i64::MAX, |interval| interval.next().start())
        });
        let wanted: Vec<_> = wanted.into_iter().zip(ids).collect();

        let mut by_scenario: BTreeMap<&String, Vec<(Option<Interval>, &String)>> = BTreeMap::new();
        for ((interval, name, _), id) in &wanted {
            by_scenario.entry(name).or_default().push((*interval, id));
        }

        let runs = wanted.iter().map(|((interval, name, deployed), id)| {
            let writers = deployed
                .after
                .iter()
                .filter_map(|writer| by_scenario.get(writer))
                .flatten();
            Run {
                after: writers
                    .filter(|(written, _)| overlap(*written, *interval))
                    .map(|(_, id)| (*id).clone())
                    .collect(),
                interval: text(*interval),
                again: self.again && interval.is_some(),
                ..new_run(id.clone(), deployment, name, deployed, started_by, None)
            }
        });
        Ok(runs.collect())
    }
}

/// For the audit log.
impl fmt::Display for Backfill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.end.map(|end| format!(" to {end}")).unwrap_or_default();
        write!(
            f,
            "from {}{end}{}",
            self.start,
            if self.again { " again" } else { "" }
        )
    }
}

/// The inclusive range of intervals.
pub(crate) fn between(first: Interval, last: Interval) -> impl Iterator<Item = Interval> {
    std::iter::successors(Some(first), |interval| Some(interval.next()))
        .take_while(move |interval| *interval <= last)
}

/// Whether two intervals overlap. `None` overlaps everything.
pub(crate) fn overlap(one: Option<Interval>, other: Option<Interval>) -> bool {
    one.zip(other)
        .is_none_or(|(one, other)| one.overlaps(other))
}

/// As a run stores it.
pub(crate) fn text(interval: Option<Interval>) -> String {
    interval
        .map(|interval| interval.to_string())
        .unwrap_or_default()
}

/// Whether the current version of its scenario can process a run's interval.
pub(crate) fn fits(run: &Run, deployed: &DeployedScenario) -> bool {
    deployed.herd == run.herd
        && run
            .interval
            .parse::<Interval>()
            .is_ok_and(|interval| deployed.interval == Some(interval.unit))
}

/// Whether an upstream run has reprocessed an interval, which makes this run's interval stale even
/// if it was complete.
pub(crate) fn reads_new_rows(barn: &Barn, run: &Run) -> Result<bool, BarnError> {
    for id in &run.after {
        // A run whose interval was done has no record. But its first attempt may have done it.
        let has_worked = |(before, _): (Run, u64)| {
            !before.interval.is_empty() && (!before.record.is_empty() || before.attempt > 1)
        };
        if RUNS.get(barn, id)?.is_some_and(has_worked) {
            return Ok(true);
        }
    }
    Ok(false)
}
