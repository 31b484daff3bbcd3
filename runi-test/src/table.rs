//! Tables of strings that hold the rows of examples and goldens.

use crate::error::TestError;
use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::datatypes::{DataType, Schema, SchemaRef};
use runi_formats::plain;
use runi_io::json::{has_json, is_json};
use runi_model::diagnostics::goldens::UNREADABLE;
use runi_model::ir::{CsvDialect, StorageFormat};
use runi_model::text::plural;
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};
use std::io::ErrorKind;
use std::path::Path;

const FORMATS: &str = "a golden must be a .csv, .json or .jsonl file";

/// The maximum size of a golden.
const MAX_BYTES: usize = 16 << 20;

/// The null marker in generated CSV inputs. With empty cells, a row with a single null would be an
/// empty line.
const INPUT_NULL: &str = "\\N";

/// The cells of one row. `None` is null.
pub type TestRow = Vec<Option<String>>;

/// A table whose cells are strings or null.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TestTable {
    pub columns: Vec<String>,
    /// Rows, each as long as `columns`.
    pub rows: Vec<TestRow>,
    /// Columns that are written to JSON without quotes: booleans, numbers except decimals, lists,
    /// structs and maps.
    pub unquoted: BTreeSet<String>,
    /// Columns with `json` in their type. They are written verbatim, so that numbers keep all
    /// digits.
    pub verbatim: BTreeSet<String>,
}

/// A golden that cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    #[error("the file does not exist")]
    Missing,
    #[error("`{path}`: {FORMATS}")]
    Format { path: String },
    #[error("{}: `{path}` would have {bytes} bytes, but a golden can have at most {}; use a \
         smaller `input=`, or `columns=`", UNREADABLE.id, MAX_BYTES)]
    TooLarge { path: String, bytes: usize },
    #[error("cannot {action} `{path}`: {source}")]
    Io {
        /// `read` or `write`.
        action: &'static str,
        path: String,
        source: std::io::Error,
    },
    #[error("{message}")]
    Content {
        /// The 1-based line number.
        line: Option<usize>,
        message: String,
    },
}

fn content(line: usize, message: impl Into<String>) -> TableError {
    TableError::Content {
        line: Some(line),
        message: message.into(),
    }
}

