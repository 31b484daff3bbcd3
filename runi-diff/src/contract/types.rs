//! Compares types, including nested ones.

use super::{ChangeBuilder, ContractComparison, conditions, fields};
use crate::text::listed;
use runi_model::compatibility::CompatibilityRule;
use runi_model::compatibility::CompatibilityVerdict::{Breaking, Compatible, Review, Widening};
use runi_model::compatibility::rules;
use runi_model::contract::OnFail;
use runi_model::probe::ProbeQuery;
use runi_model::types::DataType;

/// The location of a type in the contract.
#[derive(Debug, Clone, Copy)]
pub(super) struct TypeLocation<'p> {
    /// The path in the new version: `price`, `legs.id`.
    pub(super) part: &'p str,
    /// The column's name in the old version.
    pub(super) column: &'p str,
    /// Whether the type is nested in the column's type.
    pub(super) is_nested: bool,
    /// Whether the old and the new version allow values that their enum does not list.
    pub(super) allows_unlisted_values: [bool; 2],
}

impl<'p> TypeLocation<'p> {
    /// The location of a type inside this one.
    fn nested(&self, part: &'p str) -> Self {
        Self {
            part,
            is_nested: true,
            ..*self
        }
    }

    /// The column's name in the new version.
    fn new_column(&self) -> &str {
        if self.is_nested {
            self.part.split('.').next().unwrap_or(self.part)
        } else {
            self.part
        }
    }

    /// A query that counts the values that cannot be cast to the new type. `None` for nested types,
    /// which cannot be checked.
    fn uncastable_values(&self, new: &DataType) -> Option<ProbeQuery> {
        let is_scalar = !matches!(
            new,
            DataType::List(_) | DataType::Struct(_) | DataType::Map(..)
        );
        (!self.is_nested && is_scalar).then(|| ProbeQuery::NotConvertible {
            column: self.column.to_owned(),
            ty: new.clone(),
        })
    }
}

fn report<'c, 'a>(
    cx: &'c mut ContractComparison<'a>,
    location: &TypeLocation<'_>,
    rule: &'static CompatibilityRule,
    message: impl Into<String>,
) -> ChangeBuilder<'c, 'a> {
    let [before, after] =
        [location.column, location.new_column()].map(|name| format!("field/{name}/type"));
    cx.report(rule, location.part, message)
        .at(Some(&before), Some(&after))
        .columns([location.column])
}

#[expect(clippy::too_many_lines, reason = "one match arm per pair of types")]
pub(super) fn compare(
    cx: &mut ContractComparison<'_>,
    location: &TypeLocation<'_>,
    old: &DataType,
    new: &DataType,
) {
    use DataType::{Binary, Date, Decimal, Enum, List, Map, String, Struct, Timestamp, Unknown};
    let part = location.part;
    let message = || format!("`{part}` is now `{new}`, was `{old}`");
    // Depending on `@drift(retyped=…)`, a typed source with the old type is cast or stops the run.
    let is_cast = cx.new.contract.drift.retyped != OnFail::Fail;

    match (old, new) {
        (Unknown, _) | (_, Unknown) => {}
        (Enum(old), Enum(new)) => enums(cx, location, old, new),
        (old, new) if old.is_equivalent(new) => {}
        (List(old), List(new)) => compare(cx, &location.nested(part), old, new),
        (Map(old_key, old_value), Map(new_key, new_value)) => {
            if !old_key.is_equivalent(new_key) {
                report(
                    cx,
                    location,
                    &rules::T010,
                    format!("the key type of `{part}` is now `{new_key}`, was `{old_key}`"),
                );
            }
            compare(
                cx,
                &location.nested(&format!("{part}.value")),
                old_value,
                new_value,
            );
        }
        (Struct(old), Struct(new)) => structs(cx, location, old, new),
        (List(_), _) | (_, List(_)) => {
            report(cx, location, &rules::T009, message());
        }
        (Enum(values), String) => {
            let change = report(
                cx,
                location,
                &rules::E005,
                format!(
                    "`{part}` now allows any string, previously only {}",
                    listed(values)
                ),
            );
            if location.allows_unlisted_values[0] {
                change.verdicts(Compatible, Compatible);
            }
        }
        (String, Enum(values)) => {
            let message = format!(
                "`{part}` now allows only {}, previously any string",
                listed(values)
            );
            let change = report(cx, location, &rules::E006, message)
                .probe_query(location.uncastable_values(new));
            if location.allows_unlisted_values[1] {
                change.verdicts(Compatible, Compatible);
            }
        }
        (String, Binary) => {
            let change = report(cx, location, &rules::T005, message());
            if is_cast {
                change.verdicts(Review, Review);
            }
        }
        (Binary, String) => {
            report(cx, location, &rules::T005, message())
                .verdicts(Review, Review)
                .probe_query(location.uncastable_values(new));
        }
        (Date, Timestamp { zone, .. }) => {
            let has_rule = affected_rule(cx, location, old).is_some();
            let change = report(cx, location, &rules::T006, message());
            if zone.is_some() {
                change.verdicts(Breaking, Breaking);
            } else if is_cast && !has_rule {
                change.verdicts(Breaking, Compatible);
            }
        }
        (Timestamp { .. }, Timestamp { .. }) => {
            report(cx, location, &rules::T007, message());
        }
        (
            Decimal { precision, scale },
            Decimal {
                precision: new_precision,
                scale: new_scale,
            },
        ) => {
            // The digits before and after the point.
            let before = (i16::from(*precision) - i16::from(*scale), *scale);
            let after = (
                i16::from(*new_precision) - i16::from(*new_scale),
                *new_scale,
            );
            if before.0 <= after.0 && before.1 <= after.1 {
                report_widening(cx, location, &rules::T003, old, message());
            } else {
                report_narrowing(
                    cx,
                    location,
                    new,
                    message(),
                    after.0 <= before.0 && after.1 <= before.1,
                );
            }
        }
        _ => numbers(cx, location, old, new, message()),
    }
}

