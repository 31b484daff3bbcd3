//! Files in memory.

use super::files::{FileEntry, FileStat, FileTree, WorkspaceScope, is_below};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard};

/// A tree in memory, for tests and for the examples in the documentation.
#[derive(Debug, Default)]
pub struct MemoryTree {
    state: Mutex<MemoryState>,
}

#[derive(Debug, Default)]
struct MemoryState {
    files: BTreeMap<String, (Vec<u8>, FileStat)>,
    clock: u64,
}

impl MemoryTree {
    fn lock(&self) -> MutexGuard<'_, MemoryState> {
        runi_model::lock(&self.state)
    }

    pub fn new<P: Into<String>, T: Into<Vec<u8>>>(files: impl IntoIterator<Item = (P, T)>) -> Self {
        let tree = Self::default();
        for (path, text) in files {
            tree.write(path, text);
        }
        tree
    }

    pub fn write(&self, path: impl Into<String>, text: impl Into<Vec<u8>>) {
        let state = &mut *self.lock();
        let text: Vec<u8> = text.into();
        state.clock += 1;
        let stat = FileStat {
            size: text.len() as u64,
            modified_ns: state.clock,
            is_dir: false,
        };
        state.files.insert(path.into(), (text, stat));
    }

    pub fn remove(&self, path: &str) {
        self.lock().files.remove(path);
    }
}

impl FileTree for MemoryTree {
    fn list(&self, scope: &WorkspaceScope) -> io::Result<Vec<FileEntry>> {
        let entry = |(path, (_, stat)): (&String, &(Vec<u8>, FileStat))| {
            Some(FileEntry {
                role: scope.role(path)?,
                path: path.as_str().into(),
                stat: *stat,
            })
        };
        Ok(self.lock().files.iter().filter_map(entry).collect())
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.lock()
            .files
            .get(path)
            .map(|(text, _)| text.clone())
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn stat(&self, path: &str) -> Option<FileStat> {
        let files = &self.lock().files;
        if let Some((_, stat)) = files.get(path) {
            return Some(*stat);
        }
        let is_dir = files.keys().any(|file| is_below(file, path));
        is_dir.then_some(FileStat {
            size: 0,
            modified_ns: 0,
            is_dir: true,
        })
    }

    fn names(&self, dir: &str) -> Vec<String> {
        let prefix = if dir.is_empty() {
            String::new()
        } else {
            format!("{dir}/")
        };
        let state = self.lock();
        let mut names: Vec<String> = state
            .files
            .keys()
            .filter_map(|path| {
                path.strip_prefix(&prefix)?
                    .split('/')
                    .next()
                    .map(str::to_owned)
            })
            .collect();
        names.dedup();
        names
    }

    fn misplaced(&self, scope: &WorkspaceScope) -> Vec<String> {
        self.lock()
            .files
            .keys()
            .filter(|path| super::misplaced::is_stray(scope, path))
            .cloned()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::WorkspaceManifest;

    #[test]
    fn a_tree_in_memory_behaves_like_one_on_disk() {
        let tree = MemoryTree::new([
            ("features/a.dsl", "x"),
            ("data/in/a.csv", "y"),
            ("features/a.txt", "z"),
        ]);
        let entries = tree
            .list(&WorkspaceScope::of(&WorkspaceManifest::default()))
            .unwrap();
        assert_eq!(
            entries.iter().map(|entry| &*entry.path).collect::<Vec<_>>(),
            ["features/a.dsl"]
        );
        assert!(tree.stat("data/in").unwrap().is_dir);
        assert_eq!(tree.names("data"), ["in"]);
        assert_eq!(tree.stat("data/out"), None);
    }
}
