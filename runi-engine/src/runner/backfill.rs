//! Plans and runs backfills: one run for each missing or stale interval of each scenario.

use super::{RunnerEvent, RunnerSummary, run_all};
use crate::EngineError;
use crate::intervals::IntervalMarkers;
use crate::run::{RerunScope, RunOptions};
use runi_io::ErrorCategory;
use runi_io::connector::IntervalCompletion;
use runi_io::run_log::RunLog;
use runi_model::graph::{Direction, ScenarioGraph};
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::ir::{Pipeline, SinkNode, WriteMode};
use runi_model::record::{RunRecord, RunStatus};
use serde::Serialize;
use std::collections::BTreeMap;

/// The maximum number of intervals per scenario. Each needs a pipeline in memory, and a typo such
/// as `0206-01-05` would request far more.
const MAX_INTERVALS: usize = 50_000;

/// A placeholder run ID that sorts after the ID of every finished run.
const PLANNED: &str = "z";

/// An inclusive range of intervals. Both bounds default to the last complete interval.
#[derive(Debug, Clone, Copy, Default)]
pub struct IntervalRange {
    pub start: Option<Interval>,
    pub end: Option<Interval>,
}

/// Why a backfill cannot be planned.
#[derive(Debug, thiserror::Error)]
pub enum BackfillError {
    #[error("no selected scenario has an `@interval`")]
    NoIntervals,
    #[error("`--start` ({start}) is after the last {} ({end})", end.unit.as_str())]
    EmptyRange { start: Interval, end: Interval },
    #[error("`{end}` has not ended yet")]
    Incomplete {
        end: Interval,
        last_complete: Interval,
    },
    #[error("`--start` ({start}) is more than {MAX_INTERVALS} {}s before {end}", end.unit.as_str())]
    TooLong { start: Interval, end: Interval },
    #[error(transparent)]
    RunLog(EngineError),
}

impl IntervalRange {
    /// The scenarios that a rerun of this range repeats. An explicit range says nothing about
    /// scenarios without intervals, and repeating them would append their rows twice.
    #[must_use]
    pub fn rerun_scope(self) -> RerunScope {
        match self.start {
            Some(_) => RerunScope::IntervalScenarios,
            None => RerunScope::AllScenarios,
        }
    }

    /// Expands the range into intervals of `unit`. `now` is a Unix timestamp in seconds.
    ///
    /// # Errors
    /// If the range is empty, too long, or includes an interval that has not ended.
    pub fn intervals(self, unit: IntervalUnit, now: i64) -> Result<Vec<Interval>, BackfillError> {
        let last_complete = unit.containing(now).previous();
        let end = self
            .end
            .map_or(last_complete, |end| unit.containing(end.next().start() - 1));
        let start = self
            .start
            .map_or(end, |start| unit.containing(start.start()));
        if start > end {
            return Err(BackfillError::EmptyRange { start, end });
        }
        if end > last_complete {
            return Err(BackfillError::Incomplete { end, last_complete });
        }

        let intervals: Vec<Interval> =
            std::iter::successors(Some(start), |interval| Some(interval.next()))
                .take_while(|interval| *interval <= end)
                .take(MAX_INTERVALS + 1)
                .collect();
        if intervals.len() > MAX_INTERVALS {
            return Err(BackfillError::TooLong { start, end });
        }

        Ok(intervals)
    }
}

/// Something about the plan for one scenario that the user should know.
#[derive(Debug)]
pub enum BackfillNotice {
    /// The completion markers are unreadable, so the plan relies on the local run log.
    UnreadableMarkers {
        unit: IntervalUnit,
        error: EngineError,
    },
    /// These intervals are complete and up to date.
    Skipped { unit: IntervalUnit, count: usize },
    /// The scenario reads its own output, and later intervals were computed without this one.
    InvalidatesLater { interval: Interval },
    /// This interval can overwrite newer rows that the intervals `next..=last` have upserted.
    OverwritesLater {
        interval: Interval,
        next: Interval,
        last: Interval,
    },
}

/// Consecutive intervals that were produced by the same code, or that are all missing.
#[derive(Debug, Serialize)]
pub struct IntervalSpan {
    pub scenario: String,
    pub first: Interval,
    pub last: Interval,
    /// A prefix of the scenario digest. `None` if the intervals are missing.
    pub code: Option<String>,
    /// Whether the scenario still has this code.
    pub is_current: bool,
}

impl IntervalSpan {
    /// Formats the span as `FIRST to LAST`, or as a single interval.
    #[must_use]
    pub fn range(&self) -> String {
        if self.first == self.last {
            self.first.to_string()
        } else {
            format!("{} to {}", self.first, self.last)
        }
    }
}

/// The latest run of each interval of one scenario.
type IntervalRuns = BTreeMap<Interval, IntervalCompletion>;

/// Decides which intervals to run, and keeps their completion markers up to date.
#[derive(Debug)]
pub struct BackfillPlanner<'a> {
    pipelines: &'a [Pipeline],
    options: &'a RunOptions,
    /// By scenario slug.
    markers: BTreeMap<&'a str, IntervalMarkers<'a>>,
    failure: Option<ErrorCategory>,
    /// The completed intervals that will be rerun, by scenario slug.
    repeated: BTreeMap<(&'a str, Interval), IntervalCompletion>,
}

