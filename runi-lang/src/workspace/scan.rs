//! Finds changed files by metadata and hash, and updates the inputs of the database.

use super::cache;
use super::datasets::ScenarioDatasets;
use super::files::{FileEntry, FileRole, FileStat, FileTree, WorkspaceScope};
use super::index::{ExportNamespace, ExportedName, IndexedFlows, ItemDigest, LazySummary, exports};
use super::{OpenError, Workspace, WorkspaceSettings, herd, lock, manifest};
use crate::db;
use crate::db::{FileCheck, FileInput, LookupDependency};
use crate::syntax;
use rayon::prelude::*;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::syntax::file_too_large;
use runi_model::diagnostics::workspace as problems;
use runi_state as state;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// A file that was modified more recently than this may change again without a new timestamp,
/// because file systems have coarse clocks.
const RACY_NS: u64 = 50_000_000;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ScannedFile {
    pub(super) role: FileRole,
    /// The metadata of this content; `None` when it is not reliable.
    pub(super) stat: Option<FileStat>,
    pub(super) hash: [u8; 32],
    /// The reason why there is no text.
    #[serde(skip)]
    pub(super) unreadable: Option<Box<Diagnostic>>,
    /// The file in the database, if its text was needed.
    #[serde(skip)]
    pub(super) input: Option<FileInput>,
    pub(super) exports: Arc<[ExportedName]>,
    pub(super) summary: LazySummary,
    /// The flows of its reusable steps, in definition order.
    pub(super) flows: Arc<[IndexedFlows]>,
    /// Whether a source depends on the scenario that writes its data.
    pub(super) has_references: bool,
    /// The datasets of each scenario. `None` until a reference in the workspace needs them.
    pub(super) datasets: Option<Vec<ScenarioDatasets>>,
    pub(super) check: Arc<FileCheck>,
    /// Digests of what the check looked up in other files, in the order of
    /// [`FileCheck::dependencies`].
    pub(super) dependency_digests: Arc<[ItemDigest]>,
    #[serde(skip)]
    pub(super) herd: Option<Box<herd::ParsedHerd>>,
}

impl ScannedFile {
    /// Whether this is a contract or feature with a valid text.
    pub(super) fn is_readable(&self) -> bool {
        self.role.grammar().is_some() && self.unreadable.is_none()
    }

    /// Whether it has scenarios. This does not decode its summary.
    pub(super) fn has_scenarios(&self) -> bool {
        let mut exports = self.exports.iter();
        exports.any(|export| export.space == ExportNamespace::Scenario)
    }

    pub(super) fn herd(&self) -> Option<&herd::Herd> {
        self.herd.as_ref()?.herd.as_ref()
    }

    /// Whether something that its check looked up has another digest now. Dependencies for which
    /// `digest` returns `None` are ignored.
    pub(super) fn has_changed_lookups(
        &self,
        digest: impl Fn(&LookupDependency) -> Option<ItemDigest>,
    ) -> bool {
        let dependencies = self.check.dependencies.iter();
        dependencies
            .zip(self.dependency_digests.iter())
            .any(|(dependency, known)| digest(dependency).is_some_and(|now| now != *known))
    }

