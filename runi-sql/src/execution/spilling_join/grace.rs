//! The [Grace hash join](https://doi.org/10.1007/BF03037022) of two spilled inputs.
//!
//! Each pair of buckets is joined in memory, with the smaller bucket as the build side. If neither
//! fits, both are partitioned again. That does not help against a frequent key or without keys, so
//! such a pair gets a block nested loop join: one bucket is loaded in blocks, and the other is
//! scanned once per block.

use super::buckets::{Bucket, SpilledInput, Spiller};
use super::build_rows::{BuildRows, unlimited_context};
use super::definition::{JoinDefinition, JoinPass};
use crate::execution::handover::stream_plan;
use arrow::array::{ArrayRef, RecordBatch, UInt64Array, new_null_array};
use arrow::compute::{filter_record_batch, is_not_null};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::{JoinType, Result};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::memory_pool::MemoryLimit;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_expr_common::utils::evaluate_expressions_to_arrays;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{EmptyRecordBatchStream, ExecutionPlan};
use futures::{StreamExt, TryStreamExt, stream};
use runi_io::batches::batch_of;
use std::sync::Arc;

const ROW_NUMBER: &str = "__probe_row";

/// The partitions of a join can always use 1/16 of the memory limit, whatever other operators hold.
const GUARANTEED_SHARE: usize = 16;

/// Joins two spilled inputs. If the join keeps its order, `right` must come from [`number_rows`].
pub(super) fn grace_join(
    definition: Arc<JoinDefinition>,
    spiller: Spiller,
    left: SpilledInput,
    right: SpilledInput,
) -> Result<SendableRecordBatchStream> {
    let schema = Arc::clone(&definition.schema);
    // `x not in (…, null)` is never true.
    if definition.is_null_aware && right.has_null_key {
        return Ok(Box::pin(EmptyRecordBatchStream::new(schema)));
    }

    let context = Arc::clone(&spiller.context);
    let min_bytes = match context.memory_pool().memory_limit() {
        MemoryLimit::Finite(limit) => limit / GUARANTEED_SHARE / definition.partitions().max(1),
        MemoryLimit::Infinite | MemoryLimit::Unknown => 0,
    };
    let keeps_order = definition.keeps_order;
    let output = JoinOutput {
        schema: if keeps_order {
            with_row_number(&schema)
        } else {
            Arc::clone(&schema)
        },
        // `null not in (…)` is true only for an empty list.
        drops_null_keys: definition.is_null_aware && right.rows() > 0,
        definition: Arc::clone(&definition),
    };

    let joined_schema = Arc::clone(&output.schema);
    let join = GraceJoin {
        definition,
        spiller,
        min_bytes,
        output,
        tasks: pair_buckets(left, right, 0),
    };
    let batches = stream::try_unfold(join, GraceJoin::next_part).try_flatten();
    let batches: SendableRecordBatchStream =
        Box::pin(RecordBatchStreamAdapter::new(joined_schema, batches));
    if !keeps_order {
        return Ok(batches);
    }

    let columns: Vec<usize> = (0..schema.fields().len()).collect();
    let row_number = Arc::new(Column::new(ROW_NUMBER, columns.len()));
    let order = LexOrdering::from([PhysicalSortExpr::new_default(row_number)]);
    let sorted = SortExec::new(order, stream_plan(batches))
        .execute(0, context)?
        .map(move |batch| -> Result<RecordBatch> { Ok(batch?.project(&columns)?) });
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, sorted)))
}

/// Appends the position of each row, from which [`grace_join`] restores the order.
pub(super) fn number_rows(input: SendableRecordBatchStream) -> SendableRecordBatchStream {
    let schema = with_row_number(&input.schema());
    let batch_schema = Arc::clone(&schema);
    let mut next_row = 0_u64;

    let batches = input.map(move |batch| -> Result<RecordBatch> {
        let (_, mut columns, rows) = batch?.into_parts();
        let first_row = next_row;
        next_row += rows as u64;
        columns.push(Arc::new(UInt64Array::from_iter_values(first_row..next_row)));
        Ok(batch_of(Arc::clone(&batch_schema), columns, rows)?)
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, batches))
}

fn with_row_number(schema: &Schema) -> SchemaRef {
    let mut fields = schema.fields().to_vec();
    fields.push(Arc::new(Field::new(ROW_NUMBER, DataType::UInt64, false)));
    Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()))
}

struct GraceJoin {
    definition: Arc<JoinDefinition>,
    spiller: Spiller,
    /// The memory that a build side gets even from an exhausted pool.
    min_bytes: usize,
    output: JoinOutput,
    /// A stack, so that the files of a pair are deleted before the next pair is partitioned.
    tasks: Vec<Task>,
}

enum Task {
    Pair(BucketPair),
    Blocks(BlockJoin),
}

struct BucketPair {
    left: Bucket,
    right: Bucket,
    /// How often the rows have been partitioned again.
    level: u64,
    /// Whether the last partitioning has at least halved the smaller side.
    has_shrunk: bool,
}

/// The rest of a block nested loop join.
struct BlockJoin {
    pass: JoinPass,
    build: SendableRecordBatchStream,
    probe: Bucket,
}

impl BucketPair {
    /// The build side and the probe side.
    fn sides(&self, pass: JoinPass) -> (&Bucket, &Bucket) {
        if pass.loads_right {
            (&self.right, &self.left)
        } else {
            (&self.left, &self.right)
        }
    }
}

fn pair_buckets(left: SpilledInput, right: SpilledInput, level: u64) -> Vec<Task> {
    let rows = left.rows().min(right.rows());
    let pairs = left.buckets.into_iter().zip(right.buckets);
    pairs
        .filter(|(left, right)| left.rows + right.rows > 0)
        .map(|(left, right)| {
            Task::Pair(BucketPair {
                has_shrunk: left.rows.min(right.rows) < rows / 2,
                left,
                right,
                level,
            })
        })
        .collect()
}

