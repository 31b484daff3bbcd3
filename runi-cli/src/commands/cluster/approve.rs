//! `runi cluster approve`: lists or approves pending changes.

use crate::cli::DataFormat;
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::cluster::time;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::json;
use runi_api::v1::{ApproveRequest, Demand, ListProposalsRequest, Proposal};
use std::fmt::Write as _;

#[derive(Debug, Args)]
#[command(after_help = "\
A herd requires approvals through `[approvals]` in its file. Each approval covers exactly one \
change, and you cannot approve your own.

Examples:
  runi cluster approve
  runi cluster approve 9c1e52d08a3d4b7e9c215d0a7e4b9f136f1c0e52")]
pub(crate) struct ApproveArgs {
    /// Change to approve (default: list pending changes)
    #[arg(value_name = "ID")]
    pub id: Option<String>,
    /// Withdraw your approval
    #[arg(long, requires = "id")]
    pub undo: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(args: &ApproveArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let proposals = match &args.id {
        Some(id) => vec![cluster.call(async |client| {
            client
                .approve(ApproveRequest {
                    id: id.clone(),
                    undo: args.undo,
                })
                .await
        })?],
        None => {
            cluster
                .call(async |client| client.list_proposals(ListProposalsRequest {}).await)?
                .proposals
        }
    };

    match args.format {
        DataFormat::Json => shell.print_json(&json::list(&proposals))?,
        DataFormat::Human => {
            shell.print(&proposals.iter().map(to_text).collect::<Vec<_>>().join("\n"))
        }
    }

    match (&args.id, args.undo) {
        (None, _) => shell.note(&format!(
            "waiting for approvals: {}",
            plural(proposals.len() as u64, "change")
        )),
        (Some(_), true) => shell.status(StatusTone::Good, "Withdrew", "your approval"),
        (Some(_), false) => shell.status(
            StatusTone::Good,
            "Approved",
            "the change; once it has all approvals, a GitOps sync resumes automatically, and a \
             manual command can be retried",
        ),
    }
    Ok(Exit::Ok)
}

fn to_text(proposal: &Proposal) -> String {
    let Proposal {
        id,
        workspace,
        environment,
        title,
        changes,
        by,
        created,
        demands,
        ..
    } = proposal;

    let mut text = format!(
        "{id}  `{workspace}` in `{environment}`, by `{by}` at {}\n  {title}\n",
        time(*created)
    );
    for change in changes {
        let _ = writeln!(text, "  herd `{}`: {}", change.herd, change.text);
    }

    for Demand {
        herd,
        required,
        approved_by,
    } in demands
    {
        let names = if approved_by.is_empty() {
            String::new()
        } else {
            format!(", by {}", approved_by.join(", "))
        };
        let _ = writeln!(
            text,
            "  herd `{herd}` has {} of {}{names}",
            approved_by.len(),
            plural(u64::from(*required), "approval")
        );
    }
    text
}
