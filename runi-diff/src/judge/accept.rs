//! Breaking changes that are approved with `@accept`.

use super::CompatibilityJudge;
use crate::change::{ChangedItem, ItemChange, ItemKind};
use crate::finding::FindingDecision;
use crate::text::tag_key;
use runi_model::compatibility::rules;
use runi_model::contract::{AcceptedChange, Contract};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::history::{accept_expired, accept_not_owner, accept_unknown_rule};

/// The `@accept` tags of a contract, with their locations.
pub(super) fn of_contract<'c>(
    contract: &'c Contract,
    path: &str,
) -> Vec<(&'c AcceptedChange, DiagnosticSpan)> {
    let span = |index| {
        DiagnosticSpan::item(
            path,
            format!("{}/{}", contract.name, tag_key("@accept", index)),
        )
    };
    contract
        .accepted
        .iter()
        .enumerate()
        .map(|(index, accept)| (accept, span(index)))
        .collect()
}

impl CompatibilityJudge<'_> {
    /// The `@accept` tags that are valid today. Adds a problem for each of the others.
    pub(super) fn valid_accepts<'c>(
        &self,
        item: &ChangedItem,
        accepts: Vec<(&'c AcceptedChange, DiagnosticSpan)>,
        path: &str,
        problems: &mut Vec<Diagnostic>,
    ) -> Vec<&'c AcceptedChange> {
        let mut valid = Vec::new();
        let owners = if accepts.is_empty() {
            Vec::new()
        } else {
            (self.owners)(path)
        };

        for (accept, span) in accepts {
            // Property codes accept findings of `runi test --properties`.
            let is_property = runi_model::diagnostics::properties::ALL
                .iter()
                .any(|code| code.id == accept.rule);
            if rules::find(&accept.rule).is_none() && !is_property {
                problems.push(accept_unknown_rule(span, &item.name, &accept.rule));
            } else if accept.until < self.today {
                problems.push(accept_expired(
                    span,
                    &item.name,
                    &accept.rule,
                    &accept.until.to_string(),
                ));
            } else if owners.is_empty()
                || owners
                    .iter()
                    .any(|owner| owner.eq_ignore_ascii_case(&accept.by))
            {
                valid.push(accept);
            } else {
                problems.push(accept_not_owner(
                    span,
                    &item.name,
                    &accept.rule,
                    &accept.by,
                    &owners,
                ));
            }
        }

        valid
    }
}

/// Returns [`FindingDecision::Accepted`] if one of the `@accept` tags covers the change.
pub(super) fn accepted(
    accepts: &[&AcceptedChange],
    change: &ItemChange,
) -> Option<FindingDecision> {
    let accept = accepts.iter().find(|accept| covers(accept, change))?;
    Some(FindingDecision::Accepted {
        by: accept.by.clone(),
        because: accept.because.clone(),
        until: accept.until,
    })
}

/// Whether an `@accept` covers a change: the rule must match, and `on=` must be absent, the changed
/// part, or its parent.
///
/// The parent is the column that contains a nested field, or the sink that contains a column.
fn covers(accept: &AcceptedChange, change: &ItemChange) -> bool {
    let is_parent = |on: &String| match change.item.kind {
        ItemKind::Contract => change.columns.contains(on),
        ItemKind::Workspace => false,
        ItemKind::Scenario | ItemKind::Step => change
            .part
            .strip_prefix(on.as_str())
            .is_some_and(|rest| rest.starts_with('.')),
    };
    rules::find(&accept.rule).is_some_and(|rule| rule.id == change.rule.id)
        && accept
            .on
            .as_ref()
            .is_none_or(|on| *on == change.part || is_parent(on))
}
