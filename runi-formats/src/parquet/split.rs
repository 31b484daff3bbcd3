//! Row groups as the unit of scans: their sizes, and readers for some of their columns and rows.

use super::deleted_rows::DeletedRows;
use super::read::ParquetFile;
use super::verification::{ChunkVerifier, ReliedFields};
use crate::typed::guard::damaged;
use crate::typed::{BatchLayout, guarded};
use arrow::array::RecordBatch;
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use bytes::Bytes;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder, RowSelection,
};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::reader::{ChunkReader, Length};
use runi_io::batches::batch_of;
use runi_io::source::{BlobReader, OpenFile};
use runi_io::{StorageError, library_message};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The maximum size of a batch after decoding.
const BATCH_BYTES: u64 = 16 << 20;

/// The number of bytes to prefetch from a remote store, across all columns.
const READ_AHEAD: u64 = 16 << 20;

/// One row group of a source.
///
/// A *mask* has one bit for each stored row of the row group, including deleted rows.
#[derive(Debug, Clone)]
pub struct ParquetSplit {
    pub(super) file: Arc<ParquetFile>,
    /// The position of the row group in the file.
    pub(super) index: usize,
    /// The positions of its rows in the file.
    pub(super) stored: Range<usize>,
    /// Shared by all splits of a catalog.
    pub(super) relied: Arc<ReliedFields>,
}

impl ParquetSplit {
    /// All row groups of `files`, in order.
    pub(super) fn of_files(files: &[Arc<ParquetFile>], relied: &Arc<ReliedFields>) -> Vec<Self> {
        let mut splits = Vec::new();
        for file in files {
            let mut start = 0_usize;
            for (index, group) in file.metadata.metadata().row_groups().iter().enumerate() {
                let stored = start..start.saturating_add(group.num_rows().max(0) as usize);
                start = stored.end;
                splits.push(Self {
                    file: Arc::clone(file),
                    index,
                    stored,
                    relied: Arc::clone(relied),
                });
            }
        }
        splits
    }

    /// The file name, as in [`SourceChunk::file`](runi_io::rows::SourceChunk::file).
    pub fn file_name(&self) -> &Arc<str> {
        &self.file.typed.display_name
    }

    /// The number of rows that are not deleted.
    pub fn rows(&self) -> usize {
        self.stored.len() - self.file.deleted.count_in(self.stored.clone())
    }

    /// The number of rows including the deleted ones, which is the length of a mask.
    pub fn stored_rows(&self) -> usize {
        self.stored.len()
    }

    /// The mask of the rows that are neither deleted nor `rejected`; `None` means all rows.
    /// `rejected` has positions in the file, from 0.
    pub fn visible_rows(&self, rejected: Option<&DeletedRows>) -> Option<BooleanBuffer> {
        let deleted = &self.file.deleted;
        let live = (self.rows() < self.stored.len()).then(|| deleted.kept(self.stored.clone()));

        let Some(rejected) = rejected.filter(|rows| rows.count_in(self.stored.clone()) > 0) else {
            return live;
        };

        let accepted = rejected.kept(self.stored.clone());
        Some(match live {
            Some(live) => &live & &accepted,
            None => accepted,
        })
    }

    /// Decodes the rows of `mask`, which must exclude the deleted rows, in batches of at most
    /// `max_rows`. The batches have the source's `fields`, by index. A value that does not fit the
    /// type of its field is null. Adds the size of the pages that it reads to `bytes_read`.
    ///
    /// # Errors
    /// When the file cannot be read or is damaged.
    pub fn scan(
        &self,
        fields: &[usize],
        mask: Option<BooleanBuffer>,
        max_rows: usize,
        bytes_read: &Arc<AtomicU64>,
    ) -> Result<SplitBatches, StorageError> {
        let layout = self.file.typed.layout.project(fields)?;
        let batch_rows = self.batch_rows(&layout.roots, max_rows);
        let reader = ColumnReader::open(self, &layout.roots, mask, batch_rows, bytes_read)?;
        Ok(SplitBatches { reader, layout })
    }

