//! Plans the operators that DataFusion would reject, or whose result type differs from PostgreSQL's.

use super::decimals::widen_quotient;
use super::literals::with_type_of;
use crate::functions::durations::to_interval;
use crate::functions::library::intervals::{DIVIDE, MULTIPLY};
use crate::functions::library::text::SLICE;
use crate::functions::local_time::at_time_zone;
use arrow::datatypes::{DataType as ArrowType, Field, IntervalUnit, TimeUnit};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr,
};
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable, GetFieldAccess, Operator, cast, lit,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use runi_io::interval_text::is_interval;
use std::sync::Arc;

/// The name of the field of the cast that tells `a // b` from `a / b`.
const MARKED_DIVISOR: &str = "//";

/// The custom operator that the parser uses for `… at time zone …`.
pub(crate) const TIME_ZONE_OPERATOR: &str = "at time zone";

#[derive(Debug)]
pub(crate) struct StandardOperators;

impl ExprPlanner for StandardOperators {
    /// Plans the subscripts of a string.
    fn plan_field_access(
        &self,
        access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let is_string = || access.expr.get_type(schema).is_ok_and(|ty| ty.is_string());
        let (first, last) = match &access.field_access {
            GetFieldAccess::ListIndex { key } if is_string() => (key, key),
            GetFieldAccess::ListRange {
                start,
                stop,
                stride,
            } if **stride == lit(1_i64) && is_string() => (start, stop),
            _ => return Ok(PlannerResult::Original(access)),
        };

        let args = vec![access.expr.clone(), (**first).clone(), (**last).clone()];
        Ok(PlannerResult::Planned(SLICE.udf().call(args)))
    }

    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator::{Divide, DuckIntegerDivide, Eq, Minus, Modulo, Multiply, NotEq, Plus};
        if matches!(&expr.op, BinaryOperator::Custom(name) if name == TIME_ZONE_OPERATOR) {
            return convert_time_zone(expr, schema).map(PlannerResult::Planned);
        }

        let is_string =
            |operand: &Expr| matches!(operand, Expr::Literal(it, _) if it.try_as_str().is_some());
        let needs_types = match expr.op {
            Divide | DuckIntegerDivide | Minus | Modulo | Multiply | Plus => true,
            Eq | NotEq => is_string(&expr.left) || is_string(&expr.right),
            _ => false,
        };
        let types = || {
            expr.left
                .get_type(schema)
                .ok()
                .zip(expr.right.get_type(schema).ok())
        };
        let Some((mut left, mut right)) = needs_types.then(types).flatten() else {
            return Ok(PlannerResult::Original(expr));
        };

        if with_type_of(&mut expr.right, &left) {
            right = expr.right.get_type(schema)?;
        } else if with_type_of(&mut expr.left, &right) {
            left = expr.left.get_type(schema)?;
        }

        // As in PostgreSQL, only two `real`s are combined in 32 bits.
        if matches!(expr.op, Divide | Minus | Multiply | Plus) {
            for (operand, own, other) in [
                (&mut expr.left, &left, &right),
                (&mut expr.right, &right, &left),
            ] {
                if *own == ArrowType::Float32 && (other.is_integer() || other.is_decimal()) {
                    *operand = cast(std::mem::take(operand), ArrowType::Float64);
                }
            }
        }

        Ok(match expr.op {
            Plus | Minus => {
                shift_operands(&mut expr, &left, &right);
                PlannerResult::Original(expr)
            }
            Multiply if is_interval(&left) && right.is_numeric() => {
                let args = vec![as_interval(expr.left, &left), expr.right];
                PlannerResult::Planned(MULTIPLY.udf().call(args))
            }
            Multiply if left.is_numeric() && is_interval(&right) => {
                let args = vec![as_interval(expr.right, &right), expr.left];
                PlannerResult::Planned(MULTIPLY.udf().call(args))
            }
            Divide if is_interval(&left) && right.is_numeric() => {
                let args = vec![as_interval(expr.left, &left), expr.right];
                PlannerResult::Planned(DIVIDE.udf().call(args))
            }
            // `values` fixes its types while it is planned.
            Divide
                if matches!(
                    (&expr.left, &expr.right),
                    (Expr::Literal(..), Expr::Literal(..))
                ) =>
            {
                let quotient =
                    BinaryExpr::new(expr.left.into(), Operator::Divide, expr.right.into());
                PlannerResult::Planned(widen_quotient(quotient, schema)?.data)
            }
            DuckIntegerDivide => {
                PlannerResult::Planned(expr.left / mark_divisor(expr.right, right))
            }
            _ => PlannerResult::Original(expr),
        })
    }
}

