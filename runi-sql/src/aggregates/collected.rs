//! Wrappers for `array_agg` and `string_agg` that work around three DataFusion bugs.
//!
//! - It reverses a window's rows if another window has the opposite order, but these functions are
//!   order-sensitive.
//! - It rejects two `string_agg` calls with different orders, although both functions can sort
//!   their own input.
//! - It omits string data when it accounts for the memory of collected values.

use crate::forward::forward;
use arrow::array::{ArrayRef, BooleanArray};
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions_aggregate::{array_agg::array_agg_udaf, string_agg::string_agg_udaf};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Documentation, EmitTo, GroupsAccumulator,
    ReversedUDAF, Signature,
};
use runi_io::batches::max_weight;
use std::sync::Arc;

/// The replacements for DataFusion's functions of the same names.
pub(crate) fn collecting_aggregates() -> [Arc<AggregateUDF>; 2] {
    [array_agg_udaf(), string_agg_udaf()]
        .map(|inner| Arc::new(AggregateUDF::new_from_impl(CollectingAggregate { inner })))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct CollectingAggregate {
    inner: Arc<AggregateUDF>,
}

impl AggregateUDFImpl for CollectingAggregate {
    forward! {
        to self.inner;
        fn name(&self) -> &str;
        fn aliases(&self) -> &[String];
        fn signature(&self) -> &Signature;
        fn documentation(&self) -> Option<&Documentation>;
        fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType>;
        fn supports_null_handling_clause(&self) -> bool;
        fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>>;
        fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool;
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::NotSupported
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::SoftRequirement
    }

    fn with_beneficial_ordering(
        self: Arc<Self>,
        _: bool,
    ) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        Ok(Some(self))
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(SizeCountingAccumulator {
            inner: self.inner.accumulator(args)?,
            bytes: 0,
        }))
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(CountedGroups {
            inner: self.inner.create_groups_accumulator(args)?,
            bytes: 0,
            groups: 0,
        }))
    }
}

fn bytes(values: &[ArrayRef]) -> usize {
    values.iter().map(max_weight).sum()
}

#[derive(Debug)]
struct SizeCountingAccumulator {
    inner: Box<dyn Accumulator>,
    /// The size of all collected values.
    bytes: usize,
}

impl Accumulator for SizeCountingAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.bytes += bytes(values);
        self.inner.update_batch(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.bytes += bytes(states);
        self.inner.merge_batch(states)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.bytes = self.bytes.saturating_sub(bytes(values));
        self.inner.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.inner.state()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.inner.evaluate()
    }

    fn size(&self) -> usize {
        self.inner.size() + self.bytes
    }
}

struct CountedGroups {
    inner: Box<dyn GroupsAccumulator>,
    /// The size of all collected values.
    bytes: usize,
    groups: usize,
}

impl CountedGroups {
    fn emitted(&mut self, emit_to: EmitTo) {
        let left = match emit_to {
            EmitTo::All => 0,
            EmitTo::First(count) => self.groups.saturating_sub(count),
        };
        // The groups have about the same size.
        self.bytes = (self.bytes / self.groups.max(1)).saturating_mul(left);
        self.groups = left;
    }
}

impl GroupsAccumulator for CountedGroups {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.bytes += bytes(values);
        self.groups = total;
        self.inner.update_batch(values, groups, filter, total)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.bytes += bytes(states);
        self.groups = total;
        self.inner.merge_batch(states, groups, total)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.emitted(emit_to);
        self.inner.state(emit_to)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        self.emitted(emit_to);
        self.inner.evaluate(emit_to)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        self.inner.convert_to_state(values, filter)
    }

    fn size(&self) -> usize {
        self.inner.size() + self.bytes
    }
}
