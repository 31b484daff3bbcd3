//! Finds effects of environments and herds that the comparison of features does not show: a
//! variable that moves a sink, a new mask key, a quarantine that now contains raw rows, a renamed
//! source that loses its settings, or an error.
//!
//! The plans of both versions are compared in each environment that changed, and for changed
//! features also in all others. Differences are reported for the affected scenario, if possible
//! under the same rules as if the feature had changed.

use super::change::{ChangedItem, ItemChange};
use super::context::{new_inputs, runs_differently};
use super::contract::MakeEngine;
use super::feature::{
    PipelineDifference, describe_mask, describe_mode, differences, earlier_plan, earlier_sinks,
    has_other_key, is_weaker, source_pairs, with_new_plugins,
};
use super::inferred;
use super::outputs::outputs_of;
use super::plans::{CompiledSide, IN_NEW_VERSION, IN_OLD_VERSION, PlanOptions, compile_both};
use super::request::{RequestError, SidePair};
use super::scenario_change::{ScenarioChange, find_part};
use super::selection::SelectionSeeds;
use super::stored_state::{self, VersionPlans};
use super::text::{base_name, is_part_of, listed};
use runi_lang::workspace::files::FileRole;
use runi_lang::workspace::manifest::DEFAULT_ENVIRONMENT;
use runi_lang::workspace::{Environment, FileTree, plugin};
use runi_model::compatibility::CompatibilityRule;
use runi_model::compatibility::CompatibilityVerdict::Breaking;
use runi_model::compatibility::rules::{
    M001, M005, M006, P004, R003, R004, R007, R008, V024, V025, W010,
};
use runi_model::diagnostic::Diagnostic;
use runi_model::ir::{AlertEvent, Pipeline, RowRoute, SinkNode};
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The scenario, rule ID, part and message. Identical effects in several environments are merged
/// into one change.
type EffectKey = (String, &'static str, String, String);

/// The changes and errors caused by environments and herds.
#[derive(Debug, Default)]
pub(super) struct EnvironmentEffects {
    pub(super) changes: Vec<ScenarioChange>,
    /// The errors introduced by the new version. `error_texts` holds the contents of their files.
    pub(super) errors: Vec<Diagnostic>,
    pub(super) error_texts: BTreeMap<String, Arc<str>>,
}

/// An environment in the old and in the new version.
#[derive(Clone, Copy)]
struct EnvironmentPair<'p> {
    old: &'p Environment,
    new: &'p Environment,
    /// Whether its settings, or those of all environments, changed.
    has_changed: bool,
}

/// The environments that exist in both versions, including renamed ones.
fn environment_pairs(pair: &SidePair) -> Vec<EnvironmentPair<'_>> {
    // Without `Runi.toml` there are no environments to compare.
    if !(pair.base.has_manifest() && pair.head.has_manifest()) {
        return Vec::new();
    }

    let (old_manifest, new_manifest) = (&pair.base.manifest, &pair.head.manifest);
    let has_changed_herd = pair
        .changed
        .iter()
        .flatten()
        .any(|path| FileRole::of(path) == Some(FileRole::Herd));
    let has_other_levels = old_manifest.lints != new_manifest.lints
        || old_manifest.denies_inference != new_manifest.denies_inference;
    // The workspace name is part of the batch identity stored in tables.
    let [old_plugins, new_plugins] = [&pair.base, &pair.head]
        .map(|side| plugin::load(side.tree.as_ref(), &side.manifest, None).0);
    let affects_all = has_changed_herd
        || old_plugins != new_plugins
        || has_other_levels
        || old_manifest.name != new_manifest.name;

    let renamed = |new: &Environment| {
        let mut removed = old_manifest
            .environments
            .values()
            .filter(|old| !new_manifest.environments.contains_key(&old.name));
        removed.find(|old| {
            Environment {
                name: new.name.clone(),
                ..(*old).clone()
            } == *new
        })
    };

    let wanted = new_manifest.environments.values().filter(|new| {
        pair.environment
            .as_ref()
            .is_none_or(|name| *name == new.name)
    });
    let compared = wanted.filter_map(|new| {
        let old = old_manifest
            .environments
            .get(&new.name)
            .or_else(|| renamed(new))?;
        Some(EnvironmentPair {
            old,
            new,
            has_changed: affects_all || old != new,
        })
    });
    compared.collect()
}

