//! Resolves revisions, ranges, merge bases and the default branch to commits.
//!
//! See the [revision syntax](https://git-scm.com/docs/gitrevisions).

use super::error::GitError;
use super::odb::{Oid, damaged, missing, unreadable};
use super::repository::{GitHead, GitRepository};
use gix::objs::Kind;
use gix::revision::Spec;
use gix::revision::spec::parse;
use runi_model::diagnostics::similar_names;
use std::collections::BTreeSet;

/// The metadata of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitCommit {
    pub id: Oid,
    /// The parent IDs. At the boundary of a shallow clone, these commits are missing.
    pub parents: Vec<Oid>,
    pub author: String,
    /// The commit time in seconds since the Unix epoch.
    pub seconds: i64,
    /// The committer's offset from UTC, in seconds.
    pub offset: i32,
    /// The first line of the commit message.
    pub summary: String,
    pub(super) tree: gix::ObjectId,
}

/// The two sides of a revision range such as `A..B`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevisionRange {
    pub base: GitCommit,
    /// The display name of the base: `A`, or `merge-base of A and B`.
    pub base_name: String,
    /// The new side. `None` if only one revision was given, which is compared with the working
    /// copy.
    pub head: Option<GitCommit>,
    pub head_name: Option<String>,
}

/// The branch that changes are compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefaultBranch {
    /// The short name, such as `main` or `origin/main`.
    pub name: String,
    pub commit: GitCommit,
}

/// The maximum length of a revision in bytes.
const MAX_LENGTH: usize = 1_000;

const COMMON_DEFAULT_BRANCHES: [&str; 3] = ["main", "master", "trunk"];

impl GitRepository {
    /// Resolves a revision: a branch, a tag, a remote branch, or an id or its first digits.
    /// Suffixes such as `HEAD~3`, `main^2` and `main@{yesterday}` are supported. In `:/text` and
    /// `^{/text}`, the text is literal and not a pattern.
    ///
    /// # Errors
    /// If the revision is unknown, is not a commit, or is missing from a shallow clone.
    pub fn resolve(&self, revision: &str) -> Result<GitCommit, GitError> {
        self.odb.with(|repo| {
            if revision.is_empty()
                || revision.len() > MAX_LENGTH
                || revision.chars().any(char::is_control)
            {
                return Err(unknown_revision(repo, revision));
            }
            check_tag(repo, without_suffix(revision))?;

            let hint = Some(parse::ObjectKindHint::Committish);
            let spec = Spec::from_bstr(
                revision,
                repo,
                parse::Options {
                    object_kind_hint: hint,
                    ..parse::Options::default()
                },
            )
            .map_err(|error| explain_failure(repo, revision, &error))?;

            let id = spec.single().ok_or_else(|| GitError::NotACommit {
                revision: revision.to_owned(),
                found: "a range".to_owned(),
            })?;
            read_commit(repo, id.detach(), revision)
        })
    }

    /// Reads a commit by ID.
    ///
    /// # Errors
    ///
    /// If the commit is missing from this clone.
    pub fn commit(&self, id: Oid) -> Result<GitCommit, GitError> {
        self.odb
            .with(|repo| read_commit(repo, id.0, &id.to_string()))
    }

    /// The best common ancestor, as in `git merge-base`.
    ///
    /// # Errors
    /// If there is none, either because the histories are unrelated or because a shallow clone does
    /// not contain it.
    pub fn merge_base(&self, one: &GitCommit, other: &GitCommit) -> Result<GitCommit, GitError> {
        self.odb.with(|repo| {
            let base = repo
                .merge_base(one.id.0, other.id.0)
                .map_err(|error| damaged(&error))?;
            match base {
                Some(id) => read_commit(repo, id.detach(), &id.to_string()),
                None if repo.is_shallow().unwrap_or_default() => Err(GitError::MissingHistory {
                    what: format!(
                        "the common ancestor of {} and {}",
                        one.id.short(),
                        other.id.short()
                    ),
                }),
                None => Err(GitError::UnrelatedHistories {
                    one: one.id.short(),
                    other: other.id.short(),
                }),
            }
        })
    }

    /// Parses a range: `A..B` compares both commits, `A...B` compares `B` with their merge base,
    /// and `A` is only the old side. An omitted side of a range is `HEAD`.
    ///
    /// # Errors
    /// As [`Self::resolve`] and [`Self::merge_base`].
    pub fn range(&self, text: &str) -> Result<RevisionRange, GitError> {
        let side = |name: &str| {
            if name.is_empty() {
                "HEAD".to_owned()
            } else {
                name.to_owned()
            }
        };

        let Some((before, after, is_symmetric)) = split_range(text) else {
            return Ok(RevisionRange {
                base: self.resolve(text)?,
                base_name: text.to_owned(),
                head: None,
                head_name: None,
            });
        };

        let (base_name, head_name) = (side(before), side(after));
        let (base, head) = (self.resolve(&base_name)?, self.resolve(&head_name)?);
        if is_symmetric {
            let common = self.merge_base(&base, &head)?;
            let base_name = format!("merge-base of {base_name} and {head_name}");
            return Ok(RevisionRange {
                base: common,
                base_name,
                head: Some(head),
                head_name: Some(head_name),
            });
        }

        Ok(RevisionRange {
            base,
            base_name,
            head: Some(head),
            head_name: Some(head_name),
        })
    }

