//! The herd's masking policy: the mask that sinks must use for each category of personal data.

use super::ContractEntry;
use super::column::TracedColumn;
use super::conformance::field_span;
use super::scenario::ScenarioChecker;
use runi_model::contract::Mask;
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::nearest;
use runi_model::diagnostics::privacy::{unmatched_category, weaker_than_policy};

/// Checks every masked field of a sink against the policy of the scenario's herd, and warns about a
/// category that the policy does not contain, if it contains a similar one.
///
/// A mask that removes the whole value is always enough. Fields without a mask are covered by the
/// check of labels, which requires `@access` for them.
pub(crate) fn check_policy(
    checker: &ScenarioChecker<'_, '_>,
    cols: &[TracedColumn],
    entry: &ContractEntry,
    span: &DiagnosticSpan,
) {
    let Some(herd) = checker.herd() else { return };

    let policy = &herd.masking.policy;
    for col in cols {
        let name = &col.column.name;
        let Some(field) = entry.binding.contract.field(name) else {
            continue;
        };

        for category in col.value.pii_categories() {
            match (policy.get(category), &field.sensitivity.mask) {
                (Some(_), None | Some(Mask::Null | Mask::Redact)) => {}
                (Some(required), Some(mask)) => {
                    if required != mask.name() {
                        let declared = field_span(entry, name);
                        checker.ctx.emit(weaker_than_policy(
                            span.clone(),
                            name,
                            mask.name(),
                            &herd.name,
                            category,
                            required,
                            declared,
                        ));
                    }
                }
                (None, _) => {
                    if let Some(near) = nearest(category, policy.keys()) {
                        checker.ctx.emit(unmatched_category(
                            span.clone(),
                            name,
                            category,
                            &herd.name,
                            near,
                        ));
                    }
                }
            }
        }
    }
}