/// The effects in environments whose settings changed.
///
/// # Errors
/// If a side cannot be opened.
pub(super) fn effects_of_settings(
    pair: &SidePair,
    make_engine: MakeEngine<'_>,
) -> Result<EnvironmentEffects, RequestError> {
    let mut found = EffectCollector::new(pair, make_engine);

    for environment in environment_pairs(pair)
        .into_iter()
        .filter(|environment| environment.has_changed)
    {
        let compile = |tree: &Arc<dyn FileTree>, environment: &Environment, version| {
            CompiledSide::new(
                Arc::clone(tree),
                &environment.name,
                PlanOptions {
                    version,
                    make_engine,
                },
            )
        };
        let old = compile(&pair.base.tree, environment.old, IN_OLD_VERSION)?;
        found.compare(
            &old,
            &compile(&pair.head.tree, environment.new, IN_NEW_VERSION)?,
            environment,
        );
    }

    Ok(found.into_effects())
}

/// The effects of changed files in environments whose settings did not change. Skips environments
/// that are equivalent to the selected one.
///
/// # Errors
///
/// If a side cannot be opened.
pub(super) fn effects_of_files(
    pair: &SidePair,
    seeds: &SelectionSeeds,
    make_engine: MakeEngine<'_>,
) -> Result<EnvironmentEffects, RequestError> {
    let mut found = EffectCollector::new(pair, make_engine);
    let selected = pair.head.environment();
    let settings = |environment: &Environment| Environment {
        name: String::new(),
        secrets: BTreeMap::new(),
        unrelated_writers: Vec::new(),
        ..environment.clone()
    };

    let others = environment_pairs(pair)
        .into_iter()
        .filter(|environment| !environment.has_changed);
    for environment in others.filter(|environment| settings(environment.new) != settings(&selected))
    {
        let [old, new] =
            [&pair.base, &pair.head].map(|side| side.in_environment(&environment.new.name));
        if let [Some(old), Some(new)] = compile_both([&old, &new], seeds, make_engine)? {
            found.compare(&old, &new, environment);
        }
    }

    Ok(found.into_effects())
}

/// The effects that were found so far, each with the names of its environments.
struct EffectCollector<'a> {
    workspaces: [&'a str; 2],
    make_engine: MakeEngine<'a>,
    effects: EnvironmentEffects,
    changes: BTreeMap<EffectKey, (ScenarioChange, Vec<String>)>,
}

impl<'a> EffectCollector<'a> {
    fn new(pair: &'a SidePair, make_engine: MakeEngine<'a>) -> Self {
        let workspaces = [&pair.base, &pair.head].map(|side| side.manifest.name.as_str());
        Self {
            workspaces,
            make_engine,
            effects: EnvironmentEffects::default(),
            changes: BTreeMap::new(),
        }
    }

    /// Compares the scenarios that both versions have.
    fn compare(
        &mut self,
        old: &CompiledSide<'_>,
        new: &CompiledSide<'_>,
        environment: EnvironmentPair<'_>,
    ) {
        let EnvironmentPair {
            old: old_environment,
            new: new_environment,
            ..
        } = environment;
        let name = &new_environment.name;
        self.effects.add_errors(old, new, name);

        let engine = (self.make_engine)();
        // Scenarios with cyclic dependencies have no plan.
        let [old_plans, new_plans] =
            [old, new].map(|side| side.workspace.pipelines(&*engine, &[]).unwrap_or_default());
        let [old_name, new_name] = self.workspaces;
        let versions = [
            VersionPlans {
                workspace: old_name,
                plans: &old_plans,
            },
            VersionPlans {
                workspace: new_name,
                plans: &new_plans,
            },
        ];
        let plans = [&old_plans[..], &new_plans[..]];

        for plan in &new_plans {
            let earlier = earlier_plan(plans, plan);
            let has_other_secret = earlier.is_some_and(|old| old.mask_key == plan.mask_key)
                && plan.mask_key.as_ref().is_some_and(|key| {
                    old_environment.secrets.get(key) != new_environment.secrets.get(key)
                });

            let mut changes: Vec<(ItemChange, Option<String>)> = Vec::new();
            changes.extend(
                stored_state::changes(versions, plan, has_other_secret)
                    .into_iter()
                    .map(|change| (change, None)),
            );
            for output in outputs_of(plans, plan) {
                let found = inferred::changes(&output, &old.workspace, plans, self.make_engine);
                changes.extend(found.into_iter().map(|change| (change, None)));
            }
            if let Some(old_plan) = earlier {
                changes.extend(plan_changes(old_plan, plan, has_other_secret, &*engine));
                changes.extend(
                    moved_outputs([old_environment, new_environment], plan)
                        .map(|change| (change, None)),
                );
                changes.extend(new_inputs(old_plan, plan, plans));
            }

            for (mut change, uses) in changes {
                let key = (
                    plan.slug.clone(),
                    change.rule.id,
                    change.part.clone(),
                    change.message.clone(),
                );
                let (_, environments) = self.changes.entry(key).or_insert_with(|| {
                    let workspaces = [&old.workspace, &new.workspace];
                    [change.before, change.after] =
                        workspaces.map(|workspace| find_part(workspace, &plan.slug, &change.part));
                    (
                        ScenarioChange {
                            uses,
                            ..ScenarioChange::new(change, &plan.slug, workspaces.map(Some))
                        },
                        Vec::new(),
                    )
                });
                environments.push(name.clone());
            }
        }
    }

