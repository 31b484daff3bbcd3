//! The state of a Delta table: what it survives, and what it notices.

use crate::sink::support::{delta, read_parquet, spec};
use crate::sink::tables::active_files;
use crate::source::read;
use arrow::array::{ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, StructArray};
use arrow::buffer::BooleanBuffer;
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, Field, Int64Type};
use parquet::arrow::ArrowWriter;
use runi_connectors::delta::{ExistingTable, MaintenanceTask};
use runi_connectors::file_connectors;
use runi_io::StorageError;
use runi_io::connector::{
    Connector, Connectors, ErasureFilter, ErasureSpec, RowMatches, StateTarget,
};
use runi_io::dataset::{
    DatasetSpec, DeletePolicy, Fingerprint, LoadId, Resolution, RowIntegrity, StoredDataset,
};
use runi_io::sink::{BatchIdentity, CommitOutcome, SinkSpec};
use runi_io::source::ReadOptions;
use runi_model::interval::Interval;
use runi_model::ir::WriteMode;
use runi_model::record::{BatchRecord, NotWritten, RowChanges};
use runi_model::scalar::Duration;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::{TempDir, tempdir};

const VACUUM: MaintenanceTask<'static> = MaintenanceTask::Vacuum(Some(Duration { ms: 0 }));

/// Something that another tool does to a table.
type ForeignChange = fn(&Table);

/// One run of a writer.
#[derive(Clone)]
struct Load {
    writer: &'static str,
    /// The writer whose loads `--adopt` takes over.
    former_writer: Option<&'static str>,
    scenario: &'static str,
    mode: WriteMode,
    /// A day in January.
    day: Option<u32>,
    /// Runs with the same inputs are the same batch.
    inputs: &'static str,
    is_forced: bool,
    resolution: Resolution,
    key_is_unique: bool,
    deletion_vectors: bool,
}

fn append(inputs: &'static str) -> Load {
    Load {
        writer: "writer",
        former_writer: None,
        scenario: "load",
        mode: WriteMode::Append,
        day: None,
        inputs,
        is_forced: false,
        resolution: Resolution::Strict,
        key_is_unique: false,
        deletion_vectors: false,
    }
}

fn day(day: u32, inputs: &'static str) -> Load {
    Load {
        day: Some(day),
        ..append(inputs)
    }
}

fn by_id(order: Option<&str>, delete: Option<&str>) -> WriteMode {
    WriteMode::Replace {
        by: vec!["id".to_owned()],
        delete: delete.map(str::to_owned),
        order: order.map(str::to_owned),
    }
}

fn numbers(values: &[i64]) -> ArrayRef {
    Arc::new(Int64Array::from(values.to_vec()))
}

fn batch(columns: Vec<(&str, ArrayRef)>) -> RecordBatch {
    let nullable = columns
        .into_iter()
        .map(|(name, column)| (name, column, true));
    RecordBatch::try_from_iter_with_nullable(nullable).unwrap()
}

fn ids(values: &[i64]) -> RecordBatch {
    batch(vec![("id", numbers(values))])
}

fn changes(inserted: u64, updated: u64, deleted: u64) -> RowChanges {
    RowChanges {
        inserted,
        updated,
        deleted,
    }
}

/// Matches the rows with this ID.
struct Subject(i64);

impl ErasureFilter for Subject {
    fn columns(&self) -> Vec<&String> {
        Vec::new()
    }

    fn needs(&self, column: &str) -> bool {
        column == "id"
    }

    fn suspects(&self, _: &str) -> bool {
        false
    }

    fn match_rows(&mut self, batch: &RecordBatch) -> Result<RowMatches, StorageError> {
        let ids = batch.column(0).as_primitive::<Int64Type>().iter();
        Ok(RowMatches {
            own: ids.map(|id| id == Some(self.0)).collect(),
            shared: BooleanBuffer::new_unset(batch.num_rows()),
        })
    }
}

/// A workspace whose runs share their connectors, and so their cached snapshots.
struct Table {
    root: TempDir,
    connectors: Connectors,
    /// The path of the sink, which may contain `${start}`.
    template: &'static str,
}

impl Table {
    fn at(template: &'static str) -> Self {
        Self {
            root: tempdir().unwrap(),
            connectors: file_connectors(),
            template,
        }
    }

    /// A table in which version `n - 1` has loaded day `n`, with the ID `n`.
    fn with_days(days: u32) -> Self {
        let table = Self::at("t");
        for number in 1..=days {
            table.load(&day(number, "a"), &ids(&[number.into()]));
        }
        table
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("t").join(name)
    }

    fn connector(&self) -> &Connector {
        self.connectors.get(&delta("t")).unwrap()
    }

    /// Calls `between` after phase one.
    fn try_load(
        &self,
        load: &Load,
        rows: &RecordBatch,
        between: impl FnOnce(),
    ) -> Result<(CommitOutcome, RowChanges), StorageError> {
        let interval: Option<Interval> = load
            .day
            .map(|day| format!("2026-01-{day:02}").parse().unwrap());
        let path = interval.map_or(self.template.to_owned(), |day| day.in_path(self.template));
        let is_per_interval = path != self.template;
        let dataset = DatasetSpec {
            scenario: load.scenario.to_owned(),
            writer: load.writer.to_owned(),
            former_writer: load.former_writer.map(str::to_owned),
            interval,
            is_per_interval,
            load: interval.map_or_else(LoadId::random, |day| {
                LoadId::of_interval(Fingerprint::of([load.writer]), day)
            }),
            deletes: DeletePolicy {
                allows_empty: false,
                allows_overlap: false,
                protects_intervals: false,
            },
            resolution: load.resolution,
            ..DatasetSpec::anonymous(load.mode.clone())
        };

        let stored = rows.num_columns() - usize::from(load.mode.delete().is_some());
        let schema = rows.schema().project(&Vec::from_iter(0..stored)).unwrap();
        let location = delta(&path);
        let mut sink = self.connectors.write(&SinkSpec {
            mode: &load.mode,
            key_is_unique: load.key_is_unique,
            deletion_vectors: load.deletion_vectors,
            dataset,
            path_template: is_per_interval.then(|| self.template.to_owned()),
            ..spec(self.root.path(), &location, Arc::new(schema))
        })?;
        sink.write(rows)?;

        let mut staged = sink.finish()?;
        let prepared = staged.prepare(&BatchIdentity {
            is_forced: load.is_forced,
            identity: Some(BatchRecord {
                inputs: load.inputs.to_owned(),
                contents: load.inputs.to_owned(),
                scenario: "code".to_owned(),
            }),
            ..BatchIdentity::default()
        })?;
        between();

        // Recovery repeats the commit.
        let sink = self.connector().sink().unwrap();
        let outcome = sink.commit(vec![prepared.clone()]).remove(0)?;
        assert_eq!(sink.commit(vec![prepared]).remove(0)?, outcome);
        Ok((outcome, staged.changes()))
    }

