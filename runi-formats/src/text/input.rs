//! Reads a file, and decompresses, counts and hashes its bytes at the same time.

use crate::shapes::LineConversion;
use flate2::bufread::MultiGzDecoder;
use runi_io::digests::digest;
use runi_io::source::{BlobReader, DataFile, InputFile};
use runi_io::{StorageError, system_cause};
use runi_model::ir::{Compression, FileOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The size of the buffer for compressed bytes.
const COMPRESSED_BUFFER: usize = 1 << 18;

/// Counts and hashes the stored bytes.
struct HashedReader {
    reader: BlobReader,
    hasher: Box<blake3::Hasher>,
    bytes: u64,
    /// The number of bytes that were read of all files of the source.
    done: Arc<AtomicU64>,
}

impl Read for HashedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.reader.read(buffer)?;
        self.hasher.update(buffer.get(..n).unwrap_or_default());
        self.bytes += n as u64;
        self.done.fetch_add(n as u64, Ordering::Relaxed);
        Ok(n)
    }
}

enum Decompressor {
    Plain(HashedReader),
    /// A part of a plain file, which is not hashed.
    Part(BlobReader),
    Gzip(Box<MultiGzDecoder<BufReader<HashedReader>>>),
    Zstd(zstd::stream::read::Decoder<'static, BufReader<HashedReader>>),
}

/// Each gzip file starts with these bytes (RFC 1952).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

impl Read for Decompressor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(reader) => reader.read(buffer),
            Self::Part(reader) => reader.read(buffer),
            Self::Gzip(reader) => reader.read(buffer).map_err(|error| invalid("gzip", error)),
            Self::Zstd(reader) => reader.read(buffer).map_err(|error| invalid("zstd", error)),
        }
    }
}

/// Adds the name of the compression to an error. The message is a phrase that continues the
/// sentence after the file name.
fn invalid(compression: &str, error: io::Error) -> io::Error {
    let message = match error.kind() {
        io::ErrorKind::Interrupted => return error,
        io::ErrorKind::UnexpectedEof => {
            format!("is truncated: it ends in the middle of its {compression} data")
        }
        _ if system_cause(&error).is_some() => return error,
        _ => {
            let text = error.to_string();
            let is_packed = !text.contains("Unknown frame descriptor");
            let next = if is_packed {
                ""
            } else {
                "; if it is not compressed, read it with `compression=none`"
            };
            format!("is not valid {compression}: {text}{next}")
        }
    };
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Opens a text file, and decompresses it if its extension is `.gz` or `.zst`.
///
/// # Errors
/// When the file cannot be opened. If the compressed data is invalid, the reader returns
/// [`io::ErrorKind::InvalidData`].
pub fn decompressed(path: &Path) -> Result<Box<dyn Read>, StorageError> {
    let file = DataFile::at(path, Compression::Auto)?;
    open_decompressed(&file.name, &file)
}

/// Like [`decompressed`], for a file of a source.
pub(crate) fn open_decompressed(
    source: &str,
    file: &DataFile,
) -> Result<Box<dyn Read>, StorageError> {
    let input = TextInput::open(&source.into(), file, &Arc::default())?;
    Ok(Box::new(input.decoder))
}

/// Like [`decompressed`], but also converts the file to UTF-8, and a JSON document to lines. The
/// reader's errors wrap a [`StorageError`].
///
/// # Errors
/// When the file cannot be opened.
pub fn open_converted(path: &Path, shape: &FileOptions) -> Result<Box<dyn Read>, StorageError> {
    if shape.is_plain() {
        return decompressed(path);
    }
    let file = DataFile::at(path, Compression::Auto)?;
    Ok(Box::new(TextInput::open(
        &"sample".into(),
        &file.with_reading(|reading| reading.shape = shape.clone()),
        &Arc::default(),
    )?))
}

impl Read for TextInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut bytes = Vec::new();
        self.append(&mut bytes, buffer.len())
            .map_err(io::Error::other)?;
        bytes.as_slice().read(buffer)
    }
}

/// The first `limit` bytes of a file, decompressed but not converted.
#[cfg(feature = "xlsx")]
pub(crate) fn read_decompressed(
    source: &str,
    file: &DataFile,
    limit: usize,
) -> Result<Vec<u8>, StorageError> {
    let mut bytes = Vec::new();
    TextInput::open(&source.into(), file, &Arc::default())?.append_stored(&mut bytes, limit)?;
    Ok(bytes)
}

/// An open text file.
pub(super) struct TextInput {
    decoder: Decompressor,
    conversion: Option<Box<LineConversion>>,
    file: DataFile,
    source: Arc<str>,
}

