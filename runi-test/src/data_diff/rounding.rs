//! Finds the columns whose floats can depend on the order in which rows are summed: those that are
//! derived from an aggregate or a window function. Such columns are called *noisy*.
//!
//! A column with unknown lineage is not noisy, so that no tolerance hides a change to it.
//!
//! Queries are traced through their outlines. The lineage of a sink has only the strongest influence
//! of each source column, and so does not show the aggregate in `x / sum(x) over ()`.

use runi_model::ir::{NodeId, NodeKind, Pipeline, QueryNode, RowAction, RowsNode};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{JoinOutline, RelationOutline, SqlEngine, Term};
use runi_sql::DataFusionEngine;
use std::collections::{BTreeMap, BTreeSet};

pub(super) type NoisyColumns = BTreeSet<String>;

/// The noisy columns of the node `output`. `of_source` returns those of a source.
pub(super) fn noisy_columns(
    pipeline: &Pipeline,
    output: NodeId,
    of_source: impl Fn(NodeId) -> NoisyColumns,
) -> NoisyColumns {
    let mut nodes: Vec<(&Schema, NoisyColumns)> = Vec::new();
    for node in pipeline.nodes.iter().take(output.index() + 1) {
        let noisy = match &node.kind {
            NodeKind::Source(_) => Some(of_source(node.id)),
            NodeKind::Rows(rows) => nodes
                .get(rows.input.index())
                .and_then(|(schema, noisy)| of_row_step(rows, schema, noisy)),
            NodeKind::Query(query) => of_query(query, &nodes),
        };
        nodes.push((&node.schema, noisy.unwrap_or_default()));
    }

    nodes.pop().map(|(_, noisy)| noisy).unwrap_or_default()
}

/// `None` if the lineage is unknown.
fn of_row_step(step: &RowsNode, input: &Schema, noisy: &NoisyColumns) -> Option<NoisyColumns> {
    let (mut schema, mut noisy) = (input.clone(), noisy.clone());

    for action in &step.actions {
        if noisy.is_empty() {
            break;
        }

        match action {
            RowAction::Assign(assignments) => assign(step, assignments, &mut schema, &mut noisy)?,
            RowAction::Rename(pairs) => {
                let renamed = |name: &String| {
                    let pair = pairs.iter().find(|(old, _)| old == name);
                    pair.map_or(name, |(_, new)| new).clone()
                };
                noisy = noisy.iter().map(renamed).collect();
                for column in &mut schema.columns {
                    column.name = renamed(&column.name);
                }
            }
            RowAction::DropColumns(names) => schema.columns.retain(|it| !names.contains(&it.name)),
            RowAction::KeepColumns(names) => schema.columns.retain(|it| names.contains(&it.name)),
            RowAction::DropWhere(_) | RowAction::KeepWhere(_) => {}
        }
        noisy.retain(|name| schema.get(name).is_some());
    }
    Some(noisy)
}

/// Applies simultaneous assignments. `None` if one cannot be typed.
fn assign(
    step: &RowsNode,
    assignments: &[(String, String)],
    schema: &mut Schema,
    noisy: &mut NoisyColumns,
) -> Option<()> {
    let (input, noisy_input) = (schema.clone(), noisy.clone());
    let engine = DataFusionEngine::shared();

    for (name, sql) in assignments {
        let typed = engine.expr(sql, &input, &step.bindings).ok()?;

        // With a guard, the other rows keep their values.
        if step.when.is_empty() {
            noisy.remove(name);
        }
        let mut reads = typed.reads.iter();
        if reads.any(|(read, _)| noisy_input.contains(read)) {
            noisy.insert(name.clone());
        }

        schema.columns.retain(|column| column.name != *name);
        schema.columns.push(Column {
            name: name.clone(),
            ty: typed.ty,
            nullable: true,
        });
    }
    Some(())
}

