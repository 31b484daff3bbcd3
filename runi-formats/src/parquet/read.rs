//! Reads Parquet files. A piece is one batch of a row group.

use super::deleted_rows::DeletedRows;
use super::int96;
use super::row_group::RowGroup;
use crate::detect::explain_file;
use crate::typed::{BatchLayout, TypedColumns, TypedFile, guarded, input_file};
use arrow::datatypes::{DataType, Field, Schema};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::errors::ParquetError;
use parquet::file::column_crypto_metadata::ColumnCryptoMetaData;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::reader::{ChunkReader, Length};
use runi_io::StorageError;
use runi_io::digests::digest;
use runi_io::source::{
    DataFile, InputFile, OpenFile, OpenSource, ReadOptions, SourcePiece, SourceReader, SourceSpec,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum size of a batch after decoding.
const BATCH_BYTES: u64 = 16 << 20;

/// Reads the footers and compares the columns with the contract.
///
/// # Errors
/// When a file is not valid Parquet, or the contract does not allow its drift.
pub(crate) fn open(
    spec: &SourceSpec<'_>,
    files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let mut columns = TypedColumns::new(spec, &files);
    let mut opened = Vec::with_capacity(files.len());
    for file in files {
        let metadata = read_footer(spec, &file)?;
        if let Some(layout) = columns.add(&file, metadata.schema())? {
            opened.push(ParquetFile::new(spec, file, metadata, layout));
        }
    }
    let (schema, drift) = columns.finish()?;
    let reader = ParquetReader::new(opened, options.rows_for(&schema), None);
    Ok(OpenSource {
        schema,
        drift,
        rows: Some(reader.rows),
        reader: Box::new(reader),
    })
}

/// Reads the footer of a file. Text and binary columns become Arrow views, because the engine uses
/// them everywhere.
pub fn read_footer(
    spec: &SourceSpec<'_>,
    file: &DataFile,
) -> Result<ArrowReaderMetadata, StorageError> {
    let open = file.open()?;
    let bad = |error: ParquetError| {
        if let Some(failure) = open.read_failure() {
            return StorageError::io("read", file.path())(failure);
        }

        let problem = match spec.key {
            Some(key) if is_encrypted(&open) => {
                let reference = key.reference();
                format!(
                    "cannot be decrypted with `{reference}`: it was written with another key, or \
                     changed; name its key with `encryption_key=`"
                )
            }
            _ => explain_file(spec, file)
                .unwrap_or_else(|| format!("cannot be read as Parquet: {error}")),
        };
        spec.bad_input(&file.name, problem)
    };

    guarded(spec.name, &file.name, || {
        let options = match spec.key {
            Some(key) => ArrowReaderOptions::new()
                .with_file_decryption_properties(key.decryption().map_err(bad)?),
            None => ArrowReaderOptions::new(),
        };
        let metadata = ArrowReaderMetadata::load(&open, options.clone())
            .and_then(int96::in_microseconds)
            .map_err(bad)?;
        check_columns(spec, file, &metadata)?;

        let fields: Vec<Field> = metadata
            .schema()
            .fields()
            .iter()
            .map(|field| as_view(field))
            .collect();
        let wanted = Arc::new(Schema::new_with_metadata(
            fields,
            metadata.schema().metadata().clone(),
        ));
        // Some encodings cannot be read as views. These columns are cast later.
        Ok(ArrowReaderMetadata::try_new(
            Arc::clone(metadata.metadata()),
            options.with_schema(wanted),
        )
        .unwrap_or(metadata))
    })
}

/// Whether the footer of a file is encrypted.
fn is_encrypted(file: &OpenFile) -> bool {
    let start = file.len().saturating_sub(4);
    file.get_bytes(start, 4)
        .is_ok_and(|magic| magic.as_ref() == b"PARE")
}

/// Rejects encryption modes that other writers use: per-column keys, and a plaintext footer when no
/// key is given.
fn check_columns(
    spec: &SourceSpec<'_>,
    file: &DataFile,
    metadata: &ArrowReaderMetadata,
) -> Result<(), StorageError> {
    let columns = metadata
        .metadata()
        .row_groups()
        .iter()
        .flat_map(RowGroupMetaData::columns);
    for (column, crypto) in columns
        .filter_map(|column| Some((column.column_path().string(), column.crypto_metadata()?)))
    {
        if matches!(crypto, ColumnCryptoMetaData::ENCRYPTION_WITH_COLUMN_KEY(_)) {
            let problem = format!(
                "has a key of its own for `{column}`, which is not supported; write it with one \
                 key for all columns"
            );
            return Err(spec.bad_input(&file.name, problem));
        }
        if spec.key.is_none() {
            let problem = format!(
                "has the encrypted column `{column}`; read it with `encryption_key=\"secret://…\"`"
            );
            return Err(spec.bad_input(&file.name, problem));
        }
    }

    Ok(())
}

fn as_view(field: &Field) -> Field {
    let inner = |field: &Arc<Field>| Arc::new(as_view(field));
    let ty = match field.data_type() {
        DataType::Dictionary(_, value) => value.as_ref(),
        other => other,
    };
    let view = match ty {
        DataType::Utf8 | DataType::LargeUtf8 => DataType::Utf8View,
        DataType::Binary | DataType::LargeBinary => DataType::BinaryView,
        DataType::List(item) => DataType::List(inner(item)),
        DataType::LargeList(item) => DataType::LargeList(inner(item)),
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(inner(item), *size),
        DataType::Map(entries, sorted) => DataType::Map(inner(entries), *sorted),
        DataType::Struct(parts) => DataType::Struct(parts.iter().map(inner).collect()),
        _ => return field.clone(),
    };
    field.clone().with_data_type(view)
}

/// The approximate size of a row group after decoding. A file contains repeated values only once.
fn decoded_bytes(group: &RowGroupMetaData) -> u64 {
    let column = |column: &ColumnChunkMetaData| {
        let texts = column.unencoded_byte_array_data_bytes().unwrap_or(0);
        column
            .uncompressed_size()
            .max(texts)
            .max(column.num_values().saturating_mul(8))
            .max(0) as u64
    };
    group
        .columns()
        .iter()
        .map(column)
        .fold(1, u64::saturating_add)
}

/// A Parquet file with its parsed footer.
#[derive(Debug)]
pub struct ParquetFile {
    pub file: DataFile,
    pub metadata: ArrowReaderMetadata,
    pub typed: Arc<TypedFile>,
    /// The rows that a Delta table has deleted. They are neither read nor counted.
    pub deleted: DeletedRows,
}

impl ParquetFile {
    pub fn new(
        spec: &SourceSpec<'_>,
        file: DataFile,
        metadata: ArrowReaderMetadata,
        layout: BatchLayout,
    ) -> Self {
        let typed = Arc::new(TypedFile {
            source: spec.name.into(),
            display_name: Arc::clone(&file.name),
            layout,
        });
        Self {
            file,
            metadata,
            typed,
            deleted: DeletedRows::default(),
        }
    }

    /// Describes the file for the run log.
    fn input(&self) -> Result<InputFile, StorageError> {
        let stored: u64 = self
            .metadata
            .metadata()
            .row_groups()
            .iter()
            .map(|group| group.num_rows().max(0) as u64)
            .sum();
        let mut input = input_file(
            &self.file,
            stored.saturating_sub(self.deleted.count() as u64),
        )?;
        if self.deleted.count() > 0 {
            let mut hasher = blake3::Hasher::new();
            self.deleted
                .update_digest(hasher.update(input.digest.as_bytes()));
            input.digest = digest(hasher.finalize());
        }
        Ok(input)
    }
}

/// A piece that no worker has taken yet.
struct PendingPiece {
    group: Arc<RowGroup>,
    batch: usize,
    /// The number of its first row in the file, from 1.
    number: u64,
    /// The number of rows of the source before it.
    before: u64,
}

/// Reads Parquet files as a source, one piece per batch of a row group.
pub struct ParquetReader {
    pieces: Vec<PendingPiece>,
    files: Vec<Arc<ParquetFile>>,
    next: AtomicUsize,
    /// Set for a Delta table, which is logged as one input.
    table: Option<VersionedTableName>,
    bytes: u64,
    pub rows: u64,
}

/// Identifies a version of a Delta table in the run log.
#[derive(Debug)]
pub struct VersionedTableName {
    /// The path for messages.
    pub display_name: String,
    pub version: u64,
}

impl ParquetReader {
    pub fn new(
        files: Vec<ParquetFile>,
        batch_rows: usize,
        table: Option<VersionedTableName>,
    ) -> Self {
        let files: Vec<Arc<ParquetFile>> = files.into_iter().map(Arc::new).collect();
        let (mut pieces, mut before) = (Vec::new(), 0);
        for file in &files {
            let (mut number, mut start) = (1, 0_usize);
            for (index, metadata) in file.metadata.metadata().row_groups().iter().enumerate() {
                let rows = metadata.num_rows().max(0) as usize;
                // Rows with many columns or long strings are read in smaller batches.
                let most = batch_rows
                    .min(
                        ((rows as u64).saturating_mul(BATCH_BYTES) / decoded_bytes(metadata))
                            as usize,
                    )
                    .max(1);

                let stored = start..start.saturating_add(rows);
                start = stored.end;
                let group = Arc::new(RowGroup::new(file, index, stored, most));
                for batch in 0..group.batches() {
                    pieces.push(PendingPiece {
                        group: Arc::clone(&group),
                        batch,
                        number,
                        before,
                    });
                    number += group.rows(batch).len() as u64;
                    before += group.rows(batch).len() as u64;
                }
            }
        }

        let bytes = files.iter().map(|file| file.file.bytes).sum();
        Self {
            pieces,
            files,
            next: AtomicUsize::new(0),
            table,
            bytes,
            rows: before,
        }
    }
}

impl SourceReader for ParquetReader {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        let seq = self.next.fetch_add(1, Ordering::Relaxed);
        let Some(PendingPiece {
            group,
            batch,
            number,
            ..
        }) = self.pieces.get(seq)
        else {
            return Ok(None);
        };
        Ok(Some(Box::new(
            Arc::clone(group).piece(*batch, seq as u64, *number),
        )))
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        self.check_unchanged()?;
        let files = self
            .files
            .iter()
            .map(|file| file.input())
            .collect::<Result<Vec<_>, _>>()?;
        let Some(VersionedTableName {
            display_name,
            version,
        }) = &self.table
        else {
            return Ok(files);
        };

        // The digest depends only on the content. The names of the files change when a run writes
        // the same rows again.
        let mut digests: Vec<&str> = files.iter().map(|file| file.digest.as_str()).collect();
        digests.sort_unstable();
        let digest = if let [one] = digests.as_slice() {
            (*one).to_owned()
        } else {
            digest(blake3::hash(digests.concat().as_bytes()))
        };

        Ok(vec![InputFile {
            path: format!("{display_name}@{version}"),
            bytes: self.bytes,
            digest,
            parts: files.into_iter().map(|file| file.digest).collect(),
            records: self.rows,
        }])
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        self.files
            .iter()
            .try_for_each(|file| file.file.check_unchanged(&file.typed.source))
    }

    fn progress(&self) -> (u64, u64) {
        let Some(next) = self.pieces.get(self.next.load(Ordering::Relaxed)) else {
            return (self.bytes, self.bytes);
        };
        // Estimate the bytes from the rows, because the size of a part of a row group is unknown.
        let bytes = u128::from(self.bytes) * u128::from(next.before) / u128::from(self.rows.max(1));
        (bytes as u64, self.bytes)
    }
}
