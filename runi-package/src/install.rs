//! Vendors a fetched package into `packages/NAME` and pins it in `Runi.lock`.

use crate::{FetchedPackage, PackageError, UpdateMode};
use runi_lang::workspace::files::WorkspaceScope;
use runi_lang::workspace::lock::{self, LockedPackage, PackageLock};
use runi_lang::workspace::manifest::{PACKAGES, PackageSource};
use runi_lang::workspace::{FileTree, WorkingCopy, WorkspaceManifest};
use runi_model::scalar::SemanticVersion;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

impl FetchedPackage {
    /// The number of files.
    #[must_use]
    pub fn files(&self) -> usize {
        self.package.files.len()
    }

    /// The `Runi.toml` settings that would enable each bundled plugin that is not in use yet.
    pub fn unused_plugins<'a>(
        &'a self,
        manifest: &'a WorkspaceManifest,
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

    /// The files in the package's directory that belong to its old or new version.
    fn replaced(
        &self,
        root: &Path,
        locked: Option<&LockedPackage>,
    ) -> Result<BTreeMap<String, Vec<u8>>, PackageError> {
        let mut files = sources(root, &self.locked.name)?;
        let tree = WorkingCopy::new(directory(root, &self.locked.name)?);
        let of_plugins = locked
            .into_iter()
            .chain([&self.locked])
            .flat_map(|package| &package.plugin_files);
        files.extend(of_plugins.filter_map(|path| Some((path.clone(), tree.read(path).ok()?))));
        Ok(files)
    }

    /// Checks that installing would not overwrite local changes to the version in `locked`.
    ///
    /// # Errors
    /// [`PackageError::LocallyModified`] or [`PackageError::DirectoryOccupied`].
    pub fn check_directory(
        &self,
        root: &Path,
        locked: Option<&LockedPackage>,
    ) -> Result<(), PackageError> {
        let package = &self.locked.name;
        let found = self.replaced(root, locked)?;
        let content = lock::content_of(&found);
        let is_known = content == self.locked.content
            || locked.is_some_and(|locked| locked.content == content);
        match locked {
            _ if found.is_empty() || is_known || marker(root, package)?.exists() => Ok(()),
            Some(_) => Err(PackageError::LocallyModified {
                package: package.clone(),
            }),
            None => Err(PackageError::DirectoryOccupied {
                package: package.clone(),
            }),
        }
    }

    /// Checks that this package may replace the installed version.
    ///
    /// # Errors
    /// [`PackageError::SuspiciousUpdate`], or the errors of [`Self::check_directory`]. The latter
    /// do not apply to [`UpdateMode::Locked`], which exists to restore the vendored files.
    pub fn check_update(
        &self,
        root: &Path,
        source: &PackageSource,
        mode: UpdateMode,
    ) -> Result<(), PackageError> {
        if mode == UpdateMode::Latest {
            self.check_directory(root, self.previous.as_ref())?;
        }
        match &self.previous {
            Some(previous) => check_successor(previous, &self.locked, source),
            None => Ok(()),
        }
    }

    /// Replaces the vendored files, then updates `Runi.lock`. Unrelated files are kept, and an
    /// interrupted install can be repeated. The caller must serialize concurrent installs.
    ///
    /// # Errors
    /// If a file cannot be written, or its path contains a symbolic link.
    pub fn install(&self, root: &Path) -> Result<(), PackageError> {
        let marker = marker(root, &self.locked.name)?;
        write(&marker, "")?;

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
                .map_err(PackageError::io("remove", directory.join(&path)))?;
        }

        for (path, bytes) in &self.package.files {
            let path = runi_state::path_without_links(&directory, path)
                .map_err(PackageError::io("use", directory.join(path)))?;
            runi_state::write_file(&path, bytes).map_err(PackageError::io("write", &path))?;
        }

        lock.set(self.locked.clone());
        write(&root.join(lock::FILE), &lock.to_text())?;
        std::fs::remove_file(&marker).map_err(PackageError::io("remove", &marker))
    }
}

/// A marker file that exists during an install, and after an interrupted one.
fn marker(root: &Path, package: &str) -> Result<PathBuf, PackageError> {
    Ok(runi_state::writable_path(
        root,
        &format!("packages/{package}"),
    )?)
}

/// The directory of a package. Symbolic links are rejected, because they could escape the
/// workspace.
fn directory(root: &Path, package: &str) -> Result<PathBuf, PackageError> {
    let relative = format!("{PACKAGES}/{package}");
    runi_state::path_without_links(root, &relative).map_err(PackageError::io("use", &relative))
}

/// The contracts and features in the directory of a package.
fn sources(root: &Path, package: &str) -> Result<BTreeMap<String, Vec<u8>>, PackageError> {
    let directory = directory(root, package)?;
    let manifest = WorkspaceManifest {
        contracts: vec![String::new()],
        features: vec![String::new()],
        herds: Vec::new(),
        ..WorkspaceManifest::default()
    };
    let tree = WorkingCopy::new(&directory);
    if !directory.is_dir() {
        return Ok(BTreeMap::new());
    }
    let entries = tree
        .list(&WorkspaceScope::of(&manifest))
        .map_err(PackageError::io("list", &directory))?;
    let read = |path: &str| {
        tree.read(path)
            .map_err(PackageError::io("read", directory.join(path)))
    };
    entries
        .iter()
        .map(|entry| Ok((entry.path.to_string(), read(&entry.path)?)))
        .collect()
}

/// Rejects a different workspace, a downgrade, or new contents for a pinned version.
fn check_successor(
    old: &LockedPackage,
    new: &LockedPackage,
    source: &PackageSource,
) -> Result<(), PackageError> {
    let version = |package: &LockedPackage| {
        package
            .version
            .as_ref()
            .and_then(|text| text.parse::<SemanticVersion>().ok())
    };

    let why = if old.source != new.source {
        return Ok(());
    } else if old.workspace != new.workspace {
        format!(
            "it was the workspace `{}`, and is now `{}`",
            old.workspace, new.workspace
        )
    } else if source.is_pinned() && old.content != new.content {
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

    Err(PackageError::SuspiciousUpdate {
        package: old.name.clone(),
        reason: why,
    })
}

pub(crate) fn read_lock(root: &Path) -> Result<PackageLock, PackageError> {
    let path = root.join(lock::FILE);
    let text = if path.exists() {
        Some(std::fs::read_to_string(&path).map_err(PackageError::io("read", &path))?)
    } else {
        None
    };
    PackageLock::read(text.as_deref()).map_err(PackageError::InvalidLock)
}

fn write(path: &Path, text: &str) -> Result<(), PackageError> {
    runi_state::write_file(path, text.as_bytes()).map_err(PackageError::io("write", path))
}
