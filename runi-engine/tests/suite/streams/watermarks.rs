//! When windows close, and what a stream does if its log or its outputs change.

use super::log::Topic;
use super::{
    COUNT, SINKS, counts, event, fixture, lines, options, pipeline, quarantined, with_logs,
};
use crate::run::support::Fixture;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, RunOutcome, StreamMode, StreamRunner, follow, run};
use runi_io::ErrorCategory;
use runi_model::ir::Pipeline;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Counts by minute.
fn counting(arguments: &str) -> (Fixture, Pipeline, Topic, RunOptions) {
    let fixture = fixture(&[&format!("@window(1m, on=at, {arguments})"), COUNT, SINKS]);
    let (pipeline, topic) = (with_logs(&fixture), Topic::default());
    let options = options(&fixture, &topic, &Topic::default());
    (fixture, pipeline, topic, options)
}

fn at(seconds: &[u64]) -> Vec<String> {
    seconds
        .iter()
        .map(|second| event(*second, "ann", *second, 1))
        .collect()
}

fn step(stream: &mut StreamRunner<'_>) -> Option<RunOutcome> {
    stream.step(Duration::ZERO, &mut |_| {})
}

#[test]
fn a_partition_holds_the_watermark_back_until_it_is_idle() {
    for (idle, expected) in [("1d", vec![]), ("0s", vec![4, 1])] {
        let (fixture, pipeline, topic, options) = counting(&format!("idle={idle}"));
        topic.add(0, at(&[1, 2, 70, 130]));
        topic.add(1, at(&[3, 4]));
        assert!(run(&pipeline, &options).error.is_none());
        assert_eq!(counts(&fixture), expected);
    }
}

#[test]
fn a_partition_that_is_behind_or_new_has_no_late_rows() {
    let (fixture, pipeline, topic, mut options) = counting("idle=0s");
    options.stream.batch_records = 4;
    topic.add(0, at(&[1, 2, 200]));
    topic.add(1, at(&[3, 4, 5, 6, 7, 8, 61, 62, 63]));
    let state = run(&pipeline, &options).record.stream.unwrap();
    assert_eq!(
        (counts(&fixture), state.late, state.held, state.lag),
        (vec![8, 3], 0, 1, 0)
    );
    topic.add(2, at(&[181, 182, 250]));
    let state = run(&pipeline, &options).record.stream.unwrap();
    assert_eq!(
        (counts(&fixture), state.late, state.held),
        (vec![8, 3, 3], 0, 1)
    );
}

#[test]
fn a_clock_that_is_years_ahead_closes_no_window() {
    let (fixture, pipeline, topic, options) = counting("late=filter, idle=0s");
    let ahead = |year: &str| event(0, "ann", 0, 1).replace("2020", year);
    topic.add(
        0,
        [at(&[1, 2]), vec![ahead("2999"), ahead("2023")]].concat(),
    );
    let state = run(&pipeline, &options).record.stream.unwrap();
    assert_eq!(
        (state.held, state.watermark().as_deref()),
        (3, Some("2020-01-01T00:00:02Z"))
    );
    topic.add(0, at(&[3, 61]));
    assert!(run(&pipeline, &options).error.is_none());
    topic.add(0, at(&[4]));
    assert_eq!(run(&pipeline, &options).record.stream.unwrap().late, 1);
    assert_eq!(
        (counts(&fixture), quarantined(&fixture, "out/invalid")),
        (vec![3], vec![("future".to_owned(), ahead("2999"))])
    );
}

#[test]
fn lost_records_stop_the_stream_until_the_gap_is_accepted() {
    for (first, message, rest) in [
        (1, "has lost 1 of the records that wait", 3),
        (3, "has lost the offsets 2 to 2", 1),
    ] {
        let (fixture, pipeline, topic, mut options) = counting("idle=0s");
        topic.add(0, at(&[1, 2]));
        assert!(run(&pipeline, &options).error.is_none());
        topic.add(0, at(&[3, 4, 61]));
        topic.partitions.lock().unwrap().get_mut(&0).unwrap().0 = first;
        let error = run(&pipeline, &options).error.unwrap();
        assert!(
            error.code() == "E1801" && error.to_string().contains(message),
            "{error}"
        );
        options.stream.accepts_gaps = true;
        assert!(
            run(&pipeline, &options)
                .record
                .drift
                .iter()
                .any(|drift| drift.message.contains(message))
        );
        assert_eq!(counts(&fixture), [rest]);
    }
}

#[test]
fn too_many_held_rows_stop_the_stream() {
    let (_fixture, pipeline, topic, options) = counting("idle=0s");
    topic.add(0, at(&[1; 100]));
    assert_eq!(
        run(
            &pipeline,
            &RunOptions {
                memory_limit: 64 * 80,
                ..options
            }
        )
        .error
        .unwrap()
        .code(),
        "E1803"
    );
}

