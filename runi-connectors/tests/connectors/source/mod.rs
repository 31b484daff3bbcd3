//! Helpers for the tests of sources.

use arrow::array::{Array, RecordBatch};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use runi_connectors::file_connectors;
use runi_io::connector::Connectors;
use runi_io::rows::MalformedRecord;
use runi_io::source::{DecodedBatch, InputFile, ReadOptions, SourceSpec};
use runi_model::contract::{Contract, Field};
use runi_model::ir::{CsvDialect, DataLocation, StorageFormat};
use runi_model::types::DataType;
use std::path::Path;

mod csv;
mod deletion_vectors;
mod delta_as_parquet;
mod json;
#[cfg(unix)]
mod links;
#[cfg(feature = "sqlite")]
mod narrow_read;
mod splits;
mod typed;

pub(crate) fn contract(fields: Vec<Field>) -> Contract {
    Contract {
        fields,
        ..Contract::new("Row")
    }
}

pub(crate) fn field(name: &str, ty: DataType) -> Field {
    Field::new(name, ty)
}

pub(crate) fn required(mut field: Field) -> Field {
    field.rules.required = Some(None);
    field
}

pub(crate) fn csv_at(path: &str) -> DataLocation {
    DataLocation::new(path, StorageFormat::Csv(CsvDialect::default()))
}

pub(crate) fn json_at(path: &str) -> DataLocation {
    DataLocation::new(path, StorageFormat::json())
}

/// Everything that a source returns, in order.
#[derive(Debug, Default)]
pub(crate) struct Everything {
    pub(crate) batches: Vec<RecordBatch>,
    /// Each cell as text; `None` is null.
    pub(crate) rows: Vec<Vec<Option<String>>>,
    /// The record number of each row.
    pub(crate) numbers: Vec<u64>,
    pub(crate) lines: Vec<Option<u64>>,
    /// Raw cells of each row.
    pub(crate) raw: Vec<Vec<(String, Option<String>)>>,
    /// `(row, column)`.
    pub(crate) failures: Vec<(usize, usize)>,
    pub(crate) malformed: Vec<MalformedRecord>,
    pub(crate) records: u64,
    pub(crate) files: Vec<InputFile>,
    pub(crate) drift: Vec<String>,
    pub(crate) counted: Option<u64>,
    #[cfg_attr(not(feature = "sqlite"), allow(dead_code))]
    pub(crate) omitted: Vec<String>,
}

pub(crate) fn read(
    root: &Path,
    location: &DataLocation,
    contract: Option<&Contract>,
    options: ReadOptions,
) -> Everything {
    try_read(root, location, contract, options).unwrap()
}

pub(crate) fn try_read(
    root: &Path,
    location: &DataLocation,
    contract: Option<&Contract>,
    options: ReadOptions,
) -> Result<Everything, String> {
    let spec = SourceSpec::of("rows", location, contract, root);
    read_spec(&file_connectors(), &spec, options)
}

pub(crate) fn read_spec(
    connectors: &Connectors,
    spec: &SourceSpec<'_>,
    options: ReadOptions,
) -> Result<Everything, String> {
    let source = connectors.read(spec, &options).map_err(|e| e.to_string())?;
    let schema = source.schema;
    let mut all = Everything {
        drift: source.drift.iter().map(ToString::to_string).collect(),
        counted: source.rows,
        omitted: source.reader.omitted_fields().to_vec(),
        ..Default::default()
    };
    let reader = source.reader;
    let mut last = None;
    let mut last_batch = None;
    while let Some(mut piece) = reader.next().map_err(|e| e.to_string())? {
        assert!(last.is_none_or(|last| last < piece.seq()), "pieces ascend");
        last = Some(piece.seq());
        while let Some(DecodedBatch {
            rows,
            failures,
            malformed,
            records,
        }) = piece.next_batch().map_err(|e| e.to_string())?
        {
            assert_eq!(rows.batch.schema(), schema);
            assert!(rows.len() <= options.batch_rows);
            assert_eq!(
                (rows.len() + malformed.len()) as u64,
                records,
                "each record is returned once"
            );
            all.records += records;
            all.malformed.extend(malformed);
            let base = all.rows.len();
            let origin = rows.origin.as_ref().expect("positions");
            if !rows.is_empty() {
                let first = (
                    origin.chunk.file.to_string(),
                    origin.chunk.raw.number(origin.record(0)),
                );
                assert!(
                    last_batch.as_ref().is_none_or(|last| *last < first),
                    "batches ascend"
                );
                last_batch = Some(first);
            }
            for row in 0..rows.len() {
                let record = origin.record(row);
                all.numbers.push(origin.chunk.raw.number(record));
                all.lines.push(origin.chunk.raw.line(record));
                all.raw.push(
                    origin
                        .chunk
                        .raw
                        .cells(record)
                        .into_iter()
                        .map(|cell| (cell.column, cell.text))
                        .collect(),
                );
            }
            all.rows.extend(texts(&rows.batch));
            for failure in failures {
                assert_eq!(failure.rows.len(), rows.len());
                for row in failure.rows.set_indices() {
                    assert!(
                        rows.batch.column(failure.column).is_null(row),
                        "a failed cell is null"
                    );
                    all.failures.push((base + row, failure.column));
                }
            }
            all.batches.push(rows.batch);
        }
    }
    all.drift
        .extend(reader.late_drift().iter().map(ToString::to_string));
    all.files = reader.finish().map_err(|e| e.to_string())?;
    let (done, total) = reader.progress();
    assert_eq!(done, total);
    assert_eq!(
        all.files.iter().map(|file| file.records).sum::<u64>(),
        all.records
    );
    all.failures.sort_unstable();
    Ok(all)
}

pub(crate) fn texts(batch: &RecordBatch) -> Vec<Vec<Option<String>>> {
    let options = FormatOptions::default();
    let columns: Vec<_> = batch
        .columns()
        .iter()
        .map(|c| (c, ArrayFormatter::try_new(c, &options).unwrap()))
        .collect();
    (0..batch.num_rows())
        .map(|row| {
            columns
                .iter()
                .map(|(c, f)| c.is_valid(row).then(|| f.value(row).to_string()))
                .collect()
        })
        .collect()
}

pub(crate) fn some(cells: &[&str]) -> Vec<Option<String>> {
    cells
        .iter()
        .map(|cell| {
            if *cell == "∅" {
                None
            } else {
                Some((*cell).to_owned())
            }
        })
        .collect()
}

pub(crate) fn tiny(chunk_bytes: usize) -> ReadOptions {
    ReadOptions {
        batch_rows: 3,
        chunk_bytes,
    }
}
