//! Describes one version of a table for a signature.
//!
//! The manifest has the state that a reader reconstructs from the log, so it stays the same when
//! checkpoints are written or earlier entries expire. Incremental readers replay those entries
//! instead, so the manifest also has a history: the entries that still exist, and their files.

use super::cache::TableSnapshot;
use super::commit::{AFTER_RUN, RUN_ID};
use super::deletion_vector::stored_path;
use super::log::{actions, entry_name, io_error, load, message, wrapped};
use super::protocol::{has_change_feed, reader_features};
use super::read::parse_entry;
use super::references::path_in_table;
use super::{ACCESS, time_travel};
use crate::common::confined::{ConfinementError, confined_file};
use crate::common::state_file::child;
use crate::content::hash_file;
use crate::object::ObjectStores;
use deltalake_core::kernel::{Action, LogicalFileView};
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError};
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
    let Some((mut table, earlier_files)) = listed.map_err(|error| log_error(path, &error))? else {
        return Ok(None);
    };

    let hash = |file: &mut ManifestFile| -> Result<(), StorageError> {
        file.sha256 = hash_table_file(stores, path, &file.path)?;
        Ok(())
    };
    table.files.par_iter_mut().try_for_each(hash)?;
    table.files.sort_unstable();

    // A vacuum may have deleted some of these files.
    let remaining = earlier_files
        .into_par_iter()
        .filter_map(|name| {
            let sha256 = hash_table_file(stores, path, &name).transpose()?;
            Some(sha256.map(|sha256| (name, sha256)))
        })
        .collect::<Result<Vec<_>, StorageError>>()?;
    table.history.get_or_insert_default().extend(remaining);

    Ok(Some(table))
}

/// The SHA-256 hash of a file of a table. `None` if it does not exist.
fn hash_table_file(
    stores: &ObjectStores,
    table: &Path,
    name: &str,
) -> Result<Option<String>, StorageError> {
    if remote_address(table).is_none() {
        confined_file(table, name).map_err(ConfinementError::into_invalid_content)?;
    }

    let hashes = hash_file(stores, &child(table, name))?;
    Ok(hashes.map(|hashes| hashes.sha256))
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

/// The manifest of a version without the hashes of its files, and the files that its history lacks
/// so far.
async fn read_log(
    stores: &ObjectStores,
    path: &Path,
    version: Option<u64>,
) -> DeltaResult<Option<(TableManifest, BTreeSet<String>)>> {
    let Some(mut table) = load(stores, path).await? else {
        return Ok(None);
    };
    if let Some(version) = version {
        let selected = time_travel::load(&table, TimeTravel::Version(version)).await?;
        table = selected
            .ok_or_else(|| DeltaTableError::generic(format!("it has no version {version}")))?;
    }

    let state = table.snapshot()?;
    let files = list_files(path, state)?;
    let mut history = read_history(path, &table).await?;
    for file in &files {
        history.entries.remove(&file.path);
        history.files.remove(&file.path);
    }

    let manifest = TableManifest {
        id: state.metadata().id().to_owned(),
        version: state.version(),
        metadata: table_metadata(state),
        files,
        history: Some(history.entries),
    };
    Ok(Some((manifest, history.files)))
}

/// What a source with `since=last` may open on its way to a version. Paths are relative to the table.
#[derive(Default)]
struct LogHistory {
    /// The SHA-256 hashes of the log entries.
    entries: BTreeMap<String, String>,
    /// Data files, change data files and deletion vectors.
    files: BTreeSet<String>,
}

/// Reads the log backward, as far as the first missing entry, which no source can get past.
async fn read_history(path: &Path, table: &DeltaTable) -> DeltaResult<LogHistory> {
    let state = table.snapshot()?;
    let has_feed = has_change_feed(state.snapshot().table_configuration());
    let log = table.log_store();

    let mut history = LogHistory::default();
    let mut are_files_read = true;
    for version in (0..=state.version()).rev() {
        let Some(entry) = log.read_commit_entry(version).await? else {
            break;
        };
        let hashes = hash_content(&entry[..]).map_err(wrapped)?;
        history.entries.insert(entry_name(version), hashes.sha256);

        // A source fails at an entry that it cannot parse, and at a file outside of the table.
        // Without a feed, it also fails at removed rows, so overwritten data need not be hashed.
        let actions = parse_entry(&entry, version).unwrap_or_default();
        let removes_rows = |action: &Action| matches!(action, Action::Remove(it) if it.data_change);
        are_files_read &= has_feed || !actions.iter().any(removes_rows);
        if are_files_read {
            let files = actions.into_iter().flat_map(changed_paths);
            let inside = files.filter_map(|file| path_in_table(path, &file));
            history.files.extend(inside);
        }
    }

    Ok(history)
}

/// The files that tell which rows an action adds or removes.
fn changed_paths(action: Action) -> Vec<String> {
    let (path, vector) = match action {
        Action::Add(it) if it.data_change => (it.path, it.deletion_vector),
        Action::Remove(it) if it.data_change => (it.path, it.deletion_vector),
        Action::Cdc(it) => (it.path, None),
        _ => return Vec::new(),
    };

    let mut paths = vec![path];
    paths.extend(vector.as_ref().and_then(stored_path));
    paths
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