    /// Finds the branch that changes are compared with, in this order:
    /// 1. `HEAD` of the remote (`origin`, or else the only one);
    /// 2. the branch in `init.defaultBranch`, `main`, `master` or `trunk`, each first in the remote
    ///    and then locally;
    /// 3. the only branch of a repository without remotes.
    ///
    /// # Errors
    /// If none of them exists.
    pub fn default_branch(&self) -> Result<DefaultBranch, GitError> {
        if let GitHead::Unborn { branch } = self.head()? {
            let has_names = self.odb.with(|repo| !reference_names(repo).is_empty());
            if !has_names {
                return Err(GitError::Unborn { branch });
            }
        }

        self.odb.with(|repo| {
            let remotes: Vec<String> = repo
                .remote_names()
                .into_iter()
                .map(|name| name.to_string())
                .collect();
            let remote = remotes
                .iter()
                .find(|name| *name == "origin")
                .or_else(|| remotes.first().filter(|_| remotes.len() == 1));

            let mut wanted: Vec<String> = remote
                .iter()
                .map(|remote| format!("refs/remotes/{remote}/HEAD"))
                .collect();
            let configured = repo
                .config_snapshot()
                .string("init.defaultBranch")
                .map(|name| name.to_string());
            for name in configured
                .iter()
                .map(String::as_str)
                .chain(COMMON_DEFAULT_BRANCHES)
            {
                wanted.extend(
                    remote
                        .iter()
                        .map(|remote| format!("refs/remotes/{remote}/{name}")),
                );
                wanted.push(format!("refs/heads/{name}"));
            }

            for name in &wanted {
                // A remote's `HEAD` may point to a deleted branch, and the configured name may be
                // invalid.
                let Ok(Some(reference)) = repo.try_find_reference(name.as_str()) else {
                    continue;
                };
                let target = reference
                    .target()
                    .try_name()
                    .map(|name| name.shorten().to_string());
                let short = target.unwrap_or_else(|| reference.name().shorten().to_string());
                if let Some(branch) = default_branch(repo, reference, short)? {
                    return Ok(branch);
                }
            }

            let platform = repo.references().map_err(|error| unreadable(&error))?;
            let mut branches = platform
                .local_branches()
                .map_err(|error| unreadable(&error))?
                .filter_map(Result::ok);
            // If there is a remote, the only branch may be a feature branch that was fetched alone.
            if remotes.is_empty()
                && let Some(only) = branches.next()
                && branches.next().is_none()
            {
                let short = only.name().shorten().to_string();
                if let Some(branch) = default_branch(repo, only, short)? {
                    return Ok(branch);
                }
            }

            Err(GitError::NoDefaultBranch {
                remote: remote.or(remotes.first()).cloned(),
            })
        })
    }
}

/// The revision without suffixes such as `~3`.
fn without_suffix(revision: &str) -> &str {
    let end = revision
        .find(['~', '^', '@', ':'])
        .filter(|end| *end > 0)
        .unwrap_or(revision.len());
    if revision.starts_with('@') {
        "HEAD"
    } else {
        revision.get(..end).unwrap_or(revision)
    }
}

/// Rejects a name that is both a tag and a branch. Git prefers the tag, so anyone who can push tags
/// could choose the base of a pull request.
fn check_tag(repo: &gix::Repository, name: &str) -> Result<(), GitError> {
    let target = |full: &str| {
        Some(
            repo.try_find_reference(full)
                .ok()??
                .peel_to_id()
                .ok()?
                .detach(),
        )
    };

    let Some(tagged) = target(&format!("refs/tags/{name}")).filter(|_| name != "HEAD") else {
        return Ok(());
    };

    let branches = ["heads", "remotes", "remotes/origin"]
        .map(|kind| format!("refs/{kind}/{name}"))
        .into_iter();
    let branch = branches
        .chain([format!("refs/remotes/{name}/HEAD")])
        .find(|branch| target(branch).is_some_and(|id| id != tagged));
    branch.map_or(Ok(()), |branch| {
        Err(GitError::TagAndBranch {
            name: name.to_owned(),
            branch,
        })
    })
}

/// Why a revision could not be resolved.
fn explain_failure(repo: &gix::Repository, revision: &str, error: &gix::Error) -> GitError {
    if let Some(parse::Error::AmbiguousPrefix { candidates, .. }) =
        error.downcast_any_ref::<parse::Error>()
    {
        let candidates = candidates
            .iter()
            .map(|(prefix, _)| prefix.to_string())
            .collect();
        return GitError::AmbiguousRevision {
            revision: revision.to_owned(),
            candidates,
        };
    }

    let base = without_suffix(revision);
    if base == "HEAD"
        && let Ok(head) = repo.head()
        && head.is_unborn()
    {
        return GitError::Unborn {
            branch: head
                .referent_name()
                .map(|name| name.shorten().to_string())
                .unwrap_or_default(),
        };
    }
    if repo.rev_parse_single(base).is_err() {
        return unknown_revision(repo, base);
    }
    if base != revision && repo.is_shallow().unwrap_or_default() {
        return GitError::MissingHistory {
            what: format!("`{revision}`"),
        };
    }

    GitError::UnknownRevision {
        revision: revision.to_owned(),
        similar: Vec::new(),
        is_shallow: false,
    }
}

