//! Finds sensitive values in the cells of a sink.

use super::ContractEntry;
use super::column::TracedColumn;
use super::conformance::field_span;
use super::ctx::CheckContext;
use super::labels::{FieldPresence, PrivacyLabels, SensitiveInfluence, UnprotectedField, accepts};
use runi_model::contract::{Mask, PrivacyLabel};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::privacy::{MaskProblem, PrivacyLeak, sensitive_leak};
use runi_model::diagnostics::quoted_list;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The sensitive fields that a sink's cells reveal.
#[derive(Debug, Default)]
pub(crate) struct RevealedCells {
    /// The contract allows these unmasked.
    pub(crate) unmasked: PrivacyLabels,
    /// The same fields, each with the columns that have it.
    pub(crate) held: BTreeMap<String, BTreeSet<String>>,
    /// Each column that reveals sensitive data, even if masked.
    pub(crate) columns: Vec<(String, PrivacyLabels)>,
    pub(crate) presences: Vec<RevealedPresence>,
}

/// The presence (non-nullness) of a source field.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SourcePresence {
    /// The name of the source.
    pub(crate) source: String,
    /// The field, such as `Order.email`.
    pub(crate) field: String,
    /// Whether an empty string counts as null.
    pub(crate) is_blank: bool,
}

impl From<&FieldPresence> for SourcePresence {
    fn from(FieldPresence { field, is_blank }: &FieldPresence) -> Self {
        Self {
            source: field.view.clone(),
            field: field.name.clone(),
            is_blank: *is_blank,
        }
    }
}

/// A sink column that reveals the presence of a source field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RevealedPresence {
    pub(crate) of: SourcePresence,
    pub(crate) column: String,
    /// Whether the sink's contract gives the column the labels of the field.
    pub(crate) is_labeled: bool,
}

/// Reports sensitive values that would be written unmasked. A nullable column also reveals its
/// presence, which only `@mask(null)` hides.
///
/// `span` is the sink, and `target` names its data in messages.
pub(crate) fn check_leaks(
    ctx: &CheckContext<'_>,
    cols: &[TracedColumn],
    entry: Option<&ContractEntry>,
    span: &DiagnosticSpan,
    target: &str,
) -> RevealedCells {
    let mut shown = RevealedCells::default();
    // The classification of a whole dataset is reported once, not for each column.
    let mut dataset_leak: Option<Diagnostic> = None;
    let mut same_leak: Vec<String> = Vec::new();

    for col in cols {
        let name = &col.column.name;
        let field = entry.map(|entry| entry.binding.contract.field(name));
        // A column without a field is not written.
        if field == Some(None) {
            continue;
        }
        let mask = field
            .flatten()
            .and_then(|field| field.sensitivity.mask.as_ref());
        if mask == Some(&Mask::Null) {
            continue;
        }

        let mut all = col.value.clone();
        all.merge(col.presence());
        let accepts = |label: &PrivacyLabel| match (entry, field.flatten()) {
            (Some(entry), Some(field)) => accepts(&entry.binding.contract, field, label),
            _ => Err(UnprotectedField::NoContract),
        };

        shown.presences.extend(all.presences().map(|presence| {
            RevealedPresence {
                of: SourcePresence::from(presence),
                column: name.clone(),
                is_labeled: presence
                    .field
                    .labels
                    .iter()
                    .all(|label| accepts(label).is_ok()),
            }
        }));

        if !col.is_sensitive() {
            continue;
        }

        let (problem, exposed) = mask_problem(col, mask);
        let labels = if mask.is_some() { col.presence() } else { &all };
        let rejected = exposed
            .map(|(influencer, label)| (influencer, label, String::new()))
            .or_else(|| {
                let mut influencers = labels.iter();
                influencers.find_map(|influencer| {
                    influencer.field.labels.iter().find_map(|label| {
                        Some((influencer, label, accepts(label).err()?.to_string()))
                    })
                })
            });

        // The rows may depend on a field whose values the readers see anyway.
        if rejected.is_none() && mask.is_none() && col.shows_every_value() {
            shown.unmasked.merge(&all);
            all.iter().for_each(|held| {
                _ = shown
                    .held
                    .entry(held.field.name.clone())
                    .or_default()
                    .insert(name.clone())
            });
        }

        shown.columns.push((
            name.clone(),
            if mask == Some(&Mask::Redact) {
                col.presence().clone()
            } else {
                all.clone()
            },
        ));

        let Some((influencer, label, why)) = rejected else {
            continue;
        };
        let found = leak(col, (influencer, label), why, problem, entry, span, target);
        if label.is_own() {
            ctx.emit(found);
        } else if dataset_leak.is_none() {
            dataset_leak = Some(found);
        } else {
            same_leak.push(name.clone());
        }
    }

    if let Some(mut diagnostic) = dataset_leak {
        if !same_leak.is_empty() {
            diagnostic =
                diagnostic.with_note(format!("the same applies to {}", quoted_list(&same_leak)));
        }
        ctx.emit(diagnostic);
    }
    shown
}

/// What the mask of a column fails to hide, and the sensitive field whose value it exposes, if any.
fn mask_problem<'c>(
    col: &'c TracedColumn,
    mask: Option<&'c Mask>,
) -> (
    MaskProblem<'c>,
    Option<(&'c SensitiveInfluence, &'c PrivacyLabel)>,
) {
    // What the cells still reveal despite the mask.
    let shown_value = mask.and_then(|mask| {
        let shown = col
            .value
            .iter()
            .find(|influencer| !col.masks_for(&influencer.field).contains(mask))?;
        Some((shown, shown.field.labels.first()?))
    });

    // A mask hides a value only if an attacker cannot mask guesses alongside it. Encrypted values
    // cannot be compared.
    let open = mask
        .filter(|mask| !matches!(mask, Mask::Redact | Mask::Encrypt))
        .and_then(|mask| col.unlabeled_origin(mask));
    let compared = open
        .and_then(|_| col.value.iter().next())
        .and_then(|shown| Some((shown, shown.field.labels.first()?)));

    let problem = match mask.map(Mask::name) {
        None => MaskProblem::Missing,
        Some(mask) if shown_value.is_none() && compared.is_some() => {
            MaskProblem::Comparable(mask, open.unwrap_or_default())
        }
        Some(mask) if shown_value.is_some() => MaskProblem::ShowsValues(mask),
        Some(mask) => MaskProblem::ShowsNulls(mask),
    };
    (problem, shown_value.or(compared))
}

fn leak(
    col: &TracedColumn,
    (influencer, label): (&SensitiveInfluence, &PrivacyLabel),
    why: String,
    mask: MaskProblem<'_>,
    entry: Option<&ContractEntry>,
    span: &DiagnosticSpan,
    target: &str,
) -> Diagnostic {
    let column = &col.column.name;
    let stages = influencer.stages(label);
    let names: Vec<&str> = stages
        .iter()
        .map(|stage| stage.name.as_str())
        .chain([target])
        .collect();

    sensitive_leak(
        span.clone(),
        PrivacyLeak {
            column,
            label: &label.to_string(),
            contract: entry.map(|entry| {
                (
                    entry.binding.contract.name.as_str(),
                    field_span(entry, column),
                )
            }),
            mask,
            fix: if col.presence().is_empty() {
                "redact"
            } else {
                "null"
            },
            summary: names.join(" → "),
            path: stages
                .iter()
                .map(|stage| (stage.span.clone(), stage.description.clone()))
                .collect(),
            reason: why,
            is_result: !col.masks_for(&influencer.field).contains(&Mask::Hash),
        },
    )
}
