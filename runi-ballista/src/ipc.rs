//! Blocks of rows, as LZ4-compressed [Arrow IPC files](https://arrow.apache.org/docs/format/Columnar.html#ipc-file-format).
//!
//! Arrow's stream reader rejects columns that are nested about 60 levels deep, and only its file
//! reader has an option for that. But the batches of a file must share their dictionaries. So a
//! block has one file for each batch, preceded by its length as a little-endian `u64`.

use arrow::array::{
    Array, ArrayRef, AsArray, GenericByteViewArray, RecordBatch, RecordBatchOptions, UInt64Array,
    make_array,
};
use arrow::buffer::Buffer;
use arrow::compute::take;
use arrow::datatypes::{ByteViewType, DataType, Schema, SchemaRef};
use arrow::error::ArrowError;
use arrow::ipc::CompressionType;
use arrow::ipc::reader::{FileReader, FileReaderBuilder};
use arrow::ipc::writer::{FileWriter, IpcWriteOptions};
use bytes::{Buf, BufMut, Bytes};
use std::io::Cursor;
use std::sync::Arc;

/// Encodes batches with the same schema into one block.
pub struct BlockEncoder {
    schema: Schema,
    options: IpcWriteOptions,
    block: Vec<u8>,
}

impl BlockEncoder {
    /// # Errors
    /// If Arrow does not support the compression.
    pub fn new(schema: &Schema) -> Result<Self, ArrowError> {
        let compression = Some(CompressionType::LZ4_FRAME);
        Ok(Self {
            schema: schema.clone(),
            options: IpcWriteOptions::default().try_with_compression(compression)?,
            block: Vec::new(),
        })
    }

    /// # Errors
    /// If Arrow cannot encode the batch.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<(), ArrowError> {
        let columns = batch.columns().iter().map(compact);
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let rows = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let batch = RecordBatch::try_new_with_options(batch.schema(), columns, &rows)?;
        self.write_file(Some(&batch))
    }

    /// The size of the block so far, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.block.len()
    }

    /// # Errors
    /// If Arrow cannot encode the schema.
    pub fn finish(mut self) -> Result<Vec<u8>, ArrowError> {
        // A block without batches still has a schema.
        if self.block.is_empty() {
            self.write_file(None)?;
        }
        Ok(self.block)
    }

    fn write_file(&mut self, batch: Option<&RecordBatch>) -> Result<(), ArrowError> {
        let options = self.options.clone();
        let mut writer = FileWriter::try_new_with_options(Vec::new(), &self.schema, options)?;
        if let Some(batch) = batch {
            writer.write(batch)?;
        }
        let file = writer.into_inner()?;

        self.block.put_u64_le(file.len() as u64);
        self.block.extend_from_slice(&file);
        Ok(())
    }
}

/// Encodes a whole block.
///
/// # Errors
/// As [`BlockEncoder`].
pub fn encode(schema: &Schema, batches: &[RecordBatch]) -> Result<Vec<u8>, ArrowError> {
    let mut encoder = BlockEncoder::new(schema)?;
    batches.iter().try_for_each(|batch| encoder.write(batch))?;
    encoder.finish()
}

/// Decodes a block one batch at a time.
///
/// # Errors
/// If the block does not start with a schema.
pub fn decode(block: Vec<u8>) -> Result<BlockDecoder, ArrowError> {
    let mut rest = Bytes::from(block);
    let file = next_file(&mut rest)?;
    Ok(BlockDecoder { file, rest })
}

/// The batches of a block.
pub struct BlockDecoder {
    file: FileReader<Cursor<Bytes>>,
    rest: Bytes,
}

impl BlockDecoder {
    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        self.file.schema()
    }
}

impl Iterator for BlockDecoder {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let batch = self.file.next();
            if batch.is_some() || self.rest.is_empty() {
                return batch;
            }

            match next_file(&mut self.rest) {
                Ok(file) => self.file = file,
                Err(error) => {
                    self.rest.clear();
                    return Some(Err(error));
                }
            }
        }
    }
}

/// Removes the first file from `block`, and opens it.
fn next_file(block: &mut Bytes) -> Result<FileReader<Cursor<Bytes>>, ArrowError> {
    let length = block.try_get_u64_le().ok();
    let length = length
        .and_then(|length| usize::try_from(length).ok())
        .filter(|length| *length <= block.len())
        .ok_or_else(|| ArrowError::IpcError("the block is truncated".to_owned()))?;

    // Blocks are authenticated, so a limit could only reject a schema that the run already uses.
    FileReaderBuilder::new()
        .with_max_footer_fb_depth(usize::MAX)
        .build(Cursor::new(block.split_to(length)))
}

