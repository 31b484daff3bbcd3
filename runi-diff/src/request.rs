//! Resolves a request from the command line to two sides and the files that differ.

use super::report::SideInfo;
use super::side::DiffSide;
use crate::git::{
    CodeOwners, DiscoveredWorkspaces, GitCommit, GitError, GitRepository, GitSide, GitTree,
};
use runi_lang::syntax::MAX_BYTES;
use runi_lang::workspace::files::WorkspaceScope;
use runi_lang::workspace::manifest;
use runi_lang::workspace::{FileTree, MemoryTree, OpenError, WorkingCopy};
use runi_model::diagnostic::Diagnostic;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The two sides that the user wants to compare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiffRequest {
    /// The merge base with the default branch, and the working copy, as in a pull request.
    Branch,
    /// `BASE` (and the working copy), `BASE..HEAD` or `BASE...HEAD`.
    Range(String),
    /// Like [`Self::Branch`], but uses the merge base of this revision and `HEAD`.
    Since(String),
    /// `HEAD` and the index.
    Staged,
    /// Two directories or two contract files, without git.
    Paths(PathBuf, PathBuf),
}

/// An error from opening or reading the sides of a comparison.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    Git(#[from] GitError),
    #[error(transparent)]
    Open(OpenError),
    #[error("`{}` is neither a directory with a `Runi.toml` nor a `.contract` file", .0.display())]
    NotComparable(PathBuf),
    #[error("`{}` cannot be read", path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl From<OpenError> for RequestError {
    /// Extracts the git error, if there is one, because it has better help.
    fn from(error: OpenError) -> Self {
        let git = match &error {
            OpenError::Io { source, .. } | OpenError::List { source } => GitError::from_io(source),
            _ => None,
        };
        git.map_or(Self::Open(error), Self::Git)
    }
}

/// Two sides, and the workspace files whose bytes differ.
#[derive(Debug)]
pub struct SidePair {
    pub base: DiffSide,
    pub head: DiffSide,
    /// For each side, the sorted paths of its workspace files that are missing or different on the
    /// other side. A file that exists but is ignored counts as missing.
    pub(super) changed: [Vec<String>; 2],
    /// `CODEOWNERS`, for two sides without a repository.
    pub owners: CodeOwners,
    /// The repository of both sides. `None` if two paths are compared.
    pub repository: Option<GitRepository>,
    pub base_commit: Option<GitCommit>,
    /// Diagnostics for entries of the new side that are not read, such as links.
    pub(super) skipped: Vec<Diagnostic>,
    pub(super) repository_files: [RepositoryFiles; 2],
    /// The only environment that is compared, if one was selected.
    pub(super) environment: Option<String>,
}

impl SidePair {
    /// Compares two trees, each with a name for the output.
    ///
    /// # Errors
    /// If a `Runi.toml` or the list of files cannot be read.
    pub fn of_trees(
        base: (String, Arc<dyn FileTree>),
        head: (String, Arc<dyn FileTree>),
    ) -> Result<Self, RequestError> {
        let side = |(name, tree)| DiffSide::new(tree, SideInfo { name, commit: None });
        Self::of_sides(side(base)?, side(head)?)
    }

    /// Two sides without a repository.
    fn of_sides(base: DiffSide, head: DiffSide) -> Result<Self, RequestError> {
        let changed = differing_files(&base, &head)?;
        let skipped = head.tree.problems();
        Ok(Self::new(base, head, changed, skipped))
    }

    fn new(
        base: DiffSide,
        head: DiffSide,
        changed: [Vec<String>; 2],
        skipped: Vec<Diagnostic>,
    ) -> Self {
        let owners = CodeOwners::default();
        let repository_files = [RepositoryFiles::None, RepositoryFiles::None];
        Self {
            base,
            head,
            changed,
            owners,
            repository: None,
            base_commit: None,
            skipped,
            repository_files,
            environment: None,
        }
    }

