//! Window functions that become equal when DataFusion simplifies them: `max(n) over w` and
//! `max(case when true then n end) over w`.
//!
//! DataFusion computes equal expressions once, below the plan that has them. A window function
//! cannot be there, so the `select` would fail in every run (DataFusion 55). [`RepeatedWindows`]
//! computes it once in its own plan, and copies the column.

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Window};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct RepeatedWindows;

impl OptimizerRule for RepeatedWindows {
    fn name(&self) -> &str {
        "repeated_windows"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let LogicalPlan::Window(window) = plan else {
            return Ok(Transformed::no(plan));
        };

        let mut known = columns_below(&window.input);
        let (mut kept, mut copies) = (Vec::new(), Vec::new());
        for expr in &window.window_expr {
            let function = function(expr);
            let column = column(expr);
            match known
                .iter()
                .find(|(other, _)| *other == function && !function.is_volatile())
            {
                Some((_, original)) => copies.push((column, original.clone())),
                None => {
                    known.push((function, column));
                    kept.push(expr.clone());
                }
            }
        }

        if copies.is_empty() {
            return Ok(Transformed::no(LogicalPlan::Window(window)));
        }

        let columns: Vec<Expr> = window
            .schema
            .columns()
            .into_iter()
            .map(|column| copied(column, &copies))
            .collect();
        let input = match kept.as_slice() {
            [] => Arc::unwrap_or_clone(window.input),
            _ => LogicalPlan::Window(Window::try_new(kept, window.input)?),
        };
        Ok(Transformed::yes(
            LogicalPlanBuilder::from(input).project(columns)?.build()?,
        ))
    }
}

/// The window functions of the plans directly below, which DataFusion compares too, and their
/// columns.
fn columns_below(mut plan: &LogicalPlan) -> Vec<(&Expr, Column)> {
    let mut found = Vec::new();
    while let LogicalPlan::Window(window) = plan {
        found.extend(
            window
                .window_expr
                .iter()
                .map(|expr| (function(expr), column(expr))),
        );
        plan = &window.input;
    }
    found
}

fn function(expr: &Expr) -> &Expr {
    if let Expr::Alias(alias) = expr {
        function(&alias.expr)
    } else {
        expr
    }
}

fn column(expr: &Expr) -> Column {
    let (table, name) = expr.qualified_name();
    Column::new(table, name)
}

fn copied(column: Column, copies: &[(Column, Column)]) -> Expr {
    match copies.iter().find(|(copy, _)| *copy == column) {
        Some((_, original)) => {
            Expr::Column(original.clone()).alias_qualified(column.relation, column.name)
        }
        None => Expr::Column(column),
    }
}
