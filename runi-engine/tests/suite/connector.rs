//! Runs pipelines with custom connectors. They are small complete examples: one for files, and one
//! for rows.

use crate::run::support::Fixture;
use arrow::array::{Int64Array, RecordBatch, StringViewArray};
use arrow::datatypes::SchemaRef;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, run};
use runi_formats::{FormatWriter, open_files};
use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee};
use runi_io::rows::RowBatch;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, CommitOutcome, OutputSummary, SinkSpec, SinkWriter,
    StagedOutput, TransactionalSink,
};
use runi_io::source::{
    Blob, DataFile, DecodedBatch, InputFile, OpenSource, ReadAt, ReadOptions, Source, SourcePiece,
    SourceReader, SourceSpec, contract_schema,
};
use runi_model::ir::{NodeKind, Pipeline};
use runi_model::record::RunStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

type Objects = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// A connector for objects, which are in memory.
#[derive(Debug, Clone, Default)]
struct Memory {
    objects: Objects,
    /// Whether no object can be added.
    is_full: bool,
    /// Whether no object can be renamed.
    is_broken: bool,
}

#[derive(Debug)]
struct Object(Arc<Bytes>);

#[derive(Debug)]
struct Bytes(Vec<u8>);

impl ReadAt for Bytes {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let rest = self.0.get(offset as usize..).unwrap_or_default();
        let read = rest.len().min(buffer.len());
        buffer[..read].copy_from_slice(&rest[..read]);
        Ok(read)
    }
}

impl Blob for Object {
    fn open(&self) -> io::Result<Arc<dyn ReadAt>> {
        Ok(self.0.clone())
    }

    fn is_unchanged(&self) -> bool {
        true
    }
}

impl From<Memory> for Connector {
    fn from(store: Memory) -> Self {
        let store = Arc::new(store);
        Self::new("memory", |location| location.scheme() == Some("memory"))
            .with_source(store.clone())
            .with_sink(store, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for Memory {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let objects = self.objects.lock().unwrap();
        let found = objects
            .iter()
            .filter(|(name, _)| name.starts_with(&spec.location.path));
        let files = found.map(|(name, bytes)| {
            let object = Object(Arc::new(Bytes(bytes.clone())));
            DataFile::new(
                name.as_str(),
                bytes.len() as u64,
                spec.compression(),
                Arc::new(object),
            )
        });
        open_files(spec, files.collect(), options)
    }
}

#[derive(Serialize, Deserialize)]
struct Rename {
    staged: String,
    address: String,
}

impl TransactionalSink for Memory {
    type Prepared = Rename;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<Rename>>, StorageError> {
        let address = &spec.location.path;
        let file = tempfile::tempfile().map_err(StorageError::io("create", address))?;
        let upload = file
            .try_clone()
            .map_err(StorageError::io("create", address))?;
        Ok(Box::new(OpenObject {
            store: self.clone(),
            writer: FormatWriter::new(spec, address, file)?,
            upload,
        }))
    }

    fn commit(&self, prepared: Vec<Rename>) -> Vec<Result<CommitOutcome, StorageError>> {
        let commit = |Rename { staged, address }| {
            if self.is_broken {
                return Err(StorageError::io("write", address)(
                    io::ErrorKind::ConnectionReset.into(),
                ));
            }
            let mut objects = self.objects.lock().unwrap();
            if let Some(bytes) = objects.remove(&staged) {
                objects.insert(address, bytes);
            }
            Ok(CommitOutcome::Committed)
        };
        prepared.into_iter().map(commit).collect()
    }
}

/// Writes a temporary file.
#[derive(Debug)]
struct OpenObject {
    store: Memory,
    writer: FormatWriter,
    /// The same file, to read it later.
    upload: File,
}

impl SinkWriter<Rename> for OpenObject {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.writer.write(batch)
    }

    /// Stores the rows under a name that no reader looks for.
    fn finish(mut self: Box<Self>) -> Result<BoxedStagedOutput<Rename>, StorageError> {
        let summary = self.writer.finish()?;
        let address = summary.path.to_string_lossy().into_owned();
        if self.store.is_full {
            return Err(StorageError::io("write", address)(
                io::ErrorKind::StorageFull.into(),
            ));
        }
        let mut bytes = Vec::new();
        self.upload
            .rewind()
            .and_then(|()| self.upload.read_to_end(&mut bytes))
            .map_err(StorageError::io("read", &address))?;
        let staged = format!("staged {address}");
        self.store
            .objects
            .lock()
            .unwrap()
            .insert(staged.clone(), bytes);
        Ok(Box::new(StagedObject {
            store: self.store,
            summary,
            staged,
            is_needed: false,
        }))
    }
}

#[derive(Debug)]
struct StagedObject {
    store: Memory,
    summary: OutputSummary,
    staged: String,
    is_needed: bool,
}

impl StagedOutput<Rename> for StagedObject {
    fn summary(&self) -> OutputSummary {
        self.summary.clone()
    }

