//! Table maintenance: history, compaction, type widening, vacuum and restore.

use super::cache::TableCache;
use super::commit::{CommitPurpose, DeltaChange};
use super::compact::groups;
use super::connector::DeltaCommit;
use super::log::{io_error, load, message};
use super::old_files::{ListedFile, removed};
use super::parts::last_loads;
use super::restore::RestoreActions;
use super::widen::WidenedTable;
use super::{ACCESS, DeltaSinkTable, mapping, vacuum};
use crate::common::staging::StagingArea;
use crate::object::ObjectStores;
use crate::registration::file_connectors_with;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable};
use runi_io::StorageError;
use runi_io::commit::{OutputLocks, commit_outputs};
use runi_io::path::remote_address;
use runi_io::redaction::without_partition_values;
use runi_io::run_log::rfc3339;
use runi_io::runtime::block_on;
use runi_io::sink::{BatchIdentity, OutputSummary, StagedOutput, journaled};
use runi_io::source::local::display_path;
use runi_model::contract::Contract;
use runi_model::ir::WriteMode;
use runi_model::scalar::Duration;
use serde::Serialize;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use uuid::Uuid;

/// A maintenance operation. Only [`MaintenanceTask::Restore`] changes the table's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MaintenanceTask<'a> {
    /// Compacts small files, and rewrites files that have deleted rows.
    Compact,
    /// Widens columns to the types in this contract.
    Widen(&'a Contract),
    /// Deletes the files that only versions older than this need. `None` uses the table's retention
    /// period, which defaults to 7 days.
    Vacuum(Option<Duration>),
    /// Restores an earlier version, by committing a new version with the old rows.
    Restore(u64),
}

/// What a task changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TableChange {
    /// The version of the table before the task.
    pub version: u64,
    pub files_removed: u64,
    pub files_added: u64,
    /// The size of the removed files in bytes. `None` for a vacuum in an object store.
    pub bytes_removed: Option<u64>,
    /// The runs whose rows a restore removes, oldest first.
    pub undone_runs: Vec<String>,
    /// The columns that get a wider type.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub widened: Vec<String>,
}

impl TableChange {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files_removed + self.files_added == 0 && self.widened.is_empty()
    }
}

/// An entry in the log of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TableVersion {
    pub version: u64,
    /// When it was written, in UTC.
    pub written_at: Option<String>,
    /// The operation as the writer named it, such as `WRITE` or `OPTIMIZE`.
    pub operation: Option<String>,
    pub run_id: Option<String>,
    /// The number of rows in the added files. `None` if the writer did not record it.
    pub rows: Option<u64>,
    pub files_added: u64,
    pub files_removed: u64,
}

/// A handle for maintaining an existing Delta table.
#[derive(Debug, Clone)]
pub struct ExistingTable {
    root: PathBuf,
    pub table: DeltaSinkTable,
    interrupt: Arc<AtomicBool>,
}

impl ExistingTable {
    /// Opens the table in a directory or at an object store URL. `root` is the workspace. Set
    /// `interrupt` to stop a long task.
    ///
    /// # Errors
    /// When there is no table, or its log cannot be read.
    pub fn open(
        stores: &ObjectStores,
        root: &Path,
        table: &Path,
        interrupt: Arc<AtomicBool>,
    ) -> Result<Self, StorageError> {
        Self::try_open(stores, root, table, interrupt)?.ok_or_else(|| {
            let context = format!("cannot read the table `{}`", display_path(root, table));
            StorageError::context(context)("there is no Delta table")
        })
    }

