//! Glob patterns of paths. `*` and `?` do not match `/`.

use globset::{GlobBuilder, GlobSet};
use std::path::Path;

const SPECIAL: [char; 4] = ['*', '?', '[', '{'];

/// Whether a path or name contains glob characters.
#[must_use]
pub fn is_glob(text: &str) -> bool {
    text.contains(SPECIAL)
}

/// The maximum length of a path in bytes, as on most systems. Longer patterns would only take time.
pub const MAX_PATH: usize = 4096;

/// Compiles a path pattern. Returns `None` if it is invalid, too long or too deeply nested.
#[must_use]
pub fn matcher(pattern: &str) -> Option<GlobSet> {
    compile(pattern, GlobBuilder::new(pattern).literal_separator(true))
}

/// Like [`matcher`], with custom syntax options. Returns a set, because a single-glob matcher
/// panics on deeply nested patterns.
#[must_use]
pub fn compile(pattern: &str, syntax: &GlobBuilder<'_>) -> Option<GlobSet> {
    let glob = syntax.build().ok().filter(|_| pattern.len() <= MAX_PATH)?;
    GlobSet::builder().add(glob).build().ok()
}

/// Whether `pattern` may match a path below `directory`, which is relative to the same base. `true`
/// if that cannot be decided, as for alternatives that contain a `/`.
#[must_use]
pub fn may_match_below(pattern: &str, directory: &Path) -> bool {
    if directory.as_os_str().is_empty() {
        return true;
    }

    let recursive = Some(pattern).filter(|pattern| pattern.ends_with("**"));
    parents(pattern)
        .chain(recursive)
        .any(|prefix| matcher(prefix).is_none_or(|prefix| prefix.is_match(directory)))
}

/// The text before the first special character. Every matching path begins with it.
#[must_use]
pub fn literal_prefix(pattern: &str) -> &str {
    pattern.split(SPECIAL).next().unwrap_or(pattern)
}

/// The directories that contain a path, from the outside in: `a` and `a/b` for `a/b/c`.
pub fn parents(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/')
        .filter_map(|(end, _)| path.get(..end))
}

/// The directory above the Hive partitions of a file: `out` for `out/day=1/part.parquet`.
#[must_use]
pub fn partitioned_directory(file: &str) -> Option<&str> {
    let is_partition = |path: &&str| path.rsplit('/').next().is_some_and(|it| it.contains('='));

    let mut directories = parents(file).rev();
    directories.next().filter(is_partition)?;
    directories.find(|path| !is_partition(path))
}

/// Removes `./` at the beginning and `/` at the end, so that different spellings of a path are
/// equal.
#[must_use]
pub fn trim_path(path: &str) -> &str {
    path.strip_prefix("./")
        .unwrap_or(path)
        .trim_end_matches('/')
}
