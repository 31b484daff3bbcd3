//! Which intervals of a scenario are loaded, and what went wrong with the others.

use runi_api::v1::run::State;
use runi_api::v1::{self as api, RunSummary};
use runi_model::interval::{Interval, IntervalUnit};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::SystemTime;

/// The number of failed or skipped intervals whose runs are remembered. Older ones remain visible
/// as gaps.
const MAX_FAILURES: usize = 400;
/// The number of reloads that a ledger remembers.
const MAX_RELOADS: usize = 100;

/// Consecutive intervals of one unit. Both bounds are inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IntervalRange {
    pub first: Interval,
    pub last: Interval,
}

impl IntervalRange {
    /// `None` unless both bounds are valid, ordered, and of the same unit.
    #[must_use]
    pub fn from_api(range: &api::IntervalRange) -> Option<Self> {
        let (first, last): (Interval, Interval) =
            (range.first.parse().ok()?, range.last.parse().ok()?);
        (first.unit == last.unit && first <= last).then_some(Self { first, last })
    }

    #[must_use]
    pub fn to_api(self) -> api::IntervalRange {
        api::IntervalRange {
            first: self.first.to_string(),
            last: self.last.to_string(),
        }
    }

    #[must_use]
    pub fn count(self) -> u64 {
        self.first.count_through(self.last)
    }

    /// Whether it shares any time with `interval`, which may have another unit.
    pub(crate) fn overlaps(self, interval: Interval) -> bool {
        self.first.start() < interval.next().start() && interval.start() < self.last.next().start()
    }

    /// Lists the first few ranges, as in `2026-01-02, 2026-01-05 to 2026-01-07`.
    #[must_use]
    pub fn describe(ranges: &[Self]) -> String {
        const SHOWN: usize = 3;
        let shown: Vec<String> = ranges.iter().take(SHOWN).map(Self::to_string).collect();
        let more = if ranges.len() > SHOWN { ", …" } else { "" };
        format!("{}{more}", shown.join(", "))
    }

    /// Sorts ranges, and merges those that overlap or touch.
    #[must_use]
    pub fn merged(ranges: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged: Vec<Self> = Vec::new();
        for range in BTreeSet::from_iter(ranges) {
            match merged.last_mut() {
                Some(before) if range.first <= before.last.next() => {
                    before.last = before.last.max(range.last);
                }
                _ => merged.push(range),
            }
        }
        merged
    }
}

impl From<Interval> for IntervalRange {
    fn from(interval: Interval) -> Self {
        Self {
            first: interval,
            last: interval,
        }
    }
}

impl fmt::Display for IntervalRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            self.first.fmt(f)
        } else {
            write!(f, "{} to {}", self.first, self.last)
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IntervalState {
    Loaded,
    /// It is loaded, but its inputs have changed since.
    Stale,
    Failed,
    /// Its run did not start, because an upstream run failed.
    Skipped,
    /// It lies between loaded intervals, and has no run.
    Missing,
}

/// The last run of an interval, which has not loaded it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IntervalFailure {
    pub run: String,
    pub reason: String,
    pub is_skipped: bool,
}

/// The state of each interval of one scenario.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IntervalLedger {
    /// Sorted and disjoint, like `stale`.
    loaded: Vec<IntervalRange>,
    stale: Vec<IntervalRange>,
    failures: BTreeMap<Interval, IntervalFailure>,
    /// The intervals whose runs have succeeded. Those that are no longer loaded were deleted.
    completed: Vec<IntervalRange>,
    /// The intervals that a local command has skipped. In a cluster, these have runs, and are among
    /// the `failures`.
    #[serde(skip)]
    skipped: BTreeSet<Interval>,
    /// When loaded intervals got other rows, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reloads: Vec<(Interval, SystemTime)>,
}

impl IntervalLedger {
    /// Replaces the loaded and the stale intervals with those in the state of the datasets.
    pub fn observe(&mut self, loaded: Vec<IntervalRange>, stale: &[Interval]) {
        self.loaded = IntervalRange::merged(loaded);
        self.stale = IntervalRange::merged(stale.iter().copied().map(Into::into));
        self.skipped.retain(|it| !contains(&self.loaded, *it));
    }

    /// As [`Self::observe`], for a state that may be older than the ledger because runs overlapped.
    /// It never makes an interval worse.
    pub fn observe_concurrent(&mut self, loaded: Vec<IntervalRange>, stale: &[Interval]) {
        let is_stale = |interval: &&Interval| contains(&self.stale, **interval);
        let stale: Vec<Interval> = stale.iter().filter(is_stale).copied().collect();
        self.observe([loaded, self.loaded.clone()].concat(), &stale);
    }

    /// Replaces only the loaded intervals. Those that remain stay stale if they were.
    pub fn observe_loaded(&mut self, loaded: Vec<IntervalRange>) {
        let loaded = IntervalRange::merged(loaded);
        let stale = self.stale.iter().flat_map(|range| {
            let all = std::iter::successors(Some(range.first), |it| Some(it.next()));
            all.take_while(move |it| *it <= range.last)
        });

        let stale: Vec<Interval> = stale.filter(|it| contains(&loaded, *it)).collect();
        self.observe(loaded, &stale);
    }

