//! The work that executors do for a Delta sink in a distributed run.
//!
//! They write the rows as parts, and then run the steps of the [merge](super::merge) that read data
//! files. A task can run several times, so it only creates files in the output's [`PartArea`], and
//! names them in a [`Receipt`]. The driver gives them their names in the table, and commits.

use super::checksum::{HashedColumns, HashedFile};
use super::data_file::NewFile;
use super::replace::{Candidate, FoundKeys, ReplacedFiles, Revision, SearchPlan};
use super::row_writer::{FileSet, RowOptions, RowWriter, table_fields};
use super::{ACCESS, DeltaSinkTable};
use crate::common::new_keys::NewKeys;
use crate::common::parts::{PartArea, PartFile, PartLocation, PartStore};
use crate::common::staging::StagingArea;
use crate::object::ObjectStores;
use arrow::array::RecordBatch;
use runi_io::StorageError;
use runi_io::path::remote_address;
use runi_io::payload::Payload;
use runi_io::runtime::on_own_thread;
use runi_io::sink::{PartWriter, SinkExecutors, SinkSpec, TaskResources};
use runi_io::staging::{Broadcast, SharedStaging, StagedBlock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::path::PathBuf;
use std::sync::Arc;

const CONTEXT: &str = "cannot run the tasks of a Delta sink";

/// What the driver shares with the executors for one load.
#[derive(Debug)]
pub(super) struct SharedLoad {
    pub(super) executors: Arc<dyn SinkExecutors>,
    pub(super) area: PartArea,
    /// The keys of the new rows, in row order.
    pub(super) keys: Vec<StagedBlock>,
}

impl SharedLoad {
    /// Shares the keys of the rows that the driver has written since the last call.
    pub(super) fn export_keys(&mut self, keys: Option<&mut NewKeys>) -> Result<(), StorageError> {
        if let Some(keys) = keys {
            self.keys.extend(keys.set.export(self.executors.staging())?);
        }
        Ok(())
    }
}

/// A result of a task that refers to new files.
pub(super) trait TaskOutput {
    /// The paths of these files, always in the same order.
    fn paths(&mut self) -> Vec<&mut PathBuf>;
}

impl TaskOutput for ReplacedFiles {
    fn paths(&mut self) -> Vec<&mut PathBuf> {
        let rest = self.rest.iter_mut().map(|file| &mut file.staged);
        let vectors = self.vectors.files.iter_mut().map(|(staged, _)| staged);
        rest.chain(vectors).collect()
    }
}

impl TaskOutput for Revision {
    fn paths(&mut self) -> Vec<&mut PathBuf> {
        let files = self.rewritten.values_mut().flatten();
        files.map(|file| &mut file.staged).collect()
    }
}

impl TaskOutput for Part {
    fn paths(&mut self) -> Vec<&mut PathBuf> {
        let files = self.files.iter_mut().flat_map(|set| &mut set.files);
        files.map(|file| &mut file.staged).collect()
    }
}

/// The output of one attempt of a task, whose files are in the [`PartArea`].
#[derive(Serialize, Deserialize)]
pub(super) struct Receipt<T> {
    output: T,
    /// One for each of [`TaskOutput::paths`].
    files: Vec<PartFile>,
}

impl<T: TaskOutput> Receipt<T> {
    fn publish(mut output: T, store: &PartStore) -> Result<Self, StorageError> {
        let mut files = Vec::new();
        for path in output.paths() {
            files.push(store.publish(&std::mem::take(path))?);
        }
        Ok(Self { output, files })
    }

    /// Makes the files staged files of the load.
    pub(super) fn adopt(
        mut self,
        area: &mut PartArea,
        staging: &mut StagingArea,
    ) -> Result<T, StorageError> {
        for (path, file) in self.output.paths().into_iter().zip(&self.files) {
            *path = area.adopt(file, None, staging)?;
        }
        Ok(self.output)
    }
}

/// How executors write the rows of a load.
#[derive(Serialize, Deserialize)]
pub(super) struct PartPlan {
    pub(super) table: DeltaSinkTable,
    pub(super) options: RowOptions,
    pub(super) area: PartLocation,
}

/// The rows that one task has written.
#[derive(Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) files: Vec<FileSet>,
    /// Zero unless the rows [are hashed](RowOptions::is_hashed).
    pub(super) checksum: u64,
    pub(super) keys: Vec<StagedBlock>,
}

