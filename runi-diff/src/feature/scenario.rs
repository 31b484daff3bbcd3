//! Compares the sources, steps and windows of a scenario, and calls the sibling modules for the
//! rest.

use super::arguments::{changed_arguments, named_arguments, options};
use super::body::{self, BodyContext, CHECKS, TitledCondition};
use super::matching::{are_pairwise_same, source_of, take_first};
use super::sql::{SqlSchemas, ViewSchemas};
use super::{FeatureComparison, is_same_zone, privacy, sinks, verification};
use crate::text::code_or_unset;
use runi_lang::ast::{ScenarioDef, SourceTag, Spanned, StepAction, StepBody, StepUse, WindowTag};
use runi_model::compatibility::CompatibilityRule;
use runi_model::compatibility::rules::{
    V026, V027, V028, W003, W004, W005, W009, W010, W011, W012, W013, W014, W015, W016, W018, W019,
    W020, W021,
};
use runi_model::ir::{NodeKind, Pipeline, PipelineNode, ResourceRequest, RunPriority};
use runi_model::scalar::Duration;
use runi_model::schema::Schema;
use runi_model::sql::{SqlEngine, same_syntax};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn compare(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    let first_change = cx.changes.len();
    grouping(cx, old, new);
    super::accepts(cx, &old.accepted, &new.accepted);

    sources(cx, old, new);
    window(cx, old.window.as_ref(), new.window.as_ref());
    interval(cx, old, new);
    setting(
        cx,
        &W020,
        "schedule",
        [&old.schedule, &new.schedule],
        ToString::to_string,
    );
    run_limits(cx, old, new);

    steps(cx, old, new);
    warn_about_lost_state(cx, first_change);
    checks(cx, old, new);

    let matched = sinks::compare(cx, old, new);
    verification::compare(cx, old, new);
    privacy::compare(cx, Some((old, &matched)), new);
}

fn interval(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    setting(
        cx,
        &W014,
        "interval",
        [&old.interval, &new.interval],
        |unit| unit.as_str().to_owned(),
    );

    let zones = [&old.interval_zone, &new.interval_zone];
    let [old_zone, new_zone] = zones.map(|zone| zone.as_ref().map(|zone| zone.value));
    if !is_same_zone(old_zone, new_zone) {
        let what = "time zone of the interval";
        setting(cx, &W014, what, zones, ToString::to_string);
    }

    if let (Some(before), Some(after)) = (&old.interval, &new.interval)
        && old.lookback != new.lookback
    {
        let message = format!(
            "the lookback of the interval is now `{}`, was `{}`",
            new.lookback, old.lookback
        );
        cx.report(&W014, "", message, Some(before.range), Some(after.range));
    }
}

fn run_limits(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    setting(
        cx,
        &W021,
        "retry policy",
        [&old.retry, &new.retry],
        |retry| format!("times={}, backoff={}", retry.times, retry.backoff),
    );
    setting(
        cx,
        &W021,
        "timeout",
        [&old.timeout, &new.timeout],
        ToString::to_string,
    );
    setting(
        cx,
        &W021,
        "resource request",
        [&old.resources, &new.resources],
        describe_resources,
    );
}

fn describe_resources(request: &ResourceRequest) -> String {
    let ResourceRequest {
        cpu_milli,
        memory,
        priority,
        executors,
    } = request;
    let priority = RunPriority::ALL
        .into_iter()
        .find(|(_, known)| known == priority && *known != RunPriority::Normal);

    let arguments = [
        cpu_milli.map(|milli| format!("cpu={}", milli as f64 / 1_000.0)),
        memory.map(|bytes| format!("memory={}MiB", bytes as f64 / 1_048_576.0)),
        priority.map(|(name, _)| format!("priority={name}")),
        executors.map(|count| format!("executors={count}")),
    ];
    let arguments: Vec<String> = arguments.into_iter().flatten().collect();
    arguments.join(", ")
}

