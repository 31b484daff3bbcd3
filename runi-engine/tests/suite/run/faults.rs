//! Lets each call to a connector fail, one after another, and checks that the next run leaves each
//! row exactly once.

use super::support::Fixture;
use crate::sink::tables::ids;
use arrow::array::RecordBatch;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, RunOutcome, run};
use runi_io::run_log::RunLog;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, CommitOutcome, DynSink, OutputSummary, PreparedCommit,
    SinkSpec, SinkWriter, StagedOutput, TransactionalSink,
};
use runi_io::{ErrorCategory, StorageError};
use runi_model::record::{RowChanges, RunRecord};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The local disk. A single call fails: the one after this number of calls.
#[derive(Debug, Clone)]
struct Faulty(Arc<AtomicUsize>);

impl Faulty {
    fn call(&self) -> Result<(), StorageError> {
        if self.0.fetch_sub(1, Relaxed) == 0 {
            return Err(StorageError::io("write", "disk")(std::io::Error::other(
                "injected",
            )));
        }
        Ok(())
    }
}

#[derive(Debug)]
struct FaultyConnector(Faulty, Arc<DynSink>);

impl TransactionalSink for FaultyConnector {
    type Prepared = PreparedCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        self.0.call()?;
        Ok(Box::new(FaultySink(self.0.clone(), self.1.begin(spec)?)))
    }

    fn commit(&self, prepared: Vec<PreparedCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        let commit = |plan| {
            self.0.call()?;
            let commit_outcome = self.1.commit(vec![plan]).remove(0)?;
            self.0.call()?;
            Ok(commit_outcome)
        };
        prepared.into_iter().map(commit).collect()
    }
}

#[derive(Debug)]
struct FaultySink(Faulty, Box<dyn SinkWriter>);

impl SinkWriter for FaultySink {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.0.call()?;
        self.1.write(batch)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput, StorageError> {
        self.0.call()?;
        Ok(Box::new(FaultyOutput(self.0, self.1.finish()?)))
    }
}

#[derive(Debug)]
struct FaultyOutput(Faulty, BoxedStagedOutput);

impl StagedOutput for FaultyOutput {
    fn summary(&self) -> OutputSummary {
        self.1.summary()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<PreparedCommit, StorageError> {
        let plan = self.1.prepare(batch)?;
        self.0.call()?;
        Ok(plan)
    }

    fn changes(&self) -> RowChanges {
        self.1.changes()
    }

    fn verify(&self) -> Result<(), StorageError> {
        self.1.verify()
    }

    fn keep(&mut self, is_needed: bool) {
        self.1.keep(is_needed);
    }
}

const FEATURE: &str = "Feature: Copy\n\nScenario: Copy\n  @source(type=csv, path=\"in.csv\", contract=Row) as rows\n  \
    @sink(type=csv, path=\"out/a.csv\", name=a)\n  @sink(type=delta, path=\"last\", name=b)\n  \
    @sink(type=delta, path=\"all\", mode=append, name=c)\n  @sink(type=json, path=\"out/bad.jsonl\", on=invalid)\n";

/// A workspace that has processed one batch, and has the next one.
fn workspace() -> Fixture {
    let contract = "Contract: Row\n  id int64 @required\n";
    let fixture = Fixture::new(&[
        ("contracts/r.contract", contract),
        ("features/c.dsl", FEATURE),
        ("in.csv", "id\n1\n2\nx\n"),
    ]);
    assert!(fixture.outcome(1).error.is_none());
    fixture.write("in.csv", "id\n3\ny\n");
    fixture
}

fn run_after(fixture: &Fixture, calls: usize) -> (RunOutcome, bool) {
    let left = Arc::new(AtomicUsize::new(calls));
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.connectors = file_connectors()
        .map_sinks(|sink| Arc::new(FaultyConnector(Faulty(Arc::clone(&left)), sink)));
    let outcome = run(&fixture.pipelines()[0], &options);
    // The counter wraps around at the call that fails.
    (outcome, left.load(Relaxed) > calls)
}

/// The rows of each output.
fn outputs(fixture: &Fixture) -> (String, Vec<i64>, Vec<i64>) {
    let root = fixture.root();
    (
        std::fs::read_to_string(root.join("out/a.csv")).unwrap(),
        ids(&root.join("last")),
        ids(&root.join("all")),
    )
}

fn temporary_files(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.file_name().is_some_and(|name| name == ".runi-tmp")
            || path
                .parent()
                .is_some_and(|parent| parent.ends_with(".runi/commits"))
        {
            found.push(path.display().to_string());
        } else if path.is_dir() {
            found.extend(temporary_files(&path));
        }
    }
    found
}

