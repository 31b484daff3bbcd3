//! Compacts batches whose buffers are mostly unused.
//!
//! String views keep the whole buffer of their source alive, and the columns of a spooled batch
//! share one buffer. DataFusion operators account for these buffers in full, even if they need only
//! one narrow column. Without compaction, they would spill or fail while most of their memory is
//! free.

use arrow::array::{Array, ArrayRef, AsArray, MutableArrayData, RecordBatch, make_array};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use datafusion::common::utils::memory::get_record_batch_memory_size;
use runi_io::batches::batch_of;

/// Smaller buffers are not worth a copy.
const SMALL: usize = 64 << 10;

/// Copies a batch if it uses less than half of its buffers, and otherwise returns it unchanged.
///
/// # Errors
///
/// If Arrow cannot copy a column.
pub fn compact(batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
    let kept = get_record_batch_memory_size(&batch);
    if kept <= SMALL
        || kept / 2
            <= batch
                .columns()
                .iter()
                .map(used)
                .fold(0, usize::saturating_add)
    {
        return Ok(batch);
    }
    let columns = batch.columns().iter().map(copy).collect::<Result<_, _>>()?;
    batch_of(batch.schema(), columns, batch.num_rows())
}

/// The bytes that a copy of the column needs.
fn used(column: &ArrayRef) -> usize {
    let texts = match column.data_type() {
        DataType::Utf8View => column.as_string_view().total_buffer_bytes_used(),
        DataType::BinaryView => column.as_binary_view().total_buffer_bytes_used(),
        _ => 0,
    };
    // If the size is unknown, assume that everything is used.
    column
        .to_data()
        .get_slice_memory_size()
        .map_or(usize::MAX, |size| size + texts)
}

fn copy(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let data = match column.data_type() {
        DataType::Utf8View => column.as_string_view().gc().into_data(),
        DataType::BinaryView => column.as_binary_view().gc().into_data(),
        _ => column.to_data(),
    };
    let mut copy = MutableArrayData::new(vec![&data], false, data.len());
    copy.try_extend(0, 0, data.len())?;
    Ok(make_array(copy.freeze()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use arrow::array::{Int64Array, StringViewArray};
    use arrow::datatypes::{Field, Schema};
    use std::sync::Arc;

    #[test]
    fn unused_buffers_of_a_slice_are_released() {
        let texts: StringViewArray = (0..20_000)
            .map(|row| Some(format!("a text that is not stored inline: {row}")))
            .collect();
        let schema = Arc::new(Schema::new(vec![Field::new("a", DataType::Utf8View, true)]));
        let whole = RecordBatch::try_new(schema, vec![Arc::new(texts)]).unwrap();
        let part = whole.slice(100, 50);

        let small = compact(part.clone()).unwrap();
        assert_eq!(small, part);
        assert!(
            small.get_array_memory_size() < 10_000,
            "{}",
            small.get_array_memory_size()
        );

        let numbers = RecordBatch::try_from_iter([(
            "n",
            Arc::new(Int64Array::from_iter_values(0..20_000)) as ArrayRef,
        )])
        .unwrap();
        assert!(
            compact(numbers.slice(100, 50))
                .unwrap()
                .get_array_memory_size()
                < 1_000
        );

        // Views that use most of their buffers are not copied.
        assert_eq!(
            compact(whole.clone())
                .unwrap()
                .column(0)
                .as_string_view()
                .data_buffers()
                .as_ptr(),
            whole.column(0).as_string_view().data_buffers().as_ptr()
        );
    }
}