struct TablePartWriter {
    rows: RowWriter,
    store: PartStore,
    staging: SharedStaging,
}

/// Implements [`begin_part`](runi_io::sink::TransactionalSink::begin_part).
pub(super) fn begin_part(
    stores: &ObjectStores,
    spec: &SinkSpec<'_>,
    plan: &Payload,
    resources: TaskResources<'_>,
) -> Result<Box<dyn PartWriter>, StorageError> {
    let plan: PartPlan = plan.decode()?;
    let directory = resources.work_directory;

    Ok(Box::new(TablePartWriter {
        rows: RowWriter::new(spec, plan.table, plan.options, directory)?,
        store: PartStore::open(stores, &plan.area, directory)?,
        staging: resources.staging.clone(),
    }))
}

impl PartWriter for TablePartWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.rows.write(batch, &mut self.store)
    }

    fn finish(self: Box<Self>) -> Result<Payload, StorageError> {
        let Self {
            mut rows,
            mut store,
            staging,
        } = *self;
        rows.complete_files(&mut store)?;

        let keys = match &mut rows.keys {
            Some(keys) => keys.set.export(&staging)?,
            None => Vec::new(),
        };
        let part = Part {
            files: rows.complete,
            checksum: rows.checksum.map_or(0, |checksum| checksum.total.sum),
            keys,
        };
        Payload::encode(&Receipt::publish(part, &store)?)
    }
}

/// [`FoundKeys`] in the staging area of the run.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct FoundBlocks {
    pub(super) matched: Vec<StagedBlock>,
    pub(super) newer: Vec<StagedBlock>,
}

/// A step of phase one, for a group of files.
#[derive(Serialize, Deserialize)]
pub(super) enum Work {
    /// [`DeltaSinkTable::remove_matches`]. Returns a [`Receipt`] and [`FoundBlocks`].
    Search {
        plan: Box<SearchPlan>,
        files: Vec<Candidate>,
        keys: Broadcast<Vec<StagedBlock>>,
        area: PartLocation,
    },
    /// [`DeltaSinkTable::revise`]. Returns a [`Receipt`].
    Revise {
        files: Vec<NewFile>,
        found: Broadcast<FoundBlocks>,
        area: PartLocation,
    },
    /// [`DeltaSinkTable::hash_files`].
    Hash {
        hashed: HashedColumns,
        files: Vec<HashedFile>,
    },
}

/// Implements [`run_task`](runi_io::sink::TransactionalSink::run_task).
pub(super) fn run_task(
    stores: &ObjectStores,
    spec: &SinkSpec<'_>,
    task: &Payload,
    resources: TaskResources<'_>,
) -> Result<Payload, StorageError> {
    let (mut table, work): (DeltaSinkTable, Work) = task.decode()?;
    table.stores = stores.clone();
    table.interrupt = Arc::clone(&spec.interrupt);
    let keys = NewKeys::new(spec, &table_fields(spec, false)?, resources.work_directory)?;

    // The Parquet reader can panic on a damaged file.
    on_own_thread(ACCESS, move || work.run(&table, keys, resources))?
}

