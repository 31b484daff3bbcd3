//! Impact analysis: finds the scenarios, steps, sinks, contracts and columns that a change affects,
//! with file and line.
//!
//! Searching for the contract's name would find too much, because few of its consumers read the
//! changed column. It would also find too little, because columns are renamed. Instead, changed
//! columns are traced through each plan (`flow`) into computed columns, conditions and sinks, and
//! from there into all downstream scenarios.
//!
//! Use the plans of the *old* version for changed and removed items, because they contain the
//! existing consumers. Use the plans of the new version for added items.
//!
//! Contracts and reusable steps are visible only in their own workspace. Workspaces of a repository
//! are connected by data that one writes and another reads (`data_path`, `shared_data`). The caller
//! adds the plans of other workspaces with [`ImpactIndex::add_package`]. Their hits contain the
//! package's name.

mod change;
mod column;
pub(crate) mod data_path;
mod flow;
mod shared_data;

pub(crate) use change::has_impact;

use super::finding::ImpactHit;
use super::text::base_name;
use data_path::DataPath;
use flow::{ImpactFlow, ViewLineage, flow};
use runi_model::glob::parents;
use runi_model::ir::{
    ContractBinding, NodeKind, Pipeline, PipelineNode, QueryNode, RowRoute, RowsNode, SinkNode,
    SourceOrigin,
};
use runi_model::sql::{Influence, SqlEngine};
use std::collections::{BTreeMap, BTreeSet};

/// The plans of another workspace of the repository.
#[derive(Debug, Clone, PartialEq)]
pub struct WorkspacePlans {
    /// The name in messages.
    pub name: String,
    /// Relative to the repository's root, with `/`. Empty for the root.
    pub directory: String,
    pub pipelines: Vec<Pipeline>,
}

/// A plan and the workspace that it belongs to.
#[derive(Debug)]
struct IndexedPlan<'a> {
    /// The name of the other workspace. `None` for this one.
    package: Option<&'a str>,
    /// The workspace's directory in the repository.
    directory: &'a str,
    pipeline: &'a Pipeline,
}

/// The index of a plan, and the index of a node or sink in it.
type PlanPosition = (usize, usize);

/// An index of sources and sinks in a set of plans, to find what a change affects.
#[derive(Debug)]
pub struct ImpactIndex<'a> {
    engine: &'a dyn SqlEngine,
    /// This workspace's directory in the repository.
    directory: &'a str,
    plans: Vec<IndexedPlan<'a>>,
    /// Sources by contract.
    by_contract: BTreeMap<&'a str, Vec<PlanPosition>>,
    /// Nodes by the reusable step that they use.
    by_step: BTreeMap<&'a str, Vec<PlanPosition>>,
    /// Sources by path.
    by_path: BTreeMap<String, Vec<PlanPosition>>,
    /// Sources whose path is a glob.
    by_glob: Vec<(DataPath, PlanPosition)>,
    /// Sources of other workspaces.
    external_sources: Vec<(DataPath, PlanPosition)>,
    /// Sinks of other workspaces.
    external_sinks: Vec<(DataPath, PlanPosition)>,
}

/// The columns to trace, by plan and node.
type ColumnsToTrace = BTreeMap<usize, BTreeMap<usize, ViewLineage>>;

/// The granularity of impact analysis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TraceMode {
    /// Traces individual columns through the steps of each scenario.
    Columns,
    /// Treats every output of an affected scenario as affected.
    WholeRows,
}

impl<'a> ImpactIndex<'a> {
    /// Indexes the plans of one workspace, all for the same environment. `directory` is the
    /// workspace's directory in the repository. Empty for the root.
    #[must_use]
    pub fn new(directory: &'a str, pipelines: &'a [Pipeline], engine: &'a dyn SqlEngine) -> Self {
        let mut index = Self {
            engine,
            directory,
            plans: Vec::with_capacity(pipelines.len()),
            by_contract: BTreeMap::new(),
            by_step: BTreeMap::new(),
            by_path: BTreeMap::new(),
            by_glob: Vec::new(),
            external_sources: Vec::new(),
            external_sinks: Vec::new(),
        };
        index.add(None, directory, pipelines);
        index
    }

