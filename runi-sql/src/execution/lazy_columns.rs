//! Keeps projections above filters, so that `select a / b … where b <> 0` never fails.
//!
//! DataFusion would push the computation below the filter if that leaves fewer columns.

use super::wrapped::{ExecOverride, WrapperExec};
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::projection_pushdown::ProjectionPushdown;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::{ProjectionExec, try_embed_projection};
use std::sync::Arc;

/// DataFusion's rule, except that projections stay above filters.
#[derive(Debug, Default)]
pub(crate) struct PushSafeProjections(ProjectionPushdown);

impl PhysicalOptimizerRule for PushSafeProjections {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        true
    }

    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let plan = plan.transform_up(|plan| match plan.is::<FilterExec>() {
            true => Ok(Transformed::yes(WrapperExec::wrap(plan, ProjectionBarrier))),
            false => Ok(Transformed::no(plan)),
        })?;

        let plan = self.0.optimize(plan.data, config)?.transform_up(|plan| {
            if plan.is::<WrapperExec<ProjectionBarrier>>()
                && let [filter] = plan.children().as_slice()
            {
                return Ok(Transformed::yes(Arc::clone(filter)));
            }
            // The filter returns only the columns that the projection needs.
            let Some(projection) = plan.downcast_ref::<ProjectionExec>() else {
                return Ok(Transformed::no(plan));
            };
            let Some(filter) = projection.input().downcast_ref::<FilterExec>() else {
                return Ok(Transformed::no(plan));
            };
            Ok(try_embed_projection(projection, filter)?
                .map_or_else(|| Transformed::no(Arc::clone(&plan)), Transformed::yes))
        })?;

        Ok(plan.data)
    }
}

/// Blocks projection pushdown.
#[derive(Debug, Clone)]
struct ProjectionBarrier;

impl ExecOverride for ProjectionBarrier {
    const NAME: &'static str = "Barrier";
}
