//! Errors from fetching and installing packages.

use runi_diff::git::GitError;
use runi_lang::workspace::OpenError;
use runi_model::diagnostic::Diagnostic;
use runi_sbom::{ArtifactError, Verification};
use runi_state::StateError;
use std::io;
use std::path::{Path, PathBuf};

/// Why a package could not be fetched or installed.
#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    #[error("the package `{package}` requires network access")]
    Offline { package: String },
    #[error("`{reference}`: {reason}")]
    InvalidReference { reference: String, reason: String },
    #[error("the package `{package}` is not verified")]
    NotVerified {
        package: String,
        verification: Box<Verification>,
    },
    #[error("`{package}`: it is not in `Runi.lock`; run `runi update {package}`")]
    NotLocked { package: String },
    #[error("`{package}`: the contents of its revision do not match `Runi.lock`")]
    LockMismatch { package: String },
    #[error("the files in `packages/{package}` were changed")]
    LocallyModified { package: String },
    #[error("`packages/{package}` has files that are not from this package")]
    DirectoryOccupied { package: String },
    /// The source now serves a different workspace, an older version, or new contents for a pinned
    /// version.
    #[error("the package `{package}` is not updated: {reason}")]
    SuspiciousUpdate { package: String, reason: String },
    #[error("{}", .0.message)]
    InvalidLock(Box<Diagnostic>),
    #[error("cannot {action} `{}`: {source}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(transparent)]
    Git(#[from] GitError),
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
    #[error(transparent)]
    Workspace(#[from] OpenError),
    #[error(transparent)]
    State(#[from] StateError),
}

impl PackageError {
    pub(crate) fn io(action: &'static str, path: impl AsRef<Path>) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io {
            action,
            path: path.as_ref().to_owned(),
            source,
        }
    }

    pub(crate) fn invalid_reference<E: ToString>(reference: &str) -> impl Fn(E) -> Self {
        move |reason| Self::InvalidReference {
            reference: reference.to_owned(),
            reason: reason.to_string(),
        }
    }
}
