//! Runs a comparison: matches the items of both versions by name, compares and judges them, and
//! finds what the changes affect.

mod draft;
mod judge_draft;

use super::change::{ChangedItem, ItemChange, ItemKind};
use super::context;
use super::contract::MakeEngine;
use super::drift::is_reported as is_mismatch_reported;
use super::duplicates::exclude_duplicates;
use super::environments::{EnvironmentEffects, effects_of_files, effects_of_settings};
use super::feature::earlier_plan;
use super::finding::DiffFinding;
use super::goldens;
use super::impact::{ImpactIndex, has_impact};
use super::other_workspaces::WorkspaceSearch;
use super::plans::{ComparedPlans, IN_NEW_VERSION, IN_OLD_VERSION, plan_both};
use super::policy;
use super::report::WorkspaceDiff;
use super::request::{RequestError, SidePair};
use super::scenario_change::ScenarioChange;
use super::selection::SelectionSeeds;
use super::side::ParsedFiles;
use super::text::is_part_of;
use crate::git::{CodeOwners, GitRepository};
use draft::{DraftItemDiff, add_scenario_changes};
use judge_draft::DraftJudge;
use runi_lang::workspace::manifest;
use runi_model::compatibility::rules::{F001, I001, P004, R001, W003, W011};
use runi_model::compatibility::{CompatibilityVerdict, RuleGroup};
use runi_model::contract::CompatibilityHistory;
use runi_model::diagnostic::render::LineIndex;
use runi_model::diagnostic::{Diagnostic, SpanTarget};
use runi_model::diagnostics::history::old_version_broken;
use runi_model::ir::Pipeline;
use runi_model::scalar::Date;
use std::collections::{BTreeMap, BTreeSet};

/// Options for [`compare()`].
pub struct CompareOptions<'a> {
    /// The date for `@accept`, `@deprecated` and `@renamed_from`.
    pub today: Date,
    /// Overrides the history in `@compatibility`.
    pub history: Option<CompatibilityHistory>,
    /// Creates the engine that types SQL. Called only if a feature or the text of a rule differs,
    /// or a plan is needed.
    pub make_engine: MakeEngine<'a>,
}

impl std::fmt::Debug for CompareOptions<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CompareOptions")
            .field("today", &self.today)
            .field("history", &self.history)
            .finish_non_exhaustive()
    }
}

/// Compares two versions of a workspace.
///
/// # Errors
/// If a side cannot be listed, or requested history is missing.
pub fn compare(
    pair: &SidePair,
    options: &CompareOptions<'_>,
) -> Result<WorkspaceDiff, RequestError> {
    let make_engine = options.make_engine;
    let (before, after) = rayon::join(
        || ParsedFiles::read(&pair.base, &pair.changed[0]),
        || ParsedFiles::read(&pair.head, &pair.changed[1]),
    );
    let (before, mut after) = (before?, after?);
    exclude_duplicates(&pair.head, &before, &mut after)?;
    let problems = problems(pair, &before, &after);
    let mut diff = WorkspaceDiff {
        base: pair.base.info.clone(),
        head: pair.head.info.clone(),
        problems,
        ..WorkspaceDiff::default()
    };

    let mut drafts = draft::contracts(&before, &after, pair.settings(), make_engine);
    let mut seeds = seeds(&drafts, &before, &after);
    let EnvironmentEffects {
        changes: effects,
        errors: effect_errors,
        error_texts,
    } = effects_of_settings(pair, make_engine)?;
    // Environment changes propagate downstream as if the feature itself had changed.
    seeds.paths.extend(
        effects
            .iter()
            .flat_map(|effect| effect.files.iter().flatten())
            .map(|(path, _)| path.to_string()),
    );
    let (mut plans, file_effects) = if seeds.is_empty() {
        (ComparedPlans::default(), EnvironmentEffects::default())
    } else {
        (
            plan_both(pair, &seeds, [&before, &after], make_engine)?,
            effects_of_files(pair, &seeds, make_engine)?,
        )
    };
    allow_conforming_new_fields(&mut drafts, &plans.after);

    diff.problems.extend(plans.problems.iter().cloned());
    add_errors(&mut plans, effect_errors, &after);
    add_errors(&mut plans, file_effects.errors, &after);
    diff.errors.clone_from(&plans.errors);
    diff.sources_after
        .extend(error_texts.into_iter().chain(file_effects.error_texts));
    diff.sources_after.append(&mut plans.error_texts);

    if !seeds.paths.is_empty() {
        drafts.extend(draft::features(&before, &after, &plans, &*make_engine()));
    }
    add_scenario_changes(&mut drafts, &plans.changes);
    let further_changes = add_unreported_changes(
        &mut drafts,
        [
            effects,
            std::mem::take(&mut plans.context_changes),
            file_effects.changes,
            goldens::changes(pair)?,
        ],
    );
    drafts.extend(draft::settings(pair, &mut diff));

    let owners = if drafts.iter().any(DraftItemDiff::has_accepts) {
        policy::code_owners(pair)?
    } else {
        CodeOwners::default()
    };
    let mut judge = DraftJudge {
        pair,
        options,
        owners,
        before: &before,
        after: &after,
        errors: &plans.errors,
        tags: Vec::new(),
    };
    for draft in drafts {
        judge.judge(draft, &mut diff)?;
    }
    diff.items.sort_by(|a, b| a.item.cmp(&b.item));
    add_impact(
        &mut diff,
        pair,
        &seeds,
        &mut plans,
        [&before, &after],
        make_engine,
    );

    diff.sources_before.extend(before.texts);
    diff.sources_after.extend(after.texts);
    add_source_texts(&mut diff, plans.changes.into_iter().chain(further_changes));
    Ok(diff)
}

