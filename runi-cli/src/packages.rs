//! Fetches packages, and copies them to the directory `packages` of the workspace.

use crate::artifact::{name, refuse, trust};
use crate::cli::Global;
use crate::error::CommandError;
use crate::files;
use crate::shell::{Shell, Tone};
use runi_diff::git::fetch;
use runi_lang::workspace::files::Scope;
use runi_lang::workspace::lock::{self, Lock, LockedPackage};
use runi_lang::workspace::manifest::{PACKAGES, PackageSource, Purpose};
use runi_lang::workspace::package::Package;
use runi_lang::workspace::{FileTree, Manifest, MemoryTree, WorkingCopy};
use runi_model::diagnostics::artifacts::PACKAGE_CHANGED;
use runi_model::scalar::Version;
use runi_sbom::{Artifact, Reference, Trust, verify};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// A package that is not written to the workspace yet.
pub(crate) struct Fetched {
    package: Package,
    pub(crate) locked: LockedPackage,
}

/// Fetches a package. With `revision`, exactly this one.
pub(crate) fn get(
    package: &str,
    source: &PackageSource,
    revision: Option<&str>,
    root: &Path,
    global: &Global,
    shell: &Shell,
) -> Result<Fetched, CommandError> {
    let (files, revision, signed) = match source {
        PackageSource::Git {
            address,
            reference,
            directory,
        } => {
            let temporary =
                tempfile::tempdir().map_err(CommandError::io("create", std::env::temp_dir()))?;
            let (repository, commit) = fetch(
                &absolute(address, root),
                revision.unwrap_or(reference),
                temporary.path(),
            )?;
            let tree = repository.tree(&commit)?;
            let tree = if directory.is_empty() {
                tree
            } else {
                tree.other_workspace(directory)
            };
            let files = Package::of(&tree)?;
            for skipped in tree.problems() {
                shell.status(
                    Tone::Warn,
                    "Skipped",
                    &format!("`{}`: {}", skipped.place.path, skipped.message),
                );
            }
            (files, commit.id.to_string(), false)
        }
        PackageSource::Artifact(text) => {
            let reference: Reference = text
                .parse()
                .map_err(|error| CommandError::usage(format!("`{text}`: {error}")))?;
            let mut reference = reference.relative_to(root);
            if let Some(revision) = revision {
                reference.which = runi_sbom::Which::Digest(
                    revision
                        .parse()
                        .map_err(|error| CommandError::usage(format!("`{revision}`: {error}")))?,
                );
            }
            let artifact = Artifact::open(&reference)?;
            artifact.check_contents()?;
            let signed = check_signatures(package, &artifact, global, shell)?;
            let tree: Box<dyn FileTree> = Box::new(MemoryTree::new(artifact.files()?));
            (Package::of(&*tree)?, artifact.digest().to_string(), signed)
        }
    };
    let locked = LockedPackage {
        name: package.to_owned(),
        source: source.to_string(),
        workspace: files.manifest.name.clone(),
        revision,
        version: files.manifest.version.map(|version| version.to_string()),
        license: files.manifest.license.clone(),
        content: files.content(),
        plugin_files: files.plugin_files.clone(),
        signed,
    };
    Ok(Fetched {
        package: files,
        locked,
    })
}

/// Refuses an artifact that does not fulfil the policy. Where no key is trusted, nobody signs yet, and the result is `false`.
fn check_signatures(
    package: &str,
    artifact: &Artifact,
    global: &Global,
    shell: &Shell,
) -> Result<bool, CommandError> {
    let trust = Trust {
        workspace: None,
        purpose: Purpose::Packages,
        ..trust(None, global)?
    };
    if trust.keys.is_empty() {
        shell.warn(&format!(
            "the package `{package}` ({}) is not verified, because this workspace trusts no keys",
            name(artifact)
        ));
        return Ok(false);
    }
    let verification = verify(artifact, &trust);
    if verification.passed() {
        return Ok(true);
    }
    refuse(&verification, shell);
    Err(CommandError::problems(format!("the package `{package}` is not verified"))
        .hint("trust the key of its publisher with `runi artifact keys trust NAME PUBLIC_KEY --signs packages`"))
}

/// Git runs in another directory, so a relative path has to become absolute.
fn absolute(address: &str, root: &Path) -> String {
    let is_remote = address
        .split('/')
        .next()
        .is_some_and(|first| first.contains(':'));
    if is_remote {
        address.to_owned()
    } else {
        root.join(address).to_string_lossy().into_owned()
    }
}

impl Fetched {
    /// The number of files.
    pub(crate) fn files(&self) -> usize {
        self.package.files.len()
    }

