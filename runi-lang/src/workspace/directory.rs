//! Reads directories on disk, without ignored entries.

use super::ignored::{self, IgnoreRules};
use ignore::gitignore::Gitignore;
use runi_state::read_file;
use std::fs::{DirEntry, FileType};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The maximum length of git's files that contain one path.
const MAX_GIT_FILE: usize = 1 << 14;

/// A directory that is not ignored.
#[derive(Debug, Clone)]
pub struct WorkspaceDirectory {
    disk: PathBuf,
    /// Relative to the root of the repository, with `/`.
    path: String,
    /// The ignore rules of the parent directories. `None` at the repository root.
    rules: Option<Arc<IgnoreRules>>,
}

/// The entries of a directory.
#[derive(Debug)]
pub struct DirectoryListing {
    /// Relative to the root of the repository, with `/`.
    path: String,
    rules: Arc<IgnoreRules>,
    /// The subdirectories that are not ignored, with their names.
    pub directories: Vec<(String, WorkspaceDirectory)>,
    /// Files, links and special files, including ignored ones; see [`Self::is_ignored`].
    pub files: Vec<DirectoryFile>,
    /// Whether this is the root of a repository.
    pub has_git: bool,
}

#[derive(Debug)]
pub struct DirectoryFile {
    /// The file name. Invalid characters are replaced by `�`.
    pub name: String,
    pub kind: FileType,
    pub entry: DirEntry,
}

impl WorkspaceDirectory {
    /// The directory at `path`. The ignore files of its parents apply, up to the root of its
    /// repository. Without a repository, parents have no rules.
    ///
    /// # Errors
    /// When there is no such directory.
    pub fn open(path: &Path) -> io::Result<Self> {
        let path = path.canonicalize()?;
        let top = path
            .ancestors()
            .find(|path| path.join(".git").symlink_metadata().is_ok())
            .unwrap_or(&path);
        let top = Self {
            disk: top.to_path_buf(),
            path: String::new(),
            rules: None,
        };
        let below = path.strip_prefix(&top.disk).unwrap_or(Path::new(""));
        Ok(top.descend(&below.to_string_lossy()))
    }

    /// A directory below this one. `path` has `/`, or the separator of the system.
    #[must_use]
    pub fn descend(&self, path: &str) -> Self {
        let parts = path
            .split(['/', std::path::MAIN_SEPARATOR])
            .filter(|part| !part.is_empty() && *part != ".");
        parts.fold(self.clone(), |directory, part| {
            let rules = directory.rules(&ignored::FILES);
            directory.child(part, directory.disk.join(part), &rules)
        })
    }

    fn child(&self, name: &str, disk: PathBuf, rules: &Arc<IgnoreRules>) -> Self {
        Self {
            disk,
            path: join(&self.path, name),
            rules: Some(Arc::clone(rules)),
        }
    }

    /// The rules for the entries of this directory, which has the ignore files `existing`.
    fn rules(&self, existing: &[&str]) -> Arc<IgnoreRules> {
        let read = |name: &str| {
            let bytes = existing
                .contains(&name)
                .then(|| read_file(&self.disk, name, ignored::MAX_BYTES).ok())??;
            Some(Arc::new(ignored::parse(&bytes, &self.path)))
        };
        let files = ignored::FILES.map(read);
        match &self.rules {
            Some(rules) => rules.below(files),
            None => IgnoreRules::top(
                files,
                git_directories(&self.disk)
                    .and_then(|[_, common]| exclude_rules(&common))
                    .map(Arc::new),
            ),
        }
    }

    /// Lists the directory.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn read(&self) -> io::Result<DirectoryListing> {
        let (mut directories, mut files, mut has_git) = (Vec::new(), Vec::new(), false);
        for entry in std::fs::read_dir(&self.disk)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            let name = entry.file_name().to_string_lossy().into_owned();
            has_git |= name == ".git";
            if kind.is_dir() {
                directories.push((name, entry.path()))
            } else {
                files.push(DirectoryFile { name, kind, entry })
            }
        }

        let existing: Vec<&str> = files
            .iter()
            .map(|file| file.name.as_str())
            .filter(|name| ignored::FILES.contains(name))
            .collect();
        let rules = self.rules(&existing);

        let child = |(name, disk): (String, PathBuf)| {
            let child = self.child(&name, disk, &rules);
            (!rules.is_ignored(&child.path, true)).then_some((name, child))
        };
        let directories = directories.into_iter().filter_map(child).collect();

        Ok(DirectoryListing {
            path: self.path.clone(),
            rules,
            directories,
            files,
            has_git,
        })
    }
}

impl DirectoryListing {
    #[must_use]
    pub fn is_ignored(&self, file: &DirectoryFile) -> bool {
        self.rules.is_ignored(&join(&self.path, &file.name), false)
    }
}

/// Joins a directory and a name. The directory may be empty.
pub(super) fn join(directory: &str, name: &str) -> String {
    if directory.is_empty() {
        name.to_owned()
    } else {
        format!("{directory}/{name}")
    }
}

/// The rules in `info/exclude`. `common` is git's directory, which all worktrees of a repository
/// share.
#[must_use]
pub fn exclude_rules(common: &Path) -> Option<Gitignore> {
    Some(ignored::parse(
        &read_file(common, "info/exclude", ignored::MAX_BYTES).ok()?,
        "",
    ))
}

/// The git directory of the repository at `top`, and the common directory that its worktrees share.
/// They are usually the same.
#[must_use]
pub fn git_directories(top: &Path) -> Option<[PathBuf; 2]> {
    let git = top.join(".git");
    // A linked worktree has a file with the path of its own directory, which has a file with the
    // path of the common one.
    let own = if git.is_dir() {
        git
    } else {
        path_in(top, ".git")?
    };
    let common = path_in(&own, "commondir").unwrap_or_else(|| own.clone());
    Some([own, common])
}

/// The linked worktree to which git's directory belongs.
#[must_use]
pub fn linked_working_copy(git_directory: &Path) -> Option<PathBuf> {
    path_in(git_directory, "gitdir")?
        .parent()
        .map(Path::to_path_buf)
}

/// The path that a git file contains.
fn path_in(directory: &Path, file: &str) -> Option<PathBuf> {
    let text = String::from_utf8(read_file(directory, file, MAX_GIT_FILE).ok()?).ok()?;
    Some(directory.join(text.trim_start_matches("gitdir:").trim()))
}
