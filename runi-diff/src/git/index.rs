//! Builds directories from the entries of the index.
//!
//! See the [index format](https://git-scm.com/docs/gitformat-index).

use super::dir::{DirReader, DirRef, GitDir, InvalidEntryName, TreeEntry, valid_name};
use super::error::GitError;
use super::odb::damaged;
use super::repository::GitRepository;
use super::walk::{TreeSnapshot, join};
use gix::index::entry::{Flags, Mode, Stage};
use runi_lang::workspace::files::FileRole;
use runi_lang::workspace::manifest;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
struct DirBuilder {
    files: BTreeMap<Box<str>, TreeEntry>,
    dirs: BTreeMap<Box<str>, DirBuilder>,
    /// Entries with invalid names.
    invalid: Vec<(InvalidEntryName, TreeEntry)>,
}

impl DirBuilder {
    fn add(&mut self, path: &[u8], entry: TreeEntry) {
        let mut dir = self;
        let mut parts = path.split(|byte| *byte == b'/').peekable();

        while let Some(part) = parts.next() {
            let is_last = parts.peek().is_none();
            match valid_name(part) {
                Ok(name) if is_last => {
                    dir.files.insert(name.into(), entry);
                    return;
                }
                Ok(name) => dir = dir.dirs.entry(name.into()).or_default(),
                Err(escaped) => {
                    dir.invalid.push((
                        escaped,
                        if is_last {
                            entry
                        } else {
                            TreeEntry::Dir(DirRef::Memory(Arc::default()))
                        },
                    ));
                    return;
                }
            }
        }
    }

    fn build(self) -> Result<GitDir, GitError> {
        let mut entries: Vec<(Box<str>, TreeEntry)> = self.files.into_iter().collect();
        for (name, dir) in self.dirs {
            entries.push((name, TreeEntry::Dir(DirRef::Memory(Arc::new(dir.build()?)))));
        }
        GitDir::new(entries, self.invalid)
    }
}

impl GitRepository {
    /// The index as a tree. An unmerged workspace file is an error. For other unmerged files, our
    /// version is used.
    pub(super) fn index_snapshot(&self, dirs: &DirReader) -> Result<TreeSnapshot, GitError> {
        let Some(index) = self.read_index()? else {
            return Ok(TreeSnapshot {
                top: None,
                prefix: self.prefix.clone(),
            });
        };

        let mut top = DirBuilder::default();
        let mut unmerged = Vec::new();
        for entry in index
            .entries()
            .iter()
            .filter(|entry| !entry.flags.contains(Flags::INTENT_TO_ADD))
        {
            let path = entry.path(&index);
            let stage = entry.stage();
            if stage != Stage::Unconflicted
                && let Some(path) = self.workspace_path(path)
                && (FileRole::of(path).is_some() || path == manifest::FILE)
            {
                unmerged.push(path.to_owned());
            }
            if !matches!(stage, Stage::Unconflicted | Stage::Ours) {
                continue;
            }

            let path: &[u8] = path;
            match entry.mode {
                Mode::FILE | Mode::FILE_EXECUTABLE => top.add(path, TreeEntry::File(entry.id)),
                Mode::SYMLINK => top.add(path, TreeEntry::Link),
                Mode::COMMIT => top.add(path, TreeEntry::Submodule),
                // A sparse index has one entry for a directory that is not checked out.
                Mode::DIR => top.add(
                    path.strip_suffix(b"/").unwrap_or(path),
                    TreeEntry::Dir(DirRef::Object(entry.id)),
                ),
                mode => {
                    return Err(GitError::Damaged {
                        reason: format!("an entry of the index has the mode {:o}", mode.bits()),
                    });
                }
            }
        }

        unmerged.dedup();
        if !unmerged.is_empty() {
            return Err(GitError::Unmerged { paths: unmerged });
        }

        let snapshot = TreeSnapshot {
            top: Some(DirRef::Memory(Arc::new(top.build()?))),
            prefix: self.prefix.clone(),
        };
        // Fail early if a sparse directory cannot be opened.
        snapshot.find(dirs, manifest::FILE)?;
        Ok(snapshot)
    }

    /// Only the directories that a sparse index stores as one entry. `None` if there are none.
    pub(super) fn sparse_snapshot(
        &self,
        index: &gix::index::File,
    ) -> Result<Option<TreeSnapshot>, GitError> {
        let mut sparse_dirs = index
            .entries()
            .iter()
            .filter(|entry| entry.mode == Mode::DIR)
            .peekable();
        if sparse_dirs.peek().is_none() {
            return Ok(None);
        }

        let mut top = DirBuilder::default();
        for entry in sparse_dirs {
            let path: &[u8] = entry.path(index);
            top.add(
                path.strip_suffix(b"/").unwrap_or(path),
                TreeEntry::Dir(DirRef::Object(entry.id)),
            );
        }

        Ok(Some(TreeSnapshot {
            top: Some(DirRef::Memory(Arc::new(top.build()?))),
            prefix: self.prefix.clone(),
        }))
    }

    /// Converts a repository path to a workspace path. `None` for files outside the workspace and
    /// invalid names.
    pub(super) fn workspace_path<'p>(&self, path: &'p [u8]) -> Option<&'p str> {
        let path = std::str::from_utf8(path).ok()?;
        if self.prefix.is_empty() {
            return Some(path);
        }
        path.strip_prefix(self.prefix.as_str())?.strip_prefix('/')
    }

    /// Converts a workspace path to a repository path.
    pub(super) fn repository_path(&self, path: &str) -> String {
        join(&self.prefix, path)
    }

    /// Git's options for comparing files with the index. Nanoseconds are always compared: at worst,
    /// an unchanged file is read.
    pub(super) fn stat_options(&self) -> Result<gix::index::entry::stat::Options, GitError> {
        let options = self
            .odb
            .with(|repo| repo.stat_options())
            .map_err(|error| damaged(&error))?;
        Ok(gix::index::entry::stat::Options {
            use_nsec: options.check_stat,
            ..options
        })
    }
}
