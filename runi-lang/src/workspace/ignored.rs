//! Which files are ignored, in commits as on disk: hidden ones, and those in `.ignore` and
//! `.gitignore`. The closest directory takes precedence.
//!
//! See the [gitignore pattern format](https://git-scm.com/docs/gitignore).

use ignore::Match;
use ignore::gitignore::{Gitignore, GitignoreBuilder, Glob};
use std::sync::Arc;

/// The ignore files of a directory. The first one takes precedence.
pub const FILES: [&str; 2] = [".ignore", ".gitignore"];

/// The maximum size of an ignore file in bytes. Larger ones are skipped, because their patterns
/// would take too much time.
pub const MAX_BYTES: usize = 1 << 17;

/// The ignore rules of a directory and of its parents.
#[derive(Debug)]
pub struct IgnoreRules {
    parent: Option<Arc<IgnoreRules>>,
    /// The patterns in [`FILES`].
    files: [Option<Arc<Gitignore>>; 2],
    /// `.git/info/exclude`, set only at the repository root. It belongs to no commit, but it
    /// affects the working copy.
    exclude: Option<Arc<Gitignore>>,
}

impl IgnoreRules {
    /// The rules at the root of a repository.
    #[must_use]
    pub fn top(files: [Option<Arc<Gitignore>>; 2], exclude: Option<Arc<Gitignore>>) -> Arc<Self> {
        Arc::new(Self {
            parent: None,
            files,
            exclude,
        })
    }

    /// The rules of a subdirectory. Without ignore files, it shares the rules of its parent.
    #[must_use]
    pub fn below(self: &Arc<Self>, files: [Option<Arc<Gitignore>>; 2]) -> Arc<Self> {
        if files.iter().all(Option::is_none) {
            return Arc::clone(self);
        }
        Arc::new(Self {
            parent: Some(Arc::clone(self)),
            files,
            exclude: None,
        })
    }

    /// Whether an entry is ignored. `path` is relative to the repository root.
    #[must_use]
    pub fn is_ignored(&self, path: &str, is_dir: bool) -> bool {
        let is_hidden = path
            .rsplit('/')
            .next()
            .is_some_and(|name| name.starts_with('.'));
        let in_files = (0..self.files.len())
            .map(|file| self.match_files(file, path, is_dir))
            .find(|found| !found.is_none());
        match in_files.unwrap_or_else(|| self.match_exclude(path, is_dir)) {
            Match::None => is_hidden,
            found => found.is_ignore(),
        }
    }

    /// Matches one of [`FILES`] of this directory and its parents. The closest match decides.
    fn match_files(&self, file: usize, path: &str, is_dir: bool) -> Match<&Glob> {
        let found = self
            .files
            .get(file)
            .and_then(Option::as_deref)
            .map_or(Match::None, |rules| rules.matched(path, is_dir));
        match &self.parent {
            Some(parent) if found.is_none() => parent.match_files(file, path, is_dir),
            _ => found,
        }
    }

    fn match_exclude(&self, path: &str, is_dir: bool) -> Match<&Glob> {
        match (&self.exclude, &self.parent) {
            (Some(exclude), _) => exclude.matched(path, is_dir),
            (None, Some(parent)) => parent.match_exclude(path, is_dir),
            (None, None) => Match::None,
        }
    }
}

/// Parses an ignore file in the directory `dir` of the repository.
#[must_use]
pub fn parse(bytes: &[u8], dir: &str) -> Gitignore {
    let mut builder = GitignoreBuilder::new(dir);
    let text = String::from_utf8_lossy(bytes);
    for line in text.trim_start_matches('\u{feff}').lines() {
        // Like git, skip invalid patterns.
        let _ = builder.add_line(None, line);
    }
    builder.build().unwrap_or_else(|_| Gitignore::empty())
}
