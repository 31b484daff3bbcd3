//! Schedules with `after=inputs`.

use super::{HOUR, MINUTE, Replay, Scenario, after_inputs, at, cron, deployment};
use runi_api::v1::run;

/// `end` reads `top` through `short`, and through `long` and `longer`.
fn diamond(pattern: &str) -> Replay {
    let scenarios: [Scenario<'_>; 5] = [
        ("top", cron(pattern, "UTC"), "", &[]),
        ("short", after_inputs(), "", &["top"]),
        ("long", after_inputs(), "", &["top"]),
        ("longer", after_inputs(), "", &["long"]),
        ("end", after_inputs(), "", &["short", "longer"]),
    ];
    Replay::new(at("2026-01-05"), &scenarios)
}

#[test]
fn the_end_of_a_diamond_runs_once_and_not_after_a_failure() {
    let mut replay = diamond("0 6 * * *");
    assert_eq!(replay.tick(at("2026-01-05T06")), "top");
    assert_eq!(
        ["top", "short", "long", "longer", "end"].map(|name| replay.publish(name)),
        ["long, short", "", "longer", "end", ""]
    );

    assert_eq!(replay.tick(at("2026-01-06T06")), "top");
    replay.end("top", run::State::Succeeded, "quarantine");
    assert_eq!(replay.tick(at("2026-01-06T07")), "");

    assert_eq!(replay.tick(at("2026-01-07T06")), "top");
    assert_eq!(
        ["top", "short", "long"].map(|name| replay.publish(name)),
        ["long, short", "", "longer"]
    );
    replay.end("longer", run::State::Failed, "");
    assert_eq!(
        (replay.tick(at("2026-01-07T09")), replay.late("end")),
        (String::new(), 2 * HOUR)
    );
    assert_eq!(
        replay.states["end"].waits,
        "waiting for `longer`, which failed"
    );
    replay.trigger("longer", "", &[]);
    assert_eq!(
        ["longer", "end"].map(|name| replay.publish(name)),
        ["end", ""]
    );
    assert_eq!(replay.late("end"), 0);
}

#[test]
fn a_busy_upstream_does_not_starve_its_readers() {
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
    let mut replay = Replay::new(
        at("2026-01-05"),
        &[
            ("a", cron("0 6 * * *", "UTC"), "", &[]),
            ("b", after_inputs(), "", &["a"]),
        ],
    );
    replay.trigger("a", "", &[]);
    replay.trigger("b", "", &["a"]);
    assert_eq!(["a", "b"].map(|name| replay.publish(name)), [""; 2]);
}

#[test]
fn a_publish_is_served_only_by_a_run_that_reads_it() {
    for (state, next) in [
        (run::State::Skipped, "b"),
        (run::State::Cancelled, "b"),
        (run::State::Failed, ""),
    ] {
        let mut replay = Replay::new(
            at("2026-01-05"),
            &[
                ("a", cron("0 6 * * *", "UTC"), "", &[]),
                ("b", after_inputs(), "", &["a"]),
            ],
        );
        replay.trigger("a", "", &[]);
        replay.trigger("b", "", &["a"]);
        assert_eq!(replay.publish("a"), "");
        replay.end("b", state, "");
        assert_eq!(
            (replay.tick(at("2026-01-05T02")).as_str(), replay.late("b")),
            (next, HOUR)
        );
    }
}

#[test]
fn a_trigger_ends_the_lateness_of_a_reader_that_is_held() {
    let daily = || cron("0 6 * * *", "UTC");
    let mut replay = Replay::new(
        at("2026-01-05"),
        &[
            ("a", daily(), "", &[]),
            ("b", daily(), "", &[]),
            ("c", after_inputs(), "", &["a", "b"]),
        ],
    );
    replay.tick(at("2026-01-05T06"));
    replay.end("a", run::State::Failed, "");
    replay.publish("b");
    assert_eq!(
        (replay.tick(at("2026-01-05T08")), replay.late("c")),
        (String::new(), HOUR)
    );
    replay.trigger("c", "", &[]);
    assert_eq!((replay.publish("c"), replay.late("c")), (String::new(), 0));
}

#[test]
fn a_failure_is_forgotten_when_its_writer_has_another_unit() {
    let scenarios = |unit| -> [Scenario<'_>; 2] {
        [
            ("a", cron("0 6 * * *", "UTC"), unit, &[]),
            ("b", after_inputs(), "day", &["a"]),
        ]
    };
    let mut replay = Replay::new(at("2026-01-05"), &scenarios(""));
    replay.tick(at("2026-01-05T06"));
    replay.end("a", run::State::Failed, "");
    replay.tick(at("2026-01-05T07"));
    replay.deployment = deployment(&scenarios("day"));
    replay.tick(at("2026-01-05T08"));
    assert_eq!(
        [replay.tick(at("2026-01-06T06")), replay.publish("a")],
        ["a 2026-01-05", "b 2026-01-05"]
    );
}

