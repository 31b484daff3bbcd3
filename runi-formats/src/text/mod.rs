//! Reads text files in order, splits them into pieces of whole records, and decodes the pieces.
//!
//! Only one worker at a time can split a file into pieces. The expensive work for each cell starts
//! in [`TextFormat::split`] and runs in parallel.

mod decode;
mod frame;
mod input;
mod lines;
mod splits;

pub use frame::RecordSpan;
pub(crate) use frame::{Framing, Quoting};
pub(crate) use input::open_decompressed;
#[cfg(feature = "xlsx")]
pub(crate) use input::read_decompressed;
pub use input::{decompressed, open_converted};
pub(crate) use splits::SplittableFormat;

use crate::detect::explain;
use crate::path_columns::PathValues;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use bytes::Bytes;
use decode::TextBatches;
use frame::{BrokenRecord, Framer};
use input::TextInput;
use lines::LineCounts;
use runi_io::StorageError;
use runi_io::cell::CellSpan;
use runi_io::digests::version_digest;
use runi_io::rows::RawCell;
use runi_io::source::{
    DataFile, InputFile, OpenSource, ReadOptions, SchemaDrift, SourcePiece, SourceReader,
    SourceSpec,
};
use runi_model::lock;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// Bytes that occur in a piece. Without them, its records are easier to split.
#[derive(Debug, Clone, Copy, Default)]
pub struct SpecialBytes {
    pub(crate) quotes: bool,
    /// Carriage returns that are not part of a line end.
    pub(crate) returns: bool,
}

/// Why a record is not a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordRejection {
    /// A phrase that continues "the record …".
    Malformed(String),
    /// The contract does not allow the columns of the record, so the run fails.
    Drift {
        contract: String,
        drift: SchemaDrift,
    },
}

impl From<String> for RecordRejection {
    fn from(reason: String) -> Self {
        Self::Malformed(reason)
    }
}

/// The format of the records of one file.
pub trait TextFormat: fmt::Debug + Send + Sync + 'static {
    /// Appends one cell for each field of the schema.
    fn split(
        &self,
        data: &[u8],
        span: RecordSpan,
        marks: SpecialBytes,
        cells: &mut Vec<CellSpan>,
    ) -> Result<(), RecordRejection>;

    /// The original cells of a record.
    fn raw(&self, record: &[u8]) -> Vec<RawCell>;

    /// Whether the names of unknown columns may be data.
    fn names_are_data(&self) -> bool {
        false
    }

    /// Whether records are binary. They then have no line numbers, and [`TextFormat::split`]
    /// validates their strings.
    fn is_binary(&self) -> bool {
        false
    }

    fn quote(&self) -> u8 {
        b'"'
    }

    /// Whether strings are quoted to distinguish them from other types, as in JSON.
    fn quotes_strings(&self) -> bool {
        false
    }

    /// The drift that was found while records were split.
    fn late_drift(&self) -> Vec<SchemaDrift> {
        Vec::new()
    }
}

#[derive(Debug)]
pub(crate) struct TextFile<F> {
    pub(crate) file: DataFile,
    pub(crate) format: F,
    /// Whether the first record contains the column names.
    pub(crate) has_header: bool,
    /// Whether an empty line is a row, because the file has only one column.
    pub(crate) has_one_column: bool,
    /// The fields that are in the path of the file, and not in its records.
    pub(crate) in_path: PathValues,
}

/// Data that all pieces of a source share.
#[derive(Debug)]
struct SharedTextState {
    source: Arc<str>,
    schema: SchemaRef,
    batch_rows: usize,
}

/// Splits the files of a source into pieces.
pub(crate) struct TextReader<F> {
    files: Vec<Arc<TextFile<F>>>,
    framing: Framing,
    chunk_bytes: usize,
    shared: Arc<SharedTextState>,
    /// The stored bytes that were read so far.
    done: Arc<AtomicU64>,
    /// The stored size of all files.
    total: u64,
    state: Mutex<TextReadState<F>>,
    pub(crate) has_unique_keys: bool,
    pub(crate) omitted_fields: Vec<String>,
    /// See [`CopyColumns::is_narrowed`](crate::pgcopy::CopyColumns::is_narrowed).
    pub(crate) is_narrowed: bool,
}

struct TextReadState<F> {
    next_file: usize,
    next_seq: u64,
    current: Option<FileCursor<F>>,
    finished: Vec<InputFile>,
}

/// The file that is being split.
struct FileCursor<F> {
    shared: Arc<SharedTextState>,
    file: Arc<TextFile<F>>,
    input: TextInput,
    /// The position of `input` in the text.
    offset: u64,
    chunk_bytes: usize,
    framer: Framer,
    /// The start of a record that is not complete yet.
    incomplete: Vec<u8>,
    at_start: bool,
    /// Whether the next record contains the column names.
    at_header: bool,
    /// The number of records in the previous pieces.
    records: u64,
    /// The number of line ends in the previous pieces.
    lines: u64,
}

