//! Runs one job on the executors, and checks that each of its tasks has exactly one receipt.

use super::DistributedRun;
use crate::error::EngineError;
use crate::run::distributed::failure::{FailureReport, PartialWork};
use crate::run::distributed::job::{JobSpec, Plan, Work};
use crate::run::distributed::outputs::SinkSlot;
use crate::run::distributed::task::TaskReceipt;
use crate::run::receipt::decode_receipts;
use datafusion::physical_plan::ExecutionPlanProperties;
use runi_ballista::{DistributedError, RunActivity};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How often a job checks for signals, and updates the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl DistributedRun {
    /// Runs a job, and returns the receipt of each task, in order. `query` is the plan of its
    /// `select`, if it has one.
    pub(super) async fn execute(
        &self,
        name: &str,
        job: &JobSpec,
        query: Option<&Plan>,
    ) -> Result<Vec<TaskReceipt>, JobFailure> {
        let plan = job.work.plan(query.cloned(), None)?;
        let tasks = plan.output_partitioning().partition_count();
        let document =
            serde_json::to_vec(job).map_err(EngineError::context("cannot plan a job"))?;

        let result = tokio::select! {
            result = self.run.execute(name, document, plan) => result,
            error = self.watch(&job.work) => return Err(error.into()),
        };
        self.report_progress();

        if !matches!(result, Ok(_) | Err(DistributedError::Task(_))) {
            self.is_broken.store(true, Relaxed);
        }
        let batches = result.map_err(JobFailure::from)?;
        let receipts = batches.iter().map(decode_receipts::<TaskReceipt>);
        let receipts = receipts.collect::<Result<Vec<_>, _>>()?.concat();

        let numbers = receipts.iter().map(|receipt| receipt.counts.split());
        if !numbers.eq(0..tasks as u64) {
            let found = receipts.len();
            let reason = format!("expected one receipt for each of {tasks} tasks, found {found}");
            return Err(EngineError::bug("cannot account for the rows", reason).into());
        }
        Ok(receipts)
    }

    /// Whether `work` is no longer needed. A failed run still commits its quarantine if it can.
    pub(super) fn should_stop(&self, work: &Work) -> Result<bool, EngineError> {
        let has_failed = self.context.should_stop()?;
        match work {
            Work::SinkTasks {
                slot: SinkSlot::Quarantine(_),
                ..
            } => Ok(self.is_broken.load(Relaxed)),
            _ => Ok(has_failed),
        }
    }

    /// Updates the progress until `work` has to stop.
    async fn watch(&self, work: &Work) -> EngineError {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.report_progress();
            match self.should_stop(work) {
                Ok(false) => {}
                Ok(true) => return EngineError::Interrupted,
                Err(error) => return error,
            }
        }
    }

    fn report_progress(&self) {
        let read = |it: &RunActivity| (it.records.values().sum::<u64>(), it.tasks());
        let (records, tasks) = self.run.with_activity(read);

        let reported = self.reported_records.fetch_max(records, Relaxed);
        self.progress
            .advance(records.saturating_sub(reported), (0, 0));
        self.progress.set_tasks(tasks);

        let counts = |it: &RunActivity| it.counters.values().cloned().collect();
        self.progress
            .set_executor_counts(self.run.with_activity(counts));
    }
}

/// The error of a job, with what its failed task had done.
pub(super) struct JobFailure {
    pub(super) error: EngineError,
    pub(super) partial_work: Option<PartialWork>,
}

impl From<EngineError> for JobFailure {
    fn from(error: EngineError) -> Self {
        Self {
            error,
            partial_work: None,
        }
    }
}

impl From<DistributedError> for JobFailure {
    fn from(error: DistributedError) -> Self {
        let DistributedError::Task(details) = error else {
            return EngineError::from(error).into();
        };

        match FailureReport::decode(&details) {
            Ok(mut report) => Self {
                partial_work: report.partial_work.take(),
                error: report.into(),
            },
            Err(error) => error.into(),
        }
    }
}
