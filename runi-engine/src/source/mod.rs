//! Reads files and converts them to typed batches. Several workers decode pieces of a source in parallel.
//!
//! ```text
//! open         compares the columns of the files with the contract        (`drift`)
//! next         serial and cheap: finds the next piece of whole records    (`text`, `typed`)
//! next_batch   parallel: converts cells to the types of the contract      (`csv`, `json`, `postgres`, `column`, `typed`)
//! ```
//!
//! Each record of a source becomes either one row of a batch or one [`Malformed`]. If a cell cannot be converted to the type of its field,
//! it is null in the batch and listed in [`CellFailures`], so the row can be quarantined with its original text. Values are never rounded
//! or truncated: a decimal with too many digits, or a time that is more precise than the field, is such a failure.

mod cell;
mod column;
mod comparison;
mod csv;
mod drift;
mod foreign;
mod json;
pub(crate) mod messages;
mod names;
mod nested;
mod parse;
mod path_columns;
pub mod plain;
pub(crate) mod postgres;
mod read_before;
pub mod shapes;
mod sheet;
mod text;
mod typed;
mod whole;

pub use comparison::{Comparator, Comparison};
pub use drift::Drift;
pub(crate) use drift::WARN_ABOUT_DRIFT;
pub(crate) use json::value::JsonText;
pub use read_before::ReadBefore;
pub(crate) use read_before::{Read, Seen, content, still_has};
pub use sheet::{DetectedSheet, detect_sheet};
pub use text::{converted, decompressed};
pub(crate) use typed::{footers, open_arrow, open_table, read_stream, stream_schema};
pub(crate) use whole::{contract_of, drain, read_all};

use crate::connector::{DataFile, FileKey};
use crate::error::EngineError;
use crate::rows::{CellFailures, Malformed, Rows};
use crate::sql::types::to_arrow_field;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use runi_model::contract::Contract;
use runi_model::ir::{Compression, Csv, Format, Location};
use runi_model::schema::Column;
use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

#[derive(Debug, Clone, Copy)]
pub struct SourceSpec<'a> {
    /// The name of the view.
    pub name: &'a str,
    pub location: &'a Location,
    /// Without a contract, the schema comes from the files.
    pub contract: Option<&'a Contract>,
    /// The workspace. Relative paths start here and must not leave it.
    pub root: &'a Path,
    /// Leaves out the files that an earlier run has read.
    pub read_before: Option<&'a ReadBefore>,
    /// What is true for all rows that the scenario needs. A connector may leave out others, as long as this does not change which rows are
    /// duplicates.
    pub needed: &'a [Comparison],
    /// The key of encrypted files. [`Connectors::read`](crate::connector::Connectors::read) sets it.
    pub key: Option<&'a FileKey>,
}

impl<'a> SourceSpec<'a> {
    /// For all rows.
    pub(crate) fn of(
        name: &'a str,
        location: &'a Location,
        contract: Option<&'a Contract>,
        root: &'a Path,
    ) -> Self {
        Self {
            name,
            location,
            contract,
            root,
            read_before: None,
            needed: &[],
            key: None,
        }
    }

    pub(crate) fn has_sensitive_fields(&self) -> bool {
        self.contract
            .is_some_and(|contract| !contract.sensitive_fields().is_empty())
    }

    /// The error for a file that cannot be read. `message` continues the sentence after the name of the file: "is not UTF-8".
    pub fn bad_input(&self, file: &str, message: impl Into<String>) -> EngineError {
        EngineError::BadInput {
            source_name: self.name.to_owned(),
            file: file.to_owned(),
            message: message.into(),
        }
    }

    /// The files below a directory that have the extension of the format.
    ///
    /// # Errors
    /// If a file has no extension, but a name such as `000000_0`, as those of Hive and Athena have. Its rows would be left out.
    pub(crate) fn files_of_directory<T>(
        &self,
        mut files: Vec<T>,
        path: fn(&T) -> Cow<'_, str>,
    ) -> Result<Vec<T>, EngineError> {
        let format = self.location.format.record_format();
        let is_data = |name: &str| {
            !name.contains('.')
                && name
                    .trim_start_matches("part-")
                    .starts_with(|c: char| c.is_ascii_digit())
        };
        for found in files
            .iter()
            .map(path)
            .filter(|found| !format.has_file(found))
        {
            if let Some(name) = found
                .rsplit(['/', '\\'])
                .next()
                .filter(|name| is_data(name))
            {
                let directory = self.location.path.trim_end_matches('/');
                let message = format!(
                    "has the file `{name}` without an extension; read all files with `path=\"{directory}/**/*\"`, or move it"
                );
                return Err(self.bad_input(directory, message));
            }
        }
        files.retain(|file| format.has_file(&path(file)));
        Ok(files)
    }