/// A piece of whole records of one file.
#[derive(Debug)]
struct TextPiece<F> {
    shared: Arc<SharedTextState>,
    file: Arc<TextFile<F>>,
    seq: u64,
    data: Bytes,
    records: Vec<RecordSpan>,
    broken: Vec<BrokenRecord>,
    quotes: bool,
    /// The number of records in the file before this piece.
    records_before: u64,
    /// The number of line ends in the file before `data`.
    lines_before: u64,
    lines: LineCounts,
}

impl<F: TextFormat> TextReader<F> {
    pub(crate) fn new(
        source: &str,
        schema: SchemaRef,
        files: Vec<TextFile<F>>,
        framing: Framing,
        options: &ReadOptions,
    ) -> Self {
        let shared = SharedTextState {
            source: source.into(),
            batch_rows: options.rows_for(&schema),
            schema,
        };

        Self {
            total: files.iter().map(|file| file.file.bytes).sum(),
            files: files.into_iter().map(Arc::new).collect(),
            framing,
            // A cell must be shorter than 256 MiB (see `CellSpan`).
            chunk_bytes: options.chunk_bytes.clamp(1, 64 << 20),
            shared: Arc::new(shared),
            done: Arc::new(AtomicU64::new(0)),
            state: Mutex::new(TextReadState {
                next_file: 0,
                next_seq: 0,
                current: None,
                finished: Vec::new(),
            }),
            has_unique_keys: false,
            omitted_fields: Vec::new(),
            is_narrowed: false,
        }
    }

    pub(crate) fn into_source(self, drift: Vec<SchemaDrift>) -> OpenSource {
        OpenSource {
            schema: Arc::clone(&self.shared.schema),
            drift,
            rows: None,
            reader: Box::new(self),
        }
    }

    fn open_next(
        &self,
        state: &mut TextReadState<F>,
    ) -> Result<Option<FileCursor<F>>, StorageError> {
        let Some(file) = self.files.get(state.next_file) else {
            return Ok(None);
        };
        state.next_file += 1;
        self.open_file(file, &self.done).map(Some)
    }

    /// Adds the number of stored bytes to `done` while they are read.
    fn open_file(
        &self,
        file: &Arc<TextFile<F>>,
        done: &Arc<AtomicU64>,
    ) -> Result<FileCursor<F>, StorageError> {
        let input = TextInput::open(&self.shared.source, &file.file, done)?;
        let framer = Framer::new(self.framing);
        Ok(FileCursor {
            shared: Arc::clone(&self.shared),
            input,
            offset: 0,
            chunk_bytes: self.chunk_bytes,
            framer: if file.has_one_column {
                framer.with_empty_lines(file.has_header)
            } else {
                framer
            },
            incomplete: Vec::new(),
            at_start: true,
            at_header: file.has_header,
            records: 0,
            lines: file.file.shape().map_or(0, |shape| shape.skip.into()),
            file: Arc::clone(file),
        })
    }
}

impl<F: TextFormat> FileCursor<F> {
    /// The next piece of the file, and whether this is the end of the file.
    fn next_piece(&mut self, seq: u64) -> Result<(Option<TextPiece<F>>, bool), StorageError> {
        let mut data = std::mem::take(&mut self.incomplete);
        loop {
            // For a record that is longer than a piece, double the data each time. This keeps the
            // total time linear.
            let wanted = self.chunk_bytes.max(data.len());
            let appended = self.input.append(&mut data, wanted)?;
            self.offset += appended as u64;
            let eof = appended < wanted;
            let from = if self.at_start {
                bom(&data, eof)
            } else {
                Some(0)
            };
            let Some(from) = from else { continue };
            let mut framed = self.framer.frame(&data, from, eof);
            if framed.consumed == 0 && !eof {
                continue;
            }

            self.at_start = false;
            let lines_before = self.lines;
            self.lines += framed.lines;
            if self.at_header && !framed.records.is_empty() {
                self.at_header = false;
                framed.records.remove(0);
                framed.broken.retain_mut(|broken| {
                    let is_row = broken.record > 0;
                    broken.record = broken.record.saturating_sub(1);
                    is_row
                });
            }

            let records_before = self.records;
            self.records += framed.records.len() as u64;
            let rest = data.get(framed.consumed..).unwrap_or_default();
            let mut incomplete = Vec::with_capacity(if eof {
                0
            } else {
                rest.len() + self.chunk_bytes
            });
            incomplete.extend_from_slice(rest);

            if framed.records.is_empty() && !eof {
                data = incomplete;
                continue;
            }

            self.incomplete = incomplete;
            data.truncate(framed.consumed);
            let piece = (!framed.records.is_empty()).then(|| TextPiece {
                shared: Arc::clone(&self.shared),
                file: Arc::clone(&self.file),
                seq,
                data: Bytes::from(data),
                records: framed.records,
                broken: framed.broken,
                quotes: framed.quotes,
                records_before,
                lines_before,
                lines: LineCounts::default(),
            });
            return Ok((piece, eof));
        }
    }
}

