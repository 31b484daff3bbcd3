//! Collects what the status of a workspace's datasets is derived from: its catalog, the state of its
//! datasets, and its run log.

use crate::comparison;
use crate::error::CommandError;
use runi_catalog::local::{RecentRuns, StoredStatus};
use runi_catalog::{Catalog, IntervalRange, RatedCatalog};
use runi_engine::run::RunOptions;
use runi_engine::runner::{Runner, RunnerRequest, ScenarioPlan};
use runi_engine::status::{ScenarioState, StaleReason, Status};
use runi_io::commit::is_committing;
use runi_io::run_log::{LogEntry, RunLog};
use runi_lang::workspace::Workspace;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::slice_report::InspectionReport;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

/// The run log of one environment, read incrementally.
pub(crate) struct FollowedLog {
    log: RunLog,
    environment: String,
    offset: u64,
    pub runs: RecentRuns,
}

impl FollowedLog {
    pub(crate) fn open(root: &Path, environment: &str) -> Result<Self, CommandError> {
        let mut log = Self {
            log: RunLog::at(root),
            environment: environment.to_owned(),
            offset: 0,
            runs: RecentRuns::new(environment),
        };
        log.update()?;
        Ok(log)
    }

    /// Reads the new lines. Returns whether anything has changed.
    pub(crate) fn update(&mut self) -> Result<bool, CommandError> {
        let end = self.log.read_from(self.offset, |entry| match entry {
            LogEntry::Run(record) => self.runs.add(*record),
            LogEntry::Alerts(run, alerts) => self.runs.add_alerts(&run, alerts),
            LogEntry::Skipped(it) => self.runs.add_skipped(it.slug, &it.environment, it.skipped),
            LogEntry::Unreadable => {}
        })?;

        let Some(end) = end else {
            (self.offset, self.runs) = (0, RecentRuns::new(&self.environment));
            return self.update().map(|_| true);
        };
        Ok(std::mem::replace(&mut self.offset, end) != end)
    }
}

/// A catalog, with what the storage of its datasets says about each scenario.
pub(crate) struct InspectedWorkspace {
    catalog: Arc<Catalog>,
    stored: BTreeMap<String, StoredStatus>,
}

impl InspectedWorkspace {
    /// Reads the state of the datasets of `pipelines`.
    pub(crate) fn read(
        workspace: &Workspace,
        pipelines: &[Pipeline],
        options: &RunOptions,
    ) -> Result<Self, CommandError> {
        // The names of changed inputs would take reading the whole run log again.
        let request = RunnerRequest {
            now: comparison::now(),
            names_inputs: false,
            ..RunnerRequest::default()
        };
        let plans = Runner::new(pipelines, options, &request)?.preview();
        Ok(Self::of_plans(workspace, pipelines, &plans, options))
    }

    /// As [`Self::read`], with the result of [`Runner::preview`].
    pub(crate) fn of_plans(
        workspace: &Workspace,
        pipelines: &[Pipeline],
        plans: &[(&Pipeline, ScenarioPlan)],
        options: &RunOptions,
    ) -> Self {
        let (name, environment) = (&workspace.manifest().name, workspace.environment());
        let mut catalog = Catalog::new(
            name,
            &environment.name,
            environment.outputs.as_deref(),
            pipelines,
        );
        catalog.load_code(|path| Some(workspace.text(path)?.to_string()));

        let status = |(pipeline, plan): &(&Pipeline, ScenarioPlan)| {
            (
                pipeline.slug.clone(),
                stored_status(pipeline, plan, options),
            )
        };
        Self {
            catalog: Arc::new(catalog),
            stored: plans.iter().map(status).collect(),
        }
    }

    pub(crate) fn rate(&self, log: &FollowedLog) -> RatedCatalog {
        log.runs
            .rate(&self.catalog, &self.stored, SystemTime::now())
    }
}

