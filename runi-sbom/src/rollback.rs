//! Protects against rollback attacks, in which a registry hides the newest version of an artifact.
//!
//! The version that last ran in a workspace is stored in `.runi/newest/`. An older version only
//! runs if it is requested explicitly.

use crate::{Artifact, ArtifactReference, VerificationCheck, VersionSelector};
use runi_model::name::slug;
use runi_model::scalar::SemanticVersion;
use runi_state::StateError;
use std::io;
use std::path::{Path, PathBuf};

/// Why the version that last ran cannot be read or stored.
#[derive(Debug, thiserror::Error)]
pub enum LastVersionError {
    #[error(transparent)]
    State(#[from] StateError),
    #[error("cannot {action} `{}`: {source}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("`{}` is damaged: it should contain the newest version that ran here", .0.display())]
    Damaged(PathBuf),
}

/// Checks that `artifact` is not older than the version that last ran in the workspace at `root`.
///
/// Returns `None` if `reference` pins a version or a digest, or if no version has run yet.
///
/// # Errors
/// When the stored version cannot be read or parsed.
pub fn check_rollback(
    reference: &ArtifactReference,
    artifact: &Artifact,
    root: &Path,
) -> Result<Option<VerificationCheck>, LastVersionError> {
    if reference.selector != VersionSelector::Newest {
        return Ok(None);
    }
    let Some(last) = last_version(artifact, root)? else {
        return Ok(None);
    };

    let (version, pinned) = match artifact.parsed_version() {
        Some(version) => (version.to_string(), format!("{reference}:{version}")),
        None => (
            "without a version".to_owned(),
            format!("{reference}@{}", artifact.digest()),
        ),
    };

    let passed = artifact.parsed_version() >= Some(last);
    let mut detail = format!("it is {version}, and {last} ran here before");
    if !passed {
        detail.push_str(&format!("; to go back, name the version: `{pinned}`"));
    }
    Ok(Some(VerificationCheck {
        name: "version",
        passed,
        detail,
    }))
}

/// Stores the version of `artifact` as the one that last ran in the workspace at `root`.
///
/// An older version is stored too, so that an explicit rollback stays in effect.
///
/// # Errors
/// When the stored version cannot be read, parsed or replaced.
pub fn record_last_version(artifact: &Artifact, root: &Path) -> Result<(), LastVersionError> {
    let Some(version) = artifact.parsed_version() else {
        return Ok(());
    };
    if last_version(artifact, root)? == Some(version) {
        return Ok(());
    }

    let path = runi_state::writable_path(root, &state_file(artifact))?;
    runi_state::write_file(&path, version.to_string().as_bytes()).map_err(|source| {
        LastVersionError::Io {
            action: "write",
            path,
            source,
        }
    })
}

fn last_version(
    artifact: &Artifact,
    root: &Path,
) -> Result<Option<SemanticVersion>, LastVersionError> {
    let path = runi_state::readable_path(root, &state_file(artifact))?;
    if !path.exists() {
        return Ok(None);
    }
    runi_state::check_file(&path)?;

    let text = std::fs::read_to_string(&path).map_err(|source| LastVersionError::Io {
        action: "read",
        path: path.clone(),
        source,
    })?;
    match text.trim().parse() {
        Ok(version) => Ok(Some(version)),
        Err(_) => Err(LastVersionError::Damaged(path)),
    }
}

/// The path of the stored version, relative to `.runi`.
fn state_file(artifact: &Artifact) -> String {
    format!("newest/{}", slug(artifact.name()))
}
