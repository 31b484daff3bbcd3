//! Finds sensitive columns that newly reach a sink or a quarantine, from the plans of both
//! versions.
//!
//! Columns are followed through renames and computations. Changed labels of a contract are reported
//! by the comparison of contracts.

use super::FeatureComparison;
use super::body::has_same_actions;
use super::sinks::MatchedSinks;
use crate::contract::compare_masks;
use crate::text::code_or_unset;
use runi_lang::ast::{ScenarioDef, Spanned};
use runi_model::compatibility::CompatibilityVerdict;
use runi_model::compatibility::rules::{M001, M002, M003, M004, M005, M006, M007};
use runi_model::contract::{Contract, Field, Mask, PrivacyRelease};
use runi_model::diagnostic::TextRange;
use runi_model::ir::{MinGroup, Pipeline, RowRoute, SinkNode};
use runi_model::sql::Influence;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Contract and field of a source column.
type SourceField = (String, String);

/// The source columns that reach a sink, by output column.
type SourceFieldsByColumn = BTreeMap<String, BTreeSet<SourceField>>;

/// A sink in the old plan, and its range in the feature.
type OldSink<'p> = (&'p SinkNode, TextRange);

/// Compares the outputs of two plans. `old` is `None` for an added scenario.
pub(super) fn compare(
    cx: &mut FeatureComparison<'_>,
    old: Option<(&ScenarioDef, &MatchedSinks)>,
    new: &ScenarioDef,
) {
    if let Some((old, _)) = old {
        herd(cx, old, new);
        small_groups(cx, old, new);
        released_results(cx, old, new);
    }
    releases(cx, old.map(|(old, _)| old), new);

    let [old_plan, Some(new_plan)] = cx.plans else {
        return;
    };
    // Without the old plan, it is unknown which columns reached the sinks before.
    if old.is_some() && old_plan.is_none() {
        return;
    }

    let old_sink = |at: usize| -> Option<OldSink<'_>> {
        let (scenario, matched) = old?;
        let (old_at, _) = matched.iter().find(|(_, new_at)| *new_at == at)?;
        Some((
            sink_node(old_plan?, scenario, *old_at)?,
            scenario.sinks.get(*old_at)?.range,
        ))
    };

    for (at, sink) in new.sinks.iter().enumerate() {
        let Some(node) = sink_node(new_plan, new, at) else {
            continue;
        };
        let old_sink = old_sink(at);
        if node.route == RowRoute::Invalid {
            quarantine(cx, old_plan, new_plan, old_sink, sink.range);
            continue;
        }

        let name = sink.base_name();
        let before = old_plan
            .zip(old_sink)
            .map(|(plan, (node, _))| origins(plan, node))
            .unwrap_or_default();
        let after = origins(new_plan, node);
        if let Some(old_sink) = old_sink {
            weaker_masks(cx, &name, old_sink, (new_plan, node, &after), sink.range);
        }
        new_origins(
            cx,
            &name,
            &before,
            (new_plan, node, &after),
            [old_sink.map(|(_, range)| range), Some(sink.range)],
        );
    }
}

/// The plan's node for a sink of the scenario.
fn sink_node<'p>(plan: &'p Pipeline, scenario: &ScenarioDef, at: usize) -> Option<&'p SinkNode> {
    (plan.sinks.len() == scenario.sinks.len())
        .then(|| plan.sinks.get(at))
        .flatten()
}

/// The names of a plan's sources, with their contracts.
fn source_contracts(plan: &Pipeline) -> impl Iterator<Item = (&str, &Contract)> {
    plan.sources().filter_map(|(node, source)| {
        Some((node.name.as_str(), &source.contract.as_deref()?.contract))
    })
}

/// The privacy tags of a field in source syntax. `None` if it is not sensitive.
fn label(field: &Field) -> Option<String> {
    let sensitivity = &field.sensitivity;
    let pii = sensitivity
        .pii
        .as_ref()
        .map(|category| format!("@pii({category})"));
    let access = (!sensitivity.access.is_empty())
        .then(|| format!("@access({})", sensitivity.access.join(", ")));
    let classified = sensitivity.classification.filter(|level| level.is_secret());
    let classified = classified.map(|level| format!("@classification({})", level.as_str()));
    let labels: Vec<String> = [pii, access, classified].into_iter().flatten().collect();
    (!labels.is_empty()).then(|| labels.join(" "))
}

/// The privacy tags of a source column, as the plan has them.
fn label_of(plan: &Pipeline, (contract, field): &SourceField) -> Option<String> {
    source_contracts(plan)
        .filter(|(_, known)| known.name == *contract)
        .find_map(|(_, contract)| label(contract.field(field)?))
}

