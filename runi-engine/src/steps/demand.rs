//! Which columns and rows of its input a step needs.

use super::{AssignmentTarget, CompiledAction, RowStep};
use datafusion::common::DataFusionError;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column};
use datafusion::physical_expr::{PhysicalExpr, conjunction, split_conjunction};
use runi_sql::CompiledExpr;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) type Predicate = Arc<dyn PhysicalExpr>;

/// The part of a view that can affect the outputs of a run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Demand {
    /// By index. The other columns may have any value.
    pub(crate) columns: BTreeSet<usize>,
    /// Infallible conditions. A row for which one of them is not true may be left out. Only the
    /// indices of their columns are meaningful, and not the names.
    pub(crate) predicates: Vec<Predicate>,
}

impl Demand {
    /// All rows and all of these many columns.
    pub(crate) fn all(columns: usize) -> Self {
        Self {
            columns: (0..columns).collect(),
            predicates: Vec::new(),
        }
    }

    /// What several consumers of a view need together.
    pub(crate) fn union<'a>(demands: impl IntoIterator<Item = &'a Self>) -> Self {
        let demands: Vec<&Self> = demands.into_iter().collect();
        if let [only] = demands.as_slice() {
            return (*only).clone();
        }

        let either = |left, right| Arc::new(BinaryExpr::new(left, Operator::Or, right)) as _;
        let alternatives = demands
            .iter()
            .map(|demand| conjunction(demand.predicates.iter().cloned()));
        let is_selective = demands.iter().all(|demand| !demand.predicates.is_empty());

        Self {
            columns: demands.iter().flat_map(|it| &it.columns).copied().collect(),
            predicates: Vec::from_iter(alternatives.reduce(either).filter(|_| is_selective)),
        }
    }

    fn read(&mut self, expr: &CompiledExpr) {
        self.columns.extend(expr.columns());

        // A row that fails is quarantined, even if nothing would have used it later.
        if expr.fallible() {
            self.predicates.clear();
        }
    }

    /// Keeps the columns and predicates that have a counterpart in the input of an action.
    fn map(&mut self, to_input: impl Fn(usize) -> Option<usize>) {
        let columns = self.columns.iter().filter_map(|index| to_input(*index));
        self.columns = columns.collect();

        let to_input =
            |column: &Column| Some(Column::new(column.name(), to_input(column.index())?));
        let predicates = self.predicates.iter();
        self.predicates = predicates
            .filter_map(|predicate| map_columns(predicate, to_input))
            .collect();
    }
}

/// Replaces the columns of a predicate. `None` if one of them has no replacement.
pub(crate) fn map_columns(
    predicate: &Predicate,
    replace: impl Fn(&Column) -> Option<Column>,
) -> Option<Predicate> {
    let mapped = Arc::clone(predicate).transform_up(|expr| {
        let Some(column) = expr.downcast_ref::<Column>() else {
            return Ok(Transformed::no(expr));
        };
        match replace(column) {
            Some(column) => Ok(Transformed::yes(Arc::new(column) as _)),
            None => Err(DataFusionError::Plan(String::new())),
        }
    });
    mapped.ok().map(|mapped| mapped.data)
}

impl RowStep {
    /// Whether the step can quarantine a row, fail the run, or count a violation.
    pub(crate) fn can_reject(&self) -> bool {
        self.fallible || !self.conditions.is_empty()
    }

    /// What the step needs of its input, if `demand` is needed of its output.
    pub(crate) fn input_demand(&self, mut demand: Demand) -> Demand {
        for then in &self.conditions {
            demand.read(&then.condition);
            demand.predicates.clear();
        }

        let is_guarded = !self.when.is_empty();
        for action in self.actions.iter().rev() {
            match action {
                CompiledAction::Columns { indices, .. } => {
                    demand.map(|index| indices.get(index).copied());
                }
                CompiledAction::Assign { targets, after } => {
                    let replaced: Vec<usize> = targets
                        .iter()
                        .filter_map(|(target, _)| match target {
                            AssignmentTarget::Replace(index) => Some(*index),
                            AssignmentTarget::Append => None,
                        })
                        .collect();
                    let width = after.fields().len() - (targets.len() - replaced.len());

                    // The rows that a guard does not choose keep their values.
                    let kept: Vec<usize> = (replaced.iter().copied())
                        .filter(|index| is_guarded && demand.columns.contains(index))
                        .collect();
                    demand.map(|index| {
                        (index < width && !replaced.contains(&index)).then_some(index)
                    });
                    demand.columns.extend(kept);
                    targets.iter().for_each(|(_, value)| demand.read(value));
                }
                CompiledAction::Where {
                    keep, condition, ..
                } => {
                    demand.read(condition);
                    if *keep && !is_guarded && !condition.fallible() {
                        let parts = split_conjunction(condition.physical());
                        demand.predicates.extend(parts.into_iter().cloned());
                    }
                }
            }
        }

        self.when.iter().for_each(|guard| demand.read(guard));
        demand
    }
}
