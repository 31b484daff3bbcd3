//! Reads git history without a checkout: commits and the index as file trees, and the differences
//! between them.
//!
//! ```text
//! repository    finds the repository of a workspace and checks its owner
//! trust         rejects git files that are unbounded or belong to another working copy
//! revision      names → commits (`HEAD~3`, `v1.2.0`, `origin/main`), ranges, merge bases, the default branch
//! odb           objects by id, with size limits
//! tree_object   compares tree objects as bytes, and decodes only the entries that differ
//! dir           decoded directories of commits and of the index
//! index         builds such directories from the index
//! ignored       ignore files of such directories
//! walk          compares two trees down to the workspace files
//! tree          a commit or the index as a `workspace::FileTree`
//! changed       workspace files that differ between two sides
//! log           commits that changed a file or directory
//! tags          tags, and the versions in their names
//! codeowners    owners of files
//! workspaces    all workspaces of the repository
//! working_copy  blob ids of the files on disk, from the index's stat cache where possible
//! sparse        files that a sparse checkout leaves out
//! ```
//!
//! Except for [`fetch()`], this module never writes and starts no process. It never uses a path
//! from a commit as a path on disk, reads the working copy only inside workspaces, and does not
//! follow symbolic links or submodules.
//!
//! See the [git repository layout](https://git-scm.com/docs/gitrepository-layout).

mod changed;
mod codeowners;
mod dir;
mod error;
mod fetch;
mod ignored;
mod index;
mod log;
mod odb;
mod repository;
mod revision;
mod sparse;
mod tags;
mod tree;
mod tree_object;
mod trust;
mod walk;
mod working_copy;
mod workspaces;

pub use changed::{ChangedFile, GitSide};
pub use codeowners::CodeOwners;
pub use error::GitError;
pub use fetch::fetch;
pub use log::{CommitLog, LogEntry, LogSubject};
pub use odb::Oid;
pub use repository::{GitHead, GitRepository};
pub use revision::{DefaultBranch, GitCommit, RevisionRange};
pub use tags::{GitTag, TagVersion};
pub use tree::GitTree;
pub use walk::{SkipReason, SkippedEntry};
pub use workspaces::DiscoveredWorkspaces;
