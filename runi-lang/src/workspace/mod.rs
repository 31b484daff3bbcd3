//! A workspace: its files, manifest, environments, herds, lock and check cache.
//!
//! [`Workspace`] finds the files that changed since the last check (in this process, or in an
//! earlier one through the check cache) and runs the queries of [`crate::db`] for them. It also
//! does what queries must not do: it accesses the disk, and checks the rules that concern all files
//! at once.

mod artifact_tree;
mod budget;
mod cache;
mod datasets;
mod digests;
pub mod directory;
mod edit;
pub mod files;
pub mod fix;
pub mod herd;
pub mod ignored;
pub mod index;
mod links;
mod locations;
pub mod lock;
pub mod manifest;
mod memory_tree;
mod misplaced;
mod overrides;
pub mod package;
mod permission;
mod pipelines;
pub mod plugin;
mod processing;
mod report;
mod runnable;
mod scan;
pub mod summary;
mod toml_reader;
mod verify;
mod working_copy;

pub use artifact_tree::ArtifactTree;
pub use budget::CostBudget;
pub use cache::build_key;
pub use datasets::{DatasetIndex, SinkContractError};
pub use files::FileTree;
pub use herd::Herd;
pub use locations::{DeclaredLabels, LocationWriters};
pub use manifest::{
    ConnectionConfig, DEFAULT_ENVIRONMENT, EndpointOverride, Environment, SecretSource,
    WorkspaceManifest,
};
pub use memory_tree::MemoryTree;
pub use permission::Permission;
pub(crate) use pipelines::PipelineLookup;
pub use processing::ProcessingDetails;
pub use report::{CheckReport, CheckStats, PromiseCounts};
pub use runnable::{MissingRequirements, RunnableScenarios};
pub use working_copy::WorkingCopy;

use crate::check::{ContractEntry, ScenarioFacts};
use crate::db;
use crate::db::{CompilerDatabase, HerdsByName, QueryCounts};
use index::{ItemDigest, WorkspaceIndex};
use rayon::prelude::*;
use runi_model::diagnostic::Diagnostic;
use runi_model::sql::SqlEngine;
use scan::ScannedFile;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why a workspace could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("there is no `Runi.toml` in `{}` or its parent directories", .0.display())]
    NotAWorkspace(PathBuf),
    #[error(
        "`Runi.toml` has no environment `{name}`; it has {}",
        runi_model::text::quoted(known)
    )]
    UnknownEnvironment { name: String, known: Vec<String> },
    #[error("there is no variable `{name}`")]
    UnknownVariable { name: String, known: Vec<String> },
    #[error("`{text}` is not a value of the variable `{name}`, which has the type `{ty}`: {why}")]
    InvalidVariable {
        name: String,
        text: String,
        ty: String,
        why: String,
    },
    #[error("`{path}` cannot be read")]
    Io {
        path: String,
        source: std::io::Error,
    },
    #[error("the files of the workspace cannot be listed")]
    List { source: std::io::Error },
}

impl OpenError {
    fn io(path: &str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io {
            path: path.to_owned(),
            source,
        }
    }
}

/// A tree of files with a `Runi.toml`, in one environment.
#[derive(Debug)]
pub struct Workspace {
    tree: Arc<dyn FileTree>,
    environment_name: String,
    /// Variable overrides for this process.
    variables: Vec<(String, String)>,
    /// The time of the check, in seconds since 1970. `None` if it does not matter, as for a
    /// comparison.
    now: Option<i64>,
    settings: WorkspaceSettings,
    db: CompilerDatabase,
    files: BTreeMap<Arc<str>, ScannedFile>,
    index: Arc<WorkspaceIndex>,
    datasets: Arc<DatasetIndex>,
    /// Whether the exports of `files` are newer than `index`.
    index_is_stale: bool,
    /// Whether the exports changed since the checks in `files` were made.
    exports_changed: bool,
    /// The digest of the shared settings with which the checks in `files` were made.
    checked_world: Option<ItemDigest>,
    /// The version of the engine that made the checks; empty if there are none.
    checked_engine: String,
    cache_loaded: bool,
    /// Whether a file with the same size and modification time counts as unchanged.
    trusts_mtime: bool,
    stores_cache: bool,
}

/// The contents of `Runi.toml`, `Runi.lock` and the herds.
#[derive(Debug)]
struct WorkspaceSettings {
    text: Arc<str>,
    reading: manifest::ParsedManifest,
    lock: Result<lock::PackageLock, Box<Diagnostic>>,
    /// Differences between `Runi.lock`, the manifest and the files of packages.
    packages: Vec<Diagnostic>,
    /// The problems of plugins.
    plugins: Vec<Diagnostic>,
    environment: Arc<Environment>,
    herds: Arc<HerdsByName>,
}

