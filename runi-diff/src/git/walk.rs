//! Compares two trees down to the workspace files that differ. Subtrees with the same id are never
//! opened.

use super::dir::{DirReader, DirRef, TreeEntry, WalkBudget};
use super::error::GitError;
use super::ignored::{IgnoreFileIds, ignore_file_ids, rules};
use super::tree_object::EntryDiff;
use runi_lang::workspace::files::{FileRole, WorkspaceScope};
use runi_lang::workspace::ignored::IgnoreRules;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::git::rejected_entry;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// An entry of a commit that is not read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SkippedEntry {
    /// Relative to the workspace, with escaped control characters.
    pub path: String,
    pub reason: SkipReason,
}

/// Why an entry is not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SkipReason {
    /// The name is `.`, `..` or `.git`, or contains invalid UTF-8, control characters, slashes or
    /// backslashes.
    Name,
    Link,
    Submodule,
}

impl SkippedEntry {
    #[must_use]
    pub fn diagnostic(&self) -> Diagnostic {
        let reason = match self.reason {
            SkipReason::Name => "its name is not valid on every operating system",
            SkipReason::Link => "it is a symbolic link, and links are not followed",
            SkipReason::Submodule => "it is a submodule, whose files belong to another repository",
        };
        rejected_entry(&self.path, reason)
    }
}

/// A tree of the whole repository, and the workspace's directory in it.
#[derive(Debug, Clone)]
pub(super) struct TreeSnapshot {
    /// The repository's root directory. `None` is an empty tree.
    pub(super) top: Option<DirRef>,
    /// The workspace's directory.
    pub(super) prefix: String,
}

/// Joins two paths. Either may be empty.
pub(super) fn join(dir: &str, name: &str) -> String {
    match (dir, name) {
        ("", name) => name.to_owned(),
        (dir, "") => dir.to_owned(),
        (dir, name) => format!("{dir}/{name}"),
    }
}

impl TreeSnapshot {
    pub(super) const EMPTY: Self = Self {
        top: None,
        prefix: String::new(),
    };

    /// The entry at a path of the workspace.
    pub(super) fn find(&self, dirs: &DirReader, path: &str) -> Result<Option<TreeEntry>, GitError> {
        match &self.top {
            Some(top) => dirs.find(top, &join(&self.prefix, path)),
            None => Ok(None),
        }
    }

    /// The blob id of a workspace file.
    pub(super) fn file(
        &self,
        dirs: &DirReader,
        path: &str,
    ) -> Result<Option<gix::ObjectId>, GitError> {
        Ok(self.find(dirs, path)?.and_then(|entry| entry.file_id()))
    }

    /// The entry at a path of the repository, with the ignore rules that apply there.
    fn find_with_rules(
        &self,
        dirs: &DirReader,
        path: &str,
    ) -> Result<Option<EntryWithRules>, GitError> {
        let Some(top) = &self.top else {
            return Ok(None);
        };

        let mut ignore_files = vec![ignore_file_ids(dirs, top)?];
        let mut inherited = rules(None, dirs, ignore_files[0], "")?;
        let mut entry = TreeEntry::Dir(top.clone());
        let mut current = String::new();
        for part in path.split('/').filter(|part| !part.is_empty()) {
            let TreeEntry::Dir(dir) = &entry else {
                return Ok(None);
            };
            let Some(next) = dirs.entry(dir, part)? else {
                return Ok(None);
            };

            current = join(&current, part);
            if let TreeEntry::Dir(dir) = &next {
                let ids = ignore_file_ids(dirs, dir)?;
                ignore_files.push(ids);
                inherited = rules(Some(&inherited), dirs, ids, &current)?;
            }
            entry = next;
        }

        Ok(Some(EntryWithRules {
            entry,
            rules: inherited,
            ignore_files,
        }))
    }
}

struct EntryWithRules {
    entry: TreeEntry,
    rules: Arc<IgnoreRules>,
    /// The ignore files of all directories on the path.
    ignore_files: Vec<IgnoreFileIds>,
}

/// A directory of one side, with the ignore rules that apply there.
#[derive(Clone)]
struct DirWithRules {
    dir: DirRef,
    rules: Arc<IgnoreRules>,
}

/// Called for each file that differs, with its path and its old and new blob id. The result decides
/// whether to continue.
pub(super) trait ChangeVisitor:
    FnMut(&str, FileRole, [Option<gix::ObjectId>; 2]) -> ControlFlow<()>
{
}

