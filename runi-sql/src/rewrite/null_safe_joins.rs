//! Turns `is not distinct from` into join keys only after all other optimizations.
//!
//! A join has one setting for whether its keys match nulls. DataFusion's rules merge the keys of
//! adjacent joins and filters regardless of that setting, so `=` could match nulls, and
//! `is not distinct from` could miss them. Until the end, such a condition therefore stays a filter.

use datafusion::common::tree_node::Transformed;
use datafusion::common::{NullEquality, Result};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::{OptimizerConfig, OptimizerContext, OptimizerRule};

/// DataFusion's rule, for `=` only.
#[derive(Debug, Default)]
pub(super) struct ExtractEqualKeys(ExtractEquijoinPredicate);

impl OptimizerRule for ExtractEqualKeys {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        if !has_only_filter(&plan) {
            return self.0.rewrite(plan, config);
        }

        let extracted = self.0.rewrite(plan.clone(), config)?;
        Ok(match &extracted.data {
            LogicalPlan::Join(join) if join.null_equality == NullEquality::NullEqualsNull => {
                Transformed::no(plan)
            }
            _ => extracted,
        })
    }
}

/// Gives keys to the joins that [`ExtractEqualKeys`] has left without any.
pub(crate) fn extract_null_safe_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    let extracted = plan.transform_up_with_subqueries(|plan| {
        if !has_only_filter(&plan) {
            return Ok(Transformed::no(plan));
        }
        ExtractEquijoinPredicate::new().rewrite(plan, &OptimizerContext::new())
    })?;
    Ok(extracted.data)
}

fn has_only_filter(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(join) if join.on.is_empty() && join.filter.is_some())
}
