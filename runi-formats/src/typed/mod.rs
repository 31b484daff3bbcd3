//! Reads typed formats: Parquet, Arrow IPC and Delta tables. Their columns are cast to the types of
//! the contract if it allows this.

mod encodings;
pub(crate) mod guard;
pub(crate) mod layout;
mod parts;

pub use encodings::with_variants_as_json;
pub(crate) use encodings::{child_fields, map_children, with_child_fields};
pub use guard::guarded;
pub use layout::BatchLayout;
pub use parts::aligned;

use crate::encode::columns::substitute;
use crate::path_columns;
use crate::shapes::file_cells;
use crate::struct_drift::StructDrift;
use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::buffer::Buffer;
use arrow::compute::can_cast_types;
use arrow::datatypes::{Field, Schema, SchemaRef};
use runi_io::StorageError;
use runi_io::batches::{buffers, divide};
use runi_io::canonical;
use runi_io::digests::version_digest;
use runi_io::display::value_to_string;
use runi_io::rows::{RawCell, RawRecords, RowBatch, SourceChunk};
use runi_io::source::drift::{self, ColumnMatch};
use runi_io::source::{
    DataFile, DecodedBatch, InputFile, SchemaDrift, SourcePiece, SourceSpec, content_digest,
    contract_schema, even_batch_rows,
};
use runi_io::types::{from_arrow, to_arrow, widens};
use runi_model::contract::Contract;
use runi_model::ir::StorageFormat;
use runi_model::types::DataType;
use rustc_hash::FxHashSet;
use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

/// Matches the columns of all files of a source with the contract.
pub(crate) struct TypedColumns<'a> {
    spec: &'a SourceSpec<'a>,
    files: usize,
    drift: Vec<SchemaDrift>,
    /// The name and the schema of the first file.
    first: Option<(Arc<str>, SchemaRef)>,
}

impl<'a> TypedColumns<'a> {
    pub(crate) fn new(spec: &'a SourceSpec<'a>, files: &[DataFile]) -> Self {
        Self {
            spec,
            files: files.len(),
            drift: Vec::new(),
            first: None,
        }
    }

    /// Adds a file. Without a contract, all files must have the same columns. `None` if the
    /// scenario needs none of its rows.
    pub(crate) fn add(
        &mut self,
        file: &DataFile,
        columns: &Schema,
    ) -> Result<Option<BatchLayout>, StorageError> {
        let constants = path_columns::values(self.spec, file, |name| {
            columns.fields().find(name).is_some()
        });
        let with_constants = match self.spec.contract.filter(|_| !constants.is_empty()) {
            Some(contract) => {
                &path_columns::with_values(columns, &constants, &contract_schema(contract))
            }
            None => columns,
        };
        let (fields, drift) = SourceFields::new(self.spec, &file.name, with_constants)?;

        // The pages of a connector have the same name.
        let is_named = self.files > 1 && self.spec.location.plugin_connector().is_none();
        self.drift.extend(
            drift
                .into_iter()
                .map(|drift| drift.in_file(is_named, &file.name)),
        );

        let (name, expected) = self
            .first
            .get_or_insert_with(|| (Arc::clone(&file.name), Arc::clone(&fields.schema)));
        if *expected != fields.schema {
            return Err(self
                .spec
                .bad_input(&file.name, format!("has different columns than `{name}`")));
        }

        if self.spec.needs(&constants) {
            BatchLayout::new(&fields, columns, &constants)
                .map(|layout| Some(layout.with_cells(file_cells(file, &constants))))
        } else {
            Ok(None)
        }
    }

    /// The schema of the source and its drift.
    ///
    /// # Errors
    /// When the contract does not allow the drift.
    pub(crate) fn finish(self) -> Result<(SchemaRef, Vec<SchemaDrift>), StorageError> {
        let found = if matches!(self.spec.location.format, StorageFormat::Plugin(_)) {
            drift::for_plugin(self.spec, self.drift, self.files)
        } else {
            self.drift
        };
        let drift = drift::check(self.spec, found)?;
        Ok((
            self.first
                .map_or_else(|| Arc::new(Schema::empty()), |(_, schema)| schema),
            drift,
        ))
    }
}

/// The schema of a source, and the column name for each of its fields.
#[derive(Debug)]
pub struct SourceFields {
    pub schema: SchemaRef,
    pub columns: Vec<Option<String>>,
    /// Whether a string column can be parsed as any field type. Plugin output is often untyped, or
    /// only distinguishes numbers, and database drivers send some numbers as strings.
    parses_strings: bool,
}

