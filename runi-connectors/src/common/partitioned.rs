//! Files in a directory for each partition, such as `sales/day=2026-01-05/part-runi.parquet`.
//!
//! All partitions form one output, with one lock and one step in the commit journal. That step
//! replaces the files one by one, then removes the outdated ones, and then records the state.

use super::assembly::FileParts;
use super::data_files::{DataFiles, WrittenFile};
use super::new_keys::without_deleted;
use super::partition::{PartitionValues, deleted_directories};
use super::parts::PartArea;
use super::staging::StagingArea;
use super::state_file::{FileCommit, FileLoad, FileTarget, NewFile, find_partition};
use crate::object::ObjectStores;
use arrow::array::RecordBatch;
use runi_formats::FileEncoding;
use runi_io::dataset::Resolution;
use runi_io::digests::digest_of;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, CommitOutcome, OutputSummary, PartMessage, SinkSpec,
    SinkWriter, StagedOutput,
};
use runi_io::{StorageError, hive};
use runi_model::ir::WriteMode;
use runi_model::record::{NotWritten, RowChanges};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::{Path, PathBuf};

/// Stores the files of a partitioned dataset. File names are relative to it, and use `/`.
pub(crate) trait PartitionStore<P>: Debug + Send {
    /// As [`StagedOutput::prepare`]. `files` has the staged file for each name. It is on the local
    /// disk, unless executors have written it to an object store; then its path is a URL.
    fn prepare(
        &mut self,
        files: &BTreeMap<String, PathBuf>,
        outdated: &[String],
    ) -> Result<P, StorageError>;

    /// As [`StagedOutput::keep`].
    fn keep(&mut self, _is_needed: bool) {}
}

#[derive(Debug)]
struct PartitionedTarget<P> {
    sink: String,
    path: PathBuf,
    columns: Vec<String>,
    /// The name of the file in each partition.
    file_name: String,
    /// Whether partitions without new rows are kept.
    keeps_others: bool,
    /// The directories of the partitions that are removed unless they get new rows, each with a
    /// trailing `/`. `None` if the write mode accepts no deletes.
    deleted: Option<BTreeSet<String>>,
    store: Box<dyn PartitionStore<P>>,
    /// Set once executors have written the files.
    part_area: Option<PartArea>,
    staging: StagingArea,
}

#[derive(Debug)]
struct OpenPartitions<P> {
    files: DataFiles,
    parts: FileParts,
    dataset: FileTarget,
    target: PartitionedTarget<P>,
}

#[derive(Debug)]
struct StagedPartitions<P> {
    summary: OutputSummary,
    changes: RowChanges,
    files: Vec<WrittenFile>,
    /// The writer, if it has no rows and no file. The directory may still need an empty one.
    unused: Option<DataFiles>,
    dataset: FileTarget,
    target: PartitionedTarget<P>,
}

/// Whether a sink keeps the partitions for which it has no rows.
pub(crate) fn keeps_other_partitions(spec: &SinkSpec<'_>) -> bool {
    spec.mode.is_incremental() && spec.dataset.resolution != Resolution::FullRefresh
}

/// Opens the directory `path`, which `staging` has locked.
pub(crate) fn open<P: Debug + 'static>(
    stores: &ObjectStores,
    spec: &SinkSpec<'_>,
    path: &Path,
    store: Box<dyn PartitionStore<P>>,
    parts: FileParts,
    staging: StagingArea,
) -> Result<Box<dyn SinkWriter<FileCommit<P>>>, StorageError> {
    let is_supported = matches!(
        spec.mode,
        WriteMode::Replace { by, order: None, .. }
            if by.is_empty() || by == spec.partition
    );
    let Some(file_name) = spec.location.partition_file().filter(|_| is_supported) else {
        return Err(StorageError::sink(
            spec.name,
            "files can only replace whole partitions; write to a Delta table",
        ));
    };

    let target = PartitionedTarget {
        sink: spec.name.to_owned(),
        path: path.to_owned(),
        columns: spec.partition.to_vec(),
        file_name,
        keeps_others: keeps_other_partitions(spec),
        deleted: spec.mode.delete().map(|_| BTreeSet::new()),
        store,
        part_area: None,
        staging,
    };
    // Fail on a wrong URL or different partition columns before any row is read.
    let existing = find_partition(stores, path)?;
    target.check_columns(existing.iter().map(|file| file.name.as_str()))?;

    let encoding = FileEncoding::of(spec);
    let files = DataFiles::new(
        spec.name,
        path,
        encoding.fields(&spec.schema),
        spec.partition,
        encoding,
    );
    Ok(Box::new(OpenPartitions {
        files,
        parts,
        dataset: FileTarget::open(stores, spec, path)?,
        target,
    }))
}

