//! `Runi.lock`: the exact revision and the content of each package.

use super::manifest::WorkspaceManifest;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::workspace as problems;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name of the file.
pub use runi_model::name::LOCK as FILE;
/// The version of the file format.
const VERSION: u32 = 1;

/// The content of `Runi.lock`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PackageLock {
    version: u32,
    /// Sorted by name.
    #[serde(default, rename = "package")]
    pub packages: Vec<LockedPackage>,
}

impl Default for PackageLock {
    fn default() -> Self {
        Self {
            version: VERSION,
            packages: Vec::new(),
        }
    }
}

/// A package as it was fetched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockedPackage {
    pub name: String,
    /// The text of its [`super::manifest::PackageSource`].
    pub source: String,
    /// The name of its workspace.
    pub workspace: String,
    /// The id of the commit, or the digest of the artifact.
    pub revision: String,
    /// The version of its workspace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The licence of its workspace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub license: Option<String>,
    /// The result of [`content`].
    pub content: String,
    /// The files of its plugins, relative to the package.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plugin_files: Vec<String>,
    /// Whether a trusted key had signed it when it was fetched.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub signed: bool,
}

impl LockedPackage {
    /// Whether it is an artifact, and not a commit.
    #[must_use]
    pub fn is_artifact(&self) -> bool {
        self.revision.starts_with("sha256:")
    }
}

/// The hash of a package: `blake3:` and 64 hex digits. `files` are the sorted paths in the package,
/// and the BLAKE3 hashes of the contents.
pub fn content<'f>(files: impl Iterator<Item = (&'f str, [u8; 32])>) -> String {
    let mut hasher = blake3::Hasher::new();
    for (path, hash) in files {
        hasher
            .update(&(path.len() as u64).to_le_bytes())
            .update(path.as_bytes())
            .update(&hash);
    }
    format!("blake3:{}", hasher.finalize().to_hex())
}

/// Like [`content`], for files in memory.
#[must_use]
pub fn content_of(files: &BTreeMap<String, Vec<u8>>) -> String {
    content(
        files
            .iter()
            .map(|(path, bytes)| (path.as_str(), *blake3::hash(bytes).as_bytes())),
    )
}

impl PackageLock {
    /// Reads the text of the file. Without a file, there are no packages.
    ///
    /// # Errors
    /// When the text is not a lock of this version.
    pub fn read(text: Option<&str>) -> Result<Self, Box<Diagnostic>> {
        let Some(text) = text else {
            return Ok(Self::default());
        };

        match toml::from_str::<Self>(text) {
            Ok(lock)
                if lock
                    .packages
                    .iter()
                    .flat_map(|package| &package.plugin_files)
                    .any(|path| !super::plugin::is_plain_path(path)) =>
            {
                Err(Box::new(problems::invalid_lock(
                    "a path in `plugin_files` leaves its package",
                )))
            }
            Ok(lock) if lock.version == VERSION => Ok(lock),
            Ok(lock) => {
                let reason = format!(
                    "it has version {}, but this build reads version {VERSION}",
                    lock.version
                );
                Err(Box::new(problems::invalid_lock(&reason)))
            }
            Err(error) => Err(Box::new(problems::invalid_lock(error.message()))),
        }
    }

    #[must_use]
    pub fn to_text(&self) -> String {
        let text = toml::to_string(self).unwrap_or_default();
        format!("# `runi add` and `runi update` write this file.\n{text}")
    }

    /// Replaces a package, or adds it.
    pub fn set(&mut self, package: LockedPackage) {
        self.packages.retain(|known| known.name != package.name);
        self.packages.push(package);
        self.packages.sort_by(|a, b| a.name.cmp(&b.name));
    }
}

