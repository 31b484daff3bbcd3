//! Builds pipelines from checked scenarios.

use super::index::{ExportNamespace, WorkspaceIndex};
use super::links::DiskLinks;
use super::locations::find_writers;
use super::{DatasetIndex, FileTree, ScannedFile, Workspace};
use crate::ast::{FeatureFile, StepDef};
use crate::check::{
    ContractEntry, DatasetEntry, DatasetKey, DerivedFromMasks, ScenarioFacts, ScenarioForm,
    SensitiveColumns, StepEntry, StepKey, WorkspaceLookup, build_checked_pipelines,
};
use crate::db;
use crate::db::{CompilerDatabase, HerdsByName};
use crate::lower::{LoweredFile, read_model};
use crate::select::{SelectError, select};
use crate::workspace::{Environment, Herd};
use rayon::prelude::*;
use runi_model::diagnostic::render::LineIndex;
use runi_model::graph::{Direction, ScenarioGraph};
use runi_model::ir::{Pipeline, RowRoute, SinkNode, StorageFormat};
use runi_model::location_pattern::is_same_location;
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

impl Workspace {
    /// The pipelines of the selected scenarios, upstream first. Without selectors, all scenarios
    /// are selected.
    ///
    /// Requires a [`Self::check`] without errors; a scenario with errors has no pipeline.
    ///
    /// # Errors
    /// When a selector matches nothing, or when the selection has a cycle.
    pub fn pipelines(
        &self,
        engine: &dyn SqlEngine,
        selectors: &[String],
    ) -> Result<Vec<Pipeline>, SelectError> {
        Ok(self.build(engine, &self.select(selectors)?))
    }

    /// Replaces the parts of each scenario that `@materialize` cuts with one pipeline for the
    /// scenario as it is written, which is what its tests describe. It stores no step. Parts stay
    /// if `pipelines` lacks the last one.
    #[must_use]
    pub fn uncut(&self, engine: &dyn SqlEngine, mut pipelines: Vec<Pipeline>) -> Vec<Pipeline> {
        let uncut: Vec<(&str, &ScenarioFacts)> = self
            .scenarios()
            .filter_map(|(path, facts)| Some((path, facts.uncut.as_deref()?)))
            .filter(|(_, facts)| pipelines.iter().any(|it| it.slug == facts.slug))
            .collect();
        if uncut.is_empty() {
            return pipelines;
        }

        let is_uncut = |slug: &str| uncut.iter().any(|(_, facts)| facts.slug == slug);
        pipelines.retain(|pipeline| !is_uncut(pipeline.written_slug()));
        pipelines.extend(self.build_as(engine, &uncut, ScenarioForm::Uncut));
        pipelines
    }

    /// The selected scenarios and the paths of their files, in the order of [`select`].
    pub(super) fn select(
        &self,
        selectors: &[String],
    ) -> Result<Vec<(&str, &ScenarioFacts)>, SelectError> {
        let scenarios: Vec<(&str, &ScenarioFacts)> = self.scenarios().collect();
        let facts: Vec<&ScenarioFacts> = scenarios.iter().map(|(_, facts)| *facts).collect();
        Ok(select(&facts, selectors)?
            .into_iter()
            .filter_map(|at| scenarios.get(at).copied())
            .collect())
    }

    /// The pipelines of these scenarios, in the same order. Scenarios with errors are left out.
    pub(super) fn build(
        &self,
        engine: &dyn SqlEngine,
        scenarios: &[(&str, &ScenarioFacts)],
    ) -> Vec<Pipeline> {
        self.build_as(engine, scenarios, ScenarioForm::Cut)
    }

