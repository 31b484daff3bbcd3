//! Sources: their columns, the files that they need, and the references between them.

use super::ContractEntry;
use super::api::RequirementKind;
use super::choices::RowChoices;
use super::column::{TracedColumn, find};
use super::labels::PrivacyLabels;
use super::scenario::{ScenarioChecker, ScenarioView};
use crate::ast::{SinkRoute, SourceTag};
use runi_model::contract::{Contract, Field, OnFail};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::contracts;
use runi_model::glob::is_glob;
use runi_model::ir::{DataLocation, NodeId, NodeKind, StorageFormat};
use runi_model::schema::Column;
use std::collections::BTreeSet;

/// Whether the field has a value in every *valid* row.
#[must_use]
pub fn is_never_null(contract: &Contract, name: &str) -> bool {
    contract
        .field(name)
        .and_then(|field| contract.null_policy(field))
        .is_some_and(|on_fail| on_fail != OnFail::Warn)
}

/// The columns of a source's valid rows. `view` is the name of the source.
pub(crate) fn columns(entry: &ContractEntry, view: &str) -> Vec<TracedColumn> {
    let contract = &entry.binding.contract;
    let column = |field: &Field| {
        let nullable = !is_never_null(contract, &field.name);
        let column = Column {
            name: field.name.clone(),
            ty: field.ty.clone(),
            nullable,
        };
        TracedColumn::of_source(column, PrivacyLabels::of_field(entry, field, view))
    };
    contract.fields.iter().map(column).collect()
}

/// The columns whose values a path selects: `salary=7*/part.parquet` has only some salaries, but
/// `salary=*/part.parquet` all of them.
pub(crate) fn chosen_by_path<'c>(path: &str, cols: &'c [TracedColumn]) -> Vec<&'c TracedColumn> {
    let chosen = path
        .split('/')
        .filter_map(|part| part.split_once('='))
        .filter(|(_, value)| *value != "*");
    chosen.filter_map(|(name, _)| find(cols, name)).collect()
}

/// Common placeholders for a missing value.
const NO_VALUE: &[&str] = &[
    "",
    "#n/a",
    "-",
    "--",
    ".",
    "?",
    "\\n",
    "missing",
    "n/a",
    "n.a.",
    "na",
    "nan",
    "nil",
    "none",
    "null",
    "undefined",
    "unknown",
];

/// Whether `nulls=` lists a string that may be a real value, which a null would then reveal.
pub(crate) fn nulls_are_values(format: &StorageFormat) -> bool {
    let is_value = |text: &String| {
        !NO_VALUE.contains(
            &text
                .to_lowercase()
                .trim_matches(['<', '>', '(', ')', '[', ']', ' ']),
        )
    };
    format.nulls().unwrap_or_default().iter().any(is_value)
}

/// Adds the rows of the sources that a contract refers to, because they decide which references are
/// valid.
pub(crate) fn add_referenced_rows(
    checker: &ScenarioChecker<'_, '_>,
    contract: &Contract,
    rows: &mut RowChoices,
) {
    for reference in &contract.references {
        if reference.on_fail.unwrap_or(contract.on_fail) == OnFail::Quarantine {
            let has_contract = |source: &SourceTag| {
                checker
                    .contract_of_source(source)
                    .is_some_and(|entry| entry.binding.contract.name == reference.contract)
            };
            let sources = checker
                .scenario
                .sources
                .iter()
                .zip(&checker.views)
                .filter(|(source, _)| has_contract(source));
            sources.for_each(|(_, view)| rows.merge(&view.rows));
        }
    }
}

/// Adds to the rows of each source those that its references lead to.
pub(crate) fn add_referenced_rows_to_sources(checker: &mut ScenarioChecker<'_, '_>) {
    let contract = |source: &SourceTag| checker.contract_of_source(source);
    let entries = checker
        .scenario
        .sources
        .iter()
        .enumerate()
        .filter_map(|(at, source)| Some((at, contract(source)?)));
    let referring: Vec<(usize, ContractEntry)> = entries
        .filter(|(_, entry)| !entry.binding.contract.references.is_empty())
        .collect();

    // A reference can lead to a source that has references itself.
    for _ in &referring {
        for (at, entry) in &referring {
            let mut rows = checker
                .views
                .get(*at)
                .map(|view| view.rows.clone())
                .unwrap_or_default();
            add_referenced_rows(checker, &entry.binding.contract, &mut rows);
            checker.quarantined.merge(&rows);
            checker
                .views
                .get_mut(*at)
                .into_iter()
                .for_each(|view| view.rows = rows.clone());
        }
    }
}

/// The kind of file that must exist for a source to be read.
pub(crate) fn requirement_kind(location: &DataLocation) -> RequirementKind {
    if location.format.is_versioned() {
        RequirementKind::Directory
    } else if is_glob(&location.path) {
        RequirementKind::Glob
    } else {
        RequirementKind::File
    }
}

/// A source, a step or a sink with a contract.
struct ContractUse {
    span: DiagnosticSpan,
    name: String,
    entry: ContractEntry,
    /// The source that the rows come from, without a `select` in between: its index among the
    /// sources with a contract.
    source: Option<usize>,
}

