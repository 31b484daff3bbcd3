//! Loads a package from a Git repository or an artifact into memory.

use crate::PackageError;
use crate::install::read_lock;
use runi_lang::workspace::lock::LockedPackage;
use runi_lang::workspace::manifest::PackageSource;
use runi_lang::workspace::package::PackageContents;
use runi_lang::workspace::{FileTree, MemoryTree};
use runi_model::diagnostic::Diagnostic;
use runi_sbom::{
    Artifact, ArtifactLocation, ArtifactReference, TrustPolicy, VersionSelector, verify,
};
use std::path::Path;

/// Which revision of a package to fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateMode {
    /// Whatever the source resolves to now.
    Latest,
    /// Exactly the revision and contents pinned in `Runi.lock`.
    Locked,
}

/// Fetches packages for one workspace.
#[derive(Debug)]
pub struct Fetcher<'a> {
    /// The workspace directory, against which relative sources are resolved.
    pub root: &'a Path,
    /// The keys and policy that artifacts must satisfy. `None` skips signature verification.
    pub trust: Option<TrustPolicy>,
    /// Whether to reject sources that need the network.
    pub offline: bool,
}

/// A package that has not been written to the workspace yet.
#[derive(Debug)]
pub struct FetchedPackage {
    pub(crate) package: PackageContents,
    /// The entry that installing it writes to `Runi.lock`.
    pub locked: LockedPackage,
    /// The entry that `Runi.lock` had when the package was fetched.
    pub previous: Option<LockedPackage>,
    /// Files that were left out, such as symbolic links.
    pub skipped: Vec<Diagnostic>,
}

/// The contents of a source at one revision.
struct SourceSnapshot {
    package: PackageContents,
    revision: String,
    signed: bool,
    skipped: Vec<Diagnostic>,
}

impl Fetcher<'_> {
    /// Fetches the package `name` without modifying the workspace.
    ///
    /// # Errors
    /// If the source cannot be read or fails verification. In [`UpdateMode::Locked`], also
    /// [`PackageError::NotLocked`] and [`PackageError::LockMismatch`].
    pub fn fetch(
        &self,
        name: &str,
        source: &PackageSource,
        mode: UpdateMode,
    ) -> Result<FetchedPackage, PackageError> {
        if self.offline && needs_network(source) {
            return Err(PackageError::Offline {
                package: name.to_owned(),
            });
        }

        let previous = read_lock(self.root)?
            .packages
            .into_iter()
            .find(|entry| entry.name == name);
        let pinned = match (mode, &previous) {
            (UpdateMode::Latest, _) => None,
            (UpdateMode::Locked, Some(entry)) if entry.source == source.to_string() => Some(entry),
            (UpdateMode::Locked, _) => {
                return Err(PackageError::NotLocked {
                    package: name.to_owned(),
                });
            }
        };

        let revision = pinned.map(|entry| entry.revision.as_str());
        let snapshot = match source {
            PackageSource::Git {
                address,
                reference,
                directory,
            } => self.fetch_git(address, revision.unwrap_or(reference), directory)?,
            PackageSource::Artifact(reference) => self.fetch_artifact(name, reference, revision)?,
        };

        let package = snapshot.package;
        let locked = LockedPackage {
            name: name.to_owned(),
            source: source.to_string(),
            workspace: package.manifest.name.clone(),
            revision: snapshot.revision,
            version: package.manifest.version.map(|version| version.to_string()),
            license: package.manifest.license.clone(),
            content: package.content(),
            plugin_files: package.plugin_files.clone(),
            signed: snapshot.signed,
        };

        if let Some(pinned) = pinned {
            // A package may gain a signature after it was locked, but must not lose one.
            let signed = pinned.signed && locked.signed;
            let actual = LockedPackage {
                signed,
                ..locked.clone()
            };
            if actual != *pinned {
                return Err(PackageError::LockMismatch {
                    package: name.to_owned(),
                });
            }
        }

        Ok(FetchedPackage {
            package,
            locked,
            previous,
            skipped: snapshot.skipped,
        })
    }

    fn fetch_git(
        &self,
        address: &str,
        revision: &str,
        directory: &str,
    ) -> Result<SourceSnapshot, PackageError> {
        // Git runs in a temporary directory, so a local path must be absolute.
        let address = if is_url(address) {
            address.to_owned()
        } else {
            self.root.join(address).to_string_lossy().into_owned()
        };
        let clone =
            tempfile::tempdir().map_err(PackageError::io("create", std::env::temp_dir()))?;
        let (repository, commit) = runi_diff::git::fetch(&address, revision, clone.path())?;

        let mut tree = repository.tree(&commit)?;
        if !directory.is_empty() {
            tree = tree.other_workspace(directory);
        }

        Ok(SourceSnapshot {
            package: PackageContents::of(&tree)?,
            revision: commit.id.to_string(),
            signed: false,
            skipped: tree.problems(),
        })
    }

    fn fetch_artifact(
        &self,
        name: &str,
        reference: &str,
        digest: Option<&str>,
    ) -> Result<SourceSnapshot, PackageError> {
        let mut reference = reference
            .parse::<ArtifactReference>()
            .map_err(PackageError::invalid_reference(reference))?
            .relative_to(self.root);
        if let Some(digest) = digest {
            reference.selector = VersionSelector::Digest(
                digest
                    .parse()
                    .map_err(PackageError::invalid_reference(digest))?,
            );
        }

        let artifact = Artifact::open(&reference)?;
        artifact.check_contents()?;
        if let Some(trust) = &self.trust {
            let verification = verify(&artifact, trust);
            if !verification.passed() {
                return Err(PackageError::NotVerified {
                    package: name.to_owned(),
                    verification: Box::new(verification),
                });
            }
        }

        Ok(SourceSnapshot {
            package: PackageContents::of(&MemoryTree::new(artifact.files()?))?,
            revision: artifact.digest().to_string(),
            signed: self.trust.is_some(),
            skipped: Vec::new(),
        })
    }
}

/// Whether a Git address is a URL or an scp-style `host:path`, as opposed to a local path.
fn is_url(address: &str) -> bool {
    address
        .split('/')
        .next()
        .is_some_and(|first| first.contains(':'))
}

fn needs_network(source: &PackageSource) -> bool {
    match source {
        PackageSource::Git { address, .. } => is_url(address) && !address.starts_with("file:"),
        PackageSource::Artifact(reference) => reference
            .parse::<ArtifactReference>()
            .is_ok_and(|reference| matches!(reference.location, ArtifactLocation::Registry { .. })),
    }
}
