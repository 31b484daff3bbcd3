//! `after=inputs`: triggers a scenario when its upstream scenarios publish.
//!
//! A scenario waits for the upstream runs that were in flight when it became due, and for the runs
//! that those trigger. The bottom of a diamond therefore runs once, even after a backfill, and a
//! busy upstream cannot starve it.

use super::advance::{RunsByScenario, interval_of};
use super::state::{
    DueRun, ScenarioActivity, ScheduleDecision, ScheduleState, WAITS_FOR_ITSELF, oldest,
};
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::scheduling::backfill::{MAX_RUNS, between, overlap, text};
use runi_api::v1::{Run, run};
use runi_model::interval::Interval;
use runi_model::record::RunRecord;
use runi_model::schedule::Schedule;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Intervals are strings, as in a run. They are empty if the reader has none.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct UpstreamState {
    /// When the reader began to follow. It takes earlier intervals for complete.
    since: i64,
    /// The intervals of the reader that have new inputs.
    fresh: BTreeMap<String, TriggerCause>,
    /// Intervals and the writers whose last run for them has failed.
    failed: BTreeSet<(String, String)>,
    /// For each writer with intervals, the end of the newest one that has succeeded.
    reached: BTreeMap<String, i64>,
}

/// The run at the start of a chain. Each reader passes it on.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct TriggerCause {
    created: i64,
    /// When it has published.
    due: i64,
    /// When the last writer has ended that has published for this interval, in seconds and
    /// nanoseconds.
    #[serde(default)]
    newest: (i64, i32),
}

impl TriggerCause {
    fn of(run: &Run) -> Self {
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
        }
    }
}

/// A scenario with `after=inputs`, and what continues around it.
pub(super) struct DownstreamScenario<'a> {
    pub deployment: &'a Deployment,
    pub name: &'a str,
    pub deployed: &'a DeployedScenario,
    pub active: &'a RunsByScenario,
    pub ended: &'a RunsByScenario,
}

