//! Writes the log checkpoints of a table.

use super::DeltaSinkTable;
use super::expire::oldest_version;
use super::log::{checkpoint_name, entry_name, wrapped};
use super::state::superseded_states;
use super::storage::storage;
use super::vacuum::{check_retention, delete};
use buoyant_kernel::Snapshot;
use deltalake_core::logstore::LogStoreRef;
use deltalake_core::table::config::TablePropertiesExt;
use deltalake_core::{DeltaResult, DeltaTable, checkpoints};
use object_store::ObjectStoreExt;
use runi_io::path::{remote_address, sync_directory};
use std::path::Path;

/// The interval of Runi's extra checkpoints, in versions. A commit reads the entries after the last
/// checkpoint several times.
const SHORT_INTERVAL: u64 = 10;
/// An extra checkpoint is deleted after this many versions, when no reader needs it any more.
const SHORT_AGE: u64 = 10 * SHORT_INTERVAL;
/// A larger checkpoint takes longer to write than the reads that it saves. A busy stream reaches this
/// size with its tombstones.
const MAX_EXTRA_ACTIONS: u64 = 50_000;

const LAST_CHECKPOINT: &str = "_delta_log/_last_checkpoint";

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

        if self.is_on_table_interval(version) {
            create_full(&found.log, found.version(), path)?;
            // A stream expires its versions in small steps.
            if !self.is_stream && found.lazy.table_properties().enable_expired_log_cleanup() {
                clean_up_log(found.table().await?).await?;
            }
        } else if latest_size(&found.log).await <= MAX_EXTRA_ACTIONS {
            create_full(&found.log, found.version(), path)?;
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
    let written = [checkpoint_name(version), LAST_CHECKPOINT.to_owned()];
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

/// The number of actions in the latest checkpoint. Zero if it is unknown.
async fn latest_size(log: &LogStoreRef) -> u64 {
    let store = log.object_store(None);
    let read = async {
        let hint = store.get(&LAST_CHECKPOINT.into()).await.ok()?;
        let hint: serde_json::Value = serde_json::from_slice(&hint.bytes().await.ok()?).ok()?;
        hint.get("size")?.as_u64()
    };
    read.await.unwrap_or(0)
}