/// The intervals that all outputs of a scenario contain, oldest first. `None` if it has no
/// `@interval`, or its state cannot be read.
pub(crate) fn loaded_intervals(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Option<Vec<IntervalRange>> {
    pipeline.interval?;
    Some(loaded_ranges(&ScenarioState::load(pipeline, options).ok()?))
}

fn loaded_ranges(state: &ScenarioState<'_>) -> Vec<IntervalRange> {
    let loaded = state.spans().into_iter().filter(|span| span.code.is_some());
    let ranges = loaded.map(|span| IntervalRange {
        first: span.first,
        last: span.last,
    });
    IntervalRange::merged(ranges)
}

/// What has happened to the outputs of a scenario, and their intervals if they record any. Changed
/// inputs are left out, because a cluster starts runs for them.
pub(crate) fn inspect_outputs(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<(InspectionReport, Option<Vec<IntervalRange>>), CommandError> {
    // The outputs of a killed run may be only partly published.
    if is_committing(&options.root, "")? {
        return Err(CommandError::environment(
            "a commit is unfinished; the next run completes it",
        ));
    }

    let state = ScenarioState::load(pipeline, options)?;
    let has_intervals = pipeline.interval.is_some() && state.records_loads();
    let loaded = has_intervals.then(|| loaded_ranges(&state));

    // Intervals keep the code that loaded them until they are backfilled.
    let is_undeployed = pipeline.interval.is_none() && state.has_load_of_other_code();
    let modification = match state.modified_output()? {
        Some(reason) => Some(reason.to_string()),
        None => is_undeployed.then(|| "it was written by code that is not deployed".to_owned()),
    };

    let report = InspectionReport {
        is_missing: state.has_missing_output(),
        modification,
    };
    Ok((report, loaded))
}

fn statuses(plan: &ScenarioPlan) -> impl Iterator<Item = (Option<Interval>, &Status)> {
    let planned = plan
        .runs
        .iter()
        .filter_map(|run| Some((run.interval, run.status.as_ref()?)));
    let held = plan
        .held
        .iter()
        .map(|(interval, status)| (Some(*interval), status));
    planned.chain(held)
}

fn stored_status(pipeline: &Pipeline, plan: &ScenarioPlan, options: &RunOptions) -> StoredStatus {
    let mut stored = StoredStatus {
        loaded: loaded_intervals(pipeline, options),
        ..StoredStatus::default()
    };
    for (interval, status) in statuses(plan) {
        match (interval, status) {
            (None, Status::Fresh) => stored.exists = Some(true),
            (None, Status::Missing) => stored.exists = Some(false),
            // Without a schedule, nothing says that the last complete interval is due.
            (Some(interval), Status::Missing) if pipeline.schedule.is_some() => {
                stored.outdated = Some(format!("{interval} has not been loaded yet"));
            }
            (Some(interval), Status::Stale(StaleReason::InputsChanged(_))) => {
                stored.stale.push(interval)
            }
            (_, Status::Stale(reason)) if is_problem(reason) => {
                // Only a state can show these changes, even if the run log is on another machine.
                if interval.is_none() && is_compared_with_state(reason) {
                    stored.exists = Some(true);
                }
                stored.outdated.get_or_insert_with(|| reason.to_string());
            }
            _ => {}
        }
    }
    stored
}

fn is_compared_with_state(reason: &StaleReason) -> bool {
    matches!(
        reason,
        StaleReason::CodeChanged | StaleReason::InputsChanged(_)
    )
}

/// Whether the outputs are known to be out of date, or cannot be checked. The other reasons only
/// keep a run from being skipped.
fn is_problem(reason: &StaleReason) -> bool {
    match reason {
        StaleReason::CodeChanged
        | StaleReason::InputsChanged(_)
        | StaleReason::OutputModified(_)
        | StaleReason::Unavailable(_)
        | StaleReason::Unreadable(_)
        | StaleReason::EarlierInterval
        | StaleReason::LoadedEarly => true,
        StaleReason::Unversioned(_)
        | StaleReason::Volatile(_)
        | StaleReason::Stateless
        | StaleReason::UnfinishedCommit
        | StaleReason::Upstream(_)
        | StaleReason::UnhashedInputs => false,
    }
}
