//! The persistent state of one schedule, and cron evaluation.

use super::inputs::UpstreamState;
use super::time_text;
use crate::scheduling::backfill::{MAX_RUNS, between, text};
use runi_api::v1::Run;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::scalar::Duration;
use runi_model::schedule::{CronTimes, OverlapPolicy, Schedule, ScheduleTrigger};
use runi_model::zone::Zone;
use serde::{Deserialize, Serialize};

/// A backward clock jump larger than this is treated as a correction. Otherwise, a wrong year would
/// silence all schedules.
const CORRECTION: i64 = 24 * 3600;
/// A tick is not missed until this many seconds have passed, even without catch-up, to allow for an
/// election.
const GRACE: i64 = 60;

/// The state of one schedule. All times are Unix seconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ScheduleState {
    /// The trigger for which the other fields were computed.
    trigger: ScheduleTrigger,
    unit: Option<IntervalUnit>,
    pub paused_by: Option<String>,
    /// All ticks up to this time have been handled.
    handled: i64,
    /// The first tick after `handled`.
    pub next: Option<i64>,
    /// All intervals that ended by this time have a run, or were skipped deliberately.
    covered: i64,
    /// The first of these intervals that has no run yet, because its inputs were incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deferred: Option<Interval>,
    /// The last tick that created runs, and the newest of their intervals.
    pub last: Option<(i64, String)>,
    /// The earliest tick that no successful run has followed.
    owed: Option<i64>,
    /// Why a due run has not started.
    pub waits: String,
    pub(super) inputs: UpstreamState,
}

/// The kind of active runs that a scenario has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScenarioActivity {
    Idle,
    /// Only scheduled runs are active.
    Scheduled,
    /// An active run must not be replaced: it was started manually, or no new run would process its
    /// interval.
    Irreplaceable,
}

/// A new run.
#[derive(Debug, PartialEq)]
pub(super) struct DueRun {
    pub interval: Option<Interval>,
    pub time: i64,
    /// With `after=inputs`, when the run at the start of the chain was created.
    pub caused: Option<i64>,
    /// Whether an upstream run has published its inputs, so that it runs even if it is complete.
    pub is_repeat: bool,
    /// Whether an earlier run has found its interval stale.
    pub is_reload: bool,
}

/// The result of evaluating a schedule.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ScheduleDecision {
    pub runs: Vec<DueRun>,
    /// The reasons for skipped ticks.
    pub skipped: Vec<String>,
    /// Whether the earlier runs of the schedule are cancelled.
    pub cancels: bool,
}

pub(super) const OVERLAP_REASON: &str = "waiting for an earlier run of the same scenario";

fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.ms / 1000).unwrap_or(i64::MAX)
}

/// The start of the catch-up window. Earlier ticks are skipped.
pub(super) fn oldest(schedule: &Schedule, now: i64) -> i64 {
    now.saturating_sub(seconds(schedule.catch_up).max(GRACE))
}

impl ScheduleState {
    /// Creates the state of a new schedule, which has no missed ticks.
    pub(crate) fn new(schedule: &Schedule, unit: Option<IntervalUnit>, now: i64) -> Self {
        Self {
            trigger: schedule.trigger.clone(),
            unit,
            paused_by: None,
            handled: now,
            next: schedule.trigger.times().and_then(|times| times.after(now)),
            covered: now,
            deferred: None,
            last: None,
            owed: None,
            waits: String::new(),
            inputs: UpstreamState::new(now),
        }
    }

