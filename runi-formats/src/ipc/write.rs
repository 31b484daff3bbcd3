//! Writes Arrow IPC files. They are compressed with LZ4, because all Arrow implementations support
//! it.

use crate::encode::block::{BlockBuffer, BlockColumns, join};
use crate::encode::columns::schema_of;
use crate::encode::{EncodeError, EncodedFile, FileEncoder, HashingOutput};
use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{FieldRef, SchemaRef};
use arrow::error::ArrowError;
use arrow::ipc::CompressionType;
use arrow::ipc::writer::{FileWriter, IpcWriteOptions};
use runi_model::lock;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};

pub(crate) struct ArrowEncoder {
    writer: Arc<Mutex<FileWriter<HashingOutput>>>,
    running: BackgroundWrite,
    schema: SchemaRef,
    blocks: BlockBuffer,
}

/// Compression takes most of the time, so it overlaps with the collection of the next block.
#[derive(Default)]
struct BackgroundWrite(Option<JoinHandle<Result<(), ArrowError>>>);

impl BackgroundWrite {
    fn wait(&mut self) -> Result<(), EncodeError> {
        match self.0.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(result)) => Ok(result?),
            Some(Err(_)) => Err(stopped()),
        }
    }
}

impl Drop for BackgroundWrite {
    fn drop(&mut self) {
        // The file is being discarded.
        let _ = self.wait();
    }
}

fn stopped() -> EncodeError {
    io::Error::other("the writer has stopped").into()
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
            writer: Arc::new(Mutex::new(writer)),
            running: BackgroundWrite::default(),
            schema,
            blocks: BlockBuffer::new(fields.len()),
        })
    }

    fn to_batch(&self, block: &BlockColumns) -> Result<RecordBatch, EncodeError> {
        let columns = block
            .iter()
            .zip(self.schema.fields())
            .map(|(pieces, field)| join(pieces, field.data_type()))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(RecordBatch::try_new(
            SchemaRef::clone(&self.schema),
            columns,
        )?)
    }
}

impl FileEncoder for ArrowEncoder {
    fn write(&mut self, columns: Vec<ArrayRef>, rows: usize) -> Result<(), EncodeError> {
        for (block, _) in self.blocks.push(&columns, rows) {
            let (writer, batch) = (Arc::clone(&self.writer), self.to_batch(&block)?);
            let write = move || lock(&writer).write(&batch);
            drop(block);

            self.running.wait()?;
            let thread = Builder::new().name("arrow-writer".to_owned());
            match thread.spawn(write.clone()) {
                Ok(thread) => self.running.0 = Some(thread),
                // Without a free thread, it only takes longer.
                Err(_) => write()?,
            }
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<EncodedFile, EncodeError> {
        self.running.wait()?;
        if let Some((block, _)) = self.blocks.rest() {
            lock(&self.writer).write(&self.to_batch(&block)?)?;
        }

        let writer = Arc::into_inner(self.writer).ok_or_else(stopped)?;
        let mut writer = writer.into_inner().unwrap_or_else(PoisonError::into_inner);
        writer.finish()?;
        Ok(writer.into_inner()?.finish()?)
    }
}
