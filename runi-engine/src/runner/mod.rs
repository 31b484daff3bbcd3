//! Brings the outputs of several pipelines up to date, and accounts for each pipeline.
//!
//! A scenario is ready once its upstream scenarios have ended (`queue`). Only then is its
//! [status](crate::status) derived (`plan`), so an unchanged output makes no downstream work. Ready
//! scenarios run in parallel (`scheduler`), and the intervals of each commit in order (`scenario`).
//!
//! The order follows from the paths that the pipelines read and write, so no workspace is needed.
//! The caller of [`Runner::run`] renders its events.

mod backfill;
mod plan;
mod promotion;
mod queue;
mod refresh;
mod scenario;
mod scheduler;
mod speculative;

pub use backfill::{BackfillError, BackfillNotice, IntervalRange};
pub use plan::{PlannedRun, Requester, ScenarioPlan, stale_intervals};
pub use promotion::{EnvironmentKeys, PromotionError, PromotionPlan, PromotionRequest};

use crate::error::EngineError;
use crate::run::{InputProgress, RunOptions, RunOutcome};
use crate::status::RunHistory;
use plan::{PendingRun, Planner};
use queue::ReadyQueue;
use runi_io::ErrorCategory;
use runi_io::dataset::Resolution;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::record::{NotRun, NotRunReason, RunStatus};
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// What to run, in addition to what the [`RunOptions`] say.
#[derive(Debug, Clone)]
pub struct RunnerRequest {
    /// Without a start, each scenario runs its last complete interval, its lookback, and the
    /// [`stale_intervals`].
    pub range: IntervalRange,
    /// Who has chosen the range. An automatic request skips the loaded intervals whose reload could
    /// lose rows.
    pub requester: Requester,
    /// A Unix timestamp in seconds.
    pub now: i64,
    /// Whether a failure stops only its downstream scenarios.
    pub keep_going: bool,
    /// The slugs of the scenarios that run even if they are fresh. Unlike with
    /// [`RunOptions::force`], their sinks still skip rows that they already have.
    pub never_skipped: BTreeSet<String>,
    /// Whether a status names the inputs that have changed, which takes reading the whole run log.
    pub names_inputs: bool,
}

impl Default for RunnerRequest {
    fn default() -> Self {
        Self {
            range: IntervalRange::default(),
            requester: Requester::User,
            now: chrono::Utc::now().timestamp(),
            keep_going: false,
            never_skipped: BTreeSet::new(),
            names_inputs: true,
        }
    }
}

/// The progress of [`Runner::run`]. Events of different scenarios can interleave, but each scenario
/// has at most one started run. No `pipeline` is bound to an interval.
#[derive(Debug)]
pub enum RunnerEvent<'a> {
    /// The scenario, or some of its intervals, need no run.
    Fresh(&'a FreshScenario),
    Notice {
        pipeline: &'a Pipeline,
        notice: &'a BackfillNotice,
    },
    /// This run is next. It is reported once, however many attempts it takes.
    Due {
        pipeline: &'a Pipeline,
        run: &'a PlannedRun,
    },
    /// An attempt starts. `progress` is updated until it ends.
    Started {
        pipeline: &'a Pipeline,
        progress: &'a Arc<InputProgress>,
    },
    /// The scenario's started attempt succeeded or failed.
    Finished {
        pipeline: &'a Pipeline,
        outcome: &'a RunOutcome,
        /// The delay after which a transient failure is retried.
        retry_in: Option<Duration>,
    },
    /// The scenario or interval will not start.
    NotRun(&'a NotRun),
}

/// A scenario that was skipped because its outputs are up to date.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FreshScenario {
    pub scenario: String,
    pub slug: String,
    /// The skipped intervals, if the scenario has any. Others may have run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub intervals: Vec<Interval>,
}

/// The result of [`Runner::run`]. Each list is in dependency order, whatever the number of jobs.
#[derive(Debug, Default)]
pub struct RunnerSummary {
    /// A stream has one for each batch.
    pub runs: Vec<RunOutcome>,
    pub fresh: Vec<FreshScenario>,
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

/// A selected scenario, and what the request asks of it.
#[derive(Debug)]
struct RequestedScenario<'a> {
    pipeline: &'a Pipeline,
    /// In chronological order. Empty without `@interval`.
    intervals: Vec<Interval>,
    /// The Unix timestamp until which the intervals of its selected upstream scenarios have ended.
    complete_until: i64,
    /// For its first run. Later intervals find a state that matches.
    resolution: Resolution,
    /// The intervals that a full refresh deletes and does not load again, in chronological order.
    discarded: Vec<Interval>,
}

