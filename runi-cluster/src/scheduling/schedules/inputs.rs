//! `after=inputs`: triggers a scenario when its upstream scenarios publish.
//!
//! A scenario waits for the upstream runs that were in flight when it became due, and for the runs
//! that those trigger. The bottom of a diamond therefore runs once, even after a backfill, and a
//! busy upstream cannot starve it.
//!
//! Only the datasets know which other intervals a load has made stale, for example by late rows. So
//! each run reports them, and any schedule, even one with a cron expression, reloads them.

use super::advance::{RunsByScenario, interval_of};
use super::state::{
    DueRun, OVERLAP_REASON, ScenarioActivity, ScheduleDecision, ScheduleState, oldest,
};
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::scheduling::backfill::{MAX_RUNS, between, overlap, text};
use runi_api::v1::{Run, run};
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::record::RunRecord;
use runi_model::schedule::Schedule;
use runi_model::zone::Zone;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The upstream progress of a scenario with `after=inputs`. Intervals are strings as in a run, and
/// empty if the scenario has none.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct UpstreamState {
    /// When tracking began. Earlier intervals are assumed to be complete.
    since: i64,
    /// The intervals of the reader that have new inputs.
    fresh: BTreeMap<String, TriggerCause>,
    /// Pairs of an interval and an upstream scenario whose last run for it failed.
    failed: BTreeSet<(String, String)>,
    /// The end of the newest successful interval, by upstream scenario.
    reached: BTreeMap<String, i64>,
    /// What the latest run of the reader has reported, without the intervals that have a run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stale: Option<StaleIntervals>,
}

/// The completed intervals that a run has found stale.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct StaleIntervals {
    intervals: BTreeSet<Interval>,
    cause: TriggerCause,
}

/// The run at the start of a trigger chain. Each downstream run inherits it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct TriggerCause {
    created: i64,
    /// When it published.
    due: i64,
    /// When the latest upstream run that published for this interval ended, in seconds and
    /// nanoseconds.
    #[serde(default)]
    newest: (i64, i32),
    /// Whether nothing is known to be published, because the cluster was restored from a backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_restore: bool,
}

impl TriggerCause {
    fn from_run(run: &Run) -> Self {
        let (created, due) = if run.caused.is_some() {
            (run.caused, run.due)
        } else {
            (run.created, run.ended)
        };
        let newest = run
            .ended
            .map(|ended| (ended.seconds, ended.nanos))
            .unwrap_or_default();
        Self {
            created: created.unwrap_or_default().seconds,
            due: due.unwrap_or_default().seconds,
            newest,
            is_restore: false,
        }
    }
}

/// A scenario with `after=inputs`, and the runs of its deployment.
pub(super) struct DownstreamScenario<'a> {
    pub deployment: &'a Deployment,
    pub name: &'a str,
    pub deployed: &'a DeployedScenario,
    pub active: &'a RunsByScenario,
    pub ended: &'a RunsByScenario,
}

impl DownstreamScenario<'_> {
    /// Whether an upstream scenario in another zone can publish a part of `interval` while it has
    /// not ended.
    fn is_ahead_of_clock(&self, interval: Option<Interval>, now: i64) -> bool {
        let zone = self.deployed.zone();
        let mut writers = self.deployed.follows.keys();
        interval.is_some_and(|interval| interval.period(zone).end > now)
            && writers.any(|writer| self.deployment.zone(writer) != zone)
    }

    /// The name of another scenario, redacted if it belongs to another herd.
    pub(super) fn named(&self, name: &str) -> String {
        match self
            .deployment
            .scenarios
            .get(name)
            .is_some_and(|other| other.herd == self.deployed.herd)
        {
            true => format!("`{name}`"),
            false => "a scenario in another herd".to_owned(),
        }
    }
}

impl UpstreamState {
    pub(super) fn new(now: i64) -> Self {
        Self {
            since: now,
            ..Self::default()
        }
    }

    pub(super) fn first_due(&self) -> Option<i64> {
        self.fresh.values().map(|cause| cause.due).min()
    }

