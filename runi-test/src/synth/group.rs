//! Generates fields that rules connect. Comparisons are kept by computing one side; for other rules, the row is drawn again.

use super::column::{Cell, Column, Source};
use super::facts::{Fact, Test, comparisons, fields_in};
use super::judge::{Drawn, Judge, evaluate, replace, until_valid};
use super::random::{below, derive};
use super::scale::{from_integers, to_integers};
use super::{Failure, Result};
use arrow::array::{Array, ArrayRef};
use runi_engine::sql::{CompiledExpr, RunClock};
use runi_model::contract::Contract;
use std::sync::Arc;

/// For this many draws, a field keeps its boundary value while the others look for values that go with it.
const EDGE_DRAWS: u64 = 32;

pub(super) struct Group {
    /// The positions in the contract, in ascending order.
    pub fields: Vec<usize>,
    columns: Vec<Arc<Column>>,
    /// `None` for a field that is alone.
    judge: Option<Judge>,
    /// Each comes after those that it needs.
    computed: Vec<Computed>,
}

/// A column of the group, and the comparisons that it is made to keep.
struct Computed {
    column: usize,
    facts: Vec<(Fact, CompiledExpr)>,
}

impl Group {
    /// Divides the fields of a contract.
    pub(super) fn all(contract: &Contract, columns: &[Arc<Column>], clock: RunClock) -> Result<Vec<Self>> {
        let of_rules: Vec<Vec<usize>> = contract.rules.iter().map(|rule| fields_in(&rule.sql, contract)).collect();
        let mut sets: Vec<Vec<usize>> = (0..columns.len()).map(|at| vec![at]).collect();
        for fields in of_rules.iter().filter(|fields| fields.len() > 1) {
            let mut joined: Vec<usize> = sets.extract_if(.., |set| set.iter().any(|at| fields.contains(at))).flatten().collect();
            joined.sort_unstable();
            sets.push(joined);
        }
        let group = |fields: Vec<usize>| {
            let columns = fields.iter().map(|at| Arc::clone(&columns[*at])).collect();
            let mut group = Self { fields, columns, judge: None, computed: Vec::new() };
            if group.fields.len() > 1 {
                let rules = contract.rules.iter().zip(&of_rules).filter(|(_, used)| used.iter().any(|at| group.fields.contains(at)));
                let part = Contract {
                    fields: group.fields.iter().map(|at| contract.fields[*at].clone()).collect(),
                    rules: rules.map(|(rule, _)| rule.clone()).collect(),
                    ..Contract::new("")
                };
                let judge = Judge::new(part.fields.clone(), part.rules.clone(), clock)?;
                group.computed = computed(&part, &group.columns, &judge);
                group.judge = Some(judge);
            }
            Ok(group)
        };
        sets.into_iter().map(group).collect()
    }

    pub(super) fn values(&self, rows: &[u64]) -> Result<Vec<ArrayRef>> {
        let Some(judge) = &self.judge else {
            let cells: Vec<Cell> = rows.iter().copied().map(Cell::first).collect();
            return self.columns.iter().map(|column| column.values(&cells)).collect();
        };
        until_valid(rows, |rows, attempt| self.draw(judge, rows, attempt))?.map_err(|row| Failure::Stuck {
            contract: self.columns.first().map(|column| column.contract.clone()).unwrap_or_default(),
            fields: self.columns.iter().map(|column| column.name.clone()).collect(),
            row,
        })
    }