    #[track_caller]
    fn load(&self, load: &Load, rows: &RecordBatch) -> RowChanges {
        let (outcome, changes) = self.try_load(load, rows, || ()).unwrap();
        assert_eq!(outcome, CommitOutcome::Committed);
        changes
    }

    #[track_caller]
    fn assert_unchanged(&self, load: &Load, rows: &RecordBatch) {
        let (outcome, _) = self.try_load(load, rows, || ()).unwrap();
        assert_eq!(outcome, CommitOutcome::NotWritten(NotWritten::Unchanged));
    }

    #[track_caller]
    fn assert_fails(&self, load: &Load, rows: &RecordBatch, code: &str) {
        let error = self.try_load(load, rows, || ()).unwrap_err();
        assert_eq!(error.code(), code, "{error}");
    }

    fn stored(&self) -> StoredDataset {
        let target = StateTarget {
            root: self.root.path(),
            location: &delta(self.template),
        };
        self.connector().state().unwrap().load(&target).unwrap()
    }

    fn count_rows(&self) -> u64 {
        let target = StateTarget {
            root: self.root.path(),
            location: &delta(self.template),
        };
        let store = self.connector().state().unwrap();
        store.count_rows(&target).unwrap()
    }

    /// The integrity, and the number of intervals in the state.
    fn status(&self) -> (RowIntegrity, usize) {
        let stored = self.stored();
        let writers = stored.state.iter().flat_map(|state| state.writers.values());
        let intervals = writers.map(|writer| writer.intervals.len()).sum();
        (stored.integrity, intervals)
    }

    /// The sorted rows that a source reads, with commas between the cells.
    fn rows_at(&self, path: &str) -> Vec<String> {
        let found = read(self.root.path(), &delta(path), None, ReadOptions::default());
        let text = |row: Vec<Option<String>>| {
            let cells: Vec<String> = row.into_iter().map(Option::unwrap_or_default).collect();
            cells.join(",")
        };
        let mut rows: Vec<String> = found.rows.into_iter().map(text).collect();
        rows.sort();
        rows
    }

    fn rows(&self) -> Vec<String> {
        self.rows_at("t")
    }

    fn maintain(&self, task: MaintenanceTask<'_>) {
        let (stores, root) = (Default::default(), self.root.path());
        let table = ExistingTable::open(&stores, root, &self.path(""), Arc::default());
        table.unwrap().execute(task).unwrap();
    }

    fn erase(&self, id: i64) {
        let spec = ErasureSpec {
            root: self.root.path(),
            location: &delta("t"),
            interrupt: &Arc::default(),
            before_purge: &|| Ok(()),
        };
        let eraser = self.connector().eraser().unwrap();
        assert_eq!(eraser.erase(&spec, &mut Subject(id)).unwrap().rows, 1);
    }

    /// Deletes all log entries up to `last`, after another tool has added one more.
    fn expire_log(&self, last: u64) {
        self.foreign("VACUUM END", json!({}), Vec::new());
        self.foreign_checkpoint();
        for version in 0..=last {
            fs::remove_file(self.entry(version)).unwrap();
        }
    }

    fn entry(&self, version: u64) -> PathBuf {
        self.path(&format!("_delta_log/{version:020}.json"))
    }

    /// The first action of this kind in a version.
    fn action(&self, version: u64, kind: &str) -> Value {
        let text = fs::read_to_string(self.entry(version)).unwrap();
        let mut actions = text
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        actions
            .find_map(|action| action.get(kind).cloned())
            .unwrap()
    }

    fn state_file(&self, version: u64) -> PathBuf {
        let number = &self.action(version, "txn")["version"];
        self.path(&format!("_delta_log/_runi/state-{number}"))
    }

    /// Commits as another tool.
    fn foreign(&self, operation: &str, parameters: Value, actions: Vec<Value>) {
        let info = json!({"commitInfo": {
            "timestamp": 1,
            "operation": operation,
            "operationParameters": parameters,
        }});
        let lines: Vec<String> = [info]
            .iter()
            .chain(&actions)
            .map(Value::to_string)
            .collect();
        let version = (0..).find(|version| !self.entry(*version).exists());
        fs::write(self.entry(version.unwrap()), lines.join("\n")).unwrap();
    }

    /// The actions that remove the files which these versions have added.
    fn removals(&self, versions: &[u64]) -> Vec<Value> {
        let removal = |version: &u64| {
            let path = self.action(*version, "add")["path"].clone();
            json!({"remove": {"path": path, "dataChange": true, "deletionTimestamp": 1}})
        };
        versions.iter().map(removal).collect()
    }

