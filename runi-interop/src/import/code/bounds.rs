//! Converts bounds and lists of values once the type of the field is known: to a `@range` or
//! `@length`, an enum or a rule.

use super::annotations::{AnnotationBound, AnnotationKind, CodeAnnotation};
use runi_lang::syntax::write;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::interop::foreign_value;
use runi_model::sql::quote_name;
use runi_model::types::DataType;

/// Keywords that must be quoted when they are column names.
#[rustfmt::skip]
const RESERVED: &[&str] = &[
    "all", "and", "any", "array", "as", "asc", "between", "by", "case", "cast", "check", "column",
    "create", "cross", "current", "date", "default", "delete", "desc", "distinct", "else", "end",
    "except", "exists", "extract", "false", "fetch", "for", "from", "full", "group", "having", "in",
    "inner", "insert", "intersect", "interval", "into", "is", "join", "key", "left", "like",
    "limit", "natural", "not", "null", "of", "offset", "on", "or", "order", "outer", "over",
    "partition", "position", "primary", "references", "right", "row", "rows", "select", "set",
    "table", "then", "time", "timestamp", "to", "trim", "true", "union", "unique", "update", "user",
    "using", "values", "view", "when", "where", "window", "with", "year",
];

/// A column name for an expression, with quotes if it needs them.
pub(super) fn column(name: &str) -> String {
    let plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && name
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    if plain && !RESERVED.contains(&name) {
        name.to_owned()
    } else {
        quote_name(name)
    }
}

/// A value as an SQL literal.
fn literal(ty: &DataType, value: &str) -> String {
    match ty {
        ty if ty.is_numeric() || *ty == DataType::Boolean => value.to_owned(),
        _ => runi_model::sql::literal(value),
    }
}

/// Replaces bounds and lists of values with tags and rules that fit the type. For text, a list of
/// values changes the type to an enum.
pub(super) fn convert_conditions(
    path: &str,
    name: &str,
    ty: &mut DataType,
    annotations: &mut Vec<CodeAnnotation>,
    problems: &mut Vec<Diagnostic>,
) {
    let mut bounds: Vec<(AnnotationBound, CodeAnnotation)> = Vec::new();
    let mut kept = Vec::new();
    for mut annotation in annotations.drain(..) {
        match annotation.meaning.clone() {
            AnnotationKind::Bound(bound) => {
                bounds.push((bound, annotation));
                continue;
            }
            AnnotationKind::Enum(values) => match &*ty {
                DataType::String | DataType::Enum(_) if !values.is_empty() => {
                    *ty = DataType::Enum(values);
                    continue;
                }
                other
                    if (other.is_numeric() || *other == DataType::Boolean)
                        && values.iter().all(|value| is_valid_value(other, value)) =>
                {
                    let list = values.join(", ");
                    annotation.meaning = rule(
                        &format!("{name} is one of {list}"),
                        &format!("{} in ({list})", column(name)),
                    );
                }
                other => {
                    let why = format!("the field is `{other}`");
                    problems.push(foreign_value(
                        DiagnosticSpan::range(path, annotation.range),
                        "list of values",
                        &values.join(", "),
                        &why,
                        &[],
                    ));
                    continue;
                }
            },
            AnnotationKind::Not(value) => {
                let text = literal(ty, &value);
                annotation.meaning = rule(
                    &format!("{name} is not {value}"),
                    &format!("{} <> {text}", column(name)),
                );
            }
            _ => {}
        }
        kept.push(annotation);
    }

    *annotations = kept;
    merge_bounds(path, name, ty, bounds, annotations, problems);
}

fn rule(title: &str, sql: &str) -> AnnotationKind {
    // A rule must fit on one line.
    match write::text(&write::words(title)) {
        Some(title) if !sql.contains(['\n', '\r', '\0', '#']) => {
            AnnotationKind::Contract(format!("@rule {title}: {sql}"))
        }
        _ => AnnotationKind::Loss(format!(
            "the condition `{sql}` is dropped: it cannot be written as a rule"
        )),
    }
}

/// Whether a string is a valid value of a type. Only numbers and booleans are checked.
fn is_valid_value(ty: &DataType, value: &str) -> bool {
    match ty {
        ty if ty.is_integer() => value.parse::<i128>().is_ok(),
        DataType::Boolean => matches!(value, "true" | "false"),
        ty if ty.is_numeric() => {
            let digits = value.strip_prefix('-').unwrap_or(value);
            !digits.is_empty()
                && value.parse::<f64>().is_ok_and(f64::is_finite)
                && digits.bytes().all(|b| b.is_ascii_digit() || b == b'.')
        }
        _ => true,
    }
}

