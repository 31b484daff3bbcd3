//! The files of a workspace on disk. Nothing outside it is read, because its author may not be
//! trusted.

use super::directory::{DirectoryFile, DirectoryListing, WorkspaceDirectory, join};
use super::files::{FileEntry, FileStat, FileTree, MAX_DEPTH, WorkspaceScope, leaves_workspace};
use super::ignored;
use crate::syntax::MAX_BYTES;
use rayon::prelude::*;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::git::rejected_entry;
use runi_model::lock;
use runi_state::{path_without_links, read_file, read_regular_file};
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

/// A directory on disk.
#[derive(Debug, Clone)]
pub struct WorkingCopy {
    root: PathBuf,
    /// The files that the last listing rejected.
    rejected: Arc<Mutex<Vec<Diagnostic>>>,
    /// Files that the last listing found in a directory for files of another role.
    misplaced: Arc<Mutex<Vec<String>>>,
}

impl WorkingCopy {
    #[must_use]
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self {
            root: root.into(),
            rejected: Arc::default(),
            misplaced: Arc::default(),
        }
    }

    /// The nearest directory with a `Runi.toml`: `start` or one of its parents.
    #[must_use]
    pub fn find(start: &Path) -> Option<PathBuf> {
        let start = std::path::absolute(start).ok()?;
        // A link or another special file is found too, so that reading it explains why it is
        // rejected.
        let has_manifest = |dir: &&Path| {
            dir.join(super::manifest::FILE)
                .symlink_metadata()
                .is_ok_and(|found| !found.is_dir())
        };
        start.ancestors().find(has_manifest).map(Path::to_path_buf)
    }
}

impl FileTree for WorkingCopy {
    fn list(&self, scope: &WorkspaceScope) -> io::Result<Vec<FileEntry>> {
        lock(&self.rejected).clear();
        lock(&self.misplaced).clear();

        let workspace = WorkspaceDirectory::open(&self.root)?;
        for name in ignored::FILES {
            if let Err(error) = read_file(&self.root, name, ignored::MAX_BYTES)
                && error.kind() != io::ErrorKind::NotFound
            {
                lock(&self.rejected).push(rejected_entry(name, &error.to_string()));
            }
        }

        let mut found = Vec::new();
        for root in scope.roots() {
            let path = path_without_links(&self.root, root)
                .map_err(|error| io::Error::new(error.kind(), format!("`{root}`: {error}")))?;
            match path.metadata() {
                Ok(metadata) if metadata.is_dir() => {
                    found.extend(self.list_directory(&workspace.descend(root), root, 0, scope)?)
                }
                // Paths in `Runi.toml` are never ignored.
                Ok(metadata) => {
                    let role = scope.role(root).filter(|_| metadata.is_file());
                    found.extend(role.map(|role| FileEntry {
                        path: root.into(),
                        role,
                        stat: stat_of(&metadata),
                    }));
                }
                Err(_) => {}
            }
        }

        found.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(found)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        read_file(&self.root, path, MAX_BYTES)
    }

    /// The listing has only regular files, and follows no links.
    fn read_listed(&self, entry: &FileEntry) -> io::Result<Vec<u8>> {
        read_regular_file(&self.root.join(&*entry.path), entry.stat.size, MAX_BYTES)
    }

    fn stat(&self, path: &str) -> Option<FileStat> {
        self.inside(path)?
            .metadata()
            .ok()
            .map(|metadata| stat_of(&metadata))
    }

    fn names(&self, dir: &str) -> Vec<String> {
        let Some(Ok(entries)) = self.inside(dir).map(std::fs::read_dir) else {
            return Vec::new();
        };
        let mut names: Vec<String> = entries
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .collect();
        names.sort_unstable();
        names
    }

    fn misplaced(&self, scope: &WorkspaceScope) -> Vec<String> {
        let mut misplaced = super::misplaced::below(&self.root, scope);
        misplaced.extend(lock(&self.misplaced).iter().cloned());
        misplaced.sort_unstable();
        misplaced.dedup();
        misplaced
    }

    fn problems(&self) -> Vec<Diagnostic> {
        let mut rejected = lock(&self.rejected).clone();
        rejected.sort_unstable_by(|a, b| a.span.path.cmp(&b.span.path));
        rejected
    }

    fn disk_root(&self) -> Option<&Path> {
        Some(&self.root)
    }
}

impl WorkingCopy {
    /// The path on disk, if it is in the workspace. Data may be linked, but only to other locations
    /// of the workspace.
    fn inside(&self, path: &str) -> Option<PathBuf> {
        if let Ok(path) = path_without_links(&self.root, path) {
            return Some(path);
        }
        let real = self.root.join(path).canonicalize().ok()?;
        (!leaves_workspace(path) && real.starts_with(self.root.canonicalize().ok()?))
            .then_some(real)
    }

