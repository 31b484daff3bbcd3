//! Keeps relative paths in the workspace, which is the current directory. Its author may have put symbolic links into it.

use anyhow::{Result, ensure};
use std::io::Error;
use std::path::{Component, Path, PathBuf};

/// Whether a relative path starts with a name such as `.git`.
fn is_hidden(path: &Path) -> bool {
    path.iter().find(|part| *part != ".").is_some_and(|first| first.as_encoded_bytes().starts_with(b"."))
}

/// The absolute path without links. Its last parts need not exist.
pub(crate) fn resolve(path: impl AsRef<Path>) -> Result<PathBuf> {
    let (path, root) = (path.as_ref(), Path::new(".").canonicalize()?);
    let whole = root.join(path);
    let existing = whole.ancestors().find(|part| part.symlink_metadata().is_ok()).unwrap_or(&root);
    let mut real = existing.canonicalize()?;
    for part in whole.strip_prefix(existing)?.components() {
        ensure!(matches!(part, Component::Normal(_)), Error::other("its directory does not exist"));
        real.push(part);
    }
    if path.is_relative() {
        ensure!(real.starts_with(&root), Error::other("the path leads out of the current directory; use an absolute path"));
        ensure!(is_hidden(path) || !is_hidden(real.strip_prefix(&root)?), Error::other("a link must not lead to a hidden file"));
    }
    Ok(real)
}
