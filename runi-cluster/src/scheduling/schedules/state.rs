//! The persistent state of one schedule, and cron evaluation.

use super::inputs::UpstreamState;
use super::time_text;
use crate::scheduling::backfill::{MAX_RUNS, between, text};
use runi_api::v1::Run;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::scalar::Duration;
use runi_model::schedule::{CronTimes, OverlapPolicy, Schedule, ScheduleTrigger};
use serde::{Deserialize, Serialize};

/// A clock that is set back by more than this was wrong before. Otherwise, a wrong year would
/// silence all schedules.
const CORRECTION: i64 = 24 * 3600;
/// A time does not count as missed before this, even without catch-up. An election takes a moment.
const GRACE: i64 = 60;

/// All times are in seconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ScheduleState {
    /// What the rest was computed for.
    trigger: ScheduleTrigger,
    unit: Option<IntervalUnit>,
    pub paused_by: Option<String>,
    /// No time until this one is due any more.
    handled: i64,
    /// The first time after `handled`.
    pub next: Option<i64>,
    /// The intervals that have ended until this time have received a run, or were left out on
    /// purpose.
    covered: i64,
    /// The last time that has received runs, and the newest of their intervals.
    pub last: Option<(i64, String)>,
    /// The first time that has not been followed by a success.
    owed: Option<i64>,
    /// Why a run that is due does not start.
    pub waits: String,
    pub(super) inputs: UpstreamState,
}

/// What keeps a scenario busy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScenarioActivity {
    No,
    /// Runs of its schedule have not ended.
    Schedule,
    /// A run has not ended that the schedule must not replace: someone has started it, or no new
    /// run would process its interval.
    Irreplaceable,
}

/// A new run.
#[derive(Debug, PartialEq)]
pub(super) struct DueRun {
    pub interval: Option<Interval>,
    pub time: i64,
    /// With `after=inputs`, when the run at the start of the chain was created.
    pub caused: Option<i64>,
}

/// What a schedule does now.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ScheduleDecision {
    pub runs: Vec<DueRun>,
    /// Why something that was due gets no run.
    pub skipped: Vec<String>,
    /// Whether the earlier runs of the schedule are cancelled.
    pub cancels: bool,
}

pub(super) const WAITS_FOR_ITSELF: &str = "waits for an earlier run of the same scenario";

fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.ms / 1000).unwrap_or(i64::MAX)
}

/// What was due before this time does not run any more.
pub(super) fn oldest(schedule: &Schedule, now: i64) -> i64 {
    now.saturating_sub(seconds(schedule.catch_up).max(GRACE))
}

impl ScheduleState {
    /// A new schedule owes nothing for the past.
    pub(crate) fn new(schedule: &Schedule, unit: Option<IntervalUnit>, now: i64) -> Self {
        Self {
            trigger: schedule.trigger.clone(),
            unit,
            paused_by: None,
            handled: now,
            next: schedule.trigger.times().and_then(|times| times.after(now)),
            covered: now,
            last: None,
            owed: None,
            waits: String::new(),
            inputs: UpstreamState::new(now),
        }
    }

    /// Goes on with a schedule that may have changed. A pause stays, and so does what is owed.
    pub(super) fn adapted(self, schedule: &Schedule, unit: Option<IntervalUnit>, now: i64) -> Self {
        if self.trigger == schedule.trigger && self.unit == unit {
            return self;
        }
        let new = Self::new(schedule, unit, now);
        // The intervals since the last time of the earlier pattern must not be lost.
        let covered = if self.unit == unit && self.trigger != ScheduleTrigger::Inputs {
            self.covered
        } else {
            now
        };
        Self {
            paused_by: self.paused_by,
            owed: self.owed,
            last: self.last.filter(|_| self.unit == unit),
            covered,
            ..new
        }
    }

    /// For how many seconds a success is overdue. A paused schedule is never late.
    pub(crate) fn lateness(&self, schedule: &Schedule, now: i64) -> u64 {
        let due = [self.owed, self.next, self.inputs.first_due()]
            .into_iter()
            .flatten()
            .min()
            .filter(|_| self.paused_by.is_none());
        due.and_then(|due| {
            u64::try_from(
                now.saturating_sub(due)
                    .saturating_sub(seconds(schedule.late)),
            )
            .ok()
        })
        .unwrap_or_default()
    }

    /// Records a successful run, whoever has started it. A backfill of earlier intervals does not
    /// make the outputs fresh.
    pub(super) fn succeeded(&mut self, run: &Run, interval: Option<Interval>) {
        let is_in_time = run.due.is_some()
            || run
                .started
                .zip(self.owed)
                .is_some_and(|(started, owed)| started.seconds >= owed);
        if is_in_time
            && self
                .last
                .as_ref()
                .is_none_or(|(_, newest)| text(interval) >= *newest)
        {
            self.owed = None;
        }
    }

