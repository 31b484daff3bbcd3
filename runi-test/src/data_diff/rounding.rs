//! Finds the scenarios whose floats depend on the order in which rows are summed.

use runi_model::ir::{NodeId, NodeKind, Pipeline};
use runi_model::sql::{RelationOutline, SqlEngine, Term};
use runi_sql::DataFusionEngine;

/// Whether a `select` of the scenario has an aggregate or a window function, or may have one.
pub(super) fn may_aggregate(pipeline: &Pipeline) -> bool {
    let view = |(name, id): &(String, NodeId)| {
        Some((name.clone(), pipeline.nodes.get(id.index())?.schema.clone()))
    };

    pipeline.nodes.iter().any(|node| {
        let NodeKind::Query(query) = &node.kind else {
            return false;
        };
        let views: Vec<_> = query.views.iter().filter_map(view).collect();
        DataFusionEngine::shared()
            .outline(&query.sql, &views, &query.bindings, false)
            .is_none_or(|outline| aggregates(&outline.root))
    })
}

fn aggregates(relation: &RelationOutline) -> bool {
    match relation {
        RelationOutline::View(..) => false,
        RelationOutline::Group(..) | RelationOutline::Window(..) => true,
        RelationOutline::Values(terms) => terms.iter().any(has_aggregating_subquery),
        RelationOutline::Project(input, terms) | RelationOutline::Unnest(input, terms) => {
            aggregates(input) || terms.iter().any(has_aggregating_subquery)
        }
        // A condition only selects rows, and computes none of their values.
        RelationOutline::Filter(input, _)
        | RelationOutline::Distinct(input)
        | RelationOutline::Limit(input) => aggregates(input),
        RelationOutline::Join(left, _, right, _) => aggregates(left) || aggregates(right),
        RelationOutline::Union(inputs) => inputs.iter().any(aggregates),
    }
}

fn has_aggregating_subquery(term: &Term) -> bool {
    match term {
        Term::Subquery(relation) => aggregates(relation),
        term => term.operands().into_iter().any(has_aggregating_subquery),
    }
}
