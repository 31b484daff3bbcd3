//! The header and the blocks of an Avro file.
//!
//! `arrow-avro` decodes the blocks, but does not find them here: its reader ends silently at a
//! truncated block, and ignores the sync markers.

use super::limits::check_schema;
use crate::uuids::with_uuid_strings;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow_avro::codec::Tz;
use arrow_avro::reader::{ReaderBuilder, read_header_info};
use runi_io::library_message;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek};

const SYNC_BYTES: usize = 16;

/// The varint of 2³⁴, which is more records than a block can have.
const ENDLESS: [u8; 6] = [0x80, 0x80, 0x80, 0x80, 0x80, 0x01];

/// Why a file cannot be read. The message continues the sentence after its name.
#[derive(Debug, thiserror::Error)]
pub enum AvroFileError {
    #[error("cannot be read as Avro: {0}")]
    Header(String),
    #[error("is truncated; get the whole file again")]
    Truncated,
    /// The decoder's messages can quote values.
    #[error("is damaged: a block does not match its header; get the file again")]
    Damaged,
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for AvroFileError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::UnexpectedEof => Self::Truncated,
            _ => Self::Io(error),
        }
    }
}

/// The start of a file, with its schema, its codec and its sync marker.
#[derive(Debug)]
pub struct AvroHeader {
    bytes: Vec<u8>,
    schema: SchemaRef,
}

pub(super) struct AvroBlock {
    pub(super) records: u32,
    /// Its size, its compressed records and the sync marker, as in the file.
    pub(super) bytes: Vec<u8>,
}

fn builder() -> ReaderBuilder {
    ReaderBuilder::new().with_tz(Tz::Utc)
}

impl AvroHeader {
    /// # Errors
    /// When the file is not Avro, or Arrow cannot represent its schema.
    pub fn read(file: impl Read + Seek) -> Result<Self, AvroFileError> {
        let invalid = |error: ArrowError| AvroFileError::Header(library_message(&error));
        let mut file = BufReader::new(file);

        // The reader below reports a malformed header.
        if let Ok(schema) = read_header_info(&mut file).and_then(|it| it.writer_schema())
            && let Ok(schema) = serde_json::from_str(&schema.json_string)
        {
            check_schema(&schema).map_err(|why| AvroFileError::Header(why.to_owned()))?;
        }
        file.rewind()?;

        let schema = builder().build(&mut file).map_err(invalid)?.schema();
        let empty = with_uuid_strings(RecordBatch::new_empty(schema)).map_err(invalid)?;

        let mut bytes = vec![0; file.stream_position()? as usize];
        file.rewind()?;
        file.read_exact(&mut bytes)?;
        Ok(Self {
            bytes,
            schema: empty.schema(),
        })
    }

    #[must_use]
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// The offset of the first block.
    pub(super) fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Reads the block at the position of `file`. `None` at its end.
    pub(super) fn next_block(
        &self,
        file: &mut impl BufRead,
    ) -> Result<Option<AvroBlock>, AvroFileError> {
        if file.fill_buf()?.is_empty() {
            return Ok(None);
        }

        let records = read_count(file, &mut Vec::new())?;
        let records = u32::try_from(records).map_err(|_| AvroFileError::Damaged)?;
        let mut bytes = Vec::new();
        let size = read_count(file, &mut bytes)? + SYNC_BYTES as u64;
        if (file.take(size).read_to_end(&mut bytes)? as u64) < size {
            return Err(AvroFileError::Truncated);
        }

        if bytes.last_chunk::<SYNC_BYTES>() != self.bytes.last_chunk() {
            return Err(AvroFileError::Damaged);
        }
        Ok(Some(AvroBlock { records, bytes }))
    }

    /// Decodes a block that has at least one record.
    pub(super) fn decode(&self, block: &AvroBlock) -> Result<RecordBatch, AvroFileError> {
        // With the real count, the decoder would loop forever on bytes after the last record. With
        // a larger one, they become a second batch.
        let file = self.bytes.chain(&ENDLESS[..]).chain(&block.bytes[..]);
        let reader = builder()
            .with_batch_size(block.records.max(1) as usize)
            .build(file);
        let mut reader = reader.map_err(|_| AvroFileError::Damaged)?;

        match (reader.next(), reader.next()) {
            (Some(Ok(batch)), None) if batch.num_rows() == block.records as usize => {
                with_uuid_strings(batch).map_err(|_| AvroFileError::Damaged)
            }
            (None, _) if block.records == 0 => Ok(RecordBatch::new_empty(reader.schema())),
            _ => Err(AvroFileError::Damaged),
        }
    }
}

/// Reads a zigzag varint that must not be negative, and appends its bytes to `raw`.
fn read_count(file: &mut impl Read, raw: &mut Vec<u8>) -> Result<u64, AvroFileError> {
    let mut zigzag = 0_u64;
    for shift in (0..63).step_by(7) {
        let mut byte = [0];
        file.read_exact(&mut byte)?;
        raw.extend(byte);

        let [byte] = byte;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            let is_negative = zigzag & 1 == 1;
            return if is_negative {
                Err(AvroFileError::Damaged)
            } else {
                Ok(zigzag >> 1)
            };
        }
    }
    Err(AvroFileError::Damaged)
}
