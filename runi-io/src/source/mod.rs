//! The read path: opens a source and decodes it into typed batches, in parallel.
//!
//! ```text
//! open         compares the columns of the files with the contract
//! next         serial and cheap: finds the next piece of whole records
//! next_batch   parallel: converts cells to the types of the contract
//! ```
//!
//! Each record of a source becomes either one row of a batch or one [`MalformedRecord`]. If a cell
//! cannot be converted to the type of its field, it is null in the batch and listed in
//! [`CellFailures`], so the row can be quarantined with its original text. Values are never rounded
//! or truncated: a decimal with too many digits, or a time that is more precise than the field, is
//! such a failure.

mod change_feed;
mod comparison;
mod copies;
mod delta_guard;
mod demand;
pub mod drift;
mod file;
pub mod local;
mod log;
mod names;
mod pins;
mod read_before;
mod read_hasher;
mod splits;
mod status;

pub use change_feed::{
    ChangeBatch, ChangeFeed, ChangeSource, FeedCursor, FeedLimits, FeedUpdate,
    SnapshotTransactions, TargetKey,
};
pub use comparison::{ColumnComparison, Comparator};
pub use copies::{Decompress, ReplacedHead, StoredHead};
pub use delta_guard::{DELTA_LOG, reject_delta_files, reject_metadata_files};
pub use demand::SourceDemand;
pub use drift::{SchemaDrift, WARN_ABOUT_DRIFT};
pub use file::{
    Blob, BlobReader, DataFile, FileReadOptions, LineConverter, LineReader, OpenFile, ReadAt,
    ReadDecompressed,
};
pub use log::{LogConnection, LogSource, PartitionOffsets, RecordStamp};
pub use names::NameIndex;
pub use pins::{FileListing, SourcePins};
pub use read_before::{
    FileStamp, LaterFiles, OldPrefix, OrderedSinks, RankingFields, ReadBefore, ReadFiles,
    RewritePolicy, TableVersion, add_files, content_digest, still_has,
};
pub use splits::{SnapshotFile, SourceSnapshot, SourceSplit, SplitReader, SplitRows};
pub use status::{CommitHorizon, CursorColumn, SourceIdentity, SourceStatus};

use crate::dataset::LOAD_COLUMN;
use crate::error::StorageError;
use crate::rows::{CellFailures, MalformedRecord, RowBatch};
use crate::secret::FileKey;
use crate::types::to_arrow_field;
use arrow::datatypes::{Schema, SchemaRef};
use runi_model::contract::Contract;
use runi_model::ir::{Compression, CsvDialect, DataLocation, StorageFormat};
use runi_model::schema::Column;
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::{self, Debug};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Reads the locations of a connector.
pub trait Source: Debug + Send + Sync {
    /// Opens a location. A run opens a large keyed source a second time while the first reader is
    /// still alive, and both must return the same rows in the same order.
    ///
    /// # Errors
    /// [`StorageError::NoInput`] when the location does not exist. Other errors when it cannot be
    /// read, or the contract does not allow its schema drift.
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError>;

    /// Returns an instance with its own snapshots, or `None` if the source takes none. A run must
    /// not join the snapshot of a concurrent run, which may predate its upstream's commit.
    ///
    /// `sources` are all locations that the run may read through this connector, in case they have
    /// to be locked before the snapshot is taken.
    fn for_run(&self, _sources: &[&DataLocation]) -> Option<Arc<dyn Source>> {
        None
    }

    /// An opaque string that changes whenever the rows do. `None` if the table does not exist,
    /// or has no versions.
    ///
    /// # Errors
    /// When the table cannot be read.
    fn version(&self, _spec: &SourceSpec<'_>) -> Result<Option<String>, StorageError> {
        Ok(None)
    }