impl TestTable {
    pub fn new(columns: impl IntoIterator<Item = impl Into<String>>, rows: Vec<TestRow>) -> Self {
        Self {
            columns: columns.into_iter().map(Into::into).collect(),
            rows,
            ..Self::default()
        }
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column == name)
    }

    /// Projects the table onto `names`, in that order. Missing columns are filled with nulls.
    pub(crate) fn select<'n>(&self, names: impl Iterator<Item = &'n String>) -> Self {
        let (names, from): (Vec<&String>, Vec<Option<usize>>) =
            names.map(|name| (name, self.position(name))).unzip();
        let cells = |row: &TestRow| -> TestRow {
            from.iter()
                .map(|at| row.get((*at)?).cloned().flatten())
                .collect()
        };
        Self::new(names, self.rows.iter().map(cells).collect())
    }

    /// The distinct non-null values of a column, in row order.
    pub(crate) fn distinct(&self, at: usize) -> Vec<String> {
        let mut seen = HashSet::new();
        self.rows
            .iter()
            .filter_map(|row| row.get(at)?.clone())
            .filter(|cell| seen.insert(cell.clone()))
            .collect()
    }

    /// Reads a golden: `.csv` (with a header; empty cells are null), `.jsonl`, or `.json` (an array
    /// of objects, or one object per line). `path` is relative to the workspace. Also returns the
    /// line on which each row starts. An empty file has no columns. `schema` tells which columns
    /// have the type `json`.
    ///
    /// # Errors
    /// The file cannot be read, or is invalid.
    pub fn read(
        workspace: &Path,
        path: &str,
        schema: &Schema,
    ) -> Result<(Self, Vec<usize>), TableError> {
        let is_csv = match extension(path) {
            Some("csv") => true,
            Some("json" | "jsonl" | "ndjson") => false,
            _ => {
                return Err(TableError::Format {
                    path: path.to_owned(),
                });
            }
        };

        let bytes =
            runi_state::read_file(workspace, path, MAX_BYTES).map_err(|source| {
                match source.kind() {
                    ErrorKind::NotFound => TableError::Missing,
                    _ => TableError::Io {
                        action: "read",
                        path: path.to_owned(),
                        source,
                    },
                }
            })?;
        let text = std::str::from_utf8(&bytes).map_err(|error| {
            content(
                bytes[..error.valid_up_to()]
                    .split(|byte| *byte == b'\n')
                    .count(),
                "the text is not UTF-8",
            )
        })?;

        let rows = text.strip_prefix('\u{feff}').unwrap_or(text);
        let read = if is_csv {
            Self::from_csv(rows)
        } else {
            Self::from_json(rows, schema)
        };

        match text.lines().position(|line| line.starts_with("<<<<<<< ")) {
            Some(at) if read.is_err() => {
                Err(content(at + 1, "a merge has left its conflict markers"))
            }
            _ => read,
        }
    }

    /// Writes a golden in the format of its extension. `path` is relative to the workspace.
    ///
    /// # Errors
    /// The file cannot be written, would be too large to be read, or has an unknown extension.
    pub fn write(&self, workspace: &Path, path: &str) -> Result<(), TableError> {
        let text = match extension(path) {
            Some("csv") => self.to_csv(""),
            Some("json") => self.to_json(),
            Some("jsonl" | "ndjson") => self
                .json_lines("")
                .into_iter()
                .map(|line| line + "\n")
                .collect(),
            _ => {
                return Err(TableError::Format {
                    path: path.to_owned(),
                });
            }
        };

        if text.len() > MAX_BYTES {
            return Err(TableError::TooLarge {
                path: path.to_owned(),
                bytes: text.len(),
            });
        }

        let written = runi_state::path_without_links(workspace, path)
            .and_then(|path| runi_state::write_file(&path, text.as_bytes()));
        written.map_err(|source| TableError::Io {
            action: "write",
            path: path.to_owned(),
            source,
        })
    }

    fn from_csv(text: &str) -> Result<(Self, Vec<usize>), TableError> {
        let mut records = csv_records(text)?.into_iter();
        let Some((line, header)) = records.next() else {
            return Ok(Default::default());
        };

        let columns: Vec<String> = header.into_iter().map(|(cell, _)| cell).collect();
        let mut seen = BTreeSet::new();
        if let Some(duplicate) = columns.iter().find(|name| !seen.insert(*name)) {
            return Err(content(line, format!("duplicate column `{duplicate}`")));
        }

        let (mut rows, mut lines) = (Vec::new(), Vec::new());
        for (line, record) in records {
            if record.len() != columns.len() {
                let cells = plural(record.len() as u64, "cell");
                return Err(content(
                    line,
                    format!("the row has {cells}, but the header has {}", columns.len()),
                ));
            }
            rows.push(
                record
                    .into_iter()
                    .map(|(cell, quoted)| {
                        if cell.is_empty() && !quoted {
                            None
                        } else {
                            Some(cell)
                        }
                    })
                    .collect(),
            );
            lines.push(line);
        }

        Ok((Self::new(columns, rows), lines))
    }

    fn from_json(text: &str, schema: &Schema) -> Result<(Self, Vec<usize>), TableError> {
        let mut table = Self::default();
        let lines = json_lines_of_rows(text);
        let json: Vec<&str> = schema
            .fields()
            .iter()
            .filter(|field| is_json(field.data_type()))
            .map(|field| field.name().as_str())
            .collect();

        let records = plain::json_records_with(text, &json).map_err(|error| {
            // The reader reports an object index, but users need a line number.
            if let plain::JsonRecordError::InObject { index, error } = &error
                && let Some(line) = lines.get(*index)
            {
                return content(*line, format!("the row {error}"));
            }

            TableError::Content {
                line: serde_json::from_str::<serde::de::IgnoredAny>(text)
                    .err()
                    .map(|error| error.line()),
                message: format!("the file {error}"),
            }
        })?;

        for (key, _) in records.iter().flatten() {
            if !table.columns.contains(key) {
                table.columns.push(key.clone());
            }
        }
        for mut record in records {
            let mut take = |column: &String| {
                record
                    .iter_mut()
                    .find(|(key, _)| key == column)
                    .and_then(|(_, cell)| cell.take())
            };
            table
                .rows
                .push(table.columns.iter().map(&mut take).collect());
        }

        Ok((table, lines))
    }

    /// The text of a file that a source reads with [`Self::input_format`].
    pub(crate) fn to_input(&self) -> String {
        self.to_csv(INPUT_NULL)
    }

    pub(crate) fn input_format() -> StorageFormat {
        StorageFormat::Csv(CsvDialect {
            nulls: vec![INPUT_NULL.to_owned()],
            ..CsvDialect::default()
        })
    }

    /// CSV with the text `null` for null. Cells with that text are quoted.
    fn to_csv(&self, null: &str) -> String {
        let quote = |text: &str| {
            if text.is_empty() || text == null || text.contains([',', '"', '\n', '\r']) {
                format!("\"{}\"", text.replace('"', "\"\""))
            } else {
                text.to_owned()
            }
        };
        let cell = |cell: &Option<String>| cell.as_deref().map_or_else(|| null.to_owned(), quote);
        let mut lines = vec![
            self.columns
                .iter()
                .map(|column| quote(column))
                .collect::<Vec<_>>()
                .join(","),
        ];
        lines.extend(
            self.rows
                .iter()
                .map(|row| row.iter().map(cell).collect::<Vec<_>>().join(",")),
        );
        lines.join("\n") + "\n"
    }

    /// A JSON array with one object per row.
    #[must_use]
    pub fn to_json(&self) -> String {
        format!("[\n{}\n]\n", self.json_lines("  ").join(",\n"))
    }

    fn json_lines(&self, indent: &str) -> Vec<String> {
        let value = |column: &String, cell: &Option<String>| {
            let Some(text) = cell else {
                return "null".to_owned();
            };
            // A masked value is not valid JSON.
            if self.verbatim.contains(column)
                && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
            {
                return text.clone();
            }
            let unquoted = self
                .unquoted
                .contains(column)
                .then(|| serde_json::from_str::<Value>(text).ok())
                .flatten();
            unquoted
                .unwrap_or_else(|| Value::String(text.clone()))
                .to_string()
        };

        let line = |row: &TestRow| {
            let cells = self.columns.iter().zip(row);
            let pairs = cells.map(|(column, cell)| {
                format!("{}: {}", Value::String(column.clone()), value(column, cell))
            });
            format!("{indent}{{{}}}", pairs.collect::<Vec<_>>().join(", "))
        };
        self.rows.iter().map(line).collect()
    }

    /// Converts the output of a run to text.
    ///
    /// # Errors
    /// A value cannot be converted.
    pub fn from_batches(schema: &SchemaRef, batches: &[RecordBatch]) -> Result<Self, TestError> {
        let mut table = Self::default();
        for field in schema.fields() {
            table.columns.push(field.name().clone());
            let ty = field.data_type();
            if has_json(ty) {
                table.verbatim.insert(field.name().clone());
            } else if *ty == DataType::Boolean
                || ty.is_integer()
                || ty.is_floating()
                || ty.is_nested()
            {
                table.unquoted.insert(field.name().clone());
            }
        }

        for batch in batches {
            let columns: Vec<TestRow> = batch
                .columns()
                .iter()
                .map(texts)
                .collect::<Result<_, _>>()?;
            for row in 0..batch.num_rows() {
                table.rows.push(
                    columns
                        .iter()
                        .map(|column| column.get(row).cloned().flatten())
                        .collect(),
                );
            }
        }

        Ok(table)
    }
}

