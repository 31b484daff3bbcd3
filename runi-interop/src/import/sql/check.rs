//! Converts `check (…)` to a range, a length, an enum or a rule.

use super::find_column;
use crate::import::bound::BoundKind;
use runi_model::contract::{Contract, ContractRule, ValueRange};
use runi_model::sql::{SqlBindings, SqlEngine as _};
use runi_model::types::DataType;
use sqlparser::ast::{
    BinaryOperator, DataType as SqlType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    UnaryOperator, Value, ValueWithSpan,
};

/// Why a `CHECK` constraint cannot become a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum CheckConstraintError {
    #[error("the check `{sql}` is dropped: its type is `{ty}`, not `boolean`")]
    NotBoolean { sql: String, ty: DataType },
    #[error("the check `{sql}` is not supported{why}")]
    Unsupported { sql: String, why: String },
}

/// One comparison of a column, or of its length, with a literal.
struct CheckBound {
    column: String,
    length: bool,
    kind: BoundKind,
    value: String,
}

/// Adds a check to a contract.
///
/// # Errors
/// The message for the loss, if the contract cannot express the check.
pub(super) fn add_check(
    contract: &mut Contract,
    title: Option<String>,
    expr: &Expr,
) -> Result<(), CheckConstraintError> {
    // PostgreSQL and MySQL generate names for checks without a name: `orders_side_check`,
    // `orders_chk_1`.
    let title = title.filter(|title| !title.contains("_check") && !title.contains("_chk_"));
    let mut expr = expr;
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }

    let mut parts = Vec::new();
    conjunction(expr, &mut parts);
    if title.is_none() && (values(contract, expr) || bounds(contract, &parts)) {
        return Ok(());
    }

    let sql = expr.to_string();
    let title = title.unwrap_or_else(|| sql.clone());
    let engine = runi_sql::DataFusionEngine::shared();
    match engine.expr(&sql, &contract.schema(), &SqlBindings::default()) {
        Ok(typed) if matches!(typed.ty, DataType::Boolean | DataType::Null) => {
            contract.rules.push(ContractRule {
                title: crate::text::one_line(&title),
                sql: crate::text::one_line(&sql),
                on_fail: None,
            });
            Ok(())
        }
        Ok(typed) => Err(CheckConstraintError::NotBoolean { sql, ty: typed.ty }),
        Err(problems) => {
            let why = problems
                .first()
                .map_or(String::new(), |problem| format!(": {}", problem.message));
            Err(CheckConstraintError::Unsupported { sql, why })
        }
    }
}

fn conjunction<'e>(expr: &'e Expr, parts: &mut Vec<&'e Expr>) {
    match expr {
        Expr::Nested(inner) => conjunction(inner, parts),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::And,
            right,
        } => {
            conjunction(left, parts);
            conjunction(right, parts);
        }
        other => parts.push(other),
    }
}

/// The name of the field for a column. The case of the letters does not matter.
fn column(contract: &Contract, expr: &Expr) -> Option<String> {
    let Expr::Identifier(ident) = bare(expr) else {
        return None;
    };
    find_column(contract, &ident.value)
}

fn bare(expr: &Expr) -> &Expr {
    match expr {
        Expr::Nested(inner) => bare(inner),
        // PostgreSQL adds casts to the type that a value already has: `side::text`, `'buy'::text`.
        Expr::Cast {
            expr,
            data_type: SqlType::Text | SqlType::Varchar(_) | SqlType::CharacterVarying(_),
            ..
        } => bare(expr),
        other => other,
    }
}

/// The value of a literal.
fn literal(expr: &Expr) -> Option<String> {
    match bare(expr) {
        Expr::Value(ValueWithSpan {
            value: Value::Number(text, _) | Value::SingleQuotedString(text),
            ..
        }) => Some(text.clone()),
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } => literal(expr).map(|value| format!("-{value}")),
        Expr::TypedString(typed) => match &typed.value.value {
            Value::SingleQuotedString(text) => Some(text.clone()),
            _ => None,
        },
        Expr::Cast { expr, .. } => literal(expr),
        _ => None,
    }
}

