//! The datasets of one environment, with dataset-level and column-level lineage.

use crate::layout::LayoutCache;
use crate::scenario::CatalogScenario;
use crate::summary::without_credentials;
use runi_model::contract::{Contract, Mask};
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{
    ContractBinding, DataLocation, NodeId, NodeKind, Pipeline, PipelineNode, RowRoute, SinkNode,
    SourceNode,
};
use runi_model::name::slug;
use runi_model::schedule::Schedule;
use runi_model::sql::LineageCertainty;
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The datasets of one environment. Lineage refers to datasets by their index in `datasets`.
#[derive(Debug, Default)]
pub struct Catalog {
    pub workspace: String,
    pub environment: String,
    pub datasets: Vec<Dataset>,
    /// By slug.
    pub scenarios: BTreeMap<String, CatalogScenario>,
    /// The scenarios that gained or lost a dataset through an override.
    pub moved: BTreeSet<String>,
    by_id: BTreeMap<String, usize>,
    pub(crate) layouts: LayoutCache,
}

/// The output of a sink, or an external input that no sink in the workspace writes.
#[derive(Debug, Default)]
pub struct Dataset {
    pub id: String,
    pub herd: String,
    /// A path, a URL or a table address.
    pub location: String,
    /// The storage format, such as `parquet`.
    pub format: &'static str,
    pub contract: Option<Arc<ContractBinding>>,
    pub columns: Vec<DatasetColumn>,
    /// The sinks that write it. Incremental sinks can share a table, and an external input has none.
    pub writers: Vec<DatasetWriter>,
    /// The scenarios in the same herd that read it.
    pub readers: BTreeSet<String>,
    /// The [`Self::scenarios`] that use this location only because of an override.
    pub moved: BTreeSet<String>,
    /// Whether the dataset exists only while an override is active.
    pub is_temporary: bool,
    /// The datasets that its rows are computed from, or checked against with `@references`.
    pub upstream: BTreeSet<usize>,
    /// The inverse of `upstream`.
    pub downstream: BTreeSet<usize>,
    /// All datasets that its writers read, even if only for another sink. A run needs each of them.
    pub(crate) blocked_by: BTreeSet<usize>,
    /// The inverse of `blocked_by`.
    pub(crate) blocks: BTreeSet<usize>,
}

#[derive(Debug)]
pub struct DatasetWriter {
    pub scenario: String,
    pub sink: String,
    pub is_quarantine: bool,
    pub schedule: Option<Schedule>,
}

/// The index of a dataset, and the index of one of its columns.
pub(crate) type ColumnRef = (usize, usize);

#[derive(Debug)]
pub struct DatasetColumn {
    pub name: String,
    pub ty: DataType,
    pub mask: Option<Mask>,
    /// Whether `upstream` is exact, approximate or unknown.
    pub certainty: LineageCertainty,
    pub upstream: BTreeSet<ColumnRef>,
    pub downstream: BTreeSet<ColumnRef>,
}

impl DatasetColumn {
    fn new(name: &str, ty: &DataType, mask: Option<Mask>) -> Self {
        let (upstream, downstream) = (BTreeSet::new(), BTreeSet::new());
        Self {
            name: name.to_owned(),
            ty: ty.clone(),
            mask,
            certainty: LineageCertainty::Exact,
            upstream,
            downstream,
        }
    }
}

impl Dataset {
    /// The sink that defines its columns and its contract. `None` for an external input.
    #[must_use]
    pub fn writer(&self) -> Option<&DatasetWriter> {
        self.writers.last()
    }

    #[must_use]
    pub fn contract(&self) -> Option<&Contract> {
        self.contract.as_ref().map(|binding| &binding.contract)
    }

    /// Whether it is the output of a sink with `on=invalid`.
    #[must_use]
    pub fn is_quarantine(&self) -> bool {
        self.writer().is_some_and(|it| it.is_quarantine)
    }

