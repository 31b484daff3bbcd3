//! Compares personal data, masks and access of fields, and classification and compliance of the
//! contract.

use super::ContractComparison;
use super::bounds::compare_numbers;
use crate::text::{code_or_unset, listed};
use runi_model::compatibility::CompatibilityVerdict::{Compatible, Review};
use runi_model::compatibility::rules;
use runi_model::contract::{Classification, Field, Mask};
use std::cmp::Ordering;

/// A classification in a message.
fn level(classification: Option<Classification>) -> String {
    code_or_unset(classification.map(Classification::as_str))
}

pub(super) fn field(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    // A column has the category of its first nested field, which is compared under its own name.
    let is_inherited = |field: &Field| {
        let mut nested = field.rules.nested.iter();
        nested.find_map(|it| it.sensitivity.pii.as_ref()) == field.sensitivity.pii.as_ref()
    };
    let [before, after] = [old, new].map(|field| field.sensitivity.pii.is_some());
    if !(before && after && is_inherited(old) && is_inherited(new)) {
        personal_data(cx, old, new);
    }

    classification(cx, old, new);
    access(cx, old, new);
    mask(cx, old, new);
}

/// Compares the labels of a nested field, except for the changes that its column has inherited.
pub(super) fn nested_field(
    cx: &mut ContractComparison<'_>,
    columns: (&Field, &Field),
    old: &Field,
    new: &Field,
) {
    let own = [old, new].map(|field| &field.sensitivity);
    let inherited = [columns.0, columns.1].map(|field| &field.sensitivity);

    let stays_personal = inherited.iter().all(|it| it.pii.is_some());
    if stays_personal || own.map(|it| &it.pii) != inherited.map(|it| &it.pii) {
        personal_data(cx, old, new);
    }
    if own.map(|it| it.classification) != inherited.map(|it| it.classification) {
        classification(cx, old, new);
    }
    if own.map(|it| &it.access) != inherited.map(|it| &it.access) {
        access(cx, old, new);
    }
}

fn classification(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let before = old.sensitivity.classification;
    let after = new.sensitivity.classification;
    if before != after {
        let message = format!(
            "the classification of `{}` is now {}, was {}",
            new.name,
            level(after),
            level(before)
        );
        // An unset classification is lower than every other one.
        if after > before {
            cx.report_tag(&rules::G001, old, new, "classification", message)
                .verdicts(Review, Review);
        } else {
            cx.report_tag(&rules::G002, old, new, "classification", message);
        }
    }
}

fn personal_data(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let name = &new.name;

    match (&old.sensitivity.pii, &new.sensitivity.pii) {
        (None, Some(category)) => {
            let message = format!("`{name}` is now marked as personal data (`{category}`)");
            let change = cx.report_tag(&rules::G001, old, new, "pii", message);
            if new.sensitivity.mask.is_some() || !new.sensitivity.access.is_empty() {
                change.verdicts(Review, Review);
            }
        }
        (Some(category), None) => {
            cx.report_tag(
                &rules::G002,
                old,
                new,
                "pii",
                format!("`{name}` is no longer marked as personal data (`{category}`)"),
            );
        }
        (Some(before), Some(after)) if before != after => {
            cx.report_tag(
                &rules::G011,
                old,
                new,
                "pii",
                format!("the `@pii` category of `{name}` is now `{after}`, was `{before}`"),
            );
        }
        _ => {}
    }
}

/// Compares `@access` roles as a set. An empty list means unrestricted access.
fn access(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let (before, after) = (&old.sensitivity.access, &new.sensitivity.access);
    let readers = |roles: &[String]| {
        if roles.is_empty() {
            "everybody".to_owned()
        } else {
            listed(roles)
        }
    };

    let message = format!(
        "`{}` may now be read by {}, previously by {}",
        new.name,
        readers(after),
        readers(before)
    );

    let is_narrower =
        !after.is_empty() && (before.is_empty() || before.iter().any(|role| !after.contains(role)));
    let is_wider =
        !before.is_empty() && (after.is_empty() || after.iter().any(|role| !before.contains(role)));
    if is_narrower {
        cx.report_tag(&rules::G003, old, new, "access", message.clone());
    }
    if is_wider {
        cx.report_tag(&rules::G004, old, new, "access", message);
    }
}

