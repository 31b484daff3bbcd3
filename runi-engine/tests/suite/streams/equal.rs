//! Random streams that are cut, shuffled and killed at random give the rows of one batch over all
//! records that were not late.

use super::log::{Disk, DiskSink, Topic};
use super::{INVALID, OTHERS, SINKS, event, fixture, lines, options, quarantined, with_logs};
use crate::run::support::Fixture;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use runi_engine::run::{RunOptions, StreamMode, StreamOptions, StreamRunner, run};
use runi_model::ir::{Pipeline, WriteMode};
use runi_model::record::StageRecord;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use test_support::{Row, number};

/// What happens before a step.
#[derive(Debug, Clone, Copy)]
enum Fault {
    None,
    Killed,
    LogIsDown,
    /// After this many outputs, and perhaps together with the directory `.runi`.
    StopsCommitting(usize, bool),
}

#[derive(Debug, Clone)]
struct Case {
    /// For each record: the seconds since the one before, its delay, its user, its partition and
    /// its kind.
    records: Vec<(u64, u64, u8, i32, u8)>,
    /// For each step: how many records arrive before it, and what goes wrong.
    steps: Vec<(usize, Fault)>,
    batch_records: usize,
    has_cache: bool,
    /// Whether the stream has `late=update`. Many records are then 25 seconds later.
    updates: bool,
}

fn cases() -> impl Strategy<Value = Case> {
    let fault = prop_oneof![
        3 => Just(Fault::None),
        2 => Just(Fault::Killed),
        1 => Just(Fault::LogIsDown),
        3 => (0..4_usize, any::<bool>()).prop_map(|(outputs, is_lost)| Fault::StopsCommitting(outputs, is_lost)),
    ];
    let records =
        prop::collection::vec((0..6_u64, 0..=10_u64, 0..3_u8, 0..4_i32, 0..20_u8), 90..120);
    (
        records,
        prop::collection::vec((5..20_usize, fault), 8),
        12..60_usize,
        any::<bool>(),
    )
        .prop_map(|(records, steps, batch_records, has_cache)| Case {
            records,
            steps,
            batch_records,
            has_cache,
            updates: false,
        })
}

