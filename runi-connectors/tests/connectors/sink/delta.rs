//! Tests Delta tables with a simple reader of their log.

use crate::sink::support::{delta, open, read_parquet, rows, schema, spec, write};
use arrow::array::{ArrayRef, AsArray, Int32Array, Int64Array, RecordBatch};
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, Field, Int64Type, Schema, TimeUnit};
use runi_connectors::file_connectors;
use runi_io::StorageError;
use runi_io::sink::SinkSpec;
use runi_io::source::ReadOptions;
use runi_model::ir::WriteMode;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tempfile::tempdir;

/// Reads the files that are added by a commit and not removed by a later one.
fn read(table: &Path) -> RecordBatch {
    let mut active = BTreeSet::new();
    for version in 0.. {
        let Ok(log) = std::fs::read_to_string(table.join(format!("_delta_log/{version:020}.json")))
        else {
            break;
        };
        for action in log
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap())
        {
            if let Some(path) = action["add"]["path"].as_str() {
                active.insert(path.to_owned());
            }
            if let Some(path) = action["remove"]["path"].as_str() {
                assert!(active.remove(path), "{path} was not there");
            }
        }
    }
    let batches: Vec<_> = active
        .iter()
        .map(|path| read_parquet(&table.join(path)))
        .collect();
    let Some(first) = batches.first() else {
        return RecordBatch::new_empty(Arc::new(Schema::empty()));
    };
    concat_batches(&first.schema(), &batches).unwrap()
}

fn ids(batch: &RecordBatch) -> Vec<i64> {
    let mut ids = batch
        .column(0)
        .as_primitive::<Int64Type>()
        .values()
        .to_vec();
    ids.sort_unstable();
    ids
}

fn appending<'a>(root: &'a Path, location: &'a runi_model::ir::DataLocation) -> SinkSpec<'a> {
    SinkSpec {
        mode: &WriteMode::Append,
        ..spec(root, location, schema())
    }
}

#[test]
fn a_signal_stops_the_writing_of_partitions() {
    let root = tempdir().unwrap();
    let (location, partition) = (delta("trades"), [schema().field(0).name().clone()]);
    let spec = SinkSpec {
        partition: &partition,
        ..spec(root.path(), &location, schema())
    };
    let mut sink = open(&spec).unwrap();
    sink.write(&rows(0, 1000)).unwrap();
    spec.interrupt.store(true, Ordering::Relaxed);
    assert!(matches!(sink.finish(), Err(StorageError::Interrupted)));
    assert!(!root.path().join("trades/_delta_log").exists());
}

#[test]
fn a_table_is_created_overwritten_and_appended_to() {
    let root = tempdir().unwrap();
    let location = delta("silver/trades");
    let table = root.path().join("silver/trades");
    write(&spec(root.path(), &location, schema()), &[rows(0, 10)]);
    assert_eq!(read(&table), rows(0, 10));
    write(&spec(root.path(), &location, schema()), &[rows(10, 20)]);
    assert_eq!(ids(&read(&table)), (10..20).collect::<Vec<_>>());
    let summary = write(&appending(root.path(), &location), &[rows(20, 25)]);
    assert_eq!(
        (summary.rows, summary.path),
        (5, table.canonicalize().unwrap())
    );
    assert_eq!(ids(&read(&table)), (10..25).collect::<Vec<_>>());
    write(&appending(root.path(), &location), &[]);
    assert_eq!(ids(&read(&table)).len(), 15);
    write(&spec(root.path(), &location, schema()), &[]);
    assert_eq!(read(&table).num_rows(), 0);
    write(&appending(root.path(), &location), &[rows(0, 2)]);
    assert_eq!(ids(&read(&table)), [0, 1]);
    let log = std::fs::read_to_string(table.join("_delta_log/00000000000000000001.json")).unwrap();
    assert!(
        log.contains("run-1"),
        "the commit contains the ID of the run: {log}"
    );
}

