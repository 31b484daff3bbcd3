//! One of the two compared versions: its file tree, and the parsed contents of changed files.

use super::change::ChangedItem;
use super::contract::LocatedContract;
use super::report::SideInfo;
use crate::git::GitError;
use rayon::prelude::*;
use runi_lang::ast::{ContractFile, FeatureFile, ItemSpans};
use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax;
use runi_lang::workspace::files::{FileEntry, FileRole, WorkspaceScope};
use runi_lang::workspace::manifest::{self, DEFAULT_ENVIRONMENT, WorkspaceManifest};
use runi_lang::workspace::{Environment, FileTree, OpenError};
use runi_model::contract::Contract;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, SpanTarget, TextSize};
use runi_model::diagnostics::syntax::file_too_large;
use runi_model::diagnostics::workspace::{duplicate_contract, unreadable_file};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// One of the two compared versions of the workspace.
#[derive(Debug, Clone)]
pub struct DiffSide {
    pub tree: Arc<dyn FileTree>,
    pub info: SideInfo,
    /// The parsed `Runi.toml`, or the default if there is none.
    pub manifest: WorkspaceManifest,
    /// `None` if there is no `Runi.toml`.
    pub(super) manifest_text: Option<Arc<str>>,
    pub(super) manifest_problems: Vec<Diagnostic>,
    /// The name of the environment whose variables, sources and sinks are used.
    environment: String,
    /// The result of [`DiffSide::files`].
    files: Arc<OnceLock<Arc<[FileEntry]>>>,
}

impl DiffSide {
    /// Reads `Runi.toml` from the tree. A tree without one counts as a workspace that does not
    /// exist yet.
    ///
    /// # Errors
    /// If `Runi.toml` exists but cannot be read.
    pub fn new(tree: Arc<dyn FileTree>, info: SideInfo) -> Result<Self, OpenError> {
        match tree.read(manifest::FILE) {
            Ok(bytes) => Ok(Self::with_manifest(tree, info, &bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Ok(Self::without_manifest(tree, info))
            }
            Err(source) => Err(OpenError::Io {
                path: manifest::FILE.to_owned(),
                source,
            }),
        }
    }

    fn without_manifest(tree: Arc<dyn FileTree>, info: SideInfo) -> Self {
        let environment = DEFAULT_ENVIRONMENT.to_owned();
        Self {
            tree,
            info,
            manifest: WorkspaceManifest::default(),
            manifest_text: None,
            manifest_problems: Vec::new(),
            environment,
            files: Arc::default(),
        }
    }

    /// Creates a side from the contents of its `Runi.toml`.
    pub(super) fn with_manifest(tree: Arc<dyn FileTree>, info: SideInfo, bytes: &[u8]) -> Self {
        let text: Arc<str> = String::from_utf8_lossy(bytes).into();
        let reading = manifest::read(manifest::FILE, &text);
        Self {
            manifest: reading.manifest,
            manifest_text: Some(text),
            manifest_problems: reading.diagnostics,
            ..Self::without_manifest(tree, info)
        }
    }

    /// All files of the workspace, sorted by path. The result is cached, because listing thousands
    /// of files is slow.
    ///
    /// # Errors
    ///
    /// If the tree cannot be listed.
    pub(super) fn files(&self) -> io::Result<Arc<[FileEntry]>> {
        if let Some(files) = self.files.get() {
            return Ok(Arc::clone(files));
        }
        let listed = self.tree.list(&WorkspaceScope::of(&self.manifest))?;
        Ok(Arc::clone(self.files.get_or_init(|| listed.into())))
    }

    /// The paths of all files of the workspace with this role, sorted.
    ///
    /// # Errors
    /// As [`Self::files`].
    pub(super) fn paths(&self, role: FileRole) -> io::Result<Vec<Arc<str>>> {
        Ok(self
            .files()?
            .iter()
            .filter(|file| file.role == role)
            .map(|file| Arc::clone(&file.path))
            .collect())
    }

    /// The error for a side whose files cannot be listed or read.
    pub(super) fn unreadable(&self, source: io::Error) -> OpenError {
        OpenError::Io {
            path: self.info.name.clone(),
            source,
        }
    }

    #[must_use]
    pub fn has_manifest(&self) -> bool {
        self.manifest_text.is_some()
    }

    /// The environment whose variables, sources and sinks are used.
    pub(super) fn environment(&self) -> Environment {
        self.manifest
            .environments
            .get(&self.environment)
            .cloned()
            .unwrap_or_default()
    }

    /// This side with another environment selected, if that environment exists.
    pub(super) fn in_environment(&self, name: &str) -> Self {
        let environment = if self.manifest.environments.contains_key(name) {
            name
        } else {
            &self.environment
        };
        Self {
            environment: environment.to_owned(),
            ..self.clone()
        }
    }
}

/// A contract and the file that declares it.
#[derive(Debug, Clone)]
pub struct ParsedContract {
    pub contract: Arc<Contract>,
    /// Relative to the workspace.
    pub path: Arc<str>,
    /// The locations of everything in the file.
    pub spans: Arc<ItemSpans>,
    /// The text of the file.
    pub text: Arc<str>,
}

impl ParsedContract {
    #[must_use]
    pub fn located(&self) -> LocatedContract<'_> {
        LocatedContract::new(&self.contract, &self.path, &self.spans)
    }