    fn prepare(&mut self, _: &BatchIdentity) -> Result<Rename, StorageError> {
        Ok(Rename {
            staged: self.staged.clone(),
            address: self.summary.path.display().to_string(),
        })
    }

    fn keep(&mut self, is_needed: bool) {
        self.is_needed = is_needed;
    }
}

impl Drop for StagedObject {
    fn drop(&mut self) {
        if !self.is_needed {
            self.store.objects.lock().unwrap().remove(&self.staged);
        }
    }
}

/// A connector that has rows instead of files: a table with the IDs -1, 0 and 1. A piece is one
/// row.
#[derive(Debug)]
struct Table;

impl Source for Table {
    fn read(&self, spec: &SourceSpec<'_>, _: &ReadOptions) -> Result<OpenSource, StorageError> {
        let Some(contract) = spec.contract else {
            return Err(spec.bad_input(&spec.location.path, "can only be read with a contract"));
        };
        let schema = contract_schema(contract);
        let reader = TableReader {
            schema: Arc::clone(&schema),
            next: AtomicU64::new(0),
        };
        Ok(OpenSource {
            schema,
            drift: Vec::new(),
            rows: Some(3),
            reader: Box::new(reader),
        })
    }
}

struct TableReader {
    schema: SchemaRef,
    next: AtomicU64,
}

impl SourceReader for TableReader {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        let seq = self.next.fetch_add(1, Relaxed);
        Ok(if seq < 3 {
            Some(Box::new(TableRow {
                schema: Arc::clone(&self.schema),
                seq,
                is_read: false,
            }))
        } else {
            None
        })
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        Ok(Vec::new())
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn progress(&self) -> (u64, u64) {
        (0, 0)
    }
}

struct TableRow {
    schema: SchemaRef,
    seq: u64,
    is_read: bool,
}

impl SourcePiece for TableRow {
    fn seq(&self) -> u64 {
        self.seq
    }

