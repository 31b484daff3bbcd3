//! Arithmetic that returns an error instead of a wrong result.
//!
//! In DataFusion, `+`, `-` and `*` wrap around on integers, and `/` on floats returns infinity for
//! a division by zero. In Runi, an overflow or a division by zero is an error of its row. So these
//! operators are replaced by functions that use Arrow's checked kernels, after type coercion.

use super::bounded::concatenation;
use super::decimal_exponents::accept_exponents;
use super::list_casts::parse_list_text;
use super::local_time::cast_to_local;
use super::nested_text::check_nested_text;
use super::opaque::hide_from_optimizer;
use super::shared::strict_field;
use super::temporal_input::accept_temporal_texts;
use super::temporal_text::make_temporal_text_total;
use crate::planner::rewrite_expressions;
use arrow::array::{Array, ArrayRef, ArrowNativeTypeOp, AsArray, Datum, Decimal128Array};
use arrow::compute::kernels::numeric;
use arrow::compute::{binary, try_binary};
use arrow::datatypes::{
    DataType as ArrowType, Decimal128Type, FieldRef, Float32Type, Float64Type, i256,
};
use arrow::error::ArrowError;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::type_coercion::binary::BinaryTypeCoercer;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::physical_expr_common::datum::apply;
use std::fmt::Write;
use std::iter::zip;
use std::sync::Arc;

/// The largest precision of a 128-bit decimal. If a result type has this precision, its digits may
/// not be enough for all results.
const PRECISION_MAX: u8 = 38;

/// Replaces operators and casts that could return a wrong result, and `||`, whose results have a
/// size limit. The types must already be coerced.
pub(crate) fn check_arithmetic(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    // Top down, so that a chain is replaced as a whole.
    expr.transform_down(|expr| match expr {
        Expr::BinaryExpr(binary) => match replacement(&binary, schema)? {
            Some(replacement) => Ok(Transformed::yes(replace_chain(
                binary,
                replacement,
                schema,
            )?)),
            None => Ok(Transformed::no(Expr::BinaryExpr(binary))),
        },
        Expr::Negative(inner) => {
            let ty = inner.get_type(schema)?;
            if !ty.is_signed_integer() {
                return Ok(Transformed::no(Expr::Negative(inner)));
            }
            let zero = Expr::Literal(ScalarValue::new_zero(&ty)?, None);
            Ok(Transformed::yes(call(
                CheckedChain::udf(vec![Operator::Minus]),
                vec![zero, *inner],
            )))
        }
        Expr::ScalarFunction(function) if function.name() == "get_field" => {
            let (args, changed) = typed_keys(function.args, schema)?;
            let expr = call(function.func, args);
            Ok(if changed {
                Transformed::yes(expr)
            } else {
                Transformed::no(expr)
            })
        }
        Expr::Cast(_) | Expr::TryCast(_) => cast_to_local(expr, schema)?
            .transform_data(|expr| parse_list_text(expr, schema))?
            .transform_data(|expr| accept_exponents(expr, schema))?
            .transform_data(|expr| accept_temporal_texts(expr, schema))?
            .transform_data(|expr| make_temporal_text_total(expr, schema))?
            .transform_data(|expr| check_nested_text(expr, schema)),
        other => Ok(Transformed::no(other)),
    })?
    .transform_data(|expr| expr.transform_up(|expr| hide_from_optimizer(expr, schema)))
}

fn call(function: Arc<ScalarUDF>, args: Vec<Expr>) -> Expr {
    Expr::ScalarFunction(ScalarFunction::new_udf(function, args))
}

