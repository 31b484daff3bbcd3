//! The tables that a stream joins, and those that it writes.

use super::log::Topic;
use super::{
    EVENT, SINKS, arrive, event, fixture, lines, options, pipeline, quarantined, with_logs,
};
use runi_connectors::delta::MaintenanceTask;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, StreamMode, StreamRunner, run};
use std::time::Duration;
use test_support::number;

const TABLE: &str = r#"@sink(type=delta, path="out/table", mode=append)"#;

#[test]
fn the_invalid_rows_of_a_joined_table_are_quarantined_once_for_each_content() {
    let known = r#"@source(type=json, path="others/known.jsonl", contract=Event) as known"#;
    let fixture = fixture(&[
        known,
        "@step(name=Join)\n  @do select e.id from events e join known k on e.who = k.who",
        SINKS,
    ]);
    for (at, (amount, expected)) in [(-1, 2), (-1, 2), (-2, 4)].into_iter().enumerate() {
        fixture.write(
            "others/known.jsonl",
            format!(
                "{}\n{}\n{{broken\n",
                event(1, "ann", 0, 1),
                event(2, "bob", 0, amount)
            ),
        );
        arrive(&fixture, &at.to_string(), &[1]);
        fixture.run_all().succeeds();
        assert_eq!(quarantined(&fixture, "out/invalid").len(), expected);
    }
}

#[test]
fn a_directory_follows_a_renamed_scenario_and_leaves_its_old_name_free() {
    let fixture = fixture(&[SINKS]);
    arrive(&fixture, "a", &[1, 2]);
    fixture.run_all().succeeds();

    fixture.replace("features/stream.dsl", "Scenario: Stream", "Scenario: Other");
    arrive(&fixture, "b", &[3]);
    fixture.run_all().succeeds();
    assert_eq!(lines(&fixture, "out/rows").len(), 3);

    let reused = super::scenario("Stream", &[SINKS]).replace("events/", "others/");
    fixture.write("features/z.dsl", format!("Feature: Reused\n\n{reused}"));
    fixture.write("others/a.jsonl", event(9, "bob", 9, 1) + "\n");
    fixture.run_all().succeeds();
    assert_eq!(lines(&fixture, "out/rows").len(), 4);
}

#[test]
fn a_directory_rejects_a_renamed_workspace_and_files_without_their_checkpoint() {
    let fixture = fixture(&[SINKS]);
    for (name, second) in [("a", 1), ("b", 2)] {
        arrive(&fixture, name, &[second]);
        fixture.run_all().succeeds();
    }

    let renamed = RunOptions::new(fixture.root(), "renamed", file_connectors());
    let error = run(&pipeline(&fixture), &renamed).error.unwrap();
    assert_eq!(error.code(), "E0841", "{error}");

    std::fs::remove_dir_all(fixture.path("out/rows/_runi")).unwrap();
    fixture.run_all().fails().errors_contain(&["E0841"]);
    assert_eq!(lines(&fixture, "out/rows").len(), 2);
}

#[test]
fn a_batch_is_not_replaced_if_its_files_are_gone() {
    let fixture = fixture(&[TABLE]);
    arrive(&fixture, "a", &[1, 2]);
    fixture.run_all().succeeds();
    std::fs::rename(fixture.path("events/a.jsonl"), fixture.path("a.jsonl")).unwrap();
    fixture.replace(
        "features/stream.dsl",
        TABLE,
        &format!("{TABLE}\n  {}", TABLE.replace("table", "second")),
    );
    fixture
        .run_all()
        .fails()
        .errors_contain(&["E1801", "`events/a.jsonl` is gone"]);
    std::fs::rename(fixture.path("a.jsonl"), fixture.path("events/a.jsonl")).unwrap();
    fixture.run_all().succeeds();
    assert_eq!(
        (
            fixture.table("out/table").len(),
            fixture.table("out/second").len()
        ),
        (2, 2)
    );
}

