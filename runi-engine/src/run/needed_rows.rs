//! Predicate pushdown into sources.
//!
//! If the first step is a filter, a database or a partitioned table does not have to return the
//! other rows.

use runi_io::source::{ColumnComparison, contract_schema};
use runi_model::contract::Contract;
use runi_model::ir::{
    NodeId, NodeKind, Pipeline, PipelineNode, RowAction, RowRoute, RowsNode, SourceNode,
};
use runi_sql::{DataFusionEngine, EvaluationContext};
use std::collections::BTreeMap;

/// The predicates to push down into each source. A source has no entry if all of its rows matter,
/// for example because they are counted.
pub(super) fn needed_rows(
    pipeline: &Pipeline,
    evaluation: &EvaluationContext,
) -> BTreeMap<NodeId, Vec<ColumnComparison>> {
    let of_source = |node: &PipelineNode| {
        let NodeKind::Source(SourceNode {
            contract: Some(contract),
            ..
        }) = &node.kind
        else {
            return None;
        };
        let step = only_step(pipeline, node.id, &contract.contract)?;
        let Some(RowAction::KeepWhere(condition)) =
            step.actions.first().filter(|_| step.when.is_empty())
        else {
            return None;
        };
        let schema = contract_schema(&contract.contract);
        Some((
            node.id,
            DataFusionEngine::shared().comparisons(condition, &schema, &step.bindings, evaluation),
        ))
    };

    pipeline.nodes.iter().filter_map(of_source).collect()
}

/// The step that reads a source, if nothing else depends on its rows.
fn only_step<'p>(pipeline: &'p Pipeline, id: NodeId, contract: &Contract) -> Option<&'p RowsNode> {
    let contracts = |node: &'p PipelineNode| {
        let of_source = if let NodeKind::Source(source) = &node.kind {
            source.contract.as_ref()
        } else {
            None
        };
        node.contract.iter().chain(of_source)
    };

    let is_measured = contract.freshness.is_some()
        || !pipeline.quality.is_empty()
        || !pipeline.asserts.is_empty();
    let is_written = pipeline
        .sinks
        .iter()
        .any(|sink| sink.input == id && sink.route != RowRoute::Invalid);
    let is_checked = pipeline.checks.iter().any(|check| check.input == id);
    let bindings = pipeline.nodes.iter().flat_map(contracts).chain(
        pipeline
            .sinks
            .iter()
            .filter_map(|sink| sink.contract.as_ref()),
    );
    let is_referenced = bindings
        .flat_map(|binding| &binding.contract.references)
        .any(|reference| reference.contract == contract.name);

    if is_measured || is_written || is_checked || is_referenced {
        return None;
    }

    let mut readers = pipeline.nodes.iter().filter(|node| match &node.kind {
        NodeKind::Source(_) => false,
        NodeKind::Rows(rows) => rows.input == id,
        NodeKind::Query(query) => query.views.iter().any(|(_, view)| *view == id),
    });
    match (readers.next().map(|node| &node.kind), readers.next()) {
        (Some(NodeKind::Rows(step)), None) => Some(step),
        _ => None,
    }
}
