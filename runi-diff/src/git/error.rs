//! Errors from git repositories, with help texts.

use runi_model::diagnostic::{Diagnostic, DiagnosticCode, DiagnosticSpan};
use runi_model::diagnostics::git as codes;
use std::io;
use std::path::PathBuf;

/// An error from reading or fetching a git repository.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GitError {
    #[error("`{}` is not inside a git repository", .path.display())]
    NotARepository { path: PathBuf },
    /// The repository belongs to another user, so its configuration must not be trusted.
    #[error("the git repository `{}` belongs to another user", .path.display())]
    NotOwned { path: PathBuf },
    /// The workspace is in a bare repository or inside `.git`.
    #[error("the git repository `{}` has no working copy here", .path.display())]
    NoWorkingCopy { path: PathBuf },
    /// A `.git` file or symlink points to a repository that does not link back to this working
    /// copy.
    #[error("the git repository `{}` does not belong to `{}`", .path.display(), .working_copy.display())]
    NotLinked {
        path: PathBuf,
        working_copy: PathBuf,
    },
    #[error("the branch `{branch}` has no commits yet")]
    Unborn { branch: String },
    #[error("unknown revision `{revision}`")]
    UnknownRevision {
        revision: String,
        similar: Vec<String>,
        /// Whether the clone is shallow, so the revision may exist in the remote.
        is_shallow: bool,
    },
    #[error("the short id `{revision}` is ambiguous")]
    AmbiguousRevision {
        revision: String,
        candidates: Vec<String>,
    },
    #[error("`{name}` is both a tag and a branch")]
    TagAndBranch { name: String, branch: String },
    #[error("`{revision}` is {found}, not a commit")]
    NotACommit {
        revision: String,
        /// The kind of the object, with an article.
        found: String,
    },
    #[error("this clone is shallow and does not contain {what}")]
    MissingHistory {
        /// The missing history, as a noun phrase.
        what: String,
    },
    #[error("{one} and {other} have no common ancestor")]
    UnrelatedHistories {
        /// Short commit id.
        one: String,
        /// Short commit id.
        other: String,
    },
    #[error("this repository has no default branch to compare with")]
    NoDefaultBranch {
        /// The remote that may have the default branch.
        remote: Option<String>,
    },
    /// The index contains conflicts of a merge, rebase or cherry-pick.
    #[error(
        "{} in the index {} unmerged: {}",
        file_count(.paths.len()),
        if .paths.len() == 1 { "is" } else { "are" },
        first_five(.paths)
    )]
    Unmerged { paths: Vec<String> },
    #[error("the object {id} is not in this clone")]
    MissingObject {
        id: String,
        /// Whether the clone was made with `--filter`, so that git fetches objects on demand.
        is_partial_clone: bool,
    },
    /// The repository contains invalid or excessively large data.
    #[error("the git repository is damaged: {reason}")]
    Damaged { reason: String },
    /// Git's own files cannot be read, or have an unsupported format.
    #[error("the git repository cannot be read: {reason}")]
    Unreadable { reason: String },
    /// Another repository could not be fetched.
    #[error("`{address}` cannot be fetched: {reason}")]
    FetchFailed { address: String, reason: String },
}

fn file_count(files: usize) -> String {
    if files == 1 {
        "one file".to_owned()
    } else {
        format!("{files} files")
    }
}

fn first_five(names: &[String]) -> String {
    let mut items: Vec<String> = names
        .iter()
        .take(5)
        .map(|name| format!("`{name}`"))
        .collect();
    if names.len() > items.len() {
        items.push(format!("{} more", names.len() - items.len()));
    }
    items.join(", ")
}

const SHALLOW_CLONE_HELP: &str = "run `git fetch --unshallow` or `git fetch --deepen=200`; in \
     GitHub Actions, set `fetch-depth: 0` for `actions/checkout`";