    /// Describes a table with `since=`. A run asks before it opens any source, so the answer
    /// predates its snapshot. `cursor` is `None` for `since=last`.
    ///
    /// # Errors
    /// As [`Source::read`].
    fn status(
        &self,
        _spec: &SourceSpec<'_>,
        _cursor: Option<CursorColumn<'_>>,
    ) -> Result<SourceStatus, StorageError> {
        Ok(SourceStatus::default())
    }

    /// Lists the files that hold exactly the rows of the source, sorted by path. `None` if there is
    /// no such list, as in a database, or in a table with deletion vectors.
    ///
    /// # Errors
    /// As [`Source::read`].
    fn files(&self, _spec: &SourceSpec<'_>) -> Result<Option<Vec<DataFile>>, StorageError> {
        Ok(None)
    }
}

/// What a [`Source`] is asked to read.
#[derive(Debug, Clone, Copy)]
pub struct SourceSpec<'a> {
    /// The name of the view.
    pub name: &'a str,
    pub location: &'a DataLocation,
    /// Without a contract, the schema comes from the files.
    pub contract: Option<&'a Contract>,
    /// The workspace. Relative paths start here and must not leave it.
    pub root: &'a Path,
    /// Skips the files that an earlier run has read.
    pub read_before: Option<&'a ReadBefore>,
    /// Set on an executor: the source must consist of exactly these files, whatever has been added
    /// since the driver opened it. It takes the place of `read_before`.
    pub snapshot: Option<&'a SourceSnapshot>,
    /// See [`SourceSpec::pinned_files`] and [`SourceSpec::pinned_version`]. `None` outside of a run.
    pub pins: Option<&'a SourcePins>,
    /// What the scenario uses. `None` means everything.
    pub demand: Option<&'a SourceDemand>,
    /// Whether [`InputFile::digest`] must be the hash of the content, even if that means reading
    /// the parts of a file that nothing decodes.
    pub hashes_content: bool,
    /// Whether a dangling symbolic link counts as a missing file instead of an error. An incremental
    /// source loses nothing that way: it has read the file, or will read it when it arrives.
    pub skips_dangling_links: bool,
    /// Whether the source reads its own scenario's output, with `type=previous`.
    pub is_previous_output: bool,
    /// The key of encrypted files. [`Connectors::read`](crate::connector::Connectors::read) sets
    /// it.
    pub key: Option<&'a FileKey>,
    /// Set by a signal. A source that is slow to open then returns [`StorageError::Interrupted`].
    pub interrupt: &'a AtomicBool,
}

impl<'a> SourceSpec<'a> {
    /// A spec that reads all rows, without predicates, a checkpoint or a key.
    pub fn of(
        name: &'a str,
        location: &'a DataLocation,
        contract: Option<&'a Contract>,
        root: &'a Path,
    ) -> Self {
        static NEVER: AtomicBool = AtomicBool::new(false);

        Self {
            name,
            location,
            contract,
            root,
            read_before: None,
            snapshot: None,
            pins: None,
            demand: None,
            hashes_content: true,
            skips_dangling_links: false,
            is_previous_output: false,
            key: None,
            interrupt: &NEVER,
        }
    }

    /// Whether the contract asks for [`LOAD_COLUMN`], which a database otherwise hides. A rewrite of
    /// the stored rows needs it.
    #[must_use]
    pub fn wants_load_column(&self) -> bool {
        self.contract
            .is_some_and(|contract| contract.field(LOAD_COLUMN).is_some())
    }

    pub fn has_sensitive_fields(&self) -> bool {
        self.contract
            .is_some_and(|contract| !contract.sensitive_fields().is_empty())
    }

    /// The error for a file that cannot be read. `message` continues the sentence after the name of
    /// the file: "is not UTF-8".
    pub fn bad_input(&self, file: &str, message: impl Into<String>) -> StorageError {
        StorageError::BadInput {
            source_name: self.name.to_owned(),
            file: file.to_owned(),
            message: message.into(),
        }
    }

