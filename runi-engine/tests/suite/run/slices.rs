//! Steps that another process computes. Threads play its part here, and the same run without them
//! is the oracle.

use super::support::{Fixture, stage};
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, SliceConnection, StepSlice, run, serve_step};
use runi_model::ir::{NodeKind, Pipeline};
use runi_model::record::{RunRecord, StageRecord};
use serde_json::Value;
use std::io::Read;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, mpsc};

/// Each connection gets a thread with `serve`.
fn in_slices(
    fixture: &Fixture,
    pipeline: &Pipeline,
    serve: impl Fn(SliceConnection) + Send + Sync + 'static,
) -> RunOptions {
    let serve = Arc::new(serve);
    let connect = move || {
        let ((own, other), serve) = (SliceConnection::pair()?, Arc::clone(&serve));
        std::thread::Builder::new()
            .stack_size(64 << 20)
            .spawn(move || serve(other))?;
        Ok(own)
    };
    let slice = StepSlice {
        connect: Arc::new(connect),
        memory_limit: 1 << 30,
        workers: None,
    };
    let steps = pipeline
        .nodes
        .iter()
        .filter(|node| !matches!(node.kind, NodeKind::Source(_)));
    RunOptions {
        slices: steps
            .map(|node| (node.name.clone(), slice.clone()))
            .collect(),
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    }
}

fn serve(connection: SliceConnection) {
    serve_step(&connection, &std::env::temp_dir());
}

