//! The dependency order of the runs of one command.

use crate::error::EngineError;
use runi_model::graph::ScenarioGraph;
use runi_model::interval::Interval;
use runi_model::ir::{Pipeline, RecordFormat, SourceNode};
use std::collections::{BTreeMap, HashMap};

/// Pipelines in topological order. All indices refer to this order.
pub(super) struct PipelineOrder<'a> {
    pub(super) pipelines: Vec<&'a Pipeline>,
    /// Has a node for each path that is read. Otherwise, ten thousand days that write a table and
    /// as many that read it would need an edge for each pair.
    graph: ScenarioGraph,
    /// The node of each pipeline.
    nodes: Vec<usize>,
    /// For each node, the number of pipelines that have to end before it is complete.
    ends: BTreeMap<usize, usize>,
    intervals: Vec<Option<Interval>>,
}

impl<'a> PipelineOrder<'a> {
    /// Sorts the pipelines.
    ///
    /// # Errors
    ///
    /// If they form a dependency cycle.
    pub(super) fn new(given: &'a [Pipeline]) -> Result<Self, EngineError> {
        let mut read: HashMap<(&str, RecordFormat), usize> = HashMap::new();
        let mut inputs = Vec::new();
        for input in given.iter().flat_map(Pipeline::inputs) {
            read.entry(input).or_insert_with(|| {
                inputs.push(input);
                inputs.len() - 1
            });
        }

        let paths = inputs.len();
        let of_paths = inputs.iter().map(|input| (Some(*input), Vec::new()));
        let writers = ScenarioGraph::new(
            of_paths.chain(
                given
                    .iter()
                    .map(|pipeline| (None, pipeline.outputs().collect())),
            ),
        );

        let node = |input| read.get(&input).copied();
        let of_pipelines = given
            .iter()
            .map(|pipeline| pipeline.inputs().filter_map(node).collect());
        let graph = ScenarioGraph::from_upstream(
            (0..paths)
                .map(|path| writers.upstream(path).to_vec())
                .chain(of_pipelines)
                .collect(),
        );

        let pipeline = |node: usize| given.get(node.checked_sub(paths)?);
        let sorted = graph
            .order(&(0..paths + given.len()).collect())
            .map_err(|cycle| {
                EngineError::Cycle(
                    cycle
                        .into_iter()
                        .filter_map(pipeline)
                        .map(|pipeline| pipeline.slug.clone())
                        .collect(),
                )
            })?;

        let mut pipelines = Vec::<&Pipeline>::new();
        let mut nodes = Vec::new();
        let mut ends = BTreeMap::new();
        for node in sorted {
            pipelines.extend(pipeline(node));
            nodes.extend(pipeline(node).map(|_| node));
            let of_path = || {
                graph
                    .upstream(node)
                    .iter()
                    .filter_map(|writer| ends.get(writer).copied())
                    .max()
                    .unwrap_or(0)
            };
            ends.insert(
                node,
                if node < paths {
                    of_path()
                } else {
                    pipelines.len()
                },
            );
        }

        let intervals = pipelines
            .iter()
            .map(|pipeline| pipeline.during.as_ref()?.parse().ok())
            .collect();
        Ok(Self {
            pipelines,
            graph,
            nodes,
            ends,
            intervals,
        })
    }

    /// Whether a pipeline can compute its rows when `ended` pipelines have ended.
    pub(super) fn can_start(&self, at: usize, ended: usize) -> bool {
        // These sources depend on the outputs of their own scenario.
        let looks_back = |source: &SourceNode| source.previous || source.reads_only_new();
        let mut inputs = self
            .nodes
            .get(at)
            .into_iter()
            .flat_map(|node| self.graph.upstream(*node));
        self.pipelines
            .get(at)
            .is_some_and(|pipeline| !pipeline.sources().any(|(_, source)| looks_back(source)))
            && inputs.all(|path| self.ends.get(path).is_some_and(|end| *end <= ended))
    }

    /// The direct downstream pipelines. An interval only depends on the upstream intervals that it
    /// overlaps.
    pub(super) fn readers(&self, at: usize) -> impl Iterator<Item = usize> {
        let interval = |at: usize| self.intervals.get(at).copied().flatten();
        let paths = self
            .nodes
            .get(at)
            .into_iter()
            .flat_map(|node| self.graph.downstream(*node));
        let readers = paths
            .flat_map(|path| self.graph.downstream(*path))
            .filter_map(|node| self.ends.get(node)?.checked_sub(1));
        readers.filter(move |reader| {
            interval(at)
                .zip(interval(*reader))
                .is_none_or(|(written, read)| written.overlaps(read))
        })
    }
}
