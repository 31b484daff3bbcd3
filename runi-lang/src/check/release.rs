//! `@release`: declassifies what a step derives from a sensitive field.

use super::api::ReleaseFacts;
use super::choices::RowChoices;
use super::column::TracedColumn;
use super::ctx::CheckContext;
use super::labeled::WorkspaceScenarios;
use super::labels::PrivacyLabels;
use super::scenario::ScenarioView;
use crate::ast::{SourceTag, Spanned, StepUse};
use runi_model::contract::PrivacyRelease;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::privacy::{
    ambiguous_release, release_expired, release_expires_soon, release_without_effect,
};
use runi_model::scalar::Date;
use runi_model::sql::{ColumnRef, Dependence, MaskSet};
use std::collections::BTreeSet;

/// The prefix of the view names in the origins that [`mark`] adds. No real view has such a name.
const MARK: &str = "\0";

/// Marks the columns with released fields that a step can read. After type checking, the marks show
/// what it derived from them.
pub(super) fn mark(step: &StepUse, views: &mut [ScenarioView]) {
    for (at, col) in views.iter_mut().flat_map(|view| &mut view.cols).enumerate() {
        for PrivacyRelease { field, .. } in step.releases.iter().map(|release| &release.value) {
            if [&col.value, col.presence()]
                .into_iter()
                .flat_map(PrivacyLabels::iter)
                .any(|influencer| influencer.field.has_name(field))
            {
                col.origins.insert(
                    ColumnRef {
                        view: format!("{MARK}{at}"),
                        column: field.clone(),
                    },
                    Dependence::IDENTITY,
                );
            }
        }
    }
}

/// Removes the marks.
pub(super) fn unmark<'c>(cols: impl Iterator<Item = &'c mut TracedColumn>) {
    cols.for_each(|col| col.origins.retain(|origin| !origin.view.starts_with(MARK)));
}

/// Removes the released fields' labels from a step's results and its own row choices. `inherited`
/// are the choices of its inputs.
pub(super) fn apply(
    ctx: &CheckContext<'_>,
    step: &StepUse,
    cols: &mut [TracedColumn],
    rows: &mut RowChoices,
    inherited: &RowChoices,
) {
    for Spanned {
        value: PrivacyRelease { field, .. },
        range,
    } in &step.releases
    {
        let known = fields(cols, rows);
        let called: Vec<String> = known
            .iter()
            .filter(|name| *name == field || name.rsplit('.').next() == Some(field))
            .cloned()
            .collect();
        if called.len() > 1 {
            ctx.emit(ambiguous_release(ctx.span(*range), field, &called));
            continue;
        }

        let mut is_used = rows.release(field, inherited);
        for col in cols.iter_mut() {
            is_used |= col.release(field);
        }

        if !is_used {
            let unchanged = |col: &&TracedColumn| {
                col.value
                    .iter()
                    .any(|influencer| influencer.field.has_name(field))
            };
            let kept: Vec<String> = cols
                .iter()
                .filter(unchanged)
                .map(|col| col.column.name.clone())
                .collect();
            ctx.emit(release_without_effect(
                ctx.span(*range),
                step.view(),
                field,
                &kept,
                &known,
            ));
        }
    }
}

/// Removes the released fields' labels from the row choices of a source's contract rules.
pub(super) fn apply_to_source(
    ctx: &CheckContext<'_>,
    source: &SourceTag,
    name: &str,
    rows: &mut RowChoices,
) {
    for Spanned {
        value: PrivacyRelease { field, .. },
        range,
    } in &source.releases
    {
        if !rows.release(field, &RowChoices::default()) {
            ctx.emit(release_without_effect(
                ctx.span(*range),
                name,
                field,
                &[],
                &fields(&[], rows),
            ));
        }
    }
}

/// How long before its expiry a release is reported, in seconds.
const NOTICE: i64 = 30 * 24 * 60 * 60;

/// Reports releases that have expired or expire soon. `now` is a Unix timestamp in seconds.
pub(crate) fn check_expiry(scenarios: &WorkspaceScenarios<'_>, now: i64) -> Vec<Diagnostic> {
    let (today, soon) = (Date::from_unix(now), Date::from_unix(now + NOTICE));
    let releases = scenarios
        .iter()
        .flat_map(|(file, facts)| facts.releases.iter().map(move |facts| (*file, facts)));
    let problem = |(file, ReleaseFacts { view, release, at }): (&str, &ReleaseFacts)| {
        let span = DiagnosticSpan {
            path: file.to_owned(),
            at: at.clone(),
        };
        match release.until? {
            until if until < today => Some(release_expired(span, view, release, until)),
            until if until < soon => Some(release_expires_soon(span, view, release, until)),
            _ => None,
        }
    };
    releases.filter_map(problem).collect()
}

/// The sensitive fields that a step's output still reveals.
fn fields(cols: &[TracedColumn], rows: &RowChoices) -> Vec<String> {
    let of_rows = rows.labels();
    let all = cols
        .iter()
        .flat_map(|col| [&col.value, col.presence()])
        .chain([&of_rows]);
    let names: BTreeSet<String> = all
        .flat_map(PrivacyLabels::iter)
        .map(|influencer| influencer.field.name.clone())
        .collect();
    names.into_iter().collect()
}

impl TracedColumn {
    /// Releases the field if the step derived the column from it, and returns whether it did. A
    /// column that contains the values, or their items, fields or entries, is not released: a
    /// release covers results, not the data itself.
    fn release(&mut self, field: &str) -> bool {
        let read = self
            .origins
            .iter()
            .filter(|(origin, _)| origin.view.starts_with(MARK) && origin.column == field);
        let read: Vec<Dependence> = read.map(|(_, how)| *how).collect();
        if read.is_empty() || read.iter().any(|how| how.masks.has(MaskSet::CONTAINED)) {
            return false;
        }
        self.release_labels(field);
        true
    }
}