    /// Processes the upstream runs that have ended.
    pub(super) fn observe_upstream(&mut self, reader: &DownstreamScenario<'_>) {
        let (follows, unit) = (&reader.deployed.follows, reader.deployed.interval);
        self.failed
            .retain(|(_, writer)| follows.contains_key(writer));
        self.reached
            .retain(|writer, _| follows.contains_key(writer));

        for (writer, sinks) in follows {
            for run in reader.ended.of(writer) {
                let written = interval_of(run, reader.deployment);
                if run.state() == run::State::Failed {
                    self.failed
                        .insert((text(written.filter(|_| unit.is_some())), writer.clone()));
                } else if run.state() == run::State::Succeeded {
                    // If the upstream interval unit has changed, the failed interval can never be
                    // rerun.
                    let is_open = |(failed, written): (Interval, Interval)| {
                        failed.unit == written.unit && failed != written
                    };
                    self.failed.retain(|(failed, name)| {
                        name != writer || failed.parse().ok().zip(written).is_some_and(is_open)
                    });

                    if let Some(written) = written {
                        let zone = reader.deployment.zone(writer);
                        let reached = self
                            .reached(writer, written.unit, zone)
                            .max(written.period(zone).end);
                        self.reached.insert(writer.clone(), reached);
                    }
                    if has_published(run, sinks, written.is_some()) {
                        self.published(reader, run, written);
                    }
                }
            }
        }

        while self.failed.len() > MAX_RUNS {
            self.failed.pop_first();
        }
    }

    /// Keeps the latest report of stale intervals. Those of reloads are ignored, because agents with
    /// different copies of an input file would otherwise reload it in turn, forever.
    pub(super) fn observe_stale_intervals(&mut self, reader: &DownstreamScenario<'_>) {
        let is_report = |run: &&Run| {
            run.state() == run::State::Succeeded && !run.reload && !run.job().is_some()
        };
        let Some(run) = reader.ended.of(reader.name).iter().rfind(is_report) else {
            return;
        };

        let intervals: BTreeSet<Interval> = run
            .stale_intervals
            .iter()
            .filter_map(|interval| interval.parse::<Interval>().ok())
            .filter(|interval| Some(interval.unit) == reader.deployed.interval)
            .collect();
        self.stale = (!intervals.is_empty()).then(|| StaleIntervals {
            intervals,
            cause: TriggerCause::from_run(run),
        });
    }

    /// Takes the runs for the stale intervals that need not wait. They skip an interval that is
    /// fresh again by then.
    pub(super) fn take_reloads(&mut self, reader: &DownstreamScenario<'_>) -> Vec<DueRun> {
        let Some(mut stale) = self.stale.take() else {
            return Vec::new();
        };

        let TriggerCause { created, due, .. } = stale.cause;
        let ancestors = ancestors(reader);
        let mut runs = Vec::new();
        stale.intervals.retain(|interval| {
            let interval = Some(*interval);
            let waits = runs.len() >= MAX_RUNS
                || self.fresh.contains_key(&text(interval))
                || self.obstacle(reader, &ancestors, interval, due).is_some();
            if !waits {
                runs.push(DueRun {
                    interval,
                    time: due,
                    caused: Some(created),
                    is_repeat: false,
                    is_reload: true,
                });
            }
            waits
        });

        self.stale = Some(stale).filter(|stale| !stale.intervals.is_empty());
        runs
    }

    /// The end of an upstream scenario's newest successful interval. Its intervals have this `unit`
    /// and `zone`.
    fn reached(&self, writer: &str, unit: IntervalUnit, zone: Zone) -> i64 {
        self.reached
            .get(writer)
            .copied()
            .unwrap_or_else(|| unit.containing_in(self.since, zone).period(zone).start)
    }

    fn published(&mut self, reader: &DownstreamScenario<'_>, run: &Run, written: Option<Interval>) {
        let ended = run.ended.unwrap_or_default().seconds;
        let cause = TriggerCause::from_run(run);
        let zone = reader.deployed.zone();
        let written = reader.deployment.period(&run.scenario, written);
        let intervals: Vec<Option<Interval>> = match (reader.deployed.interval, written) {
            (None, _) => vec![None],
            (Some(unit), None) => vec![Some(unit.last_complete(ended, zone))],
            (Some(unit), Some(written)) => between(
                unit.containing_in(written.start, zone),
                unit.containing_in(written.end - 1, zone),
            )
            .map(Some)
            .collect(),
        };
        for interval in intervals {
            // The first hour of a day does not make the day due.
            let due = interval.map_or(cause.due, |interval| {
                cause.due.max(interval.period(zone).end)
            });
            let first = self
                .fresh
                .entry(text(interval))
                .or_insert(TriggerCause { due, ..cause });
            first.newest = first.newest.max(cause.newest);
            first.is_restore = false;
        }
    }

