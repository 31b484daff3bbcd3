//! Rewrites the operators and special forms that DataFusion does not plan.

use super::calls::{call_with, json_path, plain_arguments};
use super::date_parts::{computed_interval, extract};
use super::grammar::BETWEEN_SYMMETRIC;
use super::lists::{expand_list_literal, literal_items};
use super::row_comparisons::{balanced, expand_row_comparison};
use super::template::{Expander, Rewritten, string, string_of, take};
use crate::functions::patterns::with_word_boundaries;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Spanned, UnaryOperator, Value,
};

/// The expression that replaces `expr`, if any.
pub(super) fn expand_operator(
    expr: &mut Expr,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    if let Some(comparison) = expand_row_comparison(expr, expander)? {
        return Ok(Some(comparison));
    }

    if let Some(list) = expand_list_literal(expr) {
        return Ok(Some(list));
    }

    match expr {
        Expr::BinaryOp { left, op, right } => expand_binary(left, op, right, expander),
        Expr::Collate { expr, collation } => {
            let name = collation.to_string().trim_matches('"').to_lowercase();
            if ["c", "posix", "ucs_basic", "binary"].contains(&name.as_str()) {
                return Ok(Some(take(expr)));
            }
            let help = "strings are compared by code point; use `lower` and `strip_accents`";
            let message = format!("the collation {collation} is not supported");
            expander.reject(collation.span(), message, help)
        }
        Expr::Cast {
            kind,
            expr: text,
            data_type: DataType::Uuid,
            ..
        } => {
            let template = match kind {
                CastKind::Cast | CastKind::DoubleColon => "to_uuid($text)",
                CastKind::TryCast | CastKind::SafeCast => "try_to_uuid($text)",
            };
            expander
                .expr(template, text.span(), &[("text", text)])
                .map(Some)
        }
        Expr::Cast {
            expr: literal,
            data_type:
                ty
                @ (DataType::Bytea | DataType::Blob(_) | DataType::Binary(_) | DataType::Varbinary(_)),
            ..
        } if let Some(text) = string_of(literal).filter(|text| text.contains('\\')) => {
            let Some(digits) = escaped_hex(text, *ty == DataType::Bytea) else {
                let message = "the escapes of this binary literal are not supported";
                return expander.reject(literal.span(), message, "write its bytes as `X'80FF'`");
            };
            **literal = Expr::value(Value::HexStringLiteral(digits));
            Ok(Some(take(expr)))
        }
        Expr::UnaryOp {
            op: UnaryOperator::BitwiseNot,
            expr: value,
        } => expander
            .expr("-1 - $x", value.span(), &[("x", value)])
            .map(Some),
        Expr::Extract {
            field, expr: time, ..
        } => {
            let part = string(field.to_string().trim_matches('\''));
            extract(&part, time, time.span(), expander)
        }
        Expr::Interval(interval) => computed_interval(interval, expander),
        Expr::Like { .. } | Expr::ILike { .. } => quantified_like(expr, expander),
        Expr::SimilarTo { .. } => similar_to(expr, expander).map(Some),
        Expr::Substring {
            expr: text,
            substring_from: Some(pattern),
            substring_for: None,
            ..
        } => {
            // With a group, the result is the first group.
            let Some(regex) = string_of(pattern).filter(|it| it.parse::<i64>().is_err()) else {
                return Ok(None);
            };
            let template = match regex::Regex::new(&with_word_boundaries(regex)) {
                Ok(regex) if regex.captures_len() > 1 => "regexp_match($text, $pattern)[1]",
                _ => "regexp_substr($text, $pattern)",
            };
            let args = [("text", &**text), ("pattern", &**pattern)];
            expander.expr(template, pattern.span(), &args).map(Some)
        }
        _ => Ok(None),
    }
}

fn expand_binary(
    left: &mut Expr,
    op: &BinaryOperator,
    right: &mut Expr,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let function = match op {
        BinaryOperator::BitwiseXor => "power",
        BinaryOperator::PGOverlap => "array_has_any",
        BinaryOperator::PGStartsWith => "starts_with",
        BinaryOperator::HashArrow => "json_extract_path",
        BinaryOperator::HashLongArrow => "json_extract_path_text",
        BinaryOperator::Question | BinaryOperator::QuestionAnd | BinaryOperator::QuestionPipe => {
            let template = match op {
                BinaryOperator::QuestionAnd => "jsonb_exists_all($json, $key)",
                BinaryOperator::QuestionPipe => "jsonb_exists_any($json, $key)",
                _ => "jsonb_exists($json, $key)",
            };
            let args = [("json", &*left), ("key", &*right)];
            return expander.expr(template, right.span(), &args).map(Some);
        }
        BinaryOperator::Overlaps => return overlaps(left, right, expander).map(Some),
        BinaryOperator::Custom(name) if name == BETWEEN_SYMMETRIC => {
            let Some([a, b]) = pair(right) else {
                return Ok(None);
            };
            let template = "($x between $a and $b or $x between $b and $a)";
            let args = [("x", &*left), ("a", a), ("b", b)];
            return expander.expr(template, right.span(), &args).map(Some);
        }
        _ => return Ok(None),
    };

    let span = right.span();
    if !matches!(
        op,
        BinaryOperator::HashArrow | BinaryOperator::HashLongArrow
    ) {
        return Ok(Some(call_with(function, span, [take(left), take(right)])));
    }
    let Some(keys) = literal_items(right) else {
        let message = format!("the path after `{op}` must be a literal such as `'{{items,0}}'`");
        return expander.reject(span, message, "use `->` and `->>` for computed keys");
    };
    let keys: Vec<&Expr> = keys.iter().collect();
    json_path(function, left, &keys, span, expander).map(Some)
}