/// `None` if the lineage is unknown.
fn of_query(query: &QueryNode, nodes: &[(&Schema, NoisyColumns)]) -> Option<NoisyColumns> {
    let (mut schemas, mut views) = (Vec::new(), BTreeMap::new());
    for (name, id) in &query.views {
        let (schema, noisy) = nodes.get(id.index())?;
        schemas.push((name.clone(), Schema::clone(schema)));
        views.insert(name.as_str(), noisy);
    }

    let engine = DataFusionEngine::shared();
    let outline = engine.outline(&query.sql, &schemas, &query.bindings, false)?;
    let noise = QueryTracer { views }.relation(&outline.root, &[]);

    let columns = outline.columns.into_iter().zip(noise);
    let noisy = columns.filter_map(|(name, is_noisy)| is_noisy.then_some(name));
    Some(noisy.collect())
}

struct QueryTracer<'a> {
    views: BTreeMap<&'a str, &'a NoisyColumns>,
}

impl QueryTracer<'_> {
    /// Whether each column is noisy. `outer` has the same for the enclosing queries, innermost first.
    fn relation(&self, relation: &RelationOutline, outer: &[&[bool]]) -> Vec<bool> {
        match relation {
            RelationOutline::View(name, columns) => {
                let noisy = self.views.get(name.as_str());
                let is_noisy = |column: &String| noisy.is_some_and(|it| it.contains(column));
                columns.iter().map(is_noisy).collect()
            }
            RelationOutline::Values(terms) => self.terms(terms, &[], outer),
            RelationOutline::Project(input, terms) | RelationOutline::Unnest(input, terms) => {
                self.terms(terms, &self.relation(input, outer), outer)
            }
            RelationOutline::Group(input, keys, aggregates) => {
                let mut columns = self.terms(keys, &self.relation(input, outer), outer);
                columns.extend(aggregates.iter().map(|_| true));
                columns
            }
            RelationOutline::Window(input, calls) => {
                let mut columns = self.relation(input, outer);
                columns.extend(calls.iter().map(|_| true));
                columns
            }
            // A condition only selects rows, and computes none of their values.
            RelationOutline::Filter(input, _)
            | RelationOutline::Distinct(input)
            | RelationOutline::Limit(input)
            | RelationOutline::Join(input, JoinOutline::Existence, ..) => {
                self.relation(input, outer)
            }
            RelationOutline::Join(left, _, right, _) => {
                let left = self.relation(left, outer);
                let right = self.subquery(right, &left, outer);
                [left, right].concat()
            }
            RelationOutline::Union(inputs) => {
                let either = |one: Vec<bool>, other: Vec<bool>| -> Vec<bool> {
                    std::iter::zip(one, other).map(|(a, b)| a || b).collect()
                };
                let inputs = inputs.iter().map(|input| self.relation(input, outer));
                inputs.reduce(either).unwrap_or_default()
            }
        }
    }

    /// Traces a relation that can read the columns of `input`.
    fn subquery(&self, relation: &RelationOutline, input: &[bool], outer: &[&[bool]]) -> Vec<bool> {
        let mut scopes = vec![input];
        scopes.extend_from_slice(outer);
        self.relation(relation, &scopes)
    }

    fn terms(&self, terms: &[Term], input: &[bool], outer: &[&[bool]]) -> Vec<bool> {
        let is_noisy = |term: &Term| self.is_noisy(term, input, outer);
        terms.iter().map(is_noisy).collect()
    }

    fn is_noisy(&self, term: &Term, input: &[bool], outer: &[&[bool]]) -> bool {
        match term {
            Term::Column(index) => input.get(*index) == Some(&true),
            Term::Outer { depth, index } => {
                outer.get(*depth).and_then(|scope| scope.get(*index)) == Some(&true)
            }
            Term::Subquery(relation) => self.subquery(relation, input, outer).contains(&true),
            _ => {
                let mut operands = term.operands().into_iter();
                operands.any(|operand| self.is_noisy(operand, input, outer))
            }
        }
    }
}
