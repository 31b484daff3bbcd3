//! The runs of `runi watch --run`, and what they may write without `--yes`.

use super::events::WatchReporter;
use crate::commands::run::{deployed, not_run_reason, print_conflict_retry, print_retry};
use crate::comparison;
use crate::error::CommandError;
use crate::intervals::print_notice;
use crate::recovery::{RecoveryPolicy, recover};
use runi_engine::run::RunOptions;
use runi_engine::runner::{Runner, RunnerEvent, RunnerRequest};
use runi_lang::workspace::{DEFAULT_ENVIRONMENT, Workspace};
use runi_model::ir::{Pipeline, scheme};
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
    options: &RunOptions,
    events: &WatchReporter<'_>,
) -> Result<BTreeSet<String>, CommandError> {
    recover(
        &options.root,
        &options.connectors,
        RecoveryPolicy::StopOnConflict,
        events.shell,
    )?;

    deployed::check(pipelines, options)?;

    // The session has already selected the scenarios that an edit affects.
    let request = RunnerRequest {
        now: comparison::now(),
        keep_going: true,
        never_skipped: pipelines
            .iter()
            .map(|pipeline| pipeline.slug.clone())
            .collect(),
        ..RunnerRequest::default()
    };

    let summary = Runner::new(pipelines, options, &request)?.run(&mut |event| match event {
        RunnerEvent::Fresh(_) | RunnerEvent::Due { .. } | RunnerEvent::Started { .. } => {}
        RunnerEvent::Notice { pipeline, notice } => {
            print_notice(pipeline, notice, events.shell);
        }
        RunnerEvent::Finished {
            outcome, retry_in, ..
        } => {
            if print_conflict_retry(outcome, retry_in, events.shell) {
                return;
            }

            events.run(outcome);
            if let Some(wait) = retry_in {
                print_retry(&outcome.record.slug, wait, events.shell);
            }
        }
        RunnerEvent::NotRun(scenario) => events.not_run(&scenario.slug, &not_run_reason(scenario)),
    });

    let failed = summary
        .runs
        .into_iter()
        .filter(|run| run.record.status != RunStatus::Succeeded)
        .map(|run| run.record.slug);
    let not_run = summary.not_run.into_iter().map(|scenario| scenario.slug);
    Ok(failed.chain(not_run).collect())
}
