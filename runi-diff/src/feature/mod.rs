//! Compares the scenarios and reusable steps of two versions, matched by name.
//!
//! Moved files and equivalent rewrites of SQL are ignored. Changes are grouped by what they affect:
//! logic, interface, verification, privacy or delivery.
//!
//! | Module | Compares |
//! |---|---|
//! | `scenario` | sources, steps and windows |
//! | `body`, `query_change` | the guards, actions and promises of a step |
//! | `sinks` | targets, formats and row routing |
//! | `verification`, `golden_mode` | thresholds, assertions, alerts, goldens and examples |
//! | `privacy` | the sensitive columns that reach each sink |
//! | `interface` | the signatures of reusable steps |
//! | `sql`, `arguments` | SQL fragments and tag arguments |
//! | `compiled`, `matching` | compiled pipelines, for changes not visible in the source |
//! | `new_columns`, `column_order` | the effect of schema changes on unchanged steps |

mod arguments;
mod body;
mod column_order;
mod compiled;
mod golden_mode;
mod interface;
mod matching;
mod new_columns;
mod privacy;
mod query_change;
mod scenario;
mod sinks;
mod sql;
mod verification;

pub(super) use arguments::named_arguments;
pub(super) use compiled::{PipelineDifference, describe_mode, differences, with_new_plugins};
pub(super) use matching::{earlier_plan, earlier_sinks, source_pairs};
pub(super) use privacy::{describe_mask, has_other_key, is_weaker};
pub(super) use sinks::changes_other_rows;

use super::change::{ChangedItem, FileSpan, ItemChange};
use super::contract::describe_accept;
use super::text::{listed, shortened};
use runi_lang::ast::{FeatureFile, ScenarioDef, Spanned, StepDef};
use runi_model::compatibility::CompatibilityRule;
use runi_model::compatibility::rules::{W001, W002, W018, X007};
use runi_model::contract::AcceptedChange;
use runi_model::diagnostic::TextRange;
use runi_model::ir::Pipeline;
use runi_model::name::slug;
use runi_model::sql::SqlEngine;
use runi_model::zone::Zone;
use std::collections::BTreeMap;

/// The variables that `@interval` binds.
const INTERVAL_BOUNDS: [&str; 2] = ["start", "end"];

/// The features of one version that may differ from the other version.
///
/// Unchanged features may be omitted, but only from both sides: a feature on one side only counts
/// as added or removed. A scenario without a pipeline is compared by its text alone, without
/// equivalence or privacy checks.
#[derive(Debug, Clone, Default)]
pub struct FeatureSet<'a> {
    /// Scenarios, each with the path of its file.
    pub scenarios: Vec<(&'a str, &'a ScenarioDef)>,
    /// Reusable steps, each with the path of its file.
    pub steps: Vec<(&'a str, &'a StepDef)>,
    /// Plans of the scenarios, all for the same environment.
    pub pipelines: &'a [Pipeline],
}

impl<'a> FeatureSet<'a> {
    #[must_use]
    pub fn from_files(files: &[(&'a str, &'a FeatureFile)], pipelines: &'a [Pipeline]) -> Self {
        let scenarios = files
            .iter()
            .flat_map(|(path, file)| file.units().map(move |scenario| (*path, scenario)));
        let steps = files
            .iter()
            .flat_map(|(path, file)| file.steps.iter().map(move |step| (*path, step)));
        Self {
            scenarios: scenarios.collect(),
            steps: steps.collect(),
            pipelines,
        }
    }
}

/// An item and the path of its file.
#[derive(Debug, Clone, Copy)]
struct LocatedItem<'a, T> {
    path: &'a str,
    value: &'a T,
}

/// The comparison of two versions of one item, and the changes found so far.
struct FeatureComparison<'a> {
    engine: &'a dyn SqlEngine,
    item: ChangedItem,
    /// The path of the item's file in the old and in the new version.
    paths: [&'a str; 2],
    /// The old and the new plan of a scenario, if they exist.
    plans: [Option<&'a Pipeline>; 2],
    /// Renamed views of a scenario, from old to new names.
    renamed: BTreeMap<String, String>,
    changes: Vec<ItemChange>,
}

impl<'a> FeatureComparison<'a> {
    fn new(engine: &'a dyn SqlEngine, item: ChangedItem, paths: [&'a str; 2]) -> Self {
        Self {
            engine,
            item,
            paths,
            plans: [None, None],
            renamed: BTreeMap::new(),
            changes: Vec::new(),
        }
    }

    /// Adds a change with its ranges in the old and the new file.
    fn report(
        &mut self,
        rule: &'static CompatibilityRule,
        part: &str,
        message: String,
        before: Option<TextRange>,
        after: Option<TextRange>,
    ) -> &mut ItemChange {
        let [old_path, new_path] = self.paths;
        let mut change = ItemChange::new(rule, &self.item, part, message);
        change.before = before.map(|range| FileSpan {
            path: old_path.to_owned(),
            range,
        });
        change.after = after.map(|range| FileSpan {
            path: new_path.to_owned(),
            range,
        });
        self.changes.push_mut(change)
    }

    /// The new name of a view of the old version.
    fn new_name(&self, view: &str) -> String {
        self.renamed
            .get(view)
            .cloned()
            .unwrap_or_else(|| view.to_owned())
    }
}