fn grouping(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    let (before, after) = (Some(old.name.range), Some(new.name.range));
    let value = |word: &Option<Spanned<String>>| word.as_ref().map(|word| word.value.clone());
    for (what, old, new) in [
        ("layer", &old.module.layer, &new.module.layer),
        ("domain", &old.module.domain, &new.module.domain),
    ] {
        let (old, new) = (value(old), value(new));
        if old != new {
            cx.report(
                &W019,
                "",
                format!(
                    "the {what} is now {}, was {}",
                    code_or_unset(new),
                    code_or_unset(old)
                ),
                before,
                after,
            );
        }
    }

    let labels = |scenario: &ScenarioDef| -> BTreeSet<String> {
        scenario
            .labels
            .iter()
            .map(|label| label.value.clone())
            .collect()
    };
    let (old, new) = (labels(old), labels(new));
    let removed = old.difference(&new).map(|label| (label, "removed"));
    for (label, verb) in removed.chain(new.difference(&old).map(|label| (label, "added"))) {
        cx.report(
            &W019,
            "",
            format!("the tag `@{}` was {verb}", label.trim_start_matches('@')),
            before,
            after,
        );
    }
}

fn sources(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    let mut added: Vec<&SourceTag> = new.sources.iter().collect();
    let mut unmatched = Vec::new();
    let mut pairs = Vec::new();
    for source in &old.sources {
        match take_first(&mut added, |other| other.view() == source.view()) {
            Some(other) => pairs.push((source, other)),
            None => unmatched.push(source),
        }
    }

    for source in unmatched {
        // A source with another name that reads the same data was renamed.
        let data = |source: &SourceTag| {
            let arguments = ["path", "table", "topic", "contract"]
                .map(|name| source.args.text(name).map(str::to_owned));
            (dataset(source), arguments)
        };
        let name = source.view();
        let range = Some(source.range);
        match take_first(&mut added, |other| data(other) == data(source)) {
            Some(renamed) => {
                let new_name = renamed.view();
                cx.report(
                    &W018,
                    &new_name,
                    format!("the source `{name}` was renamed to `{new_name}`"),
                    range,
                    Some(renamed.range),
                );
                cx.renamed.insert(name, new_name);
                pairs.push((source, renamed));
            }
            None => {
                cx.report(
                    &W012,
                    &name,
                    format!("the source `{name}` was removed"),
                    range,
                    None,
                );
            }
        }
    }

    for source in added {
        let name = source.view();
        cx.report(
            &W011,
            &name,
            format!("the source `{name}` was added"),
            None,
            Some(source.range),
        );
    }

    for (old, new) in pairs {
        source(cx, old, new);
    }
}

fn source(cx: &mut FeatureComparison<'_>, old: &SourceTag, new: &SourceTag) {
    let name = new.view();
    let (before, after) = (Some(old.range), Some(new.range));

    // A name and a path can refer to the same dataset, which only the plans show.
    let old_node = node(cx.plans[0], &old.view()).and_then(source_of);
    let nodes = old_node
        .zip(node(cx.plans[1], &name).and_then(source_of))
        .filter(|_| dataset(old) != dataset(new));
    let has_same_location = nodes.is_some_and(|(old, new)| old.location == new.location);
    let has_same_contract = nodes.is_some_and(|(old, new)| old.contract == new.contract);

    let [old_options, new_options] = [old, new].map(|source| {
        let mut options = options(&source.args, &["contract"]);
        options.extend(dataset(source).map(|name| ("dataset".to_owned(), name)));
        if has_same_location {
            let of_reader = ["since", "lookback", "copies", "stream", "pushdown"];
            options.retain(|name, _| of_reader.contains(&name.as_str()));
        }
        options
    });
    if old_options != new_options {
        let message = format!(
            "the source `{name}` changed: {}",
            changed_arguments(&old_options, &new_options)
        );
        cx.report(&W010, &name, message, before, after);
    }

    let old_contract = old.args.text("contract");
    let new_contract = new.args.text("contract");
    if old_contract != new_contract && !has_same_contract {
        let (is, was) = (code_or_unset(new_contract), code_or_unset(old_contract));
        cx.report(
            &W013,
            &name,
            format!("the contract of the source `{name}` is now {is}, was {was}"),
            before,
            after,
        );
    }
}