impl Default for WorkspaceSettings {
    fn default() -> Self {
        Self {
            text: Arc::default(),
            reading: manifest::ParsedManifest::default(),
            lock: Ok(lock::PackageLock::default()),
            packages: Vec::new(),
            plugins: Vec::new(),
            environment: Arc::default(),
            herds: Arc::default(),
        }
    }
}

impl Workspace {
    /// Opens the workspace with the nearest `Runi.toml` in `dir` or its parents. `environment`
    /// defaults to `dev`.
    ///
    /// # Errors
    /// When there is no `Runi.toml`, when it cannot be read, or when it does not have the
    /// environment. [`Self::check`] reports problems in its contents.
    pub fn open(dir: &Path, environment: Option<&str>) -> Result<Self, OpenError> {
        let root =
            WorkingCopy::find(dir).ok_or_else(|| OpenError::NotAWorkspace(dir.to_path_buf()))?;
        Self::with_tree(Arc::new(WorkingCopy::new(root)), environment)
    }

    /// Opens a workspace over any tree of files.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn with_tree(
        tree: Arc<dyn FileTree>,
        environment: Option<&str>,
    ) -> Result<Self, OpenError> {
        let mut workspace = Self {
            tree,
            environment_name: environment.unwrap_or(DEFAULT_ENVIRONMENT).to_owned(),
            variables: Vec::new(),
            now: None,
            settings: WorkspaceSettings::default(),
            db: CompilerDatabase::default(),
            files: BTreeMap::new(),
            index: Arc::default(),
            datasets: Arc::default(),
            index_is_stale: true,
            exports_changed: false,
            checked_world: None,
            checked_engine: String::new(),
            cache_loaded: false,
            trusts_mtime: true,
            stores_cache: true,
        };
        workspace.refresh_settings()?;
        Ok(workspace)
    }

    /// Overrides variables of the environment.
    ///
    /// # Errors
    /// When there is no such variable, or when the value does not have its type.
    pub fn with_variables(mut self, variables: Vec<(String, String)>) -> Result<Self, OpenError> {
        self.variables = variables;
        self.refresh_settings()?;
        Ok(self)
    }

    /// Sets the current Unix time in seconds, so that checks also report expired items such as a
    /// `@release`.
    #[must_use]
    pub fn at_time(self, now: i64) -> Self {
        Self {
            now: Some(now),
            ..self
        }
    }

    /// Detects changes by content instead of size and modification time, which can be forged.
    #[must_use]
    pub fn comparing_contents(self) -> Self {
        Self {
            trusts_mtime: false,
            ..self
        }
    }

    /// The directory of the workspace, if it is on disk.
    #[must_use]
    pub fn root(&self) -> Option<&Path> {
        self.tree.disk_root()
    }

    #[must_use]
    pub fn manifest(&self) -> &WorkspaceManifest {
        &self.settings.reading.manifest
    }

    /// The packages in `Runi.lock`.
    #[must_use]
    pub fn locked_packages(&self) -> &[lock::LockedPackage] {
        self.settings
            .lock
            .as_ref()
            .map_or(&[], |lock| &lock.packages)
    }

    #[must_use]
    pub fn environment(&self) -> &Environment {
        &self.settings.environment
    }

    /// The herds by name. Empty before the first [`Self::check`].
    #[must_use]
    pub fn herds(&self) -> &BTreeMap<String, Arc<Herd>> {
        &self.settings.herds
    }

    /// The file of a herd.
    #[must_use]
    pub fn herd_path(&self, name: &str) -> Option<&str> {
        self.files
            .iter()
            .find(|(_, file)| file.herd().is_some_and(|herd| herd.name == name))
            .map(|(path, _)| path.as_ref())
    }

    #[must_use]
    pub fn tree(&self) -> &Arc<dyn FileTree> {
        &self.tree
    }

    /// The contracts, sorted by name. Empty before the first [`Self::check`].
    #[must_use]
    pub fn contracts(&self) -> Vec<ContractEntry> {
        self.index
            .names(index::ExportNamespace::Contract)
            .iter()
            .filter_map(|name| self.index.contract(name))
            .collect()
    }

    /// The facts of each scenario and the path of its file, by path and order. Empty before the
    /// first [`Self::check`].
    pub fn scenarios(&self) -> impl Iterator<Item = (&str, &ScenarioFacts)> {
        self.files.iter().flat_map(|(path, file)| {
            file.check
                .checked
                .scenarios
                .iter()
                .map(move |facts| (path.as_ref(), facts))
        })
    }

    /// The paths of all files that the compiler reads, sorted. Empty before the first
    /// [`Self::check`].
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(AsRef::as_ref)
    }

    /// The BLAKE3 hashes of the contents that were checked, by path.
    pub fn hashes(&self) -> impl Iterator<Item = (&str, blake3::Hash)> {
        self.files
            .iter()
            .filter(|(_, file)| file.unreadable.is_none())
            .map(|(path, file)| (path.as_ref(), file.hash.into()))
    }

    /// The paths of the files with the contracts, steps and sinks that the check of a file looked up.
    fn dependencies(&self, path: &str) -> impl Iterator<Item = String> {
        let dependencies = self
            .files
            .get(path)
            .into_iter()
            .flat_map(|file| &file.check.dependencies);
        dependencies.flat_map(|dependency| {
            let exporters = self.index.exporters(dependency).into_iter();
            exporters.chain(self.datasets.writers(dependency))
        })
    }

    /// The text of a file as it was checked.
    #[must_use]
    pub fn text(&self, path: &str) -> Option<Arc<str>> {
        if path == manifest::FILE {
            return Some(Arc::clone(&self.settings.text));
        }
        match self.files.get(path).and_then(|file| file.input) {
            Some(input) => Some(Arc::clone(input.text(&self.db))),
            None => Some(String::from_utf8_lossy(&self.tree.read(path).ok()?).into()),
        }
    }

    /// The exact content of a contract or a feature, if a check has read it. Files that the check
    /// cache knows are not read.
    #[must_use]
    pub fn loaded_text(&self, path: &str) -> Option<Arc<str>> {
        let input = self
            .files
            .get(path)
            .filter(|file| file.is_readable())?
            .input?;
        Some(Arc::clone(input.text(&self.db)))
    }

    /// How often each query ran in this process.
    #[must_use]
    pub fn counts(&self) -> QueryCounts {
        self.db.counts()
    }

    /// Checks the workspace: finds changed files on disk, checks those that a change can affect,
    /// and returns the problems of all files.
    ///
    /// `engine` is called only when a file must be checked, and at most once per workspace.
    ///
    /// # Errors
    /// When the tree cannot be listed, or the manifest no longer exists. Problems inside files are
    /// part of the report.
    pub fn check(
        &mut self,
        engine: impl FnOnce() -> Arc<dyn SqlEngine>,
    ) -> Result<CheckReport, OpenError> {
        let before = self.db.counts();
        self.refresh_settings()?;
        let scanned = self.scan()?;
        let world = self.world_key();
        let same_world = self.checked_world == Some(world);
        let exports_changed = std::mem::take(&mut self.exports_changed);
        self.update_world();

        let mut paths = self.files_to_check(&scanned.changed, same_world, exports_changed);
        let mut checked_anything = false;
        // The readers of a removed file may be affected although no other file has changed.
        if !paths.is_empty() || exports_changed && self.has_references() {
            let version = self.db.engine_or(engine).version();
            if version != self.checked_engine {
                paths = self.grammar_files().collect();
                self.checked_engine = version;
            }
            // If a check fails, the next run must not rely on the stored results.
            self.checked_world = None;
            if self.update_flows(&paths)? {
                self.update_world();
                paths.extend(self.files_to_check(&[], same_world, true));
                paths.sort_unstable();
                paths.dedup();
            }
            self.update_datasets(&paths)?;
            self.add_changed_readers(&mut paths);
            self.check_files(&paths)?;
            checked_anything = true;
        } else if self.datasets.is_empty() {
            // The results are from the cache, but pipelines need the index.
            self.update_datasets(&[])?;
        }
        self.checked_world = Some(world);
        let report = || self.report(self.db.counts().since(before));
        let is_cache_outdated = checked_anything || scanned.worth_storing || !same_world;
        Ok(if is_cache_outdated && self.stores_cache {
            self.store_cache(report)
        } else {
            report()
        })
    }

    /// The files that must be checked.
    fn files_to_check(
        &self,
        changed: &[Arc<str>],
        same_world: bool,
        exports_changed: bool,
    ) -> Vec<Arc<str>> {
        if !same_world {
            return self.grammar_files().collect();
        }
        let mut paths: Vec<Arc<str>> = changed.to_vec();
        if exports_changed {
            paths.extend(
                self.files
                    .iter()
                    .filter(|(_, file)| !self.dependencies_unchanged(file))
                    .map(|(path, _)| Arc::clone(path)),
            );
            paths.sort_unstable();
            paths.dedup();
        }
        paths
    }

    /// Whether all contracts and steps that a check looked up are unchanged.
    fn dependencies_unchanged(&self, file: &ScannedFile) -> bool {
        !file.has_changed_lookups(|dependency| self.index.digest(dependency))
    }

    /// Adds the files that read a dataset which has changed.
    fn add_changed_readers(&self, paths: &mut Vec<Arc<str>>) {
        paths.extend(
            self.files
                .iter()
                .filter(|(_, file)| file.has_references && self.has_changed_datasets(file))
                .map(|(path, _)| Arc::clone(path)),
        );
        paths.sort_unstable();
        paths.dedup();
    }

    fn grammar_files(&self) -> impl Iterator<Item = Arc<str>> {
        self.files
            .iter()
            .filter(|(_, file)| file.is_readable())
            .map(|(path, _)| Arc::clone(path))
    }

    /// Recomputes the data flows of the reusable steps in these files. Returns whether any changed.
    fn update_flows(&mut self, paths: &[Arc<str>]) -> Result<bool, OpenError> {
        let mut inputs = Vec::new();
        for path in paths {
            let Some(file) = self.files.get(path) else {
                continue;
            };
            if file.flows.is_empty()
                && file
                    .exports
                    .iter()
                    .all(|export| export.space != index::ExportNamespace::Step)
            {
                continue;
            }
            inputs.extend(self.input(path)?.map(|input| (Arc::clone(path), input)));
        }

        let found: Vec<(Arc<str>, Arc<[index::IndexedFlows]>)> = inputs
            .into_par_iter()
            .map_with(self.db.clone(), |db, (path, input)| {
                (
                    path,
                    db::flows(db, input)
                        .iter()
                        .map(index::indexed_flows)
                        .collect(),
                )
            })
            .collect();

        let mut changed = false;
        for (path, flows) in found {
            if let Some(file) = self.files.get_mut(&path).filter(|file| file.flows != flows) {
                file.flows = flows;
                changed = true;
            }
        }

        self.index_is_stale |= changed;
        Ok(changed)
    }

    /// Checks these files in parallel.
    fn check_files(&mut self, paths: &[Arc<str>]) -> Result<(), OpenError> {
        let mut inputs = Vec::with_capacity(paths.len());
        for path in paths {
            if let Some(input) = self.input(path)? {
                inputs.push((Arc::clone(path), input));
            }
        }

        let (index, datasets) = (&self.index, &self.datasets);
        let results: Vec<_> = inputs
            .into_par_iter()
            .map_with(self.db.clone(), |db, (path, input)| {
                let check = Arc::clone(db::check(db, input));
                let digests: Arc<[ItemDigest]> = check
                    .dependencies
                    .iter()
                    .filter_map(|dependency| {
                        index
                            .digest(dependency)
                            .or_else(|| datasets.digest(dependency))
                    })
                    .collect();
                (path, check, digests)
            })
            .collect();

        for (path, check, digests) in results {
            if let Some(file) = self.files.get_mut(&path) {
                (file.check, file.dependency_digests) = (check, digests);
            }
        }

        Ok(())
    }

    /// Passes the settings and the index to the database, rebuilding the index if it is stale.
    fn update_world(&mut self) {
        let indexed = |(path, file): (&Arc<str>, &ScannedFile)| index::IndexedFile {
            path: Arc::clone(path),
            exports: Arc::clone(&file.exports),
            summary: file.summary.clone(),
            flows: Arc::clone(&file.flows),
        };
        if self.index_is_stale {
            self.index = Arc::new(WorkspaceIndex::new(
                self.files.iter().map(indexed).collect(),
            ));
            self.index_is_stale = false;
        }
        db::set_world(
            &mut self.db,
            &self.index,
            &self.datasets,
            &self.settings.environment,
            &self.settings.herds,
        );
    }

    /// Records that the exports of a file changed.
    fn mark_exports_changed(&mut self) {
        (self.index_is_stale, self.exports_changed) = (true, true);
    }

    /// A digest of the settings on which every check depends.
    fn world_key(&self) -> ItemDigest {
        let mut hasher = blake3::Hasher::new();
        let settings = &self.settings;
        let herds: BTreeMap<&String, &Herd> = settings
            .herds
            .iter()
            .map(|(name, herd)| (name, herd.as_ref()))
            .collect();
        let world = (&settings.environment, herds, &self.manifest().edition);
        hasher.update(&serde_json::to_vec(&world).unwrap_or_default());
        cache::digest(&hasher)
    }
}
