//! Tracks columns that an upstream scenario computed from sensitive data.
//!
//! Whether a cell is null, and whether it satisfies another contract's type and rules, is public
//! for source columns but not for computed ones. Also, a mask hides only certain forms of a value,
//! and a file does not record the form.

use super::api::{ContractEntry, EndpointFacts, ScenarioFacts};
use super::choices::{EnforcedRules, enforced_rules, follows_from};
use super::column::kept_by_source;
use super::column_match::fields_read;
use super::labeled::{LabeledColumn, LabeledEndpoint, LabeledSinks, WorkspaceScenarios};
use super::leaks::SourcePresence;
use super::rows_between::SinkRows;
use super::sources::is_never_null;
use runi_model::contract::{Contract, Field, Mask};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::privacy::{
    computed_elsewhere, presence_leak, rows_chosen_by_sensitive, without_inference,
};
use runi_model::sql::MaskSet;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A column of a sink that has a mask, and a source's field that it is derived from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MaskedSinkColumn {
    /// The name of the source.
    pub(crate) source: String,
    /// The field, without its contract.
    pub(crate) field: String,
    pub(crate) column: String,
    pub(crate) mask: Mask,
}

/// A column that a sink writes.
#[derive(Clone, Copy)]
struct ComputedColumn<'f> {
    sink: LabeledEndpoint<'f>,
    column: &'f LabeledColumn,
    /// Whether a sensitive value decides which cells are null.
    is_decided: bool,
    /// The masks that still hide the sensitive values.
    masks: MaskSet,
    /// The sink that wrote it first.
    writer: LabeledEndpoint<'f>,
}

/// Follows the columns from the sinks that write them to all sources that read them, over any
/// number of scenarios.
pub(super) fn check_computed_columns<'f>(
    scenarios: &WorkspaceScenarios<'f>,
    sinks: &LabeledSinks<'f>,
    contract: &dyn Fn(&str) -> Option<ContractEntry>,
) -> Vec<Diagnostic> {
    let all: Vec<LabeledEndpoint<'f>> = sinks.iter().copied().collect();
    let new = |writer: LabeledEndpoint<'f>, column: &'f LabeledColumn| {
        let LabeledColumn {
            is_decided, masks, ..
        } = *column;
        (is_decided || masks != MaskSet::ALL).then_some(ComputedColumn {
            sink: writer,
            column,
            is_decided,
            masks,
            writer,
        })
    };

    let mut open: Vec<ComputedColumn<'f>> = all
        .iter()
        .flat_map(|sink| {
            sink.facts
                .labeled
                .iter()
                .filter_map(|column| new(*sink, column))
        })
        .collect();
    if open.is_empty() {
        return Vec::new();
    }

    let readers = readers(scenarios, sinks);
    let mut found = LeakCollector::default();
    let mut seen = BTreeSet::new();
    while let Some(column) = open.pop() {
        if !seen.insert((
            column.sink.id,
            &column.column.name,
            column.is_decided,
            column.masks,
        )) {
            continue;
        }

        for (at, source) in readers.get(&column.sink.id).into_iter().flatten() {
            let (Some((file, facts)), Some(entry)) = (
                scenarios.get(*at),
                source.contract.as_deref().and_then(contract),
            ) else {
                continue;
            };

            let contract_of_reader = &entry.binding.contract;
            for field in fields_read(column.sink.facts, column.column, source, contract_of_reader) {
                let read = ComputedColumnRead {
                    file,
                    facts,
                    source,
                    column,
                    contract: contract_of_reader,
                    field,
                };
                read.rows(contract, &mut found);
                read.masks(&mut found);
                let copies = read.cells(&mut found);
                open.extend(copies.into_iter().filter_map(|(sink, name, is_decided)| {
                    let sink = all
                        .iter()
                        .copied()
                        .find(|other| std::ptr::eq(other.facts, sink))?;
                    let copy = sink
                        .facts
                        .labeled
                        .iter()
                        .find(|column| column.name == name)?;
                    Some(ComputedColumn {
                        sink,
                        column: copy,
                        is_decided,
                        ..column
                    })
                }));
            }
        }
    }

    found.diagnostics
}

#[derive(Default)]
struct LeakCollector {
    diagnostics: Vec<Diagnostic>,
    /// A column that shows several others is reported once.
    reported: BTreeSet<(String, String, String)>,
}

impl LeakCollector {
    fn add(&mut self, file: &str, path: &str, what: &str, diagnostic: impl FnOnce() -> Diagnostic) {
        if self
            .reported
            .insert((file.to_owned(), path.to_owned(), what.to_owned()))
        {
            self.diagnostics.push(diagnostic());
        }
    }
}

/// A source whose field has the values of a computed column.
struct ComputedColumnRead<'r, 'f> {
    file: &'r str,
    facts: &'f ScenarioFacts,
    source: &'f EndpointFacts,
    column: ComputedColumn<'f>,
    contract: &'r Contract,
    field: &'r Field,
}

