//! Builds batches of messages, and keeps those that cannot be read for the quarantine.

use super::envelope::{EnvelopePart, as_csv};
use super::fetched::{FetchedMessage, FetchedMessages};
use super::{MessageDecoder, text};
use arrow::buffer::Buffer;
use runi_formats::convert::{ColumnCells, build};
use runi_formats::text::{MAX_RAW, RecordRejection, RecordSpan, SpecialBytes};
use runi_io::StorageError;
use runi_io::batches::batch_of;
use runi_io::cell::{CellKind, CellSpan};
use runi_io::rows::{CellFailures, MalformedRecord, RawCell, RawRecords, RowBatch, SourceChunk};
use runi_io::source::{DecodedBatch, SourcePiece};
use runi_model::ir::MessageFormat;
use std::sync::Arc;

/// A batch ends after this much text, because a small message can be large as JSON.
const MAX_TEXT: usize = 32 << 20;

pub(super) struct MessageBatches {
    pub(super) decoder: Arc<MessageDecoder>,
    pub(super) seq: u64,
    pub(super) messages: FetchedMessages,
    /// The first message of the next batch.
    pub(super) next: usize,
}

impl MessageBatches {
    /// Adds the text and the cells of a message, and returns where its value is.
    fn split(
        &self,
        message: &FetchedMessage,
        out: &mut Vec<u8>,
        cells: &mut Vec<CellSpan>,
    ) -> Result<Result<RecordSpan, RecordRejection>, StorageError> {
        let MessageDecoder {
            values,
            objects,
            parts,
            schema,
            ..
        } = &*self.decoder;
        let (start, base) = (out.len(), cells.len());
        let written = match self.messages.part(&message.value) {
            Some(value) => values.to_json(value, out)?,
            None if parts.iter().any(|(_, part)| *part == EnvelopePart::Deleted) => {
                text::copy(b"{}", out)
            }
            None => Err(super::PoisonMessage::Tombstone),
        };
        let span = RecordSpan {
            start: start as u32,
            end: out.len() as u32,
        };
        if let Err(rejection) = written
            .map_err(RecordRejection::from)
            .and_then(|()| objects.split(out, span, SpecialBytes::default(), cells))
        {
            return Ok(Err(rejection));
        }

        let row = cells.get_mut(base..).unwrap_or_default();
        if values.format != MessageFormat::Json {
            // NaN and infinity are strings here, because JSON has no such numbers.
            let floats = row
                .iter_mut()
                .zip(schema.fields())
                .filter(|(_, field)| field.data_type().is_floating());
            floats.for_each(|(cell, _)| *cell = as_csv(*cell, out));
        }

        for (at, part) in parts {
            let Some((cell, field)) = row.get_mut(*at).zip(schema.fields().get(*at)) else {
                continue;
            };
            if !part.is_fallback() || cell.kind() == CellKind::Null {
                match part.cell(field, (&self.messages, message), values, out)? {
                    Ok(found) => *cell = found,
                    Err(poison) => return Ok(Err(poison.into())),
                }
            }
        }
        Ok(Ok(span))
    }

    fn malformed(
        &self,
        message: &FetchedMessage,
        file: &Arc<str>,
        error: String,
    ) -> MalformedRecord {
        let bytes = self
            .messages
            .part(&message.value)
            .or_else(|| self.messages.part(&message.key))
            .unwrap_or_default();
        let bytes = bytes.get(..MAX_RAW).unwrap_or(bytes);
        // Escaping preserves every byte, and an erasure can still find strings in the result.
        let raw = str::from_utf8(bytes)
            .ok()
            .filter(|text| !text.contains('\0'))
            .map_or_else(|| bytes.escape_ascii().to_string(), str::to_owned);
        MalformedRecord {
            file: Arc::clone(file),
            number: message.offset,
            line: None,
            raw,
            error,
        }
    }
}

impl SourcePiece for MessageBatches {
    fn seq(&self) -> u64 {
        self.seq
    }

