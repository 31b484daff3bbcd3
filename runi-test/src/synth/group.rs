//! Generates fields that rules connect. Comparisons are kept by computing one side; for other
//! rules, the row is drawn again.

use super::column::{CellRequest, ColumnGenerator, ValueSource};
use super::facts::{ConstraintOperator, FieldConstraint, comparisons, fields_in};
use super::forms::{keeps_apart, parse};
use super::judge::{DrawnRows, RowValidator, evaluate, replace, until_valid};
use super::random::{below, derive};
use super::scale::{from_integers, to_integers};
use super::{GenerationFailure, Result};
use arrow::array::{Array, ArrayRef};
use arrow::datatypes::DataType;
use runi_model::contract::Contract;
use runi_sql::{CompiledExpr, RunClock};
use std::sync::{Arc, OnceLock};

/// For this many draws, a field keeps its boundary value while the others look for values that go
/// with it.
const EDGE_DRAWS: u64 = 32;
/// An equation can be solved for each of its fields, but often only one of them gets a valid value.
/// After a few draws, they take turns.
const PLANS: usize = 4;

pub(super) struct FieldGroup {
    /// The positions in the contract, in ascending order.
    pub fields: Vec<usize>,
    columns: Vec<Arc<ColumnGenerator>>,
    /// `None` for a field that is alone.
    judge: Option<RowValidator>,
    /// The fields of the group and their rules.
    part: Contract,
    /// The ways to compute fields. In each, a field comes after those that it needs.
    plans: [OnceLock<Vec<ConstrainedColumn>>; PLANS],
}

/// A column of the group, and the comparisons that it is made to keep.
struct ConstrainedColumn {
    column: usize,
    facts: Vec<(FieldConstraint, CompiledExpr)>,
}

