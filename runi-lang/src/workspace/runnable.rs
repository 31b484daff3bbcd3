//! Decides which of the selected scenarios may run.

use super::files::FileRole;
use super::{CheckReport, Workspace};
use crate::check::ScenarioFacts;
use crate::select::SelectError;
use runi_model::diagnostic::{Diagnostic, Severity};
use runi_model::diagnostics::contracts::SOURCE_WITHOUT_CONTRACT;
use runi_model::diagnostics::names::{
    CONNECTOR_ARGUMENT, UNKNOWN_CONNECTOR, UNKNOWN_CONTRACT, UNKNOWN_VARIABLE,
};
use runi_model::diagnostics::syntax;
use runi_model::diagnostics::workspace::{
    DUPLICATE_CONTRACT, MISSING_PATH, MISSING_SECRET, UNREADABLE_FILE, unreadable_file,
};
use runi_model::ir::Pipeline;
use runi_model::sql::SqlEngine;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// The selected scenarios, and the errors that prevent them from running.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunnableScenarios {
    /// The pipelines, upstream first.
    pub pipelines: Vec<Pipeline>,
    /// If there is an error, none of the scenarios may run.
    pub errors: Vec<Diagnostic>,
    /// The warnings about the selected scenarios and the files that they use.
    pub warnings: Vec<Diagnostic>,
    /// Whether every selected scenario has a pipeline, except for drafts.
    pub is_complete: bool,
    /// The titles of selected scenarios that contain only narration, so that there is nothing to
    /// run.
    pub drafts: Vec<String>,
    /// The result of [`Self::missing_requirements`], by the slug of the pipeline.
    missing_by_slug: BTreeMap<String, Vec<String>>,
}

impl RunnableScenarios {
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_complete && self.errors.is_empty()
    }

    /// The files and secrets that a valid scenario needs and that are missing, one message each.
    /// Empty if other errors prevent it from running.
    #[must_use]
    pub fn missing_requirements(&self, pipeline: &Pipeline) -> Vec<String> {
        self.missing_by_slug
            .get(&pipeline.slug)
            .cloned()
            .unwrap_or_default()
    }
}

/// Whether the error is about a missing file or secret.
fn is_missing(error: &Diagnostic) -> bool {
    [MISSING_PATH.id, MISSING_SECRET.id].contains(&error.code.as_str())
}

/// Whether the error can leave the contract or location of a source or sink unknown. Its data would
/// not be marked as sensitive, so another scenario could read it without its labels (E0504).
fn can_hide_labels(error: &Diagnostic) -> bool {
    let of_files = [&UNREADABLE_FILE, &DUPLICATE_CONTRACT];
    let of_tags = [
        &UNKNOWN_CONTRACT,
        &SOURCE_WITHOUT_CONTRACT,
        &UNKNOWN_CONNECTOR,
        &CONNECTOR_ARGUMENT,
        &UNKNOWN_VARIABLE,
    ];
    syntax::ALL
        .iter()
        .chain(&of_files)
        .chain(&of_tags)
        .any(|code| code.id == error.code)
}

/// The files whose errors prevent a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ErrorScope {
    Workspace,
    /// Only the files that the selected scenarios use.
    UsedFiles,
}

/// Whether a missing source file or secret prevents a selection from running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingRequirements {
    /// No scenario starts.
    Reject,
    /// Only the scenarios that need it fail, once they run.
    Allow,
}

impl Workspace {
    /// Finds the errors in `report` that prevent the selected scenarios from running. Without
    /// selectors, all scenarios are selected.
    ///
    /// An error in another team's feature does not stop a valid scenario. Only errors in files that
    /// the selection uses count: its features, the contracts, steps and sinks that they use directly
    /// or indirectly, and its herds. An error that can hide which data is sensitive always counts.
    /// So does an unused override of the environment, if it may be meant for a selected scenario. A
    /// missing file or secret counts only if a selected scenario needs it.
    ///
    /// # Errors
    /// When a selector matches nothing, or when the selection has a cycle.
    pub fn runnable(
        &self,
        engine: &dyn SqlEngine,
        report: &CheckReport,
        selectors: &[String],
        missing: MissingRequirements,
    ) -> Result<RunnableScenarios, SelectError> {
        let scope = if selectors.is_empty() {
            ErrorScope::Workspace
        } else {
            ErrorScope::UsedFiles
        };
        Ok(self.build_runnable(engine, report, &self.select(selectors)?, scope, missing))
    }