pub(crate) fn extension(path: &str) -> Option<&str> {
    Path::new(path).extension()?.to_str()
}

/// Every value of a column as text; nested values as JSON.
pub(crate) fn texts(column: &ArrayRef) -> Result<TestRow, TestError> {
    plain::texts(column).or_else(|_| {
        // Types that Runi does not have, such as durations, use Arrow's format.
        let text = |row: usize| {
            (!column.is_null(row))
                .then(|| runi_io::display::value_to_string(column, row))
                .transpose()
        };
        Ok((0..column.len())
            .map(text)
            .collect::<Result<TestRow, _>>()?)
    })
}

/// The start line of each JSON array item, or of each non-empty JSON Lines record.
fn json_lines_of_rows(text: &str) -> Vec<usize> {
    if !text.trim_start().starts_with('[') {
        return text
            .lines()
            .zip(1..)
            .filter(|(line, _)| !line.trim().is_empty())
            .map(|(_, number)| number)
            .collect();
    }

    let (mut lines, mut line, mut depth) = (Vec::new(), 1, 0_usize);
    let (mut is_text, mut is_escaped, mut is_next) = (false, false, true);
    for byte in text.bytes() {
        if depth == 1 && is_next && !byte.is_ascii_whitespace() && byte != b']' {
            lines.push(line);
            is_next = false;
        }
        match byte {
            b'\n' => line += 1,
            _ if is_escaped => is_escaped = false,
            b'"' => is_text = !is_text,
            _ if is_text => is_escaped = byte == b'\\',
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            b',' if depth == 1 => is_next = true,
            _ => {}
        }
    }

    lines
}

