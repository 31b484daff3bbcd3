//! Measures and limits the size of Arrow batches.
//!
//! A row limit alone does not bound memory: one string can be megabytes long, and many rows can
//! share one copy of it. A function, the quarantine or a sink would then materialize it once per
//! row, so the total size of the values is limited as well.

use arrow::array::{
    Array, ArrayData, ArrayRef, AsArray, OffsetSizeTrait, RecordBatch, RecordBatchOptions,
};
use arrow::buffer::{BooleanBuffer, Buffer};
use arrow::compute::cast;
use arrow::compute::kernels::length::length;
use arrow::datatypes::{
    DataType, Int16Type, Int32Type, Int64Type, RunEndIndexType, SchemaRef, UInt64Type,
};
use arrow::error::ArrowError;
use rustc_hash::FxHashMap;
use std::ops::Range;
use std::sync::Arc;

/// The maximum size of all values of a batch together, in bytes. A batch with a single row can be
/// larger.
const MAX_BYTES: usize = 16 << 20;

/// Creates a batch with an explicit row count, so that it may have no columns.
pub fn batch_of(
    schema: SchemaRef,
    columns: Vec<ArrayRef>,
    rows: usize,
) -> Result<RecordBatch, ArrowError> {
    RecordBatch::try_new_with_options(
        schema,
        columns,
        &RecordBatchOptions::new().with_row_count(Some(rows)),
    )
}

/// Slices a batch, without copying, into parts of at most `max_rows` rows and 16 MiB of values. A
/// single larger row becomes a part of its own.
pub fn divide(batch: &RecordBatch, max_rows: usize) -> Vec<RecordBatch> {
    let rows = batch.num_rows();
    // Nearly all batches are small enough to need no weights, so only the row count applies.
    if batch.columns().iter().map(max_weight).sum::<usize>() <= MAX_BYTES {
        let step = max_rows.max(1);
        let part = |start: usize| batch.slice(start, step.min(rows - start));
        return (0..rows).step_by(step).map(part).collect();
    }

    let mut weights = vec![0; rows];
    for column in batch.columns() {
        weigh(column, &mut weights);
    }

    let mut parts = Vec::new();
    let (mut start, mut bytes) = (0, 0);
    for (row, weight) in weights.into_iter().enumerate() {
        if row > start && (row - start >= max_rows || bytes + weight > MAX_BYTES) {
            parts.push(batch.slice(start, row - start));
            (start, bytes) = (row, 0);
        }
        bytes += weight;
    }
    if start < rows {
        parts.push(batch.slice(start, rows - start));
    }

    parts
}

/// An upper bound on the average row size, in bytes.
pub fn row_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(max_weight).sum::<usize>() / batch.num_rows().max(1)
}

/// The size of a value in bytes, excluding its string data or list items.
fn fixed_size(ty: &DataType) -> usize {
    match ty {
        DataType::Boolean => 1,
        other => other.primitive_width().unwrap_or(16),
    }
}

/// An upper bound on the total weight of a column, in bytes. Much faster than [`weigh`] for columns
/// without lists.
pub fn max_weight(column: &ArrayRef) -> usize {
    // The length of a value is in the lower half of its view.
    let viewed = |views: &[u128]| {
        views
            .iter()
            .map(|view| *view as u32 as usize)
            .sum::<usize>()
    };
    let lengths = match column.data_type() {
        DataType::Utf8View => viewed(column.as_string_view().views()),
        DataType::BinaryView => viewed(column.as_binary_view().views()),
        ty if ty.is_primitive() || matches!(ty, DataType::Boolean | DataType::Null) => 0,
        _ => {
            let mut weights = vec![0; column.len()];
            weigh(column, &mut weights);
            return weights.into_iter().sum();
        }
    };
    column.len() * fixed_size(column.data_type()) + lengths
}

