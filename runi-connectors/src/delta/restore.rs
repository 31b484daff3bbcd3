//! Plans the restore of an earlier table version.

use super::commit::CommitError;
use super::data_file::add_action;
use super::deletion_vector::file_of;
use super::log::{actions, earlier_version};
use super::mapping;
use super::state::state_of;
use deltalake_core::kernel::{Add, Metadata, MetadataExt, Remove};
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError, ObjectStoreError};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use runi_io::dataset::{DatasetState, RowIntegrity};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The changes that undo all versions after an earlier one.
#[derive(Debug)]
pub(super) struct RestoreActions {
    pub(super) removed: Vec<Remove>,
    pub(super) added: Vec<Add>,
    /// The earlier metadata. `None` if it is still the same.
    pub(super) metadata: Option<Metadata>,
    /// The earlier state, so that the undone loads count as missing. `None` if Runi had not loaded
    /// the table yet.
    pub(super) state: Option<RestoredState>,
    /// The IDs of the runs whose rows are undone, oldest first.
    pub(super) runs: Vec<String>,
}

/// The state of the version that is restored.
#[derive(Debug)]
pub(super) struct RestoredState {
    pub(super) state: DatasetState,
    /// `Modified` if that version includes changes by another tool, and otherwise `Intact`.
    pub(super) integrity: RowIntegrity,
}

impl RestoreActions {
    pub(super) async fn plan(table: &DeltaTable, version: u64) -> Result<Self, CommitError> {
        let state = table.snapshot()?;
        if version >= state.version() {
            return Err(CommitError::Rejected(format!(
                "it is at version {}; choose an earlier one",
                state.version()
            )));
        }

        let Some(earlier) = earlier_version(table, version).await? else {
            let why = format!(
                "its log does not have version {version} any more; `runi table history` lists \
                 the versions that it has"
            );
            return Err(CommitError::Rejected(why));
        };

        let then = earlier.snapshot()?;
        let (before, now) = (files(then), files(state));
        let missing = |from: &BTreeMap<String, Add>, other: &BTreeMap<String, Add>| -> Vec<Add> {
            let is_same = |add: &&Add| {
                other
                    .get(&add.path)
                    .is_some_and(|other| other.deletion_vector == add.deletion_vector)
            };
            from.values().filter(|add| !is_same(add)).cloned().collect()
        };
        let added = missing(&before, &now);
        check_files(table, &added, version).await?;

        let gone: BTreeSet<String> = missing(&now, &before)
            .into_iter()
            .map(|add| add.path)
            .collect();
        let log = state.log_data();
        let removed = log
            .iter()
            .filter(|file| gone.contains(&*file.path()))
            .map(|file| file.remove_action(true))
            .collect();

        let metadata = restored_metadata(then, state)?;
        let runs = undone_runs(table, version + 1..=state.version()).await?;
        let state = restored_state(&earlier, version).await?;

        Ok(Self {
            removed,
            added,
            metadata,
            state,
            runs,
        })
    }
}

/// The metadata of the version `then`, except for the properties that must never go back. `None` if
/// that is the current metadata.
fn restored_metadata(
    then: &DeltaTableState,
    now: &DeltaTableState,
) -> Result<Option<Metadata>, CommitError> {
    let [earlier, current] =
        [then, now].map(|it| mapping::mode(it.snapshot().table_configuration()));
    if earlier != current {
        let why = "its column mapping has changed since that version; choose a later one";
        return Err(CommitError::Rejected(why.to_owned()));
    }

    let mut metadata = then.metadata().clone();
    for (key, value) in now.metadata().configuration() {
        if key == mapping::MAX_ID || key.to_lowercase().contains("incommittimestamp") {
            let kept = metadata.add_config_key(key.clone(), value.clone());
            metadata = kept.map_err(DeltaTableError::from)?;
        }
    }
    Ok((metadata != *now.metadata()).then_some(metadata))
}

/// The state that describes the rows of `earlier`, which has loaded `version`.
async fn restored_state(
    earlier: &DeltaTable,
    version: u64,
) -> Result<Option<RestoredState>, CommitError> {
    let stored = state_of(earlier).await?;
    if stored.integrity == RowIntegrity::Diverged {
        return Err(CommitError::Rejected(format!(
            "it no longer knows what had been loaded at version {version}; choose a later \
             version, a multiple of 100, or for a stream one with the operation `optimize`"
        )));
    }
    let Some(mut state) = stored.state else {
        return Ok(None);
    };

    let mut integrity = stored.integrity;
    if integrity != RowIntegrity::Intact {
        state.validation = None;
    }
    // A state without loads describes an empty table exactly.
    if integrity == RowIntegrity::Emptied {
        state.writers.clear();
        integrity = RowIntegrity::Intact;
    }
    Ok(Some(RestoredState { state, integrity }))
}

fn files(state: &DeltaTableState) -> BTreeMap<String, Add> {
    state
        .log_data()
        .iter()
        .map(|file| (file.path().into_owned(), add_action(&file)))
        .collect()
}

/// Checks that the files still exist, because a vacuum may have deleted them.
async fn check_files(table: &DeltaTable, files: &[Add], version: u64) -> Result<(), CommitError> {
    let store = table.log_store().object_store(None);
    let vectors: BTreeSet<String> = files
        .iter()
        .filter_map(|file| file_of(file.deletion_vector.as_ref()?))
        .collect();
    for file in files.iter().map(|file| &file.path).chain(&vectors) {
        match store
            .head(&Path::parse(file).unwrap_or_else(|_| Path::from(file.as_str())))
            .await
        {
            Err(ObjectStoreError::NotFound { .. }) => {
                let why = format!(
                    "the file `{file}` of version {version} does not exist any more, perhaps \
                     because of a vacuum"
                );
                return Err(CommitError::Rejected(why));
            }
            found => found.map_err(DeltaTableError::from)?,
        };
    }
    Ok(())
}

/// The IDs of the runs that have committed these versions, as far as the log still has them. They
/// are only reported: erasures and masks are recorded in the state, which outlives the log.
async fn undone_runs(
    table: &DeltaTable,
    versions: impl Iterator<Item = u64>,
) -> DeltaResult<Vec<String>> {
    let mut runs = Vec::new();
    for version in versions {
        let Some(entry) = table.log_store().read_commit_entry(version).await? else {
            continue;
        };
        for action in actions(&entry, version)? {
            let run = action.pointer("/commitInfo/runi.run");
            runs.extend(run.and_then(Value::as_str).map(str::to_owned));
        }
    }
    Ok(runs)
}
