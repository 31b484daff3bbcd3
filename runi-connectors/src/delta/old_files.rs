//! Reads the existing data files of a table, and matches their rows against new keys.

use super::DeltaSinkTable;
use super::commit::RemovedFiles;
use super::data_file::{NewFile, live_rows};
use super::deletion_vector::{ReadError, file_of, read_vector};
use super::references::{is_canonical, path_in_table};
use super::row_writer::load_field;
use super::storage::{ExpectedFiles, storage};
use crate::common::new_keys::{KeyMatch, NewKeys, RankedKeySet, WantedKeys};
use crate::common::partition::PartitionValues;
use crate::object::{ObjectStores, table_file};
use arrow::array::{
    ArrayRef, AsArray, BooleanArray, BooleanBufferBuilder, RecordBatch, new_null_array,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{CastOptions, cast_with_options, filter_record_batch};
use arrow::datatypes::{FieldRef, Int64Type, SchemaRef};
use arrow::error::ArrowError;
use deltalake_core::kernel::{DeletionVectorDescriptor, LogicalFileView};
use deltalake_core::table::state::DeltaTableState;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder,
};
use parquet::file::metadata::{ColumnChunkMetaData, FileMetaData};
use rayon::prelude::*;
use runi_formats::encode::EncodeError;
use runi_formats::parquet::{ColumnMapping, DeletedRows, LegacyCalendar};
use runi_formats::typed::aligned;
use runi_io::StorageError;
use runi_io::batches::batch_of;
use runi_io::dataset::{LOAD_COLUMN, LoadId, LoadSeries};
use runi_io::path::remote_address;
use runi_io::source::DataFile;
use runi_model::ir::Compression;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;

/// The number of rows that are read at the same time.
const BATCH_ROWS: usize = 64 * 1024;

/// The batch size for key lookups, chosen so that the keys fit in the CPU cache.
const SEARCHED_ROWS: usize = 4096;

/// Selects rows of an [`OldFile`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowSubset {
    /// The rows that match a new key, or belong to a replaced load.
    Matched,
    /// The rows that are neither matched nor deleted.
    Remaining,
}

/// A file in the log of a table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ListedFile {
    /// The path in the table.
    pub(super) name: String,
    /// The partition values, by the physical names of their columns.
    pub(super) values: HashMap<String, Option<String>>,
    pub(super) bytes: u64,
    /// The number of rows, including deleted ones. `None` without statistics.
    pub(super) rows: Option<u64>,
    pub(super) vector: Option<DeletionVectorDescriptor>,
}

impl ListedFile {
    pub(super) fn of(file: &LogicalFileView) -> Self {
        Self {
            name: file.path().into_owned(),
            values: file.partition_values_map(),
            bytes: u64::try_from(file.size()).unwrap_or(0),
            rows: file.num_records().map(|rows| rows as u64),
            vector: file.deletion_vector_descriptor(),
        }
    }
}

/// Describes files for the commit that removes them.
pub(super) fn removed<'a>(files: impl IntoIterator<Item = &'a ListedFile>) -> RemovedFiles {
    let files = files.into_iter();
    files
        .map(|file| (file.name.clone(), file.vector.clone()))
        .collect()
}

/// An existing data file, and the rows in it that a commit replaces.
#[derive(Debug, Clone)]
pub(super) struct OldFile {
    /// The path in the table.
    pub(super) name: String,
    pub(super) file: DataFile,
    pub(super) partition: PartitionValues,
    /// With the logical names of the columns.
    metadata: ArrowReaderMetadata,
    calendar: LegacyCalendar,
    pub(super) vector: Option<DeletionVectorDescriptor>,
    /// The rows masked by the deletion vector. They never match.
    pub(super) deleted: Arc<DeletedRows>,
    /// The rows that the commit replaces. `None` if there are none.
    found: Option<BooleanBuffer>,
    /// The keys of rows that are kept, because they are newer than their replacement.
    pub(super) newer: RankedKeySet,
}

impl DeltaSinkTable {
    /// The number of rows in these files. Only those without statistics are opened.
    pub(super) fn count_rows(&self, files: Vec<ListedFile>) -> Result<u64, StorageError> {
        let (mut count, mut unknown) = (0_u64, Vec::new());
        for file in files {
            match file.rows {
                Some(rows) => count = count.saturating_add(live_rows(rows, file.vector.as_ref())),
                None => unknown.push(file),
            }
        }

        for file in self.old_files(unknown)? {
            count = count.saturating_add(file.count(RowSubset::Remaining) as u64);
        }
        Ok(count)
    }

