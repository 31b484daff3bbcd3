//! Reads the files of a project. Projects are untrusted, so paths and symlinks must not escape the
//! project directory.

use super::FORMAT;
use super::report::{ImportRejection, ProjectLocation};
use crate::document::{DocumentNode, MAX_BYTES};
use globset::GlobBuilder;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Why a file or directory in a dbt project cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProjectFileError {
    #[error("`{path}` cannot be read: {error}")]
    Unreadable { path: String, error: std::io::Error },
    #[error("`{path}` points outside the project; copy it into the project")]
    OutsideProject { path: String },
    #[error("`{path}` is a link to another kind of file")]
    LinkToOtherKind { path: String },
    #[error("`{path}` is not a file of at most {limit_mib} MiB")]
    TooLarge { path: String, limit_mib: usize },
}

const MAX_DEPTH: usize = 32;

#[derive(Debug)]
pub(super) struct ProjectFiles {
    root: PathBuf,
    /// The texts that [`Self::find_line`] has searched. One YAML file can define thousands of tests.
    searched: RefCell<BTreeMap<String, String>>,
}

impl ProjectFiles {
    pub(super) fn new(root: &Path) -> std::io::Result<Self> {
        Ok(Self {
            root: root.canonicalize()?,
            searched: RefCell::default(),
        })
    }

    /// An absolute path with `/` as its separator. The file need not exist.
    pub(super) fn absolute(&self, path: &str) -> String {
        self.root.join(path).to_string_lossy().replace('\\', "/")
    }

    pub(super) fn exists(&self, path: &str) -> bool {
        self.root.join(path).symlink_metadata().is_ok()
    }

    fn resolve(&self, path: &str) -> Result<PathBuf, ProjectFileError> {
        let real =
            self.root
                .join(path)
                .canonicalize()
                .map_err(|error| ProjectFileError::Unreadable {
                    path: path.to_owned(),
                    error,
                })?;
        if real.starts_with(&self.root) {
            Ok(real)
        } else {
            Err(ProjectFileError::OutsideProject {
                path: path.to_owned(),
            })
        }
    }

    pub(super) fn text(&self, path: &str) -> Result<String, ImportRejection> {
        self.text_up_to(path, MAX_BYTES)
    }

    /// The real path of a regular file in the project that has at most this many `bytes`.
    pub(super) fn locate(&self, path: &str, bytes: usize) -> Result<PathBuf, ImportRejection> {
        let reject = |error: ProjectFileError| {
            ImportRejection::new(&ProjectLocation::new(path, 1), error.to_string())
        };
        let real = self.resolve(path).map_err(reject)?;

        // A seed that is a link to `.env` or `profiles.yml` would copy passwords into the
        // workspace.
        if real.extension() != Path::new(path).extension() {
            return Err(reject(ProjectFileError::LinkToOtherKind {
                path: path.to_owned(),
            }));
        }
        // Reading from a pipe could block forever.
        if !real
            .metadata()
            .is_ok_and(|file| file.is_file() && file.len() <= bytes as u64)
        {
            return Err(reject(ProjectFileError::TooLarge {
                path: path.to_owned(),
                limit_mib: bytes >> 20,
            }));
        }
        Ok(real)
    }

    pub(super) fn text_up_to(&self, path: &str, bytes: usize) -> Result<String, ImportRejection> {
        let text = std::fs::read_to_string(self.locate(path, bytes)?).map_err(|error| {
            let error = ProjectFileError::Unreadable {
                path: path.to_owned(),
                error,
            };
            ImportRejection::new(&ProjectLocation::new(path, 1), error.to_string())
        })?;
        Ok(text
            .strip_prefix('\u{feff}')
            .map(str::to_owned)
            .unwrap_or(text))
    }

    pub(super) fn yaml(&self, path: &str) -> Option<DocumentNode> {
        DocumentNode::yaml(FORMAT, &self.text(path).ok()?).ok()
    }

    /// The 0-based line of the last of `words`, each of which is searched after the previous one.
    pub(super) fn find_line(&self, path: &str, words: &[&str]) -> usize {
        if words.is_empty() {
            return 0;
        }

        let mut searched = self.searched.borrow_mut();
        let text = searched
            .entry(path.to_owned())
            .or_insert_with(|| self.text(path).unwrap_or_default());

        let mut offset = 0;
        for word in words {
            let found = text.get(offset..).and_then(|rest| rest.find(word));
            offset += found.unwrap_or(0);
        }
        text.get(..offset).unwrap_or_default().matches('\n').count()
    }

    /// The files that a path with `*`, `?` or `**` matches, sorted. Any other path matches itself.
    pub(super) fn matching(&self, pattern: &str) -> Vec<String> {
        let Some(wildcard) = pattern.find(['*', '?']) else {
            return vec![pattern.to_owned()];
        };
        let Ok(glob) = GlobBuilder::new(pattern).literal_separator(true).build() else {
            return Vec::new();
        };

        let literal = pattern.get(..wildcard).unwrap_or_default();
        let folder = literal.rsplit_once('/').map_or(".", |(folder, _)| folder);
        let matcher = glob.compile_matcher();
        self.list_recursively(folder)
            .into_iter()
            .map(|file| file.trim_start_matches("./").to_owned())
            .filter(|file| matcher.is_match(file))
            .collect()
    }

    /// Lists the files under a directory, without hidden ones and without following links to other
    /// directories. A directory that cannot be read is empty.
    pub(super) fn list_recursively(&self, folder: &str) -> Vec<String> {
        let mut found = Vec::new();
        let mut open = vec![(folder.to_owned(), 0)];

        while let Some((folder, depth)) = open.pop() {
            let directory = self.resolve(&folder).ok().filter(|_| depth <= MAX_DEPTH);
            let entries = directory.and_then(|directory| std::fs::read_dir(directory).ok());

            for entry in entries.into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                let path = format!("{folder}/{name}");
                match entry.file_type() {
                    _ if name.starts_with('.') => {}
                    Ok(kind) if kind.is_dir() => open.push((path, depth + 1)),
                    _ => found.push(path),
                }
            }
        }

        found.sort();
        found
    }
}
