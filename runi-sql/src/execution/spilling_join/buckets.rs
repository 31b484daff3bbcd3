//! Hash-partitions the input of a join into spill files.

use super::build_rows::TABLE_BYTES_PER_ROW;
use arrow::array::{Array, ArrayRef, RecordBatch, UInt64Array};
use arrow::compute::{BatchCoalescer, take_arrays};
use datafusion::common::Result;
use datafusion::common::hash_utils::{RandomState, create_hashes};
use datafusion::execution::spill_file::SpillFile;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_expr_common::utils::evaluate_expressions_to_arrays;
use datafusion::physical_plan::SpillManager;
use datafusion::physical_plan::metrics::SpillMetrics;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::{BoxStream, Fuse};
use futures::{StreamExt, TryStreamExt, stream};
use runi_io::batches::batch_of;
use std::sync::Arc;

/// Each level of partitioning creates 16 buckets.
const BUCKET_BITS: u32 = 4;

/// The multiplier of [Fibonacci hashing](https://en.wikipedia.org/wiki/Hash_function#Fibonacci_hashing).
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// Writes the spill files of one partition of a join.
#[derive(Clone)]
pub(super) struct Spiller {
    pub(super) context: Arc<TaskContext>,
    pub(super) metrics: SpillMetrics,
}

/// The rows of one input. Equal keys of both inputs are in the buckets with the same index.
#[derive(Clone)]
pub(super) struct SpilledInput {
    pub(super) buckets: Vec<Bucket>,
    pub(super) has_null_key: bool,
}

/// Spilled rows, which can be read any number of times.
#[derive(Clone)]
pub(super) struct Bucket {
    manager: SpillManager,
    files: Vec<Arc<dyn SpillFile>>,
    pub(super) rows: usize,
    /// The size in memory, with a hash table.
    pub(super) bytes: usize,
}

impl Spiller {
    /// Each `level` uses another hash function. Without `keys`, there is only one bucket.
    pub(super) async fn partition(
        &self,
        mut input: SendableRecordBatchStream,
        keys: &[PhysicalExprRef],
        level: u64,
    ) -> Result<SpilledInput> {
        let runtime = self.context.runtime_env();
        let manager = SpillManager::new(runtime, self.metrics.clone(), input.schema());
        let count = if keys.is_empty() { 1 } else { 1 << BUCKET_BITS };
        let mut writers = Vec::with_capacity(count);
        for _ in 0..count {
            writers.push(manager.create_in_progress_file("join")?);
        }

        let empty = Bucket {
            manager,
            files: Vec::new(),
            rows: 0,
            bytes: 0,
        };
        let mut buckets = vec![empty; count];
        let mut has_null_key = false;
        while let Some(batch) = input.try_next().await? {
            let values = evaluate_expressions_to_arrays(keys, &batch)?;
            has_null_key |= values.iter().any(|key| key.logical_null_count() > 0);

            for (index, part) in split(batch, &values, level)? {
                let bytes = writers[index].append_batch(&part)?;
                buckets[index].rows += part.num_rows();
                buckets[index].bytes += bytes + part.num_rows() * TABLE_BYTES_PER_ROW;
            }
        }

        for (bucket, mut writer) in buckets.iter_mut().zip(writers) {
            bucket.files.extend(writer.finish()?);
        }
        Ok(SpilledInput {
            buckets,
            has_null_key,
        })
    }

    /// Reads a bucket in batches of the session's size.
    pub(super) fn read(&self, bucket: &Bucket) -> Result<SendableRecordBatchStream> {
        let mut files = Vec::with_capacity(bucket.files.len());
        for file in &bucket.files {
            let file = Arc::clone(file);
            files.push(bucket.manager.read_spill_as_stream_unbuffered(file, None)?);
        }

        let schema = Arc::clone(bucket.manager.schema());
        let batch_rows = self.context.session_config().batch_size();
        let reader = BucketReader {
            parts: stream::iter(files).flatten().boxed().fuse(),
            coalescer: BatchCoalescer::new(Arc::clone(&schema), batch_rows),
        };
        let batches = stream::try_unfold(reader, BucketReader::next_batch);
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
    }
}

impl SpilledInput {
    pub(super) fn rows(&self) -> usize {
        self.buckets.iter().map(|bucket| bucket.rows).sum()
    }

    /// Adds another partition of the same input.
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.has_null_key |= other.has_null_key;
        for (bucket, other) in self.buckets.iter_mut().zip(other.buckets) {
            bucket.files.extend(other.files);
            bucket.rows += other.rows;
            bucket.bytes += other.bytes;
        }
        self
    }
}

/// Coalesces the small batches that partitioning has written.
struct BucketReader {
    parts: Fuse<BoxStream<'static, Result<RecordBatch>>>,
    coalescer: BatchCoalescer,
}

impl BucketReader {
    async fn next_batch(mut self) -> Result<Option<(RecordBatch, Self)>> {
        while !self.coalescer.has_completed_batch() {
            let Some(part) = self.parts.try_next().await? else {
                self.coalescer.finish_buffered_batch()?;
                break;
            };
            self.coalescer.push_batch(part)?;
        }

        let batch = self.coalescer.next_completed_batch();
        Ok(batch.map(|batch| (batch, self)))
    }
}

/// Splits a batch by the hash of its keys. Returns the parts with the indices of their buckets.
fn split(batch: RecordBatch, keys: &[ArrayRef], level: u64) -> Result<Vec<(usize, RecordBatch)>> {
    if keys.is_empty() {
        return Ok(vec![(0, batch)]);
    }

    // The seed differs from that of `RepartitionExec`, which is 0.
    let state = RandomState::with_seed(GOLDEN_RATIO.wrapping_mul(level + 1));
    let mut hashes = vec![0_u64; batch.num_rows()];
    create_hashes(keys, &state, &mut hashes)?;

    let mut buckets: Vec<Vec<u64>> = vec![Vec::new(); 1 << BUCKET_BITS];
    for (row, hash) in (0_u64..).zip(hashes) {
        let index = hash.wrapping_mul(GOLDEN_RATIO) >> (u64::BITS - BUCKET_BITS);
        buckets[index as usize].push(row);
    }

    let mut parts = Vec::new();
    for (index, rows) in buckets.into_iter().enumerate() {
        if !rows.is_empty() {
            let rows = UInt64Array::from(rows);
            let columns = take_arrays(batch.columns(), &rows, None)?;
            parts.push((index, batch_of(batch.schema(), columns, rows.len())?));
        }
    }
    Ok(parts)
}