    /// Records the result of a run. One without an interval, a job, or a cancelled one has none.
    pub fn add_run(&mut self, run: &RunSummary) {
        let Ok(interval) = run.interval.parse::<Interval>() else {
            return;
        };
        if run.job().is_some() {
            return;
        }

        // A reload that was skipped has left the rows as they were.
        let is_skipped = run.upstream_failed && !contains(&self.loaded, interval);
        if run.state() == State::Succeeded {
            self.failures.remove(&interval);
            self.skipped.remove(&interval);
            let completed = self.completed.iter().copied();
            self.completed = IntervalRange::merged(completed.chain([interval.into()]));
        } else if run.state() == State::Failed || is_skipped {
            let failure = IntervalFailure {
                run: run.id.clone(),
                reason: run.reason.clone(),
                is_skipped,
            };
            self.failures.insert(interval, failure);
        }

        if self.failures.len() > MAX_FAILURES {
            self.failures.pop_first();
        }
    }

    /// Records intervals that did not start. [`Self::observe`] drops those that are loaded.
    pub(crate) fn add_skipped(&mut self, intervals: Vec<Interval>) {
        self.skipped.extend(intervals);
    }

    /// Records that a run has written `interval`, which only matters if it was loaded before.
    pub fn add_write(&mut self, interval: Interval, time: SystemTime) {
        if contains(&self.loaded, interval) {
            self.reloads.retain(|(other, _)| *other != interval);
            self.reloads.push((interval, time));
            self.reloads
                .drain(..self.reloads.len().saturating_sub(MAX_RELOADS));
        }
    }

    pub(crate) fn reloads(&self) -> &[(Interval, SystemTime)] {
        &self.reloads
    }

    /// Marks the loaded intervals that overlap the `changed` ones of an input as stale.
    pub(crate) fn invalidate(&mut self, changed: impl Iterator<Item = Interval>) {
        let Some(unit) = self.loaded.first().map(|range| range.first.unit) else {
            return;
        };
        let overlapping = changed.flat_map(|changed| {
            let own =
                std::iter::successors(Some(unit.containing(changed.start())), |it| Some(it.next()));
            own.take_while(move |it| it.overlaps(changed))
        });

        let stale = overlapping.filter(|it| contains(&self.loaded, *it));
        let stale = stale.map(Into::into).chain(self.stale.iter().copied());
        self.stale = IntervalRange::merged(stale);
    }

    /// Stops expecting the intervals of earlier runs to be loaded.
    pub(crate) fn forget_completed(&mut self) {
        self.completed.clear();
    }

    /// Drops the intervals that an earlier version of the scenario had.
    pub fn retain_unit(&mut self, unit: Option<IntervalUnit>) {
        self.loaded.retain(|range| Some(range.first.unit) == unit);
        self.stale.retain(|range| Some(range.first.unit) == unit);
        self.failures.retain(|it, _| Some(it.unit) == unit);
        self.skipped.retain(|it| Some(it.unit) == unit);
        self.completed
            .retain(|range| Some(range.first.unit) == unit);
    }

    /// `None` before the first loaded interval and after the last one, unless it has had a run.
    #[must_use]
    pub fn state(&self, interval: Interval) -> Option<IntervalState> {
        if let Some(failure) = self.failures.get(&interval) {
            return Some(if failure.is_skipped {
                IntervalState::Skipped
            } else {
                IntervalState::Failed
            });
        }
        if self.skipped.contains(&interval) {
            return Some(IntervalState::Skipped);
        }
        if contains(&self.stale, interval) {
            return Some(IntervalState::Stale);
        }
        if contains(&self.loaded, interval) {
            return Some(IntervalState::Loaded);
        }

        let is_gap = self.span().is_some_and(|span| contains(&[span], interval));
        (is_gap || contains(&self.completed, interval)).then_some(IntervalState::Missing)
    }

    /// From the first loaded interval to the last one.
    fn span(&self) -> Option<IntervalRange> {
        Some(IntervalRange {
            first: self.loaded.first()?.first,
            last: self.loaded.last()?.last,
        })
    }

    /// The completed intervals before and after the loaded ones.
    fn deleted(&self) -> Vec<IntervalRange> {
        let Some(span) = self.span() else {
            return self.completed.clone();
        };
        let outside = |range: &IntervalRange| {
            let last = range.last.min(span.first.previous());
            let first = range.first.max(span.last.next());
            [
                IntervalRange { last, ..*range },
                IntervalRange { first, ..*range },
            ]
        };

        let parts = self.completed.iter().flat_map(outside);
        parts.filter(|part| part.first <= part.last).collect()
    }

    /// The intervals that need a backfill: failed, skipped and deleted ones, and gaps. Oldest first.
    #[must_use]
    pub fn missing(&self) -> Vec<IntervalRange> {
        let pairs = self.loaded.iter().zip(self.loaded.iter().skip(1));
        let gaps = pairs.map(|(before, after)| IntervalRange {
            first: before.last.next(),
            last: after.first.previous(),
        });
        let failures = self.failures.keys().chain(&self.skipped);
        let failures = failures.copied().map(Into::into);
        IntervalRange::merged(gaps.chain(failures).chain(self.deleted()))
    }

