//! Describes one version of a table for a signature.
//!
//! The manifest has the state that a reader reconstructs from the log, so it stays the same when
//! checkpoints are written or earlier entries expire. Only the entry of the version itself is
//! covered byte for byte.

use super::cache::TableSnapshot;
use super::commit::{AFTER_RUN, RUN_ID};
use super::deletion_vector::stored_path;
use super::log::{actions, entry_name, io_error, load, message, wrapped};
use super::protocol::reader_features;
use super::references::path_in_table;
use super::{ACCESS, time_travel};
use crate::common::confined::{ConfinementError, confined_file};
use crate::common::state_file::child;
use crate::content::hash_file;
use crate::object::ObjectStores;
use deltalake_core::kernel::LogicalFileView;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTableError};
use rayon::prelude::*;
use runi_io::StorageError;
use runi_io::connector::{RunOutput, hash_content};
use runi_io::path::{is_directory, remote_address};
use runi_io::runtime::block_on;
use runi_io::source::DELTA_LOG;
use runi_model::content::{ManifestFile, TableManifest};
use runi_model::ir::TimeTravel;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Reads a version of a table in full, by default the latest. Returns `None` if there is no table.
/// A local `path` must be absolute.
pub(crate) fn describe(
    stores: &ObjectStores,
    path: &Path,
    version: Option<u64>,
) -> Result<Option<TableManifest>, StorageError> {
    if remote_address(path).is_none() && !is_directory(&path.join(DELTA_LOG))? {
        return Ok(None);
    }

    let listed = block_on(ACCESS, read_log(stores, path, version))?;
    let Some(mut table) = listed.map_err(|error| log_error(path, &error))? else {
        return Ok(None);
    };

    let hash = |file: &mut ManifestFile| -> Result<(), StorageError> {
        if remote_address(path).is_none() {
            confined_file(path, &file.path).map_err(ConfinementError::into_invalid_content)?;
        }

        let hashes = hash_file(stores, &child(path, &file.path))?;
        file.sha256 = hashes.map(|hashes| hashes.sha256);
        Ok(())
    };
    table.files.par_iter_mut().try_for_each(hash)?;

    table.files.sort_unstable();
    Ok(Some(table))
}

/// The last version that a run has committed, which may be its compaction.
///
/// A sink that skips its batch may still commit a state. Then only the `latest` version is checked,
/// because a search for a commit that does not exist would read the whole log.
pub(super) async fn version_of_run(
    latest: &TableSnapshot,
    output: &RunOutput<'_>,
) -> DeltaResult<Option<u64>> {
    let oldest = match output.digest {
        Some(_) => 0,
        None => latest.version(),
    };
    let names_run = |info: &Value| {
        [RUN_ID, AFTER_RUN]
            .into_iter()
            .any(|key| info.get(key).and_then(Value::as_str) == Some(output.run_id))
    };

    for version in (oldest..=latest.version()).rev() {
        let Some(entry) = latest.log.read_commit_entry(version).await? else {
            break;
        };

        let actions = actions(&entry, version)?;
        let info = actions.iter().find_map(|action| action.get("commitInfo"));
        if info.is_some_and(names_run) {
            return Ok(Some(version));
        }
    }

    Ok(None)
}

/// Tells a failure of the storage from a damaged log.
pub(super) fn log_error(path: &Path, error: &DeltaTableError) -> StorageError {
    match io_error(error) {
        Some(source) => StorageError::io("read", path)(source),
        None => {
            let context = format!("cannot read the log of `{}`", path.display());
            StorageError::context(context)(message(error))
        }
    }
}

/// The manifest of a version, without the hashes of its files.
async fn read_log(
    stores: &ObjectStores,
    path: &Path,
    version: Option<u64>,
) -> DeltaResult<Option<TableManifest>> {
    let Some(mut table) = load(stores, path).await? else {
        return Ok(None);
    };
    if let Some(version) = version {
        let selected = time_travel::load(&table, TimeTravel::Version(version)).await?;
        table = selected
            .ok_or_else(|| DeltaTableError::generic(format!("it has no version {version}")))?;
    }

    let state = table.snapshot()?;
    Ok(Some(TableManifest {
        id: state.metadata().id().to_owned(),
        version: state.version(),
        metadata: table_metadata(state),
        files: list_files(path, state)?,
    }))
}

fn table_metadata(state: &DeltaTableState) -> BTreeMap<String, String> {
    let (protocol, metadata) = (state.protocol(), state.metadata());
    let configuration: BTreeMap<&String, &String> = metadata.configuration().iter().collect();
    let protocol = json!([protocol.min_reader_version(), reader_features(protocol)]);

    [
        ("configuration", json!(configuration).to_string()),
        (
            "partitionColumns",
            json!(metadata.partition_columns()).to_string(),
        ),
        ("protocol", protocol.to_string()),
        ("schema", metadata.schema_string().clone()),
    ]
    .map(|(key, value)| (key.to_owned(), value))
    .into()
}

/// The data files of a version, the files with their deletion vectors, and its log entry.
fn list_files(table: &Path, state: &DeltaTableState) -> DeltaResult<Vec<ManifestFile>> {
    let inside = |path: &str| {
        path_in_table(table, path).ok_or_else(|| {
            DeltaTableError::generic(format!("the file `{path}` is outside of the table"))
        })
    };

    let mut files = Vec::new();
    let mut other_files = BTreeSet::from([entry_name(state.version())]);
    for file in state.log_data().iter() {
        files.push(ManifestFile {
            path: inside(&file.path())?,
            sha256: None,
            metadata: file_metadata(&file)?,
        });

        let vector = file.deletion_vector_descriptor();
        if let Some(path) = vector.as_ref().and_then(stored_path) {
            other_files.insert(inside(&path)?);
        }
    }

    files.extend(other_files.into_iter().map(|path| ManifestFile {
        path,
        sha256: None,
        metadata: BTreeMap::new(),
    }));
    Ok(files)
}

/// The parts of an `add` action that affect reading.
fn file_metadata(file: &LogicalFileView) -> DeltaResult<BTreeMap<String, String>> {
    let mut metadata = BTreeMap::from([("size".to_owned(), file.size().to_string())]);

    // A log can also omit a null, or write it as an empty string.
    let partition: BTreeMap<String, String> = file
        .partition_values_map()
        .into_iter()
        .filter_map(|(column, value)| Some((column, value.filter(|it| !it.is_empty())?)))
        .collect();
    if !partition.is_empty() {
        metadata.insert("partitionValues".to_owned(), json!(partition).to_string());
    }

    if let Some(vector) = file.deletion_vector_descriptor() {
        let descriptor = json!([
            vector.storage_type,
            vector.path_or_inline_dv,
            vector.offset,
            vector.size_in_bytes,
            vector.cardinality,
        ]);
        metadata.insert("deletionVector".to_owned(), descriptor.to_string());
    }

    // Readers skip files by their statistics. These contain values, so only their hash is listed.
    if let Some(statistics) = file.stats() {
        let hashes = hash_content(statistics.as_bytes()).map_err(wrapped)?;
        metadata.insert("stats".to_owned(), hashes.sha256);
    }

    Ok(metadata)
}