    /// Two attempts share a draw. The second one also keeps comparisons that are optional, so that a rule such as
    /// `kind <> 'refund' or amount < 0` does not make refunds rare.
    fn draw(&self, judge: &Judge, rows: &[u64], attempt: u64) -> Result<Drawn> {
        let draw = attempt / 2;
        // First, all fields have their boundary values together. Then each has them alone, in case that they do not go together.
        let edges = self.columns.iter().map(|column| column.edges.len() as u64).max().unwrap_or(0).max(1);
        let column = |(column, turn): (&Arc<Column>, u64)| {
            let cell = |row: &u64| {
                let has_edge = *row < edges && draw == 0 || row / edges == turn && draw < EDGE_DRAWS;
                if column.is_pinned { Cell::first(*row) } else { Cell { row: *row, attempt: draw, edge: has_edge.then_some(row % edges) } }
            };
            column.values(&rows.iter().map(cell).collect::<Vec<_>>())
        };
        let mut columns = self.columns.iter().zip(1..).map(column).collect::<Result<Vec<_>>>()?;
        for computed in &self.computed {
            let (column, batch) = (&self.columns[computed.column], judge.batch(&columns)?);
            let hash = |at: usize| derive(derive(!column.seed, rows[at]), attempt);
            let mut values = Arc::clone(&columns[computed.column]);
            let mut spans = vec![(i128::MIN, i128::MAX); rows.len()];
            for ((fact, expr), number) in computed.facts.iter().zip(2..).filter(|((fact, _), _)| !fact.optional || attempt % 2 == 1) {
                let applies = |at: usize| !fact.optional || attempt == 1 || below(derive(hash(at), number), 2) == 0;
                let operands = evaluate(expr, &batch, &column.ty)?;
                if fact.test == Test::Equal {
                    let from = |at: usize| (applies(at) && operands.is_valid(at) && values.is_valid(at)).then_some(at);
                    values = replace(Arc::clone(&values), &operands, from)?;
                    continue;
                }
                for (at, operand) in to_integers(&operands)?.into_iter().enumerate().filter(|(at, _)| applies(*at)) {
                    spans[at] = operand.map_or(spans[at], |operand| fact.test.narrow(spans[at], operand));
                }
            }
            if let Some(numbers) = column.numbers() {
                let moved =
                    to_integers(&values)?.into_iter().enumerate().map(|(at, value)| Some(numbers.within(value?, spans[at], hash(at))));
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
}

/// Chooses the field of each comparison that is computed. It is no key, and does not need itself.
fn computed(contract: &Contract, columns: &[Arc<Column>], judge: &Judge) -> Vec<Computed> {
    let mut all: Vec<Vec<Fact>> = contract.rules.iter().flat_map(|rule| comparisons(&rule.sql, contract)).collect();
    // An equation is the least likely to hold by chance, so it chooses first.
    all.sort_by_key(|sides| sides.first().map(|fact| (fact.optional, fact.test != Test::Equal)));
    let mut waiting: Vec<Computed> = (0..columns.len()).map(|column| Computed { column, facts: Vec::new() }).collect();
    for sides in all {
        let chosen = sides.into_iter().find_map(|fact| {
            let column = &columns[fact.field];
            let is_free = !column.is_pinned && column.distinct.is_none() && matches!(column.source, Source::Own(_));
            let fits = fact.test == Test::Equal || fact.test != Test::Matches && column.numbers().is_some();
            // The values of a column are already among those of a list that it must be in.
            let is_kept = !fact.optional && fact.operands.len() > 1;
            let expr = judge.compile(fact.operands.first().filter(|_| is_free && fits && !is_kept && !needs_itself(&fact, &waiting))?)?;
            Some((fact, expr))
        });
        if let Some((fact, expr)) = chosen {
            waiting[fact.field].facts.push((fact, expr));
        }
    }
    waiting.retain(|computed| !computed.facts.is_empty());
    let is_ready = |one: &Computed, waiting: &[Computed]| {
        !waiting.iter().any(|other| one.facts.iter().any(|(fact, _)| fact.needs.contains(&other.column)))
    };
    let mut ordered = Vec::new();
    while let Some(at) = waiting.iter().position(|computed| is_ready(computed, &waiting)) {
        ordered.push(waiting.remove(at));
    }
    ordered
}

/// `computed` has an entry for each column.
fn needs_itself(fact: &Fact, computed: &[Computed]) -> bool {
    let (mut open, mut seen) = (fact.needs.clone(), vec![false; computed.len()]);
    while let Some(at) = open.pop() {
        if !std::mem::replace(&mut seen[at], true) {
            open.extend(computed[at].facts.iter().flat_map(|(fact, _)| &fact.needs));
        }
    }
    seen[fact.field]
}
