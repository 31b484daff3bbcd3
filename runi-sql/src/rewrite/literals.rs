//! Folds literals that type coercion has wrapped in casts, and finds literals that cannot be valid.
//!
//! The type of `round(x, 1)` depends on the literal `1`. Type coercion changes it to
//! `cast(1 as int)`, which is not a literal, and the optimizer folds this only later. Without
//! [`settle_casts`], the result would have another type than the one that was checked.

use super::integer_casts::round_to_integer;
use crate::parser::text::SqlText;
use crate::planner::{recompute_schemas, rewrite_expressions};
use arrow::compute::can_cast_types;
use arrow::compute::kernels::cast_utils::{
    IntervalParseConfig, IntervalUnit, parse_interval_month_day_nano_config,
};
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, ExprSchema, Result, ScalarValue};
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, Operator, TryCast,
};
use datafusion::sql::sqlparser::ast::{self, Spanned};
use runi_io::types::{ENUM_VALUES, from_arrow, type_name};
use runi_model::sql::{ImpossibleComparison, SqlError, SqlErrorKind};
use runi_model::types::DataType;
use std::ops::Range;

/// The value of a string literal beside a number or a boolean of the type `other`, as in `id = '1'`. A number
/// keeps all of its digits. `None` for other expressions.
pub(super) fn typed_literal(expr: &Expr, other: &ArrowType) -> Option<ScalarValue> {
    let Expr::Literal(literal, _) = expr else {
        return None;
    };
    let text = literal.try_as_str().flatten()?.trim();

    if other.is_floating() || *other == ArrowType::Boolean {
        return ScalarValue::from(text).cast_to(other).ok();
    }
    if !other.is_numeric() {
        return None;
    }
    if let Ok(integer) = text.parse::<i64>() {
        return Some(integer.into());
    }

    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = format!("{whole}{fraction}");
    let precision = u8::try_from(digits.len()).ok()?;
    let scale = i8::try_from(fraction.len()).ok()?;
    let is_number = fraction.bytes().all(|digit| digit.is_ascii_digit());
    ScalarValue::try_new_decimal128(digits.parse().ok().filter(|_| is_number)?, precision, scale)
        .ok()
}

/// Applies [`typed_literal`]. Returns whether it changed anything.
pub(super) fn with_type_of(expr: &mut Expr, other: &ArrowType) -> bool {
    let typed = typed_literal(expr, other);
    typed
        .map(|value| *expr = Expr::Literal(value, None))
        .is_some()
}

/// Folds casts of integer literals to other integer types, and makes casts of fractions round. Runs after
/// type coercion.
pub(crate) fn settle_casts(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.transform_up(|mut expr| {
        if round_to_integer(&mut expr, schema)? {
            return Ok(Transformed::yes(expr));
        }
        if let Expr::Cast(cast) = &expr
            && let Expr::Literal(value, metadata) = cast.expr.as_ref()
            && value.data_type().is_integer()
            && cast.field.data_type().is_integer()
            && let Ok(folded) = value.cast_to(cast.field.data_type())
            && !folded.is_null()
        {
            return Ok(Transformed::yes(Expr::Literal(folded, metadata.clone())));
        }
        Ok(Transformed::no(expr))
    })
}

/// [`settle_casts`] for whole plans. Runs after type coercion.
pub(crate) fn settle_plan_casts(plan: LogicalPlan) -> Result<LogicalPlan> {
    // Folding can change the type of a column, so the plans above need new schemas even if they
    // contain no literals.
    recompute_schemas(rewrite_expressions(plan, settle_casts)?)
}

/// Finds casts that fail for every row, such as `cast('abc' as int)`, `date '2020-13-01'`,
/// `day > 'abc'`, or that of a struct to text.
pub(crate) fn find_invalid_casts(
    expr: &Expr,
    schema: &DFSchema,
    text: &SqlText<'_>,
    errors: &mut Vec<SqlError>,
) {
    // The closure never returns an error.
    let _ = expr.apply(|expr| {
        if let Expr::Cast(Cast { expr: value, field })
        | Expr::TryCast(TryCast { expr: value, field }) = expr
            && let Ok(from) = value.get_type(schema)
            && !can_cast_types(&from, field.data_type())
        {
            let message = format!(
                "a value of type {} cannot be cast to {}",
                type_name(&from),
                type_name(field.data_type())
            );
            let range = text
                .find_word("cast")
                .or_else(|| text.find_word("try_cast"));
            errors.push(SqlError {
                kind: SqlErrorKind::Type,
                message,
                range,
                help: None,
            });
        }

        if let Expr::Cast(cast) = expr
            && let Some((written, value)) = cast_literal(&cast.expr)
            && !value.is_null()
            && value.cast_to(cast.field.data_type()).is_err()
        {
            let ty = from_arrow(cast.field.data_type()).unwrap_or(DataType::Unknown);
            let written = written
                .try_as_str()
                .flatten()
                .map_or_else(|| written.to_string(), str::to_owned);
            let range = text.find_literal(&written);
            let error = invalid_value(written, ty, range);
            if !errors.contains(&error) {
                errors.push(error);
            }
        }

        Ok(TreeNodeRecursion::Continue)
    });
}

