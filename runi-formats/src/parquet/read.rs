//! Reads Parquet files. A piece is one batch of a row group.

use super::calendar::LegacyCalendar;
use super::deleted_rows::DeletedRows;
use super::footer::read_footers;
use super::logical_types::{LogicalTypes, logical_schema};
use super::row_group::RowGroup;
use super::split::ParquetSplit;
use super::zone_maps::ParquetCatalog;
use crate::typed::{BatchLayout, InputDigest, TypedColumns, TypedFile, TypedPiece, input_file};
use arrow::array::{ArrayRef, new_null_array};
use arrow::datatypes::{DataType, SchemaRef};
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use runi_io::StorageError;
use runi_io::digests::{TablePartition, derived_digest, table_digest};
use runi_io::payload::Payload;
use runi_io::source::{
    DataFile, InputFile, OpenSource, ReadOptions, SourcePiece, SourceReader, SourceSpec,
    SplitReader, contract_schema,
};
use runi_model::lock;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, OnceLock};

/// Reads the footers and compares the columns with the contract.
///
/// # Errors
/// When a file is not valid Parquet, or the contract does not allow its drift.
pub(crate) fn open(
    spec: &SourceSpec<'_>,
    files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let files: Vec<DataFile> = files
        .into_iter()
        .map(|file| InputDigest::prepare(spec, file))
        .collect();

    let mut columns = TypedColumns::new(spec, &files);
    let mut opened = Vec::with_capacity(files.len());
    let footers = read_footers(spec, &files)?;
    for (file, metadata) in files.into_iter().zip(footers) {
        if let Some(layout) = columns.add(&file, &logical_schema(&metadata, spec.contract))? {
            opened.push(ParquetFile::new(spec, file, metadata, layout));
        }
    }
    let (schema, drift) = columns.finish()?;

    // A snapshot has no file to take the schema from if all were pruned.
    let schema = spec.contract.map_or(schema, contract_schema);
    let reader = ParquetReader::new(opened, options.rows_for(&schema), None);
    Ok(OpenSource {
        schema,
        drift,
        rows: Some(reader.rows),
        reader: Box::new(reader),
    })
}

/// A Parquet file with its parsed footer.
#[derive(Debug)]
pub struct ParquetFile {
    pub file: DataFile,
    pub digest: InputDigest,
    pub metadata: ArrowReaderMetadata,
    pub typed: Arc<TypedFile>,
    pub calendar: LegacyCalendar,
    pub logical_types: LogicalTypes,
    /// The rows that a Delta table has deleted. They are neither read nor counted.
    pub deleted: DeletedRows,
    /// The metadata with the page index, once a predicate has needed it.
    pub page_index: OnceLock<Option<ArrowReaderMetadata>>,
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
            digest: InputDigest::new(spec, &file),
            calendar: LegacyCalendar::of(&metadata),
            logical_types: LogicalTypes::of(&metadata, &typed.layout.declared_types()),
            file,
            metadata,
            typed,
            deleted: DeletedRows::default(),
            page_index: OnceLock::new(),
        }
    }

    /// Describes the file for the run log. `indexed` is the hash of its content, if an executor has
    /// computed it.
    fn input(&self, indexed: Option<&String>) -> Result<InputFile, StorageError> {
        let stored: u64 = self
            .metadata
            .metadata()
            .row_groups()
            .iter()
            .map(|group| group.num_rows().max(0) as u64)
            .sum();
        let records = stored.saturating_sub(self.deleted.count() as u64);

        let mut input = match indexed {
            Some(digest) => InputFile {
                path: self.file.name.to_string(),
                bytes: self.file.bytes,
                digest: digest.clone(),
                parts: Vec::new(),
                records,
            },
            None => input_file(&self.file, &self.digest, records)?,
        };
        if self.deleted.count() > 0 {
            let mut hasher = blake3::Hasher::new();
            self.deleted
                .update_digest(hasher.update(input.digest.as_bytes()));
            input.digest = derived_digest(hasher.finalize(), &[input.digest.as_str()]);
        }
        Ok(input)
    }
}

/// The pieces that no worker has taken yet. They are created on demand, because their number comes
/// from footers, which can claim any number of rows.
#[derive(Default)]
struct PendingPieces {
    /// A row group leaves with its last piece, which then frees its readers.
    groups: VecDeque<PendingGroup>,
    /// The number of pieces that were taken.
    taken: u64,
}

struct PendingGroup {
    group: Arc<RowGroup>,
    /// The number of its next batch.
    batch: usize,
    /// The number of rows of the source before that batch.
    before: u64,
}

impl PendingPieces {
    fn pop(&mut self) -> Option<TypedPiece> {
        let next = self.groups.front_mut()?;
        let piece = Arc::clone(&next.group).piece(next.batch, self.taken);
        self.taken += 1;

        next.before += next.group.rows(next.batch) as u64;
        next.batch += 1;
        if next.batch == next.group.batches() {
            self.groups.pop_front();
        }
        Some(piece)
    }
}

/// Reads Parquet files as a source, one piece per batch of a row group.
pub struct ParquetReader {
    pieces: Mutex<PendingPieces>,
    pub(super) files: Vec<Arc<ParquetFile>>,
    /// All row groups, each with the stored rows to read.
    pub(super) selection: Vec<(ParquetSplit, Range<usize>)>,
    /// The nulls for each field that is not decoded. `None` unless the reader is restricted.
    placeholders: Option<Vec<Option<ArrayRef>>>,
    /// The hashes that executors have computed, by the index of the file.
    pub(super) indexed_digests: Mutex<HashMap<usize, String>>,
    pub(super) batch_rows: usize,
    pub(super) bytes_read: Arc<AtomicU64>,
    /// Set for a Delta table, which is logged as one input.
    pub(super) table: Option<VersionedTableName>,
    bytes: u64,
    pub rows: u64,
}

