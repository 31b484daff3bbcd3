//! `[packages]`: workspaces whose contracts and reusable steps this one uses.

use crate::workspace::toml_reader::TomlReader;
use runi_model::diagnostics::workspace as problems;
use runi_model::ir::has_password;
use runi_model::scalar::SemanticVersion;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use toml::de::DeTable;

/// The directory with a copy of each package.
pub const PACKAGES: &str = "packages";

const TAGS: &str = "refs/tags/";
const BRANCHES: &str = "refs/heads/";

/// Where the files of a package come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PackageSource {
    Git {
        /// A URL, or a path relative to the workspace.
        address: String,
        /// `refs/tags/NAME`, `refs/heads/NAME`, a revision in hex digits, or `HEAD`.
        reference: String,
        /// The directory of the workspace in the repository. Empty at its root.
        directory: String,
    },
    /// `DIR`, `DIR:VERSION` or `DIR@sha256:DIGEST`. A relative path starts at the workspace.
    Artifact(String),
}

/// `Runi.lock` contains this text.
impl fmt::Display for PackageSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Git {
                address,
                reference,
                directory,
            } => {
                match (
                    reference.strip_prefix(TAGS),
                    reference.strip_prefix(BRANCHES),
                ) {
                    (Some(tag), _) => write!(f, "tag {tag}")?,
                    (_, Some(branch)) => write!(f, "branch {branch}")?,
                    (None, None) => write!(f, "revision {reference}")?,
                }
                write!(f, " of {address}")?;
                if directory.is_empty() {
                    Ok(())
                } else {
                    write!(f, ", directory {directory}")
                }
            }
            Self::Artifact(artifact) => write!(f, "artifact {artifact}"),
        }
    }
}

/// Why [`PackageSource::git`] rejects its arguments. Each message names what is expected instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidGitSource {
    #[error("a `rev` with at least four hex digits; for other names, use `tag` or `branch`")]
    Revision,
    #[error("only one of `rev`, `tag` and `branch`")]
    SeveralReferences,
    #[error("an address without a password, because git manages credentials")]
    Password,
    #[error("a `directory` inside of the repository")]
    Directory,
}

impl PackageSource {
    /// A workspace in a git repository. Without a reference, it is the default branch.
    ///
    /// # Errors
    /// When there are several references, or something is not valid.
    pub fn git(
        address: String,
        tag: Option<String>,
        branch: Option<String>,
        rev: Option<String>,
        directory: Option<String>,
    ) -> Result<Self, InvalidGitSource> {
        let reference = match (tag, branch, rev) {
            (None, None, None) => "HEAD".to_owned(),
            (Some(tag), None, None) => format!("{TAGS}{tag}"),
            (None, Some(branch), None) => format!("{BRANCHES}{branch}"),
            (None, None, Some(rev))
                if (4..=64).contains(&rev.len()) && rev.bytes().all(|b| b.is_ascii_hexdigit()) =>
            {
                rev.to_lowercase()
            }
            (None, None, Some(_)) => {
                return Err(InvalidGitSource::Revision);
            }
            _ => return Err(InvalidGitSource::SeveralReferences),
        };

        if has_password(&address) {
            return Err(InvalidGitSource::Password);
        }

        let directory = directory.unwrap_or_default();
        let parts: Vec<&str> = directory
            .split('/')
            .filter(|part| !part.is_empty() && *part != ".")
            .collect();
        if parts.contains(&"..") {
            return Err(InvalidGitSource::Directory);
        }

        Ok(Self::Git {
            address,
            reference,
            directory: parts.join("/"),
        })
    }

    /// Whether the source is pinned, and so should always give the same files.
    #[must_use]
    pub fn is_pinned(&self) -> bool {
        match self {
            Self::Git { reference, .. } => reference != "HEAD" && !reference.starts_with(BRANCHES),
            // Without a version, it is the newest one.
            Self::Artifact(text) => {
                text.contains('@')
                    || text
                        .rsplit_once(':')
                        .is_some_and(|(_, version)| version.parse::<SemanticVersion>().is_ok())
            }
        }
    }
}

pub(super) fn read(
    reader: &mut TomlReader<'_>,
    root: &DeTable<'_>,
) -> BTreeMap<String, PackageSource> {
    let mut packages = BTreeMap::new();
    let Some(table) = reader.table(root, "packages") else {
        return packages;
    };

    for (name, value) in table.iter() {
        let Some(package) = reader.as_table(value, name.get_ref()) else {
            continue;
        };
        reader.deny_unknown_keys(
            package,
            "a package",
            &["git", "rev", "tag", "branch", "directory", "artifact"],
        );

        if !is_package_name(name.get_ref()) {
            reader.report_invalid(
                name,
                name.get_ref(),
                "a name that begins with a lower-case letter, and has only such letters, digits, \
                 `-` and `_`",
            );
            continue;
        }

        let mut text = |key: &str| reader.string(package, key).map(toml::Spanned::into_inner);
        let (git, artifact, directory) = (text("git"), text("artifact"), text("directory"));
        let [rev, tag, branch] = ["rev", "tag", "branch"].map(text);
        let has_reference = rev.is_some() || tag.is_some() || branch.is_some();

        let source = match (git, artifact) {
            (Some(address), None) => match PackageSource::git(address, tag, branch, rev, directory)
            {
                Ok(source) => source,
                Err(wanted) => {
                    reader.report_invalid(value, name.get_ref(), &wanted.to_string());
                    continue;
                }
            },
            (None, Some(artifact)) if !has_reference && directory.is_none() => {
                PackageSource::Artifact(artifact)
            }
            (None, None) => {
                if !package.contains_key("git") && !package.contains_key("artifact") {
                    reader.problems.push(problems::missing_key(
                        reader.span(value),
                        "git",
                        "a package",
                    ));
                }
                continue;
            }
            _ => {
                reader.report_invalid(
                    value,
                    name.get_ref(),
                    "`git` with one of `rev`, `tag` and `branch`, or only `artifact`",
                );
                continue;
            }
        };

        packages.insert(name.get_ref().to_string(), source);
    }

    packages
}

/// Whether `name` is a valid package name, which is also its directory name.
#[must_use]
pub fn is_package_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase())
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_'))
}
