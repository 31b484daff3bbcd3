//! Decides which runs of one scenario are due.

use super::{BackfillNotice, RequestedScenario, RunnerRequest};
use crate::error::EngineError;
use crate::run::RunOptions;
use crate::status::{RunHistory, ScenarioState, StaleReason, Status};
use runi_io::dataset::{Fingerprint, Resolution};
use runi_model::interval::{Interval, Period, gaps};
use runi_model::ir::{Pipeline, SinkNode, WriteMode};
use std::collections::{BTreeMap, BTreeSet};

/// A scenario or one of its intervals, with its status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedRun {
    pub interval: Option<Interval>,
    /// `None` if the request runs it whatever its status is.
    pub status: Option<Status>,
    /// The value for [`RunOptions::force`].
    pub(super) is_forced: bool,
}

impl PlannedRun {
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.status != Some(Status::Fresh)
    }
}

/// What a request means for one scenario.
#[derive(Debug, Default)]
pub struct ScenarioPlan {
    /// In chronological order, including the requested runs that are fresh.
    pub runs: Vec<PlannedRun>,
    pub notices: Vec<BackfillNotice>,
}

impl ScenarioPlan {
    /// The runs that are not fresh.
    pub fn due(&self) -> impl Iterator<Item = &PlannedRun> {
        self.runs.iter().filter(|run| run.is_due())
    }
}

/// An upstream run that a preview has planned, so that no state shows it yet.
#[derive(Debug)]
pub(super) struct PendingRun<'a> {
    pub(super) slug: &'a str,
    /// The instants of its interval.
    pub(super) period: Option<Period>,
}

/// The completed intervals of a scenario, with their code.
type LoadedIntervals = BTreeMap<Interval, Fingerprint>;

#[derive(Debug)]
pub(super) struct Planner<'a> {
    pub(super) options: &'a RunOptions,
    pub(super) request: &'a RunnerRequest,
    pub(super) history: RunHistory,
}

