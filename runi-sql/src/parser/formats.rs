//! Rewrites the functions that format or parse values with a literal format.

use super::calls::{call_with, concatenate};
use super::template::{Expander, Rewritten, string, string_of};
use crate::functions::library::field_format::FieldFormat;
use crate::functions::library::number_format::NumberFormat;
use datafusion::sql::sqlparser::ast::Expr;
use datafusion::sql::sqlparser::tokenizer::Span;
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// A `%` field of `printf`, or of PostgreSQL's `format`.
static PERCENT_FIELD: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let field = r"%(?:(?<position>\d+)\$)?(?<flags>[-+0,]*)(?<size>\d*(?:\.\d+)?)l*(?<kind>.?)";
    Regex::new(field).ok()
});

/// A field of DuckDB's `format`, or a brace outside of one.
static BRACE_FIELD: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"\{\{|\}\}|\{(?<position>\d*)(?::(?<spec>[^{}]*))?\}|[{}]").ok());

/// What a match of these patterns stands for.
enum Piece {
    Text(&'static str),
    Field {
        /// The index of its value. `None` for the one after that of the previous field.
        position: Option<usize>,
        /// SQL over `$value` and `$spec`.
        template: &'static str,
        /// A [`FieldFormat`].
        spec: String,
    },
}

/// `to_char(number, format)`. `None` unless the format is a literal for numbers.
pub(super) fn format_number(
    number: &Expr,
    format: &Expr,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let Some(parsed) = string_of(format).and_then(NumberFormat::parse) else {
        return Ok(None);
    };

    let scale = parsed.scale();
    let template =
        format!("format_number(cast(cast($x as decimal(38, {scale})) as text), $format)");
    let args = [("x", number), ("format", format)];
    expander.expr(&template, span, &args).map(Some)
}

/// `to_number(text, format)`, whose type has the digits of the format.
pub(super) fn parse_number(
    text: &Expr,
    format: &Expr,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Expr> {
    let Some(parsed) = string_of(format).and_then(NumberFormat::parse) else {
        let message = "the format of `to_number` must be a literal such as `'9G999D99'`";
        return expander.reject(
            span,
            message,
            "use `regexp_replace` and `cast` for other texts",
        );
    };

    let (precision, scale) = (parsed.precision(), parsed.scale());
    let template = format!("cast(parse_number($text, $format) as decimal({precision}, {scale}))");
    expander.expr(&template, span, &[("text", text), ("format", format)])
}

/// DuckDB's [`printf`](https://duckdb.org/docs/stable/sql/functions/text#printf-syntax).
pub(super) fn printf(
    format: &Expr,
    values: &[&Expr],
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Expr> {
    let piece = |field: &Captures<'_>| {
        percent_piece(field, |kind| match kind {
            "s" => Some("format_field(cast($value as text), $spec)"),
            "d" | "i" | "x" | "X" | "o" | "f" => Some("format_field($value, $spec)"),
            _ => None,
        })
    };
    interpolate(format, values, &PERCENT_FIELD, piece, span, expander).map(concatenate)
}

/// PostgreSQL's `format('%s', x)` writes a null as nothing, and DuckDB's `format('{}', x)` returns null.
pub(super) fn format_text(
    format: &Expr,
    values: &[&Expr],
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Expr> {
    let postgres_template = |kind: &str| match kind {
        "s" => Some("format_field(concat($value), $spec)"),
        "L" => Some("format_field(quote_nullable($value), $spec)"),
        _ => None,
    };
    let piece = |field: &Captures<'_>| percent_piece(field, postgres_template);

    let text = string_of(format).unwrap_or_default();
    let mut fields = PERCENT_FIELD.iter().flat_map(|it| it.captures_iter(text));
    if fields.any(|field| matches!(piece(&field), Some(Piece::Field { .. }))) {
        let parts = interpolate(format, values, &PERCENT_FIELD, piece, span, expander)?;
        return Ok(call_with("concat", span, parts));
    }
    interpolate(format, values, &BRACE_FIELD, brace_piece, span, expander).map(concatenate)
}

fn group<'t>(field: &Captures<'t>, name: &str) -> &'t str {
    field.name(name).map_or("", |found| found.as_str())
}

fn percent_piece(
    field: &Captures<'_>,
    template_of: fn(&str) -> Option<&'static str>,
) -> Option<Piece> {
    if field.get(0)?.as_str() == "%%" {
        return Some(Piece::Text("%"));
    }

    let flags = group(field, "flags");
    let flag = |flag: &'static str| if flags.contains(flag) { flag } else { "" };
    let align = match (flag("-"), flag("0")) {
        ("", "") => ">",
        ("", _) => "",
        _ => "<",
    };
    let size = group(field, "size");
    let (width, precision) = size.split_at(size.find('.').unwrap_or(size.len()));
    let (sign, zero, comma) = (flag("+"), flag("0"), flag(","));

    let kind = group(field, "kind");
    let letter = kind.replace('i', "d").replace('L', "s");
    Some(Piece::Field {
        position: match group(field, "position") {
            "" => None,
            number => Some(number.parse::<usize>().ok()?.checked_sub(1)?),
        },
        template: template_of(kind)?,
        spec: format!("{align}{sign}{zero}{width}{comma}{precision}{letter}"),
    })
}

fn brace_piece(field: &Captures<'_>) -> Option<Piece> {
    let spec = group(field, "spec");
    Some(match field.get(0)?.as_str() {
        "{{" => Piece::Text("{"),
        "}}" => Piece::Text("}"),
        "{" | "}" => return None,
        _ => Piece::Field {
            position: match group(field, "position") {
                "" => None,
                number => Some(number.parse().ok()?),
            },
            template: match spec {
                "" => "$value",
                _ => "format_field($value, $spec)",
            },
            spec: spec.to_owned(),
        },
    })
}

/// The texts and the formatted values of a format, in their order.
fn interpolate(
    format: &Expr,
    values: &[&Expr],
    fields: &Option<Regex>,
    piece_of: impl Fn(&Captures<'_>) -> Option<Piece>,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Vec<Expr>> {
    let help = "use `concat`, `lpad` and `round` instead";
    let Some(format) = string_of(format) else {
        return expander.reject(span, "the format must be a literal", help);
    };

    let (mut parts, mut end, mut next) = (Vec::new(), 0, 0);
    let mut is_used = vec![false; values.len()];
    for field in fields.iter().flat_map(|it| it.captures_iter(format)) {
        let found = field.get_match();
        parts.push(string(format.get(end..found.start()).unwrap_or_default()));
        end = found.end();

        let (position, template, spec) = match piece_of(&field) {
            Some(Piece::Text(text)) => {
                parts.push(string(text));
                continue;
            }
            Some(Piece::Field {
                position,
                template,
                spec,
            }) if FieldFormat::parse(&spec).is_some() => (position.unwrap_or(next), template, spec),
            _ => {
                let message = format!("the field `{}` is not supported", found.as_str());
                return expander.reject(span, message, help);
            }
        };
        let (Some(value), Some(is_used)) = (values.get(position), is_used.get_mut(position)) else {
            let message = format!("the field `{}` has no value", found.as_str());
            return expander.reject(span, message, "pass one value for each field");
        };

        let value = match std::mem::replace(is_used, true) {
            true => expander.duplicate(value)?,
            false => (*value).clone(),
        };
        let args = [("value", &value), ("spec", &string(spec))];
        parts.push(expander.expr(template, span, &args)?);
        next = position + 1;
    }

    if is_used.contains(&false) {
        let message = "the format has fewer fields than there are values";
        return expander.reject(span, message, "write one `%s` or `{}` for each value");
    }
    parts.push(string(format.get(end..).unwrap_or_default()));
    Ok(parts)
}