    /// Restricts the comparison to one environment.
    ///
    /// # Errors
    ///
    /// If the new version does not define the environment.
    pub fn select_environment(&mut self, name: &str) -> Result<(), RequestError> {
        let environments = &self.head.manifest.environments;
        if self.head.has_manifest() && !environments.contains_key(name) {
            let known = environments.keys().cloned().collect();
            return Err(OpenError::UnknownEnvironment {
                name: name.to_owned(),
                known,
            }
            .into());
        }
        (self.base, self.head) = (
            self.base.in_environment(name),
            self.head.in_environment(name),
        );
        self.environment = Some(name.to_owned());
        Ok(())
    }
}

/// Gives access to the other workspaces of a side.
#[derive(Debug, Clone)]
pub(super) enum RepositoryFiles {
    /// There is no repository, or it has no commits yet.
    None,
    /// A commit, or the index.
    Tree(Arc<GitTree>),
    WorkingCopy(GitRepository),
}

impl RepositoryFiles {
    pub(super) fn workspaces(&self) -> DiscoveredWorkspaces {
        match self {
            Self::None => DiscoveredWorkspaces::default(),
            Self::Tree(tree) => tree.workspaces(),
            Self::WorkingCopy(repository) => repository.workspaces(),
        }
    }

    /// The files of the workspace in this directory of the repository.
    pub(super) fn workspace(&self, directory: &str) -> Option<Arc<dyn FileTree>> {
        match self {
            Self::None => None,
            Self::Tree(tree) => Some(Arc::new(tree.other_workspace(directory))),
            Self::WorkingCopy(repository) => Some(Arc::new(WorkingCopy::new(
                repository.top()?.join(directory),
            ))),
        }
    }
}

/// A side that has not been read yet.
struct UnreadSide {
    side: GitSide,
    info: SideInfo,
}

impl UnreadSide {
    fn commit(name: &str, commit: GitCommit) -> Self {
        let info = SideInfo {
            name: name.to_owned(),
            commit: Some(commit.id.to_string()),
        };
        Self {
            side: GitSide::Commit(commit),
            info,
        }
    }

    fn index() -> Self {
        Self {
            side: GitSide::Index,
            info: SideInfo {
                name: "index".to_owned(),
                commit: None,
            },
        }
    }

    /// The working copy. A bare repository has none, so `HEAD` is used instead.
    fn working_copy(repository: &GitRepository) -> Result<Self, GitError> {
        if repository.is_bare() {
            return Ok(Self::commit("HEAD", repository.head_commit()?));
        }
        Ok(Self {
            side: GitSide::WorkingCopy,
            info: SideInfo {
                name: "working copy".to_owned(),
                commit: None,
            },
        })
    }
}

impl DiffRequest {
    /// Opens both sides.
    ///
    /// # Errors
    /// If there is no repository, a revision is unknown, or a side cannot be read.
    pub fn open(&self, root: &Path) -> Result<SidePair, RequestError> {
        match self {
            Self::Branch => {
                let repository = GitRepository::discover(root)?;
                let base = branch_base(&repository)?;
                let head = UnreadSide::working_copy(&repository)?;
                open_pair(repository, base, head)
            }
            Self::Since(revision) => {
                let repository = GitRepository::discover(root)?;
                let common = repository
                    .merge_base(&repository.resolve(revision)?, &repository.head_commit()?)?;
                let base = UnreadSide::commit(&format!("merge-base with {revision}"), common);
                let head = UnreadSide::working_copy(&repository)?;
                open_pair(repository, Some(base), head)
            }
            Self::Staged => {
                let repository = GitRepository::discover(root)?;
                let base = repository
                    .head()?
                    .commit()
                    .map(|commit| UnreadSide::commit("HEAD", commit.clone()));
                open_pair(repository, base, UnreadSide::index())
            }
            Self::Range(text) => {
                let repository = GitRepository::discover(root)?;
                let range = repository.range(text)?;
                let head = match range.head {
                    Some(commit) => {
                        UnreadSide::commit(range.head_name.as_deref().unwrap_or("HEAD"), commit)
                    }
                    None => UnreadSide::working_copy(&repository)?,
                };
                open_pair(
                    repository,
                    Some(UnreadSide::commit(&range.base_name, range.base)),
                    head,
                )
            }
            Self::Paths(before, after) => open_paths(before, after),
        }
    }
}

