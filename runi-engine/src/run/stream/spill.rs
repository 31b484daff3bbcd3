//! Keeps held rows in encrypted temporary files, together with the original records that the
//! quarantine needs.

use super::input::{origins, take};
use crate::error::EngineError;
use crate::run::spool;
use arrow::array::{
    ArrayRef, AsArray, BooleanArray, LargeBinaryArray, LargeBinaryBuilder, RecordBatch,
};
use arrow::buffer::Buffer;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use runi_io::rows::{
    CellFailures, RawCell, RawRecords, RowBatch, RowOrigins, SourceChunk, UnpackRecord,
};
use runi_io::sealed::{SealedFile, SpillContent};
use runi_io::source::DecodedBatch;
use runi_io::temp::TempDirectory;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

/// A file is only freed once all of its rows are released, so a new one starts when it holds `1 /
/// FILES` of the spilled bytes. That bounds the count at about a hundred files.
const FILES: u64 = 16;
/// Unless the limit is small, a file gets at least this many bytes.
const LEAST_BYTES: u64 = 4 << 20;

/// The temporary files of one source.
pub(super) struct StreamSpill {
    root: PathBuf,
    /// In bytes.
    limit: u64,
    /// The files, which are owned by their batches. The last one receives the next batch.
    files: Vec<Weak<SealedFile>>,
}

/// A batch on the disk. Its columns are those of the rows, one for each column with failures, one
/// with the [`RecordPosition`]s, and one with the records.
#[derive(Clone)]
pub(super) struct SpilledBatch {
    file: Arc<SealedFile>,
    block: usize,
    schema: SchemaRef,
    /// The columns that have failures.
    failed: Vec<usize>,
    /// See [`SourceChunk`].
    source: Arc<str>,
    name: Arc<str>,
    style: RecordStyle,
}

#[derive(Clone)]
struct RecordStyle {
    unpack: UnpackRecord,
    names_are_data: bool,
    quotes_strings: bool,
}

/// The number, the line and the offset of a record, as [`RawRecords`] returns them.
type RecordPosition = (u64, Option<u64>, Option<(i32, u64)>);

impl StreamSpill {
    pub(super) fn new(root: &Path, limit: u64) -> Self {
        Self {
            root: root.to_owned(),
            limit,
            files: Vec::new(),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files
            .iter()
            .filter_map(Weak::upgrade)
            .map(|file| file.size())
            .sum()
    }

    pub(super) fn write(
        &mut self,
        rows: &RowBatch,
        failures: &[CellFailures],
    ) -> Result<SpilledBatch, EngineError> {
        let origins = origins(rows)?;
        let (chunk, raw) = (&origins.chunk, &origins.chunk.raw);
        let block = encode(&rows.batch, failures, origins)
            .map_err(EngineError::context("cannot write held rows"))?;

        self.files.retain(|file| file.strong_count() > 0);
        let used = self.bytes();
        if used + block.len() as u64 > self.limit {
            return Err(EngineError::HeldFilesFull {
                source_name: chunk.source.to_string(),
                limit: self.limit,
            });
        }

        let full = (used / FILES).max(LEAST_BYTES.min(self.limit / FILES));
        let file = match self
            .files
            .last()
            .and_then(Weak::upgrade)
            .filter(|file| file.size() < full)
        {
            Some(file) => file,
            None => self.create()?,
        };

        Ok(SpilledBatch {
            block: file.append(block)?,
            file,
            schema: rows.batch.schema(),
            failed: failures.iter().map(|failed| failed.column).collect(),
            source: Arc::clone(&chunk.source),
            name: Arc::clone(&chunk.file),
            style: RecordStyle {
                unpack: raw.unpack(),
                names_are_data: raw.names_are_data(),
                quotes_strings: raw.quotes_strings(),
            },
        })
    }

    fn create(&mut self) -> Result<Arc<SealedFile>, EngineError> {
        // The file has no name, so it does not need its directory any longer.
        let directory = TempDirectory::create(&self.root)?;
        let file = SealedFile::create_in(directory.path(), SpillContent::OpenWindows)?;
        let file = Arc::new(file);
        self.files.push(Arc::downgrade(&file));
        Ok(file)
    }
}

fn encode(
    batch: &RecordBatch,
    failures: &[CellFailures],
    origins: &RowOrigins,
) -> Result<Vec<u8>, ArrowError> {
    let raw = &origins.chunk.raw;
    let mut positions = LargeBinaryBuilder::new();
    let mut records = LargeBinaryBuilder::new();
    for at in (0..batch.num_rows()).map(|row| origins.record(row)) {
        let position: RecordPosition = (raw.number(at), raw.line(at), raw.offset(at));
        serde_json::to_writer(&mut positions, &position).map_err(std::io::Error::from)?;
        positions.append_value([]);
        records.append_value(raw.pack(at));
    }

    let failures = failures
        .iter()
        .map(|failed| Arc::new(BooleanArray::new(failed.rows.clone(), None)) as ArrayRef);
    let columns = batch
        .columns()
        .iter()
        .cloned()
        .chain(failures)
        .chain([positions, records].map(|mut all| Arc::new(all.finish()) as ArrayRef));
    let all = RecordBatch::try_from_iter(
        columns
            .enumerate()
            .map(|(at, column)| (at.to_string(), column)),
    )?;

    // Each record repeats the values of its row, and often the names of its columns.
    Ok(zstd::bulk::compress(
        &spool::encode(&all, &all.schema())?,
        1,
    )?)
}

impl SpilledBatch {
    /// Reads the rows with these indices.
    pub(super) fn take(&self, indices: Vec<u32>) -> Result<DecodedBatch, EngineError> {
        let (rows, failures) = self
            .read()
            .map_err(EngineError::context("cannot read held rows"))?;
        take(&rows, &failures, indices)
    }

