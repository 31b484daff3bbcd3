//! Delta sinks in a distributed run. The oracle is the same history, written by one process.

use crate::sink::support::{delta, leftovers, spec};
use crate::sink::tables::active_files;
use crate::source::read;
use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch};
use runi_connectors::file_connectors;
use runi_io::StorageError;
use runi_io::connector::{Connectors, StateTarget};
use runi_io::dataset::{DatasetSpec, Fingerprint, LoadId};
use runi_io::payload::Payload;
use runi_io::sealed::RunKey;
use runi_io::sink::{
    BatchIdentity, CommitOutcome, PartMessage, PartWriter, SinkExecutors, SinkSpec, SinkWriter,
    TaskResources,
};
use runi_io::source::ReadOptions;
use runi_io::staging::{SharedStaging, StagingLease};
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, WriteMode};
use runi_model::record::{BatchRecord, NotWritten, RowChanges};
use serde_json::Value;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use tempfile::{TempDir, tempdir};
use uuid::Uuid;

const PART_ROWS: usize = 15;

/// The definition of a sink, which all processes know.
#[derive(Debug, Clone)]
struct Sink {
    location: DataLocation,
    mode: WriteMode,
    partition: Vec<String>,
    key_is_unique: bool,
    deletion_vectors: bool,
}

impl Sink {
    fn new(mode: WriteMode) -> Self {
        Self {
            location: delta("t"),
            key_is_unique: mode.key() == ["id"],
            mode,
            partition: vec!["shard".to_owned()],
            deletion_vectors: false,
        }
    }

    fn spec<'a>(&'a self, root: &'a Path) -> SinkSpec<'a> {
        SinkSpec {
            mode: &self.mode,
            partition: &self.partition,
            key_is_unique: self.key_is_unique,
            deletion_vectors: self.deletion_vectors,
            dataset: DatasetSpec::anonymous(self.mode.clone()),
            ..spec(root, &self.location, rows(0..0, 0, false).schema())
        }
    }
}

fn replace_by(column: &str, delete: Option<&str>, order: Option<&str>) -> WriteMode {
    WriteMode::Replace {
        by: vec![column.to_owned()],
        delete: delete.map(str::to_owned),
        order: order.map(str::to_owned),
    }
}

/// In each `round`, an ID moves to another shard, and its version can be higher or lower.
fn rows(ids: Range<i64>, round: i64, has_deletes: bool) -> RecordBatch {
    let column = |value: &dyn Fn(i64) -> i64| -> ArrayRef {
        Arc::new(Int64Array::from_iter_values(ids.clone().map(value)))
    };
    let mut columns = vec![
        ("id", column(&|id| id), true),
        ("shard", column(&|id| (id / 10 + round) % 4), true),
        ("version", column(&|id| (id + round) % 3), true),
    ];

    if has_deletes {
        let is_deleted: Vec<bool> = ids.clone().map(|id| (id + round) % 5 == 0).collect();
        columns.push(("gone", Arc::new(BooleanArray::from(is_deleted)), true));
    }
    RecordBatch::try_from_iter_with_nullable(columns).unwrap()
}

/// Runs each task twice in this process, without the workspace.
#[derive(Debug)]
struct Executors {
    sink: Sink,
    staging: SharedStaging,
    tasks: AtomicUsize,
    is_canceled: Arc<AtomicBool>,
    _lease: StagingLease,
    directory: TempDir,
}

impl Executors {
    fn new(sink: &Sink) -> Arc<Self> {
        let (connectors, directory) = (file_connectors(), tempdir().unwrap());
        let lease = StagingLease::create(&connectors, directory.path(), None).unwrap();
        let key = RunKey::random().unwrap();

        Arc::new(Self {
            sink: sink.clone(),
            staging: SharedStaging::open(&connectors, &lease.location(), key).unwrap(),
            tasks: AtomicUsize::new(0),
            is_canceled: Arc::default(),
            _lease: lease,
            directory,
        })
    }