    /// As [`Self::open`], but `None` if the directory or URL has no table.
    ///
    /// # Errors
    /// When a local directory does not exist, or the log cannot be read.
    pub fn try_open(
        stores: &ObjectStores,
        root: &Path,
        table: &Path,
        interrupt: Arc<AtomicBool>,
    ) -> Result<Option<Self>, StorageError> {
        let root = root
            .canonicalize()
            .map_err(StorageError::io("read", root))?;
        let path = match remote_address(table) {
            Some(_) => table.to_owned(),
            None => table
                .canonicalize()
                .map_err(StorageError::io("read", table))?,
        };
        let display_name = display_path(&root, &path);
        let failed = StorageError::context(format!("cannot read the table `{display_name}`"));

        let found = match block_on(ACCESS, load(stores, &path))? {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(None),
            Err(error) => {
                return Err(io_error(&error)
                    .map_or_else(|| failed(message(&error)), StorageError::io("read", &path)));
            }
        };
        let state = found.snapshot().map_err(StorageError::context(ACCESS))?;

        let table = DeltaSinkTable {
            labeled_columns: Vec::new(),
            sink: display_name,
            path,
            stores: stores.clone(),
            cache: TableCache::default(),
            writer: None,
            // The task keeps all rows that it does not name.
            mode: WriteMode::Append,
            keeps_rows: true,
            counts_updates: false,
            kept_columns: Vec::new(),
            partitioned_by: state.metadata().partition_columns().to_vec(),
            deletion_vectors: false,
            time_travel: None,
            query_engine: None,
            executors: None,
            interrupt: Arc::clone(&interrupt),
            schema: state.schema().as_ref().clone(),
            mapping: mapping::of_table(state.snapshot().table_configuration()),
            notes: Default::default(),
        };
        Ok(Some(Self {
            root,
            table,
            interrupt,
        }))
    }