    /// The number of [missing](Self::missing) intervals without rows. A failed reload leaves the
    /// earlier ones.
    #[must_use]
    pub fn count_absent(&self) -> u64 {
        let missing: u64 = self.missing().into_iter().map(IntervalRange::count).sum();
        let reloads = self
            .failures
            .keys()
            .filter(|it| contains(&self.loaded, **it));
        missing - reloads.count() as u64
    }

    /// The latest interval whose run has failed, rather than been skipped.
    pub(crate) fn last_failure(&self) -> Option<(Interval, &IntervalFailure)> {
        let mut failures = self.failures.iter();
        let (interval, failure) = failures.rfind(|(_, failure)| !failure.is_skipped)?;
        Some((*interval, failure))
    }

    pub(crate) fn stale(&self) -> &[IntervalRange] {
        &self.stale
    }

    pub(crate) fn failures(&self) -> &BTreeMap<Interval, IntervalFailure> {
        &self.failures
    }

    pub(crate) fn has_loaded(&self) -> bool {
        !self.loaded.is_empty()
    }

    /// The first and the last interval that have a state.
    pub(crate) fn bounds(&self) -> Option<IntervalRange> {
        let ranges = self.loaded.iter().chain(&self.completed);
        let all = ranges
            .flat_map(|it| [it.first, it.last])
            .chain(self.failures.keys().chain(&self.skipped).copied());
        Some(IntervalRange {
            first: all.clone().min()?,
            last: all.max()?,
        })
    }
}

fn contains(ranges: &[IntervalRange], interval: Interval) -> bool {
    let at = ranges.partition_point(|range| range.last < interval);
    ranges.get(at).is_some_and(|range| range.first <= interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(day: u32) -> Interval {
        format!("2026-01-{day:02}").parse().unwrap()
    }

    fn days(first: u32, last: u32) -> IntervalRange {
        IntervalRange {
            first: day(first),
            last: day(last),
        }
    }

    fn run(number: u32, state: State) -> RunSummary {
        RunSummary {
            interval: day(number).to_string(),
            state: state.into(),
            ..RunSummary::default()
        }
    }

    #[test]
    fn a_failed_day_is_missing_until_it_succeeds() {
        let mut ledger = IntervalLedger::default();
        ledger.observe(vec![days(10, 11), days(14, 14)], &[]);
        ledger.add_run(&run(2, State::Failed));
        ledger.add_run(&run(14, State::Failed));
        ledger.add_run(&run(2, State::Cancelled));

        // The days between a failed backfill and the first load were never requested.
        assert_eq!(ledger.missing(), [days(2, 2), days(12, 14)]);
        assert_eq!(ledger.count_absent(), 3);
        assert_eq!(ledger.state(day(5)), None);
        assert_eq!(ledger.state(day(12)), Some(IntervalState::Missing));

        ledger.add_run(&run(14, State::Succeeded));
        assert_eq!(ledger.missing(), [days(2, 2), days(12, 13)]);
    }

    #[test]
    fn completed_days_that_are_no_longer_loaded_are_missing() {
        let mut ledger = IntervalLedger::default();
        for number in [1, 2, 4, 5, 6] {
            ledger.add_run(&run(number, State::Succeeded));
        }
        assert_eq!(ledger.missing(), [days(1, 2), days(4, 6)]);

        ledger.observe(vec![days(5, 5)], &[]);
        assert_eq!(ledger.missing(), [days(1, 2), days(4, 4), days(6, 6)]);
    }

    #[test]
    fn a_deleted_day_is_missing_and_the_others_stay_stale() {
        let mut ledger = IntervalLedger::default();
        ledger.observe(vec![days(1, 4)], &[day(2), day(3)]);

        ledger.observe_loaded(vec![days(1, 2), days(4, 4)]);
        assert_eq!(ledger.state(day(3)), Some(IntervalState::Missing));
        assert_eq!(ledger.stale(), [days(2, 2)]);
    }

    #[test]
    fn a_reloaded_month_invalidates_its_loaded_days() {
        let mut ledger = IntervalLedger::default();
        ledger.observe(vec![days(3, 4)], &[]);

        let month = |day: Interval| IntervalUnit::Month.containing(day.start());
        ledger.invalidate([month(day(1)).next()].into_iter());
        assert!(ledger.stale().is_empty());
        ledger.invalidate([month(day(1))].into_iter());
        assert_eq!(ledger.stale(), [days(3, 4)]);
    }

    #[test]
    fn a_late_report_does_not_reopen_a_gap() {
        let mut ledger = IntervalLedger::default();
        ledger.observe(vec![days(1, 3)], &[]);

        ledger.observe_concurrent(vec![days(1, 1), days(3, 4)], &[day(1)]);
        assert!(ledger.missing().is_empty() && ledger.stale().is_empty());

        // A table that was restored has really lost the day.
        ledger.observe(vec![days(1, 1), days(3, 4)], &[]);
        assert_eq!(ledger.missing(), [days(2, 2)]);
    }
}
