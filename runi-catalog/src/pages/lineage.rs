//! Draws the lineage graph around one dataset or column. Only its neighborhood is visited, so the
//! size of the whole graph does not matter.

use maud::{Markup, html};
use runi_model::text::number;
use std::collections::{BTreeMap, BTreeSet};

/// The number of hops drawn in each direction.
const DEPTH: usize = 2;
/// The number of nodes drawn per layer, and of direct neighbors listed.
const DRAWN: usize = 8;
const LISTED: usize = 200;
/// The size of a node and the grid spacing, in pixels.
const WIDTH: usize = 200;
const HEIGHT: usize = 46;
const STEP_X: usize = 240;
const STEP_Y: usize = 56;
/// The maximum label length, in characters.
const CHARACTERS: usize = 24;

pub(super) struct NodeLabel {
    pub name: String,
    pub detail: String,
    pub class: &'static str,
    pub link: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Upstream,
    Downstream,
}

/// Returns a node's neighbors in one direction.
type Neighbors<'a, N> = &'a dyn Fn(N, Direction) -> Vec<N>;
/// Returns a node's label, or `None` if the viewer may not see it.
type NodeLabels<'a, N> = &'a dyn Fn(N) -> Option<NodeLabel>;

/// The nodes at one distance from the center.
struct LineageLayer<N> {
    nodes: Vec<N>,
    /// The number of omitted nodes.
    more: usize,
}

/// Truncates a label at its start, because the end of a path is more informative.
pub(super) fn truncate_label(text: &str) -> String {
    match text.chars().count().checked_sub(CHARACTERS) {
        None | Some(0) => text.to_owned(),
        Some(excess) => std::iter::once('…')
            .chain(text.chars().skip(excess + 1))
            .collect(),
    }
}

/// The layers from left (upstream) to right (downstream).
fn layers<N: Copy + Ord>(center: N, neighbors: Neighbors<'_, N>) -> Vec<LineageLayer<N>> {
    let mut seen = BTreeSet::from([center]);
    let mut layers = vec![LineageLayer {
        nodes: vec![center],
        more: 0,
    }];

    for direction in [Direction::Upstream, Direction::Downstream] {
        for _ in 0..DEPTH {
            // Keep neighbors in the order of their nodes, to reduce edge crossings.
            let last = layers.last().into_iter().flat_map(|layer| &layer.nodes);
            let mut nodes: Vec<N> = last
                .flat_map(|node| neighbors(*node, direction))
                .filter(|node| seen.insert(*node))
                .collect();
            if nodes.is_empty() {
                break;
            }

            let more = nodes.len().saturating_sub(DRAWN);
            nodes.truncate(DRAWN);
            layers.push(LineageLayer { nodes, more });
        }
        if direction == Direction::Upstream {
            layers.reverse();
        }
    }
    layers
}

/// Renders the graph, and the direct neighbors as lists for screen readers and small screens.
pub(super) fn around<N: Copy + Ord>(
    center: N,
    neighbors: Neighbors<'_, N>,
    label: NodeLabels<'_, N>,
) -> Markup {
    let [upstream, downstream] =
        [Direction::Upstream, Direction::Downstream].map(|direction| neighbors(center, direction));
    if upstream.is_empty() && downstream.is_empty() {
        return html! { p { "It has no upstream or downstream dependencies." } };
    }

    html! {
        (drawing(center, neighbors, label))
        div.neighbors { @for (title, nodes) in [("Upstream", upstream), ("Downstream", downstream)] { @if !nodes.is_empty() {
            details open[nodes.len() <= DRAWN] {
                summary { (title) " (" (number(nodes.len() as u64)) ")" }
                ul {
                    @for node in nodes.iter().take(LISTED) { li { @match label(*node) {
                        Some(label) => { a href=(label.link) { (label.name) } " " small { (label.detail) } }
                        None => "data of another herd",
                    } } }
                    @if nodes.len() > LISTED { li { "and " (number((nodes.len() - LISTED) as u64)) " more" } }
                }
            }
        } } }
    }
}

