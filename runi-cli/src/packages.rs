//! Setup and reporting that `runi add` and `runi update` share.

use crate::artifact;
use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use runi_lang::workspace::manifest::{PackageSource, SignaturePurpose};
use runi_model::diagnostics::artifacts::{NOT_VERIFIED, PACKAGE_CHANGED};
use runi_package::{FetchedPackage, PackageError};
use runi_sbom::TrustPolicy;

/// The policy to verify `source` against. `None` for Git sources, or if no keys are trusted.
pub(crate) fn trust(
    source: &PackageSource,
    global: &GlobalArgs,
) -> Result<Option<TrustPolicy>, CommandError> {
    if matches!(source, PackageSource::Git { .. }) {
        return Ok(None);
    }

    let trust = TrustPolicy {
        workspace: None,
        purpose: SignaturePurpose::Packages,
        ..artifact::trust(None, global)?
    };
    Ok((!trust.keys.is_empty()).then_some(trust))
}

pub(crate) fn print_warnings(fetched: &FetchedPackage, source: &PackageSource, shell: &Shell) {
    for skipped in &fetched.skipped {
        shell.status(
            StatusTone::Warn,
            "Skipped",
            &format!("`{}`: {}", skipped.span.path, skipped.message),
        );
    }

    if matches!(source, PackageSource::Artifact(_)) && !fetched.locked.signed {
        shell.warn(&format!(
            "the package `{}` ({}) is not verified, because this workspace trusts no keys",
            fetched.locked.name, fetched.locked.revision
        ));
    }
}

impl From<PackageError> for CommandError {
    fn from(error: PackageError) -> Self {
        let message = error.to_string();
        match error {
            PackageError::Git(error) => error.into(),
            PackageError::Artifact(error) => error.into(),
            PackageError::Workspace(error) => error.into(),
            PackageError::State(error) => error.into(),
            PackageError::Io { .. } => Self::environment(message),
            PackageError::InvalidReference { .. } => Self::usage(message),
            PackageError::Offline { .. } => Self::usage(message).hint("remove `--offline`"),
            PackageError::NotLocked { .. } | PackageError::LockMismatch { .. } => {
                Self::new(Exit::Differences, message)
            }
            PackageError::InvalidLock(problem) => {
                Self::problems(message).hint(problem.help.unwrap_or_default())
            }
            PackageError::NotVerified { verification, .. } => Self::problems(format!(
                "{message}:{}",
                artifact::failed_checks(&verification)
            ))
            .hint(
                "trust the publisher's key with \
                 `runi artifact keys trust NAME PUBLIC_KEY --signs packages`",
            )
            .explained(NOT_VERIFIED.id),
            PackageError::LocallyModified { package } => Self::problems(message).hint(format!(
                "save your changes, delete `packages/{package}`, and try again"
            )),
            PackageError::DirectoryOccupied { .. } => {
                Self::problems(message).hint("move them, or choose another name for the package")
            }
            PackageError::SuspiciousUpdate { .. } => Self::problems(message)
                .hint(
                    "ask its owner; if the change is intended, delete its `Runi.lock` entry \
                     and its directory, and try again",
                )
                .explained(PACKAGE_CHANGED.id),
        }
    }
}
