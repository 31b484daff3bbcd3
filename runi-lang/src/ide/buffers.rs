//! Overlays an editor's unsaved buffers on the files on disk.

use crate::workspace::FileTree;
use crate::workspace::files::{FileEntry, FileStat, WorkspaceScope, has_unsafe_characters};
use runi_model::diagnostic::Diagnostic;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// Buffer contents by path.
pub(super) type BufferTexts = BTreeMap<String, Arc<str>>;

#[derive(Debug)]
pub(super) struct EditorBuffers {
    disk: Box<dyn FileTree>,
    texts: Mutex<BufferTexts>,
    calls: AtomicUsize,
}

impl EditorBuffers {
    pub(super) fn new(disk: Box<dyn FileTree>, texts: BufferTexts) -> Self {
        Self {
            disk,
            texts: Mutex::new(texts),
            calls: AtomicUsize::new(0),
        }
    }

    pub(super) fn replace(&self, texts: BufferTexts) {
        *self.texts() = texts;
    }

    /// The number of disk accesses.
    pub(super) fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    fn texts(&self) -> MutexGuard<'_, BufferTexts> {
        runi_model::lock(&self.texts)
    }

    fn disk(&self) -> &dyn FileTree {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.disk.as_ref()
    }
}

/// Without a modification time, each check compares the content, and the check cache never mistakes
/// a buffer for the file.
fn stat_of(text: &str) -> FileStat {
    FileStat {
        size: text.len() as u64,
        modified_ns: 0,
        is_dir: false,
    }
}

impl FileTree for EditorBuffers {
    fn list(&self, scope: &WorkspaceScope) -> io::Result<Vec<FileEntry>> {
        let mut entries = self.disk().list(scope)?;
        let texts = self.texts().clone();
        for (path, text) in &texts {
            let Some(role) = scope.role(path).filter(|_| !has_unsafe_characters(path)) else {
                continue;
            };
            let entry = FileEntry {
                path: path.as_str().into(),
                role,
                stat: stat_of(text),
            };
            match entries.binary_search_by(|other| other.path.cmp(&entry.path)) {
                Ok(at) => entries[at] = entry,
                Err(at) if self.disk().stat(path).is_none() => entries.insert(at, entry),
                // The file is ignored or rejected, and opening it does not change this.
                Err(_) => {}
            }
        }
        Ok(entries)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let text = self.texts().get(path).cloned();
        text.map_or_else(
            || self.disk().read(path),
            |text| Ok(text.as_bytes().to_vec()),
        )
    }

    fn stat(&self, path: &str) -> Option<FileStat> {
        self.disk().stat(path)
    }

    fn names(&self, dir: &str) -> Vec<String> {
        self.disk().names(dir)
    }

    fn misplaced(&self, scope: &WorkspaceScope) -> Vec<String> {
        self.disk().misplaced(scope)
    }

    fn problems(&self) -> Vec<Diagnostic> {
        self.disk.problems()
    }

    fn disk_root(&self) -> Option<&Path> {
        self.disk.disk_root()
    }
}
