//! `runi runs logs`: prints the log of a cluster run.

use crate::cli::GlobalArgs;
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::run::to_text;
use crate::shell::Shell;
use clap::Args;
use runi_api::v1::{GetRunRequest, LogChunk, ReadLogRequest};
use runi_model::record::RunRecord;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi runs logs clean-orders
  runi runs logs clean-orders --follow")]
pub(crate) struct LogsArgs {
    /// Run ID, or a scenario name for its latest run
    #[arg(value_name = "RUN")]
    pub run: String,
    /// Stream the log until the run finishes
    #[arg(short, long)]
    pub follow: bool,
}

pub(super) fn exec(
    args: &LogsArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let id = cluster.find_run(&args.run, global)?.id;
    let request = ReadLogRequest {
        id: id.clone(),
        follow: args.follow,
    };

    let mut printed = 0_usize;
    let run = loop {
        let (login, mut read) = (cluster.login(), 0);
        let print = |part: LogChunk| {
            if let Some(new) = part
                .text
                .get(printed.saturating_sub(read)..)
                .filter(|new| !new.is_empty())
            {
                shell.print(new);
            }
            read += part.text.len();
        };

        let result = cluster.read(async |client| client.read_log(request.clone()).await, print);
        printed = printed.max(read);
        // If the stream ended because the token expired, this call refreshes it.
        let run =
            cluster.call(async |client| client.get_run(GetRunRequest { id: id.clone() }).await);
        if result.is_ok() || cluster.login().token() == login.token() {
            break result.and(run)?;
        }
    };

    // A job has a report instead of a log, which only its submitter can read.
    if run.job().is_some() {
        match cluster
            .call(async |client| client.get_job(GetRunRequest { id: id.clone() }).await)?
            .output
        {
            Some(output) => _ = crate::commands::job::print(&output, shell),
            None => shell.note("the job has no report; reports are retained for one hour"),
        }
        return Ok(Exit::Ok);
    }

    // What `runi run` would have printed.
    if let Ok(record) = serde_json::from_str::<RunRecord>(&run.record) {
        shell.print(&to_text(&record));
    } else if printed == 0 && !run.reason.is_empty() {
        shell.note(&format!("the run has no log: {}", run.reason));
    }
    Ok(Exit::Ok)
}