    /// What to write in `Runi.toml` for each plugin that it brings and the workspace does not use yet.
    pub(crate) fn unused_plugins<'a>(
        &'a self,
        manifest: &'a Manifest,
    ) -> impl Iterator<Item = String> {
        let brought = self
            .package
            .manifest
            .plugins
            .iter()
            .filter(|(_, own)| !own.path.starts_with(&format!("{PACKAGES}/")));
        let paths = brought.map(|(name, own)| {
            (
                name,
                format!("{PACKAGES}/{}/{}", self.locked.name, own.path),
            )
        });
        paths
            .filter(|(_, path)| manifest.plugins.values().all(|used| used.path != *path))
            .map(|(name, path)| format!("`path = \"{path}\"` under `[plugins.{name}]`"))
    }

    /// The files in the directory of the package that belong to it, before or after it is installed.
    fn replaced(
        &self,
        root: &Path,
        locked: Option<&LockedPackage>,
    ) -> Result<BTreeMap<String, Vec<u8>>, CommandError> {
        let (mut files, tree) = (
            sources(root, &self.locked.name)?,
            WorkingCopy::new(directory(root, &self.locked.name)?),
        );
        let of_plugins = locked
            .into_iter()
            .chain([&self.locked])
            .flat_map(|package| &package.plugin_files);
        files.extend(of_plugins.filter_map(|path| Some((path.clone(), tree.read(path).ok()?))));
        Ok(files)
    }

    /// Refuses to replace files that somebody has written or changed.
    pub(crate) fn check_directory(
        &self,
        root: &Path,
        locked: Option<&LockedPackage>,
    ) -> Result<(), CommandError> {
        let package = &self.locked.name;
        let found = self.replaced(root, locked)?;
        let content = lock::content_of(&found);
        let is_known = content == self.locked.content
            || locked.is_some_and(|locked| locked.content == content);
        match locked {
            _ if found.is_empty() || is_known || marker(root, package)?.exists() => Ok(()),
            Some(_) => Err(CommandError::problems(format!(
                "the files in `packages/{package}` were changed"
            ))
            .hint(format!(
                "copy what you need, delete `packages/{package}`, and run this again"
            ))),
            None => Err(CommandError::problems(format!(
                "`packages/{package}` has files that are not from this package"
            ))
            .hint("move them, or choose another name for the package")),
        }
    }

    /// Replaces the files of the package, then the lock. Other files in its directory stay.
    pub(crate) fn install(&self, root: &Path) -> Result<(), CommandError> {
        let marker = marker(root, &self.locked.name)?;
        files::write(&marker, "")?;
        let directory = directory(root, &self.locked.name)?;
        let mut lock = read_lock(root)?;
        for path in self
            .replaced(
                root,
                lock.packages
                    .iter()
                    .find(|old| old.name == self.locked.name),
            )?
            .into_keys()
            .filter(|path| !self.package.files.contains_key(path))
        {
            std::fs::remove_file(directory.join(&path))
                .map_err(CommandError::io("remove", directory.join(&path)))?;
        }
        for (path, bytes) in &self.package.files {
            let path = runi_state::path_without_links(&directory, path)
                .map_err(CommandError::io("use", directory.join(path)))?;
            runi_state::write_file(&path, bytes).map_err(CommandError::io("write", &path))?;
        }
        lock.set(self.locked.clone());
        files::write(&root.join(lock::FILE), &lock.to_text())?;
        std::fs::remove_file(&marker).map_err(CommandError::io("remove", &marker))
    }
}

/// While this file exists, a command replaces the files of a package, or it was killed while it did.
fn marker(root: &Path, package: &str) -> Result<PathBuf, CommandError> {
    Ok(runi_state::writable_path(
        root,
        &format!("packages/{package}"),
    )?)
}

/// The directory of a package. A link there could lead out of the workspace.
fn directory(root: &Path, package: &str) -> Result<PathBuf, CommandError> {
    let relative = format!("{PACKAGES}/{package}");
    runi_state::path_without_links(root, &relative).map_err(CommandError::io("use", &relative))
}

/// The contracts and features in the directory of a package.
fn sources(root: &Path, package: &str) -> Result<BTreeMap<String, Vec<u8>>, CommandError> {
    let directory = directory(root, package)?;
    let manifest = Manifest {
        contracts: vec![String::new()],
        features: vec![String::new()],
        herds: Vec::new(),
        ..Manifest::default()
    };
    let tree = WorkingCopy::new(&directory);
    if !directory.is_dir() {
        return Ok(BTreeMap::new());
    }
    let entries = tree
        .list(&Scope::of(&manifest))
        .map_err(CommandError::io("list", &directory))?;
    let read = |path: &str| {
        tree.read(path)
            .map_err(CommandError::io("read", directory.join(path)))
    };
    entries
        .iter()
        .map(|entry| Ok((entry.path.to_string(), read(&entry.path)?)))
        .collect()
}

/// Refuses what the same source should not give: another workspace, an older version, or other contents although it is fixed.
pub(crate) fn check_successor(
    old: &LockedPackage,
    new: &LockedPackage,
    source: &PackageSource,
) -> Result<(), CommandError> {
    let version = |package: &LockedPackage| {
        package
            .version
            .as_ref()
            .and_then(|text| text.parse::<Version>().ok())
    };
    let why = if old.source != new.source {
        return Ok(());
    } else if old.workspace != new.workspace {
        format!(
            "it was the workspace `{}`, and is now `{}`",
            old.workspace, new.workspace
        )
    } else if source.is_fixed() && old.content != new.content {
        "it has other contents now, although its version is fixed".to_owned()
    } else if version(new) < version(old) {
        format!(
            "it had the version {}, and now has {}",
            old.version.as_deref().unwrap_or("-"),
            new.version.as_deref().unwrap_or("-")
        )
    } else {
        return Ok(());
    };
    Err(CommandError::problems(format!("the package `{}` is not updated: {why}", old.name))
        .hint("ask its owner; if this is right, delete its entry in `Runi.lock` and its directory, and run this again")
        .explained(PACKAGE_CHANGED.id))
}

pub(crate) fn read_lock(root: &Path) -> Result<Lock, CommandError> {
    let path = root.join(lock::FILE);
    let text = if path.exists() {
        Some(files::read(&path)?)
    } else {
        None
    };
    Lock::read(text.as_deref()).map_err(|problem| {
        CommandError::problems(problem.message).hint(problem.help.unwrap_or_default())
    })
}