    /// Adds the plans of another workspace. They are connected to this one by equal data paths.
    pub fn add_package(&mut self, package: &'a WorkspacePlans) {
        self.add(Some(&package.name), &package.directory, &package.pipelines);
    }

    fn add(&mut self, package: Option<&'a str>, directory: &'a str, pipelines: &'a [Pipeline]) {
        for pipeline in pipelines {
            let plan = self.plans.len();
            for (index, node) in pipeline.nodes.iter().enumerate() {
                let position = (plan, index);
                match &node.kind {
                    NodeKind::Source(source) => {
                        if let Some(binding) =
                            source.contract.as_deref().filter(|_| package.is_none())
                        {
                            self.by_contract
                                .entry(&binding.contract.name)
                                .or_default()
                                .push(position);
                        }
                        let Some(path) = DataPath::new(directory, &source.location.path) else {
                            continue;
                        };
                        if package.is_some() {
                            self.external_sources.push((path.clone(), position));
                        }
                        if path.is_glob() {
                            self.by_glob.push((path, position));
                        } else {
                            self.by_path
                                .entry(path.as_str().to_owned())
                                .or_default()
                                .push(position);
                        }
                    }
                    NodeKind::Rows(RowsNode {
                        uses: Some(step), ..
                    })
                    | NodeKind::Query(QueryNode {
                        uses: Some(step), ..
                    }) => {
                        if package.is_none() {
                            self.by_step.entry(step).or_default().push(position);
                        }
                    }
                    NodeKind::Rows(_) | NodeKind::Query(_) => {}
                }
            }

            for (index, sink) in pipeline
                .sinks
                .iter()
                .enumerate()
                .filter(|(_, sink)| package.is_some() && sink.route != RowRoute::Invalid)
            {
                self.external_sinks.extend(
                    DataPath::new(directory, &sink.location.path).map(|path| (path, (plan, index))),
                );
            }

            self.plans.push(IndexedPlan {
                package,
                directory,
                pipeline,
            });
        }
    }

    /// The locations that read these columns of a contract, or the contract at all if `columns` is
    /// empty. Includes other workspaces that read the contract's data.
    ///
    /// If a column only selects rows (in a guard, a filter, a join key or a promise), the hit has
    /// no influence, and the column is not followed further.
    #[must_use]
    pub fn contract_hits(&self, contract: &str, columns: &[String]) -> Vec<ImpactHit> {
        let own = self
            .by_contract
            .get(contract)
            .into_iter()
            .flatten()
            .copied();
        self.source_hits(
            own.chain(self.external_readers(contract)).collect(),
            columns,
        )
    }

    /// The locations that use columns of these sources.
    fn source_hits(&self, sources: Vec<PlanPosition>, columns: &[String]) -> Vec<ImpactHit> {
        let mut start = ColumnsToTrace::new();
        let mut hits = BTreeSet::new();
        for position in sources {
            let Some((plan, node)) = self.node(position) else {
                continue;
            };
            hits.extend(self.reference_hits(plan, node, columns));

            let lineage = if columns.is_empty() {
                hits.insert(self.hit(plan, &node.origin, "", "", 0));
                whole_columns(node.schema.names())
            } else {
                let is_changed =
                    |name: &&str| columns.iter().any(|column| is_column_or_part(column, name));
                own_lineage(node.schema.names().filter(is_changed).map(str::to_owned))
            };
            start
                .entry(position.0)
                .or_default()
                .insert(position.1, lineage);
        }

        let mode = if columns.is_empty() {
            TraceMode::WholeRows
        } else {
            TraceMode::Columns
        };
        self.trace(start, mode, 0, &mut hits);
        sorted(hits)
    }