impl Fixture {
    /// Runs the only pipeline without slices, and then with a slice for each step. Both runs must
    /// count the same rows.
    pub(crate) fn run_both_ways(&self, workers: usize) -> RunRecord {
        let expected = self.run(workers);
        let pipeline = &self.pipelines()[0];
        let (connected, served) = mpsc::channel();
        let options = in_slices(self, pipeline, move |connection| {
            connected.send(()).unwrap();
            serve(connection);
        });
        let outcome = run(
            pipeline,
            &RunOptions {
                workers: Some(workers),
                ..options
            },
        );
        assert!(outcome.error.is_none(), "{:?}", outcome.error);
        // This also waits until all slices have noticed the end of the run.
        assert!(served.iter().count() > 0);
        let counts = |record: &RunRecord| {
            record
                .stages
                .iter()
                .map(|stage| StageRecord {
                    busy_ms: 0,
                    ..stage.clone()
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(counts(&outcome.record), counts(&expected));
        outcome.record
    }
}

fn scenario(steps: &str) -> Fixture {
    let contract = "Contract: Row\n  id    int64 @required\n  part  int64\n  name  string\n";
    let feature = format!(
        "Feature: Rows\n\nScenario: Rows\n  @source(type=csv, path=\"rows.csv\", contract=Row) as rows\n{steps}\n  \
         @sink(type=json, path=\"out.jsonl\", name=out)\n  @sink(type=json, path=\"bad.jsonl\", on=invalid)\n"
    );
    let rows: String = (0..30_000)
        .map(|id| {
            format!(
                "{id},{},a name that is longer than a view {}\n",
                id % 1000,
                id % 7
            )
        })
        .collect();
    Fixture::new(&[
        ("contracts/row.contract", contract),
        ("features/rows.dsl", &feature),
        ("rows.csv", &format!("id,part,name\n{rows}")),
    ])
}

/// The lines of an output, without the id of the run.
fn rows(fixture: &Fixture, path: &str) -> Vec<Value> {
    let mut rows: Vec<Value> = fixture
        .lines(path)
        .iter()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    rows.iter_mut()
        .for_each(|row| drop(row.as_object_mut().unwrap().remove("run_id")));
    rows
}

#[test]
fn rows_and_quarantine_are_the_same_in_slices() {
    let fixture = scenario(
        "  @step(name=Few)\n    @do drop where id % 3 = 1\n  \
         @step(name=Share)\n    @do share = id / part\n    @do rename name to text\n    @then \"small\": part <> 998\n  \
         @step(name=Guarded)\n    @when part > 500\n    @do text = upper(text)\n    @then \"not last\": part < 999\n  \
         @step(name=Sorted)\n    @do select part, max(text) as text, array_agg(share order by id) as shares from input group by part order by part desc\n",
    );
    fixture.run(1);
    let expected = ["out.jsonl", "bad.jsonl"].map(|path| rows(&fixture, path));
    assert!(
        expected[1].len() == 60 && expected[1].iter().all(|row| row["line"].is_u64()),
        "{:?}",
        expected[1].first()
    );
    for workers in [1, 3] {
        fixture.run_both_ways(workers);
        assert_eq!(
            ["out.jsonl", "bad.jsonl"].map(|path| rows(&fixture, path)),
            expected
        );
    }
}

#[test]
fn a_slice_counts_small_groups_and_uses_the_run_clock() {
    let fixture = scenario(
        "  @step(name=Timed)\n    @do first = now()\n  \
         @step(name=Groups)\n    @do select least(id, 2) as size, bool_and(first = now()) as same from input group by 1\n    @min_group(5, of=id)\n",
    );
    assert_eq!(
        stage(&fixture.run_both_ways(2), "Groups").filtered_rows(),
        2
    );
    assert_eq!(fixture.lines("out.jsonl"), [r#"{"size":2,"same":true}"#]);
}

#[test]
fn a_slice_returns_the_types_that_the_analyzer_has_chosen() {
    let fixture = scenario(
        "  @step(name=Before)\n    @do select lag(id, 1, 0.5) over (order by id) as before from rows order by id limit 1\n",
    );
    fixture.run_both_ways(1);
    assert_eq!(fixture.lines("out.jsonl"), [r#"{"before":0.5}"#]);
}

#[test]
fn errors_of_a_slice_keep_their_codes() {
    for (step, memory, code) in [
        ("@do select id / part as share from rows", 1 << 30, "E0806"),
        (
            "@do select array_agg(a.name) as names from rows a join rows b on a.part = b.part",
            1 << 20,
            "E0820",
        ),
        (
            "@do share = id / part\n    @on_fail(fail)",
            1 << 30,
            "E0805",
        ),
    ] {
        let fixture = scenario(&format!("  @step(name=Step)\n    {step}"));
        let pipeline = &fixture.pipelines()[0];
        let mut options = in_slices(&fixture, pipeline, serve);
        options
            .slices
            .values_mut()
            .for_each(|slice| slice.memory_limit = memory);
        let error = run(
            pipeline,
            &RunOptions {
                workers: Some(2),
                ..options
            },
        )
        .error
        .unwrap();
        assert!(
            error.code() == code && error.to_string().contains("`Step`"),
            "{step}: {error}"
        );
        assert!(!fixture.root().join("out.jsonl").exists());
    }
}

#[test]
fn nothing_is_published_if_a_slice_ends_at_any_time() {
    for step in ["@do twice = id * 2", "@do select id, name from rows"] {
        let fixture = scenario(&format!("  @step(name=Step)\n    {step}"));
        let pipeline = &fixture.pipelines()[0];
        // Passes on only this number of bytes of the answers.
        let attempt = |limit: usize| {
            let sent = Arc::new(AtomicUsize::new(0));
            let counted = Arc::clone(&sent);
            let options = in_slices(&fixture, pipeline, move |to_run| {
                let (to_step, step) = SliceConnection::pair().unwrap();
                std::thread::scope(|scope| {
                    std::thread::Builder::new()
                        .stack_size(64 << 20)
                        .spawn_scoped(scope, || serve(step))
                        .unwrap();
                    scope.spawn(|| {
                        (
                            std::io::copy(&mut &to_run, &mut &to_step).ok(),
                            to_step.shutdown(std::net::Shutdown::Both),
                        )
                    });
                    let mut part = [0; 4096];
                    let mut answers = (&to_step).take(limit as u64);
                    while let Ok(length @ 1..) = answers.read(&mut part) {
                        counted.fetch_add(length, SeqCst);
                        drop(std::io::Write::write_all(&mut &to_run, &part[..length]));
                    }
                    let _ = [&to_run, &to_step]
                        .map(|connection| connection.shutdown(std::net::Shutdown::Both));
                });
            });
            (
                run(
                    pipeline,
                    &RunOptions {
                        workers: Some(1),
                        ..options
                    },
                )
                .error,
                sent.load(SeqCst),
            )
        };
        let (error, all) = attempt(usize::MAX);
        assert!(error.is_none(), "{error:?}");
        std::fs::remove_file(fixture.root().join("out.jsonl")).unwrap();
        // The last message of a `select` says that it is complete, and has 46 bytes.
        for limit in [0, 5, 8, 100, all / 2, all - 46, all - 8, all - 1] {
            assert_eq!(
                attempt(limit).0.map(|error| error.code()),
                Some("E0821"),
                "{step}: {limit} of {all}"
            );
            assert!(!fixture.root().join("out.jsonl").exists());
        }
    }
}

#[test]
fn a_slice_stops_when_its_run_does() {
    let fixture = scenario(
        "  @timeout(300ms)\n  @step(name=Step)\n    @do select count(*) as n from rows a, rows b, rows c where a.id + b.id * c.id < 0",
    );
    let pipeline = &fixture.pipelines()[0];
    let (running, ended) = mpsc::channel::<()>();
    let options = in_slices(&fixture, pipeline, move |connection| {
        let _running = running.clone();
        serve(connection);
    });
    assert_eq!(run(pipeline, &options).error.unwrap().code(), "E0819");
    drop(options);
    assert_eq!(
        ended.recv_timeout(std::time::Duration::from_secs(600)),
        Err(mpsc::RecvTimeoutError::Disconnected)
    );
}

#[test]
fn values_may_be_as_large_as_in_the_run() {
    let long = "length(repeat(name, case when id = 1 then 100000 else 1 end))";
    for step in [
        format!("size = {long}"),
        format!("select {long} as size from rows"),
    ] {
        let fixture = scenario(&format!("  @step(name=Step)\n    @do {step}"));
        let pipeline = &fixture.pipelines()[0];
        let mut options = in_slices(&fixture, pipeline, serve);
        options
            .slices
            .values_mut()
            .for_each(|slice| slice.memory_limit = 32 << 20);
        assert_eq!(
            stage(&run(pipeline, &options).record, "Step").passed,
            30_000,
            "{step}"
        );
    }
}

#[test]
fn a_slice_gets_its_own_number_of_threads() {
    let fixture = scenario("  @step(name=Step)\n    @do select distinct part from rows");
    let pipeline = &fixture.pipelines()[0];
    let (received, tasks) = mpsc::channel();
    let mut options = in_slices(&fixture, pipeline, move |mut to_run| {
        let mut length = [0; 8];
        to_run.read_exact(&mut length).unwrap();
        let task: Value = serde_json::from_reader(to_run.take(u64::from_le_bytes(length))).unwrap();
        let _ = received.send(task);
    });
    options.workers = Some(1);
    for slice in options.slices.values_mut() {
        slice.workers = Some(5);
    }

    assert!(run(pipeline, &options).error.is_some());
    assert_eq!(tasks.recv().unwrap()["work"]["Query"]["workers"], 5);
}