/// Reports a type that holds all values of the old one, but has other arithmetic or another text. A
/// rule may then reject a value that it used to accept.
fn report_widening(
    cx: &mut ContractComparison<'_>,
    location: &TypeLocation<'_>,
    rule: &'static CompatibilityRule,
    old: &DataType,
    message: String,
) {
    match affected_rule(cx, location, old) {
        Some(affected) => {
            let message = format!("{message}; {affected} may now reject other rows");
            report(cx, location, rule, message).verdicts(Widening, Review);
        }
        None => {
            report(cx, location, rule, message);
        }
    }
}

/// Describes a rule of the new version whose result depends on the type of the column.
fn affected_rule(
    cx: &ContractComparison<'_>,
    location: &TypeLocation<'_>,
    old: &DataType,
) -> Option<String> {
    let (contract, column) = (cx.new.contract, location.new_column());

    // A `float32` rounds both the values and the bounds.
    let own = &contract.field(column)?.rules;
    let has_range = own.range.is_some() || own.nested.iter().any(|it| it.rules.range.is_some());
    if has_range && *old == DataType::Float32 {
        return Some("its `@range`".to_owned());
    }

    let rule = conditions::rule_that_reads(contract, column, cx.make_engine)?;
    Some(format!("the rule \"{}\"", rule.title))
}

/// Reports a type that cannot hold all values of the old one. If the old type cannot hold all
/// values of the new one either, the change breaks both consumers and producers.
fn report_narrowing(
    cx: &mut ContractComparison<'_>,
    location: &TypeLocation<'_>,
    new: &DataType,
    message: String,
    old_holds_new: bool,
) {
    let change =
        report(cx, location, &rules::T004, message).probe_query(location.uncastable_values(new));
    if !old_holds_new {
        change.verdicts(Breaking, Breaking);
    }
}

fn numbers(
    cx: &mut ContractComparison<'_>,
    location: &TypeLocation<'_>,
    old: &DataType,
    new: &DataType,
    message: String,
) {
    use DataType::{Decimal, Float32, Float64};

    match (old.integer_bounds(), new.integer_bounds(), old, new) {
        (Some((low, high)), Some((new_low, new_high)), ..) => {
            if new_low <= low && high <= new_high {
                report(cx, location, &rules::T001, message);
            } else {
                report_narrowing(
                    cx,
                    location,
                    new,
                    message,
                    low <= new_low && new_high <= high,
                );
            }
        }
        (.., Float32, Float64) => report_widening(cx, location, &rules::T001, old, message),
        (.., Float64, Float32) => report_narrowing(cx, location, new, message, true),
        (Some((low, high)), _, _, Float32 | Float64) => {
            let exact: i128 = if *new == Float32 { 1 << 24 } else { 1 << 53 };
            if high > exact || low < -exact {
                report(cx, location, &rules::T002, message).verdicts(Widening, Review);
            } else {
                report_widening(cx, location, &rules::T002, old, message);
            }
        }
        (Some((low, high)), _, _, Decimal { precision, scale }) => {
            let digits = u32::from(precision.saturating_sub(u8::try_from(*scale).unwrap_or(0)));
            let limit = 10_i128.checked_pow(digits).unwrap_or(i128::MAX);
            if high < limit && low > -limit {
                report_widening(cx, location, &rules::T002, old, message);
            } else {
                report_narrowing(cx, location, new, message, false);
            }
        }
        _ => {
            report(cx, location, &rules::T008, message)
                .probe_query(location.uncastable_values(new));
        }
    }
}