/// Casts each key in `map['key']` to the key type of the map, because DataFusion compares them
/// without a cast. The `bool` says whether a key changed.
fn typed_keys(mut args: Vec<Expr>, schema: &DFSchema) -> Result<(Vec<Expr>, bool)> {
    let Some((base, keys)) = args.split_first_mut() else {
        return Ok((args, false));
    };

    let mut ty = base.get_type(schema)?;
    let mut changed = false;
    for key in keys {
        let Expr::Literal(value, _) = key else { break };
        ty = match &ty {
            ArrowType::Map(entries, _) => {
                let ArrowType::Struct(fields) = entries.data_type() else {
                    break;
                };
                let [key_field, value_field] = fields.iter().as_slice() else {
                    break;
                };
                if value.data_type() != *key_field.data_type()
                    && let Ok(typed) = value.cast_to(key_field.data_type())
                    && !typed.is_null()
                {
                    (*value, changed) = (typed, true);
                }
                value_field.data_type().clone()
            }
            ArrowType::Struct(fields) => {
                let field = value
                    .try_as_str()
                    .flatten()
                    .and_then(|name| fields.iter().find(|field| field.name() == name));
                let Some(field) = field else { break };
                field.data_type().clone()
            }
            _ => break,
        };
    }

    Ok((args, changed))
}

/// The kind of function that replaces an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OperatorReplacement {
    /// A [`CheckedChain`].
    Arithmetic,
    /// See [`concatenation`].
    Concatenation,
}

/// Returns `None` if the operator is safe for these types.
fn replacement(
    BinaryExpr { left, op, right }: &BinaryExpr,
    schema: &DFSchema,
) -> Result<Option<OperatorReplacement>> {
    let divisor = right;
    let left = left.get_type(schema)?;
    let right = right.get_type(schema)?;
    let integers = left.is_integer() && right.is_integer();
    let floats = left.is_floating() && right.is_floating();

    let can_exceed_precision = || -> Result<bool> {
        let result = BinaryTypeCoercer::new(&left, op, &right).get_result_type()?;
        Ok(left.is_decimal()
            && right.is_decimal()
            && matches!(result, ArrowType::Decimal128(PRECISION_MAX, _)))
    };

    let is_arithmetic = match op {
        Operator::StringConcat => {
            return Ok((left.is_string() && right.is_string())
                .then_some(OperatorReplacement::Concatenation));
        }
        Operator::Plus | Operator::Minus | Operator::Multiply => {
            integers || can_exceed_precision()?
        }
        // Arrow truncates the quotient, so `round(1.0 / 6 * 3)` would be 0.
        Operator::Divide if matches!(left, ArrowType::Decimal128(..)) => {
            matches!(right, ArrowType::Decimal128(..))
        }
        Operator::Divide | Operator::Modulo => floats && !is_nonzero_literal(divisor),
        _ => false,
    };
    Ok(is_arithmetic.then_some(OperatorReplacement::Arithmetic))
}

/// Replaces `a + b - c` by one function. Nested functions would need cubic time, because DataFusion
/// computes the names of all levels again at each level.
fn replace_chain(
    last: BinaryExpr,
    replaced: OperatorReplacement,
    schema: &DFSchema,
) -> Result<Expr> {
    let mut ops = vec![last.op];
    let mut args = vec![*last.right];
    let mut left = *last.left;
    loop {
        match left {
            Expr::BinaryExpr(binary) if replacement(&binary, schema)? == Some(replaced) => {
                ops.push(binary.op);
                args.push(*binary.right);
                left = *binary.left;
            }
            first => {
                args.push(first);
                break;
            }
        }
    }
    ops.reverse();
    args.reverse();
    let function = match replaced {
        OperatorReplacement::Arithmetic => CheckedChain::udf(ops),
        OperatorReplacement::Concatenation => concatenation(),
    };
    Ok(call(function, args))
}

/// Whether an expression is a number literal other than zero.
pub(crate) fn is_nonzero_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Literal(value, _) => {
            !value.is_null()
                && ScalarValue::new_zero(&value.data_type()).is_ok_and(|zero| zero != *value)
        }
        Expr::Cast(cast) => is_nonzero_literal(&cast.expr),
        Expr::Negative(inner) => is_nonzero_literal(inner),
        _ => false,
    }
}

/// The name of the functions that replace operators. They return null only if an argument is null.
pub(crate) const CHECKED: &str = "checked_arithmetic";