impl RequestedScenario<'_> {
    /// The end of its last interval that can be loaded. `None` if the intervals of `reader` do not
    /// wait for it: a day cannot wait for the end of its month.
    fn loads_until(&self, reader: &Pipeline) -> Option<i64> {
        let unit = self.pipeline.interval?;
        (unit <= reader.interval?)
            .then(|| unit.complete_until(self.complete_until, self.pipeline.zone()))
    }
}

/// A validated request, which can be previewed or run.
#[derive(Debug)]
pub struct Runner<'a> {
    /// In dependency order, which is also that of the queue's indexes.
    scenarios: Vec<RequestedScenario<'a>>,
    queue: ReadyQueue,
    planner: Planner<'a>,
}

impl<'a> Runner<'a> {
    /// Prepares a request. The `pipelines` must not be bound to intervals.
    ///
    /// # Errors
    /// If the pipelines form a cycle, the range is invalid, or a full refresh cannot be planned.
    pub fn new(
        pipelines: &'a [Pipeline],
        options: &'a RunOptions,
        request: &'a RunnerRequest,
    ) -> Result<Self, BackfillError> {
        let has_intervals = pipelines.iter().any(|pipeline| pipeline.interval.is_some());
        if request.range.start.is_some() && !has_intervals {
            return Err(BackfillError::NoIntervals);
        }

        let (queue, sorted) = ReadyQueue::new(pipelines)?;
        let mut scenarios: Vec<RequestedScenario<'a>> = Vec::new();
        for (index, pipeline) in sorted.into_iter().enumerate() {
            let upstream = queue.upstream(index).iter();
            let complete_until = upstream
                .filter_map(|writer| scenarios.get(*writer)?.loads_until(pipeline))
                .fold(request.now, i64::min);

            scenarios.push(RequestedScenario {
                pipeline,
                intervals: request.range.of_scenario(pipeline, request.now)?,
                complete_until,
                resolution: options.resolution,
                discarded: Vec::new(),
            });
        }
        if options.resolution == Resolution::FullRefresh {
            refresh::prepare(&mut scenarios, options, request)?;
        }

        let planner = Planner {
            options,
            request,
            history: Arc::new(RunHistory::read(&options.root, request.names_inputs)),
        };
        Ok(Self {
            scenarios,
            queue,
            planner,
        })
    }

    /// Plans all scenarios without running any, in dependency order. It assumes that each run
    /// changes its outputs, and that the readers of a held interval are stale, too.
    #[must_use]
    pub fn preview(&self) -> Vec<(&'a Pipeline, ScenarioPlan)> {
        let mut plans: Vec<(&'a Pipeline, ScenarioPlan)> = Vec::new();
        for (index, scenario) in self.scenarios.iter().enumerate() {
            let mut pending = Vec::new();
            for writer in self.queue.upstream(index) {
                let Some((pipeline, plan)) = plans.get(*writer) else {
                    continue;
                };
                let due = plan.due().map(|run| run.interval);
                let held = plan.held.keys().copied().map(Some);
                pending.extend(due.chain(held).map(|interval| PendingRun {
                    slug: &pipeline.slug,
                    interval,
                    period: interval.map(|interval| interval.period(pipeline.zone())),
                }));
            }

            let plan = self.planner.plan(scenario, Some(&pending));
            plans.push((scenario.pipeline, plan));
        }
        plans
    }

    /// Runs everything that is not fresh.
    ///
    /// When a run fails, its downstream runs are skipped; unrelated ones only start with
    /// [`RunnerRequest::keep_going`]. Setting [`RunOptions::interrupt`] stops the current runs and
    /// starts no other. [`RunOptions::progress`] is ignored, because each run has its own.
    ///
    /// Up to [`RunOptions::jobs`] runs execute at once, each with an equal share of
    /// [`RunOptions::memory_limit`]. `on_event` is called on this thread.
    pub fn run(self, on_event: &mut dyn FnMut(RunnerEvent<'_>)) -> RunnerSummary {
        scheduler::run(&self.scenarios, self.queue, &self.planner, on_event)
    }
}
