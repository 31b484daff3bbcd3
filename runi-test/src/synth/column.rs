//! Generates values that satisfy all single-field rules of one field.

use super::domain::{MANY, ValueDomain, ValuePick};
use super::keys::DistinctValues;
use super::like::{LearnedField, SampleHint};
use super::numbers::NumberDomain;
use super::random::{below, derive};
use super::validator::{RowValidator, evaluate, replace, until_valid};
use super::{GenerationFailure, Result};
use arrow::array::{Array, ArrayRef, UInt64Array};
use arrow::compute::{cast, take};
use arrow::datatypes::DataType;
use runi_sql::CompiledExpr;
use std::sync::{Arc, OnceLock};

/// One value in this many is null, if the field allows it.
const NULLS: u64 = 20;
/// After this many attempts, unusual values are tried too.
const USUAL_ATTEMPTS: u64 = 16;

/// A cell that needs a value.
#[derive(Debug, Clone, Copy)]
pub(super) struct CellRequest {
    pub row: u64,
    /// The number of times that multi-field rules rejected the row.
    pub attempt: u64,
    /// The index of the boundary value to use, if it exists.
    pub edge: Option<u64>,
}

impl CellRequest {
    pub(super) fn first(row: u64) -> Self {
        Self {
            row,
            attempt: 0,
            edge: Some(row),
        }
    }
}

pub(super) enum ValueSource {
    Own(ValueDomain),
    /// The values of another field in the first `rows` rows of its contract. A key may use `most`
    /// of them.
    Reference {
        target: Box<ColumnGenerator>,
        rows: u64,
        most: u64,
    },
}

pub(super) struct ColumnGenerator {
    pub contract: String,
    pub name: String,
    pub ty: DataType,
    pub seed: u64,
    pub source: ValueSource,
    pub validator: RowValidator,
    /// Whether the source's values are valid by construction.
    pub is_exact: bool,
    /// Whether the field has a small table of typical strings, all of which the engine has
    /// validated.
    pub has_valid_table: OnceLock<bool>,
    /// Expressions that repair a value so that it satisfies a rule.
    pub repairs: Vec<CompiledExpr>,
    pub nullable: bool,
    /// Whether the field is a key by itself.
    pub is_unique: bool,
    /// The valid boundary values.
    pub edges: ArrayRef,
    /// Set if the field contributes to the uniqueness of a key.
    pub distinct: Option<DistinctValues>,
    /// Whether the values are referenced elsewhere, so multi-field rules must not change them.
    pub is_pinned: bool,
    pub learned: Option<LearnedField>,
}

impl ColumnGenerator {
    pub(super) fn stuck(&self, row: u64) -> GenerationFailure {
        GenerationFailure::Stuck {
            contract: self.contract.clone(),
            fields: vec![self.name.clone()],
            row,
        }
    }

    pub(super) fn numbers(&self) -> Option<&NumberDomain> {
        if let ValueSource::Own(ValueDomain::Numbers(numbers)) = &self.source {
            Some(numbers)
        } else {
            None
        }
    }

    /// How many different values [`ValuePick::Nth`] has. Some of them may be invalid.
    pub(super) fn count(&self) -> u64 {
        match &self.source {
            ValueSource::Own(domain) => domain.count(),
            ValueSource::Reference { most, .. } => *most,
        }
    }

    /// For each value, whether it is valid and does not leak a real value.
    pub(super) fn accepts(&self, values: &ArrayRef) -> Result<Vec<bool>> {
        let mut valid = self.validator.accepts(&[Arc::clone(values)])?;
        self.reject_real(values, &mut valid)?;
        Ok(valid)
    }

    pub(super) fn reject_real(&self, values: &ArrayRef, valid: &mut [bool]) -> Result<()> {
        self.learned
            .as_ref()
            .map_or(Ok(()), |learned| learned.reject_real(values, valid))
    }

    /// Generates values without validating them.
    pub(super) fn pick(&self, picks: &[ValuePick]) -> Result<ArrayRef> {
        match &self.source {
            ValueSource::Own(domain) => domain.values(picks, &self.ty, self.seed),
            ValueSource::Reference { target, rows, .. } => {
                let row = |pick: &ValuePick| match *pick {
                    ValuePick::Null | ValuePick::Number(_) | ValuePick::Edge(_) => None,
                    ValuePick::Any(hash) | ValuePick::Unusual(hash) => Some(below(hash, *rows)),
                    ValuePick::Nth(row) => Some(row),
                };
                let cells: Vec<CellRequest> = picks
                    .iter()
                    .map(|pick| CellRequest::first(row(pick).unwrap_or(0)))
                    .collect();
                let present: UInt64Array = picks
                    .iter()
                    .zip(0..)
                    .map(|(pick, at)| row(pick).map(|_| at))
                    .collect();
                Ok(cast(
                    &take(&target.values(&cells)?, &present, None)?,
                    &self.ty,
                )?)
            }
        }
    }