#[test]
fn a_first_batch_is_not_replaced_after_the_log_has_deleted_it() {
    let (fixture, topic) = (fixture(&[TABLE]), Topic::default());
    let step = || {
        StreamRunner::new(
            &with_logs(&fixture),
            options(&fixture, &topic, &Topic::default()),
            StreamMode::CatchUp,
        )
        .step(Duration::ZERO, &mut |_| {})
    };
    topic.add(0, [1, 2].map(|id| event(id, "ann", id, 1)));
    assert!(step().unwrap().error.is_none());
    fixture.replace(
        "features/stream.dsl",
        TABLE,
        &format!("{TABLE}\n  {}", TABLE.replace("table", "second")),
    );
    topic.partitions.lock().unwrap().get_mut(&0).unwrap().0 = 1;
    assert_eq!(step().unwrap().error.unwrap().code(), "E1801");
    assert_eq!(fixture.table("out/table").len(), 2);
}

#[test]
fn the_time_of_a_file_cannot_be_the_event_time() {
    let fixture = fixture(&["@window(1m, on=at)", SINKS]);
    fixture.assert_accepted();
    fixture.replace(
        "features/stream.dsl",
        "stream=true",
        "stream=true, file_modified=at",
    );
    fixture.assert_rejected(&["E0222", "the time of a file can change"]);
}

#[test]
fn a_merge_keeps_the_newest_row_of_all_batches() {
    let sink = r#"@sink(type=delta, path="out/table", mode=merge, contract=Newest)"#;
    let fixture = fixture(&[
        "@step(name=Columns)\n  @do select id, who, at, amount from events",
        sink,
    ]);
    fixture.write(
        "contracts/newest.contract",
        EVENT.replace(
            "Event",
            "Newest\n  @key(who, duplicates=keep_last, order=at)",
        ),
    );
    for (name, seconds, newest) in [("a", [5, 1], 5.0), ("b", [2, 3], 5.0), ("c", [9, 7], 9.0)] {
        arrive(&fixture, name, &seconds);
        fixture.run_all().succeeds();
        assert_eq!(
            fixture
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
    let fixture = fixture(&["@window(1m, on=at)", SINKS]);
    fixture.write(
        "contracts/event.contract",
        EVENT.replace("Event", "Event\n  @freshness(1h, on=at)"),
    );
    arrive(&fixture, "a", &[1, 2]);

    let open = fixture.run_all().succeeds();
    assert!(open.records[0].verdicts.is_empty());

    let closed = fixture.request().close().run().succeeds();
    assert_eq!(closed.records[0].verdicts.len(), 1);
}

#[test]
fn a_table_gets_log_checkpoints_and_loses_old_stream_checkpoints() {
    let (fixture, topic) = (fixture(&[TABLE]), Topic::default());
    let pipeline = with_logs(&fixture);
    let mut stream = StreamRunner::new(
        &pipeline,
        options(&fixture, &topic, &Topic::default()),
        StreamMode::Continuous,
    );
    for id in 0..22 {
        // It also deletes those of the process before.
        if id == 10 || id == 21 {
            stream = StreamRunner::new(
                &pipeline,
                options(&fixture, &topic, &Topic::default()),
                StreamMode::Continuous,
            );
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
        fixture
            .contents("out/table")
            .keys()
            .filter(|name| name.contains(part))
            .count()
    };
    assert_eq!(
        (
            fixture.table("out/table").len(),
            count("state-"),
            count(".checkpoint.")
        ),
        (22, 20, 2)
    );
    fixture.assert_maintenance_fails(
        "out/table",
        MaintenanceTask::Restore(1),
        &["what had been loaded at version 1"],
    );
}

#[test]
fn a_topic_that_was_created_again_is_not_resumed_at_its_old_offsets() {
    let (fixture, topic) = (fixture(&[TABLE]), Topic::default());
    let pipeline = with_logs(&fixture);
    let mut options = options(&fixture, &topic, &Topic::default());
    let send = |ids: std::ops::Range<u64>| topic.add(0, ids.map(|id| event(id, "ann", 0, 1)));
    send(0..2);
    assert!(run(&pipeline, &options).error.is_none());

    topic.partitions.lock().unwrap().clear();
    send(100..104);
    assert_eq!(run(&pipeline, &options).error.unwrap().code(), "E1801");

    options.stream.accepts_gaps = true;
    assert!(run(&pipeline, &options).error.is_none());
    assert_eq!(fixture.table("out/table").len(), 6);
}