    /// Opens files of the table.
    pub(super) fn old_files(&self, files: Vec<ListedFile>) -> Result<Vec<OldFile>, StorageError> {
        open_files(
            &self.stores,
            &self.path,
            &self.sink,
            &self.partitioned_by,
            &self.mapping,
            files,
        )
    }
}

/// Opens files of the table at this path. Errors name the `sink`.
pub(super) fn open_files(
    stores: &ObjectStores,
    table: &Path,
    sink: &str,
    partitioned_by: &[String],
    mapping: &ColumnMapping,
    files: Vec<ListedFile>,
) -> Result<Vec<OldFile>, StorageError> {
    let open_path = |path: &str, bytes: u64| match path_in_table(table, path) {
        Some(name) => storage(stores, table).open(&name, bytes),
        None => {
            let why = format!("the log refers to the file `{path}`, which is outside of the table");
            Err(StorageError::sink(sink, why))
        }
    };

    let open = |ListedFile {
                    name,
                    values,
                    bytes,
                    vector,
                    ..
                }: ListedFile| {
        let partition = PartitionValues(
            partitioned_by
                .iter()
                .map(|name| {
                    (
                        name.clone(),
                        values.get(mapping.physical_name(name)).cloned().flatten(),
                    )
                })
                .collect(),
        );
        let file = open_path(&name, bytes)?;
        let file = OldFile {
            partition,
            ..OldFile::new(sink, name, file, mapping)?
        };

        let Some(vector) = vector else {
            return Ok(file);
        };
        let read = read_vector(&vector, file.metadata().num_rows(), open_path);
        match read {
            Ok(deleted) => Ok(OldFile {
                vector: Some(vector),
                deleted: Arc::new(deleted),
                ..file
            }),
            Err(ReadError::Invalid(why)) => Err(StorageError::sink(
                sink,
                format!("the deletion vector of `{}` {why}", file.name),
            )),
            Err(ReadError::Engine(error)) => Err(error),
        }
    };

    files.into_par_iter().map(open).collect()
}

/// Whether a data file or a deletion vector of this version is missing, or a data file has another
/// size than the log says. Files outside of the table are not checked.
pub(super) fn has_missing_files(
    stores: &ObjectStores,
    table: &Path,
    state: &DeltaTableState,
) -> Result<bool, StorageError> {
    let mut expected = ExpectedFiles::new();
    for file in state.log_data().iter() {
        expected.insert(file.path().into_owned(), u64::try_from(file.size()).ok());

        let vector = file.deletion_vector_descriptor();
        if let Some(name) = vector.as_ref().and_then(file_of) {
            expected.insert(name, None);
        }
    }

    expected.retain(|name, _| is_canonical(name));
    Ok(!storage(stores, table).has_all(&expected)?)
}

/// The files of the newest version.
pub(super) fn list(state: &DeltaTableState) -> Vec<ListedFile> {
    let log = state.log_data();
    let listed = log.iter().map(|file| ListedFile::of(&file));
    listed.collect()
}

impl OldFile {
    fn new(
        sink: &str,
        name: String,
        file: DataFile,
        mapping: &ColumnMapping,
    ) -> Result<Self, StorageError> {
        // Use the table's types, not the Arrow schema embedded in the file.
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let metadata = ArrowReaderMetadata::load(&file.open()?, options)
            .and_then(|footer| mapping.to_logical(footer))
            .and_then(runi_formats::parquet::int96::in_microseconds);
        let metadata = metadata.map_err(|error| EncodeError::from(error).at(sink, file.path()))?;
        Ok(Self {
            name,
            file,
            partition: PartitionValues::default(),
            calendar: LegacyCalendar::of(&metadata),
            metadata,
            vector: None,
            deleted: Arc::default(),
            found: None,
            newer: RankedKeySet::default(),
        })
    }

    /// The columns of the file.
    pub(super) fn schema(&self) -> SchemaRef {
        Arc::clone(self.metadata.schema())
    }

    pub(super) fn metadata(&self) -> &FileMetaData {
        self.metadata.metadata().file_metadata()
    }

    /// The number of its rows, including the deleted ones.
    pub(super) fn stored_rows(&self) -> usize {
        usize::try_from(self.metadata().num_rows()).unwrap_or(0)
    }

    pub(super) fn deleted_or_found(&self) -> DeletedRows {
        self.found.as_ref().map_or_else(
            || self.deleted.as_ref().clone(),
            |found| self.deleted.with(found),
        )
    }