    fn into_effects(self) -> EnvironmentEffects {
        let with_environments = |(mut found, environments): (ScenarioChange, Vec<String>)| {
            let word = if environments.len() == 1 {
                "environment"
            } else {
                "environments"
            };
            found
                .change
                .message
                .push_str(&format!(", in the {word} {}", listed(environments)));
            found
        };
        EnvironmentEffects {
            changes: self.changes.into_values().map(with_environments).collect(),
            ..self.effects
        }
    }
}

impl EnvironmentEffects {
    /// Adds the errors that only the new version has in this environment, at most one per file.
    fn add_errors(&mut self, old: &CompiledSide<'_>, new: &CompiledSide<'_>, environment: &str) {
        for mut error in new.new_errors(Some(old), &[], &BTreeSet::new()) {
            let path = error.span.path.clone();
            if self.errors.iter().any(|known| known.span.path == path) {
                continue;
            }
            if environment != DEFAULT_ENVIRONMENT
                && !error
                    .message
                    .contains(&format!("environment `{environment}`"))
            {
                error
                    .message
                    .push_str(&format!(", in the environment `{environment}`"));
            }
            self.error_texts.extend(
                new.report
                    .sources
                    .get(&path)
                    .map(|text| (path, Arc::clone(text))),
            );
            self.errors.push(error);
        }
    }
}

/// The differences between two plans of a scenario, each with the reusable step that the part uses.
fn plan_changes(
    old: &Pipeline,
    new: &Pipeline,
    has_other_secret: bool,
    engine: &dyn SqlEngine,
) -> Vec<(ItemChange, Option<String>)> {
    let item = ChangedItem::scenario(&new.scenario);
    let change = |rule, part: &str, message: String| ItemChange::new(rule, &item, part, message);
    let (mut old, plugin_changes) = with_new_plugins(old, new);
    let mut changes = Vec::new();

    for (name, old_source, source) in source_pairs(&old, new) {
        if old_source.location == source.location {
            continue;
        }
        let (before, after) = (&old_source.location.path, &source.location.path);
        let how = if before == after {
            "with different options".to_owned()
        } else {
            format!("from `{after}` instead of `{before}`")
        };
        changes.push(change(
            &W010,
            name,
            format!("the source `{name}` is now read {how}"),
        ));
    }

    for (sink, earlier) in new.sinks.iter().zip(earlier_sinks(&old, new)) {
        let Some(old_sink) = earlier else { continue };
        let name = base_name(&sink.name);
        if let Some((rule, what)) = delivery_change(old_sink, sink) {
            changes.push(change(rule, name, format!("the sink `{name}` now {what}")));
        }
        let [before, now] = [&old_sink.mode, &sink.mode].map(describe_mode);
        // A changed key is reported as a contract change.
        if before != now {
            changes.push(change(
                &R007,
                name,
                format!("the sink `{name}` now {now}, and no longer {before}"),
            ));
        }
        // Mask changes within a contract are reported by the contract comparison.
        if old_sink.contract == sink.contract {
            changes.extend(weaker_masks(&item, old_sink, sink));
        }
        if sink.route == RowRoute::Invalid
            && new.raw_quarantine
            && !old.raw_quarantine
            && has_sensitive_source(new)
        {
            let message = "quarantined rows are now raw and contain sensitive columns".to_owned();
            changes.push(change(&M005, name, message));
        }
    }

    if has_other_key(&old, new) || has_other_secret {
        let change = change(&M006, "", "the key of keyed masks changed".to_owned());
        changes.push(ItemChange {
            consumer: Breaking,
            ..change
        });
    }
    changes.extend(alert_changes(&item, &old, new));

    // Collect the differences that no specific rule covers.
    old.raw_quarantine |= changes.iter().any(|change| change.rule.id == M005.id);
    let is_known = |difference: &PipelineDifference| {
        difference.rule.id == P004.id
            && changes
                .iter()
                .any(|change| is_part_of(&change.part, &difference.part))
    };
    let others: Vec<PipelineDifference> = differences(&old, new, engine)
        .into_iter()
        .filter(|difference| !is_known(difference))
        .collect();

    changes.extend(
        plugin_changes
            .into_iter()
            .map(|message| change(&P004, "plugins", message)),
    );
    changes
        .into_iter()
        .map(|change| (change, None))
        .chain(others.into_iter().map(|other| runs_differently(new, other)))
        .collect()
}

