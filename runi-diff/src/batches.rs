//! Finds append sinks whose next run is no longer idempotent.
//!
//! A table identifies its last committed batch by the workspace, environment, scenario and sink
//! names, and by the scenario's inputs. If any of these changes, the next run may append duplicate
//! rows.

use super::change::{ChangedItem, ItemChange};
use super::impact::data_path::DataPath;
use super::text::{base_name, listed};
use runi_model::compatibility::rules::P005;
use runi_model::interval::IntervalUnit;
use runi_model::ir::{Pipeline, SinkNode, WriteMode};
use std::collections::BTreeSet;

/// The plans of one version.
#[derive(Clone, Copy)]
pub(super) struct VersionPlans<'p> {
    /// The name of the workspace.
    pub(super) workspace: &'p str,
    pub(super) plans: &'p [Pipeline],
}

/// An append sink and its scenario.
type AppendSink<'p> = (&'p Pipeline, &'p SinkNode);

/// Reports the append sinks of `plan` whose batch identity changed.
pub(super) fn identity_changes(
    [old, new]: [VersionPlans<'_>; 2],
    plan: &Pipeline,
) -> Vec<ItemChange> {
    let item = ChangedItem::scenario(&plan.scenario);
    let sinks = plan
        .sinks
        .iter()
        .filter(|sink| sink.mode == WriteMode::Append);
    let change = |sink: &SinkNode| {
        let earlier = earlier_sink([old.plans, new.plans], (plan, sink))?;
        let reasons = identity_differences([old, new], earlier, (plan, sink));
        let name = base_name(&sink.name);
        let path = &sink.location.path;
        let message = format!(
            "the next run can add rows to `{path}` that the sink `{name}` has already added: {}",
            reasons.join("; ")
        );
        (!reasons.is_empty()).then(|| ItemChange::new(&P005, &item, name, message))
    };
    sinks.filter_map(change).collect()
}

/// The old sink that appended to the same table: the one with the same name, or else one that was
/// removed.
fn earlier_sink<'p>(
    [old, new]: [&'p [Pipeline]; 2],
    wanted: AppendSink<'_>,
) -> Option<AppendSink<'p>> {
    let appending = |plans: &'p [Pipeline]| {
        let sinks = plans
            .iter()
            .flat_map(|plan| plan.sinks.iter().map(move |sink| (plan, sink)));
        sinks
            .filter(|(_, sink)| {
                sink.mode == WriteMode::Append && sink.location.path == wanted.1.location.path
            })
            .collect::<Vec<_>>()
    };
    let is_same = |one: AppendSink<'_>, other: AppendSink<'_>| {
        one.0.slug == other.0.slug && one.1.name == other.1.name
    };
    let (old, new) = (appending(old), appending(new));
    let is_gone = |sink: &&AppendSink<'_>| !new.iter().any(|other| is_same(*other, **sink));
    old.iter()
        .find(|sink| is_same(**sink, wanted))
        .or_else(|| old.iter().find(is_gone))
        .copied()
}

/// Describes each part of the batch identity that changed.
fn identity_differences(
    [old, new]: [VersionPlans<'_>; 2],
    (old_plan, old_sink): AppendSink<'_>,
    (plan, sink): AppendSink<'_>,
) -> Vec<String> {
    let interval = |plan: &Pipeline| plan.interval.map_or("unset", IntervalUnit::as_str);
    let names = [
        ("interval", interval(old_plan), interval(plan)),
        ("workspace", old.workspace, new.workspace),
        ("environment", &*old_plan.environment, &*plan.environment),
        ("scenario", &*old_plan.slug, &*plan.slug),
        ("sink", &*old_sink.name, &*sink.name),
    ];
    let renamed = names
        .into_iter()
        .filter(|(_, before, after)| before != after);
    let mut reasons: Vec<String> = renamed
        .map(|(what, before, after)| format!("the {what} is now `{after}`, was `{before}`"))
        .collect();

    let before = upstream_paths(old.plans, old_plan);
    let after = upstream_paths(new.plans, plan);
    let missing = |from: &BTreeSet<String>, other: &BTreeSet<String>| {
        from.difference(other).cloned().collect::<Vec<_>>()
    };
    match (missing(&after, &before), missing(&before, &after)) {
        (added, removed) if added.is_empty() && removed.is_empty() => {}
        (added, removed) if removed.is_empty() => {
            reasons.push(format!("its rows now also come from {}", listed(added)))
        }
        (added, removed) if added.is_empty() => {
            reasons.push(format!("its rows no longer come from {}", listed(removed)))
        }
        (added, removed) => reasons.push(format!(
            "its rows now come from {} instead of {}",
            listed(added),
            listed(removed)
        )),
    }

    reasons
}

/// The input paths of a scenario and, transitively, of its upstream scenarios.
fn upstream_paths(plans: &[Pipeline], plan: &Pipeline) -> BTreeSet<String> {
    let mut paths: BTreeSet<String> = BTreeSet::new();
    let mut next = vec![plan];
    while let Some(plan) = next.pop() {
        for (path, _) in plan
            .inputs()
            .filter(|(path, _)| paths.insert((*path).to_owned()))
        {
            let Some(read) = DataPath::new("", path) else {
                continue;
            };
            let is_read = |path: String| {
                DataPath::new("", &path).is_some_and(|written| written.overlaps(&read))
            };
            next.extend(plans.iter().filter(|plan| plan.outputs().any(is_read)));
        }
    }
    paths
}
