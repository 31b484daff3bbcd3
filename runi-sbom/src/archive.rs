//! Stores workspace files as one layer: a reproducible tar archive that depends only on file names
//! and contents.

use crate::error::ArtifactError;
use runi_lang::workspace::files::has_unsafe_characters;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Component, Path};

/// The maximum number of files.
const MAX_FILES: usize = 1_000_000;
/// The tar block size, in bytes.
const BLOCK: usize = 512;

/// Writes a reproducible tar archive.
///
/// # Errors
///
/// When a path cannot be stored.
pub(crate) fn write(files: &BTreeMap<String, Vec<u8>>) -> io::Result<Vec<u8>> {
    // Allocate once: each file has a header block, and two blocks end the archive.
    let size: usize = files
        .values()
        .map(|bytes| BLOCK + bytes.len().next_multiple_of(BLOCK))
        .sum();
    let mut archive = tar::Builder::new(Vec::with_capacity(size + 2 * BLOCK));
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        archive.append_data(&mut header, path, bytes.as_slice())?;
    }
    archive.into_inner()
}

/// Reads the files of an untrusted archive.
pub(crate) fn read(
    name: &str,
    archive: impl Read,
) -> Result<BTreeMap<String, Vec<u8>>, ArtifactError> {
    entries(name, archive, |file| {
        let mut content = Vec::new();
        file.read_to_end(&mut content).map(|_| content)
    })
}

/// The BLAKE3 hashes of the files of an archive.
pub(crate) fn hashes(
    name: &str,
    archive: impl Read,
) -> Result<BTreeMap<String, blake3::Hash>, ArtifactError> {
    entries(name, archive, |file| {
        Ok(blake3::Hasher::new().update_reader(file)?.finalize())
    })
}

/// Reads each file with `read`. Only regular files are accepted, and no path leaves the workspace.
fn entries<T>(
    name: &str,
    archive: impl Read,
    read: impl Fn(&mut dyn Read) -> io::Result<T>,
) -> Result<BTreeMap<String, T>, ArtifactError> {
    let damaged = |error: io::Error| ArtifactError::damaged(name, error);
    let rejected = |path: &Path, reason: &str| {
        ArtifactError::damaged(name, format!("`{}` {reason}", path.display()))
    };

    let mut files = BTreeMap::new();
    let mut archive = tar::Archive::new(archive);
    for entry in archive.entries().map_err(damaged)? {
        let mut entry = entry.map_err(damaged)?;
        // Other tools write `./a`, and entries for directories.
        let path = entry.path().map_err(damaged)?;
        let path = path.strip_prefix(".").unwrap_or(&path).to_owned();
        let is_inside = path
            .components()
            .all(|part| matches!(part, Component::Normal(_)));

        if entry.header().entry_type().is_dir() && is_inside {
            continue;
        }
        if !entry.header().entry_type().is_file() {
            return Err(rejected(&path, "is not a regular file"));
        }
        let Some(text) = path
            .to_str()
            .filter(|text| is_inside && !text.is_empty() && !has_unsafe_characters(text))
        else {
            return Err(rejected(&path, "is not a path inside of a workspace"));
        };

        if files.len() >= MAX_FILES {
            return Err(ArtifactError::damaged(
                name,
                format!("it has more than {MAX_FILES} files"),
            ));
        }
        if files
            .insert(text.to_owned(), read(&mut entry).map_err(damaged)?)
            .is_some()
        {
            return Err(rejected(&path, "is there twice"));
        }
    }

    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(kind: tar::EntryType, path: &str) -> Vec<u8> {
        let mut header = tar::Header::new_gnu();
        // `set_path` rejects such paths.
        header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_entry_type(kind);
        header.set_size(0);
        header.set_cksum();
        let mut builder = tar::Builder::new(Vec::new());
        builder.append(&header, io::empty()).unwrap();
        builder.into_inner().unwrap()
    }

    #[test]
    fn files_round_trip() {
        let long = format!("{}/x.dsl", "directory/".repeat(30));
        let files = BTreeMap::from([
            ("a.contract".to_owned(), b"x".to_vec()),
            (long, vec![0; 5_000]),
        ]);
        let bytes = write(&files).unwrap();
        assert_eq!(read("files", bytes.as_slice()).unwrap(), files);
        assert_eq!(write(&files).unwrap(), bytes);
    }

    #[test]
    fn links_and_paths_outside_the_workspace_are_rejected() {
        use tar::EntryType::{Directory, Fifo, Link, Regular, Symlink};
        assert_eq!(
            read("files", archive(Regular, "a/b").as_slice())
                .unwrap()
                .len(),
            1
        );
        assert_eq!(
            read("files", archive(Regular, "./a").as_slice())
                .unwrap()
                .keys()
                .collect::<Vec<_>>(),
            ["a"]
        );
        assert_eq!(
            read("files", archive(Directory, "./a/").as_slice())
                .unwrap()
                .len(),
            0
        );

        for (kind, path) in [
            (Regular, "../a"),
            (Regular, "/etc/passwd"),
            (Regular, "a/../../b"),
            (Regular, "a\\b"),
            (Symlink, "a"),
            (Link, "a"),
            (Fifo, "a"),
            (Directory, "../a"),
        ] {
            assert!(
                read("files", archive(kind, path).as_slice()).is_err(),
                "{kind:?} {path}"
            );
        }
    }
}