    /// How the columns of its first row group are stored.
    pub(super) fn first_columns(&self) -> &[ColumnChunkMetaData] {
        self.metadata
            .metadata()
            .row_groups()
            .first()
            .map_or(&[], |group| group.columns())
    }

    /// The same file, with these rows marked as matched.
    pub(super) fn with_found(self, found: BooleanBuffer) -> Self {
        Self {
            found: Some(found),
            ..self
        }
    }

    /// A staged file. None of its rows were searched yet.
    pub(super) fn staged(table: &DeltaSinkTable, file: &NewFile) -> Result<Self, StorageError> {
        let object = remote_address(&file.staged).and_then(|address| address.rsplit_once('/'));
        let content = match object {
            Some((directory, name)) => table_file(&table.stores, directory, name, file.bytes)?,
            None => DataFile::at(&file.staged, Compression::None)?,
        };

        Ok(Self {
            partition: file.partition.clone(),
            ..Self::new(&table.sink, String::new(), content, &table.mapping)?
        })
    }

    /// A staged file in which all rows count as matched.
    pub(super) fn of_new_rows(
        table: &DeltaSinkTable,
        file: &NewFile,
    ) -> Result<Self, StorageError> {
        let file = Self::staged(table, file)?;
        Ok(Self {
            found: Some(BooleanBuffer::new_set(file.stored_rows())),
            ..file
        })
    }

    /// Those of the `fields` that the file has.
    fn projection(&self, fields: &[FieldRef]) -> ProjectionMask {
        let stored = self.metadata.schema();
        let roots = fields
            .iter()
            .filter_map(|field| stored.fields().find(field.name()));
        ProjectionMask::roots(self.metadata.parquet_schema(), roots.map(|(root, _)| root))
    }

    /// Reads these columns in batches of at most `batch_rows` rows.
    fn read(
        &self,
        columns: ProjectionMask,
        batch_rows: usize,
    ) -> Result<impl Iterator<Item = Result<RecordBatch, EncodeError>> + use<>, EncodeError> {
        let open = self.file.try_open()?;
        let reader =
            ParquetRecordBatchReaderBuilder::new_with_metadata(open.clone(), self.metadata.clone())
                .with_projection(columns)
                .with_batch_size(batch_rows)
                .build()?;

        let calendar = self.calendar.clone();
        Ok(reader.map(move |batch| {
            let batch = batch.and_then(|batch| calendar.rebase(batch));
            batch.map_err(|error| match open.read_failure() {
                Some(failure) => EncodeError::Io(failure),
                None => EncodeError::from(error),
            })
        }))
    }

    /// Marks the rows that have one of the `new` keys, and adds their keys to `matched`.
    pub(super) fn search(
        &mut self,
        sink: &str,
        keys: &NewKeys,
        new: &WantedKeys,
        mut matched: Option<&mut Vec<u128>>,
    ) -> Result<(), StorageError> {
        let path = self.file.path().to_owned();
        let failed = |error: EncodeError| error.at(sink, &path);
        let stored = self.metadata.parquet_schema().root_schema().get_fields();
        let is_known = |name: &&String| {
            stored.iter().any(|column| column.name() == *name) || self.partition.has(name)
        };
        if !keys.names().iter().all(|name| is_known(&name)) {
            // The file is older than a column of the key, which is null in all of its rows.
            return Ok(());
        }

        let mask = self.projection(keys.fields());
        let mut found = BooleanBufferBuilder::new(self.stored_rows());
        for batch in self.read(mask, SEARCHED_ROWS).map_err(failed)? {
            let batch = batch.map_err(failed)?;
            let columns = keys
                .fields()
                .iter()
                .map(|field| self.column(&batch, field))
                .collect::<Result<Vec<_>, _>>();
            let columns = columns.map_err(EncodeError::from).map_err(failed)?;
            let first = found.len();

            found.append_n(batch.num_rows(), false);
            for KeyMatch { row, key, is_newer } in keys.find(new, &columns)? {
                match (self.deleted.contains(first + row), is_newer) {
                    (true, _) => {}
                    (false, true) => _ = self.newer.insert(key, u64::MAX),
                    (false, false) => {
                        found.set_bit(first + row, true);
                        if let Some(matched) = &mut matched {
                            matched.push(key);
                        }
                    }
                }
            }
        }

        self.add_found(found.finish());
        Ok(())
    }