    /// The batch size for these top-level columns. Wide rows get smaller batches.
    pub(super) fn batch_rows(&self, roots: &[usize], max_rows: usize) -> usize {
        let bytes = self.decoded_bytes(roots).max(1);
        let fitting = (self.stored.len() as u64).saturating_mul(BATCH_BYTES) / bytes;
        max_rows.min(fitting as usize).max(1)
    }

    /// The approximate size of top-level columns after decoding. A file stores repeated values only
    /// once.
    pub(super) fn decoded_bytes(&self, roots: &[usize]) -> u64 {
        let decoded = |(_, chunk): (usize, &ColumnChunkMetaData)| {
            let texts = chunk.unencoded_byte_array_data_bytes().unwrap_or(0);
            let fixed = chunk.num_values().saturating_mul(8);
            chunk.uncompressed_size().max(texts).max(fixed).max(0) as u64
        };
        self.chunks(roots).map(decoded).fold(0, u64::saturating_add)
    }

    pub(super) fn metadata(&self) -> &RowGroupMetaData {
        self.file.metadata.metadata().row_group(self.index)
    }

    /// The chunks of the top-level columns `roots`, which are ascending, each with its root.
    pub(super) fn chunks<'a>(
        &'a self,
        roots: &'a [usize],
    ) -> impl Iterator<Item = (usize, &'a ColumnChunkMetaData)> {
        let schema = self.file.metadata.parquet_schema();
        let leaves = self
            .metadata()
            .columns()
            .iter()
            .zip(0..schema.num_columns());
        leaves
            .map(|(chunk, leaf)| (schema.get_column_root_idx(leaf), chunk))
            .filter(|(root, _)| roots.binary_search(root).is_ok())
    }

    pub(super) fn damaged(&self) -> StorageError {
        damaged(&self.file.typed.source, self.file_name())
    }

    pub(super) fn wrong_statistics(&self, column: &str) -> StorageError {
        StorageError::BadInput {
            source_name: self.file.typed.source.to_string(),
            file: self.file_name().to_string(),
            message: format!(
                "has wrong statistics for `{column}`; write the file again, or ignore them with \
                 `pushdown=false` in the source or with `runi run --no-pushdown`"
            ),
        }
    }
}

/// The batches of [`ParquetSplit::scan`].
pub struct SplitBatches {
    reader: ColumnReader,
    layout: BatchLayout,
}

impl SplitBatches {
    /// `None` at the end.
    ///
    /// # Errors
    /// When the file cannot be read or is damaged.
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>, StorageError> {
        let read = self.reader.next_batch()?;
        read.map(|read| Ok(self.layout.apply(&read)?.0)).transpose()
    }
}

/// Reads top-level columns of a row group, with their logical types but before any cast.
pub(super) struct ColumnReader {
    split: ParquetSplit,
    /// `None` without columns.
    source: Option<(ParquetRecordBatchReader, ColumnChunks)>,
    verifiers: Vec<ChunkVerifier>,
    batch_rows: usize,
    /// The number of rows that the footer promises, and that were not returned yet.
    remaining: usize,
}

impl ColumnReader {
    /// All batches but the last have exactly `batch_rows` rows.
    pub(super) fn open(
        split: &ParquetSplit,
        roots: &[usize],
        mask: Option<BooleanBuffer>,
        batch_rows: usize,
        bytes_read: &Arc<AtomicU64>,
    ) -> Result<Self, StorageError> {
        let mut opened = Self {
            split: split.clone(),
            source: None,
            verifiers: ChunkVerifier::for_columns(split, roots),
            batch_rows,
            remaining: mask
                .as_ref()
                .map_or(split.stored.len(), BooleanBuffer::count_set_bits),
        };
        if roots.is_empty() || opened.remaining == 0 {
            return Ok(opened);
        }

        let file = &split.file;
        opened.source = Some(guarded(&file.typed.source, split.file_name(), || {
            let chunks = ColumnChunks::open(split, roots, bytes_read)?;

            // With the page index, the reader does not fetch the pages that the mask skips.
            let metadata = file.loaded_page_index().unwrap_or(&file.metadata);
            let projection = ProjectionMask::roots(metadata.parquet_schema(), roots.to_vec());
            let mut builder = ParquetRecordBatchReaderBuilder::new_with_metadata(
                chunks.clone(),
                metadata.clone(),
            )
            .with_row_groups(vec![split.index])
            .with_projection(projection)
            .with_batch_size(batch_rows);
            if let Some(mask) = mask.filter(|_| opened.remaining < split.stored.len()) {
                builder = builder.with_row_selection(RowSelection::from_boolean_buffer(mask));
            }

            let reader = builder.build();
            let reader = reader.map_err(|error| chunks.error(split, &error))?;
            Ok((reader, chunks))
        })?);
        Ok(opened)
    }

