//! Makes sure that conditions of a `select` protect each other: `where b <> 0 and a / b > 1` never
//! fails.
//!
//! The optimizer moves, merges and reorders conditions. So [`GuardingPlanner`] guards them after
//! the last optimization, which is the choice of the join order.

use super::distributed::project_join_keys;
use super::join_order::{OrderedPlan, reorder_joins};
use super::located::locate_failures;
use super::recursion::RecursionPlanner;
use crate::functions::floats::{equate_zeros, equate_zeros_in_keys};
use crate::parser::nesting::with_stack;
use crate::planner::{recompute_schemas, rewrite_expressions};
use crate::rewrite::guarded::{can_fail, guard};
use crate::rewrite::null_safe_joins::extract_null_safe_keys;
use crate::rewrite::window_keys::project_window_keys;
use async_trait::async_trait;
use datafusion::catalog::Session;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::execution::context::QueryPlanner;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct GuardingPlanner {
    pub(crate) reorder_joins: bool,
    pub(crate) is_distributed: bool,
}

#[async_trait]
impl QueryPlanner for GuardingPlanner {
    async fn create_physical_plan(
        &self,
        plan: &LogicalPlan,
        session: &dyn Session,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let plan = with_stack(|| extract_null_safe_keys(plan.clone()))?;
        let ordered = if self.reorder_joins {
            with_stack(|| reorder_joins(&plan))?
        } else {
            None
        };
        let state = ordered
            .as_ref()
            .and_then(|ordered| state_for(ordered, session));
        let session: &dyn Session = match &state {
            Some(state) => state,
            None => session,
        };

        let mut plan = guarded(ordered.map_or(plan, |ordered| ordered.plan))?;
        if self.is_distributed {
            plan = with_stack(|| project_join_keys(plan))?;
        }
        DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(RecursionPlanner)])
            .create_physical_plan(&plan, session)
            .await
    }
}

/// A copy of the session in which DataFusion's weaker estimates do not override those of the plan.
fn state_for(ordered: &OrderedPlan, session: &dyn Session) -> Option<SessionState> {
    let mut state = session.as_any().downcast_ref::<SessionState>()?.clone();
    let options = &mut state.config_mut().options_mut().optimizer;

    options.join_reordering = false;
    if ordered.largest_build_bytes < options.hash_join_single_partition_threshold as f64 {
        options.repartition_joins = false;
    }
    Some(state)
}

fn guarded(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = rewrite_expressions(equate_zeros_in_keys(plan)?, |expr, schema| {
        equate_zeros(expr, schema)?.transform_data(|expr| guard_conditions(expr, schema))
    })?;

    let plan = locate_failures(plan)?;

    // The optimizer and the guards change which columns can be null, also for the plans above.
    project_window_keys(recompute_schemas(plan)?)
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
