//! Accumulators for floats that may be NaN or infinite. See [`runi_io::floats`].

use arrow::array::{
    Array, ArrayRef, ArrowNativeTypeOp, ArrowPrimitiveType, AsArray, BooleanArray, PrimitiveArray,
};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType as ArrowType, Float32Type, Float64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use datafusion::physical_expr::NullState;
use runi_io::batches::without_nulls;
use runi_io::floats::canonical_nans;
use std::cmp::Ordering;
use std::sync::Arc;

/// Makes a NaN in the result of an accumulator canonical, such as the sum of both infinities.
#[derive(Debug)]
pub(super) struct CanonicalResult<A>(pub(super) A);

impl Accumulator for CanonicalResult<Box<dyn Accumulator>> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(values)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let result = self.0.evaluate()?;
        let is_nan = match &result {
            ScalarValue::Float32(Some(value)) => value.is_nan(),
            ScalarValue::Float64(Some(value)) => value.is_nan(),
            _ => false,
        };

        // A window evaluates each row, so other results must not pay for an array.
        if !is_nan {
            return Ok(result);
        }
        ScalarValue::try_from_array(&canonical_nans(&result.to_array()?)?, 0)
    }

    fn size(&self) -> usize {
        self.0.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.0.supports_retract_batch()
    }
}

impl GroupsAccumulator for CanonicalResult<Box<dyn GroupsAccumulator>> {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> Result<()> {
        self.0.update_batch(values, groups, filter, group_count)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        Ok(canonical_nans(&self.0.evaluate(emit_to)?)?)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.0.state(emit_to)
    }

    fn merge_batch(
        &mut self,
        states: &[ArrayRef],
        groups: &[usize],
        group_count: usize,
    ) -> Result<()> {
        self.0.merge_batch(states, groups, group_count)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        self.0.convert_to_state(values, filter)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

/// The accumulator for `min` or `max` of floats with `group by`, or `None` for other calls.
///
/// DataFusion's own forgets all values before a NaN, and starts with the largest finite number
/// instead of infinity.
pub(super) fn float_extremes(function: &str, ty: &ArrowType) -> Option<Box<dyn GroupsAccumulator>> {
    let wanted = match function {
        "min" => Ordering::Less,
        "max" => Ordering::Greater,
        _ => return None,
    };

    match ty {
        ArrowType::Float32 => Some(Box::new(Extremes::<Float32Type>::new(wanted))),
        ArrowType::Float64 => Some(Box::new(Extremes::<Float64Type>::new(wanted))),
        _ => None,
    }
}

struct Extremes<T: ArrowPrimitiveType> {
    /// How a value compares with the extreme that it replaces.
    wanted: Ordering,
    extremes: Vec<T::Native>,
    nulls: NullState,
}

impl<T: ArrowPrimitiveType> Extremes<T> {
    fn new(wanted: Ordering) -> Self {
        Self {
            wanted,
            extremes: Vec::new(),
            nulls: NullState::new(),
        }
    }
}

fn only_argument<T: ArrowPrimitiveType>(values: &[ArrayRef]) -> Result<&PrimitiveArray<T>> {
    match values.first().and_then(|it| it.as_primitive_opt::<T>()) {
        Some(floats) => Ok(floats),
        None => internal_err!("the argument of `min` or `max` is not a float"),
    }
}

impl<T: ArrowPrimitiveType + Send> GroupsAccumulator for Extremes<T> {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> Result<()> {
        let (wanted, extremes) = (self.wanted, &mut self.extremes);
        let initial = match wanted {
            Ordering::Less => T::Native::MAX_TOTAL_ORDER,
            _ => T::Native::MIN_TOTAL_ORDER,
        };
        extremes.resize(group_count, initial);

        let update = |group: usize, value: T::Native| {
            if let Some(extreme) = extremes.get_mut(group)
                && value.compare(*extreme) == wanted
            {
                *extreme = value;
            }
        };
        let values = only_argument::<T>(values)?;
        self.nulls
            .accumulate(groups, values, filter, group_count, update);
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let extremes = emit_to.take_needed(&mut self.extremes);
        let nulls = self.nulls.build(emit_to);
        Ok(Arc::new(PrimitiveArray::<T>::try_new(
            extremes.into(),
            nulls,
        )?))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(emit_to)?])
    }

    fn merge_batch(
        &mut self,
        states: &[ArrayRef],
        groups: &[usize],
        group_count: usize,
    ) -> Result<()> {
        self.update_batch(states, groups, None, group_count)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        let values = only_argument::<T>(values)?;
        let passed = filter.map(|it| NullBuffer::new(without_nulls(it.values().clone(), it)));
        let nulls = NullBuffer::union(values.nulls(), passed.as_ref());

        let states = PrimitiveArray::<T>::try_new(values.values().clone(), nulls)?;
        Ok(vec![Arc::new(states) as ArrayRef])
    }

    fn size(&self) -> usize {
        self.extremes.capacity() * size_of::<T::Native>() + self.nulls.size()
    }
}
