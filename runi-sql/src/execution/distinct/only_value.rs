//! An aggregate for groups that have at most one value, of any type.
//!
//! It carries the results of plain aggregates through the last aggregation. Unlike `first_value`,
//! it keeps their nullability, and needs no accumulator for each group.

use arrow::array::{Array, ArrayRef, BooleanArray, UInt64Array, new_null_array};
use arrow::compute::{interleave, take};
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::format_state_name;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};
use runi_io::batches::max_weight;
use std::sync::Arc;

/// The aggregate whose argument and result are described by `field`.
pub(super) fn only_value(field: FieldRef) -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::new_from_impl(OnlyValue {
        field,
        signature: Signature::any(1, Volatility::Immutable),
    }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OnlyValue {
    field: FieldRef,
    signature: Signature,
}

impl AggregateUDFImpl for OnlyValue {
    fn name(&self) -> &str {
        "only_value"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.field.data_type().clone())
    }

    fn return_field(&self, _: &[FieldRef]) -> Result<FieldRef> {
        Ok(Arc::clone(&self.field))
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let name = format_state_name(args.name, "value");
        let ty = self.field.data_type().clone();
        Ok(vec![Arc::new(Field::new(name, ty, true))])
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        let null = ScalarValue::try_new_null(self.field.data_type())?;
        Ok(Box::new(SingleValue(null)))
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs<'_>) -> bool {
        true
    }

    fn create_groups_accumulator(
        &self,
        _: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(GroupValues {
            chunks: vec![new_null_array(self.field.data_type(), 1)],
            positions: Vec::new(),
            bytes: 0,
        }))
    }
}

fn only_column(columns: &[ArrayRef]) -> Result<&ArrayRef> {
    match columns {
        [values] => Ok(values),
        _ => internal_err!("`only_value` takes one argument"),
    }
}

/// For each row, whether it has a value and passes the filter.
fn selection(values: &ArrayRef, filter: Option<&BooleanArray>) -> impl Iterator<Item = bool> {
    let nulls = values.logical_nulls();
    (0..values.len()).map(move |row| {
        nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row))
            && filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row))
    })
}

#[derive(Debug)]
struct SingleValue(ScalarValue);

impl Accumulator for SingleValue {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let values = only_column(values)?;
        if let Some(row) = selection(values, None).position(|is_selected| is_selected) {
            self.0 = ScalarValue::try_from_array(values, row)?;
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.0.clone()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.0.clone())
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

struct GroupValues {
    /// The first chunk is one null, for the groups without a value.
    chunks: Vec<ArrayRef>,
    /// The chunk and the row of the value of each group.
    positions: Vec<(usize, usize)>,
    /// The size of the values in `chunks`.
    bytes: usize,
}

impl GroupValues {
    fn gather(&self, positions: &[(usize, usize)]) -> Result<ArrayRef> {
        let chunks: Vec<&dyn Array> = self.chunks.iter().map(|chunk| chunk.as_ref()).collect();
        Ok(interleave(&chunks, positions)?)
    }
}

impl GroupsAccumulator for GroupValues {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        let values = only_column(values)?;
        self.positions.resize(total, (0, 0));

        let mut rows: Vec<u64> = Vec::new();
        for ((row, group), is_selected) in (0..).zip(groups).zip(selection(values, filter)) {
            if is_selected && let Some(position) = self.positions.get_mut(*group) {
                *position = (self.chunks.len(), rows.len());
                rows.push(row);
            }
        }

        if !rows.is_empty() {
            let chunk = take(values.as_ref(), &UInt64Array::from(rows), None)?;
            self.bytes += max_weight(&chunk);
            self.chunks.push(chunk);
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.update_batch(states, groups, None, total)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(emit_to)?])
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let emitted = emit_to.take_needed(&mut self.positions);
        let values = self.gather(&emitted)?;

        // Copying the other values frees the chunks, and costs no more than the emitted values did.
        if self.positions.len() <= emitted.len() {
            let kept = self.gather(&self.positions)?;
            self.positions = (0..kept.len()).map(|row| (1, row)).collect();
            self.bytes = max_weight(&kept);
            self.chunks.truncate(1);
            self.chunks.push(kept);
        }
        Ok(values)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        let values = only_column(values)?;
        let rows: UInt64Array = (0_u64..)
            .zip(selection(values, filter))
            .map(|(row, is_selected)| is_selected.then_some(row))
            .collect();
        Ok(vec![take(values.as_ref(), &rows, None)?])
    }

    fn size(&self) -> usize {
        self.bytes + self.positions.capacity() * size_of::<(usize, usize)>()
    }
}
