//! Computes the keys of a window that call float functions in a projection below it.
//!
//! DataFusion asks each function in a key whether it preserves order. `abs`, `ln` and others fail to
//! answer if the range of their argument is unknown, and the plan is then rejected as unsorted.

use crate::functions::floats::is_normalization;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Projection, Window};
use std::sync::Arc;

/// It must run after the optimizer, which could inline the projections.
pub(crate) fn project_window_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| match &plan {
        LogicalPlan::Window(window) => Ok(match with_projected_keys(window)? {
            Some(projected) => Transformed::yes(projected),
            None => Transformed::no(plan),
        }),
        _ => Ok(Transformed::no(plan)),
    })?;
    Ok(plan.data)
}

/// `None` if no key needs a projection.
fn with_projected_keys(window: &Window) -> Result<Option<LogicalPlan>> {
    let schema = window.input.schema();
    let mut keys: Vec<Expr> = Vec::new();
    let mut calls = Vec::new();

    for call in &window.window_expr {
        let name = NamePreserver::new_for_projection().save(call);
        let mut call = call.clone().unalias();
        if let Expr::WindowFunction(function) = &mut call {
            let params = &mut function.params;
            let order = params.order_by.iter_mut().map(|key| &mut key.expr);
            for key in order.chain(&mut params.partition_by) {
                if calls_float_function(key, schema)? {
                    let position = keys.iter().position(|it| it == key).unwrap_or(keys.len());
                    keys.extend((position == keys.len()).then(|| key.clone()));
                    *key = Expr::Column(Column::from_name(key_name(position)));
                }
            }
        }
        calls.push(name.restore(call));
    }
    if keys.is_empty() {
        return Ok(None);
    }

    let columns = |schema: &DFSchema| schema.columns().into_iter().map(Expr::Column);
    let keys = keys
        .into_iter()
        .enumerate()
        .map(|(position, key)| key.alias(key_name(position)));
    let input = Projection::try_new(
        columns(schema).chain(keys).collect(),
        Arc::clone(&window.input),
    )?;
    let windowed = Window::try_new(calls, Arc::new(LogicalPlan::Projection(input)))?;
    let output = Projection::try_new(
        columns(&window.schema).collect(),
        Arc::new(LogicalPlan::Window(windowed)),
    )?;
    Ok(Some(LogicalPlan::Projection(output)))
}

fn calls_float_function(key: &Expr, schema: &DFSchema) -> Result<bool> {
    key.exists(|part| {
        let Expr::ScalarFunction(call) = part else {
            return Ok(false);
        };
        let is_float = part.get_type(schema).is_ok_and(|ty| ty.is_floating());
        Ok(is_float && !is_normalization(call.name()))
    })
}

fn key_name(position: usize) -> String {
    format!("__window_key_{position}")
}
