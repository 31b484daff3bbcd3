//! Finds the version of one location without reading its rows.
//!
//! | Location | Version |
//! |---|---|
//! | a dataset that only Runi has written | its `data_version`, which the same output keeps |
//! | another Delta table | its ID and version |
//! | other files and objects | their names and [`DataFile::version`]s |
//! | a database, a log, a plugin's connector | none |

use crate::labels::{is_denial, needs_state_access};
use crate::run::RunOptions;
use rayon::prelude::*;
use runi_io::StorageError;
use runi_io::connector::{Connectors, StateTarget};
use runi_io::dataset::{Fingerprint, RowIntegrity, StoredDataset};
use runi_io::source::{DataFile, FileListing, SourceSpec};
use runi_model::glob::is_glob;
use runi_model::ir::{DataLocation, is_bucket, is_partition_file};
use std::path::Path;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    Known(Fingerprint),
    /// The location has no versions.
    Unversioned,
    /// The location does not exist, for example because it was archived.
    Missing,
    /// An error hides the version, so the rows may have changed. A run reports the error.
    Unreadable,
}

impl Version {
    /// Whether the location exists and can be read.
    pub(super) fn is_available(self) -> bool {
        !matches!(self, Self::Missing | Self::Unreadable)
    }

    pub(super) fn known(self) -> Option<Fingerprint> {
        match self {
            Self::Known(version) => Some(version),
            Self::Unversioned | Self::Missing | Self::Unreadable => None,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Observation {
    pub(super) version: Version,
    /// See [`DataFile::racy_for`].
    pub(super) racy_for: Duration,
}

impl From<Version> for Observation {
    fn from(version: Version) -> Self {
        Self {
            version,
            racy_for: Duration::ZERO,
        }
    }
}

/// The result of [`find_dataset`].
pub(super) type DatasetLookup = Result<Option<StoredDataset>, StorageError>;

/// The result of [`observe`].
pub(super) struct ObservedLocation {
    pub(super) observed: Observation,
    pub(super) dataset: DatasetLookup,
    /// `None` unless the location has files.
    pub(super) listing: Option<FileListing>,
}

impl ObservedLocation {
    fn without_files(version: Version, dataset: DatasetLookup) -> Self {
        Self {
            observed: version.into(),
            dataset,
            listing: None,
        }
    }
}

/// The version of a location, and its dataset if it may be one. A database is only asked for its
/// state if the caller `needs_dataset`.
pub(super) fn observe(
    location: &DataLocation,
    needs_dataset: bool,
    options: &RunOptions,
) -> ObservedLocation {
    let dataset_if = |is_needed: bool| {
        if is_needed {
            find_dataset(location, options)
        } else {
            Ok(None)
        }
    };

    if location.only_appends() || location.is_http_api() {
        return ObservedLocation::without_files(Version::Unversioned, Ok(None));
    }
    // An `update` by another client may leave no trace that the state could reveal.
    if location.format.is_database() {
        return ObservedLocation::without_files(Version::Unversioned, dataset_if(needs_dataset));
    }
    if location.format.is_versioned() {
        let dataset = find_dataset(location, options);
        let version = data_version(&dataset);
        let version = version.unwrap_or_else(|| table_version(location, options));
        return ObservedLocation::without_files(version, dataset);
    }

    // Comparing a large directory with its state would list it once more.
    let listing = match list_files(location, options) {
        Ok(listing) => listing,
        Err(error) => return ObservedLocation::without_files(Version::Unreadable, Err(error)),
    };
    let files = &listing.files;
    let is_partition =
        |file: &DataFile| file.name.rsplit('/').next().is_some_and(is_partition_file);
    let may_be_dataset = files.len() == 1 || files.iter().any(is_partition);
    let dataset = dataset_if(may_be_dataset);

    let observed = match data_version(&dataset) {
        Some(version) if location.shape.file_modified.is_none() => version.into(),
        _ => observe_files(location, files),
    };
    ObservedLocation {
        observed,
        dataset,
        listing: Some(listing).filter(|listing| !listing.files.is_empty()),
    }
}

/// The version that the storage itself reports, for a location that is only a part of a dataset.
pub(super) fn observe_storage(location: &DataLocation, options: &RunOptions) -> Observation {
    if location.only_appends() || location.is_http_api() || location.format.is_database() {
        Version::Unversioned.into()
    } else if location.format.is_versioned() {
        table_version(location, options).into()
    } else {
        match list_files(location, options) {
            Ok(listing) => observe_files(location, &listing.files),
            Err(_) => Version::Unreadable.into(),
        }
    }
}

/// Whether a run would find no input at this location. Files that cannot be listed count as missing.
pub(crate) fn is_missing(location: &DataLocation, options: &RunOptions) -> bool {
    if !location.format.is_database() {
        return !observe_storage(location, options).version.is_available();
    }

    let spec = SourceSpec::of(&location.path, location, None, &options.root);
    let status = options.connectors.status(&spec, None);
    matches!(status, Err(StorageError::NoInput { .. }))
}

/// Whether an error hides the files or the version of this location.
pub(crate) fn is_unreadable(location: &DataLocation, options: &RunOptions) -> bool {
    observe_storage(location, options).version == Version::Unreadable
}

/// The dataset that a source with this location reads. `None` if it cannot be one, or does not exist.
///
/// # Errors
/// If its state cannot be read.
pub(super) fn find_dataset(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<Option<StoredDataset>, StorageError> {
    find_dataset_in(location, &options.connectors, &options.root)
}

/// As [`find_dataset`], for a run that has its own connectors. `root` is the workspace.
pub(crate) fn find_dataset_in(
    location: &DataLocation,
    connectors: &Connectors,
    root: &Path,
) -> Result<Option<StoredDataset>, StorageError> {
    Ok(locate_dataset(location, connectors, root)?.map(|(_, dataset)| dataset))
}

/// As [`find_dataset_in`], with the location of the copy that the environment reads.
pub(crate) fn locate_dataset(
    location: &DataLocation,
    connectors: &Connectors,
    root: &Path,
) -> Result<Option<(DataLocation, StoredDataset)>, StorageError> {
    let fixed = location.path.replace("${start}", "").replace("${end}", "");
    let is_on_web = location.scheme().is_some() && !is_bucket(&location.path);
    if is_glob(&fixed) || is_on_web && !location.format.is_database() {
        return Ok(None);
    }

    let load = |location: &DataLocation| -> DatasetLookup {
        let target = StateTarget { root, location };
        let store = connectors.get(location)?.state();
        match store.map(|store| store.load(&target)) {
            Some(Err(StorageError::NoInput { .. })) => Ok(None),
            stored => stored.transpose(),
        }
    };

    let locations = connectors.read_locations(location);
    for location in locations.preferred {
        let Some(stored) = load(&location)? else {
            continue;
        };
        let is_loaded = stored.state.is_some() && stored.integrity != RowIntegrity::Emptied;
        if is_loaded || stored.has_rows {
            return Ok(Some((location, stored)));
        }
    }
    Ok(load(&locations.last)?.map(|stored| (locations.last, stored)))
}

/// Like a run, takes a source for no dataset if its reader is denied a state that it does not need.
/// `is_written` is whether a scenario of the workspace writes the location.
pub(crate) fn ignore_denial<T>(
    lookup: Result<Option<T>, StorageError>,
    location: &DataLocation,
    is_written: bool,
) -> Result<Option<T>, StorageError> {
    match lookup {
        Err(error) if is_denial(&error) && !needs_state_access(location, is_written) => Ok(None),
        lookup => lookup,
    }
}

/// The number of rows in the dataset that a source with this location reads. `None` if they cannot
/// be counted.
pub(super) fn count_rows(location: &DataLocation, options: &RunOptions) -> Option<u64> {
    let count = |location: &DataLocation| {
        let target = StateTarget {
            root: &options.root,
            location,
        };
        let store = options.connectors.get(location).ok()?.state()?;
        store.count_rows(&target).ok()
    };

    let locations = options.connectors.read_locations(location);
    let mut counts = locations.preferred.iter().map(count);
    let found = counts.find(|rows| *rows != Some(0));
    found.unwrap_or_else(|| count(&locations.last))
}

/// Without a state, the caller falls back to the version that the storage reports.
fn data_version(lookup: &DatasetLookup) -> Option<Version> {
    let dataset = lookup.as_ref().ok()?.as_ref();
    let dataset = dataset.filter(|dataset| dataset.integrity == RowIntegrity::Intact)?;
    Some(Version::Known(dataset.state.as_ref()?.data_version))
}

fn table_version(location: &DataLocation, options: &RunOptions) -> Version {
    let version = |location: &DataLocation| -> Result<Option<String>, StorageError> {
        let spec = SourceSpec::of(&location.path, location, None, &options.root);
        let source = options.connectors.get(location)?.source();
        source.map_or(Ok(None), |source| source.version(&spec))
    };

    let locations = options.connectors.read_locations(location);
    let mut versions = locations.preferred.iter().map(version);
    let found = versions.find(|found| !matches!(found, Ok(None)));
    match found.unwrap_or_else(|| version(&locations.last)) {
        Ok(Some(version)) => Version::Known(Fingerprint::of([version])),
        Ok(None) => Version::Missing,
        Err(_) => Version::Unreadable,
    }
}

fn list_files(location: &DataLocation, options: &RunOptions) -> Result<FileListing, StorageError> {
    let spec = SourceSpec {
        interrupt: &options.interrupt,
        ..SourceSpec::of(&location.path, location, None, &options.root)
    };
    options.connectors.listing(&spec)
}

fn observe_files(location: &DataLocation, files: &[DataFile]) -> Observation {
    if files.is_empty() {
        return Version::Missing.into();
    }

    let describe = |file: &DataFile| {
        let reads_time = location.shape.file_modified.is_some();
        let modified = file.modified_at().filter(|_| reads_time);
        let modified = modified.map_or(0, |time| time.timestamp_millis());
        Some(format!("{}\0{}\0{modified}", file.name, file.version()?))
    };
    let Some(versions) = files.par_iter().map(describe).collect::<Option<Vec<_>>>() else {
        return Version::Unversioned.into();
    };

    let racy_for = files.iter().map(DataFile::racy_for).max();
    Observation {
        version: Version::Known(Fingerprint::of(versions)),
        racy_for: racy_for.unwrap_or_default(),
    }
}
