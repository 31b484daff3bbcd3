//! The check cache: results of earlier checks, so that a new process checks only what changed.
//!
//! The file is `.runi/cache/check-v1.bin`, or `check-v1.<env>.bin` for environments other than
//! `dev`.
//!
//! | change | what is checked again |
//! |---|---|
//! | directory of the cache, version of Runi, its binary | everything |
//! | version of the SQL engine | every file |
//! | environment, herds, edition | every file; summaries are kept |
//! | content of a file (size and time are compared first, then the hash) | this file |
//! | an item that a check looked up in another file | the file that looked it up |
//! | the location or the inferred contract of a sink | the files that refer to it |
//!
//! A cache could come with a cloned repository and hide errors. So it contains a hash over the
//! inode and the creation time of its directory, which a repository cannot set. A copied or damaged
//! cache is ignored. File systems without creation times have no cache.
//!
//! The time of a file that changed during a check is not trusted. If the directory cannot be
//! written, checks run without a cache.

use super::index::ItemDigest;
use rayon::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::sync::OnceLock;
use std::time::UNIX_EPOCH;

/// The maximum cache size. A cache for 10,000 contracts needs a tenth of it.
const MAX_BYTES: usize = 256 << 20;

/// The number of items that one thread encodes or decodes at a time. The allocator reuses small
/// buffers, whereas large ones take new pages from the system.
const CHUNK: usize = 16;

/// The name of the cache of an environment.
pub(super) fn name(environment: &str) -> String {
    match environment {
        super::manifest::DEFAULT_ENVIRONMENT => "check-v1.bin".to_owned(),
        other => format!("check-v1.{other}.bin"),
    }
}

/// Identifies this build by the version of Runi and by the size and time of the binary.
#[must_use]
pub fn build_key() -> ItemDigest {
    static KEY: OnceLock<ItemDigest> = OnceLock::new();
    *KEY.get_or_init(|| {
        let mut hasher = blake3::Hasher::new();
        hasher.update(env!("CARGO_PKG_VERSION").as_bytes());
        if let Some(metadata) = std::env::current_exe()
            .ok()
            .and_then(|exe| exe.metadata().ok())
        {
            hasher.update(&metadata.len().to_le_bytes());
            let modified = metadata
                .modified()
                .ok()
                .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            hasher.update(
                &modified
                    .map(|time| time.as_nanos())
                    .unwrap_or_default()
                    .to_le_bytes(),
            );
        }
        digest(&hasher)
    })
}

/// Hashes the content, this build and the directory of the cache. `None` if the file system has no
/// creation times.
fn seal(path: &Path, content: &[&[u8]]) -> Option<blake3::Hash> {
    let metadata = std::fs::symlink_metadata(path.parent()?)
        .ok()
        .filter(std::fs::Metadata::is_dir)?;
    let created = metadata
        .created()
        .ok()?
        .duration_since(UNIX_EPOCH)
        .ok()
        .filter(|created| !created.is_zero())?;
    let mut hasher = blake3::Hasher::new();
    hasher.update(&build_key());
    hasher.update(&created.as_nanos().to_le_bytes());
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;
        hasher.update(&metadata.dev().to_le_bytes());
        hasher.update(&metadata.ino().to_le_bytes());
    }
    for part in content {
        hasher.update(part);
    }
    Some(hasher.finalize())
}

/// The first 128 bits of a hash.
pub(super) fn digest(hasher: &blake3::Hasher) -> ItemDigest {
    let mut digest = ItemDigest::default();
    hasher.finalize_xof().fill(&mut digest);
    digest
}

/// Reads a cache: its header and its items. `None` if there is none, or if another build or another
/// directory wrote it.
pub(super) fn load<H: DeserializeOwned, T: DeserializeOwned + Send>(
    path: &Path,
) -> Option<(H, Vec<T>)> {
    let bytes =
        runi_state::read_file(path.parent()?, path.file_name()?.to_str()?, MAX_BYTES).ok()?;
    let (sealed, content) = bytes.split_first_chunk::<{ blake3::OUT_LEN }>()?;
    if seal(path, &[content])? != *sealed {
        return None;
    }
    let decoded = decode(content);
    // This build wrote these bytes. Without the assertion, tests would not notice that the cache is
    // never used.
    debug_assert!(
        decoded.is_ok(),
        "a type in the cache omits a field or is untagged, which postcard cannot read"
    );
    decoded.ok()
}

/// Decodes the header, the size of each chunk in bytes, and the chunks.
fn decode<H: DeserializeOwned, T: DeserializeOwned + Send>(
    content: &[u8],
) -> postcard::Result<(H, Vec<T>)> {
    let ((header, sizes), mut rest) = postcard::take_from_bytes::<(H, Vec<usize>)>(content)?;

    let mut chunks = Vec::with_capacity(sizes.len());
    for size in sizes {
        let (chunk, after) = rest
            .split_at_checked(size)
            .ok_or(postcard::Error::DeserializeUnexpectedEnd)?;
        chunks.push(chunk);
        rest = after;
    }

    let items: Vec<Vec<T>> = chunks
        .into_par_iter()
        .map(postcard::from_bytes)
        .collect::<Result<_, _>>()?;
    Ok((header, items.into_iter().flatten().collect()))
}

/// Writes a temporary file and renames it, so that a reader sees either the old or the new cache.
///
/// # Errors
/// When the directory cannot be written.
pub(super) fn store(
    path: &Path,
    header: &impl Serialize,
    items: &[impl Serialize + Sync],
) -> io::Result<()> {
    let chunks: Vec<Vec<u8>> = items
        .par_chunks(CHUNK)
        .map(postcard::to_stdvec)
        .collect::<Result<_, _>>()
        .map_err(io::Error::other)?;
    let sizes: Vec<usize> = chunks.iter().map(Vec::len).collect();
    let prefix = postcard::to_stdvec(&(header, sizes)).map_err(io::Error::other)?;

    let mut parts = vec![prefix.as_slice()];
    parts.extend(chunks.iter().map(Vec::as_slice));
    let seal = seal(path, &parts).ok_or(io::ErrorKind::Unsupported)?;
    parts.insert(0, seal.as_bytes());
    write_atomically(path, &parts)
}

fn write_atomically(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let temporary = path.with_extension(format!("{}.tmp", std::process::id()));
    let write = || {
        let mut file = BufWriter::with_capacity(1 << 16, std::fs::File::create(&temporary)?);
        for part in parts {
            file.write_all(part)?;
        }
        file.flush()?;
        drop(file);
        std::fs::rename(&temporary, path)
    };
    let written = write();
    if written.is_err() {
        // If this fails too, the temporary file stays, which is harmless.
        let _ = std::fs::remove_file(&temporary);
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_cache_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("check.bin");
        let numbers: Vec<u32> = (0..1_000).collect();
        store(&path, &"header", &numbers).unwrap();
        assert_eq!(
            load::<String, u32>(&path),
            Some(("header".to_owned(), numbers))
        );
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        assert_eq!(load::<String, u32>(&path), None);
    }
}