/// The dataset that a source reads by name.
fn dataset(source: &SourceTag) -> Option<String> {
    Some(source.dataset.as_ref()?.value.clone())
}

fn window(cx: &mut FeatureComparison<'_>, old: Option<&WindowTag>, new: Option<&WindowTag>) {
    let arguments = |window: &WindowTag| {
        // A new argument must be added here.
        let WindowTag {
            length,
            every,
            session,
            on,
            by,
            watermark,
            idle,
            late,
            lateness,
            zone,
            range: _,
        } = window;
        let time = |name: &str, time: &Option<Duration>| {
            time.map(|time| (name.to_owned(), time.to_string()))
        };
        let word = |name: &str, word: &Option<Spanned<String>>| {
            word.as_ref()
                .map(|word| (name.to_owned(), word.value.clone()))
        };
        // The order of the columns has no effect.
        let by: BTreeSet<&str> = by.iter().map(|column| column.value.as_str()).collect();
        let by = by.into_iter().collect::<Vec<_>>().join(", ");

        let parts = [
            time("length", length),
            time("every", every),
            time("session", session),
            word("on", on),
            Some(("by".to_owned(), by)).filter(|(_, by)| !by.is_empty()),
            time("watermark", watermark),
            time("idle", idle),
            word("late", late),
            time("lateness", lateness),
            zone.as_ref()
                .map(|zone| ("zone".to_owned(), zone.value.to_string())),
        ];
        parts.into_iter().flatten().collect::<BTreeMap<_, _>>()
    };

    let message = match (old.map(arguments), new.map(arguments)) {
        (Some(old), Some(new)) if old != new => {
            format!("the window changed: {}", changed_arguments(&old, &new))
        }
        (Some(_), None) => "the window was removed".to_owned(),
        (None, Some(new)) => format!(
            "a window was added: {}",
            changed_arguments(&BTreeMap::new(), &new)
        ),
        _ => return,
    };

    cx.report(
        &W014,
        "",
        message,
        old.map(|window| window.range),
        new.map(|window| window.range),
    );
}

/// Appends a warning to the change that invalidates a stream's checkpointed state. This scenario's
/// changes start at index `first`.
fn warn_about_lost_state(cx: &mut FeatureComparison<'_>, first: usize) {
    let [Some(old), Some(new)] = cx.plans else {
        return;
    };
    let Some(stream) = &old.stream else { return };

    let locations = |plan: &Pipeline| -> BTreeSet<String> {
        let is_unbounded = |node: &PipelineNode| {
            plan.stream
                .iter()
                .flat_map(|stream| &stream.sources)
                .any(|source| source.name == node.name)
        };
        plan.sources()
            .filter(|(node, _)| is_unbounded(node))
            .map(|(_, source)| source.location.path.clone())
            .collect()
    };

    let causes = match &new.stream {
        Some(now) if locations(new).is_subset(&locations(old)) && now.shape() == stream.shape() => {
            return;
        }
        Some(_) if locations(new).is_subset(&locations(old)) => [W014.id, W009.id],
        _ => [W010.id, W011.id],
    };

    let changes = cx.changes.get_mut(first..).unwrap_or_default();
    let cause = causes
        .iter()
        .find_map(|id| changes.iter().position(|change| change.rule.id == *id));
    if let Some(change) = cause.and_then(|at| changes.get_mut(at)) {
        change.message.push_str(
            "; if the stream has written rows, it stops with E1802 until it gets `--accept-gaps`",
        );
    }
}

