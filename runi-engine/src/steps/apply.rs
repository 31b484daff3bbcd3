//! Applies a row-level step to a batch.

use super::isolate::{EvaluatedRows, evaluate};
use super::{AssignmentTarget, CompiledAction, EVAL, FailedRows, RowStep, StepOutput};
use crate::error::EngineError;
use crate::quarantine::QuarantineReason;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Scalar, UInt32Array, new_null_array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter;
use arrow::compute::kernels::zip::zip;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use runi_io::batches::{batch_of, without_nulls};
use runi_io::rows::RowBatch;
use runi_model::contract::OnFail;
use runi_sql::CompiledExpr;
use std::collections::BTreeMap;
use std::sync::Arc;

impl RowStep {
    /// Applies the step to a batch. Rows that fail are part of the result.
    ///
    /// # Errors
    /// When the whole batch is invalid, for example because it has another schema.
    pub fn apply(&self, rows: RowBatch) -> Result<StepOutput, EngineError> {
        let mut state = BatchState {
            input: rows.clone(),
            rows,
            input_rows: None,
            chosen: None,
            filtered: vec![0; self.clauses.len()],
            failed: Vec::new(),
            violations: vec![0; self.conditions.len() + usize::from(self.fallible)],
            eval: self.fallible.then_some(self.conditions.len()),
            // A row that cannot be evaluated has no valid value, so `warn` also quarantines it.
            policy: if self.on_fail == OnFail::Fail {
                OnFail::Fail
            } else {
                OnFail::Quarantine
            },
        };

        for guard in &self.when {
            state.choose(guard)?;
        }
        for action in &self.actions {
            state.run(action)?;
        }
        state.check_conditions(self)?;

        let filtered = state
            .filtered
            .into_iter()
            .enumerate()
            .filter(|(_, count)| *count > 0)
            .collect();
        Ok(StepOutput {
            rows: state.rows,
            filtered,
            failed: state.failed,
            violations: state.violations,
        })
    }
}

/// The state of a batch while the step is applied.
struct BatchState {
    input: RowBatch,
    /// The current rows.
    rows: RowBatch,
    /// For each current row, its index in `input`; `None` means that no row was removed.
    input_rows: Option<UInt32Array>,
    /// The rows that the guards choose; `None` means all rows.
    chosen: Option<BooleanBuffer>,
    filtered: Vec<u64>,
    failed: Vec<FailedRows>,
    violations: Vec<u64>,
    /// The index of the rule `eval` in `violations`.
    eval: Option<usize>,
    /// The policy for rows that fail.
    policy: OnFail,
}

/// The reasons for each row that failed, by its index in the current rows.
type FailureReasons = BTreeMap<usize, Vec<QuarantineReason>>;

impl BatchState {
    /// Chooses only rows for which the guard is true.
    fn choose(&mut self, guard: &CompiledExpr) -> Result<(), EngineError> {
        let EvaluatedRows { values, failures } = self.evaluate(guard)?;
        self.chosen = Some(self.only_chosen(is_true(&condition(&values)?)));
        self.remove_failed(reasons(guard, failures))
    }

    fn run(&mut self, action: &CompiledAction) -> Result<(), EngineError> {
        match action {
            CompiledAction::Assign { targets, after } => self.assign(targets, after),
            CompiledAction::Columns { indices, after } => {
                let columns = indices
                    .iter()
                    .filter_map(|index| self.rows.batch.columns().get(*index))
                    .cloned()
                    .collect();
                self.replace(columns, after)
            }
            CompiledAction::Where {
                clause,
                keep,
                condition: sql,
            } => {
                let EvaluatedRows { values, failures } = self.evaluate(sql)?;
                let truth = is_true(&condition(&values)?);
                let dropped = self.only_chosen(if *keep { !&truth } else { truth });

                // Rows that could not be evaluated are not dropped here: `remove_failed` removes
                // them, and counts them separately.
                let mut kept = !&dropped;
                if !failures.is_empty() {
                    let failed = bits(self.rows.len(), failures.iter().map(|(row, _)| *row));
                    kept = &kept | &failed;
                }

                let dropped_rows = self.rows.len() - kept.count_set_bits();
                let reasons = reasons(sql, failures)
                    .into_iter()
                    .map(|(row, reasons)| (index_after_filter(&kept, row), reasons))
                    .collect();
                if let Some(count) = self.filtered.get_mut(*clause) {
                    *count += dropped_rows as u64;
                }

                self.keep(&kept)?;
                self.remove_failed(reasons)
            }
        }
    }

