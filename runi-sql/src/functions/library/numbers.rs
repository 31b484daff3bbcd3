//! Functions on numbers.

use super::ArgumentError;
use super::kernel::ValueKind::{Float, Integer};
use super::kernel::{Kernel, required};
use arrow::array::{Array, ArrayRef, AsArray, Float64Array, Int64Array};
use arrow::datatypes::{Float64Type, Int64Type};
use datafusion::common::Result;
use std::sync::Arc;

pub(super) const KERNELS: &[Kernel] = &[
    RINT,
    Kernel {
        name: "bit_count",
        parameters: &[Integer],
        optional: 0,
        result: Integer,
        adds_nulls: false,
        evaluate: |args| {
            let [values] = required(args)?;
            // The count of a negative number would depend on the width of its type.
            let counts: Int64Array = values.as_primitive::<Int64Type>().try_unary(|value| {
                let unsigned = u64::try_from(value).map_err(|_| ArgumentError::NegativeNumber);
                unsigned.map(|bits| bits.count_ones().into())
            })?;
            Ok(Arc::new(counts))
        },
    },
    Kernel {
        name: "width_bucket",
        parameters: &[Float, Float, Float, Integer],
        optional: 0,
        result: Integer,
        adds_nulls: false,
        evaluate: width_buckets,
    },
];

/// Rounds to the nearest whole number, and a half to the even one.
pub(crate) const RINT: Kernel = Kernel {
    name: "rint",
    parameters: &[Float],
    optional: 0,
    result: Float,
    adds_nulls: false,
    evaluate: |args| {
        let [values] = required(args)?;
        let values = values.as_primitive::<Float64Type>();
        let rounded: Float64Array = values.unary(f64::round_ties_even);
        Ok(Arc::new(rounded))
    },
};

/// See [`width_bucket`](https://www.postgresql.org/docs/current/functions-math.html).
fn width_buckets(args: &[ArrayRef]) -> Result<ArrayRef> {
    let [values, starts, ends, counts] = required(args)?;
    let floats = [values, starts, ends].map(AsArray::as_primitive::<Float64Type>);
    let counts = counts.as_primitive::<Int64Type>();

    let bucket = |row: usize| {
        let [value, start, end] = floats.map(|floats| floats.value(row));
        let count = counts.value(row);
        let is_range = start != end && (end - start).is_finite();
        if value.is_nan() || !is_range || !(1..i64::MAX).contains(&count) {
            return Err(ArgumentError::InvalidBuckets);
        }

        // The bounds can be in descending order.
        let (is_before, is_after) = if start < end {
            (value < start, value >= end)
        } else {
            (value > start, value <= end)
        };
        Ok(match (is_before, is_after) {
            (true, _) => 0,
            (_, true) => count + 1,
            _ => ((count as f64 * (value - start) / (end - start)) as i64).min(count - 1) + 1,
        })
    };

    let buckets = (0..values.len()).map(|row| {
        let has_values = args.iter().all(|arg| arg.is_valid(row));
        has_values.then(|| bucket(row)).transpose()
    });
    Ok(Arc::new(buckets.collect::<Result<Int64Array, _>>()?))
}
