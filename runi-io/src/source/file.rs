//! The files that connectors find and formats read: a name, a size, and bytes that can be read at
//! any offset.

use super::SourceSpec;
use super::read_hasher::ReadHasher;
use crate::cause::system_cause;
use crate::error::StorageError;
use bytes::Bytes;
use chrono::{DateTime, Utc};
use parquet::errors::ParquetError;
use parquet::file::reader::{ChunkReader, Length};
use runi_model::ir::{Compression, FileOptions, ValueNotation};
use runi_model::lock;
use std::fmt::{self, Debug};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

/// A file or an object that is not open yet.
pub trait Blob: Debug + Send + Sync {
    /// Opens the file. Several threads may do this, and more than once.
    ///
    /// # Errors
    /// When the system or the service reports an error.
    fn open(&self) -> io::Result<Arc<dyn ReadAt>>;

    /// Whether the file is the same as when it was found. Compare something that changes with every
    /// write, such as the modification time or the `ETag` of an object. A run reads some files
    /// twice and fails if this returns false.
    fn is_unchanged(&self) -> bool;

    /// Like [`Blob::version`], but the same on all machines that share the storage.
    fn shared_version(&self) -> Option<String> {
        self.version()
    }

    /// An upper bound on when the file last changed. `since=last` skips files that are older than
    /// the run that read them, and compares their content if this is `None`.
    fn changed_at(&self) -> Option<SystemTime> {
        None
    }

    /// An opaque string that differs after every change of the content, and that is known without
    /// reading it. `None` if there is none, so that readers of the file are never fresh.
    fn version(&self) -> Option<String> {
        None
    }

    /// An opaque string that a file keeps when it is renamed, but that a later file with the same
    /// content does not get. `None` if there is none.
    fn identity(&self) -> Option<String> {
        None
    }

    /// How much longer a change of the file could leave [`Blob::version`] the same, because
    /// timestamps advance in steps. A reader that stores the version must wait this long first.
    fn racy_for(&self) -> Duration {
        Duration::ZERO
    }

    /// The reported modification time, for `file_modified=`.
    fn modified_at(&self) -> Option<DateTime<Utc>> {
        None
    }
}

/// Bytes that several threads can read at the same time.
pub trait ReadAt: Send + Sync {
    /// Reads up to `buffer.len()` bytes from `offset`. Returns 0 at the end of the file.
    ///
    /// # Errors
    /// When the system or the service reports an error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Hints that `range` will be read sequentially, so that a remote store can prefetch it in
    /// parts of `part` bytes.
    fn expect(&self, _range: Range<u64>, _part: u64) {}
}

impl ReadAt for Bytes {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        usize::try_from(offset)
            .ok()
            .and_then(|offset| self.get(offset..))
            .unwrap_or_default()
            .read(buffer)
    }
}

/// Immutable bytes that are already open.
struct FixedBlob(Arc<dyn ReadAt>);

impl Debug for FixedBlob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fixed").finish_non_exhaustive()
    }
}

impl Blob for FixedBlob {
    fn open(&self) -> io::Result<Arc<dyn ReadAt>> {
        Ok(Arc::clone(&self.0))
    }

    fn is_unchanged(&self) -> bool {
        true
    }
}

/// One input file.
#[derive(Debug, Clone)]
pub struct DataFile {
    /// The path for messages, with `/`. It is relative to the workspace if the file is inside it.
    pub name: Arc<str>,
    /// The stored size, before any decompression.
    pub bytes: u64,
    /// The resolved compression, never `Auto`.
    pub compression: Compression,
    /// Options for encodings, JSON documents and workbooks. `None` for plain files.
    pub reading: Option<Arc<FileReadOptions>>,
    blob: Arc<dyn Blob>,
    /// See [`DataFile::hashed_while_read`].
    hasher: Option<Arc<ReadHasher>>,
}

/// The size of the reads that complete the hash of a file, in bytes.
const HASH_BUFFER: u64 = 256 << 10;

/// A remote store sends this many bytes faster than it answers another request.
const MAX_BRIDGED_BYTES: u64 = 256 << 10;

