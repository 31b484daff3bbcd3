//! Errors while reading a git repository and its history.

use crate::diagnostic::{Diagnostic, DiagnosticSpan};

codes! {
    NOT_A_REPOSITORY = "E0901", "not-a-repository", Error;
    REPOSITORY_NOT_OWNED = "E0902", "repository-not-owned", Error;
    /// The repository is bare, or its working copy is in another directory.
    NO_WORKING_COPY = "E0903", "no-working-copy", Error;
    /// The branch has no commits yet.
    UNBORN_BRANCH = "E0904", "unborn-branch", Error;
    UNKNOWN_REVISION = "E0905", "unknown-revision", Error;
    /// A shortened id matches more than one object.
    AMBIGUOUS_REVISION = "E0906", "ambiguous-revision", Error;
    NOT_A_COMMIT = "E0907", "not-a-commit", Error;
    /// A shallow clone does not reach far enough back.
    MISSING_HISTORY = "E0908", "missing-history", Error;
    /// Two commits have no common ancestor.
    UNRELATED_HISTORIES = "E0909", "unrelated-histories", Error;
    /// No base was given, and there is no default branch to compare with.
    NO_DEFAULT_BRANCH = "E0910", "no-default-branch", Error;
    /// A merge in progress left files with more than one version.
    UNMERGED_INDEX = "E0911", "unmerged-index", Error;
    /// An object is not in this clone.
    MISSING_OBJECT = "E0912", "missing-object", Error;
    DAMAGED_REPOSITORY = "E0913", "damaged-repository", Error;
    /// The repository's configuration, index or references cannot be read.
    UNREADABLE_REPOSITORY = "E0914", "unreadable-repository", Error;
    /// A package's git repository cannot be fetched.
    FETCH_FAILED = "E0928", "fetch-failed", Error;
    /// An entry that the compiler does not read, such as a symbolic link.
    REJECTED_ENTRY = "W0915", "rejected-entry", Warning;
}

/// Builds [`REJECTED_ENTRY`]. `path` is already escaped for display; `why` is a clause, such as
/// `it is a symbolic link`.
#[must_use]
pub fn rejected_entry(path: &str, why: &str) -> Diagnostic {
    Diagnostic::new(
        &REJECTED_ENTRY,
        DiagnosticSpan::file(path),
        format!("`{path}` is not read: {why}"),
    )
    .with_help("rename it, or commit its content to this repository as a regular file")
}
