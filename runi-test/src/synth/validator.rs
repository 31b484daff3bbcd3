//! Rejection sampling: validates generated values with the engine, and redraws the invalid ones.

use super::Result;
use crate::rules::compile_rules;
use arrow::array::{Array, ArrayRef, RecordBatch, new_null_array};
use arrow::compute::{cast, concat, interleave};
use arrow::datatypes::{DataType, SchemaRef};
use runi_engine::rules::{ContractRules, RuleVerdicts};
use runi_model::contract::{Contract, ContractRule, Field};
use runi_model::sql::SqlBindings;
use runi_sql::{CompiledExpr, DataFusionEngine, RunClock};

/// The maximum number of draws per row. At a 1% acceptance rate, even a billion rows stay below it.
const MAX_ATTEMPTS: u64 = 4096;

/// Evaluates the row-level rules of a set of fields.
pub(super) struct RowValidator {
    schema: SchemaRef,
    rules: ContractRules,
    clock: RunClock,
}

impl RowValidator {
    pub(super) fn new(
        fields: Vec<Field>,
        rules: Vec<ContractRule>,
        clock: RunClock,
    ) -> Result<Self> {
        let (schema, rules) = compile_rules(
            &Contract {
                fields,
                rules,
                ..Contract::new("Synthetic")
            },
            clock,
        )?;
        Ok(Self {
            schema,
            rules,
            clock,
        })
    }

    pub(super) fn compile(&self, sql: &str) -> Option<CompiledExpr> {
        DataFusionEngine::shared()
            .compile(sql, &self.schema, &SqlBindings::new(), self.clock)
            .ok()
    }

    pub(super) fn batch(&self, columns: &[ArrayRef]) -> Result<RecordBatch> {
        Ok(RecordBatch::try_new(
            SchemaRef::clone(&self.schema),
            columns.to_vec(),
        )?)
    }

    fn verdicts(&self, columns: &[ArrayRef]) -> Result<RuleVerdicts> {
        Ok(self.rules.evaluate(&self.batch(columns)?, &[])?)
    }

    /// For each row, whether it satisfies all rules.
    pub(super) fn accepts(&self, columns: &[ArrayRef]) -> Result<Vec<bool>> {
        let verdicts = self.verdicts(columns)?;
        if verdicts.is_clean() {
            return Ok(vec![true; verdicts.rows()]);
        }
        Ok((0..verdicts.rows())
            .map(|row| verdicts.broken(row).next().is_none())
            .collect())
    }

    /// For each row, the names of the rules that it violates.
    pub(super) fn broken(&self, columns: &[ArrayRef]) -> Result<Vec<Vec<String>>> {
        let verdicts = self.verdicts(columns)?;
        let names = |row| {
            verdicts
                .broken(row)
                .filter_map(|bit| Some(self.rules.rules().get(bit)?.name()))
                .collect()
        };
        Ok((0..verdicts.rows()).map(names).collect())
    }
}

/// The results of an expression as values of `ty`. They are null where it fails, for example with
/// an overflow.
pub(super) fn evaluate(
    expr: &CompiledExpr,
    batch: &RecordBatch,
    ty: &DataType,
) -> Result<ArrayRef> {
    let rows = batch.num_rows();
    match expr.evaluate(batch) {
        Ok(values) => Ok(cast(&values, ty).unwrap_or_else(|_| new_null_array(ty, rows))),
        Err(_) if rows <= 1 => Ok(new_null_array(ty, rows)),
        Err(_) => {
            let half = rows / 2;
            Ok(concat(&[
                &evaluate(expr, &batch.slice(0, half), ty)?,
                &evaluate(expr, &batch.slice(half, rows - half), ty)?,
            ])?)
        }
    }
}

/// Columns, and for each row whether it is valid.
pub(super) type DrawnRows = (Vec<ArrayRef>, Vec<bool>);

/// Calls `draw` with the items that have no valid row yet, and the number of the attempt. Returns a
/// valid row for each item, or the first item for which there is none.
pub(super) fn until_valid<T: Copy>(
    items: &[T],
    draw: impl Fn(&[T], u64) -> Result<DrawnRows>,
) -> Result<std::result::Result<Vec<ArrayRef>, T>> {
    let first = draw(items, 0)?;
    if !first.1.contains(&false) {
        return Ok(Ok(first.0));
    }

    let mut first = Some(first);
    let mut waiting = items
        .iter()
        .copied()
        .enumerate()
        .collect::<Vec<(usize, T)>>();
    let mut draws = Vec::<Vec<ArrayRef>>::new();
    let mut found = vec![(0, 0); items.len()];
    for attempt in 0..MAX_ATTEMPTS {
        let (columns, valid) = first.take().map_or_else(
            || {
                draw(
                    &waiting.iter().map(|(_, item)| *item).collect::<Vec<_>>(),
                    attempt,
                )
            },
            Ok,
        )?;
        for (row, (at, _)) in waiting.iter().enumerate().filter(|(row, _)| valid[*row]) {
            found[*at] = (draws.len(), row);
        }

        let (width, mut verdicts) = (columns.len(), valid.iter());
        waiting.retain(|_| verdicts.next() == Some(&false));
        if valid.contains(&true) {
            draws.push(columns);
        }

        if waiting.is_empty() {
            let column = |at: usize| {
                interleave(
                    &draws
                        .iter()
                        .map(|columns| &*columns[at])
                        .collect::<Vec<&dyn Array>>(),
                    &found,
                )
            };
            return Ok(Ok((0..width)
                .map(column)
                .collect::<std::result::Result<_, _>>()?));
        }
    }

    Ok(waiting
        .first()
        .map_or(Ok(Vec::new()), |(_, item)| Err(*item)))
}

/// Replaces each row of `values` for which `from` returns an index with that element of `others`.
pub(super) fn replace(
    values: ArrayRef,
    others: &ArrayRef,
    from: impl Fn(usize) -> Option<usize>,
) -> Result<ArrayRef> {
    if (0..values.len()).all(|row| from(row).is_none()) {
        return Ok(values);
    }
    let indices: Vec<(usize, usize)> = (0..values.len())
        .map(|row| from(row).map_or((0, row), |at| (1, at)))
        .collect();
    Ok(interleave(&[&values, others], &indices)?)
}