    fn resources(&self) -> TaskResources<'_> {
        TaskResources {
            work_directory: self.directory.path(),
            staging: &self.staging,
        }
    }

    fn begin_part(&self, plan: &PartMessage) -> Box<dyn PartWriter> {
        let spec = self.sink.spec(Path::new("/no/workspace"));
        let part = file_connectors().with_sink(&spec, |sink, spec| {
            sink.begin_part(spec, &plan.connector, self.resources())
        });
        part.unwrap()
    }

    /// Only the last of three attempts counts, and the first one does not finish.
    fn write_part(&self, plan: &PartMessage, rows: &RecordBatch) -> PartMessage {
        let attempt = || {
            let mut part = self.begin_part(plan);
            part.write(rows).unwrap();
            part
        };

        drop(attempt());
        attempt().finish().unwrap();
        PartMessage {
            connector: attempt().finish().unwrap(),
            wrappers: Default::default(),
        }
    }
}

impl SinkExecutors for Executors {
    fn run(&self, tasks: Vec<Payload>) -> Result<Vec<Payload>, StorageError> {
        self.tasks.fetch_add(tasks.len(), Relaxed);
        let spec = SinkSpec {
            interrupt: Arc::clone(&self.is_canceled),
            ..self.sink.spec(Path::new("/no/workspace"))
        };

        let run_twice = |task: &Payload| {
            file_connectors().with_sink(&spec, |sink, spec| {
                let first = sink.run_task(spec, task, self.resources())?;
                sink.run_task(spec, task, self.resources())?;
                Ok(first)
            })
        };
        tasks.iter().map(run_twice).collect()
    }

    fn slots(&self) -> usize {
        3
    }

