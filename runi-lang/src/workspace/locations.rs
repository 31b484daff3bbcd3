//! What the scenarios of a workspace say about the rows at a location.

use super::Workspace;
use super::links::DiskLinks;
use crate::check::{
    DerivedFromMasks, EndpointFacts, LinkResolver, ScenarioFacts, SensitiveColumns,
    derived_from_masks,
};
use runi_model::contract::Contract;
use runi_model::glob::matcher;
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{DataLocation, UpstreamSink};
use runi_model::location_pattern::LocationPattern;
use std::collections::BTreeSet;
use std::path::Path;

/// The labels that the sources and sinks of a workspace give to a location. Its stored rows may
/// have more, because earlier code has written them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeclaredLabels {
    /// The sensitive columns, and the fields of the reader's contract that may receive their values.
    pub sensitive: BTreeSet<String>,
    pub writers: LocationWriters,
}

/// The sinks of a workspace whose rows a location includes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocationWriters {
    /// Their paths, which may contain `${start}` or `${end}`. Links are ignored, so that an artifact
    /// compiles to the same result.
    pub datasets: Vec<String>,
    /// Includes those with labels or masks that the location reaches through a link.
    pub sinks: Vec<UpstreamSink>,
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

        let derived = self.derived_from_masks(&scenarios, &links);
        readers
            .iter()
            .zip(find_writers(&locations, &scenarios, &sensitive, &derived))
            .map(|(&(location, contract), writers)| DeclaredLabels {
                sensitive: sensitive.at(location, contract),
                writers,
            })
            .collect()
    }

    /// The columns that come through upstream masks. `scenarios` must be all of the workspace.
    pub(super) fn derived_from_masks(
        &self,
        scenarios: &[(&str, &ScenarioFacts)],
        links: &dyn LinkResolver,
    ) -> DerivedFromMasks {
        derived_from_masks(scenarios, links, &|name| self.index.contract(name))
    }
}

/// Finds the writers of each location among `scenarios`, which must be all of the workspace.
pub(super) fn find_writers(
    locations: &[DataLocation],
    scenarios: &[(&str, &ScenarioFacts)],
    sensitive: &SensitiveColumns<'_>,
    derived: &DerivedFromMasks,
) -> Vec<LocationWriters> {
    let sinks: Vec<(&ScenarioFacts, &EndpointFacts)> = scenarios
        .iter()
        .flat_map(|&(_, scenario)| scenario.sinks.iter().map(move |sink| (scenario, sink)))
        .collect();
    let of_all_intervals: Vec<DataLocation> = locations
        .iter()
        .map(DataLocation::of_all_intervals)
        .collect();

    // The graph has a node for each sink, followed by one for each location.
    let writers = sinks.iter().map(|(_, sink)| {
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
        .filter(|(_, sink)| sink.template.is_some())
        .filter_map(|writer| {
            let written = LocationPattern::new(&writer.1.path);
            Some((matcher(&written.canonical())?, written, writer))
        })
        .collect();

    let mut found = Vec::with_capacity(locations.len());
    for (index, location) in locations.iter().enumerate() {
        let own = LocationPattern::new(&location.path);
        let path = own.canonical();
        let upstream = graph.upstream(sinks.len() + index).iter();
        let matching = per_interval
            .iter()
            .filter(|(glob, written, _)| glob.is_match(&path) && written.may_share_account(&own));

        let mut included: BTreeSet<UpstreamSink> = upstream
            .filter_map(|writer| sinks.get(*writer))
            .chain(matching.map(|(_, _, writer)| *writer))
            .map(|(scenario, sink)| sink.as_upstream(scenario))
            .collect();
        let datasets: BTreeSet<String> = included.iter().map(|sink| sink.path.clone()).collect();

        included.extend(sensitive.writers_at(location));
        let with_upstream_masks = |mut sink: UpstreamSink| {
            for (name, masked) in derived.get(&sink.path).into_iter().flatten() {
                let entry = sink.masked_labels.entry(name.clone());
                entry.or_insert_with(|| masked.clone());
            }
            sink
        };
        found.push(LocationWriters {
            datasets: datasets.into_iter().collect(),
            sinks: included.into_iter().map(with_upstream_masks).collect(),
        });
    }
    found
}
