//! What the scenarios of a workspace say about the rows at a location.

use super::Workspace;
use super::links::DiskLinks;
use crate::check::{EndpointFacts, LinkResolver, ScenarioFacts, SensitiveColumns};
use runi_model::contract::Contract;
use runi_model::glob::{matcher, trim_path};
use runi_model::graph::ScenarioGraph;
use runi_model::ir::DataLocation;
use std::collections::BTreeSet;
use std::path::Path;

/// The labels that the sources and sinks of a workspace give to a location. Its stored rows may
/// have more, because earlier code has written them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeclaredLabels {
    /// The sensitive columns, and the fields of the reader's contract that may receive their values.
    pub sensitive: BTreeSet<String>,
    /// The paths of the sinks whose rows it includes. They may contain `${start}` or `${end}`.
    pub datasets: Vec<String>,
}

impl Workspace {
    /// Looks up each location, together with the contract that reads it, and returns the results in
    /// the same order. A path may be absolute. Requires a [`Self::check`].
    #[must_use]
    pub fn declared_labels(
        &self,
        readers: &[(&DataLocation, Option<&Contract>)],
    ) -> Vec<DeclaredLabels> {
        let links = DiskLinks::new(self.tree.as_ref(), self.manifest().environments.values());
        let scenarios: Vec<(&str, &ScenarioFacts)> = self.scenarios().collect();
        let sensitive = SensitiveColumns::new(&scenarios, &links);

        let mut locations = Vec::new();
        for &(location, _) in readers {
            let mut location = location.clone();
            if Path::new(&location.path).is_absolute() {
                location.path = links.resolve(&location.path);
            }
            locations.push(location);
        }

        readers
            .iter()
            .zip(included_datasets(&locations, &scenarios))
            .map(|(&(location, contract), datasets)| DeclaredLabels {
                sensitive: sensitive.at(location, contract),
                datasets: datasets.into_iter().collect(),
            })
            .collect()
    }
}

/// For each location, the paths of the sinks whose rows it includes. Links are ignored, so that an
/// artifact compiles to the same result.
pub(super) fn included_datasets(
    locations: &[DataLocation],
    scenarios: &[(&str, &ScenarioFacts)],
) -> Vec<BTreeSet<String>> {
    let sinks: Vec<&EndpointFacts> = scenarios
        .iter()
        .flat_map(|(_, facts)| &facts.sinks)
        .collect();
    let of_all_intervals: Vec<DataLocation> = locations
        .iter()
        .map(DataLocation::of_all_intervals)
        .collect();

    // The graph has a node for each sink, followed by one for each location.
    let writers = sinks.iter().map(|sink| {
        let paths = std::iter::once(&sink.path).chain(&sink.partition_files);
        (None, paths.collect::<Vec<_>>())
    });
    let readers = of_all_intervals
        .iter()
        .map(|all| (Some((all.path.as_str(), all.record_format())), Vec::new()));
    let graph = ScenarioGraph::new(writers.chain(readers));

    // A location can also name the output of a single interval.
    let per_interval: Vec<_> = sinks
        .iter()
        .filter(|sink| sink.template.is_some())
        .filter_map(|sink| Some((matcher(trim_path(&sink.path))?, sink)))
        .collect();

    let mut included = Vec::with_capacity(locations.len());
    for (index, location) in locations.iter().enumerate() {
        let own = trim_path(&location.path);
        let upstream = graph.upstream(sinks.len() + index).iter();
        let matching = per_interval.iter().filter(|(glob, _)| glob.is_match(own));

        let paths = upstream
            .filter_map(|writer| sinks.get(*writer))
            .chain(matching.map(|(_, sink)| *sink))
            .map(|sink| sink.template.as_ref().unwrap_or(&sink.path));
        included.push(paths.cloned().collect());
    }
    included
}
