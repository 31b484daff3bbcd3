//! Executes the due runs of one scenario in order, with retries.

use super::plan::{PlannedRun, Planner, Requester, depends_on_load_order};
use super::scheduler::JobPool;
use super::speculative::SpeculativeRun;
use super::{BackfillNotice, FreshScenario, RequestedScenario};
use crate::error::EngineError;
use crate::run::{
    BatchEvent, InputProgress, RunOptions, RunOutcome, catch_up, fail_run, run, run_observed,
};
use crate::status::InputVersions;
use runi_http::RetryPolicy;
use runi_io::commit::OutputLocks;
use runi_io::dataset::Resolution;
use runi_io::{ErrorCategory, StorageError};
use runi_model::interval::{Interval, Period};
use runi_model::ir::{Pipeline, RowRoute, SinkNode, WriteMode};
use runi_model::record::{NotRun, NotRunReason, NotWritten, RunStatus};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::thread::Scope;
use std::time::{Duration, Instant};

/// For a run whose outputs are locked by another run.
const LOCK_RETRY: RetryPolicy =
    RetryPolicy::exponential(Duration::from_secs(2)).max_delay(Duration::from_secs(32));

/// For a merge that another writer has overtaken.
const CONFLICT_RETRY: RetryPolicy = RetryPolicy::exponential(Duration::from_millis(100))
    .max_delay(Duration::from_secs(10))
    .max_attempts(12);

/// A [`RunnerEvent`](super::RunnerEvent) that can be sent to another thread.
pub(super) enum Report {
    Fresh(FreshScenario),
    Notice(BackfillNotice),
    Due(PlannedRun),
    Started(Arc<InputProgress>),
    Finished {
        outcome: Box<RunOutcome>,
        retry_in: Option<Duration>,
    },
    NotRun(NotRun),
}

/// A run that has failed, or that depends on one that has.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    /// `None` affects all intervals.
    period: Option<Period>,
    /// The slug and the interval of the failed run.
    after: String,
}

/// What all scenarios of a command have in common.
pub(super) struct Shared<'a> {
    pub(super) planner: &'a Planner<'a>,
    /// For each run, in bytes.
    pub(super) memory_limit: usize,
    pub(super) jobs: JobPool,
    /// The failed run after which no other may start.
    pub(super) stopped_after: OnceLock<String>,
}

/// What has happened before the first attempt of a run.
enum HeadStart<'scope> {
    /// Planning has observed the inputs.
    Observed(InputVersions),
    /// The attempt has started ahead of its turn.
    Speculative(SpeculativeRun<'scope>),
    /// The attempt has timed out during planning, or while it waited for a lock.
    Failed(EngineError),
}

/// A scenario that is ready, and for which the scheduler holds one job.
#[derive(Clone)]
pub(super) struct ScenarioRun<'a> {
    pub(super) scenario: &'a RequestedScenario<'a>,
    pub(super) shared: &'a Shared<'a>,
    pub(super) upstream_failures: Vec<Failure>,
}