    /// Records runs for the times from `first` to `last`. An earlier interval does not replace a
    /// newer one that is still owed.
    pub(super) fn started(&mut self, first: i64, last: i64, interval: String) {
        let owed = self
            .last
            .take()
            .filter(|_| self.owed.is_some())
            .map(|(_, interval)| interval);
        self.last = Some((last, owed.unwrap_or_default().max(interval)));
        self.owe(first);
    }

    pub(super) fn owe(&mut self, due: i64) {
        self.owed = Some(self.owed.map_or(due, |owed| owed.min(due)));
    }

    /// Decides for a cron pattern. All times that are due become one run, or one for each interval
    /// that has ended since the last time. `behind` is the first time of a writer that has no runs
    /// yet, and the name of this writer. No time from then on is due.
    pub(super) fn by_clock(
        &mut self,
        schedule: &Schedule,
        busy: ScenarioActivity,
        behind: Option<(i64, String)>,
        now: i64,
    ) -> ScheduleDecision {
        let mut decision = ScheduleDecision::default();
        if self.handled > now + CORRECTION
            && let Some(times) = schedule.trigger.times()
        {
            self.pass(&times, times.until(now).unwrap_or(now));
            self.owed = self.owed.filter(|owed| *owed <= now);
            // No run can reach an interval of the future.
            self.last
                .iter_mut()
                .for_each(|(_, interval)| interval.clear());
        }

        let Some(first) = self.next.filter(|next| *next <= now) else {
            return decision;
        };
        if busy == ScenarioActivity::Irreplaceable
            || busy == ScenarioActivity::Schedule && schedule.overlap == OverlapPolicy::Wait
        {
            WAITS_FOR_ITSELF.clone_into(&mut self.waits);
            return decision;
        }

        let horizon = match behind {
            Some((time, writer)) if time <= first => {
                self.waits = format!("waits for {writer}, which is paused or behind its schedule");
                return decision;
            }
            Some((time, _)) => time - 1,
            None => now,
        };

        let Some(times) = schedule.trigger.times() else {
            return decision;
        };
        let last_until = |time: i64| times.until(time.min(horizon)).unwrap_or(first).max(first);
        let (due, oldest) = (last_until(now), oldest(schedule, now));
        // The clock was wrong for a while, and is right again.
        if self.last.as_ref().is_some_and(|(last, _)| *last == due) {
            self.pass(&times, due);
            return decision;
        }

        if first < oldest {
            let missed = last_until(oldest - 1);
            let until = if missed == first {
                String::new()
            } else {
                format!(" to {}", time_text(missed))
            };
            let (first_text, limit) = (time_text(first), schedule.catch_up);
            decision.skipped.push(format!(
                "was due at {first_text}{until}, which is too long ago for `catch_up={limit}`"
            ));
            self.owe(first);
            self.covered = self.covered.max(missed);
        }

        if due >= oldest
            && busy == ScenarioActivity::Schedule
            && schedule.overlap == OverlapPolicy::Skip
        {
            decision.skipped.push(format!(
                "was due at {}, but the run before had not ended",
                time_text(due)
            ));
        } else if due >= oldest {
            decision.cancels = busy == ScenarioActivity::Schedule;
            let intervals = self.intervals(due, &mut decision.skipped);
            self.started(first, due, text(intervals.last().copied().flatten()));
            decision.runs = intervals
                .into_iter()
                .map(|interval| DueRun {
                    interval,
                    time: due,
                    caused: None,
                })
                .collect();
        }

        self.pass(&times, due);
        decision
    }

    fn pass(&mut self, times: &CronTimes, time: i64) {
        (self.handled, self.covered, self.next) = (time, time, times.after(time));
    }

    /// The intervals to process. They are in UTC, so taking only the last one would skip a day when
    /// DST moves a tick across midnight.
    fn intervals(&self, due: i64, skipped: &mut Vec<String>) -> Vec<Option<Interval>> {
        let Some(unit) = self.unit else {
            return vec![None];
        };
        let last = unit.containing(due).previous();
        let first = unit.containing(self.covered).min(last);
        let kept = std::iter::successors(Some(last), |interval| {
            Some(interval.previous()).filter(|before| *before >= first)
        });
        let kept = kept.take(MAX_RUNS).last().unwrap_or(last);
        if kept > first {
            skipped.push(format!(
                "{first} to {} are left out, because at most {MAX_RUNS} runs start at once",
                kept.previous()
            ));
        }
        between(kept, last).map(Some).collect()
    }
}
