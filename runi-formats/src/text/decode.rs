//! Converts a piece of text to batches, one after another.

use super::frame::RecordSpan;
use super::{MAX_RAW, RecordRejection, SpecialBytes, TextFile, TextFormat, TextPiece};
use crate::convert::{ColumnCells, build};
use crate::path_columns::ConstantColumn;
use crate::shapes::{file_cells, notation};
use arrow::buffer::Buffer;
use memchr::{memchr, memchr_iter};
use runi_io::StorageError;
use runi_io::batches::batch_of;
use runi_io::cell::CellSpan;
use runi_io::rows::{
    CellFailures, MalformedRecord, RawCell, RawRecords, RowBatch, SourceChunk, UnpackRecord,
};
use runi_io::source::{DecodedBatch, SchemaDrift, SourcePiece, even_batch_rows};
use std::borrow::Cow;
use std::sync::Arc;

/// Decodes a piece batch by batch.
pub(super) struct TextBatches<F> {
    piece: Arc<TextPiece<F>>,
    /// The first record of the next batch.
    next: usize,
    /// Determined together with the first batch.
    checked: Option<TextValidity>,
    /// The cells of a batch, row by row.
    cells: Vec<CellSpan>,
}

#[derive(Clone, Copy)]
struct TextValidity {
    /// Whether the whole piece is UTF-8 without NUL bytes, or the format checks this.
    is_text: bool,
    marks: SpecialBytes,
}

impl<F: TextFormat> TextBatches<F> {
    pub(super) fn new(piece: TextPiece<F>) -> Self {
        Self {
            piece: Arc::new(piece),
            next: 0,
            checked: None,
            cells: Vec::new(),
        }
    }

    fn check(&mut self) -> TextValidity {
        let piece = &self.piece;
        *self
            .checked
            .get_or_insert_with(|| match piece.file.format.is_binary() {
                true => TextValidity {
                    is_text: true,
                    marks: SpecialBytes::default(),
                },
                false => TextValidity {
                    is_text: is_text(&piece.data),
                    marks: SpecialBytes {
                        quotes: piece.quotes,
                        returns: has_bare_return(&piece.data),
                    },
                },
            })
    }
}

impl<F: TextFormat> SourcePiece for TextBatches<F> {
    fn seq(&self) -> u64 {
        self.piece.seq
    }

    fn next_batch(&mut self) -> Result<Option<DecodedBatch>, StorageError> {
        let TextValidity {
            is_text: all_text,
            marks,
        } = self.check();
        let (piece, cells, first) = (&self.piece, &mut self.cells, self.next);
        let width = piece.shared.schema.fields().len();
        let size = even_batch_rows(piece.records.len(), piece.shared.batch_rows);
        let spans = piece
            .records
            .get(first..(first + size).min(piece.records.len()))
            .unwrap_or_default();
        if spans.is_empty() {
            return Ok(None);
        }

        self.next += spans.len();
        cells.clear();
        cells.reserve(spans.len() * width);
        let mut broken = piece
            .broken
            .get(piece.broken.partition_point(|broken| broken.record < first)..)
            .unwrap_or_default()
            .iter()
            .peekable();

        let (mut malformed, mut rejected) = (Vec::new(), Vec::new());
        for (record, span) in (first..).zip(spans) {
            let rejection = match broken.next_if(|broken| broken.record == record) {
                Some(broken) => broken.reason.to_owned().into(),
                None if all_text || is_text(span.slice(&piece.data)) => {
                    match piece.file.format.split(&piece.data, *span, marks, cells) {
                        Ok(()) => continue,
                        Err(rejection) => rejection,
                    }
                }
                None if memchr(0, span.slice(&piece.data)).is_some() => {
                    "contains a NUL byte".to_owned().into()
                }
                None => piece.file.file.invalid_text().into(),
            };
            match rejection {
                RecordRejection::Malformed(reason) => {
                    malformed.push(piece.malformed(record, reason))
                }
                RecordRejection::Drift { contract, drift } => {
                    return Err(piece.drift_error(record, contract, &drift));
                }
            }
            rejected.push(record as u32);
            cells.truncate((record + 1 - first - rejected.len()) * width);
        }

        let (rows, failures) = piece.batch(first, spans.len(), &rejected, cells)?;
        Ok(Some(DecodedBatch {
            rows,
            failures,
            malformed,
            records: spans.len() as u64,
        }))
    }
}

fn is_text(record: &[u8]) -> bool {
    memchr(0, record).is_none() && simdutf8::basic::from_utf8(record).is_ok()
}

/// Whether a carriage return is not part of a line end.
fn has_bare_return(data: &[u8]) -> bool {
    memchr_iter(b'\r', data).any(|at| !matches!(data.get(at + 1), None | Some(b'\n' | b'\r')))
}