impl TextInput {
    /// Adds the number of stored bytes to `done` while they are read.
    pub(super) fn open(
        source: &Arc<str>,
        file: &DataFile,
        done: &Arc<AtomicU64>,
    ) -> Result<Self, StorageError> {
        let reader = HashedReader {
            reader: file.open()?.reader(),
            hasher: Box::default(),
            bytes: 0,
            done: Arc::clone(done),
        };
        let buffered = |reader| BufReader::with_capacity(COMPRESSED_BUFFER, reader);

        let decoder = match file.compression {
            // An empty file is not valid gzip or zstd, but simply has no records.
            _ if file.bytes == 0 => Decompressor::Plain(reader),
            Compression::Gzip => {
                let mut reader = buffered(reader);
                let start = reader
                    .fill_buf()
                    .map_err(StorageError::io("read", &*file.name))?;
                // The decoder would report a short uncompressed file as truncated.
                if !GZIP_MAGIC.starts_with(start.get(..GZIP_MAGIC.len()).unwrap_or(start)) {
                    let message = "is not valid gzip; if it is not compressed, read it with \
                         `compression=none`"
                        .to_owned();
                    return Err(StorageError::BadInput {
                        source_name: source.to_string(),
                        file: file.name.to_string(),
                        message,
                    });
                }
                Decompressor::Gzip(Box::new(MultiGzDecoder::new(reader)))
            }
            Compression::Zstd => {
                let decoder = zstd::stream::read::Decoder::with_buffer(buffered(reader));
                Decompressor::Zstd(decoder.map_err(StorageError::io("read", &*file.name))?)
            }
            Compression::Auto | Compression::None => Decompressor::Plain(reader),
        };

        Ok(Self {
            decoder,
            conversion: LineConversion::of(source, file),
            file: file.clone(),
            source: Arc::clone(source),
        })
    }

    /// Opens a file that is neither compressed nor converted at the start of `range`. Its end only
    /// limits prefetching.
    pub(super) fn open_range(
        source: &Arc<str>,
        file: &DataFile,
        range: Range<u64>,
    ) -> Result<Self, StorageError> {
        let start = SeekFrom::Start(range.start);
        let mut reader = file.open_range(range, file.bytes)?.reader();
        reader
            .seek(start)
            .map_err(StorageError::io("read", &*file.name))?;

        Ok(Self {
            decoder: Decompressor::Part(reader),
            conversion: None,
            file: file.clone(),
            source: Arc::clone(source),
        })
    }

    /// Appends up to `n` bytes to the buffer. Fewer than `n` mean the end of the file.
    ///
    /// # Errors
    /// When the file cannot be read or decompressed.
    pub(super) fn append(&mut self, buffer: &mut Vec<u8>, n: usize) -> Result<usize, StorageError> {
        let Some(mut conversion) = self.conversion.take() else {
            return self.append_stored(buffer, n);
        };
        let result = conversion.append(&mut |bytes, n| self.append_stored(bytes, n), buffer, n);
        self.conversion = Some(conversion);
        result
    }

    fn append_stored(&mut self, buffer: &mut Vec<u8>, n: usize) -> Result<usize, StorageError> {
        let result = self.decoder.by_ref().take(n as u64).read_to_end(buffer);
        result.map_err(|error| match self.decoder {
            Decompressor::Plain(_) | Decompressor::Part(_) => {
                StorageError::io("read", &*self.file.name)(error)
            }
            _ if system_cause(&error).is_some() => {
                StorageError::io("read", &*self.file.name)(error)
            }
            Decompressor::Gzip(_) | Decompressor::Zstd(_) => StorageError::BadInput {
                source_name: self.source.to_string(),
                file: self.file.name.to_string(),
                message: error.to_string(),
            },
        })
    }

    /// Reads the bytes that the decoder has ignored, because the digest covers the whole file.
    pub(super) fn close(self, records: u64) -> Result<InputFile, StorageError> {
        let mut reader = match self.decoder {
            Decompressor::Plain(reader) => reader,
            Decompressor::Part(_) => {
                let reason = "only a part of it was read";
                return Err(StorageError::bug("cannot hash a file", reason));
            }
            Decompressor::Gzip(decoder) => decoder.into_inner().into_inner(),
            Decompressor::Zstd(decoder) => decoder.finish().into_inner(),
        };
        io::copy(&mut reader, &mut io::sink())
            .map_err(StorageError::io("read", &*self.file.name))?;
        let digest = digest(reader.hasher.finalize());
        Ok(InputFile {
            path: self.file.name.to_string(),
            bytes: reader.bytes,
            digest,
            parts: Vec::new(),
            records,
        })
    }
}
