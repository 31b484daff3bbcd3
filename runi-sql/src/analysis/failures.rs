//! Fallibility analysis: finds operators and functions that fail for some values. Failing rows are
//! quarantined, so the remaining rows leak information about the values.

use crate::functions::checked::is_nonzero_literal;
use crate::functions::json;
use crate::functions::nested_text::has_nested_dates;
use crate::functions::registry::{SIZED, never_fails};
use crate::functions::time_limits::{is_total_shift, resolves_local_time};
use arrow::datatypes::{DataType as ArrowType, TimeUnit as ArrowTimeUnit};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::type_coercion::binary::BinaryTypeCoercer;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator};
use runi_io::types::{from_arrow, widens};
use runi_model::types::{DataType, TimeUnit};

/// Functions that accept any first argument, but can reject the others, such as an invalid pattern
/// or position.
const VALIDATES_LATER_ARGUMENTS: &[&str] = &[
    "array_element",
    "regexp_count",
    "regexp_like",
    "regexp_match",
    "regexp_replace",
    "split_part",
    "substr",
];

/// Whether an expression can fail for some values, if its parts do not. Its types must already be
/// coerced.
///
/// Results that are too large do not count, because they need megabytes in one cell. Extreme dates
/// and timestamps saturate; see [`time_limits`](crate::functions::time_limits).
pub(crate) fn can_fail(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::ScalarFunction(function) => call_can_fail(function, schema),
        Expr::HigherOrderFunction(_) => true,
        // The type check has already evaluated constants.
        Expr::Cast(cast) if is_constant(&cast.expr) => {
            matches!(&*cast.expr, Expr::Literal(value, _) if value.cast_to(cast.field.data_type()).is_err())
        }
        Expr::Cast(cast) => cast_can_fail(&cast.expr, cast.field.data_type(), schema),
        Expr::BinaryExpr(binary) => operator_can_fail(binary, schema),
        Expr::Negative(inner) => {
            inner.get_type(schema).is_ok_and(|ty| ty.is_integer()) && !is_nonzero_literal(inner)
        }
        _ => false,
    }
}

/// Whether an expression reads neither a column nor the parameter of a lambda.
pub(crate) fn is_constant(expr: &Expr) -> bool {
    let is_input = |part: &Expr| Ok(matches!(part, Expr::Column(_) | Expr::LambdaVariable(_)));
    !expr.exists(is_input).unwrap_or(true)
}

fn call_can_fail(function: &ScalarFunction, schema: &DFSchema) -> bool {
    if let Some(json) = json::JsonOperation::of(&function.func) {
        return json.can_fail(&function.args, |arg| arg.get_type(schema).ok());
    }

    let is_type = |matches: fn(&ArrowType) -> bool| {
        function
            .args
            .first()
            .is_none_or(|first| first.get_type(schema).is_ok_and(|ty| matches(&ty)))
    };

    match function.name() {
        "sqrt" => true,
        // The minimum integer has no positive counterpart.
        "abs" => is_type(ArrowType::is_integer),
        "ceil" | "floor" | "round" => is_type(ArrowType::is_decimal),
        // The first argument is the unit.
        "date_part" | "date_trunc" if !function.args.first().is_some_and(is_accepted) => true,
        "date_trunc" => function
            .args
            .get(1)
            .is_some_and(|time| time.get_type(schema).is_ok_and(|ty| is_narrow(&ty))),
        // The length of the result is an argument.
        name if SIZED.contains(&name) => true,
        name if VALIDATES_LATER_ARGUMENTS.contains(&name) => {
            !function.args.iter().skip(1).all(is_accepted)
        }
        name => !never_fails(name),
    }
}

/// Whether an argument is a non-negative literal, which the type check has already validated.
fn is_accepted(argument: &Expr) -> bool {
    match argument {
        Expr::Literal(value, _) => {
            !value.data_type().is_numeric() || !value.to_string().starts_with('-')
        }
        Expr::Cast(cast) => is_accepted(&cast.expr),
        _ => false,
    }
}

