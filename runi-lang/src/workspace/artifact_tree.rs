//! A file tree that overlays an artifact's files on a data directory.

use super::files::{FileEntry, FileRole, FileStat, FileTree, WorkspaceScope};
use super::{MemoryTree, WorkingCopy};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;

/// A [`FileTree`] whose contracts, features, herds and settings come only from an artifact. Other
/// files, such as data, fall back to a directory.
///
/// The check cache is disabled, because the directory's cache describes other files.
#[derive(Debug)]
pub struct ArtifactTree {
    artifact: MemoryTree,
    /// `None` if there is no data.
    directory: Option<WorkingCopy>,
}

impl ArtifactTree {
    /// Creates a tree from the artifact's file contents by path, and a data directory.
    #[must_use]
    pub fn new(files: BTreeMap<String, Vec<u8>>, directory: &Path) -> Self {
        Self {
            artifact: MemoryTree::new(files),
            directory: Some(WorkingCopy::new(directory)),
        }
    }

    /// Only the files of the artifact.
    #[must_use]
    pub fn without_data(files: BTreeMap<String, Vec<u8>>) -> Self {
        Self {
            artifact: MemoryTree::new(files),
            directory: None,
        }
    }
}

impl FileTree for ArtifactTree {
    fn list(&self, scope: &WorkspaceScope) -> io::Result<Vec<FileEntry>> {
        self.artifact.list(scope)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let is_source = FileRole::of(path).is_some() || path.starts_with("Runi.");
        match (self.artifact.read(path), &self.directory) {
            (Err(error), Some(directory)) if error.kind() == ErrorKind::NotFound && !is_source => {
                directory.read(path)
            }
            (read, _) => read,
        }
    }

    fn stat(&self, path: &str) -> Option<FileStat> {
        self.artifact
            .stat(path)
            .or_else(|| self.directory.as_ref()?.stat(path))
    }

    fn names(&self, dir: &str) -> Vec<String> {
        let mut names = self.artifact.names(dir);
        names.extend(
            self.directory
                .iter()
                .flat_map(|directory| directory.names(dir)),
        );
        names.sort_unstable();
        names.dedup();
        names
    }

    fn is_partial(&self) -> bool {
        self.directory.is_none()
    }
}
