//! The tables of a session: the sources, steps and outputs of a workspace.

use crate::tokens::is_word;
use runi_engine::run::RunOptions;
use runi_lang::workspace::plugin::InstalledPlugin;
use runi_lang::workspace::{DeclaredLabels, Workspace};
use runi_model::contract::{Contract, Field, OnFail, Sensitivity};
use runi_model::ir::{
    ContractBinding, CopyPolicy, Lookahead, NodeId, NodeKind, Pipeline, PipelineNode, RowRoute,
    SinkNode, SourceNode,
};
use runi_model::schema::Column;
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The `@pii` category for columns that are masked without a known category.
pub(crate) const HIDDEN: &str = "hidden";

/// The tables that a session can query.
#[derive(Debug)]
pub struct ReplCatalog {
    /// The scenario pipelines, followed by one reader pipeline per output.
    pub(crate) pipelines: Vec<Pipeline>,
    pub(crate) tables: BTreeMap<String, CatalogTable>,
    /// The sources and steps of each scenario, in order.
    pub(crate) scenarios: BTreeMap<String, Vec<String>>,
    /// Whether some columns are masked because of labels outside their own contract.
    pub(crate) has_borrowed_labels: bool,
    /// The plugins whose functions and steps are available in the session.
    pub(crate) plugins: Vec<InstalledPlugin>,
    pub(crate) options: RunOptions,
}

/// The kind of a second name for an output.
pub(crate) const ALIAS: &str = "alias";

#[derive(Debug, Clone)]
pub(crate) struct CatalogTable {
    /// The index in [`ReplCatalog::pipelines`].
    pub pipeline: usize,
    pub node: PipelineNode,
    /// `source`, `step`, `output` or [`ALIAS`].
    pub kind: &'static str,
    /// For an output, the index of its sink in the scenario.
    pub sink: Option<usize>,
}

/// The name of a node in its scenario. The compiler adds nodes such as `trades#window`, which
/// replace their source.
pub(crate) fn view(node: &PipelineNode) -> &str {
    node.name.split('#').next().unwrap_or_default()
}

/// The indexes of a node and all its upstream nodes.
pub(crate) fn ancestors(pipeline: &Pipeline, id: NodeId) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    let mut open = vec![id];
    while let Some(id) = open.pop() {
        let Some(node) = pipeline
            .nodes
            .get(id.index())
            .filter(|_| found.insert(id.index()))
        else {
            continue;
        };
        match &node.kind {
            NodeKind::Source(_) => {}
            NodeKind::Rows(rows) => open.push(rows.input),
            NodeKind::Query(query) => open.extend(query.views.iter().map(|(_, id)| *id)),
        }

        // A referenced source is upstream too, because it determines which rows are valid.
        for reference in source_contract(node)
            .into_iter()
            .chain(node.contract.as_deref())
            .flat_map(|bound| &bound.contract.references)
        {
            let is_referred = |other: &&PipelineNode| {
                source_contract(other)
                    .is_some_and(|bound| bound.contract.name == reference.contract)
            };
            open.extend(
                pipeline
                    .nodes
                    .iter()
                    .filter(is_referred)
                    .map(|other| other.id),
            );
        }
    }

    found
}

pub(crate) fn source_contract(node: &PipelineNode) -> Option<&ContractBinding> {
    if let NodeKind::Source(source) = &node.kind {
        source.contract.as_deref()
    } else {
        None
    }
}

impl ReplCatalog {
    /// Builds a catalog of a workspace's sources, steps and outputs. It reads no data: each query
    /// compares the labels of the stored rows when it runs.
    #[must_use]
    pub fn of_workspace(
        workspace: &Workspace,
        pipelines: Vec<Pipeline>,
        options: RunOptions,
    ) -> Self {
        let sinks = pipelines.iter().flat_map(|pipeline| &pipeline.sinks);
        let locations: Vec<_> = sinks.map(|sink| (&sink.location, None)).collect();
        let mut labels = workspace.declared_labels(&locations).into_iter();

        let mut catalog = Self {
            plugins: workspace.environment().plugins.clone(),
            ..Self::new(pipelines, options)
        };

        let (mut readers, mut outputs) = (Vec::new(), Vec::new());
        for pipeline in &catalog.pipelines {
            for (at, sink) in pipeline.sinks.iter().enumerate() {
                let declared = labels.next().unwrap_or_default();
                let node = output(pipeline, sink, &declared);
                let datasets = declared.writers.datasets.into_iter();
                let upstream_paths = datasets.map(|path| (node.id, path)).collect();
                let writers = declared.writers.sinks.into_iter();
                let upstream_sinks = writers.map(|writer| (node.id, writer)).collect();

                let entry = CatalogTable {
                    pipeline: catalog.pipelines.len() + readers.len(),
                    node: node.clone(),
                    kind: "output",
                    sink: Some(at),
                };
                outputs.push((node.name.clone(), pipeline.slug.clone(), entry));
                let reader = Pipeline::new(
                    pipeline.scenario.clone(),
                    pipeline.origin.clone(),
                    pipeline.environment.clone(),
                );
                readers.push(Pipeline {
                    nodes: vec![node],
                    slug: pipeline.slug.clone(),
                    during: pipeline.during.clone(),
                    upstream_paths,
                    upstream_sinks,
                    ..reader
                });
            }
        }

        catalog.pipelines.extend(readers);
        for (_, name) in catalog.add(outputs) {
            catalog.add_dataset_name(&name);
        }
        catalog
    }