impl<F: TextFormat> TextPiece<F> {
    /// Builds a batch of the records from `first`. `cells` does not contain the `malformed` ones.
    fn batch(
        self: &Arc<Self>,
        first: usize,
        records: usize,
        malformed: &[u32],
        cells: &[CellSpan],
    ) -> Result<(RowBatch, Vec<CellFailures>), StorageError> {
        let schema = &self.shared.schema;
        let rows = records - malformed.len();
        let data = Buffer::from(self.data.clone());
        let quote = self.file.format.quote();

        let mut arrays = Vec::with_capacity(schema.fields().len());
        let mut failures = Vec::new();
        for (column, field) in schema.fields().iter().enumerate() {
            let cells = ColumnCells {
                data: &data,
                cells,
                width: schema.fields().len(),
                column,
                rows,
                quote,
            };
            let built = match (
                self.file.in_path.get(field.name()),
                self.file.file.notation(),
            ) {
                (None, Some(own)) => notation::build(own, field.data_type(), &cells)?,
                (Some(text), _) => {
                    ConstantColumn::new(field.data_type(), text.as_deref())?.repeat(rows)?
                }
                (None, None) => build(field.data_type(), &cells)?,
            };
            arrays.push(built.array);
            failures.extend(built.failures.map(|rows| CellFailures { column, rows }));
        }

        let batch = batch_of(Arc::clone(schema), arrays, rows).map_err(StorageError::context(
            format!("cannot build a batch of source `{}`", self.shared.source),
        ))?;
        let valid_records = (!malformed.is_empty()).then(|| {
            let mut malformed = malformed.iter().copied().peekable();
            (first as u32..(first + records) as u32)
                .filter(|record| malformed.next_if_eq(record).is_none())
                .collect()
        });

        let raw = TextRecords {
            piece: Arc::clone(self),
            first,
            valid_records,
        };
        let chunk = SourceChunk {
            source: Arc::clone(&self.shared.source),
            file: Arc::clone(&self.file.file.name),
            raw: Box::new(raw),
        };
        Ok((RowBatch::from_chunk(batch, chunk), failures))
    }

    fn span(&self, record: usize) -> RecordSpan {
        self.records
            .get(record)
            .copied()
            .unwrap_or(RecordSpan { start: 0, end: 0 })
    }

    fn number_of(&self, record: usize) -> u64 {
        self.records_before + record as u64 + 1
    }

    /// `None` if the records have no lines.
    fn known_line(&self, record: usize) -> Option<u64> {
        let has_lines = !self.file.format.is_binary() && !self.file.file.is_document();
        has_lines.then(|| {
            self.lines_before
                + self
                    .lines
                    .before(&self.data, self.span(record).start as usize)
                + 1
        })
    }

    fn drift_error(&self, record: usize, contract: String, drift: &SchemaDrift) -> StorageError {
        let location = self.known_line(record).map_or_else(
            || format!("record {}", self.number_of(record)),
            |line| format!("line {line}"),
        );
        let details = format!("in {location} of `{}`, {drift}", self.file.file.name);
        StorageError::Drift {
            source_name: self.shared.source.to_string(),
            contract,
            details,
        }
    }

    fn malformed(&self, record: usize, error: String) -> MalformedRecord {
        let bytes = self.span(record).slice(&self.data);
        let cells = |record| {
            self.file
                .format
                .raw(record)
                .into_iter()
                .map(|cell| cell.text.unwrap_or_default())
                .collect::<Vec<_>>()
        };
        let text = if self.file.format.is_binary() {
            Cow::Owned(cells(bytes).join(",").into_bytes())
        } else {
            Cow::Borrowed(bytes)
        };
        let start = text.get(..text.len().min(MAX_RAW)).unwrap_or_default();
        MalformedRecord {
            file: Arc::clone(&self.file.file.name),
            number: self.number_of(record),
            line: self.known_line(record),
            raw: String::from_utf8_lossy(start).into_owned(),
            error,
        }
    }
}

/// The records of one batch. They are split again only if their original cells are needed.
#[derive(Debug)]
struct TextRecords<F> {
    piece: Arc<TextPiece<F>>,
    /// The record of the piece that is row 0, if no record was malformed.
    first: usize,
    /// Otherwise, the record of the piece for each row.
    valid_records: Option<Vec<u32>>,
}

impl<F> TextRecords<F> {
    fn record(&self, row: usize) -> usize {
        match &self.valid_records {
            None => self.first + row,
            Some(valid_records) => valid_records
                .get(row)
                .map_or(usize::MAX, |record| *record as usize),
        }
    }
}

impl<F: TextFormat> TextFile<F> {
    fn cells(&self, record: &[u8]) -> Vec<RawCell> {
        let mut cells = self.format.raw(record);
        cells.extend(file_cells(&self.file, &self.in_path));
        cells
    }
}

impl<F: TextFormat> RawRecords for TextRecords<F> {
    fn cells(&self, row: usize) -> Vec<RawCell> {
        self.piece.file.cells(&self.pack(row))
    }

    fn pack(&self, row: usize) -> Cow<'_, [u8]> {
        self.piece
            .span(self.record(row))
            .slice(&self.piece.data)
            .into()
    }

    fn unpack(&self) -> UnpackRecord {
        let file = Arc::clone(&self.piece.file);
        Arc::new(move |record| file.cells(record))
    }

    fn number(&self, row: usize) -> u64 {
        self.piece.number_of(self.record(row))
    }

    fn line(&self, row: usize) -> Option<u64> {
        self.piece.known_line(self.record(row))
    }

    fn names_are_data(&self) -> bool {
        self.piece.file.format.names_are_data()
    }

    fn quotes_strings(&self) -> bool {
        self.piece.file.format.quotes_strings()
    }

    fn buffers(&self) -> Vec<Buffer> {
        vec![Buffer::from(self.piece.data.clone())]
    }
}
