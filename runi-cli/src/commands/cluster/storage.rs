//! `runi cluster storage`: the data directories in which herds have their datasets.

use crate::cli::{DataFormat, FormatArgs};
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::text::table;
use crate::shell::{Shell, StatusTone};
use clap::{Args, Subcommand};
use runi_api::v1::{ForgetStorageRequest, ListStorageRequest, PinnedStorage};

#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    /// List the data directories of all herds, and the connected agents that have them
    #[command(after_help = "Examples:\n  runi cluster storage list")]
    List(FormatArgs),
    /// Declare a data directory lost, so that its herds start over in another one
    Forget(StorageForgetArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
The datasets of these herds start empty, and must be reloaded. To keep them, move the directory \
together with its `.runi` instead. Without --yes, nothing changes.

Examples:
  runi cluster storage forget 019b76da-a800-7c3e-9f41-5d0c2e8b7a16.finance --yes")]
pub(crate) struct StorageForgetArgs {
    /// Directory id; the part before the dot covers all herds of a data root
    #[arg(value_name = "ID")]
    pub id: String,
    /// Forget the directory, instead of showing which herds it affects
    #[arg(short, long)]
    pub yes: bool,
}

impl StorageCommand {
    pub(crate) fn exec(&self, shell: &Shell) -> Result<Exit, CommandError> {
        let cluster = ClusterSession::connect()?;

        match self {
            Self::List(args) => list(args, &cluster, shell)?,
            Self::Forget(args) => forget(args, &cluster, shell)?,
        }
        Ok(Exit::Ok)
    }
}

fn list(args: &FormatArgs, cluster: &ClusterSession, shell: &Shell) -> Result<(), CommandError> {
    let response = cluster.call(async |client| client.list_storage(ListStorageRequest {}).await)?;
    if args.format == DataFormat::Json {
        return shell.print_json(&runi_api::json::list(&response.directories));
    }

    if response.directories.is_empty() {
        shell.note("no herd has written to a data directory");
    }
    print_directories(response.directories, shell);
    Ok(())
}

fn forget(
    args: &StorageForgetArgs,
    cluster: &ClusterSession,
    shell: &Shell,
) -> Result<(), CommandError> {
    let id = &args.id;
    let request = ForgetStorageRequest {
        id: id.clone(),
        dry_run: !args.yes,
    };
    let response = cluster.call(async |client| client.forget_storage(request.clone()).await)?;
    print_directories(response.directories, shell);

    if !args.yes {
        let message = "the datasets and the run state in this directory would start empty";
        return Err(CommandError::usage(message).hint(
            "if it still exists, move it together with its `.runi`; otherwise confirm with `--yes`",
        ));
    }

    let forgotten = format!("the data directory {id}");
    shell.status(StatusTone::Good, "Forgot", &forgotten);
    shell.help("`runi apply` reloads its datasets; backfill intervals with `runi runs trigger`");
    Ok(())
}

fn print_directories(directories: Vec<PinnedStorage>, shell: &Shell) {
    let row = |directory: PinnedStorage| {
        let agents = if directory.agents.is_empty() {
            format!("none (was on {})", directory.first_agent)
        } else {
            directory.agents.join(", ")
        };
        vec![
            directory.id,
            directory.herd,
            directory.environment,
            directory.path,
            agents,
        ]
    };

    let rows: Vec<Vec<String>> = directories.into_iter().map(row).collect();
    if !rows.is_empty() {
        let header = ["id", "herd", "environment", "path", "agents"];
        shell.print(&table(&header, &[], &rows));
    }
}
