//! Automatic maintenance of the Delta tables of a long-running stream.

use super::log::Topic;
use super::{EVENT, arrive, event, fixture, options, with_logs};
use crate::run::support::Fixture;
use arrow::array::Array;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use runi_connectors::delta::MaintenanceTask;
use runi_engine::run::{RunOptions, StreamMode, StreamRunner};
use runi_io::connector::{PublishedContent, RunOutput};
use runi_model::ir::{DataLocation, StorageFormat};
use std::fs::File;
use std::time::{Duration, SystemTime};
use test_support::number;

const ADDED: &str = r#"@sink(type=delta, path="out/added", mode=append)"#;
const MERGED: &str = r#"@sink(type=delta, path="out/merged", mode=merge, contract=Newest, deletion_vectors=true, time_travel=1d)"#;

/// The sorted IDs in a table, as a scenario of another workspace reads them.
fn ids(fixture: &Fixture, table: &str) -> Vec<u64> {
    let reader = Fixture::new(&[("contracts/event.contract", EVENT)]);
    let source = format!("@source(type=delta, path=\"{table}\", contract=Event) as events");
    reader.write(
        "features/stream.dsl",
        format!("Feature: F\n\nScenario: Copy\n  {source}\n  @sink(type=csv, path=\"ids.csv\")\n"),
    );
    for (name, bytes) in fixture.contents(table) {
        reader.write(&name, bytes);
    }
    reader.run_all().succeeds();
    let mut ids: Vec<u64> = reader
        .table("ids.csv")
        .iter()
        .map(|row| number(row, "id").unwrap() as u64)
        .collect();
    ids.sort_unstable();
    ids
}

fn count(fixture: &Fixture, table: &str, part: &str) -> usize {
    fixture
        .contents(table)
        .keys()
        .filter(|name| name.contains(part))
        .count()
}

fn entry(table: &str, version: u64) -> String {
    format!("{table}/_delta_log/{version:020}.json")
}

fn age_log(fixture: &Fixture, table: &str, hours: u64) {
    for file in std::fs::read_dir(fixture.path(&format!("{table}/_delta_log"))).unwrap() {
        File::open(file.unwrap().path())
            .unwrap()
            .set_modified(SystemTime::now() - Duration::from_secs(hours * 3600))
            .unwrap();
    }
}

fn often(fixture: &Fixture, topic: &Topic) -> RunOptions {
    let mut options = options(fixture, topic, &Topic::default());
    options.stream.maintenance_interval = 10;
    options
}

fn step(stream: &mut StreamRunner<'_>, topic: &Topic, id: u64, key: u64) {
    topic.add(0, [event(id, &format!("user {key}"), id, 1)]);
    assert!(
        stream
            .step(Duration::ZERO, &mut |_| {})
            .unwrap()
            .error
            .is_none()
    );
}

#[test]
fn a_run_publishes_the_version_of_its_compaction() {
    let step_line = "@step(name=Columns)\n  @do select id, who, at, amount from events";
    let (fixture, topic) = (fixture(&[step_line, ADDED]), Topic::default());
    let pipeline = with_logs(&fixture);
    let options = often(&fixture, &topic);

    let mut last = None;
    for id in 0..10 {
        topic.add(0, [event(id, "user", id, 1)]);
        let mut stream = StreamRunner::new(&pipeline, options.clone(), StreamMode::CatchUp);
        last = stream.step(Duration::ZERO, &mut |_| {});
    }
    assert!(fixture.text(&entry("out/added", 10)).contains("OPTIMIZE"));

    let record = last.unwrap().record;
    let location = DataLocation::new("out/added", StorageFormat::Delta);
    let connector = options.connectors.get(&location).unwrap();
    let content = connector.describer().unwrap().describe(&RunOutput {
        root: &options.root,
        location: &location,
        run_id: &record.run_id,
        digest: Some(record.outputs[0].digest.as_str()),
    });
    let Ok(PublishedContent::Found(manifest)) = &content else {
        panic!("{content:?}");
    };
    assert_eq!(manifest.table().unwrap().version, 10);
}

