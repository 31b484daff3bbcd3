//! Backfills. Each hour, day or month gets its own run, which can fail or be cancelled
//! independently.

use super::runs::new_run;
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::store::runs::RUNS;
use crate::store::{Barn, BarnError};
use runi_api::v1::Run;
use runi_model::interval::{Interval, IntervalUnit, Period};
use runi_model::zone::Zone;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The maximum number of runs that a backfill or a schedule creates at once. Every scheduling round
/// reads all waiting runs.
pub(crate) const MAX_RUNS: usize = 1000;

/// Why a backfill request is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackfillError {
    #[error("`{field}`: {expected}")]
    InvalidInterval {
        field: &'static str,
        expected: String,
    },
    #[error("`end` requires `start`")]
    MissingStart,
    #[error("`{requested}` is not complete yet; the last complete {} is {complete}", complete.unit.as_str())]
    Incomplete {
        requested: Interval,
        complete: Interval,
    },
    #[error("`--start` ({first}) is after `--end` ({last})")]
    Reversed { first: Interval, last: Interval },
    #[error(
        "this would start more than {MAX_RUNS} runs; split the range with `--start` and `--end`"
    )]
    TooManyRuns,
    #[error("no selected scenario has an `@interval`; remove `--start`, or add `@interval(day)`")]
    NoIntervals,
}

/// A requested range of intervals.
pub(crate) struct Backfill {
    start: Interval,
    end: Option<Interval>,
}

impl Backfill {
    /// Parses a request. `None` if it names no intervals.
    pub(crate) fn parse(start: &str, end: &str) -> Result<Option<Self>, BackfillError> {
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
            (Some(start), end) => Ok(Some(Self { start, end })),
            (None, None) => Ok(None),
            (None, _) => Err(BackfillError::MissingStart),
        }
    }

    fn intervals(
        &self,
        unit: IntervalUnit,
        zone: Zone,
        now: i64,
    ) -> Result<impl Iterator<Item = Interval>, BackfillError> {
        let complete = unit.last_complete(now, zone);
        let first = unit.containing(self.start.start());
        let last = self
            .end
            .map_or(complete, |end| unit.containing(end.next().start() - 1));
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
        let mut planned: Vec<(Option<Interval>, &String, &DeployedScenario)> = Vec::new();
        for (name, deployed) in deployment
            .scenarios
            .iter()
            .filter(|(name, _)| scenarios.contains(*name))
        {
            match deployed.interval {
                Some(unit) => planned.extend(
                    self.intervals(unit, deployed.zone(), now)?
                        .take(MAX_RUNS + 1)
                        .map(|one| (Some(one), name, deployed)),
                ),
                None => planned.push((None, name, deployed)),
            }
            if planned.len() > MAX_RUNS {
                return Err(BackfillError::TooManyRuns);
            }
        }
        if planned.iter().all(|(interval, ..)| interval.is_none()) {
            return Err(BackfillError::NoIntervals);
        }

        planned.sort_by_key(|(interval, _, deployed)| {
            interval.map_or(i64::MAX, |interval| interval.period(deployed.zone()).end)
        });
        let planned: Vec<_> = planned.into_iter().zip(ids).collect();

        let mut by_scenario: BTreeMap<&String, Vec<(Option<Period>, &String)>> = BTreeMap::new();
        for ((interval, name, _), id) in &planned {
            let period = deployment.period(name, *interval);
            by_scenario.entry(name).or_default().push((period, id));
        }

        let runs = planned.iter().map(|((interval, name, deployed), id)| {
            let period = deployment.period(name, *interval);
            let writers = deployed
                .after
                .iter()
                .filter_map(|writer| by_scenario.get(writer))
                .flatten();
            Run {
                after: writers
                    .filter(|(written, _)| overlap(*written, period))
                    .map(|(_, id)| (*id).clone())
                    .collect(),
                interval: text(*interval),
                ..new_run(id.clone(), deployment, name, deployed, started_by, None)
            }
        });
        Ok(runs.collect())
    }
}

/// Describes the backfill in the audit log.
impl fmt::Display for Backfill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.end.map(|end| format!(" to {end}")).unwrap_or_default();
        write!(f, "from {}{end}", self.start)
    }
}

/// The inclusive range of intervals.
pub(crate) fn between(first: Interval, last: Interval) -> impl Iterator<Item = Interval> {
    std::iter::successors(Some(first), |interval| Some(interval.next()))
        .take_while(move |interval| *interval <= last)
}

/// Whether two periods overlap. `None` overlaps everything.
pub(crate) fn overlap(one: Option<Period>, other: Option<Period>) -> bool {
    one.zip(other)
        .is_none_or(|(one, other)| one.overlaps(other))
}

/// Formats an interval as it is stored in a run. `None` becomes an empty string.
pub(crate) fn text(interval: Option<Interval>) -> String {
    interval
        .map(|interval| interval.to_string())
        .unwrap_or_default()
}

/// Whether the current version of the run's scenario can process its interval.
pub(crate) fn fits(run: &Run, deployed: &DeployedScenario) -> bool {
    deployed.herd == run.herd
        && run
            .interval
            .parse::<Interval>()
            .is_ok_and(|interval| deployed.interval == Some(interval.unit))
}

/// Whether an upstream run has reprocessed an interval, which makes this run's interval stale even
/// if it was complete.
pub(crate) fn has_reprocessed_upstream(barn: &Barn, run: &Run) -> Result<bool, BarnError> {
    for id in &run.after {
        // A run whose interval was already processed has no record, but its own first attempt may
        // have processed it.
        let has_worked = |(before, _): (Run, u64)| {
            !before.interval.is_empty() && (!before.record.is_empty() || before.attempt > 1)
        };
        if RUNS.get(barn, id)?.is_some_and(has_worked) {
            return Ok(true);
        }
    }
    Ok(false)
}