/// Applies operators from left to right. There is one argument more than operators.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CheckedChain {
    ops: Vec<Operator>,
    signature: Signature,
}

impl CheckedChain {
    fn udf(ops: Vec<Operator>) -> Arc<ScalarUDF> {
        Arc::new(ScalarUDF::new_from_impl(Self {
            ops,
            signature: Signature::variadic_any(Volatility::Immutable),
        }))
    }
}

impl ScalarUDFImpl for CheckedChain {
    fn name(&self) -> &str {
        CHECKED
    }

    /// Contains the operators, because columns of different chains must have different names.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let mut name = CHECKED.to_owned();
        for (at, arg) in args.iter().enumerate() {
            match at.checked_sub(1).and_then(|before| self.ops.get(before)) {
                Some(op) => write!(name, " {op} {}", arg.schema_name())?,
                None => write!(name, "({}", arg.schema_name())?,
            }
        }
        name.push(')');
        Ok(name)
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        let Some((first, others)) = args.split_first() else {
            return internal_err!("`{CHECKED}` needs arguments");
        };
        zip(&self.ops, others).try_fold(first.clone(), |left, (op, right)| {
            BinaryTypeCoercer::new(&left, op, right).get_result_type()
        })
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        strict_field(self, &args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let mut args = args.args.into_iter();
        let Some(first) = args.next() else {
            return internal_err!("`{CHECKED}` needs arguments");
        };
        zip(&self.ops, args).try_fold(first, |left, (op, right)| {
            apply(&left, &right, |left, right| compute(*op, left, right))
        })
    }
}

fn compute(op: Operator, left: &dyn Datum, right: &dyn Datum) -> Result<ArrayRef, ArrowError> {
    match op {
        Operator::Plus => within_precision(numeric::add(left, right)?),
        Operator::Minus => within_precision(numeric::sub(left, right)?),
        Operator::Multiply => match multiply_small_decimals(left, right)? {
            Some(product) => Ok(product),
            None => within_precision(numeric::mul(left, right)?),
        },
        Operator::Divide if left.get().0.data_type().is_decimal() => divide_decimals(left, right),
        Operator::Divide => reject_zero(left, right).and_then(|()| numeric::div(left, right)),
        _ => reject_zero(left, right).and_then(|()| numeric::rem(left, right)),
    }
}

/// Divides 128-bit decimals, and rounds a half away from zero, as PostgreSQL does.
fn divide_decimals(left: &dyn Datum, right: &dyn Datum) -> Result<ArrayRef, ArrowError> {
    let ((left, is_left_scalar), (right, is_right_scalar)) = (left.get(), right.get());
    let result = numeric::div(&left.slice(0, 0), &right.slice(0, 0))?;
    let [left, right, result] =
        [left, right, &*result].map(AsArray::as_primitive::<Decimal128Type>);

    let overflow = || ArrowError::ArithmeticOverflow("a decimal has too many digits".to_owned());
    let shift = i32::from(result.scale()) - i32::from(left.scale()) + i32::from(right.scale());
    let power = |exponent: i32| i256::from_i128(10).checked_pow(exponent.max(0).unsigned_abs());
    let (up, down) = power(shift).zip(power(-shift)).ok_or_else(overflow)?;
    let small_factor = up.to_i128().filter(|_| shift >= 0);

    let divide = |dividend: i128, divisor: i128| {
        if divisor == 0 {
            return Err(ArrowError::DivideByZero);
        }
        let quotient = match small_factor.and_then(|factor| dividend.checked_mul(factor)) {
            Some(scaled) => rounded_quotient(scaled, divisor),
            // Only the quotient has to fit into 128 bits.
            None => i256::from_i128(dividend)
                .checked_mul(up)
                .zip(i256::from_i128(divisor).checked_mul(down))
                .and_then(|(dividend, divisor)| rounded_quotient(dividend, divisor)?.to_i128()),
        };
        quotient.ok_or_else(overflow)
    };

    let quotients: Decimal128Array = match (is_left_scalar, is_right_scalar) {
        (true, false) if left.is_null(0) => Decimal128Array::new_null(right.len()),
        (true, false) => right.try_unary(|divisor| divide(left.value(0), divisor))?,
        (false, true) if right.is_null(0) => Decimal128Array::new_null(left.len()),
        (false, true) => left.try_unary(|dividend| divide(dividend, right.value(0)))?,
        _ => try_binary(left, right, divide)?,
    };
    within_precision(Arc::new(
        quotients.with_data_type(result.data_type().clone()),
    ))
}

