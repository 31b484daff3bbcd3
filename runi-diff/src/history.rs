//! Finds earlier versions of a contract in git. The contract is followed by name, even if its file
//! moved.

use super::change::ItemChange;
use super::contract::{MakeEngine, compare_located};
use super::judge::required_bump;
use super::report::ItemStatus;
use super::side::ParsedContract;
use crate::git::{GitCommit, GitError, GitRepository, GitSide, GitTag, LogSubject};
use rayon::prelude::*;
use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax::{FileKind, decode};
use runi_lang::workspace::FileTree;
use runi_lang::workspace::files::{FileRole, WorkspaceScope};
use runi_lang::workspace::manifest::{self, WorkspaceManifest};
use runi_model::compatibility::VersionBump;
use runi_model::contract::CompatibilityHistory;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::history::old_version_broken;
use runi_model::scalar::SemanticVersion;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

/// One version of a contract.
#[derive(Debug, Clone)]
pub struct ContractVersion {
    /// The commit that created this version.
    pub commit: GitCommit,
    pub status: ItemStatus,
    pub path: String,
    /// The contract. `None` if the commit removed it or its file has errors.
    pub parsed: Option<ParsedContract>,
    /// The error in the contract's file.
    pub problem: Option<String>,
    /// The changes since the commit's parent. For a merge, only changes against all parents.
    pub changes: Vec<ItemChange>,
    /// The version bump that the changes require.
    pub bump: VersionBump,
    /// Whether a shallow clone ends here, so that earlier versions are unknown.
    pub is_shallow_boundary: bool,
}

/// The state of a contract in one commit.
#[derive(Debug, Clone)]
enum ContractState {
    Absent,
    /// Its file has errors.
    Broken(Diagnostic),
    Valid(ParsedContract),
}

/// Looks for a contract in one file. A file that is missing from a partial clone is an error, not
/// an absent contract.
fn find_in_file(tree: &dyn FileTree, path: &str, name: &str) -> Result<ContractState, GitError> {
    let bytes = match tree.read(path) {
        Ok(bytes) => bytes,
        Err(error) => return GitError::from_io(&error).map_or(Ok(ContractState::Absent), Err),
    };

    let text: Arc<str> = match decode(&bytes) {
        (text, None) => text.into(),
        (_, Some(problem)) => return Ok(ContractState::Broken(problem.into_diagnostic(path))),
    };
    // Skip parsing for the many files that do not contain the name.
    if !text.contains(name) {
        return Ok(ContractState::Absent);
    }

    let model = read_model(path, FileKind::Contract, &text);
    let FileItems::Contracts(file) = model.items else {
        return Ok(ContractState::Absent);
    };
    let Some(contract) = file
        .contracts
        .into_iter()
        .find(|contract| contract.name == name)
    else {
        return Ok(ContractState::Absent);
    };

    Ok(
        match model.diagnostics.into_iter().find(Diagnostic::is_error) {
            Some(problem) => ContractState::Broken(problem),
            None => ContractState::Valid(ParsedContract {
                contract: Arc::new(contract),
                path: path.into(),
                spans: Arc::new(file.spans),
                text,
            }),
        },
    )
}

/// Looks for a contract in all files without errors.
fn find_in_tree(tree: &dyn FileTree, name: &str) -> Result<Option<ParsedContract>, GitError> {
    let entries = match tree.list(&scope(tree)?) {
        Ok(entries) => entries,
        Err(error) => return GitError::from_io(&error).map_or(Ok(None), Err),
    };
    let files: Vec<_> = entries
        .into_iter()
        .filter(|entry| entry.role == FileRole::Contract)
        .collect();
    // As in the compiler, the first file by path takes precedence.
    let found =
        files
            .par_iter()
            .find_map_first(|entry| match find_in_file(tree, &entry.path, name) {
                Ok(ContractState::Valid(parsed)) => Some(Ok(parsed)),
                Ok(ContractState::Absent | ContractState::Broken(_)) => None,
                Err(error) => Some(Err(error)),
            });
    found.transpose()
}