impl DataFile {
    /// Describes a file. Messages and the run log show `name`. `bytes` is the stored size. The
    /// compression is usually that of the source,
    /// [`SourceSpec::compression`](super::SourceSpec::compression). If it is `Auto`, the extension
    /// of `name` determines it.
    #[must_use]
    pub fn new(
        name: impl Into<Arc<str>>,
        bytes: u64,
        compression: Compression,
        blob: Arc<dyn Blob>,
    ) -> Self {
        let name = name.into();
        let compression = compression.resolve(&name);
        Self {
            name,
            bytes,
            compression,
            reading: None,
            blob,
            hasher: None,
        }
    }

    /// Hashes all bytes that are read from now on, in any order and through any clone. Then
    /// [`content_digest`](super::content_digest) only reads the remaining ones.
    #[must_use]
    pub fn hashed_while_read(self) -> Self {
        Self {
            hasher: Some(Arc::new(ReadHasher::new(self.bytes))),
            ..self
        }
    }

    /// The hash of the content. `None` unless the file is [hashed while read](Self::hashed_while_read).
    pub(super) fn finish_hash(&self) -> io::Result<Option<blake3::Hash>> {
        let Some(hasher) = &self.hasher else {
            return Ok(None);
        };

        // A concurrent read of the same bytes can leave a gap.
        loop {
            if let Some(hash) = hasher.finalize() {
                return Ok(Some(hash));
            }
            self.hash_missing_bytes(hasher)?;
        }
    }

    fn hash_missing_bytes(&self, hasher: &ReadHasher) -> io::Result<()> {
        let open = OpenFile {
            hasher: None,
            ..self.try_open()?
        };
        let mut reader = open.reader();
        let mut buffer = vec![0; self.bytes.min(HASH_BUFFER) as usize];

        let missing = hasher.missing();
        for nearby in missing.chunk_by(|gap, next| next.start - gap.end <= MAX_BRIDGED_BYTES) {
            if let Some((first, last)) = nearby.first().zip(nearby.last()) {
                open.bytes.expect(first.start..last.end, self.bytes);
            }

            for gap in nearby {
                reader.seek(SeekFrom::Start(gap.start))?;
                for offset in gap.clone().step_by(HASH_BUFFER as usize) {
                    let part = &mut buffer[..(gap.end - offset).min(HASH_BUFFER) as usize];
                    reader.read_exact(part)?;
                    hasher.add(offset, part);
                }
            }
        }
        Ok(())
    }

    /// An uncompressed, immutable file whose content is already open.
    pub fn fixed(name: &str, bytes: u64, content: impl ReadAt + 'static) -> Self {
        Self::new(
            name,
            bytes,
            Compression::None,
            Arc::new(FixedBlob(Arc::new(content))),
        )
    }

    /// The path or URL, for error messages.
    pub fn path(&self) -> &Path {
        Path::new(&*self.name)
    }

    pub fn open(&self) -> Result<OpenFile, StorageError> {
        self.try_open()
            .map_err(StorageError::io("read", &*self.name))
    }

    /// Opens the file to read `range` from its start to its end. See [`ReadAt::expect`].
    pub fn open_range(&self, range: Range<u64>, part: u64) -> Result<OpenFile, StorageError> {
        let open = self.open()?;
        open.bytes.expect(range, part);
        Ok(open)
    }

    /// As [`DataFile::open`], with an error that does not name the file.
    pub fn try_open(&self) -> io::Result<OpenFile> {
        Ok(OpenFile {
            bytes: self.blob.open()?,
            size: self.bytes,
            failure: Arc::default(),
            read_ahead: Arc::default(),
            hasher: self.hasher.clone(),
        })
    }

    pub fn changed_at(&self) -> Option<SystemTime> {
        self.blob.changed_at()
    }

    pub(super) fn shared_version(&self) -> Option<String> {
        self.blob.shared_version()
    }

    /// See [`Blob::version`].
    pub fn version(&self) -> Option<String> {
        self.blob.version()
    }

    /// See [`Blob::identity`].
    pub fn identity(&self) -> Option<String> {
        self.blob.identity()
    }

    /// See [`Blob::racy_for`].
    pub fn racy_for(&self) -> Duration {
        self.blob.racy_for()
    }

    pub fn modified_at(&self) -> Option<DateTime<Utc>> {
        self.blob.modified_at()
    }