impl ScenarioRun<'_> {
    /// Plans the scenario and runs what is due. Returns what its readers must not build on.
    pub(super) fn execute(&self, report: &mut dyn FnMut(Report)) -> Vec<Failure> {
        let pipeline = self.scenario.pipeline;
        let mut failures = Vec::new();

        // Planning reads the datasets, which is only worth it for naming the intervals.
        let stop = self.stop_reason();
        if pipeline.interval.is_none() || stop == Some(NotRunReason::Interrupted) {
            let blocked = self.blocked_by(None, &mut failures);
            if let Some(reason) = blocked.or(stop) {
                report(self.not_run(None, reason));
                return failures;
            }
        }

        // If planning times out, that is the first attempt of the first run.
        let planner = self.shared.planner;
        let (plan, timeout) = match planner.plan_with_timeout(self.scenario) {
            Ok(plan) => (plan, None),
            Err(EngineError::TimedOut { after }) => {
                let error = || EngineError::TimedOut { after };
                (
                    planner.plan_without_state(self.scenario, error()),
                    Some(error()),
                )
            }
            Err(_) => {
                report(self.not_run(None, NotRunReason::Interrupted));
                return failures;
            }
        };
        for notice in plan.notices {
            report(Report::Notice(notice));
        }

        let (mut due, mut fresh) = (Vec::new(), Vec::new());
        for planned in plan.runs {
            match self.blocked_by(planned.interval, &mut failures) {
                Some(reason) => report(self.not_run(planned.interval, reason)),
                None if planned.is_due() => due.push(planned),
                None => fresh.push(planned.interval),
            }
        }
        if !fresh.is_empty() {
            report(Report::Fresh(FreshScenario {
                scenario: pipeline.scenario.clone(),
                slug: pipeline.slug.clone(),
                intervals: fresh.into_iter().flatten().collect(),
            }));
        }

        if !due.is_empty() {
            let observed = plan.inputs.map(HeadStart::Observed);
            let head_start = timeout.map(HeadStart::Failed).or(observed);
            failures.extend(self.run_in_order(&due, head_start, report));
        }
        failures
    }

    /// While one interval runs, free jobs compute the rows of the next ones. `head_start` applies
    /// to the first run.
    fn run_in_order(
        &self,
        due: &[PlannedRun],
        mut head_start: Option<HeadStart<'static>>,
        report: &mut dyn FnMut(Report),
    ) -> Vec<Failure> {
        let mut failures = Vec::new();
        let mut base = RunOptions {
            memory_limit: self.shared.memory_limit,
            resolution: self.scenario.resolution,
            // Only runs that commit in order may share a lock.
            output_locks: OutputLocks::default(),
            ..self.shared.planner.options.clone()
        };

        std::thread::scope(|scope| {
            let mut ahead: VecDeque<SpeculativeRun<'_>> = VecDeque::new();
            let mut unresolved: Option<NotRunReason> = None;

            for (index, planned) in due.iter().enumerate() {
                if let Some(reason) = unresolved.clone().or_else(|| self.stop_reason()) {
                    ahead.clear();
                    report(self.not_run(planned.interval, reason));
                    continue;
                }

                let own = ahead.pop_front().map(SpeculativeRun::without_job);
                while let Some(next) = due.get(index + 1 + ahead.len())
                    && let Some(speculative) = self.speculate(scope, next, &base)
                {
                    ahead.push_back(speculative);
                }

                report(Report::Due(planned.clone()));
                let (pipeline, options) = self.bind(planned, &base);
                let own = own.map(HeadStart::Speculative).or(head_start.take());
                let status = with_retries(&pipeline, own, &options, report);

                let resolution = std::mem::take(&mut base.resolution);
                // A failed reload keeps the earlier rows, on which the other runs can build. But if
                // the order of loads matters, the reload before it may have overwritten them.
                let is_needed = planned.requester == Requester::User
                    || pipeline.sinks.iter().any(depends_on_load_order);
                if status == RunStatus::Failed && is_needed {
                    let mut failure = self.fail(planned.interval);
                    // The other intervals must not be added to the rows that were to be deleted.
                    if resolution == Resolution::FullRefresh {
                        let after = failure.after.clone();
                        unresolved = Some(NotRunReason::UpstreamFailed { after });
                        failure.period = None;
                    }
                    failures.push(failure);
                }
            }
        });
        failures
    }

    /// Starts an interval ahead of its turn, if a job is free and its rows do not depend on what the
    /// earlier intervals commit.
    fn speculate<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        planned: &PlannedRun,
        base: &RunOptions,
    ) -> Option<SpeculativeRun<'scope>> {
        // Each run needs the tombstones of the one before it.
        let pipeline = self.scenario.pipeline;
        let has_tombstones = pipeline.sinks.iter().any(SinkNode::writes_tombstones);
        if base.resolution != Resolution::Strict || pipeline.reads_previous() || has_tombstones {
            return None;
        }

        let job = self.shared.jobs.try_take()?;
        let (pipeline, options) = self.bind(planned, base);
        SpeculativeRun::start(scope, pipeline.into_owned(), options, job)
    }

    fn bind(&self, planned: &PlannedRun, base: &RunOptions) -> (Cow<'_, Pipeline>, RunOptions) {
        let pipeline = self.scenario.pipeline;
        let bound = match planned.interval {
            Some(interval) => Cow::Owned(pipeline.during(interval)),
            None => Cow::Borrowed(pipeline),
        };
        let options = RunOptions {
            force: base.force && planned.requester == Requester::User,
            rewrites: planned.rewrites,
            ..base.clone()
        };
        (bound, options)
    }

    /// Stops the command, unless it keeps going.
    fn fail(&self, interval: Option<Interval>) -> Failure {
        let slug = &self.scenario.pipeline.slug;
        let after = match interval {
            Some(interval) => format!("{slug} {interval}"),
            None => slug.clone(),
        };

        if !self.shared.planner.request.keep_going {
            self.shared.stopped_after.get_or_init(|| after.clone());
        }
        Failure {
            period: self.period(interval),
            after,
        }
    }

    fn period(&self, interval: Option<Interval>) -> Option<Period> {
        interval.map(|interval| interval.period(self.scenario.pipeline.zone()))
    }

    /// Finds an upstream failure that overlaps `interval`, and passes it on to `failures`. If a
    /// later interval reads the missing rows too, it runs now, and becomes stale once they arrive.
    fn blocked_by(
        &self,
        interval: Option<Interval>,
        failures: &mut Vec<Failure>,
    ) -> Option<NotRunReason> {
        let period = self.period(interval);
        let failure = self.upstream_failures.iter().find(|failure| {
            let both = failure.period.zip(period);
            both.is_none_or(|(written, read)| written.overlaps(read))
        })?;

        let after = failure.after.clone();
        failures.push(Failure {
            period,
            after: after.clone(),
        });
        Some(NotRunReason::UpstreamFailed { after })
    }

    fn stop_reason(&self) -> Option<NotRunReason> {
        let Shared {
            planner,
            stopped_after,
            ..
        } = self.shared;

        match stopped_after.get().cloned() {
            Some(after) => Some(NotRunReason::Stopped { after }),
            None if planner.options.interrupt.load(Relaxed) => Some(NotRunReason::Interrupted),
            None => None,
        }
    }

    fn not_run(&self, interval: Option<Interval>, reason: NotRunReason) -> Report {
        let pipeline = self.scenario.pipeline;
        Report::NotRun(NotRun {
            scenario: pipeline.scenario.clone(),
            slug: pipeline.slug.clone(),
            interval: interval.map(|interval| interval.to_string()),
            reason,
        })
    }
}