    /// Writes a file, and returns its action, which has no statistics.
    fn foreign_file(&self, name: &str, rows: &RecordBatch, data_change: bool) -> Value {
        let file = File::create(self.path(name)).unwrap();
        let mut writer = ArrowWriter::try_new(file, rows.schema(), None).unwrap();
        writer.write(rows).unwrap();
        writer.close().unwrap();

        let size = self.path(name).metadata().unwrap().len();
        json!({"add": {
            "path": name,
            "partitionValues": {},
            "size": size,
            "modificationTime": 4_000_000_000_000_i64,
            "dataChange": data_change,
        }})
    }

    fn foreign_append(&self, id: i64) {
        let file = self.foreign_file(&format!("{id}.parquet"), &ids(&[id]), true);
        self.foreign("WRITE", json!({"mode": "Append"}), vec![file]);
    }

    fn foreign_checkpoint(&self) {
        let url = url::Url::from_directory_path(self.path("")).unwrap();
        let created = runi_io::runtime::block_on("cannot write a checkpoint", async {
            let table = deltalake_core::open_table(url).await?;
            deltalake_core::checkpoints::create_checkpoint(&table, None).await
        });
        created.unwrap().unwrap();
    }

    fn foreign_optimize(&self) {
        let files = active_files(&self.path(""));
        let batches: Vec<RecordBatch> = files
            .iter()
            .map(|file| read_parquet(&self.path(file)))
            .collect();
        let rows = concat_batches(&batches[0].schema(), &batches).unwrap();

        let mut actions: Vec<Value> = files
            .iter()
            .map(|path| json!({"remove": {"path": path, "dataChange": false}}))
            .collect();
        let mut added = self.foreign_file("optimized.parquet", &rows, false);
        added["add"]["stats"] = json!({"numRecords": rows.num_rows()}).to_string().into();
        actions.push(added);
        self.foreign("OPTIMIZE", json!({}), actions);
    }
}

#[test]
fn state_numbers_rise_with_every_commit_including_a_restore() {
    let table = Table::with_days(4);
    table.maintain(MaintenanceTask::Restore(1));
    assert_eq!(table.status(), (RowIntegrity::Intact, 2));
    assert!(table.stored().state.unwrap().revision > 4);
    table.load(&day(3, "a"), &ids(&[3]));

    let numbers: Vec<i64> = (0..=5)
        .map(|version| table.action(version, "txn")["version"].as_i64().unwrap())
        .collect();
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
    assert_eq!(table.rows(), ["1", "2", "3"]);
}

#[test]
fn an_append_does_not_list_the_files_of_its_table() {
    for [first, second, third] in [
        [day(1, "a"), day(2, "a"), day(3, "a")],
        [append("a"), append("b"), append("c")],
    ] {
        let table = Table::at("t");
        table.load(&first, &ids(&[1]));
        table.load(&second, &ids(&[2]));

        // From now on, listing the files fails.
        let entry = fs::read_to_string(table.entry(0)).unwrap();
        let damaged = entry.replace(r#""size":"#, r#""size":"unknown","bytes":"#);
        fs::write(table.entry(0), damaged).unwrap();
        let table = Table {
            connectors: file_connectors(),
            ..table
        };

        assert_eq!(table.stored().integrity, RowIntegrity::Intact);
        assert_eq!(table.load(&third, &ids(&[3])), changes(1, 0, 0));
        let forced = Load {
            is_forced: true,
            ..third
        };
        table.try_load(&forced, &ids(&[4]), || ()).unwrap_err();

        fs::write(table.entry(0), entry).unwrap();
        assert_eq!(table.rows(), ["1", "2", "3"]);
    }
}

#[test]
fn the_protocol_of_a_table_restricts_its_writer() {
    let table = Table::with_days(1);
    let mut metadata = table.action(0, "metaData");
    metadata["configuration"] = json!({"delta.appendOnly": "true"});
    let change = |action: Value| table.foreign("SET TBLPROPERTIES", json!({}), vec![action]);
    let rejection = |load: Load| {
        let error = table.try_load(&load, &ids(&[9]), || ()).unwrap_err();
        error.to_string()
    };

    change(json!({"metaData": metadata}));
    table.load(&day(2, "a"), &ids(&[2]));
    assert!(rejection(day(1, "b")).contains("append-only"));

    change(json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 4}}));
    assert!(rejection(day(1, "b")).contains("append-only"));

    change(json!({"protocol": {
        "minReaderVersion": 1,
        "minWriterVersion": 7,
        "writerFeatures": ["appendOnly", "icebergCompatV1"],
    }}));
    assert!(rejection(day(3, "a")).contains("`icebergCompatV1`"));
}

#[test]
fn the_state_survives_a_foreign_vacuum_and_a_log_cleanup() {
    let table = Table::with_days(10);
    let active = active_files(&table.path(""));
    for entry in fs::read_dir(table.path("")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(
            name == "_delta_log" || name == ".runi-tmp" || active.contains(&name),
            "a vacuum would delete {name}"
        );
    }

    // The tenth commit has written a checkpoint.
    for version in 0..9 {
        fs::remove_file(table.entry(version)).unwrap();
    }
    let table = Table {
        connectors: file_connectors(),
        ..table
    };
    assert_eq!(table.status(), (RowIntegrity::Intact, 10));
    table.assert_unchanged(&day(3, "a"), &ids(&[3]));
}

#[test]
fn foreign_commits_that_have_expired_are_judged_by_their_files() {
    let cases: [(ForeignChange, RowIntegrity); 4] = [
        (|table| table.erase(1), RowIntegrity::Intact),
        (
            |table| table.foreign("DELETE", json!({}), table.removals(&[0])),
            RowIntegrity::Modified,
        ),
        (Table::foreign_optimize, RowIntegrity::Intact),
        (
            |table| table.foreign("RESTORE", json!({"version": 0}), table.removals(&[1])),
            RowIntegrity::Diverged,
        ),
    ];

    for (change, integrity) in cases {
        let table = Table::with_days(2);
        change(&table);
        table.expire_log(2);
        assert_eq!(table.status(), (integrity, 2));
    }
}