    /// The newest versions, newest first. The log may not have the oldest ones any more.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn history(&self, last: usize) -> Result<Vec<TableVersion>, StorageError> {
        let read = async {
            let table = self.load().await?;
            let mut versions = Vec::new();
            for version in (0..=table.snapshot()?.version()).rev().take(last) {
                let Some(entry) = table.log_store().read_commit_entry(version).await? else {
                    break;
                };
                versions.push(TableVersion::of(version, &entry));
            }
            DeltaResult::Ok(versions)
        };
        block_on(ACCESS, read)?.map_err(|error| self.failed(self.table.failed(error)))
    }

    /// Reports what a task would change, without writing anything.
    ///
    /// # Errors
    /// When the table does not allow the task.
    pub fn preview(&self, task: MaintenanceTask<'_>) -> Result<TableChange, StorageError> {
        self.plan(task).map(|(change, _)| change)
    }

    /// What a task changes, and the files that a vacuum deletes for it.
    fn plan(&self, task: MaintenanceTask<'_>) -> Result<(TableChange, Vec<String>), StorageError> {
        let planned = block_on(ACCESS, async {
            let table = self.load().await?;
            let state = table.snapshot()?;
            self.table.check(state.snapshot().table_configuration())?;

            let mut outdated = Vec::new();
            let change = match task {
                MaintenanceTask::Compact => compaction(state, &groups(state)),
                MaintenanceTask::Widen(contract) => {
                    let WidenedTable {
                        columns, groups, ..
                    } = self.table.widened(state, contract)?;
                    TableChange {
                        widened: columns,
                        ..compaction(state, &groups)
                    }
                }
                MaintenanceTask::Vacuum(keep) => {
                    let keep = keep.map(|keep| std::time::Duration::from_millis(keep.ms));
                    let is_remote = remote_address(&self.table.path).is_some();
                    outdated = vacuum::outdated(&table, keep, is_remote).await?;
                    self.deletion(state, &outdated)
                }
                MaintenanceTask::Restore(version) => {
                    let undo = RestoreActions::plan(&table, version).await?;
                    let bytes = undo
                        .removed
                        .iter()
                        .filter_map(|file| u64::try_from(file.size?).ok())
                        .sum();
                    TableChange {
                        version: state.version(),
                        files_removed: undo.removed.len() as u64,
                        files_added: undo.added.len() as u64,
                        bytes_removed: Some(bytes),
                        undone_runs: undo.runs,
                        ..TableChange::default()
                    }
                }
            };
            Ok((change, outdated))
        })?;

        planned.map_err(|error| self.failed(self.table.cannot_commit(error)))
    }

    /// Runs the task, and returns what changed. If the process is killed, the next run completes or
    /// rolls back the task.
    ///
    /// # Errors
    /// As [`ExistingTable::preview`]. Also when a run or another writer changes the table
    /// concurrently.
    pub fn execute(&self, task: MaintenanceTask<'_>) -> Result<TableChange, StorageError> {
        self.write(task).map_err(|error| self.failed(error))
    }

    pub(super) fn output_lock(&self) -> Result<StagingArea, StorageError> {
        self.staging(&self.table.path, Arc::clone(&self.interrupt))
    }

    /// Locks `target`, using the table's staging directory.
    pub(super) fn staging(
        &self,
        target: &Path,
        interrupt: Arc<AtomicBool>,
    ) -> Result<StagingArea, StorageError> {
        let target_dir = if remote_address(&self.table.path).is_some() {
            &self.root
        } else {
            &self.table.path
        };
        StagingArea::open(
            &self.table.stores,
            &self.root,
            interrupt,
            OutputLocks::default(),
            target,
            target_dir,
        )
    }

    fn write(&self, task: MaintenanceTask<'_>) -> Result<TableChange, StorageError> {
        let mut staging = self.output_lock()?;
        let (change, outdated) = self.plan(task)?;
        let load = || self.table.wait(self.load());

        let planned = match task {
            MaintenanceTask::Compact | MaintenanceTask::Widen(_) if change.is_empty() => {
                return Ok(change);
            }
            MaintenanceTask::Vacuum(_) => {
                self.table.wait(self.delete_outdated(outdated))?;
                return Ok(change);
            }
            MaintenanceTask::Compact => {
                let found = load()?;
                let groups = groups(found.snapshot().map_err(|error| self.table.failed(error))?);
                rewritten(&self.table, &found, &groups, &mut staging)?
            }
            MaintenanceTask::Widen(contract) => {
                let found = load()?;
                let state = found.snapshot().map_err(|error| self.table.failed(error))?;
                let WidenedTable { table, groups, .. } = self
                    .table
                    .widened(state, contract)
                    .map_err(|error| self.table.cannot_commit(error))?;
                rewritten(&table, &found, &groups, &mut staging)?
            }
            MaintenanceTask::Restore(version) => {
                DeltaChange::new(&self.table, CommitPurpose::Restore(version))
            }
        };

        self.commit(planned, staging, || Ok(change))
    }

    /// Commits a change, and calls `then` while the table is still locked.
    pub(super) fn commit<T>(
        &self,
        change: DeltaChange,
        staging: StagingArea,
        then: impl FnOnce() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let staged = StagedMaintenance {
            table: self.table.clone(),
            change: Some(change),
            staging,
        };
        let outputs = vec![(
            self.table.sink.clone(),
            journaled(super::connector::NAME, Box::new(staged)),
        )];
        let (outcome, journal) = commit_outputs(
            &self.root,
            &file_connectors_with(&self.table.stores),
            outputs,
            &BatchIdentity::default(),
            None,
        )?;
        let done = match outcome.unwritten.first() {
            Some(output) => Err(StorageError::sink(
                &self.table.sink,
                format!("the table {}", output.reason.message().unwrap_or_default()),
            )),
            None => then(),
        };
        journal.remove();
        done
    }

    pub(super) async fn load(&self) -> DeltaResult<DeltaTable> {
        load(&self.table.stores, &self.table.path)
            .await?
            .ok_or_else(|| {
                deltalake_core::DeltaTableError::generic("the table does not exist any more")
            })
    }

    /// The change that deletes these files.
    fn deletion(&self, state: &DeltaTableState, files: &[String]) -> TableChange {
        let size = |file: &String| {
            std::fs::metadata(self.table.path.join(file)).map_or(0, |found| found.len())
        };
        let bytes = remote_address(&self.table.path)
            .is_none()
            .then(|| files.iter().map(size).sum());

        TableChange {
            version: state.version(),
            files_removed: files.len() as u64,
            bytes_removed: bytes,
            ..TableChange::default()
        }
    }

    /// Attributes an error to the table instead of a sink. The files of earlier versions may have
    /// other labels than the current ones, so no message shows the value of a partition.
    pub(super) fn failed(&self, error: StorageError) -> StorageError {
        let context = format!("cannot change the table `{}`", self.table.sink);
        let (code, category) = (error.code(), error.category());

        match error {
            StorageError::SinkRejected { message, .. } => StorageError::External {
                code,
                category,
                message: format!("{context}: {}", without_partition_values(&message)),
            },
            StorageError::Other { message, .. } => StorageError::Other {
                context,
                message: without_partition_values(&message),
            },
            StorageError::Io {
                action,
                path,
                source,
            } => StorageError::Io {
                action,
                path: without_partition_values(&path.to_string_lossy()).into(),
                source,
            },
            other => other,
        }
    }
}