    /// What is true for all rows that the scenario needs, and also for all rows with the same key. So a file or a partition without such rows
    /// can be left out.
    pub(crate) fn needed_of_files(&self) -> impl Iterator<Item = &Comparison> {
        let is_in_keys = |column: &String| {
            self.contract
                .is_none_or(|contract| contract.unique_columns().all(|key| key.contains(column)))
        };
        self.needed
            .iter()
            .filter(move |comparison| is_in_keys(&comparison.column))
    }

    /// Whether the scenario may need rows with these values, which divide a dataset into partitions.
    pub(crate) fn needs(&self, partition: &HashMap<String, Option<String>>) -> bool {
        let value = |comparison: &Comparison| partition.get(&comparison.column);
        self.needed_of_files().all(|comparison| {
            value(comparison).is_none_or(|value| comparison.accepts(value.as_deref()))
        })
    }

    /// The declared compression of the files. Binary formats compress their own content, so this is `None` for them.
    #[must_use]
    pub fn compression(&self) -> Compression {
        match self.location.format {
            Format::FixedWidth(ref format) => format.compression,
            Format::Spreadsheet(_) => Compression::Auto,
            Format::Csv(Csv { compression, .. }) | Format::Json { compression } => compression,
            Format::Parquet { .. }
            | Format::Arrow
            | Format::Plugin(_)
            | Format::Delta
            | Format::Postgres { .. }
            | Format::Database { .. }
            | Format::Kafka(_) => Compression::None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadOptions {
    /// The maximum number of rows in a batch.
    pub batch_rows: usize,
    /// The approximate size of a piece of a text file. A longer record is not split.
    pub chunk_bytes: usize,
}

/// The maximum number of cells in a batch, so that wide tables do not need more memory than others.
const MAX_CELLS: usize = 1 << 19;

/// The maximum number of bytes that are stored of a malformed record.
const MAX_RAW: usize = 64 << 10;

impl ReadOptions {
    /// The maximum number of rows in a batch with these columns.
    fn rows_for(&self, schema: &Schema) -> usize {
        self.batch_rows
            .min(MAX_CELLS / schema.fields().len().max(1))
            .max(1)
    }
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self {
            batch_rows: 8192,
            chunk_bytes: 1 << 20,
        }
    }
}

/// A file that was read, for the run log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InputFile {
    /// Relative to the workspace if the file is inside it. A Delta table is one entry, `path@version`.
    pub path: String,
    /// The stored size, before any decompression.
    pub bytes: u64,
    /// `blake3:` and 64 hexadecimal digits: the hash of the stored bytes.
    pub digest: String,
    /// Includes malformed records.
    pub records: u64,
}

/// A source with a known schema. No rows were read yet.
pub struct OpenSource {
    /// The schema of all batches: [`contract_schema`] or, without a contract, the columns of the files.
    pub schema: SchemaRef,
    /// The drift that the contract allows.
    pub drift: Vec<Drift>,
    /// The number of records, if it is known before they are read.
    pub rows: Option<u64>,
    pub reader: Box<dyn SourceReader>,
}

impl OpenSource {
    /// A source without rows.
    pub(crate) fn empty(contract: &Contract) -> Self {
        Self {
            schema: contract_schema(contract),
            drift: Vec::new(),
            rows: Some(0),
            reader: Box::new(NoRows),
        }
    }
}

struct NoRows;

impl SourceReader for NoRows {
    fn next(&self) -> Result<Option<Box<dyn Piece>>, EngineError> {
        Ok(None)
    }

    fn finish(&self) -> Result<Vec<InputFile>, EngineError> {
        Ok(Vec::new())
    }

    fn check_unchanged(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn position(&self) -> (u64, u64) {
        (0, 0)
    }
}

impl fmt::Debug for OpenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenSource")
            .field("schema", &self.schema)
            .field("drift", &self.drift)
            .finish_non_exhaustive()
    }
}

/// Splits a source into pieces, and distributes them to any number of workers.
pub trait SourceReader: Send + Sync {
    /// The next piece, in ascending order of [`Piece::seq`]. `None` at the end.
    ///
    /// # Errors
    /// When a file cannot be read or decompressed.
    fn next(&self) -> Result<Option<Box<dyn Piece>>, EngineError>;