#[test]
fn an_expired_restore_of_the_same_size_is_not_mistaken_for_a_compaction() {
    let table = Table::with_days(1);
    table.load(&day(1, "b"), &ids(&[2]));

    let mut actions = table.removals(&[1]);
    actions.push(json!({"add": table.action(0, "add")}));
    table.foreign("RESTORE", json!({"version": 0}), actions);
    table.foreign_optimize();
    table.expire_log(3);
    assert_eq!(table.stored().integrity, RowIntegrity::Diverged);
}

#[test]
fn an_expired_compaction_is_recognized_after_any_kind_of_commit() {
    let commits: [ForeignChange; 4] = [
        |table| {
            let merge = Load {
                mode: by_id(None, None),
                ..append("c")
            };
            table.load(&merge, &ids(&[2, 4]));
        },
        |table| {
            table.maintain(MaintenanceTask::Compact);
            let forced = Load {
                is_forced: true,
                ..append("b")
            };
            table.load(&forced, &ids(&[4]));
        },
        |table| table.erase(2),
        |table| table.maintain(MaintenanceTask::Restore(0)),
    ];

    for (number, commit) in commits.into_iter().enumerate() {
        let table = Table::at("t");
        table.load(&append("a"), &ids(&[1]));
        table.load(&append("b"), &ids(&[2, 3]));
        commit(&table);

        table.foreign_optimize();
        let versions = (0..).take_while(|version| table.entry(*version).exists());
        table.expire_log(versions.last().unwrap());
        assert_eq!(table.stored().integrity, RowIntegrity::Intact, "{number}");
    }
}

#[test]
fn a_load_is_not_skipped_if_a_data_file_is_missing_or_truncated() {
    let faults: [fn(PathBuf); 2] = [
        |file| fs::remove_file(file).unwrap(),
        |file| fs::write(file, "PAR1").unwrap(),
    ];

    for inject in faults {
        let table = Table::with_days(2);
        inject(table.path(&active_files(&table.path(""))[0]));
        table.assert_fails(&day(1, "a"), &ids(&[1]), "E0841");

        let refresh = Load {
            resolution: Resolution::FullRefresh,
            ..day(1, "a")
        };
        table.load(&refresh, &ids(&[1]));
        assert_eq!(table.rows(), ["1"]);
    }
}

#[test]
fn an_interval_is_replaced_after_a_foreign_optimize() {
    for deletion_vectors in [false, true] {
        let table = Table::with_days(5);
        table.foreign_optimize();
        assert_eq!(table.status(), (RowIntegrity::Intact, 5));

        let corrected = Load {
            deletion_vectors,
            ..day(2, "b")
        };
        assert_eq!(table.load(&corrected, &ids(&[6, 7])), changes(2, 0, 1));
        assert_eq!(table.rows(), ["1", "3", "4", "5", "6", "7"]);
        assert_eq!(table.count_rows(), 6);
    }
}

#[test]
fn intervals_without_load_ids_are_not_appended_again() {
    let table = Table::with_days(1);
    let mut metadata = table.action(0, "metaData");
    let schema = metadata["schemaString"].as_str().unwrap();
    metadata["schemaString"] = schema.replace("_runi_load", "other").into();
    table.foreign(
        "CHANGE COLUMN",
        json!({}),
        vec![json!({"metaData": metadata})],
    );

    table.assert_fails(&day(1, "b"), &ids(&[1]), "E0841");
}

#[test]
fn intervals_that_were_rewritten_without_load_ids_are_not_appended_again() {
    // After a replacement, even a new day fails, because its commit would forget the others.
    for (operation, number) in [
        ("MERGE", 1),
        ("CREATE OR REPLACE TABLE", 1),
        ("CREATE OR REPLACE TABLE", 3),
    ] {
        let table = Table::with_days(2);
        let mut actions = table.removals(&[0, 1]);
        actions.push(table.foreign_file("copy.parquet", &ids(&[1, 2]), true));
        table.foreign(operation, json!({}), actions);

        table.assert_fails(&day(number, "b"), &ids(&[number.into()]), "E0841");
    }
}

#[test]
fn the_last_load_is_replaced_after_a_compaction_but_not_after_a_foreign_one() {
    let table = Table::at("t");
    table.load(&append("a"), &ids(&[1]));
    table.load(&append("b"), &ids(&[2, 3]));
    table.maintain(MaintenanceTask::Compact);
    assert_eq!(table.stored().integrity, RowIntegrity::Intact);
    table.assert_unchanged(&append("b"), &ids(&[2, 3]));

    let forced = Load {
        is_forced: true,
        ..append("b")
    };
    assert_eq!(table.load(&forced, &ids(&[4])), changes(1, 0, 2));
    assert_eq!(table.load(&forced, &ids(&[5])), changes(1, 0, 1));

    table.foreign_optimize();
    table.assert_fails(&forced, &ids(&[6]), "E0841");
    assert_eq!(table.rows(), ["1", "5"]);
}

#[test]
fn a_foreign_restore_rewinds_the_state_even_after_further_commits() {
    for parameters in [json!({"version": "0"}), json!({"timestamp": "2026-01-01"})] {
        let table = Table::with_days(3);
        table.foreign("RESTORE", parameters, table.removals(&[1, 2]));
        assert_eq!(table.status(), (RowIntegrity::Intact, 1));

        table.foreign_append(9);
        table.maintain(VACUUM);
        assert_eq!(table.status(), (RowIntegrity::Modified, 1));

        // Loading one of the lost days does not hide the other.
        table.load(&day(2, "a"), &ids(&[2]));
        assert_eq!(table.status(), (RowIntegrity::Intact, 2));
        table.load(&day(3, "a"), &ids(&[3]));
        assert_eq!(table.rows(), ["1", "2", "3", "9"]);
    }
}

