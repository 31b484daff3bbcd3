//! Lets executors write a file, or the files of a partitioned directory.
//!
//! Each task encodes its rows as one part per partition. Further tasks then concatenate the parts
//! of each file, and the driver commits the results like files that it has written itself.
//!
//! The driver uses the sink's usual writer until it gets the first part, so an output without parts
//! is exactly that of a local run. Otherwise, the files of that writer become the leading parts.

mod task;
#[cfg(test)]
mod tests;

pub(crate) use task::{begin_part, run_task};

use super::data_files::WrittenFile;
use super::partition::PartitionValues;
use super::parts::{PartArea, PartFile, PartLocation};
use super::staging::StagingArea;
use crate::object::ObjectStores;
use arrow::array::RecordBatch;
use arrow::datatypes::FieldRef;
use runi_formats::FileEncoding;
use runi_io::StorageError;
use runi_io::payload::Payload;
use runi_io::sink::{OutputSummary, PartMessage, SinkExecutors, SinkSpec};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use task::{PartEncoder, publish};

/// Opening a part takes about as long as copying this number of bytes.
const PART_OVERHEAD_BYTES: u64 = 1 << 20;

/// A task gets no further file beyond this size in bytes, so that a retry repeats little work.
const MAX_TASK_BYTES: u64 = 1 << 30;

/// How the rows of a sink are divided into files and encoded.
#[derive(Debug)]
struct FileLayout {
    sink: String,
    /// The output, for errors.
    path: PathBuf,
    fields: Vec<FieldRef>,
    partitioned_by: Vec<String>,
    encoding: FileEncoding,
}

/// Consecutive rows of one partition. There is at least one.
#[derive(Debug, Serialize, Deserialize)]
struct EncodedPart {
    partition: PartitionValues,
    file: PartFile,
    rows: u64,
    digest: String,
    /// Whether it lacks the header line or the byte order mark of a complete file.
    needs_preamble: bool,
}

/// What a task has written.
#[derive(Debug, Serialize, Deserialize)]
struct TaskParts {
    parts: Vec<EncodedPart>,
    /// The directories of the partitions that its rows delete.
    deleted: BTreeSet<String>,
}

/// Concatenates the parts of some files. The result has one [`EncodedPart`] for each file.
#[derive(Debug, Serialize, Deserialize)]
struct AssemblyTask {
    location: PartLocation,
    files: Vec<Vec<EncodedPart>>,
}

/// The parts of one output, on the driver. Dropping it removes them.
#[derive(Debug)]
pub(crate) struct FileParts {
    stores: ObjectStores,
    root: PathBuf,
    directory: PathBuf,
    layout: FileLayout,
    executors: Option<Arc<dyn SinkExecutors>>,
    /// In the order of their rows.
    parts: Vec<EncodedPart>,
    /// The rows that the driver has received since the last part.
    own_rows: Option<PartEncoder>,
    /// Set by [`FileParts::plan`].
    area: Option<PartArea>,
}

impl FileLayout {
    fn of(spec: &SinkSpec<'_>) -> Self {
        let encoding = FileEncoding::of(spec);
        Self {
            sink: spec.name.to_owned(),
            path: PathBuf::from(&spec.location.path),
            fields: encoding.fields(&spec.schema),
            partitioned_by: spec.partition.to_vec(),
            encoding,
        }
    }
}

impl FileParts {
    /// Creates no files yet. `directory` is as for [`PartArea::create`].
    pub(crate) fn new(stores: &ObjectStores, spec: &SinkSpec<'_>, directory: &Path) -> Self {
        Self {
            stores: stores.clone(),
            root: spec.root.to_owned(),
            directory: directory.to_owned(),
            layout: FileLayout::of(spec),
            executors: spec.executors.clone(),
            parts: Vec::new(),
            own_rows: None,
            area: None,
        }
    }

    /// As [`SinkWriter::plan_parts`](runi_io::sink::SinkWriter::plan_parts).
    pub(crate) fn plan(&mut self) -> Result<Option<PartMessage>, StorageError> {
        if let Some(executors) = &self.executors
            && self.layout.encoding.can_concatenate()
        {
            self.area = PartArea::create(&self.stores, &self.root, &self.directory, &**executors)?;
        }

        let location = self.area.as_ref().map(PartArea::location);
        location.map(PartMessage::new).transpose()
    }

    /// Adds the parts of a task, and returns the directories of the partitions that it deletes.
    pub(crate) fn add(&mut self, message: &PartMessage) -> Result<BTreeSet<String>, StorageError> {
        let TaskParts { parts, deleted } = message.connector.decode()?;
        self.end_own_rows()?;
        self.parts.extend(parts);
        Ok(deleted)
    }

    /// Whether no task has added rows. Until then, the sink's own writer gets the driver's rows.
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Adds rows that follow a part. They must not have the column that marks deletes.
    pub(crate) fn write(&mut self, rows: &RecordBatch) -> Result<(), StorageError> {
        let encoder = match self.own_rows.take() {
            Some(encoder) => encoder,
            None => PartEncoder::new(&self.layout, self.area()?.store()?),
        };
        self.own_rows.insert(encoder).write(rows)
    }