#[test]
fn the_end_of_a_chain_runs_once_after_a_backfill() {
    let scenarios: [Scenario<'_>; 3] = [
        ("load", cron("0 6 * * *", "UTC"), "day", &[]),
        ("copy", after_inputs(), "day", &["load"]),
        ("sum", after_inputs(), "", &["copy"]),
    ];
    let mut replay = Replay::new(at("2026-01-05"), &scenarios);

    replay.trigger("load", "2026-01-01", &[]);
    replay.trigger("load", "2026-01-02", &[]);
    assert_eq!(
        ["load", "copy", "load", "copy", "sum"].map(|name| replay.publish(name)),
        ["copy 2026-01-01", "", "copy 2026-01-02", "sum", ""]
    );

    // An earlier day does not end the lateness of a reader either.
    assert_eq!(
        [replay.tick(at("2026-01-05T06")), replay.publish("load")],
        ["load 2026-01-04", "copy 2026-01-04"]
    );
    replay.end("copy", run::State::Failed, "");
    replay.tick(at("2026-01-05T08"));
    replay.trigger("load", "2026-01-03", &[]);
    assert_eq!(
        ["load", "copy"].map(|name| replay.publish(name))[0],
        "copy 2026-01-03"
    );
    assert!(replay.late("copy") > HOUR);
}

#[test]
fn a_day_follows_when_all_writers_have_completed_it() {
    let scenarios: [Scenario<'_>; 3] = [
        ("hours", cron("0 * * * *", "UTC"), "hour", &[]),
        ("days", cron("30 0 * * *", "UTC"), "day", &[]),
        ("both", after_inputs(), "day", &["hours", "days"]),
    ];
    let mut replay = Replay::new(at("2026-01-05T22"), &scenarios);

    assert_eq!(
        [replay.tick(at("2026-01-05T23")), replay.publish("hours")],
        ["hours 2026-01-05T22", ""]
    );
    assert_eq!(
        [replay.tick(at("2026-01-06T00")), replay.publish("hours")],
        ["hours 2026-01-05T23", ""]
    );
    assert_eq!(
        (replay.states["both"].waits.as_str(), replay.late("both")),
        ("waiting for `days` to complete 2026-01-05", 0)
    );
    assert_eq!(
        [
            replay.tick(at("2026-01-06") + 30 * MINUTE),
            replay.publish("days")
        ],
        ["days 2026-01-05", "both 2026-01-05"]
    );
    assert_eq!(replay.publish("both"), "");

    // A backfill of one writer is enough, and the first day does not wait for the second one.
    replay.trigger("days", "2026-01-01", &[]);
    replay.trigger("days", "2026-01-02", &[]);
    assert_eq!(
        ["days", "both", "days"].map(|name| replay.publish(name)),
        ["both 2026-01-01", "", "both 2026-01-02"]
    );
    assert!(replay.active[0].repeat && !replay.active[0].force);
}

#[test]
fn a_restored_cluster_runs_its_readers_without_forcing_them() {
    let scenarios: [Scenario<'_>; 3] = [
        ("load", cron("0 6 * * *", "UTC"), "day", &[]),
        ("days", after_inputs(), "day", &["load"]),
        ("sum", after_inputs(), "", &["days"]),
    ];
    let mut replay = Replay::new(at("2026-01-05T12"), &scenarios);

    let now = at("2026-01-06T12");
    for name in ["days", "sum"] {
        let state = replay.states.get_mut(name).unwrap();
        state.assume_published(&replay.deployment.scenarios[name], now);
    }

    // The run finds that its day is already loaded, and publishes nothing.
    assert_eq!(replay.tick(now), "load 2026-01-05");
    replay.end("load", run::State::Succeeded, "");
    assert_eq!(replay.tick(now + MINUTE), "days, days 2026-01-05");
    assert!(replay.active.iter().all(|run| !run.repeat));

    assert_eq!(
        ["days", "days"].map(|name| replay.publish(name)),
        ["", "sum"]
    );
}

#[test]
fn a_restore_does_not_continue_a_backfill_of_the_distant_past() {
    let scenarios: [Scenario<'_>; 2] = [
        ("load", cron("0 6 * * *", "UTC"), "day", &[]),
        ("days", after_inputs(), "day", &["load"]),
    ];
    let now = at("2026-01-05T12");
    let mut replay = Replay::new(now, &scenarios);

    let state = replay.states.get_mut("days").unwrap();
    state.started(now, now, "2013-01-04".to_owned());
    state.assume_published(&replay.deployment.scenarios["days"], now);

    assert_eq!(replay.tick(now + MINUTE), "days");
}

#[test]
fn the_intervals_that_a_run_finds_stale_are_reloaded_once() {
    let scenarios: [Scenario<'_>; 3] = [
        ("load", cron("0 6 * * *", "UTC"), "day", &[]),
        ("days", after_inputs(), "day", &["load"]),
        ("sum", after_inputs(), "", &["days"]),
    ];
    let mut replay = Replay::new(at("2026-01-05"), &scenarios);
    let report = |replay: &mut Replay, scenario: &str| {
        let run = replay
            .active
            .iter_mut()
            .find(|run| run.scenario == scenario);
        run.unwrap().stale_intervals = vec!["2026-01-02".to_owned()];
        replay.publish(scenario)
    };

    replay.tick(at("2026-01-05T06"));
    assert_eq!(replay.publish("load"), "days 2026-01-04");
    assert_eq!(report(&mut replay, "days"), "days 2026-01-02");
    assert!(!replay.active[0].repeat);
    assert_eq!(report(&mut replay, "days"), "sum");
    assert_eq!(replay.publish("sum"), "");

    // A cron schedule does not wait for its next time.
    assert_eq!(replay.tick(at("2026-01-06T06")), "load 2026-01-05");
    assert_eq!(
        report(&mut replay, "load"),
        "load 2026-01-02, days 2026-01-05"
    );
}
