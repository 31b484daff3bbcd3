//! The labels that stay with stored rows.
//!
//! The compiler knows the labels of today's code, but a dataset keeps the rows of earlier code. So
//! a run compares the state of each source with its contract, and a command that shows or copies
//! values asks for the [`sensitive_columns`].
//!
//! - `sources` checks the sources of a run.
//! - `search` finds the datasets that a location reads, with the help of `paths`.
//! - `dataset` reads the state of one of them into `stored_rows`.
//! - `intervals` finds the per-interval outputs that a state does not record.

mod dataset;
mod intervals;
mod paths;
mod search;
mod sources;
mod stored_rows;

pub(crate) use intervals::unrecorded_files;
pub(crate) use search::{Lookup, is_denial, needs_state_access};
pub(crate) use sources::{IncompleteColumn, StoredSources, load_source_states, source_origins};

use crate::error::EngineError;
use crate::run::RunOptions;
use runi_io::dataset::{DatasetLayout, StoredColumn};
use runi_model::contract::Contract;
use runi_model::ir::{DataLocation, RecordFormat, UpstreamSink};
use search::RowSearch;
use std::collections::BTreeSet;

/// The names of the columns whose stored values have labels, and of the fields of `contract` that
/// read them. `sinks` are those of the workspace whose rows the location includes, and `datasets`
/// are their paths.
///
/// # Errors
/// If a state cannot be read.
pub fn sensitive_columns(
    location: &DataLocation,
    datasets: &[String],
    sinks: &[UpstreamSink],
    contract: Option<&Contract>,
    options: &RunOptions,
) -> Result<BTreeSet<String>, EngineError> {
    let search = RowSearch {
        location,
        datasets,
        sinks,
        is_written: !sinks.is_empty(),
        is_previous_output: false,
        options,
    };
    let found = search.find(Lookup::StateOnly)?;

    let mut names = BTreeSet::new();
    for rows in found.rows_or_denial(location)? {
        for (position, column) in rows.labeled_columns() {
            let fields = contract.map(|it| {
                rows.matching(location)
                    .fields(&column.name, Some(position), it)
            });
            names.extend(fields.into_iter().flatten().map(|field| field.name.clone()));
            names.insert(column.name.clone());
        }
    }
    Ok(names)
}

/// The columns that the stored rows of a sink's dataset may have, including those that it no longer
/// writes. Empty if the format has no column names.
///
/// # Errors
/// If the state cannot be read.
pub fn stored_columns(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<Vec<StoredColumn>, EngineError> {
    if !has_names(location) {
        return Ok(Vec::new());
    }

    let found = RowSearch::of_dataset(location, options).find(Lookup::StateOnly)?;
    let layouts = found.into_layouts(location)?.into_iter();
    Ok(layouts.flat_map(|layout| layout.columns).collect())
}

/// The layouts of the rows that a sink's dataset has in the current environment, and not in its base.
/// Empty if the state is lost.
///
/// # Errors
/// If the state cannot be read.
pub(crate) fn output_layouts(
    location: &DataLocation,
    lookup: Lookup,
    options: &RunOptions,
) -> Result<Vec<DatasetLayout>, EngineError> {
    let search = RowSearch {
        is_previous_output: true,
        ..RowSearch::of_dataset(location, options)
    };
    Ok(search.find(lookup)?.into_layouts(location)?)
}

/// The layouts of the rows that a source would read. Empty if their state is lost.
///
/// # Errors
/// If the state cannot be read.
pub(crate) fn source_layouts(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<Vec<DatasetLayout>, EngineError> {
    let found = RowSearch::of_dataset(location, options).find(Lookup::ExistingRows)?;
    Ok(found.into_layouts(location)?)
}

/// Whether the columns are matched by name, and not by position.
fn has_names(location: &DataLocation) -> bool {
    match location.record_format() {
        RecordFormat::Csv { header, .. } => header,
        RecordFormat::Shaped(layout) => layout.has_names,
        _ => true,
    }
}