    /// The files of the workspace in a directory, whose path relative to the workspace is `path`.
    fn list_directory(
        &self,
        directory: &WorkspaceDirectory,
        path: &str,
        depth: usize,
        scope: &WorkspaceScope,
    ) -> io::Result<Vec<FileEntry>> {
        if depth > MAX_DEPTH {
            return Err(io::Error::other(format!(
                "`{path}` is nested more than {MAX_DEPTH} deep"
            )));
        }
        let listing = directory.read()?;
        let mut found = Vec::new();
        for file in &listing.files {
            found.extend(self.entry(&listing, file, join(path, &file.name), scope)?);
        }
        let below = listing
            .directories
            .par_iter()
            .map(|(name, below)| self.list_directory(below, &join(path, name), depth + 1, scope));
        found.extend(below.collect::<io::Result<Vec<_>>>()?.into_iter().flatten());
        Ok(found)
    }

    fn entry(
        &self,
        listing: &DirectoryListing,
        file: &DirectoryFile,
        path: String,
        scope: &WorkspaceScope,
    ) -> io::Result<Option<FileEntry>> {
        let role = scope.role(&path);
        let is_misplaced =
            role.is_none() && file.kind.is_file() && super::misplaced::is_stray(scope, &path);
        // The rules are checked last, because most files do not belong to the workspace anyway.
        if (role.is_none() && !is_misplaced) || listing.is_ignored(file) {
            return Ok(None);
        }

        let Some(role) = role else {
            lock(&self.misplaced).push(path);
            return Ok(None);
        };

        let is_invalid = |c: char| c.is_control() || matches!(c, '\\' | '\u{fffd}');
        if path.contains(is_invalid) {
            let shown = path.chars().map(|c| {
                if is_invalid(c) {
                    c.escape_default().collect()
                } else {
                    c.to_string()
                }
            });
            lock(&self.rejected).push(rejected_entry(
                &shown.collect::<String>(),
                "its name is not valid on every operating system",
            ));
            return Ok(None);
        }

        if !file.kind.is_file() {
            let is_link = file.kind.is_symlink();
            let reason = if is_link {
                "it is a symbolic link, and links are not followed"
            } else {
                "it is not a regular file"
            };
            lock(&self.rejected).push(rejected_entry(&path, reason));
            return Ok(None);
        }

        Ok(Some(FileEntry {
            path: path.into(),
            role,
            stat: stat_of(&file.entry.metadata()?),
        }))
    }
}

fn stat_of(metadata: &Metadata) -> FileStat {
    let modified = metadata
        .modified()
        .ok()
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let modified_ns = modified
        .and_then(|since| u64::try_from(since.as_nanos()).ok())
        .unwrap_or_default();
    FileStat {
        size: metadata.len(),
        modified_ns,
        is_dir: metadata.is_dir(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::WorkspaceManifest;

    #[test]
    fn a_working_copy_lists_its_own_files_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        std::fs::write(outside.path().join("x.dsl"), "").unwrap();

        for file in [
            "features/b.dsl",
            "features/a/z.dsl",
            "features/notes.md",
            "contracts/a.contract",
            "contracts/a.dsl",
            "features/drafts/d.dsl",
            "features/odd\n.dsl",
        ] {
            let path = dir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "x").unwrap();
        }
        std::fs::write(dir.path().join(".gitignore"), "b.dsl\n").unwrap();
        #[cfg(unix)]
        std::os::unix::fs::symlink(outside.path(), dir.path().join("features/link")).unwrap();

        let manifest = WorkspaceManifest {
            exclude: vec!["features/drafts/**".to_owned()],
            ..WorkspaceManifest::default()
        };
        let entries = WorkingCopy::new(dir.path())
            .list(&WorkspaceScope::of(&manifest))
            .unwrap();

        let paths: Vec<&str> = entries.iter().map(|entry| &*entry.path).collect();
        assert_eq!(paths, ["contracts/a.contract", "features/a/z.dsl"]);
    }

    #[test]
    #[cfg(unix)]
    fn a_linked_workspace_directory_is_rejected() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(outside.path().join("x.contract"), "x").unwrap();
        std::os::unix::fs::symlink(outside.path(), dir.path().join("contracts")).unwrap();
        let error = WorkingCopy::new(dir.path())
            .list(&WorkspaceScope::of(&WorkspaceManifest::default()))
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "`contracts`: it is a symbolic link, and links are not followed"
        );
    }

    #[test]
    fn paths_outside_of_the_workspace_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        assert!(WorkingCopy::new(dir.path()).read("../etc/passwd").is_err());
    }
}