    fn assign(
        &mut self,
        targets: &[(AssignmentTarget, CompiledExpr)],
        after: &SchemaRef,
    ) -> Result<(), EngineError> {
        let mut columns = self.rows.batch.columns().to_vec();
        let mut failed = FailureReasons::new();
        for (target, value) in targets {
            let EvaluatedRows { values, failures } = self.evaluate(value)?;
            for (row, new) in reasons(value, failures) {
                failed.entry(row).or_default().extend(new);
            }
            let old = match target {
                AssignmentTarget::Replace(index) => columns.get(*index).cloned(),
                AssignmentTarget::Append => None,
            };
            let merged = match &self.chosen {
                Some(chosen) => merge(chosen, values, old)?,
                None => values,
            };
            match target {
                AssignmentTarget::Replace(index) => {
                    if let Some(column) = columns.get_mut(*index) {
                        *column = merged;
                    }
                }
                AssignmentTarget::Append => columns.push(merged),
            }
        }

        if failed.is_empty() {
            return self.replace(columns, after);
        }

        // Remove the failed rows before the new batch is created: they contain nulls, which its
        // schema may not allow.
        let kept = !&bits(self.rows.len(), failed.keys().copied());
        let mask = BooleanArray::new(kept, None);
        let columns = columns
            .iter()
            .map(|column| filter(column, &mask))
            .collect::<Result<Vec<_>, _>>()
            .map_err(invalid_batch)?;
        self.remove_failed(failed)?;
        self.replace(columns, after)
    }

    /// Checks the `then` conditions for the chosen rows.
    fn check_conditions(&mut self, step: &RowStep) -> Result<(), EngineError> {
        let mut failed = FailureReasons::new();
        for (index, then) in step.conditions.iter().enumerate() {
            let EvaluatedRows { values, failures } = self.evaluate(&then.condition)?;
            let violating = self.only_chosen(is_false(&condition(&values)?));
            if let Some(total) = self.violations.get_mut(index) {
                *total += violating.count_set_bits() as u64;
            }
            self.count_failures(failures.len());

            if step.on_fail != OnFail::Warn {
                for row in violating.set_indices() {
                    let reason = QuarantineReason {
                        rule: then.rule(),
                        title: then.title.clone(),
                        error: "the condition is false".to_owned(),
                    };
                    failed.entry(row).or_default().push(reason);
                }
                for (row, new) in reasons(&then.condition, failures) {
                    failed.entry(row).or_default().extend(new);
                }
            }
        }

        if failed.is_empty() {
            return Ok(());
        }
        let rows = self
            .rows
            .filter(&bits(self.rows.len(), failed.keys().copied()))
            .map_err(invalid_batch)?;
        self.move_to_failed(rows, failed)
    }

    /// The subset of `rows` that matches the guards.
    fn only_chosen(&self, rows: BooleanBuffer) -> BooleanBuffer {
        match &self.chosen {
            Some(chosen) => chosen & &rows,
            None => rows,
        }
    }

    fn evaluate(&self, expr: &CompiledExpr) -> Result<EvaluatedRows, EngineError> {
        evaluate(expr, &self.rows.batch, self.chosen.as_ref())
    }

    /// Moves rows that could not be evaluated to `failed`, with the values that they had before the
    /// step.
    fn remove_failed(&mut self, failed: FailureReasons) -> Result<(), EngineError> {
        if failed.is_empty() {
            return Ok(());
        }
        self.count_failures(failed.len());
        let indices: UInt32Array = failed
            .keys()
            .map(|row| {
                self.input_rows
                    .as_ref()
                    .map_or(*row as u32, |input_rows| input_rows.value(*row))
            })
            .collect();
        let rows = self.input.take(&indices).map_err(invalid_batch)?;
        self.move_to_failed(rows, failed)
    }

    /// Adds `rows` to the rows that failed, and removes the current rows with these reasons.
    fn move_to_failed(
        &mut self,
        rows: RowBatch,
        failed: FailureReasons,
    ) -> Result<(), EngineError> {
        let kept = !&bits(self.rows.len(), failed.keys().copied());
        self.failed.push(FailedRows {
            rows,
            reasons: failed.into_values().collect(),
            policy: self.policy,
        });
        self.keep(&kept)
    }

