//! SQL that DataFusion does not know, or reads in its own way, in a form with the same meaning that
//! it knows.
//!
//! | written | replaced by |
//! |---|---|
//! | `lines[1].sku` | `lines[1]['sku']` |
//! | `tags[2:]` | `tags[2:2147483647]` |
//! | `interval '01:30:00'` | `interval '1 hours 30 minutes 0 seconds'` |
//! | `interval '1 month - 1 day'` | `interval '1 month -1 day'` |
//! | `array_sort(x)`, with null first | `array_sort(x, 'asc', 'nulls last')` |
//! | `lag(x, 1, y) over w`, where `y` must be a literal of the same type | `case when lag(true, 1) over w then lag(x, 1) over w else y end` |

use super::corrections::call;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, CaseWhen, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArgumentList, FunctionArguments, Ident, NullTreatment, Subscript, UnaryOperator, Value,
    ValueWithSpan, helpers::attached_token::AttachedToken,
};

/// Replaces an expression. Its parts must already have their standard form.
pub(super) fn to_standard_form(expr: &mut Expr) {
    match expr {
        Expr::CompoundFieldAccess { root, access_chain } => {
            // In `order.lines[1]`, `lines` can be a column.
            let is_name = matches!(**root, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
            let names = access_chain
                .iter()
                .take_while(|access| is_name && matches!(access, AccessExpr::Dot(_)))
                .count();
            access_chain
                .iter_mut()
                .skip(names)
                .for_each(standardize_access);
        }
        Expr::Interval(interval) if interval.leading_field.is_none() => {
            if let Expr::Value(ValueWithSpan {
                value: Value::SingleQuotedString(text),
                ..
            }) = &mut *interval.value
                && text.contains([':', '-'])
            {
                *text = text
                    .replace("- ", "-")
                    .split_whitespace()
                    .map(with_units)
                    .collect::<Vec<_>>()
                    .join(" ");
            }
        }
        Expr::Function(function) => match function.name.to_string().to_lowercase().as_str() {
            "array_sort" | "list_sort" => sort_nulls_last(function),
            "lag" | "lead" => {
                if let Some(replacement) = with_any_default(function) {
                    *expr = replacement;
                }
            }
            _ => {}
        },
        _ => {}
    }
}

fn standardize_access(access: &mut AccessExpr) {
    let number = |number: &str| Some(Expr::value(Value::Number(number.to_owned(), false)));
    match access {
        AccessExpr::Dot(Expr::Identifier(name)) => {
            let index = Expr::value(Value::SingleQuotedString(std::mem::take(&mut name.value)));
            *access = AccessExpr::Subscript(Subscript::Index { index });
        }
        AccessExpr::Subscript(Subscript::Slice {
            lower_bound,
            upper_bound,
            ..
        }) => {
            *lower_bound = lower_bound.take().or_else(|| number("1"));
            *upper_bound = upper_bound.take().or_else(|| number("2147483647"));
        }
        _ => {}
    }
}

/// Changes `01:30:00` to `1 hours 30 minutes 0 seconds`. Other words stay the same.
fn with_units(word: &str) -> String {
    let (sign, time) = word
        .strip_prefix('-')
        .map_or(("", word), |time| ("-", time));
    let parts: Vec<&str> = time.split(':').collect();
    if !(2..=3).contains(&parts.len()) || parts.iter().any(|part| part.parse::<f64>().is_err()) {
        return word.to_owned();
    }
    let units = parts.iter().zip(["hours", "minutes", "seconds"]);
    units
        .map(|(part, unit)| format!("{sign}{part} {unit}"))
        .collect::<Vec<_>>()
        .join(" ")
}

fn text(text: &str) -> FunctionArg {
    FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::value(
        Value::SingleQuotedString(text.to_owned()),
    )))
}

fn sort_nulls_last(function: &mut Function) {
    let FunctionArguments::List(list) = &mut function.args else {
        return;
    };
    if list.args.len() == 1 {
        list.args.push(text("asc"));
    }
    let is_ascending = matches!(
        list.args.as_slice(),
        [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(order),
            ..
        })))] if order.eq_ignore_ascii_case("asc")
    );
    if is_ascending {
        list.args.push(text("nulls last"));
    }
}

/// A call with any default value. `None` if DataFusion can handle it.
fn with_any_default(function: &mut Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &mut function.args else {
        return None;
    };
    let [_, _, FunctionArg::Unnamed(FunctionArgExpr::Expr(default))] = list.args.as_slice() else {
        return None;
    };
    if is_plain(default) || function.over.is_none() {
        return None;
    }

    let default = default.clone();
    list.args.truncate(2);
    if ignores_nulls(function.null_treatment, list) {
        return Some(call(
            Ident::new("coalesce"),
            [Expr::Function(function.clone()), default],
        ));
    }

    let value = Expr::Function(function.clone());
    if let FunctionArguments::List(FunctionArgumentList { args, .. }) = &mut function.args
        && let Some(arg) = args.first_mut()
    {
        *arg = FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::value(Value::Boolean(true))));
    }

    Some(Expr::Case {
        case_token: AttachedToken::empty(),
        end_token: AttachedToken::empty(),
        operand: None,
        conditions: vec![CaseWhen {
            condition: Expr::Function(function.clone()),
            result: value,
        }],
        else_result: Some(Box::new(default)),
    })
}

fn ignores_nulls(treatment: Option<NullTreatment>, list: &FunctionArgumentList) -> bool {
    let is_clause = |clause: &FunctionArgumentClause| {
        matches!(
            clause,
            FunctionArgumentClause::IgnoreOrRespectNulls(NullTreatment::IgnoreNulls)
        )
    };
    treatment == Some(NullTreatment::IgnoreNulls) || list.clauses.iter().any(is_clause)
}

/// Whether this literal fits the columns with which it is normally used. A fraction would lose its
/// digits for a column of whole numbers.
fn is_plain(default: &Expr) -> bool {
    match default {
        Expr::Value(value) => {
            !matches!(&value.value, Value::Number(number, _) if number.contains('.'))
        }
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } => is_plain(expr),
        _ => false,
    }
}
