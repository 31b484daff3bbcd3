//! Compiles the features of both versions that a change can affect.

use super::change::ItemChange;
use super::context;
use super::contract::MakeEngine;
use super::drift::{is_reported, new_mismatches};
use super::impact::WorkspacePlans;
use super::other_workspaces::WorkspaceSearch;
use super::outputs::{ConsumerIndexes, changed_columns, have_other_columns};
use super::request::{RequestError, SidePair};
use super::scenario_change::{ScenarioChange, find_sink};
use super::selection::{SelectedFiles, SelectionSeeds, select_files};
use super::side::{DiffSide, ParsedFiles};
use super::stored_state::{self, VersionPlans};
use crate::git::GitRepository;
use runi_lang::workspace::{CheckReport, FileTree, OpenError, Workspace, manifest};
use runi_model::compatibility::rules::{P002, P003};
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::history::not_analyzed;
use runi_model::diagnostics::names::READER_MISMATCH;
use runi_model::diagnostics::workspace::MISSING_PATH;
use runi_model::ir::Pipeline;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How messages refer to the old side.
pub(super) const IN_OLD_VERSION: &str = "in the old version";
/// How messages refer to the new side.
pub(super) const IN_NEW_VERSION: &str = "in the new version";

/// The plans of both versions, and the problems of features that could not be planned.
#[derive(Debug, Default)]
pub(super) struct ComparedPlans {
    pub(super) before: Vec<Pipeline>,
    pub(super) after: Vec<Pipeline>,
    /// Features that could not be planned.
    pub(super) problems: Vec<Diagnostic>,
    /// Sinks and steps of the new version that no longer match an unchanged contract, or the
    /// contracts of their consumers.
    pub(super) changes: Vec<ScenarioChange>,
    /// Scenarios whose compiled plans differ, whether or not their source text changed.
    pub(super) context_changes: Vec<ScenarioChange>,
    /// The errors that only the new version has, and the texts of their files.
    pub(super) errors: Vec<Diagnostic>,
    pub(super) error_texts: BTreeMap<String, Arc<str>>,
}

/// Plans the affected features of both sides.
///
/// # Errors
/// If a side cannot be listed.
pub(super) fn plan_both(
    pair: &SidePair,
    seeds: &SelectionSeeds,
    parsed: [&ParsedFiles; 2],
    make_engine: MakeEngine<'_>,
) -> Result<ComparedPlans, RequestError> {
    let [old, new] = compile_both([&pair.base, &pair.head], seeds, make_engine)?;
    let [before, after] = parsed;
    let mut plans = ComparedPlans::default();
    if let Some(old) = &old {
        plans.before = old.pipelines(&before.broken, &[], &mut plans.problems);
    }

    if let Some(new) = &new {
        plans.changes = new_mismatches(
            old.as_ref().map(|old| &old.workspace),
            &new.workspace,
            parsed,
        );
        plans.errors = new.new_errors(old.as_ref(), &plans.changes, &after.broken);
        let text = |error: &Diagnostic| {
            Some((
                error.span.path.clone(),
                Arc::clone(new.report.sources.get(&error.span.path)?),
            ))
        };
        plans.error_texts = plans.errors.iter().filter_map(text).collect();

        let mut problems = Vec::new();
        // Errors that are already reported as findings are not repeated as problems.
        plans.after = new.pipelines(&after.broken, &plans.changes, &mut problems);
        // The impact is found in the old plans. So a feature with an old plan is followed, even if
        // its new version has errors.
        problems.retain(|problem| {
            !plans
                .before
                .iter()
                .any(|plan| plan.origin.path == problem.span.path)
        });
        // New errors are reported separately.
        problems.retain(|problem| {
            !plans
                .errors
                .iter()
                .any(|error| error.span.path == problem.span.path)
        });
        plans.problems.extend(problems);
    }

    if let (Some(old), Some(new)) = (&old, &new) {
        let workspaces = [&old.workspace, &new.workspace];
        let pipelines = [&plans.before[..], &plans.after[..]];
        let engine = make_engine();
        let packages = if have_other_columns(pipelines) {
            readers(pair, seeds, after, pipelines[1], make_engine)
        } else {
            Vec::new()
        };
        let readers = ConsumerIndexes {
            directory: pair.repository.as_ref().map_or("", GitRepository::prefix),
            packages: &packages,
        };

        let mut changes = changed_columns(workspaces, pipelines, readers, make_engine);
        changes.extend(stored_state_changes(pair, workspaces, pipelines));
        plans.context_changes = context::changes(workspaces, pipelines, &*engine);
        // These findings describe the same problem, from the side of the writer.
        let breaks_reader =
            |found: &ScenarioChange| [P002.id, P003.id].contains(&found.change.rule.id);
        if changes.iter().any(breaks_reader) {
            plans
                .errors
                .retain(|error| error.code != READER_MISMATCH.id);
        }
        plans.changes.extend(changes);
    }

    Ok(plans)
}

