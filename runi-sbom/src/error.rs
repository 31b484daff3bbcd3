//! Errors about artifacts.

use runi_model::diagnostic::DiagnosticCode;
use runi_model::diagnostics::{artifacts, privacy, run};
use runi_model::error::MissingFeature;
use runi_model::scalar::{Date, SemanticVersion};
use runi_model::text::quoted;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const NO_KEYLESS: MissingFeature = MissingFeature::new("keyless", "keyless signatures");

/// Why an artifact cannot be read, written, signed or transferred.
#[derive(Debug, thiserror::Error)]
pub enum ArtifactError {
    /// The bytes do not match their digests, or cannot be parsed.
    #[error("`{what}` is damaged: {reason}")]
    Damaged { what: String, reason: String },
    #[error("{0}")]
    NotFound(String),
    #[error("the registry `{host}` has failed: {reason}")]
    Registry { host: String, reason: String },
    /// The destination cannot hold the artifact.
    #[error("{0}")]
    WrongTarget(String),
    #[error("{0}")]
    UnusableKey(String),
    #[error(transparent)]
    MissingFeature(#[from] MissingFeature),
    #[error("`{name}` {version} was already published with other contents")]
    AlreadyPublished { name: String, version: String },
    /// A possible rollback attack: the registry offers an older version than before.
    #[error(
        "`{reference}` has only {found}, but {known} was pulled before; to go back, name it: \
         `{name}`"
    )]
    Older {
        reference: String,
        found: String,
        known: SemanticVersion,
        name: String,
    },
    #[error(
        "a golden of `{scenario}` reads `{path}`, so the artifact would contain its sensitive \
         columns ({}); write made-up rows to a file that no source reads, and name it in `@golden`",
        quoted(columns)
    )]
    SensitiveData {
        scenario: String,
        path: String,
        columns: Vec<String>,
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

    /// Returns a `map_err` adapter for I/O errors. `action` is the failed operation, such as
    /// `read`.
    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io {
            action,
            path,
            source,
        }
    }

    /// The diagnostic code. `None` for usage errors.
    #[must_use]
    pub fn code(&self) -> Option<&'static DiagnosticCode> {
        match self {
            Self::Damaged { .. } => Some(&artifacts::DAMAGED),
            Self::NotFound(_) => Some(&artifacts::NOT_FOUND),
            Self::UnusableKey(_) => Some(&artifacts::UNUSABLE_KEY),
            Self::AlreadyPublished { .. } => Some(&artifacts::ALREADY_PUBLISHED),
            Self::Older { .. } => Some(&artifacts::NOT_VERIFIED),
            Self::SensitiveData { .. } => Some(&privacy::SENSITIVE_ARTIFACT),
            Self::Registry { .. } => Some(&artifacts::REGISTRY_FAILED),
            Self::Io { .. } => Some(&artifacts::FILE_FAILED),
            Self::MissingFeature(_) => Some(&run::MISSING_FEATURE),
            Self::WrongTarget(_) => None,
        }
    }
}

/// Why an artifact, an output or a signature does not satisfy a trust policy.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
    #[error("this is the artifact of `{found}`, not of `{expected}`")]
    WrongWorkspace { found: String, expected: String },
    #[error("it was made on {signed}, but this machine has {today}; correct the clock")]
    ClockBehind { signed: Date, today: Date },

    #[error("nobody has signed it")]
    Unsigned,
    /// The reasons why each of the signatures was ignored.
    #[error("{}", .0.join("; "))]
    NoTrustedSignature(Vec<String>),
    #[error("no key is trusted here: `[keys]` is empty")]
    NoTrustedKeys,
    /// The key is expired, revoked, or not allowed to sign this.
    #[error("the key `{name}` {reason}")]
    KeyRejected { name: String, reason: String },
    #[error("a signature is invalid, or by a key that is not trusted ({hint})")]
    UntrustedKey { hint: String },
    #[error("`[keys]` does not trust {0}")]
    UntrustedIdentity(String),
    #[error("`trusted_root` is not valid: {0}")]
    InvalidTrustedRoot(String),
    #[error("the signature of an identity is not valid: {0}")]
    InvalidKeylessSignature(String),
    #[error("the statement is damaged: {0}")]
    MalformedStatement(serde_json::Error),

    #[error("no trusted key has signed where it comes from")]
    MissingProvenance,
    #[error("the signed statement contradicts the artifact")]
    ContradictoryProvenance,
    #[error(
        "it contains files that were not committed, and `[policy]` does not have \
         `allow_uncommitted = true`"
    )]
    UncommittedFiles,
    #[error(
        "it was not built from a commit, and `[policy]` does not have `allow_uncommitted = true`"
    )]
    NoCommit,
    #[error("no trusted key has signed that its tests passed")]
    MissingTestResults,
    #[error("{} failed: {}", .0.len(), .0.join(", "))]
    FailedTests(Vec<String>),
    #[error(
        "no trusted key has signed what has changed since an earlier version; use \
         `runi artifact sign --against`"
    )]
    MissingChanges,
    #[error("a change since {since} is denied")]
    DeniedChange { since: String },

    /// With the kind of the output, such as `file`.
    #[error("no signature here is about this {0}")]
    UnsignedOutput(&'static str),
    #[error("no trusted key has signed it; the last signed version is {last_signed}")]
    UnsignedVersion { last_signed: u64 },
    /// With its differences from the signed content.
    #[error("it differs from what was signed: {}", summarize(.0))]
    ChangedOutput(Vec<String>),
    /// The content is signed, but as the output at another path.
    #[error("this is the signed content of `{0}`")]
    MovedOutput(String),
    /// The output is rejected for this `reason`, but its signature may be in the `skipped` bundle.
    #[error("{reason}; a signature was skipped: {skipped}")]
    SkippedBundle {
        reason: Box<Self>,
        skipped: Box<ArtifactError>,
    },
}

/// Lists the first differences, and counts the others.
fn summarize(differences: &[String]) -> String {
    const SHOWN: usize = 5;

    match differences.split_at_checked(SHOWN) {
        Some((shown, others)) if !others.is_empty() => {
            format!("{}; and {} more", shown.join("; "), others.len())
        }
        _ => differences.join("; "),
    }
}
