//! Applies masks to single columns.

use super::keyed::KeyedHash;
use crate::error::EngineError;
use arrow::array::{
    Array, ArrayData, ArrayRef, BooleanArray, LargeStringArray, ListArray, StringViewArray,
    StringViewBuilder, make_array, new_empty_array, new_null_array,
};
use arrow::buffer::{BooleanBuffer, Buffer, NullBuffer, OffsetBuffer};
use arrow::datatypes::DataType;
use runi_io::canonical::visit;
use std::sync::Arc;

/// The replacement for every string in a redacted column.
const REDACTED: &str = "***";

/// Applies a keyed function to the canonical text of every value.
pub(super) fn hash(array: &ArrayRef, function: &KeyedHash) -> Result<ArrayRef, EngineError> {
    let mut digests = Vec::with_capacity(array.len() * function.width());
    let mut ends = Vec::with_capacity(array.len() + 1);
    ends.push(0);
    visit(array, &mut |value| {
        if let Some(value) = value {
            function.append(value, &mut digests);
        }
        ends.push(digests.len() as i64);
    })?;
    // 64-bit offsets, because a hash is longer than most values: the hashes of a batch may be too
    // large for 32-bit offsets.
    let offsets = OffsetBuffer::new(ends.into());
    let text = LargeStringArray::try_new(offsets, Buffer::from_vec(digests), array.logical_nulls())
        .map_err(EngineError::context("cannot mask a column"))?;
    Ok(Arc::new(text))
}

/// Replaces all characters except the last `keep` by `*`. A value of `keep` or fewer characters is
/// replaced completely.
pub(super) fn hide_start(array: &ArrayRef, keep: usize) -> Result<ArrayRef, EngineError> {
    let mut out = StringViewBuilder::with_capacity(array.len());
    let mut masked = String::new();
    visit(array, &mut |value| match value {
        None => out.append_null(),
        Some(value) => {
            // Binary values may not be valid UTF-8. An invalid sequence counts as one character.
            let text = String::from_utf8_lossy(value);
            let count = text.chars().count();
            let hidden = if count <= keep { count } else { count - keep };
            masked.clear();
            masked.extend(std::iter::repeat_n('*', hidden));
            masked.extend(text.chars().skip(hidden));
            out.append_value(&masked);
        }
    })?;
    Ok(Arc::new(out.finish()))
}

/// Replaces every value by a constant. Nulls stay null.
pub(super) fn redact(array: &ArrayRef, ty: &DataType) -> Result<ArrayRef, EngineError> {
    let (rows, nulls) = (array.len(), array.logical_nulls());
    let zeros = |width: usize, ty: &DataType, nulls: Option<NullBuffer>| {
        ArrayData::builder(ty.clone())
            .len(rows)
            .nulls(nulls)
            .add_buffer(Buffer::from_vec(vec![0_u128; (rows * width).div_ceil(16)]))
            .build()
            .map(make_array)
            .map_err(EngineError::context("cannot mask a column"))
    };

    let strings = |text: &str| -> StringViewArray {
        (0..rows)
            .map(|row| {
                nulls
                    .as_ref()
                    .is_none_or(|nulls| nulls.is_valid(row))
                    .then_some(text)
            })
            .collect()
    };

    Ok(match ty {
        DataType::Utf8View => Arc::new(strings(REDACTED)),
        ty if runi_io::json::is_json(ty) => {
            runi_io::json::from_strings(strings(&format!("\"{REDACTED}\"")))
        }
        DataType::Boolean => Arc::new(BooleanArray::new(BooleanBuffer::new_unset(rows), nulls)),
        // An empty view consists of zeros.
        DataType::BinaryView => zeros(16, ty, nulls)?,
        DataType::List(item) => Arc::new(
            ListArray::try_new(
                Arc::clone(item),
                OffsetBuffer::new_zeroed(rows),
                new_empty_array(item.data_type()),
                nulls,
            )
            .map_err(EngineError::context("cannot mask a column"))?,
        ),
        _ => match ty.primitive_width() {
            Some(width) => zeros(width, ty, nulls)?,
            None => new_null_array(ty, rows),
        },
    })
}