#[test]
fn a_first_run_without_rows_creates_an_empty_table() {
    let root = tempdir().unwrap();
    let location = delta("t");
    write(&spec(root.path(), &location, schema()), &[]);
    assert!(
        root.path()
            .join("t/_delta_log/00000000000000000000.json")
            .exists()
    );
    write(&appending(root.path(), &location), &[rows(0, 3)]);
    assert_eq!(read(&root.path().join("t")), rows(0, 3));
}

#[test]
fn different_columns_are_rejected_before_any_row_is_written() {
    let root = tempdir().unwrap();
    let location = delta("t");
    write(&spec(root.path(), &location, schema()), &[rows(0, 3)]);
    let mut fields: Vec<_> = schema()
        .fields()
        .iter()
        .map(|field| field.as_ref().clone())
        .collect();
    fields[0] = Field::new("id", DataType::Utf8, true);
    fields[6] = Field::new("when", DataType::Date32, true);
    fields[5] = Field::new("must", DataType::Int32, false);
    let changed = Arc::new(Schema::new(fields));
    let metadata = vec![("runi:contract".to_owned(), "T@2".to_owned())];
    let error = open(&SinkSpec {
        schema: changed,
        metadata,
        ..appending(root.path(), &location)
    })
    .unwrap_err()
    .to_string();
    for part in [
        "`id` is long in the table, but string in the sink",
        "`must` must not be null, but the rows in the table do not have it",
    ] {
        assert!(error.contains(part), "{part}: {error}");
    }
    assert_eq!(read(&root.path().join("t")), rows(0, 3));
}

/// A contract can get a field and lose another one.
#[test]
fn a_table_gets_new_columns() {
    let root = tempdir().unwrap();
    let location = delta("t");
    let batch = |names: [&str; 2], value: i64| {
        let column =
            || Arc::new(arrow::array::Int64Array::from(vec![value])) as arrow::array::ArrayRef;
        RecordBatch::try_from_iter_with_nullable(names.map(|name| (name, column(), true))).unwrap()
    };
    let (first, second) = (batch(["a", "b"], 1), batch(["a", "c"], 2));
    write(
        &SinkSpec {
            schema: first.schema(),
            ..appending(root.path(), &location)
        },
        &[first],
    );
    write(
        &SinkSpec {
            schema: second.schema(),
            ..appending(root.path(), &location)
        },
        std::slice::from_ref(&second),
    );
    let schema = || {
        let table = file_connectors();
        let spec = runi_io::source::SourceSpec::of("t", &location, None, root.path());
        let options = runi_io::source::ReadOptions {
            batch_rows: 10,
            chunk_bytes: 10,
        };
        let names = table
            .read(&spec, &options)
            .unwrap()
            .schema
            .fields()
            .iter()
            .map(|field| field.name().clone())
            .collect::<Vec<_>>();
        names.join(" ")
    };
    assert_eq!(schema(), "a b c");
    // To replace all rows also replaces the columns.
    write(
        &SinkSpec {
            schema: second.schema(),
            ..spec(root.path(), &location, second.schema())
        },
        &[second],
    );
    assert_eq!(schema(), "a c");
}