impl SourceFields {
    /// Matches the columns of a file or table with the contract. Without a contract, uses all
    /// columns.
    pub fn new(
        spec: &SourceSpec<'_>,
        display_name: &str,
        source: &Schema,
    ) -> Result<(Self, Vec<SchemaDrift>), StorageError> {
        let bad = |message: String| spec.bad_input(display_name, message);
        let format = &spec.location.format;
        let parses_strings = matches!(format, StorageFormat::Plugin(_)) || format.is_database();
        let mut seen = FxHashSet::default();
        if let Some(duplicate) = source
            .fields()
            .iter()
            .find(|field| !seen.insert(field.name()))
        {
            return Err(bad(format!("has the column `{}` twice", duplicate.name())));
        }

        let Some(contract) = spec.contract else {
            let field = |field: &Arc<Field>| {
                let restored = runi_io::json::restored(&with_variants_as_json(field));
                let ty = from_arrow(restored.data_type()).ok_or_else(|| {
                    bad(format!(
                        "has the column `{}` with the unsupported type {}",
                        field.name(),
                        field.data_type()
                    ))
                })?;
                Ok(Field::new(field.name(), to_arrow(&ty), true))
            };
            let fields = source
                .fields()
                .iter()
                .map(field)
                .collect::<Result<Vec<_>, StorageError>>()?;
            let columns = fields
                .iter()
                .map(|field| Some(field.name().clone()))
                .collect();
            return Ok((
                Self {
                    schema: Arc::new(Schema::new(fields)),
                    columns,
                    parses_strings,
                },
                Vec::new(),
            ));
        };

        let names: Vec<String> = source
            .fields()
            .iter()
            .map(|field| field.name().clone())
            .collect();
        let matched = ColumnMatch::by_name(contract, &names);
        let schema = contract_schema(contract);
        let targets = matched.read_fields(contract);
        let mut drift = matched.drift;

        let mut columns = vec![None; contract.fields.len()];
        let mut structs = StructDrift::default();
        for (column, target) in source.fields().iter().zip(targets) {
            let Some(index) = target else { continue };
            let column = match runi_io::json::has_json(schema.field(index).data_type()) {
                true => &with_variants_as_json(column),
                false => &**column,
            };
            let stored = runi_io::json::stored(schema.field(index));
            let wanted = stored.data_type();
            // A contract must be able to read what it has written. A cell that does not fit is
            // quarantined.
            let is_loose =
                |ty: DataType| ty == DataType::String || ty.is_numeric() && wanted.is_numeric();
            let is_untyped = parses_strings && from_arrow(column.data_type()).is_some_and(is_loose);
            if !is_untyped
                && substitute(&spec.location.format, wanted).as_ref() != Some(column.data_type())
            {
                drift.extend(retyped(contract, index, column));
            }
            if let Some((field, actual)) = contract
                .fields
                .get(index)
                .zip(from_arrow(column.data_type()))
            {
                structs.add_type(&field.name, &field.ty, &actual);
            }

            if !can_cast_types(&parts::by_name(column.data_type(), wanted), wanted) {
                let declared = schema.field(index).name();
                return Err(bad(format!(
                    "has the column `{}` as {}, which cannot be cast for `{declared}`",
                    column.name(),
                    column.data_type()
                )));
            }
            if let Some(slot) = columns.get_mut(index) {
                *slot = Some(column.name().clone());
            }
        }
        drift.extend(structs.finish(false));

        Ok((
            Self {
                schema,
                columns,
                parses_strings,
            },
            drift,
        ))
    }
}

fn retyped(contract: &Contract, index: usize, column: &Field) -> Option<SchemaDrift> {
    let field = contract.fields.get(index)?;
    let actual = from_arrow(column.data_type());
    if actual
        .as_ref()
        .is_some_and(|actual| can_represent(&as_text(&field.ty), actual))
    {
        return None;
    }
    let actual = actual.map_or_else(
        || column.data_type().to_string(),
        |actual| actual.to_string(),
    );
    Some(SchemaDrift::Retyped {
        field: field.name.clone(),
        declared: field.ty.to_string(),
        actual,
    })
}

/// Whether `declared` can represent every value of `actual` without a change. Fields of a struct
/// are matched by name. If the file does not have a field, it is null. If the contract does not
/// have it, it is ignored.
fn can_represent(declared: &DataType, actual: &DataType) -> bool {
    match (declared, actual) {
        // The zone only affects how a timestamp is displayed.
        (
            DataType::Timestamp {
                unit: to,
                zone: Some(_),
            },
            DataType::Timestamp {
                unit: from,
                zone: Some(_),
            },
        ) => from <= to,
        (DataType::List(declared), DataType::List(actual)) => can_represent(declared, actual),
        (DataType::Map(key, value), DataType::Map(actual_key, actual_value)) => {
            can_represent(key, actual_key) && can_represent(value, actual_value)
        }
        (DataType::Struct(declared), DataType::Struct(actual)) => {
            let part = |(name, ty): &(String, DataType)| {
                actual
                    .iter()
                    .find(|(other, _)| other == name)
                    .map(|(_, other)| can_represent(ty, other))
            };
            let mut both = declared.iter().filter_map(part).peekable();
            // Two structs without a common field are different types.
            both.peek().is_some() && both.all(|held| held)
        }
        _ => widens(actual, declared),
    }
}

