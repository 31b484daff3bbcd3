//! Sorts with a limit that spill to disk if their rows do not fit in memory.
//!
//! DataFusion keeps the best rows of each partition in a heap, which cannot spill. So its input ends
//! early when the pool refuses more memory. An external sort then takes the rows of the heap and the
//! rest of the input. No estimate is involved, and a heap that fits keeps its dynamic filter.

use super::handover::Handover;
use super::node_rule::RewrittenNode;
use super::pool::with_pool;
use super::wrapped::{ExecOverride, WrapperExec};
use crate::compact::compact;
use arrow::array::RecordBatch;
use datafusion::common::tree_node::Transformed;
use datafusion::common::utils::memory::get_record_batch_memory_size;
use datafusion::common::{Result, internal_err};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::limit::LimitStream;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, replace_children_if_necessary};
use futures::stream::{self, BoxStream, Fuse};
use futures::{StreamExt, TryStreamExt};
use runi_model::lock;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::Poll;

type Batches = BoxStream<'static, Result<RecordBatch>>;

/// A heap copies its rows when it compacts or emits them, and does not reserve memory for that.
const HEAP_COPIES: usize = 2;

/// Lets sorts with a limit spill. It must run after every rule that rewrites sorts.
pub(super) fn spill_top_k(plan: Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> {
    Ok(if plan.is::<SortExec>() && plan.fetch().is_some() {
        Transformed::yes(WrapperExec::wrap(plan, SpillingTopK))
    } else {
        Transformed::no(plan)
    })
}

#[derive(Debug, Clone)]
struct SpillingTopK;

impl ExecOverride for SpillingTopK {
    const NAME: &'static str = "SpillingTopK";
    const KEEPS_STATISTICS: bool = true;

    fn execute(
        &self,
        plan: &Arc<dyn ExecutionPlan>,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let Some(sort) = plan.downcast_ref::<SortExec>() else {
            return internal_err!("a top-k wrapper has no sort");
        };

        // A small heap holds about one batch, which an external sort needs too. So it only gives way
        // when the whole pool is full.
        let is_large = sort.fetch() > Some(context.session_config().batch_size());

        let input = sort.input().execute(partition, Arc::clone(&context))?;
        let top_k = TopKPartition {
            sort: sort.clone(),
            index: partition,
            input: Arc::new(Mutex::new(input.fuse())),
            pool: Arc::new(HeapPool::new(context.memory_pool(), is_large)),
            context,
        };

        let batches = stream::once(top_k.run()).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            plan.schema(),
            batches,
        )))
    }
}

struct TopKPartition {
    sort: SortExec,
    index: usize,
    /// The heap reads the first part, and the external sort the rest.
    input: Arc<Mutex<Fuse<SendableRecordBatchStream>>>,
    pool: Arc<HeapPool>,
    context: Arc<TaskContext>,
}

impl TopKPartition {
    async fn run(self) -> Result<Batches> {
        let mut heap = self.start_heap()?.fuse();

        // The first batch arrives only when the heap has stopped reading.
        let first = heap.next().await.transpose()?;
        let kept_bytes = first.as_ref().map_or(0, get_record_batch_memory_size);
        let best = stream::iter(first.map(Ok)).chain(heap).boxed();
        if self.pool.is_exhausted() {
            // Only the emitted rows are left, and each of their slices reports all of them.
            let reservation = &self.pool.reservation;
            reservation.resize(kept_bytes.min(reservation.size()));
            self.sort_externally(best)
        } else {
            Ok(best)
        }
    }

    /// Returns the best of the rows that arrive until the pool is exhausted.
    fn start_heap(&self) -> Result<SendableRecordBatchStream> {
        let (input, pool) = (Arc::clone(&self.input), Arc::clone(&self.pool));
        let head = stream::poll_fn(move |task| {
            if pool.is_exhausted() {
                return Poll::Ready(None);
            }
            lock(&input).poll_next_unpin(task)
        });

        let pool: Arc<HeapPool> = Arc::clone(&self.pool);
        let context = with_pool(&self.context, pool);
        execute_sort(self.sort.clone(), self.index, head.boxed(), context)
    }

    /// Returns the best rows among `best` and the rest of the input.
    fn sort_externally(self, best: Batches) -> Result<Batches> {
        let Self {
            sort,
            index,
            input,
            pool,
            context,
        } = self;

        // These batches are slices of one large batch, which stays reserved until the last is copied.
        let best = best.map(move |batch| -> Result<RecordBatch> {
            let _reserved = &pool;
            Ok(compact(batch?)?)
        });
        let rest = stream::poll_fn(move |task| lock(&input).poll_next_unpin(task));
        let rows = best.chain(rest).boxed();
        let sorted = execute_sort(sort.with_fetch(None), index, rows, context)?;

        let metrics = BaselineMetrics::new(&ExecutionPlanMetricsSet::new(), index);
        Ok(LimitStream::new(sorted, 0, sort.fetch(), metrics).boxed())
    }
}

/// Executes one partition of `sort`, with `rows` in place of its input.
fn execute_sort(
    sort: SortExec,
    partition: usize,
    rows: Batches,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let (handover, input) = Handover::replace(sort.input());
    let rows = RecordBatchStreamAdapter::new(input.schema(), rows);
    handover.send(partition, Box::pin(rows));

    replace_children_if_necessary(Arc::new(sort), vec![input])?.execute(partition, context)
}

/// The pool of one heap. It grants every request, and records whether the run's pool would have.
#[derive(Debug)]
struct HeapPool {
    reservation: MemoryReservation,
    is_exhausted: AtomicBool,
}

impl HeapPool {
    fn new(run_pool: &Arc<dyn MemoryPool>, can_spill: bool) -> Self {
        let consumer = MemoryConsumer::new("TopK").with_can_spill(can_spill);
        Self {
            reservation: consumer.register(run_pool),
            is_exhausted: AtomicBool::new(false),
        }
    }

    fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Relaxed)
    }
}

impl fmt::Display for HeapPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl MemoryPool for HeapPool {
    fn name(&self) -> &str {
        "top-k"
    }

    fn grow(&self, _: &MemoryReservation, additional: usize) {
        self.reservation.grow(HEAP_COPIES * additional);
    }

    fn shrink(&self, _: &MemoryReservation, shrink: usize) {
        // The rows outlive the heap until the external sort has read them.
        if !self.is_exhausted() {
            self.reservation.shrink(HEAP_COPIES * shrink);
        }
    }

    fn try_grow(&self, _: &MemoryReservation, additional: usize) -> Result<()> {
        if self.reservation.try_grow(HEAP_COPIES * additional).is_err() {
            self.reservation.grow(HEAP_COPIES * additional);
            self.is_exhausted.store(true, Relaxed);
        }
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.reservation.size()
    }
}