fn mask(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let name = &new.name;

    match (&old.sensitivity.mask, &new.sensitivity.mask) {
        (None, Some(mask)) => {
            cx.report_tag(
                &rules::G006,
                old,
                new,
                "mask",
                format!(
                    "`{name}` is now masked with {}, was not masked",
                    describe_mask(mask)
                ),
            );
        }
        (Some(mask), None) => {
            cx.report_tag(
                &rules::G007,
                old,
                new,
                "mask",
                format!(
                    "`{name}` is no longer masked, was masked with {}",
                    describe_mask(mask)
                ),
            );
        }
        (Some(before), Some(after)) if before != after => {
            let strength = compare_masks(after, before);
            let rule = match strength {
                Some(Ordering::Greater) => &rules::G006,
                Some(Ordering::Equal) => &rules::G008,
                Some(Ordering::Less) | None => &rules::G005,
            };
            let message = format!(
                "`{name}` is now masked with {}, previously with {}",
                describe_mask(after),
                describe_mask(before)
            );
            let change = cx.report_tag(rule, old, new, "mask", message);
            if strength.is_none() {
                change.verdicts(Review, Compatible);
            }
        }
        _ => {}
    }
}

/// A mask in source syntax.
fn describe_mask(mask: &Mask) -> String {
    match mask {
        Mask::Partial { keep } => format!("`partial, keep={keep}`"),
        Mask::Generalise { to } => format!("`generalise, to={to}`"),
        other => format!("`{}`", other.name()),
    }
}

/// Compares how much two masks hide. `None` if they cannot be compared.
pub(crate) fn compare_masks(a: &Mask, b: &Mask) -> Option<Ordering> {
    let class = |mask: &Mask| match mask {
        Mask::Null | Mask::Redact => 2,
        Mask::Hash | Mask::Tokenise | Mask::Encrypt => 1,
        Mask::Partial { .. } | Mask::Generalise { .. } => 0,
    };
    match (a, b) {
        // The fewer characters it keeps, the stronger the mask.
        (Mask::Partial { keep: a }, Mask::Partial { keep: b }) => Some(b.cmp(a)),
        (Mask::Generalise { to: a }, Mask::Generalise { to: b }) => {
            let unit = |to: &str| ["day", "month", "year"].iter().position(|unit| *unit == to);
            match (unit(a), unit(b)) {
                (Some(a), Some(b)) => Some(a.cmp(&b)),
                _ => compare_numbers(a, b),
            }
        }
        (Mask::Partial { .. }, Mask::Generalise { .. })
        | (Mask::Generalise { .. }, Mask::Partial { .. }) => None,
        // `encrypt` is reversible with the key, so it is not comparable with lossy masks.
        (Mask::Encrypt, other) | (other, Mask::Encrypt) if a != b && !other.erases_value() => None,
        _ => Some(class(a).cmp(&class(b))),
    }
}

pub(super) fn contract(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    let (before, after) = (old.classification, new.classification);
    if before != after {
        let message = format!(
            "the classification is now {}, was {}",
            level(after),
            level(before)
        );
        // An unset classification is lower than every other one.
        if after > before {
            cx.report(&rules::G001, "", message)
                .at_tag("@classification")
                .verdicts(Review, Review);
        } else {
            cx.report(&rules::G002, "", message)
                .at_tag("@classification");
        }
    }

    let (before, after) = (&old.compliance, &new.compliance);
    let names = |names: &[String]| {
        if names.is_empty() {
            "unset".to_owned()
        } else {
            listed(names)
        }
    };
    let message = format!("compliance is now {}, was {}", names(after), names(before));

    if before.iter().any(|name| !after.contains(name)) {
        cx.report(&rules::G009, "", message.clone())
            .at_tag("@compliance");
    }
    if after.iter().any(|name| !before.contains(name)) {
        cx.report(&rules::G010, "", message).at_tag("@compliance");
    }
}