    /// The sources, steps and sinks whose contracts have `@references` to these columns of `source`.
    fn reference_hits(
        &self,
        plan: &IndexedPlan<'_>,
        source: &PipelineNode,
        columns: &[String],
    ) -> Vec<ImpactHit> {
        fn source_contract(node: &PipelineNode) -> Option<&ContractBinding> {
            match &node.kind {
                NodeKind::Source(source) => source.contract.as_deref(),
                _ => None,
            }
        }
        let Some(referenced) = source_contract(source) else {
            return Vec::new();
        };

        let nodes = plan.pipeline.nodes.iter().map(|node| {
            let contract = source_contract(node).or(node.contract.as_deref());
            (&node.origin, &node.name, contract)
        });
        let sinks = plan.pipeline.sinks.iter();
        let sinks = sinks.map(|sink| (&sink.origin, &sink.name, sink.contract.as_deref()));

        let mut hits = Vec::new();
        for (origin, name, binding) in nodes.chain(sinks) {
            for reference in binding.iter().flat_map(|it| &it.contract.references) {
                let is_target = |column: &String| is_column_or_part(column, &reference.target);
                if reference.contract == referenced.contract.name && columns.iter().any(is_target) {
                    hits.push(self.hit(plan, origin, name, &reference.target, 0));
                }
            }
        }
        hits
    }

    /// The locations that use a reusable step (`Name`, `Name@2`) or the columns that it computes.
    /// `columns` limits the latter, if not empty.
    #[must_use]
    pub fn step_hits(&self, step: &str, columns: &[String]) -> Vec<ImpactHit> {
        self.node_hits(
            self.by_step.get(step).into_iter().flatten().copied(),
            columns,
        )
    }

    /// These nodes, and the locations that use the columns which they compute. `columns` limits the
    /// latter, if not empty.
    fn node_hits(
        &self,
        nodes: impl Iterator<Item = PlanPosition>,
        columns: &[String],
    ) -> Vec<ImpactHit> {
        let mut start = ColumnsToTrace::new();
        let mut hits = BTreeSet::new();
        for position in nodes {
            let Some((plan, node)) = self.node(position) else {
                continue;
            };
            hits.insert(self.hit(plan, &node.origin, base_name(&node.name), "", 0));
            let computed = flow::computed_columns(node)
                .into_iter()
                .filter(|column| columns.is_empty() || columns.contains(column));
            start
                .entry(position.0)
                .or_default()
                .insert(position.1, own_lineage(computed));
        }
        self.trace(start, TraceMode::Columns, 0, &mut hits);
        sorted(hits)
    }

    /// The sinks that write these columns of a contract, or the contract at all if `columns` is
    /// empty. New requirements of a contract affect them. Includes sinks of other workspaces that
    /// write data which this workspace reads under the contract.
    #[must_use]
    pub fn writer_hits(&self, contract: &str, columns: &[String]) -> Vec<ImpactHit> {
        let own_sinks = self
            .own_plans()
            .flat_map(|(_, plan)| plan.pipeline.sinks.iter().map(move |sink| (plan, sink)));
        let has_contract = |sink: &SinkNode| {
            sink.contract
                .as_ref()
                .is_some_and(|binding| binding.contract.name == contract)
        };

        let mut hits = BTreeSet::new();
        for (plan, sink) in own_sinks
            .filter(|(_, sink)| has_contract(sink))
            .chain(self.external_writers(contract))
        {
            let sink_hit = ImpactHit {
                sink: Some(sink.name.clone()),
                contract: sink
                    .contract
                    .as_ref()
                    .map(|binding| binding.contract.name.clone()),
                ..self.hit(plan, &sink.origin, &sink.name, "", 0)
            };
            if columns.is_empty() {
                hits.insert(sink_hit);
                continue;
            }

            let is_written = |column: &&String| {
                sink.columns
                    .iter()
                    .any(|written| is_column_or_part(column, &written.name))
            };
            for column in columns.iter().filter(is_written) {
                let (column, output) = (column.clone(), Some(column.clone()));
                hits.insert(ImpactHit {
                    column,
                    output,
                    influence: Some(Influence::Identity),
                    ..sink_hit.clone()
                });
            }
        }

        sorted(hits)
    }