    /// Fails if the file was modified, replaced or removed since it was found. Some files are
    /// opened more than once, and every read must return the same rows.
    pub fn check_unchanged(&self, source: &str) -> Result<(), StorageError> {
        if self.blob.is_unchanged() {
            return Ok(());
        }
        Err(StorageError::Changed {
            source_name: source.to_owned(),
            file: self.name.to_string(),
        })
    }
}

/// A file whose bytes can be read from several threads.
#[derive(Clone)]
pub struct OpenFile {
    bytes: Arc<dyn ReadAt>,
    size: u64,
    failure: Arc<OnceLock<io::Error>>,
    /// Shared by all readers of Parquet pages. The library creates one for each page, so with a
    /// buffer of their own, a file of small pages would be read many times over.
    read_ahead: Arc<Mutex<ReadAhead>>,
    hasher: Option<Arc<ReadHasher>>,
}

/// The size of [`ReadAhead`], in bytes.
const READ_AHEAD: usize = 8 << 10;

/// The bytes that follow the last small read.
#[derive(Default)]
struct ReadAhead {
    start: u64,
    bytes: Bytes,
}

impl OpenFile {
    /// The first failure of the operating system or of a service while this file, or a clone of it,
    /// was read. The Parquet reader reports errors only as text, so this tells such a failure from
    /// a corrupt file.
    pub fn read_failure(&self) -> Option<io::Error> {
        self.failure.get().map(copy_error)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let read = self.bytes.read_at(buffer, offset).inspect_err(|error| {
            // Readers retry after an interruption.
            if error.kind() != io::ErrorKind::Interrupted && system_cause(error).is_some() {
                self.failure.get_or_init(|| copy_error(error));
            }
        })?;

        if let Some(hasher) = &self.hasher {
            hasher.observe(offset, &buffer[..read]);
        }
        Ok(read)
    }

    fn read_buffered(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut ahead = lock(&self.read_ahead);
        let inside = offset.checked_sub(ahead.start);
        if let Some(inside) = inside.filter(|inside| *inside < ahead.bytes.len() as u64) {
            return ahead.bytes.read_at(buffer, inside);
        }
        if buffer.len() >= READ_AHEAD {
            drop(ahead);
            return self.read_at(buffer, offset);
        }

        let mut bytes = vec![0; READ_AHEAD];
        let read = self.read_at(&mut bytes, offset)?;
        bytes.truncate(read);
        *ahead = ReadAhead {
            start: offset,
            bytes: bytes.into(),
        };
        ahead.bytes.read_at(buffer, 0)
    }

    pub fn reader(&self) -> BlobReader {
        BlobReader {
            file: self.clone(),
            position: 0,
            is_buffered: false,
        }
    }
}

fn copy_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

/// Reads an open file from a position. Several readers of the same file are independent.
pub struct BlobReader {
    file: OpenFile,
    position: u64,
    is_buffered: bool,
}

impl Read for BlobReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = if self.is_buffered {
            self.file.read_buffered(buffer, self.position)?
        } else {
            self.file.read_at(buffer, self.position)?
        };
        self.position += read as u64;
        Ok(read)
    }
}

impl Seek for BlobReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(offset) => self.file.size.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        self.position = position.ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                "cannot seek before the start of the file",
            )
        })?;
        Ok(self.position)
    }
}

impl Length for OpenFile {
    fn len(&self) -> u64 {
        self.size
    }
}

impl ChunkReader for OpenFile {
    type T = BlobReader;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        Ok(BlobReader {
            file: self.clone(),
            position: start,
            is_buffered: true,
        })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        let too_long = || ParquetError::EOF(format!("the file ends within {length} bytes of data"));
        if start.saturating_add(length as u64) > self.size {
            return Err(too_long());
        }

        let mut buffer = vec![0; length];
        match self.get_read(start)?.read_exact(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(too_long()),
            read => read?,
        }
        Ok(buffer.into())
    }
}

/// How one file is read.
#[derive(Debug, Clone, Default)]
pub struct FileReadOptions {
    pub shape: FileOptions,
    /// Set for binary files that are decoded as lines of text.
    pub converter: Option<Arc<dyn LineConverter>>,
}

impl DataFile {
    pub fn with_shape(self, spec: &SourceSpec<'_>) -> Self {
        self.with_reading(|reading| {
            reading.shape = FileOptions {
                notation: spec.location.notation(),
                ..(*spec.location.shape).clone()
            }
        })
    }