/// A literal and its value after the casts around it: `1e30` is a cast itself. `None` if a cast
/// fails.
pub(super) fn cast_literal(expr: &Expr) -> Option<(&ScalarValue, ScalarValue)> {
    match expr {
        Expr::Literal(written, _) => Some((written, written.clone())),
        Expr::Cast(cast) => {
            let (written, value) = cast_literal(&cast.expr)?;
            Some((written, value.cast_to(cast.field.data_type()).ok()?))
        }
        _ => None,
    }
}

/// Returns an error for an invalid literal such as `interval 'x'`. The planner would reject it
/// without a position.
pub(crate) fn invalid_interval(expr: &ast::Expr, text: &SqlText<'_>) -> Option<SqlError> {
    let ast::Expr::Interval(interval) = expr else {
        return None;
    };
    let ast::Expr::Value(value) = interval.value.as_ref() else {
        return None;
    };
    let written = value.value.clone().into_string()?;
    let whole = interval
        .leading_field
        .as_ref()
        .map_or_else(|| written.clone(), |unit| format!("{written} {unit}"));
    let parsed = parse_interval_month_day_nano_config(
        &whole,
        IntervalParseConfig::new(IntervalUnit::Second),
    );
    parsed
        .is_err()
        .then(|| invalid_value(written, DataType::Interval, text.known_range(value.span())))
}

fn invalid_value(text: String, ty: DataType, range: Option<Range<usize>>) -> SqlError {
    SqlError {
        message: format!("`{text}` is not of type `{ty}`"),
        range,
        kind: SqlErrorKind::Value { text, ty },
        help: None,
    }
}

/// Finds literals that a column is compared with but can never contain: strings that are not among
/// the values of its enum, and `null`.
pub(crate) fn find_impossible_comparisons(
    expr: &Expr,
    schema: &DFSchema,
    text: &SqlText<'_>,
    found: &mut Vec<ImpossibleComparison>,
) {
    let mut nulls: Vec<ImpossibleComparison> = Vec::new();
    let mut compare = |column: &Expr, literal: &Expr| {
        if let Some(comparison) = impossible_value(column, literal, schema, text)
            && !found.contains(&comparison)
        {
            found.push(comparison);
        }
    };

    // The closure never returns an error.
    let _ = expr.apply(|expr| {
        match expr {
            Expr::BinaryExpr(binary) => {
                if matches!(
                    binary.op,
                    Operator::Eq
                        | Operator::NotEq
                        | Operator::IsDistinctFrom
                        | Operator::IsNotDistinctFrom
                ) {
                    compare(&binary.left, &binary.right);
                    compare(&binary.right, &binary.left);
                }
                nulls.extend(comparison_with_null(binary, text));
            }
            Expr::InList(list) => list.list.iter().for_each(|item| compare(&list.expr, item)),
            Expr::Case(case) => {
                if let Some(operand) = &case.expr {
                    case.when_then_expr
                        .iter()
                        .for_each(|(when, _)| compare(operand, when));
                }
            }
            _ => {}
        }
        Ok(TreeNodeRecursion::Continue)
    });

    nulls.retain(|null| !found.contains(null));
    found.append(&mut nulls);
}

/// A string that is not among the values of the enum `column`.
fn impossible_value(
    column: &Expr,
    literal: &Expr,
    schema: &DFSchema,
    text: &SqlText<'_>,
) -> Option<ImpossibleComparison> {
    let (Expr::Column(column), Expr::Literal(value, _)) =
        (without_cast(column), without_cast(literal))
    else {
        return None;
    };
    let written = value.try_as_str().flatten()?;
    let values = schema
        .field_from_column(column)
        .ok()?
        .metadata()
        .get(ENUM_VALUES)?;
    let values: Vec<String> = values.split('\n').map(str::to_owned).collect();

    if values.iter().any(|value| value == written) {
        return None;
    }
    Some(ImpossibleComparison {
        column: column.name.clone(),
        text: written.to_owned(),
        values,
        range: text.find_literal(written),
    })
}

/// A comparison such as `price = null`, which is never true.
fn comparison_with_null(binary: &BinaryExpr, text: &SqlText<'_>) -> Option<ImpossibleComparison> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    if !matches!(binary.op, Eq | NotEq | Lt | LtEq | Gt | GtEq) {
        return None;
    }
    let ((Expr::Column(column), Expr::Literal(value, _))
    | (Expr::Literal(value, _), Expr::Column(column))) =
        (without_cast(&binary.left), without_cast(&binary.right))
    else {
        return None;
    };
    if !value.is_null() {
        return None;
    }
    let range = text.find_word("null")?;
    Some(ImpossibleComparison {
        column: column.name.clone(),
        text: "null".to_owned(),
        values: Vec::new(),
        range: Some(range),
    })
}

fn without_cast(expr: &Expr) -> &Expr {
    match expr {
        Expr::Cast(cast) => without_cast(&cast.expr),
        other => other,
    }
}
