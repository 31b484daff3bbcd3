//! The files of a workspace, and the [`FileTree`] trait for reading them.
//!
//! Paths are relative to the root, use `/`, and never leave the root. Listings are sorted, so that
//! results are the same on every machine.

use super::manifest::{PACKAGES, WorkspaceManifest};
use crate::syntax::FileKind;
use globset::{Glob, GlobSet, GlobSetBuilder};
use runi_model::diagnostic::Diagnostic;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The maximum depth of directories with files of the workspace. Protects against stack exhaustion
/// by a malicious repository.
pub const MAX_DEPTH: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FileRole {
    /// `*.contract`.
    Contract,
    /// `*.dsl`.
    Feature,
    /// `*.herd`.
    Herd,
}

impl FileRole {
    /// Determines the role from the extension. `None` if the compiler does not read such files.
    #[must_use]
    pub fn of(path: &str) -> Option<Self> {
        match path.rsplit_once('.')?.1 {
            "contract" => Some(Self::Contract),
            "dsl" => Some(Self::Feature),
            "herd" => Some(Self::Herd),
            _ => None,
        }
    }

    /// The grammar for parsing such files. `None` for herds, which are TOML.
    #[must_use]
    pub fn grammar(self) -> Option<FileKind> {
        match self {
            Self::Contract => Some(FileKind::Contract),
            Self::Feature => Some(FileKind::Feature),
            Self::Herd => None,
        }
    }
}

/// Metadata that shows that a file is unchanged without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileStat {
    /// In bytes.
    pub size: u64,
    /// Nanoseconds since 1970; 0 when unknown.
    pub modified_ns: u64,
    pub is_dir: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileEntry {
    /// Relative to the root, with `/`.
    pub path: Arc<str>,
    pub role: FileRole,
    pub stat: FileStat,
}

/// Decides which files belong to the workspace.
#[derive(Debug, Clone)]
pub struct WorkspaceScope {
    roots: Vec<(String, FileRole)>,
    exclude: GlobSet,
    /// The source of `exclude`.
    patterns: Vec<String>,
}

impl PartialEq for WorkspaceScope {
    fn eq(&self, other: &Self) -> bool {
        self.roots == other.roots && self.patterns == other.patterns
    }
}

impl WorkspaceScope {
    #[must_use]
    pub fn of(manifest: &WorkspaceManifest) -> Self {
        let own = [
            (&manifest.contracts, FileRole::Contract),
            (&manifest.features, FileRole::Feature),
            (&manifest.herds, FileRole::Herd),
        ]
        .into_iter()
        .flat_map(|(paths, role)| paths.iter().map(move |path| (normalize(path), role)));
        let packages = manifest
            .packages
            .keys()
            .map(|name| format!("{PACKAGES}/{name}"));
        let packages = packages.flat_map(|path| {
            [
                (path.clone(), FileRole::Contract),
                (path, FileRole::Feature),
            ]
        });
        let roots = own.chain(packages).collect();

        let mut exclude = GlobSetBuilder::new();
        for glob in manifest
            .exclude
            .iter()
            .filter_map(|glob| Glob::new(glob).ok())
        {
            exclude.add(glob);
        }

        Self {
            roots,
            exclude: exclude.build().unwrap_or_else(|_| GlobSet::empty()),
            patterns: manifest.exclude.clone(),
        }
    }

    /// The directories and files to search. Those inside another one are left out.
    #[must_use]
    pub fn roots(&self) -> Vec<&str> {
        let mut roots: Vec<&str> = self.roots.iter().map(|(root, _)| root.as_str()).collect();
        roots.sort_unstable();
        roots.dedup();
        let all = roots.clone();
        roots.retain(|root| {
            !all.iter()
                .any(|other| other != root && is_below(root, other))
        });
        roots
    }