    pub fn with_reading(mut self, change: impl FnOnce(&mut FileReadOptions)) -> Self {
        change(Arc::make_mut(self.reading.get_or_insert_default()));
        self
    }

    pub fn shape(&self) -> Option<&FileOptions> {
        self.reading.as_ref().map(|reading| &reading.shape)
    }

    /// The notation of numbers and dates, or `None` for the default.
    pub fn notation(&self) -> Option<&ValueNotation> {
        self.shape()
            .map(|shape| &shape.notation)
            .filter(|notation| **notation != ValueNotation::default())
    }

    /// Whether the records are the items of a JSON document. Then they have no lines.
    pub fn is_document(&self) -> bool {
        self.shape().is_some_and(|shape| shape.root.is_some())
    }

    /// Why a record of the converted file is not UTF-8, as a phrase that continues "the record …".
    pub fn invalid_text(&self) -> String {
        match self.shape().and_then(|shape| shape.encoding.as_ref()) {
            Some(encoding) => format!("has bytes that are not valid in the encoding `{encoding}`"),
            None => "is not UTF-8; name its encoding in the source, such as \
                 `encoding=\"windows-1252\"`"
                .to_owned(),
        }
    }
}

/// Appends up to the given number of decompressed bytes. A short read means the end of the file.
pub type ReadDecompressed<'a> =
    &'a mut dyn FnMut(&mut Vec<u8>, usize) -> Result<usize, StorageError>;

/// Presents a binary file, such as a workbook, as lines of UTF-8.
pub trait LineConverter: Debug + Send + Sync {
    /// Starts a pass over the file.
    fn open(self: Arc<Self>) -> Box<dyn LineReader>;
}

/// One pass of a [`LineConverter`] over a file.
pub trait LineReader: Send {
    /// Appends some lines to `out`, and returns `false` at the end of the file. `source` and `file`
    /// are names for error messages.
    ///
    /// # Errors
    /// When the file cannot be read or is corrupt.
    fn append(
        &mut self,
        source: &Arc<str>,
        file: &Arc<str>,
        stored: ReadDecompressed<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, StorageError>;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;

    struct CountedReads(Bytes, Arc<AtomicUsize>);

    impl ReadAt for CountedReads {
        fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
            let read = self.0.read_at(buffer, offset)?;
            self.1.fetch_add(read, Relaxed);
            Ok(read)
        }
    }

    #[test]
    fn a_digest_only_reads_the_bytes_that_nothing_else_has_read() {
        let bytes: Bytes = (0..900_000).map(|at| (at % 251) as u8).collect();
        let count = Arc::new(AtomicUsize::new(0));
        let content = CountedReads(bytes.clone(), Arc::clone(&count));
        let file = DataFile::fixed("a.parquet", bytes.len() as u64, content).hashed_while_read();

        for (start, length) in [(880_000, 20_000), (4, 50_000), (400_001, 9_000)] {
            file.open().unwrap().get_bytes(start, length).unwrap();
        }
        let digest = crate::source::content_digest(&file).unwrap();

        assert_eq!(digest, crate::digests::digest(blake3::hash(&bytes)));
        assert_eq!(count.load(Relaxed), bytes.len());
    }

    #[test]
    fn parquet_pages_of_any_size_are_read_once() {
        for page in [50, 5_000, 50_000] {
            let bytes: Bytes = (0..200_000).map(|at| (at % 251) as u8).collect();
            let count = Arc::new(AtomicUsize::new(0));
            let content = CountedReads(bytes.clone(), Arc::clone(&count));
            let file = DataFile::fixed("a.parquet", bytes.len() as u64, content);
            let open = file.open().unwrap();

            // The library reads the header of each page, and then its data.
            let mut found = Vec::new();
            for start in (0..open.len()).step_by(page) {
                let mut header = [0; 20];
                let mut reader = open.get_read(start).unwrap();
                reader.read_exact(&mut header).unwrap();
                found.extend(header);
                found.extend(open.get_bytes(start + 20, page - 20).unwrap());
            }

            assert!(found == bytes.to_vec());
            assert_eq!(count.load(Relaxed), bytes.len(), "pages of {page} bytes");
        }
    }
}
