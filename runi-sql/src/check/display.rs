//! Formats expressions as SQL, for messages.

use crate::parser::lambdas::with_written_parameters;
use arrow::datatypes::IntervalMonthDayNano;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::{Between, Case, InList, Like};
use datafusion::logical_expr::{BinaryExpr, Expr};
use runi_io::types::type_name;

/// Formats an expression as SQL. It has the same meaning as the text of the user, but may be
/// written in another way.
pub(crate) fn display(expr: &Expr) -> String {
    match expr {
        Expr::Cast(cast) => format!(
            "cast({} as {})",
            display(&cast.expr),
            type_name(cast.field.data_type())
        ),
        Expr::TryCast(cast) => format!(
            "try_cast({} as {})",
            display(&cast.expr),
            type_name(cast.field.data_type())
        ),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let op_text = op.to_string().to_lowercase();
            format!(
                "{} {op_text} {}",
                part(left, op.precedence()),
                part(right, op.precedence() + 1)
            )
        }
        Expr::Literal(value, _) => literal(value),
        Expr::Column(column) => column.flat_name(),
        Expr::ScalarFunction(function) => format!("{}({})", function.name(), list(&function.args)),
        Expr::Negative(inner) => match operand(inner) {
            text if text.starts_with('-') => format!("-({text})"),
            text => format!("-{text}"),
        },
        Expr::Not(inner) => format!("not {}", operand(inner)),
        Expr::IsNull(inner) => format!("{} is null", operand(inner)),
        Expr::IsNotNull(inner) => format!("{} is not null", operand(inner)),
        Expr::Between(Between {
            expr,
            negated,
            low,
            high,
        }) => {
            format!(
                "{}{} between {} and {}",
                operand(expr),
                not(*negated),
                operand(low),
                operand(high)
            )
        }
        Expr::InList(InList {
            expr,
            list: items,
            negated,
        }) => format!("{}{} in ({})", operand(expr), not(*negated), list(items)),
        Expr::Like(Like {
            negated,
            expr,
            pattern,
            case_insensitive,
            ..
        }) => {
            format!(
                "{}{} {} {}",
                operand(expr),
                not(*negated),
                if *case_insensitive { "ilike" } else { "like" },
                operand(pattern)
            )
        }
        Expr::Case(Case {
            expr,
            when_then_expr,
            else_expr,
        }) => {
            let subject = expr.iter().map(|expr| format!(" {}", display(expr)));
            let cases = when_then_expr
                .iter()
                .map(|(when, then)| format!(" when {} then {}", display(when), display(then)));
            let otherwise = else_expr
                .iter()
                .map(|expr| format!(" else {}", display(expr)));
            format!(
                "case{} end",
                subject.chain(cases).chain(otherwise).collect::<String>()
            )
        }
        other => with_written_parameters(&other.human_display().to_string()),
    }
}

fn list(items: &[Expr]) -> String {
    items.iter().map(display).collect::<Vec<_>>().join(", ")
}

fn not(negated: bool) -> &'static str {
    if negated { " not" } else { "" }
}

/// Formats an operand of a binary operator, in parentheses if precedence requires them.
fn part(expr: &Expr, precedence: u8) -> String {
    match expr {
        Expr::BinaryExpr(inner) if inner.op.precedence() < precedence => {
            format!("({})", display(expr))
        }
        Expr::BinaryExpr(_) => display(expr),
        _ => operand(expr),
    }
}

/// Formats an operand of a keyword or a sign, in parentheses unless it is atomic.
fn operand(expr: &Expr) -> String {
    let is_one = matches!(
        expr,
        Expr::Literal(..)
            | Expr::Column(_)
            | Expr::LambdaVariable(_)
            | Expr::Cast(_)
            | Expr::TryCast(_)
            | Expr::ScalarFunction(_)
            | Expr::Case(_)
            | Expr::Negative(_)
    );
    if is_one {
        display(expr)
    } else {
        format!("({})", display(expr))
    }
}

fn literal(value: &ScalarValue) -> String {
    match value {
        _ if value.is_null() => "null".to_owned(),
        ScalarValue::IntervalMonthDayNano(Some(interval)) => {
            format!("interval '{}'", length(*interval))
        }
        _ => match value.try_as_str().flatten() {
            Some(text) => format!("'{}'", text.replace('\'', "''")),
            None => value.to_string(),
        },
    }
}

/// The units of each part of an interval, the largest first.
const MONTHS: [(i64, &str); 2] = [(12, "year"), (1, "month")];
const DAYS: [(i64, &str); 1] = [(1, "day")];
const TIME: [(i64, &str); 6] = [
    (3_600_000_000_000, "hour"),
    (60_000_000_000, "minute"),
    (1_000_000_000, "second"),
    (1_000_000, "millisecond"),
    (1_000, "microsecond"),
    (1, "nanosecond"),
];

/// Formats an interval, such as `1 month 2 days`. Each component uses the largest exact unit.
fn length(interval: IntervalMonthDayNano) -> String {
    let IntervalMonthDayNano {
        months,
        days,
        nanoseconds,
    } = interval;
    let parts: [(i64, &[(i64, &str)]); 3] = [
        (months.into(), &MONTHS),
        (days.into(), &DAYS),
        (nanoseconds, &TIME),
    ];

    let amount = |(number, units): (i64, &[(i64, &str)])| {
        let (size, unit) = units
            .iter()
            .find(|(size, _)| number != 0 && number % size == 0)?;
        let number = number / size;
        Some(format!(
            "{number} {unit}{}",
            if number == 1 { "" } else { "s" }
        ))
    };

    let amounts: Vec<String> = parts.into_iter().filter_map(amount).collect();
    if amounts.is_empty() {
        "0 days".to_owned()
    } else {
        amounts.join(" ")
    }
}