    /// The role of a file, if it belongs to the workspace.
    #[must_use]
    pub fn role(&self, path: &str) -> Option<FileRole> {
        let role = FileRole::of(path)?;
        let inside = self
            .roots
            .iter()
            .any(|(root, for_role)| *for_role == role && is_below(path, root));
        (inside && !self.excludes(path)).then_some(role)
    }

    /// Whether `exclude` in the manifest matches the path.
    pub(super) fn excludes(&self, path: &str) -> bool {
        self.exclude.is_match(path)
    }
}

fn normalize(path: &str) -> String {
    path.split('/')
        .filter(|part| !part.is_empty() && *part != ".")
        .collect::<Vec<_>>()
        .join("/")
}

/// Whether a path with `/` refers to something outside the workspace.
pub(crate) fn leaves_workspace(path: &str) -> bool {
    let drive = path.as_bytes().get(1) == Some(&b':');
    let mut parts = path.as_bytes().split(|byte| matches!(byte, b'/' | b'\\'));
    drive || path.starts_with(['/', '\\']) || parts.any(|part| part == b"..")
}

pub(super) fn is_below(path: &str, root: &str) -> bool {
    root.is_empty()
        || path
            .strip_prefix(root)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// A tree of files. Implementations return the same results until the files change.
pub trait FileTree: Send + Sync + std::fmt::Debug {
    /// All files of the workspace, sorted by path.
    ///
    /// # Errors
    /// When the tree itself cannot be listed.
    fn list(&self, scope: &WorkspaceScope) -> io::Result<Vec<FileEntry>>;

    /// The paths of [`Self::list`]. In a commit, they are much cheaper than the sizes.
    ///
    /// # Errors
    /// As [`Self::list`].
    fn paths(&self, scope: &WorkspaceScope) -> io::Result<Vec<Arc<str>>> {
        Ok(self
            .list(scope)?
            .into_iter()
            .map(|entry| entry.path)
            .collect())
    }

    /// Reads a file.
    ///
    /// # Errors
    /// When the file does not exist or cannot be read.
    fn read(&self, path: &str) -> io::Result<Vec<u8>>;

    /// Reads a file that [`Self::list`] has just returned. A tree need not repeat the checks of
    /// the listing.
    ///
    /// # Errors
    /// As [`Self::read`].
    fn read_listed(&self, entry: &FileEntry) -> io::Result<Vec<u8>> {
        self.read(&entry.path)
    }

    /// Whether a file has exactly this content. A commit knows this without reading the file.
    fn has_content(&self, path: &str, bytes: &[u8]) -> bool {
        self.read(path).is_ok_and(|content| content == bytes)
    }

    /// The metadata of a file or directory, or `None` if it does not exist.
    fn stat(&self, path: &str) -> Option<FileStat>;

    /// The sorted names in a directory; empty when it does not exist. `""` is the root.
    fn names(&self, dir: &str) -> Vec<String>;

    /// Whether the tree may lack files that exist where the workspace runs, such as data that is
    /// not committed. A file that such a tree does not have is unknown rather than missing.
    fn is_partial(&self) -> bool {
        false
    }

    /// Files with a Runi extension outside the directories where such files are read, sorted. They
    /// are probably misplaced. Trees that contain only the files of the workspace return nothing.
    fn misplaced(&self, _scope: &WorkspaceScope) -> Vec<String> {
        Vec::new()
    }

    /// Warnings about files that the last listing left out.
    fn problems(&self) -> Vec<Diagnostic> {
        Vec::new()
    }

    /// The directory for the check cache and generated keys; `None` when nothing may be written.
    fn disk_root(&self) -> Option<&Path> {
        None
    }
}

/// Whether other systems or a terminal would interpret the path differently. Such files are not
/// part of a workspace, neither on disk nor in a commit, so that both are treated alike.
#[must_use]
pub fn has_unsafe_characters(path: &str) -> bool {
    path.contains('\\') || path.chars().any(char::is_control)
}
