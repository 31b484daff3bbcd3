//! Gives floats that are equal in SQL the same bits.
//!
//! As in [PostgreSQL](https://www.postgresql.org/docs/current/datatype-numeric.html#DATATYPE-FLOAT),
//! all NaNs are equal and greater than all numbers, and `-0.0` equals `0.0`. Arrow compares and
//! hashes bits instead, in the `totalOrder` of IEEE 754. The two agree on NaN if the only NaN is the
//! quiet one without a sign and a payload, so readers and calculations return no other. The sign of a
//! zero is data, and is only removed from the operands of comparisons.

use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, make_array};
use arrow::datatypes::{DataType, Float16Type, Float32Type, Float64Type};
use arrow::error::ArrowError;
use std::sync::Arc;

type Half = <Float16Type as ArrowPrimitiveType>::Native;

/// Whether a type is a float, or contains one at any depth.
#[must_use]
pub fn has_floats(ty: &DataType) -> bool {
    match ty {
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::ListView(item)
        | DataType::LargeListView(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _)
        | DataType::RunEndEncoded(_, item) => has_floats(item.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| has_floats(field.data_type())),
        DataType::Dictionary(_, values) => has_floats(values),
        other => other.is_floating(),
    }
}

/// Replaces each NaN, at any depth, by the canonical one. A column without NaN is not copied.
///
/// # Errors
///
/// If a nested column is invalid.
pub fn canonical_nans(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    // Rust does not specify the bits of its `NAN` constants.
    map_floats(column, |floats| match floats.data_type() {
        DataType::Float16 => replace::<Float16Type>(floats, Half::is_nan, Half::from_bits(0x7e00)),
        DataType::Float32 => {
            replace::<Float32Type>(floats, f32::is_nan, f32::from_bits(0x7fc << 20))
        }
        _ => replace::<Float64Type>(floats, f64::is_nan, f64::from_bits(0x7ff8 << 48)),
    })
}

/// Replaces each `-0.0`, at any depth, by `0.0`. A column without `-0.0` is not copied.
///
/// # Errors
///
/// If a nested column is invalid.
pub fn positive_zeros(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    map_floats(column, |floats| match floats.data_type() {
        DataType::Float16 => replace::<Float16Type>(floats, |x| x.to_bits() == 1 << 15, Half::ZERO),
        DataType::Float32 => replace::<Float32Type>(floats, |x| x.to_bits() == 1 << 31, 0.0),
        _ => replace::<Float64Type>(floats, |x| x.to_bits() == 1 << 63, 0.0),
    })
}

/// Applies `change` to each array of floats in a column. Both return the same `Arc` if no value
/// changes.
fn map_floats(
    column: &ArrayRef,
    change: fn(&ArrayRef) -> ArrayRef,
) -> Result<ArrayRef, ArrowError> {
    if column.data_type().is_floating() {
        return Ok(change(column));
    }
    if !has_floats(column.data_type()) {
        return Ok(Arc::clone(column));
    }

    let data = column.to_data();
    let mut children = data.child_data().to_vec();
    let mut is_changed = false;
    for child in &mut children {
        let before = make_array(child.clone());
        let after = map_floats(&before, change)?;
        if !Arc::ptr_eq(&before, &after) {
            *child = after.to_data();
            is_changed = true;
        }
    }

    if !is_changed {
        return Ok(Arc::clone(column));
    }
    let data = data.into_builder().child_data(children).build()?;
    Ok(make_array(data))
}

fn replace<T: ArrowPrimitiveType>(
    column: &ArrayRef,
    is_replaced: impl Fn(T::Native) -> bool,
    replacement: T::Native,
) -> ArrayRef {
    let floats = column.as_primitive::<T>();

    // Unlike `any`, a loop without an early exit is vectorized.
    let values = floats.values().iter();
    if !values.fold(false, |found, value| found | is_replaced(*value)) {
        return Arc::clone(column);
    }

    Arc::new(floats.unary::<_, T>(|value| {
        if is_replaced(value) {
            replacement
        } else {
            value
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Float64Array, ListArray, StructArray};

    /// A struct with a list of each value and a null, sliced so that it has an offset.
    fn nested(values: [f64; 3]) -> ArrayRef {
        let lists = [7.0].into_iter().chain(values);
        let lists = lists.map(|value| Some([Some(value), None]));
        let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Float64Type, _, _>(lists));
        Arc::new(
            StructArray::try_from(vec![("l", lists)])
                .unwrap()
                .slice(1, 3),
        )
    }

    #[test]
    fn nested_nans_and_zeros_are_replaced_independently() {
        let (signalling, quiet) = (
            f64::from_bits(0xfff0 << 48 | 1),
            f64::from_bits(0x7ff8 << 48),
        );
        let column = nested([signalling, -0.0, -1.0]);

        // Arrays are compared by their bits.
        assert_eq!(
            &canonical_nans(&column).unwrap(),
            &nested([quiet, -0.0, -1.0])
        );
        assert_eq!(
            &positive_zeros(&column).unwrap(),
            &nested([signalling, 0.0, -1.0])
        );
    }

    #[test]
    fn ordinary_values_are_not_copied() {
        let values = [0.0, f64::NEG_INFINITY, -1.0];
        let flat: ArrayRef = Arc::new(Float64Array::from(values.to_vec()));

        for column in [flat, nested(values)] {
            assert!(Arc::ptr_eq(&canonical_nans(&column).unwrap(), &column));
            assert!(Arc::ptr_eq(&positive_zeros(&column).unwrap(), &column));
        }
    }
}
