//! Writes Arrow IPC files. They are compressed with LZ4, because all Arrow implementations support
//! it.

use crate::encode::block::{BlockBuffer, BlockColumns, join};
use crate::encode::columns::schema_of;
use crate::encode::{EncodeError, EncodedFile, FileEncoder, HashingOutput};
use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{FieldRef, SchemaRef};
use arrow::ipc::CompressionType;
use arrow::ipc::writer::{FileWriter, IpcWriteOptions};

pub(crate) struct ArrowEncoder {
    writer: FileWriter<HashingOutput>,
    schema: SchemaRef,
    blocks: BlockBuffer,
}

impl ArrowEncoder {
    pub(crate) fn new(
        output: HashingOutput,
        fields: &[FieldRef],
        metadata: &[(String, String)],
    ) -> Result<Self, EncodeError> {
        let schema = schema_of(fields, metadata);
        let options =
            IpcWriteOptions::default().try_with_compression(Some(CompressionType::LZ4_FRAME))?;
        let writer = FileWriter::try_new_with_options(output, &schema, options)?;
        Ok(Self {
            writer,
            schema,
            blocks: BlockBuffer::new(fields.len()),
        })
    }

    fn encode(&mut self, block: &BlockColumns) -> Result<(), EncodeError> {
        let columns = block
            .iter()
            .zip(self.schema.fields())
            .map(|(pieces, field)| join(pieces, field.data_type()))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(self.writer.write(&RecordBatch::try_new(
            SchemaRef::clone(&self.schema),
            columns,
        )?)?)
    }
}

impl FileEncoder for ArrowEncoder {
    fn write(&mut self, columns: Vec<ArrayRef>, rows: usize) -> Result<(), EncodeError> {
        for (block, _) in self.blocks.push(&columns, rows) {
            self.encode(&block)?;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<EncodedFile, EncodeError> {
        if let Some((block, _)) = self.blocks.rest() {
            self.encode(&block)?;
        }
        self.writer.finish()?;
        Ok(self.writer.into_inner()?.finish()?)
    }
}
