//! The memory pool of one run, shared by operators that can spill to disk and operators that
//! cannot.
//!
//! Operators that can spill share one half equally. The other half is for operators that cannot
//! spill, such as the one that merges spilled data. Without this reserve, a merge would fail when
//! the other operators use all memory.
//!
//! In a large query, the share of an operator can be smaller than one batch. So an operator that
//! has no memory gets what it needs, if any is left.

use datafusion::common::{Result, resources_datafusion_err};
use datafusion::execution::memory_pool::{
    MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};
use runi_model::lock;
use std::fmt;
use std::sync::Mutex;

#[derive(Debug)]
pub(crate) struct RunPool {
    /// In bytes.
    limit: usize,
    state: Mutex<MemoryPoolState>,
}

#[derive(Debug, Default)]
struct MemoryPoolState {
    /// The number of operators that can spill.
    spilling: usize,
    /// The bytes that all operators use.
    used: usize,
}

impl RunPool {
    /// `limit` is in bytes.
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            state: Mutex::default(),
        }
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
        lock(&self.state).spilling += usize::from(consumer.can_spill());
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        lock(&self.state).spilling -= usize::from(consumer.can_spill());
    }

    fn grow(&self, _: &MemoryReservation, additional: usize) {
        lock(&self.state).used += additional;
    }

    fn shrink(&self, _: &MemoryReservation, shrink: usize) {
        let mut state = lock(&self.state);
        state.used = state.used.saturating_sub(shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let mut state = lock(&self.state);
        let mut left = self.limit.saturating_sub(state.used);
        if reservation.consumer().can_spill() && reservation.size() > 0 {
            let share = self.limit / 2 / state.spilling.max(1);
            left = left.min(share.saturating_sub(reservation.size()));
        }
        if additional > left {
            let name = reservation.consumer().name();
            let limit = self.limit;
            return Err(resources_datafusion_err!(
                "{name} needs {additional} more bytes, but only {left} of {limit} are left"
            ));
        }
        state.used += additional;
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
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn operators_that_spill_leave_memory_for_the_others() {
        let pool: Arc<dyn MemoryPool> = Arc::new(RunPool::new(1000));
        let sort = |name: &str| {
            MemoryConsumer::new(name.to_owned())
                .with_can_spill(true)
                .register(&pool)
        };

        let first = sort("first");
        first.try_grow(400).unwrap();
        first.try_grow(100).unwrap();
        assert!(first.try_grow(1).is_err());

        // Two operators share the half equally.
        let second = sort("second");
        first.free();
        second.try_grow(200).unwrap();
        assert!(second.try_grow(51).is_err());
        second.try_grow(50).unwrap();
        first.try_grow(250).unwrap();

        // An operator that cannot spill gets the other half, but no more.
        let merge = MemoryConsumer::new("merge").register(&pool);
        merge.try_grow(500).unwrap();
        assert!(merge.try_grow(1).is_err());
        assert_eq!(pool.reserved(), 1000);

        // It can also use free memory of the first half.
        drop(first);
        merge.try_grow(250).unwrap();
        assert!(second.try_grow(1).is_err());

        drop((merge, second));
        assert_eq!(pool.reserved(), 0);
    }

    #[test]
    fn an_operator_without_memory_gets_more_than_its_share() {
        let pool: Arc<dyn MemoryPool> = Arc::new(RunPool::new(1000));
        let sorts: Vec<_> = (0..10)
            .map(|_| {
                MemoryConsumer::new("sort")
                    .with_can_spill(true)
                    .register(&pool)
            })
            .collect();
        sorts.iter().for_each(|sort| sort.try_grow(90).unwrap());
        assert!(sorts.iter().all(|sort| sort.try_grow(1).is_err()));
        // It never gets more than what is left.
        let last = MemoryConsumer::new("sort")
            .with_can_spill(true)
            .register(&pool);
        assert!(last.try_grow(101).is_err());
        last.try_grow(100).unwrap();
    }
}
