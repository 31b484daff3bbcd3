//! Window definitions that extend a named window, as in `count(*) over (w order by id) … window w
//! as (partition by city)`.
//!
//! The planner would ignore `w`, so its clauses are inlined.

use datafusion::sql::sqlparser::ast::{
    Expr, NamedWindowDefinition, NamedWindowExpr, Query, Select, VisitMut, VisitorMut, WindowSpec,
    WindowType,
};
use std::ops::ControlFlow;

/// Inlines the named window into every valid extension of it. Invalid ones keep the name.
pub(super) fn extend_windows(query: &mut Query) {
    let _ = VisitMut::visit(query, &mut WindowExtender { named: Vec::new() });
}

struct WindowExtender {
    /// The named windows of each enclosing `select`.
    named: Vec<Vec<(String, WindowSpec)>>,
}

impl VisitorMut for WindowExtender {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let mut named: Vec<(String, WindowSpec)> = Vec::new();
        for NamedWindowDefinition(name, window) in &mut select.named_window {
            if let NamedWindowExpr::WindowSpec(window) = window {
                extend(window, &named);
                named.push((name.value.clone(), window.clone()));
            }
        }
        self.named.push(named);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<()> {
        self.named.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Function(function) = expr
            && let Some(WindowType::WindowSpec(window)) = &mut function.over
            && let Some(named) = self.named.last()
        {
            extend(window, named);
        }
        ControlFlow::Continue(())
    }
}

fn extend(window: &mut WindowSpec, named: &[(String, WindowSpec)]) {
    let Some(name) = &window.window_name else {
        return;
    };
    let Some((_, base)) = named.iter().find(|(known, _)| *known == name.value) else {
        return;
    };
    let is_allowed = base.window_name.is_none()
        && base.window_frame.is_none()
        && window.partition_by.is_empty()
        && (window.order_by.is_empty() || base.order_by.is_empty());
    if is_allowed {
        window.window_name = None;
        window.partition_by.clone_from(&base.partition_by);
        if window.order_by.is_empty() {
            window.order_by.clone_from(&base.order_by);
        }
    }
}