/// `None` after an overflow.
fn rounded_quotient<T: ArrowNativeTypeOp>(dividend: T, divisor: T) -> Option<T> {
    let magnitude = |value: T| match value.is_lt(T::ZERO) {
        true => value.neg_checked().ok(),
        false => Some(value),
    };
    let quotient = dividend.div_checked(divisor).ok()?;
    let remainder = magnitude(dividend.sub_wrapping(quotient.mul_wrapping(divisor)))?;
    if remainder.is_lt(magnitude(divisor)?.sub_wrapping(remainder)) {
        return Some(quotient);
    }

    match dividend.is_lt(T::ZERO) == divisor.is_lt(T::ZERO) {
        true => quotient.add_checked(T::ONE).ok(),
        false => quotient.sub_checked(T::ONE).ok(),
    }
}

/// The product of two decimal columns whose values all fit into 64 bits. It has at most 38 digits, so
/// no row needs a check. `None` for other operands.
fn multiply_small_decimals(
    left: &dyn Datum,
    right: &dyn Datum,
) -> Result<Option<ArrayRef>, ArrowError> {
    fn small(operand: &dyn Datum) -> Option<&Decimal128Array> {
        let (values, is_scalar) = operand.get();
        let decimals = values.as_primitive_opt::<Decimal128Type>()?;
        let fits = |value: &i128| i64::try_from(*value).is_ok();
        (!is_scalar && decimals.values().iter().all(fits)).then_some(decimals)
    }

    let Some((left, right)) = small(left).zip(small(right)) else {
        return Ok(None);
    };
    let empty = numeric::mul(&left.slice(0, 0), &right.slice(0, 0))?;
    let product: Decimal128Array = binary(left, right, i128::wrapping_mul)?;
    let product = product.with_data_type(empty.data_type().clone());
    Ok(Some(Arc::new(product)))
}

/// Returns an overflow if a decimal has more digits than its type allows. Arrow only checks for an
/// overflow of the 128 bits.
fn within_precision(values: ArrayRef) -> Result<ArrayRef, ArrowError> {
    if let Some(decimals) = values.as_primitive_opt::<Decimal128Type>() {
        decimals
            .validate_decimal_precision(decimals.precision())
            .map_err(|_| {
                ArrowError::ArithmeticOverflow("a decimal has too many digits".to_owned())
            })?;
    }
    Ok(values)
}

/// Returns an error if a value that is not null is divided by zero.
fn reject_zero(left: &dyn Datum, right: &dyn Datum) -> Result<(), ArrowError> {
    let ((left, _), (right, right_is_scalar)) = (left.get(), right.get());
    let is_divided = |row: usize| {
        if right_is_scalar {
            left.null_count() < left.len()
        } else {
            left.len() != right.len() || left.is_valid(row)
        }
    };

    let has_zero = match right.data_type() {
        ArrowType::Float32 => right
            .as_primitive::<Float32Type>()
            .iter()
            .enumerate()
            .any(|(row, value)| value == Some(0.0) && is_divided(row)),
        ArrowType::Float64 => right
            .as_primitive::<Float64Type>()
            .iter()
            .enumerate()
            .any(|(row, value)| value == Some(0.0) && is_divided(row)),
        _ => false,
    };

    if has_zero {
        Err(ArrowError::DivideByZero)
    } else {
        Ok(())
    }
}

/// [`check_arithmetic`] for whole plans. Runs after type coercion.
pub(crate) fn check_plan_arithmetic(plan: LogicalPlan) -> Result<LogicalPlan> {
    rewrite_expressions(plan, check_arithmetic)
}
