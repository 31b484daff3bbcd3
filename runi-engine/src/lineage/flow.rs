//! Traces source columns through the steps of a scenario.
//!
//! Sink lineage only records that a column is computed. Erasure needs more detail: `lower(email)`
//! still identifies the same person, but `id + 1` identifies a different one.

use super::joins::RowSources;
use runi_model::ir::{
    NodeId, NodeKind, Pipeline, PipelineNode, QueryNode, RowAction, RowRoute, RowsNode, SinkNode,
    SourceNode,
};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{Dependence, Influence, LineageCertainty, MaskSet, SqlEngine};
use runi_sql::DataFusionEngine;
use std::collections::{BTreeMap, BTreeSet};

/// A dataset index and a column name.
pub(crate) type ColumnId = (usize, String);

/// Where the values of a column come from.
#[derive(Debug, Clone, Default)]
pub(crate) struct ValueFlow {
    pub(crate) origins: BTreeSet<ColumnId>,
    /// Whether the value can differ from those of its origins.
    pub(crate) is_computed: bool,
    /// Whether the string's case or surrounding whitespace may have changed.
    pub(crate) is_cleaned: bool,
    /// Whether some values have not been converted to lower or upper case.
    pub(crate) has_mixed_case: bool,
    pub(crate) is_aggregated: bool,
    /// Whether the other cells of a row may come from another row.
    pub(crate) is_joined: bool,
    /// Whether that row may belong to the same dataset, as with an employee's manager.
    pub(crate) is_self_joined: bool,
}

pub(crate) type ValueFlows = BTreeMap<String, ValueFlow>;

impl ValueFlow {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.origins.extend(other.origins.iter().cloned());
        self.is_computed |= other.is_computed;
        self.is_cleaned |= other.is_cleaned;
        self.has_mixed_case |= other.has_mixed_case;
        self.is_aggregated |= other.is_aggregated;
        self.is_joined |= other.is_joined;
        self.is_self_joined |= other.is_self_joined;
    }

    /// Adds a column that the value is computed from.
    fn add(&mut self, other: Option<&Self>, how: Dependence) {
        let Some(other) = other.filter(|_| how.influence != Influence::Count) else {
            return;
        };

        let mut read = other.clone();
        match how.influence {
            Influence::Identity => {}
            // Without its punctuation, for example, a value could identify a different person.
            Influence::Transformation if how.masks.has(MaskSet::SAME_LETTERS) => {
                read.is_cleaned = true;
                read.has_mixed_case &= how.masks.has(MaskSet::OWN_CASE);
            }
            influence => {
                read.is_computed = true;
                read.has_mixed_case = true;
                read.is_aggregated |= influence == Influence::Aggregation;
            }
        }
        self.merge(&read);
    }

    /// A conservative union of `flows`, for SQL that cannot be analyzed.
    fn union_of<'a>(flows: impl Iterator<Item = &'a Self>) -> Self {
        let mut all = Self {
            is_computed: true,
            has_mixed_case: true,
            ..Self::default()
        };
        flows.for_each(|flow| all.merge(flow));
        all
    }
}

/// For each column of a source, the columns that it reads.
pub(crate) type SourceColumns = BTreeMap<String, BTreeSet<ColumnId>>;

type ColumnsOf<'a, 'f> = &'f mut dyn FnMut(&'a PipelineNode, &'a SourceNode) -> SourceColumns;

/// The columns of each node of a run, traced to its source nodes.
#[derive(Debug, Default)]
pub(crate) struct RunFlows {
    /// The origins have the index of a source node instead of that of a dataset.
    nodes: Vec<ValueFlows>,
}

impl RunFlows {
    pub(crate) fn trace(pipeline: &Pipeline) -> Self {
        let mut own_columns = |node: &PipelineNode, _: &SourceNode| -> SourceColumns {
            let own = |name: &str| BTreeSet::from([(node.id.index(), name.to_owned())]);
            let names = node.schema.names();
            names.map(|name| (name.to_owned(), own(name))).collect()
        };

        Self {
            nodes: trace_nodes(pipeline, &mut own_columns, Joins::Ignored),
        }
    }

