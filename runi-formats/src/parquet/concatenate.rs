//! Joins Parquet files by copying their encoded column chunks.

use super::write::properties;
use crate::concatenate::BUFFER;
use crate::encode::{EncodeError, EncodedFile, HashingOutput};
use bytes::Bytes;
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::ParquetError;
use parquet::file::metadata::{
    PageIndexPolicy, ParquetMetaData, ParquetMetaDataOptions, ParquetMetaDataReader,
};
use parquet::file::reader::{ChunkReader, Length};
use parquet::file::writer::SerializedFileWriter;
use runi_io::source::OpenFile;
use std::io::{self, BufReader, Read, Take};
use std::sync::Arc;

/// Writes the row groups of `parts` with their statistics and page indexes. The key-value metadata
/// is that of the first part.
///
/// # Errors
/// If there is no part, or their columns differ.
pub(crate) fn concatenate(
    mut parts: impl Iterator<Item = io::Result<OpenFile>>,
    output: HashingOutput,
) -> Result<EncodedFile, EncodeError> {
    let no_parts = || EncodeError::Unsupported("a Parquet file has no parts".to_owned());
    let first = parts.next().ok_or_else(no_parts)??;
    let footer = read_footer(&first)?;

    let file = footer.file_metadata();
    let properties = properties(runi_model::ir::Compression::Auto)
        .set_key_value_metadata(file.key_value_metadata().cloned());
    let schema = file.schema_descr().root_schema_ptr();
    let mut writer = SerializedFileWriter::new(output, schema, Arc::new(properties.build()))?;

    append_row_groups(&mut writer, &first, &footer)?;
    drop(first);
    for part in parts {
        let part = part?;
        append_row_groups(&mut writer, &part, &read_footer(&part)?)?;
    }
    Ok(writer.into_inner()?.finish()?)
}

/// Reads a column chunk of `bytes` in large blocks. The writer copies 8 KiB at a time, which would
/// make hashing the part several times slower.
struct BufferedChunk<'a> {
    part: &'a OpenFile,
    bytes: u64,
}

impl Length for BufferedChunk<'_> {
    fn len(&self) -> u64 {
        Length::len(self.part)
    }
}

impl ChunkReader for BufferedChunk<'_> {
    type T = BufReader<Take<<OpenFile as ChunkReader>::T>>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        let chunk = self.part.get_read(start)?.take(self.bytes);
        Ok(BufReader::with_capacity(BUFFER, chunk))
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.part.get_bytes(start, length)
    }
}

fn read_footer(part: &OpenFile) -> Result<ParquetMetaData, ParquetError> {
    // The writer cannot restore the encoding statistics from a mask.
    let options = ParquetMetaDataOptions::new().with_encoding_stats_as_mask(false);
    ParquetMetaDataReader::new()
        .with_metadata_options(Some(options))
        .with_page_index_policy(PageIndexPolicy::Optional)
        .parse_and_finish(part)
}

fn append_row_groups(
    writer: &mut SerializedFileWriter<HashingOutput>,
    part: &OpenFile,
    footer: &ParquetMetaData,
) -> Result<(), ParquetError> {
    for (index, group) in footer.row_groups().iter().enumerate() {
        let column_indexes = footer.column_index().and_then(|all| all.get(index));
        let offset_indexes = footer.offset_index().and_then(|all| all.get(index));

        let mut copy = writer.next_row_group()?;
        for (column, chunk) in group.columns().iter().enumerate() {
            let encoded = ColumnCloseResult {
                bytes_written: chunk.compressed_size().unsigned_abs(),
                rows_written: group.num_rows().unsigned_abs(),
                metadata: chunk.clone(),
                bloom_filter: None,
                column_index: column_indexes.and_then(|all| all.get(column)).cloned(),
                offset_index: offset_indexes.and_then(|all| all.get(column)).cloned(),
            };
            let bytes = encoded.bytes_written;
            copy.append_column(&BufferedChunk { part, bytes }, encoded)?;
        }
        copy.close()?;
    }
    Ok(())
}
