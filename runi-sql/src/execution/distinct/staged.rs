//! Computes a plain aggregate in two aggregations, of which the second has coarser groups.
//!
//! The first returns the states of its groups as a struct, and the second merges them. Unlike a sum
//! of sums, this also works for `count` and `avg`, and only the final result must fit its type.

use arrow::array::{ArrayRef, BooleanArray, StructArray};
use arrow::datatypes::{DataType, Field, FieldRef, Fields};
use datafusion::common::cast::as_struct_array;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Takes the original arguments, and returns the state.
    First,
    /// Takes states without a filter, and returns the original result.
    Second,
}

/// Whether an aggregate ignores the order of its rows, and has a state of a few bytes.
pub(super) fn can_stage(aggregate: &AggregateFunctionExpr) -> bool {
    let name = aggregate.fun().name();
    let is_small = |state: Vec<FieldRef>| state.iter().all(|it| it.data_type().is_primitive());

    matches!(name, "avg" | "count" | "max" | "min" | "sum")
        && aggregate.order_bys().is_empty()
        && aggregate.groups_accumulator_supported()
        && aggregate.state_fields().is_ok_and(is_small)
}

/// The function for one stage of an aggregate that passes [`can_stage`].
pub(super) fn staged(
    original: &Arc<AggregateFunctionExpr>,
    stage: Stage,
) -> Result<Arc<AggregateUDF>> {
    let nullable = |field: &FieldRef| Field::new(field.name(), field.data_type().clone(), true);
    let state: Fields = original.state_fields()?.iter().map(nullable).collect();

    Ok(Arc::new(AggregateUDF::new_from_impl(StagedAggregate {
        original: Arc::clone(original),
        stage,
        state,
        signature: Signature::variadic_any(Volatility::Immutable),
    })))
}

#[derive(Debug, PartialEq)]
struct StagedAggregate {
    original: Arc<AggregateFunctionExpr>,
    stage: Stage,
    state: Fields,
    signature: Signature,
}

impl Eq for StagedAggregate {}

impl Hash for StagedAggregate {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.original.name().hash(hasher);
    }
}

impl AggregateUDFImpl for StagedAggregate {
    fn name(&self) -> &str {
        match self.stage {
            Stage::First => "to_state",
            Stage::Second => "merge_states",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.return_field(&[])?.data_type().clone())
    }

    fn return_field(&self, _: &[FieldRef]) -> Result<FieldRef> {
        Ok(match self.stage {
            Stage::First => Arc::new(Field::new_struct(self.name(), self.state.clone(), false)),
            Stage::Second => self.original.field(),
        })
    }

    fn state_fields(&self, _: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.original.state_fields()
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        match self.stage {
            Stage::First => internal_err!("the first stage always has groups"),
            Stage::Second => Ok(Box::new(MergedStates(self.original.create_accumulator()?))),
        }
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs<'_>) -> bool {
        true
    }

    fn create_groups_accumulator(
        &self,
        _: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(StagedGroups {
            inner: self.original.create_groups_accumulator()?,
            stage: self.stage,
            state: self.state.clone(),
        }))
    }
}

/// The columns of the struct that the first stage has returned.
fn state_columns(args: &[ArrayRef]) -> Result<&[ArrayRef]> {
    match args {
        [states] => Ok(as_struct_array(states)?.columns()),
        _ => internal_err!("the second stage takes one argument"),
    }
}

/// The second stage without groups.
#[derive(Debug)]
struct MergedStates(Box<dyn Accumulator>);

impl Accumulator for MergedStates {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(state_columns(values)?)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.0.evaluate()
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

struct StagedGroups {
    inner: Box<dyn GroupsAccumulator>,
    stage: Stage,
    state: Fields,
}

impl GroupsAccumulator for StagedGroups {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        match self.stage {
            Stage::First => self.inner.update_batch(values, groups, filter, total),
            Stage::Second => self.merge_batch(state_columns(values)?, groups, total),
        }
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.inner.merge_batch(states, groups, total)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.inner.state(emit_to)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        if self.stage == Stage::Second {
            return self.inner.evaluate(emit_to);
        }

        let columns = self.inner.state(emit_to)?;
        let states = StructArray::try_new(self.state.clone(), columns, None)?;
        Ok(Arc::new(states))
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        match self.stage {
            Stage::First => self.inner.convert_to_state(values, filter),
            Stage::Second => Ok(state_columns(values)?.to_vec()),
        }
    }

    fn size(&self) -> usize {
        self.inner.size()
    }
}
