//! The memory pool of one run, and the parallelism that its limit allows.
//!
//! The pool cannot take memory back, so it keeps some free for the operators that start later. The
//! more urgent a request is, the further it may fill the pool:
//!
//! | Request | Fills the pool up to |
//! |---|---|
//! | an operator that can spill, beyond its fair share | 3/5 |
//! | an operator that can spill, within its fair share | 3/4 |
//! | a join; all joins together get at most half of the pool | 3/4 |
//! | an operator that cannot spill, or has too little to spill | the limit |
//! | an aggregate that reads its spill files back | the limit |

use datafusion::common::{Result, resources_datafusion_err};
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{
    MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};
use datafusion::execution::runtime_env::RuntimeEnv;
use runi_model::lock;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

const MIB: usize = 1 << 20;

/// The memory that one partition of a query needs for its batches and merges.
const PARTITION_MEMORY: usize = 64 * MIB;

const JOIN_CONSUMER: &str = "JoinBuildSide";

/// A part of the names of all consumers of DataFusion's aggregates.
const AGGREGATE_CONSUMER: &str = "AggregateStream";

/// How a memory limit is divided among the partitions of a query.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PartitionBudget {
    pub(crate) partitions: usize,
    /// The bytes that each sort sets aside to merge its rows before it spills them.
    pub(crate) sort_reservation: usize,
    /// The maximum number of spill files in one merge. Without a bound, the first merge would take
    /// all memory.
    pub(crate) merge_fan_in: usize,
}

impl PartitionBudget {
    /// Uses at most `workers` partitions. `limit` is in bytes.
    pub(crate) fn new(limit: usize, workers: usize) -> Self {
        let partitions = workers.clamp(1, (limit / PARTITION_MEMORY).max(1));
        let share = limit / partitions;
        Self {
            partitions,
            sort_reservation: (share / 32).min(10 * MIB),
            merge_fan_in: (share / (32 * MIB)).max(8),
        }
    }
}

/// A reservation for the build side of a join. A join cannot spill once it has built its hash table,
/// so the pool limits all joins together.
pub(super) fn join_reservation(pool: &Arc<dyn MemoryPool>) -> MemoryReservation {
    MemoryConsumer::new(JOIN_CONSUMER).register(pool)
}

fn is_join(reservation: &MemoryReservation) -> bool {
    reservation.consumer().name() == JOIN_CONSUMER
}

/// A copy of `context` whose operators reserve their memory in `pool`.
pub(super) fn with_pool(context: &TaskContext, pool: Arc<dyn MemoryPool>) -> Arc<TaskContext> {
    let mut runtime = RuntimeEnv::clone(&context.runtime_env());
    runtime.memory_pool = pool;

    Arc::new(TaskContext::new(
        context.task_id(),
        context.session_id(),
        context.session_config().clone(),
        context.scalar_functions().clone(),
        context.higher_order_functions().clone(),
        context.aggregate_functions().clone(),
        context.window_functions().clone(),
        Arc::new(runtime),
    ))
}

#[derive(Debug)]
pub(crate) struct RunPool {
    /// In bytes.
    limit: usize,
    state: Mutex<MemoryPoolState>,
}

#[derive(Debug, Default)]
struct MemoryPoolState {
    /// The number of operators that can spill, other than joins.
    spilling: usize,
    /// The bytes that all operators use.
    used: usize,
    /// The part of `used` that belongs to joins.
    used_by_joins: usize,
    /// The bytes of all reservations of each aggregate, by the ID of its consumer.
    used_by_aggregates: HashMap<usize, usize>,
}

impl MemoryPoolState {
    fn add(&mut self, reservation: &MemoryReservation, bytes: usize) {
        self.used += bytes;
        if is_join(reservation) {
            self.used_by_joins += bytes;
        }
        if let Some(used) = self
            .used_by_aggregates
            .get_mut(&reservation.consumer().id())
        {
            *used += bytes;
        }
    }

    fn subtract(&mut self, reservation: &MemoryReservation, bytes: usize) {
        self.used = self.used.saturating_sub(bytes);
        if is_join(reservation) {
            self.used_by_joins = self.used_by_joins.saturating_sub(bytes);
        }
        if let Some(used) = self
            .used_by_aggregates
            .get_mut(&reservation.consumer().id())
        {
            *used = used.saturating_sub(bytes);
        }
    }

    /// Whether a refusal makes the operator spill, rather than fail.
    ///
    /// An aggregate cannot spill again while it reads its spill files back. DataFusion does not
    /// report this phase, but only then does the aggregate have a second reservation, for the merge.
    fn can_spill(&self, reservation: &MemoryReservation) -> bool {
        let consumer = reservation.consumer();
        let used = self.used_by_aggregates.get(&consumer.id());
        let is_merging = used.is_some_and(|used| *used > reservation.size());
        consumer.can_spill() && reservation.size() > 0 && !is_merging
    }
}

