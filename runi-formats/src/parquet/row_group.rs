//! Reads a row group in batches, which several workers can process.
//!
//! All batches of a column come from the same reader, so each page is read and decompressed only
//! once. Every column has its own reader. While one worker reads a column, others can read the next
//! ones.

use super::read::ParquetFile;
use crate::typed::TypedPiece;
use crate::typed::guard::damaged;
use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::datatypes::{FieldRef, Schema};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder, RowSelection,
};
use runi_io::StorageError;
use runi_io::batches::batch_of;
use runi_io::source::{OpenFile, even_batch_rows};
use runi_model::lock;
use rustc_hash::FxHashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// The number of bytes to prefetch from a remote store, across all columns.
const READ_AHEAD: u64 = 16 << 20;

pub(crate) struct RowGroup {
    file: Arc<ParquetFile>,
    /// The position of the row group in the file.
    index: usize,
    /// The positions of its rows in the file.
    stored: Range<usize>,
    /// The number of rows that are not deleted.
    rows: usize,
    batch_rows: usize,
    columns: Vec<Mutex<RowGroupColumn>>,
}

/// The reader of a column. It is open from the first batch to the last one.
#[derive(Default)]
struct RowGroupColumn {
    reader: Option<(ParquetRecordBatchReader, OpenFile)>,
    /// The file and the message of the error that has ended the reader, for the other workers.
    failure: Option<(OpenFile, String)>,
    /// The number of the next batch.
    next: usize,
    /// Batches that a worker decoded on its way to a later one, kept for other workers.
    ahead: FxHashMap<usize, (FieldRef, ArrayRef)>,
}

impl RowGroup {
    /// `max_rows` is the limit for one batch.
    pub(crate) fn new(
        file: &Arc<ParquetFile>,
        index: usize,
        stored: Range<usize>,
        max_rows: usize,
    ) -> Self {
        let rows = stored.len() - file.deleted.count_in(stored.clone());
        let columns = file
            .typed
            .layout
            .roots
            .iter()
            .map(|_| Mutex::default())
            .collect();
        Self {
            file: Arc::clone(file),
            index,
            stored,
            rows,
            batch_rows: even_batch_rows(rows, max_rows),
            columns,
        }
    }

    /// The number of batches.
    pub(crate) fn batches(&self) -> usize {
        self.rows.div_ceil(self.batch_rows)
    }

    /// The rows of a batch in the row group.
    pub(crate) fn rows(&self, batch: usize) -> Range<usize> {
        batch * self.batch_rows..((batch + 1) * self.batch_rows).min(self.rows)
    }

    /// One batch as a piece of its source. `number` is the number of its first row in the file,
    /// from 1. Each batch can be read once.
    pub(crate) fn piece(self: Arc<Self>, batch: usize, seq: u64, number: u64) -> TypedPiece {
        let typed = Arc::clone(&self.file.typed);
        let max_rows = self.batch_rows;
        let mut unread = Some(self);
        TypedPiece::new(
            typed,
            seq,
            number,
            max_rows,
            Box::new(move || unread.take().map(|group| group.read(batch)).transpose()),
        )
    }

    fn read(&self, batch: usize) -> Result<RecordBatch, StorageError> {
        let rows = self.rows(batch).len();
        let roots = self.file.typed.layout.roots.iter();
        let columns = self
            .columns
            .iter()
            .zip(roots)
            .map(|(column, root)| self.read_column(&mut lock(column), *root, batch));
        let (fields, arrays): (Vec<FieldRef>, Vec<ArrayRef>) =
            columns.collect::<Result<Vec<_>, _>>()?.into_iter().unzip();
        batch_of(Arc::new(Schema::new(fields)), arrays, rows).map_err(|_| self.damaged())
    }

    fn read_column(
        &self,
        column: &mut RowGroupColumn,
        root: usize,
        batch: usize,
    ) -> Result<(FieldRef, ArrayRef), StorageError> {
        if let Some(ready) = column.ahead.remove(&batch) {
            return Ok(ready);
        }
        if let Some((open, message)) = &column.failure {
            return Err(self.read_error(open, message));
        }
        let (mut reader, open) = match column.reader.take() {
            Some(reader) => reader,
            None if column.next == 0 => self.open(root)?,
            None => return Err(self.damaged()),
        };

        loop {
            let read = reader.next().transpose().map_err(|error| {
                let (open, message) = column.failure.insert((open.clone(), error.to_string()));
                self.read_error(open, message)
            })?;
            let Some((field, array)) = read.and_then(|read| {
                Some((
                    Arc::clone(read.schema_ref().fields().first()?),
                    read.columns().first()?.clone(),
                ))
            }) else {
                return Err(self.damaged());
            };

            let number = column.next;
            column.next += 1;
            if number == batch {
                column.reader = Some((reader, open)).filter(|_| column.next < self.batches());
                return Ok((field, array));
            }
            column.ahead.insert(number, (field, array));
        }
    }

    fn open(&self, root: usize) -> Result<(ParquetRecordBatchReader, OpenFile), StorageError> {
        let metadata = &self.file.metadata;
        let chunks = metadata
            .metadata()
            .row_group(self.index)
            .columns()
            .iter()
            .zip(0..);
        let leaves =
            chunks.filter(|(_, leaf)| metadata.parquet_schema().get_column_root_idx(*leaf) == root);
        let bytes = leaves
            .map(|(chunk, _)| chunk.byte_range())
            .map(|(start, length)| start..start.saturating_add(length))
            .reduce(|all, chunk| all.start.min(chunk.start)..all.end.max(chunk.end))
            .unwrap_or_default();

        let part = READ_AHEAD / self.columns.len().max(1) as u64;
        let open = self.file.file.open_range(bytes, part)?;
        let mut builder =
            ParquetRecordBatchReaderBuilder::new_with_metadata(open.clone(), metadata.clone());
        if self.rows < self.stored.len() {
            let kept = BooleanArray::new(self.file.deleted.kept(self.stored.clone()), None);
            builder = builder.with_row_selection(RowSelection::from_filters(&[kept]));
        }

        let reader = builder
            .with_row_groups(vec![self.index])
            .with_projection(ProjectionMask::roots(metadata.parquet_schema(), [root]))
            .with_batch_size(self.batch_rows)
            .build()
            .map_err(|error| self.read_error(&open, &error.to_string()))?;
        Ok((reader, open))
    }

    /// Unless the system or the store has failed, the file is corrupt.
    fn read_error(&self, open: &OpenFile, message: &str) -> StorageError {
        match open.read_failure() {
            Some(failure) => StorageError::io("read", self.file.file.path())(failure),
            None => StorageError::BadInput {
                source_name: self.file.typed.source.to_string(),
                file: self.file.typed.display_name.to_string(),
                message: format!("cannot be read as Parquet: {message}"),
            },
        }
    }

    fn damaged(&self) -> StorageError {
        damaged(&self.file.typed.source, &self.file.typed.display_name)
    }
}
