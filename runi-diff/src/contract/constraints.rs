//! Compares the constraints of a field (required, range, length, pattern, format), its default and
//! its unit.

use super::ContractComparison;
use super::bounds::{BoundShift, RangeLimits, compare_numbers};
use super::pattern::{self, PatternDifference};
use crate::text::code_or_unset;
use runi_model::compatibility::CompatibilityVerdict::{Compatible, Review};
use runi_model::compatibility::rules;
use runi_model::contract::{Contract, Field, OnFail, ValueRange};
use runi_model::probe::{ProbeQuery, RuleName};
use runi_model::sql::same_tokens;
use runi_model::types::DataType;

/// Whether a field's enum allows unlisted values, with a warning.
pub(super) fn allows_unlisted_values(field: &Field, contract: &Contract) -> bool {
    field.rules.enumeration.unwrap_or(contract.on_fail) == OnFail::Warn
}

pub(super) fn compare(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    required(cx, old, new);
    ranges(cx, old, new);
    pattern(cx, old, new);
    format(cx, old, new);
    default(cx, old, new);
    unit(cx, old, new);
}

/// A query that counts the rows violating one of a field's new rules.
fn violations(field: &str, rule: &str) -> ProbeQuery {
    ProbeQuery::Broken {
        rules: vec![RuleName {
            field: field.to_owned(),
            rule: rule.to_owned(),
        }],
    }
}

fn required(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let name = &new.name;
    let kind = |field: &Field| {
        if field.is_required() {
            "required"
        } else {
            "required as part of the key"
        }
    };

    // If both versions reject nulls, their policies are compared with those of the other rules.
    match (
        cx.old.contract.null_policy(old),
        cx.new.contract.null_policy(new),
    ) {
        (None, policy @ Some(_)) => {
            let probe_query = ProbeQuery::Nulls {
                column: old.name.clone(),
            };
            cx.report_tag(
                &rules::N001,
                old,
                new,
                "required",
                format!("`{name}` is now {}, was optional", kind(new)),
            )
            .probe_query(probe_query)
            .policy(policy);
        }
        (policy @ Some(_), None) => {
            cx.report_tag(
                &rules::N002,
                old,
                new,
                "required",
                format!("`{name}` is now optional, was {}", kind(old)),
            )
            .old_policy(policy);
        }
        _ => {}
    }
}

fn ranges(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let bounds = |field: &Field| {
        let bounds = RangeLimits::parse(field.rules.range.as_ref(), &field.ty);
        // If the type changed, the change of the type already covers the bounds that it implies.
        if old.ty == new.ty {
            bounds.map(|bounds| bounds.without_implied_bounds(&field.ty))
        } else {
            bounds
        }
    };

    range(
        cx,
        old,
        new,
        "range",
        [bounds(old), bounds(new)],
        [&old.rules.range, &new.rules.range],
    );

    let lengths = [&old.rules.length, &new.rules.length];
    if !old_values(old, new).is_some_and(|values| {
        values
            .iter()
            .all(|value| has_length(value, new.rules.length.as_ref()))
    }) {
        range(
            cx,
            old,
            new,
            "length",
            lengths.map(|length| RangeLimits::parse_length(length.as_ref())),
            lengths,
        );
    }
}

/// The values of an enum that became a string. If they satisfy a rule of the string, the rule
/// changes nothing for producers.
fn old_values<'f>(old: &'f Field, new: &Field) -> Option<&'f [String]> {
    match (&old.ty, &new.ty) {
        (DataType::Enum(values), DataType::String) => Some(values),
        _ => None,
    }
}

fn has_length(value: &str, range: Option<&ValueRange>) -> bool {
    let length = value.chars().count().to_string();
    let exact = ValueRange {
        min: Some(length.clone()),
        max: Some(length),
        ..ValueRange::default()
    };
    match (
        RangeLimits::parse_length(Some(&exact)),
        RangeLimits::parse_length(range),
    ) {
        (Some(value), Some(range)) => ![value.shift_to(&range).0, value.shift_to(&range).1]
            .contains(&Some(BoundShift::Tighter)),
        _ => false,
    }
}

