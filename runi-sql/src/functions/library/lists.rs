//! Functions on lists.

use super::kernel::ValueKind::{Item, List};
use super::kernel::{Kernel, required};
use arrow::array::{Array, ArrayRef, AsArray, UInt64Array};
use arrow::compute::take;
use arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use rustc_hash::FxHashMap;
use std::cmp::Reverse;

pub(super) const KERNELS: &[Kernel] = &[Kernel {
    name: "list_mode",
    parameters: &[List],
    optional: 0,
    result: Item,
    adds_nulls: true,
    evaluate: modes,
}];

/// The most frequent item of each list, ignoring nulls. Among equally frequent ones, the first.
fn modes(args: &[ArrayRef]) -> Result<ArrayRef> {
    let [lists] = required(args)?;
    let lists = lists.as_list::<i32>();
    let items = lists.values();
    let nulls = items.logical_nulls();

    let converter = RowConverter::new(vec![SortField::new(items.data_type().clone())])?;
    let rows = converter.convert_columns(std::slice::from_ref(items))?;

    let mode = |list: usize| {
        let start = usize::try_from(*lists.offsets().get(list)?).ok()?;
        let length = usize::try_from(lists.value_length(list)).ok()?;

        // The count and the first position of each value.
        let mut counts = FxHashMap::default();
        for item in start..start + length {
            if lists.is_valid(list) && nulls.as_ref().is_none_or(|nulls| nulls.is_valid(item)) {
                counts.entry(rows.row(item)).or_insert((0, Reverse(item))).0 += 1_usize;
            }
        }
        let (_, Reverse(item)) = counts.into_values().max()?;
        Some(item as u64)
    };

    let positions: UInt64Array = (0..lists.len()).map(mode).collect();
    Ok(take(items, &positions, None)?)
}
