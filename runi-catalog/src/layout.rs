//! Places the nodes of a directed graph from left to right, with the
//! [Sugiyama method](https://doi.org/10.1109/TSMC.1981.4308636).

use runi_model::lock;
use rust_sugiyama::configure::{Config, RankingType};
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};

/// The size of a node, and the distance between the corners of neighbors, in pixels.
pub(crate) const NODE_WIDTH: u32 = 200;
pub(crate) const NODE_HEIGHT: u32 = 46;
const COLUMN: u32 = 280;
const ROW: u32 = 60;

/// Up to this many nodes, edges are made as short and as untangled as possible, which takes
/// superlinear time.
const MAX_REFINED: usize = 150;
const MAX_CACHED: usize = 256;

/// Pairs of an upstream node and a downstream node.
pub(crate) type Edges = BTreeSet<(u32, u32)>;

#[derive(Debug, Default)]
pub(crate) struct GraphLayout {
    /// The top left corner of each node.
    pub corners: Vec<(u32, u32)>,
    pub width: u32,
    pub height: u32,
}

/// The layouts of one catalog, by the shape of the graph. Viewers see different parts of it.
#[derive(Debug, Default)]
pub(crate) struct LayoutCache(Mutex<HashMap<(usize, Edges), Arc<GraphLayout>>>);

impl LayoutCache {
    /// `edges` refer to the nodes `0..nodes`.
    pub(crate) fn get(&self, nodes: usize, edges: &Edges) -> Arc<GraphLayout> {
        let key = (nodes, edges.clone());
        if let Some(layout) = lock(&self.0).get(&key) {
            return Arc::clone(layout);
        }

        let layout = Arc::new(GraphLayout::new(nodes, edges));
        let mut cached = lock(&self.0);
        if cached.len() >= MAX_CACHED {
            cached.clear();
        }
        Arc::clone(cached.entry(key).or_insert(layout))
    }
}

/// A connected part of the graph, with the corner of each node relative to its own.
struct Component {
    corners: Vec<(usize, (u32, u32))>,
    width: u32,
    height: u32,
}

impl GraphLayout {
    fn new(nodes: usize, edges: &Edges) -> Self {
        let mut components = components(nodes, edges);
        components.sort_by_key(|it| std::cmp::Reverse(it.corners.len()));

        // Stack the components in columns, so that many small ones fill a roughly square area.
        let area: f64 = components
            .iter()
            .map(|it| f64::from(it.width) * f64::from(it.height))
            .sum();
        let tallest = components.iter().map(|it| it.height).max().unwrap_or(0);
        let max_height = tallest.max(area.sqrt() as u32).max(8 * ROW);

        let mut layout = Self {
            corners: vec![(0, 0); nodes],
            ..Self::default()
        };
        let (mut left, mut top) = (0, 0);
        for component in components {
            if top + component.height > max_height {
                (left, top) = (layout.width, 0);
            }
            for (node, (x, y)) in component.corners {
                if let Some(corner) = layout.corners.get_mut(node) {
                    *corner = (left + x, top + y);
                }
            }

            top += component.height;
            layout.width = layout.width.max(left + component.width);
            layout.height = layout.height.max(top);
        }
        layout
    }
}

fn components(nodes: usize, edges: &Edges) -> Vec<Component> {
    let is_refined = nodes <= MAX_REFINED;
    let config = Config {
        vertex_spacing: 0.0,
        dummy_vertices: is_refined,
        dummy_size: f64::from(ROW / 4),
        transpose: is_refined,
        ranking_type: if is_refined {
            RankingType::MinimizeEdgeLength
        } else {
            RankingType::Up
        },
        ..Config::default()
    };

    // The library draws from top to bottom, so its axes are swapped. It breaks cycles by reversing
    // edges, which must not create parallel ones.
    let size = (f64::from(ROW), f64::from(COLUMN));
    let vertices: Vec<_> = (0..nodes as u32).map(|node| (node, size)).collect();
    let is_simple =
        |(from, to): &(u32, u32)| from < to || (from > to && !edges.contains(&(*to, *from)));
    let edges: Vec<(u32, u32)> = edges.iter().copied().filter(is_simple).collect();

    let component = |centers: Vec<(usize, (f64, f64))>| {
        let top = centers
            .iter()
            .map(|(_, (y, _))| *y)
            .fold(f64::MAX, f64::min);
        let mut corners: Vec<_> = centers
            .into_iter()
            .map(|(node, (y, x))| (node, (x.round() as u32, (y - top).round() as u32)))
            .collect();
        corners.sort_unstable();

        Component {
            width: corners
                .iter()
                .map(|(_, (x, _))| x + COLUMN)
                .max()
                .unwrap_or(0),
            height: corners.iter().map(|(_, (_, y))| y + ROW).max().unwrap_or(0),
            corners,
        }
    };
    let laid_out = rust_sugiyama::from_vertices_and_edges(&vertices, &edges, &config);
    laid_out
        .into_iter()
        .map(|(centers, ..)| component(centers))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A graph with pseudo-random edges, which point to later nodes if it `is_acyclic`.
    fn graph(nodes: u32, seed: u32, is_acyclic: bool) -> Edges {
        let edge = |number: u32| {
            let hash = blake3::hash(&[seed.to_le_bytes(), number.to_le_bytes()].concat());
            let [from, to] = [0, 2].map(|at| {
                u32::from(u16::from_le_bytes([
                    hash.as_bytes()[at],
                    hash.as_bytes()[at + 1],
                ])) % nodes
            });
            if is_acyclic {
                (from.min(to), from.max(to))
            } else {
                (from, to)
            }
        };
        (0..nodes * (1 + seed % 4) / 2).map(edge).collect()
    }

    #[test]
    fn nodes_do_not_overlap_and_edges_point_right() {
        let small = (0..300).map(|seed| (1 + seed % 30, seed));
        for (nodes, seed) in small.chain([(400, 2), (400, 3)]) {
            let is_acyclic = seed % 3 > 0;
            let edges = graph(nodes, seed, is_acyclic);
            let GraphLayout { corners, .. } = GraphLayout::new(nodes as usize, &edges);

            for (at, one) in corners.iter().enumerate() {
                let overlaps = |other: &(u32, u32)| {
                    one.0.abs_diff(other.0) < NODE_WIDTH && one.1.abs_diff(other.1) < NODE_HEIGHT
                };
                assert!(!corners[..at].iter().any(overlaps), "seed {seed}");
            }
            for (from, to) in edges.into_iter().filter(|(a, b)| is_acyclic && a != b) {
                assert!(
                    corners[from as usize].0 < corners[to as usize].0,
                    "seed {seed}"
                );
            }
        }
    }

    #[test]
    fn the_longest_chain_does_not_overflow_the_stack() {
        let nodes = crate::pages::MAX_GRAPH_NODES as u32;
        let edges = (1..nodes).map(|node| (node - 1, node)).collect();
        assert_eq!(
            GraphLayout::new(nodes as usize, &edges).width,
            nodes * COLUMN
        );
    }
}
