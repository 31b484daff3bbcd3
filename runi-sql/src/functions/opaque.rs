//! Hides expressions from DataFusion's optimizer, by wrapping them in a function that does nothing.
//!
//! - It simplifies `cast(amount as bigint) = 1` to `amount = 1.00`, which is false for 1.10, and
//!   `try_cast(n as tinyint) > 0` to `n > 0`, which is true for 300.
//! - It fails to estimate a filter on a difference of dates, if their bounds are known.

use super::shared::conversion;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator};
use std::sync::Arc;

pub(crate) const OPAQUE: &str = "opaque";

/// Wraps `expr` if it is such an expression. It must run bottom up, after type coercion.
pub(super) fn hide_from_optimizer(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let is_affected = match &expr {
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            let types =
                ExactRange::of(&value.get_type(schema)?).zip(ExactRange::of(field.data_type()));
            types.is_some_and(|(from, to)| !to.contains(&from))
        }
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Minus,
            right,
        }) => {
            [left.get_type(schema)?, right.get_type(schema)?]
                == [ArrowType::Date32, ArrowType::Date32]
        }
        _ => false,
    };
    if !is_affected || !reads_rows(&expr) {
        return Ok(Transformed::no(expr));
    }

    let unchanged = conversion(OPAQUE, expr.get_type(schema)?, |values| {
        Ok(Arc::clone(values))
    });
    Ok(Transformed::yes(unchanged.call(vec![expr])))
}

fn reads_rows(value: &Expr) -> bool {
    let is_variable = |part: &Expr| Ok(matches!(part, Expr::Column(_) | Expr::LambdaVariable(_)));
    value.exists(is_variable).unwrap_or(true)
}

/// The values of an integer or a decimal type.
struct ExactRange {
    scale: i8,
    is_signed: bool,
    /// The largest whole number.
    max: u128,
}

impl ExactRange {
    fn of(ty: &ArrowType) -> Option<Self> {
        let is_signed = !ty.is_unsigned_integer();
        let (scale, max) = match ty {
            ArrowType::Decimal128(precision, scale) => {
                let digits = u32::try_from(i16::from(*precision) - i16::from(*scale)).unwrap_or(0);
                (*scale, 10_u128.saturating_pow(digits) - 1)
            }
            _ if ty.is_integer() => {
                let bits = ty.primitive_width()? * 8 - usize::from(is_signed);
                (0, (1 << bits) - 1)
            }
            _ => return None,
        };
        Some(Self {
            scale,
            is_signed,
            max,
        })
    }

    fn contains(&self, other: &Self) -> bool {
        self.scale >= other.scale && self.is_signed >= other.is_signed && self.max >= other.max
    }
}