impl<P> PartitionedTarget<P> {
    /// Checks that the files of earlier runs are partitioned like the new ones.
    fn check_columns<'a>(
        &self,
        existing: impl Iterator<Item = &'a str>,
    ) -> Result<(), StorageError> {
        let columns = |name: &str| {
            hive::values(name)
                .map(|(column, _)| column)
                .collect::<Vec<_>>()
        };
        let other = existing
            .map(columns)
            .find(|columns| !columns.is_empty() && *columns != self.columns);

        // New partitions would not replace these, so their rows would be duplicated.
        if let Some(other) = other.filter(|_| self.keeps_others) {
            let other = other.join(", ");
            let why = format!(
                "the directory is partitioned by `{other}`; write `partition=\"{other}\"`, or \
                 write to a new directory"
            );
            return Err(StorageError::sink(&self.sink, why));
        }
        Ok(())
    }

    fn name_of(&self, file: &WrittenFile) -> String {
        file.partition.directory() + &self.file_name
    }

    /// Whether an existing file is removed although its partition gets no new rows.
    fn deletes(&self, load: &FileLoad<'_>, name: &str) -> bool {
        let directory = format!("{}/", partition_of(name));
        load.deletes(name) || self.deleted.iter().any(|all| all.contains(&directory))
    }

    /// The existing files to remove when `files` are committed.
    fn outdated(&self, load: &FileLoad<'_>, files: &BTreeMap<String, PathBuf>) -> Vec<String> {
        let written: BTreeSet<&str> = files.keys().map(|name| partition_of(name)).collect();
        // A partition can have a file with another name, for example with another compression.
        let is_replaced = |partition: &str| {
            written.contains(partition) || partition.is_empty() && !written.is_empty()
        };

        load.existing()
            .filter(|name| !files.contains_key(*name))
            .filter(|name| {
                !self.keeps_others || is_replaced(partition_of(name)) || self.deletes(load, name)
            })
            .map(str::to_owned)
            .collect()
    }
}

/// The directories of a file. They are empty for the file of a directory without partitions.
fn partition_of(name: &str) -> &str {
    name.rsplit_once('/')
        .map_or("", |(directories, _)| directories)
}

impl<P> OpenPartitions<P> {
    fn write_rows(&mut self, rows: &RecordBatch) -> Result<(), StorageError> {
        if self.parts.is_empty() {
            self.files.write(rows, &mut self.target.staging)
        } else {
            self.parts.write(rows)
        }
    }
}

