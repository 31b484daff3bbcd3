//! Corrects or rejects operators and literals that DataFusion parses, but cannot run or interprets
//! differently from DuckDB and PostgreSQL.

use super::text::SqlText;
use crate::functions::patterns::with_word_boundaries;
use crate::messages::not_allowed;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Spanned,
    UnaryOperator, Value, ValueWithSpan, WindowFrameBound, WindowSpec, WindowType,
};
use runi_model::sql::SqlError;
use std::ops::Range;

/// Corrects an expression, or returns an error if it has no correct form.
pub(crate) fn correct(expr: &mut Expr, text: &SqlText<'_>) -> Result<(), Box<SqlError>> {
    // Ranges are computed only for errors, because each one walks the expression and scans the SQL.
    match expr {
        Expr::Like {
            pattern,
            escape_char: escape @ Some(_),
            ..
        }
        | Expr::ILike {
            pattern,
            escape_char: escape @ Some(_),
            ..
        } => {
            let escaped = escape
                .as_ref()
                .and_then(literal)
                .zip(literal_of(pattern))
                .map(|(escape, pattern)| with_backslashes(pattern, escape));
            let Some(escaped) = escaped else {
                return reject(
                    "`escape` needs a pattern in quotes",
                    text.known_range(expr.span()),
                    "use `replace` to put a backslash before `%` and `_`",
                );
            };
            **pattern = Expr::Value(Value::SingleQuotedString(escaped).into());
            *escape = None;
            Ok(())
        }
        Expr::BinaryOp { op, right, .. } if is_regex(op) => {
            keep_backslashes(right);
            Ok(())
        }
        // DataFusion searches the list, and does not find a null. `x = any (list)` is the opposite
        // of `x <> all (list)`, which is exact.
        Expr::AnyOp {
            left,
            compare_op: BinaryOperator::Eq,
            right,
            ..
        } if !matches!(right.as_ref(), Expr::Subquery(_)) => {
            let null = || Box::new(Expr::value(Value::Null));
            let left = std::mem::replace(left, null());
            let right = std::mem::replace(right, null());
            let all = Expr::AllOp {
                left,
                compare_op: BinaryOperator::NotEq,
                right,
            };
            *expr = Expr::Nested(Box::new(Expr::UnaryOp {
                op: UnaryOperator::Not,
                expr: Box::new(all),
            }));
            Ok(())
        }
        Expr::Function(function) => {
            if function
                .name
                .to_string()
                .eq_ignore_ascii_case("regexp_like")
                && let FunctionArguments::List(list) = &mut function.args
                && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(pattern))) =
                    list.args.get_mut(1)
            {
                keep_backslashes(pattern);
            }

            let function = &*function;
            let range = || text.known_range(function.span());
            check_frame(function, &range)
        }
        _ => Ok(()),
    }
}

fn is_regex(op: &BinaryOperator) -> bool {
    use BinaryOperator::{PGRegexIMatch, PGRegexMatch, PGRegexNotIMatch, PGRegexNotMatch};
    matches!(
        op,
        PGRegexMatch | PGRegexIMatch | PGRegexNotMatch | PGRegexNotIMatch
    )
}

/// DataFusion replaces simple patterns by `like`, and forgets that a backslash has a meaning there.
/// It leaves patterns with a group as they are.
fn keep_backslashes(pattern: &mut Expr) {
    if let Expr::Value(ValueWithSpan {
        value: Value::SingleQuotedString(text),
        ..
    }) = pattern
        && text.contains('\\')
    {
        *text = format!("(){}", with_word_boundaries(text));
    }
}

fn reject(
    message: impl Into<String>,
    range: Option<Range<usize>>,
    help: impl Into<String>,
) -> Result<(), Box<SqlError>> {
    Err(Box::new(not_allowed(message, range, help)))
}

type LazySpan<'a> = &'a dyn Fn() -> Option<Range<usize>>;

/// Rejects `range between interval '-1 day' preceding and …`, which DataFusion runs with frames
/// that end before they start.
fn check_frame(function: &Function, range: LazySpan<'_>) -> Result<(), Box<SqlError>> {
    let Some(WindowType::WindowSpec(WindowSpec {
        window_frame: Some(frame),
        ..
    })) = &function.over
    else {
        return Ok(());
    };

    let is_negative = |bound: &WindowFrameBound| match bound {
        WindowFrameBound::Preceding(Some(distance))
        | WindowFrameBound::Following(Some(distance)) => match distance.as_ref() {
            Expr::UnaryOp {
                op: UnaryOperator::Minus,
                ..
            } => true,
            Expr::Interval(interval) => {
                literal_of(&interval.value).is_some_and(|text| text.trim_start().starts_with('-'))
            }
            _ => false,
        },
        _ => false,
    };

    if std::iter::once(&frame.start_bound)
        .chain(&frame.end_bound)
        .any(is_negative)
    {
        let help =
            "use `preceding` for rows before the current one, and `following` for rows after it";
        return reject("the limits of a window cannot be negative", range(), help);
    }
    Ok(())
}

fn literal_of(expr: &Expr) -> Option<&str> {
    if let Expr::Value(value) = expr {
        literal(value)
    } else {
        None
    }
}

fn literal(value: &ValueWithSpan) -> Option<&str> {
    if let Value::SingleQuotedString(text) = &value.value {
        Some(text)
    } else {
        None
    }
}

/// The same pattern, with a backslash as the escape character. An empty `escape` means that there
/// is none.
fn with_backslashes(pattern: &str, escape: &str) -> String {
    let escape = escape.chars().next();
    let mut escaped = String::new();
    let mut chars = pattern.chars();
    while let Some(next) = chars.next() {
        if Some(next) == escape {
            escaped.push('\\');
            escaped.extend(chars.next());
        } else {
            if next == '\\' {
                escaped.push('\\');
            }
            escaped.push(next);
        }
    }
    escaped
}