/// The value of a bound, whether it is exclusive, and where it comes from.
type AnnotatedLimit = (String, bool, CodeAnnotation);

/// Merges the bounds of a field into one `@range` or `@length`.
fn merge_bounds(
    path: &str,
    name: &str,
    ty: &DataType,
    bounds: Vec<(AnnotationBound, CodeAnnotation)>,
    annotations: &mut Vec<CodeAnnotation>,
    problems: &mut Vec<Diagnostic>,
) {
    // Bounds on a string limit its length.
    let is_length = ty.is_textual();
    let bound_type = if is_length { &DataType::UInt64 } else { ty };
    let (mut min, mut max): (Option<AnnotatedLimit>, Option<AnnotatedLimit>) = (None, None);

    for (bound, origin) in bounds {
        let AnnotationBound {
            kind,
            mut value,
            word,
        } = bound;
        let (lower, mut exclusive) = (kind.is_lower(), kind.is_exclusive());
        if matches!(
            ty,
            DataType::List(_) | DataType::Map(..) | DataType::Binary | DataType::Struct(_)
        ) {
            annotations.push(CodeAnnotation {
                meaning: AnnotationKind::Loss(format!(
                    "`{word}={value}` is dropped: contracts cannot limit the number of items"
                )),
                ..origin
            });
            continue;
        }
        if !is_valid_value(bound_type, &value) || (is_length && value.starts_with('-')) {
            problems.push(foreign_value(
                DiagnosticSpan::range(path, origin.range),
                &format!("bound for `{ty}`"),
                &value,
                &format!("the value of `{word}`"),
                &[],
            ));
            continue;
        }

        if exclusive
            && bound_type.is_integer()
            && let Ok(number) = value.parse::<i128>()
        {
            exclusive = false;
            // `length < 0` becomes a maximum of -1, which the compiler rejects.
            value = number
                .saturating_add(if lower { 1 } else { -1 })
                .to_string();
        }

        let side = if lower { &mut min } else { &mut max };
        match side {
            None => *side = Some((value, exclusive, origin)),
            Some((first, ..)) if *first == value => {}
            Some((first, ..)) => {
                let loss = format!("`{word}={value}` is dropped: the bound is already `{first}`");
                annotations.push(CodeAnnotation {
                    meaning: AnnotationKind::Loss(loss),
                    ..origin
                });
            }
        }
    }

    add_limits(name, ty, min, max, annotations);
}

/// Expresses the limits of a field as `@range` or `@length`.
fn add_limits(
    name: &str,
    ty: &DataType,
    mut min: Option<AnnotatedLimit>,
    mut max: Option<AnnotatedLimit>,
    annotations: &mut Vec<CodeAnnotation>,
) {
    let Some(origin) = min
        .as_ref()
        .or(max.as_ref())
        .map(|(.., origin)| origin.clone())
    else {
        return;
    };

    // `exclusive` applies to both bounds. If only one of them is exclusive, it becomes a rule.
    if let (Some((_, low, _)), Some((_, high, _))) = (&min, &max)
        && low != high
    {
        let (exclusive_bound, sign) = if *low {
            (min.take(), ">")
        } else {
            (max.take(), "<")
        };
        if let Some((value, _, origin)) = exclusive_bound {
            let sql = format!("{} {sign} {}", column(name), literal(ty, &value));
            annotations.push(CodeAnnotation {
                meaning: rule(&format!("{name} {sign} {value}"), &sql),
                ..origin
            });
        }
    }

    let mut args = Vec::new();
    args.extend(
        min.as_ref()
            .and_then(|(value, ..)| Some(format!("min={}", write::argument(value)?))),
    );
    args.extend(
        max.as_ref()
            .and_then(|(value, ..)| Some(format!("max={}", write::argument(value)?))),
    );
    if min.iter().chain(&max).any(|(_, exclusive, _)| *exclusive) {
        args.push("exclusive=true".to_owned());
    }
    if !args.is_empty() {
        let tag = if ty.is_textual() { "length" } else { "range" };
        annotations.push(CodeAnnotation {
            meaning: AnnotationKind::Implied(format!("@{tag}({})", args.join(", "))),
            ..origin
        });
    }
}