    /// The owner declared in the contract, or an empty string.
    #[must_use]
    pub fn owner(&self) -> &str {
        self.contract()
            .and_then(|contract| contract.owner.as_ref())
            .map_or("", |owner| &owner.name)
    }

    /// The scenarios that write the dataset or, for an input, the scenarios that read it.
    pub fn scenarios(&self) -> impl Iterator<Item = &String> {
        let readers = self.readers.iter().filter(|_| self.writers.is_empty());
        self.writers
            .iter()
            .map(|writer| &writer.scenario)
            .chain(readers)
    }
}

/// A stable id of 16 hex digits, used in page names.
fn dataset_id(workspace: &str, environment: &str, herd: &str, location: &str) -> String {
    let hash = blake3::hash(
        [&slug(workspace), &slug(environment), herd, location]
            .join("\0")
            .as_bytes(),
    );
    hash.to_hex().chars().take(16).collect()
}

/// The names of the sources that determine the rows of a sink. A quarantine has the rows of all.
fn sources_of<'p>(pipeline: &'p Pipeline, sink: &SinkNode) -> Vec<&'p str> {
    let mut pending = vec![sink.input];
    pending.extend(referenced_sources(pipeline, sink.contract.as_deref()));

    let mut reached = BTreeSet::new();
    while let Some(id) = pending.pop() {
        let is_new = reached.insert(id);
        let Some(node) = pipeline.nodes.get(id.index()).filter(|_| is_new) else {
            continue;
        };

        pending.extend(referenced_sources(pipeline, node.contract.as_deref()));
        match &node.kind {
            NodeKind::Source(source) => {
                pending.extend(referenced_sources(pipeline, source.contract.as_deref()));
            }
            NodeKind::Rows(rows) => pending.push(rows.input),
            NodeKind::Query(query) => pending.extend(query.views.iter().map(|(_, view)| *view)),
        }
    }

    pipeline
        .sources()
        .filter(|(node, _)| sink.route == RowRoute::Invalid || reached.contains(&node.id))
        .map(|(node, _)| node.name.as_str())
        .collect()
}

/// The sources against which the `@references` of a contract are checked.
fn referenced_sources(pipeline: &Pipeline, binding: Option<&ContractBinding>) -> Vec<NodeId> {
    let references = binding.map_or(&[][..], |it| it.contract.references.as_slice());
    let is_referenced = |target: &ContractBinding| {
        references
            .iter()
            .any(|reference| reference.contract == target.contract.name)
    };

    pipeline
        .sources()
        .filter(|(_, source)| source.contract.as_deref().is_some_and(is_referenced))
        .map(|(node, _)| node.id)
        .collect()
}

