//! Submits a job to Ballista, and submits it again if Ballista cannot finish it.

use super::activity::StageInfo;
use super::roster::{Health, Loss};
use super::{DriverState, Published};
use crate::control;
use crate::error::DistributedError;
use crate::host::{TaskFailure, find_reason};
use crate::ipc;
use crate::plan::Plan;
use crate::plan::fragments::{self, Fragment};
use crate::plan::stage::ballista_plan;
use crate::plan::subqueries::{NextPlan, next_plan};
use crate::shuffle::error::ShuffleError;
use crate::shuffle::fetch::Fetcher;
use crate::shuffle::read::ShuffleInput;
use crate::transport::ballista_config;
use arrow::array::RecordBatch;
use ballista_core::JobId;
use ballista_core::serde::protobuf::{self, job_status::Status};
use ballista_core::serde::scheduler::PartitionLocation;
use datafusion::prelude::SessionContext;
use futures::TryStreamExt;
use futures::future::Either;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// The maximum number of failed submissions during which no executor was lost.
const MAX_UNEXPLAINED_FAILURES: usize = 3;

/// The maximum number of all failed submissions. A job that crashes its executors must end, too.
const MAX_FAILURES: usize = 10;

/// The maximum number of executors that may be lost during a job, for each one that it had.
const MAX_LOSSES_PER_EXECUTOR: usize = 3 * MAX_LOSSES_PER_TASK;

/// A task that has lost this many executors is assumed to crash or block any other, too. Ballista
/// would retry it forever.
const MAX_LOSSES_PER_TASK: usize = 5;

/// A job has stalled if it leaves a slot unused and runs no task, for the heartbeat timeout plus this
/// long. An executor with a free slot asks for work every second.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

const WATCHDOG_INTERVAL: Duration = Duration::from_millis(200);

const PLANNING: &str = "plan a job";

pub(super) struct Job {
    pub(super) state: Arc<DriverState>,
    pub(super) name: String,
    /// The document of the run.
    pub(super) run: u64,
    pub(super) document: Published,
}

/// Why a submission has no result.
enum Failure {
    /// Another submission may succeed. The reason continues the sentence "… because".
    Retryable(String),
    /// A task keeps losing its executor, but a task of another job may be the cause.
    NeedsIsolation,
    Final(DistributedError),
}

impl Job {
    /// Runs the scalar subqueries of `plan`, and then the plan itself.
    pub(super) async fn execute(self, plan: Plan) -> Result<Vec<RecordBatch>, DistributedError> {
        let failed = || DistributedError::internal(PLANNING);
        let mut stage = control::Stage {
            run: self.run,
            job: self.document.id,
            plan_digest: fragments::digest(&plan).map_err(failed())?,
            ..control::Stage::default()
        };

        let (mut results, mut documents) = (Vec::new(), Vec::new());
        loop {
            let subquery = match next_plan(Arc::clone(&plan), &results).map_err(failed())? {
                NextPlan::Subquery(subquery) => subquery,
                NextPlan::Main(plan) => return self.run_plan(&plan, &stage).await,
            };

            let rows = self.run_plan(&subquery, &stage).await?;
            let encoded = ipc::encode(&subquery.schema(), &rows);
            let encoded = encoded.map_err(DistributedError::internal(PLANNING))?;
            let document = self.state.publish(encoded);

            stage.subqueries.push(document.id);
            documents.push(document);
            results.push(rows);
        }
    }

    async fn run_plan(
        &self,
        plan: &Plan,
        stage: &control::Stage,
    ) -> Result<Vec<RecordBatch>, DistributedError> {
        let fragments = fragments::cut(plan).map_err(DistributedError::internal(PLANNING))?;
        let first = control::Stage {
            number: self.add_stages(&fragments),
            ..stage.clone()
        };
        let plan =
            ballista_plan(&fragments, &first).map_err(DistributedError::internal(PLANNING))?;

        let roster = &self.state.roster;
        let (mut failures, mut unexplained) = (0, 0);
        let mut is_isolated = false;
        loop {
            let _guard = if is_isolated {
                Either::Left(self.state.isolation.write().await)
            } else {
                Either::Right(self.state.isolation.read().await)
            };

            roster.open_job(self.document.id);
            let lost_before = roster.health(self.document.id).lost;
            let reason = match self.submit(Arc::clone(&plan), fragments.len() - 1).await {
                Ok(rows) => return Ok(rows),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Retryable(reason)) => reason,
                Err(Failure::NeedsIsolation) => {
                    is_isolated = true;
                    "its executors keep being lost while they also run other jobs".to_owned()
                }
            };

            failures += 1;
            unexplained += usize::from(roster.health(self.document.id).lost == lost_before);
            if failures == MAX_FAILURES || unexplained == MAX_UNEXPLAINED_FAILURES {
                return Err(DistributedError::JobFailed {
                    attempts: failures,
                    reason,
                });
            }

            tracing::warn!(job = self.name, "starting a job again, because {reason}");
            roster.with_run(self.run, |activity| activity.restarted_jobs += 1);
        }
    }

    /// Adds the stages to the activity of the run, and returns the number of the first.
    fn add_stages(&self, fragments: &[Fragment]) -> u32 {
        self.state.roster.with_run(self.run, |activity| {
            let first = activity.stages.len() as u32;
            activity.stages.extend(fragments.iter().map(|it| StageInfo {
                job: self.name.clone(),
                tasks: it.tasks(),
                completed: BTreeSet::new(),
            }));
            first
        })
    }

    /// Runs a plan for Ballista, and fetches the output of its `last` fragment.
    async fn submit(&self, plan: Plan, last: usize) -> Result<Vec<RecordBatch>, Failure> {
        let session = Arc::new(SessionContext::new_with_config(ballista_config()));
        let (subscriber, updates) = mpsc::channel(16);
        let scheduler = &self.state.scheduler;
        let id = scheduler.submit_physical_plan(&self.name, session, plan, Some(subscriber));
        let id = id.await.map_err(DistributedError::internal("submit a job"));

        let mut submitted = Submitted {
            state: Arc::clone(&self.state),
            id: id.map_err(Failure::Final)?,
            name: self.name.clone(),
            document: self.document.id,
            has_ended: false,
        };
        let files = submitted.wait(updates).await?;

        let fetcher = Fetcher {
            peers: Arc::clone(&self.state.peers),
            own: None,
        };
        let result = ShuffleInput::new(self.state.key.clone(), fetcher, (last, 1), None, files);
        let result = Arc::new(result);
        let rows = Arc::clone(&result).read(0..1).try_collect().await;
        rows.map_err(|error| {
            let failure = result.failure();
            if let Some(port) = failure.as_ref().and_then(ShuffleError::unreachable) {
                self.state.roster.record_unreachable(None, port);
            }
            Failure::Retryable(failure.map_or_else(|| error.to_string(), |it| it.to_string()))
        })
    }
}