    /// The location of the contract's name.
    pub(super) fn span(&self) -> DiagnosticSpan {
        let range = self.spans.get(&self.contract.name);
        range.map_or_else(
            || DiagnosticSpan::file(self.path.as_ref()),
            |range| DiagnosticSpan::range(self.path.as_ref(), range),
        )
    }

    /// Whether the contract has an `@compatibility` tag.
    pub(super) fn has_compatibility(&self) -> bool {
        self.spans
            .get(&format!("{}/@compatibility", self.contract.name))
            .is_some()
    }
}

/// The parsed contents of changed files.
#[derive(Debug, Default)]
pub(super) struct ParsedFiles {
    /// Contracts without errors, by name.
    pub(super) contracts: BTreeMap<String, ParsedContract>,
    /// Features without errors, by path.
    pub(super) features: BTreeMap<Arc<str>, FeatureFile>,
    /// Files with errors.
    pub(super) broken: BTreeSet<Arc<str>>,
    /// Items that cannot be compared, because of errors in their files.
    pub(super) excluded: BTreeSet<ChangedItem>,
    pub(super) problems: Vec<Diagnostic>,
    pub(super) texts: BTreeMap<String, Arc<str>>,
}

impl ParsedFiles {
    /// Reads and parses files of a side. Files that the side does not have are skipped.
    ///
    /// # Errors
    /// If a file is missing from the git repository, because the comparison would be incomplete
    /// without it.
    pub(super) fn read(side: &DiffSide, paths: &[String]) -> Result<Self, GitError> {
        let scope = WorkspaceScope::of(&side.manifest);
        let wanted: Vec<(&String, FileRole)> = paths
            .iter()
            .filter_map(|path| Some((path, scope.role(path)?)))
            .collect();
        let files: Result<Vec<Option<ParsedFile>>, GitError> = wanted
            .into_par_iter()
            .map(|(path, role)| ParsedFile::read(side, path, role))
            .collect();
        let mut parsed = Self::default();
        for file in files?.into_iter().flatten() {
            parsed.add(file);
        }
        Ok(parsed)
    }

    /// Whether this side may have the item in a file with errors, although it is not among the
    /// parsed items.
    pub(super) fn may_contain(&self, item: &ChangedItem, path: &Arc<str>) -> bool {
        self.excluded.contains(item) || self.broken.contains(path)
    }

    fn add(&mut self, file: ParsedFile) {
        let ParsedFile {
            path,
            content,
            diagnostics,
        } = file;

        let errors: Vec<Diagnostic> = diagnostics
            .into_iter()
            .filter(Diagnostic::is_error)
            .collect();
        if !errors.is_empty() {
            self.broken.insert(Arc::clone(&path));
        }

        if let Some((text, items)) = content {
            self.texts.insert(path.to_string(), Arc::clone(&text));
            match items {
                FileItems::Contracts(file) => self.add_contracts(file, &path, &text, &errors),
                FileItems::Feature(feature) if errors.is_empty() => {
                    self.features.insert(path, Arc::unwrap_or_clone(feature));
                }
                FileItems::Feature(feature) => self.excluded.extend(ChangedItem::all_in(&feature)),
            }
        }

        self.problems.extend(errors);
    }

