//! Writes rows to a file in the format of a sink.

use crate::csv::write::CsvEncoder;
use crate::encode::output::CompressedOutput;
use crate::encode::{EncodeError, EncodedFile, FileEncoder, HashingOutput, columns};
use crate::ipc::write::ArrowEncoder;
use crate::json::write::JsonEncoder;
use crate::parquet::{ColumnMapping, ParquetEncoder};
use crate::pgcopy::write::RowEncoder;
use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, SchemaRef};
use runi_io::StorageError;
use runi_io::secret::FileKey;
use runi_io::sink::{OutputSummary, SinkSpec};
use runi_model::ir::{Compression, DataLocation, StorageFormat};
use std::fmt;
use std::fs::File;
use std::path::PathBuf;

/// Encodes rows in the format of a sink and writes them to a local file.
///
/// A connector for an object store can write a temporary file with it, and upload that file when
/// the output is published.
pub struct FormatWriter {
    sink: String,
    path: PathBuf,
    fields: Vec<FieldRef>,
    encoder: Box<dyn FileEncoder>,
    rows: u64,
}

impl FormatWriter {
    /// Creates a writer for an empty `file`. `path` is where the output will be published, for
    /// messages and the run log.
    ///
    /// # Errors
    /// [`StorageError::Other`] when the format does not support the columns, and
    /// [`StorageError::Io`] when the file cannot be written.
    pub fn new(
        spec: &SinkSpec<'_>,
        path: impl Into<PathBuf>,
        file: File,
    ) -> Result<Self, StorageError> {
        Self::with_encoder(spec, path, file, |fields, output| {
            FileEncoding::of(spec).encoder(fields, output)
        })
    }

    /// Like [`FormatWriter::new`], with an encoding that belongs to a connector.
    ///
    /// # Errors
    /// When `create` fails.
    pub fn with_encoder(
        spec: &SinkSpec<'_>,
        path: impl Into<PathBuf>,
        file: File,
        create: impl FnOnce(&[FieldRef], HashingOutput) -> Result<Box<dyn FileEncoder>, EncodeError>,
    ) -> Result<Self, StorageError> {
        let path = path.into();
        let fields = FileEncoding::of(spec).fields(&spec.schema);
        let encoder = create(&fields, HashingOutput::new(file))
            .map_err(|error| error.at(spec.name, &path))?;

        Ok(Self {
            sink: spec.name.to_owned(),
            path,
            fields,
            encoder,
            rows: 0,
        })
    }

    /// Encodes a batch.
    ///
    /// # Errors
    /// As [`FormatWriter::new`]. Also when the columns of the batch differ from those of the sink.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        if batch.num_rows() == 0 {
            return Ok(());
        }
        columns::conform(&self.fields, batch, self.encoder.accepts_views())
            .and_then(|columns| self.encoder.write(columns, batch.num_rows()))
            .map_err(|error| error.at(&self.sink, &self.path))?;
        self.rows += batch.num_rows() as u64;
        Ok(())
    }

    /// Completes the file and syncs it to the disk.
    ///
    /// # Errors
    /// As [`FormatWriter::new`].
    pub fn finish(self) -> Result<OutputSummary, StorageError> {
        let EncodedFile { bytes, digest } = self
            .encoder
            .finish()
            .map_err(|error| error.at(&self.sink, &self.path))?;
        Ok(OutputSummary {
            path: self.path,
            bytes,
            digest,
            rows: self.rows,
        })
    }
}

impl fmt::Debug for FormatWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FormatWriter")
            .field("sink", &self.sink)
            .field("path", &self.path)
            .field("rows", &self.rows)
            .finish_non_exhaustive()
    }
}

/// The format, metadata and encryption key of an output file.
#[derive(Debug, Clone)]
pub struct FileEncoding {
    /// The format. The path is only used to infer the compression.
    pub location: DataLocation,
    metadata: Vec<(String, String)>,
    pub key: Option<FileKey>,
    omits_preamble: bool,
    mapping: ColumnMapping,
}