    fn build_as(
        &self,
        engine: &dyn SqlEngine,
        scenarios: &[(&str, &ScenarioFacts)],
        form: ScenarioForm,
    ) -> Vec<Pipeline> {
        let lookup = self.lookup();
        let links = DiskLinks::new(self.tree.as_ref(), self.manifest().environments.values());
        let all: Vec<(&str, &ScenarioFacts)> = self.scenarios().collect();
        let sensitive = SensitiveColumns::new(&all, &links);

        let paths: BTreeSet<&str> = scenarios.iter().map(|(path, _)| *path).collect();
        let files = &self.files;
        let build_file = |path: &str| {
            let Some(feature) = lookup.feature(path) else {
                return Vec::new();
            };
            let text = lookup.text(path).unwrap_or_default();
            let lines = LineIndex::new(&text);
            let line_of =
                |offset: u32| u32::try_from(lines.position(offset.into()).line).unwrap_or(u32::MAX);
            let file = files.get(path);
            let checked = file.map(|file| file.check.checked.scenarios.as_slice());
            let checked = checked.unwrap_or_default();
            build_checked_pipelines(path, &feature, checked, form, &lookup, engine, &line_of)
        };

        let mut built: BTreeMap<&str, Vec<Pipeline>> = paths
            .into_par_iter()
            .map(|path| (path, build_file(path)))
            .collect();

        let mut pipelines = Vec::with_capacity(scenarios.len());
        for &(path, facts) in scenarios {
            let Some(of_file) = built.get_mut(path) else {
                continue;
            };
            let Some(at) = of_file
                .iter()
                .position(|pipeline| pipeline.slug == facts.slug)
            else {
                continue;
            };

            let mut pipeline = of_file.swap_remove(at);
            // The sources are the first nodes. Their records also have columns that only the
            // contracts of other sources declare.
            for (node, source) in pipeline.nodes.iter_mut().zip(&facts.sources) {
                let more = sensitive
                    .of(source)
                    .into_iter()
                    .filter(|column| !node.sensitive.contains(column));
                let more: Vec<String> = more.collect();
                node.sensitive.extend(more);
            }
            if self.manifest().record_lineage {
                add_record_lineage(&mut pipeline, facts);
            }
            pipelines.push(pipeline);
        }

        let derived = self.derived_from_masks(&all, &links);
        for sink in pipelines.iter_mut().flat_map(|it| &mut it.sinks) {
            let masks = derived.get(&sink.dataset_location().path);
            sink.upstream_masks = masks.cloned().unwrap_or_default();
        }

        add_writers(&mut pipelines, &all, &sensitive, &derived);
        mark_incremental_readers(&mut pipelines, &all);
        pipelines
    }

    /// The lowered feature file at `path`, if there is one.
    #[must_use]
    pub fn feature(&self, path: &str) -> Option<Arc<FeatureFile>> {
        self.model(path)?.items.feature().cloned()
    }

    /// The model of a file. If no check needed it, it is read without the database, so that the
    /// counts of a check do not change.
    pub(crate) fn model(&self, path: &str) -> Option<Arc<LoweredFile>> {
        self.lookup().model(path)
    }

    /// Access to the workspace for building pipelines. Unlike the checks, it can read the bodies of
    /// steps.
    #[must_use]
    pub fn lookup(&self) -> PipelineLookup<'_> {
        self.lookup_with(&self.datasets)
    }

    /// As [`Self::lookup`], with an index that is still being built.
    pub(super) fn lookup_with<'w>(&'w self, datasets: &'w DatasetIndex) -> PipelineLookup<'w> {
        PipelineLookup {
            environment: self.environment(),
            index: &self.index,
            datasets,
            herds: &self.settings.herds,
            files: &self.files,
            tree: self.tree.as_ref(),
            db: Mutex::new(self.db.clone()),
            features: Mutex::default(),
        }
    }
}

fn add_record_lineage(pipeline: &mut Pipeline, facts: &ScenarioFacts) {
    for sink in &mut pipeline.sinks {
        let mut declared = facts.sinks.iter();
        let is_rejected = declared.any(|it| it.view == sink.name && it.rejects_metadata);
        if takes_record_lineage(sink) && !is_rejected {
            sink.inherits_metadata = !sink.metadata;
            (sink.metadata, sink.record_lineage) = (true, true);
        }
    }
}

/// Quarantined rows have their own origin columns. The layout of a message, of a fixed-width record
/// and of a plugin's rows is defined outside of the workspace.
fn takes_record_lineage(sink: &SinkNode) -> bool {
    let has_fixed_layout = matches!(
        sink.location.format,
        StorageFormat::Kafka(_) | StorageFormat::FixedWidth(_) | StorageFormat::Plugin(_)
    );
    sink.route != RowRoute::Invalid && !has_fixed_layout
}

/// Sets [`Pipeline::has_incremental_readers`], which follows from all `scenarios` of the workspace.
fn mark_incremental_readers(pipelines: &mut [Pipeline], scenarios: &[(&str, &ScenarioFacts)]) {
    let mut incremental = Vec::new();
    for (index, (_, scenario)) in scenarios.iter().enumerate() {
        if scenario.sinks.iter().any(|sink| sink.is_incremental)
            || scenario.sources.iter().any(|source| source.previous)
        {
            incremental.push(index);
        }
    }
    if incremental.is_empty() {
        return;
    }

    let graph = ScenarioGraph::new(
        scenarios
            .iter()
            .map(|(_, scenario)| (scenario.inputs(), scenario.outputs())),
    );
    let upstream: BTreeSet<&str> = graph
        .reachable(&incremental, Direction::Upstream)
        .into_iter()
        .filter_map(|index| scenarios.get(index))
        .map(|(_, scenario)| scenario.slug.as_str())
        .collect();

    for pipeline in pipelines {
        pipeline.has_incremental_readers = upstream.contains(pipeline.slug.as_str());
    }
}

