//! `@resources(executors=…)`: whether a step has work that they can share.

use super::column::schema;
use super::ctx::Ctx;
use super::scenario::View;
use crate::ast::StepUse;
use runi_model::diagnostics::cluster::idle_executors;
use runi_model::diagnostics::syntax::misplaced_tag;
use runi_model::ir::NodeKind;

/// `kind` is the node of the step, which has no errors, and `earlier` are the views before it. A check does not know the
/// `select` of a reusable step, so it does not warn about it.
pub(super) fn check(ctx: &Ctx<'_>, step: &StepUse, kind: &NodeKind, earlier: &[View]) {
    let Some((range, executors)) = step
        .resources
        .as_ref()
        .and_then(|resources| Some((resources.range, resources.value.executors?)))
    else {
        return;
    };
    let NodeKind::Query(query) = kind else {
        let help = "only a step with a `select` has executors; this one handles each row alone, so give it more cores with `cpu=`";
        return ctx.emit(misplaced_tag(ctx.place(range), "executors=", help));
    };
    let views = query.views.iter().filter_map(|(name, node)| {
        Some((
            name.clone(),
            schema(&earlier.iter().find(|view| view.node == *node)?.cols),
        ))
    });
    if executors > 1
        && ctx
            .engine
            .has_keys(&query.sql, &views.collect::<Vec<_>>(), &query.bindings)
            == Some(false)
    {
        ctx.emit(idle_executors(ctx.place(range), step.view()));
    }
}
