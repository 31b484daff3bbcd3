//! Follows masked columns through the scenarios that copy them.
//!
//! Such a copy needs no label, but its dataset may still have rows from before the mask.

use super::api::{ContractEntry, EndpointFacts, ScenarioFacts};
use super::column::{TracedColumn, find};
use super::labeled::{LabeledSinks, LinkResolver, WorkspaceScenarios};
use runi_model::contract::{MaskedLabels, UpstreamMasks};
use runi_model::ir::{SinkColumn, SourceColumnMatch};
use runi_model::sql::{ColumnRef, Influence};
use std::collections::{BTreeMap, BTreeSet};

/// The columns that are derived from masked ones, by the path of their dataset and their name.
pub(crate) type DerivedFromMasks = BTreeMap<String, BTreeMap<String, MaskedLabels>>;

type ContractLookup<'a> = &'a dyn Fn(&str) -> Option<ContractEntry>;

/// The path of a dataset, and the name of one of its columns.
type ColumnId<'f> = (&'f str, &'f str);

/// The columns of a sink in order, each with the source fields whose values it depends on.
pub(super) fn value_origins(
    cols: &[TracedColumn],
    written: &[SinkColumn],
) -> Vec<(String, Vec<ColumnRef>)> {
    let mut origins = Vec::with_capacity(written.len());
    for col in written.iter().filter_map(|column| find(cols, &column.name)) {
        let mut fields = Vec::with_capacity(col.origins.len());
        for (field, how) in col.origins.iter() {
            if how.influence != Influence::Count {
                fields.push(field.clone());
            }
        }
        origins.push((col.column.name.clone(), fields));
    }
    origins
}

/// Finds the columns without a mask of their own whose values come through an upstream mask.
pub(crate) fn derived_from_masks(
    scenarios: &WorkspaceScenarios<'_>,
    links: &dyn LinkResolver,
    contract: ContractLookup<'_>,
) -> DerivedFromMasks {
    let sinks = || scenarios.iter().flat_map(|(_, facts)| &facts.sinks);
    let mut masks: BTreeMap<ColumnId<'_>, &MaskedLabels> = BTreeMap::new();
    for sink in sinks() {
        for (name, masked) in &sink.masked_labels {
            masks.insert((sink.dataset_path(), name.as_str()), masked);
        }
    }
    if masks.is_empty() {
        return DerivedFromMasks::new();
    }

    let writers = LabeledSinks::all(scenarios, links);
    let mut graph = ColumnGraph::default();
    for (_, scenario) in scenarios {
        graph.add(scenario, &writers, contract);
    }

    let mut derived: BTreeMap<ColumnId<'_>, MaskedLabels> = BTreeMap::new();
    for (origin, masked) in &masks {
        for column in graph.downstream(vec![*origin]) {
            let entry = derived.entry(column).or_default();
            entry.labels.extend(masked.labels.iter().cloned());
            entry.upstream.get_or_insert_default().count += 1;
            // A sink without a contract follows the renames of its input.
            if column.1 == origin.1 {
                let names = masked.former_names.iter().cloned();
                entry.former_names.extend(names);
            }
        }
    }

    let is_plain = |it: &ColumnId<'_>| !masks.contains_key(it) && !derived.contains_key(it);
    let mut mixed = graph.with_external_inputs.clone();
    let plain = graph.readers.keys().copied().filter(is_plain);
    mixed.extend(graph.downstream(plain.chain(mixed.clone()).collect()));

    let mut found = DerivedFromMasks::new();
    for sink in sinks() {
        let entry = sink.contract.as_deref().and_then(contract);
        for (name, _) in &sink.origins {
            let column = (sink.dataset_path(), name.as_str());
            let Some(mut masked) = derived.get(&column).cloned() else {
                continue;
            };

            masked.upstream = masked.upstream.map(|masks| UpstreamMasks {
                covers_all: !mixed.contains(&column),
                ..masks
            });
            if let Some(entry) = &entry {
                let names = entry.binding.contract.former_names(name);
                masked.former_names.extend(names);
            }
            let is_written = |former: &String| sink.origins.iter().any(|it| it.0 == *former);
            masked.former_names.retain(|former| !is_written(former));

            let columns = found.entry(column.0.to_owned()).or_default();
            columns.insert(name.clone(), masked);
        }
    }
    found
}

/// How values flow between the columns of datasets. A mask ends the flow.
#[derive(Default)]
struct ColumnGraph<'f> {
    readers: BTreeMap<ColumnId<'f>, BTreeSet<ColumnId<'f>>>,
    /// The columns that depend on a field that no sink of the workspace writes.
    with_external_inputs: BTreeSet<ColumnId<'f>>,
}

impl<'f> ColumnGraph<'f> {
    fn add(
        &mut self,
        scenario: &'f ScenarioFacts,
        writers: &LabeledSinks<'f>,
        contract: ContractLookup<'_>,
    ) {
        let sources = scenario.sources.iter();
        let inputs: BTreeMap<&str, _> = sources
            .map(|it| (it.view.as_str(), columns_by_field(it, writers, contract)))
            .collect();

        for sink in &scenario.sinks {
            let origins = sink.origins.iter();
            for (name, fields) in origins.filter(|it| !sink.masked_labels.contains_key(&it.0)) {
                let column = (sink.dataset_path(), name.as_str());
                for field in fields {
                    let source = inputs.get(field.view.as_str());
                    let Some(read) = source.and_then(|it| it.get(&field.column)) else {
                        self.with_external_inputs.insert(column);
                        continue;
                    };
                    for input in read {
                        self.readers.entry(*input).or_default().insert(column);
                    }
                }
            }
        }
    }

    /// The columns that depend on any of these, over any number of scenarios.
    fn downstream(&self, mut open: Vec<ColumnId<'f>>) -> BTreeSet<ColumnId<'f>> {
        let mut found = BTreeSet::new();
        while let Some(column) = open.pop() {
            for reader in self.readers.get(&column).into_iter().flatten() {
                if found.insert(*reader) {
                    open.push(*reader);
                }
            }
        }
        found
    }
}

/// The columns of sinks that each field of a source may receive.
fn columns_by_field<'f>(
    source: &EndpointFacts,
    writers: &LabeledSinks<'f>,
    contract: ContractLookup<'_>,
) -> BTreeMap<String, Vec<ColumnId<'f>>> {
    let entry = source.contract.as_deref().and_then(contract);

    let mut columns: BTreeMap<String, Vec<ColumnId<'f>>> = BTreeMap::new();
    for writer in writers.read_by(source) {
        let sink: &'f EndpointFacts = writer.facts;
        let matching = SourceColumnMatch::of(sink.format, source.format);
        for (position, (name, _)) in sink.origins.iter().enumerate() {
            let fields: Vec<&String> = match &entry {
                Some(entry) => {
                    let fields = matching.fields(name, Some(position), &entry.binding.contract);
                    fields.into_iter().map(|field| &field.name).collect()
                }
                None => vec![name],
            };
            for field in fields {
                let read = columns.entry(field.clone()).or_default();
                read.push((sink.dataset_path(), name.as_str()));
            }
        }
    }
    columns
}