impl<'a> BackfillPlanner<'a> {
    /// Creates a planner for `pipelines`, which must be in dependency order.
    #[must_use]
    pub fn new(pipelines: &'a [Pipeline], options: &'a RunOptions) -> Self {
        let markers = pipelines
            .iter()
            .filter(|pipeline| pipeline.interval.is_some())
            .map(|pipeline| (&*pipeline.slug, IntervalMarkers::new(pipeline, options)))
            .collect();
        Self {
            pipelines,
            options,
            markers,
            failure: None,
            repeated: BTreeMap::new(),
        }
    }

    /// Returns one pipeline for each interval that must run, in chronological order, followed by
    /// the pipelines without intervals. `now` is a Unix timestamp in seconds.
    ///
    /// # Errors
    /// If the range is invalid, or neither the markers nor the run log can be read.
    pub fn plan(
        &mut self,
        range: IntervalRange,
        now: i64,
        notify: &mut dyn FnMut(&Pipeline, BackfillNotice),
    ) -> Result<Vec<Pipeline>, BackfillError> {
        if self.markers.is_empty() {
            return match range.start {
                Some(_) => Err(BackfillError::NoIntervals),
                None => Ok(self.pipelines.to_vec()),
            };
        }

        let graph = ScenarioGraph::new(
            self.pipelines
                .iter()
                .map(|pipeline| (pipeline.inputs(), pipeline.outputs())),
        );
        let (mut runs, mut once) = (Vec::new(), Vec::new());
        let mut planned: BTreeMap<usize, (IntervalUnit, IntervalRuns)> = BTreeMap::new();

        for (index, pipeline) in self.pipelines.iter().enumerate() {
            let Some(unit) = pipeline.interval else {
                once.push(pipeline.clone());
                continue;
            };

            let wanted = range.intervals(unit, now)?;
            let mut done = match self.completed(pipeline) {
                Ok(done) => done,
                // Let the runs report the error: they can be retried, and other scenarios continue.
                Err(error) => {
                    self.failure = Some(error.category());
                    notify(pipeline, BackfillNotice::UnreadableMarkers { unit, error });
                    let records = RunLog::at(&self.options.root)
                        .records()
                        .map_err(|error| BackfillError::RunLog(error.into()))?;
                    completed_in_log(pipeline, &records)
                }
            };

            let upstream: Vec<_> = graph
                .reachable(&[index], Direction::Upstream)
                .iter()
                .filter_map(|writer| planned.get(writer))
                .collect();
            let (missing, skipped): (Vec<Interval>, Vec<Interval>) =
                wanted.into_iter().partition(|interval| {
                    done.get(interval).is_none_or(|last| {
                        self.options.rerun.repeats_intervals()
                            || is_stale(*interval, last, &upstream)
                    })
                });

            if !skipped.is_empty() {
                notify(
                    pipeline,
                    BackfillNotice::Skipped {
                        unit,
                        count: skipped.len(),
                    },
                );
            }
            if let Some(notice) = out_of_order(pipeline, &missing, &done) {
                notify(pipeline, notice);
            }

            for interval in missing {
                runs.push((interval.start(), pipeline.during(interval)));
                let placeholder = IntervalCompletion {
                    run_id: PLANNED.to_owned(),
                    code: String::new(),
                };
                if let Some(previous) = done.insert(interval, placeholder) {
                    self.repeated.insert((&*pipeline.slug, interval), previous);
                }
            }
            planned.insert(index, (unit, done));
        }

        runs.sort_by_key(|(start, _)| *start);
        Ok(runs
            .into_iter()
            .map(|(_, pipeline)| pipeline)
            .chain(once)
            .collect())
    }