    pub(super) fn next_batch(&mut self) -> Result<Option<RecordBatch>, StorageError> {
        let split = &self.split;
        let rows = self.remaining.min(self.batch_rows);
        if rows == 0 {
            return Ok(None);
        }

        let batch = match &mut self.source {
            None => batch_of(Arc::new(Schema::empty()), Vec::new(), rows).ok(),
            Some((reader, chunks)) => guarded(&split.file.typed.source, split.file_name(), || {
                let read = reader.next().transpose();
                read.map_err(|error| chunks.error(split, &error))
            })?,
        };
        let batch = batch.filter(|batch| batch.num_rows() == rows);
        let batch = batch.ok_or_else(|| split.damaged())?;
        for verifier in &self.verifiers {
            verifier.verify(split, &batch)?;
        }

        self.remaining -= rows;
        if self.remaining == 0 {
            self.source = None;
        }
        let rebased = split.file.calendar.rebase(batch);
        let converted = rebased.and_then(|batch| split.file.logical_types.convert(batch));
        converted.map(Some).map_err(|error| match error {
            ArrowError::ExternalError(cause) => StorageError::BadInput {
                source_name: split.file.typed.source.to_string(),
                file: split.file_name().to_string(),
                message: format!("cannot be read: {cause}"),
            },
            _ => split.damaged(),
        })
    }
}

/// The bytes of some columns. Each has a handle of its own, because the decoder alternates between
/// them, and each handle reads ahead.
#[derive(Clone)]
struct ColumnChunks {
    /// Sorted by the offset at which the column starts.
    columns: Arc<[(u64, OpenFile)]>,
    file_bytes: u64,
    bytes_read: Arc<AtomicU64>,
}

impl ColumnChunks {
    fn open(
        split: &ParquetSplit,
        roots: &[usize],
        bytes_read: &Arc<AtomicU64>,
    ) -> Result<Self, StorageError> {
        let part = READ_AHEAD / split.file.typed.layout.roots.len().max(1) as u64;

        let mut columns = Vec::with_capacity(roots.len());
        for (_, chunk) in split.chunks(roots) {
            let (start, length) = chunk.byte_range();
            let range = start..start.saturating_add(length);
            columns.push((start, split.file.file.open_range(range, part)?));
        }
        columns.sort_by_key(|(start, _)| *start);

        Ok(Self {
            columns: columns.into(),
            file_bytes: split.file.file.bytes,
            bytes_read: Arc::clone(bytes_read),
        })
    }

    fn at(&self, offset: u64) -> Result<&OpenFile, ParquetError> {
        let after = self.columns.partition_point(|(start, _)| *start <= offset);
        let column = self.columns.get(after.saturating_sub(1));
        column
            .map(|(_, open)| open)
            .ok_or_else(|| ParquetError::General("a column chunk is missing".to_owned()))
    }

    /// Unless the system or the store has failed, the file is corrupt.
    fn error(
        &self,
        split: &ParquetSplit,
        error: &(dyn std::error::Error + 'static),
    ) -> StorageError {
        let mut handles = self.columns.iter();
        match handles.find_map(|(_, open)| open.read_failure()) {
            Some(failure) => StorageError::io("read", split.file.file.path())(failure),
            None => StorageError::BadInput {
                source_name: split.file.typed.source.to_string(),
                file: split.file_name().to_string(),
                message: format!("cannot be read as Parquet: {}", library_message(error)),
            },
        }
    }
}

impl Length for ColumnChunks {
    fn len(&self) -> u64 {
        self.file_bytes
    }
}

impl ChunkReader for ColumnChunks {
    type T = BlobReader;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        self.at(start)?.get_read(start)
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.bytes_read.fetch_add(length as u64, Relaxed);
        self.at(start)?.get_bytes(start, length)
    }
}
