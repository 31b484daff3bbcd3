//! Runs several pipelines in the order of their dependencies, and accounts for each of them.
//!
//! The order follows from the paths that the pipelines read and write, so no workspace is needed.
//! The caller of [`run_all`] renders its events.

mod backfill;
mod order;
mod promotion;
mod speculative;

pub use backfill::{BackfillError, BackfillNotice, BackfillPlanner, IntervalRange, IntervalSpan};
pub use promotion::{EnvironmentKeys, PromotionError, PromotionPlan, PromotionRequest};

use crate::error::EngineError;
use crate::run::{InputProgress, RunOptions, RunOutcome, catch_up, run};
use order::PipelineOrder;
use runi_http::RetryPolicy;
use runi_io::{ErrorCategory, StorageError};
use runi_model::ir::Pipeline;
use runi_model::record::{NotRun, NotRunReason, RunStatus};
use speculative::SpeculativeRun;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The progress of [`run_all`].
#[derive(Debug)]
pub enum RunnerEvent<'a> {
    /// A run starts. `progress` is updated until the run ends.
    Started {
        pipeline: &'a Pipeline,
        progress: &'a Arc<InputProgress>,
    },
    /// The last started run succeeded or failed.
    Finished(&'a RunOutcome),
    /// The last run failed transiently, and will be retried after `wait`.
    Waiting {
        pipeline: &'a Pipeline,
        wait: Duration,
    },
    /// The pipeline will not start.
    NotRun(&'a NotRun),
    /// The last run succeeded, but [`BackfillPlanner::run`] could not mark its interval as
    /// complete.
    MarkerFailed {
        slug: &'a str,
        error: &'a EngineError,
    },
}

/// The result of [`run_all`]. Each pipeline is either in `runs` or in `not_run`.
#[derive(Debug, Default)]
pub struct RunnerSummary {
    /// In the order of execution. A stream has one for each batch.
    pub runs: Vec<RunOutcome>,
    pub not_run: Vec<NotRun>,
}

impl RunnerSummary {
    /// The category of the failure, or `None` if everything succeeded.
    #[must_use]
    pub fn category(&self) -> Option<ErrorCategory> {
        if self
            .runs
            .iter()
            .any(|run| run.record.status == RunStatus::Interrupted)
            || self
                .not_run
                .iter()
                .any(|not_run| not_run.reason == NotRunReason::Interrupted)
        {
            return Some(ErrorCategory::Interrupted);
        }

        let error = self
            .runs
            .iter()
            .find_map(|run| run.error.as_ref().or(run.log_error.as_ref()));
        // A failed threshold or assertion fails a run without an error.
        let failed = || {
            self.runs
                .iter()
                .any(|run| run.record.status == RunStatus::Failed)
                .then_some(ErrorCategory::Data)
        };
        error.map(EngineError::category).or_else(failed)
    }
}

/// Runs all pipelines in dependency order.
///
/// When a run fails, its downstream pipelines are skipped; unrelated ones only run with
/// `keep_going`. Setting `options.interrupt` stops the current run and starts no other.
/// `options.progress` is ignored, because each run has its own.
///
/// With `options.jobs` above 1, later runs execute concurrently. They still commit and report
/// events in order, so the outputs are the same as with one job.
///
/// # Errors
///
/// If the pipelines form a dependency cycle.
pub fn run_all(
    pipelines: &[Pipeline],
    options: &RunOptions,
    keep_going: bool,
    on_event: &mut dyn FnMut(RunnerEvent<'_>),
) -> Result<RunnerSummary, EngineError> {
    let order = PipelineOrder::new(pipelines)?;
    let mut summary = RunnerSummary::default();
    let mut blocked: BTreeMap<usize, NotRunReason> = BTreeMap::new();
    let mut stopped: Option<NotRunReason> = None;

    std::thread::scope(|scope| {
        let mut speculative: BTreeMap<usize, SpeculativeRun<'_>> = BTreeMap::new();
        for (at, pipeline) in order.pipelines.iter().enumerate() {
            let own = speculative.remove(&at);
            let interrupted = || {
                options
                    .interrupt
                    .load(Relaxed)
                    .then_some(NotRunReason::Interrupted)
            };
            if let Some(reason) = blocked
                .remove(&at)
                .or_else(|| stopped.clone())
                .or_else(interrupted)
            {
                if matches!(reason, NotRunReason::UpstreamFailed { .. }) {
                    for reader in order.readers(at) {
                        blocked.entry(reader).or_insert_with(|| reason.clone());
                    }
                }
                let not_run = NotRun {
                    scenario: pipeline.scenario.clone(),
                    slug: pipeline.slug.clone(),
                    interval: pipeline.during.clone(),
                    reason,
                };
                on_event(RunnerEvent::NotRun(&not_run));
                summary.not_run.push(not_run);
                continue;
            }

            for (next, pipeline) in order
                .pipelines
                .iter()
                .enumerate()
                .skip(at + 1)
                .take(options.jobs.saturating_sub(1))
            {
                if pipeline.stream.is_none()
                    && !speculative.contains_key(&next)
                    && !blocked.contains_key(&next)
                    && order.can_start(next, at)
                {
                    speculative.extend(
                        SpeculativeRun::start(scope, pipeline, options).map(|run| (next, run)),
                    );
                }
            }

            let outcome = with_retries(pipeline, own, options, on_event, &mut summary.runs);
            if outcome.record.status == RunStatus::Failed {
                let after = match &pipeline.during {
                    Some(interval) => format!("{} {interval}", pipeline.slug),
                    None => pipeline.slug.clone(),
                };
                for reader in order.readers(at) {
                    blocked
                        .entry(reader)
                        .or_insert_with(|| NotRunReason::UpstreamFailed {
                            after: after.clone(),
                        });
                }
                if !keep_going {
                    stopped = Some(NotRunReason::Stopped {
                        after: after.clone(),
                    });
                }
            }
            summary.runs.push(outcome);
        }
    });

    Ok(summary)
}

/// Runs a pipeline, retrying transient failures. `speculative` is the first attempt, if it has
/// already started. `batches` receives a stream's outcomes other than the last.
fn with_retries(
    pipeline: &Pipeline,
    mut speculative: Option<SpeculativeRun<'_>>,
    options: &RunOptions,
    on_event: &mut dyn FnMut(RunnerEvent<'_>),
    batches: &mut Vec<RunOutcome>,
) -> RunOutcome {
    let mut failures = 0;
    let mut lock_backoff = LOCK_RETRY.backoff();

    loop {
        let outcome = if pipeline.stream.is_some() && options.recorded {
            catch_up(pipeline, options, on_event, batches)
        } else {
            let progress = speculative.as_ref().map_or_else(
                || Arc::new(InputProgress::for_new_run()),
                |speculative| Arc::clone(&speculative.progress),
            );
            on_event(RunnerEvent::Started {
                pipeline,
                progress: &progress,
            });
            let outcome = speculative
                .take()
                .and_then(|speculative| speculative.finish(&options.interrupt));
            let outcome = outcome.unwrap_or_else(|| {
                run(
                    pipeline,
                    &RunOptions {
                        progress,
                        ..options.clone()
                    },
                )
            });
            on_event(RunnerEvent::Finished(&outcome));
            outcome
        };

        let wait = if options.waits
            && matches!(
                outcome.error,
                Some(EngineError::Storage(StorageError::Busy { .. }))
            ) {
            lock_backoff.next_delay()
        } else {
            let Some(wait) = retry_delay(pipeline, &outcome, failures) else {
                return outcome;
            };
            failures += 1;
            wait
        };

        on_event(RunnerEvent::Waiting { pipeline, wait });
        let start = Instant::now();
        while start.elapsed() < wait && !options.interrupt.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(20));
        }
        if options.interrupt.load(Relaxed) {
            return outcome;
        }
    }
}

/// For a run whose outputs are locked by another run.
const LOCK_RETRY: RetryPolicy =
    RetryPolicy::exponential(Duration::from_secs(2)).max_delay(Duration::from_secs(32));

/// The delay before a failed run is retried. `None` if the retries are exhausted or the error is
/// permanent.
fn retry_delay(pipeline: &Pipeline, outcome: &RunOutcome, failures: u32) -> Option<Duration> {
    let retry = pipeline.retry.filter(|retry| failures < retry.times)?;
    // A lost slice is never restarted.
    let is_transient = outcome.error.as_ref().is_some_and(|error| {
        error.category() == ErrorCategory::Environment
            && !matches!(error, EngineError::SliceLost { .. })
    });
    if !is_transient {
        return None;
    }

    RetryPolicy::exponential(Duration::from_millis(retry.backoff.ms))
        .backoff()
        .nth(failures.min(16) as usize)
}
