//! The executor's side: encodes the rows of a task, and concatenates parts.

use super::{AssemblyTask, EncodedPart, FileLayout, TaskParts};
use crate::common::data_files::{DataFiles, WrittenFile};
use crate::common::new_keys::without_deleted;
use crate::common::partition::deleted_directories;
use crate::common::parts::{PartLocation, PartStore, check_digest};
use crate::common::staging::FileFactory;
use crate::object::{ObjectStores, for_all};
use arrow::array::RecordBatch;
use runi_formats::encode::HashingOutput;
use runi_io::StorageError;
use runi_io::payload::Payload;
use runi_io::sink::{PartWriter, SinkSpec, TaskResources};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

/// As [`TransactionalSink::begin_part`](runi_io::sink::TransactionalSink::begin_part).
pub(crate) fn begin_part(
    stores: &ObjectStores,
    spec: &SinkSpec<'_>,
    plan: &Payload,
    resources: TaskResources<'_>,
) -> Result<Box<dyn PartWriter>, StorageError> {
    let location: PartLocation = plan.decode()?;
    let store = PartStore::open(stores, &location, resources.work_directory)?;

    Ok(Box::new(TaskWriter {
        encoder: PartEncoder::new(&FileLayout::of(spec), store),
        partitioned_by: spec.partition.to_vec(),
        deleted: spec.mode.delete().map(|_| BTreeSet::new()),
    }))
}

/// As [`TransactionalSink::run_task`](runi_io::sink::TransactionalSink::run_task).
pub(crate) fn run_task(
    stores: &ObjectStores,
    spec: &SinkSpec<'_>,
    task: &Payload,
    resources: TaskResources<'_>,
) -> Result<Payload, StorageError> {
    let task: AssemblyTask = task.decode()?;
    let layout = FileLayout::of(spec);
    let mut store = PartStore::open(stores, &task.location, resources.work_directory)?;

    let mut files = Vec::new();
    for parts in &task.files {
        if spec.interrupt.load(Relaxed) {
            return Err(StorageError::Interrupted);
        }
        files.push(assemble(&layout, parts, &mut store)?);
    }
    Payload::encode(&files)
}

/// Concatenates the parts of one partition.
fn assemble(
    layout: &FileLayout,
    parts: &[EncodedPart],
    store: &mut PartStore,
) -> Result<EncodedPart, StorageError> {
    let Some(first) = parts.first() else {
        return Err(StorageError::bug("cannot write a file", "it has no parts"));
    };
    let inputs = for_all(parts, |part| store.read(&part.file))?;

    let mut stored = layout.fields.clone();
    stored.retain(|field| !layout.partitioned_by.contains(field.name()));

    let (path, file) = store.create()?;
    let output = HashingOutput::new(file);
    let encoded = layout
        .encoding
        .concatenate(&stored, &inputs, first.needs_preamble, output)
        .map_err(|error| error.at(&layout.sink, &layout.path))?;

    let read = Vec::from_iter(inputs.iter().zip(parts));
    for_all(&read, |(input, part)| check_digest(input, &part.digest))?;

    Ok(EncodedPart {
        partition: first.partition.clone(),
        file: store.publish(&path)?,
        rows: parts.iter().map(|part| part.rows).sum(),
        digest: encoded.digest,
        needs_preamble: false,
    })
}

/// Encodes consecutive rows as one part for each of their partitions.
#[derive(Debug)]
pub(super) struct PartEncoder {
    files: DataFiles,
    store: PartStore,
    needs_preamble: bool,
}

impl PartEncoder {
    pub(super) fn new(layout: &FileLayout, store: PartStore) -> Self {
        let files = DataFiles::new(
            &layout.sink,
            &layout.path,
            layout.fields.clone(),
            &layout.partitioned_by,
            layout.encoding.clone().without_preamble(),
        );
        Self {
            files,
            store,
            needs_preamble: layout.encoding.has_preamble(),
        }
    }

    pub(super) fn write(&mut self, rows: &RecordBatch) -> Result<(), StorageError> {
        self.files.write(rows, &mut self.store)
    }

    pub(super) fn finish(mut self) -> Result<Vec<EncodedPart>, StorageError> {
        let files = self.files.finish(&mut self.store)?;
        publish(&self.store, &files, self.needs_preamble)
    }
}

/// Moves complete files into the area of the parts.
pub(super) fn publish(
    store: &PartStore,
    files: &[WrittenFile],
    needs_preamble: bool,
) -> Result<Vec<EncodedPart>, StorageError> {
    for_all(files, |file| {
        Ok(EncodedPart {
            partition: file.partition.clone(),
            file: store.publish(&file.staged)?,
            rows: file.rows,
            digest: file.digest.clone(),
            needs_preamble,
        })
    })
}

struct TaskWriter {
    encoder: PartEncoder,
    partitioned_by: Vec<String>,
    /// See [`TaskParts::deleted`]. `None` if the write mode accepts no deletes.
    deleted: Option<BTreeSet<String>>,
}

impl PartWriter for TaskWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        let Some(deleted) = &mut self.deleted else {
            return self.encoder.write(batch);
        };

        let directories = deleted_directories(batch, &self.partitioned_by).map_err(
            StorageError::context("cannot find the partitions to remove"),
        )?;
        deleted.extend(directories);
        self.encoder.write(&without_deleted(batch)?)
    }

    fn finish(self: Box<Self>) -> Result<Payload, StorageError> {
        let Self {
            encoder, deleted, ..
        } = *self;
        Payload::encode(&TaskParts {
            parts: encoder.finish()?,
            deleted: deleted.unwrap_or_default(),
        })
    }
}
