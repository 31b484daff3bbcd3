//! How people name an artifact: `DIR`, `DIR:VERSION`, `DIR@sha256:…`, or the same with `oci://HOST/REPOSITORY` instead of `DIR`.

use crate::oci::Digest;
use runi_model::scalar::Version;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// Where artifacts of one workspace are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// The directory of an OCI image layout, or a file of `runi artifact pack`.
    Directory(PathBuf),
    /// A repository of an OCI registry.
    Registry {
        /// With the port, if there is one.
        host: String,
        /// Such as `acme/orders`.
        repository: String,
    },
}

const SCHEME: &str = "oci://";

impl Place {
    /// A relative path starts at `base`.
    #[must_use]
    pub fn relative_to(self, base: &Path) -> Self {
        match self {
            Self::Directory(path) => Self::Directory(base.join(path)),
            Self::Registry { .. } => self,
        }
    }

    /// The place `name` in this registry, which is a directory, or `oci://HOST/NAMESPACE`. `name` must be a slug.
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

impl FromStr for Place {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let Some(address) = text.strip_prefix(SCHEME) else {
            let is_port = |port: &str| !port.is_empty() && port.chars().all(|c| c.is_ascii_digit());
            let has_port = text
                .split('/')
                .next()
                .and_then(|host| host.rsplit_once(':'))
                .is_some_and(|(_, port)| is_port(port));
            return if text.contains("://") || has_port {
                Err("use a directory, or an address such as `oci://ghcr.io/acme`")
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
            return Err("a version has three numbers, such as `:1.0.0`");
        }
        let is_host =
            |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | ':' | '[' | ']');
        if host.is_empty()
            || !host.chars().all(is_host)
            || !repository.chars().all(is_valid)
            || repository.contains("..")
        {
            return Err(
                "an address has a host and a repository in lower case, such as `oci://ghcr.io/acme`",
            );
        }
        Ok(Self::Registry {
            host: host.to_owned(),
            repository: repository.to_owned(),
        })
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(f, "{}", path.display()),
            Self::Registry { host, repository } => write!(f, "{SCHEME}{host}/{repository}"),
        }
    }
}

/// An artifact in a place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    pub place: Place,
    pub which: Which,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Which {
    /// The one with the greatest version.
    Newest,
    Version(String),
    Digest(Digest),
}

impl Reference {
    /// The newest artifact of a layout.
    #[must_use]
    pub fn newest(layout: impl Into<PathBuf>) -> Self {
        Self {
            place: Place::Directory(layout.into()),
            which: Which::Newest,
        }
    }

    /// A relative path starts at `base`.
    #[must_use]
    pub fn relative_to(self, base: &Path) -> Self {
        Self {
            place: self.place.relative_to(base),
            ..self
        }
    }
}

impl FromStr for Reference {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some((place, digest)) = text.rsplit_once('@') {
            return Ok(Self {
                place: place.parse()?,
                which: Which::Digest(digest.parse()?),
            });
        }
        // A path or a host may contain colons, too.
        match text
            .rsplit_once(':')
            .filter(|(_, tag)| tag.parse::<Version>().is_ok())
        {
            Some((place, tag)) => Ok(Self {
                place: place.parse()?,
                which: Which::Version(tag.to_owned()),
            }),
            None => Ok(Self {
                place: text.parse()?,
                which: Which::Newest,
            }),
        }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.place.fmt(f)?;
        match &self.which {
            Which::Newest => Ok(()),
            Which::Version(version) => write!(f, ":{version}"),
            Which::Digest(digest) => write!(f, "@{digest}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_have_a_place_and_a_version() {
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
            let reference: Reference = text.parse().unwrap();
            assert_eq!(reference.to_string(), text);
            assert_eq!(
                matches!(reference.place, Place::Registry { .. }),
                text.starts_with("oci:"),
                "{text}"
            );
            assert_eq!(
                matches!(reference.which, Which::Newest),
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
            assert!(text.parse::<Reference>().is_err(), "{text}");
        }
    }
}