/// Compiles the features that the seeds can affect. A side without files to compile is `None`.
///
/// # Errors
/// If a side cannot be listed.
pub(super) fn compile_both<'a>(
    sides: [&DiffSide; 2],
    seeds: &SelectionSeeds,
    make_engine: MakeEngine<'a>,
) -> Result<[Option<CompiledSide<'a>>; 2], RequestError> {
    let [old, new] = sides;
    let files = select_files(&sides, seeds);
    let files = files.map_err(|source| OpenError::Io {
        path: format!("{} or {}", old.info.name, new.info.name),
        source,
    })?;
    let mut files = files.into_iter();
    let mut compile = |side, version| {
        CompiledSide::of_files(
            files.next(),
            side,
            PlanOptions {
                version,
                make_engine,
            },
        )
    };
    Ok([compile(old, IN_OLD_VERSION)?, compile(new, IN_NEW_VERSION)?])
}

/// The plans of other workspaces that read the outputs of the new version.
fn readers(
    pair: &SidePair,
    seeds: &SelectionSeeds,
    after: &ParsedFiles,
    plans: &[Pipeline],
    make_engine: MakeEngine<'_>,
) -> Vec<WorkspacePlans> {
    let search = WorkspaceSearch {
        repository: pair.repository.as_ref(),
        side: &pair.head,
        files: &pair.repository_files[1],
        version: IN_NEW_VERSION,
        seeds,
        contracts: &BTreeSet::new(),
        broken: &after.broken,
        make_engine,
    };
    search.run(plans).packages
}

/// Reports sinks whose stored state no longer fits. A renamed workspace and other secrets also
/// affect unchanged scenarios, so the environment comparison handles those cases.
fn stored_state_changes(
    pair: &SidePair,
    workspaces: [&Workspace; 2],
    [old, new]: [&[Pipeline]; 2],
) -> Vec<ScenarioChange> {
    let workspace = &pair.head.manifest.name;
    let versions = [
        VersionPlans {
            workspace,
            plans: old,
        },
        VersionPlans {
            workspace,
            plans: new,
        },
    ];

    let changes = new.iter().flat_map(|plan| {
        stored_state::changes(versions, plan, false)
            .into_iter()
            .map(move |change| (plan, change))
    });
    let located = |(plan, mut change): (&Pipeline, ItemChange)| {
        [change.before, change.after] =
            workspaces.map(|workspace| find_sink(workspace, &plan.slug, &change.part));
        ScenarioChange::new(change, &plan.slug, workspaces.map(Some))
    };
    changes.map(located).collect()
}

/// Options for planning one side.
#[derive(Clone, Copy)]
pub(super) struct PlanOptions<'a> {
    /// [`IN_OLD_VERSION`] or [`IN_NEW_VERSION`].
    pub(super) version: &'a str,
    pub(super) make_engine: MakeEngine<'a>,
}

/// Plans the features of a side that the seeds can affect. Adds a problem for each feature that
/// could not be planned completely, except those in `broken`.
///
/// # Errors
/// If the side cannot be listed.
pub(super) fn plan_side(
    side: &DiffSide,
    seeds: &SelectionSeeds,
    options: PlanOptions<'_>,
    broken: &BTreeSet<Arc<str>>,
    problems: &mut Vec<Diagnostic>,
) -> Result<Vec<Pipeline>, RequestError> {
    let files = select_files(&[side], seeds);
    let mut files = files.map_err(|source| OpenError::Io {
        path: side.info.name.clone(),
        source,
    })?;
    let compiled = CompiledSide::of_files(files.pop(), side, options)?;
    Ok(compiled
        .map(|compiled| compiled.pipelines(broken, &[], problems))
        .unwrap_or_default())
}

