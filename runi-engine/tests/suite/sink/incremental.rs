//! Sinks that replace single rows of a Delta table, compared with a map.

use crate::sink::support::{delta, open, read_parquet, spec, sweep};
use crate::sink::tables::active_files;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef};
use proptest::prelude::*;
use runi_connectors::file_connectors;
use runi_io::StorageError;
use runi_io::connector::Connectors;
use runi_io::sink::{BatchIdentity, CommitOutcome, SinkSpec, SinkWriter};
use runi_io::sink::{DynSink, PreparedCommit, TransactionalSink};
use runi_io::source::SourceSpec;
use runi_model::ir::WriteMode;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tempfile::tempdir;

/// A change of the row `id`: its new text from the time `at` on, or its end.
type Change = (i64, i64, Option<String>);

/// The row `id`, and the text that it has from one time until another.
type Version = (i64, Option<i64>, Option<String>, Option<i64>);

fn columns(is_history: bool) -> SchemaRef {
    let mut fields = vec![
        Field::new("id", DataType::Int64, true),
        Field::new("text", DataType::Utf8, true),
    ];
    if is_history {
        fields.extend([
            Field::new("valid_from", DataType::Int64, true),
            Field::new("valid_to", DataType::Int64, true),
        ]);
    }
    Arc::new(Schema::new(fields))
}

/// The rows of a batch, with the column that tells which of them only remove others.
fn batch(changes: &[Change], is_history: bool) -> RecordBatch {
    let mut columns: Vec<(&str, ArrayRef)> = vec![
        (
            "id",
            Arc::new(Int64Array::from_iter_values(
                changes.iter().map(|change| change.0),
            )),
        ),
        (
            "text",
            Arc::new(
                changes
                    .iter()
                    .map(|change| change.2.clone())
                    .collect::<StringArray>(),
            ),
        ),
    ];
    if is_history {
        columns.push((
            "valid_from",
            Arc::new(Int64Array::from_iter_values(
                changes.iter().map(|change| change.1),
            )),
        ));
        columns.push(("valid_to", Arc::new(Int64Array::new_null(changes.len()))));
    }
    columns.push((
        "deleted",
        Arc::new(BooleanArray::from_iter(
            changes.iter().map(|change| Some(change.2.is_none())),
        )),
    ));
    RecordBatch::try_from_iter_with_nullable(
        columns
            .into_iter()
            .map(|(name, column)| (name, column, true)),
    )
    .unwrap()
}

fn write(
    root: &Path,
    (mode, deletion_vectors): (&WriteMode, bool),
    changes: &[Change],
    parts: usize,
    connectors: &Connectors,
) -> Result<(), StorageError> {
    let is_history = matches!(mode, WriteMode::History { .. });
    let location = delta("table");
    let mut sink = open(&SinkSpec {
        mode,
        deletion_vectors,
        query_engine: Some(Arc::new(runi_sql::DataFusionSinkQueries)),
        ..spec(root, &location, columns(is_history))
    })
    .unwrap();
    changes
        .chunks(changes.len().div_ceil(parts).max(1))
        .for_each(|part| sink.write(&batch(part, is_history)).unwrap());
    let staged = vec![("out".to_owned(), sink.finish().unwrap())];
    runi_io::commit::commit_outputs(root, connectors, staged, &BatchIdentity::default(), None)
        .map(|(_, journal)| journal.remove())
}

/// All rows of the table: the text and the two times of each version, sorted.
fn table(root: &Path) -> Vec<Version> {
    let table = root.join("table");
    // Only the source knows deletion vectors. `tests/oracles/incremental` reads such tables with
    // another program.
    let has_vectors = std::fs::read_dir(&table).unwrap().any(|file| {
        file.unwrap()
            .path()
            .extension()
            .is_some_and(|end| end == "bin")
    });
    let batches = match has_vectors {
        true => read_through_source(root),
        false => active_files(&table)
            .iter()
            .map(|file| read_parquet(&table.join(file)))
            .collect(),
    };
    let mut rows = Vec::new();
    for found in batches {
        let number = |name: &str, row: usize| {
            let column = found.column_by_name(name)?.as_primitive::<Int64Type>();
            column.is_valid(row).then(|| column.value(row))
        };
        let text =
            arrow::compute::cast(found.column_by_name("text").unwrap(), &DataType::Utf8).unwrap();
        let text = text.as_string::<i32>();
        rows.extend((0..found.num_rows()).map(|row| {
            let text = text.is_valid(row).then(|| text.value(row).to_owned());
            (
                number("id", row).unwrap(),
                number("valid_from", row),
                text,
                number("valid_to", row),
            )
        }));
    }
    rows.sort();
    rows
}

