//! Prepares a full refresh, while the datasets still know their intervals.

use super::{BackfillError, IntervalRange, RequestedScenario, RunnerRequest};
use crate::error::EngineError;
use crate::run::RunOptions;
use crate::status::{ScenarioState, is_missing, is_unreadable, loaded_partitions};
use runi_io::dataset::Resolution;
use runi_io::{ErrorCategory, StorageError};
use runi_model::diagnostics::run::REFRESH_INPUT_MISSING;
use runi_model::graph::ScenarioGraph;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::ir::{DataLocation, is_interval_template};
use runi_model::refresh::RefreshedDatasets;
use runi_model::text::quoted;
use runi_model::zone::Zone;
use std::collections::BTreeSet;

/// How many missing inputs an error names.
const NAMED_INPUTS: usize = 10;

/// Lets only the first writer of a dataset delete its rows. Without an explicit range, also requests
/// all intervals that the datasets have. Fails if their inputs are gone.
pub(super) fn prepare(
    scenarios: &mut [RequestedScenario<'_>],
    options: &RunOptions,
    request: &RunnerRequest,
) -> Result<(), BackfillError> {
    let mut datasets = RefreshedDatasets::default();
    let mut deleted = Vec::new();
    for scenario in scenarios.iter_mut() {
        let pipeline = scenario.pipeline;
        let first_writers = datasets.add(&pipeline.slug, pipeline.refreshed_paths())?;
        if !first_writers.is_empty() {
            scenario.resolution = Resolution::Strict;
        }
        deleted.push(plan_intervals(scenario, options, request)?);
    }

    for (scenario, intervals) in scenarios.iter().zip(&deleted) {
        let missing = missing_inputs(scenario, intervals, scenarios, options);
        if !missing.is_empty() {
            return Err(missing_inputs_error(&scenario.pipeline.slug, &missing).into());
        }
    }
    Ok(())
}

/// Without an explicit range, requests the recorded intervals. Returns the intervals whose inputs
/// must exist: the requested ones, and the later ones whose rows are deleted with them. A cluster
/// loads these in runs of their own.
fn plan_intervals(
    scenario: &mut RequestedScenario<'_>,
    options: &RunOptions,
    request: &RunnerRequest,
) -> Result<Vec<Interval>, BackfillError> {
    let pipeline = scenario.pipeline;
    let Some(unit) = pipeline.interval else {
        return Ok(Vec::new());
    };

    let state = ScenarioState::load(pipeline, options)?;
    let recorded = state.recorded_intervals();
    let mut stored = covering(&recorded, unit, pipeline.zone(), request.now)?;

    if request.range.start.is_some() {
        let is_discarded =
            |interval: &&Interval| scenario.intervals.binary_search(interval).is_err();
        scenario.discarded = stored.iter().filter(is_discarded).copied().collect();

        let last = scenario.intervals.last();
        stored.retain(|interval| Some(interval) > last && !options.stream.accepts_gaps);
        return Ok([scenario.intervals.as_slice(), stored.as_slice()].concat());
    }

    if scenario.resolution == Resolution::FullRefresh && state.has_unrecorded_rows() {
        return Err(BackfillError::UnknownIntervals {
            scenario: pipeline.slug.clone(),
            first_recorded: recorded.first().copied(),
        });
    }
    if !stored.is_empty() {
        scenario.intervals = stored;
    }
    Ok(scenario.intervals.clone())
}

/// The paths that `scenario` would only find missing after the rows were deleted. This leaves out
/// what one of the `requested` scenarios is going to write.
fn missing_inputs(
    scenario: &RequestedScenario<'_>,
    intervals: &[Interval],
    requested: &[RequestedScenario<'_>],
    options: &RunOptions,
) -> Vec<String> {
    // The run that deletes the rows has read the inputs that all intervals share.
    let deletes_rows = scenario.resolution == Resolution::FullRefresh;
    let mut missing: Vec<DataLocation> = scenario
        .pipeline
        .sources()
        .filter(|(_, source)| !source.previous)
        .map(|(_, source)| &source.location)
        .filter(|location| !deletes_rows || is_per_interval(location))
        .flat_map(|location| bound_locations(location, intervals))
        .filter(|location| is_missing(location, options))
        .collect();
    if missing.is_empty() {
        return Vec::new();
    }

    let empty = loaded_partitions(scenario.pipeline, intervals, options);
    missing.retain(|location| !empty.contains(&location.path) || is_unreadable(location, options));

    let mut written = Vec::new();
    for writer in requested {
        for sink in &writer.pipeline.sinks {
            for location in bound_locations(&sink.location, &writer.intervals) {
                written.extend(location.partition_files(&sink.partition));
                written.push(location.path);
            }
        }
    }

    // Each missing input is a node that reads it, and the last node writes all outputs.
    let readers = missing.iter().map(|input| {
        let input = (input.path.as_str(), input.format.record_format());
        (Some(input), Vec::new())
    });
    let graph = ScenarioGraph::new(readers.chain([(None, written)]));

    let nodes = missing.into_iter().enumerate();
    nodes
        .filter(|(node, _)| graph.upstream(*node).is_empty())
        .map(|(_, input)| input.path)
        .collect()
}

fn is_per_interval(location: &DataLocation) -> bool {
    is_interval_template(&location.path)
}

/// The locations that `location` names in these intervals.
fn bound_locations(location: &DataLocation, intervals: &[Interval]) -> Vec<DataLocation> {
    if !is_per_interval(location) {
        return vec![location.clone()];
    }

    let bind =
        |interval: &Interval| location.with_template(Some(&interval.in_path(&location.path)));
    intervals.iter().map(bind).collect()
}

fn missing_inputs_error(slug: &str, paths: &[String]) -> EngineError {
    let named = quoted(paths.iter().take(NAMED_INPUTS));
    let inputs = match paths.len().saturating_sub(NAMED_INPUTS) {
        0 => named,
        others => format!("{named} and {others} more"),
    };

    EngineError::from(StorageError::External {
        code: REFRESH_INPUT_MISSING.id,
        category: ErrorCategory::Data,
        message: format!(
            "a full refresh would delete rows that `{slug}` cannot load again, because it cannot \
             find {inputs}; nothing was changed. Restore these inputs, or keep their rows and \
             reload other intervals with `--force` and `--start`"
        ),
    })
}

/// The complete intervals of `unit` that overlap the `recorded` ones, whose unit may be another.
fn covering(
    recorded: &BTreeSet<Interval>,
    unit: IntervalUnit,
    zone: Zone,
    now: i64,
) -> Result<Vec<Interval>, BackfillError> {
    let mut intervals = BTreeSet::new();
    for interval in recorded {
        let range = IntervalRange {
            start: Some(*interval),
            end: Some(*interval),
        };
        match range.intervals(unit, zone, now) {
            // Days of the current month are loaded again once it has ended.
            Err(BackfillError::Incomplete { .. }) => {}
            found => intervals.extend(found?),
        }
    }
    Ok(intervals.into_iter().collect())
}
