//! Tests intervals and windows of local days.

use crate::run::support::Fixture;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, run};
use test_support::number;

/// In New York, 8 March has 23 hours, and the second to the fourth row.
const EVENTS: &str = "at
2026-03-08T04:59:59Z
2026-03-08T05:00:00Z
2026-03-09T01:00:00Z
2026-03-09T03:59:59Z
2026-03-09T04:00:00Z
";

/// A scenario with one `select` over `events`, whose column `at` has this `zone`.
fn fixture(zone: &str, source: &str, tag: &str, select: &str, mode: &str) -> Fixture {
    let contract = format!("Contract: Event\n  at  timestamp({zone})  @required\n");
    let feature = format!(
        "Feature: Events

Scenario: Count
  @source(type=csv, path=\"in/*.csv\", contract=Event{source}) as events
  {tag}
  @step(name=Counted)
    @do {select}
  @sink(type=delta, path=\"out/days\", mode={mode})
"
    );
    Fixture::new(&[
        ("contracts/event.contract", contract.as_str()),
        ("features/events.dsl", feature.as_str()),
        ("in/1.csv", EVENTS),
    ])
}

/// Runs the scenario, and returns its column `n` in the order of `day`.
fn counts(fixture: &Fixture, interval: Option<&str>) -> Vec<u64> {
    let mut pipeline = fixture.pipelines().remove(0);
    if let Some(interval) = interval {
        pipeline = pipeline.during(interval.parse().unwrap());
    }
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.stream.closes = true;
    let outcome = run(&pipeline, &options);
    assert!(outcome.error.is_none(), "{outcome:#?}");

    let mut rows = fixture.table("out/days");
    rows.sort_by_key(|row| row["day"].clone());
    rows.iter()
        .map(|row| number(row, "n").unwrap() as u64)
        .collect()
}

#[test]
fn the_bounds_of_an_interval_are_midnights_in_its_zone() {
    let select = "select cast(at_time_zone(at, 'America/New_York') as date) as day, count(*) as n \
                  from events where at >= $start and at < $end group by 1";
    let tag = "@interval(day, zone=\"America/New_York\")";

    for zone in ["UTC", "America/New_York", "Asia/Tokyo"] {
        let fixture = fixture(zone, "", tag, select, "append");
        assert_eq!(counts(&fixture, Some("2026-03-08")), [3], "{zone}");
    }
}

#[test]
fn windows_of_days_start_at_local_midnight() {
    let select = "select cast(window_start as date) as day, count(*) as n from events \
                  group by window_start";

    for (zone, tag, expected) in [
        ("America/New_York", "@window(1d, on=at)", &[1, 3, 1][..]),
        (
            "America/New_York",
            "@window(1d, on=at, zone=UTC)",
            &[2, 3][..],
        ),
        (
            "UTC",
            "@window(sliding=2d, every=1d, on=at, zone=America/New_York)",
            &[1, 4, 4, 1][..],
        ),
    ] {
        for (source, mode) in [("", "overwrite"), (", stream=true", "append")] {
            let fixture = fixture(zone, source, tag, select, mode);
            assert_eq!(counts(&fixture, None), expected, "{tag}{source}");
        }
    }
}

#[test]
fn a_zone_needs_days() {
    for (tag, message) in [
        (
            "@interval(hour, zone=Asia/Tokyo)",
            "only for days and months",
        ),
        (
            "@window(1h, on=at, zone=Asia/Tokyo)",
            "windows of whole days",
        ),
    ] {
        fixture("UTC", "", tag, "select * from events", "append").assert_rejected(&[message]);
    }
}