    /// Assembles the file of each partition. `leading` are the files of the sink's own writer. The
    /// staged path of a result is that of [`PartArea::adopt`], so the area must outlive the commit.
    /// `target_of` returns the file that the result for a partition will replace.
    pub(crate) fn finish(
        self,
        mut leading: Vec<WrittenFile>,
        target_of: impl Fn(&PartitionValues) -> PathBuf,
        staging: &mut StagingArea,
    ) -> Result<(Vec<WrittenFile>, PartArea), StorageError> {
        leading.retain(|file| file.rows > 0);
        let leading = publish(&self.area()?.store()?, &leading, false)?;
        let (assembled, mut area) = self.assemble(leading)?;

        let mut files = Vec::new();
        for part in assembled {
            let target = target_of(&part.partition);
            files.push(WrittenFile {
                staged: area.adopt(&part.file, Some(&target), staging)?,
                partition: part.partition,
                rows: part.rows,
                bytes: part.file.bytes,
                digest: part.digest,
            });
        }
        Ok((files, area))
    }

    /// As [`FileParts::finish`], for a single object. `leading` describes `rows`, which is the file
    /// of the sink's own writer. The staged path of the result is a URL.
    pub(crate) fn finish_object(
        self,
        leading: &OutputSummary,
        rows: File,
    ) -> Result<(WrittenFile, PartArea), StorageError> {
        let mut first = Vec::new();
        if leading.rows > 0 {
            first.push(EncodedPart {
                partition: PartitionValues::default(),
                file: self.area()?.store()?.upload(rows)?,
                rows: leading.rows,
                digest: leading.digest.clone(),
                needs_preamble: false,
            });
        }

        let (assembled, mut area) = self.assemble(first)?;
        let part = only_file(assembled)?;
        let file = WrittenFile {
            staged: area.adopt_object(&part.file),
            partition: part.partition,
            rows: part.rows,
            bytes: part.file.bytes,
            digest: part.digest,
        };
        Ok((file, area))
    }

    /// Returns one complete file for each partition.
    fn assemble(
        mut self,
        leading: Vec<EncodedPart>,
    ) -> Result<(Vec<EncodedPart>, PartArea), StorageError> {
        self.end_own_rows()?;
        let (executors, area) = self.executors.zip(self.area).ok_or_else(not_planned)?;

        let mut partitions: BTreeMap<PartitionValues, Vec<EncodedPart>> = BTreeMap::new();
        for part in leading.into_iter().chain(self.parts) {
            let parts = partitions.entry(part.partition.clone()).or_default();
            parts.push(part);
        }
        let expected = partitions.len();

        let (complete, incomplete): (Vec<_>, Vec<_>) = partitions
            .into_values()
            .partition(|parts| matches!(parts.as_slice(), [only] if !only.needs_preamble));
        let mut files: Vec<EncodedPart> = complete.into_iter().flatten().collect();

        let mut tasks = Vec::new();
        for files in group_files(incomplete, executors.slots()) {
            let location = area.location().clone();
            tasks.push(Payload::encode(&AssemblyTask { location, files })?);
        }
        if !tasks.is_empty() {
            for result in executors.run(tasks)? {
                files.extend(result.decode::<Vec<EncodedPart>>()?);
            }
        }

        if files.len() != expected {
            return Err(wrong_file_count());
        }
        Ok((files, area))
    }

    fn end_own_rows(&mut self) -> Result<(), StorageError> {
        if let Some(encoder) = self.own_rows.take() {
            self.parts.extend(encoder.finish()?);
        }
        Ok(())
    }

    fn area(&self) -> Result<&PartArea, StorageError> {
        self.area.as_ref().ok_or_else(not_planned)
    }
}

/// Divides files, each given by its parts, among enough tasks to use all `slots`.
fn group_files(files: Vec<Vec<EncodedPart>>, slots: usize) -> Vec<Vec<Vec<EncodedPart>>> {
    let cost = |parts: &Vec<EncodedPart>| -> u64 {
        let costs = parts.iter().map(|it| it.file.bytes + PART_OVERHEAD_BYTES);
        costs.sum()
    };
    let total: u64 = files.iter().map(cost).sum();
    let limit = total.div_ceil(slots.max(1) as u64).min(MAX_TASK_BYTES);

    let mut tasks: Vec<Vec<Vec<EncodedPart>>> = Vec::new();
    let mut last_cost = 0;
    for parts in files {
        let added = cost(&parts);
        match tasks.last_mut() {
            Some(task) if last_cost + added <= limit => {
                task.push(parts);
                last_cost += added;
            }
            _ => {
                tasks.push(vec![parts]);
                last_cost = added;
            }
        }
    }
    tasks
}

/// The file of an output without partitions.
pub(crate) fn only_file<T>(files: Vec<T>) -> Result<T, StorageError> {
    let [file] = <[T; 1]>::try_from(files).map_err(|_| wrong_file_count())?;
    Ok(file)
}

fn wrong_file_count() -> StorageError {
    StorageError::bug(
        "cannot write an output",
        "the executors have returned a wrong number of files",
    )
}

fn not_planned() -> StorageError {
    StorageError::bug("cannot add a part", "its output has no place for parts")
}
