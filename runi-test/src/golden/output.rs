//! The rows that a golden is compared with: those of a sink, of the quarantine, or the counts of
//! the run.

use crate::capture::CapturedRun;
use crate::error::TestError;
use arrow::array::{ArrayRef, RecordBatch, StringArray, UInt64Array};
use arrow::compute::{SortColumn, concat_batches, lexsort_to_indices, take_record_batch};
use arrow::error::ArrowError;
use runi_model::diagnostics::quoted_list;
use runi_model::ir::{GoldenNode, METRICS};
use runi_model::record::{StageKind, StageRecord};
use std::sync::Arc;

/// The compared columns, and the columns that identify a row if there are any.
pub(super) struct GoldenOutput {
    pub(super) rows: RecordBatch,
    pub(super) key: Vec<String>,
    /// The columns that the golden does not compare.
    pub(super) ignored_columns: Vec<String>,
}

pub(super) fn output(
    golden: &GoldenNode,
    captured: &CapturedRun,
) -> Result<GoldenOutput, TestError> {
    let (all, key) = match captured.sinks.get(&golden.sink) {
        Some((schema, batches)) => (
            concat_batches(schema, batches),
            captured.keys.get(&golden.sink).cloned().unwrap_or_default(),
        ),
        None if golden.sink == METRICS => (
            metrics(&captured.record.stages),
            vec!["stage".to_owned(), "metric".to_owned()],
        ),
        None => {
            return Err(TestError::UnknownGoldenSink {
                sink: golden.sink.clone(),
            });
        }
    };

    let all = all?;
    let names: Vec<String> = all
        .schema()
        .fields()
        .iter()
        .map(|field| field.name().clone())
        .collect();
    let mode = &golden.mode;

    // The compiler does not know the columns of the quarantine and of the metrics.
    if let Some(name) = mode
        .key
        .iter()
        .chain(&mode.columns)
        .chain(&mode.ignored)
        .find(|name| !names.contains(name))
    {
        return Err(TestError::UnknownColumn {
            name: name.clone(),
            sink: golden.sink.clone(),
            columns: quoted_list(&names),
        });
    }

    // The run ID in the quarantine differs on every run.
    let is_compared = |name: &String| {
        mode.compares(name) && !(name == "run_id" && captured.quarantines.contains(&golden.sink))
    };
    let columns: Vec<usize> = (0..names.len())
        .filter(|at| is_compared(&names[*at]))
        .collect();
    if columns.is_empty() {
        return Err(TestError::NoComparedColumns);
    }

    let key = if mode.key.is_empty() {
        key
    } else {
        mode.key.clone()
    };
    let rows = all.project(&columns).and_then(|rows| {
        if golden.before.is_some() {
            sorted(&rows, &key)
        } else {
            Ok(rows)
        }
    });
    let ignored_columns = names
        .into_iter()
        .filter(|name| !is_compared(name))
        .collect();

    Ok(GoldenOutput {
        rows: rows?,
        key,
        ignored_columns,
    })
}

/// One row for each count of each stage. Times, ids and digests are left out, because they vary.
/// So does pruning, and pruned rows count as passed by a source, or as consumed by a `select`.
fn metrics(stages: &[StageRecord]) -> Result<RecordBatch, ArrowError> {
    let mut rows: Vec<(&str, String, u64)> = Vec::new();
    for stage in stages {
        let always = [
            ("in", stage.rows_in),
            ("passed", stage.valid_rows()),
            ("quarantined", stage.quarantined),
        ];
        let filtered = stage
            .filtered
            .iter()
            .map(|count| (format!("filtered:{}", count.clause), count.rows));
        let broken = stage
            .rules
            .iter()
            .map(|count| (format!("broken:{}", count.rule), count.rows));
        let consumed = match stage.kind {
            StageKind::Query => stage.consumed + stage.pruned,
            _ => 0,
        };
        // Omit zero counts, so that adding a rule that no row violates does not change the golden.
        let others = filtered
            .chain([("consumed".to_owned(), consumed)])
            .chain(broken)
            .filter(|(_, rows)| *rows > 0);
        let counts = always
            .into_iter()
            .map(|(metric, rows)| (metric.to_owned(), rows))
            .chain(others);
        rows.extend(counts.map(|(metric, rows)| (stage.name.as_str(), metric, rows)));
    }

    RecordBatch::try_from_iter([
        (
            "stage",
            Arc::new(StringArray::from_iter_values(rows.iter().map(|row| row.0))) as ArrayRef,
        ),
        (
            "metric",
            Arc::new(StringArray::from_iter_values(rows.iter().map(|row| &row.1))),
        ),
        (
            "rows",
            Arc::new(UInt64Array::from_iter_values(rows.iter().map(|row| row.2))),
        ),
    ])
}

/// Sorts the rows for a deterministic golden, because table files have random names.
fn sorted(rows: &RecordBatch, key: &[String]) -> Result<RecordBatch, ArrowError> {
    let columns = key
        .iter()
        .filter_map(|name| rows.column_by_name(name))
        .chain(rows.columns());
    let columns: Vec<SortColumn> = columns
        .filter(|column| !column.data_type().is_nested())
        .map(|column| SortColumn {
            values: Arc::clone(column),
            options: None,
        })
        .collect();
    if columns.is_empty() {
        Ok(rows.clone())
    } else {
        take_record_batch(rows, &lexsort_to_indices(&columns, None)?)
    }
}
