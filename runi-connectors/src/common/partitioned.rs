//! Files in a directory for each partition, such as `sales/day=2026-01-05/part-runi.parquet`.
//!
//! All partitions form one output, with one lock and one step in the commit journal. That step
//! replaces the files one by one, and then removes the outdated ones.

use super::data_files::DataFiles;
use super::staging::StagingArea;
use arrow::array::RecordBatch;
use runi_formats::FileEncoding;
use runi_io::digests::digest_of;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, CommitOutcome, OutputSummary, SinkSpec, SinkWriter,
    StagedOutput,
};
use runi_io::{StorageError, hive};
use runi_model::ir::{WriteMode, is_partition_file};
use runi_model::record::NotWritten;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::{Path, PathBuf};

/// Stores the files of a partitioned dataset. File names are relative to it, and use `/`.
pub(crate) trait PartitionStore<P>: Debug + Send {
    /// The names of all files, or at least of those that a sink may have written.
    fn list(&self) -> Result<Vec<String>, StorageError>;

    /// As [`StagedOutput::prepare`]. `files` has the staged file on the local disk for each name.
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
    /// Whether partitions without new rows are kept.
    keeps_others: bool,
    store: Box<dyn PartitionStore<P>>,
    staging: StagingArea,
}

#[derive(Debug)]
struct OpenPartitions<P> {
    files: DataFiles,
    /// The name of the file in each partition.
    name: String,
    target: PartitionedTarget<P>,
}

#[derive(Debug)]
struct StagedPartitions<P> {
    summary: OutputSummary,
    files: BTreeMap<String, PathBuf>,
    target: PartitionedTarget<P>,
}

/// Opens the directory `path`, which `staging` has locked.
pub(crate) fn open<P: Debug + 'static>(
    spec: &SinkSpec<'_>,
    path: &Path,
    store: Box<dyn PartitionStore<P>>,
    staging: StagingArea,
) -> Result<Box<dyn SinkWriter<P>>, StorageError> {
    let is_supported = matches!(
        spec.mode,
        WriteMode::Replace { by, delete: None, order: None }
            if by.is_empty() || by == spec.partition
    );
    let Some(name) = spec.location.partition_file().filter(|_| is_supported) else {
        return Err(StorageError::sink(
            spec.name,
            "files can only replace whole partitions; write to a Delta table",
        ));
    };

    let (sink, columns) = (spec.name.to_owned(), spec.partition.to_vec());
    let target = PartitionedTarget {
        sink,
        path: path.to_owned(),
        columns,
        keeps_others: spec.mode.is_incremental(),
        store,
        staging,
    };
    // Fail on a wrong URL or different partition columns before any row is read.
    target.existing()?;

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
        name,
        target,
    }))
}

impl<P: Debug + 'static> PartitionedTarget<P> {
    /// The files that earlier runs have written.
    fn existing(&self) -> Result<Vec<String>, StorageError> {
        let mut names = self.store.list()?;
        names.retain(|name| is_partition_file(name));
        let columns = |name: &String| {
            hive::values(name)
                .map(|(column, _)| column)
                .collect::<Vec<_>>()
        };
        let other = names
            .iter()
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
        Ok(names)
    }
}

/// The directories of a file. They are empty for the file of a directory without partitions.
fn partition_of(name: &str) -> &str {
    name.rsplit_once('/')
        .map_or("", |(directories, _)| directories)
}

impl<P: Debug + 'static> SinkWriter<P> for OpenPartitions<P> {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.files.write(batch, &mut self.target.staging)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<P>, StorageError> {
        let Self {
            files,
            name,
            mut target,
        } = *self;
        // Without any file, readers would fail instead of finding no rows.
        let stays_empty =
            files.is_empty() && (!target.keeps_others || target.existing()?.is_empty());
        let files = if stays_empty {
            files.empty_file(&mut target.staging)?
        } else {
            files.finish(&mut target.staging)?
        };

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

        let rows = files.iter().map(|file| file.rows).sum();
        let bytes = files.iter().map(|file| file.bytes).sum();
        let files: Vec<_> = files
            .into_iter()
            .map(|file| (file.partition.directory() + &name, file))
            .collect();
        let digest = digest_of(
            files
                .iter()
                .map(|(name, file)| (name.as_str(), file.digest.as_str())),
        );
        let summary = OutputSummary {
            path: target.path.clone(),
            bytes,
            digest,
            rows,
        };

        let files = files
            .into_iter()
            .map(|(name, file)| (name, file.staged))
            .collect();
        Ok(Box::new(StagedPartitions {
            summary,
            files,
            target,
        }))
    }
}

impl<P: Debug + 'static> StagedOutput<P> for StagedPartitions<P> {
    fn summary(&self) -> OutputSummary {
        self.summary.clone()
    }

    fn prepare(&mut self, _: &BatchIdentity) -> Result<P, StorageError> {
        self.target.staging.prepare()?;
        let written: BTreeSet<&str> = self.files.keys().map(|name| partition_of(name)).collect();
        // A partition can have a file with another name, for example with another compression.
        let is_replaced = |partition: &str| {
            written.contains(partition) || partition.is_empty() && !written.is_empty()
        };
        let mut outdated = self.target.existing()?;
        outdated.retain(|name| {
            !self.files.contains_key(name)
                && (!self.target.keeps_others || is_replaced(partition_of(name)))
        });
        self.target.store.prepare(&self.files, &outdated)
    }

    fn keep(&mut self, is_needed: bool) {
        self.target.staging.keep(is_needed);
        self.target.store.keep(is_needed);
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