    /// The sinks of valid rows, with their columns before masking.
    pub(super) fn sinks<'a>(
        &'a self,
        pipeline: &'a Pipeline,
    ) -> impl Iterator<Item = (&'a SinkNode, &'a ValueFlows)> {
        let sinks = pipeline.sinks.iter();
        sinks
            .filter(|sink| sink.route != RowRoute::Invalid)
            .filter_map(move |sink| Some((sink, self.nodes.get(sink.input.index())?)))
    }

    /// See [`quarantined_columns`].
    pub(super) fn stages(&self, pipeline: &Pipeline) -> BTreeMap<String, ValueFlows> {
        quarantined_columns(pipeline, &self.nodes)
    }

    /// Looks up one of the [`ValueFlow::origins`] in a map by source and column name.
    pub(super) fn source_column<'m, T>(
        sources: &'m BTreeMap<NodeId, BTreeMap<String, T>>,
        (at, name): &ColumnId,
    ) -> Option<&'m T> {
        let source = NodeId(u32::try_from(*at).ok()?);
        sources.get(&source)?.get(name)
    }
}

/// Whether to determine [`ValueFlow::is_joined`] and [`ValueFlow::is_self_joined`], which takes
/// another plan of each query.
#[derive(Clone, Copy)]
enum Joins {
    Traced,
    Ignored,
}

/// Traces the columns of each node, starting from the dataset columns that `columns_of` returns.
pub(crate) fn trace<'a>(pipeline: &'a Pipeline, columns_of: ColumnsOf<'a, '_>) -> Vec<ValueFlows> {
    trace_nodes(pipeline, columns_of, Joins::Traced)
}

fn trace_nodes<'a>(
    pipeline: &'a Pipeline,
    columns_of: ColumnsOf<'a, '_>,
    joins: Joins,
) -> Vec<ValueFlows> {
    let mut traced: Vec<ValueFlows> = Vec::new();
    for node in &pipeline.nodes {
        let flows = match &node.kind {
            NodeKind::Source(source) => {
                let mut read = columns_of(node, source);
                let mut flow = |name: &str| ValueFlow {
                    origins: read.remove(name).unwrap_or_default(),
                    has_mixed_case: true,
                    ..ValueFlow::default()
                };
                node.schema
                    .names()
                    .map(|name| (name.to_owned(), flow(name)))
                    .collect()
            }
            NodeKind::Rows(rows) => match (
                pipeline.nodes.get(rows.input.index()),
                traced.get(rows.input.index()),
            ) {
                (Some(input), Some(flows)) => trace_rows(rows, input.schema.clone(), flows.clone()),
                _ => ValueFlows::new(),
            },
            NodeKind::Query(query) => trace_query(node, query, pipeline, &traced, joins),
        };
        traced.push(flows);
    }

    traced
}

/// The columns of the quarantined records, by the name of their source or stage. `traced` is the
/// result of [`trace`].
pub(crate) fn quarantined_columns(
    pipeline: &Pipeline,
    traced: &[ValueFlows],
) -> BTreeMap<String, ValueFlows> {
    let mut by_stage = BTreeMap::new();
    for (node, flows) in pipeline.nodes.iter().zip(traced) {
        for part in ["checks", "then", "contract"] {
            by_stage.insert(format!("{}:{part}", node.name), flows.clone());
        }

        // A record can have a step's input columns, and a file can use former field names.
        let mut all = flows.clone();
        match &node.kind {
            NodeKind::Rows(rows) => {
                all.extend(traced.get(rows.input.index()).cloned().unwrap_or_default())
            }
            NodeKind::Source(source) => {
                let renamed = source
                    .contract
                    .iter()
                    .flat_map(|binding| &binding.contract.renamed);
                all.extend(
                    renamed
                        .filter_map(|name| Some((name.from.clone(), flows.get(&name.to)?.clone()))),
                );
            }
            NodeKind::Query(_) => {}
        }
        by_stage.insert(node.name.clone(), all);
    }

    for sink in &pipeline.sinks {
        if let Some(flows) = traced.get(sink.input.index()) {
            by_stage.insert(format!("sink:{}", sink.name), flows.clone());
        }
    }
    by_stage
}

