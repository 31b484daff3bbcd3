//! Finds workspace files that differ between two sides.

use super::dir::DirReader;
use super::error::GitError;
use super::odb::Oid;
use super::repository::GitRepository;
use super::revision::GitCommit;
use super::walk::{SkippedEntry, TreeDiffWalk, TreeSnapshot};
use runi_lang::workspace::files::WorkspaceScope;
use runi_lang::workspace::manifest;
use runi_model::diagnostic::Diagnostic;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// One side of a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GitSide {
    Commit(GitCommit),
    Index,
    /// The files on disk, including untracked ones. Ignored files do not belong to the workspace.
    WorkingCopy,
}

/// A changed workspace file or `Runi.toml`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedFile {
    /// Relative to the workspace, with `/`.
    pub path: Arc<str>,
    /// The old blob. `None` if the file was added.
    pub before: Option<Oid>,
    /// The new blob. `None` if the file was removed. For the working copy this is the id that the
    /// content would get, so the repository may not have the blob.
    pub after: Option<Oid>,
}

/// Blob ids by path.
pub(super) type BlobIds = BTreeMap<Arc<str>, gix::ObjectId>;

impl GitRepository {
    /// The changed workspace files and `Runi.toml`, sorted by path. Each side has its own scope,
    /// because its `Runi.toml` defines which files belong to the workspace.
    ///
    /// Commits are compared by tree id, and only subtrees that differ are opened. In the working
    /// copy, only files whose index entry is outdated are read.
    ///
    /// # Errors
    /// If a side cannot be read; see also [`Self::index_tree`] and [`GitError::NoWorkingCopy`].
    pub fn changed_files(
        &self,
        base: &GitSide,
        head: &GitSide,
        scopes: [&WorkspaceScope; 2],
    ) -> Result<Vec<ChangedFile>, GitError> {
        self.diff(base, head, scopes).map(|(changed, _)| changed)
    }

    /// Like [`Self::changed_files`], but also returns a diagnostic for each skipped file of the new
    /// side, such as a symlink.
    pub(crate) fn diff(
        &self,
        base: &GitSide,
        head: &GitSide,
        scopes: [&WorkspaceScope; 2],
    ) -> Result<(Vec<ChangedFile>, Vec<Diagnostic>), GitError> {
        let dirs = DirReader::new(Arc::clone(&self.odb));
        let [old_scope, new_scope] = scopes;
        let (old, new) = match (self.snapshot(&dirs, base)?, self.snapshot(&dirs, head)?) {
            (Some(old), Some(new)) => return diff_snapshots(&dirs, [&old, &new], scopes),
            (None, None) if old_scope == new_scope => return Ok((Vec::new(), Vec::new())),
            sides => sides,
        };

        let (old, _) = self.blob_ids(&dirs, old, old_scope)?;
        let (new, skipped) = self.blob_ids(&dirs, new, new_scope)?;

        let mut changed = Vec::new();
        for (path, id) in &old {
            let new_id = new.get(path);
            if new_id != Some(id) {
                changed.push(ChangedFile {
                    path: Arc::clone(path),
                    before: Some(Oid(*id)),
                    after: new_id.copied().map(Oid),
                });
            }
        }

        let added = new.iter().filter(|(path, _)| !old.contains_key(*path));
        changed.extend(added.map(|(path, id)| ChangedFile {
            path: Arc::clone(path),
            before: None,
            after: Some(Oid(*id)),
        }));

        changed.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok((changed, skipped))
    }

    /// The tree snapshot of a side. `None` for the working copy.
    fn snapshot(&self, dirs: &DirReader, side: &GitSide) -> Result<Option<TreeSnapshot>, GitError> {
        Ok(match side {
            GitSide::Commit(commit) => Some(self.commit_snapshot(commit)),
            GitSide::Index => Some(self.index_snapshot(dirs)?),
            GitSide::WorkingCopy => None,
        })
    }

    /// The workspace files of a side and `Runi.toml`, and diagnostics for files that are not read.
    /// `side` is `None` for the working copy.
    fn blob_ids(
        &self,
        dirs: &DirReader,
        side: Option<TreeSnapshot>,
        scope: &WorkspaceScope,
    ) -> Result<(BlobIds, Vec<Diagnostic>), GitError> {
        side.map_or_else(
            || self.working_copy_ids(dirs, scope),
            |side| snapshot_ids(dirs, &side, scope),
        )
    }
}

/// The workspace files of a tree and `Runi.toml`, and diagnostics for files that are not read.
pub(super) fn snapshot_ids(
    dirs: &DirReader,
    side: &TreeSnapshot,
    scope: &WorkspaceScope,
) -> Result<(BlobIds, Vec<Diagnostic>), GitError> {
    let (files, skipped) = diff_snapshots(dirs, [&TreeSnapshot::EMPTY, side], [scope, scope])?;
    Ok((
        files
            .into_iter()
            .filter_map(|file| Some((file.path, file.after?.0)))
            .collect(),
        skipped,
    ))
}

/// The files that differ between two trees, sorted by path.
fn diff_snapshots(
    dirs: &DirReader,
    sides: [&TreeSnapshot; 2],
    scopes: [&WorkspaceScope; 2],
) -> Result<(Vec<ChangedFile>, Vec<Diagnostic>), GitError> {
    let mut changed = Vec::new();
    let mut add = |path: &str, [before, after]: [Option<gix::ObjectId>; 2]| {
        changed.push(ChangedFile {
            path: path.into(),
            before: before.map(Oid),
            after: after.map(Oid),
        });
    };

    let [old, new] = sides;
    let manifests = [
        old.file(dirs, manifest::FILE)?,
        new.file(dirs, manifest::FILE)?,
    ];
    if manifests[0] != manifests[1] {
        add(manifest::FILE, manifests);
    }

    let skipped = TreeDiffWalk::run(dirs, sides, scopes, |path, _, ids| {
        add(path, ids);
        ControlFlow::Continue(())
    })?;

    changed.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    Ok((
        changed,
        skipped.iter().map(SkippedEntry::diagnostic).collect(),
    ))
}
