//! The runs of `runi watch --run`, and what they may write without `--yes`.

use super::events::WatchReporter;
use crate::commands::run::not_run_reason;
use crate::comparison;
use crate::error::CommandError;
use crate::intervals::print_notice;
use crate::recovery::{RecoveryPolicy, recover};
use crate::shell::StatusTone;
use runi_engine::run::{RerunMode, RunOptions};
use runi_engine::runner::{BackfillPlanner, IntervalRange, RunnerEvent};
use runi_lang::workspace::{DEFAULT_ENVIRONMENT, Workspace};
use runi_model::ir::{NodeKind, Pipeline, scheme};
use runi_model::record::RunStatus;
use std::collections::BTreeSet;
use std::path::Path;

/// Rejects an environment whose outputs may be shared. `RUNI_ENV` or an edit of `Runi.toml` can
/// select one unnoticed.
pub(super) fn check_environment(workspace: &Workspace) -> Result<(), CommandError> {
    let environment = workspace.environment();
    if environment.outputs.is_some()
        || environment.name == DEFAULT_ENVIRONMENT && environment.base.is_none()
    {
        return Ok(());
    }
    let name = &environment.name;
    Err(CommandError::usage(format!(
        "each edit would replace outputs of the environment \
         `{name}`, which may be production"
    ))
    .hint(format!(
        "use an environment with its own output location: `base = \"{name}\"` and \
             `outputs = \"dev/me\"` in Runi.toml"
    ))
    .hint("or add `--yes`, if each edit should do this"))
}

/// Why an edit must not trigger this scenario, or `None` if it may.
pub(super) fn skip_reason(
    pipeline: &Pipeline,
    workspace: &Workspace,
    is_confirmed: bool,
) -> Option<String> {
    let slug = &pipeline.slug;
    if pipeline.stream.is_some() {
        return Some(format!(
            "`{slug}`: it is a stream; `runi run {slug}` continues it"
        ));
    }

    // An environment's `outputs` setting redirects all sinks, but not alerts.
    let sinks = pipeline
        .sinks
        .iter()
        .filter(|_| workspace.environment().outputs.is_none())
        .map(|sink| ("writes", &sink.location.path));
    let mut targets = sinks.chain(
        pipeline
            .alerts
            .iter()
            .map(|alert| ("sends alerts to", &alert.target)),
    );
    let (verb, _) = targets.find(|(_, path)| {
        !is_confirmed
            && (scheme(path).is_some()
                || Path::new(path).has_root()
                || path.split('/').any(|name| name == ".."))
    })?;

    Some(format!(
        "`{slug}`: it {verb} a location outside the workspace; `--yes` allows this"
    ))
}

/// Runs the pipelines, and returns the slugs of those that have failed or could not start.
pub(super) fn run(
    pipelines: &[Pipeline],
    mut options: RunOptions,
    events: &WatchReporter<'_>,
) -> Result<BTreeSet<String>, CommandError> {
    recover(
        &options.root,
        &options.connectors,
        RecoveryPolicy::StopOnConflict,
        events.shell,
    )?;

    // The last interval is complete but stale, so rerun it. The exception is a scenario that reads
    // its own output, which would count the same rows twice.
    let reads_itself = |pipeline: &Pipeline| {
        pipeline
            .nodes
            .iter()
            .any(|node| matches!(&node.kind, NodeKind::Source(source) if source.previous))
    };
    if !pipelines.iter().any(reads_itself) {
        options.rerun = RerunMode::Intervals.into();
    }
    // Such a scenario without intervals must not keep the intervals of the others from running.
    let can_rerun = !pipelines
        .iter()
        .any(|pipeline| pipeline.interval.is_some() && reads_itself(pipeline));
    let planning = RunOptions {
        rerun: if can_rerun {
            RerunMode::Intervals.into()
        } else {
            RerunMode::No.into()
        },
        ..options.clone()
    };
    let mut planner = BackfillPlanner::new(pipelines, &planning);
    let pipelines = planner.plan(
        IntervalRange::default(),
        comparison::now(),
        &mut |pipeline, notice| print_notice(pipeline, notice, events.shell),
    )?;

    let mut failed = BTreeSet::new();
    planner.run(&pipelines, &options, true, &mut |event| match event {
        RunnerEvent::Started { .. } => {}
        RunnerEvent::MarkerFailed { slug, error } => {
            events.error(&error.into());
            failed.insert(slug.to_owned());
        }
        RunnerEvent::Finished(outcome) => {
            events.run(outcome);
            if outcome.record.status == RunStatus::Succeeded {
                failed.remove(&outcome.record.slug);
            } else {
                failed.insert(outcome.record.slug.clone());
            }
        }
        RunnerEvent::Waiting { pipeline, wait } => {
            let wait = runi_model::scalar::Duration {
                ms: wait.as_millis() as u64,
            };
            events.shell.status(
                StatusTone::Warn,
                "Retrying",
                &format!("`{}` in {wait}", pipeline.slug),
            );
        }
        RunnerEvent::NotRun(scenario) => {
            events.not_run(&scenario.slug, &not_run_reason(scenario));
            failed.insert(scenario.slug.clone());
        }
    })?;
    Ok(failed)
}
