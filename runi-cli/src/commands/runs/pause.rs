//! `runi runs pause` and `runi runs resume`: pause and resume a cluster's schedules and streams.

use crate::cli::GlobalArgs;
use crate::cluster::ClusterSession;
use crate::commands::runs::trigger::target;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::v1::PauseSchedulesRequest;

#[derive(Debug, Args)]
pub(crate) struct PauseArgs {
    /// Streams or scheduled scenarios (default: all)
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    /// Workspace name (default: the current workspace)
    #[arg(long, value_name = "NAME")]
    pub workspace: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PauseAction {
    Pause,
    Resume,
}

pub(super) fn exec(
    args: &PauseArgs,
    action: PauseAction,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, environment) = target(args.workspace.as_ref(), global)?;
    let resume = action == PauseAction::Resume;
    let request = PauseSchedulesRequest {
        workspace,
        environment,
        scenarios: args.scenarios.clone(),
        resume,
    };

    for schedule in ClusterSession::connect()?
        .call(async |client| client.pause_schedules(request.clone()).await)?
        .schedules
    {
        shell.status(
            StatusTone::Good,
            if resume { "Resumed" } else { "Paused" },
            &format!("`{}`", schedule.scenario),
        );
    }
    Ok(Exit::Ok)
}
