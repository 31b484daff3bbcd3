//! Predicate pushdown into sources.
//!
//! If the first step is a filter, a database or a partitioned table does not have to return the
//! other rows. Nor does it have to return those below the low-water mark of `since=COLUMN`.

use super::checkpoint::ResumePoint;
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
    start: Option<&ResumePoint>,
) -> BTreeMap<NodeId, Vec<ColumnComparison>> {
    let of_source = |node: &PipelineNode| {
        let NodeKind::Source(SourceNode {
            contract: Some(contract),
            since,
            ..
        }) = &node.kind
        else {
            return None;
        };
        if checks_all_rows(pipeline, Some(&contract.contract)) {
            return None;
        }
        // A cursor must see the rows that a filter drops, because they may have passed it before.
        if since.is_some() {
            return Some((node.id, vec![start?.pushdown(&node.name)?]));
        }

        let step = only_step(pipeline, node.id)?;
        let Some(RowAction::KeepWhere(condition)) =
            step.actions.first().filter(|_| step.when.is_empty())
        else {
            return None;
        };
        let schema = contract_schema(&contract.contract);
        let mut comparisons =
            DataFusionEngine::shared().comparisons(condition, &schema, &step.bindings, evaluation);

        // A sink retracts the keys of the rows that the filter drops.
        let retractions = pipeline.sinks.iter().flat_map(|sink| &sink.retractions);
        for input in retractions.filter(|input| input.node == node.name) {
            comparisons.retain(|found| input.interval_column.as_ref() == Some(&found.column));
        }
        Some((node.id, comparisons))
    };

    pipeline.nodes.iter().filter_map(of_source).collect()
}

/// Whether a threshold, an assertion or a reference needs all rows of the source with `contract`.
pub(super) fn checks_all_rows<'p>(pipeline: &'p Pipeline, contract: Option<&Contract>) -> bool {
    let contracts = |node: &'p PipelineNode| {
        let of_source = if let NodeKind::Source(source) = &node.kind {
            source.contract.as_ref()
        } else {
            None
        };
        node.contract.iter().chain(of_source)
    };

    let is_measured = contract.is_some_and(|contract| contract.freshness.is_some())
        || !pipeline.quality.is_empty()
        || !pipeline.asserts.is_empty();
    let bindings = pipeline.nodes.iter().flat_map(contracts).chain(
        pipeline
            .sinks
            .iter()
            .filter_map(|sink| sink.contract.as_ref()),
    );
    let is_referenced = bindings
        .flat_map(|binding| &binding.contract.references)
        .any(|reference| contract.is_some_and(|contract| reference.contract == contract.name));

    is_measured || is_referenced
}

/// The step that reads a source, if no other step, check or sink does.
fn only_step(pipeline: &Pipeline, id: NodeId) -> Option<&RowsNode> {
    let is_written = pipeline
        .sinks
        .iter()
        .any(|sink| sink.input == id && sink.route != RowRoute::Invalid);
    let is_checked = pipeline.checks.iter().any(|check| check.input == id);
    if is_written || is_checked {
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
