//! Keeps the casts that can round or reject a value.
//!
//! DataFusion simplifies `cast(amount as bigint) = 1` to `amount = 1.00`, which is false for 1.10, and
//! `try_cast(n as tinyint) > 0` to `n > 0`, which is true for 300.
//! It does not look into a function call, so such a cast is wrapped in one that does nothing.

use super::shared::conversion;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{Expr, ExprSchemable};
use std::sync::Arc;

pub(crate) const ROUNDED: &str = "rounded";

/// Wraps `expr` if it is a cast of a number to a type with fewer digits. It must run bottom up, after type
/// coercion.
pub(super) fn keep_rounding_cast(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let (Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field })) =
        &expr
    else {
        return Ok(Transformed::no(expr));
    };

    let target = field.data_type();
    let types = ExactRange::of(&value.get_type(schema)?).zip(ExactRange::of(target));
    if !reads_rows(value) || types.is_none_or(|(from, to)| to.contains(&from)) {
        return Ok(Transformed::no(expr));
    }

    let unchanged = conversion(ROUNDED, target.clone(), |values| Ok(Arc::clone(values)));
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
