//! Reads samples in JSON, with one object per line. The engine converts arrays and documents to
//! such lines.

use super::shape::JsonShape;
use super::{SampleStatistics, SampledColumn, limit_memory};
use crate::error::ImportError;
use crate::import::MAX_FIELDS;
use runi_formats::text::open_converted;
use runi_io::StorageError;
use runi_model::ir::FileOptions as FileShape;
use runi_model::types::DataType;
use serde_json::Value;
use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

const FORMAT: &str = "json";
/// The longest line that is read, in bytes. A parsed line can need 30 times as much memory.
const MAX_LINE_BYTES: u64 = 16 << 20;
/// The number of rows after which the memory is limited again.
const BATCH_ROWS: u64 = 1000;

/// The number of values of each JSON type.
#[derive(Debug, Default)]
pub(super) struct JsonTypes {
    texts: u64,
    numbers: u64,
    booleans: u64,
    nested: u64,
    /// The types of all objects and arrays.
    shape: JsonShape,
}

/// Reads the file at `path`, and then the `others`.
pub(super) fn read(
    path: &Path,
    others: &[PathBuf],
    shape: &FileShape,
    limit: u64,
) -> Result<SampleStatistics, ImportError> {
    let mut sample = SampleStatistics {
        is_json: true,
        ..SampleStatistics::default()
    };
    let mut nested_keys = MAX_FIELDS;

    read_lines(&mut sample, path, shape, limit, &mut nested_keys)?;
    for other in others {
        if sample.is_partial {
            break;
        }
        read_lines(&mut sample, other, shape, limit, &mut nested_keys)?;
        sample.other_files += 1;
    }

    if sample.rows == 0 {
        return Err(ImportError::unreadable(
            FORMAT,
            "no line contains a JSON object",
            Some(1),
        ));
    }
    Ok(sample)
}

/// Adds the objects of a file to the sample, until it has `limit` rows.
fn read_lines(
    sample: &mut SampleStatistics,
    path: &Path,
    shape: &FileShape,
    limit: u64,
    nested_keys: &mut usize,
) -> Result<(), ImportError> {
    let mut lines = BufReader::with_capacity(1 << 20, open_converted(path, shape)?);
    let names = sample.columns.iter().map(|column| column.name.clone());
    let mut positions: HashMap<String, usize> = names.zip(0..).collect();
    let mut line = Vec::new();
    let mut number = 0_u32;

    loop {
        line.clear();
        let read = lines
            .by_ref()
            .take(MAX_LINE_BYTES + 1)
            .read_until(b'\n', &mut line)
            .map_err(|error| read_error(path, error))?;
        number = number.saturating_add(1);
        if read == 0 {
            break;
        }
        if read as u64 > MAX_LINE_BYTES {
            return Err(ImportError::too_large(
                FORMAT,
                format!("line {number} is longer than 16 MiB"),
            ));
        }

        if number == 1 {
            check_first_line(&line)?;
        }
        if line.trim_ascii().is_empty() {
            continue;
        }
        if sample.rows >= limit {
            sample.is_partial = true;
            break;
        }

        match serde_json::from_slice::<Value>(line.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(&line)) {
            Ok(Value::Object(object)) => {
                sample.rows += 1;
                for (key, value) in object {
                    let at = match positions.get(&key) {
                        Some(at) => *at,
                        None if positions.len() >= MAX_FIELDS => {
                            let message =
                                format!("the objects have more than {MAX_FIELDS} different keys");
                            return Err(ImportError::too_large(FORMAT, message));
                        }
                        None => {
                            positions.insert(key.clone(), sample.columns.len());
                            sample.columns.push(SampledColumn {
                                name: key,
                                ..SampledColumn::default()
                            });
                            sample.columns.len() - 1
                        }
                    };
                    if let Some(column) = sample.columns.get_mut(at) {
                        add_value(column, value, nested_keys);
                    }
                }
                if sample.rows.is_multiple_of(BATCH_ROWS) {
                    limit_memory(&mut sample.columns);
                }
            }
            Ok(_) | Err(_) => sample.malformed += 1,
        }
    }

    Ok(())
}

/// Errors in compressed data belong to the file, all others to the system.
fn read_error(path: &Path, error: std::io::Error) -> ImportError {
    let error = match error.downcast::<StorageError>() {
        Ok(error) => return error.into(),
        Err(error) => error,
    };
    match error.kind() {
        std::io::ErrorKind::InvalidData => {
            ImportError::unreadable(FORMAT, format!("the file {error}"), None)
        }
        _ => StorageError::io("read", path)(error).into(),
    }
}

/// Recognizes other kinds of files by their first line, for a better error message.
fn check_first_line(line: &[u8]) -> Result<(), ImportError> {
    let invalid = |message: &str| Err(ImportError::unreadable(FORMAT, message, Some(1)));
    match line.trim_ascii() {
        [0x1f, 0x8b, ..] => invalid("the file is compressed, but its name does not end with `.gz`"),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            invalid("the file is compressed, but its name does not end with `.zst`")
        }
        _ => Ok(()),
    }
}

fn add_value(column: &mut SampledColumn, value: Value, nested_keys: &mut usize) {
    match value {
        Value::Null => return,
        Value::Bool(value) => {
            column.json.booleans += 1;
            column.profile.add(if value { "true" } else { "false" });
        }
        Value::Number(number) => {
            column.json.numbers += 1;
            column.profile.add(&number.to_string());
        }
        Value::String(text) => {
            column.json.texts += 1;
            column.profile.add(&text);
        }
        value => {
            column.json.nested += 1;
            column.json.shape.add(&value, nested_keys);
        }
    }
    column.present += 1;
}

/// Guesses the type of a JSON column, and returns remarks about it.
pub(super) fn guess_type(column: &SampledColumn) -> (DataType, Vec<String>) {
    let kinds = &column.json;
    let counts = [
        (kinds.texts, "strings"),
        (kinds.numbers, "numbers"),
        (kinds.booleans, "booleans"),
        (kinds.nested, "objects or arrays"),
    ];
    let found: Vec<String> = counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, kind)| format!("{kind}: {count}"))
        .collect();

    if found.len() > 1 {
        return (
            DataType::Json,
            vec![format!(
                "the values have different types ({}), so the field is `json`",
                found.join(", ")
            )],
        );
    }
    if kinds.nested > 0 {
        return (kinds.shape.data_type(), Vec::new());
    }

    let (ty, remarks) = column.profile.guess_type();
    let is_temporal = matches!(
        ty,
        DataType::Date | DataType::Time | DataType::Timestamp { .. }
    );
    // In JSON, strings stay strings, even if they look like numbers or like words for null. Only
    // dates and times are recognized.
    if kinds.texts > 0 && !(is_temporal && column.profile.nulls().is_empty()) {
        return (DataType::String, Vec::new());
    }
    (ty, remarks)
}
