//! Adapts a plan rewrite function to a DataFusion analyzer rule.

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::AnalyzerRule;

#[derive(Debug)]
pub(crate) struct PlanRule {
    pub(crate) name: &'static str,
    pub(crate) rewrite: fn(LogicalPlan) -> Result<LogicalPlan>,
}

impl AnalyzerRule for PlanRule {
    fn name(&self) -> &str {
        self.name
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        (self.rewrite)(plan)
    }
}
