//! Functions on numbers.

use super::kernel::ValueKind::Float;
use super::kernel::{Kernel, required};
use arrow::array::{AsArray, Float64Array};
use arrow::datatypes::Float64Type;
use std::sync::Arc;

pub(super) const KERNELS: &[Kernel] = &[RINT];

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