/// Compares the scenarios and reusable steps of two versions.
#[must_use]
pub fn compare(
    before: &FeatureSet<'_>,
    after: &FeatureSet<'_>,
    engine: &dyn SqlEngine,
) -> Vec<ItemChange> {
    let mut changes = Vec::new();
    let (old_scenarios, new_scenarios) = (scenarios(before), scenarios(after));
    let comparison = |scenario: &ScenarioDef, paths| {
        FeatureComparison::new(engine, ChangedItem::scenario(&scenario.name.value), paths)
    };

    // The new slugs of renamed scenarios, by their old slugs.
    let renamed: BTreeMap<&String, &String> = new_scenarios
        .keys()
        .filter(|slug| !old_scenarios.contains_key(*slug))
        .filter_map(|slug| {
            let old = earlier_plan([before.pipelines, after.pipelines], plan(after, slug)?)?;
            let is_removed =
                old_scenarios.contains_key(&old.slug) && !new_scenarios.contains_key(&old.slug);
            is_removed.then_some((&old.slug, slug))
        })
        .collect();

    for (slug, old) in &old_scenarios {
        let new_slug = renamed.get(slug).copied().unwrap_or(slug);
        let Some(new) = new_scenarios.get(new_slug) else {
            let mut cx = comparison(old.value, [old.path, ""]);
            let name = &old.value.name;
            cx.report(
                &W002,
                "",
                describe_removal(&name.value, plan(before, slug)),
                Some(name.range),
                None,
            );
            changes.append(&mut cx.changes);
            continue;
        };

        let mut cx = comparison(new.value, [old.path, new.path]);
        cx.plans = [plan(before, slug), plan(after, new_slug)];
        if new_slug != slug {
            let (from, to) = (&old.value.name, &new.value.name);
            let message = format!(
                "the scenario \"{}\" was renamed to \"{}\"",
                from.value, to.value
            );
            cx.report(&W018, "", message, Some(from.range), Some(to.range));
        }
        scenario::compare(&mut cx, old.value, new.value);
        changes.append(&mut cx.changes);
    }

    for (slug, new) in new_scenarios
        .iter()
        .filter(|(slug, _)| !old_scenarios.contains_key(*slug))
        .filter(|(slug, _)| !renamed.values().any(|renamed| renamed == slug))
    {
        let mut cx = comparison(new.value, ["", new.path]);
        cx.plans = [None, plan(after, slug)];
        let name = &new.value.name;
        cx.report(
            &W001,
            "",
            format!("the scenario \"{}\" was added", name.value),
            None,
            Some(name.range),
        );
        accepts(&mut cx, &[], &new.value.accepted);
        privacy::compare(&mut cx, None, new.value);
        changes.append(&mut cx.changes);
    }

    changes.extend(interface::compare(before, after, engine));
    changes
}

/// Names the tables of a removed scenario, whose rows another scenario may be unable to load again.
fn describe_removal(scenario: &str, plan: Option<&Pipeline>) -> String {
    let tables: Vec<&String> = plan
        .into_iter()
        .flat_map(|plan| &plan.sinks)
        .filter(|sink| sink.mode.is_incremental() && !sink.location.format.is_log())
        .map(|sink| &sink.location.path)
        .collect();

    let message = format!("the scenario \"{scenario}\" was removed");
    if tables.is_empty() {
        return message;
    }
    format!("{message}; its rows stay behind in {}", listed(tables))
}

/// Whether two values of `zone=` define the same intervals.
pub(super) fn is_same_zone(old: Option<Zone>, new: Option<Zone>) -> bool {
    old.unwrap_or_default()
        .has_same_days(new.unwrap_or_default())
}

/// Compares the `@accept` tags of a scenario or step.
fn accepts(
    cx: &mut FeatureComparison<'_>,
    old: &[Spanned<AcceptedChange>],
    new: &[Spanned<AcceptedChange>],
) {
    let part = |accept: &AcceptedChange| accept.on.clone().unwrap_or_default();
    let has = |list: &[Spanned<AcceptedChange>], accept: &AcceptedChange| {
        list.iter().any(|other| other.value == *accept)
    };
    for accept in new.iter().filter(|accept| !has(old, &accept.value)) {
        cx.report(
            &X007,
            &part(&accept.value),
            format!("now accepts {}", describe_accept(&accept.value)),
            None,
            Some(accept.range),
        );
    }
    for accept in old.iter().filter(|accept| !has(new, &accept.value)) {
        cx.report(
            &X007,
            &part(&accept.value),
            format!("no longer accepts {}", describe_accept(&accept.value)),
            Some(accept.range),
            None,
        );
    }
}

/// Scenarios by slug, which is unique in a workspace.
fn scenarios<'a>(features: &FeatureSet<'a>) -> BTreeMap<String, LocatedItem<'a, ScenarioDef>> {
    features
        .scenarios
        .iter()
        .map(|(path, value)| {
            (
                slug(&value.name.value),
                LocatedItem {
                    path,
                    value: *value,
                },
            )
        })
        .collect()
}

fn plan<'a>(features: &FeatureSet<'a>, slug: &str) -> Option<&'a Pipeline> {
    features
        .pipelines
        .iter()
        .find(|pipeline| pipeline.slug == slug)
}

/// Splits `text` at whitespace outside quotes. Line breaks inside quotes become `\n`.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let (mut word, mut quote) = (String::new(), None);
    for c in text.chars() {
        match (c, quote) {
            ('\n', Some(_)) => word.push_str("\\n"),
            (c, None) if c.is_whitespace() => {
                if !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
            }
            (c, _) => {
                word.push(c);
                quote = match quote {
                    None => Some(c).filter(|c| matches!(c, '\'' | '"')),
                    Some(open) => Some(open).filter(|open| *open != c),
                };
            }
        }
    }

    if !word.is_empty() {
        words.push(word);
    }
    words
}

/// Collapses `text` to one line and truncates it for a message.
fn shorten(text: &str) -> String {
    shortened(words(text).join(" "))
}