impl TableVersion {
    /// Parses a log entry, skipping unknown actions.
    fn of(version: u64, entry: &[u8]) -> Self {
        let mut found = Self {
            version,
            rows: Some(0),
            ..Self::default()
        };
        for action in serde_json::Deserializer::from_slice(entry)
            .into_iter::<Value>()
            .map_while(Result::ok)
        {
            if let Some(info) = action.get("commitInfo") {
                let text = |name| info.get(name).and_then(Value::as_str).map(str::to_owned);
                let time = info
                    .get("timestamp")
                    .and_then(Value::as_i64)
                    .and_then(chrono::DateTime::from_timestamp_millis);
                (found.operation, found.run_id, found.written_at) =
                    (text("operation"), text("runi.run"), time.map(rfc3339));
            }

            if let Some(add) = action.get("add") {
                let stats = add
                    .get("stats")
                    .and_then(Value::as_str)
                    .and_then(|stats| serde_json::from_str::<Value>(stats).ok());
                let rows = stats.and_then(|stats| stats.get("numRecords")?.as_u64());
                // A file that gets a deletion vector has no new rows.
                let rows = if add.get("deletionVector").is_some_and(Value::is_object) {
                    Some(0)
                } else {
                    rows
                };
                found.rows = found.rows.zip(rows).map(|(sum, rows)| sum + rows);
                found.files_added += 1;
            }

            found.files_removed += u64::from(action.get("remove").is_some());
        }
        found
    }
}

/// The change that replaces each group of files from `found` with one file.
fn rewritten(
    table: &DeltaSinkTable,
    found: &DeltaTable,
    groups: &[Vec<ListedFile>],
    staging: &mut StagingArea,
) -> Result<DeltaChange, StorageError> {
    let last = table.wait(last_loads(found))?;
    let mut change = DeltaChange::new(table, CommitPurpose::Compact);
    change.removed = removed(groups.iter().flatten());

    for group in groups {
        let file = table.combine(group, Uuid::now_v7(), &last, staging)?;
        change.files.push(file);
    }
    Ok(change)
}

fn compaction(state: &DeltaTableState, groups: &[Vec<ListedFile>]) -> TableChange {
    let files = || groups.iter().flatten();
    TableChange {
        version: state.version(),
        files_removed: files().count() as u64,
        files_added: groups.len() as u64,
        bytes_removed: Some(files().map(|file| file.bytes).sum()),
        ..TableChange::default()
    }
}

/// A commit without a run.
#[derive(Debug)]
struct StagedMaintenance {
    table: DeltaSinkTable,
    change: Option<DeltaChange>,
    staging: StagingArea,
}

impl StagedOutput<DeltaCommit> for StagedMaintenance {
    fn summary(&self) -> OutputSummary {
        let files = self.change.iter().flat_map(|change| &change.files);
        let (rows, bytes) = files.fold((0, 0), |(rows, bytes), file| {
            (rows + file.rows, bytes + file.bytes)
        });
        OutputSummary {
            path: self.table.path.clone(),
            bytes,
            digest: String::new(),
            rows,
        }
    }

    fn prepare(&mut self, _: &BatchIdentity) -> Result<DeltaCommit, StorageError> {
        self.staging.prepare()?;
        let change = self.change.take().ok_or_else(|| {
            StorageError::bug("cannot change a table", "the change was already planned")
        })?;

        let table = &self.table;
        let (found, stored) = table.wait(table.load_with_state())?;
        let step = change.stage(found.as_deref(), &stored, &mut self.staging)?;
        Ok(DeltaCommit::Table(step))
    }

    fn keep(&mut self, is_needed: bool) {
        self.staging.keep(is_needed);
    }
}
