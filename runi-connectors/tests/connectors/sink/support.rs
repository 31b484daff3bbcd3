//! Test rows, and readers that do not share code with the sinks.

use arrow::array::{
    ArrayRef, BooleanArray, Date32Array, Decimal128Array, Float64Array, Int64Array, RecordBatch,
    StringArray, TimestampMicrosecondArray,
};
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use runi_connectors::file_connectors;
use runi_io::StorageError;
use runi_io::commit::{CommitReport, SweepReport};
use runi_io::dataset::DatasetSpec;
use runi_io::sink::{BatchIdentity, BoxedStagedOutput, OutputSummary, SinkSpec, SinkWriter};
use runi_model::ir::{CsvDialect, DataLocation, StorageFormat, WriteMode};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

pub(crate) fn schema() -> SchemaRef {
    Arc::new(Schema::new(vec![
        Field::new("id", DataType::Int64, false),
        Field::new("name", DataType::Utf8, true),
        Field::new("price", DataType::Decimal128(18, 2), true),
        Field::new("ratio", DataType::Float64, true),
        Field::new("ok", DataType::Boolean, true),
        Field::new("day", DataType::Date32, true),
        Field::new(
            "at",
            DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            true,
        ),
    ]))
}

/// Rows `from..to`. All values are computed from the number of the row.
pub(crate) fn rows(from: i64, to: i64) -> RecordBatch {
    let every = |n: i64, step: i64| n % step != 0;
    let columns: Vec<ArrayRef> = vec![
        Arc::new(Int64Array::from_iter_values(from..to)),
        Arc::new(StringArray::from_iter((from..to).map(|n| match n % 7 {
            0 => None,
            1 => Some(String::new()),
            2 => Some(format!("a, \"quoted\"\nline {n}")),
            _ => Some(format!("name-{n}")),
        }))),
        Arc::new(
            Decimal128Array::from_iter(
                (from..to).map(|n| every(n, 5).then_some(i128::from(n) * 101 - 5_000)),
            )
            .with_precision_and_scale(18, 2)
            .unwrap(),
        ),
        Arc::new(Float64Array::from_iter(
            (from..to).map(|n| every(n, 3).then_some(n as f64 / 8.0)),
        )),
        Arc::new(BooleanArray::from_iter(
            (from..to).map(|n| every(n, 4).then_some(n % 2 == 0)),
        )),
        Arc::new(Date32Array::from_iter(
            (from..to).map(|n| every(n, 6).then_some((n % 30_000) as i32)),
        )),
        Arc::new(
            TimestampMicrosecondArray::from_iter(
                (from..to).map(|n| every(n, 8).then_some(n * 1_234_567)),
            )
            .with_timezone("UTC"),
        ),
    ];
    RecordBatch::try_new(schema(), columns).unwrap()
}

pub(crate) fn csv(path: &str) -> DataLocation {
    DataLocation::new(path, StorageFormat::Csv(CsvDialect::default()))
}

pub(crate) fn json(path: &str) -> DataLocation {
    DataLocation::new(path, StorageFormat::json())
}

pub(crate) fn parquet(path: &str) -> DataLocation {
    DataLocation::new(path, StorageFormat::parquet())
}

pub(crate) fn arrow(path: &str) -> DataLocation {
    DataLocation::new(path, StorageFormat::Arrow)
}

pub(crate) fn delta(path: &str) -> DataLocation {
    DataLocation::new(path, StorageFormat::Delta)
}

static OVERWRITE: WriteMode = WriteMode::OVERWRITE;

pub(crate) fn spec<'a>(
    root: &'a Path,
    location: &'a DataLocation,
    schema: SchemaRef,
) -> SinkSpec<'a> {
    SinkSpec {
        name: "out",
        location,
        mode: &OVERWRITE,
        key_is_unique: false,
        partition: &[],
        inherits_metadata: false,
        deletion_vectors: false,
        time_travel: None,
        renamed: Vec::new(),
        dataset: DatasetSpec::anonymous(WriteMode::OVERWRITE),
        path_template: None,
        root,
        schema,
        run_id: "run-1",
        metadata: vec![("runi.contract".to_owned(), "T@1".to_owned())],
        key: None,
        interrupt: Arc::default(),
        output_locks: Default::default(),
        query_engine: None,
        executors: None,
    }
}

pub(crate) fn open(spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
    file_connectors().write(spec)
}

pub(crate) fn opened(
    root: &Path,
    location: &DataLocation,
) -> Result<Box<dyn SinkWriter>, StorageError> {
    open(&spec(root, location, schema()))
}

/// Writes the batches and commits them.
pub(crate) fn write(spec: &SinkSpec<'_>, batches: &[RecordBatch]) -> OutputSummary {
    let mut sink = open(spec).unwrap();
    for batch in batches {
        sink.write(batch).unwrap();
    }
    let staged = sink.finish().unwrap();
    let summary = staged.summary();
    assert_eq!(
        commit_outputs(spec.root, vec![staged]).unwrap().unwritten,
        []
    );
    summary
}

/// Commits the outputs of a run that has no run log.
pub(crate) fn commit_outputs(
    root: &Path,
    staged: Vec<BoxedStagedOutput>,
) -> Result<CommitReport, StorageError> {
    let outputs = staged
        .into_iter()
        .map(|staged| ("out".to_owned(), staged))
        .collect();
    let (outcome, journal) = runi_io::commit::commit_outputs(
        root,
        &file_connectors(),
        outputs,
        &BatchIdentity::default(),
        None,
    )?;
    journal.remove();
    Ok(outcome)
}

pub(crate) fn sweep(root: &Path) -> SweepReport {
    runi_io::commit::sweep(root, &file_connectors()).unwrap()
}

pub(crate) fn read_parquet(path: &Path) -> RecordBatch {
    let builder = ParquetRecordBatchReaderBuilder::try_new(File::open(path).unwrap()).unwrap();
    let schema = Arc::new(
        builder
            .schema()
            .as_ref()
            .clone()
            .with_metadata(Default::default()),
    );
    let batches: Vec<_> = builder
        .build()
        .unwrap()
        .map(|batch| bare(&batch.unwrap(), &schema))
        .collect();
    concat_batches(&schema, &batches).unwrap()
}

pub(crate) fn read_arrow(path: &Path) -> RecordBatch {
    let reader = arrow::ipc::reader::FileReader::try_new(File::open(path).unwrap(), None).unwrap();
    let schema = Arc::new(
        reader
            .schema()
            .as_ref()
            .clone()
            .with_metadata(Default::default()),
    );
    let batches: Vec<_> = reader.map(|batch| bare(&batch.unwrap(), &schema)).collect();
    concat_batches(&schema, &batches).unwrap()
}

/// The batch without the metadata of its schema.
fn bare(batch: &RecordBatch, schema: &SchemaRef) -> RecordBatch {
    RecordBatch::try_new(Arc::clone(schema), batch.columns().to_vec()).unwrap()
}

/// The temporary files of a directory.
pub(crate) fn leftovers(directory: &Path) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(directory.join(".runi-tmp")) else {
        return Vec::new();
    };
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.starts_with("lock-")).collect()
}