/// The line on which a record starts, and its cells, each with whether it was quoted.
type CsvRecord = (usize, Vec<(String, bool)>);

fn csv_records(text: &str) -> Result<Vec<CsvRecord>, TableError> {
    let mut records: Vec<CsvRecord> = Vec::new();
    let mut record: Vec<(String, bool)> = Vec::new();
    let (mut cell, mut quoted, mut inside) = (String::new(), false, false);
    let (mut line, mut start) = (1, 1);
    let mut chars = text.chars().peekable();

    while let Some(c) = chars.next() {
        line += usize::from(c == '\n');
        match c {
            '"' if inside && chars.peek() == Some(&'"') => {
                chars.next();
                cell.push('"');
            }
            '"' if inside => inside = false,
            '"' if cell.is_empty() && !quoted => (quoted, inside) = (true, true),
            ',' if !inside => record.push((std::mem::take(&mut cell), std::mem::take(&mut quoted))),
            '\r' if !inside && chars.peek() == Some(&'\n') => {}
            '\n' if !inside => {
                // An empty line is skipped, but in a table with one column it is a null.
                let one = records.first().is_some_and(|(_, header)| header.len() == 1);
                let start = std::mem::replace(&mut start, line);
                if record.is_empty() && cell.is_empty() && !quoted && !one {
                    continue;
                }
                record.push((std::mem::take(&mut cell), std::mem::take(&mut quoted)));
                records.push((start, std::mem::take(&mut record)));
            }
            other => cell.push(other),
        }
    }

    if inside {
        return Err(content(start, "a quoted cell is never closed"));
    }
    if !record.is_empty() || !cell.is_empty() || quoted {
        record.push((cell, quoted));
        records.push((start, record));
    }

    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_tables_are_read_unchanged() {
        let some = |text: &str| Some(text.to_owned());
        let rows = vec![
            vec![some("x\"y"), None, some("18446744073709551615")],
            vec![some(""), some("1\n2"), some("NaN")],
        ];
        let wide = TestTable {
            unquoted: BTreeSet::from(["n".to_owned()]),
            ..TestTable::new(["a", "b,c", "n"], rows)
        };
        let narrow = TestTable::new(["a"], vec![vec![None], vec![some("")], vec![some("null")]]);

        let dir = tempfile::tempdir().unwrap();
        for table in [wide, narrow] {
            for name in ["t.csv", "t.json", "t.jsonl"] {
                table.write(dir.path(), name).unwrap();
                let (read, _) = TestTable::read(dir.path(), name, &Schema::empty()).unwrap();
                assert_eq!(
                    (read.columns, read.rows),
                    (table.columns.clone(), table.rows.clone()),
                    "{name}"
                );
            }
        }

        let written = std::fs::read_to_string(dir.path().join("t.jsonl")).unwrap();
        assert_eq!(written, "{\"a\": null}\n{\"a\": \"\"}\n{\"a\": \"null\"}\n");
    }

    #[test]
    fn duplicate_columns_are_invalid() {
        assert!(TestTable::from_csv("a,a\n1,2\n").is_err());
        assert!(TestTable::from_json("{\"a\": 1, \"a\": 2}\n", &Schema::empty()).is_err());
    }
}
