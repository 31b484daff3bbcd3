//! Deletes the files that only old versions of a table need.

use super::log::actions;
use super::references::ReferencedFiles;
use super::state::superseded_states;
use crate::object::STAGED_RETENTION;
use chrono::{DateTime, TimeDelta, Utc};
use deltalake_core::kernel::Remove;
use deltalake_core::operations::vacuum::VacuumMode;
use deltalake_core::table::config::TablePropertiesExt;
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError, ObjectStoreError};
use futures::{StreamExt, stream};
use object_store::path::Path;
use std::collections::HashSet;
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
/// period. `is_remote` is whether the table is in an object store.
pub(super) async fn outdated(
    table: &DeltaTable,
    keep: Option<Duration>,
    is_remote: bool,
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
    let keep = TimeDelta::from_std(keep).unwrap_or(TimeDelta::MAX);
    let before = Utc::now().checked_sub_signed(keep).unwrap_or_default();
    let mut files = unused_for(table, keep).await?;

    // An object store has no lock. A file that no version has removed may belong to a run on
    // another node, which is about to commit it or has just done so.
    if is_remote && keep < STAGED_RETENTION {
        let (removed, _) = removed_since(table, DateTime::UNIX_EPOCH).await?;
        let abandoned = unused_for(table, STAGED_RETENTION).await?;
        let abandoned: HashSet<String> = abandoned.into_iter().collect();
        files.retain(|file| removed.contains(file) || abandoned.contains(file));
    }

    // delta-rs compares paths as strings, so it mistakes a file with an absolute path for an
    // orphan.
    let (mut needed, first_kept) = removed_since(table, before).await?;
    needed.insert_version(table.snapshot()?);
    files.retain(|file| !needed.contains(file));
    // A file is found once for each vector that it has had.
    files.sort_unstable();
    files.dedup();
    // delta-rs skips directories that start with `_`.
    files.extend(superseded_states(table, first_kept).await?);
    Ok(files)
}

/// The files that were removed more than `period` ago, and the orphans of that age, such as the
/// files of writers that were killed before their commit.
async fn unused_for(table: &DeltaTable, period: TimeDelta) -> DeltaResult<Vec<String>> {
    let (_, found) = table
        .clone()
        .vacuum()
        .with_mode(VacuumMode::Full)
        .with_dry_run(true)
        .with_retention_period(period)
        .with_enforce_retention_duration(false)
        .await?;
    Ok(found.files_deleted)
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

#[cfg(test)]
mod tests {
    use crate::delta::{ExistingTable, MaintenanceTask};
    use crate::object::{ObjectStores, wait};
    use crate::registration::file_connectors_with;
    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use futures::TryStreamExt;
    use object_store::ObjectMeta;
    use runi_io::commit::commit_outputs;
    use runi_io::dataset::DatasetSpec;
    use runi_io::sink::{BatchIdentity, BoxedStagedOutput, SinkSpec};
    use runi_model::ir::{DataLocation, StorageFormat, WriteMode};
    use runi_model::scalar::Duration;
    use std::path::Path;
    use std::sync::Arc;
    use tempfile::tempdir;

    const TABLE: &str = "s3://bucket/t";

    /// Stages an overwrite of the table with one row.
    fn stage(stores: &ObjectStores, root: &Path, id: i64) -> BoxedStagedOutput {
        let ids: ArrayRef = Arc::new(Int64Array::from(vec![id]));
        let rows = RecordBatch::try_from_iter([("id", ids)]).unwrap();
        let location = DataLocation::new(TABLE, StorageFormat::Delta);
        let mode = WriteMode::OVERWRITE;
        let spec = SinkSpec {
            name: "out",
            location: &location,
            mode: &mode,
            key_is_unique: false,
            partition: &[],
            inherits_metadata: false,
            deletion_vectors: false,
            time_travel: None,
            renamed: Vec::new(),
            dataset: DatasetSpec::anonymous(WriteMode::OVERWRITE),
            path_template: None,
            root,
            schema: rows.schema(),
            run_id: "run-1",
            metadata: Vec::new(),
            key: None,
            interrupt: Arc::default(),
            output_locks: Default::default(),
            query_engine: None,
            executors: None,
        };

        let mut writer = file_connectors_with(stores).write(&spec).unwrap();
        writer.write(&rows).unwrap();
        writer.finish().unwrap()
    }

    /// The data files in the store, oldest first.
    fn data_files(stores: &ObjectStores) -> Vec<String> {
        let (store, prefix) = stores.get(TABLE).unwrap();
        let objects: Vec<ObjectMeta> =
            wait(async move { store.list(Some(&prefix)).try_collect().await }).unwrap();

        let names = objects.iter().map(|object| object.location.to_string());
        names.filter(|name| name.starts_with("t/part-")).collect()
    }

    #[test]
    fn a_vacuum_keeps_the_objects_that_another_node_is_about_to_commit() {
        let stores = ObjectStores::in_memory("s3://bucket");
        let connectors = file_connectors_with(&stores);
        let (writer, other) = (tempdir().unwrap(), tempdir().unwrap());
        let batch = BatchIdentity::default();

        for id in [1, 2] {
            let outputs = vec![("out".to_owned(), stage(&stores, writer.path(), id))];
            let (_, journal) =
                commit_outputs(writer.path(), &connectors, outputs, &batch, None).unwrap();
            journal.remove();
        }
        let mut pending = stage(&stores, writer.path(), 3);
        pending.prepare(&batch).unwrap();
        let before = data_files(&stores);
        assert_eq!(before.len(), 3);

        let table = ExistingTable::open(&stores, other.path(), Path::new(TABLE), Arc::default());
        let vacuum = MaintenanceTask::Vacuum(Some(Duration { ms: 0 }));
        table.unwrap().execute(vacuum).unwrap();

        assert_eq!(data_files(&stores), before.get(1..).unwrap());
    }
}
