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
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Opens a file, and decompresses it if necessary.
pub type Decompress<'a> = &'a (dyn Fn(&DataFile) -> Result<Box<dyn Read>, StorageError> + Sync);

/// What a checkpoint stores about the rows that one source has delivered from a file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredHead {
    /// The view name of the source.
    pub(super) source: String,
    /// `None` if the file was skipped as a copy, and so has delivered no rows.
    #[serde(default)]
    pub(super) fingerprint: Option<Fingerprint>,
    /// See [`FileHead::first_record`]. `None` if the file has a single record, or if the scenario reads
    /// sensitive fields, because it could confirm a guess of their values.
    #[serde(default)]
    pub(super) first_record: Option<Fingerprint>,
    /// The digest of the decompressed content, if the file is compressed.
    #[serde(default)]
    pub(super) digest: Option<String>,
    /// Whether some of its records may not have been delivered, as after `--accept-gaps`.
    #[serde(default)]
    pub(super) has_gap: bool,
}

impl StoredHead {
    /// Whether this is the head of the same file as `earlier`, after it has at most grown.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        let has_same_gap = earlier.has_gap && self.fingerprint == earlier.fingerprint;
        self.source == earlier.source
            && self.fingerprint.is_some()
            && (!self.has_gap || has_same_gap)
    }
}

/// Delivered content whose name another content has taken.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplacedHead {
    /// The view name of the source.
    pub(super) source: String,
    pub(super) fingerprint: Fingerprint,
    /// The digest of the delivered content.
    pub(super) digest: String,
    /// See [`StoredHead::has_gap`].
    #[serde(default)]
    pub(super) has_gap: bool,
    /// The size of the stored file.
    #[serde(default)]
    pub(super) bytes: u64,
    /// Includes malformed records.
    #[serde(default)]
    pub(super) records: u64,
}

/// Fingerprints of the start of a file. They include its Hive partition, because the same content
/// means other rows in another partition.
#[derive(Debug)]
pub(super) struct FileHead {
    whole: Fingerprint,
    /// [`Self::whole`] without a last line that has no line break, because the file may have been cut
    /// off within it. The first record always counts, so that files do not match by their header.
    pub(super) complete: Fingerprint,
    /// What [`Self::whole`] would be if the file had fewer lines.
    prefixes: Vec<Fingerprint>,
    /// What [`Self::whole`] would be if the file ended with the first line after its header. It
    /// proves nothing, but selects the files to compare a short one with.
    pub(super) first_record: Option<Fingerprint>,
}

impl FileHead {
    pub(super) fn read(
        spec: &SourceSpec<'_>,
        file: &DataFile,
        decompress: Decompress<'_>,
    ) -> Result<Self, StorageError> {
        let partition = hive::values(&file.name)
            .flat_map(|(column, value)| [column, value.unwrap_or_default()]);
        let empty = Fingerprint::of(partition);
        let mut head = Self {
            whole: empty,
            complete: empty,
            prefixes: Vec::new(),
            first_record: None,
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
        if text.fill_buf()?.starts_with(BYTE_ORDER_MARK) {
            text.consume(BYTE_ORDER_MARK.len());
        }

        // The lines of a JSON document are not its records.
        let is_json = matches!(spec.location.format, StorageFormat::Json { .. });
        let is_array = is_json && text.fill_buf()?.trim_ascii_start().starts_with(b"[");
        if is_array || shape.root.is_some() {
            return self.push_all(text);
        }

        let has_header = matches!(&spec.location.format, StorageFormat::Csv(csv) if csv.header);

        // A preamble often has the time of the export.
        for _ in 0..shape.skip {
            if text.skip_until(b'\n')? == 0 {
                break;
            }
        }

        for index in 0..HEAD_LINES {
            let mut line = Vec::new();
            if text.read_until(b'\n', &mut line)? == 0 {
                break;
            }
            let has_line_break = line.pop_if(|byte| *byte == b'\n').is_some();
            line.pop_if(|byte| *byte == b'\r');

            self.prefixes.push(self.whole);
            self.push(&line);
            if has_line_break || self.first_record.is_none() {
                self.complete = self.whole;
            }
            if index >= usize::from(has_header) && !line.is_empty() {
                self.first_record.get_or_insert(self.whole);
            }
        }
        Ok(())
    }

    fn push_all(&mut self, mut content: impl Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes)?;
        self.push(&bytes);
        self.complete = self.whole;
        Ok(())
    }

    fn push(&mut self, part: &[u8]) {
        self.whole = Fingerprint::of([&self.whole.to_bits().to_be_bytes(), part]);
    }

    /// What the [`StoredHead`] of a file that starts with this one has as its fingerprint or, if
    /// this one may be too short for that, as its first record.
    pub(super) fn search_keys(&self) -> impl Iterator<Item = Fingerprint> {
        let has_all_lines = self.prefixes.len() == HEAD_LINES;
        let may_be_short = !has_all_lines || self.complete != self.whole;

        let whole = has_all_lines.then_some(self.whole);
        let first_record = self.first_record.filter(|_| may_be_short);
        whole.into_iter().chain(first_record)
    }

    /// The heads of the files that this one may repeat.
    fn candidates(&self) -> impl Iterator<Item = Fingerprint> {
        std::iter::once(self.whole).chain(self.prefixes.iter().copied())
    }
}

