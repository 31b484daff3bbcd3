//! Starts ready scenarios while jobs are free, and passes their events to the caller's thread.

use super::plan::Planner;
use super::queue::ReadyQueue;
use super::scenario::{Failure, Report, ScenarioRun, Shared};
use super::speculative::STACK_SIZE;
use super::{RequestedScenario, RunnerEvent, RunnerSummary};
use crate::run::{RunOptions, RunOutcome};
use runi_io::run_log::{RunLog, SkippedIntervals};
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::lock;
use runi_model::record::{NotRun, NotRunReason};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, OnceLock};
use std::thread::Scope;

/// The least memory for one run, in bytes. With a smaller budget, fewer jobs run.
const MIN_MEMORY: usize = 16_000_000;

/// Counts the runs that may still start.
#[derive(Debug)]
pub(super) struct JobPool(Mutex<usize>);

/// The permission to execute one run, until it is dropped.
#[derive(Debug)]
pub(super) struct Job<'a>(&'a JobPool);

impl JobPool {
    pub(super) fn try_take(&self) -> Option<Job<'_>> {
        let mut free = lock(&self.0);
        *free = free.checked_sub(1)?;
        Some(Job(self))
    }
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        let Self(pool) = self;
        *lock(&pool.0) += 1;
    }
}

/// What the thread of a scenario sends, along with the scenario's index.
enum Message {
    Report(Report),
    Ended(std::thread::Result<Vec<Failure>>),
}

#[derive(Default)]
struct ScenarioProgress<'a> {
    job: Option<Job<'a>>,
    summary: RunnerSummary,
    /// A failed attempt, which is the outcome of its run if no retry starts.
    last_attempt: Option<RunOutcome>,
    failures: Vec<Failure>,
}

struct Scheduler<'a, 'e> {
    scenarios: &'a [RequestedScenario<'a>],
    queue: ReadyQueue,
    progress: Vec<ScenarioProgress<'a>>,
    on_event: &'e mut dyn FnMut(RunnerEvent<'_>),
}

