//! Shares one snapshot of a table between the steps of a run.

use super::log::{LogFiles, load_cached, wrapped};
use super::state::{StateNumber, stored_dataset};
use super::storage::{EntryId, storage};
use crate::object::ObjectStores;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable};
use runi_io::dataset::StoredDataset;
use runi_model::lock;
use std::collections::VecDeque;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The number of tables whose snapshots are kept. A snapshot lists all files of its table.
const CAPACITY: usize = 16;

/// One version of a table.
pub(super) struct TableSnapshot {
    pub(super) table: DeltaTable,
    /// The log entry of this version. It differs in a table that was created again.
    pub(super) entry: Option<EntryId>,
    /// `None` if Runi has never loaded the table.
    pub(super) state_number: Option<StateNumber>,
    path: PathBuf,
    log_files: LogFiles,
}

impl TableSnapshot {
    /// Its schema and its files. A loaded table always has them.
    pub(super) fn state(&self) -> Option<&DeltaTableState> {
        self.table.state.as_ref()
    }
}

/// The snapshots that were loaded last. Clones share them.
#[derive(Clone, Default)]
pub(super) struct TableCache(Arc<Mutex<VecDeque<Arc<TableSnapshot>>>>);

impl fmt::Debug for TableCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableCache").finish_non_exhaustive()
    }
}

impl TableCache {
    /// The newest version of a table, or `None` if there is no table. This takes two requests if
    /// the table is unchanged, and otherwise fetches only the log entries that are new.
    pub(super) async fn load(
        &self,
        stores: &ObjectStores,
        path: &Path,
    ) -> DeltaResult<Option<Arc<TableSnapshot>>> {
        let storage = storage(stores, path);
        let mut log_files = LogFiles::default();
        if let Some(cached) = self.get(path) {
            let version = cached.table.snapshot()?.version();
            // In this order, a log cleanup cannot make an old version look like the newest.
            let is_newest = storage.entry(version + 1).map_err(wrapped)?.is_none();
            let entry = storage.entry(version).map_err(wrapped)?;

            if entry.is_some() && entry == cached.entry {
                if is_newest {
                    return Ok(Some(cached));
                }
                log_files = cached.log_files.only_entries();
            }
        }

        let Some(table) = load_cached(stores, path, &log_files).await? else {
            return Ok(None);
        };
        let entry = storage.entry(table.snapshot()?.version());
        let entry = entry.map_err(wrapped)?;
        let state_number = StateNumber::of(&table).await?;

        let snapshot = Arc::new(TableSnapshot {
            table,
            entry,
            state_number,
            path: path.to_owned(),
            log_files,
        });
        self.insert(Arc::clone(&snapshot));
        Ok(Some(snapshot))
    }

    /// As [`TableCache::load`], together with the state of that version.
    pub(super) async fn load_with_state(
        &self,
        stores: &ObjectStores,
        path: &Path,
    ) -> DeltaResult<(Option<Arc<TableSnapshot>>, StoredDataset)> {
        let Some(found) = self.load(stores, path).await? else {
            return Ok((None, StoredDataset::default()));
        };

        let stored = stored_dataset(&found.table, found.state_number).await?;
        Ok((Some(found), stored))
    }

    fn get(&self, path: &Path) -> Option<Arc<TableSnapshot>> {
        let snapshots = lock(&self.0);
        snapshots.iter().find(|known| known.path == path).cloned()
    }

    fn insert(&self, snapshot: Arc<TableSnapshot>) {
        let mut snapshots = lock(&self.0);
        snapshots.retain(|known| known.path != snapshot.path);
        snapshots.push_front(snapshot);
        snapshots.truncate(CAPACITY);
    }
}
