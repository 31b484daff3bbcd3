//! The columns of a scenario's sources and steps, even if it has errors.

use super::api::{StepEntry, WorkspaceLookup};
use super::column::TracedColumn;
use super::ctx::CheckContext;
use super::resolve::find_definition;
use super::scenario::ScenarioChecker;
use crate::ast::{FeatureFile, ScenarioDef, StepUse};
use runi_model::sql::{ColumnRef, Influence, SqlEngine};
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub(crate) struct ColumnFacts {
    pub(crate) name: String,
    /// The type as it is written in a contract.
    pub(crate) ty: String,
    pub(crate) is_never_null: bool,
    /// The contract and the field whose values it has without a change.
    pub(crate) field: Option<(String, String)>,
    /// The sensitive fields that it reveals, each with its labels.
    pub(crate) sensitive: Vec<(String, String)>,
    /// The columns of sources from which it is derived.
    pub(crate) origins: Vec<(ColumnRef, Influence)>,
}

/// The columns of each source, and then of each step. A view with errors may have none.
pub(crate) fn columns_of_views(
    path: &str,
    file: &FeatureFile,
    scenario: &ScenarioDef,
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
) -> Vec<Vec<ColumnFacts>> {
    let ctx = CheckContext::new(path, lookup, engine);
    let checker = ScenarioChecker::run(&ctx, file, scenario, false, &|_| 0);
    checker
        .views
        .iter()
        .map(|view| view.cols.iter().map(|col| facts(col, scenario)).collect())
        .collect()
}

fn facts(col: &TracedColumn, scenario: &ScenarioDef) -> ColumnFacts {
    let field = col
        .origins
        .keys()
        .next()
        .filter(|_| col.is_unchanged())
        .and_then(|origin| {
            let source = scenario
                .sources
                .iter()
                .find(|source| source.view() == origin.view)?;
            Some((
                source.args.text("contract")?.to_owned(),
                origin.column.clone(),
            ))
        });

    let mut sensitive = Vec::new();
    for influencer in col.value.iter().chain(col.presence().iter()) {
        let labels: Vec<String> = influencer
            .field
            .labels
            .iter()
            .map(ToString::to_string)
            .collect();
        sensitive.push((influencer.field.name.clone(), labels.join(" ")));
    }
    sensitive.sort_unstable();
    sensitive.dedup();

    ColumnFacts {
        name: col.column.name.clone(),
        ty: col.column.ty.to_string(),
        is_never_null: !col.column.nullable,
        field,
        sensitive,
        origins: col
            .origins
            .iter()
            .map(|(origin, how)| (origin.clone(), how.influence))
            .collect(),
    }
}

/// The reusable step that a step of a scenario uses.
pub(crate) fn definition_of(
    path: &str,
    file: &FeatureFile,
    (scenario, step): (&ScenarioDef, &StepUse),
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
) -> Option<Arc<StepEntry>> {
    step.body.is_empty().then(|| {
        find_definition(
            &CheckContext::new(path, lookup, engine),
            file,
            scenario,
            step,
        )
    })?
}
