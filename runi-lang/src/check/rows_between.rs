//! Tracks rows that an upstream scenario selected by sensitive data. A downstream output without
//! those fields still reveals which rows exist.

use super::api::{ContractEntry, EndpointFacts, ScenarioFacts};
use super::choices::RowChoices;
use super::column_match::fields_read;
use super::computed::readers;
use super::labeled::{LabeledEndpoint, LabeledSinks, LinkResolver, WorkspaceScenarios};
use super::labels::is_dataset_level_only;
use super::leaks::SourcePresence;
use runi_model::contract::{Classification, PrivacyLabel};
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::privacy::{rows_chosen_by_sensitive, without_inference};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What a sink or an alert reveals about which rows exist.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct SinkRows {
    /// The names of the sources whose rows decide which rows there are.
    pub(crate) sources: BTreeSet<String>,
    /// The source fields whose presence selects rows.
    pub(crate) presences: BTreeSet<SourcePresence>,
    /// Whether it receives quarantined rows.
    pub(crate) is_quarantine: bool,
    /// The sensitive fields by which this scenario selected the rows, such as `Order.email`, with
    /// their labels.
    pub(crate) chosen_by: BTreeMap<String, Vec<PrivacyLabel>>,
    /// The sensitive fields that the sink contains unmasked, each with the columns that have it.
    pub(crate) held: BTreeMap<String, BTreeSet<String>>,
    /// Its readers may see datasets with this classification.
    pub(crate) classification: Option<Classification>,
}

impl SinkRows {
    pub(crate) fn new(rows: &RowChoices, sources: BTreeSet<String>) -> Self {
        let chosen_by = rows
            .labels()
            .iter()
            .map(|chosen| (chosen.field.name.clone(), chosen.field.labels.clone()))
            .collect();
        Self {
            sources,
            presences: rows.presences(),
            chosen_by,
            ..Self::default()
        }
    }

    /// Whether readers may see the values of a field anyway. `columns` have them.
    fn may_show(&self, labels: &[PrivacyLabel], columns: &BTreeSet<&str>) -> bool {
        !columns.is_empty() || is_dataset_level_only(labels, self.classification)
    }
}

/// A sensitive field that decided which rows a sink has.
struct RowSelectingField<'f> {
    sink: LabeledEndpoint<'f>,
    field: &'f str,
    labels: &'f [PrivacyLabel],
    /// The columns of the sink that have the field unmasked.
    columns: BTreeSet<&'f str>,
    /// The path of the sink whose scenario selected the rows.
    origin: &'f str,
}

/// The fields and outputs of a diagnostic.
type ExposedFields<'f> = (BTreeSet<String>, BTreeSet<&'f str>);

