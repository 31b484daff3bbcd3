//! Finds the version of one location without reading its rows.
//!
//! | Location | Version |
//! |---|---|
//! | a dataset that only Runi has written | its `data_version`, which the same output keeps |
//! | another Delta table | its ID and version |
//! | other files and objects | their names and [`DataFile::version`]s |
//! | a database, a log, a plugin's connector | none |

use crate::run::RunOptions;
use runi_io::StorageError;
use runi_io::connector::StateTarget;
use runi_io::dataset::{Fingerprint, RowIntegrity, StoredDataset};
use runi_io::source::{DataFile, SourceSpec};
use runi_model::glob::is_glob;
use runi_model::ir::{DataLocation, is_bucket, is_partition_file};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    Known(Fingerprint),
    /// The location has no versions.
    Unversioned,
    /// The location does not exist or cannot be read. A run reports why.
    Unavailable,
}

impl Version {
    pub(super) fn known(self) -> Option<Fingerprint> {
        match self {
            Self::Known(version) => Some(version),
            Self::Unversioned | Self::Unavailable => None,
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

/// The version of a location, and its dataset if it may be one. A database is only asked for its
/// state if the caller `needs_dataset`.
pub(super) fn observe(
    location: &DataLocation,
    needs_dataset: bool,
    options: &RunOptions,
) -> (Observation, Option<StoredDataset>) {
    if location.only_appends() {
        return (Version::Unversioned.into(), None);
    }
    // An `update` by another client may leave no trace that the state could reveal.
    if location.format.is_database() {
        let dataset = needs_dataset.then(|| find_dataset(location, options));
        return (Version::Unversioned.into(), dataset.flatten());
    }
    if location.format.is_versioned() {
        let dataset = find_dataset(location, options);
        let version = data_version(dataset.as_ref());
        let version = version.unwrap_or_else(|| table_version(location, options));
        return (version.into(), dataset);
    }

    // Comparing a large directory with its state would list it once more.
    let files = list_files(location, options);
    let is_partition =
        |file: &DataFile| file.name.rsplit('/').next().is_some_and(is_partition_file);
    let may_be_dataset = files.len() == 1 || files.iter().any(is_partition);
    let dataset = may_be_dataset
        .then(|| find_dataset(location, options))
        .flatten();

    let observation = match data_version(dataset.as_ref()) {
        Some(version) if location.shape.file_modified.is_none() => version.into(),
        _ => observe_files(location, &files),
    };
    (observation, dataset)
}

/// The version that the storage itself reports, for a location that is only a part of a dataset.
pub(super) fn observe_storage(location: &DataLocation, options: &RunOptions) -> Observation {
    if location.only_appends() || location.format.is_database() {
        Version::Unversioned.into()
    } else if location.format.is_versioned() {
        table_version(location, options).into()
    } else {
        observe_files(location, &list_files(location, options))
    }
}

/// Whether a run would find no input at this location. Files that cannot be listed count as missing.
pub(crate) fn is_missing(location: &DataLocation, options: &RunOptions) -> bool {
    if !location.format.is_database() {
        return observe_storage(location, options).version == Version::Unavailable;
    }

    let spec = SourceSpec::of(&location.path, location, None, &options.root);
    let status = options.connectors.status(&spec, None);
    matches!(status, Err(StorageError::NoInput { .. }))
}

/// The dataset that a source with this location reads. `None` if it cannot be one, and after an
/// error.
pub(super) fn find_dataset(location: &DataLocation, options: &RunOptions) -> Option<StoredDataset> {
    let fixed = location.path.replace("${start}", "").replace("${end}", "");
    let is_on_web = location.scheme().is_some() && !is_bucket(&location.path);
    if is_glob(&fixed) || is_on_web && !location.format.is_database() {
        return None;
    }

    let load = |location: &DataLocation| {
        let target = StateTarget {
            root: &options.root,
            location,
        };
        let store = options.connectors.get(location).ok()?.state()?;
        store.load(&target).ok()
    };

    // A source prefers the environment's own output, if it exists.
    let redirected = options.connectors.written(location);
    if redirected != *location {
        let stored = load(&redirected)?;
        let is_loaded = stored.state.is_some() && stored.integrity != RowIntegrity::Emptied;
        if is_loaded || stored.has_rows {
            return Some(stored);
        }
    }
    load(location)
}

fn data_version(dataset: Option<&StoredDataset>) -> Option<Version> {
    let dataset = dataset.filter(|dataset| dataset.integrity == RowIntegrity::Intact)?;
    Some(Version::Known(dataset.state.as_ref()?.data_version))
}

fn table_version(location: &DataLocation, options: &RunOptions) -> Version {
    let version = |location: &DataLocation| {
        let spec = SourceSpec::of(&location.path, location, None, &options.root);
        let source = options.connectors.get(location).ok()?.source()?;
        source.version(&spec)
    };

    let redirected = options.connectors.written(location);
    (redirected != *location)
        .then(|| version(&redirected))
        .flatten()
        .or_else(|| version(location))
        .map_or(Version::Unavailable, |version| {
            Version::Known(Fingerprint::of([version]))
        })
}

fn list_files(location: &DataLocation, options: &RunOptions) -> Vec<DataFile> {
    let spec = SourceSpec {
        interrupt: &options.interrupt,
        ..SourceSpec::of(&location.path, location, None, &options.root)
    };
    options.connectors.files(&spec).unwrap_or_default()
}

fn observe_files(location: &DataLocation, files: &[DataFile]) -> Observation {
    if files.is_empty() {
        return Version::Unavailable.into();
    }

    let describe = |file: &DataFile| {
        let reads_time = location.shape.file_modified.is_some();
        let modified = file.modified_at().filter(|_| reads_time);
        let modified = modified.map_or(0, |time| time.timestamp_millis());
        Some(format!("{}\0{}\0{modified}", file.name, file.version()?))
    };
    let Some(versions) = files.iter().map(describe).collect::<Option<Vec<_>>>() else {
        return Version::Unversioned.into();
    };

    let racy_for = files.iter().map(DataFile::racy_for).max();
    Observation {
        version: Version::Known(Fingerprint::of(versions)),
        racy_for: racy_for.unwrap_or_default(),
    }
}