/// The source columns whose values reach a sink. A count does not reveal values, so it is left out.
fn origins(plan: &Pipeline, sink: &SinkNode) -> SourceFieldsByColumn {
    let lineage = plan
        .lineage
        .iter()
        .find(|lineage| lineage.sink == sink.name);
    let mut origins = SourceFieldsByColumn::new();
    for column in lineage.into_iter().flat_map(|lineage| &lineage.columns) {
        let from = column
            .from
            .iter()
            .filter(|(_, influence)| *influence != Influence::Count)
            .filter_map(|(from, _)| {
                let (_, contract) =
                    source_contracts(plan).find(|(source, _)| *source == from.view)?;
                Some((contract.name.clone(), from.column.clone()))
            });
        origins.insert(column.column.clone(), from.collect());
    }
    origins
}

fn mask<'s>(sink: &'s SinkNode, column: &str) -> Option<&'s Mask> {
    sink.columns
        .iter()
        .find(|known| known.name == column)?
        .mask
        .as_ref()
}

/// Whether the new mask hides less than the old one.
pub(crate) fn is_weaker(old: Option<&Mask>, new: Option<&Mask>) -> bool {
    match (old, new) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(old), Some(new)) => compare_masks(new, old) == Some(Ordering::Less),
    }
}

pub(crate) fn describe_mask(mask: Option<&Mask>) -> String {
    mask.map_or_else(
        || "not masked".to_owned(),
        |mask| format!("masked with `{}`", mask.name()),
    )
}

/// Reports masks that became weaker because the sink switched contracts. Changes within a contract
/// are reported by the contract comparison.
fn weaker_masks(
    cx: &mut FeatureComparison<'_>,
    sink: &str,
    (old, old_range): OldSink<'_>,
    (plan, new, origins): (&Pipeline, &SinkNode, &SourceFieldsByColumn),
    range: TextRange,
) {
    let contract = |sink: &SinkNode| {
        sink.contract
            .as_ref()
            .map(|binding| binding.contract.name.clone())
    };
    if contract(old) == contract(new) {
        return;
    }

    for column in &new.columns {
        let name = &column.name;
        let (before, after) = (mask(old, name), mask(new, name));
        if !old.columns.iter().any(|known| known.name == *name) || !is_weaker(before, after) {
            continue;
        }

        let labels: BTreeSet<String> = origins
            .get(name)
            .into_iter()
            .flatten()
            .filter_map(|origin| label_of(plan, origin))
            .collect();
        if labels.is_empty() {
            continue;
        }

        let labels = labels.into_iter().collect::<Vec<_>>().join(", ");
        let message = format!(
            "`{name}` ({labels}) is {} in the sink `{sink}`, was {}",
            describe_mask(after),
            describe_mask(before)
        );
        cx.report(
            &M001,
            &format!("{sink}.{name}"),
            message,
            Some(old_range),
            Some(range),
        )
        .columns = vec![name.clone()];
    }
}

/// Reports sensitive columns that newly reach a sink.
fn new_origins(
    cx: &mut FeatureComparison<'_>,
    sink: &str,
    old: &SourceFieldsByColumn,
    (plan, node, new): (&Pipeline, &SinkNode, &SourceFieldsByColumn),
    [before, after]: [Option<TextRange>; 2],
) {
    let known: BTreeSet<&SourceField> = old.values().flatten().collect();
    for (column, origins) in new {
        let mask = mask(node, column);
        if mask.is_some_and(Mask::erases_value) {
            continue;
        }

        for origin in origins.iter().filter(|origin| !known.contains(origin)) {
            let Some(label) = label_of(plan, origin) else {
                continue;
            };
            let rule = if mask.is_some() { &M003 } else { &M002 };
            let (contract, field) = origin;
            let message = format!(
                "`{contract}.{field}` ({label}) now reaches `{column}` in the sink `{sink}`, {}",
                describe_mask(mask)
            );
            cx.report(rule, &format!("{sink}.{column}"), message, before, after);
        }
    }
}

/// Reports sensitive columns that newly reach a quarantine sink.
fn quarantine(
    cx: &mut FeatureComparison<'_>,
    old_plan: Option<&Pipeline>,
    new_plan: &Pipeline,
    old_sink: Option<OldSink<'_>>,
    range: TextRange,
) {
    // Quarantined rows contain all columns of all sources.
    let origins = |plan: &Pipeline| -> BTreeSet<SourceField> {
        source_contracts(plan)
            .flat_map(|(_, contract)| {
                contract
                    .fields
                    .iter()
                    .map(|field| (contract.name.clone(), field.name.clone()))
            })
            .collect()
    };
    let sensitive = |origins: Vec<&SourceField>| -> String {
        let labelled = origins.into_iter().filter_map(|origin| {
            Some(format!(
                "`{}.{}` ({})",
                origin.0,
                origin.1,
                label_of(new_plan, origin)?
            ))
        });
        labelled.collect::<Vec<_>>().join(", ")
    };

    let old_sink = old_sink.filter(|(sink, _)| sink.route == RowRoute::Invalid);
    let old_plan = old_plan.filter(|_| old_sink.is_some());
    let before = old_sink.map(|(_, range)| range);

    let old_origins = old_plan.map(origins).unwrap_or_default();
    let new_origins = origins(new_plan);
    let added = sensitive(new_origins.difference(&old_origins).collect());
    if !added.is_empty() {
        let form = if new_plan.raw_quarantine {
            "raw"
        } else {
            "masked"
        };
        cx.report(
            &M004,
            "invalid",
            format!("quarantined rows now contain {added}, {form}"),
            before,
            Some(range),
        );
    }

    let all = sensitive(new_origins.iter().collect());
    if new_plan.raw_quarantine
        && !old_plan.is_some_and(|plan| plan.raw_quarantine)
        && !all.is_empty()
    {
        cx.report(
            &M005,
            "invalid",
            format!("quarantined rows are now raw and contain {all}"),
            before,
            Some(range),
        );
    }
}

