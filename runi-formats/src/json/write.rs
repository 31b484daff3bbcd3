//! Writes JSON lines. Each object has all keys, and missing values are `null`.

use crate::encode::columns::schema_of;
use crate::encode::output::CompressedOutput;
use crate::encode::{EncodeError, EncodedFile, FileEncoder, text_columns};
use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{FieldRef, SchemaRef};
use arrow::json::WriterBuilder;
use arrow::json::writer::{LineDelimited, Writer};

pub(crate) struct JsonEncoder {
    writer: Writer<CompressedOutput, LineDelimited>,
    schema: SchemaRef,
}

impl JsonEncoder {
    pub(crate) fn new(output: CompressedOutput, fields: &[FieldRef]) -> Self {
        let writer = WriterBuilder::new()
            .with_explicit_nulls(true)
            .with_encoder_factory(runi_io::json::encoders())
            .build(output);
        Self {
            writer,
            schema: schema_of(fields, &[]),
        }
    }
}

impl FileEncoder for JsonEncoder {
    fn write(&mut self, columns: Vec<ArrayRef>, _rows: usize) -> Result<(), EncodeError> {
        let columns = text_columns(self.schema.fields(), columns)?;
        Ok(self.writer.write(&RecordBatch::try_new(
            SchemaRef::clone(&self.schema),
            columns,
        )?)?)
    }

    fn finish(mut self: Box<Self>) -> Result<EncodedFile, EncodeError> {
        self.writer.finish()?;
        Ok(self.writer.into_inner().finish()?)
    }
}