/// Adds the approximate size in bytes of each value to `weights`.
///
/// The size depends only on the values, and not on their representation or on the size of the
/// batch. Otherwise, the same rows could result in different blocks.
pub fn weigh(column: &ArrayRef, weights: &mut [usize]) {
    let fixed = fixed_size(column.data_type());
    weights.iter_mut().for_each(|weight| *weight += fixed);

    match column.data_type() {
        DataType::Utf8 => lengths(column.as_string::<i32>().iter(), weights, str::len),
        DataType::LargeUtf8 => lengths(column.as_string::<i64>().iter(), weights, str::len),
        DataType::Utf8View => lengths(column.as_string_view().iter(), weights, str::len),
        DataType::Binary => lengths(column.as_binary::<i32>().iter(), weights, <[u8]>::len),
        DataType::LargeBinary => lengths(column.as_binary::<i64>().iter(), weights, <[u8]>::len),
        DataType::BinaryView => lengths(column.as_binary_view().iter(), weights, <[u8]>::len),
        DataType::FixedSizeBinary(size) => weights
            .iter_mut()
            .for_each(|weight| *weight += usize::try_from(*size).unwrap_or(0)),
        DataType::List(_) => list::<i32>(column, weights),
        DataType::LargeList(_) => list::<i64>(column, weights),
        DataType::ListView(_) => list_view::<i32>(column, weights),
        DataType::LargeListView(_) => list_view::<i64>(column, weights),
        DataType::FixedSizeList(_, size) => {
            let size = usize::try_from(*size).unwrap_or(0);
            items(
                column,
                column.as_fixed_size_list().values(),
                |row| row * size..(row + 1) * size,
                weights,
            );
        }
        DataType::Map(_, _) => {
            let map = column.as_map();
            let entries: ArrayRef = Arc::new(map.entries().clone());
            items(
                column,
                &entries,
                |row| range(map.value_offsets(), row),
                weights,
            );
        }
        DataType::Struct(_) => {
            let mut inner = vec![0; column.len()];
            column
                .as_struct()
                .columns()
                .iter()
                .for_each(|field| weigh(field, &mut inner));
            for (row, (weight, inner)) in weights.iter_mut().zip(inner).enumerate() {
                *weight += if column.is_valid(row) { inner } else { 0 };
            }
        }
        DataType::Dictionary(..) if !column.as_any_dictionary().values().is_empty() => {
            let dictionary = column.as_any_dictionary();
            let mut values = vec![0; dictionary.values().len()];
            weigh(dictionary.values(), &mut values);
            for (row, (weight, key)) in weights
                .iter_mut()
                .zip(dictionary.normalized_keys())
                .enumerate()
            {
                *weight += if column.is_valid(row) {
                    values.get(key).copied().unwrap_or(0)
                } else {
                    0
                };
            }
        }
        DataType::RunEndEncoded(ends, _) => match ends.data_type() {
            DataType::Int16 => runs::<Int16Type>(column, weights),
            DataType::Int32 => runs::<Int32Type>(column, weights),
            _ => runs::<Int64Type>(column, weights),
        },
        _ => {}
    }
}

fn lengths<T>(
    values: impl Iterator<Item = Option<T>>,
    weights: &mut [usize],
    length: impl Fn(T) -> usize,
) {
    weights
        .iter_mut()
        .zip(values)
        .for_each(|(weight, value)| *weight += value.map_or(0, &length));
}

fn range<O: OffsetSizeTrait>(offsets: &[O], row: usize) -> Range<usize> {
    let offset = |at: usize| offsets.get(at).map_or(0, |offset| offset.as_usize());
    offset(row)..offset(row + 1)
}

fn list<O: OffsetSizeTrait>(column: &ArrayRef, weights: &mut [usize]) {
    let list = column.as_list::<O>();
    items(
        column,
        list.values(),
        |row| range(list.value_offsets(), row),
        weights,
    );
}

fn list_view<O: OffsetSizeTrait>(column: &ArrayRef, weights: &mut [usize]) {
    let list = column.as_list_view::<O>();
    let start = |row: usize| list.value_offset(row).as_usize();
    items(
        column,
        list.values(),
        |row| start(row)..start(row) + list.value_size(row).as_usize(),
        weights,
    );
}

/// Adds the size of the items of each row. `range` returns their positions in `values`.
fn items(
    column: &ArrayRef,
    values: &ArrayRef,
    range: impl Fn(usize) -> Range<usize>,
    weights: &mut [usize],
) {
    let ranges = || {
        (0..column.len()).map(|row| {
            if column.is_valid(row) {
                range(row)
            } else {
                0..0
            }
        })
    };
    let used = || ranges().filter(|range| !range.is_empty());
    // Many columns can be parts of one large list.
    let (Some(first), Some(end)) = (
        used().map(|range| range.start).min(),
        used().map(|range| range.end).max(),
    ) else {
        return;
    };

    let mut inner = vec![0; end - first];
    weigh(&values.slice(first, end - first), &mut inner);
    let mut sum = 0;
    // Prefix sums of the item sizes.
    let sums: Vec<usize> = inner
        .into_iter()
        .map(|size| {
            sum += size;
            sum - size
        })
        .collect();
    let before = |position: usize| sums.get(position - first).copied().unwrap_or(sum);

    for (weight, range) in weights
        .iter_mut()
        .zip(ranges())
        .filter(|(_, range)| !range.is_empty())
    {
        *weight += before(range.end) - before(range.start);
    }
}

