//! Gives decimal quotients and products enough digits, before DataFusion coerces types.
//!
//! At that point, a `case` or a `union` still has the type of its first branch. So their numeric types are
//! settled first, bottom up.

use super::coercion::cast_unsigned_operands;
use super::integer_widths::{InputWidths, IntegerWidth};
use super::operators::{is_marked_divisor, mark_divisor};
use crate::planner::visit_expressions;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType as ArrowType};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, Case, Expr, ExprSchemable, LogicalPlan, Operator, Projection, Union, cast,
};
use std::sync::Arc;

/// The least number of fractional digits of a decimal quotient or average, as in PostgreSQL.
pub(crate) const QUOTIENT_SCALE: i8 = 16;

/// Arrow gives a quotient four fractional digits more than its dividend.
const DIVIDEND_SCALE: i8 = QUOTIENT_SCALE - 4;

/// A product with more fractional digits would have fewer than ten digits before the point.
const PRODUCT_SCALE_MAX: i8 = 28;

/// [`settle_decimals`] for whole plans.
pub(super) fn settle_plan_decimals(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut is_affected = false;
    visit_expressions(&plan, |expr, _| {
        is_affected = is_affected || multiplies_or_divides(expr)?;
        Ok(())
    })?;
    if !is_affected {
        return Ok(plan);
    }

    let plan = plan.transform_up_with_subqueries(|plan| {
        let plan = match plan {
            LogicalPlan::Union(union) => settle_union(union)?,
            // Their types are fixed when they are planned.
            LogicalPlan::Values(_) => Transformed::no(plan),
            other => {
                let inputs: Vec<LogicalPlan> = other.inputs().into_iter().cloned().collect();
                let widths = InputWidths::new(inputs.iter().collect());
                let schema = merge_schema(&other.inputs());
                let names = NamePreserver::new(&other);
                let mut settle =
                    |expr: Expr| {
                        if !needs_settling(&expr)? {
                            return Ok(Transformed::no(expr));
                        }
                        let name = names.save(&expr);
                        Ok(settle_types(expr, &schema, &widths)?
                            .update_data(|expr| name.restore(expr)))
                    };
                other.map_expressions(|expr| match expr {
                    Expr::GroupingSet(_) => expr.map_children(&mut settle),
                    _ => settle(expr),
                })?
            }
        };

        // An earlier rule may have changed a type below this node.
        plan.data.recompute_schema().map(Transformed::yes)
    })?;
    Ok(plan.data)
}

/// Widens the operands of the decimal divisions and products in an expression.
pub(super) fn settle_decimals(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    match multiplies_or_divides(&expr)? {
        true => Ok(settle_types(expr, schema, &InputWidths::new(Vec::new()))?.data),
        false => Ok(expr),
    }
}

fn multiplies_or_divides(expr: &Expr) -> Result<bool> {
    expr.exists(|part| {
        Ok(matches!(part, Expr::BinaryExpr(it) if matches!(it.op, Operator::Multiply | Operator::Divide)))
    })
}

fn needs_settling(expr: &Expr) -> Result<bool> {
    Ok(multiplies_or_divides(expr)? || expr.exists(|part| Ok(matches!(part, Expr::Case(_))))?)
}

fn settle_types(
    expr: Expr,
    schema: &DFSchema,
    widths: &InputWidths<'_>,
) -> Result<Transformed<Expr>> {
    expr.transform_up(|expr| match expr {
        Expr::Case(case) => settle_case(case, schema),
        Expr::BinaryExpr(mut binary) if binary.op == Operator::Divide => {
            let is_exact = divides_numerics(&binary, schema, widths)?;
            if is_exact {
                let dividend = std::mem::take(&mut *binary.left);
                *binary.left = cast(dividend, ArrowType::Decimal128(32, DIVIDEND_SCALE));
            }

            let mut quotient = widen_quotient(binary, schema)?;
            quotient.transformed |= is_exact;
            Ok(quotient)
        }
        Expr::BinaryExpr(binary) if binary.op == Operator::Multiply => {
            widen_product(binary, schema)
        }
        other => Ok(Transformed::no(other)),
    })
}

/// Whether both operands of a `/` are integers, but one would be `numeric` in PostgreSQL.
fn divides_numerics(
    division: &BinaryExpr,
    schema: &DFSchema,
    widths: &InputWidths<'_>,
) -> Result<bool> {
    let (left, right) = (&*division.left, &*division.right);
    let is_numeric = |operand| widths.of(operand, schema) == IntegerWidth::Numeric;

    Ok(!is_marked_divisor(right)
        && right.get_type(schema)?.is_integer()
        && left.get_type(schema)?.is_integer()
        && (is_numeric(left) || is_numeric(right)))
}