/// A job that Ballista has accepted. Dropping it cancels the job.
struct Submitted {
    state: Arc<DriverState>,
    id: JobId,
    name: String,
    document: u64,
    has_ended: bool,
}

impl Submitted {
    /// Waits for the end of the job, and returns the files of its result.
    async fn wait(
        &mut self,
        mut updates: mpsc::Receiver<protobuf::JobStatus>,
    ) -> Result<Vec<PartitionLocation>, Failure> {
        let (submitted_at, before) = (Instant::now(), self.state.roster.health(self.document));

        loop {
            // Ballista drops an update if the channel is full, so the status is also polled.
            let status = tokio::select! {
                Some(update) = updates.recv() => Some(update),
                () = tokio::time::sleep(WATCHDOG_INTERVAL) => {
                    let jobs = &self.state.scheduler.state.task_manager;
                    jobs.get_job_status(&self.id).await.ok().flatten()
                }
            };

            match status.and_then(|status| status.status) {
                Some(Status::Successful(job)) => {
                    self.has_ended = true;
                    let files = job.partition_location.into_iter();
                    return Ok(files.filter_map(|file| file.try_into().ok()).collect());
                }
                Some(Status::Failed(job)) => {
                    self.has_ended = true;
                    return Err(match TaskFailure::find(&job.error, &self.state.key) {
                        Some(details) => Failure::Final(DistributedError::Task(details)),
                        None => {
                            Failure::Retryable(find_reason(&job.error).unwrap_or_else(|| {
                                format!("Ballista reports: {}", job.error.trim())
                            }))
                        }
                    });
                }
                _ => self.check_progress(submitted_at, &before)?,
            }
        }
    }

    fn check_progress(&self, submitted_at: Instant, before: &Health) -> Result<(), Failure> {
        let health = self.state.roster.health(self.document);
        let idle = health
            .idle_since
            .unwrap_or(submitted_at)
            .max(submitted_at)
            .elapsed();

        let lost = health.lost - before.lost;
        let last_loss = health.last_loss.unwrap_or(Loss::Closed);
        if health.task_losses >= MAX_LOSSES_PER_TASK {
            if health.has_shared_losses {
                return Err(Failure::NeedsIsolation);
            }
            return Err(Failure::Final(DistributedError::JobFailed {
                attempts: health.task_losses,
                reason: format!(
                    "the same task of `{}` keeps losing its executor, the last one because \
                     {last_loss}",
                    self.name
                ),
            }));
        }
        if lost > MAX_LOSSES_PER_EXECUTOR * before.members.max(1) {
            return Err(Failure::Final(DistributedError::JobFailed {
                attempts: lost,
                reason: format!("its executors keep being lost, the last one because {last_loss}"),
            }));
        }
        if let (0, Some(reason)) = (health.members, self.state.no_replacement.get()) {
            // A local executor is killed once it is lost, so its exit status may hide the cause.
            let reason = format!("{reason}; the last one was lost because {last_loss}");
            return Err(Failure::Final(DistributedError::NoReplacement(reason)));
        }
        match health.members {
            0 if idle > self.state.join_timeout => {
                Err(Failure::Final(DistributedError::ExecutorsLost {
                    waited: self.state.join_timeout,
                    reason: last_loss.to_string(),
                }))
            }
            // A frozen executor keeps its tasks until it has missed its heartbeats.
            1.. if idle > self.state.heartbeat_timeout + STALL_TIMEOUT => {
                Err(Failure::Retryable("it has stalled".to_owned()))
            }
            _ => Ok(()),
        }
    }
}

impl Drop for Submitted {
    fn drop(&mut self) {
        if !self.has_ended {
            let (scheduler, id) = (self.state.scheduler.clone(), self.id.clone());
            self.state
                .runtime
                .spawn(async move { scheduler.cancel_job(id).await });
        }
    }
}
