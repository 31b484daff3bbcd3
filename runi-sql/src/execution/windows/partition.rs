//! The rows of one window partition, and sequential access to them.

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::{concat, filter, is_not_null, partition};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::execution::spill_file::SpillFile;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr_common::utils::evaluate_expressions_to_arrays;
use datafusion::physical_plan::SpillManager;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;

pub(super) type Batches = BoxStream<'static, Result<RecordBatch>>;

pub(super) struct Partition {
    pub(super) rows: usize,
    pub(super) storage: Storage,
}

pub(super) enum Storage {
    Memory(Vec<RecordBatch>),
    Disk(SpillManager, Arc<dyn SpillFile>),
}

impl Partition {
    /// Starts at the first row. Nothing is read until the stream is polled.
    pub(super) fn read(&self) -> Result<Batches> {
        Ok(match &self.storage {
            Storage::Memory(batches) => stream::iter(batches.clone()).map(Ok).boxed(),
            Storage::Disk(spills, file) => spills
                .read_spill_as_stream_unbuffered(Arc::clone(file), None)?
                .fuse()
                .boxed(),
        })
    }
}

/// Evaluates expressions over a partition, one batch at a time. It only moves forward.
pub(super) struct Cursor {
    batches: Batches,
    exprs: Vec<Arc<dyn PhysicalExpr>>,
    skips_nulls: bool,
    /// The values of the current batch, and their row numbers.
    columns: Vec<ArrayRef>,
    rows: Range<usize>,
}

impl Cursor {
    pub(super) fn new(partition: &Partition, exprs: Vec<Arc<dyn PhysicalExpr>>) -> Result<Self> {
        Ok(Self {
            batches: partition.read()?,
            exprs,
            skips_nulls: false,
            columns: Vec::new(),
            rows: 0..0,
        })
    }

    /// A cursor over one expression. With `skips_nulls`, null values have no row number.
    pub(super) fn of_values(
        partition: &Partition,
        expr: &Arc<dyn PhysicalExpr>,
        skips_nulls: bool,
    ) -> Result<Self> {
        Ok(Self {
            skips_nulls,
            ..Self::new(partition, vec![Arc::clone(expr)])?
        })
    }

    /// The value of the first expression.
    pub(super) async fn value(&mut self, row: usize) -> Result<ScalarValue> {
        let index = self.seek(row).await?;
        match self.columns.first() {
            Some(values) => ScalarValue::try_from_array(values, index),
            None => internal_err!("a cursor has no expression"),
        }
    }

    /// The values of the first of `rows` that are in the same batch, and their number.
    pub(super) async fn slice(&mut self, rows: Range<usize>) -> Result<(Vec<ArrayRef>, usize)> {
        let index = self.seek(rows.start).await?;
        let length = rows.end.min(self.rows.end) - rows.start;
        let columns = self
            .columns
            .iter()
            .map(|column| column.slice(index, length));
        Ok((columns.collect(), length))
    }

    /// The first row after the current batch.
    pub(super) fn batch_end(&self) -> usize {
        self.rows.end
    }

    /// Loads the batch that contains `row`, and returns the index of the row in it.
    async fn seek(&mut self, row: usize) -> Result<usize> {
        while row >= self.rows.end {
            let Some(batch) = self.batches.try_next().await? else {
                return internal_err!("a window frame ends after its partition");
            };
            self.columns = evaluate_expressions_to_arrays(&self.exprs, &batch)?;

            let mut length = batch.num_rows();
            if self.skips_nulls
                && let Some(values) = self.columns.first_mut()
            {
                let is_valid = is_not_null(values.as_ref())?;
                *values = filter(values.as_ref(), &is_valid)?;
                length = values.len();
            }
            self.rows = self.rows.end..self.rows.end + length;
        }

        match row.checked_sub(self.rows.start) {
            Some(index) => Ok(index),
            None => internal_err!("a window frame moves backward"),
        }
    }
}

/// Finds the rows of consecutive batches whose key differs from that of the row before.
pub(super) struct KeyChanges {
    keys: Vec<Arc<dyn PhysicalExpr>>,
    /// The key of the last row so far.
    last: Option<Vec<ArrayRef>>,
}

impl KeyChanges {
    pub(super) fn new(keys: Vec<Arc<dyn PhysicalExpr>>) -> Self {
        Self { keys, last: None }
    }

    /// Returns indices into `batch`. The first row of the first batch counts as a change.
    pub(super) fn find(&mut self, batch: &RecordBatch) -> Result<Vec<usize>> {
        let Some(last_row) = batch.num_rows().checked_sub(1) else {
            return Ok(Vec::new());
        };
        let keys = evaluate_expressions_to_arrays(&self.keys, batch)?;
        let last = keys.iter().map(|key| key.slice(last_row, 1)).collect();
        let previous = self.last.replace(last);

        let mut changes = key_starts(&keys)?;
        if let Some(previous) = previous {
            let mut pair = Vec::with_capacity(keys.len());
            for (before, key) in previous.iter().zip(&keys) {
                let first = key.slice(0, 1);
                pair.push(concat(&[before.as_ref(), first.as_ref()])?);
            }
            if key_starts(&pair)?.len() == 1 {
                changes.retain(|row| *row > 0);
            }
        }
        Ok(changes)
    }
}

/// The first row of each run of equal keys.
fn key_starts(keys: &[ArrayRef]) -> Result<Vec<usize>> {
    if keys.is_empty() {
        return Ok(vec![0]);
    }
    let runs = partition(keys)?.ranges();
    Ok(runs.into_iter().map(|run| run.start).collect())
}
