//! `late=update`: late rows change windows that are written.

use super::commands::arrive;
use super::log::{Disk, DiskSink, Topic};
use super::{COUNT, INVALID, OTHERS, event, options, quarantined, space, with_logs};
use crate::support::{Space, number};
use runi_engine::run::run;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const WINDOW: &str = "@window(1m, on=at, idle=0s, late=update, lateness=2m)";
const TABLE: &str = r#"@sink(type=delta, path="out/table", mode=replace, by=window_start)"#;

const SHOW: &str = r#"Feature: Show

Scenario: Show
  @source(type=sqlite, path="out/shop.db", table=counts, contract=Count) as counts
  @sink(type=csv, path="out/shown.csv")
"#;

/// The column `n`, in the order of the windows.
fn counts(space: &Space, table: &str) -> Vec<u64> {
    let mut rows = space.table(table);
    rows.sort_by_key(|row| row["window_start"].clone());
    rows.iter()
        .map(|row| number(row, "n").unwrap() as u64)
        .collect()
}

#[test]
#[cfg_attr(not(feature = "sqlite"), ignore = "needs the sqlite feature")]
fn late_rows_replace_their_windows_until_these_are_final() {
    let database = r#"@sink(type=sqlite, path="out/shop.db", table=counts, contract=Count, mode=replace, by=window_start)"#;
    let space = space(&[
        WINDOW,
        &format!("{COUNT} having count(*) <> 3"),
        TABLE,
        database,
        INVALID,
    ]);
    space.write(
        "contracts/count.contract",
        "Contract: Count\n  @key(window_start)\n  window_start  timestamp(UTC)  @required\n  n  int64  @required\n",
    );
    space.replace(
        "contracts/event.contract",
        "Contract: Event\n",
        "Contract: Event\n  @key(id, at, duplicates=keep_first)\n",
    );
    space.write("features/show.dsl", SHOW);
    // The seconds of the new events, then the counts and the number of quarantined rows.
    let steps: [(&[u64], &[u64], usize); 5] = [
        (&[1, 61, 121], &[1, 1], 0),
        (&[1, 2], &[2, 1], 0),
        (&[3, 62], &[2], 0),
        (&[4, 181], &[4, 2, 1], 1),
        (&[5, 63], &[4, 1], 2),
    ];
    let mut runs = Vec::new();
    for (at, (seconds, expected, invalid)) in steps.into_iter().enumerate() {
        arrive(&space, &at.to_string(), seconds);
        runs.extend(space.runi(&["run", "--format", "json"]).exits(0).runs());
        assert_eq!(
            [counts(&space, "out/table"), counts(&space, "out/shown.csv")],
            [expected, expected],
            "step {at}"
        );
        assert_eq!(
            quarantined(&space, "out/invalid").len(),
            invalid,
            "step {at}"
        );
    }
    let files = space.contents("out/table");
    space.runi(&["run", "stream"]).exits(0);
    assert_eq!(space.contents("out/table"), files);

    let feature = space.text("features/stream.dsl");
    space.replace("features/stream.dsl", ", late=update, lateness=2m", "");
    space
        .runi(&["run", "stream"])
        .exits(1)
        .stderr_has(&["E1802", "`late=update`"]);
    space.write("features/stream.dsl", feature);

    runs.extend(
        space
            .runi(&["run", "stream", "--close", "--format", "json"])
            .exits(0)
            .runs(),
    );
    assert_eq!(counts(&space, "out/table"), [4, 1, 1]);
    let stages = runs
        .iter()
        .flat_map(|run| run["stages"].as_array().unwrap())
        .filter(|stage| stage["name"] == "events");
    let sum = |count: &str| {
        stages
            .clone()
            .map(|stage| stage[count].as_u64().unwrap())
            .sum::<u64>()
    };
    assert_eq!((sum("in"), sum("quarantined")), (10, 1));
}

#[test]
fn a_window_of_a_lost_attempt_is_removed_if_its_row_is_too_late_now() {
    let (space, topic, disk) = (
        space(&[WINDOW, COUNT, TABLE, &TABLE.replace("table", "second")]),
        Topic::default(),
        Arc::new(Disk(1.into())),
    );
    let (pipeline, mut options) = (
        with_logs(&space),
        options(&space, &topic, &Topic::default()),
    );
    options.connectors = options
        .connectors
        .map_sinks(|sink| Arc::new(DiskSink(Arc::clone(&disk), sink)));
    topic.add(
        0,
        [300, 301, 10].map(|second| event(second, "ann", second, 1)),
    );
    assert!(run(&pipeline, &options).error.is_some());
    assert_eq!(counts(&space, "out/table"), [1]);
    std::fs::remove_dir_all(space.path(".runi")).unwrap();
    disk.0.store(usize::MAX, Relaxed);
    (options.stream.batch_records, options.stream.closes) = (2, true);
    assert_eq!(run(&pipeline, &options).record.stream.unwrap().late, 1);
    assert_eq!(
        [counts(&space, "out/table"), counts(&space, "out/second")],
        [[2], [2]]
    );
}

#[test]
fn a_late_partner_updates_the_window_that_it_joins() {
    let step = "@step(name=Pairs)\n  @do select window_start, count(b.id) as n from events a left join others b \
                on b.at between a.at and a.at + interval '30 seconds' group by 1";
    let (space, events, others) = (
        space(&[OTHERS, WINDOW, step, TABLE]),
        Topic::default(),
        Topic::default(),
    );
    let (pipeline, options) = (with_logs(&space), options(&space, &events, &others));
    events.add(0, [50, 100].map(|second| event(second, "ann", second, 1)));
    for (second, expected) in [(55, 1), (70, 2)] {
        others.add(0, [event(second, "bob", second, 1)]);
        assert!(run(&pipeline, &options).error.is_none());
        assert_eq!(counts(&space, "out/table"), [expected]);
    }
}

#[test]
fn check_names_the_mode_that_can_replace_a_window() {
    let space = space(&[
        WINDOW,
        COUNT,
        r#"@sink(type=parquet, path="out/rows", mode=append)"#,
    ]);
    space.runi(&["check"]).exits(1).stderr_has(&[
        "E0221",
        "`type=delta`",
        "`mode=replace, by=window_start`",
    ]);
}

#[test]
fn a_window_keeps_its_result_if_all_of_its_records_are_gone() {
    let space = space(&[WINDOW, COUNT, TABLE]);
    arrive(&space, "gone", &[1, 2, 61]);
    arrive(&space, "kept", &[62, 121]);
    space.runi(&["run"]).exits(0);
    std::fs::remove_file(space.path("events/gone.jsonl")).unwrap();
    space.runi(&["run", "--accept-gaps", "--close"]).exits(0);
    assert_eq!(counts(&space, "out/table"), [2, 1, 1]);
}

#[test]
fn windows_can_be_finer_than_their_column() {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"fine\"\n");
    space.write(
        "contracts/tick.contract",
        "Contract: Tick\n  at  timestamp(UTC, s)  @required\n",
    );
    space.write("in.csv", "at\n1970-01-01T00:00:02Z\n");
    for window in ["1500ms", "sliding=1500ms, every=1500ms"] {
        let source =
            "Feature: F\nScenario: S\n  @source(type=csv, path=\"in.csv\", contract=Tick) as ticks";
        space.write(
            "features/f.dsl",
            format!("{source}\n  @window({window}, on=at)\n  @sink(type=csv, path=\"out.csv\")\n"),
        );
        space.runi(&["run"]).exits(0);
        assert!(
            space.text("out.csv").contains(",1970-01-01T00:00:01.5"),
            "{}",
            space.text("out.csv")
        );
    }
}
