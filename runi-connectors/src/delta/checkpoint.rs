//! Writes the log checkpoints of a table.

use super::DeltaSinkTable;
use super::data_file::file_id;
use super::deletion_vector::id_of;
use super::expire::oldest_version;
use super::log::{checkpoint_name, entry_name, wrapped};
use super::state::superseded_states;
use super::storage::storage;
use super::vacuum::{check_retention, delete};
use arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::Int64Type;
use buoyant_kernel::checkpoint::CheckpointWriter;
use buoyant_kernel::engine::arrow_data::{ArrowEngineData, EngineDataArrowExt};
use buoyant_kernel::{EngineData, Snapshot};
use deltalake_core::logstore::LogStoreRef;
use deltalake_core::table::config::TablePropertiesExt;
use deltalake_core::{DeltaResult, DeltaTable, checkpoints};
use object_store::ObjectStoreExt;
use runi_io::path::{remote_address, sync_directory};
use serde_json::json;
use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

/// The interval of Runi's extra checkpoints, in versions. A commit reads the entries after the last
/// checkpoint several times.
const SHORT_INTERVAL: u64 = 10;
/// An extra checkpoint is deleted after this many versions, when no reader needs it any more.
const SHORT_AGE: u64 = 10 * SHORT_INTERVAL;
/// A file is short-lived if its lifetime was less than the table's deleted file retention divided
/// by this number.
const SHORT_LIFE: u32 = 100;

/// When a table gets checkpoints.
pub(super) struct LogCheckpointPolicy {
    /// The table's own checkpoint interval, in versions.
    pub(super) interval: u64,
    pub(super) is_stream: bool,
}

impl LogCheckpointPolicy {
    pub(super) fn is_due(&self, version: u64) -> bool {
        self.is_on_table_interval(version) || (version + 1).is_multiple_of(SHORT_INTERVAL)
    }

    fn is_on_table_interval(&self, version: u64) -> bool {
        (version + 1).is_multiple_of(self.interval)
    }

    /// Writes the checkpoint that is due after `version`, and deletes what it replaces.
    pub(super) async fn create(&self, sink: &DeltaSinkTable, version: u64) -> DeltaResult<()> {
        let path = &sink.path;
        let Some(found) = sink.cache.load(&sink.stores, path).await? else {
            return Ok(());
        };

        if self.is_stream {
            create_small(found.table().await?, version).await?;
            sync(path, version)?;
        } else {
            create_full(&found.log, found.version(), path)?;
            let cleans_up = found.lazy.table_properties().enable_expired_log_cleanup();
            if cleans_up && self.is_on_table_interval(version) {
                clean_up_log(found.table().await?).await?;
            }
        }

        let Some(old) = version
            .checked_sub(SHORT_AGE)
            .filter(|old| !self.is_on_table_interval(*old))
        else {
            return Ok(());
        };
        // Keep it unless an earlier checkpoint can replace it: the log may begin with it, and an
        // erasure deletes earlier checkpoints.
        let base = (old - old % self.interval)
            .checked_sub(1)
            .map_or_else(|| entry_name(0), checkpoint_name);
        let storage = storage(&sink.stores, path);
        if storage.has(&base).map_err(wrapped)? {
            storage.remove(&checkpoint_name(old)).map_err(wrapped)?;
        }
        Ok(())
    }
}

/// Deletes the expired entries of the log, and the states that only they need.
async fn clean_up_log(table: &DeltaTable) -> DeltaResult<()> {
    check_retention(table)?;
    if checkpoints::cleanup_metadata(table, None).await? == 0 {
        return Ok(());
    }

    let first_kept = oldest_version(table).await?;
    delete(table, superseded_states(table, first_kept).await?).await
}

/// Writes a checkpoint of `version`. Call it inside the I/O runtime.
pub(super) fn create_full(log: &LogStoreRef, version: u64, path: &Path) -> DeltaResult<()> {
    let engine = log.engine(None);
    let snapshot = Snapshot::builder_for(log.root_url().clone())
        .at_version(version)
        .build(&*engine)?;

    snapshot.checkpoint(&*engine, None)?;
    sync(path, version)
}

