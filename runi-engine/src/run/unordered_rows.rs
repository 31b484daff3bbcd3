//! Hashes the rows of an output regardless of their encoding, and separately their order.
//!
//! The same rows can have another digest: a `select` on several cores delivers them in another
//! order in each run, executors divide them into other files and row groups, and metadata columns
//! name the run. Without this hash, a downstream append would add the same snapshot again, and the
//! readers of a scenario that is never fresh would run every time.

use super::connect::CompiledPipeline;
use super::context::RunContext;
use super::distributed::PartMeasure;
use super::execution::TreeInput;
use super::row_metadata::data_columns;
use crate::error::EngineError;
use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow::row::{RowConverter, SortField};
use runi_io::StorageError;
use runi_io::dataset::{Fingerprint, UnorderedRows};
use runi_io::payload::Payload;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, OutputSummary, PartMessage, PreparedCommit, SinkSpec,
    SinkWriter, StagedOutput,
};
use runi_model::ir::{Pipeline, SinkNode};
use runi_model::record::RowChanges;
use serde::{Deserialize, Serialize};
use std::hash::{DefaultHasher, Hasher};

/// The modulus of [`RowHashes::polynomial`], a Mersenne prime.
const MODULUS: u64 = (1 << 61) - 1;

/// The point at which that polynomial is evaluated. Any large number below the modulus will do.
const BASE: u64 = 0x1e37_79b9_7f4a_7c15;

/// Makes `output` commit [`BatchIdentity::unordered_rows`], if its readers can benefit from it.
pub(super) fn wrap(
    pipeline: &Pipeline,
    sink: &SinkNode,
    spec: &SinkSpec<'_>,
    context: &RunContext,
    compiled: &CompiledPipeline,
    output: Box<dyn SinkWriter>,
) -> Box<dyn SinkWriter> {
    // A local run needs the hash too, because the run before or after it may be distributed.
    let is_batch_compared = pipeline.has_incremental_readers || context.is_distributed;
    // Other scenarios only run after a change, so the hash rarely keeps their readers fresh.
    let is_never_fresh = context.input_versions.get().is_none();
    let is_order_arbitrary = has_arbitrary_order(sink, compiled);
    let is_needed = is_batch_compared || sink.metadata || is_never_fresh && is_order_arbitrary;

    if !is_needed || context.stream.is_some() {
        return output;
    }
    wrap_snapshot(pipeline, sink, spec, is_order_arbitrary, output)
}

/// As [`wrap`], for the copy that a promotion writes.
pub(super) fn wrap_copy(
    pipeline: &Pipeline,
    sink: &SinkNode,
    spec: &SinkSpec<'_>,
    output: Box<dyn SinkWriter>,
) -> Box<dyn SinkWriter> {
    if !pipeline.has_incremental_readers && !sink.metadata {
        return output;
    }

    // Without the plan of the run, nothing shows that the order is arbitrary.
    wrap_snapshot(pipeline, sink, spec, false, output)
}

fn wrap_snapshot(
    pipeline: &Pipeline,
    sink: &SinkNode,
    spec: &SinkSpec<'_>,
    is_order_arbitrary: bool,
    output: Box<dyn SinkWriter>,
) -> Box<dyn SinkWriter> {
    let dataset = &spec.dataset;
    let overwrites = !dataset.mode.is_incremental() && dataset.interval.is_none();
    // Upserting the same rows again changes nothing either.
    let upserts_snapshot = dataset.upserts_without_interval()
        && pipeline.has_incremental_readers
        && !pipeline.has_checkpoints();
    let is_snapshot = !dataset.is_anonymous() && (overwrites || upserts_snapshot);
    // The hash would confirm a guess of the rows to someone without the key.
    let is_encrypted = sink.location.encryption_key().is_some();

    if !is_snapshot || is_encrypted {
        return output;
    }

    // Later parts compute with all columns of a step, even those that are named like metadata.
    let step_columns = if pipeline.stores_step() {
        sink.columns.len()
    } else {
        0
    };
    let data = hashed_columns(&spec.schema, step_columns).into_iter();
    let data: Vec<_> = data.map(|index| spec.schema.field(index).clone()).collect();
    Box::new(HashingWriter {
        output,
        columns: Fingerprint::of([Schema::new(data).to_string()]),
        is_order_arbitrary,
        running: RunningHashes::new(step_columns),
    })
}

