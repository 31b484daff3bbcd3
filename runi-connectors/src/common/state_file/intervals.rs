//! The state of a dataset whose intervals each have their own file, directory or table.
//!
//! It has no witness, whose size would grow with every interval. An interval is loaded if it is
//! recorded and its output exists.

use super::listing::{OutputIndex, find_file, list_directory};
use super::{StateDocument, StateFile, child, locate};
use crate::object::ObjectStores;
use runi_io::StorageError;
use runi_io::connector::{STATE_DIRECTORY, StateTarget};
use runi_io::dataset::{DatasetState, Fingerprint, LoadRecord, RowIntegrity, StoredDataset};
use runi_io::path::state_directory;
use runi_model::glob::trim_path;
use runi_model::interval::Interval;
use runi_model::ir::{is_interval_template, scheme};
use std::path::Path;

const BOUNDS: [&str; 2] = ["${start}", "${end}"];

/// The directory that all intervals of a path share. It is empty, or ends with `/`.
pub(crate) fn shared_directory(template: &str) -> &str {
    Template::parse(template).directory
}

/// A path with `${start}` or `${end}`, split after the directory that all intervals share.
struct Template<'a> {
    /// Empty, or ends with `/`.
    directory: &'a str,
    rest: &'a str,
}

impl<'a> Template<'a> {
    fn parse(path: &'a str) -> Self {
        let path = trim_path(path);
        let first_bound = BOUNDS.iter().filter_map(|bound| path.find(bound)).min();
        let fixed = first_bound.and_then(|end| path.get(..end)).unwrap_or(path);

        let (directory, rest) = path.split_at(fixed.rfind('/').map_or(0, |slash| slash + 1));
        Self { directory, rest }
    }

    fn state_file(&self, state_directory: &Path) -> StateFile {
        let name = format!("{}.state", Fingerprint::of([self.rest]));
        StateFile(child(state_directory, name))
    }
}

impl StateFile {
    /// The file that a sink with this path writes.
    pub(super) fn of_template(root: &Path, path: &str) -> Result<Self, StorageError> {
        let template = Template::parse(path);
        let directory = match scheme(path) {
            Some(_) => child(Path::new(template.directory), STATE_DIRECTORY),
            None => state_directory(root, template.directory)?,
        };
        Ok(template.state_file(&directory))
    }
}

/// Reads the state file of a location that [`is_interval_template`].
pub(super) fn read_template(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
) -> Result<StateDocument, StorageError> {
    let template = Template::parse(&target.location.path);
    let directory = locate(target.root, template.directory);
    let file = template.state_file(&child(&directory, STATE_DIRECTORY));
    file.read(stores)
}

/// As [`StateStore::load`](runi_io::connector::StateStore::load), for a location that
/// [`is_interval_template`]. Intervals whose output was deleted are left out.
///
/// # Errors
/// When the state or the shared directory cannot be read.
pub(crate) fn load_intervals(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
) -> Result<StoredDataset, StorageError> {
    let document = read_template(stores, target)?;
    if document.is_lost {
        return Ok(StoredDataset {
            state: None,
            integrity: RowIntegrity::Diverged,
            has_rows: true,
        });
    }
    let Some(mut state) = document.trusted_state() else {
        return Ok(StoredDataset::default());
    };

    let had_intervals = records(&state).next().is_some();
    let template = Template::parse(&target.location.path);
    let directory = locate(target.root, template.directory);
    let outputs = OutputIndex::of(stores, &directory)?;
    for interval in std::mem::take(&mut state.label_pending.intervals) {
        if outputs.contains(&interval.in_path(template.rest))? {
            state.label_pending.intervals.insert(interval);
        }
    }
    for writer in state.writers.values_mut() {
        let mut missing = Vec::new();
        for interval in writer.intervals.keys() {
            if !outputs.contains(&interval.in_path(template.rest))? {
                missing.push(*interval);
            }
        }
        for interval in missing {
            writer.intervals.remove(&interval);
        }
    }

    let is_emptied = had_intervals && records(&state).next().is_none();
    let has_rows = records(&state).any(|record| record.rows > 0);
    Ok(StoredDataset {
        state: Some(state),
        integrity: if is_emptied {
            RowIntegrity::Emptied
        } else {
            RowIntegrity::Intact
        },
        has_rows,
    })
}

/// Whether an object store lacks the output of `interval`, in a place that [`load_intervals`] does
/// not list, such as `${start}/a.csv`.
///
/// # Errors
/// When the store cannot be read.
pub(crate) fn lacks_nested_output(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
    interval: Interval,
) -> Result<bool, StorageError> {
    let path = &target.location.path;
    if !is_interval_template(path) || !Template::parse(path).rest.contains('/') {
        return Ok(false);
    }

    let output = locate(target.root, &interval.in_path(path));
    Ok(find_file(stores, &output)?.is_none() && list_directory(stores, &output)?.is_empty())
}

/// Implements [`StateStore::record_erasure`](runi_io::connector::StateStore::record_erasure).
pub(crate) fn record_erasure(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
) -> Result<(), StorageError> {
    let path = &target.location.path;
    if !is_interval_template(path) {
        return record_erasure_of_file(stores, &locate(target.root, path));
    }
    if read_template(stores, target)?.state.is_none() {
        return Ok(());
    }

    StateFile::of_template(target.root, path)?.update(stores, |document| {
        if let Some(state) = &mut document.state {
            state.record_erasure();
        }
    })
}

/// The rewrite of a single file commits no state if another tool has changed the file.
fn record_erasure_of_file(stores: &ObjectStores, output: &Path) -> Result<(), StorageError> {
    let file = StateFile::of_file(output);
    if file.read(stores)?.state.is_none() {
        return Ok(());
    }

    file.update(stores, |document| {
        if let Some(state) = &mut document.state {
            state.advance_erasure_time();
            state.forget_value_ranges();
        }
    })
}

/// The number of rows that the intervals of [`load_intervals`] have loaded.
///
/// # Errors
/// As [`load_intervals`].
pub(crate) fn count_interval_rows(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
) -> Result<u64, StorageError> {
    let stored = load_intervals(stores, target)?;
    let rows = stored.state.iter().flat_map(records).map(|load| load.rows);
    Ok(rows.fold(0, u64::saturating_add))
}

pub(super) fn records(state: &DatasetState) -> impl Iterator<Item = &LoadRecord> {
    state
        .writers
        .values()
        .flat_map(|writer| writer.intervals.values())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_is_split_after_its_shared_directory() {
        for (path, directory, rest) in [
            ("${start}.csv", "", "${start}.csv"),
            ("./out/day=${start}/a/", "out/", "day=${start}/a"),
            ("/a/${end}/${start}", "/a/", "${end}/${start}"),
            ("s3://lake/t_${start}", "s3://lake/", "t_${start}"),
        ] {
            let template = Template::parse(path);
            assert_eq!((template.directory, template.rest), (directory, rest));
        }
    }
}
