//! Reads objects by id, with size limits as a protection against malicious repositories.

use super::error::GitError;
use gix::objs::Kind;
use gix::odb::pack::cache::DecodeEntry;
use gix::odb::pack::cache::lru::MemoryCappedHashmap;
use runi_model::lock;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// The maximum size of a tree, a commit or the index, in bytes. A directory of a million files is
/// smaller.
pub(super) const MAX_OBJECT_SIZE: u64 = 256 * 1024 * 1024;

/// The cache size of each handle for decoded pack entries, in bytes. Without a cache, each version
/// of a directory would be rebuilt from the start of its delta chain.
const PACK_CACHE_SIZE: usize = 48 * 1024 * 1024;

/// gix's LRU cache, with a miss counter that tells history walks when to prefetch.
struct PackCache {
    entries: MemoryCappedHashmap,
    misses: Arc<AtomicU64>,
}

impl DecodeEntry for PackCache {
    fn put(&mut self, pack: u32, offset: u64, data: &[u8], kind: Kind, compressed_size: usize) {
        // Blobs are read only once, and a huge object would evict everything else.
        if kind != Kind::Blob && data.len() <= PACK_CACHE_SIZE / 4 {
            self.entries.put(pack, offset, data, kind, compressed_size);
        }
    }

    fn get(&mut self, pack: u32, offset: u64, out: &mut Vec<u8>) -> Option<(Kind, usize)> {
        let entry = self.entries.get(pack, offset, out);
        if entry.is_none() {
            self.misses.fetch_add(1, Ordering::Relaxed);
        }
        entry
    }
}

/// The id of a commit or of a file's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Oid(pub(super) gix::ObjectId);

impl Oid {
    /// The abbreviated ID: the first ten hex digits.
    #[must_use]
    pub fn short(&self) -> String {
        self.0.to_hex_with_len(10).to_string()
    }
}

impl fmt::Display for Oid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The object database of one repository. Its handles cannot be shared between threads, so there is
/// a pool of them.
pub(super) struct Odb {
    shared: gix::ThreadSafeRepository,
    idle_handles: Mutex<Vec<gix::Repository>>,
    cache_misses: Arc<AtomicU64>,
}

impl fmt::Debug for Odb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.fmt(f)
    }
}

impl Odb {
    pub(super) fn new(shared: gix::ThreadSafeRepository) -> Self {
        Self {
            shared,
            idle_handles: Mutex::default(),
            cache_misses: Arc::default(),
        }
    }

    /// Calls `read` with a handle from the pool. There are never more handles than concurrent
    /// callers.
    pub(super) fn with<T>(&self, read: impl FnOnce(&gix::Repository) -> T) -> T {
        let idle = lock(&self.idle_handles).pop();
        let handle = idle.unwrap_or_else(|| self.new_handle());
        let result = read(&handle);
        lock(&self.idle_handles).push(handle);
        result
    }

    fn new_handle(&self) -> gix::Repository {
        let mut handle = self.shared.to_thread_local();
        let misses = Arc::clone(&self.cache_misses);
        let new_cache = move || PackCache {
            entries: MemoryCappedHashmap::new(PACK_CACHE_SIZE),
            misses: Arc::clone(&misses),
        };
        handle.objects.set_pack_cache(move || Box::new(new_cache()));
        handle
    }

    /// The number of cache misses for pack entries so far.
    pub(super) fn cache_misses(&self) -> u64 {
        self.cache_misses.load(Ordering::Relaxed)
    }

    /// The bytes of an object. Fails if it has another kind.
    pub(super) fn bytes(&self, id: gix::ObjectId, kind: Kind) -> Result<Vec<u8>, GitError> {
        self.with(|repo| {
            let mut object = repo
                .try_find_object(id)
                .map_err(|error| damaged(&error))?
                .ok_or_else(|| missing(repo, id))?;
            if object.kind != kind {
                return Err(GitError::Damaged {
                    reason: format!("{id} is a {}, not a {kind}", object.kind),
                });
            }
            if gix::objs::compute_hash(id.kind(), kind, &object.data).ok() != Some(id) {
                return Err(GitError::Damaged {
                    reason: format!("the content of {id} does not match this id"),
                });
            }
            Ok(std::mem::take(&mut object.data))
        })
    }

    /// The size of a blob, without reading its content. `None` if the blob is not in this clone.
    pub(super) fn blob_size(&self, id: gix::ObjectId) -> Result<Option<u64>, GitError> {
        self.with(|repo| {
            let header = repo.try_find_header(id).map_err(|error| damaged(&error))?;
            Ok(header
                .filter(|header| header.kind() == Kind::Blob)
                .map(|header| header.size()))
        })
    }

    pub(super) fn hash(&self) -> gix::hash::Kind {
        self.with(gix::Repository::object_hash)
    }
}

/// Formats a `gix` error on one line. Strips quoted file contents, because the file may be a
/// symlink to a private one.
pub(super) fn reason(error: &gix::Error) -> String {
    let mut text = error.to_string();
    let cause = error.probable_cause().to_string();
    if cause != text {
        text = format!("{text}: {cause}");
    }
    without_input(&text)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// Removes every `input="…"`.
fn without_input(text: &str) -> String {
    let mut parts = text.split("input=\"");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        // Quotes and backslashes in the text are escaped.
        let is_end = |(at, _): &(usize, &str)| {
            part.get(..*at)
                .is_some_and(|before| !before.ends_with('\\') || before.ends_with("\\\\"))
        };
        let end = part
            .match_indices('"')
            .find(is_end)
            .map_or(part.len(), |(at, _)| at + 1);
        out.truncate(out.trim_end_matches([',', ' ']).len());
        out.push_str(part.get(end..).unwrap_or_default());
    }
    out
}

pub(super) fn damaged(error: &gix::Error) -> GitError {
    GitError::Damaged {
        reason: reason(error),
    }
}

pub(super) fn unreadable(error: &gix::Error) -> GitError {
    GitError::Unreadable {
        reason: reason(error),
    }
}

/// The error for a missing object.
pub(super) fn missing(repo: &gix::Repository, id: gix::ObjectId) -> GitError {
    let config = repo.config_snapshot();
    let is_partial_clone = config.string("extensions.partialClone").is_some()
        || repo
            .remote_names()
            .iter()
            .any(|name| config.boolean(format!("remote.{name}.promisor").as_str()) == Some(true));
    GitError::MissingObject {
        id: id.to_string(),
        is_partial_clone,
    }
}
