//! Casts to an integer round, as in PostgreSQL and DuckDB: a decimal half away from zero, and a float to
//! the even neighbor. DataFusion would truncate.

use super::literals::cast_literal;
use crate::functions::library::numbers::RINT;
use crate::messages::rejected;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{DFSchema, Result};
use datafusion::functions::math;
use datafusion::logical_expr::{Cast, Expr, ExprSchemable, TryCast};

/// Functions of one argument that return a whole number.
const WHOLE: &[&str] = &["ceil", "floor", "rint", "round", "signum", "trunc"];

/// Rounds the operand if `expr` is such a cast, and returns whether it did. The types must already be
/// coerced.
///
/// # Errors
/// When a list of fractions is cast to a list of integers.
pub(super) fn round_to_integer(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let (Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field })) =
        expr
    else {
        return Ok(false);
    };
    if !item_type(field.data_type()).is_integer() {
        return Ok(false);
    }

    let ty = value.get_type(schema)?;
    // A literal that is out of range stays visible, so that the check can point to it.
    let literal = cast_literal(value).map(|(_, literal)| literal);
    let is_invalid = literal.is_some_and(|it| it.cast_to(field.data_type()).is_err());
    if !has_fraction(item_type(&ty)) || is_whole(value) || is_invalid {
        return Ok(false);
    }
    if ty.is_nested() {
        let help = "cast the items before you collect them, or after `unnest`";
        return rejected("a list of fractions cannot be cast to integers", help);
    }

    let operand = std::mem::take(&mut **value);
    **value = match ty.is_floating() {
        true => RINT
            .udf()
            .call(vec![operand.cast_to(&ArrowType::Float64, schema)?]),
        false => math::round().call(vec![operand]),
    };
    Ok(true)
}

fn item_type(ty: &ArrowType) -> &ArrowType {
    match ty {
        ArrowType::List(item) => item_type(item.data_type()),
        other => other,
    }
}

fn has_fraction(ty: &ArrowType) -> bool {
    ty.is_floating()
        || matches!(
            ty,
            ArrowType::Decimal128(_, 1..) | ArrowType::Decimal256(_, 1..)
        )
}

fn is_whole(value: &Expr) -> bool {
    matches!(value, Expr::ScalarFunction(call) if call.args.len() == 1 && WHOLE.contains(&call.name()))
}