#[test]
fn a_restore_has_the_integrity_of_the_restored_version() {
    let table = Table::with_days(1);
    table.foreign_append(8);
    table.foreign_append(9);

    table.maintain(MaintenanceTask::Restore(1));
    assert_eq!(table.rows(), ["1", "8"]);
    assert_eq!(table.status(), (RowIntegrity::Modified, 1));

    table.maintain(MaintenanceTask::Restore(0));
    assert_eq!(table.rows(), ["1"]);
    assert_eq!(table.status(), (RowIntegrity::Intact, 1));
}

#[test]
fn a_foreign_restore_to_a_version_without_its_state_diverges() {
    let table = Table::with_days(2);
    fs::remove_file(table.state_file(0)).unwrap();
    table.foreign("RESTORE", json!({"version": 0}), table.removals(&[1]));
    assert_eq!(table.stored().integrity, RowIntegrity::Diverged);

    for number in 1..=2 {
        table.load(&day(number, "a"), &ids(&[number.into()]));
    }
    assert_eq!(table.rows(), ["1", "2"]);
}

#[test]
fn foreign_changes_determine_the_integrity() {
    let cases: [(&str, &[u64], RowIntegrity); 4] = [
        ("SET TBLPROPERTIES", &[], RowIntegrity::Intact),
        ("DELETE", &[0], RowIntegrity::Modified),
        ("DELETE", &[0, 1], RowIntegrity::Emptied),
        ("RESTORE", &[0], RowIntegrity::Diverged),
    ];

    for (operation, removed, integrity) in cases {
        let table = Table::with_days(2);
        let before = table.stored().state.unwrap().data_version;
        table.foreign(operation, json!({}), table.removals(removed));

        let stored = table.stored();
        assert_eq!(stored.integrity, integrity, "{operation} {removed:?}");
        assert_eq!(stored.has_rows, removed.len() < 2);
        assert_eq!(
            stored.state.unwrap().data_version == before,
            removed.is_empty()
        );
    }
}

#[test]
fn a_table_is_only_replaced_if_none_of_its_rows_survives() {
    let cases: [(&str, &[u64], RowIntegrity); 4] = [
        ("WRITE", &[0], RowIntegrity::Modified),
        ("WRITE", &[0, 1], RowIntegrity::Diverged),
        ("CLONE", &[0, 1], RowIntegrity::Diverged),
        ("UPDATE", &[0, 1], RowIntegrity::Modified),
    ];
    for (operation, removed, integrity) in cases {
        let table = Table::with_days(2);
        let mut actions = table.removals(removed);
        actions.push(table.foreign_file("new.parquet", &ids(&[7]), true));
        table.foreign(operation, json!({"mode": "Overwrite"}), actions);
        table.foreign_append(9);

        let found = table.stored().integrity;
        assert_eq!(found, integrity, "{operation} {removed:?}");
    }

    let table = Table::with_days(2);
    table.foreign("DELETE", json!({}), table.removals(&[0, 1]));
    table.foreign_append(1);
    assert_eq!(table.stored().integrity, RowIntegrity::Diverged);
}

#[test]
fn a_restore_does_not_load_erased_rows_again() {
    let restores: [ForeignChange; 2] = [
        |table| table.maintain(MaintenanceTask::Restore(0)),
        |table| table.foreign("RESTORE", json!({"version": 0}), table.removals(&[2])),
    ];

    for restore in restores {
        let table = Table::with_days(1);
        table.load(&day(2, "a"), &ids(&[2, 3]));
        table.erase(2);
        table.assert_unchanged(&day(2, "a"), &ids(&[2, 3]));

        restore(&table);
        table.assert_fails(&day(2, "a"), &ids(&[2, 3]), "E0841");

        let adopted = Load {
            resolution: Resolution::Adopt,
            ..day(2, "b")
        };
        table.load(&adopted, &ids(&[3]));
        table.load(&day(3, "a"), &ids(&[4]));
        assert_eq!(table.rows(), ["1", "3", "4"]);
    }
}

#[test]
fn a_missing_file_does_not_make_an_overwrite_undo_an_erasure() {
    let overwrite = Load {
        mode: WriteMode::OVERWRITE,
        ..append("a")
    };
    let table = Table::at("t");
    table.load(&overwrite, &ids(&[1, 2]));
    table.erase(2);

    fs::remove_file(table.path(&active_files(&table.path(""))[0])).unwrap();

    table.assert_fails(&overwrite, &ids(&[1, 2]), "E0841");
}

#[test]
fn an_erasure_does_not_hide_a_foreign_change() {
    let table = Table::with_days(2);
    table.foreign_append(9);
    table.erase(1);
    assert_eq!(table.status(), (RowIntegrity::Modified, 2));
}

#[test]
fn a_table_without_a_state_only_accepts_rows_once_it_is_adopted() {
    for (names_run, has_own_name) in [(true, false), (false, true), (false, false)] {
        let table = Table::at("t");
        table.load(&append("a"), &ids(&[1]));
        fs::remove_dir_all(table.path("_delta_log/_runi")).unwrap();

        let mut entry = fs::read_to_string(table.entry(0)).unwrap();
        entry = entry.replace("runi:state", "other");
        if !names_run {
            entry = entry.replace("\"runi.", "\"other.");
        }
        if !has_own_name {
            let name = active_files(&table.path("")).remove(0);
            fs::rename(table.path(&name), table.path("rows.parquet")).unwrap();
            entry = entry.replace(&name, "rows.parquet");
        }
        fs::write(table.entry(0), entry).unwrap();

        table.assert_fails(&append("a"), &ids(&[1]), "E0841");

        let adopted = Load {
            resolution: Resolution::Adopt,
            ..append("b")
        };
        table.load(&adopted, &ids(&[2]));
        table.load(&append("c"), &ids(&[3]));
        assert_eq!(table.rows(), ["1", "2", "3"]);
    }
}