/// Replaces enums and `json` by strings, because their values are checked later.
fn as_text(ty: &DataType) -> DataType {
    match ty {
        DataType::Enum(_) | DataType::Json => DataType::String,
        DataType::List(item) => DataType::List(Box::new(as_text(item))),
        DataType::Struct(fields) => DataType::Struct(
            fields
                .iter()
                .map(|(name, ty)| (name.clone(), as_text(ty)))
                .collect(),
        ),
        DataType::Map(key, value) => {
            DataType::Map(Box::new(as_text(key)), Box::new(as_text(value)))
        }
        other => other.clone(),
    }
}

/// How the run log identifies a file. The readers of typed formats may skip most of it.
#[derive(Debug)]
pub enum InputDigest {
    /// The hash of the file. The parts that nothing decodes are read only for it.
    Content,
    /// A [`version_digest`], which needs no read.
    Version(String),
}

impl InputDigest {
    /// Hashes `file` while it is read, if the run needs its hash. Call this before any read.
    #[must_use]
    pub fn prepare(spec: &SourceSpec<'_>, file: DataFile) -> DataFile {
        // An executor hashes a file when it indexes it.
        if needs_hash(spec, &file) && spec.snapshot.is_none() {
            file.hashed_while_read()
        } else {
            file
        }
    }

    /// Call this before reading the rows of `file`.
    pub(crate) fn new(spec: &SourceSpec<'_>, file: &DataFile) -> Self {
        if needs_hash(spec, file) {
            return Self::Content;
        }

        // Another write could still leave the version as it is, so no later read may match it.
        let read_at = (!file.racy_for().is_zero()).then(SystemTime::now);
        let metadata = format!("{:?}", (&file.name, file.bytes, file.version(), read_at));
        Self::Version(version_digest(blake3::hash(metadata.as_bytes())))
    }
}

fn needs_hash(spec: &SourceSpec<'_>, file: &DataFile) -> bool {
    // A table never reuses the name of a data file.
    let is_immutable = spec.location.format.is_versioned();
    spec.hashes_content || (file.version().is_none() && !is_immutable)
}

/// Describes a file for the run log.
pub(crate) fn input_file(
    file: &DataFile,
    digest: &InputDigest,
    records: u64,
) -> Result<InputFile, StorageError> {
    let digest = match digest {
        InputDigest::Content => content_digest(file)?,
        InputDigest::Version(digest) => digest.clone(),
    };

    Ok(InputFile {
        path: file.name.to_string(),
        bytes: file.bytes,
        digest,
        parts: Vec::new(),
        records,
    })
}

/// Data that all pieces of a file share.
#[derive(Debug)]
pub struct TypedFile {
    pub(crate) source: Arc<str>,
    pub(crate) display_name: Arc<str>,
    pub(crate) layout: BatchLayout,
}

impl TypedFile {
    /// See [`BatchLayout::skipping`].
    pub(crate) fn skipping(&self, placeholders: &[Option<ArrayRef>]) -> Self {
        Self {
            source: Arc::clone(&self.source),
            display_name: Arc::clone(&self.display_name),
            layout: self.layout.skipping(placeholders),
        }
    }

    /// Converts a batch of the file to the schema of the contract. `first` is the number of its
    /// first row, from 1. If the rows are not consecutive, `numbers` has that of each row.
    fn decode(
        &self,
        read: RecordBatch,
        first: u64,
        numbers: Option<Vec<u64>>,
        skipped: Option<DeferredColumns>,
    ) -> Result<DecodedBatch, StorageError> {
        let records = read.num_rows() as u64;
        let (batch, failures) = self.layout.apply(&read)?;
        let raw = TypedRecords {
            batch: read,
            skipped,
            first,
            numbers,
            file_level_cells: self.layout.file_level_cells.clone(),
        };
        let chunk = SourceChunk {
            source: Arc::clone(&self.source),
            file: Arc::clone(&self.display_name),
            raw: Box::new(raw),
        };
        Ok(DecodedBatch {
            rows: RowBatch::from_chunk(batch, chunk),
            failures,
            malformed: Vec::new(),
            records,
        })
    }
}

/// Reads the next batch of a piece. `None` at the end.
type ReadBatch = Box<dyn FnMut() -> Result<Option<RecordBatch>, StorageError> + Send>;