/// Reports a change of the `outputs` setting, which moves all sinks without changing their paths in
/// the plan.
fn moved_outputs([old, new]: [&Environment; 2], plan: &Pipeline) -> Option<ItemChange> {
    let target = |environment: &Environment| {
        environment.outputs.as_ref().map_or_else(
            || "the paths of the sinks".to_owned(),
            |outputs| format!("`{outputs}`"),
        )
    };
    let item = ChangedItem::scenario(&plan.scenario);
    let message = format!(
        "its outputs now go to {} instead of {}",
        target(new),
        target(old)
    );
    (old.outputs != new.outputs && !plan.sinks.is_empty())
        .then(|| ItemChange::new(&R003, &item, "", message))
}

/// Reports alert destinations that were added or removed.
fn alert_changes(item: &ChangedItem, old: &Pipeline, new: &Pipeline) -> Vec<ItemChange> {
    let alerts = |plan: &Pipeline| -> BTreeSet<(AlertEvent, String)> {
        plan.alerts
            .iter()
            .map(|alert| (alert.on, alert.target.clone()))
            .collect()
    };
    let (old, new) = (alerts(old), alerts(new));

    let removed = old.difference(&new).map(|(on, to)| {
        (
            &V025,
            format!("`{to}` no longer gets alerts on `{}`", on.as_str()),
        )
    });
    let added = new.difference(&old).map(|(on, to)| {
        (
            &V024,
            format!("`{to}` now gets alerts on `{}`", on.as_str()),
        )
    });

    removed
        .chain(added)
        .map(|(rule, message)| ItemChange::new(rule, item, "", message))
        .collect()
}

/// Describes a change of where or how a sink writes.
fn delivery_change(
    old_sink: &SinkNode,
    new_sink: &SinkNode,
) -> Option<(&'static CompatibilityRule, String)> {
    let (old, new) = (&old_sink.location, &new_sink.location);
    if old.path != new.path {
        return Some((
            &R003,
            format!("writes to `{}` instead of `{}`", new.path, old.path),
        ));
    }
    if old.format.name() != new.format.name() {
        return Some((&R004, "has a different format".to_owned()));
    }

    let [old_options, new_options] = [old_sink, new_sink].map(|sink| {
        (
            &sink.partition,
            (sink.metadata, sink.record_lineage),
            sink.deletion_vectors,
            sink.time_travel,
        )
    });
    (old != new || old_options != new_options).then(|| (&R008, "has different options".to_owned()))
}

/// The columns whose mask became weaker or was removed.
fn weaker_masks(item: &ChangedItem, old: &SinkNode, new: &SinkNode) -> Vec<ItemChange> {
    let sink = base_name(&new.name);
    let mut changes = Vec::new();
    for column in &new.columns {
        let Some(old_column) = old.columns.iter().find(|old| old.name == column.name) else {
            continue;
        };
        let (before, after) = (old_column.mask.as_ref(), column.mask.as_ref());
        if is_weaker(before, after) {
            let name = &column.name;
            let message = format!(
                "`{name}` is {} in the sink `{sink}`, was {}",
                describe_mask(after),
                describe_mask(before)
            );
            changes.push(ItemChange {
                columns: vec![name.clone()],
                ..ItemChange::new(&M001, item, format!("{sink}.{name}"), message)
            });
        }
    }
    changes
}

/// Whether a source of the plan has a sensitive column.
fn has_sensitive_source(plan: &Pipeline) -> bool {
    plan.sources()
        .flat_map(|(_, source)| &source.contract)
        .any(|binding| !binding.contract.sensitive_fields().is_empty())
}
