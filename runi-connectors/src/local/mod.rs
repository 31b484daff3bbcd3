//! Files on the local disk or a mounted file system. A commit is an atomic rename.

mod directory;
mod file;
#[cfg(unix)]
pub(crate) mod permissions;

use crate::common::staging::StagingArea;
use crate::common::{new_keys, partitioned};
use crate::object::ObjectStores;
use arrow::array::RecordBatch;
use directory::DirectoryStep;
use file::FileStep;
use runi_formats::{FormatWriter, open_files};
use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee, MarkerStore, StateTarget};
use runi_io::path::{self, create_empty, sync_directory};
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, CommitOutcome, LocalEffect, OutputSummary, SinkSpec,
    SinkWriter, StagedOutput, TransactionalSink,
};
use runi_io::source::local::list_files;
use runi_io::source::{DataFile, OpenSource, ReadOptions, Source, SourceSpec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The connector for local files and partitioned directories.
#[derive(Debug)]
pub(crate) struct LocalConnector {
    /// For crash recovery: the killed run that last wrote a file may also have written objects.
    pub(crate) stores: ObjectStores,
}

/// A prepared commit on the local disk.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LocalStep {
    File(FileStep),
    Directory(DirectoryStep),
}

impl From<LocalConnector> for Connector {
    fn from(inner: LocalConnector) -> Self {
        let inner = Arc::new(inner);
        Self::new("local", |location| {
            location.scheme().is_none() && !location.format.is_table()
        })
        .with_source(inner.clone())
        .with_markers(inner.clone())
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for LocalConnector {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        open_files(spec, list_files(spec)?, options)
    }

    fn files(&self, spec: &SourceSpec<'_>) -> Result<Option<Vec<DataFile>>, StorageError> {
        list_files(spec).map(Some)
    }
}

impl TransactionalSink for LocalConnector {
    type Prepared = LocalStep;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<LocalStep>>, StorageError> {
        let (format, path) = (&spec.location.format, &spec.location.path);
        if !spec.partition.is_empty() {
            let target = path::table_directory(spec.root, path)?;
            let staging = StagingArea::of(&self.stores, spec, &target, &target)?;
            return partitioned::open(
                spec,
                &target,
                Box::new(directory::LocalDirectory(target.clone())),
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
        let mut staging = StagingArea::of(
            &self.stores,
            spec,
            &target,
            target.parent().unwrap_or(&target),
        )?;
        let (staged, file) = staging.create()?;
        let writer = FormatWriter::new(spec, &target, file)?;
        Ok(Box::new(LocalFileWriter {
            writer,
            drops_deleted: spec.mode.delete().is_some(),
            staged,
            staging,
        }))
    }

    fn commit(&self, prepared: Vec<LocalStep>) -> Vec<Result<CommitOutcome, StorageError>> {
        let mut commit_outcomes = Vec::new();
        let mut changed_directories = BTreeMap::new();
        for (index, step) in prepared.iter().enumerate() {
            let commit_outcome = match step {
                LocalStep::File(file) => file.commit(),
                LocalStep::Directory(directory) => directory.commit(),
            };
            if let (LocalStep::File(file), Ok(CommitOutcome::Committed)) = (step, &commit_outcome) {
                changed_directories.insert(file.target.parent().unwrap_or(&file.target), index);
            }
            commit_outcomes.push(commit_outcome);
        }

        // Each directory is synced once for all of its files.
        for (directory, index) in changed_directories {
            match (sync_directory(directory), commit_outcomes.get_mut(index)) {
                // The directory was deleted after the commit.
                (Err(error), _) if error.kind() == io::ErrorKind::NotFound => {}
                (Err(error), Some(commit_outcome)) => {
                    *commit_outcome = Err(StorageError::io("write", directory)(error))
                }
                _ => {}
            }
        }

        commit_outcomes
    }

    fn relocate(
        &self,
        prepared: &mut LocalStep,
        from: &Path,
        to: &Path,
    ) -> Result<(), StorageError> {
        match prepared {
            LocalStep::File(file) => file.relocate(from, to),
            LocalStep::Directory(directory) => directory.relocate(from, to),
        }
    }

    fn local_effects(&self, prepared: &LocalStep) -> Option<Vec<LocalEffect>> {
        let effect = match prepared {
            LocalStep::File(file) => LocalEffect {
                target: file.target.clone(),
                partition_files: Vec::new(),
                table_files: Vec::new(),
                staged: vec![file.staged.clone()],
            },
            LocalStep::Directory(DirectoryStep {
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
        };

        Some(vec![effect])
    }
}

impl MarkerStore for LocalConnector {
    fn markers(&self, target: &StateTarget<'_>) -> Result<Vec<String>, StorageError> {
        let directory = target.root.join(target.marker_directory());
        let name = |entry: io::Result<std::fs::DirEntry>| {
            Ok(entry?.file_name().to_string_lossy().into_owned())
        };
        match std::fs::read_dir(&directory).and_then(|entries| entries.map(name).collect()) {
            // If a file is in the way, the sink says so.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                Ok(Vec::new())
            }
            markers => markers.map_err(StorageError::io("read", directory)),
        }
    }

    fn add_marker(&self, target: &StateTarget<'_>, marker: &str) -> Result<(), StorageError> {
        create_empty(target.root, &target.marker_directory(), marker)
    }
}

/// Writes a staged file. Dropping it removes the file.
#[derive(Debug)]
struct LocalFileWriter {
    writer: FormatWriter,
    /// Whether the last column of a batch marks deletes, which are not written.
    drops_deleted: bool,
    staged: PathBuf,
    staging: StagingArea,
}

#[derive(Debug)]
struct StagedFile {
    summary: OutputSummary,
    staged: PathBuf,
    staging: StagingArea,
}

impl SinkWriter<LocalStep> for LocalFileWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        if self.drops_deleted {
            self.writer.write(&new_keys::without_deleted(batch)?)
        } else {
            self.writer.write(batch)
        }
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<LocalStep>, StorageError> {
        let Self {
            writer,
            staged,
            staging,
            ..
        } = *self;
        Ok(Box::new(StagedFile {
            summary: writer.finish()?,
            staged,
            staging,
        }))
    }
}

impl StagedOutput<LocalStep> for StagedFile {
    fn summary(&self) -> OutputSummary {
        self.summary.clone()
    }

    fn prepare(&mut self, _: &BatchIdentity) -> Result<LocalStep, StorageError> {
        self.staging.prepare()?;
        Ok(LocalStep::File(FileStep::new(
            &self.staged,
            &self.summary.path,
        )?))
    }

    fn keep(&mut self, is_needed: bool) {
        self.staging.keep(is_needed);
    }
}
