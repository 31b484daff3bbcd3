//! Reads the files of a project. Projects are untrusted, so paths and symlinks must not escape the
//! project directory.

use super::FORMAT;
use super::report::{DbtFindings, ImportRejection, ProjectLocation};
use crate::ImportError;
use crate::document::{DocumentNode, MAX_BYTES};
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
    #[error("it is a link, or nested too deeply; copy its files into the project")]
    NotTraversable,
}

const MAX_DEPTH: usize = 32;

#[derive(Debug)]
pub(super) struct ProjectFiles {
    root: PathBuf,
}

impl ProjectFiles {
    pub(super) fn new(root: &Path) -> std::io::Result<Self> {
        Ok(Self {
            root: root.canonicalize()?,
        })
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

    pub(super) fn yaml(&self, path: &str) -> Result<DocumentNode, ImportRejection> {
        let text = self.text(path)?;
        let is_empty = text
            .lines()
            .map(str::trim)
            .all(|line| line.is_empty() || line.starts_with('#'));
        DocumentNode::yaml(FORMAT, if is_empty { "{}" } else { &text }).map_err(|error| match error
        {
            ImportError::Unreadable { message, line, .. } => {
                ImportRejection::new(&ProjectLocation::new(path, line.unwrap_or(1)), message)
            }
            other => ImportRejection::new(&ProjectLocation::new(path, 1), other.to_string()),
        })
    }

    /// The names in a directory, sorted and without hidden ones.
    pub(super) fn names(&self, folder: &str) -> Result<Vec<String>, ProjectFileError> {
        let entries = std::fs::read_dir(self.resolve(folder)?).map_err(|error| {
            ProjectFileError::Unreadable {
                path: folder.to_owned(),
                error,
            }
        })?;
        let names = entries
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned());
        let mut names: Vec<String> = names.filter(|name| !name.starts_with('.')).collect();
        names.sort();
        Ok(names)
    }

    /// Lists the files under a directory recursively. A missing directory is empty. `named` is the
    /// line that references the directory.
    pub(super) fn list_recursively(
        &self,
        folder: &str,
        named: &ProjectLocation,
        findings: &mut DbtFindings,
    ) -> Vec<String> {
        let mut found = Vec::new();
        let mut open = if self.exists(folder) {
            vec![(folder.to_owned(), 0)]
        } else {
            Vec::new()
        };

        while let Some((folder, depth)) = open.pop() {
            let names = if depth > MAX_DEPTH || depth > 0 && self.root.join(&folder).is_symlink() {
                Err(ProjectFileError::NotTraversable)
            } else {
                self.names(&folder)
            };
            match names {
                Err(reason) => findings.reject(
                    &format!("directory `{folder}`"),
                    &ImportRejection::new(named, reason.to_string()),
                ),
                Ok(names) => {
                    for path in names.iter().map(|name| format!("{folder}/{name}")) {
                        if self.root.join(&path).is_dir() {
                            open.push((path, depth + 1))
                        } else {
                            found.push(path)
                        }
                    }
                }
            }
        }

        found.sort();
        found
    }
}