/// Adds the columns that a piece has not decoded to some of its rows, which it gets with their
/// positions in the piece.
pub(crate) type SkippedColumns =
    Arc<dyn Fn(Range<usize>, &RecordBatch) -> Result<RecordBatch, StorageError> + Send + Sync>;

/// A part of a typed file.
pub(crate) struct TypedPiece {
    file: Arc<TypedFile>,
    seq: u64,
    /// The number of its first row in the file, from 1.
    number: u64,
    /// The number of each row instead, if the file has deleted rows.
    numbers: Option<Vec<u64>>,
    max_rows: usize,
    read: ReadBatch,
    /// The rest of a batch that was divided.
    waiting: VecDeque<RecordBatch>,
    skipped: Option<SkippedColumns>,
    /// The number of rows that were returned.
    position: usize,
}

impl TypedPiece {
    pub(crate) fn new(
        file: Arc<TypedFile>,
        seq: u64,
        number: u64,
        max_rows: usize,
        read: ReadBatch,
    ) -> Self {
        Self {
            file,
            seq,
            number,
            numbers: None,
            max_rows,
            read,
            waiting: VecDeque::new(),
            skipped: None,
            position: 0,
        }
    }

    pub(crate) fn with_skipped_columns(self, skipped: Option<SkippedColumns>) -> Self {
        Self { skipped, ..self }
    }

    pub(crate) fn with_numbers(self, numbers: Option<Vec<u64>>) -> Self {
        Self { numbers, ..self }
    }
}

impl SourcePiece for TypedPiece {
    fn seq(&self) -> u64 {
        self.seq
    }

    fn next_batch(&mut self) -> Result<Option<DecodedBatch>, StorageError> {
        let file = Arc::clone(&self.file);
        guarded(&file.source, &file.display_name, || {
            while self.waiting.is_empty() {
                let Some(batch) = (self.read)()? else {
                    return Ok(None);
                };
                self.waiting =
                    divide(&batch, even_batch_rows(batch.num_rows(), self.max_rows)).into();
            }
            let Some(batch) = self.waiting.pop_front() else {
                return Ok(None);
            };

            let rows = self.position..self.position + batch.num_rows();
            self.position = rows.end;
            let first = self.number + rows.start as u64;
            let numbers = self.numbers.as_ref().map(|all| all[rows.clone()].to_vec());
            let skipped = self.skipped.clone().map(|read| DeferredColumns {
                read,
                rows,
                complete: OnceLock::new(),
            });
            file.decode(batch, first, numbers, skipped).map(Some)
        })
    }
}

/// The original rows of a batch, before any cast.
#[derive(Debug)]
struct TypedRecords {
    batch: RecordBatch,
    skipped: Option<DeferredColumns>,
    first: u64,
    /// The number of each row, if they do not count up from `first`.
    numbers: Option<Vec<u64>>,
    file_level_cells: Vec<RawCell>,
}

/// The columns of a batch that are only read if one of its rows is quarantined.
struct DeferredColumns {
    read: SkippedColumns,
    rows: Range<usize>,
    /// The batch with all of its columns.
    complete: OnceLock<RecordBatch>,
}

impl fmt::Debug for DeferredColumns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeferredColumns").finish_non_exhaustive()
    }
}

impl RawRecords for TypedRecords {
    fn fetch(&self) -> Result<(), StorageError> {
        if let Some(skipped) = &self.skipped
            && skipped.complete.get().is_none()
        {
            let complete = (skipped.read)(skipped.rows.clone(), &self.batch)?;
            skipped.complete.get_or_init(|| complete);
        }
        Ok(())
    }

    fn cells(&self, row: usize) -> Vec<RawCell> {
        let complete = self.skipped.as_ref().and_then(|it| it.complete.get());
        let batch = complete.unwrap_or(&self.batch);
        let schema = batch.schema();
        let cell = |(field, column): (&Arc<Field>, &Arc<dyn Array>)| {
            let text = column.is_valid(row).then(|| {
                value_to_string(column, row)
                    .ok()
                    .or_else(|| canonical::text(column, row).ok().flatten())
            });
            RawCell {
                column: field.name().clone(),
                text: text.flatten(),
                json: false,
            }
        };
        schema
            .fields()
            .iter()
            .zip(batch.columns())
            .map(cell)
            .chain(self.file_level_cells.iter().cloned())
            .collect()
    }

    fn number(&self, row: usize) -> u64 {
        match &self.numbers {
            Some(numbers) => numbers[row],
            None => self.first + row as u64,
        }
    }

    fn line(&self, _: usize) -> Option<u64> {
        None
    }

    fn buffers(&self) -> Vec<Buffer> {
        buffers(&self.batch)
    }
}
