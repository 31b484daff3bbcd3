//! Compares rows column by column, as
//! [PostgreSQL does](https://www.postgresql.org/docs/current/functions-comparisons.html#ROW-WISE-COMPARISON).
//! DataFusion would compare them as structs, in which null equals null.

use super::template::{Expander, Rewritten};
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{BinaryOperator, CaseWhen, Expr, UnaryOperator};

/// `None` unless `expr` compares rows of the same length.
pub(super) fn expand_row_comparison(
    expr: &Expr,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
    match expr {
        Expr::BinaryOp { left, op, right } => match (pairs(left, right), op) {
            (Some(pairs), Eq) => all_equal(&pairs, expander),
            (Some(pairs), NotEq) => Ok(all_equal(&pairs, expander)?.map(not)),
            (Some(pairs), Lt | LtEq | Gt | GtEq) => ordered(&pairs, op, expander),
            _ => Ok(None),
        },
        Expr::InList {
            expr: row,
            list,
            negated,
        } => {
            let rows: Option<Vec<_>> = list.iter().map(|item| pairs(row, item)).collect();
            let mut alternatives = Vec::new();
            for pairs in rows.unwrap_or_default() {
                alternatives.extend(all_equal(&pairs, expander)?);
            }

            let any = balanced(alternatives, &Or);
            Ok(if *negated { any.map(not) } else { any })
        }
        _ => Ok(None),
    }
}

fn pairs<'e>(left: &'e Expr, right: &'e Expr) -> Option<Vec<(&'e Expr, &'e Expr)>> {
    match (left, right) {
        (Expr::Tuple(left), Expr::Tuple(right)) if left.len() == right.len() => {
            Some(left.iter().zip(right).collect())
        }
        _ => None,
    }
}

fn not(condition: Expr) -> Expr {
    Expr::UnaryOp {
        op: UnaryOperator::Not,
        expr: Box::new(condition),
    }
}

fn binary(left: Expr, op: &BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(left),
        op: op.clone(),
        right: Box::new(right),
    }
}

/// Joins operands with an associative operator, in a tree whose depth is logarithmic.
pub(super) fn balanced(mut operands: Vec<Expr>, op: &BinaryOperator) -> Option<Expr> {
    if operands.len() <= 1 {
        return operands.pop();
    }

    let right = operands.split_off(operands.len() / 2);
    Some(binary(balanced(operands, op)?, op, balanced(right, op)?))
}

fn compare(
    (left, right): (&Expr, &Expr),
    op: &BinaryOperator,
    expander: &mut Expander<'_>,
) -> Rewritten<Expr> {
    let (left, right) = (expander.duplicate(left)?, expander.duplicate(right)?);
    Ok(binary(left, op, right))
}

fn all_equal(pairs: &[(&Expr, &Expr)], expander: &mut Expander<'_>) -> Rewritten<Option<Expr>> {
    let equalities = pairs
        .iter()
        .map(|pair| compare(*pair, &BinaryOperator::Eq, expander));
    let equalities = equalities.collect::<Rewritten<_>>()?;
    Ok(balanced(equalities, &BinaryOperator::And))
}

/// The first pair that is not equal decides.
fn ordered(
    pairs: &[(&Expr, &Expr)],
    op: &BinaryOperator,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let Some((last, earlier)) = pairs.split_last() else {
        return Ok(None);
    };

    let mut conditions = Vec::new();
    for pair in earlier {
        let is_equal = compare(*pair, &BinaryOperator::Eq, expander)?;
        conditions.push(CaseWhen {
            condition: Expr::IsNotTrue(Box::new(is_equal)),
            result: compare(*pair, op, expander)?,
        });
    }
    let rest = compare(*last, op, expander)?;

    Ok(Some(match conditions.is_empty() {
        true => rest,
        false => Expr::Case {
            case_token: AttachedToken::empty(),
            end_token: AttachedToken::empty(),
            operand: None,
            conditions,
            else_result: Some(Box::new(rest)),
        },
    }))
}
