//! Matches scenarios, nodes, sinks and list items between two versions, allowing for renames.

use runi_model::ir::{NodeId, NodeKind, Pipeline, PipelineNode, SinkNode, SourceNode};
use std::collections::BTreeSet;
use std::mem::discriminant;

/// The old plan of a scenario. If several files declare the scenario, prefers the plan from the
/// same file. A new name continues a removed scenario that has the same sinks.
pub(crate) fn earlier_plan<'p>(
    [old_plans, new_plans]: [&'p [Pipeline]; 2],
    new: &Pipeline,
) -> Option<&'p Pipeline> {
    let with_name = || old_plans.iter().filter(|old| old.slug == new.slug);
    let renamed = |identity: fn(&Pipeline) -> BTreeSet<&String>| {
        let wanted = identity(new);
        old_plans.iter().find(|old| {
            !new.sinks.is_empty()
                && identity(old) == wanted
                && new_plans.iter().all(|other| other.slug != old.slug)
        })
    };

    with_name()
        .find(|old| old.origin.path == new.origin.path)
        .or_else(|| with_name().next())
        .or_else(|| renamed(sink_paths))
        // An environment may have set the paths under the old name.
        .or_else(|| renamed(part_names))
}

fn sink_paths(plan: &Pipeline) -> BTreeSet<&String> {
    plan.sinks.iter().map(|sink| &sink.location.path).collect()
}

fn part_names(plan: &Pipeline) -> BTreeSet<&String> {
    let sinks = plan.sinks.iter().map(|sink| &sink.name);
    sinks
        .chain(plan.nodes.iter().map(|node| &node.name))
        .collect()
}

pub(super) fn source_of(node: &PipelineNode) -> Option<&SourceNode> {
    match &node.kind {
        NodeKind::Source(source) => Some(source),
        NodeKind::Rows(_) | NodeKind::Query(_) => None,
    }
}

/// The sources that both versions have: the new name, the old source and the new source.
pub(crate) fn source_pairs<'p>(
    old: &'p Pipeline,
    new: &'p Pipeline,
) -> impl Iterator<Item = (&'p str, &'p SourceNode, &'p SourceNode)> {
    let nodes = new.nodes.iter().zip(earlier_nodes(old, new));
    nodes.filter_map(move |(node, earlier)| {
        let earlier = old.nodes.get(earlier?.index())?;
        Some((node.name.as_str(), source_of(earlier)?, source_of(node)?))
    })
}

/// Maps each new node to its old node. Nodes without a name match are matched in order.
pub(super) fn earlier_nodes(old: &Pipeline, new: &Pipeline) -> Vec<Option<NodeId>> {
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

/// Whether two lists have the same items, in the same order.
pub(super) fn are_pairwise_same<T>(
    one: &[T],
    other: &[T],
    is_same: impl Fn(&T, &T) -> bool,
) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(a, b)| is_same(a, b))
}

/// Whether two lists have the same items, in any order.
pub(super) fn has_same_items<T>(one: &[T], other: &[T], is_same: impl Fn(&T, &T) -> bool) -> bool {
    let mut unmatched: Vec<&T> = one.iter().collect();
    other
        .iter()
        .all(|item| take_first(&mut unmatched, |known| is_same(known, item)).is_some())
        && unmatched.is_empty()
}
