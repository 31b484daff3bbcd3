//! Infers the datasets that sources refer to, writers before their readers.
//!
//! This happens before the files are checked, one scenario at a time, and without recursion. A
//! scenario is only inferred if something reads it, and only again if its file must be checked or
//! one of its own inputs has changed. A workspace without references does none of this.

use super::files::FileRole;
use super::index::{ItemDigest, short_digest};
use super::{OpenError, ScannedFile, Workspace, cache};
use crate::ast::ScenarioDef;
use crate::check::{DatasetEntry, DatasetKey, DatasetLinks, generate_contract, infer_datasets};
use crate::db;
use crate::db::{Db, LookupDependency};
use rayon::prelude::*;
use runi_model::contract::Contract;
use runi_model::diagnostics::nearest;
use runi_model::graph::ScenarioGraph;
use runi_model::sql::SqlEngine;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

/// What the check cache knows about the datasets of a scenario.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ScenarioDatasets {
    links: Arc<DatasetLinks>,
    /// `None` unless something reads the scenario.
    inferred: Option<Arc<InferredSinks>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct InferredSinks {
    /// The digest of the datasets that the scenario read.
    inputs: ItemDigest,
    sinks: Vec<StoredEntry>,
}

/// An entry that is decoded when it is first needed.
#[derive(Debug, Serialize, Deserialize)]
struct StoredEntry {
    /// JSON, because contracts omit absent fields, which the format of the cache does not allow.
    json: String,
    digest: ItemDigest,
    #[serde(skip)]
    decoded: OnceLock<Option<Arc<DatasetEntry>>>,
}

impl StoredEntry {
    fn new(entry: DatasetEntry) -> Self {
        let json = serde_json::to_string(&entry).unwrap_or_default();
        Self {
            digest: short_digest(json.as_bytes()),
            json,
            decoded: OnceLock::from(Some(Arc::new(entry))),
        }
    }

    fn get(&self) -> Option<Arc<DatasetEntry>> {
        self.decoded
            .get_or_init(|| serde_json::from_str(&self.json).ok())
            .clone()
    }
}

/// The sinks of a workspace by name and by path. Empty if no source refers to one.
#[derive(Debug, Default)]
pub struct DatasetIndex {
    scenarios: Vec<IndexedScenario>,
    /// The index of each sink's scenario, and its position there.
    sinks: FxHashMap<DatasetKey, Vec<(usize, usize)>>,
}

#[derive(Debug)]
struct IndexedScenario {
    file: Arc<str>,
    /// Its position in the file.
    position: usize,
    datasets: ScenarioDatasets,
}

impl DatasetIndex {
    /// Indexes the scenarios of these files. None of them is inferred yet.
    fn new<'f>(files: impl Iterator<Item = (&'f Arc<str>, &'f ScannedFile)>) -> Self {
        let mut index = Self::default();
        for (path, file) in files {
            for (position, known) in file.datasets.iter().flatten().enumerate() {
                let scenario = index.scenarios.len();
                for (sink, written) in known.links.writes.iter().enumerate() {
                    for key in &written.keys {
                        let sinks = index.sinks.entry(key.clone()).or_default();
                        sinks.push((scenario, sink));
                    }
                }

                index.scenarios.push(IndexedScenario {
                    file: Arc::clone(path),
                    position,
                    datasets: ScenarioDatasets {
                        links: Arc::clone(&known.links),
                        inferred: None,
                    },
                });
            }
        }

