//! Decides which runs of one scenario are due.

use super::{BackfillNotice, RequestedScenario, RunnerRequest};
use crate::error::EngineError;
use crate::run::{RunOptions, with_timeout};
use crate::status::{InputChange, InputVersions, RunHistory, ScenarioState, StaleReason, Status};
use runi_io::dataset::{Fingerprint, Resolution};
use runi_model::interval::{Interval, Period, gaps};
use runi_model::ir::{Pipeline, SinkNode, WriteMode};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The number of most recent intervals whose local input files a run checks for changes. The limit
/// keeps the cost of a run independent of its history. A preview checks all of them.
const FILE_CHECK_LIMIT: usize = 100;

/// Who has asked for a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requester {
    /// A command or a schedule names it, or it is the last complete interval or in the lookback.
    User,
    /// Runi reloads a completed interval on its own. Such a run is never forced, and its failure
    /// stops no other run.
    Automatic,
}

/// A scenario or one of its intervals, with its status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedRun {
    pub interval: Option<Interval>,
    /// `None` if the request runs it whatever its status is.
    pub status: Option<Status>,
    pub requester: Requester,
    /// The value for [`RunOptions::rewrites`].
    pub(super) rewrites: bool,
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
    /// The stale intervals that only the user can decide to reload.
    pub held: BTreeMap<Interval, Status>,
    pub notices: Vec<BackfillNotice>,
    /// The versions on which the status of the only run is based, if that run can record them.
    pub(super) inputs: Option<InputVersions>,
}

impl ScenarioPlan {
    /// The runs that are not fresh.
    pub fn due(&self) -> impl Iterator<Item = &PlannedRun> {
        self.runs.iter().filter(|run| run.is_due())
    }
}

/// An upstream run that a preview has planned or held, so that no state shows it yet.
#[derive(Debug)]
pub(super) struct PendingRun<'a> {
    pub(super) slug: &'a str,
    pub(super) interval: Option<Interval>,
    /// The instants of its interval.
    pub(super) period: Option<Period>,
}

/// The completed intervals of a scenario, with their code.
type LoadedIntervals = BTreeMap<Interval, Fingerprint>;

#[derive(Debug)]
pub(super) struct Planner<'a> {
    pub(super) options: &'a RunOptions,
    pub(super) request: &'a RunnerRequest,
    pub(super) history: Arc<RunHistory>,
}

