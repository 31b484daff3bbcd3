//! Makes all NaNs equal and greater than all numbers, and `-0.0` equal to `0.0`. See
//! [`runi_io::floats`].
//!
//! The NaNs of sources are already canonical. [`canonicalize_nans`] does the same for those that
//! expressions compute, and `aggregates::floats` for those of aggregates, so no operator sees any
//! other NaN. DataFusion ignores the sign of a zero in its comparison operators, groups and joins,
//! unless the zero is nested. [`equate_zeros`] and [`equate_zeros_in_keys`] cover the other cases,
//! except for flat sort keys and `nullif`, which are in `rewrite::workarounds`.

use super::checked::CHECKED;
use super::shared::map_values;
use crate::aggregates::corrected::corrected_extreme;
use crate::planner::rewrite_expressions;
use crate::rewrite::coercion::is_comparison;
use arrow::array::ArrayRef;
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Cast, ColumnarValue, Expr, ExprSchemable, LogicalPlan, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, TryCast, Volatility,
};
use runi_io::floats::{canonical_nans, has_floats, positive_zeros};
use std::iter::once;
use std::sync::Arc;

pub(super) const CANONICAL_NANS: &str = "canonical_nans";
pub(super) const POSITIVE_ZEROS: &str = "positive_zeros";

/// Whether a function only changes the bits of NaNs or zeros.
pub(crate) fn is_normalization(function: &str) -> bool {
    [CANONICAL_NANS, POSITIVE_ZEROS].contains(&function)
}

/// Functions whose results contain only the NaNs of their arguments.
const PRESERVE_NANS: &[&str] = &[
    CANONICAL_NANS,
    POSITIVE_ZEROS,
    "abs",
    "array_element",
    "coalesce",
    "get_field",
    "greatest",
    "least",
    "make_array",
    "named_struct",
    "nullif",
    "struct",
];

/// Functions that compare their arguments, and return none of them.
const COMPARE_ARGUMENTS: &[&str] = &[
    "array_has",
    "array_has_all",
    "array_has_any",
    "array_position",
    "array_positions",
    "compare_nested",
];

/// Makes the NaNs that an expression computes canonical. It must run after type coercion, and
/// before constants are folded.
pub(crate) fn canonicalize_nans(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.transform_up(|mut expr| {
        if let Expr::AggregateFunction(aggregate) = &mut expr
            && matches!(aggregate.func.name(), "min" | "max")
            && let [value] = aggregate.params.args.as_slice()
            && has_type(value, schema, ArrowType::is_floating)
        {
            aggregate.func = corrected_extreme(Arc::clone(&aggregate.func));
            return Ok(Transformed::yes(expr));
        }

        // Only the last step of a calculation needs the check.
        let mut expr = if accepts_any_nan(&expr) {
            expr.map_children(|operand| Ok(without_canonical_nans(operand)))?
        } else {
            Transformed::no(expr)
        };

        if computes_values(&expr.data, schema) && has_type(&expr.data, schema, has_floats) {
            expr = Transformed::yes(Normalization::CanonicalNans.call(expr.data));
        }
        Ok(expr)
    })
}

/// [`canonicalize_nans`] for whole plans.
pub(crate) fn canonicalize_plan_nans(plan: LogicalPlan) -> Result<LogicalPlan> {
    rewrite_expressions(plan, canonicalize_nans)
}

fn has_type(expr: &Expr, schema: &DFSchema, matches: fn(&ArrowType) -> bool) -> bool {
    expr.get_type(schema).is_ok_and(|ty| matches(&ty))
}

/// Whether the floats in the result of an expression can be other than those of its operands.
fn computes_values(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::BinaryExpr(binary) => binary.op.is_numerical_operators(),
        Expr::Negative(_) => true,
        Expr::ScalarFunction(function) => !PRESERVE_NANS.contains(&function.name()),
        // Text can be `-nan`.
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            has_floats(field.data_type()) && !has_type(expr, schema, ArrowType::is_numeric)
        }
        _ => false,
    }
}

/// Whether the bits of a NaN in an operand can only affect the bits of a NaN in the result.
fn accepts_any_nan(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryExpr(binary) => binary.op.is_numerical_operators(),
        Expr::Negative(_) => true,
        Expr::ScalarFunction(function) => function.name() == CHECKED,
        Expr::AggregateFunction(aggregate) => {
            matches!(aggregate.func.name(), "sum" | "avg") && !aggregate.params.distinct
        }
        _ => false,
    }
}

fn without_canonical_nans(mut expr: Expr) -> Transformed<Expr> {
    if let Expr::ScalarFunction(function) = &mut expr
        && function.name() == CANONICAL_NANS
        && let Some(operand) = function.args.pop()
    {
        return Transformed::yes(operand);
    }
    Transformed::no(expr)
}