/// Syncs a local checkpoint. delta-rs does not, and a table cannot be opened if its last checkpoint
/// is empty.
fn sync(table: &Path, version: u64) -> DeltaResult<()> {
    if remote_address(table).is_some() {
        return Ok(());
    }
    let written = [
        checkpoint_name(version),
        "_delta_log/_last_checkpoint".to_owned(),
    ];
    let synced = written.iter().try_for_each(|name| {
        std::fs::File::options()
            .append(true)
            .open(table.join(name))?
            .sync_all()
    });
    synced
        .and_then(|()| sync_directory(&table.join("_delta_log")))
        .map_err(wrapped)
}

/// Writes a checkpoint without the tombstones of short-lived files, of which a stream would collect
/// millions.
///
/// A tombstone only tells `vacuum` when a file was removed. Without one, other tools use the file's
/// modification time, which is nearly the same for a short-lived file.
async fn create_small(table: &DeltaTable, version: u64) -> DeltaResult<()> {
    let log = table.log_store();
    let short = table
        .snapshot()?
        .table_config()
        .deleted_file_retention_duration()
        / SHORT_LIFE;
    let files: HashSet<_> = table
        .snapshot()?
        .log_data()
        .iter()
        .map(|file| file_name(&file.path()).to_owned())
        .collect();

    let (mut batches, mut actions) = (Vec::new(), 0);
    let (writer, all) = state(table, version)?;
    for batch in all {
        let is_kept: BooleanArray = (0..batch.num_rows())
            .map(|row| Some(lifetime(&batch, row, &files).is_none_or(|lifetime| lifetime >= short)))
            .collect();
        let batch = filter_record_batch(&batch, &is_kept)?;
        actions += batch.num_rows();
        batches.push(Ok(
            Box::new(ArrowEngineData::new(batch)) as Box<dyn EngineData>
        ));
    }

    log.engine(None)
        .parquet_handler()
        .write_parquet_file(writer.checkpoint_path()?, Box::new(batches.into_iter()))?;
    let hint = json!({"version": version, "size": actions}).to_string();
    log.object_store(None)
        .put(&"_delta_log/_last_checkpoint".into(), hint.into())
        .await?;
    Ok(())
}

/// The actions that a checkpoint of this version has.
fn state(table: &DeltaTable, version: u64) -> DeltaResult<(CheckpointWriter, Vec<RecordBatch>)> {
    let engine = table.log_store().engine(None);
    let snapshot = Snapshot::builder_for(table.log_store().root_url().clone())
        .at_version(version)
        .build(&*engine)?;
    let writer = snapshot.create_checkpoint_writer(&*engine)?;
    let batches = writer
        .checkpoint_data(&*engine)?
        .map(|data| data?.apply_selection_vector().try_into_record_batch());
    let batches = batches.collect::<Result<_, _>>()?;
    Ok((writer, batches))
}

/// The path of a file without its partition, which a checkpoint encodes.
fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The lifetime of a tombstone's file, or of its deletion vector if the file is still in `files`.
/// `None` for other actions, and for files from other writers.
fn lifetime(actions: &RecordBatch, row: usize, files: &HashSet<String>) -> Option<Duration> {
    let removal = actions
        .column_by_name("remove")?
        .as_struct_opt()
        .filter(|removal| removal.is_valid(row))?;
    let removed = removal
        .column_by_name("deletionTimestamp")?
        .as_primitive_opt::<Int64Type>()
        .filter(|time| time.is_valid(row))?
        .value(row);
    let path = removal
        .column_by_name("path")?
        .as_string_opt::<i32>()?
        .value(row);

    let id = match removal
        .column_by_name("deletionVector")?
        .as_struct_opt()
        .filter(|vector| vector.is_valid(row))
    {
        Some(vector) if files.contains(file_name(path)) => id_of(
            vector
                .column_by_name("pathOrInlineDv")?
                .as_string_opt::<i32>()?
                .value(row),
        )?,
        _ => file_id(path)?,
    };

    let (seconds, nanos) = id.get_timestamp()?.to_unix();
    Some(
        Duration::from_millis(removed.try_into().ok()?)
            .saturating_sub(Duration::new(seconds, nanos)),
    )
}
