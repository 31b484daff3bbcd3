//! Finds the packages of `Runi.toml` among the workspaces of the repository, and names the
//! workspaces.

use super::workspace::SearchedWorkspace;
use crate::git::GitRepository;
use runi_lang::workspace::manifest::{PackageSource, WorkspaceManifest};
use runi_model::path::normalized;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The packages of a manifest that are workspaces of this repository: their names by directory.
pub(super) fn find(
    manifest: &WorkspaceManifest,
    repository: &GitRepository,
    workspaces: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for (name, package) in &manifest.packages {
        // An artifact is not a part of the repository, even if it is a directory in it.
        let PackageSource::Git {
            address,
            directory: inside,
            ..
        } = package
        else {
            continue;
        };
        let directory = local_path(address)
            .and_then(|path| repository_directory(&path.join(inside), repository));
        if let Some(directory) = directory
            .filter(|directory| workspaces.contains(directory) || directory == repository.prefix())
        {
            names.entry(directory).or_insert_with(|| name.clone());
        }
    }

    names
}

/// The path in a git address, if the address is local.
fn local_path(address: &str) -> Option<PathBuf> {
    if let Some(path) = address.strip_prefix("file://") {
        let path = path.strip_prefix("localhost").unwrap_or(path);
        return path.starts_with('/').then(|| PathBuf::from(path));
    }
    // As in git, an address with a colon before the first slash is `host:path`.
    let is_remote = address
        .split('/')
        .next()
        .is_some_and(|first| first.contains(':'));
    (!is_remote && !address.is_empty()).then(|| PathBuf::from(address))
}

/// Converts a path relative to the workspace to a directory of the repository. `None` if it is
/// outside the repository.
fn repository_directory(path: &Path, repository: &GitRepository) -> Option<String> {
    let top = repository.top()?;
    let absolute = normalized(&top.join(repository.prefix()).join(path));
    // A directory that only another version has cannot be canonicalized.
    let mut canonical = absolute.canonicalize().unwrap_or(absolute);
    if canonical.file_name().is_some_and(|name| name == ".git") {
        canonical.pop();
    }
    let inside = canonical.strip_prefix(&top).ok()?;
    let parts: Option<Vec<&str>> = inside
        .components()
        .map(|part| part.as_os_str().to_str())
        .collect();
    Some(parts?.join("/"))
}

/// Gives each workspace its package's name, and makes the names unique.
pub(super) fn set_names(workspaces: &mut [SearchedWorkspace], packages: &BTreeMap<String, String>) {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for workspace in workspaces.iter_mut() {
        if let Some(name) = packages.get(&workspace.directory) {
            workspace.name.clone_from(name);
        }
        *counts.entry(workspace.name.clone()).or_default() += 1;
    }
    for workspace in workspaces
        .iter_mut()
        .filter(|workspace| counts.get(&workspace.name).is_some_and(|count| *count > 1))
    {
        let target = if workspace.directory.is_empty() {
            "the repository root"
        } else {
            &workspace.directory
        };
        workspace.name = format!("{} in {target}", workspace.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_without_a_host_are_paths() {
        for (address, path) in [
            ("file:///srv/repo.git", Some("/srv/repo.git")),
            ("file://localhost/srv/repo", Some("/srv/repo")),
            ("file://host/srv/repo", None),
            ("../markets", Some("../markets")),
            ("/srv/a:b", Some("/srv/a:b")),
            ("https://example.com/x.git", None),
            ("git@example.com:x/y.git", None),
            ("", None),
        ] {
            assert_eq!(local_path(address), path.map(PathBuf::from), "{address}");
        }
        assert_eq!(normalized(Path::new("/a/./b/../../c")), PathBuf::from("/c"));
    }
}