impl Planner<'_> {
    /// As [`Planner::plan`], for a scenario that is about to run.
    ///
    /// # Errors
    /// After a signal, or if planning takes longer than the scenario's `@timeout`.
    pub(super) fn plan_with_timeout(
        &self,
        scenario: &RequestedScenario<'_>,
    ) -> Result<ScenarioPlan, EngineError> {
        with_timeout(scenario.pipeline.timeout, self.options, |options| {
            let planner = Planner {
                options,
                request: self.request,
                history: Arc::clone(&self.history),
            };
            let plan = planner.plan(scenario, None);

            // The plan may be based on reads that were abandoned.
            if options.interrupt.load(Relaxed) {
                return Err(EngineError::Interrupted);
            }
            Ok(plan)
        })
    }

    /// Only a `preview` has pending upstream runs.
    pub(super) fn plan(
        &self,
        scenario: &RequestedScenario<'_>,
        preview: Option<&[PendingRun<'_>]>,
    ) -> ScenarioPlan {
        let pipeline = scenario.pipeline;
        let has_intervals = pipeline.interval.is_some();
        // A scenario is fresh even if it keeps rows of older code, and only a run can adopt them.
        let must_run = self.options.resolution == Resolution::Adopt || !self.may_skip(pipeline);
        if self.options.resolution == Resolution::FullRefresh || !has_intervals && must_run {
            let mut plan = self.plan_all(scenario, None);
            if !scenario.discarded.is_empty() {
                let ranges = consecutive_ranges(&scenario.discarded);
                plan.notices.push(BackfillNotice::Discarded(ranges));
            }
            return plan;
        }

        // Without a range, the run also names the gaps, so it must verify all intervals.
        let is_confined = has_intervals && self.request.range.start.is_some();
        let verified = is_confined.then_some(scenario.intervals.as_slice());

        match ScenarioState::load_for(pipeline, verified, self.options) {
            Ok(state) if has_intervals => self.plan_intervals(scenario, &state, preview),
            Ok(state) => {
                let pending = preview.unwrap_or_default();
                let status = self.status(&state, None, pending, self.request.now);

                // Without a checkpoint, the versions also identify the batch, so the run observes
                // them as late as it can.
                let is_reusable = pipeline.has_checkpoints();
                ScenarioPlan {
                    inputs: state.observed_inputs().filter(|_| is_reusable),
                    ..self.plan_all(scenario, Some(&status))
                }
            }
            Err(error) => self.plan_without_state(scenario, error),
        }
    }

    fn may_skip(&self, pipeline: &Pipeline) -> bool {
        !self.options.force && !self.request.never_skipped.contains(&pipeline.slug)
    }

    /// Gives all requested runs the same status.
    fn plan_all(&self, scenario: &RequestedScenario<'_>, status: Option<&Status>) -> ScenarioPlan {
        let run = |interval| PlannedRun {
            interval,
            status: status.cloned(),
            requester: Requester::User,
            rewrites: false,
        };

        if scenario.pipeline.interval.is_none() {
            return ScenarioPlan {
                runs: vec![run(None)],
                ..ScenarioPlan::default()
            };
        }

        let (intervals, waiting) = self.ready_intervals(scenario, scenario.complete_until);
        ScenarioPlan {
            runs: intervals.into_iter().map(Some).map(run).collect(),
            notices: Vec::from_iter(waiting),
            ..ScenarioPlan::default()
        }
    }

    /// The requested intervals that end by `complete_until`, a Unix timestamp in seconds. If the
    /// last complete interval has to wait, the one before it takes its place.
    fn ready_intervals(
        &self,
        scenario: &RequestedScenario<'_>,
        complete_until: i64,
    ) -> (Vec<Interval>, Option<BackfillNotice>) {
        let (pipeline, range) = (scenario.pipeline, self.request.range);
        let (mut ready, waiting): (Vec<Interval>, Vec<Interval>) = scenario
            .intervals
            .iter()
            .partition(|interval| interval.period(pipeline.zone()).end <= complete_until);
        let Some(&interval) = waiting.first() else {
            return (ready, None);
        };

        if range.start.is_none() {
            // Without a start, the range is always valid.
            ready.extend(
                range
                    .of_scenario(pipeline, complete_until)
                    .unwrap_or_default(),
            );
            ready.sort_unstable();
            ready.dedup();
        }
        (ready, Some(BackfillNotice::WaitsForUpstream { interval }))
    }

    /// Lets the runs report the error: they are logged, send alerts, and can be retried.
    pub(super) fn plan_without_state(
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
        now: i64,
    ) -> Status {
        match state.status(interval, &self.history, now) {
            Status::Fresh => pending_writer(state, interval, pending, now)
                .map_or(Status::Fresh, |slug| {
                    Status::Stale(StaleReason::Upstream(slug.to_owned()))
                }),
            status => status,
        }
    }

    /// Adds the loaded intervals that have not ended to `held`, and reports them. Once they have
    /// ended, nothing shows that they were loaded too early.
    fn hold_unfinished(
        &self,
        pipeline: &Pipeline,
        loaded: &LoadedIntervals,
        held: &mut BTreeMap<Interval, Status>,
    ) -> Option<BackfillNotice> {
        let unit = pipeline.interval?;
        let current = unit.containing_in(self.request.now, pipeline.zone());
        let early = || loaded.range(current..).map(|(interval, _)| *interval);

        held.extend(early().map(|interval| (interval, Status::Stale(StaleReason::LoadedEarly))));
        Some(BackfillNotice::LoadedEarly {
            first: early().next()?,
            last: early().next_back()?,
        })
    }

    fn plan_intervals(
        &self,
        scenario: &RequestedScenario<'_>,
        state: &ScenarioState<'_>,
        preview: Option<&[PendingRun<'_>]>,
    ) -> ScenarioPlan {
        let pipeline = scenario.pipeline;
        let pending = preview.unwrap_or_default();
        let loaded: LoadedIntervals = state.loaded_intervals().collect();
        let has_range = self.request.range.start.is_some();

        // The stored states also know the upstream scenarios that are not selected.
        let stored_until = state.inputs_complete_until(self.request.now);
        let complete_until = scenario.complete_until.min(stored_until);
        let (ready, waiting) = self.ready_intervals(scenario, complete_until);
        let status = |interval| self.status(state, Some(interval), pending, complete_until);

        let (unrequested, requested): (BTreeSet<Interval>, BTreeSet<Interval>) =
            ready.into_iter().partition(|interval| {
                self.request.requester == Requester::Automatic
                    && loaded.contains_key(interval)
                    && !state.is_in_lookback(*interval, complete_until)
            });

        let mut statuses: BTreeMap<Interval, Option<Status>> = BTreeMap::new();
        for &interval in requested.union(&safe_reloads(pipeline, state, &loaded, &unrequested)) {
            let found = self.may_skip(pipeline).then(|| status(interval));
            statuses.insert(interval, found);
        }

        let mut stale = Vec::from_iter(unrequested);
        if !has_range {
            let (reloaded, changed) =
                outdated_intervals(pipeline, state, &loaded, preview, complete_until);
            for interval in reloaded {
                statuses
                    .entry(interval)
                    .or_insert_with(|| Some(status(interval)));
            }
            stale.extend(changed);
        }
        stale.retain(|interval| !statuses.contains_key(interval));

        let mut notices = Vec::from_iter(waiting);
        let mut not_reloaded = BTreeMap::new();
        let depends_on_order = pipeline.sinks.iter().any(depends_on_load_order);
        if !pipeline.reads_previous() && depends_on_order {
            repeat_later_intervals(&mut statuses, &loaded, has_range);
        } else if pipeline.reads_previous() && !self.options.force {
            not_reloaded = keep_loaded_intervals(&mut statuses, &loaded);
            let first = not_reloaded.keys().next().copied();
            notices.extend(first.map(|interval| BackfillNotice::NotReloaded { interval }));
        }

        // A sink skips a batch that it has had before, even if its rows were replaced since. After an
        // edit, it only does so with `--adopt`.
        let adopts = self.options.resolution == Resolution::Adopt;
        let sink_would_skip = |interval: Interval| {
            let code = loaded.get(&interval);
            code.is_some_and(|code| adopts || *code == state.code())
        };
        let runs: Vec<PlannedRun> = statuses
            .into_iter()
            .map(|(interval, status)| PlannedRun {
                interval: Some(interval),
                status,
                requester: if requested.contains(&interval) {
                    Requester::User
                } else {
                    Requester::Automatic
                },
                rewrites: depends_on_order && sink_would_skip(interval),
            })
            .collect();

        let due = runs.iter().filter(|run| run.is_due());
        let due: BTreeSet<Interval> = due.filter_map(|run| run.interval).collect();
        notices.extend(out_of_order(pipeline, &due, &loaded));
        notices.extend(upstream_gaps(state, &runs, pending));
        if !has_range {
            notices.extend(remaining_work(pipeline, state, &due, &loaded));
        }

        stale.retain(|interval| !due.contains(interval));
        if let (Some(&first), Some(&last)) = (stale.first(), stale.last()) {
            let count = stale.len();
            notices.push(BackfillNotice::PossiblyStale { first, last, count });
        }
        let mut held = held_intervals(state, &due, &loaded, &stale);
        held.extend(not_reloaded);
        notices.extend(self.hold_unfinished(pipeline, &loaded, &mut held));

        let mut plan = ScenarioPlan {
            runs,
            held,
            notices,
            inputs: None,
        };
        if self.options.resolution == Resolution::Adopt {
            plan.notices.retain(|notice| match notice {
                BackfillNotice::OlderCode { .. } => false,
                BackfillNotice::Overwritten { .. } => !pipeline.reads_previous(),
                _ => true,
            });
            plan_adoption(&mut plan.runs, requested.last().copied());
            if let Some((first, last, count)) = older_code(state, &due, &loaded)
                && !plan.runs.is_empty()
            {
                let adopted = BackfillNotice::Adopted { first, last, count };
                plan.notices.push(adopted);
            }
        }
        plan
    }
}

/// The completed intervals that a run without a range would reload, in chronological order. A
/// cluster starts a run for each. `pipeline` must not be bound to an interval.
///
/// # Errors
/// If the storage of a sink cannot be read.
pub fn stale_intervals(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<Vec<Interval>, EngineError> {
    if pipeline.interval.is_none() {
        return Ok(Vec::new());
    }

    let state = ScenarioState::load(pipeline, options)?;
    let loaded: LoadedIntervals = state.loaded_intervals().collect();
    let changed = changed_intervals(&state, &loaded, FILE_CHECK_LIMIT);
    let mut stale = intervals_to_reload(pipeline, &state, &loaded, &changed);

    if let Some(&first) = stale.first()
        && pipeline.sinks.iter().any(depends_on_load_order)
    {
        stale.extend(loaded.range(first..).map(|(interval, _)| *interval));
    }
    Ok(stale.into_iter().collect())
}

/// The loaded intervals that a run without a range reloads, and all whose inputs have changed.
fn outdated_intervals(
    pipeline: &Pipeline,
    state: &ScenarioState<'_>,
    loaded: &LoadedIntervals,
    preview: Option<&[PendingRun<'_>]>,
    now: i64,
) -> (BTreeSet<Interval>, Vec<Interval>) {
    let limit = preview.map_or(FILE_CHECK_LIMIT, |_| loaded.len());
    let changed = changed_intervals(state, loaded, limit);
    let mut reloaded = intervals_to_reload(pipeline, state, loaded, &changed);

    let pending = preview.unwrap_or_default();
    if !pending.is_empty() && state.has_upstream() {
        let is_pending =
            |interval: &Interval| pending_writer(state, Some(*interval), pending, now).is_some();
        reloaded.extend(loaded.keys().copied().filter(is_pending));
    }
    (reloaded, changed.into_keys().collect())
}

/// Checks the local files of only the `file_limit` most recent intervals.
fn changed_intervals(
    state: &ScenarioState<'_>,
    loaded: &LoadedIntervals,
    file_limit: usize,
) -> BTreeMap<Interval, InputChange> {
    state.changed_intervals(loaded.keys().rev().take(file_limit).min().copied())
}

/// The loaded intervals that are stale, and whose reload can neither lose nor duplicate rows.
fn intervals_to_reload(
    pipeline: &Pipeline,
    state: &ScenarioState<'_>,
    loaded: &LoadedIntervals,
    changed: &BTreeMap<Interval, InputChange>,
) -> BTreeSet<Interval> {
    if pipeline.reads_previous() {
        return BTreeSet::new();
    }

    let mut stale: BTreeSet<Interval> = changed
        .iter()
        .filter(|(_, change)| **change == InputChange::Loaded && state.has_upstream())
        .map(|(interval, _)| *interval)
        .collect();
    let intervals = loaded.keys().copied();
    stale.extend(intervals.filter(|interval| state.is_overwritten(*interval)));

    safe_reloads(pipeline, state, loaded, &stale)
}

/// Those of the `candidates` that can be reloaded without losing rows.
fn safe_reloads(
    pipeline: &Pipeline,
    state: &ScenarioState<'_>,
    loaded: &LoadedIntervals,
    candidates: &BTreeSet<Interval>,
) -> BTreeSet<Interval> {
    let Some(&first) = candidates.first() else {
        return BTreeSet::new();
    };

    let intervals = candidates.iter().copied();
    if !pipeline.sinks.iter().any(depends_on_load_order) {
        return intervals
            .filter(|interval| state.is_reloadable(*interval))
            .collect();
    }

    // A reload overwrites rows of the later intervals, so all of them must be reloaded in turn.
    let mut later = loaded.range(first..).map(|(interval, _)| *interval);
    let last_unsafe = later.rfind(|interval| !state.is_reloadable(*interval));
    intervals
        .filter(|interval| Some(*interval) > last_unsafe)
        .collect()
}

/// The intervals that stay stale after the `due` runs. `changed` are those with other inputs.
fn held_intervals(
    state: &ScenarioState<'_>,
    due: &BTreeSet<Interval>,
    loaded: &LoadedIntervals,
    changed: &[Interval],
) -> BTreeMap<Interval, Status> {
    let overwritten = loaded
        .keys()
        .filter(|interval| state.is_overwritten(**interval) && !due.contains(*interval))
        .map(|interval| (*interval, StaleReason::EarlierInterval));
    let changed = changed
        .iter()
        .map(|interval| (*interval, StaleReason::InputsChanged(Vec::new())));

    overwritten
        .chain(changed)
        .map(|(interval, reason)| (interval, Status::Stale(reason)))
        .collect()
}

/// Makes sure that a run commits the adoption. If none is due, the `last` requested interval runs,
/// and its sinks keep their rows.
fn plan_adoption(runs: &mut Vec<PlannedRun>, last: Option<Interval>) {
    if let Some(first) = runs.iter_mut().find(|run| run.is_due()) {
        // Sinks do not know that a shared input counts within the lookback.
        first.rewrites |= matches!(
            first.status,
            Some(Status::Stale(StaleReason::InputsChanged(_)))
        );
    } else if last.is_some() {
        runs.retain(|run| run.interval != last);
        runs.push(PlannedRun {
            interval: last,
            status: None,
            requester: Requester::User,
            rewrites: false,
        });
    }
}

/// The first and the last interval of each range in `intervals`, which must be sorted.
fn consecutive_ranges(intervals: &[Interval]) -> Vec<(Interval, Interval)> {
    intervals
        .chunk_by(|one, other| one.next() == *other)
        .filter_map(|range| Some((*range.first()?, *range.last()?)))
        .collect()
}

/// The upstream intervals that these `runs` lack, unless a `pending` run loads them.
fn upstream_gaps(
    state: &ScenarioState<'_>,
    runs: &[PlannedRun],
    pending: &[PendingRun<'_>],
) -> Vec<BackfillNotice> {
    let reading: BTreeSet<Interval> = runs.iter().filter_map(|run| run.interval).collect();

    let mut notices = Vec::new();
    for (scenario, mut missing) in state.missing_upstream_intervals(&reading) {
        let loading = pending.iter().filter(|run| run.slug == scenario);
        for interval in loading.filter_map(|run| run.interval) {
            missing.remove(&interval);
        }

        let gaps = consecutive_ranges(&Vec::from_iter(missing));
        if !gaps.is_empty() {
            notices.push(BackfillNotice::UpstreamGaps { scenario, gaps });
        }
    }
    notices
}

/// The scenario of a pending run that can make this one stale.
fn pending_writer<'p>(
    state: &ScenarioState<'_>,
    interval: Option<Interval>,
    pending: &[PendingRun<'p>],
    now: i64,
) -> Option<&'p str> {
    let found = pending.iter().find(|run| match (interval, run.period) {
        (None, _) => true,
        (Some(interval), None) => state.is_in_lookback(interval, now),
        (Some(interval), Some(written)) => state.depends_on(interval, written),
    });
    found.map(|run| run.slug)
}

/// Whether the rows of a sink depend on the order in which intervals are loaded.
pub(super) fn depends_on_load_order(sink: &SinkNode) -> bool {
    matches!(sink.mode, WriteMode::History { .. })
        || sink.mode.is_unordered_replace() && sink.has_unique_key()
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

/// Keeps a scenario that reads its own output from counting the rows of an interval twice. Returns
/// the stale intervals among those that it removes.
fn keep_loaded_intervals(
    statuses: &mut BTreeMap<Interval, Option<Status>>,
    loaded: &LoadedIntervals,
) -> BTreeMap<Interval, Status> {
    let mut stale = BTreeMap::new();
    statuses.retain(|interval, status| {
        if !loaded.contains_key(interval) || *status == Some(Status::Fresh) {
            return true;
        }

        stale.extend(status.take().map(|status| (*interval, status)));
        false
    });
    stale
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

    if pipeline.reads_previous() {
        return Some(BackfillNotice::InvalidatesLater { interval });
    }
    pipeline
        .sinks
        .iter()
        .any(depends_on_load_order)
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
    let first = present
        .first()
        .into_iter()
        .chain(recorded.first())
        .min()
        .copied();
    let last = present
        .last()
        .into_iter()
        .chain(recorded.last())
        .max()
        .copied();
    present.extend(first.map(Interval::previous));
    present.extend(last.map(Interval::next));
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

    if let Some((first, last, count)) = older_code(state, due, loaded) {
        notices.push(BackfillNotice::OlderCode { first, last, count });
    }
    notices
}

/// The first and the last interval that keeps rows of older code after the `due` runs, and the
/// number of such intervals.
fn older_code(
    state: &ScenarioState<'_>,
    due: &BTreeSet<Interval>,
    loaded: &LoadedIntervals,
) -> Option<(Interval, Interval, usize)> {
    let code = state.code();
    let older: Vec<Interval> = loaded
        .iter()
        .filter(|(interval, other)| **other != code && !due.contains(*interval))
        .map(|(interval, _)| *interval)
        .collect();
    Some((*older.first()?, *older.last()?, older.len()))
}