fn drawing<N: Copy + Ord>(
    center: N,
    neighbors: Neighbors<'_, N>,
    label: NodeLabels<'_, N>,
) -> Markup {
    let layers = layers(center, neighbors);
    let rows = |layer: &LineageLayer<N>| layer.nodes.len() + usize::from(layer.more > 0);
    let width = layers.len() * STEP_X + WIDTH + 4 - STEP_X;
    let height = layers.iter().map(rows).max().unwrap_or(1) * STEP_Y;
    let corner = |column: usize, layer: &LineageLayer<N>, row: usize| {
        (
            column * STEP_X + 2,
            (height - rows(layer) * STEP_Y) / 2 + row * STEP_Y + 4,
        )
    };

    let mut corners: BTreeMap<N, (usize, usize)> = BTreeMap::new();
    for (column, layer) in layers.iter().enumerate() {
        corners.extend(
            layer
                .nodes
                .iter()
                .enumerate()
                .map(|(row, node)| (*node, corner(column, layer, row))),
        );
    }

    // Hidden nodes report no neighbors, so look for each edge from both ends.
    let mut lines = BTreeSet::new();
    for (node, own) in &corners {
        lines.extend(
            neighbors(*node, Direction::Upstream)
                .iter()
                .filter_map(|other| Some((*corners.get(other)?, *own))),
        );
        lines.extend(
            neighbors(*node, Direction::Downstream)
                .iter()
                .filter_map(|other| Some((*own, *corners.get(other)?))),
        );
    }
    let path = |((from_x, from_y), (to_x, to_y)): ((usize, usize), (usize, usize))| {
        let (from_x, from_y, to_y) = (from_x + WIDTH, from_y + HEIGHT / 2, to_y + HEIGHT / 2);
        let middle = (from_x + to_x) / 2;
        format!("M{from_x} {from_y}C{middle} {from_y} {middle} {to_y} {to_x} {to_y}m-7 -4l7 4l-7 4")
    };

    // The lists carry the same information, so hide the graph from screen readers and the keyboard.
    html! { svg.lineage.around aria-hidden="true" width=(width) viewBox={ "0 0 " (width) " " (height) } {
        @for line in lines.into_iter().filter(|(from, to)| to.0 == from.0 + STEP_X) { path d=(path(line)) {} }
        @for (node, (x, y)) in &corners { g.center[*node == center] transform={ "translate(" (x) " " (y) ")" } { @match label(*node) {
            Some(label) => a.(label.class) href=(label.link) tabindex="-1" {
                title { (label.name) ": " (label.detail) }
                rect width=(WIDTH) height=(HEIGHT) rx="6" {}
                text x="10" y="19" { (truncate_label(&label.name)) }
                text.detail x="10" y="37" { (truncate_label(&label.detail)) }
            },
            None => { rect.hidden width=(WIDTH) height=(HEIGHT) rx="6" {} text.detail x="10" y="28" { "data of another herd" } }
        } } }
        @for (column, layer) in layers.iter().enumerate() { @if layer.more > 0 {
            @let (x, y) = corner(column, layer, layer.nodes.len());
            text.detail x=(x + 10) y=(y + 19) { "and " (number(layer.more as u64)) " more" }
        } }
    } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_surroundings_of_a_node_are_drawn() {
        // An infinite tree in which each node has 100 children.
        let neighbors = |node: u64, direction: Direction| {
            if direction == Direction::Upstream {
                vec![node / 100]
            } else {
                (node * 100..node * 100 + 100).collect()
            }
        };
        let sizes: Vec<_> = layers(1_000_000, &neighbors)
            .iter()
            .map(|layer| (layer.nodes[0], layer.nodes.len(), layer.more))
            .collect();
        assert_eq!(
            sizes,
            [
                (100, 1, 0),
                (10_000, 1, 0),
                (1_000_000, 1, 0),
                (100_000_000, 8, 92),
                (10_000_000_000, 8, 792)
            ]
        );
    }
}