fn runs<R: RunEndIndexType>(column: &ArrayRef, weights: &mut [usize]) {
    let runs = column.as_run::<R>();
    let mut values = vec![0; runs.values().len()];
    weigh(runs.values(), &mut values);
    for (row, weight) in weights.iter_mut().enumerate() {
        *weight += values
            .get(runs.get_physical_index(row))
            .copied()
            .unwrap_or(0);
    }
}

/// The Arrow buffers of a batch, possibly with duplicates.
pub fn buffers(batch: &RecordBatch) -> Vec<Buffer> {
    fn add(data: &ArrayData, all: &mut Vec<Buffer>) {
        all.extend(
            data.buffers()
                .iter()
                .chain(data.nulls().map(|nulls| nulls.buffer()))
                .cloned(),
        );
        data.child_data().iter().for_each(|child| add(child, all));
    }
    let mut all = Vec::new();
    batch
        .columns()
        .iter()
        .for_each(|column| add(&column.to_data(), &mut all));
    all
}

/// Tracks the memory used by several batches, counting shared buffers once.
#[derive(Debug, Default)]
pub struct MemoryFootprint {
    /// The reference count of each buffer, by address.
    uses: FxHashMap<usize, usize>,
    bytes: usize,
}

impl MemoryFootprint {
    /// Adds buffers. They must not be released before they are removed.
    pub fn add(&mut self, buffers: &[Buffer]) {
        for buffer in buffers {
            let uses = self
                .uses
                .entry(buffer.data_ptr().as_ptr() as usize)
                .or_default();
            *uses += 1;
            if *uses == 1 {
                self.bytes += buffer.capacity();
            }
        }
    }

    pub fn remove(&mut self, buffers: &[Buffer]) {
        for buffer in buffers {
            let address = buffer.data_ptr().as_ptr() as usize;
            if let Some(uses) = self.uses.get_mut(&address) {
                *uses -= 1;
                if *uses == 0 {
                    self.uses.remove(&address);
                    self.bytes -= buffer.capacity();
                }
            }
        }
    }

