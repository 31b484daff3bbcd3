//! Encodes the rows of a load, in the sink of a run or in a task on an executor.

use super::DeltaSinkTable;
use super::checksum::RunningChecksum;
use super::data_file::NewFile;
use crate::common::data_files::{DataFiles, WrittenFile};
use crate::common::new_keys::{NewKeys, without_deleted};
use crate::common::staging::FileFactory;
use arrow::array::{Int64Array, RecordBatch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use runi_formats::FileEncoding;
use runi_formats::encode::columns;
use runi_io::StorageError;
use runi_io::batches::row_bytes;
use runi_io::dataset::{LOAD_COLUMN, LoadId};
use runi_io::rows::DELETED;
use runi_io::sink::SinkSpec;
use runi_model::ir::{StorageFormat, WriteMode};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// In a distributed run, a [`FileSet`] ends after this many bytes of uncompressed rows. A file is
/// the unit of work of a task, and Amazon S3 copies at most 5 GB in one request.
const FILE_SET_BYTES: u64 = 2 << 30;

/// What the driver has decided from the state of the dataset, which executors lack.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct RowOptions {
    /// The value of [`LOAD_COLUMN`], if the rows get one.
    pub(super) load: Option<LoadId>,
    /// Whether the table gets exactly these rows, and has a checksum.
    pub(super) is_hashed: bool,
    pub(super) is_distributed: bool,
}

/// The files with some consecutive rows: one for each partition. They have no ID yet.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FileSet {
    pub(super) files: Vec<NewFile>,
    /// One for each file.
    pub(super) digests: Vec<String>,
}

/// Writes data files, and collects the keys and the checksum of their rows.
#[derive(Debug)]
pub(super) struct RowWriter {
    pub(super) table: DeltaSinkTable,
    pub(super) options: RowOptions,
    /// The columns of the files, including the partition columns.
    fields: Vec<FieldRef>,
    /// Whether the last column of a batch marks deletes, which are not written.
    drops_deleted: bool,
    open: Option<DataFiles>,
    /// The uncompressed size of the rows in the open files. Only counted in a distributed run.
    open_bytes: u64,
    /// In row order.
    pub(super) complete: Vec<FileSet>,
    pub(super) checksum: Option<RunningChecksum>,
    /// `None` unless the sink upserts.
    pub(super) keys: Option<NewKeys>,
}

/// The columns that a sink writes to its table.
pub(super) fn table_fields(
    spec: &SinkSpec<'_>,
    has_load_column: bool,
) -> Result<Vec<FieldRef>, StorageError> {
    let mut fields = columns::delta_fields(&spec.schema)
        .map_err(|why| StorageError::sink(spec.name, why.to_string()))?;
    fields.extend(has_load_column.then(load_field));
    Ok(fields)
}

impl RowWriter {
    /// `directory` is for spill files.
    pub(super) fn new(
        spec: &SinkSpec<'_>,
        table: DeltaSinkTable,
        options: RowOptions,
        directory: &Path,
    ) -> Result<Self, StorageError> {
        let mut fields = table_fields(spec, options.load.is_some())?;
        let keys = NewKeys::new(spec, &fields, directory)?;
        let checksum = options
            .is_hashed
            .then(|| RunningChecksum::new(&table, fields.clone()));

        // In history mode, a delete ends a version, so it is staged with the other rows.
        let has_deletes = spec.mode.delete().is_some();
        let stages_deletes = has_deletes && matches!(spec.mode, WriteMode::History { .. });
        if stages_deletes {
            // A delete may have nothing but its key and its time.
            for field in &mut fields {
                *field = Arc::new(field.as_ref().clone().with_nullable(true));
            }
            fields.push(Arc::new(Field::new(DELETED, DataType::Boolean, true)));
        }

        Ok(Self {
            table,
            options,
            fields,
            drops_deleted: has_deletes && !stages_deletes,
            open: None,
            open_bytes: 0,
            complete: Vec::new(),
            checksum,
            keys,
        })
    }

    pub(super) fn write(
        &mut self,
        batch: &RecordBatch,
        staging: &mut dyn FileFactory,
    ) -> Result<(), StorageError> {
        if let Some(keys) = &mut self.keys {
            keys.add(batch)?;
        }

        let mut rows = if self.drops_deleted {
            without_deleted(batch)?
        } else {
            batch.clone()
        };
        if let Some(load) = self.options.load {
            rows = with_load_column(&rows, load)?;
        }

        let new = || data_files(&self.table, &self.fields);
        self.open.get_or_insert_with(new).write(&rows, staging)?;
        if let Some(checksum) = &mut self.checksum {
            checksum.add(&self.table, &rows)?;
        }

        if self.options.is_distributed {
            self.open_bytes += (row_bytes(&rows) * rows.num_rows()) as u64;
        }
        if self.open_bytes >= FILE_SET_BYTES {
            self.complete_files(staging)?;
        }
        Ok(())
    }

    /// Completes the open files. Any further rows go to new ones.
    pub(super) fn complete_files(
        &mut self,
        staging: &mut dyn FileFactory,
    ) -> Result<(), StorageError> {
        let Some(open) = self.open.take() else {
            return Ok(());
        };
        self.open_bytes = 0;

        let files = open.finish(staging)?;
        self.complete.push(FileSet {
            digests: files.iter().map(|file| file.digest.clone()).collect(),
            files: new_files(files, Uuid::nil()),
        });
        Ok(())
    }
}

fn data_files(table: &DeltaSinkTable, fields: &[FieldRef]) -> DataFiles {
    // The changes to a history are only the input of the query that computes its rows.
    let partitioned_by: &[String] = match table.mode {
        WriteMode::History { .. } => &[],
        _ => &table.partitioned_by,
    };
    DataFiles::new(
        &table.sink,
        &table.path,
        fields.to_vec(),
        partitioned_by,
        table.encoding(),
    )
}

impl DeltaSinkTable {
    pub(super) fn encoding(&self) -> FileEncoding {
        FileEncoding::plain(StorageFormat::parquet()).with_mapping(self.mapping.clone())
    }
}

/// The column [`LOAD_COLUMN`].
pub(super) fn load_field() -> FieldRef {
    Arc::new(Field::new(LOAD_COLUMN, DataType::Int64, true))
}

fn with_load_column(batch: &RecordBatch, load: LoadId) -> Result<RecordBatch, StorageError> {
    let mut fields = batch.schema_ref().fields().to_vec();
    let mut columns = batch.columns().to_vec();
    fields.push(load_field());
    columns.push(Arc::new(Int64Array::from_value(load.0, batch.num_rows())));

    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
        .map_err(StorageError::context("cannot add the load ID to the rows"))
}

/// Numbers the files that a sink has written at once.
pub(super) fn new_files(files: Vec<WrittenFile>, id: Uuid) -> Vec<NewFile> {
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
