//! Prepares a full refresh, while the datasets still know their intervals.

use super::{BackfillError, IntervalRange, RequestedScenario, RunnerRequest};
use crate::run::RunOptions;
use crate::status::ScenarioState;
use runi_io::dataset::Resolution;
use runi_model::glob::trim_path;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::ir::{Pipeline, RowRoute};
use runi_model::zone::Zone;
use std::collections::{BTreeMap, BTreeSet};

/// Lets only the first writer of a dataset delete its rows. Without an explicit range, also requests
/// all intervals that the datasets have.
pub(super) fn prepare(
    scenarios: &mut [RequestedScenario<'_>],
    options: &RunOptions,
    request: &RunnerRequest,
) -> Result<(), BackfillError> {
    let mut first_writers: BTreeMap<&str, &str> = BTreeMap::new();
    for scenario in scenarios {
        let pipeline = scenario.pipeline;
        if !is_first_writer(pipeline, &mut first_writers)? {
            scenario.resolution = Resolution::Strict;
        }

        if let (Some(unit), None) = (pipeline.interval, request.range.start) {
            let recorded = ScenarioState::load(pipeline, options)?.recorded_intervals();
            let intervals = covering(&recorded, unit, pipeline.zone(), request.now)?;
            if !intervals.is_empty() {
                scenario.intervals = intervals;
            }
        }
    }
    Ok(())
}

/// Whether no earlier scenario writes the datasets of `pipeline`. `first_writers` has the slugs by
/// path.
fn is_first_writer<'a>(
    pipeline: &'a Pipeline,
    first_writers: &mut BTreeMap<&'a str, &'a str>,
) -> Result<bool, BackfillError> {
    let (shared, own): (Vec<&str>, Vec<&str>) = pipeline
        .sinks
        .iter()
        .filter(|sink| sink.route != RowRoute::Invalid && !sink.location.only_appends())
        .map(|sink| trim_path(&sink.location.path))
        .partition(|path| first_writers.contains_key(path));

    let Some((path, first)) = shared
        .first()
        .and_then(|path| first_writers.get_key_value(path))
    else {
        first_writers.extend(own.into_iter().map(|path| (path, pipeline.slug.as_str())));
        return Ok(true);
    };
    if own.is_empty() {
        return Ok(false);
    }

    // A run refreshes all of its sinks or none.
    Err(BackfillError::SharedDataset {
        first: (*first).to_owned(),
        second: pipeline.slug.clone(),
        path: (*path).to_owned(),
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
