//! Detects values that are masked twice. The hash of a hash no longer joins with the original's
//! hash.

use super::api::EndpointFacts;
use super::labeled::{LabeledSinks, LinkResolver, WorkspaceScenarios};
use super::scenario::ScenarioChecker;
use super::sinks::CheckedSink;
use runi_model::contract::Mask;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::privacy::{masked_again, previous_is_masked};
use std::collections::BTreeSet;

/// Whether masking a value twice gives another result than masking it once.
fn changes_again(mask: &Mask) -> bool {
    matches!(mask, Mask::Hash | Mask::Tokenise | Mask::Encrypt)
}

/// Reports masked fields of earlier outputs of the same scenario that each run would mask again, or
/// that are compared with other values.
pub(super) fn check_previous(checker: &ScenarioChecker<'_, '_>, sinks: &[CheckedSink]) {
    let ctx = checker.ctx;
    for (source, endpoint) in checker
        .scenario
        .sources
        .iter()
        .zip(&checker.endpoints)
        .filter(|(_, endpoint)| endpoint.previous)
    {
        let view = source.view();
        let Some(entry) = ctx.contract_of(&source.args) else {
            continue;
        };
        let is_masked = |field: &str| {
            entry
                .binding
                .contract
                .field(field)
                .is_some_and(|field| field.sensitivity.mask.as_ref().is_some_and(changes_again))
        };

        let again = sinks
            .iter()
            .flat_map(|sink| &sink.masked)
            .filter(|masked| masked.source == view && changes_again(&masked.mask));
        let mut fields: BTreeSet<&str> = again
            .map(|masked| masked.field.as_str())
            .filter(|field| is_masked(field))
            .collect();

        for labels in sinks.iter().flat_map(|sink| sink.choices.labels_of_each()) {
            let (own, others): (Vec<_>, Vec<_>) = labels
                .iter()
                .map(|influencer| &influencer.field)
                .partition(|field| field.view == view);
            if !others.is_empty() {
                fields.extend(
                    own.into_iter()
                        .map(|field| field.column())
                        .filter(|field| is_masked(field)),
                );
            }
        }

        if !fields.is_empty() {
            ctx.emit(previous_is_masked(
                endpoint.span.clone(),
                &view,
                &fields.into_iter().collect::<Vec<_>>(),
            ));
        }
    }
}

/// Reports columns that a scenario masks although another one has already masked them.
pub(super) fn masked_by_others(
    scenarios: &WorkspaceScenarios<'_>,
    links: &dyn LinkResolver,
) -> Vec<Diagnostic> {
    let has_masks =
        |sink: &EndpointFacts| sink.masked.iter().any(|masked| changes_again(&masked.mask));
    let writers = LabeledSinks::with(scenarios, links, has_masks);

    let mut found = Vec::new();
    for (file, facts) in scenarios {
        for source in facts.sources.iter().filter(|source| !source.previous) {
            let again = facts.sinks.iter().flat_map(|sink| &sink.masked);
            let again: BTreeSet<&str> = again
                .filter(|masked| masked.source == source.view && changes_again(&masked.mask))
                .map(|masked| masked.field.as_str())
                .collect();
            if again.is_empty() {
                continue;
            }

            for writer in writers.read_by(source) {
                let masked = writer.facts.masked.iter().filter(|masked| {
                    changes_again(&masked.mask) && again.contains(masked.column.as_str())
                });
                let fields: BTreeSet<(&str, &str)> = masked
                    .map(|masked| (masked.column.as_str(), masked.mask.name()))
                    .collect();
                found.extend(fields.into_iter().map(|(field, mask)| {
                    masked_again(
                        source.span(file),
                        field,
                        mask,
                        writer.facts.span(writer.file),
                    )
                }));
            }
        }
    }
    found
}
