//! Computes blob ids for the working copy. Files whose metadata matches their index entry are not
//! read.

use super::changed::{BlobIds, snapshot_ids};
use super::dir::DirReader;
use super::error::GitError;
use super::repository::GitRepository;
use gix::index::entry::{Flags, Mode, Stage, Stat};
use gix::objs::Kind;
use rayon::prelude::*;
use runi_lang::workspace::WorkingCopy;
use runi_lang::workspace::files::{FileTree, WorkspaceScope};
use runi_lang::workspace::manifest;
use runi_model::diagnostic::Diagnostic;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Compares the files on disk with the index.
struct IndexComparison<'i> {
    index: Option<gix::worktree::Index>,
    options: gix::index::entry::stat::Options,
    hash: gix::hash::Kind,
    repository: &'i GitRepository,
    root: &'i Path,
}

impl GitRepository {
    /// The blob ids of all workspace files and `Runi.toml`, and diagnostics for files that are not
    /// read.
    ///
    /// A file counts as unchanged if its size, times and inode match the index entry, and it was
    /// not modified while the index was written. All other files are read. Line endings have no
    /// meaning in these files, so a file that differs only in carriage returns counts as unchanged
    /// too, as with `core.autocrlf`. Files outside a sparse checkout are taken from the index.
    /// Files of submodules are left out.
    pub(super) fn working_copy_ids(
        &self,
        dirs: &DirReader,
        scope: &WorkspaceScope,
    ) -> Result<(BlobIds, Vec<Diagnostic>), GitError> {
        let root = self.working_copy()?;
        let comparison = IndexComparison {
            index: self.read_index()?,
            options: self.stat_options()?,
            hash: self.odb.hash(),
            repository: self,
            root,
        };

        let tree = WorkingCopy::new(root);
        let files = tree.list(scope).map_err(|error| unreadable(".", &error))?;
        let submodules = comparison.submodules();
        let mut paths: Vec<Arc<str>> = files.into_iter().map(|entry| entry.path).collect();
        paths.retain(|path| {
            !submodules
                .iter()
                .any(|submodule| path.starts_with(submodule))
        });
        paths.push(manifest::FILE.into());

        let ids: Result<Vec<_>, GitError> = paths
            .into_par_iter()
            .map(|path| Ok((comparison.blob_id(&path)?, path)))
            .collect();
        let mut ids: BlobIds = ids?
            .into_iter()
            .filter_map(|(id, path)| Some((path, id?)))
            .collect();

        for (path, id) in self.sparse_files(dirs, scope)? {
            ids.entry(path).or_insert(id);
        }
        Ok((ids, tree.problems()))
    }

    /// The workspace files in the index that a sparse checkout leaves out.
    pub(super) fn sparse_files(
        &self,
        dirs: &DirReader,
        scope: &WorkspaceScope,
    ) -> Result<BlobIds, GitError> {
        let Some(index) = self.read_index()? else {
            return Ok(BlobIds::new());
        };
        let entries = index
            .entries()
            .iter()
            .filter(|entry| entry.flags.contains(Flags::SKIP_WORKTREE));
        let file = |entry: &gix::index::Entry| {
            let path = self.workspace_path(entry.path(&index))?;
            scope.role(path).map(|_| (Arc::from(path), entry.id))
        };
        let mut files: BlobIds = entries.filter_map(file).collect();
        // A sparse index may have one entry for a whole directory.
        if let Some(snapshot) = self.sparse_snapshot(&index)? {
            files.extend(snapshot_ids(dirs, &snapshot, scope)?.0);
        }
        Ok(files)
    }
}

impl IndexComparison<'_> {
    /// The blob id of a file. `None` if the file does not exist.
    fn blob_id(&self, path: &str) -> Result<Option<gix::ObjectId>, GitError> {
        let file = self.root.join(path);
        let metadata = match gix::index::fs::Metadata::from_path_no_follow(&file) {
            Ok(metadata) if metadata.is_file() => metadata,
            Ok(_) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(unreadable(path, &error)),
        };

        let hash = |bytes: &[u8]| {
            gix::objs::compute_hash(self.hash, Kind::Blob, bytes).map_err(|error| {
                GitError::Unreadable {
                    reason: error.to_string(),
                }
            })
        };

        let Some((indexed_id, indexed_stat)) = self.indexed(path) else {
            return hash(&self.read(path)).map(Some);
        };
        let is_unchanged =
            Stat::from_fs(&metadata).is_ok_and(|stat| indexed_stat.matches(&stat, self.options));
        let is_racy = self
            .index
            .as_ref()
            .is_none_or(|index| indexed_stat.is_racy(index.timestamp(), self.options));
        if is_unchanged && !is_racy {
            return Ok(Some(indexed_id));
        }

        let bytes = self.read(path);
        let id = hash(&bytes)?;
        let has_same_lines =
            id == indexed_id || hash(&with_unix_line_endings(&bytes))? == indexed_id;
        Ok(Some(if has_same_lines { indexed_id } else { id }))
    }

    /// Reads a file. An unreadable file counts as changed; the comparison reads it again and
    /// reports the error.
    fn read(&self, path: &str) -> Vec<u8> {
        WorkingCopy::new(self.root)
            .read(path)
            .unwrap_or_else(|error| error.to_string().into_bytes())
    }

    /// The blob id and metadata of a file's index entry.
    fn indexed(&self, path: &str) -> Option<(gix::ObjectId, Stat)> {
        let path = self.repository.repository_path(path);
        let entry = self
            .index
            .as_ref()?
            .entry_by_path_and_stage(path.as_str().into(), Stage::Unconflicted)?;
        let is_staged_file = matches!(entry.mode, Mode::FILE | Mode::FILE_EXECUTABLE)
            && !entry.flags.contains(Flags::INTENT_TO_ADD);
        is_staged_file.then_some((entry.id, entry.stat))
    }

    /// The directories of submodules, with trailing slashes.
    fn submodules(&self) -> Vec<String> {
        let Some(index) = &self.index else {
            return Vec::new();
        };
        let submodules = index
            .entries()
            .iter()
            .filter(|entry| entry.mode == Mode::COMMIT);
        submodules
            .filter_map(|entry| {
                Some(format!(
                    "{}/",
                    self.repository.workspace_path(entry.path(index))?
                ))
            })
            .collect()
    }
}

fn with_unix_line_endings(bytes: &[u8]) -> Vec<u8> {
    let is_text = |(at, byte): &(usize, &u8)| **byte != b'\r' || bytes.get(at + 1) != Some(&b'\n');
    bytes
        .iter()
        .enumerate()
        .filter(is_text)
        .map(|(_, byte)| *byte)
        .collect()
}

fn unreadable(path: &str, error: &io::Error) -> GitError {
    GitError::Unreadable {
        reason: format!(
            "`{path}` in the working copy: {}",
            error.to_string().to_lowercase()
        ),
    }
}
