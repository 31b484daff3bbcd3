//! The header and the blocks of an Avro file.
//!
//! `arrow-avro` decodes the blocks, but does not find them here: its reader ends silently at a
//! truncated block, and ignores the sync markers.

use super::limits::{check_schema, has_possible_snappy_length};
use super::unions;
use crate::uuids::with_uuid_strings;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow_avro::codec::Tz;
use arrow_avro::compression::{CODEC_METADATA_KEY, CompressionCodec};
use arrow_avro::reader::{ReaderBuilder, read_header_info};
use arrow_avro::schema::SCHEMA_METADATA_KEY;
use runi_io::library_message;
use serde_json::Value;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};

const MAGIC: &[u8] = b"Obj\x01";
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
    #[error("has a block whose null `fixed` values need more than 256 MiB; write smaller blocks")]
    TooLarge,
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
    /// The header that the decoder gets instead of the file's. See [`unions`].
    bytes: Vec<u8>,
    /// The size of the file's own header.
    size: u64,
    schema: SchemaRef,
    is_snappy: bool,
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
    pub fn read(file: impl Read) -> Result<Self, AvroFileError> {
        let invalid = |error: ArrowError| AvroFileError::Header(library_message(&error));

        let header = read_header_info(BufReader::new(file)).map_err(|it| invalid(it.into()))?;
        let codec = header.compression().map_err(|it| invalid(it.into()))?;
        let schema = header.writer_schema().map_err(|it| invalid(it.into()))?;
        let mut schema: Value = serde_json::from_str(&schema.json_string)
            .map_err(|error| AvroFileError::Header(format!("its schema is not JSON: {error}")))?;
        check_schema(&schema).map_err(|why| AvroFileError::Header(why.to_owned()))?;

        unions::disable_shortcut(&mut schema);
        let is_snappy = matches!(codec, Some(CompressionCodec::Snappy));
        let bytes = encode_header(&schema, codec, header.sync());

        let reader = builder().build(bytes.as_slice());
        let empty = RecordBatch::new_empty(reader.map_err(invalid)?.schema());
        let empty = with_contract_types(empty).map_err(invalid)?;
        Ok(Self {
            bytes,
            size: header.header_len(),
            schema: empty.schema(),
            is_snappy,
        })
    }

    #[must_use]
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// The offset of the first block.
    pub(super) fn size(&self) -> u64 {
        self.size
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
        let data_start = bytes.len();
        if (file.take(size).read_to_end(&mut bytes)? as u64) < size {
            return Err(AvroFileError::Truncated);
        }

        if bytes.last_chunk::<SYNC_BYTES>() != self.bytes.last_chunk() {
            return Err(AvroFileError::Damaged);
        }

        let data = bytes.get(data_start..bytes.len() - SYNC_BYTES);
        let data = data.unwrap_or_default();
        if self.is_snappy && !data.is_empty() && !has_possible_snappy_length(data) {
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
                with_contract_types(batch).map_err(|error| match error {
                    ArrowError::MemoryError(_) => AvroFileError::TooLarge,
                    _ => AvroFileError::Damaged,
                })
            }
            (None, _) if block.records == 0 => Ok(RecordBatch::new_empty(self.schema.clone())),
            _ => Err(AvroFileError::Damaged),
        }
    }
}

/// Converts the types that no contract has: unions and UUIDs.
fn with_contract_types(batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
    with_uuid_strings(unions::flatten(batch)?)
}

fn encode_header(
    schema: &Value,
    codec: Option<CompressionCodec>,
    sync: [u8; SYNC_BYTES],
) -> Vec<u8> {
    let codec = match codec {
        None => "null",
        Some(CompressionCodec::Deflate) => "deflate",
        Some(CompressionCodec::Snappy) => "snappy",
        Some(CompressionCodec::ZStandard) => "zstandard",
        Some(CompressionCodec::Bzip2) => "bzip2",
        Some(CompressionCodec::Xz) => "xz",
    };
    let schema = schema.to_string();
    let metadata = [
        [SCHEMA_METADATA_KEY, schema.as_str()],
        [CODEC_METADATA_KEY, codec],
    ];

    let mut bytes = MAGIC.to_vec();
    write_count(&mut bytes, metadata.len());
    for text in metadata.into_iter().flatten() {
        write_count(&mut bytes, text.len());
        bytes.extend_from_slice(text.as_bytes());
    }
    write_count(&mut bytes, 0);
    bytes.extend(sync);
    bytes
}

/// Appends a zigzag varint.
fn write_count(bytes: &mut Vec<u8>, count: usize) {
    let mut zigzag = count << 1;
    while zigzag >= 0x80 {
        bytes.push((zigzag as u8) | 0x80);
        zigzag >>= 7;
    }
    bytes.push(zigzag as u8);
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