/// Whether keyed masks use different keys in the two plans.
pub(crate) fn has_other_key(before: &Pipeline, after: &Pipeline) -> bool {
    before.mask_key.is_some() && after.mask_key.is_some() && before.mask_key != after.mask_key
}

/// Reports each `@release` that is new, or that changed.
fn releases(cx: &mut FeatureComparison<'_>, old: Option<&ScenarioDef>, new: &ScenarioDef) {
    let before = old.map(all_releases).unwrap_or_default();
    for (view, release) in all_releases(new) {
        if before
            .iter()
            .any(|(known, old)| *known == view && old.value == release.value)
        {
            continue;
        }

        let PrivacyRelease {
            field,
            because,
            by,
            until,
        } = &release.value;
        let range = before
            .iter()
            .find(|(_, old)| old.value.field == *field)
            .map(|(_, old)| old.range);
        let end = until.map_or_else(
            || "without an end".to_owned(),
            |until| format!("until {until}"),
        );

        let message = format!(
            "`{view}` releases `{field}` {end}, because \"{because}\"; `{by}` is responsible"
        );
        cx.report(
            &M007,
            &format!("{view}.{field}"),
            message,
            range,
            Some(release.range),
        );
    }
}

/// Reports steps whose computation changed while they still release the same field.
fn released_results(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    for now in new.steps.iter().filter(|step| !step.releases.is_empty()) {
        let Some(before) = old.steps.iter().find(|step| step.view() == now.view()) else {
            continue;
        };
        let known = |release: &&Spanned<PrivacyRelease>| {
            before.releases.iter().any(|old| old.value == release.value)
        };
        if has_same_actions(cx.engine, &before.body, &now.body) {
            continue;
        }

        for release in now.releases.iter().filter(known) {
            let (view, field) = (now.view(), &release.value.field);
            let message = format!("`{view}` computes something else, and still releases `{field}`");
            cx.report(
                &M007,
                &format!("{view}.{field}"),
                message,
                Some(before.range),
                Some(now.range),
            );
        }
    }
}

/// The releases of all sources and steps, with their names.
fn all_releases(scenario: &ScenarioDef) -> Vec<(String, &Spanned<PrivacyRelease>)> {
    let sources = scenario
        .sources
        .iter()
        .map(|source| (source.view(), &source.releases));
    let steps = scenario
        .steps
        .iter()
        .map(|step| (step.view().to_owned(), &step.releases));
    sources
        .chain(steps)
        .flat_map(|(view, releases)| releases.iter().map(move |release| (view.clone(), release)))
        .collect()
}

/// Reports each `@min_group` that was removed or lowered, or that counts a different column.
fn small_groups(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    for step in &old.steps {
        let Some(floor) = &step.min_group else {
            continue;
        };
        let Some(now) = new.steps.iter().find(|now| now.view() == step.view()) else {
            continue;
        };

        let kept = now.min_group.as_ref().is_some_and(|now| {
            now.value.of == floor.value.of && now.value.size >= floor.value.size
        });
        if !kept {
            let MinGroup { size, of } = &floor.value;
            let message = format!(
                "`{}` no longer leaves out all groups with fewer than {size} `{of}`",
                step.view()
            );
            let range = now.min_group.as_ref().map_or(now.range, |now| now.range);
            cx.report(
                &M007,
                &format!("{}.min_group", step.view()),
                message,
                Some(floor.range),
                Some(range),
            );
        }
    }
}

fn herd(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    let name = |scenario: &ScenarioDef| scenario.herd.as_ref().map(|herd| herd.value.clone());
    let (before, after) = (name(old), name(new));
    if before == after {
        return;
    }

    let range = |scenario: &ScenarioDef| {
        Some(
            scenario
                .herd
                .as_ref()
                .map_or(scenario.name.range, |herd| herd.range),
        )
    };

    let has_other_key =
        matches!(cx.plans, [Some(before), Some(after)] if has_other_key(before, after));
    let suffix = if has_other_key {
        "; this changes the key of its masks"
    } else {
        ""
    };
    let message = format!(
        "the herd is now {}, was {}{suffix}",
        code_or_unset(after),
        code_or_unset(before)
    );

    let change = cx.report(&M006, "", message, range(old), range(new));
    if has_other_key {
        change.consumer = CompatibilityVerdict::Breaking;
    }
}
