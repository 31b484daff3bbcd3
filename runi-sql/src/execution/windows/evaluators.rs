//! Computes a window function over a replayed partition, one batch of rows at a time.

use super::frames::{Frames, Peers};
use super::functions::{Function, FunctionKind, NthValue, Ranking};
use super::partition::{Cursor, Partition};
use arrow::array::{Array, ArrayRef, Float64Array, UInt64Array};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::Accumulator;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use std::ops::Range;
use std::sync::Arc;

/// Accumulators and results up to this many bytes need no reservation, so that a `sum` does not
/// fail because other operators have filled the pool.
const MAX_UNRESERVED_BYTES: usize = 1024;

pub(super) enum Evaluator {
    Ranking(Box<RankingEvaluator>),
    Aggregate(Box<AggregateEvaluator>),
    NthValue(Box<NthValueEvaluator>),
}

impl Evaluator {
    /// `reservation` accounts for aggregates that keep values, such as `median`.
    pub(super) fn new(
        function: &Function,
        partition: &Partition,
        reservation: MemoryReservation,
    ) -> Result<Self> {
        let frames = || Frames::new(&function.frame, &function.order_by, partition);
        Ok(match &function.kind {
            FunctionKind::Ranking(ranking) => Self::Ranking(Box::new(RankingEvaluator {
                ranking: *ranking,
                peers: Peers::new(&function.order_by, partition)?,
                partition_rows: partition.rows,
            })),
            FunctionKind::Aggregate {
                aggregate,
                is_sliding,
            } => Self::Aggregate(Box::new(AggregateEvaluator::new(
                aggregate,
                *is_sliding,
                frames()?,
                partition,
                reservation,
            )?)),
            FunctionKind::NthValue(nth) => {
                Self::NthValue(Box::new(NthValueEvaluator::new(nth, frames()?, partition)?))
            }
        })
    }

    /// The results for `rows`, which must not be empty, and must follow those of the previous call.
    pub(super) async fn evaluate(&mut self, rows: Range<usize>) -> Result<ArrayRef> {
        match self {
            Self::Ranking(evaluator) => evaluator.evaluate(rows).await,
            Self::Aggregate(evaluator) => evaluator.evaluate(rows).await,
            Self::NthValue(evaluator) => evaluator.evaluate(rows).await,
        }
    }
}

pub(super) struct RankingEvaluator {
    ranking: Ranking,
    peers: Peers,
    partition_rows: usize,
}

impl RankingEvaluator {
    async fn evaluate(&mut self, rows: Range<usize>) -> Result<ArrayRef> {
        let total = self.partition_rows;
        let uses_peers = !matches!(self.ranking, Ranking::RowNumber | Ranking::Ntile(_));

        let mut counts = Vec::with_capacity(rows.len());
        for row in rows {
            if uses_peers {
                self.peers.advance(row).await?;
            }
            counts.push(match self.ranking {
                Ranking::RowNumber => row + 1,
                Ranking::Ntile(buckets) => bucket(row, total, buckets),
                Ranking::Rank => self.peers.rows.start + 1,
                Ranking::DenseRank => self.peers.number,
                Ranking::PercentRank => self.peers.rows.start,
                Ranking::CumeDist => self.peers.rows.end,
            });
        }

        let divisor = match self.ranking {
            Ranking::PercentRank => total.saturating_sub(1).max(1),
            Ranking::CumeDist => total,
            _ => {
                let numbers = counts.into_iter().map(|count| count as u64);
                return Ok(Arc::new(UInt64Array::from_iter_values(numbers)));
            }
        };
        let shares = counts.iter().map(|count| *count as f64 / divisor as f64);
        Ok(Arc::new(Float64Array::from_iter_values(shares)))
    }
}

/// The `ntile` of a row. If the rows cannot be divided evenly, the first buckets get one more.
fn bucket(row: usize, rows: usize, buckets: usize) -> usize {
    let (size, large_buckets) = (rows / buckets, rows % buckets);
    match row.checked_sub(large_buckets * (size + 1)) {
        Some(later_row) => large_buckets + later_row / size + 1,
        None => row / (size + 1) + 1,
    }
}

/// Adds the rows that enter the frame to an accumulator, and retracts those that leave it.
pub(super) struct AggregateEvaluator {
    frames: Frames,
    entering: Cursor,
    leaving: Cursor,
    accumulator: Box<dyn Accumulator>,
    reservation: MemoryReservation,
    /// The rows in the accumulator, and their result.
    frame: Range<usize>,
    result: ScalarValue,
    empty_result: ScalarValue,
}

