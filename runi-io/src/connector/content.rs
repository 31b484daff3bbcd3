//! Describes what a run has published, so that it can be signed.

use crate::error::StorageError;
use ring::digest::{Context, SHA256};
use runi_model::content::{ContentHashes, ContentManifest};
use runi_model::ir::DataLocation;
use std::fmt::Debug;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// The size of the reads of [`hash_content`], in bytes.
const BUFFER_SIZE: usize = 256 << 10;

/// Describes the stored content of outputs. The outputs of a connector without it cannot be signed.
pub trait ContentDescriber: Debug + Send + Sync {
    /// Reads an output in full, as the run has published it. This must not write anything.
    ///
    /// # Errors
    /// When the storage cannot be read.
    fn describe(&self, output: &RunOutput<'_>) -> Result<PublishedContent, StorageError>;
}

/// An output of a run that has succeeded.
#[derive(Debug, Clone, Copy)]
pub struct RunOutput<'a> {
    /// The workspace.
    pub root: &'a Path,
    /// Its path is the one in the run record.
    pub location: &'a DataLocation,
    pub run_id: &'a str,
    /// The digest in the run record. `None` if the sink has skipped a batch that it already had.
    pub digest: Option<&'a str>,
}

/// The result of [`ContentDescriber::describe`].
#[derive(Debug)]
pub enum PublishedContent {
    Found(ContentManifest),
    /// The run has left the output as it was.
    Untouched,
    /// Another writer has replaced or deleted what the run published.
    Changed,
}

/// Hashes all bytes of a reader, in constant memory.
///
/// # Errors
/// When a read fails.
pub fn hash_content(content: impl Read) -> io::Result<ContentHashes> {
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, content);
    let mut sha256 = Context::new(&SHA256);
    let mut blake3 = blake3::Hasher::new();

    loop {
        let part = match reader.fill_buf() {
            Ok([]) => break,
            Ok(part) => part,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        sha256.update(part);
        blake3.update(part);

        let length = part.len();
        reader.consume(length);
    }

    Ok(ContentHashes {
        sha256: hex::encode(sha256.finish()),
        blake3: blake3.finalize().to_string(),
    })
}