impl GitError {
    #[must_use]
    pub fn code(&self) -> &'static DiagnosticCode {
        match self {
            Self::NotARepository { .. } => &codes::NOT_A_REPOSITORY,
            Self::NotOwned { .. } => &codes::REPOSITORY_NOT_OWNED,
            Self::NoWorkingCopy { .. } | Self::NotLinked { .. } => &codes::NO_WORKING_COPY,
            Self::Unborn { .. } => &codes::UNBORN_BRANCH,
            Self::UnknownRevision { .. } => &codes::UNKNOWN_REVISION,
            Self::AmbiguousRevision { .. } | Self::TagAndBranch { .. } => {
                &codes::AMBIGUOUS_REVISION
            }
            Self::NotACommit { .. } => &codes::NOT_A_COMMIT,
            Self::MissingHistory { .. } => &codes::MISSING_HISTORY,
            Self::UnrelatedHistories { .. } => &codes::UNRELATED_HISTORIES,
            Self::NoDefaultBranch { .. } => &codes::NO_DEFAULT_BRANCH,
            Self::Unmerged { .. } => &codes::UNMERGED_INDEX,
            Self::MissingObject { .. } => &codes::MISSING_OBJECT,
            Self::Damaged { .. } => &codes::DAMAGED_REPOSITORY,
            Self::Unreadable { .. } => &codes::UNREADABLE_REPOSITORY,
            Self::FetchFailed { .. } => &codes::FETCH_FAILED,
        }
    }

    #[must_use]
    pub fn help(&self) -> String {
        match self {
            Self::NotARepository { .. } => {
                "run `git init` and commit the workspace, or compare two directories".to_owned()
            }
            Self::NotOwned { path } => {
                format!(
                    "if you trust it, run `git config --global --add safe.directory {}`",
                    path.display()
                )
            }
            Self::NoWorkingCopy { .. } => {
                "name two commits to compare, such as `v1.0.0..HEAD`".to_owned()
            }
            Self::NotLinked { working_copy, .. } => {
                let directory = working_copy.display();
                format!(
                    "if you trust it, run \
                     `git -C {directory} config core.worktree {directory}`"
                )
            }
            Self::Unborn { .. } => "create a commit first".to_owned(),
            Self::UnknownRevision {
                similar,
                is_shallow,
                revision,
            } => match similar.split_first() {
                Some((first, [])) => format!("did you mean `{first}`?"),
                Some(_) => format!("did you mean one of {}?", first_five(similar)),
                None if *is_shallow => {
                    format!(
                        "this clone is shallow: run `git fetch origin {revision}`, or {}",
                        SHALLOW_CLONE_HELP.trim_start_matches("run ")
                    )
                }
                None => "run `git branch --all` and `git tag` to list revisions, or `git fetch` \
                     to get new ones"
                    .to_owned(),
            },
            Self::AmbiguousRevision { candidates, .. } => {
                format!("use more digits: {}", first_five(candidates))
            }
            Self::TagAndBranch { name, branch } => {
                format!("write `{branch}` or `refs/tags/{name}`")
            }
            Self::NotACommit { .. } => "name a commit, a branch or a tag".to_owned(),
            Self::MissingHistory { .. } => SHALLOW_CLONE_HELP.to_owned(),
            Self::UnrelatedHistories { .. } => "name the commit to compare with".to_owned(),
            Self::NoDefaultBranch {
                remote: Some(remote),
            } => format!(
                "run `git fetch {remote} main:refs/remotes/{remote}/main`, or name the branch to \
                 compare with; `git remote set-head {remote} --auto` sets the default branch"
            ),
            Self::NoDefaultBranch { remote: None } => "name the branch to compare with".to_owned(),
            Self::Unmerged { .. } => {
                "resolve the conflicts and run `git add`, or run `git merge --abort`".to_owned()
            }
            Self::MissingObject {
                is_partial_clone: true,
                ..
            } => "this is a partial clone: run `git fetch --refetch --no-filter`, or clone \
                 without `--filter`"
                .to_owned(),
            Self::MissingObject {
                is_partial_clone: false,
                ..
            } => {
                "run `git fsck` to find missing objects, and `git fetch` to restore them".to_owned()
            }
            Self::Damaged { .. } => {
                "run `git fsck`; if it reports errors, clone the repository again".to_owned()
            }
            Self::FetchFailed { address, .. } => {
                // Users paste this command into a shell, so omit unsafe addresses.
                let is_plain = address
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "/:.@_-+~%=".contains(c))
                    && !address.starts_with('-');
                let address = if is_plain { address } else { "ADDRESS" };
                format!(
                    "run `git ls-remote {address}` to see what it has, and whether you may \
                     read it"
                )
            }
            Self::Unreadable { .. } => "run `git status` in the workspace, and fix the error \
                 that it reports; if the repository uses reftable, run `git refs migrate \
                 --ref-format=files`"
                .to_owned(),
        }
    }

    /// The git error inside an I/O error, if there is one.
    #[must_use]
    pub fn from_io(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().cloned()
    }

    /// Whether this is a usage error rather than a problem with the repository.
    #[must_use]
    pub fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::UnknownRevision { .. }
                | Self::AmbiguousRevision { .. }
                | Self::TagAndBranch { .. }
                | Self::NotACommit { .. }
        )
    }

    /// The error as a diagnostic without a file.
    #[must_use]
    pub fn diagnostic(&self) -> Diagnostic {
        Diagnostic::new(self.code(), DiagnosticSpan::file(""), self.to_string())
            .with_help(self.help())
    }
}
