//! Order-preserving mappings of numbers, dates and times to integers.

use arrow::array::{
    ArrayRef, AsArray, Decimal128Array, Float32Array, Float64Array, Int64Array, UInt64Array,
};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType as ArrowType, Decimal128Type, Float32Type, Float64Type, Int64Type, UInt64Type,
};
use arrow::error::ArrowError;
use runi_model::types::{DataType, TimeUnit};
use std::sync::Arc;

/// 0001-01-01 and 9999-12-31, in days since 1970-01-01.
const DAYS: (i128, i128) = (-719_162, 2_932_896);
/// 2020-01-01, in days since 1970-01-01.
const FIRST_DAY: i128 = 18_262;

/// The values of a type as integers: for example days, or cents for `decimal(10, 2)`.
pub(crate) struct IntegerScale {
    pub least: i128,
    pub most: i128,
    /// The first value to use, chosen to be readable.
    pub start: i128,
    /// The distance between values.
    pub step: i128,
}

/// The integer scale of an ordered type. `None` for floats.
pub(crate) fn scale(ty: &DataType) -> Option<IntegerScale> {
    if let Some((least, most)) = ty.integer_bounds() {
        return Some(IntegerScale {
            least,
            most,
            start: 1,
            step: 1,
        });
    }

    Some(match ty {
        DataType::Decimal { precision, scale } => {
            let ten = |power: u32| 10_i128.checked_pow(power).unwrap_or(i128::MAX);
            let most = ten(u32::from(*precision)) - 1;
            let one = ten(u32::try_from(*scale).unwrap_or(0));
            IntegerScale {
                least: -most,
                most,
                start: one,
                step: one,
            }
        }
        DataType::Date => IntegerScale {
            least: DAYS.0,
            most: DAYS.1,
            start: FIRST_DAY,
            step: 1,
        },
        DataType::Time => {
            let second = 1_000_000;
            IntegerScale {
                least: 0,
                most: 86_400 * second - 1,
                start: 43_200 * second,
                step: second,
            }
        }
        DataType::Timestamp { unit, .. } => {
            let second: i128 = match unit {
                TimeUnit::Second => 1,
                TimeUnit::Millisecond => 1_000,
                TimeUnit::Microsecond => 1_000_000,
                TimeUnit::Nanosecond => 1_000_000_000,
            };
            let day = 86_400 * second;
            let (least, most) = (DAYS.0 * day, (DAYS.1 + 1) * day - 1);
            // Timestamps before the first whole second in the `i64` range cannot be parsed.
            IntegerScale {
                least: least.max(i128::from(i64::MIN) / second * second),
                most: most.min(i64::MAX.into()),
                start: FIRST_DAY * day,
                step: second,
            }
        }
        _ => return None,
    })
}

/// The position of a float among all floats of its type. Zero has the position 0.
pub(super) fn position(value: f64, ty: &ArrowType) -> i128 {
    let size = if *ty == ArrowType::Float32 {
        i128::from((value.abs() as f32).to_bits())
    } else {
        i128::from(value.abs().to_bits())
    };
    if value < 0.0 { -size } else { size }
}

/// The float at a [`position`].
pub(super) fn float(position: i128, ty: &ArrowType) -> f64 {
    let bits = position.unsigned_abs();
    let size = if *ty == ArrowType::Float32 {
        f32::from_bits(bits as u32).into()
    } else {
        f64::from_bits(bits as u64)
    };
    if position < 0 { -size } else { size }
}

pub(crate) fn to_integers(array: &ArrayRef) -> Result<Vec<Option<i128>>, ArrowError> {
    let ty = array.data_type();
    Ok(match ty {
        ArrowType::Decimal128(..) => array.as_primitive::<Decimal128Type>().iter().collect(),
        ArrowType::Float32 => array
            .as_primitive::<Float32Type>()
            .iter()
            .map(|value| Some(position(value?.into(), ty)))
            .collect(),
        ArrowType::Float64 => array
            .as_primitive::<Float64Type>()
            .iter()
            .map(|value| Some(position(value?, ty)))
            .collect(),
        ArrowType::UInt64 => array
            .as_primitive::<UInt64Type>()
            .iter()
            .map(|value| value.map(i128::from))
            .collect(),
        _ => cast(array, &ArrowType::Int64)?
            .as_primitive::<Int64Type>()
            .iter()
            .map(|value| value.map(i128::from))
            .collect(),
    })
}

/// Builds an array from scaled integers, which must be within the limits of the type.
pub(crate) fn from_integers(
    values: impl Iterator<Item = Option<i128>>,
    ty: &ArrowType,
) -> Result<ArrayRef, ArrowError> {
    Ok(match ty {
        ArrowType::Decimal128(..) => Arc::new(
            values
                .collect::<Decimal128Array>()
                .with_data_type(ty.clone()),
        ),
        ArrowType::Float32 => Arc::new(
            values
                .map(|value| Some(float(value?, ty) as f32))
                .collect::<Float32Array>(),
        ),
        ArrowType::Float64 => Arc::new(
            values
                .map(|value| Some(float(value?, ty)))
                .collect::<Float64Array>(),
        ),
        ArrowType::UInt64 => Arc::new(
            values
                .map(|value| Some(value? as u64))
                .collect::<UInt64Array>(),
        ),
        _ => cast(
            &values
                .map(|value| Some(value? as i64))
                .collect::<Int64Array>(),
            ty,
        )?,
    })
}
