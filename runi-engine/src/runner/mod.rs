//! Runs several pipelines in the order of their dependencies, and accounts for each of them.
//!
//! The order follows from the paths that the pipelines read and write, so no workspace is needed.
//! The caller of [`run_all`] renders its events.

mod backfill;
mod early;
mod order;

pub use backfill::{BackfillError, BackfillNotice, BackfillPlanner, IntervalRange, IntervalSpan};

use crate::error::EngineError;
use crate::run::{InputProgress, RunOptions, RunOutcome, catch_up, run};
use early::EarlyRun;
use order::PipelineOrder;
use runi_http::RetryPolicy;
use runi_io::{ErrorCategory, StorageError};
use runi_model::ir::Pipeline;
use runi_model::record::{NotRun, NotRunReason, RunStatus};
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
    /// The last run failed for a reason that may go away, and starts again after this time.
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

/// Each pipeline is either in `runs` or in `not_run`.
#[derive(Debug, Default)]
pub struct RunnerSummary {
    /// In the order of execution. A stream has one for each batch.
    pub runs: Vec<RunOutcome>,
    pub not_run: Vec<NotRun>,
}

impl RunnerSummary {
    /// `None` when everything succeeded.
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

/// Runs all pipelines in the order of their dependencies.
///
/// When a run fails, the pipelines that depend on it do not start. With `keep_going`, all others
/// do. Setting `options.interrupt` stops the current run and starts no other. `options.progress` is
/// ignored because each run has its own.
///
/// With several `options.jobs`, the next runs compute their rows early. They still publish, and
/// report events, one after the other, so the outputs are the same as with one job.
///
/// # Errors
/// When the pipelines read each other's output in a cycle.
pub fn run_all(
    pipelines: &[Pipeline],
    options: &RunOptions,
    keep_going: bool,
    on_event: &mut dyn FnMut(RunnerEvent<'_>),
) -> Result<RunnerSummary, EngineError> {
    let order = PipelineOrder::of(pipelines)?;
    let mut summary = RunnerSummary::default();
    let mut blocked: BTreeMap<usize, NotRunReason> = BTreeMap::new();
    let mut stopped: Option<NotRunReason> = None;

    std::thread::scope(|scope| {
        let mut early: BTreeMap<usize, EarlyRun<'_>> = BTreeMap::new();
        for (at, pipeline) in order.pipelines.iter().enumerate() {
            let own = early.remove(&at);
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
                    order.readers(at).for_each(|reader| {
                        _ = blocked.entry(reader).or_insert_with(|| reason.clone())
                    });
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
                    && !early.contains_key(&next)
                    && !blocked.contains_key(&next)
                    && order.can_start(next, at)
                {
                    early.extend(EarlyRun::start(scope, pipeline, options).map(|run| (next, run)));
                }
            }

            let outcome = with_retries(pipeline, own, options, on_event, &mut summary.runs);
            if outcome.record.status == RunStatus::Failed {
                let after = &pipeline
                    .during
                    .iter()
                    .fold(pipeline.slug.clone(), |slug, interval| {
                        format!("{slug} {interval}")
                    });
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

/// Runs a pipeline until it succeeds, or another attempt would not help. `early` is its first
/// attempt, if this has started already. `batches` gets the outcomes of a stream before its last
/// one.
fn with_retries(
    pipeline: &Pipeline,
    mut early: Option<EarlyRun<'_>>,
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
            let progress = early.as_ref().map_or_else(
                || Arc::new(InputProgress::of_new_run()),
                |early| Arc::clone(&early.progress),
            );
            on_event(RunnerEvent::Started {
                pipeline,
                progress: &progress,
            });
            let outcome = early
                .take()
                .and_then(|early| early.finish(&options.interrupt));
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
            let Some(wait) = next_attempt(pipeline, &outcome, failures) else {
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

/// How long to wait before a failed run starts again. `None` if it does not: errors in the data
/// would only come again.
fn next_attempt(pipeline: &Pipeline, outcome: &RunOutcome, failures: u32) -> Option<Duration> {
    let retry = pipeline.retry.filter(|retry| failures < retry.times)?;
    // Nobody starts the slice of a step again.
    let may_go_away = outcome.error.as_ref().is_some_and(|error| {
        error.category() == ErrorCategory::Environment
            && !matches!(error, EngineError::SliceLost { .. })
    });
    if !may_go_away {
        return None;
    }

    RetryPolicy::exponential(Duration::from_millis(retry.backoff.ms))
        .backoff()
        .nth(failures.min(16) as usize)
}
