//! The columns that do not come from the value of a message.

use super::fetched::{FetchedMessage, FetchedMessages};
use super::{MAX_VALUE, PoisonMessage, ValueDecoder, text, unframe};
use arrow::datatypes::{DataType, Field};
use runi_io::StorageError;
use runi_io::cell::{CellKind, CellSpan};
use runi_io::json::JsonScanner;
use runi_model::ir::TopicOptions;
use std::io::Write as _;

pub(super) const HEADERS: &str = "_headers";

/// The column that marks a tombstone, in sources and in sinks.
pub(crate) const DELETED: &str = "_deleted";

/// The part of a message that fills a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EnvelopePart {
    Key,
    /// The field of `key=`, which gets the key if the value has nothing for it.
    KeyField,
    Headers,
    Partition,
    Offset,
    Timestamp,
    /// Whether the message is a tombstone.
    Deleted,
}

impl EnvelopePart {
    pub(super) fn of(field: &str, topic: &TopicOptions) -> Option<Self> {
        Some(match field {
            TopicOptions::KEY => Self::Key,
            HEADERS => Self::Headers,
            "_partition" => Self::Partition,
            "_offset" => Self::Offset,
            "_timestamp" => Self::Timestamp,
            DELETED => Self::Deleted,
            _ if topic.key.as_deref() == Some(field) => Self::KeyField,
            _ => return None,
        })
    }

    /// Whether the part only counts if the value has nothing for its field. A value must not forge
    /// its offset or its time.
    pub(super) fn is_fallback(self) -> bool {
        matches!(self, Self::KeyField | Self::Deleted)
    }

    /// Adds the text of this part to `out`, and returns its cell.
    pub(super) fn cell(
        self,
        field: &Field,
        (messages, message): (&FetchedMessages, &FetchedMessage),
        values: &ValueDecoder,
        out: &mut Vec<u8>,
    ) -> Result<Result<CellSpan, PoisonMessage>, StorageError> {
        let start = out.len();
        // Writing to memory cannot fail.
        let _ = match self {
            Self::Key | Self::KeyField => {
                return messages
                    .part(&message.key)
                    .map_or(Ok(Ok(CellSpan::NULL)), |bytes| {
                        self.key(bytes, field, values, out)
                    });
            }
            Self::Headers => {
                let Some(headers) = messages
                    .part(&message.headers)
                    .filter(|headers| headers.len() <= MAX_VALUE)
                else {
                    return Ok(Err(PoisonMessage::InvalidHeader));
                };
                out.extend_from_slice(headers);
                return Ok(Ok(CellSpan::new(CellKind::Nested, start, out.len())));
            }
            Self::Partition => write!(out, "{}", messages.partition),
            Self::Offset => write!(out, "{}", message.offset),
            Self::Deleted => write!(out, "{}", message.value.is_none()),
            Self::Timestamp => {
                let Some(milliseconds) = message.timestamp else {
                    return Ok(Ok(CellSpan::NULL));
                };
                text::timestamp(milliseconds, 1000, text::Zone::Utc, out);
                return Ok(JsonScanner::new(out, start, out.len())
                    .whole()
                    .map_err(PoisonMessage::Json));
            }
        };

        // As in a CSV file, the field decides the type.
        Ok(Ok(CellSpan::new(CellKind::Bare, start, out.len())))
    }

    /// Decodes a key, which is a string, JSON, or a value with a schema ID.
    fn key(
        self,
        bytes: &[u8],
        field: &Field,
        values: &ValueDecoder,
        out: &mut Vec<u8>,
    ) -> Result<Result<CellSpan, PoisonMessage>, StorageError> {
        let start = out.len();
        let is_nested = field.data_type().is_nested();
        let mut is_json = is_nested || self == Self::KeyField && bytes.starts_with(b"{");

        let written = if bytes.len() > MAX_VALUE {
            Err(PoisonMessage::TooLarge)
        } else if *field.data_type() == DataType::BinaryView {
            text::hex(bytes, out);
            return Ok(JsonScanner::new(out, start, out.len())
                .whole()
                .map_err(PoisonMessage::Json));
        } else if let Some((id, body)) = unframe(bytes)
            && let Some(writer) = values.writer(id)?
        {
            is_json = true;
            writer.to_json(body, out)
        } else {
            text::copy(bytes, out)
        };
        if let Err(why) = written {
            return Ok(Err(PoisonMessage::InvalidKey(Box::new(why))));
        }

        let Some(mut cell) = is_json
            .then(|| JsonScanner::new(out, start, out.len()).whole().ok())
            .flatten()
        else {
            // The cells of a nested column must all be JSON.
            return Ok(Ok(CellSpan::new(
                if is_nested {
                    CellKind::Text
                } else {
                    CellKind::Quoted
                },
                start,
                out.len(),
            )));
        };
        if is_nested {
            return Ok(Ok(cell));
        }

        // A key is often a record. Its other entries may be sensitive, so they never substitute for
        // a missing one.
        if self == Self::KeyField {
            let mut entry = CellSpan::NULL;
            let record = JsonScanner::new(out, start, out.len()).record(
                &mut |name: CellSpan, value: CellSpan| {
                    if *name.value(out, b'"') == *field.name().as_bytes() {
                        entry = value;
                    }
                },
            );
            if record.is_ok() {
                cell = entry;
            }
        }
        Ok(Ok(as_csv(cell, out)))
    }
}

/// Makes a JSON string untyped, so that any type can parse it.
pub(super) fn as_csv(cell: CellSpan, data: &[u8]) -> CellSpan {
    let start = cell.start() as usize;
    if cell.kind() == CellKind::Text {
        CellSpan::new(CellKind::Quoted, start, start + cell.bytes(data).len())
    } else {
        cell
    }
}