/// The length of the byte order mark. `None` if more bytes are needed to detect it.
fn bom(data: &[u8], eof: bool) -> Option<usize> {
    const BOM: &[u8] = b"\xEF\xBB\xBF";
    if data.starts_with(BOM) {
        return Some(BOM.len());
    }
    (eof || data.len() >= BOM.len() || !BOM.starts_with(data)).then_some(0)
}

impl<F: TextFormat> SourceReader for TextReader<F> {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        let mut state = lock(&self.state);
        loop {
            if state.current.is_none() {
                state.current = self.open_next(&mut state)?;
            }
            let Some(mut current) = state.current.take() else {
                return Ok(None);
            };
            let (piece, ended) = current.next_piece(state.next_seq)?;
            if ended {
                state.finished.push(current.input.close(current.records)?);
            } else {
                state.current = Some(current);
            }
            if let Some(piece) = piece {
                state.next_seq += 1;
                return Ok(Some(Box::new(TextBatches::new(piece))));
            }
        }
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        self.check_unchanged()?;

        let mut files = lock(&self.state).finished.clone();
        if self.is_narrowed {
            for file in &mut files {
                file.digest = version_digest(blake3::hash(file.digest.as_bytes()));
            }
        }
        Ok(files)
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        self.files
            .iter()
            .try_for_each(|file| file.file.check_unchanged(&self.shared.source))
    }

    fn late_drift(&self) -> Vec<SchemaDrift> {
        let several = self.files.len() > 1;
        let drift_of = |file: &Arc<TextFile<F>>| {
            let name = Arc::clone(&file.file.name);
            file.format
                .late_drift()
                .into_iter()
                .map(move |drift| drift.in_file(several, &name))
        };
        self.files.iter().flat_map(drift_of).collect()
    }

    fn progress(&self) -> (u64, u64) {
        (
            self.done.load(Ordering::Relaxed).min(self.total),
            self.total,
        )
    }

    fn has_unique_keys(&self) -> bool {
        self.has_unique_keys
    }

    fn omitted_fields(&self) -> &[String] {
        &self.omitted_fields
    }
}

/// The first records of a file. They determine its columns.
#[derive(Debug, Default)]
pub struct FileHead {
    pub data: Vec<u8>,
    pub records: Vec<RecordSpan>,
    /// Why the first record is malformed. `None` if it is valid.
    pub(crate) broken: Option<&'static str>,
}

/// Reads the first `wanted` records of a file, or fewer if they are larger than 1 MiB in total.
///
/// # Errors
/// When the file cannot be read or decompressed, or has another format.
pub(crate) fn head(
    spec: &SourceSpec<'_>,
    file: &DataFile,
    framing: Framing,
    wanted: usize,
) -> Result<FileHead, StorageError> {
    const STEP: usize = 1 << 16;
    const ENOUGH: usize = 1 << 20;

    let mut input = TextInput::open(&spec.name.into(), file, &Arc::new(AtomicU64::new(0)))?;
    let mut data = Vec::new();
    loop {
        let step = STEP.max(data.len());
        let eof = input.append(&mut data, step)? < step;
        if let Some(problem) = explain(spec, file.compression, &data) {
            return Err(spec.bad_input(&file.name, problem));
        }

        let from = bom(&data, eof).unwrap_or(0);
        let framed = Framer::new(framing).frame(&data, from, eof);
        if eof
            || framed.records.len() >= wanted
            || (!framed.records.is_empty() && data.len() >= ENOUGH)
        {
            let broken = framed
                .broken
                .first()
                .filter(|broken| broken.record == 0)
                .map(|broken| broken.reason);
            let mut records = framed.records;
            records.truncate(wanted);
            return Ok(FileHead {
                data,
                records,
                broken,
            });
        }
    }
}

/// The schema of columns that have neither types nor a contract.
pub(crate) fn text_schema(names: &[String]) -> SchemaRef {
    Arc::new(Schema::new(
        names
            .iter()
            .map(|name| Field::new(name, DataType::Utf8View, true))
            .collect::<Vec<_>>(),
    ))
}

/// The maximum number of bytes that are stored of a malformed record.
pub const MAX_RAW: usize = 64 << 10;
