//! Buffers, hashes and optionally compresses the bytes of a file.

use runi_io::digests::digest;
use runi_model::ir::Compression;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::thread::{Builder, JoinHandle};

const BUFFER: usize = 512 * 1024;

/// A background sync starts after this number of new bytes.
const SYNC_BYTES: u64 = 16 * 1024 * 1024;

/// A complete file.
pub struct EncodedFile {
    pub bytes: u64,
    /// `blake3:` and the hash of the content.
    pub digest: String,
}

/// Computes the digest of the bytes that are written.
pub struct HashingOutput(BufWriter<HashedFile>);

/// It is behind the buffer, because BLAKE3 only uses SIMD well on large inputs, and the Parquet
/// writer passes on 8 KiB at a time.
struct HashedFile {
    file: File,
    hasher: blake3::Hasher,
    bytes: u64,
    sync: BackgroundSync,
}

/// Syncs a large file while it is written, so that the last sync does not have to wait for all of
/// its bytes.
#[derive(Default)]
struct BackgroundSync {
    /// The length of the file when the last sync started.
    started_at: u64,
    running: Option<JoinHandle<io::Result<()>>>,
}

impl BackgroundSync {
    /// Starts a sync if the file has enough new bytes and no other sync is running.
    fn start(&mut self, file: &File, bytes: u64) -> io::Result<()> {
        if bytes - self.started_at < SYNC_BYTES
            || self
                .running
                .as_ref()
                .is_some_and(|running| !running.is_finished())
        {
            return Ok(());
        }
        self.wait()?;
        self.started_at = bytes;
        // Without a free thread or file descriptor, only the last sync takes longer.
        if let Ok(file) = file.try_clone() {
            self.running = Builder::new()
                .name("sync".to_owned())
                .spawn(move || file.sync_data())
                .ok();
        }
        Ok(())
    }

    /// Waits for the running sync. The system reports an error only to one sync, so it must not be
    /// ignored.
    fn wait(&mut self) -> io::Result<()> {
        match self.running.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(io::Error::other("the sync stopped")),
        }
    }
}

impl HashingOutput {
    pub fn new(file: File) -> Self {
        let file = HashedFile {
            file,
            hasher: blake3::Hasher::new(),
            bytes: 0,
            sync: BackgroundSync::default(),
        };
        Self(BufWriter::with_capacity(BUFFER, file))
    }

    /// Waits until all bytes are on the disk.
    pub fn finish(self) -> io::Result<EncodedFile> {
        let mut output = self.0.into_inner()?;
        output.sync.wait()?;
        output.file.sync_all()?;

        Ok(EncodedFile {
            bytes: output.bytes,
            digest: digest(output.hasher.finalize()),
        })
    }
}

impl Write for HashingOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Write for HashedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sync.start(&self.file, self.bytes)?;

        let written = self.file.write(bytes)?;
        self.hasher.update(bytes.get(..written).unwrap_or(bytes));
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// An output with optional compression.
pub(crate) enum CompressedOutput {
    Plain(HashingOutput),
    Gzip(Box<flate2::write::GzEncoder<HashingOutput>>),
    Zstd(zstd::Encoder<'static, HashingOutput>),
}

impl CompressedOutput {
    /// `compression` must not be `Auto`, which means no compression here.
    pub(crate) fn new(output: HashingOutput, compression: Compression) -> io::Result<Self> {
        Ok(match compression {
            Compression::Auto | Compression::None => Self::Plain(output),
            // The header contains no name and no time, so the bytes depend only on the rows.
            Compression::Gzip => Self::Gzip(Box::new(flate2::write::GzEncoder::new(
                output,
                flate2::Compression::default(),
            ))),
            Compression::Zstd => {
                let mut encoder = zstd::Encoder::new(output, 3)?;
                encoder.include_checksum(true)?;
                Self::Zstd(encoder)
            }
        })
    }

    /// Completes the compression and calls [`HashingOutput::finish`].
    pub(crate) fn finish(self) -> io::Result<EncodedFile> {
        self.into_inner()?.finish()
    }

    /// Completes the gzip member or the Zstandard frame, after which others can follow.
    pub(crate) fn into_inner(self) -> io::Result<HashingOutput> {
        match self {
            Self::Plain(output) => Ok(output),
            Self::Gzip(encoder) => encoder.finish(),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}

impl Write for CompressedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(output) => output.write(bytes),
            Self::Gzip(encoder) => encoder.write(bytes),
            Self::Zstd(encoder) => encoder.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(output) => output.flush(),
            Self::Gzip(encoder) => encoder.flush(),
            Self::Zstd(encoder) => encoder.flush(),
        }
    }
}