/// `at time zone` converts a local time to an instant, and an instant to a local time.
/// A string literal is an instant.
fn convert_time_zone(mut expr: RawBinaryExpr, schema: &DFSchema) -> Result<Expr> {
    if matches!(&expr.left, Expr::Literal(it, _) if it.try_as_str().is_some()) {
        let instant = ArrowType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        expr.left = cast(expr.left, instant);
    }

    let ty = expr.left.get_type(schema)?;
    let instant = at_time_zone().call(vec![expr.left, expr.right]);

    Ok(match ty {
        ArrowType::Timestamp(unit, Some(_)) => cast(instant, ArrowType::Timestamp(unit, None)),
        _ => instant,
    })
}

fn as_interval(value: Expr, ty: &ArrowType) -> Expr {
    match ty {
        ArrowType::Duration(_) => to_interval(value),
        _ => value,
    }
}

/// A date plus an interval or a time is a timestamp. A string literal that is added to a timestamp is an
/// interval, and one that is subtracted from a time, or the reverse, has the type of that time.
fn shift_operands(expr: &mut RawBinaryExpr, left: &ArrowType, right: &ArrowType) {
    let convert = |operand: &mut Expr, ty| *operand = cast(std::mem::take(operand), ty);
    let timestamp = ArrowType::Timestamp(TimeUnit::Microsecond, None);
    let since_midnight = |time: &mut Expr| {
        convert(time, ArrowType::Int64);
        convert(time, ArrowType::Duration(TimeUnit::Microsecond));
    };

    let is_time = |ty: &ArrowType| matches!(ty, ArrowType::Date32 | ArrowType::Timestamp(..));
    let is_minus = expr.op == BinaryOperator::Minus;
    let is_text =
        |operand: &Expr| matches!(operand, Expr::Literal(it, _) if it.try_as_str().is_some());

    match (left, right) {
        (time, _) if is_minus && is_time(time) && is_text(&expr.right) => {
            convert(&mut expr.right, time.clone());
        }
        (_, time) if is_minus && is_time(time) && is_text(&expr.left) => {
            convert(&mut expr.left, time.clone());
        }
        (ArrowType::Date32, right) if is_interval(right) => convert(&mut expr.left, timestamp),
        (left, ArrowType::Date32) if is_interval(left) => convert(&mut expr.right, timestamp),
        // DataFusion would add nanoseconds, which end in the year 2262.
        (ArrowType::Date32, ArrowType::Time64(TimeUnit::Microsecond)) if !is_minus => {
            convert(&mut expr.left, timestamp);
            since_midnight(&mut expr.right);
        }
        (ArrowType::Time64(TimeUnit::Microsecond), ArrowType::Date32) if !is_minus => {
            since_midnight(&mut expr.left);
            convert(&mut expr.right, timestamp);
        }
        (ArrowType::Timestamp(..), right)
            if right.is_string()
                && expr.op == BinaryOperator::Plus
                && matches!(expr.right, Expr::Literal(..)) =>
        {
            convert(
                &mut expr.right,
                ArrowType::Interval(IntervalUnit::MonthDayNano),
            );
        }
        _ => {}
    }
}

/// `ty` is the type of the divisor, so the cast changes nothing.
pub(super) fn mark_divisor(divisor: Expr, ty: ArrowType) -> Expr {
    Expr::Cast(Cast {
        expr: Box::new(divisor),
        field: Arc::new(Field::new(MARKED_DIVISOR, ty, true)),
    })
}

pub(super) fn is_marked_divisor(divisor: &Expr) -> bool {
    matches!(divisor, Expr::Cast(cast) if cast.field.name() == MARKED_DIVISOR)
}

/// Finds the divisions of integers that were written with `/`. The types must not be coerced yet.
pub(crate) fn find_truncating_divisions<'e>(expr: &'e Expr, schema: &DFSchema) -> Vec<&'e Expr> {
    let is_integer = |operand: &Expr| operand.get_type(schema).is_ok_and(|ty| ty.is_integer());
    // An unsigned divisor has another cast.
    let is_marked = |divisor: &Expr| {
        is_marked_divisor(divisor)
            || matches!(divisor, Expr::Cast(it) if is_marked_divisor(&it.expr))
    };

    let mut found = Vec::new();
    // The closure never returns an error.
    let _ = expr.apply(|part| {
        if let Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Divide,
            right,
        }) = part
            && is_integer(right)
            && is_integer(left)
            && !is_marked(right)
        {
            found.push(part);
        }
        Ok(TreeNodeRecursion::Continue)
    });
    found
}