/// Compares each bound separately, so a shifted range is reported as both tighter and looser.
fn range(
    cx: &mut ContractComparison<'_>,
    old: &Field,
    new: &Field,
    tag: &str,
    bounds: [Option<RangeLimits>; 2],
    ranges: [&Option<ValueRange>; 2],
) {
    let [before, after] = ranges.map(|range| {
        range
            .as_ref()
            .map_or_else(|| "unlimited".to_owned(), inequality)
    });
    let message = format!("the {tag} of `{}` is now {after}, was {before}", new.name);

    let comparable = match bounds {
        [Some(old), Some(new)] => Some((old, new)).filter(|(old, new)| old.is_comparable(new)),
        _ => None,
    };
    let Some((old_bounds, new_bounds)) = comparable else {
        // An invalid bound is an error elsewhere, but the change is still reported.
        let [before, after] = ranges.map(|range| {
            range
                .as_ref()
                .map(|range| (&range.min, &range.max, range.exclusive))
        });
        if before != after {
            cx.report_tag(&rules::C003, old, new, tag, message)
                .probe_query(violations(&new.name, tag));
        }
        return;
    };

    let (low, high) = old_bounds.shift_to(&new_bounds);
    let has = |direction: BoundShift| low == Some(direction) || high == Some(direction);
    let [old_policy, policy] = ranges.map(|range| range.as_ref().and_then(|range| range.on_fail));
    if has(BoundShift::Tighter) {
        cx.report_tag(&rules::C001, old, new, tag, message.clone())
            .probe_query(violations(&new.name, tag))
            .policy(policy);
    }
    if has(BoundShift::Looser) {
        cx.report_tag(&rules::C002, old, new, tag, message)
            .old_policy(old_policy);
    }
}

/// A range as an inequality: `0 < x <= 10`.
fn inequality(range: &ValueRange) -> String {
    let sign = if range.exclusive { "<" } else { "<=" };
    match (&range.min, &range.max) {
        (Some(min), Some(max)) => format!("`{min} {sign} x {sign} {max}`"),
        (Some(min), None) => format!("`{min} {sign} x`"),
        (None, Some(max)) => format!("`x {sign} {max}`"),
        (None, None) => "unlimited".to_owned(),
    }
}

/// Compares patterns by the strings that they match, if that can be decided. A field without a
/// pattern matches every string.
fn pattern(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let [before, after] = [old, new].map(|field| {
        field
            .rules
            .matches
            .as_ref()
            .map(|(pattern, _)| pattern.as_str())
    });
    if before == after {
        return;
    }

    let message = format!(
        "the pattern of `{}` is now {}, was {}",
        new.name,
        code_or_unset(after),
        code_or_unset(before)
    );
    let probe_query = || violations(&new.name, "matches");
    let [old_policy, policy] = [old, new].map(|field| {
        field
            .rules
            .matches
            .as_ref()
            .and_then(|(_, on_fail)| *on_fail)
    });

    if let (Some(values), Some(after)) = (old_values(old, new), after) {
        let old_values = values
            .iter()
            .map(|value| regex_syntax::escape(value))
            .collect::<Vec<_>>()
            .join("|");
        if pattern::compare(&old_values, after)
            .is_some_and(|difference| difference.only_old.is_none())
        {
            return;
        }
    }

    let difference = pattern::compare(
        before.unwrap_or(pattern::ANYTHING),
        after.unwrap_or(pattern::ANYTHING),
    );
    match (difference, before, after) {
        (Some(PatternDifference { only_old, only_new }), ..) => {
            if let Some(text) = only_old {
                let message = if before.is_some() {
                    format!("{message}; {} no longer matches", example(&text))
                } else {
                    message.clone()
                };
                cx.report_tag(&rules::C001, old, new, "matches", message)
                    .probe_query(probe_query())
                    .policy(policy);
            }
            if let Some(text) = only_new {
                let message = if after.is_some() {
                    format!("{message}; {} now matches", example(&text))
                } else {
                    message
                };
                cx.report_tag(&rules::C002, old, new, "matches", message)
                    .old_policy(old_policy);
            }
        }
        (None, None, _) => {
            cx.report_tag(&rules::C001, old, new, "matches", message)
                .probe_query(probe_query())
                .policy(policy);
        }
        (None, _, None) => {
            cx.report_tag(&rules::C002, old, new, "matches", message)
                .old_policy(old_policy);
        }
        (None, ..) => {
            cx.report_tag(&rules::C003, old, new, "matches", message)
                .probe_query(probe_query());
        }
    }
}

