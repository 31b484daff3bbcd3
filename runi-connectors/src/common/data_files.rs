//! Writes rows to staged files, one for each partition.
//!
//! Only a few partitions are open at a time, which bounds memory and file handles. The rows of all
//! other partitions spill to a few files, which are then partitioned recursively.

use super::partition::{PartitionValues, partitions};
use super::staging::FileFactory;
use arrow::array::{ArrayRef, RecordBatch, RecordBatchReader, UInt32Array};
use arrow::compute::take_arrays;
use arrow::datatypes::FieldRef;
use arrow::ipc::reader::FileReader;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use runi_formats::FileEncoding;
use runi_formats::encode::columns::conform;
use runi_formats::encode::{EncodeError, EncodedFile, FileEncoder, HashingOutput};
use runi_formats::parquet::ColumnMapping;
use runi_io::secret::FileKey;
use runi_io::sink::OutputSummary;
use runi_io::{StorageError, temp};
use runi_model::ir::StorageFormat;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

/// The number of partitions that are written concurrently. Each buffers some rows in memory.
const MAX_OPEN_FILES: usize = 16;

/// The number of spill files. With one file, the rows of 5,000 partitions would be rewritten 150
/// times on average; with eight, 3 times.
const SPILL_FILES: u64 = 8;

/// The maximum length of a directory's name on most file systems, in bytes.
const MAX_NAME: usize = 255;

/// New files that no reader sees yet.
pub(crate) struct DataFiles {
    sink: String,
    /// The table or the directory, for errors.
    path: PathBuf,
    fields: Vec<FieldRef>,
    encoding: FileEncoding,
    /// The indices of the partition columns.
    partitioned_by: Vec<usize>,
    open: BTreeMap<PartitionValues, OpenDataFile>,
    /// Spilled rows, by partition hash. They are written once the open partitions are complete.
    spilled: BTreeMap<u64, OpenDataFile>,
    /// The number of spill files read so far. It salts the hash, so that each round splits the
    /// partitions differently.
    round: u64,
}

struct OpenDataFile {
    encoder: Box<dyn FileEncoder>,
    staged: PathBuf,
    rows: u64,
}

/// A complete file.
#[derive(Debug)]
pub(crate) struct WrittenFile {
    pub(crate) partition: PartitionValues,
    pub(crate) staged: PathBuf,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    pub(crate) digest: String,
}

impl WrittenFile {
    /// Describes the file as the whole output at `path`.
    pub(crate) fn summary(&self, path: PathBuf) -> OutputSummary {
        OutputSummary {
            path,
            bytes: self.bytes,
            digest: self.digest.clone(),
            rows: self.rows,
        }
    }
}

impl fmt::Debug for DataFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataFiles")
            .field("sink", &self.sink)
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl OpenDataFile {
    /// Writes the rows at these indices, which must be distinct. `None` means all rows.
    fn write(
        &mut self,
        columns: &[ArrayRef],
        rows: usize,
        indices: Option<Vec<u32>>,
    ) -> Result<(), EncodeError> {
        let (rows, columns) = match indices.filter(|indices| indices.len() < rows) {
            Some(indices) => (
                indices.len(),
                take_arrays(columns, &UInt32Array::from(indices), None)?,
            ),
            None => (rows, columns.to_vec()),
        };
        self.rows += rows as u64;
        self.encoder.write(columns, rows)
    }
}

impl DataFiles {
    /// `fields` are all columns of the sink, and those in `partitioned_by` are not written to the
    /// files.
    pub(crate) fn new(
        sink: &str,
        path: &Path,
        fields: Vec<FieldRef>,
        partitioned_by: &[String],
        encoding: FileEncoding,
    ) -> Self {
        let position = |name: &String| fields.iter().position(|field| field.name() == name);
        Self {
            sink: sink.to_owned(),
            path: path.to_owned(),
            partitioned_by: partitioned_by.iter().filter_map(position).collect(),
            fields,
            encoding,
            open: BTreeMap::new(),
            spilled: BTreeMap::new(),
            round: 0,
        }
    }

    pub(crate) fn write(
        &mut self,
        batch: &RecordBatch,
        staging: &mut dyn FileFactory,
    ) -> Result<(), StorageError> {
        let rows = batch.num_rows();
        if rows == 0 {
            return Ok(());
        }

        // With views, the few rows of a small partition would keep the strings of all rows in
        // memory.
        let views = self.partitioned_by.is_empty() && self.is_parquet();
        let columns = conform(&self.fields, batch, views).map_err(|error| self.failed(error))?;
        let stored = self.without_partition(&columns);

        let mut later: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
        for (partition, indices) in partitions(&self.fields, &columns, &self.partitioned_by)
            .map_err(|error| self.failed(error.into()))?
        {
            if self.open.len() < MAX_OPEN_FILES && !self.open.contains_key(&partition) {
                self.check_name(&partition)?;
                let file = self.create(
                    &self.encoding,
                    &self.without_partition(&self.fields),
                    staging,
                )?;
                self.open.insert(partition.clone(), file);
            }
            match self.open.get_mut(&partition) {
                Some(file) => file
                    .write(&stored, rows, indices)
                    .map_err(|error| error.at(&self.sink, &self.path))?,
                None => later
                    .entry(self.hash(&partition))
                    .or_default()
                    .extend(indices.into_iter().flatten()),
            }
        }

        for (hash, indices) in later {
            let mut file = match self.spilled.remove(&hash) {
                Some(file) => file,
                None => self.create(&self.spill_encoding(), &self.fields, staging)?,
            };
            file.write(&columns, rows, Some(indices))
                .map_err(|error| self.failed(error))?;
            self.spilled.insert(hash, file);
        }
        Ok(())
    }