    /// Replaces the `error` for an invalid file by [`StorageError::Changed`] if that file, one of
    /// `files`, has changed since it was found. It may have been read while it was written.
    pub fn attribute_to_change(&self, error: StorageError, files: &[DataFile]) -> StorageError {
        let (StorageError::BadInput { file: name, .. } | StorageError::BadShape { file: name, .. }) =
            &error
        else {
            return error;
        };

        let invalid = files.iter().find(|file| *file.name == **name);
        let change = invalid.and_then(|file| file.check_unchanged(self.name).err());
        change.unwrap_or(error)
    }

    /// The files below a directory that have the extension of the format.
    ///
    /// # Errors
    /// If a file has no extension but is named like Hive or Athena output, such as `000000_0`. Its
    /// rows would otherwise be silently skipped.
    pub fn files_of_directory<T>(
        &self,
        mut files: Vec<T>,
        path: fn(&T) -> Cow<'_, str>,
    ) -> Result<Vec<T>, StorageError> {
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
                    "has the file `{name}` without an extension; read all files with \
                     `path=\"{directory}/**/*\"`, or move it"
                );
                return Err(self.bad_input(directory, message));
            }
        }

        files.retain(|file| format.has_file(&path(file)));
        Ok(files)
    }

    /// See [`SourceDemand::scope`].
    pub fn scope(&self) -> &[ColumnComparison] {
        self.demand.map_or(&[], |demand| demand.scope.as_slice())
    }

    /// The predicates that are safe for pruning files and partitions, because they hold equally for
    /// all rows with the same key. There are none for a snapshot, which is already pruned.
    pub fn pruning_predicates(&self) -> impl Iterator<Item = &ColumnComparison> {
        let is_in_keys = |column: &String| {
            self.contract
                .is_none_or(|contract| contract.unique_columns().all(|key| key.contains(column)))
        };
        self.scope()
            .iter()
            .filter(move |comparison| self.snapshot.is_none() && is_in_keys(&comparison.column))
    }

    /// Whether a partition with these values may contain needed rows.
    pub fn needs(&self, partition: &HashMap<String, Option<String>>) -> bool {
        let value = |comparison: &ColumnComparison| partition.get(&comparison.column);
        self.pruning_predicates().all(|comparison| {
            value(comparison).is_none_or(|value| comparison.accepts(value.as_deref()))
        })
    }

    /// The declared compression of the files. Binary formats compress their own content, so this is
    /// `None` for them.
    #[must_use]
    pub fn compression(&self) -> Compression {
        match self.location.format {
            StorageFormat::FixedWidth(ref format) => format.compression,
            StorageFormat::Spreadsheet(_) => Compression::Auto,
            StorageFormat::Csv(CsvDialect { compression, .. })
            | StorageFormat::Json { compression } => compression,
            _ => Compression::None,
        }
    }
}

/// Limits on the size of the batches that a source returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadOptions {
    /// The maximum number of rows in a batch.
    pub batch_rows: usize,
    /// The approximate size of a piece of a text file. A longer record is not split.
    pub chunk_bytes: usize,
}

/// The maximum number of cells in a batch, so that wide tables do not need more memory than others.
const MAX_CELLS: usize = 1 << 19;