    /// Lets `NAME` stand for the table `out_NAME`, as in other commands, unless it is taken.
    fn add_dataset_name(&mut self, output: &str) {
        let (Some(name), Some(table)) = (output.strip_prefix("out_"), self.tables.get(output))
        else {
            return;
        };

        let alias = CatalogTable {
            kind: ALIAS,
            ..table.clone()
        };
        self.tables.entry(identifier(name)).or_insert(alias);
    }

    /// Builds a catalog of the sources of inferred scenarios. A column is sensitive if its name, or
    /// the name of a nested field, is in `hidden`.
    #[must_use]
    pub fn of_data(
        mut pipelines: Vec<Pipeline>,
        hidden: &BTreeSet<String>,
        options: RunOptions,
    ) -> Self {
        let hidden: BTreeSet<String> = hidden.iter().map(|name| normalized_name(name)).collect();
        let mut has_borrowed_labels = false;
        for node in pipelines
            .iter_mut()
            .flat_map(|pipeline| &mut pipeline.nodes)
        {
            for column in node
                .schema
                .columns
                .iter()
                .filter(|column| is_hidden(&column.name, &column.ty, &hidden))
            {
                node.sensitive.push(column.name.clone());
                has_borrowed_labels = true;
            }
        }

        Self {
            has_borrowed_labels,
            ..Self::new(pipelines, options)
        }
    }

    fn new(pipelines: Vec<Pipeline>, options: RunOptions) -> Self {
        let mut found: Vec<(String, String, CatalogTable)> = Vec::new();
        for (at, pipeline) in pipelines.iter().enumerate() {
            for node in &pipeline.nodes {
                let is_named = |other: &&PipelineNode| view(other) == view(node);
                let Some(last) = pipeline
                    .nodes
                    .iter()
                    .rfind(is_named)
                    .filter(|_| node.name == view(node))
                else {
                    continue;
                };
                let kind = if matches!(node.kind, NodeKind::Source(_)) {
                    "source"
                } else {
                    "step"
                };
                found.push((
                    node.name.clone(),
                    pipeline.slug.clone(),
                    CatalogTable {
                        pipeline: at,
                        node: last.clone(),
                        kind,
                        sink: None,
                    },
                ));
            }
        }

        let mut catalog = Self {
            pipelines,
            tables: BTreeMap::new(),
            scenarios: BTreeMap::new(),
            has_borrowed_labels: false,
            plugins: Vec::new(),
            options,
        };
        for (slug, name) in catalog.add(found) {
            catalog.scenarios.entry(slug).or_default().push(name);
        }
        catalog
    }

    /// Adds tables, each with its name and scenario. Ambiguous names are prefixed with their
    /// scenario. Returns the scenario and final name of each table.
    fn add(&mut self, found: Vec<(String, String, CatalogTable)>) -> Vec<(String, String)> {
        let mut first: BTreeMap<&str, &PipelineNode> = BTreeMap::new();
        let mut ambiguous = BTreeSet::new();
        for (name, _, CatalogTable { node, .. }) in &found {
            let is_same = |other: &PipelineNode| is_same_source(node, other);
            if first
                .insert(name, node)
                .is_some_and(|other| !is_same(other))
            {
                ambiguous.insert(name.clone());
            }
        }

        let mut names = Vec::new();
        for (name, slug, entry) in found {
            let mut name = if ambiguous.contains(&name) {
                identifier(&format!("{slug}_{name}"))
            } else {
                name
            };
            while self
                .tables
                .get(&name)
                .is_some_and(|other| !is_same_source(&entry.node, &other.node))
            {
                name.push('_');
            }
            self.tables.entry(name.clone()).or_insert(entry);
            names.push((slug, name));
        }

        names
    }
}

