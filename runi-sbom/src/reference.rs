//! Artifact references: `DIR`, `DIR:VERSION` or `DIR@sha256:…`, where `DIR` can also be
//! `oci://HOST/REPOSITORY`.

use crate::oci::{Digest, InvalidDigest};
use runi_model::scalar::SemanticVersion;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// Where the artifacts of one workspace are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArtifactLocation {
    /// An OCI image layout directory, or a tar archive of one.
    Directory(PathBuf),
    /// A repository of an OCI registry.
    Registry {
        /// The host name, with an optional port.
        host: String,
        /// The repository path, such as `acme/orders`.
        repository: String,
    },
}

const SCHEME: &str = "oci://";

impl ArtifactLocation {
    /// Resolves a relative path against `base`.
    #[must_use]
    pub fn relative_to(self, base: &Path) -> Self {
        match self {
            Self::Directory(path) => Self::Directory(base.join(path)),
            Self::Registry { .. } => self,
        }
    }

    /// The repository `name` in this registry, which is a directory or `oci://HOST/NAMESPACE`.
    /// `name` must be a slug.
    #[must_use]
    pub fn join(&self, name: &str) -> Self {
        match self {
            Self::Directory(path) => Self::Directory(path.join(name)),
            Self::Registry { host, repository } => {
                let separator = if repository.is_empty() { "" } else { "/" };
                Self::Registry {
                    host: host.clone(),
                    repository: format!("{repository}{separator}{name}"),
                }
            }
        }
    }
}

/// Why a string cannot be parsed as an [`ArtifactLocation`] or an [`ArtifactReference`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidReference {
    #[error("use a directory, or an address such as `oci://ghcr.io/acme`")]
    Location,
    #[error("a version has three numbers, such as `:1.0.0`")]
    Version,
    #[error("an address has a host and a repository in lower case, such as `oci://ghcr.io/acme`")]
    Address,
    #[error(transparent)]
    Digest(#[from] InvalidDigest),
}

impl FromStr for ArtifactLocation {
    type Err = InvalidReference;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let Some(address) = text.strip_prefix(SCHEME) else {
            let is_port = |port: &str| !port.is_empty() && port.chars().all(|c| c.is_ascii_digit());
            let has_port = text
                .split('/')
                .next()
                .and_then(|host| host.rsplit_once(':'))
                .is_some_and(|(_, port)| is_port(port));
            return if text.contains("://") || has_port {
                Err(InvalidReference::Location)
            } else {
                Ok(Self::Directory(text.into()))
            };
        };

        let (host, repository) = address
            .trim_end_matches('/')
            .split_once('/')
            .unwrap_or((address, ""));
        let is_valid = |c: char| {
            c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_' | '.' | '/')
        };
        if repository
            .rsplit_once(':')
            .is_some_and(|(_, tag)| tag.starts_with(|c: char| c.is_ascii_digit()))
        {
            return Err(InvalidReference::Version);
        }

        let is_host =
            |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | ':' | '[' | ']');
        if host.is_empty()
            || !host.chars().all(is_host)
            || !repository.chars().all(is_valid)
            || repository.contains("..")
        {
            return Err(InvalidReference::Address);
        }

        Ok(Self::Registry {
            host: host.to_owned(),
            repository: repository.to_owned(),
        })
    }
}

impl fmt::Display for ArtifactLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(f, "{}", path.display()),
            Self::Registry { host, repository } => write!(f, "{SCHEME}{host}/{repository}"),
        }
    }
}

/// Identifies an artifact by its location and its version or digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArtifactReference {
    pub location: ArtifactLocation,
    pub selector: VersionSelector,
}

/// Selects one of the artifacts in a location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionSelector {
    /// The highest version.
    Newest,
    Version(String),
    Digest(Digest),
}

impl ArtifactReference {
    /// The newest artifact of a layout.
    #[must_use]
    pub fn newest(layout: impl Into<PathBuf>) -> Self {
        Self {
            location: ArtifactLocation::Directory(layout.into()),
            selector: VersionSelector::Newest,
        }
    }

    /// Resolves a relative path against `base`.
    #[must_use]
    pub fn relative_to(self, base: &Path) -> Self {
        Self {
            location: self.location.relative_to(base),
            ..self
        }
    }
}

impl FromStr for ArtifactReference {
    type Err = InvalidReference;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some((location, digest)) = text.rsplit_once('@') {
            return Ok(Self {
                location: location.parse()?,
                selector: VersionSelector::Digest(digest.parse()?),
            });
        }
        // A path or a host may contain colons, too.
        match text
            .rsplit_once(':')
            .filter(|(_, tag)| tag.parse::<SemanticVersion>().is_ok())
        {
            Some((location, tag)) => Ok(Self {
                location: location.parse()?,
                selector: VersionSelector::Version(tag.to_owned()),
            }),
            None => Ok(Self {
                location: text.parse()?,
                selector: VersionSelector::Newest,
            }),
        }
    }
}

impl fmt::Display for ArtifactReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.fmt(f)?;
        match &self.selector {
            VersionSelector::Newest => Ok(()),
            VersionSelector::Version(version) => write!(f, ":{version}"),
            VersionSelector::Digest(digest) => write!(f, "@{digest}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_have_a_location_and_a_version() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for text in [
            "registry/orders",
            "registry/orders:1.0.0",
            "C:/registry/orders",
            "oci://localhost:5000/orders",
            "oci://ghcr.io/acme/orders:1.2.3",
            &format!("oci://ghcr.io/acme/orders@{digest}"),
            &format!("registry/orders@{digest}"),
        ] {
            let reference: ArtifactReference = text.parse().unwrap();
            assert_eq!(reference.to_string(), text);
            assert_eq!(
                matches!(reference.location, ArtifactLocation::Registry { .. }),
                text.starts_with("oci:"),
                "{text}"
            );
            assert_eq!(
                matches!(reference.selector, VersionSelector::Newest),
                !text.contains(":1.") && !text.contains('@'),
                "{text}"
            );
        }

        for text in [
            "https://ghcr.io/acme",
            "localhost:5000/orders",
            "oci://ghcr.io/acme:1.0",
            "s3://bucket/x",
            "oci://",
            "oci://ghcr.io/Acme",
            "oci://ghcr.io/../x",
            "a@sha256:1",
        ] {
            assert!(text.parse::<ArtifactReference>().is_err(), "{text}");
        }
    }
}
