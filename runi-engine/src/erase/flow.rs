//! Traces source columns through the steps of a scenario.
//!
//! Sink lineage only records that a column is computed. Erasure needs more detail: `lower(email)`
//! still identifies the same person, but `id + 1` identifies a different one.

use runi_model::ir::{
    NodeKind, Pipeline, PipelineNode, QueryNode, RowAction, RowsNode, SourceNode,
};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{Dependence, Influence, LineageCertainty, MaskSet, SqlEngine};
use runi_sql::DataFusionEngine;
use std::collections::{BTreeMap, BTreeSet};

/// A dataset index and a column name.
pub(super) type ColumnId = (usize, String);

/// Where the values of a column come from.
#[derive(Debug, Clone, Default)]
pub(super) struct ValueFlow {
    pub(super) origins: BTreeSet<ColumnId>,
    /// Whether the value can differ from those of its origins.
    pub(super) is_computed: bool,
    /// Whether the string's case or surrounding whitespace may have changed.
    pub(super) is_cleaned: bool,
    /// Whether a step has converted the string to lower or upper case.
    pub(super) has_one_case: bool,
    pub(super) is_aggregated: bool,
    /// Whether the other cells of a row may come from another row.
    pub(super) is_joined: bool,
    /// Whether that row may belong to the same dataset, as with an employee's manager.
    pub(super) is_self_joined: bool,
}

pub(super) type ValueFlows = BTreeMap<String, ValueFlow>;

impl ValueFlow {
    pub(super) fn merge(&mut self, other: &Self) {
        self.origins.extend(other.origins.iter().cloned());
        self.is_computed |= other.is_computed;
        self.is_cleaned |= other.is_cleaned;
        self.has_one_case |= other.has_one_case;
        self.is_aggregated |= other.is_aggregated;
        self.is_joined |= other.is_joined;
        self.is_self_joined |= other.is_self_joined;
    }

    /// Adds a column that `sql` reads.
    fn add(&mut self, other: Option<&Self>, how: Dependence, sql: &str) {
        let Some(other) = other.filter(|_| how.influence != Influence::Count) else {
            return;
        };
        self.merge(other);
        // The privacy proof also accepts stripped punctuation, but the result could then identify a
        // different person.
        let only_cleans = how.masks.has(MaskSet::PARTIAL)
            && !words(sql)
                .iter()
                .any(|word| word.ends_with("replace") || word == "translate");
        match how.influence {
            Influence::Identity => {}
            Influence::Transformation if only_cleans => {
                self.is_cleaned = true;
                self.has_one_case |= words(sql)
                    .iter()
                    .any(|word| word == "lower" || word == "upper");
            }
            influence => {
                self.is_computed = true;
                self.is_aggregated |= influence == Influence::Aggregation;
            }
        }
    }

    /// A conservative union of `flows`, for SQL that cannot be analyzed.
    fn union_of<'a>(flows: impl Iterator<Item = &'a Self>) -> Self {
        let mut all = Self {
            is_computed: true,
            ..Self::default()
        };
        flows.for_each(|flow| all.merge(flow));
        all
    }
}

/// Traces the columns of each node. `datasets` returns the datasets that a source reads.
pub(super) fn trace<'a>(
    pipeline: &'a Pipeline,
    datasets: &mut dyn FnMut(&'a SourceNode) -> Vec<usize>,
) -> Vec<ValueFlows> {
    let mut traced: Vec<ValueFlows> = Vec::new();
    for node in &pipeline.nodes {
        let flows = match &node.kind {
            NodeKind::Source(source) => {
                let read = datasets(source);
                let flow = |name: &str| ValueFlow {
                    origins: read.iter().map(|at| (*at, name.to_owned())).collect(),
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
            NodeKind::Query(query) => trace_query(node, query, pipeline, &traced),
        };
        traced.push(flows);
    }

    traced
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
                                .for_each(|(read, how)| flow.add(before.get(read), *how, sql));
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
) -> ValueFlows {
    let schemas = query.views.iter().filter_map(|(name, id)| {
        Some((name.clone(), pipeline.nodes.get(id.index())?.schema.clone()))
    });
    let views: BTreeMap<&str, &ValueFlows> = query
        .views
        .iter()
        .filter_map(|(name, id)| Some((name.as_str(), traced.get(id.index())?)))
        .collect();
    let typed = DataFusionEngine::shared()
        .query(&query.sql, &schemas.collect::<Vec<_>>(), &query.bindings)
        .ok();

    let words = words(&query.sql);
    let count = |wanted: &str| {
        words
            .iter()
            .filter(|word| word.eq_ignore_ascii_case(wanted))
            .count()
    };
    let is_joined = views.len() > 1
        || count("join") + count("with") > 0
        || views.keys().any(|view| count(view) > 1);

    let datasets = |flows: &ValueFlows| {
        flows
            .values()
            .flat_map(|flow| &flow.origins)
            .map(|(at, _)| *at)
            .collect::<BTreeSet<_>>()
    };
    let reads: Vec<usize> = views
        .iter()
        .flat_map(|(view, flows)| vec![datasets(flows); count(view).max(1)])
        .flatten()
        .collect();
    let is_union = count("union") > 0 && count("join") == 0;
    let is_self_joined = !is_union && reads.iter().collect::<BTreeSet<_>>().len() < reads.len();

    let flow = |name: &str| {
        let column = typed
            .iter()
            .flat_map(|typed| &typed.columns)
            .find(|column| column.name == name);
        let mut flow = ValueFlow {
            is_joined,
            is_self_joined,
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
                        &query.sql,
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

/// Splits SQL into lowercase words. `orders.id` is one word, so a view is only counted where it is
/// scanned.
fn words(sql: &str) -> Vec<String> {
    sql.split(|c: char| !c.is_alphanumeric() && c != '_' && c != '.')
        .filter(|word| !word.is_empty())
        .map(str::to_lowercase)
        .collect()
}
