//! `median` and `percentile_cont` of timestamps and their differences. As in DuckDB, the percentile
//! of dates is a timestamp.

use super::percentiles::fraction;
use arrow::array::{ArrayRef, AsArray, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType as ArrowType, Int64Type, TimeUnit};
use datafusion::common::types::{NativeType, logical_date, logical_float64};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, Coercion, Signature, TypeSignature, TypeSignatureClass,
};

const MEDIAN: &str = "median";
const PERCENTILE: &str = "percentile_cont";

/// Whether a call of `function` with this result needs [`TemporalPercentile`].
pub(super) fn is_temporal_percentile(function: &str, result: &ArrowType) -> bool {
    [MEDIAN, PERCENTILE].contains(&function)
        && matches!(result, ArrowType::Timestamp(..) | ArrowType::Duration(_))
}

/// The signature of an aggregate, with the temporal overloads if it is a percentile.
pub(super) fn with_temporal_overloads(function: &AggregateUDF) -> Signature {
    use TypeSignatureClass::{Duration, Native, Numeric, Timestamp};

    let own = function.signature().clone();
    let share = match function.name() {
        MEDIAN => None,
        PERCENTILE => Some(Coercion::new_implicit(
            Native(logical_float64()),
            vec![Numeric],
            NativeType::Float64,
        )),
        _ => return own,
    };

    let timestamp = NativeType::Timestamp(TimeUnit::Microsecond, None);
    let values = [
        Coercion::new_implicit(Timestamp, vec![Native(logical_date())], timestamp),
        Coercion::new_exact(Duration),
    ];
    let overloads = values
        .map(|value| TypeSignature::Coercible([value].into_iter().chain(share.clone()).collect()));
    let all = [own.type_signature].into_iter().chain(overloads);
    Signature::one_of(all.collect(), own.volatility)
}

/// Interpolates between integers, because a float has too few digits for a timestamp.
#[derive(Debug)]
pub(super) struct TemporalPercentile {
    values: Vec<i64>,
    /// From 0 to 1, in ascending order.
    fraction: f64,
    ty: ArrowType,
}

impl TemporalPercentile {
    pub(super) fn new(function: &str, args: &AccumulatorArgs<'_>) -> Result<Self> {
        let fraction = if function == MEDIAN {
            0.5
        } else {
            fraction(args)?
        };
        let is_descending = args
            .order_bys
            .first()
            .is_some_and(|it| it.options.descending);

        Ok(Self {
            values: Vec::new(),
            fraction: if is_descending {
                1.0 - fraction
            } else {
                fraction
            },
            ty: args.return_type().clone(),
        })
    }

    fn nth_sorted(&mut self, index: f64) -> i128 {
        let index = (index as usize).min(self.values.len() - 1);
        i128::from(*self.values.select_nth_unstable(index).1)
    }
}

impl Accumulator for TemporalPercentile {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        if let Some(values) = values.first() {
            let values = cast(values, &ArrowType::Int64)?;
            self.values
                .extend(values.as_primitive::<Int64Type>().iter().flatten());
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values = cast(
            &Int64Array::from(std::mem::take(&mut self.values)),
            &self.ty,
        )?;
        Ok(vec![
            SingleRowListArrayBuilder::new(values).build_list_scalar(),
        ])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let lists = states
            .iter()
            .flat_map(|lists| lists.as_list::<i32>().iter());
        lists
            .flatten()
            .try_for_each(|values| self.update_batch(&[values]))
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.values.is_empty() {
            return ScalarValue::try_new_null(&self.ty);
        }

        let position = self.fraction * (self.values.len() - 1) as f64;
        let (lower, upper) = (
            self.nth_sorted(position.floor()),
            self.nth_sorted(position.ceil()),
        );
        let offset = ((upper - lower) as f64 * position.fract()).round() as i128;
        let value = i64::try_from((lower + offset).min(upper)).ok();
        ScalarValue::try_from_array(&cast(&Int64Array::from(vec![value]), &self.ty)?, 0)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.capacity() * size_of::<i64>()
    }
}