fn cast_can_fail(inner: &Expr, to: &ArrowType, schema: &DFSchema) -> bool {
    let Ok(from) = inner.get_type(schema) else {
        return true;
    };
    // An interval stores a duration in nanoseconds, which cover only 292 years.
    let may_overflow = matches!(
        (&from, to),
        (ArrowType::Duration(_), ArrowType::Interval(_))
    );
    if may_overflow || resolves_local_time(&from, to) || to.is_string() && has_nested_dates(&from) {
        return true;
    }
    let (Some(from), Some(to)) = (from_arrow(&from), from_arrow(to)) else {
        return true;
    };

    let never_fails = match (&from, &to) {
        (_, DataType::String) => !matches!(from, DataType::Binary),
        (DataType::Boolean, to) => to.is_numeric(),
        (from, DataType::Float32 | DataType::Float64) => from.is_numeric(),
        (DataType::Date | DataType::Timestamp { .. }, DataType::Date) => true,
        (DataType::Timestamp { unit: from, .. }, DataType::Timestamp { unit: to, .. }) => {
            to <= from
        }
        (DataType::Date, DataType::Timestamp { unit, .. }) => *unit <= TimeUnit::Microsecond,
        _ => false,
    };

    let is_narrower = matches!(
        to,
        DataType::Timestamp {
            unit: TimeUnit::Nanosecond,
            ..
        }
    ) && from != to;
    !never_fails && (is_narrower || !widens(&from, &to))
}

fn operator_can_fail(binary: &BinaryExpr, schema: &DFSchema) -> bool {
    use Operator::{
        Divide, Minus, Modulo, Multiply, Plus, RegexIMatch, RegexMatch, RegexNotIMatch,
        RegexNotMatch,
    };
    let (Ok(left), Ok(right)) = (binary.left.get_type(schema), binary.right.get_type(schema))
    else {
        return false;
    };

    let result = || BinaryTypeCoercer::new(&left, &binary.op, &right).get_result_type();
    let is_exact = || {
        result().is_ok_and(|ty| {
            ty.is_integer()
                || matches!(ty, ArrowType::Decimal128(38, _) | ArrowType::Decimal256(..))
        })
    };

    match binary.op {
        RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch => !is_accepted(&binary.right),
        Plus | Minus if left.is_temporal() && right.is_temporal() => {
            let is_interval =
                |ty: &ArrowType| matches!(ty, ArrowType::Interval(_) | ArrowType::Duration(_));
            is_narrow(&left)
                || is_narrow(&right)
                || is_interval(&left) && !is_total_shift(&right, &binary.left)
                || is_interval(&right) && !is_total_shift(&left, &binary.right)
        }
        _ if !left.is_numeric() || !right.is_numeric() => false,
        // The minimum integer has no positive counterpart.
        Divide => {
            !is_nonzero_literal(&binary.right)
                || left.is_integer() && !is_accepted(&binary.right)
                || (left.is_decimal() || right.is_decimal()) && is_exact()
        }
        Modulo => !is_nonzero_literal(&binary.right),
        // The product of two 32-bit numbers fits into 64 bits.
        Plus | Minus | Multiply => {
            is_exact() && !(is_small(&binary.left, schema) && is_small(&binary.right, schema))
        }
        _ => false,
    }
}

/// Whether the type has only the years from 1677 to 2262.
fn is_narrow(ty: &ArrowType) -> bool {
    matches!(ty, ArrowType::Timestamp(ArrowTimeUnit::Nanosecond, _))
}

/// Whether it is a 64-bit integer with a value of 32 bits.
pub(crate) fn is_small(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::Literal(ScalarValue::Int64(Some(value)), _) => i32::try_from(*value).is_ok(),
        Expr::Cast(cast) if *cast.field.data_type() == ArrowType::Int64 => {
            use ArrowType::{Int8, Int16, Int32, UInt8, UInt16};
            matches!(
                cast.expr.get_type(schema),
                Ok(Int8 | Int16 | Int32 | UInt8 | UInt16)
            )
        }
        _ => false,
    }
}
