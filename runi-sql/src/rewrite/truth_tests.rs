//! `x is true`, `x is unknown` and similar tests.
//!
//! They are never null, but DataFusion's operators for them say that they could be.
//! `select distinct x is true` then fails (DataFusion 55). [`rewrite_truth_tests`] replaces them by
//! expressions with the same result.

use crate::planner::rewrite_expressions;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{Case, Expr, LogicalPlan, lit};

pub(crate) fn rewrite_truth_tests(plan: LogicalPlan) -> Result<LogicalPlan> {
    rewrite_expressions(plan, |expr, _| expr.transform_up(|expr| Ok(plain(expr))))
}

fn plain(expr: Expr) -> Transformed<Expr> {
    let case = |when: Box<Expr>, value: bool| {
        Expr::Case(Case::new(
            None,
            vec![(when, Box::new(lit(value)))],
            Some(Box::new(lit(!value))),
        ))
    };
    Transformed::yes(match expr {
        Expr::IsTrue(x) => case(x, true),
        Expr::IsNotTrue(x) => case(x, false),
        Expr::IsFalse(x) => case(Box::new(Expr::Not(x)), true),
        Expr::IsNotFalse(x) => case(Box::new(Expr::Not(x)), false),
        Expr::IsUnknown(x) => Expr::IsNull(x),
        Expr::IsNotUnknown(x) => Expr::IsNotNull(x),
        other => return Transformed::no(other),
    })
}