/// Content whose rows an earlier run has delivered.
pub(super) struct DeliveredContent<'a> {
    /// The name of its file, unless that is hidden or has been replaced.
    pub(super) name: Option<&'a str>,
    pub(super) head: Fingerprint,
    /// `None` if only some of its rows are known to be delivered.
    pub(super) digest: Option<&'a str>,
}

/// The file whose records a new one repeats.
#[derive(Debug, Clone, Copy)]
pub(super) struct Original<'a> {
    /// See [`DeliveredContent::name`].
    pub(super) name: Option<&'a str>,
    /// Whether the copy's entire content is delivered, so that skipping the copy loses nothing.
    pub(super) contains_copy: bool,
}

/// A file that has changed or arrived since the last run, or that may start with such a file.
pub(super) struct CandidateFile<'a> {
    pub(super) file: &'a DataFile,
    pub(super) head: FileHead,
    /// Whether no run has delivered any of its records. Only such a file can be a copy.
    pub(super) is_unread: bool,
    /// See [`StoredHead::has_gap`].
    pub(super) has_gap: bool,
}

/// A listed file that shorter ones may repeat.
#[derive(Clone, Copy)]
struct LongerFile<'a> {
    file: &'a DataFile,
    /// Whether all of its rows are delivered by the end of the run.
    is_delivered: bool,
}

/// Finds the unread files that repeat `delivered` content or another of the `candidates`, and returns
/// their originals by path. Among unread files, the longest is the original, and then the oldest.
///
/// # Errors
/// If a file whose head matches another one cannot be read.
pub(super) fn find_copies<'a>(
    spec: &SourceSpec<'_>,
    candidates: &'a [CandidateFile<'a>],
    delivered: impl Iterator<Item = DeliveredContent<'a>>,
    decompress: Decompress<'_>,
) -> Result<HashMap<&'a str, Original<'a>>, StorageError> {
    // The number of candidates that start with each head.
    let mut counts: HashMap<Fingerprint, usize> = HashMap::new();
    for head in candidates.iter().flat_map(|it| it.head.candidates()) {
        *counts.entry(head).or_default() += 1;
    }

    // There are usually far fewer candidates than known files.
    let mut delivered_heads = HashMap::new();
    let mut contents = HashMap::new();
    for content in delivered.filter(|content| counts.contains_key(&content.head)) {
        delivered_heads.insert(content.head, content.name);
        if let Some(digest) = content.digest {
            contents.insert((content.head, digest.to_owned()), content.name);
        }
    }

    // Only the possible copies are read in full.
    let (mut suspects, mut others) = (Vec::new(), Vec::new());
    for candidate in candidates {
        let mut heads = candidate.head.candidates();
        let may_be_copy = counts.get(&candidate.head.complete) > Some(&1)
            || heads.any(|head| delivered_heads.contains_key(&head));
        if candidate.is_unread && may_be_copy {
            suspects.push((
                candidate,
                FileContent::read(spec, candidate.file, decompress)?,
            ));
        } else {
            others.push(candidate);
        }
    }
    suspects.sort_by_key(|(it, content)| {
        let length = (it.head.prefixes.len(), content.bytes);
        (Reverse(length), it.file.modified_at())
    });

    // For the head of each suspect, a listed file that starts with it.
    let heads = suspects.iter().map(|(it, _)| &it.head);
    let wanted: HashSet<_> = heads.flat_map(|it| [it.whole, it.complete]).collect();
    let add_longer = |files: &mut HashMap<_, _>, candidate: &CandidateFile<'a>, is_delivered| {
        let file = candidate.file;
        for head in candidate.head.candidates().filter(|it| wanted.contains(it)) {
            let longer = LongerFile { file, is_delivered };
            let known: &mut LongerFile<'a> = files.entry(head).or_insert(longer);
            if !known.is_delivered {
                *known = longer;
            }
        }
    };
    let mut longer_files = HashMap::new();
    for candidate in others {
        add_longer(&mut longer_files, candidate, !candidate.has_gap);
    }

    let mut copies = HashMap::new();
    for (candidate, content) in suspects {
        let CandidateFile { file, head, .. } = candidate;
        let keys = content.digests().map(|it| (head.complete, it.to_owned()));
        let mut container = keys.clone().find_map(|key| contents.get(&key).copied());

        // The start of a binary file need not have any rows, so only its digest counts.
        let mut similar = None;
        if container.is_none() && is_text(spec) {
            let longer = longer_files.get(&head.whole).copied();
            if let Some(longer) = longer.filter(|longer| longer.is_delivered)
                && content.is_prefix_of(spec, longer.file, decompress)?
            {
                container = Some(Some(&*longer.file.name));
            }

            // A line that was cut off could also be a shorter value, so it proves no containment.
            let longer = longer.or(longer_files.get(&head.complete).copied());
            let earlier = head.candidates().find_map(|it| delivered_heads.get(&it));
            similar = earlier.copied().or(longer.map(|it| Some(&*it.file.name)));
        }

        let original = container.or(similar).map(|name| Original {
            name,
            contains_copy: container.is_some(),
        });
        let is_delivered = original.is_none_or(|original| original.contains_copy);
        add_longer(&mut longer_files, candidate, is_delivered);

        if let Some(original) = original {
            copies.insert(&*file.name, original);
        } else {
            contents.extend(keys.map(|key| (key, Some(&*file.name))));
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
