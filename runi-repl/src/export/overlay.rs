//! A file tree that overlays unwritten files on a directory.

use runi_lang::workspace::files::{FileEntry, FileStat, WorkspaceScope};
use runi_lang::workspace::{FileTree, MemoryTree, WorkingCopy};
use std::io;

/// The overlay. It has no cache directory, so checking it writes nothing.
#[derive(Debug)]
pub(super) struct ExportOverlay {
    pub disk: WorkingCopy,
    pub new: MemoryTree,
}

impl FileTree for ExportOverlay {
    fn list(&self, scope: &WorkspaceScope) -> io::Result<Vec<FileEntry>> {
        let mut entries = [self.disk.list(scope)?, self.new.list(scope)?].concat();
        entries.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(entries)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.new.read(path).or_else(|_| self.disk.read(path))
    }

    fn stat(&self, path: &str) -> Option<FileStat> {
        self.new.stat(path).or_else(|| self.disk.stat(path))
    }

    fn names(&self, dir: &str) -> Vec<String> {
        let mut names = [self.disk.names(dir), self.new.names(dir)].concat();
        names.sort();
        names.dedup();
        names
    }
}
