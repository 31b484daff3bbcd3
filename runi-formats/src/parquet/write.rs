//! Writes Parquet files. The columns are encoded in parallel.

use super::column_settings::ColumnSettings;
use super::mapping::{ColumnMapping, MappingMode};
use crate::encode::block::{BlockBuffer, BlockColumns, join};
use crate::encode::columns::schema_of;
use crate::encode::{EncodeError, EncodedFile, FileEncoder, HashingOutput};
use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, FieldRef, SchemaRef};
use parquet::arrow::ArrowSchemaConverter;
use parquet::arrow::arrow_writer::{
    ArrowColumnWriter, ArrowRowGroupWriterFactory, ArrowWriter, ArrowWriterOptions, compute_leaves,
};
use parquet::basic::{Compression, GzipLevel, LogicalType, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, KeyValue};
use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{SchemaDescriptor, Type};
use rayon::prelude::*;
use runi_io::json;
use runi_io::secret::FileKey;
use runi_model::ir;
use std::io::Write;
use std::sync::Arc;

const GROUP_ROWS: usize = 16 * crate::encode::block::BLOCK_ROWS;

/// A row group ends earlier at this encoded size, because it is kept in memory until it ends.
const GROUP_BYTES: usize = 24 * 1024 * 1024;

/// This does not contain the version, so that a new release of Runi does not change the bytes of
/// unchanged outputs.
const CREATED_BY: &str = "runi";

/// Encodes rows as a Parquet file.
pub struct ParquetEncoder {
    writer: SerializedFileWriter<HashingOutput>,
    factory: ArrowRowGroupWriterFactory,
    /// `None` if the file is encrypted: new settings need another writer, whose columns do not
    /// belong to this file.
    settings: Option<ColumnSettings>,
    schema: SchemaRef,
    mapping: ColumnMapping,
    compression: ir::Compression,
    blocks: BlockBuffer,
    /// The current row group: for each column, the writers of its Parquet columns.
    group: Vec<Vec<ArrowColumnWriter>>,
    group_rows: usize,
    groups: usize,
}

impl ParquetEncoder {
    pub fn new(
        output: HashingOutput,
        fields: &[FieldRef],
        metadata: &[(String, String)],
        key: Option<&FileKey>,
        mapping: &ColumnMapping,
        compression: ir::Compression,
    ) -> Result<Self, EncodeError> {
        let pairs = metadata
            .iter()
            .map(|(key, value)| KeyValue::new(key.clone(), value.clone()))
            .collect::<Vec<_>>();
        let mut properties =
            properties(compression).set_key_value_metadata((!pairs.is_empty()).then_some(pairs));
        if let Some(key) = key {
            properties = properties.with_file_encryption_properties(key.encryption()?);
        }

        let schema = schema_of(fields, &[]);
        let (writer, factory) = open(output, &schema, mapping, properties)?;
        let settings = key
            .is_none()
            .then(|| ColumnSettings::new(writer.schema_descr()));

        Ok(Self {
            writer,
            factory,
            settings,
            schema,
            mapping: mapping.clone(),
            compression,
            blocks: BlockBuffer::new(fields.len()),
            group: Vec::new(),
            group_rows: 0,
            groups: 0,
        })
    }

    /// Reuses the encoding choices of the file that the rows come from. Call this before writing
    /// any rows.
    pub fn learn_from(&mut self, earlier: &[ColumnChunkMetaData]) -> Result<(), EncodeError> {
        if let Some(settings) = &mut self.settings {
            settings.learn_from(earlier);
            let properties = settings.apply(properties(self.compression));
            self.factory = open(std::io::sink(), &self.schema, &self.mapping, properties)?.1;
        }
        Ok(())
    }

    /// Encodes a block, with one task for each column.
    fn encode(&mut self, block: BlockColumns, rows: usize) -> Result<(), EncodeError> {
        if self.group.is_empty() {
            let mut leaves = self.factory.create_column_writers(self.groups)?.into_iter();
            self.group = self
                .schema
                .fields()
                .iter()
                .map(|field| {
                    leaves
                        .by_ref()
                        .take(leaf_count(field.data_type()))
                        .collect()
                })
                .collect();
        }

        self.group
            .par_iter_mut()
            .zip(self.schema.fields().par_iter())
            .zip(block.into_par_iter())
            .try_for_each(|((writers, field), pieces)| -> Result<(), EncodeError> {
                let column = join(&pieces, field.data_type())?;
                drop(pieces);
                for (leaf, writer) in compute_leaves(field, &column)?.iter().zip(writers) {
                    writer.write(leaf)?;
                }
                Ok(())
            })?;

        self.group_rows += rows;
        let bytes: usize = self
            .group
            .iter()
            .flatten()
            .map(ArrowColumnWriter::get_estimated_total_bytes)
            .sum();
        if self.group_rows >= GROUP_ROWS || bytes >= GROUP_BYTES {
            self.end_group()?;
        }
        Ok(())
    }

