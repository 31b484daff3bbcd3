//! Rewrites the operators and special forms that DataFusion does not plan.

use super::calls::call_with;
use super::date_parts::{computed_interval, extract};
use super::row_comparisons::{balanced, expand_row_comparison};
use super::template::{Expander, Rewritten, string, string_of, take};
use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Spanned, UnaryOperator};

/// The expression that replaces `expr`, if any.
pub(super) fn expand_operator(
    expr: &mut Expr,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    if let Some(comparison) = expand_row_comparison(expr, expander)? {
        return Ok(Some(comparison));
    }

    match expr {
        Expr::BinaryOp { left, op, right } => {
            let function = match op {
                BinaryOperator::BitwiseXor => "power",
                BinaryOperator::PGOverlap => "array_has_any",
                BinaryOperator::PGStartsWith => "starts_with",
                _ => return Ok(None),
            };
            let span = right.span();
            Ok(Some(call_with(function, span, [take(left), take(right)])))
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
        Expr::Like { any: true, .. } | Expr::ILike { any: true, .. } => like_any(expr, expander),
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
            let template = match regex::Regex::new(regex) {
                Ok(regex) if regex.captures_len() > 1 => "regexp_match($text, $pattern)[1]",
                _ => "regexp_substr($text, $pattern)",
            };
            let args = [("text", &**text), ("pattern", &**pattern)];
            expander.expr(template, pattern.span(), &args).map(Some)
        }
        _ => Ok(None),
    }
}

/// Rewrites `text like any (array[a, b])` to `text like a or text like b`.
fn like_any(expr: &Expr, expander: &mut Expander<'_>) -> Rewritten<Option<Expr>> {
    let (operator, negated, text, patterns) = match expr {
        Expr::Like {
            negated,
            expr,
            pattern,
            escape_char: None,
            ..
        } => ("like", negated, expr, pattern),
        Expr::ILike {
            negated,
            expr,
            pattern,
            escape_char: None,
            ..
        } => ("ilike", negated, expr, pattern),
        _ => return Ok(None),
    };
    let Expr::Nested(patterns) = &**patterns else {
        return Ok(None);
    };
    let Expr::Array(patterns) = &**patterns else {
        return Ok(None);
    };

    let not = if *negated { "not" } else { "" };
    let template = format!("$text {not} {operator} $pattern");
    let mut tests = Vec::new();
    for pattern in &patterns.elem {
        let args = [("text", &expander.duplicate(text)?), ("pattern", pattern)];
        tests.push(expander.expr(&template, pattern.span(), &args)?);
    }
    Ok(balanced(tests, &BinaryOperator::Or).map(|any| Expr::Nested(Box::new(any))))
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
