//! Buffers the build side of a join, and reserves all the memory that the join will need.

use crate::execution::pool::{join_reservation, with_pool};
use arrow::array::{Array, RecordBatch};
use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::common::utils::memory::RecordBatchMemoryCounter;
use datafusion::execution::memory_pool::{MemoryReservation, UnboundedMemoryPool};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;

/// The size of DataFusion's hash table in bytes per row, at its lowest load factor.
pub(super) const TABLE_BYTES_PER_ROW: usize = 44;

/// The rows of a build side, or as many of them as fit in memory.
pub(super) struct BuildRows {
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
    memory: Arc<JoinMemory>,
    /// Whether the input has ended.
    pub(super) is_complete: bool,
}

/// The memory of one in-memory join.
pub(super) struct JoinMemory {
    /// The rows and their hash table.
    _table: MemoryReservation,
    /// The join concatenates the batches, so they exist twice until the table is built.
    copy: MemoryReservation,
}

impl BuildRows {
    /// Reads `input` until it ends or the pool refuses more memory. To guarantee progress, it takes
    /// one batch and `min_bytes` even from an exhausted pool.
    pub(super) async fn load(
        input: &mut SendableRecordBatchStream,
        context: &TaskContext,
        min_bytes: usize,
    ) -> Result<Self> {
        let reservation = join_reservation(context.memory_pool());
        let mut buffers = RecordBatchMemoryCounter::new();
        let mut batches = Vec::new();
        let mut copied_bytes = 0;
        let mut is_complete = true;

        while let Some(batch) = input.try_next().await? {
            if batch.num_rows() == 0 {
                continue;
            }

            let copy = concatenated_size(&batch)?;
            let bytes = buffers.count_batch(&batch) + copy + batch.num_rows() * TABLE_BYTES_PER_ROW;
            copied_bytes += copy;
            batches.push(batch);

            if reservation.try_grow(bytes).is_err() {
                reservation.grow(bytes);
                if batches.len() > 1 && reservation.size() > min_bytes {
                    is_complete = false;
                    break;
                }
            }
        }

        let copy = reservation.split(copied_bytes);
        Ok(Self {
            schema: input.schema(),
            batches,
            memory: Arc::new(JoinMemory {
                _table: reservation,
                copy,
            }),
            is_complete,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns the rows, and the memory that must outlive their consumer.
    pub(super) fn into_parts(self) -> (SendableRecordBatchStream, Arc<JoinMemory>) {
        let batches = stream::iter(self.batches).map(Ok);
        let batches = RecordBatchStreamAdapter::new(self.schema, batches);
        (Box::pin(batches), self.memory)
    }
}

impl JoinMemory {
    /// Keeps the memory reserved until `output` is dropped.
    pub(super) fn hold_for(
        self: Arc<Self>,
        output: SendableRecordBatchStream,
    ) -> SendableRecordBatchStream {
        let schema = output.schema();
        let output = output.inspect(move |_| self.release_copy());
        Box::pin(RecordBatchStreamAdapter::new(schema, output))
    }

    fn release_copy(&self) {
        self.copy.free();
    }
}

/// The context for a join of [`BuildRows`]. Its memory is already reserved, so the join must neither
/// count it again nor be refused.
pub(super) fn unlimited_context(context: &TaskContext) -> Arc<TaskContext> {
    with_pool(context, Arc::new(UnboundedMemoryPool::default()))
}

/// The bytes that concatenation copies. The buffers of string views are shared instead.
fn concatenated_size(batch: &RecordBatch) -> Result<usize> {
    let mut bytes = 0;
    for column in batch.columns() {
        bytes += column.to_data().get_slice_memory_size()?;
    }
    Ok(bytes)
}
