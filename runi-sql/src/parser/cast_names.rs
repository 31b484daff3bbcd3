//! Expressions that differ only by a cast.
//!
//! DataFusion gives `sum(price)` and `sum(cast(price as double))` the same name, and then rejects a
//! query that has both.

use super::corrections::call;
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::LogicalPlan;
use datafusion::logical_expr::builder::validate_unique_names;
use datafusion::sql::sqlparser::ast::{
    self, CastKind, DataType, Expr, Ident, SelectItem, Visit, Visitor, visit_expressions,
    visit_expressions_mut,
};
use std::ops::ControlFlow;

/// Finds groups with the same name, which the planner accepts and the optimizer does not.
///
/// # Errors
/// When two groups have the same name.
pub(crate) fn reject_equal_names(plan: &LogicalPlan) -> Result<()> {
    plan.apply_with_subqueries(|plan| {
        if let LogicalPlan::Aggregate(aggregate) = plan {
            validate_unique_names("groups", &aggregate.group_expr)?;
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(())
}

/// Wraps each cast in `coalesce`, which keeps the value but changes the name: once for the first
/// type, twice for the second, and so on. `None` if there are no casts, or if a selected cast has
/// no alias.
pub(crate) fn with_named_casts(query: &ast::Query) -> Option<ast::Query> {
    if !has_cast(query) || query.visit(&mut UnnamedCast).is_break() {
        return None;
    }

    let mut query = query.clone();
    let mut types: Vec<(CastKind, DataType)> = Vec::new();
    let _ = visit_expressions_mut(&mut query, |expr| {
        if let Expr::Cast {
            kind, data_type, ..
        } = &*expr
        {
            let ty = (kind.clone(), data_type.clone());
            let index = types
                .iter()
                .position(|known| *known == ty)
                .unwrap_or(types.len());
            if index == types.len() {
                types.push(ty);
            }
            for _ in 0..=index {
                let inner = std::mem::replace(expr, Expr::Value(ast::Value::Null.into()));
                *expr = call(Ident::new("coalesce"), [inner]);
            }
        }
        ControlFlow::<()>::Continue(())
    });

    Some(query)
}

/// Stops at a selected column that has a cast and no alias.
struct UnnamedCast;

impl Visitor for UnnamedCast {
    type Break = ();

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<()> {
        let is_unnamed_cast =
            |item: &SelectItem| matches!(item, SelectItem::UnnamedExpr(expr) if has_cast(expr));
        if select.projection.iter().any(is_unnamed_cast) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

fn has_cast(node: &impl Visit) -> bool {
    visit_expressions(node, |expr| {
        if matches!(expr, Expr::Cast { .. }) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })
    .is_break()
}
