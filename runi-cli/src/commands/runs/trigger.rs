//! `runi runs trigger`: starts or backfills deployed scenarios.

use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::{ClusterSession, idempotent};
use crate::commands::apply::report_started;
use crate::error::{CommandError, Exit};
use crate::intervals::IntervalArgs;
use crate::shell::Shell;
use crate::workspace;
use clap::Args;
use runi_api::v1::StartRunsRequest;
use runi_lang::workspace::manifest::DEFAULT_ENVIRONMENT;
use runi_model::text::quoted;

#[derive(Debug, Args)]
#[command(after_help = "\
NAME+ includes downstream scenarios. `--start` begins a backfill with one run per interval. An \
unscheduled stream restarts only if you name it.

Examples:
  runi runs trigger clean-orders
  runi runs trigger load-orders+ --start 2026-01-01 --end 2026-01-31
  runi runs trigger --workspace shop --env prod --wait")]
pub(crate) struct TriggerArgs {
    /// Scenarios to run (default: all)
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    /// Workspace name (default: the current workspace)
    #[arg(long, value_name = "NAME")]
    pub workspace: Option<String>,
    #[command(flatten)]
    pub intervals: IntervalArgs,
    /// Replace the rows of completed intervals and repeated batches
    #[arg(long)]
    pub force: bool,
    /// Delete all rows and checkpoints of the named scenarios, and load them again
    #[arg(long, requires = "scenarios", conflicts_with = "adopt")]
    pub full_refresh: bool,
    /// Confirm `--full-refresh`
    #[arg(long, requires = "full_refresh")]
    pub yes: bool,
    /// Keep the rows of the named scenarios, and accept them as matching their code
    #[arg(long, requires = "scenarios")]
    pub adopt: bool,
    /// Resume the named scenarios despite lost records or an incompatible checkpoint
    #[arg(long, requires = "scenarios")]
    pub accept_gaps: bool,
    /// Resume the named scenarios after a breaking change to their inputs
    #[arg(long, requires = "scenarios")]
    pub accept_changes: bool,
    /// Wait for runs to finish and streams to catch up
    #[arg(long)]
    pub wait: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// The workspace and environment of a deployment. `name` defaults to the current workspace.
pub(crate) fn target(
    name: Option<&String>,
    global: &GlobalArgs,
) -> Result<(String, String), CommandError> {
    let workspace = match name {
        Some(name) => name.clone(),
        None => workspace::open(global)?.manifest().name.clone(),
    };
    Ok((
        workspace,
        global
            .env
            .clone()
            .unwrap_or_else(|| DEFAULT_ENVIRONMENT.to_owned()),
    ))
}

pub(super) fn exec(
    args: &TriggerArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, environment) = target(args.workspace.as_ref(), global)?;
    if args.full_refresh && !args.yes {
        return Err(unconfirmed_refresh(&args.scenarios, &environment));
    }

    let cluster = ClusterSession::connect()?;
    let [start, end] = [args.intervals.start, args.intervals.end]
        .map(|time| time.map(|time| time.to_string()).unwrap_or_default());
    let request = idempotent(StartRunsRequest {
        workspace,
        environment,
        scenarios: args.scenarios.clone(),
        start,
        end,
        force: args.force,
        full_refresh: args.full_refresh,
        adopt: args.adopt,
        accept_gaps: args.accept_gaps,
        accept_changes: args.accept_changes,
    });
    let response = cluster.call(async |client| client.start_runs(request()).await)?;
    report_started(&cluster, &response.runs, args.wait, args.format, shell)
}

/// Only an agent can reach the tables, so this command cannot count their rows.
fn unconfirmed_refresh(scenarios: &[String], environment: &str) -> CommandError {
    let names: Vec<&str> = scenarios
        .iter()
        .map(|name| name.strip_suffix('+').unwrap_or(name))
        .collect();

    CommandError::usage(format!(
        "a full refresh deletes all rows and checkpoints of {}",
        quoted(&names)
    ))
    .hint(format!(
        "add `--yes` to confirm; where the tables can be reached, \
         `runi run {} --env {environment} --full-refresh` counts their rows",
        names.join(" ")
    ))
}
