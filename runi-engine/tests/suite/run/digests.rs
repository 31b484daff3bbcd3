//! A run hashes an input only if a decision needs its content, and each batch still counts once.

use super::support::Fixture;
use crate::sink::tables::ids;
use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use runi_connectors::{ConnectorSettings, all_connectors, file_connectors};
use runi_engine::run::{RunOptions, run};
use runi_engine::status::{RunHistory, ScenarioState, StaleReason, Status};
use runi_formats::open_files;
use runi_io::StorageError;
use runi_io::connector::{Connector, OutputRedirect};
use runi_io::digests::{digest, is_version_digest};
use runi_io::source::{Blob, DataFile, OpenSource, ReadAt, ReadOptions, Source, SourceSpec};
use runi_model::ir::Compression;
use runi_model::record::RunRecord;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const BETWEEN: &str = r#"type=parquet, path="out/between.parquet""#;
const APPEND: &str = r#"type=delta, path="all", mode=append"#;

fn parquet(columns: impl IntoIterator<Item = (String, Vec<i64>)>) -> Vec<u8> {
    let column = |(name, values): (String, Vec<i64>)| {
        let values: ArrayRef = Arc::new(Int64Array::from(values));
        (name, values)
    };
    let batch = RecordBatch::try_from_iter(columns.into_iter().map(column)).unwrap();

    let mut file = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut file, batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    file
}

fn file_with(ids: &[i64]) -> Vec<u8> {
    parquet([("id".to_owned(), ids.to_vec())])
}

fn footer(file: &[u8]) -> &[u8] {
    let end = file.len() - 8;
    let length = u32::from_le_bytes(file[end..end + 4].try_into().unwrap());
    &file[end - length as usize..]
}

/// A workspace in which `first` copies the IDs 1, 4 and 9 from `in.parquet` to `sink`.
fn workspace(sink: &str) -> Fixture {
    let contract = "Contract: Row\n  @drift(extra=warn)\n  id int64 @required\n";
    let first = format!(
        "Feature: First\n\nScenario: First\n  \
         @source(type=parquet, path=\"in.parquet\", contract=Row) as rows\n  \
         @step(name=Sorted)\n    @do select id from rows order by id asc\n  @sink({sink})\n"
    );

    let fixture = Fixture::new(&[
        ("contracts/row.contract", contract),
        ("features/first.dsl", &first),
    ]);
    fixture.write("in.parquet", file_with(&[1, 4, 9]));
    fixture
}

fn add_reader(fixture: &Fixture, name: &str, source: &str, sink: &str) {
    fixture.write(
        &format!("features/{name}.dsl"),
        format!(
            "Feature: {name}\n\nScenario: {name}\n  @source({source}, contract=Row) as rows\n  \
             @sink({sink})\n"
        ),
    );
}

/// Edits `first`, so that it writes other bytes for the same input.
fn reverse(fixture: &Fixture) {
    fixture.replace("features/first.dsl", "id asc", "id desc");
}

fn appended(fixture: &Fixture) -> Vec<i64> {
    let mut ids = ids(&fixture.path("all"));
    ids.sort_unstable();
    ids
}

fn options(fixture: &Fixture) -> RunOptions {
    RunOptions::new(fixture.root(), "test", file_connectors())
}

#[track_caller]
fn run_with(fixture: &Fixture, slug: &str, options: &RunOptions) -> RunRecord {
    let outcome = run(&fixture.selected_pipelines(&[slug])[0], options);
    assert_eq!(outcome.error.map(|error| error.to_string()), None);
    outcome.record
}

fn is_hashed(record: &RunRecord) -> bool {
    !is_version_digest(&record.inputs[0].digest)
}

/// A file that counts the bytes that are read from it.
#[derive(Debug, Clone)]
struct CountedFile {
    content: Bytes,
    read: Arc<AtomicUsize>,
}

impl ReadAt for CountedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let read = self.content.read_at(buffer, offset)?;
        self.read.fetch_add(read, Relaxed);
        Ok(read)
    }
}

impl Blob for CountedFile {
    fn open(&self) -> io::Result<Arc<dyn ReadAt>> {
        Ok(Arc::new(self.clone()))
    }

    fn is_unchanged(&self) -> bool {
        true
    }

    fn version(&self) -> Option<String> {
        Some("1".to_owned())
    }
}

impl Source for CountedFile {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let (bytes, blob) = (self.content.len() as u64, Arc::new(self.clone()));
        let file = DataFile::new("in.parquet", bytes, Compression::None, blob);
        open_files(spec, vec![file], options)
    }
}

