//! The build side of a nested loop join, which is rescanned if it does not fit in memory.

use super::wrapped::ExecOverride;
use datafusion::common::{Result, resources_datafusion_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Wraps the build side of a nested loop join, and controls whether it may be rescanned.
#[derive(Debug)]
pub struct LoadedInput {
    /// Whether the join's result stays correct after a rescan. If not, a rescan is an error.
    pub can_repeat: bool,
    was_read: AtomicBool,
}

impl LoadedInput {
    pub fn new(can_repeat: bool) -> Self {
        Self {
            can_repeat,
            was_read: AtomicBool::new(false),
        }
    }
}

/// A clone wraps a different input, which has not been read yet.
impl Clone for LoadedInput {
    fn clone(&self) -> Self {
        Self::new(self.can_repeat)
    }
}

impl ExecOverride for LoadedInput {
    const NAME: &'static str = "LoadedInput";

    fn execute(
        &self,
        input: &Arc<dyn ExecutionPlan>,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        if !self.was_read.swap(true, Ordering::Relaxed) {
            return input.execute(partition, context);
        }
        if !self.can_repeat {
            return Err(resources_datafusion_err!(
                "a join without an equal key does not fit into memory"
            ));
        }
        // Many operators can run only once.
        reset_plan_states(Arc::clone(input))?.execute(partition, context)
    }
}
