//! Compares sinks: target, format, contract and row routing.

use super::arguments::{changed_arguments, options};
use super::scenario::{has_both_views, node};
use super::sql::{SqlSchemas, relate};
use super::{FeatureComparison, body, shorten};
use crate::text::{code_or_unset, listed};
use runi_lang::ast::{ScenarioDef, SinkRoute, SinkTag, SourceTag};
use runi_lang::check::normalize_path;
use runi_model::compatibility::CompatibilityVerdict;
use runi_model::compatibility::rules::{
    R001, R002, R003, R004, R005, R006, R007, R008, R009, R010, R011, W017,
};
use runi_model::ir::{DataLocation, Pipeline};
use runi_model::sql::SqlEquivalence;
use std::collections::BTreeMap;
use std::mem::discriminant;

/// Sinks of the old and the new version that match, by index.
pub(super) type MatchedSinks = Vec<(usize, usize)>;

/// Arguments with their own compatibility rules.
const SEPARATE_ARGUMENTS: &[&str] = &[
    "type", "path", "table", "topic", "contract", "name", "mode", "on",
];

/// Arguments that decide which rows the target has after a run.
const ROW_ARGUMENTS: &[&str] = &[
    "allow_empty",
    "allow_late",
    "allow_new_writer",
    "allow_overlap",
    "by",
    "delete",
    "key",
    "per_batch",
    "retract",
];

/// Compares sinks. Returns those that are in both versions.
pub(super) fn compare(
    cx: &mut FeatureComparison<'_>,
    old: &ScenarioDef,
    new: &ScenarioDef,
) -> MatchedSinks {
    let matched = match_sinks(old, new);
    let target_suffix =
        |sink: &SinkTag| target(sink).map_or_else(String::new, |target| format!(" (`{target}`)"));

    for (_, sink) in old
        .sinks
        .iter()
        .enumerate()
        .filter(|(index, _)| !matched.iter().any(|(old, _)| old == index))
    {
        let name = sink.base_name();
        cx.report(
            &R002,
            &name,
            format!("the sink `{name}` was removed{}", target_suffix(sink)),
            Some(sink.range),
            None,
        );
    }

    for (_, sink) in new
        .sinks
        .iter()
        .enumerate()
        .filter(|(index, _)| !matched.iter().any(|(_, new)| new == index))
    {
        let name = sink.base_name();
        cx.report(
            &R001,
            &name,
            format!("the sink `{name}` was added{}", target_suffix(sink)),
            None,
            Some(sink.range),
        );
    }

    for (old_at, new_at) in &matched {
        let (Some(old_sink), Some(new_sink)) = (old.sinks.get(*old_at), new.sinks.get(*new_at))
        else {
            continue;
        };
        delivery(cx, old_sink, new_sink);
        arguments(cx, (old, old_sink), (new, new_sink));
        contract(cx, old_sink, new_sink);
        route(cx, (old, old_sink), (new, new_sink));
    }

    switch(cx, old, new, &matched);
    matched
}

/// A sink of a switch. Each row of a step goes to the first sink whose condition it matches, or
/// else to the one with `otherwise`.
struct SwitchCase<'s> {
    sink: &'s SinkTag,
    /// The index of the sink in the other version.
    other: Option<usize>,
}

/// The conditional sinks of one version in evaluation order, with `otherwise` last.
fn cases<'s>(
    scenario: &'s ScenarioDef,
    other: impl Fn(usize) -> Option<usize>,
) -> Vec<SwitchCase<'s>> {
    let sinks = scenario
        .sinks
        .iter()
        .enumerate()
        .map(|(at, sink)| SwitchCase {
            sink,
            other: other(at),
        });
    let (mut cases, others): (Vec<SwitchCase<'_>>, Vec<SwitchCase<'_>>) = sinks
        .filter(|case| matches!(case.sink.route, SinkRoute::When(_) | SinkRoute::Otherwise))
        .partition(|case| case.sink.route != SinkRoute::Otherwise);
    cases.extend(others);
    cases
}