/// Compares an optional setting by its text.
fn setting<T>(
    cx: &mut FeatureComparison<'_>,
    rule: &'static CompatibilityRule,
    what: &str,
    values: [&Option<Spanned<T>>; 2],
    text: fn(&T) -> String,
) {
    let [old, new] = values.map(|value| value.as_ref().map(|value| text(&value.value)));
    if old != new {
        let [before, after] = values.map(|value| value.as_ref().map(|value| value.range));
        cx.report(
            rule,
            "",
            format!(
                "the {what} is now {}, was {}",
                code_or_unset(new),
                code_or_unset(old)
            ),
            before,
            after,
        );
    }
}

/// The view that the step at this index reads as `input`.
fn input_of(scenario: &ScenarioDef, at: usize) -> Option<String> {
    if let Some(from) = scenario.steps.get(at).and_then(|step| step.from.as_ref()) {
        return Some(from.value.clone());
    }
    match at
        .checked_sub(1)
        .and_then(|above| scenario.steps.get(above))
    {
        Some(step) => Some(step.view().to_owned()),
        None => scenario.sources.first().map(SourceTag::view),
    }
}

/// Whether `old_view` and `new_view` each exist in both versions.
pub(super) fn has_both_views(
    cx: &FeatureComparison<'_>,
    [old, new]: [&ScenarioDef; 2],
    old_view: &str,
    new_view: &str,
) -> bool {
    let views = |scenario: &ScenarioDef| -> BTreeSet<String> {
        scenario
            .sources
            .iter()
            .map(SourceTag::view)
            .chain(scenario.steps.iter().map(|step| step.view().to_owned()))
            .collect()
    };
    views(new).contains(&cx.new_name(old_view))
        && views(old).iter().any(|view| cx.new_name(view) == new_view)
}

/// A step and its index in the scenario.
type IndexedStep<'s> = (usize, &'s StepUse);

/// The old and the new version of a step.
type StepPair<'s> = (IndexedStep<'s>, IndexedStep<'s>);

fn steps(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    let mut added: Vec<IndexedStep<'_>> = new.steps.iter().enumerate().collect();
    let mut removed: Vec<IndexedStep<'_>> = Vec::new();
    let mut pairs: Vec<StepPair<'_>> = Vec::new();
    for (at, step) in old.steps.iter().enumerate() {
        match take_first(&mut added, |(_, other)| other.view() == step.view()) {
            Some(other) => pairs.push(((at, step), other)),
            None => removed.push((at, step)),
        }
    }

    // A removed and an added step with the same body are one renamed step.
    removed.retain(|(at, step)| {
        let Some((new_at, renamed)) = take_first(&mut added, |(_, other)| {
            differs_only_in_name(cx.engine, step, other)
        }) else {
            return true;
        };
        report_rename(cx, step, renamed);
        cx.renamed
            .insert(step.view().to_owned(), renamed.view().to_owned());
        pairs.push(((*at, *step), (new_at, renamed)));
        false
    });

    // A step at the same position with the same kinds of actions and columns was both renamed and
    // changed.
    let mut changed = Vec::new();
    removed.retain(|old_step| {
        let Some(new_step) = take_first(&mut added, |other| {
            is_changed_version(cx, &pairs, *old_step, *other)
        }) else {
            return true;
        };
        cx.renamed
            .insert(old_step.1.view().to_owned(), new_step.1.view().to_owned());
        changed.push(new_step.1.view());
        pairs.push((*old_step, new_step));
        false
    });

    for (_, step) in removed {
        let name = step.view();
        cx.report(
            &W004,
            name,
            format!("the step `{name}` was removed"),
            Some(step.range),
            None,
        );
    }

    for (_, step) in added {
        let name = step.view();
        cx.report(
            &W003,
            name,
            format!("the step `{name}` was added"),
            None,
            Some(step.range),
        );
    }

    pairs.sort_unstable_by_key(|((at, _), _)| *at);
    order(cx, old, new, &pairs);
    for (old_step, new_step) in pairs {
        let first_change = cx.changes.len();
        input(cx, (old, old_step), (new, new_step));
        step(cx, old_step.1, new_step.1);
        let (old_name, new_name) = (old_step.1.view(), new_step.1.view());
        if changed.contains(&new_name) {
            match cx.changes.get_mut(first_change) {
                Some(change) => change
                    .message
                    .push_str(&format!("; the step was called `{old_name}`")),
                None => report_rename(cx, old_step.1, new_step.1),
            }
        }
    }
}