impl AggregateEvaluator {
    fn new(
        aggregate: &AggregateFunctionExpr,
        is_sliding: bool,
        frames: Frames,
        partition: &Partition,
        reservation: MemoryReservation,
    ) -> Result<Self> {
        let accumulator = if is_sliding {
            aggregate.create_sliding_accumulator()?
        } else {
            aggregate.create_accumulator()?
        };
        let empty_result = aggregate.default_value(aggregate.field().data_type())?;

        Ok(Self {
            frames,
            entering: Cursor::new(partition, aggregate.expressions())?,
            leaving: Cursor::new(partition, aggregate.expressions())?,
            accumulator,
            reservation,
            frame: 0..0,
            result: empty_result.clone(),
            empty_result,
        })
    }

    async fn evaluate(&mut self, rows: Range<usize>) -> Result<ArrayRef> {
        // Each result of `array_agg` or `string_agg` can be as large as the partition.
        let output = self.reservation.new_empty();
        if self.frames.is_constant() {
            self.advance(rows.start).await?;
            reserve_copies(&output, &self.result, rows.len())?;
            return self.result.to_array_of_size(rows.len());
        }

        let mut results = Vec::with_capacity(rows.len());
        for row in rows {
            self.advance(row).await?;
            reserve_copies(&output, &self.result, 1)?;
            results.push(self.result.clone());
        }
        ScalarValue::iter_to_array(results)
    }

    async fn advance(&mut self, row: usize) -> Result<()> {
        let frame = self.frames.of(row).await?;
        if frame == self.frame {
            return Ok(());
        }

        while self.frame.end < frame.end {
            let (args, rows) = self.entering.slice(self.frame.end..frame.end).await?;
            self.accumulator.update_batch(&args)?;
            self.frame.end += rows;

            // Some accumulators visit all their values to compute their size.
            if self.frame.end == self.entering.batch_end() {
                let bytes = self.accumulator.size().saturating_sub(MAX_UNRESERVED_BYTES);
                self.reservation.try_resize(bytes)?;
            }
        }
        while self.frame.start < frame.start {
            let (args, rows) = self.leaving.slice(self.frame.start..frame.start).await?;
            self.accumulator.retract_batch(&args)?;
            self.frame.start += rows;
        }

        self.result = if frame.is_empty() {
            self.empty_result.clone()
        } else {
            self.accumulator.evaluate()?
        };
        Ok(())
    }
}

fn reserve_copies(output: &MemoryReservation, value: &ScalarValue, copies: usize) -> Result<()> {
    let bytes = value.size();
    if bytes > MAX_UNRESERVED_BYTES {
        output.try_grow(bytes.saturating_mul(copies))?;
    }
    Ok(())
}

pub(super) struct NthValueEvaluator {
    nth: NthValue,
    frames: Frames,
    values: Cursor,
    /// With `ignore nulls`, these convert the edges of a frame to positions among the other values.
    counters: Option<(ValueCounter, ValueCounter)>,
}

impl NthValueEvaluator {
    fn new(nth: &NthValue, frames: Frames, partition: &Partition) -> Result<Self> {
        let counter = || -> Result<ValueCounter> {
            Ok(ValueCounter {
                cursor: Cursor::of_values(partition, &nth.value, false)?,
                rows: 0,
                nulls: 0,
            })
        };
        let counters = if nth.ignores_nulls {
            Some((counter()?, counter()?))
        } else {
            None
        };

        Ok(Self {
            nth: nth.clone(),
            frames,
            values: Cursor::of_values(partition, &nth.value, nth.ignores_nulls)?,
            counters,
        })
    }

    async fn evaluate(&mut self, rows: Range<usize>) -> Result<ArrayRef> {
        if self.frames.is_constant() {
            return self.value(rows.start).await?.to_array_of_size(rows.len());
        }

        let mut results = Vec::with_capacity(rows.len());
        for row in rows {
            results.push(self.value(row).await?);
        }
        ScalarValue::iter_to_array(results)
    }

    async fn value(&mut self, row: usize) -> Result<ScalarValue> {
        let mut frame = self.frames.of(row).await?;
        if let Some((start, end)) = &mut self.counters {
            frame.start = start.values_before(frame.start).await?;
            frame.end = end.values_before(frame.end).await?;
        }

        let distance = usize::try_from(self.nth.position.unsigned_abs()).unwrap_or(usize::MAX);
        if distance > frame.len() {
            return Ok(self.nth.default.clone());
        }
        let position = if self.nth.position > 0 {
            frame.start + distance - 1
        } else {
            frame.end - distance
        };
        self.values.value(position).await
    }
}

/// Counts the values that are not null. It only moves forward.
struct ValueCounter {
    cursor: Cursor,
    rows: usize,
    nulls: usize,
}

impl ValueCounter {
    async fn values_before(&mut self, row: usize) -> Result<usize> {
        while self.rows < row {
            let (values, rows) = self.cursor.slice(self.rows..row).await?;
            self.nulls += values
                .first()
                .map_or(0, |values| values.logical_null_count());
            self.rows += rows;
        }
        Ok(self.rows - self.nulls)
    }
}