/// Reports added, removed or reordered sinks that change which rows other sinks receive.
fn switch(
    cx: &mut FeatureComparison<'_>,
    old: &ScenarioDef,
    new: &ScenarioDef,
    matched: &MatchedSinks,
) {
    let old_cases = cases(old, |at| {
        matched
            .iter()
            .find(|(old_at, _)| *old_at == at)
            .map(|(_, new_at)| *new_at)
    });
    let new_cases = cases(new, |at| {
        matched
            .iter()
            .find(|(_, new_at)| *new_at == at)
            .map(|(old_at, _)| *old_at)
    });

    for (at, case) in old_cases
        .iter()
        .enumerate()
        .filter(|(_, case)| case.other.is_none())
    {
        let name = case.sink.base_name();
        let later_sinks = later_cases(&old_cases, at);
        if let SinkRoute::When(sql) = &case.sink.route
            && !later_sinks.is_empty()
        {
            let message = format!(
                "rows where `{}` now go to {}, because the sink `{name}` was removed",
                shorten(&sql.text),
                listed(later_sinks)
            );
            cx.report(&R005, &name, message, Some(case.sink.range), None);
        }
    }

    for (at, case) in new_cases.iter().enumerate() {
        let name = case.sink.base_name();
        let (SinkRoute::When(sql), later_sinks) = (&case.sink.route, later_cases(&new_cases, at))
        else {
            continue;
        };
        let Some(old_sink) = case.other.and_then(|at| old.sinks.get(at)) else {
            if !later_sinks.is_empty() {
                let message = format!(
                    "the new sink `{name}` takes the rows where `{}` from {}",
                    shorten(&sql.text),
                    listed(later_sinks)
                );
                cx.report(&R005, &name, message, None, Some(case.sink.range));
            }
            continue;
        };

        // Whether `other` was evaluated before this sink in the old version.
        let was_evaluated_earlier = |other: &SwitchCase<'_>| {
            let old_at = |wanted: &SinkTag| {
                old_cases
                    .iter()
                    .position(|case| std::ptr::eq(case.sink, wanted))
            };
            let other = other
                .other
                .and_then(|at| old.sinks.get(at))
                .and_then(old_at);
            matches!((old_at(old_sink), other), (Some(this), Some(other)) if other < this)
        };
        let is_overtaken = |other: &&SwitchCase<'_>| {
            other.sink.after == case.sink.after && was_evaluated_earlier(other)
        };
        if let Some(other) = new_cases.iter().skip(at + 1).find(is_overtaken) {
            let other = other.sink.base_name();
            let message = format!(
                "the condition of the sink `{name}` is now evaluated before that of `{other}`, \
                 previously after it"
            );
            cx.report(
                &R005,
                &name,
                message,
                Some(old_sink.range),
                Some(case.sink.range),
            );
        }
    }
}

