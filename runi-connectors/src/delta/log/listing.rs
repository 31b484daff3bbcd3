//! Lists a local directory like an object store does, but never skips a file because of an error.

use crate::common::confined::link_error;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, Result};
use runi_io::source::DELTA_LOG;
use runi_io::{StorageError, if_found};
use std::error::Error;
use std::fs::{self, ReadDir};
use std::path::{Path, PathBuf};

/// A lazy, recursive listing in no particular order. It does not follow links.
pub(super) struct Listing {
    /// The directories that are not opened yet.
    pending: Vec<PathBuf>,
    current: Option<(PathBuf, ReadDir)>,
    /// Only the files that sort after this are listed, and none in subdirectories.
    offset: Option<ObjectPath>,
}

impl Listing {
    pub(super) fn new(directory: PathBuf, offset: Option<ObjectPath>) -> Self {
        Self {
            pending: vec![directory],
            current: None,
            offset,
        }
    }

    fn next_path(&mut self) -> Result<Option<PathBuf>, StorageError> {
        loop {
            if let Some((directory, entries)) = &mut self.current
                && let Some(entry) = entries.next()
            {
                let entry = entry.map_err(StorageError::io("read", directory.as_path()))?;
                return Ok(Some(entry.path()));
            }

            let Some(directory) = self.pending.pop() else {
                return Ok(None);
            };
            let entries =
                if_found(fs::read_dir(&directory)).map_err(StorageError::io("read", &directory))?;
            self.current = entries.map(|entries| (directory, entries));
        }
    }

    fn next_file(&mut self) -> Result<Option<ObjectMeta>> {
        while let Some(path) = self.next_path().map_err(store_error)? {
            let location = ObjectPath::from_absolute_path(&path)?;
            if self
                .offset
                .as_ref()
                .is_some_and(|offset| location <= *offset)
            {
                continue;
            }

            let found = if_found(path.symlink_metadata()).map_err(StorageError::io("read", &path));
            let Some(found) = found.map_err(store_error)? else {
                continue;
            };
            // Skipping a link in the log could hide a version.
            if found.is_symlink() && path.parent().is_some_and(|it| it.ends_with(DELTA_LOG)) {
                return Err(store_error(link_error(path)));
            }

            // Only the log is listed from an offset, and its versions are not in subdirectories.
            if found.is_dir() && self.offset.is_none() {
                self.pending.push(path);
            } else if found.is_file() && !is_partial_upload(&path) {
                let modified = found.modified().map_err(StorageError::io("read", path));
                return Ok(Some(ObjectMeta {
                    location,
                    last_modified: modified.map_err(store_error)?.into(),
                    size: found.len(),
                    e_tag: None,
                    version: None,
                }));
            }
        }

        Ok(None)
    }
}

impl Iterator for Listing {
    type Item = Result<ObjectMeta>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_file().transpose()
    }
}

pub(super) fn store_error(error: impl Error + Send + Sync + 'static) -> object_store::Error {
    object_store::Error::Generic {
        store: "LocalFileSystem",
        source: Box::new(error),
    }
}

/// `object_store` writes a file `x` as `x#1` first, and rejects requests for such names.
fn is_partial_upload(path: &Path) -> bool {
    path.file_name()
        .and_then(|name| name.to_str()?.split_once('#'))
        .is_some_and(|(_, suffix)| {
            !suffix.is_empty() && suffix.bytes().all(|byte| byte.is_ascii_digit())
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_the_complete_files_after_the_offset() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("d=a%20b")).unwrap();
        for name in ["a", "b", "b#1", "d=a%20b/c"] {
            fs::write(root.path().join(name), "x").unwrap();
        }

        let prefix = ObjectPath::from_absolute_path(root.path()).unwrap();
        let list = |offset: Option<ObjectPath>| {
            let mut found: Vec<String> = Listing::new(root.path().into(), offset)
                .map(|file| file.unwrap().location.into())
                .collect();
            found.sort();
            found
        };

        assert_eq!(
            list(None),
            ["a", "b", "d=a%20b/c"].map(|name| format!("{prefix}/{name}"))
        );
        assert_eq!(
            list(Some(prefix.clone().join("a"))),
            [format!("{prefix}/b")]
        );
        assert_eq!(Listing::new(root.path().join("missing"), None).count(), 0);
    }
}
