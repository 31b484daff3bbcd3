//! The paths at which the datasets behind a source may have a state.

use crate::run::RunOptions;
use runi_io::StorageError;
use runi_io::connector::{Connector, StateStore, StateTarget};
use runi_io::source::local::{ListedPath, check_inside, display_path, list_paths};
use runi_io::source::{DELTA_LOG, SourceSpec};
use runi_model::glob::{is_glob, literal_prefix, parents, partitioned_directory};
use runi_model::ir::{DataLocation, StorageFormat, is_bucket};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A spec that lists every file that the source may read, even if it skips a dangling link.
pub(super) fn listing_spec<'a>(location: &'a DataLocation, root: &'a Path) -> SourceSpec<'a> {
    SourceSpec {
        skips_dangling_links: true,
        ..SourceSpec::of(&location.path, location, None, root)
    }
}

/// The paths of the datasets that a source reaches through a partition, a link, or a data file of a
/// Delta table.
pub(super) fn indirect_datasets(
    location: &DataLocation,
    options: &RunOptions,
) -> Result<BTreeSet<String>, StorageError> {
    let connector = options.connectors.get(location).ok();
    if location.format.is_table() || connector.and_then(Connector::state).is_none() {
        return Ok(BTreeSet::new());
    }

    let directory_of = |file: &str| partitioned_directory(file).map(|path| format!("{path}/"));
    // The path may name a partition, or a file in one.
    let prefix = literal_prefix(&location.path);
    let named = directory_of(prefix).or_else(|| directory_of(&format!("{prefix}/")));
    let mut paths = BTreeSet::from_iter(named);
    let reads_parquet = matches!(location.format, StorageFormat::Parquet { .. });
    if location.scheme().is_some() {
        if reads_parquet {
            paths.extend(enclosing_remote_table(location, options)?);
        }
        return Ok(paths);
    }

    // The source reports the errors of its listing.
    let root = &options.root;
    let real_root = root.canonicalize().unwrap_or_else(|_| root.clone());
    let spec = listing_spec(location, root);
    let mut files = list_paths(&spec).unwrap_or_default();
    // One regular file stands for all others in its directory.
    files.dedup_by(|file, kept| {
        !file.is_link && !kept.is_link && file.path.parent() == kept.path.parent()
    });
    files.retain(|file| check_inside(&spec, &file.path).is_ok());

    let mut directories = BTreeSet::new();
    for ListedPath { path, is_link } in files {
        let target = is_link.then(|| path.canonicalize().ok()).flatten();
        let directory = target.as_ref().unwrap_or(&path).parent();
        directories.extend(directory.map(Path::to_path_buf));

        match target {
            Some(target) => {
                let path = display_path(&real_root, &target);
                paths.insert(directory_of(&path).unwrap_or(path));
            }
            None => paths.extend(directory_of(&display_path(root, &path))),
        }
    }

    if reads_parquet {
        let tables = enclosing_delta_tables(&directories);
        paths.extend(tables.iter().map(|table| display_path(&real_root, table)));
    }
    Ok(paths)
}

/// The address of the Delta table that contains the objects of a source. The source itself rejects
/// the tables that it finds by listing a prefix.
fn enclosing_remote_table(
    source: &DataLocation,
    options: &RunOptions,
) -> Result<Option<String>, StorageError> {
    let directories = parents(literal_prefix(&source.path)).rev();

    for directory in directories.take_while(|it| is_bucket(it)) {
        if has_remote_log(directory, source, options)? {
            return Ok(Some(directory.to_owned()));
        }
    }
    Ok(None)
}

/// Whether `directory`, in the object store of `source`, has a Delta log.
pub(super) fn has_remote_log(
    directory: &str,
    source: &DataLocation,
    options: &RunOptions,
) -> Result<bool, StorageError> {
    let log = format!("{directory}/{DELTA_LOG}");
    probe_store(&log, source, options, |store, log| store.is_delta_log(log))
}

/// Calls `probe` for a `prefix` in the object store of `source`.
pub(super) fn probe_store(
    prefix: &str,
    source: &DataLocation,
    options: &RunOptions,
    probe: impl FnOnce(&dyn StateStore, &StateTarget<'_>) -> Result<bool, StorageError>,
) -> Result<bool, StorageError> {
    let location = source.with_template(Some(prefix));
    let connector = options.connectors.get(&location).ok();
    let Some(store) = connector.and_then(Connector::state) else {
        return Ok(false);
    };

    let target = StateTarget {
        root: &options.root,
        location: &location,
    };
    probe(store, &target)
}

/// The real paths of the Delta tables that contain the `directories`.
fn enclosing_delta_tables(directories: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let mut visited = BTreeSet::new();
    let mut tables = Vec::new();

    for directory in directories.iter().filter_map(|it| it.canonicalize().ok()) {
        let table = directory
            .ancestors()
            .take_while(|path| visited.insert(path.to_path_buf()))
            .find(|path| path.join(DELTA_LOG).is_dir());
        tables.extend(table.map(Path::to_path_buf));
    }
    tables
}

/// The path at which a location may have a state. A glob may select the files of a directory.
pub(super) fn own_dataset(location: &DataLocation) -> Option<String> {
    let path = &location.path;
    let fixed = path.replace("${start}", "").replace("${end}", "");
    if !is_glob(&fixed) || location.format.is_database() {
        return Some(path.clone());
    }

    let (directory, _) = literal_prefix(path).rsplit_once('/')?;
    (!location.format.is_table()).then(|| format!("{directory}/"))
}