/// Adds the changes that no draft reports yet, and returns them. If a feature and its environment
/// change the same sink or source, the change is reported once.
fn add_unreported_changes(
    drafts: &mut Vec<DraftItemDiff>,
    groups: impl IntoIterator<Item = Vec<ScenarioChange>>,
) -> Vec<ScenarioChange> {
    let mut added = Vec::new();
    for changes in groups {
        let new: Vec<ScenarioChange> = changes
            .into_iter()
            .filter(|change| !is_reported(drafts, change))
            .collect();
        add_scenario_changes(drafts, &new);
        added.extend(new);
    }
    added
}

/// A scenario can change although its file did not, in which case its text is not loaded yet.
fn add_source_texts(diff: &mut WorkspaceDiff, changes: impl Iterator<Item = ScenarioChange>) {
    for change in changes {
        let [old, new] = change.files;
        diff.sources_before
            .extend(old.map(|(path, text)| (path.to_string(), text)));
        diff.sources_after
            .extend(new.map(|(path, text)| (path.to_string(), text)));
    }
}

/// The errors of the new version, and one warning for each file with errors in the old version.
fn problems(pair: &SidePair, before: &ParsedFiles, after: &ParsedFiles) -> Vec<Diagnostic> {
    let mut seen = BTreeSet::new();
    let first_by_file = before
        .problems
        .iter()
        .filter(|problem| seen.insert(&problem.span.path));
    let old = first_by_file.map(|problem| {
        let path = &problem.span.path;
        let line = match (&problem.span.at, before.texts.get(path)) {
            (SpanTarget::Range(range), Some(text)) => {
                Some(LineIndex::new(text).position(range.start()).line)
            }
            _ => None,
        };
        old_version_broken(path, line, &problem.code, &problem.message)
    });

    // Errors in an unchanged `Runi.toml` are left to `runi check`.
    let is_manifest_changed = pair
        .changed
        .iter()
        .flatten()
        .any(|path| path == manifest::FILE);
    let manifest = pair
        .head
        .manifest_problems
        .iter()
        .filter(|problem| is_manifest_changed && problem.is_error());

    old.chain(
        manifest
            .chain(&pair.skipped)
            .chain(&after.problems)
            .cloned(),
    )
    .collect()
}

/// Adds the errors that environments cause, unless the file already has an error or a finding about
/// the same location.
fn add_errors(plans: &mut ComparedPlans, errors: Vec<Diagnostic>, after: &ParsedFiles) {
    let is_known = |error: &Diagnostic| {
        let path = error.span.path.as_str();
        after.broken.contains(path)
            || plans.errors.iter().any(|known| known.span.path == path)
            || is_mismatch_reported(error, &plans.changes)
    };
    let new: Vec<Diagnostic> = errors
        .into_iter()
        .filter(|error| !is_known(error))
        .collect();
    plans.errors.extend(new);
}

/// The names and files to start from when searching for affected features.
fn seeds(drafts: &[DraftItemDiff], before: &ParsedFiles, after: &ParsedFiles) -> SelectionSeeds {
    let mut seeds = SelectionSeeds::default();
    seeds.contracts.extend(
        drafts
            .iter()
            .filter(|draft| !draft.changes.is_empty())
            .map(|draft| draft.item.name.clone()),
    );
    seeds.names.clone_from(&seeds.contracts);

    let concerns_writers = |change: &ItemChange| {
        change.rule.group == RuleGroup::Governance || change.rule.id == F001.id
    };
    let have_writers = drafts
        .iter()
        .filter(|draft| draft.changes.iter().any(concerns_writers));
    seeds
        .with_writers
        .extend(have_writers.map(|draft| draft.item.name.clone()));

    for (path, feature) in before.features.iter().chain(&after.features) {
        // Includes moved and reformatted files, because only a comparison can tell that their
        // meaning is the same.
        seeds.paths.insert(path.to_string());
        seeds
            .names
            .extend(feature.steps.iter().map(|step| step.name.value.clone()));
    }

    seeds
}