/// Sets [`Pipeline::upstream_paths`] and [`Pipeline::upstream_sinks`]. They follow from all
/// `scenarios` of the workspace, so that a pipeline is the same in every selection.
fn add_writers(
    pipelines: &mut [Pipeline],
    scenarios: &[(&str, &ScenarioFacts)],
    sensitive: &SensitiveColumns<'_>,
    derived: &DerivedFromMasks,
) {
    let (mut readers, mut locations) = (Vec::new(), Vec::new());
    for (index, pipeline) in pipelines.iter().enumerate() {
        for (node, source) in pipeline.sources().filter(|(_, source)| !source.previous) {
            readers.push((index, node.id));
            locations.push(source.location.clone());
        }
    }

    let found = find_writers(&locations, scenarios, sensitive, derived);
    let sources = readers.into_iter().zip(&locations);
    for (((index, node), location), writers) in sources.zip(found) {
        let Some(pipeline) = pipelines.get_mut(index) else {
            continue;
        };

        for path in writers.datasets {
            if !is_same_location(&path, &location.path) {
                pipeline.upstream_paths.push((node, path));
            }
        }
        let sinks = writers.sinks.into_iter().map(|sink| (node, sink));
        pipeline.upstream_sinks.extend(sinks);
    }
}

/// Access to a checked workspace, including the bodies of steps, for several threads.
#[derive(Debug)]
pub struct PipelineLookup<'w> {
    environment: &'w Environment,
    index: &'w WorkspaceIndex,
    datasets: &'w DatasetIndex,
    herds: &'w HerdsByName,
    files: &'w BTreeMap<Arc<str>, ScannedFile>,
    tree: &'w dyn FileTree,
    db: Mutex<CompilerDatabase>,
    features: Mutex<BTreeMap<String, Option<Arc<FeatureFile>>>>,
}

impl PipelineLookup<'_> {
    fn text(&self, path: &str) -> Option<Arc<str>> {
        match self.files.get(path)?.input {
            Some(input) => Some(Arc::clone(input.text(&*runi_model::lock(&self.db)))),
            None => Some(String::from_utf8_lossy(&self.tree.read(path).ok()?).into()),
        }
    }

    fn model(&self, path: &str) -> Option<Arc<LoweredFile>> {
        let file = self.files.get(path)?;
        match file.input {
            Some(input) => Some(Arc::clone(db::model(&*runi_model::lock(&self.db), input))),
            None => Some(Arc::new(read_model(
                path,
                file.role.grammar()?,
                &self.text(path)?,
            ))),
        }
    }

    /// The lowered feature file at `path`. It is cached, though concurrent first calls may each
    /// read it.
    #[must_use]
    pub fn feature(&self, path: &str) -> Option<Arc<FeatureFile>> {
        let features = || runi_model::lock(&self.features);
        if let Some(known) = features().get(path) {
            return known.clone();
        }
        let feature = self
            .model(path)
            .and_then(|model| model.items.feature().cloned());
        features().insert(path.to_owned(), feature.clone());
        feature
    }
}

impl WorkspaceLookup for PipelineLookup<'_> {
    fn contract(&self, name: &str) -> Option<ContractEntry> {
        self.index.contract(name)
    }

    fn contract_names(&self) -> Vec<String> {
        self.index.names(ExportNamespace::Contract)
    }

    fn steps(&self, name: &str) -> Vec<Arc<StepEntry>> {
        self.index.steps(name)
    }

    fn step_names(&self) -> Vec<String> {
        self.index.names(ExportNamespace::Step)
    }

    fn step_body(&self, key: &StepKey) -> Option<Arc<StepDef>> {
        let feature = self.feature(&key.path)?;
        let same = |step: &&StepDef| {
            step.name.value == key.name
                && step.version.as_ref().map(|version| version.value) == key.version
                && step.module.domain.as_ref().map(|domain| &domain.value) == key.domain.as_ref()
        };
        feature.steps.iter().find(same).cloned().map(Arc::new)
    }

    fn datasets(&self, key: &DatasetKey) -> Vec<Arc<DatasetEntry>> {
        self.datasets.get(key)
    }

    fn dataset_names(&self) -> Vec<String> {
        self.datasets.names()
    }

    fn environment(&self) -> &Environment {
        self.environment
    }

    fn herd(&self, name: &str) -> Option<Arc<Herd>> {
        self.herds.get(name).cloned()
    }

    fn herd_names(&self) -> Vec<String> {
        self.herds.keys().cloned().collect()
    }
}