    /// As [`Self::runnable`] without selectors and with [`MissingRequirements::Allow`], but it
    /// builds only the pipelines of these files, in the order of the files.
    #[must_use]
    pub fn runnable_in(
        &self,
        engine: &dyn SqlEngine,
        report: &CheckReport,
        paths: &BTreeSet<&str>,
    ) -> RunnableScenarios {
        self.build_runnable(
            engine,
            report,
            &self
                .scenarios()
                .filter(|(path, _)| paths.contains(path))
                .collect::<Vec<_>>(),
            ErrorScope::Workspace,
            MissingRequirements::Allow,
        )
    }

    fn build_runnable(
        &self,
        engine: &dyn SqlEngine,
        report: &CheckReport,
        selected: &[(&str, &ScenarioFacts)],
        scope: ErrorScope,
        missing: MissingRequirements,
    ) -> RunnableScenarios {
        let pipelines = self.build(engine, selected);
        let features: BTreeSet<&str> = selected.iter().map(|(path, _)| *path).collect();

        // A draft has no pipeline. So the other files need not be read again.
        let built: BTreeSet<(&str, &str)> = pipelines
            .iter()
            .map(|built| (built.origin.path.as_str(), built.slug.as_str()))
            .collect();
        let unbuilt = selected
            .iter()
            .filter(|(path, facts)| !built.contains(&(*path, facts.slug.as_str())));
        let drafts: Vec<String> = unbuilt
            .filter(|(path, facts)| self.is_draft(path, &facts.slug))
            .map(|(_, facts)| facts.name.clone())
            .collect();
        let is_complete = pipelines.len() + drafts.len() == selected.len();

        // If a scenario has no pipeline, all errors are shown, because any of them may be the
        // cause.
        let used_files =
            (scope == ErrorScope::UsedFiles && is_complete).then(|| self.used_files(&features));
        let has_other_labels = LazyCell::new(|| self.may_have_labels_outside(&features, report));
        let is_needed = |error: &Diagnostic| {
            selected
                .iter()
                .any(|(path, facts)| self.concerns(error, path, facts))
        };
        let is_relevant = |diagnostic: &&Diagnostic| {
            used_files.as_ref().is_none_or(|used_files| {
                let mut labels = diagnostic.labels.iter();
                // The selection does not need the inputs and secrets of other scenarios.
                used_files.contains(diagnostic.span.path.as_str())
                    && (!is_missing(diagnostic) || is_needed(diagnostic))
                    || can_hide_labels(diagnostic) && *has_other_labels
                    || labels.any(|label| features.contains(label.span.path.as_str()))
            })
        };
        let counts = |diagnostic: &&Diagnostic| {
            diagnostic.is_error()
                && (missing == MissingRequirements::Reject || !is_missing(diagnostic))
        };

        let mut errors: Vec<Diagnostic> = report
            .diagnostics
            .iter()
            .filter(counts)
            .filter(is_relevant)
            .cloned()
            .collect();
        if !is_complete && errors.is_empty() {
            errors.extend(features.iter().filter_map(|path| self.unreadable(path)));
        }
        errors.extend(self.override_errors(selected, scope));

        let is_selected_warning = |diagnostic: &&Diagnostic| {
            let path = diagnostic.span.path.as_str();
            diagnostic.severity == Severity::Warning
                && used_files.as_ref().is_none_or(|used_files| {
                    used_files.contains(path) && (!features.contains(path) || is_needed(diagnostic))
                })
        };
        let warnings = report.diagnostics.iter().filter(is_selected_warning);

        RunnableScenarios {
            missing_by_slug: self.missing_by_slug(selected, &errors),
            pipelines,
            errors,
            warnings: warnings.cloned().collect(),
            is_complete,
            drafts,
        }
    }

    /// Whether the error is in the scenario's file, and not inside another of its scenarios.
    fn concerns(&self, error: &Diagnostic, path: &str, facts: &ScenarioFacts) -> bool {
        if error.span.path != path {
            return false;
        }
        let (Some(range), Some(feature)) = (error.span.text_range(), self.feature(path)) else {
            return true;
        };

        let slug = facts.part_of.as_ref().unwrap_or(&facts.slug);
        feature
            .scenarios
            .iter()
            .filter(|scenario| scenario.range.contains_range(range))
            .all(|scenario| runi_model::name::slug(&scenario.name.value) == *slug)
    }