/// Marks a new field as compatible if all data read under the contract is written by scenarios, and
/// conforms to the field.
fn allow_conforming_new_fields(drafts: &mut [DraftItemDiff], plans: &[Pipeline]) {
    for draft in drafts
        .iter_mut()
        .filter(|draft| draft.item.kind == ItemKind::Contract)
    {
        let new_fields = draft.changes.iter_mut().filter(|change| {
            change.rule.id == F001.id && change.producer == CompatibilityVerdict::Review
        });
        for change in new_fields
            .filter(|change| context::has_conforming_data(plans, &change.item.name, &change.part))
        {
            change.producer = CompatibilityVerdict::Compatible;
        }
    }
}

/// Whether the drafts have the same change, or one that explains why a part of the scenario runs
/// differently.
fn is_reported(drafts: &[DraftItemDiff], found: &ScenarioChange) -> bool {
    let ScenarioChange { change, uses, .. } = found;
    let is_same = |other: &ItemChange| other.rule.id == change.rule.id && other.part == change.part;
    // A newly added part cannot also have changed.
    let is_new = |other: &ItemChange| {
        [R001.id, W003.id, W011.id].contains(&other.rule.id) && other.part == change.part
    };
    let explains = |other: &ItemChange| {
        change.rule.id == P004.id
            && has_impact(other)
            && (change.part.is_empty() || is_part_of(&other.part, &change.part))
    };
    drafts.iter().any(|draft| {
        let is_used_step =
            draft.item.kind == ItemKind::Step && uses.as_ref() == Some(&draft.item.name);
        (draft.item == change.item
            && draft
                .changes
                .iter()
                .any(|other| is_same(other) || is_new(other) || explains(other)))
            || (is_used_step && draft.changes.iter().any(has_impact))
    })
}

/// Sets the impact of each finding. Extends the plans if other workspaces lead to more features of
/// this one.
fn add_impact(
    diff: &mut WorkspaceDiff,
    pair: &SidePair,
    seeds: &SelectionSeeds,
    plans: &mut ComparedPlans,
    [before, after]: [&ParsedFiles; 2],
    make_engine: MakeEngine<'_>,
) {
    let contracts = diff
        .items
        .iter()
        .filter(|item| item.item.kind == ItemKind::Contract && !item.findings.is_empty());
    let contracts: BTreeSet<String> = contracts.map(|item| item.item.name.clone()).collect();

    let old_names = old_scenario_names(plans);

    let repository = pair.repository.as_ref();
    let [base_files, head_files] = &pair.repository_files;
    let old = WorkspaceSearch {
        repository,
        side: &pair.base,
        files: base_files,
        version: IN_OLD_VERSION,
        seeds,
        contracts: &contracts,
        broken: &before.broken,
        make_engine,
    };
    let new = WorkspaceSearch {
        side: &pair.head,
        files: head_files,
        version: IN_NEW_VERSION,
        broken: &after.broken,
        ..old
    };

    for (search, pipelines, is_new) in [
        (old, &mut plans.before, false),
        (new, &mut plans.after, true),
    ] {
        let is_wanted = |finding: &&mut DiffFinding| {
            has_impact(&finding.change) && needs_new_plans(&finding.change) == is_new
        };
        let mut findings = diff
            .items
            .iter_mut()
            .flat_map(|item| &mut item.findings)
            .filter(is_wanted)
            .peekable();
        if pipelines.is_empty() || findings.peek().is_none() {
            continue;
        }

        let result = search.run(pipelines);
        if let Some(extended) = result.own {
            *pipelines = extended;
        }

        let engine = make_engine();
        let mut index = ImpactIndex::new(
            repository.map_or("", GitRepository::prefix),
            pipelines,
            &*engine,
        );
        for package in &result.packages {
            index.add_package(package);
        }
        for finding in findings {
            let mut change = finding.change.clone();
            if let Some(name) = old_names.get(&change.item).filter(|_| !is_new) {
                change.item.name.clone_from(name);
            }
            finding.impact = index.change_hits(&change);
        }

        // Skip problems that were already reported for the old version or for this workspace's
        // plans.
        let key = |problem: &Diagnostic| (problem.code.clone(), problem.span.path.clone());
        let reported: BTreeSet<(String, String)> = diff.problems.iter().map(key).collect();
        diff.problems.extend(
            result
                .problems
                .into_iter()
                .filter(|problem| !reported.contains(&key(problem))),
        );
    }
}

/// The name that each scenario has in the old plans.
fn old_scenario_names(plans: &ComparedPlans) -> BTreeMap<ChangedItem, String> {
    let old_name = |plan: &Pipeline| {
        let old = earlier_plan([&plans.before, &plans.after], plan)?;
        Some((ChangedItem::scenario(&plan.scenario), old.scenario.clone()))
    };
    plans.after.iter().filter_map(old_name).collect()
}

/// Whether the affected locations of a change are in the new plans.
///
/// Existing consumers are in the old plans. Only items that the old version does not have are
/// looked up in the new plans. If a step has new requirements, its existing uses may no longer
/// compile, so they are looked up in the old plans too.
fn needs_new_plans(change: &ItemChange) -> bool {
    let adds_requirements = change.item.kind == ItemKind::Step
        && change.rule.id != I001.id
        && (change.consumer.breaks() || change.producer.breaks());
    change.before.is_none() && !adds_requirements
}
