//! The dependencies between the scenarios of one command, and the queue of those that are ready.

use crate::error::EngineError;
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{DataLocation, Pipeline};
use runi_model::location_pattern::LocationPattern;
use std::collections::{BTreeMap, BTreeSet};

/// Hands out each scenario once all that it waits for have ended. Indexes are in dependency order.
#[derive(Debug)]
pub(super) struct ReadyQueue {
    /// From each writer to its readers.
    data: ScenarioGraph,
    /// Also from each scenario to the next one that needs the same dataset or database file.
    order: ScenarioGraph,
    /// For each scenario, the number of those before it in `order` that have not ended.
    waiting: Vec<usize>,
    ready: BTreeSet<usize>,
}

impl ReadyQueue {
    /// Also returns the pipelines in dependency order.
    ///
    /// # Errors
    /// If they form a cycle.
    pub(super) fn new(pipelines: &[Pipeline]) -> Result<(Self, Vec<&Pipeline>), EngineError> {
        let given: Vec<&Pipeline> = pipelines.iter().collect();
        let resolve = |node: usize| pipelines.get(node);
        let sorted: Vec<&Pipeline> = match data_graph(&given).order(&(0..given.len()).collect()) {
            Ok(order) => order.into_iter().filter_map(resolve).collect(),
            Err(cycle) => {
                let members = cycle.into_iter().filter_map(resolve);
                let slugs = members.map(|pipeline| pipeline.slug.clone());
                return Err(EngineError::Cycle(slugs.collect()));
            }
        };

        let data = data_graph(&sorted);
        let mut last_users: BTreeMap<String, usize> = BTreeMap::new();
        let mut predecessors = Vec::new();
        for (index, pipeline) in sorted.iter().enumerate() {
            let mut before = data.upstream(index).to_vec();
            for resource in exclusive_resources(pipeline) {
                before.extend(last_users.insert(resource, index));
            }
            predecessors.push(before);
        }

        let order = ScenarioGraph::from_upstream(predecessors);
        let indexes = 0..sorted.len();
        let queue = Self {
            waiting: indexes
                .clone()
                .map(|index| order.upstream(index).len())
                .collect(),
            ready: indexes
                .filter(|index| order.upstream(*index).is_empty())
                .collect(),
            data,
            order,
        };
        Ok((queue, sorted))
    }

    /// The scenarios whose outputs this one reads.
    pub(super) fn upstream(&self, index: usize) -> &[usize] {
        self.data.upstream(index)
    }

    /// An upper bound of the number of scenarios that can run at once. Of those in the longest
    /// chain, only one can.
    pub(super) fn max_parallelism(&self) -> usize {
        let mut depths: Vec<usize> = Vec::new();
        for index in 0..self.waiting.len() {
            let before = self.order.upstream(index).iter();
            let deepest = before.filter_map(|other| depths.get(*other)).max();
            depths.push(deepest.map_or(0, |depth| depth + 1));
        }
        depths.len() - depths.iter().max().copied().unwrap_or_default()
    }

    /// Takes the first ready scenario.
    pub(super) fn pop(&mut self) -> Option<usize> {
        self.ready.pop_first()
    }

    /// Records that a scenario has ended, whatever its outcome.
    pub(super) fn finish(&mut self, index: usize) {
        for next in self.order.downstream(index) {
            if let Some(count) = self.waiting.get_mut(*next) {
                *count -= 1;
                if *count == 0 {
                    self.ready.insert(*next);
                }
            }
        }
    }
}

/// Connects the scenarios by the paths of all their intervals.
fn data_graph(pipelines: &[&Pipeline]) -> ScenarioGraph {
    let inputs: Vec<Vec<DataLocation>> = pipelines
        .iter()
        .map(|pipeline| {
            let sources = pipeline.sources().filter(|(_, source)| !source.previous);
            sources
                .map(|(_, source)| source.location.of_all_intervals())
                .collect()
        })
        .collect();

    ScenarioGraph::new(pipelines.iter().zip(&inputs).map(|(pipeline, inputs)| {
        let inputs = inputs
            .iter()
            .map(|input| (input.path.as_str(), input.format.record_format()));
        let outputs = pipeline.sinks.iter().flat_map(|sink| {
            let location = sink.location.of_all_intervals();
            let partitions = location.partition_files(&sink.partition);
            std::iter::once(location.path).chain(partitions)
        });
        (inputs, outputs)
    }))
}

/// The datasets that a scenario writes, and the database files that it opens, which have one lock
/// for all tables.
fn exclusive_resources(pipeline: &Pipeline) -> BTreeSet<String> {
    let datasets = pipeline
        .sinks
        .iter()
        .map(|sink| sink.location.path.as_str());
    let files = pipeline.locations().filter_map(DataLocation::database_file);
    let locations = datasets.chain(files).map(LocationPattern::new);
    locations.map(|location| location.canonical()).collect()
}
