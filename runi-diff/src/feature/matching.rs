//! Matches nodes, sinks and list items between two versions of a pipeline, allowing for renames.

use runi_model::ir::{NodeId, Pipeline, PipelineNode, SinkNode};
use std::mem::discriminant;

/// Maps each new node to its old node. Nodes without a name match are matched in order.
pub(crate) fn earlier_nodes(old: &Pipeline, new: &Pipeline) -> Vec<Option<NodeId>> {
    let mut unmatched: Vec<&PipelineNode> = old
        .nodes
        .iter()
        .filter(|node| !new.nodes.iter().any(|other| other.name == node.name))
        .collect();
    let earlier = new.nodes.iter().map(|node| {
        let same_name = old.nodes.iter().find(|other| other.name == node.name);
        let is_same_kind =
            |other: &&PipelineNode| discriminant(&other.kind) == discriminant(&node.kind);
        same_name
            .or_else(|| take_first(&mut unmatched, is_same_kind))
            .map(|earlier| earlier.id)
    });
    earlier.collect()
}

/// Maps each new sink to its old sink: by name, then by path, then by kind of route.
pub(crate) fn earlier_sinks<'p>(old: &'p Pipeline, new: &Pipeline) -> Vec<Option<&'p SinkNode>> {
    let mut unmatched: Vec<&SinkNode> = old.sinks.iter().collect();
    let mut earlier: Vec<Option<&SinkNode>> = vec![None; new.sinks.len()];
    let rules: [fn(&SinkNode, &SinkNode) -> bool; 3] = [
        |old, new| old.name == new.name,
        |old, new| old.location.path == new.location.path,
        |old, new| discriminant(&old.route) == discriminant(&new.route),
    ];
    for is_same in rules {
        for (sink, found) in new
            .sinks
            .iter()
            .zip(&mut earlier)
            .filter(|(_, found)| found.is_none())
        {
            *found = take_first(&mut unmatched, |old| is_same(old, sink));
        }
    }
    earlier
}

/// Removes the first item that matches, so that it is matched only once.
pub(super) fn take_first<T>(items: &mut Vec<T>, matches: impl FnMut(&T) -> bool) -> Option<T> {
    items.iter().position(matches).map(|at| items.remove(at))
}

/// Whether two lists have the same items, in any order.
pub(super) fn has_same_items<T>(one: &[T], other: &[T], is_same: impl Fn(&T, &T) -> bool) -> bool {
    let mut unmatched: Vec<&T> = one.iter().collect();
    other
        .iter()
        .all(|item| take_first(&mut unmatched, |known| is_same(known, item)).is_some())
        && unmatched.is_empty()
}