#[test]
fn after_any_error_the_next_run_leaves_each_row_once() {
    let before = ("id\n1\n2\n".to_owned(), vec![1, 2], vec![1, 2]);
    let after = ("id\n3\n".to_owned(), vec![3], vec![1, 2, 3]);
    let (mut calls, mut incomplete) = (0, 0);
    loop {
        let fixture = workspace();
        let (outcome, has_failed) = run_after(&fixture, calls);
        if !has_failed {
            assert!(outcome.error.is_none());
            break;
        }
        let error = outcome.error.unwrap();
        assert!(
            error.to_string().contains("injected"),
            "call {calls}: {error}"
        );
        match error.code() {
            "E0815" => incomplete += 1,
            _ => assert_eq!(outputs(&fixture), before, "call {calls}: {error}"),
        }
        let (file, _, table) = outputs(&fixture);
        assert!(
            file == after.0 || table == before.2,
            "call {calls}: a table committed ahead of a file"
        );

        assert!(fixture.outcome(1).error.is_none(), "call {calls}");
        assert_eq!(outputs(&fixture), after, "call {calls}: {error}");
        assert_eq!(
            temporary_files(fixture.root()),
            Vec::<String>::new(),
            "call {calls}: {error}"
        );
        let log = RunLog::at(fixture.root());
        let committed = log
            .records()
            .unwrap()
            .iter()
            .filter(|record| record.outputs.len() > 1)
            .count();
        assert_eq!(
            (log.verify().unwrap().len(), committed),
            (0, if error.code() == "E0815" { 3 } else { 2 }),
            "call {calls}"
        );
        calls += 1;
    }
    assert_eq!(
        incomplete, 8,
        "each output can fail before and after it is published"
    );
}

/// The local disk. The run log becomes unusable while a run publishes.
#[derive(Debug)]
struct WithoutLog(PathBuf, Arc<DynSink>);

impl TransactionalSink for WithoutLog {
    type Prepared = PreparedCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        self.1.begin(spec)
    }

    fn commit(&self, prepared: Vec<PreparedCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        if self.0.is_file() {
            std::fs::rename(&self.0, self.0.with_extension("aside")).unwrap();
            std::fs::create_dir(&self.0).unwrap();
        }
        self.1.commit(prepared)
    }
}

#[test]
fn an_unlogged_run_reports_that_its_outputs_are_published() {
    let fixture = workspace();
    let log = fixture.root().join(".runi/runs/log.jsonl");
    let correct = || {
        std::fs::remove_dir(&log).unwrap();
        std::fs::rename(log.with_extension("aside"), &log).unwrap();
    };
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.connectors =
        file_connectors().map_sinks(|sink| Arc::new(WithoutLog(log.clone(), sink)));
    let outcome = run(&fixture.pipelines()[0], &options);
    assert!(outcome.error.is_none());
    let error = outcome.log_error.unwrap();
    assert_eq!(
        (error.code(), error.category()),
        ("E0817", ErrorCategory::Environment)
    );
    assert!(
        error.to_string().starts_with(
            "the outputs of the run are published, but the run log cannot be written: "
        ),
        "{error}"
    );
    let committed = outputs(&fixture);
    assert_eq!(committed, ("id\n3\n".to_owned(), vec![3], vec![1, 2, 3]));
    // The next run wants to add the record of the first one, and the log breaks again.
    correct();
    let error = run(&fixture.pipelines()[0], &options).error.unwrap();
    assert_eq!(error.code(), "E0817");
    assert!(
        error
            .to_string()
            .starts_with("the outputs of an earlier run are published"),
        "{error}"
    );
    correct();
    assert!(fixture.outcome(1).error.is_none());
    assert_eq!(outputs(&fixture), committed);
    let records = RunLog::at(fixture.root()).records().unwrap();
    let is_there = |record: &&RunRecord| {
        record.run_id == outcome.record.run_id && record.completed_at.is_some()
    };
    assert_eq!(
        (records.len(), records.iter().filter(is_there).count()),
        (3, 1)
    );
}
