//! Lists the commits that changed a set of files, newest first.
//!
//! See the [rules of history
//! simplification](https://git-scm.com/docs/git-log#_history_simplification).

use super::dir::{DirReader, DirRef, TreeEntry};
use super::error::GitError;
use super::odb::{Oid, unreadable};
use super::repository::GitRepository;
use super::revision::GitCommit;
use super::walk::{TreeDiffWalk, TreeSnapshot};
use runi_lang::workspace::files::WorkspaceScope;
use runi_lang::workspace::manifest;
use rustc_hash::{FxHashMap, FxHashSet};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The files whose history is listed.
#[derive(Debug, Clone)]
pub enum LogSubject {
    /// All workspace files and `Runi.toml`.
    Workspace(WorkspaceScope),
    /// Files or directories, relative to the workspace.
    Paths(Vec<String>),
}

/// A commit that changed the subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    pub commit: GitCommit,
    /// Whether a shallow clone ends here. Files that this commit seems to add may be older.
    pub is_shallow_boundary: bool,
}

/// A lazy iterator over the history of a subject.
///
/// It lists the same commits as `git log -- PATH`: if a merge took the subject unchanged from one
/// parent, only that parent is followed. A merge is listed if its version differs from those of all
/// parents. Commits are sorted by time. Trees are compared by id, so commits that did not change
/// the subject are cheap.
#[derive(Debug)]
pub struct CommitLog {
    repository: GitRepository,
    dirs: DirReader,
    subject: LogSubject,
    /// The last commit is the next one: the newest, and among those of the same second, the one
    /// queued first.
    queue: BTreeMap<(i64, Reverse<usize>), GitCommit>,
    /// All commits that were ever in the queue.
    queued: FxHashSet<Oid>,
    /// The entries at the subject's paths, by tree.
    states: FxHashMap<gix::ObjectId, Arc<[Option<PathState>]>>,
    /// The last commits of a shallow clone.
    shallow_boundaries: FxHashSet<Oid>,
    /// The directories of the subject, relative to the repository.
    directories: Vec<String>,
    is_prefetching: bool,
}

/// The number of commits to prefetch.
const PREFETCHED_COMMITS: usize = 64;

/// The number of pack cache misses per commit above which older trees are prefetched.
const LONG_CHAIN: u64 = 6;

/// The entry at a path. Equal values mean that nothing below the path differs.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PathState {
    File(gix::ObjectId),
    Dir(gix::ObjectId),
    /// A link or a submodule, whose contents do not belong to the workspace.
    Other,
}

impl GitRepository {
    /// The history of a subject, starting at `from`.
    ///
    /// # Errors
    /// If the repository's list of shallow commits cannot be read.
    pub fn log(&self, from: &GitCommit, subject: LogSubject) -> Result<CommitLog, GitError> {
        let shallow_boundaries = self
            .odb
            .with(|repo| repo.shallow_commits())
            .map_err(|error| unreadable(&error))?;

        let parent = |path: &String| {
            self.repository_path(path)
                .rsplit_once('/')
                .map_or_else(String::new, |(dir, _)| dir.to_owned())
        };
        let directories = match &subject {
            LogSubject::Workspace(scope) => scope
                .roots()
                .into_iter()
                .map(|root| self.repository_path(root))
                .collect(),
            LogSubject::Paths(paths) => paths.iter().map(parent).collect(),
        };

        let mut log = CommitLog {
            repository: self.clone(),
            dirs: DirReader::new(Arc::clone(&self.odb)),
            subject,
            queue: BTreeMap::new(),
            queued: FxHashSet::default(),
            states: FxHashMap::default(),
            shallow_boundaries: shallow_boundaries
                .iter()
                .flat_map(|ids| ids.iter().copied().map(Oid))
                .collect(),
            directories,
            is_prefetching: true,
        };
        log.push(from.clone());
        Ok(log)
    }
}

impl CommitLog {
    fn push(&mut self, commit: GitCommit) {
        if self.queued.insert(commit.id) {
            self.queue
                .insert((commit.seconds, Reverse(self.queued.len())), commit);
        }
    }

    /// Processes one commit. Returns an entry if the commit changed the subject.
    fn step(&mut self, commit: GitCommit) -> Result<Option<LogEntry>, GitError> {
        let is_shallow_boundary = self.shallow_boundaries.contains(&commit.id);
        let mut parents = Vec::new();
        for id in commit.parents.iter().filter(|_| !is_shallow_boundary) {
            let parent = self.repository.commit(*id)?;
            if self.is_same(Some(parent.tree), commit.tree)? {
                self.push(parent);
                return Ok(None);
            }
            parents.push(parent);
        }
        if parents.is_empty() && self.is_same(None, commit.tree)? {
            return Ok(None);
        }
        for parent in parents {
            self.push(parent);
        }
        Ok(Some(LogEntry {
            commit,
            is_shallow_boundary,
        }))
    }

