//! Compares the files and tables of intervals with the intervals that their state records.

use super::paths::listing_spec;
use crate::run::RunOptions;
use runi_io::StorageError;
use runi_io::dataset::DatasetState;
use runi_model::glob::trim_path;
use runi_model::interval::Interval;
use runi_model::ir::DataLocation;
use std::collections::BTreeSet;

/// For each output at `template` that `source` reads, the intervals that have its path.
pub(super) fn outputs_of_intervals(
    template: &str,
    source: &DataLocation,
    options: &RunOptions,
) -> Result<Vec<Vec<Interval>>, StorageError> {
    let connector = options.connectors.get(source)?;
    let spec = listing_spec(source, &options.root);
    let paths: Vec<String> = if source.format.is_table() {
        match connector.source().map(|tables| tables.status(&spec, None)) {
            None | Some(Err(StorageError::NoInput { .. })) => Vec::new(),
            Some(status) => status.map(|_| vec![source.path.clone()])?,
        }
    } else {
        let files = connector.existing_files(&spec)?;
        files.iter().map(|file| file.name.to_string()).collect()
    };

    let absolute = |path: &str| options.root.join(trim_path(path)).display().to_string();
    let template = absolute(template);
    let outputs = paths
        .iter()
        .map(|path| Interval::of_path(&template, &absolute(path)));
    Ok(outputs.filter(|intervals| !intervals.is_empty()).collect())
}

/// The first and the last interval whose files at the `template` are not known to have the masks
/// in `state`.
///
/// # Errors
/// If the files cannot be listed.
pub(crate) fn unrecorded_files(
    template: &DataLocation,
    state: Option<&DatasetState>,
    options: &RunOptions,
) -> Result<Option<(Interval, Interval)>, StorageError> {
    let outputs = outputs_of_intervals(&template.path, &template.of_all_intervals(), options)?;
    Ok(unrecorded_intervals(state, &outputs))
}

/// The first and the last interval of the `outputs` that predate `state`, or that Runi has not
/// written. Nothing shows that they are masked.
pub(super) fn unrecorded_intervals(
    state: Option<&DatasetState>,
    outputs: &[Vec<Interval>],
) -> Option<(Interval, Interval)> {
    let is_recorded = |interval: &Interval| {
        let Some(state) = state else {
            return false;
        };
        let (mut writers, mut pending) = (state.writers.values(), state.reload_pending.values());
        writers.any(|writer| writer.load_of(Some(*interval)).is_some())
            || pending.any(|intervals| intervals.contains(interval))
    };

    let unrecorded: BTreeSet<Interval> = outputs
        .iter()
        .filter(|intervals| !intervals.iter().any(is_recorded))
        .filter_map(|intervals| intervals.first().copied())
        .collect();
    Some((*unrecorded.first()?, *unrecorded.last()?))
}
