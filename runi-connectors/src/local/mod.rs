//! Files on the local disk or a mounted file system. A commit is an atomic rename.

mod directory;
mod file;
#[cfg(unix)]
pub(crate) mod permissions;

pub(crate) use file::set_mode;

use crate::common::assembly::{self, FileParts, only_file};
use crate::common::data_files::WrittenFile;
use crate::common::partition::PartitionValues;
use crate::common::parts::PartArea;
use crate::common::staging::StagingArea;
use crate::common::state_file::{self, FileCommit, FileTarget, RowCommit};
use crate::common::{new_keys, partitioned};
use crate::content::FileDescriber;
use crate::object::ObjectStores;
use arrow::array::RecordBatch;
use directory::{DirectoryStep, LocalDirectory};
use file::{FileStep, inherit_mode};
use runi_formats::{FormatWriter, open_files};
use runi_io::connector::{Connector, DeliveryGuarantee, StateStore, StateTarget, StoredState};
use runi_io::dataset::{Fingerprint, StoredDataset};
use runi_io::path::{self, sync_directory};
use runi_io::payload::Payload;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, CommitOutcome, LocalEffect, OutputSummary, PartMessage,
    PartWriter, SinkSpec, SinkWriter, StagedOutput, TaskResources, TransactionalSink,
};
use runi_io::source::local::list_files;
use runi_io::source::{DataFile, OpenSource, ReadOptions, Source, SourceSpec};
use runi_io::{StorageError, if_found};
use runi_model::interval::Interval;
use runi_model::record::RowChanges;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The connector for local files and partitioned directories.
#[derive(Debug)]
pub(crate) struct LocalConnector {
    /// For crash recovery: the killed run that last wrote a file may also have written objects.
    pub(crate) stores: ObjectStores,
}

type LocalCommit = FileCommit<LocalStep>;

/// A prepared commit of rows on the local disk.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LocalStep {
    File(FileStep),
    Directory(DirectoryStep),
}

impl LocalStep {
    fn effect(&self) -> LocalEffect {
        match self {
            Self::File(file) => LocalEffect {
                target: file.target.clone(),
                partition_files: Vec::new(),
                table_files: Vec::new(),
                staged: vec![file.staged.clone()],
            },
            Self::Directory(DirectoryStep {
                directory,
                files,
                outdated,
            }) => {
                let replaced = files.iter().map(|file| file.target.clone());
                let deleted = outdated.iter().map(|(name, _)| directory.join(name));
                LocalEffect {
                    target: directory.clone(),
                    partition_files: replaced.chain(deleted).collect(),
                    table_files: Vec::new(),
                    staged: files.iter().map(|file| file.staged.clone()).collect(),
                }
            }
        }
    }
}

impl RowCommit for LocalStep {
    fn commit(&self, _: &ObjectStores) -> Result<CommitOutcome, StorageError> {
        match self {
            Self::File(file) => file.commit(),
            Self::Directory(directory) => directory.commit(),
        }
    }

    fn stamps(&self, _: &ObjectStores) -> Result<Vec<Option<Fingerprint>>, StorageError> {
        let files = match self {
            Self::File(file) => std::slice::from_ref(file),
            Self::Directory(directory) => directory.files.as_slice(),
        };
        files.iter().map(FileStep::stamp).collect()
    }
}

