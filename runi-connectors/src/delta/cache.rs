//! Shares one snapshot of a table between the steps of a run.

use super::checksum::{RowChecksum, table_checksum};
use super::log::{LazyTable, LogFiles, load_lazily, wrapped};
use super::old_files::has_missing_files;
use super::state::{StateNumber, committed_dataset, stored_dataset};
use super::storage::{EntryId, storage};
use crate::object::ObjectStores;
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::kernel::Snapshot;
use deltalake_core::logstore::LogStoreRef;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable};
use futures::FutureExt;
use runi_io::ErrorCategory;
use runi_io::dataset::StoredDataset;
use runi_model::lock;
use std::collections::VecDeque;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

/// The number of tables whose snapshots are kept. A snapshot may list all files of its table.
const CAPACITY: usize = 16;

/// One version of a table. Its files are only listed on demand, because an append does not need them.
pub(super) struct TableSnapshot {
    pub(super) log: LogStoreRef,
    pub(super) lazy: Snapshot,
    /// The log entry of this version. It differs in a table that was created again.
    pub(super) entry: Option<EntryId>,
    /// `None` if Runi has never loaded the table.
    pub(super) state_number: Option<StateNumber>,
    path: PathBuf,
    log_files: LogFiles,
    table: OnceLock<DeltaTable>,
    checksum: OnceLock<u64>,
}

impl TableSnapshot {
    async fn new(
        table: LazyTable,
        entry: Option<EntryId>,
        path: &Path,
        log_files: LogFiles,
    ) -> DeltaResult<Self> {
        let mut found = Self {
            log: table.log,
            lazy: table.snapshot,
            entry,
            state_number: StateNumber::of_entry(&table.entry),
            path: path.to_owned(),
            log_files,
            table: OnceLock::new(),
            checksum: OnceLock::new(),
        };

        // If the last commit has no state, the files are needed anyway, to compare them with it.
        if found.state_number.is_none() {
            found.state_number = StateNumber::of(found.table().await?).await?;
        }
        Ok(found)
    }

    pub(super) fn version(&self) -> u64 {
        self.lazy.version()
    }

    /// The protocol, the metadata and the schema.
    pub(super) fn config(&self) -> &TableConfiguration {
        self.lazy.table_configuration()
    }

    /// This version with all of its files, which the first call reads from the log.
    pub(super) async fn table(&self) -> DeltaResult<&DeltaTable> {
        if let Some(table) = self.table.get() {
            return Ok(table);
        }

        let mut table = DeltaTable::new(Arc::clone(&self.log));
        // Boxed, because the callers are already deeply nested futures.
        table.load_version(self.version()).boxed().await?;
        Ok(self.table.get_or_init(|| table))
    }

    /// The files of [`TableSnapshot::table`].
    pub(super) async fn files(&self) -> DeltaResult<&DeltaTableState> {
        self.table().await?.snapshot()
    }

    /// Whether the log lists a file that is missing or truncated.
    pub(super) async fn has_missing_files(&self, stores: &ObjectStores) -> DeltaResult<bool> {
        let files = self.files().await?;
        has_missing_files(stores, &self.path, files).map_err(wrapped)
    }

    async fn dataset(&self, stores: &ObjectStores) -> DeltaResult<StoredDataset> {
        if let Some(number) = self.state_number
            && let Some(stored) = committed_dataset(&self.log, self.version(), number).await?
        {
            return Ok(stored);
        }

        let table = self.table().await?;
        let files = table.snapshot()?;
        let has_checksum = |expected: &RowChecksum| self.has_checksum(stores, files, expected);
        stored_dataset(table, self.state_number, &has_checksum)
            .boxed()
            .await
    }

    /// Compares the checksum of the rows, which the first call reads. A missing or damaged file is a
    /// difference, because an error would keep a full refresh from replacing it.
    fn has_checksum(
        &self,
        stores: &ObjectStores,
        files: &DeltaTableState,
        expected: &RowChecksum,
    ) -> DeltaResult<bool> {
        if let Some(checksum) = self.checksum.get() {
            return Ok(*checksum == expected.sum);
        }
        if has_missing_files(stores, &self.path, files).map_err(wrapped)? {
            return Ok(false);
        }

        match table_checksum(stores, &self.path, files, &expected.omitted) {
            Ok(checksum) => Ok(*self.checksum.get_or_init(|| checksum) == expected.sum),
            Err(error) if error.category() == ErrorCategory::Environment => Err(wrapped(error)),
            Err(_) => Ok(false),
        }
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
            let version = cached.version();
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

        let Some(table) = load_lazily(stores, path, &log_files).await? else {
            return Ok(None);
        };
        let entry = storage.entry(table.snapshot.version()).map_err(wrapped)?;

        let snapshot = Arc::new(TableSnapshot::new(table, entry, path, log_files).await?);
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

        let stored = found.dataset(stores).await?;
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