    /// Completes the files and syncs them to disk. They are sorted by partition, so that their
    /// order does not depend on batching.
    pub(crate) fn finish(
        mut self,
        staging: &mut dyn FileFactory,
    ) -> Result<Vec<WrittenFile>, StorageError> {
        let (mut files, mut unread) = (Vec::new(), Vec::new());
        loop {
            let open = std::mem::take(&mut self.open);
            let spilled = std::mem::take(&mut self.spilled);
            files.extend(self.complete(open)?);
            let spilled = self.complete(
                spilled
                    .into_values()
                    .map(|file| (PartitionValues::default(), file)),
            )?;
            unread.extend(spilled.into_iter().map(|file| file.staged));

            let Some(next) = unread.pop() else { break };
            self.round += 1;
            for batch in self
                .read_spilled(&next)
                .map_err(|error| self.failed(error))?
            {
                let batch = batch.map_err(|error| self.failed(error.into()))?;
                self.write(&batch, staging)?;
            }
            temp::remove(&next)?;
        }

        files.sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok(files)
    }

    /// Writes a file that has all columns, but no rows.
    pub(crate) fn empty_file(
        &self,
        staging: &mut dyn FileFactory,
    ) -> Result<Vec<WrittenFile>, StorageError> {
        self.complete([(
            PartitionValues::default(),
            self.create(&self.encoding, &self.fields, staging)?,
        )])
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Completes several files concurrently, because most of the time is spent waiting for the
    /// disk.
    fn complete(
        &self,
        open: impl IntoIterator<Item = (PartitionValues, OpenDataFile)>,
    ) -> Result<Vec<WrittenFile>, StorageError> {
        let complete = |partition,
                        OpenDataFile {
                            encoder,
                            staged,
                            rows,
                        }| {
            let EncodedFile { bytes, digest } = encoder.finish()?;
            Ok(WrittenFile {
                partition,
                staged,
                rows,
                bytes,
                digest,
            })
        };

        std::thread::scope(|scope| {
            let start = |(partition, file)| {
                std::thread::Builder::new().spawn_scoped(scope, move || complete(partition, file))
            };
            let threads = open.into_iter().map(start).collect::<Result<Vec<_>, _>>();
            let mut files = Vec::new();
            for thread in threads.map_err(StorageError::context("cannot start a writer"))? {
                let file = thread.join().map_err(|_| {
                    StorageError::bug("cannot write a partition", "the writer panicked")
                })?;
                files.push(file.map_err(|error: EncodeError| self.failed(error))?);
            }
            Ok(files)
        })
    }

    fn check_name(&self, partition: &PartitionValues) -> Result<(), StorageError> {
        let directories = partition.directory();
        let Some(directory) = directories
            .split('/')
            .find(|directory| directory.len() > MAX_NAME)
        else {
            return Ok(());
        };
        // The value may be sensitive.
        let column = directory.split('=').next().unwrap_or_default();
        let why = format!(
            "a partition would be the directory `{column}=…`, whose name is too long; use a \
             column with shorter values"
        );
        Err(StorageError::sink(&self.sink, why))
    }

    fn create(
        &self,
        encoding: &FileEncoding,
        fields: &[FieldRef],
        staging: &mut dyn FileFactory,
    ) -> Result<OpenDataFile, StorageError> {
        let (staged, file) = staging.create()?;
        let encoder = encoding
            .encoder(fields, HashingOutput::new(file))
            .map_err(|error| self.failed(error))?;
        Ok(OpenDataFile {
            encoder,
            staged,
            rows: 0,
        })
    }

    fn without_partition<T: Clone>(&self, columns: &[T]) -> Vec<T> {
        columns
            .iter()
            .enumerate()
            .filter(|(at, _)| !self.partitioned_by.contains(at))
            .map(|(_, column)| column.clone())
            .collect()
    }

    fn hash(&self, partition: &PartitionValues) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.round, partition).hash(&mut hasher);
        hasher.finish() % SPILL_FILES
    }

    fn is_parquet(&self) -> bool {
        matches!(self.encoding.location.format, StorageFormat::Parquet { .. })
    }

    /// The encoding of spill files. Parquet sinks keep theirs, including encryption. Other formats
    /// can have types that Parquet lacks.
    fn spill_encoding(&self) -> FileEncoding {
        if self.is_parquet() {
            self.encoding.clone().with_mapping(ColumnMapping::default())
        } else {
            FileEncoding::plain(StorageFormat::Arrow)
        }
    }

    fn read_spilled(&self, path: &Path) -> Result<Box<dyn RecordBatchReader>, EncodeError> {
        let file = File::open(path)?;
        if !self.is_parquet() {
            return Ok(Box::new(FileReader::try_new_buffered(file, None)?));
        }
        let options = match self
            .encoding
            .key
            .as_ref()
            .map(FileKey::decryption)
            .transpose()?
        {
            Some(key) => ArrowReaderOptions::new().with_file_decryption_properties(key),
            None => ArrowReaderOptions::new(),
        };
        Ok(Box::new(
            ParquetRecordBatchReaderBuilder::try_new_with_options(file, options)?.build()?,
        ))
    }

    fn failed(&self, error: EncodeError) -> StorageError {
        error.at(&self.sink, &self.path)
    }
}