/// An example string, shortened for a message.
fn example(text: &str) -> String {
    const LONGEST: usize = 40;
    match text.chars().count() {
        0 => "an empty string".to_owned(),
        length if length > LONGEST => format!("a string of {length} characters"),
        _ => format!("`{}`", text.escape_debug()),
    }
}

fn format(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let [before, after] =
        [old, new].map(|field| field.rules.format.as_ref().map(|(format, _)| format));
    let message = format!(
        "the format of `{}` is now {}, was {}",
        new.name,
        code_or_unset(after),
        code_or_unset(before)
    );

    let rule = match (before, after) {
        (None, Some(_)) => &rules::C001,
        (Some(_), None) => &rules::C002,
        (Some(before), Some(after)) if before != after => &rules::S002,
        _ => return,
    };
    let probe_query = after.map(|_| violations(&new.name, "format"));
    let policy = |field: &Field| {
        field
            .rules
            .format
            .as_ref()
            .and_then(|(_, on_fail)| *on_fail)
    };

    let change = cx
        .report_tag(rule, old, new, "format", message)
        .probe_query(probe_query);
    if before.is_none() {
        change.policy(policy(new));
    } else if after.is_none() {
        change.old_policy(policy(old));
    }
}

fn default(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let (before, after) = (&old.default, &new.default);
    let rule = match (before, after) {
        (None, Some(_)) => &rules::D001,
        (Some(_), None) if new.is_required() => &rules::D003,
        (Some(_), None) => &rules::D004,
        (Some(before), Some(after)) if !is_same_value(before, after, &new.ty) => &rules::D002,
        _ => return,
    };
    let message = format!(
        "the default of `{}` is now {}, was {}",
        new.name,
        code_or_unset(after.as_ref()),
        code_or_unset(before.as_ref())
    );
    cx.report_tag(rule, old, new, "default", message);
}

/// Whether two literals have the same value, such as `0` and `0.00`, or `[]` and `[ ]` in JSON.
fn is_same_value(a: &str, b: &str, ty: &DataType) -> bool {
    let json = |text: &str| {
        let inner = text.trim().strip_prefix('\'')?.strip_suffix('\'')?;
        serde_json::from_str::<serde_json::Value>(&inner.replace("''", "'")).ok()
    };
    let nested = matches!(
        ty,
        DataType::List(_) | DataType::Struct(_) | DataType::Map(..) | DataType::Json
    );
    same_tokens(a, b)
        || (*ty == DataType::Boolean && a.eq_ignore_ascii_case(b))
        || (ty.is_numeric() && compare_numbers(a, b).is_some_and(std::cmp::Ordering::is_eq))
        || (nested && json(a).is_some_and(|a| Some(a) == json(b)))
}

fn unit(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    if old.unit == new.unit {
        return;
    }
    let (before, after) = (old.unit.as_ref(), new.unit.as_ref());
    let message = format!(
        "the unit of `{}` is now {}, was {}",
        new.name,
        code_or_unset(after),
        code_or_unset(before)
    );
    let change = cx.report_tag(&rules::S001, old, new, "unit", message);
    if before.is_none() {
        change.verdicts(Review, Review);
    } else if after.is_none() {
        change.verdicts(Review, Compatible);
    }
}
