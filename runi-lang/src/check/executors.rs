//! Checks `@resources(executors=…)`.

use super::ctx::CheckContext;
use crate::ast::StepUse;
use runi_model::diagnostics::cluster::unused_executors;
use runi_model::diagnostics::syntax::misplaced_tag;
use runi_model::ir::NodeKind;

/// Warns that a `select` is not distributed, and rejects `executors=` on any other step.
pub(super) fn check(ctx: &CheckContext<'_>, step: &StepUse, kind: &NodeKind) {
    let Some(resources) = &step.resources else {
        return;
    };
    if resources.value.executors.is_none() {
        return;
    }

    let span = ctx.span(resources.range);
    if matches!(kind, NodeKind::Query(_)) {
        ctx.emit(unused_executors(span, step.view()));
    } else {
        let help = "`executors=` applies only to a `select`; give this step more cores with `cpu=`";
        ctx.emit(misplaced_tag(span, "executors=", help));
    }
}
