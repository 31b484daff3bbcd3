//! Stores the position of a sink in a Delta table.
//!
//! The log can only keep a number. So each position is a file that is written before the commit, and the number names the one that counts.

use super::log::{io_error, load, message, unloaded};
use super::series::PREFIX;
use super::{ACCESS, vacuum};
use chrono::{DateTime, Utc};
use deltalake_core::kernel::Transaction;
use deltalake_core::{DeltaResult, DeltaTable, ObjectStoreError};
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use runi_io::connector::{NOTES, Target};
use runi_io::path::address;
use runi_io::runtime::block_on;
use runi_io::sink::NO_POSITION;
use runi_io::{StorageError, if_found};
use serde::{Deserialize, Serialize};
use std::collections::btree_map::{BTreeMap, Entry};
use std::path::PathBuf;

const FILE_START: &str = "position-";

/// Identifies the positions of one scenario in a table. The name of its sink may change.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Positions(u64);

impl Positions {
    pub(super) fn of(series: &str) -> Self {
        let hash = blake3::hash(series.as_bytes());
        Self(u64::from_be_bytes(
            hash.as_bytes().first_chunk().copied().unwrap_or_default(),
        ))
    }

    /// The positions to which a mark in the log belongs.
    pub(super) fn of_mark(mark: &str) -> Option<Self> {
        u64::from_str_radix(mark.strip_prefix(PREFIX)?.strip_prefix("position/")?, 16)
            .ok()
            .map(Self)
    }

    /// The ID of the position that the table has.
    pub(super) async fn current(self, table: &DeltaTable) -> DeltaResult<i64> {
        Ok(table
            .snapshot()?
            .transaction_version(&table.log_store(), self.mark())
            .await?
            .unwrap_or(NO_POSITION))
    }

    fn mark(self) -> String {
        format!("{PREFIX}position/{:016x}", self.0)
    }

    pub(super) fn file(self, id: i64) -> String {
        format!("{NOTES}/{FILE_START}{:016x}-{id}", self.0)
    }
}

/// A position that a commit stores.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StagedPosition {
    pub(super) of: Positions,
    pub(super) id: i64,
    /// Where its file is before the commit.
    pub(super) staged: PathBuf,
}

impl StagedPosition {
    /// The name of its file in the table.
    pub(super) fn name(&self) -> String {
        self.of.file(self.id)
    }

    pub(super) fn transaction(&self) -> Transaction {
        Transaction::new(self.of.mark(), self.id)
    }
}

/// Asks the table of a sink a question. `None` if the table does not exist.
pub(super) fn ask<T: Send, F: Future<Output = DeltaResult<Option<T>>> + Send>(
    target: &Target<'_>,
    sink: &str,
    question: impl FnOnce(DeltaTable) -> F + Send,
) -> Result<Option<T>, StorageError> {
    let path = PathBuf::from(&target.location.path);
    let resolved = if address(&path).is_some() {
        Ok(path.clone())
    } else {
        target.root.join(&path).canonicalize()
    };
    let Some(path) = if_found(resolved).map_err(StorageError::io("read", &path))? else {
        return Ok(None);
    };

    let read = async {
        let Some(table) = load(&path).await? else {
            return Ok(None);
        };
        question(table).await
    };

    let failed = |error| {
        io_error(&error).map_or_else(
            || StorageError::sink(sink, message(&error)),
            StorageError::io("read", &path),
        )
    };
    block_on(ACCESS, read)?.map_err(failed)
}

/// See [`Connector::position`](runi_io::connector::Connector::position).
pub(crate) fn stored_position(
    target: &Target<'_>,
    sink: &str,
) -> Result<Option<Vec<u8>>, StorageError> {
    let found = ask(target, sink, |table| async move {
        let positions = Positions::of(target.series);
        let id = positions.current(&table).await?;
        if id == NO_POSITION {
            return Ok(None);
        }

        let name = positions.file(id);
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
            "the table lacks its file `{name}`, which tells what has been read; delete the tables of the scenario to load them anew"
        );
        StorageError::sink(sink, why)
    })
}

/// Deletes a position that later ones have replaced.
pub(crate) fn forget_position(
    table: &std::path::Path,
    series: &str,
    id: i64,
) -> Result<(), StorageError> {
    let deleted =
        async { vacuum::delete(&unloaded(table)?, vec![Positions::of(series).file(id)]).await };
    block_on(ACCESS, deleted)?.map_err(StorageError::engine(ACCESS))
}

/// The files of positions that no version needs which was current after this time.
pub(super) async fn outdated(table: &DeltaTable, before: DateTime<Utc>) -> DeltaResult<Vec<Path>> {
    let mut files: Vec<ObjectMeta> = table
        .log_store()
        .object_store(None)
        .list(Some(&Path::from(NOTES)))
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
        let Some((Ok(series), Ok(id))) =
            name.map(|(series, id)| (u64::from_str_radix(series, 16), id.parse::<i64>()))
        else {
            continue;
        };
        match current.entry(series) {
            // The newest one still counted at this time.
            Entry::Vacant(entry) => _ = entry.insert(Positions(series).current(table).await?),
            Entry::Occupied(entry) => {
                outdated.extend((*entry.get() != id).then_some(file.location))
            }
        }
    }

    Ok(outdated)
}

/// Removes the notes of the intervals that this run, or a later one, has processed.
pub(super) async fn remove_notes(table: &DeltaTable, first_run: &str) -> DeltaResult<()> {
    let store = table.log_store().object_store(None);
    let files: Vec<ObjectMeta> = store.list(Some(&Path::from(NOTES))).try_collect().await?;
    for file in files {
        if file
            .location
            .filename()
            .and_then(runi_io::connector::parse)
            .is_some_and(|(_, done)| *done.run_id >= *first_run)
        {
            store.delete(&file.location).await?;
        }
    }
    Ok(())
}