impl<'f> ComputedColumnRead<'_, 'f> {
    fn name(&self) -> String {
        format!("{}.{}", self.contract.name, self.field.name)
    }

    /// Reports outputs that do not contain the column, but whose rows reveal something about it.
    fn rows(&self, contract: &dyn Fn(&str) -> Option<ContractEntry>, found: &mut LeakCollector) {
        let name = self.name();
        let shows = |rows: &SinkRows| {
            rows.sources.contains(&self.source.view) && !rows.held.contains_key(&name)
        };

        let rule = self.new_rule(contract);
        let quarantines = |rows: &SinkRows| rule.is_some() && (rows.is_quarantine || shows(rows));
        let is_chosen = |rows: &SinkRows| {
            shows(rows) && rows.presences.iter().any(|shown| self.is_shown(shown))
        };

        let by_presence = format!("whether `{name}` has a value");
        let what = [
            (
                rule.clone().unwrap_or_default(),
                &quarantines as &dyn Fn(&SinkRows) -> bool,
            ),
            (by_presence, &is_chosen),
        ];

        for (what, is_shown) in what {
            let targets: Vec<String> = self
                .facts
                .outputs_with_rows()
                .filter(|(_, rows)| is_shown(rows))
                .map(|(path, _)| path.to_owned())
                .collect();
            if !targets.is_empty() {
                found.add(self.file, &self.source.view, &what, || {
                    let problem = rows_chosen_by_sensitive(
                        self.source.span(self.file),
                        &what,
                        std::slice::from_ref(&name),
                        &targets,
                    );
                    if self.facts.denies_inference {
                        without_inference(problem)
                    } else {
                        problem
                    }
                });
            }
        }
    }

    /// Reports masks that do not hide the form in which the values were written.
    fn masks(&self, found: &mut LeakCollector) {
        for sink in &self.facts.sinks {
            let read = sink.masked.iter().filter(|masked| {
                masked.source == self.source.view && masked.field == self.field.name
            });
            for masked in read.filter(|masked| !self.column.masks.contains(&masked.mask)) {
                found.add(self.file, &sink.path, &masked.column, || {
                    computed_elsewhere(
                        sink.span(self.file),
                        &masked.column,
                        masked.mask.name(),
                        self.writer(),
                    )
                });
            }
        }
    }

    /// Reports columns that reveal where the computed column is null. Returns the columns that
    /// carry its labels, and whether sensitive values determine their presence.
    fn cells(&self, found: &mut LeakCollector) -> Vec<(&'f EndpointFacts, &'f str, bool)> {
        let mut copies = Vec::new();
        for sink in &self.facts.sinks {
            for shown in sink.presences.iter().filter(|shown| self.is_of(&shown.of)) {
                let is_decided = self.is_shown(&shown.of);
                if shown.is_labeled {
                    copies.push((sink, shown.column.as_str(), is_decided));
                } else if is_decided {
                    found.add(self.file, &sink.path, &shown.column, || {
                        presence_leak(
                            sink.span(self.file),
                            &shown.column,
                            &shown.of.field,
                            self.writer(),
                        )
                    });
                }
            }
        }
        copies
    }

    fn writer(&self) -> DiagnosticSpan {
        self.column.writer.facts.span(self.column.writer.file)
    }

    fn is_of(&self, presence: &SourcePresence) -> bool {
        presence.source == self.source.view && presence.field == self.name()
    }

    /// Whether the column's presence depends on sensitive values. If it did not upstream, only the
    /// reader can make it so, by turning a computed string into null.
    fn is_shown(&self, presence: &SourcePresence) -> bool {
        let turns_null = self.source.has_own_nulls || presence.is_blank;
        let masks = self.column.masks;
        let is_computed = !masks.has(MaskSet::EVERY)
            || presence.is_blank && !masks.has(kept_by_source(&self.field.ty));
        self.is_of(presence) && (self.column.is_decided || turns_null && is_computed)
    }

    /// A rule of the source's contract that quarantines rows which the sink's contract accepted.
    fn new_rule(&self, contract: &dyn Fn(&str) -> Option<ContractEntry>) -> Option<String> {
        let ComputedColumn {
            sink,
            column,
            is_decided,
            masks,
            ..
        } = self.column;
        if self.source.contract == sink.facts.contract && self.field.name == column.name {
            return None;
        }

        let written = sink.facts.contract.as_deref().and_then(contract)?;
        let contract_of_sink = &written.binding.contract;
        let written = contract_of_sink.field(&column.name)?;
        let is_readable = masks.has(MaskSet::EVERY);
        if !is_readable && self.field.ty != written.ty {
            return Some(format!("the type of `{}`", self.name()));
        }

        let EnforcedRules {
            of_value,
            is_unique,
            is_required,
        } = enforced_rules(self.contract, self.field);

        // Equality of values can reveal more than the field itself, such as who is in the same
        // group.
        let is_revealing = !is_readable || is_unique;
        let has_new_rules = (of_value || is_unique)
            && is_revealing
            && !follows_from((self.contract, self.field), (contract_of_sink, written));
        let requires = is_decided && is_required && !is_never_null(contract_of_sink, &column.name);
        (has_new_rules || requires).then(|| format!("a rule of `{}`", self.name()))
    }
}

/// The sources that read each sink, with the indexes of their scenarios.
pub(super) fn readers<'f>(
    scenarios: &WorkspaceScenarios<'f>,
    sinks: &LabeledSinks<'_>,
) -> BTreeMap<usize, Vec<(usize, &'f EndpointFacts)>> {
    let mut readers: BTreeMap<usize, Vec<(usize, &EndpointFacts)>> = BTreeMap::new();
    for (at, (_, facts)) in scenarios.iter().enumerate() {
        for source in &facts.sources {
            sinks
                .read_by(source)
                .into_iter()
                .for_each(|sink| readers.entry(sink.id).or_default().push((at, source)));
        }
    }
    readers
}