/// The type of several numbers. `None` if they are not all numbers, or if the first already has it.
fn wider_type(types: &[ArrowType]) -> Option<ArrowType> {
    let mut types = types.iter().filter(|ty| !ty.is_null());
    let first = types.next().filter(|ty| ty.is_numeric())?;

    let common = types.try_fold(first.clone(), |common, ty| match ty {
        _ if !ty.is_numeric() => None,
        _ if common.is_decimal() && ty.is_floating() || common.is_floating() && ty.is_decimal() => {
            Some(ArrowType::Float64)
        }
        _ => comparison_coercion(&common, ty),
    });
    common.filter(|common| common != first)
}

fn settle_case(mut case: Case, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let results = case.when_then_expr.iter_mut().map(|(_, then)| &mut **then);
    let results: Vec<&mut Expr> = results.chain(case.else_expr.as_deref_mut()).collect();
    let types = results.iter().map(|result| result.get_type(schema));
    let types = types.collect::<Result<Vec<_>>>()?;

    let wider = wider_type(&types);
    let first = results
        .into_iter()
        .zip(&types)
        .find(|(_, ty)| !ty.is_null());
    let changed = first.zip(wider).map(|((first, _), wider)| {
        *first = cast(std::mem::take(first), wider);
    });
    Ok(Transformed::new_transformed(
        Expr::Case(case),
        changed.is_some(),
    ))
}

fn settle_union(union: Union) -> Result<Transformed<LogicalPlan>> {
    let wider = (0..union.schema.fields().len()).map(|index| {
        let inputs = union.inputs.iter();
        let types: Vec<_> = inputs
            .map(|it| it.schema().field(index).data_type().clone())
            .collect();
        let is_untyped = types.first().is_some_and(ArrowType::is_null);
        let first_number = types.iter().find(|ty| is_untyped && ty.is_numeric());
        wider_type(&types).or(first_number.cloned())
    });
    let wider: Vec<Option<ArrowType>> = wider.collect();
    let is_changed = wider.iter().any(Option::is_some);

    let mut inputs = union.inputs;
    if let Some(first) = inputs.first_mut().filter(|_| is_changed) {
        let columns = first.schema().columns().into_iter().zip(wider);
        let columns = columns.map(|(column, ty)| match ty {
            Some(ty) => {
                cast(Expr::Column(column.clone()), ty).alias_qualified(column.relation, column.name)
            }
            None => Expr::Column(column),
        });
        let projection = Projection::try_new(columns.collect(), Arc::clone(first))?;
        *first = Arc::new(LogicalPlan::Projection(projection));
    }
    Ok(Transformed::yes(LogicalPlan::Union(
        Union::try_new_with_loose_types(inputs)?,
    )))
}

pub(super) fn widen_quotient(
    mut binary: BinaryExpr,
    schema: &DFSchema,
) -> Result<Transformed<Expr>> {
    let mut changed = false;
    if is_marked_divisor(&binary.right)
        && let Expr::Cast(marker) = std::mem::take(&mut *binary.right)
    {
        let ty = marker.expr.get_type(schema)?;
        changed = ty != *marker.field.data_type();
        *binary.right = mark_divisor(*marker.expr, ty);
    }
    changed |= cast_unsigned_operands(&mut binary.left, &mut binary.right, schema)?;

    let whole_digits = match (
        binary.left.get_type(schema)?,
        binary.right.get_type(schema)?,
    ) {
        (ArrowType::Decimal128(precision, scale), right)
            if scale < DIVIDEND_SCALE && (right.is_decimal() || right.is_integer()) =>
        {
            Some(precision.saturating_add_signed(-scale))
        }
        (left, ArrowType::Decimal128(..)) if left.is_integer() => Some(20),
        _ => None,
    };

    if let Some(digits) = whole_digits {
        let precision = digits.saturating_add_signed(DIVIDEND_SCALE);
        let wide = ArrowType::Decimal128(precision.min(DECIMAL128_MAX_PRECISION), DIVIDEND_SCALE);
        *binary.left = cast(std::mem::take(&mut *binary.left), wide);
        changed = true;
    }
    Ok(Transformed::new_transformed(
        Expr::BinaryExpr(binary),
        changed,
    ))
}

/// The product of two quotients is computed exactly, and then rounded.
fn widen_product(binary: BinaryExpr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    // The right side of a chain is cheaper to type.
    if let ArrowType::Decimal128(_, second) = binary.right.get_type(schema)?
        && let ArrowType::Decimal128(_, first) = binary.left.get_type(schema)?
        && first + second > PRODUCT_SCALE_MAX
    {
        let wide = |value, scale| {
            cast(
                value,
                ArrowType::Decimal256(DECIMAL256_MAX_PRECISION, scale),
            )
        };
        let result = ArrowType::Decimal128(DECIMAL128_MAX_PRECISION, first.max(second));
        let product = wide(*binary.left, first) * wide(*binary.right, second);
        return Ok(Transformed::yes(cast(product, result)));
    }
    Ok(Transformed::no(Expr::BinaryExpr(binary)))
}
