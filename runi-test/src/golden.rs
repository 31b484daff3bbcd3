//! `@golden`: runs a scenario on files and compares its output with a file.

mod before;
mod output;
mod problem;
mod update;

pub(crate) use before::InitialRows;
pub use problem::GoldenProblem;
pub use update::GoldenUpdates;

use crate::capture::{CapturedRun, TestInputs};
use crate::case::{TestCase, TestExpectation};
use crate::diff::{ComparedColumns, TableDiff, canonical_strings, compare_in_mode};
use crate::error::TestError;
use crate::report::{TestOutcome, row_text};
use crate::synthetic::ExpectedRejections;
use crate::table::{TableError, TestRow, TestTable, extension};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use output::{GoldenOutput, output};
use runi_formats::shapes::detect_text;
use runi_model::diagnostics::goldens::{EMPTY, MISSING, OTHER_SCHEMA, REPEATED_KEY, UNREADABLE};
use runi_model::ir::{
    Compression, CsvDialect, DataLocation, GoldenMode, GoldenNode, Pipeline, SinkNode,
    StorageFormat,
};
use runi_model::text::plural;
use std::collections::HashSet;
use std::path::Path;

const UPDATE: &str = "if the output is right, run `runi test --update`";
const CORRECT: &str = "correct the file, or run `runi test --update`";

/// Prepares the test case of a golden. `generated` holds the `@synthetic` rows, if the golden reads
/// them.
pub(crate) fn case(
    pipeline: &Pipeline,
    golden: &GoldenNode,
    generated: Option<(TestInputs, ExpectedRejections)>,
    root: &Path,
) -> Result<TestCase, TestError> {
    let (mut inputs, planned) =
        generated.unwrap_or_else(|| (TestInputs::in_workspace(root), ExpectedRejections::new()));
    for (view, path) in &golden.inputs {
        let declared = pipeline
            .sources()
            .find(|(node, _)| node.name == *view)
            .map(|(_, source)| &source.location);
        let mut input = location(path, declared)?;
        // Inputs written by hand or by other goldens may not use the source's encoding and shape.
        input.shape.encoding.take_if(|_| is_utf8(&root.join(path)));
        input
            .shape
            .root
            .take_if(|_| extension(path) == Some("jsonl"));
        inputs.locations.insert(view.clone(), input);
    }

    if let Some((path, sink)) = golden
        .before
        .as_ref()
        .zip(pipeline.sinks.iter().find(|sink| sink.name == golden.sink))
    {
        inputs.before = Some(InitialRows::read(root, path, sink)?);
    }

    Ok(TestCase {
        pipeline: pipeline.clone(),
        inputs,
        expected: TestExpectation::Golden(golden.clone(), root.to_owned(), planned),
    })
}

/// Compares an output with its golden.
pub(crate) fn judge(
    golden: &GoldenNode,
    captured: &CapturedRun,
    root: &Path,
) -> Result<TestOutcome, TestError> {
    let GoldenOutput {
        rows,
        mut key,
        ignored_columns,
    } = output(golden, captured)?;
    let (schema, batches, path) = (rows.schema(), [rows], golden.output.as_str());
    let actual = || TestTable::from_batches(&schema, &batches);

    if !golden.mode.key.is_empty()
        && let Some((_, cells)) = repeated_key(&actual()?, &schema, &key)?
    {
        return Err(TestError::DuplicateKey {
            sink: golden.sink.clone(),
            cells,
        });
    }

    let (expected, lines, problem) = read_expected(golden, root, &batches[0])?;
    // The leading quarantine columns are the same in most rows, so they cannot identify a changed
    // row.
    let row_identity = ["stage", "row"].map(str::to_owned);
    if key.is_empty()
        && captured.quarantines.contains(&golden.sink)
        && repeated_key(&actual()?, &schema, &row_identity)?.is_none()
    {
        key = row_identity.into();
    }

    let mut diff = compare_in_mode(
        &expected,
        &schema,
        &batches,
        ComparedColumns::All,
        &GoldenMode {
            key,
            ..golden.mode.clone()
        },
    )?;

    diff.missing_columns
        .retain(|name| !ignored_columns.contains(name));
    diff.problem = problem.or_else(|| schema_mismatch(golden, &diff, &expected, &lines));
    if diff.problem.is_none()
        && let Some((at, cells)) = repeated_key(&expected, &schema, &golden.mode.key)?
    {
        let message = format!("an earlier row also has the key {cells}");
        diff.problem = Some(GoldenProblem::new(
            &REPEATED_KEY,
            path,
            lines.get(at).copied(),
            message,
            CORRECT,
        ));
    }

    if diff.is_empty() {
        return Ok(TestOutcome::Passed);
    }

    diff.output = Some(actual()?);
    let is_sink =
        captured.sinks.contains_key(&golden.sink) && !captured.quarantines.contains(&golden.sink);
    let quarantined = if diff.lacks_rows() && is_sink {
        captured.quarantined()
    } else {
        Vec::new()
    };
    Ok(TestOutcome::Failed {
        differences: vec![(golden.sink.clone(), diff)],
        quarantined,
    })
}

