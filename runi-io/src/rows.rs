//! Batches with row provenance: the source record that each row came from.
//!
//! Only the quarantine needs provenance, so it costs one `Arc` per batch until a row is
//! quarantined.

use crate::batches::{batch_of, buffers};
use crate::error::StorageError;
use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt32Array};
use arrow::buffer::{BooleanBuffer, Buffer};
use arrow::compute::{FilterBuilder, take_record_batch};
use arrow::error::ArrowError;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// The marker column for rows that a sink should delete. It is not written to the output.
pub const DELETED: &str = "$deleted";

/// One cell of a record, before any conversion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RawCell {
    /// The column name in the source.
    pub column: String,
    /// The original text; for typed formats, the value as text. `None` is null.
    pub text: Option<String>,
    /// Whether the text is a JSON number, boolean, list or object and must not be quoted.
    pub json: bool,
}

/// Returns the cells of a record that [`RawRecords::pack`] has written.
pub type UnpackRecord = Arc<dyn Fn(&[u8]) -> Vec<RawCell> + Send + Sync>;

/// The original records of a chunk. Only quarantined rows need their cells, so this may be slow.
pub trait RawRecords: Send + Sync + fmt::Debug {
    /// Reads the cells that the scenario itself does not need. Without it, they are missing from
    /// [`Self::cells`].
    ///
    /// # Errors
    /// When the file cannot be read.
    fn fetch(&self) -> Result<(), StorageError> {
        Ok(())
    }
    /// Whether the records are still available. Otherwise only their numbers are known.
    fn has_cells(&self) -> bool {
        true
    }
    /// The cells of record `row` (from 0) of the chunk, in the order of the source.
    fn cells(&self, row: usize) -> Vec<RawCell>;
    /// Serializes a record for a spill file. Text formats return the record as it is, to avoid
    /// splitting it.
    fn pack(&self, row: usize) -> Cow<'_, [u8]> {
        serde_json::to_vec(&self.cells(row))
            .unwrap_or_default()
            .into()
    }
    /// Returns the inverse of [`pack`](Self::pack). The function must not keep the records alive.
    fn unpack(&self) -> UnpackRecord {
        Arc::new(|packed| serde_json::from_slice(packed).unwrap_or_default())
    }
    /// The number of the record in its file, from 1, not counting the header.
    fn number(&self, row: usize) -> u64;
    /// The line where the record starts, from 1. `None` for binary formats.
    fn line(&self, row: usize) -> Option<u64>;
    /// The partition and the offset of the record, if it comes from a
    /// [`LogConnection`](crate::source::LogConnection).
    fn offset(&self, _row: usize) -> Option<(i32, u64)> {
        None
    }
    /// Whether unknown column names may contain data: keys of a single JSON object, or cells of a
    /// first record that was read as a header.
    fn names_are_data(&self) -> bool {
        false
    }
    /// Whether the format quotes strings to distinguish them from other types, as JSON does.
    fn quotes_strings(&self) -> bool {
        false
    }
    /// The buffers that these records keep alive, for memory accounting.
    fn buffers(&self) -> Vec<Buffer> {
        Vec::new()
    }
}

/// A part of one source file, decoded as one batch.
#[derive(Debug)]
pub struct SourceChunk {
    /// The view name of the source.
    pub source: Arc<str>,
    /// Relative to the workspace if the file is inside it.
    pub file: Arc<str>,
    pub raw: Box<dyn RawRecords>,
}

/// Maps the rows of a batch to the records of a chunk.
#[derive(Debug, Clone)]
pub struct RowOrigins {
    pub chunk: Arc<SourceChunk>,
    /// Row `i` of the batch is record `index[i]` of the chunk. `None`: row `i` is record `i`.
    pub index: Option<UInt32Array>,
}

impl RowOrigins {
    /// The index of the record in the chunk for a row of the batch.
    #[must_use]
    pub fn record(&self, row: usize) -> usize {
        self.index
            .as_ref()
            .map_or(row, |index| index.value(row) as usize)
    }