impl FileEncoding {
    pub fn of(spec: &SinkSpec<'_>) -> Self {
        Self {
            location: spec.location.clone(),
            metadata: spec.metadata.clone(),
            key: spec.key.clone(),
            omits_preamble: false,
            mapping: ColumnMapping::default(),
        }
    }

    /// An encoding without metadata or encryption.
    pub fn plain(format: StorageFormat) -> Self {
        Self {
            location: DataLocation::new("", format),
            metadata: Vec::new(),
            key: None,
            omits_preamble: false,
            mapping: ColumnMapping::default(),
        }
    }

    /// The encoding of the parts for [`FileEncoding::concatenate`], which have no header line and no
    /// byte order mark.
    #[must_use]
    pub fn without_preamble(self) -> Self {
        Self {
            omits_preamble: true,
            ..self
        }
    }

    /// The encoding of the data files of a table, which must be Parquet.
    #[must_use]
    pub fn with_mapping(self, mapping: ColumnMapping) -> Self {
        Self { mapping, ..self }
    }

    /// Maps a schema to the types that the format stores.
    pub fn fields(&self, schema: &SchemaRef) -> Vec<FieldRef> {
        match self.location.format {
            StorageFormat::FixedWidth(_) | StorageFormat::Spreadsheet(_) | StorageFormat::Avro => {
                columns::plain_fields(schema)
            }
            StorageFormat::Csv(_) | StorageFormat::Json { .. } | StorageFormat::Kafka(_) => {
                columns::plain_fields(schema)
            }
            StorageFormat::Arrow | StorageFormat::Plugin(_) => columns::arrow_fields(schema),
            StorageFormat::Parquet { .. }
            | StorageFormat::Delta
            | StorageFormat::Database { .. } => columns::parquet_fields(schema),
            StorageFormat::Postgres { .. } => columns::postgres_fields(schema),
        }
    }

    pub fn encoder(
        &self,
        fields: &[FieldRef],
        output: HashingOutput,
    ) -> Result<Box<dyn FileEncoder>, EncodeError> {
        let compressed = |output, compression: Compression| {
            CompressedOutput::new(output, compression.resolve(&self.location.path))
        };
        let parquet = |output, compression| {
            let key = self.key.as_ref();
            ParquetEncoder::new(
                output,
                fields,
                &self.metadata,
                key,
                &self.mapping,
                compression,
            )
        };

        Ok(match &self.location.format {
            StorageFormat::FixedWidth(_) | StorageFormat::Spreadsheet(_) | StorageFormat::Avro => {
                return Err(EncodeError::Unsupported(
                    "Runi only reads this format; write CSV instead".to_owned(),
                ));
            }
            StorageFormat::Csv(format) => {
                let output = compressed(output, format.compression)?;
                let shape = &self.location.shape;
                let mut encoder = CsvEncoder::new(output, format.clone(), shape, fields)?;
                if !self.omits_preamble {
                    encoder.write_preamble()?;
                }
                Box::new(encoder)
            }
            StorageFormat::Json { compression } => {
                Box::new(JsonEncoder::new(compressed(output, *compression)?, fields))
            }
            StorageFormat::Parquet { compression, .. } => Box::new(parquet(output, *compression)?),
            StorageFormat::Database { .. } => Box::new(parquet(output, Compression::Auto)?),
            StorageFormat::Arrow => Box::new(ArrowEncoder::new(output, fields, &self.metadata)?),
            StorageFormat::Postgres { .. } => Box::new(RowEncoder::new(output, fields)),
            StorageFormat::Plugin(used) => Box::new(crate::plugin::write::PluginEncoder::new(
                output, fields, used,
            )),
            StorageFormat::Delta | StorageFormat::Kafka(_) => {
                return Err(EncodeError::Unsupported(
                    "this is not a file format".to_owned(),
                ));
            }
        })
    }
}