/// Reads the expected rows and their line numbers. A file that is missing or malformed gives an
/// empty table and a problem, so that `--update` can still replace it.
fn read_expected(
    golden: &GoldenNode,
    root: &Path,
    actual: &RecordBatch,
) -> Result<(TestTable, Vec<usize>, Option<GoldenProblem>), TestError> {
    let (schema, path) = (actual.schema(), golden.output.as_str());
    let (mut expected, lines, mut problem) = match TestTable::read(root, path, &schema) {
        Ok((expected, lines)) => (expected, lines, None),
        Err(TableError::Missing) => (
            TestTable::default(),
            Vec::new(),
            Some(GoldenProblem::new(
                &MISSING,
                path,
                None,
                "the file does not exist",
                UPDATE,
            )),
        ),
        Err(TableError::Content { line, message }) => (
            TestTable::default(),
            Vec::new(),
            Some(GoldenProblem::new(
                &UNREADABLE,
                path,
                line,
                message,
                CORRECT,
            )),
        ),
        Err(error @ TableError::Io { .. }) => {
            return Err(TestError::UnreadableGolden { error });
        }
        Err(error) => return Err(TestError::InvalidGolden(error)),
    };

    if expected.columns.is_empty() && expected.rows.is_empty() {
        // An empty JSON file has no column names, but a CSV file needs a header.
        let rows = actual.num_rows();
        if problem.is_none() && (rows > 0 || extension(path) == Some("csv")) {
            let content = if rows > 0 {
                plural(rows as u64, "row")
            } else {
                "columns".to_owned()
            };
            let message = format!("the file is empty, but `{}` has {content}", golden.sink);
            problem = Some(GoldenProblem::new(&EMPTY, path, None, message, UPDATE));
        }
        expected.columns = schema
            .fields()
            .iter()
            .map(|field| field.name().clone())
            .collect();
    }

    Ok((expected, lines, problem))
}

/// Reports the first column or cell of the file that does not match the output schema.
fn schema_mismatch(
    golden: &GoldenNode,
    diff: &TableDiff,
    expected: &TestTable,
    lines: &[usize],
) -> Option<GoldenProblem> {
    let (path, sink) = (golden.output.as_str(), &golden.sink);
    let (line, message) = if let Some(name) = diff.missing_columns.first() {
        (
            line_of_column(expected, lines, path, name),
            format!("the file has the column `{name}`, which `{sink}` lacks"),
        )
    } else if let Some(name) = diff.extra_columns.first() {
        (
            line_of_column(expected, lines, path, name),
            format!("the file lacks the column `{name}` of `{sink}`"),
        )
    } else {
        let cell = diff.unreadable.first()?;
        (lines.get(cell.row - 1).copied(), cell.to_string())
    };

    Some(GoldenProblem::new(
        &OTHER_SCHEMA,
        path,
        line,
        message,
        CORRECT,
    ))
}

