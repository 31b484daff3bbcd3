//! Rounds a float by its exact value, as DuckDB 2 does.
//!
//! DataFusion computes `round(x * 100) / 100`. The float 2.675 is less than that number, but its product
//! is rounded to 267.5, and then up.

use super::shared::{all_scalar, columnar};
use crate::forward::forward;
use arrow::array::{AsArray, Float64Array};
use arrow::compute::{binary, cast};
use arrow::datatypes::{DataType as ArrowType, FieldRef, Float64Type, Int32Type};
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, Documentation, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature,
};
use runi_model::sql::EXACT_ROUNDING_PLACES;
use std::sync::Arc;

/// Returns other functions unchanged.
pub(super) fn with_exact_rounding(inner: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    match inner.name() {
        "round" => Arc::new(ExactRounding { inner }.into()),
        _ => inner,
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ExactRounding {
    inner: Arc<ScalarUDF>,
}

impl ScalarUDFImpl for ExactRounding {
    forward! {
        to self.inner.inner();
        fn name(&self) -> &str;
        fn signature(&self) -> &Signature;
        fn is_strict(&self) -> bool;
        fn documentation(&self) -> Option<&Documentation>;
        fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType>;
        fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef>;
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let types: Vec<ArrowType> = args.args.iter().map(ColumnarValue::data_type).collect();
        let [ty @ (ArrowType::Float32 | ArrowType::Float64), _] = types.as_slice() else {
            return self.inner.invoke_with_args(args);
        };
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let [values, places] = arrays.as_slice() else {
            return self.inner.invoke_with_args(args);
        };

        let places = cast(places, &ArrowType::Int32)?;
        let values = cast(values, &ArrowType::Float64)?;
        let values = values.as_primitive::<Float64Type>();
        let rounded: Float64Array = binary(values, places.as_primitive::<Int32Type>(), round)?;
        columnar(cast(&rounded, ty)?, all_scalar(&args))
    }
}

fn round(value: f64, places: i32) -> f64 {
    let factor = 10_f64.powi(places.clamp(-308, 308));
    let scaled = value * factor;
    if !scaled.is_finite() {
        return value;
    }

    let is_below_half = scaled.fract().abs() == 0.5
        && EXACT_ROUNDING_PLACES.contains(&places)
        && value.mul_add(factor, -scaled) * scaled < 0.0;
    if is_below_half {
        scaled.trunc() / factor
    } else {
        scaled.round() / factor
    }
}
