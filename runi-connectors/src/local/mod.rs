//! Files on the local disk or a mounted file system. A commit is an atomic rename.

mod directory;
mod file;
#[cfg(unix)]
pub(crate) mod permissions;

use crate::common::staging::Staging;
use crate::common::{new_keys, partitioned};
use arrow::array::RecordBatch;
use directory::DirectoryStep;
use file::FileStep;
use runi_formats::{FormatWriter, open_files};
use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee, MarkerStore, Target};
use runi_io::path::{self, create_empty, sync_directory};
use runi_io::sink::{
    Batch, Ending, LocalEffect, Published, Sink, SinkSpec, Staged, StagedOutput, TransactionalSink,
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
pub(crate) struct Local;

/// A prepared commit on the local disk.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LocalStep {
    File(FileStep),
    Directory(DirectoryStep),
}

impl From<Local> for Connector {
    fn from(inner: Local) -> Self {
        let inner = Arc::new(inner);
        Self::new("local", |location| {
            location.scheme().is_none() && !location.format.is_table()
        })
        .with_source(inner.clone())
        .with_markers(inner.clone())
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for Local {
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

impl TransactionalSink for Local {
    type Prepared = LocalStep;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn Sink<LocalStep>>, StorageError> {
        let (format, path) = (&spec.location.format, &spec.location.path);
        if !spec.partition.is_empty() {
            let target = path::table_directory(spec.root, path)?;
            let staging = Staging::of(spec, &target, &target)?;
            return partitioned::open(
                spec,
                &target,
                Box::new(directory::Directory(target.clone())),
                staging,
            );
        }
        if spec.mode.keeps_rows() {
            let message = format!(
                "only a Delta table can keep its rows; a {} file is always replaced",
                format.name()
            );
            return Err(StorageError::sink(spec.name, message));
        }

        let target = path::output_file(spec.root, path)?;
        let mut staging = Staging::of(spec, &target, target.parent().unwrap_or(&target))?;
        let (staged, file) = staging.create()?;
        let writer = FormatWriter::new(spec, &target, file)?;
        Ok(Box::new(LocalFileWriter {
            writer,
            drops_deleted: spec.mode.delete().is_some(),
            staged,
            staging,
        }))
    }

    fn commit(&self, prepared: Vec<LocalStep>) -> Vec<Result<Ending, StorageError>> {
        let mut endings = Vec::new();
        let mut changed_directories = BTreeMap::new();
        for (index, step) in prepared.iter().enumerate() {
            let ending = match step {
                LocalStep::File(file) => file.publish(),
                LocalStep::Directory(directory) => directory.publish(),
            };
            if let (LocalStep::File(file), Ok(Ending::Published)) = (step, &ending) {
                changed_directories.insert(file.target.parent().unwrap_or(&file.target), index);
            }
            endings.push(ending);
        }

        // Each directory is synced once for all of its files.
        for (directory, index) in changed_directories {
            match (sync_directory(directory), endings.get_mut(index)) {
                // The directory was deleted after the commit.
                (Err(error), _) if error.kind() == io::ErrorKind::NotFound => {}
                (Err(error), Some(ending)) => {
                    *ending = Err(StorageError::io("write", directory)(error))
                }
                _ => {}
            }
        }

        endings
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
                    staged: files.iter().map(|file| file.staged.clone()).collect(),
                }
            }
        };

        Some(vec![effect])
    }
}

impl MarkerStore for Local {
    fn markers(&self, target: &Target<'_>) -> Result<Vec<String>, StorageError> {
        let directory = target.root.join(target.notes());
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
            notes => notes.map_err(StorageError::io("read", directory)),
        }
    }

    fn add_marker(&self, target: &Target<'_>, marker: &str) -> Result<(), StorageError> {
        create_empty(target.root, &target.notes(), marker)
    }
}

/// A file that is written. Dropping it removes it.
#[derive(Debug)]
struct LocalFileWriter {
    writer: FormatWriter,
    /// Whether the last column of a batch tells which rows are left out, because they only remove others.
    drops_deleted: bool,
    staged: PathBuf,
    staging: Staging,
}

#[derive(Debug)]
struct StagedFile {
    published: Published,
    staged: PathBuf,
    staging: Staging,
}

impl Sink<LocalStep> for LocalFileWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        if self.drops_deleted {
            self.writer.write(&new_keys::without_deleted(batch)?)
        } else {
            self.writer.write(batch)
        }
    }

    fn finish(self: Box<Self>) -> Result<Staged<LocalStep>, StorageError> {
        let Self {
            writer,
            staged,
            staging,
            ..
        } = *self;
        Ok(Box::new(StagedFile {
            published: writer.finish()?,
            staged,
            staging,
        }))
    }
}

impl StagedOutput<LocalStep> for StagedFile {
    fn published(&self) -> Published {
        self.published.clone()
    }

    fn prepare(&mut self, _: &Batch) -> Result<LocalStep, StorageError> {
        self.staging.prepare()?;
        Ok(LocalStep::File(FileStep::new(
            &self.staged,
            &self.published.path,
        )?))
    }

    fn keep(&mut self, is_needed: bool) {
        self.staging.keep(is_needed);
    }
}