/// The line to report for a column: the CSV header, or the first JSON row with a value in the
/// column, or else the first row.
fn line_of_column(table: &TestTable, lines: &[usize], path: &str, name: &str) -> Option<usize> {
    let row = table
        .position(name)
        .and_then(|at| table.rows.iter().position(|row| row[at].is_some()));
    if extension(path) == Some("csv") {
        Some(1)
    } else {
        lines.get(row.unwrap_or(0)).copied()
    }
}

/// The primary key in the contract of a sink, or else other unique columns.
pub(crate) fn key_of(sink: &SinkNode) -> Vec<String> {
    let Some(contract) = sink.contract.as_ref().map(|binding| &binding.contract) else {
        return Vec::new();
    };
    let primary = contract
        .keys
        .iter()
        .find(|key| key.primary)
        .map(|key| key.columns.as_slice());
    primary
        .or_else(|| contract.unique_columns().next())
        .unwrap_or_default()
        .to_vec()
}

/// The index and formatted key of the first row with a duplicate key. `schema` supplies the column
/// types.
fn repeated_key(
    table: &TestTable,
    schema: &SchemaRef,
    key: &[String],
) -> Result<Option<(usize, String)>, TestError> {
    let mut keys = vec![TestRow::new(); if key.is_empty() { 0 } else { table.rows.len() }];
    for name in key {
        let (Some(at), Ok(field)) = (table.position(name), schema.field_with_name(name)) else {
            return Ok(None);
        };
        let texts: Vec<Option<&str>> = table.rows.iter().map(|row| row[at].as_deref()).collect();
        canonical_strings(&texts, field.data_type())?
            .into_iter()
            .zip(&mut keys)
            .for_each(|(cell, key)| key.push(cell.unwrap_or_else(|unparsed| Some(unparsed.0))));
    }
    let mut seen = HashSet::new();
    Ok(keys
        .iter()
        .position(|cells| !seen.insert(cells))
        .map(|at| (at, row_text(key.iter().zip(&keys[at])))))
}

/// Whether the start of a file looks like UTF-8. UTF-16 has zero bytes, ISO-2022 has escapes, and
/// `0xFF` stands for invalid bytes.
fn is_utf8(file: &Path) -> bool {
    file.is_file()
        && detect_text(file).is_ok_and(|text| {
            text.encoding.is_none()
                && !text
                    .start
                    .iter()
                    .any(|byte| matches!(byte, 0 | 0x1B | 0xFF))
        })
}

/// The location of a golden's input. The format is inferred from the extension; if it matches the
/// source's format, the source's options apply.
fn location(path: &str, declared: Option<&DataLocation>) -> Result<DataLocation, TestError> {
    // Fixed-width and plugin formats cannot be inferred from a file name.
    if let Some(declared) = declared.filter(|declared| {
        matches!(
            declared.format,
            StorageFormat::FixedWidth(_) | StorageFormat::Plugin(_)
        ) && declared.plugin_connector().is_none()
            && DataLocation::from_path(path).is_none()
    }) {
        return Ok(DataLocation {
            path: path.to_owned(),
            ..declared.clone()
        });
    }

    let mut found = DataLocation::from_path(path).ok_or_else(|| TestError::UnsupportedInput {
        path: path.to_owned(),
    })?;
    if let (
        StorageFormat::Csv(csv),
        Some(DataLocation {
            format: StorageFormat::Csv(declared),
            ..
        }),
    ) = (&mut found.format, declared)
    {
        *csv = CsvDialect {
            compression: Compression::Auto,
            ..declared.clone()
        };
    }

    if let Some(declared) =
        declared.filter(|declared| declared.format.name() == found.format.name())
    {
        found.shape.clone_from(&declared.shape);
        if matches!(declared.format, StorageFormat::Spreadsheet(_)) {
            found.format = declared.format.clone();
        }
    }

    Ok(found)
}
