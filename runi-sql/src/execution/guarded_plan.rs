//! Makes sure that conditions of a `select` protect each other: `where b <> 0 and a / b > 1` never
//! fails.
//!
//! The optimizer moves, merges and reorders conditions. So [`GuardingPlanner`] guards them after
//! the last optimization.

use crate::planner::{recompute_schemas, rewrite_expressions};
use crate::rewrite::guarded::{can_fail, guard};
use async_trait::async_trait;
use datafusion::catalog::Session;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::execution::context::QueryPlanner;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct GuardingPlanner;

#[async_trait]
impl QueryPlanner for GuardingPlanner {
    async fn create_physical_plan(
        &self,
        plan: &LogicalPlan,
        session: &dyn Session,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        DefaultPhysicalPlanner::default()
            .create_physical_plan(&guarded(plan.clone())?, session)
            .await
    }
}

fn guarded(plan: LogicalPlan) -> Result<LogicalPlan> {
    // The optimizer and the guards change which columns can be null, also for the plans above.
    recompute_schemas(rewrite_expressions(plan, guard_conditions)?)
}

/// Evaluates the parts of a condition that can fail only in rows where the others are true.
fn guard_conditions(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let is_chain = |expr: &Expr| {
        matches!(
            expr,
            Expr::BinaryExpr(BinaryExpr {
                op: Operator::And | Operator::Or,
                ..
            })
        )
    };

    if !expr.exists(|part| Ok(is_chain(part)))? || !can_fail(&expr, schema) {
        return Ok(Transformed::no(expr));
    }
    if !matches!(
        expr,
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::And,
            ..
        })
    ) {
        return guard(expr, schema).map(Transformed::yes);
    }

    let (fallible, safe): (Vec<_>, Vec<_>) = split_conjunction_owned(expr)
        .into_iter()
        .partition(|part| can_fail(part, schema));
    match conjunction(safe.into_iter().chain(fallible)) {
        Some(ordered) => guard(ordered, schema).map(Transformed::yes),
        None => datafusion::common::internal_err!("a condition has parts"),
    }
}