impl ReadOptions {
    /// The maximum number of rows in a batch with these columns.
    pub fn rows_for(&self, schema: &Schema) -> usize {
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputFile {
    /// Relative to the workspace if the file is inside it. A Delta table is one entry,
    /// `path@version`.
    pub path: String,
    /// The stored size, before any decompression.
    pub bytes: u64,
    /// `blake3:` and 64 hexadecimal digits: the hash of the stored bytes. Without
    /// [`SourceSpec::hashes_content`], it may be a
    /// [`version_digest`](crate::digests::version_digest), as it is for a table that was only read
    /// in part.
    pub digest: String,
    /// For a table, the digests of its data files. Empty otherwise.
    pub parts: Vec<String>,
    /// Includes malformed records.
    pub records: u64,
}

impl InputFile {
    /// The digests of the files that hold the rows.
    pub fn file_digests(&self) -> impl Iterator<Item = &str> {
        let own = self.parts.is_empty().then_some(&self.digest);
        self.parts.iter().chain(own).map(String::as_str)
    }
}

/// A source with a known schema. No rows were read yet.
pub struct OpenSource {
    /// The schema of all batches: [`contract_schema`] or, without a contract, the columns of the
    /// files.
    pub schema: SchemaRef,
    /// The drift that the contract allows.
    pub drift: Vec<SchemaDrift>,
    /// The number of records, if it is known before they are read.
    pub rows: Option<u64>,
    pub reader: Box<dyn SourceReader>,
}

impl OpenSource {
    /// A source without rows.
    pub fn empty(contract: &Contract) -> Self {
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
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        Ok(None)
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        Ok(Vec::new())
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn progress(&self) -> (u64, u64) {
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
pub trait SourceReader: Any + Send + Sync {
    /// The next piece, in ascending order of [`SourcePiece::seq`]. `None` at the end.
    ///
    /// # Errors
    /// When a file cannot be read or decompressed.
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError>;

    /// The files that were read. Call it after [`Self::next`] has returned `None`.
    ///
    /// # Errors
    /// [`StorageError::Changed`] when a file was modified, replaced or removed since the source was
    /// opened. Also when a typed file cannot be read again for its digest.
    fn finish(&self) -> Result<Vec<InputFile>, StorageError>;

    /// Checks that the files have not changed since the source was opened. Call it after the second
    /// pass over a source.
    ///
    /// # Errors
    /// [`StorageError::Changed`] when a file was modified, replaced or removed.
    fn check_unchanged(&self) -> Result<(), StorageError>;

    /// The drift that was found while the rows were read. The contract allows it.
    fn late_drift(&self) -> Vec<SchemaDrift> {
        Vec::new()
    }

    /// The stored bytes handed out so far, and the stored size of all files.
    fn progress(&self) -> (u64, u64);

    /// Whether the source guarantees the contract's keys to be unique, so that the engine can skip
    /// the duplicate check.
    fn has_unique_keys(&self) -> bool {
        false
    }

    /// The [unused fields](SourceDemand::unused_fields) that were not read. They are null in all
    /// batches. The source guarantees that their real values satisfy the contract, so the engine
    /// must not evaluate their rules.
    fn omitted_fields(&self) -> &[String] {
        &[]
    }

    /// `None` if only this process can read the source.
    fn as_splits(&self) -> Option<&dyn SplitReader> {
        None
    }
}

/// A part of a source that is not decoded yet.
pub trait SourcePiece: Send {
    /// The position of the piece in the source, from 0 and without gaps.
    fn seq(&self) -> u64;

    /// Converts the next rows of the piece. `None` at the end. This is the expensive part. Pieces
    /// can be decoded in parallel.
    ///
    /// # Errors
    /// When a typed file is damaged, or the contract does not allow the columns of a record.
    /// Invalid text records are not errors but [`DecodedBatch::malformed`].
    fn next_batch(&mut self) -> Result<Option<DecodedBatch>, StorageError>;
}

/// A batch of a source. Its size is limited, whatever the data.
#[derive(Debug)]
pub struct DecodedBatch {
    pub rows: RowBatch,
    /// The cells that could not be converted.
    pub failures: Vec<CellFailures>,
    pub malformed: Vec<MalformedRecord>,
    /// Includes malformed records.
    pub records: u64,
}

/// The schema that the batches of a source must have. All columns are nullable, even required ones,
/// because rules and not the reader check for nulls.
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

/// The size of the batches for `rows` rows: at most `max_rows`, and as equal as possible, to avoid
/// a very small last batch.
pub fn even_batch_rows(rows: usize, max_rows: usize) -> usize {
    let batches = rows.div_ceil(max_rows).max(1);
    rows.div_ceil(batches).max(1)
}
