//! Generates fields that are linked by rules. Comparisons are satisfied by computing one side, and
//! other rules by rejection sampling.

use super::column::{CellRequest, ColumnGenerator, ValueSource};
use super::constraints::{ConstraintOperator, FieldConstraint, comparisons, fields_in};
use super::forms::{is_injective, parse};
use super::random::{below, derive};
use super::scale::{from_integers, to_integers};
use super::validator::{DrawnRows, RowValidator, evaluate, replace, until_valid};
use super::{GenerationFailure, Result};
use arrow::array::{Array, ArrayRef};
use arrow::datatypes::DataType;
use runi_model::contract::Contract;
use runi_sql::{CompiledExpr, RunClock};
use std::sync::{Arc, OnceLock};

/// The number of draws for which a field keeps its boundary value while the other fields search for
/// compatible values.
const EDGE_DRAWS: u64 = 32;
/// The number of alternative solving plans. An equation can be solved for any of its fields, but
/// often only one yields a valid value, so the plans rotate after a few draws.
const PLANS: usize = 4;

pub(super) struct FieldGroup {
    /// The positions in the contract, in ascending order.
    pub fields: Vec<usize>,
    columns: Vec<Arc<ColumnGenerator>>,
    /// The validator of the multi-field rules. `None` for a single field.
    validator: Option<RowValidator>,
    /// The fields of the group and their rules.
    part: Contract,
    /// The alternative solving plans, each in dependency order.
    plans: [OnceLock<Vec<ConstrainedColumn>>; PLANS],
}

/// A column of the group, and the constraints that it is computed to satisfy.
struct ConstrainedColumn {
    column: usize,
    constraints: Vec<(FieldConstraint, CompiledExpr)>,
}

impl FieldGroup {
    /// Partitions the fields of a contract into groups.
    pub(super) fn all(
        contract: &Contract,
        columns: &[Arc<ColumnGenerator>],
        clock: RunClock,
    ) -> Result<Vec<Self>> {
        let of_rules: Vec<Vec<usize>> = contract
            .rules
            .iter()
            .map(|rule| fields_in(&rule.sql, contract))
            .collect();
        let mut sets: Vec<Vec<usize>> = (0..columns.len()).map(|at| vec![at]).collect();
        for fields in of_rules.iter().filter(|fields| fields.len() > 1) {
            let mut joined: Vec<usize> = sets
                .extract_if(.., |set| set.iter().any(|at| fields.contains(at)))
                .flatten()
                .collect();
            joined.sort_unstable();
            sets.push(joined);
        }

        let group = |fields: Vec<usize>| {
            let columns = fields.iter().map(|at| Arc::clone(&columns[*at])).collect();
            let mut group = Self {
                fields,
                columns,
                validator: None,
                part: Contract::new(""),
                plans: Default::default(),
            };
            if group.fields.len() > 1 {
                let rules = contract
                    .rules
                    .iter()
                    .zip(&of_rules)
                    .filter(|(_, used)| used.iter().any(|at| group.fields.contains(at)));
                group.part.rules = rules.map(|(rule, _)| rule.clone()).collect();
                group.part.fields = group
                    .fields
                    .iter()
                    .map(|at| contract.fields[*at].clone())
                    .collect();
                group.validator = Some(RowValidator::new(
                    group.part.fields.clone(),
                    group.part.rules.clone(),
                    clock,
                )?);
            }
            Ok(group)
        };

        sets.into_iter().map(group).collect()
    }

    fn plan(&self, validator: &RowValidator, number: usize) -> &[ConstrainedColumn] {
        self.plans[number].get_or_init(|| computed(&self.part, &self.columns, validator, number))
    }

    /// The positions of the keys that are computed from other keys.
    pub(super) fn computed_keys(&self) -> impl Iterator<Item = usize> {
        let computed = self
            .validator
            .iter()
            .flat_map(|validator| self.plan(validator, 0));
        computed
            .filter(|one| self.columns[one.column].distinct.is_some())
            .map(|one| self.fields[one.column])
    }

    pub(super) fn values(&self, rows: &[u64]) -> Result<Vec<ArrayRef>> {
        let Some(validator) = &self.validator else {
            let cells: Vec<CellRequest> = rows.iter().copied().map(CellRequest::first).collect();
            return self
                .columns
                .iter()
                .map(|column| column.values(&cells))
                .collect();
        };

        until_valid(rows, |rows, attempt| self.draw(validator, rows, attempt))?.map_err(|row| {
            GenerationFailure::Stuck {
                contract: self
                    .columns
                    .first()
                    .map(|column| column.contract.clone())
                    .unwrap_or_default(),
                fields: self
                    .columns
                    .iter()
                    .map(|column| column.name.clone())
                    .collect(),
                row,
            }
        })
    }

