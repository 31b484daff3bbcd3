//! Folds constants as in a run, and converts them to the type of the value that they are compared
//! with.

use super::{FormWriter, call, quoted};
use crate::functions::checked::check_arithmetic;
use crate::rewrite::coercion::is_comparison;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, Volatility};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use runi_io::types::{from_arrow, widens};
use runi_model::types::DataType;
use std::sync::Arc;

/// 2^53: a 64-bit float represents all integers up to this one exactly.
const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;

impl FormWriter<'_> {
    /// Removes a widening cast from a comparison with a constant: `cast(a as double) > 1.0` becomes
    /// `a > 1`. Returns both sides.
    pub(super) fn without_widening(
        &self,
        left: &Expr,
        op: Operator,
        right: &Expr,
    ) -> Option<(Expr, Expr)> {
        if !is_comparison(op) {
            return None;
        }
        let literal = |value| Expr::Literal(value, None);
        if let Some(limit) = self.constant(right) {
            return self
                .narrow(left, &limit)
                .map(|(inner, value)| (inner.clone(), literal(value)));
        }
        let limit = self.constant(left)?;
        self.narrow(right, &limit)
            .map(|(inner, value)| (literal(value), inner.clone()))
    }

    /// Returns the value inside a widening cast, and the limit in the type of this value. `None` if
    /// the comparison could have another result.
    pub(super) fn narrow<'e>(
        &self,
        widened: &'e Expr,
        limit: &ScalarValue,
    ) -> Option<(&'e Expr, ScalarValue)> {
        let (inner, from) = self.widened(widened)?;
        let value = limit.cast_to(&from).ok().filter(|value| !value.is_null())?;
        let to = limit.data_type();
        let doubled = || match value.cast_to(&ArrowType::Float64) {
            Ok(ScalarValue::Float64(Some(number))) => {
                to == ArrowType::Float64 && from.is_integer() && number.abs() < WHOLE_MAX
            }
            _ => false,
        };
        let exact = widens(&from_arrow(&from)?, &from_arrow(&to)?) || doubled();
        (exact && value.cast_to(&to).ok()? == *limit).then_some((inner, value))
    }

    /// Turns an exclusive bound on an integer or a date into an inclusive one: `a > 0` becomes `a
    /// >= 1`.
    pub(super) fn with_reachable_limit(
        &self,
        left: &Expr,
        op: Operator,
        right: &Expr,
    ) -> Option<(Operator, Expr, Expr)> {
        if !matches!(op, Operator::Lt | Operator::Gt) {
            return None;
        }

        let next = |subject: &Expr, op: Operator, limit: &ScalarValue| {
            let (op, step) = if op == Operator::Lt {
                (Operator::LtEq, -1)
            } else {
                (Operator::GtEq, 1)
            };
            let limit = neighbor(limit, step).filter(|limit| {
                subject
                    .get_type(self.schema)
                    .is_ok_and(|ty| ty == limit.data_type())
            })?;
            Some((op, Expr::Literal(limit, None)))
        };

        if let Some(limit) = self.constant(right) {
            return next(left, op, &limit).map(|(op, limit)| (op, left.clone(), limit));
        }
        let (op, limit) = next(right, op.swap()?, &self.constant(left)?)?;
        Some((op.swap()?, limit, right.clone()))
    }

    /// For a numeric cast that never fails and keeps the order: the value inside the cast, and the
    /// type of this value.
    pub(super) fn widened<'e>(&self, expr: &'e Expr) -> Option<(&'e Expr, ArrowType)> {
        let Expr::Cast(cast) = expr else { return None };
        let from = cast.expr.get_type(self.schema).ok()?;
        let source = from_arrow(&from)?;
        let target = from_arrow(cast.field.data_type())?;
        let numbers = source.is_numeric() && target.is_numeric();
        (numbers && (target == DataType::Float64 || widens(&source, &target)))
            .then_some((&*cast.expr, from))
    }

    /// The value of an expression that is the same in every row and every run. `None` for other
    /// expressions.
    pub(super) fn constant(&self, expr: &Expr) -> Option<ScalarValue> {
        if let Expr::Literal(value, _) = expr {
            return Some(value.clone());
        }
        if !matches!(
            expr,
            Expr::BinaryExpr(_) | Expr::Cast(_) | Expr::Negative(_) | Expr::ScalarFunction(_)
        ) || expr
            .exists(|part| Ok(!is_constant_node(part)))
            .unwrap_or(true)
        {
            return None;
        }

        let wanted = expr.get_type(self.schema).ok()?;
        let schema = DFSchema::empty();
        let checked = check_arithmetic(expr.clone(), &schema).ok()?.data;

        let context = SimplifyContext::builder()
            .with_schema(Arc::new(schema))
            .with_config_options(Arc::clone(&self.engine.options))
            .build();
        match ExprSimplifier::new(context).simplify(checked).ok()? {
            Expr::Literal(value, _) if value.data_type() == wanted => Some(value),
            _ => None,
        }
    }
}

/// The adjacent integer or date. `None` for other types, and on overflow.
fn neighbor(value: &ScalarValue, step: i8) -> Option<ScalarValue> {
    use ScalarValue::{Date32, Int8, Int16, Int32, Int64, UInt8, UInt16, UInt32, UInt64};
    Some(match value {
        Int8(Some(number)) => Int8(Some(number.checked_add(step)?)),
        Int16(Some(number)) => Int16(Some(number.checked_add(step.into())?)),
        Int32(Some(number)) => Int32(Some(number.checked_add(step.into())?)),
        Int64(Some(number)) => Int64(Some(number.checked_add(step.into())?)),
        UInt8(Some(number)) => UInt8(Some(number.checked_add_signed(step)?)),
        UInt16(Some(number)) => UInt16(Some(number.checked_add_signed(step.into())?)),
        UInt32(Some(number)) => UInt32(Some(number.checked_add_signed(step.into())?)),
        UInt64(Some(number)) => UInt64(Some(number.checked_add_signed(step.into())?)),
        Date32(Some(days)) => Date32(Some(days.checked_add(step.into())?)),
        _ => return None,
    })
}

/// Whether an expression is constant if its parts are.
fn is_constant_node(expr: &Expr) -> bool {
    match expr {
        Expr::ScalarFunction(function) => {
            function.func.signature().volatility == Volatility::Immutable
        }
        expr => matches!(
            expr,
            Expr::Literal(..)
                | Expr::Alias(_)
                | Expr::BinaryExpr(_)
                | Expr::Cast(_)
                | Expr::Negative(_)
                | Expr::Not(_)
                | Expr::Between(_)
                | Expr::InList(_)
                | Expr::IsNull(_)
                | Expr::IsNotNull(_)
        ),
    }
}

/// The form of a value with its type. `None` for lists, structs and binary values, because their
/// text may be incomplete.
pub(super) fn literal(value: &ScalarValue) -> Option<String> {
    let text = match value {
        _ if value.is_null() => "null".to_owned(),
        ScalarValue::IntervalDayTime(Some(interval)) => format!("{interval:?}"),
        ScalarValue::IntervalMonthDayNano(Some(interval)) => format!("{interval:?}"),
        ScalarValue::Float64(Some(number)) => number.to_bits().to_string(),
        ScalarValue::Float32(Some(number)) => number.to_bits().to_string(),
        _ if value.data_type().is_nested() || value.data_type().is_binary() => return None,
        _ => quoted(&value.to_string()),
    };
    call("value", &[text, ty(&value.data_type())])
}

pub(super) fn ty(ty: &ArrowType) -> String {
    quoted(&format!("{ty:?}"))
}
