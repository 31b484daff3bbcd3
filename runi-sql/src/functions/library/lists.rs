//! Functions on lists.

use super::ArgumentError;
use super::kernel::ValueKind::{Float, Item, List};
use super::kernel::{Kernel, required};
use arrow::array::{Array, ArrayRef, AsArray, Float64Array, UInt64Array};
use arrow::compute::{cast, take};
use arrow::datatypes::{DataType, Float64Type};
use arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use rustc_hash::FxHashMap;
use std::cmp::Reverse;
use std::sync::Arc;

const MODE: Kernel = Kernel {
    name: "list_mode",
    parameters: &[List],
    optional: 0,
    result: Item,
    adds_nulls: true,
    evaluate: modes,
};

pub(super) const KERNELS: &[Kernel] = &[
    MODE,
    Kernel {
        name: "list_median",
        result: Float,
        evaluate: |args| summarize(args, median),
        ..MODE
    },
    Kernel {
        name: "list_mad",
        result: Float,
        evaluate: |args| {
            summarize(args, |numbers| {
                let center = median(numbers)?;
                numbers.iter_mut().for_each(|it| *it = (*it - center).abs());
                median(numbers)
            })
        },
        ..MODE
    },
];

/// Applies `statistic` to the numbers of each list, ignoring nulls.
fn summarize(args: &[ArrayRef], statistic: fn(&mut [f64]) -> Option<f64>) -> Result<ArrayRef> {
    let [lists] = required(args)?;
    let lists = lists.as_list::<i32>();
    if !lists.value_type().is_numeric() && !lists.value_type().is_null() {
        return Err(ArgumentError::NotNumbers.into());
    }

    let summary = |list: ArrayRef| {
        let list = cast(&list, &DataType::Float64).ok()?;
        let numbers = list.as_primitive::<Float64Type>().iter().flatten();
        statistic(&mut numbers.collect::<Vec<_>>())
    };
    let results: Float64Array = lists.iter().map(|list| list.and_then(summary)).collect();
    Ok(Arc::new(results))
}

fn median(numbers: &mut [f64]) -> Option<f64> {
    // Every NaN is greater than all numbers, whatever its sign.
    numbers.sort_unstable_by(|a, b| a.is_nan().cmp(&b.is_nan()).then(a.total_cmp(b)));
    let lower = numbers.get(numbers.len().checked_sub(1)? / 2)?;
    Some(lower.midpoint(*numbers.get(numbers.len() / 2)?))
}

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
