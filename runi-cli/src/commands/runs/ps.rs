//! `runi runs ps`: lists deployed scenarios with their status and schedules.

use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render;
use crate::shell::Shell;
use clap::Args;
use runi_api::json;
use runi_api::v1::{ListScenariosRequest, ListSchedulesRequest};

#[derive(Debug, Args)]
#[command(after_help = "\
A scenario is late if no run succeeds within an hour of its due time; `@schedule(late=…)` \
changes this threshold. Times are in UTC.

Examples:
  runi runs ps
  runi runs ps --schedules
  runi runs ps --late --format json")]
pub(crate) struct PsArgs {
    /// Filter by workspace
    #[arg(long, value_name = "NAME")]
    pub workspace: Option<String>,
    /// List schedules instead of scenarios
    #[arg(long)]
    pub schedules: bool,
    /// Show the schedules that are late; exit with 1 if there are any
    #[arg(long)]
    pub late: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &PsArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let workspace = args.workspace.clone().unwrap_or_default();
    let is_wanted = |environment: &String| {
        global
            .env
            .as_ref()
            .is_none_or(|wanted| wanted == environment)
    };

    if args.schedules || args.late {
        let request = ListSchedulesRequest { workspace };
        let mut schedules = cluster
            .call(async |client| client.list_schedules(request.clone()).await)?
            .schedules;
        schedules.retain(|schedule| {
            is_wanted(&schedule.environment) && (!args.late || schedule.late_seconds > 0)
        });

        match args.format {
            DataFormat::Json => shell.print_json(&json::list(&schedules))?,
            DataFormat::Human if !schedules.is_empty() => {
                shell.print(&render::cluster::schedules(&schedules))
            }
            DataFormat::Human if args.late => shell.note("no schedules visible to you are late"),
            DataFormat::Human => shell.note(
                "no scenario visible to you has a `@schedule`; add one, and use `runi apply`",
            ),
        }
        return Ok(if args.late && !schedules.is_empty() {
            Exit::Problems
        } else {
            Exit::Ok
        });
    }

    let request = ListScenariosRequest { workspace };
    let mut scenarios = cluster
        .call(async |client| client.list_scenarios(request.clone()).await)?
        .scenarios;
    let other = scenarios
        .first()
        .map(|scenario| scenario.environment.clone());
    scenarios.retain(|scenario| is_wanted(&scenario.environment));

    match args.format {
        DataFormat::Json => shell.print_json(&json::list(&scenarios))?,
        DataFormat::Human if !scenarios.is_empty() => {
            shell.print(&render::cluster::scenarios(&scenarios))
        }
        DataFormat::Human if let Some(other) = other => shell.note(&format!(
            "the cluster runs nothing in this environment, but in `{other}`"
        )),
        DataFormat::Human => shell
            .note("no deployed scenarios are visible to you; deploy a workspace with `runi apply`"),
    }
    Ok(Exit::Ok)
}