/// Looks for a contract in the file that is expected to contain it, and then in all others, because
/// it may have moved.
fn find(tree: &dyn FileTree, path: &str, name: &str) -> Result<ContractState, GitError> {
    match find_in_file(tree, path, name)? {
        ContractState::Absent => {
            Ok(find_in_tree(tree, name)?.map_or(ContractState::Absent, ContractState::Valid))
        }
        state => Ok(state),
    }
}

/// The scope in the `Runi.toml` of a tree.
fn scope(tree: &dyn FileTree) -> Result<WorkspaceScope, GitError> {
    let manifest = match tree.read(manifest::FILE) {
        Ok(bytes) => manifest::read(manifest::FILE, &String::from_utf8_lossy(&bytes)).manifest,
        Err(error) => {
            GitError::from_io(&error).map_or_else(|| Ok(WorkspaceManifest::default()), Err)?
        }
    };
    Ok(WorkspaceScope::of(&manifest))
}

/// All versions of a contract up to a commit, newest first. The contract may have been removed
/// since.
///
/// A merge that took the contract unchanged from one parent does not count as a version. The
/// contract is followed through moved files, and through removal and re-creation.
///
/// # Errors
/// If the repository cannot be read.
pub fn versions(
    repository: &GitRepository,
    name: &str,
    from: &GitCommit,
    make_engine: MakeEngine<'_>,
) -> Result<Vec<ContractVersion>, GitError> {
    let history = ContractHistory {
        repository,
        name,
        make_engine,
    };
    let mut versions: Vec<ContractVersion> = Vec::new();
    let mut open: Vec<FilePosition> = match find_in_tree(&repository.tree(from)?, name)? {
        Some(parsed) => vec![(from.clone(), parsed.path.to_string())],
        None => history.last_removal(from)?.into_iter().collect(),
    };

    let mut followed = HashSet::new();
    let mut seen = HashSet::new();
    while let Some((start, path)) = open.pop() {
        if !followed.insert((start.id, path.clone())) {
            continue;
        }
        for entry in repository.log(&start, LogSubject::Paths(vec![path.clone()]))? {
            let entry = entry?;
            if !seen.insert(entry.commit.id) {
                continue;
            }
            let (version, earlier) =
                history.version(entry.commit, &path, entry.is_shallow_boundary)?;
            versions.extend(version);
            open.extend(earlier);
        }
    }

    // Merge the per-file histories by commit time.
    versions.sort_by_key(|version| Reverse(version.commit.seconds));
    Ok(versions)
}

/// A commit and a file in it, from which to follow the contract.
type FilePosition = (GitCommit, String);

struct ContractHistory<'a> {
    repository: &'a GitRepository,
    name: &'a str,
    make_engine: MakeEngine<'a>,
}

