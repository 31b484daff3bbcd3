//! Finds the source columns that a column equals, including those on the other side of a join.
//!
//! Column lineage cannot tell: it has only the columns from which a value is computed.

use crate::chain::engine;
use runi_model::ir::{NodeId, NodeKind, Pipeline, QueryNode, RowAction};
use runi_model::sql::{ColumnRef, JoinOutline, RelationOutline, Term};
use std::collections::BTreeSet;

/// Columns that have the same value as one column of a relation.
type EqualColumns = BTreeSet<ColumnRef>;

/// The columns of sources that `column` of the node `id` is copied from or joined with.
pub(crate) fn equal_source_columns(pipeline: &Pipeline, id: NodeId, column: &str) -> EqualColumns {
    let mut found = EqualColumns::new();
    let mut seen = BTreeSet::new();
    let mut pending = vec![(id, column.to_owned())];

    while let Some((id, column)) = pending.pop() {
        let Some(node) = pipeline.nodes.get(id.index()) else {
            continue;
        };
        if !seen.insert((id, column.clone())) {
            continue;
        }

        match &node.kind {
            NodeKind::Source(_) => {
                let view = node.name.clone();
                found.insert(ColumnRef { view, column });
            }
            NodeKind::Rows(rows) => {
                let name = rows.actions.iter().rev().try_fold(column, name_before);
                pending.extend(name.map(|name| (rows.input, name)));
            }
            NodeKind::Query(query) => {
                for equal in equal_view_columns(pipeline, query, &column).unwrap_or_default() {
                    let view = query.views.iter().find(|(name, _)| *name == equal.view);
                    pending.extend(view.map(|(_, input)| (*input, equal.column)));
                }
            }
        }
    }
    found
}

/// The name of a column before an action. `None` if the action assigns to it.
fn name_before(column: String, action: &RowAction) -> Option<String> {
    match action {
        RowAction::Assign(targets) if targets.iter().any(|(name, _)| *name == column) => None,
        RowAction::Rename(names) => {
            let renamed = names.iter().find(|(_, new)| *new == column);
            Some(renamed.map_or(column, |(old, _)| old.clone()))
        }
        _ => Some(column),
    }
}

/// The columns of a query's views that equal its output `column`. `None` if it has no outline.
fn equal_view_columns(
    pipeline: &Pipeline,
    query: &QueryNode,
    column: &str,
) -> Option<EqualColumns> {
    let mut views = Vec::new();
    for (name, id) in &query.views {
        views.push((name.clone(), pipeline.nodes.get(id.index())?.schema.clone()));
    }

    let has_interval = pipeline.interval.is_some();
    let outline = engine().outline(&query.sql, &views, &query.bindings, has_interval)?;
    let position = outline.columns.iter().position(|name| name == column)?;
    columns_of(&outline.root).into_iter().nth(position)
}

/// For each column of a relation, the columns of views that it equals.
fn columns_of(relation: &RelationOutline) -> Vec<EqualColumns> {
    match relation {
        RelationOutline::View(view, names) => {
            let of_view = |name: &String| ColumnRef {
                view: view.clone(),
                column: name.clone(),
            };
            let columns = names.iter().map(of_view);
            columns.map(|column| BTreeSet::from([column])).collect()
        }
        RelationOutline::Values(terms) => project(&[], terms),
        RelationOutline::Project(input, terms) | RelationOutline::Unnest(input, terms) => {
            project(&columns_of(input), terms)
        }
        RelationOutline::Filter(input, condition) => equate(columns_of(input), condition),
        RelationOutline::Group(input, keys, aggregates) => {
            let mut columns = project(&columns_of(input), keys);
            columns.resize_with(keys.len() + aggregates.len(), EqualColumns::new);
            columns
        }
        RelationOutline::Window(input, calls) => {
            let mut columns = columns_of(input);
            columns.resize_with(columns.len() + calls.len(), EqualColumns::new);
            columns
        }
        RelationOutline::Distinct(input)
        | RelationOutline::Limit(input)
        | RelationOutline::Join(input, JoinOutline::Existence, ..) => columns_of(input),
        RelationOutline::Join(left, _, right, condition) => {
            equate([columns_of(left), columns_of(right)].concat(), condition)
        }
        RelationOutline::Union(inputs) => {
            let mut branches = inputs.iter().map(columns_of);
            let mut columns = branches.next().unwrap_or_default();
            for branch in branches {
                for (column, other) in columns.iter_mut().zip(branch) {
                    column.extend(other);
                }
            }
            columns
        }
    }
}

fn project(input: &[EqualColumns], terms: &[Term]) -> Vec<EqualColumns> {
    terms.iter().map(|term| copied_by(term, input)).collect()
}

/// The columns that a term equals. Empty if it computes a value.
fn copied_by(term: &Term, input: &[EqualColumns]) -> EqualColumns {
    match term {
        Term::Column(position) => input.get(*position).cloned().unwrap_or_default(),
        Term::Shifted(uncast, 0) => copied_by(uncast, input),
        _ => EqualColumns::new(),
    }
}

/// Merges the columns that `condition` requires to be equal.
fn equate(mut columns: Vec<EqualColumns>, condition: &Term) -> Vec<EqualColumns> {
    for conjunct in condition.conjuncts() {
        let Term::Equal(left, right) = conjunct else {
            continue;
        };

        let sides = [copied_by(left, &columns), copied_by(right, &columns)];
        for column in &mut columns {
            if !column.is_empty() && sides.contains(column) {
                column.extend(sides.iter().flatten().cloned());
            }
        }
    }
    columns
}
