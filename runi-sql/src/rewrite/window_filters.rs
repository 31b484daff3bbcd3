//! Moves the `filter` of a window aggregate into its argument: `sum(x) filter (where c) over w`
//! becomes `sum(case when c then x end) over w`.
//!
//! DataFusion's physical window expressions do not expose their filter, so a window that has one
//! could not spill.

use crate::aggregates::corrected::has_constant_state;
use crate::planner::rewrite_expressions;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{Case, Expr, LogicalPlan};

pub(crate) fn inline_window_filters(plan: LogicalPlan) -> Result<LogicalPlan> {
    rewrite_expressions(plan, |expr, _| {
        expr.transform_up(|expr| match expr {
            Expr::WindowFunction(mut window) => {
                let changed = inline_filter(&mut window);
                Ok(Transformed::new_transformed(
                    Expr::WindowFunction(window),
                    changed,
                ))
            }
            other => Ok(Transformed::no(other)),
        })
    })
}

/// Returns whether it changed anything.
fn inline_filter(window: &mut WindowFunction) -> bool {
    let params = &mut window.params;
    let (Some(filter), Some(arg)) = (&params.filter, params.args.first_mut()) else {
        return false;
    };
    if !has_constant_state(window.fun.name()) {
        return false;
    }

    let branch = (filter.clone(), Box::new(std::mem::take(arg)));
    *arg = Expr::Case(Case::new(None, vec![branch], None));
    params.filter = None;
    true
}