#[test]
fn rows_beyond_the_memory_wait_on_the_disk() {
    let (fixture, pipeline, topic, mut options) = counting("idle=0s");
    options.stream.cache_bytes = 0;
    let invalid = event(3, "ann", 3, 1).replace(r#""amount":1"#, r#""amount":"one""#);
    topic.add(0, [at(&[1, 2]), vec![invalid.clone()]].concat());
    let mut stream = StreamRunner::new(&pipeline, options, StreamMode::Continuous);
    assert!(step(&mut stream).is_none());
    topic.add(0, at(&[61]));
    topic.partitions.lock().unwrap().get_mut(&0).unwrap().0 = 3;
    assert!(step(&mut stream).unwrap().error.is_none());
    assert_eq!(
        (counts(&fixture), quarantined(&fixture, "out/invalid")),
        (vec![2], vec![("type:amount".to_owned(), invalid)])
    );
    assert_eq!(fixture.leftovers(), [""; 0]);
}

#[test]
fn the_quarantine_gets_the_same_records_of_files_from_the_disk_as_from_the_memory() {
    let invalid = event(3, "ann", 3, 1).replace(r#""amount":1"#, r#""amount":"one""#);
    let [from_disk, from_memory] = [0, usize::MAX].map(|cache_bytes| {
        let fixture = fixture(&["@window(1m, on=at)", COUNT, SINKS]);
        fixture.write(
            "events/a.jsonl",
            [
                at(&[1]),
                vec!["{".to_owned(), String::new(), invalid.clone()],
                at(&[2]),
            ]
            .concat()
            .join("\n"),
        );
        let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
        (options.stream.cache_bytes, options.stream.closes) = (cache_bytes, true);
        assert!(run(&pipeline(&fixture), &options).error.is_none());
        assert!(
            quarantined(&fixture, "out/invalid")
                .contains(&("type:amount".to_owned(), invalid.clone()))
        );
        let rows = lines(&fixture, "out/invalid")
            .into_iter()
            .map(|line| serde_json::from_str::<serde_json::Value>(&line).unwrap());
        rows.map(|row| {
            ["file", "row", "line", "record"].map(|column| row.get(column).unwrap().to_string())
        })
        .collect::<BTreeSet<_>>()
    });
    assert_eq!(from_disk, from_memory);
}

#[test]
fn the_disk_limits_the_rows_that_wait_but_not_those_that_have_left() {
    let name = |id: u64| {
        (0..500)
            .map(|part| {
                format!(
                    "{:x}",
                    BuildHasherDefault::<DefaultHasher>::new().hash_one((id, part))
                )
            })
            .collect::<String>()
    };
    for (seconds_apart, code) in [(0, Some("E1804")), (10, None)] {
        let (_fixture, pipeline, topic, mut options) = counting("idle=0s");
        // This allows 64 rows, and 128 KiB on the disk. These rows need about 4 KiB each.
        (
            options.memory_limit,
            options.stream.cache_bytes,
            options.stream.batch_records,
        ) = (64 * 64, 0, 4);
        topic.add(
            0,
            (0..48).map(|id| event(id, &name(id), id * seconds_apart, 1)),
        );
        let mut stream = StreamRunner::new(&pipeline, options, StreamMode::CatchUp);
        let error = (0..12).find_map(|_| {
            stream
                .step(Duration::ZERO, &mut |options| {
                    options.memory_limit = 1 << 30
                })?
                .error
        });
        assert_eq!(error.map(|error| error.code()), code);
    }
}

#[test]
fn of_two_runners_only_one_commits() {
    for sink in [
        r#"@sink(type=json, path="out/rows", mode=append)"#,
        r#"@sink(type=delta, path="out/rows", mode=append)"#,
    ] {
        let (fixture, topic) = (fixture(&[sink]), Topic::default());
        let (pipeline, options) = (with_logs(&fixture), options(&fixture, &topic, &topic));
        let [mut first, mut second] =
            [(); 2].map(|()| StreamRunner::new(&pipeline, options.clone(), StreamMode::Continuous));
        assert!(step(&mut first).is_none() && step(&mut second).is_none());
        topic.add(0, at(&[1, 2]));
        assert_eq!(step(&mut first).unwrap().record.rows_written(), 2);
        let error = step(&mut second).unwrap().error.unwrap();
        assert!(error.to_string().contains("another run has written"));
        assert_eq!(error.code(), "E0809");
        assert_eq!(error.category(), runi_io::ErrorCategory::Environment);
        assert!(step(&mut second).is_none());
    }
}

#[test]
fn following_goes_on_when_the_log_is_back() {
    let (fixture, pipeline, topic, options) = counting("idle=0s");
    topic.add(0, at(&[1, 2, 61]));
    topic.is_down.store(true, Relaxed);
    let mut seen = Vec::new();
    let category = follow(&pipeline, &options, &mut |outcome, wait| {
        topic.is_down.store(false, Relaxed);
        options.interrupt.store(wait.is_none(), Relaxed);
        seen.push(outcome.error.map(|error| error.category()));
    });
    assert_eq!(
        (category, seen, counts(&fixture)),
        (None, vec![Some(ErrorCategory::Environment), None], vec![2])
    );
}