/// Compares the fields of a struct by name. They are always optional: sources may lack some. Not
/// every format is checked for extra ones, so a source may already have a new field, with values
/// that do not fit.
fn structs(
    cx: &mut ContractComparison<'_>,
    location: &TypeLocation<'_>,
    old: &[(String, DataType)],
    new: &[(String, DataType)],
) {
    let (producer, why) = fields::removal_for_producers(cx.new.contract);
    for (name, old_type) in old {
        let part = format!("{}.{name}", location.part);
        let nested = location.nested(&part);
        match new.iter().find(|(other, _)| other == name) {
            Some((_, new_type)) => compare(cx, &nested, old_type, new_type),
            None => {
                report(
                    cx,
                    &nested,
                    &rules::F003,
                    format!("`{part}` was removed (`{old_type}`){why}"),
                )
                .verdicts(Breaking, producer);
            }
        }
    }

    let consumer = fields::addition_for_consumers(cx.old.contract);
    for (name, ty) in new
        .iter()
        .filter(|(name, _)| !old.iter().any(|(other, _)| other == name))
    {
        let part = format!("{}.{name}", location.part);
        report(
            cx,
            &location.nested(&part),
            &rules::F001,
            format!("`{part}` was added: `{ty}`"),
        )
        .verdicts(consumer, Review);
    }

    let names = |fields: &[(String, DataType)]| {
        fields
            .iter()
            .map(|(name, _)| name.clone())
            .collect::<Vec<_>>()
    };
    if let Some(order) = fields::describe_reordering(&names(old), &names(new)) {
        report(
            cx,
            location,
            &rules::F008,
            format!(
                "the order of the fields in `{}` changed: {order}",
                location.part
            ),
        );
    }
}

fn enums(
    cx: &mut ContractComparison<'_>,
    location: &TypeLocation<'_>,
    old: &[String],
    new: &[String],
) {
    let removed: Vec<&String> = old.iter().filter(|value| !new.contains(value)).collect();
    let added: Vec<&String> = new.iter().filter(|value| !old.contains(value)).collect();
    let part = location.part;
    let uncastable_values = || location.uncastable_values(&DataType::Enum(new.to_vec()));

    if let ([before], [after]) = (&removed[..], &added[..])
        && old.iter().position(|value| value == *before)
            == new.iter().position(|value| value == *after)
        && old.len() == new.len()
    {
        let [consumer, producer] = location
            .allows_unlisted_values
            .map(|allows| if allows { Compatible } else { Breaking });
        report(
            cx,
            location,
            &rules::E004,
            format!("`{part}` now allows `{after}` instead of `{before}`"),
        )
        .probe_query(uncastable_values())
        .verdicts(consumer, producer);
        return;
    }

    if !added.is_empty() {
        let rule = if location.allows_unlisted_values[0] {
            &rules::E002
        } else {
            &rules::E001
        };
        report(
            cx,
            location,
            rule,
            format!(
                "`{part}` now also allows {}, previously only {}",
                listed(&added),
                listed(old)
            ),
        );
    }

    if !removed.is_empty() {
        let message = format!(
            "`{part}` no longer allows {}, only {}",
            listed(&removed),
            listed(new)
        );
        let change = report(cx, location, &rules::E003, message).probe_query(uncastable_values());
        if location.allows_unlisted_values[1] {
            change.verdicts(Compatible, Compatible);
        }
    }

    if removed.is_empty() && added.is_empty() && old != new {
        let message = format!(
            "the order of the values of `{part}` changed: now {}, was {}",
            listed(new),
            listed(old)
        );
        report(cx, location, &rules::E007, message);
    }
}