impl<P: Debug + 'static> SinkWriter<FileCommit<P>> for OpenPartitions<P> {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        let target = &mut self.target;
        let Some(deleted) = &mut target.deleted else {
            return self.write_rows(batch);
        };

        let directories = deleted_directories(batch, &target.columns).map_err(
            StorageError::context("cannot find the partitions to remove"),
        )?;
        deleted.extend(directories);
        self.write_rows(&without_deleted(batch)?)
    }

    fn plan_parts(&mut self) -> Result<Option<PartMessage>, StorageError> {
        self.parts.plan()
    }

    fn add_part(&mut self, part: &PartMessage) -> Result<(), StorageError> {
        let directories = self.parts.add(part)?;
        if let Some(deleted) = &mut self.target.deleted {
            deleted.extend(directories);
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<FileCommit<P>>, StorageError> {
        let Self {
            files,
            parts,
            dataset,
            mut target,
        } = *self;
        // Without any file, readers would fail instead of finding no rows.
        let (mut files, unused) = if !parts.is_empty() {
            let leading = files.finish(&mut target.staging)?;
            let target_of = |partition: &PartitionValues| {
                target.path.join(partition.directory() + &target.file_name)
            };
            let (files, area) = parts.finish(leading, target_of, &mut target.staging)?;
            target.part_area = Some(area);
            (files, None)
        } else if !files.is_empty() {
            (files.finish(&mut target.staging)?, None)
        } else if target.keeps_others {
            (Vec::new(), Some(files))
        } else {
            (files.empty_file(&mut target.staging)?, None)
        };
        files.sort_by_cached_key(|file| target.name_of(file));

        let mut values = files.iter().flat_map(|file| &file.partition.0);
        if let Some((column, _)) = values.find(|(_, value)| value.as_deref() == Some(hive::NULL)) {
            let null = hive::NULL;
            let help = format!("add `@do {column} = nullif({column}, '{}')`", hive::NULL);
            let why = format!(
                "column `{column}` has the value `{null}`, which partitions cannot tell from \
                 null; {help}"
            );
            return Err(StorageError::sink(&target.sink, why));
        }

        let names: Vec<String> = files.iter().map(|file| target.name_of(file)).collect();
        let digests = files.iter().map(|file| file.digest.as_str());
        let summary = OutputSummary {
            path: target.path.clone(),
            bytes: files.iter().map(|file| file.bytes).sum(),
            digest: digest_of(names.iter().map(String::as_str).zip(digests)),
            rows: files.iter().map(|file| file.rows).sum(),
        };

        Ok(Box::new(StagedPartitions {
            summary,
            changes: RowChanges::default(),
            files,
            unused,
            dataset,
            target,
        }))
    }
}

impl<P: Debug + 'static> StagedOutput<FileCommit<P>> for StagedPartitions<P> {
    fn summary(&self) -> OutputSummary {
        self.summary.clone()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<FileCommit<P>, StorageError> {
        let target = &mut self.target;
        target.staging.prepare()?;
        let names: Vec<String> = self.files.iter().map(|file| target.name_of(file)).collect();
        let load = self.dataset.plan(batch, &self.summary, &names)?;
        target.check_columns(load.existing())?;

        if let Some(unused) = self.unused.take()
            && load.existing().all(|name| target.deletes(&load, name))
        {
            self.files = unused.empty_file(&mut target.staging)?;
        }

        let (mut written, mut staged) = (Vec::new(), BTreeMap::new());
        for file in &self.files {
            let name = target.name_of(file);
            staged.insert(name.clone(), file.staged.clone());
            written.push(NewFile {
                name,
                bytes: file.bytes,
                digest: file.digest.clone(),
                rows: file.rows,
            });
        }
        let outdated = target.outdated(&load, &staged);

        let (commit, changes) = load.finish(&written, &outdated, || {
            target.store.prepare(&staged, &outdated)
        })?;
        self.changes = changes;
        Ok(commit)
    }

    fn verify(&self) -> Result<(), StorageError> {
        self.target
            .part_area
            .as_ref()
            .map_or(Ok(()), PartArea::verify)
    }

    fn changes(&self) -> RowChanges {
        self.changes
    }

    fn keep(&mut self, is_needed: bool) {
        self.target.staging.keep(is_needed);
        self.target.store.keep(is_needed);
        if let Some(area) = &mut self.target.part_area {
            area.keep(is_needed);
        }
    }
}

/// Combines the outcomes of a directory's files into the outcome of the directory.
pub(crate) fn combined_outcome(commit_outcomes: Vec<CommitOutcome>) -> CommitOutcome {
    match commit_outcomes
        .into_iter()
        .find(|commit_outcome| *commit_outcome != CommitOutcome::Committed)
    {
        Some(CommitOutcome::NotWritten(NotWritten::Conflict { .. })) => conflict_outcome(),
        other => other.unwrap_or(CommitOutcome::Committed),
    }
}

/// The outcome when another writer has changed a partition. It omits the partition's name, which
/// may be sensitive.
pub(crate) fn conflict_outcome() -> CommitOutcome {
    CommitOutcome::conflict(
        "was not written completely: another writer changed a partition while the run published",
    )
}