impl Planner<'_> {
    pub(super) fn plan(
        &self,
        scenario: &RequestedScenario<'_>,
        pending: &[PendingRun<'_>],
    ) -> ScenarioPlan {
        let pipeline = scenario.pipeline;
        let has_intervals = pipeline.interval.is_some();
        // A scenario is fresh even if it keeps rows of older code, and only a run can adopt them.
        let must_run = self.options.resolution == Resolution::Adopt || !self.may_skip(pipeline);
        if self.options.resolution == Resolution::FullRefresh || !has_intervals && must_run {
            return self.plan_all(scenario, None);
        }

        match ScenarioState::load(pipeline, self.options) {
            Ok(state) if has_intervals => self.plan_intervals(scenario, &state, pending),
            Ok(state) => {
                let status = self.status(&state, None, pending);
                self.plan_all(scenario, Some(&status))
            }
            Err(error) => self.plan_without_state(scenario, error),
        }
    }

    /// Only a run can adopt a dataset, even if its scenario is fresh.
    fn may_skip(&self, pipeline: &Pipeline) -> bool {
        !self.options.force
            && self.options.resolution == Resolution::Strict
            && !self.request.never_skipped.contains(&pipeline.slug)
    }

    /// Gives all requested runs the same status.
    fn plan_all(&self, scenario: &RequestedScenario<'_>, status: Option<&Status>) -> ScenarioPlan {
        let run = |interval| PlannedRun {
            interval,
            status: status.cloned(),
            is_forced: self.options.force,
        };

        let runs = match scenario.pipeline.interval {
            Some(_) => scenario
                .intervals
                .iter()
                .copied()
                .map(Some)
                .map(run)
                .collect(),
            None => vec![run(None)],
        };
        ScenarioPlan {
            runs,
            notices: Vec::new(),
        }
    }

    /// Lets the runs report the error: they are logged, send alerts, and can be retried.
    fn plan_without_state(
        &self,
        scenario: &RequestedScenario<'_>,
        error: EngineError,
    ) -> ScenarioPlan {
        let status = Status::Stale(StaleReason::Unreadable(error.to_string()));
        let mut plan = self.plan_all(scenario, Some(&status));
        if scenario.pipeline.interval.is_some() {
            plan.notices.push(BackfillNotice::UnreadableState(error));
        }
        plan
    }

    fn status(
        &self,
        state: &ScenarioState<'_>,
        interval: Option<Interval>,
        pending: &[PendingRun<'_>],
    ) -> Status {
        match state.status(interval, &self.history, self.request.now) {
            Status::Fresh => self
                .pending_writer(state, interval, pending)
                .map_or(Status::Fresh, |slug| {
                    Status::Stale(StaleReason::Upstream(slug.to_owned()))
                }),
            status => status,
        }
    }

    /// The scenario of a pending run that can make this one stale.
    fn pending_writer<'p>(
        &self,
        state: &ScenarioState<'_>,
        interval: Option<Interval>,
        pending: &[PendingRun<'p>],
    ) -> Option<&'p str> {
        let found = pending.iter().find(|run| match (interval, run.period) {
            (None, _) => true,
            (Some(interval), None) => state.is_in_lookback(interval, self.request.now),
            (Some(interval), Some(written)) => state.depends_on(interval, written),
        });
        found.map(|run| run.slug)
    }

    fn plan_intervals(
        &self,
        scenario: &RequestedScenario<'_>,
        state: &ScenarioState<'_>,
        pending: &[PendingRun<'_>],
    ) -> ScenarioPlan {
        let pipeline = scenario.pipeline;
        let loaded: LoadedIntervals = state.loaded_intervals().collect();
        let has_range = self.request.range.start.is_some();
        let status = |interval| self.status(state, Some(interval), pending);

        let mut statuses: BTreeMap<Interval, Option<Status>> = BTreeMap::new();
        for interval in &scenario.intervals {
            let found = self.may_skip(pipeline).then(|| status(*interval));
            statuses.insert(*interval, found);
        }
        if !has_range && !loaded.is_empty() && state.has_upstream_intervals() {
            let is_outdated = |interval: &Interval| {
                state.has_changed_inputs(*interval)
                    || self
                        .pending_writer(state, Some(*interval), pending)
                        .is_some()
            };
            for interval in loaded.keys().copied().filter(is_outdated) {
                statuses
                    .entry(interval)
                    .or_insert_with(|| Some(status(interval)));
            }
        }

        let mut notices = Vec::new();
        let depends_on_order = pipeline.sinks.iter().any(last_write_wins);
        if !reads_itself(pipeline) && depends_on_order {
            repeat_later_intervals(&mut statuses, &loaded, has_range);
        } else if reads_itself(pipeline) && !self.options.force {
            notices.extend(keep_loaded_intervals(&mut statuses, &loaded));
        }

        let runs: Vec<PlannedRun> = statuses
            .into_iter()
            .map(|(interval, status)| PlannedRun {
                interval: Some(interval),
                status,
                // A sink skips a batch that it has had before, even if its rows were replaced since.
                is_forced: self.options.force || depends_on_order && loaded.contains_key(&interval),
            })
            .collect();

        let due = runs.iter().filter(|run| run.is_due());
        let due: BTreeSet<Interval> = due.filter_map(|run| run.interval).collect();
        notices.extend(out_of_order(pipeline, &due, &loaded));
        if !has_range {
            notices.extend(remaining_work(pipeline, state, &due, &loaded));
        }
        ScenarioPlan { runs, notices }
    }
}

/// Whether a source reads an earlier output of the same scenario.
pub(super) fn reads_itself(pipeline: &Pipeline) -> bool {
    pipeline.sources().any(|(_, source)| source.previous)
}

/// Whether the rows of a sink depend on the order in which intervals are loaded.
fn last_write_wins(sink: &SinkNode) -> bool {
    match &sink.mode {
        WriteMode::History { .. } => true,
        WriteMode::Replace {
            by, order: None, ..
        } => sink
            .contract
            .iter()
            .flat_map(|binding| &binding.contract.keys)
            .any(|key| key.columns == *by),
        _ => false,
    }
}

/// Makes the loaded intervals after the first due one due too, so that their rows win again. An
/// explicit range is not extended.
fn repeat_later_intervals(
    statuses: &mut BTreeMap<Interval, Option<Status>>,
    loaded: &LoadedIntervals,
    has_range: bool,
) {
    let fresh = Some(Status::Fresh);
    let first_due = statuses.iter().find(|(_, status)| **status != fresh);
    let Some(first_due) = first_due.map(|(interval, _)| *interval) else {
        return;
    };

    for (interval, _) in loaded.range(first_due.next()..) {
        let is_skipped = statuses
            .get(interval)
            .map_or(!has_range, |status| *status == fresh);
        if is_skipped {
            statuses.insert(*interval, Some(Status::Stale(StaleReason::EarlierInterval)));
        }
    }
}

/// Keeps a scenario that reads its own output from counting the rows of an interval twice.
fn keep_loaded_intervals(
    statuses: &mut BTreeMap<Interval, Option<Status>>,
    loaded: &LoadedIntervals,
) -> Option<BackfillNotice> {
    let mut first_stale = None;
    statuses.retain(|interval, status| {
        if !loaded.contains_key(interval) || *status == Some(Status::Fresh) {
            return true;
        }
        if status.is_some() {
            first_stale.get_or_insert(*interval);
        }
        false
    });
    first_stale.map(|interval| BackfillNotice::NotReloaded { interval })
}

/// Detects an interval that runs after later ones even though the result depends on their order.
fn out_of_order(
    pipeline: &Pipeline,
    due: &BTreeSet<Interval>,
    loaded: &LoadedIntervals,
) -> Option<BackfillNotice> {
    let interval = *due.first()?;
    let mut later = loaded
        .range(interval.next()..)
        .map(|(other, _)| *other)
        .filter(|other| !due.contains(other));
    let next = later.next()?;
    let last = later.next_back().unwrap_or(next);

    if reads_itself(pipeline) {
        return Some(BackfillNotice::InvalidatesLater { interval });
    }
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

/// The ranges without a `present` interval, between the first and the last one that is present or
/// was once `recorded`.
fn missing_ranges(
    mut present: BTreeSet<Interval>,
    recorded: &BTreeSet<Interval>,
) -> Vec<(Interval, Interval)> {
    let known: BTreeSet<Interval> = present.union(recorded).copied().collect();
    present.extend(known.first().map(|first| first.previous()));
    present.extend(known.last().map(|last| last.next()));
    gaps(&present)
}

/// The intervals that are missing, overwritten or of older code after the `due` runs.
fn remaining_work(
    pipeline: &Pipeline,
    state: &ScenarioState<'_>,
    due: &BTreeSet<Interval>,
    loaded: &LoadedIntervals,
) -> Vec<BackfillNotice> {
    let mut notices = Vec::new();
    let mut recorded = state.recorded_intervals();
    recorded.retain(|interval| Some(interval.unit) == pipeline.interval);
    let gaps = missing_ranges(loaded.keys().chain(due).copied().collect(), &recorded);
    if !gaps.is_empty() {
        notices.push(BackfillNotice::Gaps(gaps));
    }

    // Repeating an interval overwrites all later ones in turn.
    let is_overwritten =
        |interval: &Interval| state.is_overwritten(*interval) && !due.contains(interval);
    let first = loaded.keys().copied().find(is_overwritten);
    let last = loaded.keys().chain(due).copied().max();
    if let (Some(first), Some(last)) = (first, last) {
        notices.push(BackfillNotice::Overwritten { first, last });
    }

    let code = state.code();
    let older: Vec<Interval> = loaded
        .iter()
        .filter(|(interval, other)| **other != code && !due.contains(*interval))
        .map(|(interval, _)| *interval)
        .collect();
    if let (Some(first), Some(last)) = (older.first(), older.last()) {
        notices.push(BackfillNotice::OlderCode {
            first: *first,
            last: *last,
            count: older.len(),
        });
    }
    notices
}
