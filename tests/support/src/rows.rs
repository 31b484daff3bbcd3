//! Reads the outputs of runs, independently of Runi's own readers.

use crate::TestDirectory;
use arrow::array::{Array, RecordBatch};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// One row: column → text.
pub type Row = BTreeMap<String, Option<String>>;

/// The number in a cell.
pub fn number(row: &Row, column: &str) -> Option<f64> {
    row[column].as_ref().map(|text| text.parse().unwrap())
}

impl TestDirectory {
    /// The rows of a Parquet file, a Delta table, a CSV or a JSON lines file; cells as text, null
    /// as `None`.
    pub fn table(&self, relative: &str) -> Vec<Row> {
        let path = self.path(relative);
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("parquet") => parquet_rows(&path),
            Some("csv") => {
                let mut reader = csv::Reader::from_path(&path).unwrap();
                let names: Vec<String> = reader
                    .headers()
                    .unwrap()
                    .iter()
                    .map(str::to_owned)
                    .collect();
                let cell = |text: &str| {
                    if text.is_empty() {
                        None
                    } else {
                        Some(text.to_owned())
                    }
                };
                reader
                    .records()
                    .map(|record| {
                        names
                            .iter()
                            .cloned()
                            .zip(record.unwrap().iter().map(cell))
                            .collect()
                    })
                    .collect()
            }
            Some("jsonl") => self
                .json_lines(relative)
                .into_iter()
                .map(|row| {
                    row.into_iter()
                        .map(|(name, value)| (name, text_of(&value)))
                        .collect()
                })
                .collect(),
            _ => delta_files(&path)
                .iter()
                .flat_map(|file| parquet_rows(file))
                .map(|mut row| {
                    // Sources hide this column, too.
                    row.remove("_runi_load");
                    row
                })
                .collect(),
        }
    }

    /// The objects of a JSON lines file.
    pub fn json_lines(&self, relative: &str) -> Vec<Map<String, Value>> {
        self.text(relative)
            .lines()
            .map(|line| {
                serde_json::from_str(line)
                    .unwrap_or_else(|error| panic!("{relative}: {error}: {line}"))
            })
            .collect()
    }
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

fn parquet_rows(path: &Path) -> Vec<Row> {
    let file = fs::File::open(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let reader = ParquetRecordBatchReaderBuilder::try_new(file)
        .unwrap()
        .build()
        .unwrap();
    reader.flat_map(|batch| rows_of(&batch.unwrap())).collect()
}

fn rows_of(batch: &RecordBatch) -> Vec<Row> {
    let options = FormatOptions::default();
    let mut rows = vec![Row::new(); batch.num_rows()];
    for (field, column) in batch.schema().fields().iter().zip(batch.columns()) {
        let formatter = ArrayFormatter::try_new(column, &options).unwrap();
        for (at, row) in rows.iter_mut().enumerate() {
            let cell = if column.is_null(at) {
                None
            } else {
                Some(formatter.value(at).to_string())
            };
            row.insert(field.name().clone(), cell);
        }
    }
    rows
}

/// The current files of a Delta table, from its log.
fn delta_files(table: &Path) -> Vec<PathBuf> {
    let mut commits: Vec<PathBuf> = fs::read_dir(table.join("_delta_log"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    commits.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "json")
    });
    commits.sort();
    let mut live = BTreeSet::new();
    for commit in commits {
        for line in fs::read_to_string(commit).unwrap().lines() {
            let action: Value = serde_json::from_str(line).unwrap();
            if let Some(path) = action["remove"]["path"].as_str() {
                live.remove(&table.join(path));
            }
            if let Some(path) = action["add"]["path"].as_str() {
                live.insert(table.join(path));
            }
        }
    }
    live.into_iter().collect()
}
