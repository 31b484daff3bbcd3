//! What executors report about their work. It is for progress and metrics, and never decides a
//! result.

use crate::plan::metrics::{OperatorCounters, OperatorPath};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// An executor that has joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutorInfo {
    /// Such as `executor-1`. A replacement gets a new name.
    pub name: String,
    /// The address from which it has connected.
    pub host: String,
    /// On its own machine.
    pub process_id: u32,
    /// The number of tasks that it runs at the same time.
    pub slots: usize,
    /// The memory of each task in bytes.
    pub task_memory: usize,
    /// The CPU time of its process so far.
    pub cpu_time: Duration,
}

/// The stages and tasks of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunActivity {
    /// The executors that were members at some time during the run, as they were first seen.
    pub executors: Vec<ExecutorInfo>,
    /// In the order of their submission.
    pub stages: Vec<StageInfo>,
    /// In the order in which they have ended. Those that were lost with their executor are missing.
    pub attempts: Vec<TaskAttempt>,
    /// The metrics of the operators of each job, by its name. Each task counts with the first attempt
    /// that has succeeded.
    pub operators: BTreeMap<String, BTreeMap<OperatorPath, OperatorCounters>>,
    /// The source records that each executor has read, including those of repeated tasks.
    pub records: BTreeMap<String, u64>,
    /// The latest [counters](crate::HostedRun::counters) of each executor.
    pub counters: BTreeMap<String, Vec<u8>>,
    /// The executors that were lost during the run.
    pub lost_executors: Vec<String>,
    /// How often a job had to start again from its first stage.
    pub restarted_jobs: usize,
}

/// A set of tasks between two shuffles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StageInfo {
    /// The name of its job.
    pub job: String,
    pub tasks: usize,
    /// The partitions that have succeeded at least once.
    pub completed: BTreeSet<usize>,
}

/// One execution of one partition of a stage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskAttempt {
    /// The index in [`RunActivity::stages`].
    pub stage: usize,
    pub partition: usize,
    pub executor: String,
    pub succeeded: bool,
    /// By the driver's clock.
    pub ended_at: SystemTime,
    pub duration: Duration,
    pub shuffle_bytes_read: u64,
    pub shuffle_bytes_written: u64,
}

impl RunActivity {
    /// The number of completed tasks, and that of all tasks of the jobs that have started.
    #[must_use]
    pub fn tasks(&self) -> (usize, usize) {
        let stages = self.stages.iter();
        stages.fold((0, 0), |(completed, total), stage| {
            (completed + stage.completed.len(), total + stage.tasks)
        })
    }
}