    fn empty(role: FileRole) -> Self {
        Self {
            role,
            stat: None,
            hash: [0; 32],
            unreadable: None,
            input: None,
            exports: Arc::from([]),
            summary: LazySummary::Ready(Arc::default()),
            flows: Arc::from([]),
            has_references: false,
            datasets: None,
            check: Arc::default(),
            dependency_digests: Arc::from([]),
            herd: None,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ScanResult {
    /// New and changed contracts and features.
    pub(super) changed: Vec<Arc<str>>,
    /// Whether the cache on disk is outdated.
    pub(super) worth_storing: bool,
}

/// Returns an error for a file with invalid bytes, because every fix of such a file would change
/// them.
fn decode(path: &str, bytes: &[u8]) -> Result<Arc<str>, Box<Diagnostic>> {
    match syntax::decode(bytes) {
        (text, None) => Ok(Arc::from(text)),
        (_, Some(problem)) => Err(Box::new(problem.into_diagnostic(path))),
    }
}

enum ScannedContent {
    Same,
    Text([u8; 32], Arc<str>),
    Unreadable(Box<Diagnostic>),
}

/// Reads a file and compares it with `known`, the hash of its previous content.
fn content(tree: &dyn FileTree, entry: &FileEntry, known: Option<[u8; 32]>) -> ScannedContent {
    if usize::try_from(entry.stat.size).is_ok_and(|size| size > syntax::MAX_BYTES) {
        // Checked before reading, so that a misplaced data file does not fill the memory.
        let size = usize::try_from(entry.stat.size).unwrap_or(usize::MAX);
        return ScannedContent::Unreadable(Box::new(file_too_large(
            DiagnosticSpan::file(entry.path.as_ref()),
            size,
        )));
    }

    let bytes = match tree.read_listed(entry) {
        Ok(bytes) => bytes,
        Err(error) => {
            return ScannedContent::Unreadable(Box::new(problems::unreadable_file(
                &entry.path,
                &error.to_string().to_lowercase(),
            )));
        }
    };

    let hash = *blake3::hash(&bytes).as_bytes();
    if known == Some(hash) {
        return ScannedContent::Same;
    }

    match decode(&entry.path, &bytes) {
        Ok(text) => ScannedContent::Text(hash, text),
        Err(problem) => ScannedContent::Unreadable(problem),
    }
}

/// The settings digest and engine version of the cached checks, and the checked files.
type CheckCache = ((ItemDigest, String), Vec<(Arc<str>, ScannedFile)>);

fn load_cache(tree: &dyn FileTree, environment: &str) -> Option<CheckCache> {
    // A symbolic link could point to a foreign cache.
    let folder = state::readable_path(tree.disk_root()?, "cache").ok()?;
    cache::load(&folder.join(cache::name(environment)))
}

impl Workspace {
    /// Reads `Runi.toml` and `Runi.lock`.
    pub(super) fn refresh_settings(&mut self) -> Result<(), OpenError> {
        let bytes = self
            .tree
            .read(manifest::FILE)
            .map_err(OpenError::io(manifest::FILE))?;
        let text: Arc<str> = String::from_utf8_lossy(&bytes).into();
        let reading = if text == self.settings.text && !text.is_empty() {
            std::mem::take(&mut self.settings.reading)
        } else {
            manifest::read(manifest::FILE, &text)
        };

        let Some(environment) = reading.manifest.environments.get(&self.environment_name) else {
            let known = reading.manifest.environments.keys().cloned().collect();
            return Err(OpenError::UnknownEnvironment {
                name: self.environment_name.clone(),
                known,
            });
        };

        let lock_text = match self.tree.read(lock::FILE) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            read => Some(read.map_err(OpenError::io(lock::FILE))?),
        };
        let lock_text = lock_text.as_deref().map(String::from_utf8_lossy);
        let lock = lock::PackageLock::read(lock_text.as_deref());

        let mut environment = environment.clone();
        for (name, text) in &self.variables {
            let Some(variable) = environment.vars.get_mut(name) else {
                return Err(OpenError::UnknownVariable {
                    name: name.clone(),
                    known: environment.vars.into_keys().collect(),
                });
            };
            *variable = variable
                .with_text(text)
                .map_err(|why| OpenError::InvalidVariable {
                    name: name.clone(),
                    text: text.clone(),
                    ty: variable.ty.to_string(),
                    why: why.to_string(),
                })?;
        }

        let plugins;
        (environment.plugins, plugins) =
            super::plugin::load(self.tree.as_ref(), &reading.manifest, lock.as_ref().ok());

        environment.unrelated_writers = reading.manifest.unrelated_writers(&environment);

        let environment = Arc::new(environment);
        let herds = Arc::clone(&self.settings.herds);
        self.settings = WorkspaceSettings {
            text,
            lock,
            packages: Vec::new(),
            plugins,
            environment,
            herds,
            reading,
        };
        Ok(())
    }

    /// Lists all files and reads those that may have changed.
    pub(super) fn scan(&mut self) -> Result<ScanResult, OpenError> {
        let mut scanned = ScanResult::default();
        let scope = WorkspaceScope::of(self.manifest());
        let (tree, environment) = (self.tree.as_ref(), self.environment_name.as_str());
        let needs_cache = !std::mem::replace(&mut self.cache_loaded, true);
        let (cache, entries) = rayon::join(
            || needs_cache.then(|| load_cache(tree, environment)),
            || tree.list(&scope),
        );
        let entries = entries.map_err(|source| OpenError::List { source })?;
        if let Some(cache) = cache {
            scanned.worth_storing = cache.is_none() && tree.disk_root().is_some();
            if let Some(((world, engine), files)) = cache {
                (self.checked_world, self.checked_engine, self.files) =
                    (Some(world), engine, files.into_iter().collect());
            }
        }
        scanned.worth_storing |= self.forget_missing(&entries);

        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .ok()
            .and_then(|since| u64::try_from(since.as_nanos()).ok());
        let suspects: Vec<&FileEntry> = entries
            .iter()
            .filter(|entry| self.may_have_changed(entry))
            .collect();
        let contents: Vec<ScannedContent> = {
            let (tree, files) = (self.tree.as_ref(), &self.files);
            let known = |path: &Arc<str>| {
                files
                    .get(path)
                    .filter(|file| file.unreadable.is_none())
                    .map(|file| file.hash)
            };
            let suspects: Vec<_> = suspects
                .iter()
                .map(|entry| (*entry, known(&entry.path)))
                .collect();
            suspects
                .into_par_iter()
                .map(|(entry, known)| content(tree, entry, known))
                .collect()
        };
        let (mut texts, mut exports_changed) = (Vec::new(), false);
        for (entry, content) in suspects.into_iter().zip(contents) {
            // Without a time, two contents of one size look the same; blobs of a commit have none
            // and never change.
            let has_time = entry.stat.modified_ns != 0 || self.tree.disk_root().is_none();
            let trusted = has_time
                && now.is_none_or(|now| entry.stat.modified_ns.saturating_add(RACY_NS) < now);
            let file = self
                .files
                .entry(Arc::clone(&entry.path))
                .or_insert_with(|| ScannedFile::empty(entry.role));
            scanned.worth_storing |=
                trusted && entry.role.grammar().is_some() && file.stat != Some(entry.stat);
            file.stat = trusted.then_some(entry.stat);
            match content {
                ScannedContent::Same => continue,
                ScannedContent::Unreadable(problem) => {
                    exports_changed |= !file.exports.is_empty();
                    let input = file.input;
                    *file = ScannedFile {
                        unreadable: Some(problem),
                        input,
                        ..ScannedFile::empty(entry.role)
                    };
                }
                ScannedContent::Text(hash, text) => {
                    file.hash = hash;
                    file.unreadable = None;
                    match entry.role.grammar() {
                        Some(_) => texts.push((Arc::clone(&entry.path), text)),
                        None => file.herd = Some(Box::new(herd::read(&entry.path, &text))),
                    }
                }
            }
        }
        if exports_changed {
            self.mark_exports_changed();
        }
        self.collect_herds();
        self.settings.packages = match &self.settings.lock {
            Ok(lock) => lock::verify(lock, self.manifest(), |name| self.package_content(name)),
            Err(problem) => vec![(**problem).clone()],
        };
        scanned.changed = self.update_texts(texts);
        Ok(scanned)
    }

    /// The hash of the files of a package. `None` if there are none.
    fn package_content(&self, name: &str) -> Option<String> {
        let start = format!("{}/{name}/", manifest::PACKAGES);
        let mut files: std::collections::BTreeMap<&str, _> = self
            .files
            .iter()
            .filter_map(|(path, file)| Some((path.strip_prefix(&start)?, file.hash)))
            .collect();
        let of_plugins = self
            .locked_packages()
            .iter()
            .filter(|package| package.name == name)
            .flat_map(|package| &package.plugin_files);
        files.extend(of_plugins.filter_map(|path| {
            Some((
                path.as_str(),
                blake3::hash(&self.tree.read(&format!("{start}{path}")).ok()?).into(),
            ))
        }));
        (!files.is_empty()).then(|| lock::content(files.into_iter()))
    }

    fn may_have_changed(&self, entry: &FileEntry) -> bool {
        !self.trusts_mtime
            || self
                .files
                .get(&entry.path)
                .is_none_or(|file| file.stat != Some(entry.stat))
    }

    fn forget_missing(&mut self, entries: &[FileEntry]) -> bool {
        let present: BTreeSet<&str> = entries.iter().map(|entry| entry.path.as_ref()).collect();
        let before = self.files.len();
        self.files.retain(|path, _| present.contains(path.as_ref()));
        let gone = self.files.len() != before;
        if gone {
            self.mark_exports_changed();
        }
        gone
    }

    fn collect_herds(&mut self) {
        let mut herds = db::HerdsByName::new();
        for herd in self.files.values().filter_map(ScannedFile::herd) {
            herds
                .entry(herd.name.clone())
                .or_insert_with(|| Arc::new(herd.clone()));
        }
        if *self.settings.herds != herds {
            self.settings.herds = Arc::new(herds);
        }
    }

    /// Updates file contents in the database, and records whether any exports changed.
    pub(super) fn update_texts(&mut self, texts: Vec<(Arc<str>, Arc<str>)>) -> Vec<Arc<str>> {
        let mut inputs = Vec::with_capacity(texts.len());
        for (path, text) in texts {
            let Some(file) = self.files.get_mut(&path) else {
                continue;
            };
            let Some(kind) = file.role.grammar() else {
                continue;
            };
            let input = match file.input {
                Some(input) => {
                    db::set_text(&mut self.db, input, text);
                    input
                }
                None => db::add_file(&self.db, &path, kind, text),
            };
            file.input = Some(input);
            inputs.push((path, input));
        }

        let summaries: Vec<_> = inputs
            .into_par_iter()
            .map_with(self.db.clone(), |db, (path, input)| {
                let summary = Arc::clone(db::summary(db, input));
                let exports: Arc<[ExportedName]> = exports(&summary).into();
                let has_references = summary.has_references;
                let summary = LazySummary::new(summary, input.kind(&*db), input.text(&*db));
                (path, summary, exports, has_references)
            })
            .collect();

        let mut changed = Vec::with_capacity(summaries.len());
        let mut exports_changed = false;
        for (path, summary, exports, has_references) in summaries {
            if let Some(file) = self.files.get_mut(&path) {
                // The digests cover everything in a summary that other files can look up.
                exports_changed |= file.exports != exports;
                file.has_references = has_references;
                (file.exports, file.summary) = (exports, summary);
            }
            changed.push(path);
        }

        if exports_changed {
            self.mark_exports_changed();
        }
        changed
    }

    /// The file in the database. Reads its text if no check needed it before. `None` for a file
    /// without a text.
    pub(super) fn input(&mut self, path: &Arc<str>) -> Result<Option<FileInput>, OpenError> {
        let Some(file) = self.files.get_mut(path) else {
            return Ok(None);
        };
        let Some(kind) = file.role.grammar() else {
            return Ok(None);
        };
        if file.input.is_some() || file.unreadable.is_some() {
            return Ok(file.input.filter(|_| file.unreadable.is_none()));
        }
        let bytes = self.tree.read(path).map_err(OpenError::io(path))?;
        match decode(path, &bytes) {
            Ok(text) => file.input = Some(db::add_file(&self.db, path, kind, text)),
            Err(problem) => file.unreadable = Some(problem),
        }
        Ok(file.input)
    }

    /// Writes the cache while `meanwhile` runs. Errors are ignored, because the cache only saves
    /// time.
    pub(super) fn store_cache<T>(&self, meanwhile: impl FnOnce() -> T) -> T {
        let Some(root) = self.tree.disk_root() else {
            return meanwhile();
        };

        let files: Vec<(&Arc<str>, &ScannedFile)> = self
            .files
            .iter()
            .filter(|(_, file)| file.is_readable())
            .collect();
        let header = (self.world_key(), &self.checked_engine);
        let environment = &self.environment_name;
        let store = || {
            let folder = state::create_directory(root, "cache").map_err(std::io::Error::other)?;
            cache::store(&folder.join(cache::name(environment)), &header, &files)
        };

        rayon::in_place_scope(|scope| {
            scope.spawn(|_| {
                if let Err(error) = store() {
                    tracing::debug!(%error, "the check cache was not written");
                }
            });
            meanwhile()
        })
    }
}