    /// Draws the rows. Two attempts share each draw, and the second also applies optional
    /// constraints, so that a rule such as `kind <> 'refund' or amount < 0` does not make refunds
    /// rare.
    fn draw(&self, validator: &RowValidator, rows: &[u64], attempt: u64) -> Result<DrawnRows> {
        let draw = attempt / 2;
        let mut columns = self.draw_unconstrained(rows, draw)?;
        for computed in self.plan(validator, (draw as usize).saturating_sub(PLANS) % PLANS) {
            let column = &self.columns[computed.column];
            let hash = |at: usize| derive(derive(!column.seed, rows[at]), attempt);
            let mut values = Arc::clone(&columns[computed.column]);
            let mut spans = vec![(i128::MIN, i128::MAX); rows.len()];
            let mut is_set = vec![false; rows.len()];

            // All fields of a row choose the same side of an `or`, so that each side gets rows.
            let side = |at: usize| {
                below(
                    derive(derive(self.columns[0].seed, rows[at]), !attempt),
                    computed.constraints.len() as u64,
                ) + 2
            };

            for ((constraint, expr), number) in computed
                .constraints
                .iter()
                .zip(2..)
                .filter(|((constraint, _), _)| !constraint.optional || attempt % 2 == 1)
            {
                let applies = |at: usize| {
                    !constraint.optional || attempt == 1 || below(derive(hash(at), number), 2) == 0
                };
                columns[computed.column] = Arc::clone(&values);
                let operands = evaluate(expr, &validator.batch(&columns)?, &column.ty)?;
                if matches!(
                    constraint.test,
                    ConstraintOperator::Equal | ConstraintOperator::Repair
                ) {
                    let yields = |at: usize| {
                        constraint.optional
                            && constraint.test == ConstraintOperator::Equal
                            && is_set[at]
                            && number > side(at)
                    };
                    let takes: Vec<bool> = (0..rows.len())
                        .map(|at| {
                            applies(at)
                                && !yields(at)
                                && operands.is_valid(at)
                                && values.is_valid(at)
                        })
                        .collect();
                    values = replace(values, &operands, |at| takes[at].then_some(at))?;
                    is_set
                        .iter_mut()
                        .zip(takes)
                        .for_each(|(is_set, takes)| *is_set |= takes);
                    continue;
                }
                for (at, operand) in to_integers(&operands)?
                    .into_iter()
                    .enumerate()
                    .filter(|(at, _)| applies(*at))
                {
                    spans[at] = operand.map_or(spans[at], |operand| {
                        constraint.test.narrow(spans[at], operand)
                    });
                }
            }

            if let Some(numbers) = column.numbers() {
                let moved = to_integers(&values)?
                    .into_iter()
                    .enumerate()
                    .map(|(at, value)| Some(numbers.within(value?, spans[at], hash(at))));
                values = from_integers(moved, &column.ty)?;
            }
            columns[computed.column] = values;
        }

        let mut valid = validator.accepts(&columns)?;
        for (column, values) in self.columns.iter().zip(&columns) {
            column.reject_real(values, &mut valid)?;
        }
        Ok((columns, valid))
    }

    /// Draws each column on its own, before the comparisons between fields are applied.
    fn draw_unconstrained(&self, rows: &[u64], draw: u64) -> Result<Vec<ArrayRef>> {
        // First all fields take their boundary values together, then each one separately in case
        // they conflict.
        let edges = self
            .columns
            .iter()
            .map(|column| column.edges.len() as u64)
            .max()
            .unwrap_or(0)
            .max(1);

        let column = |(column, round_index): (&Arc<ColumnGenerator>, u64)| {
            let cell = |row: &u64| {
                let has_edge =
                    *row < edges && draw == 0 || row / edges == round_index && draw < EDGE_DRAWS;
                if column.is_pinned {
                    CellRequest::first(*row)
                } else {
                    CellRequest {
                        row: *row,
                        attempt: draw,
                        edge: has_edge.then_some(row % edges),
                    }
                }
            };
            column.values(&rows.iter().map(cell).collect::<Vec<_>>())
        };
        self.columns.iter().zip(1..).map(column).collect()
    }
}