/// Compares the lock with the packages of the manifest and with their files. `content` returns the
/// hash of a package's files, and `None` if there are none.
pub(super) fn verify(
    lock: &PackageLock,
    manifest: &WorkspaceManifest,
    content: impl Fn(&str) -> Option<String>,
) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    let span = || DiagnosticSpan::file(FILE);

    for (name, source) in &manifest.packages {
        match lock.packages.iter().find(|package| package.name == *name) {
            None if content(name).is_none() => diagnostics.push(problems::package_not_fetched(
                WorkspaceManifest::span(),
                name,
            )),
            None => {
                let reason = format!(
                    "the lock does not have it, although there are files in `packages/{name}`"
                );
                diagnostics.push(problems::stale_lock(
                    span(),
                    name,
                    &reason,
                    &format!("run `runi update {name}` to replace them"),
                ));
            }
            Some(locked) if locked.source != source.to_string() => {
                let reason = format!(
                    "the lock has `{}`, and the manifest `{source}`",
                    locked.source
                );
                diagnostics.push(problems::stale_lock(
                    span(),
                    name,
                    &reason,
                    &format!("run `runi update {name}`"),
                ));
            }
            Some(locked) if Some(&locked.content) != content(name).as_ref() => {
                let help = format!(
                    "run `runi update --locked {name}` to restore them; change the package \
                     itself, or copy what you need"
                );
                diagnostics.push(problems::stale_lock(
                    span(),
                    name,
                    &format!("the files in `packages/{name}` were changed"),
                    &help,
                ));
            }
            Some(_) => {}
        }
    }

    for locked in lock
        .packages
        .iter()
        .filter(|package| !manifest.packages.contains_key(&package.name))
    {
        let help = format!(
            "remove it from `Runi.lock`, and delete `packages/{}`",
            locked.name
        );
        diagnostics.push(problems::stale_lock(
            span(),
            &locked.name,
            "the manifest does not have it",
            &help,
        ));
    }

    diagnostics
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::manifest::PackageSource;

    fn package(name: &str, source: &PackageSource, content: &str) -> LockedPackage {
        LockedPackage {
            workspace: "base".to_owned(),
            name: name.to_owned(),
            source: source.to_string(),
            revision: "a".repeat(40),
            version: None,
            license: Some("MIT".to_owned()),
            plugin_files: Vec::new(),
            signed: false,
            content: content.to_owned(),
        }
    }

    #[test]
    fn a_lock_must_match_the_manifest_and_the_files() {
        let source = |tag: &str| {
            PackageSource::git("../a".to_owned(), Some(tag.to_owned()), None, None, None).unwrap()
        };
        let mut manifest = WorkspaceManifest::default();
        let codes = |lock: &PackageLock, manifest: &WorkspaceManifest| -> Vec<String> {
            verify(lock, manifest, |name| {
                (name == "a").then(|| "blake3:1".to_owned())
            })
            .into_iter()
            .map(|problem| problem.code)
            .collect()
        };

        assert!(codes(&PackageLock::default(), &manifest).is_empty());
        manifest.packages.insert("a".to_owned(), source("v2"));
        // Files without a lock could have been changed by anybody.
        assert_eq!(codes(&PackageLock::default(), &manifest), ["E0616"]);

        let mut unfetched = WorkspaceManifest::default();
        unfetched.packages.insert("c".to_owned(), source("v2"));
        assert_eq!(codes(&PackageLock::default(), &unfetched), ["W0619"]);

        for (locked, expected) in [
            (package("a", &source("v2"), "blake3:1"), &[][..]),
            (package("a", &source("v1"), "blake3:1"), &["E0616"]),
            (package("a", &source("v2"), "blake3:2"), &["E0616"]),
            (package("b", &source("v2"), "blake3:1"), &["E0616", "E0616"]),
        ] {
            let mut lock = PackageLock::default();
            lock.set(locked);
            assert_eq!(PackageLock::read(Some(&lock.to_text())).unwrap(), lock);
            assert_eq!(codes(&lock, &manifest), expected);
        }
    }

    #[test]
    fn an_invalid_lock_or_version_is_rejected() {
        for text in [
            "version = 2",
            "package = 1",
            "version = 1\n[[package]]\nname = \"a\"",
            "[",
        ] {
            assert_eq!(
                PackageLock::read(Some(text)).unwrap_err().code,
                "E0616",
                "{text}"
            );
        }
    }
}
