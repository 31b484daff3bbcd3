//! The dependencies between scenarios.

use crate::glob::{is_glob, literal_prefix, matcher, parents};
use crate::ir::RecordFormat;
use crate::location_pattern::LocationPattern;
use petgraph::algo::kosaraju_scc;
use petgraph::graph::{DiGraph, NodeIndex};
use petgraph::visit::{Dfs, Reversed, Walker};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The direction in which to traverse a [`ScenarioGraph`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From readers to writers.
    Upstream,
    /// From writers to readers.
    Downstream,
}

/// Nodes are scenarios. An edge leads from the writer of a path to each of its readers.
#[derive(Debug, Clone, Default)]
pub struct ScenarioGraph {
    /// The writers from which each node reads, sorted.
    upstream: Vec<Vec<usize>>,
    /// The readers of each node's output, sorted.
    downstream: Vec<Vec<usize>>,
    /// The same edges, for traversals.
    edges: DiGraph<(), (), usize>,
}

impl ScenarioGraph {
    /// Builds the graph from each scenario's inputs (path and format) and output paths. An input
    /// can be a file, a directory or a glob. Nodes are numbered in iteration order.
    #[must_use]
    pub fn new<'a, I, O>(scenarios: impl IntoIterator<Item = (I, O)>) -> Self
    where
        I: IntoIterator<Item = (&'a str, RecordFormat)>,
        O: IntoIterator<Item: AsRef<str>>,
    {
        let (inputs, outputs): (Vec<I>, Vec<Vec<O::Item>>) = scenarios
            .into_iter()
            .map(|(inputs, outputs)| (inputs, outputs.into_iter().collect()))
            .unzip();

        let mut writers = Writers::new();
        for (node, paths) in outputs.iter().enumerate() {
            for path in paths {
                let location = LocationPattern::new(path.as_ref());
                let outputs = writers.entry(location.canonical()).or_default();
                outputs.push((node, location));
            }
        }

        Self::from_upstream(
            inputs
                .into_iter()
                .map(|paths| writers_of(paths, &writers))
                .collect(),
        )
    }

    /// Builds the graph from the direct upstream nodes of each node.
    #[must_use]
    pub fn from_upstream(mut upstream: Vec<Vec<usize>>) -> Self {
        let mut edges = DiGraph::default();
        for _ in &upstream {
            edges.add_node(());
        }

        let mut downstream = vec![Vec::new(); upstream.len()];
        for (reader, writers) in upstream.iter_mut().enumerate() {
            writers.sort_unstable();
            writers.dedup();
            for writer in writers.iter() {
                if let Some(readers) = downstream.get_mut(*writer) {
                    readers.push(reader);
                    edges.add_edge(NodeIndex::new(*writer), NodeIndex::new(reader), ());
                }
            }
        }

        Self {
            upstream,
            downstream,
            edges,
        }
    }

    /// The nodes from which `node` reads.
    #[must_use]
    pub fn upstream(&self, node: usize) -> &[usize] {
        self.upstream
            .get(node)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    /// The nodes that read from `node`.
    #[must_use]
    pub fn downstream(&self, node: usize) -> &[usize] {
        self.downstream
            .get(node)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    /// All nodes that are transitively upstream or downstream of `start`.
    /// Contains `start` only if it is in a cycle.
    #[must_use]
    pub fn reachable(&self, start: &[usize], direction: Direction) -> BTreeSet<usize> {
        let neighbors = match direction {
            Direction::Upstream => Self::upstream,
            Direction::Downstream => Self::downstream,
        };
        let mut search = Dfs::empty(&self.edges);
        search.stack = start
            .iter()
            .flat_map(|node| neighbors(self, *node))
            .filter(|node| **node < self.edges.node_count())
            .map(|node| NodeIndex::new(*node))
            .collect();

        if direction == Direction::Upstream {
            search
                .iter(Reversed(&self.edges))
                .map(NodeIndex::index)
                .collect()
        } else {
            search.iter(&self.edges).map(NodeIndex::index).collect()
        }
    }

    /// Sorts `nodes` topologically, upstream first. Ties are broken by index.
    ///
    /// # Errors
    /// Returns the nodes of a cycle, if there is one.
    pub fn order(&self, nodes: &BTreeSet<usize>) -> Result<Vec<usize>, Vec<usize>> {
        let (order, rest) = self.topological_sort(nodes);
        if rest.is_empty() {
            return Ok(order);
        }
        let cycle = self
            .cycles()
            .into_iter()
            .find(|cycle| cycle.iter().all(|node| rest.contains(node)));
        Err(cycle.unwrap_or_else(|| rest.into_iter().collect()))
    }

    /// All cycles: sorted groups of nodes that can reach each other.
    #[must_use]
    pub fn cycles(&self) -> Vec<Vec<usize>> {
        // Unlike `tarjan_scc`, this does not recurse, so a long chain cannot overflow the stack.
        let mut cycles = Vec::<Vec<usize>>::new();
        for mut component in kosaraju_scc(&self.edges) {
            if let [node] = component[..]
                && !self.edges.contains_edge(node, node)
            {
                continue;
            }
            component.sort_unstable();
            cycles.push(component.into_iter().map(NodeIndex::index).collect());
        }

        cycles.sort_unstable();
        cycles
    }

    /// Kahn's algorithm, with ties broken by index, which petgraph's `toposort` does not promise.
    /// The second result holds the nodes that are in a cycle or downstream of one.
    fn topological_sort(&self, nodes: &BTreeSet<usize>) -> (Vec<usize>, BTreeSet<usize>) {
        let unsorted_writers = |node: &usize| {
            self.upstream(*node)
                .iter()
                .filter(|writer| nodes.contains(writer))
                .count()
        };
        let mut waiting: BTreeMap<usize, usize> = nodes
            .iter()
            .map(|node| (*node, unsorted_writers(node)))
            .collect();
        let mut ready: BTreeSet<usize> = waiting
            .iter()
            .filter(|(_, writers)| **writers == 0)
            .map(|(node, _)| *node)
            .collect();

        let mut order = Vec::with_capacity(nodes.len());
        while let Some(node) = ready.pop_first() {
            waiting.remove(&node);
            order.push(node);
            for reader in self.downstream.get(node).into_iter().flatten() {
                if let Some(writers) = waiting.get_mut(reader) {
                    *writers -= 1;
                    if *writers == 0 {
                        ready.insert(*reader);
                    }
                }
            }
        }

        (order, waiting.into_keys().collect())
    }
}

/// The node and the location of each output, by [`LocationPattern::canonical`].
type Writers = BTreeMap<String, Vec<(usize, LocationPattern)>>;

/// The nodes that write any of the given inputs.
fn writers_of<'a>(
    read: impl IntoIterator<Item = (&'a str, RecordFormat)>,
    writers: &Writers,
) -> Vec<usize> {
    let mut nodes = Vec::new();
    for (path, format) in read.into_iter().filter(|(path, _)| !path.is_empty()) {
        let location = LocationPattern::new(path);
        let path = location.canonical();
        let is_in_account =
            |(_, written): &(usize, LocationPattern)| written.may_share_account(&location);

        // A source can read some of the partitions of an output.
        let mut found: Vec<_> = parents(&path)
            .filter_map(|parent| writers.get(parent))
            .collect();

        if let Some(outputs) = writers.get(&path)
            && outputs.iter().any(is_in_account)
        {
            found.push(outputs);
        } else if !is_glob(&path) {
            let directory = if path == "." {
                String::new()
            } else {
                format!("{}/", path.trim_end_matches('/'))
            };
            found.extend(
                starting_with(&directory, writers)
                    .filter(|(written, _)| format.has_file(written))
                    .map(|(_, outputs)| outputs),
            );
        } else if let Some(glob) = matcher(&path) {
            found.extend(
                starting_with(literal_prefix(&path), writers)
                    .filter(|(written, _)| glob.is_match(written))
                    .map(|(_, outputs)| outputs),
            );
        }

        let outputs = found.into_iter().flatten();
        let outputs = outputs.filter(|output| is_in_account(output));
        nodes.extend(outputs.map(|(node, _)| *node));
    }

    nodes
}

/// The outputs whose paths start with `prefix`. They are adjacent in the map.
fn starting_with<'w>(
    prefix: &str,
    writers: &'w Writers,
) -> impl Iterator<Item = (&'w String, &'w Vec<(usize, LocationPattern)>)> {
    writers
        .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
        .take_while(move |(written, _)| written.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: RecordFormat = RecordFormat::Json;

    #[test]
    fn scenarios_that_read_each_others_output_are_a_cycle() {
        let graph = ScenarioGraph::new([
            ([("y", JSON)], vec!["x"]),
            ([("x", JSON)], vec!["y"]),
            ([("x", JSON)], vec![]),
        ]);
        assert_eq!(graph.cycles(), [vec![0, 1]]);
        assert_eq!(graph.order(&(0..3).collect()), Err(vec![0, 1]));
    }

    #[test]
    fn a_scenario_that_reads_its_own_output_is_a_cycle() {
        assert_eq!(
            ScenarioGraph::new([([("out/*.json", JSON)], ["out/a.json"])]).cycles(),
            [vec![0]]
        );
    }

    #[test]
    fn a_directory_is_read_after_its_files_are_written() {
        for (read, written, depends) in [
            ("out", "out/a.json", true),
            ("out/", "./out/day/a.JSONL.gz", true),
            (".", "a.json", true),
            ("out/a/day=1/*.json", "out/a", true),
            ("out/ab/day=1", "out/a", false),
            ("out", "out/a.csv", false),
            ("out", "outer/a.json", false),
            ("s3://lake/t/", "s3a://lake/t", true),
            ("s3a://lake/./t/*.json", "s3://lake/t/a.json", true),
            ("az://x/t", "abfss://x@a.dfs.net/t", true),
            ("abfs://x@a.dfs.net/t", "abfss://x@a.dfs.net/t/a.json", true),
            ("abfss://x@b.dfs.net/t", "abfss://x@a.dfs.net/t", false),
        ] {
            let graph = ScenarioGraph::new([(vec![(read, JSON)], vec![]), (vec![], vec![written])]);
            assert_eq!(graph.upstream(0) == [1], depends, "{read} {written}");
        }
    }
}
