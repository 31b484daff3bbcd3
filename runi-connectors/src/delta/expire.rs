//! Deletes the oldest versions of a table while a stream writes to it.
//!
//! `vacuum` lists the table and reads its whole log. This only reads the entries that it deletes,
//! so its cost does not grow with the table.

use super::data_file::file_id;
use super::deletion_vector::file_of;
use super::log::{actions, checkpoint_name, entry_name, load_version};
use super::maintenance::ExistingTable;
use super::references::{ReferencedFiles, is_canonical};
use super::state::StateNumber;
use super::vacuum::{RETENTION, check_retention, delete};
use chrono::{DateTime, TimeDelta, Utc};
use deltalake_core::kernel::{Metadata, MetadataExt, Remove, Transaction};
use deltalake_core::table::config::TablePropertiesExt;
use deltalake_core::{DeltaResult, DeltaTable, ObjectStoreError};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStoreExt;
use runi_io::StorageError;
use runi_model::scalar::Duration;
use std::collections::BTreeSet;
use std::ops::Range;

/// The default `time_travel=` of a table that a stream creates. It matches Delta's default deleted
/// file retention.
pub(super) const STREAM_TIME_TRAVEL: Duration = Duration {
    ms: 7 * 24 * 3_600_000,
};

/// One call deletes about this many versions at most. That is three times what a stream adds
/// between two calls.
const MAX_VERSIONS: u64 = 300;

/// Sets how long a table keeps its log and its removed files.
pub(super) fn with_time_travel(
    mut metadata: Metadata,
    time: Option<Duration>,
) -> DeltaResult<Metadata> {
    let Some(time) = time else {
        return Ok(metadata);
    };
    for key in RETENTION {
        metadata = metadata.add_config_key(
            key.to_owned(),
            format!("interval {} seconds", time.ms.div_ceil(1000)),
        )?;
    }
    Ok(metadata)
}

impl ExistingTable {
    /// Deletes some expired versions, and the files that only they refer to.
    pub(crate) fn expire(&self) -> Result<(), StorageError> {
        // Keep a concurrent restore from bringing a file back.
        let _output_lock = self.output_lock()?;
        self.table.wait(async {
            let now = self.load().await?;
            let Some(versions) = expired(&now).await? else {
                return Ok(());
            };
            let first_kept =
                load_version(&self.table.stores, &self.table.path, versions.end).await?;
            // Delete the entries last, so that they still list the other files after a crash.
            delete(&now, unused(versions.clone(), [&first_kept, &now]).await?).await?;
            delete(
                &now,
                versions
                    .flat_map(|version| [entry_name(version), checkpoint_name(version)])
                    .collect(),
            )
            .await
        })
    }
}

/// When a file of the table was written. `None` if it does not exist.
async fn modified_at(table: &DeltaTable, name: String) -> DeltaResult<Option<DateTime<Utc>>> {
    match table
        .log_store()
        .object_store(None)
        .head(&name.into())
        .await
    {
        Err(ObjectStoreError::NotFound { .. }) => Ok(None),
        found => Ok(Some(found?.last_modified)),
    }
}

/// The first version whose entry is still in the log.
pub(super) async fn oldest_version(table: &DeltaTable) -> DeltaResult<u64> {
    let (mut oldest, mut found) = (0, table.snapshot()?.version());
    while oldest < found {
        let middle = u64::midpoint(oldest, found);
        if modified_at(table, entry_name(middle)).await?.is_some() {
            found = middle;
        } else {
            oldest = middle + 1;
        }
    }
    Ok(oldest)
}

/// The oldest expired versions. The version after them has a checkpoint, and is itself older than
/// the retention period.
async fn expired(table: &DeltaTable) -> DeltaResult<Option<Range<u64>>> {
    let config = table.snapshot()?.table_config();
    let newest = table.snapshot()?.version();
    check_retention(table)?;
    let kept = TimeDelta::from_std(
        config
            .log_retention_duration()
            .max(config.deleted_file_retention_duration()),
    )
    .ok();
    let before = kept.and_then(|kept| Utc::now().checked_sub_signed(kept));
    let Some(before) = before.filter(|_| config.enable_expired_log_cleanup()) else {
        return Ok(None);
    };

    let oldest = oldest_version(table).await?;
    let mut end = None;
    let interval = config.checkpoint_interval().get();
    for version in (oldest + 1..newest).filter(|version| (version + 1).is_multiple_of(interval)) {
        if end.is_some() && version - oldest > MAX_VERSIONS
            || modified_at(table, entry_name(version))
                .await?
                .is_some_and(|time| time >= before)
        {
            break;
        }
        end = modified_at(table, checkpoint_name(version))
            .await?
            .map(|_| version)
            .or(end);
    }
    Ok(end.map(|end| oldest..end))
}

/// The files that these versions removed or replaced, and that neither `kept` version refers to.
/// Files from other writers are skipped.
async fn unused(versions: Range<u64>, kept: [&DeltaTable; 2]) -> DeltaResult<Vec<String>> {
    let log = kept[0].log_store();
    let read = |version| {
        let log = &log;
        async move {
            actions(
                &log.read_commit_entry(version).await?.unwrap_or_default(),
                version,
            )
        }
    };
    let mut entries = stream::iter(versions).map(read).buffered(16);
    let mut files = BTreeSet::new();
    while let Some(entry) = entries.try_next().await? {
        for mut action in entry {
            if let Some(removal) = action.get_mut("remove") {
                let removal: Remove = serde_json::from_value(removal.take())?;
                files.extend(removal.deletion_vector.as_ref().and_then(file_of));
                files.extend(Some(removal.path).filter(|path| file_id(path).is_some()));
            } else if let Some(transaction) = action.get_mut("txn") {
                let transaction: Transaction = serde_json::from_value(transaction.take())?;
                files.extend(StateNumber::of_transaction(&transaction).map(StateNumber::file));
            }
        }
    }

    let mut needed = ReferencedFiles::default();
    for table in kept {
        needed.insert_version(table.snapshot()?);
        if let Some(state) = StateNumber::of(table).await? {
            files.remove(&state.file());
        }
    }
    files.retain(|file| is_canonical(file) && !needed.contains(file));
    Ok(files.into_iter().collect())
}
