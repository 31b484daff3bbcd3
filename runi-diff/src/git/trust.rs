//! Checks git's own files, because a repository may come from an untrusted author, for example in
//! an archive.

use super::error::GitError;
use super::odb::MAX_OBJECT_SIZE;
use runi_lang::workspace::directory::{git_directories, linked_working_copy};
use std::fs::FileType;
use std::path::Path;

/// The directories in `.git` that are read, besides `objects`.
const DIRECTORIES: [&str; 3] = ["info", "logs", "refs"];

/// Rejects pipes, devices and huge files wherever git would look for the repository of `root`,
/// because reading them could block forever.
pub(super) fn check_git_files(root: &Path) -> Result<(), GitError> {
    for directory in root.ancestors() {
        // A bare repository has no `.git`.
        if directory.join("HEAD").symlink_metadata().is_ok() {
            check_git_directory(directory)?;
        }
        let git = directory.join(".git");
        if git.symlink_metadata().is_ok() {
            let not_git = || GitError::Unreadable {
                reason: format!(
                    "`{}` is neither a directory nor the path of one",
                    git.display()
                ),
            };
            let [own, common] = git_directories(directory).ok_or_else(not_git)?;
            check_git_directory(&own)?;

            let is_worktree = || {
                Some(
                    own.canonicalize().ok()?.parent()?
                        == common.canonicalize().ok()?.join("worktrees"),
                )
            };
            if common != own && is_worktree() != Some(true) {
                return Err(GitError::Unreadable {
                    reason: format!(
                        "`{}` is not a worktree of `{}`",
                        own.display(),
                        common.display()
                    ),
                });
            }
            check_git_directory(&common)?;
        }
    }

    Ok(())
}

fn check_git_directory(directory: &Path) -> Result<(), GitError> {
    check_files(directory, false, Some(MAX_OBJECT_SIZE))?;
    DIRECTORIES
        .iter()
        .try_for_each(|name| check_files(&directory.join(name), true, Some(MAX_OBJECT_SIZE)))?;
    // There may be many objects, and they have their own limit.
    check_files(&directory.join("objects"), true, None)
}

fn check_files(directory: &Path, recursive: bool, max_size: Option<u64>) -> Result<(), GitError> {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        let Ok(kind) = entry.file_type() else {
            continue;
        };
        if kind.is_dir() && recursive {
            check_files(&path, recursive, max_size)?;
        }
        if kind.is_dir() || (kind.is_file() && max_size.is_none()) {
            continue;
        }

        let Ok(found) = path.metadata() else { continue };
        if is_special(found.file_type())
            || (found.is_file() && max_size.is_some_and(|max_size| found.len() > max_size))
        {
            return Err(GitError::Unreadable {
                reason: format!("`{}` is too large or not a regular file", path.display()),
            });
        }

        // Error messages could leak the contents of the symlink's target.
        if kind.is_symlink() && found.is_file() && !is_in_git_directory(&path) {
            return Err(GitError::Unreadable {
                reason: format!(
                    "`{}` is a link to a file that does not belong to git",
                    path.display()
                ),
            });
        }
    }

    Ok(())
}

/// Whether a link leads to a git file, in this or in another repository. Some tools create such
/// links.
fn is_in_git_directory(link: &Path) -> bool {
    let is_git =
        |directory: &Path| directory.join("HEAD").is_file() && directory.join("objects").is_dir();
    link.canonicalize()
        .is_ok_and(|target| target.ancestors().skip(1).any(is_git))
}

/// Whether a file is a pipe or a device. Git itself creates sockets, and opening one fails at once.
fn is_special(kind: FileType) -> bool {
    #[cfg(unix)]
    if std::os::unix::fs::FileTypeExt::is_socket(&kind) {
        return false;
    }
    !kind.is_file() && !kind.is_dir()
}

/// Whether the git directory belongs to the working copy at `top`. Without this check, a `.git`
/// file could point to any repository on the host.
pub(super) fn belongs_to(repo: &gix::Repository, top: &Path) -> bool {
    let is_inside = top
        .join(".git")
        .symlink_metadata()
        .is_ok_and(|git| git.is_dir());
    let is_linked = || {
        linked_working_copy(repo.git_dir())
            .and_then(|linked| linked.canonicalize().ok())
            .as_deref()
            == Some(top)
    };
    is_inside || is_linked() || repo.config_snapshot().string("core.worktree").is_some()
}
