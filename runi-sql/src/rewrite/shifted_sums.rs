//! Shares the work of sums that differ only by a constant: `sum(x + k)` is `sum(x) + k * count(x)`.
//!
//! DataFusion's rewrite ignores overflows and rounding. This one applies only to integers of at most
//! 32 bits, for which `x + k` cannot overflow, and neither can the parts of the result in a group of
//! fewer than 2^32 rows. It runs before operators are checked, so the result is checked too.

use crate::analysis::failures::is_small;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::{
    Aggregate, AggregateUDF, BinaryExpr, Expr, LogicalPlan, Operator, Projection, binary_expr,
    ident,
};
use std::sync::Arc;

/// The rewrite needs two aggregates for each operand, so it only pays off for more sums than that.
const MIN_SUMS: usize = 3;

/// Rewrites all aggregations of a plan. Its types must already be coerced.
pub(crate) fn share_shifted_sums(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| {
        let shared = match &plan {
            LogicalPlan::Aggregate(aggregate) => with_shared_sums(aggregate)?,
            _ => None,
        };

        // Decorrelation relies on the shape of a subquery.
        Ok(match shared {
            Some(shared) if plan.all_out_ref_exprs().is_empty() => Transformed::yes(shared),
            _ => Transformed::no(plan),
        })
    })?;
    Ok(plan.data)
}

/// Returns `None` if no operand has enough sums.
fn with_shared_sums(aggregate: &Aggregate) -> Result<Option<LogicalPlan>> {
    let calls = &aggregate.aggr_expr;
    let sums: Vec<Option<ShiftedSum<'_>>> = calls
        .iter()
        .map(|call| ShiftedSum::of(call, aggregate.input.schema()))
        .collect();
    let uses = |operand: &Expr| {
        let all = sums.iter().flatten();
        all.filter(|sum| sum.operand == operand).count()
    };

    let keys = aggregate.schema.fields().len() - calls.len();
    let mut outputs: Vec<Expr> = aggregate.schema.iter().take(keys).map(Expr::from).collect();
    let mut operands: Vec<&Expr> = Vec::new();
    let mut new_calls = Vec::new();
    for ((call, sum), column) in calls
        .iter()
        .zip(&sums)
        .zip(aggregate.schema.iter().skip(keys))
    {
        let Some(sum) = sum.as_ref().filter(|sum| uses(sum.operand) >= MIN_SUMS) else {
            new_calls.push(call.clone());
            outputs.push(Expr::from(column));
            continue;
        };

        let known = operands.iter().position(|known| *known == sum.operand);
        let index = known.unwrap_or(operands.len());
        let (total, rows) = (format!("__sum_{index}"), format!("__count_{index}"));
        if known.is_none() {
            operands.push(sum.operand);
            new_calls.push(sum.function.call(vec![sum.operand.clone()]).alias(&total));
            new_calls.push(count(sum.operand.clone()).alias(&rows));
        }

        let (qualifier, field) = column;
        let result = sum.result(ident(total), ident(rows));
        outputs.push(result.alias_qualified(qualifier.cloned(), field.name()));
    }
    if operands.is_empty() {
        return Ok(None);
    }

    let input = Arc::clone(&aggregate.input);
    let shared = Aggregate::try_new(input, aggregate.group_expr.clone(), new_calls)?;
    let projection = Projection::try_new(outputs, Arc::new(LogicalPlan::Aggregate(shared)))?;
    Ok(Some(LogicalPlan::Projection(projection)))
}

/// The sum of an operand and a constant, or of their difference.
struct ShiftedSum<'a> {
    function: &'a AggregateUDF,
    operand: &'a Expr,
    op: Operator,
    constant: &'a Expr,
    is_constant_first: bool,
}

impl<'a> ShiftedSum<'a> {
    fn of(call: &'a Expr, schema: &DFSchema) -> Option<Self> {
        let call = match call {
            Expr::Alias(alias) => return Self::of(&alias.expr, schema),
            Expr::AggregateFunction(call) if call.func.name() == "sum" => call,
            _ => return None,
        };
        let params = &call.params;
        let [Expr::BinaryExpr(BinaryExpr { left, op, right })] = params.args.as_slice() else {
            return None;
        };

        let is_constant_first = matches!(**left, Expr::Literal(..));
        let (operand, constant) = if is_constant_first {
            (&**right, &**left)
        } else {
            (&**left, &**right)
        };

        let is_plain = !params.distinct && params.filter.is_none() && params.order_by.is_empty();
        let is_shifted = matches!(op, Operator::Plus | Operator::Minus)
            && matches!(constant, Expr::Literal(..))
            && is_small(constant, schema)
            && is_small(operand, schema)
            && !operand.is_volatile();
        (is_plain && is_shifted).then_some(Self {
            function: &call.func,
            operand,
            op: *op,
            constant,
            is_constant_first,
        })
    }

    /// Computes the result from the sum and the count of the operand.
    fn result(&self, total: Expr, rows: Expr) -> Expr {
        let shift = self.constant.clone() * rows;
        if self.is_constant_first {
            binary_expr(shift, self.op, total)
        } else {
            binary_expr(total, self.op, shift)
        }
    }
}