impl Work {
    /// `new_keys` has no keys yet.
    fn run(
        self,
        table: &DeltaSinkTable,
        mut new_keys: Option<NewKeys>,
        resources: TaskResources<'_>,
    ) -> Result<Payload, StorageError> {
        let (directory, staging) = (resources.work_directory, resources.staging);
        let mut found_keys = FoundKeys::new(directory);

        match self {
            Self::Search {
                plan,
                files,
                keys,
                area,
            } => {
                if let Some(new_keys) = &mut new_keys {
                    new_keys.set.import(staging, &keys.load(staging)?)?;
                }

                let mut store = PartStore::open(&table.stores, &area, directory)?;
                let new_keys = new_keys.as_mut();
                let replaced =
                    table.remove_matches(&plan, files, new_keys, &mut found_keys, &mut store)?;

                let found = FoundBlocks {
                    matched: found_keys.matched.export(staging)?,
                    newer: found_keys.newer.export(staging)?,
                };
                Payload::encode(&(Receipt::publish(replaced, &store)?, found))
            }
            Self::Revise { files, found, area } => {
                let no_key = || StorageError::bug(CONTEXT, "the sink has no key");
                let new_keys = new_keys.ok_or_else(no_key)?;
                let found = found.load(staging)?;
                found_keys.matched.import(staging, &found.matched)?;
                found_keys.newer.import(staging, &found.newer)?;

                let mut store = PartStore::open(&table.stores, &area, directory)?;
                let revision = table.revise(&files, &new_keys, found_keys, &mut store)?;
                Payload::encode(&Receipt::publish(revision, &store)?)
            }
            Self::Hash { hashed, files } => Payload::encode(&table.hash_files(&hashed, files)?),
        }
    }
}

impl DeltaSinkTable {
    /// Runs one task for each item of `work`, and returns their results.
    pub(super) fn run_tasks<T: DeserializeOwned>(
        &self,
        executors: &dyn SinkExecutors,
        work: impl IntoIterator<Item = Work>,
    ) -> Result<Vec<T>, StorageError> {
        let tasks = work.into_iter().map(|work| Payload::encode(&(self, work)));
        let tasks = tasks.collect::<Result<Vec<_>, _>>()?;
        let count = tasks.len();
        if count == 0 {
            return Ok(Vec::new());
        }

        let results = executors.run(tasks)?;
        if results.len() != count {
            let why = format!("{count} tasks have {} results", results.len());
            return Err(StorageError::bug(CONTEXT, why));
        }
        results.iter().map(Payload::decode::<T>).collect()
    }

    /// Whether executors can read a staged file. The driver stages its own files for an object store
    /// in the workspace.
    pub(super) fn is_shared(&self, file: &NewFile) -> bool {
        remote_address(&self.path).is_none() || remote_address(&file.staged).is_some()
    }

    /// As [`DeltaSinkTable::hash_files`], on the executors if there are any.
    pub(super) fn checksum_of(
        &self,
        hashed: &HashedColumns,
        files: Vec<HashedFile>,
    ) -> Result<u64, StorageError> {
        let Some(executors) = self.executors.as_deref() else {
            return self.hash_files(hashed, files);
        };

        let is_own =
            |file: &HashedFile| matches!(file, HashedFile::Staged(file) if !self.is_shared(file));
        let (own, shared): (Vec<_>, Vec<_>) = files.into_iter().partition(is_own);

        let groups = balance(shared, HashedFile::bytes, executors.slots());
        let work = groups.into_iter().map(|files| Work::Hash {
            hashed: hashed.clone(),
            files,
        });
        let sums: Vec<u64> = self.run_tasks(executors, work)?;

        let own = self.hash_files(hashed, own)?;
        Ok(sums.into_iter().fold(own, u64::wrapping_add))
    }
}

/// Divides `items` into at most `slots` groups of similar size, by
/// [longest processing time first](https://doi.org/10.1137/0117039).
pub(super) fn balance<T>(
    mut items: Vec<T>,
    bytes: impl Fn(&T) -> u64,
    slots: usize,
) -> Vec<Vec<T>> {
    items.sort_by_cached_key(|item| Reverse(bytes(item)));

    let mut groups: Vec<(u64, Vec<T>)> = Vec::new();
    for item in items {
        if groups.len() < slots.max(1) {
            groups.push((bytes(&item), vec![item]));
        } else if let Some((total, group)) = groups.iter_mut().min_by_key(|(total, _)| *total) {
            *total += bytes(&item);
            group.push(item);
        }
    }
    groups.into_iter().map(|(_, group)| group).collect()
}