    fn node(&self, (plan, node): PlanPosition) -> Option<(&IndexedPlan<'a>, &'a PipelineNode)> {
        let plan = self.plans.get(plan)?;
        Some((plan, plan.pipeline.nodes.get(node)?))
    }

    /// The plans of this workspace, with their indexes.
    fn own_plans(&self) -> impl Iterator<Item = (usize, &IndexedPlan<'a>)> {
        self.plans
            .iter()
            .enumerate()
            .filter(|(_, plan)| plan.package.is_none())
    }

    /// Traces columns through the given plans and all downstream scenarios. `distance` is the
    /// distance of the starting scenarios.
    fn trace(
        &self,
        start: ColumnsToTrace,
        mode: TraceMode,
        mut distance: u32,
        hits: &mut BTreeSet<ImpactHit>,
    ) {
        let mut current = start;
        // The visited columns, by plan, node, column and source.
        let mut seen: BTreeSet<(usize, usize, String, String)> = BTreeSet::new();
        while !current.is_empty() {
            let mut next = ColumnsToTrace::new();
            for (plan_index, mut nodes) in current {
                let Some(plan) = self.plans.get(plan_index) else {
                    continue;
                };

                // Skip columns already visited on a shorter path or in a cycle.
                for (node, lineage) in &mut nodes {
                    for (column, sources) in lineage.iter_mut() {
                        sources.retain(|source, _| {
                            seen.insert((plan_index, *node, column.clone(), source.clone()))
                        });
                    }
                    lineage.retain(|_, sources| !sources.is_empty());
                }
                nodes.retain(|_, lineage| !lineage.is_empty());
                if nodes.is_empty() {
                    continue;
                }

                let flow = if mode == TraceMode::WholeRows {
                    if distance > 0 {
                        let origins = nodes
                            .keys()
                            .filter_map(|node| plan.pipeline.nodes.get(*node))
                            .map(|node| &node.origin);
                        hits.extend(origins.map(|origin| self.hit(plan, origin, "", "", distance)));
                    }
                    whole_flow(plan.pipeline)
                } else {
                    let flow = flow(plan.pipeline, &nodes, self.engine);
                    self.add_hits(plan, &flow, distance, hits);
                    flow
                };

                for (sink, columns) in &flow.sinks {
                    let Some(sink) = plan.pipeline.sinks.get(*sink) else {
                        continue;
                    };
                    for (reader, source) in self.readers(plan, sink) {
                        merge(
                            next.entry(reader).or_default().entry(source).or_default(),
                            columns,
                        );
                    }
                }
            }

            current = next;
            distance += 1;
        }
    }

    /// The sources that read the output of a sink.
    fn readers(&self, writer: &IndexedPlan<'_>, sink: &SinkNode) -> Vec<PlanPosition> {
        let Some(path) = DataPath::new(writer.directory, &sink.location.path) else {
            return Vec::new();
        };

        let exact = self.by_path.get(path.as_str()).into_iter().flatten();
        // A source may read the output's parent directory, or only some of its partitions.
        let has_file = |reader: &&PlanPosition| {
            matches!(self.node(**reader), Some((_, PipelineNode { kind: NodeKind::Source(source), .. }))
                if source.location.format.record_format().has_file(path.as_str()))
        };
        let above = parents(path.as_str())
            .filter_map(|parent| self.by_path.get(parent))
            .flatten()
            .filter(has_file);

        let directory = format!("{}/", path.as_str());
        let below = self
            .by_path
            .range(directory.clone()..)
            .take_while(|(read, _)| read.starts_with(&directory))
            .flat_map(|(_, read)| read);
        let globs = self
            .by_glob
            .iter()
            .filter(|(glob, _)| glob.overlaps(&path) || glob.as_str().starts_with(&directory));
        let is_in_account = |reader: &PlanPosition| {
            matches!(self.node(*reader), Some((_, PipelineNode { kind: NodeKind::Source(source), .. }))
                if path.may_share_account(&source.location.path))
        };

        exact
            .chain(above)
            .chain(below)
            .chain(globs.map(|(_, reader)| reader))
            .copied()
            .filter(is_in_account)
            .collect()
    }