    fn end_group(&mut self) -> Result<(), EncodeError> {
        if self.group_rows == 0 {
            return Ok(());
        }

        let writers: Vec<ArrowColumnWriter> = std::mem::take(&mut self.group)
            .into_iter()
            .flatten()
            .collect();
        let chunks = writers
            .into_par_iter()
            .map(ArrowColumnWriter::close)
            .collect::<Result<Vec<_>, _>>()?;

        let mut group = self.writer.next_row_group()?;
        for chunk in chunks {
            chunk.append_to_row_group(&mut group)?;
        }
        let written = group.close()?;
        self.groups += 1;
        self.group_rows = 0;

        if let Some(settings) = &mut self.settings
            && settings.learn(self.groups, written.columns())
        {
            // The settings belong to the factory. Its writer is not used.
            let properties = settings.apply(properties(self.compression));
            self.factory = open(std::io::sink(), &self.schema, &self.mapping, properties)?.1;
        }
        Ok(())
    }
}

impl FileEncoder for ParquetEncoder {
    fn accepts_views(&self) -> bool {
        true
    }

    fn write(&mut self, columns: Vec<ArrayRef>, rows: usize) -> Result<(), EncodeError> {
        for (block, rows) in self.blocks.push(&columns, rows) {
            self.encode(block, rows)?;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<EncodedFile, EncodeError> {
        if let Some((block, rows)) = self.blocks.rest() {
            self.encode(block, rows)?;
        }
        self.end_group()?;
        Ok(self.writer.into_inner()?.finish()?)
    }
}

pub(super) fn properties(compression: ir::Compression) -> WriterPropertiesBuilder {
    let codec = match compression {
        ir::Compression::Auto => Compression::SNAPPY,
        ir::Compression::None => Compression::UNCOMPRESSED,
        ir::Compression::Gzip => Compression::GZIP(GzipLevel::default()),
        ir::Compression::Zstd => Compression::ZSTD(ZstdLevel::default()),
    };

    WriterProperties::builder()
        .set_compression(codec)
        .set_created_by(CREATED_BY.to_owned())
}

fn open<W: Write + Send>(
    output: W,
    schema: &SchemaRef,
    mapping: &ColumnMapping,
    properties: WriterPropertiesBuilder,
) -> Result<(SerializedFileWriter<W>, ArrowRowGroupWriterFactory), ParquetError> {
    let mut options = ArrowWriterOptions::new().with_properties(properties.build());
    if mapping.mode != MappingMode::None {
        // An embedded Arrow schema would have the logical names.
        let physical = mapping.to_physical(&with_json_types(schema)?)?;
        options = options
            .with_parquet_schema(physical)
            .with_skip_arrow_metadata(true);
    } else if schema.fields().iter().any(|field| json::is_marked(field)) {
        options = options.with_parquet_schema(with_json_types(schema)?);
    }
    ArrowWriter::try_new_with_options(output, Arc::clone(schema), options)?.into_serialized_writer()
}

/// Annotates JSON columns with the `JSON` logical type. The `parquet` crate only does so with a
/// cargo feature that DataFusion does not enable.
fn with_json_types(schema: &SchemaRef) -> Result<SchemaDescriptor, ParquetError> {
    let plain = ArrowSchemaConverter::new().convert(schema)?;
    let column = |(column, field): (&Arc<Type>, &FieldRef)| {
        if !json::is_marked(field) {
            return Ok(Arc::clone(column));
        }
        let text = Type::primitive_type_builder(column.name(), column.get_physical_type());
        text.with_repetition(column.get_basic_info().repetition())
            .with_logical_type(Some(LogicalType::Json))
            .build()
            .map(Arc::new)
    };

    let columns = plain
        .root_schema()
        .get_fields()
        .iter()
        .zip(schema.fields())
        .map(column)
        .collect::<Result<_, ParquetError>>()?;
    Ok(SchemaDescriptor::new(Arc::new(
        Type::group_type_builder(plain.name())
            .with_fields(columns)
            .build()?,
    )))
}

/// The number of Parquet columns for a type.
fn leaf_count(ty: &DataType) -> usize {
    match ty {
        DataType::Struct(parts) => parts.iter().map(|part| leaf_count(part.data_type())).sum(),
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => leaf_count(item.data_type()),
        _ => 1,
    }
}
