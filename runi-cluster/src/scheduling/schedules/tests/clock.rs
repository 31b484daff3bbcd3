//! Cron schedules. `tests/oracles/cluster/test_schedules.py` generates the expected times.

use super::{DAY, HOUR, MINUTE, Replay, Scenario, at, cron, deployment};
use crate::scheduling::schedules::timestamp;
use runi_api::v1::run;
use runi_model::scalar::Duration;
use runi_model::schedule::{OverlapPolicy, Schedule};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
struct Case {
    pattern: String,
    zone: String,
    start: i64,
    days: i64,
    minutes: Vec<i64>,
}

fn cases() -> Vec<Case> {
    serde_json::from_str(include_str!("../../../../../golden/schedules.json")).unwrap()
}

#[test]
fn each_tick_fires_once_across_a_dst_change() {
    let mut wrong = Vec::new();
    for case in cases() {
        let mut replay = Replay::new(
            case.start,
            &[("a", cron(&case.pattern, &case.zone), "", &[])],
        );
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
fn a_node_that_sleeps_and_whose_clock_jumps_back_loses_no_hour_and_repeats_none() {
    let mut random: u64 = 1;
    for case in cases() {
        let mut replay = Replay::new(
            case.start,
            &[("a", cron(&case.pattern, &case.zone), "hour", &[])],
        );

        let (mut furthest, mut last, mut next_hour) = (0, None, case.start);
        while furthest < (case.days - 2) * 24 * 60 {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            // From 3 hours back to 3 hours ahead, and sometimes a day.
            let minute = (furthest + (random >> 33) as i64 % 360 - 180
                + if random >> 59 == 0 { 1440 } else { 0 })
            .max(0);
            furthest = furthest.max(minute);

            let due = case.minutes.iter().copied().rfind(|due| *due <= furthest);
            let runs = replay.runs(case.start + minute * MINUTE + 7);
            let expected = due
                .filter(|_| due != last)
                .map(|due| timestamp(case.start + due * MINUTE));
            assert_eq!(
                runs.last().and_then(|run| run.due),
                expected,
                "{case:?} at {minute}"
            );

            // Several times in an hour have the same interval, and the run finds it done.
            for run in runs
                .iter()
                .filter(|run| at(&run.interval) != next_hour - HOUR)
                .collect::<Vec<_>>()
            {
                assert_eq!(at(&run.interval), next_hour, "{case:?} at {minute}");
                next_hour += HOUR;
            }
            assert!(
                expected.is_none_or(|due| next_hour == due.seconds / HOUR * HOUR),
                "{case:?} at {minute}"
            );

            last = due;
            replay.active.clear();
        }
    }
}

#[test]
fn no_day_is_lost_when_a_time_moves_across_midnight_of_utc() {
    let mut replay = Replay::new(
        at("2026-10-23T12"),
        &[("a", cron("30 1 * * *", "Europe/Paris"), "day", &[])],
    );
    let mut days = Vec::new();
    for day in 1..=4 {
        days.push(replay.tick(at("2026-10-23T12") + day * DAY));
        replay.active.clear();
    }
    assert_eq!(
        days,
        [
            "a 2026-10-22",
            "a 2026-10-23",
            "a 2026-10-24, a 2026-10-25",
            "a 2026-10-26"
        ]
    );
}

#[test]
fn each_tick_repeats_the_lookback() {
    let mut replay = Replay::new(
        at("2026-01-05"),
        &[("a", cron("0 6 * * *", "UTC"), "day", &[])],
    );
    replay.deployment.scenarios.get_mut("a").unwrap().lookback = std::num::NonZeroU16::new(2);
    assert_eq!(
        replay.tick(at("2026-01-05T06")),
        "a 2026-01-02, a 2026-01-03, a 2026-01-04"
    );

    // A day that is caught up runs only once.
    replay.active.clear();
    assert_eq!(
        replay.tick(at("2026-01-07T06")),
        "a 2026-01-04, a 2026-01-05, a 2026-01-06"
    );
}

#[test]
fn a_local_day_is_complete_at_local_midnight() {
    let schedule = cron("30 0 * * *", "Europe/Paris");
    let mut replay = Replay::new(
        at("2026-01-05"),
        &[("a", schedule, "day Europe/Paris", &[])],
    );
    assert_eq!(replay.tick(at("2026-01-06")), "a 2026-01-05");
}

#[test]
fn catching_up_has_limits() {
    let limited = |days: u64| Schedule {
        catch_up: Duration {
            ms: days * 86_400_000,
        },
        ..cron("0 6 * * *", "UTC")
    };
    let mut replay = Replay::new(
        at("2026-01-01"),
        &[
            ("days", limited(2), "day", &[]),
            ("never", limited(0), "", &[]),
            ("once", limited(30), "", &[]),
        ],
    );
    assert_eq!(
        replay.tick(at("2026-01-10T08")),
        "(skipped), days 2026-01-08, days 2026-01-09, (skipped), once"
    );
    assert_eq!(replay.late("never"), 9 * DAY + HOUR);

    let mut replay = Replay::new(
        at("2026-01-01"),
        &[
            ("a", limited(900), "hour", &[]),
            ("b", limited(1), "hour", &[]),
        ],
    );
    let runs = replay.runs(at("2027-01-01T06"));
    assert!(
        runs[0]
            .reason
            .starts_with("skipped 2026-01-01T00 to 2026-11-20T13")
            && runs.len() == 1001,
        "{}",
        runs[0].reason
    );
    assert_eq!(replay.runs(replay.now).len(), 1 + 48);
}

#[test]
fn a_clock_that_was_far_off_silences_nothing() {
    let mut replay = Replay::new(
        at("2026-01-01"),
        &[("a", cron("0 6 * * *", "UTC"), "", &[])],
    );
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
fn an_overlapping_tick_waits_skips_or_cancels() {
    let start = at("2026-01-01T00");
    for (overlap, second, after_the_end) in [
        (OverlapPolicy::Wait, "", "a"),
        (OverlapPolicy::Skip, "(skipped)", ""),
        (OverlapPolicy::Cancel, "a", ""),
    ] {
        let mut replay = Replay::new(
            start,
            &[(
                "a",
                Schedule {
                    overlap,
                    ..cron("0 * * * *", "UTC")
                },
                "",
                &[],
            )],
        );
        assert_eq!(replay.tick(start + HOUR), "a");
        assert_eq!(
            [replay.tick(start + 2 * HOUR), replay.tick(start + 3 * HOUR)],
            [second; 2]
        );
        assert_eq!((replay.active.len(), replay.late("a")), (1, HOUR));
        assert_eq!(replay.publish("a"), after_the_end);

        // Manual runs are never cancelled.
        replay.active.clear();
        replay.trigger("a", "", &[]);
        assert_eq!(replay.tick(start + 4 * HOUR), "");
        assert_eq!(replay.publish("a"), "a");
    }
}

#[test]
fn only_a_success_for_the_newest_interval_ends_lateness() {
    let mut replay = Replay::new(
        at("2026-01-05"),
        &[("a", cron("0 6 * * *", "UTC"), "day", &[])],
    );
    assert_eq!(replay.tick(at("2026-01-05T06")), "a 2026-01-04");
    replay.end("a", run::State::Failed, "");
    assert_eq!(
        (replay.tick(at("2026-01-05T07")), replay.late("a")),
        (String::new(), 0)
    );
    replay.trigger("a", "2026-01-01", &[]);
    replay.publish("a");
    assert_eq!(replay.late("a"), MINUTE);
    replay.trigger("a", "2026-01-04", &[]);
    replay.publish("a");
    assert_eq!(replay.late("a"), 0);
}

#[test]
fn a_pause_outlasts_another_pattern_and_no_interval_is_lost() {
    let mut replay = Replay::new(
        at("2026-01-05"),
        &[("a", cron("0 6 * * *", "UTC"), "day", &[])],
    );
    replay.states.get_mut("a").unwrap().paused_by = Some("ada".to_owned());
    assert_eq!(
        (replay.tick(at("2026-01-07T12")), replay.late("a")),
        (String::new(), 0)
    );
    replay.deployment = deployment(&[("a", cron("0 8 * * *", "UTC"), "day", &[])]);
    assert_eq!(
        [
            replay.tick(at("2026-01-07T13")),
            replay.tick(at("2026-01-08T09"))
        ],
        [""; 2]
    );
    replay.states.get_mut("a").unwrap().paused_by = None;
    assert_eq!(
        replay.tick(replay.now),
        "a 2026-01-05, a 2026-01-06, a 2026-01-07"
    );
}

#[test]
fn a_reader_with_the_same_pattern_runs_after_its_writer() {
    let daily = || cron("0 6 * * *", "UTC");
    let mut replay = Replay::new(
        at("2026-01-05"),
        &[
            ("a-reader", daily(), "day", &["writer"]),
            ("writer", daily(), "day", &[]),
        ],
    );
    let runs = replay.runs(at("2026-01-06T06"));
    let after: Vec<_> = runs.iter().map(|run| run.after.join(" ")).collect();
    assert_eq!(
        (runs[0].scenario.as_str(), after),
        ("writer", vec![String::new(), runs[0].id.clone()])
    );
}

#[test]
fn a_reader_with_a_pattern_does_not_overtake_its_writer() {
    let daily = || cron("0 6 * * *", "UTC");
    let mut replay = Replay::new(
        at("2026-01-05"),
        &[
            ("reader", daily(), "day", &["writer"]),
            ("writer", daily(), "day", &[]),
        ],
    );

    replay.trigger("writer", "2026-01-01", &[]);
    assert_eq!(
        (replay.tick(at("2026-01-05T08")), replay.late("reader")),
        (String::new(), HOUR)
    );
    assert_eq!(
        replay.states["reader"].waits,
        "waiting for `writer`, which is paused or behind schedule"
    );
    assert_eq!(
        ["writer", "writer"].map(|name| replay.publish(name)),
        ["writer 2026-01-04, reader 2026-01-04", ""]
    );

    // The reader catches up only as far as the writer has got.
    assert_eq!(replay.tick(at("2026-01-06T06")), "writer 2026-01-05");
    assert_eq!(
        [replay.tick(at("2026-01-08T06")), replay.publish("reader")],
        ["", "reader 2026-01-05"]
    );
}

#[test]
fn a_reader_with_a_pattern_defers_a_day_that_its_writer_has_not_loaded() {
    let zone = "America/New_York";
    let mut replay = Replay::new(
        at("2026-01-05T12"),
        &[
            ("reader", cron("0 6 * * *", "UTC"), "day", &["writer"]),
            (
                "writer",
                cron("0 6 * * *", zone),
                "day America/New_York",
                &[],
            ),
        ],
    );

    assert_eq!(replay.tick(at("2026-01-06T06")), "reader 2026-01-04");
    replay.publish("reader");
    assert_eq!(replay.tick(at("2026-01-06T11")), "writer 2026-01-05");
    replay.publish("writer");
    assert_eq!(replay.tick(at("2026-01-07T06")), "reader 2026-01-05");
}

#[test]
fn cancelling_loses_no_interval() {
    let mut replay = Replay::new(
        at("2026-01-05"),
        &[(
            "a",
            Schedule {
                overlap: OverlapPolicy::Cancel,
                ..cron("0 */12 * * *", "UTC")
            },
            "day",
            &[],
        )],
    );
    assert_eq!(
        [
            replay.tick(at("2026-01-06")),
            replay.tick(at("2026-01-06T12"))
        ],
        ["a 2026-01-05"; 2]
    );

    assert_eq!(
        (replay.tick(at("2026-01-07")), replay.active.len()),
        (String::new(), 1)
    );
    assert_eq!(replay.publish("a"), "a 2026-01-06");
}

#[test]
fn a_herd_that_catches_up_does_not_flood_the_queue() {
    let hourly = |name, unit| -> Scenario<'_> { (name, cron("0 * * * *", "UTC"), unit, &[]) };
    let mut replay = Replay::new(
        at("2026-01-01"),
        &[
            hourly("a", "hour"),
            hourly("b", "hour"),
            hourly("c", "hour"),
            hourly("d", ""),
        ],
    );
    assert_eq!(
        [(); 3].map(|()| replay.runs(at("2026-01-26")).len()),
        [1200, 1, 0]
    );
    replay.active.retain(|run| run.scenario != "a");
    assert_eq!(replay.runs(replay.now).len(), 600);
}