    fn read(&self) -> Result<(RowBatch, Vec<CellFailures>), ArrowError> {
        let block = self.file.read(self.block).map_err(std::io::Error::from)?;
        let block = block.unwrap_or_default();
        let all = spool::decode(&zstd::decode_all(block.as_slice())?)?;
        let mut columns = all.columns().iter();
        let batch = RecordBatch::try_new(
            Arc::clone(&self.schema),
            columns
                .by_ref()
                .take(self.schema.fields().len())
                .cloned()
                .collect(),
        )?;

        let failures = self.failed.iter().zip(columns.by_ref());
        let failures = failures
            .map(|(column, rows)| CellFailures {
                column: *column,
                rows: rows.as_boolean().values().clone(),
            })
            .collect();

        let (positions, records) = columns
            .next()
            .zip(columns.next())
            .ok_or_else(|| ArrowError::IpcError("the records are missing".to_owned()))?;
        let raw = Box::new(SpilledRecords {
            positions: positions.as_binary().clone(),
            packed: records.as_binary().clone(),
            style: self.style.clone(),
        });

        Ok((
            RowBatch::from_chunk(
                batch,
                SourceChunk {
                    source: Arc::clone(&self.source),
                    file: Arc::clone(&self.name),
                    raw,
                },
            ),
            failures,
        ))
    }
}

struct SpilledRecords {
    positions: LargeBinaryArray,
    packed: LargeBinaryArray,
    style: RecordStyle,
}

impl fmt::Debug for SpilledRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records").finish_non_exhaustive()
    }
}

impl SpilledRecords {
    fn position(&self, row: usize) -> RecordPosition {
        // This process has written the text, and the encryption shows that it is unchanged.
        serde_json::from_slice(self.positions.value(row)).unwrap_or_default()
    }
}

impl RawRecords for SpilledRecords {
    fn cells(&self, row: usize) -> Vec<RawCell> {
        (self.style.unpack)(self.packed.value(row))
    }

    fn number(&self, row: usize) -> u64 {
        self.position(row).0
    }

    fn line(&self, row: usize) -> Option<u64> {
        self.position(row).1
    }

    fn offset(&self, row: usize) -> Option<(i32, u64)> {
        self.position(row).2
    }

    fn names_are_data(&self) -> bool {
        self.style.names_are_data
    }

    fn quotes_strings(&self) -> bool {
        self.style.quotes_strings
    }

    fn buffers(&self) -> Vec<Buffer> {
        vec![
            self.positions.values().clone(),
            self.packed.values().clone(),
        ]
    }
}
