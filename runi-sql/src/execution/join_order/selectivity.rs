//! Estimates the fraction of rows that satisfy a condition. Values are assumed to be uniformly
//! distributed, and columns to be independent.

use super::estimate::{ColumnEstimate, Estimate, ValueRange, column_index};
use datafusion::common::DFSchema;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};

/// The selectivity of a condition that the statistics say nothing about.
const DEFAULT_SELECTIVITY: f64 = 0.2;
/// The assumed number of values in a column that is compared with a constant, if it has neither a
/// distinct count nor a range.
const DEFAULT_DISTINCT_VALUES: f64 = 10.0;

pub(super) fn apply_filter(mut input: Estimate, condition: &Expr, schema: &DFSchema) -> Estimate {
    let selectivity = restrict(&mut input, condition, schema);
    input.rows = (input.rows * selectivity).max(1.0);
    input
}

/// The selectivity of a join condition other than a key. It ignores statistics, because DataFusion
/// has already derived filters on the inputs from such a condition.
pub(super) fn join_selectivity(condition: &Expr) -> f64 {
    match condition {
        Expr::BinaryExpr(binary) if binary.op == Operator::NotEq => 1.0 - DEFAULT_SELECTIVITY,
        _ => DEFAULT_SELECTIVITY,
    }
}

/// Returns the selectivity of a condition, and narrows the columns that it restricts. The second
/// bound of a `between` then applies to the range that the first one has left.
fn restrict(input: &mut Estimate, condition: &Expr, schema: &DFSchema) -> f64 {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And => restrict(input, left, schema) * restrict(input, right, schema),
            Operator::Or => {
                let left = restrict(&mut input.clone(), left, schema);
                let right = restrict(&mut input.clone(), right, schema);
                left + right - left * right
            }
            _ if left.any_column_refs() => compare(input, left, *op, right, schema),
            _ => op.swap().map_or(DEFAULT_SELECTIVITY, |op| {
                compare(input, right, op, left, schema)
            }),
        },
        Expr::InList(list) => {
            let fraction = equal_fraction(&input.values(&list.expr, schema));
            let selectivity = (fraction * list.list.len() as f64).min(1.0);
            if list.negated {
                return complement(selectivity);
            }
            narrow(input, &list.expr, schema, selectivity, None);
            selectivity
        }
        Expr::Not(inner) => complement(restrict(&mut input.clone(), inner, schema)),
        Expr::IsNull(inner) => input.values(inner, schema).null_fraction,
        Expr::IsNotNull(inner) => 1.0 - input.values(inner, schema).null_fraction,
        Expr::Like(like) if like.negated => complement(DEFAULT_SELECTIVITY),
        _ => DEFAULT_SELECTIVITY,
    }
}

/// The selectivity of a negation. An overestimate of the condition must not make it zero.
fn complement(selectivity: f64) -> f64 {
    (1.0 - selectivity).max(DEFAULT_SELECTIVITY)
}

fn compare(
    input: &mut Estimate,
    left: &Expr,
    op: Operator,
    right: &Expr,
    schema: &DFSchema,
) -> f64 {
    let column = input.values(left, schema);
    let constant = match right {
        Expr::Literal(value, _) => ValueRange::of(value),
        _ => None,
    };

    match (op, column.range.zip(constant)) {
        (Operator::NotEq | Operator::IsDistinctFrom, _) => complement(equal_fraction(&column)),
        (Operator::Eq | Operator::IsNotDistinctFrom, _) if !right.any_column_refs() => {
            let selectivity = equal_fraction(&column);
            narrow(input, left, schema, selectivity, constant);
            selectivity
        }
        (
            Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq,
            Some((range, constant)),
        ) => {
            let mut accepted = range;
            match op {
                Operator::Lt => accepted.max = constant.max - range.step,
                Operator::LtEq => accepted.max = constant.max,
                Operator::Gt => accepted.min = constant.min + range.step,
                _ => accepted.min = constant.min,
            }
            let selectivity = range.fraction_in(accepted);
            narrow(input, left, schema, selectivity, Some(accepted));
            selectivity
        }
        _ => DEFAULT_SELECTIVITY,
    }
}

/// The fraction of rows that have one given value.
fn equal_fraction(column: &ColumnEstimate) -> f64 {
    if column.is_counted || column.range.and_then(ValueRange::count).is_some() {
        1.0 / column.domain
    } else {
        1.0 / column.domain.min(DEFAULT_DISTINCT_VALUES)
    }
}

/// If `expr` is a column, keeps this fraction of its values, all of which are in `accepted`.
fn narrow(
    input: &mut Estimate,
    expr: &Expr,
    schema: &DFSchema,
    fraction: f64,
    accepted: Option<ValueRange>,
) {
    let Some(column) = column_index(expr, schema).and_then(|index| input.columns.get_mut(index))
    else {
        return;
    };

    column.domain = (column.domain * fraction).max(1.0);
    if let (Some(range), Some(accepted)) = (column.range, accepted) {
        column.range = Some(range.intersect(accepted));
    }
}
