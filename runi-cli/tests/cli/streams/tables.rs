//! The tables that a stream joins, and those that it writes.

use super::commands::arrive;
use super::log::Topic;
use super::{EVENT, SINKS, event, options, quarantined, space, with_logs};
use crate::support::number;
use runi_engine::run::StreamRunner;
use std::time::Duration;

const TABLE: &str = r#"@sink(type=delta, path="out/table", mode=append)"#;

#[test]
fn the_invalid_rows_of_a_joined_table_are_quarantined_once_for_each_content() {
    let known = r#"@source(type=json, path="others/known.jsonl", contract=Event) as known"#;
    let space = space(&[
        known,
        "@step(name=Join)\n  @do select e.id from events e join known k on e.who = k.who",
        SINKS,
    ]);
    for (at, (amount, expected)) in [(-1, 2), (-1, 2), (-2, 4)].into_iter().enumerate() {
        space.write(
            "others/known.jsonl",
            format!(
                "{}\n{}\n{{broken\n",
                event(1, "ann", 0, 1),
                event(2, "bob", 0, amount)
            ),
        );
        arrive(&space, &at.to_string(), &[1]);
        space.runi(&["run"]).exits(0);
        assert_eq!(quarantined(&space, "out/invalid").len(), expected);
    }
}

#[test]
fn a_batch_is_not_replaced_if_its_files_are_gone() {
    let space = space(&[TABLE]);
    arrive(&space, "a", &[1, 2]);
    space.runi(&["run"]).exits(0);
    std::fs::rename(space.path("events/a.jsonl"), space.path("a.jsonl")).unwrap();
    space.replace(
        "features/stream.dsl",
        TABLE,
        &format!("{TABLE}\n  {}", TABLE.replace("table", "second")),
    );
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["E1801", "`events/a.jsonl` is gone"]);
    std::fs::rename(space.path("a.jsonl"), space.path("events/a.jsonl")).unwrap();
    space.runi(&["run"]).exits(0);
    assert_eq!(
        (
            space.table("out/table").len(),
            space.table("out/second").len()
        ),
        (2, 2)
    );
}

#[test]
fn a_first_batch_is_not_replaced_after_the_log_has_deleted_it() {
    let (space, topic) = (space(&[TABLE]), Topic::default());
    let step = || {
        StreamRunner::new(
            &with_logs(&space),
            options(&space, &topic, &Topic::default()),
            false,
        )
        .step(Duration::ZERO, &mut |_| {})
    };
    topic.add(0, [1, 2].map(|id| event(id, "ann", id, 1)));
    assert!(step().unwrap().error.is_none());
    space.replace(
        "features/stream.dsl",
        TABLE,
        &format!("{TABLE}\n  {}", TABLE.replace("table", "second")),
    );
    topic.partitions.lock().unwrap().get_mut(&0).unwrap().0 = 1;
    assert_eq!(step().unwrap().error.unwrap().code(), "E1801");
    assert_eq!(space.table("out/table").len(), 2);
}

#[test]
#[cfg_attr(not(feature = "sqlite"), ignore = "needs the sqlite feature")]
fn a_renamed_stream_does_not_add_its_rows_again() {
    for sink in [
        TABLE,
        r#"@sink(type=json, path="out/table", mode=append)"#,
        r#"@sink(type=sqlite, path="out/a.db", table=t, mode=append)"#,
    ] {
        let space = space(&[sink]);
        arrive(&space, "a", &[1, 2]);
        space.runi(&["run"]).exits(0);
        space.replace("features/stream.dsl", "Scenario: Stream", "Scenario: Other");
        space
            .runi(&["run"])
            .exits(1)
            .stderr_has(&["E1802", "`Stream`"]);
        std::fs::remove_dir_all(space.path("out")).unwrap();
        space.runi(&["run"]).exits(0);
    }
}

#[test]
fn the_time_of_a_file_cannot_be_the_event_time() {
    let space = space(&["@window(1m, on=at)", SINKS]);
    space.runi(&["check"]).exits(0);
    space.replace(
        "features/stream.dsl",
        "stream=true",
        "stream=true, file_modified=at",
    );
    space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&["E0222", "the time of a file can change"]);
}

#[test]
fn a_merge_keeps_the_newest_row_of_all_batches() {
    let sink = r#"@sink(type=delta, path="out/table", mode=merge, contract=Newest)"#;
    let space = space(&[
        "@step(name=Columns)\n  @do select id, who, at, amount from events",
        sink,
    ]);
    space.write(
        "contracts/newest.contract",
        EVENT.replace(
            "Event",
            "Newest\n  @key(who, duplicates=keep_last, order=at)",
        ),
    );
    for (name, seconds, newest) in [("a", [5, 1], 5.0), ("b", [2, 3], 5.0), ("c", [9, 7], 9.0)] {
        arrive(&space, name, &seconds);
        space.runi(&["run"]).exits(0);
        assert_eq!(
            space
                .table("out/table")
                .iter()
                .map(|row| number(row, "id"))
                .collect::<Vec<_>>(),
            [Some(newest)]
        );
    }
}

#[test]
fn a_batch_whose_rows_all_wait_is_not_stale() {
    let space = space(&["@window(1m, on=at)", SINKS]);
    space.write(
        "contracts/event.contract",
        EVENT.replace("Event", "Event\n  @freshness(1h, on=at)"),
    );
    arrive(&space, "a", &[1, 2]);
    let verdicts = |args: &[&str]| {
        space.runi(args).exits(0).runs()[0]["verdicts"]
            .as_array()
            .map_or(0, Vec::len)
    };
    assert_eq!(
        (
            verdicts(&["run", "--format", "json"]),
            verdicts(&["run", "--close", "--format", "json"])
        ),
        (0, 1)
    );
}

#[test]
fn a_table_gets_checkpoints_and_loses_old_positions() {
    let (space, topic) = (space(&[TABLE]), Topic::default());
    let pipeline = with_logs(&space);
    let mut stream = StreamRunner::new(&pipeline, options(&space, &topic, &Topic::default()), true);
    for id in 0..22 {
        // It also deletes those of the process before.
        if id == 10 || id == 21 {
            stream = StreamRunner::new(&pipeline, options(&space, &topic, &Topic::default()), true);
        }
        topic.add(0, [event(id, "ann", id, 1)]);
        assert!(
            stream
                .step(Duration::ZERO, &mut |_| {})
                .unwrap()
                .error
                .is_none()
        );
    }
    let count = |part: &str| {
        space
            .files("out/table")
            .iter()
            .filter(|name| name.contains(part))
            .count()
    };
    assert_eq!(
        (
            space.table("out/table").len(),
            count("position-"),
            count(".checkpoint.")
        ),
        (22, 20, 2)
    );
    space
        .runi(&["table", "restore", "out/table", "--to", "1"])
        .exits(1)
        .stderr_has(&["what had been read at version 1"]);
}