/// Normalizes a column name, so that `E-Mail` equals `email`.
fn normalized_name(name: &str) -> String {
    name.to_lowercase()
        .chars()
        .filter(|c| c.is_alphanumeric())
        .collect()
}

fn is_hidden(name: &str, ty: &DataType, hidden: &BTreeSet<String>) -> bool {
    hidden.contains(&normalized_name(name))
        || match ty {
            DataType::Struct(fields) => fields.iter().any(|(name, ty)| is_hidden(name, ty, hidden)),
            DataType::List(item) | DataType::Map(_, item) => is_hidden(name, item, hidden),
            _ => false,
        }
}

fn is_same_source(a: &PipelineNode, b: &PipelineNode) -> bool {
    let stands_alone = source_contract(a).is_some_and(|bound| bound.contract.references.is_empty());
    stands_alone && a.kind == b.kind && a.sensitive == b.sensitive
}

fn identifier(text: &str) -> String {
    let name: String = text
        .chars()
        .map(|c| if is_word(c) { c } else { '_' })
        .collect();
    if name.starts_with(char::is_alphabetic) {
        name
    } else {
        format!("s_{name}")
    }
}

/// A source that reads what a sink has written.
///
/// Masked columns keep their labels, because the output may be older than its masks. Other columns
/// get the `labels` of the location, because a sink can name any file.
fn output(pipeline: &Pipeline, sink: &SinkNode, labels: &DeclaredLabels) -> PipelineNode {
    let written = sink.contract.as_ref().map(|bound| &bound.contract);
    let mut contract = Contract {
        classification: written.and_then(|written| written.classification),
        ..Contract::new("Output")
    };
    let hidden = || Sensitivity {
        pii: Some(HIDDEN.to_owned()),
        ..Sensitivity::default()
    };

    if sink.route == RowRoute::Invalid {
        for field in runi_engine::quarantine::schema().fields() {
            let ty = match field.data_type() {
                ty if ty.is_integer() => DataType::Int64,
                ty if ty.is_nested() && sink.location.format.name() != "csv" => {
                    DataType::List(Box::new(DataType::String))
                }
                _ => DataType::String,
            };
            let sensitivity = if pipeline.raw_quarantine && field.name() == "record" {
                hidden()
            } else {
                Sensitivity::default()
            };
            contract.fields.push(Field {
                sensitivity,
                ..Field::new(field.name(), ty)
            });
        }
    }

    let is_labeled = |name: &String| {
        pipeline
            .nodes
            .get(sink.input.index())
            .is_some_and(|input| input.sensitive.contains(name))
    };
    for column in &sink.columns {
        let declared = written
            .and_then(|written| written.field(&column.name))
            .map(|field| field.sensitivity.clone());
        let mut sensitivity = Sensitivity {
            mask: None,
            ..declared.unwrap_or_default()
        };
        let is_sensitive = column.mask.is_some() && is_labeled(&column.name)
            || labels.sensitive.contains(&column.name);
        if sensitivity == Sensitivity::default() && is_sensitive {
            sensitivity = hidden();
        }
        contract.fields.push(Field {
            sensitivity,
            ..Field::new(&column.name, column.ty.clone())
        });
    }
    for column in sink.metadata_columns() {
        contract
            .fields
            .push(Field::new(column.name(), column.data_type()));
        // Rows may be older than the setting.
        contract.drift.missing = OnFail::Warn;
    }

    let (schema, sensitive) = (contract.schema(), contract.sensitive_fields());
    let bound = Arc::new(ContractBinding {
        hash: contract.hash(),
        contract,
    });
    let source = SourceNode {
        location: sink.location.clone(),
        contract: Some(bound),
        only_new: false,
        copies: CopyPolicy::default(),
        since: None,
        previous: false,
        has_inferred_contract: false,
        disables_pushdown: false,
        is_materialized_step: false,
        is_confined_to_interval: false,
        time_columns: Vec::new(),
        lookahead: Lookahead::None,
    };

    PipelineNode {
        id: NodeId(0),
        name: identifier(&format!("out_{}", sink.name)),
        schema,
        kind: NodeKind::Source(source),
        contract: None,
        sensitive,
        origin: sink.origin.clone(),
    }
}

/// The columns of a table.
#[derive(Debug, Clone, Default)]
pub(crate) struct CatalogColumns {
    pub all: Vec<Column>,
    pub sensitive: Vec<String>,
}

impl CatalogColumns {
    pub(crate) fn of(node: &PipelineNode) -> Self {
        Self {
            all: node.schema.columns.clone(),
            sensitive: node.sensitive.clone(),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Column> {
        self.all.iter().find(|column| column.name == name)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.all.iter().map(|column| column.name.as_str())
    }
}
