//! Compacts the small files of a table, and drops their deleted rows.

use super::commit::{AFTER_RUN, CommitPurpose, DeltaChange};
use super::data_file::NewFile;
use super::maintenance::ExistingTable;
use super::old_files::{ListedFile, OldFile, RowSubset, list, removed};
use super::parts::{join_final, last_loads, parts, parts_metadata};
use super::replace::write_rows;
use super::{ACCESS, DeltaSinkTable};
use crate::common::staging::StagingArea;
use arrow::datatypes::Schema;
use deltalake_core::kernel::engine::arrow_conversion::TryIntoArrow;
use deltalake_core::table::config::TablePropertiesExt;
use deltalake_core::table::state::DeltaTableState;
use runi_io::StorageError;
use runi_io::connector::PendingCompaction;
use runi_io::dataset::LoadId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use uuid::Uuid;

/// Bin-packs the files of each partition into groups of the table's target file size.
pub(super) fn groups(state: &DeltaTableState) -> Vec<Vec<ListedFile>> {
    let limit = state.table_config().target_file_size().get();
    let mut partitions: BTreeMap<Vec<(String, Option<String>)>, Vec<ListedFile>> = BTreeMap::new();
    for file in list(state) {
        let mut key: Vec<_> = file.values.clone().into_iter().collect();
        key.sort_unstable();
        partitions.entry(key).or_default().push(file);
    }

    let mut groups = Vec::new();
    for mut files in partitions.into_values() {
        // File names sort by creation time.
        files.sort_by(|a, b| a.name.cmp(&b.name));
        let (mut group, mut bytes) = (Vec::new(), 0);
        for file in files {
            if bytes + file.bytes > limit {
                groups.push(std::mem::take(&mut group));
                bytes = 0;
            }
            bytes += file.bytes;
            group.push(file);
        }
        groups.push(group);
    }

    groups.retain(|group| group.len() > 1 || group.iter().any(|file| file.vector.is_some()));
    groups
}

/// Like [`groups`], but skips old files that are larger than all later files of their group
/// combined.
fn newest_groups(state: &DeltaTableState) -> Vec<Vec<ListedFile>> {
    let newest = |group: Vec<ListedFile>| {
        let mut later: u64 = group.iter().map(|file| file.bytes).sum();
        let is_large = |file: &ListedFile| {
            later -= file.bytes;
            file.bytes > later
        };
        group.into_iter().skip_while(is_large).collect::<Vec<_>>()
    };
    groups(state)
        .into_iter()
        .map(newest)
        .filter(|group| !group.is_empty())
        .collect()
}

impl DeltaSinkTable {
    /// Writes the rows of a group to one file, with this table's schema. It can have millions of
    /// parts, so it only records those of the `last` loads.
    pub(super) fn combine(
        &self,
        group: &[ListedFile],
        id: Uuid,
        last: &BTreeSet<LoadId>,
        staging: &mut StagingArea,
    ) -> Result<NewFile, StorageError> {
        let files = self.old_files(group.to_vec())?;
        let mut parts: Vec<_> = files.iter().flat_map(parts).collect();
        join_final(&mut parts, last);

        let rows = files
            .iter()
            .map(|file| file.count(RowSubset::Remaining) as u64)
            .sum();
        let partition = files
            .first()
            .map(|file| file.partition.clone())
            .unwrap_or_default();

        let (staged, output) = staging.create()?;
        let files: Vec<&OldFile> = files.iter().collect();
        let schema: Schema = (&self.schema)
            .try_into_arrow()
            .map_err(StorageError::context("cannot read the columns of a table"))?;
        let bytes = write_rows(
            &files,
            &Arc::new(schema),
            &self.mapping,
            &parts_metadata(&parts)?,
            output,
        )
        .map_err(|error| error.at(&self.sink, &self.path))?;
        Ok(NewFile::new((id, 0), partition, rows, bytes, staged))
    }
}

/// Compacts the small files that a stream has recently added, on a background thread.
///
/// Larger files are skipped to limit write amplification.
pub(crate) struct Compaction {
    table: ExistingTable,
    groups: Vec<Vec<ListedFile>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<CompactedFiles, StorageError>>>,
}

type CompactedFiles = (Vec<NewFile>, StagingArea);

impl Compaction {
    pub(crate) fn start(table: ExistingTable) -> Result<Self, StorageError> {
        let (groups, last) = table.table.wait(async {
            let found = table.load().await?;
            let last = last_loads(&found).await?;
            Ok((newest_groups(found.snapshot()?), last))
        })?;

        let stop = Arc::new(AtomicBool::new(false));
        // Leave the table itself unlocked for the stream's batches.
        let mut staging = table.staging(&table.table.path.join("compaction"), Arc::clone(&stop))?;
        // These IDs sort before those of the files that the stream adds from now on.
        let work: Vec<_> = groups
            .iter()
            .map(|group| (group.clone(), Uuid::now_v7()))
            .collect();

        let writer = table.table.clone();
        let thread = std::thread::Builder::new()
            .name("compaction".to_owned())
            .spawn(move || {
                let files = work
                    .iter()
                    .map(|(group, id)| writer.combine(group, *id, &last, &mut staging))
                    .collect::<Result<_, _>>()?;
                Ok((files, staging))
            });
        Ok(Self {
            table,
            groups,
            stop,
            thread: Some(thread.map_err(StorageError::context(ACCESS))?),
        })
    }
}

impl PendingCompaction for Compaction {
    fn is_ready(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    fn commit(mut self: Box<Self>, run_id: &str) -> Result<(), StorageError> {
        let Some(thread) = self.thread.take_if(|_| !self.groups.is_empty()) else {
            return Ok(());
        };
        let (mut files, _written) = thread
            .join()
            .map_err(|_| StorageError::bug("cannot combine files", "the thread panicked"))??;

        let mut staging = self.table.output_lock()?;
        let table = &self.table.table;
        let (existing, groups) = (&self.table, &self.groups);
        let is_unchanged = table.wait(async {
            let found = existing.load().await?;
            let state = found.snapshot()?;
            let vectors = removed(&list(state));
            Ok(*state.schema() == table.schema
                && groups
                    .iter()
                    .flatten()
                    .all(|file| vectors.get(&file.name) == Some(&file.vector)))
        })?;
        if !is_unchanged {
            return Ok(());
        }

        // For recovery, the files must be staged under the lock that the commit holds.
        for file in &mut files {
            let (staged, _) = staging.create()?;
            std::fs::rename(&file.staged, &staged).map_err(StorageError::io("rename", &staged))?;
            file.staged = staged;
        }

        let mut change = DeltaChange::new(table, CommitPurpose::Compact);
        change.files = files;
        change.removed = removed(self.groups.iter().flatten());
        change.is_stream = true;
        let notes = &mut change.table.notes;
        notes.insert(AFTER_RUN.to_owned(), run_id.into());
        self.table.commit(change, staging, || Ok(()))
    }
}

impl Drop for Compaction {
    /// Waits, so that the staged files are removed before the process ends.
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        self.thread.take().map(JoinHandle::join);
    }
}
