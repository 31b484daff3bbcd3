//! Evaluates expressions, and isolates the failing rows by bisecting the batch.

use crate::error::EngineError;
use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{concat, filter_record_batch, take};
use arrow::error::ArrowError;
use runi_io::batches::total_size;
use runi_sql::QueryError;
use runi_sql::{CompiledExpr, TooLarge};

/// The values of an expression for the chosen rows.
#[derive(Debug)]
pub(super) struct EvaluatedRows {
    /// One value per row of the batch. It is null if the row failed, and undefined if the row was
    /// not chosen.
    pub(super) values: ArrayRef,
    /// The rows that failed, in ascending order, with the error messages.
    pub(super) failures: Vec<(usize, String)>,
}

/// Evaluates `expr` for the chosen rows; `None` means all rows.
pub(super) fn evaluate(
    expr: &CompiledExpr,
    batch: &RecordBatch,
    chosen: Option<&BooleanBuffer>,
) -> Result<EvaluatedRows, EngineError> {
    // Try the whole batch first: evaluating extra rows is faster than copying the chosen ones.
    // Plugins are the exception, because they must not see the other rows.
    if chosen.is_none() || !expr.calls_plugin() {
        match expr.evaluate(batch) {
            Ok(values) => {
                return Ok(EvaluatedRows {
                    values,
                    failures: Vec::new(),
                });
            }
            Err(error @ QueryError::Plugin(_)) => return Err(error.into()),
            Err(_) => {}
        }
    }

    let failed = || EngineError::context(format!("cannot evaluate `{}`", expr.sql()));
    let subset = chosen
        .map(|chosen| filter_record_batch(batch, &BooleanArray::new(chosen.clone(), None)))
        .transpose()
        .map_err(failed())?;

    let mut parts = PartialResults::default();
    parts.add(expr, subset.as_ref().unwrap_or(batch), 0)?;
    let evaluated = parts.finish(expr).map_err(failed())?;
    match chosen {
        Some(chosen) => scatter(&evaluated, chosen).map_err(failed()),
        None => Ok(evaluated),
    }
}

/// Moves the values of the chosen rows back to their positions in the batch.
fn scatter(subset: &EvaluatedRows, chosen: &BooleanBuffer) -> Result<EvaluatedRows, ArrowError> {
    let mut in_subset = 0_u32..;
    let indices: UInt32Array = chosen
        .iter()
        .map(|is_chosen| if is_chosen { in_subset.next() } else { None })
        .collect();
    let rows: Vec<usize> = chosen.set_indices().collect();
    let failures = subset
        .failures
        .iter()
        .filter_map(|(row, message)| Some((*rows.get(*row)?, message.clone())));
    Ok(EvaluatedRows {
        values: take(&subset.values, &indices, None)?,
        failures: failures.collect(),
    })
}

/// The results for parts of a batch, in order.
#[derive(Default)]
struct PartialResults {
    values: Vec<ArrayRef>,
    failures: Vec<(usize, String)>,
    /// The total size of the values in bytes.
    size: u64,
}

impl PartialResults {
    fn add(
        &mut self,
        expr: &CompiledExpr,
        batch: &RecordBatch,
        offset: usize,
    ) -> Result<(), EngineError> {
        let rows = batch.num_rows();
        if rows == 0 || self.size > expr.size_limits().batch {
            return Ok(());
        }

        match expr.evaluate(batch) {
            Ok(values) => {
                self.size = self.size.saturating_add(total_size(&values));
                self.values.push(values);
            }
            Err(error @ QueryError::Plugin(_)) => return Err(error.into()),
            Err(error) if rows == 1 => {
                let message = match error {
                    QueryError::Other { message, .. } => message,
                    other => other.to_string(),
                };
                self.failures.push((offset, message));
                self.values.push(new_null_array(expr.data_type(), 1));
            }
            Err(_) => {
                let half = rows / 2;
                self.add(expr, &batch.slice(0, half), offset)?;
                self.add(expr, &batch.slice(half, rows - half), offset + half)?;
            }
        }
        Ok(())
    }

    fn finish(self, expr: &CompiledExpr) -> Result<EvaluatedRows, ArrowError> {
        // The size limit of a batch also applies to its parts together.
        if self.size > expr.size_limits().batch {
            return Err(ArrowError::MemoryError(
                TooLarge::Batch(expr.size_limits()).to_string(),
            ));
        }
        let arrays: Vec<&dyn Array> = self.values.iter().map(|values| values.as_ref()).collect();
        let values = if arrays.is_empty() {
            new_null_array(expr.data_type(), 0)
        } else {
            concat(&arrays)?
        };
        Ok(EvaluatedRows {
            values,
            failures: self.failures,
        })
    }
}