    fn hit(
        &self,
        plan: &IndexedPlan<'_>,
        origin: &SourceOrigin,
        stage: &str,
        column: &str,
        distance: u32,
    ) -> ImpactHit {
        let path = match plan.package {
            None => origin.path.clone(),
            Some(_) => data_path::relative(
                self.directory,
                &data_path::join(plan.directory, &origin.path),
            ),
        };

        ImpactHit {
            scenario: plan.pipeline.scenario.clone(),
            path,
            line: origin.line,
            stage: stage.to_owned(),
            column: column.to_owned(),
            distance,
            package: plan.package.map(str::to_owned),
            ..ImpactHit::default()
        }
    }

    /// Adds the hits of one scenario.
    fn add_hits(
        &self,
        plan: &IndexedPlan<'_>,
        flow: &ImpactFlow,
        distance: u32,
        hits: &mut BTreeSet<ImpactHit>,
    ) {
        for read in &flow.reads {
            let hit = self.hit(plan, &read.origin, &read.stage, &read.source, distance);
            hits.insert(ImpactHit {
                influence: read.influence,
                ..hit
            });
        }

        for (sink, columns) in &flow.sinks {
            let Some(sink) = plan.pipeline.sinks.get(*sink) else {
                continue;
            };
            let contract = sink
                .contract
                .as_ref()
                .map(|binding| binding.contract.name.clone());
            for (column, sources) in columns {
                for (source, influence) in sources {
                    let hit = self.hit(plan, &sink.origin, &sink.name, source, distance);
                    let sink = Some(sink.name.clone());
                    let output = Some(column.clone());
                    let influence = Some(*influence);
                    hits.insert(ImpactHit {
                        sink,
                        contract: contract.clone(),
                        output,
                        influence,
                        ..hit
                    });
                }
            }
        }
    }
}

/// Whether a path is the column `name` or a nested field of it, such as `legs.id`.
fn is_column_or_part(path: &str, name: &str) -> bool {
    path == name
        || path
            .strip_prefix(name)
            .is_some_and(|rest| rest.starts_with(['.', '[']))
}

/// The initial lineage of columns that are traced by name.
fn own_lineage(columns: impl Iterator<Item = String>) -> ViewLineage {
    columns
        .map(|column| {
            (
                column.clone(),
                BTreeMap::from([(column, Influence::Identity)]),
            )
        })
        .collect()
}

/// The initial lineage for a change that affects whole rows rather than named columns.
fn whole_columns<'n>(columns: impl Iterator<Item = &'n str>) -> ViewLineage {
    columns
        .map(|column| {
            (
                column.to_owned(),
                BTreeMap::from([(String::new(), Influence::Identity)]),
            )
        })
        .collect()
}

/// The flow for a change of a whole contract. It affects every sink, even one that only counts
/// rows.
fn whole_flow(pipeline: &Pipeline) -> ImpactFlow {
    let sinks = pipeline.sinks.iter().enumerate();
    let sinks = sinks.map(|(index, sink)| {
        (
            index,
            whole_columns(sink.columns.iter().map(|column| column.name.as_str())),
        )
    });
    ImpactFlow {
        sinks: sinks.collect(),
        ..ImpactFlow::default()
    }
}

/// Merges lineages. If both have the same source of a column, the strongest influence is kept.
fn merge(into: &mut ViewLineage, from: &ViewLineage) {
    for (column, sources) in from {
        let merged = into.entry(column.clone()).or_default();
        for (source, influence) in sources {
            merged
                .entry(source.clone())
                .and_modify(|known| *known = (*known).min(*influence))
                .or_insert(*influence);
        }
    }
}

/// Sorted by distance, then by package, path and line.
fn sorted(hits: BTreeSet<ImpactHit>) -> Vec<ImpactHit> {
    let mut hits: Vec<ImpactHit> = hits.into_iter().collect();
    hits.sort_by(|a, b| {
        (a.distance, &a.package, &a.path, a.line, a)
            .cmp(&(b.distance, &b.package, &b.path, b.line, b))
    });
    hits
}
