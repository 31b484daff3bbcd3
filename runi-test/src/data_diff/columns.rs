//! Converts the columns of two tables to common types, in which their values can be compared.

use crate::table::texts;
use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType as ArrowType, Float64Type, TimeUnit};
use arrow::error::ArrowError;
use runi_io::types::to_arrow;
use runi_model::types::DataType;
use std::sync::Arc;

/// The relative difference that the order of a sum can cause in a `float64`, and in a `float32`.
const DOUBLE_TOLERANCE: f64 = 1e-9;
const SINGLE_TOLERANCE: f64 = 1e-6;

/// A column that both tables have.
#[derive(Debug, Clone)]
pub(super) struct SharedColumn {
    pub(super) name: String,
    pub(super) ty: ArrowType,
    /// The relative difference up to which values are equal. `None` unless they are floats.
    pub(super) tolerance: Option<f64>,
}

impl SharedColumn {
    /// With `is_exact`, floats have no tolerance.
    pub(super) fn new(name: &str, before: &DataType, after: &DataType, is_exact: bool) -> Self {
        let either = |ty: DataType| *before == ty || *after == ty;
        let both = |is_kind: fn(&DataType) -> bool| is_kind(before) && is_kind(after);

        let tolerance = match both(DataType::is_numeric) {
            true if either(DataType::Float32) => Some(SINGLE_TOLERANCE),
            true if either(DataType::Float64) => Some(DOUBLE_TOLERANCE),
            _ => None,
        };

        let own = to_arrow(before);
        let ty = if tolerance.is_some() {
            ArrowType::Float64
        } else if before == after && !own.is_nested() && *before != DataType::Json {
            own
        } else if both(DataType::is_numeric) {
            ArrowType::Decimal256(76, scale(before).max(scale(after)))
        } else if both(|ty| matches!(ty, DataType::Date | DataType::Timestamp { .. })) {
            let has_nanos = [own, to_arrow(after)]
                .iter()
                .any(|ty| matches!(ty, ArrowType::Timestamp(TimeUnit::Nanosecond, _)));
            let unit = if has_nanos {
                TimeUnit::Nanosecond
            } else {
                TimeUnit::Microsecond
            };
            ArrowType::Timestamp(unit, None)
        } else if both(|ty| matches!(ty, DataType::String | DataType::Binary)) {
            // As text, bytes would equal their own encoding.
            ArrowType::BinaryView
        } else {
            ArrowType::Utf8
        };

        Self {
            name: name.to_owned(),
            ty,
            tolerance: tolerance.map(|tolerance| if is_exact { 0.0 } else { tolerance }),
        }
    }

    /// Converts its values in either table.
    pub(super) fn values(&self, values: &ArrayRef) -> Result<ArrayRef, ArrowError> {
        if *values.data_type() == self.ty {
            return Ok(Arc::clone(values));
        }

        if self.ty == ArrowType::Utf8 {
            let cells = texts(values).map_err(|error| ArrowError::ExternalError(error.into()))?;
            return Ok(Arc::new(StringArray::from(cells)));
        }
        let options = CastOptions {
            safe: false,
            ..CastOptions::default()
        };
        cast_with_options(values, &self.ty, &options)
    }

    /// Whether two of its [`Self::values`] are equal.
    pub(super) fn is_equal(&self, before: (&dyn Array, usize), after: (&dyn Array, usize)) -> bool {
        let Some(tolerance) = self.tolerance else {
            return *before.0.slice(before.1, 1) == *after.0.slice(after.1, 1);
        };

        let float = |(values, row): (&dyn Array, usize)| {
            let floats = values.as_primitive_opt::<Float64Type>()?;
            floats.is_valid(row).then(|| floats.value(row))
        };
        match (float(before), float(after)) {
            (Some(a), Some(b)) if a.is_finite() && b.is_finite() => {
                (a - b).abs() <= tolerance * a.abs().max(b.abs())
            }
            (Some(a), Some(b)) => a.is_nan() && b.is_nan() || a.total_cmp(&b).is_eq(),
            (a, b) => a.is_none() && b.is_none(),
        }
    }
}

fn scale(ty: &DataType) -> i8 {
    match to_arrow(ty) {
        ArrowType::Decimal128(_, scale) | ArrowType::Decimal256(_, scale) => scale,
        _ => 0,
    }
}