impl ContractHistory<'_> {
    /// The version that a commit created, if any, and the position of earlier versions in another
    /// file. The commit changed the file `path`.
    fn version(
        &self,
        commit: GitCommit,
        path: &str,
        is_shallow_boundary: bool,
    ) -> Result<(Option<ContractVersion>, Option<FilePosition>), GitError> {
        let state = find(&self.repository.tree(&commit)?, path, self.name)?;
        let mut parents = Vec::new();
        for parent in commit.parents.iter().filter(|_| !is_shallow_boundary) {
            let parent = self.repository.commit(*parent)?;
            let state = find(&self.repository.tree(&parent)?, path, self.name)?;
            parents.push((parent, state));
        }

        let mut version = ContractVersion {
            commit,
            status: ItemStatus::Changed,
            path: path.to_owned(),
            parsed: None,
            problem: None,
            changes: Vec::new(),
            bump: VersionBump::None,
            is_shallow_boundary,
        };

        match state {
            ContractState::Absent => {
                let was_in_all_parents = !parents.is_empty()
                    && !parents
                        .iter()
                        .any(|(_, state)| matches!(state, ContractState::Absent));
                version.status = ItemStatus::Removed;
                Ok((was_in_all_parents.then_some(version), None))
            }
            ContractState::Broken(problem) => {
                let was_broken = parents
                    .iter()
                    .any(|(_, state)| matches!(state, ContractState::Broken(_)));
                version.problem = Some(format!("{} ({})", problem.message, problem.code));
                Ok(((!was_broken).then_some(version), None))
            }
            ContractState::Valid(parsed) => self.compare_with_parents(version, parsed, parents),
        }
    }

    /// Completes the version of a valid contract.
    fn compare_with_parents(
        &self,
        mut version: ContractVersion,
        new: ParsedContract,
        parents: Vec<(GitCommit, ContractState)>,
    ) -> Result<(Option<ContractVersion>, Option<FilePosition>), GitError> {
        version.path = new.path.to_string();
        let mut old_versions = Vec::new();
        for (parent, state) in parents {
            let parsed = match state {
                ContractState::Valid(parsed) => Some(parsed),
                ContractState::Broken(problem) => self.last_valid(&parent, &problem.span.path)?,
                ContractState::Absent => None,
            };
            old_versions.extend(parsed.map(|parsed| (parent, parsed)));
        }

        let Some((parent, first)) = old_versions.first() else {
            // The contract may have been removed earlier, and was created again.
            let removal = match version.commit.parents.first() {
                Some(parent) if !version.is_shallow_boundary => {
                    self.last_removal(&self.repository.commit(*parent)?)?
                }
                _ => None,
            };
            return Ok((
                Some(ContractVersion {
                    status: ItemStatus::Added,
                    parsed: Some(new),
                    ..version
                }),
                removal,
            ));
        };

        let moved_from = (first.path != new.path).then(|| (parent.clone(), first.path.to_string()));
        let mut changes = compare_located(&first.located(), &new.located(), self.make_engine);
        for (_, old) in old_versions.iter().skip(1) {
            let others = compare_located(&old.located(), &new.located(), self.make_engine);
            changes.retain(|change| {
                others
                    .iter()
                    .any(|other| (other.rule.id, &other.part) == (change.rule.id, &change.part))
            });
        }

        // An equivalent contract with the same version number does not count as a version.
        let has_new_number = old_versions
            .iter()
            .all(|(_, old)| old.contract.version != new.contract.version);
        let is_version = moved_from.is_some() || has_new_number || !changes.is_empty();

        version.bump = changes.iter().map(required_bump).max().unwrap_or_default();
        version.changes = changes;
        if moved_from.is_some() {
            version.status = ItemStatus::Moved;
        }
        version.parsed = Some(new);
        Ok((is_version.then_some(version), moved_from))
    }

    /// The last version of the contract without errors in its file.
    fn last_valid(&self, from: &GitCommit, path: &str) -> Result<Option<ParsedContract>, GitError> {
        for entry in self
            .repository
            .log(from, LogSubject::Paths(vec![path.to_owned()]))?
        {
            if let ContractState::Valid(parsed) =
                find_in_file(&self.repository.tree(&entry?.commit)?, path, self.name)?
            {
                return Ok(Some(parsed));
            }
        }
        Ok(None)
    }

    /// The last commit that removed the contract, and the file that contained it.
    fn last_removal(&self, from: &GitCommit) -> Result<Option<FilePosition>, GitError> {
        let scope = scope(&self.repository.tree(from)?)?;
        let has_contract = |tree: &dyn FileTree, path: &str| {
            Ok::<_, GitError>(!matches!(
                find_in_file(tree, path, self.name)?,
                ContractState::Absent
            ))
        };

        for entry in self
            .repository
            .log(from, LogSubject::Workspace(scope.clone()))?
        {
            let entry = entry?;
            if entry.is_shallow_boundary {
                continue;
            }

            let new_tree = self.repository.tree(&entry.commit)?;
            for parent in &entry.commit.parents {
                let parent = self.repository.commit(*parent)?;
                let old_tree = self.repository.tree(&parent)?;
                let old = GitSide::Commit(parent);
                let new = GitSide::Commit(entry.commit.clone());
                for file in self
                    .repository
                    .changed_files(&old, &new, [&scope, &scope])?
                {
                    let is_contract =
                        file.before.is_some() && scope.role(&file.path) == Some(FileRole::Contract);
                    if is_contract
                        && has_contract(&old_tree, &file.path)?
                        && !has_contract(&new_tree, &file.path)?
                    {
                        return Ok(Some((entry.commit, file.path.to_string())));
                    }
                }
            }
        }

        Ok(None)
    }
}

