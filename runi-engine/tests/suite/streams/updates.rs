//! `late=update`: late rows change windows that are written.

use super::log::{Disk, DiskSink, Topic};
use super::{COUNT, OTHERS, arrive, event, fixture, options, with_logs};
use crate::run::support::Fixture;
use runi_engine::run::run;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use test_support::number;

const WINDOW: &str = "@window(1m, on=at, idle=0s, late=update, lateness=2m)";
const TABLE: &str = r#"@sink(type=delta, path="out/table", mode=replace, by=window_start)"#;

/// The column `n`, in the order of the windows.
fn counts(fixture: &Fixture, table: &str) -> Vec<u64> {
    let mut rows = fixture.table(table);
    rows.sort_by_key(|row| row["window_start"].clone());
    rows.iter()
        .map(|row| number(row, "n").unwrap() as u64)
        .collect()
}

#[test]
fn a_window_of_a_lost_attempt_is_removed_if_its_row_is_too_late_now() {
    let (fixture, topic, disk) = (
        fixture(&[WINDOW, COUNT, TABLE, &TABLE.replace("table", "second")]),
        Topic::default(),
        Arc::new(Disk(1.into())),
    );
    let (pipeline, mut options) = (
        with_logs(&fixture),
        options(&fixture, &topic, &Topic::default()),
    );
    options.connectors = options
        .connectors
        .map_sinks(|sink| Arc::new(DiskSink(Arc::clone(&disk), sink)));
    topic.add(
        0,
        [300, 301, 10].map(|second| event(second, "ann", second, 1)),
    );
    assert!(run(&pipeline, &options).error.is_some());
    assert_eq!(counts(&fixture, "out/table"), [1]);
    std::fs::remove_dir_all(fixture.path(".runi")).unwrap();
    disk.0.store(usize::MAX, Relaxed);
    (options.stream.batch_records, options.stream.closes) = (2, true);
    assert_eq!(run(&pipeline, &options).record.stream.unwrap().late, 1);
    assert_eq!(
        [
            counts(&fixture, "out/table"),
            counts(&fixture, "out/second")
        ],
        [[2], [2]]
    );
}

#[test]
fn a_late_partner_updates_the_window_that_it_joins() {
    let step = "@step(name=Pairs)\n  @do select window_start, count(b.id) as n from events a left join others b \
                on b.at between a.at and a.at + interval '30 seconds' group by 1";
    let (fixture, events, others) = (
        fixture(&[OTHERS, WINDOW, step, TABLE]),
        Topic::default(),
        Topic::default(),
    );
    let (pipeline, options) = (with_logs(&fixture), options(&fixture, &events, &others));
    events.add(0, [50, 100].map(|second| event(second, "ann", second, 1)));
    for (second, expected) in [(55, 1), (70, 2)] {
        others.add(0, [event(second, "bob", second, 1)]);
        assert!(run(&pipeline, &options).error.is_none());
        assert_eq!(counts(&fixture, "out/table"), [expected]);
    }
}

#[test]
fn check_names_the_mode_that_can_replace_a_window() {
    let fixture = fixture(&[
        WINDOW,
        COUNT,
        r#"@sink(type=parquet, path="out/rows", mode=append)"#,
    ]);
    fixture.assert_rejected(&["E0221", "`type=delta`", "`mode=replace, by=window_start`"]);
}

#[test]
fn a_window_keeps_its_result_if_all_of_its_records_are_gone() {
    let fixture = fixture(&[WINDOW, COUNT, TABLE]);
    arrive(&fixture, "gone", &[1, 2, 61]);
    arrive(&fixture, "kept", &[62, 121]);
    fixture.run_all().succeeds();
    std::fs::remove_file(fixture.path("events/gone.jsonl")).unwrap();
    fixture.request().accept_gaps().close().run().succeeds();
    assert_eq!(counts(&fixture, "out/table"), [2, 1, 1]);
}

#[test]
fn windows_can_be_finer_than_their_column() {
    let fixture = Fixture::new(&[]);
    fixture.write(
        "contracts/tick.contract",
        "Contract: Tick\n  at  timestamp(UTC, s)  @required\n",
    );
    fixture.write("in.csv", "at\n1970-01-01T00:00:02Z\n");
    for window in ["1500ms", "sliding=1500ms, every=1500ms"] {
        let source =
            "Feature: F\nScenario: S\n  @source(type=csv, path=\"in.csv\", contract=Tick) as ticks";
        fixture.write(
            "features/f.dsl",
            format!("{source}\n  @window({window}, on=at)\n  @sink(type=csv, path=\"out.csv\")\n"),
        );
        fixture.run_all().succeeds();
        assert!(
            fixture.text("out.csv").contains(",1970-01-01T00:00:01.5"),
            "{}",
            fixture.text("out.csv")
        );
    }
}
