//! Recognizes the new files of a `since=last` source that repeat the records of another file.
//!
//! A name or an inode cannot show this: a file may be sent twice, compressed, or renamed in an
//! object store. Files are therefore compared by their first lines, as in Vector and Filebeat:
//! <https://vector.dev/docs/reference/configuration/sources/file/#fingerprinting>.

use super::SourceSpec;
use super::file::DataFile;
use super::read_before::content_digest;
use crate::dataset::Fingerprint;
use crate::digests::digest;
use crate::error::StorageError;
use crate::{hive, system_cause};
use runi_model::ir::{Compression, StorageFormat};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::io::{self, BufRead, BufReader, Read};

/// The number of lines in a [`FileHead`], after those that the source skips. With fewer, unrelated
/// files would match, and the fingerprint could confirm a guess of a sensitive value.
const HEAD_LINES: usize = 32;
const MAX_HEAD_BYTES: u64 = 1 << 20;
/// The part of a binary file that its [`FileHead`] covers.
const BINARY_HEAD_BYTES: u64 = 4 << 10;
/// Large enough to fetch most heads from an object store with one request.
const BUFFER_BYTES: usize = 64 << 10;

/// Opens a file, and decompresses it if necessary.
pub type Decompress<'a> = &'a (dyn Fn(&DataFile) -> Result<Box<dyn Read>, StorageError> + Sync);

/// What a checkpoint stores about the rows that one source has delivered from a file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredHead {
    /// The view name of the source.
    pub(super) source: String,
    /// `None` if the file was skipped as a copy, and so has delivered no rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) fingerprint: Option<Fingerprint>,
    /// The digest of the delivered content, if it is not that of the stored file: the file is
    /// compressed, or a later content was skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) digest: Option<String>,
}

/// Fingerprints of the start of a file. They include its Hive partition, because the same content
/// means other rows in another partition.
#[derive(Debug)]
pub(super) struct FileHead {
    pub(super) whole: Fingerprint,
    /// What [`Self::whole`] would be if the file had fewer lines.
    prefixes: Vec<Fingerprint>,
}

impl FileHead {
    pub(super) fn read(
        spec: &SourceSpec<'_>,
        file: &DataFile,
        decompress: Decompress<'_>,
    ) -> Result<Self, StorageError> {
        let partition = hive::values(&file.name)
            .flat_map(|(column, value)| [column, value.unwrap_or_default()]);
        let mut head = Self {
            whole: Fingerprint::of(partition),
            prefixes: Vec::new(),
        };

        let content = decompress(file)?;
        let read = if is_text(spec) {
            head.push_text(spec, content)
        } else {
            head.push_all(content.take(BINARY_HEAD_BYTES))
        };
        read.map_err(|error| read_error(spec, file, error))?;
        Ok(head)
    }

    fn push_text(&mut self, spec: &SourceSpec<'_>, content: impl Read) -> io::Result<()> {
        let shape = &spec.location.shape;
        let mut text = BufReader::with_capacity(BUFFER_BYTES, content.take(MAX_HEAD_BYTES));

        // The lines of a JSON document are not its records.
        let is_json = matches!(spec.location.format, StorageFormat::Json { .. });
        let is_array = is_json && text.fill_buf()?.trim_ascii_start().starts_with(b"[");
        if is_array || shape.root.is_some() {
            return self.push_all(text);
        }

        let max_lines = HEAD_LINES.saturating_add(shape.skip as usize);
        for line in text.split(b'\n').take(max_lines) {
            let line = line?;
            self.prefixes.push(self.whole);
            self.push(line.strip_suffix(b"\r").unwrap_or(&line));
        }
        Ok(())
    }

    fn push_all(&mut self, mut content: impl Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes)?;
        self.push(&bytes);
        Ok(())
    }

    fn push(&mut self, part: &[u8]) {
        self.whole = Fingerprint::of([&self.whole.to_bits().to_be_bytes(), part]);
    }

    /// The heads of the files that this one may repeat.
    fn candidates(&self) -> impl Iterator<Item = Fingerprint> {
        std::iter::once(self.whole).chain(self.prefixes.iter().copied())
    }
}

/// Content whose rows an earlier run has delivered.
pub(super) struct DeliveredContent<'a> {
    /// The name of its file.
    pub(super) name: &'a str,
    pub(super) head: Fingerprint,
    pub(super) digest: &'a str,
}

/// The file whose records a new one repeats.
#[derive(Debug, Clone, Copy)]
pub(super) struct Original<'a> {
    pub(super) name: &'a str,
    /// Whether it has the copy's entire content, so that skipping the copy loses nothing.
    pub(super) contains_copy: bool,
}

/// A file that has changed or arrived since the last run.
pub(super) struct ChangedFile<'a> {
    pub(super) file: &'a DataFile,
    pub(super) head: FileHead,
    /// Whether no run has delivered any of its records. Only such a file can be a copy.
    pub(super) is_unread: bool,
}

