//! Checks text columns in any Arrow encoding.

use crate::error::EngineError;
use arrow::array::{Array, ArrayAccessor, ArrayRef, AsArray, StringViewArray};
use arrow::buffer::BooleanBuffer;
use arrow::compute::cast;
use arrow::datatypes::DataType;
use runi_io::batches::without_nulls;

/// Whether a column of this type can be tested as text.
pub(crate) fn is_text(ty: &DataType) -> bool {
    match ty {
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => true,
        DataType::Dictionary(_, values) => is_text(values),
        _ => false,
    }
}

/// The rows whose value is not null and does not pass.
pub(crate) fn failing(
    array: &ArrayRef,
    passes: impl Fn(&str) -> bool,
) -> Result<BooleanBuffer, EngineError> {
    let failed = match array.data_type() {
        DataType::Utf8View => failing_views(array.as_string_view(), passes),
        DataType::Utf8 => failing_strings(array.as_string::<i32>(), passes),
        DataType::LargeUtf8 => failing_strings(array.as_string::<i64>(), passes),
        DataType::Dictionary(_, _) => return failing_dictionary(array, passes),
        _ => {
            let text = cast(array, &DataType::Utf8View)
                .map_err(EngineError::context("cannot read a column as text"))?;
            failing_views(text.as_string_view(), passes)
        }
    };
    Ok(without_nulls(failed, array))
}

/// Checks each value in the dictionary only once, even if many rows have it.
fn failing_dictionary(
    array: &ArrayRef,
    passes: impl Fn(&str) -> bool,
) -> Result<BooleanBuffer, EngineError> {
    let dictionary = array.as_any_dictionary();
    if dictionary.values().is_empty() {
        return Ok(BooleanBuffer::new_unset(array.len()));
    }
    let values = failing(dictionary.values(), passes)?;
    let mut keys = dictionary.normalized_keys().into_iter();
    let failed = BooleanBuffer::collect_bool(array.len(), |_| {
        keys.next().is_some_and(|key| values.value(key))
    });
    Ok(without_nulls(failed, array))
}

fn failing_strings<'a>(
    array: impl ArrayAccessor<Item = &'a str>,
    passes: impl Fn(&str) -> bool,
) -> BooleanBuffer {
    BooleanBuffer::collect_bool(array.len(), |row| !passes(array.value(row)))
}

/// A view contains values of up to 12 bytes completely, so it can be the key of a small cache.
/// Codes and names often repeat, and a cache hit is faster than any check.
fn failing_views(array: &StringViewArray, passes: impl Fn(&str) -> bool) -> BooleanBuffer {
    const SLOTS: usize = 256;
    const INLINE: u32 = 12;
    // No view can have this key, because its length would be `u32::MAX`.
    let mut cache = vec![(u128::MAX, false); SLOTS];
    let views = array.views();
    BooleanBuffer::collect_bool(views.len(), |row| {
        let view = views[row];
        if view as u32 > INLINE {
            return !passes(array.value(row));
        }
        let mixed = (view as u64 ^ (view >> 64) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let slot = &mut cache[(mixed >> 56) as usize];
        if slot.0 != view {
            *slot = (view, !passes(array.value(row)));
        }
        slot.1
    })
}