/// Resolves a reference to a default branch. Returns `None` if the reference is dangling.
fn default_branch(
    repo: &gix::Repository,
    mut reference: gix::Reference<'_>,
    name: String,
) -> Result<Option<DefaultBranch>, GitError> {
    let Ok(id) = reference.peel_to_id() else {
        return Ok(None);
    };
    let commit = read_commit(repo, id.detach(), &name)?;
    Ok(Some(DefaultBranch { name, commit }))
}

/// Splits a range into its sides, and returns whether it has three dots. Dots inside `{…}` belong
/// to a revision.
fn split_range(text: &str) -> Option<(&str, &str, bool)> {
    let mut depth = 0_usize;
    for (at, c) in text.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            '.' if depth == 0 => {
                let (before, rest) = text.split_at(at);
                if let Some(after) = rest.strip_prefix("...") {
                    return Some((before, after, true));
                }
                if let Some(after) = rest.strip_prefix("..") {
                    return Some((before, after, false));
                }
            }
            _ => {}
        }
    }
    None
}

/// Reads a commit, or the commit that a tag points to. `revision` is its name in error messages.
pub(super) fn read_commit(
    repo: &gix::Repository,
    id: gix::ObjectId,
    revision: &str,
) -> Result<GitCommit, GitError> {
    let object = repo
        .try_find_object(id)
        .map_err(|error| damaged(&error))?
        .ok_or_else(|| missing_commit(repo, id, revision))?;

    let object = if object.kind == Kind::Tag {
        object.peel_tags_to_end().map_err(|error| {
            if error.is_not_found() {
                missing_commit(repo, id, revision)
            } else {
                damaged(&error)
            }
        })?
    } else {
        object
    };

    if object.kind != Kind::Commit {
        let found = if object.kind == Kind::Tree {
            "a directory"
        } else {
            "a file"
        };
        return Err(GitError::NotACommit {
            revision: revision.to_owned(),
            found: found.to_owned(),
        });
    }

    let id = object.id;
    if gix::objs::compute_hash(id.kind(), Kind::Commit, &object.data).ok() != Some(id) {
        return Err(GitError::Damaged {
            reason: format!("the content of {id} does not match this id"),
        });
    }

    let decoded = gix::objs::CommitRef::from_bytes(&object.data, id.kind())
        .map_err(|error| damaged(&error))?;
    let author = decoded.author().map_err(|error| damaged(&error))?;
    // The time only affects the order of commits, so an invalid one is not an error.
    let time = decoded.time().unwrap_or_default();

    Ok(GitCommit {
        id: Oid(id),
        parents: decoded.parents().map(Oid).collect(),
        author: author.trim().name.to_string(),
        seconds: time.seconds,
        offset: time.offset,
        summary: decoded.message().summary().to_string(),
        tree: decoded.tree(),
    })
}

fn missing_commit(repo: &gix::Repository, id: gix::ObjectId, revision: &str) -> GitError {
    if repo.is_shallow().unwrap_or_default() {
        return GitError::MissingHistory {
            what: format!("`{revision}`"),
        };
    }
    missing(repo, id)
}

/// The short names of all branches and tags.
fn reference_names(repo: &gix::Repository) -> BTreeSet<String> {
    let Ok(platform) = repo.references() else {
        return BTreeSet::new();
    };
    let Ok(all) = platform.all() else {
        return BTreeSet::new();
    };
    all.filter_map(Result::ok)
        .filter(|reference| {
            reference
                .name()
                .category()
                .is_some_and(|category| !matches!(category, gix::refs::Category::Note))
        })
        .map(|reference| reference.name().shorten().to_string())
        .collect()
}

/// The error for an unknown revision. Suggests remote branches of the same name, longer names and
/// similar spellings.
fn unknown_revision(repo: &gix::Repository, revision: &str) -> GitError {
    let shortened: String = revision
        .chars()
        .filter(|c| !c.is_control())
        .take(100)
        .collect();
    let mut names = reference_names(repo);
    names.insert("HEAD".to_owned());
    let last_part = |name: &str| name.rsplit('/').next().unwrap_or(name).to_owned();
    let last_parts: BTreeSet<String> = names.iter().map(|name| last_part(name)).collect();
    let misspelt = similar_names(&shortened, names.iter().chain(&last_parts));
    let is_similar = |name: &&String| {
        let last = last_part(name);
        (!shortened.is_empty() && last.starts_with(&shortened))
            || misspelt.contains(&name.as_str())
            || misspelt.contains(&last.as_str())
    };
    let similar = names.iter().filter(is_similar).take(3).cloned().collect();
    GitError::UnknownRevision {
        revision: shortened,
        similar,
        is_shallow: repo.is_shallow().unwrap_or_default(),
    }
}