/// Identifies a version of a Delta table in the run log.
#[derive(Debug)]
pub struct VersionedTableName {
    /// The path for messages.
    pub display_name: String,
    pub version: u64,
    /// One for each file of the reader, in the same order.
    pub partitions: Vec<TablePartition>,
    /// See [`SourceSnapshot::details`](runi_io::source::SourceSnapshot::details).
    pub details: Payload,
}

impl ParquetReader {
    pub fn new(
        files: Vec<ParquetFile>,
        batch_rows: usize,
        table: Option<VersionedTableName>,
    ) -> Self {
        let files: Vec<Arc<ParquetFile>> = files.into_iter().map(Arc::new).collect();
        let splits = ParquetSplit::of_files(&files, &Arc::default());

        let all_rows = |split: ParquetSplit| {
            let rows = 0..split.stored_rows();
            (split, rows)
        };

        let reader = Self {
            pieces: Mutex::default(),
            placeholders: None,
            indexed_digests: Mutex::default(),
            batch_rows,
            bytes_read: Arc::default(),
            table,
            bytes: files.iter().map(|file| file.file.bytes).sum(),
            rows: splits.iter().map(|split| split.rows() as u64).sum(),
            selection: splits.into_iter().map(all_rows).collect(),
            files,
        };
        reader.queue_pieces();
        reader
    }

    /// The row groups and statistics of the source, which has this `schema`.
    pub fn catalog(&self, schema: SchemaRef) -> ParquetCatalog {
        ParquetCatalog::new(schema, &self.files)
    }

    /// Decodes only `fields`, by index; the others are null unless a row is quarantined. `ranges`
    /// has the stored rows to read for each split of the `catalog`. Call it before the first piece.
    ///
    /// Returns the number of rows that will not be read.
    pub fn restrict(
        &mut self,
        catalog: &ParquetCatalog,
        fields: &BTreeSet<usize>,
        ranges: &[Range<usize>],
    ) -> u64 {
        let mut nulls: HashMap<&DataType, ArrayRef> = HashMap::new();
        let mut placeholders = Vec::new();
        for (index, field) in catalog.schema().fields().iter().enumerate() {
            let ty = field.data_type();
            placeholders.push((!fields.contains(&index)).then(|| {
                let create = || new_null_array(ty, self.batch_rows);
                Arc::clone(nulls.entry(ty).or_insert_with(create))
            }));
        }

        self.placeholders = Some(placeholders);
        let splits = catalog.splits().iter().cloned();
        self.selection = splits.zip(ranges.iter().cloned()).collect();
        self.rows - self.queue_pieces()
    }

    /// Counts the bytes of the pages that the pieces have read.
    pub fn bytes_read(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.bytes_read)
    }

    /// The file of `split`, with only the columns that this reader decodes.
    pub(super) fn decoded_columns(&self, split: &ParquetSplit) -> Arc<TypedFile> {
        match &self.placeholders {
            Some(placeholders) => Arc::new(split.file.typed.skipping(placeholders)),
            None => Arc::clone(&split.file.typed),
        }
    }

    /// Replaces the pending pieces by those of the selection. Returns their number of rows.
    fn queue_pieces(&self) -> u64 {
        let mut pieces = lock(&self.pieces);
        pieces.groups.clear();

        let (mut before, mut read) = (0, 0);
        for (split, range) in &self.selection {
            if !range.is_empty() {
                let (typed, range) = (self.decoded_columns(split), range.clone());
                let group = RowGroup::new(split, typed, range, self.batch_rows, &self.bytes_read);
                read += group.total_rows() as u64;

                if group.total_rows() > 0 {
                    pieces.groups.push_back(PendingGroup {
                        group: Arc::new(group),
                        batch: 0,
                        before,
                    });
                }
            }
            before += split.rows() as u64;
        }
        read
    }
}

impl SourceReader for ParquetReader {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        let piece = lock(&self.pieces).pop();
        Ok(piece.map(|piece| Box::new(piece) as Box<dyn SourcePiece>))
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        self.check_unchanged()?;
        let indexed = lock(&self.indexed_digests);
        let files = self
            .files
            .iter()
            .enumerate()
            .map(|(index, file)| file.input(indexed.get(&index)))
            .collect::<Result<Vec<_>, _>>()?;
        let Some(VersionedTableName {
            display_name,
            version,
            partitions,
            ..
        }) = &self.table
        else {
            return Ok(files);
        };

        let digests = files.iter().map(|file| file.digest.as_str());
        let digest = table_digest(digests.zip(partitions));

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
        let pieces = lock(&self.pieces);
        let Some(next) = pieces.groups.front() else {
            return (self.bytes, self.bytes);
        };
        // Estimate the bytes from the rows, because the size of a part of a row group is unknown.
        let bytes = u128::from(self.bytes) * u128::from(next.before) / u128::from(self.rows.max(1));
        (bytes as u64, self.bytes)
    }

    fn as_splits(&self) -> Option<&dyn SplitReader> {
        Some(self)
    }
}