/// Spark notes a wider type in the log, and leaves the files as they are.
#[test]
fn a_table_widened_by_another_writer_is_read_and_written() {
    let root = tempdir().unwrap();
    let location = delta("t");
    let batch =
        |ids: ArrayRef| RecordBatch::try_from_iter_with_nullable([("id", ids, true)]).unwrap();
    let narrow = batch(Arc::new(Int32Array::from(vec![1, 2])));
    write(
        &SinkSpec {
            schema: narrow.schema(),
            ..appending(root.path(), &location)
        },
        &[narrow],
    );
    let log = root.path().join("t/_delta_log");
    let first = std::fs::read_to_string(log.join("00000000000000000000.json")).unwrap();
    let metadata = first
        .lines()
        .find(|line| line.contains("\"metaData\""))
        .unwrap()
        .replace("integer", "long");
    let protocol = r#"{"protocol":{"minReaderVersion":3,"minWriterVersion":7,"readerFeatures":["typeWidening"],"writerFeatures":["typeWidening"]}}"#;
    std::fs::write(
        log.join("00000000000000000001.json"),
        format!("{protocol}\n{metadata}\n"),
    )
    .unwrap();
    let contract = crate::source::contract(vec![crate::source::field(
        "id",
        runi_model::types::DataType::Int64,
    )]);
    let read = crate::source::read(
        root.path(),
        &location,
        Some(&contract),
        ReadOptions::default(),
    );
    assert_eq!(read.rows, [[Some("1".to_owned())], [Some("2".to_owned())]]);
    let wide = batch(Arc::new(Int64Array::from(vec![3])));
    let spec = SinkSpec {
        schema: wide.schema(),
        ..appending(root.path(), &location)
    };
    write(&spec, &[wide]);

    let options = ReadOptions::default();
    let read = crate::source::read(root.path(), &location, Some(&contract), options);
    assert_eq!(read.rows, ["1", "2", "3"].map(|id| [Some(id.to_owned())]));
}

#[test]
fn types_that_delta_does_not_have_are_widened_or_rejected() {
    let root = tempdir().unwrap();
    let location = delta("t");
    let schema = Arc::new(Schema::new(vec![
        Field::new("n", DataType::UInt32, false),
        Field::new("at", DataType::Timestamp(TimeUnit::Millisecond, None), true),
    ]));
    let columns: Vec<arrow::array::ArrayRef> = vec![
        Arc::new(arrow::array::UInt32Array::from(vec![u32::MAX])),
        Arc::new(arrow::array::TimestampMillisecondArray::from(vec![7])),
    ];
    let batch = RecordBatch::try_new(Arc::clone(&schema), columns).unwrap();
    write(&spec(root.path(), &location, schema), &[batch]);
    let found = read(&root.path().join("t"));
    assert_eq!(
        found.column(0).as_primitive::<Int64Type>().value(0),
        i64::from(u32::MAX)
    );
    assert_eq!(
        found.column(1).data_type(),
        &DataType::Timestamp(TimeUnit::Microsecond, None)
    );
    let times = Arc::new(Schema::new(vec![Field::new(
        "t",
        DataType::Time64(TimeUnit::Microsecond),
        true,
    )]));
    let error = open(&spec(root.path(), &delta("u"), times))
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("column `t`") && error.contains("time of day"),
        "{error}"
    );
}

#[test]
fn tables_can_be_written_inside_an_async_runtime() {
    let root = tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime.block_on(async { write(&spec(root.path(), &delta("t"), schema()), &[rows(0, 3)]) });
    assert_eq!(read(&root.path().join("t")), rows(0, 3));
}

#[test]
fn a_directory_with_other_files_is_rejected() {
    let root = tempdir().unwrap();
    let directory = root.path().join("t");
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(directory.join("precious.csv"), "x").unwrap();
    let error = open(&spec(root.path(), &delta("t"), schema())).unwrap_err();
    assert_eq!(error.code(), "E0801");
    assert!(
        error
            .to_string()
            .contains("the directory contains `precious.csv` and is not a Delta table"),
        "{error}"
    );
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 1);
    std::fs::remove_file(directory.join("precious.csv")).unwrap();
    // An empty log and temporary files of killed runs are ignored.
    std::fs::create_dir(directory.join("_delta_log")).unwrap();
    std::fs::create_dir(directory.join(".runi-tmp")).unwrap();
    write(&spec(root.path(), &delta("t"), schema()), &[rows(0, 3)]);
    // An existing table may contain other files.
    std::fs::write(directory.join("notes.txt"), "x").unwrap();
    write(&spec(root.path(), &delta("t"), schema()), &[rows(0, 4)]);
    assert_eq!(read(&directory), rows(0, 4));
}