impl From<LocalConnector> for Connector {
    fn from(inner: LocalConnector) -> Self {
        let inner = Arc::new(inner);
        Self::new("local", |location| {
            location.scheme().is_none() && !location.format.is_table()
        })
        .with_source(inner.clone())
        .with_state(inner.clone())
        .with_describer(Arc::new(FileDescriber(inner.stores.clone())))
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for LocalConnector {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        open_files(spec, spec.pinned_files(|| list_files(spec))?, options)
    }

    fn files(&self, spec: &SourceSpec<'_>) -> Result<Option<Vec<DataFile>>, StorageError> {
        list_files(spec).map(Some)
    }
}

impl TransactionalSink for LocalConnector {
    type Prepared = LocalCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<LocalCommit>>, StorageError> {
        let (format, path) = (&spec.location.format, &spec.location.path);
        if !spec.partition.is_empty() {
            let target = path::table_directory(spec.root, path)?;
            // Removing a link would leave the erased rows in its target.
            if spec.dataset.is_erasure {
                state_file::list_confined_directory(&self.stores, &target)?;
            }

            let staging = StagingArea::of(&self.stores, spec, &target, &target)?;
            let directory = LocalDirectory {
                path: target.clone(),
                own_file: staging.lock_file().to_owned(),
            };
            return partitioned::open(
                &self.stores,
                spec,
                &target,
                Box::new(directory),
                FileParts::new(&self.stores, spec, &target),
                staging,
            );
        }
        if spec.mode.is_incremental() {
            let message = format!(
                "only a Delta table can keep its rows; a {} file is always replaced",
                format.name()
            );
            return Err(StorageError::sink(spec.name, message));
        }

        let target = path::output_file(spec.root, path)?;
        let directory = target.parent().unwrap_or(&target);
        let mut staging = StagingArea::of(&self.stores, spec, &target, directory)?;
        let (staged, file) = staging.create()?;
        // The rows of a private output are also private while they are staged.
        inherit_mode(&staged, &target).map_err(StorageError::io("write", &target))?;

        let writer = FormatWriter::new(spec, &target, file)?;
        Ok(Box::new(LocalFileWriter {
            writer,
            parts: FileParts::new(&self.stores, spec, directory),
            drops_deleted: spec.mode.delete().is_some(),
            staged,
            staging,
            dataset: FileTarget::open(&self.stores, spec, &target)?,
        }))
    }

    fn begin_part(
        &self,
        spec: &SinkSpec<'_>,
        plan: &Payload,
        resources: TaskResources<'_>,
    ) -> Result<Box<dyn PartWriter>, StorageError> {
        assembly::begin_part(&self.stores, spec, plan, resources)
    }

    fn run_task(
        &self,
        spec: &SinkSpec<'_>,
        task: &Payload,
        resources: TaskResources<'_>,
    ) -> Result<Payload, StorageError> {
        assembly::run_task(&self.stores, spec, task, resources)
    }

    fn commit(&self, prepared: Vec<LocalCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        // All rows come first, so that readers see the outputs change at almost the same time.
        let outcomes: Vec<_> = prepared
            .iter()
            .map(|commit| commit.commit_rows(&self.stores))
            .collect();

        // Each directory is synced once for all of its files.
        let mut synced: BTreeSet<PathBuf> = BTreeSet::new();
        let finish = |(commit, outcome): (&LocalCommit, Result<CommitOutcome, StorageError>)| {
            let outcome = outcome?;
            if let (Some(LocalStep::File(file)), CommitOutcome::Committed) =
                (&commit.rows, &outcome)
                && let Some(directory) = file.target.parent()
                && !synced.contains(directory)
            {
                // The directory may have been deleted after the commit.
                if_found(sync_directory(directory))
                    .map_err(StorageError::io("write", directory))?;
                synced.insert(directory.to_owned());
            }
            commit.commit_state(&self.stores, outcome)
        };
        prepared.iter().zip(outcomes).map(finish).collect()
    }

    fn relocate(
        &self,
        prepared: &mut LocalCommit,
        from: &Path,
        to: &Path,
    ) -> Result<(), StorageError> {
        match &mut prepared.rows {
            Some(LocalStep::File(file)) => file.relocate(from, to),
            Some(LocalStep::Directory(directory)) => directory.relocate(from, to),
            None => {}
        }
        prepared.relocate_state(from, to);
        Ok(())
    }

