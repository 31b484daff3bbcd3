//! Finds sinks and steps that matched an unchanged contract in the old version but no longer do.
//!
//! The compiler checks each sink against its contract, so this module only looks for new errors of
//! that kind. They are reported at the sink, whether a scenario, a reusable step or the contract of
//! a source caused them.

use super::change::{ChangedItem, FileSpan, ItemChange};
use super::scenario_change::{ScenarioChange, find_sink, find_span};
use super::side::ParsedFiles;
use runi_lang::ast::{ScenarioDef, StepUse};
use runi_lang::check::is_never_null;
use runi_lang::workspace::Workspace;
use runi_model::compatibility::rules::P001;
use runi_model::contract::Contract;
use runi_model::diagnostic::{Diagnostic, SpanTarget, TextRange};
use runi_model::diagnostics::sinks::{SINK_MISSING_COLUMN, SINK_NULLABLE, SINK_TYPE};
use runi_model::name::slug;
use std::collections::BTreeSet;

/// A sink or step that does not match its contract.
struct ContractMismatch {
    slug: String,
    scenario: String,
    /// The location of the sink or step.
    span: FileSpan,
    /// The name of the sink or step.
    part: String,
    is_sink: bool,
    contract: String,
    field: String,
    message: String,
}

impl ContractMismatch {
    fn key(&self) -> (&str, &str, &str, &str) {
        (&self.slug, &self.part, &self.contract, &self.field)
    }
}

/// Whether the problem is a mismatch between rows and a contract.
fn is_mismatch(problem: &Diagnostic) -> bool {
    [&SINK_MISSING_COLUMN, &SINK_TYPE, &SINK_NULLABLE]
        .iter()
        .any(|code| code.id == problem.code)
}

/// The mismatches that only the new version has. `parsed` contains the contracts in changed files.
pub(super) fn new_mismatches(
    before: Option<&Workspace>,
    after: &Workspace,
    parsed: [&ParsedFiles; 2],
) -> Vec<ScenarioChange> {
    let new = mismatches(after);
    if new.is_empty() {
        return Vec::new();
    }

    let old = before.map(mismatches).unwrap_or_default();
    let known: BTreeSet<(&str, &str, &str, &str)> = old.iter().map(ContractMismatch::key).collect();
    let is_new = |mismatch: &&ContractMismatch| {
        !known.contains(&mismatch.key()) && is_field_unchanged(mismatch, parsed)
    };

    let change = |mismatch: &ContractMismatch| {
        let item = ChangedItem::scenario(&mismatch.scenario);
        let kind = if mismatch.is_sink { "sink" } else { "step" };
        let message = format!(
            "the {kind} `{}` does not match its contract: {}",
            mismatch.part, mismatch.message
        );
        let mut change = ItemChange::new(&P001, &item, mismatch.part.clone(), message);
        change.columns = vec![mismatch.field.clone()];
        change.after = Some(mismatch.span.clone());
        change.before = before.and_then(|before| find_part(before, mismatch));
        ScenarioChange::new(change, &mismatch.slug, [before, Some(after)])
    };

    new.iter().filter(is_new).map(change).collect()
}

/// Whether a diagnostic of the new version is already reported as a change.
pub(super) fn is_reported(problem: &Diagnostic, changes: &[ScenarioChange]) -> bool {
    let range = problem.span.text_range();
    let is_here = |span: &FileSpan| span.path == problem.span.path && Some(span.range) == range;
    is_mismatch(problem)
        && changes
            .iter()
            .any(|known| known.change.after.as_ref().is_some_and(is_here))
}

fn mismatches(workspace: &Workspace) -> Vec<ContractMismatch> {
    let problems = workspace
        .file_diagnostics()
        .filter(|problem| is_mismatch(problem));
    let mut found: Vec<ContractMismatch> = problems
        .filter_map(|problem| mismatch(workspace, problem))
        .collect();
    // If several sinks with the same name read a step, the compiler reports the step once for each.
    let mut seen = BTreeSet::new();
    found.retain(|mismatch| {
        seen.insert((
            mismatch.span.path.clone(),
            mismatch.span.range.start(),
            mismatch.field.clone(),
        ))
    });
    found
}

fn mismatch(workspace: &Workspace, problem: &Diagnostic) -> Option<ContractMismatch> {
    let range = problem.span.text_range()?;
    // The compiler labels the field of the contract.
    let (contract, field) = problem
        .labels
        .iter()
        .find_map(|label| match &label.span.at {
            SpanTarget::Item(item) => item.0.split_once("/field/"),
            SpanTarget::Range(_) | SpanTarget::File => None,
        })?;

    let path = &problem.span.path;
    let feature = workspace.feature(path)?;
    let scenario = feature
        .scenarios
        .iter()
        .find(|scenario| scenario.range.contains_range(range))?;
    let (part, is_sink) = part_at(scenario, range)?;

    Some(ContractMismatch {
        slug: slug(&scenario.name.value),
        scenario: scenario.name.value.clone(),
        span: FileSpan {
            path: path.clone(),
            range,
        },
        part,
        is_sink,
        contract: contract.to_owned(),
        field: field.to_owned(),
        message: problem.message.clone(),
    })
}

/// The sink, or the step with a contract, at this range. Returns its name, and whether it is a
/// sink.
fn part_at(scenario: &ScenarioDef, range: TextRange) -> Option<(String, bool)> {
    if let Some(sink) = scenario
        .sinks
        .iter()
        .find(|sink| sink.range.contains_range(range))
    {
        return Some((sink.base_name(), true));
    }
    let has_contract_here = |step: &&StepUse| {
        step.contract
            .as_ref()
            .is_some_and(|contract| contract.range.contains_range(range))
    };
    scenario
        .steps
        .iter()
        .find(has_contract_here)
        .map(|step| (step.view().to_owned(), false))
}

/// The location of the sink or step in the old version.
fn find_part(workspace: &Workspace, mismatch: &ContractMismatch) -> Option<FileSpan> {
    if mismatch.is_sink {
        return find_sink(workspace, &mismatch.slug, &mismatch.part);
    }
    find_span(workspace, &mismatch.slug, |scenario| {
        Some(
            scenario
                .steps
                .iter()
                .find(|step| step.view() == mismatch.part)?
                .range,
        )
    })
}

/// Whether the field is the same in both versions of the contract. If it is not, the change of the
/// contract is reported instead.
fn is_field_unchanged(mismatch: &ContractMismatch, parsed: [&ParsedFiles; 2]) -> bool {
    let name = &mismatch.contract;
    match parsed.map(|parsed| parsed.contracts.get(name)) {
        // Its file did not change.
        [None, None] => !parsed
            .iter()
            .any(|parsed| parsed.excluded.contains(&ChangedItem::contract(name))),
        [Some(old), Some(new)] => {
            let field = |contract: &Contract| {
                contract
                    .field(&mismatch.field)
                    .map(|field| (field.ty.clone(), is_never_null(contract, &field.name)))
            };
            field(&old.contract) == field(&new.contract)
        }
        [None, Some(_)] | [Some(_), None] => false,
    }
}