fn read_through_source(root: &Path) -> Vec<RecordBatch> {
    let location = delta("table");
    let spec = SourceSpec::of("rows", &location, None, root);
    let mut batches = Vec::new();
    runi_io::connector::read_all::<StorageError>(&file_connectors(), &spec, &mut |decoded| {
        batches.push(decoded.rows.batch);
        Ok(())
    })
    .unwrap();
    batches
}

fn deletes() -> Option<String> {
    Some("true".to_owned())
}

/// Batches with at most one change for each row and time.
fn batches() -> impl Strategy<Value = Vec<BTreeMap<(i64, i64), Option<String>>>> {
    let text = prop::option::weighted(0.8, "[ab]");
    prop::collection::vec(
        prop::collection::btree_map((0_i64..12, 0_i64..6), text, 0..14),
        1..6,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn merged_rows_match_a_map(batches in batches(), parts in 1_usize..3, vectors: bool) {
        let root = tempdir().unwrap();
        let mode = WriteMode::Replace { by: vec!["id".to_owned()], delete: deletes(), order: None };
        let mut expected: BTreeMap<i64, String> = BTreeMap::new();
        for changes in batches {
            // One change for each row.
            let changes: BTreeMap<i64, Option<String>> = changes.into_iter().map(|((id, _), text)| (id, text)).collect();
            let list: Vec<Change> = changes.iter().map(|(id, text)| (*id, 0, text.clone())).collect();
            write(root.path(), (&mode, vectors), &list, parts, &file_connectors()).unwrap();
            for (id, text) in changes {
                match text {
                    Some(text) => expected.insert(id, text),
                    None => expected.remove(&id),
                };
            }
            let expected: Vec<_> = expected.iter().map(|(id, text)| (*id, None, Some(text.clone()), None)).collect();
            prop_assert_eq!(table(root.path()), expected);
        }
    }

    /// The versions follow from all changes, in whatever order they arrive. A change for the same
    /// time as an earlier one corrects it.
    #[test]
    fn history_has_a_version_for_every_change(batches in batches(), parts in 1_usize..3, vectors: bool) {
        let root = tempdir().unwrap();
        let mode = WriteMode::History { by: vec!["id".to_owned()], delete: deletes() };
        // A row without an effect is not stored, so an earlier correction could only be followed
        // with all changes.
        let mut seen: BTreeMap<i64, BTreeMap<i64, Option<String>>> = BTreeMap::new();
        for changes in batches {
            let list: Vec<Change> = changes.iter().map(|((id, at), text)| (*id, *at, text.clone())).collect();
            write(root.path(), (&mode, vectors), &list, parts, &file_connectors()).unwrap();
            for ((id, at), text) in changes {
                seen.entry(id).or_default().insert(at, text);
            }
            let mut expected = Vec::new();
            for (id, changes) in &mut seen {
                let mut before: Option<String> = None;
                changes.retain(|_, text| std::mem::replace(&mut before, text.clone()) != *text);
                let ends: Vec<i64> = changes.keys().copied().skip(1).collect();
                for (version, (at, text)) in changes.iter().enumerate() {
                    if let Some(text) = text {
                        expected.push((*id, Some(*at), Some(text.clone()), ends.get(version).copied()));
                    }
                }
            }
            prop_assert_eq!(table(root.path()), expected);
        }
    }
}

/// The local disk, whose outputs cannot be published.
#[derive(Debug)]
struct Broken(Arc<DynSink>);

impl TransactionalSink for Broken {
    type Prepared = PreparedCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        self.0.begin(spec)
    }

    fn commit(&self, prepared: Vec<PreparedCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        prepared
            .iter()
            .map(|_| Err(StorageError::Interrupted))
            .collect()
    }
}