    /// Runs the result of [`Self::plan`] with [`run_all`], marking each successful interval as
    /// complete. A marker that cannot be written is reported as [`RunnerEvent::MarkerFailed`].
    ///
    /// # Errors
    /// If the pipelines form a cycle.
    pub fn run(
        &mut self,
        planned: &[Pipeline],
        options: &RunOptions,
        keep_going: bool,
        on_event: &mut dyn FnMut(RunnerEvent<'_>),
    ) -> Result<RunnerSummary, EngineError> {
        run_all(planned, options, keep_going, &mut |event| match event {
            RunnerEvent::Started { pipeline, .. } => {
                self.retract_marker(pipeline);
                on_event(event);
            }
            RunnerEvent::Finished(outcome) => {
                on_event(event);
                if let Err(error) = self.mark_complete(&outcome.record) {
                    self.failure = Some(error.category());
                    on_event(RunnerEvent::MarkerFailed {
                        slug: &outcome.record.slug,
                        error: &error,
                    });
                }
            }
            _ => on_event(event),
        })
    }

    /// The category of the last error from reading or writing a marker, if there was one.
    #[must_use]
    pub fn failure(&self) -> Option<ErrorCategory> {
        self.failure
    }

    /// Marks a completed interval as incomplete before its rerun can commit.
    fn retract_marker(&self, pipeline: &Pipeline) {
        let Some(interval) = pipeline
            .during
            .as_ref()
            .and_then(|interval| interval.parse().ok())
        else {
            return;
        };
        if let Some((markers, done)) = self
            .markers
            .get(&*pipeline.slug)
            .zip(self.repeated.get(&(&*pipeline.slug, interval)))
            && let Err(error) = markers.retract(interval, done)
        {
            // The run writes to the same locations, and will report the problem.
            tracing::debug!(%error, "cannot retract a completion marker");
        }
    }

    /// Writes the completion marker for a successful run's interval.
    ///
    /// # Errors
    /// If an output location cannot be written.
    pub(super) fn mark_complete(&self, record: &RunRecord) -> Result<(), EngineError> {
        match (self.markers.get(&*record.slug), &record.interval) {
            (Some(markers), Some(interval)) if record.status == RunStatus::Succeeded => {
                markers.add(interval, &record.run_id)
            }
            _ => Ok(()),
        }
    }

    /// Lists each scenario's completed intervals and the gaps between them.
    ///
    /// # Errors
    /// If the markers cannot be read.
    pub fn spans(&self) -> Result<Vec<IntervalSpan>, EngineError> {
        let mut spans: Vec<IntervalSpan> = Vec::new();
        for (pipeline, markers) in self
            .pipelines
            .iter()
            .filter_map(|pipeline| Some((pipeline, self.markers.get(&*pipeline.slug)?)))
        {
            let span = |first, last, code: Option<String>| IntervalSpan {
                scenario: pipeline.slug.clone(),
                first,
                last,
                is_current: code.as_deref() == Some(markers.code()),
                code,
            };

            for (interval, IntervalCompletion { code, .. }) in self.completed(pipeline)? {
                match spans
                    .last_mut()
                    .filter(|before| before.scenario == pipeline.slug)
                {
                    Some(before) if before.last.next() != interval => {
                        let gap = span(before.last.next(), interval.previous(), None);
                        spans.extend([gap, span(interval, interval, Some(code))]);
                    }
                    Some(before) if before.code.as_ref() == Some(&code) => before.last = interval,
                    _ => spans.push(span(interval, interval, Some(code))),
                }
            }
        }

        Ok(spans)
    }

    /// The intervals that are complete in all outputs of a scenario.
    fn completed(
        &self,
        pipeline: &Pipeline,
    ) -> Result<BTreeMap<Interval, IntervalCompletion>, EngineError> {
        let mut done = self
            .markers
            .get(&*pipeline.slug)
            .map(IntervalMarkers::read)
            .transpose()?
            .unwrap_or_default();
        done.retain(|interval, _| Some(interval.unit) == pipeline.interval);
        Ok(done)
    }
}

/// Whether an overlapping upstream interval has run, or will run, after `last`.
fn is_stale(
    interval: Interval,
    last: &IntervalCompletion,
    upstream: &[&(IntervalUnit, IntervalRuns)],
) -> bool {
    upstream.iter().any(|(unit, runs)| {
        runs.range(unit.containing(interval.start())..)
            .take_while(|(other, _)| other.overlaps(interval))
            .any(|(_, run)| run.run_id > last.run_id)
    })
}

/// Detects an interval that runs after later ones even though the result depends on their order.
fn out_of_order(
    pipeline: &Pipeline,
    missing: &[Interval],
    done: &IntervalRuns,
) -> Option<BackfillNotice> {
    let interval = *missing.first()?;
    let mut later = done
        .range(interval.next()..)
        .map(|(other, _)| *other)
        .filter(|other| missing.binary_search(other).is_err());
    let next = later.next()?;
    let last = later.next_back().unwrap_or(next);

    if pipeline.sources().any(|(_, source)| source.previous) {
        return Some(BackfillNotice::InvalidatesLater { interval });
    }

    let last_write_wins = |sink: &SinkNode| match &sink.mode {
        WriteMode::History { .. } => true,
        WriteMode::Replace {
            by, order: None, ..
        } => sink
            .contract
            .iter()
            .flat_map(|binding| &binding.contract.keys)
            .any(|key| key.columns == *by),
        _ => false,
    };
    pipeline
        .sinks
        .iter()
        .any(last_write_wins)
        .then_some(BackfillNotice::OverwritesLater {
            interval,
            next,
            last,
        })
}

/// The intervals of a scenario that succeeded according to the local run log.
fn completed_in_log(
    pipeline: &Pipeline,
    records: &[RunRecord],
) -> BTreeMap<Interval, IntervalCompletion> {
    let is_own = |record: &&RunRecord| {
        record.slug == pipeline.slug && record.environment == pipeline.environment
    };
    let run = |record: &RunRecord| {
        Some((
            record.interval.as_ref()?.parse().ok()?,
            IntervalCompletion {
                run_id: record.run_id.clone(),
                code: String::new(),
            },
        ))
    };
    records
        .iter()
        .filter(|record| record.status == RunStatus::Succeeded)
        .filter(is_own)
        .filter_map(run)
        .collect()
}