        // An export to `orders.csv` must not make the sink `orders` ambiguous.
        let is_named = |&(scenario, sink): &(usize, usize)| {
            let scenario = index.scenarios.get(scenario);
            scenario
                .and_then(|scenario| scenario.datasets.links.writes.get(sink))
                .is_some_and(|written| written.is_named)
        };
        for (key, sinks) in &mut index.sinks {
            if matches!(key, DatasetKey::Name(_)) && sinks.iter().any(is_named) {
                sinks.retain(is_named);
            }
        }
        index
    }

    pub(super) fn is_empty(&self) -> bool {
        self.scenarios.is_empty()
    }

    fn positions(&self, key: &DatasetKey) -> impl Iterator<Item = (usize, usize)> + use<'_> {
        self.sinks.get(key).into_iter().flatten().copied()
    }

    fn stored(&self, (scenario, sink): (usize, usize)) -> Option<&StoredEntry> {
        let inferred = self.scenarios.get(scenario)?.datasets.inferred.as_ref()?;
        inferred.sinks.get(sink)
    }

    /// The sinks with this key, by path and order in the file.
    #[must_use]
    pub fn get(&self, key: &DatasetKey) -> Vec<Arc<DatasetEntry>> {
        self.positions(key)
            .filter_map(|position| self.stored(position)?.get())
            .collect()
    }

    /// The names of all sinks without their scenarios, sorted.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = self
            .sinks
            .keys()
            .filter_map(|key| match key {
                DatasetKey::Name(name) if !name.contains('.') => Some(name.clone()),
                DatasetKey::Name(_) | DatasetKey::Path(_) => None,
            })
            .collect();
        names.sort_unstable();
        names
    }

    /// The paths of the files with the sinks that a check looked up.
    pub(super) fn writers(&self, dependency: &LookupDependency) -> Vec<String> {
        let LookupDependency::Dataset(key) = dependency else {
            return Vec::new();
        };
        self.positions(key)
            .filter_map(|(scenario, _)| self.scenarios.get(scenario))
            .map(|scenario| scenario.file.to_string())
            .collect()
    }

    /// A digest of what a check looked up. `None` unless it is about datasets.
    pub(super) fn digest(&self, dependency: &LookupDependency) -> Option<ItemDigest> {
        match dependency {
            LookupDependency::Dataset(key) => Some(self.digest_of(std::slice::from_ref(key))),
            LookupDependency::DatasetNames => {
                Some(short_digest(self.names().join("\0").as_bytes()))
            }
            LookupDependency::Contract(_)
            | LookupDependency::Steps(_)
            | LookupDependency::ContractNames
            | LookupDependency::StepNames => None,
        }
    }

    fn digest_of(&self, keys: &[DatasetKey]) -> ItemDigest {
        let mut hasher = blake3::Hasher::new();
        for key in keys {
            for entry in self.positions(key).filter_map(|at| self.stored(at)) {
                hasher.update(&entry.digest);
            }
            hasher.update(&[0]);
        }
        cache::digest(&hasher)
    }

    /// The scenarios that something reads, in layers that only read earlier layers. The last layer
    /// has those in a cycle or downstream of one: they do not see each other, so their columns may
    /// stay unknown.
    fn layers(&self) -> Vec<Vec<usize>> {
        let writers = |scenario: &IndexedScenario| -> Vec<usize> {
            let reads = scenario.datasets.links.reads.iter();
            reads
                .flat_map(|key| self.positions(key))
                .map(|(writer, _)| writer)
                .collect()
        };
        let graph = ScenarioGraph::from_upstream(self.scenarios.iter().map(writers).collect());

        let all = 0..self.scenarios.len();
        let mut waiting: Vec<usize> = all.clone().map(|at| graph.upstream(at).len()).collect();
        let mut ready: Vec<usize> = all
            .clone()
            .filter(|at| graph.upstream(*at).is_empty())
            .collect();

        let mut layers = Vec::new();
        while !ready.is_empty() {
            let mut next = Vec::new();
            for reader in ready.iter().flat_map(|at| graph.downstream(*at)) {
                if let Some(writers) = waiting.get_mut(*reader) {
                    *writers -= 1;
                    next.extend((*writers == 0).then_some(*reader));
                }
            }
            layers.push(std::mem::replace(&mut ready, next));
        }
        let is_waiting = |at: &usize| waiting.get(*at).is_some_and(|writers| *writers > 0);
        layers.push(all.filter(is_waiting).collect());

        for layer in &mut layers {
            layer.retain(|at| !graph.downstream(*at).is_empty());
        }
        layers
    }
}

/// Why no contract can be generated for a sink.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SinkContractError {
    #[error("no sink is called `{name}`")]
    Unknown {
        name: String,
        /// The sink that was probably meant.
        near: Option<String>,
    },
    #[error("more than one sink is called `{name}`")]
    Ambiguous {
        name: String,
        /// Each as `scenario-slug.sink`.
        candidates: Vec<String>,
    },
    #[error("the columns of `{name}` are unknown, because the workspace has errors")]
    UnknownColumns { name: String },
}

impl Workspace {
    /// The names of all sinks that a source can refer to, sorted. Empty before the first
    /// [`Self::check`].
    #[must_use]
    pub fn dataset_names(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for file in self.files.values().filter(|file| file.has_scenarios()) {
            for scenario in &file.summary.get().scenarios {
                names.extend(scenario.sinks.iter().cloned());
            }
        }
        names.retain(|name| name != "invalid" && !name.contains('#'));
        names
    }

    /// Generates a contract that fits a sink: its columns, its `key=`, and the labels of the values
    /// that reach it. `name` is `sink` or `scenario-slug.sink`. The contract has the name of the
    /// sink's contract, or else that of the sink.
    ///
    /// # Errors
    /// When there is not exactly one such sink, or when errors leave its columns unknown.
    pub fn generate_contract(
        &self,
        name: &str,
        engine: &dyn SqlEngine,
    ) -> Result<Contract, SinkContractError> {
        let mut found = Vec::new();
        for (path, file) in self.files.iter().filter(|(_, file)| file.has_scenarios()) {
            for (position, scenario) in file.summary.get().scenarios.iter().enumerate() {
                for (at, sink) in scenario.sinks.iter().enumerate() {
                    let qualified = format!("{}.{sink}", scenario.slug);
                    if sink == name || qualified == name {
                        found.push((qualified, path, position, at));
                    }
                }
            }
        }

        let name = name.to_owned();
        let (path, position, at) = match found.as_slice() {
            [(_, path, position, at)] => (*path, *position, *at),
            [] => {
                let near = nearest(&name, &self.dataset_names()).map(str::to_owned);
                return Err(SinkContractError::Unknown { name, near });
            }
            several => {
                let candidates = several.iter().map(|(name, ..)| name.clone()).collect();
                return Err(SinkContractError::Ambiguous { name, candidates });
            }
        };

        let lookup = self.lookup();
        let contract = lookup.feature(path).and_then(|feature| {
            let scenario = feature.units().nth(position)?;
            generate_contract(path, &feature, (scenario, at), &lookup, engine)
        });
        contract.ok_or(SinkContractError::UnknownColumns { name })
    }