/// IPC writes all buffers of a view array, even if it only refers to a small part of them.
fn compact(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let compacted = match column.data_type() {
        DataType::Utf8View => compact_views(column.as_string_view()),
        DataType::BinaryView => compact_views(column.as_binary_view()),
        nested if has_views(nested) => Some(compact_children(column)?),
        _ => None,
    };
    Ok(compacted.unwrap_or_else(|| Arc::clone(column)))
}

fn has_views(ty: &DataType) -> bool {
    match ty {
        DataType::Utf8View | DataType::BinaryView => true,
        DataType::Struct(fields) => fields.iter().any(|field| has_views(field.data_type())),
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => has_views(item.data_type()),
        _ => false,
    }
}

fn compact_children(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    // A slice of a list still has the items of all other rows, but a copy does not.
    let rows = UInt64Array::from_iter_values(0..column.len() as u64);
    let copy = take(column.as_ref(), &rows, None)?.to_data();

    let mut children = Vec::new();
    for child in copy.child_data() {
        children.push(compact(&make_array(child.clone()))?.to_data());
    }
    let compacted = copy.into_builder().child_data(children).build()?;
    Ok(make_array(compacted))
}

fn compact_views<T: ByteViewType>(views: &GenericByteViewArray<T>) -> Option<ArrayRef> {
    let kept: usize = views.data_buffers().iter().map(Buffer::len).sum();
    (views.total_buffer_bytes_used() < kept).then(|| Arc::new(views.gc()) as ArrayRef)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use arrow::array::{
        DictionaryArray, Int32Array, ListArray, MapArray, StringViewArray, StructArray,
    };
    use arrow::buffer::{NullBuffer, OffsetBuffer};
    use arrow::datatypes::{Field, Int32Type};

    const ROWS: usize = 10_000;

    fn assert_round_trip(schema: &SchemaRef, batches: &[RecordBatch]) {
        let decoder = decode(encode(schema, batches).unwrap()).unwrap();
        assert_eq!(&decoder.schema(), schema);
        assert_eq!(decoder.collect::<Result<Vec<_>, _>>().unwrap(), batches);
    }

    #[test]
    fn deeply_nested_columns_are_decoded() {
        let test = || {
            let mut column: ArrayRef = Arc::new(Int32Array::from(vec![7]));
            for level in 0..100 {
                let field = Arc::new(Field::new("item", column.data_type().clone(), true));
                column = if level % 2 == 0 {
                    Arc::new(StructArray::from(vec![(field, column)]))
                } else {
                    let offsets = OffsetBuffer::from_lengths([1]);
                    Arc::new(ListArray::new(field, offsets, column, None))
                };
            }

            let batch = RecordBatch::try_from_iter([("a", column)]).unwrap();
            assert_round_trip(&batch.schema(), &[]);
            assert_round_trip(&batch.schema(), &[batch]);
        };

        // The stack of a test is much smaller than that of a task.
        let thread = std::thread::Builder::new().stack_size(64 << 20);
        thread.spawn(test).unwrap().join().unwrap();
    }

    #[test]
    fn each_batch_can_have_its_own_dictionary() {
        let batches = ["a", "b"].map(|value| {
            let column: DictionaryArray<Int32Type> = [value].into_iter().collect();
            RecordBatch::try_from_iter([("a", Arc::new(column) as ArrayRef)]).unwrap()
        });

        assert_round_trip(&batches[0].schema(), &batches);
    }

    #[test]
    fn a_block_has_no_strings_of_other_rows_at_any_depth() {
        let texts = (0..ROWS).map(|row| format!("a string that is not inlined: {row}"));
        let texts: ArrayRef = Arc::new(StringViewArray::from_iter_values(texts));
        let field = |name: &str, column: &ArrayRef| {
            Arc::new(Field::new(name, column.data_type().clone(), false))
        };

        let entries = StructArray::from(vec![
            (field("key", &texts), Arc::clone(&texts)),
            (field("value", &texts), Arc::clone(&texts)),
        ]);
        let structs: ArrayRef = Arc::new(entries.clone());

        let offsets = OffsetBuffer::<i32>::from_lengths(vec![1; ROWS]);
        let nulls = Some((0..ROWS).map(|row| row % 2 == 0).collect::<NullBuffer>());
        let item = field("item", &structs);
        let lists = ListArray::new(item, offsets.clone(), Arc::clone(&structs), nulls.clone());
        let maps = MapArray::new(field("entries", &structs), offsets, entries, nulls, false);

        let columns: [ArrayRef; 4] = [texts, structs, Arc::new(lists), Arc::new(maps)];
        for column in columns {
            let whole = RecordBatch::try_from_iter([("a", column)]).unwrap();
            let (schema, part) = (whole.schema(), whole.slice(100, 3));

            let block = encode(&schema, std::slice::from_ref(&part)).unwrap();
            assert!(block.len() < 4096, "{schema}: {}", block.len());
            assert_eq!(decode(block).unwrap().next().unwrap().unwrap(), part);
        }
    }
}
