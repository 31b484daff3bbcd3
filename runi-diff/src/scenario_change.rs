//! Scenario changes caused by another file: a contract, a reusable step or `Runi.toml`.

use super::change::{FileSpan, ItemChange};
use super::text::is_part_of;
use runi_lang::ast::{ScenarioDef, Spanned};
use runi_lang::workspace::Workspace;
use runi_model::contract::AcceptedChange;
use runi_model::diagnostic::{DiagnosticSpan, TextRange};
use runi_model::name::slug;
use std::sync::Arc;

#[derive(Debug, Clone)]
pub(super) struct ScenarioChange {
    pub(super) change: ItemChange,
    /// The path and the text of the scenario's file in the old and in the new version.
    pub(super) files: [Option<(Arc<str>, Arc<str>)>; 2],
    /// The scenario's `@accept` tags in the new version.
    pub(super) accepted: Vec<(AcceptedChange, DiagnosticSpan)>,
    /// The reusable step that the changed part uses, if the change may follow from a change of that
    /// step.
    pub(super) uses: Option<String>,
}

impl ScenarioChange {
    /// Finds the files and the `@accept` tags of the scenario with this slug in the old and in the
    /// new version.
    pub(super) fn new(change: ItemChange, slug: &str, workspaces: [Option<&Workspace>; 2]) -> Self {
        let file = |workspace: &Workspace| {
            let (path, _) = workspace
                .scenarios()
                .find(|(_, facts)| facts.slug == slug)?;
            Some((Arc::<str>::from(path), workspace.text(path)?))
        };
        let accepted = workspaces[1].and_then(|workspace| {
            with_scenario(workspace, slug, |path, scenario| {
                located_accepts(path, &scenario.accepted)
            })
        });
        Self {
            change,
            files: workspaces.map(|workspace| workspace.and_then(file)),
            accepted: accepted.unwrap_or_default(),
            uses: None,
        }
    }
}

/// `@accept` tags with their locations.
pub(super) fn located_accepts(
    path: &str,
    accepted: &[Spanned<AcceptedChange>],
) -> Vec<(AcceptedChange, DiagnosticSpan)> {
    accepted
        .iter()
        .map(|accept| {
            (
                accept.value.clone(),
                DiagnosticSpan::range(path, accept.range),
            )
        })
        .collect()
}

/// The location of a part of a scenario. `range` finds the part.
pub(super) fn find_span(
    workspace: &Workspace,
    slug: &str,
    range: impl FnOnce(&ScenarioDef) -> Option<TextRange>,
) -> Option<FileSpan> {
    with_scenario(workspace, slug, |path, scenario| {
        Some(FileSpan {
            path: path.to_owned(),
            range: range(scenario)?,
        })
    })?
}

pub(super) fn find_sink(workspace: &Workspace, scenario: &str, name: &str) -> Option<FileSpan> {
    find_span(workspace, scenario, |scenario| {
        Some(
            scenario
                .sinks
                .iter()
                .find(|sink| sink.base_name() == name)?
                .range,
        )
    })
}

/// The location of the source, step or sink that the part of a change names, such as `trades` or
/// `trades.price`. The name of the scenario if there is none.
pub(super) fn find_part(workspace: &Workspace, slug: &str, part: &str) -> Option<FileSpan> {
    let is_part = |name: &str| is_part_of(part, name);
    find_span(workspace, slug, |scenario| {
        let source = scenario
            .sources
            .iter()
            .find(|source| is_part(&source.view()))
            .map(|source| source.range);
        let step = || {
            scenario
                .steps
                .iter()
                .find(|step| is_part(step.view()))
                .map(|step| step.range)
        };
        let sink = || {
            scenario
                .sinks
                .iter()
                .find(|sink| is_part(&sink.base_name()))
                .map(|sink| sink.range)
        };

        Some(
            source
                .or_else(step)
                .or_else(sink)
                .unwrap_or(scenario.name.range),
        )
    })
}

/// Calls `read` with the path of a scenario's file and the scenario.
fn with_scenario<T>(
    workspace: &Workspace,
    wanted: &str,
    read: impl FnOnce(&str, &ScenarioDef) -> T,
) -> Option<T> {
    let (path, _) = workspace
        .scenarios()
        .find(|(_, facts)| facts.slug == wanted)?;
    let feature = workspace.feature(path)?;
    let scenario = feature
        .units()
        .find(|scenario| slug(&scenario.name.value) == wanted)?;
    Some(read(path, scenario))
}