/// Converts `c in ('a', 'b')` on a text column to an enum.
fn values(contract: &mut Contract, expr: &Expr) -> bool {
    let (subject, list) = match bare(expr) {
        Expr::InList {
            expr,
            list,
            negated: false,
        } => (expr, list.as_slice()),
        // PostgreSQL prints `in` as `= any (array[…])`.
        Expr::AnyOp {
            left,
            compare_op: BinaryOperator::Eq,
            right,
            ..
        } => match bare(right) {
            Expr::Array(array) => (left, array.elem.as_slice()),
            Expr::Cast { expr: inner, .. } => match bare(inner) {
                Expr::Array(array) => (left, array.elem.as_slice()),
                _ => return false,
            },
            _ => return false,
        },
        _ => return false,
    };
    let Some(name) = column(contract, subject) else {
        return false;
    };

    let mut words: Vec<String> = Vec::new();
    for item in list {
        let Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(text),
            ..
        }) = bare(item)
        else {
            return false;
        };
        if !words.contains(text) {
            words.push(text.clone());
        }
    }

    match contract.fields.iter_mut().find(|field| field.name == name) {
        Some(field) if field.ty == DataType::String && !words.is_empty() => {
            field.ty = DataType::Enum(words);
            true
        }
        _ => false,
    }
}

fn comparison(contract: &Contract, expr: &Expr, found: &mut Vec<CheckBound>) -> Option<()> {
    let subject = |expr: &Expr| match bare(expr) {
        Expr::Function(function) => {
            let name = function.name.to_string().to_lowercase();
            let FunctionArguments::List(list) = &function.args else {
                return None;
            };
            match (name.as_str(), list.args.as_slice()) {
                (
                    "length" | "char_length" | "character_length" | "len",
                    [FunctionArg::Unnamed(FunctionArgExpr::Expr(inner))],
                ) => column(contract, inner).map(|name| (name, true)),
                _ => None,
            }
        }
        other => column(contract, other).map(|name| (name, false)),
    };

    match bare(expr) {
        Expr::Between {
            expr,
            negated: false,
            low,
            high,
        } => {
            let (name, length) = subject(expr)?;
            found.push(CheckBound {
                column: name.clone(),
                length,
                kind: BoundKind::AtLeast,
                value: literal(low)?,
            });
            found.push(CheckBound {
                column: name,
                length,
                kind: BoundKind::AtMost,
                value: literal(high)?,
            });
        }
        Expr::BinaryOp { left, op, right } => {
            let mut kind = match op {
                BinaryOperator::Gt => BoundKind::Above,
                BinaryOperator::GtEq => BoundKind::AtLeast,
                BinaryOperator::Lt => BoundKind::Below,
                BinaryOperator::LtEq => BoundKind::AtMost,
                _ => return None,
            };
            let ((name, length), value) = match (subject(left), literal(right)) {
                (Some(subject), Some(value)) => (subject, value),
                _ => {
                    kind = kind.mirrored();
                    (subject(right)?, literal(left)?)
                }
            };
            found.push(CheckBound {
                column: name,
                length,
                kind,
                value,
            });
        }
        _ => return None,
    }

    Some(())
}

/// Converts comparisons of one column with literals to a range or a length.
fn bounds(contract: &mut Contract, parts: &[&Expr]) -> bool {
    let mut found = Vec::new();
    if parts
        .iter()
        .any(|part| comparison(contract, part, &mut found).is_none())
    {
        return false;
    }

    let Some(first) = found.first() else {
        return false;
    };
    let name = first.column.clone();
    let length = first.length;
    let exclusive = first.kind.is_exclusive();
    if found.iter().any(|bound| {
        bound.column != name || bound.length != length || bound.kind.is_exclusive() != exclusive
    }) {
        return false;
    }

    let Some(field) = contract.fields.iter_mut().find(|field| field.name == name) else {
        return false;
    };
    let fits = if length {
        field.ty.is_textual()
    } else {
        field.ty.is_ordered()
    };
    let slot = if length {
        &mut field.rules.length
    } else {
        &mut field.rules.range
    };
    let mut range = slot.clone().unwrap_or_else(|| ValueRange {
        exclusive,
        ..ValueRange::default()
    });
    if !fits || range.exclusive != exclusive {
        return false;
    }

    for bound in found {
        let side = if bound.kind.is_lower() {
            &mut range.min
        } else {
            &mut range.max
        };
        if side.is_some() {
            return false;
        }
        *side = Some(bound.value);
    }

    *slot = Some(range);
    true
}