impl<F: FnMut(&str, FileRole, [Option<gix::ObjectId>; 2]) -> ControlFlow<()>> ChangeVisitor for F {}

/// A comparison of two snapshots. Each side has its own scope, because `Runi.toml` may differ.
pub(super) struct TreeDiffWalk<'w, F> {
    dirs: &'w DirReader,
    prefix: &'w str,
    scopes: [&'w WorkspaceScope; 2],
    /// Whether the scopes are equal, so that equal subtrees can be skipped.
    same_scope: bool,
    budget: WalkBudget,
    visit: F,
    is_stopped: bool,
    skipped: Vec<SkippedEntry>,
}

impl<'w, F: ChangeVisitor> TreeDiffWalk<'w, F> {
    /// Visits every workspace file that differs, except `Runi.toml`. Returns the entries of the new
    /// side that are not read.
    pub(super) fn run(
        dirs: &'w DirReader,
        sides: [&'w TreeSnapshot; 2],
        scopes: [&'w WorkspaceScope; 2],
        visit: F,
    ) -> Result<Vec<SkippedEntry>, GitError> {
        let prefix = sides
            .iter()
            .find(|side| side.top.is_some())
            .map_or("", |side| side.prefix.as_str());
        let same_scope = scopes[0] == scopes[1];
        if let [Some(old), Some(new)] = sides.map(|side| side.top.as_ref())
            && old.is_same(new)
            && same_scope
        {
            return Ok(Vec::new());
        }

        let mut walk = Self {
            dirs,
            prefix,
            scopes,
            same_scope,
            budget: WalkBudget::default(),
            visit,
            is_stopped: false,
            skipped: Vec::new(),
        };

        for root in roots(scopes) {
            walk.root(sides, root)?;
            if walk.is_stopped {
                break;
            }
        }

        walk.skipped.sort_unstable();
        walk.skipped.dedup();
        Ok(walk.skipped)
    }

    fn root(&mut self, [old, new]: [&TreeSnapshot; 2], root: &str) -> Result<(), GitError> {
        let path = join(self.prefix, root);
        let found = [
            old.find_with_rules(self.dirs, &path)?,
            new.find_with_rules(self.dirs, &path)?,
        ];
        let same_rules =
            matches!(&found, [Some(old), Some(new)] if old.ignore_files == new.ignore_files);

        let mut files = [None, None];
        let mut dirs = [None, None];
        for (side, found) in found.into_iter().enumerate() {
            let Some(EntryWithRules { entry, rules, .. }) = found else {
                continue;
            };
            match entry {
                // Paths in `Runi.toml` are never ignored.
                TreeEntry::File(id) => files[side] = Some(id),
                TreeEntry::Dir(dir) => dirs[side] = Some(DirWithRules { dir, rules }),
                TreeEntry::Link => self.skip(side, root, SkipReason::Link),
                TreeEntry::Submodule => self.skip(side, root, SkipReason::Submodule),
            }
        }

        self.file(root, files);
        self.dir(&dirs, same_rules, root, 0)
    }

    /// Records a skipped entry. Only entries of the new side are reported.
    fn skip(&mut self, side: usize, path: &str, reason: SkipReason) {
        if side == 1 {
            self.skipped.push(SkippedEntry {
                path: path.to_owned(),
                reason,
            });
        }
    }

    /// Visits a file if it belongs to the workspace and differs.
    fn file(&mut self, path: &str, [before, after]: [Option<gix::ObjectId>; 2]) {
        let [old_scope, new_scope] = self.scopes;
        let old_role = before.and_then(|_| old_scope.role(path));
        let new_role = after.and_then(|_| new_scope.role(path));
        let ids = [
            before.filter(|_| old_role.is_some()),
            after.filter(|_| new_role.is_some()),
        ];
        if let Some(role) = new_role.or(old_role)
            && ids[0] != ids[1]
        {
            self.is_stopped |= (self.visit)(path, role, ids).is_break();
        }
    }

    /// Compares two versions of a directory. `path` is relative to the workspace.
    fn dir(
        &mut self,
        sides: &[Option<DirWithRules>; 2],
        same_rules: bool,
        path: &str,
        depth: usize,
    ) -> Result<(), GitError> {
        let [old, new] = sides
            .each_ref()
            .map(|side| side.as_ref().map(|side| &side.dir));
        let can_skip_equal = same_rules && self.same_scope;
        if let (Some(old), Some(new)) = (old, new)
            && can_skip_equal
            && old.is_same(new)
        {
            return Ok(());
        }

        let differences = if can_skip_equal {
            self.dirs.diff([old, new])?
        } else {
            // Equal files may belong to the workspace on one side only, so each side is compared
            // with an empty directory.
            let mut differences = self.dirs.diff([old, None])?;
            differences.extend(self.dirs.diff([None, new])?);
            merge_by_name(differences)
        };
        self.budget.spend(differences.len(), depth)?;

        for EntryDiff { name, entries } in &differences {
            match name {
                Ok(name) => self.entry(sides, same_rules, &join(path, name), entries, depth)?,
                Err(name) => self.invalid_name(&join(path, &name.escaped), entries),
            }
            if self.is_stopped {
                break;
            }
        }

        Ok(())
    }

    /// Reports an entry with an invalid name if it could be a workspace file.
    fn invalid_name(&mut self, path: &str, [_, new]: &[Option<TreeEntry>; 2]) {
        let is_other_file = matches!(new, Some(TreeEntry::File(_) | TreeEntry::Link))
            && FileRole::of(path).is_none();
        if new.is_some() && !is_other_file {
            self.skip(1, path, SkipReason::Name);
        }
    }

    fn entry(
        &mut self,
        parents: &[Option<DirWithRules>; 2],
        same_rules: bool,
        path: &str,
        entries: &[Option<TreeEntry>; 2],
        depth: usize,
    ) -> Result<(), GitError> {
        let full_path = join(self.prefix, path);
        let mut files = [None, None];
        let mut dirs = [None, None];
        let mut ignore_files = [IgnoreFileIds::default(); 2];

        for (side, (parent, entry)) in parents.iter().zip(entries).enumerate() {
            let (Some(parent), Some(entry)) = (parent, entry) else {
                continue;
            };
            match entry {
                // Ignore patterns are checked last, because most files of a repository do not
                // belong to the workspace anyway.
                TreeEntry::File(id)
                    if FileRole::of(path).is_some()
                        && !parent.rules.is_ignored(&full_path, false) =>
                {
                    files[side] = Some(*id)
                }
                TreeEntry::Dir(dir) if !parent.rules.is_ignored(&full_path, true) => {
                    let ids = ignore_file_ids(self.dirs, dir)?;
                    let rules = rules(Some(&parent.rules), self.dirs, ids, &full_path)?;
                    ignore_files[side] = ids;
                    dirs[side] = Some(DirWithRules {
                        dir: dir.clone(),
                        rules,
                    });
                }
                TreeEntry::Link if FileRole::of(path).is_some() => {
                    self.skip(side, path, SkipReason::Link)
                }
                TreeEntry::Submodule => self.skip(side, path, SkipReason::Submodule),
                TreeEntry::File(_) | TreeEntry::Dir(_) | TreeEntry::Link => {}
            }
        }

        self.file(path, files);
        if self.is_stopped || dirs.iter().all(Option::is_none) {
            return Ok(());
        }
        let same_rules =
            same_rules && dirs.iter().all(Option::is_some) && ignore_files[0] == ignore_files[1];
        self.dir(&dirs, same_rules, path, depth + 1)
    }
}

/// Merges entries of the same name from both sides.
fn merge_by_name(differences: Vec<EntryDiff>) -> Vec<EntryDiff> {
    let mut merged: BTreeMap<Box<str>, [Option<TreeEntry>; 2]> = BTreeMap::new();
    let mut invalid = Vec::new();
    for EntryDiff {
        name,
        entries: [old, new],
    } in differences
    {
        match name {
            Ok(name) => {
                let [merged_old, merged_new] = merged.entry(name).or_default();
                *merged_old = old.or(merged_old.take());
                *merged_new = new.or(merged_new.take());
            }
            Err(escaped) => invalid.push(EntryDiff {
                name: Err(escaped),
                entries: [old, new],
            }),
        }
    }

    merged
        .into_iter()
        .map(|(name, entries)| EntryDiff {
            name: Ok(name),
            entries,
        })
        .chain(invalid)
        .collect()
}

/// The root directories of both scopes, without nested ones.
fn roots(scopes: [&WorkspaceScope; 2]) -> Vec<&str> {
    let mut all: Vec<&str> = scopes.iter().flat_map(|scope| scope.roots()).collect();
    all.sort_unstable();
    all.dedup();
    let is_inside = |root: &str, other: &str| {
        root != other
            && (other.is_empty()
                || root
                    .strip_prefix(other)
                    .is_some_and(|rest| rest.starts_with('/')))
    };
    all.iter()
        .copied()
        .filter(|root| !all.iter().any(|other| is_inside(root, other)))
        .collect()
}
