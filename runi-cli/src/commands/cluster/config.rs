//! `runi cluster config`: temporarily overrides variables and resource limits.

use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::commands::cluster::gitops::WorkspaceArgs;
use crate::commands::runs::trigger::target;
use crate::error::{CommandError, Exit};
use crate::render::cluster::time;
use crate::render::text::table;
use crate::shell::{Shell, StatusTone};
use clap::{Args, Subcommand};
use prost_types::Timestamp;
use runi_api::json;
use runi_api::v1::{ListOverridesRequest, Override, RemoveOverrideRequest, SetOverrideRequest};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Override a variable or a limit until a date
    Set(OverrideSetArgs),
    /// List the overrides of an environment
    #[command(after_help = "Examples:\n  runi cluster config list --env prod")]
    List {
        /// Output format
        #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
        format: DataFormat,
        #[command(flatten)]
        deployment: WorkspaceArgs,
    },
    /// Remove an override
    #[command(after_help = "Examples:\n  runi cluster config unset clean-orders.memory")]
    Unset(OverrideNameArgs),
}

#[derive(Debug, Args)]
pub(crate) struct OverrideNameArgs {
    /// A variable from Runi.toml, SCENARIO.cpu or SCENARIO.memory
    #[arg(value_name = "NAME")]
    pub name: String,
    #[command(flatten)]
    pub deployment: WorkspaceArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The override applies to future runs. Use `runi runs trigger` to start one.

Examples:
  runi cluster config set least 0.7 --until 2027-01-31 --env prod
  runi cluster config set clean-orders.memory 4GiB --until 2027-01-31T06:00:00Z --reason INC-47")]
pub(crate) struct OverrideSetArgs {
    #[command(flatten)]
    pub name: OverrideNameArgs,
    /// New value of the variable, or a quantity such as 2 or 4GiB
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    pub value: String,
    /// Expiry: a date (inclusive, UTC) or a timestamp
    #[arg(long, value_name = "DATE", value_parser = end)]
    pub until: Timestamp,
    /// Reason to record in the audit log
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
}

/// Parses a timestamp, or a date as the start of that day in UTC.
pub(crate) fn start(text: &str) -> Result<Timestamp, &'static str> {
    text.parse()
        .map_err(|_| "write a day such as `2027-01-31`, or a time such as `2027-01-31T06:00:00Z`")
}

/// Parses a timestamp, or a date as the start of the next day in UTC.
pub(crate) fn end(text: &str) -> Result<Timestamp, &'static str> {
    let day = if text.contains(':') { 0 } else { 24 * 3600 };
    start(text).map(|time| Timestamp {
        seconds: time.seconds.saturating_add(day),
        ..time
    })
}

impl OverrideNameArgs {
    /// The scenario, which is empty for a variable, and the name.
    fn parts(&self) -> (String, String) {
        let (scenario, name) = self.name.rsplit_once('.').unwrap_or(("", &self.name));
        (scenario.to_owned(), name.to_owned())
    }
}

impl ConfigCommand {
    pub(crate) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        let (Self::Set(OverrideSetArgs {
            name: OverrideNameArgs { deployment, .. },
            ..
        })
        | Self::List { deployment, .. }
        | Self::Unset(OverrideNameArgs { deployment, .. })) = self;

        let (workspace, environment) = target(deployment.workspace.as_ref(), global)?;
        let cluster = ClusterSession::connect()?;

        match self {
            Self::Set(args) => {
                let (scenario, name) = args.name.parts();
                let reason = args.reason.clone().unwrap_or_default();
                let wanted = Override {
                    name,
                    scenario,
                    value: args.value.clone(),
                    until: Some(args.until),
                    reason,
                    ..Override::default()
                };
                let request = SetOverrideRequest {
                    workspace,
                    environment,
                    r#override: Some(wanted),
                };

                let set =
                    cluster.call(async |client| client.set_override(request.clone()).await)?;
                shell.status(
                    StatusTone::Good,
                    "Set",
                    &format!("{set}, for the next runs of `{}`", set.herds.join("`, `")),
                );
            }
            Self::List { format, .. } => {
                let request = ListOverridesRequest {
                    workspace,
                    environment,
                };
                let overrides = cluster
                    .call(async |client| client.list_overrides(request.clone()).await)?
                    .overrides;

                let row = |one: Override| {
                    vec![
                        one.key(),
                        one.value,
                        time(one.until),
                        one.herds.join(", "),
                        one.by,
                        one.reason,
                    ]
                };
                match format {
                    DataFormat::Json => shell.print_json(&json::list(&overrides))?,
                    DataFormat::Human => {
                        let rows: Vec<_> = overrides.into_iter().map(row).collect();
                        shell.print(&table(
                            &["name", "value", "until", "herds", "by", "reason"],
                            &[],
                            &rows,
                        ));
                    }
                }
            }
            Self::Unset(args) => {
                let (scenario, name) = args.parts();
                let request = RemoveOverrideRequest {
                    workspace,
                    environment,
                    name,
                    scenario,
                };

                cluster.call(async |client| client.remove_override(request.clone()).await)?;
                shell.status(
                    StatusTone::Good,
                    "Removed",
                    &format!(
                        "the override; the next runs get `{}` as the workspace declares it",
                        args.name
                    ),
                );
            }
        }

        Ok(Exit::Ok)
    }
}
