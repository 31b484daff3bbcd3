//! Encrypted temporary files for rows that do not fit in memory.

use crate::error::EngineError;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use runi_io::sealed::{SealedFile, SpillContent};
use runi_sql::compact;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A complete spool file. Its space is free when all clones are dropped.
#[derive(Debug, Clone)]
pub(crate) struct FinishedSpool {
    file: Arc<SealedFile>,
    batches: usize,
}

/// A spool file that is being written, by any number of threads.
pub(crate) struct SpoolWriter {
    file: Arc<SealedFile>,
    schema: SchemaRef,
    batches: AtomicUsize,
}

impl SpoolWriter {
    /// Creates a spool file in `directory`.
    pub(crate) fn create(directory: &Path, schema: &SchemaRef) -> Result<Self, EngineError> {
        let file = SealedFile::create_in(directory, SpillContent::Spool)?;
        Ok(Self {
            file: Arc::new(file),
            schema: Arc::clone(schema),
            batches: AtomicUsize::new(0),
        })
    }

    /// Writes a batch, unless it is empty.
    pub(crate) fn write(&self, batch: &RecordBatch) -> Result<(), EngineError> {
        if batch.num_rows() > 0 {
            self.append(batch)?;
        }
        Ok(())
    }

    /// Writes a batch as one block, with its schema, so that the batches can be read in any order.
    /// Returns its index for [`FinishedSpool::batch`].
    pub(crate) fn append(&self, batch: &RecordBatch) -> Result<usize, EngineError> {
        let block = encode(batch, &self.schema)
            .map_err(EngineError::context("cannot write a spool file"))?;
        let index = self.file.append(block)?;
        self.batches.fetch_add(1, Relaxed);
        Ok(index)
    }

    /// Call it when all writes have returned.
    pub(crate) fn finish(&self) -> FinishedSpool {
        FinishedSpool {
            file: Arc::clone(&self.file),
            batches: self.batches.load(Relaxed),
        }
    }
}

impl FinishedSpool {
    /// Reads the batch with this index, in the order in which they were written.
    pub(crate) fn batch(&self, index: usize) -> Result<RecordBatch, ArrowError> {
        let block = self.file.read(index).map_err(io::Error::from)?;
        decode(&block.ok_or_else(missing)?)
    }

    /// Reads part `part` of `parts`: every `parts`-th batch.
    pub(crate) fn read(
        self,
        part: usize,
        parts: usize,
    ) -> impl Iterator<Item = Result<RecordBatch, ArrowError>> {
        (part..self.batches)
            .step_by(parts.max(1))
            .map(move |index| self.batch(index))
    }
}

/// A batch with its schema, as Arrow IPC.
pub(super) fn encode(batch: &RecordBatch, schema: &SchemaRef) -> Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), schema)?;
    // IPC writes all buffers of a string view array, even those shared with other batches.
    writer.write(&compact(batch.clone())?)?;
    writer.into_inner()
}

pub(super) fn decode(block: &[u8]) -> Result<RecordBatch, ArrowError> {
    StreamReader::try_new(block, None)?
        .next()
        .ok_or_else(missing)?
}

fn missing() -> ArrowError {
    ArrowError::IpcError("a batch is missing".to_owned())
}
