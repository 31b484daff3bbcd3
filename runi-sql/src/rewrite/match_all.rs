//! Keeps the null result of a regular expression that matches everything.
//!
//! DataFusion simplifies `x ~ '.*'` to `x is not null`, although it is null if `x` is
//! (apache/datafusion#24379). It leaves the equivalent pattern `(.*)` alone. A pattern can become a
//! constant at any point of the optimization, so it is replaced right before each simplification.

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, lit};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use std::sync::Arc;

/// Simplifies an expression, and keeps the nulls of its regular expressions.
pub(super) fn simplify_keeping_nulls(simplifier: &ExprSimplifier, expr: Expr) -> Result<Expr> {
    simplifier.simplify(replace_match_all(expr, simplifier)?.data)
}

/// Prepares a plan for DataFusion's rule `simplify_expressions`, which must directly follow it.
#[derive(Debug)]
pub(super) struct ReplaceMatchAll;

impl OptimizerRule for ReplaceMatchAll {
    fn name(&self) -> &str {
        "replace_match_all"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let mut has_match = false;
        plan.apply_expressions(|expr| {
            has_match |= expr.exists(|part| Ok(is_match(part)))?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        if !has_match {
            return Ok(Transformed::no(plan));
        }

        let schema = match &plan {
            // The filters of a scan may use columns that it does not return.
            LogicalPlan::TableScan(scan) => {
                DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?
            }
            _ => merge_schema(&plan.inputs()),
        };
        let context = SimplifyContext::builder()
            .with_schema(Arc::new(schema))
            .with_config_options(config.options())
            .with_query_execution_start_time(config.query_execution_start_time())
            .build();
        let simplifier = ExprSimplifier::new(context);

        let names = NamePreserver::new(&plan);
        let replace = |expr: Expr| -> Result<Transformed<Expr>> {
            let name = names.save(&expr);
            Ok(replace_match_all(expr, &simplifier)?.update_data(|expr| name.restore(expr)))
        };
        plan.map_expressions(|expr| match expr {
            // Each member of a grouping set is a column with its own name.
            Expr::GroupingSet(_) => expr.map_children(replace),
            _ => replace(expr),
        })
    }
}

/// Whether the expression matches a string against a regular expression.
fn is_match(expr: &Expr) -> bool {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};

    match expr {
        Expr::BinaryExpr(binary) => matches!(
            binary.op,
            RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch
        ),
        Expr::ScalarFunction(function) => function.name() == "regexp_like",
        _ => false,
    }
}

/// Replaces each pattern that `simplifier` would reduce to `.*`.
fn replace_match_all(expr: Expr, simplifier: &ExprSimplifier) -> Result<Transformed<Expr>> {
    expr.transform_up(|mut expr| {
        if !is_match(&expr) {
            return Ok(Transformed::no(expr));
        }

        let pattern = match &mut expr {
            Expr::BinaryExpr(BinaryExpr { right, .. }) => Some(right.as_mut()),
            Expr::ScalarFunction(function) => function.args.get_mut(1),
            _ => None,
        };
        // An error is left for the simplification of the whole expression to report.
        if let Some(pattern) = pattern
            && let Ok(Expr::Literal(value, _)) = simplifier.simplify(pattern.clone())
            && value.try_as_str().flatten() == Some(".*")
        {
            *pattern = lit(ScalarValue::from("(.*)").cast_to(&value.data_type())?);
            return Ok(Transformed::yes(expr));
        }
        Ok(Transformed::no(expr))
    })
}
