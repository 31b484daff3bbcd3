//! `fsum` and `favg`, which keep the rounding errors of their additions.
//!
//! They use Neumaier's variant of [Kahan summation](https://doi.org/10.1002/zamm.19740540106), whose
//! error does not grow with the number of rows.

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use datafusion::common::cast::{as_float64_array, as_uint64_array};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility,
};
use std::sync::Arc;

pub(crate) fn compensated_aggregates() -> [Arc<AggregateUDF>; 2] {
    [false, true].map(|is_average| {
        Arc::new(AggregateUDF::new_from_impl(CompensatedAggregate {
            is_average,
            signature: Signature::exact(vec![ArrowType::Float64], Volatility::Immutable),
        }))
    })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct CompensatedAggregate {
    is_average: bool,
    signature: Signature,
}

impl AggregateUDFImpl for CompensatedAggregate {
    fn name(&self) -> &str {
        if self.is_average { "favg" } else { "fsum" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Float64)
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(CompensatedSum {
            is_average: self.is_average,
            ..CompensatedSum::default()
        }))
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let field = |part: &str, ty: ArrowType| {
            Arc::new(Field::new(format_state_name(args.name, part), ty, true))
        };
        Ok(vec![
            field("sum", ArrowType::Float64),
            field("error", ArrowType::Float64),
            field("count", ArrowType::UInt64),
        ])
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

#[derive(Debug, Default)]
struct CompensatedSum {
    sum: f64,
    /// What the additions to `sum` have rounded away.
    error: f64,
    count: u64,
    is_average: bool,
}

impl CompensatedSum {
    fn add(&mut self, value: f64) {
        let sum = self.sum + value;
        // The difference of two infinities would turn an infinite sum into NaN.
        if sum.is_finite() {
            self.error += if self.sum.abs() >= value.abs() {
                (self.sum - sum) + value
            } else {
                (value - sum) + self.sum
            };
        }
        self.sum = sum;
    }
}

impl Accumulator for CompensatedSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let [values] = values else {
            return internal_err!("a compensated sum takes one argument");
        };

        for value in as_float64_array(values)?.iter().flatten() {
            self.add(value);
            self.count += 1;
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [sums, errors, counts] = states else {
            return internal_err!("the state of a compensated sum has three columns");
        };

        for sum in as_float64_array(sums)?.iter().flatten() {
            self.add(sum);
        }
        self.error += as_float64_array(errors)?.iter().flatten().sum::<f64>();
        self.count += as_uint64_array(counts)?.iter().flatten().sum::<u64>();
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.sum.into(), self.error.into(), self.count.into()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let divisor = if self.is_average { self.count } else { 1 };
        let result = (self.sum + self.error) / divisor as f64;
        Ok(ScalarValue::Float64((self.count > 0).then_some(result)))
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}
