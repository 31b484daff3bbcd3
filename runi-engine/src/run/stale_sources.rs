//! Detects sources that lack the current results of the upstream scenario.

use super::RunOptions;
use crate::error::EngineError;
use crate::status::find_dataset_in;
use runi_io::connector::{Connector, StateTarget, StoredState};
use runi_io::dataset::{DatasetState, RowIntegrity};
use runi_io::{ErrorCategory, StorageError};
use runi_model::diagnostics::run::STATE_DIVERGED;
use runi_model::ir::{DataLocation, Pipeline, StorageFormat, UpstreamSink};
use runi_model::location_pattern::is_same_location;

/// Checks that no other tool has changed the table of a materialized step that `pipeline` reads.
/// The step checks this too, but it may be excluded from the run.
///
/// # Errors
/// If one has, or the table cannot be read.
pub(super) fn reject_modified_steps(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<(), EngineError> {
    for (node, source) in pipeline.sources().filter(|_| options.recorded) {
        if !source.is_materialized_step || !source.location.format.is_table() {
            continue;
        }

        let stored = find_dataset_in(&source.location, &options.connectors, &options.root)?;
        let integrity = stored.unwrap_or_default().integrity;
        if !matches!(integrity, RowIntegrity::Modified | RowIntegrity::Diverged) {
            continue;
        }

        let message = format!(
            "source `{}`: another tool has changed the rows of the materialized step in `{}`; \
             nothing was read. Reload the scenario with `runi run {scenario} --full-refresh`; if the \
             rows were added on purpose, keep them with `runi run {scenario} --adopt`, without \
             excluding the step",
            node.name,
            source.location.path,
            scenario = pipeline.written_slug(),
        );
        return Err(diverged(message));
    }
    Ok(())
}

/// Checks that no source reads a location that its sink has abandoned.
///
/// The default location of a sink depends on its mode. After a change of the mode and back, the
/// name of the sink refers to rows that are older than those which its readers have already seen.
///
/// # Errors
/// If one does.
pub(super) fn reject_abandoned_sources(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<(), EngineError> {
    for (node, source) in pipeline.sources().filter(|_| options.recorded) {
        for sink in pipeline.sinks_read_by(node.id) {
            let Some(newer) = newer_location(&source.location, sink, options) else {
                continue;
            };

            let message = format!(
                "source `{}`: the rows in `{}` are outdated, because `{writer}` has since written \
                 to `{newer}` with another mode; nothing was read. Update them with \
                 `runi run {writer}`, or delete `{newer}` if it is no longer needed",
                node.name,
                source.location.path,
                writer = sink.scenario,
            );
            return Err(diverged(message));
        }
    }
    Ok(())
}

fn diverged(message: String) -> EngineError {
    EngineError::from(StorageError::External {
        code: STATE_DIVERGED.id,
        category: ErrorCategory::Data,
        message,
    })
}

/// The path to which `sink` has written newer rows than those at `location`, if there is one.
fn newer_location(
    location: &DataLocation,
    sink: &UpstreamSink,
    options: &RunOptions,
) -> Option<String> {
    let reads_sink = is_same_location(&sink.path, &location.path);
    let path = sink.alternative_path.as_ref().filter(|_| reads_sink)?;
    // Files of all formats store their state in the same way.
    let format = if location.format == StorageFormat::Delta {
        StorageFormat::parquet()
    } else {
        StorageFormat::Delta
    };

    // Both are compared in the environment whose copy the source reads.
    let connectors = &options.connectors;
    let copies = connectors.read_locations(location);
    let alternatives = connectors.read_locations(&DataLocation::new(path, format));
    let mut pairs = copies.iter().zip(alternatives.iter());
    let (own, alternative) = pairs.find_map(|(copy, it)| Some((read_state(copy, options)?, it)))?;
    let other = read_state(alternative, options)?;

    (own.has_moved_to(&other) && has_rows(alternative, options)).then(|| alternative.path.clone())
}

/// `None` after an error, because the reader may have no access to the other location.
fn read_state(location: &DataLocation, options: &RunOptions) -> Option<Box<DatasetState>> {
    let store = options.connectors.get(location).ok()?.state()?;
    match store.read_state(&target(location, options)) {
        Ok(StoredState::Found(state)) => Some(state),
        _ => None,
    }
}

/// The state of a file remains when the file is deleted.
fn has_rows(location: &DataLocation, options: &RunOptions) -> bool {
    let connector = options.connectors.get(location).ok();
    let store = connector.and_then(Connector::state);
    let stored = store.and_then(|store| store.load(&target(location, options)).ok());
    stored.is_some_and(|stored| stored.has_rows)
}

fn target<'a>(location: &'a DataLocation, options: &'a RunOptions) -> StateTarget<'a> {
    StateTarget {
        root: &options.root,
        location,
    }
}
