//! Deletes the files that only old versions of a table need.

use super::log::actions;
use super::references::ReferencedFiles;
use super::state::superseded_states;
use chrono::{DateTime, Utc};
use deltalake_core::kernel::Remove;
use deltalake_core::operations::vacuum::VacuumMode;
use deltalake_core::table::config::TablePropertiesExt;
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError, ObjectStoreError};
use futures::{StreamExt, stream};
use object_store::path::Path;
use std::time::Duration;

/// The properties that tell how long a table keeps its log, and its removed files.
pub(super) const RETENTION: [&str; 2] = [
    "delta.logRetentionDuration",
    "delta.deletedFileRetentionDuration",
];

/// Fails if delta-rs cannot parse the table's retention periods. It would fall back to its
/// defaults, which may be shorter.
pub(super) fn check_retention(table: &DeltaTable) -> DeltaResult<()> {
    let config = table.snapshot()?.table_config();
    let properties = table.snapshot()?.metadata().configuration();
    for (key, time) in RETENTION.into_iter().zip([
        config.log_retention_duration,
        config.deleted_file_retention_duration,
    ]) {
        if let Some(text) = properties.get(key).filter(|_| time.is_none()) {
            return Err(DeltaTableError::generic(format!(
                "`{key}` must be a time such as `interval 30 days`, not `{text}`"
            )));
        }
    }
    Ok(())
}

/// The files that no version within the retention period `keep` needs. `None` uses the table's own
/// period.
pub(super) async fn outdated(
    table: &DeltaTable,
    keep: Option<Duration>,
) -> DeltaResult<Vec<String>> {
    if keep.is_none() {
        check_retention(table)?;
    }
    let keep = keep.unwrap_or(
        table
            .snapshot()?
            .table_config()
            .deleted_file_retention_duration(),
    );
    let keep = chrono::Duration::from_std(keep).unwrap_or(chrono::Duration::MAX);
    let before = Utc::now().checked_sub_signed(keep).unwrap_or_default();
    // This mode also finds the files of writers that were killed before their commit.
    let search = table
        .clone()
        .vacuum()
        .with_mode(VacuumMode::Full)
        .with_dry_run(true);
    let (_, found) = search
        .with_retention_period(keep)
        .with_enforce_retention_duration(false)
        .await?;

    // delta-rs compares paths as strings, so it mistakes a file with an absolute path for an
    // orphan.
    let (mut needed, first_kept) = removed_since(table, before).await?;
    needed.insert_version(table.snapshot()?);
    let mut files = found.files_deleted;
    files.retain(|file| !needed.contains(file));
    // A file is found once for each vector that it has had.
    files.sort_unstable();
    files.dedup();
    // delta-rs skips directories that start with `_`.
    files.extend(superseded_states(table, first_kept).await?);
    Ok(files)
}

/// The files that were part of the table after this time, and the oldest version since then. The
/// library would delete a vector by the time at which it was written, and a data file by the time
/// at which it got its first vector.
async fn removed_since(
    table: &DeltaTable,
    time: DateTime<Utc>,
) -> DeltaResult<(ReferencedFiles, u64)> {
    let mut files = ReferencedFiles::default();
    let mut oldest = table.snapshot()?.version();
    for version in (0..=oldest).rev() {
        let Some(entry) = table.log_store().read_commit_entry(version).await? else {
            break;
        };
        oldest = version;

        for action in actions(&entry, version)? {
            let written = action
                .get("commitInfo")
                .and_then(|info| info.get("timestamp")?.as_i64());
            if written.is_some_and(|written| written < time.timestamp_millis()) {
                return Ok((files, oldest));
            }

            let Some(removal) = action.get("remove") else {
                continue;
            };
            let removal: Remove = serde_json::from_value(removal.clone())?;
            if removal.deletion_timestamp.unwrap_or(0) < time.timestamp_millis() {
                continue;
            }
            files.insert(&removal.path, removal.deletion_vector.as_ref());
        }
    }

    Ok((files, oldest))
}

pub(super) async fn delete(table: &DeltaTable, files: Vec<String>) -> DeltaResult<()> {
    let paths = files.into_iter().map(|file| Ok(Path::parse(file)?));
    let mut results = table
        .log_store()
        .object_store(None)
        .delete_stream(stream::iter(paths).boxed());
    while let Some(result) = results.next().await {
        match result {
            Ok(_) | Err(ObjectStoreError::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
