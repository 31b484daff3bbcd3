//! Changes the state directory of this node: joining, leaving and restoring a backup.

use crate::cli::GlobalArgs;
use crate::commands::cluster::agent::StateArgs;
use crate::commands::cluster::nodes::{JoinArgs, LeaveArgs, RestoreArgs};
use crate::error::{CommandError, Exit};
use crate::host::runtime;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};

pub(crate) fn join(
    args: &JoinArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let directory = args.node.directory(global)?;
    let name = args.node.name();
    runtime()?.block_on(runi_cluster::join(
        &directory,
        &name,
        &args.token,
        !args.agent,
    ))?;
    let start = if args.agent {
        "cluster agent"
    } else {
        "up --listen 0.0.0.0:7411 --address HOST"
    };
    shell.status(
        StatusTone::Good,
        "Joined",
        &format!(
            "as `{name}`; `runi {start} --state {}` starts it",
            directory.display()
        ),
    );
    Ok(Exit::Ok)
}

pub(crate) fn leave(
    args: &LeaveArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let directory = StateArgs {
        name: None,
        state: args.state.clone(),
    }
    .directory(global)?;
    let waiting = |runs| {
        shell.status(
            StatusTone::Note,
            "Waiting",
            &format!("for {} to finish", plural(runs, "run")),
        )
    };
    let name = runtime()?.block_on(runi_cluster::leave(&directory, waiting))?;
    shell.status(
        StatusTone::Good,
        "Left",
        &format!("the cluster as `{name}`"),
    );
    Ok(Exit::Ok)
}

pub(crate) fn restore(
    args: &RestoreArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let directory = args.node.directory(global)?;
    runi_cluster::restore(
        &global.directory().join(&args.file),
        &directory,
        &args.node.name(),
    )?;

    shell.status(
        StatusTone::Good,
        "Restored",
        &format!(
            "`{}`; `runi up --state {0}` starts the cluster",
            directory.display()
        ),
    );
    shell.warn("accounts, tokens and secrets are as they were at the time of the backup");
    shell.help(
        "repeat any later revocations and secret changes; an outdated mask key produces \
         different hashes",
    );
    shell.help(
        "stop all old nodes first, because their streams keep running; if the \
                     address changes, start agents with a new `--join`",
    );
    Ok(Exit::Ok)
}