impl Catalog {
    /// Builds the catalog of an environment. `outputs` is the environment's output location, if it
    /// has one.
    #[must_use]
    pub fn new(
        workspace: &str,
        environment: &str,
        outputs: Option<&str>,
        pipelines: &[Pipeline],
    ) -> Self {
        let mut catalog = Self {
            workspace: workspace.to_owned(),
            environment: environment.to_owned(),
            scenarios: pipelines
                .iter()
                .map(|it| (it.slug.clone(), CatalogScenario::new(it, workspace)))
                .collect(),
            ..Self::default()
        };

        let sinks = || {
            pipelines
                .iter()
                .flat_map(|pipeline| pipeline.sinks.iter().map(move |sink| (pipeline, sink)))
        };
        let written: Vec<usize> = sinks()
            .map(|(pipeline, sink)| {
                catalog.add_output(
                    pipeline,
                    sink,
                    &sink.location.redirected(environment, outputs),
                )
            })
            .collect();

        // Build a graph with a node per sink and per source, so that the rules that order scenarios
        // also match sources to sinks.
        let paths = |sink: &SinkNode| {
            [
                Some(sink.location.path.clone()),
                sink.location.partition_files(&sink.partition),
            ]
        };
        let writers = sinks().map(|(_, sink)| (None, paths(sink)));
        let read = |(_, source): (_, &'_ SourceNode)| source.location.format.record_format();
        let sources = pipelines.iter().flat_map(Pipeline::sources);
        let readers = sources.map(|both| {
            (
                Some((both.1.location.path.as_str(), read(both))),
                [None, None],
            )
        });
        let graph = ScenarioGraph::new(
            writers
                .chain(readers)
                .map(|(read, paths)| (read, paths.into_iter().flatten())),
        );

        let (mut next_source, mut next_sink) = (written.len().., written.iter());
        for pipeline in pipelines {
            let mut datasets: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
            for ((node, source), at) in pipeline.sources().zip(&mut next_source) {
                let mut found: Vec<usize> = graph
                    .upstream(at)
                    .iter()
                    .filter_map(|sink| written.get(*sink).copied())
                    .collect();
                if found.is_empty() {
                    found.push(catalog.add_input(pipeline, node, source));
                }

                let herd = pipeline.herd_in(workspace);
                for at in &found {
                    if let Some(dataset) = catalog
                        .datasets
                        .get_mut(*at)
                        .filter(|dataset| dataset.herd == herd)
                    {
                        dataset.readers.insert(pipeline.slug.clone());
                    }
                }
                datasets.insert(&node.name, found);
            }

            for (sink, at) in pipeline.sinks.iter().zip(&mut next_sink) {
                catalog.connect(pipeline, sink, *at, &datasets);
            }
        }
        catalog
    }

    /// Marks the scenarios and datasets whose locations differ from the `declared` catalog.
    pub fn note_moves(&mut self, declared: &Self) {
        let sink = |dataset: &Dataset| dataset.writer().map(|writer| writer.sink.clone());
        for dataset in &mut self.datasets {
            let before = declared
                .find(&dataset.id)
                .map(|(_, before)| before)
                .filter(|before| sink(before) == sink(dataset));
            let stayed: BTreeSet<&String> =
                before.into_iter().flat_map(Dataset::scenarios).collect();
            dataset.moved = dataset
                .scenarios()
                .filter(|scenario| !stayed.contains(scenario))
                .cloned()
                .collect();
            dataset.is_temporary = declared.find(&dataset.id).is_none();
            self.moved.extend(dataset.moved.iter().cloned());
        }

        for before in &declared.datasets {
            let stayed: BTreeSet<&String> = self
                .find(&before.id)
                .into_iter()
                .flat_map(|(_, now)| now.scenarios())
                .collect();
            let gone: Vec<String> = before
                .scenarios()
                .filter(|scenario| !stayed.contains(scenario))
                .cloned()
                .collect();
            self.moved.extend(gone);
        }
    }

    /// The scenario that writes a dataset.
    #[must_use]
    pub fn writer_of(&self, dataset: &Dataset) -> Option<&CatalogScenario> {
        self.scenarios.get(&dataset.writer()?.scenario)
    }

    /// The id of a group of datasets in page names. An empty name stands for the whole catalog.
    pub(crate) fn group_id(&self, name: &str) -> String {
        dataset_id(&self.workspace, &self.environment, "", name)
    }

    /// Finds a dataset and its index by id.
    #[must_use]
    pub fn find(&self, id: &str) -> Option<(usize, &Dataset)> {
        let at = *self.by_id.get(id)?;
        Some((at, self.datasets.get(at)?))
    }

    /// Resolves a column reference to the column and its dataset.
    #[must_use]
    pub fn column(&self, (dataset, column): ColumnRef) -> Option<(&Dataset, &DatasetColumn)> {
        let dataset = self.datasets.get(dataset)?;
        Some((dataset, dataset.columns.get(column)?))
    }

    /// The index of the dataset at a location in the scenario's herd, adding it if necessary.
    fn add(&mut self, pipeline: &Pipeline, address: &str, location: &DataLocation) -> usize {
        let herd = pipeline.herd_in(&self.workspace);
        let id = dataset_id(&self.workspace, &self.environment, &herd, address);
        *self.by_id.entry(id.clone()).or_insert_with(|| {
            self.datasets.push(Dataset {
                id,
                herd,
                location: address.to_owned(),
                format: location.format.name(),
                ..Dataset::default()
            });
            self.datasets.len() - 1
        })
    }

    fn add_output(&mut self, pipeline: &Pipeline, sink: &SinkNode, location: &str) -> usize {
        let at = self.add(pipeline, location, &sink.location);
        if let Some(dataset) = self.datasets.get_mut(at) {
            let is_quarantine = sink.route == RowRoute::Invalid;
            dataset.writers.push(DatasetWriter {
                scenario: pipeline.slug.clone(),
                sink: sink.name.clone(),
                is_quarantine,
                schedule: pipeline.schedule.clone(),
            });
            dataset.contract.clone_from(&sink.contract);
            dataset.columns = sink
                .columns
                .iter()
                .map(|column| DatasetColumn::new(&column.name, &column.ty, column.mask.clone()))
                .collect();
        }
        at
    }

    /// Adds an external input. If several sources read it, it gets the first contract and the union
    /// of their columns.
    fn add_input(
        &mut self,
        pipeline: &Pipeline,
        node: &PipelineNode,
        source: &SourceNode,
    ) -> usize {
        let at = self.add(
            pipeline,
            &without_credentials(&source.location.path),
            &source.location,
        );

        if let Some(dataset) = self
            .datasets
            .get_mut(at)
            .filter(|dataset| dataset.writers.is_empty())
        {
            dataset.contract = dataset.contract.take().or_else(|| source.contract.clone());
            for column in &node.schema.columns {
                if dataset
                    .columns
                    .iter()
                    .all(|known| known.name != column.name)
                {
                    dataset
                        .columns
                        .push(DatasetColumn::new(&column.name, &column.ty, None));
                }
            }
        }
        at
    }

    /// Adds the lineage of a sink. `read` maps each source to its datasets.
    fn connect(
        &mut self,
        pipeline: &Pipeline,
        sink: &SinkNode,
        at: usize,
        read: &BTreeMap<&str, Vec<usize>>,
    ) {
        // A source can read the sink's previous contents, which must not become a self-loop.
        let datasets = |source: &str| {
            read.get(source)
                .into_iter()
                .flatten()
                .copied()
                .filter(|other| *other != at)
        };
        for from in sources_of(pipeline, sink).into_iter().flat_map(datasets) {
            self.datasets[from].downstream.insert(at);
            self.datasets[at].upstream.insert(from);
        }
        for from in read.keys().copied().flat_map(datasets) {
            self.datasets[from].blocks.insert(at);
            self.datasets[at].blocked_by.insert(from);
        }

        for lineage in pipeline
            .lineage
            .iter()
            .filter(|lineage| lineage.sink == sink.name)
            .flat_map(|lineage| &lineage.columns)
        {
            let Some(to) = self.column_named(at, &lineage.column) else {
                continue;
            };
            let origins = lineage.from.iter().flat_map(|(from, _)| {
                datasets(&from.view).map(move |dataset| (dataset, &from.column))
            });
            let origins: BTreeSet<ColumnRef> = origins
                .filter_map(|(dataset, name)| self.column_named(dataset, name))
                .collect();

            for from in &origins {
                self.column_mut(*from)
                    .map(|column| column.downstream.insert(to));
            }
            if let Some(column) = self.column_mut(to) {
                // A table can have several writers, and the least certain one decides.
                if column.certainty == LineageCertainty::Exact
                    || matches!(lineage.certainty, LineageCertainty::Opaque(_))
                {
                    column.certainty.clone_from(&lineage.certainty);
                }
                column.upstream.extend(origins);
            }
        }
    }

    fn column_named(&self, dataset: usize, name: &str) -> Option<ColumnRef> {
        Some((
            dataset,
            self.datasets
                .get(dataset)?
                .columns
                .iter()
                .position(|column| column.name == name)?,
        ))
    }

    fn column_mut(&mut self, (dataset, column): ColumnRef) -> Option<&mut DatasetColumn> {
        self.datasets.get_mut(dataset)?.columns.get_mut(column)
    }
}