    fn local_effects(&self, prepared: &LocalCommit) -> Option<Vec<LocalEffect>> {
        let rows = prepared.rows.iter().map(LocalStep::effect);
        Some(rows.chain(prepared.state_effects()).collect())
    }
}

impl StateStore for LocalConnector {
    fn load(&self, target: &StateTarget<'_>) -> Result<StoredDataset, StorageError> {
        state_file::load(&self.stores, target)
    }

    fn load_for(
        &self,
        target: &StateTarget<'_>,
        intervals: &[Interval],
    ) -> Result<StoredDataset, StorageError> {
        state_file::load_for(&self.stores, target, intervals)
    }

    fn read_state(&self, target: &StateTarget<'_>) -> Result<StoredState, StorageError> {
        state_file::read_state(&self.stores, target)
    }

    fn record_erasure(&self, target: &StateTarget<'_>) -> Result<(), StorageError> {
        state_file::record_erasure(&self.stores, target)
    }

    fn count_rows(&self, target: &StateTarget<'_>) -> Result<u64, StorageError> {
        state_file::count_rows(&self.stores, target, self)
    }
}

/// Writes a staged file. Dropping it removes the file.
#[derive(Debug)]
struct LocalFileWriter {
    writer: FormatWriter,
    parts: FileParts,
    /// Whether the last column of a batch marks deletes, which are not written.
    drops_deleted: bool,
    staged: PathBuf,
    staging: StagingArea,
    dataset: FileTarget,
}

#[derive(Debug)]
struct StagedFile {
    summary: OutputSummary,
    changes: RowChanges,
    staged: PathBuf,
    /// Set if executors have written the file.
    part_area: Option<PartArea>,
    staging: StagingArea,
    dataset: FileTarget,
}

impl SinkWriter<LocalCommit> for LocalFileWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        let rows = if self.drops_deleted {
            &new_keys::without_deleted(batch)?
        } else {
            batch
        };

        if self.parts.is_empty() {
            self.writer.write(rows)
        } else {
            self.parts.write(rows)
        }
    }

    fn plan_parts(&mut self) -> Result<Option<PartMessage>, StorageError> {
        self.parts.plan()
    }

    fn add_part(&mut self, part: &PartMessage) -> Result<(), StorageError> {
        self.parts.add(part).map(drop)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<LocalCommit>, StorageError> {
        let Self {
            writer,
            parts,
            mut staged,
            mut staging,
            dataset,
            ..
        } = *self;
        let mut summary = writer.finish()?;

        let mut part_area = None;
        if !parts.is_empty() {
            let leading = WrittenFile {
                partition: PartitionValues::default(),
                staged,
                rows: summary.rows,
                bytes: summary.bytes,
                digest: summary.digest,
            };
            let target = summary.path;
            let (files, area) = parts.finish(vec![leading], |_| target.clone(), &mut staging)?;
            let file = only_file(files)?;
            summary = file.summary(target);
            staged = file.staged;
            part_area = Some(area);
        }

        Ok(Box::new(StagedFile {
            summary,
            changes: RowChanges::default(),
            staged,
            part_area,
            staging,
            dataset,
        }))
    }
}

impl StagedOutput<LocalCommit> for StagedFile {
    fn summary(&self) -> OutputSummary {
        self.summary.clone()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<LocalCommit, StorageError> {
        self.staging.prepare()?;
        let (commit, changes) = self.dataset.prepare_file(batch, &self.summary, || {
            FileStep::new(&self.staged, &self.summary.path, self.staging.lock_file())
                .map(LocalStep::File)
        })?;
        self.changes = changes;
        Ok(commit)
    }

    fn verify(&self) -> Result<(), StorageError> {
        self.part_area.as_ref().map_or(Ok(()), PartArea::verify)
    }

    fn changes(&self) -> RowChanges {
        self.changes
    }

    fn keep(&mut self, is_needed: bool) {
        self.staging.keep(is_needed);
    }
}
