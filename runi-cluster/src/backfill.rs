//! Runs for hours, days and months. Each interval has a run of its own, so it can fail, be cancelled and be followed on its own.

use crate::barn::{Barn, BarnError};
use crate::deployment::{Deployed, Deployment};
use crate::records;
use crate::runs::new_run;
use runi_api::v1::Run;
use runi_model::interval::{Interval, IntervalUnit};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// How many runs a backfill or a schedule starts at once. Each round of the controller reads all that wait.
pub(crate) const MAX_RUNS: usize = 1000;

/// The intervals that somebody asks for, with the words of `runi run`.
pub(crate) struct Backfill {
    start: Interval,
    end: Option<Interval>,
    again: bool,
}

impl Backfill {
    /// `None` if the request names no intervals.
    pub(crate) fn of(start: &str, end: &str, again: bool) -> Result<Option<Self>, String> {
        let read = |name: &str, text: &str| {
            (!text.is_empty())
                .then(|| {
                    text.parse::<Interval>()
                        .map_err(|expected| format!("`{name}`: {expected}"))
                })
                .transpose()
        };
        match (read("start", start)?, read("end", end)?) {
            (Some(start), end) => Ok(Some(Self { start, end, again })),
            (None, None) if !again => Ok(None),
            (None, _) => Err("`end` and `again` need `start`".to_owned()),
        }
    }

    fn intervals(
        &self,
        unit: IntervalUnit,
        now: i64,
    ) -> Result<impl Iterator<Item = Interval>, String> {
        let complete = unit.containing(now).previous();
        let (first, last) = (
            unit.containing(self.start.start()),
            self.end
                .map_or(complete, |end| unit.containing(end.next().start() - 1)),
        );
        if first.max(last) > complete {
            return Err(format!(
                "`{}` has not ended yet; the last complete {} is {complete}",
                first.max(last),
                unit.as_str()
            ));
        }
        if first > last {
            return Err(format!("`--start` ({first}) is after `--end` ({last})"));
        }
        Ok(between(first, last))
    }

    /// A run for each interval of each scenario, and one for each scenario without intervals. Each waits only for the intervals that it reads.
    pub(crate) fn runs(
        &self,
        ids: impl Iterator<Item = String>,
        deployment: &Deployment,
        scenarios: &BTreeSet<String>,
        started_by: &str,
        now: i64,
    ) -> Result<Vec<Run>, String> {
        let mut wanted: Vec<(Option<Interval>, &String, &Deployed)> = Vec::new();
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
                return Err(format!(
                    "this would start more than {MAX_RUNS} runs; divide the time with `--start` and `--end`"
                ));
            }
        }
        if wanted.iter().all(|(interval, ..)| interval.is_none()) {
            return Err("no selected scenario has an `@interval`; remove `--start`, or add `@interval(day)`".to_owned());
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

/// Both are included.
pub(crate) fn between(first: Interval, last: Interval) -> impl Iterator<Item = Interval> {
    std::iter::successors(Some(first), |interval| Some(interval.next()))
        .take_while(move |interval| *interval <= last)
}

/// Whether two runs are about the same time. One without an interval is about all times.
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

/// Whether the current version of its scenario can process the interval of a run.
pub(crate) fn fits(run: &Run, deployed: &Deployed) -> bool {
    deployed.herd == run.herd
        && run
            .interval
            .parse::<Interval>()
            .is_ok_and(|interval| deployed.interval == Some(interval.unit))
}

/// Whether a run that it has waited for has made an interval anew. Then its own one is outdated, even if it is done.
pub(crate) fn reads_new_rows(barn: &Barn, run: &Run) -> Result<bool, BarnError> {
    for id in &run.after {
        // A run whose interval was done has no record. But its first attempt may have done it.
        let has_worked = |(before, _): (Run, u64)| {
            !before.interval.is_empty() && (!before.record.is_empty() || before.attempt > 1)
        };
        if records::run(barn, id)?.is_some_and(has_worked) {
            return Ok(true);
        }
    }
    Ok(false)
}