/// Follows the rows from the sinks of the scenarios that selected them to all outputs that depend
/// on them, over any number of scenarios. `denies_inference` is the setting of the workspace.
pub(super) fn chosen_rows(
    scenarios: &WorkspaceScenarios<'_>,
    links: &dyn LinkResolver,
    contract: &dyn Fn(&str) -> Option<ContractEntry>,
    denies_inference: bool,
) -> Vec<Diagnostic> {
    if scenarios.iter().all(|(_, facts)| {
        facts
            .sinks
            .iter()
            .all(|sink| sink.rows.chosen_by.is_empty())
    }) {
        return Vec::new();
    }

    let sinks = LabeledSinks::all(scenarios, links);
    let readers = readers(scenarios, &sinks);
    let mut by_scenario: BTreeMap<usize, Vec<LabeledEndpoint<'_>>> = BTreeMap::new();
    sinks
        .iter()
        .for_each(|sink| by_scenario.entry(sink.scenario).or_default().push(*sink));

    let mut open: Vec<RowSelectingField<'_>> = sinks.iter().flat_map(chosen_by_scenario).collect();
    let mut seen = BTreeSet::new();
    let mut found: BTreeMap<(usize, &str, &str), ExposedFields<'_>> = BTreeMap::new();
    while let Some(chosen) = open.pop() {
        let is_rejected = |facts: &ScenarioFacts, rows: &SinkRows, columns: &BTreeSet<&str>| {
            (denies_inference || facts.denies_inference) && !rows.may_show(chosen.labels, columns)
        };
        let writer = scenarios.get(chosen.sink.scenario);
        // The writing scenario already reports this error.
        let is_error = writer
            .is_some_and(|(_, facts)| is_rejected(facts, &chosen.sink.facts.rows, &chosen.columns));
        if is_error || !seen.insert((chosen.sink.id, chosen.field, chosen.columns.clone())) {
            continue;
        }

        for (at, source) in readers.get(&chosen.sink.id).into_iter().flatten() {
            let Some((_, facts)) = scenarios.get(*at) else {
                continue;
            };

            let names = chosen.names_in(source, contract);
            let shows = |rows: &SinkRows| {
                rows.sources.contains(&source.view) && !rows.chosen_by.contains_key(chosen.field)
            };
            let mut add = |target, rows: &SinkRows, columns: &BTreeSet<&str>| {
                if !rows.may_show(chosen.labels, columns) {
                    let (fields, targets) =
                        found.entry((*at, &source.view, chosen.origin)).or_default();
                    fields.insert(chosen.field.to_owned());
                    targets.insert(target);
                }
            };

            for (target, rows) in facts.alert_rows.iter().filter(|(_, rows)| shows(rows)) {
                add(target, rows, &BTreeSet::new());
            }
            for sink in by_scenario
                .get(at)
                .into_iter()
                .flatten()
                .filter(|sink| shows(&sink.facts.rows))
            {
                let rows = &sink.facts.rows;
                let held = names.iter().filter_map(|name| rows.held.get(name));
                let columns: BTreeSet<&str> = held.flatten().map(String::as_str).collect();
                add(&sink.facts.path, rows, &columns);
                open.push(RowSelectingField {
                    sink: *sink,
                    columns,
                    ..chosen
                });
            }
        }
    }

    let diagnostic =
        |((at, view, origin), (fields, targets)): ((usize, &str, &str), ExposedFields<'_>)| {
            let (file, facts) = scenarios.get(at)?;
            let source = facts.sources.iter().find(|source| source.view == view)?;
            let fields: Vec<String> = fields.into_iter().collect();
            let targets: Vec<String> = targets.into_iter().map(str::to_owned).collect();
            let problem = rows_chosen_by_sensitive(
                source.span(file),
                &format!("the scenario that writes `{origin}`"),
                &fields,
                &targets,
            );
            Some(if facts.denies_inference {
                without_inference(problem)
            } else {
                problem
            })
        };
    found.into_iter().filter_map(diagnostic).collect()
}

/// The sensitive fields by which a sink's own scenario selected its rows.
fn chosen_by_scenario<'f>(
    sink: &LabeledEndpoint<'f>,
) -> impl Iterator<Item = RowSelectingField<'f>> {
    let (sink, rows) = (*sink, &sink.facts.rows);
    rows.chosen_by.iter().map(move |(field, labels)| {
        let columns = rows
            .held
            .get(field)
            .into_iter()
            .flatten()
            .map(String::as_str)
            .collect();
        RowSelectingField {
            sink,
            field,
            labels,
            columns,
            origin: &sink.facts.path,
        }
    })
}

impl RowSelectingField<'_> {
    /// The names of the field in a scenario that reads the sink.
    fn names_in(
        &self,
        source: &EndpointFacts,
        contract: &dyn Fn(&str) -> Option<ContractEntry>,
    ) -> BTreeSet<String> {
        let entry = source.contract.as_deref().and_then(contract);
        let columns = self
            .sink
            .facts
            .labeled
            .iter()
            .filter(|column| self.columns.contains(column.name.as_str()));
        let read = columns.flat_map(|column| {
            let contract = entry.as_ref().map(|entry| &entry.binding.contract);
            let fields = contract
                .map(|contract| fields_read(self.sink.facts, column, source, contract))
                .unwrap_or_default();
            fields
                .into_iter()
                .filter_map(move |field| Some(format!("{}.{}", contract?.name, field.name)))
        });
        read.chain([self.field.to_owned()]).collect()
    }
}