/// The compiled features of one side.
pub(super) struct CompiledSide<'a> {
    options: PlanOptions<'a>,
    pub(super) workspace: Workspace,
    pub(super) report: CheckReport,
}

impl<'a> CompiledSide<'a> {
    /// Compiles all features of a tree.
    ///
    /// # Errors
    /// If the tree cannot be read.
    pub(super) fn new(
        tree: Arc<dyn FileTree>,
        environment: &str,
        options: PlanOptions<'a>,
    ) -> Result<Self, RequestError> {
        let mut workspace = Workspace::with_tree(tree, Some(environment))?;
        let report = workspace.check(options.make_engine)?;
        Ok(Self {
            options,
            workspace,
            report,
        })
    }

    /// Compiles the selected files. Returns `None` if there are none, or only a contract without a
    /// workspace.
    fn of_files(
        files: Option<SelectedFiles>,
        side: &DiffSide,
        options: PlanOptions<'a>,
    ) -> Result<Option<Self>, RequestError> {
        let files = files.filter(|files| !files.is_empty() && files.read(manifest::FILE).is_ok());
        files
            .map(|files| Self::new(Arc::new(files), &side.environment().name, options))
            .transpose()
    }

    /// The errors introduced since the old version, at most one per file. Skips errors in
    /// `reported`, files in `broken`, and missing data, which depends on the host.
    pub(super) fn new_errors(
        &self,
        old: Option<&Self>,
        reported: &[ScenarioChange],
        broken: &BTreeSet<Arc<str>>,
    ) -> Vec<Diagnostic> {
        let old_errors = old
            .iter()
            .flat_map(|old| &old.report.diagnostics)
            .filter(|problem| problem.is_error());
        let known: BTreeSet<(&str, &str)> = old_errors
            .map(|problem| (problem.code.as_str(), problem.message.as_str()))
            .collect();

        let is_new = |problem: &&Diagnostic| {
            problem.is_error()
                && !known.contains(&(problem.code.as_str(), problem.message.as_str()))
                && problem.code != MISSING_PATH.id
                && !is_reported(problem, reported)
                && !broken.contains(problem.span.path.as_str())
        };

        let mut seen = BTreeSet::new();
        self.report
            .diagnostics
            .iter()
            .filter(is_new)
            .filter(|problem| seen.insert(&problem.span.path))
            .cloned()
            .collect()
    }

    /// The plans. Adds a problem for each feature that could not be planned completely, except
    /// those in `broken` and those whose errors are in `reported`.
    fn pipelines(
        &self,
        broken: &BTreeSet<Arc<str>>,
        reported: &[ScenarioChange],
        problems: &mut Vec<Diagnostic>,
    ) -> Vec<Pipeline> {
        let Self {
            options,
            workspace,
            report,
        } = self;
        // Scenarios with cyclic dependencies have no plan.
        let pipelines = workspace
            .pipelines(&*(options.make_engine)(), &[])
            .unwrap_or_default();

        let planned: BTreeSet<(&str, &str)> = pipelines
            .iter()
            .map(|plan| (plan.origin.path.as_str(), plan.slug.as_str()))
            .collect();
        let is_planned = |path: &str| {
            let mut scenarios = workspace
                .scenarios()
                .filter(|(file, _)| *file == path)
                .peekable();
            scenarios.peek().is_some()
                && scenarios.all(|(_, facts)| planned.contains(&(path, facts.slug.as_str())))
        };

        let errors = report
            .diagnostics
            .iter()
            .filter(|problem| problem.is_error() && problem.span.path.ends_with(".dsl"));
        let mut seen: BTreeSet<&str> = BTreeSet::new();
        for problem in errors.filter(|problem| !is_reported(problem, reported)) {
            let path = problem.span.path.as_str();
            // Errors that matter only at run time, such as missing data, do not affect the plan.
            // Syntax errors (E00xx) do.
            let is_complete = !problem.code.starts_with("E00") && is_planned(path);
            // One problem per file is enough.
            if !is_complete && !broken.contains(path) && seen.insert(path) {
                problems.push(not_analyzed(
                    path,
                    options.version,
                    &format!("{} ({})", problem.message, problem.code),
                ));
            }
        }

        pipelines
    }
}
