//! Implements the compiler's `FileTree` for commits and the index.

use super::dir::{DirReader, DirRef, TreeEntry};
use super::error::GitError;
use super::odb::Odb;
use super::repository::GitRepository;
use super::revision::GitCommit;
use super::walk::{SkippedEntry, TreeDiffWalk, TreeSnapshot};
use gix::objs::Kind;
use rayon::prelude::*;
use runi_lang::syntax::MAX_BYTES;
use runi_lang::workspace::files::{FileEntry, FileRole, FileStat, FileTree, WorkspaceScope};
use runi_model::diagnostic::Diagnostic;
use runi_model::lock;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

const LFS_POINTER_PREFIX: &[u8] = b"version https://git-lfs.github.com/spec/";

/// The workspace in a commit or in the index, without a checkout.
///
/// Hidden files and files that the commit's own ignore files cover are left out, as in a working
/// copy. Symbolic links and submodules are never followed.
#[derive(Debug)]
pub struct GitTree {
    pub(super) dirs: Arc<DirReader>,
    pub(super) snapshot: TreeSnapshot,
    /// The entries that the last listing found but did not read.
    skipped: Mutex<Vec<SkippedEntry>>,
}

impl GitRepository {
    /// The workspace in a commit.
    ///
    /// # Errors
    /// If the commit's tree cannot be read.
    pub fn tree(&self, commit: &GitCommit) -> Result<GitTree, GitError> {
        let dirs = DirReader::new(Arc::clone(&self.odb));
        let snapshot = self.commit_snapshot(commit);
        snapshot.find(&dirs, "")?;
        Ok(GitTree {
            dirs: Arc::new(dirs),
            snapshot,
            skipped: Mutex::default(),
        })
    }

    /// The workspace in the index.
    ///
    /// # Errors
    /// If there is no working copy, the index cannot be read, or workspace files are unmerged.
    pub fn index_tree(&self) -> Result<GitTree, GitError> {
        let dirs = DirReader::new(Arc::clone(&self.odb));
        let snapshot = self.index_snapshot(&dirs)?;
        Ok(GitTree {
            dirs: Arc::new(dirs),
            snapshot,
            skipped: Mutex::default(),
        })
    }

    pub(super) fn commit_snapshot(&self, commit: &GitCommit) -> TreeSnapshot {
        TreeSnapshot {
            top: Some(DirRef::Object(commit.tree)),
            prefix: self.prefix.clone(),
        }
    }
}

impl GitTree {
    /// The entries that the last listing found but did not read, sorted by path.
    #[must_use]
    pub fn skipped(&self) -> Vec<SkippedEntry> {
        lock(&self.skipped).clone()
    }

    /// The entry at a path of the repository, not of the workspace.
    pub(super) fn find_in_repository(&self, path: &str) -> Result<Option<TreeEntry>, GitError> {
        self.snapshot
            .top
            .as_ref()
            .map_or(Ok(None), |top| self.dirs.find(top, path))
    }

    /// Reads a blob. `None` if it has more than `max_size` bytes.
    pub(super) fn read_blob(
        &self,
        id: gix::ObjectId,
        max_size: u64,
    ) -> Result<Option<Vec<u8>>, GitError> {
        if self
            .dirs
            .odb
            .blob_size(id)?
            .is_some_and(|size| size > max_size)
        {
            return Ok(None);
        }
        self.dirs.odb.bytes(id, Kind::Blob).map(Some)
    }

    /// Another workspace in the same commit or index. `directory` is relative to the repository's
    /// root.
    #[must_use]
    pub fn other_workspace(&self, directory: &str) -> Self {
        let snapshot = TreeSnapshot {
            top: self.snapshot.top.clone(),
            prefix: directory.to_owned(),
        };
        Self {
            dirs: Arc::clone(&self.dirs),
            snapshot,
            skipped: Mutex::default(),
        }
    }

    /// The files of the workspace with their blobs, sorted by path.
    fn files(
        &self,
        scope: &WorkspaceScope,
    ) -> io::Result<Vec<(Arc<str>, FileRole, gix::ObjectId)>> {
        let mut found = Vec::new();
        let visit = |path: &str, role, [_, id]: [Option<gix::ObjectId>; 2]| {
            found.extend(id.map(|id| (Arc::<str>::from(path), role, id)));
            ControlFlow::Continue(())
        };
        let skipped = TreeDiffWalk::run(
            &self.dirs,
            [&TreeSnapshot::EMPTY, &self.snapshot],
            [scope, scope],
            visit,
        )
        .map_err(io::Error::other)?;
        *lock(&self.skipped) = skipped;
        found.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        Ok(found)
    }
}