/// The names of the sinks in both versions that receive the rows not matched by the case at this
/// index.
fn later_cases(cases: &[SwitchCase<'_>], at: usize) -> Vec<String> {
    let after = cases.get(at).map(|case| case.sink.after);
    let later = cases
        .iter()
        .skip(at + 1)
        .filter(|case| case.other.is_some() && Some(case.sink.after) == after);
    later.map(|case| case.sink.base_name()).collect()
}

/// The normalized path of a sink, and its table or its topic.
fn target(sink: &SinkTag) -> Option<String> {
    let name = sink
        .args
        .text("table")
        .or_else(|| sink.args.text("topic"))
        .map(str::to_owned);
    sink.args
        .text("path")
        .map(normalize_path)
        .into_iter()
        .chain(name)
        .reduce(|path, name| format!("{path}/{name}"))
}

/// The old and new locations of a sink in the compiled plans.
fn locations(cx: &FeatureComparison<'_>, [old, new]: [&SinkTag; 2]) -> Option<[DataLocation; 2]> {
    let location = |plan: Option<&Pipeline>, sink: &SinkTag| {
        let node = plan?
            .sinks
            .iter()
            .find(|node| node.origin.offset == u32::from(sink.range.start()))?;
        Some(node.location.clone())
    };
    let [old_plan, new_plan] = cx.plans;
    Some([location(old_plan, old)?, location(new_plan, new)?])
}

/// The old and new targets of a sink. They come from the plans if the tags do not show them: for a
/// default location, and if a changed connection moves the sink.
fn targets(cx: &FeatureComparison<'_>, [old, new]: [&SinkTag; 2]) -> [Option<String>; 2] {
    let is_default = old.has_default_location() || new.has_default_location();
    let has_other_connection = old.args.text("connection") != new.args.text("connection");
    match locations(cx, [old, new]) {
        Some([before, after])
            if is_default || has_other_connection && before.path != after.path =>
        {
            [Some(before.path), Some(after.path)]
        }
        _ => [target(old), target(new)],
    }
}

/// The old and new formats of a sink.
fn formats(cx: &FeatureComparison<'_>, sinks: [&SinkTag; 2]) -> [String; 2] {
    let is_default = sinks.iter().any(|sink| sink.args.named("type").is_none());
    if let Some(locations) = locations(cx, sinks).filter(|_| is_default) {
        return locations.map(|location| location.format.name().to_owned());
    }

    sinks.map(|sink| match sink.args.text("type").unwrap_or_default() {
        "kafka" => format!("kafka, {}", sink.args.text("format").unwrap_or("json")),
        other => other.to_owned(),
    })
}

type SinkComparison<'a> = &'a dyn Fn(&SinkTag, &SinkTag) -> bool;

/// Matches sinks by target and name, then by target, then by name. A sink that is named after its
/// target changes both when it moves, so it is matched by its rows.
fn match_sinks(old: &ScenarioDef, new: &ScenarioDef) -> MatchedSinks {
    let same_target = |a: &SinkTag, b: &SinkTag| target(a) == target(b);
    let same_name = |a: &SinkTag, b: &SinkTag| a.base_name() == b.base_name();
    let is_named_by_target =
        |sink: &SinkTag| sink.args.text("name").is_none() && sink.args.text("contract").is_none();
    let rules: [SinkComparison<'_>; 4] = [
        &|a, b| same_target(a, b) && same_name(a, b),
        &|a, b| same_target(a, b) && target(a).is_some(),
        &|a, b| {
            same_name(a, b) && (a.route == SinkRoute::Invalid) == (b.route == SinkRoute::Invalid)
        },
        &|a, b| {
            is_named_by_target(a)
                && is_named_by_target(b)
                && a.after == b.after
                && discriminant(&a.route) == discriminant(&b.route)
        },
    ];

    let mut matched = MatchedSinks::new();
    for is_same in rules {
        for (old_at, old_sink) in old.sinks.iter().enumerate() {
            if matched.iter().any(|(known, _)| *known == old_at) {
                continue;
            }
            let is_free = |at: usize| !matched.iter().any(|(_, known)| *known == at);
            let found = new
                .sinks
                .iter()
                .enumerate()
                .position(|(at, sink)| is_free(at) && is_same(old_sink, sink));
            matched.extend(found.map(|new_at| (old_at, new_at)));
        }
    }

    matched.sort_unstable();
    matched
}

/// Compares where and how two sinks write.
fn delivery(cx: &mut FeatureComparison<'_>, old: &SinkTag, new: &SinkTag) {
    let (name, old_name) = (new.base_name(), old.base_name());
    let [old_target, new_target] = targets(cx, [old, new]);
    let [old_format, new_format] = formats(cx, [old, new]);
    let mut report = |rule, message| {
        cx.report(rule, &name, message, Some(old.range), Some(new.range));
    };

    // Without `name=`, the contract names the sink, so the name may change with the contract.
    let is_named =
        |sink: &SinkTag| sink.args.text("name").is_some() || sink.args.text("contract").is_none();
    if old_target != new_target {
        let describe_target = |target: &Option<String>| {
            target.as_ref().map_or_else(
                || "an unknown target".to_owned(),
                |target| format!("`{target}`"),
            )
        };
        report(
            &R003,
            format!(
                "the sink `{name}` now writes to {} instead of {}",
                describe_target(&new_target),
                describe_target(&old_target)
            ),
        );
    } else if old_name != name && (is_named(old) || is_named(new)) {
        report(
            &R010,
            format!("the sink `{old_name}` was renamed to `{name}`"),
        );
    }

    if old_format != new_format {
        report(
            &R004,
            format!("the format of the sink `{name}` is now `{new_format}`, was `{old_format}`"),
        );
    }

    let mode = |sink: &SinkTag| sink.args.text("mode").unwrap_or("overwrite").to_owned();
    match (&*mode(old), &*mode(new)) {
        (before, now) if before == now => {}
        ("overwrite", "append") => report(
            &R007,
            format!("the sink `{name}` now appends to its target instead of replacing it"),
        ),
        ("append", "overwrite") => report(
            &R007,
            format!("the sink `{name}` now replaces its target instead of appending to it"),
        ),
        (before, now) => report(
            &R007,
            format!("the mode of the sink `{name}` is now `{now}`, was `{before}`"),
        ),
    }
}

/// Compares the arguments that have no rule of their own.
fn arguments(
    cx: &mut FeatureComparison<'_>,
    (old_scenario, old): (&ScenarioDef, &SinkTag),
    (new_scenario, new): (&ScenarioDef, &SinkTag),
) {
    let mut old_options = options(&old.args, SEPARATE_ARGUMENTS);
    let mut new_options = options(&new.args, SEPARATE_ARGUMENTS);
    if let (Some(before), Some(after)) = (old_options.get("delete"), new_options.get_mut("delete"))
        && relate(
            cx.engine,
            before,
            after,
            &input_columns(cx, (old_scenario, old), (new_scenario, new)),
        ) == SqlEquivalence::Same
    {
        after.clone_from(before);
    }

    // The key of a dataset is compared with its contract. A topic has another kind of `key=`.
    let is_same_dataset = locations(cx, [old, new])
        .is_some_and(|[before, after]| before.path == after.path && !after.format.is_log());
    if is_same_dataset {
        old_options.remove("key");
        new_options.remove("key");
    }

    let split = |options: BTreeMap<String, String>| -> (BTreeMap<_, _>, BTreeMap<_, _>) {
        options
            .into_iter()
            .partition(|(name, _)| ROW_ARGUMENTS.contains(&name.as_str()))
    };
    let ((old_rows, old_others), (new_rows, new_others)) = (split(old_options), split(new_options));

    let name = new.base_name();
    if old_rows != new_rows {
        let message = changes_other_rows(&name, &changed_arguments(&old_rows, &new_rows));
        cx.report(&R011, &name, message, Some(old.range), Some(new.range));
    }
    if old_others != new_others {
        let what = changed_arguments(&old_others, &new_others);
        let message = format!("the options of the sink `{name}` changed: {what}");
        cx.report(&R008, &name, message, Some(old.range), Some(new.range));
    }
}

/// The message of `R011`.
pub(crate) fn changes_other_rows(sink: &str, what: &str) -> String {
    format!("the sink `{sink}` now changes other rows: {what}")
}

fn contract(cx: &mut FeatureComparison<'_>, old: &SinkTag, new: &SinkTag) {
    let before = old.args.text("contract");
    let after = new.args.text("contract");
    if before == after {
        return;
    }
    let name = new.base_name();
    let message = format!(
        "the contract of the sink `{name}` is now {}, was {}",
        code_or_unset(after),
        code_or_unset(before)
    );
    let change = cx.report(&R006, &name, message, Some(old.range), Some(new.range));
    if before.is_none() {
        change.consumer = CompatibilityVerdict::Review;
    }
}

/// The step or source that feeds a sink.
fn input_view(scenario: &ScenarioDef, sink: &SinkTag) -> Option<String> {
    match sink.after {
        0 => scenario.sources.get(sink.source).map(SourceTag::view),
        after => scenario
            .steps
            .get(after - 1)
            .map(|step| step.view().to_owned()),
    }
}

/// The columns that the conditions of a sink can use.
fn input_columns(
    cx: &FeatureComparison<'_>,
    (old, old_sink): (&ScenarioDef, &SinkTag),
    (new, new_sink): (&ScenarioDef, &SinkTag),
) -> SqlSchemas {
    let schema = |plan, view: Option<String>| node(plan, &view?).map(|node| node.schema.clone());
    let before = schema(cx.plans[0], input_view(old, old_sink));
    let after = schema(cx.plans[1], input_view(new, new_sink));
    SqlSchemas {
        before,
        after,
        ..SqlSchemas::default()
    }
}

/// Compares the row routing of two sinks.
fn route(
    cx: &mut FeatureComparison<'_>,
    (old, old_sink): (&ScenarioDef, &SinkTag),
    (new, new_sink): (&ScenarioDef, &SinkTag),
) {
    let name = new_sink.base_name();
    let before = Some(old_sink.range);
    let after = Some(new_sink.range);
    let is_last = |scenario: &ScenarioDef, sink: &SinkTag| {
        sink.after > 0 && sink.after == scenario.steps.len()
    };
    let (old_view, new_view) = (input_view(old, old_sink), input_view(new, new_sink));

    if let (Some(from), Some(to)) = (&old_view, &new_view)
        && old_sink.route != SinkRoute::Invalid
        && !(is_last(old, old_sink) && is_last(new, new_sink))
        && cx.new_name(from) != *to
        && has_both_views(cx, [old, new], from, to)
    {
        cx.report(
            &R009,
            &name,
            format!("the sink `{name}` now writes the rows of `{to}` instead of `{from}`"),
            before,
            after,
        );
    }

    let relation = match (&old_sink.route, &new_sink.route) {
        (SinkRoute::When(before), SinkRoute::When(after)) => relate(
            cx.engine,
            &before.text,
            &after.text,
            &input_columns(cx, (old, old_sink), (new, new_sink)),
        ),
        (old, new) if old == new => SqlEquivalence::Same,
        (SinkRoute::All, SinkRoute::When(_)) => SqlEquivalence::Tighter,
        (SinkRoute::When(_), SinkRoute::All) => SqlEquivalence::Looser,
        _ => SqlEquivalence::Different,
    };

    let rows = |route: &SinkRoute| match route {
        SinkRoute::All => "all rows".to_owned(),
        SinkRoute::When(sql) => format!("rows where `{}`", shorten(&sql.text)),
        SinkRoute::Otherwise => "all other rows".to_owned(),
        SinkRoute::Invalid => "quarantined rows".to_owned(),
    };
    let (rule, message) = match relation {
        SqlEquivalence::Same => return,
        SqlEquivalence::Reordered => (
            &W017,
            format!("the condition of the sink `{name}` is now evaluated in another order"),
        ),
        _ => {
            let (old_rows, new_rows) = (rows(&old_sink.route), rows(&new_sink.route));
            let suffix = body::row_count_change(relation);
            (
                &R005,
                format!("the sink `{name}` now gets {new_rows}, previously {old_rows}{suffix}"),
            )
        }
    };

    cx.report(rule, &name, message, before, after);
}