    /// Adds the contracts of a file. An error in one contract does not exclude the others.
    fn add_contracts(
        &mut self,
        file: ContractFile,
        path: &Arc<str>,
        text: &Arc<str>,
        errors: &[Diagnostic],
    ) {
        let broken = contracts_with_errors(&file, text, errors);
        let spans = Arc::new(file.spans);
        for contract in file.contracts {
            let name = contract.name.clone();
            if broken.contains(&name) {
                self.excluded.insert(ChangedItem::contract(&name));
                continue;
            }

            let parsed = ParsedContract {
                contract: Arc::new(contract),
                path: Arc::clone(path),
                spans: Arc::clone(&spans),
                text: Arc::clone(text),
            };
            match self.contracts.entry(name) {
                Entry::Vacant(entry) => {
                    entry.insert(parsed);
                }
                // As in the compiler, the first file by path takes precedence.
                Entry::Occupied(first) => self.problems.push(duplicate_contract(
                    parsed.span(),
                    first.key(),
                    first.get().span(),
                )),
            }
        }
    }
}

/// The contracts that an error is in or refers to. A contract extends from its first line to the
/// next contract.
fn contracts_with_errors(
    file: &ContractFile,
    text: &str,
    errors: &[Diagnostic],
) -> BTreeSet<String> {
    let line_start = |at: TextSize| {
        text.get(..usize::from(at))
            .and_then(|before| before.rfind('\n'))
            .map_or(0, |end| end + 1)
    };
    let start = |contract: &Contract| {
        Some((
            line_start(file.spans.get(&contract.name)?.start()),
            contract.name.clone(),
        ))
    };

    let mut starts: Vec<(usize, String)> = file.contracts.iter().filter_map(start).collect();
    starts.sort_unstable();

    let mut broken = BTreeSet::new();
    for span in errors.iter().flat_map(|error| {
        error
            .labels
            .iter()
            .map(|label| &label.span)
            .chain([&error.span])
    }) {
        let position = match &span.at {
            SpanTarget::Range(range) => Some(range.start()),
            SpanTarget::Item(item) => file.spans.get(&item.0).map(|range| range.start()),
            SpanTarget::File => None,
        };
        match position.map(usize::from) {
            Some(position) => broken.extend(
                starts
                    .iter()
                    .rev()
                    .find(|(start, _)| *start <= position)
                    .map(|(_, name)| name.clone()),
            ),
            None => broken.extend(file.contracts.iter().map(|contract| contract.name.clone())),
        }
    }

    broken
}

struct ParsedFile {
    path: Arc<str>,
    /// The text and its items. `None` if the file cannot be read.
    content: Option<(Arc<str>, FileItems)>,
    diagnostics: Vec<Diagnostic>,
}

impl ParsedFile {
    /// Parses a file. Returns `None` if it does not exist on this side, or is not a contract or
    /// feature.
    fn read(side: &DiffSide, path: &str, role: FileRole) -> Result<Option<Self>, GitError> {
        let Some(kind) = role.grammar() else {
            return Ok(None);
        };
        let unreadable = |problem| {
            Ok(Some(Self {
                path: path.into(),
                content: None,
                diagnostics: vec![problem],
            }))
        };

        let Some(stat) = side.tree.stat(path) else {
            return Ok(None);
        };
        // Links do not belong to the workspace. Commits treat them the same way.
        if side
            .tree
            .disk_root()
            .is_some_and(|root| is_linked(root, path))
        {
            return Ok(None);
        }

        let size = usize::try_from(stat.size).unwrap_or(usize::MAX);
        if size > syntax::MAX_BYTES {
            return unreadable(file_too_large(DiagnosticSpan::file(path), size));
        }
        let bytes = match side.tree.read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return match GitError::from_io(&error) {
                    Some(error) => Err(error),
                    None => unreadable(unreadable_file(path, &error.to_string().to_lowercase())),
                };
            }
        };

        match syntax::decode(&bytes) {
            (_, Some(problem)) => unreadable(problem.into_diagnostic(path)),
            (text, None) => {
                let model = read_model(path, kind, &text);
                Ok(Some(Self {
                    path: path.into(),
                    content: Some((text.into(), model.items)),
                    diagnostics: model.diagnostics,
                }))
            }
        }
    }
}

/// Whether a path leads through a symbolic link.
fn is_linked(root: &Path, path: &str) -> bool {
    let mut current = root.to_path_buf();
    path.split('/').any(|part| {
        current.push(part);
        current
            .symlink_metadata()
            .is_ok_and(|metadata| metadata.is_symlink())
    })
}