/// Chooses the field to solve each comparison for, avoiding cycles. Each `plan` prefers different
/// fields.
fn computed(
    contract: &Contract,
    columns: &[Arc<ColumnGenerator>],
    validator: &RowValidator,
    plan: usize,
) -> Vec<ConstrainedColumn> {
    let mut all: Vec<Vec<FieldConstraint>> = contract
        .rules
        .iter()
        .flat_map(|rule| comparisons(&rule.sql, contract))
        .collect();
    // Keys go first, because they are unique only if all plans compute them the same way. Equations
    // go next, as the least likely to hold by chance.
    let has_key = |sides: &[FieldConstraint]| {
        sides
            .iter()
            .any(|constraint| is_key_of_key(constraint, columns))
    };
    all.sort_by_key(|sides| {
        sides.first().map(|constraint| {
            (
                !has_key(sides),
                constraint.optional,
                constraint.test != ConstraintOperator::Equal,
                constraint.test == ConstraintOperator::Repair,
            )
        })
    });

    let mut waiting: Vec<ConstrainedColumn> = (0..columns.len())
        .map(|column| ConstrainedColumn {
            column,
            constraints: Vec::new(),
        })
        .collect();

    for mut sides in all {
        let round_index = if has_key(&sides) {
            0
        } else {
            plan % sides.len().max(1)
        };
        sides.rotate_left(round_index);
        let chosen = sides.into_iter().find_map(|constraint| {
            let column = &columns[constraint.field];
            let is_free = !column.is_pinned
                && (column.distinct.is_none() || is_key_of_key(&constraint, columns))
                && matches!(column.source, ValueSource::Own(_));
            let fits = match constraint.test {
                ConstraintOperator::Equal | ConstraintOperator::Repair => true,
                ConstraintOperator::Matches | ConstraintOperator::Items => false,
                ConstraintOperator::Less
                | ConstraintOperator::AtMost
                | ConstraintOperator::AtLeast
                | ConstraintOperator::More => column.numbers().is_some(),
            };
            // The column's domain is already restricted to a mandatory `in` list.
            let is_kept = !constraint.optional && constraint.operands.len() > 1;
            let expr = validator.compile(constraint.operands.first().filter(|_| {
                is_free && fits && !is_kept && !needs_itself(&constraint, &waiting)
            })?)?;
            Some((constraint, expr))
        });
        if let Some((constraint, expr)) = chosen {
            waiting[constraint.field]
                .constraints
                .push((constraint, expr));
        }
    }

    waiting.retain(|computed| !computed.constraints.is_empty());
    let is_ready = |one: &ConstrainedColumn, waiting: &[ConstrainedColumn]| {
        !waiting.iter().any(|other| {
            one.constraints
                .iter()
                .any(|(constraint, _)| constraint.needs.contains(&other.column))
        })
    };
    let mut ordered = Vec::new();
    while let Some(at) = waiting
        .iter()
        .position(|computed| is_ready(computed, &waiting))
    {
        ordered.push(waiting.remove(at));
    }

    ordered
}

/// Whether an equation derives one key from another, non-null key, and thereby preserves
/// uniqueness.
fn is_key_of_key(constraint: &FieldConstraint, columns: &[Arc<ColumnGenerator>]) -> bool {
    let ([source], [sql]) = (&constraint.needs[..], &constraint.operands[..]) else {
        return false;
    };
    let is_key = |at: usize| {
        columns[at].is_unique
            && (columns[at].ty.is_integer() || columns[at].ty == DataType::Utf8View)
    };
    let is_equation = constraint.test == ConstraintOperator::Equal && !constraint.optional;
    is_equation
        && is_key(constraint.field)
        && is_key(*source)
        && !columns[*source].nullable
        && parse(sql).is_some_and(|expr| is_injective(&expr))
}

/// Whether a constraint would make its field depend on itself. `computed` has an entry for each
/// column.
fn needs_itself(constraint: &FieldConstraint, computed: &[ConstrainedColumn]) -> bool {
    let mut open = constraint.needs.clone();
    let mut seen = vec![false; computed.len()];
    while let Some(at) = open.pop() {
        if !std::mem::replace(&mut seen[at], true) {
            open.extend(
                computed[at]
                    .constraints
                    .iter()
                    .flat_map(|(constraint, _)| &constraint.needs),
            );
        }
    }
    seen[constraint.field]
}