/// The passes of a block nested loop join. A row is known to have no match only if it meets the
/// whole other side at once, so each pass loads the side whose unmatched rows matter.
fn block_passes(preferred: JoinPass) -> Vec<JoinPass> {
    let pass = |join_type, loads_right| JoinPass {
        join_type,
        loads_right,
    };

    match preferred.join_type {
        JoinType::Inner => vec![preferred],
        JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => {
            vec![pass(preferred.join_type, false)]
        }
        JoinType::Right | JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => {
            vec![pass(preferred.join_type, true)]
        }
        JoinType::Full => vec![pass(JoinType::Left, false), pass(JoinType::RightAnti, true)],
    }
}

impl GraceJoin {
    /// Starts the next in-memory join. The previous one must have been dropped, to free its memory.
    async fn next_part(mut self) -> Result<Option<(SendableRecordBatchStream, Self)>> {
        while let Some(task) = self.tasks.pop() {
            let part = match task {
                Task::Pair(pair) => self.join_pair(pair).await?,
                Task::Blocks(blocks) => self.join_block(blocks).await?,
            };
            if let Some(part) = part {
                return Ok(Some((part, self)));
            }
        }
        Ok(None)
    }

    /// Joins a pair if one of its buckets fits in memory, and otherwise adds smaller tasks.
    async fn join_pair(&mut self, pair: BucketPair) -> Result<Option<SendableRecordBatchStream>> {
        let pass = JoinPass {
            join_type: self.definition.join_type,
            loads_right: pair.right.bytes < pair.left.bytes,
        };
        let (build, probe) = pair.sides(pass);

        let mut build = self.spiller.read(build)?;
        let rows = BuildRows::load(&mut build, &self.spiller.context, self.min_bytes).await?;
        if rows.is_complete {
            return self.join_in_memory(pass, rows, probe).map(Some);
        }
        drop((rows, build));

        if pair.has_shrunk {
            let (spiller, definition) = (&self.spiller, &self.definition);
            let level = pair.level + 1;
            let (left, right) = (spiller.read(&pair.left)?, spiller.read(&pair.right)?);
            let left = spiller
                .partition(left, &definition.left_keys, level)
                .await?;
            let right = spiller
                .partition(right, &definition.right_keys, level)
                .await?;
            self.tasks.extend(pair_buckets(left, right, level));
            return Ok(None);
        }

        for pass in block_passes(pass) {
            let (build, probe) = pair.sides(pass);
            self.tasks.push(Task::Blocks(BlockJoin {
                pass,
                build: self.spiller.read(build)?,
                probe: probe.clone(),
            }));
        }
        Ok(None)
    }

    async fn join_block(
        &mut self,
        mut blocks: BlockJoin,
    ) -> Result<Option<SendableRecordBatchStream>> {
        let context = &self.spiller.context;
        let rows = BuildRows::load(&mut blocks.build, context, self.min_bytes).await?;
        if rows.is_empty() {
            return Ok(None);
        }

        let is_last = rows.is_complete;
        let part = self.join_in_memory(blocks.pass, rows, &blocks.probe)?;
        if !is_last {
            self.tasks.push(Task::Blocks(blocks));
        }
        Ok(Some(part))
    }

    fn join_in_memory(
        &self,
        pass: JoinPass,
        build: BuildRows,
        probe: &Bucket,
    ) -> Result<SendableRecordBatchStream> {
        let (build, memory) = build.into_parts();
        let (build, probe) = (stream_plan(build), stream_plan(self.spiller.read(probe)?));
        let join = if pass.loads_right {
            self.definition.plan(pass, probe, build)?
        } else {
            self.definition.plan(pass, build, probe)?
        };

        let output = self.output.clone();
        let batches = join.execute(0, unlimited_context(&self.spiller.context))?;
        let batches = memory
            .hold_for(batches)
            .map(move |batch| output.convert(batch?, pass));
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&self.output.schema),
            batches,
        )))
    }
}

/// Converts the result of a pass to that of the whole join.
#[derive(Clone)]
struct JoinOutput {
    definition: Arc<JoinDefinition>,
    /// The schema of the join, followed by the row number if it keeps its order.
    schema: SchemaRef,
    drops_null_keys: bool,
}

impl JoinOutput {
    fn convert(&self, mut batch: RecordBatch, pass: JoinPass) -> Result<RecordBatch> {
        let definition = &self.definition;
        if self.drops_null_keys {
            let keys = evaluate_expressions_to_arrays(&definition.left_keys, &batch)?;
            batch = filter_record_batch(&batch, &is_not_null(keys[0].as_ref())?)?;
        }

        let rows = batch.num_rows();
        let mut columns: Vec<ArrayRef> = Vec::new();
        if definition.join_type == JoinType::Full && pass.join_type == JoinType::RightAnti {
            let left = definition.left.schema();
            for field in left.fields() {
                columns.push(new_null_array(field.data_type(), rows));
            }
        }
        columns.extend_from_slice(batch.columns());

        // Only a mark can follow the last column of the right input.
        let marks = usize::from(pass.join_type == JoinType::RightMark);
        let row_numbers = definition
            .keeps_order
            .then(|| columns.remove(columns.len() - 1 - marks));

        if let Some(projection) = &definition.projection {
            let projected = projection.iter().map(|index| Arc::clone(&columns[*index]));
            columns = projected.collect();
        }
        columns.extend(row_numbers);
        Ok(batch_of(Arc::clone(&self.schema), columns, rows)?)
    }
}
