//! Writes JSON lines. Each object has all keys, and missing values are `null`.

use super::encode::{EncodeError, Encoder};
use super::offsets;
use super::output::{CompressedOutput, Encoded};
use super::schema_of;
use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{FieldRef, SchemaRef};
use arrow::json::WriterBuilder;
use arrow::json::writer::{LineDelimited, Writer};

pub(super) struct JsonEncoder {
    writer: Writer<CompressedOutput, LineDelimited>,
    schema: SchemaRef,
}

impl JsonEncoder {
    pub(super) fn new(output: CompressedOutput, fields: &[FieldRef]) -> Self {
        let writer = WriterBuilder::new()
            .with_explicit_nulls(true)
            .with_encoder_factory(crate::json::encoders())
            .build(output);
        Self {
            writer,
            schema: schema_of(fields, &[]),
        }
    }
}

impl Encoder for JsonEncoder {
    fn write(&mut self, columns: Vec<ArrayRef>, _rows: usize) -> Result<(), EncodeError> {
        let columns = columns
            .into_iter()
            .map(offsets::for_text)
            .collect::<Result<_, _>>()?;
        Ok(self.writer.write(&RecordBatch::try_new(
            SchemaRef::clone(&self.schema),
            columns,
        )?)?)
    }

    fn finish(mut self: Box<Self>) -> Result<Encoded, EncodeError> {
        self.writer.finish()?;
        Ok(self.writer.into_inner().finish()?)
    }
}
