//! `runi apply`: deploys the workspace to the cluster.

use super::plan;
use crate::cli::GlobalArgs;
use crate::cluster::{ClusterSession, idempotent};
use crate::error::{CommandError, Exit};
use crate::render::cluster::print_state;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use prost::Message;
use runi_api::v1::action::Kind;
use runi_api::v1::run::State;
use runi_api::v1::{ApplyRequest, ListScenariosRequest, Plan, Run, Scenario};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
New, changed and drifted scenarios run once, followed by their downstream scenarios.

Examples:
  runi apply
  runi apply --wait
  runi apply --env prod --artifact oci://ghcr.io/acme/orders:1.2.0
  runi apply release.plan")]
pub(crate) struct ApplyArgs {
    /// Apply a plan saved by `runi plan --out`
    #[arg(value_name = "PLAN", conflicts_with_all = ["artifact", "keep_drift"])]
    pub plan: Option<PathBuf>,
    #[command(flatten)]
    pub source: plan::PlanSource,
    /// Also remove scenarios and herds that the workspace no longer declares
    #[arg(long)]
    pub remove: bool,
    /// Wait for runs to finish and streams to catch up
    #[arg(long)]
    pub wait: bool,
}

pub(super) fn exec(
    args: &ApplyArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let plan = match &args.plan {
        Some(path) => {
            let path = global.directory().join(path);
            let bytes = std::fs::read(&path).map_err(CommandError::io("read", &path))?;
            let damaged = |_| {
                CommandError::usage(format!("`{}` is not a plan", path.display()))
                    .hint("`runi plan --out FILE` writes one")
            };
            Plan::decode(bytes.as_slice()).map_err(damaged)?
        }
        None => plan::make(&cluster, &args.source, global, shell)?,
    };
    execute(&cluster, plan, args.remove, args.wait, shell)
}

/// Prints a plan, and applies it.
pub(super) fn execute(
    cluster: &ClusterSession,
    plan: Plan,
    remove: bool,
    wait: bool,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    plan::print(&plan, shell);

    let count = |(noun, of_herds): (&str, bool)| {
        let removed = plan
            .actions
            .iter()
            .filter(|action| {
                action.kind() == Kind::Remove && action.scenario.is_empty() == of_herds
            })
            .count();
        (removed > 0).then(|| plural(removed as u64, noun))
    };
    let removed: Vec<String> = [("scenario", false), ("herd", true)]
        .into_iter()
        .filter_map(count)
        .collect();
    if !removed.is_empty() && !remove {
        let message = format!(
            "the plan removes {} from the cluster",
            removed.join(" and ")
        );
        return Err(CommandError::problems(message).hint("pass `--remove` to confirm"));
    }

    let request = idempotent(ApplyRequest {
        plan: Some(plan.clone()),
    });
    let applied = cluster.call(async |client| client.apply(request()).await)?;
    if plan.actions.is_empty() {
        warn_about_failed_runs(cluster, &plan, shell)?;
    }

    report_started(cluster, &applied.runs, wait, shell)
}

/// Warns about scenarios whose last run failed. `runi apply` does not retry them if the same
/// version has succeeded before.
fn warn_about_failed_runs(
    cluster: &ClusterSession,
    plan: &Plan,
    shell: &Shell,
) -> Result<(), CommandError> {
    let request = ListScenariosRequest {
        workspace: plan.workspace.clone(),
    };
    let scenarios = cluster
        .call(async |client| client.list_scenarios(request.clone()).await)?
        .scenarios;
    let has_failed = |scenario: &&Scenario| {
        scenario
            .last_run
            .as_ref()
            .is_some_and(|run| matches!(run.state(), State::Failed | State::Skipped))
    };
    let failed: Vec<&str> = scenarios
        .iter()
        .filter(|scenario| scenario.environment == plan.environment)
        .filter(has_failed)
        .map(|scenario| scenario.name.as_str())
        .collect();
    if !failed.is_empty() {
        shell.warn(&format!(
            "the last runs of {0} have failed; `runi runs trigger {0}` runs them again",
            failed.join(" ")
        ));
    }
    Ok(())
}

/// Reports the started runs, and waits for them if `wait` is set.
pub(super) fn report_started(
    cluster: &ClusterSession,
    runs: &[Run],
    wait: bool,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    shell.status(
        StatusTone::Good,
        "Started",
        &plural(runs.len() as u64, "run"),
    );
    if !wait {
        if !runs.is_empty() {
            shell.help("`runi runs ps` shows their status");
        }
        return Ok(Exit::Ok);
    }

    let ended = cluster.wait(runs, |run| print_state(run, shell))?;
    Ok(
        if ended
            .iter()
            .all(|run| matches!(run.state(), State::Succeeded | State::Running))
        {
            Exit::Ok
        } else {
            Exit::Problems
        },
    )
}