#[test]
fn a_commit_in_the_log_is_valid_even_if_a_later_step_fails() {
    let root = tempdir().unwrap();
    let location = delta("t");
    let table = root.path().join("t");
    write(&spec(root.path(), &location, schema()), &[rows(0, 3)]);
    // The table needs a checkpoint after each commit, but the checkpoint cannot be written.
    let first = table.join("_delta_log/00000000000000000000.json");
    let log = std::fs::read_to_string(&first).unwrap();
    let asking = log.replace(
        "\"configuration\":{",
        "\"configuration\":{\"delta.checkpointInterval\":\"1\",",
    );
    assert_ne!(log, asking, "{log}");
    std::fs::write(&first, asking).unwrap();
    std::fs::create_dir_all(table.join("_delta_log/00000000000000000001.checkpoint.parquet/full"))
        .unwrap();
    write(&appending(root.path(), &location), &[rows(3, 6)]);
    assert_eq!(
        ids(&read(&table)),
        (0..6).collect::<Vec<_>>(),
        "all files of the log exist"
    );
}

#[test]
fn a_table_keeps_a_recent_checkpoint_and_drops_old_extra_ones() {
    let (root, location) = (tempdir().unwrap(), delta("t"));
    for id in 0..120 {
        write(&appending(root.path(), &location), &[rows(id, id + 1)]);
    }
    let has_checkpoint = |version: &u64| {
        root.path()
            .join(format!("t/_delta_log/{version:020}.checkpoint.parquet"))
            .exists()
    };
    assert_eq!(
        (0..120).filter(has_checkpoint).collect::<Vec<_>>(),
        [29, 39, 49, 59, 69, 79, 89, 99, 109, 119]
    );
    assert_eq!(
        ids(&read(&root.path().join("t"))),
        (0..120).collect::<Vec<_>>()
    );
    // Without the first entry and the earlier checkpoints, this one is the only way to the versions
    // from 29 on.
    std::fs::remove_file(root.path().join("t/_delta_log/00000000000000000000.json")).unwrap();
    for id in 120..130 {
        write(&appending(root.path(), &location), &[rows(id, id + 1)]);
    }
    assert!(has_checkpoint(&29) && has_checkpoint(&129));
}

#[test]
fn a_linked_log_is_rejected() {
    let (root, other) = (tempdir().unwrap(), tempdir().unwrap());
    std::fs::create_dir(root.path().join("t")).unwrap();
    std::os::unix::fs::symlink(other.path(), root.path().join("t/_delta_log")).unwrap();
    let error = open(&spec(root.path(), &delta("t"), schema())).unwrap_err();
    assert!(
        error.code() == "E0801" && error.to_string().contains("_delta_log"),
        "{error}"
    );
    assert_eq!(std::fs::read_dir(other.path()).unwrap().count(), 0);
}

#[test]
fn runs_can_create_the_same_table_at_the_same_time() {
    let root = tempdir().unwrap();
    let (start, output_locks) = (
        std::sync::Barrier::new(4),
        runi_io::commit::OutputLocks::default(),
    );
    let open_all = || {
        let opened = (0..200).map(|number| {
            let location = delta(&format!("out/{number}/table"));
            start.wait();
            open(&SinkSpec {
                output_locks: output_locks.clone(),
                ..appending(root.path(), &location)
            })
            .err()
        });
        opened
            .flatten()
            .map(|error| error.to_string())
            .collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        for thread in [(); 4].map(|()| scope.spawn(open_all)) {
            assert_eq!(thread.join().unwrap(), [""; 0]);
        }
    });
}

#[test]
fn a_table_can_be_opened_while_another_writer_creates_it() {
    let (root, location) = (tempdir().unwrap(), delta("t"));
    write(&appending(root.path(), &location), &[rows(0, 3)]);
    let (entry, saved) = (
        root.path().join("t/_delta_log/00000000000000000000.json"),
        root.path().join("entry"),
    );
    std::fs::rename(&entry, &saved).unwrap();
    // The first commit happens at another moment each time.
    for delay in 0..300 {
        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(std::time::Duration::from_micros(delay * 10));
                std::fs::hard_link(&saved, &entry).unwrap();
            });
            open(&appending(root.path(), &location)).unwrap();
        });
        std::fs::remove_file(&entry).unwrap();
    }
}