    fn staging(&self) -> &SharedStaging {
        &self.staging
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Run {
    Local,
    /// Executors write most rows, and the driver writes those in between.
    Parts,
    /// The driver writes all rows, but has executors for the merge.
    DriverRows,
}

#[derive(Debug, Clone)]
struct Load {
    ids: Range<i64>,
    /// Loads of the same round are the same batch.
    round: i64,
    /// A day in January.
    day: Option<u32>,
    is_forced: bool,
}

fn load(ids: Range<i64>, round: i64) -> Load {
    Load {
        ids,
        round,
        day: None,
        is_forced: false,
    }
}

struct Table {
    root: TempDir,
    connectors: Connectors,
    executors: Arc<Executors>,
}

impl Table {
    fn new(sink: &Sink) -> Self {
        Self {
            root: tempdir().unwrap(),
            connectors: file_connectors(),
            executors: Executors::new(sink),
        }
    }

    fn sink(&self) -> &Sink {
        &self.executors.sink
    }

    fn begin(&self, load: &Load, run: Run) -> Box<dyn SinkWriter> {
        let interval: Option<Interval> = load
            .day
            .map(|day| format!("2026-01-{day:02}").parse().unwrap());
        let dataset = DatasetSpec {
            scenario: "load".to_owned(),
            writer: "writer".to_owned(),
            interval,
            load: interval.map_or_else(LoadId::random, |day| {
                LoadId::of_interval(Fingerprint::of(["writer"]), day)
            }),
            ..DatasetSpec::anonymous(self.sink().mode.clone())
        };

        let executors: Arc<dyn SinkExecutors> = self.executors.clone();
        let spec = SinkSpec {
            dataset,
            executors: (run != Run::Local).then_some(executors),
            ..self.sink().spec(self.root.path())
        };
        self.connectors.write(&spec).unwrap()
    }

    fn load(&self, load: &Load, run: Run) -> (CommitOutcome, RowChanges) {
        let mut writer = self.begin(load, run);
        let plan = (run == Run::Parts).then(|| writer.plan_parts().unwrap().unwrap());

        let has_deletes = self.sink().mode.delete().is_some();
        let rows = rows(load.ids.clone(), load.round, has_deletes);
        for (index, first) in (0..rows.num_rows()).step_by(PART_ROWS).enumerate() {
            let rows = rows.slice(first, PART_ROWS.min(rows.num_rows() - first));
            match plan.as_ref().filter(|_| index % 3 != 1) {
                Some(plan) => writer.add_part(&self.executors.write_part(plan, &rows)),
                None => writer.write(&rows),
            }
            .unwrap();
        }

        let mut staged = writer.finish().unwrap();
        let prepared = staged.prepare(&BatchIdentity {
            is_forced: load.is_forced,
            identity: Some(BatchRecord {
                inputs: load.round.to_string(),
                contents: load.round.to_string(),
                scenario: "code".to_owned(),
            }),
            ..BatchIdentity::default()
        });
        let prepared = prepared.unwrap();

        // Without a decision to commit, dropping the output deletes its objects.
        staged.keep(true);

        // Recovery repeats the commit.
        let connector = self.connectors.get(&self.sink().location).unwrap();
        let commit = || connector.sink().unwrap().commit(vec![prepared.clone()]);
        let outcome = commit().remove(0).unwrap();
        assert_eq!(commit().remove(0).unwrap(), outcome);

        staged.keep(false);
        (outcome, staged.changes())
    }

    /// In the order in which a source reads them.
    fn rows(&self) -> Vec<Vec<Option<String>>> {
        let location = &self.sink().location;
        read(self.root.path(), location, None, ReadOptions::default()).rows
    }

    fn sorted_rows(&self) -> Vec<Vec<Option<String>>> {
        let mut rows = self.rows();
        rows.sort();
        rows
    }

    /// The checksum of the rows in the state.
    fn checksum(&self) -> Value {
        let target = StateTarget {
            root: self.root.path(),
            location: &self.sink().location,
        };
        let connector = self.connectors.get(target.location).unwrap();
        let stored = connector.state().unwrap().load(&target).unwrap();

        let witness = stored.state.unwrap().witness.unwrap();
        serde_json::from_str::<Value>(&witness).unwrap()["checksum"].clone()
    }

    fn tasks(&self) -> usize {
        self.executors.tasks.load(Relaxed)
    }

    #[track_caller]
    fn assert_no_leftovers(&self) {
        assert_eq!(leftovers(&self.root.path().join("t")), [""; 0]);
    }
}

/// Returns the table of the distributed runs.
fn assert_same_history(sink: &Sink, history: &[(Load, Run)]) -> Table {
    let table = Table::new(sink);
    let oracle = Table::new(&Sink {
        location: delta("t"),
        ..sink.clone()
    });

    for (step, (load, run)) in history.iter().enumerate() {
        let expected = oracle.load(load, Run::Local);
        assert_eq!(table.load(load, *run), expected, "step {step}");
        assert_eq!(table.sorted_rows(), oracle.sorted_rows(), "step {step}");
        assert_eq!(table.checksum(), oracle.checksum(), "step {step}");
        table.assert_no_leftovers();
    }
    table
}

fn upserts() -> [(Load, Run); 3] {
    [
        (load(0..60, 0), Run::Parts),
        (load(28..72, 1), Run::Parts),
        (load(5..35, 2), Run::DriverRows),
    ]
}

#[test]
fn parts_and_the_rows_of_the_driver_keep_their_order() {
    for partition in [Vec::new(), vec!["shard".to_owned()]] {
        let sink = Sink {
            partition,
            ..Sink::new(WriteMode::OVERWRITE)
        };
        let (table, oracle) = (Table::new(&sink), Table::new(&sink));

        table.load(&load(0..90, 0), Run::Parts);
        oracle.load(&load(0..90, 0), Run::Local);

        assert_eq!(table.rows(), oracle.rows());
        assert!(active_files(&table.root.path().join("t")).len() >= 6);
    }
}

#[test]
fn an_overwrite_replaces_all_parts() {
    assert_same_history(&Sink::new(WriteMode::OVERWRITE), &upserts());
}

#[test]
fn a_batch_is_appended_once_however_it_is_run() {
    let forced = Load {
        is_forced: true,
        ..load(40..80, 1)
    };
    let history = [
        (load(0..40, 0), Run::Local),
        (load(0..40, 0), Run::Parts),
        (load(40..80, 1), Run::Parts),
        (forced.clone(), Run::Parts),
        (forced, Run::Local),
    ];
    let table = assert_same_history(&Sink::new(WriteMode::Append), &history);

    let (outcome, _) = table.load(&load(40..80, 1), Run::DriverRows);
    assert_eq!(outcome, CommitOutcome::NotWritten(NotWritten::Unchanged));
    assert_eq!(table.rows().len(), 80);
}

#[test]
fn an_interval_replaces_its_parts() {
    let on = |day: u32, load: Load| Load {
        day: Some(day),
        ..load
    };
    let history = [
        (on(1, load(0..40, 0)), Run::Parts),
        (on(2, load(40..60, 1)), Run::Parts),
        (on(1, load(0..35, 2)), Run::Parts),
    ];

    let table = assert_same_history(&Sink::new(WriteMode::Append), &history);
    assert_eq!(table.rows().len(), 55);
    assert!(table.tasks() > 0);
}

#[test]
fn executors_merge_by_key() {
    let table = assert_same_history(&Sink::new(replace_by("id", None, None)), &upserts());
    assert_eq!(table.rows().len(), 72);
    assert!(table.tasks() >= 6);
}

#[test]
fn executors_replace_partitions() {
    let history = [(load(0..60, 0), Run::Parts), (load(0..20, 1), Run::Parts)];
    let table = assert_same_history(&Sink::new(replace_by("shard", None, None)), &history);
    assert_eq!(table.rows().len(), 50);
}

#[test]
fn executors_apply_deletes_and_drop_outdated_rows() {
    let mode = replace_by("id", Some("gone"), Some("version"));
    assert_same_history(&Sink::new(mode), &upserts());
}

#[test]
fn each_task_writes_its_own_deletion_vectors() {
    let sink = Sink {
        deletion_vectors: true,
        ..Sink::new(replace_by("id", None, None))
    };
    // The second load changes two rows in each of two shards, and each shard has its own task.
    let history = [
        (load(0..30, 0), Run::Local),
        (load(8..12, 1), Run::Parts),
        (load(0..20, 2), Run::Parts),
    ];
    let table = assert_same_history(&sink, &history);

    let entries = std::fs::read_dir(table.root.path().join("t")).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let vectors = names.filter(|name| name.starts_with("deletion_vector_"));
    assert_eq!(vectors.count(), 2);
}

#[test]
fn a_failed_run_removes_its_parts_and_stops_late_attempts() {
    let table = Table::new(&Sink::new(WriteMode::Append));
    let rows = rows(0..20, 0, false);
    let mut writer = table.begin(&load(0..20, 0), Run::Parts);
    let plan = writer.plan_parts().unwrap().unwrap();
    let part = table.executors.write_part(&plan, &rows);
    writer.add_part(&part).unwrap();
    let mut late = table.executors.begin_part(&plan);

    drop(writer);

    assert!(late.write(&rows).is_err());
    table.assert_no_leftovers();
}

#[test]
fn a_canceled_task_stops_searching_the_table() {
    let table = Table::new(&Sink::new(replace_by("id", None, None)));
    table.load(&load(0..60, 0), Run::Local);
    table.executors.is_canceled.store(true, Relaxed);

    let mut writer = table.begin(&load(0..20, 1), Run::DriverRows);
    writer.write(&rows(0..20, 1, false)).unwrap();
    let prepared = writer
        .finish()
        .and_then(|mut staged| staged.prepare(&BatchIdentity::default()));

    assert!(matches!(prepared, Err(StorageError::Interrupted)));
    table.assert_no_leftovers();
}

#[test]
fn a_history_stays_on_the_driver() {
    let mode = WriteMode::History {
        by: vec!["id".to_owned()],
        delete: None,
    };
    let table = Table::new(&Sink::new(mode));

    let mut writer = table.begin(&load(0..0, 0), Run::Parts);
    assert!(writer.plan_parts().unwrap().is_none());
}

#[test]
#[ignore = "needs S3"]
fn executors_write_and_merge_in_an_object_store() {
    for deletion_vectors in [false, true] {
        let sink = Sink {
            location: delta(&format!("s3://bucket/t{}", Uuid::now_v7().simple())),
            deletion_vectors,
            ..Sink::new(replace_by("id", Some("gone"), Some("version")))
        };
        assert!(assert_same_history(&sink, &upserts()).tasks() >= 6);
    }
}
