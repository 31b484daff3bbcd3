//! Converts the columns of two tables to common types, in which their values can be compared.

use crate::table::texts;
use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::compute::{CastOptions, cast, cast_with_options};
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
    /// The relative difference up to which values are equal. `None` unless both are floats.
    pub(super) tolerance: Option<f64>,
    /// Whether a float is compared with an integer or a decimal. No numeric type holds all values of
    /// both, so they are compared as their [`digits`].
    is_mixed: bool,
}

impl SharedColumn {
    /// With `is_exact`, floats have no tolerance.
    pub(super) fn new(name: &str, before: &DataType, after: &DataType, is_exact: bool) -> Self {
        let either = |ty: DataType| *before == ty || *after == ty;
        let both = |is_kind: fn(&DataType) -> bool| is_kind(before) && is_kind(after);

        let tolerance = match both(is_float) {
            true if either(DataType::Float32) => Some(SINGLE_TOLERANCE),
            true => Some(DOUBLE_TOLERANCE),
            false => None,
        };
        let is_mixed = both(DataType::is_numeric) && is_float(before) != is_float(after);

        let own = to_arrow(before);
        let ty = if tolerance.is_some() {
            ArrowType::Float64
        } else if is_mixed {
            ArrowType::Utf8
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
            is_mixed,
        }
    }

    /// Converts its values in either table.
    pub(super) fn values(&self, values: &ArrayRef) -> Result<ArrayRef, ArrowError> {
        if self.is_mixed {
            return Ok(Arc::new(digits(values)?));
        }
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

fn is_float(ty: &DataType) -> bool {
    matches!(ty, DataType::Float32 | DataType::Float64)
}

/// Each number in decimal notation, without trailing zeros. A float with a fraction has the fewest
/// digits that identify it, so that it equals the decimal 0.1 although it has no such value.
fn digits(values: &ArrayRef) -> Result<StringArray, ArrowError> {
    if values.data_type().is_floating() {
        let floats = cast(values, &ArrowType::Float64)?;
        let floats = floats.as_primitive::<Float64Type>().iter();
        return Ok(floats.map(|value| value.map(float_digits)).collect());
    }

    let numbers = cast(values, &ArrowType::Utf8)?;
    let numbers = numbers.as_string::<i32>().iter();
    Ok(numbers.map(|number| number.map(trim_fraction)).collect())
}

fn float_digits(value: f64) -> String {
    if value.fract() == 0.0 {
        // The shortest form would pad large numbers with zeros. The addition turns -0 into 0.
        format!("{:.0}", value + 0.0)
    } else {
        value.to_string()
    }
}

fn trim_fraction(number: &str) -> &str {
    if number.contains('.') {
        number.trim_end_matches('0').trim_end_matches('.')
    } else {
        number
    }
}

fn scale(ty: &DataType) -> i8 {
    match to_arrow(ty) {
        ArrowType::Decimal128(_, scale) | ArrowType::Decimal256(_, scale) => scale,
        _ => 0,
    }
}
