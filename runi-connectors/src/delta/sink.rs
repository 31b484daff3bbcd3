//! A sink that writes to a Delta table.

use super::DeltaSinkTable;
use super::connector::DeltaCommit;
use super::data_file::NewFile;
use crate::common::data_files::{DataFiles, WrittenFile};
use crate::common::new_keys::{NewKeys, without_deleted};
use crate::common::staging::StagingArea;
use crate::object::ObjectStores;
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, FieldRef};
use runi_formats::FileEncoding;
use runi_formats::encode::columns;
use runi_io::StorageError;
use runi_io::digests::digest;
use runi_io::path::remote_address;
use runi_io::rows::DELETED;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, OutputSummary, SinkSpec, SinkWriter, StagedOutput,
};
use runi_io::temp::remove;
use runi_model::ir::{StorageFormat, WriteMode};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// Stages data files. Dropping it removes them.
#[derive(Debug)]
struct TableSink {
    table: DeltaSinkTable,
    files: DataFiles,
    /// Whether the last column of a batch marks deletes, which are not written.
    drops_deleted: bool,
    /// The keys of the new rows. `None` unless the sink upserts.
    keys: Option<NewKeys>,
    staging: StagingArea,
}

#[derive(Debug)]
struct StagedTable {
    summary: OutputSummary,
    table: DeltaSinkTable,
    files: Vec<NewFile>,
    keys: Option<NewKeys>,
    staging: StagingArea,
}

/// Locks a table. `target` is its directory.
pub(crate) fn open(
    stores: &ObjectStores,
    spec: &SinkSpec<'_>,
    target: &Path,
    mut staging: StagingArea,
) -> Result<Box<dyn SinkWriter<DeltaCommit>>, StorageError> {
    if remote_address(target).is_none() {
        check_links(target, &mut staging)?;
    }
    let fields = columns::delta_fields(&spec.schema)
        .map_err(|why| StorageError::sink(spec.name, why.to_string()))?;
    let table = DeltaSinkTable::open(stores, spec, target, &fields)?;
    let keys = NewKeys::new(spec, &fields, staging.directory())?;

    // In history mode, a delete ends a version, so it is staged with the other rows.
    let is_history = matches!(spec.mode, WriteMode::History { .. });
    let ends: Option<FieldRef> = (is_history && spec.mode.delete().is_some())
        .then(|| Arc::new(Field::new(DELETED, DataType::Boolean, true)));
    let drops_deleted = spec.mode.delete().is_some() && ends.is_none();
    let partitioned_by = if is_history { &[] } else { spec.partition };
    let files = DataFiles::new(
        spec.name,
        target,
        fields.into_iter().chain(ends).collect(),
        partitioned_by,
        FileEncoding::plain(StorageFormat::parquet()),
    );

    Ok(Box::new(TableSink {
        table,
        files,
        drops_deleted,
        keys,
        staging,
    }))
}

/// Checks that the file system supports hard links, which make commits atomic. Otherwise the
/// failure would only show after other outputs were committed.
fn check_links(target: &Path, staging: &mut StagingArea) -> Result<(), StorageError> {
    let ((file, _), (link, _)) = (staging.create()?, staging.create()?);
    remove(&link)?;
    std::fs::hard_link(&file, &link).map_err(StorageError::io(
        "create a hard link, which a Delta table needs, in",
        target,
    ))?;
    remove(&link)?;
    remove(&file)?;
    Ok(())
}

/// Numbers the files that a sink has written at once.
pub(super) fn new_files(files: Vec<WrittenFile>) -> Vec<NewFile> {
    let id = Uuid::now_v7();
    files
        .into_iter()
        .enumerate()
        .map(|(part, file)| {
            NewFile::new(
                (id, part),
                file.partition,
                file.rows,
                file.bytes,
                file.staged,
            )
        })
        .collect()
}

impl SinkWriter<DeltaCommit> for TableSink {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        if let Some(keys) = &mut self.keys {
            keys.add(batch)?;
        }
        if self.drops_deleted {
            self.files
                .write(&without_deleted(batch)?, &mut self.staging)
        } else {
            self.files.write(batch, &mut self.staging)
        }
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<DeltaCommit>, StorageError> {
        let Self {
            table,
            files,
            keys,
            mut staging,
            ..
        } = *self;
        let files = files.finish(&mut staging)?;
        let digest = match files
            .iter()
            .map(|file| file.digest.as_str())
            .collect::<Vec<_>>()
            .as_slice()
        {
            [one] => (*one).to_owned(),
            several => digest(blake3::hash(several.join("\n").as_bytes())),
        };

        let files = new_files(files);
        let rows = files.iter().map(|file| file.rows).sum();
        let bytes = files.iter().map(|file| file.bytes).sum();
        let summary = OutputSummary {
            path: table.path.clone(),
            bytes,
            digest,
            rows,
        };

        Ok(Box::new(StagedTable {
            summary,
            table,
            files,
            keys,
            staging,
        }))
    }
}

impl StagedOutput<DeltaCommit> for StagedTable {
    fn summary(&self) -> OutputSummary {
        self.summary.clone()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<DeltaCommit, StorageError> {
        self.staging.prepare()?;
        self.table.plan(
            std::mem::take(&mut self.files),
            batch,
            self.keys.as_mut(),
            &mut self.staging,
        )
    }

    fn keep(&mut self, is_needed: bool) {
        self.staging.keep(is_needed);
    }
}