#[test]
fn old_versions_are_deleted_with_the_files_that_only_they_need() {
    let (fixture, topic) = (
        fixture(&[
            "@step(name=Columns)\n  @do select id, who, at, amount from events",
            ADDED,
            MERGED,
        ]),
        Topic::default(),
    );
    fixture.write(
        "contracts/newest.contract",
        EVENT.replace(
            "Event",
            "Newest\n  @key(who, duplicates=keep_last, order=at)",
        ),
    );
    let pipeline = with_logs(&fixture);
    let is_update = |id: u64| id == 12 || id == 15;
    for id in 0..20 {
        for table in ["out/added", "out/merged"].into_iter().filter(|_| id == 1) {
            fixture.replace(
                &entry(table, 0),
                r#""configuration":{"#,
                r#""configuration":{"delta.checkpointInterval":"10","#,
            );
        }
        if id == 19 {
            // Only the second table keeps less than this.
            ["out/added", "out/merged"]
                .iter()
                .for_each(|table| age_log(&fixture, table, 25));
        }
        let mut stream = StreamRunner::new(&pipeline, often(&fixture, &topic), StreamMode::CatchUp);
        step(
            &mut stream,
            &topic,
            id,
            if is_update(id) { id - 10 } else { id },
        );
    }
    assert!(
        fixture
            .text(&entry("out/added", 0))
            .contains(r#""delta.logRetentionDuration":"interval 604800 seconds""#)
    );
    assert_eq!(
        (
            count(&fixture, "out/added", "part-"),
            ids(&fixture, "out/added")
        ),
        (22, (0..20).collect())
    );
    assert!(!fixture.exists(&entry("out/merged", 18)) && fixture.exists(&entry("out/merged", 19)));
    assert_eq!(
        [".checkpoint.", "deletion_vector_", "part-", "state-"].map(|part| count(
            &fixture,
            "out/merged",
            part
        )),
        [1, 1, 12, 2]
    );
    let rows = |end: u64| {
        (0..end)
            .filter(|id| !is_update(id + 10))
            .collect::<Vec<_>>()
    };
    assert_eq!(ids(&fixture, "out/merged"), rows(20));
    fixture.maintain("out/merged", MaintenanceTask::Restore(19));
    assert_eq!(ids(&fixture, "out/merged"), rows(19));
    // The protocol requires the tombstones of all files that were removed within the retention.
    for table in ["out/added", "out/merged"] {
        let checkpoint =
            File::open(fixture.path(&entry(table, 19).replace(".json", ".checkpoint.parquet")))
                .unwrap();
        let tombstones: usize = ParquetRecordBatchReaderBuilder::try_new(checkpoint)
            .unwrap()
            .build()
            .unwrap()
            .map(Result::unwrap)
            .map(|it| it.num_rows() - it.column_by_name("remove").unwrap().null_count())
            .sum();
        assert!(tombstones > 0, "{table}");
    }
}

#[test]
fn a_stream_goes_on_while_its_files_are_combined() {
    let (fixture, topic) = (fixture(&[ADDED]), Topic::default());
    let pipeline = with_logs(&fixture);
    let mut stream = StreamRunner::new(&pipeline, often(&fixture, &topic), StreamMode::Continuous);
    let mut batches = 0;
    // If the thread is not ready, the commit comes 10 batches later.
    while !fixture.exists(&entry("out/added", batches)) {
        step(&mut stream, &topic, batches, batches);
        batches += 1;
        assert!(batches <= 500);
    }
    drop(stream);
    assert_eq!(
        fixture
            .text(&entry("out/added", batches))
            .matches(r#"{"remove":"#)
            .count(),
        8
    );
    assert_eq!(
        (ids(&fixture, "out/added"), fixture.leftovers()),
        ((0..batches).collect(), Vec::new())
    );
}

#[test]
fn the_end_of_a_long_log_is_found_and_a_gap_in_it_is_an_error() {
    let (fixture, topic) = (fixture(&[ADDED]), Topic::default());
    let pipeline = with_logs(&fixture);
    let start = || {
        StreamRunner::new(
            &pipeline,
            options(&fixture, &topic, &Topic::default()),
            StreamMode::Continuous,
        )
    };
    let other = |versions: std::ops::Range<u64>| {
        versions.for_each(|version| {
            fixture.write(&entry("out/added", version), "{\"commitInfo\":{}}\n")
        })
    };
    step(&mut start(), &topic, 0, 0);
    other(1..1009);
    step(&mut start(), &topic, 1, 1);
    assert_eq!(count(&fixture, "out/added", "1009.checkpoint."), 1);
    other(1010..1150);
    step(&mut start(), &topic, 2, 2);
    assert_eq!(ids(&fixture, "out/added"), [0, 1, 2]);
    std::fs::remove_file(fixture.path(&entry("out/added", 1100))).unwrap();
    topic.add(0, [event(3, "ann", 3, 1)]);
    assert!(
        start()
            .step(Duration::ZERO, &mut |_| {})
            .unwrap()
            .error
            .is_some()
            && !fixture.exists(&entry("out/added", 1100))
    );
}

#[test]
fn time_travel_is_a_duration_for_a_delta_table() {
    for (sink, message) in [
        (
            "type=delta, time_travel=5s",
            "`time_travel=` must be at least `1m`",
        ),
        (
            "type=delta, time_travel=long",
            "`time_travel=` must be a duration, not `long`",
        ),
        (
            "type=json, time_travel=1h",
            "`json` has no argument `time_travel=`",
        ),
    ] {
        fixture(&[&format!("@sink({sink}, path=\"out/rows\", mode=append)")])
            .assert_rejected(&[message]);
    }
}

#[test]
fn time_travel_changes_an_existing_table() {
    let fixture = fixture(&[ADDED]);
    for (name, version) in [("a", 0), ("b", 1), ("c", 2)] {
        arrive(&fixture, name, &[version]);
        fixture.run_all().succeeds();
        assert_eq!(
            fixture
                .text(&entry("out/added", version))
                .contains("interval 7200 seconds"),
            version == 1
        );
        fixture.replace(
            "features/stream.dsl",
            "append",
            if version == 0 {
                "append, time_travel=2h"
            } else {
                "append"
            },
        );
    }
}

#[test]
fn another_scenario_can_replace_its_rows_after_the_stream_has_combined_them() {
    let (fixture, topic) = (fixture(&[ADDED]), Topic::default());
    let pipeline = with_logs(&fixture);
    let load = |filter: &str| {
        let source = r#"@source(type=json, path="old.jsonl", contract=Event) as old"#;
        let step = format!("@step(name=Pick)\n    @do select * from old where {filter}");
        fixture.write(
            "features/load.dsl",
            format!("Feature: Load\n\nScenario: Load\n  {source}\n  {step}\n  {ADDED}\n"),
        );
        fixture.run_scenario("load").succeeds();
    };
    fixture.write(
        "old.jsonl",
        [event(100, "ann", 1, 1), event(101, "ann", 1, 1)].join("\n"),
    );
    load("id = 100");
    (0..10).for_each(|id| {
        step(
            &mut StreamRunner::new(&pipeline, often(&fixture, &topic), StreamMode::CatchUp),
            &topic,
            id,
            id,
        )
    });
    assert_eq!(
        fixture
            .text(&entry("out/added", 11))
            .matches(r#"{"remove":"#)
            .count(),
        11
    );
    load("id = 101");
    assert_eq!(
        ids(&fixture, "out/added"),
        (0..10).chain([101]).collect::<Vec<_>>()
    );
}

#[test]
fn a_retention_that_cannot_be_read_deletes_nothing() {
    let fixture = fixture(&[ADDED]);
    arrive(&fixture, "a", &[1]);
    fixture.run_all().succeeds();
    fixture.replace(
        &entry("out/added", 0),
        "interval 604800 seconds",
        "365 days",
    );
    fixture.assert_maintenance_fails(
        "out/added",
        MaintenanceTask::Vacuum(None),
        &["must be a time such as `interval 30 days`, not `365 days`"],
    );
}

#[test]
fn a_sink_without_a_contract_can_add_a_column_that_is_never_null() {
    let fixture = fixture(&["@step(name=Columns)\n  @do select id from events", ADDED]);
    for (name, second) in [("a", 1), ("b", 2)] {
        arrive(&fixture, name, &[second]);
        fixture.run_all().succeeds();
        fixture.replace("features/stream.dsl", "select id", "select id, who");
    }
    assert_eq!(fixture.table("out/added").len(), 2);
}
