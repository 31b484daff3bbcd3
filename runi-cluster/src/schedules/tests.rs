//! Replays schedules with a clock of their own. `oracles/schedules.py` has written the expected times.

use super::advance::{Runs, advance};
use super::{Deployments, State, prepare, timestamp};
use crate::barn::Transaction;
use crate::barn::tests::{open, runtime};
use crate::cluster::encode;
use crate::deployment::Deployment;
use crate::records::{deployment_key, has_ended, queue, schedule_prefix};
use runi_api::v1::{Run, run};
use runi_model::interval::Interval;
use runi_model::scalar::Duration;
use runi_model::schedule::{Overlap, Schedule, Trigger};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

fn at(time: &str) -> i64 {
    time.parse::<Interval>().unwrap().start()
}

fn cron(pattern: &str, zone: &str) -> Schedule {
    Schedule::new(Trigger::Cron { pattern: pattern.to_owned(), zone: zone.to_owned() })
}

fn follower() -> Schedule {
    Schedule::new(Trigger::Inputs)
}

/// The name, the schedule, the unit of its intervals if it has any, and the scenarios that it reads.
type Scenario<'a> = (&'a str, Schedule, &'a str, &'a [&'a str]);

fn deployment(scenarios: &[Scenario<'_>]) -> Deployment {
    let deployed = |(name, schedule, unit, after): &Scenario<'_>| {
        let follows: BTreeMap<_, _> =
            after.iter().filter(|_| schedule.trigger == Trigger::Inputs).map(|writer| (writer, ["out"])).collect();
        let interval = Some(unit).filter(|unit| !unit.is_empty());
        let deployed = json!({
            "herd": "shop", "digest": "", "outputs": [], "secrets": {}, "after": after, "schedule": schedule, "interval": interval, "follows": follows,
        });
        (name.to_string(), deployed)
    };
    let scenarios: BTreeMap<String, Value> = scenarios.iter().map(deployed).collect();
    serde_json::from_value(json!({ "version": 1, "artifact": "", "workspace": "shop", "environment": "dev", "scenarios": scenarios }))
        .unwrap()
}

/// A leader, whose runs end when the test says so.
struct Replay {
    deployment: Deployment,
    states: BTreeMap<String, State>,
    active: Vec<Run>,
    ended: Vec<Run>,
    count: u64,
    now: i64,
}

impl Replay {
    fn new(now: i64, scenarios: &[Scenario<'_>]) -> Self {
        let mut replay =
            Self { deployment: deployment(scenarios), states: BTreeMap::new(), active: Vec::new(), ended: Vec::new(), count: 0, now };
        assert_eq!(replay.runs(now), []);
        replay
    }

    fn runs(&mut self, now: i64) -> Vec<Run> {
        self.now = now;
        let (active, ended): (Runs, Runs) = (self.active.iter().cloned().collect(), self.ended.drain(..).collect());
        let mut ids = std::iter::repeat_with(|| {
            self.count += 1;
            self.count.to_string()
        });
        let changes = advance(&self.deployment, std::mem::take(&mut self.states), active, &ended, &mut ids, now);
        self.states = changes.states;
        self.active.retain(|run| !changes.cancelled.contains(&run.id));
        self.active.extend(changes.runs.iter().filter(|run| !has_ended(run)).cloned());
        changes.runs
    }

    /// Names the runs that start at a time.
    fn tick(&mut self, now: i64) -> String {
        let name = |run: Run| {
            if has_ended(&run) { "(skipped)".to_owned() } else { format!("{} {}", run.scenario, run.interval).trim().to_owned() }
        };
        self.runs(now).into_iter().map(name).collect::<Vec<_>>().join(", ")
    }

    /// Ends the oldest run of a scenario, which has written this sink.
    fn end(&mut self, scenario: &str, state: run::State, sink: &str) {
        let mut run = self.active.remove(self.active.iter().position(|run| run.scenario == scenario).unwrap());
        let record = json!({
            "run_id": "", "engine": "", "feature": "", "scenario": "", "slug": "", "environment": "", "status": "succeeded", "started_at": "",
            "finished_at": "", "duration_ms": 0, "stages": [], "contracts": {}, "lineage": [], "inputs": [],
            "outputs": [{ "name": sink, "path": "", "bytes": 0, "digest": "", "rows": 1 }],
        });
        run.set_state(state);
        self.ended.push(Run { record: record.to_string(), started: run.created, ended: Some(timestamp(self.now)), attempt: 1, ..run });
    }

    /// Lets a run publish, and names the runs that start a minute later.
    fn publish(&mut self, scenario: &str) -> String {
        self.end(scenario, run::State::Succeeded, "out");
        self.tick(self.now + MINUTE)
    }

    fn trigger(&mut self, scenario: &str, interval: &str, after: &[&str]) {
        let (id, after) = (format!("{scenario}{interval}"), after.iter().map(ToString::to_string).collect());
        let created = Some(timestamp(self.now));
        self.active.push(Run { id, scenario: scenario.to_owned(), interval: interval.to_owned(), after, created, ..Run::default() });
    }

    fn late(&self, scenario: &str) -> i64 {
        self.states[scenario].lateness(self.deployment.scenarios[scenario].schedule.as_ref().unwrap(), self.now) as i64
    }
}

#[derive(Debug, Deserialize)]
struct Case {
    pattern: String,
    zone: String,
    start: i64,
    days: i64,
    minutes: Vec<i64>,
}

fn cases() -> Vec<Case> {
    serde_json::from_str(include_str!("../../../oracles/cases/schedules.json")).unwrap()
}

#[test]
fn each_time_of_a_month_with_a_change_of_summer_time_gets_one_run() {
    let mut wrong = Vec::new();
    for case in cases() {
        let mut replay = Replay::new(case.start, &[("a", cron(&case.pattern, &case.zone), "", &[])]);
        let mut started = Vec::new();
        // All times of the cases are multiples of five minutes.
        for minute in (5..=case.days * 24 * 60).step_by(5) {
            for run in replay.runs(case.start + minute * MINUTE) {
                assert_eq!(run.due, Some(timestamp(replay.now)), "{case:?}");
                started.push(minute);
            }
            replay.active.clear();
        }
        if started != case.minutes {
            wrong.push(format!("{case:?}: {started:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_machine_that_sleeps_and_whose_clock_jumps_back_loses_no_hour_and_repeats_none() {
    let mut random: u64 = 1;
    for case in cases() {
        let mut replay = Replay::new(case.start, &[("a", cron(&case.pattern, &case.zone), "hour", &[])]);
        let (mut furthest, mut last, mut next_hour) = (0, None, case.start);
        while furthest < (case.days - 2) * 24 * 60 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            // From 3 hours back to 3 hours ahead, and sometimes a day.
            let minute = (furthest + (random >> 33) as i64 % 360 - 180 + if random >> 59 == 0 { 1440 } else { 0 }).max(0);
            furthest = furthest.max(minute);
            let due = case.minutes.iter().copied().rfind(|due| *due <= furthest);
            let runs = replay.runs(case.start + minute * MINUTE + 7);
            let expected = due.filter(|_| due != last).map(|due| timestamp(case.start + due * MINUTE));
            assert_eq!(runs.last().and_then(|run| run.due), expected, "{case:?} at {minute}");
            // Several times in an hour have the same interval, and the run finds it done.
            for run in runs.iter().filter(|run| at(&run.interval) != next_hour - HOUR).collect::<Vec<_>>() {
                assert_eq!(at(&run.interval), next_hour, "{case:?} at {minute}");
                next_hour += HOUR;
            }
            assert!(expected.is_none_or(|due| next_hour == due.seconds / HOUR * HOUR), "{case:?} at {minute}");
            last = due;
            replay.active.clear();
        }
    }
}

#[test]
fn no_day_is_lost_when_a_time_moves_across_midnight_of_utc() {
    let mut replay = Replay::new(at("2026-10-23T12"), &[("a", cron("30 1 * * *", "Europe/Paris"), "day", &[])]);
    let mut days = Vec::new();
    for day in 1..=4 {
        days.push(replay.tick(at("2026-10-23T12") + day * DAY));
        replay.active.clear();
    }
    assert_eq!(days, ["a 2026-10-22", "a 2026-10-23", "a 2026-10-24, a 2026-10-25", "a 2026-10-26"]);
}

#[test]
fn catching_up_has_limits() {
    let limited = |days: u64| Schedule { catch_up: Duration { ms: days * 86_400_000 }, ..cron("0 6 * * *", "UTC") };
    let mut replay =
        Replay::new(at("2026-01-01"), &[("days", limited(2), "day", &[]), ("never", limited(0), "", &[]), ("once", limited(30), "", &[])]);
    assert_eq!(replay.tick(at("2026-01-10T08")), "(skipped), days 2026-01-08, days 2026-01-09, (skipped), once");
    assert_eq!(replay.late("never"), 9 * DAY + HOUR);

    let mut replay = Replay::new(at("2026-01-01"), &[("a", limited(900), "hour", &[]), ("b", limited(1), "hour", &[])]);
    let runs = replay.runs(at("2027-01-01T06"));
    assert!(runs[0].reason.starts_with("2026-01-01T00 to 2026-11-20T13 are left out") && runs.len() == 1001, "{}", runs[0].reason);
    assert_eq!(replay.runs(replay.now).len(), 1 + 48);
}

#[test]
fn a_clock_that_was_far_off_silences_nothing() {
    let mut replay = Replay::new(at("2026-01-01"), &[("a", cron("0 6 * * *", "UTC"), "", &[])]);
    assert_eq!(replay.tick(at("2036-01-01T07")), "(skipped), a");
    assert_eq!(replay.publish("a"), "");
    assert_eq!(replay.tick(at("2026-01-01T01")), "");
    assert_eq!(replay.tick(at("2026-01-01T06")), "a");
    assert_eq!(replay.publish("a"), "");
    // Now it is far behind for a moment.
    assert_eq!(replay.tick(at("2020-01-01T01")), "");
    assert_eq!(replay.tick(at("2026-01-01T07")), "");
    assert_eq!(replay.tick(at("2026-01-02T06")), "a");
}

#[test]
fn a_time_waits_for_the_run_before_or_is_skipped_or_cancels_it() {
    let start = at("2026-01-01T00");
    for (overlap, second, after_the_end) in [(Overlap::Wait, "", "a"), (Overlap::Skip, "(skipped)", ""), (Overlap::Cancel, "a", "")] {
        let mut replay = Replay::new(start, &[("a", Schedule { overlap, ..cron("0 * * * *", "UTC") }, "", &[])]);
        assert_eq!(replay.tick(start + HOUR), "a");
        assert_eq!([replay.tick(start + 2 * HOUR), replay.tick(start + 3 * HOUR)], [second; 2]);
        assert_eq!((replay.active.len(), replay.late("a")), (1, HOUR));
        assert_eq!(replay.publish("a"), after_the_end);
        // What somebody has started is never cancelled.
        replay.active.clear();
        replay.trigger("a", "", &[]);
        assert_eq!(replay.tick(start + 4 * HOUR), "");
        assert_eq!(replay.publish("a"), "a");
    }
}

#[test]
fn only_a_success_for_the_newest_interval_ends_lateness() {
    let mut replay = Replay::new(at("2026-01-05"), &[("a", cron("0 6 * * *", "UTC"), "day", &[])]);
    assert_eq!(replay.tick(at("2026-01-05T06")), "a 2026-01-04");
    replay.end("a", run::State::Failed, "");
    assert_eq!((replay.tick(at("2026-01-05T07")), replay.late("a")), (String::new(), 0));
    replay.trigger("a", "2026-01-01", &[]);
    replay.publish("a");
    assert_eq!(replay.late("a"), MINUTE);
    replay.trigger("a", "2026-01-04", &[]);
    replay.publish("a");
    assert_eq!(replay.late("a"), 0);
}

#[test]
fn a_pause_outlasts_another_pattern_and_no_interval_is_lost() {
    let mut replay = Replay::new(at("2026-01-05"), &[("a", cron("0 6 * * *", "UTC"), "day", &[])]);
    replay.states.get_mut("a").unwrap().paused_by = Some("ada".to_owned());
    assert_eq!((replay.tick(at("2026-01-07T12")), replay.late("a")), (String::new(), 0));
    replay.deployment = deployment(&[("a", cron("0 8 * * *", "UTC"), "day", &[])]);
    assert_eq!([replay.tick(at("2026-01-07T13")), replay.tick(at("2026-01-08T09"))], [""; 2]);
    replay.states.get_mut("a").unwrap().paused_by = None;
    assert_eq!(replay.tick(replay.now), "a 2026-01-05, a 2026-01-06, a 2026-01-07");
}

#[test]
fn a_reader_with_the_same_pattern_runs_after_its_writer() {
    let daily = || cron("0 6 * * *", "UTC");
    let mut replay = Replay::new(at("2026-01-05"), &[("a-reader", daily(), "day", &["writer"]), ("writer", daily(), "day", &[])]);
    let runs = replay.runs(at("2026-01-06T06"));
    let after: Vec<_> = runs.iter().map(|run| run.after.join(" ")).collect();
    assert_eq!((runs[0].scenario.as_str(), after), ("writer", vec![String::new(), runs[0].id.clone()]));
}

#[test]
fn a_reader_with_a_pattern_does_not_overtake_its_writer() {
    let daily = || cron("0 6 * * *", "UTC");
    let mut replay = Replay::new(at("2026-01-05"), &[("reader", daily(), "day", &["writer"]), ("writer", daily(), "day", &[])]);
    replay.trigger("writer", "2026-01-01", &[]);
    assert_eq!((replay.tick(at("2026-01-05T08")), replay.late("reader")), (String::new(), HOUR));
    assert_eq!(replay.states["reader"].waits, "waits for `writer`, which is paused or behind its schedule");
    assert_eq!(["writer", "writer"].map(|name| replay.publish(name)), ["writer 2026-01-04, reader 2026-01-04", ""]);
    // The reader catches up only as far as the writer has got.
    assert_eq!(replay.tick(at("2026-01-06T06")), "writer 2026-01-05");
    assert_eq!([replay.tick(at("2026-01-08T06")), replay.publish("reader")], ["", "reader 2026-01-05"]);
}

#[test]
fn cancelling_loses_no_interval() {
    let mut replay =
        Replay::new(at("2026-01-05"), &[("a", Schedule { overlap: Overlap::Cancel, ..cron("0 */12 * * *", "UTC") }, "day", &[])]);
    assert_eq!([replay.tick(at("2026-01-06")), replay.tick(at("2026-01-06T12"))], ["a 2026-01-05"; 2]);
    assert_eq!((replay.tick(at("2026-01-07")), replay.active.len()), (String::new(), 1));
    assert_eq!(replay.publish("a"), "a 2026-01-06");
}

#[test]
fn a_herd_that_catches_up_does_not_flood_the_queue() {
    let hourly = |name, unit| -> Scenario<'_> { (name, cron("0 * * * *", "UTC"), unit, &[]) };
    let mut replay = Replay::new(at("2026-01-01"), &[hourly("a", "hour"), hourly("b", "hour"), hourly("c", "hour"), hourly("d", "")]);
    assert_eq!([(); 3].map(|()| replay.runs(at("2026-01-26")).len()), [1200, 1, 0]);
    replay.active.retain(|run| run.scenario != "a");
    assert_eq!(replay.runs(replay.now).len(), 600);
}

/// `end` reads `top` through `short`, and through `long` and `longer`.
fn diamond(pattern: &str) -> Replay {
    let scenarios: [Scenario<'_>; 5] = [
        ("top", cron(pattern, "UTC"), "", &[]),
        ("short", follower(), "", &["top"]),
        ("long", follower(), "", &["top"]),
        ("longer", follower(), "", &["long"]),
        ("end", follower(), "", &["short", "longer"]),
    ];
    Replay::new(at("2026-01-05"), &scenarios)
}

#[test]
fn the_end_of_a_diamond_runs_once_and_not_after_a_failure() {
    let mut replay = diamond("0 6 * * *");
    assert_eq!(replay.tick(at("2026-01-05T06")), "top");
    assert_eq!(["top", "short", "long", "longer", "end"].map(|name| replay.publish(name)), ["long, short", "", "longer", "end", ""]);

    assert_eq!(replay.tick(at("2026-01-06T06")), "top");
    replay.end("top", run::State::Succeeded, "quarantine");
    assert_eq!(replay.tick(at("2026-01-06T07")), "");

    assert_eq!(replay.tick(at("2026-01-07T06")), "top");
    assert_eq!(["top", "short", "long"].map(|name| replay.publish(name)), ["long, short", "", "longer"]);
    replay.end("longer", run::State::Failed, "");
    assert_eq!((replay.tick(at("2026-01-07T09")), replay.late("end")), (String::new(), 2 * HOUR));
    assert_eq!(replay.states["end"].waits, "waits for `longer`, which has failed");
    replay.trigger("longer", "", &[]);
    assert_eq!(["longer", "end"].map(|name| replay.publish(name)), ["end", ""]);
    assert_eq!(replay.late("end"), 0);
}

#[test]
fn a_writer_that_never_rests_does_not_keep_its_readers_waiting() {
    let mut replay = diamond("* * * * *");
    replay.tick(replay.now + MINUTE);
    let mut ends = 0;
    for _ in 0..50 {
        let oldest = replay.active[0].scenario.clone();
        ends += replay.publish(&oldest).matches("end").count();
        assert!(replay.active.iter().any(|run| run.scenario == "top"));
    }
    assert!(ends >= 5, "{ends}");
}

#[test]
fn a_reader_that_was_started_with_its_writer_does_not_run_twice() {
    let mut replay = Replay::new(at("2026-01-05"), &[("a", cron("0 6 * * *", "UTC"), "", &[]), ("b", follower(), "", &["a"])]);
    replay.trigger("a", "", &[]);
    replay.trigger("b", "", &["a"]);
    assert_eq!(["a", "b"].map(|name| replay.publish(name)), [""; 2]);
}

#[test]
fn a_publish_is_served_only_by_a_run_that_reads_it() {
    for (state, next) in [(run::State::Skipped, "b"), (run::State::Cancelled, "b"), (run::State::Failed, "")] {
        let mut replay = Replay::new(at("2026-01-05"), &[("a", cron("0 6 * * *", "UTC"), "", &[]), ("b", follower(), "", &["a"])]);
        replay.trigger("a", "", &[]);
        replay.trigger("b", "", &["a"]);
        assert_eq!(replay.publish("a"), "");
        replay.end("b", state, "");
        assert_eq!((replay.tick(at("2026-01-05T02")).as_str(), replay.late("b")), (next, HOUR));
    }
}

#[test]
fn a_trigger_ends_the_lateness_of_a_reader_that_is_held() {
    let daily = || cron("0 6 * * *", "UTC");
    let mut replay = Replay::new(at("2026-01-05"), &[("a", daily(), "", &[]), ("b", daily(), "", &[]), ("c", follower(), "", &["a", "b"])]);
    replay.tick(at("2026-01-05T06"));
    replay.end("a", run::State::Failed, "");
    replay.publish("b");
    assert_eq!((replay.tick(at("2026-01-05T08")), replay.late("c")), (String::new(), HOUR));
    replay.trigger("c", "", &[]);
    assert_eq!((replay.publish("c"), replay.late("c")), (String::new(), 0));
}

#[test]
fn a_failure_is_forgotten_when_its_writer_has_another_unit() {
    let scenarios = |unit| -> [Scenario<'_>; 2] { [("a", cron("0 6 * * *", "UTC"), unit, &[]), ("b", follower(), "day", &["a"])] };
    let mut replay = Replay::new(at("2026-01-05"), &scenarios(""));
    replay.tick(at("2026-01-05T06"));
    replay.end("a", run::State::Failed, "");
    replay.tick(at("2026-01-05T07"));
    replay.deployment = deployment(&scenarios("day"));
    replay.tick(at("2026-01-05T08"));
    assert_eq!([replay.tick(at("2026-01-06T06")), replay.publish("a")], ["a 2026-01-05", "b 2026-01-05"]);
}

#[test]
fn the_end_of_a_chain_runs_once_after_a_backfill() {
    let scenarios: [Scenario<'_>; 3] =
        [("load", cron("0 6 * * *", "UTC"), "day", &[]), ("copy", follower(), "day", &["load"]), ("sum", follower(), "", &["copy"])];
    let mut replay = Replay::new(at("2026-01-05"), &scenarios);
    replay.trigger("load", "2026-01-01", &[]);
    replay.trigger("load", "2026-01-02", &[]);
    assert_eq!(
        ["load", "copy", "load", "copy", "sum"].map(|name| replay.publish(name)),
        ["copy 2026-01-01", "", "copy 2026-01-02", "sum", ""]
    );
    // An earlier day does not end the lateness of a reader either.
    assert_eq!([replay.tick(at("2026-01-05T06")), replay.publish("load")], ["load 2026-01-04", "copy 2026-01-04"]);
    replay.end("copy", run::State::Failed, "");
    replay.tick(at("2026-01-05T08"));
    replay.trigger("load", "2026-01-03", &[]);
    assert_eq!(["load", "copy"].map(|name| replay.publish(name))[0], "copy 2026-01-03");
    assert!(replay.late("copy") > HOUR);
}

#[test]
fn a_day_follows_when_all_writers_have_completed_it() {
    let scenarios: [Scenario<'_>; 3] = [
        ("hours", cron("0 * * * *", "UTC"), "hour", &[]),
        ("days", cron("30 0 * * *", "UTC"), "day", &[]),
        ("both", follower(), "day", &["hours", "days"]),
    ];
    let mut replay = Replay::new(at("2026-01-05T22"), &scenarios);
    assert_eq!([replay.tick(at("2026-01-05T23")), replay.publish("hours")], ["hours 2026-01-05T22", ""]);
    assert_eq!([replay.tick(at("2026-01-06T00")), replay.publish("hours")], ["hours 2026-01-05T23", ""]);
    assert_eq!((replay.states["both"].waits.as_str(), replay.late("both")), ("waits until `days` has completed 2026-01-05", 0));
    assert_eq!([replay.tick(at("2026-01-06") + 30 * MINUTE), replay.publish("days")], ["days 2026-01-05", "both 2026-01-05"]);
    assert_eq!(replay.publish("both"), "");
    // A backfill of one writer is enough, and the first day does not wait for the second one.
    replay.trigger("days", "2026-01-01", &[]);
    replay.trigger("days", "2026-01-02", &[]);
    assert_eq!(["days", "both", "days"].map(|name| replay.publish(name)), ["both 2026-01-01", "", "both 2026-01-02"]);
    assert!(replay.active[0].again);
}

#[test]
fn of_two_schedulers_that_decide_at_once_only_one_starts_the_run() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let barn = open(directory.path()).await;
        let deployed = encode(&deployment(&[("a", Schedule { overlap: Overlap::Cancel, ..cron("0 6 * * *", "UTC") }, "", &[])])).unwrap();
        barn.commit(Transaction::default().put(deployment_key("shop", "dev"), deployed)).await.unwrap();
        // A state that nobody can read stops only its own workspace.
        let mut broken = deployment(&[]);
        "other".clone_into(&mut broken.workspace);
        let other = Transaction::default().put(deployment_key("other", "dev"), encode(&broken).unwrap());
        barn.commit(other.put(format!("{}a", schedule_prefix("other", "dev")), "?".to_owned())).await.unwrap();
        let mut schedulers = [0, 1].map(|later| (later, Deployments::default()));
        for (time, runs) in [("2026-01-05T05", 0), ("2026-01-05T06", 1), ("2026-01-06T06", 1)] {
            let both = schedulers.each_mut().map(|(later, deployments)| prepare(&barn, deployments, at(time) + *later).unwrap());
            let mut stored = Vec::new();
            for prepared in both.into_iter().flatten() {
                stored.push(barn.commit(prepared.transaction).await.unwrap().committed);
            }
            assert_eq!((stored, queue(&barn).unwrap().len()), (vec![true, false], runs), "{time}");
            // This takes note of the run that was cancelled, or finds nothing to do.
            for prepared in prepare(&barn, &mut schedulers[0].1, at(time)).unwrap() {
                assert!(barn.commit(prepared.transaction).await.unwrap().committed);
            }
        }
        barn.close().await;
    });
}