/// The indexes of the first `step_columns` columns, and of the data columns after them.
fn hashed_columns(schema: &Schema, step_columns: usize) -> Vec<usize> {
    let data = data_columns(schema);
    (0..schema.fields().len())
        .filter(|index| *index < step_columns || data.binary_search(index).is_ok())
        .collect()
}

/// Whether the rows of `sink` come from a query with several partitions. A sorted one has only one.
fn has_arbitrary_order(sink: &SinkNode, compiled: &CompiledPipeline) -> bool {
    let tree = compiled.layout.tree_of.get(sink.input.index());
    let input = tree.and_then(|tree| compiled.inputs.get(*tree));
    matches!(input, Some(TreeInput::Query(plan)) if plan.partitions() > 1)
}

/// The hashes of a sequence of rows. They do not depend on how it is divided into batches and parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct RowHashes {
    /// The sum of the hashes of the rows, which ignores their order.
    sum: u64,
    /// Their [polynomial hash](https://doi.org/10.1147/rd.312.0249), which depends on it.
    polynomial: u64,
    /// [`BASE`] to the power of the number of rows.
    power: u64,
}

impl RowHashes {
    const EMPTY: Self = Self {
        sum: 0,
        polynomial: 0,
        power: 1,
    };

    fn of_row(row: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(row);
        let hash = hasher.finish();

        Self {
            sum: hash,
            polynomial: hash % MODULUS,
            power: BASE,
        }
    }

    fn followed_by(self, next: Self) -> Self {
        Self {
            sum: self.sum.wrapping_add(next.sum),
            polynomial: (multiply(self.polynomial, next.power) + next.polynomial) % MODULUS,
            power: multiply(self.power, next.power),
        }
    }
}

/// The product of two residues of [`MODULUS`], without a slow 128-bit division.
fn multiply(left: u64, right: u64) -> u64 {
    let product = u128::from(left) * u128::from(right);
    (((product as u64) & MODULUS) + (product >> 61) as u64) % MODULUS
}

/// Returns `None` if a column has a type that cannot be compared.
///
/// The hash function may change with the toolchain. Loads are then only compared by their bytes.
fn hash_rows(batch: &RecordBatch, step_columns: usize) -> Option<RowHashes> {
    let indexes = hashed_columns(batch.schema_ref(), step_columns);
    let data = batch.project(&indexes).ok()?;
    let columns = data.columns();
    let fields = columns
        .iter()
        .map(|column| SortField::new(column.data_type().clone()));
    let converter = RowConverter::new(fields.collect()).ok()?;
    let rows = converter.convert_columns(columns).ok()?;

    let hashes = rows.iter().map(|row| RowHashes::of_row(row.as_ref()));
    Some(hashes.fold(RowHashes::EMPTY, RowHashes::followed_by))
}

#[derive(Debug)]
struct HashingWriter {
    output: Box<dyn SinkWriter>,
    columns: Fingerprint,
    is_order_arbitrary: bool,
    running: RunningHashes,
}

/// The result of [`hash_rows`] for all batches so far.
#[derive(Debug)]
struct RunningHashes {
    /// See [`hashed_columns`].
    step_columns: usize,
    hashes: Option<RowHashes>,
}

impl RunningHashes {
    fn new(step_columns: usize) -> Self {
        Self {
            step_columns,
            hashes: Some(RowHashes::EMPTY),
        }
    }

    fn add_with(&mut self, more: impl FnOnce() -> Option<RowHashes>) {
        self.hashes = self.hashes.and_then(|it| Some(it.followed_by(more()?)));
    }

