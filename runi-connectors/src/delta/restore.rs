//! Plans the restore of an earlier table version, and detects restores by other tools.

use super::commit::CommitError;
use super::data_file::{add_action, file_id};
use super::deletion_vector::file_of;
use super::idempotency::{CommitMarks, MAINTENANCE, PREFIX, PreviousCommit, UNDONE};
use super::log::actions;
use super::sink_checkpoint::{SinkCheckpoints, with_table};
use crate::object::ObjectStores;
use deltalake_core::kernel::{Add, Metadata, Remove, Transaction};
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError, ObjectStoreError};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use runi_io::StorageError;
use runi_io::connector::StateTarget;
use std::collections::{BTreeMap, BTreeSet};

/// The changes that undo all versions after an earlier one.
#[derive(Debug)]
pub(super) struct RestoreActions {
    pub(super) removed: Vec<Remove>,
    pub(super) added: Vec<Add>,
    /// The earlier metadata. `None` if it is still the same.
    pub(super) metadata: Option<Metadata>,
    /// The sinks' earlier marks, so that a rerun appends its rows again.
    pub(super) marks: Vec<Transaction>,
    /// The IDs of the runs whose rows are undone, oldest first.
    pub(super) runs: Vec<String>,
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

        let mut earlier = table.clone();
        if let Err(error) = earlier.load_version(version).await {
            if super::log::io_error(&error).is_some() {
                return Err(error.into());
            }
            let why = format!(
                "its log does not have version {version} any more; `runi table history` lists \
                 the versions that it has"
            );
            return Err(CommitError::Rejected(why));
        }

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

        let metadata = (then.metadata() != state.metadata()).then(|| then.metadata().clone());
        let (names, runs) = undone(table, version + 1..=state.version()).await?;
        let mut marks = Vec::new();
        for name in names {
            let number = then
                .transaction_version(&earlier.log_store(), &name)
                .await?;
            if let Some((checkpoints, id)) =
                SinkCheckpoints::of_mark(&name).zip(number.filter(|id| *id != UNDONE))
                && let Err(ObjectStoreError::NotFound { .. }) = table
                    .log_store()
                    .object_store(None)
                    .head(&Path::from(checkpoints.file(id)))
                    .await
            {
                return Err(CommitError::Rejected(format!(
                    "it does not know any more what had been read at version {version}; choose a \
                     later version, or for a stream one with the operation `optimize`"
                )));
            }
            marks.push(Transaction::new(name, number.unwrap_or(UNDONE)));
        }

        Ok(Self {
            removed,
            added,
            metadata,
            marks,
            runs,
        })
    }
}

/// Whether another tool has restored a version from before this commit. Unlike [`RestoreActions`],
/// such a restore keeps the sink's marks.
pub(super) async fn is_undone(
    table: &DeltaTable,
    marks: &CommitMarks,
    commit: PreviousCommit,
) -> DeltaResult<bool> {
    let state = table.snapshot()?;
    let is_own = |path: &str| file_id(path).is_some_and(|id| commit.has_file(id));
    if state
        .log_data()
        .iter()
        .filter(|file| is_own(&file.path()))
        .count()
        >= commit.files
    {
        return Ok(false);
    }
    Ok(
        restored_before(table, |entry| marks.has_commit(entry, commit.number))
            .await?
            .is_some(),
    )
}

/// Fails if another tool has undone the last run, whose interval would still be marked as done.
pub(crate) fn check_restores(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
) -> Result<(), StorageError> {
    let path = &target.location.path;
    let found = with_table(stores, target, path, |table| async move {
        foreign_restore(&table, path).await
    })?;
    found.map_or(Ok(()), |why| Err(StorageError::sink(path, why)))
}

/// An error message, if another tool has undone the last run.
pub(super) async fn foreign_restore(table: &DeltaTable, path: &str) -> DeltaResult<Option<String>> {
    let is_own = |entry: &str| {
        entry.contains("\"runi.run\"")
            || entry.contains(MAINTENANCE) && entry.contains("\"RESTORE\"")
    };
    Ok(restored_before(table, is_own).await?.map(|to| {
        let version = to.map_or_else(|| "VERSION".to_owned(), |version| version.to_string());
        format!(
            "another program has restored an earlier version of the table, but its intervals \
             still count as done; restore the same version again with \
             `runi table restore {path} --to {version} --yes`, or keep later changes, and run \
             all lost intervals with `--rerun=SINK`"
        )
    }))
}

/// Finds a restore that undid the last entry for which `is_commit` holds. The inner value is the
/// restored version, or `None` for a restore to a timestamp.
async fn restored_before(
    table: &DeltaTable,
    is_commit: impl Fn(&str) -> bool,
) -> DeltaResult<Option<Option<u64>>> {
    let latest = table.snapshot()?.version();
    // The version from which the rows of the table come. A restore that another one has undone does
    // not count.
    let mut origin = Some(latest);
    for version in (0..=latest).rev() {
        // The log may no longer have old entries.
        let Some(entry) = table.log_store().read_commit_entry(version).await? else {
            break;
        };

        let is_kept = origin >= Some(version);
        if is_commit(&String::from_utf8_lossy(&entry)) {
            // After a restore to a timestamp, only the files show whether the commit survived.
            let is_kept = is_kept
                || origin.is_none()
                    && has_added_file(table.snapshot()?, &actions(&entry, version)?);
            return Ok((!is_kept).then_some(origin));
        }

        for action in actions(&entry, version)?.iter().filter(|_| is_kept) {
            if let Some(info) = action
                .get("commitInfo")
                .filter(|info| info.get("operation").is_some_and(|name| name == "RESTORE"))
            {
                let to = info
                    .get("operationParameters")
                    .and_then(|parameters| parameters.get("version"));
                origin = to.and_then(|to| to.as_u64().or_else(|| to.as_str()?.parse().ok()));
            }
        }
    }
    Ok(None)
}

/// Whether the table still has a file that these actions of a sink have added.
fn has_added_file(state: &DeltaTableState, actions: &[serde_json::Value]) -> bool {
    let added: BTreeSet<_> = actions
        .iter()
        .filter_map(|action| file_id(action.get("add")?.get("path")?.as_str()?))
        .collect();
    state
        .log_data()
        .iter()
        .any(|file| file_id(&file.path()).is_some_and(|id| added.contains(&id)))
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

/// The names of all marks that these versions have set, and the IDs of their runs.
async fn undone(
    table: &DeltaTable,
    versions: impl Iterator<Item = u64>,
) -> DeltaResult<(BTreeSet<String>, Vec<String>)> {
    let (mut names, mut runs) = (BTreeSet::new(), Vec::new());
    for version in versions {
        let entry = table.log_store().read_commit_entry(version).await?;
        let entry = entry.ok_or_else(|| {
            DeltaTableError::generic(format!("its log does not have version {version}"))
        })?;
        for action in actions(&entry, version)? {
            let text = |parent: &str, name: &str| {
                action.get(parent)?.get(name)?.as_str().map(str::to_owned)
            };
            names.extend(
                text("txn", "appId")
                    .filter(|name| name.starts_with(PREFIX) && !name.starts_with(MAINTENANCE)),
            );
            runs.extend(text("commitInfo", "runi.run"));
        }
    }
    Ok((names, runs))
}