#[test]
fn a_merge_that_was_interrupted_is_completed() {
    let modes = [
        WriteMode::Replace {
            by: vec!["id".to_owned()],
            delete: deletes(),
            order: None,
        },
        WriteMode::History {
            by: vec!["id".to_owned()],
            delete: deletes(),
        },
    ];
    for (mode, vectors) in modes
        .into_iter()
        .flat_map(|mode| [(mode.clone(), false), (mode, true)])
    {
        let root = tempdir().unwrap();
        let text = |text: &str| Some(text.to_owned());
        write(
            root.path(),
            (&mode, vectors),
            &(1..9).map(|id| (id, 0, text("c"))).collect::<Vec<_>>(),
            1,
            &file_connectors(),
        )
        .unwrap();
        let before = table(root.path());
        let broken = file_connectors().map_sinks(|sink| Arc::new(Broken(sink)));
        write(
            root.path(),
            (&mode, vectors),
            &[(1, 5, text("x")), (2, 5, None), (0, 5, text("d"))],
            1,
            &broken,
        )
        .unwrap_err();
        assert_eq!(table(root.path()), before);
        sweep(root.path());
        let current = table(root.path())
            .into_iter()
            .filter(|(id, .., until)| *id < 4 && until.is_none());
        assert_eq!(
            current
                .map(|(id, _, text, _)| (id, text.unwrap()))
                .collect::<Vec<_>>(),
            [
                (0, "d".to_owned()),
                (1, "x".to_owned()),
                (3, "c".to_owned())
            ]
        );
        sweep(root.path());
        assert!(!root.path().join("table/.runi-tmp").exists());
    }
}

#[test]
fn a_history_counts_new_closed_and_removed_versions() {
    let root = tempdir().unwrap();
    let mode = WriteMode::History {
        by: vec!["id".to_owned()],
        delete: deletes(),
    };
    let load = |changes: &[Change]| {
        let location = delta("table");
        let mut sink = open(&SinkSpec {
            mode: &mode,
            query_engine: Some(Arc::new(runi_sql::DataFusionSinkQueries)),
            ..spec(root.path(), &location, columns(true))
        })
        .unwrap();
        sink.write(&batch(changes, true)).unwrap();

        let mut staged = sink.finish().unwrap();
        let prepared = staged.prepare(&BatchIdentity::default()).unwrap();
        let connectors = file_connectors();
        let sink = connectors.get(&location).unwrap().sink().unwrap();
        sink.commit(vec![prepared]).remove(0).unwrap();

        let counts = staged.changes();
        (counts.inserted, counts.updated, counts.deleted)
    };
    let text = |text: &str| Some(text.to_owned());

    assert_eq!(load(&[(1, 0, text("a")), (2, 0, text("a"))]), (2, 0, 0));
    assert_eq!(load(&[(1, 5, text("b")), (2, 5, text("a"))]), (1, 1, 0));
    // The correction undoes the second version, and reopens the first.
    assert_eq!(load(&[(1, 5, text("a"))]), (0, 1, 1));
    assert_eq!(load(&[(2, 7, None)]), (0, 1, 0));
}

#[test]
fn a_merge_keeps_the_columns_that_another_tool_adds_while_it_is_open() {
    let root = tempdir().unwrap();
    let location = delta("table");
    let mode = WriteMode::Replace {
        by: vec!["id".to_owned()],
        delete: deletes(),
        order: None,
    };
    let stage = |text: &str, has_times: bool| {
        let mut sink = open(&SinkSpec {
            mode: &mode,
            key_is_unique: true,
            query_engine: Some(Arc::new(runi_sql::DataFusionSinkQueries)),
            ..spec(root.path(), &location, columns(has_times))
        })
        .unwrap();
        let rows = batch(&[(1, 5, Some(text.to_owned()))], has_times);
        sink.write(&rows).unwrap();
        sink.finish().unwrap()
    };
    let commit = |mut staged: runi_io::sink::BoxedStagedOutput| {
        let prepared = staged.prepare(&BatchIdentity::default()).unwrap();
        let connectors = file_connectors();
        let sink = connectors.get(&location).unwrap().sink().unwrap();
        sink.commit(vec![prepared]).remove(0).unwrap();
    };
    commit(stage("a", true));

    // Another tool takes the table over, and leaves it with the first `count` columns.
    let entry = |version: u64| {
        let name = format!("table/_delta_log/{version:020}.json");
        root.path().join(name)
    };
    let set_columns = |version: u64, count: usize| {
        let first = std::fs::read_to_string(entry(0)).unwrap();
        let line = first.lines().find(|line| line.contains("\"metaData\""));
        let mut action: serde_json::Value = serde_json::from_str(line.unwrap()).unwrap();
        let metadata = &mut action["metaData"];

        let schema = metadata["schemaString"].as_str().unwrap();
        let mut schema: serde_json::Value = serde_json::from_str(schema).unwrap();
        schema["fields"].as_array_mut().unwrap().truncate(count);
        metadata["schemaString"] = schema.to_string().into();
        metadata["configuration"] = serde_json::json!({});
        std::fs::write(entry(version), action.to_string()).unwrap();
    };

    set_columns(1, 2);
    let staged = stage("b", false);
    set_columns(2, 4);
    commit(staged);

    let expected = (1, Some(5), Some("b".to_owned()), None);
    assert_eq!(table(root.path()), [expected]);
}
