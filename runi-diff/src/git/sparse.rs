//! The working copy of a sparse checkout. Files that are not on disk are read from the index.
//!
//! See the [sparse checkout documentation](https://git-scm.com/docs/git-sparse-checkout).

use super::dir::DirReader;
use super::error::GitError;
use super::odb::Odb;
use super::repository::GitRepository;
use super::tree::{file_stat, read_workspace_file};
use runi_lang::workspace::WorkingCopy;
use runi_lang::workspace::files::{FileEntry, FileStat, FileTree, WorkspaceScope};
use runi_lang::workspace::manifest;
use runi_model::diagnostic::Diagnostic;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A working copy, plus the files that the sparse checkout leaves out.
#[derive(Debug)]
struct SparseWorkingCopy {
    disk: WorkingCopy,
    /// The blob ids of the files that are not on disk.
    sparse_files: BTreeMap<Arc<str>, gix::ObjectId>,
    odb: Arc<Odb>,
}

impl GitRepository {
    /// The workspace files on disk. Files that a sparse checkout leaves out are read from the
    /// index.
    ///
    /// # Errors
    /// If there is no working copy or the index cannot be read.
    pub fn working_tree(&self) -> Result<Arc<dyn FileTree>, GitError> {
        let disk = WorkingCopy::new(self.working_copy()?);
        let text = disk.read(manifest::FILE).unwrap_or_default();
        let scope = WorkspaceScope::of(
            &manifest::read(manifest::FILE, &String::from_utf8_lossy(&text)).manifest,
        );
        let mut sparse_files = self.sparse_files(&DirReader::new(Arc::clone(&self.odb)), &scope)?;
        sparse_files.retain(|path, _| disk.stat(path).is_none());
        if sparse_files.is_empty() {
            return Ok(Arc::new(disk));
        }
        Ok(Arc::new(SparseWorkingCopy {
            disk,
            sparse_files,
            odb: Arc::clone(&self.odb),
        }))
    }
}

impl FileTree for SparseWorkingCopy {
    fn list(&self, scope: &WorkspaceScope) -> io::Result<Vec<FileEntry>> {
        let mut entries = self.disk.list(scope)?;
        let entry = |(path, id): (&Arc<str>, &gix::ObjectId)| {
            Some(FileEntry {
                path: Arc::clone(path),
                role: scope.role(path)?,
                stat: file_stat(&self.odb, *id),
            })
        };
        entries.extend(self.sparse_files.iter().filter_map(entry));
        entries.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(entries)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        match self.sparse_files.get(path) {
            Some(id) => read_workspace_file(&self.odb, *id),
            None => self.disk.read(path),
        }
    }

    fn stat(&self, path: &str) -> Option<FileStat> {
        self.sparse_files.get(path).map_or_else(
            || self.disk.stat(path),
            |id| Some(file_stat(&self.odb, *id)),
        )
    }

    fn names(&self, dir: &str) -> Vec<String> {
        self.disk.names(dir)
    }

    /// Other files, such as data, may not be on disk either, so they must not be reported as
    /// missing.
    fn is_partial(&self) -> bool {
        true
    }

    fn problems(&self) -> Vec<Diagnostic> {
        self.disk.problems()
    }

    fn disk_root(&self) -> Option<&Path> {
        self.disk.disk_root()
    }
}