    fn missing_by_slug(
        &self,
        selected: &[(&str, &ScenarioFacts)],
        errors: &[Diagnostic],
    ) -> BTreeMap<String, Vec<String>> {
        let mut messages = BTreeMap::<String, Vec<String>>::new();
        for error in errors.iter().filter(|error| is_missing(error)) {
            for (path, facts) in selected {
                if self.concerns(error, path, facts) {
                    let message = format!("{}: {}", error.code, error.message);
                    messages
                        .entry(facts.slug.clone())
                        .or_default()
                        .push(message);
                }
            }
        }
        messages
    }

    /// The warnings about unused overrides that prevent the selection from running, as errors.
    fn override_errors(
        &self,
        selected: &[(&str, &ScenarioFacts)],
        scope: ErrorScope,
    ) -> Vec<Diagnostic> {
        self.unused_overrides()
            .into_iter()
            .filter(|unused| {
                scope == ErrorScope::Workspace
                    || selected
                        .iter()
                        .map(|(_, facts)| facts.part_of.as_ref().unwrap_or(&facts.slug))
                        .any(|slug| unused.scenarios.contains(slug))
            })
            .filter_map(|unused| self.manifest().apply_lint(&unused.warning))
            // If the lint is denied, the report already has the error.
            .filter(|warning| !warning.is_error())
            .map(|warning| Diagnostic {
                severity: Severity::Error,
                ..warning
            })
            .collect()
    }

    /// Whether a feature other than these could label data as sensitive.
    fn may_have_labels_outside(&self, features: &BTreeSet<&str>, report: &CheckReport) -> bool {
        let is_other_feature =
            |path: &str| FileRole::of(path) == Some(FileRole::Feature) && !features.contains(path);
        let is_in_contract = |error: &Diagnostic| {
            can_hide_labels(error) && FileRole::of(&error.span.path) == Some(FileRole::Contract)
        };
        let has_labels = || {
            self.contracts()
                .iter()
                .any(|entry| !entry.binding.contract.sensitive_fields().is_empty())
        };
        let mut paths = self.files.keys().map(|path| &**path).chain(
            report
                .diagnostics
                .iter()
                .map(|found| found.span.path.as_str()),
        );
        paths.any(is_other_feature)
            && (report.diagnostics.iter().any(is_in_contract) || has_labels())
    }

    /// The error for a file that has not changed since its last check, but cannot be read any more.
    fn unreadable(&self, path: &str) -> Option<Diagnostic> {
        self.tree
            .read(path)
            .err()
            .map(|error| unreadable_file(path, &error.to_string().to_lowercase()))
    }

    /// Whether a scenario has no source, no step and no sink.
    fn is_draft(&self, path: &str, slug: &str) -> bool {
        let feature = self.feature(path);
        let scenario = feature
            .iter()
            .flat_map(|feature| &feature.scenarios)
            .find(|scenario| runi_model::name::slug(&scenario.name.value) == slug);
        scenario.is_some_and(|scenario| {
            !scenario.damaged
                && scenario.sources.is_empty()
                && scenario.steps.is_empty()
                && scenario.sinks.is_empty()
        })
    }

    /// All files that these features use, including the features, `Runi.toml` and `Runi.lock`.
    fn used_files(&self, features: &BTreeSet<&str>) -> BTreeSet<String> {
        let mut used: BTreeSet<String> = [
            super::manifest::FILE.to_owned(),
            super::lock::FILE.to_owned(),
        ]
        .into();
        let mut open: Vec<String> = features.iter().map(|path| (*path).to_owned()).collect();
        let mut herds = BTreeSet::new();

        while let Some(path) = open.pop() {
            if !used.insert(path.clone()) {
                continue;
            }
            if let Some(feature) = self
                .feature(&path)
                .filter(|_| features.contains(path.as_str()))
            {
                herds.extend(
                    feature
                        .scenarios
                        .iter()
                        .filter_map(|scenario| Some(scenario.herd.as_ref()?.value.clone())),
                );
            }
            open.extend(self.dependencies(&path));
        }

        let of_herds = self
            .files
            .iter()
            .filter(|(_, file)| file.herd().is_some_and(|herd| herds.contains(&herd.name)));
        used.extend(of_herds.map(|(path, _)| path.to_string()));
        used
    }
}