#[test]
fn a_missing_damaged_or_outdated_state_stops_loads_until_the_rows_are_adopted() {
    let faults: [ForeignChange; 3] = [
        |table| fs::remove_file(table.state_file(1)).unwrap(),
        |table| fs::write(table.state_file(1), "damaged").unwrap(),
        |table| _ = fs::copy(table.state_file(0), table.state_file(1)).unwrap(),
    ];

    for inject in faults {
        let table = Table::with_days(2);
        inject(&table);
        assert!(table.stored().state.is_none());
        assert_eq!(table.stored().integrity, RowIntegrity::Diverged);
        table.assert_fails(&day(2, "a"), &ids(&[2]), "E0841");

        let adopted = Load {
            resolution: Resolution::Adopt,
            ..day(2, "a")
        };
        table.load(&adopted, &ids(&[2]));
        table.load(&day(1, "a"), &ids(&[1]));
        assert_eq!(table.rows(), ["1", "2"]);
    }
}

#[test]
fn a_load_whose_log_entry_has_lost_its_transaction_is_not_repeated() {
    let mut table = Table::at("t");
    table.load(&append("a"), &ids(&[1]));
    table.load(&append("b"), &ids(&[2]));

    let entry = fs::read_to_string(table.entry(1)).unwrap();
    let lines = entry.lines().filter(|line| !line.contains("runi:state"));
    fs::write(table.entry(1), Vec::from_iter(lines).join("\n")).unwrap();
    table.connectors = file_connectors();

    table.assert_fails(&append("b"), &ids(&[2]), "E0841");
    assert_eq!(table.rows(), ["1", "2"]);
}

#[test]
fn the_state_of_a_newer_version_is_not_replaced() {
    let table = Table::with_days(1);
    let json = r#"{"version":2}"#;
    let state = format!("{}\n{json}", blake3::hash(json.as_bytes()).to_hex());
    fs::write(table.state_file(0), state).unwrap();

    let refresh = Load {
        resolution: Resolution::FullRefresh,
        ..day(1, "a")
    };
    let error = table.try_load(&refresh, &ids(&[2]), || ()).unwrap_err();
    assert!(error.to_string().contains("upgrade Runi"), "{error}");
    assert!(!table.entry(1).exists());
}

#[test]
fn an_append_that_loses_a_race_commits_a_new_state() {
    let table = Table::with_days(2);
    let raced = table.try_load(&day(2, "b"), &ids(&[3]), || table.foreign_append(9));
    assert_eq!(raced.unwrap().0, CommitOutcome::Committed);
    assert_eq!(table.status(), (RowIntegrity::Intact, 2));
    assert_eq!(table.rows(), ["1", "3", "9"]);

    table.maintain(VACUUM);
    let states = fs::read_dir(table.path("_delta_log/_runi")).unwrap();
    let states: Vec<PathBuf> = states.map(|entry| entry.unwrap().path()).collect();
    assert_eq!(states, [table.state_file(3)]);
}

#[test]
fn a_load_conflicts_with_a_commit_that_moves_or_undoes_rows() {
    let races: [(u32, ForeignChange); 2] = [
        (2, Table::foreign_optimize),
        (3, |table| {
            table.foreign("DELETE", json!({}), table.removals(&[0, 1]))
        }),
    ];

    for (number, race) in races {
        let table = Table::with_days(2);
        let raced = table.try_load(&day(number, "b"), &ids(&[7]), || race(&table));
        let (outcome, _) = raced.unwrap();
        assert!(
            matches!(
                outcome,
                CommitOutcome::NotWritten(NotWritten::Conflict { .. })
            ),
            "{outcome:?}"
        );
        assert!(!table.rows().contains(&"7".to_owned()));
        assert_eq!(
            fs::read_dir(table.path("_delta_log/_runi"))
                .unwrap()
                .count(),
            2
        );
    }
}

#[test]
fn a_cached_snapshot_is_not_used_for_a_table_that_was_created_again() {
    let (table, other) = (Table::with_days(1), Table::with_days(1));
    let before = table.stored().state.unwrap().id;

    fs::remove_dir_all(table.path("")).unwrap();
    assert!(table.stored().state.is_none());
    fs::rename(other.root.path().join("t"), table.root.path().join("t")).unwrap();
    assert_ne!(table.stored().state.unwrap().id, before);
}

#[test]
fn a_merge_counts_its_inserts_updates_and_deletes() {
    let rows = |ids: &[i64], at: &[i64], deleted: &[i64]| {
        let is_deleted: BooleanArray = ids.iter().map(|id| Some(deleted.contains(id))).collect();
        batch(vec![
            ("id", numbers(ids)),
            ("at", numbers(at)),
            ("deleted", Arc::new(is_deleted) as ArrayRef),
        ])
    };

    for deletion_vectors in [false, true] {
        let table = Table::at("t");
        let merge = |inputs| Load {
            mode: by_id(Some("at"), Some("deleted")),
            key_is_unique: true,
            deletion_vectors,
            ..append(inputs)
        };
        let first = rows(&Vec::from_iter(1..=20), &[5; 20], &[]);
        assert_eq!(table.load(&merge("a"), &first), changes(20, 0, 0));

        // An update, a late update, a delete, a late delete, an insert, and an unknown delete.
        let second = rows(&[1, 2, 3, 4, 21, 22], &[6, 4, 6, 4, 6, 6], &[3, 4, 22]);
        assert_eq!(table.load(&merge("b"), &second), changes(1, 1, 1));
        assert_eq!(table.count_rows(), 20);
    }
}

#[test]
fn a_removed_column_belongs_to_runi_even_without_the_state() {
    let table = Table::at("t");
    let replace = |inputs| Load {
        mode: by_id(None, None),
        resolution: Resolution::Adopt,
        ..append(inputs)
    };
    let first = batch(vec![("id", numbers(&[1, 2])), ("old", numbers(&[5, 6]))]);
    table.load(&replace("a"), &first);

    fs::remove_file(table.state_file(0)).unwrap();
    table.foreign_append(9);
    table.load(&replace("b"), &ids(&[1]));

    assert_eq!(table.rows(), ["1,", "2,6", "9,"]);
}