/// Removes the sign of zeros from the operands that DataFusion compares by their bits. It must run
/// after the optimizer, which turns chains of `or` into `in`.
pub(crate) fn equate_zeros(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.transform_up(|mut expr| {
        let flat = |operands: Vec<&mut Expr>| remove_signs(operands, schema, has_floats);
        let nested = |operands: Vec<&mut Expr>| remove_signs(operands, schema, has_nested_floats);

        let changed = match &mut expr {
            Expr::BinaryExpr(binary) if is_comparison(binary.op) => {
                nested(vec![&mut *binary.left, &mut *binary.right])?
            }
            Expr::InList(list) if !list.list.iter().all(is_nonzero_float) => {
                flat(once(&mut *list.expr).chain(&mut list.list).collect())?
            }
            Expr::Case(case) if case.expr.is_some() => {
                let values = case.when_then_expr.iter_mut().map(|(when, _)| &mut **when);
                flat(values.chain(case.expr.as_deref_mut()).collect())?
            }
            Expr::ScalarFunction(function) if COMPARE_ARGUMENTS.contains(&function.name()) => {
                flat(function.args.iter_mut().collect())?
            }
            Expr::ScalarFunction(function) if function.name() == "nullif" => {
                nested(function.args.iter_mut().collect())?
            }
            Expr::ScalarFunction(function) if searches_list(function.name()) => {
                flat(function.args.iter_mut().take(2).collect())?
            }
            Expr::AggregateFunction(aggregate) => {
                let params = &mut aggregate.params;
                let keys = params.order_by.iter_mut().map(|key| &mut key.expr);
                if params.distinct {
                    flat(keys.chain(&mut params.args).collect())?
                } else {
                    nested(keys.collect())?
                }
            }
            Expr::WindowFunction(window) => {
                let params = &mut window.params;
                let keys = params.order_by.iter_mut().map(|key| &mut key.expr);
                let has_keys = nested(keys.chain(&mut params.partition_by).collect())?;
                (params.distinct && flat(params.args.iter_mut().collect())?) || has_keys
            }
            _ => false,
        };

        Ok(Transformed::new_transformed(expr, changed))
    })
}

/// Removes the sign of nested zeros from the keys of groups, joins and sorts. It must run after the
/// optimizer, which turns `distinct` into groups and subqueries into joins.
pub(crate) fn equate_zeros_in_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|mut plan| {
        let mut changed = false;
        match &mut plan {
            LogicalPlan::Aggregate(aggregate) => {
                for key in &mut aggregate.group_expr {
                    let equated = group_key(std::mem::take(key), aggregate.input.schema())?;
                    changed |= equated.transformed;
                    *key = equated.data;
                }
            }
            LogicalPlan::Join(join) => {
                for (left, right) in &mut join.on {
                    changed |= remove_signs(vec![left], join.left.schema(), has_nested_floats)?;
                    changed |= remove_signs(vec![right], join.right.schema(), has_nested_floats)?;
                }
            }
            LogicalPlan::Sort(sort) => {
                let keys = sort.expr.iter_mut().map(|key| &mut key.expr).collect();
                changed = remove_signs(keys, sort.input.schema(), has_nested_floats)?;
            }
            _ => {}
        }
        Ok(Transformed::new_transformed(plan, changed))
    })?;

    Ok(plan.data)
}

/// The keys of groups are columns of the result, so they keep their names.
fn group_key(key: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    if matches!(key, Expr::GroupingSet(_)) {
        return key.map_children(|key| group_key(key, schema));
    }
    if !has_type(&key, schema, has_nested_floats) {
        return Ok(Transformed::no(key));
    }

    let name = NamePreserver::new_for_projection().save(&key);
    let key = Normalization::PositiveZeros.call(key.unalias());
    Ok(Transformed::yes(name.restore(key)))
}

/// Whether a function compares the items of its first argument with its second argument.
fn searches_list(name: &str) -> bool {
    name.starts_with("array_remove") || name.starts_with("array_replace")
}

fn has_nested_floats(ty: &ArrowType) -> bool {
    ty.is_nested() && has_floats(ty)
}

fn is_nonzero_float(expr: &Expr) -> bool {
    match expr {
        Expr::Literal(ScalarValue::Float32(Some(value)), _) => *value != 0.0,
        Expr::Literal(ScalarValue::Float64(Some(value)), _) => *value != 0.0,
        _ => false,
    }
}

/// Removes the sign of zeros from the operands whose type `matches`. Returns whether there are any.
fn remove_signs(
    operands: Vec<&mut Expr>,
    schema: &DFSchema,
    matches: fn(&ArrowType) -> bool,
) -> Result<bool> {
    let mut changed = false;
    for operand in operands {
        if !has_type(operand, schema, matches) {
            continue;
        }

        changed = true;
        // Some operators require literals, or are faster with them.
        if let Expr::Literal(value, _) = operand {
            *value = ScalarValue::try_from_array(&positive_zeros(&value.to_array()?)?, 0)?;
        } else {
            *operand = Normalization::PositiveZeros.call(std::mem::take(operand));
        }
    }
    Ok(changed)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Normalization {
    CanonicalNans,
    PositiveZeros,
}

impl Normalization {
    fn call(self, operand: Expr) -> Expr {
        let function = NormalizeFloats {
            normalization: self,
            signature: Signature::any(1, Volatility::Immutable),
        };
        ScalarUDF::new_from_impl(function).call(vec![operand])
    }
}

/// Returns its argument, with other bits for some floats.
#[derive(Debug, PartialEq, Eq, Hash)]
struct NormalizeFloats {
    normalization: Normalization,
    signature: Signature,
}

impl ScalarUDFImpl for NormalizeFloats {
    fn name(&self) -> &str {
        match self.normalization {
            Normalization::CanonicalNans => CANONICAL_NANS,
            Normalization::PositiveZeros => POSITIVE_ZEROS,
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        let [ty] = args else {
            return internal_err!("`{}` takes one argument", self.name());
        };
        Ok(ty.clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let [field] = args.arg_fields else {
            return internal_err!("`{}` takes one argument", self.name());
        };
        Ok(Arc::new(field.as_ref().clone().with_name(self.name())))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [values] = args.args.as_slice() else {
            return internal_err!("`{}` takes one argument", self.name());
        };
        map_values(values, |values: &ArrayRef| {
            Ok(match self.normalization {
                Normalization::CanonicalNans => canonical_nans(values)?,
                Normalization::PositiveZeros => positive_zeros(values)?,
            })
        })
    }
}
