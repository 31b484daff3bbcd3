//! Files in a directory for each partition, such as `sales/day=2026-01-05/part-runi.parquet`.
//!
//! All partitions are one output with one claim, and one step of the publish journal. This step replaces one file after another, and then
//! removes those that are outdated.

mod local;

pub(super) use local::{Directory, DirectoryStep};

use super::data_files::DataFiles;
use super::publish::{Ending, Published, Staged, StagedOutput};
use super::staging::Staging;
use super::writer::Encoding;
use super::{Batch, SinkSpec};
use crate::connector::Sink;
use crate::error::EngineError;
use crate::{digest, hive};
use arrow::array::RecordBatch;
use runi_model::glob::parents;
use runi_model::ir::{WriteMode, is_partition_file};
use runi_model::record::{BatchRecord, FileRecord, NotWritten};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Debug;
use std::path::{Path, PathBuf};

/// Where the partitions are. The names of files start there, and have `/`.
pub(crate) trait PartitionStore: Debug + Send {
    /// The names of all files, or at least of those that a sink may have written.
    fn list(&self) -> Result<Vec<String>, EngineError>;

    /// As [`StagedOutput::prepare`]. `files` has the staged file on the local disk for each name.
    fn prepare(
        &mut self,
        files: &BTreeMap<String, PathBuf>,
        outdated: &[String],
    ) -> Result<serde_json::Value, EngineError>;

    /// As [`StagedOutput::keep`].
    fn keep(&mut self, _is_needed: bool) {}
}

#[derive(Debug)]
struct Target {
    sink: String,
    path: PathBuf,
    columns: Vec<String>,
    /// Whether the partitions without new rows stay.
    keeps_others: bool,
    store: Box<dyn PartitionStore>,
    staging: Staging,
}

#[derive(Debug)]
struct OpenPartitions {
    files: DataFiles,
    /// The name of the file in each partition.
    name: String,
    target: Target,
}

#[derive(Debug)]
struct StagedPartitions {
    published: Published,
    files: BTreeMap<String, PathBuf>,
    target: Target,
}

/// Opens the directory `path`, which `staging` has claimed.
pub(super) fn open(
    spec: &SinkSpec<'_>,
    path: &Path,
    store: Box<dyn PartitionStore>,
    staging: Staging,
) -> Result<Box<dyn Sink>, EngineError> {
    let is_supported = matches!(spec.mode, WriteMode::Replace { by, delete: None, order: None } if by.is_empty() || by == spec.partition);
    let Some(name) = spec.location.partition_file().filter(|_| is_supported) else {
        return Err(EngineError::sink(
            spec.name,
            "files can only replace whole partitions; write to a Delta table",
        ));
    };
    let (sink, columns) = (spec.name.to_owned(), spec.partition.to_vec());
    let target = Target {
        sink,
        path: path.to_owned(),
        columns,
        keeps_others: spec.mode.keeps_rows(),
        store,
        staging,
    };
    // A wrong address or other partitions fail before any row is read.
    target.existing()?;
    let encoding = Encoding::of(spec);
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

impl Target {
    /// The files that earlier runs have written.
    fn existing(&self) -> Result<Vec<String>, EngineError> {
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
        // New partitions would not replace these, so their rows would be there twice.
        if let Some(other) = other.filter(|_| self.keeps_others) {
            let other = other.join(", ");
            let why = format!(
                "the directory is partitioned by `{other}`; write `partition=\"{other}\"`, or write to a new directory"
            );
            return Err(EngineError::sink(&self.sink, why));
        }
        Ok(names)
    }
}

/// The directories of a file. They are empty for the file of a directory without partitions.
fn partition_of(name: &str) -> &str {
    name.rsplit_once('/')
        .map_or("", |(directories, _)| directories)
}

impl Sink for OpenPartitions {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        self.files.write(batch, &mut self.target.staging)
    }

    fn finish(self: Box<Self>) -> Result<Staged, EngineError> {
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
            let (null, help) = (
                hive::NULL,
                format!("add `@do {column} = nullif({column}, '{}')`", hive::NULL),
            );
            let why = format!(
                "column `{column}` has the text `{null}`, which partitions cannot tell from null; {help}"
            );
            return Err(EngineError::sink(&target.sink, why));
        }
        let (rows, bytes) = (
            files.iter().map(|file| file.rows).sum(),
            files.iter().map(|file| file.bytes).sum(),
        );
        let files: Vec<_> = files
            .into_iter()
            .map(|file| (file.partition.directory() + &name, file))
            .collect();
        let digest = digest_of(
            files
                .iter()
                .map(|(name, file)| (name.as_str(), file.digest.as_str())),
        );
        let published = Published {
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
            published,
            files,
            target,
        }))
    }
}

impl StagedOutput for StagedPartitions {
    fn published(&self) -> Published {
        self.published.clone()
    }

    fn prepare(&mut self, _: &Batch) -> Result<serde_json::Value, EngineError> {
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

/// How the publish of a directory ends, given the endings of its new files.
pub(crate) fn ending_of_all(endings: Vec<Ending>) -> Ending {
    match endings
        .into_iter()
        .find(|ending| *ending != Ending::Published)
    {
        Some(Ending::NotWritten(NotWritten::Refused { .. })) => overtaken(),
        other => other.unwrap_or(Ending::Published),
    }
}

/// The ending if somebody else has changed a partition. Its name may be sensitive.
pub(crate) fn overtaken() -> Ending {
    Ending::refused(
        "was not written completely: somebody else changed a partition while the run published",
    )
}

/// The digest of files that are given with their names and their own digests.
fn digest_of<'a>(files: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let lines: BTreeSet<String> = files
        .map(|(name, digest)| format!("{digest} {name}\n"))
        .collect();
    digest(blake3::hash(
        lines.into_iter().collect::<String>().as_bytes(),
    ))
}

/// The digest that a sink reports if it writes exactly these files to `directory`. Each file is given with its path and its digest.
pub(crate) fn directory_digest<'a>(
    directory: &str,
    files: impl Iterator<Item = (&'a str, &'a str)>,
) -> String {
    let start = format!("{}/", directory.trim_end_matches('/'));
    digest_of(files.filter_map(|(path, digest)| Some((path.strip_prefix(&start)?, digest))))
}

/// Adds an entry for each file of a partition to `written`, which has the digest and the batch of outputs by their paths. The run log only
/// has one digest for a directory, so this needs all of its files among the `inputs`.
pub(crate) fn add_partition_files(
    written: &mut HashMap<String, (String, BatchRecord)>,
    inputs: &[FileRecord],
) {
    let mut by_directory: BTreeMap<&str, Vec<&FileRecord>> = BTreeMap::new();
    for input in inputs {
        if let Some(directory) = parents(&input.path).rfind(|parent| written.contains_key(*parent))
        {
            by_directory.entry(directory).or_default().push(input);
        }
    }
    for (directory, files) in by_directory {
        let found = directory_digest(
            directory,
            files
                .iter()
                .map(|file| (file.path.as_str(), file.digest.as_str())),
        );
        if let Some((_, batch)) = written
            .get(directory)
            .filter(|(digest, _)| *digest == found)
            .cloned()
        {
            written.extend(
                files
                    .into_iter()
                    .map(|file| (file.path.clone(), (file.digest.clone(), batch.clone()))),
            );
        }
    }
}