    /// Whether any source depends on the scenario that writes its data.
    pub(super) fn has_references(&self) -> bool {
        self.files.values().any(|file| file.has_references)
    }

    /// Whether a dataset that the check of this file looked up has changed.
    pub(super) fn has_changed_datasets(&self, file: &ScannedFile) -> bool {
        file.has_changed_lookups(|dependency| self.datasets.digest(dependency))
    }

    /// Rebuilds the dataset index. `outdated` are the files that must be checked again.
    pub(super) fn update_datasets(&mut self, outdated: &[Arc<str>]) -> Result<(), OpenError> {
        for path in outdated {
            if let Some(file) = self.files.get_mut(path) {
                file.datasets = None;
            }
        }

        let mut index = DatasetIndex::default();
        if self.has_references() {
            self.link_files()?;
            index = DatasetIndex::new(self.files.iter());
            for layer in index.layers() {
                self.infer_layer(&mut index, &layer)?;
            }
        }

        // This also forgets scenarios that nothing reads any more, whose inputs are not tracked.
        for scenario in &index.scenarios {
            let file = self.files.get_mut(&scenario.file);
            let known = file.and_then(|file| file.datasets.as_mut()?.get_mut(scenario.position));
            if let Some(known) = known {
                known.inferred.clone_from(&scenario.datasets.inferred);
            }
        }

        if !(index.is_empty() && self.datasets.is_empty()) {
            self.datasets = Arc::new(index);
            self.update_world();
        }
        Ok(())
    }

    /// Reads the links of the features that have none.
    fn link_files(&mut self) -> Result<(), OpenError> {
        let paths: Vec<Arc<str>> = self
            .files
            .iter()
            .filter(|(_, file)| file.role == FileRole::Feature && file.datasets.is_none())
            .map(|(path, _)| Arc::clone(path))
            .collect();
        let mut inputs = Vec::with_capacity(paths.len());
        for path in paths {
            if let Some(input) = self.input(&path)? {
                inputs.push((path, input));
            }
        }

        let environment = self.environment();
        let link = |scenario: &ScenarioDef| ScenarioDatasets {
            links: Arc::new(DatasetLinks::of(scenario, environment)),
            inferred: None,
        };
        let linked: Vec<(Arc<str>, Vec<ScenarioDatasets>)> = inputs
            .into_par_iter()
            .map_with(self.db.clone(), |db, (path, input)| {
                let feature = db::model(db, input).items.feature();
                let scenarios = feature.into_iter().flat_map(|feature| feature.units());
                (path, scenarios.map(link).collect())
            })
            .collect();

        for (path, datasets) in linked {
            if let Some(file) = self.files.get_mut(&path) {
                file.datasets = Some(datasets);
            }
        }
        Ok(())
    }

    /// Adds the sinks of these scenarios to the index. They are inferred in parallel, unless the
    /// last result is still valid.
    fn infer_layer(&mut self, index: &mut DatasetIndex, layer: &[usize]) -> Result<(), OpenError> {
        let (mut results, mut outdated) = (Vec::new(), Vec::new());
        for &at in layer {
            let Some(scenario) = index.scenarios.get(at) else {
                continue;
            };
            let inputs = index.digest_of(&scenario.datasets.links.reads);
            let known = self.files.get(&scenario.file).and_then(|file| {
                let known = file.datasets.as_ref()?.get(scenario.position)?;
                known.inferred.clone()
            });

            match known.filter(|known| known.inputs == inputs) {
                Some(known) => results.push((at, known)),
                None => {
                    // In the database, the file is parsed once for all of its scenarios.
                    self.input(&scenario.file)?;
                    outdated.push((at, inputs));
                }
            }
        }

        if let Some(engine) = self.db.engine().filter(|_| !outdated.is_empty()) {
            let index = &*index;
            let lookup = self.lookup_with(index);
            let infer = |(at, inputs): (usize, ItemDigest)| {
                let IndexedScenario { file, position, .. } = index.scenarios.get(at)?;
                let feature = lookup.feature(file)?;
                let scenario = feature.units().nth(*position)?;
                let entries = infer_datasets(file, &feature, scenario, &lookup, engine);
                let sinks = entries.into_iter().map(StoredEntry::new).collect();
                Some((at, Arc::new(InferredSinks { inputs, sinks })))
            };
            results.par_extend(outdated.into_par_iter().filter_map(infer));
        }

        for (at, inferred) in results {
            if let Some(scenario) = index.scenarios.get_mut(at) {
                scenario.datasets.inferred = Some(inferred);
            }
        }
        Ok(())
    }
}
