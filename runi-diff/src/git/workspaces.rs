//! Finds all workspaces of a repository, which are the directories with a `Runi.toml`.
//!
//! Only names are read, not contents. As in a workspace, hidden and ignored directories, links,
//! submodules, other repositories and invalid names are skipped.

use super::dir::{DirRef, DirSummary, MAX_ENTRIES};
use super::error::GitError;
use super::ignored::{self, ignore_file_ids};
use super::repository::GitRepository;
use super::tree::GitTree;
use super::walk::join;
use rayon::prelude::*;
use runi_lang::workspace::directory::{DirectoryFile, DirectoryListing, WorkspaceDirectory};
use runi_lang::workspace::files::{MAX_DEPTH, has_unsafe_characters};
use runi_lang::workspace::ignored::IgnoreRules;
use runi_lang::workspace::manifest;
use runi_model::lock;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// The workspaces found in a repository.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DiscoveredWorkspaces {
    /// Relative to the repository's root, with `/`. The root itself is an empty string.
    pub directories: BTreeSet<String>,
    /// Whether some directories were skipped because they cannot be read, are nested too deeply, or
    /// are too many.
    pub is_partial: bool,
}

impl GitTree {
    /// All workspaces of the repository in this commit or in the index.
    #[must_use]
    pub fn workspaces(&self) -> DiscoveredWorkspaces {
        let mut found = DiscoveredWorkspaces::default();
        let Some(top) = &self.snapshot.top else {
            return found;
        };

        let mut open: Vec<(DirRef, String, Option<Arc<IgnoreRules>>)> =
            vec![(top.clone(), String::new(), None)];
        let mut entries = 0_usize;
        while let Some((dir, path, parent_rules)) = open.pop() {
            // An unreadable directory, for example in a partial clone, hides only its own
            // workspaces.
            let Ok((rules, summary)) = self.summarize(&dir, &path, parent_rules.as_ref()) else {
                found.is_partial = true;
                continue;
            };

            entries = entries.saturating_add(summary.entries);
            if entries > MAX_ENTRIES {
                found.is_partial = true;
                break;
            }

            if summary.has_file && !rules.is_ignored(&join(&path, manifest::FILE), false) {
                found.directories.insert(path.clone());
            }
            if path.matches('/').count() >= MAX_DEPTH {
                found.is_partial |= !summary.dirs.is_empty();
                continue;
            }

            for (name, dir) in summary.dirs {
                let path = join(&path, &name);
                if !rules.is_ignored(&path, true) {
                    open.push((dir, path, Some(Arc::clone(&rules))));
                }
            }
        }

        found
    }

    fn summarize(
        &self,
        dir: &DirRef,
        path: &str,
        parent_rules: Option<&Arc<IgnoreRules>>,
    ) -> Result<(Arc<IgnoreRules>, DirSummary), GitError> {
        let rules = ignored::rules(
            parent_rules,
            &self.dirs,
            ignore_file_ids(&self.dirs, dir)?,
            path,
        )?;
        Ok((rules, self.dirs.summarize(dir, manifest::FILE)?))
    }
}

impl GitRepository {
    /// The root directory of the working copy. `None` in a bare repository.
    #[must_use]
    pub fn top(&self) -> Option<PathBuf> {
        let depth = self
            .prefix
            .split('/')
            .filter(|part| !part.is_empty())
            .count();
        self.root
            .as_deref()?
            .ancestors()
            .nth(depth)
            .map(Path::to_path_buf)
    }

    /// All workspaces of the working copy, including untracked ones. Empty for a bare repository.
    #[must_use]
    pub fn workspaces(&self) -> DiscoveredWorkspaces {
        let Some(Ok(top)) = self.top().map(|top| WorkspaceDirectory::open(&top)) else {
            return DiscoveredWorkspaces::default();
        };
        let search = WorkspaceDiscovery {
            found: Mutex::default(),
            entries: AtomicUsize::new(0),
            is_partial: AtomicBool::new(false),
        };
        search.directory(&top, "", 0);
        let directories = search
            .found
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner);
        DiscoveredWorkspaces {
            directories,
            is_partial: search.is_partial.into_inner(),
        }
    }
}

/// A search for workspaces on disk.
struct WorkspaceDiscovery {
    found: Mutex<BTreeSet<String>>,
    entries: AtomicUsize,
    is_partial: AtomicBool,
}

impl WorkspaceDiscovery {
    fn directory(&self, directory: &WorkspaceDirectory, path: &str, depth: usize) {
        let entries = |listing: &DirectoryListing| listing.files.len() + listing.directories.len();
        let listing = directory.read().ok().filter(|listing| {
            let is_small =
                self.entries.fetch_add(entries(listing), Ordering::Relaxed) <= MAX_ENTRIES;
            is_small && (depth < MAX_DEPTH || listing.directories.is_empty())
        });

        let Some(listing) = listing else {
            return self.is_partial.store(true, Ordering::Relaxed);
        };
        // A directory with its own `.git` is another repository.
        if depth > 0 && listing.has_git {
            return;
        }

        let is_manifest =
            |file: &&DirectoryFile| file.name == manifest::FILE && file.kind.is_file();
        if listing
            .files
            .iter()
            .find(is_manifest)
            .is_some_and(|file| !listing.is_ignored(file))
            && !has_unsafe_characters(path)
        {
            lock(&self.found).insert(path.to_owned());
        }

        listing
            .directories
            .par_iter()
            .for_each(|(name, below)| self.directory(below, &join(path, name), depth + 1));
    }
}
