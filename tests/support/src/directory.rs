//! A temporary directory whose accessors panic on errors.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// A temporary directory, which is deleted on drop. Its methods take paths relative to its root.
pub struct TestDirectory {
    dir: TempDir,
}

impl TestDirectory {
    pub fn empty() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
        }
    }

    /// A copy of a workspace, without its `out` and `.runi` directories.
    pub fn copy_of(source: &Path) -> Self {
        let directory = Self::empty();
        copy(source, directory.root());
        directory
    }

    pub fn root(&self) -> &Path {
        self.dir.path()
    }

    pub fn path(&self, relative: &str) -> PathBuf {
        self.root().join(relative)
    }

    pub fn write(&self, relative: &str, bytes: impl AsRef<[u8]>) {
        let path = self.path(relative);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    /// Replaces text that must exist.
    pub fn replace(&self, relative: &str, from: &str, to: &str) {
        let text = self.text(relative);
        assert!(text.contains(from), "{relative} has no {from:?}");
        self.write(relative, text.replace(from, to));
    }

    /// Writes a file again with the same bytes, so that its readers are no longer fresh.
    pub fn touch(&self, relative: &str) {
        self.write(relative, self.bytes(relative));
    }

    pub fn bytes(&self, relative: &str) -> Vec<u8> {
        fs::read(self.path(relative)).unwrap_or_else(|error| panic!("{relative}: {error}"))
    }

    pub fn text(&self, relative: &str) -> String {
        String::from_utf8(self.bytes(relative)).unwrap()
    }

    pub fn exists(&self, relative: &str) -> bool {
        self.path(relative).exists()
    }

    /// The files below `relative`, as paths relative to the root. Leaves out the state of datasets,
    /// unless `relative` is its directory.
    pub fn files(&self, relative: &str) -> BTreeSet<String> {
        let is_state = |path: &str| path.split('/').any(|part| part == "_runi");
        let mut found = self.all_files(relative);
        found.retain(|path| is_state(relative) || !is_state(path));
        found
    }

    fn all_files(&self, relative: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        walk(&self.path(relative), &mut |path| {
            found.insert(
                path.strip_prefix(self.root())
                    .unwrap()
                    .to_string_lossy()
                    .replace('\\', "/"),
            );
        });
        found
    }

    /// All files below `relative` with their bytes, including the state of datasets.
    pub fn contents(&self, relative: &str) -> BTreeMap<String, Vec<u8>> {
        self.all_files(relative)
            .into_iter()
            .map(|path| (path.clone(), self.bytes(&path)))
            .collect()
    }

    /// Temporary files of runs.
    pub fn leftovers(&self) -> Vec<String> {
        let mut found: Vec<String> = self
            .all_files("")
            .into_iter()
            .filter(|path| path.contains(".runi-tmp"))
            .collect();
        if let Ok(entries) = fs::read_dir(self.path(".runi/tmp")) {
            found.extend(entries.map(|entry| {
                format!(".runi/tmp/{}", entry.unwrap().file_name().to_string_lossy())
            }));
        }
        found
    }
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name();
        // Manual runs may have left these in the checkout.
        if name == "out" || name == ".runi" {
            continue;
        }
        let target = to.join(&name);
        if entry.file_type().unwrap().is_dir() {
            fs::create_dir_all(&target).unwrap();
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn walk(folder: &Path, visit: &mut dyn FnMut(&Path)) {
    let Ok(entries) = fs::read_dir(folder) else {
        return;
    };
    for entry in entries {
        let path = entry.unwrap().path();
        if path.is_dir() {
            walk(&path, visit)
        } else {
            visit(&path)
        }
    }
}