/// Rows with a struct `s` that has these fields.
fn with_struct(ids: &[i64], fields: &[&str]) -> RecordBatch {
    let fields = batch(fields.iter().map(|name| (*name, numbers(ids))).collect());
    let record: ArrayRef = Arc::new(StructArray::from(fields));
    batch(vec![("id", numbers(ids)), ("s", record)])
}

/// Rows with the column `score`.
fn with_score(ids: &[i64]) -> RecordBatch {
    batch(vec![("id", numbers(ids)), ("score", numbers(ids))])
}

fn replace_as(writer: &'static str, inputs: &'static str) -> Load {
    Load {
        writer,
        mode: by_id(None, None),
        ..append(inputs)
    }
}

#[test]
fn a_merge_does_not_null_the_nested_field_of_another_sink() {
    let table = Table::at("t");
    let merge = |writer, inputs| Load {
        key_is_unique: true,
        ..replace_as(writer, inputs)
    };
    table.load(&merge("narrow", "a"), &with_struct(&[1, 2], &["x"]));
    table.load(&merge("wide", "b"), &with_struct(&[2], &["x", "y"]));

    table.assert_fails(&merge("narrow", "c"), &with_struct(&[2], &["x"]), "E0822");

    // Each sink can update a row in which it loses no value of the other.
    let updated = table.load(&merge("narrow", "d"), &with_struct(&[1], &["x"]));
    assert_eq!(updated, changes(0, 1, 0));
    let updated = table.load(&merge("wide", "e"), &with_struct(&[2], &["x"]));
    assert_eq!(updated, changes(0, 1, 0));
}

#[test]
fn a_replace_nulls_only_the_columns_that_no_other_sink_has_written() {
    let table = Table::at("t");
    table.load(&replace_as("narrow", "a"), &ids(&[1]));
    table.load(&replace_as("wide", "b"), &with_score(&[2, 3, 4]));

    table.assert_fails(&replace_as("narrow", "c"), &ids(&[2]), "E0822");
    table.load(&replace_as("narrow", "d"), &ids(&[1]));
    table.load(&replace_as("wide", "e"), &ids(&[3]));

    // The column moves to another sink.
    table.load(&replace_as("also wide", "f"), &with_score(&[4]));
    table.assert_fails(&replace_as("wide", "g"), &ids(&[4]), "E0822");
    table.load(&replace_as("wide", "h"), &ids(&[3]));

    assert_eq!(table.rows(), ["1,", "2,2", "3,", "4,4"]);
}

#[test]
fn an_overwrite_does_not_drop_a_column_that_has_moved_to_another_sink() {
    let table = Table::at("t");
    let overwrite = |inputs| Load {
        mode: WriteMode::OVERWRITE,
        ..append(inputs)
    };
    table.load(&overwrite("a"), &with_score(&[1]));
    table.load(&replace_as("other", "b"), &with_score(&[2]));

    table.assert_fails(&overwrite("c"), &ids(&[1]), "E0841");
}

#[test]
fn an_append_reloads_its_day_without_a_column_that_another_sink_also_writes() {
    let table = Table::at("t");
    table.load(&day(1, "a"), &with_score(&[1]));
    table.load(&replace_as("other", "b"), &with_score(&[2]));

    assert_eq!(table.load(&day(1, "c"), &ids(&[3])), changes(1, 0, 1));
}

#[test]
fn a_renamed_sink_still_owns_its_columns() {
    let table = Table::at("t");
    table.load(&replace_as("old", "a"), &with_score(&[1, 2, 3]));

    let adoption = Load {
        former_writer: Some("old"),
        resolution: Resolution::Adopt,
        ..replace_as("new", "b")
    };
    table.load(&adoption, &ids(&[1]));
    table.load(&replace_as("new", "c"), &ids(&[2]));

    assert_eq!(table.rows(), ["1,", "2,", "3,3"]);
}

#[test]
fn a_day_is_reloaded_without_a_column_that_its_sink_has_removed() {
    let table = Table::at("t");
    table.load(&day(1, "a"), &with_score(&[1]));
    table.load(&day(2, "a"), &with_score(&[2]));

    assert_eq!(table.load(&day(1, "b"), &ids(&[3])), changes(1, 0, 1));
}

#[test]
fn a_managed_table_without_a_record_of_owners_protects_all_columns() {
    let table = Table::at("t");
    table.load(&day(1, "a"), &with_score(&[1]));
    let mut metadata = table.action(0, "metaData");
    metadata["configuration"] = json!({"runi.managed": "true"});
    let action = json!({"metaData": metadata});
    table.foreign("UNSET TBLPROPERTIES", json!({}), vec![action]);

    table.assert_fails(&day(1, "b"), &ids(&[3]), "E0822");

    table.load(&day(2, "a"), &with_score(&[2]));
    assert_eq!(table.load(&day(1, "b"), &ids(&[3])), changes(1, 0, 1));
}

#[test]
fn overwrites_of_different_writers_replace_each_others_columns() {
    let table = Table::at("t");
    let overwrite = |writer, inputs| Load {
        writer,
        mode: WriteMode::OVERWRITE,
        ..append(inputs)
    };

    for (wide, narrow) in [("a", "b"), ("c", "d")] {
        table.load(&overwrite("wide", wide), &with_score(&[1]));
        assert_eq!(table.rows(), ["1,1"]);

        table.load(&overwrite("narrow", narrow), &ids(&[2]));
        assert_eq!(table.rows(), ["2"]);
    }
}

#[test]
fn an_overwrite_drops_the_column_of_another_sink_only_in_a_full_refresh() {
    let table = Table::at("t");
    let overwrite = |inputs| Load {
        mode: WriteMode::OVERWRITE,
        ..append(inputs)
    };
    table.load(&overwrite("a"), &with_score(&[1]));
    table.load(&overwrite("b"), &ids(&[2]));
    table.load(&replace_as("wide", "c"), &with_score(&[3]));

    table.assert_fails(&overwrite("d"), &ids(&[4]), "E0841");

    let refresh = Load {
        resolution: Resolution::FullRefresh,
        ..overwrite("d")
    };
    table.load(&refresh, &ids(&[4]));
    assert_eq!(table.rows(), ["4"]);
}