impl DownstreamScenario<'_> {
    /// The name of another scenario, redacted if it belongs to another herd.
    pub(super) fn named(&self, name: &str) -> String {
        match self
            .deployment
            .scenarios
            .get(name)
            .is_some_and(|other| other.herd == self.deployed.herd)
        {
            true => format!("`{name}`"),
            false => "a scenario of another herd".to_owned(),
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
    pub(super) fn notice(&mut self, reader: &DownstreamScenario<'_>) {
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
                    // If the writer has received another unit in the meantime, no run can repeat
                    // what has failed.
                    let is_open = |(failed, written): (Interval, Interval)| {
                        failed.unit == written.unit && failed != written
                    };
                    self.failed.retain(|(failed, name)| {
                        name != writer || failed.parse().ok().zip(written).is_some_and(is_open)
                    });

                    if let Some(written) = written {
                        let reached = self.reached(writer, written).max(written.next().start());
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

    /// `like` is any interval of the writer.
    fn reached(&self, writer: &str, like: Interval) -> i64 {
        self.reached
            .get(writer)
            .copied()
            .unwrap_or_else(|| like.unit.containing(self.since).start())
    }

    fn published(&mut self, reader: &DownstreamScenario<'_>, run: &Run, written: Option<Interval>) {
        let ended = run.ended.unwrap_or_default().seconds;
        let cause = TriggerCause::of(run);
        let intervals: Vec<Option<Interval>> = match (reader.deployed.interval, written) {
            (None, _) => vec![None],
            (Some(unit), None) => vec![Some(unit.containing(ended).previous())],
            (Some(unit), Some(written)) => between(
                unit.containing(written.start()),
                unit.containing(written.next().start() - 1),
            )
            .map(Some)
            .collect(),
        };
        for interval in intervals {
            // The first hour of a day does not make the day due.
            let due = interval.map_or(cause.due, |interval| cause.due.max(interval.next().start()));
            let first = self
                .fresh
                .entry(text(interval))
                .or_insert(TriggerCause { due, ..cause });
            first.newest = first.newest.max(cause.newest);
        }
    }

    /// Why the reader cannot process an interval yet.
    fn obstacle(
        &self,
        reader: &DownstreamScenario<'_>,
        above: &BTreeSet<&String>,
        interval: Option<Interval>,
        due: i64,
    ) -> Option<String> {
        let of = |name: &str| reader.deployment.scenarios.get(name);
        let named = |name: &str| reader.named(name);

        let is_earlier = |run: &&Run| TriggerCause::of(run).created <= due;
        let mut earlier = above
            .iter()
            .flat_map(|name| reader.active.of(name))
            .filter(is_earlier);
        if let Some(run) =
            earlier.find(|run| overlap(interval_of(run, reader.deployment), interval))
        {
            return Some(format!("waits for {}", named(&run.scenario)));
        }

        if let Some((_, writer)) = self
            .failed
            .iter()
            .find(|(failed, _)| overlap(failed.parse().ok(), interval))
        {
            return Some(format!("waits for {}, which has failed", named(writer)));
        }

        let interval = interval?;
        // A day cannot wait for the end of its month.
        let is_behind = |writer: &&String| {
            let unit = of(writer)
                .and_then(|writer| writer.interval)
                .filter(|unit| *unit <= interval.unit);
            unit.is_some_and(|unit| {
                self.reached(writer, unit.containing(0)) < interval.next().start()
            })
        };
        reader
            .deployed
            .follows
            .keys()
            .find(is_behind)
            .map(|writer| format!("waits until {} has completed {interval}", named(writer)))
    }
}

impl ScheduleState {
    /// Forgets the inputs that a run of `runi apply` or `runi runs trigger` has read. A run that is
    /// cancelled or skipped leaves them to the schedule.
    pub(super) fn served(&mut self, reader: &DownstreamScenario<'_>) {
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

            // A run whose interval was done has no record, and has read nothing.
            if run.state() == run::State::Succeeded && (key.is_empty() || !run.record.is_empty()) {
                self.inputs.fresh.remove(&key);
            } else if run.state() == run::State::Failed && !run.after.is_empty() {
                // It stood in for the run of the schedule, which would not be repeated either.
                self.inputs.fresh.remove(&key);
                self.started(cause.due, cause.due, key);
            }
        }
    }

    /// Decides for `after=inputs`.
    pub(super) fn by_inputs(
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
        if busy != ScenarioActivity::No {
            WAITS_FOR_ITSELF.clone_into(&mut self.waits);
            return decision;
        }

        let above = above(reader);
        for (key, TriggerCause { created, due, .. }) in self.inputs.fresh.clone() {
            let interval = key.parse().ok();
            match self.inputs.obstacle(reader, &above, interval, due) {
                Some(reason) => self.waits = reason,
                None if decision.runs.len() < MAX_RUNS => {
                    self.inputs.fresh.remove(&key);
                    self.started(due, due, key);
                    decision.runs.push(DueRun {
                        interval,
                        time: due,
                        caused: Some(created),
                    });
                }
                None => {}
            }
        }

        decision.skipped.extend(self.give_up(schedule, now));
        decision
    }

    /// Forgets intervals that have waited for longer than `catch_up`, and says so. Otherwise, they
    /// would pile up.
    pub(super) fn give_up(&mut self, schedule: &Schedule, now: i64) -> Option<String> {
        let is_old = |interval: &String, cause: &mut TriggerCause| {
            !interval.is_empty() && cause.due < oldest(schedule, now)
        };
        let old: Vec<(String, TriggerCause)> = self.inputs.fresh.extract_if(.., is_old).collect();
        old.iter().for_each(|(_, cause)| self.owe(cause.due));
        let ((first, _), (last, _)) = (old.first()?, old.last()?);
        let until = if first == last {
            String::new()
        } else {
            format!(" to {last}")
        };
        Some(format!(
            "the inputs of {first}{until} have waited too long for `catch_up={}`",
            schedule.catch_up
        ))
    }
}

/// All transitive upstream scenarios along `after=inputs` edges.
fn above<'a>(reader: &DownstreamScenario<'a>) -> BTreeSet<&'a String> {
    let (mut found, mut next) = (BTreeSet::new(), vec![reader.deployed]);
    while let Some(deployed) = next.pop() {
        let new = deployed
            .follows
            .keys()
            .filter(|writer| found.insert(*writer));
        next.extend(new.filter_map(|writer| reader.deployment.scenarios.get(writer)));
    }
    found
}

/// Whether a successful run has written one of these sinks. A table that has its rows already is
/// not written, and neither is a day that is done.
fn has_published(run: &Run, sinks: &BTreeSet<String>, has_interval: bool) -> bool {
    let is_written = |record: RunRecord| {
        record
            .outputs
            .iter()
            .any(|output| sinks.contains(&output.name))
    };
    // An earlier attempt may have published before its agent was lost. Without an interval, only a
    // record that is too large is missing.
    run.attempt > 1 || serde_json::from_str(&run.record).map_or(!has_interval, is_written)
}