fn pair(tuple: &Expr) -> Option<&[Expr; 2]> {
    match tuple {
        Expr::Tuple(parts) => parts.as_slice().try_into().ok(),
        _ => None,
    }
}

/// [`OVERLAPS`](https://www.postgresql.org/docs/current/functions-datetime.html) of half-open periods. The
/// bounds can be in either order, and a null one is an unknown end.
fn overlaps(left: &Expr, right: &Expr, expander: &mut Expander<'_>) -> Rewritten<Expr> {
    let span = right.span();
    let mut period = |tuple: &Expr| -> Rewritten<[Expr; 2]> {
        let Some([start, end]) = pair(tuple) else {
            let help = "write `(start, end) overlaps (start, end)`";
            return expander.reject(span, "`overlaps` compares two periods", help);
        };

        let end = match end {
            Expr::Interval(_) => expander.expr("$a + $b", span, &[("a", start), ("b", end)])?,
            _ => end.clone(),
        };
        let args = [("a", start), ("b", &end)];
        let last = "case when $a <= $b then $b when $a > $b then $a end";
        Ok([
            expander.expr("least($a, $b)", span, &args)?,
            expander.expr(last, span, &args)?,
        ])
    };

    let ([s1, e1], [s2, e2]) = (period(left)?, period(right)?);
    let template = "case when $s1 > $s2 then $s1 < $e2 or $e1 < $e2 \
                    when $s1 < $s2 then $s2 < $e1 or $e2 < $e1 \
                    when $s1 = $s2 then $e1 = $e2 or $e1 <> $e2 end";
    let args = [("s1", &s1), ("e1", &e1), ("s2", &s2), ("e2", &e2)];
    expander.expr(template, span, &args)
}

/// Rewrites `text like any (array[a, b])` to `text like a or text like b`, and `all` with `and`.
fn quantified_like(expr: &Expr, expander: &mut Expander<'_>) -> Rewritten<Option<Expr>> {
    let (Expr::Like {
        negated,
        any,
        expr: text,
        pattern,
        escape_char: None,
    }
    | Expr::ILike {
        negated,
        any,
        expr: text,
        pattern,
        escape_char: None,
    }) = expr
    else {
        return Ok(None);
    };

    let (patterns, connective) = match &**pattern {
        Expr::Nested(list) if *any => (Some(&**list), BinaryOperator::Or),
        Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("all") => {
            let list = plain_arguments(call).and_then(|args| args.first().copied());
            (list, BinaryOperator::And)
        }
        _ => return Ok(None),
    };
    let patterns = match patterns {
        Some(Expr::Array(patterns)) => Some(patterns.elem.clone()),
        other => other.and_then(literal_items),
    };

    let not = if *negated { "not" } else { "" };
    let operator = match expr {
        Expr::Like { .. } => "like",
        _ => "ilike",
    };
    let template = format!("$text {not} {operator} $pattern");
    let mut tests = Vec::new();
    for pattern in &patterns.unwrap_or_default() {
        let args = [("text", &expander.duplicate(text)?), ("pattern", pattern)];
        tests.push(expander.expr(&template, pattern.span(), &args)?);
    }
    Ok(balanced(tests, &connective).map(|all| Expr::Nested(Box::new(all))))
}

/// DataFusion would read the pattern as a regular expression that can match any part of the text.
fn similar_to(expr: &Expr, expander: &mut Expander<'_>) -> Rewritten<Expr> {
    let span = expr.span();
    if let Expr::SimilarTo {
        negated,
        expr: text,
        pattern,
        escape_char: None,
    } = expr
        && let Some(pattern) = string_of(pattern)
    {
        let template = if *negated {
            "not regexp_like($text, $regex)"
        } else {
            "regexp_like($text, $regex)"
        };
        let regex = string(to_regex(pattern));
        return expander.expr(template, span, &[("text", text), ("regex", &regex)]);
    }

    let message = "`similar to` needs a literal pattern, and no `escape`";
    expander.reject(span, message, "use `regexp_full_match(value, pattern)`")
}

/// See [`SIMILAR TO`](https://www.postgresql.org/docs/current/functions-matching.html).
fn to_regex(pattern: &str) -> String {
    let mut regex = String::new();
    let mut is_in_class = false;
    let mut chars = pattern.chars();

    while let Some(next) = chars.next() {
        match next {
            '\\' => regex.extend(std::iter::once('\\').chain(chars.next())),
            '%' if !is_in_class => regex.push_str(".*"),
            '_' if !is_in_class => regex.push('.'),
            '.' | '^' | '$' if !is_in_class => regex.extend(['\\', next]),
            other => {
                is_in_class = other == '[' || is_in_class && other != ']';
                regex.push(other);
            }
        }
    }
    format!("(?s)^(?:{regex})$")
}

/// The digits of DuckDB's `\x80\xFF` or, for a `bytea`, of PostgreSQL's `\x80FF`. `None` for any other
/// text.
fn escaped_hex(text: &str, is_bytea: bool) -> Option<String> {
    let groups: Vec<&str> = text.strip_prefix("\\x")?.split("\\x").collect();
    let is_complete = match groups.as_slice() {
        [only] if is_bytea => only.len() % 2 == 0,
        bytes => bytes.iter().all(|byte| byte.len() == 2),
    };

    let digits = groups.concat();
    (is_complete && digits.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(digits)
}