fn report_rename(cx: &mut FeatureComparison<'_>, old: &StepUse, new: &StepUse) {
    let message = format!("the step `{}` was renamed to `{}`", old.view(), new.view());
    cx.report(&W018, new.view(), message, Some(old.range), Some(new.range));
}

/// Whether a step with a different name and body replaces an old one: it has the same neighbors and
/// the same kinds of actions, and one step's columns include the other's.
fn is_changed_version(
    cx: &FeatureComparison<'_>,
    pairs: &[StepPair<'_>],
    (old_at, old): IndexedStep<'_>,
    (new_at, new): IndexedStep<'_>,
) -> bool {
    let kinds = |step: &StepUse| {
        step.body
            .actions
            .iter()
            .map(|block| std::mem::discriminant(&block.action))
            .collect::<Vec<_>>()
    };

    let columns = |plan: Option<&Pipeline>, step: &StepUse| -> Option<BTreeSet<String>> {
        Some(
            node(plan, step.view())?
                .schema
                .names()
                .map(str::to_owned)
                .collect(),
        )
    };

    let has_same_location = pairs
        .iter()
        .all(|((old, _), (new, _))| (*old < old_at) == (*new < new_at));
    let (before, after) = (columns(cx.plans[0], old), columns(cx.plans[1], new));
    has_same_location
        && !old.body.is_empty()
        && kinds(old) == kinds(new)
        && before
            .zip(after)
            .is_some_and(|(before, after)| before.is_subset(&after) || after.is_subset(&before))
}

fn differs_only_in_name(engine: &dyn SqlEngine, old: &StepUse, new: &StepUse) -> bool {
    let is_same_body = |old: &StepBody, new: &StepBody| {
        let mut conditions = [(&old.when, &new.when), (&old.then, &new.then)].into_iter();
        body::has_same_actions(engine, old, new)
            && conditions.all(|(old, new)| {
                are_pairwise_same(old, new, |old, new| {
                    same_syntax(engine, &old.sql.text, &new.sql.text)
                })
            })
    };

    match (old.body.is_empty(), new.body.is_empty()) {
        (true, true) => {
            old.name.value == new.name.value && use_arguments(old) == use_arguments(new)
        }
        (false, false) => is_same_body(&old.body, &new.body),
        _ => false,
    }
}

/// Reports steps that moved.
fn order(
    cx: &mut FeatureComparison<'_>,
    old: &ScenarioDef,
    new: &ScenarioDef,
    pairs: &[StepPair<'_>],
) {
    // Finds the longest subsequence of steps in unchanged order. All others moved. Each chain is
    // the longest one that ends at its pair.
    let mut chains: Vec<Vec<usize>> = Vec::new();
    for (index, (_, (new_at, _))) in pairs.iter().enumerate() {
        let before = chains
            .iter()
            .zip(pairs)
            .filter(|(_, (_, (other, _)))| other < new_at)
            .map(|(chain, _)| chain);
        let mut chain = before
            .max_by_key(|chain| chain.len())
            .cloned()
            .unwrap_or_default();
        chain.push(index);
        chains.push(chain);
    }

    let unmoved = chains.into_iter().max_by_key(Vec::len).unwrap_or_default();
    let location = |scenario: &ScenarioDef, at: usize| {
        input_of(scenario, at).map_or_else(|| "first".to_owned(), |view| format!("after `{view}`"))
    };

    for (_, ((old_at, old_step), (new_at, new_step))) in pairs
        .iter()
        .enumerate()
        .filter(|(index, _)| !unmoved.contains(index))
    {
        let name = new_step.view();
        let message = format!(
            "the step `{name}` now comes {}, previously {}",
            location(new, *new_at),
            location(old, *old_at)
        );
        cx.report(
            &W005,
            name,
            message,
            Some(old_step.range),
            Some(new_step.range),
        );
    }
}

/// Reports a changed input of a step, unless it follows from steps that were added, removed or
/// moved.
fn input(
    cx: &mut FeatureComparison<'_>,
    (old, old_step): (&ScenarioDef, IndexedStep<'_>),
    (new, new_step): (&ScenarioDef, IndexedStep<'_>),
) {
    let (Some(old_view), Some(new_view)) = (input_of(old, old_step.0), input_of(new, new_step.0))
    else {
        return;
    };

    let is_source = |scenario: &ScenarioDef, view: &str| {
        scenario.sources.iter().any(|source| source.view() == view)
    };
    let (old_step, new_step) = (old_step.1, new_step.1);
    let is_explicit = old_step.from.is_some()
        || new_step.from.is_some()
        || (is_source(old, &old_view)
            && is_source(new, &new_view)
            && has_both_views(cx, [old, new], &old_view, &new_view));
    if cx.new_name(&old_view) == new_view
        || !is_explicit
        || (ignores_input(old_step) && ignores_input(new_step))
    {
        return;
    }

    let name = new_step.view();
    let message = format!("the step `{name}` now reads `{new_view}` instead of `{old_view}`");
    cx.report(
        &W015,
        name,
        message,
        Some(old_step.range),
        Some(new_step.range),
    );
}

/// Whether a step is a `select` that does not read `input`.
fn ignores_input(step: &StepUse) -> bool {
    step.body.actions.iter().any(|block| match &block.action {
        StepAction::Query(sql) => !super::sql::has_name(&sql.text, "input"),
        _ => false,
    })
}

/// The arguments, version and domain with which a reusable step is used.
fn use_arguments(step: &StepUse) -> BTreeMap<String, String> {
    let mut arguments = named_arguments(&step.args);
    arguments.extend(
        step.version
            .as_ref()
            .map(|version| ("version".to_owned(), version.value.to_string())),
    );
    arguments.extend(
        step.domain
            .as_ref()
            .map(|domain| ("domain".to_owned(), domain.value.clone())),
    );
    arguments
}

fn step(cx: &mut FeatureComparison<'_>, old: &StepUse, new: &StepUse) {
    let name = new.view();
    let (old_definition, new_definition) = (&old.name.value, &new.name.value);
    let message = match (old.body.is_empty(), new.body.is_empty()) {
        (true, true) if old_definition != new_definition => Some(format!(
            "the step `{name}` now uses `{new_definition}` instead of `{old_definition}`"
        )),
        (true, true) => {
            let (before, after) = (use_arguments(old), use_arguments(new));
            (before != after).then(|| {
                format!(
                    "the arguments of the step `{name}` changed: {}",
                    changed_arguments(&before, &after)
                )
            })
        }
        (true, false) => Some(format!(
            "the step `{name}` now has its own body instead of using `{old_definition}`"
        )),
        (false, true) => Some(format!(
            "the step `{name}` now uses `{new_definition}` instead of its own body"
        )),
        (false, false) => {
            let context = body_context(cx, old, new);
            body::compare(cx, name, &old.body, &new.body, &context);
            None
        }
    };

    if let Some(message) = message {
        cx.report(&W016, name, message, Some(old.range), Some(new.range));
    }

    body::on_fail(
        cx,
        name,
        (old.on_fail.as_ref(), old.range),
        (new.on_fail.as_ref(), new.range),
    );
    contract(cx, name, old.contract.as_ref(), new.contract.as_ref());
    setting(
        cx,
        &W021,
        &format!("resource request of the step `{name}`"),
        [&old.resources, &new.resources],
        describe_resources,
    );
}

/// Compares the contract that the rows after a step are checked against.
fn contract(
    cx: &mut FeatureComparison<'_>,
    step: &str,
    old: Option<&Spanned<String>>,
    new: Option<&Spanned<String>>,
) {
    let (rule, change) = match (old.map(|old| &old.value), new.map(|new| &new.value)) {
        (None, Some(new)) => (&V026, format!("now checked against `{new}`")),
        (Some(old), None) => (&V027, format!("no longer checked against `{old}`")),
        (Some(old), Some(new)) if old != new => (
            &V028,
            format!("now checked against `{new}` instead of `{old}`"),
        ),
        _ => return,
    };
    cx.report(
        rule,
        step,
        format!("rows after `{step}` are {change}"),
        old.map(|old| old.range),
        new.map(|new| new.range),
    );
}

pub(super) fn node<'p>(plan: Option<&'p Pipeline>, name: &str) -> Option<&'p PipelineNode> {
    plan?.nodes.iter().find(|node| node.name == name)
}

/// The schemas around a step in one version, as far as its plan has them.
#[derive(Default)]
struct StepSchemas {
    /// `None` for a `select`, which reads views.
    input: Option<Schema>,
    /// The views that a `select` can read.
    views: Option<ViewSchemas>,
    output: Option<Schema>,
}

impl StepSchemas {
    fn new(plan: Option<&Pipeline>, step: &StepUse) -> Self {
        let Some(plan) = plan else {
            return Self::default();
        };
        let Some((at, node)) = plan
            .nodes
            .iter()
            .enumerate()
            .find(|(_, node)| node.name == step.view())
        else {
            return Self::default();
        };

        let schema = |index: usize| plan.nodes.get(index).map(|node| node.schema.clone());
        let input = match &node.kind {
            NodeKind::Rows(rows) => Some(rows.input.index()),
            NodeKind::Source(_) | NodeKind::Query(_) => at.checked_sub(1),
        };
        let views = match &node.kind {
            NodeKind::Query(query) => {
                let above = plan
                    .nodes
                    .iter()
                    .take(at)
                    .map(|node| (node.name.clone(), node.schema.clone()));
                let mut views: BTreeMap<String, Schema> = above.collect();
                views.extend(
                    query
                        .views
                        .iter()
                        .filter_map(|(name, node)| Some((name.clone(), schema(node.index())?))),
                );
                Some(views.into_iter().collect())
            }
            NodeKind::Source(_) | NodeKind::Rows(_) => None,
        };

        let is_query = step
            .body
            .actions
            .iter()
            .any(|block| matches!(block.action, StepAction::Query(_)));
        Self {
            input: input.filter(|_| !is_query).and_then(schema),
            views,
            output: Some(node.schema.clone()),
        }
    }
}

fn body_context(cx: &FeatureComparison<'_>, old: &StepUse, new: &StepUse) -> BodyContext {
    let old = StepSchemas::new(cx.plans[0], old);
    let new = StepSchemas::new(cx.plans[1], new);
    BodyContext {
        input: SqlSchemas {
            before: old.input,
            after: new.input,
            ..SqlSchemas::default()
        },
        views: [old.views, new.views],
        output: SqlSchemas {
            before: old.output,
            after: new.output,
            ..SqlSchemas::default()
        },
    }
}

/// Compares the checks of `Then` lines. Their titles are prose and may change freely.
fn checks(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    let schema = |plan: Option<&Pipeline>| {
        let plan = plan?;
        let mut inputs = plan.checks.iter().map(|check| check.input);
        let first = inputs.next()?;
        // Checks on several inputs have no common schema.
        inputs.all(|input| input == first).then(|| {
            plan.nodes
                .get(first.index())
                .map(|node| node.schema.clone())
        })?
    };

    let context = SqlSchemas {
        before: schema(cx.plans[0]),
        after: schema(cx.plans[1]),
        ..SqlSchemas::default()
    };
    body::conditions(
        cx,
        "",
        &CHECKS,
        &check_conditions(old),
        &check_conditions(new),
        &context,
    );
}

fn check_conditions(scenario: &ScenarioDef) -> Vec<TitledCondition<'_>> {
    scenario
        .checks
        .iter()
        .map(|check| TitledCondition {
            title: None,
            sql: &check.sql,
        })
        .collect()
}