    fn count_failures(&mut self, rows: usize) {
        if let Some(total) = self.eval.and_then(|eval| self.violations.get_mut(eval)) {
            *total += rows as u64;
        }
    }

    fn keep(&mut self, kept: &BooleanBuffer) -> Result<(), EngineError> {
        if kept.count_set_bits() == kept.len() {
            return Ok(());
        }
        self.rows = self.rows.filter(kept).map_err(invalid_batch)?;
        let mask = BooleanArray::new(kept.clone(), None);
        if let Some(chosen) = &self.chosen {
            let chosen =
                filter(&BooleanArray::new(chosen.clone(), None), &mask).map_err(invalid_batch)?;
            self.chosen = Some(chosen.as_boolean().values().clone());
        }
        self.input_rows = Some(match &self.input_rows {
            Some(input_rows) => kept
                .set_indices()
                .map(|row| input_rows.value(row))
                .collect(),
            None => kept.set_indices().map(|row| row as u32).collect(),
        });
        Ok(())
    }

    fn replace(&mut self, columns: Vec<ArrayRef>, schema: &SchemaRef) -> Result<(), EngineError> {
        let batch =
            batch_of(Arc::clone(schema), columns, self.rows.len()).map_err(invalid_batch)?;
        self.rows = self.rows.with_batch(batch);
        Ok(())
    }
}

/// Uses the new values for chosen rows, and the old values or null for the other rows.
fn merge(
    chosen: &BooleanBuffer,
    new: ArrayRef,
    old: Option<ArrayRef>,
) -> Result<ArrayRef, EngineError> {
    let count = chosen.count_set_bits();
    if count == chosen.len() {
        return Ok(new);
    }

    let mask = BooleanArray::new(chosen.clone(), None);
    // If only `null` was assigned to a column so far, it takes the type of the new values.
    let old = old.filter(|old| old.data_type() == new.data_type());
    match old {
        Some(old) if count == 0 => Ok(old),
        Some(old) => zip(&mask, &new, &old).map_err(invalid_batch),
        None if count == 0 || new.data_type().is_null() => {
            Ok(new_null_array(new.data_type(), chosen.len()))
        }
        None => zip(
            &mask,
            &new,
            &Scalar::new(new_null_array(new.data_type(), 1)),
        )
        .map_err(invalid_batch),
    }
}

fn reasons(expr: &CompiledExpr, failures: Vec<(usize, String)>) -> FailureReasons {
    let reason = |error| QuarantineReason {
        rule: EVAL.to_owned(),
        title: format!("`{}` can be evaluated", expr.sql()),
        error,
    };
    failures
        .into_iter()
        .map(|(row, error)| (row, vec![reason(error)]))
        .collect()
}

fn condition(values: &ArrayRef) -> Result<BooleanArray, EngineError> {
    if values.data_type().is_null() {
        return Ok(BooleanArray::new_null(values.len()));
    }
    values
        .as_boolean_opt()
        .cloned()
        .ok_or_else(|| EngineError::Other {
            context: "cannot evaluate a condition".to_owned(),
            message: format!("the result is {}, not a boolean", values.data_type()),
        })
}

fn is_true(values: &BooleanArray) -> BooleanBuffer {
    without_nulls(values.values().clone(), values)
}

fn is_false(values: &BooleanArray) -> BooleanBuffer {
    without_nulls(!values.values(), values)
}

/// Returns `len` bits, of which those at `rows` are set. `rows` must be in ascending order.
fn bits(len: usize, rows: impl Iterator<Item = usize>) -> BooleanBuffer {
    let mut rows = rows.peekable();
    BooleanBuffer::collect_bool(len, |row| rows.next_if_eq(&row).is_some())
}

/// The index that `row` has after the other rows are removed.
fn index_after_filter(kept: &BooleanBuffer, row: usize) -> usize {
    kept.slice(0, row).count_set_bits()
}

fn invalid_batch(error: ArrowError) -> EngineError {
    EngineError::Other {
        context: "cannot assemble the rows of a step".to_owned(),
        message: error.to_string(),
    }
}