/// Finds the unread files that repeat `delivered` content or another `changed` file, and returns
/// their originals by path. Among unread files, the longest is the original, and then the oldest.
///
/// # Errors
/// If a file whose head matches another one cannot be read.
pub(super) fn find_copies<'a>(
    spec: &SourceSpec<'_>,
    changed: &'a [ChangedFile<'a>],
    delivered: impl Iterator<Item = DeliveredContent<'a>>,
    decompress: Decompress<'_>,
) -> Result<HashMap<&'a str, Original<'a>>, StorageError> {
    // The number of changed files that start with each head.
    let mut counts: HashMap<Fingerprint, usize> = HashMap::new();
    for head in changed.iter().flat_map(|it| it.head.candidates()) {
        *counts.entry(head).or_default() += 1;
    }

    // There are usually far fewer changed files than known ones.
    let mut delivered_heads = HashMap::new();
    let mut contents = HashMap::new();
    for content in delivered.filter(|content| counts.contains_key(&content.head)) {
        delivered_heads.insert(content.head, content.name);
        contents.insert((content.head, content.digest.to_owned()), content.name);
    }

    // Only the possible copies are read in full.
    let (mut suspects, mut others) = (Vec::new(), Vec::new());
    for changed in changed {
        let mut heads = changed.head.candidates();
        let may_be_copy = counts.get(&changed.head.whole) > Some(&1)
            || heads.any(|head| delivered_heads.contains_key(&head));
        if changed.is_unread && may_be_copy {
            suspects.push((changed, FileContent::read(spec, changed.file, decompress)?));
        } else {
            others.push(changed);
        }
    }
    suspects.sort_by_key(|(it, content)| (Reverse(content.bytes), it.file.modified_at()));

    // A file that this run delivers, for each head of a suspect that it starts with.
    let wanted: HashSet<_> = suspects.iter().map(|(it, _)| it.head.whole).collect();
    let mut loaded = HashMap::new();
    for ChangedFile { file, head, .. } in others {
        let heads = head.candidates().filter(|head| wanted.contains(head));
        loaded.extend(heads.map(|head| (head, *file)));
    }

    let mut copies = HashMap::new();
    for (ChangedFile { file, head, .. }, content) in suspects {
        let keys = content.digests().map(|it| (head.whole, it.to_owned()));
        let mut container = keys.clone().find_map(|key| contents.get(&key).copied());

        // The start of a binary file need not have any rows, so only its digest counts.
        let mut similar = None;
        if container.is_none() && is_text(spec) {
            let longer = loaded.get(&head.whole).copied();
            if let Some(longer) = longer
                && content.is_prefix_of(spec, longer, decompress)?
            {
                container = Some(&longer.name);
            }

            let earlier = head.candidates().find_map(|it| delivered_heads.get(&it));
            similar = earlier.copied().or(longer.map(|it| &*it.name));
        }

        if let Some(name) = container.or(similar) {
            let contains_copy = container.is_some();
            copies.insert(
                &*file.name,
                Original {
                    name,
                    contains_copy,
                },
            );
        } else {
            contents.extend(keys.map(|key| (key, &*file.name)));
            loaded.extend(head.candidates().map(|head| (head, *file)));
        }
    }
    Ok(copies)
}

/// The size and the digest of a file after decompression.
pub(super) struct FileContent {
    bytes: u64,
    pub(super) digest: String,
    /// The digest of the stored bytes, if they are compressed.
    compressed_digest: Option<String>,
}

impl FileContent {
    pub(super) fn read(
        spec: &SourceSpec<'_>,
        file: &DataFile,
        decompress: Decompress<'_>,
    ) -> Result<Self, StorageError> {
        let hasher = hash_prefix(spec, file, u64::MAX, decompress)?;
        let is_compressed = file.compression != Compression::None;
        Ok(Self {
            bytes: hasher.count(),
            digest: digest(hasher.finalize()),
            compressed_digest: is_compressed.then(|| content_digest(file)).transpose()?,
        })
    }

    fn digests(&self) -> impl Iterator<Item = &str> + Clone {
        std::iter::once(self.digest.as_str()).chain(self.compressed_digest.as_deref())
    }

    fn is_prefix_of(
        &self,
        spec: &SourceSpec<'_>,
        file: &DataFile,
        decompress: Decompress<'_>,
    ) -> Result<bool, StorageError> {
        let hasher = hash_prefix(spec, file, self.bytes, decompress)?;
        Ok(digest(hasher.finalize()) == self.digest)
    }
}

fn is_text(spec: &SourceSpec<'_>) -> bool {
    matches!(
        spec.location.format,
        StorageFormat::Csv(_) | StorageFormat::FixedWidth(_) | StorageFormat::Json { .. }
    )
}

/// Hashes at most `bytes` bytes of a file's decompressed content.
fn hash_prefix(
    spec: &SourceSpec<'_>,
    file: &DataFile,
    bytes: u64,
    decompress: Decompress<'_>,
) -> Result<blake3::Hasher, StorageError> {
    let mut hasher = blake3::Hasher::new();
    hasher
        .update_reader(decompress(file)?.take(bytes))
        .map_err(|error| read_error(spec, file, error))?;
    Ok(hasher)
}

fn read_error(spec: &SourceSpec<'_>, file: &DataFile, error: io::Error) -> StorageError {
    match system_cause(&error) {
        Some(_) => StorageError::io("read", &*file.name)(error),
        None => spec.bad_input(&file.name, error.to_string()),
    }
}
