//! Optimizer rules that change one operator at a time.

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use std::fmt;
use std::sync::Arc;

/// An operator, and whether a rule has changed it.
pub(super) type RewrittenNode = Transformed<Arc<dyn ExecutionPlan>>;

/// A rule that calls `change` for each operator, inputs first.
pub(super) fn node_rule(
    name: &'static str,
    change: impl Fn(Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> + Send + Sync + 'static,
) -> Arc<dyn PhysicalOptimizerRule + Send + Sync> {
    Arc::new(NodeRule { name, change })
}

struct NodeRule<F> {
    name: &'static str,
    change: F,
}

impl<F> fmt::Debug for NodeRule<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl<F: Fn(Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> + 'static> PhysicalOptimizerRule
    for NodeRule<F>
{
    fn name(&self) -> &str {
        self.name
    }

    fn schema_check(&self) -> bool {
        true
    }

    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(plan.transform_up(&self.change)?.data)
    }
}