    /// Why the reader cannot process an interval yet.
    fn obstacle(
        &self,
        reader: &DownstreamScenario<'_>,
        ancestors: &BTreeSet<&String>,
        interval: Option<Interval>,
        due: i64,
    ) -> Option<String> {
        let of = |name: &str| reader.deployment.scenarios.get(name);
        let named = |name: &str| reader.named(name);
        let period = reader.deployment.period(reader.name, interval);
        let overlaps = |writer: &str, written: Option<Interval>| {
            overlap(reader.deployment.period(writer, written), period)
        };

        let is_earlier = |run: &&Run| TriggerCause::from_run(run).created <= due;
        let mut earlier = ancestors
            .iter()
            .flat_map(|name| reader.active.of(name))
            .filter(is_earlier);
        if let Some(run) =
            earlier.find(|run| overlaps(&run.scenario, interval_of(run, reader.deployment)))
        {
            return Some(format!("waiting for {}", named(&run.scenario)));
        }

        if let Some((_, writer)) = self
            .failed
            .iter()
            .find(|(failed, writer)| overlaps(writer, failed.parse().ok()))
        {
            return Some(format!("waiting for {}, which failed", named(writer)));
        }

        let (interval, period) = interval.zip(period)?;
        // A day cannot wait for the end of its month.
        let is_behind = |writer: &&String| {
            let unit = of(writer)
                .and_then(|writer| writer.interval)
                .filter(|unit| *unit <= interval.unit);
            unit.is_some_and(|unit| {
                self.reached(writer, unit, reader.deployment.zone(writer)) < period.end
            })
        };
        reader
            .deployed
            .follows
            .keys()
            .find(is_behind)
            .map(|writer| format!("waiting for {} to complete {interval}", named(writer)))
    }
}

impl ScheduleState {
    /// Assumes that all upstream scenarios have published since the backup from which the cluster
    /// was restored at `now`. The datasets know whether they have, so fresh runs are skipped.
    pub(super) fn assume_published(&mut self, deployed: &DeployedScenario, now: i64) {
        let cause = TriggerCause {
            created: now,
            due: now,
            newest: (now, 0),
            is_restore: true,
        };

        // A run without an interval also repeats the completed intervals that are stale.
        let mut intervals = vec![None];
        if let Some(unit) = deployed.interval {
            let zone = deployed.zone();
            let last = unit.last_complete(now, zone);
            let started = self
                .last
                .as_ref()
                .and_then(|(_, newest)| newest.parse().ok());
            // The newest run may be a backfill of a time before the schedule existed.
            let tracked = unit.containing_in(self.inputs.since, zone);
            let first = started.map_or(tracked, Interval::next).max(tracked);

            let newest_first = std::iter::successors(Some(last), |later| Some(later.previous()));
            let missed = newest_first.take_while(|interval| *interval >= first);
            intervals.extend(missed.take(MAX_RUNS).map(Some));
        }

        for interval in intervals {
            // Otherwise, a run that ended just before the backup would count as having read them.
            let pending = self.inputs.fresh.entry(text(interval)).or_insert(cause);
            pending.newest = pending.newest.max(cause.newest);
        }
    }

