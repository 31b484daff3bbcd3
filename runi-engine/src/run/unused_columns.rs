//! Finds the columns of a source that cannot affect the result of a scenario.
//!
//! An inferred contract describes the current code of its writer, so a column that was added later
//! is null in older rows although it is required. Only readers that use the column must fail.

use runi_model::ir::{
    NodeId, NodeKind, Pipeline, QueryNode, RowAction, RowRoute, RowsNode, SourceNode,
};
use runi_model::sql::SqlEngine;
use runi_sql::DataFusionEngine;
use std::collections::BTreeSet;

/// The required columns of an inferred contract that the scenario does not use.
pub(super) fn unused_required_columns<'a>(
    pipeline: &Pipeline,
    node: NodeId,
    source: &'a SourceNode,
) -> BTreeSet<&'a str> {
    // The windows of a stream also read columns that no step names.
    if !source.has_inferred_contract || pipeline.stream.is_some() {
        return BTreeSet::new();
    }

    let mut unused = BTreeSet::new();
    if let Some(binding) = &source.contract {
        let contract = &binding.contract;
        let required = contract.fields.iter().filter(|field| field.is_required());
        unused.extend(required.map(|field| field.name.as_str()));
        unused.retain(|column| !contract.is_key_field(column));
    }
    if let Some(cursor) = &source.since {
        unused.remove(cursor.column.as_str());
    }

    remove_used(pipeline, node, &mut unused);
    unused
}

/// Removes the `columns` that may be used by anything that reads the view `id`.
fn remove_used(pipeline: &Pipeline, id: NodeId, columns: &mut BTreeSet<&str>) {
    let mut sinks = pipeline.sinks.iter();
    let is_output = sinks.any(|sink| sink.input == id && sink.route != RowRoute::Invalid)
        || pipeline.checks.iter().any(|check| check.input == id);
    if let Some(node) = pipeline.nodes.get(id.index())
        && (is_output || node.contract.is_some())
    {
        let present = &node.schema.columns;
        columns.retain(|name| present.iter().all(|column| column.name != *name));
    }

    for reader in &pipeline.nodes {
        match &reader.kind {
            NodeKind::Rows(step) if step.input == id => {
                columns.retain(|name| !is_named_by(step, name));
                remove_used(pipeline, reader.id, columns);
            }
            NodeKind::Query(query) if query.views.iter().any(|(_, view)| *view == id) => {
                let read = query_columns(pipeline, query);
                columns.retain(|name| read.as_ref().is_some_and(|read| !read.contains(*name)));
            }
            _ => {}
        }
    }
}

/// Whether a condition, an assignment or a rename of `step` may refer to `column`.
fn is_named_by(step: &RowsNode, column: &str) -> bool {
    let conditions = step.when.iter().chain(&step.then);
    let mut texts: Vec<&String> = conditions.map(|condition| &condition.sql).collect();
    for action in &step.actions {
        match action {
            RowAction::Assign(pairs) => texts.extend(pairs.iter().map(|(_, sql)| sql)),
            RowAction::Rename(pairs) => texts.extend(pairs.iter().map(|(old, _)| old)),
            RowAction::DropWhere(sql) | RowAction::KeepWhere(sql) => texts.push(sql),
            RowAction::DropColumns(_) | RowAction::KeepColumns(_) => {}
        }
    }

    let name = words(column);
    texts.iter().any(|text| name.is_subset(&words(text)))
}

fn words(text: &str) -> BTreeSet<String> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
        .map(str::to_lowercase)
        .collect()
}

/// The columns of any view that influence the result of `query`. `None` if they are unknown.
fn query_columns(pipeline: &Pipeline, query: &QueryNode) -> Option<BTreeSet<String>> {
    if query.min_group.is_some() {
        return None;
    }

    let mut views = Vec::new();
    for (name, id) in &query.views {
        views.push((name.clone(), pipeline.nodes.get(id.index())?.schema.clone()));
    }
    let typed = DataFusionEngine::shared()
        .query(&query.sql, &views, &query.bindings)
        .ok()?;

    let of_values = typed.columns.into_iter().flat_map(|column| column.from);
    let influences = of_values.chain(typed.row_influences);
    Some(influences.map(|(read, _)| read.column).collect())
}