    fn add_batch(&mut self, batch: &RecordBatch) {
        let step_columns = self.step_columns;
        self.add_with(|| hash_rows(batch, step_columns));
    }
}

/// The name of [`HashingWriter`] in a [`PartMessage`].
pub(super) const WRAPPER: &str = "unordered_rows";

pub(super) fn measure_part(plan: &Payload) -> Result<Box<dyn PartMeasure>, EngineError> {
    Ok(Box::new(RunningHashes::new(plan.decode()?)))
}

impl PartMeasure for RunningHashes {
    fn add(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        self.add_batch(batch);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Payload, EngineError> {
        Ok(Payload::encode(&self.hashes)?)
    }
}

impl SinkWriter for HashingWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.running.add_batch(batch);
        self.output.write(batch)
    }

    fn plan_parts(&mut self) -> Result<Option<PartMessage>, StorageError> {
        let plan = self.output.plan_parts()?;
        plan.map(|plan| plan.with_wrapper(WRAPPER, &self.running.step_columns))
            .transpose()
    }

    fn add_part(&mut self, part: &PartMessage) -> Result<(), StorageError> {
        let hashes = part.wrapper(WRAPPER)?;
        self.running.add_with(|| hashes);
        self.output.add_part(part)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput, StorageError> {
        let (columns, is_order_arbitrary) = (self.columns.to_bits(), self.is_order_arbitrary);
        let identify = |hashes: RowHashes| UnorderedRows {
            hash: Fingerprint::of([columns, hashes.sum].map(u64::to_be_bytes)),
            order: (!is_order_arbitrary).then(|| Fingerprint::from_bits(hashes.polynomial)),
        };

        Ok(Box::new(HashedOutput {
            unordered_rows: self.running.hashes.map(identify),
            output: self.output.finish()?,
        }))
    }
}

#[derive(Debug)]
struct HashedOutput {
    output: BoxedStagedOutput,
    unordered_rows: Option<UnorderedRows>,
}

impl StagedOutput for HashedOutput {
    fn summary(&self) -> OutputSummary {
        self.output.summary()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<PreparedCommit, StorageError> {
        self.output.prepare(&BatchIdentity {
            unordered_rows: self.unordered_rows,
            ..batch.clone()
        })
    }

    fn changes(&self) -> RowChanges {
        self.output.changes()
    }

    fn verify(&self) -> Result<(), StorageError> {
        self.output.verify()
    }

    fn keep(&mut self, is_needed: bool) {
        self.output.keep(is_needed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, Int64Array};
    use std::sync::Arc;

    fn hashes(rows: &[[Option<i64>; 2]]) -> RowHashes {
        let column = |index: usize| -> ArrayRef {
            Arc::new(rows.iter().map(|row| row[index]).collect::<Int64Array>())
        };
        let batch = RecordBatch::try_from_iter([("a", column(0)), ("b", column(1))]);
        hash_rows(&batch.unwrap(), 0).unwrap()
    }

    fn hash(rows: &[[Option<i64>; 2]]) -> u64 {
        hashes(rows).sum
    }

    #[test]
    fn the_polynomial_depends_on_the_order_but_not_on_the_batches() {
        let (a, b) = ([Some(1), None], [Some(2), Some(3)]);
        let original = hashes(&[a, b, b, a]);

        assert_eq!(original, hashes(&[a]).followed_by(hashes(&[b, b, a])));
        assert_ne!(original.polynomial, hashes(&[b, a, a, b]).polynomial);
    }

    #[test]
    fn the_sum_ignores_only_the_order_of_rows() {
        let (first, second) = ([Some(1), None], [Some(2), Some(3)]);
        let original = hash(&[first, second]);

        assert_eq!(original, hash(&[second, first]));
        assert_eq!(original, hash(&[first]).wrapping_add(hash(&[second])));
        assert_ne!(original, hash(&[[None, Some(1)], second]));
        assert_ne!(original, hash(&[[Some(1), Some(3)], [Some(2), None]]));
        assert_ne!(original, hash(&[first, first, first, second]));
    }
}