/// See [`Runner::run`](super::Runner::run).
pub(super) fn run(
    scenarios: &[RequestedScenario<'_>],
    queue: ReadyQueue,
    planner: &Planner<'_>,
    on_event: &mut dyn FnMut(RunnerEvent<'_>),
) -> RunnerSummary {
    let jobs = usable_jobs(scenarios, &queue, planner.options);
    let shared = Shared {
        planner,
        // A fixed share keeps the limits of a run independent of timing.
        memory_limit: planner.options.memory_limit / jobs,
        jobs: JobPool(Mutex::new(jobs)),
        stopped_after: OnceLock::new(),
    };

    let mut scheduler = Scheduler {
        scenarios,
        queue,
        progress: scenarios
            .iter()
            .map(|_| ScenarioProgress::default())
            .collect(),
        on_event,
    };
    scheduler.run_all(&shared, jobs > 1);

    let mut summary = RunnerSummary::default();
    for (scenario, progress) in scenarios.iter().zip(scheduler.progress) {
        log_skipped_intervals(scenario.pipeline, &progress.summary.not_run, planner);
        summary.runs.extend(progress.summary.runs);
        summary.runs.extend(progress.last_attempt);
        summary.fresh.extend(progress.summary.fresh);
        summary.not_run.extend(progress.summary.not_run);
    }
    summary
}

/// An interval before the first loaded one leaves no gap, so only the log shows that it is missing.
fn log_skipped_intervals(pipeline: &Pipeline, not_run: &[NotRun], planner: &Planner<'_>) {
    let is_expected = |run: &&NotRun| match run.reason {
        NotRunReason::UpstreamFailed { .. } => true,
        // Only a backfill has asked for these intervals.
        NotRunReason::Stopped { .. } => planner.request.range.start.is_some(),
        NotRunReason::Interrupted => false,
    };
    let options = planner.options;
    let skipped: Vec<Interval> = not_run
        .iter()
        .filter(is_expected)
        .filter_map(|run| run.interval.as_ref()?.parse().ok())
        .collect();
    if skipped.is_empty() || !options.recorded {
        return;
    }

    let intervals = SkippedIntervals {
        slug: pipeline.slug.clone(),
        environment: pipeline.environment.clone(),
        skipped,
    };
    // The command already fails because of the run that has caused the skips.
    if let Err(error) = RunLog::at(&options.root).append_skipped(&intervals) {
        tracing::warn!(%error, scenario = pipeline.slug, "cannot log the skipped intervals");
    }
}

/// Jobs that could never be busy would only take memory from the others.
fn usable_jobs(
    scenarios: &[RequestedScenario<'_>],
    queue: &ReadyQueue,
    options: &RunOptions,
) -> usize {
    let further_intervals: usize = scenarios
        .iter()
        .map(|scenario| scenario.intervals.len().saturating_sub(1))
        .sum();
    let runs = queue.max_parallelism() + further_intervals;
    let affordable = options.memory_limit / MIN_MEMORY;
    options.jobs.min(runs).min(affordable).max(1)
}

impl<'a> Scheduler<'a, '_> {
    fn run_all(&mut self, shared: &'a Shared<'a>, is_parallel: bool) {
        std::thread::scope(|scope| {
            let (sender, receiver) = channel();
            let mut threads = 0_usize;

            loop {
                while let Some(job) = shared.jobs.try_take()
                    && let Some(index) = self.queue.pop()
                    && let Some(run) = self.prepare(index, shared, job)
                {
                    if is_parallel && spawn(scope, index, run.clone(), sender.clone()) {
                        threads += 1;
                    } else {
                        let failures = run.execute(&mut |report| self.handle(index, report));
                        self.finish(index, failures);
                    }
                }
                if threads == 0 {
                    return;
                }

                match receiver.recv() {
                    Ok((index, Message::Report(report))) => self.handle(index, report),
                    Ok((index, Message::Ended(failures))) => {
                        threads -= 1;
                        self.finish(index, failures.unwrap_or_else(|panic| resume_unwind(panic)));
                    }
                    Err(_) => return,
                }
            }
        });
    }

    fn prepare(
        &mut self,
        index: usize,
        shared: &'a Shared<'a>,
        job: Job<'a>,
    ) -> Option<ScenarioRun<'a>> {
        self.progress.get_mut(index)?.job = Some(job);

        let upstream = self.queue.upstream(index).iter();
        let upstream_failures = upstream
            .filter_map(|writer| self.progress.get(*writer))
            .flat_map(|writer| writer.failures.iter().cloned())
            .collect();
        let scenarios = self.scenarios;
        Some(ScenarioRun {
            scenario: scenarios.get(index)?,
            shared,
            upstream_failures,
        })
    }

    fn finish(&mut self, index: usize, failures: Vec<Failure>) {
        if let Some(progress) = self.progress.get_mut(index) {
            progress.job = None;
            progress.failures = failures;
        }
        self.queue.finish(index);
    }

    fn handle(&mut self, index: usize, report: Report) {
        let (Some(scenario), Some(state)) =
            (self.scenarios.get(index), self.progress.get_mut(index))
        else {
            return;
        };
        let pipeline = scenario.pipeline;
        let on_event = &mut *self.on_event;

        match report {
            Report::Fresh(fresh) => {
                on_event(RunnerEvent::Fresh(&fresh));
                state.summary.fresh.push(fresh);
            }
            Report::Notice(notice) => on_event(RunnerEvent::Notice {
                pipeline,
                notice: &notice,
            }),
            Report::Due(run) => on_event(RunnerEvent::Due {
                pipeline,
                run: &run,
            }),
            Report::Started(progress) => {
                state.last_attempt = None;
                on_event(RunnerEvent::Started {
                    pipeline,
                    progress: &progress,
                });
            }
            Report::Finished { outcome, retry_in } => {
                on_event(RunnerEvent::Finished {
                    pipeline,
                    outcome: &outcome,
                    retry_in,
                });
                match retry_in {
                    Some(_) => state.last_attempt = Some(*outcome),
                    None => state.summary.runs.push(*outcome),
                }
            }
            Report::NotRun(not_run) => {
                on_event(RunnerEvent::NotRun(&not_run));
                state.summary.not_run.push(not_run);
            }
        }
    }
}

/// Executes a scenario on a thread of its own. Returns `false` if none can be spawned.
fn spawn<'scope, 'a: 'scope>(
    scope: &'scope Scope<'scope, '_>,
    index: usize,
    run: ScenarioRun<'a>,
    sender: Sender<(usize, Message)>,
) -> bool {
    let work = move || {
        // The receiver is only gone after a panic.
        let send = |message| _ = sender.send((index, message));
        // Without its last message, the scheduler would wait forever.
        let failures = catch_unwind(AssertUnwindSafe(|| {
            run.execute(&mut |report| send(Message::Report(report)))
        }));
        send(Message::Ended(failures));
    };

    std::thread::Builder::new()
        .stack_size(STACK_SIZE)
        .spawn_scoped(scope, work)
        .is_ok()
}