/// The merge base with the default branch. `None` before the first commit.
fn branch_base(repository: &GitRepository) -> Result<Option<UnreadSide>, GitError> {
    let head = repository.head()?;
    let Some(head) = head.commit() else {
        return Ok(None);
    };
    let default = repository.default_branch()?;
    let base = repository.merge_base(&default.commit, head)?;
    Ok(Some(UnreadSide::commit(
        &format!("merge-base with {}", default.name),
        base,
    )))
}

/// Opens both sides of a git comparison. `base` is `None` before the first commit.
fn open_pair(
    repository: GitRepository,
    base: Option<UnreadSide>,
    head: UnreadSide,
) -> Result<SidePair, RequestError> {
    let git_sides = base
        .as_ref()
        .map(|base| (base.side.clone(), head.side.clone()));
    let base_commit = match &git_sides {
        Some((GitSide::Commit(commit), _)) => Some(commit.clone()),
        _ => None,
    };

    let (mut base, mut base_files) = match base {
        Some(base) => open_side(&repository, base)?,
        None => {
            let info = SideInfo {
                name: "nothing (no commits yet)".to_owned(),
                commit: None,
            };
            (
                DiffSide::new(Arc::new(MemoryTree::default()), info)?,
                RepositoryFiles::None,
            )
        }
    };
    let (head, head_files) = open_side(&repository, head)?;

    let moved = moved_base(&repository, (&base, &base_files), (&head, &head_files))?;
    let (changed, skipped) = match (moved, git_sides) {
        (None, Some((old, new))) => {
            let scopes = [
                &WorkspaceScope::of(&base.manifest),
                &WorkspaceScope::of(&head.manifest),
            ];
            let (changed, skipped) = repository.diff(&old, &new, scopes)?;
            let paths = |side: usize| {
                changed
                    .iter()
                    .filter(move |file| [file.before, file.after][side].is_some())
                    .map(|file| file.path.to_string())
            };
            ([0, 1].map(|side| paths(side).collect()), skipped)
        }
        (moved, _) => {
            if let Some((moved, tree)) = moved {
                (base, base_files) = (moved, RepositoryFiles::Tree(tree));
            }
            (differing_files(&base, &head)?, head.tree.problems())
        }
    };

    let repository_files = [base_files, head_files];
    Ok(SidePair {
        repository: Some(repository),
        base_commit,
        repository_files,
        ..SidePair::new(base, head, changed, skipped)
    })
}

fn open_side(
    repository: &GitRepository,
    UnreadSide { side, info }: UnreadSide,
) -> Result<(DiffSide, RepositoryFiles), RequestError> {
    let tree = match side {
        GitSide::Commit(commit) => Arc::new(repository.tree(&commit)?),
        GitSide::Index => Arc::new(repository.index_tree()?),
        GitSide::WorkingCopy => {
            return Ok((
                DiffSide::new(repository.working_tree()?, info)?,
                RepositoryFiles::WorkingCopy(repository.clone()),
            ));
        }
    };
    Ok((
        DiffSide::new(Arc::<GitTree>::clone(&tree), info)?,
        RepositoryFiles::Tree(tree),
    ))
}

