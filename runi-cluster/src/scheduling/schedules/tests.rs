//! Simulates schedules with a fake clock.

mod clock;
mod inputs;
mod leaders;

use super::advance::{RunsByScenario, advance};
use super::{ScheduleState, timestamp};
use crate::deploy::deployment::Deployment;
use crate::store::runs::has_ended;
use runi_api::v1::{Run, run};
use runi_model::interval::Interval;
use runi_model::schedule::{Schedule, ScheduleTrigger};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

fn at(time: &str) -> i64 {
    time.parse::<Interval>().unwrap().start()
}

fn cron(pattern: &str, zone: &str) -> Schedule {
    Schedule::new(ScheduleTrigger::Cron {
        pattern: pattern.to_owned(),
        zone: zone.to_owned(),
    })
}

fn after_inputs() -> Schedule {
    Schedule::new(ScheduleTrigger::Inputs)
}

/// The name, the schedule, the unit and the zone of its intervals if it has any, and the scenarios
/// that it reads.
type Scenario<'a> = (&'a str, Schedule, &'a str, &'a [&'a str]);

fn deployment(scenarios: &[Scenario<'_>]) -> Deployment {
    let deployed = |(name, schedule, unit, after): &Scenario<'_>| {
        let follows: BTreeMap<_, _> = after
            .iter()
            .filter(|_| schedule.trigger == ScheduleTrigger::Inputs)
            .map(|writer| (writer, ["out"]))
            .collect();
        let mut words = unit.split_whitespace();
        let (interval, zone) = (words.next(), words.next());
        let deployed = json!({
            "herd": "shop",
            "digest": "",
            "outputs": [],
            "secrets": {},
            "after": after,
            "schedule": schedule,
            "interval": interval,
            "interval_zone": zone,
            "follows": follows,
        });
        (name.to_string(), deployed)
    };
    let scenarios: BTreeMap<String, Value> = scenarios.iter().map(deployed).collect();
    serde_json::from_value(json!({
        "version": 1,
        "artifact": "",
        "workspace": "shop",
        "environment": "dev",
        "scenarios": scenarios,
    }))
    .unwrap()
}

/// A simulated leader whose runs end when the test says so.
struct Replay {
    deployment: Deployment,
    states: BTreeMap<String, ScheduleState>,
    active: Vec<Run>,
    ended: Vec<Run>,
    count: u64,
    now: i64,
}

impl Replay {
    fn new(now: i64, scenarios: &[Scenario<'_>]) -> Self {
        let mut replay = Self {
            deployment: deployment(scenarios),
            states: BTreeMap::new(),
            active: Vec::new(),
            ended: Vec::new(),
            count: 0,
            now,
        };
        assert_eq!(replay.runs(now), []);
        replay
    }

    fn runs(&mut self, now: i64) -> Vec<Run> {
        self.now = now;
        let active: RunsByScenario = self.active.iter().cloned().collect();
        let ended: RunsByScenario = self.ended.drain(..).collect();
        let mut ids = std::iter::repeat_with(|| {
            self.count += 1;
            self.count.to_string()
        });

        let changes = advance(
            &self.deployment,
            std::mem::take(&mut self.states),
            active,
            &ended,
            &mut ids,
            now,
        );

        self.states = changes.states;
        self.active
            .retain(|run| !changes.cancelled.contains(&run.id));
        self.active
            .extend(changes.runs.iter().filter(|run| !has_ended(run)).cloned());
        changes.runs
    }

    /// Names the runs that start at a time.
    fn tick(&mut self, now: i64) -> String {
        let name = |run: Run| {
            if has_ended(&run) {
                "(skipped)".to_owned()
            } else {
                format!("{} {}", run.scenario, run.interval)
                    .trim()
                    .to_owned()
            }
        };
        self.runs(now)
            .into_iter()
            .map(name)
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// Ends the oldest run of a scenario, as if it had written `sink`.
    fn end(&mut self, scenario: &str, state: run::State, sink: &str) {
        let mut run = self.active.remove(
            self.active
                .iter()
                .position(|run| run.scenario == scenario)
                .unwrap(),
        );
        let record = json!({
            "run_id": "",
            "engine": "",
            "feature": "",
            "scenario": "",
            "slug": "",
            "environment": "",
            "status": "succeeded",
            "started_at": "",
            "finished_at": "",
            "duration_ms": 0,
            "stages": [],
            "contracts": {},
            "lineage": [],
            "inputs": [],
            "outputs": [{ "name": sink, "path": "", "bytes": 0, "digest": "", "rows": 1 }],
        });
        run.set_state(state);
        self.ended.push(Run {
            record: record.to_string(),
            started: run.created,
            ended: Some(timestamp(self.now)),
            attempt: 1,
            ..run
        });
    }

    /// Lets a run publish, and names the runs that start a minute later.
    fn publish(&mut self, scenario: &str) -> String {
        self.end(scenario, run::State::Succeeded, "out");
        self.tick(self.now + MINUTE)
    }

    fn trigger(&mut self, scenario: &str, interval: &str, after: &[&str]) {
        let id = format!("{scenario}{interval}");
        let after = after.iter().map(ToString::to_string).collect();
        let created = Some(timestamp(self.now));
        self.active.push(Run {
            id,
            scenario: scenario.to_owned(),
            interval: interval.to_owned(),
            after,
            created,
            ..Run::default()
        });
    }

    fn late(&self, scenario: &str) -> i64 {
        self.states[scenario].lateness(
            self.deployment.scenarios[scenario]
                .schedule
                .as_ref()
                .unwrap(),
            self.now,
        ) as i64
    }
}