fn trace_rows(step: &RowsNode, mut schema: Schema, mut flows: ValueFlows) -> ValueFlows {
    for action in &step.actions {
        match action {
            RowAction::Assign(assignments) => {
                let (input, before) = (schema.clone(), flows.clone());
                for (name, sql) in assignments {
                    // Rows that do not match the guards keep their value.
                    let mut flow = before
                        .get(name)
                        .filter(|_| !step.when.is_empty())
                        .cloned()
                        .unwrap_or_default();
                    match DataFusionEngine::shared().expr(sql, &input, &step.bindings) {
                        Ok(typed) => {
                            typed
                                .reads
                                .iter()
                                .for_each(|(read, how)| flow.add(before.get(read), *how));
                            schema.columns.retain(|column| column.name != *name);
                            schema.columns.push(Column {
                                name: name.clone(),
                                ty: typed.ty,
                                nullable: true,
                            });
                        }
                        Err(_) => flow = ValueFlow::union_of(before.values()),
                    }
                    flows.insert(name.clone(), flow);
                }
            }
            RowAction::Rename(names) => {
                let renamed = |name: String| {
                    names
                        .iter()
                        .find(|(old, _)| *old == name)
                        .map_or(name, |(_, new)| new.clone())
                };
                flows = flows
                    .into_iter()
                    .map(|(name, flow)| (renamed(name), flow))
                    .collect();
                schema
                    .columns
                    .iter_mut()
                    .for_each(|column| column.name = renamed(column.name.clone()));
            }
            RowAction::DropColumns(names) => flows.retain(|name, _| !names.contains(name)),
            RowAction::KeepColumns(names) => flows.retain(|name, _| names.contains(name)),
            RowAction::DropWhere(_) | RowAction::KeepWhere(_) => {}
        }
        schema
            .columns
            .retain(|column| flows.contains_key(&column.name));
    }

    flows
}

fn trace_query(
    node: &PipelineNode,
    query: &QueryNode,
    pipeline: &Pipeline,
    traced: &[ValueFlows],
    joins: Joins,
) -> ValueFlows {
    let schemas = query.views.iter().filter_map(|(name, id)| {
        Some((name.clone(), pipeline.nodes.get(id.index())?.schema.clone()))
    });
    let schemas: Vec<_> = schemas.collect();
    let views: BTreeMap<&str, &ValueFlows> = query
        .views
        .iter()
        .filter_map(|(name, id)| Some((name.as_str(), traced.get(id.index())?)))
        .collect();
    let engine = DataFusionEngine::shared();
    let typed = engine
        .verified_query(&query.sql, &schemas, &query.bindings)
        .ok();

    let datasets_of = |view: &str| {
        let flows = views.get(view).into_iter().flat_map(|it| it.values());
        let origins = flows.flat_map(|flow| &flow.origins);
        origins.map(|(at, _)| *at).collect()
    };
    let outline = match joins {
        Joins::Traced => engine.outline(&query.sql, &schemas, &query.bindings, false),
        Joins::Ignored => None,
    };
    let rows = match outline {
        Some(outline) => RowSources::of(&outline.root, &datasets_of),
        None => RowSources::unknown(),
    };

    let flow = |name: &str| {
        let column = typed
            .iter()
            .flat_map(|typed| &typed.columns)
            .find(|column| column.name == name);
        let mut flow = ValueFlow {
            is_joined: rows.is_joined,
            is_self_joined: rows.is_self_joined,
            ..ValueFlow::default()
        };
        match column.filter(|column| !matches!(column.certainty, LineageCertainty::Opaque(_))) {
            Some(column) => {
                for (read, how) in &column.from {
                    flow.add(
                        views
                            .get(read.view.as_str())
                            .and_then(|flows| flows.get(&read.column)),
                        *how,
                    );
                }
            }
            None => flow.merge(&ValueFlow::union_of(
                views.values().flat_map(|flows| flows.values()),
            )),
        }
        (name.to_owned(), flow)
    };

    node.schema.names().map(flow).collect()
}
