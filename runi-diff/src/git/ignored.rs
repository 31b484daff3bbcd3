//! Applies the ignore files of a commit, so that it has the same workspace files as a working copy.
//!
//! The compiler ignores a file that `.gitignore` covers, even if the file was committed.
//!
//! See the [gitignore pattern format](https://git-scm.com/docs/gitignore).

use super::dir::{DirReader, DirRef};
use super::error::GitError;
use runi_lang::workspace::ignored::{self, IgnoreRules};
use std::sync::Arc;

/// The blob ids of a directory's ignore files, in the order of [`ignored::FILES`].
pub(super) type IgnoreFileIds = [Option<gix::ObjectId>; 2];

pub(super) fn ignore_file_ids(dirs: &DirReader, dir: &DirRef) -> Result<IgnoreFileIds, GitError> {
    let [gitignore, ignore] = dirs.file_ids(dir, [".gitignore", ".ignore"])?;
    Ok([ignore, gitignore])
}

/// The rules for the directory `path` of the repository. `parent` is `None` at the root.
pub(super) fn rules(
    parent: Option<&Arc<IgnoreRules>>,
    dirs: &DirReader,
    ids: IgnoreFileIds,
    path: &str,
) -> Result<Arc<IgnoreRules>, GitError> {
    let mut files = [None, None];
    for (id, rules) in ids.iter().zip(&mut files) {
        let Some(id) = id else { continue };
        if dirs
            .odb
            .blob_size(*id)?
            .is_some_and(|size| size <= ignored::MAX_BYTES as u64)
        {
            *rules = Some(dirs.ignore_rules(path, *id)?);
        }
    }
    Ok(match parent {
        Some(parent) => parent.below(files),
        None => IgnoreRules::top(files, dirs.exclude_rules()),
    })
}