impl FieldGroup {
    /// Divides the fields of a contract.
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
                judge: None,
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
                group.judge = Some(RowValidator::new(
                    group.part.fields.clone(),
                    group.part.rules.clone(),
                    clock,
                )?);
            }
            Ok(group)
        };

        sets.into_iter().map(group).collect()
    }

    fn plan(&self, judge: &RowValidator, number: usize) -> &[ConstrainedColumn] {
        self.plans[number].get_or_init(|| computed(&self.part, &self.columns, judge, number))
    }

    /// The positions of the keys that are computed from other keys.
    pub(super) fn computed_keys(&self) -> impl Iterator<Item = usize> {
        let computed = self.judge.iter().flat_map(|judge| self.plan(judge, 0));
        computed
            .filter(|one| self.columns[one.column].distinct.is_some())
            .map(|one| self.fields[one.column])
    }

    pub(super) fn values(&self, rows: &[u64]) -> Result<Vec<ArrayRef>> {
        let Some(judge) = &self.judge else {
            let cells: Vec<CellRequest> = rows.iter().copied().map(CellRequest::first).collect();
            return self
                .columns
                .iter()
                .map(|column| column.values(&cells))
                .collect();
        };

        until_valid(rows, |rows, attempt| self.draw(judge, rows, attempt))?.map_err(|row| {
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

    /// Two attempts share a draw. The second one also keeps comparisons that are optional, so that
    /// a rule such as `kind <> 'refund' or amount < 0` does not make refunds rare.
    fn draw(&self, judge: &RowValidator, rows: &[u64], attempt: u64) -> Result<DrawnRows> {
        let draw = attempt / 2;
        let mut columns = self.draw_unconstrained(rows, draw)?;
        for computed in self.plan(judge, (draw as usize).saturating_sub(PLANS) % PLANS) {
            let column = &self.columns[computed.column];
            let hash = |at: usize| derive(derive(!column.seed, rows[at]), attempt);
            let mut values = Arc::clone(&columns[computed.column]);
            let (mut spans, mut is_set) = (
                vec![(i128::MIN, i128::MAX); rows.len()],
                vec![false; rows.len()],
            );

            // All fields of a row choose the same side of an `or`, so that each side gets rows.
            let side = |at: usize| {
                below(
                    derive(derive(self.columns[0].seed, rows[at]), !attempt),
                    computed.facts.len() as u64,
                ) + 2
            };

            for ((fact, expr), number) in computed
                .facts
                .iter()
                .zip(2..)
                .filter(|((fact, _), _)| !fact.optional || attempt % 2 == 1)
            {
                let applies = |at: usize| {
                    !fact.optional || attempt == 1 || below(derive(hash(at), number), 2) == 0
                };
                columns[computed.column] = Arc::clone(&values);
                let operands = evaluate(expr, &judge.batch(&columns)?, &column.ty)?;
                if matches!(
                    fact.test,
                    ConstraintOperator::Equal | ConstraintOperator::Mend
                ) {
                    let yields = |at: usize| {
                        fact.optional
                            && fact.test == ConstraintOperator::Equal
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
                    spans[at] =
                        operand.map_or(spans[at], |operand| fact.test.narrow(spans[at], operand));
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

        let mut valid = judge.accepts(&columns)?;
        for (column, values) in self.columns.iter().zip(&columns) {
            column.reject_real(values, &mut valid)?;
        }
        Ok((columns, valid))
    }

    /// Draws each column on its own, before the comparisons between fields are applied.
    fn draw_unconstrained(&self, rows: &[u64], draw: u64) -> Result<Vec<ArrayRef>> {
        // First, all fields have their boundary values together. Then each has them alone, in case
        // that they do not go together.
        let edges = self
            .columns
            .iter()
            .map(|column| column.edges.len() as u64)
            .max()
            .unwrap_or(0)
            .max(1);

        let column = |(column, turn): (&Arc<ColumnGenerator>, u64)| {
            let cell = |row: &u64| {
                let has_edge =
                    *row < edges && draw == 0 || row / edges == turn && draw < EDGE_DRAWS;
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

/// Chooses the field of each comparison that is computed. It does not need itself. Each `plan`
/// prefers other fields.
fn computed(
    contract: &Contract,
    columns: &[Arc<ColumnGenerator>],
    judge: &RowValidator,
    plan: usize,
) -> Vec<ConstrainedColumn> {
    let mut all: Vec<Vec<FieldConstraint>> = contract
        .rules
        .iter()
        .flat_map(|rule| comparisons(&rule.sql, contract))
        .collect();
    // Keys are only unique if all plans compute them in the same way, so they choose first. Then
    // comes an equation, which is the least likely to hold by chance.
    let has_key = |sides: &[FieldConstraint]| sides.iter().any(|fact| is_key_of_key(fact, columns));
    all.sort_by_key(|sides| {
        sides.first().map(|fact| {
            (
                !has_key(sides),
                fact.optional,
                fact.test != ConstraintOperator::Equal,
                fact.test == ConstraintOperator::Mend,
            )
        })
    });

    let mut waiting: Vec<ConstrainedColumn> = (0..columns.len())
        .map(|column| ConstrainedColumn {
            column,
            facts: Vec::new(),
        })
        .collect();

    for mut sides in all {
        let turn = if has_key(&sides) {
            0
        } else {
            plan % sides.len().max(1)
        };
        sides.rotate_left(turn);
        let chosen = sides.into_iter().find_map(|fact| {
            let column = &columns[fact.field];
            let is_free = !column.is_pinned
                && (column.distinct.is_none() || is_key_of_key(&fact, columns))
                && matches!(column.source, ValueSource::Own(_));
            let fits = match fact.test {
                ConstraintOperator::Equal | ConstraintOperator::Mend => true,
                ConstraintOperator::Matches | ConstraintOperator::Items => false,
                ConstraintOperator::Less
                | ConstraintOperator::AtMost
                | ConstraintOperator::AtLeast
                | ConstraintOperator::More => column.numbers().is_some(),
            };
            // The values of a column are already among those of a list that it must be in.
            let is_kept = !fact.optional && fact.operands.len() > 1;
            let expr = judge.compile(
                fact.operands
                    .first()
                    .filter(|_| is_free && fits && !is_kept && !needs_itself(&fact, &waiting))?,
            )?;
            Some((fact, expr))
        });
        if let Some((fact, expr)) = chosen {
            waiting[fact.field].facts.push((fact, expr));
        }
    }

    waiting.retain(|computed| !computed.facts.is_empty());
    let is_ready = |one: &ConstrainedColumn, waiting: &[ConstrainedColumn]| {
        !waiting.iter().any(|other| {
            one.facts
                .iter()
                .any(|(fact, _)| fact.needs.contains(&other.column))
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

/// Whether an equation makes a key follow another one, which has a value in each row. The first is
/// then unique because the second is.
fn is_key_of_key(fact: &FieldConstraint, columns: &[Arc<ColumnGenerator>]) -> bool {
    let ([source], [sql]) = (&fact.needs[..], &fact.operands[..]) else {
        return false;
    };
    let is_key = |at: usize| {
        columns[at].is_unique
            && (columns[at].ty.is_integer() || columns[at].ty == DataType::Utf8View)
    };
    let is_equation = fact.test == ConstraintOperator::Equal && !fact.optional;
    is_equation
        && is_key(fact.field)
        && is_key(*source)
        && !columns[*source].nullable
        && parse(sql).is_some_and(|expr| keeps_apart(&expr))
}

/// `computed` has an entry for each column.
fn needs_itself(fact: &FieldConstraint, computed: &[ConstrainedColumn]) -> bool {
    let (mut open, mut seen) = (fact.needs.clone(), vec![false; computed.len()]);
    while let Some(at) = open.pop() {
        if !std::mem::replace(&mut seen[at], true) {
            open.extend(computed[at].facts.iter().flat_map(|(fact, _)| &fact.needs));
        }
    }
    seen[fact.field]
}
