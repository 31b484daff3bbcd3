//! Stores the checkpoint of a sink in a Delta table.
//!
//! The log can only store a number, so each sink checkpoint is a file written before the commit,
//! and the number identifies the current one.

use super::idempotency::PREFIX;
use super::log::{io_error, load, message, unloaded};
use super::{ACCESS, vacuum};
use crate::object::ObjectStores;
use chrono::{DateTime, Utc};
use deltalake_core::kernel::Transaction;
use deltalake_core::{DeltaResult, DeltaTable, ObjectStoreError};
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use runi_io::connector::{SINK_STATE_DIRECTORY, StateTarget};
use runi_io::path::remote_address;
use runi_io::runtime::block_on;
use runi_io::sink::NO_CHECKPOINT;
use runi_io::{StorageError, if_found};
use serde::{Deserialize, Serialize};
use std::collections::btree_map::{BTreeMap, Entry};
use std::path::PathBuf;

const FILE_START: &str = "checkpoint-";

/// Identifies the sink checkpoints of one scenario in a table. The name of its sink may change.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct SinkCheckpoints(u64);

impl SinkCheckpoints {
    pub(super) fn of(writer_id: &str) -> Self {
        let hash = blake3::hash(writer_id.as_bytes());
        Self(u64::from_be_bytes(
            hash.as_bytes().first_chunk().copied().unwrap_or_default(),
        ))
    }

    /// The sink checkpoints to which a mark in the log belongs.
    pub(super) fn of_mark(mark: &str) -> Option<Self> {
        u64::from_str_radix(mark.strip_prefix(PREFIX)?.strip_prefix("checkpoint/")?, 16)
            .ok()
            .map(Self)
    }

    /// The ID of the sink checkpoint that the table has.
    pub(super) async fn current(self, table: &DeltaTable) -> DeltaResult<i64> {
        Ok(table
            .snapshot()?
            .transaction_version(&table.log_store(), self.mark())
            .await?
            .unwrap_or(NO_CHECKPOINT))
    }

    fn mark(self) -> String {
        format!("{PREFIX}checkpoint/{:016x}", self.0)
    }

    pub(super) fn file(self, id: i64) -> String {
        format!("{SINK_STATE_DIRECTORY}/{FILE_START}{:016x}-{id}", self.0)
    }
}

/// A sink checkpoint that a commit stores.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StagedCheckpoint {
    pub(super) of: SinkCheckpoints,
    pub(super) id: i64,
    /// Where its file is before the commit.
    pub(super) staged: PathBuf,
}

impl StagedCheckpoint {
    /// The name of its file in the table.
    pub(super) fn name(&self) -> String {
        self.of.file(self.id)
    }

    pub(super) fn transaction(&self) -> Transaction {
        Transaction::new(self.of.mark(), self.id)
    }
}

/// Loads the table of a sink and calls `read` on it. Returns `None` if the table does not exist.
pub(super) fn with_table<T: Send, F: Future<Output = DeltaResult<Option<T>>> + Send>(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
    sink: &str,
    read: impl FnOnce(DeltaTable) -> F + Send,
) -> Result<Option<T>, StorageError> {
    let path = PathBuf::from(&target.location.path);
    let resolved = if remote_address(&path).is_some() {
        Ok(path.clone())
    } else {
        target.root.join(&path).canonicalize()
    };
    let Some(path) = if_found(resolved).map_err(StorageError::io("read", &path))? else {
        return Ok(None);
    };

    let loaded = async {
        let Some(table) = load(stores, &path).await? else {
            return Ok(None);
        };
        read(table).await
    };

    let failed = |error| {
        io_error(&error).map_or_else(
            || StorageError::sink(sink, message(&error)),
            StorageError::io("read", &path),
        )
    };
    block_on(ACCESS, loaded)?.map_err(failed)
}

/// See [`CheckpointStore::checkpoint`](runi_io::connector::CheckpointStore::checkpoint).
pub(crate) fn stored_checkpoint(
    stores: &ObjectStores,
    target: &StateTarget<'_>,
    sink: &str,
) -> Result<Option<Vec<u8>>, StorageError> {
    let found = with_table(stores, target, sink, |table| async move {
        let checkpoints = SinkCheckpoints::of(target.writer_id);
        let id = checkpoints.current(&table).await?;
        if id == NO_CHECKPOINT {
            return Ok(None);
        }

        let name = checkpoints.file(id);
        Ok(Some(
            match table
                .log_store()
                .object_store(None)
                .get(&Path::from(&*name))
                .await
            {
                Err(ObjectStoreError::NotFound { .. }) => Err(name),
                found => Ok(found?.bytes().await?.to_vec()),
            },
        ))
    })?;

    found.transpose().map_err(|name| {
        let why = format!(
            "the table lacks its file `{name}`, which tells what has been read; delete the \
             tables of the scenario for a full refresh"
        );
        StorageError::sink(sink, why)
    })
}

/// Deletes a sink checkpoint that later ones have replaced.
pub(crate) fn delete_checkpoint(
    stores: &ObjectStores,
    table: &std::path::Path,
    writer_id: &str,
    id: i64,
) -> Result<(), StorageError> {
    let deleted = async {
        vacuum::delete(
            &unloaded(stores, table)?,
            vec![SinkCheckpoints::of(writer_id).file(id)],
        )
        .await
    };
    block_on(ACCESS, deleted)?.map_err(StorageError::context(ACCESS))
}

/// The sink checkpoint files that no version current after `before` needs.
pub(super) async fn outdated(table: &DeltaTable, before: DateTime<Utc>) -> DeltaResult<Vec<Path>> {
    let mut files: Vec<ObjectMeta> = table
        .log_store()
        .object_store(None)
        .list(Some(&Path::from(SINK_STATE_DIRECTORY)))
        .try_collect()
        .await?;
    files.retain(|file| file.last_modified < before);
    files.sort_by_key(|file| std::cmp::Reverse(file.last_modified));

    let (mut current, mut outdated) = (BTreeMap::new(), Vec::new());
    for file in files {
        let name = file
            .location
            .filename()
            .and_then(|name| name.strip_prefix(FILE_START)?.split_once('-'));
        let Some((Ok(writer_id), Ok(id))) =
            name.map(|(writer_id, id)| (u64::from_str_radix(writer_id, 16), id.parse::<i64>()))
        else {
            continue;
        };
        match current.entry(writer_id) {
            // The newest of them was still current at that time.
            Entry::Vacant(entry) => {
                _ = entry.insert(SinkCheckpoints(writer_id).current(table).await?)
            }
            Entry::Occupied(entry) => {
                outdated.extend((*entry.get() != id).then_some(file.location))
            }
        }
    }

    Ok(outdated)
}

/// Removes the markers of the intervals that this run, or a later one, has processed.
pub(super) async fn remove_markers(table: &DeltaTable, first_run: &str) -> DeltaResult<()> {
    let store = table.log_store().object_store(None);
    let files: Vec<ObjectMeta> = store
        .list(Some(&Path::from(SINK_STATE_DIRECTORY)))
        .try_collect()
        .await?;
    for file in files {
        if file
            .location
            .filename()
            .and_then(runi_io::connector::parse_marker)
            .is_some_and(|(_, done)| *done.run_id >= *first_run)
        {
            store.delete(&file.location).await?;
        }
    }
    Ok(())
}