    /// Migrates the state to a possibly changed schedule, preserving a pause and any overdue tick.
    pub(super) fn adapt(self, schedule: &Schedule, unit: Option<IntervalUnit>, now: i64) -> Self {
        if self.trigger == schedule.trigger && self.unit == unit {
            return self;
        }
        let new = Self::new(schedule, unit, now);
        // Preserve the intervals since the last tick of the old pattern.
        let covered = if self.unit == unit && self.trigger != ScheduleTrigger::Inputs {
            self.covered
        } else {
            now
        };
        Self {
            paused_by: self.paused_by,
            owed: self.owed,
            last: self.last.filter(|_| self.unit == unit),
            deferred: self.deferred.filter(|_| self.unit == unit),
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

    /// Records a successful run, scheduled or manual. A backfill of earlier intervals does not make
    /// the outputs fresh.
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

    /// Records runs for the ticks from `first` to `last`. An earlier interval does not replace a
    /// newer one that is still overdue.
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

    /// Evaluates a cron schedule. Due ticks are coalesced into one run, or one per interval that
    /// ended since the last tick. `behind` is the earliest unhandled upstream tick and its
    /// scenario; ticks from then on are not due yet. `zone` is that of the intervals, and
    /// `complete_until` maps a tick to the time until which their inputs are complete.
    pub(super) fn evaluate_cron(
        &mut self,
        schedule: &Schedule,
        zone: Zone,
        busy: ScenarioActivity,
        behind: Option<(i64, String)>,
        complete_until: impl FnOnce(i64) -> i64,
        now: i64,
    ) -> ScheduleDecision {
        let mut decision = ScheduleDecision::default();
        if self.handled > now + CORRECTION
            && let Some(times) = schedule.trigger.times()
        {
            self.pass(&times, times.until(now).unwrap_or(now));
            self.owed = self.owed.filter(|owed| *owed <= now);
            // No run could satisfy a future interval.
            self.last
                .iter_mut()
                .for_each(|(_, interval)| interval.clear());
        }

        let Some(first) = self.next.filter(|next| *next <= now) else {
            return decision;
        };
        if busy == ScenarioActivity::Irreplaceable
            || busy == ScenarioActivity::Scheduled && schedule.overlap == OverlapPolicy::Wait
        {
            OVERLAP_REASON.clone_into(&mut self.waits);
            return decision;
        }

        let horizon = match behind {
            Some((time, writer)) if time <= first => {
                self.waits = format!("waiting for {writer}, which is paused or behind schedule");
                return decision;
            }
            Some((time, _)) => time - 1,
            None => now,
        };

        let Some(times) = schedule.trigger.times() else {
            return decision;
        };
        let last_until = |time: i64| times.until(time.min(horizon)).unwrap_or(first).max(first);
        let due = last_until(now);
        let oldest = oldest(schedule, now);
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
            let first_text = time_text(first);
            let limit = schedule.catch_up;
            decision.skipped.push(format!(
                "scheduled for {first_text}{until}, which is older than `catch_up={limit}`"
            ));
            self.owe(first);
            self.covered = self.covered.max(missed);
            self.deferred = None;
        }

        if due >= oldest
            && busy == ScenarioActivity::Scheduled
            && schedule.overlap == OverlapPolicy::Skip
        {
            decision.skipped.push(format!(
                "scheduled for {}, but the previous run was still active",
                time_text(due)
            ));
        } else if due >= oldest {
            decision.cancels = busy == ScenarioActivity::Scheduled;
            let intervals = self.intervals(due, complete_until(due), zone, &mut decision.skipped);
            self.started(first, due, text(intervals.last().copied().flatten()));
            decision.runs = intervals
                .into_iter()
                .map(|interval| DueRun {
                    interval,
                    time: due,
                    caused: None,
                    is_repeat: false,
                    is_reload: false,
                })
                .collect();
        }

        self.pass(&times, due);
        decision
    }

    fn pass(&mut self, times: &CronTimes, time: i64) {
        (self.handled, self.covered, self.next) = (time, time, times.after(time));
    }

    /// The intervals to process. Their zone can differ from that of the schedule, so taking only the
    /// last one would skip a day when DST moves a tick across midnight.
    /// Those that end after `complete_until` are deferred to a later tick.
    fn intervals(
        &mut self,
        due: i64,
        complete_until: i64,
        zone: Zone,
        skipped: &mut Vec<String>,
    ) -> Vec<Option<Interval>> {
        let Some(unit) = self.unit else {
            return vec![None];
        };
        let last = unit.last_complete(complete_until, zone);
        let uncovered = unit.containing_in(self.covered, zone);
        let first = self.deferred.unwrap_or(uncovered).min(last);
        self.deferred = (last < unit.last_complete(due, zone)).then(|| last.next());

        let kept = std::iter::successors(Some(last), |interval| {
            Some(interval.previous()).filter(|before| *before >= first)
        });
        let kept = kept.take(MAX_RUNS).last().unwrap_or(last);
        if kept > first {
            skipped.push(format!(
                "skipped {first} to {}, because at most {MAX_RUNS} runs can start at once",
                kept.previous()
            ));
        }
        between(kept, last).map(Some).collect()
    }
}
