//! Reads a row group in batches, which several workers can process.
//!
//! All batches of a column come from the same reader, so each page is read and decompressed only
//! once. Every column has its own reader. While one worker reads a column, others can read the next
//! ones.

use super::split::{ColumnReader, ParquetSplit};
use crate::typed::{SkippedColumns, TypedFile, TypedPiece};
use arrow::array::{ArrayRef, BooleanBufferBuilder, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{FieldRef, Schema};
use runi_io::StorageError;
use runi_io::batches::batch_of;
use runi_io::source::even_batch_rows;
use runi_model::lock;
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

/// The number of batches of the skipped columns to keep for workers that lag behind.
const KEPT_BATCHES: usize = 4;

pub(crate) struct RowGroup {
    split: ParquetSplit,
    /// Has the columns to decode, which may be fewer than the source has.
    typed: Arc<TypedFile>,
    /// The stored rows to read, by their position in the row group.
    range: Range<usize>,
    /// The number of these rows that are not deleted.
    rows: usize,
    batch_rows: usize,
    columns: Vec<Mutex<RowGroupColumn>>,
    skipped: Mutex<SkippedReader>,
    bytes_read: Arc<AtomicU64>,
}

/// The reader of a column. It is open from the first batch to the last one.
#[derive(Default)]
struct RowGroupColumn {
    reader: Option<ColumnReader>,
    /// The number of the next batch.
    next: usize,
    /// Batches that a worker decoded on its way to a later one, kept for other workers.
    ahead: FxHashMap<usize, RecordBatch>,
}

/// The reader of the columns that only the quarantine needs.
#[derive(Default)]
struct SkippedReader {
    /// With the number of its next batch.
    reader: Option<(ColumnReader, usize)>,
    passed: VecDeque<(usize, RecordBatch)>,
}

impl RowGroup {
    /// `max_rows` is the limit for one batch.
    pub(crate) fn new(
        split: &ParquetSplit,
        typed: Arc<TypedFile>,
        range: Range<usize>,
        max_rows: usize,
        bytes_read: &Arc<AtomicU64>,
    ) -> Self {
        let in_file = split.stored.start + range.start..split.stored.start + range.end;
        let rows = range.len() - split.file.deleted.count_in(in_file);

        // Keys are matched by batch, so its size must not depend on the columns that are decoded.
        let all_roots: Vec<usize> = (0..split.file.metadata.schema().fields().len()).collect();
        Self {
            split: split.clone(),
            columns: typed
                .layout
                .roots
                .iter()
                .map(|_| Mutex::default())
                .collect(),
            typed,
            range,
            rows,
            batch_rows: even_batch_rows(rows, split.batch_rows(&all_roots, max_rows)),
            skipped: Mutex::default(),
            bytes_read: Arc::clone(bytes_read),
        }
    }

    /// The number of batches.
    pub(crate) fn batches(&self) -> usize {
        self.rows.div_ceil(self.batch_rows)
    }

    /// The number of rows in all batches.
    pub(crate) fn total_rows(&self) -> usize {
        self.rows
    }

    /// The number of rows in a batch.
    pub(crate) fn rows(&self, batch: usize) -> usize {
        self.batch_rows.min(self.rows - batch * self.batch_rows)
    }

    /// One batch as a piece of its source. Each batch can be read once.
    pub(crate) fn piece(self: Arc<Self>, batch: usize, seq: u64) -> TypedPiece {
        let start = self.split.stored.start + self.range.start;
        let deleted = &self.split.file.deleted;
        let before = start - deleted.count_in(0..start) + batch * self.batch_rows;
        let numbers = (deleted.count() > 0).then(|| deleted.kept_numbers(before, self.rows(batch)));

        let skips_columns = self.columns.len() < self.split.file.typed.layout.roots.len();
        let skipped = skips_columns.then(|| -> SkippedColumns {
            let group = Arc::clone(&self);
            Arc::new(move |rows, decoded| group.complete(batch, rows, decoded))
        });

        let (typed, max_rows) = (Arc::clone(&self.typed), self.batch_rows);
        let mut unread = Some(self);
        let read = move || unread.take().map(|group| group.read(batch)).transpose();
        TypedPiece::new(typed, seq, before as u64 + 1, max_rows, Box::new(read))
            .with_skipped_columns(skipped)
            .with_numbers(numbers)
    }

    fn read(&self, batch: usize) -> Result<RecordBatch, StorageError> {
        let mut columns = Vec::with_capacity(self.columns.len());
        for (column, root) in self.columns.iter().zip(&self.typed.layout.roots) {
            let read = self.read_column(&mut lock(column), *root, batch)?;
            columns.extend(named_columns(&read));
        }
        self.assemble(columns, self.rows(batch))
    }

    fn read_column(
        &self,
        column: &mut RowGroupColumn,
        root: usize,
        batch: usize,
    ) -> Result<RecordBatch, StorageError> {
        if let Some(ready) = column.ahead.remove(&batch) {
            return Ok(ready);
        }

        // After an error, the next worker opens the column again, and reports the same cause.
        let mut reader = match column.reader.take() {
            Some(reader) => reader,
            None => self.open(&[root], column.next)?,
        };
        loop {
            let read = reader.next_batch()?.ok_or_else(|| self.split.damaged())?;
            let number = column.next;
            column.next += 1;

            if number == batch {
                column.reader = Some(reader);
                return Ok(read);
            }
            column.ahead.insert(number, read);
        }
    }

    /// Adds the skipped columns to `decoded`, which has the `rows` of a batch.
    fn complete(
        &self,
        batch: usize,
        rows: Range<usize>,
        decoded: &RecordBatch,
    ) -> Result<RecordBatch, StorageError> {
        let all = &self.split.file.typed.layout.roots;
        let is_skipped = |root: &usize| self.typed.layout.roots.binary_search(root).is_err();
        let roots: Vec<usize> = all.iter().copied().filter(is_skipped).collect();
        let skipped = self.read_skipped(&roots, batch)?;
        let skipped = skipped.slice(rows.start, rows.len());

        let (mut skipped, mut decoded) = (named_columns(&skipped), named_columns(decoded));
        let columns = all.iter().filter_map(|root| {
            if is_skipped(root) {
                skipped.next()
            } else {
                decoded.next()
            }
        });
        self.assemble(columns.collect(), rows.len())
    }

    /// Reads forward where it can, because a new reader decodes the dictionaries again.
    fn read_skipped(&self, roots: &[usize], batch: usize) -> Result<RecordBatch, StorageError> {
        let mut state = lock(&self.skipped);
        if let Some((_, read)) = state.passed.iter().find(|(number, _)| *number == batch) {
            return Ok(read.clone());
        }

        let (mut reader, mut next) = match state.reader.take() {
            Some((reader, next)) if next <= batch => (reader, next),
            _ => (self.open(roots, batch)?, batch),
        };
        loop {
            let read = reader.next_batch()?.ok_or_else(|| self.split.damaged())?;
            if state.passed.len() == KEPT_BATCHES {
                state.passed.pop_front();
            }
            state.passed.push_back((next, read.clone()));
            next += 1;

            if next > batch {
                state.reader = Some((reader, next));
                return Ok(read);
            }
        }
    }

    /// Opens columns at the start of a batch.
    fn open(&self, roots: &[usize], batch: usize) -> Result<ColumnReader, StorageError> {
        let mask = self.mask(batch * self.batch_rows);
        ColumnReader::open(&self.split, roots, mask, self.batch_rows, &self.bytes_read)
    }

    /// The rows of the range that are not deleted, except for the first `skip` of them.
    fn mask(&self, skip: usize) -> Option<BooleanBuffer> {
        let stored = self.split.stored.len();
        if skip == 0 && self.rows == stored {
            return None;
        }

        let live = self.split.file.deleted.kept(self.split.stored.clone());
        let live = live.slice(self.range.start, self.range.len());
        let first = live.set_indices().nth(skip).unwrap_or(live.len());

        let mut mask = BooleanBufferBuilder::new(stored);
        mask.append_n(self.range.start + first, false);
        mask.append_buffer(&live.slice(first, live.len() - first));
        mask.append_n(stored - self.range.end, false);
        Some(mask.finish())
    }

    fn assemble(
        &self,
        columns: Vec<(FieldRef, ArrayRef)>,
        rows: usize,
    ) -> Result<RecordBatch, StorageError> {
        let (fields, arrays): (Vec<FieldRef>, Vec<ArrayRef>) = columns.into_iter().unzip();
        batch_of(Arc::new(Schema::new(fields)), arrays, rows).map_err(|_| self.split.damaged())
    }
}

fn named_columns(batch: &RecordBatch) -> impl Iterator<Item = (FieldRef, ArrayRef)> {
    let fields = batch.schema_ref().fields().iter().cloned();
    fields.zip(batch.columns().iter().cloned())
}
