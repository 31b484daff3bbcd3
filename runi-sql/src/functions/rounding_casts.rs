//! Keeps the casts that round a decimal.
//!
//! DataFusion simplifies `cast(amount as bigint) = 1` to `amount = 1.00`, which is false for 1.10.
//! It does not look into a function call, so such a cast is wrapped in one that does nothing.

use super::shared::conversion;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{Expr, ExprSchemable};
use std::sync::Arc;

pub(crate) const ROUNDED: &str = "rounded";

/// Wraps `expr` if it is a cast that drops fractional digits. It must run bottom up, after type
/// coercion.
pub(super) fn keep_rounding_cast(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let (Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field })) =
        &expr
    else {
        return Ok(Transformed::no(expr));
    };

    let target = field.data_type();
    let scales = scale(&value.get_type(schema)?).zip(scale(target));
    if !value.any_column_refs() || scales.is_none_or(|(from, to)| from <= to) {
        return Ok(Transformed::no(expr));
    }

    let unchanged = conversion(ROUNDED, target.clone(), |values| Ok(Arc::clone(values)));
    Ok(Transformed::yes(unchanged.call(vec![expr])))
}

/// The number of fractional digits of an exact numeric type.
fn scale(ty: &ArrowType) -> Option<i8> {
    match ty {
        ArrowType::Decimal128(_, scale) => Some(*scale),
        other => other.is_integer().then_some(0),
    }
}
