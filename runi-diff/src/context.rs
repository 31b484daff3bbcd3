//! Finds scenarios that run differently because of a change elsewhere, such as another step with
//! the same name or a new file that matches the path of a source.
//!
//! The source text of such a scenario is unchanged, so the compiled pipelines of both versions are
//! compared.

use super::change::{ChangedItem, ItemChange};
use super::feature::{PipelineDifference, changes_other_rows, differences, earlier_plan};
use super::impact::data_path::DataPath;
use super::outputs::declared_contract;
use super::scenario_change::{ScenarioChange, find_part};
use runi_lang::workspace::Workspace;
use runi_model::compatibility::rules::{P004, R011, W010};
use runi_model::contract::{Contract, Field, FieldRules, OnFail};
use runi_model::ir::PipelineNode;
use runi_model::ir::{Pipeline, SinkColumn, SinkNode, SourceNode};
use runi_model::sql::SqlEngine;
use std::collections::BTreeSet;

/// Compares the plans of the scenarios that exist in both versions. The result includes changes
/// that are also visible in the source text; the caller deduplicates them.
pub(super) fn changes(
    workspaces: [&Workspace; 2],
    plans: [&[Pipeline]; 2],
    engine: &dyn SqlEngine,
) -> Vec<ScenarioChange> {
    let [_, new_plans] = plans;
    let mut found = Vec::new();
    for new in new_plans {
        let Some(old) = earlier_plan(plans, new) else {
            continue;
        };

        let mut changes = new_inputs(old, new, plans);
        changes.extend(
            differences(old, new, engine)
                .into_iter()
                .map(|difference| runs_differently(new, difference)),
        );

        for (mut change, uses) in changes {
            [change.before, change.after] =
                workspaces.map(|workspace| find_part(workspace, &new.slug, &change.part));
            found.push(ScenarioChange {
                uses,
                ..ScenarioChange::new(change, &new.slug, workspaces.map(Some))
            });
        }
    }

    found
}

/// The change for a part that runs differently, and the reusable step that it uses.
pub(super) fn runs_differently(
    plan: &Pipeline,
    difference: PipelineDifference,
) -> (ItemChange, Option<String>) {
    let PipelineDifference {
        rule,
        part,
        uses,
        what,
    } = difference;
    let message = match (&uses, part.is_empty()) {
        _ if rule.id == W010.id => format!("the source `{part}` changed: {what}"),
        _ if rule.id == R011.id => changes_other_rows(&part, &what),
        (Some(uses), _) => {
            format!("`{part}` now runs another definition of the step `{uses}`: {what}")
        }
        (None, false) => {
            format!("`{part}` runs differently, although its text is the same: {what}")
        }
        (None, true) => {
            format!("the scenario runs differently, although its text is the same: {what}")
        }
    };
    (
        ItemChange::new(rule, &ChangedItem::scenario(&plan.scenario), part, message),
        uses,
    )
}

/// Reports sources whose path now matches additional outputs of other scenarios.
pub(super) fn new_inputs(
    old: &Pipeline,
    new: &Pipeline,
    [old_plans, new_plans]: [&[Pipeline]; 2],
) -> Vec<(ItemChange, Option<String>)> {
    let mut changes = Vec::new();
    for (PipelineNode { name, .. }, source) in new.sources() {
        let is_same = |(other, old): (&PipelineNode, &SourceNode)| {
            other.name == *name && old.location.path == source.location.path
        };
        let Some(path) =
            DataPath::new("", &source.location.path).filter(|_| old.sources().any(is_same))
        else {
            continue;
        };

        let known: BTreeSet<&str> = writers(old_plans, &path)
            .map(|(_, sink)| sink.location.path.as_str())
            .collect();
        let added: Vec<String> = writers(new_plans, &path)
            .filter(|(_, sink)| !known.contains(sink.location.path.as_str()))
            .map(|(scenario, sink)| {
                format!("`{}`, which \"{scenario}\" writes", sink.location.path)
            })
            .collect();
        if !added.is_empty() {
            let message = format!(
                "the source `{name}` now also reads {}",
                added.join(", and ")
            );
            changes.push((
                ItemChange::new(&P004, &ChangedItem::scenario(&new.scenario), name, message),
                None,
            ));
        }
    }

    changes
}

/// Whether scenarios write all data that is read under this contract, either with values that fit
/// the new field, or without it where the contract allows that. If no scenario reads or writes the
/// contract, its data comes from elsewhere, and nothing is known about it.
pub(super) fn has_conforming_data(plans: &[Pipeline], contract: &str, new_field: &str) -> bool {
    let fits = |source: &SourceNode, contract: &Contract| {
        // Nested fields are always optional.
        let may_lack = match contract.field(new_field) {
            Some(field) => !field.is_required() && contract.drift.missing != OnFail::Fail,
            None => new_field.contains('.'),
        };
        let Some(path) = DataPath::new("", &source.location.path) else {
            return false;
        };
        let mut sinks = writers(plans, &path).map(|(_, sink)| sink).peekable();
        let has_values =
            |sink: &SinkNode| match sink.columns.iter().find(|column| column.name == new_field) {
                Some(column) => contract
                    .field(new_field)
                    .is_some_and(|field| has_conforming_values(sink, column, field)),
                None => may_lack,
            };
        sinks.peek().is_some() && sinks.all(has_values)
    };

    let bindings = plans
        .iter()
        .flat_map(Pipeline::sources)
        .filter_map(|(_, source)| Some((source, &source.contract.as_ref()?.contract)));
    let mut readers = bindings
        .filter(|(_, known)| known.name == contract)
        .peekable();
    let is_written = plans
        .iter()
        .flat_map(|plan| &plan.sinks)
        .filter_map(declared_contract)
        .any(|known| known.name == contract);

    (is_written || readers.peek().is_some())
        && readers.all(|(source, contract)| fits(source, contract))
}

/// Whether every value of a column fits a field: it has the same type, and no rule can reject it.
fn has_conforming_values(sink: &SinkNode, column: &SinkColumn, field: &Field) -> bool {
    let declared = sink
        .contract
        .as_ref()
        .and_then(|binding| binding.contract.field(&column.name));
    let is_checked = declared.is_some_and(|declared| declared.rules == field.rules);
    let has_no_other_rule = field.rules
        == FieldRules {
            required: field.rules.required,
            ..FieldRules::default()
        };
    let has_value = !field.is_required() || !column.nullable;
    column.ty == field.ty && (is_checked || has_no_other_rule && has_value)
}

/// The sinks whose output a source with this path reads, each with its scenario.
fn writers<'p>(
    plans: &'p [Pipeline],
    path: &'p DataPath,
) -> impl Iterator<Item = (&'p str, &'p SinkNode)> {
    let sinks = plans
        .iter()
        .flat_map(|plan| plan.sinks.iter().map(|sink| (plan.scenario.as_str(), sink)));
    sinks.filter(|(_, sink)| {
        DataPath::new("", &sink.location.path).is_some_and(|written| written.overlaps(path))
    })
}