    /// The origins of some rows of the batch.
    pub fn take(&self, rows: &UInt32Array) -> Self {
        Self {
            chunk: Arc::clone(&self.chunk),
            index: Some(
                rows.values()
                    .iter()
                    .map(|row| self.record(*row as usize) as u32)
                    .collect(),
            ),
        }
    }
}

/// A record batch with the provenance of its rows.
#[derive(Debug, Clone)]
pub struct RowBatch {
    pub batch: RecordBatch,
    /// The provenance of the rows. `None` after a set-level step.
    pub origin: Option<RowOrigins>,
}

impl RowBatch {
    /// All rows of a chunk.
    #[must_use]
    pub fn from_chunk(batch: RecordBatch, chunk: SourceChunk) -> Self {
        Self {
            batch,
            origin: Some(RowOrigins {
                chunk: Arc::new(chunk),
                index: None,
            }),
        }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.batch.num_rows()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The buffers of the rows and of their original records.
    pub fn buffers(&self) -> Vec<Buffer> {
        let mut all = buffers(&self.batch);
        all.extend(
            self.origin
                .iter()
                .flat_map(|origin| origin.chunk.raw.buffers()),
        );
        all
    }

    /// Replaces the columns. The batch must have the same rows.
    #[must_use]
    pub fn with_batch(&self, batch: RecordBatch) -> Self {
        debug_assert_eq!(batch.num_rows(), self.len());
        Self {
            batch,
            origin: self.origin.clone(),
        }
    }

    /// Keeps the rows whose bit is set.
    ///
    /// # Errors
    /// When the length of `keep` differs from the number of rows.
    pub fn filter(&self, keep: &BooleanBuffer) -> Result<Self, ArrowError> {
        if keep.count_set_bits() == self.len() {
            return Ok(self.clone());
        }

        let mask = BooleanArray::new(keep.clone(), None);
        let filter = FilterBuilder::new(&mask).optimize().build();
        // Columns that were not decoded are null, and need no copy.
        let filter_column = |column: &ArrayRef| {
            if column.null_count() == keep.len() {
                Ok(column.slice(0, filter.count()))
            } else {
                filter.filter(column)
            }
        };
        let columns = self.batch.columns().iter().map(filter_column);
        let columns = columns.collect::<Result<_, _>>()?;
        let batch = batch_of(self.batch.schema(), columns, filter.count())?;

        let origin = self.origin.as_ref().map(|origin| RowOrigins {
            chunk: Arc::clone(&origin.chunk),
            index: Some(
                keep.set_indices()
                    .map(|row| origin.record(row) as u32)
                    .collect(),
            ),
        });
        Ok(Self { batch, origin })
    }

    /// Selects rows by index.
    ///
    /// # Errors
    /// When an index is out of bounds.
    pub fn take(&self, indices: &UInt32Array) -> Result<Self, ArrowError> {
        let batch = take_record_batch(&self.batch, indices)?;
        Ok(Self {
            batch,
            origin: self.origin.as_ref().map(|origin| origin.take(indices)),
        })
    }
}

/// The cells of one column that could not be parsed as the type of their field. They are null in
/// the batch.
#[derive(Debug, Clone)]
pub struct CellFailures {
    /// The index of the column in the batch.
    pub column: usize,
    /// One bit per row.
    pub rows: BooleanBuffer,
}

/// A record that could not be split into cells or parsed as JSON. It is in no batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MalformedRecord {
    pub file: Arc<str>,
    /// The number of the record in its file, from 1.
    pub number: u64,
    /// The line where the record starts, from 1. `None` for table rows.
    pub line: Option<u64>,
    /// At most the first 64 KiB. Bytes that are not UTF-8 are replaced.
    pub raw: String,
    /// A phrase that continues "the record …", such as "has 3 cells, expected 5". Anything after a
    /// colon may reveal the record's content.
    pub error: String,
}

impl MalformedRecord {
    /// The error without the details that quote or locate the record's content.
    #[must_use]
    pub fn error_without_data(&self) -> &str {
        self.error
            .split_once(':')
            .map_or(&self.error, |(error, _)| error)
    }
}
