//! Errors about artifacts.

use runi_model::diagnostic::Code;
use runi_model::diagnostics::{artifacts, run};
use runi_model::error::MissingFeature;
use runi_model::scalar::Version;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const NO_KEYLESS: MissingFeature = MissingFeature::new("keyless", "keyless signatures");

#[derive(Debug, thiserror::Error)]
pub enum ArtifactError {
    /// Its bytes are not those that its digests promise, or they cannot be read.
    #[error("`{what}` is damaged: {reason}")]
    Damaged { what: String, reason: String },
    #[error("{0}")]
    NotFound(String),
    #[error("the registry `{host}` has failed: {reason}")]
    Registry { host: String, reason: String },
    /// An artifact cannot be copied to this place.
    #[error("{0}")]
    WrongTarget(String),
    #[error("{0}")]
    UnusableKey(String),
    #[error(transparent)]
    MissingFeature(#[from] MissingFeature),
    #[error("`{name}` {version} was already published with other contents")]
    AlreadyPublished { name: String, version: String },
    /// A registry may hide newer versions.
    #[error(
        "`{reference}` has only {found}, but {known} was pulled before; to go back, name it: `{name}`"
    )]
    Older {
        reference: String,
        found: String,
        known: Version,
        name: String,
    },
    #[error("cannot {action} `{}`: {source}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

impl ArtifactError {
    pub(crate) fn damaged(what: impl ToString, reason: impl ToString) -> Self {
        Self::Damaged {
            what: what.to_string(),
            reason: reason.to_string(),
        }
    }

    /// For `map_err`. `action` is what failed, such as `read`.
    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io {
            action,
            path,
            source,
        }
    }

    /// `None` if the arguments are the reason.
    #[must_use]
    pub fn code(&self) -> Option<&'static Code> {
        match self {
            Self::Damaged { .. } => Some(&artifacts::DAMAGED),
            Self::NotFound(_) => Some(&artifacts::NOT_FOUND),
            Self::UnusableKey(_) => Some(&artifacts::UNUSABLE_KEY),
            Self::AlreadyPublished { .. } => Some(&artifacts::ALREADY_PUBLISHED),
            Self::Older { .. } => Some(&artifacts::NOT_VERIFIED),
            Self::Registry { .. } => Some(&artifacts::REGISTRY_FAILED),
            Self::Io { .. } => Some(&artifacts::FILE_FAILED),
            Self::MissingFeature(_) => Some(&run::MISSING_FEATURE),
            Self::WrongTarget(_) => None,
        }
    }
}
