//! Keeps a Parquet source from reading the data files of a Delta table, on disk or in an object
//! store. Only the log tells which of their rows still exist.

use super::SourceSpec;
use crate::connector::STATE_DIRECTORY;
use crate::error::StorageError;
use runi_model::ir::StorageFormat;
use std::collections::HashSet;
use std::path::Path;

/// The directory that makes its parent a Delta table.
pub const DELTA_LOG: &str = "_delta_log";

/// Fails if one of the `files` is in the log of a Delta table, or is the state of a dataset. Both
/// have values of its rows without their labels.
pub fn reject_metadata_files<'a>(
    spec: &SourceSpec<'_>,
    files: impl Iterator<Item = &'a Path>,
) -> Result<(), StorageError> {
    // Searching the text is much faster than splitting 100,000 paths into their components.
    let may_be_metadata = |file: &&Path| {
        let text = file.to_string_lossy();
        text.contains(DELTA_LOG) || text.contains(STATE_DIRECTORY)
    };

    for file in files.filter(may_be_metadata) {
        let below_root = file.strip_prefix(spec.root).unwrap_or(file);
        let why = if file.iter().any(|name| name == DELTA_LOG) {
            "matches the log of a Delta table, which can contain sensitive values; write \
             `type=delta` with the path of the table"
        } else if below_root.iter().any(|name| name == STATE_DIRECTORY) {
            "matches the state of a dataset in `_runi`, which can contain sensitive values; write \
             the path of the dataset"
        } else {
            continue;
        };
        return Err(spec.bad_input(&spec.location.path, why));
    }
    Ok(())
}

/// Fails if one of the `files` that a directory or glob expands to is in a Delta table. `base` is
/// the directory that was listed, and `has_log` tells whether a directory contains [`DELTA_LOG`].
pub fn reject_delta_files<'a>(
    spec: &SourceSpec<'_>,
    base: &Path,
    files: impl Iterator<Item = &'a Path>,
    has_log: impl Fn(&Path) -> Result<bool, StorageError>,
) -> Result<(), StorageError> {
    if !matches!(spec.location.format, StorageFormat::Parquet { .. }) {
        return Ok(());
    }

    // The listing may have started inside a table, at a partition such as `day=2026-01-05`.
    let is_partition = |path: &Path| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().contains('='))
    };
    let top = base
        .ancestors()
        .find(|path| !is_partition(path))
        .unwrap_or(base);

    let mut visited = HashSet::new();
    for file in files {
        for directory in file.ancestors().skip(1) {
            if !directory.starts_with(top) || !visited.insert(directory) {
                break;
            }
            if has_log(directory)? {
                let why = "matches the data files of a Delta table, which also contain deleted \
                           rows; write `type=delta` with the path of the table";
                return Err(spec.bad_input(&spec.location.path, why));
            }
        }
    }
    Ok(())
}