    /// Clears the pending inputs that a manual run has read. A cancelled or skipped run leaves them
    /// pending.
    pub(super) fn clear_consumed_inputs(&mut self, reader: &DownstreamScenario<'_>) {
        for run in reader
            .ended
            .of(reader.name)
            .iter()
            .filter(|run| run.due.is_none())
        {
            let key = text(interval_of(run, reader.deployment));
            let is_read = |cause: &TriggerCause| {
                run.started
                    .is_some_and(|started| (started.seconds, started.nanos) >= cause.newest)
            };
            let Some(cause) = self.inputs.fresh.get(&key).copied().filter(is_read) else {
                continue;
            };

            // A run whose interval was already processed has no record, and read nothing.
            if run.state() == run::State::Succeeded && (key.is_empty() || !run.record.is_empty()) {
                self.inputs.fresh.remove(&key);
            } else if run.state() == run::State::Failed && !run.after.is_empty() {
                // It replaced the scheduled run, which would not be retried either.
                self.inputs.fresh.remove(&key);
                self.started(cause.due, cause.due, key);
            }
        }
    }

    /// Evaluates an `after=inputs` schedule.
    pub(super) fn evaluate_inputs(
        &mut self,
        schedule: &Schedule,
        reader: &DownstreamScenario<'_>,
        busy: ScenarioActivity,
        now: i64,
    ) -> ScheduleDecision {
        let mut decision = ScheduleDecision::default();
        if self.inputs.fresh.is_empty() {
            return decision;
        }
        if busy != ScenarioActivity::Idle {
            OVERLAP_REASON.clone_into(&mut self.waits);
            return decision;
        }

        let ancestors = ancestors(reader);
        for (key, cause) in self.inputs.fresh.clone() {
            let TriggerCause { created, due, .. } = cause;
            let interval: Option<Interval> = key.parse().ok();
            // A run without an interval loads the last complete one.
            let unit = reader.deployed.interval;
            let loaded =
                interval.or(unit.map(|unit| unit.last_complete(due, reader.deployed.zone())));

            match self.inputs.obstacle(reader, &ancestors, loaded, due) {
                Some(reason) => self.waits = reason,
                None if reader.is_ahead_of_clock(interval, now) => {
                    self.waits = format!("waiting for {key} to end");
                }
                None if decision.runs.len() < MAX_RUNS => {
                    self.inputs.fresh.remove(&key);
                    self.started(due, due, key);
                    decision.runs.push(DueRun {
                        interval,
                        time: due,
                        caused: Some(created),
                        is_repeat: interval.is_some() && !cause.is_restore,
                        is_reload: false,
                    });
                }
                None => {}
            }
        }

        decision
            .skipped
            .extend(self.drop_expired_inputs(schedule, now));
        decision
    }

    /// Drops pending intervals older than `catch_up`, so that they do not accumulate. Returns the
    /// skip reason.
    pub(super) fn drop_expired_inputs(&mut self, schedule: &Schedule, now: i64) -> Option<String> {
        let is_old = |interval: &String, cause: &mut TriggerCause| {
            !interval.is_empty() && cause.due < oldest(schedule, now)
        };
        let old: Vec<(String, TriggerCause)> = self.inputs.fresh.extract_if(.., is_old).collect();
        old.iter().for_each(|(_, cause)| self.owe(cause.due));
        let (first, _) = old.first()?;
        let (last, _) = old.last()?;
        let until = if first == last {
            String::new()
        } else {
            format!(" to {last}")
        };
        Some(format!(
            "the inputs of {first}{until} are older than `catch_up={}`",
            schedule.catch_up
        ))
    }
}

/// All transitive upstream scenarios along `after=inputs` edges.
fn ancestors<'a>(reader: &DownstreamScenario<'a>) -> BTreeSet<&'a String> {
    let mut found = BTreeSet::new();
    let mut next = vec![reader.deployed];
    while let Some(deployed) = next.pop() {
        let new = deployed
            .follows
            .keys()
            .filter(|writer| found.insert(*writer));
        next.extend(new.filter_map(|writer| reader.deployment.scenarios.get(writer)));
    }
    found
}

/// Whether a successful run wrote any of `sinks`. Up-to-date tables and already processed intervals
/// are not written.
fn has_published(run: &Run, sinks: &BTreeSet<String>, has_interval: bool) -> bool {
    let is_written = |record: RunRecord| {
        record
            .outputs
            .iter()
            .any(|output| sinks.contains(&output.name))
    };
    // An earlier attempt may have published before its agent was lost. Without an interval, the
    // record is missing only if it was too large.
    run.attempt > 1 || serde_json::from_str(&run.record).map_or(!has_interval, is_written)
}