/// The partition and the line of each record, and whether its delay is longer than the watermark.
fn records(case: &Case) -> Vec<(i32, String, bool)> {
    let (mut all, mut second) = (Vec::new(), 100);
    for (id, &(pause, delay, user, partition, kind)) in (0..).zip(&case.records) {
        second += pause;
        let user = format!("u{user}");
        let line = match kind {
            0 => event(id, &user, second - 90, 1),
            1 | 2 => event(id, &user, second - delay, -1),
            3 => format!(r#"{{"id":{id},"who":"{user}","at":"soon","amount":1}}"#),
            4 => event(id, &user, second - delay, 1).replace(r#""amount":1"#, r#""amount":"one""#),
            6..=10 if case.updates => event(id, &user, second - delay - 25, 1),
            _ => event(id, &user, second - delay, i64::from(kind)),
        };
        if kind == 5 {
            all.push((partition ^ 1, line.clone(), false));
        }
        all.push((partition, line, kind == 0));
    }
    all
}

/// With two sources, each has two of the four partitions.
fn topics(pipeline: &Pipeline) -> (Topic, Topic, impl Fn(i32, &str) + use<>) {
    let (events, others) = (Topic::default(), Topic::default());
    let has_two = pipeline.stream.as_ref().unwrap().sources.len() == 2;
    let of_partition: Vec<Topic> = (0..4)
        .map(|partition| {
            Topic::clone(if has_two && partition >= 2 {
                &others
            } else {
                &events
            })
        })
        .collect();
    (0..)
        .zip(&of_partition)
        .for_each(|(partition, topic)| topic.add(partition, []));
    (events, others, move |partition: i32, line: &str| {
        of_partition[partition as usize].add(partition, [line.to_owned()])
    })
}

/// With `late=update`, returns the watermark in seconds and the rows of the table, as they were
/// before all windows were closed.
fn run_as_stream(fixture: &Fixture, pipeline: &Pipeline, case: &Case) -> Option<(i64, Vec<Row>)> {
    let (events, others, add) = topics(pipeline);
    let disk = Arc::new(Disk(usize::MAX.into()));
    let mut options = options(fixture, &events, &others);
    options.connectors = options
        .connectors
        .map_sinks(|sink| Arc::new(DiskSink(Arc::clone(&disk), sink)));
    options.stream = StreamOptions {
        batch_records: case.batch_records,
        cache_bytes: if case.has_cache { 1 << 20 } else { 0 },
        ..options.stream
    };
    let (mut records, mut stream) = (
        records(case).into_iter(),
        StreamRunner::new(pipeline, options.clone(), StreamMode::Continuous),
    );
    for &(arrivals, fault) in &case.steps {
        records
            .by_ref()
            .take(arrivals)
            .for_each(|(partition, line, _)| add(partition, &line));
        events
            .is_down
            .store(matches!(fault, Fault::LogIsDown), Relaxed);
        disk.0.store(
            if let Fault::StopsCommitting(outputs, _) = fault {
                outputs
            } else {
                usize::MAX
            },
            Relaxed,
        );
        if let Some(outcome) = stream.step(Duration::ZERO, &mut |_| {}) {
            assert!(
                outcome.error.is_none() || !matches!(fault, Fault::None | Fault::Killed),
                "{outcome:#?}"
            );
            assert!(
                outcome.error.is_some() || outcome.record.stages.iter().all(StageRecord::adds_up)
            );
        }
        if matches!(fault, Fault::Killed | Fault::StopsCommitting(_, true)) {
            stream = StreamRunner::new(pipeline, options.clone(), StreamMode::Continuous);
        }
        if matches!(fault, Fault::StopsCommitting(_, true)) {
            let _ = std::fs::remove_dir_all(fixture.path(".runi"));
        }
    }
    records.for_each(|(partition, line, _)| add(partition, &line));
    events.is_down.store(false, Relaxed);
    disk.0.store(usize::MAX, Relaxed);
    options.stream.batch_records = 100;
    let early = case.updates.then(|| {
        (
            run(pipeline, &options)
                .record
                .stream
                .unwrap()
                .watermark_ms
                .unwrap()
                / 1000,
            sorted(fixture, "out/table"),
        )
    });
    options.stream.closes = true;
    let last = run(pipeline, &options);
    assert!(last.error.is_none(), "{last:#?}");
    let state = last.record.stream.unwrap();
    assert_eq!(
        (state.held, state.lag, state.read),
        (0, 0, self::records(case).len() as u64)
    );
    early
}

fn sorted(fixture: &Fixture, table: &str) -> Vec<Row> {
    let mut rows = fixture.table(table);
    rows.sort();
    rows
}

/// Writes to `whole` instead of `out`.
fn run_as_batch(fixture: &Fixture, pipeline: &Pipeline, records: &[(i32, String, bool)]) {
    let (events, others, add) = topics(pipeline);
    records
        .iter()
        .for_each(|(partition, line, _)| add(*partition, line));
    let mut whole = pipeline.clone();
    for sink in &mut whole.sinks {
        sink.location.path = sink.location.path.replace("out/", "whole/")
            + if sink.adds_files() { "/all.jsonl" } else { "" };
        sink.mode = WriteMode::OVERWRITE;
    }
    let outcome = run(
        &whole,
        &RunOptions {
            recorded: false,
            ..options(fixture, &events, &others)
        },
    );
    assert!(outcome.error.is_none(), "{outcome:#?}");
}

/// `PROPTEST_CASES` sets more cases.
fn check(key: &str, scenario: &[&str]) {
    let updates = scenario.iter().any(|line| line.contains("late=update"));
    // Updates need twice as many batches.
    let cases_to_run = if std::env::var_os("PROPTEST_CASES").is_some() {
        Config::default().cases
    } else {
        2 - u32::from(updates)
    };
    let mut runner = TestRunner::new(Config {
        cases: cases_to_run,
        max_shrink_iters: 0,
        failure_persistence: None,
        ..Config::default()
    });
    let equal = |case: Case| {
        let case = Case { updates, ..case };
        let fixture = fixture(&[scenario, &[if case.updates { INVALID } else { SINKS }]].concat());
        fixture.replace(
            "contracts/event.contract",
            "Contract: Event\n",
            &format!("Contract: Event\n{key}"),
        );
        fixture.write("users.csv", "who,team\nu0,red\nu1,blue\n");
        fixture.write(
            "contracts/user.contract",
            "Contract: User\n  who   string\n  team  string\n",
        );
        let pipeline = with_logs(&fixture);
        let early = run_as_stream(&fixture, &pipeline, &case);
        let (late, invalid): (Vec<_>, Vec<_>) = quarantined(&fixture, "out/invalid")
            .into_iter()
            .partition(|(rule, _)| rule == "late");
        let (left_out, in_time): (Vec<_>, Vec<_>) = records(&case)
            .into_iter()
            .partition(|(_, line, _)| late.iter().any(|(_, record)| record == line));
        assert!(
            left_out.len() == late.len() && left_out.iter().all(|(.., is_delayed)| *is_delayed),
            "{late:#?}"
        );
        run_as_batch(&fixture, &pipeline, &in_time);
        assert_eq!(lines(&fixture, "out/rows"), lines(&fixture, "whole/rows"));
        assert_eq!(invalid, quarantined(&fixture, "whole/invalid"));
        assert!(case.updates || lines(&fixture, "out/rows").len() > 3);
        if fixture.exists("whole/table") {
            assert_eq!(
                sorted(&fixture, "out/table"),
                sorted(&fixture, "whole/table")
            );
        }
        if let Some((watermark, rows)) = early {
            let mut passed = sorted(&fixture, "whole/table");
            passed.retain(|row| number(row, "ends").unwrap() <= watermark as f64);
            assert!(passed.len() > 3);
            assert_eq!(rows, passed);
        }
        Ok(())
    };
    runner.run(&cases(), equal).unwrap();
}

#[test]
fn rows_without_a_window() {
    let users = r#"@source(type=csv, path="users.csv", contract=User) as users"#;
    check(
        "",
        &[
            users,
            "@step(name=Teams)\n  @do select id, team from events left join users using (who)",
        ],
    );
}

#[test]
fn tumbling_windows_without_duplicates() {
    let window = "@window(20s, on=at, watermark=10s, idle=1d)";
    let step = "@step(name=Sums)\n  @do select window_start, count(distinct who) as users, median(amount) as middle, sum(id) as ids from events group by 1";
    check(
        "  @key(id, at, duplicates=keep_first)\n",
        &[
            window,
            step,
            r#"@sink(type=delta, path="out/table", mode=append)"#,
        ],
    );
}

#[test]
fn sliding_windows() {
    let window = "@window(sliding=25s, every=10s, on=at, watermark=10s, idle=1d)";
    check(
        "  @key(id, at)\n",
        &[
            window,
            "@step(name=Sums)\n  @do select window_end, who, sum(id) as ids from events group by window_end, who",
        ],
    );
}

#[test]
fn sessions() {
    let window = "@window(session=8s, on=at, by=who, watermark=10s, idle=1d)";
    check(
        "",
        &[
            window,
            "@step(name=Sums)\n  @do select window_start, window_end, who, sum(id) as ids from events group by 1, 2, 3",
        ],
    );
}

#[test]
fn two_streams_within_a_time() {
    let step = "@step(name=Pairs)\n  @do select a.id, b.id as other from events a left join others b\n      \
                on a.who = b.who and b.at between a.at - interval '15 seconds' and a.at + interval '25 seconds'";
    check(
        "",
        &[OTHERS, "@window(10s, on=at, watermark=10s, idle=1d)", step],
    );
}

const BY_START: &str = r#"@sink(type=delta, path="out/table", mode=replace, by=window_start)"#;

#[test]
fn late_rows_update_tumbling_windows() {
    let window = "@window(10s, on=at, idle=1d, late=update, lateness=40s)";
    // Each late row adds or removes the only row of its window.
    let step = "@step(name=Sums)\n  @do select window_start, date_part('epoch', window_end) as ends, sum(id) as ids from events \
                group by 1, 2 having count(*) % 2 = 1\n  @then \"not round\": ids % 5 <> 0";
    check("  @key(id, at)\n", &[window, step, BY_START]);
}

#[test]
fn late_rows_update_sliding_windows() {
    let window =
        "@window(sliding=25s, every=10s, on=at, watermark=5s, idle=1d, late=update, lateness=35s)";
    let step = "@step(name=Sums)\n  @do select window_end, date_part('epoch', window_end) as ends, who, sum(id) as ids from events \
                group by 1, 2, 3 having count(*) < 3";
    check(
        "",
        &[
            window,
            step,
            &BY_START.replace("window_start", "window_end"),
        ],
    );
}

#[test]
fn late_rows_of_both_streams_update_a_join() {
    let step = "@step(name=Pairs)\n  @do select window_start, date_part('epoch', window_end) as ends, a.id, b.id as other \
                from events a left join others b\n      \
                on a.who = b.who and b.at between a.at - interval '15 seconds' and a.at + interval '5 seconds'";
    check(
        "",
        &[
            OTHERS,
            "@window(10s, on=at, idle=1d, late=update, lateness=40s)",
            step,
            BY_START,
        ],
    );
}
