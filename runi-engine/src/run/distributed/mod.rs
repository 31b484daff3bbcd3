//! Runs a pipeline on executors. See ADR 0116.
//!
//! The process that runs the scenario is the *driver*. It compares datasets, opens sources and sinks,
//! and commits, exactly as in a local run. But instead of pushing rows through a tree, it submits
//! jobs, and reads their receipts.
//!
//! ```text
//! placement   which trees must stay on the driver
//! serial      which stages cannot be parallel, for `runi compile`
//! recipe      what an executor needs to compile the same pipeline
//! access      which store settings and secrets it gets
//! replica     the pipeline on an executor
//! driver      the jobs of a tree, and what the driver does with their receipts
//! job         the description and the plan of a job
//! task        what a task does: reads splits or rows, and pushes them through the tree
//! keys        the shuffles that find duplicate keys
//! outputs     where a task puts its rows: parts of sinks, or segments
//! segments    rows in the shared staging area
//! broadcast   the staged values that every process loads in full
//! failure     how the error of a task reaches the driver
//! summary     what the run record says about stages and executors
//! ```
//!
//! A task changes nothing that outlives it, except for files under new names. Everything else is in
//! its receipt, of which the driver gets exactly one. So tasks can be retried at any time.

mod access;
mod broadcast;
mod driver;
mod failure;
mod job;
mod keys;
mod outputs;
mod placement;
mod recipe;
mod replica;
mod segments;
mod serial;
mod summary;
mod task;

pub(super) use driver::{DistributedRun, TreeJobs};
pub(super) use failure::{FailureReport, query_failure};
pub(super) use outputs::{Channel, PartMeasure, SinkSlot, TaskState};
pub(super) use placement::Placement;
pub(super) use recipe::SourceRecipe;
pub use replica::{ExecutorStorage, serve_executor};
pub use runi_ballista::{DriverOptions, ExecutorInfo, ExecutorOptions, JoinObserver, JoinToken};
pub(super) use segments::{Segment, SegmentWriter, StagedFeed, read as read_segments};
pub use serial::{Bottleneck, SerialStage, serial_stages};

use crate::error::EngineError;
use runi_ballista::Driver;
use runi_io::secret::SecretOrigins;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// How the runs of an [`ExecutorPool`] use it.
#[derive(Debug, Clone, Default)]
pub struct PoolOptions {
    /// The number of executors that the first run waits for. More can join at any time.
    pub executors: usize,
    /// A directory or an object store URL for intermediate data, which all executors can reach. The
    /// default is a directory in the workspace.
    pub staging: Option<String>,
    /// The stored bytes that a task reads. By default, each slot gets about four tasks of 8 to
    /// 128 MiB.
    pub split_bytes: Option<u64>,
    /// The object store settings of the environment. Values may be secret references.
    pub stores: BTreeMap<String, String>,
    /// Where these references are resolved. Executors only get the values that a run needs.
    pub store_secrets: SecretOrigins,
}

/// The executors of one command, which all of its runs share. Dropping it makes them exit.
#[derive(Debug)]
pub struct ExecutorPool {
    driver: Driver,
    options: PoolOptions,
    /// Whether [`PoolOptions::executors`] have joined at some time.
    was_complete: AtomicBool,
    was_needed: AtomicBool,
}

impl ExecutorPool {
    /// Starts the scheduler. It does not wait for executors.
    ///
    /// # Errors
    /// If threads cannot be started, or the listener cannot be used.
    pub fn start(driver: DriverOptions, options: PoolOptions) -> Result<Self, EngineError> {
        Ok(Self {
            driver: Driver::start(driver)?,
            options,
            was_complete: AtomicBool::new(false),
            was_needed: AtomicBool::new(false),
        })
    }

    /// The executors that are connected now.
    #[must_use]
    pub fn executors(&self) -> Vec<ExecutorInfo> {
        self.driver.executors()
    }

    /// Whether a run has asked for executors. Until then, none has to be started.
    #[must_use]
    pub fn was_needed(&self) -> bool {
        self.was_needed.load(Relaxed)
    }

    /// Whether all expected executors have joined at some time. From then on, a run only needs one.
    #[must_use]
    pub fn was_complete(&self) -> bool {
        self.was_complete.load(Relaxed)
    }

    /// Declares that missing executors will not join. A run that would wait for them fails at once,
    /// with this `reason`.
    pub fn stop_waiting(&self, reason: String) {
        self.driver.stop_waiting(reason);
    }

    /// Makes all executors exit, as dropping the pool does.
    pub fn dismiss(&self) {
        self.driver.dismiss();
    }

    /// Returns at least one executor. Only the first run waits for all of them.
    ///
    /// # Errors
    /// After the join timeout, or once `interrupt` is set.
    pub fn wait_for_executors(
        &self,
        interrupt: &AtomicBool,
    ) -> Result<Vec<ExecutorInfo>, EngineError> {
        self.was_needed.store(true, Relaxed);
        let expected = if self.was_complete() {
            1
        } else {
            self.options.executors.max(1)
        };

        let executors = self.driver.wait_for_executors(expected, interrupt)?;
        self.was_complete.store(true, Relaxed);
        Ok(executors)
    }
}