    pub(super) fn values(&self, cells: &[CellRequest]) -> Result<ArrayRef> {
        if let Some(distinct) = &self.distinct {
            let is_null = |cell: &CellRequest| match &self.learned {
                Some(learned) => matches!(learned.hint(*cell, 0), SampleHint::Null),
                None => below(derive(derive(self.seed, cell.row), cell.attempt), NULLS) == 0,
            };
            // The first two rows have the bounds, and a reference needs a value in each row of its
            // target.
            let may_be_null =
                |cell: &CellRequest| self.nullable && !self.is_pinned && cell.row >= 2;
            let pick = |cell: &CellRequest| {
                if may_be_null(cell) && is_null(cell) {
                    ValuePick::Null
                } else {
                    ValuePick::Nth(distinct.number(*cell))
                }
            };
            return self.pick(&cells.iter().map(pick).collect::<Vec<_>>());
        }

        let drawn = until_valid(cells, |cells, attempt| {
            let mut values = self.draw(cells, attempt)?;
            // A reference must keep the value of its target.
            for expr in self
                .repairs
                .iter()
                .filter(|_| attempt % 2 == 1 && matches!(self.source, ValueSource::Own(_)))
            {
                let repaired = evaluate(
                    expr,
                    &self.validator.batch(&[Arc::clone(&values)])?,
                    &self.ty,
                )?;
                values = replace(values, &repaired, |at| repaired.is_valid(at).then_some(at))?;
            }
            let valid = if attempt == 0 && self.needs_no_check(cells) {
                vec![true; cells.len()]
            } else {
                self.accepts(&values)?
            };
            Ok((vec![values], valid))
        })?;

        let values = drawn
            .map_err(|cell| self.stuck(cell.row))?
            .pop()
            .ok_or_else(|| self.stuck(0))?;
        let edges = self.edges.len() as u64;
        replace(values, &self.edges, |at| {
            cells[at]
                .edge
                .filter(|edge| *edge < edges)
                .map(|edge| edge as usize)
        })
    }

    /// Whether the first draw yields only nulls and prevalidated strings for these cells.
    fn needs_no_check(&self, cells: &[CellRequest]) -> bool {
        let ValueSource::Own(ValueDomain::Strings(texts, _)) = &self.source else {
            return false;
        };
        let is_valid = |table: ArrayRef| {
            self.accepts(&table)
                .is_ok_and(|valid| !valid.contains(&false))
        };
        cells.len() >= MANY
            && self.learned.is_none()
            && cells.iter().all(|cell| cell.attempt == 0)
            && *self.has_valid_table.get_or_init(|| {
                texts
                    .table()
                    .is_some_and(|(table, _)| is_valid(Arc::new(table.clone())))
            })
    }

    fn draw(&self, cells: &[CellRequest], attempt: u64) -> Result<ArrayRef> {
        let is_usual = |cell: &CellRequest| cell.attempt + attempt < USUAL_ATTEMPTS;
        let hint = |cell: &CellRequest| {
            self.learned
                .as_ref()
                .filter(|_| is_usual(cell))
                .map(|learned| learned.hint(*cell, attempt))
        };

        let pick = |cell: &CellRequest| {
            let of_cell = derive(derive(self.seed, cell.row), cell.attempt);
            let mut hash = derive(of_cell, attempt + 1);
            match (hint(cell), self.numbers()) {
                (Some(SampleHint::Null), _) if self.nullable => return ValuePick::Null,
                (Some(SampleHint::Between(span)), Some(numbers)) => {
                    return ValuePick::Number(numbers.between(span, hash));
                }
                (Some(SampleHint::Same(value)), _) => {
                    hash = derive(derive(!self.seed, value), attempt)
                }
                // Another attempt must not make null more frequent.
                (None, _)
                    if self.nullable && self.learned.is_none() && below(of_cell, NULLS) == 0 =>
                {
                    return ValuePick::Null;
                }
                // Some rules need nulls in many fields at once, so all fields use the same null
                // probability in one draw.
                (None, _)
                    if self.nullable
                        && cell.attempt >= 2 * USUAL_ATTEMPTS
                        && below(of_cell, 10) < [0, 5, 9][cell.attempt as usize % 3] =>
                {
                    return ValuePick::Null;
                }
                _ => {}
            }
            match &self.source {
                // Rows never reference later rows. Files with equal row counts therefore join, and
                // self-references form a tree.
                ValueSource::Reference { rows, .. } if is_usual(cell) => {
                    ValuePick::Nth(below(hash, (cell.row + 1).min(*rows)))
                }
                _ if is_usual(cell) || hash.is_multiple_of(2) => ValuePick::Any(hash),
                _ => ValuePick::Unusual(hash),
            }
        };

        let values = self.pick(&cells.iter().map(pick).collect::<Vec<_>>())?;
        match (&self.learned, &self.source) {
            (Some(learned), ValueSource::Own(_)) => replace(values, learned.sample(), |at| {
                if let Some(SampleHint::Copy(row)) = hint(&cells[at]) {
                    Some(row)
                } else {
                    None
                }
            }),
            _ => Ok(values),
        }
    }
}
