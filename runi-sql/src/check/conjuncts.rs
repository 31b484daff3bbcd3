//! Splits a condition into the predicates that it implies.

use crate::engine::DataFusionEngine;
use crate::execution::evaluate::{EvaluationContext, planned};
use crate::parser::nesting::with_stack;
use crate::parser::text::SqlText;
use arrow::datatypes::SchemaRef;
use datafusion::common::DFSchema;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use runi_model::sql::SqlBindings;
use std::sync::Arc;

impl DataFusionEngine {
    /// The operands of the top-level `and`s of `sql`, with their constants folded. Those that cannot
    /// be planned are left out. They are for predicate pushdown, and not for evaluation.
    pub fn conjuncts(
        &self,
        sql: &str,
        schema: &SchemaRef,
        bindings: &SqlBindings,
        evaluation: &EvaluationContext,
    ) -> Vec<Arc<dyn PhysicalExpr>> {
        let conjuncts = with_stack(|| {
            let ast = SqlText::new(sql, bindings)
                .and_then(|text| text.parse_expr())
                .ok()?;
            let condition = planned(self, ast, schema, evaluation).ok()?;

            let schema = DFSchema::try_from(Arc::clone(schema)).ok()?;
            let (props, context) = (ExecutionProps::new(), PhysicalPlanningContext::default());
            let parts = split_conjunction(&condition).into_iter();
            let parts =
                parts.flat_map(|part| create_physical_expr(part, &schema, &props, &context));
            Some(parts.collect::<Vec<_>>())
        });
        conjuncts.unwrap_or_default()
    }
}