/// The metadata of a blob. A missing blob has size 0; reading it returns the error.
pub(super) fn file_stat(odb: &Odb, id: gix::ObjectId) -> FileStat {
    FileStat {
        size: odb.blob_size(id).ok().flatten().unwrap_or_default(),
        modified_ns: 0,
        is_dir: false,
    }
}

/// The content of a workspace file.
pub(super) fn read_workspace_file(odb: &Odb, id: gix::ObjectId) -> io::Result<Vec<u8>> {
    let size = odb.blob_size(id).map_err(io::Error::other)?;
    if size.is_some_and(|size| usize::try_from(size).map_or(true, |size| size > MAX_BYTES)) {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it has more than {MAX_BYTES} bytes"),
        ));
    }
    let bytes = odb.bytes(id, Kind::Blob).map_err(io::Error::other)?;
    if bytes.starts_with(LFS_POINTER_PREFIX) {
        return Err(io::Error::other(
            "it is a Git LFS pointer, and its content is not in the repository",
        ));
    }
    Ok(bytes)
}

impl FileTree for GitTree {
    fn list(&self, scope: &WorkspaceScope) -> io::Result<Vec<FileEntry>> {
        let files = self.files(scope)?;
        Ok(files
            .into_par_iter()
            .map(|(path, role, id)| FileEntry {
                path,
                role,
                stat: file_stat(&self.dirs.odb, id),
            })
            .collect())
    }

    fn paths(&self, scope: &WorkspaceScope) -> io::Result<Vec<Arc<str>>> {
        Ok(self
            .files(scope)?
            .into_iter()
            .map(|(path, ..)| path)
            .collect())
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let found = self
            .snapshot
            .find(&self.dirs, path)
            .map_err(io::Error::other)?;
        let id = match found {
            Some(TreeEntry::File(id)) => id,
            Some(TreeEntry::Link) => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    "it is a symbolic link, and links are not followed",
                ));
            }
            Some(TreeEntry::Submodule) => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    "it is a submodule",
                ));
            }
            Some(TreeEntry::Dir(_)) => return Err(io::ErrorKind::IsADirectory.into()),
            None => return Err(io::ErrorKind::NotFound.into()),
        };
        read_workspace_file(&self.dirs.odb, id)
    }

    /// Compares `bytes` with the blob by hash, without reading it. Hashing detects and rejects
    /// forged SHA-1 collisions.
    fn has_content(&self, path: &str, bytes: &[u8]) -> bool {
        let Ok(Some(TreeEntry::File(id))) = self.snapshot.find(&self.dirs, path) else {
            return false;
        };
        // An LFS pointer is not the file's content.
        !bytes.starts_with(LFS_POINTER_PREFIX)
            && gix::objs::compute_hash(id.kind(), Kind::Blob, bytes).ok() == Some(id)
    }

    fn stat(&self, path: &str) -> Option<FileStat> {
        match self.snapshot.find(&self.dirs, path).ok()?? {
            TreeEntry::File(id) => Some(file_stat(&self.dirs.odb, id)),
            TreeEntry::Dir(_) | TreeEntry::Submodule => Some(FileStat {
                size: 0,
                modified_ns: 0,
                is_dir: true,
            }),
            TreeEntry::Link => None,
        }
    }

    fn names(&self, dir: &str) -> Vec<String> {
        let Ok(Some(TreeEntry::Dir(dir))) = self.snapshot.find(&self.dirs, dir) else {
            return Vec::new();
        };
        let Ok(dir) = self.dirs.read(&dir) else {
            return Vec::new();
        };
        dir.entries
            .iter()
            .map(|(name, _)| name.to_string())
            .collect()
    }

    fn is_partial(&self) -> bool {
        true
    }

    fn problems(&self) -> Vec<Diagnostic> {
        self.skipped()
            .iter()
            .map(SkippedEntry::diagnostic)
            .collect()
    }
}