    /// Like [`Self::step`], but prefetches older commits after many cache misses.
    ///
    /// Packs store versions of a directory as delta chains. If the newest version is at the end of
    /// the chain, reading backwards in time rebuilds each version from the start of the chain.
    /// Reading forwards needs only one delta per version.
    fn step_with_prefetch(&mut self, commit: GitCommit) -> Result<Option<LogEntry>, GitError> {
        let parent = commit
            .parents
            .first()
            .copied()
            .filter(|_| !self.shallow_boundaries.contains(&commit.id));
        let misses_before = self.dirs.odb.cache_misses();
        let entry = self.step(commit)?;
        if let Some(parent) = parent
            && self.is_prefetching
            && self.dirs.odb.cache_misses() - misses_before > LONG_CHAIN
        {
            self.prefetch(parent);
        }
        Ok(entry)
    }

    /// Reads the directories of older commits into the cache, oldest first. Errors are ignored
    /// here, because a later read reports them.
    fn prefetch(&mut self, from: Oid) {
        let mut trees = Vec::with_capacity(PREFETCHED_COMMITS);
        let mut next = Some(from);
        while let Some(Ok(commit)) = next.map(|id| self.repository.commit(id)) {
            trees.push(commit.tree);
            let has_parents =
                trees.len() < PREFETCHED_COMMITS && !self.shallow_boundaries.contains(&commit.id);
            next = commit.parents.first().copied().filter(|_| has_parents);
        }
        let misses_before = self.dirs.odb.cache_misses();
        for tree in trees.iter().rev() {
            for path in &self.directories {
                let _ = self.prefetch_dir(DirRef::Object(*tree), path);
            }
        }
        // Stop prefetching if this direction is slow too.
        self.is_prefetching =
            self.dirs.odb.cache_misses() - misses_before < LONG_CHAIN * PREFETCHED_COMMITS as u64;
    }

    fn prefetch_dir(&self, mut dir: DirRef, path: &str) -> Result<(), GitError> {
        for part in path.split('/').filter(|part| !part.is_empty()) {
            match self.dirs.entry(&dir, part)? {
                Some(TreeEntry::Dir(child)) => dir = child,
                _ => return Ok(()),
            }
        }
        self.dirs.prefetch(&dir)
    }

    /// Whether the subject is the same in two trees. `None` counts as an empty tree.
    fn is_same(
        &mut self,
        before: Option<gix::ObjectId>,
        after: gix::ObjectId,
    ) -> Result<bool, GitError> {
        if before == Some(after) {
            return Ok(true);
        }
        let LogSubject::Workspace(scope) = &self.subject else {
            let new = self.path_states(after)?;
            return match before {
                Some(before) => Ok(*self.path_states(before)? == *new),
                None => Ok(new.iter().all(Option::is_none)),
            };
        };

        let snapshot = |tree: Option<gix::ObjectId>| TreeSnapshot {
            top: tree.map(DirRef::Object),
            prefix: self.repository.prefix.clone(),
        };
        let (before, after) = (snapshot(before), snapshot(Some(after)));
        let manifest = |snapshot: &TreeSnapshot| {
            snapshot
                .top
                .as_ref()
                .map_or(Ok(None), |top| self.path_state(top, manifest::FILE))
        };
        if manifest(&before)? != manifest(&after)? {
            return Ok(false);
        }

        let mut is_same = true;
        let visit = |_: &str, _, _: [Option<gix::ObjectId>; 2]| {
            is_same = false;
            ControlFlow::Break(())
        };
        TreeDiffWalk::run(&self.dirs, [&before, &after], [scope, scope], visit)?;
        Ok(is_same)
    }

    /// The entries at the paths of the subject.
    fn path_states(&mut self, tree: gix::ObjectId) -> Result<Arc<[Option<PathState>]>, GitError> {
        if let Some(states) = self.states.get(&tree) {
            return Ok(Arc::clone(states));
        }
        let LogSubject::Paths(paths) = &self.subject else {
            return Ok(Arc::from([]));
        };
        let top = DirRef::Object(tree);
        let states: Arc<[Option<PathState>]> = paths
            .iter()
            .map(|path| self.path_state(&top, path))
            .collect::<Result<_, _>>()?;
        self.states.insert(tree, Arc::clone(&states));
        Ok(states)
    }

    /// The entry at a path of the workspace.
    fn path_state(&self, top: &DirRef, path: &str) -> Result<Option<PathState>, GitError> {
        let path = self.repository.repository_path(path);
        let mut dir = top.clone();
        let mut parts = path
            .split('/')
            .filter(|part| !part.is_empty() && *part != ".")
            .peekable();
        while let Some(part) = parts.next() {
            match self.dirs.entry(&dir, part)? {
                Some(TreeEntry::Dir(child)) => dir = child,
                Some(_) | None if parts.peek().is_some() => return Ok(None),
                Some(TreeEntry::File(id)) => return Ok(Some(PathState::File(id))),
                Some(TreeEntry::Link | TreeEntry::Submodule) => return Ok(Some(PathState::Other)),
                None => return Ok(None),
            }
        }
        Ok(match dir {
            DirRef::Object(id) => Some(PathState::Dir(id)),
            DirRef::Memory(_) => None,
        })
    }
}

impl Iterator for CommitLog {
    type Item = Result<LogEntry, GitError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let (_, commit) = self.queue.pop_last()?;
            match self.step_with_prefetch(commit) {
                Ok(None) => {}
                Ok(Some(entry)) => return Some(Ok(entry)),
                Err(error) => {
                    // Stop here, because the remaining commits would look like a complete history.
                    self.queue.clear();
                    return Some(Err(error));
                }
            }
        }
    }
}