/// Checks `@references` of every contract in a scenario: exactly one source has the contract that
/// it refers to, and sources do not refer to each other in a cycle. `sink_inputs` has the index of
/// the view that each sink reads.
pub(crate) fn check_references(checker: &ScenarioChecker<'_, '_>, sink_inputs: &[Option<usize>]) {
    let ctx = checker.ctx;
    let uses = contract_uses(checker, sink_inputs);
    // `uses` begins with the sources, so their indices are those of `ContractUse::source`.
    let sources: Vec<&ContractUse> = uses
        .iter()
        .enumerate()
        .take_while(|(i, contract_use)| contract_use.source == Some(*i))
        .map(|(_, contract_use)| contract_use)
        .collect();

    let mut edges: Vec<(usize, usize)> = Vec::new();
    let mut reported = BTreeSet::new();
    for contract_use in &uses {
        let contract = &contract_use.entry.binding.contract;
        for reference in &contract.references {
            let rule = DiagnosticSpan::item(
                &*contract_use.entry.path,
                format!("{}/@references", contract.name),
            );
            let has_target =
                |source: &ContractUse| source.entry.binding.contract.name == reference.contract;
            let targets: Vec<usize> = sources
                .iter()
                .enumerate()
                .filter(|(_, source)| has_target(source))
                .map(|(i, _)| i)
                .collect();

            // A problem is reported once per contract, at the source, and not again at steps and
            // sinks with the same contract.
            let mut is_new = || {
                reported.insert((
                    contract.name.clone(),
                    reference.column.clone(),
                    reference.contract.clone(),
                ))
            };

            match targets.as_slice() {
                [target] => edges.extend(
                    contract_use
                        .source
                        .filter(|source| source != target)
                        .map(|source| (source, *target)),
                ),
                _ if !is_new() => {}
                [] => {
                    let span = contract_use.span.clone();
                    ctx.emit(contracts::reference_unchecked(
                        span,
                        &contract_use.name,
                        &reference.column,
                        &reference.contract,
                        rule,
                    ));
                }
                several => {
                    let names: Vec<String> = several
                        .iter()
                        .filter_map(|i| sources.get(*i))
                        .map(|source| source.name.clone())
                        .collect();
                    ctx.emit(contracts::ambiguous_reference(
                        contract_use.span.clone(),
                        &reference.contract,
                        &names,
                        rule,
                    ));
                }
            }
        }
    }

    let mut in_reported_cycle = BTreeSet::new();
    for (start, source) in sources.iter().enumerate() {
        if in_reported_cycle.contains(&start) {
            continue;
        }
        let Some(cycle) = find_cycle(start, &edges) else {
            continue;
        };

        let names = cycle
            .iter()
            .chain([&start])
            .filter_map(|at| sources.get(*at))
            .map(|source| source.name.as_str());
        ctx.emit(contracts::reference_cycle(
            source.span.clone(),
            &names.collect::<Vec<_>>().join(" → "),
        ));
        in_reported_cycle.extend(cycle);
    }
}

/// Every contract of the scenario, those of the sources first.
fn contract_uses(
    checker: &ScenarioChecker<'_, '_>,
    sink_inputs: &[Option<usize>],
) -> Vec<ContractUse> {
    let ctx = checker.ctx;
    let mut uses: Vec<ContractUse> = Vec::new();
    let mut sources: Vec<NodeId> = Vec::new();
    for (source, view) in checker.scenario.sources.iter().zip(&checker.views) {
        if let Some(entry) = checker.contract_of_source(source) {
            uses.push(ContractUse {
                span: ctx.span(source.range),
                name: view.name.clone(),
                entry,
                source: Some(sources.len()),
            });
            sources.push(view.node);
        }
    }

    let source_of = |view: &ScenarioView| {
        let node = source_node(checker, view.node)?;
        sources.iter().position(|source| *source == node)
    };

    for (step, at) in checker.scenario.steps.iter().zip(&checker.step_views) {
        let entry = step
            .contract
            .as_ref()
            .and_then(|contract| Some((contract.range, ctx.lookup.contract(&contract.value)?)));
        if let (Some((range, entry)), Some(view)) = (entry, checker.views.get(*at)) {
            uses.push(ContractUse {
                span: ctx.span(range),
                name: view.name.clone(),
                entry,
                source: source_of(view),
            });
        }
    }

    for (sink, input) in checker.scenario.sinks.iter().zip(sink_inputs) {
        if sink.damaged || sink.route == SinkRoute::Invalid {
            continue;
        }
        if let Some(entry) = ctx.contract_of(&sink.args) {
            let source = input
                .and_then(|at| checker.views.get(at))
                .and_then(source_of);
            uses.push(ContractUse {
                span: ctx.span(sink.range),
                name: sink.base_name(),
                entry,
                source,
            });
        }
    }

    uses
}

/// The source that a node's rows come from. `None` after a `select`, which returns new rows.
pub(super) fn source_node(checker: &ScenarioChecker<'_, '_>, mut id: NodeId) -> Option<NodeId> {
    loop {
        match &checker.nodes.get(id.index())?.kind {
            NodeKind::Source(_) => return Some(id),
            NodeKind::Rows(rows) if rows.input < id => id = rows.input,
            NodeKind::Rows(_) | NodeKind::Query(_) => return None,
        }
    }
}

/// The nodes of a cycle, from `start` on.
fn find_cycle(start: usize, edges: &[(usize, usize)]) -> Option<Vec<usize>> {
    let mut paths = vec![vec![start]];
    let mut seen = BTreeSet::new();
    while let Some(path) = paths.pop() {
        let last = *path.last()?;
        for (_, to) in edges.iter().filter(|(from, _)| *from == last) {
            if *to == start {
                return Some(path);
            }
            if seen.insert(*to) {
                let mut longer = path.clone();
                longer.push(*to);
                paths.push(longer);
            }
        }
    }
    None
}
