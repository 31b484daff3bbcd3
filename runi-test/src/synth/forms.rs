//! Recognizes forms of SQL for which values can be computed.

use sqlparser::ast::{
    BinaryOperator, DateTimeField, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
    Value,
};
use sqlparser::dialect::GenericDialect;
use sqlparser::parser::Parser;

pub(super) fn parse(sql: &str) -> Option<Expr> {
    Parser::new(&GenericDialect)
        .try_with_sql(sql)
        .and_then(|mut parser| parser.parse_expr())
        .ok()
}

fn bare(expr: &Expr) -> &Expr {
    if let Expr::Nested(inner) = expr {
        bare(inner)
    } else {
        expr
    }
}

/// The arguments of a call of `function`. Any other expression has none.
pub(super) fn arguments<'a>(expr: &'a Expr, function: &str) -> Vec<&'a Expr> {
    let Expr::Function(Function {
        name,
        args: FunctionArguments::List(list),
        ..
    }) = expr
    else {
        return Vec::new();
    };
    let all = list
        .args
        .iter()
        .filter(|_| name.to_string().eq_ignore_ascii_case(function));
    all.filter_map(|argument| {
        if let FunctionArg::Unnamed(FunctionArgExpr::Expr(inner)) = argument {
            Some(inner)
        } else {
            None
        }
    })
    .collect()
}

/// A string literal, escaped as a regular expression.
pub(super) fn escaped_text(expr: &Expr) -> Option<String> {
    let Expr::Value(value) = expr else {
        return None;
    };
    if let Value::SingleQuotedString(text) = &value.value {
        Some(regex_syntax::escape(text))
    } else {
        None
    }
}

/// The timestamp or interval that an expression converts to seconds.
pub(super) fn in_seconds(expr: &Expr) -> Option<&Expr> {
    match (
        expr,
        &arguments(expr, "to_unixtime")[..],
        &arguments(expr, "date_part")[..],
    ) {
        (
            Expr::Extract {
                field: DateTimeField::Epoch,
                expr: time,
                ..
            },
            ..,
        ) => Some(bare(time)),
        (_, [time], _) => Some(bare(time)),
        (_, _, [part, time]) if escaped_text(part).is_some_and(|part| part == "epoch") => {
            Some(bare(time))
        }
        _ => None,
    }
}

/// For a false condition: an operand, and SQL for a similar replacement value that is likely to
/// satisfy the condition.
pub(super) fn repaired(condition: &Expr) -> Option<(&Expr, String)> {
    if let [text, start] = arguments(condition, "starts_with")[..] {
        return Some((text, format!("({start}) || {text}")));
    }
    if let [text, end] = arguments(condition, "ends_with")[..] {
        // The new suffix replaces a similar one, such as the `@` and domain of an email address.
        return Some((
            text,
            format!("split_part({text}, left({end}, 1), 1) || ({end})"),
        ));
    }
    if let [text, part] = arguments(condition, "contains")[..] {
        return Some((text, format!("{text} || ({part})")));
    }

    match condition {
        Expr::Like {
            negated: false,
            expr: text,
            pattern,
            ..
        } => Some((text, format!("replace({pattern}, '%', {text})"))),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        } => repaired_side(left, right).or_else(|| repaired_side(right, left)),
        _ => None,
    }
}

fn repaired_side<'a>(side: &'a Expr, other: &Expr) -> Option<(&'a Expr, String)> {
    if let [text, length] = arguments(side, "left")[..] {
        return Some((text, format!("({other}) || substr({text}, ({length}) + 1)")));
    }

    match bare(side) {
        // Rounding would turn all small numbers into zero.
        Expr::BinaryOp {
            left: number,
            op: BinaryOperator::Modulo,
            right: step,
        } => Some((
            number,
            format!(
                "case when abs({number}) < ({step}) then {number} * ({step}) else {number} - \
                 {number} % ({step}) end + ({other})"
            ),
        )),
        Expr::Substring {
            expr: text,
            substring_from: Some(from),
            substring_for: Some(length),
            ..
        } => Some((
            text,
            format!(
                "left({text}, ({from}) - 1) || ({other}) || substr({text}, ({from}) + ({length}))"
            ),
        )),
        // These functions are idempotent.
        name @ Expr::Identifier(_)
            if ["date_trunc", "round", "trunc", "upper", "lower"]
                .iter()
                .any(|function| arguments(other, function).contains(&name)) =>
        {
            Some((name, other.to_string()))
        }
        _ => None,
    }
}

/// Whether an expression is injective in its only field, like `'ORD-' || id`.
pub(super) fn is_injective(expr: &Expr) -> bool {
    let is_constant = |expr: &Expr| matches!(bare(expr), Expr::Value(_));

    match bare(expr) {
        Expr::Identifier(_) => true,
        Expr::Cast {
            expr, data_type, ..
        } => {
            ["VARCHAR", "TEXT", "STRING"].contains(&&*data_type.to_string())
                && matches!(bare(expr), Expr::Identifier(_))
        }
        Expr::BinaryOp {
            left,
            op: BinaryOperator::StringConcat,
            right,
        } => is_constant(left) && is_injective(right) || is_constant(right) && is_injective(left),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::Plus | BinaryOperator::Minus,
            right,
        } => {
            let is_integer = |expr: &Expr| bare(expr).to_string().parse::<i64>().is_ok();
            is_integer(left) && is_injective(right) || is_integer(right) && is_injective(left)
        }
        _ => false,
    }
}