#[test]
fn an_overwrite_counts_its_deletes_and_must_not_empty_the_table() {
    let table = Table::with_days(2);
    table.foreign_append(9);
    let overwrite = Load {
        mode: WriteMode::OVERWRITE,
        ..append("a")
    };

    table.assert_fails(&overwrite, &ids(&[]), "E0842");
    assert_eq!(table.load(&overwrite, &ids(&[1])), changes(1, 0, 3));
}

#[test]
fn an_interval_must_not_replace_the_rows_of_another() {
    let table = Table::at("t");
    let replace = |number, inputs| Load {
        mode: by_id(None, None),
        ..day(number, inputs)
    };
    table.load(&replace(1, "a"), &ids(&[1, 1, 2]));
    table.assert_fails(&replace(2, "a"), &ids(&[2, 3]), "E0842");

    // The corrected day no longer has the second key.
    assert_eq!(table.load(&replace(1, "b"), &ids(&[1])), changes(1, 0, 3));
    assert_eq!(table.rows(), ["1"]);
}

#[test]
fn a_full_refresh_replaces_the_rows_and_the_columns() {
    let table = Table::with_days(2);
    let flags = batch(vec![(
        "id",
        Arc::new(BooleanArray::from(vec![true])) as ArrayRef,
    )]);
    table.assert_fails(&day(1, "b"), &flags, "E0822");

    let refresh = Load {
        resolution: Resolution::FullRefresh,
        ..day(1, "b")
    };
    assert_eq!(table.load(&refresh, &flags), changes(1, 0, 2));
    assert_eq!(table.status(), (RowIntegrity::Intact, 1));
    assert_eq!(table.rows(), ["true"]);
}

#[test]
fn tables_of_single_intervals_share_one_state() {
    let table = Table::at("days/${start}");
    table.load(&day(1, "a"), &ids(&[1]));
    table.load(&day(2, "a"), &ids(&[2]));
    table.assert_unchanged(&day(1, "a"), &ids(&[1]));
    assert_eq!(table.status(), (RowIntegrity::Intact, 2));

    assert_eq!(table.load(&day(1, "b"), &ids(&[3, 4])), changes(2, 0, 1));
    assert_eq!(table.rows_at("days/2026-01-01"), ["3", "4"]);
    assert_eq!(table.count_rows(), 3);
}

#[test]
fn the_table_of_an_interval_keeps_the_rows_of_other_tools() {
    let table = Table::at("days/${start}");
    table.load(&day(1, "a"), &ids(&[1]));
    // Foreign commits go to `t`.
    std::os::unix::fs::symlink("days/2026-01-01", table.root.path().join("t")).unwrap();
    table.foreign_append(9);

    assert_eq!(table.load(&day(1, "b"), &ids(&[2])), changes(1, 0, 1));
    assert_eq!(table.rows_at("days/2026-01-01"), ["2", "9"]);

    let mut actions = table.removals(&[2]);
    actions.push(table.foreign_file("copy.parquet", &ids(&[2]), true));
    table.foreign("MERGE", json!({}), actions);
    table.assert_fails(&day(1, "c"), &ids(&[2]), "E0841");
}

#[test]
fn only_the_latest_large_states_are_kept() {
    let table = Table::at("t");
    let scenario: &'static str = "long name ".repeat(2000).leak();
    for number in 1..=22 {
        let load = Load {
            scenario,
            ..day(number, "a")
        };
        table.load(&load, &ids(&[number.into()]));
    }

    let exists = [0, 1, 2].map(|version| table.state_file(version).exists());
    assert_eq!(exists, [true, false, true]);
    assert_eq!(table.status(), (RowIntegrity::Intact, 22));
}

#[test]
fn nested_structs_can_gain_fields() {
    let record =
        |fields: Vec<(&str, ArrayRef)>| -> ArrayRef { Arc::new(StructArray::from(batch(fields))) };
    let rows = |ids: &[i64], names: &[&str]| {
        let inner = record(names.iter().map(|name| (*name, numbers(ids))).collect());
        batch(vec![
            ("id", numbers(ids)),
            ("s", record(vec![("inner", inner)])),
        ])
    };
    let merge = |inputs| Load {
        mode: by_id(None, None),
        key_is_unique: true,
        ..append(inputs)
    };

    let table = Table::at("t");
    table.load(&merge("a"), &rows(&[1, 2], &["a"]));
    table.load(&merge("b"), &rows(&[3], &["b", "a"]));
    // This rewrites the first file, which lacks the new field.
    assert_eq!(
        table.load(&merge("c"), &rows(&[2], &["a", "b"])),
        changes(0, 1, 0)
    );
    table.load(&merge("d"), &rows(&[4], &["a"]));
    table.assert_fails(&merge("e"), &rows(&[5], &["c"]), "E0822");
    table.maintain(MaintenanceTask::Compact);

    let stored = read_parquet(&table.path(&active_files(&table.path(""))[0]));
    let inner = stored.column(1).as_struct().column(0).as_struct();
    let fields = ["a", "b"].map(|name| Arc::new(Field::new(name, DataType::Int64, true)));
    assert_eq!(inner.fields().to_vec(), fields);

    let cells = |column: &ArrayRef| Vec::from_iter(column.as_primitive::<Int64Type>().iter());
    let mut found: Vec<_> = cells(inner.column(0))
        .into_iter()
        .zip(cells(inner.column(1)))
        .collect();
    found.sort_unstable();
    assert_eq!(
        found,
        [
            (Some(1), None),
            (Some(2), Some(2)),
            (Some(3), Some(3)),
            (Some(4), None)
        ]
    );
}
