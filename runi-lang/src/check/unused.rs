//! Finds steps whose rows nothing reads.

use super::query::select;
use super::scenario::ScenarioChecker;
use crate::ast::{ScenarioDef, SinkRoute, SpannedSql, StepUse};
use runi_model::diagnostics::sinks::unused_step;

/// Warns about steps without an effect. A scenario without a sink is not finished, or only checks
/// its sources. After an error, a step may only look unused.
pub(super) fn check_unused_steps(checker: &ScenarioChecker<'_, '_>) {
    let scenario = checker.scenario;
    let mut sinks = scenario.sinks.iter();
    if scenario.damaged
        || checker.ctx.error_count() > 0
        || sinks.all(|sink| sink.route == SinkRoute::Invalid)
        || checker.views.iter().any(|view| view.is_broken)
    {
        return;
    }

    for (at, step) in scenario.steps.iter().enumerate() {
        if !may_check_rows(step) && !is_read(scenario, at, step.view()) {
            let range = step.alias.as_ref().unwrap_or(&step.name).range;
            checker
                .ctx
                .emit(unused_step(checker.ctx.span(range), step.view()));
        }
    }
}

/// Whether a step may have conditions, which apply even if nothing reads its rows. Those of a
/// reusable step are not part of its signature.
fn may_check_rows(step: &StepUse) -> bool {
    step.body.is_empty() || !step.body.then.is_empty() || step.contract.is_some()
}

/// Whether a sink, an assertion or a later step may read the step with this index and name.
fn is_read(scenario: &ScenarioDef, at: usize, name: &str) -> bool {
    let is_written = scenario
        .sinks
        .iter()
        .any(|sink| sink.after == at + 1 && sink.route != SinkRoute::Invalid);
    let mut asserts = scenario.asserts.iter();
    if is_written || asserts.any(|assert| mentions(&assert.sql, name)) {
        return true;
    }

    let mut later = scenario.steps.iter().skip(at + 1).enumerate();
    later.any(|(distance, step)| {
        let is_input = step
            .from
            .as_ref()
            .map_or(distance == 0, |from| from.value == name);
        let mut arguments = step.args.items.iter();
        match select(&step.body) {
            Some(sql) => mentions(sql, name) || is_input && mentions(sql, "input"),
            None => is_input || arguments.any(|arg| arg.value.value.as_str() == name),
        }
    })
}

fn mentions(sql: &SpannedSql, name: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    if name.chars().all(is_word) {
        sql.text.split(|c| !is_word(c)).any(|word| word == name)
    } else {
        sql.text.contains(name)
    }
}
