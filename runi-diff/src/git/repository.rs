//! Finds the repository of a workspace.

use super::error::GitError;
use super::odb::{MAX_OBJECT_SIZE, Odb, reason, unreadable};
use super::revision::{GitCommit, read_commit};
use super::trust::{belongs_to, check_git_files};
use gix::discover::upwards;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The repository that contains a workspace.
#[derive(Debug, Clone)]
pub struct GitRepository {
    pub(super) odb: Arc<Odb>,
    /// The canonical path of the workspace. `None` in a bare repository.
    pub(super) root: Option<PathBuf>,
    /// The workspace's directory in the repository, with `/`. Empty at the root.
    pub(super) prefix: String,
}

/// The state of `HEAD`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GitHead {
    Branch {
        name: String,
        commit: GitCommit,
    },
    Detached(GitCommit),
    /// A branch without commits.
    Unborn {
        branch: String,
    },
}

impl GitHead {
    #[must_use]
    pub fn commit(&self) -> Option<&GitCommit> {
        match self {
            Self::Branch { commit, .. } | Self::Detached(commit) => Some(commit),
            Self::Unborn { .. } => None,
        }
    }
}

impl GitRepository {
    /// Finds the closest repository at or above the workspace's directory. It may be a linked
    /// worktree, a submodule, or a bare repository, in which only commits can be read.
    ///
    /// `GIT_DIR` is ignored, because it refers to the current directory and not to the workspace.
    /// `GIT_INDEX_FILE` is respected, so that a pre-commit hook sees the files that will be
    /// committed.
    ///
    /// # Errors
    /// If there is no repository, it belongs to another user, the workspace is not in its working
    /// copy, or it cannot be read.
    pub fn discover(workspace_root: &Path) -> Result<Self, GitError> {
        let not_found = || GitError::NotARepository {
            path: workspace_root.to_path_buf(),
        };
        let root = workspace_root.canonicalize().map_err(|_| not_found())?;
        check_git_files(&root)?;

        let options = || {
            upwards::Options {
                match_ceiling_dir_or_error: false,
                ..upwards::Options::default()
            }
            .apply_environment()
        };
        let (found, _) = gix::discover::upwards_opts(&root, options()).map_err(|_| not_found())?;
        let found_work_dir = found.into_repository_and_work_tree_directories().1;

        let limited = |options: gix::open::Options| {
            // Replace refs would substitute content that does not match the commit ID.
            options.config_overrides([
                format!("gitoxide.objects.allocLimit={MAX_OBJECT_SIZE}"),
                "core.useReplaceRefs=false".to_owned(),
            ])
        };
        // The configuration of the repository could include any file.
        let mut permissions = gix::open::Permissions::all();
        permissions.config.includes = false;
        let mut trust = gix::sec::trust::Mapping::<gix::open::Options>::default();
        (trust.full, trust.reduced) = (
            limited(trust.full).permissions(permissions),
            limited(trust.reduced),
        );

        let shared = gix::ThreadSafeRepository::discover_opts(&root, options(), trust)
            .map_err(|error| unreadable(&error))?;
        let repo = shared.to_thread_local();
        let path = repo
            .workdir()
            .unwrap_or_else(|| repo.git_dir())
            .to_path_buf();
        if repo.git_dir_trust() != gix::sec::Trust::Full {
            return Err(GitError::NotOwned { path });
        }

        let git_dir = repo
            .git_dir()
            .canonicalize()
            .map_err(|error| GitError::Unreadable {
                reason: error.to_string(),
            })?;

        let (root, prefix) = match repo.workdir() {
            // `.git` contains git's own files, although it is inside the working copy's directory.
            Some(_) if root.starts_with(&git_dir) => return Err(GitError::NoWorkingCopy { path }),
            Some(work_dir) => {
                let top = work_dir
                    .canonicalize()
                    .map_err(|error| GitError::Unreadable {
                        reason: error.to_string(),
                    })?;
                if found_work_dir
                    .and_then(|found| found.canonicalize().ok())
                    .as_ref()
                    != Some(&top)
                {
                    return Err(GitError::NoWorkingCopy { path });
                }
                if !belongs_to(&repo, &top) {
                    return Err(GitError::NotLinked {
                        path: git_dir,
                        working_copy: top,
                    });
                }
                let inside = root
                    .strip_prefix(&top)
                    .map_err(|_| GitError::NoWorkingCopy { path })?;
                let prefix = prefix_from_path(inside)?;
                (Some(root), prefix)
            }
            // A bare repository contains only git's own files.
            None if root == git_dir => (None, String::new()),
            None => return Err(GitError::NoWorkingCopy { path }),
        };

        Ok(Self {
            odb: Arc::new(Odb::new(shared)),
            root,
            prefix,
        })
    }

    /// The workspace's directory in the repository, with `/`. Empty at the root.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    #[must_use]
    pub fn is_bare(&self) -> bool {
        self.root.is_none()
    }

    #[must_use]
    pub fn is_shallow(&self) -> bool {
        self.odb.with(|repo| repo.is_shallow().unwrap_or_default())
    }

    /// The directory of the workspace.
    pub(super) fn working_copy(&self) -> Result<&Path, GitError> {
        let path = || self.odb.with(|repo| repo.git_dir().to_path_buf());
        self.root
            .as_deref()
            .ok_or_else(|| GitError::NoWorkingCopy { path: path() })
    }

    /// Reads `HEAD`.
    ///
    /// # Errors
    ///
    /// If `HEAD` cannot be read or does not point to a commit.
    pub fn head(&self) -> Result<GitHead, GitError> {
        self.odb.with(|repo| {
            let head = repo.head().map_err(|error| unreadable(&error))?;
            let name = head.referent_name().map(|name| name.shorten().to_string());
            if head.is_unborn() {
                return Ok(GitHead::Unborn {
                    branch: name.unwrap_or_default(),
                });
            }
            let id = head.id().ok_or_else(|| GitError::Unreadable {
                reason: "`HEAD` points to nothing".to_owned(),
            })?;
            let commit = read_commit(repo, id.detach(), "HEAD")?;
            Ok(match name {
                Some(name) => GitHead::Branch { name, commit },
                None => GitHead::Detached(commit),
            })
        })
    }

    /// The commit that `HEAD` points to.
    ///
    /// # Errors
    ///
    /// Same as [`Self::head`], and also if the branch has no commits yet.
    pub fn head_commit(&self) -> Result<GitCommit, GitError> {
        match self.head()? {
            GitHead::Branch { commit, .. } | GitHead::Detached(commit) => Ok(commit),
            GitHead::Unborn { branch } => Err(GitError::Unborn { branch }),
        }
    }

    /// Reads the index. Returns `None` if nothing was ever staged.
    pub(super) fn read_index(&self) -> Result<Option<gix::worktree::Index>, GitError> {
        self.working_copy()?;
        self.odb
            .with(|repo| repo.try_index())
            .map_err(|error| GitError::Unreadable {
                reason: format!("the index: {}", reason(&error)),
            })
    }
}

/// Converts a path below the repository's root to git's format.
fn prefix_from_path(inside: &Path) -> Result<String, GitError> {
    let parts: Option<Vec<&str>> = inside
        .components()
        .map(|part| part.as_os_str().to_str())
        .collect();
    let invalid = || GitError::Unreadable {
        reason: format!("the workspace's path `{}` is not UTF-8", inside.display()),
    };
    Ok(parts.ok_or_else(invalid)?.join("/"))
}