impl RunPool {
    /// `limit` is in bytes.
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            state: Mutex::default(),
        }
    }

    /// The bytes by which `reservation` may grow.
    fn available(&self, state: &MemoryPoolState, reservation: &MemoryReservation) -> usize {
        let free_below = |level: usize| level.saturating_sub(state.used);
        let room_within = |size: usize| size.saturating_sub(reservation.size());

        // Spilling less than this would only create many tiny files.
        let minimum = room_within((self.limit / 64).min(4 * MIB)).min(free_below(self.limit));
        let shared = free_below(self.limit / 4 * 3);
        if is_join(reservation) {
            let for_joins = (self.limit / 2).saturating_sub(state.used_by_joins);
            return for_joins.min(shared).max(minimum);
        }

        if !state.can_spill(reservation) {
            return free_below(self.limit);
        }
        let fair_share = room_within(self.limit / 2 / state.spilling.max(1)).min(shared);
        free_below(self.limit / 5 * 3).max(fair_share).max(minimum)
    }
}

impl fmt::Display for RunPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({} bytes)", self.name(), self.limit)
    }
}

impl MemoryPool for RunPool {
    fn name(&self) -> &str {
        "run"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        let mut state = lock(&self.state);
        state.spilling += usize::from(consumer.can_spill());
        if consumer.name().contains(AGGREGATE_CONSUMER) {
            state.used_by_aggregates.insert(consumer.id(), 0);
        }
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        let mut state = lock(&self.state);
        state.spilling -= usize::from(consumer.can_spill());
        state.used_by_aggregates.remove(&consumer.id());
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        lock(&self.state).add(reservation, additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        lock(&self.state).subtract(reservation, shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let mut state = lock(&self.state);
        let left = self.available(&state, reservation);
        if additional > left {
            let name = reservation.consumer().name();
            let limit = self.limit;
            return Err(resources_datafusion_err!(
                "{name} needs {additional} more bytes, but only {left} of {limit} are left"
            ));
        }

        state.add(reservation, additional);
        Ok(())
    }

    fn reserved(&self) -> usize {
        lock(&self.state).used
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool() -> Arc<dyn MemoryPool> {
        Arc::new(RunPool::new(1000))
    }

    fn sort(pool: &Arc<dyn MemoryPool>) -> MemoryReservation {
        MemoryConsumer::new("sort")
            .with_can_spill(true)
            .register(pool)
    }

    /// Grows a reservation until the pool refuses, and returns its size.
    fn fill(reservation: &MemoryReservation) -> usize {
        while reservation.try_grow(1).is_ok() {}
        reservation.size()
    }

    #[test]
    fn free_memory_is_usable_but_later_operators_do_not_starve() {
        let pool = pool();
        let sorts = [sort(&pool), sort(&pool), sort(&pool), sort(&pool)];
        let merge = MemoryConsumer::new("merge").register(&pool);

        // All free memory, a fair share, the rest of the shared memory, and the minimum.
        assert_eq!(sorts.each_ref().map(fill), [600, 125, 25, 15]);
        assert_eq!(fill(&merge), 235);

        drop((sorts, merge));
        assert_eq!(pool.reserved(), 0);
    }

    #[test]
    fn joins_leave_half_of_the_memory_to_other_operators() {
        let pool = pool();
        let (first, second) = (join_reservation(&pool), join_reservation(&pool));

        first.try_grow(400).unwrap();
        assert_eq!(fill(&second), 100);
        assert_eq!(fill(&sort(&pool)), 250);

        drop(first);
        assert_eq!(fill(&second), 500);
    }

    #[test]
    fn an_operator_without_memory_gets_more_than_its_share() {
        let pool = pool();
        let sorts: Vec<_> = (0..10).map(|_| sort(&pool)).collect();
        sorts.iter().for_each(|sort| sort.try_grow(90).unwrap());
        assert!(sorts.iter().all(|sort| sort.try_grow(1).is_err()));

        // It never gets more than what is left.
        let last = sort(&pool);
        assert!(last.try_grow(101).is_err());
        last.try_grow(100).unwrap();
    }

    #[test]
    fn an_aggregate_may_fill_the_pool_only_while_it_merges() {
        let pool = pool();
        let groups = MemoryConsumer::new("FinalHashAggregateStream[0]")
            .with_can_spill(true)
            .register(&pool);
        assert_eq!(fill(&groups), 600);

        groups.free();
        let merge = groups.new_empty();
        assert_eq!(fill(&merge), 600);
        assert_eq!(fill(&groups), 400);
    }

    #[test]
    fn the_memory_limit_bounds_the_partitions() {
        for (limit, workers, partitions) in [
            (16 * MIB, 1, 1),
            (16 * MIB, 32, 1),
            (256 * MIB, 32, 4),
            (2048 * MIB, 32, 32),
        ] {
            assert_eq!(PartitionBudget::new(limit, workers).partitions, partitions);
        }
    }
}