    fn next_batch(&mut self) -> Result<Option<DecodedBatch>, StorageError> {
        let MessageDecoder {
            source,
            address,
            schema,
            batch_rows,
            parts,
            ..
        } = &*self.decoder;
        let waiting = self.messages.list.get(self.next..).unwrap_or_default();
        if waiting.is_empty() {
            return Ok(None);
        }

        let width = schema.fields().len();
        let partition = self.messages.partition;
        let file: Arc<str> = format!("{address}/{partition}").into();
        let mut out = Vec::with_capacity(self.messages.bytes().len());
        let mut cells = Vec::with_capacity(waiting.len().min(*batch_rows) * width);
        let mut rows = Vec::new();
        let mut malformed = Vec::new();

        for message in waiting.iter().take(*batch_rows) {
            let start = out.len();
            if start > MAX_TEXT {
                break;
            }
            match self.split(message, &mut out, &mut cells)? {
                Ok(span) => rows.push((message.offset, span)),
                Err(RecordRejection::Malformed(why)) => {
                    malformed.push(self.malformed(message, &file, why));
                    out.truncate(start);
                    cells.truncate(rows.len() * width);
                }
                Err(RecordRejection::Drift { contract, drift }) => {
                    let details = format!("at offset {} of `{file}`, {drift}", message.offset);
                    return Err(StorageError::Drift {
                        source_name: source.to_string(),
                        contract,
                        details,
                    });
                }
            }
        }

        let data = Buffer::from_vec(out);
        let mut arrays = Vec::with_capacity(width);
        let mut failures = Vec::new();
        for (column, field) in schema.fields().iter().enumerate() {
            let built = build(
                field.data_type(),
                &ColumnCells {
                    data: &data,
                    cells: &cells,
                    width,
                    column,
                    rows: rows.len(),
                    quote: b'"',
                },
            )?;
            arrays.push(built.array);
            failures.extend(built.failures.map(|rows| CellFailures { column, rows }));
        }
        let batch = batch_of(Arc::clone(schema), arrays, rows.len()).map_err(
            StorageError::context(format!("cannot build a batch of source `{source}`")),
        )?;

        let records = rows.len() + malformed.len();
        let part_cells = cells
            .chunks_exact(width.max(1))
            .flat_map(|row| parts.iter().filter_map(|(at, _)| row.get(*at).copied()))
            .collect();
        let raw = RawMessages {
            decoder: Arc::clone(&self.decoder),
            partition,
            data,
            rows,
            part_cells,
        };
        let rows = RowBatch::from_chunk(
            batch,
            SourceChunk {
                source: Arc::clone(source),
                file,
                raw: Box::new(raw),
            },
        );

        self.next += records;
        Ok(Some(DecodedBatch {
            rows,
            failures,
            malformed,
            records: records as u64,
        }))
    }
}

/// The messages of one batch.
#[derive(Debug)]
struct RawMessages {
    decoder: Arc<MessageDecoder>,
    partition: i32,
    data: Buffer,
    /// The offset of each, and its value in `data`.
    rows: Vec<(u64, RecordSpan)>,
    /// The cells of [`MessageDecoder::parts`], row by row.
    part_cells: Vec<CellSpan>,
}

impl RawRecords for RawMessages {
    fn cells(&self, row: usize) -> Vec<RawCell> {
        let MessageDecoder {
            objects,
            parts,
            schema,
            ..
        } = &*self.decoder;
        let mut cells = self
            .rows
            .get(row)
            .map(|(_, span)| objects.raw(span.slice(&self.data)))
            .unwrap_or_default();

        for ((at, _), cell) in parts
            .iter()
            .zip(self.part_cells.iter().skip(row * parts.len()))
        {
            let Some(column) = schema.fields().get(*at).map(|field| field.name().clone()) else {
                continue;
            };
            let text = cell.text(&self.data, b'"');
            let new = RawCell {
                column,
                text,
                json: matches!(
                    cell.kind(),
                    CellKind::Bare | CellKind::Number | CellKind::Literal | CellKind::Nested
                ),
            };
            match cells.iter_mut().find(|known| known.column == new.column) {
                Some(known) => *known = new,
                None => cells.push(new),
            }
        }
        cells
    }

    /// The offset, which counts from 0.
    fn number(&self, row: usize) -> u64 {
        self.rows.get(row).map_or(0, |(offset, _)| *offset)
    }

    fn line(&self, _: usize) -> Option<u64> {
        None
    }

    fn offset(&self, row: usize) -> Option<(i32, u64)> {
        Some((self.partition, self.rows.get(row)?.0))
    }

    fn names_are_data(&self) -> bool {
        true
    }

    fn quotes_strings(&self) -> bool {
        true
    }

    fn buffers(&self) -> Vec<Buffer> {
        vec![self.data.clone()]
    }
}
