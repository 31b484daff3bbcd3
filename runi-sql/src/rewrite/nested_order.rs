//! A consistent ordering for structs and lists.
//!
//! DataFusion treats a nested null as the greatest value when sorting, but as the smallest when
//! comparing. Comparisons are therefore rewritten to use the sort order, and `max(a)` becomes
//! `first_value(a order by a desc)`.

use crate::messages::rejected;
use arrow::array::{ArrayRef, Int8Array, make_comparator};
use arrow::compute::SortOptions;
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, plan_err};
use datafusion::functions_aggregate::first_last::first_value_udaf;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{
    BinaryExpr, Case, ColumnarValue, Expr, ExprSchemable, Operator, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility, lit,
};
use std::cmp::Ordering;
use std::sync::{Arc, LazyLock};

const NAME: &str = "compare_nested";

static COMPARE: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Arc::new(ScalarUDF::new_from_impl(CompareNested {
        signature: Signature::user_defined(Volatility::Immutable),
    }))
});

/// A three-way comparison that returns -1, 0 or 1, or null if either value is null.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CompareNested {
    signature: Signature,
}

impl ScalarUDFImpl for CompareNested {
    fn name(&self) -> &str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>> {
        let [left, right] = args else {
            return plan_err!("`{NAME}` takes two arguments");
        };
        if !have_same_fields(left, right) {
            return rejected(
                "these structs have different fields",
                "give the fields the same names, with `named_struct('name', value, …)`",
            );
        }
        match comparison_coercion(left, right) {
            Some(common) => Ok(vec![common.clone(), common]),
            None => plan_err!("{left} and {right} cannot be compared"),
        }
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Int8)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let [left, right] = arrays.as_slice() else {
            return plan_err!("`{NAME}` takes two arguments");
        };
        let compare = make_comparator(
            left,
            right,
            SortOptions {
                descending: false,
                nulls_first: false,
            },
        )?;
        let order = |row| match compare(row, row) {
            Ordering::Less => -1,
            Ordering::Equal => 0,
            Ordering::Greater => 1,
        };
        let is_known = |row: &usize| left.is_valid(*row) && right.is_valid(*row);
        let orders: Int8Array = (0..left.len())
            .map(|row| Some(row).filter(is_known).map(order))
            .collect();
        Ok(ColumnarValue::Array(Arc::new(orders) as ArrayRef))
    }
}

/// Structs are compared field by field, and DataFusion converts them by name.
fn have_same_fields(left: &ArrowType, right: &ArrowType) -> bool {
    match (left, right) {
        (ArrowType::Struct(left), ArrowType::Struct(right)) => {
            let is_same = |(left, right): (&FieldRef, &FieldRef)| {
                left.name() == right.name() && have_same_fields(left.data_type(), right.data_type())
            };
            left.len() == right.len() && left.iter().zip(right).all(is_same)
        }
        (ArrowType::List(left), ArrowType::List(right)) => {
            have_same_fields(left.data_type(), right.data_type())
        }
        _ => true,
    }
}

/// Whether values of this type contain others.
pub(super) fn is_nested(expr: &Expr, schema: &DFSchema) -> Result<bool> {
    Ok(matches!(
        expr.get_type(schema)?,
        ArrowType::Struct(_) | ArrowType::List(_) | ArrowType::LargeList(_)
    ))
}

fn compare(left: Expr, op: Operator, right: Expr) -> Expr {
    let order = COMPARE.call(vec![left, right]);
    Expr::BinaryExpr(BinaryExpr::new(Box::new(order), op, Box::new(lit(0_i8))))
}

/// Gives a comparison of structs or lists the order of `order by`.
pub(super) fn with_nested_order(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    match expr {
        Expr::BinaryExpr(binary)
            if is_inequality(binary.op)
                && is_nested(&binary.left, schema)?
                && is_nested(&binary.right, schema)? =>
        {
            Ok(Transformed::yes(compare(
                *binary.left,
                binary.op,
                *binary.right,
            )))
        }
        Expr::Between(between) if is_nested(&between.expr, schema)? => {
            let inside = compare(*between.expr.clone(), Operator::GtEq, *between.low).and(compare(
                *between.expr,
                Operator::LtEq,
                *between.high,
            ));
            Ok(Transformed::yes(if between.negated {
                !inside
            } else {
                inside
            }))
        }
        Expr::ScalarFunction(function)
            if matches!(function.name(), "greatest" | "least")
                && all_nested(&function.args, schema)? =>
        {
            let op = if function.name() == "greatest" {
                Operator::GtEq
            } else {
                Operator::LtEq
            };
            let extreme = function.args.into_iter().reduce(|best, next| {
                let is_best = next
                    .clone()
                    .is_null()
                    .or(compare(best.clone(), op, next.clone()));
                Expr::Case(Case::new(
                    None,
                    vec![(Box::new(is_best), Box::new(best))],
                    Some(Box::new(next)),
                ))
            });
            Ok(Transformed::yes(extreme.unwrap_or_else(|| {
                lit(datafusion::common::ScalarValue::Null)
            })))
        }
        Expr::AggregateFunction(AggregateFunction { func, mut params })
            if is_extreme(func.name()) && all_nested(&params.args, schema)? =>
        {
            let value = params.args.first().cloned().unwrap_or_default();
            let is_known = value.clone().is_not_null();
            params.filter = Some(Box::new(match params.filter {
                Some(filter) => filter.and(is_known),
                None => is_known,
            }));
            let is_max = func.name() == "max";
            params.order_by = vec![value.sort(!is_max, is_max)];
            params.distinct = false;
            Ok(Transformed::yes(Expr::AggregateFunction(
                AggregateFunction {
                    func: first_value_udaf(),
                    params,
                },
            )))
        }
        Expr::WindowFunction(window)
            if is_extreme(window.fun.name()) && all_nested(&window.params.args, schema)? =>
        {
            rejected(
                "`min` and `max` of a struct or a list do not work with `over`",
                "select one of its parts, or use `first_value`",
            )
        }
        other => Ok(Transformed::no(other)),
    }
}

fn is_inequality(op: Operator) -> bool {
    matches!(
        op,
        Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq
    )
}

fn is_extreme(function: &str) -> bool {
    matches!(function, "min" | "max")
}

fn all_nested(args: &[Expr], schema: &DFSchema) -> Result<bool> {
    for arg in args {
        if !is_nested(arg, schema)? {
            return Ok(false);
        }
    }
    Ok(!args.is_empty())
}