/// The old side of a workspace that moved to another directory: a workspace whose old directory no
/// longer has a `Runi.toml`. If there are several, the one with the same name. `None` if the
/// workspace did not move.
fn moved_base(
    repository: &GitRepository,
    (base, base_files): (&DiffSide, &RepositoryFiles),
    (head, head_files): (&DiffSide, &RepositoryFiles),
) -> Result<Option<(DiffSide, Arc<GitTree>)>, RequestError> {
    let RepositoryFiles::Tree(tree) = base_files else {
        return Ok(None);
    };
    if base.has_manifest() || !head.has_manifest() {
        return Ok(None);
    }

    let mut directories = tree.workspaces().directories;
    if directories.is_empty() {
        return Ok(None);
    }
    let existing = head_files.workspaces().directories;
    directories
        .retain(|directory| directory != repository.prefix() && !existing.contains(directory));

    let mut candidates = Vec::new();
    for directory in directories {
        let tree = Arc::new(tree.other_workspace(&directory));
        let target = if directory.is_empty() {
            "the repository root".to_owned()
        } else {
            format!("{directory}/")
        };
        let info = SideInfo {
            name: format!("{} (in {target})", base.info.name),
            commit: base.info.commit.clone(),
        };
        candidates.push((DiffSide::new(Arc::<GitTree>::clone(&tree), info)?, tree));
    }

    if candidates.len() > 1 {
        candidates.retain(|(side, _)| side.manifest.name == head.manifest.name);
    }
    Ok(candidates.pop().filter(|_| candidates.is_empty()))
}

fn open_paths(before: &Path, after: &Path) -> Result<SidePair, RequestError> {
    let is_contract = |path: &Path| {
        path.is_file()
            && path
                .extension()
                .is_some_and(|extension| extension == "contract")
    };
    let open = if is_contract(before) && is_contract(after) {
        open_contract
    } else {
        open_directory
    };
    SidePair::of_sides(open(before)?, open(after)?)
}

fn open_directory(path: &Path) -> Result<DiffSide, RequestError> {
    if !path.join(manifest::FILE).is_file() {
        return Err(RequestError::NotComparable(path.to_path_buf()));
    }
    Ok(DiffSide::new(
        Arc::new(WorkingCopy::new(path)),
        path_info(path),
    )?)
}

/// A workspace that contains only this contract.
fn open_contract(path: &Path) -> Result<DiffSide, RequestError> {
    let io_error = |source| RequestError::Io {
        path: path.to_path_buf(),
        source,
    };
    let size = std::fs::metadata(path).map_err(io_error)?.len();
    if usize::try_from(size).map_or(true, |size| size > MAX_BYTES) {
        return Err(io_error(io::Error::new(
            io::ErrorKind::FileTooLarge,
            "the file is too large for a contract",
        )));
    }
    let bytes = std::fs::read(path).map_err(io_error)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Ok(DiffSide::new(
        Arc::new(MemoryTree::new([(format!("contracts/{name}"), bytes)])),
        path_info(path),
    )?)
}

fn path_info(path: &Path) -> SideInfo {
    SideInfo {
        name: path.display().to_string(),
        commit: None,
    }
}

/// The files that differ between two trees, found by reading all of them.
fn differing_files(base: &DiffSide, head: &DiffSide) -> Result<[Vec<String>; 2], OpenError> {
    let files = |side: &DiffSide| -> Result<BTreeSet<String>, OpenError> {
        Ok(side
            .files()
            .map_err(|error| side.unreadable(error))?
            .iter()
            .map(|file| file.path.to_string())
            .collect())
    };
    let (old, new) = (files(base)?, files(head)?);
    // A file can leave the workspace without a change, for example if `Runi.toml` excludes it.
    let differs = |path: &&String| {
        old.contains(*path) != new.contains(*path)
            || base.tree.read(path).ok() != head.tree.read(path).ok()
    };
    let changed: BTreeSet<String> = old.union(&new).filter(differs).cloned().collect();
    Ok([old, new].map(|side| side.intersection(&changed).cloned().collect()))
}