    /// Marks the rows that have this load ID.
    pub(super) fn search_load(&mut self, sink: &str, load: LoadId) -> Result<(), StorageError> {
        let mut found = BooleanBufferBuilder::new(self.stored_rows());
        found.append_n(self.stored_rows(), false);
        self.visit_loads(|row, stored| found.set_bit(row, stored == load))
            .map_err(|error| error.at(sink, self.file.path()))?;

        let kept = self.deleted.kept(0..self.stored_rows());
        self.add_found(&found.finish() & &kept);
        Ok(())
    }

    /// The load IDs of the matched rows.
    pub(super) fn matched_loads(&self, sink: &str) -> Result<BTreeSet<LoadId>, StorageError> {
        let mut loads = BTreeSet::new();
        self.visit_loads(|row, load| {
            if self.found.as_ref().is_some_and(|found| found.value(row)) {
                loads.insert(load);
            }
        })
        .map_err(|error| error.at(sink, self.file.path()))?;
        Ok(loads)
    }

    /// The series of the load IDs in the rows that are not deleted.
    pub(super) fn series(&self, sink: &str) -> Result<BTreeSet<LoadSeries>, StorageError> {
        let kept = self.deleted.kept(0..self.stored_rows());
        let mut series = BTreeSet::new();
        self.visit_loads(|row, load| {
            if kept.value(row) {
                series.insert(load.series());
            }
        })
        .map_err(|error| error.at(sink, self.file.path()))?;
        Ok(series)
    }

    /// Calls `visit` with the index and the load ID of each row that has one.
    fn visit_loads(&self, mut visit: impl FnMut(usize, LoadId)) -> Result<(), EncodeError> {
        let Ok(index) = self.metadata.schema().index_of(LOAD_COLUMN) else {
            return Ok(());
        };
        let mask = ProjectionMask::roots(self.metadata.parquet_schema(), [index]);

        let mut first = 0;
        for batch in self.read(mask, BATCH_ROWS)? {
            let column = self.column(&batch?, &load_field())?;
            for (row, load) in column.as_primitive::<Int64Type>().iter().enumerate() {
                if let Some(load) = load {
                    visit(first + row, LoadId(load));
                }
            }
            first += column.len();
        }
        Ok(())
    }

    fn add_found(&mut self, found: BooleanBuffer) {
        if found.count_set_bits() > 0 {
            self.found = Some(match &self.found {
                Some(earlier) => earlier | &found,
                None => found,
            });
        }
    }

    /// The number of rows in `subset`.
    pub(super) fn count(&self, subset: RowSubset) -> usize {
        let found = self.found.as_ref().map_or(0, BooleanBuffer::count_set_bits);
        if subset == RowSubset::Matched {
            found
        } else {
            self.stored_rows()
                .saturating_sub(found + self.deleted.count())
        }
    }

    /// Reads the rows in `subset`, with the columns of `schema`.
    pub(super) fn rows(
        &self,
        subset: RowSubset,
        schema: SchemaRef,
    ) -> Result<impl Iterator<Item = Result<RecordBatch, EncodeError>> + use<>, EncodeError> {
        let reader = self.read(self.projection(schema.fields()), BATCH_ROWS)?;
        let (found, file) = (self.found.clone(), self.clone());

        let mut first = 0;
        Ok(reader.map(move |batch| {
            let batch = batch?;
            let found = found.as_ref().map_or_else(
                || BooleanBuffer::new_unset(batch.num_rows()),
                |found| found.slice(first, batch.num_rows()),
            );
            let wanted = if subset == RowSubset::Matched {
                found
            } else {
                &!&found & &file.deleted.kept(first..first + batch.num_rows())
            };
            first += batch.num_rows();

            let batch = filter_record_batch(&batch, &BooleanArray::new(wanted, None))?;
            let columns = schema
                .fields()
                .iter()
                .map(|field| file.column(&batch, field))
                .collect::<Result<_, _>>()?;
            Ok(batch_of(Arc::clone(&schema), columns, batch.num_rows())?)
        }))
    }

    /// A column in the type of the table. A column or a struct field that is newer than the file is
    /// null.
    fn column(&self, batch: &RecordBatch, field: &FieldRef) -> Result<ArrayRef, ArrowError> {
        match batch.column_by_name(field.name()) {
            Some(column) if column.data_type() == field.data_type() => Ok(Arc::clone(column)),
            Some(column) => cast_with_options(
                &aligned(column, field.data_type())?,
                field.data_type(),
                &CastOptions {
                    safe: false,
                    ..CastOptions::default()
                },
            ),
            None => self
                .partition
                .column(field, batch.num_rows())
                .unwrap_or_else(|| Ok(new_null_array(field.data_type(), batch.num_rows()))),
        }
    }
}