/// Runs a pipeline, retrying transient failures.
fn with_retries(
    pipeline: &Pipeline,
    mut head_start: Option<HeadStart<'_>>,
    options: &RunOptions,
    report: &mut dyn FnMut(Report),
) -> RunStatus {
    let mut failures = 0;
    let mut lock_backoff = LOCK_RETRY.backoff();
    let mut conflict_backoff = CONFLICT_RETRY.backoff();
    let mut waiting_since: Option<Instant> = None;

    loop {
        // The holder of a lock may never release it.
        let lock_timeout = pipeline.timeout.filter(|after| {
            waiting_since.is_some_and(|since| since.elapsed() >= Duration::from_millis(after.ms))
        });
        let timed_out =
            lock_timeout.map(|after| HeadStart::Failed(EngineError::TimedOut { after }));

        let outcome = attempt(pipeline, head_start.take().or(timed_out), options, report);
        let status = outcome.record.status;
        let is_locked = matches!(
            outcome.error,
            Some(EngineError::Storage(StorageError::Busy { .. }))
        );
        let retry_in = if options.waits && is_locked {
            waiting_since.get_or_insert_with(Instant::now);
            Some(lock_backoff.next_delay())
        } else if is_merge_conflict(pipeline, &outcome) {
            waiting_since = None;
            conflict_backoff.next().map(with_jitter)
        } else {
            waiting_since = None;
            failures += 1;
            retry_delay(pipeline, &outcome, failures - 1)
        };

        let outcome = Box::new(outcome);
        report(Report::Finished { outcome, retry_in });
        let Some(wait) = retry_in else {
            return status;
        };

        let start = Instant::now();
        while start.elapsed() < wait && !options.interrupt.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(20));
        }
        if options.interrupt.load(Relaxed) {
            return status;
        }
    }
}

