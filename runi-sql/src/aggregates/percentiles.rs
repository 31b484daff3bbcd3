//! A full-precision `percentile_cont`.
//!
//! DataFusion interpolates with only six digits, so its result for large values is visibly wrong.

use arrow::array::{ArrayRef, AsArray, Float64Array, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType as ArrowType, Float64Type};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, ColumnarValue};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Percentile {
    values: Vec<f64>,
    /// From 0 to 1.
    fraction: f64,
    is_descending: bool,
    ty: ArrowType,
}

impl Percentile {
    /// Creates the accumulator.
    ///
    /// # Errors
    ///
    /// If the percentile is not a literal.
    pub(super) fn new(args: &AccumulatorArgs<'_>) -> Result<Self> {
        let fraction = fraction(args)?;
        let is_descending = args
            .order_bys
            .first()
            .is_some_and(|order| order.options.descending);
        Ok(Self {
            values: Vec::new(),
            fraction,
            is_descending,
            ty: args.return_type().clone(),
        })
    }

    /// The value at an index of the sorted values.
    fn nth_sorted(&mut self, index: usize) -> Option<f64> {
        let index = if self.is_descending {
            (self.values.len() - 1).checked_sub(index)?
        } else {
            index
        };
        (index < self.values.len())
            .then(|| *self.values.select_nth_unstable_by(index, f64::total_cmp).1)
    }
}

/// The second argument of `percentile_cont`.
pub(super) fn fraction(args: &AccumulatorArgs<'_>) -> Result<f64> {
    let Some(fraction) = args.exprs.get(1) else {
        return plan_err!("`percentile_cont` takes two arguments");
    };
    let no_rows = RecordBatch::new_empty(Arc::new(args.schema.clone()));
    let ColumnarValue::Scalar(fraction) = fraction.evaluate(&no_rows)? else {
        return plan_err!("the percentile must be a literal");
    };

    match fraction.cast_to(&ArrowType::Float64)? {
        ScalarValue::Float64(Some(fraction)) if (0.0..=1.0).contains(&fraction) => Ok(fraction),
        _ => plan_err!("the percentile must be a number from 0 to 1"),
    }
}

impl Accumulator for Percentile {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        if let Some(values) = values.first() {
            self.values.extend(
                cast(values, &ArrowType::Float64)?
                    .as_primitive::<Float64Type>()
                    .iter()
                    .flatten(),
            );
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values = cast(
            &Float64Array::from(std::mem::take(&mut self.values)),
            &self.ty,
        )?;
        Ok(vec![
            SingleRowListArrayBuilder::new(values).build_list_scalar(),
        ])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for values in states
            .iter()
            .flat_map(|lists| lists.as_list::<i32>().iter())
            .flatten()
        {
            self.update_batch(&[values])?;
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.values.is_empty() {
            return ScalarValue::try_new_null(&self.ty);
        }
        let position = self.fraction * (self.values.len() - 1) as f64;
        let lower = self.nth_sorted(position.floor() as usize);
        let upper = self.nth_sorted(position.ceil() as usize);
        let value = match (lower, upper) {
            // The difference of two infinities has no value.
            (Some(lower), Some(upper)) if lower != upper => {
                Some(lower + (upper - lower) * position.fract())
            }
            (lower, _) => lower,
        };
        ScalarValue::Float64(value).cast_to(&self.ty)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.capacity() * size_of::<f64>()
    }
}