    fn next_batch(&mut self) -> Result<Option<DecodedBatch>, StorageError> {
        if std::mem::replace(&mut self.is_read, true) {
            return Ok(None);
        }
        let (id, name) = (
            Int64Array::from(vec![self.seq as i64 - 1]),
            StringViewArray::from(vec![format!("row {}", self.seq).as_str()]),
        );
        let batch =
            RecordBatch::try_new(Arc::clone(&self.schema), vec![Arc::new(id), Arc::new(name)])
                .map_err(StorageError::context("cannot read a row"))?;
        Ok(Some(DecodedBatch {
            rows: RowBatch {
                batch,
                origin: None,
            },
            failures: Vec::new(),
            malformed: Vec::new(),
            records: 1,
        }))
    }
}

fn fixture() -> (Fixture, Pipeline) {
    let contract = "Contract: Row\n  id   int64 @required @range(min=0)\n  name string\n";
    let feature = "Feature: Copy\n\nScenario: Copy\n  @source(type=csv, path=\"in.csv\", contract=Row) as rows\n  \
                   @sink(type=csv, path=\"out.csv\", header=false, contract=Row)\n  @sink(type=json, path=\"local.jsonl\", contract=Row)\n";
    let fixture = Fixture::new(&[
        ("contracts/r.contract", contract),
        ("features/c.dsl", feature),
        ("in.csv", "id,name\n1,a\n"),
    ]);
    let mut pipeline = fixture.pipelines().pop().unwrap();
    for node in &mut pipeline.nodes {
        if let NodeKind::Source(source) = &mut node.kind {
            source.location.path = "memory://in/".to_owned();
        }
    }
    pipeline.sinks[0].location.path = "memory://out.csv".to_owned();
    (fixture, pipeline)
}

fn store() -> Memory {
    let store = Memory::default();
    for (name, text) in [
        ("memory://in/1.csv", "id,name\n1,a\n-2,b\n"),
        ("memory://in/2.csv", "name,id\nc,3\n"),
    ] {
        store
            .objects
            .lock()
            .unwrap()
            .insert(name.to_owned(), text.as_bytes().to_vec());
    }
    store
}

#[test]
fn a_run_reads_and_writes_through_any_connector() {
    let (fixture, pipeline) = fixture();
    let store = store();
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.connectors = file_connectors().with(Connector::from(store.clone()));
    let outcome = run(&pipeline, &options);
    assert_eq!(
        (
            outcome.record.status,
            outcome.error.map(|error| error.to_string())
        ),
        (RunStatus::Succeeded, None)
    );
    let objects = store.objects.lock().unwrap();
    assert_eq!(
        std::str::from_utf8(&objects["memory://out.csv"]).unwrap(),
        "1,a\n3,c\n"
    );
    assert_eq!(fixture.lines("local.jsonl").len(), 2);
    let inputs: Vec<&str> = outcome
        .record
        .inputs
        .iter()
        .map(|file| file.path.as_str())
        .collect();
    assert_eq!(inputs, ["memory://in/1.csv", "memory://in/2.csv"]);
    assert_eq!(outcome.record.outputs[0].path, "memory://out.csv");
}

#[test]
fn a_connector_can_have_rows_instead_of_files() {
    let (fixture, mut pipeline) = fixture();
    for node in &mut pipeline.nodes {
        if let NodeKind::Source(source) = &mut node.kind {
            source.location.path = "table://rows".to_owned();
        }
    }
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.connectors = file_connectors().with(Connector::from(store())).with(
        Connector::new("table", |location| location.scheme() == Some("table"))
            .with_source(Arc::new(Table)),
    );
    let outcome = run(&pipeline, &options);
    assert_eq!(
        (
            outcome.record.status,
            outcome.error.map(|error| error.to_string())
        ),
        (RunStatus::Succeeded, None)
    );
    assert_eq!(
        fixture.lines("local.jsonl"),
        [r#"{"id":0,"name":"row 1"}"#, r#"{"id":1,"name":"row 2"}"#]
    );
    assert_eq!(outcome.record.rows_quarantined(), 1);
}

#[test]
fn a_full_store_leaves_all_outputs_unchanged() {
    let (fixture, pipeline) = fixture();
    fixture.write("local.jsonl", "before\n");
    let store = Memory {
        is_full: true,
        ..store()
    };
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.connectors = file_connectors().with(Connector::from(store.clone()));
    let outcome = run(&pipeline, &options);
    assert_eq!(outcome.error.map(|error| error.code()), Some("E0801"));
    assert_eq!(fixture.lines("local.jsonl"), ["before"]);
    assert_eq!(store.objects.lock().unwrap().len(), 2);
}

#[test]
fn the_next_run_recovers_the_commit_of_any_connector() {
    let (fixture, pipeline) = fixture();
    let store = store();
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.connectors = file_connectors().with(Connector::from(Memory {
        is_broken: true,
        ..store.clone()
    }));
    let outcome = run(&pipeline, &options);
    let error = outcome.error.unwrap();
    assert_eq!(error.code(), "E0815");
    assert!(
        error
            .to_string()
            .contains("the outputs `memory://out.csv` are not published yet"),
        "{error}"
    );
    assert_eq!(
        fixture.lines("local.jsonl").len(),
        2,
        "the other output is published"
    );
    options.connectors = file_connectors().with(Connector::from(store.clone()));
    assert_eq!(
        runi_io::commit::recover(fixture.root(), &options.connectors)
            .unwrap()
            .completed
            .len(),
        1
    );
    assert_eq!(
        std::str::from_utf8(&store.objects.lock().unwrap()["memory://out.csv"]).unwrap(),
        "1,a\n3,c\n"
    );
    let records = runi_io::run_log::RunLog::at(fixture.root())
        .records()
        .unwrap();
    assert_eq!(
        records
            .iter()
            .map(|record| (record.status, record.outputs.len()))
            .collect::<Vec<_>>(),
        [(RunStatus::Failed, 0), (RunStatus::Succeeded, 3)]
    );
}

#[test]
fn a_source_without_files_is_reported() {
    let (fixture, pipeline) = fixture();
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.connectors = file_connectors().with(Connector::from(Memory::default()));
    let error = run(&pipeline, &options).error.unwrap();
    assert_eq!(error.code(), "E0802");
    assert!(error.to_string().contains("memory://in"), "{error}");
}

#[test]
fn an_address_without_a_connector_is_rejected() {
    let (fixture, pipeline) = fixture();
    let error = run(
        &pipeline,
        &RunOptions::new(fixture.root(), "test", file_connectors()),
    )
    .error
    .unwrap();
    assert_eq!(error.code(), "E0111");
    assert!(error.to_string().contains("memory://"), "{error}");
}
