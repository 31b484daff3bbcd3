//! Finds columns that a condition bounds on both sides, such as `a >= b and a <= b`, which makes
//! them approximately equal.

use super::column::LineageScopes;
use super::operators::{reads_columns, without_wrappers};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{ExprSchema, ScalarValue};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};

/// A comparison of two columns, or of a column and a subquery, with `<`, `>`, `<=` or `>=`, such as
/// `a < b + 1`.
struct ColumnLimit<'e> {
    columns: (&'e Expr, &'e Expr),
    offset: LimitOffset,
}

/// What is added to a column before it is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LimitOffset {
    Nothing,
    /// About a month or more. A date that is known up to a month is as coarse as
    /// `@mask(generalise)` makes it.
    Far,
    Near,
}

/// The length of the shortest month in days.
const MONTH: i64 = 28;

/// The column pairs that are bounded on both sides, so that one reveals the other.
pub(super) fn enclosed<'e>(
    condition: &'e Expr,
    scopes: LineageScopes<'_>,
) -> Vec<(&'e Expr, &'e Expr)> {
    let limits = limits(condition, scopes);
    let mut found = Vec::new();
    for (at, limit) in limits.iter().enumerate() {
        let (left, right) = limit.columns;
        let is_near = |other: &ColumnLimit<'_>| {
            let offsets = [limit.offset, other.offset];
            let is_window =
                offsets.contains(&LimitOffset::Nothing) && offsets.contains(&LimitOffset::Far);
            !is_window && (other.columns == (left, right) || other.columns == (right, left))
        };
        if limits.iter().skip(at + 1).any(is_near) {
            found.push((left, right));
        }
    }
    found
}

/// All limits in a condition. A `between` has two.
fn limits<'e>(condition: &'e Expr, scopes: LineageScopes<'_>) -> Vec<ColumnLimit<'e>> {
    use Operator::{Gt, GtEq, Lt, LtEq};
    let mut found = Vec::new();
    // The closure never returns an error.
    let _ = condition.apply(|part| {
        let sides = match part {
            Expr::BinaryExpr(BinaryExpr {
                op: Lt | LtEq | Gt | GtEq,
                left,
                right,
            }) => vec![(left, right)],
            Expr::Between(between) => vec![
                (&between.expr, &between.low),
                (&between.expr, &between.high),
            ],
            _ => Vec::new(),
        };

        found.extend(
            sides
                .into_iter()
                .filter_map(|(left, right)| limit(left, right, scopes)),
        );
        Ok(TreeNodeRecursion::Continue)
    });

    found
}

fn limit<'e>(
    left: &'e Expr,
    right: &'e Expr,
    scopes: LineageScopes<'_>,
) -> Option<ColumnLimit<'e>> {
    let mut added = Vec::new();
    // `a - b < 1` is the same limit as `a < b + 1`.
    let of_difference = |side: &'e Expr, other: &'e Expr| match without_wrappers(side) {
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::Minus,
            left,
            right,
        }) if !reads_columns(other) => Some((left.as_ref(), right.as_ref(), other)),
        _ => None,
    };

    let (left, right) = match of_difference(left, right).or_else(|| of_difference(right, left)) {
        Some((left, right, constant)) => {
            added.push(constant);
            (left, right)
        }
        None => (left, right),
    };

    let columns = (
        without_constants(left, &mut added),
        without_constants(right, &mut added),
    );
    let is_other = |side: &Expr| {
        matches!(
            side,
            Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_)
        )
    };
    let column = match columns {
        (Expr::Column(column), other) | (other, Expr::Column(column)) if is_other(other) => column,
        (Expr::OuterReferenceColumn(_, column), other)
        | (other, Expr::OuterReferenceColumn(_, column))
            if is_other(other) =>
        {
            column
        }
        _ => return None,
    };

    let schema = scopes
        .iter()
        .find_map(|(schema, _)| schema.field_from_column(column).ok());
    let is_date = schema.is_some_and(|field| matches!(field.data_type(), DataType::Date32));
    let offset = added
        .into_iter()
        .map(|constant| offset(constant, is_date))
        .max()
        .unwrap_or(LimitOffset::Nothing);
    Some(ColumnLimit { columns, offset })
}

/// Extracts the column from `column + 1` or `lower(column)`, and appends the modifiers to `added`.
fn without_constants<'e>(expr: &'e Expr, added: &mut Vec<&'e Expr>) -> &'e Expr {
    use Operator::{Minus, Plus, StringConcat};
    match without_wrappers(expr) {
        Expr::BinaryExpr(BinaryExpr {
            op: Plus | Minus | StringConcat,
            left,
            right,
        }) if !reads_columns(right) => {
            added.push(right);
            without_constants(left, added)
        }
        Expr::BinaryExpr(BinaryExpr {
            op: Plus | StringConcat,
            left,
            right,
        }) if !reads_columns(left) => {
            added.push(left);
            without_constants(right, added)
        }
        // A part of a date is coarser.
        other @ Expr::ScalarFunction(function) if !function.name().starts_with("date_") => {
            let mut read = function.args.iter().filter(|arg| reads_columns(arg));
            match (read.next(), read.next()) {
                (Some(arg), None) => {
                    added.push(other);
                    without_constants(arg, added)
                }
                _ => other,
            }
        }
        other => other,
    }
}

/// Classifies a constant offset. For dates, a plain number counts as days.
fn offset(constant: &Expr, is_date: bool) -> LimitOffset {
    let Expr::Literal(value, _) = without_wrappers(constant) else {
        return LimitOffset::Near;
    };
    let (months, days, rest) = match value {
        ScalarValue::IntervalYearMonth(Some(months)) => (*months, 0, 0),
        ScalarValue::IntervalMonthDayNano(Some(length)) => {
            (length.months, i64::from(length.days), length.nanoseconds)
        }
        number => match number.cast_to(&DataType::Int64) {
            Ok(ScalarValue::Int64(Some(days))) if is_date => (0, days, 0),
            _ if ScalarValue::new_zero(&number.data_type()).is_ok_and(|zero| zero == *number) => {
                (0, 0, 0)
            }
            _ => return LimitOffset::Near,
        },
    };
    match (months, days, rest) {
        (0, 0, 0) => LimitOffset::Nothing,
        (0, days, _) if days.saturating_abs() < MONTH => LimitOffset::Near,
        _ => LimitOffset::Far,
    }
}