    /// The files that were read. Call it after [`Self::next`] has returned `None`.
    ///
    /// # Errors
    /// [`EngineError::Changed`] when a file was modified, replaced or removed since the source was opened. Also when a typed file cannot be
    /// read again for its digest.
    fn finish(&self) -> Result<Vec<InputFile>, EngineError>;

    /// Checks that the files have not changed since the source was opened. Call it after the second pass over a source.
    ///
    /// # Errors
    /// [`EngineError::Changed`] when a file was modified, replaced or removed.
    fn check_unchanged(&self) -> Result<(), EngineError>;

    /// The drift that was found while the rows were read. The contract allows it.
    fn late_drift(&self) -> Vec<Drift> {
        Vec::new()
    }

    /// The stored bytes that were distributed so far, and the stored size of all files.
    fn position(&self) -> (u64, u64);

    /// Whether no two rows can have the same key of the contract, so that nobody has to look for them.
    fn has_unique_keys(&self) -> bool {
        false
    }
}

/// A part of a source that is not decoded yet.
pub trait Piece: Send {
    /// The position of the piece in the source, from 0 and without gaps.
    fn seq(&self) -> u64;

    /// Converts the next rows of the piece. `None` at the end. This is the expensive part. Pieces can be decoded in parallel.
    ///
    /// # Errors
    /// When a typed file is damaged, or the contract does not allow the columns of a record. Invalid text records are not errors but
    /// [`Decoded::malformed`].
    fn next_batch(&mut self) -> Result<Option<Decoded>, EngineError>;
}

/// A batch of a source. Its size is limited, whatever the data.
#[derive(Debug)]
pub struct Decoded {
    pub rows: Rows,
    /// The cells that could not be converted.
    pub failures: Vec<CellFailures>,
    pub malformed: Vec<Malformed>,
    /// Includes malformed records.
    pub records: u64,
}

/// The schema that the batches of a source must have. All columns are nullable, even required ones, because rules and not the reader check
/// for nulls.
#[must_use]
pub fn contract_schema(contract: &Contract) -> SchemaRef {
    let fields = contract.fields.iter();
    let fields = fields.map(|field| {
        to_arrow_field(&Column {
            name: field.name.clone(),
            ty: field.ty.clone(),
            nullable: true,
        })
    });
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

/// The schema of columns that have neither types nor a contract.
fn text_schema(names: &[String]) -> SchemaRef {
    Arc::new(Schema::new(
        names
            .iter()
            .map(|name| Field::new(name, DataType::Utf8View, true))
            .collect::<Vec<_>>(),
    ))
}

/// Opens files in the format of the source: reads their start and compares their columns with the contract. With `since=last`, it leaves
/// out the files that an earlier run has read.
///
/// # Errors
/// When there are no files, a file has another format, or the contract does not allow its drift.
pub fn open_files(
    spec: &SourceSpec<'_>,
    files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, EngineError> {
    if files.is_empty() {
        return Err(EngineError::NoInput {
            source_name: spec.name.to_owned(),
            pattern: spec.location.path.clone(),
            nearest: None,
        });
    }
    let files = match spec.read_before {
        Some(before) => before.new_files(spec.name, files)?,
        None => files,
    };
    if let Some(contract) = spec.contract.filter(|_| files.is_empty()) {
        return Ok(OpenSource::empty(contract));
    }
    let files = if spec.location.is_shaped() {
        files
            .into_iter()
            .map(|file| file.with_shape(spec))
            .collect()
    } else {
        files
    };
    match &spec.location.format {
        Format::FixedWidth(format) => shapes::fixed::open(spec, format, files, options),
        Format::Spreadsheet(format) => sheet::open(spec, format, files, options),
        Format::Csv(format) => csv::open(spec, format, files, options),
        Format::Json { .. } => json::open(spec, files, options),
        Format::Parquet { .. } => typed::open_parquet(spec, files, options),
        Format::Arrow => typed::open_arrow(spec, files, options),
        Format::Plugin(used) => crate::plugin::source::open_files(spec, used, files, options),
        Format::Delta | Format::Postgres { .. } | Format::Database { .. } | Format::Kafka(_) => {
            Err(EngineError::Engine {
                context: format!("cannot open source `{}`", spec.name),
                message: "a table is not a file".to_owned(),
            })
        }
    }
}

/// The size of the batches for `rows` rows: at most `max_rows`, and as equal as possible, to avoid a very small last batch.
fn even_batch_rows(rows: usize, max_rows: usize) -> usize {
    let batches = rows.div_ceil(max_rows).max(1);
    rows.div_ceil(batches).max(1)
}
