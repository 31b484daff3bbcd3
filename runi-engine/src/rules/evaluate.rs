//! Checks the rules of a contract on a batch.

use super::column_at;
use super::compile::{ColumnCheck, ContractRules, RuleCheck};
use super::nested::violating_rows;
use super::text::failing;
use super::verdicts::RuleVerdicts;
use crate::error::EngineError;
use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::buffer::BooleanBuffer;
use runi_io::batches::without_nulls;
use runi_io::rows::CellFailures;
use runi_sql::CompiledExpr;
use runi_sql::QueryError;
use rustc_hash::FxHashMap;

/// The rows whose cell could not be parsed, by column.
type UnparsedCells<'a> = FxHashMap<usize, &'a BooleanBuffer>;

impl ContractRules {
    /// Returns the rules that each row violates. `failures` are the cells that could not be parsed:
    /// they violate `type`, but not also `required`.
    ///
    /// The bits of keys and references are not set. A row violates a `@rule` if the rule cannot be
    /// evaluated for this row.
    ///
    /// # Errors
    /// When the batch has another schema, or a `@rule` fails even for an empty batch.
    pub fn evaluate(
        &self,
        batch: &RecordBatch,
        failures: &[CellFailures],
    ) -> Result<RuleVerdicts, EngineError> {
        let mut verdicts = RuleVerdicts::new(self.rules.len(), batch.num_rows());
        let unparsed: UnparsedCells<'_> = failures
            .iter()
            .map(|failure| (failure.column, &failure.rows))
            .collect();
        for (bit, check) in self.checks.iter().enumerate() {
            if !self.skipped.contains(bit)
                && let Some(rows) = violations(check, batch, &unparsed)?
            {
                verdicts.set_rows(&rows, bit);
            }
        }
        Ok(verdicts)
    }
}

/// The rows that violate one rule; `None` means none.
fn violations(
    check: &RuleCheck,
    batch: &RecordBatch,
    unparsed: &UnparsedCells<'_>,
) -> Result<Option<BooleanBuffer>, EngineError> {
    let (column, check) = match check {
        RuleCheck::Column(column, check) => (column, check),
        RuleCheck::Predicate(condition) => return condition_violations(condition, batch).map(Some),
        RuleCheck::Set => return Ok(None),
    };

    let values = || column_at(batch, *column, "cannot check a contract");
    let rows = match check {
        ColumnCheck::Type => return Ok(unparsed.get(column).map(|rows| (*rows).clone())),
        ColumnCheck::Required => {
            let Some(nulls) = values()?
                .logical_nulls()
                .filter(|nulls| nulls.null_count() > 0)
            else {
                return Ok(None);
            };
            let null = !nulls.inner();
            match unparsed.get(column) {
                Some(unparsed) => &null & &!*unparsed,
                None => null,
            }
        }
        other => violating_values(other, values()?)?,
    };
    Ok(Some(rows))
}

/// The values that violate a rule. Nulls and values that could not be parsed do not count.
pub(super) fn violating_values(
    check: &ColumnCheck,
    values: &ArrayRef,
) -> Result<BooleanBuffer, EngineError> {
    Ok(match check {
        ColumnCheck::Type | ColumnCheck::Required => BooleanBuffer::new_unset(values.len()),
        ColumnCheck::Range(bounds) => bounds.outside(values)?,
        ColumnCheck::Length(min, max) => failing(values, |text| {
            // A string never has more characters than bytes, so short values need no counting.
            text.len() >= *min && {
                let count = if text.is_ascii() {
                    text.len()
                } else {
                    text.chars().count()
                };
                *min <= count && count <= *max
            }
        })?,
        ColumnCheck::Matches(pattern) => failing(values, |text| pattern.matches(text))?,
        ColumnCheck::Format(format) => failing(values, format)?,
        ColumnCheck::Enum(allowed) => allowed.violations(values)?,
        ColumnCheck::Nested(path, check) => violating_rows(values, path, check)?,
    })
}

/// The rows for which a condition is false or cannot be evaluated. A failing batch is bisected to
/// find the latter.
fn condition_violations(
    condition: &CompiledExpr,
    batch: &RecordBatch,
) -> Result<BooleanBuffer, EngineError> {
    let rows = batch.num_rows();
    match condition.evaluate_bool(batch) {
        Ok(result) => Ok(without_nulls(!result.values(), &result)),
        Err(error) if rows == 0 || matches!(error, QueryError::Plugin(_)) => Err(error.into()),
        Err(_) if rows == 1 => Ok(BooleanBuffer::new_set(1)),
        Err(_) => {
            let half = rows / 2;
            let first = condition_violations(condition, &batch.slice(0, half))?;
            let second = condition_violations(condition, &batch.slice(half, rows - half))?;
            Ok(first.iter().chain(second.iter()).collect())
        }
    }
}