/// Returns the outcome, which for a stream is that of its last batch.
fn attempt(
    pipeline: &Pipeline,
    head_start: Option<HeadStart<'_>>,
    options: &RunOptions,
    report: &mut dyn FnMut(Report),
) -> RunOutcome {
    let has_failed = matches!(head_start, Some(HeadStart::Failed(_)));
    if pipeline.stream.is_some() && options.recorded && !has_failed {
        return catch_up(pipeline, options, &mut |event| {
            report(match event {
                BatchEvent::Started(progress) => Report::Started(progress),
                BatchEvent::Committed(outcome) => Report::Finished {
                    outcome,
                    retry_in: None,
                },
            });
        });
    }

    let progress = match &head_start {
        Some(HeadStart::Speculative(speculative)) => Arc::clone(&speculative.progress),
        _ => Arc::new(InputProgress::for_new_run()),
    };
    report(Report::Started(Arc::clone(&progress)));

    let options = &RunOptions {
        progress,
        ..options.clone()
    };
    match head_start {
        Some(HeadStart::Observed(inputs)) => run_observed(pipeline, options, inputs),
        Some(HeadStart::Speculative(speculative)) => {
            let finished = speculative.finish(&options.interrupt);
            finished.unwrap_or_else(|| run(pipeline, options))
        }
        Some(HeadStart::Failed(error)) => fail_run(pipeline, options, error),
        None => run(pipeline, options),
    }
}

/// Whether the run has only failed because other writers have overtaken its merges into Delta tables,
/// and repeating it would not duplicate the rows of its other sinks.
fn is_merge_conflict(pipeline: &Pipeline, outcome: &RunOutcome) -> bool {
    let is_conflict = matches!(
        outcome.error,
        Some(EngineError::Storage(StorageError::Conflict { .. }))
    );
    let is_repeatable = |sink: &SinkNode| {
        !sink.location.only_appends()
            && (sink.route == RowRoute::Invalid
                || sink.mode != WriteMode::Append
                || pipeline.has_checkpoints())
    };
    let is_merge = |name: &String| {
        let mut sinks = pipeline.sinks.iter();
        sinks.any(|it| it.name == *name && it.mode.is_upsert() && it.location.format.is_versioned())
    };

    let unwritten = outcome.record.unwritten.iter();
    let mut failed = unwritten.filter(|output| output.reason != NotWritten::Unchanged);
    is_conflict
        && failed.all(|output| {
            matches!(output.reason, NotWritten::Conflict { .. }) && is_merge(&output.name)
        })
        && pipeline.sinks.iter().all(is_repeatable)
}

/// Between half and all of `delay`, so that the writers in a conflict do not collide again.
fn with_jitter(delay: Duration) -> Duration {
    let [random, ..] = uuid::Uuid::new_v4().into_bytes();
    delay.mul_f64(0.5 + f64::from(random) / 510.0)
}

/// The delay before a failed run is retried. `None` if the retries are exhausted or the error is
/// permanent.
fn retry_delay(pipeline: &Pipeline, outcome: &RunOutcome, failures: u32) -> Option<Duration> {
    let retry = pipeline.retry.filter(|retry| failures < retry.times)?;
    // A lost slice is never restarted.
    let is_transient = outcome.error.as_ref().is_some_and(|error| {
        error.category() == ErrorCategory::Environment
            && !error.is_permanent()
            && !matches!(error, EngineError::SliceLost { .. })
    });
    if !is_transient {
        return None;
    }

    RetryPolicy::exponential(Duration::from_millis(retry.backoff.ms))
        .backoff()
        .nth(failures.min(16) as usize)
}