    /// The memory in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Clears the bits of rows that are null in `array`, because the data under a null is undefined.
pub fn without_nulls(rows: BooleanBuffer, array: &dyn Array) -> BooleanBuffer {
    match array.logical_nulls() {
        Some(nulls) => &rows & nulls.inner(),
        None => rows,
    }
}

/// The rows that are or contain a value that `select` picks. `select` returns `None` for a type
/// that it does not apply to, and the search continues in the parts of that type. `None` if it
/// applies to none of them.
pub fn rows_containing(
    array: &dyn Array,
    select: &dyn Fn(&dyn Array) -> Option<BooleanBuffer>,
) -> Option<BooleanBuffer> {
    if let Some(rows) = select(array) {
        return Some(without_nulls(rows, array));
    }

    let in_items = |items: &dyn Array, offsets: &[i32]| {
        let items = rows_containing(items, select)?;
        Some(BooleanBuffer::collect_bool(array.len(), |row| {
            matches!(
                offsets.get(row..row + 2),
                Some([start, end]) if (*start..*end).any(|item| items.value(item as usize))
            )
        }))
    };
    let after_cast = |ty: &DataType| rows_containing(&cast(array, ty).ok()?, select);

    let rows = match array.data_type() {
        DataType::Struct(_) => array
            .as_struct()
            .columns()
            .iter()
            .filter_map(|part| rows_containing(part, select))
            .reduce(|all, part| &all | &part)?,
        DataType::List(_) => {
            let list = array.as_list::<i32>();
            in_items(list.values(), list.value_offsets())?
        }
        DataType::Map(..) => {
            let map = array.as_map();
            in_items(map.entries(), map.value_offsets())?
        }
        DataType::LargeList(item) | DataType::ListView(item) | DataType::FixedSizeList(item, _) => {
            after_cast(&DataType::List(Arc::clone(item)))?
        }
        DataType::Dictionary(_, values) => after_cast(values)?,
        _ => return None,
    };

    Some(without_nulls(rows, array))
}

/// The total size of the values in bytes. Views can share buffers, so the size of the buffers would
/// be misleading.
pub fn total_size(values: &ArrayRef) -> u64 {
    if let Some(strings) = values.as_string_view_opt()
        && strings.null_count() == 0
    {
        // The first four bytes of a view are the length.
        return strings
            .views()
            .iter()
            .map(|view| u64::from(*view as u32))
            .sum();
    }
    if let Some(strings) = values.as_string_opt::<i32>()
        && strings.null_count() == 0
        && let [first, .., last] = strings.value_offsets()
    {
        return u64::from(last.abs_diff(*first));
    }

    let unit_size = match values.data_type() {
        ty if ty.is_string() || ty.is_binary() => Some(1),
        DataType::List(_) | DataType::LargeList(_) => Some(8),
        _ => None,
    };
    if let Some(unit_size) = unit_size
        && let Ok(lengths) = length(values).and_then(|lengths| cast(&lengths, &DataType::UInt64))
    {
        let lengths = lengths.as_primitive::<UInt64Type>().iter().flatten();
        return lengths
            .fold(0, u64::saturating_add)
            .saturating_mul(unit_size);
    }

    values.to_data().get_slice_memory_size().unwrap_or(0) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{
        DictionaryArray, FixedSizeListArray, Int32Array, ListArray, ListViewArray, RunArray,
        StringArray, StringViewArray,
    };
    use arrow::buffer::OffsetBuffer;
    use arrow::datatypes::{Field, Int32Type};

    fn rows(column: ArrayRef, max_rows: usize) -> Vec<usize> {
        let batch = RecordBatch::try_from_iter([("a", column)]).unwrap();
        divide(&batch, max_rows)
            .iter()
            .map(RecordBatch::num_rows)
            .collect()
    }

    #[test]
    fn batches_with_long_strings_have_few_rows() {
        let long = "x".repeat(5 << 20);
        let shared = DictionaryArray::new(
            Int32Array::from(vec![0; 10]),
            Arc::new(StringArray::from(vec![long.as_str()])),
        );
        let views: ArrayRef = Arc::new(StringViewArray::from(vec![
            long.as_str(),
            "a",
            &long,
            &long,
            &long,
        ]));
        let lists = ListArray::new(
            Arc::new(Field::new_list_field(DataType::Utf8View, true)),
            OffsetBuffer::from_lengths([2, 3]),
            Arc::clone(&views),
            None,
        );

        assert_eq!(rows(Arc::new(shared), 100), [3, 3, 3, 1]);
        assert_eq!(rows(views, 100), [4, 1]);
        assert_eq!(rows(Arc::new(lists), 100), [1, 1]);
        assert_eq!(rows(Arc::new(Int32Array::from(vec![1; 5])), 2), [2, 2, 1]);

        let huge = "x".repeat(20 << 20);
        assert_eq!(
            rows(Arc::new(StringArray::from(vec!["a", &huge, "b"])), 100),
            [1, 1, 1]
        );
    }

    #[test]
    fn shared_buffers_count_once() {
        let strings: ArrayRef = Arc::new(StringViewArray::from(vec![
            "a text that is not stored inline";
            100
        ]));
        let one = RecordBatch::try_from_iter([("a", Arc::clone(&strings))]).unwrap();
        let two =
            RecordBatch::try_from_iter([("a", Arc::clone(&strings)), ("b", strings)]).unwrap();
        let mut footprint = MemoryFootprint::default();
        footprint.add(&buffers(&one));
        let bytes = footprint.bytes();
        assert!(bytes > 100 * 16);
        footprint.add(&buffers(&two));
        assert_eq!(footprint.bytes(), bytes);
        footprint.remove(&buffers(&one));
        assert_eq!(footprint.bytes(), bytes);
        footprint.remove(&buffers(&two));
        assert_eq!(footprint.bytes(), 0);
    }

    #[test]
    fn the_weight_does_not_depend_on_the_representation() {
        let weights = |column: ArrayRef| {
            let mut weights = vec![0; column.len()];
            weigh(&column, &mut weights);
            weights
        };

        let strings = [
            Some("a"),
            None,
            Some("a text that is longer than a view"),
            Some(""),
        ];
        let plain = weights(Arc::new(StringArray::from(strings.to_vec())));
        assert_eq!(
            plain,
            weights(Arc::new(StringViewArray::from(strings.to_vec())))
        );
        assert_eq!(plain, [17, 16, 16 + 33, 16]);

        let list = ListArray::from_iter_primitive::<Int32Type, _, _>([
            Some(vec![Some(1), None]),
            None,
            Some(vec![]),
            Some(vec![None]),
        ]);
        assert_eq!(weights(Arc::new(list.clone())), [24, 16, 16, 20]);
        assert_eq!(weights(Arc::new(list.slice(1, 3))), [16, 16, 20]);
        assert_eq!(
            weights(Arc::new(ListViewArray::from(list.clone()).slice(1, 3))),
            [16, 16, 20]
        );

        let pairs = FixedSizeListArray::from_iter_primitive::<Int32Type, _, _>(
            [Some(vec![Some(1), None]), None, Some(vec![None; 2])],
            2,
        );
        assert_eq!(weights(Arc::new(pairs.slice(1, 2))), [16, 24]);

        let runs: RunArray<Int32Type> = strings.into_iter().flat_map(|text| [text; 2]).collect();
        assert_eq!(
            weights(Arc::new(runs.slice(1, 4))),
            [16 + 17, 32, 32, 16 + 49]
        );
    }
}
