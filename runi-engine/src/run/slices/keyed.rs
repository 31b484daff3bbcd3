//! Cuts a plan between the run and the executors.

use crate::sql::keys;
use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchemaRef, Result};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    Expr, Extension, LogicalPlan, UserDefinedLogicalNode, UserDefinedLogicalNodeCore,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_planner::{ExtensionPlanner, PhysicalPlanner};
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// Replaces each operator with keys by a [`Gap`] over the same inputs. Also returns the operators, by the numbers of their gaps.
pub(super) fn cut(plan: LogicalPlan) -> Result<(LogicalPlan, Vec<LogicalPlan>)> {
    let mut operators = Vec::new();
    let plan = plan.transform_up(|plan| {
        let Some(keys) = keys(&plan)? else {
            return Ok(Transformed::no(plan));
        };
        let inputs = plan.inputs().into_iter().cloned().collect();
        let gap = Gap {
            number: operators.len(),
            inputs,
            keys,
            schema: Arc::clone(plan.schema()),
        };
        operators.push(plan);
        Ok(Transformed::yes(gap.into_plan()))
    })?;
    Ok((plan.data, operators))
}

/// Replaces the inputs of an operator by gaps, which have their positions as numbers.
pub(super) fn without_inputs(operator: LogicalPlan) -> Result<LogicalPlan> {
    let mut numbers = 0..;
    let operator = operator.map_children(|input| {
        let gap = Gap {
            number: numbers.next().unwrap_or(0),
            inputs: Vec::new(),
            keys: Vec::new(),
            schema: Arc::clone(input.schema()),
        };
        Ok(Transformed::yes(gap.into_plan()))
    })?;
    Ok(operator.data)
}

/// The columns of rows that travel. Operators and plans do not always agree on which ones can be null.
pub(super) fn travelling(schema: &DFSchemaRef) -> SchemaRef {
    Arc::new(Schema::new(
        schema
            .fields()
            .iter()
            .map(|field| Field::clone(field).with_nullable(true))
            .collect::<Vec<_>>(),
    ))
}

/// Stands for rows that another process computes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Gap {
    pub number: usize,
    inputs: Vec<LogicalPlan>,
    /// For each input.
    keys: Vec<Vec<Expr>>,
    pub schema: DFSchemaRef,
}

impl Gap {
    fn into_plan(self) -> LogicalPlan {
        LogicalPlan::Extension(Extension {
            node: Arc::new(self),
        })
    }
}

/// DataFusion demands an order. Two gaps have none.
impl PartialOrd for Gap {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for Gap {
    fn name(&self) -> &str {
        "Gap"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        self.inputs.iter().collect()
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    /// No rule runs after the cut, so none has to see the keys.
    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Gap {}", self.number)
    }

    fn with_exprs_and_inputs(&self, _: Vec<Expr>, inputs: Vec<LogicalPlan>) -> Result<Self> {
        Ok(Self {
            number: self.number,
            inputs,
            keys: self.keys.clone(),
            schema: Arc::clone(&self.schema),
        })
    }
}

/// An input of a gap.
#[derive(Debug, Clone)]
pub(super) struct Input {
    pub plan: Arc<dyn ExecutionPlan>,
    pub keys: Vec<Arc<dyn PhysicalExpr>>,
    /// See [`travelling`].
    pub schema: SchemaRef,
}

/// Creates the operator for each gap.
pub(super) struct Fill<F>(pub F);

#[async_trait::async_trait]
impl<F: Fn(&Gap, Vec<Input>) -> Result<Arc<dyn ExecutionPlan>> + Sync> ExtensionPlanner
    for Fill<F>
{
    async fn plan_extension(
        &self,
        planner: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        logical: &[&LogicalPlan],
        physical: &[Arc<dyn ExecutionPlan>],
        session: &dyn Session,
        context: &PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let Some(gap) = node.as_any().downcast_ref::<Gap>() else {
            return Ok(None);
        };
        let inputs = logical
            .iter()
            .zip(physical)
            .zip(&gap.keys)
            .map(|((logical, plan), keys)| {
                let keys = keys.iter().map(|key| {
                    planner.create_physical_expr(key, logical.schema(), session, context)
                });
                Ok(Input {
                    plan: Arc::clone(plan),
                    keys: keys.collect::<Result<_>>()?,
                    schema: travelling(logical.schema()),
                })
            });
        self.0(gap, inputs.collect::<Result<_>>()?).map(Some)
    }
}