/// Finds a released version of a contract, as of the earliest version tag that contains it.
///
/// `path` is the file to search first. Returns `None` if no tag contains this version.
///
/// # Errors
///
/// If tags or their commits cannot be read.
pub fn released(
    repository: &GitRepository,
    name: &str,
    path: &str,
    number: SemanticVersion,
    head: &GitCommit,
) -> Result<Option<(GitCommit, ParsedContract)>, GitError> {
    let tags = tags(repository, &CompatibilityHistory::Transitive, head)?;
    let mut commits: Vec<GitCommit> = tags
        .iter()
        .map(|tag| repository.commit(tag.commit))
        .collect::<Result<_, _>>()?;
    commits.sort_by_key(|commit| commit.seconds);
    for commit in commits {
        if let ContractState::Valid(parsed) = find(&repository.tree(&commit)?, path, name)?
            && parsed.contract.version == Some(number)
        {
            return Ok(Some((commit, parsed)));
        }
    }
    Ok(None)
}

/// The tags that a contract's history includes, newest first: all version tags on the base or its
/// ancestors, starting at the tag of `since:TAG`. Tags on other branches are ignored, because their
/// versions were never published on this one. The tag of `since:` is included even if its name is
/// not a version.
///
/// # Errors
/// If the tag of `since:TAG` does not exist, or tags cannot be read.
pub(super) fn tags(
    repository: &GitRepository,
    history: &CompatibilityHistory,
    base: &GitCommit,
) -> Result<Vec<GitTag>, GitError> {
    let first = match history {
        CompatibilityHistory::Last => return Ok(Vec::new()),
        CompatibilityHistory::Transitive => None,
        CompatibilityHistory::Since(name) => Some((name, repository.resolve(name)?)),
    };

    let is_ancestor = |old: &GitCommit, new: &GitCommit| match repository.merge_base(old, new) {
        Ok(common) => common.id == old.id,
        // If a shallow clone is too short to decide this, include the version.
        Err(error) => matches!(error, GitError::MissingHistory { .. }),
    };

    let mut tags = Vec::new();
    for tag in repository.tags()? {
        let is_first = first.as_ref().is_some_and(|(name, _)| **name == tag.name);
        if tag.version.is_none() && !is_first {
            continue;
        }
        let commit = repository.commit(tag.commit)?;
        if is_ancestor(&commit, base)
            && first
                .as_ref()
                .is_none_or(|(_, first)| is_ancestor(first, &commit))
        {
            tags.push(tag);
        }
    }

    tags.reverse();
    Ok(tags)
}

/// A contract in a tagged commit.
#[derive(Debug)]
pub(super) struct TaggedContract {
    pub(super) tag: String,
    /// Its path contains the tag, such as `contracts/order.contract at v1.2.0`.
    pub(super) parsed: ParsedContract,
}

/// The distinct versions of a contract in tagged commits. Equal ones are listed once, with the
/// newest tag. If the contract's file has errors in a version, that version is skipped with a
/// problem.
///
/// # Errors
/// If a tagged commit cannot be read.
pub(super) fn tagged_versions(
    repository: &GitRepository,
    tags: &[GitTag],
    name: &str,
    path: &str,
    problems: &mut Vec<Diagnostic>,
) -> Result<Vec<TaggedContract>, GitError> {
    let mut versions: Vec<TaggedContract> = Vec::new();
    for tag in tags {
        let commit = repository.commit(tag.commit)?;
        let mut parsed = match find(&repository.tree(&commit)?, path, name)? {
            ContractState::Absent => continue,
            ContractState::Broken(problem) => {
                problems.push(old_version_broken(
                    &format!("{path} at {}", tag.name),
                    None,
                    &problem.code,
                    &problem.message,
                ));
                continue;
            }
            ContractState::Valid(parsed) => parsed,
        };

        if !versions
            .iter()
            .any(|version| version.parsed.contract == parsed.contract)
        {
            parsed.path = format!("{} at {}", parsed.path, tag.name).into();
            versions.push(TaggedContract {
                tag: tag.name.clone(),
                parsed,
            });
        }
    }

    tracing::debug!(
        contract = name,
        versions = versions.len(),
        "earlier versions"
    );
    Ok(versions)
}