/// Runs `first` on a file with this `content`. Returns its record and the number of bytes read.
fn count_reads(sink: &str, content: &Bytes) -> (RunRecord, usize) {
    let fixture = workspace(sink);
    let file = CountedFile {
        content: content.clone(),
        read: Arc::default(),
    };
    let counted = Connector::new("counted", |location| location.path == "in.parquet");
    let connectors = file_connectors().with(counted.with_source(Arc::new(file.clone())));

    let options = RunOptions::new(fixture.root(), "test", connectors);
    let record = run_with(&fixture, "first", &options);
    (record, file.read.load(Relaxed))
}

#[test]
fn an_append_hashes_the_bytes_that_it_decodes_without_reading_them_again() {
    let columns = ["id", "unused"].map(|name| (name.to_owned(), (0..20_000).collect()));
    let content = Bytes::from(parquet(columns));

    let (record, read) = count_reads(APPEND, &content);

    assert_eq!(record.inputs[0].digest, digest(blake3::hash(&content)));
    assert!(read < content.len() + content.len() / 8, "{read}");
}

#[test]
fn an_overwrite_reads_only_the_columns_that_it_needs() {
    let names = (1..30).map(|number| format!("c{number}"));
    let names = names.chain(["id".to_owned()]);
    let content = Bytes::from(parquet(names.map(|name| (name, (0..4000).collect()))));

    for (sink, is_read_in_full) in [
        (BETWEEN, false),
        (r#"type=delta, path="all""#, false),
        (r#"type=csv, path="all.csv""#, false),
        (APPEND, true),
    ] {
        let (record, read) = count_reads(sink, &content);

        assert_eq!(is_hashed(&record), is_read_in_full, "{sink}");
        assert_eq!(read > content.len() / 4, is_read_in_full, "{sink}: {read}");
    }
}

#[test]
fn datasets_are_hashed_only_for_a_signature_or_a_promotion() {
    for between in [
        BETWEEN,
        r#"type=delta, path="out/between""#,
        r#"type=arrow, path="out/between.arrow""#,
    ] {
        let fixture = workspace(between);
        add_reader(&fixture, "last", between, r#"type=csv, path="last.csv""#);
        let run_both = |options: &RunOptions| {
            ["first", "last"].map(|slug| is_hashed(&run_with(&fixture, slug, options)))
        };
        assert_eq!(run_both(&options(&fixture)), [false, false], "{between}");

        let signed = RunOptions {
            hashes_inputs: true,
            ..options(&fixture)
        };
        assert_eq!(run_both(&signed), [true, true], "{between}");

        let connectors = file_connectors().with_outputs(OutputRedirect::new("dev", "preview"));
        let redirected = RunOptions::new(fixture.root(), "test", connectors);
        assert_eq!(run_both(&redirected), [false, true], "{between}");
    }
}

#[test]
fn a_distant_append_recognizes_a_touched_input_and_a_changed_one() {
    let copy = r#"type=parquet, path="out/copy.parquet""#;
    let fixture = workspace(BETWEEN);
    add_reader(&fixture, "copy", BETWEEN, copy);
    add_reader(&fixture, "last", copy, APPEND);
    fixture.run_all().succeeds();

    fixture.touch("in.parquet");
    reverse(&fixture);
    fixture.run_scenario("first").succeeds();
    fixture.run_all().succeeds();
    assert_eq!(appended(&fixture), [1, 4, 9]);

    let changed = file_with(&[1, 5, 9]);
    assert_eq!(footer(&changed), footer(&fixture.bytes("in.parquet")));
    fixture.write("in.parquet", changed);
    fixture.run_all().succeeds();
    assert_eq!(appended(&fixture), [1, 1, 4, 5, 9, 9]);
}

#[test]
fn files_with_the_same_footer_are_different_batches_without_hashes() {
    let fixture = workspace(BETWEEN);
    let before = run_with(&fixture, "first", &options(&fixture));

    fixture.write("in.parquet", file_with(&[1, 5, 9]));
    let after = run_with(&fixture, "first", &options(&fixture));

    assert!(!is_hashed(&after));
    assert_ne!(before.batch, after.batch);
}

/// A workspace whose append has loaded a batch that `first` wrote without hashing its input.
fn workspace_with_later_append() -> Fixture {
    let fixture = workspace(BETWEEN);
    fixture.run_all().succeeds();

    add_reader(&fixture, "last", BETWEEN, APPEND);
    fixture.run_scenario("last").succeeds();
    fixture
}

#[test]
fn a_new_append_makes_its_upstream_scenario_stale_once() {
    let fixture = workspace_with_later_append();
    let (pipelines, options) = (fixture.selected_pipelines(&["first"]), options(&fixture));
    let status = || {
        let state = ScenarioState::load(&pipelines[0], &options).unwrap();
        state.status(None, &RunHistory::read(fixture.root(), false), 0)
    };
    assert_eq!(status(), Status::Stale(StaleReason::UnhashedInputs));

    fixture.run_scenario("first").succeeds();
    assert_eq!(status(), Status::Fresh);
}

#[test]
fn the_first_hashed_run_delivers_the_same_batch() {
    let fixture = workspace_with_later_append();

    reverse(&fixture);
    fixture.run_all().succeeds();
    assert_eq!(appended(&fixture), [1, 4, 9]);
}

#[test]
fn a_dataset_that_is_rebuilt_with_hashes_is_the_same_batch() {
    let fixture = workspace_with_later_append();

    std::fs::remove_dir_all(fixture.path("out")).unwrap();
    fixture.run_all().succeeds();
    assert_eq!(appended(&fixture), [1, 4, 9]);

    reverse(&fixture);
    fixture.run_all().succeeds();
    assert_eq!(appended(&fixture), [1, 4, 9]);
}

#[test]
fn an_overwrite_that_becomes_an_append_keeps_its_batch_once() {
    let changes: [fn(&Fixture); 2] = [reverse, |fixture| fixture.touch("in.parquet")];
    for change in changes {
        let fixture = workspace(r#"type=delta, path="all""#);
        fixture.run_all().succeeds();

        change(&fixture);
        fixture.replace("features/first.dsl", "\"all\"", "\"all\", mode=append");
        fixture.run_all().succeeds();
        assert_eq!(appended(&fixture), [1, 4, 9]);
    }
}

/// Runs a scenario as if its incremental readers were in another workspace.
fn run_without_readers(fixture: &Fixture, slug: &str) {
    let mut pipeline = fixture.selected_pipelines(&[slug]).remove(0);
    pipeline.has_incremental_readers = false;

    let outcome = run(&pipeline, &options(fixture));
    assert_eq!(outcome.error.map(|error| error.to_string()), None);
    assert!(!is_hashed(&outcome.record));
}

/// A workspace whose append has loaded one batch, and is unknown to `first`.
fn workspace_with_unknown_append() -> Fixture {
    let fixture = workspace(BETWEEN);
    add_reader(&fixture, "last", BETWEEN, APPEND);
    run_without_readers(&fixture, "first");
    fixture.run_scenario("last").succeeds();
    fixture
}

#[track_caller]
fn assert_batch_is_unknown(fixture: &Fixture, slug: &str) {
    let command = format!("`runi run {slug} --adopt`");
    let request = || fixture.request().select(slug);

    for request in [request(), request().force()] {
        let parts = ["may already have this batch", command.as_str()];
        request.run().fails().errors_contain(&parts);
        assert_eq!(appended(fixture), [1, 4, 9]);
    }
}

#[test]
fn an_unknown_append_adds_the_batches_that_are_certainly_new() {
    let select = "select id from rows order by id asc";

    // The size of the input stays the same, but the bytes or the number of output rows do not.
    for (step, expected) in [
        ("keep where id > 0", vec![1, 1, 4, 5, 9, 9]),
        ("select id from rows where id <> 5", vec![1, 1, 4, 9, 9]),
    ] {
        let fixture = workspace(BETWEEN);
        fixture.replace("features/first.dsl", select, step);
        add_reader(&fixture, "last", BETWEEN, APPEND);

        for batch in [[1, 4, 9], [1, 5, 9]] {
            fixture.write("in.parquet", file_with(&batch));
            run_without_readers(&fixture, "first");
            fixture.run_scenario("last").succeeds();
        }
        assert_eq!(appended(&fixture), expected, "{step}");
    }

    let fixture = workspace_with_unknown_append();
    reverse(&fixture);
    fixture.write("in.parquet", file_with(&[2, 3]));
    run_without_readers(&fixture, "first");
    fixture.run_scenario("last").succeeds();
    assert_eq!(appended(&fixture), [1, 2, 3, 4, 9]);
}

#[test]
fn adopting_does_not_drop_an_unknown_batch_with_another_number_of_rows() {
    let fixture = workspace_with_unknown_append();

    fixture.replace("features/first.dsl", "order by", "where id > 1 order by");
    fixture.write("in.parquet", file_with(&[1, 5, 9]));
    run_without_readers(&fixture, "first");

    let request = || fixture.request().select("last").adopt();
    let parts = ["E0841", "`runi run last --adopt --force`"];
    request().run().fails().errors_contain(&parts);
    assert_eq!(appended(&fixture), [1, 4, 9]);

    request().force().run().succeeds();
    assert_eq!(appended(&fixture), [1, 4, 5, 9, 9]);
}

#[test]
fn an_unknown_append_fails_after_an_edit_and_a_touch_until_it_is_adopted() {
    let fixture = workspace_with_unknown_append();

    reverse(&fixture);
    fixture.touch("in.parquet");
    run_without_readers(&fixture, "first");
    assert_batch_is_unknown(&fixture, "last");

    fixture.request().select("last").adopt().run().succeeds();
    fixture.request().select("last").force().run().succeeds();
    assert_eq!(appended(&fixture), [1, 4, 9]);
}

#[test]
fn a_batch_that_cannot_be_compared_is_appended_on_request() {
    let fixture = workspace_with_unknown_append();

    reverse(&fixture);
    fixture.write("in.parquet", file_with(&[1, 5, 9]));
    run_without_readers(&fixture, "first");
    assert_batch_is_unknown(&fixture, "last");

    let request = fixture.request().select("last");
    request.adopt().force().run().succeeds();
    assert_eq!(appended(&fixture), [1, 1, 4, 5, 9, 9]);
}

#[test]
fn an_unknown_append_does_not_repeat_a_batch_that_was_rebuilt_two_scenarios_upstream() {
    let copy = r#"type=parquet, path="out/copy.parquet""#;
    let fixture = workspace(BETWEEN);
    add_reader(&fixture, "copy", BETWEEN, copy);
    add_reader(&fixture, "last", copy, APPEND);
    let run_upstream = || {
        run_without_readers(&fixture, "first");
        run_without_readers(&fixture, "copy");
    };
    run_upstream();
    fixture.run_scenario("last").succeeds();

    std::fs::remove_dir_all(fixture.path("out")).unwrap();
    reverse(&fixture);
    run_upstream();

    assert_batch_is_unknown(&fixture, "last");
}

#[test]
fn the_first_hashed_run_does_not_repeat_a_batch_after_an_edit_and_a_touch() {
    let fixture = workspace_with_later_append();

    reverse(&fixture);
    fixture.touch("in.parquet");
    fixture.run_scenario("first").succeeds();

    assert_batch_is_unknown(&fixture, "last");
}

#[test]
fn an_overwrite_that_becomes_an_append_fails_after_an_edit_and_a_touch() {
    let fixture = workspace(r#"type=delta, path="all""#);
    fixture.run_all().succeeds();

    reverse(&fixture);
    fixture.touch("in.parquet");
    fixture.replace("features/first.dsl", "\"all\"", "\"all\", mode=append");

    assert_batch_is_unknown(&fixture, "first");
}

/// A workspace whose scenario reads a SQLite table, and does not use its field `note`.
fn database_workspace(note: &str) -> (Fixture, RunOptions) {
    let fixture = workspace(r#"type=delta, path="all""#);
    fixture.replace(
        "contracts/row.contract",
        "@required",
        &format!("@required\n  {note}"),
    );
    fixture.replace(
        "features/first.dsl",
        r#"type=parquet, path="in.parquet""#,
        r#"type=sqlite, path="in.db", table=items"#,
    );
    rusqlite::Connection::open(fixture.path("in.db"))
        .unwrap()
        .execute_batch(
            "create table items (id int not null, note text);
             insert into items values (1, 'a'), (4, 'b'), (9, 'c');",
        )
        .unwrap();
    let connectors = all_connectors(&ConnectorSettings::new(fixture.root().to_owned()));
    let options = RunOptions::new(fixture.root(), "test", connectors);
    (fixture, options)
}

#[test]
fn the_digest_of_a_sensitive_table_covers_its_unused_columns() {
    let (fixture, options) = database_workspace("note string @pii(name)");
    assert!(is_hashed(&run_with(&fixture, "first", &options)));
}

#[test]
fn an_overwrite_with_database_pushdown_that_becomes_an_append_keeps_its_batch_once() {
    let (fixture, options) = database_workspace("note string");
    assert!(!is_hashed(&run_with(&fixture, "first", &options)));

    // The append reads all columns, and so gets another digest for the same table.
    fixture.replace("features/first.dsl", "\"all\"", "\"all\", mode=append");
    assert!(is_hashed(&run_with(&fixture, "first", &options)));

    assert_eq!(appended(&fixture), [1, 4, 9]);
}
